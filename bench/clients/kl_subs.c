/* Measures very large numbers of subscriptions on SHARED tables: the server's memory per subscription, and the cost of
 * an INSERT that matches none of them.
 *
 *   --levels N,N,...     numbers of subscriptions; each level has its own table, and is spread over
 *                        --connections
 *   --filter equality    each subscription has its own thread id:  WHERE thread_id = 'thread-24'
 *   --filter range       each subscription has its own range:      WHERE price > 120 AND price < 125
 *   --insert-ms N        for this long, one client inserts rows that match no subscription; 0 skips this.
 *                        It alternates between the tables in small blocks, so that variations in disk
 *                        speed affect all levels equally. Mean latency and CPU time are medians over
 *                        the blocks.
 *
 * At the end, it inserts some rows that each match one subscription. Only that subscription may receive the row, and
 * any unexpected message is fatal. The program is single-threaded. */
#include "live.h"
#include "options.h"
#include <stdlib.h>
#include <string.h>

#define LEVELS_MAX 5
#define BATCH 32  /* maximum unacknowledged subscriptions per connection */
#define ACTIVE 16 /* number of connections that subscribe concurrently */
#define BLOCK 20  /* maximum consecutive inserts into one table */
#define BLOCK_NS 500000000ULL
#define ROUNDS_MIN 3
#define CHECKS 50
#define SETTLE_MS 1000
#define POLL_NS 100000000
#define TIMEOUT_NS 20000000000ULL
#define TEXT_MAX 512

struct level {
    uint64_t n;
    double bytes_each, subscribe_us;
    /* latency per insert; mean latency and CPU time per block of consecutive inserts */
    struct kl_bench_samples inserts, means, cpu;
};

struct config {
    int port, pid;
    unsigned connections, n_levels;
    bool range;
    uint64_t insert_ms;
    char *writer_token, **tokens;
    size_t n_tokens;
    const char *json;
};

static struct config cfg = {.connections = 1000};
static struct level levels[LEVELS_MAX];
static struct kl_bench_live live;
static struct kl_bench_sub *conns;
static int writer;
static uint64_t next_id, received;
static char expected_id[64]; /* quoted id of the subscription that should receive an event, or empty */
static uint32_t expected_index;

static void on_message(struct kl_bench_sub *s, const struct kl_bench_ws_frame *f) {
    if (expected_id[0] == '\0' || s->index != expected_index || !kl_bench_has(f, "\"insert\"") ||
        !kl_bench_has(f, expected_id)) {
        kl_bench_unexpected(f);
    }
    received++;
}

/* ---- subscribing: subscription k of a level uses connection k % connections ---- */

static size_t put_subscription(char *out, unsigned level, uint64_t k) {
    char id[32], sql[TEXT_MAX / 2], text[TEXT_MAX];
    unsigned long long n = k;
    snprintf(id, sizeof(id), "%u-%llu", level, n);
    if (cfg.range) {
        snprintf(sql, sizeof(sql), "SELECT * FROM bench.watched%u WHERE price > %llu AND price < %llu", level, n * 10,
            n * 10 + 5);
    } else {
        snprintf(sql, sizeof(sql), "SELECT * FROM bench.watched%u WHERE thread_id = 'thread-%llu'", level, n * 2);
    }
    return kl_bench_ws_put(out, KL_WS_TEXT, text, kl_bench_subscribe_text(text, sizeof(text), id, sql, NULL));
}

/* Sends the next batch of subscribe messages on a connection that has no pending acknowledgments. Returns false if the
 * connection has already sent all of its subscriptions. */
static bool subscribe_more(struct kl_bench_sub *s, unsigned level) {
    char frames[BATCH * (TEXT_MAX + KL_WS_HEAD_MAX)];
    size_t len = 0;
    unsigned count = 0;
    for (uint64_t k = s->index + s->count * cfg.connections; k < levels[level].n && count < BATCH;
         k += cfg.connections, count++) {
        len += put_subscription(frames + len, level, k);
    }
    if (count > 0) {
        s->count += count;
        kl_bench_subscribe_send(s, frames, len, count);
    }
    return count > 0;
}

/* Creates all subscriptions for one entry of --levels, and waits for their acknowledgments. At most ACTIVE connections
 * subscribe at the same time. */
static void subscribe_level(unsigned level) {
    struct kl_bench_sub *active[ACTIVE] = {0};
    unsigned next = 0, busy;
    uint64_t last = 0, last_ns = kl_bench_now_ns();
    for (unsigned i = 0; i < cfg.connections; i++) {
        conns[i].count = 0;
    }
    do {
        busy = 0;
        for (unsigned i = 0; i < ACTIVE; i++) {
            while ((active[i] == NULL || (active[i]->acks_due == 0 && !subscribe_more(active[i], level))) &&
                   next < cfg.connections) {
                active[i] = &conns[next++];
            }
            busy += active[i] != NULL && active[i]->acks_due > 0;
        }
        kl_bench_loop_poll(&live.loop, busy > 0 ? POLL_NS : 0);
        uint64_t now = kl_bench_now_ns();
        if (live.acks_due != last) {
            last = live.acks_due;
            last_ns = now;
        } else if (now - last_ns > TIMEOUT_NS) {
            kl_bench_die("%llu subscriptions are not acknowledged", (unsigned long long)last);
        }
    } while (busy > 0);
}

/* Creates the table and subscriptions for one entry of --levels, and records the time and the server memory per
 * subscription. */
static void create_level(unsigned level) {
    struct level *l = &levels[level];
    char sql[TEXT_MAX];
    snprintf(sql, sizeof(sql),
        "CREATE TABLE bench.watched%u (id BIGINT PRIMARY KEY, thread_id TEXT NOT NULL, "
        "price DOUBLE NOT NULL) WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'PUBLIC')",
        level);
    free(kl_bench_sql(cfg.port, cfg.writer_token, sql, NULL));
    if (l->n == 0) {
        return;
    }
    uint64_t before = kl_bench_rss_bytes(cfg.pid), start = kl_bench_now_ns();
    subscribe_level(level);
    l->subscribe_us = (double)(kl_bench_now_ns() - start) / 1e3 / (double)l->n;
    kl_bench_loop_run(&live.loop, SETTLE_MS);
    l->bytes_each = ((double)kl_bench_rss_bytes(cfg.pid) - (double)before) / (double)l->n;
}

/* ---- inserting ---- */

/* Inserts a row that matches subscription `k`, or that narrowly misses it if `matching` is false. Returns the latency
 * in nanoseconds. */
static uint64_t insert(unsigned level, uint64_t k, bool matching) {
    char sql[TEXT_MAX];
    size_t len;
    unsigned long long n = k;
    snprintf(sql, sizeof(sql), "INSERT INTO bench.watched%u (id, thread_id, price) VALUES (%llu, 'thread-%llu', %llu)",
        level, (unsigned long long)next_id++, n * 2 + !matching, n * 10 + (matching ? 2 : 7));
    char *request = kl_bench_http_sql(cfg.writer_token, sql, &len);
    uint64_t start = kl_bench_now_ns();
    kl_bench_round_trip(writer, request, len);
    uint64_t took = kl_bench_now_ns() - start;
    free(request);
    return took;
}

static uint64_t random_subscription(unsigned level) {
    return (uint64_t)random() % (levels[level].n > 0 ? levels[level].n : 1000);
}

static void insert_block(unsigned level) {
    struct level *l = &levels[level];
    uint64_t cpu = kl_bench_cpu_ns(cfg.pid), start = kl_bench_now_ns(), sum = 0;
    unsigned n = 0;
    do {
        uint64_t took = insert(level, random_subscription(level), false);
        kl_bench_samples_add(&l->inserts, took);
        sum += took;
        kl_bench_loop_poll(&live.loop, 0); /* respond to pings */
    } while (++n < BLOCK && kl_bench_now_ns() - start < BLOCK_NS);
    kl_bench_samples_add(&l->means, sum / n);
    kl_bench_samples_add(&l->cpu, (kl_bench_cpu_ns(cfg.pid) - cpu) / n);
}

static void insert_all(void) {
    uint64_t end = kl_bench_now_ns() + cfg.insert_ms * 1000000;
    for (unsigned i = 0; i < cfg.n_levels; i++) { /* warm up each level, and discard the samples */
        insert_block(i);
        levels[i].inserts.count = levels[i].means.count = levels[i].cpu.count = 0;
    }
    for (unsigned round = 0; round < ROUNDS_MIN || kl_bench_now_ns() < end; round++) {
        for (unsigned i = 0; i < cfg.n_levels; i++) {
            insert_block((i + round) % cfg.n_levels);
        }
    }
}

/* Inserts rows that match random subscriptions of one entry of --levels, and checks that each row produces exactly one
 * event. */
static void check(unsigned level) {
    for (unsigned i = 0; i < CHECKS && levels[level].n > 0; i++) {
        uint64_t k = random_subscription(level), before = received, start = kl_bench_now_ns();
        snprintf(expected_id, sizeof(expected_id), "\"%u-%llu\"", level, (unsigned long long)k);
        expected_index = (uint32_t)(k % cfg.connections);
        insert(level, k, true);
        while (received == before) {
            kl_bench_loop_poll(&live.loop, POLL_NS);
            if (kl_bench_now_ns() - start > TIMEOUT_NS) {
                kl_bench_die("subscription %s did not receive its row", expected_id);
            }
        }
    }
    kl_bench_loop_run(&live.loop, 100);
    expected_id[0] = '\0';
    if (received != (levels[level].n > 0 ? CHECKS : 0)) {
        kl_bench_die("%d rows, %llu events", CHECKS, (unsigned long long)received);
    }
    received = 0;
}

/* ---- results ---- */

static double median_us(struct kl_bench_samples *s) {
    kl_bench_samples_sort(s);
    return kl_bench_samples_us(s, 0.5);
}

/* Reports one value per entry of --levels as name0, name1, ..., and the difference between the largest and the smallest
 * as name_apart. */
static void report_each(struct kl_bench_results *r, const char *name, const double *values) {
    double least = values[0], most = values[0];
    char *text;
    for (unsigned i = 0; i < cfg.n_levels; i++) {
        least = values[i] < least ? values[i] : least;
        most = values[i] > most ? values[i] : most;
        if (asprintf(&text, "%s%u", name, i) < 0) {
            kl_bench_die("out of memory");
        }
        kl_bench_result(r, text, values[i]);
    }
    if (asprintf(&text, "%s_apart", name) < 0) {
        kl_bench_die("out of memory");
    }
    kl_bench_result(r, text, most - least);
}

static void report_inserts(struct kl_bench_results *r) {
    double p50[LEVELS_MAX], mean[LEVELS_MAX], cpu[LEVELS_MAX];
    for (unsigned i = 0; i < cfg.n_levels; i++) {
        p50[i] = median_us(&levels[i].inserts);
        mean[i] = median_us(&levels[i].means);
        cpu[i] = median_us(&levels[i].cpu);
    }
    report_each(r, "p50_us", p50);
    report_each(r, "mean_us", mean);
    report_each(r, "server_cpu_us", cpu);
    kl_bench_result(r, "inserts_each", (double)levels[0].inserts.count);
}

/* Creates the tables and subscriptions for all --levels, measures the inserts, checks that events are delivered, and
 * adds the results to `r`. */
static void measure(struct kl_bench_results *r) {
    live.port = cfg.port;
    live.on_message = on_message;
    next_id = 1000000000000000000ULL + kl_bench_now_ns() / 1000 * 1000;
    conns = kl_bench_live_open(&live, cfg.connections, cfg.tokens, cfg.n_tokens);
    kl_bench_loop_run(&live.loop, SETTLE_MS);
    struct level *most = &levels[0];
    for (unsigned i = 0; i < cfg.n_levels; i++) {
        create_level(i);
        most = levels[i].n > most->n ? &levels[i] : most;
    }
    writer = kl_bench_connect(cfg.port);
    if (cfg.insert_ms > 0) {
        insert_all();
        report_inserts(r);
    }
    for (unsigned i = 0; i < cfg.n_levels; i++) {
        check(i);
    }
    kl_bench_result(r, "subscriptions", (double)most->n);
    kl_bench_result(r, "connections", cfg.connections);
    kl_bench_result(r, "bytes_per_subscription", most->bytes_each);
    kl_bench_result(r, "subscribe_us", most->subscribe_us);
}

static void read_levels(char *list) {
    for (char *at = strtok(list, ","); at != NULL; at = strtok(NULL, ",")) {
        if (cfg.n_levels == LEVELS_MAX) {
            kl_bench_die("--levels has more than %d values", LEVELS_MAX);
        }
        levels[cfg.n_levels++].n = kl_bench_number("levels", at, 0, 100000000);
    }
}

int main(int argc, char **argv) {
    char *list = NULL;
    const char *filter = "equality";
    const struct kl_bench_option options[] = {KL_BENCH_PORT(&cfg.port), KL_BENCH_TOKENS(&cfg.tokens, &cfg.n_tokens),
        KL_BENCH_INT("pid", &cfg.pid, 1, 1 << 30, .needed = true),
        KL_BENCH_LINE("writer-token", &cfg.writer_token, .needed = true),
        KL_BENCH_INT("connections", &cfg.connections, 1, 1000000), KL_BENCH_TEXT("levels", &list, .needed = true),
        KL_BENCH_TEXT("filter", &filter), KL_BENCH_NUMBER("insert-ms", &cfg.insert_ms, 0, 3600000),
        KL_BENCH_TEXT("json", &cfg.json), {0}};
    kl_bench_options(argc, argv, options);
    read_levels(list);
    cfg.range = strcmp(filter, "range") == 0;
    if (!cfg.range && strcmp(filter, "equality") != 0) {
        kl_bench_die("--filter must be equality or range");
    }
    struct kl_bench_results r = {0};
    measure(&r);
    kl_bench_report(&r, cfg.json);
    return 0;
}
