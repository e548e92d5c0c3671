/* Delivers messages, either leased to a consumer in a group or read without a group.
 *
 * Messages are selected under state_lock and read after it is released. Consecutive messages cost one iterator step
 * each. */
#include "topic_log/internal.h"

#include <stdlib.h>

#define SKIPPED_MAX 100000 /* maximum number of erased messages that one read without a group skips */

/* ---- reading ---- */

struct reader {
    struct kl_topic_log *ts;
    struct kl_topic__state *state;
    struct kl_iter *it; /* iterator over the topic's messages */
    bool positioned;
    struct kl_table *table; /* reference to the schema of the last row, or NULL */
    struct kl_table *newer; /* reference to that table's current schema if it is newer, or NULL */
    struct kl_arena arena;  /* scratch memory for one message */
    struct kl_buf text;     /* rendered key and payload of one message */
};

static void reader_init(struct reader *r, struct kl_topic_log *ts, struct kl_topic__state *s) {
    struct kl_topic__key key;
    *r = (struct reader){.ts = ts, .state = s};
    kl_topic__message_key(&key, s->id, 0, 0);
    r->it = kl_iter_new(ts->store, &(struct kl_iter_options){.cf = KL_CF_LOG, .prefix = kl_slice(key.data, 4)});
    kl_arena_init(&r->arena, 0);
    kl_buf_init(&r->text, KL_PAYLOAD_MAX);
}

static void reader_deinit(struct reader *r) {
    kl_iter_free(r->it);
    kl_table_unref(r->table);
    kl_table_unref(r->newer);
    kl_arena_deinit(&r->arena);
    kl_buf_deinit(&r->text);
}

/* Finds a message's record, which stays valid until the next call. Returns KL_E_NOT_FOUND if the message has been
 * removed. */
static enum kl_rc find_message(
    struct reader *r, uint32_t partition, uint64_t offset, struct kl_slice *ret, struct kl_err *err) {
    struct kl_topic__key key;
    kl_topic__message_key(&key, r->state->id, partition, offset);
    struct kl_slice wanted = kl_slice(key.data, key.len);
    if (r->positioned && kl_iter_valid(r->it)) {
        kl_iter_next(r->it);
    }
    if (!r->positioned || !kl_iter_valid(r->it) || !kl_slice_eq(kl_iter_key(r->it), wanted)) {
        kl_iter_seek(r->it, wanted);
        r->positioned = true;
    }
    KL_TRY(kl_iter_status(r->it, err));
    if (!kl_iter_valid(r->it) || !kl_slice_eq(kl_iter_key(r->it), wanted)) {
        return KL_E_NOT_FOUND;
    }
    *ret = kl_iter_value(r->it);
    return KL_OK;
}

void kl_topic_log_set_catalog(struct kl_topic_log *ts, struct kl_catalog *catalog) { ts->catalog = catalog; }

/* Sets r->table and r->newer for a row. They are usually those of the previous message. */
static enum kl_rc find_schema(struct reader *r, struct kl_topic__schema_id id, struct kl_err *err) {
    if (r->table != NULL && r->table->id == id.table && r->table->version == id.version) {
        return KL_OK;
    }

    kl_table_unref(r->newer);
    r->newer = r->ts->catalog != NULL ? kl_catalog_table(r->ts->catalog, id.table) : NULL;
    if (r->newer != NULL && r->newer->version <= id.version) {
        kl_table_unref(r->newer);
        r->newer = NULL;
    }

    kl_table_unref(r->table);
    r->table = NULL;
    pthread_mutex_lock(&r->ts->state_lock);
    enum kl_rc rc = kl_topic__schema(r->ts, r->state, id, &r->table, err);
    pthread_mutex_unlock(&r->ts->state_lock);
    return rc;
}

static enum kl_rc decode_message(struct reader *r, struct kl_slice record, struct kl_message *m, struct kl_err *err) {
    struct kl_topic__head head;
    struct kl_slice rest;
    uint32_t id, version;
    if (kl_topic__head_decode(record, &head, &rest) != KL_OK) {
        return kl_fail(err, KL_E_CORRUPT, "message %llu is corrupt", (unsigned long long)m->offset);
    }
    if (kl_topic__schema_of(&head, rest, &id, &version)) {
        KL_TRY(find_schema(r, (struct kl_topic__schema_id){m->partition, id, version}, err));
        m->table = r->table;
    }
    kl_arena_reset(&r->arena);
    kl_buf_clear(&r->text);
    return kl_topic__decode(&head, rest, (struct kl_topic__versions){r->table, r->newer}, &r->arena, &r->text, m, err);
}

/* Logs an unreadable message and sets its `exhausted` flag, so that it is acknowledged and does not block the consumer
 * group. */
static void skip_unreadable(
    const struct kl_consume *c, enum kl_rc rc, const struct kl_err *cause, struct kl_message *m) {
    kl_log_error("topic", "skipping message %llu of topic \"%.*s\", partition %u: %s", (unsigned long long)m->offset,
        KL_FMT(c->topic->qualified), m->partition, cause->msg);
    m->reason = rc == KL_E_TOO_LARGE ? "too large as JSON" : "damaged";
    m->key = m->payload = m->types = KL_SLICE_NONE;
    m->exhausted = true;
}

/* Returns a copy of the reason from the message's last nack, or NULL if there is none. */
static const char *find_reason(struct reader *r, const struct kl_consume *c, const struct kl_message *m) {
    pthread_mutex_lock(&r->ts->state_lock);
    const struct kl_progress *p = kl_topic__cached_group(r->state, m->partition, c->group);
    struct kl_slice reason = kl_slice_str(p != NULL ? kl_progress_reason(p, m->offset) : "");
    const char *copy = reason.len > 0 ? kl_arena_printf(&r->arena, "%.*s", KL_FMT(reason)) : NULL;
    pthread_mutex_unlock(&r->ts->state_lock);
    return copy;
}

/* Makes the group skip a message that find_message did not find, and the rest of its gap. Returns the gap's end. */
static uint64_t skip_gap(struct reader *r, const struct kl_consume *c, const struct kl_message *m) {
    struct kl_topic__stored next;
    struct kl_progress *p;
    struct kl_err ignored;
    const struct kl_delivery at = {.offset = m->offset, .partition = m->partition};
    if (kl_topic__find_stored(r->ts, r->state->id, at, false, &next, &ignored) != KL_OK) {
        return m->offset;
    }
    pthread_mutex_lock(&r->ts->state_lock);
    if (kl_topic__find_group(r->ts, r->state, m->partition, c->group, &p, &ignored) == KL_OK) {
        kl_progress_skip_gap(p, m->offset, next.offset);
    }
    pthread_mutex_unlock(&r->ts->state_lock);
    return next.offset;
}

/* Returns an upper bound on a message's size in a response, allowing for JSON escapes in the key. */
static size_t size_of(const struct kl_message *m) { return m->payload.len + 6 * m->key.len; }

/* Reads the selected messages and passes them to `visit`, until the size limit is reached. Sets *ret_n to the number
 * processed. */
static enum kl_rc visit_messages(struct kl_topic_log *ts, struct kl_topic__state *s, const struct kl_consume *c,
    const struct kl_topic__selected *selected, size_t n, kl_visit_message *visit, void *ctx, size_t *ret_n,
    struct kl_err *err) {
    struct reader r;
    enum kl_rc rc = KL_OK;
    size_t i = 0, bytes = 0, max_bytes = c->max_bytes > 0 ? c->max_bytes : KL_CONSUME_BYTES;
    uint32_t limit = c->group.len > 0 ? c->topic->options.max_deliveries : 0;
    reader_init(&r, ts, s);
    for (; rc == KL_OK && i < n && bytes < max_bytes; i++) {
        struct kl_message m = {.partition = selected[i].partition,
            .offset = selected[i].lease.offset,
            .deliveries = selected[i].lease.deliveries,
            .exhausted = limit > 0 && selected[i].lease.deliveries > limit};
        struct kl_slice record;
        rc = find_message(&r, m.partition, m.offset, &record, err);
        if (rc == KL_E_NOT_FOUND) {
            rc = KL_OK; /* retention has removed the message */
            uint64_t gap_end = c->group.len > 0 ? skip_gap(&r, c, &m) : m.offset;
            while (i + 1 < n && selected[i + 1].partition == m.partition && selected[i + 1].lease.offset < gap_end) {
                i++;
            }
            continue;
        }
        if (rc == KL_OK) {
            rc = decode_message(&r, record, &m, err);
        }
        if (rc == KL_E_CORRUPT || rc == KL_E_TOO_LARGE) {
            skip_unreadable(c, rc, err, &m);
            rc = KL_OK;
        } else if (m.exhausted && m.payload.ptr != NULL) {
            m.reason = find_reason(&r, c, &m);
        }
        if (bytes > 0 && bytes + size_of(&m) > KL_PAYLOAD_MAX) {
            break; /* leave the message for the next response */
        }
        if (rc == KL_OK) {
            rc = visit(ctx, &m, err);
        }
        bytes += size_of(&m);
    }
    reader_deinit(&r);
    *ret_n = i;
    return rc;
}

/* ---- consuming with a group ---- */

/* Returns how many messages the consumer may receive, given its limit and the leases that it already holds. */
static size_t find_credit(
    const struct kl_topic_log *ts, const struct kl_topic__state *s, const struct kl_consume *c, int64_t now) {
    uint64_t held = 0;
    for (uint32_t i = 0; c->max_held > 0 && i < kl_topic__count(s); i++) {
        const struct kl_progress *p = kl_topic__cached_group(s, kl_topic__at(s, i), c->group);
        held += p != NULL && kl_topic__serves(ts, s, kl_topic__at(s, i)) ? kl_progress_held_by(p, c->consumer, now) : 0;
    }
    return c->max_held == 0 ? c->limit : KL_MIN(c->limit, c->max_held - KL_MIN(held, c->max_held));
}

/* Marks the consumer's messages in the requested partitions as those of earlier batches. Requires state_lock. */
static void supersede_batches(const struct kl_topic__state *s, const struct kl_consume *c) {
    for (uint32_t i = 0; i < (c->partition >= 0 ? 1 : kl_topic__count(s)); i++) {
        uint32_t partition = c->partition >= 0 ? (uint32_t)c->partition : kl_topic__at(s, i);
        struct kl_progress *p = kl_topic__cached_group(s, partition, c->group);
        if (p != NULL) {
            kl_progress_supersede(p, c->consumer);
        }
    }
}

/* Leases messages from the requested partitions. Even after an error, *ret_n messages are leased. Requires
 * state_lock. */
static enum kl_rc lease_messages(struct kl_topic_log *ts, struct kl_topic__state *s, struct kl_consume *c,
    struct kl_topic__selected *ret, size_t *ret_n, struct kl_err *err) {
    bool is_fair = c->topic->options.fair;
    int64_t deadline_ns = kl_clock_mono_ns() + KL_FAIR_SCAN_NS;
    if (is_fair) {
        KL_TRY(kl_topic__fair_fill(ts, s, c, deadline_ns, err));
    }

    int64_t now = kl_clock_mono_ns(), until = now + c->topic->options.visibility_seconds * 1000000000ll;
    uint32_t n_logs = c->partition >= 0 ? 1 : kl_topic__count(s);
    /* Shard partitions outnumber the consumers, so a fixed start would let one busy shard delay all later ones. */
    uint32_t first = (uint32_t)((s->n_shards > 0 ? kl_random_u64() : c->consumer) % n_logs);
    struct kl_lease leases[KL_CONSUME_MAX];
    size_t n = 0, limit = find_credit(ts, s, c, now);
    c->full = limit == 0;
    /* a consumer that has reached its lease limit should retry at the time `until`, by which its current leases have
     * expired */
    c->next_due_ns = c->full ? until : INT64_MAX;
    const struct kl_lease_terms terms = {c->consumer, now, until, ++s->turns, c->max_held > 0, c->is_unconfirmed};
    if (!terms.is_streamed) {
        supersede_batches(s, c);
    }
    if (is_fair) {
        *ret_n = n = kl_topic__fair_take(ts, s, c, &terms, ret, limit);
    }

    for (uint32_t i = 0; i < n_logs; i++) {
        /* visit every partition, so that a new group is created in all of them at once */
        uint32_t partition = c->partition >= 0 ? (uint32_t)c->partition : kl_topic__at(s, (first + i) % n_logs);
        struct kl_progress *p;
        if (!kl_topic__serves(ts, s, partition)) {
            continue;
        }
        KL_TRY(kl_topic__find_or_create_group(ts, s, partition, c, &p, err));
        if (!is_fair && n < limit) {
            kl_fair_free(p->fair); /* the option may have been turned off */
            p->fair = NULL;
            size_t got =
                kl_progress_take(p, c->consumer, kl_topic__log(s, partition)->end, now, until, leases, limit - n);
            for (size_t k = 0; k < got; k++) {
                kl_progress_set_batch(p, leases[k].offset, &terms);
                ret[n++] = (struct kl_topic__selected){partition, leases[k]};
            }
            *ret_n = n;
        }
        if (i == 0) {
            c->next_partition = partition;
            c->next_offset = p->next;
        }
        if (n == 0 && !c->full) { /* the time of the next redelivery is needed only if nothing is delivered */
            c->next_due_ns = KL_MIN(c->next_due_ns, kl_progress_next_due(p));
        }
        if (is_fair && (p->fair == NULL || now >= deadline_ns)) { /* a reload or the deadline has ended the scan */
            c->next_due_ns = now;
        }
    }

    for (size_t i = 0; i < n; i++) {
        if (i + 1 == n || ret[i + 1].partition != ret[i].partition) {
            kl_topic__replicate_leases(ts, s, ret[i].partition, c->group);
        }
    }
    return KL_OK;
}

static size_t lease_exhausted(struct kl_topic__state *s, struct kl_consume *c, struct kl_topic__selected *ret) {
    struct kl_progress *p = kl_topic__cached_group(s, (uint32_t)c->partition, c->group);
    const struct kl_topic_options *o = &c->topic->options;
    int64_t now = kl_clock_mono_ns(), until = now + o->visibility_seconds * 1000000000ll;
    struct kl_lease leases[KL_CONSUME_MAX];
    size_t n = p ? kl_progress_take_exhausted(p, c->consumer, o->max_deliveries, now, until, leases, c->limit) : 0;
    for (size_t i = 0; i < n; i++) {
        ret[i] = (struct kl_topic__selected){(uint32_t)c->partition, leases[i]};
    }
    return n;
}

size_t kl_topic_find_exhausted(
    struct kl_topic_log *ts, const struct kl_topic *t, struct kl_arena *names, struct kl_topic_group *ret, size_t max) {
    int64_t now = kl_clock_mono_ns();
    struct kl_topic__state *s;
    struct kl_map_entry *e;
    struct kl_err err;
    size_t n = 0;
    pthread_mutex_lock(&ts->state_lock);
    bool known = kl_topic__state_get(ts, t->id, t->options.partitions, &s, &err) == KL_OK &&
                 kl_topic__read_groups(ts, s, &err) == KL_OK; /* on failure, a later call retries */
    for (size_t it = 0; known && n < max && (e = kl_map_next(&s->groups, &it));) {
        if (kl_progress_has_exhausted(e->value, t->options.max_deliveries, now)) {
            kl_topic__read_group_id(kl_slice(e->key, e->key_len), &ret[n].partition, &ret[n].name);
            ret[n].name = kl_arena_dup(names, ret[n].name);
            n += kl_topic__serves(ts, s, ret[n].partition);
        }
    }
    pthread_mutex_unlock(&ts->state_lock);
    return n;
}

/* Undoes the leases of messages that were never passed to the consumer, as if they had not been delivered. */
static void untake(struct kl_topic_log *ts, struct kl_topic__state *s, const struct kl_consume *c,
    const struct kl_topic__selected *selected, size_t n) {
    struct kl_err err;
    struct kl_progress *p;
    if (n == 0) {
        return;
    }
    pthread_mutex_lock(&ts->state_lock);
    for (size_t i = 0; i < n; i++) {
        if (kl_topic__find_group(ts, s, selected[i].partition, c->group, &p, &err) == KL_OK) {
            kl_progress_untake(p, c->consumer, &selected[i].lease);
            kl_topic__fair_postpone(p, selected[i].lease.offset);
        }
        if (s->has_groups && (i + 1 == n || selected[i + 1].partition != selected[i].partition)) {
            kl_topic__replicate_leases(ts, s, selected[i].partition, c->group);
        }
    }
    kl_topic__wake(s, -1);
    pthread_mutex_unlock(&ts->state_lock);
}

/* Removes a new group from memory in the partitions where its start position was not persisted. */
static void forget_unstored_group(struct kl_topic_log *ts, struct kl_topic__state *s, const struct kl_consume *c) {
    pthread_mutex_lock(&ts->state_lock);
    for (uint32_t i = 0; i < kl_topic__count(s); i++) {
        const struct kl_progress *p = kl_topic__cached_group(s, kl_topic__at(s, i), c->group);
        if (p != NULL && !p->stored && (c->partition < 0 || kl_topic__at(s, i) == (uint32_t)c->partition)) {
            kl_topic__forget_group(s, kl_topic__at(s, i), c->group);
        }
    }
    kl_topic__wake(s, -1);
    pthread_mutex_unlock(&ts->state_lock);
}

/* Leases messages, passes them to `visit` and runs c->commit. Undoes the leases of messages that were not delivered, or
 * all of them after an error. */
static enum kl_rc take_for_group(struct kl_topic_log *ts, struct kl_topic__state *s, struct kl_consume *c,
    kl_visit_message *visit, void *ctx, struct kl_err *err) {
    struct kl_topic__selected selected[KL_CONSUME_MAX];
    size_t n = 0, visited = 0;
    pthread_mutex_lock(&ts->state_lock);
    enum kl_rc rc = KL_OK;
    if (c->exhausted_only) {
        n = lease_exhausted(s, c, selected);
    } else {
        rc = lease_messages(ts, s, c, selected, &n, err);
    }
    pthread_mutex_unlock(&ts->state_lock);
    if (rc == KL_OK && n > 0) {
        rc = visit_messages(ts, s, c, selected, n, visit, ctx, &visited, err);
    }
    if (rc == KL_OK && c->commit != NULL) {
        rc = c->commit(ctx, err);
    }
    size_t delivered = rc == KL_OK ? visited : 0;
    untake(ts, s, c, selected + delivered, n - delivered);
    if (c->began && rc != KL_OK) {
        forget_unstored_group(ts, s, c);
    }
    if (delivered > 0) {
        c->next_partition = selected[delivered - 1].partition;
        c->next_offset = selected[delivered - 1].lease.offset + 1;
    }
    c->count = delivered;
    ts->consumed += delivered;
    return rc;
}

/* ---- reading without a group ---- */

/* The range of offsets that remain to be read in one partition. */
struct span {
    uint32_t partition;
    uint64_t from, to;
    int64_t at_ms; /* timestamp of the partition's next message */
    bool read;     /* true if at_ms has been read and is valid */
};
struct merge_scan {
    struct kl_topic_log *ts;
    struct kl_topic__state *state;
    struct span *spans;
    uint32_t n; /* number of partitions */
    bool backward;
    size_t skipped;
};

/* Finds the offsets to read in each partition. The span of a partition in another Raft group is empty. */
static enum kl_rc begin_spans(struct merge_scan *l, const struct kl_consume *c, struct kl_err *err) {
    l->spans = kl_xcalloc(l->n, sizeof(*l->spans));
    pthread_mutex_lock(&l->ts->state_lock);
    for (uint32_t i = 0; i < l->n; i++) {
        uint32_t partition = c->partition >= 0 ? (uint32_t)c->partition : kl_topic__at(l->state, i);
        const struct kl_topic__log *log = kl_topic__log(l->state, partition);
        l->spans[i] = (struct span){.partition = partition,
            .from = kl_topic__starting_offset(c, log),
            .to = kl_topic__serves(l->ts, l->state, partition) ? log->end : 0};
    }
    pthread_mutex_unlock(&l->ts->state_lock);
    for (uint32_t i = 0; c->start == KL_START_TIME && i < l->n; i++) {
        if (l->spans[i].to > 0) {
            KL_TRY(kl_topic_offset_at(l->ts, c->topic, l->spans[i].partition, c->time_ms, &l->spans[i].from, err));
        }
    }
    return KL_OK;
}

/* Moves a span from a removed message to the next stored one in the direction of the scan. */
static enum kl_rc skip_removed(struct merge_scan *l, struct span *s, uint64_t offset, struct kl_err *err) {
    struct kl_topic__stored m;
    const struct kl_delivery at = {.offset = offset, .partition = s->partition};
    enum kl_rc rc = kl_topic__find_stored(l->ts, l->state->id, at, l->backward, &m, err);
    if (l->backward) {
        s->to = rc == KL_OK ? m.offset + 1 : s->from;
    } else {
        s->from = rc == KL_OK ? m.offset : s->to;
    }
    return kl_ignore_missing(rc);
}

/* Reads the timestamp of a partition's next message, skipping erased and unreadable messages. */
static enum kl_rc read_ahead(struct merge_scan *l, uint32_t i, struct kl_err *err) {
    struct span *s = &l->spans[i];
    while (!s->read && s->from < s->to) {
        struct kl_topic__head head = {0};
        uint64_t offset = l->backward ? s->to - 1 : s->from;
        enum kl_rc rc = kl_topic__read_head(l->ts, l->state->id, s->partition, offset, &head, err);
        if (rc == KL_E_NOT_FOUND) {
            KL_TRY(skip_removed(l, s, offset, err));
            continue;
        }
        if (rc != KL_OK && rc != KL_E_CORRUPT) {
            return rc;
        }
        s->at_ms = head.timestamp_ms;
        s->read = rc == KL_OK && head.op != KL_TOPIC__ERASED;
        if (!s->read) {
            s->from += !l->backward;
            s->to -= l->backward;
            if (++l->skipped > SKIPPED_MAX) {
                s->to = s->from;
            }
        }
    }
    return KL_OK;
}

/* Returns the index of the partition span whose message is next in timestamp order, or -1 if no partition has messages
 * left. */
static int choose_span(const struct merge_scan *l) {
    int best = -1;
    for (uint32_t i = 0; i < l->n; i++) {
        const struct span *s = &l->spans[i], *b = best >= 0 ? &l->spans[best] : NULL;
        if (s->from < s->to && (b == NULL || (l->backward ? s->at_ms > b->at_ms : s->at_ms < b->at_ms))) {
            best = (int)i;
        }
    }
    return best;
}

/* Selects up to c->limit messages by merging the partitions on their timestamps. The result is oldest first, even for a
 * backward scan. */
static enum kl_rc choose_messages(struct merge_scan *l, const struct kl_consume *c, struct kl_topic__selected *ret,
    size_t *ret_n, struct kl_err *err) {
    size_t n = 0;
    for (uint32_t i = 0; i < l->n; i++) {
        KL_TRY(read_ahead(l, i, err));
    }
    for (int i; n < c->limit && (i = choose_span(l)) >= 0;) {
        struct span *s = &l->spans[i];
        uint64_t offset = l->backward ? --s->to : s->from++;
        ret[n++] = (struct kl_topic__selected){s->partition, {.offset = offset, .deliveries = 1}};
        s->read = false;
        KL_TRY(read_ahead(l, (uint32_t)i, err));
    }
    for (size_t i = 0; l->backward && i < n / 2; i++) {
        struct kl_topic__selected other = ret[i];
        ret[i] = ret[n - 1 - i];
        ret[n - 1 - i] = other;
    }
    *ret_n = n;
    return KL_OK;
}

/* Reads messages without a group or leases, passes them to `visit`, and sets the output fields of `c`. */
static enum kl_rc read_without_group(struct kl_topic_log *ts, struct kl_topic__state *s, struct kl_consume *c,
    kl_visit_message *visit, void *ctx, struct kl_err *err) {
    struct kl_topic__selected selected[KL_CONSUME_MAX];
    struct merge_scan l = {
        .ts = ts, .state = s, .n = c->partition >= 0 ? 1 : kl_topic__count(s), .backward = c->start == KL_START_NEWEST};
    size_t n = 0, visited = 0;
    enum kl_rc rc = begin_spans(&l, c, err);
    if (rc == KL_OK) {
        rc = choose_messages(&l, c, selected, &n, err);
    }
    if (rc == KL_OK && n > 0) {
        rc = visit_messages(ts, s, c, selected, n, visit, ctx, &visited, err);
    }
    c->next_partition = visited > 0 ? selected[visited - 1].partition : l.spans[0].partition;
    c->next_offset = visited > 0 ? selected[visited - 1].lease.offset + 1 : l.spans[0].from;
    c->count = visited;
    c->next_due_ns = INT64_MAX;
    free(l.spans);
    return rc;
}

/* ---- entry point ---- */

enum kl_rc kl_topic_take(
    struct kl_topic_log *ts, struct kl_consume *c, kl_visit_message *visit, void *ctx, struct kl_err *err) {
    struct kl_topic__state *s;
    KL_ASSERT((c->limit > 0 || c->group.len > 0) && c->limit <= KL_CONSUME_MAX && c->consumer != 0);
    KL_TRY(kl_topic__check_partition(ts, c->topic, c->partition, err));
    KL_TRY(kl_topic__check_group(c->group, err));
    pthread_mutex_lock(&ts->state_lock);
    enum kl_rc rc = kl_topic__state_get(ts, c->topic->id, c->topic->options.partitions, &s, err);
    if (rc == KL_OK) {
        s->refs++;
    }
    pthread_mutex_unlock(&ts->state_lock);
    KL_TRY(rc);
    rc = c->group.len > 0 ? take_for_group(ts, s, c, visit, ctx, err) : read_without_group(ts, s, c, visit, ctx, err);
    pthread_mutex_lock(&ts->state_lock);
    kl_topic__state_unref(s);
    pthread_mutex_unlock(&ts->state_lock);
    return rc;
}
