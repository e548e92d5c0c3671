/* Manages many WebSocket connections for live queries on one thread. This module performs the upgrade, authentication
 * and subscription, and responds to pings. It passes all other messages to the program's callback. */
#ifndef KL_BENCH_LIVE_H
#define KL_BENCH_LIVE_H

#include "loop.h"
#include "ws.h"

struct kl_bench_live;
struct kl_bench_sub {
    struct kl_bench_conn conn; /* must be the first field */
    struct kl_bench_live *live;
    const char *token;
    uint32_t index;    /* number of this connection, starting at 0 */
    uint32_t acks_due; /* subscriptions that were sent but are not acknowledged yet */
    bool upgraded, authenticated;
    uint64_t count; /* counter for use by the calling program */
};

struct kl_bench_live {
    struct kl_bench_loop loop;
    int port;
    bool gzip;
    /* Optional. Called when a connection has been authenticated. */
    void (*on_open)(struct kl_bench_sub *s);
    /* Called for each message after auth_success, except for pending subscription acknowledgments. */
    void (*on_message)(struct kl_bench_sub *s, const struct kl_bench_ws_frame *f);
    unsigned authenticated;
    uint64_t acks_due, pings;
};

/* Opens `n` connections, using the tokens in round-robin order, and returns their array once all are authenticated. `l`
 * must be zeroed except for port, gzip and on_message, and is managed by this module afterwards. */
struct kl_bench_sub *kl_bench_live_open(struct kl_bench_live *l, unsigned n, char **tokens, size_t n_tokens);

/* Starts to open one connection with s->token and s->index, or to reopen a closed one. l->loop must be initialized. */
void kl_bench_live_connect(struct kl_bench_live *l, struct kl_bench_sub *s, int port);

/* Writes a subscribe message to `out` and returns its length. `options` is JSON, or NULL to receive only changes. */
size_t kl_bench_subscribe_text(char *out, size_t size, const char *id, const char *sql, const char *options);
/* Sends `count` subscribe messages, already encoded as consecutive frames, and counts their acknowledgments as pending.
 * Does not wait for them. */
void kl_bench_subscribe_send(struct kl_bench_sub *s, const char *frames, size_t len, unsigned count);
/* Subscribes every connection to `sql` with the id "s1", and returns when all subscriptions are acknowledged. */
void kl_bench_subscribe_all(struct kl_bench_live *l, struct kl_bench_sub *all, const char *sql);

/* Returns true if the frame's payload contains `text`. */
bool kl_bench_has(const struct kl_bench_ws_frame *f, const char *text);
/* Reports the frame as an unexpected message and exits. */
void kl_bench_unexpected(const struct kl_bench_ws_frame *f) __attribute__((noreturn));

#endif
