/* Reclaims the disk space of deleted data, and resumes writes when a full disk has space again.
 *
 * A deletion frees no space until it is flushed and then compacted with the data that it deletes. RocksDB starts
 * compactions in response to new data, so an idle server, or one whose disk is full, would keep a dropped table
 * indefinitely. Each commit therefore records the size of the ranges that it deletes, and the store's "reclaim" thread
 * compacts a column family when enough of it has been deleted. The sizes are not preserved across a restart. */
#include "kv/internal.h"

#define LEVELS 7                      /* number of levels in RocksDB's LSM tree; level 0 has the newest files */
#define MIN_BYTES ((uint64_t)8 << 20) /* a smaller amount of deleted data never causes a compaction */
#define BYTES_PER_SKIP 8 /* a compaction processes about this much in the time that one skipped entry takes */
#define PAUSE_FACTOR 20  /* the pause after the compaction of an index, relative to its duration */

static bool is_worth_compacting(struct kl_kv *s, enum kl_cf cf, uint64_t deleted_bytes) {
    return deleted_bytes >= MIN_BYTES &&
           deleted_bytes >= kl_kv__property(s, s->cf[cf], "rocksdb.live-sst-files-size") / 4;
}

static bool has_files_below_level0(struct kl_kv *s, enum kl_cf cf) {
    bool found = false;
    for (int level = 1; !found && level < LEVELS; level++) {
        char name[] = "rocksdb.num-files-at-level0", *files;
        name[sizeof(name) - 2] = (char)('0' + level);
        files = rocksdb_property_value_cf(s->db, s->cf[cf], name);
        found = files != NULL && strcmp(files, "0") != 0;
        rocksdb_free(files);
    }
    return found;
}

enum kl_rc kl_kv_reclaim(struct kl_kv *s, enum kl_cf cf, uint64_t more, struct kl_err *err) {
    char *error = NULL;
    if (!is_worth_compacting(s, cf, atomic_fetch_add(&s->deleted_bytes[cf], more) + more)) {
        return KL_OK;
    }
    s->deleted_bytes[cf] = 0;
    s->deleted_ranges[cf].bytes = 0; /* this compaction also covers the deleted ranges */
    KL_TRY(kl_kv_flush(s, cf, err));
    /* RocksDB ignores a suggested compaction if all files are in level 0. */
    if (has_files_below_level0(s, cf)) {
        rocksdb_suggest_compact_range_cf(s->db, s->cf[cf], NULL, 0, NULL, 0, &error);
    } else {
        kl_kv__compact(s, s->cf[cf], KL_SLICE_NONE, KL_SLICE_NONE, false);
    }
    return error ? kl_kv__error(error, "cannot free disk space", err) : KL_OK;
}

/* ---- deleted index entries that no gap covers (gaps.h) ---- */

/* Compacts s->slow_index, unless that costs more than the iterators have lost. Runs on the reclaim thread. */
static void compact_slow_index(struct kl_task *task) {
    struct kl_kv *s = KL_CONTAINER_OF(task, struct kl_kv, slow_index.task);
    struct kl_kv__slow_index *x = &s->slow_index;
    const int64_t start_ns = kl_clock_mono_ns();
    struct kl_key end = x->prefix;
    bool has_end = kl_key_next_prefix(&end);
    const struct kl_slice from = kl_key_view(&x->prefix), to = kl_key_view(&end);
    if (has_end && !s->is_low && kl_kv_is_writable(s) &&
        kl_kv_range_bytes(s, x->cf, from, to) / BYTES_PER_SKIP <= x->skipped && kl_kv_flush(s, x->cf, NULL) == KL_OK) {
        x->is_compacting = true;
        kl_kv__compact(s, s->cf[x->cf], from, to, true);
        x->is_compacting = false;
        x->skipped = 0;
    }
    x->next_ns = start_ns + (kl_clock_mono_ns() - start_ns) * PAUSE_FACTOR;
}

/* ---- range deletions ---- */

/* Compacts the column family s->reclaim_cf through all levels, because a suggested compaction would move the range
 * deletions down by only one level. A failed flush is retried by a later poll. A failed compaction is not, because each
 * attempt could fill the disk again. Runs on the reclaim thread. */
static void run_reclaim(struct kl_task *task) {
    struct kl_kv *s = KL_CONTAINER_OF(task, struct kl_kv, reclaim_task);
    if (kl_kv_flush(s, s->reclaim_cf, NULL) == KL_OK) {
        kl_kv__compact(s, s->cf[s->reclaim_cf], KL_SLICE_NONE, KL_SLICE_NONE, false);
    } else {
        s->deleted_ranges[s->reclaim_cf].bytes += s->reclaim_bytes;
    }
    s->is_reclaiming = false;
}

/* Starts a background compaction if range deletions have removed a quarter of a column family. If `is_urgent` is true,
 * MIN_BYTES are enough. */
static void reclaim_ranges(struct kl_kv *s, bool is_urgent) {
    for (enum kl_cf cf = 0; cf < KL_CF_COUNT && !s->is_reclaiming; cf++) {
        struct kl_kv__deleted_ranges *d = &s->deleted_ranges[cf];
        uint64_t bytes = d->bytes;
        /* A job that deletes many ranges should cause one compaction, so wait until the size has stopped growing. */
        bool is_settled = bytes == d->polled_bytes;
        d->polled_bytes = bytes;
        bool is_due = is_urgent ? bytes >= MIN_BYTES : is_settled && is_worth_compacting(s, cf, bytes);
        /* A compaction would copy the rows that a snapshot can still see, instead of dropping them. */
        if (!is_due || kl_kv_oldest_snapshot(s) < d->position ||
            !atomic_compare_exchange_strong(&d->bytes, &bytes, 0)) {
            continue;
        }
        s->reclaim_task.run = run_reclaim;
        s->reclaim_cf = cf;
        s->reclaim_bytes = bytes;
        s->is_reclaiming = true;
        if (kl_pool_post(s->reclaimer, &s->reclaim_task) != KL_OK) {
            d->bytes += bytes;
            s->is_reclaiming = false;
        }
    }
}

void kl_kv_poll_disk(struct kl_kv *s) {
    kl_kv__save_corruption(s);
    if (!s->has_reserve) {
        s->has_reserve = kl_kv__create_reserve(s->path, s->headroom_bytes);
    }
    if (!kl_kv_is_full(s)) {
        /* A compaction can use up the last free space. A store with a write-ahead log does not risk that for a small
         * gain, because a failed write to its log makes it read-only. */
        reclaim_ranges(s, s->no_log && !kl_kv_is_writable(s));
    }
    if (atomic_exchange(&s->slow_index.is_selected, false)) {
        s->slow_index.task.run = compact_slow_index;
        if (kl_pool_post(s->reclaimer, &s->slow_index.task) != KL_OK) {
            s->slow_index.is_selected = true;
        }
    }
    if (!atomic_load(&s->is_stalled) || kl_kv_check_commit(s, 0, NULL) != KL_OK) {
        return;
    }
    char *error = NULL;
    /* test whether RocksDB accepts writes again by deleting a key that does not exist */
    rocksdb_delete_cf(s->db, s->write_unsynced, s->cf_default, "room", 4, &error);
    atomic_store(&s->is_stalled, kl_kv__end_write(s, error, "cannot write", NULL) == KL_E_DISK_FULL);
}
