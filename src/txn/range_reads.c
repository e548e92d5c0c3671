/* Lets a search depend on the keys and ranges of its conditions (sql/exec/reads.h) instead of on the whole partition.
 *
 * Another transaction's change conflicts if the row is in one of these ranges afterward, or was in one at the latest
 * snapshot of this transaction. The store keeps no replaced versions, so a paused workspace retains that snapshot. If
 * it has expired, every update or deletion that could have moved a row is a conflict.
 *
 * Runs on the thread that owns the workspace. */
#include "sql/exec/reads.h"
#include "txn/internal.h"
#include "txn/validate.h"

/* Limits for one partition. Each new row is looked up in all groups, and compared with all intervals of its key. */
#define GROUPS_MAX 16
#define INTERVALS_MAX 64
#define ENTRY_BYTES 128 /* approximate memory of an interval and its map entry */
#define SLOTS_MAX (GROUPS_MAX * (KL_READ_COLS_MAX + 1))

struct interval {
    struct interval *next;
    uint64_t lo, hi;
};

/* The reads that restrict the same columns. */
struct group {
    struct kl_read_columns columns;
    struct kl_map intervals; /* maps kl_read.key to a list of intervals */
};

struct kl__range_reads {
    struct group groups[GROUPS_MAX];
    size_t n_groups;
    int16_t slots[1 + SLOTS_MAX]; /* KL_COL_SEQ, followed by the columns of all groups */
    size_t n_slots;
    bool rows_can_move; /* false if the groups use only the primary key, which all versions of a row share */
};

/* ---- recording ---- */

static void add_slot(struct kl__range_reads *ranges, const struct kl_table *t, int16_t col) {
    ranges->rows_can_move |= col == KL_COL_SEQ || t->cols[col].pk_pos == 0;
    for (size_t i = 0; i < ranges->n_slots; i++) {
        if (ranges->slots[i] == col) {
            return;
        }
    }
    ranges->slots[ranges->n_slots++] = col;
}

/* Returns the group for these columns, which is added if necessary. Returns NULL if there are too many. */
static struct group *group_of(struct kl__txn_partition *p, const struct kl_read_columns *columns) {
    struct kl__range_reads *ranges = p->ranges;
    for (size_t i = 0; i < ranges->n_groups; i++) {
        if (memcmp(&ranges->groups[i].columns, columns, sizeof(*columns)) == 0) {
            return &ranges->groups[i];
        }
    }
    if (ranges->n_groups == GROUPS_MAX) {
        return NULL;
    }

    for (size_t i = 0; i < columns->n_cols; i++) {
        add_slot(ranges, p->table, columns->cols[i]);
    }
    if (columns->range_col != KL_READ_NO_RANGE) {
        add_slot(ranges, p->table, columns->range_col);
    }
    ranges->groups[ranges->n_groups].columns = *columns;
    return &ranges->groups[ranges->n_groups++];
}

/* Adds a read to a partition. Returns false if the transaction must depend on the whole partition instead. */
static bool add_read(struct kl__workspace *ws, struct kl__txn_partition *p, const struct kl_read *read) {
    if ((read->columns.n_cols == 0 && read->columns.range_col == KL_READ_NO_RANGE) || p->table != p->committed_table ||
        read->columns.version != p->table->version || ws->n_ranges == KL_TRANSACTION_READS_MAX) {
        return false;
    }
    if (p->ranges == NULL) {
        p->ranges = KL_ARENA_NEW(&ws->writer.drain, struct kl__range_reads);
        if (p->ranges == NULL) {
            return false;
        }
        p->ranges->slots[p->ranges->n_slots++] = KL_COL_SEQ;
    }
    struct group *group = group_of(p, &read->columns);
    if (group == NULL) {
        return false;
    }

    const struct kl_slice key = kl_slice(&read->key, sizeof(read->key));
    size_t n = 0;
    for (struct interval *x = kl_map_get(&group->intervals, key); x != NULL; x = x->next) {
        if (++n == INTERVALS_MAX || (read->lo <= x->hi && x->lo <= read->hi)) {
            x->lo = KL_MIN(x->lo, read->lo);
            x->hi = KL_MAX(x->hi, read->hi);
            return true;
        }
    }

    struct interval *added = kl_arena_alloc(&ws->writer.drain, ENTRY_BYTES);
    if (added == NULL) {
        return false;
    }
    *added = (struct interval){kl_map_put(&group->intervals, key, added), read->lo, read->hi};
    ws->n_ranges++;
    return true;
}

void kl__workspace_reads_ranges(
    struct kl__workspace *ws, struct kl_table *t, struct kl_slice user, const struct kl_reads *reads) {
    struct kl__txn_partition *p = kl__txn_partition_of(ws, &(struct kl_change){.table = t, .user = user}, NULL);
    for (size_t i = 0; i < reads->n && !p->read; i++) {
        const struct kl_read *read = &reads->all[i];
        if (read->columns.table == t->id && read->lo <= read->hi) {
            p->read = !add_read(ws, p, read);
        }
    }
}

void kl__txn_free_ranges(struct kl__txn_partition *p) {
    for (size_t i = 0; p->ranges != NULL && i < p->ranges->n_groups; i++) {
        kl_map_deinit(&p->ranges->groups[i].intervals);
    }
}

/* ---- validation ---- */

/* Returns KL_E_CONFLICT if a range contains the row version whose slots are in `row`. */
static enum kl_rc check_version(const struct kl__txn_partition *p, const struct kl_val *row, struct kl_arena *arena) {
    const struct kl__range_reads *ranges = p->ranges;
    struct kl_val *by_column = kl_arena_alloc(arena, (p->table->n_cols + 1) * sizeof(*by_column));
    if (by_column == NULL) {
        return KL_E_CONFLICT;
    }
    for (size_t i = 1; i < ranges->n_slots; i++) {
        by_column[ranges->slots[i]] = row[i];
    }

    for (size_t i = 0; i < ranges->n_groups; i++) {
        uint64_t key, at;
        kl_reads_locate(&ranges->groups[i].columns, by_column, row[0].i, &key, &at);
        const struct interval *x = kl_map_get(&ranges->groups[i].intervals, kl_slice(&key, sizeof(key)));
        for (; x != NULL; x = x->next) {
            if (x->lo <= at && at <= x->hi) {
                return KL_E_CONFLICT;
            }
        }
    }
    return KL_OK;
}

/* Checks the row that has the primary key of `changed` in the scan's snapshot, if there is one. */
static enum kl_rc check_old_by_key(const struct kl__workspace *ws, const struct kl__txn_partition *p,
    const struct kl_scan *scan, const struct kl_row_view *changed, struct kl_err *err) {
    struct kl_val key[KL_PK_COLS_MAX], row[1 + SLOTS_MAX];
    for (size_t i = 0; i < p->table->n_pk; i++) {
        KL_TRY(kl_table_get(p->table, changed, p->table->pk[i], scan->arena, &key[i]));
    }

    struct kl_source *source;
    KL_TRY(kl__scan_point(ws->engine, scan, key, NULL, &source, err));
    enum kl_rc rc = source->next(source, row, err);
    if (rc == KL_OK) {
        rc = check_version(p, row, scan->arena);
    }
    source->close(source);
    return rc == KL_E_END ? KL_OK : rc;
}

/* Works like check_old_by_key without a primary key. A row links only to its first and its previous version, so it is
 * a conflict if the snapshot has another one. */
static enum kl_rc check_old_by_seq(const struct kl__workspace *ws, const struct kl__txn_partition *p,
    const struct kl_scan *scan, const struct kl_row_head *changed, struct kl_err *err) {
    struct kl__partition then = kl__txn_partition(ws, p, scan->snap);
    int64_t newest;
    then.thread = scan->thread;
    KL_TRY(kl__newest_seq(&then, &newest, err));
    if (changed->origin_seq > newest) {
        return KL_OK;
    }

    struct kl__finder *finder;
    struct kl_val row[1 + SLOTS_MAX];
    int64_t seq = changed->prev_seq <= newest ? changed->prev_seq : changed->origin_seq;
    KL_TRY(kl__finder_new(ws->engine, scan, &finder, err));
    enum kl_rc rc = seq != 0 ? kl__find_row(finder, seq, scan->n_slots, row, err) : KL_E_NOT_FOUND;
    if (rc == KL_OK) {
        rc = check_version(p, row, scan->arena);
    }
    kl__finder_free(finder);
    return rc == KL_E_NOT_FOUND ? KL_E_CONFLICT : rc;
}

enum kl_rc kl__txn_validate_ranges(const struct kl__workspace *ws, const struct kl__txn_partition *p,
    const struct kl_row_view *changed, struct kl_arena *arena, bool is_brief, struct kl_err *err) {
    const struct kl__range_reads *ranges = p->ranges;
    if (ranges == NULL) {
        return KL_OK;
    }
    if (p->table != p->committed_table) { /* other transactions can only append columns (kl__txn_follow_tables) */
        return KL_E_CONFLICT;
    }

    /* A tombstone may contain only the primary key. */
    if (!changed->head.tombstone || !ranges->rows_can_move) {
        struct kl_val row[1 + SLOTS_MAX];
        KL_TRY(kl__fill_slots(p->table, changed, ranges->slots, ranges->n_slots, arena, row));
        KL_TRY(check_version(p, row, arena));
        if (!ranges->rows_can_move || changed->head.origin_seq == changed->head.seq) {
            return KL_OK;
        }
    }

    const struct kl_scan scan = {.thread = is_brief ? KL_THREAD_PINNED : KL_THREAD_BACKGROUND,
        .table = p->table,
        .user = p->scope.user,
        .snap = ws->snap != NULL ? ws->snap : ws->retained,
        .plan_checked = true,
        .slots = ranges->slots,
        .n_slots = ranges->n_slots,
        .arena = arena,
        .bypass_policies = true};
    if (scan.snap == NULL) {
        return KL_E_CONFLICT;
    }
    enum kl_rc rc = p->table->n_pk > 0 ? check_old_by_key(ws, p, &scan, changed, err)
                                       : check_old_by_seq(ws, p, &scan, &changed->head, err);
    return kl__needs_pool(rc) ? KL_E_NEEDS_POOL : rc;
}
