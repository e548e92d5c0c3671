/* Tests the private catalog of a transaction: its changes are invisible until the commit merges them into the main
 * catalog, and the second of two conflicting commits fails. */
#include "catalog/internal.h"
#include "helper.h"

#include <pthread.h>

static struct kl_slice S(const char *s) {
    return kl_slice_str(s);
}

/* A transaction: its forked catalog, and the batch of records that it will commit. */
struct txn {
    struct kl_catalog *cat;
    struct kl_batch *batch;
};

static struct txn begin(void) { return (struct txn){kl_catalog_fork(world.catalog), kl_batch_new(world.store)}; }

static void end(struct txn *t) {
    kl_catalog_close(t->cat);
    kl_batch_free(t->batch);
}

/* The main catalog and batch, saved while enter() redirects the helpers of helper.h to a transaction. */
static struct txn real;
static void enter(const struct txn *t) {
    real = (struct txn){world.catalog, world.batch};
    world.catalog = t->cat;
    world.batch = t->batch;
}
static void leave(void) {
    world.catalog = real.cat;
    world.batch = real.batch;
}
static enum kl_rc end_txn_change(const struct txn *t, enum kl_rc rc) {
    if (rc == KL_OK) {
        kl_catalog_publish(t->cat);
    } else {
        kl_catalog_abort(t->cat);
    }
    return rc;
}
#define TXN_CHANGE(t, expr)                                                                                            \
    (KL_MUST(kl_catalog_begin((t)->cat, (t)->batch, NULL) == KL_OK), kl_err_clear(&world.err), end_txn_change(t, expr))

static enum kl_rc txn_create_table(struct txn *t, const char *ns, const char *name, uint32_t *ret_id) {
    struct kl_column_def cols[] = {col("id", KL_TYPE(BIGINT), 1), col("body", KL_TYPE(TEXT), 0)};
    struct kl_table_def def = {.ns = S(ns), .name = S(name), .type = KL_TABLE_SHARED, .cols = cols, .n_cols = 2};
    return TXN_CHANGE(t, kl_cat_create_table(t->cat, &def, 2000, ret_id, &world.err));
}

static enum kl_rc txn_alter_table(struct txn *t, const char *ns, const char *name, struct kl_alter what) {
    uint32_t version;
    return TXN_CHANGE(t, kl_cat_alter_table(t->cat, S(ns), S(name), &what, 3000, &version, &world.err));
}

static enum kl_rc commit(struct txn *t) {
    const struct kl_snowflake_block none = {0};
    kl_batch_append(world.batch, t->batch, &none);
    enum kl_rc rc = CHANGE(kl_catalog_merge(world.catalog, t->cat, &world.err));
    end(t);
    return rc;
}

static bool table_exists(const char *ns, const char *name) {
    struct kl_table *t = get_table(ns, name);
    kl_table_unref(t);
    return t != NULL;
}

/* Asserts that the in-memory catalog matches the stored records. */
static void check_records(void) {
    struct kl_cat *now = kl_catalog_acquire(world.catalog), *stored;
    OK(kl_catalog_at(world.catalog, NULL, &stored, &world.err));
    assert_int_equal(kl_cat_n_tables(now), kl_cat_n_tables(stored));
    assert_int_equal(kl_cat_n_namespaces(now), kl_cat_n_namespaces(stored));
    assert_int_equal(kl_cat_n_topics(now), kl_cat_n_topics(stored));
    for (size_t i = 0; i < kl_cat_n_tables(now); i++) {
        const struct kl_table *a = kl_cat_table_at(now, i), *b = kl_cat_table_at(stored, i);
        assert_string_equal(a->qualified.ptr, b->qualified.ptr);
        assert_int_equal(a->id, b->id);
        assert_int_equal(a->version, b->version);
        assert_int_equal(a->n_indexes, b->n_indexes);
    }
    for (size_t i = 0; i < kl_cat_n_namespaces(now); i++) {
        assert_string_equal(kl_cat_namespace_at(now, i)->name, kl_cat_namespace_at(stored, i)->name);
        assert_int_equal(kl_cat_namespace_at(now, i)->n_tables, kl_cat_namespace_at(stored, i)->n_tables);
    }
    kl_cat_release(now);
    kl_cat_release(stored);
}

/* Checks that a transaction's changes become visible only when they are merged into the main catalog, and coexist with
 * concurrent changes. */
static void changes_are_visible_after_the_merge(void **state) {
    uint32_t own, other;
    OK(make_ns("app"));
    OK(make_table("app", "old", NULL));
    struct txn t = begin();
    OK(TXN_CHANGE(&t, kl_cat_create_namespace(t.cat, S("mine"), 1000, &world.err)));
    OK(txn_create_table(&t, "mine", "a", &own));
    OK(txn_alter_table(&t, "mine", "a", alter_add("more", KL_TYPE(INT))));
    OK(txn_alter_table(&t, "app", "old", (struct kl_alter){.op = KL_ALTER_RENAME_TABLE, .new_name = S("new")}));
    OK(txn_create_table(&t, "app", "old", &own));
    assert_false(table_exists("mine", "a"));
    assert_true(table_exists("app", "old"));
    OK(make_table("app", "other", &other)); /* a concurrent change outside the transaction */
    assert_true(other > own);
    OK(kl_catalog_rebase(t.cat, &world.err));
    enter(&t);
    assert_true(table_exists("app", "other") && table_exists("app", "new") && table_exists("mine", "a"));
    leave();
    OK(commit(&t));
    assert_true(table_exists("app", "other") && table_exists("app", "new") && table_exists("app", "old") &&
                table_exists("mine", "a"));
    check_records();
    world_close();
    world_open(); /* reopen the catalog to check that the commit stored the id counter */
    OK(make_table("app", "next", &own));
    assert_true(own > other);
}

/* Checks that changes are discarded by restoring a savepoint or by rolling back, and that their ids are not reused. */
static void rolled_back_changes_leave_nothing(void **state) {
    uint32_t own, next;
    struct txn t = begin();
    OK(txn_create_table(&t, "default", "a", &own));
    assert_int_equal(txn_create_table(&t, "default", "a", &next), KL_E_EXISTS);
    struct kl_catalog_state s = kl_catalog_save(t.cat);
    OK(txn_alter_table(&t, "default", "a", alter_drop("body")));
    OK(TXN_CHANGE(&t, kl_cat_drop_table(t.cat, S("default"), S("a"), &world.err)));
    kl_catalog_restore(t.cat, &s);
    enter(&t);
    struct kl_table *a = get_table("default", "a");
    leave();
    assert_int_equal(a->n_cols, 2);
    kl_table_unref(a);
    end(&t);
    assert_false(table_exists("default", "a"));
    OK(make_table("default", "a", &next));
    assert_true(next > own);
    check_records();
}

/* Checks each kind of conflict between two concurrent changes: the one that commits second fails. */
static void second_commit_conflicts(void **state) {
    uint32_t id, version;
    OK(make_ns("app"));
    OK(make_ns("bare"));
    OK(make_table("app", "t", NULL));
    struct kl_alter add = alter_add("x", KL_TYPE(INT)), add_y = alter_add("y", KL_TYPE(INT));

    struct txn t = begin(); /* the transaction and a concurrent change alter the same table */
    OK(txn_alter_table(&t, "app", "t", add));
    OK(alter("app", "t", &add_y, &version));
    assert_int_equal(kl_catalog_rebase(t.cat, &world.err), KL_E_CONFLICT);
    assert_non_null(strstr(world.err.msg, "app.t"));
    assert_int_equal(commit(&t), KL_E_CONFLICT);

    t = begin(); /* the transaction and a concurrent change create tables with the same name */
    OK(txn_create_table(&t, "app", "n", &id));
    OK(make_table("app", "n", NULL));
    assert_int_equal(commit(&t), KL_E_CONFLICT);

    t = begin(); /* a concurrently created index takes the name of the transaction's new table */
    OK(txn_create_table(&t, "app", "by_body", &id));
    struct kl_slice body = S("body");
    struct kl_index_def by_body = {.name = S("by_body"), .cols = &body, .n_cols = 1};
    OK(CHANGE(kl_cat_create_index(world.catalog, S("app"), S("t"), &by_body, 5, &id, &world.err)));
    assert_int_equal(commit(&t), KL_E_CONFLICT);

    t = begin(); /* a table is created in a namespace that the transaction drops */
    OK(TXN_CHANGE(&t, kl_cat_drop_namespace(t.cat, S("app"), &world.err)));
    OK(make_table("app", "late", NULL));
    assert_int_equal(commit(&t), KL_E_CONFLICT);

    t = begin(); /* a topic is created in a namespace that the transaction drops */
    uint32_t topic;
    const struct kl_topic_options options = {.partitions = 1, .visibility_seconds = 60};
    OK(TXN_CHANGE(&t, kl_cat_drop_namespace(t.cat, S("bare"), &world.err)));
    OK(CHANGE(kl_cat_create_topic(world.catalog, S("bare"), S("late"), &options, 5, &topic, &world.err)));
    assert_int_equal(commit(&t), KL_E_CONFLICT);

    /* The transaction and a concurrent change allocate the same id, as can happen on two nodes of a cluster. */
    t = begin();
    OK(txn_create_table(&t, "app", "here", &id));
    world.catalog->next_id = id;
    OK(make_table("app", "there", &version));
    assert_int_equal(version, id);
    assert_int_equal(commit(&t), KL_E_CONFLICT);

    t = begin();
    OK(txn_create_table(&t, "app", "early", &id));
    OK(CHANGE(kl_cat_drop_namespace(world.catalog, S("app"), &world.err)));
    assert_int_equal(commit(&t), KL_E_CONFLICT);
    check_records();

    t = begin(); /* the transaction and a concurrent change create the same namespace */
    OK(TXN_CHANGE(&t, kl_cat_create_namespace(t.cat, S("app"), 1000, &world.err)));
    OK(CHANGE(kl_cat_create_namespace(world.catalog, S("app"), 1001, &world.err)));
    assert_int_equal(commit(&t), KL_E_CONFLICT);
    check_records();
}

/* Checks that dropping a column conflicts with a concurrently added topic source, whose filter may use that column. */
static void source_of_a_changed_table(void **state) {
    uint32_t id, table;
    const struct kl_topic_options options = {.partitions = 1, .visibility_seconds = 60};
    OK(make_table("default", "t", &table));
    OK(CHANGE(kl_cat_create_topic(world.catalog, S("default"), S("news"), &options, 5, &id, &world.err)));
    struct txn t = begin();
    OK(txn_alter_table(&t, "default", "t", alter_drop("body")));
    struct kl_cat *cat = kl_catalog_acquire(world.catalog);
    const struct kl_topic_source source = {
        .table_id = table, .op = KL_CHANGE_INSERT, .payload = KL_PAYLOAD_FULL, .filter = "body = 'a'"};
    OK(CHANGE(kl_cat_add_source(world.catalog, kl_cat_topic_by_id(cat, id), &source, 6, &world.err)));
    kl_cat_release(cat);
    assert_int_equal(commit(&t), KL_E_CONFLICT);
    check_records();
}

static void *acquire_later(void *version) {
    struct kl_cat *cat = kl_catalog_acquire(world.catalog);
    *(uint64_t *)version = kl_cat_version(cat);
    kl_cat_release(cat);
    return NULL;
}

/* Checks that kl_catalog_announce raises the catalog version, and that a reader then waits until the pending change is
 * published or aborted. */
static void readers_wait_for_an_announced_change(void **state) {
    struct kl_cat *before = kl_catalog_acquire(world.catalog);
    uint64_t version = kl_cat_version(before), seen = 0;
    kl_cat_release(before);
    for (int published = 0; published <= 1; published++) {
        pthread_t thread;
        OK(kl_catalog_begin(world.catalog, world.batch, &world.err));
        OK(kl_cat_create_namespace(world.catalog, S("app"), 1000, &world.err));
        kl_catalog_announce(world.catalog);
        assert_int_equal(kl_catalog_version(world.catalog), version + 1);
        assert_null(kl_catalog_try_acquire(world.catalog));
        assert_int_equal(pthread_create(&thread, NULL, acquire_later, &seen), 0);
        if (published) {
            kl_catalog_publish(world.catalog);
        } else {
            kl_catalog_abort(world.catalog);
        }
        pthread_join(thread, NULL);
        kl_batch_clear(world.batch);
        assert_int_equal(seen, version + (uint64_t)published);
        assert_int_equal(kl_catalog_version(world.catalog), seen);
    }
}

/* Runs interleaved transactions with random changes, and checks after each commit or conflict that the in-memory
 * catalog matches the stored records. */
static void random_transactions(void **state) {
    static const char *const names[] = {"a", "b", "c", "d", "e"};
    enum { OPEN = 3, STEPS = 3000 };
    struct txn open[OPEN];
    int committed = 0, conflicts = 0;
    srand(20);
    OK(make_ns("app"));
    for (int i = 0; i < OPEN; i++) {
        open[i] = begin();
    }
    for (int step = 0; step < STEPS; step++) {
        struct txn *t = &open[rand() % OPEN];
        const char *ns = rand() % 3 ? "app" : "default", *name = names[rand() % (int)KL_LEN(names)];
        uint32_t id;
        switch (rand() % 6) {
        case 0:
        case 1:
            (void)txn_create_table(t, ns, name, &id); /* a random change may be invalid */
            break;
        case 2:
            (void)TXN_CHANGE(t, kl_cat_drop_table(t->cat, S(ns), S(name), &world.err));
            break;
        case 3:
            (void)txn_alter_table(t, ns, name,
                alter_add(names[rand() % (int)KL_LEN(names)], KL_TYPE(INT))); /* a random change may be invalid */
            break;
        case 4:
            (void)txn_alter_table(t, ns, name,
                (struct kl_alter){.op = KL_ALTER_RENAME_TABLE, .new_name = S(names[rand() % (int)KL_LEN(names)])});
            break;
        default: {
            enum kl_rc rc = rand() % 2 ? kl_catalog_rebase(t->cat, &world.err) : KL_OK;
            rc = rc == KL_OK ? commit(t) : (end(t), rc);
            assert_true(rc == KL_OK || rc == KL_E_CONFLICT);
            committed += rc == KL_OK;
            conflicts += rc != KL_OK;
            *t = begin();
            check_records();
        }
        }
    }
    for (int i = 0; i < OPEN; i++) {
        end(&open[i]);
    }
    assert_true(committed > 50 && conflicts > 50);
}

int main(void) {
#define TEST(f) cmocka_unit_test_setup_teardown(f, world_setup, world_teardown)
    const struct CMUnitTest tests[] = {TEST(changes_are_visible_after_the_merge),
        TEST(rolled_back_changes_leave_nothing), TEST(second_commit_conflicts), TEST(source_of_a_changed_table),
        TEST(readers_wait_for_an_announced_change), TEST(random_transactions)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
