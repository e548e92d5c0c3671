/* Tests requests with an idempotency key: with several writer threads, and after the key expires a day later.
 * Also tests the removal of other records that are no longer needed. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "harness.h"
#include "request/idempotency.h"
#include "request/response_packing.h"
#include "storage/writer/due/due.h"

#include <unistd.h>

#define DAY_US ((int64_t)24 * 3600 * 1000000)

static struct harness H;
static _Atomic int64_t ahead_us;

static int64_t wall_us(void *ctx) {
    struct timespec t;
    (void)ctx;
    clock_gettime(CLOCK_REALTIME, &t);
    return (int64_t)t.tv_sec * 1000000 + t.tv_nsec / 1000 + ahead_us;
}

static int64_t mono_ns(void *ctx) {
    struct timespec t;
    (void)ctx;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (int64_t)t.tv_sec * 1000000000 + t.tv_nsec;
}

static int setup(void **state) {
    static const struct kl_clock_ops ops = {wall_us, mono_ns, NULL};
    struct kl_err err;
    (void)state;
    ahead_us = 0;
    kl_clock_set_ops(&ops);
    H = (struct harness){.writers = 3};
    h_make_dir(&H, "once");
    return h_open(&H, &err) == KL_OK ? 0 : -1;
}

static int teardown(void **state) {
    (void)state;
    h_close(&H);
    kl_dir_discard(H.dir);
    kl_clock_set_ops(NULL);
    return 0;
}

static struct answer A;
static void run(const char *user, const char *key, const char *sql, const char *expect, bool repeated) {
    H.idempotency_key = key;
    h_exec(&H, user, KL_ROLE_DBA, sql, &A);
    H.idempotency_key = NULL;
    if (A.rc != KL_OK || strcmp(A.text, expect) != 0 || A.repeated != repeated) {
        fail_msg("%s, key %s: %s\n%s%s", sql, key, A.err, A.text, A.repeated ? "repeated" : "");
    }
}

static size_t count_records_with(struct kl_slice prefix) {
    struct kl_iter *it = kl_iter_new(H.store, &(struct kl_iter_options){.cf = KL_CF_DEAD, .prefix = prefix});
    size_t n = 0;
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        n++;
    }
    kl_iter_free(it);
    return n;
}

static size_t count_records(void) { return count_records_with(KL_SLICE_NONE); }

/* Checks that the records of writes to a SHARED table are in the shared shard, and that they expire there. */
static void several_writers(void **state) {
    static const char *const users[] = {"ann", "bob", "cid", "dan", "eve", "fay"};
    char expect[32];
    (void)state;
    run("root", NULL, "CREATE NAMESPACE o", "Namespace 'o' created successfully\n", false);
    run("root", NULL, "CREATE SHARED TABLE o.t (id INT)", "shared table o.t created successfully\n", false);
    for (size_t i = 0; i < KL_LEN(users); i++) {
        run(users[i], "k", "INSERT INTO o.t VALUES (1)", "Inserted 1 row(s)\n", false);
        run(users[i], "k", "INSERT INTO o.t VALUES (1)", "Inserted 1 row(s)\n", true);
        snprintf(expect, sizeof(expect), "%zu\n", i + 1);
        run(users[i], NULL, "SELECT count(*) FROM o.t", expect, false);
    }
    const char shared_shard[] = {0, KL_SHARD_SHARED, KL_SCOPE_USER};
    assert_int_equal(count_records_with(kl_slice(shared_shard, sizeof(shared_shard))), KL_LEN(users));
    assert_int_equal(count_records(), KL_LEN(users));
    ahead_us = 2 * DAY_US;
    kl__due_run_all(H.engine);
    assert_int_equal(count_records(), 0);
}

static size_t packed_bytes(struct kl_slice text) {
    kl_auto_buf packed = {0}, unpacked = {0};
    kl__response_pack(text, &packed);
    kl__response_unpack(kl_buf_view(&packed), &unpacked);
    assert_true(kl_slice_eq(kl_buf_view(&unpacked), text));
    return packed.len;
}

/* Checks that packing shortens the descriptions of columns, and preserves every prefix and every pair of bytes. */
static void responses_are_packed(void **state) {
    const struct kl_slice text = KL_S("{\"schema\":[{\"name\":\"id\",\"data_type\":\"BigInt\",\"index\":0,\"flags\":["
                                      "\"pk\",\"nn\"]}],\"rows\":[[\"7\"]],\"row_count\":1,\"as_user\":\"ann\"}");
    assert_int_equal(packed_bytes(text), 18);
    for (size_t n = 1; n < text.len; n++) {
        packed_bytes(kl_slice_head(text, n));
    }
    for (unsigned pair = 0; pair <= UINT16_MAX; pair++) {
        packed_bytes(kl_slice((const uint8_t[]){(uint8_t)(pair >> 8), (uint8_t)pair}, 2));
    }
}

static void run_large(const char *key, bool repeated) {
    H.idempotency_key = key;
    h_exec(&H, "ann", KL_ROLE_DBA, "INSERT INTO o.t VALUES (1) RETURNING id, repeat('x', 60000)", &A);
    H.idempotency_key = NULL;
    assert_int_equal(A.rc, KL_OK);
    assert_int_equal(A.repeated, repeated);
}

/* Checks that an idempotency key expires after a day, and that the sweep deletes only the expired records. */
static void keys_expire_after_a_day(void **state) {
    char key[16];
    (void)state;
    run("root", NULL, "CREATE NAMESPACE o", "Namespace 'o' created successfully\n", false);
    run("root", NULL, "CREATE USER TABLE o.t (id INT)", "user table o.t created successfully\n", false);
    for (int i = 0; i < 600; i++) { /* more records than the sweep deletes in one batch */
        snprintf(key, sizeof(key), "%d", i);
        run(i % 50 > 0 ? "ann" : "bob", key, "INSERT INTO o.t VALUES (1)", "Inserted 1 row(s)\n", false);
    }
    run_large("large", false);
    run_large("large", true);
    ahead_us = DAY_US / 2;
    run("ann", "later", "INSERT INTO o.t VALUES (1)", "Inserted 1 row(s)\n", false);
    kl__due_run_all(H.engine);
    assert_int_equal(count_records(), 602);
    ahead_us = DAY_US + 1000000;
    /* the key has expired, so the statement runs again */
    run("ann", "1", "INSERT INTO o.t VALUES (1)", "Inserted 1 row(s)\n", false);
    run("ann", "1", "INSERT INTO o.t VALUES (1)", "Inserted 1 row(s)\n", true);
    ahead_us += DAY_US / 10; /* due times are rounded up */
    kl__due_run_all(H.engine);
    assert_int_equal(count_records(), 2);
    run("ann", "later", "INSERT INTO o.t VALUES (1)", "Inserted 1 row(s)\n", true);
}

static enum kl_rc use_token(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct kl_token_claims claims = {.id = "0123456789abcdef0123456789abcdef",
        .session = "fedcba9876543210fedcba9876543210",
        .expires_s = (kl_clock_wall_us() + DAY_US) / KL_US_PER_SEC};
    int64_t used_s;
    return kl_refresh_use(H.tokens, s->batch, &claims, &used_s, &c->err);
}

/* Checks that the due list purges a used refresh token, but not while the token could still be accepted. */
static void used_tokens_are_purged(void **state) {
    const char prefix[] = {KL_META_USED_TOKEN};
    const struct kl_iter_options used = {.cf = KL_CF_META, .prefix = kl_slice(prefix, sizeof(prefix))};
    struct kl__awaited use = {0};
    struct kl_err err = {0};
    kl__awaited_init(&use, H.engine, KL_SHARD_META, use_token);
    assert_int_equal(kl__awaited_end(&use, kl__cmd_post(&use.cmd), &err), KL_OK);
    ahead_us = DAY_US;
    kl__due_run_all(H.engine);
    assert_int_equal(kl_kv_has(H.store, &used, &err), KL_OK);
    ahead_us += DAY_US / 24;
    kl__due_run_all(H.engine);
    assert_int_equal(kl_kv_has(H.store, &used, &err), KL_E_NOT_FOUND);
}

#define CASE(f) cmocka_unit_test_setup_teardown(f, setup, teardown)
int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(responses_are_packed), CASE(several_writers),
        CASE(keys_expire_after_a_day), CASE(used_tokens_are_purged)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
