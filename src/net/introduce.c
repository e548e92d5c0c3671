/* OIDC resolution: obtains the keys and the account for a user whom an identity provider has authenticated, but whom
 * this node may not know yet.
 *
 * A token is checked on the event loop, using only the keys and accounts that are already available. If a provider's
 * token fails that check, an OIDC task runs these steps and the token is checked again:
 *
 *   the provider's thread   fetches keys, or exchanges an authorization code
 *   net->provisions         creates the account or updates its email address (in a cluster, at the leader)
 *   the read barrier        waits until this node has applied that write */
#include "net/internal.h"

#include "engine/users/provision.h"

#include <stdlib.h>

#define ARENA_BYTES ((size_t)1 << 20)

static struct kl_net__introduction *introduction_of(struct kl_task *t) {
    return H2O_STRUCT_FROM_MEMBER(struct kl_net__introduction, job.done, t);
}

static void end_introduction(struct kl_task *t) {
    struct kl_net__introduction *in = introduction_of(t);
    struct kl_net__loop *l = in->loop;
    if (in->job.rc == KL_OK && !in->fresh) {
        in->job.rc = kl_engine_not_fresh(l->net->o.engine, false, &in->job.err);
    }
    if (in->done) {
        in->done(in);
    }
    kl_arena_deinit(&in->arena);
    free(in);
    kl_net__loop_release(l);
}

static void await_account(struct kl_task *t) {
    struct kl_net__introduction *in = introduction_of(t);
    if (in->job.rc != KL_OK || kl_net__loop_is_fresh(in->loop)) {
        end_introduction(t);
        return;
    }
    t->run = end_introduction;
    kl_cluster_when_read(kl_engine_cluster(in->loop->net->o.engine), in->loop->loop, t, false, &in->fresh);
}

/* Creates the account or updates its email address. If an update fails, the token is still valid, and the next request
 * tries again. Runs in net->provisions. */
static void write_account(struct kl_task *t) {
    struct kl_net__introduction *in = introduction_of(t);
    struct kl_oidc_job *job = &in->job;
    struct kl_user user;
    enum kl_rc rc = kl_oidc_new_account(&job->who, &in->arena, &user, &job->err);
    if (rc == KL_OK) {
        rc = kl_engine_provision(in->loop->net->o.engine, &user, &job->err);
    }
    job->rc = job->who.has_new_email ? KL_OK : rc;
    t->run = await_account;
    kl_loop_post(job->loop, t);
}

/* Returns true if the account of the verified identity has to be created, or has an outdated email address. */
static bool needs_write(struct kl_net__introduction *in) {
    const struct kl_net_options *o = &in->loop->net->o;
    struct kl_oidc_identity *who = &in->job.who;
    struct kl_user user;
    struct kl_err ignored;
    if (kl_user_get(o->store, who->token.subject, &in->arena, &user, NULL) == KL_E_NOT_FOUND) {
        return o->auto_provision;
    }
    return kl_oidc_account(o->tokens, o->store, who, &in->arena, &ignored) == KL_OK && who->has_new_email;
}

static void look_for_account(struct kl_task *t) {
    struct kl_net__introduction *in = introduction_of(t);
    struct kl_oidc_job *job = &in->job;
    if (job->rc == KL_OK && job->who.token.subject.len > 0 && needs_write(in)) {
        t->run = write_account;
        enum kl_rc rc = kl_pool_post(in->loop->net->provisions, t);
        if (rc == KL_OK) {
            return;
        }
        if (!job->who.has_new_email) {
            job->rc = kl_fail(&job->err, rc, "too many new accounts are waiting to be created; try again");
        }
    }
    end_introduction(t);
}

struct kl_net__introduction *kl_net__introduction_new(
    struct kl_net__loop *l, void (*done)(struct kl_net__introduction *in), void *ctx) {
    struct kl_net__introduction *in = kl_xcalloc(1, sizeof *in);
    kl_arena_init(&in->arena, ARENA_BYTES);
    in->job = (struct kl_oidc_job){.done.run = look_for_account, .loop = l->loop, .arena = &in->arena};
    in->loop = l;
    in->fresh = true;
    in->done = done;
    in->ctx = ctx;
    kl_net__loop_hold(l);
    return in;
}

void kl_net__introduce(
    struct kl_net__loop *l, struct kl_slice token, void (*done)(struct kl_net__introduction *in), void *ctx) {
    struct kl_net__introduction *in = kl_net__introduction_new(l, done, ctx);
    /* a token that is too long for the arena becomes empty, and is then rejected */
    in->job.token = kl_arena_dup(&in->arena, token);
    in->job.token.len = in->job.token.ptr ? token.len : 0;
    kl_oidc_verify_later(l->net->o.oidc, &in->job);
}

/* ---- for HTTP requests ---- */

/* Continues the request after its OIDC task. A node that awaits a snapshot transfer cannot have the account, so it
 * continues even after an error, and the request is then forwarded. */
static void resume_request(struct kl_net__introduction *in) {
    struct kl_net__request *r = in->ctx;
    if (!kl_net__request_release(r) || !kl_net__serving(r)) {
        return;
    }
    if (in->job.rc == KL_OK || kl_net__is_filling(r->loop->net)) {
        r->introduced(r);
    } else {
        kl_net__respond_failure(r, in->job.rc, &in->job.err);
    }
}

bool kl_net__introduce_request(
    struct kl_net__request *r, struct kl_slice token, void (*next)(struct kl_net__request *r)) {
    if (r->introduced || !kl_oidc_is_foreign(r->loop->net->o.oidc, token)) {
        return false;
    }
    if (kl_net__serving(r)) {
        r->introduced = next;
        kl_net__request_hold(r);
        kl_net__introduce(r->loop, token, resume_request, r);
    }
    return true;
}
