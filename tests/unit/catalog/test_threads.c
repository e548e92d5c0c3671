/* Tests readers that acquire snapshots while a writer publishes changes. Each snapshot must be consistent, and versions
 * must never decrease. */
#include "helper.h"
#include <pthread.h>

enum { READERS = 4, CHANGES = 300 };
static atomic_bool stop;

/* Asserts that a snapshot is consistent. The tables t0, t1, ... are created in order, so the namespace's table count
 * identifies the newest table. Each schema version adds one column. */
static void check_snapshot(const struct kl_cat *cat) {
    const struct kl_namespace *ns = kl_cat_namespace(cat, KL_S("app"));
    if (!ns) {
        return;
    }
    uint32_t n = ns->n_tables;
    char name[20];
    snprintf(name, sizeof(name), "t%u", n);
    KL_ASSERT(kl_cat_table(cat, KL_S("app"), kl_slice_str(name)) == NULL);
    if (n > 0) {
        snprintf(name, sizeof(name), "t%u", n - 1);
        struct kl_table *t = kl_cat_table(cat, KL_S("app"), kl_slice_str(name));
        KL_ASSERT(t && kl_cat_table_by_id(cat, t->id) == t);
        KL_ASSERT(t->n_cols == t->version + 1 && t->layout->n_cols == t->n_cols);
    }
}

/* Thread function: acquires and checks snapshots until `stop` is set. */
static void *reader(void *arg) {
    uint64_t last = 0;
    struct kl_table *held = NULL;
    while (!atomic_load(&stop)) {
        uint64_t newest = kl_catalog_version(world.catalog);
        struct kl_cat *cat = kl_catalog_acquire(world.catalog);
        KL_ASSERT(kl_cat_version(cat) >= newest && kl_cat_version(cat) >= last);
        last = kl_cat_version(cat);
        check_snapshot(cat);
        struct kl_table *t = kl_cat_table(cat, KL_S("app"), KL_S("t0"));
        if (t) { /* keep the table after its snapshot is released, as a cached plan does */
            kl_table_ref(t);
            kl_table_unref(held);
            held = t;
        }
        kl_cat_release(cat);
        if (held) {
            KL_ASSERT(held->cols[0].pk_pos == 1);
        }
    }
    kl_table_unref(held);
    return NULL;
}

/* Creates tables and adds columns while the reader threads are running. */
static void concurrent(void **state) {
    pthread_t threads[READERS];
    atomic_store(&stop, false);
    for (int i = 0; i < READERS; i++) {
        assert_int_equal(pthread_create(&threads[i], NULL, reader, NULL), 0);
    }
    assert_int_equal(make_ns("app"), KL_OK);
    int n_created = 0;
    for (int i = 0; i < CHANGES; i++) {
        char name[20];
        if (i % 3 == 0) {
            snprintf(name, sizeof(name), "t%d", n_created++);
            assert_int_equal(make_table("app", name, NULL), KL_OK);
        } else {
            char table[20];
            snprintf(table, sizeof(table), "t%d", rand() % n_created);
            snprintf(name, sizeof(name), "c%d", i);
            struct kl_alter add = alter_add(name, KL_TYPE(INT));
            assert_int_equal(alter("app", table, &add, NULL), KL_OK);
        }
    }
    atomic_store(&stop, true);
    for (int i = 0; i < READERS; i++) {
        pthread_join(threads[i], NULL);
    }
    assert_int_equal(kl_catalog_version(world.catalog), CHANGES + 2);
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test_setup_teardown(concurrent, world_setup, world_teardown)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
