/* Each table file records the ids of the tables and indexes that have a value in it, as its property "kalamdb.ids": a
 * list of u32 le in ascending order. A file of version 0.3 or earlier lacks the property, and may hold any id.
 * Internal to kv/. The functions can be called from any thread. */
#ifndef KL_KV_FILE_IDS_H
#define KL_KV_FILE_IDS_H

#include <rocksdb/c.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

/* Makes the files of a column family record their ids. Its keys must start with a scope. */
void kl_kv__record_file_ids(rocksdb_options_t *options);
/* Returns false if no table file of the column family has a value under one of the ascending ids, for any snapshot. */
bool kl_kv__files_may_have(rocksdb_t *db, rocksdb_column_family_handle_t *cf, const uint32_t *ids, size_t n_ids);

#ifdef __cplusplus
}
#endif

#endif
