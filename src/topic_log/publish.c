/* Writes the messages and topic operations of a commit.
 *
 * The sources of all topics are compiled once per catalog version and sorted by table, so a table without sources costs
 * only a binary search. Offsets are assigned during the commit, under a lock that is held until it ends or is
 * detached. They therefore follow the commit order across all writers, and a failed commit leaves no gap.
 *
 * A source's condition is evaluated by the statement that changes the row, within its step budget, so expensive
 * conditions run in the query pool. The commit evaluates only conditions without a cached result: those added since the
 * statement ran, and those for STREAM rows that expire or are evicted. */
#include "base/format.h"
#include "sql/expr/expr.h"
#include "topic_log/internal.h"
#include "topic_log/publication.h"

#include <stdlib.h>
#include <xxhash.h>

/* A route: the compiled form of a topic source, which sends a table's changes to a topic. */
struct route {
    struct kl_topic *topic; /* holds a reference */
    struct kl_table *table; /* holds a reference */
    const struct kl_topic_source *source;
    struct kl_topic__condition *filter; /* holds a reference; NULL if every row passes */
    uint64_t hash;                      /* hash of the condition text and the table version that it is bound to */
};
/* A list of cached condition results for one row. Conditions with equal hashes have equal results, even if they were
 * compiled from different catalog versions. */
struct kl_verdicts {
    const struct kl_verdicts *next;
    uint64_t hash;
    bool passes;
};
/* The resources that one commit holds until it ends. */
struct pending {
    struct kl_topic_op *ops; /* queued operations; their strings are allocated in `texts` */
    size_t n_ops, cap_ops;
    struct kl_arena texts;
    struct kl_topic__state **touched; /* topics that the commit modifies */
    size_t n_touched, cap_touched;
};
struct kl_publisher {
    struct kl_topic_log *ts;
    struct route *routes; /* sorted by table id */
    size_t n_routes, cap_routes;
    struct kl_map loaded; /* set of (table id, version) pairs that kl_publisher_load has compiled */
    struct pending pending;
    struct kl_arena row; /* scratch memory for the values of one row */
    struct kl_buf record, key;
    uint32_t spread;       /* round-robin counter that selects the partition for messages without a key */
    uint32_t n_shards;     /* fixed for the current commit, because another writer may enable sharding */
    int64_t history_start; /* result of kl_topic_history_start for the current commit */
    bool publishing;
};

/* The end of a partition after a detached commit. */
struct log_end {
    struct kl_topic__state *state;
    uint32_t partition;
    struct kl_topic__log log; /* a copy, of which only the fields for the commit in progress are valid */
};
struct kl_publication {
    struct kl_topic_log *ts;
    struct pending pending;
    struct log_end *ends;
    size_t n_ends, cap_ends;
};

static void pending_init(struct pending *x) {
    *x = (struct pending){0};
    kl_arena_init(&x->texts, (size_t)256 << 20);
}

/* Removes all but the first n operations, and releases their claims on messages. */
static void pending_truncate(struct pending *x, struct kl_topic_log *ts, size_t n) {
    KL_ASSERT(n <= x->n_ops);
    while (x->n_ops > n) {
        const struct kl_topic_op *op = &x->ops[--x->n_ops];
        if (op->claimed) {
            kl_topic__unclaim(ts, op);
        }
        kl_topic_unref(op->topic);
    }
    if (n == 0) {
        kl_arena_reset(&x->texts);
    }
}

static void pending_deinit(struct pending *x, struct kl_topic_log *ts) {
    pending_truncate(x, ts, 0);
    kl_arena_deinit(&x->texts);
    free(x->ops);
    free(x->touched);
}

struct kl_publisher *kl_publisher_new(struct kl_topic_log *ts) {
    struct kl_publisher *p = kl_xcalloc(1, sizeof(*p));
    p->ts = ts;
    pending_init(&p->pending);
    kl_arena_init(&p->row, 0);
    kl_buf_init(&p->record, (size_t)64 << 20);
    return p;
}

static void clear_routes(struct kl_publisher *p) {
    for (size_t i = 0; i < p->n_routes; i++) {
        kl_topic_unref(p->routes[i].topic);
        kl_table_unref(p->routes[i].table);
        kl_topic__condition_unref(p->routes[i].filter);
    }
    p->n_routes = 0;
}

void kl_publisher_free(struct kl_publisher *p) {
    if (p == NULL) {
        return;
    }
    KL_ASSERT(!p->publishing);
    pending_deinit(&p->pending, p->ts);
    clear_routes(p);
    kl_map_deinit(&p->loaded);
    kl_arena_deinit(&p->row);
    kl_buf_deinit(&p->record);
    kl_buf_deinit(&p->key);
    free(p->routes);
    free(p);
}

static int compare_routes(const void *a, const void *b) {
    uint32_t x = ((const struct route *)a)->table->id, y = ((const struct route *)b)->table->id;
    return (x > y) - (x < y);
}

/* Compiles the topic sources of one table into routes, or those of all tables if `only` is NULL. */
static void add_routes(struct kl_publisher *p, struct kl_cat *cat, const struct kl_table *only) {
    for (size_t i = 0; i < kl_cat_n_topics(cat); i++) {
        struct kl_topic *t = kl_cat_topic_at(cat, i);
        for (size_t k = 0; k < t->n_sources; k++) {
            const struct kl_topic_source *s = &t->sources[k];
            struct kl_table *table = kl_cat_table_by_id(cat, s->table_id);
            if (table == NULL || (only != NULL && table != only)) {
                continue; /* the table was dropped, or is not the requested one */
            }
            struct route r = {.topic = t, .table = table, .source = s};
            struct kl_err err;
            if (s->filter) {
                r.hash = XXH3_64bits_withSeed(s->filter, strlen(s->filter), table->version);
                r.filter = kl_topic__condition_get(p->ts, table, s->filter, only == NULL, &err);
            }
            if (s->filter && r.filter == NULL && only == NULL) {
                kl_log_warn("topic",
                    "a source condition of topic \"%.*s\" is no longer valid for table \"%.*s\", so every row is "
                    "published: %s",
                    KL_FMT(t->qualified), KL_FMT(table->qualified), err.msg);
            }
            kl_topic_ref(t);
            kl_table_ref(table);
            KL_GROW(p->routes, p->cap_routes, p->n_routes + 1);
            p->routes[p->n_routes++] = r;
        }
    }
    if (p->n_routes > 1) {
        qsort(p->routes, p->n_routes, sizeof(*p->routes), compare_routes);
    }
}

void kl_publisher_refresh(struct kl_publisher *p, struct kl_cat *cat) {
    clear_routes(p);
    kl_topic__wake_dropped(p->ts, cat);
    kl_topic__conditions_clear(p->ts);
    add_routes(p, cat, NULL);
}

void kl_publisher_load(struct kl_publisher *p, struct kl_cat *cat, const struct kl_table *table) {
    const uint32_t key[] = {table->id, table->version};
    if (kl_cat_n_topics(cat) > 0 && kl_map_get(&p->loaded, kl_slice(key, sizeof(key))) == NULL) {
        kl_map_put(&p->loaded, kl_slice(key, sizeof(key)), p);
        add_routes(p, cat, kl_cat_table_by_id(cat, table->id));
    }
}

/* Returns the index of the first route (compiled topic source) whose table id is at least `table_id`. */
static size_t find_routes(const struct kl_publisher *p, uint32_t table_id) {
    size_t lo = 0, hi = p->n_routes;
    while (lo < hi) {
        size_t mid = lo + (hi - lo) / 2;
        if (p->routes[mid].table->id < table_id) {
            lo = mid + 1;
        } else {
            hi = mid;
        }
    }
    return lo;
}

bool kl_publisher_wants(const struct kl_publisher *p, uint32_t table_id) {
    size_t i = find_routes(p, table_id);
    return i < p->n_routes && p->routes[i].table->id == table_id;
}

bool kl_publisher_wants_op(const struct kl_publisher *p, uint32_t table_id, enum kl_change_op op) {
    for (size_t k = find_routes(p, table_id); k < p->n_routes && p->routes[k].table->id == table_id; k++) {
        if (p->routes[k].source->op == op) {
            return true;
        }
    }
    return false;
}

bool kl_publisher_wants_deleted_values(const struct kl_publisher *p, uint32_t table_id) {
    for (size_t k = find_routes(p, table_id); k < p->n_routes && p->routes[k].table->id == table_id; k++) {
        if (p->routes[k].source->op == KL_CHANGE_DELETE && p->routes[k].source->payload != KL_PAYLOAD_KEY) {
            return true;
        }
    }
    return false;
}

/* Evaluates the condition of a topic source for a row. If the evaluation fails or exceeds the work budget `steps`, the
 * row is published anyway, so that no message is lost silently. */
static bool evaluate(struct kl_publisher *p, const struct route *r, const struct kl_change *c, struct kl_steps *steps) {
    struct kl_row_view view;
    struct kl_err err;
    bool chosen = true;
    kl_arena_reset(&p->row);
    struct kl_val *vals = KL_ARENA_ARRAY(&p->row, struct kl_val, r->table->n_cols);
    enum kl_rc rc = vals ? kl_table_open_row(r->table, c->new_row, c->seq, &view) : KL_E_NOMEM;
    for (size_t i = 0; rc == KL_OK && i < r->table->n_cols; i++) {
        rc = kl_table_get(r->table, &view, (unsigned)i, &p->row, &vals[i]);
    }
    struct kl_eval ev = {.row = vals, .arena = &p->row, .now_us = kl_clock_wall_us(), .steps = steps};
    return rc != KL_OK || kl_expr_test_row(r->filter->expr, &ev, &chosen, &err) != KL_OK || chosen;
}

/* Returns the kind of change (insert, update or delete) to match against topic sources. A STREAM row that replaces an
 * older row with the same key counts as an insert. */
static enum kl_change_op op_of(const struct kl_change *c) {
    return c->table->type == KL_TABLE_STREAM && c->op == KL_CHANGE_UPDATE ? KL_CHANGE_INSERT : c->op;
}

static bool selects(const struct kl_topic_source *s, const struct kl_change *c) {
    return s->op == op_of(c) && !(s->omitted_causes & 1u << c->cause);
}

enum kl_rc kl_publisher_test(
    struct kl_publisher *p, struct kl_change *c, struct kl_arena *arena, struct kl_steps *steps, struct kl_err *err) {
    c->verdicts = NULL;
    for (size_t k = find_routes(p, c->table->id); k < p->n_routes && p->routes[k].table->id == c->table->id; k++) {
        const struct route *r = &p->routes[k];
        if (r->filter == NULL || !selects(r->source, c) || r->table->version != c->table->version) {
            continue;
        }
        struct kl_steps own = kl_steps_brief();
        struct kl_verdicts *v = KL_ARENA_NEW(arena, struct kl_verdicts);
        KL_TRY_ALLOC(v != NULL, err);
        *v = (struct kl_verdicts){.next = c->verdicts, .hash = r->hash, .passes = evaluate(p, r, c, &own)};
        c->verdicts = v;
        KL_TRY(kl_steps_charge(steps, (uint64_t)(KL_BRIEF_STEPS - own.left), err));
    }
    return KL_OK;
}

static const struct kl_verdicts *find_verdict(const struct route *r, const struct kl_change *c) {
    const struct kl_verdicts *v = c->verdicts;
    while (v != NULL && v->hash != r->hash) {
        v = v->next;
    }
    return v;
}

bool kl_publisher_reads_values(const struct kl_publisher *p, const struct kl_change *c) {
    for (size_t k = find_routes(p, c->table->id); k < p->n_routes && p->routes[k].table->id == c->table->id; k++) {
        const struct route *r = &p->routes[k];
        bool has_values = r->source->payload != KL_PAYLOAD_KEY && !c->is_erasure;
        const struct kl_verdicts *verdict = r->filter != NULL ? find_verdict(r, c) : NULL;
        bool reads = c->op == KL_CHANGE_UPDATE ? has_values && r->source->payload != KL_PAYLOAD_FULL
                                               : has_values || (r->filter != NULL && verdict == NULL);
        if (reads && selects(r->source, c) && (verdict == NULL || verdict->passes)) {
            return true;
        }
    }
    return false;
}

static bool passes(struct kl_publisher *p, const struct route *r, const struct kl_change *c) {
    if (r->filter == NULL) {
        return true;
    }
    const struct kl_verdicts *v = find_verdict(r, c);
    if (v != NULL) {
        return v->passes;
    }
    struct kl_steps steps = kl_steps_brief();
    return evaluate(p, r, c, &steps);
}

bool kl_publisher_wants_change(struct kl_publisher *p, const struct kl_change *c) {
    for (size_t k = find_routes(p, c->table->id); k < p->n_routes && p->routes[k].table->id == c->table->id; k++) {
        if (selects(p->routes[k].source, c) && passes(p, &p->routes[k], c)) {
            return true;
        }
    }
    return false;
}

/* Hashes a key to a partition. The mapping must never change, so that a key stays in its partition across restarts. */
static uint32_t partition_of(const struct kl_topic *t, struct kl_slice text) {
    return (uint32_t)(XXH3_64bits(text.ptr, text.len) % t->options.partitions);
}

/* Chooses the partition for a row by its user, or else by its primary key, so that the messages of one user or key stay
 * in order. */
static uint32_t choose_partition(struct kl_publisher *p, const struct kl_topic *t, const struct kl_change *c) {
    if (t->options.partitions == 1 || (c->user.len == 0 && c->table->n_pk == 0)) {
        return 0;
    }
    struct kl_slice by = c->user;
    struct kl_row_view view;
    if (by.len == 0 && kl_table_open_row(c->table, c->new_row, c->seq, &view) == KL_OK) {
        struct kl_val vals[KL_PK_COLS_MAX];
        struct kl_err err;
        kl_arena_reset(&p->row);
        kl_buf_clear(&p->key);
        enum kl_rc rc = KL_OK;
        for (size_t i = 0; rc == KL_OK && i < c->table->n_pk; i++) {
            rc = kl_table_get(c->table, &view, c->table->pk[i], &p->row, &vals[i]);
        }
        if (rc == KL_OK && kl_table_encode_pk(c->table, vals, &p->key, &err) == KL_OK) {
            by = kl_buf_view(&p->key);
        }
    }
    return partition_of(t, by);
}

/* Returns a topic's state and registers it with the current commit. The first call of a commit acquires
 * publish_lock. */
static enum kl_rc touch(
    struct kl_publisher *p, const struct kl_topic *t, struct kl_topic__state **ret, struct kl_err *err) {
    if (!p->publishing) {
        pthread_mutex_lock(&p->ts->publish_lock);
        p->publishing = true;
        p->n_shards = kl_topic__n_shards(p->ts);
        if (p->ts->history_start != NULL) {
            KL_TRY(p->ts->history_start(p->ts->commits.ctx, &p->history_start, err));
        }
    }
    for (size_t i = 0; i < p->pending.n_touched; i++) {
        if (p->pending.touched[i]->id == t->id) {
            *ret = p->pending.touched[i];
            return KL_OK;
        }
    }
    pthread_mutex_lock(&p->ts->state_lock);
    enum kl_rc rc = kl_topic__state_get(p->ts, t->id, t->options.partitions, ret, err);
    if (rc == KL_OK) {
        (*ret)->refs++;
    }
    pthread_mutex_unlock(&p->ts->state_lock);
    KL_TRY(rc);
    KL_GROW(p->pending.touched, p->pending.cap_touched, p->pending.n_touched + 1);
    p->pending.touched[p->pending.n_touched++] = *ret;
    return KL_OK;
}

/* Skips the offsets that lost messages may have had. The caller must append a message in the same commit. */
static void skip_lost_offsets(const struct kl_publisher *p, const struct kl_topic *t, struct kl_topic__state *s,
    uint32_t partition, struct kl_batch *batch) {
    struct kl_topic__log *l = kl_topic__log(s, partition);
    int64_t start_ms = kl_snowflake_ms(p->history_start);
    uint64_t first = kl_skips_first_offset(start_ms);
    if (l->next < first && t->created_us / 1000 <= start_ms) {
        l->next_skip = (struct kl_skip){l->next, first};
        l->next_gaps.n += first - l->next;
        l->next = first;
        kl_topic__put_log(s, partition, batch);
    }
}

static void append(struct kl_publisher *p, struct kl_topic__state *s, uint32_t partition, struct kl_batch *batch) {
    struct kl_topic__key key;
    struct kl_topic__log *l = kl_topic__log(s, partition);
    KL_ASSERT(!p->record.failed);
    kl_topic__message_key(&key, s->id, partition, l->next);
    kl_batch_put(batch, KL_CF_LOG, kl_slice(key.data, key.len), kl_buf_view(&p->record));
    l->next++;
    l->bytes += p->record.len;
}

/* Adds the message for one changed row and one topic source to the batch, along with the table's schema if needed. */
static enum kl_rc publish_row(struct kl_publisher *p, const struct route *r, const struct kl_change *c, int64_t now_ms,
    struct kl_batch *batch, struct kl_err *err) {
    struct kl_topic__state *s;
    KL_TRY(touch(p, r->topic, &s, err));
    bool is_in_shard = p->n_shards > 0 && c->shard >= KL_SHARD_USER0;
    uint32_t partition = is_in_shard ? kl_topic_partition_of(c->shard) : choose_partition(p, r->topic, c);
    if (p->n_shards > 0 && c->table->type == KL_TABLE_STREAM && kl_topic__epoch(p->ts, partition) < 0) {
        return KL_OK; /* a row has expired in a shard that is frozen or has moved */
    }
    struct kl_topic__head head = {.op = (uint8_t)c->op,
        .payload = (uint8_t)r->source->payload,
        .at = kl_topic__log(s, partition)->bytes,
        .timestamp_ms = now_ms,
        .user = c->user,
        .has_cause = true,
        .cause = (uint8_t)c->cause,
        .actor = c->actor};
    kl_buf_clear(&p->record);
    KL_TRY(kl_topic__encode_row(&p->record, &head, c, err));
    KL_TRY(kl_topic__put_schema(p->ts, s, partition, c->table, batch, err));
    skip_lost_offsets(p, r->topic, s, partition, batch);
    append(p, s, partition, batch);
    return KL_OK;
}

/* Adds a published message to the batch, and stores its partition and offset in the operation. */
static void publish_text(
    struct kl_publisher *p, struct kl_topic__state *s, struct kl_topic_op *op, int64_t now_ms, struct kl_batch *batch) {
    if (op->partition < KL_SHARD_PARTITION0) { /* otherwise, the caller has chosen a shard partition */
        op->partition = op->key.ptr ? partition_of(op->topic, op->key) : p->spread++ % op->topic->options.partitions;
    }
    skip_lost_offsets(p, op->topic, s, op->partition, batch);
    op->offset = kl_topic__log(s, op->partition)->next;
    struct kl_topic__head head = {.op = KL_TOPIC__PUBLISHED,
        .payload = KL_PAYLOAD_FULL,
        .at = kl_topic__log(s, op->partition)->bytes,
        .timestamp_ms = now_ms,
        .user = op->user};
    if (op->group.len > 0 && KL_WRITES(KL_FORMAT_0_4)) {
        head.user = head.actor = op->group;
        head.has_cause = true;
    }
    kl_buf_clear(&p->record);
    kl_topic__encode_text(&p->record, &head, op->key, op->value);
    if (op->origin.len > 0) {
        kl_buf_lstr(&p->record, op->origin);
    }
    append(p, s, op->partition, batch);
    if (op->result) {
        op->result->partition = op->partition;
        op->result->offset = op->offset;
    }
}

/* Publishes each changed row through every topic source whose operation, causes and condition match it. */
static enum kl_rc publish_rows(struct kl_publisher *p, const struct kl_change *changes, size_t n, int64_t now_ms,
    struct kl_batch *batch, struct kl_err *err) {
    for (size_t i = 0; i < n; i++) {
        struct kl_change c = changes[i];
        if (op_of(&c) != c.op) {
            c.op = KL_CHANGE_INSERT;
            c.old_row = KL_SLICE_NONE;
        }
        for (size_t k = find_routes(p, c.table->id); k < p->n_routes && p->routes[k].table->id == c.table->id; k++) {
            if (selects(p->routes[k].source, &c) && passes(p, &p->routes[k], &c)) {
                KL_TRY(publish_row(p, &p->routes[k], &c, now_ms, batch, err));
            }
        }
    }
    return KL_OK;
}

/* Adds the queued operation at index i to the batch. */
static enum kl_rc apply_op(struct kl_publisher *p, struct kl_topic__state *s, size_t i, int64_t now_ms,
    struct kl_batch *batch, struct kl_err *err) {
    struct kl_topic_op *op = &p->pending.ops[i];
    struct kl_topic__key key;
    switch (op->kind) {
    case KL_TOPIC_PUBLISH:
        publish_text(p, s, op, now_ms, batch);
        return KL_OK;
    case KL_TOPIC_TRIM:
        return kl_topic__put_trim(p->ts, s, op, batch, err);
    case KL_TOPIC_REPLACE:
        kl_topic__message_key(&key, s->id, op->partition, op->offset);
        kl_batch_put(batch, KL_CF_LOG, kl_slice(key.data, key.len), op->value);
        return KL_OK;
    default:
        return kl_topic__put_ack(p->ts, s, op, i + 1 < p->pending.n_ops ? op + 1 : NULL, batch, err);
    }
}

enum kl_rc kl_publish(
    struct kl_publisher *p, const struct kl_change *changes, size_t n, struct kl_batch *batch, struct kl_err *err) {
    if (p->n_routes == 0 && p->pending.n_ops == 0) {
        return KL_OK;
    }
    int64_t now_ms = kl_clock_wall_ms();
    if (p->n_routes > 0) {
        KL_TRY(publish_rows(p, changes, n, now_ms, batch, err));
    }
    for (size_t i = 0; i < p->pending.n_ops; i++) {
        struct kl_topic__state *s;
        KL_TRY(touch(p, p->pending.ops[i].topic, &s, err));
        KL_TRY(apply_op(p, s, i, now_ms, batch, err));
    }
    return KL_OK;
}

/* Rolls back a topic's state after a failed commit, so that its offsets are reused. Consumer groups are reloaded to
 * undo their acknowledgments, and the table schemas that the commit contained will be written again. */
static void roll_back(struct kl_topic__state *s) {
    for (uint32_t i = 0; i < kl_topic__count(s); i++) {
        struct kl_topic__log *l = kl_topic__log(s, kl_topic__at(s, i));
        l->first = l->begin;
        l->next = l->end;
        l->next_skip = (struct kl_skip){0};
        l->next_gaps = l->gaps;
        l->bytes = l->end_bytes;
    }
    kl_topic__forget_groups(s);
    kl_topic__forget_schemas(s);
}

/* Makes a partition's messages visible up to the position in `to`, and wakes the waiters. Requires state_lock. */
static void make_visible(
    struct kl_topic_log *ts, struct kl_topic__state *s, uint32_t partition, struct kl_topic__log *to) {
    struct kl_topic__log *l = kl_topic__log(s, partition);
    uint64_t more = to->next - l->end - (to->next_skip.to - to->next_skip.from);
    if (to->next_skip.to != 0) {
        kl_skips_add(&l->skips, to->next_skip, to->first);
        to->next_skip = (struct kl_skip){0};
    }
    l->begin = to->first;
    l->end = to->next;
    l->gaps = to->next_gaps;
    l->end_bytes = to->bytes;
    if (more > 0) {
        kl_topic__wake(s, (int)partition);
    }
    ts->published += more;
}

/* Releases the topics of a commit, and rolls them back if it has failed. Requires both locks. */
static void release_topics(struct pending *x, bool committed) {
    for (size_t i = 0; i < x->n_touched; i++) {
        if (!committed) {
            roll_back(x->touched[i]);
        }
        kl_topic__state_unref(x->touched[i]);
    }
    x->n_touched = 0;
}

void kl_publish_end(struct kl_publisher *p, bool committed) {
    if (p->publishing) {
        pthread_mutex_lock(&p->ts->state_lock);
        for (size_t i = 0; committed && i < p->pending.n_touched; i++) {
            struct kl_topic__state *s = p->pending.touched[i];
            for (uint32_t k = 0; k < kl_topic__count(s); k++) {
                make_visible(p->ts, s, kl_topic__at(s, k), kl_topic__log(s, kl_topic__at(s, k)));
            }
        }
        release_topics(&p->pending, committed);
        pthread_mutex_unlock(&p->ts->state_lock);
        p->publishing = false;
        pthread_mutex_unlock(&p->ts->publish_lock);
    }
    kl_publisher_truncate(p, 0);
}

/* ---- detached commits ---- */

bool kl_publisher_can_detach(const struct kl_publisher *p) {
    for (size_t i = 0; i < p->pending.n_ops; i++) {
        enum kl_topic_op_kind kind = p->pending.ops[i].kind;
        if (kind != KL_TOPIC_PUBLISH && kind != KL_TOPIC_ACK && kind != KL_TOPIC_ACK_UPTO &&
            kind != KL_TOPIC_ACK_CURSOR && kind != KL_TOPIC_KEEP) {
            return false;
        }
    }
    return true;
}

bool kl_publisher_is_idle(const struct kl_publisher *p) { return !p->publishing && p->pending.n_ops == 0; }

struct kl_publication *kl_publish_detach(struct kl_publisher *p) {
    if (!p->publishing) {
        kl_publisher_truncate(p, 0); /* the commit has failed before kl_publish if there are any operations */
        return NULL;
    }
    struct kl_publication *x = kl_xcalloc(1, sizeof(*x));
    pthread_mutex_lock(&p->ts->state_lock);
    for (size_t i = 0; i < p->pending.n_touched; i++) {
        struct kl_topic__state *s = p->pending.touched[i];
        for (uint32_t k = 0; k < kl_topic__count(s); k++) {
            struct kl_topic__log *l = kl_topic__log(s, kl_topic__at(s, k));
            if (l->next != l->end) {
                KL_GROW(x->ends, x->cap_ends, x->n_ends + 1);
                x->ends[x->n_ends++] = (struct log_end){s, kl_topic__at(s, k), *l};
                l->next_skip = (struct kl_skip){0};
            }
        }
    }
    pthread_mutex_unlock(&p->ts->state_lock);
    p->publishing = false;
    pthread_mutex_unlock(&p->ts->publish_lock);

    /* The operations keep their claims on messages until the commit has ended. */
    x->ts = p->ts;
    x->pending = p->pending;
    pending_init(&p->pending);
    return x;
}

void kl_publication_end(struct kl_publication *x, bool committed) {
    if (x == NULL) {
        return;
    }
    struct kl_topic_log *ts = x->ts;
    pthread_mutex_lock(&ts->publish_lock);
    pthread_mutex_lock(&ts->state_lock);
    for (size_t i = 0; committed && i < x->n_ends; i++) {
        make_visible(ts, x->ends[i].state, x->ends[i].partition, &x->ends[i].log);
    }
    release_topics(&x->pending, committed);
    pthread_mutex_unlock(&ts->state_lock);
    pthread_mutex_unlock(&ts->publish_lock);

    pending_deinit(&x->pending, ts);
    free(x->ends);
    free(x);
}

/* ---- queued operations ---- */

enum kl_rc kl_publisher_add(struct kl_publisher *p, const struct kl_topic_op *src, struct kl_err *err) {
    struct kl_topic_op op = *src;
    op.key = src->key.ptr ? kl_arena_dup(&p->pending.texts, src->key) : KL_SLICE_NONE;
    op.value = kl_arena_dup(&p->pending.texts, src->value);
    op.group = kl_arena_dup(&p->pending.texts, src->group);
    op.user = kl_arena_dup(&p->pending.texts, src->user);
    op.origin = src->origin.len > 0 ? kl_arena_dup(&p->pending.texts, src->origin) : KL_S("");
    if (!op.origin.ptr || !op.value.ptr || !op.group.ptr || !op.user.ptr || (src->key.ptr && !op.key.ptr)) {
        return kl_fail(err, KL_E_TOO_LARGE, "the messages exceed the size limit of one commit");
    }
    kl_topic_ref(op.topic);
    KL_GROW(p->pending.ops, p->pending.cap_ops, p->pending.n_ops + 1);
    p->pending.ops[p->pending.n_ops++] = op;
    return KL_OK;
}

size_t kl_publisher_count(const struct kl_publisher *p) { return p->pending.n_ops; }

size_t kl_publisher_bytes(const struct kl_publisher *p) { return p->pending.texts.used; }

void kl_publisher_truncate(struct kl_publisher *p, size_t n) { pending_truncate(&p->pending, p->ts, n); }

const struct kl_topic_op *kl_publisher_op(const struct kl_publisher *p, size_t i) {
    KL_ASSERT(i < p->pending.n_ops);
    return &p->pending.ops[i];
}
