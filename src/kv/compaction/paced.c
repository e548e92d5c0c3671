/* A compaction filter that keeps every key does the pacing. Unlike a file system, its factory can distinguish a manual
 * compaction from an automatic one. RocksDB creates, calls and destroys the filter on the compaction's thread, without
 * holding its mutex, and uses none for the flush of a memtable. */
#include "kv/compaction/paced.h"
#include "os/pacing.h"

#define SUSPEND_MS 3000 /* outlasts the interval of the polls */

static const char *name(void *state) { return "KalamDB"; }
static void destroy_factory(void *state) {}
static void destroy_filter(void *state) { kl_pacing_end(); }

static unsigned char keep_key(void *state, int level, const char *key, size_t key_len, const char *value,
    size_t value_len, char **new_value, size_t *new_value_len, unsigned char *is_changed) {
    kl_pace_row();
    return 0;
}

static rocksdb_compactionfilter_t *create_filter(void *state, rocksdb_compactionfiltercontext_t *context) {
    if (!rocksdb_compactionfiltercontext_is_manual_compaction(context)) {
        return NULL;
    }
    kl_pacing_begin();
    return rocksdb_compactionfilter_create(NULL, destroy_filter, keep_key, name);
}

void kl_kv__pace_compactions(rocksdb_options_t *o) {
    /* With a filter, RocksDB would by default rewrite every file once a month. */
    char *error = NULL;
    rocksdb_get_options_from_string(o, "periodic_compaction_seconds=0", o, &error);
    KL_ASSERT(error == NULL);
    rocksdb_options_set_compaction_filter_factory(
        o, rocksdb_compactionfilterfactory_create(NULL, destroy_factory, create_filter, name));
}

/* Returns true if RocksDB delays writes until compactions have caught up, or is about to. */
static bool has_compaction_debt(struct kl_kv *s) {
    for (enum kl_cf cf = 0; cf < KL_CF_COUNT; cf++) {
        if (kl_kv__level0_files(s, cf) >= KL_KV__LEVEL0_TRIGGER) {
            return true;
        }
    }
    return kl_kv__property(s, s->cf_default, "rocksdb.actual-delayed-write-rate") > 0 ||
           kl_kv__property(s, s->cf_default, "rocksdb.is-write-stopped") > 0;
}

void kl_kv__poll_pacing(struct kl_kv *s) {
    if (!kl_pacing_is_in_use()) {
        return;
    }
    /* The readers of a slow index cause the very delay that would slow down its compaction. */
    if (s->slow_index.is_compacting || has_compaction_debt(s) || kl_kv_check_file_space(s, NULL) != KL_OK) {
        kl_pacing_suspend(SUSPEND_MS);
    }
}
