/* Function calls: duck_functions.def has those that DuckDB runs in a way of its own, every other one is the native
 * function of func.def. What is in neither list never reaches DuckDB, under whatever spelling: a name is looked up as
 * PostgreSQL's parser gives it (folded, or exactly as quoted), and no schema but pg_catalog is accepted before it.
 * auth.uid() and its like have their schema in their names. */
#include "sql/duckdb/duck_print_internal.h"
#include "sql/bind/binder.h"
#include "sql/func/func.h"

enum kind { F_SCALAR, F_SETOF, F_AGGREGATE, F_WINDOW, F_PRINTED, F_SPECIAL, F_NATIVE };
struct function {
    const char *name;
    enum kind kind;
    int min, max;
    const char *print;
    enum kl_rc (*special)(struct kl_dp *p, PgQuery__FuncCall *f, const char *name);
};

static const struct function functions[] = {
#define SCALAR(name, min, max, print) {#name, F_SCALAR, min, max, print, NULL},
#define SETOF(name, min, max, print) {#name, F_SETOF, min, max, print, NULL},
#define AGGREGATE(name, min, max, print) {#name, F_AGGREGATE, min, max, #print, NULL},
#define WINDOW(name, min, max, print) {#name, F_WINDOW, min, max, #print, NULL},
#define PRINTED(name, min, max, fn) {#name, F_PRINTED, min, max, NULL, kl_dp__call_##fn},
#define SPECIAL(name, fn) {#name, F_SPECIAL, 0, -1, NULL, kl_dp__call_##fn},
#include "sql/duckdb/duck_functions.def"
};

static bool same_name(const struct function *f, const char *name, size_t n_args) {
    bool fits = (int)n_args >= f->min && (f->max < 0 || (int)n_args <= f->max);
    return strcmp(f->name, name) == 0 && (fits || f->kind == F_PRINTED);
}

static enum kl_rc find_function(struct kl_dp *p, PgQuery__FuncCall *f, struct function *ret) {
    const char *name = kl_sql__func_name(f).ptr;
    if (!name || !name[0]) {
        return kl_dp__unknown_function(p, f);
    }
    if (f->func_variadic) {
        return kl_dp__refuse(p, f->location, "VARIADIC");
    }
    for (size_t i = 0; i < KL_LEN(functions); i++) {
        if (same_name(&functions[i], name, f->n_args)) {
            *ret = functions[i];
            return KL_OK;
        }
    }
    if (kl_dp__has_native(name, f->n_args)) {
        *ret = (struct function){.name = name, .kind = F_NATIVE};
        return KL_OK;
    }
    return kl_dp__unknown_function(p, f);
}

/* ---- plain calls ---- */

/* ---- aggregates and windows ---- */

static enum kl_rc native_call(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    PgQuery__Node **given;
    size_t n;
    KL_TRY(kl_sql__named_args(f, p->arena, kl_dp__pos(f->location), &given, &n, p->err));
    if (n == 2 && (strcmp(name, "rank") == 0 || strcmp(name, "highlight") == 0)) {
        return kl_dp__search(p, name, given[0], given[1], f->location);
    }
    if (n == 2 && kl_slice_starts_with(kl_slice_str(name), KL_S("jsonb_exists_a")) &&
        kl_dp__is_any_list(kl_dp__infer(p, given[1])) && !kl_dp__is_open(p, given[1])) {
        /* The function reads its array of keys from JSON. */
        PgQuery__Node *args[2] = {given[0], kl_pg__cast_node(p->arena, given[1], "json")};
        return args[1] ? kl_dp__native(p, name, args, 2, f->location) : kl_dp__nomem(p);
    }
    return kl_dp__native(p, name, given, n, f->location);
}

static bool returns_rows(const struct function *fn) {
    static const char *const special[] = {"generate_series", "regexp_matches", "regexp_split_to_table"};
    bool rows = fn->kind == F_SETOF;
    for (size_t i = 0; i < KL_LEN(special); i++) {
        rows |= strcmp(fn->name, special[i]) == 0;
    }
    return rows;
}

/* All rows of the catalog are as new as the statement: see kl_dp__catalog_column. */
static bool is_age_of_xid(const struct kl_dp *p, const PgQuery__FuncCall *f) {
    return p->reads_catalog && f->n_args == 1 && kl_slice_eq_str(kl_sql__func_name(f), "age") &&
           (kl_type_is_integer(kl_dp__infer(p, f->args[0]).id) ||
               kl_slice_eq_str(kl_pg__slice(kl_sql__output_name(f->args[0])), "xmin"));
}

enum kl_rc kl_dp__func(struct kl_dp *p, PgQuery__FuncCall *f) {
    struct function fn;
    const PgQuery__Node *where = p->scope && p->scope->select ? p->scope->select->where_clause : NULL;
    const PgQuery__FuncCall *call;
    KL_TRY(kl_sql__search_call(f, where, p->arena, kl_dp__pos(f->location), &call, p->err));
    f = (PgQuery__FuncCall *)call;
    if (kl_sql__pg_function(f)) {
        return kl_dp__catalog_call(p, kl_sql__pg_function(f), f);
    }
    if (is_age_of_xid(p, f)) {
        return kl_dp__expand(p, f, "CAST(#1 * 0 AS INTEGER)");
    }
    KL_TRY(find_function(p, f, &fn));
    p->plan->uses |= kl_sql__func_uses(kl_slice_str(fn.name), f->n_args);
    p->plan->uses |= returns_rows(&fn) ? KL_USES_SETS : 0;
    switch (fn.kind) {
    case F_PRINTED:
        KL_TRY(kl_dp__want_args(p, f, (size_t)fn.min, (size_t)fn.max));
        return fn.special(p, f, fn.name);
    case F_SPECIAL:
        return fn.special(p, f, fn.name);
    case F_SCALAR:
        KL_TRY(kl_dp__check_plain(p, f));
        return kl_dp__expand(p, f, fn.print);
    case F_NATIVE:
        KL_TRY(kl_dp__check_plain(p, f));
        return native_call(p, f, fn.name);
    case F_SETOF:
        KL_TRY(kl_dp__check_plain(p, f));
        if (f->n_args > 1 && strcmp(fn.name, "unnest") == 0) {
            return kl_dp__refuse(p, f->location, "unnest() of several arrays outside FROM");
        }
        p->scope->unnests = true;
        kl_dp__puts(p, "unnest(");
        KL_TRY(kl_dp__expand(p, f, fn.print));
        kl_dp__puts(p, ")");
        return KL_OK;
    default:
        KL_TRY(kl_dp__check_aggregate(p, f, fn.name, fn.kind == F_WINDOW));
        return kl_dp__aggregate(p, f, fn.print);
    }
}

/* From, to and step. A text among them is a moment, or an interval. */
static enum kl_rc series_args(struct kl_dp *p, PgQuery__FuncCall *f) {
    bool times = kl_type_is_point(kl_dp__infer(p, f->args[0]).id) || kl_type_is_point(kl_dp__infer(p, f->args[1]).id);
    for (size_t i = 0; i < f->n_args; i++) {
        kl_dp__puts(p, i ? ", " : "");
        KL_TRY(times && kl_dp__is_open(p, f->args[i])
                   ? kl_dp__native(p, i == 2 ? ":read_m" : ":read_s", &f->args[i], 1, f->location)
                   : kl_dp__arg(p, f->args[i]));
    }
    return KL_OK;
}

/* In FROM: row after row, however long it is. */
static enum kl_rc series_rows(struct kl_dp *p, PgQuery__FuncCall *f, bool ordinality) {
    KL_TRY(kl_dp__want_args(p, f, 2, 3));
    kl_dp__puts(p, kl_dp__is_int_series(p, f)
                       ? "(SELECT * REPLACE (CAST(generate_series AS INTEGER) AS generate_series)"
                       : "(SELECT *");
    kl_dp__puts(p, " FROM generate_series(");
    KL_TRY(series_args(p, f));
    kl_dp__puts(p, ordinality ? ") WITH ORDINALITY)" : "))");
    return KL_OK;
}

/* The list whose elements are the rows. */
static enum kl_rc list(struct kl_dp *p, PgQuery__FuncCall *f, const struct function *fn) {
    KL_TRY(kl_dp__check_plain(p, f));
    return fn->kind == F_SETOF ? kl_dp__expand(p, f, fn->print) : kl_dp__call_json_get(p, f, fn->name);
}

static enum kl_rc rows(
    struct kl_dp *p, PgQuery__FuncCall *f, const struct function *fn, bool ordinality, const char *name) {
    kl_dp__puts(p, "(SELECT unnest(");
    KL_TRY(list(p, f, fn));
    const struct kl_pg_function *of_catalog = kl_sql__pg_function(f);
    if (of_catalog && strchr(of_catalog->columns, ' ')) { /* a column for each member of its structs */
        kl_dp__puts(p, ", max_depth := 2)");
    } else {
        kl_buf_printf(p->out, ") AS %s", name);
    }
    if (ordinality) {
        kl_dp__puts(p, ", generate_subscripts(");
        KL_TRY(list(p, f, fn));
        kl_dp__puts(p, ", 1) AS kl_at");
    }
    kl_dp__puts(p, ")");
    return KL_OK;
}

/* unnest(a, b): side by side, the shorter ones filled up with NULLs. */
static enum kl_rc rows_of_arrays(struct kl_dp *p, PgQuery__FuncCall *f, bool ordinality) {
    KL_TRY(kl_dp__check_plain(p, f));
    kl_dp__puts(p, "(SELECT ");
    for (size_t i = 0; i < f->n_args; i++) {
        kl_dp__puts(p, i ? ", unnest(" : "unnest(");
        KL_TRY(kl_dp__arg_or_array(p, f->args[i]));
        kl_buf_printf(p->out, ") AS kl_%zu", i);
    }
    if (ordinality) {
        kl_dp__puts(p, ", unnest(generate_series(1, greatest(");
        for (size_t i = 0; i < f->n_args; i++) {
            KL_TRY(kl_dp__print(p, "%s%a)", i ? ", len(" : "len(", f->args[i]));
        }
        kl_dp__puts(p, "))) AS kl_at");
    }
    kl_dp__puts(p, ")");
    return KL_OK;
}

/* Keys and what is below each. */
static enum kl_rc members(struct kl_dp *p, PgQuery__FuncCall *f, const struct function *fn, bool ordinality) {
    char below[64];
    const char *arrow = strstr(fn->name, "_text") ? "->>" : "->";
    KL_TRY(kl_dp__native_name(p, arrow, "tt", below, sizeof(below)));
    kl_buf_printf(p->out, "(SELECT kl_key, %s(", below);
    KL_TRY(kl_dp__json(p, f->args[0]));
    kl_dp__puts(p, ", kl_key)");
    kl_dp__puts(p, ordinality ? ", kl_at FROM " : " FROM ");
    KL_TRY(rows(p, f, fn, ordinality, "kl_key"));
    kl_dp__puts(p, ")");
    return KL_OK;
}

enum kl_rc kl_dp__table_func(struct kl_dp *p, PgQuery__FuncCall *f, bool ordinality, const char **ret_name) {
    const struct kl_pg_function *of_catalog = kl_sql__pg_function(f);
    struct function fn;
    if (of_catalog) {
        fn = (struct function){
            .name = of_catalog->name, .kind = of_catalog->columns ? F_SETOF : F_SCALAR, .print = of_catalog->template};
    } else {
        KL_TRY(find_function(p, f, &fn));
    }
    *ret_name = fn.name;
    kl_dp__expect_args(p, f);
    bool each = fn.kind == F_SPECIAL && fn.special == kl_dp__call_json_each;
    bool keys = fn.kind == F_SPECIAL && strstr(fn.name, "_object_keys") != NULL;
    bool scalar = fn.kind == F_NATIVE || fn.kind == F_SCALAR || fn.kind == F_PRINTED; /* gives one row */
    if (!returns_rows(&fn) && !keys && !each && !scalar) {
        return kl_fail_state_at(p->err, KL_E_UNSUPPORTED, KL_STATE_UNDEFINED_FUNCTION, kl_dp__pos(f->location),
            "function %s(...) in FROM does not exist or is not allowed", fn.name);
    }
    p->plan->uses |= KL_USES_SETS;
    /* LATERAL is allowed before any function and implied. */
    kl_dp__puts(p, "LATERAL ");
    if (each) {
        KL_TRY(kl_dp__want_args(p, f, 1, 1));
        return members(p, f, &fn, ordinality);
    }
    if (f->n_args > 1 && strcmp(fn.name, "unnest") == 0) {
        return rows_of_arrays(p, f, ordinality);
    }
    if (fn.kind == F_SETOF || keys) {
        return rows(p, f, &fn, ordinality, "kl_value");
    }
    if (fn.special == kl_dp__call_generate_series) {
        return series_rows(p, f, ordinality);
    }
    if (ordinality) {
        return kl_dp__refuse(p, f->location, "WITH ORDINALITY for this function");
    }
    kl_dp__puts(p, "(SELECT ");
    KL_TRY(kl_dp__func(p, f));
    kl_dp__puts(p, ")");
    return KL_OK;
}

/* ---- functions with a shape of their own ---- */

/* In a select list. DuckDB's function for that makes the list outside its memory limit and cannot be interrupted
 * meanwhile, the aggregate is held to both. */
enum kl_rc kl_dp__call_generate_series(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    p->scope->unnests = true;
    kl_buf_printf(p->out, "unnest((SELECT list(%s) FROM generate_series(",
        kl_dp__is_int_series(p, f) ? "CAST(kl_i AS INTEGER)" : "kl_i");
    KL_TRY(series_args(p, f));
    kl_dp__puts(p, ") kl_s(kl_i)))");
    return KL_OK;
}
