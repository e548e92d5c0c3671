/* What can be told about an expression without binding it: a type where it is plain to see, a
 * column's name. Types found here only refine the text (casts where DuckDB's result type differs
 * from PostgreSQL's); not knowing is always correct SQL. */
#include "sql/duckdb/duck_print_internal.h"

#include "catalog/pg_relations.h"
#include "sql/bind/binder.h"

#define INFER_BYTES ((size_t)1 << 20) /* for one question */
#define LEAST_BYTES ((size_t)256)     /* that one counts as */

/* ---- types ---- */

static struct kl_type list_of(uint8_t pg) { return (struct kl_type){.id = KL_T_NULL, .pg = pg}; }

struct kl_type kl_dp__table_column(const struct kl_table *t, size_t i) {
    struct kl_type type = kl_column_pg_type(&t->cols[i]);
    return kl_table_is_pg_relation(t) && kl_dp__is_list(type) ? list_of(type.pg) : type;
}

static struct kl_type column_of(const struct kl_table *t, const char *name) {
    int i = kl_table_col(t, kl_slice_str(name));
    return i >= 0 ? kl_dp__table_column(t, (size_t)i) : strcmp(name, "_seq") == 0 ? KL_TYPE(BIGINT) : KL_TYPE(NULL);
}

/* The innermost level that has the name decides. A relation of unknown columns there makes it
 * unknown. */
static struct kl_type column_type(const struct kl_dp *p, const char *rel, const char *name) {
    for (const struct kl_dp_scope *s = p->scope; s; s = s->outer) {
        struct kl_type found = KL_TYPE(NULL);
        for (const struct kl_dp_rel *r = s->rels; r; r = r->next) {
            if (rel && strcmp(r->alias, rel) != 0) {
                continue;
            }
            bool has = false;
            struct kl_type t = KL_TYPE(NULL);
            if (r->cols) {
                bool row = !rel && r->scalar && strcmp(r->alias, name) == 0;
                t = kl_dp__cols_find(r->cols, row ? r->cols->cols[0].name : name, &has);
                if ((has && t.id == KL_T_NULL) || (!has && !r->cols->complete)) {
                    return t;
                }
            } else if (!r->table || r->renamed) {
                return KL_TYPE(NULL);
            } else {
                t = column_of(r->table, name);
            }
            if (t.id == KL_T_NULL && kl_dp__is_list(t)) {
                return t;
            }
            if (t.id != KL_T_NULL && found.id != KL_T_NULL && !kl_dp__same_type(t, found)) {
                return KL_TYPE(NULL);
            }
            found = t.id != KL_T_NULL ? t : found;
        }
        if (found.id != KL_T_NULL) {
            return found;
        }
    }
    return KL_TYPE(NULL);
}

const char *kl_dp__search_language(const struct kl_dp *p, const PgQuery__Node *n) {
    const PgQuery__ColumnRef *c = n->node_case == PG_QUERY__NODE__NODE_COLUMN_REF ? n->column_ref : NULL;
    const char *name = c && c->n_fields > 0 && c->n_fields < 3 ? kl_pg__string(c->fields[c->n_fields - 1]) : NULL;
    const char *rel = name && c->n_fields > 1 ? kl_pg__string(c->fields[0]) : NULL;
    for (const struct kl_dp_scope *s = p->scope; name && s; s = s->outer) {
        for (const struct kl_dp_rel *r = s->rels; r; r = r->next) {
            int col = r->table && !r->renamed && !r->cols ? kl_table_col(r->table, kl_slice_str(name)) : -1;
            if (col >= 0 && (!rel || strcmp(r->alias, rel) == 0)) {
                return kl_sql__search_language(r->table, col);
            }
        }
    }
    return NULL;
}

static const struct kl_enum *column_enum(const void *ctx, const PgQuery__ColumnRef *c) {
    const char *name = c->n_fields > 0 ? kl_pg__string(c->fields[c->n_fields - 1]) : NULL;
    const char *rel = c->n_fields > 1 ? kl_pg__string(c->fields[c->n_fields - 2]) : NULL;
    for (const struct kl_dp_scope *s = ((const struct kl_dp *)ctx)->scope; name && s; s = s->outer) {
        for (const struct kl_dp_rel *r = s->rels; r; r = r->next) {
            if (rel && !kl_pg__same_name(r->alias, rel)) {
                continue;
            }
            for (size_t i = 0; r->cols && i < r->cols->n; i++) {
                if (kl_pg__same_name(r->cols->cols[i].name, name)) {
                    return r->cols->cols[i].enum_type;
                }
            }
            int col = r->table && !r->renamed && !r->cols ? kl_table_col(r->table, kl_slice_str(name)) : -1;
            if (col >= 0) {
                return kl_dp__enum_at(r, (size_t)col);
            }
        }
    }
    return NULL;
}

struct kl_enum_scope kl_dp__enum_scope(const struct kl_dp *p) {
    return (struct kl_enum_scope){.ctx = p->ctx, .arena = p->arena, .column = column_enum, .column_ctx = p};
}

static struct kl_type column_hook(const void *p, const PgQuery__ColumnRef *c) {
    if (c->n_fields == 0 || c->n_fields > 3) {
        return KL_TYPE(NULL);
    }
    const char *name = kl_pg__string(c->fields[c->n_fields - 1]);
    const char *rel = c->n_fields > 1 ? kl_pg__string(c->fields[c->n_fields - 2]) : NULL;
    return name ? column_type(p, rel, name) : KL_TYPE(NULL);
}

static struct kl_type link_hook(const void *ctx, const PgQuery__SubLink *s) { return kl_dp__link_type(ctx, s); }

/* ---- lists, and what else DuckDB alone evaluates ---- */

static struct kl_type list_with(struct kl_type element) {
    return element.id == KL_T_NULL ? KL_TYPE(NULL) : list_of(kl_pg_array_of(element).pg);
}

/* Nothing is known of a decimal's digits, or a vector's. */
struct kl_type kl_dp__infer_element(const struct kl_dp *p, const PgQuery__Node *list) {
    struct kl_type t = kl_dp__infer(p, list);
    t = t.id == KL_T_NULL && kl_dp__is_list(t) ? kl_dp__element_of(t) : KL_TYPE(NULL);
    return t.id == KL_T_DECIMAL || t.id == KL_T_EMBEDDING ? KL_TYPE(NULL) : t;
}

int kl_dp__first_subscript(const struct kl_dp *p, const PgQuery__Node *list) {
    while (list->node_case == PG_QUERY__NODE__NODE_TYPE_CAST && list->type_cast->type_name->n_array_bounds > 0) {
        list = list->type_cast->arg;
    }
    struct kl_type t = p->reads_catalog ? kl_dp__infer(p, list) : KL_TYPE(NULL);
    return kl_dp__is_list(t) && !kl_pg_is_array(t) ? 0 : 1;
}

bool kl_dp__is_int_series(const struct kl_dp *p, const PgQuery__FuncCall *f) {
    bool is = p->narrow && kl_slice_eq_str(kl_sql__func_name(f), "generate_series");
    for (size_t i = 0; is && i < f->n_args; i++) {
        uint8_t id = kl_dp__infer(p, f->args[i]).id;
        is = id == KL_T_INT || id == KL_T_SMALLINT;
    }
    return is;
}

/* Where all elements are of one type. */
static struct kl_type type_of_array(const struct kl_dp *p, const PgQuery__AArrayExpr *a) {
    struct kl_type t = a->n_elements > 0 ? kl_dp__infer(p, a->elements[0]) : KL_TYPE(NULL);
    for (size_t i = 1; i < a->n_elements && t.pg != KL_PG_DEFAULT; i++) {
        t.pg = kl_dp__infer(p, a->elements[i]).pg == t.pg ? t.pg : KL_PG_DEFAULT;
    }
    return t.pg != KL_PG_DEFAULT ? list_with(t) : KL_TYPE(NULL); /* DuckDB tells the others itself */
}

/* Returns the result type of a function that only DuckDB evaluates, or KL_T_NULL if it is unknown. */
static struct kl_type type_of_call(const struct kl_dp *p, const PgQuery__FuncCall *f) {
    const struct kl_pg_function *fn = kl_sql__pg_function(f);
    struct kl_slice name = kl_sql__func_name(f);
    if (fn && fn->result) {
        struct kl_type t = kl_pg_relation_type(kl_slice_str(fn->result));
        return kl_dp__is_list(t) ? list_of(t.pg) : t;
    }
    bool counts = kl_slice_eq_str(name, "cardinality") || kl_slice_eq_str(name, "array_length");
    if (kl_slice_eq_str(name, "generate_subscripts") || (p->narrow && counts) || kl_dp__is_int_series(p, f)) {
        return KL_TYPE(INT);
    }
    if (kl_slice_eq_str(name, "current_schema")) {
        return kl_pg_type(KL_PG_NAME);
    }
    if (kl_slice_eq_str(name, "jsonb_path_query")) {
        return KL_TYPE(JSON);
    }
    if (kl_slice_eq_str(name, "array_to_string")) {
        return KL_TYPE(TEXT);
    }
    return kl_slice_eq_str(name, "string_to_array") ? list_with(KL_TYPE(TEXT))
           : f->n_args != 1                         ? KL_TYPE(NULL)
           : kl_slice_eq_str(name, "unnest")        ? kl_dp__infer_element(p, f->args[0])
           : kl_slice_eq_str(name, "array_agg")     ? list_with(kl_dp__infer(p, f->args[0]))
                                                    : KL_TYPE(NULL);
}

static struct kl_type type_of_cast(const struct kl_dp *p, const PgQuery__TypeCast *c) {
    struct kl_binder b = {.ctx = p->ctx};
    PgQuery__TypeName name = *c->type_name;
    struct kl_type t;
    name.n_array_bounds = 0;
    if (kl_sql__bind_type(&b, &name, &t, NULL) != KL_OK) {
        return KL_TYPE(NULL);
    }
    return c->type_name->n_array_bounds > 0 ? list_with(t) : kl_dp__is_list(t) ? list_of(t.pg) : KL_TYPE(NULL);
}

static struct kl_type other_hook(const void *ctx, const PgQuery__Node *n) {
    const struct kl_dp *p = ctx;
    if (n->node_case == PG_QUERY__NODE__NODE_FUNC_CALL) {
        return type_of_call(p, n->func_call);
    }
    if (n->node_case == PG_QUERY__NODE__NODE_SQLVALUE_FUNCTION) {
        PgQuery__SQLValueFunctionOp op = n->sqlvalue_function->op;
        bool name = op == PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_SCHEMA ||
                    op == PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_CATALOG;
        return name ? kl_pg_type(KL_PG_NAME) : KL_TYPE(NULL);
    }
    const PgQuery__AIndirection *a = n->node_case == PG_QUERY__NODE__NODE_A_INDIRECTION ? n->a_indirection : NULL;
    bool subscript = a && a->n_indirection == 1 && a->indirection[0]->node_case == PG_QUERY__NODE__NODE_A_INDICES &&
                     !a->indirection[0]->a_indices->is_slice;
    return subscript ? kl_dp__infer_element(p, a->arg) : KL_TYPE(NULL);
}

static bool is_concat(const PgQuery__Node *n) {
    const PgQuery__AExpr *e = n->node_case == PG_QUERY__NODE__NODE_A_EXPR ? n->a_expr : NULL;
    return e && e->lexpr && e->rexpr && e->n_name == 1 && strcmp(kl_pg__string(e->name[0]), "||") == 0;
}

bool kl_dp__is_array(const PgQuery__Node *n) {
    static const char *const makers[] = {"array_agg", "string_to_array", "regexp_split_to_array", "array_append",
        "array_prepend", "array_cat", "array_remove"};
    const PgQuery__Node *last;
    switch (n->node_case) {
    case PG_QUERY__NODE__NODE_A_ARRAY_EXPR:
        return true;
    case PG_QUERY__NODE__NODE_TYPE_CAST:
        return n->type_cast->type_name->n_array_bounds > 0;
    case PG_QUERY__NODE__NODE_SUB_LINK:
        return n->sub_link->sub_link_type == PG_QUERY__SUB_LINK_TYPE__ARRAY_SUBLINK;
    case PG_QUERY__NODE__NODE_A_EXPR:
        return is_concat(n) && (kl_dp__is_array(n->a_expr->lexpr) || kl_dp__is_array(n->a_expr->rexpr));
    case PG_QUERY__NODE__NODE_FUNC_CALL:
        last = n->func_call->funcname[n->func_call->n_funcname - 1];
        for (size_t i = 0; i < KL_LEN(makers); i++) {
            if (strcmp(kl_pg__string(last), makers[i]) == 0) {
                return true;
            }
        }
        return false;
    default:
        return false;
    }
}

/* Plain KL_T_NULL where n is not known to be a list. */
static struct kl_type list_type(const struct kl_dp *p, const PgQuery__Node *n) {
    struct kl_type t = KL_TYPE(NULL);
    if (n->node_case == PG_QUERY__NODE__NODE_COLUMN_REF) {
        t = column_hook(p, n->column_ref);
    } else if (n->node_case == PG_QUERY__NODE__NODE_TYPE_CAST) {
        t = type_of_cast(p, n->type_cast);
    } else if (n->node_case == PG_QUERY__NODE__NODE_FUNC_CALL) {
        t = type_of_call(p, n->func_call);
    } else if (n->node_case == PG_QUERY__NODE__NODE_SUB_LINK) {
        t = kl_dp__link_type(p, n->sub_link);
    } else if (n->node_case == PG_QUERY__NODE__NODE_A_ARRAY_EXPR && p->narrow) {
        t = type_of_array(p, n->a_array_expr);
    } else if (n->node_case == PG_QUERY__NODE__NODE_CASE_EXPR) {
        t = list_type(p, n->case_expr->args[0]->case_when->result);
    } else if (is_concat(n)) {
        bool has_list =
            kl_dp__is_any_list(list_type(p, n->a_expr->rexpr)) || kl_dp__is_any_list(list_type(p, n->a_expr->lexpr));
        return has_list ? KL_DP_SOME_LIST : t;
    }
    return kl_dp__is_any_list(t) ? t : kl_dp__is_array(n) ? KL_DP_SOME_LIST : t.id == KL_T_NULL ? t : KL_TYPE(NULL);
}

/* ---- expressions ---- */

/* The native binder knows the type of whatever it can evaluate; it needs the columns' types for
 * that, not rows. */
static enum kl_rc bind_for_type(
    const struct kl_dp *p, const PgQuery__Node *n, bool operands, struct kl_type *ret, struct kl_err *err) {
    struct kl_plan scratch = {0};
    struct kl_query_input in = {.plain = true,
        .types = p->param_types,
        .n_types = (unsigned)p->n_params,
        .narrow = p->narrow,
        .inferred = p->inferred};
    struct kl_binder b;
    struct kl_expr *e;
    kl_arena_init(&scratch.arena, KL_MIN(*p->infer_budget, INFER_BYTES));
    kl_sql__binder_init(&b, p->ctx, &in, &scratch);
    b.eb.derive = NULL;
    b.column_type = column_hook;
    b.link_type = link_hook;
    b.other_type = other_hook;
    b.column_ctx = p;
    b.examined = operands ? n : NULL;
    b.collect_aggs = true;
    b.where = p->scope && p->scope->select ? p->scope->select->where_clause : NULL;
    enum kl_rc rc = kl_sql__bind_expr(&b, n, &e, err);
    if (rc == KL_OK) {
        *ret = kl_expr_type(e);
    }
    *p->infer_budget -= KL_MIN(*p->infer_budget - 1, KL_MAX(scratch.arena.used, LEAST_BYTES));
    kl_arena_deinit(&scratch.arena);
    return rc;
}

struct kl_type kl_dp__infer(const struct kl_dp *p, const PgQuery__Node *n) {
    struct kl_type t = KL_TYPE(NULL);
    struct kl_err err = {0};
    if (!n || *p->infer_budget <= INFER_BYTES || kl_sql__work(KL_SQL_NODE_STEPS, NULL) != KL_OK) {
        return t;
    }
    bool known = bind_for_type(p, n, false, &t, &err) == KL_OK && t.id != KL_T_NULL && t.id != KL_T_ARRAY;
    return known && t.pg != KL_PG_INT2VECTOR && t.pg != KL_PG_OIDVECTOR ? t : list_type(p, n);
}

void kl_dp__infer_operands(const struct kl_dp *p, const PgQuery__Node *n) {
    struct kl_type t;
    struct kl_err err = {0};
    if (*p->infer_budget > INFER_BYTES) {
        (void)!bind_for_type(p, n, true, &t, &err);
    }
}

struct kl_type kl_dp__infer_op(const struct kl_dp *p, PgQuery__AExpr *e) {
    PgQuery__Node n;
    pg_query__node__init(&n);
    n.node_case = PG_QUERY__NODE__NODE_A_EXPR;
    n.a_expr = e;
    return kl_dp__infer(p, &n);
}

struct kl_type kl_dp__infer_call(const struct kl_dp *p, PgQuery__FuncCall *f) {
    PgQuery__Node n;
    pg_query__node__init(&n);
    n.node_case = PG_QUERY__NODE__NODE_FUNC_CALL;
    n.func_call = f;
    return kl_dp__infer(p, &n);
}
