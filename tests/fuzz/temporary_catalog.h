/* A real catalog for the fuzz targets that resolve names. Each file that includes this header has its own. */
#ifndef KL_FUZZ_TEMPORARY_CATALOG_H
#define KL_FUZZ_TEMPORARY_CATALOG_H

#include "sql/stmt.h"
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static struct kl_kv *store;
static struct kl_catalog *catalog;
static char path[] = "/tmp/kl_fuzz_sql_XXXXXX";

/* Closes and removes the store. */
static void finish(void) {
    char command[100];
    kl_catalog_close(catalog);
    kl_kv_close(store);
    snprintf(command, sizeof(command), "rm -rf '%s'", path);
    KL_ASSERT(system(command) == 0);
}

/* Binds a DDL statement and commits its change to the catalog. */
static void define(const char *sql, const struct kl_session *session) {
    struct kl_cat *cat = kl_catalog_acquire(catalog);
    struct kl_sql_ctx ctx = {.cat = cat, .session = session};
    struct kl_batch *batch = kl_batch_new(store);
    struct kl_arena arena;
    struct kl_bound b;
    struct kl_err err;
    uint32_t id;
    kl_arena_init(&arena, 0);
    KL_ASSERT(kl_sql_bind(&ctx, kl_slice_str(sql), NULL, 0, &arena, &b, &err) == KL_OK);
    KL_ASSERT(kl_catalog_begin(catalog, batch, &err) == KL_OK);
    enum kl_rc rc;
    if (b.plan->kind == KL_PLAN_CREATE_NAMESPACE) {
        rc = kl_cat_create_namespace(catalog, b.plan->name, 1, &err);
    } else if (b.plan->kind == KL_PLAN_CREATE_TABLE) {
        rc = kl_cat_create_table(catalog, b.plan->create, 1, &id, &err);
    } else {
        rc = kl_cat_alter_table(catalog, KL_S("a"), kl_slice_str(b.plan->table->name), b.plan->alter, 1, &id, &err);
    }
    KL_ASSERT(rc == KL_OK && kl_kv_commit(store, &batch, 1, false, &err) == KL_OK);
    kl_catalog_publish(catalog);
    kl_bound_release(&b);
    kl_batch_free(batch);
    kl_arena_deinit(&arena);
    kl_cat_release(cat);
}

/* Creates a temporary store and a catalog with the namespace a. The store is removed when the process exits. */
static void open_catalog(const struct kl_session *session) {
    struct kl_err err;
    KL_ASSERT(mkdtemp(path));
    KL_ASSERT(kl_kv_open(&(struct kl_kv_options){.path = path}, &store, &err) == KL_OK);
    struct kl_batch *first = kl_batch_new(store);
    KL_ASSERT(kl_catalog_init_store(first, 2, &err) == KL_OK && kl_kv_commit(store, &first, 1, false, &err) == KL_OK);
    kl_batch_free(first);
    KL_ASSERT(kl_catalog_open(store, &catalog, &err) == KL_OK);
    define("CREATE NAMESPACE a", session);
    atexit(finish);
}

#endif
