/* Endpoints for OAuth clients: the two metadata documents (RFC 9728, RFC 8414), client registration (RFC 7591), and the
 * exchange of a code for a token. Bodies and errors follow those standards, so they are not defined in
 * api/messages.def. */
#include "auth/agent.h"
#include "base/json.h"
#include "modules/users/redeem.h"
#include "net/core/oauth.h"
#include "net/core/page.h"
#include "net/routes/routes.h"
#include "request/user_statements.h"

#include <openssl/crypto.h>

#define BODY_MAX 16384
#define BAD_CODE "the authorization code is invalid or older than one minute; sign in again"

struct kl_oauth_keys kl_net__oauth_keys(const struct kl_net__request *r) {
    struct kl_oauth_keys k;
    kl_tokens_derive(r->loop->net->options.tokens, "oauth", k.key[0], k.key[1]);
    return k;
}

struct kl_slice kl_net__form_value(struct kl_net__request *r, struct kl_slice form, const char *name) {
    struct kl_slice raw = kl_query_get(form, name);
    char *buffer = raw.len > 0 ? kl_arena_alloc(&r->arena, raw.len + 1) : NULL;
    if (buffer == NULL) {
        return KL_SLICE_NONE;
    }
    struct kl_buf text = kl_buf_on(buffer, raw.len + 1);
    return kl_percent_decode(raw, &text) ? kl_buf_view(&text) : KL_SLICE_NONE;
}

enum kl_rc kl_net__check_resource(struct kl_slice resource, struct kl_slice issuer, struct kl_err *err) {
    resource.len -= resource.len > 1 && resource.ptr[resource.len - 1] == '/';
    bool ours = resource.ptr == NULL ||
                (kl_slice_ieq(kl_slice_head(resource, issuer.len), issuer) &&
                    (resource.len == issuer.len || kl_slice_eq_str(kl_slice_from(resource, issuer.len), "/mcp")));
    if (ours) {
        return KL_OK;
    }
    return kl_fail(err, KL_E_INVALID_INPUT,
        "the requested resource is not %.*s/mcp; if that is not this server's URL, set server.public_origin",
        KL_FMT(issuer));
}

/* ---- responses ---- */

/* Sends a JSON response that must not be cached. Some responses contain secrets, and the others depend on the client's
 * Host header. */
static void respond_object(struct kl_net__request *r, int status) {
    kl_net__add_header(r, "cache-control", KL_S("no-store"));
    kl_net__respond_json(r, status);
}

static void respond_oauth_error(struct kl_net__request *r, int status, const char *code, const char *message) {
    kl_net__log_request(r, status, code, message);
    kl_buf_clear(&r->out);
    kl_buf_printf(&r->out, "{\"error\":\"%s\",\"error_description\":", code);
    kl_json_str(&r->out, kl_slice_str(message));
    kl_buf_putc(&r->out, '}');
    respond_object(r, status);
}

static void put_address(struct kl_net__request *r, const char *before, const char *path) {
    struct kl_slice address = kl_net__base_url(r);
    kl_buf_puts(&r->out, before);
    kl_json_str(&r->out, kl_slice_str(kl_arena_printf(&r->arena, "%.*s%s", KL_FMT(address), path)));
}

/* Clients request every scope that this document lists, so it lists only those that an agent needs initially. */
void kl_net__oauth_resource(struct kl_net__request *r) {
    put_address(r, "{\"resource\":", "/mcp");
    put_address(r, ",\"authorization_servers\":[", "");
    kl_buf_puts(&r->out, "],\"scopes_supported\":[\"read\",\"write\"],\"bearer_methods_supported\":[\"header\"],"
                         "\"resource_name\":\"KalamDB\"}");
    respond_object(r, 200);
}

void kl_net__oauth_server(struct kl_net__request *r) {
    put_address(r, "{\"issuer\":", "");
    put_address(r, ",\"authorization_endpoint\":", "/oauth/authorize");
    put_address(r, ",\"token_endpoint\":", "/oauth/token");
    put_address(r, ",\"registration_endpoint\":", "/oauth/register");
    kl_buf_puts(&r->out, ",\"scopes_supported\":[\"");
    kl_agent_scopes_format(kl_agent_scopes_of_user(&(struct kl_user){.role = KL_ROLE_SYSTEM}), "\",\"", &r->out);
    kl_buf_puts(&r->out, "\"],\"response_types_supported\":[\"code\"],\"response_modes_supported\":[\"query\"],"
                         "\"grant_types_supported\":[\"authorization_code\"],"
                         "\"token_endpoint_auth_methods_supported\":[\"none\"],"
                         "\"code_challenge_methods_supported\":[\"S256\"],"
                         "\"authorization_response_iss_parameter_supported\":true}");
    respond_object(r, 200);
}

/* Every client is registered as a public client, regardless of what it requests. PKCE binds an authorization code to
 * the client. */
void kl_net__oauth_register(struct kl_net__request *r) {
    const struct kl_oauth_keys keys = kl_net__oauth_keys(r);
    const char *code = "invalid_client_metadata";
    struct kl_oauth_client client;
    struct kl_slice body;
    struct kl_err err = {0};
    if (kl_net__body(r, BODY_MAX, &body, &err) != KL_OK ||
        kl_oauth_client_read(body, &r->arena, &client, &code, &err) != KL_OK) {
        respond_oauth_error(r, 400, code, err.msg);
        return;
    }
    kl_buf_puts(&r->out, "{\"client_id\":\"");
    kl_oauth_client_seal(&keys, &client, &r->out);
    kl_buf_puts(&r->out, "\",\"client_name\":");
    kl_json_str(&r->out, kl_slice_str(client.name));
    kl_buf_puts(&r->out, ",\"redirect_uris\":");
    kl_buf_slice(&r->out, kl_json_member(body, KL_S("redirect_uris")));
    kl_buf_puts(&r->out, ",\"grant_types\":[\"authorization_code\"],\"response_types\":[\"code\"],"
                         "\"token_endpoint_auth_method\":\"none\"}");
    respond_object(r, 201);
}

/* ---- token exchange: the code is marked as used, then CREATE TOKEN runs as its user ---- */

struct exchange {
    struct kl_net__request *request;
    struct kl_oauth_client client;
    struct kl_oauth_code code;
    struct kl_redeem redeem;
    struct kl_exec_part statement;
    struct kl_sink sink;
    size_t secret_col;
    char secret[KL_AGENT_SECRET_BYTES + 1];
};

static enum kl_rc find_secret_column(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct exchange *x = KL_CONTAINER_OF(s, struct exchange, sink);
    for (size_t i = 0; i < n; i++) {
        x->secret_col = kl_slice_eq_str(cols[i].name, "secret") ? i : x->secret_col;
    }
    return KL_OK;
}

static enum kl_rc copy_secret(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct exchange *x = KL_CONTAINER_OF(s, struct exchange, sink);
    snprintf(x->secret, sizeof(x->secret), "%.*s", KL_FMT(kl_val_slice(&vals[x->secret_col])));
    return KL_OK;
}

static void ignore_end(struct kl_sink *s, uint64_t rows) {}
static void ignore_message(struct kl_sink *s, uint64_t rows, struct kl_slice message) {}

static void respond_grant_failure(struct kl_net__request *r, enum kl_rc rc, struct kl_err *err) {
    if (kl_rc_http_status(kl_net__client_error(r, rc, err)) < 500) {
        respond_oauth_error(r, 400, "invalid_grant", err->msg);
    } else {
        kl_net__respond_failure(r, rc, err);
    }
}

/* Sends the token response after the statement has run, or the OAuth error if the code was reused or the statement
 * failed. */
static void respond_token(struct kl_exec *exec) {
    struct exchange *x = exec->ctx;
    struct kl_net__request *r = x->request;
    if (!kl_net__request_release(r)) {
        return;
    }
    if (x->redeem.rc == KL_E_EXISTS) {
        respond_oauth_error(r, 400, "invalid_grant",
            "the authorization code was already used, and its token has been revoked; sign in again");
    } else if (exec->rc != KL_OK) {
        respond_grant_failure(r, exec->rc, &exec->err);
    } else {
        kl_buf_printf(&r->out, "{\"access_token\":\"%s\",\"token_type\":\"Bearer\",\"expires_in\":%d,\"scope\":\"",
            x->secret, KL_NET__OAUTH_DAYS * 86400);
        OPENSSL_cleanse(x->secret, sizeof(x->secret));
        kl_agent_scopes_format(x->code.scopes, " ", &r->out);
        kl_buf_puts(&r->out, "\"}");
        respond_object(r, 200);
    }
}

static enum kl_rc find_user(const struct exchange *x, struct kl_user *u, struct kl_err *err) {
    enum kl_rc rc = kl_user_get(x->request->loop->net->options.store, x->code.user, &x->request->arena, u, err);
    bool is_same = rc == KL_OK && u->deleted_us == 0 && u->created_us == x->code.user_created_us &&
                   u->token_epoch == x->code.epoch;
    if (!is_same && (rc == KL_OK || rc == KL_E_NOT_FOUND)) {
        return kl_fail(
            err, KL_E_INVALID_CREDENTIALS, "the account has changed since the code was issued; sign in again");
    }
    return rc;
}

static enum kl_rc check_account(struct kl_exec *exec) { return find_user(exec->ctx, &(struct kl_user){0}, &exec->err); }

/* Runs CREATE TOKEN for a code that is used for the first time. A reused code was copied along with its verifier, and
 * the attacker may have redeemed it first, so its token is dropped instead. The token's name includes the start of the
 * code's id, which identifies that token and distinguishes two sign-ins of the same client. */
static void run_statement(struct kl_redeem *redeem) {
    struct exchange *x = redeem->ctx;
    struct kl_net__request *r = x->request;
    struct kl_buf sql = {0};
    char name[KL_AGENT_NAME_MAX + 1];
    if (!kl_net__request_release(r) || !kl_net__check_serving(r)) {
        return;
    }
    if (redeem->rc != KL_OK && redeem->rc != KL_E_EXISTS) {
        respond_grant_failure(r, redeem->rc, &redeem->err);
        return;
    }
    snprintf(name, sizeof(name), "%s (%.6s)", x->client.name, x->code.id);
    kl_buf_puts(&sql, redeem->rc == KL_OK ? "CREATE TOKEN " : "DROP TOKEN IF EXISTS ");
    kl_text_to_sql(kl_slice_str(name), &sql);
    if (redeem->rc == KL_OK) {
        kl_buf_printf(&sql, " WITH (EXPIRES = '%d days', SCOPE = '", KL_NET__OAUTH_DAYS);
        kl_agent_scopes_format(x->code.scopes, ", ", &sql);
        kl_buf_puts(&sql, "')");
    }
    x->statement.sql = kl_arena_dup(&r->arena, kl_buf_view(&sql));
    kl_buf_deinit(&sql);
    x->sink = (struct kl_sink){find_secret_column, copy_secret, ignore_end, ignore_message};
    kl_net__clear_exec(r);
    r->exec.session = r->session;
    r->exec.is_server_sql = true;
    r->exec.parts = &x->statement;
    r->exec.n_parts = 1;
    r->exec.sink = &x->sink;
    r->exec.arena = &r->arena;
    r->exec.check_caller = check_account;
    r->exec.done = respond_token;
    r->exec.ctx = x;
    kl_net__request_hold(r);
    kl_engine_exec(r->loop->engine, &r->exec);
}

static bool has_digest(struct kl_slice text, const uint8_t wanted[KL_OAUTH_DIGEST_BYTES]) {
    uint8_t digest[KL_OAUTH_DIGEST_BYTES];
    kl_oauth_digest(text, digest);
    return memcmp(digest, wanted, sizeof(digest)) == 0;
}

/* Validates a token request, and decodes its client and code into `x`. Returns the OAuth error code, or NULL if the
 * request is valid. */
static const char *check_exchange(struct exchange *x, struct kl_slice form, struct kl_err *err) {
    struct kl_net__request *r = x->request;
    const struct kl_oauth_keys keys = kl_net__oauth_keys(r);
    struct kl_slice client_id = kl_net__form_value(r, form, "client_id"),
                    uri = kl_net__form_value(r, form, "redirect_uri");
    struct kl_slice grant = kl_net__form_value(r, form, "grant_type");
    if (!kl_slice_eq_str(grant, "authorization_code")) {
        kl_fail(err, KL_E_INVALID_INPUT,
            "the body must be a form with grant_type=authorization_code, which is the only supported grant type");
        return grant.ptr != NULL ? "unsupported_grant_type" : "invalid_request";
    }
    if (!kl_oauth_client_open(&keys, client_id, &x->client)) {
        kl_fail(err, KL_E_INVALID_INPUT, "the client_id was not issued by this server; register again");
        return "invalid_client";
    }
    const char *wrong = NULL;
    if (!kl_oauth_code_open(&keys, kl_net__form_value(r, form, "code"), &r->arena, &x->code) ||
        x->code.expires_s < kl_clock_wall_us() / KL_US_PER_SEC) {
        wrong = BAD_CODE;
    } else if (!has_digest(client_id, x->code.client) || (uri.ptr != NULL && !has_digest(uri, x->code.uri))) {
        wrong = "the authorization code was issued for another client_id or redirect_uri";
    } else if (!kl_oauth_check_verifier(kl_net__form_value(r, form, "code_verifier"), x->code.challenge)) {
        wrong = "the code_verifier does not match the code_challenge";
    }
    if (wrong != NULL) {
        kl_fail(err, KL_E_INVALID_INPUT, "%s", wrong);
        return "invalid_grant";
    }
    bool ours = kl_net__check_resource(kl_net__form_value(r, form, "resource"), x->code.issuer, err) == KL_OK;
    return ours ? NULL : "invalid_target";
}

static enum kl_rc act_as_user(struct exchange *x, struct kl_err *err) {
    struct kl_net__request *r = x->request;
    struct kl_user u;
    KL_TRY(find_user(x, &u, err));
    r->session = (struct kl_session){.user = x->code.user,
        .role = u.role,
        .actor = x->code.user,
        .actor_role = u.role,
        .ns = KL_S("default"),
        .request_id = kl_slice_str(r->id),
        .client_ip = kl_slice_str(r->ip_text)};
    return kl_user_statements_check_feature(r->loop->net->options.engine, &r->session, KL_USER_STATEMENTS_AGENT, err);
}

void kl_net__oauth_token(struct kl_net__request *r) {
    struct kl_slice form;
    struct kl_err err = {0};
    if (!kl_net__admit_login(r)) {
        return;
    }
    struct exchange *x = KL_ARENA_NEW(&r->arena, struct exchange);
    enum kl_rc rc = x != NULL ? kl_net__body(r, BODY_MAX, &form, &err) : kl_fail_memory(&err);
    if (rc != KL_OK) {
        respond_oauth_error(r, 400, "invalid_request", err.msg);
        return;
    }
    x->request = r;
    const char *error_code = check_exchange(x, form, &err);
    if (error_code != NULL) {
        respond_oauth_error(r, 400, error_code, err.msg);
    } else if ((rc = act_as_user(x, &err)) != KL_OK) {
        respond_grant_failure(r, rc, &err);
    } else {
        x->redeem = (struct kl_redeem){
            .id = kl_slice_str(x->code.id), .expires_s = x->code.expires_s, .done = run_statement, .ctx = x};
        kl_net__request_hold(r);
        kl_engine_redeem(r->loop->engine, &x->redeem);
    }
}
