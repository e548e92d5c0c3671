/* Reads one row by primary key from a snapshot, from the latest state, or through a writer thread's batch. It tries the
 * row cache, the primary key of a cached partition, and the store, in that order. The source is allocated in the scan's
 * arena, so a point read needs no other allocation. A join rescans the source for each key, and the primary key stays
 * open between rescans. */
#include "storage/scan/scan_key.h"
#include "kv/recent.h"
#include "sql/exec/exec.h"
#include "storage/cache/separate_rows.h"
#include "storage/scan/cursor.h"
#include "storage/scan/scan_internal.h"
#include "storage/scan/tiers.h"

#define COPIED_BYTES_MAX 8192 /* a larger row of a cached partition is not worth a copy */
/* What a miss of the row cache counts toward loading the partition. The reads have then cost about as much as that. */
#define COST_UNCACHED_ROW 2

static __thread struct kl__row_cache *transaction_cache;

void kl__set_transaction_row_cache(struct kl__row_cache *cache) { transaction_cache = cache; }

/* State that a point scan needs for rescans. */
struct rescan_state {
    struct kl_engine *engine;
    struct kl_scan scan;
    struct kl_access_path path;
    /* the open primary key, or NULL before the first rescan; `fetch` is initialized at the same time */
    struct kl__entries *entries;
    struct kl__fetch fetch;
};

struct point_scan {
    struct kl__row_source base;
    struct kl_pinned row;
    struct kl_buf bytes;                    /* copy of a row from a write batch or the partition cache */
    struct kl_block *block;                 /* block that row.value points into, if the row is archived */
    struct kl__cached_partition *partition; /* cached partition that row.value points into, or NULL */
    struct rescan_state *rescan;            /* state for rescans, or NULL if they are not supported */
    int64_t seq;
    /* `cached` means that row.value belongs to a cache or to the rescan state and is not pinned */
    bool found, pinned, cached, done;
    bool needs_row; /* false if the primary key entry provides all requested columns */
    int16_t slots[];
};

static struct kl_slice row_bytes(const struct point_scan *s) {
    bool is_borrowed = s->cached || s->pinned || s->block != NULL || s->partition != NULL;
    return is_borrowed ? s->row.value : kl_buf_view(&s->bytes);
}

/* Returns the row of a primary key lookup on the first call, and KL_E_END afterwards. */
static enum kl_rc point_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct point_scan *s = KL_CONTAINER_OF(source, struct point_scan, base.source);
    if (!s->found || s->done) {
        return KL_E_END;
    }
    s->done = true;
    if (!s->needs_row) {
        s->base.view.head = (struct kl_row_head){.seq = s->seq};
        return kl__fill_slots(s->base.table, &s->base.view, s->slots, s->base.n_slots, s->base.arena, row);
    }

    enum kl_rc rc = kl__row_source_decode(&s->base, row_bytes(s), s->seq, false, row, err);

    /* A primary key entry never references a tombstone. */
    if (rc == KL_E_NOT_FOUND) {
        return kl__scan_corrupt(s->base.table, s->seq, err);
    }
    return rc == KL_E_ROW_FILTERED ? KL_E_END : rc;
}

static void point_close(struct kl_source *source) {
    struct point_scan *s = KL_CONTAINER_OF(source, struct point_scan, base.source);
    if (s->rescan != NULL && s->rescan->entries != NULL) {
        kl__entries_close(s->rescan->entries);
        kl__fetch_close(&s->rescan->fetch);
    }
    if (s->pinned) {
        kl_pinned_release(&s->row);
    }
    s->pinned = s->found = false;
    kl_block_release(s->block);
    kl__cached_partition_release(s->partition);
    kl_buf_deinit(&s->bytes);
}

bool kl__pk_entry_decode(struct kl_slice value, int64_t *ret_seq) {
    struct kl_reader r;
    kl_reader_init(&r, value);
    bool hot = kl_read_u8(&r) == 1;
    *ret_seq = (int64_t)kl_read_be64(&r);
    return hot && !r.failed && *ret_seq > 0;
}

/* Builds the KL_CF_PK key for the primary key values. Returns KL_E_NOT_FOUND if the key is too long for any row to have
 * it. */
static enum kl_rc key_of(struct kl_table *t, const struct kl_scope *scope, const struct kl_val *vals,
    struct kl_key *ret, struct kl_err *err) {
    char key_buf[KL_PK_MAX + 1];
    struct kl_buf pk = kl_buf_on(key_buf, sizeof(key_buf));
    enum kl_rc rc = kl_table_encode_pk(t, vals, &pk, err);
    if (rc == KL_OK) {
        kl_key_pk(ret, scope, t->id, kl_buf_view(&pk));
    }
    return rc == KL_E_TOO_LARGE ? KL_E_NOT_FOUND : rc;
}

static enum kl_rc fail_corrupt_entry(const struct kl_table *t, struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT, "primary key entry of table \"%s\" is corrupt", t->qualified.ptr);
}

/* Returns true if the row s->seq was found in the cached partition. The cache is consulted only if the table may have
 * archived rows, because it is not worthwhile otherwise. */
static bool get_cached(struct kl_engine *e, const struct kl_scan *scan, struct point_scan *s) {
    if (kl__may_have_segments(e, scan->table->id) &&
        (scan->view != NULL || scan->plan_checked || !kl__limits(scan->thread)->may_wait || scan->batch != NULL)) {
        s->partition = kl__cached_partition_find(e->cache.partitions, scan->table, scan->user);
    }

    /* No visibility check is needed (stamp 0): the primary key entry has chosen the version, and versions are
     * immutable. */
    s->found = s->partition != NULL && kl__cached_partition_read(s->partition, 0, s->seq, &s->bytes, &s->row.value);
    if (!s->found) {
        kl__cached_partition_release(s->partition);
        s->partition = NULL;
    }
    return s->found;
}

/* Reads the row s->seq from its segment. Call this only after searching the hot rows, because rows move from there to
 * segments. */
static enum kl_rc get_cold(struct kl_engine *e, const struct kl_scan *scan, struct point_scan *s, struct kl_err *err) {
    struct kl__partition p = kl__partition_of(e, scan);
    if (!kl__may_have_segments(e, scan->table->id)) {
        return KL_E_NOT_FOUND;
    }
    kl__rows_missed(&p, KL__COST_SEGMENT);
    enum kl_rc rc = kl__cold_row(&p, s->seq, &s->block, &s->row.value, err);
    s->found = rc == KL_OK;
    return rc;
}

/* Reads the primary key entry and then its row. Without a snapshot, the row can be replaced between the two reads, in
 * which case the lookup is retried. */
static enum kl_rc find_by_key(struct kl_engine *e, const struct kl_scan *scan, const struct kl_scope *scope,
    const struct kl_key *pk, struct point_scan *s, struct kl_err *err) {
    enum kl_rc rc = KL_E_NOT_FOUND;
    for (int tries = 0; tries < 16; tries++) {
        /* The primary key entry holds the _seq of the live row version. */
        struct kl_pinned entry;
        KL_TRY(kl_kv_get(e->options.store, scan->snap, KL_CF_PK, kl_key_view(pk), &entry, err));
        bool ok = kl__pk_entry_decode(entry.value, &s->seq);
        kl_pinned_release(&entry);
        if (!ok) {
            return fail_corrupt_entry(scan->table, err);
        }
        if (!s->needs_row || get_cached(e, scan, s)) {
            s->found = true;
            return KL_OK;
        }

        /* A flush commits the segment before it deletes the hot copy, so with the hot store read first, a row that is
         * moving is found in one of the two. The delete markers need no check, because the version was live when its
         * entry was read. */
        struct kl_key k;
        kl_key_row(&k, scope, scan->table->id, s->seq);
        rc = kl_kv_get(e->options.store, scan->snap, KL_CF_ROW, kl_key_view(&k), &s->row, err);
        s->found = s->pinned = rc == KL_OK;
        if (rc == KL_E_NOT_FOUND) {
            rc = get_cold(e, scan, s, err);
        }
        if (rc != KL_E_NOT_FOUND || scan->snap) {
            break;
        }
    }
    return rc;
}

/* Looks up the key in the cached partition, and sets *ret_rc like find_by_key. Returns false if the store must be read
 * instead. The cache needs a snapshot, which is taken only for a cached partition, because it slows other reads. */
static bool find_in_memory(struct kl_engine *e, const struct kl_scan *scan, const struct kl_key *pk,
    struct point_scan *s, enum kl_rc *ret_rc) {
    struct kl__partition p = kl__partition_of(e, scan);
    if (!p.may_use_cache) {
        return false;
    }
    if (scan->snap == NULL && kl__cached_partition_size(e->cache.partitions, scan->table, scan->user) == 0) {
        kl__rows_missed(&p, COST_UNCACHED_ROW);
        return false;
    }
    struct kl_snapshot *own = scan->snap == NULL ? kl_snapshot_take(e->options.store) : NULL;
    p.snap = own != NULL ? own : scan->snap;

    int64_t stamp;
    struct kl__index_reader reader;
    struct kl__cached_partition *cached = kl__cached_at(&p, &stamp);
    bool is_known = cached != NULL && kl__index_reader_open(&reader, cached, scan->table, 0, stamp);
    if (is_known) {
        struct kl_key prefix;
        struct kl__entry entry;
        kl_key_partition(&prefix, &p.scope, scan->table->id);
        *ret_rc = KL_E_NOT_FOUND;
        if (kl__index_read_key(&reader, kl_slice_from(kl_key_view(pk), prefix.len), &entry)) {
            /* The row is copied, because the cache can free it once the snapshot is released. */
            bool is_small = entry.row.ptr != NULL && entry.row.len <= COPIED_BYTES_MAX;
            s->row.value = is_small ? kl_arena_dup(scan->arena, entry.row) : KL_SLICE_NONE;
            s->seq = entry.seq;
            is_known = s->found = s->cached = s->row.value.ptr != NULL;
            *ret_rc = KL_OK;
        }
        kl__index_reader_close(&reader);
    } else if (cached != NULL) {
        kl__index_missed(&p, 0, KL__COST_GET);
    }
    kl__cached_partition_release(cached);
    kl_snapshot_release(e->options.store, own);
    return is_known;
}

/* Reads the primary key entry and its row through the scan's write batch. Returns KL_E_NOT_FOUND if the key does not
 * exist. */
static enum kl_rc find_in_batch(struct kl_engine *e, const struct kl_scan *scan, const struct kl_scope *scope,
    const struct kl_key *pk, struct point_scan *s, struct kl_err *err) {
    struct kl_key k;
    KL_TRY(kl_batch_get(scan->batch, KL_CF_PK, kl_key_view(pk), &s->bytes, err));
    if (!kl__pk_entry_decode(kl_buf_view(&s->bytes), &s->seq)) {
        return fail_corrupt_entry(scan->table, err);
    }
    if (!s->needs_row || get_cached(e, scan, s)) {
        s->found = true;
        return KL_OK;
    }

    kl_key_row(&k, scope, scan->table->id, s->seq);
    enum kl_rc rc = kl_batch_get(scan->batch, KL_CF_ROW, kl_key_view(&k), &s->bytes, err);
    s->found = rc == KL_OK;
    if (rc == KL_E_NOT_FOUND) {
        rc = get_cold(e, scan, s, err);
    }
    return rc == KL_E_NOT_FOUND ? fail_corrupt_entry(scan->table, err) : rc;
}

/* Returns true if neither a later commit nor the scan's batch has rewritten or removed a row version. */
static bool is_latest_row(struct kl_engine *e, const struct kl_scan *scan, const struct kl_scope *scope, int64_t seq) {
    struct kl_key k;
    kl_key_row(&k, scope, scan->table->id, seq);
    return kl_recent_sees_latest(e->options.store, scan->snap, scan->batch, KL_CF_ROW, kl_key_view(&k));
}

/* Looks up the row with the given key, using the event loop's row cache for reads of the latest state. On an event
 * loop, returns KL_E_NEEDS_POOL if the row cache has marked the key as having a large row. */
static enum kl_rc find_row(struct kl_engine *e, const struct kl_scan *scan, const struct kl_val *key,
    struct kl__row_cache *cache, struct point_scan *s, struct kl_err *err) {
    struct kl_scope scope = kl_table_scope(scan->table, scan->user, e->user_shards);
    struct kl_key pk;
    KL_TRY(key_of(scan->table, &scope, key, &pk, err));

    /* The stamp is loaded before the store is read. If a commit changes the row in between, the row is cached under an
     * outdated stamp, and is never used (cache/row_cache.c). */
    struct kl_slice name = kl_key_view(&pk);
    uint64_t hash = kl_slice_hash(name), stamp = kl__key_stamp(e->cache.key_stamps, hash);
    if (kl__key_is_large(stamp) && scan->thread == KL_THREAD_LOOP) {
        return KL_E_NEEDS_POOL;
    }

    /* The row cache has only the latest committed state, which a transaction sees if the key has not changed. */
    bool uses_cache = cache != NULL && scan->snap == NULL && scan->batch == NULL && transaction_cache == NULL;
    if (uses_cache && kl__row_cache_get(cache, hash, name, stamp, &s->seq, &s->row.value)) {
        s->found = s->cached = true;
        return KL_OK;
    }
    bool is_unchanged =
        transaction_cache != NULL && kl_recent_sees_latest(e->options.store, scan->snap, scan->batch, KL_CF_PK, name);
    struct kl_slice row;
    if (is_unchanged && kl__row_cache_get(transaction_cache, hash, name, stamp, &s->seq, &row) &&
        is_latest_row(e, scan, &scope, s->seq)) {
        kl_buf_slice(&s->bytes, row); /* the statement's next lookup may evict the row */
        s->found = true;
        return s->bytes.failed ? kl_fail_memory(err) : KL_OK;
    }

    enum kl_rc rc;
    if (scan->batch != NULL) {
        rc = find_in_batch(e, scan, &scope, &pk, s, err);
    } else if (!find_in_memory(e, scan, &pk, s, &rc)) {
        rc = find_by_key(e, scan, &scope, &pk, s, err);
    }
    KL_TRY(rc);
    if (KL_MAX(s->row.value.len, s->bytes.len) > KL__LOOP_BYTES_MAX) {
        kl__key_mark_large(e->cache.key_stamps, hash);
    }
    if (uses_cache) {
        kl__row_cache_put(cache, hash, name, stamp, s->seq, s->row.value);
    } else if (is_unchanged && s->needs_row && is_latest_row(e, scan, &scope, s->seq)) {
        kl__row_cache_put(transaction_cache, hash, name, stamp, s->seq, row_bytes(s));
    }
    return KL_OK;
}

/* If `key` is NULL, the source returns no row until it is rescanned. */
enum kl_rc kl__scan_point(struct kl_engine *e, const struct kl_scan *scan, const struct kl_val *key,
    struct kl__row_cache *cache, struct kl_source **ret, struct kl_err *err) {
    struct point_scan *s = kl_arena_calloc(scan->arena, 1, sizeof(*s) + scan->n_slots * sizeof(int16_t));
    KL_TRY_ALLOC(s, err);
    kl__row_source_init(&s->base, scan, scan->table, s->slots);
    s->base.source.next = point_next;
    s->base.source.close = point_close;

    /* With a row cache, the row is read even if the entry would suffice, because find_row may store it for later
     * statements. */
    s->needs_row = cache != NULL || kl__scan_needs_row(scan);
    s->base.source.fill = s->needs_row ? s->base.source.fill : NULL;

    enum kl_rc rc = key != NULL ? find_row(e, scan, key, cache, s, err) : KL_OK;
    if (kl_ignore_missing(rc) != KL_OK) {
        point_close(&s->base.source);
        return rc;
    }
    *ret = &s->base.source;
    return KL_OK;
}

/* ---- rescans ---- */

/* Looks up a key for a rescan, opening the primary key on first use. If the key does not exist, returns KL_OK and
 * leaves s->found false. */
static enum kl_rc find_for_rescan(struct point_scan *s, const struct kl_val *key, struct kl_err *err) {
    struct rescan_state *r = s->rescan;
    char key_buf[KL_PK_MAX + 1];
    struct kl_buf pk = kl_buf_on(key_buf, sizeof(key_buf));
    struct kl__entry entry;
    if (r->entries == NULL) {
        r->entries = kl__entries_open(r->engine, &r->scan, 0);
        kl__fetch_init(&r->fetch, r->engine, &r->scan);
        if (s->needs_row && !kl__entries_in_memory(r->entries)) {
            KL_TRY(kl__fetch_open(&r->fetch, &r->scan, err));
        }
    }

    if (kl_table_encode_pk(s->base.table, key, &pk, NULL) != KL_OK) {
        return KL_OK; /* no row can have a key that cannot be encoded */
    }
    enum kl_rc rc = kl__entries_find(r->entries, kl_buf_view(&pk), &entry, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }

    if (s->needs_row && entry.row.ptr == NULL) {
        rc = kl__fetch_row(&r->fetch, entry.seq, &entry.row, err);
        if (rc == KL_E_NOT_FOUND) {
            return fail_corrupt_entry(s->base.table, err);
        }
        KL_TRY(rc);
    }
    s->seq = entry.seq;
    s->row.value = entry.row;
    s->found = s->cached = true;
    return KL_OK;
}

static enum kl_rc point_rescan(struct kl_source *source, struct kl_eval *ev, struct kl_err *err) {
    struct point_scan *s = KL_CONTAINER_OF(source, struct point_scan, base.source);
    struct kl_val key[KL_PK_COLS_MAX];
    bool none;
    s->found = s->done = false;
    KL_TRY(kl_sql_point_key(s->rescan->path.pk, s->base.table, ev, key, &none, err));
    return none ? KL_OK : find_for_rescan(s, key, err);
}

enum kl_rc kl__point_enable_rescan(struct kl_source *source, struct kl_engine *e, const struct kl_scan *scan,
    const struct kl_access_path *path, struct kl_err *err) {
    struct point_scan *s = KL_CONTAINER_OF(source, struct point_scan, base.source);
    s->rescan = KL_ARENA_NEW(scan->arena, struct rescan_state);
    if (s->rescan == NULL) {
        point_close(source);
        return kl_fail_memory(err);
    }
    *s->rescan = (struct rescan_state){.engine = e, .scan = *scan, .path = *path};
    s->rescan->scan.filter_ranges = NULL;
    source->rescan = point_rescan;
    return KL_OK;
}
