/* Automatic flushes. Every flush.check_interval_seconds, a flush job is started for each table that has a partition
 * that is due. Tables without a FLUSH_POLICY use the policy from the configuration.
 *
 *   rows:N       a partition is due when it has N hot rows, including tombstones
 *   interval:S   a partition is due when its oldest hot row was written S seconds ago
 *
 * The configured policy also keeps the newest flush.keep_rows rows hot, up to flush.keep_bytes. It archives by age only
 * if flush.min_bytes would move, because a small file costs more than its rows do in the hot store. Both rules are
 * relaxed after IDLE_MS.
 *
 * A check examines only candidates: the partitions that were written since the last check, and those that the due list
 * has found due. The candidates are in memory. With an interval, a partition's key stays on the due list until it is
 * archived, unless it is too small for that. Without one, a restart postpones the check until the partition's next
 * write. */
#include "catalog/account_table.h"
#include "storage/archive/archive.h"
#include "storage/files/garbage.h"
#include "storage/files/storages.h"
#include "storage/scan/tiers.h"
#include "storage/writer/due/shared.h"
#include "storage/writer/timers.h"

#include <stdio.h>
#include <stdlib.h>

#define TARGET "flush"
#define IDLE_MS (30 * KL_US_PER_DAY / 1000)
#define FEW_ROWS 32    /* stepping over this many rows is cheaper than a seek to the last one */
#define IDLE_DIVISOR 8 /* an idle partition needs only this fraction of flush.min_bytes */

/* Flush thresholds. A value of 0 disables that threshold. */
struct policy {
    uint32_t rows, interval_s, min_bytes, keep_rows, keep_bytes;
};
/* Sets of partitions, whose keys are built by kl_key_partition. */
struct kl__flush_checks {
    pthread_mutex_t lock; /* leaf lock that protects both sets */
    struct kl_map candidates;
    struct kl_map due; /* result of the last check; written only by the background thread */
};
struct verdict {
    int64_t upto;   /* the _seq up to which rows must be archived now, or 0 */
    int64_t next_s; /* otherwise, the time at which that may change without a write, or 0 */
};

/* Returns the table's flush policy, or the configured default if it has none. */
static struct policy find_policy(const struct kl_engine *e, const struct kl_table *t) {
    const struct kl_table_options *o = &t->options;
    if (!kl_table_is_stored(t) || o->flush_rows == KL_FLUSH_NEVER) {
        return (struct policy){0};
    }
    if (o->flush_rows > 0 || o->flush_interval_s > 0) {
        return (struct policy){.rows = o->flush_rows, .interval_s = o->flush_interval_s};
    }
    /* A partition that reaches the row limit must have a substantial number of rows to archive. */
    uint32_t keep_rows = e->options.flush_rows > 0 ? KL_MIN(e->options.flush_keep_rows, e->options.flush_rows / 2)
                                                   : e->options.flush_keep_rows;
    return (struct policy){e->options.flush_rows, e->options.flush_interval_s, e->options.flush_min_bytes, keep_rows,
        e->options.flush_keep_bytes};
}

void kl__table_options_json(const struct kl_engine *e, const struct kl_table *t, struct kl_buf *out) {
    const struct policy p = find_policy(e, t);
    struct kl_table_options shown = t->options;
    shown.flush_rows = p.rows;
    shown.flush_interval_s = p.interval_s;
    kl_table_options_json(t, &shown, out);
}

/* ---- checking one partition ---- */

static int64_t old_at_s(const struct policy *p, int64_t written_ms) {
    return kl__due_round(written_ms + (int64_t)p->interval_s * 1000, p->interval_s / 10);
}

/* Returns true if a few steps show that the partition is too small to be due, even after it has become idle. */
static bool is_too_small(const struct policy *p, struct kl_iter *it) {
    const uint64_t most_rows = p->rows > 0 ? KL_MIN(p->rows - 1, (uint32_t)FEW_ROWS) : FEW_ROWS;
    for (uint64_t n = 1, bytes = 0; kl_iter_valid(it); kl_iter_next(it), n++) {
        bytes += kl_iter_value(it).len;
        if (n > most_rows || bytes >= p->min_bytes / IDLE_DIVISOR) {
            return false;
        }
    }
    return true;
}

/* Applies the policy to the hot rows of a partition, of which it reads only as many as the thresholds require. The
 * iterator must be at the first row. */
static struct verdict judge_rows(struct policy p, struct kl_iter *it) {
    int64_t now_ms = kl_clock_wall_ms();
    if (!kl_iter_valid(it)) {
        return (struct verdict){0};
    }
    int64_t first_ms = kl_snowflake_ms(kl_key_row_seq(kl_iter_key(it)));
    bool is_old = p.interval_s > 0 && first_ms + (int64_t)p.interval_s * 1000 <= now_ms;
    if (is_old && is_too_small(&p, it)) {
        return (struct verdict){0}; /* only a write can change that, and schedules another check */
    }
    kl_iter_seek_last(it);
    if (!kl_iter_valid(it)) {
        return (struct verdict){0};
    }
    int64_t idle_ms = kl_snowflake_ms(kl_key_row_seq(kl_iter_key(it))) + IDLE_MS;
    if (idle_ms <= now_ms) {
        p.keep_rows = 0;
        p.min_bytes /= IDLE_DIVISOR;
    }

    int64_t upto = KL_SEQ_MAX;
    for (uint64_t n = 1, total = 0, bytes = 0; (is_old || p.rows > 0) && kl_iter_valid(it); kl_iter_prev(it), n++) {
        total += kl_iter_value(it).len;
        if (n <= p.keep_rows && total <= p.keep_bytes) {
            upto = kl_key_row_seq(kl_iter_key(it)) - 1;
            continue;
        }
        bytes += kl_iter_value(it).len;
        if (n == p.rows || (is_old && bytes >= p.min_bytes)) {
            return (struct verdict){.upto = upto};
        }
    }

    if (p.interval_s > 0 && !is_old) {
        return (struct verdict){.next_s = old_at_s(&p, first_ms)};
    }
    return (struct verdict){.next_s = is_old && idle_ms > now_ms ? kl__due_round(idle_ms, IDLE_MS / 10000) : 0};
}

enum kl_rc kl__flush_due(
    struct kl_engine *e, struct kl_table *t, const struct kl_scope *scope, int64_t *ret_upto, struct kl_err *err) {
    const struct kl__partition p = {.engine = e, .table = t, .scope = *scope};
    struct kl_iter *it = kl__partition_iter(&p, KL_CF_ROW);
    kl_iter_seek_first(it);
    const struct verdict verdict = judge_rows(find_policy(e, t), it);
    KL_TRY(kl_iter_end(it, KL_OK, err));
    *ret_upto = verdict.upto;
    return KL_OK;
}

/* ---- finding candidates ---- */

static void add_candidate(struct kl_engine *e, struct kl_slice partition) {
    pthread_mutex_lock(&e->archive.flush_checks->lock);
    kl_map_put(&e->archive.flush_checks->candidates, partition, e);
    pthread_mutex_unlock(&e->archive.flush_checks->lock);
}

/* Makes a written partition a candidate for the row limit, and schedules the check of its age. */
static void schedule_flush(const struct kl__due_record *record, struct kl__due_key *key) {
    if (!record->is_first_row || record->engine->options.flush_check_ms == 0) {
        return;
    }
    const struct kl_table *t = kl_cat_table_by_id(record->cat, record->id);
    if (t == NULL || record->is_scan) {
        key->at_s = record->now_s;
        return;
    }
    const struct policy p = find_policy(record->engine, t);
    if (p.rows > 0) {
        add_candidate(record->engine, kl_slice_head(record->key, record->key.len - record->rest.len));
    }
    if (p.interval_s > 0) {
        key->at_s = old_at_s(&p, kl_snowflake_ms(kl_key_row_seq(record->key)));
    }
}

/* Makes the partition a candidate if it is due, and then runs again to verify that it was archived. */
static enum kl_rc nominate_partition(struct kl__due_work *work, struct kl_err *err) {
    struct kl_engine *e = work->engine;
    if (e->options.flush_check_ms == 0) {
        return KL_OK;
    }
    struct kl_iter *it = kl__due_seek(work, 0, work->table->id);
    const struct verdict verdict = judge_rows(find_policy(e, work->table), it);
    KL_TRY(kl_iter_status(it, err));
    work->next_s = verdict.next_s;
    if (verdict.upto != 0) {
        struct kl_key partition;
        kl_key_partition(&partition, &work->scope, work->table->id);
        add_candidate(e, kl_key_view(&partition));
        work->next_s = work->now_s + 2 * e->options.flush_check_ms / 1000;
    }
    return KL_OK;
}

const struct kl__due_task kl__flush_task = {.action = "check for rows to archive",
    .cf = KL_CF_ROW,
    .schedule = schedule_flush,
    .needs_table = true,
    .run = nominate_partition};

/* ---- checking the candidates ---- */

static uint32_t parse_partition(const struct kl_map_entry *en, struct kl_scope *ret_scope) {
    struct kl_slice rest;
    uint32_t table;
    enum kl_rc rc = kl_key_parse(kl_slice(en->key, en->key_len), ret_scope, &table, &rest);
    KL_ASSERT(rc == KL_OK);
    return table;
}

static enum kl_rc apply_barrier(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) { return KL_OK; }

/* Returns the candidates and the partitions that were due at the last check. The caller frees the set. */
static struct kl_map take_candidates(struct kl_engine *e) {
    struct kl__flush_checks *checks = e->archive.flush_checks;
    const struct kl_map_entry *en;
    pthread_mutex_lock(&checks->lock);
    struct kl_map taken = checks->candidates;
    kl_map_init(&checks->candidates);
    pthread_mutex_unlock(&checks->lock);

    /* A partition becomes a candidate just before its rows are committed, so wait for the commits in progress. */
    for (unsigned i = 0; taken.count > 0 && i < e->n_writers; i++) {
        struct kl__awaited barrier;
        struct kl_err ignored;
        kl__awaited_init(&barrier, e, (uint16_t)i, apply_barrier);
        kl__cmd_post_always(&barrier.cmd);
        /* The preceding commits have ended, even if the barrier has failed. */
        (void)kl__awaited_end(&barrier, KL_OK, &ignored);
    }
    for (size_t it = 0; (en = kl_map_next(&checks->due, &it)) != NULL;) {
        kl_map_put(&taken, kl_slice(en->key, en->key_len), e);
    }
    return taken;
}

void kl__flush_check(struct kl_engine *e) {
    struct kl_map candidates = take_candidates(e), due = {0}, tables = {0};
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    const struct kl_map_entry *en;
    struct kl_err err = {0};
    for (size_t it = 0; !e->stopping && (en = kl_map_next(&candidates, &it)) != NULL;) {
        struct kl_scope scope;
        int64_t upto = 0;
        struct kl_table *t = kl_cat_table_by_id(cat, parse_partition(en, &scope));
        /* A partition that cannot be read counts as due, so that the job reports the error. */
        if (t != NULL && (kl__flush_due(e, t, &scope, &upto, &err) != KL_OK || upto != 0)) {
            kl_map_put(&due, kl_slice(en->key, en->key_len), e);
            kl_map_put(&tables, kl_slice(&t->id, sizeof(t->id)), t);
        }
    }
    pthread_mutex_lock(&e->archive.flush_checks->lock);
    struct kl_map previous = e->archive.flush_checks->due;
    e->archive.flush_checks->due = due;
    pthread_mutex_unlock(&e->archive.flush_checks->lock);

    for (size_t it = 0; !e->stopping && (en = kl_map_next(&tables, &it)) != NULL;) {
        char id[KL__JOB_ID_BYTES];
        enum kl_rc rc = kl__table_job(e, "flush", en->value, KL__FLUSH_DUE, id, &err);
        if (rc != KL_OK && rc != KL_E_EXISTS && !e->stopping) {
            kl_log_warn(TARGET, "automatic flushes are postponed until the next check: %s", err.msg);
            break;
        }
    }
    kl_map_deinit(&previous);
    kl_map_deinit(&candidates);
    kl_map_deinit(&tables);
    kl_cat_release(cat);
    kl__timer_run_now(e, kl__garbage_tick);
}

enum kl_rc kl__flush_each_due(
    struct kl_engine *e, uint32_t table, kl__visit_partition *visit, void *ctx, struct kl_err *err) {
    struct kl_map copy = {0};
    const struct kl_map_entry *en;
    struct kl_scope scope;
    enum kl_rc rc = KL_OK;
    pthread_mutex_lock(&e->archive.flush_checks->lock);
    for (size_t it = 0; (en = kl_map_next(&e->archive.flush_checks->due, &it)) != NULL;) {
        if (parse_partition(en, &scope) == table) {
            kl_map_put(&copy, kl_slice(en->key, en->key_len), e);
        }
    }
    pthread_mutex_unlock(&e->archive.flush_checks->lock);

    for (size_t it = 0; rc == KL_OK && (en = kl_map_next(&copy, &it)) != NULL;) {
        parse_partition(en, &scope);
        rc = visit(ctx, &scope, err);
    }
    kl_map_deinit(&copy);
    return rc;
}

void kl__flush_policy_init(struct kl_engine *e) {
    e->archive.flush_checks = kl_xcalloc(1, sizeof(*e->archive.flush_checks));
    pthread_mutex_init(&e->archive.flush_checks->lock, NULL);
}

void kl__flush_policy_free(struct kl_engine *e) {
    kl_map_deinit(&e->archive.flush_checks->candidates);
    kl_map_deinit(&e->archive.flush_checks->due);
    pthread_mutex_destroy(&e->archive.flush_checks->lock);
    free(e->archive.flush_checks);
}
