/* Runs requests that the server generates, on a private event loop for which the calling thread waits. */
#ifndef KL_ENGINE_REQUEST_RUNNER_H
#define KL_ENGINE_REQUEST_RUNNER_H

#include "raft/bulk.h"
#include "request/request.h"
#include "storage/writer/writer.h"

struct kl__request_runner {
    struct kl_loop *loop;
    struct kl_engine_loop *engine_loop;
    const _Atomic bool *stop; /* optional flag that cancels the current request */
    struct kl__wait wait;
    struct kl_task start;
    struct kl_delayed poll;
    struct kl_exec *exec;
};

/* Returns a sink that ignores all results. */
struct kl_sink kl__discarding_sink(void);
/* Completes the session of s->user with the account's current role and claims, which are allocated in the arena. Fails
 * if the account has been dropped. */
enum kl_rc kl__session_of_account(
    struct kl_engine *e, struct kl_session *s, struct kl_arena *arena, struct kl_err *err);

/* Starts the event loop, and returns false if that fails. The caller deinitializes the runner in either case. */
bool kl__request_runner_init(struct kl__request_runner *runner, struct kl_engine *e, const _Atomic bool *stop);
/* Stops the event loop. */
void kl__request_runner_deinit(struct kl__request_runner *runner);
/* Runs the statements of x as one transaction if x->transaction or a commit hook is set.
 * Provides its arena and callback. Discards the results if x has no sink. */
enum kl_rc kl__request_runner_commit(struct kl__request_runner *runner, struct kl_exec *x, struct kl_err *err);
/* Calls kl__request_runner_commit with an idle runner, or with a new one. */
enum kl_rc kl__request_run_blocking(struct kl_engine *e, struct kl_exec *x, struct kl_err *err);

/* Runs the writes to SHARED tables that other Raft groups send (request/groups/shared_write.h). */
extern const struct kl_peer_source kl__shared_write_service;
/* Frees the runners that kl__request_run_blocking keeps. The cluster must have stopped. */
void kl__idle_runners_free(struct kl_engine *e);

#endif
