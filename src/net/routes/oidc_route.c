/* /v1/api/auth/authorize and /v1/api/auth/exchange: login through an identity provider with the authorization code
 * flow. Like a password login, it results in tokens issued by this server. */
#include "net/routes/routes.h"

#define BODY_MAX 16384

/* Releases the request after its OIDC job. Returns false if the client has disconnected or an error response has been
 * sent. */
static bool resume_request(struct kl_net__request *r, const struct kl_oidc_job *job) {
    if (!kl_net__request_release(r) || !kl_net__check_serving(r)) {
        return false;
    }
    if (job->rc != KL_OK) {
        kl_net__respond_failure(r, job->rc, &job->err);
    }
    return job->rc == KL_OK;
}

static void respond_authorize_url(struct kl_net__oidc_task *in) {
    struct kl_net__request *r = in->ctx;
    if (resume_request(r, &in->job)) {
        kl_msg_put_authorize_response(&r->out, &(struct kl_msg_authorize_response){.url = in->job.url});
        kl_net__respond_json(r, 200);
    }
}

void kl_net__auth_authorize(struct kl_net__request *r) {
    struct kl_msg_authorize_request m;
    if (!kl_net__read_login(r, BODY_MAX, kl_msg_shape_authorize_request(), &m)) {
        return;
    }
    struct kl_oidc_job *job = &kl_net__oidc_task_new(r->loop, respond_authorize_url, r)->job;
    job->provider = m.provider;
    job->redirect_uri = m.redirect_uri;
    job->state = m.state;
    job->challenge = m.code_challenge;
    kl_net__request_hold(r);
    kl_oidc_authorize(r->loop->net->options.oidc, job);
}

static void log_in_verified(struct kl_net__oidc_task *in) {
    struct kl_net__request *r = in->ctx;
    const struct kl_net_options *o = &r->loop->net->options;
    struct kl_oidc_job *job = &in->job;
    if (job->rc == KL_OK) {
        job->rc = kl_oidc_account(o->tokens, o->store, &job->identity, &in->arena, &job->err);
    }
    if (resume_request(r, job)) {
        kl_net__auth(r)->op = (struct kl_auth_op){.kind = KL_AUTH_LOGIN,
            .user = kl_arena_dup(&r->arena, job->identity.token.subject),
            .verified = &job->identity.token,
            .proof = "by an identity provider"};
        kl_net__submit_auth(r, &kl_net__auth(r)->op);
    }
}

void kl_net__auth_exchange(struct kl_net__request *r) {
    struct kl_msg_exchange_request m;
    if (!kl_net__read_login(r, BODY_MAX, kl_msg_shape_exchange_request(), &m)) {
        return;
    }
    struct kl_oidc_job *job = &kl_net__oidc_task_new(r->loop, log_in_verified, r)->job;
    job->provider = m.provider;
    job->redirect_uri = m.redirect_uri;
    job->code = m.code;
    job->verifier = m.code_verifier;
    job->issuer = m.iss;
    kl_net__request_hold(r);
    kl_oidc_exchange(r->loop->net->options.oidc, job);
}
