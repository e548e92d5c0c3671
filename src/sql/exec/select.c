/* The native executor. It pulls rows from a source and pushes them to a sink, in one of four modes:
 *
 *   stream      no ORDER BY: each matching row is sent immediately, until the limit is reached
 *   buffer      like stream, but with max_scan_rows: rows are buffered until the scan is known to be short
 *   sort        ORDER BY: keys and outputs are copied, sorted and sent; with a LIMIT, only the top rows are held
 *   aggregate   the result is a single row
 *
 * If the caller supplies an external sort, it takes over the rows of a sort that has no LIMIT, or whose top rows exceed
 * a share of the memory limit.
 *
 * Groups, windows and DISTINCT are stages between the filter and one of the first three modes (stages.h).
 *
 * As in PostgreSQL, a volatile output is evaluated once for each row, in the order of the result, until the limit is
 * reached. The sorter holds its inputs instead of its value, unless the output is itself a sort key.
 *
 * Nothing is sent to the sink until the scan is certain to stay within max_scan_rows, so that another executor can
 * restart the query. Each row is evaluated in ev->arena, which is rewound afterwards. Cancellation and the deadline are
 * checked every 256 rows. */
#include "base/steps_scope.h"
#include "sql/exec/agg.h"
#include "sql/exec/batch_filter.h"
#include "sql/exec/dropped.h"
#include "sql/exec/reads.h"
#include "sql/exec/routine.h"
#include "sql/exec/rows.h"
#include "sql/exec/stages.h"
#include "sql/exec/subquery.h"
#include "sql/plan/hidden_rows.h"
#include "types/cost.h"

#include <stdlib.h>

#define CHECK_EVERY 256
#define TOP_ROWS_SHARE 4 /* the top rows move to an external sort at this fraction of the memory limit */

struct run {
    const struct kl_select *sel;
    struct kl_eval *ev;
    struct kl_source *src;
    struct kl_source matches; /* yields the rows that pass the filter, as input for grouping, windows and DISTINCT */
    struct kl_batch_reader *batches; /* reads src once the scan has switched to batches; otherwise NULL */
    struct kl_sink *sink;
    const struct kl_select_limits *limits;
    const struct kl_sorter **sorter; /* optional output that receives the sorter (see kl_select__run) */
    struct kl_val *row, *keys, *out;
    uint64_t limit, offset; /* limit is UINT64_MAX if there is none */
    uint64_t scanned, sent;
    size_t first_read; /* index of the first row dependency in ev->reads that this run recorded for a live query */
    struct kl_arena_mark mark;
    bool marked, staged;
    bool has_volatile_output;
    /* positions in `row` that volatile outputs read after the sort; their values follow the locks in `out` */
    size_t *late_inputs, n_late_inputs;
};

/* ---- LIMIT and OFFSET ---- */

/* Evaluates a LIMIT or OFFSET expression. Stores `fallback` in *ret if it is absent or NULL, and fails if it is
 * not a number. A negative value fails with the condition `if_negative`. */
static enum kl_rc eval_count(const struct run *r, const struct kl_expr *e, const char *name,
    enum kl_sqlstate if_negative, uint64_t fallback, uint64_t *ret, struct kl_err *err) {
    *ret = fallback;
    if (!e) {
        return KL_OK;
    }
    struct kl_val v, n;
    KL_TRY(kl_expr_eval(e, r->ev, &v, err));
    if (v.null) {
        return KL_OK;
    }
    if (!kl_type_is_number(v.type) && !(v.flags & KL_VAL_UNKNOWN)) {
        return kl_fail(
            err, KL_E_TYPE, "argument of %s must be type bigint, not type %s", name, kl_type_ops(v.type)->name);
    }
    KL_TRY(kl_val_cast(&v, KL_TYPE(BIGINT), KL_CAST_EXPLICIT, r->ev->arena, &n, err));
    if (n.i < 0) {
        return kl_fail_state(err, KL_E_EXEC, if_negative, "%s must not be negative", name);
    }
    *ret = (uint64_t)n.i;
    return KL_OK;
}

/* Returns the number of leading rows that the result needs: OFFSET + LIMIT, or UINT64_MAX for all. SKIP LOCKED may need
 * any number of rows. */
static uint64_t rows_needed(const struct run *r) {
    uint64_t n;
    for (size_t i = 0; i < r->sel->n_locks && r->ev->row_locker != NULL; i++) {
        if (r->sel->locks[i].wait == KL_LOCK_SKIP) {
            return UINT64_MAX;
        }
    }
    return r->limit == UINT64_MAX || __builtin_add_overflow(r->limit, r->offset, &n) ? UINT64_MAX : n;
}

static enum kl_rc eval_limits(struct run *r, struct kl_err *err) {
    const struct kl_select *sel = r->sel;
    KL_TRY(eval_count(r, sel->limit, "LIMIT", KL_STATE_INVALID_ROW_COUNT_IN_LIMIT_CLAUSE, UINT64_MAX, &r->limit, err));
    return eval_count(r, sel->offset, "OFFSET", KL_STATE_INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE, 0, &r->offset, err);
}

enum kl_rc kl_select__rows_needed(const struct kl_select *sel, struct kl_eval *ev, uint64_t *ret, struct kl_err *err) {
    struct run r = {.sel = sel, .ev = ev};
    KL_TRY(eval_limits(&r, err));
    *ret = rows_needed(&r);
    return KL_OK;
}

static size_t max_bytes(const struct run *r) {
    return r->limits->max_sort_bytes ? r->limits->max_sort_bytes : kl_charge_limit(r->ev->arena->charge);
}

/* ---- reading rows ---- */

/* Returns true if the scan should switch to batches. They help only if the query filters, sorts, aggregates, or has
 * grouping, windows or DISTINCT. */
static bool should_use_batches(const struct run *r) {
    const struct kl_select *sel = r->sel;
    return r->src->batch != NULL && r->limits->max_scan_rows == 0 && !sel->tombstones &&
           (sel->filter != NULL || sel->n_order > 0 || sel->n_aggs > 0 || sel->stages != NULL) &&
           kl_should_use_batches(r->src, r->scanned, r->ev);
}

/* Reads the next matching row through a batch reader, creating the reader on first use. */
static enum kl_rc next_from_batches(struct run *r, struct kl_err *err) {
    const struct kl_select *sel = r->sel;
    if (r->batches == NULL) {
        bool reads_all = !sel->staged || sel->n_aggs > 0 || sel->stages != NULL;
        r->batches = kl_batch_reader_new(&(struct kl_batch_reader_options){.source = r->src,
            .condition = sel->filter,
            .ev = r->ev,
            .row = r->row,
            .n_slots = sel->n_slots,
            .n_eager_slots = reads_all ? sel->n_slots : sel->n_order_slots,
            .until = &r->limits->until});
    }
    KL_TRY(kl_batch_reader_next(r->batches, err));
    r->mark = kl_arena_mark(r->ev->arena);
    r->marked = true;
    return KL_OK;
}

/* Reads the next row that passes the filter into ev->row. Returns KL_E_END after the last row. */
static enum kl_rc next_match(struct run *r, struct kl_err *err) {
    for (;;) {
        if (r->marked) {
            kl_arena_rewind(r->ev->arena, r->mark);
        }
        if (r->batches != NULL || should_use_batches(r)) {
            return next_from_batches(r, err);
        }

        if (r->scanned % CHECK_EVERY == 0) {
            KL_TRY(kl_deadline_check(&r->limits->until, err));
        }
        KL_TRY(r->src->next(r->src, r->row, err));
        r->scanned++;
        if (r->limits->max_scan_rows && r->scanned > r->limits->max_scan_rows) {
            return kl_fail(err, KL_E_NEEDS_POOL, "scan exceeds the row limit of the fast path for short queries");
        }

        /* Mark the arena after next(), so that the source's own allocations survive the rewind. */
        r->mark = kl_arena_mark(r->ev->arena);
        r->marked = true;
        bool pass;
        KL_TRY(r->sel->tombstones ? kl_dropped__test_row(r->sel->filter, r->ev, &pass, err)
                                  : kl_expr_test_row(r->sel->filter, r->ev, &pass, err));
        if (pass) {
            return KL_OK;
        }
    }
}

/* Fills columns [from, to) of the current row, if the source fills columns lazily. */
static enum kl_rc fill(struct run *r, size_t from, size_t to, struct kl_err *err) {
    if (!r->staged || from >= to) {
        return KL_OK;
    }
    if (r->batches != NULL) {
        return kl_batch_reader_fill(r->batches, from, to, err);
    }
    return r->src->fill(r->src, from, to, r->row, err);
}

/* Evaluates the _seq of each row to lock, and stores these values after the output columns in r->out. */
static enum kl_rc project_seqs(struct run *r, struct kl_err *err) {
    for (size_t i = 0; i < r->sel->n_locks; i++) {
        KL_TRY(kl_expr_eval(r->sel->locks[i].seq, r->ev, &r->out[r->sel->n_output + i], err));
    }
    return KL_OK;
}

/* Locks the table rows of a result row, whose values are `out`. Sets *ret_skipped if SKIP LOCKED omits the row. */
static enum kl_rc lock_row(struct run *r, const struct kl_val *out, bool *ret_skipped, struct kl_err *err) {
    struct kl_row_locker *locker = r->ev->row_locker;
    *ret_skipped = false;
    for (size_t i = 0; i < r->sel->n_locks && locker != NULL && !*ret_skipped; i++) {
        const struct kl_val *seq = &out[r->sel->n_output + i];
        if (!seq->null) {
            KL_TRY(locker->lock(locker, &r->sel->locks[i], seq->i, r->ev, ret_skipped, err));
        }
    }
    return KL_OK;
}

/* Fails if the query reads deleted rows, and one of the values was dropped. */
static enum kl_rc check_retained(const struct run *r, const struct kl_val *vals, size_t n, struct kl_err *err) {
    return r->sel->tombstones ? kl_dropped__check(vals, n, err) : KL_OK;
}

/* Evaluates an output or a sort key. If it reads a dropped value, the result is that value, for check_retained. An
 * output thus fails only when its row is sent, and not if LIMIT or OFFSET excludes the row after the sort. */
static enum kl_rc evaluate(const struct run *r, const struct kl_expr *e, struct kl_val *ret, struct kl_err *err) {
    const struct kl_val *dropped = r->sel->tombstones ? kl_dropped__find(e, r->row) : NULL;
    if (dropped == NULL) {
        return kl_expr_eval(e, r->ev, ret, err);
    }
    *ret = *dropped;
    return KL_OK;
}

static enum kl_rc project(struct run *r, struct kl_err *err) {
    for (size_t i = 0; i < r->sel->n_output; i++) {
        KL_TRY(evaluate(r, r->sel->output[i], &r->out[i], err));
    }
    return kl_eval_charge(r->ev, kl_row_copy_steps(r->out, r->sel->n_output), err);
}

static enum kl_rc begin(struct run *r, struct kl_err *err) {
    return r->sink->begin(r->sink, r->sel->cols, r->sel->n_output, err);
}

static enum kl_rc send(struct run *r, const struct kl_val *vals, struct kl_err *err) {
    KL_TRY(check_retained(r, vals, r->sel->n_output, err));

    /* A sink that exhausts the budget discards its result, so the statement can restart even after its first row. */
    struct kl_steps *outer = kl_steps_enter(r->ev->steps);
    KL_TRY(kl_steps_leave(outer, r->sink->row(r->sink, vals, err), err));
    r->sent++;
    return KL_OK;
}

/* Narrows the rows that a live query's result depends on (ev->reads) after the LIMIT was reached. `keys` holds the sort
 * keys of the last result row; it is NULL if the source is already sorted, in which case r->row is that row. */
static void narrow_reads(const struct run *r, const struct kl_val *keys) {
    const struct kl_select *sel = r->sel;
    if (r->ev->reads != NULL && sel->stages == NULL && sel->n_order_requested > 0 &&
        sel->order[0].expr->kind == KL_EXPR_KIND_SLOT) {
        kl_reads_narrow_to_limit(
            r->ev->reads, r->first_read, sel, keys != NULL ? keys : &r->row[sel->order[0].expr->index]);
    }
}

/* ---- volatile outputs ---- */

static size_t row_width(const struct kl_select *sel) {
    return sel->n_slots + sel->n_aggs + (sel->stages != NULL ? sel->stages->n_windows : 0);
}

/* Returns the position of the sort key that refers to an output, or n_order if there is none. */
static size_t key_of_output(const struct kl_select *sel, size_t output) {
    size_t key = 0;
    while (key < sel->n_order && sel->order[key].expr != sel->output[output]) {
        key++;
    }
    return key;
}

/* Returns true if an expression may call current_setting(). */
static bool may_read_setting(const struct kl_expr *e) {
    bool may_read = e->kind == KL_EXPR_KIND_CALL && e->func != NULL && e->func->flags & KL_FUNC_CLAIMS;
    for (size_t i = 0; !may_read && i < e->n_args; i++) {
        may_read = may_read_setting(e->args[i]);
    }
    return may_read;
}

/* Returns true if an output is evaluated after the sort. Without ORDER BY, an output must see the settings that the
 * earlier ones have changed. */
static bool is_late(const struct kl_select *sel, size_t output) {
    if (sel->n_order == 0 && may_read_setting(sel->output[output])) {
        return true;
    }
    return kl_expr_volatile(sel->output[output]) && key_of_output(sel, output) == sel->n_order;
}

static void add_late_inputs(struct run *r, const struct kl_expr *e, bool *is_listed) {
    if (e->kind == KL_EXPR_KIND_SLOT || e->kind == KL_EXPR_KIND_RESULT) {
        size_t at = e->kind == KL_EXPR_KIND_SLOT ? e->index : r->sel->n_slots + e->index;
        KL_ASSERT(at < row_width(r->sel));
        if (!is_listed[at]) {
            is_listed[at] = true;
            r->late_inputs[r->n_late_inputs++] = at;
        }
    }
    for (size_t i = 0; i < e->n_args; i++) {
        add_late_inputs(r, e->args[i], is_listed);
    }
}

/* Sets r->has_volatile_output and r->late_inputs. */
static enum kl_rc find_late_inputs(struct run *r, struct kl_err *err) {
    const struct kl_select *sel = r->sel;
    for (size_t i = 0; i < sel->n_output; i++) {
        r->has_volatile_output |= (sel->output[i]->flags & KL_EXPR_VOLATILE) != 0;
    }
    if (!r->has_volatile_output) {
        return KL_OK;
    }

    bool *is_listed = KL_ARENA_ARRAY(r->ev->arena, bool, row_width(sel) + 1);
    r->late_inputs = KL_ARENA_ARRAY(r->ev->arena, size_t, row_width(sel) + 1);
    KL_TRY_ALLOC(is_listed != NULL && r->late_inputs != NULL, err);
    for (size_t i = 0; i < sel->n_output; i++) {
        if (is_late(sel, i)) {
            add_late_inputs(r, sel->output[i], is_listed);
        }
    }
    return KL_OK;
}

/* Works like project(), but evaluates no volatile output, and copies the inputs that project_late() needs. */
static enum kl_rc project_early(struct run *r, struct kl_err *err) {
    const struct kl_select *sel = r->sel;
    for (size_t i = 0; i < sel->n_output; i++) {
        if (is_late(sel, i)) {
            r->out[i] = kl_val_null(KL_T_NULL);
        } else if (kl_expr_volatile(sel->output[i])) {
            r->out[i] = r->keys[key_of_output(sel, i)];
        } else {
            KL_TRY(evaluate(r, sel->output[i], &r->out[i], err));
        }
    }
    for (size_t i = 0; i < r->n_late_inputs; i++) {
        r->out[sel->n_output + sel->n_locks + i] = r->row[r->late_inputs[i]];
    }
    return kl_eval_charge(r->ev, kl_row_copy_steps(r->out, sel->n_output + sel->n_locks + r->n_late_inputs), err);
}

/* Completes a row of project_early() after the sort, and appends it to `to`. */
static enum kl_rc project_late(struct run *r, const struct kl_val *early, struct kl_sorter *to, struct kl_err *err) {
    const struct kl_select *sel = r->sel;
    struct kl_arena_mark mark = kl_arena_mark(r->ev->arena);
    for (size_t i = 0; i < r->n_late_inputs; i++) {
        r->row[r->late_inputs[i]] = early[sel->n_output + sel->n_locks + i];
    }

    for (size_t i = 0; i < sel->n_output; i++) {
        r->out[i] = early[i];
        if (is_late(sel, i)) {
            KL_TRY(evaluate(r, sel->output[i], &r->out[i], err));
            KL_TRY(kl_eval_charge(r->ev, kl_row_copy_steps(&r->out[i], 1), err));
        }
    }
    if (kl_sorter__accepts(to, r->keys)) {
        KL_TRY(kl_sorter__add(to, r->keys, r->out, err));
    }
    kl_arena_rewind(r->ev->arena, mark);
    return KL_OK;
}

/* Locks and completes the sorted rows up to the limit in `done`, and then sends those after the offset. No row is sent
 * earlier, because an output can exhaust the budget, which restarts the query. */
static enum kl_rc send_late(struct run *r, const struct kl_sorter *s, struct kl_sorter *done, struct kl_err *err) {
    r->ev->row = r->row;
    r->ev->results = r->row + r->sel->n_slots;

    /* The sink may insert a row that a function must see when it computes the next one. */
    bool sends_at_once = r->ev->routines != NULL && r->limits->max_scan_rows == 0 && r->ev->routines->n_streams > 0;
    if (sends_at_once) {
        KL_TRY(begin(r, err));
    }
    for (size_t i = 0; i < s->n && (done->n < r->offset || done->n - r->offset < r->limit); i++) {
        const struct kl_val *early = s->rows[i]->vals + s->n_keys;
        bool is_locked;
        if (i % CHECK_EVERY == 0) {
            KL_TRY(kl_deadline_check(&r->limits->until, err));
        }
        KL_TRY(lock_row(r, early, &is_locked, err));
        if (!is_locked) {
            KL_TRY(project_late(r, early, done, err));
        }
        if (sends_at_once && !is_locked && done->n > r->offset) {
            KL_TRY(send(r, done->rows[done->n - 1]->vals, err));
        }
    }

    if (!sends_at_once) {
        KL_TRY(begin(r, err));
    }
    for (uint64_t i = r->offset; !sends_at_once && i < done->n; i++) {
        if (i % CHECK_EVERY == 0) {
            KL_TRY(kl_deadline_check(&r->limits->until, err));
        }
        KL_TRY(send(r, done->rows[i]->vals, err));
    }
    r->sink->end(r->sink, r->sent);
    return KL_OK;
}

/* ---- execution modes ---- */

/* Sends each matching row to the sink immediately, applying OFFSET and LIMIT. */
static enum kl_rc run_stream(struct run *r, struct kl_err *err) {
    KL_TRY(begin(r, err));
    uint64_t skipped = 0;
    enum kl_rc rc = KL_OK;
    /* An event loop buffers the outputs of the rows before OFFSET. Their errors must not show whether hidden rows have
     * moved the query to the pool. */
    const struct kl_subqueries *policies = r->ev->subqueries;
    bool projects_all = r->has_volatile_output || (r->offset > 0 && r->ev->joins == NULL && policies != NULL &&
                                                      kl_plan_hides_rows(policies->plan));
    while (r->sent < r->limit && (rc = next_match(r, err)) == KL_OK) {
        /* A row that OFFSET skips is still locked, and its volatile outputs are still evaluated, as in PostgreSQL.
         * `is_locked` means that SKIP LOCKED omits the row, which then does not count toward OFFSET. */
        bool is_locked = false;
        bool needs_output = skipped >= r->offset || projects_all;
        if (needs_output || r->sel->n_locks > 0) {
            KL_TRY(fill(r, r->sel->n_filter_slots, r->sel->n_slots, err));
            KL_TRY(project_seqs(r, err));
            KL_TRY(lock_row(r, r->out, &is_locked, err));
        }
        if (needs_output && !is_locked) {
            KL_TRY(project(r, err));
        }
        if (is_locked || skipped < r->offset) {
            skipped += !is_locked;
            continue;
        }
        KL_TRY(send(r, r->out, err));
    }
    if (rc != KL_OK && rc != KL_E_END) {
        return rc;
    }

    if (r->sent > 0 && r->sent == r->limit) {
        narrow_reads(r, NULL);
    }
    r->sink->end(r->sink, r->sent);
    return KL_OK;
}

/* Narrows the range of sort key values that the source must deliver (top_n_range) once the sorter is full. A row whose
 * first key sorts after the last retained row cannot be in the result. */
static void narrow_top_n_range(const struct run *r, const struct kl_sorter *s) {
    struct kl_range_values *d = r->limits->top_n_range;
    const struct kl_order_key *k = r->sel->order;
    /* The statistics of a segment omit the values that its deleted rows have dropped. */
    if (!d || s->n < s->bound || k->expr->kind != KL_EXPR_KIND_SLOT || r->sel->tombstones) {
        return;
    }
    const struct kl_val *last = &s->rows[0]->vals[0];
    if (r->batches != NULL) {
        kl_batch_reader_stop_at(r->batches, k, last);
    }
    d->col = last->null ? -1 : r->sel->slots[k->expr->index];
    d->null = k->nulls_first ? KL_RANGE_EITHER : KL_RANGE_VALUE;
    *(k->descending ? &d->lo : &d->hi) = *last;
}

/* Starts the external sort, and moves the sorter's rows to it. */
static enum kl_rc begin_external_sort(struct run *r, struct kl_sorter *s, struct kl_err *err) {
    struct kl_external_sort *external = r->limits->external_sort;
    KL_ASSERT(r->sel->n_locks == 0 && !r->has_volatile_output);
    external->has_begun = true;
    external->begin(external, r->sel, r->offset, r->limit);
    if (s->n == 0) {
        return KL_OK;
    }

    KL_TRY(kl_sorter__finish(s, r->ev->steps, err));
    for (size_t i = 0; i < s->n; i++) {
        KL_TRY(check_retained(r, s->rows[i]->vals + s->n_keys, r->sel->n_output, err));
        KL_TRY(external->add(external, s->rows[i]->vals, s->rows[i]->vals + s->n_keys, err));
    }
    kl_sorter__release(s);
    return KL_OK;
}

/* Copies the current keys and outputs to the sorter or to the external sort. */
static enum kl_rc add_sorted_row(struct run *r, struct kl_sorter *s, struct kl_err *err) {
    struct kl_external_sort *external = r->sel->n_order > 0 ? r->limits->external_sort : NULL;
    if (external != NULL && !external->has_begun &&
        (s->bound == UINT64_MAX || s->used_bytes > s->max_bytes / TOP_ROWS_SHARE)) {
        KL_TRY(begin_external_sort(r, s, err));
    }
    if (external == NULL || !external->has_begun) {
        return kl_sorter__add(s, r->keys, r->out, err);
    }
    KL_TRY(check_retained(r, r->out, r->sel->n_output, err)); /* a file would store a plain NULL */
    return external->add(external, r->keys, r->out, err);
}

/* Feeds matching rows to the sorter, until the source ends or no later row can be in the result. */
static enum kl_rc fill_sorter(struct run *r, struct kl_sorter *s, struct kl_err *err) {
    bool ordered = r->sel->n_order > 0;
    enum kl_rc rc = KL_OK;
    while ((ordered ? s->bound > 0 : s->n < s->bound) && (rc = next_match(r, err)) == KL_OK) {
        /* Decode only the columns of the sort keys for now, because with a LIMIT, the sorter may reject the row. */
        KL_TRY(fill(r, r->sel->n_filter_slots, r->sel->n_order_slots, err));
        for (size_t i = 0; i < r->sel->n_order; i++) {
            KL_TRY(evaluate(r, r->sel->order[i].expr, &r->keys[i], err));
        }
        KL_TRY(check_retained(r, r->keys, r->sel->n_order, err));
        if (r->sel->n_presorted > 0 && kl_sorter__is_past(s, r->keys, r->sel->n_presorted)) {
            break;
        }
        if (!kl_sorter__accepts(s, r->keys)) {
            if (r->batches != NULL && r->sel->n_presorted == 0) {
                /* The scan may have switched to batches since the last row was added. */
                narrow_top_n_range(r, s);
            }
            continue;
        }

        KL_TRY(fill(r, r->sel->n_order_slots, r->sel->n_slots, err));
        KL_TRY(project_seqs(r, err));
        KL_TRY(r->has_volatile_output ? project_early(r, err) : project(r, err));
        KL_TRY(add_sorted_row(r, s, err));
        if (ordered && r->sel->n_presorted == 0) {
            /* With presorted input, narrowing the source's range would hide the row that ends the scan. */
            narrow_top_n_range(r, s);
        }
    }
    return rc == KL_E_END ? KL_OK : rc;
}

/* Sends the sorted rows within OFFSET and LIMIT, and locks them if the query has a locking clause. Rows that
 * SKIP LOCKED omits count toward neither. */
static enum kl_rc send_sorted(struct run *r, struct kl_sorter *s, struct kl_err *err) {
    KL_TRY(kl_sorter__finish(s, r->ev->steps, err));
    if (s->n > 0 && s->n == s->bound) {
        narrow_reads(r, s->n_keys > 0 ? s->rows[s->n - 1]->vals : NULL);
    }
    if (r->has_volatile_output) {
        const struct kl_select unsorted = {.n_output = r->sel->n_output};
        struct kl_sorter done;
        kl_sorter__init(&done, &unsorted, UINT64_MAX, max_bytes(r), r->ev->arena->charge);
        enum kl_rc rc = send_late(r, s, &done, err);
        kl_sorter__deinit(&done);
        return rc;
    }

    KL_TRY(begin(r, err));
    for (uint64_t i = 0, skipped = 0; i < s->n && r->sent < r->limit; i++) {
        const struct kl_val *out = s->rows[i]->vals + s->n_keys;
        bool is_locked;
        if (i % CHECK_EVERY == 0) {
            KL_TRY(kl_deadline_check(&r->limits->until, err));
        }
        KL_TRY(lock_row(r, out, &is_locked, err));
        if (is_locked || skipped < r->offset) {
            skipped += !is_locked;
            continue;
        }
        KL_TRY(send(r, out, err));
    }
    r->sink->end(r->sink, r->sent);
    return KL_OK;
}

/* Collects the rows in a sorter and then sends them. Also serves to buffer unsorted rows, because a sorter without keys
 * preserves arrival order. */
static enum kl_rc run_sorted(struct run *r, struct kl_err *err) {
    struct kl_sorter s;
    kl_sorter__init(&s, r->sel, r->limit == 0 ? 0 : rows_needed(r), max_bytes(r), r->ev->arena->charge);
    s.n_out += r->n_late_inputs;
    if (r->sorter != NULL && r->sel->stages == NULL) {
        *r->sorter = &s;
    }
    enum kl_rc rc = fill_sorter(r, &s, err);
    struct kl_external_sort *external = r->limits->external_sort;
    bool is_external = external != NULL && external->has_begun;
    if (rc == KL_OK) {
        rc = is_external ? external->finish(external, err) : send_sorted(r, &s, err);
    } else if (rc == KL_E_TOO_LARGE && !is_external && r->ev->budget != NULL && r->ev->budget->limit != UINT64_MAX) {
        rc = kl_eval_spend(r->ev, r->ev->budget->limit + 1); /* restart the query with an executor that can spill */
    }
    kl_sorter__deinit(&s);
    return rc;
}

static enum kl_rc run_rows(struct run *r, struct kl_err *err) {
    /* The source may skip rows without reading them only if they are already in order and reading them has no
     * effect. */
    bool has_row_effects = r->sel->n_locks > 0 || r->has_volatile_output;
    bool can_skip = r->src->skip != NULL && r->sel->n_order == 0 && !has_row_effects;
    if (can_skip && r->offset > 0 && r->limit > 0) {
        uint64_t skipped = 0;
        KL_TRY(r->src->skip(r->src, r->offset, &skipped, err));
        r->offset -= skipped;
    }

    bool must_buffer = r->sel->n_order > 0 || r->limits->max_scan_rows > 0;
    return must_buffer ? run_sorted(r, err) : run_stream(r, err);
}

/* Reads the next row that passes the filter, and fills all of its columns. */
static enum kl_rc next_filled(struct kl_source *s, struct kl_val *row, struct kl_err *err) {
    struct run *r = KL_CONTAINER_OF(s, struct run, matches);
    KL_TRY(next_match(r, err));
    KL_TRY(fill(r, r->sel->n_filter_slots, r->sel->n_slots, err));
    return check_retained(r, r->row, r->sel->n_slots, err);
}

/* Reads the next matching row as the input of grouping, windows or DISTINCT, and charges its cost to ev->budget. */
static enum kl_rc next_for_stage(struct kl_source *s, struct kl_val *row, struct kl_err *err) {
    KL_TRY(next_filled(s, row, err));
    return kl_eval_spend(KL_CONTAINER_OF(s, struct run, matches)->ev, KL_COST_ROW);
}

static void close_filled(struct kl_source *s) {}

/* Aggregates whole batches for as long as the reader provides them. Returns KL_E_END at the end of the source. */
static enum kl_rc add_batches(struct run *r, struct kl_aggregator *a, struct kl_agg_state *states, struct kl_err *err) {
    struct kl_row_batch *b;
    enum kl_rc rc;
    while ((rc = kl_batch_reader_batch(r->batches, &b, err)) == KL_OK) {
        KL_TRY(kl_agg__add_batch(a, states, b, r->row, err));
    }
    return rc == KL_E_DECLINED ? KL_OK : rc;
}

/* Counts rows without reading them, if all aggregates only count rows and the source supports skip(). */
static enum kl_rc count_unread(struct run *r, struct kl_agg_state *states, struct kl_err *err) {
    bool can_skip = r->src->skip != NULL;
    uint64_t n = 0;
    for (size_t i = 0; can_skip && i < r->sel->n_aggs; i++) {
        can_skip = kl_agg_counts_rows(&r->sel->aggs[i]);
    }
    if (!can_skip) {
        return KL_OK;
    }
    KL_TRY(r->src->skip(r->src, UINT64_MAX, &n, err));
    for (size_t i = 0; i < r->sel->n_aggs; i++) {
        states[i].count = n;
    }
    return KL_OK;
}

/* Aggregates all matching rows and sends the single result row, unless LIMIT or OFFSET excludes it. */
static enum kl_rc aggregate(struct run *r, struct kl_aggregator *a, struct kl_err *err) {
    bool supports_batches = r->src->batch != NULL && kl_agg__supports_batches(a);
    struct kl_agg_state *states = KL_ARENA_ARRAY(r->ev->arena, struct kl_agg_state, a->n);
    enum kl_rc rc = states != NULL ? count_unread(r, states, err) : kl_fail_memory(err);
    while (rc == KL_OK && (rc = next_filled(&r->matches, r->row, err)) == KL_OK) {
        rc = kl_agg__add(a, states, err);
        if (rc == KL_OK && r->batches != NULL && supports_batches) {
            rc = add_batches(r, a, states, err);
        }
    }
    if (rc != KL_E_END) {
        return rc;
    }

    /* The output is evaluated before the sink receives anything, because the evaluation can still fail or exhaust the
     * budget. */
    KL_TRY(kl_agg__finish(a, states, r->row + r->sel->n_slots, err));
    bool has_row = r->limit > 0 && r->offset == 0;
    if (has_row) {
        KL_TRY(project(r, err));
    }
    KL_TRY(begin(r, err));
    if (has_row) {
        KL_TRY(send(r, r->out, err));
    }
    r->sink->end(r->sink, r->sent);
    return KL_OK;
}

/* Stacks the query's stages on in->from, in the order in which SQL applies them. The caller closes in->from, also after
 * a failure. */
static enum kl_rc add_stages(const struct kl_stages *stages, struct kl_stage_input *in, struct kl_err *err) {
    if (stages->grouped) {
        KL_TRY(kl_stage__groups(in, err));
    }
    if (stages->n_windows > 0) {
        KL_TRY(kl_stage__windows(in, err));
    }
    return stages->distinct.n_keys > 0 ? kl_stage__distinct(in, err) : KL_OK;
}

/* Builds the chain of stages for grouping, windows and DISTINCT, and uses the last one as the source of a second run
 * that applies ORDER BY and LIMIT. */
static enum kl_rc run_stages(struct run *r, struct kl_err *err) {
    const struct kl_stages *stages = r->sel->stages;
    struct kl_stage_input in = {.sel = r->sel,
        .ev = r->ev,
        .from = &r->matches,
        .width = row_width(r->sel),
        .n_ordered = r->sel->n_order == 0 ? r->sel->n_order_requested : r->sel->n_presorted,
        .max_bytes = max_bytes(r)};
    struct kl_select rest = *r->sel;
    if (stages->groups.n_sets > 0) {
        /* One row yields several groups, so even a unique key of the source does not determine their whole order. */
        rest.n_presorted = in.n_ordered = KL_MIN(in.n_ordered, stages->groups.n_order);
        rest.n_order = in.n_ordered < rest.n_order_requested ? rest.n_order_requested : rest.n_order;
    }

    r->matches = (struct kl_source){.next = next_for_stage, .close = close_filled};
    enum kl_rc rc = add_stages(stages, &in, err);

    /* The first run applies the filter. The second must not narrow the table's scan by its sort keys, because the
     * stages need all matching rows. */
    struct kl_select_limits limits = *r->limits;
    struct run after = *r;
    rest.filter = NULL;
    rest.tombstones = false;
    limits.top_n_range = NULL;
    after.sel = &rest;
    after.limits = &limits;
    after.src = in.from;
    after.staged = false;
    after.batches = NULL;
    if (rc == KL_OK) {
        rc = run_rows(&after, err);
    }
    in.from->close(in.from);
    return rc;
}

/* Evaluates LIMIT and OFFSET, allocates the row buffers, and runs the query in the appropriate mode. */
static enum kl_rc run_query(struct run *r, struct kl_err *err) {
    const struct kl_select *sel = r->sel;
    KL_TRY(eval_limits(r, err));
    KL_TRY(find_late_inputs(r, err));

    r->row = KL_ARENA_ARRAY(r->ev->arena, struct kl_val, row_width(sel) + 1);
    r->keys = KL_ARENA_ARRAY(r->ev->arena, struct kl_val, KL_MAX(sel->n_order, sel->n_order_requested) + 1);
    r->out = KL_ARENA_ARRAY(r->ev->arena, struct kl_val, sel->n_output + sel->n_locks + r->n_late_inputs + 1);
    KL_TRY_ALLOC(r->row && r->keys && r->out, err);
    r->ev->row = r->row;
    r->ev->results = r->row + sel->n_slots;

    /* Let the source decode only the filter's columns. fill() decodes the others for the rows that pass. */
    r->staged = sel->staged && r->src->fill && sel->n_filter_slots < sel->n_slots;
    if (r->staged) {
        r->src->n_first = sel->n_filter_slots;
    }

    if (sel->stages != NULL) {
        return run_stages(r, err);
    }
    if (sel->n_aggs > 0) {
        struct kl_aggregator a;
        kl_agg__init(&a, sel->aggs, sel->n_aggs, r->ev, max_bytes(r));
        enum kl_rc rc = aggregate(r, &a, err);
        kl_agg__deinit(&a);
        return rc;
    }
    return run_rows(r, err);
}

enum kl_rc kl_select__run(const struct kl_select *sel, struct kl_eval *ev, struct kl_source *src, struct kl_sink *sink,
    const struct kl_select_limits *limits, const struct kl_sorter **sorter, struct kl_err *err) {
    static const struct kl_select_limits no_limits;
    struct run r = {.sel = sel, .ev = ev, .src = src, .sink = sink, .limits = limits ? limits : &no_limits};
    r.sorter = sorter;
    struct kl_expr_set *sets = NULL, **outer = ev->sets;
    ev->sets = outer ? outer : &sets;
    r.first_read = ev->reads != NULL ? ev->reads->n : 0;

    enum kl_rc rc = run_query(&r, err);
    kl_batch_reader_free(r.batches);
    ev->row = NULL; /* ev->row and ev->sets point to memory that belongs to this run */
    ev->sets = outer;
    kl_expr__sets_free(sets);
    return rc;
}

enum kl_rc kl_select_run(const struct kl_select *sel, struct kl_eval *ev, struct kl_source *src, struct kl_sink *sink,
    const struct kl_select_limits *limits, struct kl_err *err) {
    return kl_select__run(sel, ev, src, sink, limits, NULL, err);
}
