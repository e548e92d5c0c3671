/* The budgets that the output queues (output.c) of one payer share. Everything here runs on the queues' event loop.
 *
 * Output is produced only within three limits:
 *
 *     the queue       max_output_bytes; a producer that had to wait continues at half of it
 *     memory          SPACE_PERCENT of the payer's share of the memory budget, over all event loops and protocols
 *     the loop's time TURN_WORK for each payer; the rest is done in turns, between which the loop serves its sockets
 *
 * A result or a load waits for them before anything is encoded. A change cannot wait, so its subscription falls behind.
 * Nothing waits for another user's client.
 *
 * The last two limits belong to an *account*, which is a payer's state on one event loop. A client has a *backlog*,
 * which links it to its account, only while it has much output or waits. Small messages to a client that reads them
 * therefore touch no shared state.
 *
 * Progress. An account that holds at most MINIMUM_BYTES may produce one result unless the payer exceeds its whole
 * share, which only unread output can cause. An account that holds more has unread output too. If a client has waited
 * PATIENCE_MS for the payer's own share, each tick closes the payer's connection that has read nothing for the longest
 * time (base/budget_output.h). */
#include "base/budget_output.h"
#include "live/internal.h"

#include <stdlib.h>

#define STEP_BYTES ((size_t)4 << 10) /* the unit in which a queue is charged; one step needs no backlog */
#define MINIMUM_BYTES ((size_t)64 << 10)
#define SPACE_PERCENT 75    /* the rest of the share remains for the payer's statements and results */
#define OPTIONAL_PERCENT 50 /* for messages that other users can cause */
/* If a payer holds this much of the share, each queue is limited to REQUESTED_MIN bytes that cannot wait. */
#define EXCEEDED_PERCENT 125
#define REQUESTED_MIN ((size_t)32 << 10)
#define LOAD_BYTES ((size_t)2 << 20) /* reserved for the page that a load is reading, and for its buffers */
#define PATIENCE_MS 5000
#define TICK_MS 100

/* Work is measured in encoded bytes, each of which takes about a nanosecond, because reading a clock costs too much. */
#define TURN_WORK ((size_t)2 << 20)
#define CHANGES_WORK ((size_t)32 << 20) /* the limit for changes is higher, because catching up costs more */
#define GZIP_WORK 8                     /* for each compressed byte */
#define FRAME_WORK 256                  /* for each message, in addition to its bytes */
#define TURN_CLIENTS 64                 /* maximum number of clients that continue in one turn */

enum wait { WAIT_TO_COMPRESS, WAIT_TO_PRODUCE, WAITS };

struct kl_live__backlog {
    struct kl_live_client *client;
    struct kl_live__account *account;
    LIST_ENTRY(kl_live__backlog) link;
    TAILQ_ENTRY(kl_live__backlog) wait_links[WAITS];
    bool waits[WAITS];
    bool wants_ready;    /* the connection waits in kl_live_client_await_space */
    int64_t waiting_ms;  /* monotonic time at which waits[WAIT_TO_PRODUCE] was set */
    size_t counted;      /* its part of account->charge */
    uint32_t n_loads;    /* number of loads and other readers that have reserved LOAD_BYTES */
    uint32_t resumes_at; /* position in client->subs of the subscription that continues first */
};

struct kl_live__account {
    struct kl_live__hub *hub;
    LIST_ENTRY(kl_live__account) link;       /* entry in hub->accounts */
    TAILQ_ENTRY(kl_live__account) turn_link; /* entry in hub->turns, if has_turn is set */
    bool has_turn;
    LIST_HEAD(, kl_live__backlog) backlogs;
    TAILQ_HEAD(, kl_live__backlog) waiting[WAITS];
    struct kl_charge charge; /* forced, because the limits are checked before the output exists */
    size_t work;             /* since its last turn or the last tick */
    char payer[];
};

/* ---- accounts and backlogs ---- */

static void run_tick(struct kl_task *t);
static void run_turn(struct kl_task *t);

static void begin_charge(struct kl_live__account *a, size_t payer_len) {
    kl_charge_begin(&a->charge, a->hub->live->options.budget, kl_slice(a->payer, payer_len));
    a->charge.forced = true;
}

static void schedule_tick(struct kl_live__hub *h) {
    if (!h->has_tick) {
        h->has_tick = true;
        h->tick.task.run = run_tick;
        kl_loop_post_later(h->loop, &h->tick, TICK_MS);
    }
}

/* Returns the payer's account, and creates it if necessary. A tick frees it once it has no backlogs. */
static struct kl_live__account *account_of(struct kl_live__hub *h, struct kl_slice payer) {
    struct kl_live__account *a = kl_map_get(&h->accounts_by_payer, payer);
    if (a == NULL) {
        a = kl_xcalloc(1, sizeof(*a) + payer.len);
        a->hub = h;
        memcpy(a->payer, payer.ptr, payer.len);
        for (size_t i = 0; i < WAITS; i++) {
            TAILQ_INIT(&a->waiting[i]);
        }
        begin_charge(a, payer.len);
        kl_map_put(&h->accounts_by_payer, payer, a);
        LIST_INSERT_HEAD(&h->accounts, a, link);
        schedule_tick(h);
    }
    return a;
}

static void free_account(struct kl_live__account *a) {
    KL_ASSERT(LIST_EMPTY(&a->backlogs) && a->charge.bytes == 0);
    if (a->has_turn) {
        TAILQ_REMOVE(&a->hub->turns, a, turn_link);
    }
    LIST_REMOVE(a, link);
    kl_map_del(&a->hub->accounts_by_payer, a->charge.user);
    kl_charge_end(&a->charge);
    free(a);
}

/* Returns true if the account may hold `more` bytes within `percent` of its payer's share. */
static bool fits(const struct kl_live__account *a, size_t more, unsigned percent) {
    size_t bytes = (size_t)a->charge.bytes + more;
    return bytes <= MINIMUM_BYTES || kl_charge_fits(&a->charge, bytes - KL_MIN(bytes, a->charge.taken), percent);
}

/* Returns true if the payer holds more than `percent` of its share, over all event loops. */
static bool exceeds_share(const struct kl_live__account *a, size_t more, unsigned percent) {
    return a->charge.budget != NULL &&
           kl_charge_user_bytes(&a->charge) + more > kl_charge_limit(&a->charge) / 100 * percent;
}

static bool has_memory(const struct kl_live__account *a, size_t more) {
    size_t bytes = (size_t)a->charge.bytes;
    if (bytes <= MINIMUM_BYTES && (more <= MINIMUM_BYTES || !exceeds_share(a, 0, 100))) {
        return true;
    }
    return bytes + more <= a->charge.taken || fits(a, more, SPACE_PERCENT);
}

/* Returns true if a client waits to produce output, and the memory suffices for that. Each one waits for the same
 * amount, so that they continue in order, and a large result cannot starve. */
static bool can_produce(const struct kl_live__account *a) {
    return !TAILQ_EMPTY(&a->waiting[WAIT_TO_PRODUCE]) && has_memory(a, LOAD_BYTES);
}

/* Gives the account a turn if one of its clients can continue. */
static void schedule_turn(struct kl_live__account *a) {
    struct kl_live__hub *h = a->hub;
    if (a->has_turn || h->live->stopped || (TAILQ_EMPTY(&a->waiting[WAIT_TO_COMPRESS]) && !can_produce(a))) {
        return;
    }
    a->has_turn = true;
    TAILQ_INSERT_TAIL(&h->turns, a, turn_link);
    if (!h->has_turn) {
        h->has_turn = true;
        h->turn.run = run_turn;
        kl_loop_post(h->loop, &h->turn);
    }
}

static void set_counted(struct kl_live__backlog *b, size_t bytes) {
    size_t before = b->counted;
    b->counted = bytes;
    if (bytes > before) {
        KL_MUST(kl_charge_add(&b->account->charge, bytes - before));
    } else if (bytes < before) {
        kl_charge_sub(&b->account->charge, before - bytes);
        schedule_turn(b->account);
    }
}

/* Charges the queue in steps, so that most small messages do not touch the backlog or the account. */
static void recount(struct kl_live__backlog *b) {
    struct kl_live_client *c = b->client;
    c->counted_steps = (uint32_t)((c->bytes + STEP_BYTES - 1) / STEP_BYTES);
    set_counted(b, c->counted_steps * STEP_BYTES + b->n_loads * LOAD_BYTES);
}

static struct kl_live__backlog *backlog_of(struct kl_live_client *c) {
    if (c->backlog == NULL) {
        struct kl_live__backlog *b = c->backlog = kl_xmalloc(sizeof(*b));
        *b = (struct kl_live__backlog){.client = c, .account = account_of(c->hub, kl_live__client_payer(c))};
        LIST_INSERT_HEAD(&b->account->backlogs, b, link);
        recount(b);
    }
    return c->backlog;
}

static void start_waiting(struct kl_live__backlog *b, enum wait wait) {
    if (!b->waits[wait]) {
        b->waits[wait] = true;
        b->waiting_ms = wait == WAIT_TO_PRODUCE ? kl_clock_mono_ms() : b->waiting_ms;
        TAILQ_INSERT_TAIL(&b->account->waiting[wait], b, wait_links[wait]);
        schedule_turn(b->account);
    }
}

static void stop_waiting(struct kl_live__backlog *b, enum wait wait) {
    if (b->waits[wait]) {
        b->waits[wait] = false;
        TAILQ_REMOVE(&b->account->waiting[wait], b, wait_links[wait]);
    }
}

static void free_backlog(struct kl_live__backlog *b) {
    stop_waiting(b, WAIT_TO_COMPRESS);
    stop_waiting(b, WAIT_TO_PRODUCE);
    set_counted(b, 0);
    LIST_REMOVE(b, link);
    b->client->backlog = NULL;
    b->client->counted_steps = 0;
    free(b);
}

void kl_live_client_set_payer(struct kl_live_client *c, const char *payer) {
    KL_ASSERT(c->subs.n == 0);
    bool had_backlog = c->backlog != NULL;
    if (had_backlog) {
        free_backlog(c->backlog);
    }
    free(c->payer);
    c->payer = kl_xprintf("%s", payer);
    if (had_backlog) {
        backlog_of(c);
        kl_live__hub_wake(c->hub, c); /* it may have waited to compress */
    }
}

struct kl_slice kl_live_client_payer(const struct kl_live_client *c) {
    return kl_live__client_payer(c);
}

/* ---- the limits ---- */

static bool is_small(const struct kl_live_client *c, size_t more) { return c->bytes + more <= STEP_BYTES; }

/* Returns true if `more` bytes need no further charge. */
static bool is_counted(const struct kl_live_client *c, size_t more) {
    return is_small(c, more) || c->bytes + more <= c->counted_steps * STEP_BYTES;
}

bool kl_live_client_has_space(const struct kl_live_client *c) {
    return c->bytes <= c->hub->live->options.max_output_bytes / 2;
}

bool kl_live_client_fits(struct kl_live_client *c, size_t bytes, bool is_optional) {
    return is_small(c, bytes) || fits(backlog_of(c)->account, bytes, is_optional ? OPTIONAL_PERCENT : 100);
}

bool kl_live__output_is_full(struct kl_live_client *c, size_t more) {
    if (c->bytes > 0 && c->bytes + more > c->hub->live->options.max_output_bytes) {
        return true;
    }
    if (is_counted(c, more)) {
        return false;
    }
    const struct kl_live__account *a = backlog_of(c)->account;
    return a->work >= CHANGES_WORK || !has_memory(a, more);
}

void kl_live__output_count_work(struct kl_live_client *c, size_t bytes) {
    if (c->backlog != NULL) {
        c->backlog->account->work += bytes + FRAME_WORK;
    }
}

static void set_stalled(struct kl_live_client *c, bool stalled) {
    if (c->stalled != stalled) {
        c->stalled = stalled;
        kl_count(&c->hub->n_stalled, stalled ? 1 : (uint64_t)-1);
    }
}

/* Implements kl_live__output_await. `has_space` is true if the client's own queue allows more output. */
static bool await_limits(struct kl_live_client *c, bool has_space, size_t bytes) {
    if (!has_space) {
        backlog_of(c);
        set_stalled(c, true); /* until kl_live_client_sent */
        return false;
    }
    if (is_small(c, bytes)) {
        return true;
    }

    struct kl_live__backlog *b = backlog_of(c);
    if (b->account->work < TURN_WORK && has_memory(b->account, LOAD_BYTES)) {
        return true;
    }
    set_stalled(c, true);
    start_waiting(b, WAIT_TO_PRODUCE);
    return false;
}

bool kl_live__output_await(struct kl_live_client *c, size_t bytes) {
    return await_limits(c, kl_live_client_has_space(c), bytes);
}

bool kl_live__output_await_page(struct kl_live_client *c, bool is_reading) {
    size_t max_bytes = c->hub->live->options.max_output_bytes;
    return await_limits(c, c->bytes <= (is_reading ? max_bytes : max_bytes / 2), LOAD_BYTES);
}

bool kl_live_client_await_space(struct kl_live_client *c) {
    if (kl_live__output_await(c, LOAD_BYTES)) {
        return true;
    }
    c->backlog->wants_ready = true;
    return false;
}

static void count_load(struct kl_live_client *c, bool starts) {
    struct kl_live__backlog *b = backlog_of(c);
    KL_ASSERT(starts || b->n_loads > 0);
    b->n_loads = starts ? b->n_loads + 1 : b->n_loads - 1;
    recount(b);
}

void kl_live__output_reserve(struct kl_live__sub *s, bool reserves) {
    if (reserves != ((s->flags & KL_LIVE__SUB_RESERVES) != 0)) {
        s->flags ^= KL_LIVE__SUB_RESERVES;
        count_load(s->client, reserves);
    }
}

bool kl_live_client_reserve(struct kl_live_client *c, bool *is_reserved, bool reserves) {
    if (reserves != *is_reserved && (!reserves || kl_live_client_await_space(c))) {
        *is_reserved = reserves;
        count_load(c, reserves);
    }
    return *is_reserved;
}

/* ---- continuing after a wait ---- */

/* Continues the subscriptions in round-robin order until one must wait again, so that a busy one starves no other. */
static void resume_client(struct kl_live_client *c) {
    struct kl_live__backlog *b = c->backlog;
    stop_waiting(b, WAIT_TO_PRODUCE);
    set_stalled(c, false);
    if (b->wants_ready) {
        b->wants_ready = false;
        c->is_resumed = true;
        kl_live__hub_wake(c->hub, c);
    }

    const uint32_t n = c->subs.n;
    struct kl_live__map_link *at = kl_live__map_next(&c->subs, NULL);
    b->resumes_at = n > 0 ? b->resumes_at % n : 0;
    for (uint32_t i = 0; i < b->resumes_at; i++) {
        at = kl_live__map_next(&c->subs, at);
    }
    for (uint32_t i = 0; i < n; i++, b->resumes_at++) {
        at = at != NULL ? at : kl_live__map_next(&c->subs, NULL);
        c->hub->live->continue_sub(kl_live__sub_of(at));
        if (c->stalled) {
            return;
        }
        at = kl_live__map_next(&c->subs, at);
    }
}

/* Compresses a frame of the client unless that has been done. Returns false if it must wait for a turn. */
static bool compress_frame(struct kl_live_client *c, struct kl_frame *f) {
    if (!kl_live__frame_needs_gzip(f)) {
        return true;
    }
    struct kl_live__backlog *b = backlog_of(c);
    if (b->account->work >= TURN_WORK) {
        return false;
    }
    b->account->work += GZIP_WORK * (kl_frame_json(f).len + FRAME_WORK);
    (void)kl_frame_gzip(f);
    return true;
}

/* Continues the waiting clients of an account until its work is used up. Compression goes first, because it lets the
 * connections send, which frees memory. */
static void serve_account(struct kl_live__account *a) {
    a->work = 0;
    for (unsigned n = 0; n < TURN_CLIENTS && a->work < TURN_WORK; n++) {
        struct kl_live__backlog *b = TAILQ_FIRST(&a->waiting[WAIT_TO_COMPRESS]);
        if (b != NULL) {
            stop_waiting(b, WAIT_TO_COMPRESS);
            if (b->client->head != NULL) {
                KL_MUST(compress_frame(b->client, b->client->head->frame));
            }
            kl_live__hub_wake(a->hub, b->client);
        } else if (can_produce(a)) {
            resume_client(TAILQ_FIRST(&a->waiting[WAIT_TO_PRODUCE])->client);
        } else {
            break;
        }
    }
}

/* Serves one account. The next one follows in the next iteration of the event loop. */
static void run_turn(struct kl_task *t) {
    struct kl_live__hub *h = KL_CONTAINER_OF(t, struct kl_live__hub, turn);
    struct kl_live__account *a = TAILQ_FIRST(&h->turns);
    kl_live__hub_begin(h);
    if (a != NULL) {
        serve_account(a);
        TAILQ_REMOVE(&h->turns, a, turn_link);
        a->has_turn = false;
        schedule_turn(a);
    }
    h->has_turn = !TAILQ_EMPTY(&h->turns);
    if (h->has_turn) {
        kl_loop_post(h->loop, &h->turn);
    }
    kl_live__hub_end(h);
}

/* Makes the connections with unread output close, because the server needs the memory of their payer. */
static void evict_account(struct kl_live__account *a) {
    for (struct kl_live__backlog *b = LIST_FIRST(&a->backlogs); b != NULL; b = LIST_NEXT(b, link)) {
        if (!is_small(b->client, 0)) {
            b->client->is_evicted = b->client->overrun = true;
            kl_live__hub_wake(a->hub, b->client);
        }
    }

    /* The account outlives these connections, and an eviction lasts as long as its charge. */
    size_t bytes = (size_t)a->charge.bytes, payer_len = a->charge.user.len;
    kl_charge_end(&a->charge);
    begin_charge(a, payer_len);
    KL_MUST(kl_charge_add(&a->charge, bytes));
}

/* Frees what the account no longer needs, and handles the memory that other threads have freed or are waiting for. */
static void check_account(struct kl_live__account *a, int64_t now_ms) {
    for (struct kl_live__backlog *b = LIST_FIRST(&a->backlogs), *next; b != NULL; b = next) {
        next = LIST_NEXT(b, link);
        if (is_small(b->client, 0) && b->n_loads == 0 && !b->client->stalled && !b->waits[WAIT_TO_COMPRESS]) {
            free_backlog(b);
        }
    }
    if (LIST_EMPTY(&a->backlogs)) {
        free_account(a);
        return;
    }

    const struct kl_live__backlog *first = TAILQ_FIRST(&a->waiting[WAIT_TO_PRODUCE]);
    if (kl_charge_is_evicted(&a->charge)) {
        evict_account(a);
    } else if (first != NULL && now_ms - first->waiting_ms >= PATIENCE_MS && !can_produce(a) &&
               exceeds_share(a, LOAD_BYTES, SPACE_PERCENT)) {
        kl_charge_close_slowest(&a->charge, now_ms - PATIENCE_MS);
    }
    a->work = 0;
    schedule_turn(a);
}

static void run_tick(struct kl_task *t) {
    struct kl_live__hub *h = KL_CONTAINER_OF(t, struct kl_live__hub, tick.task);
    const int64_t now_ms = kl_clock_mono_ms();
    kl_live__hub_begin(h);
    h->has_tick = false;
    for (struct kl_live__account *a = LIST_FIRST(&h->accounts), *next; a != NULL; a = next) {
        next = LIST_NEXT(a, link);
        check_account(a, now_ms);
    }
    if (!LIST_EMPTY(&h->accounts)) {
        schedule_tick(h);
    }
    kl_live__hub_end(h);
}

void kl_live__accounts_free(struct kl_live__hub *h) {
    while (!LIST_EMPTY(&h->accounts)) {
        free_account(LIST_FIRST(&h->accounts));
    }
}

/* ---- the changes of a queue ---- */

void kl_live__account_count_queued(struct kl_live_client *c) {
    if (!is_counted(c, 0)) {
        recount(backlog_of(c));
    }
}

void kl_live__account_count_sent(struct kl_live_client *c) {
    if (c->backlog == NULL) {
        return;
    }

    /* A stalled client goes after the others of its account, which may have waited for the memory that it has freed. */
    recount(c->backlog);
    if (c->stalled && kl_live_client_has_space(c)) {
        if (TAILQ_EMPTY(&c->backlog->account->waiting[WAIT_TO_PRODUCE])) {
            resume_client(c);
        } else {
            start_waiting(c->backlog, WAIT_TO_PRODUCE);
        }
    }
}

bool kl_live__account_is_exceeded(struct kl_live_client *c, size_t unread) {
    if (unread <= REQUESTED_MIN) {
        return false;
    }
    const struct kl_live__account *a = backlog_of(c)->account;
    return (size_t)a->charge.bytes > MINIMUM_BYTES && exceeds_share(a, 0, EXCEEDED_PERCENT);
}

bool kl_live__account_compress(struct kl_live_client *c) {
    bool is_done = compress_frame(c, c->head->frame);
    if (!is_done) {
        start_waiting(c->backlog, WAIT_TO_COMPRESS);
    }
    return is_done;
}

void kl_live__account_leave(struct kl_live_client *c) {
    set_stalled(c, false);
    if (c->backlog != NULL) {
        free_backlog(c->backlog);
    }
}
