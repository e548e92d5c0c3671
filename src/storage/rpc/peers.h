/* The status of the other cluster members, and requests to them (raft/bulk.h), for work that involves every node.
 * Use only in a cluster. Blocking functions must run in a pool or a job; they return when the engine stops. */
#ifndef KL_STORAGE_RPC_PEERS_H
#define KL_STORAGE_RPC_PEERS_H

#include "raft/bulk.h"
#include "storage/writer/writer.h"

struct kl__peer {
    uint16_t node;
    uint64_t bit; /* bit that represents this member in sets of members; never KL__SELF_BIT */
    bool votes, reachable;
    bool present;      /* the member is online and caught up, so it should respond promptly */
    int64_t silent_ms; /* time since the member's last message, or -1 if none has arrived since this node started */
};
struct kl__peers {
    struct kl__peer list[8]; /* the other members, most recently active first */
    size_t n;
    size_t majority;  /* quorum size, counting this node as a voter */
    uint64_t present; /* bitmask of the members that are online and caught up */
    bool all_present;
};
/* Fills *ret with the current status of the other members. */
void kl__peers_status(struct kl_engine *e, struct kl__peers *ret);
#define KL__SELF_BIT UINT64_C(1)

/* Sends a request to a node, waits for the response and discards its body. Setting *stop cancels the wait. If stop is
 * NULL, engine shutdown cancels it. */
enum kl_rc kl__peer_call(struct kl_engine *e, uint16_t node, const char *name, struct kl_slice text,
    const _Atomic bool *stop, struct kl_err *err);

/* Returns the index of the last Raft log entry that changed the store, or 0 if it cannot be read. Any thread. */
uint64_t kl__stored_index(struct kl_engine *e);
/* Waits until the store has applied the log entry `index`. Returns KL_E_TIMEOUT after timeout_ms. */
enum kl_rc kl__wait_stored(struct kl_engine *e, uint64_t index, int64_t timeout_ms, struct kl_err *err);
/* Waits until the store has applied everything that was committed before the call. Fails if there is no leader. */
enum kl_rc kl__wait_current(struct kl_engine *e, struct kl_err *err);
/* Registers the handler for the request that kl__wait_current sends to the leader. */
void kl__peers_serve(struct kl_engine *e);

/* Sleeps for one polling interval and returns true. Returns false without sleeping if deadline_ns (kl_clock_mono_ns)
 * has passed or the engine is stopping. */
bool kl__poll_again(const struct kl_engine *e, int64_t deadline_ns);
/* Returns the monotonic time, in nanoseconds, that is `ms` milliseconds from now. */
static inline int64_t kl__deadline_in(int64_t ms) { return kl_clock_mono_ns() + ms * 1000000; }

#endif
