/* Iterators over the keys that start with a prefix, either in the store alone or in the store merged with a batch
 * (overlay.c).
 *
 * The bounds [prefix, next prefix) are part of the read options, so RocksDB enforces them. A scan therefore needs no
 * key comparison of its own and never reads blocks outside the prefix.
 *
 * An iterator belongs to one thread. */
#include "kv/iter.h"

#include "kv/advance.h"
#include "kv/batch_cursor.h"
#include "kv/counters.h"
#include "kv/internal.h"
#include "kv/steps.h"
#include <stdlib.h>
#include <sys/time.h>

/* A row iterator with max_deleted set fails once its reads from disk exceed this many steps. */
#define BRIEF_STEPS 5000000
#define SKIPPED_MIN 128                 /* an iterator that steps over fewer deleted entries does not count as slow */
#define SKIPPED_DUE ((uint64_t)1 << 20) /* number of skipped entries between two attempts to compact an index */
/* kl_iter_advance seeks once it has stepped over this many keys, or this many bytes of values. */
#define NEAR_KEYS 32
#define NEAR_BYTES ((size_t)16 << 10)

enum read_tier { ALL_TIERS = 0, MEMTABLES = 3 }; /* RocksDB's ReadTier */

struct kl_iter {
    struct kl_kv *store;
    enum kl_cf cf;
    struct kl_kv__skip base;
    struct kl_snapshot *snap;   /* borrowed; NULL for the latest state */
    struct kl_overlay *overlay; /* merges a batch into the results; NULL if only the store is read */
    /* snapshot that is read instead of the latest state while a large commit ingests files, or NULL; holds a
     * reference */
    struct kl_snapshot *latest;
    struct kl_key prefix, lower, upper; /* the read options point into these buffers */
    uint64_t moves;                     /* seeks and steps so far */
    int64_t read_steps_left;            /* see BRIEF_STEPS */
    bool failed;                        /* the iterator is empty, because of fault injection or is_declined */
    bool is_declined;                   /* see kl_batch__declines_iterator and BRIEF_STEPS */
};

static void copy_key(struct kl_key *k, struct kl_slice from) {
    KL_ASSERT(from.len <= sizeof(k->data));
    if (from.len > 0) {
        memcpy(k->data, from.ptr, from.len);
    }
    k->len = (uint16_t)from.len;
}

static void open_at(struct kl_iter *it, struct kl_kv *s, enum kl_cf cf, struct kl_snapshot *snap) {
    rocksdb_readoptions_set_snapshot(it->base.read, snap ? snap->snap : NULL);
    it->base.view.commit = snap ? snap->commit : s->finished_commit;
    it->base.it = rocksdb_create_iterator_cf(s->db, it->base.read, s->cf[cf]);
}

/* Opens the RocksDB iterator on the latest state, retrying if a large commit interferes. No later check is needed,
 * because an iterator keeps the view that it was opened with. */
static void open_latest(struct kl_iter *it, struct kl_kv *s, enum kl_cf cf) {
    for (;;) {
        struct kl_kv__latest l = kl_kv__latest_begin(s);
        open_at(it, s, cf, l.snap);
        if (l.snap) {
            it->latest = l.snap;
            return;
        }
        if (kl_kv__latest_end(s, &l)) {
            return;
        }
        rocksdb_iter_destroy(it->base.it);
    }
}

/* Creates an iterator. `overlay` is a batch to merge with the store, or NULL. */
static struct kl_iter *new_iter(
    struct kl_kv *s, const struct kl_iter_options *options, struct kl_batch *overlay, enum read_tier tier) {
    struct kl_iter *it = kl_xcalloc(1, sizeof(*it));
    copy_key(&it->prefix, options->prefix);
    copy_key(&it->lower, options->from.len > 0 ? options->from : options->prefix);
    it->is_declined = overlay != NULL && kl_batch__declines_iterator(overlay);
    it->failed = it->is_declined || kl_fault("store.iterate");
    it->upper = it->failed ? it->lower : it->prefix;
    bool has_upper = it->failed || kl_key_next_prefix(&it->upper);
    it->upper.len = has_upper ? it->upper.len : 0;

    kl_kv__disable_counters();
    kl_meter_add(KL_KV__SEEK_STEPS);
    it->base.read = rocksdb_readoptions_create();
    rocksdb_readoptions_set_total_order_seek(it->base.read, 1);
    /* Let a background job, instead of the thread that frees the iterator, delete the files that only this iterator was
     * using. */
    rocksdb_readoptions_set_background_purge_on_iterator_cleanup(it->base.read, 1);
    rocksdb_readoptions_set_iterate_lower_bound(it->base.read, it->lower.data, it->lower.len);
    if (has_upper) {
        rocksdb_readoptions_set_iterate_upper_bound(it->base.read, it->upper.data, it->upper.len);
    } else if (it->prefix.len == 0) { /* kl_iter_narrow can change a bound, but cannot add one */
        static const char after_all_keys[] = {[0 ... sizeof(struct kl_key)] = (char)0xff};
        rocksdb_readoptions_set_iterate_upper_bound(it->base.read, after_all_keys, sizeof(after_all_keys));
    }
    rocksdb_readoptions_set_read_tier(it->base.read, tier);
    rocksdb_readoptions_set_fill_cache(it->base.read, !options->reads_once);
    rocksdb_readoptions_set_max_skippable_internal_keys(it->base.read, options->max_deleted);
    it->read_steps_left = INT64_MAX;
    if (options->max_deleted > 0 && options->cf == KL_CF_ROW) {
        it->read_steps_left = BRIEF_STEPS;
        /* Also set a deadline, because one step can decompress many large rows, including deleted ones that the caller
         * never sees. */
        struct timeval now; /* RocksDB compares the deadline with the wall clock */
        gettimeofday(&now, NULL);
        int64_t end_us = now.tv_sec * KL_US_PER_SEC + now.tv_usec + kl_meter_backstop_ns(BRIEF_STEPS) / 1000;
        rocksdb_readoptions_set_deadline(it->base.read, (uint64_t)end_us);
    }
    it->store = it->base.view.store = s;
    it->base.view.index = has_upper ? kl_gaps__index_of(options->cf, options->prefix) : 0;
    it->cf = options->cf;
    it->snap = options->snap;
    it->base.lower = &it->lower;
    it->base.upper = &it->upper;
    if (options->snap) {
        open_at(it, s, options->cf, options->snap);
    } else {
        open_latest(it, s, options->cf);
    }
    if (overlay && !it->is_declined) {
        it->overlay = kl_overlay__new(overlay, &it->base, options->cf, kl_key_view(&it->prefix));
    }
    return it;
}

struct kl_iter *kl_iter_new(struct kl_kv *s, const struct kl_iter_options *options) {
    return new_iter(s, options, NULL, ALL_TIERS);
}

struct kl_iter *kl_iter__new_in_memtables(const struct kl_iter *of, struct kl_kv **ret_store, enum kl_cf *ret_cf) {
    *ret_store = of->store;
    *ret_cf = of->cf;
    const struct kl_iter_options options = {.cf = of->cf, .snap = of->snap};
    return new_iter(of->store, &options, NULL, MEMTABLES);
}

bool kl_iter__has_batch(const struct kl_iter *it) { return it->overlay != NULL || it->is_declined; }

struct kl_iter *kl_batch_iter(struct kl_batch *b, const struct kl_iter_options *options) {
    KL_ASSERT(!options->snap);
    struct kl_iter_options below = *options;
    below.snap = kl_batch__snapshot(b);
    return new_iter(kl_batch__store(b), &below, b, ALL_TIERS);
}

/* Counts the deleted entries that the iterator has stepped over, and may select its index for a compaction (reclaim.c).
 * All indexes share one counter, so each is selected in proportion to the time that it wastes. */
static void count_skipped(const struct kl_iter *it) {
    struct kl_kv__slow_index *x = &it->store->slow_index;
    uint64_t n = it->base.deleted;
    if (n < SKIPPED_MIN || atomic_fetch_add(&x->skipped, n) % SKIPPED_DUE + n < SKIPPED_DUE) {
        return;
    }
    int64_t next_ns = x->next_ns;
    if (kl_clock_mono_ns() >= next_ns && atomic_compare_exchange_strong(&x->next_ns, &next_ns, INT64_MAX)) {
        x->cf = it->cf;
        copy_key(&x->prefix, kl_gaps__prefix_of(kl_key_view(&it->prefix)));
        x->is_selected = true;
    }
}

void kl_iter_free(struct kl_iter *it) {
    if (!it) {
        return;
    }
    atomic_fetch_add_explicit(&it->store->keys_visited, it->moves + it->base.deleted, memory_order_relaxed);
    count_skipped(it);
    kl_overlay__free(it->overlay);
    rocksdb_iter_destroy(it->base.it);
    rocksdb_readoptions_destroy(it->base.read);
    kl_snapshot_release(it->store, it->latest);
    free(it);
}

/* Changing the read options is enough, because RocksDB's iterator reads its bounds from them at every seek. */
void kl_iter_narrow(struct kl_iter *it, struct kl_slice from, struct kl_slice to) {
    if (!it->failed) {
        copy_key(&it->lower, from);
        copy_key(&it->upper, to);
        rocksdb_readoptions_set_iterate_lower_bound(it->base.read, it->lower.data, it->lower.len);
        rocksdb_readoptions_set_iterate_upper_bound(it->base.read, it->upper.data, it->upper.len);
    }
}

/* Counts a move, and returns the meter for end_move. */
static uint64_t begin_move(struct kl_iter *it, enum kl_kv__steps steps) {
    it->moves++;
    kl_kv__count_keys(1, steps);
    return kl_meter.steps;
}

/* Charges the iterator for the move's reads from disk. Nothing else counts steps during a move over rows. */
static void end_move(struct kl_iter *it, uint64_t steps_before) {
    it->read_steps_left -= (int64_t)(kl_meter.steps - steps_before);
    it->is_declined |= it->read_steps_left < 0;
}

void kl_iter_seek(struct kl_iter *it, struct kl_slice key) {
    const uint64_t steps = begin_move(it, KL_KV__SEEK_STEPS);
    struct kl_slice first = kl_key_view(&it->prefix);
    struct kl_slice to = kl_slice_cmp(key, first) < 0 ? first : key;
    if (it->overlay) {
        kl_overlay__seek(it->overlay, to);
    } else {
        kl_kv__skip_seek(&it->base, to);
    }
    end_move(it, steps);
}

void kl_iter_seek_first(struct kl_iter *it) { kl_iter_seek(it, kl_key_view(&it->prefix)); }

void kl_iter_seek_last(struct kl_iter *it) {
    const uint64_t steps = begin_move(it, KL_KV__SEEK_STEPS);
    if (it->overlay) {
        kl_overlay__seek_last(it->overlay);
    } else {
        kl_kv__skip_seek_last(&it->base);
    }
    end_move(it, steps);
}

void kl_iter_next(struct kl_iter *it) {
    const uint64_t steps = begin_move(it, KL_KV__NEXT_STEPS);
    KL_ASSERT(kl_iter_valid(it));
    if (it->overlay) {
        kl_overlay__next(it->overlay);
    } else {
        kl_kv__skip_step(&it->base, false);
    }
    end_move(it, steps);
}

void kl_iter_advance(struct kl_iter *it, struct kl_slice key) {
    if (it->moves == 0) {
        kl_iter_seek(it, key);
        return;
    }
    for (size_t keys = 0, bytes = 0; kl_iter_valid(it) && kl_slice_cmp(kl_iter_key(it), key) < 0; keys++) {
        bytes += kl_iter_value(it).len;
        if (keys == NEAR_KEYS || bytes > NEAR_BYTES) {
            kl_iter_seek(it, key);
            return;
        }
        kl_iter_next(it);
    }
}

void kl_iter_prev(struct kl_iter *it) {
    const uint64_t steps = begin_move(it, KL_KV__NEXT_STEPS);
    KL_ASSERT(kl_iter_valid(it));
    if (it->overlay) {
        kl_overlay__prev(it->overlay);
    } else {
        kl_kv__skip_step(&it->base, true);
    }
    end_move(it, steps);
}

bool kl_iter_valid(struct kl_iter *it) {
    return !it->is_declined && (it->overlay ? kl_overlay__valid(it->overlay) : kl_kv__skip_valid(&it->base));
}

struct kl_slice kl_iter_key(struct kl_iter *it) {
    if (it->overlay) {
        return kl_overlay__key(it->overlay);
    }
    struct kl_slice s;
    s.ptr = rocksdb_iter_key(it->base.it, &s.len);
    return s;
}

struct kl_slice kl_iter_value(struct kl_iter *it) {
    if (it->overlay) {
        return kl_overlay__value(it->overlay);
    }
    struct kl_slice s;
    s.ptr = rocksdb_iter_value(it->base.it, &s.len);
    return s;
}

enum kl_rc kl_iter_status(struct kl_iter *it, struct kl_err *err) {
    char *error = NULL;
    if (it->is_declined) {
        return KL_E_NEEDS_POOL;
    }
    if (it->failed) {
        return kl_fail(err, KL_E_IO, "fault point store.iterate");
    }
    rocksdb_iter_get_error(it->base.it, &error);
    return error ? kl_kv__store_error(it->store, error, "cannot read from the store", err) : KL_OK;
}

enum kl_rc kl_iter_end(struct kl_iter *it, enum kl_rc rc, struct kl_err *err) {
    if (rc == KL_OK) {
        rc = kl_iter_status(it, err);
    }
    kl_iter_free(it);
    return rc;
}

enum kl_rc kl_kv_has(struct kl_kv *s, const struct kl_iter_options *options, struct kl_err *err) {
    struct kl_iter *it = kl_iter_new(s, options);
    kl_iter_seek_first(it);
    bool any = kl_iter_valid(it);
    KL_TRY(kl_iter_end(it, KL_OK, err));
    return any ? KL_OK : KL_E_NOT_FOUND;
}

uint64_t kl_kv_keys_visited(struct kl_kv *s) { return s->keys_visited; }
