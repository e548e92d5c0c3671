/* Randomized tests of expression evaluation. Expression trees, including three-valued logic, are compared with a simple
 * model in C, LIKE with a naive recursive matcher, and decimal division with long division. */
#include "../seed.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "expr_text.h"
#include "sql/expr/node.h"
#include <time.h>

static uint64_t seed, state_;

static uint64_t rnd(uint64_t n) {
    state_ ^= state_ << 13;
    state_ ^= state_ >> 7;
    state_ ^= state_ << 17;
    return (state_ >> 11) % n;
}

/* ---- expression trees: integers and booleans with NULLs and errors ---- */

enum outcome { VALUE, IS_NULL, OVERFLOW, DIV_ZERO, EITHER_ERROR };
struct model {
    enum outcome out;
    int64_t v;
};
#define N_COLS 4
struct row {
    struct kl_val vals[N_COLS];
};

static int64_t interesting(void) {
    static const int64_t some[] = {
        0, 1, -1, 2, 3, 7, INT64_MAX, INT64_MIN, INT64_MAX - 1, 1000, -1000, INT32_MAX, INT32_MIN};
    return some[rnd(KL_LEN(some))];
}

/* Each generator builds a random expression and stores in *m the result that the model computes for it from row `r`. */
static struct kl_expr *gen_int(struct kl_expr_builder *b, const struct row *r, int depth, struct model *m);
static struct kl_expr *gen_bool(struct kl_expr_builder *b, const struct row *r, int depth, struct model *m);

/* Returns the error of whichever operand failed. If both failed with different errors, either error is acceptable,
 * because the evaluation order is unspecified. */
static struct model fail_either(struct model a, struct model b) {
    if (a.out > IS_NULL && b.out > IS_NULL && a.out != b.out) {
        return (struct model){EITHER_ERROR, 0};
    }
    return a.out > IS_NULL ? a : b;
}

/* Returns true if `e` is a NULL that does not depend on the row, while `other` does depend on it. A strict operator
 * then yields NULL without evaluating `other`. */
static bool folds_to_null(const struct kl_expr *e, struct model m, const struct kl_expr *other) {
    return m.out == IS_NULL && !(e->flags & KL_EXPR_ROW) && (other->flags & KL_EXPR_ROW);
}

/* Returns the expected result of a BIGINT arithmetic operator. Computes in 128 bits to detect overflow. */
static struct model model_arith(char op, struct model a, struct model b) {
    if (a.out > IS_NULL || b.out > IS_NULL) {
        return fail_either(a, b);
    }
    if (a.out == IS_NULL || b.out == IS_NULL) {
        return (struct model){IS_NULL, 0};
    }
    if ((op == '/' || op == '%') && b.v == 0) {
        return (struct model){DIV_ZERO, 0};
    }
    __int128 x = a.v, y = b.v;
    __int128 v;
    switch (op) {
    case '+':
        v = x + y;
        break;
    case '-':
        v = x - y;
        break;
    case '*':
        v = x * y;
        break;
    case '/':
        v = x / y;
        break;
    default:
        v = x % y;
        break;
    }
    return v < INT64_MIN || v > INT64_MAX ? (struct model){OVERFLOW, 0} : (struct model){VALUE, (int64_t)v};
}

static struct kl_expr *leaf_int(struct kl_expr_builder *b, const struct row *r, struct model *m) {
    struct kl_expr *e;
    if (rnd(2)) {
        unsigned slot = (unsigned)rnd(N_COLS);
        *m = (struct model){r->vals[slot].null ? IS_NULL : VALUE, r->vals[slot].null ? 0 : r->vals[slot].i};
        assert_int_equal(kl_expr_slot(b, slot, KL_TYPE(BIGINT), true, &e, NULL), KL_OK);
    } else {
        bool null = rnd(6) == 0;
        *m = (struct model){null ? IS_NULL : VALUE, null ? 0 : interesting()};
        assert_int_equal(kl_expr_const(b, null ? kl_val_null(KL_T_BIGINT) : kl_val_i64(m->v), &e, NULL), KL_OK);
    }
    return e;
}

static struct kl_expr *gen_case(struct kl_expr_builder *b, const struct row *r, int depth, struct model *m) {
    struct model c, x, y;
    struct kl_expr_when when;
    when.cond = gen_bool(b, r, depth - 1, &c);
    when.result = gen_int(b, r, depth - 1, &x);
    struct kl_expr *otherwise = gen_int(b, r, depth - 1, &y), *e;
    assert_int_equal(kl_expr_case(b, NULL, &when, 1, otherwise, 0, &e, NULL), KL_OK);
    if (c.out > IS_NULL) {
        *m = c;
    } else {
        *m = c.out == VALUE && c.v ? x : y;
    }
    return e;
}

/* Generates an integer expression: a leaf, a CASE, a COALESCE or an arithmetic operator. */
static struct kl_expr *gen_int(struct kl_expr_builder *b, const struct row *r, int depth, struct model *m) {
    if (depth == 0 || rnd(5) == 0) {
        return leaf_int(b, r, m);
    }
    if (rnd(6) == 0) {
        return gen_case(b, r, depth, m);
    }
    struct model x, y;
    struct kl_expr *l = gen_int(b, r, depth - 1, &x), *right = gen_int(b, r, depth - 1, &y), *e;
    if (rnd(8) == 0) {
        struct kl_expr *args[2] = {l, right};
        assert_int_equal(kl_expr_call(b, KL_S("coalesce"), args, 2, 0, &e, NULL), KL_OK);
        *m = x.out == IS_NULL ? y : x;
        return e;
    }
    char op = "+-*/%"[rnd(5)];
    assert_int_equal(kl_expr_op(b, kl_slice(&op, 1), l, right, 0, &e, NULL), KL_OK);
    *m = folds_to_null(l, x, right) || folds_to_null(right, y, l) ? (struct model){IS_NULL, 0} : model_arith(op, x, y);
    return e;
}

/* Returns the expected result of a comparison. `op` is an index into the operator list of gen_bool. */
static struct model model_cmp(int op, struct model a, struct model b) {
    if (a.out > IS_NULL || b.out > IS_NULL) {
        return fail_either(a, b);
    }
    if (a.out == IS_NULL || b.out == IS_NULL) {
        return (struct model){IS_NULL, 0};
    }
    const bool results[] = {a.v == b.v, a.v != b.v, a.v<b.v, a.v <= b.v, a.v> b.v, a.v >= b.v};
    return (struct model){VALUE, results[op]};
}

static struct model model_logic(bool is_or, struct model a, struct model b) {
    if (a.out > IS_NULL || (a.out == VALUE && (a.v != 0) == is_or)) {
        return a;
    }
    if (b.out > IS_NULL || (b.out == VALUE && (b.v != 0) == is_or)) {
        return b;
    }
    return a.out == IS_NULL || b.out == IS_NULL ? (struct model){IS_NULL, 0} : (struct model){VALUE, !is_or};
}

/* Generates a boolean expression: AND, OR, NOT or a comparison of integers. */
static struct kl_expr *gen_bool(struct kl_expr_builder *b, const struct row *r, int depth, struct model *m) {
    static const char *const ops[] = {"=", "<>", "<", "<=", ">", ">="};
    struct model x, y;
    struct kl_expr *e;
    if (depth > 0 && rnd(3) == 0) {
        struct kl_expr *args[2] = {gen_bool(b, r, depth - 1, &x), gen_bool(b, r, depth - 1, &y)};
        bool is_or = rnd(2);
        assert_int_equal(kl_expr_logic(b, is_or ? KL_EXPR_OR : KL_EXPR_AND, args, 2, 0, &e, NULL), KL_OK);
        *m = model_logic(is_or, x, y);
        return e;
    }
    if (depth > 0 && rnd(5) == 0) {
        struct kl_expr *arg = gen_bool(b, r, depth - 1, &x);
        assert_int_equal(kl_expr_logic(b, KL_EXPR_NOT, &arg, 1, 0, &e, NULL), KL_OK);
        *m = x.out == VALUE ? (struct model){VALUE, !x.v} : x;
        return e;
    }
    int d = depth > 0 ? depth - 1 : 0;
    struct kl_expr *l = gen_int(b, r, d, &x), *right = gen_int(b, r, d, &y);
    int op = (int)rnd(6);
    assert_int_equal(kl_expr_op(b, kl_slice_str(ops[op]), l, right, 0, &e, NULL), KL_OK);
    *m = folds_to_null(l, x, right) || folds_to_null(right, y, l) ? (struct model){IS_NULL, 0} : model_cmp(op, x, y);
    return e;
}

/* Checks that random expression trees produce the same value, NULL or error as the model. */
static void trees_agree_with_the_model(void **state) {
    struct kl_arena arena;
    kl_arena_init(&arena, 0);
    for (int round = 0; round < 20000; round++) {
        struct row r;
        for (int i = 0; i < N_COLS; i++) {
            r.vals[i] = rnd(4) == 0 ? kl_val_null(KL_T_BIGINT) : kl_val_i64(interesting());
        }
        struct kl_expr_builder b = {.arena = &arena};
        struct model m;
        bool boolean = rnd(2);
        struct kl_expr *e = boolean ? gen_bool(&b, &r, 4, &m) : gen_int(&b, &r, 4, &m);
        struct kl_eval ev = {.row = r.vals, .arena = &arena};
        struct kl_val v;
        struct kl_err err = {0};
        enum kl_rc rc = kl_expr_eval(e, &ev, &v, &err);
        enum outcome got = VALUE;
        int64_t value = 0;
        if (rc != KL_OK) {
            got = rc == KL_E_TYPE ? OVERFLOW : DIV_ZERO;
        } else if (v.null) {
            got = IS_NULL;
        } else {
            value = boolean ? v.b : v.i;
        }
        bool same = m.out == EITHER_ERROR ? got > IS_NULL : got == m.out;
        if (!same || (got == VALUE && value != m.v)) {
            struct kl_buf text = {0};
            kl_expr_print(e, &text);
            fail_msg("seed %llu round %d: %.*s returned %d %lld, expected %d %lld (%s)", (unsigned long long)seed,
                round, (int)text.len, text.data, got, (long long)value, m.out, (long long)m.v, err.msg);
        }
        kl_arena_reset(&arena);
    }
    kl_arena_deinit(&arena);
}

/* ---- LIKE ---- */

static bool naive_like(const char *t, const char *p) {
    if (*p == '\0') {
        return *t == '\0';
    }
    if (*p == '%') {
        return naive_like(t, p + 1) || (*t && naive_like(t + 1, p));
    }
    if (*p == '\\' && p[1]) {
        return *t == p[1] && naive_like(t + 1, p + 2);
    }
    return *t && (*p == '_' || *p == *t) && naive_like(t + 1, p + 1);
}

/* Compares LIKE with the naive matcher on random strings and patterns. */
static void like_agrees_with_naive_matcher(void **state) {
    for (int round = 0; round < 200000; round++) {
        char t[12] = "", p[10] = "";
        size_t nt = rnd(11), np = rnd(9);
        for (size_t i = 0; i < nt; i++) {
            t[i] = "ab%_\\"[rnd(rnd(4) ? 2 : 5)];
        }
        for (size_t i = 0; i < np; i++) {
            p[i] = "ab%_\\"[rnd(5)];
        }
        size_t slashes = 0;
        while (slashes < np && p[np - 1 - slashes] == '\\') {
            slashes++;
        }
        if (slashes % 2) { /* a pattern that ends with the escape character is an error */
            continue;
        }
        const struct kl_like like = {.pattern = kl_slice_str(p), .escape = KL_S("\\")};
        struct kl_eval ev = {0};
        bool got;
        assert_int_equal(kl_expr__like_match(&like, kl_slice_str(t), &ev, &got, NULL), KL_OK);
        if (got != naive_like(t, p)) {
            fail_msg("seed %llu: '%s' LIKE '%s' is %d", (unsigned long long)seed, t, p, got);
        }
    }
}

/* Checks that ILIKE equals LIKE on the lowercased operands, even if the two cases of a letter differ in byte length
 * (the Kelvin sign folds to "k"). */
static void ilike_agrees_with_like_in_lower_case(void **state) {
    static const char *const letters[][2] = {{"a", "a"}, {"A", "a"}, {"k", "k"}, {"K", "k"}, {"\u212a", "k"},
        {"\u00e9", "e"}, {"\u00c9", "e"}, {"%", "%"}, {"%", "%"}, {"_", "_"}};
    for (int round = 0; round < 100000; round++) {
        char text[2][48] = {"", ""}, pattern[2][48] = {"", ""};
        for (size_t i = rnd(14), n = rnd(6); i + n > 0; i > 0 ? i-- : n--) {
            const char *const *letter = letters[rnd(i > 0 ? 7 : KL_LEN(letters))];
            strcat(i > 0 ? text[0] : pattern[0], letter[0]);
            strcat(i > 0 ? text[1] : pattern[1], letter[1]);
        }
        const struct kl_like like = {.pattern = kl_slice_str(pattern[0]), .escape = KL_S("\\"), .fold = true};
        struct kl_eval ev = {0};
        bool got;
        assert_int_equal(kl_expr__like_match(&like, kl_slice_str(text[0]), &ev, &got, NULL), KL_OK);
        if (got != naive_like(text[1], pattern[1])) {
            fail_msg("seed %llu: '%s' ILIKE '%s' is %d", (unsigned long long)seed, text[0], pattern[0], got);
        }
    }
}

/* ---- decimals ---- */

static struct kl_dec random_dec(int max_digits) {
    struct kl_dec d = {0, (int)rnd(11)};
    for (int n = (int)rnd((uint64_t)max_digits) + 1; n > 0; n--) {
        d.v = d.v * 10 + (int)rnd(10);
    }
    d.v = rnd(2) ? -d.v : d.v;
    return d;
}

static __int128 scaled(struct kl_dec d, int scale) {
    for (; d.scale < scale; d.scale++) {
        d.v *= 10;
    }
    return d.v;
}

static void decimals_are_exact(void **state) {
    for (int round = 0; round < 100000; round++) {
        struct kl_dec a = random_dec(15), b = random_dec(15);
        int wide = KL_MAX(a.scale, b.scale);
        struct kl_val v;
        assert_int_equal(kl_expr__dec_add(a, b, &v, NULL), KL_OK);
        assert_true(kl_val_dec(&v) == scaled(a, wide) + scaled(b, wide) && v.scale == wide);
        assert_int_equal(kl_expr__dec_mul(a, b, &v, NULL), KL_OK);
        assert_true(kl_val_dec(&v) == a.v * b.v && v.scale == a.scale + b.scale);
        if (b.v != 0) {
            assert_int_equal(kl_expr__dec_mod(a, b, &v, NULL), KL_OK);
            assert_true(kl_val_dec(&v) == scaled(a, wide) % scaled(b, wide) && v.scale == wide);
        }
    }
}

/* Compares decimal division with digit-by-digit long division, rounded at the scale of the returned quotient. */
static void quotients_are_rounded_once(void **state) {
    for (int round = 0; round < 50000; round++) {
        struct kl_dec a = random_dec(12), b = random_dec(12);
        if (b.v == 0) {
            continue;
        }
        struct kl_val v;
        assert_int_equal(kl_expr__dec_quotient(a, b, KL_MAX(16, KL_MAX(a.scale, b.scale)), &v, NULL), KL_OK);
        unsigned __int128 n = (unsigned __int128)(a.v < 0 ? -a.v : a.v), d = (unsigned __int128)(b.v < 0 ? -b.v : b.v);
        unsigned __int128 q = n / d, rem = n % d;
        for (int digits = v.scale - a.scale + b.scale; digits > 0; digits--) {
            rem *= 10;
            q = q * 10 + rem / d;
            rem %= d;
        }
        q += rem * 2 >= d;
        __int128 want = (a.v < 0) != (b.v < 0) ? -(__int128)q : (__int128)q;
        if (kl_val_dec(&v) != want) {
            fail_msg("seed %llu: incorrect quotient", (unsigned long long)seed);
        }
    }
}

/* Checks that a result with more than 38 digits loses fractional digits, and fails if its integer part does not fit. */
static void wide_decimals_shrink_or_fail(void **state) {
    __int128 most = 0;
    for (int i = 0; i < 38; i++) {
        most = most * 10 + 9;
    }
    struct kl_val v;
    assert_int_equal(kl_expr__dec_add((struct kl_dec){most, 0}, (struct kl_dec){1, 0}, &v, NULL), KL_E_TYPE);
    assert_int_equal(kl_expr__dec_add((struct kl_dec){most, 0}, (struct kl_dec){-1, 0}, &v, NULL), KL_OK);
    assert_true(kl_val_dec(&v) == most - 1);
    assert_int_equal(kl_expr__dec_add((struct kl_dec){most, 0}, (struct kl_dec){4, 1}, &v, NULL), KL_OK);
    assert_true(kl_val_dec(&v) == most && v.scale == 0);
    assert_int_equal(kl_expr__dec_add((struct kl_dec){most, 0}, (struct kl_dec){5, 1}, &v, NULL), KL_E_TYPE);
    assert_int_equal(kl_expr__dec_mul((struct kl_dec){most, 0}, (struct kl_dec){10, 0}, &v, NULL), KL_E_TYPE);
    assert_int_equal(kl_expr__dec_mul((struct kl_dec){most, 38}, (struct kl_dec){most, 38}, &v, NULL), KL_OK);
    assert_int_equal(kl_expr__dec_quotient((struct kl_dec){most, 0}, (struct kl_dec){1, 1}, 16, &v, NULL), KL_E_TYPE);
    assert_int_equal(kl_expr__dec_quotient((struct kl_dec){1, 0}, (struct kl_dec){most, 0}, 16, &v, NULL), KL_OK);
    assert_int_equal(kl_expr__dec_mod((struct kl_dec){most, 38}, (struct kl_dec){most, 0}, &v, NULL), KL_OK);
    assert_true(kl_val_dec(&v) == most);
    assert_int_equal(kl_expr__dec_mod((struct kl_dec){most, 0}, (struct kl_dec){7, 38}, &v, NULL), KL_OK);
}

/* ---- integer boundary values ---- */

/* Checks every arithmetic operator on the boundary values of SMALLINT, INT and BIGINT against the model. */
static void integers_overflow_at_their_type(void **state) {
    static const uint8_t types[] = {KL_T_SMALLINT, KL_T_INT, KL_T_BIGINT};
    static const int64_t low[] = {INT16_MIN, INT32_MIN, INT64_MIN}, high[] = {INT16_MAX, INT32_MAX, INT64_MAX};
    static const enum kl_expr_opcode ops[] = {KL_OP_ADD, KL_OP_SUB, KL_OP_MUL, KL_OP_DIV, KL_OP_MOD};
    for (size_t t = 0; t < 3; t++) {
        int64_t edge[] = {low[t], low[t] + 1, -2, -1, 0, 1, 2, high[t] - 1, high[t]};
        for (size_t i = 0; i < KL_LEN(edge) * KL_LEN(edge) * KL_LEN(ops); i++) {
            int64_t a = edge[i % 9], b = edge[i / 9 % 9];
            enum kl_expr_opcode op = ops[i / 81];
            struct model m = model_arith(
                "?+-*/%" [op], (struct model) { VALUE, a }, (struct model){VALUE, b});
            bool over = m.out == OVERFLOW || (m.out == VALUE && (m.v < low[t] || m.v > high[t]));
            struct kl_val v;
            enum kl_rc rc = kl_expr__int_op(types[t], op, a, b, &v, NULL);
            if (over) {
                assert_int_equal(rc, KL_E_TYPE);
            } else {
                assert_int_equal(rc, m.out == DIV_ZERO ? KL_E_EXEC : KL_OK);
            }
            assert_true(rc != KL_OK || (v.i == m.v && v.type == types[t]));
        }
    }
}

/* Checks that matching stays correct when patterns are evicted from the regex cache, and that the complexity limit
 * rejects huge patterns but accepts realistic ones. */
static void regex_cache_and_complexity_limit(void **state) {
    struct kl_arena arena;
    struct kl_buf out = {0};
    kl_arena_init(&arena, 0);
    for (int round = 0; round < 3; round++) {
        for (int i = 0; i < 40; i++) { /* more patterns than the cache holds */
            struct kl_eval ev = {.arena = &arena};
            char text[64];
            uint8_t type;
            snprintf(text, sizeof(text), "'x%dy' ~ '^x%dy$'", i, i);
            text_of(text, AS_PARAM, &ev, &out, &type);
            assert_string_equal(out.data, "true");
        }
    }
    struct kl_eval ev = {.arena = &arena};
    uint8_t type;
    static const char *const large[] = {"'a' ~ '((a{100}){100}){100}'", "'a' ~ '(((a{255}){255}){255})'"};
    for (size_t i = 0; i < KL_LEN(large); i++) {
        text_of(large[i], AS_SLOT, &ev, &out, &type);
        assert_string_equal(out.data, "ERROR: invalid regular expression: regular expression is too complex");
    }
    static const char *const fine[] = {"'a@b.example' ~ '^[a-z0-9._%+-]{1,64}@([a-z0-9-]{1,63}[.]){1,8}[a-z]{2,63}$'",
        "'fe80:0:0:0:0:0:0:1' ~ '^([0-9a-f]{1,4}:){7}[0-9a-f]{1,4}$'"};
    for (size_t i = 0; i < KL_LEN(fine); i++) {
        text_of(fine[i], AS_SLOT, &ev, &out, &type);
        assert_string_equal(out.data, "true");
    }
    kl_buf_deinit(&out);
    kl_arena_deinit(&arena);
}

int main(void) {
    seed = unit_seed();
    state_ = seed * 2654435761u + 88172645463325252ull;
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(trees_agree_with_the_model),
        cmocka_unit_test(like_agrees_with_naive_matcher),
        cmocka_unit_test(ilike_agrees_with_like_in_lower_case),
        cmocka_unit_test(decimals_are_exact),
        cmocka_unit_test(quotients_are_rounded_once),
        cmocka_unit_test(wide_decimals_shrink_or_fail),
        cmocka_unit_test(integers_overflow_at_their_type),
        cmocka_unit_test(regex_cache_and_complexity_limit),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
