/* KILL SESSION: ends a login, including all of its tokens and connections. A session ID does not identify its user, so
 * the query pool searches for the login first. The metadata writer then revokes it. */
#include "ddl/ddl_internal.h"

struct session_search {
    struct kl_slice id;
    struct kl_arena *arena;
    struct kl_token_claims found; /* claims of the matching login; the subject is empty until one is found */
};

static enum kl_rc match_login(void *ctx, const struct kl_login *l) {
    struct session_search *x = ctx;
    char buffer[2 * sizeof l->grant.session + 1];
    struct kl_buf id = kl_buf_on(buffer, sizeof buffer);
    kl_hex_encode(&id, kl_slice(l->grant.session, sizeof l->grant.session));
    if (!kl_slice_eq(kl_buf_view(&id), x->id)) {
        return KL_OK;
    }
    x->found.subject = kl_arena_dup(x->arena, l->user);
    x->found.expires_s = l->expires_us / 1000000;
    memcpy(x->found.session, id.data, id.len);
    return KL_E_END;
}

static enum kl_rc end_session(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_token_claims *session = d->ctx;
    (void)err;
    kl_tokens_revoke(d->run->engine->options.tokens, d->change.batch, session);
    kl__ddl_set_message(d, "Session killed: %s", session->session);
    const char *details = kl_arena_printf(d->run->request->arena, "of user '%.*s'", KL_FMT(session->subject));
    return kl__ddl_audit(d, details ? details : "");
}

void kl__ddl_kill_session(struct kl__ddl *d) {
    const struct kl_session *s = &d->stmt->session;
    struct kl_slice id = d->stmt->bound.plan->name, user = d->stmt->bound.plan->text;
    struct session_search *x = KL_ARENA_NEW(d->run->request->arena, struct session_search);
    struct kl_err *err = d->run->err;
    if (x == NULL) {
        kl__ddl_finish(d, kl_fail_memory(err));
        return;
    }

    *x = (struct session_search){.id = id, .arena = d->run->request->arena};
    enum kl_rc rc = KL_OK;
    if (kl_role_is_admin(s->role)) {
        rc = kl_login_each(d->run->engine->options.tokens, user, match_login, x, err);
    } else if (user.len == 0 || kl_slice_eq(user, s->user)) {
        rc = kl_login_each(d->run->engine->options.tokens, s->user, match_login, x, err);
    }
    if (rc == KL_OK) {
        rc = kl_fail(err, KL_E_NOT_FOUND, "session \"%.*s\" not found", KL_FMT(id));
    }
    if (rc != KL_E_END) {
        kl__ddl_finish(d, rc);
        return;
    }

    d->ctx = &x->found;
    kl__ddl_to_writer(d, end_session);
}
