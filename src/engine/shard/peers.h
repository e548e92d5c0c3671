/* The other members of the cluster, for work that needs something of each: who is there, and questions to them
 * (cluster/bulk.h). Only in a cluster. Whatever waits is for pools and jobs, and ends when the engine stops. */
#ifndef KL_ENGINE_SHARD_PEERS_H
#define KL_ENGINE_SHARD_PEERS_H

#include "cluster/bulk.h"
#include "engine/shard/writer.h"

struct kl__peer {
    uint16_t node;
    uint64_t bit; /* its own, in sets of members; never KL__SELF_BIT */
    bool votes, reachable;
    bool present;      /* it is heard and has caught up, so it answers soon */
    int64_t silent_ms; /* -1: it was not heard since this server's start */
};
struct kl__peers {
    struct kl__peer list[8]; /* the one that was heard last comes first */
    size_t n;
    size_t majority;  /* of the voters, this server among them */
    uint64_t present; /* bits of those that are */
    bool all_present;
};
void kl__peers_look(struct kl_engine *e, struct kl__peers *ret);
#define KL__SELF_BIT UINT64_C(1)

/* Asks without a use for the answer's bytes. stop: ends the wait; NULL: the engine's stop does. */
enum kl_rc kl__peer_ask(struct kl_engine *e, uint16_t node, const char *name, struct kl_slice text,
    const _Atomic bool *stop, struct kl_err *err);

/* The last entry of the log that has changed the store. Any thread. */
uint64_t kl__stored_index(struct kl_engine *e);
/* Until the store has that entry. KL_E_TIMEOUT. */
enum kl_rc kl__wait_stored(struct kl_engine *e, uint64_t index, int64_t patience_ms, struct kl_err *err);
/* Until the store has all that was committed before the call. Fails without a leader. */
enum kl_rc kl__wait_current(struct kl_engine *e, struct kl_err *err);
void kl__peers_serve(struct kl_engine *e); /* answers the question that the latter asks */

/* One pause of a thread that waits for something else. False: deadline_ns (kl_clock_mono_ns) is over, or the engine
 * stops. */
bool kl__poll_again(const struct kl_engine *e, int64_t deadline_ns);
static inline int64_t kl__deadline_in(int64_t ms) { return kl_clock_mono_ns() + ms * 1000000; }

#endif
