/* Tests statement fingerprints: which literals become parameters, which are preserved, and when the rows of a VALUES
 * list collapse into one. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <cmocka.h>

#include "sql/plan/fingerprint_cache.h"

static struct kl_arena arena;
static struct kl_err err;
static struct kl_fingerprint fingerprint;
static const struct kl_val *params;
static size_t n_params;

static void compute_fingerprint(const char *sql) {
    size_t len = strlen(sql);
    char *copy = kl_arena_alloc(&arena, len + 1); /* the extracted values point into this copy */
    memcpy(copy, sql, len);
    struct kl_fingerprint_input in = {
        .stmt = kl_slice(copy, len), .prefix = KL_S("pre"), .params = params, .n_params = n_params, .arena = &arena};
    assert_int_equal(kl_sql__fingerprint(&in, &fingerprint, &err), KL_OK);
}

/* Asserts the statement's fingerprint, with parameter markers shown in angle brackets, and its extracted values,
 * separated by "|". */
static void expect_fingerprint(const char *sql, const char *want_key, const char *want_vals) {
    struct kl_buf b = {0};
    compute_fingerprint(sql);
    if (!fingerprint.usable) {
        fail_msg("not usable: %s", sql);
    }
    assert_memory_equal(fingerprint.key.ptr, "pre", 3);
    for (const char *p = fingerprint.key.ptr + 3, *end = fingerprint.key.ptr + fingerprint.key.len; p < end; p++) {
        if (*p == 1) {
            kl_buf_printf(&b, "<%c>", p[1]);
            if (p[1] == 'd') {
                p += 3;
            } else {
                p += p[1] == 'T' ? 2 : 1;
            }
        } else if (*p == 2) {
            kl_buf_printf(&b, "<=%d>", ((p[1] - 0x20) << 6 | (p[2] - 0x20)) + 1);
            p += 2;
        } else {
            kl_buf_putc(&b, *p);
        }
    }
    kl_buf_u8(&b, 0);
    assert_string_equal(b.data, want_key);
    kl_buf_clear(&b);
    for (size_t i = 0; i < fingerprint.n_vals; i++) {
        kl_buf_puts(&b, i ? "|" : "");
        kl_buf_puts(&b, fingerprint.vals[i].null ? "NULL" : "");
        kl_val_to_text(&fingerprint.vals[i], &b);
    }
    kl_buf_u8(&b, 0);
    assert_string_equal(b.data, want_vals);
    kl_buf_deinit(&b);
}

static void unusable(const char *sql) {
    compute_fingerprint(sql);
    if (fingerprint.usable) {
        fail_msg("usable: %s", sql);
    }
}

static void values(void **state) {
    expect_fingerprint(
        "SELECT  a FROM T\n WHERE b=1 AND c = 'it''s' -- x", "select a from t where b=<i>and c=<s>", "1|it's");
    expect_fingerprint("select A from t where B = 7 and C='y'", "select a from t where b=<i>and c=<s>", "7|y");
    expect_fingerprint(
        "select 1.5, 1e3, .25, 12345678901234567890", "select<d>,<d>,<d>,<d>", "1.5|1000|0.25|12345678901234567890");
    expect_fingerprint("select \"A b\", X'00ff'", "select \"A b\",<x>", "\\x00ff");
    expect_fingerprint("select null, true, false, -1", "select null,true,false,-<i>", "1");
    expect_fingerprint("select * from t limit 5 offset 2", "select*from t limit<i>offset<i>", "5|2");
    expect_fingerprint("select case when a then 'x' else 'y' end", "select case when a then<s>else<s>end", "x|y");
    expect_fingerprint("select a from t where b like 'x' escape '!' and c between 1 and 2",
        "select a from t where b like<s>escape<s>and c between<i>and<i>", "x|!|1|2");
    expect_fingerprint("select $$a$$, E'\\x41'", "select<s>,<s>", "a|A");
    expect_fingerprint("select a;", "select a", "");
}

/* Checks literals that must not become parameters, and statements that cannot be fingerprinted. */
static void preserved_literals(void **state) {
    expect_fingerprint(
        "select date '2026-01-01', interval '5 minutes' + a", "select date '2026-01-01',interval '5 minutes'+a", "");
    expect_fingerprint("select timestamp(3) '2026-01-01'", "select timestamp(<i>)'2026-01-01'",
        "3"); /* the parser rejects this fingerprint, so the statement is planned from its original text */
    expect_fingerprint("select a::varchar(20), cast(b as numeric(10, 2)), 5",
        "select a::varchar(20),cast(b as numeric(10,2)),<i>", "5");
    expect_fingerprint("select a from t order by 1, 2 desc limit 3", "select a from t order by 1,2 desc limit<i>", "3");
    expect_fingerprint("select a from t order by (1), f(b, 2), -1", "select a from t order by(1),f(b,<i>),-1", "2");
    expect_fingerprint("select a from t order by e <=> '[1]', (f || 'x'), 'y'",
        "select a from t order by e<=><s>,(f||<s>),'y'", "[1]|x");
    expect_fingerprint("select a + 1, count(*) from t where b = 2 group by a + 1 having count(*) > 3 order by 1 "
                       "limit 4",
        "select a+1,count(*)from t where b=<i>group by a+1 having count(*)>3 order by 1 limit<i>", "2|4");
    expect_fingerprint("select distinct a || 'x' from t where b in (1, 2)",
        "select distinct a||'x' from t where b in(<i>,<i>)", "1|2");
    expect_fingerprint("select t.order, 5 from t", "select t.order,<i>from t", "5");
    expect_fingerprint(
        "with x as (select 1) select * from x where a = 2", "with x as(select<i>)select*from x where a=<i>", "1|2");
    expect_fingerprint("select current_user(), current_user, now()", "select current_user,current_user,now()", "");
    expect_fingerprint("select a at time zone 'UTC'", "select a at time zone 'UTC'", "");
    expect_fingerprint("select 'a'\n'b'", "select<s>", "ab");
    unusable("select 'a' 'b'");
    unusable("select `a`");
    unusable("select E'\\xff'");
    unusable("select 1a");
    unusable("select 'a");
    unusable("select 1)");
    unusable("select date '\x01'");
    unusable("select 1; select 2");
    unusable("select 999999999999999999999999999999999999999");
}

/* Checks that the VALUES rows of an INSERT collapse into one row of the fingerprint only if they all have the same
 * structure. */
static void rows(void **state) {
    expect_fingerprint("INSERT INTO t (a, b) VALUES (1, 'x')", "insert into t(a,b)values(<o>,<o>)", "1|x");
    assert_int_equal(fingerprint.n_rows, 1);
    expect_fingerprint("INSERT INTO t (a, b) VALUES (1, 'x'), (-2, NULL) , ('3', true)",
        "insert into t(a,b)values(<o>,<o>)", "1|x|-2|NULL|3|true");
    assert_int_equal(fingerprint.n_rows, 3);
    assert_int_equal(fingerprint.n_values, 2);
    expect_fingerprint("INSERT INTO t VALUES (1, 'a'),(2,'it''s') /* , */ , -- (\n ( 3 , E'\\'' ) ;",
        "insert into t values(<o>,<o>)", "1|a|2|it's|3|'");
    expect_fingerprint("INSERT INTO t VALUES (1, 2), (3, 4), (5, 6 + 1)",
        "insert into t values(<i>,<i>),(<i>,<i>),(<i>,<i>+<i>)", "1|2|3|4|5|6|1");
    expect_fingerprint(
        "INSERT INTO t VALUES (1, 2), (3, 4), (5)", "insert into t values(<i>,<i>),(<i>,<i>),(<i>)", "1|2|3|4|5");
    expect_fingerprint(
        "INSERT INTO t VALUES (1 + 1, now()), (2 + 5, now());", "insert into t values(<i>+<i>,now())", "1|1|2|5");
    assert_int_equal(fingerprint.n_rows, 2);
    expect_fingerprint(
        "INSERT INTO t VALUES (1, DEFAULT), (2, 3)", "insert into t values(<i>,default),(<i>,<i>)", "1|2|3");
    assert_int_equal(fingerprint.n_rows, 0);
    expect_fingerprint("INSERT INTO t VALUES (1), (2) ON CONFLICT DO NOTHING",
        "insert into t values(<o>)on conflict do nothing", "1|2");
    assert_int_equal(fingerprint.n_rows, 2);
    /* Literals in the clauses after the VALUES list are repeated in the extracted values of every row. */
    expect_fingerprint("INSERT INTO t VALUES (1, 'a'), (2, 'b') ON CONFLICT (k) DO UPDATE SET v = t.v + 3 "
                       "RETURNING v || 'x'",
        "insert into t values(<o>,<o>)on conflict(k)do update set v=t.v+<i>returning v||<s>", "1|a|3|x|2|b|3|x");
    assert_int_equal(fingerprint.n_rows, 2);
    assert_int_equal(fingerprint.n_values, 4);
    expect_fingerprint("INSERT INTO t VALUES (1) RETURNING 5", "insert into t values(<o>)returning<i>", "1|5");
    assert_int_equal(fingerprint.n_values, 2);
    expect_fingerprint(
        "INSERT INTO t VALUES (DEFAULT), (DEFAULT) RETURNING 5", "insert into t values(default)returning<i>", "5|5");
    assert_int_equal(fingerprint.n_values, 1);
    /* A VALUES list that is part of a larger query keeps all its rows in the fingerprint. */
    expect_fingerprint(
        "INSERT INTO t SELECT 1 UNION VALUES (1), (2)", "insert into t select<i>union values(<i>),(<i>)", "1|1|2");
    assert_int_equal(fingerprint.n_rows, 0);
    expect_fingerprint("INSERT INTO t VALUES (1), (2) LIMIT 1", "insert into t values(<i>),(<i>)limit<i>", "1|2|1");
    assert_int_equal(fingerprint.n_rows, 0);
    expect_fingerprint("INSERT INTO t VALUES (1), (2) UNION ALL VALUES (3)",
        "insert into t values(<i>),(<i>)union all values(<i>)", "1|2|3");
    assert_int_equal(fingerprint.n_rows, 0);
    /* If repeating the literals that follow the VALUES list for every row would produce too many values, the statement
     * is not fingerprinted. */
    struct kl_buf many = {0};
    kl_buf_puts(&many, "INSERT INTO t VALUES (1)");
    for (int i = 0; i < 100000; i++) {
        kl_buf_puts(&many, ",(1)");
    }
    kl_buf_puts(&many, " RETURNING 1");
    kl_buf_u8(&many, 0);
    compute_fingerprint(many.data);
    assert_true(fingerprint.usable && fingerprint.n_values == 2 && fingerprint.n_vals == 200002);
    many.len--;
    for (int i = 0; i < 100; i++) {
        kl_buf_puts(&many, ",1");
    }
    kl_buf_u8(&many, 0);
    unusable(many.data);
    kl_buf_deinit(&many);
    struct kl_val param_values[] = {kl_val_int(KL_T_INT, 7), kl_val_int(KL_T_INT, 8)};
    params = param_values;
    n_params = 2;
    expect_fingerprint("INSERT INTO t VALUES ($1), ($2) ON CONFLICT (k) DO UPDATE SET v = $2, w = $2, x = $1",
        "insert into t values(<o>)on conflict(k)do update set v=<i>,w=<=2>,x=<i>", "7|8|7|8|8|7");
    assert_int_equal(fingerprint.n_values, 3);
    params = NULL;
    n_params = 0;
    expect_fingerprint("INSERT INTO t VALUES (date '2026-01-01', - 5, + 6)",
        "insert into t values(date '2026-01-01',<o>,<o>)", "-5|6");
    expect_fingerprint(
        "INSERT INTO t VALUES (-9223372036854775808)", "insert into t values(<o>)", "-9223372036854775808");
    assert_int_equal(fingerprint.vals[0].type, KL_T_BIGINT);
    expect_fingerprint("INSERT INTO t VALUES (1, (2), 'a' || 'b', ARRAY[1, 2])",
        "insert into t values(<o>,(<i>),<s>||<s>,array[<i>,<i>])", "1|2|a|b|1|2");
    expect_fingerprint("INSERT INTO t SELECT a FROM b WHERE c = 1", "insert into t select a from b where c=<i>", "1");
    /* the VALUES rows of invalid SQL must not be collapsed into one */
    expect_fingerprint("INSERT (5) VALUES (1), (2)", "insert(<i>)values(<i>),(<i>)", "5|1|2");
    assert_int_equal(fingerprint.n_rows, 0);
    unusable("INSERT INTO t VALUES (1), ");
    unusable("INSERT INTO t VALUES");
}

/* Checks that client parameters are merged with extracted literals, and that a missing parameter is an error. */
static void user_params(void **state) {
    struct kl_val p[] = {kl_val_int(KL_T_INT, 7), kl_val_text(KL_S("x")), kl_val_double(0.5), kl_val_bool(true),
        kl_val_null(KL_T_NULL), kl_val_int(KL_T_DATE, 1)};
    p[1].flags = KL_VAL_UNKNOWN;
    params = p;
    n_params = 6;
    expect_fingerprint("select 1, $2, $1, 'y', $2", "select<i>,<s>,<i>,<s>,<=2>", "1|x|7|y");
    expect_fingerprint("select $3, $4, $5, $6", "select<f>,<b>,<s>,<T>", "0.5|true|NULL|1970-01-02");
    expect_fingerprint("insert into t values ($1, $2), ($2, $1)", "insert into t values(<o>,<o>)", "7|x|x|7");
    expect_fingerprint("insert into t values ($1 + $1)", "insert into t values(<i>+<i>)", "7|7");
    expect_fingerprint("select a + $1 from t group by a + $1", "select a+<i>from t group by a+<=1>", "7");
    struct kl_fingerprint_input in = {
        .stmt = KL_S("select $7"), .prefix = KL_S(""), .params = params, .n_params = n_params, .arena = &arena};
    assert_int_equal(kl_sql__fingerprint(&in, &fingerprint, &err), KL_E_INVALID_PARAMETER);
    assert_string_equal(err.msg, "parameter $7 has no value (6 given)");
    in.stmt = KL_S("select $0");
    assert_int_equal(kl_sql__fingerprint(&in, &fingerprint, &err), KL_E_INVALID_PARAMETER);
    in.stmt = KL_S("select $99999999999999999999999");
    assert_int_equal(kl_sql__fingerprint(&in, &fingerprint, &err), KL_E_INVALID_PARAMETER);
    params = NULL;
    n_params = 0;
}

static void as_text(void **state) {
    char *text;
    struct kl_type *types;
    compute_fingerprint("select 1.5 , 'a' from t where b=2");
    assert_int_equal(kl_sql__fingerprint_text(&fingerprint, &arena, &text, &types, &err), KL_OK);
    assert_string_equal(text, "select $1 , $2 from t where b= $3 ");
    assert_int_equal(types[0].id, KL_T_DECIMAL);
    assert_int_equal(types[0].scale, 1);
    assert_int_equal(types[1].id, KL_T_NULL);
    assert_int_equal(types[2].id, KL_T_INT);
    assert_int_equal(kl_sql__plain_text(KL_S("SELECT `a``b`, /* ( */ CURRENT_USER ( ) , t.current_user() -- ` \n, '`'"),
                         &arena, &text, &err),
        KL_OK);
    assert_string_equal(text, "SELECT \"a`b\", /* ( */ CURRENT_USER     , t.current_user() -- ` \n, '`'");
}

/* Checks that 1,000 rows collapse into one fingerprint. */
static void many_rows(void **state) {
    struct kl_buf sql = {0};
    kl_buf_puts(&sql, "INSERT INTO chat.messages (id, role, content) VALUES ");
    for (int i = 0; i < 1000; i++) {
        kl_buf_printf(&sql, "%s(%d, 'user', 'message number %d')", i ? ", " : "", i, i);
    }
    struct kl_fingerprint_input in = {.stmt = kl_buf_view(&sql), .prefix = KL_S("x"), .arena = &arena};
    assert_int_equal(kl_sql__fingerprint(&in, &fingerprint, &err), KL_OK);
    assert_int_equal(fingerprint.n_rows, 1000);
    assert_int_equal(fingerprint.n_vals, 3000);
    kl_buf_deinit(&sql);
}

/* Asserts that the cache yields the result of a scan, with each of two prefixes. */
static void expect_same_as_scan(struct kl_fingerprint_cache *cache, const char *sql, const struct kl_val values[2]) {
    for (int i = 0; i < 2; i++) {
        const struct kl_fingerprint_input in = {.stmt = kl_slice_str(sql),
            .prefix = kl_slice_str(i == 0 ? "user" : "administrator"),
            .params = values,
            .n_params = 2,
            .arena = &arena};
        struct kl_fingerprint want, got;
        assert_int_equal(kl_sql__fingerprint(&in, &want, &err), KL_OK);
        assert_int_equal(kl_sql__cached_fingerprint(cache, &in, &got, &err), KL_OK);
        assert_int_equal(got.usable, want.usable);
        assert_true(kl_slice_eq(got.key, want.key));
        assert_int_equal(got.prefix_len, want.prefix_len);
        assert_int_equal(got.n_rows, want.n_rows);
        assert_int_equal(got.n_values, want.n_values);
        assert_int_equal(got.n_vals, want.n_vals);
        for (size_t k = 0; k < want.n_vals; k++) {
            assert_true(kl_val_same(&got.vals[k], &want.vals[k]) && got.vals[k].flags == want.vals[k].flags);
        }
    }
}

/* Runs statements with all pairs of values, so that an entry meets other types, role names and array lengths. */
static void cached(void **state) {
    static const char *const statements[] = {
        "SELECT 'it''s', $2, x'ff', 1.50 FROM t WHERE a = $1 AND b = $2 AND c = ANY ('{1,2,3}')",
        "SELECT * FROM t WHERE a = ANY ($1) AND b = $2",
        "SELECT * FROM t WHERE CURRENT_USER = $1 GROUP BY 1, $2",
        "INSERT INTO t VALUES ($1, NULL, 'a'), ($2, $1, -1) ON CONFLICT (a) DO UPDATE SET b = $2 + 1",
        "INSERT INTO t VALUES ($1 + 1), ($2 + 1)",
    };
    struct kl_val untyped = kl_val_text(KL_S("{1,2,3}"));
    untyped.flags = KL_VAL_UNKNOWN;
    const struct kl_val values[] = {kl_val_text(KL_S("ann")), kl_val_text(KL_S("authenticated")),
        kl_val_text(KL_S("{1}")), kl_val_text(KL_S("{1,2}")), kl_val_null(KL_T_TEXT), untyped, kl_val_null(KL_T_NULL),
        kl_val_int(KL_T_INT, 1), kl_val_int(KL_T_INT, 2), kl_val_int(KL_T_BIGINT, 1), kl_val_decimal(15, 1),
        kl_val_decimal(15, 2), kl_val_decimal((__int128)1 << 80, 2), kl_val_null(KL_T_EMBEDDING),
        kl_val_str(KL_T_EMBEDDING, KL_S("abcd"))};
    struct kl_fingerprint_cache *cache = kl_fingerprint_cache_new();
    for (size_t i = 0; i < KL_LEN(statements); i++) {
        uint64_t hits = kl_fingerprint_cache_hits(cache);
        for (size_t a = 0; a < KL_LEN(values); a++) {
            for (size_t b = 0; b < KL_LEN(values); b++) {
                expect_same_as_scan(cache, statements[i], (struct kl_val[]){values[a], values[b]});
            }
        }
        assert_int_equal(kl_fingerprint_cache_hits(cache) > hits, strstr(statements[i], "ANY ($1)") == NULL);
    }
    kl_fingerprint_cache_free(cache);
}

/* Checks that a repeated statement without parameters is not scanned again, and keeps its literals. */
static void cached_without_params(void **state) {
    struct kl_fingerprint_cache *cache = kl_fingerprint_cache_new();
    const struct kl_fingerprint_input in = {
        .stmt = KL_S("SELECT a FROM t WHERE b = 'it''s'"), .prefix = KL_S("user"), .arena = &arena};
    for (int i = 0; i < 10; i++) {
        struct kl_fingerprint got;
        assert_int_equal(kl_sql__cached_fingerprint(cache, &in, &got, &err), KL_OK);
        assert_true(got.n_vals == 1 && kl_slice_eq_str(kl_val_slice(&got.vals[0]), "it's"));
    }
    assert_int_equal(kl_fingerprint_cache_hits(cache), 8);
    kl_fingerprint_cache_free(cache);
}

static int setup(void **state) {
    kl_arena_init(&arena, 0);
    return 0;
}
static int teardown(void **state) {
    kl_arena_deinit(&arena);
    return 0;
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(values), cmocka_unit_test(preserved_literals),
        cmocka_unit_test(rows), cmocka_unit_test(user_params), cmocka_unit_test(as_text), cmocka_unit_test(many_rows),
        cmocka_unit_test(cached), cmocka_unit_test(cached_without_params)};
    return cmocka_run_group_tests(tests, setup, teardown);
}
