/* Simulates the pages of the template team-chat on one thread, with the actions of tests/it/lib/chat_load.ts.
 *
 * lib/team_chat_client.ts writes the input files, and sends commands on standard input, which must be a socket:
 *
 *   run RATE WINDOW MS MAX_LATE   Sends RATE messages per second for MS milliseconds. If RATE is 0, it keeps WINDOW
 *                                 messages in progress instead. The run ends early when more than MAX_LATE deliveries
 *                                 have taken --limit-ms. Prints one line of results when all messages have arrived.
 *   stop                          Ends the run early.
 *
 * With R rooms, user U views room U % R, and is also a member of the next four. Heartbeats and delayed read marks
 * continue between runs. A latency starts at the scheduled time, so a stall counts for every message that it delays.
 * The program fails if a message does not reach both viewers of its room, or reaches another page. With
 * --check-inbox, a run also ends only when the inbox of each member shows the newest message of its rooms. */
#include "live.h"
#include "options.h"
#include <inttypes.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/queue.h>
#include <unistd.h>

#define VIEWERS 2
#define ROOMS_PER_USER 5
#define CONNECTIONS_MAX 128 /* for HTTP, to each server */
#define OPENING_MAX 8
#define WINDOW_MAX 1024    /* messages in progress; later ones wait, but keep their scheduled time */
#define REQUESTS_MAX 4096  /* a new message also waits while this many requests are in progress */
#define MESSAGES (1 << 20) /* size of the ring of messages */
#define TOPICS 47
#define MS 1000000ULL
#define TICK_NS (10 * MS)
#define RETRY_NS (100 * MS)
#define TIMEOUT_NS (60000 * MS)

/* The order of the lines in the file --statements. Those after HEARTBEAT are null if the template lacks them. */
enum statement {
    START_TYPING,
    SEND_MESSAGE,
    MARK_READ,
    REACT,
    UNREACT,
    SEARCH,
    HEARTBEAT,
    FOLLOW_MESSAGES,
    FOLLOW_REACTIONS,
    TRIM_SENT,
    STATEMENTS
};

/* A live query that the SDK replaces with a filter, as in sdk/client/src/follow.ts. */
struct list {
    const char *name;
    const char *key;    /* the text that precedes a row's message id */
    const char *params; /* those between the room and the bound */
    enum statement filter;
    unsigned limit;
};
#define LISTS 2
#define LIMIT_MAX 201
static const struct list lists[LISTS] = {
    {"messages", "{\"id\":\"", "", FOLLOW_MESSAGES, 51},
    {"reactions", "\"message\":\"", "\"9223372036854775807\",", FOLLOW_REACTIONS, LIMIT_MAX},
};

/* A page's state of a list. */
struct window {
    uint64_t ids[LIMIT_MAX];   /* the highest message ids, in descending order, and then zeros */
    unsigned changes, surplus; /* `surplus` counts the rows that have left `ids` since the last switch */
};

struct message {
    uint64_t due_ns, id;
    unsigned sender, room;
    unsigned awaited; /* a bit for each viewer, and RESPONSE */
};
#define RESPONSE (1U << VIEWERS)

struct request {
    STAILQ_ENTRY(request) link;
    enum statement statement;
    struct node *node;
    struct message *message; /* for SEND_MESSAGE and REACT */
    struct page *page;       /* for MARK_READ: the page that sends TRIM_SENT afterwards, if any */
    uint64_t seen;           /* for MARK_READ */
    uint64_t retry_ns;
    char *text;
    size_t len;
};
STAILQ_HEAD(requests, request);

struct connection {
    struct kl_bench_conn conn; /* must be the first field */
    struct request *request;
};

struct node {
    int port;
    struct connection connections[CONNECTIONS_MAX], *idle[CONNECTIONS_MAX];
    unsigned n_connections, n_idle;
    struct requests waiting;
};

struct room {
    uint64_t id, total, newest; /* `total` counts the acknowledged messages, and `newest` is the highest id */
};

struct page {
    struct kl_bench_sub sub;
    uint64_t mark_ns; /* earliest time of the next read mark */
    uint64_t heartbeat_ns;
    bool has_unmarked;
    unsigned untrimmed; /* its user's messages since the last TRIM_SENT */
    struct window windows[LISTS];
    uint64_t inbox[ROOMS_PER_USER]; /* the number of the newest message that it shows for each of its rooms */
};

static struct {
    char **ports, **tokens;
    char **rooms;         /* each room's id and number of messages */
    char **statements;    /* JSON strings */
    char **subscriptions; /* the same number of subscribe messages for each room */
    size_t n_nodes, n_users, n_rooms, n_statements, n_subscriptions;
    unsigned limit_ms, heartbeat_ms, mark_ms, min_changes, max_surplus, trim_at;
    bool mark_by_id, mark_first, mark_with_key; /* see `Marks` in lib/team_chat_setup.ts */
    bool send_only;                             /* opens no pages, and sends nothing but messages */
    bool one_room;
    bool check_inbox;
} cfg;

static struct run {
    bool is_active;
    uint64_t rate, window, max_late, begin_ns, end_ns, cpu_ns;
    uint64_t sent, late, marks, retries;
    struct kl_bench_samples latencies; /* delivery times, or response times if there are no pages */
} run;

static struct kl_bench_live live;
static struct node *nodes;
static struct room *rooms;
static struct page *pages;
static struct message *messages;
static struct requests retries = STAILQ_HEAD_INITIALIZER(retries);
static uint64_t n_messages, oldest_message, n_keys;
static unsigned open_messages, open_requests, synced_pages;
static int pid; /* distinguishes this client's messages and keys from those of an earlier one */
static char marker[32];

static unsigned pick(size_t n) { return (unsigned)((size_t)random() % n); }

static bool has_statement(enum statement s) { return strcmp(cfg.statements[s], "null") != 0; }

static const struct room *room_of(unsigned user, unsigned i) { return &rooms[(user + i) % cfg.n_rooms]; }

static unsigned pick_member(unsigned room) {
    return (unsigned)((room + cfg.n_rooms - pick(ROOMS_PER_USER)) % cfg.n_rooms + pick(VIEWERS) * cfg.n_rooms);
}

static size_t on_response(struct kl_bench_conn *conn, const char *in, size_t len);

/* Sends the node's waiting requests, as far as it has connections for them. */
static void dispatch(struct node *n) {
    while (!STAILQ_EMPTY(&n->waiting) && (n->n_idle > 0 || n->n_connections < CONNECTIONS_MAX)) {
        struct connection *c;
        if (n->n_idle > 0) {
            c = n->idle[--n->n_idle];
        } else {
            c = &n->connections[n->n_connections++];
            kl_bench_loop_add(&live.loop, &c->conn, kl_bench_connect(n->port), on_response);
        }
        c->request = STAILQ_FIRST(&n->waiting);
        STAILQ_REMOVE_HEAD(&n->waiting, link);
        kl_bench_send(c->conn.fd, c->request->text, c->request->len);
    }
}

static void submit(struct request *r) {
    STAILQ_INSERT_TAIL(&r->node->waiting, r, link);
    dispatch(r->node);
}

/* Starts a statement, with an idempotency key if the page would send one. `fmt` formats the array of parameters. */
__attribute__((format(printf, 4, 5))) static struct request *post(
    unsigned user, enum statement s, struct message *m, const char *fmt, ...) {
    char params[512], body[4096], key[80] = "";
    va_list ap;
    va_start(ap, fmt);
    vsnprintf(params, sizeof(params), fmt, ap);
    va_end(ap);
    size_t len = (size_t)snprintf(body, sizeof(body), "{\"sql\":%s,\"params\":%s}", cfg.statements[s], params);
    if (len >= sizeof(body)) {
        kl_bench_die("a request of %zu bytes is too long", len);
    }
    if (s == SEND_MESSAGE || s == REACT || s == UNREACT || (s == MARK_READ && cfg.mark_with_key)) {
        snprintf(key, sizeof(key), "Idempotency-Key: %08x-%010d-%016" PRIx64 "\r\n", pick(INT32_MAX), pid, n_keys++);
    }
    struct request *r = kl_bench_alloc(sizeof(*r));
    *r = (struct request){.statement = s, .node = &nodes[user % cfg.n_nodes], .message = m};
    r->text = kl_bench_http_post_with("/v1/api/sql", cfg.tokens[user], key, body, len, &r->len);
    open_requests++;
    submit(r);
    return r;
}

static void post_mark(unsigned user, const struct room *r) {
    run.marks++;
    uint64_t seen = cfg.mark_by_id ? r->newest : r->total;
    struct request *mark = post(user, MARK_READ, NULL, "[\"%" PRIu64 "\",\"%" PRIu64 "\"]", r->id, seen);
    if (has_statement(TRIM_SENT) && r == room_of(user, 0) && pages[user].untrimmed >= cfg.trim_at) {
        pages[user].untrimmed = 0;
        mark->page = &pages[user];
        mark->seen = seen;
    }
}

static void post_reaction(enum statement s, struct message *m) {
    post(m->sender, s, m, "[\"%" PRIu64 "\",\"%" PRIu64 "\",\"👍\"]", rooms[m->room].id, m->id);
}

static void mark_if_due(struct page *p, uint64_t now) {
    if (p->has_unmarked && p->mark_ns <= now) {
        post_mark(p->sub.index, &rooms[p->sub.index % cfg.n_rooms]);
        p->has_unmarked = false;
        p->mark_ns = now + cfg.mark_ms * MS;
    }
}

/* Schedules a viewer's read mark. The first delay is random, because the pages would otherwise mark in waves. */
static void schedule_mark(struct page *p, uint64_t now) {
    if (p->mark_ns == 0) {
        p->mark_ns = now + pick(cfg.mark_ms + 1) * MS;
    } else if (!p->has_unmarked && !cfg.mark_first) {
        p->mark_ns = now + cfg.mark_ms * MS;
    }
    p->has_unmarked = true;
    mark_if_due(p, now);
}

/* Has a random user type and send a message. A tenth are replies, and a hundredth mention the assistant. */
static void send_message(uint64_t due_ns) {
    static const char words[] = "word word word word word word word word word word word word word word "
                                "word word word word word word word word word word word word word word ";
    uint64_t n = n_messages++;
    struct message *m = &messages[n % MESSAGES];
    if (m->awaited != 0) {
        kl_bench_die("message %" PRIu64 " was lost", n - MESSAGES);
    }
    m->due_ns = due_ns;
    m->sender = cfg.one_room ? pick_member(0) : pick(cfg.n_users);
    m->room = cfg.one_room ? 0 : (unsigned)(m->sender % cfg.n_rooms);
    m->awaited = cfg.send_only ? RESPONSE : RESPONSE | (RESPONSE - 1);
    open_messages++;
    run.sent++;

    const struct room *r = &rooms[m->room];
    char quoted[32] = "null";
    if (r->newest != 0 && pick(10) == 0) {
        snprintf(quoted, sizeof(quoted), "\"%" PRIu64 "\"", r->newest);
    }
    if (!cfg.send_only) {
        post(m->sender, START_TYPING, NULL, "[\"%" PRIu64 "\"]", r->id);
    }
    post(m->sender, SEND_MESSAGE, m, "[null,\"#%d:%" PRIu64 " %s topic%u %.*s\",%s,\"%" PRIu64 "\"]", pid, n,
        n % 100 == 99 ? "@assistant" : "about", pick(TOPICS), (int)(13 + n % 120), words, quoted, r->id);
}

/* Records the arrival of a message's response or of a delivery. */
static void record_arrival(struct message *m, unsigned bit) {
    uint64_t now = kl_bench_now_ns();
    if (bit != RESPONSE || cfg.send_only) {
        kl_bench_samples_add(&run.latencies, now - m->due_ns);
        run.late += now - m->due_ns >= cfg.limit_ms * MS;
    }
    m->awaited &= ~bit;
    if (m->awaited == 0) {
        open_messages--;
        for (unsigned i = 0; i < VIEWERS && !cfg.send_only; i++) {
            schedule_mark(&pages[m->room + i * cfg.n_rooms], now);
        }
    }
}

/* Records a message's id from its response, and starts the actions that follow a message. */
static void on_sent(struct message *m, const char *body, size_t len) {
    static const char rows[] = "\"rows\":[[\"";
    const char *at = memmem(body, len, rows, strlen(rows));
    if (at == NULL) {
        kl_bench_die("the response to a message has no row: %.*s", (int)len, body);
    }
    struct room *r = &rooms[m->room];
    m->id = strtoull(at + strlen(rows), NULL, 10);
    r->newest = m->id > r->newest ? m->id : r->newest;
    r->total++;
    record_arrival(m, RESPONSE);
    if (cfg.send_only) {
        return;
    }
    pages[m->sender].untrimmed++;
    post_mark(pick_member(m->room), r); /* a member opens the room and catches up */
    if (pick(10) == 0) {
        post_reaction(REACT, m);
    }
    if (pick(500) == 0) {
        const char *cursor = strstr(cfg.statements[SEARCH], "$3") != NULL ? ",null" : ""; /* older templates lack it */
        post(m->sender, SEARCH, NULL, "[\"%" PRIu64 "\",\"topic%u\"%s]", r->id, pick(TOPICS), cursor);
    }
}

static bool contains(const char *in, size_t len, const char *text) {
    return memmem(in, len, text, strlen(text)) != NULL;
}

/* Consumes a response, and finishes or retries its request. Exits on an error that is not retryable. */
static size_t on_response(struct kl_bench_conn *conn, const char *in, size_t len) {
    struct kl_bench_response response;
    if (!kl_bench_http_parse(in, len, &response)) {
        return 0;
    }
    struct connection *c = (struct connection *)conn;
    struct request *r = c->request;
    r->node->idle[r->node->n_idle++] = c;
    dispatch(r->node);

    if (response.status == 200) {
        if (r->statement == SEND_MESSAGE) {
            on_sent(r->message, in + response.head_len, response.body_len);
        } else if (r->statement == REACT && pick(5) == 0) {
            post_reaction(UNREACT, r->message);
        } else if (r->page != NULL) {
            unsigned user = r->page->sub.index;
            post(user, TRIM_SENT, NULL, "[\"%" PRIu64 "\",\"%" PRIu64 "\"]", room_of(user, 0)->id, r->seen);
        }
        open_requests--;
        free(r->text);
        free(r);
    } else if (contains(in, len, "\"retryable\":true") || contains(in, len, "\"sqlstate\":\"40003\"")) {
        /* An unknown outcome is safe to retry, because each statement has a key or is repeatable. */
        r->retry_ns = kl_bench_now_ns() + RETRY_NS;
        STAILQ_INSERT_TAIL(&retries, r, link);
        run.retries++;
    } else {
        kl_bench_die("%s failed: %.*s", cfg.statements[r->statement], (int)response.body_len, in + response.head_len);
    }
    return response.head_len + response.body_len;
}

static bool starts_with(const struct kl_bench_ws_frame *f, const char *text) {
    return f->len >= strlen(text) && memcmp(f->data, text, strlen(text)) == 0;
}

/* Records the rows that a page's inbox receives. Exits if one belongs to a room of which its user is not a member. */
static void on_inbox_event(unsigned user, const struct kl_bench_ws_frame *f) {
    static const char room_key[] = "{\"room\":\"", number_key[] = "\",\"number\":\"";
    const char *at = f->data, *end = at + f->len;
    while ((at = memmem(at, (size_t)(end - at), room_key, strlen(room_key))) != NULL) {
        char *after_id;
        uint64_t id = strtoull(at + strlen(room_key), &after_id, 10);
        unsigned i = 0;
        while (i < ROOMS_PER_USER && room_of(user, i)->id != id) {
            i++;
        }
        if (i == ROOMS_PER_USER) {
            kl_bench_unexpected(f);
        }

        /* A delta omits an unchanged number, and the old values of a row have a lower one. */
        at = after_id;
        if (strncmp(at, number_key, strlen(number_key)) == 0) {
            uint64_t number = strtoull(at + strlen(number_key), NULL, 10), *shown = &pages[user].inbox[i];
            *shown = number > *shown ? number : *shown;
        }
    }
}

/* Returns the number of inbox rows that do not show the newest acknowledged message of their room. */
static unsigned count_outdated_inbox_rows(void) {
    unsigned n = 0;
    for (unsigned u = 0; cfg.check_inbox && u < synced_pages; u++) {
        for (unsigned i = 0; i < ROOMS_PER_USER; i++) {
            n += pages[u].inbox[i] != room_of(u, i)->total;
        }
    }
    return n;
}

static bool is_event(const struct kl_bench_ws_frame *f, const char *type, const char *subscription) {
    char head[96];
    char *end = stpcpy(stpcpy(stpcpy(head, "{\"type\":\""), type), "\",\"subscription_id\":\"");
    stpcpy(stpcpy(end, subscription), "\"");
    return starts_with(f, head);
}

static bool has_rows_of(const struct kl_bench_ws_frame *f, const char *subscription) {
    return is_event(f, "change", subscription) || is_event(f, "initial_data_batch", subscription);
}

static void add_to_window(struct window *w, unsigned limit, uint64_t id) {
    unsigned i = 0;
    while (i < limit && w->ids[i] > id) {
        i++;
    }
    if (i < limit && w->ids[i] != id) {
        w->surplus += w->ids[limit - 1] != 0;
        memmove(&w->ids[i + 1], &w->ids[i], (limit - 1 - i) * sizeof(id));
        w->ids[i] = id;
    }
}

/* Records the rows of a list's event. Switches to the filter, or moves its bound, when the SDK would. */
static void follow(struct page *p, const struct list *l, const struct kl_bench_ws_frame *f) {
    struct window *w = &p->windows[l - lists];
    const char *at = f->data, *end = at + f->len;
    while ((at = memmem(at, (size_t)(end - at), l->key, strlen(l->key))) != NULL) {
        at += strlen(l->key);
        add_to_window(w, l->limit, strtoull(at, NULL, 10));
    }
    if (!is_event(f, "change", l->name) || (++w->changes != cfg.min_changes && w->surplus < cfg.max_surplus)) {
        return;
    }

    w->surplus = 0;
    char bound[32] = "null", text[1024];
    if (w->ids[l->limit - 1] != 0) {
        snprintf(bound, sizeof(bound), "\"%" PRIu64 "\"", w->ids[l->limit - 1]);
    }
    snprintf(text, sizeof(text), "{\"type\":\"unsubscribe\",\"subscription_id\":\"%s\"}", l->name);
    kl_bench_ws_send(p->sub.conn.fd, KL_WS_TEXT, text, strlen(text));
    snprintf(text, sizeof(text),
        "{\"type\":\"subscribe\",\"subscription\":{\"id\":\"%s\",\"sql\":%s,\"params\":[\"%" PRIu64 "\",%s%s],"
        "\"options\":{\"deltas\":true}}}",
        l->name, cfg.statements[l->filter], room_of(p->sub.index, 0)->id, l->params, bound);
    kl_bench_ws_send(p->sub.conn.fd, KL_WS_TEXT, text, strlen(text));
}

/* Records the messages that a page's list receives, without parsing the JSON. Exits on an error. */
static void on_event(struct kl_bench_sub *s, const struct kl_bench_ws_frame *f) {
    if (starts_with(f, "{\"type\":\"error\"")) {
        kl_bench_unexpected(f);
    }
    synced_pages += starts_with(f, "{\"type\":\"synced\"");
    if (cfg.check_inbox && has_rows_of(f, "inbox")) {
        on_inbox_event(s->index, f);
    }
    for (const struct list *l = lists; l < lists + LISTS; l++) {
        if (has_statement(l->filter) && has_rows_of(f, l->name)) {
            follow(&pages[s->index], l, f);
        }
    }
    if (!has_rows_of(f, "messages")) {
        return;
    }
    unsigned bit = 1U << (s->index / cfg.n_rooms);
    size_t marker_len = strlen(marker);
    const char *at = f->data, *end = at + f->len;
    while ((at = memmem(at, (size_t)(end - at), marker, marker_len)) != NULL) {
        at += marker_len;
        uint64_t n = strtoull(at, NULL, 10);
        struct message *m = &messages[n % MESSAGES];
        if (n >= n_messages || m->room != s->index % cfg.n_rooms) {
            kl_bench_unexpected(f);
        }
        if (m->awaited & bit) { /* a row can appear again when it changes, leaves the list or is reloaded */
            record_arrival(m, bit);
        }
    }
}

static void subscribe(struct kl_bench_sub *s) {
    static const char sync[] = "{\"type\":\"sync\",\"id\":1}";
    size_t count = cfg.n_subscriptions / cfg.n_rooms;
    for (size_t i = 0; i < count; i++) {
        const char *text = cfg.subscriptions[s->index % cfg.n_rooms * count + i];
        kl_bench_ws_send(s->conn.fd, KL_WS_TEXT, text, strlen(text));
    }
    kl_bench_ws_send(s->conn.fd, KL_WS_TEXT, sync, strlen(sync));
}

/* Opens all pages, waits for their rows, and schedules their heartbeats at random times. */
static void open_pages(void) {
    live.on_open = subscribe;
    live.on_message = on_event;
    pages = kl_bench_alloc(cfg.n_users * sizeof(*pages));
    uint64_t deadline = 0;
    for (unsigned u = 0; synced_pages < cfg.n_users;) {
        for (; u < cfg.n_users && u - synced_pages < OPENING_MAX; u++) {
            pages[u].sub = (struct kl_bench_sub){.index = u, .token = cfg.tokens[u]};
            kl_bench_live_connect(&live, &pages[u].sub, nodes[u % cfg.n_nodes].port);
            deadline = kl_bench_now_ns() + TIMEOUT_NS;
        }
        kl_bench_loop_poll(&live.loop, TICK_NS);
        if (kl_bench_now_ns() > deadline) {
            kl_bench_die("timed out after opening %u pages", synced_pages);
        }
    }
    for (unsigned u = 0; u < cfg.n_users; u++) {
        pages[u].heartbeat_ns = kl_bench_now_ns() + pick(cfg.heartbeat_ms) * MS;
    }
}

/* Sends the marks, heartbeats and retries that are due, and exits if a message is overdue. */
static void tick(uint64_t now) {
    for (unsigned u = 0; u < synced_pages; u++) {
        mark_if_due(&pages[u], now);
        if (pages[u].heartbeat_ns <= now) {
            pages[u].heartbeat_ns += cfg.heartbeat_ms * MS;
            post(u, HEARTBEAT, NULL, "[]");
        }
    }
    for (struct request *r; (r = STAILQ_FIRST(&retries)) != NULL && r->retry_ns <= now;) {
        STAILQ_REMOVE_HEAD(&retries, link);
        submit(r);
    }
    while (oldest_message < n_messages && messages[oldest_message % MESSAGES].awaited == 0) {
        oldest_message++;
    }
    const struct message *m = &messages[oldest_message % MESSAGES];
    if (m->awaited != 0 && now > m->due_ns + TIMEOUT_NS) {
        kl_bench_die(
            "message %" PRIu64 " was not %s", oldest_message, m->awaited & RESPONSE ? "acknowledged" : "delivered");
    }
    if (run.is_active && now > run.end_ns + TIMEOUT_NS) {
        kl_bench_die("%u requests have not finished, and %u inbox rows are outdated", open_requests,
            count_outdated_inbox_rows());
    }
}

static void finish_run(uint64_t now) {
    struct kl_bench_results r = {0};
    kl_bench_result(&r, "sent", (double)run.sent);
    kl_bench_result(&r, "elapsed_ms", (double)(now - run.begin_ns) / MS);
    kl_bench_result(&r, "client_ms", (double)(kl_bench_cpu_ns(pid) - run.cpu_ns) / MS);
    kl_bench_result(&r, "marks", (double)run.marks);
    kl_bench_result(&r, "retries", (double)run.retries);
    kl_bench_result_latencies(&r, &run.latencies);
    kl_bench_report(&r, NULL);
    kl_bench_samples_free(&run.latencies);
    run.is_active = false;
}

static void stop_run(uint64_t now) { run.end_ns = now < run.end_ns ? now : run.end_ns; }

/* Sends the messages that are due. Returns the time of the next one, or UINT64_MAX if input must arrive first. */
static uint64_t advance_run(uint64_t now) {
    if (run.late > run.max_late) {
        stop_run(now);
    }
    while (run.is_active && open_messages < run.window && open_requests < REQUESTS_MAX) {
        uint64_t due = run.rate > 0 ? run.begin_ns + run.sent * 1000 * MS / run.rate : now;
        if (due >= run.end_ns) {
            if (open_messages == 0 && open_requests == 0 && count_outdated_inbox_rows() == 0) {
                finish_run(now);
            }
            break;
        }
        if (due > now) {
            return due;
        }
        send_message(due);
    }
    return UINT64_MAX;
}

static void execute(const char *command) {
    uint64_t now = kl_bench_now_ns(), ms;
    if (strcmp(command, "stop") == 0) {
        stop_run(now);
        return;
    }
    struct run r = {.is_active = true, .begin_ns = now, .cpu_ns = kl_bench_cpu_ns(pid)};
    int n = sscanf(command, "run %" SCNu64 " %" SCNu64 " %" SCNu64 " %" SCNu64, &r.rate, &r.window, &ms, &r.max_late);
    if (n != 4 || run.is_active || (r.rate == 0) == (r.window == 0)) {
        kl_bench_die("invalid command: %s", command);
    }
    r.window = r.rate > 0 ? WINDOW_MAX : r.window;
    r.end_ns = now + ms * MS;
    run = r;
}

static size_t on_commands(struct kl_bench_conn *c, const char *in, size_t len) {
    (void)c;
    size_t used = 0;
    for (const char *end; (end = memchr(in + used, '\n', len - used)) != NULL; used = (size_t)(end - in) + 1) {
        char command[128];
        snprintf(command, sizeof(command), "%.*s", (int)(end - (in + used)), in + used);
        execute(command);
    }
    return used;
}

static void on_commands_closed(struct kl_bench_conn *c) {
    (void)c;
    exit(0);
}

/* Parses the options, and creates the nodes and the rooms. */
static void configure(int argc, char **argv) {
    const struct kl_bench_option options[] = {
        KL_BENCH_LINES("ports", &cfg.ports, &cfg.n_nodes, .needed = true),
        KL_BENCH_TOKENS(&cfg.tokens, &cfg.n_users),
        KL_BENCH_LINES("rooms", &cfg.rooms, &cfg.n_rooms, .needed = true),
        KL_BENCH_LINES("statements", &cfg.statements, &cfg.n_statements, .needed = true),
        KL_BENCH_LINES("subscriptions", &cfg.subscriptions, &cfg.n_subscriptions, .needed = true),
        KL_BENCH_INT("limit-ms", &cfg.limit_ms, 1, 60000, .needed = true),
        KL_BENCH_INT("heartbeat-ms", &cfg.heartbeat_ms, 1, 3600000, .needed = true),
        KL_BENCH_INT("mark-ms", &cfg.mark_ms, 0, 3600000, .needed = true),
        KL_BENCH_INT("min-changes", &cfg.min_changes, 1, 1000, .needed = true),
        KL_BENCH_INT("max-surplus", &cfg.max_surplus, 1, 1000000, .needed = true),
        KL_BENCH_INT("trim-at", &cfg.trim_at, 1, 200, .needed = true),
        KL_BENCH_FLAG("mark-by-id", &cfg.mark_by_id),
        KL_BENCH_FLAG("mark-first", &cfg.mark_first),
        KL_BENCH_FLAG("mark-with-key", &cfg.mark_with_key),
        KL_BENCH_FLAG("send-only", &cfg.send_only),
        KL_BENCH_FLAG("one-room", &cfg.one_room),
        KL_BENCH_FLAG("check-inbox", &cfg.check_inbox),
        {0},
    };
    kl_bench_options(argc, argv, options);
    if (cfg.n_statements != STATEMENTS || cfg.n_rooms < ROOMS_PER_USER || cfg.n_users != VIEWERS * cfg.n_rooms) {
        kl_bench_die("expected %d statements, at least %d rooms, and %d tokens for each room", STATEMENTS,
            ROOMS_PER_USER, VIEWERS);
    }
    nodes = kl_bench_alloc(cfg.n_nodes * sizeof(*nodes));
    for (size_t i = 0; i < cfg.n_nodes; i++) {
        nodes[i].port = (int)kl_bench_number("ports", cfg.ports[i], 1, 65535);
        STAILQ_INIT(&nodes[i].waiting);
    }
    rooms = kl_bench_alloc(cfg.n_rooms * sizeof(*rooms));
    for (size_t i = 0; i < cfg.n_rooms; i++) {
        if (sscanf(cfg.rooms[i], "%" SCNu64 " %" SCNu64, &rooms[i].id, &rooms[i].total) != 2) {
            kl_bench_die("invalid room: %s", cfg.rooms[i]);
        }
    }
}

int main(int argc, char **argv) {
    configure(argc, argv);
    pid = getpid();
    snprintf(marker, sizeof(marker), "\"body\":\"#%d:", pid);
    messages = kl_bench_alloc(MESSAGES * sizeof(*messages));
    kl_bench_loop_init(&live.loop, (unsigned)(cfg.n_users + cfg.n_nodes * CONNECTIONS_MAX));
    if (!cfg.send_only) {
        open_pages();
    }
    static struct kl_bench_conn commands;
    kl_bench_loop_add(&live.loop, &commands, STDIN_FILENO, on_commands);
    commands.on_close = on_commands_closed;
    setlinebuf(stdout);
    puts("ready");

    for (uint64_t tick_ns = 0;;) {
        uint64_t now = kl_bench_now_ns(), due = advance_run(now);
        if (now >= tick_ns) {
            tick(now);
            tick_ns = now + TICK_NS;
        }
        uint64_t wake = due < tick_ns ? due : tick_ns;
        now = kl_bench_now_ns();
        kl_bench_loop_poll(&live.loop, wake > now ? wake - now : 0);
    }
}
