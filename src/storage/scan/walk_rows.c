/* Visits the live rows of all partitions of a table; see walk_rows.h. */
#include "storage/scan/walk_rows.h"
#include "storage/scan/corrupt_rows.h"
#include "storage/scan/projection.h"

static struct kl__partition partition_of(const struct kl__row_walk *rows) {
    const struct kl__walk *walk = &rows->walk;
    return (struct kl__partition){.engine = walk->engine,
        .thread = KL_THREAD_BACKGROUND,
        .table = rows->table,
        .scope = walk->scope,
        .snap = walk->snap};
}

static enum kl_rc enter_partition(struct kl__row_walk *rows, struct kl_err *err) {
    const struct kl__walk *walk = &rows->walk;
    if (rows->enter != NULL) {
        KL_TRY(rows->enter(rows->ctx, &walk->scope, err));
    }
    const struct kl__partition p = partition_of(rows);
    rows->watermark = 0;
    return kl__may_have_segments(walk->engine, rows->table->id) ? kl__watermark(&p, &rows->watermark, err) : KL_OK;
}

/* Visits a row of the hot store, unless it is a tombstone or the leftover copy of an archived row. */
static enum kl_rc visit_hot_row(struct kl__walk *walk, struct kl_err *err) {
    struct kl__row_walk *rows = KL_CONTAINER_OF(walk, struct kl__row_walk, walk);
    struct kl_slice bytes = kl_iter_value(walk->it);
    int64_t seq = kl_key_row_seq(kl_iter_key(walk->it));
    struct kl_row_head head;
    if (walk->is_first_key) {
        KL_TRY(enter_partition(rows, err));
    }
    if (kl_row_head(bytes, seq, &head) != KL_OK) {
        return kl__scan_corrupt(rows->table, seq, err);
    }
    return head.tombstone || seq <= rows->watermark ? KL_OK : rows->visit(rows->ctx, bytes, seq, err);
}

static enum kl_rc visit_archived_row(void *ctx, struct kl_slice bytes, int64_t seq, struct kl_err *err) {
    struct kl__row_walk *rows = ctx;
    /* Committing before the row leaves work for the end of the step, which then saves the position. */
    KL_TRY(kl__walk_commit_if_full(&rows->walk, err));
    return rows->visit(rows->ctx, bytes, seq, err);
}

static enum kl_rc visit_segments(struct kl__walk *walk, struct kl_err *err) {
    struct kl__row_walk *rows = KL_CONTAINER_OF(walk, struct kl__row_walk, walk);
    KL_TRY(enter_partition(rows, err));
    const struct kl__partition p = partition_of(rows);
    const struct kl_parquet_projection projection = {rows->table, rows->cols, rows->n_cols};
    return kl__each_archived_row(&p, rows->watermark, &projection, visit_archived_row, rows, err);
}

enum kl_rc kl__walk_rows(struct kl__row_walk *rows, struct kl_err *err) {
    rows->phases[0] = (struct kl__walk_phase){KL_CF_ROW, rows->table->id, .visit_key = visit_hot_row};
    rows->phases[1] = (struct kl__walk_phase){KL_CF_SEG, rows->table->id, .visit_partition = visit_segments};
    rows->walk.phases = rows->phases;
    rows->walk.n_phases = KL_LEN(rows->phases);
    rows->walk.is_shared = kl__has_only_shared_keys(rows->table);
    return kl__walk_run(&rows->walk, err);
}
