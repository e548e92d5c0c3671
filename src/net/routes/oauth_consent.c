/* The consent page (consent.html), on which a user signs in and authorizes a client, and the handler of its form.
 *
 * The form carries the client's original request, which is validated again. The password is the only credential and
 * cookies are ignored, so another site gains nothing by posting the form. Any client can register any redirect_uri. An
 * invalid request therefore ends on this server's page, and the browser is redirected only after the user has made a
 * choice. */
#include "auth/agent.h"
#include "net/core/oauth.h"
#include "net/core/page.h"

#include <openssl/crypto.h>
#include <stdio.h>

#define QUERY_MAX 4096
#define BODY_MAX 16384
#define CODE_S 60

KL_NET__BUILT_IN(kl_net__consent_page, KL_CONSENT_PAGE);

/* The optional scopes, each with the name of its checkbox and of the template variable that checks the box. */
static const struct {
    enum kl_agent_scope scope;
    const char *box, *ticked;
} choices[] = {{KL_AGENT_WRITE, "write", "write_ticked"}, {KL_AGENT_WRITE_SHARED, "shared", "shared_ticked"},
    {KL_AGENT_DEFINE, "define", "define_ticked"}, {KL_AGENT_TOPIC, "topic", "topic_ticked"}};

/* A client's authorization request, and what the user has entered so far. */
struct consent {
    struct kl_auth_op login;
    struct kl_net__request *request;
    struct kl_slice query, client_id, uri, state, challenge;
    struct kl_oauth_client client;
    struct kl_redirect redirect;
    unsigned requested, chosen; /* scopes that the client requested, and those that the user selected */
    struct kl_slice user;       /* user name or email address as entered in the form */
};

/* Parses a space-separated list of scopes. Unknown names are ignored, because some clients always send scopes of other
 * servers. The result always includes read, and defaults to read and write. */
static unsigned read_scopes(struct kl_slice text) {
    unsigned all = 0, one;
    while (text.len > 0) {
        const char *blank = memchr(text.ptr, ' ', text.len);
        size_t n = blank != NULL ? (size_t)(blank - text.ptr) : text.len;
        char with_read[32];
        snprintf(with_read, sizeof(with_read), "read %.*s", (int)n, text.ptr);
        all |= n > 0 && kl_agent_scopes_parse(kl_slice_str(with_read), &one, NULL) == KL_OK ? one : 0;
        text = kl_slice_from(text, n + (blank != NULL));
    }
    return KL_AGENT_READ | (all != 0 ? all : KL_AGENT_WRITE);
}

/* Parses and validates the query string of an authorization request into *a. */
static enum kl_rc read_request(
    struct kl_net__request *r, struct kl_slice query, struct consent *a, struct kl_err *err) {
    const struct kl_oauth_keys keys = kl_net__oauth_keys(r);
    if (query.len > QUERY_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "the authorization request is longer than %d bytes", QUERY_MAX);
    }
    *a = (struct consent){.request = r,
        .query = query,
        .client_id = kl_net__form_value(r, query, "client_id"),
        .uri = kl_net__form_value(r, query, "redirect_uri"),
        .state = kl_net__form_value(r, query, "state"),
        .challenge = kl_net__form_value(r, query, "code_challenge"),
        .requested = read_scopes(kl_net__form_value(r, query, "scope"))};
    if (!kl_oauth_client_open(&keys, a->client_id, &a->client)) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "the client_id was not issued by this server; remove the server from the application and add it again");
    }
    if (!kl_oauth_client_has(&a->client, a->uri)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the redirect_uri is not registered for this client");
    }
    if (!kl_slice_eq_str(kl_net__form_value(r, query, "response_type"), "code")) {
        return kl_fail(err, KL_E_INVALID_INPUT, "response_type must be \"code\"");
    }
    if (!kl_slice_eq_str(kl_net__form_value(r, query, "code_challenge_method"), "S256") ||
        !kl_oauth_is_challenge(a->challenge)) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "PKCE is required: the request must have a code_challenge and code_challenge_method=S256");
    }
    KL_TRY(kl_net__check_resource(kl_net__form_value(r, query, "resource"), kl_net__base_url(r), err));
    return kl_redirect_parse(a->uri, &a->redirect, err);
}

/* ---- responses ---- */

static void respond_invalid_request(struct kl_net__request *r, const struct kl_err *err) {
    const struct kl_net__page_part reason = {"broken", kl_slice_str(err->msg)};
    kl_net__log_request(r, 400, "invalid_request", err->msg);
    kl_net__add_header(r, "cache-control", KL_S("no-store"));
    kl_net__respond_page(r, 400, &(struct kl_net__page){kl_net__consent_page, &reason, 1, false});
}

static struct kl_slice shown_if(bool shown) { return shown ? KL_S("yes") : KL_SLICE_NONE; }

/* Renders the consent form. `problem` is an error to show above the buttons, or NULL. */
static void respond_form(const struct consent *a, int status, const char *problem) {
    struct kl_net__request *r = a->request;
    struct kl_net__page_part parts[10 + 2 * KL_LEN(choices)] = {{"client", kl_slice_str(a->client.name)},
        {"server", kl_net__base_url(r)}, {"request", a->query}, {"user", a->user}, {"problem", kl_slice_str(problem)},
        {"days", kl_slice_str(kl_arena_printf(&r->arena, "%d", KL_NET__OAUTH_DAYS))},
        {"place", a->redirect.destination}, {"to_web", shown_if(a->redirect.kind == KL_REDIRECT_WEB)},
        {"to_loopback", shown_if(a->redirect.kind == KL_REDIRECT_LOOPBACK)},
        {"to_app", shown_if(a->redirect.kind == KL_REDIRECT_APP)}};
    struct kl_net__page_part *p = parts + 10;
    for (size_t i = 0; i < KL_LEN(choices); i++) {
        *p++ = (struct kl_net__page_part){choices[i].box, shown_if(a->requested & choices[i].scope)};
        *p++ = (struct kl_net__page_part){choices[i].ticked, shown_if(a->chosen & choices[i].scope)};
    }
    if (problem != NULL) {
        kl_net__log_request(r, status, status == 429 ? "rate_limited" : "unauthorized", problem);
    }
    if (status == 429) {
        kl_net__add_retry(r);
    }
    kl_net__add_header(r, "cache-control", KL_S("no-store"));
    kl_net__respond_page(r, status, &(struct kl_net__page){kl_net__consent_page, parts, KL_LEN(parts), true});
}

/* Redirects the browser to the client with the code, or with access_denied if `code` is NULL. Status 303 keeps the
 * browser from posting the password to the client. */
static void redirect_to_client(const struct consent *a, const struct kl_oauth_code *code) {
    struct kl_net__request *r = a->request;
    const struct kl_oauth_keys keys = kl_net__oauth_keys(r);
    struct kl_buf to = {0};
    kl_buf_printf(&to, "%.*s%c%s", KL_FMT(a->uri), memchr(a->uri.ptr, '?', a->uri.len) ? '&' : '?',
        code != NULL ? "code=" : "error=access_denied");
    if (code != NULL) {
        kl_oauth_code_seal(&keys, code, &to);
    }
    kl_buf_puts(&to, a->state.ptr != NULL ? "&state=" : "");
    kl_percent_encode(&to, a->state, "");
    kl_buf_puts(&to, "&iss=");
    kl_percent_encode(&to, kl_net__base_url(r), "");
    kl_net__add_header(r, "location", kl_buf_view(&to));
    kl_net__add_header(r, "cache-control", KL_S("no-store"));
    kl_buf_deinit(&to);
    kl_net__respond(r, 303, NULL);
}

/* ---- endpoints ---- */

/* Shows the consent page. Initially only the requested read and write scopes are checked, and not the scopes that
 * affect other users. */
void kl_net__oauth_authorize(struct kl_net__request *r) {
    struct consent a;
    struct kl_err err = {0};
    if (read_request(r, r->query, &a, &err) != KL_OK) {
        respond_invalid_request(r, &err);
        return;
    }
    a.chosen = a.requested & (KL_AGENT_READ | KL_AGENT_WRITE);
    respond_form(&a, 200, NULL);
}

/* Completes the password check. Redirects with a new authorization code on success, and otherwise shows the form
 * again. */
static void grant_code(struct kl_auth_op *op) {
    struct consent *a = op->ctx;
    struct kl_net__request *r = a->request;
    if (op->password.len > 0) {
        OPENSSL_cleanse((char *)op->password.ptr, op->password.len);
    }
    if (!kl_net__request_release(r)) {
        return;
    }
    int status = kl_rc_http_status(op->rc);
    if (op->rc != KL_OK && status >= 500) {
        kl_net__respond_failure(r, op->rc, &op->err);
        return;
    }
    if (op->rc != KL_OK) {
        r->response.retry_s = op->retry_s;
        kl_net__count_error(r, op->rc);
        respond_form(a, status == 429 ? 429 : 403, status == 429 ? op->err.msg : "Incorrect user name or password.");
        return;
    }
    struct kl_oauth_code code = {.expires_s = kl_clock_wall_us() / KL_US_PER_SEC + CODE_S,
        .user = op->record.id,
        .user_created_us = op->record.created_us,
        .epoch = op->record.token_epoch,
        .scopes = a->chosen & kl_agent_scopes_of_user(&op->record),
        .issuer = kl_net__base_url(r),
        .challenge = a->challenge};
    kl_token_id_new(code.id);
    kl_oauth_digest(a->client_id, code.client);
    kl_oauth_digest(a->uri, code.uri);
    redirect_to_client(a, &code);
}

/* Starts the password check. The form's user field may hold an account name or an email address. */
static void check_password(struct consent *a, struct kl_slice password) {
    struct kl_net__request *r = a->request;
    struct kl_user named;
    bool is_email = memchr(a->user.ptr, '@', a->user.len) != NULL &&
                    kl_user_get(r->loop->net->options.store, a->user, &r->arena, &named, NULL) != KL_OK;
    a->login = (struct kl_auth_op){.kind = KL_AUTH_LOGIN,
        .user = is_email ? KL_SLICE_NONE : a->user,
        .email = is_email ? a->user : KL_SLICE_NONE,
        .password = password,
        .verify_only = true,
        .loopback = r->local,
        .client_ip = kl_slice_str(r->ip_text),
        .address = kl_ip_limit_key(&r->ip),
        .cancelled = &r->exec.cancelled,
        .arena = &r->arena,
        .done = grant_code,
        .ctx = a};
    r->credentials.attempt = &a->login;
    kl_net__request_hold(r);
    kl_engine_auth(r->loop->engine, &a->login);
}

void kl_net__oauth_consent(struct kl_net__request *r) {
    struct consent *a = KL_ARENA_NEW(&r->arena, struct consent);
    struct kl_slice form;
    struct kl_err err = {0};
    kl_net__set_anonymous(r);
    if (!kl_net__check_serving(r)) {
        return;
    }
    enum kl_rc rc = a != NULL ? kl_net__body(r, BODY_MAX, &form, &err) : kl_fail_memory(&err);
    if (rc != KL_OK || read_request(r, kl_net__form_value(r, form, "request"), a, &err) != KL_OK) {
        respond_invalid_request(r, &err);
        return;
    }
    a->chosen = KL_AGENT_READ;
    for (size_t i = 0; i < KL_LEN(choices); i++) {
        a->chosen |= kl_query_get(form, choices[i].box).ptr != NULL ? a->requested & choices[i].scope : 0;
    }
    /* the scope for writing SHARED tables implies the write scope, so drop it if the user did not select write */
    a->chosen &= a->chosen & KL_AGENT_WRITE ? ~0u : ~(unsigned)KL_AGENT_WRITE_SHARED;
    struct kl_slice user = kl_net__form_value(r, form, "user"), password = kl_net__form_value(r, form, "password");
    a->user = user.len <= KL_EMAIL_MAX && kl_utf8_valid(user) ? user : KL_SLICE_NONE;
    if (kl_query_get(form, "deny").ptr != NULL) {
        redirect_to_client(a, NULL);
    } else if (a->user.len == 0 || password.len == 0 || password.len > 256) {
        respond_form(a, 403, "Enter your user name and password.");
    } else if (!kl_net__admit_auth(r->loop, &r->ip)) {
        respond_form(a, 429, "Too many attempts. Try again in a moment.");
    } else {
        check_password(a, password);
    }
}
