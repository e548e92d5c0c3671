/* Helpers for the tests of src/types: parsing and printing values, and a seeded random number generator. */
#ifndef KL_TEST_TYPES_SUPPORT_H
#define KL_TEST_TYPES_SUPPORT_H

#include "../seed.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <cmocka.h>

#include "types/types.h"

static struct kl_arena arena;
static struct kl_err last_err;
static uint64_t seed;

/* Returns the next number of a splitmix64 sequence. */
__attribute__((unused)) static uint64_t rnd(void) {
    seed += UINT64_C(0x9e3779b97f4a7c15);
    uint64_t z = seed;
    z = (z ^ (z >> 30)) * UINT64_C(0xbf58476d1ce4e5b9);
    z = (z ^ (z >> 27)) * UINT64_C(0x94d049bb133111eb);
    return z ^ (z >> 31);
}

/* Returns a random number in [0, n). */
__attribute__((unused)) static uint64_t below(uint64_t n) { return rnd() % n; }

/* Seeds the generator with the seed of this test run. Set KL_IT_SEED to repeat a run. */
__attribute__((unused)) static void seed_init(void) { seed = unit_seed(); }

/* Initializes the shared arena before a group of tests. */
__attribute__((unused)) static int setup(void **state) {
    kl_arena_init(&arena, 0);
    return 0;
}

/* Frees the shared arena after a group of tests. */
__attribute__((unused)) static int teardown(void **state) {
    kl_arena_deinit(&arena);
    return 0;
}

/* Parses `text` as type `t` into the shared arena, or fails the test. */
__attribute__((unused)) static struct kl_val parse(struct kl_type t, const char *text) {
    struct kl_val v;
    if (kl_val_parse(t, kl_slice_str(text), &arena, &v, &last_err) != KL_OK) {
        fail_msg("'%s': %s", text, last_err.msg);
    }
    return v;
}

/* Asserts that parsing `text` as type `t` fails with `rc` and exactly `message`. */
__attribute__((unused)) static void refused(struct kl_type t, const char *text, enum kl_rc rc, const char *message) {
    struct kl_val v = {.type = 99};
    last_err.msg[0] = 0;
    enum kl_rc got = kl_val_parse(t, kl_slice_str(text), &arena, &v, &last_err);
    if (got != rc) {
        fail_msg("'%s': rc %d, wanted %d (%s)", text, got, rc, last_err.msg);
    }
    assert_int_equal(v.type, 99); /* the output must not be written on failure */
    assert_string_equal(last_err.msg, message);
}

/* Returns the output of `print` for `v` as a NUL-terminated string in the shared arena. */
__attribute__((unused)) static const char *printed(
    void (*print)(const struct kl_val *, struct kl_buf *), const struct kl_val *v) {
    struct kl_buf b;
    kl_buf_init(&b, 0);
    print(v, &b);
    assert_false(b.failed);
    const char *s = kl_arena_dup(&arena, kl_slice(b.len ? b.data : "", b.len)).ptr;
    kl_buf_deinit(&b);
    return s;
}

#define TEXT_OF(v) printed(kl_val_to_text, (v))
#define JSON_OF(v) printed(kl_val_to_json, (v))
#define SQL_OF(v) printed(kl_val_to_sql, (v))

/* Asserts that `text` parses as type `t` and then prints as `want`. */
__attribute__((unused)) static void reads(struct kl_type t, const char *text, const char *want) {
    struct kl_val v = parse(t, text);
    assert_int_equal(v.type, t.id);
    assert_false(v.null);
    assert_string_equal(TEXT_OF(&v), want);
}

/* Returns the type DECIMAL(precision, scale). */
__attribute__((unused)) static struct kl_type dec(uint8_t precision, uint8_t scale) {
    return (struct kl_type){.id = KL_T_DECIMAL, .precision = precision, .scale = scale};
}

/* Returns the type EMBEDDING(dim). */
__attribute__((unused)) static struct kl_type emb(uint16_t dim) {
    return (struct kl_type){.id = KL_T_EMBEDDING, .dim = dim};
}

#endif
