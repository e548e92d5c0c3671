/* Removes messages: by age and size limits, by CLEAR TOPIC, and when their topic is dropped.
 *
 * Each message stores its timestamp and the total size of all earlier messages, so a binary search finds the first one
 * to keep. Removal has two steps: the partition's log record is updated with the new first offset, and then the key
 * range is deleted. A crash in between leaves unreachable messages, which the next removal deletes. */
#include "topic/internal.h"

#include <stdlib.h>

/* ---- finding the messages to keep ---- */

enum kl_rc kl_topic__read_head(struct kl_topics *ts, uint32_t topic, uint32_t partition, uint64_t offset,
    struct kl_topic__head *ret, struct kl_err *err) {
    struct kl_topic__key key;
    struct kl_pinned record;
    struct kl_slice rest;
    kl_topic__message_key(&key, topic, partition, offset);
    KL_TRY(kl_store_get(ts->store, NULL, KL_CF_LOG, kl_slice(key.data, key.len), &record, err));
    enum kl_rc rc = kl_topic__head_decode(record.value, ret, &rest);
    kl_pinned_release(&record);
    return rc == KL_OK ? KL_OK : kl_fail(err, rc, "message %llu is corrupt", (unsigned long long)offset);
}

/* Lower bounds for a search. The result is the first message that satisfies both. */
struct bounds {
    int64_t since_ms;
    uint64_t bytes_before; /* minimum byte position of the message in the log */
};

/* Finds by binary search the first offset that satisfies `bounds`, or the partition's end if none does. */
static enum kl_rc find_first(struct kl_topics *ts, const struct kl_topic *t, uint32_t partition,
    const struct kl_topic_position *at, struct bounds bounds, uint64_t *ret, struct kl_err *err) {
    uint64_t lo = at->begin, hi = at->end;
    while (lo < hi) {
        uint64_t mid = lo + (hi - lo) / 2;
        struct kl_topic__head h;
        enum kl_rc rc = kl_topic__read_head(ts, t->id, partition, mid, &h, err);
        if (rc != KL_OK && rc != KL_E_NOT_FOUND && rc != KL_E_CORRUPT) {
            return rc;
        }
        bool fits = rc == KL_OK && h.timestamp_ms >= bounds.since_ms && h.at >= bounds.bytes_before;
        /* Treat a corrupt message as within the bounds, because retaining too much is safer. */
        if (fits || rc == KL_E_CORRUPT) {
            hi = mid;
        } else { /* this message is outside the bounds or was just removed, and so are all earlier ones */
            lo = mid + 1;
        }
    }
    *ret = lo;
    return KL_OK;
}

enum kl_rc kl_topic_offset_at(
    struct kl_topics *ts, struct kl_topic *t, uint32_t partition, int64_t time_ms, uint64_t *ret, struct kl_err *err) {
    struct kl_topic_position at;
    KL_TRY(kl_topic_position(ts, t, partition, KL_SLICE_NONE, &at, err));
    return find_first(ts, t, partition, &at, (struct bounds){.since_ms = time_ms}, ret, err);
}

enum kl_rc kl_topic_size(
    struct kl_topics *ts, struct kl_topic *t, uint32_t partition, uint64_t *ret, struct kl_err *err) {
    struct kl_topic_position at;
    struct kl_topic__head first;
    *ret = 0;
    KL_TRY(kl_topic_position(ts, t, partition, KL_SLICE_NONE, &at, err));
    if (at.begin == at.end) {
        return KL_OK;
    }
    enum kl_rc rc = kl_topic__read_head(ts, t->id, partition, at.begin, &first, err);
    *ret = rc == KL_OK ? at.bytes - first.at : 0;
    return kl_topic__is_unreadable(rc) ? KL_OK : rc;
}

enum kl_rc kl_topic_last_ms(
    struct kl_topics *ts, struct kl_topic *t, uint32_t partition, int64_t *ret, struct kl_err *err) {
    struct kl_topic_position at;
    struct kl_topic__head last;
    *ret = 0;
    KL_TRY(kl_topic_position(ts, t, partition, KL_SLICE_NONE, &at, err));
    if (at.begin == at.end) {
        return KL_OK;
    }
    enum kl_rc rc = kl_topic__read_head(ts, t->id, partition, at.end - 1, &last, err);
    *ret = rc == KL_OK ? last.timestamp_ms : 0;
    return kl_topic__is_unreadable(rc) ? KL_OK : rc;
}

static struct bounds retention_bounds(const struct kl_topic_options *o, uint64_t bytes, int64_t now_ms) {
    struct bounds w = {0};
    if (o->retention_seconds > 0) {
        w.since_ms = now_ms - (int64_t)o->retention_seconds * 1000 + 1;
    }
    if (o->retention_bytes > 0 && o->retention_bytes < bytes) {
        w.bytes_before = bytes - o->retention_bytes;
    }
    return w;
}

/* ---- removing messages ---- */

static enum kl_rc delete_range(
    struct kl_topics *ts, enum kl_cf cf, struct kl_slice from, struct kl_slice to, struct kl_err *err) {
    return ts->commits.delete_range(ts->commits.ctx, cf, from, to, err);
}

enum kl_rc kl_topic_trim(
    struct kl_topics *ts, struct kl_topic *t, uint32_t partition, uint64_t offset, struct kl_err *err) {
    struct kl_topic_position at;
    struct kl_topic__key from, to;
    const struct kl_topic_op op = {.kind = KL_TOPIC_TRIM, .topic = t, .partition = partition, .offset = offset};
    KL_TRY(ts->commits.commit(ts->commits.ctx, &op, 1, err));
    KL_TRY(kl_topic_position(ts, t, partition, KL_SLICE_NONE, &at, err));
    if (kl_fault("topic.trim")) {
        return kl_fail(err, KL_E_IO, "cannot remove messages: fault point");
    }
    kl_topic__message_key(&from, t->id, partition, 0);
    kl_topic__message_key(&to, t->id, partition, at.begin);
    return delete_range(ts, KL_CF_LOG, kl_slice(from.data, from.len), kl_slice(to.data, to.len), err);
}

static int compare_sizes(const void *a, const void *b) {
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return (x > y) - (x < y);
}

/* Computes the size limit of one shard partition, or 0 for none. The shard partitions of a Raft group share the space
 * of all declared partitions. Only the largest ones are trimmed, so that a busy shard cannot displace a quiet one. */
static enum kl_rc find_shard_limit(struct kl_topics *ts, struct kl_topic *t, uint64_t *ret, struct kl_err *err) {
    uint64_t space;
    uint32_t n = 0, n_shards = kl_topic__n_shards(ts);
    *ret = 0;
    if (n_shards == 0 || __builtin_mul_overflow(t->options.retention_bytes, t->options.partitions, &space) ||
        space == 0) {
        return KL_OK;
    }
    kl_autofree uint64_t *sizes = kl_xcalloc(n_shards, sizeof(*sizes));
    for (uint32_t i = KL_SHARD_PARTITION0; kl_topic_next_partition(ts, t, &i); i++) {
        KL_TRY(kl_topic_size(ts, t, i, &sizes[n++], err));
    }
    qsort(sizes, n, sizeof(*sizes), compare_sizes);
    for (uint32_t i = 0; i < n; space -= sizes[i++]) {
        if (sizes[i] > space / (n - i)) {
            *ret = KL_MAX(space / (n - i), (uint64_t)1);
            break;
        }
    }
    return KL_OK;
}

/* Applies the retention limits to the partitions that this Raft group serves. */
static enum kl_rc sweep_topic(struct kl_topics *ts, struct kl_topic *t, int64_t now_ms, struct kl_err *err) {
    struct kl_topic_options of_shards = t->options;
    KL_TRY(find_shard_limit(ts, t, &of_shards.retention_bytes, err));
    for (uint32_t i = 0; kl_topic_next_partition(ts, t, &i); i++) {
        const struct kl_topic_options *o = i < KL_SHARD_PARTITION0 ? &t->options : &of_shards;
        struct kl_topic_position at;
        uint64_t keep;
        KL_TRY(kl_topic_position(ts, t, i, KL_SLICE_NONE, &at, err));
        KL_TRY(find_first(ts, t, i, &at, retention_bounds(o, at.bytes, now_ms), &keep, err));
        if (keep > at.begin) {
            KL_TRY(kl_topic_trim(ts, t, i, keep, err));
        }
    }
    return KL_OK;
}

/* ---- dropped topics ---- */

/* Finds the lowest topic id above `after` that has keys under the prefix. Sets *ret to 0 if there is none. */
static enum kl_rc next_topic(
    struct kl_topics *ts, enum kl_cf cf, struct kl_slice prefix, uint32_t after, uint32_t *ret, struct kl_err *err) {
    struct kl_buf key = {0};
    kl_buf_slice(&key, prefix);
    kl_buf_be32(&key, after + 1);
    struct kl_iter *it = kl_iter_new(ts->store, &(struct kl_iter_options){.cf = cf, .prefix = prefix});
    kl_iter_seek(it, kl_buf_view(&key));
    struct kl_reader r;
    kl_reader_init(&r, kl_iter_valid(it) ? kl_slice_from(kl_iter_key(it), prefix.len) : KL_SLICE_NONE);
    *ret = kl_read_be32(&r);
    enum kl_rc rc = kl_iter_end(it, KL_OK, err);
    kl_buf_deinit(&key);
    return rc;
}

static enum kl_rc delete_topic(
    struct kl_topics *ts, enum kl_cf cf, struct kl_slice prefix, uint32_t topic, struct kl_err *err) {
    struct kl_buf from = {0}, to = {0};
    kl_buf_slice(&from, prefix);
    kl_buf_slice(&to, prefix);
    kl_buf_be32(&from, topic);
    kl_buf_be32(&to, topic + 1);
    enum kl_rc rc = delete_range(ts, cf, kl_buf_view(&from), kl_buf_view(&to), err);
    kl_buf_deinit(&from);
    kl_buf_deinit(&to);
    return rc;
}

/* Returns true if the topic is not in the current catalog. Call this after seeing one of its keys: a topic enters the
 * catalog before its first message is written, so a new topic is never mistaken for a dropped one. */
static bool is_dropped(struct kl_topics *ts, struct kl_catalog *catalog, uint32_t topic) {
    /* A restored topic is the exception. It leaves this set only after it has entered the catalog. */
    pthread_mutex_lock(&ts->state_lock);
    bool is_loading = kl_map_get(&ts->loading, kl_slice(&topic, sizeof(topic))) != NULL;
    pthread_mutex_unlock(&ts->state_lock);
    if (is_loading) {
        return false;
    }

    struct kl_cat *cat = kl_catalog_acquire(catalog);
    bool dropped = kl_cat_topic_by_id(cat, topic) == NULL;
    kl_cat_release(cat);
    return dropped;
}

static enum kl_rc sweep_dropped(
    struct kl_topics *ts, struct kl_catalog *catalog, enum kl_cf cf, struct kl_slice prefix, struct kl_err *err) {
    uint32_t topic = 0;
    for (;;) {
        KL_TRY(next_topic(ts, cf, prefix, topic, &topic, err));
        if (topic == 0) {
            return KL_OK;
        }
        if (is_dropped(ts, catalog, topic)) {
            KL_TRY(delete_topic(ts, cf, prefix, topic, err));
        }
    }
}

static enum kl_rc sweep_all_dropped(struct kl_topics *ts, struct kl_catalog *catalog, struct kl_err *err) {
    static const char logs[] = {KL_META_TOPIC_LOG}, groups[] = {KL_META_TOPIC_GROUP};
    kl_topic__forget_dropped(ts, catalog);
    KL_TRY(sweep_dropped(ts, catalog, KL_CF_LOG, KL_SLICE_NONE, err));
    KL_TRY(sweep_dropped(ts, catalog, KL_CF_META, kl_slice(logs, 1), err));
    return sweep_dropped(ts, catalog, KL_CF_META, kl_slice(groups, 1), err);
}

enum kl_rc kl_topics_sweep(struct kl_topics *ts, struct kl_catalog *catalog, int64_t now_ms, struct kl_err *err) {
    struct kl_cat *cat = kl_catalog_acquire(catalog);
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < kl_cat_n_topics(cat); i++) {
        struct kl_topic *t = kl_cat_topic_at(cat, i);
        rc = sweep_topic(ts, t, now_ms, err);
        if (rc == KL_E_CORRUPT) { /* continue with the other topics */
            kl_log_error(
                "topic", "cannot apply the retention limits of topic \"%.*s\": %s", KL_FMT(t->qualified), err->msg);
            rc = KL_OK;
        }
    }
    kl_cat_release(cat);
    return rc == KL_OK ? sweep_all_dropped(ts, catalog, err) : rc;
}

/* ---- erasure of users ---- */

#define ERASE_MAX 1000                /* maximum number of messages replaced in one commit */
#define ERASE_BYTES ((size_t)4 << 20) /* size of the replacements at which they are committed early */

/* A batch of operations that replace a user's messages with empty placeholders in one commit. */
struct erasure {
    struct kl_topics *ts;
    const struct kl_map *users;
    struct kl_topic_op ops[ERASE_MAX];
    size_t n;
    struct kl_arena texts;
};

/* Queues a placeholder for the record if it is a message of a user being erased. If that user is only the
 * actor, queues a copy without the actor. */
static enum kl_rc add_erased(
    struct erasure *e, struct kl_topic *t, struct kl_slice key, struct kl_slice record, struct kl_err *err) {
    struct kl_topic__head head;
    struct kl_slice rest;
    struct kl_buf erased = {0};
    struct kl_reader at;
    if (!kl_topic__is_message(key) || kl_topic__head_decode(record, &head, &rest) != KL_OK) {
        return KL_OK;
    }
    if (kl_map_get(e->users, head.user) != NULL) {
        kl_topic__encode_erased(&erased, &head);
    } else if (head.actor.len > 0 && kl_map_get(e->users, head.actor) != NULL) {
        head.actor = KL_SLICE_NONE;
        kl_buf_init(&erased, 2 * record.len);
        kl_topic__head_encode(&erased, &head);
        kl_buf_slice(&erased, rest);
    } else {
        return KL_OK;
    }

    kl_reader_init(&at, kl_slice_from(key, 4));
    struct kl_topic_op *op = &e->ops[e->n++];
    *op = (struct kl_topic_op){.kind = KL_TOPIC_REPLACE, .topic = t, .partition = kl_read_be16(&at)};
    op->offset = kl_read_be64(&at);
    op->value = erased.failed ? KL_SLICE_NONE : kl_arena_dup(&e->texts, kl_buf_view(&erased));
    kl_buf_deinit(&erased);
    return op->value.ptr != NULL ? KL_OK : kl_fail(err, KL_E_NOMEM, "out of memory");
}

static enum kl_rc commit_erased(struct erasure *e, struct kl_err *err) {
    enum kl_rc rc = e->n > 0 ? e->ts->commits.commit(e->ts->commits.ctx, e->ops, e->n, err) : KL_OK;
    e->n = 0;
    kl_arena_reset(&e->texts);
    return rc;
}

static enum kl_rc erase_in_topic(struct erasure *e, struct kl_topic *t, const _Atomic bool *stop, struct kl_err *err) {
    struct kl_topic__key prefix;
    enum kl_rc rc = KL_OK;
    kl_topic__message_key(&prefix, t->id, 0, 0);
    struct kl_iter *it =
        kl_iter_new(e->ts->store, &(struct kl_iter_options){.cf = KL_CF_LOG, .prefix = kl_slice(prefix.data, 4)});
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        rc = add_erased(e, t, kl_iter_key(it), kl_iter_value(it), err);
        rc = rc == KL_OK && stop != NULL && *stop ? kl_fail(err, KL_E_CANCELLED, "stopped") : rc;
        rc = rc == KL_OK && (e->n == ERASE_MAX || e->texts.used >= ERASE_BYTES) ? commit_erased(e, err) : rc;
    }
    rc = kl_iter_end(it, rc, err);
    return rc == KL_OK ? commit_erased(e, err) : rc;
}

enum kl_rc kl_topics_erase_users(struct kl_topics *ts, struct kl_catalog *catalog, const struct kl_map *users,
    const _Atomic bool *stop, struct kl_err *err) {
    struct erasure *e = kl_xcalloc(1, sizeof(*e));
    struct kl_cat *cat = kl_catalog_acquire(catalog);
    enum kl_rc rc = KL_OK;
    e->ts = ts;
    e->users = users;
    kl_arena_init(&e->texts, 0);
    for (size_t i = 0; rc == KL_OK && i < kl_cat_n_topics(cat); i++) {
        rc = erase_in_topic(e, kl_cat_topic_at(cat, i), stop, err);
    }
    kl_cat_release(cat);
    kl_arena_deinit(&e->texts);
    free(e);
    return rc == KL_OK ? sweep_all_dropped(ts, catalog, err) : rc;
}
