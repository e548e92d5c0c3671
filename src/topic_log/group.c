/* Consumer groups: their positions and acknowledgments.
 *
 * Each group has one KL_META_TOPIC_GROUP record per partition:
 *
 *     format u8 (1) | time of the last change in microseconds, u64 little-endian | output of kl_progress_encode
 *
 * Format 2, which only sharding uses, has the generation, a u64, after the time. Format 3, for a group that has lost
 * messages, has the generation and then the time of the last loss, a u64. A dropped group leaves a tombstone, which is
 * the single byte 4, so that a worker that still runs does not receive all messages again. The record with an empty
 * name is not a group, but the summary of summary.c.
 *
 * The acknowledgments above the floor are bitmaps (kl_progress_flush) of the same record kind. Their keys extend the
 * group's key with NUL | first offset u64 big-endian. A name contains no NUL, so they directly follow its record.
 *
 * A commit writes the record for each acknowledgment, and in two other cases. It is written when a group is created, so
 * that a group that starts at the latest offset misses nothing after a restart. It is also written when a message is
 * redelivered, so that a message that always fails eventually reaches max_deliveries.
 *
 * All group records of a topic are loaded when the first one is needed. A group that is not in memory after that is
 * new. */
#include "topic_log/export.h"
#include "topic_log/summary.h"

#include <stdio.h>
#include <stdlib.h>

#define FORMAT 1
#define FORMAT_GENERATION 2
#define FORMAT_LOSS 3
#define TOMBSTONE "\4"
#define COMMIT_NS (30ll * 1000000000) /* lease extension that gives a transaction time to commit its acknowledgment */

/* ---- argument validation ---- */

enum kl_rc kl_topic__check_group(struct kl_slice group, struct kl_err *err) {
    if (group.len > KL_GROUP_NAME_MAX || (group.len > 0 && memchr(group.ptr, 0, group.len) != NULL)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "a group name must be at most %d bytes long and must not contain NUL",
            KL_GROUP_NAME_MAX);
    }
    return KL_OK;
}

/* ---- positions ---- */

/* A consumer group in one partition. Other files use and free it through its first member. */
struct group {
    struct kl_progress progress;
    uint64_t generation; /* see kl_topic_generation; 0 without sharding */
};

static struct group *group_of(struct kl_progress *p) { return KL_CONTAINER_OF(p, struct group, progress); }

static void start_generation(const struct kl_topic__state *s, struct kl_progress *p) {
    group_of(p)->generation = s->n_shards > 0 ? kl_random_u64() | 1 : 0;
}

struct group_id {
    uint32_t partition;
    char name[KL_GROUP_NAME_MAX];
};

static struct kl_slice make_group_id(struct group_id *id, uint32_t partition, struct kl_slice name) {
    KL_ASSERT(name.len <= sizeof(id->name));
    id->partition = partition;
    memcpy(id->name, name.ptr, name.len);
    return kl_slice((const char *)id, sizeof(id->partition) + name.len);
}

void kl_topic__read_group_id(struct kl_slice id, uint32_t *ret_partition, struct kl_slice *ret_name) {
    memcpy(ret_partition, id.ptr, sizeof(*ret_partition));
    *ret_name = kl_slice_from(id, sizeof(*ret_partition));
}

struct kl_iter *kl_topic__iterate_groups(struct kl_topic_log *ts, uint32_t topic, struct kl_buf *prefix) {
    kl_topic__meta_key(prefix, KL_META_TOPIC_GROUP, topic, 0, KL_SLICE_NONE);
    prefix->len -= sizeof(uint16_t); /* drop the partition number to match all partitions */
    struct kl_iter *it =
        kl_iter_new(ts->store, &(struct kl_iter_options){.cf = KL_CF_META, .prefix = kl_buf_view(prefix)});
    kl_iter_seek_first(it);
    return it;
}

struct kl_slice kl_topic__read_group_key(struct kl_slice key, uint32_t *ret_partition) {
    struct kl_reader r;
    kl_reader_init(&r, key);
    *ret_partition = kl_read_be16(&r);
    return kl_slice(r.ptr, (size_t)(r.end - r.ptr));
}

void kl_topic__bitmap_key(struct kl_buf *key, uint64_t first) {
    kl_buf_u8(key, 0);
    kl_buf_be64(key, first);
}

bool kl_topic__split_bitmap_key(struct kl_slice *name, uint64_t *ret_first) {
    const size_t suffix = 1 + sizeof(*ret_first);
    if (name->len < suffix || name->ptr[name->len - suffix] != 0) {
        return false;
    }
    struct kl_reader r;
    kl_reader_init(&r, kl_slice_from(*name, name->len - sizeof(*ret_first)));
    *ret_first = kl_read_be64(&r);
    name->len -= suffix;
    return true;
}

struct kl_slice kl_topic__tombstone(void) {
    return KL_S(TOMBSTONE);
}

bool kl_topic__is_tombstone(struct kl_slice record) { return kl_slice_eq(record, KL_S(TOMBSTONE)); }

struct kl_progress *kl_topic__group_decode(struct kl_slice record, uint64_t end) {
    struct group *group = kl_xcalloc(1, sizeof(*group));
    struct kl_progress *p = &group->progress;
    struct kl_reader r;
    struct kl_err err;
    kl_reader_init(&r, record);
    uint8_t format = kl_read_u8(&r);
    kl_read_le64(&r);
    group->generation = format != FORMAT ? kl_read_le64(&r) : 0;
    int64_t lost_us = format == FORMAT_LOSS ? (int64_t)kl_read_le64(&r) : 0;
    p->corrupt = r.failed || format < FORMAT || format > FORMAT_LOSS ||
                 kl_progress_decode(p, kl_slice(r.ptr, (size_t)(r.end - r.ptr)), &err) != KL_OK;
    p->lost_us = lost_us;
    p->stored = true;
    p->untracked_end = end;
    return p;
}

/* Decodes the group record at the iterator, and advances the iterator past the group's bitmaps. */
static struct kl_progress *read_group(struct kl_iter *it, uint64_t end) {
    struct kl_progress *p = kl_topic__group_decode(kl_iter_value(it), end);
    struct kl_buf group_key = {0};
    kl_buf_slice(&group_key, kl_iter_key(it));
    for (kl_iter_next(it); kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_slice key = kl_iter_key(it);
        uint64_t first;
        if (!kl_topic__split_bitmap_key(&key, &first) || !kl_slice_eq(key, kl_buf_view(&group_key))) {
            break;
        }
        p->corrupt |= !kl_progress_load_bitmap(p, first, kl_iter_value(it));
    }
    kl_buf_deinit(&group_key);
    return p;
}

/* Loads the stored groups of the partitions from `first` to `last`, which must have none in memory. */
static enum kl_rc load_groups(
    struct kl_topic_log *ts, struct kl_topic__state *s, uint32_t first, uint32_t last, struct kl_err *err) {
    struct kl_buf prefix = {0}, start = kl_buf_on((char[16]){0}, 16);
    struct kl_iter *it = kl_topic__iterate_groups(ts, s->id, &prefix);
    if (first > 0) {
        kl_topic__meta_key(&start, KL_META_TOPIC_GROUP, s->id, first, KL_SLICE_NONE);
        kl_iter_seek(it, kl_buf_view(&start));
    }
    while (kl_iter_valid(it)) {
        struct group_id id;
        uint32_t partition;
        struct kl_slice name = kl_topic__read_group_key(kl_slice_from(kl_iter_key(it), prefix.len), &partition);
        if (partition > last) {
            break;
        }
        if (name.len == 0 || !kl_topic__has_log(s, partition) || kl_topic__check_group(name, NULL) != KL_OK ||
            kl_topic__is_tombstone(kl_iter_value(it))) {
            kl_iter_next(it);
            continue;
        }

        struct kl_slice key = make_group_id(&id, partition, name);
        name.ptr = id.name; /* the iterator is about to move */
        struct kl_progress *p = read_group(it, kl_topic__log(s, partition)->end);
        p->skips = &kl_topic__log(s, partition)->skips;
        kl_map_put(&s->groups, key, p);
        kl_topic__restore_leases(ts, s->id, partition, name, p);
        s->turns = KL_MAX(s->turns, p->restored_batch);
        if (p->corrupt) {
            kl_log_error("topic", "the position of group \"%.*s\" in partition %u of topic %u is corrupt", KL_FMT(name),
                partition, s->id);
        }
    }
    enum kl_rc rc = kl_iter_end(it, KL_OK, err);
    kl_buf_deinit(&prefix);
    if (rc != KL_OK) {
        kl_topic__forget_groups(s);
    }
    s->has_groups = rc == KL_OK;
    return rc;
}

/* Replaces the groups of one partition with the stored ones. Those of the others may have uncommitted changes. */
static enum kl_rc reload_groups(
    struct kl_topic_log *ts, struct kl_topic__state *s, uint32_t partition, struct kl_err *err) {
    struct kl_map_entry *e;
    for (size_t it = 0; (e = kl_map_next(&s->groups, &it));) {
        uint32_t found;
        struct kl_slice name;
        kl_topic__read_group_id(kl_slice(e->key, e->key_len), &found, &name);
        if (found == partition) {
            kl_topic__forget_group(s, partition, name);
        }
    }
    return s->has_groups ? load_groups(ts, s, partition, partition, err) : KL_OK;
}

enum kl_rc kl_topic__read_groups(struct kl_topic_log *ts, struct kl_topic__state *s, struct kl_err *err) {
    for (uint32_t i = 0; s->has_acquired && i < s->n_shards; i++) {
        if (s->shard_logs[i].is_acquired) {
            KL_TRY(reload_groups(ts, s, KL_SHARD_PARTITION0 + i, err));
        }
        s->shard_logs[i].is_acquired = false;
    }
    s->has_acquired = false;
    return s->has_groups ? KL_OK : load_groups(ts, s, 0, UINT16_MAX, err);
}

enum kl_rc kl_topic__find_group(struct kl_topic_log *ts, struct kl_topic__state *s, uint32_t partition,
    struct kl_slice name, struct kl_progress **ret, struct kl_err *err) {
    KL_TRY(kl_topic__read_groups(ts, s, err));
    struct kl_progress *p = kl_topic__cached_group(s, partition, name);
    if (p == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "group \"%.*s\" has not consumed any messages yet", KL_FMT(name));
    }
    if (p->corrupt) {
        return kl_fail(err, KL_E_CORRUPT,
            "the position of group \"%.*s\" in partition %u is corrupt; set a new position with ALTER TOPIC ... SET "
            "GROUP",
            KL_FMT(name), partition);
    }
    uint64_t trimmed = p->trimmed;
    kl_progress_trim(p, kl_topic__log(s, partition)->begin);
    if (p->trimmed > trimmed) {
        p->lost_us = kl_clock_wall_us();
    }
    *ret = p;
    return KL_OK;
}

struct kl_progress *kl_topic__cached_group(const struct kl_topic__state *s, uint32_t partition, struct kl_slice name) {
    struct group_id id;
    return kl_map_get(&s->groups, make_group_id(&id, partition, name));
}

void kl_topic__forget_group(struct kl_topic__state *s, uint32_t partition, struct kl_slice name) {
    struct group_id id;
    struct kl_progress *p = kl_map_del(&s->groups, make_group_id(&id, partition, name));
    if (p != NULL) {
        kl_progress_deinit(p);
        free(p);
    }
}

uint64_t kl_topic__starting_offset(const struct kl_consume *c, const struct kl_topic__log *l) {
    switch (c->start) {
    case KL_START_EARLIEST:
    case KL_START_NEWEST:
    case KL_START_UNSEEN:
        return l->begin;
    case KL_START_OFFSET:
        return KL_MAX(l->begin, KL_MIN(c->offset, l->end));
    default:
        return l->end;
    }
}

static struct kl_progress *create_group(
    struct kl_topic__state *s, uint32_t partition, struct kl_slice name, uint64_t offset) {
    struct group_id id;
    struct group *group = kl_xcalloc(1, sizeof(*group));
    struct kl_progress *p = &group->progress;
    kl_progress_init(p, offset);
    p->skips = &kl_topic__log(s, partition)->skips;
    start_generation(s, p);
    kl_map_put(&s->groups, make_group_id(&id, partition, name), p);
    return p;
}

static enum kl_rc check_group_limit(const struct kl_topic__state *s, struct kl_err *err) {
    if (s->groups.count < KL_GROUP_PARTITIONS_MAX) {
        return KL_OK;
    }
    return kl_fail(err, KL_E_TOO_LARGE,
        "the topic has too many consumer groups (at most %d, counting each group once per partition); "
        "remove one with ALTER TOPIC ... DROP GROUP 'name'",
        KL_GROUP_PARTITIONS_MAX);
}

/* Finds the first offset of a group that is not in memory. Any stored record means that the group was dropped, because
 * the commit of its tombstone may still be in progress. */
static enum kl_rc find_start(struct kl_topic_log *ts, const struct kl_topic__state *s, uint32_t partition,
    const struct kl_consume *c, uint64_t *ret, struct kl_err *err) {
    *ret = kl_topic__starting_offset(c, kl_topic__log(s, partition));
    if (c->start != KL_START_UNSEEN) {
        return KL_OK;
    }

    kl_auto_buf key = {0};
    struct kl_pinned record;
    kl_topic__meta_key(&key, KL_META_TOPIC_GROUP, s->id, partition, c->group);
    enum kl_rc rc = kl_kv_get(ts->store, NULL, KL_CF_META, kl_buf_view(&key), &record, err);
    if (rc == KL_OK) {
        kl_pinned_release(&record);
        *ret = kl_topic__log(s, partition)->end;
    }
    return kl_ignore_missing(rc);
}

enum kl_rc kl_topic__find_or_create_group(struct kl_topic_log *ts, struct kl_topic__state *s, uint32_t partition,
    struct kl_consume *c, struct kl_progress **ret, struct kl_err *err) {
    enum kl_rc rc = kl_topic__find_group(ts, s, partition, c->group, ret, err);
    if (rc == KL_E_NOT_FOUND) {
        uint64_t start;
        KL_TRY(check_group_limit(s, err));
        KL_TRY(find_start(ts, s, partition, c, &start, err));
        *ret = create_group(s, partition, c->group, start);
        rc = KL_OK;
    }
    c->began |= rc == KL_OK && !(*ret)->stored;
    return rc;
}

/* ---- acknowledgments ---- */

enum kl_rc kl_topic__lock_group(struct kl_topic_log *ts, const struct kl_topic_op *op, struct kl_topic__state **ret_s,
    struct kl_progress **ret, struct kl_err *err) {
    KL_TRY(kl_topic__check_partition(ts, op->topic, op->partition, err));
    KL_TRY(kl_topic__check_group(op->group, err));
    pthread_mutex_lock(&ts->state_lock);
    enum kl_rc rc = kl_topic__state_get(ts, op->topic->id, op->topic->options.partitions, ret_s, err);
    if (rc == KL_OK) {
        rc = kl_topic__find_group(ts, *ret_s, op->partition, op->group, ret, err);
    }
    if (rc != KL_OK) {
        pthread_mutex_unlock(&ts->state_lock);
    }
    return rc;
}

/* Rejects a cumulative acknowledgment that could cover a lost batch in another Raft group. Requires state_lock. */
static enum kl_rc check_proof(struct kl_progress *p, const struct kl_topic_op *op, struct kl_err *err) {
    if (!kl_progress_upto_lacks_proof(p, op->consumer, op->offset, op->topic->options.fair)) {
        return KL_OK;
    }
    kl_fail(err, KL_E_INVALID_INPUT,
        "a cumulative acknowledgment in topic \"%.*s\" must name a message that the consumer holds, because its last "
        "poll did not reach every Raft group",
        KL_FMT(op->topic->qualified));
    kl_err_hint(err, "For each partition of the batch, specify the partition and its highest offset.");
    return KL_E_INVALID_INPUT;
}

enum kl_rc kl_topic_add_coverage(
    struct kl_topic_log *ts, const struct kl_topic_op *op, struct kl_topic_coverage *coverage, struct kl_err *err) {
    struct kl_topic__state *s;
    struct kl_progress *p;
    enum kl_rc rc = kl_topic__lock_group(ts, op, &s, &p, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    bool covers_message = kl_progress_last_held(p, op->consumer, op->offset) != UINT64_MAX;
    bool names_message = op->offset < KL_MAX(p->next, p->untracked_end);
    rc = check_proof(p, op, err);
    pthread_mutex_unlock(&ts->state_lock);
    KL_TRY(rc);
    coverage->n_partitions += covers_message || names_message;
    coverage->covers_message |= covers_message;
    coverage->names_message |= names_message;
    return KL_OK;
}

enum kl_rc kl_topic_check_coverage(const struct kl_topic *t, struct kl_topic_coverage coverage, struct kl_err *err) {
    if (!coverage.covers_message || !coverage.names_message || coverage.n_partitions <= 1) {
        return KL_OK;
    }
    return kl_fail(err, KL_E_INVALID_INPUT,
        "a cumulative acknowledgment in topic \"%.*s\" must specify the message's partition, because its offset "
        "applies to %llu partitions",
        KL_FMT(t->qualified), (unsigned long long)coverage.n_partitions);
}

/* Checks a cumulative acknowledgment without a partition. With sharding, the caller must check its coverage. */
static enum kl_rc check_all_partitions(struct kl_topic_log *ts, struct kl_topic_op op, struct kl_err *err) {
    /* In another partition, the offset could name a message that the consumer has only prefetched. */
    if (op.topic->options.fair && kl_topic_n_partitions(ts, op.topic) > 1) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "a cumulative acknowledgment in fair topic \"%.*s\" must specify the message's partition",
            KL_FMT(op.topic->qualified));
    }

    struct kl_topic_coverage coverage = {0};
    for (op.partition = 0; kl_topic__n_shards(ts) == 0 && op.partition < op.topic->options.partitions; op.partition++) {
        KL_TRY(kl_topic_add_coverage(ts, &op, &coverage, err));
    }
    return kl_topic_check_coverage(op.topic, coverage, err);
}

enum kl_rc kl_topic_check(struct kl_topic_log *ts, const struct kl_topic_op *op, struct kl_err *err) {
    struct kl_topic__state *s;
    struct kl_progress *p;
    int64_t now = kl_clock_mono_ns();
    if (op->kind == KL_TOPIC_PUBLISH) {
        if (op->value.len > KL_MESSAGE_MAX) {
            return kl_fail(err, KL_E_TOO_LARGE, "the message exceeds the limit of %u bytes: it has %zu bytes",
                KL_MESSAGE_MAX, op->value.len);
        }
        return KL_OK;
    }
    if (op->kind == KL_TOPIC_ACK_UPTO && op->partition == KL_TOPIC_ALL_PARTITIONS) {
        return check_all_partitions(ts, *op, err);
    }
    if (op->kind != KL_TOPIC_ACK && op->kind != KL_TOPIC_ACK_UPTO) {
        KL_TRY(kl_topic__check_partition(ts, op->topic, op->partition, err));
        return kl_topic__check_group(op->group, err);
    }
    KL_TRY(kl_topic__lock_group(ts, op, &s, &p, err));
    enum kl_rc rc = KL_OK;
    if (op->kind == KL_TOPIC_ACK) {
        rc = kl_progress_check(p, op->consumer, op->offset, now, err);
        if (rc == KL_OK) {
            kl_progress_extend(p, op->offset, now + COMMIT_NS);
        }
    } else {
        rc = check_proof(p, op, err);
    }
    pthread_mutex_unlock(&ts->state_lock);
    return rc;
}

enum kl_rc kl_topic_claim(struct kl_topic_log *ts, const struct kl_topic_op *op, struct kl_err *err) {
    struct kl_topic__state *s;
    struct kl_progress *p;
    KL_TRY(kl_topic__lock_group(ts, op, &s, &p, err));
    enum kl_rc rc = kl_progress_claim(p, op->offset, err);
    pthread_mutex_unlock(&ts->state_lock);
    return rc;
}

void kl_topic__unclaim(struct kl_topic_log *ts, const struct kl_topic_op *op) {
    struct kl_topic__state *s;
    struct kl_progress *p;
    struct kl_err err;
    if (kl_topic__lock_group(ts, op, &s, &p, &err) == KL_OK) {
        if (kl_progress_unclaim(p, op->offset)) {
            kl_topic__wake(s, (int)op->partition);
        }
        pthread_mutex_unlock(&ts->state_lock);
    }
}

enum kl_rc kl_topic_nack(struct kl_topic_log *ts, const struct kl_topic_op *op, int64_t delay_ns, struct kl_err *err) {
    struct kl_topic__state *s;
    struct kl_progress *p;
    int64_t now = kl_clock_mono_ns();
    KL_TRY(kl_topic__lock_group(ts, op, &s, &p, err));
    enum kl_rc rc = kl_progress_check(p, op->consumer, op->offset, now, err);
    if (rc == KL_OK) {
        if (delay_ns < 0) {
            const struct kl_lease lease = {.offset = op->offset, .deliveries = kl_progress_deliveries(p, op->offset)};
            kl_progress_untake(p, op->consumer, &lease);
        } else {
            kl_progress_nack(p, op->offset, now + delay_ns);
            kl_progress_set_reason(p, op->offset, op->value);
        }
        kl_topic__replicate_leases(ts, s, op->partition, op->group);
        /* wake waiting consumers even if the redelivery is delayed, so that they learn when it is due */
        kl_topic__wake(s, (int)op->partition);
    }
    pthread_mutex_unlock(&ts->state_lock);
    return rc;
}

/* Replicates a group's leases for all partitions of the topic. */
static void replicate_leases(struct kl_topic_log *ts, const struct kl_topic *t, struct kl_slice group) {
    pthread_mutex_lock(&ts->state_lock);
    struct kl_topic__state *s = kl_map_get(&ts->states, kl_slice((const char *)&t->id, sizeof(t->id)));
    for (uint32_t i = 0; s != NULL && s->has_groups && group.len <= KL_GROUP_NAME_MAX && i < kl_topic__count(s); i++) {
        kl_topic__replicate_leases(ts, s, kl_topic__at(s, i), group);
    }
    pthread_mutex_unlock(&ts->state_lock);
}

enum kl_rc kl_topic_renew(struct kl_topic_log *ts, struct kl_topic *t, struct kl_slice group, uint64_t consumer,
    struct kl_delivery *messages, size_t n, size_t *ret_lost, struct kl_err *err) {
    int64_t until = kl_clock_mono_ns() + t->options.visibility_seconds * 1000000000ll;
    size_t lost = 0;
    for (size_t i = 0; i < n; i++) {
        const struct kl_topic_op op = {.topic = t, .group = group, .partition = messages[i].partition};
        struct kl_topic__state *s;
        struct kl_progress *p;
        KL_TRY(kl_topic__lock_group(ts, &op, &s, &p, err));
        if (!kl_progress_renew(p, consumer, messages[i].offset, until)) {
            messages[lost++] = messages[i];
        }
        pthread_mutex_unlock(&ts->state_lock);
    }
    *ret_lost = lost;
    replicate_leases(ts, t, group);
    return KL_OK;
}

void kl_topic_release(struct kl_topic_log *ts, struct kl_topic *t, struct kl_slice group, uint64_t consumer) {
    pthread_mutex_lock(&ts->state_lock);
    struct kl_topic__state *s = kl_map_get(&ts->states, kl_slice((const char *)&t->id, sizeof(t->id)));
    for (uint32_t i = 0; s != NULL && i < kl_topic__count(s); i++) {
        struct kl_progress *p = kl_topic__cached_group(s, kl_topic__at(s, i), group);
        if (p != NULL && kl_progress_release(p, consumer) > 0) {
            kl_topic__replicate_leases(ts, s, kl_topic__at(s, i), group);
            kl_topic__wake(s, (int)kl_topic__at(s, i));
        }
    }
    pthread_mutex_unlock(&ts->state_lock);
}

void kl_topic_return(struct kl_topic_log *ts, struct kl_topic *t, struct kl_slice group, uint64_t consumer,
    const struct kl_delivery *messages, size_t n) {
    pthread_mutex_lock(&ts->state_lock);
    struct kl_topic__state *s = kl_map_get(&ts->states, kl_slice((const char *)&t->id, sizeof(t->id)));
    for (size_t i = 0; s != NULL && i < n; i++) {
        struct kl_progress *p = kl_topic__cached_group(s, messages[i].partition, group);
        const struct kl_lease lease = {.offset = messages[i].offset, .deliveries = messages[i].deliveries};
        if (p != NULL && kl_progress_untake(p, consumer, &lease)) {
            kl_topic__wake(s, (int)messages[i].partition);
        }
    }
    pthread_mutex_unlock(&ts->state_lock);
    replicate_leases(ts, t, group);
}

/* Acknowledges a message that no consumer has processed, and counts it. Returns false if it was acknowledged before. */
static bool discard(struct kl_progress *p, uint64_t offset) {
    if (!kl_progress_ack_one(p, offset)) {
        return false;
    }
    p->trimmed++;
    p->lost_us = kl_clock_wall_us();
    return true;
}

/* Applies an operation to a group's progress. Returns the number of messages that it acknowledged. */
static size_t apply_op(struct kl_progress *p, const struct kl_topic_op *op) {
    switch (op->kind) {
    case KL_TOPIC_ACK_CURSOR:
        return op->consumer == p->epoch && kl_progress_ack_one(p, op->offset);
    case KL_TOPIC_ACK:
        p->epoch = 0; /* the owner of a cursor must stop retrying a message that an operator has skipped */
        return op->is_loss ? discard(p, op->offset) : kl_progress_ack_one(p, op->offset);
    case KL_TOPIC_ACK_UPTO:
        return kl_progress_ack_upto(p, op->consumer, op->offset, op->topic->options.fair);
    default: /* KL_TOPIC_KEEP persists the group's progress without changing it, and the caller applies a seek */
        return 0;
    }
}

/* Returns true if operation `b` will write the same group record as `a`. Encoding it visits all open
 * messages, so writing it for each of a thousand acknowledgments would be expensive. */
static bool writes_same_record(const struct kl_topic_op *a, const struct kl_topic_op *b) {
    return b != NULL &&
           (b->kind == KL_TOPIC_ACK || b->kind == KL_TOPIC_ACK_UPTO || b->kind == KL_TOPIC_ACK_CURSOR ||
               b->kind == KL_TOPIC_KEEP) &&
           a->topic->id == b->topic->id && a->partition == b->partition && kl_slice_eq(a->group, b->group);
}

void kl_topic__group_encode(const struct kl_progress *p, uint64_t generation, struct kl_buf *out) {
    uint8_t format = generation != 0 ? FORMAT_GENERATION : FORMAT;
    if (p->lost_us != 0) {
        format = FORMAT_LOSS;
    }
    kl_buf_u8(out, format);
    kl_buf_le64(out, (uint64_t)kl_clock_wall_us());
    if (format != FORMAT) {
        kl_buf_le64(out, generation);
    }
    if (format == FORMAT_LOSS) {
        kl_buf_le64(out, (uint64_t)p->lost_us);
    }
    kl_progress_encode(p, out);
}

struct bitmap_writer {
    struct kl_slice group_key;
    struct kl_batch *batch;
};

static void put_bitmap(void *ctx, uint64_t first, struct kl_slice bitmap) {
    const struct bitmap_writer *w = ctx;
    char storage[KL_GROUP_NAME_MAX + 32];
    struct kl_buf key = kl_buf_on(storage, sizeof(storage));
    kl_buf_slice(&key, w->group_key);
    kl_topic__bitmap_key(&key, first);
    if (bitmap.len > 0) {
        kl_batch_put(w->batch, KL_CF_META, kl_buf_view(&key), bitmap);
    } else {
        kl_batch_del(w->batch, KL_CF_META, kl_buf_view(&key));
    }
}

static void put_record(struct kl_progress *p, struct kl_slice key, struct kl_batch *batch) {
    struct kl_buf record = {0};
    kl_topic__group_encode(p, group_of(p)->generation, &record);
    kl_batch_put(batch, KL_CF_META, key, kl_buf_view(&record));
    kl_buf_deinit(&record);
    kl_progress_flush(p, put_bitmap, &(struct bitmap_writer){key, batch});
    p->stored = true; /* safe to set before the commit, because a failed commit reloads the group from the store */
}

static bool has_stored_group(const struct kl_topic__state *s, uint32_t partition) {
    const struct kl_map_entry *e;
    for (size_t it = 0; (e = kl_map_next(&s->groups, &it)) != NULL;) {
        uint32_t found;
        struct kl_slice name;
        kl_topic__read_group_id(kl_slice(e->key, e->key_len), &found, &name);
        if (found == partition && ((const struct kl_progress *)e->value)->stored) {
            return true;
        }
    }
    return false;
}

enum kl_rc kl_topic__put_ack(struct kl_topic_log *ts, struct kl_topic__state *s, const struct kl_topic_op *op,
    const struct kl_topic_op *next, struct kl_batch *batch, struct kl_err *err) {
    struct kl_progress *p;
    struct kl_buf key = {0};
    pthread_mutex_lock(&ts->state_lock);
    enum kl_rc rc = kl_topic__find_group(ts, s, op->partition, op->group, &p, err);
    if (rc == KL_E_NOT_FOUND && op->kind == KL_TOPIC_SEEK) {
        p = create_group(s, op->partition, op->group, op->offset);
        rc = KL_OK;
    } else if (rc == KL_E_CORRUPT && (op->kind == KL_TOPIC_SEEK || op->kind == KL_TOPIC_FORGET)) {
        p = kl_topic__cached_group(s, op->partition, op->group);
        rc = p != NULL ? KL_OK : rc;
    }

    kl_topic__meta_key(&key, KL_META_TOPIC_GROUP, s->id, op->partition, op->group);
    if (rc == KL_E_NOT_FOUND) { /* the group was dropped after validation, which must not fail the commit */
        rc = KL_OK;
    } else if (rc == KL_OK && op->kind == KL_TOPIC_FORGET) {
        rc = kl_topic__note_dropped_group(op, p->corrupt ? 0 : p->floor, batch, err);
        kl_progress_seek(p, 0); /* empties the bitmaps, so that the flush deletes them */
        kl_progress_flush(p, put_bitmap, &(struct bitmap_writer){kl_buf_view(&key), batch});
        kl_topic__forget_group(s, op->partition, op->group);
        if (!kl_slice_starts_with(op->group, KL_S(KL_CONNECTOR_GROUP_PREFIX))) {
            kl_batch_put(batch, KL_CF_META, kl_buf_view(&key), kl_topic__tombstone());
        } else {
            kl_batch_del(batch, KL_CF_META, kl_buf_view(&key));
        }
    } else if (rc == KL_OK) {
        if (!p->stored || op->kind == KL_TOPIC_SEEK) {
            const uint64_t start = op->kind == KL_TOPIC_SEEK ? op->offset : p->floor;
            rc = kl_topic__note_start(s, op->partition, start, has_stored_group(s, op->partition), batch, err);
            p->stored = true; /* this operation or a later one of the commit writes the record */
        }
        size_t n = apply_op(p, op);
        ts->acknowledged += n;
        if (op->result != NULL) {
            op->result->offset += n;
        }
        if (op->kind == KL_TOPIC_SEEK) {
            /* Moving to a message that is already deleted is not a loss. */
            kl_progress_seek(p, KL_MAX(op->offset, kl_topic__log(s, op->partition)->begin));
            start_generation(s, p);
            kl_topic__wake(s, (int)op->partition);
        }
        if (!writes_same_record(op, next)) {
            put_record(p, kl_buf_view(&key), batch);
        }
    }
    if (rc == KL_OK && (op->kind == KL_TOPIC_SEEK || op->kind == KL_TOPIC_FORGET)) {
        kl_topic__replicate_leases(ts, s, op->partition, op->group);
    }
    pthread_mutex_unlock(&ts->state_lock);
    kl_buf_deinit(&key);
    return rc;
}

enum kl_rc kl_topic_position(struct kl_topic_log *ts, struct kl_topic *t, uint32_t partition, struct kl_slice group,
    struct kl_topic_position *ret, struct kl_err *err) {
    struct kl_topic__state *s;
    struct kl_progress *p = NULL;
    KL_TRY(kl_topic__check_partition(ts, t, partition, err));
    KL_TRY(kl_topic__check_group(group, err));
    pthread_mutex_lock(&ts->state_lock);
    enum kl_rc rc = kl_topic__state_get(ts, t->id, t->options.partitions, &s, err);
    if (rc == KL_OK && group.len > 0) {
        rc = kl_topic__find_group(ts, s, partition, group, &p, err);
    }
    if (rc == KL_OK) {
        const struct kl_topic__log *l = kl_topic__log(s, partition);
        *ret = (struct kl_topic_position){
            .begin = l->begin, .end = l->end, .bytes = l->end_bytes, .gaps = l->gaps.n, .gap_bytes = l->gaps.bytes};
        if (p != NULL) {
            ret->acknowledged = p->floor;
            ret->next = p->next;
        }
    }
    pthread_mutex_unlock(&ts->state_lock);
    return rc;
}

/* Fills in the offsets, lag and lease statistics of the group that g->name and g->partition identify. */
static enum kl_rc measure_group(
    struct kl_topic_log *ts, const struct kl_topic *t, struct kl_topic_group *g, struct kl_err *err) {
    struct kl_topic__state *s;
    struct kl_progress *p;
    KL_TRY(kl_topic__check_partition(ts, t, g->partition, err));
    KL_TRY(kl_topic__check_group(g->name, err));
    pthread_mutex_lock(&ts->state_lock);
    enum kl_rc rc = kl_topic__state_get(ts, t->id, t->options.partitions, &s, err);
    if (rc == KL_OK) {
        rc = kl_topic__find_group(ts, s, g->partition, g->name, &p, err);
    }
    if (rc == KL_OK) {
        struct kl_progress_count n = kl_progress_count(p, kl_clock_mono_ns());
        uint64_t end = kl_topic__log(s, g->partition)->end;
        g->acknowledged = p->floor;
        g->next = p->next;
        g->lag = kl_progress_lag(p, end);
        g->trimmed = p->trimmed;
        g->lost_us = p->lost_us;
        g->in_flight = n.in_flight;
        g->consumers = n.consumers;
        g->deliveries = kl_progress_deliveries(p, p->floor);
        snprintf(g->reason, sizeof(g->reason), "%s", kl_progress_reason(p, p->floor));
    }
    pthread_mutex_unlock(&ts->state_lock);
    return rc;
}

/* Sets g->oldest_ms to the timestamp of the group's oldest unacknowledged message, if there is one. */
static enum kl_rc find_oldest(struct kl_topic_log *ts, uint32_t topic, struct kl_topic_group *g, struct kl_err *err) {
    struct kl_topic__head head;
    if (g->lag == 0) {
        return KL_OK;
    }
    enum kl_rc rc = kl_topic__read_head(ts, topic, g->partition, g->acknowledged, &head, err);
    g->oldest_ms = rc == KL_OK ? head.timestamp_ms : 0;
    return kl_topic__is_unreadable(rc) ? KL_OK : rc;
}

enum kl_rc kl_topic_measure_group(
    struct kl_topic_log *ts, const struct kl_topic *t, struct kl_topic_group *g, struct kl_err *err) {
    KL_TRY(measure_group(ts, t, g, err));
    return find_oldest(ts, t->id, g, err);
}

/* Groups that were dropped concurrently, or whose record is corrupt, are skipped. So are the partitions of other Raft
 * groups, and shard partitions that never had a message. */
enum kl_rc kl_topic_groups(struct kl_topic_log *ts, struct kl_topic *t,
    void (*visit)(void *ctx, const struct kl_topic_group *g), void *ctx, struct kl_err *err) {
    struct kl_buf prefix = {0};
    enum kl_rc rc = KL_OK;
    struct kl_iter *it = kl_topic__iterate_groups(ts, t->id, &prefix);
    for (; rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_topic_group g = {0};
        struct kl_reader record;
        g.name = kl_topic__read_group_key(kl_slice_from(kl_iter_key(it), prefix.len), &g.partition);
        if (g.name.len == 0 || kl_topic__split_bitmap_key(&g.name, &(uint64_t){0}) ||
            kl_topic__is_tombstone(kl_iter_value(it))) {
            continue;
        }
        kl_reader_init(&record, kl_iter_value(it));
        kl_read_u8(&record);
        g.changed_us = (int64_t)kl_read_le64(&record);
        rc = kl_topic_measure_group(ts, t, &g, err);
        bool is_unused = rc == KL_OK && g.partition >= KL_SHARD_PARTITION0 && g.next == 0 && g.lag == 0;
        if (rc == KL_E_NOT_FOUND || rc == KL_E_CORRUPT || rc == KL_E_WRONG_GROUP || is_unused) {
            rc = KL_OK;
            continue;
        }
        if (rc == KL_OK) {
            visit(ctx, &g);
        }
    }
    rc = kl_iter_end(it, rc, err);
    kl_buf_deinit(&prefix);
    return rc;
}

/* ---- eviction ---- */

/* Acquires state_lock, which remains held even after an error, and loads the topic with its groups. */
static enum kl_rc lock_groups(
    struct kl_topic_log *ts, const struct kl_topic *t, struct kl_topic__state **ret, struct kl_err *err) {
    pthread_mutex_lock(&ts->state_lock);
    KL_TRY(kl_topic__state_get(ts, t->id, t->options.partitions, ret, err));
    return kl_topic__read_groups(ts, *ret, err);
}

enum kl_rc kl_topic__find_needed(struct kl_topic_log *ts, const struct kl_topic *t, uint32_t partition, uint64_t offset,
    struct kl_topic__needed *ret, struct kl_err *err) {
    struct kl_topic__state *s;
    const struct kl_map_entry *e;
    *ret = (struct kl_topic__needed){.first = UINT64_MAX, .block = offset - offset % KL_PROGRESS_BLOCK};
    enum kl_rc rc = lock_groups(ts, t, &s, err);
    for (size_t it = 0; rc == KL_OK && (e = kl_map_next(&s->groups, &it));) {
        uint32_t found;
        struct kl_slice name;
        kl_topic__read_group_id(kl_slice(e->key, e->key_len), &found, &name);
        if (found == partition && (t->options.fair || kl_slice_starts_with(name, KL_S(KL_CONNECTOR_GROUP_PREFIX)))) {
            ret->first = KL_MIN(ret->first, ((const struct kl_progress *)e->value)->floor);
            kl_progress_mark_needed(e->value, ret->block, ret->bitmap);
        }
    }
    pthread_mutex_unlock(&ts->state_lock);
    return rc;
}

enum kl_rc kl_topic__find_lowest_floor(
    struct kl_topic_log *ts, const struct kl_topic *t, uint32_t partition, uint64_t *ret, struct kl_err *err) {
    struct kl_topic__state *s;
    const struct kl_map_entry *e;
    *ret = UINT64_MAX;
    enum kl_rc rc = lock_groups(ts, t, &s, err);
    for (size_t it = 0; rc == KL_OK && (e = kl_map_next(&s->groups, &it));) {
        const struct kl_progress *p = e->value;
        uint32_t found;
        struct kl_slice name;
        kl_topic__read_group_id(kl_slice(e->key, e->key_len), &found, &name);
        if (found == partition) {
            *ret = KL_MIN(*ret, p->corrupt ? 0 : p->floor);
        }
    }
    pthread_mutex_unlock(&ts->state_lock);
    return rc;
}

enum kl_rc kl_topic__put_evicted(struct kl_topic_log *ts, struct kl_topic__state *s, uint32_t partition,
    struct kl_slice offsets, struct kl_batch *batch, struct kl_err *err) {
    KL_TRY(kl_topic__read_groups(ts, s, err));
    struct kl_buf key = {0};
    const struct kl_map_entry *e;
    for (size_t it = 0; (e = kl_map_next(&s->groups, &it));) {
        struct kl_progress *p = e->value;
        uint32_t found;
        struct kl_slice name;
        kl_topic__read_group_id(kl_slice(e->key, e->key_len), &found, &name);
        if (found != partition || p->corrupt) {
            continue;
        }

        uint64_t before = p->trimmed;
        struct kl_reader r;
        for (kl_reader_init(&r, offsets); r.ptr < r.end && !r.failed;) {
            discard(p, kl_read_varint(&r));
        }
        if (p->trimmed > before) {
            kl_topic__meta_key(&key, KL_META_TOPIC_GROUP, s->id, partition, name);
            put_record(p, kl_buf_view(&key), batch);
        }
    }
    kl_buf_deinit(&key);
    return KL_OK;
}

/* ---- sharding ---- */

/* Copies the tombstones of partition 0 to the shard partitions. */
static enum kl_rc extend_tombstones(
    struct kl_topic_log *ts, uint32_t topic, uint32_t n_shards, struct kl_batch *batch, struct kl_err *err) {
    kl_auto_buf prefix = {0};
    kl_auto_buf key = {0};
    struct kl_iter *it = kl_topic__iterate_groups(ts, topic, &prefix);
    for (; kl_iter_valid(it); kl_iter_next(it)) {
        uint32_t partition;
        struct kl_slice name = kl_topic__read_group_key(kl_slice_from(kl_iter_key(it), prefix.len), &partition);
        for (uint32_t i = 0; partition == 0 && kl_topic__is_tombstone(kl_iter_value(it)) && i < n_shards; i++) {
            kl_topic__meta_key(&key, KL_META_TOPIC_GROUP, topic, KL_SHARD_PARTITION0 + i, name);
            kl_batch_put(batch, KL_CF_META, kl_buf_view(&key), kl_topic__tombstone());
        }
    }
    return kl_iter_end(it, KL_OK, err);
}

enum kl_rc kl_topic_extend_groups(struct kl_topic_log *ts, const struct kl_topic *t, uint32_t n_shards,
    struct kl_batch *batch, size_t *n_lagging, struct kl_err *err) {
    struct kl_topic__state *s;
    struct kl_map names = {0};
    struct kl_map_entry *e;
    struct kl_buf key = {0};
    struct group start = {0};
    kl_progress_init(&start.progress, 0);
    KL_TRY(extend_tombstones(ts, t->id, n_shards, batch, err)); /* a group that has returned overwrites them */
    enum kl_rc rc = lock_groups(ts, t, &s, err);
    for (size_t it = 0; rc == KL_OK && (e = kl_map_next(&s->groups, &it));) {
        uint32_t partition;
        struct kl_slice name;
        kl_topic__read_group_id(kl_slice(e->key, e->key_len), &partition, &name);
        *n_lagging += ((const struct kl_progress *)e->value)->floor < kl_topic__log(s, partition)->end;
        bool is_new = kl_map_put(&names, name, s) == NULL;
        for (uint32_t i = 0; is_new && i < n_shards; i++) {
            kl_topic__meta_key(&key, KL_META_TOPIC_GROUP, t->id, KL_SHARD_PARTITION0 + i, name);
            put_record(&start.progress, kl_buf_view(&key), batch);
        }
        if (s->groups.count + names.count * n_shards > KL_GROUP_PARTITIONS_MAX) {
            rc = kl_fail(err, KL_E_TOO_LARGE,
                "topic \"%.*s\" would have too many consumer groups (at most %d, counting each once per shard)",
                KL_FMT(t->qualified), KL_GROUP_PARTITIONS_MAX);
        }
    }
    pthread_mutex_unlock(&ts->state_lock);
    kl_map_deinit(&names);
    kl_buf_deinit(&key);
    return rc;
}

enum kl_rc kl_topic_has_group(struct kl_topic_log *ts, const struct kl_consume *c, bool *ret, struct kl_err *err) {
    struct kl_topic__state *s;
    KL_TRY(kl_topic__check_group(c->group, err));
    enum kl_rc rc = lock_groups(ts, c->topic, &s, err);
    *ret = true;
    for (uint32_t i = 0; rc == KL_OK && *ret && i < kl_topic__count(s); i++) {
        uint32_t partition = kl_topic__at(s, i);
        if ((c->partition < 0 || partition == (uint32_t)c->partition) && kl_topic__serves(ts, s, partition)) {
            const struct kl_progress *p = kl_topic__cached_group(s, partition, c->group);
            *ret = p != NULL && p->stored;
        }
    }
    pthread_mutex_unlock(&ts->state_lock);
    return rc;
}

enum kl_rc kl_topic_create_group(struct kl_topic_log *ts, struct kl_consume *c, struct kl_err *err) {
    struct kl_topic__state *s;
    struct kl_progress *p;
    KL_TRY(kl_topic__check_partition(ts, c->topic, c->partition, err));
    KL_TRY(kl_topic__check_group(c->group, err));
    enum kl_rc rc = lock_groups(ts, c->topic, &s, err);
    if (rc == KL_OK) {
        rc = kl_topic__find_or_create_group(ts, s, (uint32_t)c->partition, c, &p, err);
    }
    pthread_mutex_unlock(&ts->state_lock);
    return rc;
}

enum kl_rc kl_topic_generation(
    struct kl_topic_log *ts, const struct kl_topic_op *op, uint64_t *ret, bool *ret_is_done, struct kl_err *err) {
    struct kl_topic__state *s;
    struct kl_progress *p;
    KL_TRY(kl_topic__lock_group(ts, op, &s, &p, err));
    *ret = group_of(p)->generation;
    *ret_is_done = kl_progress_is_done(p, op->offset);
    pthread_mutex_unlock(&ts->state_lock);
    return KL_OK;
}
