/* A transaction is an ordinary request, so constraints, triggers, quotas and history apply to it. */
#include "engine/connector_session.h"
#include "engine/request_runner.h"
#include "modules/topics/connectors.h"
#include "request/connector_hook.h"
#include "storage/writer/pool.h"

#include <stdlib.h>

struct kl_connector_session {
    struct kl__request_runner runner;
    /* The current transaction, which uses `cmd` if it has no statements. */
    struct kl__connector_hook hook;
    struct kl__cmd cmd;
};

static enum kl_rc apply_command(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *shard) {
    return kl__connector_apply(w, KL_CONTAINER_OF(c, struct kl_connector_session, cmd)->hook.commit, &c->err);
}

static void finish_command(struct kl_task *task) {
    kl__wait_done(&KL_CONTAINER_OF(task, struct kl_connector_session, cmd.task)->runner.wait);
}

/* Implements kl_connector_session_ops.commit. */
static enum kl_rc commit_transaction(struct kl_connector_session *s, const struct kl_connector_statement *statements,
    size_t n, const struct kl_connector_commit *commit, struct kl_err *err) {
    s->hook = kl__connector_hook(commit);
    if (n == 0) {
        s->cmd = (struct kl__cmd){.engine = s->runner.engine_loop->engine,
            .shard = KL_SHARD_META,
            .reads_batch = true,
            .apply = apply_command,
            .finish = finish_command};
        kl__cmd_post_always(&s->cmd);
        kl__wait_for(&s->runner.wait);
        *err = s->cmd.err;
        return s->cmd.rc;
    }

    kl_autofree struct kl_exec_part *parts = kl_xcalloc(n, sizeof(*parts));
    for (size_t i = 0; i < n; i++) {
        parts[i] = (struct kl_exec_part){statements[i].sql, statements[i].params, statements[i].n_params};
    }
    const struct kl_slice name = kl_slice_str(commit->connector->name);
    struct kl_exec request = {.session = {.user = KL_S("root"),
                                  .role = KL_ROLE_SYSTEM,
                                  .ns = kl_connector_namespace(name),
                                  .request_id = name},
        .parts = parts,
        .n_parts = n,
        .commit_hook = &s->hook.hook};
    return kl__request_runner_commit(&s->runner, &request, err);
}

static void close_session(struct kl_connector_session *s) {
    kl__request_runner_deinit(&s->runner);
    free(s);
}

static struct kl_connector_session *open_session(void *engine) {
    struct kl_connector_session *s = kl_xcalloc(1, sizeof(*s));
    if (!kl__request_runner_init(&s->runner, engine, NULL)) {
        close_session(s);
        return NULL;
    }
    return s;
}

const struct kl_connector_session_ops kl__connector_session_ops = {open_session, commit_transaction, close_session};
