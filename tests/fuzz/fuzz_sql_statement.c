/* Fuzzes the binder against a real catalog. The input is bound as a statement and as a subscription, each three times:
 * with an empty plan cache, with a warm cache and without a cache. All three passes must return the same result code.
 * The rows of an INSERT are also evaluated. */
#include "sql/stmt.h"
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct kl_kv *store;
static struct kl_catalog *catalog;
static struct kl_snowflake ids;
static char path[] = "/tmp/kl_fuzz_sql_XXXXXX";

static void finish(void) {
    char command[100];
    kl_catalog_close(catalog);
    kl_kv_close(store);
    snprintf(command, sizeof(command), "rm -rf '%s'", path);
    KL_ASSERT(system(command) == 0);
}

/* Binds a DDL statement and commits its change to the catalog. */
static void define(const char *sql, const struct kl_session *session) {
    struct kl_cat *cat = kl_catalog_acquire(catalog);
    struct kl_sql_ctx ctx = {.cat = cat, .session = session};
    struct kl_batch *batch = kl_batch_new(store);
    struct kl_arena arena;
    struct kl_bound b;
    struct kl_err err;
    uint32_t id;
    kl_arena_init(&arena, 0);
    KL_ASSERT(kl_sql_bind(&ctx, kl_slice_str(sql), NULL, 0, &arena, &b, &err) == KL_OK);
    KL_ASSERT(kl_catalog_begin(catalog, batch, &err) == KL_OK);
    enum kl_rc rc;
    if (b.plan->kind == KL_PLAN_CREATE_NAMESPACE) {
        rc = kl_cat_create_namespace(catalog, b.plan->name, 1, &err);
    } else if (b.plan->kind == KL_PLAN_CREATE_TABLE) {
        rc = kl_cat_create_table(catalog, b.plan->create, 1, &id, &err);
    } else {
        rc = kl_cat_alter_table(catalog, KL_S("a"), kl_slice_str(b.plan->table->name), b.plan->alter, 1, &id, &err);
    }
    KL_ASSERT(rc == KL_OK && kl_kv_commit(store, &batch, 1, false, &err) == KL_OK);
    kl_catalog_publish(catalog);
    kl_bound_release(&b);
    kl_batch_free(batch);
    kl_arena_deinit(&arena);
    kl_cat_release(cat);
}

/* Creates a temporary store and a catalog with the test tables. The store is removed when the process exits. */
static void start(const struct kl_session *session) {
    struct kl_err err;
    KL_ASSERT(mkdtemp(path));
    KL_ASSERT(kl_kv_open(&(struct kl_kv_options){.path = path}, &store, &err) == KL_OK);
    struct kl_batch *first = kl_batch_new(store);
    KL_ASSERT(kl_catalog_init_store(first, 2, &err) == KL_OK && kl_kv_commit(store, &first, 1, false, &err) == KL_OK);
    kl_batch_free(first);
    KL_ASSERT(kl_catalog_open(store, &catalog, &err) == KL_OK);
    kl_snowflake_init(&ids, 1);
    define("CREATE NAMESPACE a", session);
    define("CREATE TABLE a.t (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), b TEXT NOT NULL "
           "DEFAULT 'x', c INT, d DOUBLE, e TIMESTAMP DEFAULT NOW(),"
           " f JSON, g BOOLEAN) WITH (TYPE='USER')",
        session);
    define("CREATE STREAM TABLE a.s (k TEXT, v BYTES) RETENTION 5", session);
    define("CREATE SHARED TABLE a.h (a INT, b TEXT, n DECIMAL(10,2), PRIMARY KEY (a, b))", session);
    define("CREATE SHARED TABLE a.p (id INT PRIMARY KEY, a INT, b TEXT)", session);
    define("CREATE POLICY p ON a.p USING (a IN (SELECT a FROM a.h WHERE b = auth.uid())) WITH CHECK (b = auth.uid())",
        session);
    atexit(finish);
}

static void evaluate_rows(const struct kl_bound *b, const struct kl_session *session, struct kl_arena *arena) {
    struct kl_val vals[16];
    struct kl_err err;
    struct kl_eval ev = {
        .params = b->vals, .n_params = b->n_vals, .session = session, .now_us = 1, .ids = &ids, .arena = arena};
    for (size_t r = 0; r < b->n_rows && r < 20; r++) {
        (void)kl_sql_insert_row(b, r, &ev, vals, &err);
    }
}

/* Evaluates the range of column values that a bound subscription's WHERE clause can match. */
static void evaluate_range(const struct kl_bound *b, const struct kl_session *session, struct kl_arena *arena) {
    struct kl_range_values range;
    struct kl_err err;
    struct kl_eval ev = {.params = b->vals, .n_params = b->n_vals, .session = session, .now_us = 1, .arena = arena};
    KL_ASSERT((b->plan->live == NULL) == (b->plan->query != NULL));
    if (b->plan->live) {
        (void)kl_sql_eval_range(&b->plan->live->range, b->plan->table, &ev, &range, &err);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    static const struct kl_val params[2] = {
        {.type = KL_T_BIGINT, .i = 7}, {.type = KL_T_TEXT, .flags = KL_VAL_UNKNOWN, .s = "x", .len = 1}};
    static struct kl_plan_cache *cache;
    struct kl_session session = {
        .user = KL_S("u"), .actor = KL_S("u"), .role = KL_ROLE_SYSTEM, .actor_role = KL_ROLE_SYSTEM, .ns = KL_S("a")};
    struct kl_arena arena;
    if (!store) {
        start(&session);
    }
    if (!cache || kl_plan_cache_size(cache) > 30) {
        kl_plan_cache_free(cache);
        cache = kl_plan_cache_new(32);
    }
    struct kl_cat *cat = kl_catalog_acquire(catalog);
    struct kl_sql_ctx ctx = {.cache = cache, .cat = cat, .session = &session, .executor = KL_EXECUTOR_AUTO};
    struct kl_bound b;
    struct kl_err err = {0};
    enum kl_rc first = KL_OK;
    kl_arena_init(&arena, 0);
    for (int pass = 0; pass < 3; pass++) {
        ctx.cache = pass == 2 ? NULL : cache;
        enum kl_rc rc = kl_sql_bind(&ctx, kl_slice(data, size), params, 2, &arena, &b, &err);
        KL_ASSERT(pass == 0 || rc == first);
        KL_ASSERT(rc == KL_OK || (err.rc == rc && err.position >= 0));
        first = rc;
        if (rc == KL_OK) {
            if (b.plan->kind == KL_PLAN_INSERT) {
                evaluate_rows(&b, &session, &arena);
            }
            kl_bound_release(&b);
        }
    }
    for (int pass = 0; pass < 3; pass++) {
        ctx.cache = pass == 2 ? NULL : cache;
        enum kl_rc rc = kl_sql_bind_live(&ctx, kl_slice(data, size), &(struct kl_params){0}, &arena, &b, &err);
        KL_ASSERT(pass == 0 || rc == first);
        first = rc;
        if (rc == KL_OK) {
            evaluate_range(&b, &session, &arena);
            kl_bound_release(&b);
        }
    }
    session.role = session.actor_role = KL_ROLE_USER; /* an ordinary user's statements also bind the row policies */
    if (kl_sql_bind(&ctx, kl_slice(data, size), params, 2, &arena, &b, &err) == KL_OK) {
        kl_bound_release(&b);
    }
    kl_arena_deinit(&arena);
    kl_cat_release(cat);
    if (cache) {
        kl_plan_cache_free(cache);
        cache = NULL;
    }
    return 0;
}
