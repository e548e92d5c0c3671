/* Runs a SELECT with the native executor, over one table or as a nested-loop join (join.c), or with DuckDB. Short
 * reads run on an event loop, and all others in the query pool.
 *
 * An executor can read only the sources that this file opens, and each of them is restricted to the caller's own
 * partition, unless the statement is authorized to read all users (all_users.h). */
#include "duckdb/prepared.h"
#include "request/groups/cross_shard.h"
#include "request/migration/migration.h"
#include "request/read/join.h"
#include "request/read/parquet.h"
#include "request/read/sorted.h"
#include "request/txn/export.h"
#include "sql/accelerate/accelerate.h"
#include "sql/exec/reads.h"
#include "sql/plan/nearest.h"
#include "storage/history/history.h"
#include "storage/index/text.h"
#include "storage/index/vector.h"
#include "storage/scan/path_stats.h"
#include "storage/scan/scan_users.h"
#include "storage/writer/duckdb_pool.h"
#include "storage/writer/pool.h"
#include "storage/writer/shard_map.h"
#include "system/gather.h"
#include "system/pg_catalog/pg_catalog.h"
#include "txn/txn.h"

#include <stdio.h>
#include <stdlib.h>

/* ---- the native executor ---- */

/* Returns the batch through which a transaction reads its own changes, or NULL if it has not written to this
 * partition. */
static struct kl_batch *own_changes(const struct kl__run *r, const struct kl_table *t, struct kl_slice user) {
    if (r->writer == NULL || !kl_table_is_stored(t) || r->as_of != NULL) {
        return NULL;
    }
    if (r->writer->kind == KL__PRIVATE && !kl__txn_has_written(r->writer, t, user)) {
        return NULL;
    }
    const struct kl__shard *s = kl__writer_shard(r->writer, kl_table_scope(t, user, r->engine->user_shards).shard);
    if (r->writer->reads_before) {
        return s->before;
    }
    return s->batch;
}

/* Sets the snapshot or batch at which `scan` reads the table. */
static void set_scan_snapshot(const struct kl__run *r, const struct kl_table *t, struct kl_scan *scan) {
    scan->until = &r->ctx.until;
    scan->view = kl_table_is_stored(t) ? r->view : NULL;
    scan->batch = own_changes(r, t, r->ctx.session->user);
    scan->plan_checked = r->snap != NULL;
    if (scan->view != NULL) {
        scan->snap = scan->view->snap;
    } else {
        scan->snap = kl_table_is_stored(t) && scan->batch == NULL ? r->snap : NULL;
    }
    scan->thread = kl__run_thread(r);
}

/* Sets up the evaluation of the plan's policy filters, and makes their subqueries available in ev. Called after the
 * snapshot has been taken. */
static void begin_policies(struct kl__run *r, const struct kl_plan *p, struct kl_eval *ev, struct kl_policy_state *g) {
    KL_ASSERT(r->policy_state == NULL);
    kl_policy_state_init(g, r->engine, p, ev);
    g->writer = r->writer;
    /* Policy subqueries read SHARED tables, all at one snapshot, or through the transaction's batch if it has written
     * to any of them. */
    for (size_t i = 0; i < p->n_subqueries && g->base_scan.batch == NULL; i++) {
        set_scan_snapshot(r, p->subqueries[i]->table, &g->base_scan);
    }
    r->policy_state = g;
}

static void end_policies(struct kl__run *r) {
    if (r->policy_state != NULL) {
        kl_policy_state_deinit(r->policy_state);
        r->policy_state = NULL;
    }
}

/* Opens a source for the caller's rows of one table. The caller has already set the plan's policy filter in `scan`. */
static enum kl_rc open_rows(struct kl__run *r, struct kl_table *t, const struct kl_access_path *path,
    struct kl_scan *scan, struct kl_eval *ev, struct kl_source **ret, struct kl_err *err) {
    scan->thread = kl__run_thread(r);
    if (t->id >= KL_ROWS_TABLE_BASE) {
        *ret = kl__rows_source(kl__run_item_rows(r, t), scan->slots, scan->n_slots);
        return KL_OK;
    }
    if (t->type == KL_TABLE_SYSTEM && kl__system_is_gathered(r->engine, t) && !kl__run_may_wait(r)) {
        return KL_E_NEEDS_POOL;
    }
    if (kl_table_is_pg_relation(t)) {
        return kl__pg_catalog_scan(r->pg_catalog, t, scan->slots, scan->n_slots, ret, err);
    }
    scan->table = t;
    scan->until = &r->ctx.until;
    if (t->type == KL_TABLE_SYSTEM) {
        scan->filter_ranges = kl__path_ranges(r->engine, t, path, ev, NULL);
        return kl__system_scan(
            &(struct kl__system_reader){r->engine, kl__run_catalog(r), r->ctx.session, r->remote_rows}, scan, path, ev,
            ret, err);
    }
    scan->user = r->ctx.session->user;
    bool plan_checked = scan->plan_checked;
    set_scan_snapshot(r, t, scan);
    scan->plan_checked |= plan_checked;
    scan->scanned = r->scanned;
    scan->bypass_policies = !kl_auth_has_policy_filter(r->ctx.session, t);
    scan->policy_state = r->policy_state;
    KL_ASSERT(r->policy_state == NULL || ev->subqueries == &r->policy_state->subqueries);
    if (t->per_user != NULL) {
        const struct kl__stmt *s = &r->stmts[r->current];
        KL_ASSERT(s->all_users && kl__run_thread(r) != KL_THREAD_LOOP);
        const struct kl__users_reader reader = {
            s->session.user, s->session.role, s->acts_for, r->writer, kl__run_is_export(r)};
        scan->snap = r->view != NULL ? r->view->snap : r->snap;
        *ret = kl__scan_users(r->engine, scan, &reader, path, ev);
        return KL_OK;
    }
    if (r->as_of != NULL) {
        kl__record_search(scan, path, false);
        return kl__as_of_open(r->as_of, scan, path, ev, ret, err);
    }
    if (path->nearest != NULL) {
        const struct kl__vector_read read = {scan, path, r->view != NULL ? r->view->snap : r->snap};
        enum kl_rc rc = kl__vector_search(r->engine, &read, ev, ret, err);
        if (rc != KL_E_DECLINED) {
            return rc;
        }
        kl__record_search(scan, path, false);
        path = &kl_nearest_plan_of(path)->exact;
    }
    if ((path->search != NULL || kl__search_alternative(path) != NULL) && (scan->snap != NULL || scan->batch != NULL)) {
        return kl__text_open(r->engine, scan, path, ev, ret, err);
    }
    kl__record_search(scan, path, false);
    return kl__open_path(r->engine, scan, path, ev, r->rows, ret, err);
}

/* Works like open_rows, but also checks that this group serves the partition, and counts the rows for EXPLAIN. */
static enum kl_rc open_counted(struct kl__run *r, struct kl_table *t, const struct kl_access_path *path,
    struct kl_scan *scan, struct kl_eval *ev, struct kl_source **ret, struct kl_err *err) {
    bool is_fenced = kl__is_sharded(r->engine) && t->id < KL_ROWS_TABLE_BASE && t->per_user == NULL;
    if (is_fenced) {
        KL_TRY(kl__fence_read(r->engine, t, r->ctx.session->user, r->view != NULL ? r->view->snap : r->snap, err));
    }
    KL_TRY(open_rows(r, t, path, scan, ev, ret, err));
    if (is_fenced && scan->snap == NULL && kl__fence_read(r->engine, t, r->ctx.session->user, NULL, err) != KL_OK) {
        (*ret)->close(*ret); /* the shard left while its latest state was being read */
        *ret = NULL;
        return err->rc;
    }
    if (r->scanned != NULL) {
        *ret = kl__count_rows(*ret, &r->scanned->rows);
    }
    return KL_OK;
}

static enum kl_rc open_table(struct kl__run *r, const struct kl_bound *b, struct kl_table *t,
    const struct kl_access_path *path, struct kl_scan *scan, struct kl_source **ret, struct kl_err *err) {
    struct kl_eval ev;
    kl__eval_init(r, b, scan->arena, &ev);
    return open_counted(r, t, path, scan, &ev, ret, err);
}

/* ---- the statement's snapshot ---- */

/* Takes the single snapshot at which the statement reads all its tables. Does nothing in a transaction, which has its
 * own. */
static void begin_view(struct kl__run *r, struct kl__read_view *view) {
    r->view = NULL;
    if (r->writer == NULL && r->snap == NULL) {
        kl__read_view_take(r->engine->options.store, view);
        r->view = view;
    }
}

static void end_view(struct kl__run *r) {
    if (r->view != NULL) {
        kl_snapshot_release(r->engine->options.store, r->view->snap);
        r->view = NULL;
    }
}

/* Returns KL_E_STALE_PLAN if a table was altered before the snapshot, because the plan may be unable to read its rows.
 * It must be called after the snapshot is taken, because the catalog changes before the rows do. Transactions have
 * already checked all their plans. On the event loop, returns KL_E_NEEDS_POOL instead of waiting for a catalog change
 * in progress. */
static enum kl_rc check_plan(struct kl__run *r, const struct kl_plan *p) {
    if (r->writer != NULL || r->snap != NULL) {
        return KL_OK;
    }
    if (kl__run_thread(r) == KL_THREAD_LOOP && p->catalog_version != kl_catalog_version(r->engine->options.catalog)) {
        struct kl_cat *cat = kl_catalog_try_acquire(r->engine->options.catalog);
        if (cat == NULL) {
            return KL_E_NEEDS_POOL;
        }
        kl_cat_release(cat);
    }
    return kl__plan_is_valid_now(r->engine, p) ? KL_OK : KL_E_STALE_PLAN;
}

/* For an AS OF query, checks that every table has history for the timestamp, even a table that is never opened. */
static enum kl_rc check_as_of(struct kl__run *r, const struct kl_plan *p, struct kl_err *err) {
    struct kl_table *t;
    for (size_t i = 0; r->as_of != NULL && (t = kl_plan_next_table(p, &i)) != NULL;) {
        /* The statement's caller decides, also for the tables of an inlined SECURITY DEFINER function. */
        KL_TRY(t->options.history_seconds > 0 ? kl_auth_may_read_history(r->ctx.session, t, err) : KL_OK);
        KL_TRY(kl__as_of_check(r->as_of, t, r->view != NULL ? r->view->snap : r->snap, err));
    }
    return KL_OK;
}

/* Runs a native SELECT over at most one table, and sends its rows to `to`. On the event loop, the number of scanned
 * rows is limited. */
static enum kl_rc run_select(
    struct kl__run *r, const struct kl_bound *b, struct kl_sink *to, struct kl_arena *scratch, struct kl_err *err) {
    const struct kl_plan *p = b->plan;
    struct kl_source *src = NULL;
    struct kl_eval ev;
    struct kl_range_values first = {.col = -1, .lo = kl_val_null(KL_T_NULL), .hi = kl_val_null(KL_T_NULL)};
    struct kl_scan scan = {.slots = p->select->slots,
        .n_slots = p->select->n_slots,
        .tombstones = p->select->tombstones,
        .expired_seq = p->select->tombstones ? kl__expired_seq(p->table) : 0,
        .policy_filter = p->policy_filter,
        .arena = scratch,
        .filter_ranges = &first};
    kl__eval_init(r, b, scratch, &ev);
    struct kl_budget budget = {.limit = r->fallback_cost == 0 ? kl__single_table_budget(r, p, &ev) : UINT64_MAX};
    /* The scan spends the budget of a query that only filters. Otherwise the executor spends it. */
    const bool only_filters = p->select->stages == NULL && p->select->n_order + p->select->n_aggs == 0;
    ev.budget = budget.limit != UINT64_MAX && only_filters ? &budget : NULL;
    if (p->table == NULL) {
        src = kl__scan_dual();
    } else {
        if (r->reads != NULL) { /* this is independent of how much of the table is read */
            kl_reads_record(&ev, p->table, p->policy_filter, scan.tombstones ? NULL : &p->access, 0);
        }
        enum kl_rc opened = open_counted(r, p->table, &p->access, &scan, &ev, &src, err);
        if (opened != KL_OK) {
            /* Opening an index search already reads rows, and a row written with a newer schema than the plan's looks
             * corrupt. Before reporting corruption, check whether the plan is stale. */
            if (opened == KL_E_CORRUPT) {
                KL_TRY(check_plan(r, p));
            }
            return opened;
        }
    }
    enum kl_rc plan_rc = check_plan(r, p);
    if (plan_rc != KL_OK) {
        src->close(src);
        return plan_rc;
    }
    struct kl_select_limits limits = {
        .until = {.cancelled = r->ctx.until.cancelled,
            .deadline_ns = kl__run_thread(r) == KL_THREAD_LOOP ? 0 : r->ctx.until.deadline_ns},
        .max_scan_rows = kl__run_thread(r) == KL_THREAD_LOOP ? KL__LOOP_SCAN_ROWS : 0,
        .top_n_range = &first,
    };
    kl__eval_init(r, b, scratch, &ev);
    ev.budget = budget.limit != UINT64_MAX ? &budget : NULL;
    bool may_send_early = ev.budget != NULL && (p->select->stages != NULL || only_filters);
    enum kl_rc rc;
    if (may_send_early) {
        rc = kl__read_buffered(r, p->select, src, to, &ev, err);
    } else {
        limits.external_sort = kl__file_sort_new(r, p->select, to, &ev);
        bool samples = r->fallback_cost == 0 && kl__sorts_in_file(r, p) && kl__duckdb_filters_faster(r, p, &ev);
        struct kl_source *rows = samples ? kl__file_sort_sample(limits.external_sort, src) : src;
        rc = kl_select_run(p->select, &ev, rows, to, &limits, err);
        kl__file_sort_free(limits.external_sort);
    }
    if (rc == KL_E_COSTLY && budget.limit != UINT64_MAX) {
        r->fallback_cost = budget.spent > budget.limit ? budget.spent : KL__IMMEDIATE_FALLBACK;
    }
    src->close(src);
    return rc;
}

/* Counts the rows on an access path from its index entries alone. Returns false if no count is available. */
static bool count_path(struct kl__run *r, struct kl_table *t, const struct kl_access_path *path, struct kl_eval *ev,
    uint64_t store_max, uint64_t *ret) {
    struct kl_scan scan = {.table = t, .user = r->ctx.session->user, .arena = ev->arena, .bypass_policies = true};
    if (t->id >= KL_ROWS_TABLE_BASE || !kl_table_is_stored(t) || !kl_access_reads_entries(path)) {
        return false;
    }
    set_scan_snapshot(r, t, &scan);
    scan.plan_checked = true;
    return kl__path_rows(r->engine, &scan, path, ev, store_max, ret);
}

static enum kl_rc run_steps(
    struct kl__run *r, const struct kl_bound *b, struct kl_sink *to, struct kl_arena *scratch, struct kl_err *err) {
    struct kl_eval ev;
    const struct kl__steps_read in = {
        .plan = b->plan, .open = open_counted, .count = count_path, .sink = to, .must_finish = r->fallback_cost != 0};
    KL_TRY(check_plan(r, b->plan));
    kl__eval_init(r, b, scratch, &ev);
    return kl__read_steps(r, &in, &ev, err);
}

/* Runs a native SELECT at the current snapshot, with the plan's policy filters set up. */
static enum kl_rc select_rows(
    struct kl__run *r, const struct kl_bound *b, struct kl_sink *to, struct kl_arena *scratch, struct kl_err *err) {
    struct kl_policy_state policy_state;
    struct kl_eval ev;
    KL_TRY(check_as_of(r, b->plan, err));
    if (b->plan->policy_filter != NULL || kl_plan_has_steps(b->plan) || b->plan->n_subqueries > 0) {
        kl__eval_init(r, b, scratch, &ev);
        begin_policies(r, b->plan, &ev, &policy_state);
    }
    enum kl_rc rc;
    if (kl_plan_has_steps(b->plan)) {
        rc = run_steps(r, b, to, scratch, err);
    } else {
        rc = run_select(r, b, to, scratch, err);
    }
    end_policies(r);
    return rc;
}

enum kl_rc kl__read_on_loop(struct kl__run *r, const struct kl_bound *b, struct kl_sink *to, struct kl_err *err) {
    const struct kl_plan *p = b->plan;
    struct kl__read_view view;
    kl__migration_note_query(r, p);
    r->thread = KL_THREAD_LOOP;
    r->rows = r->engine_loop->rows;
    bool stored = p->table != NULL && kl_table_is_stored(p->table);
    if (p->n_steps > 0 || p->n_subqueries > 0 || (stored && p->access.pk == NULL)) {
        /* Take a snapshot, unless the query reads no stored table or is a single primary key lookup. */
        begin_view(r, &view);
    }
    enum kl_rc rc = select_rows(r, b, to, &r->engine_loop->scratch, err);
    end_view(r);
    kl_arena_reset(&r->engine_loop->scratch);
    r->rows = NULL;
    r->thread = KL_THREAD_BACKGROUND;
    return rc;
}

/* Creates r->pg_catalog if the plan uses PostgreSQL's catalog. */
static void begin_catalog(struct kl__run *r, const struct kl_plan *p) {
    if (p->uses & KL_USES_CATALOG) {
        const struct kl__system_reader reader = {r->engine, kl__run_catalog(r), r->ctx.session, NULL};
        r->pg_catalog = kl__pg_catalog_new(&reader, &r->ctx.until, r->ctx.charge);
    }
}

/* Runs a native plan in the query pool, with a snapshot and the PostgreSQL catalog emulation if it needs them. */
static enum kl_rc read_native(
    struct kl__run *r, const struct kl_bound *b, struct kl_sink *to, struct kl_arena *scratch, struct kl_err *err) {
    const struct kl_plan *p = b->plan;
    struct kl__read_view view;
    if ((p->table != NULL && kl_table_is_stored(p->table)) || p->n_steps > 0 || p->n_subqueries > 0) {
        begin_view(r, &view);
    }
    begin_catalog(r, p);
    enum kl_rc rc = select_rows(r, b, to, scratch, err);
    kl__pg_catalog_free(r->pg_catalog);
    r->pg_catalog = NULL;
    end_view(r);
    return rc;
}

enum kl_rc kl__read_with(struct kl__run *r, const struct kl_query_run *q, struct kl__worker *w, struct kl_err *err) {
    const struct kl__steps_read in = {.plan = q->bound->plan, .open = open_counted, .count = count_path};
    struct kl_policy_state policy_state;
    struct kl_eval ev;
    KL_ASSERT(r->snap != NULL);
    kl__worker_begin(w, r->ctx.charge);
    kl__eval_init(r, q->bound, &w->scratch, &ev);
    begin_policies(r, in.plan, &ev, &policy_state);
    enum kl_rc rc = kl__with_steps(r, &in, &ev, q->evaluate, q->ctx, err);
    end_policies(r);
    kl__worker_end(w);
    return rc;
}

static enum kl_rc call_write(void *ctx, struct kl_eval *ev, struct kl_err *err) {
    enum kl_rc (**write)(struct kl__dml *) = ctx;
    return (*write)(KL_CONTAINER_OF(ev, struct kl__dml, ev));
}

enum kl_rc kl__write_with_subqueries(struct kl__dml *d, enum kl_rc (*write)(struct kl__dml *d)) {
    struct kl__run *r = KL_CONTAINER_OF(d->cmd->ctx, struct kl__run, ctx);
    const struct kl_plan *p = d->cmd->bound->plan;
    if (!kl__writer_may_wait(d->writer)) {
        return KL_E_NEEDS_POOL;
    }
    KL_ASSERT(r->writer->reads_before || p->n_steps == 0);
    KL_ASSERT(r->policy_state == NULL && r->pg_catalog == NULL); /* the source query has ended */
    KL_TRY(kl__footprint_add_plan(r, p, d->err));

    begin_catalog(r, p);
    d->ev.reads = r->reads;
    d->ev.catalog = r->pg_catalog != NULL ? kl__pg_catalog_calls(r->pg_catalog) : NULL;

    /* The steps evaluate their policies in the write's own context. This state reads the tables as they were before the
     * statement, so it is also correct for the policies of the written table. */
    struct kl_subqueries *outer_subqueries = d->ev.subqueries;
    struct kl_policy_state policy_state, *outer_state = d->policy_state;
    if (p->n_steps > 0 || d->cmd->unseen_seq > 0) {
        begin_policies(r, p, &d->ev, &policy_state);
        d->policy_state = outer_state != NULL ? &policy_state : NULL;
    }
    const struct kl__steps_read in = {.plan = p, .open = open_counted, .count = count_path};
    enum kl_rc rc = kl__with_steps(r, &in, &d->ev, call_write, &write, d->err);

    d->ev.subqueries = outer_subqueries;
    d->policy_state = outer_state;
    d->ev.catalog = NULL;
    d->ev.reads = NULL;
    kl__pg_catalog_free(r->pg_catalog);
    r->pg_catalog = NULL;
    end_policies(r);
    return rc;
}

/* ---- DuckDB ---- */

struct duck_read {
    struct kl_acceleration *native;
    struct kl__run *run;
    const struct kl_bound *bound;
    struct kl_arena *arena;
    struct kl__direct direct; /* direct reads of Parquet files; if its sql is empty, all rows come from scans */
};

static struct kl__partition scan_partition(void *ctx, const struct kl_plan_scan *s) {
    const struct duck_read *d = ctx;
    struct kl__run *r = d->run;
    struct kl_eval ev;
    kl__eval_init(r, d->bound, d->arena, &ev);
    return (struct kl__partition){.engine = r->engine,
        .thread = kl__run_thread(r),
        .table = s->table,
        .scope = kl_table_scope(s->table, r->ctx.session->user, r->engine->user_shards),
        .snap = r->view != NULL ? r->view->snap : r->snap,
        .until = &r->ctx.until,
        .scanned = r->scanned,
        .may_use_cache = true,
        .filter_ranges = kl__path_ranges(r->engine, s->table, &s->access, &ev, NULL)};
}

/* Opens scan number n of a DuckDB query with the columns listed in `needed`. The scan reads a table
 * or the list of a partition's deleted or replaced archived rows. */
static enum kl_rc duck_open(
    void *ctx, size_t n, const unsigned *needed, size_t n_needed, struct kl_source **ret, struct kl_err *err) {
    struct duck_read *d = ctx;
    const struct kl__direct_scan *direct = &d->direct.scans[n];
    if (direct->dead_rows_of >= 0 && d->direct.sql.len > 0) {
        struct kl__partition p = scan_partition(d, &d->bound->plan->duck->scans[direct->dead_rows_of]);
        *ret = kl__scan_dead_rows(&p, direct->watermark);
        return KL_OK;
    }
    const struct kl_plan_scan *ps = &d->bound->plan->duck->scans[n];
    int16_t *slots = KL_ARENA_ARRAY(d->arena, int16_t, n_needed + 1);
    KL_TRY_ALLOC(slots != NULL, err);
    for (size_t i = 0; i < n_needed; i++) {
        slots[i] = ps->slots[needed[i]];
    }
    struct kl_scan scan = {
        .slots = slots,
        .n_slots = n_needed,
        .arena = d->arena,
        .after_seq = direct->watermark,
        .policy_filter = ps->policy_filter,
    };
    enum kl_rc rc = open_table(d->run, d->bound, ps->table, &ps->access, &scan, ret, err);
    if (rc == KL_E_STALE_PLAN) {
        /* The index has just been dropped. A full scan is correct too, because the query applies its own filter. */
        const struct kl_access_path all = {0};
        rc = open_table(d->run, d->bound, ps->table, &all, &scan, ret, err);
    }
    return rc;
}

static enum kl_rc duck_call(void *ctx, size_t callback, const struct kl_val *args, struct kl_arena *arena,
    struct kl_val *ret, struct kl_err *err) {
    const struct duck_read *d = ctx;
    return kl_acceleration_call(d->native, callback, args, arena, ret, err);
}

#define MANY_TABLES 32    /* DuckDB does not reorder the joins of a query with more tables than this */
#define MANY_RELATIONS 64 /* DuckDB does not reorder the joins of a query with more relations of any kind than this */

static bool joins_many(const struct kl_plan_duck *p) {
    return p->n_scans > MANY_TABLES || p->n_relations > MANY_RELATIONS;
}

/* Runs a query on an instance from the pool that suits its plan, or on a new one. */
static enum kl_rc run_pooled(struct kl_engine *e, const struct kl_plan_duck *p, const struct kl_duckdb_query *q,
    struct kl_sink *to, struct kl_err *err) {
    enum kl__duckdb_kind kind = q->row_groups > 0 ? KL__DUCKDB_FILES : KL__DUCKDB_REGULAR;
    if (joins_many(p)) {
        kind = KL__DUCKDB_JOINS;
    }
    struct kl_duckdb *duck = kl__duckdb_pool_take(e->duck_pool, kind);
    if (duck == NULL) {
        struct kl_duckdb_options o = kl__duckdb_options(e, kind);
        if (kind == KL__DUCKDB_FILES) {
            o.directories = kl__cold_dirs(e, &o.n_directories);
        }
        enum kl_rc rc = kl_duckdb_new(&o, &duck, err);
        if (rc != KL_OK) {
            kl__duckdb_pool_put(e->duck_pool, kind, NULL);
            return rc;
        }
    }
    enum kl_rc rc = kl_duckdb_run(duck, q, to, err);
    if (kind == KL__DUCKDB_FILES && e->options.user_keys != NULL) {
        kl_duckdb_close_files(duck, q); /* a decrypted file occupies memory while it is open */
    }
    kl__duckdb_pool_put(e->duck_pool, kind, duck);
    return rc;
}

/* Rewrites scans of many archived rows so that DuckDB reads their files directly, if the statement permits that. */
static enum kl_rc read_directly(struct duck_read *d, struct kl_slice sql, struct kl__worker *w, struct kl_err *err) {
    const struct kl__direct_input in = {.plan = d->bound->plan,
        .sql = sql,
        .partition = scan_partition,
        .ctx = d,
        .arena = &w->scratch,
        .charge = d->run->ctx.charge};
    const struct kl_plan_duck *p = d->bound->plan->duck;
    bool stored = d->run->as_of == NULL && !joins_many(p) && !kl_plan_reads_all_users(d->bound->plan) &&
                  (d->run->writer == NULL || d->run->writer->kind == KL__PRIVATE);
    for (size_t i = 0; stored && i < p->n_scans; i++) {
        /* rows read directly from files would bypass the policy filter */
        stored = own_changes(d->run, p->scans[i].table, d->run->ctx.session->user) == NULL &&
                 !kl_auth_has_policy_filter(d->run->ctx.session, p->scans[i].table);
    }
    d->direct = (struct kl__direct){.n_scans = p->n_scans};
    return stored ? kl__direct(&in, &d->direct, err) : KL_OK;
}

/* Returns the cache key of DuckDB's prepared statement. It is a hash of the SQL text and the scans' columns, because
 * the prepared statement depends only on those and outlives the plan. */
static uint64_t text_id(const struct kl_plan_duck *p, struct kl_slice sql) {
    uint64_t hash = kl_slice_hash(sql);
    for (size_t i = 0; i < p->n_scans; i++) {
        for (size_t k = 0; k < p->scans[i].n_slots; k++) {
            const struct kl_sink_col *c = &p->scans[i].cols[k];
            const uint64_t parts[] = {
                hash, i, kl_slice_hash(c->name), c->type.id, c->type.precision, c->type.scale, c->type.pg, c->type.dim};
            hash = kl_slice_hash(kl_slice(parts, sizeof(parts)));
        }
    }
    return hash | 1;
}

/* Runs a query in DuckDB and sends its rows to `to`. The statement's snapshot has already been taken. */
static enum kl_rc run_duck(struct duck_read *d, struct kl__worker *w, struct kl_sink *to, struct kl_err *err) {
    static const struct kl_sink_col seq[] = {{.name = KL_S("_seq"), .type = KL_TYPE(BIGINT), .flags = KL_COL_NOT_NULL}};
    const struct kl_plan_duck *p = d->bound->plan->duck;
    struct kl__run *r = d->run;
    KL_TRY(check_plan(r, d->bound->plan));
    KL_TRY(check_as_of(r, d->bound->plan, err));
    for (size_t i = 0; r->reads != NULL && i < p->n_scans; i++) {
        struct kl_eval ev;
        kl__eval_init(r, d->bound, d->arena, &ev);
        kl_reads_record(&ev, p->scans[i].table, p->scans[i].policy_filter, &p->scans[i].access, KL_READ_NO_STEP);
    }
    struct kl_slice sql = d->native->sql;
    KL_TRY(read_directly(d, sql, w, err));
    bool direct = d->direct.sql.len > 0;
    uint64_t id = (text_id(p, sql) ^ d->direct.files_hash) | 1;
    sql = direct ? d->direct.sql : sql;
    struct kl_duckdb_scan *scans = KL_ARENA_ARRAY(&w->scratch, struct kl_duckdb_scan, d->direct.n_scans + 1);
    KL_TRY_ALLOC(scans != NULL, err);
    for (size_t i = 0; i < d->direct.n_scans; i++) {
        scans[i] = i < p->n_scans ? (struct kl_duckdb_scan){.cols = p->scans[i].cols, .n_cols = p->scans[i].n_slots}
                                  : (struct kl_duckdb_scan){seq, 1};
    }
    struct kl_duckdb_query q = {
        .plan_id = id,
        .sql = sql,
        .scans = scans,
        .n_scans = d->direct.n_scans,
        .row_groups = d->direct.row_groups,
        .open = duck_open,
        .call = duck_call,
        .ctx = d,
        .params = d->native->params,
        .n_params = d->native->n_params,
        .until = r->ctx.until,
    };
    enum kl_rc rc = run_pooled(r->engine, p, &q, to, err);
    if (direct && rc == KL_E_IO) {
        return kl_fail(err, KL_E_CORRUPT, "could not read an archived file; STORAGE CHECK shows which one");
    }
    return rc;
}

/* Takes the statement's snapshot, and runs the DuckDB query at it with the policy filters applied. */
static enum kl_rc read_at_snapshot(struct duck_read *d, struct kl_sink *to, struct kl__worker *w, struct kl_err *err) {
    struct kl__run *r = d->run;
    struct kl__read_view view;
    begin_view(r, &view);
    struct kl_policy_state policy_state;
    struct kl_eval ev;
    kl__eval_init(r, d->bound, d->arena, &ev);
    begin_policies(r, d->bound->plan, &ev, &policy_state);
    enum kl_rc rc = run_duck(d, w, to, err);
    end_policies(r);
    kl__direct_done(r->engine, &d->direct);
    end_view(r);
    return rc;
}

/* ---- falling back from the native executor to DuckDB ---- */

/* Runs the DuckDB version of a native plan. Returns KL_E_DECLINED if DuckDB fails before it has begun the result, with
 * an error that the native executor might not have. */
static enum kl_rc read_fallback(
    struct kl__run *r, const struct kl_bound *b, struct kl_sink *to, struct kl__worker *w, struct kl_err *err) {
    struct kl_acceleration native;
    struct duck_read d = {.native = &native, .run = r, .bound = b, .arena = &w->scratch};
    struct kl_eval ev;
    kl__eval_init(r, b, &w->scratch, &ev);
    enum kl_rc rc = kl_acceleration_init(&native, b->plan, &ev, to, err);
    if (rc == KL_OK) {
        rc = read_at_snapshot(&d, &native.sink, w, err);
    }
    if (rc == KL_OK) {
        rc = kl_acceleration_finish(&native, err);
    }
    kl_acceleration_deinit(&native);
    bool ends =
        rc == KL_OK || rc == KL_E_CANCELLED || rc == KL_E_TIMEOUT || rc == KL_E_STALE_PLAN || rc == KL_E_MEMORY_LOW;
    return ends || native.has_begun ? rc : KL_E_DECLINED;
}

static void forget_failure(struct kl__run *r, struct kl_err *err) {
    kl_err_clear(err);
    if (r->ctx.charge != NULL) {
        r->ctx.charge->refused = 0;
    }
}

/* Runs a native plan, and falls back to DuckDB if it exceeds its cost budget. If DuckDB cannot run the query either,
 * runs the native plan again without a budget. */
static enum kl_rc read_select(
    struct kl__run *r, const struct kl_bound *b, struct kl_sink *to, struct kl__worker *w, struct kl_err *err) {
    struct kl_eval ev;
    if (kl__may_accelerate(r, b->plan) && (b->plan->n_steps > 0 || b->plan->select->stages != NULL)) {
        kl__duckdb_pool_prepare(r->engine->duck_pool); /* a later execution may need DuckDB */
    }
    kl__eval_init(r, b, &w->scratch, &ev);
    r->fallback_cost = kl__starts_in_duckdb(r, b->plan, &ev) ? KL__IMMEDIATE_FALLBACK : 0;
    enum kl_rc rc = r->fallback_cost == 0 ? read_native(r, b, to, &w->scratch, err) : KL_E_COSTLY;
    if (rc != KL_E_COSTLY || r->fallback_cost == 0) {
        return rc;
    }

    /* The trial of a join order has a budget even if the plan may not be accelerated. */
    bool may_accelerate = kl__may_accelerate(r, b->plan);
    r->engine->stats.duck_fallbacks += may_accelerate && r->fallback_cost != KL__IMMEDIATE_FALLBACK;
    forget_failure(r, err);
    rc = may_accelerate ? read_fallback(r, b, to, w, err) : KL_E_DECLINED;
    if (rc == KL_E_DECLINED) {
        const struct kl_err in_duckdb = *err;
        forget_failure(r, err);
        rc = read_native(r, b, to, &w->scratch, err);
        r->fallback_cost = 0;
        if (rc == KL_E_TOO_LARGE && in_duckdb.rc == rc &&
            in_duckdb.hint[0] != '\0') { /* explains how to allow spilling */
            forget_failure(r, err);
            *err = in_duckdb;
        }
    }
    return rc;
}

enum kl_rc kl__read(
    struct kl__run *r, const struct kl_bound *b, struct kl_sink *to, struct kl__worker *w, struct kl_err *err) {
    KL_ASSERT(r->thread == KL_THREAD_BACKGROUND && b->plan->kind == KL_PLAN_SELECT);
    KL_TRY(kl_deadline_check(&r->ctx.until, err)); /* the statement may have timed out in the pool's queue */
    kl__migration_note_query(r, b->plan);
    if (kl__run_thread(r) == KL_THREAD_LOOP) {
        return kl__runs_on_loop(r, b) ? kl__read_on_loop(r, b, to, err) : KL_E_NEEDS_POOL;
    }
    bool is_past = b->as_of_us != 0;
    if (is_past && r->writer != NULL && r->writer->kind == KL__ON_WRITER) {
        /* AS OF needs a snapshot, so the transaction must be rerun with optimistic execution instead of on the writer
         * thread. */
        return KL_E_NEEDS_POOL;
    }
    r->as_of = is_past ? kl__as_of_new(r->engine, b->as_of_us) : NULL;
    kl__worker_begin(w, r->ctx.charge);
    enum kl_rc rc = read_select(r, b, to, w, err);
    kl__worker_end(w);
    kl__as_of_free(r->as_of);
    r->as_of = NULL;
    return rc;
}
