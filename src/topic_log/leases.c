/* Lease replication. In a cluster, the leader sends the other nodes which consumer holds which message, so that leases
 * survive a change of leader.
 *
 *     record   topic u32 | partition u32 | s group | creation time i64 | expiry of the last lease i64 |
 *              output of kl_progress_encode_leases
 *
 * A record contains all leases of a group in a partition, and replaces the previous record. Every node keeps the latest
 * records, and applies them whenever it loads a group from the store. Acknowledgments need no record, because they are
 * in the store. Expired records are swept whenever the number of records has doubled. */
#include "topic_log/internal.h"

#include <stdlib.h>

#define SWEEP_MIN 64
#define MOVED_NS (3600 * INT64_C(1000000000)) /* how long a moved record waits for the first consumer to load it */

struct leases {
    /* creation time of the record, and expiry of its last lease, on the local monotonic clock */
    int64_t created_ns, last_ns;
    size_t len;
    char bytes[];
};

static void put_key(struct kl_buf *b, uint32_t topic, uint32_t partition, struct kl_slice group) {
    kl_buf_le32(b, topic);
    kl_buf_le32(b, partition);
    kl_buf_lstr(b, group);
}

/* ---- functions that require state_lock ---- */

static void sweep(struct kl_topic_log *ts, int64_t now) {
    struct kl_map_entry *e;
    for (size_t it = 0; (e = kl_map_next(&ts->leases, &it));) {
        if (((struct leases *)e->value)->last_ns <= now) {
            free(kl_map_del(&ts->leases, kl_slice(e->key, e->key_len)));
        }
    }
    ts->leases_swept = ts->leases.count;
}

static const struct leases *store_leases(
    struct kl_topic_log *ts, struct kl_slice key, struct kl_slice list, int64_t created_ns, int64_t last_ns) {
    struct leases *l = kl_xmalloc(sizeof(*l) + list.len);
    *l = (struct leases){.created_ns = created_ns, .last_ns = last_ns, .len = list.len};
    if (list.len > 0) {
        memcpy(l->bytes, list.ptr, list.len);
    }
    if (ts->leases.count > 2 * ts->leases_swept + SWEEP_MIN) {
        sweep(ts, kl_clock_mono_ns());
    }
    free(kl_map_put(&ts->leases, key, l));
    return l;
}

static void put_record(struct kl_buf *b, struct kl_slice key, const struct leases *l) {
    kl_buf_slice(b, key);
    kl_buf_le64(b, (uint64_t)l->created_ns);
    kl_buf_le64(b, (uint64_t)l->last_ns);
    kl_buf_append(b, l->bytes, l->len);
}

/* A decoded record, which borrows from its bytes. Its times are on the local clock. */
struct record {
    uint32_t topic, partition;
    struct kl_slice key, list;
    int64_t created_ns, last_ns;
};

static enum kl_rc read_record(struct kl_slice bytes, int64_t clock_ns, struct record *ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, bytes);
    ret->topic = kl_read_le32(&r);
    ret->partition = kl_read_le32(&r);
    kl_read_lstr(&r);
    ret->key = kl_slice(bytes.ptr, (size_t)(r.ptr - bytes.ptr));
    ret->created_ns = (int64_t)(kl_read_le64(&r) + (uint64_t)clock_ns);
    ret->last_ns = (int64_t)(kl_read_le64(&r) + (uint64_t)clock_ns);
    ret->list = kl_slice(r.ptr, (size_t)(r.end - r.ptr));
    return r.failed ? kl_fail(err, KL_E_CORRUPT, "the lease record of a consumer group is corrupt") : KL_OK;
}

static void send_leases(struct kl_topic_log *ts, struct kl_slice key, const struct leases *l) {
    struct kl_buf b = {0};
    put_record(&b, key, l);
    ts->commits.replicate(ts->commits.ctx, &b);
    kl_buf_deinit(&b);
}

void kl_topic__replicate_leases(
    struct kl_topic_log *ts, const struct kl_topic__state *s, uint32_t partition, struct kl_slice group) {
    if (ts->commits.replicate == NULL) {
        return;
    }
    char storage[KL_GROUP_NAME_MAX + 16];
    struct kl_buf key = kl_buf_on(storage, sizeof(storage)), list = {0};
    const struct kl_progress *p = kl_topic__cached_group(s, partition, group);
    int64_t now = kl_clock_mono_ns(), last = p != NULL ? kl_progress_encode_leases(p, now, false, &list) : now;
    put_key(&key, s->id, partition, group);
    if (list.len > 0 || kl_map_get(&ts->leases, kl_buf_view(&key)) != NULL) {
        send_leases(ts, kl_buf_view(&key), store_leases(ts, kl_buf_view(&key), kl_buf_view(&list), now, last));
    }
    kl_buf_deinit(&list);
}

void kl_topic__restore_leases(
    struct kl_topic_log *ts, uint32_t topic, uint32_t partition, struct kl_slice group, struct kl_progress *p) {
    char storage[KL_GROUP_NAME_MAX + 16];
    struct kl_buf key = kl_buf_on(storage, sizeof(storage));
    put_key(&key, topic, partition, group);
    const struct leases *l = kl_map_get(&ts->leases, kl_buf_view(&key));
    if (l != NULL && !p->corrupt) {
        kl_progress_restore_leases(p, kl_slice(l->bytes, l->len), l->created_ns);
    }
}

/* ---- public functions ---- */

void kl_topic_log_replicate_leases(struct kl_topic_log *ts) {
    struct kl_map_entry *e;
    pthread_mutex_lock(&ts->state_lock);
    sweep(ts, kl_clock_mono_ns());
    for (size_t it = 0; (e = kl_map_next(&ts->leases, &it));) {
        send_leases(ts, kl_slice(e->key, e->key_len), e->value);
    }
    pthread_mutex_unlock(&ts->state_lock);
}

void kl_topic_log_forget_leases(struct kl_topic_log *ts) {
    struct kl_map_entry *e;
    pthread_mutex_lock(&ts->state_lock);
    sweep(ts, INT64_MAX);
    for (size_t it = 0; (e = kl_map_next(&ts->states, &it));) {
        kl_topic__forget_groups(e->value);
    }
    pthread_mutex_unlock(&ts->state_lock);
}

enum kl_rc kl_topic_log_follow_leases(
    struct kl_topic_log *ts, struct kl_slice record, int64_t clock_ns, struct kl_err *err) {
    struct record x;
    KL_TRY(read_record(record, clock_ns, &x, err));
    pthread_mutex_lock(&ts->state_lock);
    store_leases(ts, x.key, x.list, x.created_ns, x.last_ns);
    struct kl_topic__state *s = kl_map_get(&ts->states, kl_slice((const char *)&x.topic, sizeof(x.topic)));
    if (s != NULL && kl_topic__has_log(s, x.partition)) {
        kl_topic__forget_groups(s);
        kl_topic__wake(s, (int)x.partition); /* messages may have become due for redelivery */
    }
    pthread_mutex_unlock(&ts->state_lock);
    return KL_OK;
}

/* ---- shard moves ---- */

/* Replaces the records of a partition's loaded groups with ones that also have the delivery counts of due messages. */
static void store_loaded_groups(struct kl_topic_log *ts, struct kl_topic__state *s, uint32_t partition, int64_t epoch) {
    const struct kl_topic__log *l = kl_topic__has_log(s, partition) ? kl_topic__log(s, partition) : NULL;
    if (l == NULL || l->epoch != epoch || l->is_acquired) {
        return; /* any loaded groups are from an earlier stay of the shard */
    }
    const struct kl_map_entry *e;
    for (size_t it = 0; (e = kl_map_next(&s->groups, &it));) {
        uint32_t found;
        struct kl_slice group;
        kl_topic__read_group_id(kl_slice(e->key, e->key_len), &found, &group);
        if (found != partition) {
            continue;
        }
        __attribute__((cleanup(kl_buf_deinit))) struct kl_buf key = {0}, list = {0};
        int64_t now = kl_clock_mono_ns(), last = kl_progress_encode_leases(e->value, now, true, &list);
        put_key(&key, s->id, partition, group);
        store_leases(ts, kl_buf_view(&key), kl_buf_view(&list), now, KL_MAX(last, now + MOVED_NS));
    }
}

void kl_topic_log_export_leases(struct kl_topic_log *ts, uint16_t shard, int64_t epoch, struct kl_buf *out) {
    uint32_t partition = kl_topic_partition_of(shard);
    const struct kl_map_entry *e;
    pthread_mutex_lock(&ts->state_lock);
    for (size_t it = 0; (e = kl_map_next(&ts->states, &it));) {
        store_loaded_groups(ts, e->value, partition, epoch);
    }

    for (size_t it = 0; (e = kl_map_next(&ts->leases, &it));) {
        struct kl_reader key;
        kl_reader_init(&key, kl_slice(e->key, e->key_len));
        kl_read_le32(&key);
        if (kl_read_le32(&key) == partition) {
            __attribute__((cleanup(kl_buf_deinit))) struct kl_buf record = {0};
            put_record(&record, kl_slice(e->key, e->key_len), e->value);
            kl_buf_lstr(out, kl_buf_view(&record));
        }
    }
    pthread_mutex_unlock(&ts->state_lock);
}

enum kl_rc kl_topic_log_import_leases(
    struct kl_topic_log *ts, struct kl_slice records, int64_t clock_ns, struct kl_err *err) {
    struct kl_reader r;
    for (kl_reader_init(&r, records); r.ptr != r.end;) {
        struct record x;
        KL_TRY(read_record(kl_read_lstr(&r), clock_ns, &x, err));
        pthread_mutex_lock(&ts->state_lock);
        send_leases(ts, x.key, store_leases(ts, x.key, x.list, x.created_ns, x.last_ns));
        pthread_mutex_unlock(&ts->state_lock);
    }
    return KL_OK;
}
