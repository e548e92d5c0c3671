/* Implements the write pacing declared in pace.h. */
#include "pace.h"

#define SPIN_NS 100000 /* busy-poll for this long before a write is due, because a sleep can overshoot */
#define WAIT_NS 100000000
#define TIMEOUT_NS 10000000000ULL

/* Returns the time at which the next write is due, or UINT64_MAX if none can be sent until more input arrives. */
static uint64_t next_due(const struct kl_bench_pace *p, uint64_t begin_ns, uint64_t last_ns) {
    if (p->sent == p->total) {
        return UINT64_MAX;
    }
    if (p->rate > 0) {
        return begin_ns + p->sent * 1000000000 / p->rate;
    }
    return p->events_received == p->sent && p->responses_received == p->sent ? last_ns + p->pause_ns : UINT64_MAX;
}

static bool send_next(struct kl_bench_pace *p, uint64_t due_ns) {
    struct kl_bench_write *w = &p->writes[p->sent];
    w->sent_ns = kl_bench_now_ns();
    w->due_ns = p->rate > 0 ? due_ns : w->sent_ns;
    p->sent++;
    if (!p->send(p->sent - 1)) {
        p->sent--;
        return false;
    }
    return true;
}

void kl_bench_pace_run(struct kl_bench_pace *p, struct kl_bench_loop *l) {
    p->total = p->events + p->events / 10;
    p->writes = kl_bench_alloc(p->total * sizeof(*p->writes));
    uint64_t begin = kl_bench_now_ns(), last_ns = begin, last = 0;
    while (p->events_received < p->total || p->responses_received < p->total) {
        uint64_t now = kl_bench_now_ns(), due = next_due(p, begin, last_ns), wait = WAIT_NS;
        if (due <= now && send_next(p, due)) {
            continue;
        }
        if (due > now && due - now < WAIT_NS) {
            wait = due - now > SPIN_NS ? due - now - SPIN_NS : 0;
        }
        kl_bench_loop_poll(l, wait);
        if (p->events_received + p->responses_received != last) {
            last = p->events_received + p->responses_received;
            last_ns = kl_bench_now_ns();
        } else if (now - last_ns > TIMEOUT_NS) {
            kl_bench_die("timed out after %llu writes, %llu responses and %llu events", (unsigned long long)p->sent,
                (unsigned long long)p->responses_received, (unsigned long long)p->events_received);
        }
    }
}

void kl_bench_pace_on_event(struct kl_bench_pace *p, uint64_t i) {
    if (i >= p->sent || p->writes[i].event_ns != 0) {
        kl_bench_die("unexpected or duplicate event: %llu", (unsigned long long)i);
    }
    p->writes[i].event_ns = kl_bench_now_ns();
    p->events_received++;
}

void kl_bench_pace_on_response(struct kl_bench_pace *p, uint64_t i) {
    p->writes[i].response_ns = kl_bench_now_ns();
    p->responses_received++;
}

void kl_bench_pace_report(const struct kl_bench_pace *p, struct kl_bench_results *r) {
    struct kl_bench_samples events = {0}, responses = {0}, late = {0};
    for (uint64_t i = p->total - p->events; i < p->total; i++) {
        const struct kl_bench_write *w = &p->writes[i];
        kl_bench_samples_add(&events, w->event_ns - w->due_ns);
        kl_bench_samples_add(&responses, w->response_ns - w->due_ns);
        kl_bench_samples_add(&late, w->sent_ns - w->due_ns);
    }
    kl_bench_samples_sort(&responses);
    kl_bench_samples_sort(&late);
    kl_bench_result_latencies(r, &events);
    kl_bench_result(r, "answer_p50_us", kl_bench_samples_us(&responses, 0.5));
    kl_bench_result(r, "sent_late_p99_us", kl_bench_samples_us(&late, 0.99));
    kl_bench_result(r, "events", (double)events.count);
}
