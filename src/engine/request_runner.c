/* The callbacks of a request run on the runner's event loop. */
#include "engine/request_runner.h"
#include "cluster/replica/state.h"
#include "request/groups/shared_write.h"

#include <stdlib.h>

#define REQUEST_BYTES ((size_t)256 << 20)
#define POLL_MS 100

static void poll_stop(struct kl_task *task) {
    struct kl__request_runner *runner = KL_CONTAINER_OF(task, struct kl__request_runner, poll.task);
    if (*runner->stop) {
        runner->exec->cancelled = true;
    }
    kl_loop_post_later(runner->loop, &runner->poll, POLL_MS);
}

static void start_request(struct kl_task *task) {
    struct kl__request_runner *runner = KL_CONTAINER_OF(task, struct kl__request_runner, start);
    if (runner->stop != NULL) {
        poll_stop(&runner->poll.task);
    }
    kl_engine_exec(runner->engine_loop, runner->exec);
}

static void finish_request(struct kl_exec *x) {
    struct kl__request_runner *runner = x->ctx;
    if (runner->stop != NULL) {
        kl_loop_cancel(runner->loop, &runner->poll);
    }
    kl__wait_done(&runner->wait);
}

static enum kl_rc ignore_columns(struct kl_sink *sink, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    return KL_OK;
}

static enum kl_rc ignore_row(struct kl_sink *sink, const struct kl_val *values, struct kl_err *err) { return KL_OK; }
static void ignore_end(struct kl_sink *sink, uint64_t row_count) {}
static void ignore_message(struct kl_sink *sink, uint64_t row_count, struct kl_slice message) {}

struct kl_sink kl__discarding_sink(void) {
    return (struct kl_sink){.begin = ignore_columns, .row = ignore_row, .end = ignore_end, .message = ignore_message};
}

enum kl_rc kl__session_of_account(
    struct kl_engine *e, struct kl_session *s, struct kl_arena *arena, struct kl_err *err) {
    struct kl_user account;
    KL_TRY(kl_user_get(e->options.store, s->user, arena, &account, err));
    if (account.deleted_us != 0) {
        return kl_fail(err, KL_E_PERMISSION_DENIED, "account \"%.*s\" was dropped", KL_FMT(account.id));
    }
    s->role = account.role;
    s->acts_for_all = kl_user_acts_for_all(&account);
    return kl_user_claims(&account, arena, &s->claims, err);
}

bool kl__request_runner_init(struct kl__request_runner *runner, struct kl_engine *e, const _Atomic bool *stop) {
    *runner = (struct kl__request_runner){
        .loop = kl_loop_new(0), .stop = stop, .start.run = start_request, .poll.task.run = poll_stop};
    kl__wait_init(&runner->wait);
    if (runner->loop == NULL) {
        return false;
    }
    runner->engine_loop = kl_engine_loop_new(e, runner->loop);
    return kl_loop_start(runner->loop) == KL_OK;
}

void kl__request_runner_deinit(struct kl__request_runner *runner) {
    kl_loop_free(runner->loop);
    kl_engine_loop_free(runner->engine_loop);
    kl__wait_deinit(&runner->wait);
}

enum kl_rc kl__request_runner_commit(struct kl__request_runner *runner, struct kl_exec *x, struct kl_err *err) {
    struct kl_sink sink = kl__discarding_sink();
    struct kl_arena arena;
    kl_arena_init(&arena, REQUEST_BYTES);
    x->transaction |= x->commit_hook != NULL;
    x->is_server_sql = true;
    x->max_staleness_ms = -1;
    x->sink = x->sink != NULL ? x->sink : &sink;
    x->arena = &arena;
    x->done = finish_request;
    x->ctx = runner;
    runner->exec = x;
    kl_loop_post(runner->loop, &runner->start);
    kl__wait_for(&runner->wait);

    runner->exec = NULL;
    x->sink = NULL;
    x->arena = NULL;
    kl_arena_deinit(&arena);
    *err = x->err;
    return x->rc;
}

/* ---- runners that are kept between requests ---- */

static void free_runner(struct kl__request_runner *runner) {
    if (runner != NULL) {
        kl__request_runner_deinit(runner);
        free(runner);
    }
}

/* Reuse saves starting a thread and planning the statement. */
enum kl_rc kl__request_run_blocking(struct kl_engine *e, struct kl_exec *x, struct kl_err *err) {
    struct kl__request_runner *runner = NULL;
    for (size_t i = 0; runner == NULL && i < KL_LEN(e->replica->idle_runners); i++) {
        runner = atomic_exchange(&e->replica->idle_runners[i], NULL);
    }
    if (runner == NULL) {
        runner = kl_xmalloc(sizeof(*runner));
        if (!kl__request_runner_init(runner, e, &e->stopping)) {
            free_runner(runner);
            return kl_fail(err, KL_E_OVERLOADED, "the server is overloaded; try again");
        }
    }

    enum kl_rc rc = kl__request_runner_commit(runner, x, err);

    /* Insert the runner at the front. If all slots are occupied, the last runner drops out. */
    for (size_t i = 0; runner != NULL && i < KL_LEN(e->replica->idle_runners); i++) {
        runner = atomic_exchange(&e->replica->idle_runners[i], runner);
    }
    free_runner(runner);
    return rc;
}

void kl__idle_runners_free(struct kl_engine *e) {
    for (size_t i = 0; i < KL_LEN(e->replica->idle_runners); i++) {
        free_runner(atomic_exchange(&e->replica->idle_runners[i], NULL));
    }
}

static enum kl_rc serve_shared_write(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    return kl__shared_write_serve(ctx, kl__request_run_blocking, request, response, err);
}

const struct kl_peer_source kl__shared_write_service = {.kind = "shared-write", .handle = serve_shared_write};
