/* Prints the clauses of a query block that follow WHERE: grouping, window functions, DISTINCT, ORDER BY and LIMIT. */
#include "sql/accelerate/printer.h"
#include "sql/bind/bind_group.h"
#include "sql/exec/stages.h"
#include "sql/expr/key.h"

#define SETS_MAX 64 /* DuckDB allocates a hash table for each grouping set */

static bool is_constant(const struct kl_expr *e) {
    return !(e->flags & (KL_EXPR_ROW | KL_EXPR_QUERY | KL_EXPR_VOLATILE));
}

/* Prints a key for sorting. DuckDB reconstructs a sorted column from its key, which would turn -0 into 0, so a
 * floating-point key must differ from the column. */
static const char *print_key(struct kl_printer *p, struct kl_print_scope *s, const struct kl_expr *e) {
    struct kl_printed value = kl_print__expr(p, s, e); /* a constant is computed too, because it may fail */
    const char *key = is_constant(e) ? "CAST(0 AS INTEGER)" : kl_print__key(p, value);
    return kl_type_is_float(e->type.id) ? kl_print__format(p, "%s + 0", key) : key;
}

static const char *print_order(
    struct kl_printer *p, struct kl_print_scope *s, const struct kl_order_key *keys, size_t n) {
    struct kl_print_list list = {0};
    for (size_t i = 0; i < n; i++) {
        kl_print__append(p, &list, ", ", print_key(p, s, keys[i].expr));
        kl_print__append(
            p, &list, keys[i].descending ? " DESC" : "", keys[i].nulls_first ? " NULLS FIRST" : " NULLS LAST");
    }
    return kl_print__clause(p, "ORDER BY", list.text);
}

static struct kl_print_scope *add_stage(struct kl_print_select *to, struct kl_print_scope *stage) {
    stage->outer = to->last->outer;
    stage->input = to->last;
    return to->last = stage;
}

/* Adds the result of an aggregate or window function to a stage. */
static void add_result(struct kl_printer *p, struct kl_print_scope *s, size_t index, struct kl_printed value) {
    struct kl_expr *e = kl_print__alloc(p, sizeof(*e));
    if (e != NULL) {
        *e = (struct kl_expr){.kind = KL_EXPR_KIND_RESULT, .index = (unsigned)index};
        value.size = 1;
        kl_print__bind(p, s, e, kl_print__column(p, &s->items, value));
    }
}

/* ---- aggregates ---- */

/* Prints a call of a native function with n arguments, at most 2. A decimal result is packed. */
static struct kl_printed print_call(
    struct kl_printer *p, struct kl_slice name, const struct kl_printed *args, size_t n) {
    struct kl_print_inputs in = {0};
    struct kl_expr *inputs[2], *call = NULL;
    for (size_t i = 0; i < n; i++) {
        inputs[i] = kl_print__input(p, &in, args[i]);
    }
    if (p->rc == KL_OK) {
        kl_print__check(p, kl_expr_call(p->planner->eb, name, inputs, n, 0, &call, p->planner->err));
    }
    return kl_print__callback(p, call, &in, call != NULL && call->type.id == KL_T_DECIMAL);
}

/* Prints the sum of packed decimals. DuckDB adds them at the scale of their type, and the result then gets the largest
 * scale that occurred. */
static struct kl_printed print_packed_sum(struct kl_printer *p, struct kl_printed arg, const char *clauses) {
    const char *term = kl_print__rescale(p, arg).sql, *scale = print_call(p, KL_S("scale"), &arg, 1).sql;
    struct kl_printed parts[2] = {{.sql = kl_print__format(p, "sum(%s)%s", term, clauses), .type = arg.type},
        {.sql = kl_print__format(p, "max(%s)%s", scale, clauses), .type = KL_TYPE(INT)}};
    parts[0].type.precision = 38;
    kl_print__grow(p, arg.size);
    return print_call(p, KL_S("round"), parts, 2);
}

/* Prints sum() or avg(). `call` is the text after the function's name, and `clauses` is the end of that text. */
static struct kl_printed print_sum(
    struct kl_printer *p, const struct kl_agg *agg, struct kl_printed arg, const char *call, const char *clauses) {
    struct kl_printed sum = {.sql = kl_print__format(p, "sum%s", call), .type = agg->type};
    const struct kl_printed count = {.sql = kl_print__format(p, "count%s", call), .type = KL_TYPE(BIGINT)};
    if (arg.is_packed && (arg.type.id != KL_T_DECIMAL || arg.type.precision == 0 || agg->distinct)) {
        return kl_print__decline(p);
    }
    if (agg->type.id == KL_T_FLOAT) { /* DuckDB would add FLOAT values in double precision */
        return kl_print__decline(p);
    }
    if (agg->type.id == KL_T_DOUBLE) {
        sum.sql = kl_print__format(p,
            "CASE WHEN NOT isfinite(%s) AND isinf(sum(CASE WHEN isfinite(%s) THEN %s END)%s) "
            "THEN error('value out of range: overflow') ELSE %s END",
            sum.sql, arg.sql, arg.sql, clauses, sum.sql);
        sum.sql = agg->kind == KL_AGG_AVG ? kl_print__format(p, "(%s / %s)", sum.sql, count.sql) : sum.sql;
        return sum;
    }

    sum.type.precision = sum.type.id == KL_T_DECIMAL ? 38 : 0;
    sum.type.scale = arg.type.scale;
    sum.sql = kl_print__cast(p, sum.sql, sum.type);
    sum = arg.is_packed ? print_packed_sum(p, arg, clauses) : sum;
    if (agg->kind == KL_AGG_SUM) {
        return sum;
    }
    struct kl_print_inputs in = {0};
    struct kl_expr *dividend = kl_print__input(p, &in, sum), *divisor = kl_print__input(p, &in, count), *mean = NULL;
    if (p->rc == KL_OK) {
        kl_print__check(p, kl_expr__arith(p->planner->eb, KL_OP_DIV, dividend, divisor, 0, &mean, p->planner->err));
    }
    return kl_print__callback(p, mean, &in, true);
}

/* Prints an aggregate, followed by `over`. Aggregates that collect their whole input are declined, because DuckDB
 * cannot spill their states either. */
static struct kl_printed print_aggregate(
    struct kl_printer *p, struct kl_print_scope *s, const struct kl_agg *agg, const char *over) {
    const char *clauses = over, *name = agg->kind == KL_AGG_MIN || agg->kind == KL_AGG_BOOL_AND ? "min" : "max";
    struct kl_printed arg = agg->arg != NULL ? kl_print__expr(p, s, agg->arg) : (struct kl_printed){.sql = "*"};
    if (agg->filter != NULL) {
        /* DuckDB evaluates the argument even for rows that the filter rejects, where it might fail. */
        const char *filter = kl_print__expr(p, s, agg->filter).sql;
        if (agg->arg != NULL && agg->arg->n_args > 0) {
            arg.sql = kl_print__format(p, "CASE WHEN %s THEN %s END", filter, arg.sql);
        } else {
            clauses = kl_print__format(p, " FILTER (WHERE %s)%s", filter, over);
        }
    }
    const char *call = agg->distinct ? kl_print__format(p, "(DISTINCT %s)%s", kl_print__key(p, arg), clauses)
                                     : kl_print__format(p, "(%s)%s", arg.sql, clauses);
    switch (agg->kind) {
    case KL_AGG_COUNT_STAR:
    case KL_AGG_COUNT:
        return (struct kl_printed){.sql = kl_print__format(p, "count%s", call), .type = agg->type};
    case KL_AGG_SUM:
    case KL_AGG_AVG:
        return print_sum(p, agg, arg, call, clauses);
    case KL_AGG_MIN:
    case KL_AGG_MAX:
    case KL_AGG_BOOL_AND:
    case KL_AGG_BOOL_OR:
        arg.sql = kl_print__are_comparable(arg, arg)
                      ? kl_print__format(p, "%s%s", name, call)
                      : kl_print__format(p, "arg_%s(%s, %s)%s", name, arg.sql, kl_print__key(p, arg), clauses);
        return arg;
    case KL_AGG_BIT_AND:
        arg.sql = kl_print__format(p, "bit_and%s", call);
        return arg;
    case KL_AGG_BIT_OR:
        arg.sql = kl_print__format(p, "bit_or%s", call);
        return arg;
    case KL_AGG_BIT_XOR:
        arg.sql = kl_print__format(p, "bit_xor%s", call);
        return arg;
    case KL_AGG_ANY_VALUE:
        if (agg->n_order == 1 && agg->filter == NULL && kl_expr_is_key(agg->order->expr) &&
            kl_sql__same_expr(agg->order->expr->args[0], agg->arg)) { /* min or max of a type that has keys */
            arg.sql = kl_print__format(p, "arg_%s(%s, %s)%s", agg->order->descending ? "max" : "min", arg.sql,
                print_key(p, s, agg->order->expr), clauses);
            return arg;
        }
        arg.sql = kl_print__format(p, "any_value(%s)%s", arg.sql, clauses);
        return agg->n_order == 0 ? arg : kl_print__decline(p);
    default:
        return kl_print__decline(p);
    }
}

/* Makes a stage group its input. The count makes it an aggregate query even if it has neither keys nor aggregates. */
static void print_groups(struct kl_printer *p, struct kl_print_scope *s, const struct kl_grouping *g) {
    s->groups = true;
    kl_print__column(p, &s->items, (struct kl_printed){.sql = "count(*)"});
    for (size_t i = 0; i < g->n_keys; i++) {
        struct kl_printed key = {.sql = "0", .type = KL_TYPE(INT)};
        if (!is_constant(g->keys[i])) {
            key = kl_print__expr(p, s->input, g->keys[i]);
        }
        key.sql = kl_print__key(p, key);
        key = kl_print__column(p, &s->items, key);
        kl_print__append(p, &s->keys, ", ", key.sql);
        if (kl_print__are_comparable(key, key)) {
            kl_print__bind(p, s, g->keys[i], key);
        }
    }
}

/* Makes a stage group its input by grouping sets, and stores the text of each key in `keys`. */
static void print_sets(struct kl_printer *p, struct kl_print_scope *s, const struct kl_grouping *g, const char **keys) {
    struct kl_print_list sets = {0};
    /* DuckDB merges keys that have the same text. */
    bool is_exact = g->n_keys > 0 && g->n_sets <= SETS_MAX;
    s->groups = true;
    kl_print__column(p, &s->items, (struct kl_printed){.sql = "count(*)"});
    for (size_t i = 0; i < g->n_keys; i++) {
        keys[i] = print_key(p, s->input, g->keys[i]);
        is_exact &= !is_constant(g->keys[i]);
        for (size_t k = 0; k < i && p->rc == KL_OK; k++) {
            is_exact &= strcmp(keys[k], keys[i]) != 0;
        }
    }
    for (size_t set = 0; is_exact && set < g->n_sets; set++) {
        struct kl_print_list members = {0};
        for (size_t i = 0; i < g->n_keys; i++) {
            if (g->sets[set] >> i & 1) {
                kl_print__append(p, &members, ", ", keys[i]);
                p->size += g->keys[i]->size;
            }
        }
        kl_print__append(p, &sets, ", ", kl_print__format(p, "(%s)", kl_print__clause(p, "", members.text)));
    }
    kl_print__append(
        p, &s->keys, "", is_exact ? kl_print__format(p, "GROUPING SETS (%s)", sets.text) : kl_print__decline(p).sql);
}

/* Prints a KL_AGG_KEY or KL_AGG_GROUPING. `key` is the text of the key, or NULL without grouping sets. */
static struct kl_printed print_key_property(
    struct kl_printer *p, struct kl_print_scope *s, const struct kl_agg *agg, const char *key) {
    const char *omitted = key != NULL ? kl_print__format(p, "GROUPING(%s)", key) : "0";
    if (agg->kind == KL_AGG_GROUPING) {
        return (struct kl_printed){.sql = kl_print__cast(p, omitted, agg->type), .type = agg->type};
    }
    struct kl_printed value = kl_print__expr(p, s, agg->arg);
    value.sql = kl_print__format(p, "CASE WHEN %s = 0 THEN first(%s) END", omitted, value.sql);
    return value;
}

/* ---- windows ---- */

static const char *print_bound(struct kl_printer *p, struct kl_frame_bound b, const char *unbounded) {
    switch (b.kind) {
    case KL_FRAME_UNBOUNDED:
        return unbounded;
    case KL_FRAME_CURRENT:
        return "CURRENT ROW";
    case KL_FRAME_PRECEDING:
    case KL_FRAME_FOLLOWING:
        return kl_print__format(
            p, "%s %s", kl_print__count(p, b.offset, 0), b.kind == KL_FRAME_PRECEDING ? "PRECEDING" : "FOLLOWING");
    }
    KL_UNREACHABLE();
}

static const char *print_over(struct kl_printer *p, struct kl_print_scope *s, const struct kl_window *w) {
    struct kl_print_list partition = {0};
    bool has_offset = w->start.offset != NULL || w->end.offset != NULL;
    if ((has_offset && w->unit != KL_FRAME_ROWS) || w->exclude != KL_EXCLUDE_NONE || w->call.distinct) {
        return kl_print__decline(p).sql;
    }
    for (size_t i = 0; i < w->n_partition; i++) {
        kl_print__append(p, &partition, ", ", print_key(p, s, w->keys[i].expr));
    }
    return kl_print__format(p, " OVER (%s%s %s BETWEEN %s AND %s)", kl_print__clause(p, "PARTITION BY", partition.text),
        print_order(p, s, w->keys + w->n_partition, w->n_keys - w->n_partition),
        w->unit == KL_FRAME_ROWS ? "ROWS" : "RANGE", print_bound(p, w->start, "UNBOUNDED PRECEDING"),
        print_bound(p, w->end, "UNBOUNDED FOLLOWING"));
}

/* Prints a call of a window function or aggregate with its OVER clause. */
static struct kl_printed print_window(struct kl_printer *p, struct kl_print_scope *s, const struct kl_window *w) {
    static const char *const names[] = {[KL_WINDOW_ROW_NUMBER] = "row_number",
        [KL_WINDOW_RANK] = "rank",
        [KL_WINDOW_DENSE_RANK] = "dense_rank",
        [KL_WINDOW_PERCENT_RANK] = "percent_rank",
        [KL_WINDOW_CUME_DIST] = "cume_dist",
        [KL_WINDOW_NTILE] = "ntile",
        [KL_WINDOW_LAG] = "lag",
        [KL_WINDOW_LEAD] = "lead",
        [KL_WINDOW_FIRST_VALUE] = "first_value",
        [KL_WINDOW_LAST_VALUE] = "last_value",
        [KL_WINDOW_NTH_VALUE] = "nth_value"};
    const char *over = print_over(p, s, w);
    struct kl_printed value = {.type = w->call.type}, otherwise = {0};
    struct kl_print_list args = {0};
    if (w->kind == KL_WINDOW_AGGREGATE) {
        return print_aggregate(p, s, &w->call, over);
    }

    if (w->call.arg != NULL) {
        value = kl_print__expr(p, s, w->call.arg);
        if (w->call.second != NULL) {
            otherwise = kl_print__expr(p, s, w->call.second);
            /* DuckDB casts the default to the type of the value, whose precision may be too small. */
            value = otherwise.is_packed || value.type.id == KL_T_DECIMAL ? kl_print__pack(p, value) : value;
            otherwise = value.is_packed ? kl_print__pack(p, otherwise) : otherwise;
        }
        kl_print__append(p, &args, ", ", value.sql);
    }
    if (w->distance != NULL) {
        kl_print__append(p, &args, ", ", kl_print__count(p, w->distance, 1));
    }
    value.sql = kl_print__format(p, "%s(%s%s)%s", names[w->kind], kl_print__clause(p, "", args.text),
        kl_print__clause(p, ",", otherwise.sql), over);
    value.sql = w->kind == KL_WINDOW_NTILE ? kl_print__cast(p, value.sql, value.type) : value.sql;
    return value;
}

/* Makes a stage return the first row of each DISTINCT ON group, in the order of the query. */
static void print_first_rows(struct kl_printer *p, struct kl_print_scope *s, const struct kl_select *sel) {
    const struct kl_grouping *g = &sel->stages->distinct;
    struct kl_print_list partition = {0};
    for (size_t i = 0; i < g->n_keys; i++) {
        kl_print__append(p, &partition, ", ", print_key(p, s->input, g->keys[i]));
    }
    const struct kl_printed number = {.sql = kl_print__format(p, "*, row_number() OVER (PARTITION BY %s%s)",
                                          partition.text, print_order(p, s->input, sel->order, sel->n_order))};
    s->filter = kl_print__format(p, "%s = 1", kl_print__column(p, &s->items, number).sql);
}

/* ---- the whole SELECT ---- */

void kl_print__stages(struct kl_printer *p, const struct kl_select *sel, struct kl_print_select *to) {
    static const struct kl_stages none;
    const struct kl_stages *stages = sel->stages != NULL ? sel->stages : &none;
    to->last = &to->from;
    if (stages->groups.n_sets > 0) { /* DuckDB does not remove unused columns from the input of grouping sets. */
        add_stage(to, &to->used)->projects = true;
        kl_print__append(p, &to->used.items, "", "1");
    }
    if (stages->grouped || sel->n_aggs > 0) {
        struct kl_print_scope *s = add_stage(to, &to->groups);
        const char *keys[64] = {0};
        bool has_sets = stages->groups.n_sets > 0;
        if (has_sets) {
            print_sets(p, s, &stages->groups, keys);
        } else {
            print_groups(p, s, &stages->groups);
        }
        for (size_t i = 0; i < sel->n_aggs; i++) {
            const struct kl_agg *agg = &sel->aggs[i];
            add_result(p, s, i,
                agg->kind == KL_AGG_KEY || agg->kind == KL_AGG_GROUPING
                    ? print_key_property(p, s->input, agg, has_sets ? keys[agg->key] : NULL)
                    : print_aggregate(p, s->input, agg, ""));
        }
        s->filter = stages->having != NULL ? kl_print__filter(p, s, stages->having) : NULL;
    }

    if (stages->n_windows > 0) {
        struct kl_print_scope *s = add_stage(to, &to->windows);
        kl_print__append(p, &s->items, ", ", "*");
        for (size_t i = 0; i < stages->n_windows; i++) {
            add_result(p, s, stages->windows[i].result, print_window(p, s->input, &stages->windows[i]));
        }
    }

    if (sel->stages != NULL && stages->distinct.n_keys > 0) {
        if (stages->distinct.n_order < sel->n_order) {
            print_first_rows(p, add_stage(to, &to->distinct), sel);
        } else {
            print_groups(p, add_stage(to, &to->distinct), &stages->distinct);
        }
    }

    to->ending = kl_print__format(p, "%s%s%s", print_order(p, to->last, sel->order, sel->n_order),
        kl_print__clause(p, "LIMIT", sel->limit != NULL ? kl_print__count(p, sel->limit, 0) : NULL),
        kl_print__clause(p, "OFFSET", sel->offset != NULL ? kl_print__count(p, sel->offset, 0) : NULL));
}

/* Returns the FROM and WHERE clauses that read the rows of a stage. They are assembled last, because kl_print__find
 * adds columns to earlier stages. */
static const char *print_rows(struct kl_printer *p, const struct kl_print_scope *s) {
    const char *from = s->items.text;
    if (s->input != NULL) {
        from = kl_print__format(
            p, "(SELECT %s%s%s)", from, print_rows(p, s->input), kl_print__clause(p, "GROUP BY", s->keys.text));
    }
    return kl_print__format(p, " FROM %s%s", from, kl_print__clause(p, "WHERE", s->filter));
}

const char *kl_print__select(struct kl_printer *p, const struct kl_print_select *select, const char *list) {
    return kl_print__format(
        p, "(SELECT %s%s%s)", list != NULL ? list : "1", print_rows(p, select->last), select->ending);
}
