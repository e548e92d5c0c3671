/* Presents the join steps of a query as one row source, using nested loops. See join.h.
 *
 * A step runs once for each row of the steps before it, and gets its rows from one of three places:
 *
 * - Its source, which reads a table by an access path. The source stays open and is restarted with the new outer
 *   values.
 * - Materialized rows, either of a query or of a table that has been probed so often that reading all of it costs no
 *   more than the probes so far. They are looked up by the hash of the step's keys, so a join without an index costs at
 *   most a few scans of its table.
 * - A cursor over VALUES, set-returning functions or a recursion, unless their rows can be looked up by a hash.
 *
 * All may return extra rows, because `on` is evaluated on every row. */
#include "sql/exec/batch_filter.h"
#include "sql/exec/join_internal.h"
#include "sql/exec/list_rows.h"
#include "sql/exec/reads.h"
#include "sql/exec/routine.h"
#include "sql/exec/rows.h"
#include "sql/expr/slots.h"
#include "sql/plan/hidden_rows.h"

#define ROW_STEPS 100           /* CPU steps (struct kl_steps) per row, so that long joins check their deadline */
#define MATERIALIZE_MIN_COST 64 /* minimum cost that a join step must incur before its rows may be materialized */
#define FILTERED_PER_ROW 16     /* filtering this many rows out of a batch costs as much as reading one row */
#define MATERIALIZE_FACTOR 3    /* materializing a row costs this many times as much as reading it */
/* A table that an index can probe is not materialized beyond this size, if its rows are wide (KL_WIDE_ROW_BYTES). */
#define MATERIALIZE_WIDE_BYTES ((size_t)4 << 20)

struct join {
    struct kl_source source;
    const struct kl_select *sel;
    struct kl_eval ev;              /* evaluation context; ev.row is the row that next() fills */
    const struct kl_sorter *sorter; /* sorter that receives the join's rows, or NULL */
    struct kl_val *own_row;         /* private row buffer for join_next_copy */
    bool is_repeated;               /* whether the query may run again in this statement */
    bool has_begun, has_ended;
    /* In a FULL JOIN, the next row and the next bucket to search for unmatched rows. */
    const struct kl_materialized_row *unmatched;
    size_t bucket;
    bool step_started; /* skip() has already started the query's only step */
};

/* One level of the nested loops: a step and the context in which it runs. */
struct loop {
    const struct kl_step *step;
    struct kl_step_run *run;
    struct kl_eval *ev;
    struct kl_val *row;
    const struct join *join;
};

/* A single-table plan runs as one step if its result is maintained. */
static size_t count_steps(const struct kl_plan *plan) { return KL_MAX(plan->n_steps, (size_t)1); }

enum kl_rc kl_joins_init(struct kl_joins *j, const struct kl_plan *plan, struct kl_opener *opener,
    struct kl_charge *charge, struct kl_err *err) {
    *j = (struct kl_joins){.plan = plan, .opener = opener, .is_deterministic = kl_plan_hides_rows(plan)};
    kl_arena_init(&j->arena, 0);
    j->arena.charge = charge;
    j->steps = KL_ARENA_ARRAY(&j->arena, struct kl_step_run *, count_steps(plan));
    j->query_states = KL_ARENA_ARRAY(&j->arena, struct kl_query_run_state *, plan->n_queries);
    return j->steps != NULL && j->query_states != NULL ? KL_OK : kl_fail_memory(err);
}

static void end_batches(struct kl_step_run *run) {
    kl_batch_reader_free(run->batches);
    run->batches = NULL;
    run->n_opened_rows = 0;
}

static void close_source(struct kl_step_run *run) {
    end_batches(run);
    if (run->source != NULL) {
        run->source->close(run->source);
        run->source = NULL;
    }
}

void kl_joins_deinit(struct kl_joins *j) {
    for (size_t i = 0; j->steps != NULL && i < count_steps(j->plan); i++) {
        struct kl_step_run *run = j->steps[i];
        if (run != NULL) {
            close_source(run);
            kl_arena_deinit(&run->arena);
            kl_materialized_deinit(&run->materialized);
            if (run->recursion != NULL) {
                kl_materialized_deinit(&run->recursion->rows);
            }
        }
    }
    for (size_t i = 0; j->query_states != NULL && i < j->plan->n_queries; i++) {
        if (j->query_states[i] != NULL) {
            kl_materialized_deinit(&j->query_states[i]->materialized);
        }
    }
    kl_expr__sets_free(j->sets);
    kl_arena_deinit(&j->arena);
}

static inline enum kl_rc charge_cost(struct kl_eval *ev, uint64_t cost, struct kl_err *err) {
    KL_TRY(kl_eval_spend(ev, cost));
    return kl_eval_charge(ev, ROW_STEPS, err);
}

static inline enum kl_rc test(const struct kl_expr *e, struct kl_eval *ev, bool *ret, struct kl_err *err) {
    *ret = true;
    if (e == NULL) {
        return KL_OK;
    }
    struct kl_arena_mark mark = kl_arena_mark(ev->arena);
    KL_TRY(kl_expr_test_row(e, ev, ret, err));
    kl_arena_rewind(ev->arena, mark);
    return KL_OK;
}

/* ---- reading a table ---- */

/* Opens the join step's source on an access path, or restarts it for the new outer values, and charges the cost of a
 * lookup to ev->budget. */
static enum kl_rc open_source(const struct loop *l, const struct kl_access_path *path, struct kl_err *err) {
    struct kl_step_run *run = l->run;
    struct kl_opener *opener = l->ev->joins->opener;
    bool scans = kl_access_reads_all(path);
    uint64_t before = l->ev->budget->spent;
    run->ev = *l->ev;
    run->ev.arena = &run->arena;
    run->row_cost = scans ? run->costs.scan : run->costs.entry;
    KL_TRY(charge_cost(l->ev, run->costs.lookup, err));
    if (run->source != NULL && run->source->rescan != NULL) {
        end_batches(run);
        kl_arena_rewind(&run->arena, run->opened);
        KL_TRY(run->source->rescan(run->source, &run->ev, err));
    } else {
        close_source(run);
        kl_arena_reset(&run->arena);
        KL_TRY(opener->open(opener, l->step, path, &run->ev, &run->source, err));
        run->opened = kl_arena_mark(&run->arena);
        run->n_filled = run->source->fill != NULL ? l->step->n_filter_slots : l->step->n_slots;
        run->source->n_first = run->n_filled;
    }
    run->spent += l->ev->budget->spent - before;
    return KL_OK;
}

/* Reads the next row through a batch reader, creating the reader on first use. Charges ev->budget for the rows that it
 * filters out. */
static enum kl_rc next_from_batches(const struct loop *l, const struct kl_expr *condition, struct kl_err *err) {
    struct kl_step_run *run = l->run;
    uint64_t before = run->stats.read;
    if (run->batches == NULL) {
        run->batches = kl_batch_reader_new(&(struct kl_batch_reader_options){.source = run->source,
            .condition = condition,
            .ev = l->ev,
            .row = l->row,
            .first = l->step->first,
            .n_slots = l->step->n_slots,
            .n_eager_slots = l->step->n_filter_slots,
            .caller_rechecks = true,
            .n_filtered = &run->stats.read});
    }
    enum kl_rc rc = kl_batch_reader_next(run->batches, err);
    enum kl_rc paid = kl_eval_spend(l->ev, (run->stats.read - before) / FILTERED_PER_ROW);
    if (rc != KL_OK && rc != KL_E_END) {
        return rc;
    }
    KL_TRY(paid);
    return rc;
}

/* Reads the next row from the step's source and charges its cost. Rows that fail `condition` may be skipped. */
static inline enum kl_rc next_from_source(const struct loop *l, const struct kl_expr *condition, struct kl_err *err) {
    struct kl_step_run *run = l->run;
    /* The cost is measured as a difference, because the source itself charges the budget for rows that it skips. */
    uint64_t before = l->ev->budget->spent;
    bool in_batches = run->batches != NULL || kl_should_use_batches(run->source, run->n_opened_rows++, l->ev);
    enum kl_rc rc = in_batches ? next_from_batches(l, condition, err)
                               : run->source->next(run->source, l->row + l->step->first, err);
    if (rc == KL_OK) {
        run->stats.read++;
        rc = charge_cost(l->ev, run->row_cost, err);
    }
    run->n_complete_reads += rc == KL_E_END;
    run->spent += l->ev->budget->spent - before;
    return rc;
}

/* Fills those of the step's columns in [from, to) that the source's next() did not fill. */
static inline enum kl_rc fill_slots(const struct loop *l, size_t from, size_t to, struct kl_err *err) {
    struct kl_source *s = l->run->source;
    from = KL_MAX(from, l->run->n_filled);
    if (!l->run->from_source || from >= to) {
        return KL_OK;
    }
    if (l->run->batches != NULL) {
        return kl_batch_reader_fill(l->run->batches, from, to, err);
    }
    return s->fill(s, from, to, l->row + l->step->first, err);
}

/* ---- materializing a table ---- */

/* Hashes the join keys of the step's own row if `own` is set, and otherwise of the outer row. Returns KL_E_END if a key
 * is NULL, because such a row matches nothing. */
static enum kl_rc hash_keys(const struct loop *l, bool own, uint64_t *ret, struct kl_err *err) {
    struct kl_arena_mark mark = kl_arena_mark(l->ev->arena);
    bool null = false;
    *ret = 0;
    for (size_t i = 0; !null && i < l->step->n_keys; i++) {
        struct kl_val v;
        KL_TRY(kl_expr_eval(own ? l->step->keys[i].own : l->step->keys[i].outer, l->ev, &v, err));
        null = v.null;
        *ret = kl_materialized_hash(*ret, &v);
    }
    kl_arena_rewind(l->ev->arena, mark);
    return null ? KL_E_END : KL_OK;
}

/* Tests the operands of an AND that precede the first subquery. */
static enum kl_rc test_before_subqueries(const struct kl_expr *e, struct kl_eval *ev, bool *ret, struct kl_err *err) {
    bool is_and = e->kind == KL_EXPR_KIND_LOGIC && e->op == KL_EXPR_AND;
    *ret = true;
    for (uint32_t i = 0; is_and && *ret && i < e->n_args && !(e->args[i]->flags & KL_EXPR_QUERY); i++) {
        KL_TRY(test(e->args[i], ev, ret, err));
    }
    return KL_OK;
}

/* Materializes the step's current row, unless no outer row can match it. An error in a condition that does not depend
 * on the outer row is ignored, because the row may never be needed; if it is, `on` raises the error again. Returns
 * KL_E_DECLINED if a key cannot be evaluated, or KL_E_TOO_LARGE if out of memory. */
static enum kl_rc materialize_row(const struct loop *l, struct kl_err *err) {
    uint64_t hash;
    bool wanted;
    enum kl_rc rc = l->run->defers_subqueries ? test_before_subqueries(l->step->fixed, l->ev, &wanted, err)
                                              : test(l->step->full ? NULL : l->step->fixed, l->ev, &wanted, err);
    if (kl_joins__is_bad_value(rc)) {
        kl_err_clear(err);
    } else if (rc != KL_OK || !wanted) {
        return rc;
    }
    KL_TRY(fill_slots(l, 0, l->step->n_slots, err));
    rc = hash_keys(l, true, &hash, err);
    if (rc == KL_E_END && !l->step->full) {
        return KL_OK;
    }
    if (rc != KL_OK && rc != KL_E_END) {
        return kl_joins__is_bad_value(rc) ? KL_E_DECLINED : rc;
    }
    KL_TRY(kl_eval_spend(l->ev, MATERIALIZE_FACTOR - 1));
    return kl_materialized_add(&l->run->materialized, l->row + l->step->first, l->step->n_slots, hash) ? KL_OK
                                                                                                       : KL_E_TOO_LARGE;
}

/* Returns true if the step's table should be materialized, because continuing to probe it is likely to cost more than
 * reading it once. */
static bool should_materialize(const struct loop *l) {
    struct kl_step_run *run = l->run;
    if (run->cannot_materialize || !l->step->may_materialize) {
        return false;
    }
    bool wants = run->costs.is_copied || run->scans_often;
    if (l->ev->joins->is_deterministic && l->step->path->score <= l->step->fixed_path.score) {
        /* The outer row does not narrow the path, and the cost so far omits the hidden rows. */
        wants |= run->n_complete_reads >= 2;
    }
    if (!wants && run->spent >= MATERIALIZE_MIN_COST) {
        uint64_t fixed_path_cost = kl_joins__fixed_path_cost(l->step, run, l->ev);
        /* repeating a full scan never pays off, so materialize sooner */
        bool scans = kl_access_reads_all(l->step->path);
        wants = run->spent >= fixed_path_cost * (scans ? 1 : MATERIALIZE_FACTOR) ||
                run->spent / run->stats.loops >= fixed_path_cost / 2;
        /* Also materialize the table after two full scans, or after reading twice its row count. The cost comparison is
         * not enough, because the table size may be a guess and rows that are read in batches are charged little. */
        wants |= scans && (run->n_complete_reads >= 2 || run->stats.read >= 2 * run->table_rows);
    }
    return kl_eval_pick(l->ev, 4, !wants) == 0;
}

/* Reads and materializes the step's table. The step keeps using its access path if that fails, or if the keys are so
 * unselective that searching a hash bucket would cost more than the path did. */
static enum kl_rc materialize_table(const struct loop *l, struct kl_err *err) {
    struct kl_step_run *run = l->run;
    uint64_t by_path = run->stats.loops > 0 ? run->spent / run->stats.loops : UINT64_MAX;
    close_source(run);
    run->from_source = true;
    enum kl_rc rc = open_source(l, &l->step->fixed_path, err);
    while (rc == KL_OK && (rc = next_from_source(l, l->step->fixed, err)) == KL_OK) {
        rc = materialize_row(l, err);
        size_t bytes = run->materialized.arena.used;
        if (rc == KL_OK && bytes > MATERIALIZE_WIDE_BYTES && bytes / KL_WIDE_ROW_BYTES > run->materialized.n &&
            l->step->path->score > l->step->fixed_path.score) {
            rc = KL_E_DECLINED; /* a probe costs little more than copying such a row */
        }
    }
    close_source(run);
    run->stats.is_materialized = rc == KL_E_END && kl_materialized_build_index(&run->materialized) &&
                                 run->materialized.n / KL_MAX(run->materialized.n_used, 1) * KL_COST_ROW <= by_path;
    if (run->stats.is_materialized) {
        return KL_OK;
    }
    kl_materialized_clear(&run->materialized);
    /* A join order that has only exceeded its budget may run again with a larger one. */
    run->cannot_materialize = rc != KL_E_COSTLY && rc != KL_E_NEEDS_POOL;
    if (rc == KL_E_DECLINED || rc == KL_E_TOO_LARGE) {
        kl_err_clear(err);
        return KL_OK;
    }
    return rc == KL_E_END ? KL_OK : rc;
}

/* ---- materializing a query ---- */

struct materializing_sink {
    struct kl_sink sink;
    const struct loop *loop;
    bool by_keys;
    uint64_t n_wanted; /* number of matching rows after which the query can stop, or UINT64_MAX */
};

/* Sets *ret to the number of matching rows that the join needs from a query with a locking clause, which must not lock
 * further rows, or from one over a recursion, which may never end. Sets it to UINT64_MAX if that number is unknown. */
static enum kl_rc count_wanted_rows(const struct loop *l, uint64_t *ret, struct kl_err *err) {
    const struct kl_select *sel = l->join->sel;
    bool is_direct = sel->n_steps == 1 && sel->n_order == 0 && sel->n_aggs == 0 && sel->stages == NULL &&
                     sel->filter == NULL && l->step->filter == NULL && !l->join->is_repeated;
    *ret = UINT64_MAX;
    const struct kl_select *query = l->step->query;
    bool recurses = l->step->n_more == 0 && l->step->n_keys == 0 && query->n_steps > 0 && query->steps->is_recursive;
    return is_direct && (query->n_locks > 0 || recurses) && l->step->shared == NULL
               ? kl_select__rows_needed(sel, l->ev, ret, err)
               : KL_OK;
}

/* Copies one result row of the join step's query into the step's part of the joined row, and materializes it. */
static enum kl_rc materialize_query_row(struct kl_sink *sink, const struct kl_val *vals, struct kl_err *err) {
    struct materializing_sink *k = KL_CONTAINER_OF(sink, struct materializing_sink, sink);
    const struct loop *l = k->loop;
    struct kl_val *own = l->row + l->step->first;
    for (size_t i = 0; i < l->step->n_slots; i++) {
        own[i] = vals[l->step->slots[i]];
    }
    l->run->stats.read++;
    enum kl_rc rc = KL_OK;
    if (k->by_keys) {
        rc = materialize_row(l, err);
    } else if (!kl_materialized_add(&l->run->materialized, own, l->step->n_slots, 0)) {
        rc = KL_E_TOO_LARGE;
    }
    if (rc == KL_OK && k->n_wanted != UINT64_MAX) {
        bool meets;
        KL_TRY(test(l->step->on, l->ev, &meets, err));
        return meets && --k->n_wanted == 0 ? KL_E_END : KL_OK;
    }
    return rc == KL_E_TOO_LARGE ? kl_joins__out_of_memory(l->ev, err) : rc;
}

static struct kl_step_queries queries_of(const struct loop *l) {
    return (struct kl_step_queries){l->step, l->run, l->ev, l->row + l->step->first, kl_joins__run_inner, false};
}

/* Returns true if PostgreSQL may compute fewer rows of the step, because of an outer LIMIT or condition. */
static bool is_eager(const struct loop *l) {
    const struct kl_select *sel = l->join->sel;
    bool has_many_rows = l->step->query->n_steps > 0 || l->step->n_more > 0;
    bool stops_early = sel->limit != NULL && sel->n_order == 0 && sel->n_aggs == 0;
    return has_many_rows && (stops_early || (l->step->on != NULL && l->step->shared == NULL));
}

/* Runs the step's queries, and materializes their rows. */
static enum kl_rc run_query(const struct loop *l, bool by_keys, struct kl_err *err) {
    struct materializing_sink k = {kl_joins__sink(materialize_query_row), l, by_keys, UINT64_MAX};
    KL_TRY(count_wanted_rows(l, &k.n_wanted, err));
    kl_materialized_clear(&l->run->materialized);
    const struct kl_step_queries queries = queries_of(l);
    struct kl_routine_host *host = l->ev->routines != NULL && is_eager(l) ? l->ev->routines : NULL;
    if (host != NULL) {
        host->n_eager_queries++;
    }
    enum kl_rc rc = kl_joins__run_queries(&queries, &k.sink, err);
    if (host != NULL) {
        host->n_eager_queries--;
    }
    KL_TRY(rc);
    return !by_keys || kl_materialized_build_index(&l->run->materialized) ? KL_OK : kl_joins__out_of_memory(l->ev, err);
}

/* Runs the step's query and materializes its rows. If the query is uncorrelated, the rows are reused for all outer
 * rows. */
static enum kl_rc materialize_query(const struct loop *l, struct kl_err *err) {
    bool once = kl_step_runs_once(l->step) || l->step->full, by_keys = once && l->step->n_keys > 0;
    enum kl_rc rc = run_query(l, by_keys, err);
    if (rc == KL_E_DECLINED && by_keys) {
        kl_err_clear(err);
        rc = run_query(l, false, err);
    }
    l->run->stats.is_materialized = once && rc == KL_OK;
    return rc;
}

/* ---- streaming a list ---- */

static enum kl_rc open_list(struct kl_sink *sink, const struct kl_val *args, struct kl_err *err) {
    const struct loop *l = KL_CONTAINER_OF(sink, struct materializing_sink, sink)->loop;
    KL_TRY(kl_eval_charge(l->ev, kl_row_steps(args, l->step->query->n_output), err));
    return kl_list_rows_new(l->step, args, &l->run->arena, &l->run->list, err);
}

/* Positions the step's cursor before its first row. Uncorrelated arguments are evaluated only once. */
static enum kl_rc start_list(const struct loop *l, struct kl_err *err) {
    struct materializing_sink k = {.sink = kl_joins__sink(open_list), .loop = l};
    const struct kl_step_queries queries = {l->step, l->run, l->ev, NULL, kl_joins__run_inner, true};
    l->run->stats.loops++;
    if (l->run->list != NULL && kl_step_runs_once(l->step)) {
        kl_list_rows_rewind(l->run->list);
        return KL_OK;
    }
    l->run->list = NULL;
    kl_arena_reset(&l->run->arena);
    return kl_joins__run_queries(&queries, &k.sink, err);
}

static enum kl_rc next_from_list(const struct loop *l, struct kl_err *err) {
    const struct kl_val *vals;
    KL_TRY(kl_list_rows_next(l->run->list, l->ev, &vals, err));
    for (size_t i = 0; i < l->step->n_slots; i++) {
        l->row[l->step->first + i] = vals[l->step->slots[i]];
    }
    l->run->stats.read++;
    return KL_OK;
}

/* ---- streaming a recursive query ---- */

static enum kl_rc start_recursion(const struct loop *l, struct kl_err *err) {
    const struct kl_step_queries queries = queries_of(l);
    enum kl_rc rc = kl_joins__start_recursion(&queries, err);
    l->run->stats.loops++;
    l->run->from_recursion = rc == KL_OK;
    return rc;
}

static enum kl_rc next_from_recursion(const struct loop *l, struct kl_err *err) {
    const struct kl_step_queries queries = queries_of(l);
    KL_TRY(kl_joins__next_recursive(&queries, err));
    l->run->stats.read++;
    return charge_cost(l->ev, KL_COST_ROW, err);
}

/* ---- running one step ---- */

/* Materializes the step's query or table. Notifies a maintained result if further outer rows may reuse the rows. */
static enum kl_rc materialize_step(const struct loop *l, struct kl_err *err) {
    struct kl_joins *joins = l->ev->joins;
    bool is_shared = joins->hook != NULL && (l->step->query == NULL || kl_step_runs_once(l->step));
    if (is_shared) {
        joins->hook->n_shared_loads++;
        joins->epoch++; /* the reads of a cached result belong to the current outer row only */
    }
    enum kl_rc rc = l->step->query != NULL ? materialize_query(l, err) : materialize_table(l, err);
    if (is_shared) {
        joins->hook->n_shared_loads--;
    }
    return rc;
}

/* Positions the step for the current outer row: materializes its rows if necessary or worthwhile, then either opens its
 * source or looks up the hash bucket. */
static enum kl_rc find_rows(const struct loop *l, bool is_repeated, struct kl_err *err) {
    struct kl_step_run *run = l->run;
    run->has_match = run->has_ended = false;
    if ((l->step->list != NULL || l->step->is_recursive) && (l->step->n_keys == 0 || !kl_step_runs_once(l->step))) {
        return l->step->is_recursive ? start_recursion(l, err) : start_list(l, err);
    }
    if (l->ev->reads != NULL && l->step->table != NULL) {
        kl_reads_record(l->ev, l->step->table, l->step->policy_filter, l->step->path, (int)l->step->number);
    }
    if (run->substitute != NULL) {
        run->from_source = false;
        run->hash = 0;
        run->next_materialized = run->substitute->first;
        return KL_OK;
    }

    if (!run->stats.is_materialized && (l->step->query != NULL || (is_repeated && should_materialize(l)))) {
        KL_TRY(materialize_step(l, err));
    }

    run->stats.loops++;
    run->from_source = l->step->table != NULL && !run->stats.is_materialized;
    if (run->from_source) {
        return open_source(l, l->step->path, err);
    }

    run->hash = 0;
    enum kl_rc rc =
        run->materialized.buckets != NULL && run->materialized.n > 0 ? hash_keys(l, false, &run->hash, err) : KL_OK;
    run->next_materialized = rc == KL_OK ? kl_materialized_find(&run->materialized, run->hash) : NULL;
    if (rc != KL_OK && rc != KL_E_END) {
        return rc;
    }
    return charge_cost(l->ev, KL_COST_ROW, err);
}

/* Returns true if some conjunct of e reads only outer values and is not true, so that no row can match. */
static bool is_ruled_out(const struct loop *l, const struct kl_expr *e) {
    struct kl_err ignored = {0};
    bool is = false, meets;
    if (e->kind != KL_EXPR_KIND_LOGIC || e->op != KL_EXPR_AND) {
        return kl_expr_slots_read(e) <= l->step->first && test(e, l->ev, &meets, &ignored) == KL_OK && !meets;
    }
    for (uint32_t i = 0; !is && i < e->n_args; i++) {
        is = is_ruled_out(l, e->args[i]);
    }
    return is;
}

/* Starts the step for the current outer row. Keys are evaluated before the conditions that may protect them, as in `a.n
 * <> 0 AND b.id = 10 / a.n`. An error in a key is therefore ignored if those conditions reject the outer row. */
static enum kl_rc start_step(const struct loop *l, bool is_repeated, struct kl_err *err) {
    enum kl_rc rc = find_rows(l, is_repeated, err);
    if (!kl_joins__is_bad_value(rc) || l->step->on == NULL || !is_ruled_out(l, l->step->on)) {
        return rc;
    }
    kl_err_clear(err);
    close_source(l->run);
    l->run->from_source = false;
    l->run->next_materialized = NULL;
    return KL_OK;
}

static inline enum kl_rc next_from_materialized(const struct loop *l, struct kl_err *err) {
    const struct kl_materialized_row *row = l->run->next_materialized;
    while (row != NULL && row->hash != l->run->hash) {
        KL_TRY(kl_eval_charge(l->ev, 1, err));
        row = row->next;
    }
    if (row == NULL) {
        return KL_E_END;
    }
    l->run->next_materialized = row->next;
    l->run->current = row;
    memcpy(l->row + l->step->first, row->vals, l->step->n_slots * sizeof(*row->vals));
    return charge_cost(l->ev, KL_COST_ROW, err);
}

static inline enum kl_rc next_candidate(const struct loop *l, struct kl_err *err) {
    if (l->run->from_source) {
        return next_from_source(l, l->step->on, err);
    }
    if (l->run->from_recursion) {
        return next_from_recursion(l, err);
    }
    return l->run->list != NULL ? next_from_list(l, err) : next_from_materialized(l, err);
}

/* Checks, for ORDER BY with a LIMIT, whether the columns available so far already sort the row after all rows in the
 * full sorter. If so, the row's conditions and later steps can be skipped. Sets *ret_key to the deciding key (n_keys
 * for a tie on all keys), or to SIZE_MAX if the row may still qualify. */
static enum kl_rc check_past_limit(const struct loop *l, size_t *ret_key, struct kl_err *err) {
    const struct kl_sorter *s = l->join->sorter;
    size_t first = l->step->first, n = kl_joins__known_keys(l->join->sel, l->step), i = 0;
    int c = 0;
    for (; c == 0 && i < n; i++) {
        size_t slot = s->order[i].expr->index;
        if (slot >= first) {
            KL_TRY(fill_slots(l, slot - first, slot - first + 1, err));
        }
        c = kl_order_compare(&s->order[i], 1, &l->row[slot], &s->rows[0]->vals[i]);
    }
    if (c > 0) {
        *ret_key = i - 1;
    } else if (c == 0 && i == s->n_keys) {
        *ret_key = i;
    } else {
        *ret_key = SIZE_MAX;
    }
    return KL_OK;
}

/* Advances to the next row that satisfies `on`, or produces the row of NULLs for a LEFT JOIN without a match. */
static inline enum kl_rc next_match(const struct loop *l, struct kl_err *err) {
    struct kl_step_run *run = l->run;
    enum kl_rc rc = run->has_ended ? KL_E_END : KL_OK;
    while (rc == KL_OK && (rc = next_candidate(l, err)) == KL_OK) {
        const struct kl_sorter *s = l->join->sorter;
        size_t deciding_key = SIZE_MAX;
        bool meets = false;
        if (s != NULL && s->n > 0 && s->n == s->bound) {
            KL_TRY(check_past_limit(l, &deciding_key, err));
        }
        bool is_past_limit = deciding_key != SIZE_MAX;
        /* Only a row that satisfies `on` may end the scan early. Other rows may be out of order, because the access
         * path ignores a sort key that `on` equates with a constant. */
        bool may_end = is_past_limit && l->step == l->join->sel->steps && deciding_key < l->join->sel->n_presorted;
        if (!is_past_limit || may_end) {
            KL_TRY(test(l->step->on, l->ev, &meets, err));
        }
        if (meets && may_end) {
            return KL_E_END; /* the input is presorted, so all later rows also sort after the LIMIT */
        }
        if (meets && l->step->full) {
            ((struct kl_materialized_row *)run->current)->is_matched = true;
        }
        if (meets) {
            run->has_match = true;
            run->has_ended = l->step->is_anti;
            return l->step->is_anti ? KL_E_END : KL_OK;
        }
    }
    if (rc != KL_E_END || !l->step->left || run->has_match) {
        return rc;
    }
    for (size_t i = 0; i < l->step->n_slots; i++) {
        /* the NULL needs no type, because the expression that reads the column supplies it */
        l->row[l->step->first + i] = kl_val_null(KL_T_NULL);
    }
    run->has_match = run->has_ended = true;
    run->from_source = false;
    return KL_OK;
}

/* Advances to the next row that passes the step's `on` and `filter`, and fills at least its first n_wanted columns. */
static inline enum kl_rc next_row(const struct loop *l, size_t n_wanted, struct kl_err *err) {
    for (bool passes = false; !passes;) {
        KL_TRY(next_match(l, err));
        KL_TRY(fill_slots(l, 0, l->step->filter != NULL ? l->step->n_slots : n_wanted, err));
        KL_TRY(test(l->step->filter, l->ev, &passes, err));
    }
    l->run->stats.passed++;
    return KL_OK;
}

/* ---- running all steps ---- */

/* Advances step i to its next row. If `begins` is set, first starts the step for a new outer row. */
static enum kl_rc advance_step(struct join *j, size_t i, bool begins, struct kl_val *row, struct kl_err *err) {
    const struct kl_step *step = &j->sel->steps[i];
    struct kl_joins *joins = j->ev.joins;
    struct loop l = {step, joins->steps[step->number], &j->ev, row, j};
    l.run = l.run != NULL ? l.run : kl_joins__step(joins, step);
    KL_TRY_ALLOC(l.run != NULL, err);
    /* Only the last step fills its columns lazily, because the columns of earlier steps are shared by many joined
     * rows. */
    size_t wanted =
        i + 1 < j->sel->n_steps ? step->n_slots : j->source.n_first - KL_MIN(j->source.n_first, step->first);
    int64_t began = joins->is_timed ? kl_clock_mono_ns() : 0;
    enum kl_rc rc = begins && !j->step_started ? start_step(&l, j->is_repeated || i > 0, err) : KL_OK;
    if (rc == KL_OK) {
        rc = next_row(&l, KL_MIN(wanted, step->n_slots), err);
    }
    l.run->stats.ns += joins->is_timed ? kl_clock_mono_ns() - began : 0;
    return rc;
}

/* Produces the next joined row by advancing the innermost step, and backtracking to an outer step whenever one is
 * exhausted. A query without steps returns one row. */
static enum kl_rc join_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct join *j = KL_CONTAINER_OF(source, struct join, source);
    size_t n = j->sel->n_steps, i = j->has_begun ? n - 1 : 0;
    bool begins = !j->has_begun;
    j->has_begun = true;
    j->ev.row = row;
    if (n == 0 || j->has_ended) {
        return begins ? KL_OK : KL_E_END;
    }
    for (;;) {
        enum kl_rc rc = advance_step(j, i, begins, row, err);
        if (rc == KL_OK ? i + 1 == n : rc != KL_E_END || i == 0) {
            j->has_ended = rc != KL_OK;
            return rc;
        }
        begins = rc == KL_OK;
        i = begins ? i + 1 : i - 1;
    }
}

/* Produces the next row of a FULL JOIN: those of the LEFT JOIN, and then the unmatched rows of the second step. */
static enum kl_rc full_join_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct join *j = KL_CONTAINER_OF(source, struct join, source);
    const struct kl_step *step = &j->sel->steps[1];
    const struct loop l = {step, kl_joins__step(j->ev.joins, step), &j->ev, row, j};
    KL_TRY_ALLOC(l.run != NULL, err);
    const struct kl_materialized *rows = &l.run->materialized;
    if (!j->has_begun) {
        j->ev.row = row;
        KL_TRY(materialize_query(&l, err));
        j->unmatched = rows->first;
    }
    enum kl_rc rc = join_next(source, row, err);
    if (rc != KL_E_END) {
        return rc;
    }

    while (j->unmatched == NULL || j->unmatched->is_matched) {
        if (j->unmatched == NULL && j->bucket == rows->n_buckets) {
            return KL_E_END;
        }
        KL_TRY(kl_eval_charge(l.ev, 1, err));
        j->unmatched = j->unmatched != NULL ? j->unmatched->next : rows->buckets[j->bucket++];
    }
    for (size_t i = 0; i < step->first; i++) {
        row[i] = kl_val_null(KL_T_NULL);
    }
    memcpy(row + step->first, j->unmatched->vals, step->n_slots * sizeof(*row));
    j->unmatched = j->unmatched->next;
    l.run->stats.passed++;
    return charge_cost(l.ev, KL_COST_ROW, err);
}

/* Produces the next joined row in a private buffer and copies it out. The stages for grouping, windows and DISTINCT
 * need this because they overwrite the caller's row between calls, whereas the columns of the outer steps must
 * persist. */
static enum kl_rc join_next_copy(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct join *j = KL_CONTAINER_OF(source, struct join, source);
    KL_TRY(join_next(source, j->own_row, err));
    memcpy(row, j->own_row, j->sel->n_slots * sizeof(*row));
    return KL_OK;
}

static enum kl_rc join_fill(struct kl_source *source, size_t from, size_t to, struct kl_val *row, struct kl_err *err) {
    struct join *j = KL_CONTAINER_OF(source, struct join, source);
    const struct kl_step *last = &j->sel->steps[j->sel->n_steps - 1];
    const struct loop l = {last, j->ev.joins->steps[last->number], &j->ev, row, j};
    from = from - KL_MIN(from, last->first);
    return to > last->first ? fill_slots(&l, from, KL_MIN(to - last->first, last->n_slots), err) : KL_OK;
}

/* Skips up to n rows of a single-table query, if its source can count index entries instead of reading rows. */
static enum kl_rc join_skip(struct kl_source *source, uint64_t n, uint64_t *ret, struct kl_err *err) {
    struct join *j = KL_CONTAINER_OF(source, struct join, source);
    const struct kl_step *step = j->sel->steps;
    struct kl_val *row = kl_arena_alloc(j->ev.arena, step->n_slots * sizeof(*row));
    const struct loop l = {step, kl_joins__step(j->ev.joins, step), &j->ev, row, j};
    int64_t began = j->ev.joins->is_timed ? kl_clock_mono_ns() : 0;
    *ret = 0;
    j->ev.row = row;
    j->step_started = true;
    KL_TRY_ALLOC(l.run != NULL && row != NULL, err);
    KL_TRY(start_step(&l, j->is_repeated, err));
    struct kl_source *s = l.run->from_source ? l.run->source : NULL;
    if (s != NULL && s->skip != NULL) {
        KL_TRY(s->skip(s, n, ret, err));
    }
    l.run->stats.ns += j->ev.joins->is_timed ? kl_clock_mono_ns() - began : 0;
    return KL_OK;
}

static void join_close(struct kl_source *source) {}

enum kl_rc kl_joins__run_steps(const struct kl_select *sel, bool is_repeated, struct kl_eval *ev, struct kl_sink *sink,
    const struct kl_select_limits *limits, struct kl_err *err) {
    struct join j = {
        .source = {.next = sel->n_steps == 2 && sel->steps[1].full ? full_join_next : join_next,
            .close = join_close,
            .fill = sel->n_steps > 0 ? join_fill : NULL,
            .n_first = sel->n_slots},
        .sel = sel,
        .ev = *ev,
        .is_repeated = is_repeated,
    };
    if (sel->n_steps == 1 && sel->steps->table != NULL && sel->steps->path->exact && !sel->steps->left &&
        sel->filter == NULL) {
        j.source.skip = join_skip;
    }
    if (sel->stages != NULL && sel->n_steps > 1) {
        j.source.next = join_next_copy;
        j.source.fill = NULL;
        j.own_row = KL_ARENA_ARRAY(ev->arena, struct kl_val, sel->n_slots);
        KL_TRY_ALLOC(j.own_row != NULL, err);
    }
    enum kl_rc rc = kl_select__run(sel, ev, &j.source, sink, limits, &j.sorter, err);
    struct kl_step_run *first = sel->n_steps > 0 ? ev->joins->steps[sel->steps[0].number] : NULL;
    if (first != NULL) {
        first->stats.abandoned = rc == KL_E_COSTLY || rc == KL_E_NEEDS_POOL;
    }
    /* Close the sources after an error, because a failed source cannot be restarted. */
    for (size_t i = 0; rc != KL_OK && rc != KL_E_END && i < sel->n_steps; i++) {
        struct kl_step_run *run = ev->joins->steps[sel->steps[i].number];
        if (run != NULL) {
            close_source(run);
        }
    }
    return rc;
}

enum kl_rc kl_joins_run(const struct kl_select *sel, struct kl_eval *ev, struct kl_sink *sink,
    const struct kl_select_limits *limits, struct kl_err *err) {
    KL_ASSERT(ev->joins != NULL && ev->budget != NULL);
    ev->sets = &ev->joins->sets;
    return kl_joins__run_steps(sel, false, ev, sink, limits, err);
}
