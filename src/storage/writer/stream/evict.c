/* Brings the memory of STREAM tables back under its limit. The limit can be exceeded because each user is guaranteed a
 * fraction of the memory, even when it is full.
 *
 * The oldest rows of the user who holds the most memory are evicted as if they had expired. They may belong to another
 * writer thread, so each round of eviction is a call to that user's shard. Only one round runs at a time, and it posts
 * the next if necessary. */
#include "storage/writer/shard_map.h"
#include "storage/writer/stream/stream.h"

#include <stdlib.h>

/* Eviction frees an extra fraction of the memory limit (the limit divided by this value), so that not every write
 * starts a new round. */
#define SPARE_PARTS 64

struct round {
    struct kl_shard_call call;
    uint64_t largest; /* memory used by the user who holds the most */
};

/* Runs one eviction round on the writer thread. It evicts from all users who hold nearly as much memory as the top
 * user, so that many users with equal usage need few rounds. */
static void run_round(struct kl_shard_call *call) {
    struct round *r = KL_CONTAINER_OF(call, struct round, call);
    struct kl__writer *w = kl__writer_current();
    struct kl_engine *e = w->engine;
    uint64_t limit = e->options.stream_max_bytes;
    bool may_continue = true; /* otherwise, the next write tries again */
    if (!e->follows && kl__serves_shard(e, call->shard)) {
        may_continue =
            kl__streams_evict(kl__shard(e, call->shard)->streams, w, r->largest * 3 / 4, limit - limit / SPARE_PARTS);
        kl__writer_flush(w);
    }
    free(r);
    e->streams.evicting = false;
    if (may_continue) {
        kl__streams_start_eviction(e);
    }
}

/* Finds the user who holds the most memory, and stores that user's shard and size in *r. */
static void find_largest(struct kl_engine *e, struct round *r) {
    for (uint16_t i = 0; i < e->n_shards; i++) {
        struct kl__streams *s = e->shards[i].streams;
        const struct kl_map_entry *en;
        pthread_rwlock_rdlock(&s->lock);
        for (size_t it = 0; (en = kl_map_next(&s->holders, &it)) != NULL;) {
            const struct kl__stream_holder *h = en->value;
            if (h->bytes > r->largest && kl__serves_shard(e, i)) {
                r->largest = h->bytes;
                r->call.shard = i;
            }
        }
        pthread_rwlock_unlock(&s->lock);
    }
}

void kl__streams_start_eviction(struct kl_engine *e) {
    bool is_exceeded = e->options.stream_max_bytes > 0 && e->streams.bytes > e->options.stream_max_bytes;
    if (!is_exceeded || e->follows || atomic_exchange(&e->streams.evicting, true)) {
        return;
    }
    struct round *r = kl_xcalloc(1, sizeof(*r));
    r->call.run = run_round;
    find_largest(e, r);
    if (r->largest == 0 || kl_engine_call(e, &r->call) != KL_OK) { /* the next write tries again */
        free(r);
        e->streams.evicting = false;
    }
}
