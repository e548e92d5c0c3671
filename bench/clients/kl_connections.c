/* Holds one share of the connections of bench/features/connections.ts. Each belongs to a user of its own, and
 * subscribes to that user's messages. The program is single-threaded.
 *
 * A user's messages have the ids 1, 2, 3 and so on, and contain the user's number. The program exits with status 1
 * unless every subscriber receives exactly its own messages, once each and in order, across all of its connections.
 *
 * It reads commands from standard input, and prints one line of results after each:
 *
 *   signup     creates the users
 *   connect    connects and subscribes the users, in turn to each of --ports
 *   send       writes one message for every user, and waits until all have arrived
 *   away N     waits until the server with index N has lost its clients, and writes one message for each of them
 *   reconnect  resumes their subscriptions on the other servers, and writes another message for each meanwhile
 *   verify     waits until every server confirms that it has nothing more to deliver */
#include "live.h"
#include "options.h"
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define SERVERS_MAX 64
#define WRITERS 32
#define OPENING_MAX 128 /* keeps the connections of all processes within a server's listen backlog */
#define POLL_NS 5000000
#define STALL_NS 120000000000ULL
#define TEXT_MAX 512

struct user {
    struct kl_bench_sub sub; /* must be the first field; sub.count is the number of messages received */
    unsigned server, written;
    uint64_t cursor; /* the highest _seq received, or 0 before the first subscription */
    bool is_away, is_loading;
};

/* An HTTP connection to the leader, with at most one request in progress. */
struct writer {
    struct kl_bench_conn conn; /* must be the first field */
    struct user *user;         /* NULL if the writer is idle */
};

static struct {
    int leader;
    unsigned first, users;
    const char *ports;
} cfg;

static int ports[SERVERS_MAX];
static unsigned n_servers, killed = SERVERS_MAX;
static struct kl_bench_live live;
static struct user *users;
static struct writer writers[WRITERS];

/* Work in progress. A command is complete when all of these are zero. */
static unsigned requests, opening, undelivered, unsynced;
static uint64_t received, retries, progress_ns;

/* ---- subscribers ---- */

/* Returns the number that follows `prefix` in the text at *at, and advances *at. Returns 0 if there is none. */
static uint64_t next_number(const char **at, const char *end, const char *prefix) {
    const char *found = memmem(*at, (size_t)(end - *at), prefix, strlen(prefix));
    if (found == NULL) {
        return 0;
    }
    *at = found + strlen(prefix);
    return strtoull(*at, NULL, 10); /* a JSON message never ends with a digit */
}

static void on_open(struct kl_bench_sub *s) {
    const struct user *u = (struct user *)s;
    char options[64] = "{}", text[TEXT_MAX];
    if (u->cursor != 0) {
        snprintf(options, sizeof options, "{\"from\":\"%llu\"}", (unsigned long long)u->cursor);
    }
    size_t len = kl_bench_subscribe_text(text, sizeof text, "s", "SELECT id, owner, body FROM messages", options);
    kl_bench_ws_send(s->conn.fd, KL_WS_TEXT, text, len);
}

static void check_rows(struct user *u, const struct kl_bench_ws_frame *f) {
    const char *at = f->data, *end = f->data + f->len;
    for (uint64_t id; (id = next_number(&at, end, "{\"id\":")) != 0;) {
        uint64_t owner = next_number(&at, end, "\"owner\":"), seq = next_number(&at, end, "\"_seq\":\"");
        if (id != u->sub.count + 1 || id > u->written || owner != u->sub.index || seq <= u->cursor) {
            kl_bench_die("user %u has received %llu of %u messages, and then: %.*s", u->sub.index,
                (unsigned long long)u->sub.count, u->written, (int)f->len, f->data);
        }
        u->sub.count++;
        u->cursor = seq;
        undelivered--;
        received++;
    }
}

/* Handles a message of the subscription. A resync is an error, because it would repeat rows. */
static void on_message(struct kl_bench_sub *s, const struct kl_bench_ws_frame *f) {
    struct user *u = (struct user *)s;
    progress_ns = kl_bench_now_ns();
    if (kl_bench_has(f, "\"change_type\":\"insert\"")) {
        check_rows(u, f);
    } else if (kl_bench_has(f, "\"initial_data_batch\"") && u->is_loading) {
        check_rows(u, f);
        if (kl_bench_has(f, "\"has_more\":false")) {
            const char *at = f->data;
            uint64_t seq = next_number(&at, f->data + f->len, "\"last_seq_id\":\"");
            u->cursor = seq > u->cursor ? seq : u->cursor;
            u->is_loading = false;
            opening--;
        }
    } else if (kl_bench_has(f, "\"synced\"")) {
        unsynced--;
    } else if (!kl_bench_has(f, "\"subscription_ack\"") || kl_bench_has(f, "\"resync\":true")) {
        kl_bench_unexpected(f);
    }
}

static void on_close(struct kl_bench_conn *c) {
    struct user *u = (struct user *)c;
    u->is_away = true;
    progress_ns = kl_bench_now_ns();
}

static void subscribe(struct user *u, unsigned server) {
    u->server = server;
    u->is_away = false;
    u->is_loading = true;
    opening++;
    kl_bench_live_connect(&live, &u->sub, ports[server]);
    u->sub.conn.on_close = on_close;
}

/* ---- writers ---- */

/* Signs the writer's user up, or else inserts that user's newest message. The INSERT is idempotent. */
static void send_request(const struct writer *w) {
    const struct user *u = w->user;
    char sql[TEXT_MAX];
    size_t len;
    snprintf(sql, sizeof sql, "INSERT INTO messages VALUES (%u, %u, '%0120u') ON CONFLICT DO NOTHING", u->written,
        u->sub.index, u->sub.index);
    char *request = u->sub.token == NULL ? kl_bench_http_post("/v1/api/auth/anonymous", NULL, "", 0, &len)
                                         : kl_bench_http_sql(u->sub.token, sql, &len);
    kl_bench_send(w->conn.fd, request, len);
    free(request);
}

/* Completes a writer's request, or repeats it after status 503. */
static size_t on_response(struct kl_bench_conn *c, const char *in, size_t len) {
    static const char field[] = "\"access_token\":\"";
    struct writer *w = (struct writer *)c;
    struct kl_bench_response r;
    if (!kl_bench_http_parse(in, len, &r)) {
        return 0;
    }
    if (r.status == 503) { /* an overloaded machine can cause an election */
        retries++;
        send_request(w);
        return r.head_len + r.body_len;
    }
    if (r.status / 100 != 2) {
        kl_bench_die("received status %d: %.*s", r.status, (int)r.body_len, in + r.head_len);
    }

    if (w->user->sub.token == NULL) {
        const char *token = memmem(in, len, field, strlen(field));
        if (token == NULL) {
            kl_bench_die("the response has no token: %.*s", (int)len, in);
        }
        token += strlen(field);
        w->user->sub.token = strndup(token, strcspn(token, "\""));
    }
    w->user = NULL;
    requests--;
    progress_ns = kl_bench_now_ns();
    return r.head_len + r.body_len;
}

/* ---- commands ---- */

/* Processes input once. Exits if nothing has happened for a long time, as after a lost event. */
static void step(void) {
    kl_bench_loop_poll(&live.loop, POLL_NS);
    if (kl_bench_now_ns() - progress_ns > STALL_NS) {
        kl_bench_die("stalled with %u requests, %u subscriptions, %u messages and %u syncs outstanding", requests,
            opening, undelivered, unsynced);
    }
}

static void on_writer_close(struct kl_bench_conn *c) {
    if (((struct writer *)c)->user != NULL) {
        kl_bench_die("the leader closed a connection during a request");
    }
}

/* Starts the next request of a user as soon as a writer is idle. */
static void start_request(struct user *u) {
    while (requests == WRITERS) {
        step();
    }
    struct writer *w = writers;
    while (w->user != NULL) {
        w++;
    }
    if (w->conn.fd < 0) {
        kl_bench_loop_add(&live.loop, &w->conn, kl_bench_connect(cfg.leader), on_response);
        w->conn.on_close = on_writer_close;
    }

    if (u->sub.token != NULL) {
        u->written++;
        undelivered++;
    }
    w->user = u;
    requests++;
    send_request(w);
}

/* Connects every user who has no connection. After a kill, each also gets a message that races with the resume. */
static void subscribe_all(void) {
    unsigned turn = cfg.first;
    for (struct user *u = users; u < users + cfg.users; u++) {
        if (!u->is_away) {
            continue;
        }
        while (opening == OPENING_MAX) {
            step();
        }
        if (killed < n_servers) {
            turn += turn % n_servers == killed;
            start_request(u);
        }
        subscribe(u, turn++ % n_servers);
    }
}

static void write_while_away(void) {
    for (struct user *u = users; u < users + cfg.users; u++) {
        while (u->server == killed && !u->is_away) {
            step();
        }
        if (u->server == killed) {
            start_request(u);
        }
    }
}

static void sync_all(void) {
    static const char sync[] = "{\"type\":\"sync\",\"id\":1}";
    for (struct user *u = users; u < users + cfg.users; u++) {
        while (unsynced == OPENING_MAX) {
            step();
        }
        kl_bench_ws_send(u->sub.conn.fd, KL_WS_TEXT, sync, sizeof sync - 1);
        unsynced++;
    }
}

/* Runs one command to completion, and prints the totals so far. */
static void run(const char *command) {
    bool is_away = sscanf(command, "away %u", &killed) == 1;
    progress_ns = kl_bench_now_ns();
    if (is_away) {
        write_while_away();
    } else if (strcmp(command, "signup\n") == 0 || strcmp(command, "send\n") == 0) {
        for (struct user *u = users; u < users + cfg.users; u++) {
            start_request(u);
        }
    } else if (strcmp(command, "connect\n") == 0 || strcmp(command, "reconnect\n") == 0) {
        subscribe_all();
    } else if (strcmp(command, "verify\n") == 0) {
        sync_all();
    } else {
        kl_bench_die("unknown command: %s", command);
    }

    while (requests > 0 || opening > 0 || unsynced > 0 || (undelivered > 0 && !is_away)) {
        step();
    }
    unsigned connected = 0;
    for (const struct user *u = users; u < users + cfg.users; u++) {
        connected += !u->is_away;
    }
    printf("{\"connected\":%u,\"received\":%llu,\"retries\":%llu}\n", connected, (unsigned long long)received,
        (unsigned long long)retries);
    fflush(stdout);
}

int main(int argc, char **argv) {
    static const struct kl_bench_option options[] = {KL_BENCH_INT("leader", &cfg.leader, 1, 65535, .needed = true),
        KL_BENCH_TEXT("ports", &cfg.ports, .needed = true), KL_BENCH_INT("first", &cfg.first, 0, 100000000),
        KL_BENCH_INT("users", &cfg.users, 1, 1000000, .needed = true), {0}};
    kl_bench_options(argc, argv, options);
    for (char *rest = strdup(cfg.ports); rest != NULL && n_servers < SERVERS_MAX;) {
        ports[n_servers++] = (int)kl_bench_number("ports", strsep(&rest, ","), 1, 65535);
    }

    live = (struct kl_bench_live){.on_open = on_open, .on_message = on_message};
    kl_bench_loop_init(&live.loop, cfg.users + WRITERS);
    users = kl_bench_alloc(cfg.users * sizeof *users);
    for (unsigned i = 0; i < cfg.users; i++) {
        users[i] = (struct user){.sub.index = cfg.first + i, .is_away = true};
    }
    for (struct writer *w = writers; w < writers + WRITERS; w++) {
        w->conn.fd = -1;
    }

    /* The connections are also served between commands, which arrive one at a time. */
    for (char command[64];;) {
        struct pollfd ready[] = {{.fd = STDIN_FILENO, .events = POLLIN}, {.fd = live.loop.ep, .events = POLLIN}};
        poll(ready, 2, -1);
        if (ready[0].revents == 0) {
            kl_bench_loop_poll(&live.loop, 0);
        } else if (fgets(command, sizeof command, stdin) != NULL) {
            run(command);
        } else {
            return 0;
        }
    }
}
