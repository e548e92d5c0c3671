/* Tests the expression builder: the properties of a built expression, values that come from the statement's context,
 * and which errors are raised at build time or at evaluation. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "base/json.h"
#include "expr_text.h"
#include "sql/expr/node.h"

static struct kl_arena arena;
static struct parser p;

static int setup(void **state) {
    kl_arena_init(&arena, 0);
    return 0;
}

static int teardown(void **state) {
    kl_arena_deinit(&arena);
    return 0;
}

static const struct column cols[] = {
    {"id", {.id = KL_T_BIGINT}, false},
    {"n", {.id = KL_T_INT}, true},
    {"name", {.id = KL_T_TEXT}, true},
    {"price", {.id = KL_T_DECIMAL, .precision = 10, .scale = 2}, true},
    {"at", {.id = KL_T_TIMESTAMP}, true},
    {"doc", {.id = KL_T_JSON}, true},
    {"v", {.id = KL_T_EMBEDDING, .dim = 3}, true},
    {"flag", {.id = KL_T_BOOLEAN}, true},
};

static struct kl_expr *build(const char *text, enum literals mode) {
    struct kl_expr *e = NULL;
    enum kl_rc rc = parse_text(&p, text, mode, &arena, cols, KL_LEN(cols), &e);
    if (rc != KL_OK) {
        fail_msg("%s: %s", text, p.err.msg);
    }
    return e;
}

static enum kl_rc try_build(const char *text) {
    struct kl_expr *e;
    return parse_text(&p, text, AS_CONST, &arena, cols, KL_LEN(cols), &e);
}

static void row_of(struct kl_val *row) {
    static const float v[3] = {1, 0, 0};
    row[0] = kl_val_i64(7);
    row[1] = kl_val_int(KL_T_INT, 3);
    row[2] = kl_val_text(KL_S("bob"));
    row[3] = kl_val_decimal(1250, 2);
    row[4] = kl_val_int(KL_T_TIMESTAMP, 0);
    row[5] = kl_val_str(KL_T_JSON, KL_S("{\"a\": [10, {\"b\": \"x\\u00e9\\n\"}], \"n\": null, "
                                        "\"t\": true, \"f\": 1.5, \"a\\\"b\": 1}"));
    row[6] = kl_val_str(KL_T_EMBEDDING, kl_slice(v, sizeof(v)));
    row[7] = kl_val_null(KL_T_BOOLEAN);
}

static void expect_result(const char *text, const char *want) {
    for (int mode = 0; mode < LITERAL_MODES; mode++) {
        struct kl_expr *e = build(text, (enum literals)mode);
        struct kl_session session = {.user = KL_S("ann"), .role = KL_ROLE_SERVICE};
        struct kl_eval ev = {.row = p.slots, .arena = &arena, .session = &session, .now_us = 1700000000123456};
        struct kl_buf out = {0};
        row_of(p.slots);
        result_text(&p, e, &ev, &out);
        if (strcmp(out.data, want) != 0) {
            fail_msg("%s is %s, should be %s", text, out.data, want);
        }
        kl_buf_deinit(&out);
    }
}

/* ---- types, nullability, volatility, printing ---- */

/* Checks that expressions have the same result types as in PostgreSQL. */
static void types_match_postgresql(void **state) {
    static const struct {
        const char *sql;
        uint8_t id;
    } types[] = {{"n + n", KL_T_INT}, {"n + 1", KL_T_BIGINT}, {"n::smallint + n::smallint", KL_T_SMALLINT},
        {"price * 2", KL_T_DECIMAL}, {"n / 2::double precision", KL_T_DOUBLE}, {"n::real + n::real", KL_T_FLOAT},
        {"n::real + n", KL_T_DOUBLE}, {"name || n", KL_T_TEXT}, {"at + interval '1 day'", KL_T_TIMESTAMP},
        {"at - at", KL_T_INTERVAL}, {"at::date + 1", KL_T_DATE}, {"at::date - at::date", KL_T_INT},
        {"now()", KL_T_DATETIME}, {"now() - at", KL_T_INTERVAL}, {"id = 1", KL_T_BOOLEAN}, {"doc -> 'a'", KL_T_JSON},
        {"doc ->> 'a'", KL_T_TEXT}, {"length(name)", KL_T_INT}, {"round(price, 1)", KL_T_DECIMAL},
        {"round(n)", KL_T_DOUBLE}, {"sqrt(n)", KL_T_DOUBLE}, {"coalesce(n, 1)", KL_T_BIGINT},
        {"coalesce(null, null)", KL_T_TEXT}, {"case when flag then n end", KL_T_INT}, {"snowflake_id()", KL_T_BIGINT},
        {"gen_random_uuid()", KL_T_UUID}, {"cosine_distance(v, '[1,2,3]')", KL_T_FLOAT},
        {"nullif(n, 2.5)", KL_T_DECIMAL}, {"'x'", KL_T_NULL}, {"null", KL_T_NULL}};
    for (size_t i = 0; i < KL_LEN(types); i++) {
        if (kl_expr_type(build(types[i].sql, AS_CONST)).id != types[i].id) {
            fail_msg("type of %s is %d", types[i].sql, kl_expr_type(build(types[i].sql, AS_CONST)).id);
        }
    }
    struct kl_type sum = kl_expr_type(build("price + 1.234", AS_CONST));
    assert_int_equal(sum.scale, 3);
    assert_int_equal(kl_expr_type(build("price * price", AS_CONST)).scale, 4);
}

static void nullability_is_known(void **state) {
    assert_false(kl_expr_nullable(build("id + 1", AS_CONST)));
    assert_true(kl_expr_nullable(build("n + 1", AS_CONST)));
    assert_false(kl_expr_nullable(build("coalesce(n, 1)", AS_CONST)));
    assert_false(kl_expr_nullable(build("n is null", AS_CONST)));
    assert_false(kl_expr_nullable(build("concat(name, 'x')", AS_CONST)));
    assert_true(kl_expr_nullable(build("case when id = 1 then 2 end", AS_CONST)));
    assert_false(kl_expr_nullable(build("case when flag then 1 else 2 end", AS_CONST)));
    assert_true(kl_expr_nullable(build("nullif(id, 1)", AS_CONST)));
    assert_true(kl_expr_nullable(build("doc -> 'a'", AS_CONST)));
}

/* Checks that volatile functions are marked as such and return a valid new value at each evaluation. */
static void volatile_calls_differ_and_are_never_folded(void **state) {
    struct kl_snowflake ids;
    kl_snowflake_init(&ids, 1);
    struct kl_eval ev = {.arena = &arena, .ids = &ids};
    struct kl_expr *e = build("snowflake_id()", AS_CONST);
    struct kl_val a, b;
    assert_true(kl_expr_volatile(e) && kl_expr_volatile(build("snowflake_id() + 1", AS_CONST)));
    assert_false(kl_expr_volatile(build("now()", AS_CONST)));
    assert_int_equal(kl_expr_eval(e, &ev, &a, NULL), KL_OK);
    assert_int_equal(kl_expr_eval(e, &ev, &b, NULL), KL_OK);
    assert_true(b.i > a.i);
    e = build("random()", AS_CONST);
    assert_int_equal(kl_expr_eval(e, &ev, &a, NULL), KL_OK);
    assert_true(a.d >= 0 && a.d < 1);
    e = build("uuid_v7()", AS_CONST);
    assert_int_equal(kl_expr_eval(e, &ev, &a, NULL), KL_OK);
    assert_true(a.len == 36 && a.type == KL_T_TEXT);
    struct kl_val uuid; /* the text result must be assignable to a UUID column */
    assert_int_equal(kl_val_cast(&a, KL_TYPE(UUID), KL_CAST_ASSIGN, &arena, &uuid, NULL), KL_OK);
    e = build("gen_random_uuid()", AS_CONST);
    assert_int_equal(kl_expr_eval(e, &ev, &a, NULL), KL_OK);
    assert_true(a.len == 16 && ((unsigned char)a.s[6] >> 4) == 4);
    e = build("ulid()", AS_CONST);
    assert_int_equal(kl_expr_eval(e, &ev, &a, NULL), KL_OK);
    assert_int_equal(a.len, 26);
    ev.ids = NULL;
    assert_int_equal(kl_expr_eval(build("snowflake_id()", AS_CONST), &ev, &a, NULL), KL_E_EXEC);
}

static void prints_as(const char *text, enum literals mode, const char *want) {
    struct kl_buf out = {0};
    kl_expr_print(build(text, mode), &out);
    kl_buf_putc(&out, '\0');
    assert_string_equal(out.data, want);
    kl_buf_deinit(&out);
}

static void prints_as_sql(void **state) {
    prints_as("1 + 2 * 3", AS_CONST, "7"); /* constant folding */
    prints_as("id + 2 * 3", AS_PARAM, "(#0 + ($1 * $2))");
    prints_as("name like 'a%' and not flag or n is null", AS_CONST, "(((#2 ~~ 'a%') AND (NOT #7)) OR (#1 IS NULL))");
    prints_as("id in (1, 2) and n not between 1 and 2", AS_CONST, "((#0 IN (1, 2)) AND (#1 NOT BETWEEN 1 AND 2))");
    prints_as("case n when 1 then 'a' else name end", AS_CONST, "(CASE #1 WHEN 1 THEN 'a' ELSE #2 END)");
    prints_as("lower(name) || doc ->> 'k'", AS_CONST, "((lower(#2) || #5::TEXT) ->> 'k')");
    /* 1 / 0 is not folded into a constant, so its error is raised at evaluation instead of at build time */
    prints_as("1 / 0 = id", AS_CONST, "((1 / 0) = #0)");
    prints_as("- n", AS_CONST, "(-#1)");
}

/* ---- errors ---- */

/* Checks that unknown functions and operators are reported as unsupported, and wrong argument types as type errors. */
static void unknown_things_are_unsupported(void **state) {
    assert_int_equal(try_build("no_such_function(1)"), KL_E_UNSUPPORTED);
    assert_int_equal(try_build("json_object_keys(doc)"), KL_E_UNSUPPORTED);
    assert_int_equal(try_build("round(n::double precision, 1)"), KL_OK);
    assert_int_equal(try_build("lower(n)"), KL_E_TYPE);
    assert_string_equal(p.err.msg, "function lower(integer) does not exist");
    assert_int_equal(p.err.position, 1);
    assert_int_equal(try_build("lower()"), KL_E_TYPE);
    assert_int_equal(try_build("now(1)"), KL_E_TYPE);
    assert_int_equal(try_build("n || flag"), KL_E_TYPE);
    assert_string_equal(p.err.msg, "operator does not exist: integer || boolean");
    assert_int_equal(try_build("n + name"), KL_E_TYPE);
    assert_int_equal(try_build("- name"), KL_E_TYPE);
    assert_int_equal(try_build("n -> 'a'"), KL_E_TYPE);
    assert_int_equal(try_build("n = name"), KL_E_TYPE);
    assert_int_equal(try_build("n and flag"), KL_E_TYPE);
    assert_int_equal(try_build("n is true"), KL_E_TYPE);
    assert_int_equal(try_build("n like 'a'"), KL_E_TYPE);
    assert_int_equal(try_build("at = 'not a time'"), KL_E_TYPE);
    assert_non_null(strstr(p.err.msg, "not a time"));
    assert_int_equal(try_build("greatest(v, v, 1)"), KL_E_TYPE);
    struct kl_expr *e, *arg = build("n", AS_CONST);
    assert_int_equal(kl_expr_op(&p.b, KL_S("##"), arg, arg, 3, &e, NULL), KL_E_UNSUPPORTED);
    assert_int_equal(kl_expr_op(&p.b, KL_S("*"), NULL, arg, 3, &e, NULL), KL_E_UNSUPPORTED);
}

static void nesting_is_limited(void **state) {
    struct kl_expr_builder b = {.arena = &arena};
    struct kl_expr *e, *one;
    struct kl_err err;
    enum kl_rc rc = kl_expr_slot(&b, 0, KL_TYPE(BIGINT), true, &e, &err);
    assert_int_equal(kl_expr_const(&b, kl_val_i64(1), &one, &err), KL_OK);
    int levels = 0;
    for (; rc == KL_OK && levels < 2 * KL_EXPR_MAX_DEPTH; levels++) {
        rc = kl_expr_op(&b, KL_S("+"), e, one, 0, &e, &err);
    }
    assert_int_equal(rc, KL_E_INVALID_SQL);
    assert_int_equal(levels, KL_EXPR_MAX_DEPTH);
    b.depth = KL_EXPR_MAX_DEPTH + 1;
    assert_int_equal(kl_expr_const(&b, kl_val_i64(1), &one, &err), KL_E_INVALID_SQL);
}

/* Checks that a result that does not fit in the arena fails with KL_E_TOO_LARGE. */
static void memory_is_limited(void **state) {
    struct kl_arena small;
    kl_arena_init(&small, 64 << 10);
    struct kl_eval ev = {.arena = &small, .row = p.slots};
    struct kl_expr *e = build("repeat(name, 100000)", AS_CONST);
    struct kl_val v;
    row_of(p.slots);
    assert_int_equal(kl_expr_eval(e, &ev, &v, NULL), KL_E_TOO_LARGE);
    e = build("repeat(name, 9223372036854775807)", AS_CONST);
    row_of(p.slots);
    assert_int_equal(kl_expr_eval(e, &ev, &v, NULL), KL_E_TOO_LARGE);
    e = build("lpad(name, 9223372036854775807)", AS_CONST);
    row_of(p.slots);
    assert_int_equal(kl_expr_eval(e, &ev, &v, NULL), KL_E_TOO_LARGE);
    kl_arena_deinit(&small);
}

static void parameters_are_checked(void **state) {
    struct kl_expr *e = build("id + 5", AS_PARAM);
    struct kl_eval ev = {.arena = &arena, .row = p.slots};
    struct kl_val v, text = kl_val_text(KL_S("x"));
    row_of(p.slots);
    assert_int_equal(kl_expr_eval(e, &ev, &v, NULL), KL_E_INVALID_PARAMETER);
    ev.params = &text;
    ev.n_params = 1;
    assert_int_equal(kl_expr_eval(e, &ev, &v, NULL), KL_E_INTERNAL);
    struct kl_val null = kl_val_null(KL_T_NULL);
    ev.params = &null;
    assert_int_equal(kl_expr_eval(e, &ev, &v, NULL), KL_OK);
    assert_true(v.null && v.type == KL_T_BIGINT);
}

static void a_filter_passes_only_true(void **state) {
    struct kl_eval ev = {.arena = &arena, .row = p.slots};
    bool pass = false;
    assert_int_equal(kl_expr_test_row(NULL, &ev, &pass, NULL), KL_OK);
    assert_true(pass);
    struct kl_expr *e = build("flag", AS_CONST);
    row_of(p.slots);
    assert_int_equal(kl_expr_test_row(e, &ev, &pass, NULL), KL_OK);
    assert_false(pass);
    p.slots[7] = kl_val_bool(true);
    assert_int_equal(kl_expr_test_row(e, &ev, &pass, NULL), KL_OK);
    assert_true(pass);
}

/* ---- statement context, JSON and vectors ---- */

static void values_from_statement_context(void **state) {
    expect_result("current_user()", "ann");
    expect_result("current_user_id()", "ann");
    expect_result("user()", "ann");
    expect_result("current_role()", "service");
    expect_result("now()", "2023-11-14 22:13:20.123456+00");
    expect_result("localtimestamp()", "2023-11-14 22:13:20.123456");
    expect_result("current_date()", "2023-11-14");
    expect_result("name || '!'", "bob!");
    expect_result("price + 1", "13.50");
}

/* Checks the JSON operators and path functions, including missing keys and values of the wrong type. */
static void json_is_read_by_path(void **state) {
    expect_result("doc -> 'a' -> 0", "10");
    expect_result("doc -> 'a' -> -1 ->> 'b'", "xé\n");
    expect_result("json_get_str(doc, 'a', 1, 'b')", "xé\n");
    expect_result("json_get_int(doc, 'a', 0)", "10");
    expect_result("json_get_int(doc, 'f')", "NULL");
    expect_result("json_get_float(doc, 'f')", "1.5");
    expect_result("json_get_float(doc, 'a', 0)", "10");
    expect_result("json_get_bool(doc, 't')", "true");
    expect_result("json_get_bool(doc, 'f')", "NULL");
    expect_result("json_get_str(doc, 'f')", "NULL");
    expect_result("json_as_text(doc, 'f')", "1.5");
    expect_result("doc ->> 'n'", "NULL");
    expect_result("doc -> 'n'", "null");
    expect_result("doc -> 'missing'", "NULL");
    expect_result("doc -> 'a' -> 9", "NULL");
    expect_result("doc -> 'a' -> -3", "NULL");
    expect_result("json_length(doc)", "5");
    expect_result("json_length(doc, 'a')", "2");
    expect_result("json_length(doc, 't')", "NULL");
    expect_result("json_contains(doc, 'a', 1)", "true");
    expect_result("json_contains(doc, 'a', 2)", "false");
    expect_result("doc ? 'a\"b'", "true");
    expect_result("doc ->> 'a\"b'", "1");
    expect_result("doc ? 'zz'", "false");
    expect_result("'[\"x\", 1]' ? 'x'", "true");
    expect_result("json_get_int('{\"a\": 1, \"a\": 2}', 'a')", "2");
    expect_result("json_get_str('not json', 'a')", "NULL");
    expect_result("doc -> null", "NULL");
}

/* Checks that the JSON reader never reads past the end of malformed input. Each prefix of a document gets its own heap
 * block, so that a sanitizer can detect such reads. */
static void json_reader_stays_in_bounds(void **state) {
    static const char doc[] = " {\"a\\u00\": [1, {\"b\": \"\\ud83d\\ude00\\\"\"}, [[]]], \"c\": "
                              "tru, \"d\":-1.5e3, \"e\" : {\"f\":null}} ";
    for (size_t n = 0; n <= sizeof(doc) - 1; n++) {
        char *copy = malloc(n ? n : 1);
        memcpy(copy, doc, n);
        struct kl_slice s = kl_slice(copy, n);
        static const char *const keys[] = {"a", "b", "c", "d", "e", "f", ""};
        for (size_t k = 0; k < KL_LEN(keys); k++) {
            struct kl_slice m = kl_json_member(s, kl_slice_str(keys[k]));
            struct kl_slice text;
            assert_true(m.ptr == NULL || (m.ptr >= copy && m.ptr + m.len <= copy + n));
            if (m.ptr && kl_json_kind(m) == KL_JSON_STRING) {
                (void)!kl_json_unquote(m, &arena, &text, NULL);
            }
            kl_json_has(s, kl_slice_str(keys[k]));
        }
        kl_json_length(s);
        kl_json_element(s, 0);
        kl_json_element(s, -1);
        free(copy);
    }
}

/* Checks the vector distance functions, and the errors for malformed vectors and mismatched dimensions. */
static void vector_distances(void **state) {
    expect_result("cosine_distance(v, '[1, 0, 0]')", "0");
    expect_result("cosine_distance(v, '[0,2,0]')", "1");
    expect_result("cosine_distance(v, '[0,0,0]')", "1");
    expect_result("cosine_distance(v, '[-1,0,0]')", "2");
    expect_result("l2_distance(v, '[1,3,4]')", "5");
    expect_result("inner_product(v, '[4,1,1]')", "4");
    expect_result("l2_distance('[1,2]', '[1,2]')", "0");
    expect_result("cosine_distance(v, null)", "NULL");
    assert_int_equal(try_build("cosine_distance(v, '[1,2]')"), KL_E_TYPE);
    assert_string_equal(p.err.msg, "COSINE_DISTANCE() dimension mismatch: row has 3, query has 2");
    assert_int_equal(try_build("cosine_distance(v, '[]')"), KL_E_EXEC);
    assert_int_equal(try_build("cosine_distance(v, '[1,,2]')"), KL_E_TYPE);
    assert_int_equal(try_build("cosine_distance(v, '[1,2,]')"), KL_E_TYPE);
    assert_int_equal(try_build("cosine_distance(v, 'abc')"), KL_E_TYPE);
    expect_result("l2_distance('[1,2]'::text, '[1,2,3]'::text)",
        "ERROR: L2_DISTANCE() dimension mismatch: row has 2, query has 3");
}

/* ---- the work of an evaluation ---- */

static unsigned n_evaluations;

static enum kl_rc eval_counted(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    n_evaluations++;
    *ret = kl_val_int(KL_T_INT, 1);
    return KL_OK;
}

/* Checks a sum whose operators test their row-independent operands for NULL first. */
static void each_argument_is_evaluated_once(void **state) {
    struct kl_expr_builder b = {.arena = &arena};
    struct kl_expr *sum = build("-n", AS_CONST), *fixed = build("-n", AS_CONST), *nodes[20];
    fixed->flags = KL_EXPR_STATEMENT | KL_EXPR_NULLABLE;
    fixed->eval = sum->eval = eval_counted;
    for (size_t i = 0; i < KL_LEN(nodes); i++) {
        assert_int_equal(kl_expr_op(&b, KL_S("+"), sum, fixed, 0, &sum, NULL), KL_OK);
        nodes[i] = sum;
    }

    /* The second pass imitates the planner, which has replaced the column with a value that reads no row. */
    for (int pass = 0; pass < 2; pass++) {
        struct kl_val v;
        n_evaluations = 0;
        assert_int_equal(kl_expr_eval(sum, &(struct kl_eval){.arena = &arena}, &v, NULL), KL_OK);
        assert_int_equal(v.i, KL_LEN(nodes) + 1);
        assert_int_equal(n_evaluations, KL_LEN(nodes) + 1);
        for (size_t i = 0; i < KL_LEN(nodes); i++) {
            nodes[i]->args[0]->flags &= (uint8_t)~KL_EXPR_ROW;
        }
    }
}

/* Each level uses its operand twice, and the sizes do not show that. */
static void deep_nodes_charge_their_actual_work(void **state) {
    struct kl_expr_builder b = {.arena = &arena};
    struct kl_expr *e = build("n - n", AS_CONST);
    for (int i = 0; i < 60; i++) {
        assert_int_equal(kl_expr_op(&b, KL_S("+"), e, e, 0, &e, NULL), KL_OK);
        e->size = 1;
    }
    struct kl_steps steps = kl_steps_brief();
    struct kl_eval ev = {.row = p.slots, .arena = &arena, .steps = &steps};
    struct kl_val v;
    row_of(p.slots);
    assert_int_equal(kl_expr_eval(e, &ev, &v, &p.err), KL_E_COSTLY);
}

int main(void) {
#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)
    const struct CMUnitTest tests[] = {
        T(types_match_postgresql),
        T(nullability_is_known),
        T(volatile_calls_differ_and_are_never_folded),
        T(prints_as_sql),
        T(unknown_things_are_unsupported),
        T(nesting_is_limited),
        T(memory_is_limited),
        T(parameters_are_checked),
        T(a_filter_passes_only_true),
        T(values_from_statement_context),
        T(json_is_read_by_path),
        T(json_reader_stays_in_bounds),
        T(vector_distances),
        T(each_argument_is_evaluated_once),
        T(deep_nodes_charge_their_actual_work),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
