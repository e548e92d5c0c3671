/* Binds calls of aggregates and window functions. Each call becomes a node that reads an entry of ev->results, and
 * identical aggregate calls share one entry. A form that is invalid, or that only DuckDB supports, fails with
 * KL_E_UNSUPPORTED. */
#include "sql/bind/bind_rows.h"
#include "sql/bind/bind_enum.h"
#include "sql/bind/bind_group.h"

static enum kl_rc unsupported_call(struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_err *err) {
    return kl_fail_at(
        err, KL_E_UNSUPPORTED, kl_sql__at(b, f->location), "this form of function call is not supported here");
}

/* ---- expression equality ---- */

/* Returns true if two nodes of the same kind have the same attributes. Their arguments are not compared. */
static bool same_node(const struct kl_expr *a, const struct kl_expr *b) {
    switch (a->kind) {
    case KL_EXPR_KIND_CONST:
        return kl_val_same(&a->value, &b->value);
    case KL_EXPR_KIND_PARAM:
    case KL_EXPR_KIND_SLOT:
    case KL_EXPR_KIND_RESULT:
    case KL_EXPR_KIND_OUTER_PARAM:
    case KL_EXPR_KIND_SUBQUERY:
        return a->index == b->index;
    case KL_EXPR_KIND_CALL:
        return a->func == b->func;
    case KL_EXPR_KIND_QUERY:
        return a->query == b->query;
    default:
        return a->op == b->op && a->negate == b->negate && a->fold == b->fold && a->has_operand == b->has_operand &&
               a->has_else == b->has_else;
    }
}

bool kl_sql__same_expr(const struct kl_expr *a, const struct kl_expr *b) {
    if (a == b || a == NULL || b == NULL) {
        return a == b;
    }
    bool same = a->kind == b->kind && a->eval == b->eval && a->n_args == b->n_args && a->type.id == b->type.id &&
                a->type.precision == b->type.precision && a->type.scale == b->type.scale &&
                a->type.dim == b->type.dim && (a->type.id != KL_T_ARRAY || a->type.pg == b->type.pg) &&
                !kl_expr_volatile(a) && same_node(a, b);
    for (uint32_t i = 0; same && i < a->n_args; i++) {
        same = kl_sql__same_expr(a->args[i], b->args[i]);
    }
    return same;
}

bool kl_sql__same_order(const struct kl_order_key *a, const struct kl_order_key *b, size_t n) {
    size_t i = 0;
    while (i < n && kl_sql__same_expr(a[i].expr, b[i].expr) && a[i].descending == b[i].descending &&
           a[i].nulls_first == b[i].nulls_first) {
        i++;
    }
    return i == n;
}

/* ---- aggregates ---- */

bool kl_sql__aggregate_kind(const PgQuery__FuncCall *f, enum kl_agg_kind *ret) {
    static const struct {
        const char *name;
        enum kl_agg_kind kind;
    } known[] = {{"count", KL_AGG_COUNT}, {"sum", KL_AGG_SUM}, {"min", KL_AGG_MIN}, {"max", KL_AGG_MAX},
        {"avg", KL_AGG_AVG}, {"bool_and", KL_AGG_BOOL_AND}, {"every", KL_AGG_BOOL_AND}, {"bool_or", KL_AGG_BOOL_OR},
        {"percentile_cont", KL_AGG_PERCENTILE_CONT}, {"percentile_disc", KL_AGG_PERCENTILE_DISC},
        {"string_agg", KL_AGG_STRING}, {"array_agg", KL_AGG_ARRAY}, {"json_agg", KL_AGG_JSON},
        {"jsonb_agg", KL_AGG_JSON}, {"json_object_agg", KL_AGG_JSON_OBJECT}, {"jsonb_object_agg", KL_AGG_JSON_OBJECT}};
    struct kl_slice name = kl_sql__func_name(f);
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (kl_slice_eq_str(name, known[i].name)) {
            *ret = f->agg_star ? KL_AGG_COUNT_STAR : known[i].kind;
            return !f->agg_star || known[i].kind == KL_AGG_COUNT;
        }
    }
    return false;
}

static bool is_aggregate(const PgQuery__Node *n) {
    enum kl_agg_kind kind;
    const PgQuery__FuncCall *f = n->node_case == PG_QUERY__NODE__NODE_FUNC_CALL ? n->func_call : NULL;
    return f && !f->over && kl_sql__aggregate_kind(f, &kind);
}

bool kl_sql__has_aggregate(const PgQuery__Node *n) { return kl_pg__any(n, is_aggregate); }

/* Returns false for encrypted values and embeddings, which the native executor cannot sort or compare. */
static bool is_comparable(const struct kl_expr *e) {
    return e->type.id != KL_T_EMBEDDING && e->type.id != KL_T_ENCRYPTED;
}

/* Binds an ORDER BY item inside an aggregate call or a window. There it is always an expression, never the position or
 * name of an output column. */
static enum kl_rc bind_sort_key(struct kl_binder *b, const PgQuery__FuncCall *f, const PgQuery__SortBy *sort,
    struct kl_order_key *ret, struct kl_err *err) {
    const struct kl_enum_scope enums = kl_sql__enum_scope(b);
    const PgQuery__Node *n = sort->node;
    struct kl_expr *e;
    if (sort->sortby_dir == PG_QUERY__SORT_BY_DIR__SORTBY_USING) {
        return unsupported_call(b, f, err);
    }
    KL_TRY(kl_sql__enum_sort_key(&enums, NULL, &n, err));
    KL_TRY(kl_sql__bind_expr(b, n, &e, err));
    ret->expr = e;
    kl_sql__order_direction(sort, &ret->descending, &ret->nulls_first);
    return is_comparable(e) ? KL_OK : unsupported_call(b, f, err);
}

/* Binds the ORDER BY inside an aggregate call. With DISTINCT and no ORDER BY, string, array and JSON aggregates sort by
 * their argument, as in PostgreSQL. */
static enum kl_rc bind_inner_order(
    struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_agg *agg, struct kl_err *err) {
    struct kl_order_key *keys = KL_ARENA_ARRAY(b->eb.arena, struct kl_order_key, f->n_agg_order + 1);
    if (keys == NULL) {
        return kl_sql__no_memory(err);
    }
    keys[0].expr = agg->arg;
    for (size_t i = 0; i < f->n_agg_order; i++) {
        KL_TRY(bind_sort_key(b, f, f->agg_order[i]->sort_by, &keys[i], err));
        if (agg->distinct && !kl_sql__same_expr(keys[i].expr, agg->arg)) {
            return unsupported_call(b, f, err);
        }
    }
    agg->order = keys;
    agg->n_order = agg->kind < KL_AGG_STRING ? 0 : KL_MAX(f->n_agg_order, (size_t)agg->distinct);
    return KL_OK;
}

/* Binds the one or two arguments of an aggregate call, and checks that the native executor supports their types. */
static enum kl_rc bind_arguments(
    struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_agg *agg, struct kl_err *err) {
    size_t n = agg->kind == KL_AGG_STRING || agg->kind == KL_AGG_JSON_OBJECT ? 2 : 1;
    int at = kl_sql__at(b, f->location);
    struct kl_expr *args[2] = {NULL, NULL};
    if (f->n_args != n) {
        if (agg->kind > KL_AGG_AVG || f->over) {
            return unsupported_call(b, f, err);
        }
        return kl_fail_at(err, KL_E_INVALID_SQL, at, "aggregate %.*s takes one argument", KL_FMT(kl_sql__func_name(f)));
    }
    for (size_t i = 0; i < n; i++) {
        if (!f->over && kl_sql__has_aggregate(f->args[i])) {
            return kl_fail_state_at(err, KL_E_INVALID_SQL, KL_STATE_GROUPING_ERROR,
                kl_sql__at(b, kl_pg__leftmost(f->args[i])), "aggregate function calls cannot be nested");
        }
        bool as_json = i + 1 == n && (agg->kind >= KL_AGG_JSON || (agg->kind == KL_AGG_COUNT && !agg->distinct));
        if (!as_json && (agg->kind == KL_AGG_COUNT || agg->kind == KL_AGG_ARRAY) &&
            kl_sql__is_row_value(b, f->args[i])) {
            KL_TRY(kl_sql__bind_as_json(b, f->args[i], &args[i], err));
        } else if (!as_json) {
            KL_TRY(kl_sql__bind_expr(b, f->args[i], &args[i], err));
        } else if (agg->kind == KL_AGG_COUNT) {
            KL_TRY(kl_sql__bind_counted(b, f->args[i], &args[i], err));
        } else {
            KL_TRY(kl_sql__bind_as_json(b, f->args[i], &args[i], err));
        }
        bool needs_order = agg->distinct || (!as_json && agg->kind > KL_AGG_AVG);
        if (needs_order && !is_comparable(args[i])) {
            return unsupported_call(b, f, err);
        }
        if (agg->kind >= KL_AGG_STRING && kl_expr__is_unknown(args[i])) {
            KL_TRY(kl_expr__coerce(&b->eb, args[i], KL_TYPE(TEXT), at, &args[i], err));
        }
    }
    if (agg->kind == KL_AGG_JSON_OBJECT) {
        KL_TRY(kl_expr_cast(&b->eb, args[0], KL_TYPE(TEXT), at, &args[0], err));
    }
    agg->arg = args[0];
    agg->second = args[1];
    bool separates = agg->kind != KL_AGG_STRING || args[1]->type.id == KL_T_TEXT;
    return separates && !(agg->distinct && n == 2 && args[1]->flags & KL_EXPR_ROW) ? KL_OK
                                                                                   : unsupported_call(b, f, err);
}

/* Determines the result type of an aggregate from its kind and the type of its argument. */
static enum kl_rc bind_type(struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_agg *agg, struct kl_err *err) {
    enum kl_rc rc = kl_agg_type(agg->kind, agg->arg ? agg->arg->type : KL_TYPE(NULL), &agg->type, err);
    if (rc != KL_OK && agg->kind > KL_AGG_AVG) {
        kl_err_clear(err);
        return unsupported_call(b, f, err);
    }
    if (rc != KL_OK && err) {
        err->position = kl_sql__at(b, f->location);
    }
    if (agg->type.pg == KL_PG_VARCHAR || agg->type.pg == KL_PG_NUMERIC) {
        /* As in PostgreSQL, a varchar result becomes text and a numeric result loses its type modifier. */
        agg->type.pg = KL_PG_DEFAULT;
        agg->type.dim = 0;
    }
    agg->type = agg->kind >= KL_AGG_JSON ? kl_func__json_type(kl_sql__func_name(f).ptr) : agg->type;
    return rc;
}

static bool is_percentile(enum kl_agg_kind kind) {
    return kind == KL_AGG_PERCENTILE_CONT || kind == KL_AGG_PERCENTILE_DISC;
}

/* Binds the arguments of a percentile aggregate, which has the form (fraction) WITHIN GROUP (ORDER BY value). */
static enum kl_rc bind_percentile(
    struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_agg *agg, struct kl_err *err) {
    const struct kl_enum_scope enums = kl_sql__enum_scope(b);
    struct kl_order_key *key = KL_ARENA_NEW(b->eb.arena, struct kl_order_key);
    struct kl_expr *fraction, *value;
    if (key == NULL) {
        return kl_sql__no_memory(err);
    }
    if (f->n_args != 1 || f->n_agg_order != 1 || f->over) {
        return unsupported_call(b, f, err);
    }
    KL_TRY(kl_sql__bind_expr(b, f->args[0], &fraction, err));
    KL_TRY(bind_sort_key(b, f, f->agg_order[0]->sort_by, key, err));
    value = (struct kl_expr *)key->expr;
    bool is_cont = agg->kind == KL_AGG_PERCENTILE_CONT;
    bool fits = (kl_type_is_number(fraction->type.id) || kl_expr__is_unknown(fraction)) &&
                !(fraction->flags & (KL_EXPR_ROW | KL_EXPR_VOLATILE)) && !kl_expr__is_unknown(value) &&
                kl_sql__enum_of(&enums, f->agg_order[0]->sort_by->node) == NULL &&
                (!is_cont || kl_type_is_number(value->type.id));
    if (!fits) {
        return unsupported_call(b, f, err);
    }
    kl_expr_expect(&b->eb, fraction, KL_TYPE(DOUBLE));
    KL_TRY(kl_expr_cast(&b->eb, fraction, KL_TYPE(DOUBLE), 0, &fraction, err));
    if (is_cont) {
        KL_TRY(kl_expr_cast(&b->eb, value, KL_TYPE(DOUBLE), 0, &value, err));
    }
    agg->arg = key->expr = value;
    agg->second = fraction;
    agg->order = key;
    agg->n_order = 1;
    return KL_OK;
}

/* Binds the arguments, FILTER and ORDER BY of an aggregate call, and sets its type. FILTER and ORDER BY are skipped
 * during type inference. */
static enum kl_rc bind_parts(struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_agg *agg, struct kl_err *err) {
    agg->distinct = f->agg_distinct && !b->column_type;
    if ((f->agg_within_group != 0) != is_percentile(agg->kind)) {
        return unsupported_call(b, f, err);
    }
    if (f->agg_within_group) {
        KL_TRY(bind_percentile(b, f, agg, err));
    } else if (agg->kind != KL_AGG_COUNT_STAR) {
        KL_TRY(bind_arguments(b, f, agg, err));
    }
    if (f->agg_filter && !b->column_type) {
        struct kl_expr *filter;
        KL_TRY(kl_sql__bind_condition(b, f->agg_filter, "FILTER", &filter, err));
        agg->filter = filter;
    }
    bool has_order = (agg->distinct || f->n_agg_order > 0) && !f->agg_within_group;
    if (has_order && !b->column_type) {
        KL_TRY(bind_inner_order(b, f, agg, err));
    }
    return bind_type(b, f, agg, err);
}

static bool same_aggregate(const struct kl_agg *a, const struct kl_agg *b) {
    return a->kind == b->kind && a->distinct == b->distinct && kl_sql__same_expr(a->arg, b->arg) &&
           kl_sql__same_expr(a->second, b->second) && kl_sql__same_expr(a->filter, b->filter) &&
           a->n_order == b->n_order && kl_sql__same_order(a->order, b->order, a->n_order);
}

/* Returns the list with space for one more item, or NULL if out of memory. The capacity doubles whenever the length is
 * a power of two. */
static void *grow_list(struct kl_arena *arena, void *list, size_t n, size_t size) {
    void *grown = n & (n - 1) ? list : kl_arena_calloc(arena, 2 * n + 1, size);
    return grown != NULL && grown != list && n > 0 ? memcpy(grown, list, n * size) : grown;
}

enum kl_rc kl_sql__bind_aggregate(
    struct kl_binder *b, const PgQuery__FuncCall *f, enum kl_agg_kind kind, struct kl_expr **ret, struct kl_err *err) {
    struct kl_agg agg = {.kind = kind};
    struct kl_stage_binder *stages = b->stages, inside = {.no_aggregates = true, .no_windows = true};
    bool collects = b->collect_aggs;
    int at = kl_sql__at(b, f->location);
    if (stages != NULL ? stages->no_aggregates : !collects) {
        if (stages != NULL) {
            return unsupported_call(b, f, err);
        }
        return kl_fail_state_at(err, KL_E_INVALID_SQL, KL_STATE_GROUPING_ERROR, at,
            "aggregate functions are not allowed in %s", b->no_columns ? b->no_columns : "WHERE");
    }
    b->collect_aggs = false;
    b->stages = &inside;
    enum kl_rc rc = bind_parts(b, f, &agg, err);
    b->collect_aggs = collects;
    b->stages = stages;
    KL_TRY(rc);
    size_t i = 0;
    while (i < b->n_aggs && !same_aggregate(&b->aggs[i], &agg)) {
        i++;
    }
    if (i == KL_RESULTS_MAX) {
        return kl_fail_at(err, KL_E_UNSUPPORTED, at, "too many aggregate functions in one query");
    }
    if (i == b->n_aggs) {
        b->aggs = grow_list(b->eb.arena, b->aggs, b->n_aggs, sizeof(agg));
        if (b->aggs == NULL) {
            return kl_sql__no_memory(err);
        }
        b->aggs[b->n_aggs++] = agg;
    }
    return kl_expr_result(&b->eb, (unsigned)i, agg.type, kind > KL_AGG_COUNT, ret, err);
}

/* ---- window functions ---- */

/* Returns the window with this name in the WINDOW clause, or NULL if there is none or it is based on another window. */
static const PgQuery__WindowDef *named_window(const PgQuery__SelectStmt *s, const char *name) {
    for (size_t i = 0; i < s->n_window_clause; i++) {
        const PgQuery__WindowDef *w = s->window_clause[i]->window_def;
        if (strcmp(w->name, name) == 0 && kl_pg__slice(w->refname).len == 0) {
            return w;
        }
    }
    return NULL;
}

static bool frame_rows(const PgQuery__Node *offset, bool preceding, struct kl_frame_bound *ret) {
    int64_t rows = kl_pg__is_integer(offset) ? offset->a_const->ival->ival : -1;
    *ret = (struct kl_frame_bound){KL_FRAME_ROWS, preceding ? -rows : rows};
    return rows >= 0;
}

/* Binds the frame of a window. Returns false unless it is a ROWS frame with constant offsets, or a RANGE or GROUPS
 * frame without offsets. EXCLUDE is not supported. */
static bool bind_frame(const PgQuery__WindowDef *def, struct kl_window *w) {
    int f = def->frame_options;
    bool rows = f & KL_PG_FRAME_ROWS, ok = f < KL_PG_FRAME_EXCLUDE_CURRENT;
    const struct kl_frame_bound current = {.kind = rows ? KL_FRAME_ROWS : KL_FRAME_PEERS};
    if (f & (KL_PG_FRAME_START_PRECEDING | KL_PG_FRAME_START_FOLLOWING)) {
        ok = ok && rows && frame_rows(def->start_offset, f & KL_PG_FRAME_START_PRECEDING, &w->start);
    } else if (f & KL_PG_FRAME_START_CURRENT) {
        w->start = current;
    }
    if (f & (KL_PG_FRAME_END_PRECEDING | KL_PG_FRAME_END_FOLLOWING)) {
        ok = ok && rows && frame_rows(def->end_offset, f & KL_PG_FRAME_END_PRECEDING, &w->end);
    } else if (!(f & KL_PG_FRAME_END_UNBOUNDED_FOLLOWING)) {
        w->end = current;
    }
    return ok && !(f & KL_PG_FRAME_GROUPS && def->n_order_clause == 0);
}

/* Binds the OVER clause of a call: its frame, and its PARTITION BY and ORDER BY keys as one list. */
static enum kl_rc bind_over(struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_window *w, struct kl_err *err) {
    bool named = kl_pg__slice(f->over->name).len > 0;
    const PgQuery__WindowDef *def = named ? named_window(b->stages->select, f->over->name) : f->over;
    if (def == NULL || kl_pg__slice(def->refname).len > 0 || !bind_frame(def, w)) {
        return unsupported_call(b, f, err);
    }
    w->n_partition = def->n_partition_clause;
    w->n_keys = w->n_partition + def->n_order_clause;
    struct kl_order_key *keys = KL_ARENA_ARRAY(b->eb.arena, struct kl_order_key, w->n_keys + 1);
    if (keys == NULL) {
        return kl_sql__no_memory(err);
    }
    for (size_t i = 0; i < w->n_keys; i++) {
        PgQuery__SortBy ascending = PG_QUERY__SORT_BY__INIT;
        ascending.node = i < w->n_partition ? def->partition_clause[i] : NULL;
        ascending.sortby_nulls = PG_QUERY__SORT_BY_NULLS__SORTBY_NULLS_DEFAULT;
        KL_TRY(bind_sort_key(
            b, f, ascending.node ? &ascending : def->order_clause[i - w->n_partition]->sort_by, &keys[i], err));
    }
    w->keys = keys;
    return KL_OK;
}

/* Binds the integer argument of lag, lead, nth_value or ntile. The argument may depend on the row only for lag and
 * lead. */
static enum kl_rc bind_distance(
    struct kl_binder *b, const PgQuery__FuncCall *f, const PgQuery__Node *n, struct kl_window *w, struct kl_err *err) {
    struct kl_expr *e;
    KL_TRY(kl_sql__bind_expr(b, n, &e, err));
    bool may_vary = w->kind == KL_WINDOW_LAG || w->kind == KL_WINDOW_LEAD;
    bool fits = (kl_expr__is_unknown(e) || kl_type_is_integer(e->type.id)) && (may_vary || !(e->flags & KL_EXPR_ROW));
    if (!fits) {
        return unsupported_call(b, f, err);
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
    KL_TRY(kl_sql__bind_expr(b, f->args[0], &both[0], err));
    if (!is_comparable(both[0]) || kl_expr__is_unknown(both[0])) {
        return unsupported_call(b, f, err);
    }
    w->call.type = both[0]->type;
    if (f->n_args > 1) {
        KL_TRY(bind_distance(b, f, f->args[1], w, err));
    }
    if (f->n_args > 2) {
        KL_TRY(kl_sql__bind_expr(b, f->args[2], &both[1], err));
        if (kl_expr__unify(&b->eb, both, 2, "COALESCE", at, &w->call.type, NULL) != KL_OK) {
            return unsupported_call(b, f, err);
        }
    }
    w->call.arg = both[0];
    w->call.second = both[1];
    return KL_OK;
}

/* Identifies the window function or aggregate of a call with OVER, and binds its arguments. */
static enum kl_rc bind_function(
    struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_window *w, struct kl_err *err) {
    static const struct {
        const char *name;
        enum kl_window_kind kind;
        size_t least_args, most_args;
        uint8_t type; /* result type; KL_T_NULL means the type of the first argument */
    } known[] = {
        {"row_number", KL_WINDOW_ROW_NUMBER, 0, 0, KL_T_BIGINT},
        {"rank", KL_WINDOW_RANK, 0, 0, KL_T_BIGINT},
        {"dense_rank", KL_WINDOW_DENSE_RANK, 0, 0, KL_T_BIGINT},
        {"percent_rank", KL_WINDOW_PERCENT_RANK, 0, 0, KL_T_DOUBLE},
        {"cume_dist", KL_WINDOW_CUME_DIST, 0, 0, KL_T_DOUBLE},
        {"ntile", KL_WINDOW_NTILE, 1, 1, KL_T_INT},
        {"lag", KL_WINDOW_LAG, 1, 3, KL_T_NULL},
        {"lead", KL_WINDOW_LEAD, 1, 3, KL_T_NULL},
        {"first_value", KL_WINDOW_FIRST_VALUE, 1, 1, KL_T_NULL},
        {"last_value", KL_WINDOW_LAST_VALUE, 1, 1, KL_T_NULL},
        {"nth_value", KL_WINDOW_NTH_VALUE, 2, 2, KL_T_NULL},
    };
    if (kl_sql__aggregate_kind(f, &w->call.kind)) {
        return w->call.kind < KL_AGG_STRING ? bind_parts(b, f, &w->call, err) : unsupported_call(b, f, err);
    }
    for (size_t i = 0; i < KL_LEN(known) && !f->agg_filter && !f->agg_star; i++) {
        if (kl_slice_eq_str(kl_sql__func_name(f), known[i].name) && f->n_args <= known[i].most_args &&
            f->n_args >= known[i].least_args) {
            w->kind = known[i].kind;
            w->call.type = (struct kl_type){.id = known[i].type};
            if (known[i].type == KL_T_NULL) {
                return bind_value(b, f, w, err);
            }
            return f->n_args > 0 ? bind_distance(b, f, f->args[0], w, err) : KL_OK;
        }
    }
    return unsupported_call(b, f, err);
}

enum kl_rc kl_sql__bind_window(
    struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_expr **ret, struct kl_err *err) {
    struct kl_stage_binder *s = b->stages;
    struct kl_window w = {.kind = KL_WINDOW_AGGREGATE};
    if (s == NULL || s->no_windows || s->n_windows == KL_RESULTS_MAX || f->agg_distinct || f->n_agg_order > 0) {
        return unsupported_call(b, f, err);
    }
    s->no_windows = true;
    KL_TRY(bind_function(b, f, &w, err));
    KL_TRY(bind_over(b, f, &w, err));
    s->no_windows = false;
    s->windows = grow_list(b->eb.arena, s->windows, s->n_windows, sizeof(w));
    if (s->windows == NULL) {
        return kl_sql__no_memory(err);
    }
    s->windows[s->n_windows] = w;
    return kl_expr_result(&b->eb, (unsigned)(2 * KL_RESULTS_MAX + s->n_windows++), w.call.type, true, ret, err);
}
