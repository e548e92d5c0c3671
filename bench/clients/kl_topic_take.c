/* Measures how many messages per second the consumers of one group receive and acknowledge in batches, from a topic
 * over HTTP or WebSocket, or from a Redis stream.
 *
 *   --mode http     alternates POST consume and POST ack
 *   --mode ws       the server pushes up to two batches ahead, and each batch is acknowledged
 *   --mode redis    alternates XREADGROUP and XACK over a Unix socket
 *   --mode redis2   like redis, but with two batches in flight per consumer, as with ws
 *
 * Every message is read completely, and its id is extracted. The program is single-threaded. */
#include "live.h"
#include "options.h"
#include <ctype.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>

#define BATCH_MAX 1000
#define CONSUMERS_MAX 64

struct consumer {
    struct kl_bench_conn conn; /* must be the first field */
    unsigned index;
    bool is_consuming; /* in HTTP mode, true if the pending response is to a consume request */
    size_t unacknowledged;
};

static struct kl_bench_loop loop;
static char **tokens;
static size_t n_tokens;
static int port;
static const char *topic = "t.log", *path;
static unsigned n_consumers = 4, batch = 100, ended;
static uint64_t consumed;

static void end_consumer(struct consumer *c) {
    (void)c;
    ended++;
}

/* ---- topics ---- */

/* Returns the number of messages in a response, and stores the offset of the last one in *ret_last. */
static size_t read_messages(const char *in, size_t len, unsigned long long *ret_last) {
    size_t n = 0;
    for (const char *end = in + len, *at; (at = memmem(in, (size_t)(end - in), "\"offset\":", 9)) != NULL; n++) {
        in = at + 9;
        *ret_last = strtoull(in, NULL, 10);
    }
    return n;
}

static void post(struct consumer *c, const char *where, const char *body, int body_len) {
    size_t len;
    char *request = kl_bench_http_post(where, tokens[0], body, (size_t)body_len, &len);
    kl_bench_send(c->conn.fd, request, len);
    free(request);
}

static void consume(struct consumer *c) {
    char body[256];
    c->is_consuming = true;
    post(c, "/v1/api/topics/consume", body,
        snprintf(body, sizeof(body),
            "{\"topic_id\":\"%s\",\"group_id\":\"http\",\"consumer_id\":\"c%u\",\"start\":\"Earliest\",\"limit\":%u}",
            topic, c->index, batch));
}

static void acknowledge(struct consumer *c, unsigned long long last) {
    char body[256];
    c->is_consuming = false;
    post(c, "/v1/api/topics/ack", body,
        snprintf(body, sizeof(body),
            "{\"topic_id\":\"%s\",\"group_id\":\"http\",\"consumer_id\":\"c%u\",\"upto_offset\":%llu}", topic, c->index,
            last));
}

/* Handles an HTTP response: acknowledges the messages of a consume, or requests more after an ack. Returns the number
 * of bytes consumed. */
static size_t on_http_response(struct kl_bench_conn *conn, const char *in, size_t len) {
    struct consumer *c = (struct consumer *)conn;
    struct kl_bench_response r;
    unsigned long long last = 0;
    if (!kl_bench_http_parse(in, len, &r)) {
        return 0;
    }
    if (r.status != 200) {
        kl_bench_die("%.*s", (int)r.body_len, in + r.head_len);
    }
    if (!c->is_consuming) {
        consumed += c->unacknowledged;
        consume(c);
    } else if ((c->unacknowledged = read_messages(in + r.head_len, r.body_len, &last)) > 0) {
        acknowledge(c, last);
    } else {
        end_consumer(c);
    }
    return r.head_len + r.body_len;
}

/* Counts the pushed messages, and acknowledges them whenever a full batch has arrived. */
static void on_message(struct kl_bench_sub *s, const struct kl_bench_ws_frame *f) {
    char text[128];
    unsigned long long last = 0;
    if (kl_bench_has(f, "\"topic_messages\"")) {
        s->count += read_messages(f->data, f->len, &last);
        if (s->count >= batch) {
            int len = snprintf(text, sizeof(text), "{\"type\":\"ack\",\"id\":\"c\",\"upto_offset\":%llu}", last);
            kl_bench_ws_send(s->conn.fd, KL_WS_TEXT, text, (size_t)len);
            consumed += s->count;
            s->count = 0;
        }
    } else if (!kl_bench_has(f, "\"consume_ack\"") &&
               (!kl_bench_has(f, "\"ack_done\"") || kl_bench_has(f, "\"error\""))) {
        kl_bench_unexpected(f);
    }
}

static void start_pushes(struct kl_bench_live *live) {
    char text[256];
    struct kl_bench_sub *subs = kl_bench_live_open(live, n_consumers, tokens, 1);
    int len = snprintf(text, sizeof(text),
        "{\"type\":\"consume\",\"consume\":{\"id\":\"c\",\"topic_id\":\"%s\",\"group_id\":\"ws\",\"start\":"
        "\"Earliest\","
        "\"max_in_flight\":%u}}",
        topic, batch * 2);
    for (unsigned i = 0; i < n_consumers; i++) {
        kl_bench_ws_send(subs[i].conn.fd, KL_WS_TEXT, text, (size_t)len);
    }
}

/* ---- Redis ---- */

struct ids {
    const char *at[BATCH_MAX];
    size_t len[BATCH_MAX], n;
};

/* Parses the Redis reply at `in` and returns its end, or NULL if it is incomplete. Collects strings that look like
 * stream ids, such as 1700000000000-1, in `ids`. */
static const char *read_reply(const char *in, const char *end, struct ids *ids) {
    const char *line = in < end ? memchr(in, '\n', (size_t)(end - in)) : NULL;
    if (line == NULL) {
        return NULL;
    }
    long n = strtol(in + 1, NULL, 10);
    const char *at = line + 1;
    if (in[0] == '-') {
        kl_bench_die("Redis returned an error: %.*s", (int)(line - in), in);
    }
    if (in[0] == '$') {
        if (end - at < n + 2) {
            return NULL;
        }
        if (n > 14 && n < 40 && isdigit((unsigned char)at[0]) && at[13] == '-' && ids->n < BATCH_MAX) {
            ids->at[ids->n] = at;
            ids->len[ids->n++] = (size_t)n;
        }
        return at + n + 2;
    }
    for (long i = 0; in[0] == '*' && at != NULL && i < n; i++) {
        at = read_reply(at, end, ids);
    }
    return at;
}

static void read_group(struct consumer *c) {
    char text[256], name[16], count[16];
    int name_len = snprintf(name, sizeof(name), "c%u", c->index),
        count_len = snprintf(count, sizeof(count), "%u", batch);
    int len = snprintf(text, sizeof(text),
        "*9\r\n$10\r\nXREADGROUP\r\n$5\r\nGROUP\r\n$1\r\ng\r\n$%d\r\n%s\r\n$5\r\nCOUNT\r\n$%d\r\n%s\r\n$"
        "7\r\nSTREAMS\r\n"
        "$1\r\ns\r\n$1\r\n>\r\n",
        name_len, name, count_len, count);
    kl_bench_send(c->conn.fd, text, (size_t)len);
}

static void acknowledge_ids(struct consumer *c, const struct ids *ids) {
    static char text[BATCH_MAX * 48 + 64];
    int len = snprintf(text, sizeof(text), "*%zu\r\n$4\r\nXACK\r\n$1\r\ns\r\n$1\r\ng\r\n", ids->n + 3);
    for (size_t i = 0; i < ids->n; i++) {
        len += snprintf(
            text + len, sizeof(text) - (size_t)len, "$%zu\r\n%.*s\r\n", ids->len[i], (int)ids->len[i], ids->at[i]);
    }
    kl_bench_send(c->conn.fd, text, (size_t)len);
}

/* Handles Redis replies: acknowledges the ids from an XREADGROUP, or reads more after an XACK. Returns the number of
 * bytes consumed. */
static size_t on_redis_reply(struct kl_bench_conn *conn, const char *in, size_t len) {
    struct consumer *c = (struct consumer *)conn;
    const char *at = in, *end;
    struct ids ids = {0};
    while ((end = read_reply(at, in + len, &ids)) != NULL) {
        if (at[0] == ':') {
            consumed += strtoull(at + 1, NULL, 10);
            read_group(c);
        } else if (ids.n > 0) {
            acknowledge_ids(c, &ids);
        } else {
            end_consumer(c);
        }
        ids.n = 0;
        at = end;
    }
    return (size_t)(at - in);
}

static int connect_to_redis(void) {
    struct sockaddr_un addr = {.sun_family = AF_UNIX};
    snprintf(addr.sun_path, sizeof(addr.sun_path), "%s", path);
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0 || connect(fd, (struct sockaddr *)&addr, sizeof(addr)) != 0) {
        kl_bench_die("%s: %s", path, strerror(errno));
    }
    return fd;
}

/* ---- measurement ---- */

/* Connects the polling consumers to KalamDB or Redis, and sends `ahead` initial requests on each connection. */
static void start_polls(bool redis, unsigned ahead) {
    struct consumer *all = kl_bench_alloc(n_consumers * sizeof(*all));
    kl_bench_loop_init(&loop, n_consumers);
    for (unsigned i = 0; i < n_consumers; i++) {
        all[i].index = i;
        kl_bench_loop_add(&loop, &all[i].conn, redis ? connect_to_redis() : kl_bench_connect(port),
            redis ? on_redis_reply : on_http_response);
        for (unsigned k = 0; k < ahead; k++) {
            if (redis) {
                read_group(&all[i]);
            } else {
                consume(&all[i]);
            }
        }
    }
}

int main(int argc, char **argv) {
    const char *mode = "http", *json = NULL;
    uint64_t duration_ms = 5000;
    const struct kl_bench_option options[] = {KL_BENCH_TEXT("mode", &mode), KL_BENCH_INT("port", &port, 1, 65535),
        KL_BENCH_LINES("tokens", &tokens, &n_tokens), KL_BENCH_TEXT("socket", &path), KL_BENCH_TEXT("topic", &topic),
        KL_BENCH_INT("consumers", &n_consumers, 1, CONSUMERS_MAX), KL_BENCH_INT("batch", &batch, 1, BATCH_MAX / 2),
        KL_BENCH_NUMBER("duration-ms", &duration_ms, 1, 3600000), KL_BENCH_TEXT("json", &json), {0}};
    kl_bench_options(argc, argv, options);
    bool redis = strncmp(mode, "redis", 5) == 0, pushed = strcmp(mode, "ws") == 0;
    if (redis ? path == NULL : port == 0 || n_tokens == 0) {
        kl_bench_die("specify --port and --tokens, or --socket");
    }
    struct kl_bench_live live = {.port = port, .on_message = on_message};
    uint64_t begun = kl_bench_now_ns(), last = begun, before = 0;
    if (pushed) {
        start_pushes(&live);
    } else {
        start_polls(redis, strcmp(mode, "redis2") == 0 ? 2 : 1);
    }
    /* Run until the time is up or no messages remain. */
    while (kl_bench_now_ns() - begun < duration_ms * 1000000 && ended < n_consumers) {
        kl_bench_loop_poll(pushed ? &live.loop : &loop, 100000000);
        if (consumed != before) {
            before = consumed;
            last = kl_bench_now_ns();
        } else if (pushed && consumed > 0 && kl_bench_now_ns() - last > 500000000) {
            break;
        }
    }
    struct kl_bench_results r = {0};
    kl_bench_result(&r, "messages", (double)consumed);
    kl_bench_result(&r, "messages_per_s", (double)consumed / ((double)(last - begun) / 1e9));
    kl_bench_report(&r, json);
    return 0;
}
