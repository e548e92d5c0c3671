/* The stage that evaluates window functions. See stages.h.
 *
 * Rows are buffered as they arrive, and are emitted in the same order. Each window sorts pointers to the rows by its
 * keys, and writes its result into every row, one partition at a time.
 *
 * If the query has a LIMIT and the input is sorted for every window, only some rows are read at first. A row is emitted
 * once none of its results depends on rows that have not been read. When more rows are needed, the buffer is doubled
 * and all results are recomputed, which at most doubles the total work. It is enough for the input to be sorted by a
 * window's leading keys: trailing rows that tie on those keys wait for the next round, because a later row may sort
 * before them.
 *
 * If the outer query needs only the first ranks of each partition, the buffered rows are ranked from time to time, and
 * those beyond the limit are discarded. Further rows can only increase a rank. */
#include "sql/exec/agg.h"
#include "sql/exec/rows.h"
#include "sql/exec/stages.h"

#include <math.h>
#include <stdlib.h>

#define FIRST_ROWS 32
#define PRUNED_ROWS 4096 /* minimum number of buffered rows at which those beyond the rank limit are discarded */
#define ROW_STEPS 50     /* CPU steps (struct kl_steps) charged per row */

struct stage {
    struct kl_source source;
    struct kl_stage_input in;
    struct kl_aggregator memory; /* used only for its arena, which holds the buffered rows and their window results */
    struct kl_val **rows;
    size_t n, cap;
    size_t n_settled; /* number of leading rows that sort before all unread rows, so their windows can be computed */
    size_t n_ready, n_sent;
    const struct kl_order_key *tie_keys; /* keys of a window that has more keys than the input is sorted by, or NULL */
    struct kl_val *last;                 /* shallow copy of the last row read, which still borrows from the source */
    int64_t max_rank;                    /* the value of kl_stages.max_rank, but at least 1; 0 if there is none */
    size_t next_pruning;                 /* number of buffered rows at which prune_rows runs next, or SIZE_MAX */
    bool stops_early, ended;
};

/* The position of the start or end of the frame, which only moves forward within a partition. */
struct edge {
    struct kl_val offset;
    size_t at;
    int64_t n_groups; /* for GROUPS: number of peer groups before `at` */
};

/* The state of evaluating one window function over one partition. */
struct pass {
    struct stage *s;
    const struct kl_window *window;
    /* the partition's rows in window order; each `number` is an index into stage.rows */
    const struct kl_order_item *rows;
    size_t n;
    bool is_open;             /* whether unread rows may still belong to the partition */
    size_t at, peers, beyond; /* indexes of the current row, its first peer, and the first row after its peers */
    int64_t dense_rank;
    struct kl_aggregator aggs;
    struct kl_agg_state state;
    size_t added_from, added_to; /* range of rows that `state` has aggregated */
    bool repeats;                /* whether the current row shares the previous row's result */
    struct edge edges[2];
    size_t from, to; /* the current row's frame, without regard to EXCLUDE */
};

static void select_row(struct stage *s, size_t number) {
    s->in.ev->row = s->rows[number];
    s->in.ev->results = s->rows[number] + s->in.sel->n_slots;
}

/* Records that the current row's result depends on row i. If that row may not have been read yet, the current row is
 * not ready to be emitted. */
static void depend_on(struct pass *p, size_t i) {
    if (p->is_open && i >= p->n) {
        p->s->n_ready = KL_MIN(p->s->n_ready, p->rows[p->at].number);
    }
}

/* Returns the index of the first row after `from` that differs from it in the first n_keys keys, or n if there is
 * none. */
static size_t end_of_equal(const struct kl_order_item *rows, size_t n, size_t from, size_t n_keys) {
    size_t i = n_keys == 0 ? n : from + 1;
    while (i < n && kl_keys_equal(rows[from].keys, rows[i].keys, n_keys)) {
        i++;
    }
    return i;
}

/* ---- frames ---- */

/* Evaluates and validates the offset of the start or end of the frame, if it has one. */
static enum kl_rc eval_offset(struct pass *p, bool is_end, struct kl_err *err) {
    const struct kl_expr *e = is_end ? p->window->end.offset : p->window->start.offset;
    const char *which = is_end ? "ending" : "starting";
    struct kl_val *v = &p->edges[is_end].offset;
    if (e == NULL) {
        return KL_OK;
    }
    KL_TRY(kl_expr_eval(e, p->s->in.ev, v, err));
    if (v->null) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_NULL_VALUE_NOT_ALLOWED, "frame %s offset must not be null", which);
    }
    if (kl_val_cmp(v, &(struct kl_val){.type = v->type}) < 0 || (kl_type_is_float(v->type) && isnan(v->d))) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PRECEDING_OR_FOLLOWING_SIZE,
            "frame %s offset must not be negative", which);
    }
    return KL_OK;
}

/* Adds the offset of a RANGE bound to a sort key, or subtracts it if `sign` is -1. */
static enum kl_rc shift_key(struct pass *p, bool is_end, int sign, struct kl_val *key, struct kl_err *err) {
    const struct kl_expr *shifted = is_end ? p->window->end.shifted_key : p->window->start.shifted_key;
    const struct kl_val *offset = &p->edges[is_end].offset;
    if (shifted != NULL) {
        struct kl_eval ev = *p->s->in.ev;
        ev.row = (struct kl_val[]){*key, *offset};
        return kl_expr_eval(shifted, &ev, key, err);
    }
    if (key->type == KL_T_TIME) { /* The frame does not wrap around at midnight. */
        key->i += sign * KL_MIN(KL_MAX(offset->iv.us, (int64_t)0), INT64_MAX / 2);
        return KL_OK;
    }
    if (kl_type_is_float(key->type)) {
        *key = kl_val_double((isinf(key->d) && isinf(offset->d) ? 0 : key->d) + sign * offset->d);
        return KL_OK;
    }
    struct kl_dec distance = kl_expr__to_dec(offset);
    distance.v *= sign;
    return kl_expr__dec_add(kl_expr__to_dec(key), distance, key, err);
}

/* Moves an edge to the first row of the current row's frame, or to the first row after the frame. */
static enum kl_rc move_edge(struct pass *p, bool is_end, struct kl_err *err) {
    const struct kl_window *w = p->window;
    const struct kl_frame_bound *bound = is_end ? &w->end : &w->start;
    struct edge *e = &p->edges[is_end];
    int sign = bound->kind == KL_FRAME_PRECEDING ? -1 : 1;
    if (bound->kind == KL_FRAME_UNBOUNDED) {
        e->at = is_end ? p->n : 0;
    } else if (w->unit == KL_FRAME_ROWS) {
        int64_t at = (int64_t)p->at + is_end + sign * KL_MIN(e->offset.i, (int64_t)p->n);
        e->at = at < 0 ? 0 : KL_MIN((size_t)at, p->n);
    } else if (w->unit == KL_FRAME_GROUPS) {
        for (; e->at < p->n && e->n_groups - (p->dense_rank - 1 + is_end) < sign * e->offset.i; e->n_groups++) {
            e->at = end_of_equal(p->rows, p->n, e->at, w->n_keys);
        }
    } else if (bound->kind == KL_FRAME_CURRENT || p->rows[p->at].keys[w->n_partition].null) {
        e->at = is_end ? p->beyond : p->peers;
    } else {
        const struct kl_order_key *order = &w->keys[w->n_partition];
        struct kl_val limit = p->rows[p->at].keys[w->n_partition];
        int direction = order->descending ? -1 : 1;
        KL_TRY(shift_key(p, is_end, sign * direction, &limit, err));
        for (; e->at < p->n; e->at++) {
            const struct kl_val *key = &p->rows[e->at].keys[w->n_partition];
            if (key->null ? !order->nulls_first : direction * kl_val_cmp(key, &limit) >= (int)is_end) {
                break;
            }
        }
    }
    return KL_OK;
}

/* Computes the frame of the current row as the range [p->from, p->to). */
static enum kl_rc find_frame(struct pass *p, struct kl_err *err) {
    KL_TRY(move_edge(p, false, err));
    KL_TRY(move_edge(p, true, err));
    p->to = p->edges[1].at;
    p->from = KL_MIN(p->edges[0].at, p->to);
    depend_on(p, p->to);
    return KL_OK;
}

static bool is_excluded(const struct pass *p, size_t i) {
    if (i == p->at) {
        return p->window->exclude == KL_EXCLUDE_CURRENT || p->window->exclude == KL_EXCLUDE_GROUP;
    }
    return p->window->exclude >= KL_EXCLUDE_GROUP && i >= p->peers && i < p->beyond;
}

/* ---- functions ---- */

static struct kl_val *result_at(const struct pass *p, size_t i) {
    return &p->s->rows[p->rows[i].number][p->s->in.sel->n_slots + p->window->result];
}

/* Computes an aggregate over the current row's frame. Reuses the previous row's state if the frame has the same start.
 * Sets p->repeats instead of *ret if the frame is unchanged. */
static enum kl_rc aggregate(struct pass *p, struct kl_val *ret, struct kl_err *err) {
    struct kl_eval *ev = p->s->in.ev;
    KL_TRY(find_frame(p, err));
    bool restarts = p->at == 0 || p->from != p->added_from || p->window->exclude != KL_EXCLUDE_NONE;
    p->repeats = !restarts && p->to == p->added_to;
    if (restarts) {
        /* Start over, because rows cannot be removed from an aggregate state. */
        kl_agg__reset(&p->aggs);
        p->state = (struct kl_agg_state){0};
        p->added_from = p->added_to = p->from;
        KL_TRY(kl_eval_spend(ev, p->at > 0 ? (p->to - p->from) / 8 : 0));
    } else if (p->repeats) {
        return KL_OK;
    }
    for (; p->added_to < p->to; p->added_to++) {
        struct kl_arena_mark mark = kl_arena_mark(ev->arena);
        select_row(p->s, p->rows[p->added_to].number);
        KL_TRY(kl_eval_charge(ev, ROW_STEPS, err));
        KL_TRY(is_excluded(p, p->added_to) ? KL_OK : kl_agg__add(&p->aggs, &p->state, err));
        kl_arena_rewind(ev->arena, mark);
    }
    KL_TRY(kl_eval_charge(ev, p->state.buffer.len, err));
    return kl_agg__finish(&p->aggs, &p->state, ret, err);
}

static enum kl_rc value_at(struct pass *p, const struct kl_expr *e, size_t i, struct kl_val *ret, struct kl_err *err) {
    select_row(p->s, p->rows[i].number);
    return e != NULL ? kl_expr_eval(e, p->s->in.ev, ret, err) : KL_OK;
}

static enum kl_rc lag_or_lead(struct pass *p, struct kl_val *ret, struct kl_err *err) {
    struct kl_val distance = kl_val_i64(1);
    KL_TRY(value_at(p, p->window->distance, p->at, &distance, err));
    if (distance.null) {
        return KL_OK;
    }
    __int128 i = p->window->kind == KL_WINDOW_LAG ? (__int128)p->at - distance.i : (__int128)p->at + distance.i;
    bool exists = i >= 0 && i < (__int128)p->n;
    depend_on(p, exists || i < 0 ? 0 : p->n);
    return exists ? value_at(p, p->window->call.arg, (size_t)i, ret, err)
                  : value_at(p, p->window->call.second, p->at, ret, err);
}

/* Returns the 1-based ntile() bucket of row `at` out of n. If the rows do not divide evenly, the first buckets get one
 * extra row. */
static int64_t tile_of(size_t at, size_t n, uint64_t tiles) {
    size_t small = n / tiles, in_large = n % tiles * (small + 1);
    return (int64_t)(at < in_large ? at / (small + 1) : n % tiles + (at - in_large) / small) + 1;
}

/* Evaluates the argument for row n of the frame. Rows are counted from 1, and from the end for last_value(). */
static enum kl_rc frame_value(struct pass *p, uint64_t n, struct kl_val *ret, struct kl_err *err) {
    KL_TRY(find_frame(p, err));
    uint64_t seen = p->window->exclude == KL_EXCLUDE_NONE ? n - 1 : 0;
    for (uint64_t k = seen; k < p->to - p->from; k++) {
        size_t i = p->window->kind == KL_WINDOW_LAST_VALUE ? p->to - 1 - k : p->from + k;
        if (!is_excluded(p, i) && ++seen == n) {
            return value_at(p, p->window->call.arg, i, ret, err);
        }
        KL_TRY(kl_eval_charge(p->s->in.ev, ROW_STEPS, err));
    }
    return KL_OK;
}

/* Evaluates nth_value(), or ntile(), which takes its argument from the first row of the partition. */
static enum kl_rc ntile_or_nth_value(struct pass *p, struct kl_val *ret, struct kl_err *err) {
    bool is_ntile = p->window->kind == KL_WINDOW_NTILE;
    struct kl_val n = kl_val_i64(1);
    KL_TRY(value_at(p, p->window->distance, is_ntile ? 0 : p->at, &n, err));
    if (n.null) {
        return KL_OK;
    }
    if (n.i <= 0) {
        return kl_fail_state(err, KL_E_EXEC,
            is_ntile ? KL_STATE_INVALID_ARGUMENT_FOR_NTILE_FUNCTION : KL_STATE_INVALID_ARGUMENT_FOR_NTH_VALUE_FUNCTION,
            "argument of %s must be greater than zero", is_ntile ? "ntile" : "nth_value");
    }
    if (is_ntile) {
        depend_on(p, p->n);
        *ret = kl_val_int(KL_T_INT, tile_of(p->at, p->n, (uint64_t)n.i));
        return KL_OK;
    }
    return frame_value(p, (uint64_t)n.i, ret, err);
}

/* Evaluates the window function for the current row. *ret must be NULL on entry. */
static enum kl_rc result_of(struct pass *p, struct kl_val *ret, struct kl_err *err) {
    switch (p->window->kind) {
    case KL_WINDOW_AGGREGATE:
        return aggregate(p, ret, err);
    case KL_WINDOW_ROW_NUMBER:
    case KL_WINDOW_RANK:
        *ret = kl_val_i64((int64_t)(p->window->kind == KL_WINDOW_RANK ? p->peers : p->at) + 1);
        return KL_OK;
    case KL_WINDOW_DENSE_RANK:
        *ret = kl_val_i64(p->dense_rank);
        return KL_OK;
    case KL_WINDOW_PERCENT_RANK:
        depend_on(p, p->n);
        *ret = kl_val_double(p->n > 1 ? (double)p->peers / (double)(p->n - 1) : 0);
        return KL_OK;
    case KL_WINDOW_CUME_DIST:
        depend_on(p, p->n);
        *ret = kl_val_double((double)p->beyond / (double)p->n);
        return KL_OK;
    case KL_WINDOW_NTILE:
    case KL_WINDOW_NTH_VALUE:
        return ntile_or_nth_value(p, ret, err);
    case KL_WINDOW_LAG:
    case KL_WINDOW_LEAD:
        return lag_or_lead(p, ret, err);
    case KL_WINDOW_FIRST_VALUE:
    case KL_WINDOW_LAST_VALUE:
        return frame_value(p, 1, ret, err);
    }
    KL_UNREACHABLE();
}

/* Evaluates the window function for every row of a partition, and stores the results in the buffered rows. */
static enum kl_rc run_partition(struct pass *p, struct kl_err *err) {
    struct stage *s = p->s;
    struct kl_eval *ev = s->in.ev;
    p->beyond = p->edges[0].at = p->edges[1].at = 0;
    p->dense_rank = p->edges[0].n_groups = p->edges[1].n_groups = 0;
    for (p->at = 0; p->at < p->n; p->at++) {
        struct kl_arena_mark mark = kl_arena_mark(ev->arena);
        struct kl_val v = kl_val_null(p->window->call.type.id);
        if (p->at == p->beyond) {
            p->peers = p->at;
            p->beyond = end_of_equal(p->rows, p->n, p->at, p->window->n_keys);
            p->dense_rank++;
        }
        KL_TRY(kl_eval_charge(ev, ROW_STEPS, err));
        KL_TRY(result_of(p, &v, err));
        if (p->repeats) {
            *result_at(p, p->at) = *result_at(p, p->at - 1);
        } else if (!kl_val_dup(&s->memory.arena, &v, result_at(p, p->at))) {
            return kl_agg__out_of_memory(&s->memory, err);
        }
        kl_arena_rewind(ev->arena, mark);
    }
    return KL_OK;
}

/* Evaluates one window function for all partitions of the sorted rows. */
static enum kl_rc run_window(
    struct stage *s, const struct kl_window *w, const struct kl_order_item *sorted, struct kl_err *err) {
    struct pass p = {.s = s, .window = w};
    enum kl_rc rc = KL_OK;
    KL_TRY(eval_offset(&p, false, err));
    KL_TRY(eval_offset(&p, true, err));
    kl_agg__init(&p.aggs, &w->call, 1, s->in.ev, s->in.max_bytes);
    for (size_t from = 0; rc == KL_OK && from < s->n_settled; from += p.n) {
        p.rows = sorted + from;
        p.n = end_of_equal(sorted, s->n_settled, from, w->n_partition) - from;
        p.is_open = !s->ended && from + p.n == s->n_settled;
        rc = run_partition(&p, err);
    }
    kl_agg__deinit(&p.aggs);
    return rc;
}

/* Evaluates the window's keys for the first n_settled rows, which no unread row can precede, and fills `sorted` with
 * those rows in window order. */
static enum kl_rc sort_rows(
    struct stage *s, const struct kl_window *w, struct kl_order_item *sorted, struct kl_err *err) {
    struct kl_eval *ev = s->in.ev;
    struct kl_val *keys = KL_ARENA_ARRAY(&s->memory.arena, struct kl_val, s->n_settled * w->n_keys);
    bool in_order = true;
    if (keys == NULL) {
        return kl_agg__out_of_memory(&s->memory, err);
    }
    for (size_t i = 0; i < s->n_settled; i++, keys += w->n_keys) {
        struct kl_arena_mark mark = kl_arena_mark(ev->arena);
        select_row(s, i);
        KL_TRY(kl_eval_charge(ev, ROW_STEPS, err));
        for (size_t k = 0; k < w->n_keys; k++) {
            struct kl_val v;
            KL_TRY(kl_expr_eval(w->keys[k].expr, ev, &v, err));
            if (!kl_val_dup(&s->memory.arena, &v, &keys[k])) {
                return kl_agg__out_of_memory(&s->memory, err);
            }
        }
        kl_arena_rewind(ev->arena, mark);
        sorted[i] = (struct kl_order_item){keys, i};
        in_order = in_order && (i == 0 || kl_order_compare(w->keys, w->n_keys, sorted[i - 1].keys, keys) <= 0);
    }
    if (!in_order) {
        const struct kl_val *first = sorted[0].keys;
        KL_TRY(kl_order_sort(w->keys, w->n_keys, sorted, s->n_settled, ev->steps, err));
        for (size_t i = 0; i < s->n_settled; i++) {
            sorted[i].number = (size_t)(sorted[i].keys - first) / w->n_keys;
        }
    }
    return KL_OK;
}

static enum kl_rc run_windows(struct stage *s, struct kl_err *err) {
    const struct kl_stages *stages = s->in.sel->stages;
    struct kl_order_item *sorted = KL_ARENA_ARRAY(&s->memory.arena, struct kl_order_item, s->n_settled);
    if (sorted == NULL) {
        return kl_agg__out_of_memory(&s->memory, err);
    }
    s->n_ready = s->n_settled;
    for (size_t i = 0; i < stages->n_windows; i++) {
        if (!stages->windows[i].same_keys) {
            KL_TRY(sort_rows(s, &stages->windows[i], sorted, err));
        }
        KL_TRY(run_window(s, &stages->windows[i], sorted, err));
    }
    return KL_OK;
}

static bool is_beyond_limit(const struct stage *s, const struct kl_val *row) {
    const struct kl_select *sel = s->in.sel;
    return s->max_rank > 0 &&
           row[sel->n_slots + sel->stages->windows[sel->stages->limited_window].result].i > s->max_rank;
}

/* Ranks the buffered rows, and frees those beyond the rank limit. If that would free less than half of them, retains
 * all and postpones the next attempt, so that a query with small partitions does not repeat much work. */
static enum kl_rc prune_rows(struct stage *s, struct kl_err *err) {
    struct kl_arena_mark mark = kl_arena_mark(&s->memory.arena);
    size_t n_retained = 0;
    s->n_settled = s->n;
    KL_TRY(run_windows(s, err));
    s->n_settled = s->n_ready = 0;
    kl_arena_rewind(&s->memory.arena, mark);
    for (size_t i = 0; i < s->n; i++) {
        n_retained += !is_beyond_limit(s, s->rows[i]);
    }
    if (n_retained > s->n / 2) {
        s->next_pruning = 16 * s->n;
        return KL_OK;
    }

    __attribute__((cleanup(kl_agg__deinit))) struct kl_aggregator old = s->memory;
    size_t n_old = s->n;
    kl_agg__init(&s->memory, NULL, 0, s->in.ev, s->in.max_bytes);
    s->n = 0;
    for (size_t i = 0; i < n_old; i++) {
        if (!is_beyond_limit(s, s->rows[i])) {
            s->rows[s->n] = kl_agg__copy_values(&(struct kl_agg_buffer){}, &s->memory.arena, s->rows[i], s->in.width);
            if (s->rows[s->n++] == NULL) {
                return kl_agg__out_of_memory(&s->memory, err);
            }
        }
    }
    s->next_pruning = KL_MAX(8 * s->n, (size_t)PRUNED_ROWS);
    return KL_OK;
}

/* Buffers more input rows: all of them or, if the stage can stop early, enough to double the buffer. */
static enum kl_rc read_rows(struct stage *s, struct kl_val *row, struct kl_err *err) {
    size_t max_rows = s->stops_early ? KL_MAX(2 * s->n, (size_t)FIRST_ROWS) : SIZE_MAX;
    if (s->n > 0) { /* Restore the last row, because the source expects it to be unchanged. */
        memcpy(row, s->last, s->in.width * sizeof(*row));
    }
    while (s->n < max_rows) {
        struct kl_agg_buffer buffer = {0};
        enum kl_rc rc = s->in.from->next(s->in.from, row, err);
        s->ended = rc == KL_E_END;
        if (rc != KL_OK) {
            return s->ended ? KL_OK : rc;
        }
        KL_GROW(s->rows, s->cap, s->n + 1);
        s->rows[s->n] = kl_agg__copy_values(&buffer, &s->memory.arena, row, s->in.width);
        if (s->rows[s->n++] == NULL) {
            return kl_agg__out_of_memory(&s->memory, err);
        }
        if (s->n == s->next_pruning) {
            const struct kl_val *input = s->in.ev->row, *results = s->in.ev->results;
            enum kl_rc pruned = prune_rows(s, err);
            s->in.ev->row = input;
            s->in.ev->results = results;
            KL_TRY(pruned);
        }
    }
    memcpy(s->last, row, s->in.width * sizeof(*row));
    return KL_OK;
}

static enum kl_rc eval_tie_keys(struct stage *s, size_t number, struct kl_val *ret, struct kl_err *err) {
    select_row(s, number);
    for (size_t k = 0; k < s->in.n_ordered; k++) {
        KL_TRY(kl_expr_eval(s->tie_keys[k].expr, s->in.ev, &ret[k], err));
    }
    return KL_OK;
}

/* Updates n_settled, the number of rows whose sort position is final. Trailing rows that tie with the last row on the
 * presorted keys are excluded, because an unread row may sort before them. */
static enum kl_rc settle_rows(struct stage *s, struct kl_err *err) {
    struct kl_arena *arena = s->in.ev->arena;
    size_t n_keys = s->in.n_ordered, before = s->n_settled;
    s->n_settled = s->n;
    if (s->ended || s->tie_keys == NULL) {
        return KL_OK;
    }
    struct kl_arena_mark mark = kl_arena_mark(arena);
    struct kl_val *last = KL_ARENA_ARRAY(arena, struct kl_val, 2 * n_keys), *other = last + n_keys;
    KL_TRY_ALLOC(last != NULL, err);
    KL_TRY(eval_tie_keys(s, s->n - 1, last, err));
    for (; s->n_settled > before; s->n_settled--) {
        KL_TRY(eval_tie_keys(s, s->n_settled - 1, other, err));
        if (kl_order_compare(s->tie_keys, n_keys, other, last) != 0) {
            break;
        }
    }
    kl_arena_rewind(arena, mark);
    return KL_OK;
}

/* Returns the next row with its window results, reading more input and recomputing the windows if no row is ready. */
static enum kl_rc next_row(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct stage *s = KL_CONTAINER_OF(source, struct stage, source);
    while (s->n_sent >= s->n_ready && !s->ended) {
        KL_TRY(read_rows(s, row, err));
        enum kl_rc rc = settle_rows(s, err);
        if (rc == KL_OK) {
            rc = run_windows(s, err);
        }
        s->in.ev->row = row;
        s->in.ev->results = row + s->in.sel->n_slots;
        KL_TRY(rc);
    }
    while (s->n_sent < s->n && is_beyond_limit(s, s->rows[s->n_sent])) {
        s->n_sent++;
    }
    if (s->n_sent == s->n) {
        return KL_E_END;
    }
    memcpy(row, s->rows[s->n_sent++], s->in.width * sizeof(*row));
    return KL_OK;
}

static void close_stage(struct kl_source *source) {
    struct stage *s = KL_CONTAINER_OF(source, struct stage, source);
    free(s->rows);
    kl_agg__deinit(&s->memory);
    s->in.from->close(s->in.from);
}

enum kl_rc kl_stage__windows(struct kl_stage_input *in, struct kl_err *err) {
    struct stage *s = KL_ARENA_NEW(in->ev->arena, struct stage);
    KL_TRY_ALLOC(s != NULL && (s->last = KL_ARENA_ARRAY(in->ev->arena, struct kl_val, in->width)) != NULL, err);
    s->source = (struct kl_source){.next = next_row, .close = close_stage};
    s->in = *in;
    s->stops_early = in->sel->limit != NULL;
    for (size_t i = 0; i < in->sel->stages->n_windows; i++) {
        const struct kl_window *w = &in->sel->stages->windows[i];
        bool needs_all = w->kind == KL_WINDOW_AGGREGATE && w->n_keys == 0 &&
                         (w->unit != KL_FRAME_ROWS || w->end.kind == KL_FRAME_UNBOUNDED);
        s->stops_early &= w->is_order_prefix && (w->n_keys == 0 || in->n_ordered > 0) && !needs_all;
        s->tie_keys = w->n_keys > in->n_ordered ? w->keys : s->tie_keys;
    }
    s->next_pruning = SIZE_MAX;
    if (in->sel->stages->max_rank != NULL && !s->stops_early) {
        struct kl_val bound;
        KL_TRY(kl_expr_eval(in->sel->stages->max_rank, in->ev, &bound, err));
        s->max_rank = bound.null ? 1 : KL_MAX(bound.i, (int64_t)1);
        s->next_pruning = kl_eval_pick(in->ev, 2, 0) == 0 ? PRUNED_ROWS : 2; /* tests also prune small inputs */
    }
    kl_agg__init(&s->memory, NULL, 0, in->ev, in->max_bytes);
    in->from = &s->source;
    return KL_OK;
}
