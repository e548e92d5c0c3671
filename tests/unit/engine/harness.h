/* Test harness: a real engine on a store in a temporary directory, one event loop on its own thread, and a blocking way
 * to run SQL requests. */
#ifndef KL_TEST_ENGINE_HARNESS_H
#define KL_TEST_ENGINE_HARNESS_H

#include "engine/engine.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

struct harness {
    char dir[256];
    /* directories for archived rows and temporary files; if empty, the engine runs without them */
    char storage_dir[300], temp_dir[300];
    struct kl_kv *store;
    struct kl_catalog *catalog;
    struct kl_tokens *tokens;
    struct kl_snowflake ids;
    struct kl_engine *engine;
    struct kl_loop *loop;
    struct kl_engine_loop *el;
    struct kl_engine_listener listener;
    unsigned writers;
    size_t cache_bytes; /* size of both the row cache and the partition cache; 0 disables them */
    bool follows;       /* run the engine as a follower that applies another engine's commits with kl_engine_follow */
    /* Minimum number of operations for a batch to be committed by ingesting files; 0 for the default. */
    size_t bulk_ops;
    const char *idempotency_key; /* idempotency key for subsequent requests, or NULL for none */
    bool keep_transaction;       /* whether subsequent requests may leave their transaction open */
};

/* The result of a request. In `text`, cells are separated by `|`, and each row or status message is one line. */
struct answer {
    enum kl_rc rc;
    char err[512];
    char hint[256];
    int position;
    char text[65536];
    bool repeated;
};

struct h_sink {
    struct kl_sink sink;
    struct kl_buf out;
    size_t n_cols;
};

/* Sink callback: records the number of columns. */
static enum kl_rc h_begin(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct h_sink *h = KL_CONTAINER_OF(s, struct h_sink, sink);
    (void)cols;
    (void)err;
    h->n_cols = n;
    return KL_OK;
}

/* Sink callback: appends a row as a line of text. */
static enum kl_rc h_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct h_sink *h = KL_CONTAINER_OF(s, struct h_sink, sink);
    (void)err;
    for (size_t i = 0; i < h->n_cols; i++) {
        kl_buf_puts(&h->out, i > 0 ? "|" : "");
        if (vals[i].null) {
            kl_buf_puts(&h->out, "NULL");
        } else {
            kl_val_to_text(&vals[i], &h->out);
        }
    }
    kl_buf_putc(&h->out, '\n');
    return KL_OK;
}

/* Sink callback: ignores the end of a result. */
static void h_end(struct kl_sink *s, uint64_t rows) {
    (void)s;
    (void)rows;
}

/* Sink callback: appends a status message as a line. */
static void h_message(struct kl_sink *s, uint64_t rows, struct kl_slice message) {
    struct h_sink *h = KL_CONTAINER_OF(s, struct h_sink, sink);
    (void)rows;
    kl_buf_slice(&h->out, message);
    kl_buf_putc(&h->out, '\n');
}

struct h_request {
    struct kl_task task;
    struct harness *h;
    struct kl_exec exec;
    struct kl_arena arena;
    struct h_sink sink;
    pthread_mutex_t lock;
    pthread_cond_t cond;
    bool done;
};

/* Wakes the thread that waits in h_exec. Called on the event loop when the request completes. */
static void h_done(struct kl_exec *x) {
    struct h_request *r = x->ctx;
    pthread_mutex_lock(&r->lock);
    r->done = true;
    pthread_cond_signal(&r->cond);
    pthread_mutex_unlock(&r->lock);
}

/* Returns the output so far, which the engine stores as the response of an idempotent request. */
static struct kl_slice h_get_response(struct kl_exec *x) {
    return kl_buf_view(&((struct h_request *)x->ctx)->sink.out);
}

/* Replaces the output with the stored response of a repeated idempotent request. */
static void h_set_response(struct kl_exec *x, struct kl_slice response) {
    struct kl_buf *out = &((struct h_request *)x->ctx)->sink.out;
    kl_buf_clear(out);
    kl_buf_slice(out, response);
}

/* Submits the request to the engine. Runs on the event loop. */
static void h_start(struct kl_task *t) {
    struct h_request *r = KL_CONTAINER_OF(t, struct h_request, task);
    kl_engine_exec(r->h->el, &r->exec);
}

/* Runs `sql` as the given user and role in the default namespace, blocks until it completes, and stores the result in
 * `ret`. May be called from any thread except the event loop. */
static inline void h_exec(struct harness *h, const char *user, enum kl_role role, const char *sql, struct answer *ret) {
    struct h_request r = {.h = h};
    kl_arena_init(&r.arena, 0);
    kl_buf_init(&r.sink.out, 0);
    r.sink.sink = (struct kl_sink){h_begin, h_row, h_end, h_message};
    pthread_mutex_init(&r.lock, NULL);
    pthread_cond_init(&r.cond, NULL);
    r.exec.session.user = kl_slice_str(user);
    r.exec.session.role = role;
    r.exec.session.acts_for_all = role == KL_ROLE_SERVICE;
    r.exec.session.ns = KL_S("default");
    const struct kl_exec_part part = {.sql = kl_slice_str(sql)};
    r.exec.parts = &part;
    r.exec.n_parts = 1;
    r.exec.sink = &r.sink.sink;
    r.exec.arena = &r.arena;
    r.exec.done = h_done;
    r.exec.idempotency_key = h->idempotency_key != NULL ? kl_slice_str(h->idempotency_key) : KL_SLICE_NONE;
    r.exec.keep_transaction = h->keep_transaction;
    r.exec.get_response = h_get_response;
    r.exec.set_response = h_set_response;
    r.exec.ctx = &r;
    r.task.run = h_start;
    kl_loop_post(h->loop, &r.task);
    pthread_mutex_lock(&r.lock);
    while (!r.done) {
        pthread_cond_wait(&r.cond, &r.lock);
    }
    pthread_mutex_unlock(&r.lock);
    ret->rc = r.exec.rc;
    ret->repeated = r.exec.repeated;
    snprintf(ret->err, sizeof(ret->err), "%s", r.exec.err.msg);
    snprintf(ret->hint, sizeof(ret->hint), "%s", r.exec.err.hint);
    ret->position = r.exec.err.position;
    snprintf(ret->text, sizeof(ret->text), "%.*s", (int)r.sink.out.len, r.sink.out.data != NULL ? r.sink.out.data : "");
    kl_buf_deinit(&r.sink.out);
    kl_arena_deinit(&r.arena);
    pthread_mutex_destroy(&r.lock);
    pthread_cond_destroy(&r.cond);
}

/* Opens the store in h->dir, and starts the engine and the event loop. Returns the first error, if any. */
static inline enum kl_rc h_open(struct harness *h, struct kl_err *err) {
    struct kl_kv_options so = {.path = h->dir, .bulk_ops = h->bulk_ops};
    struct kl_tokens_options to = {.access_hours = 1};
    KL_TRY(kl_kv_open(&so, &h->store, err));
    KL_TRY(kl_engine_init_store(h->store, 8, h->follows, err));
    KL_TRY(kl_catalog_open(h->store, &h->catalog, err));
    KL_TRY(kl_tokens_new(h->store, &to, &h->tokens, err));
    kl_snowflake_init(&h->ids, 1);
    struct kl_engine_options o = {
        .data_dir = h->dir,
        .store = h->store,
        .catalog = h->catalog,
        .tokens = h->tokens,
        .ids = &h->ids,
        .sync = true,
        .writers = h->writers,
        .row_cache_bytes = h->cache_bytes,
        .resident_bytes = h->cache_bytes,
        .follows = h->follows,
        .query_threads = 2,
        .job_retries = 2,
        .job_retry_delay_ms = 5,
        .max_sql_bytes = 1 << 20,
        .max_params = 50,
        .max_param_bytes = 1 << 19,
        .deletion_grace_days = 30,
        .transaction_idle_ms = 300000,
        .row_lock_idle_ms = 10000,
        .snapshot_max_age_ms = 3600000,
        .max_open_transactions = 32,
        .passwords = {8, 72, false, 4},
        .stream_max_rows = 10000,
        .stream_max_bytes = 64 << 20,
        .listener = h->listener,
        .storage_dir = h->storage_dir[0] != '\0' ? h->storage_dir : NULL,
        .temp_dir = h->temp_dir[0] != '\0' ? h->temp_dir : NULL,
    };
    KL_TRY(kl_engine_start(&o, &h->engine, err));
    h->loop = kl_loop_new(0);
    h->el = kl_engine_loop_new(h->engine, h->loop);
    return kl_loop_start(h->loop);
}

/* Stops and frees the engine, the event loop and the store. The files stay on disk. */
static inline void h_close(struct harness *h) {
    kl_engine_stop(h->engine);
    kl_loop_stop(h->loop);
    kl_loop_join(h->loop);
    kl_engine_loop_free(h->el);
    kl_loop_free(h->loop);
    kl_engine_free(h->engine);
    kl_tokens_free(h->tokens);
    kl_catalog_close(h->catalog);
    kl_kv_close(h->store);
}

/* Creates an empty temporary directory that is named after `name` and the process ID, and stores its path in h->dir. */
static inline void h_make_dir(struct harness *h, const char *name) {
    struct kl_err err;
    snprintf(h->dir, sizeof(h->dir), "%s/%s-%d", KL_TEST_TMP, name, (int)getpid());
    kl_dir_discard(h->dir);
    KL_ASSERT(kl_dir_create(h->dir, 0700, &err) == KL_OK);
}

#endif
