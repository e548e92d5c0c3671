/* Removes messages: by age and size limits, by CLEAR TOPIC, and when their topic is dropped.
 *
 * Each message stores its timestamp and the total size of all earlier messages, so a binary search finds the first one
 * to keep. Removal has two steps: the partition's log record is updated with the new first offset, and then the key
 * range is deleted. A crash in between leaves unreachable messages, which the next sweep deletes.
 *
 * If the size limit would remove a message that a fair group or a connector needs, other messages are evicted instead:
 * first those that are not needed, and then the oldest ones of the largest queues. That leaves gaps, whose totals are
 * in the log record. The commit that deletes a message also acknowledges it in all groups. A group that is created or
 * moved later skips the gaps when it reads them. */
#include "topic_log/summary.h"

#include <stdlib.h>

#define EVICT_MAX 4096 /* maximum number of gaps that one commit adds */

/* ---- finding the messages to keep ---- */

enum kl_rc kl_topic__read_head(struct kl_topic_log *ts, uint32_t topic, uint32_t partition, uint64_t offset,
    struct kl_topic__head *ret, struct kl_err *err) {
    struct kl_topic__key key;
    struct kl_pinned record;
    struct kl_slice rest;
    kl_topic__message_key(&key, topic, partition, offset);
    KL_TRY(kl_kv_get(ts->store, NULL, KL_CF_LOG, kl_slice(key.data, key.len), &record, err));
    enum kl_rc rc = kl_topic__head_decode(record.value, ret, &rest);
    kl_pinned_release(&record);
    return rc == KL_OK ? KL_OK : kl_fail(err, rc, "message %llu is corrupt", (unsigned long long)offset);
}

static uint64_t subtract(uint64_t a, uint64_t b) { return a > b ? a - b : 0; }

/* Lower bounds for a search. The result is the first message that satisfies both. */
struct bounds {
    int64_t since_ms;
    uint64_t bytes_before; /* minimum byte position of the message in the log */
};

/* Finds by binary search the first stored message that satisfies `bounds`, or the partition's end if none does. */
static enum kl_rc find_first(struct kl_topic_log *ts, const struct kl_topic *t, uint32_t partition,
    const struct kl_topic_position *at, struct bounds bounds, uint64_t *ret, struct kl_err *err) {
    uint64_t lo = at->begin, hi = at->end, first = at->end;
    while (lo < hi) {
        uint64_t mid = lo + (hi - lo) / 2;
        struct kl_topic__stored m;
        enum kl_rc rc = kl_topic__find_stored(
            ts, t->id, (struct kl_delivery){.offset = mid, .partition = partition}, false, &m, err);
        KL_TRY(kl_ignore_missing(rc));
        /* Treat a corrupt message as within the bounds, because retaining too much is safer. */
        if (rc == KL_OK &&
            (m.is_corrupt || (m.head.timestamp_ms >= bounds.since_ms && m.head.at >= bounds.bytes_before))) {
            hi = mid;
            first = KL_MIN(m.offset, at->end);
        } else { /* this message is outside the bounds, and so are all earlier ones */
            lo = rc == KL_OK ? m.offset + 1 : hi;
        }
    }
    *ret = first;
    return KL_OK;
}

enum kl_rc kl_topic_offset_at(struct kl_topic_log *ts, struct kl_topic *t, uint32_t partition, int64_t time_ms,
    uint64_t *ret, struct kl_err *err) {
    struct kl_topic_position at;
    KL_TRY(kl_topic_position(ts, t, partition, KL_SLICE_NONE, &at, err));
    return find_first(ts, t, partition, &at, (struct bounds){.since_ms = time_ms}, ret, err);
}

enum kl_rc kl_topic_size(
    struct kl_topic_log *ts, struct kl_topic *t, uint32_t partition, uint64_t *ret, struct kl_err *err) {
    struct kl_topic_position at;
    struct kl_topic__stored first;
    *ret = 0;
    KL_TRY(kl_topic_position(ts, t, partition, KL_SLICE_NONE, &at, err));
    if (at.begin == at.end) {
        return KL_OK;
    }
    enum kl_rc rc = kl_topic__find_stored(
        ts, t->id, (struct kl_delivery){.offset = at.begin, .partition = partition}, false, &first, err);
    *ret = rc == KL_OK && !first.is_corrupt ? subtract(at.bytes, first.head.at + at.gap_bytes) : 0;
    return kl_topic__is_unreadable(rc) ? KL_OK : rc;
}

enum kl_rc kl_topic_last_ms(
    struct kl_topic_log *ts, struct kl_topic *t, uint32_t partition, int64_t *ret, struct kl_err *err) {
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

/* A new start of a partition, and the gaps that remain after it. */
struct cut {
    uint64_t offset;
    struct kl_topic__gaps gaps;
};

/* The application of the retention limits to one partition. */
struct sweep {
    struct kl_topic_log *ts;
    struct kl_topic *topic;
    uint32_t partition;
    struct kl_topic_position at;
    struct kl_topic__needed needed;
    bool clears; /* CLEAR TOPIC, instead of a limit, removes the messages */
};

/* Finds the first message from offset `from` on after which at most max_bytes remain. */
static enum kl_rc find_cut(
    const struct sweep *w, uint64_t from, uint64_t max_bytes, struct cut *ret, struct kl_err *err) {
    const struct kl_topic_position *at = &w->at;
    *ret = (struct cut){at->begin, {at->gaps, at->gap_bytes}};
    if (at->gaps == 0 && at->gap_bytes == 0) {
        if (at->bytes > max_bytes) {
            const struct bounds bounds = {.bytes_before = at->bytes - max_bytes};
            KL_TRY(find_first(w->ts, w->topic, w->partition, at, bounds, &ret->offset, err));
        }
        ret->offset = KL_MAX(ret->offset, from);
        return KL_OK;
    }

    /* Only the totals of the gaps are stored, so visit the messages to remove, and subtract the gaps between them. */
    struct kl_iter *it = kl_topic__iterate(w->ts, w->topic->id, w->partition, at->begin);
    struct kl_topic__stored m;
    for (uint64_t previous_end = UINT64_MAX; kl_topic__current(it, &m) && m.offset < at->end; kl_iter_next(it)) {
        ret->gaps.n = subtract(ret->gaps.n, m.offset - ret->offset);
        ret->gaps.bytes = subtract(ret->gaps.bytes, subtract(m.head.at, previous_end));
        if (m.offset >= from && subtract(at->bytes, m.head.at + ret->gaps.bytes) <= max_bytes) {
            ret->offset = m.offset;
            return kl_iter_end(it, KL_OK, err);
        }
        ret->offset = m.offset + 1;
        previous_end = m.is_corrupt ? UINT64_MAX : m.head.at + m.size;
    }
    *ret = (struct cut){.offset = at->end};
    return kl_iter_end(it, KL_OK, err);
}

/* ---- removing messages ---- */

static enum kl_rc delete_range(
    struct kl_topic_log *ts, enum kl_cf cf, struct kl_slice from, struct kl_slice to, struct kl_err *err) {
    return ts->commits.delete_range(ts->commits.ctx, cf, from, to, err);
}

enum kl_rc kl_topic__put_trim(struct kl_topic_log *ts, struct kl_topic__state *s, const struct kl_topic_op *op,
    struct kl_batch *batch, struct kl_err *err) {
    struct kl_topic__log *l = kl_topic__log(s, op->partition);
    if (op->offset < l->first) {
        return KL_OK; /* CLEAR TOPIC has overtaken a sweep */
    }
    uint64_t floor = UINT64_MAX;
    if (op->is_loss && op->topic->options.keeps_unacknowledged) {
        KL_TRY(kl_topic__find_lowest_floor(ts, op->topic, op->partition, &floor, err));
    }
    KL_TRY(kl_topic__note_trim(l, op, floor != UINT64_MAX, batch, err));
    struct kl_reader r;
    kl_reader_init(&r, op->value);
    l->next_gaps.n = kl_read_varint(&r);
    l->next_gaps.bytes = kl_read_varint(&r);
    l->next_gaps.n += kl_skips_count(&l->skips, kl_read_varint(&r), l->next) + l->next_skip.to - l->next_skip.from;
    struct kl_slice evicted = kl_slice(r.ptr, (size_t)(r.end - r.ptr));

    pthread_mutex_lock(&ts->state_lock);
    l->first = KL_MIN(op->offset, l->end);
    enum kl_rc rc = evicted.len > 0 ? kl_topic__put_evicted(ts, s, op->partition, evicted, batch, err) : KL_OK;
    pthread_mutex_unlock(&ts->state_lock);
    KL_TRY(rc);
    while (r.ptr < r.end && !r.failed) {
        struct kl_topic__key message;
        kl_topic__message_key(&message, s->id, op->partition, kl_read_varint(&r));
        kl_batch_del(batch, KL_CF_LOG, kl_slice(message.data, message.len));
    }

    kl_topic__put_log(s, op->partition, batch);
    return KL_OK;
}

/* Deletes the messages before the first offset of the partition. */
static enum kl_rc delete_unreachable(struct sweep *w, struct kl_err *err) {
    struct kl_topic_position now;
    struct kl_topic__key from, to;
    KL_TRY(kl_topic_position(w->ts, w->topic, w->partition, KL_SLICE_NONE, &now, err));
    if (kl_fault("topic.trim")) {
        return kl_fail(err, KL_E_IO, "cannot remove messages: fault point");
    }
    w->at.begin = now.begin;
    kl_topic__message_key(&from, w->topic->id, w->partition, 0);
    kl_topic__message_key(&to, w->topic->id, w->partition, now.begin);
    return delete_range(w->ts, KL_CF_LOG, kl_slice(from.data, from.len), kl_slice(to.data, to.len), err);
}

/* Commits a cut together with the eviction of n later messages, and then deletes the messages before the cut. */
static enum kl_rc commit_cut(struct sweep *w, struct cut cut, const uint64_t *evicted, size_t n, struct kl_err *err) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf value = {0};
    kl_buf_varint(&value, cut.gaps.n);
    kl_buf_varint(&value, cut.gaps.bytes);
    kl_buf_varint(&value, KL_MAX(w->at.end, cut.offset));
    for (size_t i = 0; i < n; i++) {
        kl_buf_varint(&value, evicted[i]);
    }
    KL_TRY_ALLOC(!value.failed, err);
    const struct kl_topic_op op = {.kind = KL_TOPIC_TRIM,
        .topic = w->topic,
        .partition = w->partition,
        .offset = cut.offset,
        .is_loss = !w->clears,
        .value = kl_buf_view(&value)};
    KL_TRY(w->ts->commits.commit(w->ts->commits.ctx, &op, 1, err));
    if (cut.offset <= w->at.begin) {
        return KL_OK;
    }
    return delete_unreachable(w, err);
}

/* Callers clear the whole partition, so no gaps remain. */
enum kl_rc kl_topic_trim(
    struct kl_topic_log *ts, struct kl_topic *t, uint32_t partition, uint64_t offset, struct kl_err *err) {
    return commit_cut(&(struct sweep){.ts = ts, .topic = t, .partition = partition, .clears = true},
        (struct cut){.offset = offset}, NULL, 0, err);
}

static int compare_sizes(const void *a, const void *b) {
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return (x > y) - (x < y);
}

/* Returns the size to which the largest of n parts must shrink so that all fit into `space`, or 0 if they already fit.
 * Sorts the sizes. */
static uint64_t find_share(uint64_t *sizes, size_t n, uint64_t space) {
    qsort(sizes, n, sizeof(*sizes), compare_sizes);
    for (size_t i = 0; i < n; space -= sizes[i++]) {
        if (sizes[i] > space / (n - i)) {
            return KL_MAX(space / (n - i), (uint64_t)1);
        }
    }
    return 0;
}

/* The stored messages of a partition. */
struct backlog {
    struct kl_map sizes; /* queue id -> its bytes, as an integer */
    uint64_t n, bytes;
    uint64_t share; /* size to which the largest queues must shrink, or 0 to evict only unneeded messages */
};

static void backlog_deinit(struct backlog *b) { kl_map_deinit(&b->sizes); }

/* Totals the messages from offset `from` on by queue. */
static enum kl_rc measure_backlog(const struct sweep *w, uint64_t from, struct backlog *b, struct kl_err *err) {
    struct kl_iter *it = kl_topic__iterate(w->ts, w->topic->id, w->partition, from);
    for (struct kl_topic__stored m; kl_topic__current(it, &m) && m.offset < w->at.end; kl_iter_next(it)) {
        uint64_t queue = kl_fair_queue_of(m.head.user);
        struct kl_slice id = kl_slice(&queue, sizeof(queue));
        kl_map_put(&b->sizes, id, (void *)((uintptr_t)kl_map_get(&b->sizes, id) + m.size));
        b->n++;
        b->bytes += m.size;
    }
    return kl_iter_end(it, KL_OK, err);
}

/* Removes the messages below `from`, and then those that b->share selects, until the rest fit into `space`.
 * The last message always remains, so that a stored message follows every gap. */
static enum kl_rc evict_pass(struct sweep *w, struct backlog *b, uint64_t from, uint64_t space, struct kl_err *err) {
    uint64_t evicted[EVICT_MAX];
    size_t n = 0;
    struct kl_topic__stored m, first = {.offset = UINT64_MAX}; /* `first` is the first message that remains */
    enum kl_rc rc = KL_OK;
    struct kl_iter *it = kl_topic__iterate(w->ts, w->topic->id, w->partition, from);
    for (bool is_done = false; rc == KL_OK && !is_done && kl_topic__current(it, &m) && m.offset < w->at.end;
         kl_iter_next(it)) {
        if (m.offset / KL_PROGRESS_BLOCK != w->needed.block / KL_PROGRESS_BLOCK &&
            (rc = kl_topic__find_needed(w->ts, w->topic, w->partition, m.offset, &w->needed, err)) != KL_OK) {
            break;
        }
        bool is_needed = (w->needed.bitmap[m.offset % KL_PROGRESS_BLOCK / 64] >> m.offset % 64 & 1) != 0;

        uint64_t queue = kl_fair_queue_of(m.head.user);
        struct kl_slice id = kl_slice(&queue, sizeof(queue));
        uintptr_t size = (uintptr_t)kl_map_get(&b->sizes, id);
        is_done = b->bytes <= space || m.offset + 1 == w->at.end;
        if (!is_done && (b->share > 0 ? size > b->share : !is_needed)) {
            kl_map_put(&b->sizes, id, (void *)(uintptr_t)subtract(size, m.size));
            b->n--;
            b->bytes = subtract(b->bytes, m.size);
            if (first.offset < m.offset) { /* otherwise, the cut removes the message */
                evicted[n++] = m.offset;
            }
        } else if (m.offset < first.offset) {
            first = m;
        }

        if (is_done || n == EVICT_MAX) {
            const struct kl_topic__gaps gaps = {.n = subtract(w->at.end, first.offset + b->n),
                .bytes = first.is_corrupt ? 0 : subtract(w->at.bytes, first.head.at + b->bytes)};
            rc = commit_cut(w, (struct cut){first.offset, gaps}, evicted, n, err);
            n = 0;
        }
    }
    return kl_iter_end(it, rc, err);
}

/* Shrinks the partition to `space` bytes. Needed messages are evicted only if the others do not free enough. */
static enum kl_rc evict(struct sweep *w, uint64_t from, uint64_t space, struct kl_err *err) {
    __attribute__((cleanup(backlog_deinit))) struct backlog b = {0};
    KL_TRY(measure_backlog(w, from, &b, err));
    KL_TRY(evict_pass(w, &b, from, space, err));

    kl_autofree uint64_t *sizes = kl_xcalloc(b.sizes.count + 1, sizeof(*sizes));
    const struct kl_map_entry *e;
    for (size_t i = 0, n = 0; (e = kl_map_next(&b.sizes, &i)) != NULL;) {
        sizes[n++] = (uintptr_t)e->value;
    }
    b.share = find_share(sizes, b.sizes.count, space);
    return b.share > 0 ? evict_pass(w, &b, KL_MAX(from, w->at.begin), space, err) : KL_OK;
}

/* Deletes the unreachable messages that an interrupted removal has left, if there are any. */
static enum kl_rc resume_removal(struct sweep *w, struct kl_err *err) {
    struct kl_topic__stored oldest;
    struct kl_iter *it = kl_topic__iterate(w->ts, w->topic->id, w->partition, 0);
    bool has_unreachable = kl_topic__current(it, &oldest) && oldest.offset < w->at.begin;
    KL_TRY(kl_iter_end(it, KL_OK, err));
    return has_unreachable ? delete_unreachable(w, err) : KL_OK;
}

/* Applies the limits in `o` to one partition. */
static enum kl_rc sweep_partition(
    struct sweep *w, const struct kl_topic_options *o, int64_t now_ms, struct kl_err *err) {
    KL_TRY(kl_topic_position(w->ts, w->topic, w->partition, KL_SLICE_NONE, &w->at, err));
    uint64_t unexpired = w->at.begin;
    if (o->retention_seconds > 0) {
        const struct bounds bounds = {.since_ms = now_ms - (int64_t)o->retention_seconds * 1000 + 1};
        KL_TRY(find_first(w->ts, w->topic, w->partition, &w->at, bounds, &unexpired, err));
    }
    if (o->keeps_unacknowledged && unexpired > w->at.begin) {
        uint64_t floor;
        KL_TRY(kl_topic__find_lowest_floor(w->ts, w->topic, w->partition, &floor, err));
        unexpired = KL_MAX(w->at.begin, KL_MIN(unexpired, floor));
    }
    struct cut cut;
    KL_TRY(find_cut(w, unexpired, o->retention_bytes > 0 ? o->retention_bytes : UINT64_MAX, &cut, err));

    /* An eviction reads the whole partition, so it frees an extra tenth of the limit. */
    if (o->retention_bytes > 0 && cut.offset > unexpired) {
        KL_TRY(kl_topic__find_needed(w->ts, w->topic, w->partition, unexpired, &w->needed, err));
        if (w->needed.first < cut.offset) {
            return evict(w, KL_MAX(unexpired, w->needed.first), o->retention_bytes - o->retention_bytes / 10, err);
        }
    }
    return cut.offset > w->at.begin ? commit_cut(w, cut, NULL, 0, err) : resume_removal(w, err);
}

/* Computes the size limit of one shard partition, or 0 for none. The shard partitions of a Raft group share the space
 * of all declared partitions. Only the largest ones are trimmed, so that a busy shard cannot displace a quiet one. */
static enum kl_rc find_shard_limit(struct kl_topic_log *ts, struct kl_topic *t, uint64_t *ret, struct kl_err *err) {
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
    *ret = find_share(sizes, n, space);
    return KL_OK;
}

/* Applies the retention limits to the partitions that this Raft group serves. */
static enum kl_rc sweep_topic(struct kl_topic_log *ts, struct kl_topic *t, int64_t now_ms, struct kl_err *err) {
    struct kl_topic_options of_shards = t->options;
    KL_TRY(find_shard_limit(ts, t, &of_shards.retention_bytes, err));
    for (uint32_t i = 0; kl_topic_next_partition(ts, t, &i); i++) {
        const struct kl_topic_options *o = i < KL_SHARD_PARTITION0 ? &t->options : &of_shards;
        KL_TRY(sweep_partition(&(struct sweep){.ts = ts, .topic = t, .partition = i}, o, now_ms, err));
    }
    return KL_OK;
}

/* ---- dropped topics ---- */

/* Finds the lowest topic id above `after` that has keys under the prefix. Sets *ret to 0 if there is none. */
static enum kl_rc next_topic(
    struct kl_topic_log *ts, enum kl_cf cf, struct kl_slice prefix, uint32_t after, uint32_t *ret, struct kl_err *err) {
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
    struct kl_topic_log *ts, enum kl_cf cf, struct kl_slice prefix, uint32_t topic, struct kl_err *err) {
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
static bool is_dropped(struct kl_topic_log *ts, struct kl_catalog *catalog, uint32_t topic) {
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
    struct kl_topic_log *ts, struct kl_catalog *catalog, enum kl_cf cf, struct kl_slice prefix, struct kl_err *err) {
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

enum kl_rc kl_topic__sweep_dropped(struct kl_topic_log *ts, struct kl_catalog *catalog, struct kl_err *err) {
    static const char logs[] = {KL_META_TOPIC_LOG}, groups[] = {KL_META_TOPIC_GROUP};
    kl_topic__forget_dropped(ts, catalog);
    KL_TRY(sweep_dropped(ts, catalog, KL_CF_LOG, KL_SLICE_NONE, err));
    KL_TRY(sweep_dropped(ts, catalog, KL_CF_META, kl_slice(logs, 1), err));
    return sweep_dropped(ts, catalog, KL_CF_META, kl_slice(groups, 1), err);
}

enum kl_rc kl_topic_log_sweep(struct kl_topic_log *ts, struct kl_catalog *catalog, int64_t now_ms, struct kl_err *err) {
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
    KL_TRY(rc);
    return kl_topic__sweep_dropped(ts, catalog, err);
}
