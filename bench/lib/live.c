/* Implements the live query connections declared in live.h. */
#include "live.h"
#include <stdlib.h>
#include <string.h>

#define OPENING_MAX 128 /* maximum number of pending connections or subscriptions */
#define ACK_TIMEOUT_NS 60000000000ULL
#define POLL_NS 100000000
#define MESSAGE_MAX 1024

bool kl_bench_has(const struct kl_bench_ws_frame *f, const char *text) {
    return memmem(f->data, f->len, text, strlen(text)) != NULL;
}

void kl_bench_unexpected(const struct kl_bench_ws_frame *f) {
    kl_bench_die("unexpected message: %.*s", (int)(f->len < 400 ? f->len : 400), f->data);
}

/* Consumes auth_success and pending acknowledgments, and passes other messages to the program. */
static void on_message(struct kl_bench_sub *s, const struct kl_bench_ws_frame *f) {
    struct kl_bench_live *l = s->live;
    if (!s->authenticated) {
        if (!kl_bench_has(f, "\"auth_success\"")) {
            kl_bench_unexpected(f);
        }
        s->authenticated = true;
        l->authenticated++;
        if (l->on_open != NULL) {
            l->on_open(s);
        }
    } else if (s->acks_due > 0 && kl_bench_has(f, "\"subscription_ack\"")) {
        s->acks_due--;
        l->acks_due--;
    } else {
        l->on_message(s, f);
    }
}

/* Dispatches a frame by its opcode: passes messages on, responds to pings, and exits on a close frame. */
static void on_frame(struct kl_bench_sub *s, const struct kl_bench_ws_frame *f) {
    switch (f->opcode) {
    case KL_WS_TEXT:
    case KL_WS_BINARY:
        on_message(s, f);
        break;
    case KL_WS_PING:
        s->live->pings++;
        kl_bench_ws_send(s->conn.fd, KL_WS_PONG, f->data, f->len);
        break;
    case KL_WS_PONG:
        break;
    case KL_WS_CLOSE:
        kl_bench_die("the server closed a WebSocket: %.*s", f->len > 2 ? (int)f->len - 2 : 0, f->data + 2);
    default:
        kl_bench_die("unexpected frame with opcode %d", f->opcode);
    }
}

static size_t consume_frames(struct kl_bench_conn *c, const char *in, size_t len) {
    struct kl_bench_sub *s = (struct kl_bench_sub *)c;
    struct kl_bench_ws_frame f;
    size_t used = 0;
    if (!s->upgraded) {
        s->upgraded = kl_bench_ws_upgraded(in, len, &used);
    }
    for (; s->upgraded && kl_bench_ws_parse(in + used, len - used, &f); used += f.size) {
        on_frame(s, &f);
    }
    return used;
}

void kl_bench_live_connect(struct kl_bench_live *l, struct kl_bench_sub *s, int port) {
    size_t len;
    char *request = kl_bench_ws_upgrade(s->token, l->gzip, &len);
    s->live = l;
    s->upgraded = s->authenticated = false;
    kl_bench_loop_add(&l->loop, &s->conn, kl_bench_connect_nth(port, s->index), consume_frames);
    kl_bench_send(s->conn.fd, request, len);
    free(request);
}

struct kl_bench_sub *kl_bench_live_open(struct kl_bench_live *l, unsigned n, char **tokens, size_t n_tokens) {
    struct kl_bench_sub *all = kl_bench_alloc(n * sizeof(*all));
    kl_bench_loop_init(&l->loop, n);
    for (unsigned opened = 0; l->authenticated < n;) {
        while (opened < n && opened - l->authenticated < OPENING_MAX) {
            all[opened].index = opened;
            all[opened].token = tokens[opened % n_tokens];
            kl_bench_live_connect(l, &all[opened], l->port);
            opened++;
        }
        kl_bench_loop_poll(&l->loop, POLL_NS);
    }
    return all;
}

size_t kl_bench_subscribe_text(char *out, size_t size, const char *id, const char *sql, const char *options) {
    int len = snprintf(out, size, "{\"type\":\"subscribe\",\"subscription\":{\"id\":\"%s\",\"sql\":\"%s\"%s%s}}", id,
        sql, options ? ",\"options\":" : "", options ? options : "");
    if (len < 0 || (size_t)len >= size) {
        kl_bench_die("a subscribe message of %d bytes is too long", len);
    }
    return (size_t)len;
}

void kl_bench_subscribe_send(struct kl_bench_sub *s, const char *frames, size_t len, unsigned count) {
    s->acks_due += count;
    s->live->acks_due += count;
    kl_bench_send(s->conn.fd, frames, len);
}

void kl_bench_subscribe_all(struct kl_bench_live *l, struct kl_bench_sub *all, const char *sql) {
    char text[MESSAGE_MAX], frame[MESSAGE_MAX + KL_WS_HEAD_MAX];
    size_t len = kl_bench_subscribe_text(text, sizeof(text), "s1", sql, NULL);
    uint64_t start = kl_bench_now_ns();
    len = kl_bench_ws_put(frame, KL_WS_TEXT, text, len);
    for (unsigned sent = 0; sent < l->authenticated || l->acks_due > 0;) {
        while (sent < l->authenticated && l->acks_due < OPENING_MAX) {
            kl_bench_subscribe_send(&all[sent++], frame, len, 1);
        }
        kl_bench_loop_poll(&l->loop, POLL_NS);
        if (kl_bench_now_ns() - start > ACK_TIMEOUT_NS) {
            kl_bench_die("%llu subscriptions were not acknowledged", (unsigned long long)l->acks_due);
        }
    }
}
