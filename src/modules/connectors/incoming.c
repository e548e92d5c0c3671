/* The thread of an incoming connector.
 *
 * Every commit fails unless the stored definition still has the version and position that the thread expects. A thread
 * that is still ending, or that does not know the outcome of a commit, therefore cannot apply a message twice. After an
 * error, the thread starts over from the stored position. */
#include "modules/connectors/incoming.h"
#include "modules/connectors/internal.h"

#include <poll.h>
#include <stdlib.h>

#define RESTART_MS 2000
#define STOP_POLL_MS 50

enum kl_rc kl_connector__incoming_commit(struct kl_connector__incoming *in,
    const struct kl_connector_statement *statements, size_t n, struct kl_connector_commit *commit, struct kl_err *err) {
    commit->connector = &in->connector;
    KL_TRY(in->host->sessions->commit(in->session, statements, n, commit, err));
    in->status = commit->status;
    if (commit->position != NULL) {
        free(in->position);
        in->connector.position = in->position = kl_xstrdup(commit->position);
    }
    return KL_OK;
}

void kl_connector__incoming_report(struct kl_connector__incoming *in, const char *error) {
    struct kl_connector_commit commit = {.status = in->status};
    struct kl_err ignored;
    if (error == NULL) {
        commit.status.retrying_us = 0;
    } else {
        kl_connector__copy_error(&commit.status, error);
        commit.status.retrying_us = in->status.retrying_us != 0 ? in->status.retrying_us : kl_clock_wall_us();
    }
    if (commit.status.retrying_us != in->status.retrying_us || strcmp(commit.status.error, in->status.error) != 0) {
        (void)kl_connector__incoming_commit(in, NULL, 0, &commit, &ignored);
    }
}

enum kl_rc kl_connector__incoming_fail(
    struct kl_connector__incoming *in, const char *skip_position, const struct kl_err *err) {
    struct kl_connector_commit commit = {
        .status = in->status, .state = KL_CONNECTOR_FAILED, .skip_position = skip_position};
    kl_autofree char *error = kl_xprintf("%s; fix the cause and run ALTER CONNECTOR %s RESUME%s", err->msg, in->name,
        skip_position != NULL ? ", or continue after it with SKIP" : "");
    struct kl_err ignored;
    commit.status.retrying_us = 0;
    kl_connector__copy_error(&commit.status, error);
    if (kl_connector__incoming_commit(in, NULL, 0, &commit, &ignored) == KL_OK) {
        /* The error is not logged, because it may quote a user's data. */
        kl_log_warn("connector", "connector \"%s\" has failed; see system.connectors", in->name);
        kl_connectors_refresh(in->all);
    }
    return KL_E_END;
}

/* Loads the stored position, and receives messages until an error occurs or the thread is stopped. */
static void receive(struct kl_connector__incoming *in, struct kl_arena *arena) {
    struct kl_connector *c = &in->connector;
    const struct kl_connector__kind *kind;
    struct kl_err err;
    if (kl_connector_get(in->host->store, kl_slice_str(in->name), arena, c, &err) != KL_OK || c->id != in->id ||
        c->version != in->version || kl_connector__status_get(in->host->store, in->name, &in->status, &err) != KL_OK) {
        return;
    }
    if (kl_connector__find_kind(c, &kind, &err) != KL_OK || kl_connector__unseal(in->host, c, arena, &err) != KL_OK) {
        (void)kl_connector__incoming_fail(in, NULL, &err);
        return;
    }
    enum kl_rc rc = kind->receive(in, &err);
    if (rc != KL_OK && rc != KL_E_END && rc != KL_E_SHUTTING_DOWN && !in->stopping) {
        kl_connector__incoming_report(in, err.msg);
    }
}

static void *run_thread(void *arg) {
    struct kl_connector__incoming *in = arg;
    kl_thread_name("connector-in");
    while (!in->stopping) {
        struct kl_arena arena;
        kl_arena_init(&arena, 0);
        receive(in, &arena);
        kl_arena_deinit(&arena);
        for (int waited_ms = 0; waited_ms < RESTART_MS && !in->stopping; waited_ms += STOP_POLL_MS) {
            poll(NULL, 0, STOP_POLL_MS);
        }
    }
    return NULL;
}

static void incoming_free(struct kl_connector__incoming *in) {
    if (in->session != NULL) {
        in->host->sessions->close(in->session);
    }
    free(in->name);
    free(in->position);
    free(in);
}

struct kl_connector__incoming *kl_connector__incoming_start(struct kl_connectors *all, const struct kl_connector *c) {
    struct kl_connector__incoming *in = kl_xmalloc(sizeof(*in));
    *in = (struct kl_connector__incoming){.host = &all->host,
        .all = all,
        .session = all->host.sessions->open(all->host.ctx),
        .name = kl_xstrdup(c->name),
        .id = c->id,
        .version = c->version};
    if (in->session == NULL || kl_thread_start(&in->thread, run_thread, in) != 0) {
        incoming_free(in);
        return NULL;
    }
    return in;
}

static void join_thread(struct kl_task *task) {
    struct kl_connector__incoming *in = KL_CONTAINER_OF(task, struct kl_connector__incoming, retire);
    pthread_join(in->thread, NULL);
    incoming_free(in);
}

void kl_connector__incoming_stop(struct kl_connector__incoming *in) {
    in->stopping = true;
    in->retire.run = join_thread;
    kl_connector__retire(in->all, &in->retire);
}
