/* Sorts, validates and ingests the entries of an index build; see index_run.h. */
#include "ddl/index_run.h"

#include "kv/advance.h"
#include "kv/ingest.h"

#include <pthread.h>
#include <stdlib.h>

#define CHANGED_BYTES_MAX ((size_t)8 << 20)
#define SUSPECTS_MAX 8192 /* bounds the work of the writer thread */
#define RADIX_MIN 48      /* fewer entries are sorted by insertion */
#define PREFETCH_AHEAD 8

struct sorted_entry {
    uint64_t digits; /* the eight bytes of the key by which it is being sorted */
    struct kl__built_entry *entry;
};

struct kl__index_run {
    struct kl_commit_watch watch;
    struct kl_kv *store;
    uint32_t index;
    struct kl_snapshot *snap; /* never read; it makes an erasure wait until the files are ingested or deleted */

    pthread_mutex_t lock;  /* leaf lock, which protects the next two fields */
    struct kl_buf changed; /* the keys that commits have changed, each with its length */
    bool is_incomplete;    /* other keys may have changed too */

    struct sorted_entry *sorted;
    size_t n_sorted, n_written;
    size_t searched_bytes; /* the part of `changed` that has been looked up in `sorted` */
    struct kl__built_entry *suspects[SUSPECTS_MAX];
    size_t n_suspects; /* may exceed the array, in which case the run is abandoned */
    struct kl_bulk *bulk;
};

/* ---- sorting: a radix sort by eight bytes at a time, which then sorts each group with equal bytes ---- */

static uint64_t digits_at(const struct kl__built_entry *en, size_t depth) {
    uint64_t be = 0;
    if (depth + sizeof(be) <= en->key_len) {
        memcpy(&be, en->key + depth, sizeof(be));
    } else if (depth < en->key_len) {
        memcpy(&be, en->key + depth, en->key_len - depth);
    }
    return __builtin_bswap64(be);
}

/* Sorts by `digits`, which differ only in the bits of `varying`. `spare` has space for n entries. */
static void sort_by_digits(struct sorted_entry *all, struct sorted_entry *spare, size_t n, uint64_t varying) {
    if (n < RADIX_MIN) {
        for (size_t i = 1; i < n; i++) {
            const struct sorted_entry moved = all[i];
            size_t to = i;
            for (; to > 0 && all[to - 1].digits > moved.digits; to--) {
                all[to] = all[to - 1];
            }
            all[to] = moved;
        }
        return;
    }

    /* Each pass is stable, and the least significant byte comes first. */
    struct sorted_entry *from = all, *to = spare;
    for (unsigned shift = 0; shift < 64; shift += 8) {
        if ((uint8_t)(varying >> shift) == 0) {
            continue;
        }
        uint32_t starts[UINT8_MAX + 2] = {0};
        for (size_t i = 0; i < n; i++) {
            starts[(uint8_t)(from[i].digits >> shift) + 1]++;
        }
        for (size_t i = 1; i < KL_LEN(starts); i++) {
            starts[i] += starts[i - 1];
        }
        for (size_t i = 0; i < n; i++) {
            to[starts[(uint8_t)(from[i].digits >> shift)]++] = from[i];
        }
        struct sorted_entry *filled = to;
        to = from;
        from = filled;
    }
    if (from != all) {
        memcpy(all, from, n * sizeof(*all));
    }
}

/* Sorts at least two entries whose first `depth` bytes are equal. Returns false if two keys are equal. No key of an
 * index is a prefix of another, and their maximum length bounds the recursion. */
static bool sort_entries(struct sorted_entry *all, struct sorted_entry *spare, size_t n, size_t depth) {
    if (depth >= all[0].entry->key_len) {
        return false;
    }
    uint64_t varying = 0;
    bool is_sorted = true;
    for (size_t i = 0; i < n; i++) {
        __builtin_prefetch(all[KL_MIN(i + PREFETCH_AHEAD, n - 1)].entry->key + depth);
        all[i].digits = digits_at(all[i].entry, depth);
        varying |= all[i].digits ^ all[0].digits;
        is_sorted &= i == 0 || all[i - 1].digits <= all[i].digits;
    }
    if (!is_sorted) {
        sort_by_digits(all, spare, n, varying);
    }

    for (size_t first = 0, end; first < n; first = end) {
        for (end = first + 1; end < n && all[end].digits == all[first].digits;) {
            end++;
        }
        if (end - first > 1 && !sort_entries(all + first, spare, end - first, depth + sizeof(uint64_t))) {
            return false;
        }
    }
    return true;
}

/* Returns the position of the first entry whose key is at least `key`. */
static size_t lower_bound(const struct kl__index_run *run, struct kl_slice key) {
    size_t low = 0, high = run->n_sorted;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (kl_slice_cmp(kl__built_key(run->sorted[middle].entry), key) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

/* ---- changes by other commits ---- */

/* Returns false if a range deletion certainly contains no key of the index. */
static bool may_delete_entries(const struct kl_op *range, uint32_t index) {
    struct kl_scope scope;
    struct kl_slice rest;
    struct kl_key prefix;
    uint32_t id;
    if (kl_key_parse(range->key, &scope, &id, &rest) != KL_OK || id == index) {
        return true;
    }
    kl_key_scope(&prefix, &scope);
    if (!kl_slice_starts_with(range->value, kl_key_view(&prefix))) {
        return true;
    }
    kl_key_partition(&prefix, &scope, index);
    return id < index && kl_slice_cmp(range->value, kl_key_view(&prefix)) > 0;
}

/* Records the keys of the index that a batch changes. May run on any thread. */
static void record_changes(struct kl_commit_watch *watch, const struct kl_batch *b) {
    struct kl__index_run *run = KL_CONTAINER_OF(watch, struct kl__index_run, watch);
    pthread_mutex_lock(&run->lock);
    run->is_incomplete |= kl_batch_has_unlisted_keys(b, KL_CF_IDX);
    for (size_t i = 0; i < kl_batch_count(b) && !run->is_incomplete; i++) {
        struct kl_op op;
        struct kl_scope scope;
        struct kl_slice rest;
        uint32_t id;
        kl_batch_op(b, i, &op);
        /* A new entry without a value ends in the _seq of its own row, so it affects no other row. */
        if (op.cf != KL_CF_IDX || (op.kind == KL_OP_PUT && op.value.len == 0)) {
            continue;
        }
        if (op.kind == KL_OP_RANGE) {
            run->is_incomplete = may_delete_entries(&op, run->index);
        } else if (kl_key_parse(op.key, &scope, &id, &rest) == KL_OK && id == run->index) {
            kl_buf_lstr(&run->changed, op.key);
            run->is_incomplete = run->changed.failed;
        }
    }
    pthread_mutex_unlock(&run->lock);
}

static void add_suspect(struct kl__index_run *run, struct kl__built_entry *en) {
    if (!en->is_suspect && run->n_suspects++ < SUSPECTS_MAX) {
        run->suspects[run->n_suspects - 1] = en;
    }
    en->is_suspect = true;
}

/* Adds the entries whose keys have changed since the last call to the suspects. */
static enum kl_rc suspect_changed_keys(struct kl__index_run *run, struct kl_err *err) {
    /* Search a copy, because commits wait for the lock. */
    struct kl_buf keys = {0};
    pthread_mutex_lock(&run->lock);
    bool is_incomplete = run->is_incomplete;
    if (!is_incomplete && run->changed.len > run->searched_bytes) {
        kl_buf_slice(&keys, kl_slice_from(kl_buf_view(&run->changed), run->searched_bytes));
    }
    pthread_mutex_unlock(&run->lock);

    struct kl_reader r;
    for (kl_reader_init(&r, kl_buf_view(&keys)); r.ptr != r.end;) {
        struct kl_slice key = kl_read_lstr(&r);
        size_t i = lower_bound(run, key);
        if (i < run->n_sorted && kl_slice_eq(kl__built_key(run->sorted[i].entry), key)) {
            add_suspect(run, run->sorted[i].entry);
        }
    }
    run->searched_bytes += keys.len;
    is_incomplete |= keys.failed;
    kl_buf_deinit(&keys);
    if (is_incomplete || run->n_suspects > SUSPECTS_MAX) {
        return kl_fail(err, KL_E_CONFLICT, "the table changed too much while its index entries were being sorted");
    }
    return KL_OK;
}

static struct kl_slice value_of(const struct kl__built_entry *en) {
    return kl_slice(en, en->is_unique ? sizeof(en->seq_be) : 0);
}

/* Adds the entries whose keys are stored with another row's _seq to the suspects, by merging the run with the store. */
static enum kl_rc suspect_taken_keys(struct kl__index_run *run, struct kl_err *err) {
    struct kl_iter *it = kl_iter_new(run->store, &(struct kl_iter_options){.cf = KL_CF_IDX, .reads_once = true});
    for (size_t i = 0; i < run->n_sorted; i++) {
        struct kl__built_entry *en = run->sorted[i].entry;
        kl_iter_advance(it, kl__built_key(en));
        if (kl_iter_valid(it) && kl_slice_eq(kl_iter_key(it), kl__built_key(en)) &&
            !kl_slice_eq(kl_iter_value(it), value_of(en))) {
            add_suspect(run, en);
        }
    }
    return kl_iter_end(it, KL_OK, err);
}

/* ---- runs ---- */

struct kl__index_run *kl__index_run_new(struct kl_kv *store, uint32_t index) {
    struct kl__index_run *run = kl_xcalloc(1, sizeof(*run));
    run->watch.committed = record_changes;
    run->store = store;
    run->index = index;
    run->snap = kl_snapshot_take(store);
    pthread_mutex_init(&run->lock, NULL);
    kl_buf_init(&run->changed, CHANGED_BYTES_MAX);
    kl_commit_watch_start(store, &run->watch);
    return run;
}

static void clear_run(struct kl__index_run *run) {
    kl_bulk_free(run->bulk);
    free(run->sorted);
    run->bulk = NULL;
    run->sorted = NULL;
    run->n_sorted = run->n_written = run->n_suspects = run->searched_bytes = 0;
}

void kl__index_run_free(struct kl__index_run *run) {
    if (run == NULL) {
        return;
    }
    kl_commit_watch_stop(run->store, &run->watch);
    clear_run(run);
    kl_snapshot_release(run->store, run->snap);
    kl_buf_deinit(&run->changed);
    pthread_mutex_destroy(&run->lock);
    free(run);
}

static bool next_key(void *ctx, struct kl_slice *ret_key, struct kl_slice *ret_value) {
    struct kl__index_run *run = ctx;
    if (run->n_written == run->n_sorted) {
        return false;
    }
    const struct kl__built_entry *ahead = run->sorted[KL_MIN(run->n_written + PREFETCH_AHEAD, run->n_sorted - 1)].entry;
    const struct kl__built_entry *en = run->sorted[run->n_written++].entry;
    __builtin_prefetch(ahead);
    __builtin_prefetch(ahead->key + en->key_len);
    *ret_key = kl__built_key(en);
    *ret_value = value_of(en);
    return true;
}

enum kl_rc kl__index_run_prepare(struct kl__index_run *run, const struct kl_buf *items, struct kl_err *err) {
    size_t cap = 0;
    bool has_unique = false;
    clear_run(run);
    for (struct kl__built_entry *en = NULL; (en = kl__built_next(items, en)) != NULL;) {
        KL_GROW(run->sorted, cap, run->n_sorted + 1);
        run->sorted[run->n_sorted++].entry = en;
        has_unique |= en->is_unique;
    }
    KL_ASSERT(run->n_sorted > 1);

    /* All items come from one snapshot, so equal keys belong to rows that existed at the same time. */
    struct sorted_entry *spare = kl_xmalloc(run->n_sorted * sizeof(*spare));
    bool is_distinct = sort_entries(run->sorted, spare, run->n_sorted, 0);
    free(spare);
    if (!is_distinct) {
        return KL_E_EXISTS;
    }

    if (has_unique) {
        KL_TRY(suspect_taken_keys(run, err));
    }
    KL_TRY(suspect_changed_keys(run, err));
    const struct kl_sorted_keys keys = {.cf = KL_CF_IDX, .bytes = items->len, .next = next_key, .ctx = run};
    KL_TRY(kl_bulk_from_sorted(run->store, &keys, &run->bulk, err));
    return suspect_changed_keys(run, err); /* leaves few keys for the writer thread to search */
}

/* Adds an operation to `amendments` that restores the present state of a key. */
static enum kl_rc keep_key(
    struct kl_batch *batch, struct kl_slice key, struct kl_batch *amendments, struct kl_err *err) {
    struct kl_buf value = {0};
    enum kl_rc rc = kl_batch_get(batch, KL_CF_IDX, key, &value, err);
    if (rc == KL_OK) {
        kl_batch_put(amendments, KL_CF_IDX, key, kl_buf_view(&value));
    } else if (rc == KL_E_NOT_FOUND) {
        kl_batch_del(amendments, KL_CF_IDX, key);
        rc = KL_OK;
    }
    kl_buf_deinit(&value);
    return rc;
}

enum kl_rc kl__index_run_apply(
    struct kl__index_run *run, struct kl_batch *batch, kl__check_entry *check, void *ctx, struct kl_err *err) {
    /* The batch's own operations are written before the files are ingested, like those of earlier commits. */
    record_changes(&run->watch, batch);
    KL_TRY(suspect_changed_keys(run, err));

    struct kl_batch *amendments = kl_batch_new(run->store);
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < run->n_suspects; i++) {
        rc = check(ctx, run->suspects[i], err);
        if (rc == KL_E_NOT_FOUND) {
            rc = keep_key(batch, kl__built_key(run->suspects[i]), amendments, err);
        }
    }
    if (rc == KL_OK) {
        rc = kl_bulk_amend(run->bulk, amendments, err);
    }
    kl_batch_free(amendments);
    KL_TRY(rc);
    kl_batch_append_bulk(batch, run->bulk);
    return KL_OK;
}
