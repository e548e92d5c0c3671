/* GET /: the address that the server prints when it starts. A browser gets a page that says what runs here and how to
 * go on (welcome.html), any other client the same as JSON. The page asks for nothing else: styles carry a nonce,
 * scripts are not allowed. */
#include "net/internal.h"

#include <stdio.h>

/* The file's bytes and a NUL. */
__asm__(".pushsection .rodata\n"
        "kl_net__welcome_page: .incbin \"" KL_WELCOME_PAGE "\"\n"
        ".byte 0\n"
        ".popsection\n");
extern const char kl_net__welcome_page[] __attribute__((visibility("hidden")));

struct part {
    const char *name; /* {{name}} in the page */
    struct kl_slice value;
};

static void put_html(struct kl_buf *out, struct kl_slice text) {
    for (size_t i = 0; i < text.len; i++) {
        if (strchr("<>&\"'", text.ptr[i])) {
            kl_buf_printf(out, "&#%d;", text.ptr[i]);
        } else {
            kl_buf_putc(out, text.ptr[i]);
        }
    }
}

static void fill_in(struct kl_buf *out, const char *page, const struct part *parts, size_t n) {
    const char *open;
    while ((open = strstr(page, "{{")) != NULL) {
        const char *name = open + 2, *close = strstr(name, "}}");
        KL_ASSERT(close);
        kl_buf_append(out, page, (size_t)(open - page));
        for (size_t i = 0; i < n; i++) {
            if (kl_slice_eq_str(kl_slice(name, (size_t)(close - name)), parts[i].name)) {
                put_html(out, parts[i].value);
            }
        }
        page = close + 2;
    }
    kl_buf_puts(out, page);
}

/* It will stand in commands that people copy into a shell. */
static bool is_plain_host(h2o_iovec_t host) {
    for (size_t i = 0; i < host.len; i++) {
        char c = host.base[i];
        bool plain =
            (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || (c && strchr(".-:[]", c));
        if (!plain) {
            return false;
        }
    }
    return host.len > 0 && host.len < 256;
}

/* The address under which this client reaches the server. */
static void put_address(struct kl_net__request *r, struct kl_buf *out) {
    const struct kl_net *n = r->loop->net;
    h2o_iovec_t host = r->req->authority;
    if (n->o.public_origin) {
        kl_buf_puts(out, n->o.public_origin);
    } else if (is_plain_host(host)) {
        kl_buf_printf(out, "%s://%.*s", r->https ? "https" : "http", (int)host.len, host.base);
    } else {
        kl_buf_printf(out, "http://127.0.0.1:%d", n->port);
    }
}

/* What a shell puts in place of root's token. */
static void put_root_token(struct kl_net__request *r, struct kl_buf *out) {
    kl_buf_puts(out, "$(cat '");
    if (kl_root_token_path(r->loop->net->port, out, false, NULL) == KL_OK) {
        kl_buf_puts(out, "')");
    } else {
        kl_buf_clear(out);
        kl_buf_puts(out, "$TOKEN");
    }
}

static void respond_page(struct kl_net__request *r) {
    struct kl_buf address = {0}, token = {0};
    char nonce[17], policy[200];
    snprintf(nonce, sizeof nonce, "%016llx", (unsigned long long)kl_random_u64());
    snprintf(policy, sizeof policy,
        "default-src 'none'; style-src 'nonce-%s'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors "
        "'none'",
        nonce);
    put_address(r, &address);
    if (r->local) {
        put_root_token(r, &token);
    } else {
        kl_buf_puts(&token, "$TOKEN");
    }
    const struct part parts[] = {{"nonce", kl_slice_str(nonce)}, {"version", KL_S(KL_VERSION)},
        {"address", kl_buf_view(&address)}, {"token", kl_buf_view(&token)},
        {"who", r->local ? KL_S("On this machine it connects as root, without a password.")
                         : KL_S("It asks for your name and your password.")},
        {"token_from", r->local ? KL_S("On this machine root's token lies in a file, new at each start.")
                                : KL_S("With a token from POST /v1/api/auth/login.")}};
    fill_in(&r->out, kl_net__welcome_page, parts, KL_LEN(parts));
    kl_buf_deinit(&address);
    kl_buf_deinit(&token);
    kl_net__add_header(r, "content-security-policy", kl_slice_str(policy));
    kl_net__add_header(r, "x-content-type-options", KL_S("nosniff"));
    kl_net__add_header(r, "referrer-policy", KL_S("no-referrer"));
    kl_net__respond(r, 200, "text/html; charset=utf-8");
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
