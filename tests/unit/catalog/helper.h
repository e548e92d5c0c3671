/* Shared fixture of the catalog tests: a store and catalog in a new temporary directory, and shorthands for catalog
 * changes. The shorthands leave their error in world.err. */
#ifndef KL_TEST_CATALOG_HELPER_H
#define KL_TEST_CATALOG_HELPER_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include <cmocka.h>

#include "catalog/catalog.h"

#define OK(expr)                                                                                                       \
    do {                                                                                                               \
        struct kl_err *err_ = &world.err;                                                                              \
        enum kl_rc rc_ = (expr);                                                                                       \
        if (rc_ != KL_OK) {                                                                                            \
            fail_msg("%s: %s: %s", #expr, kl_rc_name(rc_), err_->msg);                                                 \
        }                                                                                                              \
    } while (0)

struct world {
    char path[512];
    struct kl_kv *store;
    struct kl_catalog *catalog;
    struct kl_batch *batch;
    struct kl_err err;
};
static struct world world;

/* Opens the store at world.path and creates the fixture's batch, without opening the catalog. */
static inline void world_open_store(void) {
    OK(kl_kv_open(&(struct kl_kv_options){.path = world.path}, &world.store, &world.err));
    world.batch = kl_batch_new(world.store);
}

/* Opens the store and the catalog. A new store is initialized with 8 user shards. */
static inline void world_open(void) {
    world_open_store();
    OK(kl_catalog_init_store(world.batch, 8, &world.err));
    OK(kl_kv_commit(world.store, &world.batch, 1, false, &world.err));
    kl_batch_clear(world.batch);
    OK(kl_catalog_open(world.store, &world.catalog, &world.err));
}

/* Closes the catalog, the batch and the store. The files stay on disk. */
static inline void world_close(void) {
    kl_catalog_close(world.catalog);
    world.catalog = NULL;
    kl_batch_free(world.batch);
    kl_kv_close(world.store);
}

/* Deletes the fixture's directory. */
static inline void world_remove(void) {
    char command[600];
    snprintf(command, sizeof(command), "rm -rf '%s'", world.path);
    assert_int_equal(system(command), 0);
}

/* Sets up a test: opens a store and a catalog in a new temporary directory. Returns 0. */
static inline int world_setup(void **state) {
    (void)state;
    memset(&world, 0, sizeof(world));
    snprintf(world.path, sizeof(world.path), KL_TEST_TMP "/catalog-%ld-XXXXXX", (long)getpid());
    assert_non_null(mkdtemp(world.path));
    world_open();
    return 0;
}

/* Tears down a test: closes and deletes the store. Returns 0. */
static inline int world_teardown(void **state) {
    (void)state;
    world_close();
    world_remove();
    return 0;
}

/* Commits and publishes the current catalog change if rc is KL_OK, and aborts it otherwise. Returns rc. */
static inline enum kl_rc change_end(enum kl_rc rc) {
    if (rc == KL_OK) {
        OK(kl_kv_commit(world.store, &world.batch, 1, false, &world.err));
        kl_catalog_publish(world.catalog);
    } else {
        kl_catalog_abort(world.catalog);
    }
    kl_batch_clear(world.batch);
    return rc;
}
#define CHANGE(expr)                                                                                                   \
    (KL_MUST(kl_catalog_begin(world.catalog, world.batch, NULL) == KL_OK), kl_err_clear(&world.err), change_end(expr))

/* Creates a namespace and commits the change. Returns the result code. */
static inline enum kl_rc make_ns(const char *name) {
    return CHANGE(kl_cat_create_namespace(world.catalog, kl_slice_str(name), 1000, &world.err));
}

/* Returns a column definition. pk_pos is the 1-based position in the primary key, or 0 for a nullable non-key
 * column. */
static inline struct kl_column_def col(const char *name, struct kl_type type, int pk_pos) {
    return (struct kl_column_def){
        .name = kl_slice_str(name), .type = type, .nullable = pk_pos == 0, .pk_pos = (uint8_t)pk_pos};
}

/* Creates a table with the given type and columns, and commits the change. Returns the result code. ret_id may be
 * NULL. */
static inline enum kl_rc make_table_of(enum kl_table_type type, const char *ns, const char *name,
    const struct kl_column_def *cols, size_t n, uint32_t *ret_id) {
    struct kl_table_def def = {
        .ns = kl_slice_str(ns), .name = kl_slice_str(name), .type = type, .cols = cols, .n_cols = n};
    def.options.ttl_seconds = type == KL_TABLE_STREAM ? 30 : 0;
    uint32_t id = 0;
    enum kl_rc rc = CHANGE(kl_cat_create_table(world.catalog, &def, 2000, &id, &world.err));
    if (ret_id) {
        *ret_id = id;
    }
    return rc;
}

/* Creates a USER table (id BIGINT PRIMARY KEY, body TEXT). Returns the result code. ret_id may be NULL. */
static inline enum kl_rc make_table(const char *ns, const char *name, uint32_t *ret_id) {
    struct kl_column_def cols[] = {col("id", KL_TYPE(BIGINT), 1), col("body", KL_TYPE(TEXT), 0)};
    return make_table_of(KL_TABLE_USER, ns, name, cols, 2, ret_id);
}

/* Alters a table and commits the change. Returns the result code, and the schema version in ret_version unless that is
 * NULL. */
static inline enum kl_rc alter(const char *ns, const char *name, const struct kl_alter *change, uint32_t *ret_version) {
    uint32_t version = 0;
    enum kl_rc rc = CHANGE(
        kl_cat_alter_table(world.catalog, kl_slice_str(ns), kl_slice_str(name), change, 3000, &version, &world.err));
    if (ret_version) {
        *ret_version = version;
    }
    return rc;
}

/* Returns an ALTER TABLE operation that adds a nullable column. */
static inline struct kl_alter alter_add(const char *name, struct kl_type type) {
    return (struct kl_alter){.op = KL_ALTER_ADD, .add = col(name, type, 0), .missing = kl_val_null(type.id)};
}

/* Returns an ALTER TABLE operation that drops a column. */
static inline struct kl_alter alter_drop(const char *name) {
    return (struct kl_alter){.op = KL_ALTER_DROP, .column = kl_slice_str(name)};
}

/* Returns an ALTER TABLE operation that renames a column. */
static inline struct kl_alter alter_rename(const char *from, const char *to) {
    return (struct kl_alter){.op = KL_ALTER_RENAME, .column = kl_slice_str(from), .new_name = kl_slice_str(to)};
}

/* Returns a table from the latest catalog snapshot, or NULL if it does not exist. The caller must call
 * kl_table_unref. */
static inline struct kl_table *get_table(const char *ns, const char *name) {
    struct kl_cat *cat = kl_catalog_acquire(world.catalog);
    struct kl_table *t = kl_cat_table(cat, kl_slice_str(ns), kl_slice_str(name));
    if (t) {
        kl_table_ref(t);
    }
    kl_cat_release(cat);
    return t;
}

/* Asserts that the most recent error has exactly this message. */
static inline void assert_err(const char *text) { assert_string_equal(world.err.msg, text); }

#endif
