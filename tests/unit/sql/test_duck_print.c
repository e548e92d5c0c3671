/* Tests the SQL printer for DuckDB. Statements are parsed by PostgreSQL's parser, printed, and run by DuckDB over
 * tables in memory, and the results must match PostgreSQL's. Also tests the statements that must be rejected. */
#include "../catalog/helper.h"
#include "../duck/fixture.h"
#include "sql/bind/binder.h"
#include "sql/duckdb/duck_print.h"
#include "sql/stmt.h"

#include <pg_query.h>

static struct kl_duck *duck;
static struct kl_session session;
static struct kl_snowflake ids;

/* ---- tables ---- */
#define DEC(p, s) ((struct kl_type){.id = KL_T_DECIMAL, .precision = (p), .scale = (s)})
static const struct kl_sink_col t_cols[] = {
    {KL_S("id"), KL_TYPE(BIGINT), 0},
    {KL_S("i"), KL_TYPE(INT), 0},
    {KL_S("s"), KL_TYPE(TEXT), 0},
    {KL_S("d"), KL_TYPE(DATE), 0},
    {KL_S("ts"), KL_TYPE(TIMESTAMP), 0},
    {KL_S("n"), {.id = KL_T_DECIMAL, .precision = 10, .scale = 2}, 0},
    {KL_S("f"), KL_TYPE(DOUBLE), 0},
    {KL_S("j"), KL_TYPE(JSON), 0},
    {KL_S("b"), KL_TYPE(BOOLEAN), 0},
    {KL_S("y"), KL_TYPE(BYTES), 0},
    {KL_S("e"), {.id = KL_T_EMBEDDING, .dim = 2}, 0},
};
#define T_COLS KL_LEN(t_cols)
#define T_ROWS 4
static struct kl_val t_vals[T_ROWS][T_COLS + 2];
static const struct kl_sink_col o_cols[] = {
    {KL_S("oid"), KL_TYPE(BIGINT), 0}, {KL_S("id"), KL_TYPE(BIGINT), 0}, {KL_S("amount"), KL_TYPE(INT), 0}};
static struct kl_val o_vals[][5] = {
    {{.type = KL_T_BIGINT, .i = 10}, {.type = KL_T_BIGINT, .i = 1}, {.type = KL_T_INT, .i = 5},
        {.type = KL_T_BIGINT, .i = 1}, {.type = KL_T_BOOLEAN}},
    {{.type = KL_T_BIGINT, .i = 11}, {.type = KL_T_BIGINT, .i = 1}, {.type = KL_T_INT, .i = 7},
        {.type = KL_T_BIGINT, .i = 2}, {.type = KL_T_BOOLEAN}},
    {{.type = KL_T_BIGINT, .i = 12}, {.type = KL_T_BIGINT, .i = 2}, {.type = KL_T_INT, .i = 1},
        {.type = KL_T_BIGINT, .i = 3}, {.type = KL_T_BOOLEAN}},
    {{.type = KL_T_BIGINT, .i = 13}, {.type = KL_T_BIGINT, .i = 9}, {.type = KL_T_INT, .i = 2},
        {.type = KL_T_BIGINT, .i = 4}, {.type = KL_T_BOOLEAN}},
};
static struct mem_table mem_t = {.n_cols = T_COLS + 2, .vals = &t_vals[0][0], .n_rows = T_ROWS};
static struct mem_table mem_o = {.n_cols = 5, .vals = &o_vals[0][0], .n_rows = 4};

/* Parses the test data of table t into `t_vals`, and adds the system columns. */
static void fill_t(struct kl_arena *arena) {
    static const char *const rows[T_ROWS][T_COLS] = {
        {"1", "10", "alpha", "2024-01-31", "2024-01-31 10:20:30.5", "1.50", "0.5",
            "{\"a\": {\"b\": [1, 2, \"x\"]}, \"k/y\": true, \"n\": null}", "t", "\\xDEAD", "[1,0]"},
        {"2", "20", "beta_%", "2024-02-29", "2024-02-29 00:00:00", "-2.25", "NaN", "[10, 20, {\"z\": 1.5}]", "f", "\\x",
            "[0,1]"},
        {"3", "-7", "", "0001-01-01", "0001-01-01 00:00:00", "0.00", "1e300", "\"text\"", "t", "\\x00FF", "[0,0]"},
        {"4", NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL},
    };
    for (size_t r = 0; r < T_ROWS; r++) {
        for (size_t c = 0; c < T_COLS; c++) {
            t_vals[r][c] = kl_val_null(t_cols[c].type.id);
            struct kl_err err = {0};
            if (rows[r][c] &&
                kl_val_parse(t_cols[c].type, kl_slice_str(rows[r][c]), arena, &t_vals[r][c], &err) != KL_OK) {
                fail_msg("%s", err.msg);
            }
        }
        t_vals[r][T_COLS] = kl_val_i64((int64_t)r + 100);
        t_vals[r][T_COLS + 1] = kl_val_bool(false);
    }
}

static void make_table_from(
    const char *ns, const char *name, enum kl_table_type type, const struct kl_sink_col *cols, size_t n) {
    struct kl_column_def defs[16];
    for (size_t i = 0; i < n; i++) {
        defs[i] =
            (struct kl_column_def){.name = cols[i].name, .type = cols[i].type, .nullable = i > 0, .pk_pos = i == 0};
    }
    struct kl_table_def def = {
        .ns = kl_slice_str(ns), .name = kl_slice_str(name), .type = type, .cols = defs, .n_cols = n};
    def.options.access = KL_ACCESS_DBA;
    uint32_t id;
    OK(CHANGE(kl_cat_create_table(world.catalog, &def, 2000, &id, &world.err)));
}

static struct kl_arena values_arena;

/* Creates the test tables and the session, and starts DuckDB. */
static int setup(void **state) {
    struct kl_err err = {0};
    world_setup(state);
    OK(make_ns("app"));
    OK(make_ns("other"));
    make_table_from("app", "t", KL_TABLE_USER, t_cols, T_COLS);
    make_table_from("app", "o", KL_TABLE_USER, o_cols, 3);
    make_table_from("other", "t", KL_TABLE_USER, t_cols, T_COLS);
    make_table_from("app", "secret", KL_TABLE_SHARED, o_cols, 3);
    kl_arena_init(&values_arena, 0);
    fill_t(&values_arena);
    kl_snowflake_init(&ids, 1);
    session = (struct kl_session){.user = KL_S("alice"),
        .role = KL_ROLE_USER,
        .actor = KL_S("alice"),
        .actor_role = KL_ROLE_USER,
        .ns = KL_S("app")};
    struct kl_duck_options options = {0};
    kl_sql_duck_natives(&options.natives, &options.n_natives);
    if (kl_duck_new(&options, &duck, &err) != KL_OK) {
        fprintf(stderr, "%s\n%s\n", err.msg, err.hint);
        return -1;
    }
    return 0;
}
static int teardown(void **state) {
    kl_duck_free(duck);
    kl_arena_deinit(&values_arena);
    pg_query_exit();
    return world_teardown(state);
}

/* ---- printing and running queries ---- */
struct printed {
    struct kl_plan plan;
    PgQuery__ParseResult *tree;
};

/* Parses a SELECT and prints it for DuckDB into `out->plan`. The caller must call printed_deinit(), even on failure. */
static enum kl_rc print(
    const char *sql, const struct kl_type *types, size_t n_types, struct printed *out, struct kl_err *err) {
    memset(out, 0, sizeof(*out));
    kl_arena_init(&out->plan.arena, 0);
    PgQueryProtobufParseResult r = pg_query_parse_protobuf(sql);
    if (r.error) {
        enum kl_rc rc = kl_fail(err, KL_E_INVALID_SQL, "%s", r.error->message);
        pg_query_free_protobuf_parse_result(r);
        return rc;
    }
    out->tree = pg_query__parse_result__unpack(NULL, r.parse_tree.len, (const uint8_t *)r.parse_tree.data);
    pg_query_free_protobuf_parse_result(r);
    if (!out->tree) {
        return kl_fail(err, KL_E_INVALID_SQL, "the tree cannot be unpacked");
    }
    assert_int_equal(out->tree->n_stmts, 1);
    assert_int_equal(out->tree->stmts[0]->stmt->node_case, PG_QUERY__NODE__NODE_SELECT_STMT);
    struct kl_cat *cat = kl_catalog_acquire(world.catalog);
    struct kl_sql_ctx ctx = {.cat = cat, .session = &session};
    struct kl_query_input in = {.types = types, .n_types = (unsigned)n_types, .plain = true};
    enum kl_rc rc = kl_sql__duck_print(&ctx, out->tree->stmts[0]->stmt->select_stmt, &in, &out->plan, err);
    kl_cat_release(cat);
    return rc;
}

static void printed_deinit(struct printed *p) {
    for (size_t i = 0; p->plan.duck && i < p->plan.duck->n_scans; i++) {
        kl_table_unref(p->plan.duck->scans[i].table);
    }
    kl_arena_deinit(&p->plan.arena);
    if (p->tree) {
        pg_query__parse_result__free_unpacked(p->tree, NULL);
    }
}

static enum kl_rc open_scan(
    void *ctx, size_t scan, const unsigned *needed, size_t n, struct kl_source **ret, struct kl_err *err) {
    const struct kl_plan_duck *d = ctx;
    struct kl_table *t = d->scans[scan].table;
    *ret = mem_open(strcmp(t->name, "t") == 0 ? &mem_t : &mem_o, needed, n);
    return KL_OK;
}

static uint64_t plan_ids = 1;

/* Runs a printed query in DuckDB over the tables in memory, and sends the result to `sink`. */
static enum kl_rc run_printed(
    struct printed *p, const struct kl_val *params, size_t n, struct text_sink *sink, struct kl_err *err) {
    struct kl_duck_scan scans[KL_DUCK_MAX_SCANS];
    for (size_t i = 0; i < p->plan.duck->n_scans; i++) {
        scans[i] = (struct kl_duck_scan){p->plan.duck->scans[i].cols, p->plan.duck->scans[i].n_slots};
    }
    struct kl_duck_query q = {.plan_id = plan_ids++,
        .sql = p->plan.duck->sql,
        .session = &session,
        .scans = scans,
        .n_scans = p->plan.duck->n_scans,
        .open = open_scan,
        .ctx = p->plan.duck,
        .params = params,
        .n_params = n,
        .user = session.user,
        .role = KL_S("user"),
        .now_us = 1704067200000000LL,
        .ids = &ids};
    return kl_duck_run(duck, &q, &sink->base, err);
}

static struct kl_slice sql_of(const struct printed *p) {
    return p->plan.duck ? p->plan.duck->sql : (struct kl_slice){"-", 1};
}

static unsigned failures;

static void check_text(const char *sql, const char *label, const char *got, const char *want, const char *printed) {
    if (strcmp(got, want) != 0) {
        fprintf(stderr, "%s\n  %s: %s\n  want: %s\n  printed: %s\n", sql, label, got, want, printed);
        failures++;
    }
}

/* Runs a query and compares its column names, types and rows with the expected ones, counting mismatches in `failures`.
 * `names` and `types` may be NULL to skip those checks. In `rows`, each row ends with ";". */
static void query(
    const char *sql, const char *names, const char *types, const char *rows, const struct kl_val *params, size_t n) {
    struct kl_type ptypes[8];
    for (size_t i = 0; i < n; i++) {
        ptypes[i] = (struct kl_type){.id = params[i].flags & KL_VAL_UNKNOWN ? KL_T_NULL : params[i].type};
    }
    struct printed p;
    struct text_sink sink;
    struct kl_err err = {0};
    text_sink_init(&sink);
    enum kl_rc rc = print(sql, ptypes, n, &p, &err);
    if (rc == KL_OK) {
        rc = run_printed(&p, params, n, &sink, &err);
    }
    if (rc != KL_OK) {
        fprintf(stderr, "%s\n  %s: %s\n  printed: %.*s\n", sql, kl_rc_name(rc), err.msg, KL_FMT(sql_of(&p)));
        failures++;
    } else {
        kl_autofree char *text = kl_xprintf("%.*s", KL_FMT(p.plan.duck->sql));
        kl_autofree char *got = kl_xstrdup(text_of(&sink.rows));
        for (char *c = got; *c; c++) {
            *c = *c == '\n' ? ';' : *c;
        }
        check_text(sql, "rows", got, rows, text);
        if (names) {
            check_text(sql, "names", text_of(&sink.names), names, text);
        }
        if (types) {
            check_text(sql, "types", text_of(&sink.types), types, text);
        }
    }
    text_sink_deinit(&sink);
    printed_deinit(&p);
}

struct good {
    const char *sql, *names, *types, *rows;
};
static void check_queries(const struct good *list, size_t n) {
    failures = 0;
    for (size_t i = 0; i < n; i++) {
        query(list[i].sql, list[i].names, list[i].types, list[i].rows, NULL, 0);
    }
    assert_int_equal(failures, 0);
}
#define GOOD(list) check_queries(list, KL_LEN(list))

/* Checks select lists, aliases, ORDER BY, DISTINCT, LIMIT, VALUES and set operations. */
static void test_selecting(void **state) {
    static const struct good list[] = {
        {"SELECT 1", "?column?", "BIGINT", "1;"},
        {"SELECT 1 AS one, 'x' AS \"Two\", NULL, true, 1.50, 1e3, 12345678901234567890123",
            "one,Two,?column?,?column?,?column?,?column?,?column?", NULL,
            "1|x|NULL|true|1.50|1000|12345678901234567890123;"},
        {"SELECT id, s FROM t WHERE id < 3 ORDER BY id DESC", "id,s", "BIGINT,TEXT", "2|beta_%;1|alpha;"},
        {"SELECT * FROM o ORDER BY oid LIMIT 1", "oid,id,amount,_seq,_deleted", "BIGINT,BIGINT,INT,BIGINT,BOOLEAN",
            "10|1|5|1|false;"},
        {"SELECT o.* FROM app.o WHERE app.o.oid = 13", NULL, NULL, "13|9|2|4|false;"},
        {"SELECT x.id, _seq FROM other.t AS x ORDER BY 1 LIMIT 2 OFFSET 1", "id,_seq", NULL, "2|101;3|102;"},
        {"SELECT a FROM t AS x(a, b2) WHERE b2 = 20", "a", NULL, "2;"},
        {"SELECT i FROM t ORDER BY i", NULL, NULL, "-7;10;20;NULL;"},
        {"SELECT i FROM t ORDER BY i DESC", NULL, NULL, "NULL;20;10;-7;"},
        {"SELECT i FROM t ORDER BY i DESC NULLS LAST, id", NULL, NULL, "20;10;-7;NULL;"},
        {"SELECT i FROM t ORDER BY i NULLS FIRST LIMIT 1", NULL, NULL, "NULL;"},
        {"SELECT DISTINCT id FROM o ORDER BY id", NULL, NULL, "1;2;9;"},
        {"SELECT DISTINCT ON (id) id, amount FROM o ORDER BY id, amount DESC", NULL, NULL, "1|7;2|1;9|2;"},
        {"SELECT id FROM t LIMIT NULL", NULL, NULL, "1;2;3;4;"},
        {"SELECT id FROM t ORDER BY id FETCH FIRST 1 ROW ONLY", NULL, NULL, "1;"},
        {"VALUES (1, 'a'), (2, 'b')", "column1,column2", NULL, "1|a;2|b;"},
        {"SELECT * FROM (VALUES (1, 'a'), (2, NULL)) AS v(x, y) ORDER BY x DESC", "x,y", NULL, "2|NULL;1|a;"},
        {"VALUES (2), (1) ORDER BY column1 LIMIT 1", NULL, NULL, "1;"},
        {"SELECT id FROM t WHERE id = 1 UNION SELECT oid FROM o WHERE oid = 10 ORDER BY id", "id", NULL, "1;10;"},
        {"(SELECT 1 UNION ALL SELECT 1) EXCEPT ALL SELECT 1", NULL, NULL, "1;"},
        {"SELECT id FROM t INTERSECT SELECT id FROM o ORDER BY 1", NULL, NULL, "1;2;"},
        {"SELECT count(*) FROM information_schema.tables WHERE false", "count", "BIGINT", "0;"},
    };
    GOOD(list);
}

/* Checks joins, subqueries, common table expressions and set-returning functions. */
static void test_joins_and_subqueries(void **state) {
    static const struct good list[] = {
        {"SELECT t.id, amount FROM t JOIN o ON t.id = o.id ORDER BY oid", NULL, NULL, "1|5;1|7;2|1;"},
        {"SELECT id, amount FROM t LEFT JOIN o USING (id) ORDER BY id, oid", NULL, NULL, "1|5;1|7;2|1;3|NULL;4|NULL;"},
        {"SELECT t.id, o.id FROM t FULL JOIN o ON t.id = o.id AND amount > 1 ORDER BY t.id, o.oid", NULL, NULL,
            "1|1;1|1;2|NULL;3|NULL;4|NULL;NULL|2;NULL|9;"},
        {"SELECT count(*) FROM t, o", NULL, NULL, "16;"},
        {"SELECT t.id, oid FROM t LEFT JOIN o ON t.id = o.id AND 1 IS NULL AND amount > 1 WHERE "
         "t.id < 3 ORDER BY 1",
            NULL, NULL, "1|NULL;2|NULL;"},
        {"SELECT t.id, oid FROM o RIGHT JOIN t ON (o.id < t.id AND (2 = 2 AND o.oid = 10)) "
         "ORDER BY 1, 2",
            NULL, NULL, "1|NULL;2|10;3|10;4|10;"},
        {"SELECT count(*) FROM t LEFT JOIN o ON 1 = 2 CROSS JOIN o AS o2 WHERE o.id IS NOT NULL", NULL, NULL, "0;"},
        {"SELECT count(*) FROM t CROSS JOIN (o AS a NATURAL JOIN o AS b)", NULL, NULL, "16;"},
        {"SELECT id, amount FROM t NATURAL JOIN o ORDER BY oid", NULL, NULL, "1|5;1|7;2|1;"},
        {"SELECT id, amount FROM t NATURAL LEFT JOIN o ORDER BY id, oid", NULL, NULL, "1|5;1|7;2|1;3|NULL;4|NULL;"},
        {"SELECT id, o2.amount FROM (t NATURAL JOIN o) NATURAL JOIN o AS o2 ORDER BY oid", NULL, NULL, "1|5;1|7;2|1;"},
        {"SELECT t.id FROM t RIGHT JOIN (o JOIN o AS o2 USING (oid)) ON o.id = t.id ORDER BY o.oid", NULL, NULL,
            "1;1;2;NULL;"},
        {"SELECT t.id, l.m FROM t, LATERAL (SELECT max(amount) AS m FROM o WHERE o.id = t.id) l "
         "ORDER BY 1",
            NULL, NULL, "1|7;2|1;3|NULL;4|NULL;"},
        {"SELECT t.id, l.amount FROM t LEFT JOIN LATERAL (SELECT amount FROM o WHERE o.id = t.id "
         "ORDER BY amount LIMIT 1) l ON true ORDER BY 1",
            NULL, NULL, "1|5;2|1;3|NULL;4|NULL;"},
        {"SELECT id FROM t WHERE EXISTS (SELECT 1 FROM o WHERE o.id = t.id) ORDER BY id", NULL, NULL, "1;2;"},
        {"SELECT id FROM t WHERE id IN (SELECT id FROM o) ORDER BY id", NULL, NULL, "1;2;"},
        {"SELECT id FROM t WHERE id NOT IN (SELECT id FROM o) ORDER BY id", NULL, NULL, "3;4;"},
        {"SELECT id FROM t WHERE id > ALL (SELECT id FROM o WHERE id < 9)", NULL, NULL, "3;4;"},
        {"SELECT id FROM t WHERE id = ANY (ARRAY[1, 3]) ORDER BY id", NULL, NULL, "1;3;"},
        {"SELECT id FROM t WHERE (id, i) IN ((1, 10), (2, 99))", NULL, NULL, "1;"},
        {"SELECT (SELECT max(amount) FROM o), EXISTS (SELECT 1 FROM o WHERE false), ARRAY(SELECT "
         "oid FROM o ORDER BY oid)",
            "max,exists,array", NULL, "7|false|[10,11,12,13];"},
        {"WITH a AS (SELECT id FROM t WHERE id < 3), b(x) AS (SELECT id FROM a) SELECT x FROM b "
         "ORDER BY x",
            NULL, NULL, "1;2;"},
        {"WITH t AS (SELECT 42 AS id) SELECT id FROM t", NULL, NULL, "42;"},
        {"WITH t AS (SELECT id FROM t) SELECT count(*) FROM t", NULL, NULL, "4;"},
        {"WITH a AS MATERIALIZED (SELECT 1 AS x) SELECT * FROM a, a AS b, (WITH a AS (SELECT 2 AS "
         "x) SELECT * FROM a) c",
            "x,x,x", NULL, "1|1|2;"},
        {"WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < 4) SELECT n "
         "FROM r ORDER BY n",
            NULL, NULL, "1;2;3;4;"},
        {"WITH \"A\" AS (SELECT 1 AS x), a AS (SELECT 2 AS x) SELECT a.x, b.x FROM a, \"A\" AS b", NULL, NULL, "2|1;"},
        {"SELECT * FROM (SELECT id AS a FROM t) q WHERE a = 2", "a", NULL, "2;"},
        {"SELECT n FROM generate_series(1, 3) AS n", "n", NULL, "1;2;3;"},
        {"SELECT generate_series FROM generate_series(1, 5, 2)", NULL, NULL, "1;3;5;"},
        {"SELECT t.id, g FROM t, generate_series(1, t.id) AS g WHERE t.id < 3 ORDER BY 1, 2", NULL, NULL,
            "1|1;2|1;2|2;"},
        {"SELECT x FROM unnest(ARRAY['a', 'b']) AS u(x)", NULL, NULL, "a;b;"},
        {"SELECT unnest(ARRAY[1, 2])", "unnest", NULL, "1;2;"},
        {"SELECT v ->> 'z' FROM t, json_array_elements(t.j) AS v WHERE t.id = 2 ORDER BY 1", NULL, NULL,
            "1.5;NULL;NULL;"},
    };
    GOOD(list);
}

/* Checks aggregates, grouping sets and window functions. */
static void test_grouping_and_windows(void **state) {
    static const struct good list[] = {
        {"SELECT id, sum(amount), count(*), min(amount), max(amount) FROM o GROUP BY id ORDER BY "
         "id",
            "id,sum,count,min,max", "BIGINT,BIGINT,BIGINT,INT,INT", "1|12|2|5|7;2|1|1|1|1;9|2|1|2|2;"},
        {"SELECT sum(id), sum(amount), sum(_seq) FROM o", NULL, "DECIMAL(38, 0),BIGINT,DECIMAL(38, 0)", "13|15|10;"},
        {"SELECT avg(amount) FROM o", NULL, "DECIMAL(38, 16)", "3.7500000000000000;"},
        {"SELECT avg(id) FILTER (WHERE id < 3), avg(i) FROM t", NULL, NULL, "1.5000000000000000|7.6666666666666667;"},
        {"SELECT sum(n), avg(f) FILTER (WHERE id = 1) FROM t", NULL, NULL, "-0.75|0.5;"},
        {"SELECT sum(amount) FROM o WHERE false", NULL, NULL, "NULL;"},
        {"SELECT id, count(*) FROM o GROUP BY 1 HAVING count(*) > 1", NULL, NULL, "1|2;"},
        {"SELECT count(DISTINCT id), count(i), count(*) FILTER (WHERE i > 10) FROM t", NULL, NULL, "4|3|1;"},
        {"SELECT id, amount, grouping(id) FROM o GROUP BY ROLLUP (id, amount) ORDER BY id, amount "
         "LIMIT 3",
            "id,amount,grouping", NULL, "1|5|0;1|7|0;1|NULL|0;"},
        {"SELECT count(*) FROM (SELECT 1 FROM o GROUP BY CUBE (id, amount)) x", NULL, NULL, "12;"},
        {"SELECT id, sum(amount) FROM o GROUP BY GROUPING SETS ((id), ()) ORDER BY id", NULL, NULL,
            "1|12;2|1;9|2;NULL|15;"},
        {"SELECT id, amount, count(*) FROM o GROUP BY (id, amount), oid HAVING id = 1 ORDER BY 2", NULL, NULL,
            "1|5|1;1|7|1;"},
        {"SELECT id, count(*) FROM o GROUP BY GROUPING SETS ((id, amount), (id)) HAVING id = 1 "
         "ORDER BY 2",
            NULL, NULL, "1|1;1|1;1|2;"},
        {"SELECT i + 1 AS i, count(*) FROM t GROUP BY i ORDER BY 1", NULL, NULL, "-6|1;11|1;21|1;NULL|1;"},
        {"SELECT string_agg(s, ', ' ORDER BY id DESC) FROM t WHERE id < 3", "string_agg", NULL, "beta_%, alpha;"},
        {"SELECT array_agg(id ORDER BY id) FROM t", NULL, NULL, "[1,2,3,4];"},
        {"SELECT array_agg(id ORDER BY 1, id DESC), percentile_disc(0.5) WITHIN GROUP (ORDER BY 7) "
         "FROM t",
            NULL, NULL, "[4,3,2,1]|7;"},
        {"SELECT id, row_number() OVER (ORDER BY 1, id DESC) FROM t WHERE id < 3 ORDER BY id", NULL, NULL, "1|2;2|1;"},
        {"SELECT id, lag(id, 1, 0.5) OVER (ORDER BY id), lead(1.5, 1, 0.125) OVER (ORDER BY id) "
         "FROM t WHERE id < 3 ORDER BY id",
            NULL, NULL, "1|0.5|1.500;2|1.0|0.125;"},
        {"SELECT bool_and(b), bool_or(b), every(b) FROM t", "bool_and,bool_or,every", NULL, "false|true|false;"},
        {"SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY amount), mode() WITHIN GROUP (ORDER "
         "BY id) FROM o",
            NULL, NULL, "3.5|1;"},
        {"SELECT json_agg(id ORDER BY id) FROM t WHERE id < 3", NULL, NULL, "[1,2];"},
        {"SELECT oid, row_number() OVER (ORDER BY amount), rank() OVER w, lag(amount) OVER w FROM "
         "o WINDOW w AS (ORDER BY oid) ORDER BY oid",
            NULL, NULL, "10|3|1|NULL;11|4|2|5;12|1|3|7;13|2|4|1;"},
        {"SELECT oid, sum(amount) OVER (PARTITION BY id ORDER BY oid ROWS BETWEEN 1 PRECEDING AND "
         "CURRENT ROW) FROM o ORDER BY oid",
            NULL, NULL, "10|5;11|12;12|1;13|2;"},
        {"SELECT oid, count(*) OVER (ORDER BY oid ROWS UNBOUNDED PRECEDING), first_value(oid) OVER "
         "(ORDER BY oid DESC) FROM o ORDER BY oid LIMIT 2",
            NULL, NULL, "10|1|13;11|2|13;"},
        {"SELECT ntile(2) OVER (ORDER BY oid), lead(oid, 1, 0) OVER (ORDER BY oid) FROM o ORDER BY "
         "oid",
            NULL, NULL, "1|11;1|12;2|13;2|0;"},
    };
    GOOD(list);
}

/* Checks operators, predicates, conditional expressions, casts, arrays and session functions. */
static void test_expressions(void **state) {
    static const struct good list[] = {
        {"SELECT 7 / 2, -7 / 2, 7 % 3, -7 % 3, 2 ^ 10, 7.0 / 2, -(3), +4, ~5, 5 & 3, 5 | 3, 5 # 3, "
         "1 << 4, 16 >> 2",
            NULL, NULL, "3|-3|1|-1|1024|3.5000000000000000|-3|4|-6|1|7|6|16|4;"},
        {"SELECT |/ 16.0, round(||/ 27.0), @ -5", NULL, NULL, "4|3|5;"},
        {"SELECT x || NULLIF('\\x00'::bytea, '\\x00') FROM (SELECT (SELECT NULL::bytea) AS x) AS q", NULL, "BYTES",
            "NULL;"},
        {"SELECT 5e-324::double precision > 0, -5e-324 < 0, -2.50, 1e-38", NULL, NULL,
            "true|true|-2.50|0.00000000000000000000000000000000000001;"},
        {"SELECT 'a' || 'b', 'a' || NULL, s || '!' FROM t WHERE id = 1", NULL, NULL, "ab|NULL|alpha!;"},
        {"SELECT 1 = 1, 1 <> 1, 1 != 2, NULL = NULL, 1 IS DISTINCT FROM NULL, NULL IS NOT DISTINCT "
         "FROM NULL",
            NULL, NULL, "true|false|true|NULL|true|true;"},
        {"SELECT id FROM t WHERE s LIKE 'a%' OR s LIKE 'beta\\_\\%' ORDER BY id", NULL, NULL, "1;2;"},
        {"SELECT id FROM t WHERE s LIKE 'beta!_!%' ESCAPE '!'", NULL, NULL, "2;"},
        {"SELECT id FROM t WHERE s NOT LIKE 'a%' ORDER BY id", NULL, NULL, "2;3;"},
        {"SELECT id FROM t WHERE s ILIKE 'ALPHA'", NULL, NULL, "1;"},
        {"SELECT 'abc' ~ 'B', 'abc' ~* 'B', 'abc' !~ 'b', 'abc' !~* 'X', 'abc' ~ '^a'", NULL, NULL,
            "false|true|false|true|true;"},
        {"SELECT 2 BETWEEN 1 AND 3, 2 NOT BETWEEN 1 AND 3, 2 BETWEEN SYMMETRIC 3 AND 1, 1 IN (1, "
         "2), 3 NOT IN (1, 2)",
            NULL, NULL, "true|false|true|true|true;"},
        {"SELECT b IS TRUE, b IS NOT TRUE, b IS FALSE, b IS UNKNOWN, b IS NULL FROM t WHERE id = 4", NULL, NULL,
            "false|true|false|true|true;"},
        {"SELECT coalesce(i, 0), nullif(id, 4), greatest(i, 3), least(1, NULL, 2) FROM t WHERE id "
         "= 4",
            "coalesce,nullif,greatest,least", NULL, "0|NULL|3|1;"},
        {"SELECT CASE WHEN id > 2 THEN 'big' ELSE 'small' END, CASE id WHEN 1 THEN s END FROM t "
         "ORDER BY id",
            "case,case", NULL, "small|alpha;small|NULL;big|NULL;big|NULL;"},
        {"SELECT id FROM t WHERE NOT (i > 5 AND b) OR i IS NULL ORDER BY id", NULL, NULL, "2;3;4;"},
        {"SELECT CAST('12' AS INT), '12'::bigint, 1::text, 2.5::int, 3.5::float8::int, true::int, "
         "'yes'::boolean, 1::boolean",
            "int4,int8,text,int4,int4,int4,bool,bool", NULL, "12|12|1|3|4|1|true|true;"},
        {"SELECT '2024-02-30'::text, DATE '2024-02-29', TIMESTAMP '2024-01-01 10:00:00', "
         "'10:20:30'::time",
            NULL, "TEXT,DATE,TIMESTAMP,TIME", "2024-02-30|2024-02-29|2024-01-01 10:00:00|10:20:30;"},
        {"SELECT 1.005::numeric(10,2), 10::numeric, '\\xDEADbeef'::bytea, X'00ff'", NULL, NULL,
            "1.01|10.0000000000|\\xdeadbeef|\\x00ff;"},
        {"SELECT '550e8400-e29b-41d4-a716-446655440000'::uuid, '{\"a\":1}'::json", NULL, "UUID,JSON",
            "550e8400-e29b-41d4-a716-446655440000|{\"a\":1};"},
        {"SELECT y FROM t WHERE y = '\\xDEAD'::bytea", NULL, NULL, "\\xdead;"},
        {"SELECT ARRAY[1, 2, 3], (ARRAY[1, 2, 3])[2], (ARRAY[1, 2, 3])[1:2], ROW(1, 'a')", "array,array,array,row",
            NULL, "[1,2,3]|2|[1,2]|{\"f1\":1,\"f2\":\"a\"};"},
        {"SELECT current_user, session_user, current_role, current_schema",
            "current_user,session_user,current_role,current_schema", NULL, "alice|alice|user|app;"},
        {"SELECT now(), current_timestamp, current_date, localtimestamp", NULL, "DATETIME,DATETIME,DATE,TIMESTAMP",
            "2024-01-01 00:00:00+00|2024-01-01 00:00:00+00|2024-01-01|2024-01-01 00:00:00;"},
        {"SELECT t FROM (SELECT 1 AS a, 2 AS b) t", "t", NULL, "{\"a\":1,\"b\":2};"},
        {"SELECT count(*) FROM t WHERE current_user = 'alice'", NULL, NULL, "4;"},
        {"SELECT snowflake_id() <> snowflake_id(), length(ulid()), length(uuid_v7())", NULL, NULL, "true|26|36;"},
    };
    GOOD(list);
}

/* Checks string, numeric, date and time, JSON and vector functions. */
static void test_functions(void **state) {
    static const struct good list[] = {
        {"SELECT lower('AB'), upper('ab'), length('h\xc3\xa9'), octet_length('h\xc3\xa9'), "
         "char_length('abc')",
            "lower,upper,length,octet_length,char_length", "TEXT,TEXT,INT,INT,INT", "ab|AB|2|3|3;"},
        {"SELECT octet_length(y) FROM t WHERE id = 1", NULL, NULL, "2;"},
        {"SELECT trim('  a '), trim(BOTH 'x' FROM 'xax'), ltrim('xxa', 'x'), rtrim('axx', 'x'), "
         "btrim('xax', 'x')",
            "btrim,btrim,ltrim,rtrim,btrim", NULL, "a|a|a|a|a;"},
        {"SELECT substring('hello' FROM 2 FOR 3), substring('hello', 2), substr('hello', -1, 3), "
         "substring('hello', 0, 2), substring('hello' FROM 3)",
            NULL, NULL, "ell|ello|h|h|llo;"},
        {"SELECT position('l' IN 'hello'), strpos('hello', 'z'), left('abc', 2), right('abc', 2), "
         "left('abc', -1), repeat('ab', 2), reverse('abc')",
            NULL, NULL, "3|0|ab|bc|ab|abab|cba;"},
        {"SELECT lpad('7', 3, '0'), rpad('7', 3), replace('abab', 'b', 'x'), translate('abc', "
         "'ab', 'x'), split_part('a,b,c', ',', 2)",
            NULL, NULL, "007|7  |axax|xc|b;"},
        {"SELECT concat('a', NULL, 1), concat_ws('-', 'a', NULL, 'b'), starts_with('abc', 'ab'), "
         "ascii('a'), chr(97), md5('a'), to_hex(255)",
            NULL, NULL, "a1|a-b|true|97|a|0cc175b9c0f1b6a831c399e269772661|ff;"},
        {"SELECT regexp_replace('abcabc', 'b', 'x'), regexp_replace('abcabc', 'b', 'x', 'g'), "
         "array_to_string(string_to_array('a,b', ','), ';')",
            NULL, NULL, "axcabc|axcaxc|a;b;"},
        {"SELECT abs(-5), ceil(1.2), floor(-1.2), round(2.5), round(1.235, 2), trunc(1.9), "
         "sign(-3), mod(7, 3), power(2, 3), sqrt(16.0)",
            NULL, NULL, "5|2|-2|3|1.24|1|-1|1|8|4;"},
        {"SELECT exp(0.0), ln(1.0), log(100.0), log(2.0, 8.0), round(pi()::numeric, 4)", NULL, NULL, "1|0|2|3|3.1416;"},
        {"SELECT extract(year FROM ts), extract(second FROM ts), date_part('hour', ts), "
         "extract(dow FROM d), extract(epoch FROM ts) FROM t WHERE id = 1",
            "extract,extract,date_part,extract,extract", NULL, "2024|30.500000|10|3|1706696430.500000;"},
        {"SELECT date_trunc('month', ts), date_trunc('day', TIMESTAMP '2024-05-06 07:08:09') FROM "
         "t WHERE id = 1",
            NULL, NULL, "2024-01-01 00:00:00|2024-05-06 00:00:00;"},
        {"SELECT d + 1, d - 30, d - DATE '2024-01-01', d + INTERVAL '1 month', ts + '1 "
         "day'::interval, 1 + d FROM t WHERE id = 1",
            NULL, NULL, "2024-02-01|2024-01-01|30|2024-02-29 00:00:00|2024-02-01 10:20:30.5|2024-02-01;"},
        {"SELECT ts - TIMESTAMP '2024-01-30 00:00:00', INTERVAL '5' DAY, INTERVAL '1 hour 30 "
         "minutes', INTERVAL '2' HOUR FROM t WHERE id = 1",
            NULL, NULL, "1 day 10:20:30.5|5 days|01:30:00|02:00:00;"},
        {"SELECT make_date(2024, 1, 2), to_timestamp(0), age(TIMESTAMP '2024-03-01', TIMESTAMP "
         "'2024-01-01'), CURRENT_DATE + 1",
            NULL, NULL, "2024-01-02|1970-01-01 00:00:00+00|2 mons|2024-01-02;"},
        {"SELECT now() - INTERVAL '1 day', ts > '2024-01-01', ts AT TIME ZONE 'UTC' FROM t WHERE "
         "id = 1",
            "?column?,?column?,timezone", NULL, "2023-12-31 00:00:00+00|true|2024-01-31 10:20:30.5+00;"},
        {"SELECT j -> 'a', j -> 'a' -> 'b' -> 2, j ->> 'k/y', j ->> 'n', j -> 'n', j -> 'zz' FROM "
         "t WHERE id = 1",
            NULL, "JSON,JSON,TEXT,TEXT,JSON,JSON", "{\"b\": [1, 2, \"x\"]}|\"x\"|true|NULL|null|NULL;"},
        {"SELECT j -> 0, j -> -1, j -> 1 FROM t WHERE id = 2", NULL, NULL, "10|{\"z\": 1.5}|20;"},
        {"SELECT j ? 'a', j ? 'zz', j ? 'n' FROM t WHERE id = 1", NULL, NULL, "true|false|true;"},
        {"SELECT json_get(j, 'a', 'b'), json_get_int(j, 'a', 'b', 0), json_get_str(j, 'a', 'b', "
         "2), json_get_bool(j, 'k/y'), json_as_text(j, 'a', 'b', 1) FROM t WHERE id = 1",
            NULL, NULL, "[1, 2, \"x\"]|1|x|true|2;"},
        {"SELECT json_length(j), json_length(j, 'a', 'b'), json_contains(j, 'a'), json_contains(j, "
         "'x'), json_object_keys(j) FROM t WHERE id = 1",
            NULL, "BIGINT,BIGINT,BOOLEAN,BOOLEAN,TEXT", "3|3|true|false|[\"a\",\"k/y\",\"n\"];"},
        {"SELECT json_get_str(j, 'a'), json_get_int(j, 'k/y'), json_get_float(j, 'a', 'b', 0), "
         "json_typeof(j), json_typeof(NULL::json) FROM t WHERE id = 1",
            NULL, NULL, "NULL|NULL|1|object|NULL;"},
        {"SELECT json_build_object('a', 1, 'b', ARRAY[1, 2]), to_json(ARRAY[1]), "
         "json_array_length('[1,2,3]'::json)",
            NULL, NULL, "{\"a\":1,\"b\":[1,2]}|[1]|3;"},
        {"SELECT id FROM t ORDER BY cosine_distance(e, '[0,1]'), id LIMIT 2", NULL, NULL, "2;1;"},
        {"SELECT cosine_distance(e, '[1,0]'), l2_distance(e, '[1,1]') FROM t ORDER BY id", NULL, NULL,
            "0|1;1|1;1|1.4142135;NULL|NULL;"},
        {"SELECT pg_catalog.lower('A'), \"upper\"('a')", NULL, NULL, "a|A;"},
    };
    GOOD(list);
}

/* Calls each allowed function that no other test calls, to check that DuckDB supports it with the printed arguments. */
static void test_remaining_functions(void **state) {
    static const struct good list[] = {
        {"SELECT bit_length('ab'), character_length('ab'), trim('a'), array_length(ARRAY[1,2], 1), "
         "array_length(ARRAY[1]), cardinality(ARRAY[1,2])",
            NULL, NULL, "16|2|a|2|1|2;"},
        {"SELECT array_position(ARRAY[5,6], 6), array_append(ARRAY[1], 2), array_prepend(0, "
         "ARRAY[1]), array_cat(ARRAY[1], ARRAY[2]), regexp_like('abc', 'b')",
            NULL, NULL, "2|[1,2]|[0,1]|[1,2]|true;"},
        {"SELECT ceiling(1.5), trunc(1.567, 2), div(7, 2), pow(2, 2), cbrt(8.0) > 1, log10(10.0), "
         "log2(8.0), gcd(4, 6), lcm(4, 6), factorial(4)",
            NULL, NULL, "2|1.56|3|4|true|1|3|2|12|24;"},
        {"SELECT degrees(0.0), radians(0.0), sin(0.0), cos(0.0), tan(0.0), cot(1.0) > 0, "
         "asin(0.0), acos(1.0), atan(0.0), atan2(0.0, 1.0), random() < 1",
            NULL, NULL, "0|0|0|1|0|true|0|0|0|0|true;"},
        {"SELECT transaction_timestamp() = now(), statement_timestamp() = now(), age(DATE "
         "'2023-12-31'), make_time(1, 2, 3.5), make_timestamp(2024, 1, 2, 3, 4, 5.5)",
            NULL, NULL, "true|true|1 day|01:02:03.5|2024-01-02 03:04:05.5;"},
        {"SELECT date(TIMESTAMP '2024-01-02 03:04:05'), isfinite(DATE '2024-01-02'), "
         "length(gen_random_uuid()::text), current_user_id(), kdb_current_user()",
            NULL, NULL, "2024-01-02|true|36|alice|alice;"},
        {"SELECT json_extract_path(j, 'a', 'b'), json_extract_path_text(j, 'k/y'), "
         "json_get_json(j, 'a') FROM t WHERE id = 1",
            NULL, NULL, "[1, 2, \"x\"]|true|{\"b\": [1, 2, \"x\"]};"},
        {"SELECT jsonb_build_object('a', 1), json_build_array(1, 'x'), jsonb_build_array(), "
         "to_jsonb('x'::text), jsonb_typeof('1'::json), jsonb_array_length('[1]'::json)",
            NULL, NULL, "{\"a\":1}|[1,\"x\"]|[]|\"x\"|number|1;"},
        {"SELECT jsonb_extract_path('{\"a\":1}'::json, 'a'), "
         "jsonb_extract_path_text('{\"a\":1}'::json, 'a'), dot_product(e, '[2,0]'), "
         "inner_product(e, '[2,0]') FROM t WHERE id = 1",
            NULL, NULL, "1|1|2|2;"},
        {"SELECT json_object_agg(id, s), jsonb_agg(id) FILTER (WHERE id = 1) FROM t WHERE id = 1", NULL, NULL,
            "{\"1\":\"alpha\"}|[1];"},
        {"SELECT x FROM regexp_split_to_table('a1b', '[0-9]') x UNION ALL SELECT * FROM "
         "string_to_table('c,d', ',') ORDER BY 1",
            NULL, NULL, "a;b;c;d;"},
        {"SELECT x FROM json_array_elements_text('[\"a\"]'::json) x UNION ALL SELECT * FROM "
         "jsonb_array_elements_text('[\"b\"]'::json) ORDER BY 1",
            NULL, NULL, "a;b;"},
        {"SELECT bit_and(id), bit_or(id), bit_xor(id), any_value(id), stddev(id) > 0, "
         "stddev_samp(id) > 0, stddev_pop(id) > 0, variance(id) > 0 FROM t WHERE id < 3",
            NULL, NULL, "0|3|3|1|true|true|true|true;"},
        {"SELECT var_samp(id), var_pop(id), covar_pop(id, i), covar_samp(id, i), corr(id, i), "
         "regr_slope(i, id), regr_intercept(i, id), regr_count(i, id), regr_r2(i, id) FROM t WHERE "
         "id < 3",
            NULL, NULL, "0.5|0.25|2.5|5|1|10|0|2|1;"},
        {"SELECT percentile_disc(0.5) WITHIN GROUP (ORDER BY id) FROM t", NULL, NULL, "2;"},
        {"SELECT dense_rank() OVER w, percent_rank() OVER w, cume_dist() OVER w, last_value(id) "
         "OVER w, nth_value(id, 1) OVER w FROM t WINDOW w AS (ORDER BY id) ORDER BY id LIMIT 1",
            NULL, NULL, "1|0|0.25|1|1;"},
        {"SELECT 1.0::float8::text, '[1]'::json -> '0'", NULL, NULL, "1|NULL;"},
    };
    GOOD(list);
}

static struct kl_val untyped_text(const char *s) {
    struct kl_val v = kl_val_text(kl_slice_str(s));
    v.flags = KL_VAL_UNKNOWN;
    return v;
}

/* Checks typed and untyped parameters in the positions where DuckDB needs to know their type. */
static void test_parameters(void **state) {
    failures = 0;
    struct kl_val p[] = {kl_val_i64(2), untyped_text("beta\\_%"), untyped_text("2024-02-01"), kl_val_bool(true)};
    query("SELECT id FROM t WHERE id = $1", NULL, NULL, "2;", p, 1);
    query("SELECT id FROM t WHERE id = $1 AND s LIKE $2 AND d > $3 AND $4", NULL, NULL, "2;", p, 4);
    query("SELECT $1 + 1, $2, $2 || 'x', upper($2), $3::date + 1, $4", NULL, NULL,
        "3|beta\\_%|beta\\_%x|BETA\\_%|2024-02-02|true;", p, 4);
    query("SELECT count(*) FROM t WHERE d >= $3 OR ts < $3", NULL, NULL, "3;", p, 3);
    query("SELECT id FROM t WHERE id < $1 + 2 ORDER BY id LIMIT $1", NULL, NULL, "1;2;", p, 1);
    query("SELECT count(*) FROM t LEFT JOIN o ON t.id = o.id AND $1 = 3 CROSS JOIN o AS o2 WHERE "
          "o.amount > 0",
        NULL, NULL, "0;", p, 1);
    query("SELECT count(*) FROM o RIGHT JOIN t ON o.id < t.id AND $1 IS NULL AND $1 = 2 CROSS JOIN "
          "o AS o2 WHERE o.amount > 0",
        NULL, NULL, "0;", p, 1);
    query("SELECT count(*) FROM t LEFT JOIN o ON t.id = o.id AND $1 = 2 CROSS JOIN o AS o2 WHERE "
          "o.amount > 0",
        NULL, NULL, "12;", p, 1);
    query("SELECT coalesce(s, $2), nullif($2, s), CASE WHEN $4 THEN $2 END FROM t WHERE id = 4", NULL, NULL,
        "beta\\_%|beta\\_%|beta\\_%;", p, 4);
    query("SELECT 10 / $1, 10 % $1, left('abc', $1), lpad('x', $1, '-'), round(1.235, $1)", NULL, NULL,
        "5|0|ab|-x|1.24;", p, 1);
    struct kl_val keys[] = {
        untyped_text("k/y"), untyped_text("a"), kl_val_i64(0), untyped_text("[1, 3]"), untyped_text("{\"q\": 7}")};
    query("SELECT j ->> $1, j -> $2 -> 'b' -> $3, j ? $2 FROM t WHERE id = 1", NULL, NULL, "true|1|true;", keys, 3);
    query("SELECT id FROM t WHERE id = ANY($4) ORDER BY id", NULL, NULL, "1;3;", keys, 4);
    query("SELECT $5::json ->> 'q', $5 -> 'q'", NULL, NULL, "7|7;", keys, 5);
    query("SELECT id FROM t WHERE id IN ($1, $2)", NULL, NULL, "1;2;",
        (struct kl_val[]){untyped_text("1"), kl_val_i64(2)}, 2);
    query("SELECT id FROM t ORDER BY cosine_distance(e, $1), id LIMIT 1", NULL, NULL, "2;",
        (struct kl_val[]){untyped_text("[0,1]")}, 1);
    query("SELECT n FROM generate_series($1, $2) n", NULL, NULL, "1;2;3;",
        (struct kl_val[]){kl_val_i64(1), kl_val_i64(3)}, 2);
    query("SELECT $1::text IS NULL, $1", NULL, NULL, "true|NULL;",
        (struct kl_val[]){{.type = KL_T_TEXT, .null = true, .flags = KL_VAL_UNKNOWN}}, 1);
    assert_int_equal(failures, 0);
}

/* Checks that quotes, comment markers and SQL in identifiers and strings are escaped and cannot inject SQL. */
static void test_hostile_names_and_strings(void **state) {
    static const struct good list[] = {
        {"SELECT 'it''s', 'a\"b', 'x; DROP TABLE t; --', '/* ', E'a\\'b', $$d'q$$", NULL, NULL,
            "it's|a\"b|x; DROP TABLE t; --|/* |a'b|d'q;"},
        {"SELECT 1 AS \"a\"\"b\", 2 AS \"'; DROP --\", 3 AS \"kl_scan_0()\"", "a\"b,'; DROP --,kl_scan_0()", NULL,
            "1|2|3;"},
        {"SELECT \"x\"\"y\".\"id\" FROM t AS \"x\"\"y\" WHERE \"x\"\"y\".id = 1", NULL, NULL, "1;"},
        {"WITH \"k\"\" AS (SELECT 2) --\" AS (SELECT 1 AS x) SELECT x FROM \"k\"\" AS (SELECT 2) "
         "--\"",
            NULL, NULL, "1;"},
        {"SELECT '\\', 'a\\' || 'b'", NULL, NULL, "\\|a\\b;"},
        {"SELECT CAST('''; SELECT 1' AS text)", NULL, NULL, "'; SELECT 1;"},
        {"SELECT '$1', '?', \"$1\".id FROM t AS \"$1\" WHERE id = 1", NULL, NULL, "$1|?|1;"},
    };
    GOOD(list);
}

struct bad {
    const char *sql;
    enum kl_rc rc;
    const char *part; /* substring that the error message must contain, or NULL */
};
static void expect_rejected(const char *sql, enum kl_rc want, const char *part) {
    struct printed p;
    struct kl_err err = {0};
    enum kl_rc rc = print(sql, NULL, 0, &p, &err);
    if (rc != want || (part && !strstr(err.msg, part))) {
        fprintf(stderr, "%s\n  %s: %s\n  printed: %.*s\n", sql, kl_rc_name(rc), err.msg, KL_FMT(sql_of(&p)));
        failures++;
    }
    if (rc != KL_OK) {
        assert_null(p.plan.duck);
    }
    printed_deinit(&p);
}

/* Checks that the printer rejects inaccessible tables, file access, DuckDB's own functions and unsupported syntax. */
static void test_rejected_queries(void **state) {
    static const struct bad list[] = {
        {"SELECT * FROM nothing", KL_E_NOT_FOUND, "Table not found: app.nothing"},
        {"SELECT * FROM nowhere.t", KL_E_NOT_FOUND, "Table not found: nowhere.t"},
        {"SELECT * FROM secret", KL_E_PERMISSION_DENIED, NULL},
        {"SELECT (SELECT max(amount) FROM secret)", KL_E_PERMISSION_DENIED, NULL},
        {"WITH x AS (SELECT * FROM secret) SELECT 1", KL_E_PERMISSION_DENIED, NULL},
        {"SELECT * FROM t WHERE EXISTS (SELECT 1 FROM t x, LATERAL (SELECT * FROM secret) y)", KL_E_PERMISSION_DENIED,
            NULL},
        {"SELECT * FROM \"read_csv('/etc/passwd')\"", KL_E_NOT_FOUND, NULL},
        {"SELECT * FROM \"/etc/passwd\"", KL_E_NOT_FOUND, NULL},
        {"SELECT * FROM kl_scan_0", KL_E_NOT_FOUND, NULL},
        {"SELECT * FROM duckdb_tables", KL_E_NOT_FOUND, NULL},
        {"SELECT * FROM sqlite_master", KL_E_NOT_FOUND, NULL},
        {"SELECT * FROM read_csv('/etc/passwd')", KL_E_PERMISSION_DENIED, "files in storages"},
        {"SELECT * FROM \"read_csv_auto\"('/etc/passwd')", KL_E_UNSUPPORTED, NULL},
        {"SELECT * FROM main.read_parquet('x')", KL_E_UNSUPPORTED, "main.read_parquet"},
        {"SELECT * FROM pg_catalog.read_text('x')", KL_E_UNSUPPORTED, NULL},
        {"SELECT * FROM t, LATERAL read_blob('x') q", KL_E_UNSUPPORTED, NULL},
        {"SELECT * FROM ROWS FROM (glob('*')) g", KL_E_UNSUPPORTED, NULL},
        {"WITH x AS (SELECT * FROM glob('*')) SELECT * FROM x", KL_E_UNSUPPORTED, NULL},
        {"SELECT getenv('HOME')", KL_E_UNSUPPORTED, "getenv"},
        {"SELECT GetEnv('HOME')", KL_E_UNSUPPORTED, "getenv"},
        {"SELECT \"GETENV\"('HOME')", KL_E_UNSUPPORTED, NULL},
        {"SELECT main.current_setting('x')", KL_E_UNSUPPORTED, NULL},
        {"SELECT system.main.abs(1)", KL_E_UNSUPPORTED, NULL},
        {"SELECT main.abs(1)", KL_E_UNSUPPORTED, NULL},
        {"SELECT * FROM duckdb_settings()", KL_E_UNSUPPORTED, NULL},
        {"SELECT * FROM pragma_version()", KL_E_UNSUPPORTED, NULL},
        {"SELECT * FROM query('SELECT 1')", KL_E_UNSUPPORTED, NULL},
        {"SELECT * FROM query_table('t')", KL_E_UNSUPPORTED, NULL},
        {"SELECT * FROM kl_scan_0()", KL_E_UNSUPPORTED, NULL},
        {"SELECT kl_now()", KL_E_UNSUPPORTED, NULL},
        {"SELECT error('x')", KL_E_UNSUPPORTED, NULL},
        {"SELECT pg_sleep(10)", KL_E_UNSUPPORTED, NULL},
        {"SELECT pg_read_file('x')", KL_E_UNSUPPORTED, NULL},
        {"SELECT abs(VARIADIC ARRAY[1])", KL_E_UNSUPPORTED, NULL},
        {"SELECT lower(DISTINCT 'a')", KL_E_UNSUPPORTED, NULL},
        {"SELECT lower('a', 'b')", KL_E_UNSUPPORTED, "lower"},
        {"SELECT lower(*)", KL_E_UNSUPPORTED, NULL},
        {"SELECT sum(*) FROM t", KL_E_UNSUPPORTED, NULL},
        {"SELECT count() FROM t", KL_E_UNSUPPORTED, NULL},
        {"SELECT row_number()", KL_E_INVALID_SQL, "OVER"},
        {"SELECT lower(s) OVER () FROM t", KL_E_UNSUPPORTED, NULL},
        {"SELECT * FROM sum(1)", KL_E_UNSUPPORTED, NULL},
        {"SELECT 1 INTO x", KL_E_UNSUPPORTED, NULL},
        {"SELECT * FROM t TABLESAMPLE SYSTEM (10)", KL_E_UNSUPPORTED, "TABLESAMPLE"},
        {"SELECT s COLLATE \"de_DE\" FROM t", KL_E_UNSUPPORTED, "COLLATE"},
        {"WITH x AS (DELETE FROM t RETURNING *) SELECT * FROM x", KL_E_UNSUPPORTED, NULL},
        {"WITH x AS (INSERT INTO t VALUES (1) RETURNING *) SELECT * FROM x", KL_E_UNSUPPORTED, NULL},
        {"SELECT 1 OPERATOR(main.+) 1", KL_E_UNSUPPORTED, NULL},
        {"SELECT 'x'::int", KL_E_TYPE, NULL},
        {"SELECT '2024-02-30'::date", KL_E_TYPE, NULL},
        {"SELECT 1::main.mytype", KL_E_UNSUPPORTED, NULL},
        {"SELECT B'101'", KL_E_UNSUPPORTED, NULL},
        {"SELECT x.y.z.w FROM t", KL_E_EXEC, NULL},
        {"SELECT other.t.id FROM t", KL_E_EXEC, "missing FROM-clause entry"},
        {"SELECT $1", KL_E_INVALID_PARAMETER, "$1"},
        {"SELECT xmlelement(name x)", KL_E_UNSUPPORTED, NULL},
        {"SELECT id FROM t ORDER BY id USING <", KL_E_UNSUPPORTED, NULL},
        {"SELECT id FROM t ORDER BY id FETCH FIRST 1 ROW WITH TIES", KL_E_UNSUPPORTED, NULL},
        {"SELECT", KL_E_UNSUPPORTED, NULL},
    };
    failures = 0;
    for (size_t i = 0; i < KL_LEN(list); i++) {
        expect_rejected(list[i].sql, list[i].rc, list[i].part);
    }
    assert_int_equal(failures, 0);
}

static void test_positions(void **state) {
    struct printed p;
    struct kl_err err = {0};
    assert_int_equal(print("SELECT id, getenv('x') FROM t", NULL, 0, &p, &err), KL_E_UNSUPPORTED);
    assert_int_equal(err.position, 12);
    printed_deinit(&p);
    assert_int_equal(print("SELECT 1 FROM nope", NULL, 0, &p, &err), KL_E_NOT_FOUND);
    assert_int_equal(err.position, 15);
    printed_deinit(&p);
}

static void run_fails(const char *sql, enum kl_rc want, const char *msg) {
    struct printed p;
    struct text_sink sink;
    struct kl_err err = {0};
    text_sink_init(&sink);
    enum kl_rc rc = print(sql, NULL, 0, &p, &err);
    rc = rc == KL_OK ? run_printed(&p, NULL, 0, &sink, &err) : rc;
    if (rc != want || (msg && strcmp(err.msg, msg) != 0) || strstr(err.msg, "kl_")) {
        fprintf(stderr, "%s\n  %s: %s\n", sql, kl_rc_name(rc), err.msg);
        failures++;
    }
    text_sink_deinit(&sink);
    printed_deinit(&p);
}

static void test_errors_when_running(void **state) {
    failures = 0;
    run_fails("SELECT 1 / 0", KL_E_EXEC, "division by zero");
    run_fails("SELECT id / (id - 1) FROM t", KL_E_EXEC, "division by zero");
    run_fails("SELECT f % (id - 2) FROM t", KL_E_EXEC, "division by zero");
    run_fails("SELECT 9223372036854775807 + id FROM t", KL_E_TYPE, "bigint out of range");
    run_fails("SELECT nothing FROM t", KL_E_EXEC, "column \"nothing\" does not exist");
    run_fails("SELECT (SELECT id FROM t)", KL_E_EXEC, "more than one row returned by a subquery used as an expression");
    run_fails("SELECT s::int FROM t", KL_E_TYPE, NULL);
    run_fails("SELECT id FROM t GROUP BY i", KL_E_EXEC, NULL);
    run_fails("SELECT rowid FROM t", KL_E_EXEC, NULL);
    run_fails("SELECT id FROM t WHERE rowid = 1", KL_E_EXEC, NULL);
    run_fails("SELECT t.rowid FROM t ORDER BY 1", KL_E_EXEC, NULL);
    assert_int_equal(failures, 0);
}

static void nest(char *out, size_t n, const char *open, const char *core, const char *close) {
    char *o = out + sprintf(out, "SELECT ");
    for (size_t i = 0; i < n; i++) {
        o += sprintf(o, "%s", open);
    }
    o += sprintf(o, "%s", core);
    for (size_t i = 0; i < n; i++) {
        o += sprintf(o, "%s", close);
    }
}

/* Checks that deeply nested queries are either rejected or run without a crash. */
static void test_nesting_is_limited(void **state) {
    static const char *const patterns[][3] = {
        {"(SELECT ", "1", ")"},
        {"abs(", "1", ")"},
        {"- ", "id", ""},
        {"NOT ", "true", ""},
        {"", "1", " + 1"},
        {"", "1", "::bigint"},
        {"coalesce(1, ", "1", ")"},
        {"json_get_str(", "NULL", ", 'a')"},
        {"CASE WHEN true THEN ", "1", " END"},
        {"", "(SELECT 1", " UNION SELECT 1"},
    };
    char *sql = kl_xmalloc(1 << 20);
    for (size_t i = 0; i < KL_LEN(patterns); i++) {
        for (size_t n = 100; n <= 700; n += 600) {
            nest(sql, n, patterns[i][0], patterns[i][1], patterns[i][2]);
            if (strstr(patterns[i][1], "(SELECT")) {
                strcat(sql, ")");
            }
            struct printed p;
            struct kl_err err = {0};
            enum kl_rc rc = print(sql, NULL, 0, &p, &err);
            if (rc == KL_OK) {
                assert_true(n < 512 || strstr(sql, "UNION"));
                struct text_sink sink;
                text_sink_init(&sink);
                rc = run_printed(&p, NULL, 0, &sink, &err); /* may fail, but must not crash */
                text_sink_deinit(&sink);
            } else {
                assert_true(rc == KL_E_INVALID_SQL || rc == KL_E_TOO_LARGE || strstr(sql, "id"));
            }
            printed_deinit(&p);
        }
    }
    free(sql);
}

/* Checks a chain of 20 CTEs, each of which reads the previous one twice. Inlining them would produce about a million
 * scans, but the table must be scanned only once. */
static void test_long_chains_of_ctes(void **state) {
    for (int recursive = 0; recursive < 2; recursive++) {
        struct kl_buf sql;
        kl_buf_init(&sql, 0);
        kl_buf_printf(
            &sql, "WITH %s c0 AS NOT MATERIALIZED (SELECT id AS x FROM t WHERE id = 1)", recursive ? "RECURSIVE" : "");
        for (int i = 1; i <= 20; i++) {
            kl_buf_printf(&sql, ", c%d AS NOT MATERIALIZED (SELECT a.x FROM c%d a, c%d b)", i, i - 1, i - 1);
        }
        kl_buf_puts(&sql, " SELECT x FROM c20");
        mem_t.opens = 0;
        failures = 0;
        query(text_of(&sql), "x", NULL, "1;", NULL, 0);
        assert_int_equal(failures, 0);
        assert_int_equal(mem_t.opens, 1);
        kl_buf_deinit(&sql);
    }
}

static void test_many_tables(void **state) {
    struct kl_buf sql = {0};
    kl_buf_puts(&sql, "SELECT count(*) FROM o AS a0");
    for (int i = 1; i <= KL_DUCK_MAX_SCANS; i++) {
        kl_buf_printf(&sql, ", o AS a%d", i);
    }
    failures = 0;
    expect_rejected(text_of(&sql), KL_E_UNSUPPORTED, "at most 256 tables");
    kl_buf_deinit(&sql);
    assert_int_equal(failures, 0);
}

static void test_plan_holds_its_tables(void **state) {
    struct printed p;
    struct kl_err err = {0};
    assert_int_equal(print("SELECT 1 FROM t a, t b, o", NULL, 0, &p, &err), KL_OK);
    assert_int_equal(p.plan.kind, KL_PLAN_DUCK);
    assert_int_equal(p.plan.duck->n_scans, 3);
    assert_ptr_equal(p.plan.duck->scans[0].table, p.plan.duck->scans[1].table);
    assert_int_equal(p.plan.duck->scans[0].n_slots, T_COLS + 2);
    assert_int_equal(p.plan.duck->scans[0].slots[T_COLS], KL_COL_SEQ);
    assert_int_equal(p.plan.duck->scans[0].slots[T_COLS + 1], KL_COL_DELETED);
    assert_null(memmem(p.plan.duck->sql.ptr, p.plan.duck->sql.len, "alice", 5));
    printed_deinit(&p);
}

/* Creates or replaces a view directly in the catalog, with the BIGINT columns named in `cols`. */
static void make_view(const char *ns, const char *name, const char *cols, const char *sql) {
    struct kl_column_def defs[8];
    size_t n = 0;
    struct kl_slice left = kl_slice_str(cols);
    while (left.len > 0) { /* the column names are separated by spaces */
        const char *end = memchr(left.ptr, ' ', left.len);
        size_t len = end ? (size_t)(end - left.ptr) : left.len;
        defs[n++] = (struct kl_column_def){.name = kl_slice(left.ptr, len), .type = KL_TYPE(BIGINT), .nullable = true};
        left = kl_slice_from(left, end ? len + 1 : len);
    }
    struct kl_table_def def = {.ns = kl_slice_str(ns),
        .name = kl_slice_str(name),
        .type = KL_TABLE_VIEW,
        .cols = defs,
        .n_cols = n,
        .view_sql = kl_slice_str(sql),
        .view_ns = kl_slice_str(ns)};
    uint32_t id;
    /* The creation time 1000 makes the view older than its tables. It therefore counts as stale, and the columns of a *
     * in its query are matched by name. */
    OK(CHANGE(kl_cat_create_view(world.catalog, &def, true, 1000, &id, &world.err)));
}

/* Checks queries over views, and the errors for views that are inaccessible, stale, circular or parameterized. */
static void test_views(void **state) {
    make_view("app", "v", "a total", "SELECT id, sum(amount) FROM o GROUP BY id");
    make_view("app", "stars", "oid amount", "SELECT * FROM o WHERE amount > 1 ORDER BY oid");
    make_view("other", "far", "id", "SELECT id FROM t WHERE id > 2");
    make_view("app", "over", "x", "WITH v AS (SELECT a FROM app.v) SELECT a FROM v UNION SELECT id FROM other.far");
    make_view("app", "hidden", "oid", "SELECT oid FROM secret");
    make_view("app", "stale", "oid gone", "SELECT * FROM o");
    make_view("app", "orphan", "id", "SELECT id FROM dropped");
    make_view("app", "circle", "id", "SELECT id FROM circle2");
    make_view("app", "circle2", "id", "SELECT id FROM circle");
    make_view("app", "params", "p", "SELECT $1");
    static const struct good list[] = {
        {"SELECT * FROM v ORDER BY a", "a,total", NULL, "1|12;2|1;9|2;"},
        {"SELECT v.total FROM v WHERE v.a = 1", "total", NULL, "12;"},
        {"SELECT app.v.total FROM app.v WHERE a = 2", "total", NULL, "1;"},
        {"SELECT q.* FROM v AS q(k) ORDER BY k LIMIT 1", "k,total", NULL, "1|12;"},
        {"SELECT * FROM stars ORDER BY 1", "oid,amount", NULL, "10|5;11|7;13|2;"},
        {"SELECT * FROM other.far ORDER BY id", "id", NULL, "3;4;"},
        {"SELECT * FROM over ORDER BY x", "x", NULL, "1;2;3;4;9;"},
        {"WITH o AS (SELECT 1 AS id, 2 AS amount) SELECT count(*) FROM v, o", NULL, NULL, "3;"},
        {"SELECT t.id, v.total FROM t LEFT JOIN v ON v.a = t.id ORDER BY 1", NULL, NULL, "1|12;2|1;3|NULL;4|NULL;"},
        {"SELECT id FROM t WHERE id IN (SELECT a FROM v) ORDER BY id", NULL, NULL, "1;2;"},
        {"SELECT t.id, (SELECT max(total) FROM v WHERE a = t.id) FROM t ORDER BY 1 LIMIT 1", NULL, NULL, "1|12;"},
    };
    GOOD(list);
    expect_rejected("SELECT * FROM hidden", KL_E_PERMISSION_DENIED, "view app.hidden");
    expect_rejected("SELECT * FROM orphan", KL_E_NOT_FOUND, "view app.orphan: Table not found: app.dropped");
    expect_rejected("SELECT * FROM circle", KL_E_INVALID_SQL, "nested too deeply");
    expect_rejected("SELECT * FROM params", KL_E_INVALID_PARAMETER, NULL);
    run_fails("SELECT * FROM stale", KL_E_EXEC, "column \"gone\" does not exist");
    assert_int_equal(failures, 0);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_selecting),
        cmocka_unit_test(test_joins_and_subqueries),
        cmocka_unit_test(test_grouping_and_windows),
        cmocka_unit_test(test_expressions),
        cmocka_unit_test(test_functions),
        cmocka_unit_test(test_remaining_functions),
        cmocka_unit_test(test_parameters),
        cmocka_unit_test(test_hostile_names_and_strings),
        cmocka_unit_test(test_rejected_queries),
        cmocka_unit_test(test_positions),
        cmocka_unit_test(test_errors_when_running),
        cmocka_unit_test(test_nesting_is_limited),
        cmocka_unit_test(test_long_chains_of_ctes),
        cmocka_unit_test(test_many_tables),
        cmocka_unit_test(test_plan_holds_its_tables),
        cmocka_unit_test(test_views),
    };
    return cmocka_run_group_tests(tests, setup, teardown);
}
