/* WebSocket framing for the sessions of `kalam migrate`, which lets the PostgreSQL protocol pass an HTTP proxy.
 *
 * The payloads of the binary messages form one byte stream in each direction, so their boundaries have no meaning. The
 * client sends the pings. Runs on the connection's event loop. */
#include "http/websocket/websocket.h"
#include "net/pg/pg.h"

#include <stdlib.h>

#define PAYLOAD_MAX ((size_t)64 << 10) /* in both directions */

struct kl_net__pg_websocket {
    struct kl_ws_parser parser;
    struct kl_buf frames; /* output; at most one binary message, and pongs up to twice its limit */
    size_t n_sent;        /* bytes of `frames` that the transport has accepted */
};

struct kl_net__pg_websocket *kl_net__pg_websocket_new(void) {
    struct kl_net__pg_websocket *w = kl_xcalloc(1, sizeof *w);
    kl_ws_parser_init(&w->parser, PAYLOAD_MAX);
    return w;
}

void kl_net__pg_websocket_free(struct kl_net__pg_websocket *w) {
    if (w != NULL) {
        kl_ws_parser_deinit(&w->parser);
        kl_buf_deinit(&w->frames);
        free(w);
    }
}

static void put_frame(struct kl_net__pg_websocket *w, enum kl_ws_opcode opcode, struct kl_slice payload) {
    uint8_t header[10];
    kl_buf_append(&w->frames, header, kl_ws_header(header, opcode, payload.len));
    kl_buf_slice(&w->frames, payload);
}

bool kl_net__pg_input(struct kl_net__pg *c, struct kl_slice bytes) {
    struct kl_net__pg_websocket *w = c->websocket;
    if (w == NULL) {
        kl_pgwire_input(c->session, bytes);
        return true;
    }
    for (enum kl_ws_event event; (event = kl_ws_feed(&w->parser, &bytes)) != KL_WS_NEED_MORE;) {
        if (event == KL_WS_ON_BINARY) {
            kl_pgwire_input(c->session, kl_ws_payload(&w->parser, event));
        } else if (event != KL_WS_ON_PING && event != KL_WS_ON_PONG) {
            return false;
        } else if (event == KL_WS_ON_PING && w->frames.len < 2 * PAYLOAD_MAX) {
            put_frame(w, KL_WS_PONG, kl_ws_payload(&w->parser, event));
        }
    }
    return true;
}

struct kl_slice kl_net__pg_output(struct kl_net__pg *c) {
    struct kl_net__pg_websocket *w = c->websocket;
    struct kl_slice output = kl_pgwire_output(c->session);
    if (w == NULL) {
        return output;
    }
    if (w->frames.len == 0 && output.len > 0) {
        output = kl_slice_head(output, PAYLOAD_MAX);
        put_frame(w, KL_WS_BINARY, output);
        kl_pgwire_sent(c->session, output.len);
    }
    if (w->frames.failed) {
        kl_pgwire_end(c->session, NULL, NULL);
        return KL_SLICE_NONE;
    }
    return kl_slice_from(kl_buf_view(&w->frames), w->n_sent);
}

void kl_net__pg_sent(struct kl_net__pg *c, size_t n) {
    struct kl_net__pg_websocket *w = c->websocket;
    if (w == NULL) {
        kl_pgwire_sent(c->session, n);
        return;
    }
    w->n_sent += n;
    if (w->n_sent == w->frames.len) {
        w->frames.len = w->n_sent = 0;
    }
}
