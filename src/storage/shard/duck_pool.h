/* The DuckDB instances that the query threads share. An instance needs about 8 MB and its prepared statements, so their
 * number follows the number of concurrent queries instead of the number of threads. Any thread. */
#ifndef KL_STORAGE_SHARD_DUCK_POOL_H
#define KL_STORAGE_SHARD_DUCK_POOL_H

#include "duck/duck.h"
#include "storage/shard/writer.h"

/* The kinds of instances. They differ in settings that DuckDB cannot change later. */
enum kl__duck_kind {
    KL__DUCK_REGULAR,
    KL__DUCK_FILES, /* may read archived files, which the other kinds cannot access */
    KL__DUCK_JOINS, /* for statements with many tables */
    KL__DUCK_KINDS,
};

/* Creates an empty pool. The caller frees it with kl__duck_pool_free. */
struct kl__duck_pool *kl__duck_pool_new(struct kl_engine *e);
/* Frees the pool and its instances, none of which may be in use. The background thread must have stopped. Accepts
 * NULL. */
void kl__duck_pool_free(struct kl__duck_pool *p);
/* Returns the options for an instance of this kind, except for the directories of KL__DUCK_FILES. */
struct kl_duck_options kl__duck_options(const struct kl_engine *e, enum kl__duck_kind kind);
/* Returns the directory for DuckDB's spill files, which are never encrypted, or NULL if it must not spill. */
const char *kl__duck_spill_dir(const struct kl_engine *e);
/* Creates the first regular instance in the background, because that takes 30 ms or more. Later calls do nothing. */
void kl__duck_pool_prepare(struct kl__duck_pool *p);
/* Removes and returns the most recently used instance of this kind, or NULL if the caller must create one. May wait for
 * up to half a second. In both cases, the caller must call kl__duck_pool_put. */
struct kl_duck *kl__duck_pool_take(struct kl__duck_pool *p, enum kl__duck_kind kind);
/* Takes ownership of the caller's instance, which is NULL if it could not be created. */
void kl__duck_pool_put(struct kl__duck_pool *p, enum kl__duck_kind kind, struct kl_duck *d);

#endif
