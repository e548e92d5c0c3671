/* Handles connection startup and authentication.
 *
 *     [GSSENCRequest] [SSLRequest] ─┬─ CancelRequest: the connection closes
 *                                   └─ StartupMessage ─ find_account ─┬─ SCRAM, two rounds ──┬─ log_in ─ ReadyForQuery
 *                                                                     └─ cleartext password ─┘
 *
 * The user name comes from the StartupMessage, because drivers put arbitrary values in SCRAM's user field. An
 * unsupported setting in the StartupMessage causes only a warning, because drivers send settings there that their
 * users did not choose. */
#include "pgwire/internal.h"
#include "request/timeout.h"
#include "sql/settings/created_database.h"
#include "sql/settings/database.h"

#include <openssl/crypto.h>
#include <stdio.h>
#include <stdlib.h>

#define CANCEL_REQUEST 80877102
#define SSL_REQUEST 80877103
#define GSSENC_REQUEST 80877104
#define NONCE_BYTES 18
#define WARNINGS_MAX 8

enum { AUTH_OK = 0, AUTH_CLEAR = 3, AUTH_SASL = 10, AUTH_SASL_CONTINUE = 11, AUTH_SASL_FINAL = 12 };

struct kl_pgwire__startup {
    struct kl_arena arena;
    bool tls_requested, gss_requested;
    struct kl_slice message; /* the parameter names and values of the StartupMessage */
    struct kl_pgwire_login login;
    /* State of the SCRAM exchange */
    struct kl_scram verifier;
    struct kl_slice binding;  /* hash of the server's certificate; empty if channel binding is not offered */
    struct kl_slice expected; /* the prefix that the client's final message must have */
    struct kl_slice exchange; /* the SCRAM messages so far, in the form in which they are signed */
    uint8_t signature[32];
};

void kl_pgwire__startup_free(struct kl_pgwire__startup *u) {
    if (u != NULL) {
        kl_arena_deinit(&u->arena);
        OPENSSL_cleanse(u, sizeof *u);
        free(u);
    }
}

static void put_authentication(struct kl_pgwire *s, uint32_t kind, struct kl_slice data) {
    size_t at = kl_pgwire__begin_message(&s->out, 'R');
    kl_buf_be32(&s->out, kind);
    kl_buf_slice(&s->out, data);
    kl_pgwire__end_message(&s->out, at);
    kl_pgwire__flush(s);
}

/* Returns a NUL-terminated copy of `text` in the startup arena. This cannot fail, because messages before the login are
 * short. */
static struct kl_slice save_text(struct kl_pgwire *s, struct kl_slice text) {
    struct kl_slice copy = kl_arena_dup(&s->startup->arena, text);
    KL_ASSERT(copy.ptr != NULL);
    return copy;
}

/* ---- the first message ---- */

/* Reads the next name and value of a StartupMessage. Returns false at the end of the list or on malformed input. */
static bool next_parameter(struct kl_reader *r, struct kl_slice *ret_name, struct kl_slice *ret_value) {
    *ret_name = kl_pgwire__read_string(r);
    *ret_value = ret_name->len > 0 ? kl_pgwire__read_string(r) : KL_SLICE_NONE;
    return ret_name->len > 0 && !r->failed;
}

static bool is_extension(struct kl_slice name) { return kl_slice_starts_with(name, KL_S("_pq_.")); }

/* Writes NegotiateProtocolVersion, which reports that the server supports version 3.0 and none of the requested
 * extensions. */
static void negotiate(struct kl_pgwire *s, uint32_t n_extensions) {
    struct kl_reader r;
    struct kl_slice name, value;
    size_t at = kl_pgwire__begin_message(&s->out, 'v');
    kl_buf_be32(&s->out, 3 << 16);
    kl_buf_be32(&s->out, n_extensions);
    for (kl_reader_init(&r, s->startup->message); next_parameter(&r, &name, &value);) {
        if (is_extension(name)) {
            kl_pgwire__put_string(&s->out, name);
        }
    }
    kl_pgwire__end_message(&s->out, at);
}

/* Parses and validates a StartupMessage, and then starts the lookup of the user's account. Rejects replication
 * connections and pg_dumpall. */
static void handle_startup(struct kl_pgwire *s, uint32_t version, struct kl_slice message) {
    struct kl_pgwire__startup *u = s->startup;
    struct kl_reader r;
    struct kl_slice name, value, replication = KL_S("0"), program = KL_S("");
    uint32_t n_extensions = 0;
    u->message = save_text(s, message);
    for (kl_reader_init(&r, u->message); next_parameter(&r, &name, &value);) {
        u->login.user = kl_slice_eq_str(name, "user") ? value : u->login.user;
        s->connection.database = kl_slice_eq_str(name, "database") ? value : s->connection.database;
        replication = kl_slice_eq_str(name, "replication") ? value : replication;
        program = kl_slice_eq_str(name, "application_name") ? value : program;
        n_extensions += is_extension(name);
    }
    if (r.failed || r.ptr != r.end || !kl_utf8_valid(u->message)) {
        kl_pgwire_end(s, "08P01", "invalid startup packet layout");
    } else if (u->login.user.len == 0) {
        kl_pgwire_end(s, "28000", "no user name specified in startup packet");
    } else if (!kl_slice_eq_str(replication, "0") && !kl_slice_eq_str(replication, "false") &&
               !kl_slice_eq_str(replication, "off") && !kl_slice_eq_str(replication, "no")) {
        kl_pgwire_end(
            s, "0A000", "PostgreSQL replication is not supported; use a topic to receive the changes of a table");
    } else if (kl_slice_eq_str(program, "pg_dumpall")) {
        kl_pgwire_end(s, "0A000",
            "pg_dumpall is not supported because a server has only one main database; use pg_dump or kalam dump "
            "--postgres");
    } else {
        s->connection.database =
            kl_utf8_cut(s->connection.database.len > 0 ? s->connection.database : u->login.user, KL_DATABASE_NAME_MAX);
        if ((version & 0xffff) != 0 || n_extensions > 0) {
            negotiate(s, n_extensions);
        }
        kl_pgwire__wait(s);
        s->options.ops->find_account(s->options.ctx, u->login.user);
    }
}

/* Handles an SSLRequest or GSSENCRequest. Any data that arrived with the request ends the session, because it was
 * unencrypted and could have been injected by a man in the middle. */
static void handle_encryption_request(struct kl_pgwire *s, bool tls) {
    bool *requested = tls ? &s->startup->tls_requested : &s->startup->gss_requested;
    if (*requested || s->in_at < s->in.len || s->out_at < s->out.len) {
        kl_pgwire_end(s, "08P01", "received unexpected data with an encryption request");
    } else if (tls && s->options.ops->start_tls(s->options.ctx)) {
        s->startup->gss_requested = true;
    } else {
        kl_buf_putc(&s->out, 'N');
        kl_pgwire__flush(s);
    }
    *requested = true;
}

void kl_pgwire__start(struct kl_pgwire *s, struct kl_reader *body) {
    uint32_t code = kl_read_be32(body);
    struct kl_slice rest = kl_slice(body->ptr, (size_t)(body->end - body->ptr));
    if (s->startup == NULL) {
        s->startup = kl_xcalloc(1, sizeof *s->startup);
        kl_arena_init(&s->startup->arena, 0);
    }
    if ((code == SSL_REQUEST || code == GSSENC_REQUEST) && rest.len == 0) {
        handle_encryption_request(s, code == SSL_REQUEST);
    } else if (code == CANCEL_REQUEST) {
        int32_t id = (int32_t)kl_read_be32(body);
        uint32_t key = kl_read_be32(body);
        kl_pgwire_end(s, NULL, NULL);
        if (rest.len == 8) {
            s->options.ops->cancel(s->options.ctx, id, key);
        }
    } else if (code >> 16 == 3) {
        handle_startup(s, code, rest);
    } else {
        kl_pgwire_end(s, "0A000", "unsupported frontend protocol: the server supports 3.0");
    }
}

/* ---- authentication ---- */

void kl_pgwire_challenge(struct kl_pgwire *s, const struct kl_scram *verifier, struct kl_slice binding) {
    if (s->phase == KL_PGWIRE__START && verifier == NULL) {
        s->phase = KL_PGWIRE__PASSWORD;
        put_authentication(s, AUTH_CLEAR, KL_SLICE_NONE);
    } else if (s->phase == KL_PGWIRE__START) {
        s->phase = KL_PGWIRE__SCRAM_FIRST;
        s->startup->verifier = *verifier;
        s->startup->binding = save_text(s, binding);
        put_authentication(
            s, AUTH_SASL, binding.len > 0 ? KL_S("SCRAM-SHA-256-PLUS\0SCRAM-SHA-256\0\0") : KL_S("SCRAM-SHA-256\0\0"));
    }
    kl_pgwire__resume(s);
}

/* Returns the GS2 header of the client's first SCRAM message: "n,,", "y,," or "p=tls-server-end-point,,". Returns an
 * empty slice if the header does not match the mechanism. "y" means that the client supports channel binding but saw no
 * offer, so it is rejected as a downgrade attack if the server made one. */
static struct kl_slice header_of(const struct kl_pgwire__startup *u, struct kl_slice mechanism, struct kl_slice first) {
    bool offered = u->binding.len > 0, plain = kl_slice_eq_str(mechanism, "SCRAM-SHA-256");
    struct kl_slice header = KL_S("n,,");
    if (offered && kl_slice_eq_str(mechanism, "SCRAM-SHA-256-PLUS")) {
        header = KL_S("p=tls-server-end-point,,");
    } else if (!plain) {
        header = KL_SLICE_NONE;
    } else if (!offered && kl_slice_starts_with(first, KL_S("y"))) {
        header = KL_S("y,,");
    }
    return kl_slice_starts_with(first, header) ? header : KL_SLICE_NONE;
}

/* Returns the nonce of a message of the form "n=user,r=nonce[,extensions]", or an empty slice if it is malformed. */
static struct kl_slice nonce_of(struct kl_slice bare) {
    const char *comma = kl_slice_starts_with(bare, KL_S("n=")) ? memchr(bare.ptr, ',', bare.len) : NULL;
    struct kl_slice rest = comma != NULL ? kl_slice_from(bare, (size_t)(comma - bare.ptr)) : KL_SLICE_NONE;
    if (!kl_slice_starts_with(rest, KL_S(",r="))) {
        return KL_SLICE_NONE;
    }
    size_t n = 3;
    while (n < rest.len && rest.ptr[n] > ' ' && rest.ptr[n] <= '~' && rest.ptr[n] != ',') {
        n++;
    }
    return n == rest.len || rest.ptr[n] == ',' ? kl_slice(rest.ptr + 3, n - 3) : KL_SLICE_NONE;
}

/* Sends the server's first SCRAM message, and computes the prefix that the client's final message must have. */
static void send_server_first(struct kl_pgwire *s, struct kl_slice header, struct kl_slice bare) {
    struct kl_pgwire__startup *u = s->startup;
    struct kl_buf nonce = {0}, text = {0}, bound = {0};
    uint8_t random_bytes[NONCE_BYTES];
    kl_random_bytes(random_bytes, sizeof random_bytes);
    kl_buf_slice(&nonce, nonce_of(bare));
    kl_base64_encode(&nonce, kl_slice(random_bytes, sizeof random_bytes), false);
    kl_buf_slice(&text, bare);
    kl_buf_printf(&text, ",r=%.*s,s=", KL_FMT(kl_buf_view(&nonce)));
    kl_base64_encode(&text, kl_slice(u->verifier.salt, sizeof u->verifier.salt), false);
    kl_buf_printf(&text, ",i=%d", KL_SCRAM_ITERATIONS);
    u->exchange = save_text(s, kl_buf_view(&text));
    put_authentication(s, AUTH_SASL_CONTINUE, kl_slice_from(u->exchange, bare.len + 1));
    kl_buf_slice(&bound, header);
    kl_buf_slice(&bound, header.ptr[0] == 'p' ? u->binding : KL_SLICE_NONE);
    kl_buf_clear(&text);
    kl_buf_puts(&text, "c=");
    kl_base64_encode(&text, kl_buf_view(&bound), false);
    kl_buf_printf(&text, ",r=%.*s,", KL_FMT(kl_buf_view(&nonce)));
    u->expected = save_text(s, kl_buf_view(&text));
    kl_buf_deinit(&nonce);
    kl_buf_deinit(&text);
    kl_buf_deinit(&bound);
}

static void handle_scram_first(struct kl_pgwire *s, struct kl_reader *body) {
    struct kl_slice mechanism = kl_pgwire__read_string(body), first = kl_pgwire__read_field(body);
    struct kl_slice header = header_of(s->startup, mechanism, first);
    if (body->failed || body->ptr != body->end || header.len == 0 ||
        nonce_of(kl_slice_from(first, header.len)).len == 0) {
        kl_pgwire_end(s, "08P01", "malformed SCRAM message, or a mechanism or channel binding that was not offered");
        return;
    }
    send_server_first(s, header, kl_slice_from(first, header.len));
    s->phase = KL_PGWIRE__SCRAM_FINAL;
}

static void log_in(struct kl_pgwire *s) {
    kl_pgwire__wait(s);
    s->options.ops->log_in(s->options.ctx, &s->startup->login);
}

/* Checks the nonce, channel binding and proof in the client's final SCRAM message, and then passes the login to the
 * log_in callback. */
static void handle_scram_final(struct kl_pgwire *s, struct kl_slice final) {
    struct kl_pgwire__startup *u = s->startup;
    const size_t tail = 47; /* length of ",p=" followed by 32 bytes in base64 */
    char storage[64];
    struct kl_buf proof = kl_buf_on(storage, sizeof storage), all = {0};
    size_t n = final.len > tail ? final.len - tail : 0;
    if (n == 0 || memcmp(final.ptr + n, ",p=", 3) != 0 ||
        !kl_base64_decode(&proof, kl_slice_from(final, n + 3), false) || proof.len != 32) {
        kl_pgwire_end(s, "08P01", "malformed SCRAM message");
        return;
    }
    if (!kl_slice_starts_with(final, u->expected)) {
        kl_pgwire_end(
            s, "28000", "SCRAM nonce or channel binding does not match; check whether a proxy terminates TLS");
        return;
    }
    kl_buf_slice(&all, u->exchange);
    kl_buf_putc(&all, ',');
    kl_buf_append(&all, final.ptr, n);
    u->login.proof_is_valid = kl_scram_verify(&u->verifier, kl_buf_view(&all), (const uint8_t *)storage, u->signature);
    kl_buf_deinit(&all);
    log_in(s);
}

void kl_pgwire__authenticate(struct kl_pgwire *s, struct kl_reader *body) {
    if (s->phase == KL_PGWIRE__SCRAM_FIRST) {
        handle_scram_first(s, body);
    } else if (s->phase == KL_PGWIRE__SCRAM_FINAL) {
        handle_scram_final(s, kl_slice(body->ptr, (size_t)(body->end - body->ptr)));
    } else {
        struct kl_slice password = kl_pgwire__read_string(body);
        s->startup->login.password = save_text(s, password);
        OPENSSL_cleanse((char *)password.ptr, password.len);
        log_in(s);
    }
}

/* ---- accepting and rejecting the login ---- */

static void wipe_password(struct kl_pgwire *s) {
    struct kl_slice password = s->startup->login.password;
    if (password.len > 0) {
        OPENSSL_cleanse((char *)password.ptr, password.len);
    }
}

void kl_pgwire_reject(struct kl_pgwire *s, enum kl_rc rc, const struct kl_err *err) {
    char message[sizeof err->msg + sizeof err->hint + 2];
    snprintf(message, sizeof message, "%s%s%s", err->msg, err->hint[0] != '\0' ? ". " : "", err->hint);
    wipe_password(s);
    kl_log_if_internal("postgres", "login", rc, err);
    kl_pgwire_end(s, kl_err_sqlstate(err, rc), message);
    kl_pgwire__resume(s);
}

static void set_at_start(struct kl_pgwire *s, struct kl_slice name, struct kl_slice value, unsigned *warnings) {
    struct kl_err *err = kl_pgwire__err(s);
    char message[sizeof err->msg + sizeof err->hint + 40];
    if (kl_settings_set(s->connection.settings, name, value, KL_SETTING_START, err) != KL_OK &&
        (*warnings)++ < WARNINGS_MAX) {
        snprintf(message, sizeof message, "%s: the setting is left unchanged. %s", err->msg, err->hint);
        kl_pgwire_warn(s, "01000", message);
    }
}

/* Applies the `options` startup parameter, which consists of arguments such as "-c name=value", "-cname=value" and
 * "--name=value". A backslash escapes the next character. */
static void apply_options(struct kl_pgwire *s, struct kl_slice options, unsigned *warnings) {
    char *word = (char *)save_text(s, options).ptr;
    for (size_t at = 0; at < options.len; at++) {
        size_t n = 0;
        for (; at < options.len && options.ptr[at] != ' '; at++) {
            at += options.ptr[at] == '\\' && at + 1 < options.len;
            word[n++] = options.ptr[at];
        }
        size_t from = n >= 2 && word[0] == '-' && (word[1] == 'c' || word[1] == '-') ? 2 : 0, end = from;
        for (; end < n && word[end] != '='; end++) {
            word[end] = word[end] == '-' ? '_' : word[end];
        }
        if (n > from) {
            size_t value = KL_MIN(end + 1, n);
            set_at_start(s, kl_slice(word + from, end - from), kl_slice(word + value, n - value), warnings);
        }
    }
}

static void set_by_server(struct kl_pgwire *s, const char *name, struct kl_slice value) {
    KL_MUST(kl_settings_set(s->connection.settings, kl_slice_str(name), value, KL_SETTING_SERVER, NULL) == KL_OK);
}

/* Initializes the settings that the server controls, and then applies those from the StartupMessage. */
static void apply_startup_settings(struct kl_pgwire *s) {
    struct kl_reader r;
    struct kl_slice name, value;
    unsigned warnings = 0;
    char timeout[24];
    snprintf(timeout, sizeof timeout, "%lld", (long long)s->options.statement_timeout_ms);
    set_by_server(s, "session_authorization", s->caller.user);
    set_by_server(s, "is_superuser", kl_role_is_admin(s->caller.role) ? KL_S("on") : KL_S("off"));
    set_by_server(s, "statement_timeout", kl_slice_str(timeout));
    kl_pgwire__current(s);
    for (kl_reader_init(&r, s->startup->message); next_parameter(&r, &name, &value);) {
        if (kl_slice_eq_str(name, "options")) {
            apply_options(s, value, &warnings);
        } else if (!kl_slice_eq_str(name, "user") && !kl_slice_eq_str(name, "database") &&
                   !kl_slice_eq_str(name, "replication") && !is_extension(name)) {
            set_at_start(s, name, value, &warnings);
        }
    }
}

static void finish_scram(struct kl_pgwire *s) {
    if (s->startup->login.proof_is_valid) {
        char storage[64];
        struct kl_buf final = kl_buf_on(storage, sizeof storage);
        kl_buf_puts(&final, "v=");
        kl_base64_encode(&final, kl_slice(s->startup->signature, sizeof s->startup->signature), false);
        put_authentication(s, AUTH_SASL_FINAL, kl_buf_view(&final));
    }
}

void kl_pgwire_hand_over(struct kl_pgwire *s, struct kl_buf *to_client, struct kl_buf *to_server) {
    wipe_password(s);
    finish_scram(s);
    kl_buf_slice(to_client, kl_pgwire_output(s));

    struct kl_buf parameters = {0};
    struct kl_reader r;
    struct kl_slice name, value;
    for (kl_reader_init(&r, s->startup->message); next_parameter(&r, &name, &value);) {
        if (!is_extension(name)) { /* this server has already declined them */
            kl_pgwire__put_string(&parameters, name);
            kl_pgwire__put_string(&parameters, value);
        }
    }
    kl_buf_putc(&parameters, '\0');
    kl_buf_be32(to_server, (uint32_t)(2 * sizeof(uint32_t) + parameters.len));
    kl_buf_be32(to_server, 3 << 16);
    kl_buf_slice(to_server, kl_buf_view(&parameters));
    kl_buf_slice(to_server, kl_slice_from(kl_buf_view(&s->in), s->in_at));
    to_server->failed |= parameters.failed || s->phase >= KL_PGWIRE__ENDING;
    kl_buf_deinit(&parameters);

    kl_pgwire_end(s, NULL, NULL);
    kl_pgwire__resume(s);
}

static void ready_unless_failed(struct kl_pgwire *s) {
    if (s->rc == KL_OK) {
        kl_pgwire__ready(s);
    } else {
        const struct kl_err err = *kl_pgwire__err(s);
        kl_pgwire_end(s, kl_err_sqlstate(&err, s->rc), err.msg);
    }
}

/* Ends the session and returns false if the client has requested an unknown database. The login name is accepted,
 * because drivers send it by default, unless a test runner could take it for a test database. */
static bool check_database(struct kl_pgwire *s) {
    struct kl_slice name = s->connection.database;
    bool is_login = kl_slice_eq(name, kl_utf8_cut(s->startup->login.user, KL_DATABASE_NAME_MAX));
    if (kl_database_has_name(name) || (is_login && !kl_database_is_test_name(name))) {
        return true;
    }
    kl_pgwire__fail(s, "3D000", "database \"%.*s\" does not exist", KL_FMT(name));
    kl_err_hint(kl_pgwire__err(s), "The setting postgres.database_names lists the names of the main database. CREATE "
                                   "DATABASE adds a test database.");
    kl_pgwire__put_error(s, "FATAL");
    kl_pgwire_end(s, NULL, NULL);
    return false;
}

/* Completes a successful login. Sends the final SCRAM message if needed, then AuthenticationOk, the reported settings,
 * BackendKeyData and ReadyForQuery. */
static void finish_login(struct kl_pgwire *s) {
    finish_scram(s);
    put_authentication(s, AUTH_OK, KL_SLICE_NONE);
    if (!check_database(s)) {
        return;
    }

    apply_startup_settings(s);
    kl_pgwire__report_settings(s);
    size_t at = kl_pgwire__begin_message(&s->out, 'K');
    kl_buf_be32(&s->out, (uint32_t)s->connection.id);
    kl_buf_be32(&s->out, s->activity.cancel_key);
    kl_pgwire__end_message(&s->out, at);

    const struct kl_pgwire__current *c = kl_pgwire__current(s);
    if (c->role.len > 0 && (c->creates_users || !c->has_set_role)) {
        kl_pgwire__push_step(s, ready_unless_failed);
        kl_pgwire__check_role(s);
    } else {
        kl_pgwire__ready(s);
    }
}

void kl_pgwire_accept(struct kl_pgwire *s, const struct kl_session *caller) {
    wipe_password(s);
    if (s->phase < KL_PGWIRE__READY) {
        s->phase = KL_PGWIRE__READY;
        s->caller = *caller;
        s->caller.actor = caller->user;
        s->caller.actor_role = caller->role;
        s->caller.connection = &s->connection;
        s->caller.settings = s->connection.settings;
        s->options.statement_timeout_ms = kl_statement_timeout_ms(caller, s->options.statement_timeout_ms);
        snprintf(s->request_id, sizeof s->request_id, "pg-%d", s->connection.id);
        s->caller.request_id = kl_slice_str(s->request_id);
        if (s->options.budget != NULL) {
            kl_charge_begin(&s->charge, s->options.budget, caller->user);
            kl_charge_begin(&s->in_charge, s->options.budget, caller->user);
            kl_charge_begin(&s->out_charge, s->options.budget, caller->user);
            s->out_charge.forced = true;
        }
        kl_pgwire__push_step(s, finish_login);
    }
    kl_pgwire__resume(s);
}
