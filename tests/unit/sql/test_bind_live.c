/* Tests binding of subscriptions: which queries are maintained row by row and which are run again in full, which are
 * rejected, the column range that is derived from a filter, and plan sharing between queries that differ only in
 * literals. */
#include "test_plan_support.h"

static struct kl_bound bound;

static enum kl_rc try_live(const char *sql) {
    struct kl_sql_ctx ctx = db_ctx();
    kl_bound_release(&bound);
    kl_err_clear(&db.err);
    kl_arena_reset(&db.arena);
    return kl_sql_bind_live(&ctx, kl_slice_str(sql), &(struct kl_params){0}, &db.arena, &bound, &db.err);
}

static void live_fails(const char *sql, enum kl_rc rc, const char *msg) {
    enum kl_rc got = try_live(sql);
    if (got != rc || !strstr(db.err.msg, msg)) {
        fail_msg("%s: %s: %s", sql, kl_rc_name(got), db.err.msg);
    }
    assert_int_equal(db.err.rc, rc);
}

static struct kl_plan *subscribe(const char *sql) {
    if (try_live(sql) != KL_OK) {
        fail_msg("%s: %s", sql, db.err.msg);
    }
    assert_int_equal(bound.plan->kind, KL_PLAN_SUBSCRIBE);
    return bound.plan;
}

static struct kl_plan_live *row_plan(const char *sql) {
    struct kl_plan *p = subscribe(sql);
    if (!p->live) {
        fail_msg("%s: is run again in full, not maintained row by row", sql);
    }
    assert_null(p->query);
    return p->live;
}

static struct kl_plan *rerun_plan(const char *sql) {
    struct kl_plan *p = subscribe(sql);
    if (!p->query) {
        fail_msg("%s: is maintained row by row, not run again in full", sql);
    }
    assert_null(p->live);
    assert_true(p->query->kind == KL_PLAN_SELECT);
    return p->query;
}

static int setup(void **state) {
    db_setup(state);
    db.executor = KL_EXECUTOR_AUTO;
    RUN("CREATE NAMESPACE app");
    RUN("CREATE USER TABLE app.messages (id BIGINT PRIMARY KEY, conversation_id BIGINT, content "
        "TEXT, at TIMESTAMP, done BOOLEAN, day DATE, price DECIMAL(6,2), small SMALLINT, f REAL, "
        "token TEXT)");
    RUN("CREATE SHARED TABLE app.private (id BIGINT PRIMARY KEY)");
    RUN("CREATE TABLE app.public (id BIGINT PRIMARY KEY) WITH (ACCESS_LEVEL='public')");
    RUN("CREATE TABLE app.nokey (a BIGINT) WITH (TYPE='USER')");
    RUN("CREATE USER TABLE app.pair (a BIGINT, b BIGINT, c TEXT, PRIMARY KEY (b, a))");
    RUN("CREATE STREAM TABLE app.ticks (id BIGINT PRIMARY KEY, v DOUBLE) RETENTION 5");
    RUN("CREATE VIEW app.recent AS SELECT id, content FROM app.messages WHERE id > 5");
    return 0;
}

static int teardown(void **state) {
    kl_bound_release(&bound);
    return db_teardown(state);
}

/* Checks the output columns, key and filter of subscriptions that are maintained row by row. */
static void maintained_by_row(void **state) {
    struct kl_plan_live *l = row_plan("SELECT * FROM app.messages WHERE conversation_id = 1 ORDER BY at DESC");
    assert_true(l->keyed && !l->uses_session);
    assert_int_equal(l->n_cols, 12);
    assert_int_equal(l->cols[10], KL_COL_SEQ);
    assert_int_equal(l->cols[11], KL_COL_DELETED);
    assert_non_null(l->filter);
    l = row_plan("SELECT m.content AS c, at FROM app.messages m WHERE m.content = CURRENT_USER() AND "
                 "_deleted = false ORDER BY 1");
    assert_true(!l->keyed && l->uses_session);
    assert_int_equal(l->n_cols, 3);
    assert_true(kl_slice_eq(l->desc[0].name, KL_S("c")));
    assert_int_equal(l->cols[2], KL_COL_SEQ);
    assert_false(row_plan("SELECT a, c FROM app.pair")->keyed);
    assert_true(row_plan("SELECT a, c, b FROM app.pair")->keyed);
    assert_false(row_plan("SELECT * FROM app.nokey")->keyed);
    row_plan("SELECT app.messages.id FROM app.messages WHERE app.messages.id = 1;");
    /* system columns with and without aliases, and columns that are selected twice */
    assert_int_equal(row_plan("SELECT _seq, a FROM app.pair")->n_cols, 2);
    assert_int_equal(row_plan("SELECT a, _seq AS version, _deleted FROM app.pair")->n_cols, 4);
    assert_int_equal(row_plan("SELECT *, a, b AS also FROM app.pair")->n_cols, 6);
}

/* Checks that parameter values are displayed as literals, and that a missing parameter is an
 * error. */
static void parameters(void **state) {
    const struct kl_val vals[] = {kl_val_i64(-5), kl_val_text(KL_S("it's")), kl_val_null(KL_T_NULL)};
    struct kl_params params = {vals, 3};
    struct kl_buf text = {0};
    struct kl_sql_ctx ctx = db_ctx();
    kl_bound_release(&bound);
    if (kl_sql_bind_live(&ctx, KL_S("SELECT id FROM app.messages WHERE id-$1 > 0 AND content <> $2 -- $9"), &params,
            &db.arena, &bound, &db.err) != KL_OK) {
        fail_msg("%s", db.err.msg);
    }
    assert_non_null(bound.plan->live);
    kl_sql_live_text(bound.plan, bound.vals, bound.n_vals, &text);
    assert_true(kl_slice_starts_with(
        kl_buf_view(&text), KL_S("SELECT id FROM app.messages WHERE id-(-5) > 0 AND content <> 'it''s'")));
    kl_buf_deinit(&text);
    kl_bound_release(&bound);
    assert_int_equal(
        kl_sql_bind_live(&ctx, KL_S("SELECT id FROM app.messages WHERE id = $4"), &params, &db.arena, &bound, &db.err),
        KL_E_INVALID_PARAMETER);
}

/* Checks parsing of SUBSCRIBE TO and its OPTIONS clause. */
static void options(void **state) {
    row_plan("SUBSCRIBE TO app.messages WHERE content = 'options (x=1)' OPTIONS (last_rows = 20, "
             "batch_size='50', from=7);");
    assert_int_equal(bound.live.last_rows, 20);
    assert_int_equal(bound.live.batch_size, 50);
    assert_int_equal(bound.live.from, 7);
    assert_true(kl_slice_eq(bound.live.sql, KL_S("SELECT * FROM app.messages WHERE content = 'options (x=1)'")));
    row_plan("subscribe to select id, content AS c from app.messages options (from_seq_id = 12)");
    assert_int_equal(bound.live.from, 12);
    assert_int_equal(bound.live.last_rows, -1);
    assert_int_equal(bound.live.batch_size, -1);
    assert_true(kl_slice_eq(bound.live.sql, KL_S("select id, content AS c from app.messages")));
    rerun_plan("SUBSCRIBE TO WITH w AS (SELECT id FROM app.messages) SELECT * FROM w OPTIONS ()");
    live_fails("SUBSCRIBE TO app.messages OPTIONS (rows = 1)", KL_E_INVALID_SQL,
        "Unknown subscription option: 'rows'. Valid options are");
    live_fails("SUBSCRIBE TO app.messages OPTIONS (last_rows = -1)", KL_E_INVALID_SQL, "last_rows must be a number");
    /* SUBSCRIBE TO as an ordinary statement, as sent over HTTP */
    RUN("SUBSCRIBE TO app.messages OPTIONS (last_rows = 1)");
    assert_int_equal(db.kind, KL_PLAN_SUBSCRIBE);
}

/* Checks that queries that differ only in literals share a plan, while each binding keeps its own values. */
static void shared_plans(void **state) {
    char sql[200];
    struct kl_plan *first = NULL;
    struct kl_range_values v;
    for (int i = 0; i < 50; i++) {
        snprintf(sql, sizeof(sql),
            "SELECT * FROM app.messages WHERE content = 'c%d' AND id > %d OPTIONS (last_rows = %d)", i, i * 7, i);
        struct kl_plan *p = subscribe(sql);
        if (!first) {
            first = p;
            kl_plan_ref(first);
        }
        assert_ptr_equal(p, first);
        kl_buf_clear(&db.out);
        kl_sql_live_text(p, bound.vals, bound.n_vals, &db.out);
        *strstr(sql, " OPTIONS") = '\0';
        assert_true(kl_slice_eq_str(kl_buf_view(&db.out), sql));
        assert_int_equal(bound.live.last_rows, i);
        struct kl_eval ev = db_eval(&bound);
        assert_int_equal(kl_sql_eval_range(&p->live->range, p->table, &ev, &v, &db.err), KL_OK);
        snprintf(sql, sizeof(sql), "c%d", i);
        assert_true(kl_slice_eq_str(kl_val_slice(&v.in[0]), sql));
    }
    kl_plan_unref(first);
    /* a subscription and a SELECT with the same text must not share a plan */
    RUN("SELECT * FROM app.messages WHERE id = 1");
    subscribe("SELECT * FROM app.messages WHERE id = 2");
    RUN("SELECT * FROM app.messages WHERE id = 3");
    assert_int_equal(db.kind, KL_PLAN_SELECT);
    /* a session with a different current namespace gets a different plan */
    struct kl_plan *p = subscribe("SELECT * FROM app.messages WHERE id = 2");
    kl_plan_ref(p);
    db.session.ns = KL_S("app");
    assert_ptr_not_equal(subscribe("SELECT * FROM app.messages WHERE id = 2"), p);
    kl_plan_unref(p);
    /* queries that are run again in full also share a plan, and each binding holds its own literal values */
    rerun_plan("SELECT id FROM app.messages WHERE _deleted");
    p = rerun_plan("SELECT id FROM app.messages WHERE content > 'a' ORDER BY at LIMIT 5");
    kl_plan_ref(p);
    assert_ptr_equal(rerun_plan("SELECT id FROM app.messages WHERE content > 'b' ORDER BY at LIMIT 6"), p);
    assert_int_equal(bound.n_vals, p->n_values + p->n_derived);
    assert_int_equal(bound.vals[1].i, 6);
    kl_plan_unref(p);
}

/* Checks that replacing literals with parameters does not keep a condition from being maintained row by row. For
 * comparison, each query is also planned with its literals, by adding a backtick, which disables fingerprinting. */
static void fingerprinting_preserves_row_plans(void **state) {
    static const char *const conditions[] = {"content LIKE 'a%'", "content ILIKE 'a_' ESCAPE '!'", "content ~ '^a+'",
        "content !~* 'b'", "content SIMILAR TO 'a|b'", "id % 3 = 0", "-id < 5", "id + 1.5 > 2", "at > '2026-01-01'",
        "at > '2026-01-01'::timestamp - interval '1 day'", "at + interval '2 hours' < '2026-01-01 10:00'",
        "extract(year from at) = 2026", "date_trunc('day', at) = '2026-01-01'", "date_part('hour', at) > 3",
        "content || 'x' = 'ax'", "coalesce(conversation_id, 0) = 0", "CASE WHEN id > 3 THEN 'a' ELSE 'b' END = content",
        "CASE id WHEN 1 THEN TRUE END", "substring(content from 2 for 3) = 'b'", "substring(content from 'a.') = 'ab'",
        "(id, content) = (1, 'x')", "done IS NOT TRUE", "done = 'true'", "id = '5'", "id BETWEEN SYMMETRIC 9 AND 3",
        "price * 1.1 > 2.25", "content::json->>'a' = 'b'", "content::json->'a'->>0 = 'b'",
        "nullif(content, '') IS NULL", "greatest(id, 5) = 5", "left(content, 3) = 'abc'", "content IN ('a', 'b')",
        "to_char(at, 'YYYY') = '2026'", "id = ANY (ARRAY[1, 2])", "position('a' in content) = 1",
        "round(price, 1) = 1.5", "day = DATE '2026-01-01'", "content = E'a\\n'", "trim(both 'x' from content) = 'a'",
        "id::text = '5'", "power(id, 2) > 4", "id = 5::smallint", "at AT TIME ZONE 'UTC' > '2026-01-01'",
        "content IS DISTINCT FROM 'a'", "id IN (1, 2.5)"};
    size_t n_rows = 0;
    for (size_t i = 0; i < KL_LEN(conditions); i++) {
        char sql[500];
        snprintf(sql, sizeof(sql), "SELECT id FROM `app`.messages WHERE %s", conditions[i]);
        bool as_written = subscribe(sql)->live != NULL;
        snprintf(sql, sizeof(sql), "SELECT id FROM app.messages WHERE %s", conditions[i]);
        if (subscribe(sql)->live == NULL && as_written) {
            fail_msg("maintained row by row only without fingerprinting: %s", conditions[i]);
        }
        n_rows += as_written;
    }
    assert_true(n_rows > KL_LEN(conditions) / 2);
}

/* Checks the number of scanned tables and the row key of queries that are run again in full. */
static void rerun_in_full(void **state) {
    static const struct {
        const char *sql;
        size_t n_tables;
        const char *key; /* output positions of the row key columns, one digit each */
    } cases[] = {
        {"SELECT id, _seq + 1 FROM app.messages", 1, "0"},
        {"SELECT id + 1 FROM app.messages", 1, ""},
        {"SELECT upper(content) AS u, id FROM app.messages WHERE id > 5", 1, "1"},
        {"SELECT upper(content), * FROM app.messages", 1, "1"},
        {"SELECT * FROM app.messages ORDER BY at DESC LIMIT 10", 1, "0"},
        {"SELECT c, b, a FROM app.pair LIMIT 5", 1, "12"},
        {"SELECT c, p.* FROM app.pair p LIMIT 5", 1, "21"},
        {"SELECT c, b FROM app.pair LIMIT 5", 1, ""},
        {"SELECT a FROM app.nokey LIMIT 5", 1, ""},
        {"SELECT id FROM app.ticks LIMIT 5", 1, ""},
        {"SELECT count(*) FROM app.messages", 1, ""},
        {"SELECT DISTINCT content FROM app.messages", 1, ""},
        {"SELECT DISTINCT content, id FROM app.messages", 1, "1"},
        {"SELECT id, row_number() OVER (ORDER BY at) FROM app.messages", 1, "0"},
        {"SELECT id, unnest(string_to_array(content, ' ')) FROM app.messages", 1, ""},
        {"SELECT id, generate_series(1, 3) FROM app.messages", 1, ""},
        {"SELECT id, count(*) FROM app.messages GROUP BY id", 1, ""},
        {"SELECT m.id, p.id FROM app.messages m, app.public p", 2, ""},
        {"SELECT m.id FROM app.messages m LEFT JOIN app.public p USING (id)", 2, ""},
        {"SELECT id FROM app.messages WHERE id IN (SELECT id FROM app.public WHERE id > 4)", 2, "0"},
        /* the ORDER BY subquery is also sent as a column, so its table is scanned twice */
        {"SELECT id FROM app.messages ORDER BY (SELECT max(id) FROM app.public)", 3, "0"},
        {"SELECT x FROM app.messages m(x)", 1, "0"},
        {"SELECT id FROM app.messages UNION SELECT id FROM app.public", 2, ""},
        {"WITH w AS (SELECT id FROM app.messages) SELECT id FROM w", 1, ""},
        {"SELECT id FROM app.recent", 1, ""},
        {"SELECT r.id, content || current_user FROM app.recent r JOIN app.public USING (id)", 2, ""},
    };
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        char key[16] = "";
        const struct kl_plan *q = rerun_plan(cases[i].sql);
        /* count tables in the DuckDB plan if there is one, because the native executor's plan can repeat or omit a
         * table */
        size_t n = q->duck != NULL ? q->duck->n_scans : 0;
        for (size_t at = 0; q->duck == NULL && kl_plan_next_table(q, &at) != NULL;) {
            n++;
        }
        for (size_t k = 0; k < bound.plan->layout.n_key; k++) {
            key[k] = (char)('0' + bound.plan->layout.key[k]);
        }
        if (n != cases[i].n_tables || strcmp(key, cases[i].key) != 0) {
            fail_msg("%s: %zu tables, key '%s'", cases[i].sql, n, key);
        }
    }
    /* In a query that is run again in full, SELECT * omits the system columns, because _seq orders change events and
     * such results have no such order. */
    assert_int_equal(rerun_plan("SELECT * FROM app.messages LIMIT 3")->select->n_output, 10);
    assert_int_equal(rerun_plan("SELECT *, _seq FROM app.messages ORDER BY _seq LIMIT 3")->select->n_output, 11);
}

/* Checks which queries are recognized as time windows, in which the passing of time can only remove rows. */
static void windows(void **state) {
    static const char *const are[] = {"at > now() - interval '1 day'", "now() - interval '1 day' <= at AND id > 3",
        "id = 1 AND (at >= now() AND content = 'x')"};
    static const char *const are_not[] = {"at < now()", "at > now() OR id = 1", "NOT at > now()", "at = now()",
        "at BETWEEN now() - interval '1 day' AND now()", "at > now() - interval '1 day' AND at < now()",
        "now() - at < interval '1 day'"};
    for (int is = 0; is < 2; is++) {
        for (size_t i = 0; i < (is ? KL_LEN(are) : KL_LEN(are_not)); i++) {
            char sql[200];
            snprintf(sql, sizeof(sql), "SELECT id FROM app.messages WHERE %s", is ? are[i] : are_not[i]);
            if (subscribe(sql)->is_window != is) {
                fail_msg("%s: %d", sql, !is);
            }
        }
    }
    assert_true(subscribe("SELECT count(*) FROM app.messages WHERE at > now() - interval '1 day'")->is_window);
    assert_false(subscribe("SELECT id, now() FROM app.messages WHERE at > now() - interval '1 day'")->is_window);
}

/* Checks that clock functions are accepted, and that volatile functions and other unsupported queries are rejected. */
static void rejected(void **state) {
    static const char *const clocks[] = {
        "now()", "CURRENT_DATE", "current_timestamp", "statement_timestamp()", "LOCALTIME", "age(at)"};
    static const char *const volatile_calls[] = {
        "random()", "snowflake_id()", "gen_random_uuid()", "clock_timestamp()", "ulid()"};
    static const char *const forms[] = {"SELECT id FROM app.messages WHERE content <> %s::text",
        "SELECT id, %s FROM app.messages", "SELECT id, %s FROM app.messages GROUP BY id",
        "SELECT 1 FROM app.messages a, app.messages b WHERE a.content = %s::text"};
    for (size_t f = 0; f < KL_LEN(forms); f++) {
        char sql[300];
        for (size_t i = 0; i < KL_LEN(clocks) - (f == 3); i++) {
            snprintf(sql, sizeof(sql), forms[f], clocks[i]);
            assert_true(rerun_plan(sql)->uses & KL_USES_CLOCK);
        }
        for (size_t i = 0; i < KL_LEN(volatile_calls); i++) {
            snprintf(sql, sizeof(sql), forms[f], volatile_calls[i]);
            live_fails(sql, KL_E_UNSUPPORTED, "a subscription cannot use volatile functions");
        }
    }
    row_plan("SELECT id FROM app.messages WHERE age(at, at) = interval '0'");
    assert_true(rerun_plan("SELECT id FROM app.messages ORDER BY now()")->uses & KL_USES_CLOCK);
    RUN("CREATE VIEW app.fresh AS SELECT id FROM app.messages WHERE at > now() - interval '1 day'");
    assert_true(rerun_plan("SELECT * FROM app.fresh")->uses & KL_USES_CLOCK);
    live_fails("SELECT 1", KL_E_UNSUPPORTED, "must read a table");
    live_fails("VALUES (1), (2)", KL_E_UNSUPPORTED, "must read a table");
    live_fails("SELECT * FROM generate_series(1, 3)", KL_E_UNSUPPORTED, "must read a table");
    live_fails("SELECT id FROM app.messages FOR UPDATE", KL_E_UNSUPPORTED, "FOR UPDATE");
    live_fails("SELECT id INTO x FROM app.messages", KL_E_UNSUPPORTED, "INTO");
    live_fails("DELETE FROM app.messages WHERE true", KL_E_INVALID_SQL, "a single SELECT");
    live_fails("WITH d AS (DELETE FROM app.messages RETURNING id) SELECT * FROM d", KL_E_UNSUPPORTED, "data-modifying");
    live_fails("SELECT id FROM app.messages; SELECT 1", KL_E_INVALID_SQL, "one statement");
    live_fails("", KL_E_INVALID_SQL, "one SELECT");
    live_fails("SUBSCRIBE", KL_E_INVALID_SQL, "syntax error");
}

/* Checks the codes, messages and positions of errors for unknown names, system tables and missing permissions. */
static void errors(void **state) {
    live_fails("SELECT id FROM app.messages ORDER BY nope", KL_E_INVALID_SQL, "column \"nope\" does not exist");
    live_fails("SELECT id FROM messages", KL_E_NOT_FOUND, "Query must use namespace.table format");
    live_fails("SELECT id FROM app.nope", KL_E_NOT_FOUND, "Table not found: app.nope");
    live_fails("SELECT count(*) FROM app.nope", KL_E_NOT_FOUND, "Table not found: app.nope");
    live_fails("SUBSCRIBE TO app.messages WHERE nope = 1", KL_E_INVALID_SQL, "does not exist");
    assert_int_equal(db.err.position, 33);
    live_fails("SUBSCRIBE TO SELECT count(nope) FROM app.messages", KL_E_INVALID_SQL, "does not exist");
    assert_int_equal(db.err.position, 27);
    live_fails("SELECT * FROM system.users", KL_E_UNSUPPORTED, "system tables");
    live_fails("SELECT id FROM app.messages, system.users", KL_E_UNSUPPORTED, "system tables");
    db_as("u", KL_ROLE_USER);
    live_fails("SELECT * FROM app.private", KL_E_PERMISSION_DENIED,
        "Cannot subscribe to shared table 'app.private': access level 'private' requires");
    live_fails("SELECT count(*) FROM app.messages JOIN app.private USING (id)", KL_E_PERMISSION_DENIED,
        "Cannot subscribe to shared table 'app.private'");
    live_fails("SELECT * FROM system.users", KL_E_PERMISSION_DENIED, "Cannot subscribe to system table 'system.users'");
}

/* Returns the range of column values outside which no row matches a condition, as "column=a,b" or "column:lo..hi".
 * Returns "" if there is no range, and "column=" if no row can match. */
static const char *range_text(const char *condition) {
    char sql[500];
    struct kl_range_values v;
    snprintf(sql, sizeof(sql), "SELECT * FROM app.messages WHERE %s", condition);
    row_plan(sql);
    struct kl_eval ev = db_eval(&bound);
    assert_int_equal(kl_sql_eval_range(&bound.plan->live->range, bound.plan->table, &ev, &v, &db.err), KL_OK);
    kl_buf_clear(&db.out);
    if (v.col >= 0) {
        bool one_of = v.n_in > 0 || v.none;
        const struct kl_column *c = &bound.plan->table->cols[v.col];
        kl_buf_printf(&db.out, "%s%c", c->name, one_of ? '=' : ':');
        for (size_t i = 0; i < v.n_in; i++) {
            kl_buf_puts(&db.out, i ? "," : "");
            assert_int_equal(v.in[i].type, c->type.id);
            kl_val_to_text(&v.in[i], &db.out);
        }
        for (int i = 0; i < 2 && !one_of; i++) {
            const struct kl_val *end = i ? &v.hi : &v.lo;
            kl_buf_puts(&db.out, i ? ".." : "");
            if (!end->null) {
                assert_int_equal(end->type, c->type.id);
                kl_val_to_text(end, &db.out);
            }
        }
    }
    kl_buf_u8(&db.out, 0);
    return db.out.data;
}

/* Checks the range of column values that is derived from each of a list of WHERE conditions. */
static void predicate_ranges(void **state) {
    static const char *const cases[][2] = {
        {"conversation_id = 7", "conversation_id=7"},
        {"7 = conversation_id AND at > '2026-01-01'", "conversation_id=7"},
        {"conversation_id = 7 AND id = 3", "id=3"},
        {"done AND conversation_id BETWEEN 3 AND 5", "conversation_id:3..5"},
        {"done = true AND conversation_id > 5", "done=true"},
        {"content = 'x'", "content=x"},
        {"content = CURRENT_USER()", "content=root"},
        {"content IN ('b', 'a', 'b') AND id > 3", "content=a,b"},
        {"content = 'b' OR content = 'a'", "content=a,b"},
        {"content = 'b' OR id = 1", ""},
        {"content IN ('a', NULL)", "content=a"},
        {"content = NULL", "content="},
        {"content > NULL", "content="},
        {"conversation_id > 5", "conversation_id:5.."},
        {"conversation_id < 5 AND id > 2 AND id <= 9", "id:2..9"},
        /* the range may include a value that does not match, because the filter still rejects such a row */
        {"conversation_id = 5.5", "conversation_id=6"},
        {"conversation_id = 99999999999999999999999", "conversation_id="},
        {"conversation_id < 99999999999999999999999", ""},
        {"small = 70000", "small="},
        {"small = 7", "small=7"},
        {"small > -70000 AND small < 5", "small:..5"},
        {"price = 1.5", "price=1.50"},
        {"price IN (1.50, 1.5, 2)", "price=1.50,2.00"},
        {"f = 0.5::real", "f=0.5"},
        {"day = '2026-01-02'", "day=2026-01-02"},
        {"day > '2026-01-02 13:00:00'::timestamp", "day:2026-01-02.."},
        {"conversation_id = 5.0::double precision", ""},
        {"lower(content) = 'x'", ""},
        {"NOT conversation_id = 5", ""},
        {"conversation_id = id", ""},
        {"_seq > 5", ""},
        {"conversation_id = 1 / (id - id)", ""},
        /* Yields no range, because the division error must be raised only when the first row is filtered. */
        {"conversation_id = 1 / 0", ""},
        {"_deleted = false", ""},
    };
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        const char *got = range_text(cases[i][0]);
        if (strcmp(got, cases[i][1]) != 0) {
            fail_msg("%s: %s", cases[i][0], got);
        }
    }
    RUN("CREATE UNIQUE INDEX by_token ON app.messages (token)");
    assert_string_equal(range_text("conversation_id = 7 AND token = 't'"), "token=t");
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(maintained_by_row, setup, teardown),
        cmocka_unit_test_setup_teardown(parameters, setup, teardown),
        cmocka_unit_test_setup_teardown(options, setup, teardown),
        cmocka_unit_test_setup_teardown(shared_plans, setup, teardown),
        cmocka_unit_test_setup_teardown(fingerprinting_preserves_row_plans, setup, teardown),
        cmocka_unit_test_setup_teardown(rerun_in_full, setup, teardown),
        cmocka_unit_test_setup_teardown(windows, setup, teardown),
        cmocka_unit_test_setup_teardown(rejected, setup, teardown),
        cmocka_unit_test_setup_teardown(errors, setup, teardown),
        cmocka_unit_test_setup_teardown(predicate_ranges, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
