/* The DuckDB instances that the query threads share. An instance needs about 8 MB and its prepared statements, so their
 * number follows the number of concurrent queries instead of the number of threads. Any thread. */
#ifndef KL_STORAGE_WRITER_DUCKDB_POOL_H
#define KL_STORAGE_WRITER_DUCKDB_POOL_H

#include "duckdb/api.h"
#include "storage/writer/writer.h"

/* The kinds of instances. They differ in settings that DuckDB cannot change later. */
enum kl__duckdb_kind {
    KL__DUCKDB_REGULAR,
    KL__DUCKDB_FILES, /* may read archived files, which the other kinds cannot access */
    KL__DUCKDB_JOINS, /* for statements with many tables */
    KL__DUCKDB_KINDS,
};

/* Creates an empty pool. The caller frees it with kl__duckdb_pool_free. */
struct kl__duckdb_pool *kl__duckdb_pool_new(struct kl_engine *e);
/* Frees the pool and its instances, none of which may be in use. The background thread must have stopped. Accepts
 * NULL. */
void kl__duckdb_pool_free(struct kl__duckdb_pool *p);
/* Returns the options for an instance of this kind, except for the directories of KL__DUCKDB_FILES. */
struct kl_duckdb_options kl__duckdb_options(const struct kl_engine *e, enum kl__duckdb_kind kind);
/* Returns the directory for DuckDB's spill files, which are never encrypted, or NULL if it must not spill. */
const char *kl__duckdb_spill_dir(const struct kl_engine *e);
/* Creates the first regular instance in the background, because that takes 30 ms or more. Later calls do nothing. */
void kl__duckdb_pool_prepare(struct kl__duckdb_pool *p);
/* Removes and returns the most recently used instance of this kind, or NULL if the caller must create one. May wait for
 * up to half a second. In both cases, the caller must call kl__duckdb_pool_put. */
struct kl_duckdb *kl__duckdb_pool_take(struct kl__duckdb_pool *p, enum kl__duckdb_kind kind);
/* Takes ownership of the caller's instance, which is NULL if it could not be created. */
void kl__duckdb_pool_put(struct kl__duckdb_pool *p, enum kl__duckdb_kind kind, struct kl_duckdb *d);

#endif
