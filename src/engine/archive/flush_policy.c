/* Automatic flushes. Every flush.check_interval_seconds, a flush job is started for each table that has a partition
 * that is due. Tables without a FLUSH_POLICY use the policy from the configuration.
 *
 *   rows:N       a partition is due when it has N hot rows, including tombstones
 *   interval:S   a partition is due when its oldest hot row was written S seconds ago
 *
 * Counting rows is expensive, so it is done only for partitions that were written since the last check. A row can be
 * stored later than rows with a higher _seq: by the duration of a commit, or by minutes for a long write. The time
 * recorded for a check is therefore moved back to precede the writes that were in progress. */
#include "engine/archive/archive.h"
#include "engine/scan/storages.h"
#include "engine/scan/tiers.h"

#include <stdio.h>
#include <stdlib.h>

#define TARGET "flush"
#define COMMIT_MS 10000 /* assumed maximum duration of a commit */

/* Flush thresholds. A value of 0 disables that threshold. */
struct policy {
    uint32_t rows, interval_s;
};
struct flush_check {
    struct kl_engine *engine;
    struct kl_table *table;
    struct policy policy;
    int64_t since; /* rows up to this _seq were covered by the previous flush check; 0 if there was none */
    int64_t now_ms;
    bool due;
};

/* Returns the table's flush policy, or the configured default if it has none. */
static struct policy find_policy(const struct kl_engine *e, const struct kl_table *t) {
    const struct kl_table_options *o = &t->options;
    if (!kl_table_is_stored(t)) {
        return (struct policy){0};
    }
    if (o->flush_rows > 0 || o->flush_interval_s > 0) {
        return (struct policy){o->flush_rows, o->flush_interval_s};
    }
    return (struct policy){e->o.flush_rows, e->o.flush_interval_s};
}

void kl__table_options_json(const struct kl_engine *e, const struct kl_table *t, struct kl_buf *out) {
    const struct policy p = find_policy(e, t);
    struct kl_table_options shown = t->options;
    shown.flush_rows = p.rows;
    shown.flush_interval_s = p.interval_s;
    kl_table_options_json(t, &shown, out);
}

static bool is_old(const struct flush_check *l, int64_t first_seq) {
    uint32_t s = l->policy.interval_s;
    return s > 0 && first_seq <= kl_snowflake_floor(l->now_ms - (int64_t)s * 1000);
}

static bool is_full(const struct flush_check *l, struct kl_iter *it) {
    uint32_t max_rows = l->policy.rows, n = 0;
    kl_iter_seek_last(it);
    if (max_rows == 0 || !kl_iter_valid(it) || kl_key_row_seq(kl_iter_key(it)) <= l->since) {
        return false;
    }
    for (; n < max_rows && kl_iter_valid(it); n++) {
        kl_iter_prev(it);
    }
    return n == max_rows;
}

static enum kl_rc check_partition(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct flush_check *l = ctx;
    struct kl__partition p = {.engine = l->engine, .table = l->table, .scope = *scope};
    struct kl_iter *it = kl__partition_iter(&p, KL_CF_ROW);
    kl_iter_seek_first(it);
    l->due = kl_iter_valid(it) && (is_old(l, kl_key_row_seq(kl_iter_key(it))) || is_full(l, it));
    enum kl_rc rc = kl_iter_status(it, err);
    kl_iter_free(it);
    return rc == KL_OK && (l->due || l->engine->stopping) ? KL_E_END : rc;
}

enum kl_rc kl__flush_due(
    struct kl_engine *e, struct kl_table *t, const struct kl_scope *scope, bool *ret, struct kl_err *err) {
    struct flush_check l = {.engine = e, .table = t, .policy = find_policy(e, t), .now_ms = kl_clock_wall_ms()};
    enum kl_rc rc = check_partition(&l, scope, err);
    *ret = l.due;
    return rc == KL_E_END ? KL_OK : rc;
}

/* ---- checking all tables ---- */

/* Returns a pointer to the _seq up to which the previous flush check covered the table, creating the entry if
 * necessary. */
static int64_t *last_check(struct kl_engine *e, uint32_t table) {
    struct kl_slice key = kl_slice(&table, sizeof(table));
    int64_t *seq = kl_map_get(&e->flush_checked_seqs, key);
    if (seq == NULL) {
        seq = kl_xcalloc(1, sizeof(*seq));
        kl_map_put(&e->flush_checked_seqs, key, seq);
    }
    return seq;
}

static enum kl_rc consider_table(struct kl_engine *e, struct kl_table *t, struct kl_err *err) {
    int64_t *since = last_check(e, t->id);
    struct flush_check l = {
        .engine = e, .table = t, .policy = find_policy(e, t), .since = *since, .now_ms = kl_clock_wall_ms()};
    int64_t stored = kl_snowflake_floor(l.now_ms - COMMIT_MS);
    char id[KL__JOB_ID_BYTES];
    enum kl_rc rc = kl__each_partition_in(e, KL_CF_ROW, t->id, check_partition, &l, err);
    if (rc != KL_OK && rc != KL_E_END) {
        return rc;
    }
    /* Reset to 0 if a flush is due, so that the next check counts all partitions again in case the flush fails. */
    *since = l.due ? 0 : stored;
    rc = l.due ? kl__table_job(e, "flush", t, KL__FLUSH_DUE, id, err) : KL_OK;
    return rc == KL_E_EXISTS ? KL_OK : rc;
}

void kl__flush_check(struct kl_engine *e) {
    struct kl_cat *cat = kl_catalog_acquire(e->o.catalog);
    struct kl_err err;
    enum kl_rc rc = KL_OK;
    kl_err_clear(&err);
    for (size_t i = 0; rc == KL_OK && i < kl_cat_n_tables(cat) && !e->stopping; i++) {
        struct kl_table *t = kl_cat_table_at(cat, i);
        const struct policy p = find_policy(e, t);
        if (p.rows > 0 || p.interval_s > 0) {
            rc = consider_table(e, t, &err);
        }
    }
    kl_cat_release(cat);
    kl__garbage_sweep(e, 0);
    if (rc != KL_OK && !e->stopping) {
        kl_log_warn(TARGET, "automatic flushes are postponed until the next check: %s", err.msg);
    }
}

void kl__flush_policy_free(struct kl_engine *e) {
    struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(&e->flush_checked_seqs, &it)) != NULL;) {
        free(en->value);
    }
    kl_map_deinit(&e->flush_checked_seqs);
}
