/* JSON functions: values below keys, and JSON made of values and rows. */
#include "sql/duckdb/duck_print_internal.h"

static enum kl_rc json_of(struct kl_dp *p, PgQuery__Node *n);

/* The value below the keys: json_extract(json_extract(j, k1), k2). */
static enum kl_rc json_below(struct kl_dp *p, PgQuery__FuncCall *f, size_t n_keys, const char *last) {
    for (size_t i = n_keys; i > 0; i--) {
        kl_buf_printf(p->out, "%s(", i == n_keys ? last : "json_extract");
    }
    KL_TRY(kl_dp__json(p, f->args[0]));
    for (size_t i = 1; i <= n_keys; i++) {
        kl_dp__puts(p, ", ");
        KL_TRY(kl_dp__json_key(p, f->args[i]));
        kl_dp__puts(p, ")");
    }
    return KL_OK;
}

/* A template over the value: @ is the value, % its text. */
static enum kl_rc json_wrap(struct kl_dp *p, PgQuery__FuncCall *f, size_t n_keys, const char *template) {
    for (const char *t = template; *t; t++) {
        if (*t == '@') {
            KL_TRY(json_below(p, f, n_keys, "json_extract"));
        } else if (*t == '%') {
            if (n_keys) {
                KL_TRY(json_below(p, f, n_keys, "json_extract_string"));
            } else {
                kl_dp__puts(p, "json_extract_string(");
                KL_TRY(json_below(p, f, 0, NULL));
                kl_dp__puts(p, ", '$')");
            }
        } else {
            kl_buf_putc(p->out, *t);
        }
    }
    return KL_OK;
}

enum kl_rc kl_dp__call_json_get(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    KL_TRY(kl_dp__check_plain(p, f));
    return f->n_args == 0 || f->n_args > 32
               ? kl_dp__unknown_function(p, f)
               : json_wrap(p, f, f->n_args - 1, "(CASE WHEN json_type(@) = 'OBJECT' THEN json_keys(@) END)");
}

enum kl_rc kl_dp__call_json_each(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    return kl_dp__refuse(p, f->location, "calling this function outside FROM");
}

/* json_get_str(j, k1, k2): the keys but the last step down, one at a time. */
static enum kl_rc json_steps(struct kl_dp *p, PgQuery__FuncCall *f, const char *name, size_t n) {
    PgQuery__FuncCall inner = *f;
    PgQuery__Node below, *pair[2] = {&below, f->args[n - 1]};
    if (n <= 2) {
        return kl_dp__native(p, name, f->args, n, f->location);
    }
    PgQuery__Node step;
    PgQuery__String text;
    PgQuery__Node *names[1] = {&step};
    pg_query__node__init(&below);
    pg_query__node__init(&step);
    pg_query__string__init(&text);
    text.sval = (char *)"json_get";
    step.node_case = PG_QUERY__NODE__NODE_STRING;
    step.string = &text;
    inner.n_args = n - 1;
    inner.funcname = names;
    inner.n_funcname = 1;
    below.node_case = PG_QUERY__NODE__NODE_FUNC_CALL;
    below.func_call = &inner;
    return kl_dp__native(p, name, pair, 2, f->location);
}

enum kl_rc kl_dp__call_json_path(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    KL_TRY(kl_dp__check_plain(p, f));
    size_t least = strcmp(name, "json_length") == 0 ? 1 : 2;
    return f->n_args < least || f->n_args > 32 ? kl_dp__unknown_function(p, f) : json_steps(p, f, name, f->n_args);
}

static enum kl_rc json_of_column(struct kl_dp *p, const struct kl_dp_rel *r, size_t i) {
    PgQuery__String names[2];
    PgQuery__Node fields[2], node, *list[2] = {&fields[0], &fields[1]};
    PgQuery__ColumnRef ref;
    for (size_t k = 0; k < 2; k++) {
        pg_query__string__init(&names[k]);
        pg_query__node__init(&fields[k]);
        names[k].sval = (char *)(k ? kl_dp__row_col(r, i) : r->alias);
        fields[k].node_case = PG_QUERY__NODE__NODE_STRING;
        fields[k].string = &names[k];
    }
    pg_query__column_ref__init(&ref);
    pg_query__node__init(&node);
    ref.fields = list;
    ref.n_fields = 2;
    node.node_case = PG_QUERY__NODE__NODE_COLUMN_REF;
    node.column_ref = &ref;
    return json_of(p, &node);
}

/* Column by column: DuckDB's own JSON of a struct has decimals as doubles. */
static enum kl_rc json_of_row(struct kl_dp *p, const struct kl_dp_rel *r, int32_t location) {
    char duck_name[96];
    KL_TRY(kl_dp__native_name(p, ":json_object", "t", duck_name, sizeof(duck_name)));
    KL_TRY(kl_dp__row_start(p, r, location));
    kl_buf_printf(p->out, "%s(", duck_name);
    for (size_t i = 0; i < kl_dp__row_cols(r); i++) {
        kl_dp__puts(p, i ? ", " : "");
        kl_dp__string(p, kl_slice_str(kl_dp__row_col(r, i)));
        kl_dp__puts(p, ", ");
        KL_TRY(json_of_column(p, r, i));
    }
    kl_dp__puts(p, ")");
    kl_dp__row_end(p, r);
    return KL_OK;
}

/* A value as the text of its JSON; NULL stays NULL. */
static enum kl_rc json_of(struct kl_dp *p, PgQuery__Node *n) {
    const struct kl_dp_rel *row =
        n->node_case == PG_QUERY__NODE__NODE_COLUMN_REF ? kl_dp__row_of(p, n->column_ref) : NULL;
    if (row && !row->scalar && 2 * kl_dp__row_cols(row) <= KL_DUCK_NATIVE_ARGS) {
        return json_of_row(p, row, n->column_ref->location);
    }
    struct kl_type t = kl_dp__infer(p, n);
    bool open = kl_dp__open_param(p, n) || kl_pg__text_const(n);
    if (t.id != KL_T_NULL && kl_pg_is_reg(t)) {
        kl_dp__puts(p, "CAST(to_json(");
        KL_TRY(kl_dp__text(p, n));
        kl_dp__puts(p, ") AS VARCHAR)");
        return KL_OK;
    }
    if (t.id == KL_T_VECTOR || t.id == KL_T_JSON || kl_type_is_integer(t.id) || t.id == KL_T_DECIMAL) {
        return kl_dp__text(p, n);
    }
    if (kl_type_ops(t.id)->is_key && !kl_type_ops(t.id)->to_json) { /* its text in quotes */
        kl_dp__puts(p, "('\"' || ");
        KL_TRY(kl_dp__as(p, n, KL_TYPE(TEXT)));
        kl_dp__puts(p, " || '\"')");
        return KL_OK;
    }
    if (kl_duck_lacks_type(t.id)) {
        return kl_dp__print(p, "CAST(to_json(CAST(%e AS VARCHAR)) AS VARCHAR)", n);
    }
    if ((t.id == KL_T_NULL && !open) || t.id == KL_T_EMBEDDING) {
        return kl_dp__print(p, "CAST(to_json(%e) AS VARCHAR)", n);
    }
    return kl_dp__native(p, ":json_of", &n, 1, kl_pg__location(n));
}

enum kl_rc kl_dp__call_to_json(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    kl_dp__puts(p, "CAST(");
    KL_TRY(json_of(p, f->args[0]));
    kl_dp__puts(p, " AS JSON)");
    return KL_OK;
}

enum kl_rc kl_dp__call_json_build(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    bool object = strstr(name, "object") != NULL;
    char duck_name[96];
    KL_TRY(kl_dp__native_name(p, object ? ":json_object" : ":json_array", "t", duck_name, sizeof(duck_name)));
    kl_buf_printf(p->out, "CAST(%s(", duck_name);
    for (size_t i = 0; i < f->n_args; i++) {
        kl_dp__puts(p, i ? ", " : "");
        KL_TRY(object && i % 2 == 0 ? kl_dp__text(p, f->args[i]) : json_of(p, f->args[i]));
    }
    kl_dp__puts(p, ") AS JSON)");
    return KL_OK;
}

/* The texts are joined: a list of them made JSON by DuckDB would have its numbers as doubles. */
static enum kl_rc element(struct kl_dp *p, PgQuery__FuncCall *f) {
    kl_dp__puts(p, "coalesce(");
    KL_TRY(json_of(p, f->args[0]));
    kl_dp__puts(p, ", 'null')");
    return KL_OK;
}

/* Without the braces around it. A NULL for a name is an error, but not in a row that is left out. */
static enum kl_rc member(struct kl_dp *p, PgQuery__FuncCall *f) {
    char duck_name[96];
    if (f->agg_filter) {
        KL_TRY(kl_dp__print(p, "CASE WHEN %e THEN ", f->agg_filter));
    }
    KL_TRY(kl_dp__native_name(p, ":json_object", "t", duck_name, sizeof(duck_name)));
    kl_buf_printf(p->out, "%s(", duck_name);
    KL_TRY(kl_dp__text(p, f->args[0]));
    kl_dp__puts(p, ", ");
    KL_TRY(json_of(p, f->args[1]));
    kl_dp__puts(p, f->agg_filter ? ")[2:-2] END" : ")[2:-2]");
    return KL_OK;
}

static enum kl_rc joined(struct kl_dp *p, PgQuery__FuncCall *f, bool object) {
    if (f->agg_star || f->agg_within_group) {
        return kl_dp__unknown_function(p, f);
    }
    kl_buf_printf(p->out, "CAST('%c' || string_agg(%s", object ? '{' : '[', f->agg_distinct ? "DISTINCT " : "");
    KL_TRY(object ? member(p, f) : element(p, f));
    kl_dp__puts(p, ", ','");
    KL_TRY(kl_dp__order_by(p, f->agg_order, f->n_agg_order, false));
    kl_dp__puts(p, ")");
    KL_TRY(kl_dp__aggregate_tail(p, f));
    kl_buf_printf(p->out, " || '%c' AS JSON)", object ? '}' : ']');
    return KL_OK;
}

enum kl_rc kl_dp__call_json_agg(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    return f->n_args == 1 ? joined(p, f, false) : kl_dp__unknown_function(p, f);
}

enum kl_rc kl_dp__call_json_object_agg(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    return f->n_args == 2 ? joined(p, f, true) : kl_dp__unknown_function(p, f);
}
