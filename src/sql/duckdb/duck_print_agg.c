/* Aggregates and window functions whose result differs from that of DuckDB's. */
#include "sql/duckdb/duck_print_internal.h"

/* Summed part by part. */
static enum kl_rc sum_intervals(struct kl_dp *p, PgQuery__FuncCall *f) {
    static const char *const parts[] = {":months", ":days", ":us"};
    if (f->agg_distinct) {
        return kl_dp__refuse(p, f->location, "sum(DISTINCT interval)");
    }
    char name[96];
    for (size_t i = 0; i < kl_func__count; i++) {
        if (strcmp(kl_func__table[i].name, ":interval") == 0) {
            kl_dp__duck_name(&kl_func__table[i], "iii", name, sizeof(name));
        }
    }
    kl_buf_printf(p->out, "%s(", name);
    for (size_t i = 0; i < KL_LEN(parts); i++) {
        PgQuery__FuncCall part, sum = *f;
        PgQuery__Node arg, word, *names[1] = {&word}, *args[1] = {&arg};
        PgQuery__String text;
        pg_query__func_call__init(&part);
        pg_query__node__init(&arg);
        pg_query__node__init(&word);
        pg_query__string__init(&text);
        text.sval = (char *)parts[i];
        word.node_case = PG_QUERY__NODE__NODE_STRING;
        word.string = &text;
        part.funcname = names;
        part.n_funcname = 1;
        part.args = f->args;
        part.n_args = 1;
        part.location = f->location;
        arg.node_case = PG_QUERY__NODE__NODE_FUNC_CALL;
        arg.func_call = &part;
        sum.args = args;
        kl_dp__puts(p, i ? ", CAST(" : "CAST(");
        KL_TRY(kl_dp__aggregate(p, &sum, "sum"));
        kl_dp__close_cast(p, KL_TYPE(BIGINT));
    }
    kl_dp__puts(p, ")");
    return KL_OK;
}

/* PostgreSQL sums integers into bigint and bigint into numeric, DuckDB both into its 128-bit
 * integer; reals stay reals. */
enum kl_rc kl_dp__call_sum(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    if (f->n_args != 1 || f->agg_star || f->agg_within_group) {
        return kl_dp__unknown_function(p, f);
    }
    uint8_t id = kl_dp__infer(p, f->args[0]).id;
    if (id == KL_T_INTERVAL) {
        return sum_intervals(p, f);
    }
    bool narrow = id == KL_T_INT || id == KL_T_SMALLINT;
    kl_dp__puts(p, narrow || id == KL_T_FLOAT ? "CAST(" : "");
    KL_TRY(kl_dp__aggregate(p, f, "sum"));
    if (narrow || id == KL_T_FLOAT) {
        kl_dp__close_cast(p, narrow ? KL_TYPE(BIGINT) : KL_TYPE(FLOAT));
    }
    return KL_OK;
}

/* PostgreSQL averages integers and decimals exactly, into numeric. */
enum kl_rc kl_dp__call_avg(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    if (f->n_args != 1 || f->agg_star || f->agg_within_group) {
        return kl_dp__unknown_function(p, f);
    }
    struct kl_type t = kl_dp__infer(p, f->args[0]);
    if (!kl_type_is_integer(t.id) && t.id != KL_T_DECIMAL) {
        return kl_dp__aggregate(p, f, "avg");
    }
    t.precision = 38;
    bool decimal = t.id == KL_T_DECIMAL;
    if (decimal) {
        kl_buf_printf(p->out, "kl_div_%u(CAST(", t.scale);
    } else {
        kl_dp__puts(p, "kl_avg(");
    }
    KL_TRY(kl_dp__aggregate(p, f, "sum"));
    if (decimal) {
        kl_dp__close_cast(p, t);
    }
    kl_dp__puts(p, decimal ? ", CAST(" : ", ");
    KL_TRY(kl_dp__aggregate(p, f, "count"));
    if (decimal) {
        kl_dp__close_cast(p, t);
    }
    kl_dp__puts(p, ")");
    return KL_OK;
}

/* Where there is no correlation to speak of, DuckDB divides by zero and PostgreSQL answers NULL. */
enum kl_rc kl_dp__call_undefined_as_null(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    if (f->n_args != 2 || f->agg_star || f->agg_within_group) {
        return kl_dp__unknown_function(p, f);
    }
    kl_dp__puts(p, "nullif(");
    KL_TRY(kl_dp__aggregate(p, f, name));
    kl_dp__puts(p, ", CAST('NaN' AS DOUBLE))");
    return KL_OK;
}

/* A count, which DuckDB knows to be 0 and not NULL when a correlated subquery finds no rows. */
enum kl_rc kl_dp__call_regr_count(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    if (f->n_args != 2 || f->agg_star || f->agg_within_group || f->agg_distinct || f->n_agg_order) {
        return kl_dp__unknown_function(p, f);
    }
    KL_TRY(kl_dp__expand(p, f, "count(CASE WHEN $1 IS NOT NULL AND $2 IS NOT NULL THEN 1 END)"));
    return kl_dp__aggregate_tail(p, f);
}

enum kl_rc kl_dp__call_ntile(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    if (f->n_args != 1 || f->agg_star) {
        return kl_dp__unknown_function(p, f);
    }
    KL_TRY(kl_dp__check_aggregate(p, f, name, true));
    kl_dp__puts(p, "CAST(");
    KL_TRY(kl_dp__aggregate(p, f, name));
    kl_dp__close_cast(p, KL_TYPE(INT));
    return KL_OK;
}

/* The type in which two arguments meet, as in COALESCE; KL_T_NULL: not known. */
static struct kl_type met(const struct kl_dp *p, PgQuery__Node *a, PgQuery__Node *b) {
    PgQuery__CoalesceExpr c;
    PgQuery__Node n, *both[2] = {a, b};
    pg_query__coalesce_expr__init(&c);
    pg_query__node__init(&n);
    c.args = both;
    c.n_args = 2;
    c.location = -1;
    n.node_case = PG_QUERY__NODE__NODE_COALESCE_EXPR;
    n.coalesce_expr = &c;
    return kl_dp__infer(p, &n);
}

/* lag and lead: a value and its default have one type, which DuckDB takes from the value alone. */
enum kl_rc kl_dp__call_neighbour(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    if (f->n_args < 1 || f->n_args > 3 || f->agg_star) {
        return kl_dp__unknown_function(p, f);
    }
    KL_TRY(kl_dp__check_aggregate(p, f, name, true));
    struct kl_type t = f->n_args == 3 ? met(p, f->args[0], f->args[2]) : KL_TYPE(NULL);
    if (t.id == KL_T_NULL) {
        return kl_dp__aggregate(p, f, name);
    }
    if (f->n_agg_order || f->agg_distinct || f->agg_within_group || f->agg_filter) {
        return kl_dp__refuse(p, f->location, "DISTINCT, ORDER BY or FILTER with this function");
    }
    kl_buf_printf(p->out, "%s(", name);
    KL_TRY(kl_dp__as(p, f->args[0], t));
    KL_TRY(kl_dp__print(p, ", %a, ", f->args[1]));
    KL_TRY(kl_dp__as(p, f->args[2], t));
    kl_dp__puts(p, ")");
    return kl_dp__aggregate_tail(p, f);
}

enum kl_rc kl_dp__call_extreme(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    if (f->n_args != 1 || f->agg_star || f->agg_within_group) {
        return kl_dp__unknown_function(p, f);
    }
    struct kl_type t = kl_dp__infer(p, f->args[0]), result;
    if (t.id != KL_T_NULL) {
        enum kl_rc rc = kl_agg_type(strcmp(name, "min") == 0 ? KL_AGG_MIN : KL_AGG_MAX, t, &result, p->err);
        if (rc != KL_OK) {
            return rc;
        }
    }
    return kl_dp__aggregate(p, f, name);
}

/* Of numbers as doubles, as PostgreSQL has it: DuckDB rounds to the scale of a decimal. */
enum kl_rc kl_dp__call_percentile_cont(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    if (!f->agg_within_group || f->n_args != 1 || f->n_agg_order != 1) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, kl_dp__pos(f->location),
            "%s requires one fraction and WITHIN GROUP with one ORDER BY expression", name);
    }
    PgQuery__SortBy *by = f->agg_order[0]->sort_by;
    uint8_t t = kl_dp__infer(p, by->node).id;
    if (!kl_type_is_number(t) || t == KL_T_DOUBLE) {
        return kl_dp__aggregate(p, f, name);
    }
    kl_dp__puts(p, "percentile_cont(");
    KL_TRY(kl_dp__args(p, f));
    kl_dp__puts(p, ") WITHIN GROUP (ORDER BY ");
    KL_TRY(kl_dp__as(p, by->node, KL_TYPE(DOUBLE)));
    kl_dp__puts(p, by->sortby_dir == PG_QUERY__SORT_BY_DIR__SORTBY_DESC ? " DESC)" : ")");
    return kl_dp__aggregate_tail(p, f);
}
