/* OIDC resolution: obtains the keys and the account for a user whom an identity provider has authenticated, but whom
 * this node may not know yet.
 *
 * A token is checked on the event loop, using only the keys and accounts that are already available. If a provider's
 * token fails that check, an OIDC task runs these steps and the token is checked again:
 *
 *   the provider's thread   fetches keys, or exchanges an authorization code
 *   net->provisions         creates the account or updates its email address (in a cluster, at the leader)
 *   the read barrier        waits until this node has applied that write */
#include "net/core/internal.h"

#include "modules/users/provision.h"
#include "oidc/former_accounts.h"
#include "oidc/link.h"
#include "storage/writer/read_barrier.h"

#include <stdlib.h>

#define ARENA_BYTES ((size_t)1 << 20)

static struct kl_net__oidc_task *oidc_task_of(struct kl_task *t) {
    return KL_CONTAINER_OF(t, struct kl_net__oidc_task, job.done);
}

static void finish_task(struct kl_task *t) {
    struct kl_net__oidc_task *in = oidc_task_of(t);
    struct kl_net__loop *l = in->loop;
    KL_ASSERT_ON_LOOP(l->loop);
    if (in->job.rc == KL_OK && !in->caught_up) {
        in->job.rc = kl_engine_read_barrier_error(l->net->options.engine, false, &in->job.err);
    }
    if (in->done) {
        in->done(in);
    }
    kl_arena_deinit(&in->arena);
    free(in);
    kl_net__loop_release(l);
}

static void await_account(struct kl_task *t) {
    struct kl_net__oidc_task *in = oidc_task_of(t);
    if (in->job.rc != KL_OK || kl_net__loop_is_caught_up(in->loop)) {
        finish_task(t);
        return;
    }
    t->run = finish_task;
    kl_engine_read_barrier(in->loop->engine, t, false, &in->caught_up);
}

/* Creates the account or updates its email address. If an update fails, the token is still valid, and the next request
 * tries again. Runs in net->provisions. */
static void write_account(struct kl_task *t) {
    struct kl_net__oidc_task *in = oidc_task_of(t);
    struct kl_oidc_job *job = &in->job;
    struct kl_user user;
    enum kl_rc rc = kl_oidc_new_account(&job->identity, &in->arena, &user, &job->err);
    if (rc == KL_OK && !job->identity.has_new_email) {
        rc = kl_oidc_check_former_accounts(in->loop->net->options.oidc, in->loop->net->options.store, job);
    }
    if (rc == KL_OK && job->wants_profile) {
        rc = kl_oidc_add_profile(job, &user);
    }
    if (rc == KL_OK) {
        rc = kl_engine_provision(in->loop->net->options.engine, &user, &job->err);
    }
    job->rc = job->identity.has_new_email ? KL_OK : rc;
    t->run = await_account;
    kl_loop_post(job->loop, t);
}

/* Returns true if the account of the verified identity has to be created, or has an outdated email address. */
static bool needs_write(struct kl_net__oidc_task *in) {
    const struct kl_net_options *o = &in->loop->net->options;
    struct kl_oidc_identity identity = in->job.identity; /* a link may replace the account ID, but may not last */
    struct kl_user user;
    struct kl_err ignored = {0};
    if (kl_oidc_linked_account(o->store, &identity, &in->arena, &user, &ignored) != KL_E_NOT_FOUND) {
        return false;
    }
    if (kl_user_get(o->store, identity.token.subject, &in->arena, &user, NULL) == KL_E_NOT_FOUND) {
        return o->auto_provision;
    }
    in->job.identity.has_new_email =
        kl_oidc_account(o->tokens, o->store, &identity, &in->arena, &ignored) == KL_OK && identity.has_new_email;
    return in->job.identity.has_new_email;
}

static void check_account(struct kl_task *t) {
    struct kl_net__oidc_task *in = oidc_task_of(t);
    struct kl_oidc_job *job = &in->job;
    if (job->rc == KL_OK && job->identity.token.subject.len > 0 && needs_write(in)) {
        t->run = write_account;
        enum kl_rc rc = kl_pool_post(in->loop->net->provisions, t);
        if (rc == KL_OK) {
            return;
        }
        if (!job->identity.has_new_email) {
            job->rc = kl_fail(&job->err, rc, "too many new accounts are waiting to be created; try again");
        }
    }
    finish_task(t);
}

struct kl_net__oidc_task *kl_net__oidc_task_new(
    struct kl_net__loop *l, void (*done)(struct kl_net__oidc_task *in), void *ctx) {
    struct kl_net__oidc_task *in = kl_xcalloc(1, sizeof *in);
    kl_arena_init(&in->arena, ARENA_BYTES);
    in->job = (struct kl_oidc_job){.done.run = check_account, .loop = l->loop, .arena = &in->arena};
    in->loop = l;
    in->caught_up = true;
    in->done = done;
    in->ctx = ctx;
    kl_net__loop_hold(l);
    return in;
}

void kl_net__oidc_resolve(
    struct kl_net__loop *l, struct kl_slice token, void (*done)(struct kl_net__oidc_task *in), void *ctx) {
    struct kl_net__oidc_task *in = kl_net__oidc_task_new(l, done, ctx);
    /* a token that is too long for the arena becomes empty, and is then rejected */
    in->job.token = kl_arena_dup(&in->arena, token);
    in->job.token.len = in->job.token.ptr ? token.len : 0;
    kl_oidc_verify_async(l->net->options.oidc, &in->job);
}

/* ---- for HTTP requests ---- */

/* Continues the request after its OIDC task. On a node that awaits a snapshot transfer, the request continues even
 * after an error, because the node cannot have the account yet and will forward the request. */
static void resume_request(struct kl_net__oidc_task *in) {
    struct kl_net__request *r = in->ctx;
    if (!kl_net__request_release(r) || !kl_net__check_serving(r)) {
        return;
    }
    if (in->job.rc == KL_OK || kl_net__awaits_snapshot(r->loop->net)) {
        r->resume(r);
    } else {
        kl_net__respond_failure(r, in->job.rc, &in->job.err);
    }
}

bool kl_net__oidc_resolve_request(
    struct kl_net__request *r, struct kl_slice token, void (*next)(struct kl_net__request *r)) {
    if (r->credentials.is_resolved || !kl_oidc_is_provider_token(r->loop->net->options.oidc, token)) {
        return false;
    }
    if (kl_net__check_serving(r)) {
        r->credentials.is_resolved = true;
        r->resume = next;
        kl_net__request_hold(r);
        kl_net__oidc_resolve(r->loop, token, resume_request, r);
    }
    return true;
}
