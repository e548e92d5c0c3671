/* Chooses the executor for a SELECT. This is the only place where that choice is made.
 *
 *   on loop  The native executor on the request's event loop. This avoids a thread switch but blocks the loop's other
 *            requests, so it is used for key lookups, short scans, and joins with a few hundred lookups.
 *   native   The native executor in the query pool, for longer scans of hot rows and reads that may wait for a disk.
 *   DuckDB   DuckDB in the query pool, for joins and grouping over many rows, and scans of many archived rows,
 *            which DuckDB reads directly from their Parquet files (parquet.c).
 *
 * Only trusted accounts may use DuckDB, because nothing bounds the memory and the planning time of a query there.
 *
 * The choice is made first on the event loop, using only information in memory, and again in the query pool, where
 * archived rows can be counted. A scan that seemed short on the loop stops with KL_E_NEEDS_POOL after
 * KL__LOOP_SCAN_ROWS rows, or with KL_E_ARCHIVED when it needs a file. It has sent nothing at that point, and restarts
 * in the pool.
 *
 * Plans with steps have a cost budget instead. On the loop it equals the cost of such a scan, and in the pool it is
 * DuckDB's estimated cost. A wrong estimate therefore costs at most twice as much as the better choice. */
#include "auth/directory.h"
#include "catalog/system_ids.h"
#include "request/read/join.h"
#include "request/read/parquet.h"
#include "request/read/sorted.h"
#include "sql/exec/stages.h"
#include "sql/plan/hidden_rows.h"
#include "storage/index/vector.h"
#include "txn/txn.h"

#define LOOP_BUDGET (KL__LOOP_SCAN_ROWS * KL_COST_STORED_ENTRY)
/* a larger plan has too many expressions per row to run on the event loop */
#define LOOP_PLAN_BYTES ((size_t)256 << 10)
#define UNTIL_MEMORY_IS_FULL ((uint64_t)1 << 60) /* a budget that only a lack of memory exhausts */
#define STORED_ROW 3                             /* cost of one row in a scan of the store or of files */
#define ARCHIVED_ENTRY 20 /* cost of an index entry whose row is in an archived block that may have to be read first */
#define COUNTED_ROWS 128  /* the rows of an uncached partition are counted up to this number */
/* assumed row count of a partition with more than COUNTED_ROWS rows, unless the size of its keys on disk suggests
 * more */
#define UNCOUNTED_ROWS 20000
#define KEY_BYTES 12      /* estimated size of one primary key entry on disk */
#define GROUPED_ROWS 8000 /* number of rows from which DuckDB groups faster than the native executor */
#define DUCKDB_GROUPS 8   /* number of in-memory rows that DuckDB scans while the native executor groups one row */
/* cost factor for correlated subqueries, which DuckDB evaluates by hashing and sorting all rows */
#define CORRELATED_FACTOR 4
#define GENERATED_ROWS 250000 /* cost budget of a query without tables, whose size is unknown */
/* cost budget of a deterministic plan (sql/plan/hidden_rows.h), which must not depend on the sizes of its tables */
#define DETERMINISTIC_BUDGET 5000000

#define ROWS_PER_USER 20       /* assumed size of a partition in a scan over all users */
#define ALL_USERS_LOOKUP 10000 /* cost of starting such a scan, which seeks through all shards */

/* ---- trusted accounts ---- */

static bool is_trusted(const struct kl_session *s) {
    return s->agent == NULL && kl_auth_bypasses_policies(s) && kl_slice_eq(s->user, s->actor);
}

/* Both sessions must be trusted. Stored code can run with a higher role than the request's, and EXECUTE AS USER runs a
 * statement with a lower one. */
enum kl_executor kl__allowed_executor(const struct kl__run *r, const struct kl_session *statement) {
    const struct kl_exec *x = r->request;
    bool is_allowed = r->engine->options.accelerates_untrusted ||
                      (x->has_caller_session && x->role.len == 0 && is_trusted(&x->session) && is_trusted(statement));
    return is_allowed ? r->engine->options.executor : KL_EXECUTOR_NATIVE;
}

bool kl__may_accelerate(const struct kl__run *r, const struct kl_plan *p) {
    return p->duck != NULL && kl__allowed_executor(r, r->ctx.session) != KL_EXECUTOR_NATIVE;
}

/* ---- cost estimates, in the units of enum kl_cost ---- */

struct kl_table_costs kl__table_costs(const struct kl__run *r, const struct kl_table *t) {
    if (!kl_table_is_stored(t) || t->id >= KL_ROWS_TABLE_BASE) {
        return (struct kl_table_costs){KL_COST_LOOKUP, KL_COST_ENTRY, KL_COST_ENTRY, .is_copied = true};
    }
    if (t->per_user != NULL) { /* in_files prevents sampling, which could visit every user */
        return (struct kl_table_costs){ALL_USERS_LOOKUP, STORED_ROW, STORED_ROW, .in_files = true};
    }
    struct kl_slice user = r->ctx.session->user;
    bool is_own = r->writer != NULL && (r->writer->kind != KL__PRIVATE || kl__txn_has_written(r->writer, t, user));
    if (!is_own && kl__cached_partition_size(r->engine->cache.partitions, t, user) > 0) {
        return (struct kl_table_costs){KL_COST_LOOKUP, KL_COST_ENTRY, KL_COST_ROW, .in_memory = true};
    }
    bool archived = kl__may_have_segments(r->engine, t->id);
    return (struct kl_table_costs){
        KL_COST_STORED_LOOKUP, archived ? ARCHIVED_ENTRY : KL_COST_STORED_ENTRY, STORED_ROW, .in_files = archived};
}

/* Estimates the number of rows in a partition from its primary key index, which has entries for archived rows too. */
static uint64_t count_rows(struct kl__run *r, struct kl_table *t, const struct kl_scope *scope) {
    struct kl_kv *store = r->engine->options.store;
    struct kl_key from, to;
    uint64_t n = 0;
    kl_key_pk(&from, scope, t->id, KL_SLICE_NONE);
    struct kl_iter *it = kl_iter_new(store,
        &(struct kl_iter_options){
            .cf = KL_CF_PK, .prefix = kl_key_view(&from), .max_deleted = kl__limits(KL_THREAD_LOOP)->max_deleted});
    for (kl_iter_seek_first(it); n < COUNTED_ROWS && kl_iter_valid(it); kl_iter_next(it)) {
        n++;
    }
    bool is_all = n < COUNTED_ROWS && kl_iter_status(it, NULL) == KL_OK;
    kl_iter_free(it);
    to = from;
    if (is_all || kl__run_thread(r) == KL_THREAD_LOOP || !kl_key_next_prefix(&to)) {
        return is_all ? n : UNCOUNTED_ROWS;
    }
    uint64_t bytes = kl_kv_range_bytes(store, KL_CF_PK, kl_key_view(&from), kl_key_view(&to));
    return KL_MAX(UNCOUNTED_ROWS, bytes / KEY_BYTES);
}

/* Estimates the number of rows in the caller's partition from the partition cache, the archived segments, or the
 * primary key index. */
static uint64_t estimate_rows(struct kl__run *r, struct kl_table *t) {
    if (t->id >= KL_ROWS_TABLE_BASE) {
        return kl__run_item_rows(r, t)->n;
    }
    if (!kl_table_is_stored(t)) {
        return KL__LOOP_SCAN_ROWS;
    }
    if (t->per_user != NULL) {
        struct kl_directory_counts counts;
        bool is_known = kl_directory_count(r->engine->options.store, &counts, NULL) == KL_OK;
        return UNCOUNTED_ROWS + (is_known ? counts.users * ROWS_PER_USER : 0);
    }
    struct kl__partition at = {
        .engine = r->engine, .table = t, .scope = kl_table_scope(t, r->ctx.session->user, r->engine->user_shards)};
    uint64_t cached = kl__cached_partition_size(r->engine->cache.partitions, t, r->ctx.session->user), archived = 0;
    struct kl_err ignored = {0};
    if (cached > 0) {
        return cached;
    }
    bool has_archived_count = kl__run_thread(r) != KL_THREAD_LOOP && kl__may_have_segments(r->engine, t->id) &&
                              kl__archived_rows(&at, &archived, &ignored) == KL_OK;
    return has_archived_count && archived >= COUNTED_ROWS ? archived : count_rows(r, t, &at.scope);
}

uint64_t kl__table_rows(struct kl__run *r, struct kl__table_sizes *known, struct kl_table *t) {
    for (size_t i = 0; i < known->n; i++) {
        if (known->of[i].table == t->id) {
            return known->of[i].rows;
        }
    }
    uint64_t rows = estimate_rows(r, t);
    if (known->n < KL_LEN(known->of)) {
        known->of[known->n].table = t->id;
        known->of[known->n++].rows = rows;
    }
    return rows;
}

/* Estimates how many times DuckDB passes over the rows of the plan's tables. */
static uint64_t estimate_passes(const struct kl_plan *p) {
    uint64_t passes = p->n_queries > 0 ? CORRELATED_FACTOR : 1;
    for (size_t i = 0; i < p->n_steps; i++) {
        passes = p->steps[i]->n_outer_params > 0 ? CORRELATED_FACTOR : passes;
    }
    return passes;
}

uint64_t kl__native_budget(struct kl__run *r, struct kl__table_sizes *known, const struct kl_plan *p) {
    if (kl__run_thread(r) == KL_THREAD_LOOP) {
        return LOOP_BUDGET;
    }
    if (!kl__may_accelerate(r, p)) {
        return UINT64_MAX;
    }
    if (kl_plan_hides_rows(p)) {
        return DETERMINISTIC_BUDGET;
    }
    uint64_t cost = p->duck->n_scans == 0 ? GENERATED_ROWS : 0;
    for (size_t i = 0; i < p->duck->n_scans; i++) {
        const struct kl_plan_scan *s = &p->duck->scans[i];
        uint64_t each =
            kl__may_have_segments(r->engine, s->table->id) ? KL_COST_ROW : kl__table_costs(r, s->table).scan;
        cost += s->access.pk != NULL ? KL_COST_STORED_LOOKUP : kl__table_rows(r, known, s->table) * each;
    }
    uint64_t passes = estimate_passes(p);
    /* Even a single-pass query costs more than its scans, because DuckDB also joins or groups the scanned rows. */
    cost = passes > 1 ? cost * passes : cost + cost / 2;
    return KL_COST_DUCKDB * p->duck->n_scans + cost;
}

/* Returns true if a DISTINCT is faster in the native executor. DuckDB reads all rows even if a LIMIT could stop early,
 * and is slow to find the first row of each DISTINCT ON group. */
static bool is_native_distinct_faster(const struct kl_select *sel) {
    const struct kl_stages *s = sel->stages;
    return s != NULL && !s->grouped && s->n_windows == 0 &&
           ((sel->limit != NULL && sel->n_order == 0) || s->distinct.n_order < sel->n_order);
}

static bool may_group_many(struct kl__run *r, const struct kl_plan *p) {
    const struct kl_access_path *a = &p->access;
    return kl_access_reads_all(a) && !(a->ordered && p->select->limit != NULL) &&
           !is_native_distinct_faster(p->select) && estimate_rows(r, p->table) >= GROUPED_ROWS;
}

/* Returns the number of archived rows that DuckDB would read directly from their files, or 0 if it would not. Few rows
 * are read through cached blocks. Files hold neither past nor uncommitted rows, and a native live query tracks the rows
 * that it depends on. */
static uint64_t rows_in_files(struct kl__run *r, const struct kl_plan *p, struct kl_eval *ev) {
    struct kl_err ignored = {0};
    uint64_t rows;
    if (r->as_of != NULL || r->writer != NULL || r->reads != NULL || p->policy_filter != NULL || p->table == NULL ||
        !kl_table_is_stored(p->table) || p->table->per_user != NULL ||
        !kl__may_have_segments(r->engine, p->table->id) ||
        kl__cached_partition_size(r->engine->cache.partitions, p->table, r->ctx.session->user) > 0) {
        return 0;
    }
    struct kl__partition at = {.engine = r->engine,
        .table = p->table,
        .scope = kl_table_scope(p->table, r->ctx.session->user, r->engine->user_shards),
        .filter_ranges = kl__path_ranges(r->engine, p->table, &p->access, ev, NULL)};
    return kl__archived_rows(&at, &rows, &ignored) == KL_OK && rows >= KL__DIRECT_ROWS ? rows : 0;
}

/* Returns the budget of a query that follows a key or index until enough rows have passed its filter. If they are so
 * rare that all archived rows must be tested, DuckDB does that faster. */
static uint64_t ordered_walk_budget(struct kl__run *r, const struct kl_plan *p, struct kl_eval *ev) {
    const bool walks = p->access.ordered && kl_access_reads_entries(&p->access);
    const uint64_t rows = walks ? rows_in_files(r, p, ev) : 0;
    return rows > 0 ? rows * KL_COST_ROW : UINT64_MAX;
}

/* For a cached table with a filter, the native executor tries first: it filters faster, and the number of matching rows
 * is known only after running the filter. */
uint64_t kl__single_table_budget(struct kl__run *r, const struct kl_plan *p, struct kl_eval *ev) {
    if (p->table == NULL || !kl__may_accelerate(r, p) || !kl__run_may_wait(r)) {
        return UINT64_MAX;
    }
    if (p->select->stages == NULL) {
        return p->select->n_order > 0 || p->select->n_aggs > 0 ? UNTIL_MEMORY_IS_FULL : ordered_walk_budget(r, p, ev);
    }
    uint64_t budget = UNTIL_MEMORY_IS_FULL;
    if (!kl_plan_hides_rows(p) && may_group_many(r, p)) {
        bool tries = p->select->filter != NULL && kl__table_costs(r, p->table).in_memory;
        budget = tries ? GROUPED_ROWS + estimate_rows(r, p->table) / DUCKDB_GROUPS : 0;
    }
    const uint64_t choices[] = {budget, 0, UINT64_MAX, (uint64_t)1 << kl_eval_pick(ev, 10, 0)};
    return choices[kl_eval_pick(ev, KL_LEN(choices), 0)];
}

/* ---- choosing the executor ---- */

static bool may_read_on_loop(const struct kl_table *t) {
    if (t->type == KL_TABLE_STREAM) {
        /* A shared STREAM table is too large to read on the event loop: it holds the rows of all users, and a scan
         * may have to test all of them against a policy. */
        return !kl_table_is_shared(t);
    }
    /* system.queries is the only system table that is read on the event loop, because it must stay available while the
     * query pool is busy. */
    return t->type != KL_TABLE_SYSTEM || t->id == KL_SYS_QUERIES;
}

static bool has_short_steps(const struct kl__run *r, const struct kl_plan *p) {
    const struct kl_select *sel = p->select;
    for (size_t i = 0; i < p->n_steps; i++) {
        const struct kl_step *s = p->steps[i];
        if (s->table != NULL && (!may_read_on_loop(s->table) || s->path->nearest != NULL)) {
            return false;
        }
    }
    const struct kl_step *first = sel->n_steps > 0 && sel->alternative == NULL ? sel->steps : NULL;
    bool scans = first != NULL && first->table != NULL && kl_access_reads_all(first->path) &&
                 (sel->limit == NULL || sel->n_order > 0) && kl_table_is_stored(first->table);
    return !(p->uses & KL_USES_SEQUENCE) && (!scans || kl__cached_partition_size(r->engine->cache.partitions,
                                                           first->table, r->ctx.session->user) <= LOOP_BUDGET / 2);
}

/* Returns true if a plan is expected to be short enough to run on the event loop. */
static bool is_short(const struct kl__run *r, const struct kl_plan *p) {
    const struct kl_access_path *a = &p->access;
    if (p->arena.used > LOOP_PLAN_BYTES || p->uses & KL_USES_CATALOG) {
        return false;
    }
    if (kl_plan_has_steps(p)) {
        return has_short_steps(r, p);
    }
    if (p->table == NULL || a->pk != NULL) {
        return true;
    }
    if (p->uses & KL_USES_SEQUENCE) {
        return false; /* a restart in the query pool would advance the sequence again */
    }
    if (!kl_table_is_stored(p->table)) {
        return may_read_on_loop(p->table);
    }
    if (a->nearest != NULL && kl__vector_has_graph(r->engine, p->table, a->nearest->index_id, r->ctx.session->user)) {
        /* Stay off the event loop, because a vector index graph may block readers and exists only for large
         * partitions. */
        return false;
    }
    return !kl_access_reads_all(a) || a->ordered ||
           kl__cached_partition_size(r->engine->cache.partitions, p->table, r->ctx.session->user) <= KL__LOOP_SCAN_ROWS;
}

static bool is_duckdb_forced(const struct kl__run *r, const struct kl_plan *p) {
    return r->engine->options.executor == KL_EXECUTOR_DUCKDB && kl__may_accelerate(r, p);
}

static bool should_read_files(struct kl__run *r, const struct kl_plan *p, struct kl_eval *ev) {
    const struct kl_access_path *a = &p->access;
    bool reads_few =
        a->search != NULL || a->pk != NULL || kl_access_reads_entries(a) || (a->ordered && p->select->limit != NULL);
    return !reads_few && rows_in_files(r, p, ev) > 0;
}

bool kl__duckdb_filters_faster(struct kl__run *r, const struct kl_plan *p, struct kl_eval *ev) {
    return kl__may_accelerate(r, p) && p->select->filter != NULL && kl__run_may_wait(r) && should_read_files(r, p, ev);
}

bool kl__starts_in_duckdb(struct kl__run *r, const struct kl_plan *p, struct kl_eval *ev) {
    if (!kl__may_accelerate(r, p) || !kl__run_may_wait(r)) {
        return false;
    }
    /* DuckDB needs much more memory for a large sort than a sort in a file does. */
    return is_duckdb_forced(r, p) || kl__single_table_budget(r, p, ev) == 0 ||
           (!kl__sorts_in_file(r, p) && should_read_files(r, p, ev));
}

/* The number of rows of all users, or of those changed since an AS OF timestamp, cannot be estimated from memory. */
bool kl__runs_on_loop(const struct kl__run *r, const struct kl_bound *b) {
    return b->plan->kind == KL_PLAN_SELECT && b->as_of_us == 0 && !r->stmts[r->current].all_users &&
           !is_duckdb_forced(r, b->plan) && is_short(r, b->plan);
}
