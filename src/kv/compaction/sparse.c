/* RocksDB compacts a column family below KL_KV__BASE_LEVEL_BYTES from level 0 straight into the last level, and
 * rewrites every file there between the first and the last new key. A few new keys would thus rewrite nearly all data.
 * A scrub avoids that in three ways:
 *
 *   small files   It divides a column family into about FILES files, as other compactions do within narrower limits.
 *   staging       It lowers the size of the base level, so that level 0 moves into the level above the last one, in
 *                 files that each overlap about one file below. Only the files that matter move on.
 *   clean files   A compaction into the last level sets the position of a value to 0 if every snapshot sees it, and
 *                 drops its older versions. A file whose positions are all 0 therefore has no replaced value.
 *
 * If nearly all data is above the last level, a scrub of some ranges must rewrite it anyway. It then keeps the fast
 * compression of the upper levels, and leaves the better one to the next compaction, as if it had not run.
 *
 * All steps are ordinary compactions, and a final check reads their result from the files' metadata. The options affect
 * only the cost, so a failure to set them is ignored. */
#include "kv/compaction/sparse.h"
#include "kv/compact.h"

#include <inttypes.h>
#include <stdlib.h>

#define FILES 32 /* the files of all column families should fit into the table cache */
#define FILE_BYTES_MIN ((uint64_t)128 << 10)
#define TUNED_BYTES_MIN ((uint64_t)4 << 20) /* a smaller column family is cheap to rewrite */
#define SETTLED_FACTOR 4                    /* size of a settled last level, relative to the other levels */
#define FRAGMENTED_FACTOR 3                 /* number of files that causes a merge, relative to the intended one */
#define SHRINK_FACTOR 2                     /* the last level compresses better than the others */

/* ---- listing files ---- */

struct table {
    const char *name;
    int level;
    uint64_t bytes;
    struct kl_slice first, last;
    uint64_t oldest, newest; /* positions; 0 and UINT64_MAX if they are unknown */
};

/* The files of a column family, sorted by their first keys. Their strings point into `live`. */
struct tables {
    const rocksdb_livefiles_t *live;
    struct table *all;
    size_t n, cap;
};

static void tables_deinit(struct tables *t) {
    rocksdb_livefiles_destroy(t->live);
    free(t->all);
}
#define AUTO_TABLES __attribute__((cleanup(tables_deinit))) struct tables

static int compare_tables(const void *a, const void *b) {
    return kl_slice_cmp(((const struct table *)a)->first, ((const struct table *)b)->first);
}

/* Returns the live files without their positions. The caller frees them with tables_deinit. */
static struct tables list_tables(const struct kl_kv__sparse *x) {
    struct tables t = {.live = rocksdb_livefiles(x->store->db)};
    for (int i = 0; i < rocksdb_livefiles_count(t.live); i++) {
        if (strcmp(rocksdb_livefiles_column_family_name(t.live, i), kl_kv__family_name(x->cf)) != 0) {
            continue;
        }
        KL_GROW(t.all, t.cap, t.n + 1);
        struct table *f = &t.all[t.n++];
        *f = (struct table){.name = rocksdb_livefiles_name(t.live, i),
            .level = rocksdb_livefiles_level(t.live, i),
            .bytes = rocksdb_livefiles_size(t.live, i),
            .newest = UINT64_MAX};
        f->first.ptr = rocksdb_livefiles_smallestkey(t.live, i, &f->first.len);
        f->last.ptr = rocksdb_livefiles_largestkey(t.live, i, &f->last.len);
    }
    if (t.n > 1) {
        qsort(t.all, t.n, sizeof(*t.all), compare_tables);
    }
    return t;
}

/* Sets the files' positions. The C API has them only in a property, whose lines start with
 * " number:bytes[oldest .. newest]". */
static void read_positions(const struct kl_kv__sparse *x, struct tables *t) {
    char *text = rocksdb_property_value_cf(x->store->db, x->store->cf[x->cf], "rocksdb.sstables");
    for (struct table *f = t->all; text != NULL && f != t->all + t->n; f++) {
        char start[64];
        uint64_t oldest, newest;
        const uint64_t number = strtoull(f->name + (f->name[0] == '/'), NULL, 10);
        const int len = snprintf(start, sizeof(start), "\n %" PRIu64 ":%" PRIu64 "[", number, f->bytes);
        const char *line = strstr(text, start);
        if (line != NULL && sscanf(line + len, "%" SCNu64 " .. %" SCNu64, &oldest, &newest) == 2) {
            f->oldest = oldest;
            f->newest = newest;
        }
    }
    rocksdb_free(text);
}

bool kl_kv__last_level_has_deletions(const struct kl_kv *s, enum kl_cf cf) {
    kl_autofree char *name = kl_xprintf("rocksdb.aggregated-table-properties-at-level%d", KL_KV__LAST_LEVEL);
    char *properties = rocksdb_property_value_cf(s->db, s->cf[cf], name);
    const bool has_none = properties != NULL && strstr(properties, "# deletions=0;") != NULL &&
                          strstr(properties, "# range deletions=0;") != NULL;
    rocksdb_free(properties);
    return !has_none;
}

/* ---- options ---- */

static void set_sizes(const struct kl_kv__sparse *x, uint64_t file, uint64_t base_level, uint64_t compaction) {
    static const char *const names[] = {"target_file_size_base", "max_bytes_for_level_base", "max_compaction_bytes"};
    kl_autofree char *a = kl_xprintf("%" PRIu64, file), *b = kl_xprintf("%" PRIu64, base_level),
                     *c = kl_xprintf("%" PRIu64, compaction);
    char *error = NULL;
    rocksdb_set_options_cf(x->store->db, x->store->cf[x->cf], KL_LEN(names), names, (const char *[]){a, b, c}, &error);
    rocksdb_free(error);
}

uint64_t kl_kv__file_bytes(uint64_t family_bytes) {
    uint64_t file_bytes = KL_KV__FILE_BYTES_MIN;
    while (file_bytes < KL_KV__FILE_BYTES_MAX && file_bytes * FILES < family_bytes) {
        file_bytes *= 2;
    }
    return file_bytes;
}

static uint64_t usual_file_bytes(struct kl_kv *s, enum kl_cf cf) {
    return kl_kv__file_bytes(kl_kv__property(s, s->cf[cf], "rocksdb.live-sst-files-size"));
}

static void set_usual_sizes(struct kl_kv *s, enum kl_cf cf, uint64_t file_bytes) {
    set_sizes(
        &(struct kl_kv__sparse){.store = s, .cf = cf}, file_bytes, KL_KV__BASE_LEVEL_BYTES, KL_KV__COMPACTION_BYTES);
}

void kl_kv__poll_file_sizes(struct kl_kv *s, uint64_t sizes[static KL_CF_COUNT]) {
    /* A change would undo a scrub's options. It also waits for the writers, and writes a file. */
    if (s->failed || s->is_low || s->tuned_families > 0 ||
        kl_kv__property(s, s->cf_default, "rocksdb.is-write-stopped") > 0) {
        return;
    }
    for (enum kl_cf cf = 0; cf < KL_CF_COUNT; cf++) {
        const uint64_t file_bytes = usual_file_bytes(s, cf);
        if (file_bytes != KL_MAX(sizes[cf], KL_KV__FILE_BYTES_MIN)) {
            set_usual_sizes(s, cf, file_bytes);
            sizes[cf] = file_bytes;
        }
    }
}

struct kl_kv__sparse kl_kv__sparse_begin(struct kl_kv *s, enum kl_cf cf, bool is_entire) {
    struct kl_kv__sparse x = {.store = s, .cf = cf};
    AUTO_TABLES t = list_tables(&x);
    uint64_t bytes = 0, last_bytes = 0, n_last = 0;
    for (const struct table *f = t.all; f != t.all + t.n; f++) {
        bytes += f->bytes;
        last_bytes += f->level == KL_KV__LAST_LEVEL ? f->bytes : 0;
        n_last += f->level == KL_KV__LAST_LEVEL;
    }
    if (bytes < TUNED_BYTES_MIN || bytes > FILES * KL_KV__FILE_BYTES_MAX) {
        return x;
    }

    /* Rewriting single files never merges them, so their number can only grow. */
    const bool is_fragmented = n_last > FRAGMENTED_FACTOR * FILES && last_bytes <= KL_KV__BASE_LEVEL_BYTES;
    const uint64_t file_bytes = KL_MAX((last_bytes + (bytes - last_bytes) / SHRINK_FACTOR) / FILES, FILE_BYTES_MIN);
    x.is_tuned = true;
    s->tuned_families++;
    x.is_settled = !is_fragmented && (bytes - last_bytes) * SETTLED_FACTOR < last_bytes;
    if (x.is_settled) { /* a rewritten file may grow by half before it is divided */
        set_sizes(&x, file_bytes * 3 / 2, KL_MIN(last_bytes / 2, KL_KV__BASE_LEVEL_BYTES), 2 * file_bytes);
    } else {
        set_sizes(&x, file_bytes, KL_KV__BASE_LEVEL_BYTES, KL_KV__COMPACTION_BYTES);
    }
    x.compresses_fast = !is_entire && last_bytes * SETTLED_FACTOR < bytes - last_bytes;
    if (x.compresses_fast) {
        kl_kv__compress_fast(s, cf, true);
    }
    if (is_fragmented && !is_entire) {
        kl_kv__compact_once(s, cf, KL_SLICE_NONE, KL_SLICE_NONE);
    }
    return x;
}

void kl_kv__sparse_end(struct kl_kv__sparse *x) {
    if (x->compresses_fast) {
        kl_kv__compress_fast(x->store, x->cf, false);
    }
    if (x->is_tuned) {
        set_usual_sizes(x->store, x->cf, usual_file_bytes(x->store, x->cf));
        x->store->tuned_families--;
    }
}

/* ---- compactions ---- */

/* Compacts the keys in [first, last], and those of the last level's files that overlap them. */
static void sink(struct kl_kv__sparse *x, const struct tables *t, struct kl_slice first, struct kl_slice last) {
    for (const struct table *f = t->all; f != t->all + t->n; f++) {
        if (f->level == KL_KV__LAST_LEVEL && kl_slice_cmp(f->first, last) <= 0 && kl_slice_cmp(f->last, first) >= 0) {
            first = kl_slice_cmp(f->first, first) < 0 ? f->first : first; /* one key in that level is enough */
            break;
        }
    }
    kl_kv__compact_once(x->store, x->cf, first, last);
}

void kl_kv__sparse_sink_range(struct kl_kv__sparse *x, struct kl_slice from, struct kl_slice to) {
    AUTO_TABLES t = list_tables(x);
    for (const struct table *f = t.all; f != t.all + t.n; f++) {
        if (f->level > 0 && f->level < KL_KV__LAST_LEVEL && kl_slice_cmp(f->first, to) < 0 &&
            kl_slice_cmp(f->last, from) > 0) {
            sink(x, &t, from, to);
            return;
        }
    }
}

static bool is_clean(const struct table *f) { return f->level == KL_KV__LAST_LEVEL && f->newest == 0; }

/* Compacts the files of a level other than 0, except the clean ones. Neighbors share a compaction, unless a file of the
 * last level is between them that needs none. */
static void compact_level(struct kl_kv__sparse *x, int level) {
    AUTO_TABLES t = list_tables(x);
    read_positions(x, &t);
    for (size_t i = 0; i < t.n; i++) {
        const struct table *first = &t.all[i], *last = first, *gap = NULL;
        if (first->level != level || is_clean(first)) {
            continue;
        }
        for (const struct table *f = first + 1; f != t.all + t.n; f++) {
            if (f->level == level && !is_clean(f)) {
                if (gap != NULL && kl_slice_cmp(gap->last, f->first) < 0) {
                    break;
                }
                last = f;
                gap = NULL;
            } else if (gap == NULL && is_clean(f) && kl_slice_cmp(f->first, last->last) > 0) {
                gap = f;
            }
        }
        i = (size_t)(last - t.all);
        if (level == KL_KV__LAST_LEVEL) {
            kl_kv__compact(x->store, x->store->cf[x->cf], first->first, last->last, true);
        } else {
            sink(x, &t, first->first, last->last);
        }
    }
}

/* Moves the files of level 0 to the next level. One key selects a whole file, and takes few others further down. */
static void compact_level0(struct kl_kv__sparse *x) {
    AUTO_TABLES t = list_tables(x);
    for (const struct table *f = t.all; f != t.all + t.n; f++) {
        AUTO_TABLES now = list_tables(x);
        for (const struct table *g = now.all; f->level == 0 && g != now.all + now.n; g++) {
            if (g->level == 0 && strcmp(g->name, f->name) == 0) {
                kl_kv__compact_once(x->store, x->cf, f->first, f->first);
            }
        }
    }
}

/* Returns true if a file above the last level may have a change up to `position`. */
static bool has_old_changes(const struct kl_kv__sparse *x, uint64_t position) {
    AUTO_TABLES t = list_tables(x);
    read_positions(x, &t);
    bool found = false;
    for (const struct table *f = t.all; f != t.all + t.n; f++) {
        found |= f->level < KL_KV__LAST_LEVEL && f->oldest <= position;
    }
    return found;
}

bool kl_kv__sparse_compact_changes(
    struct kl_kv__sparse *x, uint64_t position, void (*keep)(void *ctx, const char *name), void *ctx) {
    compact_level0(x);
    for (int level = 1; level < KL_KV__LAST_LEVEL; level++) {
        compact_level(x, level);
    }
    if (has_old_changes(x, position)) {
        return false;
    }

    /* An ingested file can have deletions at position 0. */
    compact_level(x, KL_KV__LAST_LEVEL);
    if (kl_kv__last_level_has_deletions(x->store, x->cf)) {
        return false;
    }

    AUTO_TABLES t = list_tables(x);
    read_positions(x, &t);
    for (const struct table *f = t.all; f != t.all + t.n; f++) {
        if (is_clean(f)) {
            keep(ctx, f->name);
        }
    }
    return true;
}
