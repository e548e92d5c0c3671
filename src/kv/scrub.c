/* Physically removes deleted data from all files of the store.
 *
 * RocksDB only records a deletion. The old bytes remain in table files until a compaction rewrites them, and in the
 * write-ahead log until every column family has flushed the log's contents. Keys also remain in the MANIFEST, which
 * lists the first and last key of each file, including deleted files, until RocksDB starts a new one. A scrub forces
 * all three steps, and then waits for the old files, which are deleted once they have no readers.
 *
 * A range compaction skips files that span the range but contain no key in it. Those files remain, and the scrub does
 * not wait for them. Neither does it rewrite the files that are known to have no deleted data (compaction/sparse.c).
 *
 * A forced compaction writes the last level twice: when the upper levels are merged into it, and then by itself. The
 * second time is needed only for files that an automatic compaction has put there meanwhile. If that compaction began
 * while a snapshot needed the deleted values, its output has them. If it has only moved a file, the file still has its
 * deletions, with their keys. A scrub writes the level once if it can exclude both.
 *
 * RocksDB starts a new MANIFEST at the first change after the current one exceeds KL_KV__MANIFEST_BYTES. To force
 * this, the scrub flushes a table file with a single key of half that size, which is listed as both the first and the
 * last key. The key is written to the "default" column family, which holds no user data. */
#include "kv/scrub.h"
#include "kv/compact.h"
#include "kv/compaction/sparse.h"
#include "kv/key.h"
#include "os/os.h"

#include <dirent.h>
#include <fnmatch.h>
#include <stdlib.h>
#include <time.h>

#define COUNTS_PER_REWRITE 100 /* reading the deletion counts of this many files costs less than rewriting one */
#define POLL_MS 20
#define RETRY_MS 1000    /* interval between attempts to make RocksDB delete the old files */
#define TIMEOUT_MS 60000 /* maximum time to wait for readers of the deleted data */

/* Paths of the files that may contain deleted data. */
struct files {
    char **paths;
    size_t n, cap;
};

/* The key ranges to scrub, in ascending order. */
struct ranges {
    struct range {
        struct kl_slice from;
        struct kl_key to;
    } * all;
    size_t n;
    bool is_whole_store;
};

static void add_file(struct files *f, const struct kl_kv *s, const char *name) {
    KL_GROW(f->paths, f->cap, f->n + 1);
    f->paths[f->n++] = kl_xprintf("%s/%s", s->path, name + (name[0] == '/'));
}

/* Adds the files in the store's directory whose names match a shell pattern. */
static void add_matching(struct files *f, const struct kl_kv *s, const char *pattern) {
    DIR *dir = opendir(s->path);
    const struct dirent *en;
    while (dir && (en = readdir(dir))) {
        if (fnmatch(pattern, en->d_name, 0) == 0) {
            add_file(f, s, en->d_name);
        }
    }
    if (dir) {
        closedir(dir);
    }
}

/* Adds the current MANIFEST files and write-ahead log files to the list. */
static void add_logs(struct files *f, const struct kl_kv *s) {
    add_matching(f, s, "MANIFEST-*");
    if (!s->no_log) { /* without a write-ahead log, the log file is empty and is never deleted */
        add_matching(f, s, "*.log");
    }
}

static void files_deinit(struct files *f) {
    for (size_t i = 0; i < f->n; i++) {
        free(f->paths[i]);
    }
    free(f->paths);
}

static void live_bounds(const rocksdb_livefiles_t *live, int i, struct kl_slice *ret_first, struct kl_slice *ret_last) {
    ret_first->ptr = rocksdb_livefiles_smallestkey(live, i, &ret_first->len);
    ret_last->ptr = rocksdb_livefiles_largestkey(live, i, &ret_last->len);
}

/* Returns true if a live file may have keys in the range. A file whose last key equals `from` has none: no real key is
 * that short, so it can only be the exclusive end of a range deletion. */
static bool touches(const rocksdb_livefiles_t *live, int i, const struct range *r) {
    struct kl_slice first, last;
    live_bounds(live, i, &first, &last);
    return kl_slice_cmp(first, kl_key_view(&r->to)) < 0 && kl_slice_cmp(last, r->from) > 0;
}

static bool is_in_family(const rocksdb_livefiles_t *live, int i, enum kl_cf cf) {
    return strcmp(rocksdb_livefiles_column_family_name(live, i), kl_kv__family_name(cf)) == 0;
}

/* Returns true if a column family is rewritten entirely, because its keys are not grouped by user. KL_CF_DEAD is
 * grouped, but the stored responses of any user, including expired ones, may have had copies of the ranges' data. */
static bool is_scrubbed_entirely(enum kl_cf cf, const struct ranges *ranges) {
    return ranges->is_whole_store || cf == KL_CF_META || cf == KL_CF_LOG || (cf == KL_CF_DEAD && ranges->n > 0);
}

/* Returns true if a live file belongs to the column family, and may have deleted data. */
static bool is_affected(const rocksdb_livefiles_t *live, int i, enum kl_cf cf, const struct ranges *ranges) {
    if (!is_in_family(live, i, cf)) {
        return false;
    }
    bool found = is_scrubbed_entirely(cf, ranges);
    for (size_t k = 0; !found && k < ranges->n; k++) {
        found = touches(live, i, &ranges->all[k]);
    }
    return found;
}

/* Adds to `f` the table files of a column family that may have deleted data. */
static void add_tables(struct files *f, const struct kl_kv *s, enum kl_cf cf, const struct ranges *ranges) {
    const rocksdb_livefiles_t *live = rocksdb_livefiles(s->db);
    for (int i = 0; i < rocksdb_livefiles_count(live); i++) {
        if (is_affected(live, i, cf, ranges)) {
            add_file(f, s, rocksdb_livefiles_name(live, i));
        }
    }
    rocksdb_livefiles_destroy(live);
}

/* Returns false if no file below level 0 can have a deletion in the ranges. RocksDB counts them per level. */
static bool may_have_deletions(const struct kl_kv *s, enum kl_cf cf, const struct ranges *ranges) {
    size_t n_last = 0, n_affected_last = 0, n_affected_middle = 0;
    const rocksdb_livefiles_t *live = rocksdb_livefiles(s->db);
    for (int i = 0; i < rocksdb_livefiles_count(live); i++) {
        const int level = rocksdb_livefiles_level(live, i);
        n_last += level == KL_KV__LAST_LEVEL && is_in_family(live, i, cf);
        if (level > 0 && is_affected(live, i, cf, ranges)) {
            ++*(level == KL_KV__LAST_LEVEL ? &n_affected_last : &n_affected_middle);
        }
    }
    rocksdb_livefiles_destroy(live);
    if (n_affected_middle + n_affected_last == 0) {
        return false;
    }
    return n_affected_middle > 0 || n_last > COUNTS_PER_REWRITE * n_affected_last ||
           kl_kv__last_level_has_deletions(s, cf);
}

/* Returns the last of the consecutive ranges from `first` on that are linked by common files. Compacting them
 * separately would rewrite those files again for each. Level 0 counts only if there is no other level, because its
 * files span nearly all keys, and the first compaction moves them down. */
static size_t end_of_group(const struct kl_kv *s, enum kl_cf cf, const struct ranges *ranges, size_t first) {
    const rocksdb_livefiles_t *live = rocksdb_livefiles(s->db);
    size_t last = first;
    for (; last + 1 < ranges->n; last++) {
        bool has_levels = false, is_linked = false;
        for (int i = 0; !is_linked && i < rocksdb_livefiles_count(live); i++) {
            if (rocksdb_livefiles_level(live, i) > 0 && is_in_family(live, i, cf)) {
                has_levels = true;
                is_linked = touches(live, i, &ranges->all[last]) && touches(live, i, &ranges->all[last + 1]);
            }
        }
        if (has_levels && !is_linked) {
            break;
        }
    }
    rocksdb_livefiles_destroy(live);
    return last;
}

static void drop_file(struct files *f, const struct kl_kv *s, const char *name) {
    size_t dir_len = strlen(s->path) + 1;
    for (size_t i = 0; i < f->n; i++) {
        if (strcmp(f->paths[i] + dir_len, name + (name[0] == '/')) == 0) {
            free(f->paths[i]);
            f->paths[i--] = f->paths[--f->n];
        }
    }
}

/* Removes from the list the live files that span a whole range. Called after the ranges were compacted, when such files
 * cannot contain any of their keys. */
static void drop_spanning_tables(struct files *f, const struct kl_kv *s, const struct ranges *ranges) {
    const rocksdb_livefiles_t *live = rocksdb_livefiles(s->db);
    for (int i = 0; i < rocksdb_livefiles_count(live); i++) {
        struct kl_slice first, last;
        live_bounds(live, i, &first, &last);
        for (const struct range *r = ranges->all; r < ranges->all + ranges->n; r++) {
            if (kl_slice_cmp(first, r->from) < 0 && kl_slice_cmp(last, kl_key_view(&r->to)) >= 0) {
                drop_file(f, s, rocksdb_livefiles_name(live, i));
                break;
            }
        }
    }
    rocksdb_livefiles_destroy(live);
}

static bool any_left(const struct files *f) {
    for (size_t i = 0; i < f->n; i++) {
        if (kl_path_exists(f->paths[i])) {
            return true;
        }
    }
    return false;
}

/* ---- steps ---- */

static enum kl_rc pause_ms(int64_t ms, const _Atomic bool *stop, struct kl_err *err) {
    nanosleep(&(struct timespec){.tv_nsec = ms * 1000000}, NULL);
    return stop && *stop ? kl_fail(err, KL_E_CANCELLED, "stopped") : KL_OK;
}

void kl_kv_set_snapshot_max_age(struct kl_kv *s, int64_t ms) { s->snapshot_max_age_ms = ms; }

void kl_kv_recall_untrusted(struct kl_kv *s) { s->untrusted_recalls++; }

uint64_t kl_kv_untrusted_recalls(struct kl_kv *s) { return s->untrusted_recalls; }

static enum kl_rc wait_for_snapshots(struct kl_kv *s, uint64_t position, const _Atomic bool *stop, struct kl_err *err) {
    for (int64_t ms = 0; kl_kv_oldest_snapshot(s) < position; ms += POLL_MS) {
        if (ms >= s->snapshot_max_age_ms + TIMEOUT_MS) {
            return kl_fail(err, KL_E_TIMEOUT, "timed out waiting for readers of the deleted data");
        }
        KL_TRY(pause_ms(POLL_MS, stop, err));
    }
    return KL_OK;
}

/* Writes the key that pushes the MANIFEST over its size limit, or deletes that key if `present` is false. */
static enum kl_rc put_large_key(struct kl_kv *s, bool present, struct kl_err *err) {
    size_t len = KL_KV__MANIFEST_BYTES / 2;
    kl_autofree char *key = kl_xcalloc(1, len);
    return kl_kv__write_default(s, kl_slice(key, len), present, err);
}

/* Forces a new MANIFEST by changing the set of files three times. The first change makes the MANIFEST too large, the
 * second starts a new one that still lists the file with the large key, and the third starts one without that file. */
static enum kl_rc renew_manifest(struct kl_kv *s, struct kl_err *err) {
    KL_TRY(put_large_key(s, true, err));
    KL_TRY(kl_kv__flush_all(s, err));
    KL_TRY(put_large_key(s, false, err));
    kl_kv__compact(s, s->cf_default, KL_SLICE_NONE, KL_SLICE_NONE, true);
    KL_TRY(kl_kv__write_default(s, KL_S("manifest"), true, err));
    return kl_kv__flush_all(s, err);
}

/* Makes RocksDB delete unused files now instead of at its next periodic cleanup. */
static enum kl_rc delete_unused_files(struct kl_kv *s, struct kl_err *err) {
    char *error = NULL;
    rocksdb_disable_file_deletions(s->db, &error);
    if (!error) {
#if ROCKSDB_MAJOR >= 9
        rocksdb_enable_file_deletions(s->db, &error);
#else
        rocksdb_enable_file_deletions(s->db, /* force */ 0, &error);
#endif
    }
    return error ? kl_kv__error(error, "cannot remove old files of the store", err) : KL_OK;
}

enum kl_rc kl_kv__renew_logs(struct kl_kv *s, struct kl_err *err) {
    KL_TRY(renew_manifest(s, err));
    return delete_unused_files(s, err);
}

static enum kl_rc wait_for_files(struct kl_kv *s, const struct files *f, const _Atomic bool *stop, struct kl_err *err) {
    KL_TRY(delete_unused_files(s, err));
    for (int64_t ms = POLL_MS; any_left(f); ms += POLL_MS) {
        if (ms >= TIMEOUT_MS) {
            return kl_fail(err, KL_E_TIMEOUT, "timed out waiting for old files of the store to be released");
        }
        KL_TRY(pause_ms(POLL_MS, stop, err));
        if (ms % RETRY_MS == 0) {
            KL_TRY(kl_kv__renew_logs(s, err));
        }
    }
    return KL_OK;
}

/* Waits until each existing table file is live or deleted. A background compaction may have replaced a file before the
 * scrub listed it, and a reader may still hold that file. */
static enum kl_rc wait_for_obsolete_tables(struct kl_kv *s, const _Atomic bool *stop, struct kl_err *err) {
    __attribute__((cleanup(files_deinit))) struct files f = {0};
    add_matching(&f, s, "*.sst");
    for (int64_t ms = 0; ms < TIMEOUT_MS; ms += POLL_MS) {
        const rocksdb_livefiles_t *live = rocksdb_livefiles(s->db);
        for (int i = 0; i < rocksdb_livefiles_count(live); i++) {
            drop_file(&f, s, rocksdb_livefiles_name(live, i));
        }
        rocksdb_livefiles_destroy(live);
        if (!any_left(&f)) {
            return KL_OK;
        }
        KL_TRY(pause_ms(POLL_MS, stop, err));
        KL_TRY(ms % RETRY_MS == 0 ? delete_unused_files(s, err) : KL_OK);
    }
    return kl_fail(err, KL_E_TIMEOUT, "timed out waiting for obsolete files of the store to be released");
}

static void compact_range(struct kl_kv *s, enum kl_cf cf, struct kl_slice from, struct kl_slice to, bool is_once) {
    if (is_once) {
        kl_kv__compact_once(s, cf, from, to);
    } else {
        kl_kv__compact(s, s->cf[cf], from, to, true);
    }
}

static enum kl_rc compact_ranges(struct kl_kv *s, enum kl_cf cf, const struct ranges *ranges, bool is_once,
    const _Atomic bool *stop, struct kl_err *err) {
    if (is_scrubbed_entirely(cf, ranges)) {
        KL_TRY(pause_ms(0, stop, err));
        compact_range(s, cf, KL_SLICE_NONE, KL_SLICE_NONE, is_once);
        return KL_OK;
    }
    for (size_t first = 0, last; first < ranges->n; first = last + 1) {
        KL_TRY(pause_ms(0, stop, err));
        last = end_of_group(s, cf, ranges, first);
        compact_range(s, cf, ranges->all[first].from, kl_key_view(&ranges->all[last].to), is_once);
    }
    return KL_OK;
}

struct scrubbing {
    struct kl_kv *store;
    const struct ranges *ranges;
    const _Atomic bool *stop;
    uint64_t position; /* the deletions up to this position are flushed, and no snapshot is older */
    struct files old;
    bool is_once; /* no running compaction can have begun under an older snapshot */
};

static void keep_file(void *ctx, const char *name) {
    struct scrubbing *x = ctx;
    drop_file(&x->old, x->store, name);
}

/* Compacts the ranges in one column family. */
static enum kl_rc compact_family(struct scrubbing *x, enum kl_cf cf, struct kl_err *err) {
    struct kl_kv *s = x->store;
    const struct ranges *ranges = x->ranges;
    uint64_t running;
    x->is_once |= rocksdb_property_int(s->db, "rocksdb.num-running-compactions", &running) == 0 && running == 0;
    KL_TRY(pause_ms(0, x->stop, err));

    const bool is_entire = is_scrubbed_entirely(cf, ranges);
    __attribute__((cleanup(kl_kv__sparse_end))) struct kl_kv__sparse sparse = kl_kv__sparse_begin(s, cf, is_entire);
    if (sparse.is_settled && is_entire && kl_kv__sparse_compact_changes(&sparse, x->position, keep_file, x)) {
        return KL_OK;
    }

    KL_TRY(compact_ranges(s, cf, ranges, x->is_once, x->stop, err));
    for (size_t i = 0; !is_entire && i < ranges->n; i++) {
        KL_TRY(pause_ms(0, x->stop, err));
        kl_kv__sparse_sink_range(&sparse, ranges->all[i].from, kl_key_view(&ranges->all[i].to));
    }
    return x->is_once && may_have_deletions(s, cf, ranges) ? compact_ranges(s, cf, ranges, false, x->stop, err) : KL_OK;
}

static void scrubbing_deinit(struct scrubbing *x) { files_deinit(&x->old); }

/* Rewrites all files that may contain deleted data from the ranges or from the meta and log column families, and waits
 * until the old files are deleted. */
static enum kl_rc scrub(struct kl_kv *s, const struct ranges *ranges, const _Atomic bool *stop, struct kl_err *err) {
    KL_ASSERT_MAY_BLOCK();
    __attribute__((cleanup(scrubbing_deinit))) struct scrubbing x = {
        .store = s, .ranges = ranges, .stop = stop, .position = kl_kv_last_position(s)};
    KL_TRY(kl_kv_check_commit(s, KL_KV__MANIFEST_BYTES, err));
    KL_TRY(wait_for_snapshots(s, x.position, stop, err));
    KL_TRY(kl_kv__flush_all(s, err));
    for (enum kl_cf cf = 0; cf < KL_CF_COUNT; cf++) {
        add_tables(&x.old, s, cf, ranges);
    }
    uint64_t failures = kl_kv__background_errors(s);
    for (enum kl_cf cf = 0; cf < KL_CF_COUNT; cf++) {
        if (ranges->n > 0 || is_scrubbed_entirely(cf, ranges)) {
            KL_TRY(compact_family(&x, cf, err));
        }
    }
    if (s->cancels_compactions) {
        return kl_fail(err, KL_E_CANCELLED, "stopped");
    }
    if (kl_kv__background_errors(s) != failures) {
        return kl_fail(err, KL_E_IO, "cannot rewrite the files of the store that contain deleted data");
    }
    drop_spanning_tables(&x.old, s, ranges);
    add_logs(&x.old, s);
    KL_TRY(renew_manifest(s, err));
    KL_TRY(wait_for_files(s, &x.old, stop, err));
    KL_TRY(wait_for_obsolete_tables(s, stop, err));
    return kl_kv__scrub_log(s, stop, err); /* the old log files are now archived */
}

static int compare_ranges(const void *a, const void *b) {
    return kl_slice_cmp(((const struct range *)a)->from, ((const struct range *)b)->from);
}

enum kl_rc kl_kv_scrub(
    struct kl_kv *s, const struct kl_slice *prefixes, size_t n, const _Atomic bool *stop, struct kl_err *err) {
    const struct ranges ranges = {.all = kl_xcalloc(n + 1, sizeof(struct range)), .n = n};
    for (size_t i = 0; i < n; i++) {
        ranges.all[i].from = prefixes[i];
        kl_key_append(&ranges.all[i].to, prefixes[i]);
        bool bounded = kl_key_next_prefix(&ranges.all[i].to);
        KL_ASSERT(bounded);
    }
    qsort(ranges.all, n, sizeof(struct range), compare_ranges);

    kl_kv_recall_untrusted(s);
    enum kl_rc rc = scrub(s, &ranges, stop, err);
    free(ranges.all);
    return rc;
}

enum kl_rc kl_kv_scrub_all(struct kl_kv *s, const _Atomic bool *stop, struct kl_err *err) {
    return scrub(s, &(struct ranges){.is_whole_store = true}, stop, err);
}

void kl_kv_cancel_compactions(struct kl_kv *s, bool cancels) {
    if (atomic_exchange(&s->cancels_compactions, cancels) == cancels) {
        return;
    }
    if (cancels) {
        rocksdb_disable_manual_compaction(s->db);
    } else {
        rocksdb_enable_manual_compaction(s->db);
    }
}
