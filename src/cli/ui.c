/* Implements `kalam ui`, which opens the web console in a browser, logged in as root.
 *
 * The server issues a one-time login code that is valid for one minute. The code is placed in the URL fragment, so that
 * the browser passes it only to the page, which then removes it from the URL. */
#include "cli/internal.h"

#include <openssl/crypto.h>
#include <stdlib.h>

/* ---- one-time login code ---- */

static enum kl_rc response_error(const struct kl_client_response *response, struct kl_err *err) {
    json_t *body = json_loadb(response->body.ptr ? response->body.ptr : "", response->body.len, 0, NULL);
    const char *message = json_string_value(json_object_get(body, "message"));
    kl_fail(
        err, KL_E_INVALID_CREDENTIALS, "%.300s", message ? message : "the web console is not available on this server");
    json_decref(body);
    return KL_E_INVALID_CREDENTIALS;
}

/* Checks that the server has a console, requests a login code, and writes the console URL with that code to `ret`. */
static enum kl_rc get_login_url(struct kl_cli *cli, char *ret, size_t size, struct kl_err *err) {
    struct kl_client_response response;
    KL_TRY(kl_client_request(cli->client, "GET", "/ui/", KL_SLICE_NONE, &response, err));
    if (response.status != 200) {
        return response_error(&response, err);
    }
    KL_TRY(kl_client_post(cli->client, "/v1/api/auth/code", KL_S("{}"), &response, err));
    if (response.status != 200) {
        enum kl_rc rc = response_error(&response, err);
        kl_cli__hint_at_container(cli, err); /* an earlier server on this port may have left its token file */
        return rc;
    }
    json_t *body = json_loadb(response.body.ptr, response.body.len, 0, NULL);
    const char *code = json_string_value(json_object_get(body, "code"));
    bool plain = code && strlen(code) == strspn(code, "0123456789abcdef");
    if (plain) {
        const struct kl_url *url = kl_client_url(cli->client);
        const char *scheme = url->tls ? "https" : "http", *published = getenv("KALAMDB_PUBLISHED_PORT");
        int64_t port;
        if (published != NULL && kl_parse_i64(kl_slice_str(published), &port) && port > 0) {
            /* The browser runs on the container's host. */
            snprintf(ret, size, "%s://localhost:%lld/ui/#code=%s", scheme, (long long)port, code);
        } else {
            snprintf(ret, size, "%s://%s/ui/#code=%s", scheme, url->authority, code);
        }
    }
    json_decref(body);
    return plain ? KL_OK : kl_fail(err, KL_E_CORRUPT, "the server's response contains no valid login code");
}

bool kl_cli__ui(struct kl_cli *cli) {
    char address[400];
    struct kl_err err = {0};
    if (get_login_url(cli, address, sizeof address, &err) != KL_OK) {
        kl_cli__report_error(cli, &err);
        return false;
    }
    struct kl_buf out = {0};
    kl_buf_printf(&out, "%s\n", address);
    kl_cli__print(cli, &out);
    kl_buf_deinit(&out);
    fprintf(stderr, "This link can be used once, and expires in one minute.\n");
    kl_cli__open_browser(address, -1);
    OPENSSL_cleanse(address, sizeof address);
    return true;
}
