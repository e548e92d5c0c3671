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
    bool present;         /* the member is online and caught up, so it should respond promptly */
    int64_t silent_ms;    /* time since the member's last message, or -1 if none has arrived since this node started */
    bool is_sidelined;    /* the cluster continues without the member, because its disk has stalled */
    int64_t timed_out_ns; /* when kl__peer_call to the member last timed out, or 0 */
};
struct kl__peers {
    struct kl__peer list[8]; /* the other members, those that are likely to respond soonest first */
    size_t n;
    size_t majority;  /* quorum size, counting this node as a voter */
    uint64_t present; /* bitmask of the members that are online and caught up */
    bool all_present;
};
/* Fills *ret with the current status of the other members. */
void kl__peers_status(struct kl_engine *e, struct kl__peers *ret);
#define KL__SELF_BIT UINT64_C(1)

/* Sends a request to a member, waits for the response and discards its body. `until` must have a deadline. If it has no
 * cancellation flag, engine shutdown cancels the wait. The member's handler continues after a timeout. */
enum kl_rc kl__peer_call(struct kl_engine *e, const struct kl__peer *m, const char *name, struct kl_slice text,
    struct kl_deadline until, struct kl_err *err);
/* Returns the time in which a member must have fetched and synced a file, even over a slow link. */
static inline int64_t kl__transfer_ms(uint64_t bytes) { return 30000 + (int64_t)(bytes / 200); }
/* Timeout for a request that may rewrite a member's whole store. It fails sooner if the member is sidelined. */
#define KL__REWRITE_MS (3600 * 1000)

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
