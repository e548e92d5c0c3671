/* GET /: the URL that the server prints at startup. A browser gets a page that describes the server and how to connect
 * (welcome.html). Other clients get similar information as JSON. */
#include "net/core/page.h"
#include "net/routes/routes.h"

KL_NET__BUILT_IN(kl_net__welcome_page, KL_WELCOME_PAGE);

/* Writes a shell expression that expands to the local root token, or "$TOKEN" if the token file's path is unknown. */
static void put_root_token(struct kl_net__request *r, struct kl_buf *out) {
    kl_buf_puts(out, "$(cat '");
    if (kl_root_token_path(r->loop->net->port, out, false, NULL) == KL_OK) {
        kl_buf_puts(out, "')");
    } else {
        kl_buf_clear(out);
        kl_buf_puts(out, "$TOKEN");
    }
}

/* Renders the welcome page, with connection instructions for a local or a remote client. */
static void respond_page(struct kl_net__request *r) {
    struct kl_buf token = {0};
    if (r->local) {
        put_root_token(r, &token);
    } else {
        kl_buf_puts(&token, "$TOKEN");
    }
    const char *in_container = kl_net__container_command(r);
    kl_autofree char *command =
        in_container != NULL ? kl_xstrdup(in_container) : kl_xprintf("kalam --url %.*s", KL_FMT(kl_net__base_url(r)));
    const struct kl_net__page_part parts[] = {{"version", KL_S(KL_VERSION)}, {"address", kl_net__base_url(r)},
        {"token", kl_buf_view(&token)}, {"command", kl_slice_str(command)},
        {"who", r->local || in_container != NULL ? KL_S("On this machine, the CLI connects as root without a password.")
                                                 : KL_S("The CLI prompts for your user name and password.")},
        {"token_from", r->local ? KL_S("On this machine, the root token is in a file that is rewritten at each start.")
                                : KL_S("Get a token from POST /v1/api/auth/login.")}};
    kl_net__respond_page(r, 200, &(struct kl_net__page){kl_net__welcome_page, parts, KL_LEN(parts), false});
    kl_buf_deinit(&token);
}

void kl_net__welcome(struct kl_net__request *r) {
    struct kl_slice accept = kl_net__header(r, "accept");
    kl_net__add_header(r, "cache-control", KL_S("no-store"));
    kl_net__add_header(r, "vary", KL_S("Accept"));
    if (accept.len > 0 && memmem(accept.ptr, accept.len, "text/html", 9)) {
        respond_page(r);
        return;
    }
    kl_msg_put_server_info(&r->out, &(struct kl_msg_server_info){.name = KL_S("KalamDB"),
                                        .version = KL_S(KL_VERSION),
                                        .api_version = KL_S("v1"),
                                        .sql = KL_S("/v1/api/sql"),
                                        .login = KL_S("/v1/api/auth/login"),
                                        .websocket = KL_S("/v1/ws"),
                                        .health = KL_S("/health")});
    kl_net__respond_json(r, 200);
}
