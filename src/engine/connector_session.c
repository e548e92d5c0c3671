/* Implements connector_session.h. A transaction is an ordinary request, so constraints, triggers, quotas and history
 * apply to it. Each session has its own event loop, for which the connector's thread waits. */
#include "engine/connector_session.h"
#include "engine/request/connector_hook.h"
#include "engine/topics/connectors.h"

#include <stdlib.h>

#define REQUEST_BYTES ((size_t)256 << 20)

struct kl_connector_session {
    struct kl_loop *loop;
    struct kl_engine_loop *engine_loop;
    struct kl__wait wait;
    /* The current transaction, which uses `cmd` if it has no statements. */
    struct kl__connector_hook hook;
    struct kl__cmd cmd;
    struct kl_task start;
    struct kl_exec exec;
};

static enum kl_rc apply_command(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *shard) {
    return kl__connector_apply(w, KL_CONTAINER_OF(c, struct kl_connector_session, cmd)->hook.commit, &c->err);
}

static void finish_command(struct kl_task *task) {
    kl__wait_done(&KL_CONTAINER_OF(task, struct kl_connector_session, cmd.task)->wait);
}

static void start_request(struct kl_task *task) {
    struct kl_connector_session *s = KL_CONTAINER_OF(task, struct kl_connector_session, start);
    kl_engine_exec(s->engine_loop, &s->exec);
}

static void finish_request(struct kl_exec *x) { kl__wait_done(x->ctx); }

static void ignore_message(struct kl_sink *sink, uint64_t row_count, struct kl_slice message) {}

/* Implements kl_connector_session_ops.commit. */
static enum kl_rc commit_transaction(struct kl_connector_session *s, const struct kl_connector_statement *statements,
    size_t n, const struct kl_connector_commit *commit, struct kl_err *err) {
    s->hook = kl__connector_hook(commit);
    if (n == 0) {
        s->cmd = (struct kl__cmd){.engine = s->engine_loop->engine,
            .shard = KL_SHARD_META,
            .reads_batch = true,
            .apply = apply_command,
            .finish = finish_command};
        kl__cmd_post_always(&s->cmd);
        kl__wait_for(&s->wait);
        *err = s->cmd.err;
        return s->cmd.rc;
    }

    kl_autofree struct kl_exec_part *parts = kl_xcalloc(n, sizeof(*parts));
    for (size_t i = 0; i < n; i++) {
        parts[i] = (struct kl_exec_part){statements[i].sql, statements[i].params, statements[i].n_params};
    }
    const struct kl_slice name = kl_slice_str(commit->connector->name);
    struct kl_sink sink = {.message = ignore_message}; /* the statements return no rows */
    struct kl_arena arena;
    kl_arena_init(&arena, REQUEST_BYTES);
    s->exec = (struct kl_exec){.session = {.user = KL_S("root"),
                                   .role = KL_ROLE_SYSTEM,
                                   .ns = kl_connector_namespace(name),
                                   .request_id = name},
        .parts = parts,
        .n_parts = n,
        .transaction = true,
        .commit_hook = &s->hook.hook,
        .max_staleness_ms = -1,
        .sink = &sink,
        .arena = &arena,
        .done = finish_request,
        .ctx = &s->wait};
    s->start.run = start_request;
    kl_loop_post(s->loop, &s->start);
    kl__wait_for(&s->wait);
    kl_arena_deinit(&arena);
    *err = s->exec.err;
    return s->exec.rc;
}

static void close_session(struct kl_connector_session *s) {
    kl_loop_free(s->loop);
    kl_engine_loop_free(s->engine_loop);
    kl__wait_deinit(&s->wait);
    free(s);
}

static struct kl_connector_session *open_session(void *engine) {
    struct kl_connector_session *s = kl_xcalloc(1, sizeof(*s));
    kl__wait_init(&s->wait);
    s->loop = kl_loop_new(0);
    if (s->loop != NULL) {
        s->engine_loop = kl_engine_loop_new(engine, s->loop);
    }
    if (s->loop == NULL || kl_loop_start(s->loop) != KL_OK) {
        close_session(s);
        return NULL;
    }
    return s;
}

const struct kl_connector_session_ops kl__connector_session_ops = {open_session, commit_transaction, close_session};
