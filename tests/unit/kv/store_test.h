/* Helpers for the store tests: a seeded random number generator, random values of every column type, and temporary
 * stores. */
#ifndef STORE_TEST_H
#define STORE_TEST_H

#include "../seed.h"
#include "kv/kv.h"
#include "os/os.h"
#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include <cmocka.h>

#define assert_ok(expr) assert_int_equal((expr), KL_OK)

static uint64_t test_seed;

/* Returns the next number of a splitmix64 sequence. Set KL_IT_SEED to repeat a run. */
static inline uint64_t rnd(void) {
    uint64_t z = (test_seed += 0x9e3779b97f4a7c15ull);
    z = (z ^ (z >> 30)) * 0xbf58476d1ce4e5b9ull;
    z = (z ^ (z >> 27)) * 0x94d049bb133111ebull;
    return z ^ (z >> 31);
}

/* Returns a random number in [0, bound). */
static inline uint64_t below(uint64_t bound) { return rnd() % bound; }

/* Seeds the generator with the seed of this test run. */
static inline void seed_from_env(void) { test_seed = unit_seed(); }

/* Returns a random integer. One third of the results are boundary values. */
static inline int64_t random_i64(void) {
    static const int64_t edges[] = {0, 1, -1, 127, -128, 255, 256, INT16_MIN, INT16_MAX, INT32_MIN, INT32_MAX,
        INT64_MIN, INT64_MAX, INT64_MIN + 1, INT64_MAX - 1};
    return below(3) == 0 ? edges[below(KL_LEN(edges))] : (int64_t)(rnd() >> below(64));
}

/* Returns a random double, which is often a special value such as NaN, infinity or negative zero. */
static inline double random_double(void) {
    static const double edges[] = {
        0.0, -0.0, 1.0, -1.0, INFINITY, -INFINITY, NAN, -NAN, 5e-324, -5e-324, 1.7976931348623157e308, 1e-10, 1.5};
    if (below(3) == 0) {
        return edges[below(KL_LEN(edges))];
    }
    uint64_t bits = rnd();
    double d;
    memcpy(&d, &bits, sizeof(d));
    return below(2) ? d : (double)(int64_t)below(2000) / 8 - 125;
}

/* Returns up to `max` random bytes, allocated in `a`. Half of the results use only five byte values, including 0x00 and
 * 0xff, so that collisions and escapes are frequent. */
static inline struct kl_slice random_bytes(struct kl_arena *a, size_t max) {
    size_t n = below(max + 1);
    char *p = kl_arena_alloc(a, n + 1);
    bool wild = below(2);
    for (size_t i = 0; i < n; i++) {
        p[i] = wild ? (char)rnd() : "\0\xff\1ab"[below(5)];
    }
    return kl_slice(p, n);
}

/* Returns a random non-NULL value of type `t`, allocated in `a`. Variable-length values have at most `max_len`
 * bytes. */
static inline struct kl_val random_value(struct kl_type t, struct kl_arena *a, size_t max_len) {
    switch (t.id) {
    case KL_T_BOOLEAN:
        return kl_val_bool(below(2));
    case KL_T_SMALLINT:
        return kl_val_int(t.id, (int16_t)random_i64());
    case KL_T_INT:
    case KL_T_DATE:
        return kl_val_int(t.id, (int32_t)random_i64());
    case KL_T_FLOAT:
        return (struct kl_val){.type = t.id, .d = (double)(float)random_double()};
    case KL_T_DOUBLE:
        return kl_val_double(random_double());
    case KL_T_DECIMAL:
        return kl_val_decimal((__int128)random_i64() * (int64_t)(1ull << below(50)) + random_i64(), t.scale);
    case KL_T_UUID:
    case KL_T_EMBEDDING: {
        uint32_t n = t.id == KL_T_UUID ? 16 : 4u * t.dim;
        char *p = kl_arena_alloc(a, n);
        for (uint32_t i = 0; i < n; i++) {
            p[i] = (char)(below(4) ? rnd() : 0);
        }
        return kl_val_str(t.id, kl_slice(p, n));
    }
    case KL_T_TEXT:
    case KL_T_JSON:
    case KL_T_BYTES:
    case KL_T_FILE:
        return kl_val_str(t.id, random_bytes(a, max_len));
    default:
        return kl_val_int(t.id, random_i64());
    }
}

/* Returns a directory path below KL_TEST_TMP that is unique to `name` and this process, after removing anything that
 * exists there. The next call overwrites the returned string. */
static inline const char *clean_test_dir(const char *name) {
    static char path[512];
    snprintf(path, sizeof(path), "%s/store-%s-%d", KL_TEST_TMP, name, (int)getpid());
    kl_dir_discard(path);
    return path;
}

/* Opens the store at `path`, or fails the test. The caller closes the store. */
static inline struct kl_kv *open_store(const char *path) {
    struct kl_kv_options options = {.path = path, .write_buffer_bytes = 8 << 20};
    struct kl_kv *s = NULL;
    struct kl_err err = {0};
    if (kl_kv_open(&options, &s, &err) != KL_OK) {
        fail_msg("%s", err.msg);
    }
    return s;
}

/* Commits the batch without syncing and clears it. Fails the test on error. */
static inline void commit_one(struct kl_kv *s, struct kl_batch *b) {
    struct kl_err err = {0};
    if (kl_kv_commit(s, &b, 1, false, &err) != KL_OK) {
        fail_msg("%s", err.msg);
    }
    kl_batch_clear(b);
}

/* Commits a synced batch that deletes the keys in [from, to), and also the key `last` unless it is empty. */
static inline enum kl_rc remove_range(struct kl_kv *s, enum kl_cf cf, struct kl_slice from, struct kl_slice to,
    struct kl_slice last, struct kl_err *err) {
    struct kl_batch *b = kl_batch_new(s);
    kl_batch_del_range(b, cf, from, to);
    if (last.len > 0) {
        kl_batch_del(b, cf, last);
    }
    enum kl_rc rc = kl_kv_commit(s, &b, 1, true, err);
    kl_batch_free(b);
    return rc;
}

#endif
