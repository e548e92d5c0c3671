/* Lease replication. In a cluster, the leader sends the other nodes which consumer holds which message, so that leases
 * survive a change of leader.
 *
 *     record   topic u32 | partition u32 | s group | creation time i64 | expiry of the last lease i64 |
 *              output of kl_progress_encode_leases
 *
 * A record contains all leases of a group in a partition, and replaces the previous record. Every node keeps the latest
 * records, and applies them whenever it loads a group from the store. Acknowledgments need no record, because they are
 * in the store. Expired records are swept whenever the number of records has doubled. */
#include "topic/internal.h"

#include <stdlib.h>

#define SWEEP_MIN 64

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

static void sweep(struct kl_topics *ts, int64_t now) {
    struct kl_map_entry *e;
    for (size_t it = 0; (e = kl_map_next(&ts->leases, &it));) {
        if (((struct leases *)e->value)->last_ns <= now) {
            free(kl_map_del(&ts->leases, kl_slice(e->key, e->key_len)));
        }
    }
    ts->leases_swept = ts->leases.count;
}

static const struct leases *store_leases(
    struct kl_topics *ts, struct kl_slice key, struct kl_slice list, int64_t created_ns, int64_t last_ns) {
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

static void send_leases(struct kl_topics *ts, struct kl_slice key, const struct leases *l) {
    struct kl_buf b = {0};
    kl_buf_slice(&b, key);
    kl_buf_le64(&b, (uint64_t)l->created_ns);
    kl_buf_le64(&b, (uint64_t)l->last_ns);
    kl_buf_append(&b, l->bytes, l->len);
    ts->commits.replicate(ts->commits.ctx, &b);
    kl_buf_deinit(&b);
}

void kl_topic__replicate_leases(
    struct kl_topics *ts, const struct kl_topic__state *s, uint32_t partition, struct kl_slice group) {
    if (ts->commits.replicate == NULL) {
        return;
    }
    char storage[KL_GROUP_NAME_MAX + 16];
    struct kl_buf key = kl_buf_on(storage, sizeof(storage)), list = {0};
    const struct kl_progress *p = kl_topic__cached_group(s, partition, group);
    int64_t now = kl_clock_mono_ns(), last = p != NULL ? kl_progress_encode_leases(p, now, &list) : now;
    put_key(&key, s->id, partition, group);
    if (list.len > 0 || kl_map_get(&ts->leases, kl_buf_view(&key)) != NULL) {
        send_leases(ts, kl_buf_view(&key), store_leases(ts, kl_buf_view(&key), kl_buf_view(&list), now, last));
    }
    kl_buf_deinit(&list);
}

void kl_topic__restore_leases(
    struct kl_topics *ts, uint32_t topic, uint32_t partition, struct kl_slice group, struct kl_progress *p) {
    char storage[KL_GROUP_NAME_MAX + 16];
    struct kl_buf key = kl_buf_on(storage, sizeof(storage));
    put_key(&key, topic, partition, group);
    const struct leases *l = kl_map_get(&ts->leases, kl_buf_view(&key));
    if (l != NULL && !p->corrupt) {
        kl_progress_restore_leases(p, kl_slice(l->bytes, l->len), l->created_ns);
    }
}

/* ---- public functions ---- */

void kl_topics_replicate_leases(struct kl_topics *ts) {
    struct kl_map_entry *e;
    pthread_mutex_lock(&ts->state_lock);
    sweep(ts, kl_clock_mono_ns());
    for (size_t it = 0; (e = kl_map_next(&ts->leases, &it));) {
        send_leases(ts, kl_slice(e->key, e->key_len), e->value);
    }
    pthread_mutex_unlock(&ts->state_lock);
}

void kl_topics_forget_leases(struct kl_topics *ts) {
    struct kl_map_entry *e;
    pthread_mutex_lock(&ts->state_lock);
    sweep(ts, INT64_MAX);
    for (size_t it = 0; (e = kl_map_next(&ts->states, &it));) {
        kl_topic__forget_groups(e->value);
    }
    pthread_mutex_unlock(&ts->state_lock);
}

enum kl_rc kl_topics_follow_leases(struct kl_topics *ts, struct kl_slice record, int64_t clock_ns, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, record);
    uint32_t topic = kl_read_le32(&r), partition = kl_read_le32(&r);
    kl_read_lstr(&r);
    struct kl_slice key = kl_slice(record.ptr, (size_t)(r.ptr - record.ptr));
    uint64_t created_ns = kl_read_le64(&r) + (uint64_t)clock_ns, last_ns = kl_read_le64(&r) + (uint64_t)clock_ns;
    if (r.failed) {
        return kl_fail(err, KL_E_CORRUPT, "the lease record of a consumer group is corrupt");
    }
    pthread_mutex_lock(&ts->state_lock);
    store_leases(ts, key, kl_slice(r.ptr, (size_t)(r.end - r.ptr)), (int64_t)created_ns, (int64_t)last_ns);
    struct kl_topic__state *s = kl_map_get(&ts->states, kl_slice((const char *)&topic, sizeof(topic)));
    if (s != NULL && kl_topic__has_log(s, partition)) {
        kl_topic__forget_groups(s);
        kl_topic__wake(s, (int)partition); /* messages may have become due for redelivery */
    }
    pthread_mutex_unlock(&ts->state_lock);
    return KL_OK;
}
