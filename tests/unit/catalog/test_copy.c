/* Tests restoring definitions from their encoded records: all schema versions are preserved, and new ids are
 * assigned. */
#include "helper.h"

static struct kl_slice S(const char *s) {
    return kl_slice_str(s);
}

static struct kl_table *
copy_of(const char *name) {
    struct kl_buf rec = {0};
    struct kl_table *t = get_table("app", name), *copy = NULL;
    OK(kl_table_encode(t, &rec, &world.err));
    OK(kl_table_decode(1, kl_buf_view(&rec), &copy, &world.err));
    kl_buf_deinit(&rec);
    kl_table_unref(t);
    return copy;
}

/* Checks that a restored table gets new ids, and keeps its schema versions and its completed indexes. */
static void tables(void **state) {
    struct kl_slice body = S("body");
    struct kl_index_def ready = {.name = S("ready"), .cols = &body, .n_cols = 1},
                        building = {.name = S("building"), .cols = &body, .n_cols = 1};
    struct kl_alter more = alter_add("more", KL_TYPE(INT));
    uint32_t table, id, first;
    OK(make_ns("app"));
    OK(make_table("app", "t", &table));
    OK(CHANGE(kl_cat_create_index(world.catalog, S("app"), S("t"), &building, 5, &id, &world.err)));
    OK(CHANGE(kl_cat_create_index(world.catalog, S("app"), S("t"), &ready, 5, &id, &world.err)));
    OK(CHANGE(kl_cat_index_ready(world.catalog, table, id, &world.err)));
    OK(alter("app", "t", &more, NULL));
    struct kl_table *copy = copy_of("t");
    assert_int_equal(copy->n_indexes, 1);
    assert_int_equal(copy->n_versions, 2);

    OK(CHANGE(kl_cat_allocate_ids(world.catalog, 2, &first, &world.err)));
    assert_true(first > id);
    assert_int_equal(CHANGE(kl_cat_copy_table(world.catalog, copy, NULL, first, &world.err)), KL_E_EXISTS);
    OK(CHANGE(kl_cat_drop_table(world.catalog, S("app"), S("t"), &world.err)));
    OK(CHANGE(kl_cat_copy_table(world.catalog, copy, NULL, first, &world.err)));
    kl_table_unref(copy);
    world_close();
    world_open();
    struct kl_table *t = get_table("app", "t");
    assert_int_equal(t->id, first);
    assert_int_equal(t->version, 2);
    assert_int_equal(t->n_cols, 3);
    assert_string_equal(t->indexes[0].name, "ready");
    assert_int_equal(t->indexes[0].id, first + 1);
    kl_table_unref(t);
    OK(make_table("app", "next", &id));
    assert_true(id > first + 1);
}

/* Checks that restoring a table under a new name also gives its indexes distinct new names, even if the name has the
 * maximum length. */
static void renamed_tables(void **state) {
    static const char longest[] = "a234567890123456789012345678901234567890123456789012345678901234";
    static const char *const index_names[] = {"t_body_idx", "by_body"}, *const short_names[] = {
                                                                            "old_body_idx", "old_by_body_idx"};
    struct kl_slice body = S("body");
    uint32_t table, id, first;
    OK(make_ns("app"));
    OK(make_table("app", "t", &table));
    for (size_t i = 0; i < 2; i++) {
        struct kl_index_def def = {.name = S(index_names[i]), .cols = &body, .n_cols = 1};
        OK(CHANGE(kl_cat_create_index(world.catalog, S("app"), S("t"), &def, 5, &id, &world.err)));
        OK(CHANGE(kl_cat_index_ready(world.catalog, table, id, &world.err)));
    }
    struct kl_table *copy = copy_of("t");
    for (size_t k = 0; k < 2; k++) {
        const struct kl_table_as as = {"app", k == 0 ? "old" : longest};
        OK(CHANGE(kl_cat_allocate_ids(world.catalog, 3, &first, &world.err)));
        OK(CHANGE(kl_cat_copy_table(world.catalog, copy, &as, first, &world.err)));
        struct kl_table *t = get_table("app", as.name);
        for (size_t i = 0; i < 2; i++) {
            k == 0 ? assert_string_equal(t->indexes[i].name, short_names[i])
                   : assert_string_not_equal(t->indexes[i].name, longest);
        }
        assert_string_not_equal(t->indexes[0].name, t->indexes[1].name);
        kl_table_unref(t);
    }
    kl_table_unref(copy);
}

/* Checks restoring a namespace over an existing one and as a new one, and that invalid and system names are
 * rejected. */
static void namespaces(void **state) {
    struct kl_namespace ns = {.name = "app", .options_json = "{\"a\":1}", .created_us = 7};
    struct kl_buf rec = {0};
    OK(make_ns("app"));
    OK(make_table("app", "t", NULL));
    kl_namespace_encode(&ns, &rec);
    OK(CHANGE(kl_cat_copy_namespace(world.catalog, S("app"), kl_buf_view(&rec), &world.err)));
    OK(CHANGE(kl_cat_copy_namespace(world.catalog, S("other"), kl_buf_view(&rec), &world.err)));
    assert_int_equal(
        CHANGE(kl_cat_copy_namespace(world.catalog, S("../x"), kl_buf_view(&rec), &world.err)), KL_E_INVALID_SQL);
    assert_int_equal(
        CHANGE(kl_cat_copy_namespace(world.catalog, S("system"), kl_buf_view(&rec), &world.err)), KL_E_CORRUPT);
    kl_buf_deinit(&rec);
    struct kl_cat *cat = kl_catalog_acquire(world.catalog);
    assert_string_equal(kl_cat_namespace(cat, S("app"))->options_json, "{\"a\":1}");
    assert_int_equal(kl_cat_namespace(cat, S("app"))->n_tables, 1);
    assert_int_equal(kl_cat_namespace(cat, S("other"))->n_tables, 0);
    kl_cat_release(cat);
}

/* Checks that the catalog can be read as of a store snapshot, unaffected by later changes. */
static void at_a_snapshot(void **state) {
    struct kl_cat *then;
    OK(make_ns("app"));
    OK(make_table("app", "t", NULL));
    struct kl_snapshot *snap = kl_snapshot_take(world.store);
    OK(CHANGE(kl_cat_drop_table(world.catalog, S("app"), S("t"), &world.err)));
    OK(make_table("app", "later", NULL));
    OK(kl_catalog_at(world.catalog, snap, &then, &world.err));
    assert_non_null(kl_cat_table(then, S("app"), S("t")));
    assert_null(kl_cat_table(then, S("app"), S("later")));
    kl_cat_release(then);
    kl_snapshot_release(world.store, snap);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(tables, world_setup, world_teardown),
        cmocka_unit_test_setup_teardown(renamed_tables, world_setup, world_teardown),
        cmocka_unit_test_setup_teardown(namespaces, world_setup, world_teardown),
        cmocka_unit_test_setup_teardown(at_a_snapshot, world_setup, world_teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
