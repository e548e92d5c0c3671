/* SELECT .. AS OF: reads the rows of a partition at an earlier timestamp.
 *
 * For each scope, the timestamp is converted to a boundary _seq between two changes. The result has two parts:
 *
 *   live rows up to the boundary    These have not changed since, so they are read through the usual keys, indexes,
 *                                   caches and segments.
 *   old rows from history entries   These come from entries above the boundary whose old row is at or below it.
 *
 * A query therefore has its usual cost, plus one entry read for each change to a row of the table since the timestamp.
 * The statement's filter removes the old rows that do not match. The policy filter is applied to both parts.
 *
 * A lookup by primary key has at most one result, so it ends when that is found. If the live row is newer than the
 * boundary, its earlier versions are followed backward, in turns with the scan of the entries. The scan remains
 * necessary for a key that has been deleted since, and is faster for one that changes often. */
#include "sql/exec/exec.h"
#include "storage/history/internal.h"
#include "storage/scan/scan_internal.h"

#include <stdlib.h>

/* amount by which an AS OF timestamp may precede the retention limit, because a timestamp such as '7 days ago' is
 * slightly more than 7 days old when it is checked */
#define SLACK_US KL_US_PER_SEC
#define ENTRIES_PER_VERSION 8 /* so many entries are scanned in the time that one is looked up */

/* A statement reads on behalf of one user, so it needs a boundary for at most two scopes. */
struct kl__as_of {
    struct kl_engine *engine;
    int64_t timestamp_us;
    /* the _seq that separates changes up to the AS OF timestamp from later ones, by scope kind; 0 if not looked up
     * yet */
    int64_t upto[KL_SCOPE_SHARED + 1];
};

struct kl__as_of *kl__as_of_new(struct kl_engine *e, int64_t timestamp_us) {
    struct kl__as_of *a = kl_xcalloc(1, sizeof(*a));
    *a = (struct kl__as_of){.engine = e, .timestamp_us = timestamp_us};
    return a;
}

void kl__as_of_free(struct kl__as_of *a) { free(a); }

/* ---- checking that the history covers the timestamp ---- */

static enum kl_rc fail_too_old(const struct kl_table *t, int64_t start_us, struct kl_err *err) {
    struct kl_buf start = {0};
    kl_rfc3339(&start, start_us);
    kl_fail_state(err, KL_E_EXEC, KL_STATE_SNAPSHOT_TOO_OLD, "snapshot too old: the history of table %s begins at %.*s",
        t->qualified.ptr, KL_FMT(kl_buf_view(&start)));
    kl_buf_deinit(&start);
    return KL_E_EXEC;
}

enum kl_rc kl__as_of_check(
    struct kl__as_of *a, const struct kl_table *t, struct kl_snapshot *snap, struct kl_err *err) {
    int64_t start_us, retained_from_us = kl_clock_wall_us() - kl__history_keep_us(t, false);
    enum kl_rc rc =
        t->options.history_seconds > 0 ? kl__history_start(a->engine, snap, t->id, &start_us, err) : KL_E_NOT_FOUND;
    if (rc == KL_E_NOT_FOUND) {
        kl_fail(err, KL_E_EXEC, "AS OF cannot read %s, which keeps no history", t->qualified.ptr);
        if (kl_table_is_stored(t)) {
            kl_err_hint(
                err, "Run ALTER TABLE %s SET (HISTORY = '7 days') to keep history from now on.", t->qualified.ptr);
        }
        return KL_E_EXEC;
    }
    KL_TRY(rc);
    if (a->timestamp_us >= start_us && a->timestamp_us >= retained_from_us - SLACK_US) {
        return KL_OK;
    }
    return fail_too_old(t, KL_MAX(start_us, retained_from_us), err);
}

/* ---- reading the rows ---- */

struct past_rows {
    struct kl__row_source base; /* row source that decodes the old rows in history entries */
    struct kl_scan scan;        /* scan of the live rows, which reads the caller's slots followed by _seq */
    struct kl_eval ev;          /* evaluation context whose budget is charged for skipped rows */
    int64_t upto;
    uint64_t n_skipped;
    struct kl_source *live; /* source of the live rows; NULL once it is exhausted */
    struct kl_val *live_row;
    struct kl_iter *entries;
    struct kl_key first; /* key of the first history entry after the AS OF timestamp */
    uint64_t n_entries;  /* the number of entries that the scan has reached */
    /* For a lookup by primary key: */
    struct kl_val *key; /* the value of each key column; NULL for another path */
    struct kl_arena key_arena;
    bool is_complete;
    struct kl_scope scope;
    int64_t version; /* the _seq of the oldest known version above the boundary, or 0 */
    struct kl_iter *versions;
    int16_t slots[];
};

/* Reads the next live row that has not changed since the timestamp. Returns KL_E_END after the last one. */
static enum kl_rc next_live(struct past_rows *s, struct kl_val *row, struct kl_err *err) {
    size_t n = s->base.n_slots;
    for (;;) {
        KL_TRY(s->live->next(s->live, s->live_row, err));
        if (s->live_row[n].i <= s->upto) {
            break;
        }
        s->version = s->key != NULL ? s->live_row[n].i : 0;
        KL_TRY(kl__scan_charge_discarded(&s->scan, &s->ev, ++s->n_skipped, err));
    }
    for (size_t i = 0; i < n; i++) {
        row[i] = s->live_row[i];
    }
    s->is_complete = s->key != NULL;
    return KL_OK;
}

/* Returns true if a row has the key of the lookup. */
static bool has_key(const struct past_rows *s, const struct kl_val *row) {
    const struct kl_table *t = s->scan.table;
    bool has = s->key != NULL;
    for (size_t k = 0; has && k < t->n_pk; k++) {
        size_t i = 0;
        while (i < s->base.n_slots && s->slots[i] != t->pk[k]) {
            i++;
        }
        has = i < s->base.n_slots && !row[i].null && kl_val_cmp(&row[i], &s->key[k]) == 0;
    }
    return has;
}

/* Steps back from s->version to the version that it replaced, and reads that if it was current at the timestamp.
 * Returns KL_E_NOT_FOUND if it was not, or if only the scan can decide. */
static enum kl_rc previous_version(struct past_rows *s, struct kl_val *row, struct kl_err *err) {
    struct kl__history_entry x;
    struct kl_key key;
    const int64_t seq = s->version;
    kl__entry_key(&key, &s->scope, s->scan.table->id, seq);
    s->version = 0;
    kl_iter_seek(s->versions, kl_key_view(&key));
    if (!kl_iter_valid(s->versions) || !kl_slice_eq(kl_iter_key(s->versions), kl_key_view(&key))) {
        KL_TRY(kl_iter_status(s->versions, err));
        return KL_E_NOT_FOUND;
    }
    KL_TRY(kl__entry_decode(kl_iter_value(s->versions), seq, &x, err));
    if (x.before_seq == 0 || x.before_seq > s->upto) {
        s->version = x.before_seq;
        return KL_E_NOT_FOUND;
    }

    if (s->n_entries > 0 && (!kl_iter_valid(s->entries) || seq <= kl_key_row_seq(kl_iter_key(s->entries)))) {
        return KL_E_NOT_FOUND; /* the scan has already returned it */
    }
    enum kl_rc rc = kl__row_source_decode(&s->base, x.before, x.before_seq, false, row, err);
    s->is_complete = rc == KL_OK && has_key(s, row);
    return s->is_complete || (rc != KL_OK && rc != KL_E_ROW_FILTERED) ? rc : KL_E_NOT_FOUND;
}

/* Reads the next row version that was current at the timestamp and has been replaced or deleted since. Returns KL_E_END
 * after the last one. */
static enum kl_rc next_replaced(struct past_rows *s, struct kl_val *row, struct kl_err *err) {
    for (;;) {
        struct kl__history_entry x;
        if (s->version != 0 && s->n_entries % ENTRIES_PER_VERSION == 0) {
            enum kl_rc rc = previous_version(s, row, err);
            if (rc != KL_E_NOT_FOUND) {
                return rc;
            }
        }
        if (s->n_entries++ == 0) {
            kl_iter_seek(s->entries, kl_key_view(&s->first));
        } else if (kl_iter_valid(s->entries)) {
            kl_iter_next(s->entries);
        }
        if (!kl_iter_valid(s->entries)) {
            KL_TRY(kl_iter_status(s->entries, err));
            return KL_E_END;
        }
        KL_TRY(kl__entry_decode(kl_iter_value(s->entries), kl_key_row_seq(kl_iter_key(s->entries)), &x, err));
        bool was_current = x.before_seq != 0 && x.before_seq <= s->upto;
        enum kl_rc rc =
            was_current ? kl__row_source_decode(&s->base, x.before, x.before_seq, false, row, err) : KL_E_ROW_FILTERED;
        if (rc != KL_E_ROW_FILTERED) {
            s->is_complete = rc == KL_OK && has_key(s, row);
            return rc;
        }
        KL_TRY(kl__scan_charge_discarded(&s->scan, &s->ev, ++s->n_skipped, err));
    }
}

static enum kl_rc past_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct past_rows *s = KL_CONTAINER_OF(source, struct past_rows, base.source);
    if (s->is_complete) {
        return KL_E_END;
    }
    if (s->live != NULL) {
        enum kl_rc rc = next_live(s, row, err);
        if (rc != KL_E_END) {
            return rc;
        }
        s->live->close(s->live);
        s->live = NULL;
    }
    return next_replaced(s, row, err);
}

static void past_close(struct kl_source *source) {
    struct past_rows *s = KL_CONTAINER_OF(source, struct past_rows, base.source);
    if (s->live != NULL) {
        s->live->close(s->live);
    }
    kl_iter_free(s->entries);
    kl_iter_free(s->versions);
    kl_arena_deinit(&s->key_arena);
    free(s->live_row);
    free(s);
}

static enum kl_rc find_boundary(
    struct kl__as_of *a, const struct kl_scope *scope, struct kl_snapshot *snap, struct kl_err *err) {
    struct kl__history_reader h = {.engine = a->engine, .scope = *scope, .snap = snap};
    int64_t upto;
    enum kl_rc rc = kl__changes_until(&h, a->timestamp_us, &upto, err);
    kl__history_reader_deinit(&h);
    a->upto[scope->kind] = rc == KL_OK ? upto : 0;
    return rc;
}

/* Returns true if the primary key was unique at every timestamp, because all schema versions have it. */
static bool always_had_key(const struct kl_table *t) {
    for (const struct kl_table_version *v = t->versions; v < t->versions + t->n_versions; v++) {
        size_t n_key = 0, n_current = 0;
        for (size_t i = 0; i < v->n_cols; i++) {
            n_key += v->cols[i].pk_pos > 0;
            for (size_t k = 0; v->cols[i].pk_pos > 0 && k < t->n_pk; k++) {
                n_current += t->cols[t->pk[k]].id == v->cols[i].id;
            }
        }
        if (n_key != t->n_pk || n_current != t->n_pk) {
            return false;
        }
    }
    return true;
}

/* Evaluates the key of a lookup into s->key. */
static enum kl_rc read_key(struct past_rows *s, const struct kl_access_path *path, struct kl_err *err) {
    const struct kl_table *t = s->scan.table;
    struct kl_val key[KL_PK_COLS_MAX];
    KL_TRY(kl_sql_point_key(path->pk, t, &s->ev, key, &s->is_complete, err)); /* true if no row can have the key */
    if (s->is_complete) {
        return KL_OK;
    }
    s->key = KL_ARENA_ARRAY(&s->key_arena, struct kl_val, t->n_pk);
    for (size_t i = 0; s->key != NULL && i < t->n_pk; i++) {
        s->key = kl_val_dup(&s->key_arena, &key[i], &s->key[i]) ? s->key : NULL;
    }
    return s->key != NULL ? KL_OK : kl_fail_memory(err);
}

enum kl_rc kl__as_of_open(struct kl__as_of *a, const struct kl_scan *scan, const struct kl_access_path *path,
    struct kl_eval *ev, struct kl_source **ret, struct kl_err *err) {
    const struct kl_scope scope = kl_table_scope(scan->table, scan->user, a->engine->user_shards);
    struct kl_key prefix;
    KL_ASSERT(scan->snap != NULL && !scan->tombstones && path->n_ends == 0);
    int64_t start_us;
    KL_TRY(kl__history_partition_start(a->engine, scan->snap, &scope, scan->table->id, &start_us, err));
    if (a->timestamp_us < start_us) {
        return fail_too_old(scan->table, start_us, err);
    }

    if (a->upto[scope.kind] == 0) {
        KL_TRY(find_boundary(a, &scope, scan->snap, err));
    }
    if (a->upto[scope.kind] == INT64_MAX) {
        return kl__open_path(a->engine, scan, path, ev, NULL, ret, err);
    }
    struct past_rows *s = kl_xcalloc(1, sizeof(*s) + (scan->n_slots + 1) * sizeof(*s->slots));
    kl__row_source_init(&s->base, scan, scan->table, s->slots);
    s->base.source = (struct kl_source){.next = past_next, .close = past_close, .n_first = scan->n_slots};
    s->ev = *ev;
    s->upto = a->upto[scope.kind];
    s->slots[scan->n_slots] = KL_COL_SEQ;
    s->scan = *scan;
    s->scan.slots = s->slots;
    s->scan.n_slots++;
    s->live_row = kl_xcalloc(s->scan.n_slots, sizeof(*s->live_row));
    kl__entries_key(&prefix, &scope, scan->table->id);
    kl__entry_key(&s->first, &scope, scan->table->id, s->upto + 1);
    const struct kl_iter_options entries = {.cf = KL_CF_DEAD, .prefix = kl_key_view(&prefix), .snap = scan->snap};
    s->entries = kl_iter_new(a->engine->options.store, &entries);
    const bool is_lookup = path->pk != NULL && always_had_key(scan->table);
    s->versions = is_lookup ? kl_iter_new(a->engine->options.store, &entries) : NULL;
    s->scope = scope;

    struct kl_source *live;
    enum kl_rc rc = is_lookup ? read_key(s, path, err) : KL_OK;
    if (rc == KL_OK) {
        rc = kl__open_path(a->engine, &s->scan, path, ev, NULL, &live, err);
    }
    if (rc != KL_OK) {
        past_close(&s->base.source);
        return rc;
    }
    s->live = live;
    *ret = &s->base.source;
    return KL_OK;
}
