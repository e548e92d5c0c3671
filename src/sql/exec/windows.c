/* The stage that evaluates window functions. See stages.h.
 *
 * Rows are buffered as they arrive, and are emitted in the same order. Each window sorts pointers to the rows by its
 * keys, and writes its result into every row, one partition at a time.
 *
 * If the query has a LIMIT and the input is sorted for every window, only some rows are read at first. A row is emitted
 * once none of its results depends on rows that have not been read. When more rows are needed, the buffer is doubled
 * and all results are recomputed, which at most doubles the total work. It is enough for the input to be sorted by a
 * window's leading keys: trailing rows that tie on those keys wait for the next round, because a later row may sort
 * before them. */
#include "sql/exec/agg.h"
#include "sql/exec/rows.h"
#include "sql/exec/stages.h"

#include <stdlib.h>

#define FIRST_ROWS 32
#define ROW_STEPS 50 /* CPU steps (struct kl_steps) charged per row */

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
    bool stops_early, ended;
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

static size_t add_offset(size_t at, int64_t rows) { return rows < -(int64_t)at ? 0 : at + (size_t)rows; }

/* Computes the frame of the current row as the range [*ret_from, *ret_to). */
static void find_frame(struct pass *p, size_t *ret_from, size_t *ret_to) {
    const struct kl_frame_bound *start = &p->window->start, *end = &p->window->end;
    size_t from = 0, to = p->n;
    if (start->kind == KL_FRAME_ROWS) {
        from = add_offset(p->at, start->rows);
    } else if (start->kind == KL_FRAME_PEERS) {
        from = p->peers;
    }
    if (end->kind == KL_FRAME_ROWS) {
        to = add_offset(p->at + 1, end->rows);
    } else if (end->kind == KL_FRAME_PEERS) {
        to = p->beyond;
    }
    depend_on(p, to);
    *ret_to = KL_MIN(to, p->n);
    *ret_from = KL_MIN(from, *ret_to);
}

/* Computes an aggregate over the current row's frame. Reuses the previous row's state if the frame has the same
 * start. */
static enum kl_rc aggregate(struct pass *p, struct kl_val *ret, struct kl_err *err) {
    struct kl_eval *ev = p->s->in.ev;
    size_t from, to;
    find_frame(p, &from, &to);
    if (from != p->added_from) { /* Start over, because rows cannot be removed from an aggregate state. */
        p->state = (struct kl_agg_state){.buffer = p->state.buffer};
        p->added_from = p->added_to = from;
        KL_TRY(kl_eval_spend(ev, (to - from) / 8));
    }
    for (; p->added_to < to; p->added_to++) {
        struct kl_arena_mark mark = kl_arena_mark(ev->arena);
        select_row(p->s, p->rows[p->added_to].number);
        KL_TRY(kl_eval_charge(ev, ROW_STEPS, err));
        KL_TRY(kl_agg__add(&p->aggs, &p->state, err));
        kl_arena_rewind(ev->arena, mark);
    }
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

/* Evaluates ntile() or nth_value(), whose numeric argument is the same for all rows. */
static enum kl_rc ntile_or_nth_value(struct pass *p, struct kl_val *ret, struct kl_err *err) {
    bool is_ntile = p->window->kind == KL_WINDOW_NTILE;
    struct kl_val n;
    size_t from, to;
    KL_TRY(kl_expr_eval(p->window->distance, p->s->in.ev, &n, err));
    if (n.null) {
        return KL_OK;
    }
    if (n.i <= 0) {
        return kl_fail(err, KL_E_EXEC, "argument of %s must be greater than zero", is_ntile ? "ntile" : "nth_value");
    }
    if (is_ntile) {
        depend_on(p, p->n);
        *ret = kl_val_int(KL_T_INT, tile_of(p->at, p->n, (uint64_t)n.i));
        return KL_OK;
    }
    find_frame(p, &from, &to);
    return (uint64_t)n.i <= to - from ? value_at(p, p->window->call.arg, from + (size_t)n.i - 1, ret, err) : KL_OK;
}

/* Evaluates the window function for the current row. *ret must be NULL on entry. */
static enum kl_rc result_of(struct pass *p, struct kl_val *ret, struct kl_err *err) {
    size_t from, to;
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
        find_frame(p, &from, &to);
        if (from >= to) {
            return KL_OK;
        }
        return value_at(p, p->window->call.arg, p->window->kind == KL_WINDOW_FIRST_VALUE ? from : to - 1, ret, err);
    }
    KL_UNREACHABLE();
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

/* Evaluates the window function for every row of a partition, and stores the results in the buffered rows. */
static enum kl_rc run_partition(struct pass *p, struct kl_err *err) {
    struct stage *s = p->s;
    struct kl_eval *ev = s->in.ev;
    p->beyond = p->added_from = p->added_to = 0;
    p->dense_rank = 0;
    p->state = (struct kl_agg_state){.buffer = p->state.buffer};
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
        if (!kl_val_dup(
                &s->memory.arena, &v, &s->rows[p->rows[p->at].number][s->in.sel->n_slots + p->window->result])) {
            return kl_agg__out_of_memory(&s->memory, err);
        }
        kl_arena_rewind(ev->arena, mark);
    }
    return KL_OK;
}

static enum kl_rc run_window(
    struct stage *s, const struct kl_window *w, const struct kl_order_item *sorted, struct kl_err *err) {
    struct pass p = {.s = s, .window = w};
    enum kl_rc rc = KL_OK;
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
        kl_order_sort(w->keys, w->n_keys, sorted, s->n_settled);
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
    if (last == NULL) {
        return kl_sql__no_memory(err);
    }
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
        rc = rc == KL_OK ? run_windows(s, err) : rc;
        s->in.ev->row = row;
        s->in.ev->results = row + s->in.sel->n_slots;
        KL_TRY(rc);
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
    if (s == NULL || (s->last = KL_ARENA_ARRAY(in->ev->arena, struct kl_val, in->width)) == NULL) {
        return kl_sql__no_memory(err);
    }
    s->source = (struct kl_source){.next = next_row, .close = close_stage};
    s->in = *in;
    s->stops_early = in->sel->limit != NULL;
    for (size_t i = 0; i < in->sel->stages->n_windows; i++) {
        const struct kl_window *w = &in->sel->stages->windows[i];
        bool needs_all = w->kind == KL_WINDOW_AGGREGATE && w->n_keys == 0 && w->end.kind != KL_FRAME_ROWS;
        s->stops_early &= w->is_order_prefix && (w->n_keys == 0 || in->n_ordered > 0) && !needs_all;
        s->tie_keys = w->n_keys > in->n_ordered ? w->keys : s->tie_keys;
    }
    kl_agg__init(&s->memory, NULL, 0, in->ev, in->max_bytes);
    in->from = &s->source;
    return KL_OK;
}
