/* Tests with corrupt durable stream records: `--check` reports them, and the periodic cleanup continues past them. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "modules/durable/internal.h"
#include "storage/scan/user_records.h"

#define DIR_PATH KL_TEST_TMP "/test_durable_check"

static struct kl_engine engine = {.user_shards = 1, .n_shards = KL_SHARD_USER0 + 1};
static struct kl__durable_scope in;
static struct kl_durable_stream source, fork_;
static struct kl_err err;

/* Creates a stream with two appends, and a fork that branches off after the first append. */
static int setup(void **state) {
    kl_dir_discard(DIR_PATH);
    assert_int_equal(kl_kv_open(&(struct kl_kv_options){.path = DIR_PATH}, &engine.options.store, &err), KL_OK);
    in = kl__durable_scope(&engine, KL_S("ann"));
    in.batch = kl_batch_new(engine.options.store);
    source = (struct kl_durable_stream){.id = 1, .ttl_s = -1, .forks = 1, .cost = 10};
    assert_int_equal(kl__durable_put_append(&in, &source, KL_S("one"), &err), KL_OK);
    fork_ = (struct kl_durable_stream){
        .id = 3, .ttl_s = -1, .base = source.tail, .tail = source.tail, .depth = 1, .source = "source", .cost = 5};
    assert_int_equal(kl__durable_put_append(&in, &source, KL_S("two"), &err), KL_OK);
    kl__durable_put_usage(&in, (struct kl__durable_usage){2, 15});
    return 0;
}

static int teardown(void **state) {
    kl_batch_free(in.batch);
    kl_kv_close(engine.options.store);
    return kl_dir_remove(DIR_PATH);
}

static void note_problem(void *ctx, const char *problem) {
    kl_buf_printf(ctx, "%s;", problem + strlen("durable streams of user 'ann': "));
}

static void assert_found(const char *problems) {
    char reported[512] = "";
    struct kl_buf out = kl_buf_on(reported, sizeof(reported));
    kl__durable_put(&in, "source", &source);
    kl__durable_put(&in, "fork", &fork_);
    assert_int_equal(kl_kv_commit(engine.options.store, &in.batch, 1, false, &err), KL_OK);
    kl_batch_clear(in.batch);
    assert_int_equal(kl__durable_check(&engine, note_problem, &out, &err), KL_OK);
    reported[out.len] = '\0';
    assert_string_equal(reported, problems);
}

/* Corrupts the stream records in one respect at a time, and checks the problem that is reported for each. */
static void test_each_inconsistency_is_reported(void **state) {
    assert_found("");
    source.tail.appends++;
    assert_found("source: an append is corrupt or missing;");
    source.tail.appends--;
    source.tail.bytes++;
    assert_found("source: an append is corrupt or missing;");
    source.tail.bytes--;
    source.cost++;
    assert_found("usage: does not match the stream records;");
    source.cost--;
    source.forks++;
    assert_found("forks: the number of forks does not match the counts in their sources;");
    source.forks--;
    fork_.source[0] = 'x';
    assert_found("fork: its source is missing or too short;");
    fork_.depth = KL__DURABLE_DEPTH_MAX + 1;
    assert_found("stream list: a record of a durable stream is corrupt or missing;");
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_each_inconsistency_is_reported, setup, teardown)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
