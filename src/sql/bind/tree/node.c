/* Helpers for creating and inspecting nodes of PostgreSQL's parse tree. */
#include "sql/bind/binder.h"

PgQuery__Node *kl_pg__new_node(struct kl_arena *a, PgQuery__Node__NodeCase kind) {
    PgQuery__Node *n = KL_ARENA_NEW(a, PgQuery__Node);
    if (n) {
        pg_query__node__init(n);
        n->node_case = kind;
    }
    return n;
}

PgQuery__Node *kl_pg__string_node(struct kl_arena *a, const char *text) {
    PgQuery__Node *n = kl_pg__new_node(a, PG_QUERY__NODE__NODE_STRING);
    PgQuery__String *s = n ? KL_ARENA_NEW(a, PgQuery__String) : NULL;
    if (!s) {
        return NULL;
    }
    pg_query__string__init(s);
    s->sval = (char *)text;
    n->string = s;
    return n;
}

static PgQuery__Node *new_constant(struct kl_arena *a, PgQuery__AConst__ValCase kind) {
    PgQuery__Node *n = kl_pg__new_node(a, PG_QUERY__NODE__NODE_A_CONST);
    PgQuery__AConst *c = n ? KL_ARENA_NEW(a, PgQuery__AConst) : NULL;
    if (!c) {
        return NULL;
    }
    pg_query__a__const__init(c);
    c->val_case = kind;
    c->location = -1;
    n->a_const = c;
    return n;
}

PgQuery__Node *kl_pg__int_node(struct kl_arena *a, int value) {
    PgQuery__Node *n = new_constant(a, PG_QUERY__A__CONST__VAL_IVAL);
    PgQuery__Integer *i = n ? KL_ARENA_NEW(a, PgQuery__Integer) : NULL;
    if (!i) {
        return NULL;
    }
    pg_query__integer__init(i);
    i->ival = value;
    n->a_const->ival = i;
    return n;
}

PgQuery__Node *kl_pg__text_node(struct kl_arena *a, const char *text) {
    PgQuery__Node *n = new_constant(a, PG_QUERY__A__CONST__VAL_SVAL);
    PgQuery__String *s = n ? KL_ARENA_NEW(a, PgQuery__String) : NULL;
    if (!s) {
        return NULL;
    }
    pg_query__string__init(s);
    s->sval = (char *)text;
    n->a_const->sval = s;
    return n;
}

PgQuery__Node *kl_pg__column_node(struct kl_arena *a, const char *rel, const char *name, int location) {
    PgQuery__Node *n = kl_pg__new_node(a, PG_QUERY__NODE__NODE_COLUMN_REF);
    PgQuery__ColumnRef *c = n ? KL_ARENA_NEW(a, PgQuery__ColumnRef) : NULL;
    PgQuery__Node **fields = c ? KL_ARENA_ARRAY(a, PgQuery__Node *, 2) : NULL;
    if (!fields) {
        return NULL;
    }
    pg_query__column_ref__init(c);
    c->fields = fields;
    c->location = location;
    if (rel) {
        fields[c->n_fields++] = kl_pg__string_node(a, rel);
    }
    fields[c->n_fields++] = kl_pg__string_node(a, name);
    n->column_ref = c;
    return fields[0] && fields[c->n_fields - 1] ? n : NULL;
}

PgQuery__Node *kl_pg__call_node(
    struct kl_arena *a, const char *name, PgQuery__Node *x, PgQuery__Node *y, int location) {
    PgQuery__Node *n = kl_pg__new_node(a, PG_QUERY__NODE__NODE_FUNC_CALL),
                  **names = KL_ARENA_ARRAY(a, PgQuery__Node *, 1), **args = KL_ARENA_ARRAY(a, PgQuery__Node *, 2);
    PgQuery__FuncCall *f = KL_ARENA_NEW(a, PgQuery__FuncCall);
    if (!n || !names || !args || !f || !x || !y || !(names[0] = kl_pg__string_node(a, name))) {
        return NULL;
    }
    pg_query__func_call__init(f);
    args[0] = x;
    args[1] = y;
    f->funcname = names;
    f->n_funcname = 1;
    f->args = args;
    f->n_args = 2;
    f->location = location;
    n->func_call = f;
    return n;
}

PgQuery__Node *kl_pg__cast_node(struct kl_arena *a, PgQuery__Node *arg, const char *type) {
    PgQuery__Node *n = kl_pg__new_node(a, PG_QUERY__NODE__NODE_TYPE_CAST),
                  **names = KL_ARENA_ARRAY(a, PgQuery__Node *, 1);
    PgQuery__TypeCast *c = KL_ARENA_NEW(a, PgQuery__TypeCast);
    PgQuery__TypeName *t = KL_ARENA_NEW(a, PgQuery__TypeName);
    if (!n || !names || !c || !t || !arg || !(names[0] = kl_pg__string_node(a, type))) {
        return NULL;
    }
    pg_query__type_cast__init(c);
    pg_query__type_name__init(t);
    t->names = names;
    t->n_names = 1;
    t->typemod = t->location = c->location = -1;
    c->arg = arg;
    c->type_name = t;
    n->type_cast = c;
    return n;
}

PgQuery__Node *kl_pg__operator_node(struct kl_arena *a, const char *op, PgQuery__Node *l, PgQuery__Node *r) {
    PgQuery__Node *n = kl_pg__new_node(a, PG_QUERY__NODE__NODE_A_EXPR), **names = KL_ARENA_ARRAY(a, PgQuery__Node *, 1);
    PgQuery__AExpr *e = KL_ARENA_NEW(a, PgQuery__AExpr);
    if (!n || !names || !e || !l || !r || !(names[0] = kl_pg__string_node(a, op))) {
        return NULL;
    }
    pg_query__a__expr__init(e);
    e->kind = PG_QUERY__A__EXPR__KIND__AEXPR_OP;
    e->name = names;
    e->n_name = 1;
    e->lexpr = l;
    e->rexpr = r;
    e->location = -1;
    n->a_expr = e;
    return n;
}

const char *kl_pg__string(const PgQuery__Node *n) {
    return n && n->node_case == PG_QUERY__NODE__NODE_STRING ? n->string->sval : NULL;
}

const char *kl_pg__text_const(const PgQuery__Node *n) {
    return n && n->node_case == PG_QUERY__NODE__NODE_A_CONST && n->a_const->val_case == PG_QUERY__A__CONST__VAL_SVAL
               ? n->a_const->sval->sval
               : NULL;
}

bool kl_pg__is_integer(const PgQuery__Node *n) {
    return n && n->node_case == PG_QUERY__NODE__NODE_A_CONST && !n->a_const->isnull &&
           (n->a_const->val_case == PG_QUERY__A__CONST__VAL_IVAL ||
               n->a_const->val_case == PG_QUERY__A__CONST__VAL__NOT_SET);
}

int32_t kl_pg__location(const PgQuery__Node *n) {
    switch (n->node_case) {
    case PG_QUERY__NODE__NODE_A_CONST:
        return n->a_const->location;
    case PG_QUERY__NODE__NODE_PARAM_REF:
        return n->param_ref->location;
    case PG_QUERY__NODE__NODE_COLUMN_REF:
        return n->column_ref->location;
    case PG_QUERY__NODE__NODE_A_EXPR:
        return n->a_expr->location;
    case PG_QUERY__NODE__NODE_BOOL_EXPR:
        return n->bool_expr->location;
    case PG_QUERY__NODE__NODE_NULL_TEST:
        return n->null_test->location;
    case PG_QUERY__NODE__NODE_BOOLEAN_TEST:
        return n->boolean_test->location;
    case PG_QUERY__NODE__NODE_FUNC_CALL:
        return n->func_call->location;
    case PG_QUERY__NODE__NODE_TYPE_CAST:
        return n->type_cast->location;
    case PG_QUERY__NODE__NODE_CASE_EXPR:
        return n->case_expr->location;
    case PG_QUERY__NODE__NODE_SUB_LINK:
        return n->sub_link->location;
    case PG_QUERY__NODE__NODE_COALESCE_EXPR:
        return n->coalesce_expr->location;
    case PG_QUERY__NODE__NODE_MIN_MAX_EXPR:
        return n->min_max_expr->location;
    case PG_QUERY__NODE__NODE_A_ARRAY_EXPR:
        return n->a_array_expr->location;
    case PG_QUERY__NODE__NODE_ROW_EXPR:
        return n->row_expr->location;
    case PG_QUERY__NODE__NODE_SQLVALUE_FUNCTION:
        return n->sqlvalue_function->location;
    case PG_QUERY__NODE__NODE_GROUPING_FUNC:
        return n->grouping_func->location;
    case PG_QUERY__NODE__NODE_COLLATE_CLAUSE:
        return n->collate_clause->location;
    case PG_QUERY__NODE__NODE_XML_EXPR:
        return n->xml_expr->location;
    case PG_QUERY__NODE__NODE_XML_SERIALIZE:
        return n->xml_serialize->location;
    default:
        return -1;
    }
}

int32_t kl_pg__leftmost(const PgQuery__Node *n) {
    int32_t at = kl_pg__location(n), below = -1;
    if (n->node_case == PG_QUERY__NODE__NODE_A_EXPR && n->a_expr->lexpr) {
        below = kl_pg__leftmost(n->a_expr->lexpr);
    } else if (n->node_case == PG_QUERY__NODE__NODE_TYPE_CAST && n->type_cast->arg) {
        below = kl_pg__leftmost(n->type_cast->arg);
    }
    return below >= 0 && (at < 0 || below < at) ? below : at;
}

bool kl_pg__is_null(const PgQuery__Node *n) {
    return n->node_case == PG_QUERY__NODE__NODE_A_CONST && n->a_const->isnull;
}

bool kl_pg__is_default(const PgQuery__Node *n) { return !n || n->node_case == PG_QUERY__NODE__NODE_SET_TO_DEFAULT; }

static bool any_of(PgQuery__Node *const *nodes, size_t n, bool (*is)(const PgQuery__Node *n)) {
    size_t i = 0;
    while (i < n && !kl_pg__any(nodes[i], is)) {
        i++;
    }
    return i < n;
}

bool kl_pg__any(const PgQuery__Node *n, bool (*is)(const PgQuery__Node *n)) {
    if (!n || is(n)) {
        return n != NULL;
    }
    switch (n->node_case) {
    case PG_QUERY__NODE__NODE_FUNC_CALL:
        return any_of(n->func_call->args, n->func_call->n_args, is);
    case PG_QUERY__NODE__NODE_A_EXPR:
        return kl_pg__any(n->a_expr->lexpr, is) || kl_pg__any(n->a_expr->rexpr, is);
    case PG_QUERY__NODE__NODE_ROW_EXPR:
        return any_of(n->row_expr->args, n->row_expr->n_args, is);
    case PG_QUERY__NODE__NODE_LIST:
        return any_of(n->list->items, n->list->n_items, is);
    case PG_QUERY__NODE__NODE_BOOL_EXPR:
        return any_of(n->bool_expr->args, n->bool_expr->n_args, is);
    case PG_QUERY__NODE__NODE_NULL_TEST:
        return kl_pg__any(n->null_test->arg, is);
    case PG_QUERY__NODE__NODE_BOOLEAN_TEST:
        return kl_pg__any(n->boolean_test->arg, is);
    case PG_QUERY__NODE__NODE_TYPE_CAST:
        return kl_pg__any(n->type_cast->arg, is);
    case PG_QUERY__NODE__NODE_COALESCE_EXPR:
        return any_of(n->coalesce_expr->args, n->coalesce_expr->n_args, is);
    case PG_QUERY__NODE__NODE_MIN_MAX_EXPR:
        return any_of(n->min_max_expr->args, n->min_max_expr->n_args, is);
    case PG_QUERY__NODE__NODE_CASE_EXPR:
        return kl_pg__any(n->case_expr->arg, is) || any_of(n->case_expr->args, n->case_expr->n_args, is) ||
               kl_pg__any(n->case_expr->defresult, is);
    case PG_QUERY__NODE__NODE_A_ARRAY_EXPR:
        return any_of(n->a_array_expr->elements, n->a_array_expr->n_elements, is);
    case PG_QUERY__NODE__NODE_A_INDIRECTION:
        return kl_pg__any(n->a_indirection->arg, is) ||
               any_of(n->a_indirection->indirection, n->a_indirection->n_indirection, is);
    case PG_QUERY__NODE__NODE_A_INDICES:
        return kl_pg__any(n->a_indices->lidx, is) || kl_pg__any(n->a_indices->uidx, is);
    case PG_QUERY__NODE__NODE_CASE_WHEN:
        return kl_pg__any(n->case_when->expr, is) || kl_pg__any(n->case_when->result, is);
    default:
        return false;
    }
}

const PgQuery__AExpr *kl_pg__search(const PgQuery__Node *n) {
    const PgQuery__AExpr *e = n->node_case == PG_QUERY__NODE__NODE_A_EXPR ? n->a_expr : NULL;
    const char *op = e && e->kind == PG_QUERY__A__EXPR__KIND__AEXPR_OP ? kl_pg__string(e->name[e->n_name - 1]) : NULL;
    return op && strcmp(op, "@@") == 0 && e->lexpr ? e : NULL; /* a prefix operator such as -x has no left operand */
}

bool kl_pg__same_name(const char *a, const char *b) { return kl_slice_ieq_str(kl_slice_str(a), b); }

bool kl_pg__is_count(const PgQuery__Node *n) {
    const PgQuery__FuncCall *f = n->node_case == PG_QUERY__NODE__NODE_FUNC_CALL ? n->func_call : NULL;
    const char *name = f != NULL ? kl_pg__string(f->funcname[f->n_funcname - 1]) : NULL;
    return name != NULL && strcmp(name, "count") == 0;
}

bool kl_pg__is_star(const PgQuery__Node *val, const PgQuery__ColumnRef **ret_ref) {
    const PgQuery__ColumnRef *ref = val && val->node_case == PG_QUERY__NODE__NODE_COLUMN_REF ? val->column_ref : NULL;
    if (ret_ref) {
        *ret_ref = ref;
    }
    return ref && ref->n_fields > 0 && ref->fields[ref->n_fields - 1]->node_case == PG_QUERY__NODE__NODE_A_STAR;
}

struct kl_slice kl_sql__func_name(const PgQuery__FuncCall *f) {
    const PgQuery__Node *last = f->n_funcname > 0 ? f->funcname[f->n_funcname - 1] : NULL;
    if (!last || last->node_case != PG_QUERY__NODE__NODE_STRING) {
        return KL_S("");
    }
    if (f->n_funcname > 1) {
        static const char *const qualified[] = {"auth.uid", "auth.role", "auth.jwt", "auth.email", "auth.actor",
            "realtime.topic", "realtime.send", "realtime.broadcast_changes"};
        const PgQuery__Node *schema = f->funcname[f->n_funcname - 2];
        const char *ns = f->n_funcname == 2 ? kl_pg__string(schema) : NULL;
        for (size_t i = 0; ns != NULL && i < KL_LEN(qualified); i++) {
            const char *dot = strchr(qualified[i], '.');
            if (kl_slice_eq_str(kl_slice(qualified[i], (size_t)(dot - qualified[i])), ns) &&
                strcmp(dot + 1, last->string->sval) == 0) {
                return kl_slice_str(qualified[i]);
            }
        }
        if (f->n_funcname > 2 || schema->node_case != PG_QUERY__NODE__NODE_STRING ||
            strcmp(schema->string->sval, "pg_catalog") != 0) {
            return KL_S("");
        }
    }
    return kl_pg__slice(last->string->sval);
}

bool kl_pg__array_as_link(const PgQuery__AExpr *e, PgQuery__SubLink *ret) {
    bool any = e->kind == PG_QUERY__A__EXPR__KIND__AEXPR_OP_ANY;
    if ((!any && e->kind != PG_QUERY__A__EXPR__KIND__AEXPR_OP_ALL) ||
        e->rexpr->node_case != PG_QUERY__NODE__NODE_SUB_LINK ||
        e->rexpr->sub_link->sub_link_type != PG_QUERY__SUB_LINK_TYPE__ARRAY_SUBLINK) {
        return false;
    }
    *ret = *e->rexpr->sub_link;
    ret->sub_link_type = any ? PG_QUERY__SUB_LINK_TYPE__ANY_SUBLINK : PG_QUERY__SUB_LINK_TYPE__ALL_SUBLINK;
    ret->testexpr = e->lexpr;
    ret->oper_name = e->name;
    ret->n_oper_name = e->n_name;
    return true;
}

void kl_sql__order_direction(const PgQuery__SortBy *sort, bool *ret_descending, bool *ret_nulls_first) {
    *ret_descending = sort->sortby_dir == PG_QUERY__SORT_BY_DIR__SORTBY_DESC;
    *ret_nulls_first = sort->sortby_nulls == PG_QUERY__SORT_BY_NULLS__SORTBY_NULLS_DEFAULT
                           ? *ret_descending
                           : sort->sortby_nulls == PG_QUERY__SORT_BY_NULLS__SORTBY_NULLS_FIRST;
}

/* Returns the alias or name of a FROM item, or NULL if it has none or is a join. */
static const char *item_name(const PgQuery__Node *n) {
    switch (n->node_case) {
    case PG_QUERY__NODE__NODE_RANGE_VAR:
        return n->range_var->alias ? n->range_var->alias->aliasname : n->range_var->relname;
    case PG_QUERY__NODE__NODE_RANGE_SUBSELECT:
        return n->range_subselect->alias ? n->range_subselect->alias->aliasname : NULL;
    case PG_QUERY__NODE__NODE_RANGE_FUNCTION:
        return n->range_function->alias ? n->range_function->alias->aliasname : NULL;
    default:
        return NULL;
    }
}

bool kl_pg__has_item(const PgQuery__Node *n, const char *name) {
    while (n && n->node_case == PG_QUERY__NODE__NODE_JOIN_EXPR) {
        if (n->join_expr->rarg && kl_pg__has_item(n->join_expr->rarg, name)) {
            return true;
        }
        n = n->join_expr->larg;
    }
    const char *item = n ? item_name(n) : NULL;
    return item && kl_pg__same_name(item, name);
}

bool kl_pg__is_window_call(const PgQuery__Node *n) {
    return n->node_case == PG_QUERY__NODE__NODE_FUNC_CALL && n->func_call->over != NULL;
}
