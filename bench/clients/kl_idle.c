/* Measures the cost of idle connections. It opens --connections of them, using the users of --tokens in round-robin
 * order, each with one live query on a USER table. It reports the memory per connection and the idle CPU usage of the
 * server (--pid).
 *
 * At the end, it inserts one row for the first user. All of that user's connections, and no others, must receive it.
 * This proves that the connections are alive, because dead ones would cost nothing. The program is single-threaded. */
#include "live.h"
#include "options.h"
#include <stdlib.h>
#include <string.h>

#define SETTLE_MS 2000
#define EVENT_TIMEOUT_NS 10000000000ULL

struct config {
    int port, pid;
    unsigned connections;
    uint64_t idle_ms;
    char **tokens;
    size_t n_tokens;
    const char *table, *json;
};

static struct config cfg = {.connections = 18000, .idle_ms = 60000, .table = "bench.live"};
static uint64_t received;

static void on_message(struct kl_bench_sub *s, const struct kl_bench_ws_frame *f) {
    if (!kl_bench_has(f, "\"insert\"") || s->token != cfg.tokens[0] || s->count++ > 0) {
        kl_bench_unexpected(f);
    }
    received++;
}

/* Inserts a row for the first user, and returns the milliseconds until all of that user's connections have received
 * it. */
static double check_alive(struct kl_bench_live *l) {
    uint64_t start = kl_bench_now_ns();
    uint64_t own = (cfg.connections + cfg.n_tokens - 1) / cfg.n_tokens;
    char sql[256];
    snprintf(sql, sizeof(sql),
        "INSERT INTO %s (id, conversation_id, role_id, content) VALUES (%llu, 1, 'user', 'awake?')", cfg.table,
        (unsigned long long)(2000000000000000000ULL + start / 1000));
    free(kl_bench_sql(cfg.port, cfg.tokens[0], sql, NULL));
    while (received < own) {
        kl_bench_loop_poll(&l->loop, 10000000);
        if (kl_bench_now_ns() - start > EVENT_TIMEOUT_NS) {
            kl_bench_die("only %llu of %llu connections received the change", (unsigned long long)received,
                (unsigned long long)own);
        }
    }
    double ms = (double)(kl_bench_now_ns() - start) / 1e6;
    kl_bench_loop_run(&l->loop, 100); /* poll for 100 ms more, to detect events sent to the wrong connections */
    return ms;
}

/* Opens and subscribes the connections, and reports the server's memory growth and its CPU usage while they are
 * idle. */
static void measure(struct kl_bench_results *r) {
    struct kl_bench_live live = {.port = cfg.port, .on_message = on_message};
    char sql[256];
    uint64_t before = kl_bench_rss_bytes(cfg.pid), start = kl_bench_now_ns();
    snprintf(sql, sizeof(sql), "SELECT * FROM %s", cfg.table);
    struct kl_bench_sub *all = kl_bench_live_open(&live, cfg.connections, cfg.tokens, cfg.n_tokens);
    kl_bench_subscribe_all(&live, all, sql);
    double open_ms = (double)(kl_bench_now_ns() - start) / 1e6;
    kl_bench_loop_run(&live.loop, SETTLE_MS);
    uint64_t after = kl_bench_rss_bytes(cfg.pid), cpu = kl_bench_cpu_ns(cfg.pid);
    uint64_t idle_start = kl_bench_now_ns(), pings = live.pings;
    kl_bench_loop_run(&live.loop, cfg.idle_ms);
    cpu = kl_bench_cpu_ns(cfg.pid) - cpu;
    double idle_ns = (double)(kl_bench_now_ns() - idle_start);
    pings = live.pings - pings;
    double event_ms = check_alive(&live);
    kl_bench_result(r, "connections", cfg.connections);
    kl_bench_result(r, "users", (double)cfg.n_tokens);
    kl_bench_result(r, "open_ms", open_ms);
    kl_bench_result(r, "rss_before_kib", (double)before / 1024);
    kl_bench_result(r, "rss_after_kib", (double)after / 1024);
    kl_bench_result(r, "bytes_per_connection", ((double)after - (double)before) / cfg.connections);
    kl_bench_result(r, "idle_s", idle_ns / 1e9);
    kl_bench_result(r, "idle_cpu_percent", (double)cpu * 100 / idle_ns);
    kl_bench_result(r, "pings", (double)pings);
    kl_bench_result(r, "event_to_all_ms", event_ms);
}

int main(int argc, char **argv) {
    static const struct kl_bench_option options[] = {KL_BENCH_PORT(&cfg.port),
        KL_BENCH_TOKENS(&cfg.tokens, &cfg.n_tokens), KL_BENCH_INT("pid", &cfg.pid, 1, 1 << 30, .needed = true),
        KL_BENCH_TEXT("table", &cfg.table), KL_BENCH_INT("connections", &cfg.connections, 1, 1000000),
        KL_BENCH_NUMBER("idle-ms", &cfg.idle_ms, 100, 3600000), KL_BENCH_TEXT("json", &cfg.json), {0}};
    kl_bench_options(argc, argv, options);
    struct kl_bench_results r = {0};
    measure(&r);
    kl_bench_report(&r, cfg.json);
    return 0;
}
