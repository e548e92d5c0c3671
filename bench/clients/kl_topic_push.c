/* Measures the time from an INSERT until a topic consumer receives its message, compared with the live query event for
 * the same row. Writes are sent one at a time, and the live query and the consumer each have their own WebSocket.
 * Messages are acknowledged 100 at a time. The program is single-threaded.
 *
 * The table must be a USER table with the columns of bench.live, and the token's user must be allowed to consume. */
#include "live.h"
#include "options.h"
#include <stdlib.h>
#include <string.h>

#define TOPIC "bench.push"
#define ACK_EVERY 100

enum { EVENT, MESSAGE, RESPONSE, N_PARTS };

static int port;
static char **tokens;
static size_t n_tokens;
static uint64_t events = 3000, sent_ns, arrived_ns[N_PARTS];
static struct kl_bench_conn writer;

static void record_arrival(int part) {
    if (arrived_ns[part] != 0) {
        kl_bench_die("part %d arrived twice", part);
    }
    arrived_ns[part] = kl_bench_now_ns();
}

static void acknowledge(struct kl_bench_sub *s, const struct kl_bench_ws_frame *f) {
    const char *offset = memmem(f->data, f->len, "\"offset\":", 9);
    char text[128];
    if (++s->count % ACK_EVERY == 0 && offset != NULL) {
        int len = snprintf(text, sizeof(text), "{\"type\":\"ack\",\"id\":\"c1\",\"upto_offset\":%llu}",
            strtoull(offset + 9, NULL, 10));
        kl_bench_ws_send(s->conn.fd, KL_WS_TEXT, text, (size_t)len);
    }
}

static void on_message(struct kl_bench_sub *s, const struct kl_bench_ws_frame *f) {
    if (kl_bench_has(f, "\"insert\"")) {
        record_arrival(EVENT);
    } else if (kl_bench_has(f, "\"topic_messages\"")) {
        record_arrival(MESSAGE);
        acknowledge(s, f);
    } else if (kl_bench_has(f, "\"consume_ack\"")) {
        s->count = 0;
        s->acks_due = 0;
        s->live->acks_due--;
    } else if (!kl_bench_has(f, "\"ack_done\"") || kl_bench_has(f, "\"error\"")) {
        kl_bench_unexpected(f);
    }
}

static size_t consume_response(struct kl_bench_conn *c, const char *in, size_t len) {
    size_t used = kl_bench_http_consume(in, len);
    (void)c;
    if (used > 0) {
        record_arrival(RESPONSE);
    }
    return used;
}

static void subscribe(struct kl_bench_live *live, struct kl_bench_sub *subs, const char *sql) {
    static const char consume[] = "{\"type\":\"consume\",\"consume\":{\"id\":\"c1\",\"topic_id\":\"" TOPIC
                                  "\",\"group_id\":\"g\",\"max_in_flight\":1000}}";
    char text[512], frame[512 + KL_WS_HEAD_MAX];
    size_t len = kl_bench_subscribe_text(text, sizeof(text), "s1", sql, NULL);
    kl_bench_subscribe_send(&subs[0], frame, kl_bench_ws_put(frame, KL_WS_TEXT, text, len), 1);
    live->acks_due++;
    kl_bench_ws_send(subs[1].conn.fd, KL_WS_TEXT, consume, sizeof(consume) - 1);
    while (live->acks_due > 0) {
        kl_bench_loop_poll(&live->loop, 100000000);
    }
}

/* Inserts one row, and waits for its live event, its topic message and the HTTP response. */
static void write_row(struct kl_bench_live *live, const char *table) {
    char sql[256];
    size_t len;
    snprintf(sql, sizeof(sql), "INSERT INTO %s (id, conversation_id, role_id, content) VALUES (%llu, 1, 'user', 'Hi')",
        table, (unsigned long long)kl_bench_now_ns());
    char *request = kl_bench_http_sql(tokens[0], sql, &len);
    memset(arrived_ns, 0, sizeof(arrived_ns));
    sent_ns = kl_bench_now_ns();
    kl_bench_send(writer.fd, request, len);
    free(request);
    while (arrived_ns[EVENT] == 0 || arrived_ns[MESSAGE] == 0 || arrived_ns[RESPONSE] == 0) {
        kl_bench_loop_poll(&live->loop, 100000000);
        if (kl_bench_now_ns() - sent_ns > 10000000000ULL) {
            kl_bench_die("timed out waiting for the event, message or response of a write");
        }
    }
}

/* Creates the topic, subscribes, inserts the rows, and reports the latencies of events, messages and responses. */
static void measure(const char *table, struct kl_bench_results *r) {
    struct kl_bench_live live = {.port = port, .on_message = on_message};
    struct kl_bench_samples parts[N_PARTS] = {0};
    char sql[256];
    snprintf(sql, sizeof(sql), "ALTER TOPIC " TOPIC " ADD SOURCE %s ON INSERT", table);
    free(kl_bench_sql(port, tokens[0], "CREATE TOPIC " TOPIC, NULL));
    free(kl_bench_sql(port, tokens[0], sql, NULL));
    snprintf(sql, sizeof(sql), "SELECT * FROM %s", table);
    subscribe(&live, kl_bench_live_open(&live, 2, tokens, 1), sql);
    kl_bench_loop_add(&live.loop, &writer, kl_bench_connect(port), consume_response);
    for (uint64_t i = 0; i < events + events / 10; i++) {
        write_row(&live, table);
        for (int k = 0; k < N_PARTS && i >= events / 10; k++) {
            kl_bench_samples_add(&parts[k], arrived_ns[k] - sent_ns);
        }
    }
    static const char *const names[N_PARTS][2] = {
        {"event_p50_us", "event_p99_us"}, {"message_p50_us", "message_p99_us"}, {"answer_p50_us", "answer_p99_us"}};
    for (int k = 0; k < N_PARTS; k++) {
        kl_bench_samples_sort(&parts[k]);
        kl_bench_result(r, names[k][0], kl_bench_samples_us(&parts[k], 0.5));
        kl_bench_result(r, names[k][1], kl_bench_samples_us(&parts[k], 0.99));
    }
    kl_bench_result(r, "message_to_event", r->value[2] / r->value[0]);
}

int main(int argc, char **argv) {
    const char *table = "bench.live", *json = NULL;
    const struct kl_bench_option options[] = {KL_BENCH_PORT(&port), KL_BENCH_TOKENS(&tokens, &n_tokens),
        KL_BENCH_TEXT("table", &table), KL_BENCH_NUMBER("events", &events, 10, 1000000), KL_BENCH_TEXT("json", &json),
        {0}};
    kl_bench_options(argc, argv, options);
    struct kl_bench_results r = {0};
    measure(table, &r);
    kl_bench_report(&r, json);
    return 0;
}
