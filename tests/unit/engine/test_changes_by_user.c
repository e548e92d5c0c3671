/* Tests the per-user index of changes to SHARED tables, including change records that predate the index. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include "harness.h"
#include "storage/history/internal.h"
#include "storage/scan/user_records.h"

#include <string.h>
#include <cmocka.h>

static struct harness h;
static struct answer a;

static const char *run(const char *user, const char *sql) {
    h_exec(&h, user, strcmp(user, "root") == 0 ? KL_ROLE_SYSTEM : KL_ROLE_USER, sql, &a);
    assert_string_equal(a.rc == KL_OK ? "" : a.err, "");
    return a.text;
}

static int setup(void **state) {
    struct kl_err err;
    h_make_dir(&h, "changes-by-user");
    return h_open(&h, &err) != KL_OK;
}

static int teardown(void **state) {
    h_close(&h);
    return kl_dir_remove(h.dir) != KL_OK;
}

static void write_changes(const char *user, int n) {
    for (int i = 0; i < n; i++) {
        run(user, "INSERT INTO cards VALUES (1)");
    }
}

/* Deletes the per-user index, so that the change records are like those that a restore has just written. */
static void delete_index(void) {
    struct kl_key from, to;
    struct kl_batch *batch = kl_batch_new(h.store);
    kl__indexed_key(&from);
    kl_key_pk(&to, &KL__SHARED_SCOPE, KL_CHANGES_BY_USER_ID, KL_S("\xff"));
    kl_batch_del_range(batch, KL_CF_DEAD, kl_key_view(&from), kl_key_view(&to));
    assert_int_equal(kl_kv_commit(h.store, &batch, 1, false, NULL), KL_OK);
    kl_batch_free(batch);
}

/* Returns how many change records of SHARED tables are read to list the user's changes. */
static int count_read(const char *user) {
    const struct kl_session session = {.user = kl_slice_str(user), .role = KL_ROLE_USER};
    struct kl_cat *cat = kl_catalog_acquire(h.engine->options.catalog);
    struct kl__history_reader r = {.engine = h.engine, .cat = cat, .scope = KL__SHARED_SCOPE, .viewer = &session};
    struct kl__change_record c = {0};
    struct kl_arena arena;
    struct kl_err err;
    int n = 0;
    kl_arena_init(&arena, (size_t)1 << 20);
    while (kl__change_next(&r, c.id, &arena, &c, &err) == KL_OK) {
        n++;
    }
    kl_arena_deinit(&arena);
    kl__history_reader_deinit(&r);
    kl_cat_release(cat);
    return n;
}

/* Checks that once the change records that predate the per-user index have been indexed, listing a user's changes reads
 * only that user's records. */
static void reads_only_own_changes(void **state) {
    struct kl_err err;
    run("root", "CREATE TABLE cards (n INT) WITH (HISTORY = '1 day'); CREATE POLICY p ON cards USING (TRUE)");
    write_changes("ann", 2);
    write_changes("anna", 5);
    delete_index();
    assert_int_equal(count_read("ann"), 7);
    write_changes("anna", 20);
    write_changes("ann", 1);
    assert_in_range(count_read("ann"), 3, 8); /* the background sweep may already have indexed the older records */
    assert_non_null(strstr(run("ann", "SELECT 'n=' || count(*) FROM system.changes"), "n=3\n"));

    assert_int_equal(kl__by_user_backfill(h.engine, &err), KL_OK);
    assert_int_equal(count_read("ann"), 3);
    assert_int_equal(count_read("anna"), 25);
    assert_int_equal(count_read("bob"), 0);
    assert_non_null(strstr(run("root", "SELECT 'n=' || count(*) FROM system.changes"), "n=28\n"));
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test_setup_teardown(reads_only_own_changes, setup, teardown)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
