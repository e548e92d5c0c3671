/* Measures fan-out from one table to many subscribers: the deliveries per second, and the time until an event has
 * reached the last subscriber. With the same events, it can also measure a bare socket server (bare_fanout) and Redis
 * pub/sub.
 *
 *   --server kalamdb | bare | redis
 *   --duration-ms N     one publisher, which waits for each acknowledgment, publishes for this long;
 *                       the run ends with the last delivery
 *   --one-by-one N      publishes N events, each after all subscribers have received the previous one
 *
 * An event is --bytes of JSON, in the form that KalamDB sends for an inserted row. The client uses one thread and one
 * large read per wakeup. It counts messages without parsing them, but checks the length of every message and the row of
 * every 64th on each connection. At the end, every connection must have received every event. */
#include "live.h"
#include "options.h"
#include <stdlib.h>
#include <string.h>

#define PROBE_BODY 16
#define BODY_MAX 512
#define CHECK_EVERY 64
#define POLL_NS 100000000
#define TIMEOUT_NS 20000000000ULL
#define CHANNEL "bench"

struct config {
    int port, pid;
    unsigned subscribers;
    uint64_t duration_ms, warmup_ms, one_by_one;
    size_t bytes;
    const struct server *server;
    char *publisher_token, **tokens;
    size_t n_tokens;
    const char *table, *json;
};

/* Functions for subscribing, publishing and reading an acknowledgment on one kind of server. */
struct server {
    const char *name;
    void (*subscribe)(void);
    size_t (*publish_text)(char *out, size_t size, uint64_t id);
    size_t (*consume_ack)(struct kl_bench_conn *c, const char *in, size_t len);
};

static struct config cfg = {
    .subscribers = 1000, .duration_ms = 4000, .warmup_ms = 500, .bytes = 200, .table = "bench.events"};
static struct kl_bench_live live;
static struct kl_bench_conn publisher;
static uint64_t first_id, published, acknowledged, delivered;
static size_t body_len = PROBE_BODY, event_len; /* event_len is 0 until the first event arrives */
static char body[BODY_MAX + 1];

/* ---- deliveries ---- */

/* Counts one delivery to the subscriber whose counter is *count. Checks the length of every event, and the row contents
 * of one in CHECK_EVERY. */
static void on_event(uint64_t *count, const char *text, size_t len) {
    if (event_len == 0) {
        event_len = len;
    }
    if (len != event_len || *count >= published) {
        kl_bench_die("unexpected message: %.*s", (int)(len < 400 ? len : 400), text);
    }
    if (*count % CHECK_EVERY == 0) {
        char row[BODY_MAX + 64];
        int n = snprintf(row, sizeof(row), "\"id\":\"%llu\",\"body\":\"%.*s\"", (unsigned long long)(first_id + *count),
            (int)body_len, body);
        if (memmem(text, len, row, (size_t)n) == NULL) {
            kl_bench_die("event %llu is %.*s", (unsigned long long)*count, (int)len, text);
        }
    }
    ++*count;
    delivered++;
}

static void on_message(struct kl_bench_sub *s, const struct kl_bench_ws_frame *f) {
    on_event(&s->count, f->data, f->len);
}

/* ---- KalamDB and the bare server: WebSocket ---- */

static struct kl_bench_sub *websockets;

static void subscribe_websockets(void) {
    char sql[256];
    snprintf(sql, sizeof(sql), "SELECT * FROM %s", cfg.table);
    live.port = cfg.port;
    live.on_message = on_message;
    websockets = kl_bench_live_open(&live, cfg.subscribers, cfg.tokens, cfg.n_tokens);
    kl_bench_subscribe_all(&live, websockets, sql);
}

static size_t publish_insert(char *out, size_t size, uint64_t id) {
    char sql[BODY_MAX + 256];
    size_t len;
    snprintf(sql, sizeof(sql), "INSERT INTO %s (id, body) VALUES (%llu, '%.*s')", cfg.table, (unsigned long long)id,
        (int)body_len, body);
    char *request = kl_bench_http_sql(cfg.publisher_token, sql, &len);
    if (len > size) {
        kl_bench_die("a request of %zu bytes is too long", len);
    }
    memcpy(out, request, len);
    free(request);
    return len;
}

static size_t consume_http_ack(struct kl_bench_conn *c, const char *in, size_t len) {
    size_t used = kl_bench_http_consume(in, len);
    (void)c;
    acknowledged += used > 0;
    return used;
}

/* Formats an event exactly as KalamDB sends it, and returns its length. */
static size_t event_text(char *out, size_t size, uint64_t id) {
    return (size_t)snprintf(out, size,
        "{\"type\":\"change\",\"subscription_id\":\"s1\",\"change_type\":\"insert\",\"rows\":[{"
        "\"id\":\"%llu\",\"body\":\"%.*s\",\"_seq\":\"%llu\",\"_deleted\":false}]}",
        (unsigned long long)id, (int)body_len, body, (unsigned long long)id);
}

static size_t publish_line(char *out, size_t size, uint64_t id) {
    size_t len = event_text(out, size - 1, id);
    out[len] = '\n';
    return len + 1;
}

static size_t consume_line_ack(struct kl_bench_conn *c, const char *in, size_t len) {
    (void)c;
    (void)in;
    acknowledged++;
    return len;
}

/* ---- Redis pub/sub ---- */

struct redis_sub {
    struct kl_bench_conn conn; /* must be the first field */
    bool subscribed;
    uint64_t count;
};
static struct redis_sub *redis_subs;
static unsigned redis_subscribed;

/* Parses one pub/sub message and returns its total size, or 0 if it is incomplete. Stores its payload in *ret_text and
 * *ret_len. */
static size_t parse_redis(const char *in, size_t len, const char **ret_text, size_t *ret_len) {
    static const char head[] = "*3\r\n$7\r\nmessage\r\n$5\r\n" CHANNEL "\r\n$";
    const size_t digits = sizeof(head) - 1;
    const char *line = len > digits ? memchr(in + digits, '\n', len - digits) : NULL;
    if (line == NULL) {
        return 0;
    }
    if (memcmp(in, head, digits) != 0) {
        kl_bench_die("unexpected message: %.*s", (int)(len < 100 ? len : 100), in);
    }
    *ret_text = line + 1;
    *ret_len = strtoul(in + digits, NULL, 10);
    size_t size = (size_t)(line + 1 - in) + *ret_len + 2;
    return size <= len ? size : 0;
}

/* Consumes a Redis subscriber's input: first the confirmation of SUBSCRIBE, then events. Returns the number of bytes
 * consumed. */
static size_t consume_redis(struct kl_bench_conn *c, const char *in, size_t len) {
    static const char ack[] = "*3\r\n$9\r\nsubscribe\r\n$5\r\n" CHANNEL "\r\n:1\r\n";
    struct redis_sub *s = (struct redis_sub *)c;
    size_t at = 0, size, text_len;
    const char *text;
    if (!s->subscribed) {
        if (len < sizeof(ack) - 1) {
            return 0;
        }
        if (memcmp(in, ack, sizeof(ack) - 1) != 0) {
            kl_bench_die("unexpected reply to SUBSCRIBE: %.*s", (int)(len < 100 ? len : 100), in);
        }
        s->subscribed = true;
        redis_subscribed++;
        at = sizeof(ack) - 1;
    }
    for (; (size = parse_redis(in + at, len - at, &text, &text_len)) > 0; at += size) {
        on_event(&s->count, text, text_len);
    }
    return at;
}

static void subscribe_redis(void) {
    static const char request[] = "*2\r\n$9\r\nSUBSCRIBE\r\n$5\r\n" CHANNEL "\r\n";
    redis_subs = kl_bench_alloc(cfg.subscribers * sizeof(*redis_subs));
    kl_bench_loop_init(&live.loop, cfg.subscribers);
    for (unsigned i = 0; i < cfg.subscribers; i++) {
        kl_bench_loop_add(&live.loop, &redis_subs[i].conn, kl_bench_connect_nth(cfg.port, i), consume_redis);
        kl_bench_send(redis_subs[i].conn.fd, request, sizeof(request) - 1);
    }
    while (redis_subscribed < cfg.subscribers) {
        kl_bench_loop_poll(&live.loop, POLL_NS);
    }
}

static size_t publish_redis(char *out, size_t size, uint64_t id) {
    char event[BODY_MAX + 512];
    size_t len = event_text(event, sizeof(event), id);
    return (size_t)snprintf(out, size, "*3\r\n$7\r\nPUBLISH\r\n$5\r\n" CHANNEL "\r\n$%zu\r\n%s\r\n", len, event);
}

static size_t consume_redis_ack(struct kl_bench_conn *c, const char *in, size_t len) {
    (void)c;
    if (memchr(in, '\n', len) == NULL) {
        return 0;
    }
    if (in[0] != ':' || strtoul(in + 1, NULL, 10) != cfg.subscribers) {
        kl_bench_die("unexpected reply to PUBLISH: %.*s", (int)len, in);
    }
    acknowledged++;
    return len;
}

static char *no_tokens[] = {"none"};
static const struct server servers[] = {
    {"kalamdb", subscribe_websockets, publish_insert, consume_http_ack},
    {"bare", subscribe_websockets, publish_line, consume_line_ack},
    {"redis", subscribe_redis, publish_redis, consume_redis_ack},
};

/* ---- publishing ---- */

static void publish(void) {
    char text[BODY_MAX * 2 + 4096];
    size_t len = cfg.server->publish_text(text, sizeof(text), first_id + published);
    published++;
    kl_bench_send(publisher.fd, text, len);
}

/* Waits until every subscriber has received every event, and returns the time of the last delivery. */
static uint64_t drain(void) {
    uint64_t last = delivered, last_ns = kl_bench_now_ns();
    while (acknowledged < published || delivered < published * cfg.subscribers) {
        kl_bench_loop_poll(&live.loop, POLL_NS);
        uint64_t now = kl_bench_now_ns();
        if (delivered != last) {
            last = delivered;
            last_ns = now;
        } else if (now - last_ns > TIMEOUT_NS) {
            kl_bench_die("%llu events to %u subscribers, but only %llu deliveries", (unsigned long long)published,
                cfg.subscribers, (unsigned long long)delivered);
        }
    }
    return last_ns;
}

static void publish_for(uint64_t ms) {
    uint64_t end = kl_bench_now_ns() + ms * 1000000;
    while (kl_bench_now_ns() < end) {
        if (acknowledged == published) {
            publish();
        }
        kl_bench_loop_poll(&live.loop, POLL_NS);
    }
}

/* Sizes the row's body so that an event is exactly --bytes long. Publishes one probe event to measure how much the
 * server adds to the body. */
static void fit_events(void) {
    memset(body, 'x', BODY_MAX);
    publish();
    drain();
    size_t overhead = event_len - body_len;
    if (cfg.bytes < overhead || cfg.bytes - overhead > BODY_MAX) {
        kl_bench_die("--bytes must be %zu to %zu", overhead, overhead + BODY_MAX);
    }
    body_len = cfg.bytes - overhead;
    event_len = cfg.bytes;
}

static void check_counts(void) {
    for (unsigned i = 0; i < cfg.subscribers; i++) {
        uint64_t count = websockets != NULL ? websockets[i].count : redis_subs[i].count;
        if (count != published) {
            kl_bench_die("subscriber %u received %llu of %llu events", i, (unsigned long long)count,
                (unsigned long long)published);
        }
    }
}

/* Warms up, publishes for the configured duration, and reports the delivery rate and the server's CPU time per
 * delivery. */
static void measure_throughput(struct kl_bench_results *r) {
    publish_for(cfg.warmup_ms);
    drain();
    uint64_t cpu = cfg.pid ? kl_bench_cpu_ns(cfg.pid) : 0;
    uint64_t start = kl_bench_now_ns(), before = delivered, events = published;
    publish_for(cfg.duration_ms);
    double publishing_s = (double)(kl_bench_now_ns() - start) / 1e9;
    double seconds = (double)(drain() - start) / 1e9, count = (double)(delivered - before);
    cpu = cfg.pid ? kl_bench_cpu_ns(cfg.pid) - cpu : 0;
    kl_bench_result(r, "throughput", count / seconds);
    kl_bench_result(r, "published_per_s", (double)(published - events) / publishing_s);
    kl_bench_result(r, "events", (double)(published - events));
    if (cfg.pid) {
        kl_bench_result(r, "server_cpu_us", (double)cpu / 1e3 / count);
    }
}

static void measure_last(struct kl_bench_results *r) {
    struct kl_bench_samples samples = {0};
    for (uint64_t i = 0; i < cfg.one_by_one + 2; i++) {
        uint64_t start = kl_bench_now_ns();
        publish();
        uint64_t last = drain();
        if (i >= 2) { /* the first two events are a warmup */
            kl_bench_samples_add(&samples, last - start);
        }
    }
    kl_bench_result_latencies(r, &samples);
    kl_bench_result(r, "events", (double)samples.count);
}

static void measure(struct kl_bench_results *r) {
    first_id = 1000000000000000000ULL + kl_bench_now_ns() / 1000 * 1000;
    cfg.server->subscribe();
    kl_bench_loop_add(&live.loop, &publisher, kl_bench_connect(cfg.port), cfg.server->consume_ack);
    fit_events();
    if (cfg.one_by_one > 0) {
        measure_last(r);
    } else {
        measure_throughput(r);
    }
    check_counts();
    kl_bench_result(r, "subscribers", cfg.subscribers);
    kl_bench_result(r, "event_bytes", (double)event_len);
}

static const struct server *find_server(const char *name) {
    for (size_t i = 0; i < sizeof(servers) / sizeof(servers[0]); i++) {
        if (strcmp(servers[i].name, name) == 0) {
            return &servers[i];
        }
    }
    kl_bench_die("--server must be kalamdb, bare or redis");
}

int main(int argc, char **argv) {
    const char *server = "";
    const struct kl_bench_option options[] = {KL_BENCH_PORT(&cfg.port),
        KL_BENCH_TEXT("server", &server, .needed = true), KL_BENCH_INT("pid", &cfg.pid, 1, 1 << 30),
        KL_BENCH_LINE("publisher-token", &cfg.publisher_token), KL_BENCH_LINES("tokens", &cfg.tokens, &cfg.n_tokens),
        KL_BENCH_TEXT("table", &cfg.table), KL_BENCH_INT("subscribers", &cfg.subscribers, 1, 1000000),
        KL_BENCH_NUMBER("bytes", &cfg.bytes, 1, 1000), KL_BENCH_NUMBER("duration-ms", &cfg.duration_ms, 1, 3600000),
        KL_BENCH_NUMBER("one-by-one", &cfg.one_by_one, 1, 1000000), KL_BENCH_TEXT("json", &cfg.json), {0}};
    kl_bench_options(argc, argv, options);
    cfg.server = find_server(server);
    if (cfg.server == &servers[0] && (cfg.publisher_token == NULL || cfg.n_tokens == 0)) {
        kl_bench_die("KalamDB needs --publisher-token and --tokens");
    }
    if (cfg.n_tokens == 0) {
        cfg.tokens = no_tokens;
        cfg.n_tokens = 1;
    }
    struct kl_bench_results r = {0};
    measure(&r);
    kl_bench_report(&r, cfg.json);
    return 0;
}
