/* Divides the result of a query into one part for each outer row, and evaluates only the parts that a change affects.
 *
 * The executor evaluates a part by running the query with the outer row in place of its first table. The rows of all
 * parts are stored in sorted order, so OFFSET and LIMIT only select a slice.
 *
 * If the outer row determines the first sort keys, a LIMIT needs only the first outer rows. The parts then end at a
 * boundary, a few rows after the limit. The outer rows are read again once deletions have used up those spare rows.
 *
 * The caller stores each row that it has received. If the row's part can be evaluated again, only the sort keys remain
 * here. That evaluation is necessary if the row leaves the slice and returns later.
 *
 * Rows with equal sort keys retain their relative order, so that an update does not move a row across the limit. */
#include "base/sort.h"
#include "sql/exec/rows.h"
#include "sql/expr/slots.h"
#include "sql/maintain/internal.h"

#define PARTS_MAX 16384
#define SPARE_ROWS 8 /* trimming leaves this many rows after the limit, and starts above twice as many */
#define NOT_SENT UINT32_MAX

struct kl_part {
    int64_t seq;  /* _seq of the outer row */
    int64_t rank; /* orders the rows of different parts if their sort keys are equal */
    enum { CURRENT, STALE, REMOVED } state;
    /* An owned block. It starts with the encoded slots of the outer row if the part is stale or has dependencies. */
    char *block;
    const struct kl_val *keys; /* the outer sort keys, which are at the end of `block` */
    struct kl_unit unit;
};
struct kl_part_row {
    struct kl_part *part;
    uint32_t position; /* position in the result that was last sent, or NOT_SENT */
    bool has_output;
    struct kl_val vals[]; /* all sort keys, followed by the output if has_output is set */
};

static int compare_keys(const struct kl_parts *p, size_t n, const struct kl_val *a, const struct kl_val *b) {
    return kl_order_compare(p->select->order, n, a, b);
}

static bool has_all_keys(const struct kl_parts *p) { return p->n_outer_keys == p->select->n_order_requested; }

static bool may_have_boundary(const struct kl_parts *p) {
    return p->needed < PARTS_MAX && (p->n_outer_keys > 0 || has_all_keys(p));
}

/* ---- adding and removing parts ---- */

/* Makes a part stale, with a copy of `outer`, which has the outer sort keys and then the slots of a new outer row.
 * Creates the part if it is NULL. */
static enum kl_rc put_part(struct kl_maintained *m, struct kl_part *part, const struct kl_val *outer, int64_t seq) {
    struct kl_parts *p = &m->parts;
    size_t n_slots = p->select->steps->n_slots, bytes = kl_maintain__encode(outer + p->n_outer_keys, n_slots, NULL);
    if (p->n_parts >= PARTS_MAX) {
        return KL_E_TOO_LARGE;
    }
    char *block = kl_maintain__copy(m, bytes, outer, p->n_outer_keys);
    if (block == NULL) {
        return KL_E_TOO_LARGE;
    }
    kl_maintain__encode(outer + p->n_outer_keys, n_slots, block);
    if (part == NULL) {
        KL_GROW(p->parts, p->cap_parts, p->n_parts + 1);
        part = p->parts[p->n_parts++] = kl_maintain__resize(m, NULL, sizeof(*part));
        *part = (struct kl_part){.rank = ++p->n_ranked};
    }
    kl_maintain__free(m, part->block);
    part->block = block;
    part->keys = (const struct kl_val *)(block + bytes);
    part->seq = seq;
    part->state = STALE;
    return KL_OK;
}

/* Frees the removed parts, and the rows of all parts that are not current. Returns true if there are such parts. */
static bool sweep_parts(struct kl_maintained *m) {
    struct kl_parts *p = &m->parts;
    size_t n_rows = 0, n_parts = 0;
    bool has_any = false;
    for (size_t i = 0; i < p->n_rows; i++) {
        if (p->rows[i]->part->state == CURRENT) {
            p->rows[n_rows++] = p->rows[i];
        } else {
            kl_maintain__free(m, p->rows[i]);
        }
    }
    for (size_t i = 0; i < p->n_parts; i++) {
        struct kl_part *part = p->parts[i];
        has_any |= part->state != CURRENT;
        if (part->state != REMOVED) {
            p->parts[n_parts++] = part;
            continue;
        }
        kl_unit__clear(m, &part->unit);
        kl_maintain__free(m, part->block);
        kl_maintain__free(m, part);
    }
    p->n_rows = n_rows;
    p->n_parts = n_parts;
    return has_any;
}

void kl_parts__clear(struct kl_maintained *m) {
    struct kl_parts *p = &m->parts;
    for (size_t i = 0; i < p->n_parts; i++) {
        p->parts[i]->state = REMOVED;
    }
    sweep_parts(m);
    kl_dependencies__clear(m, &p->outer_rows);
    kl_maintain__free(m, p->boundary);
    p->boundary = NULL;
}

static enum kl_rc set_boundary(struct kl_maintained *m, const struct kl_val *keys) {
    kl_maintain__free(m, m->parts.boundary);
    m->parts.boundary = kl_maintain__copy(m, 0, keys, m->parts.n_outer_keys);
    return m->parts.boundary != NULL ? KL_OK : KL_E_TOO_LARGE;
}

/* Returns true if no outer row without a part can sort before the last row of the result. */
static bool is_complete(const struct kl_parts *p) {
    if (p->boundary == NULL || p->needed == 0) {
        return true;
    }
    return p->n_rows >= p->needed &&
           (has_all_keys(p) || compare_keys(p, p->n_outer_keys, p->rows[p->needed - 1]->vals, p->boundary) < 0);
}

/* Moves the boundary toward the limit if there are too many spare rows. */
static enum kl_rc trim_parts(struct kl_maintained *m) {
    struct kl_parts *p = &m->parts;
    if (!may_have_boundary(p) || p->n_rows <= p->needed + 2 * SPARE_ROWS) {
        return KL_OK;
    }
    const struct kl_part *last = p->rows[p->needed + SPARE_ROWS]->part;
    if (!has_all_keys(p) && compare_keys(p, p->n_outer_keys, p->rows[p->needed]->vals, last->keys) == 0) {
        return KL_OK;
    }
    for (size_t i = 0; i < p->n_parts; i++) {
        int order = compare_keys(p, p->n_outer_keys, p->parts[i]->keys, last->keys);
        if (order > 0 || (order == 0 && p->parts[i]->rank > last->rank)) {
            p->parts[i]->state = REMOVED;
        }
    }
    sweep_parts(m);
    return set_boundary(m, last->keys);
}

/* ---- evaluating parts ---- */

struct part_sink {
    struct kl_sink sink;
    struct kl_maintained *state;
    struct kl_part *part;
};

static enum kl_rc add_row(struct kl_sink *sink, const struct kl_val *vals, struct kl_err *err) {
    const struct part_sink *s = KL_CONTAINER_OF(sink, struct part_sink, sink);
    struct kl_parts *p = &s->state->parts;
    struct kl_part_row *row =
        kl_maintain__copy(s->state, sizeof(*row), vals, p->select->n_order_requested + p->select->n_output);
    if (row == NULL) {
        return KL_E_TOO_LARGE;
    }
    *row = (struct kl_part_row){s->part, NOT_SENT, true};
    KL_GROW(p->rows, p->cap_rows, p->n_rows + 1);
    p->rows[p->n_rows++] = row;
    return KL_OK;
}

static enum kl_rc set_limit(struct kl_select *sel, uint64_t limit, struct kl_arena *arena, struct kl_err *err) {
    struct kl_expr *e;
    KL_TRY(kl_expr_const(&(struct kl_expr_builder){.arena = arena}, kl_val_i64((int64_t)limit), &e, err));
    sel->limit = e;
    return KL_OK;
}

/* Derives the query of one part, which returns the sort keys before its output. */
static enum kl_rc prepare_part_query(
    const struct kl_parts *p, struct kl_arena *arena, struct kl_select *ret, struct kl_err *err) {
    static const struct kl_access_path no_path;
    const struct kl_select *sel = p->select;
    size_t n_keys = sel->n_order_requested;
    struct kl_step *steps = kl_arena_alloc(arena, sel->n_steps * sizeof(*steps));
    *ret = *sel;
    ret->n_output += n_keys;
    ret->output = KL_ARENA_ARRAY(arena, const struct kl_expr *, ret->n_output + 1);
    KL_TRY_ALLOC(steps != NULL && ret->output != NULL, NULL);
    for (size_t i = 0; i < ret->n_output; i++) {
        ret->output[i] = i < n_keys ? sel->order[i].expr : sel->output[i - n_keys];
    }
    ret->steps = memcpy(steps, sel->steps, sel->n_steps * sizeof(*steps));
    steps->on = NULL; /* every outer row has passed it */
    steps->path = &no_path;
    ret->alternative = NULL;
    ret->limit = ret->offset = NULL;

    /* A part can fill the whole result. One more row shows whether there is a tie at the limit. */
    if (p->needed < INT64_MAX && kl_shape__fans_out(sel)) {
        return set_limit(ret, p->needed + 1, arena, err);
    }
    if (sel->stages == NULL) {
        ret->n_order = ret->n_order_requested = ret->n_presorted = 0;
    }
    return KL_OK;
}

/* Appends the rows of a stale part, and replaces its dependencies. */
static enum kl_rc evaluate_part(
    struct kl_update *u, const struct kl_select *query, struct kl_part *part, struct kl_err *err) {
    struct kl_maintained *m = u->state;
    struct part_sink sink = {kl_joins__sink(add_row), m, part};
    struct kl_arena_mark mark = kl_arena_mark(u->ev->arena);
    size_t n_slots = query->steps->n_slots, bytes = n_slots * sizeof(struct kl_val);
    const struct kl_materialized outer = {.first = kl_arena_calloc(u->ev->arena, 1, sizeof(*outer.first) + bytes)};
    struct kl_step_run *first = kl_joins__step(u->ev->joins, query->steps);
    KL_TRY_ALLOC(outer.first != NULL && first != NULL, NULL);
    kl_maintain__decode(part->block, outer.first->vals, n_slots);
    const struct kl_totals_key key = {m->divided, outer.first->vals, n_slots};

    /* The query runs with the outer row in place of its first table. Its other reads become the part's dependencies. */
    KL_ASSERT(part->state == STALE && u->unit == NULL);
    u->unit = &part->unit;
    first->substitute = &outer;
    enum kl_rc rc = KL_E_DECLINED;
    if (query->n_steps > 1) {
        rc = kl_totals__run(u, query, &key, u->ev, &sink.sink, err);
    }
    if (rc == KL_E_DECLINED) {
        rc = kl_joins__run_steps(query, false, u->ev, &sink.sink, NULL, err);
    }
    first->substitute = NULL;
    u->unit = NULL;
    KL_TRY(rc);
    kl_arena_rewind(u->ev->arena, mark);

    part->state = CURRENT;
    KL_TRY(kl_unit__finish(u, &part->unit));
    if (part->unit.dependencies.n == 0) { /* only a new outer row can make the part stale again */
        void *keys = kl_maintain__copy(m, 0, part->keys, m->parts.n_outer_keys);
        kl_maintain__free(m, part->block);
        part->block = keys;
        part->keys = keys;
    }
    return part->block != NULL ? KL_OK : KL_E_TOO_LARGE;
}

static int compare_rows(const void *left, const void *right, void *ctx) {
    const struct kl_parts *p = ctx;
    const struct kl_part_row *a = *(struct kl_part_row *const *)left, *b = *(struct kl_part_row *const *)right;
    int order = compare_keys(p, p->select->n_order_requested, a->vals, b->vals);
    return order != 0 ? order : (a->part->rank > b->part->rank) - (a->part->rank < b->part->rank);
}

/* Sorts the rows, of which the first n_sorted are already in order. */
static enum kl_rc sort_rows(struct kl_parts *p, size_t n_sorted, struct kl_eval *ev, struct kl_err *err) {
    size_t n = p->n_rows - n_sorted;
    if (n == 0) {
        return KL_OK;
    }
    kl_autofree struct kl_part_row **added = kl_xmalloc(n * sizeof(*added));
    memcpy(added, p->rows + n_sorted, n * sizeof(*added));
    KL_TRY(kl_sort((struct kl_sort){added, n, sizeof(*added), compare_rows, p}, ev->steps, err));

    /* Insert from the last row to the first, so that each old row moves once. */
    for (; n > 0; n--) {
        size_t lo = 0, hi = n_sorted;
        while (lo < hi) {
            size_t mid = lo + (hi - lo) / 2;
            if (compare_rows(&p->rows[mid], &added[n - 1], p) <= 0) {
                lo = mid + 1;
            } else {
                hi = mid;
            }
        }
        memmove(p->rows + lo + n, p->rows + lo, (n_sorted - lo) * sizeof(*added));
        p->rows[lo + n - 1] = added[n - 1];
        n_sorted = lo;
    }
    return KL_OK;
}

static enum kl_rc evaluate_stale_parts(struct kl_update *u, struct kl_err *err) {
    struct kl_parts *p = &u->state->parts;
    size_t n_sorted = p->n_rows;
    struct kl_select query;
    KL_TRY(prepare_part_query(p, u->ev->arena, &query, err));
    for (size_t i = 0; i < p->n_parts; i++) {
        if (p->parts[i]->state == STALE) {
            KL_TRY(evaluate_part(u, &query, p->parts[i], err));
        }
    }
    return sort_rows(p, n_sorted, u->ev, err);
}

/* Makes the parts stale whose rows have returned to the slice without their output. */
static void mark_returned_parts(struct kl_parts *p) {
    for (size_t i = p->offset; i < p->n_rows && i < p->needed; i++) {
        if (p->rows[i]->position == NOT_SENT && !p->rows[i]->has_output) {
            p->rows[i]->part->state = STALE;
        }
    }
}

/* ---- reading the outer rows from storage ---- */

static enum kl_rc add_outer_row(struct kl_sink *sink, const struct kl_val *vals, struct kl_err *err) {
    struct kl_maintained *m = KL_CONTAINER_OF(sink, struct part_sink, sink)->state;
    return put_part(m, NULL, vals, vals[m->parts.n_outer_keys + m->parts.select->steps->n_slots].i);
}

/* Derives the query for the outer rows, which returns the outer sort keys, the slots and _seq. */
static enum kl_rc prepare_outer_query(
    const struct kl_parts *p, struct kl_arena *arena, struct kl_select *ret, struct kl_err *err) {
    const struct kl_step *first = p->select->steps;
    size_t n_slots = first->n_slots + 1, n_keys = may_have_boundary(p) ? p->n_outer_keys : 0;
    struct kl_step *step = KL_ARENA_NEW(arena, struct kl_step);
    int16_t *slots = KL_ARENA_ARRAY(arena, int16_t, n_slots);
    const struct kl_expr **output = KL_ARENA_ARRAY(arena, const struct kl_expr *, p->n_outer_keys + n_slots);
    KL_TRY_ALLOC(step != NULL && slots != NULL && output != NULL, NULL);
    *step = *first;
    step->slots = slots;
    step->n_slots = n_slots;

    bool is_sorted = first->path->ordered || first->path->n_ordered >= n_keys;
    *ret = (struct kl_select){.slots = slots,
        .n_slots = n_slots,
        .staged = true,
        .n_filter_slots = first->n_filter_slots,
        .n_order_slots = first->n_filter_slots,
        .output = output,
        .order = p->select->order,
        .n_order = is_sorted ? 0 : n_keys,
        .n_order_requested = n_keys,
        .n_presorted = is_sorted ? 0 : first->path->n_ordered,
        .steps = step,
        .n_steps = 1};
    for (size_t i = 0; i < p->n_outer_keys; i++) {
        output[ret->n_output++] = ret->order[i].expr;
        ret->n_order_slots = KL_MAX(ret->n_order_slots, kl_expr_slots_read(ret->order[i].expr));
    }
    for (unsigned i = 0; i < n_slots; i++) {
        slots[i] = i < first->n_slots ? first->slots[i] : KL_COL_SEQ;
        struct kl_type system_type = slots[i] == KL_COL_SEQ ? KL_TYPE(BIGINT) : KL_TYPE(BOOLEAN);
        struct kl_type type = slots[i] >= 0 ? first->table->cols[slots[i]].type : system_type;
        struct kl_expr *e;
        KL_TRY(kl_expr_slot(&(struct kl_expr_builder){.arena = arena}, i, type, true, &e, err));
        output[ret->n_output++] = e;
    }
    return KL_OK;
}

/* Replaces all parts. Reads further outer rows as long as the joins or ties leave the result incomplete. */
static enum kl_rc read_parts(struct kl_update *u, uint64_t n_spare, struct kl_err *err) {
    struct kl_maintained *m = u->state;
    struct kl_parts *p = &m->parts;
    struct part_sink sink = {kl_joins__sink(add_outer_row), m, NULL};
    struct kl_select query;
    KL_TRY(prepare_outer_query(p, u->ev->arena, &query, err));
    struct kl_step_run *first = kl_joins__step(u->ev->joins, query.steps);
    const struct kl_select_limits limits = {.top_n_range = KL_ARENA_NEW(u->ev->arena, struct kl_range_values)};
    KL_TRY_ALLOC(first != NULL && limits.top_n_range != NULL, NULL);
    first->top_n_range = limits.top_n_range;
    u->io->is_rebuilt = u->io->has_new_reads = true;

    /* put_part fails before the limit can exceed PARTS_MAX by much. */
    for (uint64_t limit = may_have_boundary(p) ? p->needed + n_spare : PARTS_MAX + 1;; limit *= 2) {
        *limits.top_n_range = (struct kl_range_values){.col = -1, .lo.null = true, .hi.null = true};
        kl_parts__clear(m);
        KL_TRY(set_limit(&query, limit, u->ev->arena, err));
        KL_TRY(kl_joins__run_steps(&query, false, u->ev, &sink.sink, &limits, err));

        /* A subquery in the first step's condition has also rejected rows, which have no part. */
        KL_TRY(kl_dependencies__assign(u, &p->outer_rows, &m->common));
        if (p->n_parts == limit) {
            KL_TRY(set_boundary(m, p->parts[limit - 1]->keys));
        }
        KL_TRY(evaluate_stale_parts(u, err));
        if (is_complete(p)) {
            return KL_OK;
        }
    }
}

/* Returns the cheapest join order, unless it cannot be divided or another one has smaller parts. The estimates describe
 * the present tables, whereas a subscription often starts with an empty room. */
static const struct kl_select *choose_order(const struct kl_select *query, struct kl_eval *ev) {
    struct kl_query_cost best = {.select = query}, safe;
    if (query->alternative != NULL) {
        kl_joins_estimate_cost(query, ev, &best, &safe);
    }
    const struct kl_select *chosen = NULL;
    int chosen_score = -1;
    for (const struct kl_select *sel = query; sel != NULL; sel = sel->alternative) {
        if (kl_shape__parts_obstacle(sel) != NULL) {
            continue;
        }
        const struct kl_access_path *path = sel->steps->path;
        bool is_narrow = path->score >= KL_SCORE_RANGE, is_best = sel == best.select;
        int score = 4 * ((is_narrow || is_best) && !kl_shape__fans_out(sel)) + 2 * is_best + is_narrow;
        if (score > chosen_score) {
            chosen = sel;
            chosen_score = score;
        }
    }
    return chosen;
}

enum kl_rc kl_parts__build(struct kl_update *u, struct kl_err *err) {
    struct kl_parts *p = &u->state->parts;
    const struct kl_select *sel = p->select = choose_order(u->state->divided, u->ev);
    KL_TRY(kl_dependencies__assign(u, NULL, &u->state->common));
    KL_TRY(kl_select__rows_needed(sel, u->ev, &p->needed, err));
    KL_TRY(kl_select__rows_needed(&(struct kl_select){.limit = sel->offset}, u->ev, &p->offset, err));
    p->offset = p->offset == UINT64_MAX ? 0 : p->offset;
    for (p->n_outer_keys = 0; !has_all_keys(p); p->n_outer_keys++) {
        const struct kl_expr *key = sel->order[p->n_outer_keys].expr;
        if (key->flags & KL_EXPR_QUERY || kl_expr_reads_results(key) || kl_expr_slots_read(key) > sel->steps->n_slots) {
            break;
        }
    }

    /* Most results only gain rows, so they start with a single spare row. */
    return read_parts(u, 1, err);
}

/* ---- applying changes ---- */

/* Sets *ret_passes to whether a changed row needs a part. If so, fills `outer` for put_part. */
static enum kl_rc test_outer_row(const struct kl_parts *p, const struct kl_row_version *row, struct kl_eval *ev,
    struct kl_val *outer, bool *ret_passes, struct kl_err *err) {
    const struct kl_step *step = p->select->steps;
    KL_TRY(kl_maintain__read_version(step, row, ev, outer + p->n_outer_keys, ret_passes, err));
    ev->row = outer + p->n_outer_keys;
    if (*ret_passes) {
        KL_TRY(kl_expr_test_row(step->on, ev, ret_passes, err));
    }
    for (size_t i = 0; *ret_passes && i < p->n_outer_keys; i++) {
        KL_TRY(kl_expr_eval(p->select->order[i].expr, ev, &outer[i], err));
    }
    *ret_passes = *ret_passes && (p->boundary == NULL || compare_keys(p, p->n_outer_keys, outer, p->boundary) <= 0);
    return KL_OK;
}

/* Returns the part of a version of an outer row, or NULL. */
static struct kl_part *find_part(const struct kl_parts *p, const struct kl_row_version *row) {
    for (size_t i = 0; row->vals != NULL && i < p->n_parts; i++) {
        if (p->parts[i]->seq == row->seq) {
            return p->parts[i];
        }
    }
    return NULL;
}

/* Creates, replaces or removes the part of a changed row of the first table. */
static enum kl_rc change_outer_row(struct kl_update *u, const struct kl_row_change *c, struct kl_err *err) {
    struct kl_parts *p = &u->state->parts;
    const struct kl_step *step = p->select->steps;
    struct kl_part *part = find_part(p, &c->before);

    struct kl_arena_mark mark = kl_arena_mark(u->ev->arena);
    struct kl_val *outer = KL_ARENA_ARRAY(u->ev->arena, struct kl_val, p->n_outer_keys + step->n_slots + 1);
    bool passes;
    if (outer == NULL) {
        return KL_E_TOO_LARGE;
    }
    KL_TRY(test_outer_row(p, &c->after, u->ev, outer, &passes, err));
    if (passes) {
        KL_TRY(put_part(u->state, part, outer, c->after.seq));
    } else if (part != NULL) {
        part->state = REMOVED;
        u->io->has_new_reads |= part->unit.dependencies.n > 0 && p->n_parts <= KL_READS_MAX; /* stop watching them */
    }
    if (passes && part == NULL && step->path->backward) { /* such a scan finds the newest of equal rows first */
        p->parts[p->n_parts - 1]->rank *= -1;
    }
    kl_arena_rewind(u->ev->arena, mark);
    return KL_OK;
}

enum kl_rc kl_parts__update(struct kl_update *u, bool *ret_changed, struct kl_err *err) {
    struct kl_maintained *m = u->state;
    struct kl_parts *p = &m->parts;
    const struct kl_delta *delta = u->io->delta;
    KL_ASSERT(m->is_built);

    /* A part changes only with a row that it has read, such as a reaction to its message, or with its outer row. */
    for (size_t i = 0; i < p->n_parts; i++) {
        if (p->parts[i]->unit.dependencies.n > 0 && kl_unit__is_stale(m, &p->parts[i]->unit, delta)) {
            p->parts[i]->state = STALE;
        }
    }
    for (size_t i = 0; i < delta->n; i++) {
        if (delta->changes[i]->table == p->select->steps->table->id) {
            KL_TRY(change_outer_row(u, delta->changes[i], err));
        }
    }
    KL_TRY(kl_dependencies__assign(u, NULL, &m->common));

    *ret_changed = sweep_parts(m);
    if (!*ret_changed) {
        return KL_OK;
    }

    /* Other rows can move back into the slice, and then need their output again. The loop ends, because an evaluated
     * part has the output of all its rows. */
    do {
        KL_TRY(evaluate_stale_parts(u, err));
        mark_returned_parts(p);
    } while (sweep_parts(m));

    /* If deletions have used up the spare rows, the rest of the result is beyond the boundary. */
    if (!is_complete(p)) {
        return read_parts(u, 2 * SPARE_ROWS, err);
    }
    return trim_parts(m);
}

/* ---- the result ---- */

/* Replaces a row with a copy that has only its sort keys, unless the memory limit prevents that. */
static void drop_output(struct kl_maintained *m, struct kl_part_row **row) {
    struct kl_part_row *keys = kl_maintain__copy(m, sizeof(*keys), (*row)->vals, m->parts.select->n_order_requested);
    if (keys != NULL) {
        *keys = (struct kl_part_row){(*row)->part, (*row)->position, false};
        kl_maintain__free(m, *row);
        *row = keys;
    }
}

enum kl_rc kl_parts__send(
    struct kl_maintained *m, struct kl_sink *sink, const struct kl_maintenance *io, struct kl_err *err) {
    struct kl_parts *p = &m->parts;
    uint32_t n = 0;
    KL_TRY(sink->begin(sink, p->select->cols, p->select->n_output, err));
    for (size_t i = 0; i < p->n_rows; i++) {
        struct kl_part_row *row = p->rows[i];
        if (i < p->offset || i >= p->needed) {
            row->position = NOT_SENT;
            continue;
        }
        if (io != NULL && row->position != NOT_SENT) {
            KL_TRY(io->keep(io->ctx, row->position, err));
        } else {
            KL_ASSERT(row->has_output);
            KL_TRY(sink->row(sink, row->vals + p->select->n_order_requested, err));
        }
        row->position = n++;

        /* The caller now stores the output, and a part with dependencies can compute it again. */
        if (io != NULL && row->has_output && row->part->unit.dependencies.n > 0) {
            drop_output(m, &p->rows[i]);
        }
    }
    sink->end(sink, n);
    return KL_OK;
}

/* Returns true if the row before position i may have the same sort keys as the next one. */
static bool is_tied_at(const struct kl_parts *p, uint64_t i) {
    if (i == 0 || i > p->n_rows) {
        return false;
    }
    const struct kl_val *keys = p->rows[i - 1]->vals;
    return (i < p->n_rows && compare_keys(p, p->select->n_order_requested, keys, p->rows[i]->vals) == 0) ||
           (p->boundary != NULL && compare_keys(p, p->n_outer_keys, keys, p->boundary) == 0);
}

bool kl_parts__has_ties(const struct kl_parts *p) { return is_tied_at(p, p->offset) || is_tied_at(p, p->needed); }

void kl_parts__reads(const struct kl_parts *p, struct kl_reads *to) {
    kl_dependencies__list(&p->outer_rows, to);
    for (size_t i = 0; i < p->n_parts; i++) {
        kl_dependencies__list(&p->parts[i]->unit.dependencies, to);
    }
}
