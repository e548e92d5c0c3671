/* Measures the time from a write until a subscriber receives its change event. Writes are sent one at a time, or at
 * --rate per second (see pace.h). Each write is on disk before its event is sent (storage.durability = sync).
 *
 * There is one subscriber and a pool of HTTP connections for writing, each with at most one write in progress. The
 * program is single-threaded. */
#include "live.h"
#include "options.h"
#include "pace.h"
#include <stdlib.h>
#include <string.h>

#define WRITERS 64
#define CONTENT "The quick brown fox jumps over the lazy dog while the database keeps every word it is given."

struct config {
    int port;
    char **tokens;
    size_t n_tokens;
    const char *table, *json;
};

struct writer {
    struct kl_bench_conn conn; /* must be the first field */
    struct writer *next_free;
    uint64_t write;
};

static struct config cfg = {.table = "bench.live"};
static struct writer *free_writers;
static uint64_t first_id;

static bool send_write(uint64_t i);
static struct kl_bench_pace pace = {.events = 3000, .send = send_write};

static void on_message(struct kl_bench_sub *s, const struct kl_bench_ws_frame *f) {
    const char *id = memmem(f->data, f->len, "\"id\":\"", 6);
    (void)s;
    if (!kl_bench_has(f, "\"insert\"") || !kl_bench_has(f, CONTENT) || id == NULL) {
        kl_bench_unexpected(f);
    }
    kl_bench_pace_on_event(&pace, strtoull(id + 6, NULL, 10) - first_id);
}

static size_t consume_response(struct kl_bench_conn *c, const char *in, size_t len) {
    struct writer *w = (struct writer *)c;
    size_t used = kl_bench_http_consume(in, len);
    if (used > 0) {
        kl_bench_pace_on_response(&pace, w->write);
        w->next_free = free_writers;
        free_writers = w;
    }
    return used;
}

/* Sends the INSERT for write `i` on an idle connection. Returns false if all connections are busy. */
static bool send_write(uint64_t i) {
    struct writer *w = free_writers;
    char sql[512];
    size_t len;
    if (w == NULL) {
        return false;
    }
    free_writers = w->next_free;
    w->write = i;
    snprintf(sql, sizeof(sql), "INSERT INTO %s (id, conversation_id, role_id, content) VALUES (%llu, 1, 'user', '%s')",
        cfg.table, (unsigned long long)(first_id + i), CONTENT);
    char *request = kl_bench_http_sql(cfg.tokens[0], sql, &len);
    kl_bench_send(w->conn.fd, request, len);
    free(request);
    return true;
}

static void measure(struct kl_bench_results *r) {
    struct kl_bench_live live = {.port = cfg.port, .on_message = on_message};
    static struct writer writers[WRITERS];
    char sql[256];
    snprintf(sql, sizeof(sql), "SELECT * FROM %s", cfg.table);
    kl_bench_subscribe_all(&live, kl_bench_live_open(&live, 1, cfg.tokens, 1), sql);
    for (unsigned i = 0; i < WRITERS; i++) {
        kl_bench_loop_add(&live.loop, &writers[i].conn, kl_bench_connect(cfg.port), consume_response);
        writers[i].next_free = free_writers;
        free_writers = &writers[i];
    }
    first_id = 1000000000000000000ULL + kl_bench_now_ns() / 1000 * 1000;
    kl_bench_pace_run(&pace, &live.loop);
    kl_bench_pace_report(&pace, r);
}

int main(int argc, char **argv) {
    static const struct kl_bench_option options[] = {KL_BENCH_PORT(&cfg.port),
        KL_BENCH_TOKENS(&cfg.tokens, &cfg.n_tokens), KL_BENCH_TEXT("table", &cfg.table), KL_BENCH_PACE(&pace),
        KL_BENCH_TEXT("json", &cfg.json), {0}};
    kl_bench_options(argc, argv, options);
    struct kl_bench_results r = {0};
    measure(&r);
    kl_bench_report(&r, cfg.json);
    return 0;
}
