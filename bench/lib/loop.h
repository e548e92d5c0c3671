/* A single-threaded epoll loop that serves many connections with minimal client overhead. Each wakeup performs one
 * large read into a shared buffer and passes the data to the connection's callback. A connection stores only the
 * incomplete message at the end, so thousands of idle connections use almost no memory. */
#ifndef KL_BENCH_LOOP_H
#define KL_BENCH_LOOP_H

#include "http.h"

struct kl_bench_conn {
    int fd;
    uint32_t partial_len;
    char *partial; /* start of an incomplete message, or NULL */
    /* Consumes the complete messages at the start of `in`, and returns their total length. */
    size_t (*consume)(struct kl_bench_conn *c, const char *in, size_t len);
    /* Optional. Called after the loop has closed a connection that the server ended, and has set `fd` to -1. */
    void (*on_close)(struct kl_bench_conn *c);
};

struct kl_bench_loop {
    int ep;
    char *in;
};
/* Initializes the loop and raises the open file limit enough for `connections`. Exits if that is not permitted. */
void kl_bench_loop_init(struct kl_bench_loop *l, unsigned connections);
/* Starts reading from the connected socket `fd`. `c` must stay at the same address until the program exits. */
void kl_bench_loop_add(struct kl_bench_loop *l, struct kl_bench_conn *c, int fd,
    size_t (*consume)(struct kl_bench_conn *c, const char *in, size_t len));
/* Waits up to `timeout_ns` for input, and processes what has arrived. Exits if the server closes a connection that
 * has no on_close. */
void kl_bench_loop_poll(struct kl_bench_loop *l, uint64_t timeout_ns);
/* Processes input for `ms` milliseconds. */
void kl_bench_loop_run(struct kl_bench_loop *l, uint64_t ms);

#endif
