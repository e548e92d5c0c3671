/* Binds calls with OVER: the function, the window that it names or defines, and the frame. */
#include "sql/bind/bind_group.h"
#include "sql/bind/scope.h"

static enum kl_rc invalid_window(
    const struct kl_binder *b, const PgQuery__WindowDef *def, const char *message, struct kl_err *err) {
    return kl_fail_state_at(
        err, KL_E_INVALID_SQL, KL_STATE_WINDOWING_ERROR, kl_sql__at(b, def->location), "%s", message);
}

/* ---- frames ---- */

/* Casts the offset of a RANGE bound to the type that fits the window's sort key. */
static enum kl_rc bind_range_offset(struct kl_binder *b, const struct kl_order_key *key, struct kl_expr *offset, int at,
    struct kl_frame_bound *bound, struct kl_err *err) {
    struct kl_type type = key->expr->type, to = KL_TYPE(INTERVAL);
    bool is_calendar = kl_type_is_point(type.id) || type.id == KL_T_INTERVAL;
    bool is_untyped = kl_expr__is_unknown(offset), fits = is_untyped;
    if (kl_type_is_number(type.id)) {
        to = kl_type_is_float(type.id) ? KL_TYPE(DOUBLE) : type;
        fits |= kl_type_is_integer(offset->type.id) || (offset->type.id == KL_T_DECIMAL && to.id == KL_T_DECIMAL) ||
                (kl_type_is_number(offset->type.id) && to.id == KL_T_DOUBLE);
    } else {
        fits = (is_calendar || type.id == KL_T_TIME) && (is_untyped || offset->type.id == KL_T_INTERVAL);
    }
    if (!fits) {
        return kl_fail_at(err, KL_E_UNSUPPORTED, at,
            "RANGE with offset PRECEDING/FOLLOWING is not supported for column type %s and offset type %s",
            kl_type_ops(type.id)->name, kl_type_ops(offset->type.id)->name);
    }
    if (is_untyped || to.id == KL_T_DOUBLE) {
        KL_TRY(kl_expr__coerce(&b->eb, offset, to, at, &offset, err));
    }
    bound->offset = offset;
    if (is_calendar) {
        struct kl_expr *current, *distance, *shifted;
        bool adds = (bound->kind == KL_FRAME_FOLLOWING) != key->descending;
        KL_TRY(kl_expr_slot(&b->eb, 0, type, false, &current, err));
        KL_TRY(kl_expr_slot(&b->eb, 1, to, false, &distance, err));
        KL_TRY(kl_expr_op(&b->eb, adds ? KL_S("+") : KL_S("-"), current, distance, at, &shifted, err));
        bound->shifted_key = shifted;
    }
    return KL_OK;
}

/* Binds the start or end of the frame. The window's keys and unit must be set. */
static enum kl_rc bind_bound(
    struct kl_binder *b, const PgQuery__WindowDef *def, bool is_end, struct kl_window *w, struct kl_err *err) {
    struct kl_frame_bound *bound = is_end ? &w->end : &w->start;
    const PgQuery__Node *n = is_end ? def->end_offset : def->start_offset;
    int options = def->frame_options >> is_end; /* Each flag for the end follows the same flag for the start. */
    struct kl_expr *e;
    if (n == NULL) {
        bound->kind = options & KL_PG_FRAME_START_CURRENT ? KL_FRAME_CURRENT : KL_FRAME_UNBOUNDED;
        return KL_OK;
    }
    int at = kl_sql__at(b, kl_pg__leftmost(n));
    size_t start = b->scope != NULL ? b->scope->planner->work : 0;
    bound->kind = options & KL_PG_FRAME_START_PRECEDING ? KL_FRAME_PRECEDING : KL_FRAME_FOLLOWING;
    b->stages->no_aggregates = "a frame offset";
    KL_TRY(kl_sql__bind_expr(b, n, &e, err));
    b->stages->no_aggregates = NULL;
    if (b->scope != NULL ? b->scope->last_reference > start : e->flags & KL_EXPR_ROW) {
        return kl_fail_state_at(
            err, KL_E_INVALID_SQL, KL_STATE_INVALID_COLUMN_REFERENCE, at, "a frame offset must not contain variables");
    }
    if (w->unit == KL_FRAME_RANGE) {
        return w->n_keys == w->n_partition + 1
                   ? bind_range_offset(b, &w->keys[w->n_partition], e, at, bound, err)
                   : invalid_window(
                         b, def, "RANGE with offset PRECEDING/FOLLOWING requires exactly one ORDER BY column", err);
    }
    if (!kl_type_is_number(e->type.id) && !kl_expr__is_unknown(e)) {
        return kl_fail_state_at(err, KL_E_TYPE, KL_STATE_DATATYPE_MISMATCH, at,
            "a frame offset must be type bigint, not type %s", kl_type_ops(e->type.id)->name);
    }
    KL_TRY(kl_expr_cast(&b->eb, e, KL_TYPE(BIGINT), at, &e, err));
    bound->offset = e;
    return KL_OK;
}

/* Binds the frame clause of a window whose keys are already bound. */
static enum kl_rc bind_frame(
    struct kl_binder *b, const PgQuery__WindowDef *def, struct kl_window *w, struct kl_err *err) {
    int options = def->frame_options;
    if (options & (KL_PG_FRAME_ROWS | KL_PG_FRAME_GROUPS)) {
        w->unit = options & KL_PG_FRAME_ROWS ? KL_FRAME_ROWS : KL_FRAME_GROUPS;
    }
    if (options & KL_PG_FRAME_EXCLUDE_CURRENT) {
        w->exclude = KL_EXCLUDE_CURRENT;
    } else if (options & (KL_PG_FRAME_EXCLUDE_GROUP | KL_PG_FRAME_EXCLUDE_TIES)) {
        w->exclude = options & KL_PG_FRAME_EXCLUDE_GROUP ? KL_EXCLUDE_GROUP : KL_EXCLUDE_TIES;
    }
    if (w->unit == KL_FRAME_GROUPS && def->n_order_clause == 0) {
        return invalid_window(b, def, "GROUPS mode requires an ORDER BY clause", err);
    }
    KL_TRY(bind_bound(b, def, false, w, err));
    return bind_bound(b, def, true, w, err);
}

/* ---- window definitions ---- */

/* Finds a name among the first *index entries of the WINDOW clause, and sets *index to its entry. */
static enum kl_rc find_window(
    const struct kl_binder *b, const char *name, int location, size_t *index, struct kl_err *err) {
    while (*index > 0) {
        if (strcmp(b->stages->select->window_clause[--*index]->window_def->name, name) == 0) {
            return KL_OK;
        }
    }
    return kl_fail_state_at(err, KL_E_INVALID_SQL, KL_STATE_UNDEFINED_OBJECT, kl_sql__at(b, location),
        "window \"%s\" does not exist", name);
}

/* Binds the keys and frame of a window, which may inherit from the first n_visible entries of the WINDOW clause. */
static enum kl_rc bind_definition(
    struct kl_binder *b, PgQuery__WindowDef def, size_t n_visible, struct kl_window *w, struct kl_err *err) {
    struct kl_select keys = {0};
    while (kl_pg__slice(def.refname).len > 0) {
        KL_TRY(find_window(b, def.refname, def.location, &n_visible, err));
        const PgQuery__WindowDef *base = b->stages->select->window_clause[n_visible]->window_def;
        if (def.n_partition_clause > 0 || (def.n_order_clause > 0 && base->n_order_clause > 0)) {
            return invalid_window(b, &def, "cannot override the PARTITION BY or ORDER BY clause of a window", err);
        }
        if (base->frame_options & KL_PG_FRAME_NONDEFAULT) {
            return invalid_window(b, &def, "cannot copy a window that has a frame clause", err);
        }
        def.refname = base->refname;
        def.partition_clause = base->partition_clause;
        def.n_partition_clause = base->n_partition_clause;
        def.order_clause = def.n_order_clause > 0 ? def.order_clause : base->order_clause;
        def.n_order_clause += base->n_order_clause;
    }
    for (size_t i = 0; i < def.n_partition_clause; i++) {
        PgQuery__SortBy ascending = PG_QUERY__SORT_BY__INIT;
        ascending.node = def.partition_clause[i];
        ascending.sortby_nulls = PG_QUERY__SORT_BY_NULLS__SORTBY_NULLS_DEFAULT;
        KL_TRY(kl_sql__bind_sort_key(b, &ascending, &keys, err));
    }
    w->n_partition = keys.n_order;
    for (size_t i = 0; i < def.n_order_clause; i++) {
        KL_TRY(kl_sql__bind_sort_key(b, def.order_clause[i]->sort_by, &keys, err));
    }
    w->keys = keys.order;
    w->n_keys = keys.n_order;
    return bind_frame(b, &def, w, err);
}

enum kl_rc kl_sql__bind_named_windows(struct kl_binder *b, struct kl_err *err) {
    struct kl_stage_binder *s = b->stages;
    size_t n = s->select->n_window_clause;
    if (n > KL_RESULTS_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "a query can have at most %d windows", KL_RESULTS_MAX);
    }
    KL_TRY_ALLOC(n == 0 || (s->named = KL_ARENA_ARRAY(b->eb.arena, struct kl_window, n)) != NULL, err);
    s->no_windows = "window definitions";
    for (size_t i = 0; i < n; i++) {
        const PgQuery__WindowDef *def = s->select->window_clause[i]->window_def;
        if (find_window(b, def->name, -1, &(size_t){i}, NULL) == KL_OK) {
            return invalid_window(b, def, "a window with this name is already defined", err);
        }
        KL_TRY(bind_definition(b, *def, i, &s->named[i], err));
    }
    s->no_windows = NULL;
    return KL_OK;
}

/* ---- functions ---- */

/* Binds the integer argument of lag, lead, nth_value or ntile. */
static enum kl_rc bind_distance(
    struct kl_binder *b, const PgQuery__FuncCall *f, const PgQuery__Node *n, struct kl_window *w, struct kl_err *err) {
    struct kl_expr *e;
    KL_TRY(kl_sql__bind_expr(b, n, &e, err));
    if (!kl_expr__is_unknown(e) && !kl_type_is_integer(e->type.id)) {
        return kl_sql__no_signature(b, f, err);
    }
    kl_expr_expect(&b->eb, e, KL_TYPE(INT));
    KL_TRY(kl_expr__coerce(&b->eb, e, KL_TYPE(BIGINT), kl_sql__at(b, f->location), &e, err));
    w->distance = e;
    return KL_OK;
}

/* Binds the arguments (value [, distance [, default]]) of a window function that returns a value from another row. */
static enum kl_rc bind_value(struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_window *w, struct kl_err *err) {
    struct kl_expr *both[2] = {NULL, NULL};
    int at = kl_sql__at(b, f->location);
    KL_TRY(kl_sql__bind_expr(b, f->args[0], both, err));
    if (kl_expr__is_unknown(both[0]) && f->n_args < 3) {
        KL_TRY(kl_expr__coerce(&b->eb, both[0], KL_TYPE(TEXT), at, &both[0], err));
    }
    w->call.type = both[0]->type;
    if (f->n_args > 1) {
        KL_TRY(bind_distance(b, f, f->args[1], w, err));
    }
    if (f->n_args > 2) {
        KL_TRY(kl_sql__bind_expr(b, f->args[2], &both[1], err));
        if (!kl_type_common(both[0]->type, both[1]->type, &w->call.type) && !kl_expr__is_json_param(both[1])) {
            return kl_sql__no_signature(b, f, err);
        }
        KL_TRY(kl_expr__unify(&b->eb, both, 2, "window function argument", at, &w->call.type, err));
    }
    w->call.arg = both[0];
    w->call.second = both[1];
    return KL_OK;
}

/* Identifies the window function or aggregate of a call with OVER, and binds its arguments. */
static enum kl_rc bind_function(
    struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_window *w, struct kl_err *err) {
    const struct kl_window_function *fn = kl_sql__window_function(f);
    if (kl_sql__aggregate_kind(f, &w->call.kind)) {
        return kl_sql__bind_aggregate_parts(b, f, &w->call, err);
    }
    if (fn == NULL) {
        return kl_sql__no_signature(b, f, err);
    }
    if (f->agg_filter != NULL || f->agg_distinct || f->n_agg_order > 0) {
        return kl_fail_at(err, KL_E_UNSUPPORTED, kl_sql__at(b, f->location),
            "DISTINCT, ORDER BY or FILTER with this function is not supported");
    }
    w->kind = fn->kind;
    w->call.type = (struct kl_type){.id = fn->type};
    if (fn->type == KL_T_NULL) {
        return bind_value(b, f, w, err);
    }
    return f->n_args > 0 ? bind_distance(b, f, f->args[0], w, err) : KL_OK;
}

enum kl_rc kl_sql__add_window(
    struct kl_binder *b, const struct kl_window *w, struct kl_expr **ret, struct kl_err *err) {
    struct kl_stage_binder *s = b->stages;
    if (s->n_windows == KL_RESULTS_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "a query can have at most %d window functions", KL_RESULTS_MAX);
    }
    s->windows = kl_sql__grow_list(b->eb.arena, s->windows, s->n_windows, sizeof(*w));
    KL_TRY_ALLOC(s->windows != NULL, err);
    s->windows[s->n_windows] = *w;
    return kl_expr_result(&b->eb, (unsigned)(2 * KL_RESULTS_MAX + s->n_windows++), w->call.type, true, ret, err);
}

enum kl_rc kl_sql__bind_window(
    struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_expr **ret, struct kl_err *err) {
    struct kl_stage_binder *s = b->stages;
    struct kl_window w = {.kind = KL_WINDOW_AGGREGATE};
    size_t index = s->select->n_window_clause;
    s->no_windows = "other window functions";
    if (kl_pg__slice(f->over->name).len > 0) {
        KL_TRY(find_window(b, f->over->name, f->over->location, &index, err));
        w = s->named[index];
    } else {
        KL_TRY(bind_definition(b, *f->over, index, &w, err));
    }
    KL_TRY(bind_function(b, f, &w, err));
    s->no_windows = NULL;
    KL_TRY(kl_sql__add_window(b, &w, ret, err));
    if (w.kind != KL_WINDOW_AGGREGATE && w.call.arg != NULL &&
        (w.call.second == NULL || kl_user_type_same(w.call.arg->domain, w.call.second->domain))) {
        (*ret)->domain = w.call.arg->domain;
    }
    return kl_sql__finish_aggregate(b, &w.call, ret, err);
}
