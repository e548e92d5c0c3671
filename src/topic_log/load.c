/* Loads the records of a backup into topics that are not in the catalog yet. Runs on the thread of a restore.
 *
 * A first pass finds the final offset range and group positions of each partition, and a last pass writes the messages
 * in that range. A record replaces an earlier one with the same key, as it did in the original store.
 *
 * Declared partitions keep their offsets. The restoring server may have other shards or none, so each shard partition
 * is appended to a declared one, from its first unacknowledged message on. The appended messages follow the offsets
 * that lost messages may have had, and their own skipped ranges are closed.
 *
 * Schemas get unused table ids, because a table of this server could otherwise overwrite them with its own. */
#include "topic_log/backup.h"
#include "topic_log/internal.h"

#include <stdlib.h>

#define RECORD_BYTES ((size_t)128 << 20)
#define ID_KEY(id) kl_slice(&(id), sizeof(id))
#define scoped_buf __attribute__((cleanup(kl_buf_deinit))) struct kl_buf

struct bitmap {
    size_t len;
    char bytes[];
};
struct partition {
    uint64_t begin, end;             /* the offsets to load */
    uint64_t begin_bytes, end_bytes; /* their byte positions; the first is known only for a shard partition */
    uint64_t shift, shift_bytes;     /* added to the offsets and byte positions, modulo 2^64 */
    struct kl_skips skips;
    struct kl_map groups;  /* name -> owned struct kl_progress */
    struct kl_map dropped; /* set of the names of dropped groups */
    struct kl_map bitmaps; /* key of the record -> owned struct bitmap */
    /* The messages that were written to a declared partition, from which its gaps follow. */
    struct kl_progress written;         /* used as a set of offsets */
    uint64_t written_bytes, span_bytes; /* their size, and the distance from the first one to end_bytes */
};
struct topic {
    uint32_t id, n_declared;
    struct kl_map partitions; /* number -> owned struct partition */
};
struct kl_topic_load {
    struct kl_topic_log *ts;
    const struct kl_topic_load_host *host;
    struct kl_map topics; /* id in the backup -> owned struct topic */
    struct kl_map tables; /* id in the backup -> new id */
    bool appends;         /* a shard partition has messages to load */
    int64_t now_ms;
};

/* Returns a partition's state, which is created on first use. */
static struct partition *partition_of(struct topic *t, uint32_t number) {
    struct partition *p = kl_map_get(&t->partitions, ID_KEY(number));
    if (p == NULL) {
        p = kl_xcalloc(1, sizeof(*p));
        kl_map_put(&t->partitions, ID_KEY(number), p);
    }
    return p;
}

static uint32_t number_of(const struct kl_map_entry *e) {
    uint32_t number;
    memcpy(&number, e->key, sizeof(number));
    return number;
}

/* Parses a record's key, and returns its topic, or NULL if the record is not loaded. */
static struct topic *topic_of(const struct kl_topic_load *l, const struct kl_op *op, struct kl_topic_record *ret) {
    return kl_topic_record_parse(op, ret) ? kl_map_get(&l->topics, ID_KEY(ret->topic)) : NULL;
}

static void free_progress(struct kl_progress *p) {
    if (p != NULL) {
        kl_progress_deinit(p);
        free(p);
    }
}

/* Returns true for the record of summary.c. */
static bool is_summary(const struct kl_topic_record *x) { return x->kind == KL_TOPIC_POSITION && x->group.len == 0; }

/* ---- finding the offsets ---- */

/* Applies a record to the offset range or the groups of its partition, or notes the table of a schema. */
static enum kl_rc survey_record(void *ctx, const struct kl_op *op, struct kl_err *err) {
    struct kl_topic_load *l = ctx;
    struct kl_topic_record x;
    struct topic *t = topic_of(l, op, &x);
    if (t == NULL || is_summary(&x)) {
        return KL_OK;
    }

    struct partition *p = partition_of(t, x.partition);
    struct kl_topic__head head;
    struct kl_topic__log log = {0};
    struct kl_slice rest;
    switch (x.kind) {
    case KL_TOPIC_SCHEMA:
        kl_map_put(&l->tables, ID_KEY(x.table), l);
        break;
    case KL_TOPIC_MESSAGE:
        p->end = KL_MAX(p->end, x.offset + 1);
        if (kl_topic__head_decode(op->value, &head, &rest) == KL_OK) {
            p->end_bytes = KL_MAX(p->end_bytes, head.at + op->value.len);
        }
        break;
    case KL_TOPIC_START:
        if (!kl_topic__log_decode(op->value, &log)) {
            kl_skips_deinit(&log.skips);
            return kl_fail(err, KL_E_CORRUPT, "the backup is corrupt: the offsets of a topic cannot be read");
        }
        kl_skips_deinit(&p->skips);
        p->skips = log.skips;
        p->begin = KL_MAX(p->begin, log.begin);
        p->end = KL_MAX(p->end, log.next);
        p->end_bytes = KL_MAX(p->end_bytes, log.bytes);
        break;
    case KL_TOPIC_BITMAP:
        free(kl_map_del(&p->bitmaps, op->key));
        if (op->kind == KL_OP_PUT) {
            struct bitmap *b = kl_xmalloc(sizeof(*b) + op->value.len);
            b->len = op->value.len;
            memcpy(b->bytes, op->value.ptr, b->len);
            kl_map_put(&p->bitmaps, op->key, b);
        }
        break;
    case KL_TOPIC_POSITION:
        free_progress(kl_map_del(&p->groups, x.group));
        if (op->kind == KL_OP_PUT && kl_topic__is_tombstone(op->value)) {
            kl_map_put(&p->dropped, x.group, p);
        } else if (op->kind == KL_OP_PUT) {
            struct kl_progress *g = kl_topic__group_decode(op->value, 0);
            if (g->corrupt) { /* delivering everything again loses no message */
                kl_progress_init(g, 0);
            }
            g->skips = &p->skips;
            kl_map_put(&p->groups, x.group, g);
        }
        break;
    }
    return KL_OK;
}

/* Adds the final bitmaps to their groups. The messages of a corrupt bitmap are delivered again. */
static void apply_bitmaps(struct partition *p) {
    const struct kl_map_entry *e;
    for (size_t i = 0; (e = kl_map_next(&p->bitmaps, &i)) != NULL;) {
        const struct bitmap *b = e->value;
        const struct kl_op op = {KL_OP_PUT, KL_CF_META, kl_slice(e->key, e->key_len), kl_slice(b->bytes, b->len)};
        struct kl_topic_record x;
        struct kl_progress *g = kl_topic_record_parse(&op, &x) ? kl_map_get(&p->groups, x.group) : NULL;

        /* Acknowledge the messages again, because the new topic does not have the record yet. */
        struct kl_progress stored;
        kl_progress_init(&stored, 0);
        bool is_valid = g != NULL && kl_progress_load_bitmap(&stored, x.offset, op.value);
        for (uint64_t at = x.offset; is_valid && at < KL_MIN(stored.next, p->end); at++) {
            if (kl_progress_is_done(&stored, at)) {
                kl_progress_ack_one(g, at);
            }
        }
        kl_progress_deinit(&stored);
    }
}

/* Completes the groups, and advances the start of each shard partition past the messages that all of them have
 * acknowledged. */
static void skip_acknowledged(struct kl_topic_load *l, struct topic *t) {
    const struct kl_map_entry *e, *group;
    for (size_t i = 0; (e = kl_map_next(&t->partitions, &i)) != NULL;) {
        struct partition *p = e->value;
        apply_bitmaps(p);
        if (number_of(e) < t->n_declared) {
            continue;
        }
        uint64_t first = p->groups.count > 0 ? p->end : p->begin;
        for (size_t k = 0; (group = kl_map_next(&p->groups, &k)) != NULL;) {
            first = KL_MIN(first, ((const struct kl_progress *)group->value)->floor);
        }
        p->begin = KL_MAX(p->begin, first);
        p->begin_bytes = p->end_bytes;
        l->appends |= p->begin < p->end;
    }
}

/* Finds the byte position of the first message that is loaded from each partition. */
static enum kl_rc measure_record(void *ctx, const struct kl_op *op, struct kl_err *err) {
    struct kl_topic_record x;
    struct kl_topic__head head;
    struct kl_slice rest;
    struct topic *t = topic_of(ctx, op, &x);
    if (t != NULL && x.kind == KL_TOPIC_MESSAGE && kl_topic__head_decode(op->value, &head, &rest) == KL_OK) {
        struct partition *p = partition_of(t, x.partition);
        p->begin_bytes = x.offset >= p->begin ? KL_MIN(p->begin_bytes, head.at) : p->begin_bytes;
    }
    return KL_OK;
}

/* Returns the offset in a declared partition for one in a shard partition that has been appended to it. */
static uint64_t appended_offset(const struct partition *p, uint64_t offset) {
    return offset + p->shift - kl_skips_count(&p->skips, p->begin, offset);
}

/* Places a shard partition at the end of a declared one, and transfers its acknowledgments. */
static void append_partition(struct partition *to, struct partition *from, uint64_t first_offset) {
    if (from->begin < from->end && to->end < first_offset) {
        kl_skips_add(&to->skips, (struct kl_skip){to->end, first_offset}, to->begin);
        to->end = first_offset;
    }

    uint64_t start = to->end;
    from->shift = to->end - from->begin;
    from->shift_bytes = to->end_bytes - from->begin_bytes;
    to->end = appended_offset(from, from->end);
    to->end_bytes = from->end_bytes + from->shift_bytes;

    const struct kl_map_entry *e;
    for (size_t i = 0; (e = kl_map_next(&from->groups, &i)) != NULL;) {
        const struct kl_progress *old = e->value;
        struct kl_progress *g = kl_map_get(&to->groups, kl_slice(e->key, e->key_len));
        if (g == NULL) {
            g = kl_xcalloc(1, sizeof(*g));
            kl_progress_init(g, start);
            g->skips = &to->skips;
            kl_map_put(&to->groups, kl_slice(e->key, e->key_len), g);
        }
        kl_progress_trim(g, to->begin);
        for (uint64_t at = from->begin; (at = kl_skips_next(&from->skips, at)) < KL_MIN(from->end, old->next); at++) {
            if (kl_progress_is_done(old, at)) {
                kl_progress_ack_one(g, appended_offset(from, at));
            }
        }
    }
}

/* ---- writing ---- */

static enum kl_rc put(
    const struct kl_topic_load *l, enum kl_cf cf, struct kl_slice key, struct kl_slice value, struct kl_err *err) {
    return l->host->write(l->host->ctx, &(struct kl_op){KL_OP_PUT, cf, key, value}, err);
}

struct bitmap_writer {
    const struct kl_topic_load *load;
    struct kl_slice group_key;
    enum kl_rc rc;
    struct kl_err *err;
};

static void put_bitmap(void *ctx, uint64_t first, struct kl_slice bitmap) {
    struct bitmap_writer *w = ctx;
    scoped_buf key = {0};
    kl_buf_slice(&key, w->group_key);
    kl_topic__bitmap_key(&key, first);
    if (w->rc == KL_OK) {
        w->rc = put(w->load, KL_CF_META, kl_buf_view(&key), bitmap, w->err);
    }
}

/* Appends the shard partitions to the declared ones, and writes the resulting groups. */
static enum kl_rc write_positions(const struct kl_topic_load *l, struct topic *t, struct kl_err *err) {
    const struct kl_map_entry *e;
    for (size_t i = 0; (e = kl_map_next(&t->partitions, &i)) != NULL;) {
        if (number_of(e) >= t->n_declared) {
            append_partition(partition_of(t, number_of(e) % t->n_declared), e->value, kl_skips_first_offset(l->now_ms));
        }
    }

    scoped_buf key = {0}, record = {0};
    for (uint32_t number = 0; number < t->n_declared; number++) {
        struct partition *p = partition_of(t, number);
        kl_progress_init(&p->written, p->begin);
        for (size_t i = 0; (e = kl_map_next(&p->dropped, &i)) != NULL;) { /* a group that has returned overwrites it */
            kl_topic__meta_key(&key, KL_META_TOPIC_GROUP, t->id, number, kl_slice(e->key, e->key_len));
            KL_TRY(put(l, KL_CF_META, kl_buf_view(&key), kl_topic__tombstone(), err));
        }
        for (size_t i = 0; (e = kl_map_next(&p->groups, &i)) != NULL;) {
            kl_topic__meta_key(&key, KL_META_TOPIC_GROUP, t->id, number, kl_slice(e->key, e->key_len));
            kl_buf_clear(&record);
            kl_topic__group_encode(e->value, 0, &record);
            KL_TRY(put(l, KL_CF_META, kl_buf_view(&key), kl_buf_view(&record), err));

            struct bitmap_writer w = {l, kl_buf_view(&key), KL_OK, err};
            kl_progress_flush(e->value, put_bitmap, &w);
            KL_TRY(w.rc);
        }
    }
    return KL_OK;
}

/* Writes the offset range and the gaps of each declared partition. The gaps are counted again, because replaying a
 * backup's log does not delete evicted messages. */
static enum kl_rc write_ranges(const struct kl_topic_load *l, struct topic *t, struct kl_err *err) {
    for (uint32_t number = 0; number < t->n_declared; number++) {
        const struct partition *p = partition_of(t, number);
        struct kl_topic__log log = {.first = p->begin, .next = p->end, .bytes = p->end_bytes, .skips = p->skips};
        log.next_gaps.n = kl_progress_lag(&p->written, p->end);
        if (log.next_gaps.n > 0 && p->span_bytes > p->written_bytes) {
            log.next_gaps.bytes = p->span_bytes - p->written_bytes;
        }

        scoped_buf key = {0}, record = {0};
        kl_topic__meta_key(&key, KL_META_TOPIC_LOG, t->id, number, KL_SLICE_NONE);
        kl_topic__log_encode(&log, &record);
        KL_TRY(put(l, KL_CF_META, kl_buf_view(&key), kl_buf_view(&record), err));
    }
    return KL_OK;
}

static bool is_erased(const struct kl_topic_load *l, struct kl_slice user, int64_t at_ms) {
    int64_t until_us = user.len > 0 ? l->host->erased_us(l->host->ctx, user) : 0;
    return until_us != 0 && at_ms <= until_us / 1000;
}

static uint32_t new_table_id(const struct kl_topic_load *l, uint32_t old_id) {
    return (uint32_t)(uintptr_t)kl_map_get(&l->tables, ID_KEY(old_id));
}

/* Encodes a message for its new position, without the data of erased users or what the host omits. */
static void convert_message(const struct kl_topic_load *l, const struct partition *p, uint32_t number, bool is_appended,
    struct kl_slice message, struct kl_buf *out) {
    struct kl_topic__head head;
    struct kl_slice rest;
    if (kl_topic__head_decode(message, &head, &rest) != KL_OK) {
        kl_buf_slice(out, message); /* consumers report the corrupt message, as they did on the original server */
        return;
    }
    bool has_erased_user = is_erased(l, head.user, head.timestamp_ms);
    if (is_erased(l, head.actor, head.timestamp_ms)) {
        head.actor = KL_SLICE_NONE;
    }

    /* Retention requires byte positions and timestamps that increase with the offsets. */
    head.at += p->shift_bytes;
    head.timestamp_ms = is_appended ? l->now_ms : head.timestamp_ms;
    if (has_erased_user || (head.op != KL_TOPIC__ERASED && l->host->omits(l->host->ctx, head.user, number))) {
        kl_topic__encode_erased(out, &head);
        return;
    }

    uint32_t table, version;
    struct kl_reader r;
    kl_reader_init(&r, rest);
    kl_topic__head_encode(out, &head);
    if (kl_topic__schema_of(&head, rest, &table, &version)) {
        (void)kl_read_varint(&r);
        kl_buf_varint(out, new_table_id(l, table));
    }
    kl_buf_slice(out, kl_slice(r.ptr, (size_t)(r.end - r.ptr)));
}

/* Writes a schema, the summary of a declared partition, or a message that is in its partition's final range. */
static enum kl_rc write_record(void *ctx, const struct kl_op *op, struct kl_err *err) {
    const struct kl_topic_load *l = ctx;
    struct kl_topic_record x;
    struct kl_topic__key key;
    struct topic *t = topic_of(l, op, &x);
    if (t == NULL) {
        return KL_OK;
    }
    if (x.kind == KL_TOPIC_SCHEMA) {
        kl_topic__schema_key(&key, t->id, (struct kl_topic__schema_id){0, new_table_id(l, x.table), x.version});
        return put(l, KL_CF_LOG, kl_slice(key.data, key.len), op->value, err);
    }
    if (is_summary(&x)) {
        scoped_buf meta_key = {0};
        kl_topic__meta_key(&meta_key, KL_META_TOPIC_GROUP, t->id, x.partition, KL_SLICE_NONE);
        return x.partition < t->n_declared ? put(l, KL_CF_META, kl_buf_view(&meta_key), op->value, err) : KL_OK;
    }
    const struct partition *p = partition_of(t, x.partition);
    if (x.kind != KL_TOPIC_MESSAGE || x.offset < p->begin || x.offset >= p->end) {
        return KL_OK;
    }

    scoped_buf message = {.limit = RECORD_BYTES};
    convert_message(l, p, x.partition, x.partition >= t->n_declared, op->value, &message);
    KL_TRY_ALLOC(!message.failed, err);

    struct partition *to = partition_of(t, x.partition % t->n_declared);
    struct kl_topic__head head;
    uint64_t offset = to == p ? x.offset : appended_offset(p, x.offset);
    kl_progress_ack_one(&to->written, offset);
    to->written_bytes += op->value.len;
    if (kl_topic__head_decode(kl_buf_view(&message), &head, &(struct kl_slice){0}) == KL_OK) {
        to->span_bytes = KL_MAX(to->span_bytes, to->end_bytes - head.at);
    }

    kl_topic__message_key(&key, t->id, x.partition % t->n_declared, offset);
    return put(l, KL_CF_LOG, kl_slice(key.data, key.len), kl_buf_view(&message), err);
}

/* ---- the load ---- */

/* Assigns new ids to the topics and to the tables of their schemas, and protects the topics from sweeps. */
static enum kl_rc assign_ids(struct kl_topic_load *l, struct kl_err *err) {
    struct kl_map_entry *e;
    uint32_t id;
    KL_TRY(l->host->allocate_ids(l->host->ctx, (uint32_t)(l->topics.count + l->tables.count), &id, err));
    for (size_t i = 0; (e = kl_map_next(&l->tables, &i)) != NULL;) {
        e->value = (void *)(uintptr_t)id++;
    }

    pthread_mutex_lock(&l->ts->state_lock);
    for (size_t i = 0; (e = kl_map_next(&l->topics, &i)) != NULL;) {
        struct topic *t = e->value;
        t->id = id++;
        kl_map_put(&l->ts->loading, ID_KEY(t->id), l);
    }
    pthread_mutex_unlock(&l->ts->state_lock);
    return KL_OK;
}

enum kl_rc kl_topic_load_run(struct kl_topic_load *l, const struct kl_topic_load_host *host, struct kl_err *err) {
    const struct kl_map_entry *e;
    if (l->topics.count == 0) {
        return KL_OK;
    }
    l->host = host;
    l->now_ms = kl_clock_wall_ms();

    KL_TRY(host->read(host->ctx, survey_record, l, err));
    for (size_t i = 0; (e = kl_map_next(&l->topics, &i)) != NULL;) {
        skip_acknowledged(l, e->value);
    }
    if (l->appends) {
        KL_TRY(host->read(host->ctx, measure_record, l, err));
    }

    KL_TRY(assign_ids(l, err));
    for (size_t i = 0; (e = kl_map_next(&l->topics, &i)) != NULL;) {
        KL_TRY(write_positions(l, e->value, err));
    }
    KL_TRY(host->read(host->ctx, write_record, l, err));
    for (size_t i = 0; (e = kl_map_next(&l->topics, &i)) != NULL;) {
        KL_TRY(write_ranges(l, e->value, err));
    }
    return KL_OK;
}

struct kl_topic_load *kl_topic_load_new(struct kl_topic_log *ts) {
    struct kl_topic_load *l = kl_xcalloc(1, sizeof(*l));
    l->ts = ts;
    return l;
}

void kl_topic_load_add(struct kl_topic_load *l, uint32_t old_id, uint32_t n_partitions) {
    if (n_partitions == 0 || kl_map_get(&l->topics, ID_KEY(old_id)) != NULL) {
        return;
    }
    struct topic *t = kl_xcalloc(1, sizeof(*t));
    t->n_declared = n_partitions;
    kl_map_put(&l->topics, ID_KEY(old_id), t);

    /* Create the declared partitions now, so that the map does not grow while write_positions iterates over it. */
    for (uint32_t i = 0; i < n_partitions; i++) {
        partition_of(t, i);
    }
}

uint32_t kl_topic_load_id(const struct kl_topic_load *l, uint32_t old_id) {
    const struct topic *t = kl_map_get(&l->topics, ID_KEY(old_id));
    return t != NULL ? t->id : 0;
}

/* Frees a topic with its partitions. */
static void free_topic(struct topic *t) {
    const struct kl_map_entry *e, *group;
    for (size_t i = 0; (e = kl_map_next(&t->partitions, &i)) != NULL;) {
        struct partition *p = e->value;
        for (size_t k = 0; (group = kl_map_next(&p->groups, &k)) != NULL;) {
            free_progress(group->value);
        }
        for (size_t k = 0; (group = kl_map_next(&p->bitmaps, &k)) != NULL;) {
            free(group->value);
        }
        kl_map_deinit(&p->bitmaps);
        kl_map_deinit(&p->dropped);
        kl_skips_deinit(&p->skips);
        kl_progress_deinit(&p->written);
        kl_map_deinit(&p->groups);
        free(p);
    }
    kl_map_deinit(&t->partitions);
    free(t);
}

void kl_topic_load_free(struct kl_topic_load *l) {
    const struct kl_map_entry *e;
    if (l == NULL) {
        return;
    }
    for (size_t i = 0; (e = kl_map_next(&l->topics, &i)) != NULL;) {
        struct topic *t = e->value;
        pthread_mutex_lock(&l->ts->state_lock);
        kl_map_del(&l->ts->loading, ID_KEY(t->id));
        pthread_mutex_unlock(&l->ts->state_lock);
        free_topic(t);
    }
    kl_map_deinit(&l->topics);
    kl_map_deinit(&l->tables);
    free(l);
}
