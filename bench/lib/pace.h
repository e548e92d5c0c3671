/* Sends writes and measures the latency of their events, either one write at a time or at a fixed rate.
 *
 * At a fixed rate, each write is sent at its scheduled time even if earlier ones are still pending, and its latency is
 * measured from that time. A stall therefore affects the latency of every write that it delays, not just of one. */
#ifndef KL_BENCH_PACE_H
#define KL_BENCH_PACE_H

#include "loop.h"
#include "options.h"

struct kl_bench_write {
    uint64_t due_ns, sent_ns, event_ns, response_ns;
};

struct kl_bench_pace {
    /* Writes per second. If it is 0, each write waits for the event and the response of the previous one. */
    uint64_t rate;
    uint64_t pause_ns; /* delay between writes if `rate` is 0 */
    uint64_t events;   /* number of measured writes; an extra 10% are sent first as a warmup */
    /* Sends write `i`. Returns false if it cannot be sent until more input has arrived. */
    bool (*send)(uint64_t i);
    uint64_t total, sent, events_received, responses_received;
    struct kl_bench_write *writes;
};

/* Defines the options --events and --rate. */
#define KL_BENCH_PACE(p)                                                                                               \
    KL_BENCH_NUMBER("events", &(p)->events, 1, 10000000), KL_BENCH_NUMBER("rate", &(p)->rate, 0, 1000000)
/* Sends all writes, and runs the loop until each has received its event and its response. */
void kl_bench_pace_run(struct kl_bench_pace *p, struct kl_bench_loop *l);
/* Records the arrival of the event for write `i`. Exits if the event is a duplicate or the write was never sent. */
void kl_bench_pace_on_event(struct kl_bench_pace *p, uint64_t i);
/* Records the arrival of the response to write `i`. */
void kl_bench_pace_on_response(struct kl_bench_pace *p, uint64_t i);
/* Adds the latency results of the measured writes to `r`. */
void kl_bench_pace_report(const struct kl_bench_pace *p, struct kl_bench_results *r);

#endif
