/* Decides when a partition's segments are rewritten without their deleted, overwritten and dropped values.
 *
 *   due         The cycle (writer/scrubs.h) has ended in which one of its dead rows or tombstones expired.
 *   half dead   It is a cycle old, and would not be due within another one.
 *   empty       It has no row left, so that it is only deleted.
 *   dropped     It has values of a dropped column. Hot rows with such values are archived, because a flush omits them.
 *               That does not wait for a cycle, because each later tombstone and history entry would copy the values.
 *
 * A rewrite removes everything that has expired, so the first two rules apply to a segment at most once per cycle. The
 * decision reads only the segment records and the delete marks, and never a file. */
#include "os/pacing.h"
#include "storage/archive/archive.h"
#include "storage/archive/segment_writer.h"
#include "storage/purge/purge.h"
#include "storage/writer/scrubs.h"

#define RECORD_BYTES ((size_t)16 << 20)
#define DROPPED_DELAY_S 3600 /* lets the steps of a migration share one rewrite */

/* ---- dropped columns ---- */

static bool has_column(const struct kl_table *t, uint32_t id) {
    for (size_t i = 0; i < t->n_cols; i++) {
        if (t->cols[i].id == id) {
            return true;
        }
    }
    return false;
}

static bool segment_has_dropped_values(const struct kl_table *t, const struct kl_segment *s) {
    for (const struct kl_segment_col *c = s->cols; s->schema_version < t->version && c < s->cols + s->n_cols; c++) {
        if (c->nulls < s->rows && !has_column(t, c->column_id)) {
            return true;
        }
    }
    return false;
}

/* Returns true if an encoded row has a value other than NULL in a dropped column. */
static bool row_has_dropped_values(const struct kl_table *t, struct kl_slice row, int64_t seq) {
    struct kl_row_view view;
    if (kl_table_open_row(t, row, seq, &view) != KL_OK || view.head.schema_version == t->version) {
        return false;
    }
    for (unsigned i = 0; i < view.layout->n_cols; i++) {
        struct kl_val value;
        if (!has_column(t, view.layout->cols[i].column_id)) {
            kl_row_get(&view, i, &value);
            if (!value.null) {
                return true;
            }
        }
    }
    return false;
}

/* Archives the hot rows up to the last one that has a value of a dropped column. */
static enum kl_rc archive_dropped_values(struct kl__segment_build *like, struct kl_err *err) {
    const struct kl_table *t = like->table;
    if (!kl__has_dropped_columns(t)) {
        return KL_OK;
    }

    const struct kl__partition p = {.engine = like->engine, .table = like->table, .scope = like->scope};
    int64_t upto = 0;
    struct kl_iter *it = kl__partition_iter(&p, KL_CF_ROW);
    for (kl_iter_seek_last(it); upto == 0 && kl_iter_valid(it); kl_iter_prev(it)) {
        const int64_t seq = kl_key_row_seq(kl_iter_key(it));
        kl_pace_row();
        upto = row_has_dropped_values(t, kl_iter_value(it), seq) ? seq : 0;
    }
    KL_TRY(kl_iter_end(it, KL_OK, err));
    if (upto == 0) {
        return KL_OK;
    }

    /* The first request survives a crash after the flush, and the second one a scrub that began before it. */
    const int64_t scrub_s = kl__scrub_time_s(t, kl_clock_wall_ms() / 1000);
    KL_TRY(kl__scrub_request(like->engine, scrub_s, err));
    KL_TRY(kl__flush_upto(like, upto, err));
    return kl__scrub_request(like->engine, scrub_s, err);
}

/* ---- scheduling ---- */

static int64_t deadline_s(const struct kl_table *t, int64_t removed_s) {
    return kl__purge_cycle_s(t, removed_s + kl_table_retention_ms(t) / 1000);
}

/* Returns the time at which the values in a segment's record make it due, or 0. */
static int64_t schedule_segment(const struct kl_table *t, const struct kl__due_record *record) {
    kl_auto_arena arena;
    kl_arena_init(&arena, RECORD_BYTES);
    struct kl_segment s;
    if (kl_segment_decode(record->value, kl_key_row_seq(record->key), &arena, &s) != KL_OK) {
        return 0; /* the placeholder of an empty segment */
    }
    if (segment_has_dropped_values(t, &s)) {
        return record->now_s + DROPPED_DELAY_S;
    }
    return s.tombstones > 0 ? deadline_s(t, kl_snowflake_ms(s.first_tombstone) / 1000) : 0;
}

/* Schedules a partition's check for a new segment or delete mark, or for a row with values of a dropped column. Such
 * rows are found by a scan, which follows the statement that drops the column or restores the table. */
static void schedule_segments(const struct kl__due_record *record, struct kl__due_key *key) {
    if (record->cf == KL_CF_ROW ? !record->is_scan : record->id >= KL_IDEMPOTENCY_ID) {
        return;
    }

    const struct kl_table *t = kl_cat_table_by_id(record->cat, record->id);
    int64_t at_s = 0;
    if (t == NULL) { /* it is being restored */
        at_s = kl__due_round(record->now_s * 1000, DROPPED_DELAY_S) + DROPPED_DELAY_S;
    } else if (record->cf == KL_CF_SEG) {
        at_s = schedule_segment(t, record);
    } else if (record->cf == KL_CF_DEAD) {
        at_s = kl__due_round(record->now_s * 1000, kl__purge_step_s(t)) + kl__purge_step_s(t);
    } else if (row_has_dropped_values(t, record->value, kl_key_row_seq(record->key))) {
        at_s = record->now_s + DROPPED_DELAY_S;
    }
    key->at_s = at_s != 0 ? KL_MAX(at_s, record->not_before_s) : 0;
}

/* ---- choosing segments ---- */

struct expiry {
    struct kl__due_work *work;
    struct kl__segment_build build; /* names the partition, and holds the records in `run` */
    struct kl__needed_versions needed;
    int64_t after_seq; /* the segments up to this one need no rewrite now */
    /* The segment to rewrite, preceded by the placeholder of an empty one, if there is one. */
    struct kl_segment run[2];
    size_t n_run;
    int64_t due_s; /* the time since which that segment is due, or 0 if it is rewritten for its space */
};

/* Sets *ret to whether the segment must be rewritten now. Otherwise, schedules its next check. */
static enum kl_rc judge_segment(
    struct expiry *x, const struct kl_segment *s, struct kl_iter *marks, bool *ret, struct kl_err *err) {
    const struct kl_table *t = x->build.table;
    const int64_t now_s = kl_clock_wall_ms() / 1000, cycle_s = KL__CYCLE_STEPS * kl__purge_step_s(t);
    int64_t due_s = s->tombstones > 0 ? deadline_s(t, kl_snowflake_ms(s->first_tombstone) / 1000) : INT64_MAX;
    uint64_t removable = s->last_seq <= kl__expired_seq(t) ? s->tombstones : 0;

    struct kl_key from;
    kl_key_row(&from, &x->build.scope, t->id, s->first_seq);
    for (kl_iter_seek(marks, kl_key_view(&from)); kl_iter_valid(marks); kl_iter_next(marks)) {
        const int64_t seq = kl_key_row_seq(kl_iter_key(marks));
        if (seq > s->last_seq) {
            break;
        }
        /* A mark without a time is at least as old as a restore or an upgrade, which have their own delays. */
        const int64_t mark_s = deadline_s(t, kl__mark_time_s(kl_iter_value(marks)));
        if (kl__has_seq(x->needed.seqs, x->needed.n, seq)) {
            kl__due_again(x->work, KL_MAX(mark_s, kl__purge_cycle_s(t, now_s)));
        } else {
            due_s = KL_MIN(due_s, mark_s);
            removable++;
        }
        kl_pace_row();
    }
    KL_TRY(kl_iter_status(marks, err));

    const int64_t rested_s = s->created_us / KL_US_PER_SEC + cycle_s;
    const bool is_half_dead = 2 * removable >= s->rows && due_s > KL_MAX(now_s, rested_s) + cycle_s;
    x->due_s = due_s <= now_s ? KL_MAX(due_s, kl__purge_cycle_s(t, now_s) - 2 * cycle_s) : 0;
    *ret = due_s <= now_s || removable >= s->rows || (is_half_dead && rested_s <= now_s) ||
           segment_has_dropped_values(t, s);
    if (!*ret && due_s != INT64_MAX) {
        kl__due_again(x->work, is_half_dead ? rested_s : due_s);
    }
    return KL_OK;
}

/* Finds the first segment after x->after_seq that must be rewritten, and advances x->after_seq to just before its run.
 * Returns KL_E_END if there is none. */
static enum kl_rc find_run(struct expiry *x, struct kl_err *err) {
    KL_TRY(kl__segment_build_refresh(&x->build, err));
    const struct kl__partition p = {.engine = x->build.engine, .table = x->build.table, .scope = x->build.scope};
    kl_auto_iter *records = kl__partition_iter(&p, KL_CF_SEG);
    kl_auto_iter *marks = kl__partition_iter(&p, KL_CF_DEAD);
    struct kl_key from;
    kl_key_row(&from, &p.scope, p.table->id, x->after_seq + 1);

    x->n_run = 0;
    for (kl_iter_seek(records, kl_key_view(&from)); kl_iter_valid(records); kl_iter_next(records)) {
        struct kl_segment s;
        bool is_chosen = false;
        kl_arena_reset(&x->build.arena); /* a placeholder uses none of it */
        KL_TRY(kl__segment_of(&p, records, &x->build.arena, &s, err));
        if (s.rows == 0) {
            x->run[0] = s;
            x->n_run = 1;
            continue;
        }
        KL_TRY(judge_segment(x, &s, marks, &is_chosen, err));
        if (is_chosen) {
            x->run[x->n_run++] = s;
            return KL_OK;
        }
        x->n_run = 0;
        x->after_seq = s.last_seq;
    }
    KL_TRY(kl_iter_status(records, err));
    return KL_E_END;
}

/* Rewrites the next segment that needs it. The caller holds the table's row movement lock. */
static enum kl_rc rewrite_next(struct expiry *x, struct kl_err *err) {
    KL_TRY(find_run(x, err));
    const struct kl_table *t = x->build.table;
    const struct kl_segment *s = &x->run[x->n_run - 1];
    struct kl__rewrite rewrite = {.old = x->run, .n_old = x->n_run, .is_background = true};
    if (x->due_s != 0) {
        rewrite.scrub_s = x->due_s + kl__purge_step_s(t);
    } else if (segment_has_dropped_values(t, s)) {
        rewrite.scrub_s = kl__scrub_time_s(t, kl_clock_wall_ms() / 1000);
    }
    if (s->tombstones > 0) {
        KL_TRY(kl__retention_cover(x->build.engine, t, KL_MIN(s->last_seq, kl__expired_seq(t)), err));
    }
    KL_TRY(kl_fault_check("purge.rewrite", err));
    KL_TRY(kl__compact_segments(&x->build, &rewrite, err));

    /* A file that has no row left has become a placeholder, which the next run may absorb. */
    x->after_seq = s->last_seq - 1;
    return KL_OK;
}

/* Returns KL_E_NOT_FOUND if the partition has no segment. */
static enum kl_rc find_any_segment(const struct kl__partition *p, struct kl_err *err) {
    struct kl_key prefix;
    kl_key_partition(&prefix, &p->scope, p->table->id);
    const struct kl_iter_options options = {.cf = KL_CF_SEG, .prefix = kl_key_view(&prefix)};
    return kl_kv_has(p->engine->options.store, &options, err);
}

/* Rewrites the partition's segments that need it, and schedules the next check of the others. */
static enum kl_rc expire_partition(struct expiry *x, struct kl_err *err) {
    struct kl_engine *e = x->build.engine;
    const uint32_t table = x->build.table->id;
    KL_TRY(archive_dropped_values(&x->build, err));
    const struct kl__partition p = {.engine = e, .table = x->build.table, .scope = x->build.scope};
    enum kl_rc rc = find_any_segment(&p, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc); /* the first segment schedules its own check */
    }
    KL_TRY(kl__needed_versions_read(&p, &x->needed, err));

    /* Most checks find nothing, so the lock is taken only afterward. It is released after each segment, because flushes
     * and erasures wait for it. */
    int64_t rewritten_seq = 0;
    while ((rc = find_run(x, err)) == KL_OK) {
        if (x->run[x->n_run - 1].last_seq == rewritten_seq) { /* a concurrent write has made it due again */
            x->after_seq = rewritten_seq;
            kl__due_again(x->work, kl__purge_cycle_s(x->build.table, x->work->now_s));
            continue;
        }
        kl_pace();
        kl__cold_lock_exclusive(e, table);
        rc = rewrite_next(x, err);
        kl__cold_unlock(e, table);
        if (rc != KL_OK) {
            break;
        }
        rewritten_seq = x->after_seq + 1;
    }
    return rc == KL_E_END ? KL_OK : rc;
}

/* Runs the task for one partition, and records a failure for system.problems. */
static enum kl_rc expire_segments(struct kl__due_work *work, struct kl_err *err) {
    struct kl_engine *e = work->engine;
    struct expiry x = {.work = work};
    enum kl_rc rc = kl__segment_build_init(&x.build, e, work->table->id, work->stop);
    if (rc == KL_OK) {
        x.build.scope = work->scope;
        rc = expire_partition(&x, err);
    }
    free(x.needed.seqs);
    kl__segment_build_deinit(&x.build);

    kl_auto_table *now = kl_catalog_table(e->options.catalog, work->table->id);
    if (rc == KL_OK || now == NULL) {
        return KL_OK;
    }
    kl_err_prefix(err, "table %s", now->qualified.ptr);
    kl__purge_note_failure(e, &e->archive.purging->rewrite, x.due_s != 0 ? x.due_s : work->key.at_s, err);
    return rc;
}

enum kl_rc kl__purge_dropped_columns(struct kl_engine *e, struct kl_table *t, const struct kl_scope *scope,
    const _Atomic bool *stop, struct kl_err *err) {
    const int64_t now_s = kl_clock_wall_ms() / 1000;
    struct kl__due_work work = {
        .engine = e, .key.at_s = now_s, .scope = *scope, .table = t, .stop = stop, .now_s = now_s};
    return kl__has_dropped_columns(t) ? expire_segments(&work, err) : KL_OK;
}

const struct kl__due_task kl__segments_task = {.action = "remove expired values from archived files",
    .cf = KL_CF_SEG,
    .more_cfs = 1u << KL_CF_DEAD | 1u << KL_CF_ROW,
    .schedule = schedule_segments,
    .needs_table = true,
    .run = expire_segments};
