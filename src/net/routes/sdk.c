/* GET /sdk/...: the SDK packages that were built with this server. They contain no secrets, so no authentication is
 * needed. The index is an HTML page with relative links, so it works under any path prefix of a proxy. */
#include "assets/assets.h"
#include "net/routes/routes.h"

void kl_net__sdk(struct kl_net__request *r) {
    struct kl_slice name = kl_slice_from(r->path, strlen("/sdk/"));
    kl_net__add_header(r, "cache-control", KL_S("no-cache"));
    if (name.len == 0) {
        kl_buf_puts(
            &r->out, "<!doctype html>\n<title>KalamDB SDK</title>\n<h1>KalamDB SDK " KL_VERSION "</h1>\n<ul>\n");
        for (const struct kl_asset *file = kl_assets_sdk; file->path != NULL; file++) {
            kl_buf_printf(&r->out, "<li><a href=\"%s\">%s</a></li>\n", file->path, file->path);
        }
        kl_buf_puts(&r->out, "</ul>\n");
        kl_net__respond(r, 200, "text/html; charset=utf-8");
        return;
    }

    for (const struct kl_asset *file = kl_assets_sdk; file->path != NULL; file++) {
        if (kl_slice_eq_str(name, file->path)) {
            kl_net__start_response(r, 200, "application/octet-stream", file->bytes.len);
            kl_net__send(r, file->bytes, true);
            return;
        }
    }
    kl_net__respond_error(r, 404, "not_found", "package not found; GET /sdk/ lists the packages");
}
