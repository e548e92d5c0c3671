/* HTTP/1.1 load generator. It uses one thread and several keep-alive connections, with one request in flight on each.
 *
 * Each request is built once, and only its digits are rewritten in place between sends. A response counts if its status
 * is 200 and it contains --expect. Any other response invalidates the run, and no report is printed.
 *
 *   --mode insert   single-row INSERTs of about 120 bytes of data, with ascending ids
 *   --mode select   SELECT by primary key, with a random id among the --rows ids from --first-id
 *   --mode sql      --sql with the placeholders of template.h; --row and --repeat append rows to it;
 *                   {n} starts at --first-id, plus --stride for each further connection
 *   --mode raw      posts --body to --path unchanged
 *
 * The run lasts for --duration-ms, until each connection has sent --requests, or until the process --while exits. */
#include "http.h"
#include "options.h"
#include "template.h"
#include <errno.h>
#include <signal.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

#define IN_SIZE (1024 * 1024)
#define EVENTS 256
/* With the numbers and the timestamp, these 92 bytes of text give a row of about 120 bytes. */
#define CONTENT "The quick brown fox jumps over the lazy dog while the database keeps every word it is given."

enum mode { MODE_INSERT, MODE_SELECT, MODE_SQL, MODE_RAW };

struct config {
    enum mode mode;
    int port, pid, while_pid; /* while_pid is the process whose exit ends the run, or 0 */
    unsigned connections, repeat;
    uint64_t duration_ms, warmup_ms, rows, first_id, seed;
    uint64_t stride, requests; /* requests is the limit per connection, or 0 for a timed run */
    char **tokens;
    size_t n_tokens;
    const char *table, *sql, *row, *body, *path, *expect, *json;
};

struct conn {
    int fd;
    struct kl_bench_template t;
    uint64_t sent, sent_ns;
    size_t in_len;
    char in[IN_SIZE];
};

static struct config cfg = {.connections = 64,
    .duration_ms = 5000,
    .warmup_ms = 1000,
    .rows = 100000,
    .first_id = 100000000,
    .repeat = 1,
    .table = "bench.messages",
    .path = "/v1/api/sql"};
static uint64_t random_state;
static struct kl_bench_samples samples;
static uint64_t measure_from_ns, errors, responses;
static size_t last_body_len, last_head_len;
static unsigned busy; /* number of connections that have not finished their requests */

static uint64_t next_random(void) {
    /* xorshift64*, which is fast and random enough for choosing ids */
    random_state ^= random_state >> 12;
    random_state ^= random_state << 25;
    random_state ^= random_state >> 27;
    return random_state * 0x2545F4914F6CDD1DULL;
}

static char *format(const char *fmt, ...) {
    char *text;
    va_list ap;
    va_start(ap, fmt);
    if (vasprintf(&text, fmt, ap) < 0) {
        kl_bench_die("out of memory");
    }
    va_end(ap);
    return text;
}

/* Sets up the INSERT for connection `index`. All ids have 19 digits and fit in a BIGINT, and each connection of each
 * run has its own range of 10^9 ids. */
static void insert_sql(struct kl_bench_template_options *o, unsigned index) {
    o->first = 1000000000000000001ULL + (cfg.seed % 1000000) * 1000000000000ULL + index * 1000000000ULL;
    o->sql = format("INSERT INTO %s (id, conversation_id, role_id, content) VALUES ({n:19}, %u, 'user', '%s')",
        cfg.table, 1000 + index, CONTENT);
}

static void select_sql(struct kl_bench_template_options *o) {
    char digits[32];
    int width = snprintf(digits, sizeof(digits), "%llu", (unsigned long long)cfg.first_id);
    o->sql = format("SELECT id, conversation_id, role_id, content, created_at FROM %s WHERE id = "
                    "{r:%d:%llu:%llu}",
        cfg.table, width, (unsigned long long)cfg.first_id, (unsigned long long)(cfg.first_id + cfg.rows - 1));
}

/* Builds the request template of connection `index` for the configured mode. */
static void build_request(struct conn *c, unsigned index) {
    const char *token = cfg.n_tokens ? cfg.tokens[index % cfg.n_tokens] : NULL;
    if (cfg.mode == MODE_RAW) {
        c->t.request = kl_bench_http_post(cfg.path, token, cfg.body, strlen(cfg.body), &c->t.request_len);
        return;
    }
    struct kl_bench_template_options o = {.path = cfg.path,
        .token = token,
        .sql = cfg.sql,
        .row = cfg.row,
        .repeat = cfg.repeat,
        .first = cfg.first_id + index * cfg.stride};
    if (cfg.mode == MODE_INSERT) {
        insert_sql(&o, index);
    } else if (cfg.mode == MODE_SELECT) {
        select_sql(&o);
    }
    kl_bench_template_init(&c->t, &o);
}

static void send_next(struct conn *c) {
    if (cfg.requests > 0 && c->sent == cfg.requests) {
        busy--;
        return;
    }
    c->sent++;
    kl_bench_template_fill(&c->t, next_random);
    c->sent_ns = kl_bench_now_ns();
    kl_bench_send(c->fd, c->t.request, c->t.request_len);
}

static void count_error(const struct kl_bench_response *r, const char *body) {
    if (errors++ == 0) {
        fprintf(
            stderr, "first error, status %d: %.*s\n", r->status, (int)(r->body_len < 500 ? r->body_len : 500), body);
    }
}

static void record_response(struct conn *c, const struct kl_bench_response *r, uint64_t now) {
    const char *body = c->in + r->head_len;
    if (r->status != 200 || (cfg.expect && memmem(body, r->body_len, cfg.expect, strlen(cfg.expect)) == NULL)) {
        count_error(r, body);
    } else if (c->sent_ns >= measure_from_ns) {
        kl_bench_samples_add(&samples, now - c->sent_ns);
        responses++;
    }
    last_head_len = r->head_len;
    last_body_len = r->body_len;
}

/* Reads from the connection. When the response is complete, records it and sends the next request. */
static void on_readable(struct conn *c) {
    ssize_t n = recv(c->fd, c->in + c->in_len, sizeof(c->in) - c->in_len, 0);
    if (n < 0 && errno == EAGAIN) {
        return;
    }
    if (n <= 0) {
        kl_bench_die("the server closed a connection");
    }
    c->in_len += (size_t)n;
    struct kl_bench_response r = {0};
    if (!kl_bench_http_parse(c->in, c->in_len, &r)) {
        if (c->in_len == sizeof(c->in)) {
            kl_bench_die("a response exceeds %d bytes", IN_SIZE);
        }
        return;
    }
    if (r.head_len + r.body_len != c->in_len) {
        kl_bench_die("received extra bytes after the response");
    }
    record_response(c, &r, kl_bench_now_ns());
    c->in_len = 0;
    send_next(c);
}

static void run_until(int ep, uint64_t end_ns) {
    struct epoll_event events[EVENTS];
    while (busy > 0 && kl_bench_now_ns() < end_ns && (cfg.while_pid == 0 || kill(cfg.while_pid, 0) == 0)) {
        int n = epoll_wait(ep, events, EVENTS, 100);
        if (n < 0 && errno != EINTR) {
            kl_bench_die("epoll_wait: %s", strerror(errno));
        }
        for (int i = 0; i < n; i++) {
            on_readable(events[i].data.ptr);
        }
    }
}

/* Opens all connections, sends the first request on each, and returns the epoll descriptor. */
static int open_connections(void) {
    int ep = epoll_create1(EPOLL_CLOEXEC);
    busy = cfg.connections;
    for (unsigned i = 0; i < cfg.connections; i++) {
        struct conn *c = kl_bench_alloc(sizeof(*c));
        build_request(c, i);
        c->fd = kl_bench_connect(cfg.port);
        kl_bench_set_nonblocking(c->fd);
        struct epoll_event e = {.events = EPOLLIN, .data.ptr = c};
        if (epoll_ctl(ep, EPOLL_CTL_ADD, c->fd, &e) != 0) {
            kl_bench_die("epoll_ctl: %s", strerror(errno));
        }
        send_next(c);
    }
    return ep;
}

static double own_cpu_us(void) {
    struct rusage u;
    getrusage(RUSAGE_SELF, &u);
    return (double)(u.ru_utime.tv_sec + u.ru_stime.tv_sec) * 1e6 + (double)(u.ru_utime.tv_usec + u.ru_stime.tv_usec);
}

/* Runs the warmup and the measurement, and prints the report. Exits if any request failed. */
static void measure(void) {
    uint64_t start = kl_bench_now_ns();
    measure_from_ns = start + cfg.warmup_ms * 1000000;
    int ep = open_connections();
    run_until(ep, measure_from_ns);
    uint64_t server_cpu = cfg.pid ? kl_bench_cpu_ns(cfg.pid) : 0;
    double client_cpu = own_cpu_us(), begun = (double)kl_bench_now_ns();
    run_until(ep, measure_from_ns + cfg.duration_ms * 1000000);
    double seconds = ((double)kl_bench_now_ns() - begun) / 1e9;
    client_cpu = own_cpu_us() - client_cpu;
    server_cpu = cfg.pid ? kl_bench_cpu_ns(cfg.pid) - server_cpu : 0;
    if (errors > 0 || responses == 0) {
        kl_bench_die("no report: %llu errors, %llu successful responses", (unsigned long long)errors,
            (unsigned long long)responses);
    }
    struct kl_bench_results r = {0};
    kl_bench_result(&r, "throughput", (double)responses / seconds);
    if (cfg.row != NULL) {
        kl_bench_result(&r, "rows_per_s", (double)responses / seconds * cfg.repeat);
    }
    kl_bench_result_latencies(&r, &samples);
    kl_bench_result(&r, "answered", (double)responses);
    kl_bench_result(&r, "errors", 0);
    kl_bench_result(&r, "head_bytes", (double)last_head_len);
    kl_bench_result(&r, "body_bytes", (double)last_body_len);
    kl_bench_result(&r, "client_cpu_us", client_cpu / (double)responses);
    if (cfg.pid) {
        kl_bench_result(&r, "server_cpu_us", (double)server_cpu / 1e3 / (double)responses);
    }
    kl_bench_report(&r, cfg.json);
}

static enum mode parse_mode(const char *text) {
    static const char *const names[] = {"insert", "select", "sql", "raw"};
    for (int i = 0; i < 4; i++) {
        if (strcmp(text, names[i]) == 0) {
            return (enum mode)i;
        }
    }
    kl_bench_die("--mode must be insert, select, sql or raw");
}

int main(int argc, char **argv) {
    const char *mode = "insert";
    const struct kl_bench_option options[] = {KL_BENCH_PORT(&cfg.port), KL_BENCH_TEXT("mode", &mode),
        KL_BENCH_INT("connections", &cfg.connections, 1, 1000),
        KL_BENCH_NUMBER("duration-ms", &cfg.duration_ms, 1, 3600000),
        KL_BENCH_NUMBER("warmup-ms", &cfg.warmup_ms, 0, 3600000), KL_BENCH_NUMBER("rows", &cfg.rows, 1, 1000000000),
        KL_BENCH_NUMBER("first-id", &cfg.first_id, 1, 1000000000000000000ULL),
        KL_BENCH_LINES("tokens", &cfg.tokens, &cfg.n_tokens), KL_BENCH_TEXT("table", &cfg.table),
        KL_BENCH_TEXT("body", &cfg.body), KL_BENCH_TEXT("path", &cfg.path), KL_BENCH_TEXT("expect", &cfg.expect),
        KL_BENCH_TEXT("json", &cfg.json), KL_BENCH_INT("pid", &cfg.pid, 1, 1 << 30),
        KL_BENCH_INT("while", &cfg.while_pid, 1, 1 << 30), KL_BENCH_TEXT("sql", &cfg.sql),
        KL_BENCH_TEXT("row", &cfg.row), KL_BENCH_INT("repeat", &cfg.repeat, 1, 100000),
        KL_BENCH_NUMBER("stride", &cfg.stride, 0, 1000000000000ULL),
        KL_BENCH_NUMBER("requests", &cfg.requests, 1, 1000000000), {0}};
    kl_bench_options(argc, argv, options);
    cfg.mode = parse_mode(mode);
    if ((cfg.mode == MODE_RAW && cfg.body == NULL) || (cfg.mode == MODE_SQL && cfg.sql == NULL)) {
        kl_bench_die("--mode raw needs --body, --mode sql needs --sql");
    }
    if (cfg.requests > 0 || cfg.while_pid > 0) { /* Measure every request, without a warmup. */
        cfg.warmup_ms = 0;
        cfg.duration_ms = 3600000;
    }
    cfg.seed = kl_bench_now_ns() / 1000;
    random_state = cfg.seed | 1;
    measure();
    return 0;
}
