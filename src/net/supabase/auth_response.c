/* The responses of /auth/v1: errors, users, sessions, redirects and settings. Typed clients fail if a field is
 * missing. */
#include "auth/supabase.h"
#include "base/redirect.h"
#include "catalog/account_table.h"
#include "net/core/routing.h"
#include "net/supabase/auth.h"

#include <openssl/crypto.h>
#include <stdio.h>

/* ---- redirects ---- */

static void add_location(struct kl_net__request *r, struct kl_slice query, struct kl_slice fragment) {
    kl_auto_buf url = {0};
    kl_redirect_put(kl_net__account(r)->redirect_to, query, fragment, &url);
    kl_net__add_header(r, "location", kl_buf_view(&url));
}

void kl_net__account_redirect(struct kl_net__request *r, struct kl_slice query, struct kl_slice fragment) {
    add_location(r, query, fragment);
    kl_net__respond(r, 303, "text/plain");
}

/* ---- errors ---- */

static const char *default_code(int status, enum kl_rc rc) {
    if (status == 401) {
        return rc == KL_E_MISSING_AUTHORIZATION ? "no_authorization" : "bad_jwt";
    }
    if (status == 429) {
        return "over_request_rate_limit";
    }
    return status >= 500 ? "unexpected_failure" : "validation_failed";
}

static const char *weakness_of(enum kl_err_mark mark) {
    if (mark == KL_MARK_PASSWORD_COMMON) {
        return "pwned";
    }
    return mark == KL_MARK_PASSWORD_LENGTH ? "length" : "characters";
}

int kl_net__account_put_error(struct kl_net__request *r, int status, const struct kl_err *err) {
    const struct kl_net__account *a = kl_net__account(r);
    /* A client discards its session if a refresh fails with a 4xx status, and some do so for any status but 503. */
    bool is_refresh = kl_slice_eq_str(kl_query_get(r->query, "grant_type"), "refresh_token");
    bool is_temporary = status > 500 || (status != 401 && kl_rc_retryable(err->rc)) || err->rc == KL_E_NOT_LEADER ||
                        err->rc == KL_E_TIMEOUT || err->rc == KL_E_CANCELLED || err->rc == KL_E_NOMEM;
    if (status == 429 ? is_refresh : is_temporary || (is_refresh && status == 500)) {
        status = 503;
    }

    const char *code = a->error_code != NULL ? a->error_code : default_code(status, err->rc);
    kl_buf_printf(&r->out, "{\"code\":%d,\"error_code\":\"%s\",\"msg\":", status, code);
    kl_json_str(&r->out, kl_slice_str(err->msg));
    if (strcmp(code, "weak_password") == 0) {
        kl_buf_printf(&r->out, ",\"weak_password\":{\"reasons\":[\"%s\"]}", weakness_of(a->error_mark));
    }
    kl_buf_putc(&r->out, '}');
    if (a->redirect_to.len == 0 || status == 503) {
        return status;
    }

    /* The flow of a used link is unknown. Servers read the query, and older clients only the fragment. */
    kl_auto_buf fields = {0};
    kl_buf_printf(
        &fields, "error=%s&error_code=%s&error_description=", status < 500 ? "access_denied" : "server_error", code);
    kl_percent_encode(&fields, kl_slice_str(err->msg), "");
    add_location(r, kl_buf_view(&fields), kl_buf_view(&fields));
    return 303;
}

bool kl_net__account_reject(struct kl_net__request *r, int status, const char *code, const char *fmt, ...) {
    char text[400];
    va_list ap;
    va_start(ap, fmt);
    vsnprintf(text, sizeof(text), fmt, ap);
    va_end(ap);
    kl_net__account(r)->error_code = code;
    kl_net__respond_error(r, status, code, kl_utf8_valid(kl_slice_str(text)) ? text : "invalid request");
    return false;
}

bool kl_net__account_check(struct kl_net__request *r, enum kl_rc rc) {
    if (rc != KL_OK) {
        kl_net__respond_failure(r, rc, &r->exec.err);
    }
    return rc == KL_OK;
}

bool kl_net__account_resume(struct kl_signup_op *op) {
    /* The first matching entry applies. A kind of -1 matches every operation. */
    static const struct {
        const char *native;
        int kind, status;
        const char *code;
    } errors[] = {
        {"weak_password", -1, 422, "weak_password"},
        {"user_exists", KL_SIGNUP_EMAIL, 422, "user_already_exists"},
        {"user_exists", -1, 422, "email_exists"},
        {"invalid_token", KL_SIGNUP_EXCHANGE, 404, "flow_state_not_found"},
        {"invalid_token", -1, 403, "otp_expired"},
        {"forbidden", KL_SIGNUP_ANONYMOUS, 422, "anonymous_provider_disabled"},
        {"forbidden", KL_SIGNUP_EMAIL, 422, "signup_disabled"},
        {"signup_rejected", -1, 500, "unexpected_failure"},
    };
    struct kl_net__request *r = op->ctx;
    if (op->password.len > 0) {
        OPENSSL_cleanse((char *)op->password.ptr, op->password.len);
    }
    if (!kl_net__request_release(r)) {
        return false;
    }
    if (op->rc == KL_OK) {
        return kl_net__check_serving(r);
    }
    for (size_t i = 0; op->code != NULL && i < KL_LEN(errors); i++) {
        if (strcmp(op->code, errors[i].native) == 0 && (errors[i].kind < 0 || errors[i].kind == (int)op->kind)) {
            kl_net__count_error(r, op->rc);
            kl_net__account(r)->error_mark = op->err.mark;
            return kl_net__account_reject(r, errors[i].status, errors[i].code, "%s", op->err.msg);
        }
    }
    kl_net__respond_failure(r, op->rc, &op->err);
    return false;
}

/* ---- users ---- */

bool kl_net__account_is_visible(const struct kl_user *u) {
    return u->role == KL_ROLE_USER && u->deleted_us == 0 && kl_account_id_is_uuid(u->id);
}

bool kl_net__account_find(struct kl_net__request *r, struct kl_slice id, struct kl_user *ret) {
    enum kl_rc rc = kl_account_id_is_uuid(id)
                        ? kl_user_get(r->loop->net->options.store, id, &r->arena, ret, &r->exec.err)
                        : KL_E_NOT_FOUND;
    if (rc == KL_E_NOT_FOUND || (rc == KL_OK && !kl_net__account_is_visible(ret))) {
        kl_net__account_reject(r, 404, "user_not_found", "there is no account with this UUID and the role user");
        return false;
    }
    return kl_net__account_check(r, rc);
}

static void put_text(struct kl_buf *out, const char *name, struct kl_slice value) {
    kl_buf_printf(out, ",\"%s\":", name);
    kl_json_str(out, value);
}

/* Appends a timestamp member, unless the time is 0. */
static void put_time(struct kl_buf *out, const char *name, int64_t us) {
    if (us != 0) {
        kl_buf_printf(out, ",\"%s\":\"", name);
        kl_rfc3339(out, us);
        kl_buf_putc(out, '"');
    }
}

static void put_object(struct kl_buf *out, const char *name, struct kl_slice json) {
    kl_buf_printf(out, ",\"%s\":", name);
    kl_buf_slice(out, kl_json_kind(json) == KL_JSON_OBJECT ? json : KL_S("{}"));
}

/* Appends the only identity of an account that is not anonymous. */
static void put_identity(struct kl_net__request *r, const struct kl_user *u, bool is_confirmed) {
    struct kl_buf *out = &r->out;
    struct kl_slice provider = KL_S("email"), subject = u->id;
    if (u->auth_type == KL_AUTH_OAUTH) {
        provider = kl_json_text(u->app_metadata, "provider", &r->arena);
        subject = kl_json_text(u->auth_data, "subject", &r->arena);
    }
    kl_buf_printf(out, "{\"identity_id\":\"%.*s\"", KL_FMT(u->id));
    put_text(out, "id", subject);
    put_text(out, "user_id", u->id);
    put_text(out, "provider", provider);
    put_text(out, "email", u->email);
    put_time(out, "created_at", u->created_us);
    put_time(out, "updated_at", u->updated_us);
    put_time(out, "last_sign_in_at", KL_MAX(u->last_login_us, u->created_us));
    kl_buf_printf(
        out, ",\"identity_data\":{\"email_verified\":%s", is_confirmed && u->email.len > 0 ? "true" : "false");
    put_text(out, "sub", subject);
    put_text(out, "email", u->email);
    kl_buf_puts(out, "}}");
}

void kl_net__account_put_user(struct kl_net__request *r, const struct kl_user *u, bool is_confirmed) {
    struct kl_buf *out = &r->out;
    const struct kl_slice new_email = kl_net__account(r)->new_email;
    bool is_anonymous = u->auth_type == KL_AUTH_ANONYMOUS;
    kl_buf_printf(out, "{\"id\":\"%.*s\",\"aud\":\"authenticated\",\"role\":\"authenticated\"", KL_FMT(u->id));
    put_text(out, "email", u->email);
    put_text(out, "phone", KL_S(""));
    if (new_email.len > 0 && !kl_slice_ieq(new_email, u->email)) {
        put_text(out, "new_email", new_email);
    }
    put_object(out, "app_metadata", u->app_metadata);
    put_object(out, "user_metadata", u->user_metadata);

    if (!is_confirmed) {
        put_time(out, "confirmation_sent_at", u->created_us);
    } else if (u->email.len > 0) {
        put_time(out, "email_confirmed_at", u->created_us);
        put_time(out, "confirmed_at", u->created_us);
    }
    put_time(out, "created_at", u->created_us);
    put_time(out, "updated_at", u->updated_us);
    put_time(out, "last_sign_in_at", u->last_login_us);

    kl_buf_printf(out, ",\"is_anonymous\":%s,\"identities\":[", is_anonymous ? "true" : "false");
    if (!is_anonymous) {
        put_identity(r, u, is_confirmed);
    }
    kl_buf_puts(out, "]}");
}

void kl_net__account_respond_user(struct kl_net__request *r) {
    struct kl_user u;
    if (kl_net__account_find(r, kl_net__account(r)->user, &u)) {
        kl_net__account_put_user(r, &u, true);
        kl_net__respond_json(r, 200);
    }
}

/* ---- the server ---- */

void kl_net__account_health(struct kl_net__request *r) {
    if (kl_net__check_serving(r)) {
        kl_buf_printf(
            &r->out, "{\"version\":\"%s\",\"name\":\"KalamDB\",\"description\":\"Authentication API\"}", KL_VERSION);
        kl_net__respond_json(r, 200);
    }
}

static const char *json_bool(bool value) { return value ? "true" : "false"; }

void kl_net__account_settings(struct kl_net__request *r) {
    const struct kl_signup_options *o = &kl_net__engine(r)->options.signup;
    const struct kl_oidc_provider *p;
    kl_buf_puts(&r->out, "{\"external\":{");
    for (size_t i = 0; (p = kl_oidc_provider_at(r->loop->net->options.oidc, i)) != NULL; i++) {
        if (p->uuid_ids && !kl_net__account_is_listed(kl_slice_str(p->name), "anonymous_users,email,phone")) {
            kl_json_str(&r->out, kl_slice_str(p->name));
            kl_buf_puts(&r->out, ":true,");
        }
    }
    kl_buf_printf(&r->out,
        "\"anonymous_users\":%s,\"email\":true,\"phone\":false},\"disable_signup\":%s,\"mailer_autoconfirm\":%s,"
        "\"phone_autoconfirm\":false,\"sms_provider\":\"\",\"saml_enabled\":false}",
        json_bool(o->allow_anonymous), json_bool(!o->allow_signup), json_bool(!o->confirm_email));
    kl_net__respond_json(r, 200);
}

/* ---- sessions ---- */

void kl_net__account_respond_session(struct kl_net__request *r) {
    const struct kl_net__account *a = kl_net__account(r);
    struct kl_tokens *tokens = r->loop->net->options.tokens;
    struct kl_token_claims claims;
    struct kl_user u; /* read again, because the login's triggers may have changed the metadata */
    kl_auto_buf access = {0};
    if (!kl_net__account_find(r, a->auth.record.id, &u) ||
        !kl_net__account_check(r, kl_tokens_verify(tokens, a->auth.access, &r->arena, &claims, &r->exec.err)) ||
        !kl_net__account_check(r, kl_tokens_add_profile(tokens, &claims, &u, &access))) {
        return;
    }

    long long expires_at = claims.expires_s, expires_in = expires_at - kl_clock_wall_us() / KL_US_PER_SEC;
    if (a->redirect_to.len > 0) {
        kl_auto_buf fields = {0};
        kl_buf_printf(&fields, "access_token=%.*s&expires_at=%lld&expires_in=%lld&refresh_token=%.*s&token_type=bearer",
            KL_FMT(kl_buf_view(&access)), expires_at, expires_in, KL_FMT(a->auth.refresh));
        if (a->link_type.len > 0) {
            kl_buf_printf(&fields, "&type=%.*s", KL_FMT(a->link_type));
        }
        kl_net__account_redirect(r, KL_SLICE_NONE, kl_buf_view(&fields));
        return;
    }
    kl_buf_printf(
        &r->out, "{\"token_type\":\"bearer\",\"expires_in\":%lld,\"expires_at\":%lld", expires_in, expires_at);
    put_text(&r->out, "access_token", kl_buf_view(&access));
    put_text(&r->out, "refresh_token", a->auth.refresh);
    kl_buf_puts(&r->out, ",\"user\":");
    kl_net__account_put_user(r, &u, true);
    kl_buf_putc(&r->out, '}');
    kl_net__respond_json(r, 200);
}
