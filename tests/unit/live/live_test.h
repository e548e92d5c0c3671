/* Shared fixture of the live query tests: an engine with live queries attached, and client connections whose frames a
 * test can read from any thread. */
#ifndef KL_TEST_LIVE_H
#define KL_TEST_LIVE_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "../engine/harness.h"
#include "../wait.h"
#include "live/internal.h"
#include "live/live.h"
#include "live/rerun.h"
#include "os/pool_activity.h"
#include "storage/writer/matcher.h"

struct world {
    struct harness h;
    struct kl_live *live;
    struct answer answer;
};
static struct world W;

/* Starts the global engine `W` in a new directory, with live queries attached. Fails the test on error. */
static inline void world_open(const char *name, unsigned writers, const struct kl_live_options *o) {
    struct kl_err err;
    kl_err_clear(&err);
    memset(&W, 0, sizeof(W));
    h_make_dir(&W.h, name);
    W.h.writers = writers;
    W.live = kl_live_new(o);
    W.h.listener = kl_live_listener(W.live);
    if (h_open(&W.h, &err) != KL_OK) {
        fail_msg("could not start the engine: %s", err.msg);
    }
    assert_int_equal(kl_live_attach(W.live, W.h.engine, &err), KL_OK);
}

/* Stops and frees the global engine `W`, and deletes its directory. */
static inline void world_close(void) {
    kl_engine_stop(W.h.engine);
    kl_loop_stop(W.h.loop);
    kl_loop_join(W.h.loop);
    kl_live_free(W.live);
    kl_engine_loop_free(W.h.el);
    kl_loop_free(W.h.loop);
    kl_engine_free(W.h.engine);
    kl_tokens_free(W.h.tokens);
    kl_catalog_close(W.h.catalog);
    kl_kv_close(W.h.store);
    kl_dir_discard(W.h.dir);
}

/* Runs SQL as a user and returns the result text, which is valid until the next statement. Fails the test on error. */
static inline const char *run_as(const char *user, enum kl_role role, const char *sql) {
    h_exec(&W.h, user, role, sql, &W.answer);
    if (W.answer.rc != KL_OK) {
        fail_msg("%s: %s", sql, W.answer.err);
    }
    return W.answer.text;
}

/* Runs SQL as root and returns the result text. Fails the test on error. */
static inline const char *run(const char *sql) { return run_as("root", KL_ROLE_SYSTEM, sql); }

/* Repeats a query until its result contains `part`, and returns that result. Fails the test if it never does. */
static inline const char *run_until(const char *sql, const char *part) {
    const char *text;
    POLL_UNTIL(strstr(text = run(sql), part) != NULL);
    if (strstr(text, part) == NULL) {
        fail_msg("%s: no %s in %s", sql, part, text);
    }
    return text;
}

/* ---- running a function on the event loop ---- */
struct on_loop {
    struct kl_task task;
    void (*fn)(void *arg);
    void *arg;
    pthread_mutex_t lock;
    pthread_cond_t cond;
    bool done;
};
/* Task callback on the event loop: calls the function and wakes the waiting thread. */
static void on_loop_run(struct kl_task *t) {
    struct on_loop *o = KL_CONTAINER_OF(t, struct on_loop, task);
    o->fn(o->arg);
    pthread_mutex_lock(&o->lock);
    o->done = true;
    pthread_cond_signal(&o->cond);
    pthread_mutex_unlock(&o->lock);
}

/* Calls fn(arg) on a loop and waits until it returns. */
static inline void call_on(struct kl_loop *loop, void (*fn)(void *), void *arg) {
    struct on_loop o = {.task = {.run = on_loop_run}, .fn = fn, .arg = arg};
    pthread_mutex_init(&o.lock, NULL);
    pthread_cond_init(&o.cond, NULL);
    kl_loop_post(loop, &o.task);
    pthread_mutex_lock(&o.lock);
    while (!o.done) {
        pthread_cond_wait(&o.cond, &o.lock);
    }
    pthread_mutex_unlock(&o.lock);
    pthread_mutex_destroy(&o.lock);
    pthread_cond_destroy(&o.cond);
}

/* Calls fn(arg) on the event loop and waits until it returns. */
static inline void on_loop(void (*fn)(void *), void *arg) { call_on(W.h.loop, fn, arg); }

/* ---- client connections ---- */
struct conn {
    const char *user;
    enum kl_role role;
    struct kl_live_client *client;
    unsigned wakes; /* number of calls of the ready callback; written on the event loop */
    /* Arguments and result of the call that runs on the event loop. */
    const struct kl_live_subscribe *sub;
    struct kl_slice id;
    struct kl_frame *frame;
};
/* Counts a notification that the client has frames to send. */
static void conn_ready(void *ctx) { ((struct conn *)ctx)->wakes++; }
/* Creates the connection's live query client. Runs on the event loop. */
static void conn_open_(void *arg) {
    struct conn *c = arg;
    struct kl_session s = {.user = kl_slice_str(c->user), .role = c->role, .ns = KL_S("default")};
    struct kl_live_client_ops ops = {.ctx = c, .ready = conn_ready};
    c->client = kl_live_client_new(W.live, W.h.loop, &s, &ops);
}

/* Opens a connection for a user. The caller closes it with conn_close(). */
static inline void conn_open(struct conn *c, const char *user, enum kl_role role) {
    *c = (struct conn){.user = user, .role = role};
    on_loop(conn_open_, c);
}

/* Closes the connection's live query client. Runs on the event loop. */
static void conn_close_(void *arg) { kl_live_client_close(((struct conn *)arg)->client); }
/* Closes a connection. */
static inline void conn_close(struct conn *c) {
    on_loop(conn_close_, c);
    c->client = NULL;
}

/* Starts the subscription in `sub`. Runs on the event loop. */
static void conn_sub_(void *arg) {
    struct conn *c = arg;
    kl_live_subscribe(c->client, c->sub);
}

/* Starts the subscription that `s` describes. The response arrives as a frame. */
static inline void conn_sub(struct conn *c, const struct kl_live_subscribe *s) {
    c->sub = s;
    on_loop(conn_sub_, c);
}
/* Subscribes to a query. Pass -1 to omit `from` or `last_rows`. `snapshot` is false for a request that has no options
 * at all. */
static inline void subscribe(
    struct conn *c, const char *id, const char *sql, bool snapshot, int64_t from, int64_t last_rows, int64_t batch) {
    struct kl_live_subscribe s = {.id = kl_slice_str(id),
        .sql = kl_slice_str(sql),
        .snapshot = snapshot,
        .from = from,
        .last_rows = last_rows,
        .batch_size = batch};
    conn_sub(c, &s);
}

/* Ends the subscription in `id`. Runs on the event loop. */
static void conn_unsub_(void *arg) {
    struct conn *c = arg;
    kl_live_unsubscribe(c->client, c->id);
}

/* Ends the subscription with the given ID. */
static inline void unsubscribe(struct conn *c, const char *id) {
    c->id = kl_slice_str(id);
    on_loop(conn_unsub_, c);
}

/* Dequeues the next frame, if any, into `frame` and reports it as sent. Runs on the event loop. */
static void conn_take_(void *arg) {
    struct conn *c = arg;
    c->frame = kl_live_client_take(c->client);
    if (c->frame != NULL) {
        kl_live_client_sent(c->client, kl_frame_json(c->frame).len);
    }
}
/* Returns the next frame, or NULL if none is queued. The caller releases the frame. */
static inline struct kl_frame *try_take(struct conn *c) {
    on_loop(conn_take_, c);
    return c->frame;
}
/* Waits for the next frame and returns it, or NULL after PATIENCE_MS. The caller releases the frame. */
static inline struct kl_frame *take(struct conn *c) {
    POLL_UNTIL(try_take(c) != NULL);
    return c->frame;
}

/* Copies `json` to `out`, replacing each _seq value (a run of 15 or more digits) with "#a", "#b" and so on, in order of
 * first appearance. Equal values get the same letter. */
static inline void scrub(struct kl_slice json, char *out, size_t cap) {
    struct kl_slice seen[26];
    size_t n_seen = 0, n = 0;
    for (size_t i = 0; i < json.len && n + 3 < cap;) {
        size_t d = 0;
        while (i + d < json.len && json.ptr[i + d] >= '0' && json.ptr[i + d] <= '9') {
            d++;
        }
        if (d < 15) {
            d = d > 0 ? d : 1;
            memcpy(out + n, json.ptr + i, KL_MIN(d, cap - n - 2));
            n += KL_MIN(d, cap - n - 2);
            i += d;
            continue;
        }
        size_t k = 0;
        while (k < n_seen && !kl_slice_eq(seen[k], kl_slice(json.ptr + i, d))) {
            k++;
        }
        if (k == n_seen && n_seen < KL_LEN(seen)) {
            seen[n_seen++] = kl_slice(json.ptr + i, d);
        }
        out[n++] = '#';
        out[n++] = (char)('a' + k);
        i += d;
    }
    out[n] = '\0';
}

/* Checks that the next frame equals `want` after scrub() has replaced its _seq
 * values. */
static inline void expect(struct conn *c, const char *want) {
    char text[16384];
    struct kl_frame *f = take(c);
    if (f == NULL) {
        fail_msg("timed out waiting for %s", want);
    }
    scrub(kl_frame_json(f), text, sizeof(text));
    kl_frame_unref(f);
    assert_string_equal(text, want);
}

/* Adds a pool's activity to the sum in ctx, unless its tasks never end. */
static inline void add_activity_(void *ctx, const struct kl_pool_activity *pool) {
    struct kl_pool_activity *sum = ctx;
    static const char *const endless[] = {"disk-probe", "jobs", "store", "watchdog"};
    for (size_t i = 0; i < KL_LEN(endless); i++) {
        if (strcmp(pool->name, endless[i]) == 0) {
            return;
        }
    }
    sum->is_busy |= pool->is_busy;
    sum->n_started += pool->n_started;
}

/* Adds the activity of the writers, matchers and pools to a struct kl_pool_activity. */
static inline void survey_(void *arg) {
    struct kl_pool_activity *sum = arg;
    struct kl_engine *e = W.h.engine;
    for (struct kl__writer *w = e->writers; w < e->writers + e->n_writers; w++) {
        pthread_mutex_lock(&w->box.lock);
        sum->is_busy |= w->box.waiting == 0 || w->box.count > 0;
        pthread_mutex_unlock(&w->box.lock);
        sum->is_busy |= !kl__matcher_is_idle(w);
    }
    kl_pools_visit(add_activity_, sum);
}

/* Returns true if the engine stays idle while the loops run the tasks that it has posted. */
static inline bool is_settled(void) {
    struct kl_pool_activity before = {0}, after = {0};
    on_loop(survey_, &before);
    for (unsigned i = 0; i < W.live->n_result_loops; i++) {
        call_on(W.live->result_loops[i].hub->loop, survey_, &(struct kl_pool_activity){0});
    }
    on_loop(survey_, &after);
    return !before.is_busy && !after.is_busy && before.n_started == after.n_started;
}

/* Fails the test if the work in progress produces a frame. */
static inline void expect_nothing(struct conn *c) {
    WAIT_FOR(is_settled());
    struct kl_frame *f = try_take(c);
    if (f != NULL) {
        fail_msg("unexpected: %.*s", KL_FMT(kl_frame_json(f)));
    }
}
/* Skips frames until one contains `part`. Fails the test if none does. */
static inline void expect_with(struct conn *c, const char *part) {
    for (int i = 0; i < 1000; i++) {
        struct kl_frame *f = take(c);
        if (f == NULL) {
            break;
        }
        bool found = strstr(kl_frame_json(f).ptr, part) != NULL;
        kl_frame_unref(f);
        if (found) {
            return;
        }
    }
    fail_msg("received no message that contains %s", part);
}

#endif
