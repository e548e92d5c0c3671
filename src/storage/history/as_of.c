/* SELECT .. AS OF: reads the rows of a partition at an earlier timestamp.
 *
 * For each scope, the timestamp is converted to a boundary _seq between two changes. The result has two parts:
 *
 *   live rows up to the boundary    These have not changed since, so they are read through the usual keys, indexes,
 *                                   caches and segments.
 *   old rows from history entries   These come from entries above the boundary whose old row is at or below it.
 *
 * A query therefore has its usual cost, plus one entry read for each change to a row of the table since the timestamp.
 * The statement's filter removes the old rows that do not match. The policy filter is applied to both parts. */
#include "storage/history/internal.h"
#include "storage/scan/scan_internal.h"

#include <stdlib.h>

/* amount by which an AS OF timestamp may precede the retention limit, because a timestamp such as '7 days ago' is
 * slightly more than 7 days old when it is checked */
#define SLACK_US KL_US_PER_SEC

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
    bool has_begun;      /* true once the `entries` iterator has been positioned */
    int16_t slots[];
};

static enum kl_rc next_live(struct past_rows *s, struct kl_val *row, struct kl_err *err) {
    size_t n = s->base.n_slots;
    for (;;) {
        KL_TRY(s->live->next(s->live, s->live_row, err));
        if (s->live_row[n].i <= s->upto) {
            break;
        }
        KL_TRY(kl__scan_charge_discarded(&s->scan, &s->ev, ++s->n_skipped, err));
    }
    for (size_t i = 0; i < n; i++) {
        row[i] = s->live_row[i];
    }
    return KL_OK;
}

/* Reads the next row version that was current at the timestamp and has been replaced or deleted since. Returns KL_E_END
 * after the last one. */
static enum kl_rc next_replaced(struct past_rows *s, struct kl_val *row, struct kl_err *err) {
    for (;;) {
        struct kl__history_entry x;
        if (!s->has_begun) {
            kl_iter_seek(s->entries, kl_key_view(&s->first));
        } else if (kl_iter_valid(s->entries)) {
            kl_iter_next(s->entries);
        }
        s->has_begun = true;
        if (!kl_iter_valid(s->entries)) {
            KL_TRY(kl_iter_status(s->entries, err));
            return KL_E_END;
        }
        KL_TRY(kl__entry_decode(kl_iter_value(s->entries), kl_key_row_seq(kl_iter_key(s->entries)), &x, err));
        bool was_current = x.before_seq != 0 && x.before_seq <= s->upto;
        enum kl_rc rc =
            was_current ? kl__row_source_decode(&s->base, x.before, x.before_seq, false, row, err) : KL_E_ROW_FILTERED;
        if (rc != KL_E_ROW_FILTERED) {
            return rc;
        }
        KL_TRY(kl__scan_charge_discarded(&s->scan, &s->ev, ++s->n_skipped, err));
    }
}

static enum kl_rc past_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct past_rows *s = KL_CONTAINER_OF(source, struct past_rows, base.source);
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
    s->entries = kl_iter_new(a->engine->options.store,
        &(struct kl_iter_options){.cf = KL_CF_DEAD, .prefix = kl_key_view(&prefix), .snap = scan->snap});
    struct kl_source *live;
    enum kl_rc rc = kl__open_path(a->engine, &s->scan, path, ev, NULL, &live, err);
    if (rc != KL_OK) {
        past_close(&s->base.source);
        return rc;
    }
    s->live = live;
    *ret = &s->base.source;
    return KL_OK;
}
