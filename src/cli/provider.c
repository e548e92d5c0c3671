/* Implements --provider NAME, which logs in at an identity provider in a browser, using the authorization code flow
 * with PKCE (RFC 8252).
 *
 * The server supplies the authorization URL. The provider redirects the browser to http://127.0.0.1:PORT/callback,
 * where kalam listens. Any local process can send a request there, so only a request with the expected `state` is
 * accepted. The code is useless without the verifier, which is sent only to the KalamDB server. */
#include "cli/internal.h"
#include "crypto/sha256.h"
#include "messages/messages.h"

#include <errno.h>
#include <openssl/crypto.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#define LOGIN_TIMEOUT_MS 300000
#define REQUEST_MS 1000
#define REQUEST_MAX 16384
#define RANDOM_TEXT 48 /* buffer size for 32 bytes in base64url */

struct login {
    char verifier[RANDOM_TEXT], challenge[RANDOM_TEXT], state[RANDOM_TEXT], redirect_uri[64];
    struct kl_buf code, issuer, error; /* query parameters of the provider's redirect */
};

static void encode_32(const unsigned char bytes[32], char ret[RANDOM_TEXT]) {
    struct kl_buf text = kl_buf_on(ret, RANDOM_TEXT);
    kl_base64_encode(&text, kl_slice(bytes, 32), true);
    ret[text.len] = '\0';
}

static void generate_secrets(struct login *l) {
    unsigned char bytes[32];
    kl_random_bytes(bytes, sizeof bytes);
    encode_32(bytes, l->state);
    kl_random_bytes(bytes, sizeof bytes);
    encode_32(bytes, l->verifier);
    encode_32(kl_sha256(kl_slice_str(l->verifier), bytes), l->challenge);
}

/* ---- authorization request ---- */

/* Returns true for an HTTP or HTTPS URL that consists of visible ASCII characters, and is therefore safe to print and
 * to put in a header. */
static bool is_plain_address(const char *url) {
    for (const char *c = url; *c; c++) {
        if (*c <= ' ' || *c > '~') {
            return false;
        }
    }
    return kl_cli__is_web_url(url);
}

/* Requests the authorization URL from the server, prints it, and opens it in a browser if possible. */
static enum kl_rc start_authorization(struct kl_cli *cli, const struct login *l, int listener, struct kl_err *err) {
    struct kl_client_response response;
    struct kl_buf body = {0};
    kl_msg_put_authorize_request(
        &body, &(struct kl_msg_authorize_request){.provider = kl_slice_str(cli->options.provider),
                   .redirect_uri = kl_slice_str(l->redirect_uri),
                   .state = kl_slice_str(l->state),
                   .code_challenge = kl_slice_str(l->challenge)});
    enum kl_rc rc =
        kl_client_request(cli->client, "POST", "/v1/api/auth/authorize", kl_buf_view(&body), &response, err);
    kl_buf_deinit(&body);
    KL_TRY(rc);
    json_t *root = json_loadb(response.body.ptr ? response.body.ptr : "", response.body.len, 0, NULL);
    const char *url = json_string_value(json_object_get(root, "url"));
    const char *message = json_string_value(json_object_get(root, "message"));
    if (url && is_plain_address(url)) {
        fprintf(stderr, "To log in, open this URL in a browser on this machine:\n%s\n", url);
        kl_cli__open_browser(url, listener);
    } else {
        rc = kl_fail(err, KL_E_INVALID_CREDENTIALS, "login failed: %.300s",
            message ? message : "the server returned no authorization URL");
    }
    json_decref(root);
    return rc;
}

/* ---- redirect from the provider ---- */

/* Appends the URL-decoded value of the named query parameter, or nothing if it is absent. */
static void get_parameter(struct kl_slice query, const char *name, struct kl_buf *out) {
    while (query.len > 0) {
        const char *end = memchr(query.ptr, '&', query.len);
        struct kl_slice pair = kl_slice(query.ptr, end ? (size_t)(end - query.ptr) : query.len);
        size_t n = strlen(name);
        query = kl_slice_from(query, pair.len + (end != NULL));
        if (pair.len <= n || pair.ptr[n] != '=' || !kl_slice_starts_with(pair, kl_slice_str(name))) {
            continue;
        }
        for (size_t i = n + 1; i < pair.len; i++) {
            if (pair.ptr[i] == '%' && i + 2 < pair.len && kl_hex_decode(out, kl_slice(pair.ptr + i + 1, 2))) {
                i += 2;
            } else {
                kl_buf_putc(out, pair.ptr[i] == '+' ? ' ' : pair.ptr[i]);
            }
        }
        return;
    }
}

/* Reads a request and returns the query string of "GET /callback?query HTTP/1.1", or an empty slice for any other
 * request. All headers are read, because closing a socket with unread data would reset the connection and lose the
 * response. */
static struct kl_slice read_query(int fd, char request[REQUEST_MAX]) {
    static const char begin[] = "GET /callback?";
    struct pollfd p = {.fd = fd, .events = POLLIN};
    size_t len = 0;
    ssize_t got = 1;
    while (got > 0 && !memmem(request, len, "\r\n\r\n", 4) && len < REQUEST_MAX - 1 && poll(&p, 1, REQUEST_MS) == 1) {
        got = recv(fd, request + len, REQUEST_MAX - 1 - len, 0);
        len += got > 0 ? (size_t)got : 0;
    }
    request[len] = '\0';
    const char *query = request + strlen(begin);
    return strncmp(request, begin, strlen(begin)) == 0 ? kl_slice(query, strcspn(query, " \r\n")) : KL_SLICE_NONE;
}

/* Accepts one HTTP connection and responds to it. If the request has the expected OAuth `state`, stores its query
 * parameters in `l` and returns true. */
static bool handle_callback(int listener, struct login *l) {
    char request[REQUEST_MAX];
    struct kl_buf state = {0};
    int fd = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
    if (fd < 0) {
        return false;
    }
    struct kl_slice query = read_query(fd, request);
    get_parameter(query, "state", &state);
    bool state_matches = state.len == strlen(l->state) && CRYPTO_memcmp(state.data, l->state, state.len) == 0;
    if (state_matches) {
        get_parameter(query, "code", &l->code);
        get_parameter(query, "iss", &l->issuer);
        get_parameter(query, "error_description", &l->error);
    }
    if (state_matches && l->error.len == 0) {
        get_parameter(query, "error", &l->error);
    }
    dprintf(fd, "HTTP/1.1 %s\r\nContent-Type: text/plain\r\nCache-Control: no-store\r\nConnection: close\r\n\r\n%s\n",
        state_matches ? "200 OK" : "404 Not Found",
        state_matches ? "You can close this page and return to kalam."
                      : "This request does not match the login that kalam is waiting for.");
    close(fd);
    kl_buf_deinit(&state);
    return state_matches;
}

/* Waits for the identity provider to redirect the browser. Fails if the provider returns no authorization code, on
 * Ctrl+C, or after five minutes. */
static enum kl_rc await_code(int listener, struct login *l, struct kl_err *err) {
    struct pollfd wait[] = {{.fd = listener, .events = POLLIN}, {.fd = kl_cli__interrupt_fd(), .events = POLLIN}};
    for (int64_t end = kl_clock_mono_ms() + LOGIN_TIMEOUT_MS, left = LOGIN_TIMEOUT_MS; left > 0;
         left = end - kl_clock_mono_ms()) {
        if (kl_cli__interrupted()) {
            return kl_fail(err, KL_E_CANCELLED, "login canceled");
        }
        if (poll(wait, KL_LEN(wait), (int)left) > 0 && wait[0].revents && handle_callback(listener, l)) {
            if (l->code.len > 0) {
                return KL_OK;
            }
            return kl_fail(err, KL_E_INVALID_CREDENTIALS, "the identity provider rejected the login: %.*s",
                KL_FMT(kl_buf_view(&l->error)));
        }
    }
    kl_fail(err, KL_E_TIMEOUT, "timed out after five minutes waiting for the browser login");
    kl_err_hint(err, "The provider must allow the redirect to %s", l->redirect_uri);
    return KL_E_TIMEOUT;
}

static enum kl_rc exchange_code(struct kl_cli *cli, const struct login *l, struct kl_err *err) {
    struct kl_buf body = {0};
    kl_msg_put_exchange_request(
        &body, &(struct kl_msg_exchange_request){.provider = kl_slice_str(cli->options.provider),
                   .redirect_uri = kl_slice_str(l->redirect_uri),
                   .code = kl_buf_view(&l->code),
                   .iss = kl_buf_view(&l->issuer),
                   .code_verifier = kl_slice_str(l->verifier)});
    enum kl_rc rc = kl_client_exchange(cli->client, kl_buf_view(&body), err);
    kl_buf_deinit(&body);
    return rc;
}

enum kl_rc kl_cli__provider_login(struct kl_cli *cli, struct kl_err *err) {
    struct login l = {0};
    int port = cli->options.callback_port ? cli->options.callback_port : KL_CLI_CALLBACK_PORT;
    int listener = kl_cli__listen(port);
    if (listener < 0) {
        kl_fail(err, KL_E_IO, "cannot listen for the browser on port %d: %s", port, strerror(errno));
        kl_err_hint(err, "Use --callback-port to choose another port that the provider allows.");
        return KL_E_IO;
    }

    generate_secrets(&l);
    snprintf(l.redirect_uri, sizeof l.redirect_uri, "http://127.0.0.1:%d/callback", port);
    enum kl_rc rc = start_authorization(cli, &l, listener, err);
    if (rc == KL_OK) {
        rc = await_code(listener, &l, err);
    }
    close(listener);

    if (rc == KL_OK) {
        rc = exchange_code(cli, &l, err);
    }
    kl_buf_deinit(&l.code);
    kl_buf_deinit(&l.issuer);
    kl_buf_deinit(&l.error);
    return rc;
}
