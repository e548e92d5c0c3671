/* Measures how long a subscriber waits for its initial rows: from sending `subscribe` with the options {} until the
 * last batch of the snapshot has arrived. --gzip enables compression. Each user of --tokens has --rows rows in a USER
 * table and its own connection. The users subscribe in turn, one at a time, and every snapshot must contain all rows.
 * The program is single-threaded. */
#include "live.h"
#include "options.h"
#include <stdlib.h>
#include <string.h>
#include <zlib.h>

#define TEXT_MAX (4 << 20)
#define POLL_NS 100000000
#define TIMEOUT_NS 10000000000ULL

struct config {
    int port;
    bool gzip;
    uint64_t rows, samples;
    char **tokens;
    size_t n_tokens;
    const char *table, *json;
};

static struct config cfg = {.rows = 1000, .samples = 500, .table = "bench.snapshot"};
static uint64_t rows, bytes, last_ns;
static bool acknowledged, complete;

static struct kl_bench_ws_frame decompress(const struct kl_bench_ws_frame *f) {
    static char text[TEXT_MAX];
    struct kl_bench_ws_frame plain = {.opcode = KL_WS_TEXT, .data = text};
    z_stream z = {.next_in = (unsigned char *)f->data,
        .avail_in = (unsigned)f->len,
        .next_out = (unsigned char *)text,
        .avail_out = TEXT_MAX};
    if (inflateInit2(&z, 16 + MAX_WBITS) != Z_OK || inflate(&z, Z_FINISH) != Z_STREAM_END) {
        kl_bench_die("a binary message is not valid gzip");
    }
    plain.len = z.total_out;
    inflateEnd(&z);
    return plain;
}

static uint64_t count_rows(const struct kl_bench_ws_frame *f) {
    static const char mark[] = "\"_deleted\":false";
    const char *at = f->data, *end = f->data + f->len;
    uint64_t n = 0;
    while ((at = memmem(at, (size_t)(end - at), mark, sizeof(mark) - 1)) != NULL) {
        at += sizeof(mark) - 1;
        n++;
    }
    return n;
}

static void on_message(struct kl_bench_sub *s, const struct kl_bench_ws_frame *f) {
    last_ns = kl_bench_now_ns();
    bytes += f->size;
    struct kl_bench_ws_frame plain = f->opcode == KL_WS_BINARY ? decompress(f) : *f;
    (void)s;
    if (!acknowledged && kl_bench_has(&plain, "\"subscription_ack\"")) {
        acknowledged = true;
    } else if (acknowledged && !complete && kl_bench_has(&plain, "\"initial_data_batch\"")) {
        rows += count_rows(&plain);
        complete = kl_bench_has(&plain, "\"has_more\":false");
    } else {
        kl_bench_unexpected(&plain);
    }
}

/* Subscribes, waits for the complete snapshot, checks its row count and unsubscribes. Returns the latency in
 * nanoseconds. */
static uint64_t one_snapshot(struct kl_bench_live *live, struct kl_bench_sub *s) {
    static const char end[] = "{\"type\":\"unsubscribe\",\"subscription_id\":\"s1\"}";
    char sql[256], text[512];
    snprintf(sql, sizeof(sql), "SELECT * FROM %s", cfg.table);
    size_t len = kl_bench_subscribe_text(text, sizeof(text), "s1", sql, "{}");
    rows = bytes = 0;
    acknowledged = complete = false;
    uint64_t start = kl_bench_now_ns();
    kl_bench_ws_send(s->conn.fd, KL_WS_TEXT, text, len);
    while (!complete) {
        kl_bench_loop_poll(&live->loop, POLL_NS);
        if (kl_bench_now_ns() - start > TIMEOUT_NS) {
            kl_bench_die("the snapshot is incomplete after 10 s, with %llu rows", (unsigned long long)rows);
        }
    }
    if (rows != cfg.rows) {
        kl_bench_die(
            "the snapshot has %llu rows instead of %llu", (unsigned long long)rows, (unsigned long long)cfg.rows);
    }
    kl_bench_ws_send(s->conn.fd, KL_WS_TEXT, end, sizeof(end) - 1);
    return last_ns - start;
}

/* Measures snapshot latency with one connection per user. The first snapshot of each user is reported separately. */
static void measure(struct kl_bench_results *r) {
    struct kl_bench_live live = {.port = cfg.port, .gzip = cfg.gzip, .on_message = on_message};
    struct kl_bench_samples samples = {0}, first = {0};
    unsigned n = (unsigned)cfg.n_tokens;
    struct kl_bench_sub *all = kl_bench_live_open(&live, n, cfg.tokens, n);
    for (uint64_t i = 0; i < cfg.samples + n; i++) {
        kl_bench_samples_add(i < n ? &first : &samples, one_snapshot(&live, &all[i % n]));
    }
    kl_bench_samples_sort(&first);
    kl_bench_result_latencies(r, &samples);
    /* Report the median latency of the first snapshot that each user receives. */
    kl_bench_result(r, "first_p50_us", kl_bench_samples_us(&first, 0.5));
    kl_bench_result(r, "snapshots", (double)samples.count);
    kl_bench_result(r, "rows", (double)cfg.rows);
    kl_bench_result(r, "bytes", (double)bytes);
}

int main(int argc, char **argv) {
    static const struct kl_bench_option options[] = {KL_BENCH_PORT(&cfg.port),
        KL_BENCH_TOKENS(&cfg.tokens, &cfg.n_tokens), KL_BENCH_TEXT("table", &cfg.table),
        KL_BENCH_NUMBER("rows", &cfg.rows, 1, 1000000), KL_BENCH_NUMBER("samples", &cfg.samples, 1, 1000000),
        KL_BENCH_FLAG("gzip", &cfg.gzip), KL_BENCH_TEXT("json", &cfg.json), {0}};
    kl_bench_options(argc, argv, options);
    struct kl_bench_results r = {0};
    measure(&r);
    kl_bench_report(&r, cfg.json);
    return 0;
}
