/* Fuzzes the binder against a real catalog. The input is bound as a statement and as a subscription, each three times:
 * with an empty plan cache, with a warm cache and without a cache. All three passes must return the same result code.
 * The rows of an INSERT are also evaluated. */
#include "temporary_catalog.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct kl_snowflake ids;

static void start(const struct kl_session *session) {
    open_catalog(session);
    kl_snowflake_init(&ids, 1);
    define("CREATE TABLE a.t (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), b TEXT NOT NULL "
           "DEFAULT 'x', c INT, d DOUBLE, e TIMESTAMP DEFAULT NOW(),"
           " f JSON, g BOOLEAN) WITH (TYPE='USER')",
        session);
    define("CREATE STREAM TABLE a.s (k TEXT, v BYTES) RETENTION 5", session);
    define("CREATE SHARED TABLE a.h (a INT, b TEXT, n DECIMAL(10,2), PRIMARY KEY (a, b))", session);
    define("CREATE SHARED TABLE a.p (id INT PRIMARY KEY, a INT, b TEXT)", session);
    define("CREATE POLICY p ON a.p USING (a IN (SELECT a FROM a.h WHERE b = current_user_id())) WITH CHECK (b = "
           "current_user_id())",
        session);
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
