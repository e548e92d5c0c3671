/* Runs a full RocksDB compaction on the store of a stopped server, which RocksDB otherwise performs gradually in the
 * background. The store is opened with the options that it last used. Usage: store_compact DIR */
#include "common.h"
#include <rocksdb/c.h>
#include <stdlib.h>

static void check(const char *step, const char *error) {
    if (error != NULL) {
        kl_bench_die("%s: %s", step, error);
    }
}

int main(int argc, char **argv) {
    rocksdb_options_t *db_options, **cf_options;
    char **names, *error = NULL;
    size_t n;
    if (argc != 2) {
        kl_bench_die("usage: store_compact DIR");
    }
    rocksdb_cache_t *cache = rocksdb_cache_create_lru((size_t)64 << 20);
    rocksdb_env_t *env = rocksdb_create_default_env();
    rocksdb_load_latest_options(argv[1], env, false, cache, &db_options, &n, &names, &cf_options, &error);
    check("cannot load the store's options", error);
    rocksdb_column_family_handle_t **families = kl_bench_alloc(n * sizeof(*families));
    rocksdb_t *db = rocksdb_open_column_families(db_options, argv[1], (int)n, (const char *const *)names,
        (const rocksdb_options_t *const *)cf_options, families, &error);
    check("cannot open the store", error);
    rocksdb_compactoptions_t *compact_options = rocksdb_compactoptions_create();
    rocksdb_compactoptions_set_bottommost_level_compaction(
        compact_options, 2); /* 2 forces compaction of the bottom level */
    for (size_t i = 0; i < n; i++) {
        rocksdb_compact_range_cf_opt(db, families[i], compact_options, NULL, 0, NULL, 0);
        rocksdb_column_family_handle_destroy(families[i]);
    }
    rocksdb_compactoptions_destroy(compact_options);
    rocksdb_close(db);
    rocksdb_load_latest_options_destroy(db_options, names, cf_options, n);
    rocksdb_env_destroy(env);
    rocksdb_cache_destroy(cache);
    free(families);
    return 0;
}
