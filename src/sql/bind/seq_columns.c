/* Tracks which columns of a statement hold a _seq (ADR 084).
 *
 * A row that a transaction writes in its workspace (its private buffer of uncommitted writes) has a provisional _seq
 * until the commit. Such a value may be compared, sorted and returned: the engine replaces it in the result columns
 * that the plan lists. Any other use would keep the provisional number, so this pass wraps the operand in a call of
 * :committed_seq, which fails for a provisional value. The comments below call this "the check".
 *
 * The pass works on the parse tree before binding, so it covers both executors. A value still counts as a _seq after it
 * passes through subqueries, WITH, views, set operations, casts to BIGINT, and expressions that return one of their
 * inputs unchanged. Names that do not resolve are ignored here, because the binder reports them. New nodes are
 * allocated with malloc, like the rest of the tree. */
#include "sql/bind/binder.h"

#include <stdlib.h>

#define STEPS_MAX (1 << 22) /* maximum units of work for listing and searching columns in one statement */
#define COLUMN_STEPS 16     /* units of work for listing one column */
#define VIEW_BYTE_STEPS 8   /* units of work for parsing one byte of a view */
#define VIEW_DEPTH_MAX 64
#define BY_NAME INT32_MIN

struct column {
    const char *rel, *name;
    int position;   /* position in the select list, as in struct kl_seq_output, or BY_NAME */
    bool is_seq;    /* true if the column holds a row version (_seq) */
    bool is_hidden; /* true for the _seq column of a table, which * omits */
    /* True for NULL or an integer constant, which may appear in the same result column as _seq values. */
    bool is_neutral;
    /* the select list expression that produces the column, or NULL if that expression is not in this parse tree */
    PgQuery__Node *source;
};

struct columns {
    struct column *at;
    size_t n, cap;
    bool is_unordered; /* true if columns are missing or reordered, so that their positions are unknown */
};

struct cte {
    const struct cte *next;
    const char *name;
    struct columns columns;
};

struct scope {
    const struct scope *outer;
    const struct cte *ctes;
    struct columns columns;
};

struct pass {
    const struct kl_sql_ctx *ctx;
    const struct kl_query_input *in; /* the statement being bound, or NULL inside a view */
    struct kl_arena *arena;
    size_t steps;
    unsigned view_depth;
    bool names_view;
    bool failed; /* true if the work limit (STEPS_MAX) or the memory budget is exhausted */
};

static bool is_seq(struct pass *p, const struct scope *s, PgQuery__Node *n);
static struct columns query_columns(struct pass *p, const struct scope *outer, PgQuery__Node *n);

/* ---- lists of columns ---- */

static bool spend(struct pass *p, size_t steps) {
    p->steps += steps;
    p->failed |= p->steps > STEPS_MAX;
    return !p->failed;
}

/* Appends a column, or sets p->failed. */
static void add(struct pass *p, struct columns *list, struct column c) {
    if (!spend(p, COLUMN_STEPS)) {
        return;
    }
    if (list->n == list->cap) {
        size_t cap = KL_MAX(2 * list->cap, (size_t)8);
        struct column *at = KL_ARENA_ARRAY(p->arena, struct column, cap);
        if (at == NULL) {
            p->failed = true;
            return;
        }
        for (size_t i = 0; i < list->n; i++) {
            at[i] = list->at[i];
        }
        list->at = at;
        list->cap = cap;
    }
    list->at[list->n++] = c;
}

/* Appends all columns of `from`. If `rel` is not NULL, it becomes their relation name. */
static void add_all(struct pass *p, struct columns *list, const struct columns *from, const char *rel) {
    for (size_t i = 0; i < from->n; i++) {
        struct column c = from->at[i];
        c.rel = rel != NULL ? rel : c.rel;
        add(p, list, c);
    }
    list->is_unordered |= from->is_unordered;
}

/* ---- adding checks ---- */

static PgQuery__Node *new_node(PgQuery__Node__NodeCase kind) {
    PgQuery__Node *n = kl_xmalloc(sizeof(*n));
    pg_query__node__init(n);
    n->node_case = kind;
    return n;
}

/* Wraps the expression, in place, in :committed_seq(expression), which fails for the provisional _seq of an uncommitted
 * row. */
static void add_check(PgQuery__Node *n) {
    PgQuery__FuncCall *f = kl_xmalloc(sizeof(*f));
    pg_query__func_call__init(f);
    f->location = kl_pg__location(n);
    f->n_funcname = f->n_args = 1;
    f->funcname = kl_xmalloc(sizeof(*f->funcname));
    f->funcname[0] = new_node(PG_QUERY__NODE__NODE_STRING);
    f->funcname[0]->string = kl_xmalloc(sizeof(PgQuery__String));
    pg_query__string__init(f->funcname[0]->string);
    f->funcname[0]->string->sval = kl_xstrdup(KL_COMMITTED_SEQ);
    f->args = kl_xmalloc(sizeof(*f->args));
    f->args[0] = kl_xmalloc(sizeof(*n));
    *f->args[0] = *n;
    pg_query__node__init(n);
    n->node_case = PG_QUERY__NODE__NODE_FUNC_CALL;
    n->func_call = f;
}

/* Wraps the expression that produces a _seq column in :committed_seq. Used where the column's consumer cannot be
 * wrapped. */
static void check_column(struct column *c) {
    if (c->is_seq && c->source != NULL) {
        const PgQuery__Node *n = c->source;
        bool is_checked = n->node_case == PG_QUERY__NODE__NODE_FUNC_CALL &&
                          kl_slice_eq_str(kl_sql__func_name(n->func_call), KL_COMMITTED_SEQ);
        if (!is_checked) {
            add_check(c->source);
        }
        c->is_seq = false;
    }
}

static void check_columns(struct columns *list) {
    for (size_t i = 0; i < list->n; i++) {
        check_column(&list->at[i]);
    }
}

/* Visits an expression whose value is stored or used in a computation, and wraps it in :committed_seq if that value is
 * a _seq. */
static void compute(struct pass *p, const struct scope *s, PgQuery__Node *n) {
    if (is_seq(p, s, n)) {
        add_check(n);
    }
}

/* Visits an expression that is only compared, sorted or grouped by, for which the provisional _seq of an uncommitted
 * row is acceptable. */
static void compare(struct pass *p, const struct scope *s, PgQuery__Node *n);

static void compare_all(struct pass *p, const struct scope *s, PgQuery__Node *const *items, size_t n) {
    for (size_t i = 0; i < n; i++) {
        compare(p, s, items[i]);
    }
}

static void compare(struct pass *p, const struct scope *s, PgQuery__Node *n) {
    if (n != NULL && n->node_case == PG_QUERY__NODE__NODE_LIST) {
        compare_all(p, s, n->list->items, n->list->n_items);
    } else if (n != NULL && n->node_case == PG_QUERY__NODE__NODE_ROW_EXPR) {
        compare_all(p, s, n->row_expr->args, n->row_expr->n_args);
    } else {
        is_seq(p, s, n);
    }
}

typedef void visit_fn(struct pass *p, const struct scope *s, PgQuery__Node *n);

/* Calls `visit` for the nearest descendant nodes of a protobuf message. */
static void each_child(struct pass *p, const struct scope *s, ProtobufCMessage *m, visit_fn *visit) {
    const ProtobufCMessageDescriptor *d = m->descriptor;
    /* A Node is a union of message pointers, so any member (here `list`) gives its content. */
    if (d == &pg_query__node__descriptor) {
        PgQuery__Node *n = (PgQuery__Node *)m;
        if (n->node_case != PG_QUERY__NODE__NODE__NOT_SET) {
            each_child(p, s, &n->list->base, visit);
        }
        return;
    }
    for (const ProtobufCFieldDescriptor *f = d->fields; f < d->fields + d->n_fields; f++) {
        if (f->type != PROTOBUF_C_TYPE_MESSAGE || (f->flags & PROTOBUF_C_FIELD_FLAG_ONEOF)) {
            continue; /* skip oneof fields: outside Node, the only oneof holds a constant's value */
        }
        ProtobufCMessage **items = (ProtobufCMessage **)((char *)m + f->offset);
        size_t n = 1;
        if (f->label == PROTOBUF_C_LABEL_REPEATED) {
            n = *(size_t *)((char *)m + f->quantifier_offset);
            items = *(ProtobufCMessage ***)items;
        }
        for (size_t i = 0; i < n; i++) {
            if (items[i] != NULL && items[i]->descriptor == &pg_query__node__descriptor) {
                visit(p, s, (PgQuery__Node *)items[i]);
            } else if (items[i] != NULL) {
                each_child(p, s, items[i], visit);
            }
        }
    }
}

/* ---- expressions ---- */

/* Returns true for NULL, an integer constant, and a parameter of integer or unknown type. */
static bool is_neutral(const struct pass *p, const PgQuery__Node *n) {
    if (n->node_case == PG_QUERY__NODE__NODE_PARAM_REF && p->in != NULL) {
        unsigned i = (unsigned)n->param_ref->number - 1;
        return i < p->in->n_types && (kl_type_is_integer(p->in->types[i].id) || p->in->types[i].id == KL_T_NULL);
    }
    return kl_pg__is_null(n) || kl_pg__is_integer(n);
}

/* Returns true if a column reference resolves to a _seq. A whole-row reference counts as a computation on all of the
 * row's columns, so its _seq columns are wrapped in :committed_seq. */
static bool column_is_seq(struct pass *p, const struct scope *scope, const PgQuery__ColumnRef *ref) {
    const char *name = kl_pg__string(ref->fields[ref->n_fields - 1]);
    const char *rel = ref->n_fields > 1 ? kl_pg__string(ref->fields[ref->n_fields - 2]) : NULL;
    for (const struct scope *s = scope; name != NULL && s != NULL && spend(p, s->columns.n); s = s->outer) {
        bool found = false, seq = false;
        for (size_t i = 0; i < s->columns.n; i++) {
            const struct column *c = &s->columns.at[i];
            if (kl_pg__same_name(c->name, name) && (rel == NULL || kl_pg__same_name(c->rel, rel))) {
                found = true;
                seq |= c->is_seq;
            }
        }
        if (found) {
            return seq;
        }
    }
    const char *row = name != NULL ? name : rel;
    for (const struct scope *s = scope; row != NULL && s != NULL && spend(p, s->columns.n); s = s->outer) {
        for (size_t i = 0; i < s->columns.n; i++) {
            if (kl_pg__same_name(s->columns.at[i].rel, row)) {
                check_column(&s->columns.at[i]);
            }
        }
    }
    return false;
}

/* Visits the alternatives of an expression such as COALESCE, and returns true if its result is a _seq. If other kinds
 * of values are mixed in, the _seq alternatives are wrapped in :committed_seq instead. */
static bool choice_is_seq(struct pass *p, const struct scope *s, PgQuery__Node *const *items, size_t n) {
    bool *seq = KL_ARENA_ARRAY(p->arena, bool, n + 1), any = false, mixed = false;
    p->failed |= seq == NULL;
    for (size_t i = 0; i < n && !p->failed; i++) {
        seq[i] = is_seq(p, s, items[i]);
        any |= seq[i];
        mixed |= !seq[i] && items[i] != NULL && !is_neutral(p, items[i]);
    }
    for (size_t i = 0; i < n && mixed && !p->failed; i++) {
        if (seq[i]) {
            add_check(items[i]);
        }
    }
    return any && !mixed;
}

/* Visits a CASE expression, and returns true if its result is a _seq. */
static bool case_is_seq(struct pass *p, const struct scope *s, PgQuery__CaseExpr *c) {
    PgQuery__Node **results = KL_ARENA_ARRAY(p->arena, PgQuery__Node *, c->n_args + 1);
    if (results == NULL) {
        p->failed = true;
        return false;
    }
    compare(p, s, c->arg);
    for (size_t i = 0; i < c->n_args; i++) {
        compare(p, s, c->args[i]->case_when->expr);
        results[i] = c->args[i]->case_when->result;
    }
    results[c->n_args] = c->defresult;
    return choice_is_seq(p, s, results, c->n_args + 1);
}

static bool is_one_of(struct kl_slice name, const char *const *names) {
    while (*names != NULL && !kl_slice_eq_str(name, *names)) {
        names++;
    }
    return *names != NULL;
}

/* Visits a function call, and returns true if its result is a _seq. This happens with aggregates and window functions
 * that return a value of their first argument. */
static bool call_is_seq(struct pass *p, const struct scope *s, PgQuery__FuncCall *f) {
    static const char *const selecting[] = {
        "min", "max", "first_value", "last_value", "nth_value", "lag", "lead", "any_value", NULL};
    struct kl_slice name = kl_sql__func_name(f);
    bool selects = is_one_of(name, selecting) && f->n_args > 0 && f->n_args < 3;
    compare(p, s, f->agg_filter);
    /* An aggregate computes its result from its WITHIN GROUP keys, but only compares ordinary ORDER BY keys. */
    for (size_t i = 0; i < f->n_agg_order; i++) {
        if (f->agg_within_group) {
            compute(p, s, f->agg_order[i]->sort_by->node);
        } else {
            compare(p, s, f->agg_order[i]->sort_by->node);
        }
    }
    if (f->over != NULL) {
        each_child(p, s, &f->over->base, compare);
    }
    for (size_t i = selects; i < f->n_args; i++) {
        if (kl_slice_eq_str(name, "count")) {
            compare(p, s, f->args[i]);
        } else {
            compute(p, s, f->args[i]);
        }
    }
    return selects && is_seq(p, s, f->args[0]);
}

/* Visits an operator expression, and returns true if its result is a _seq. Only NULLIF can return one. */
static bool operator_is_seq(struct pass *p, const struct scope *s, PgQuery__AExpr *e) {
    static const char *const comparisons[] = {"=", "<>", "!=", "<", "<=", ">", ">=", NULL};
    if (e->kind == PG_QUERY__A__EXPR__KIND__AEXPR_NULLIF) {
        return choice_is_seq(p, s, (PgQuery__Node *[]){e->lexpr, e->rexpr}, 2);
    }
    bool compares = is_one_of(kl_pg__slice(kl_pg__string(e->name[e->n_name - 1])), comparisons) ||
                    (e->kind >= PG_QUERY__A__EXPR__KIND__AEXPR_BETWEEN &&
                        e->kind <= PG_QUERY__A__EXPR__KIND__AEXPR_NOT_BETWEEN_SYM);
    visit_fn *visit = compares ? compare : compute;
    visit(p, s, e->lexpr);
    visit(p, s, e->rexpr);
    return false;
}

/* Visits a subquery in an expression, and returns true if it is a scalar subquery that returns a _seq. */
static bool subquery_is_seq(struct pass *p, const struct scope *s, PgQuery__SubLink *link) {
    struct columns columns = query_columns(p, s, link->subselect);
    compare(p, s, link->testexpr);
    if (link->sub_link_type == PG_QUERY__SUB_LINK_TYPE__ARRAY_SUBLINK) {
        check_columns(&columns);
    }
    return link->sub_link_type == PG_QUERY__SUB_LINK_TYPE__EXPR_SUBLINK && columns.n == 1 && columns.at[0].is_seq;
}

static bool is_bigint(const PgQuery__TypeName *t) {
    static const char *const names[] = {"int8", "bigint", NULL};
    return t->n_array_bounds == 0 && is_one_of(kl_pg__slice(kl_pg__string(t->names[t->n_names - 1])), names);
}

/* Adds the required :committed_seq calls inside an expression, which may be NULL. Returns true if its value is a
 * _seq. */
static bool is_seq(struct pass *p, const struct scope *s, PgQuery__Node *n) {
    if (n == NULL || p->failed) {
        return false;
    }
    switch (n->node_case) {
    case PG_QUERY__NODE__NODE_COLUMN_REF:
        return column_is_seq(p, s, n->column_ref);
    case PG_QUERY__NODE__NODE_A_EXPR:
        return operator_is_seq(p, s, n->a_expr);
    case PG_QUERY__NODE__NODE_FUNC_CALL:
        return call_is_seq(p, s, n->func_call);
    case PG_QUERY__NODE__NODE_CASE_EXPR:
        return case_is_seq(p, s, n->case_expr);
    case PG_QUERY__NODE__NODE_COALESCE_EXPR:
        return choice_is_seq(p, s, n->coalesce_expr->args, n->coalesce_expr->n_args);
    case PG_QUERY__NODE__NODE_MIN_MAX_EXPR:
        return choice_is_seq(p, s, n->min_max_expr->args, n->min_max_expr->n_args);
    case PG_QUERY__NODE__NODE_SUB_LINK:
        return subquery_is_seq(p, s, n->sub_link);
    case PG_QUERY__NODE__NODE_TYPE_CAST:
        if (is_bigint(n->type_cast->type_name)) {
            return is_seq(p, s, n->type_cast->arg);
        }
        compute(p, s, n->type_cast->arg);
        return false;
    case PG_QUERY__NODE__NODE_MULTI_ASSIGN_REF:
        if (n->multi_assign_ref->source->node_case == PG_QUERY__NODE__NODE_SUB_LINK) {
            struct columns assigned = query_columns(p, s, n->multi_assign_ref->source->sub_link->subselect);
            check_columns(&assigned);
            return false;
        }
        compute(p, s, n->multi_assign_ref->source);
        return false;
    case PG_QUERY__NODE__NODE_NULL_TEST:
    case PG_QUERY__NODE__NODE_SORT_BY:
    case PG_QUERY__NODE__NODE_WINDOW_DEF:
    case PG_QUERY__NODE__NODE_GROUPING_SET:
    case PG_QUERY__NODE__NODE_GROUPING_FUNC:
        each_child(p, s, &n->base, compare);
        return false;
    default:
        each_child(p, s, &n->base, compute);
        return false;
    }
}

/* ---- FROM ---- */

/* Applies a list of column aliases. If the column positions are unknown, the _seq columns cannot be tracked and are
 * wrapped in :committed_seq. */
static void rename_columns(struct columns *list, PgQuery__Node *const *names, size_t n) {
    if (n > 0 && list->is_unordered) {
        check_columns(list);
    }
    for (size_t i = 0; i < n && i < list->n && !list->is_unordered; i++) {
        list->at[i].name = kl_pg__string(names[i]);
    }
}

/* Returns the context in which the names of a view are resolved. It points to *session. */
static struct kl_sql_ctx view_context(
    const struct kl_sql_ctx *ctx, const struct kl_table *view, struct kl_session *session) {
    *session = *ctx->session;
    session->ns = kl_slice_str(view->view_ns);
    session->in_view = true;
    return (struct kl_sql_ctx){.cat = ctx->cat, .session = session, .live = ctx->live};
}

/* Marks those of the view's columns in `list` that hold a _seq. */
static void mark_view(struct pass *p, const struct kl_table *view, struct columns *list) {
    PgQuery__ParseResult *tree;
    struct kl_err ignored = {0};
    if (p->view_depth == VIEW_DEPTH_MAX || !spend(p, VIEW_BYTE_STEPS * strlen(view->view_sql)) ||
        kl_pg__parse(view->view_sql, false, &tree, &ignored) != KL_OK) {
        return;
    }
    struct kl_session session;
    struct kl_sql_ctx ctx = view_context(p->ctx, view, &session);
    struct pass inner = {.ctx = &ctx, .arena = p->arena, .steps = p->steps, .view_depth = p->view_depth + 1};
    struct columns query = query_columns(&inner, NULL, tree->n_stmts == 1 ? tree->stmts[0]->stmt : NULL);
    p->steps = inner.steps;
    p->failed = inner.failed;
    bool by_position = !query.is_unordered && query.n == list->n;
    for (size_t i = 0; i < query.n; i++) {
        int col = by_position ? (int)i : kl_table_col(view, kl_slice_str(query.at[i].name));
        if (col >= 0 && (size_t)col < list->n) {
            list->at[col].is_seq = query.at[i].is_seq;
        }
    }
    pg_query__parse_result__free_unpacked(tree, NULL);
}

static struct kl_table *find_table(const struct pass *p, const PgQuery__RangeVar *v) {
    struct kl_rel_name name = {.ns = kl_pg__slice(v->schemaname), .name = kl_pg__slice(v->relname)};
    struct kl_table *t;
    if (kl_sql__find_table(p->ctx, &name, &t, NULL) != KL_OK) {
        return NULL;
    }
    bool has_user_column = p->ctx->users == KL_USERS_ALL && t->type == KL_TABLE_USER && kl_table_has_owners(t);
    return has_user_column ? kl_table_all_users(t) : t;
}

/* Returns the columns of a table or view. */
static struct columns table_columns(struct pass *p, const PgQuery__RangeVar *v) {
    const struct kl_table *t = find_table(p, v);
    struct columns list = {.is_unordered = t == NULL};
    for (size_t i = 0; t != NULL && i < t->n_cols; i++) {
        add(p, &list, (struct column){.name = t->cols[i].name});
    }
    if (t != NULL && t->type == KL_TABLE_VIEW) {
        mark_view(p, t, &list);
    } else if (t != NULL && kl_table_is_stored(t)) {
        add(p, &list, (struct column){.name = "_seq", .is_seq = true, .is_hidden = true});
    }
    return list;
}

/* Returns the columns of a name in FROM: a WITH item, the RETURNING list of an already executed WITH item, a table or a
 * view. */
static struct columns relation_columns(struct pass *p, const struct scope *s, const PgQuery__RangeVar *v) {
    struct columns list = {0};
    bool is_bare = kl_pg__slice(v->schemaname).len == 0;
    for (const struct cte *c = s->ctes; is_bare && c != NULL && spend(p, 1); c = c->next) {
        if (strcmp(c->name, v->relname) == 0) {
            add_all(p, &list, &c->columns, NULL);
            return list;
        }
    }
    for (size_t k = 0; is_bare && k < p->ctx->n_cte_results; k++) {
        const struct kl_cte_result *g = &p->ctx->cte_results[k];
        if (kl_slice_eq_str(g->name, v->relname)) {
            const struct kl_sink_col *cols = g->plan->write != NULL ? g->plan->write->ret_cols : g->plan->select->cols;
            for (size_t i = 0; i < g->table->n_cols; i++) {
                bool seq = kl_plan_output_is_seq(g->plan, cols, g->table->n_cols, i);
                add(p, &list, (struct column){.name = g->table->cols[i].name, .is_seq = seq});
            }
            return list;
        }
    }
    return table_columns(p, v);
}

/* Adds the columns of a relation to the scope, under its alias if it has one. */
static void add_relation(
    struct pass *p, struct scope *s, struct columns columns, const char *name, const PgQuery__Alias *alias) {
    if (alias != NULL) {
        name = alias->aliasname;
        rename_columns(&columns, alias->colnames, alias->n_colnames);
    }
    add_all(p, &s->columns, &columns, name);
}

/* Adds the columns of an item of FROM to the scope. */
static void add_item(struct pass *p, struct scope *s, PgQuery__Node *n) {
    if (n->node_case == PG_QUERY__NODE__NODE_RANGE_VAR) {
        add_relation(p, s, relation_columns(p, s, n->range_var), n->range_var->relname, n->range_var->alias);
    } else if (n->node_case == PG_QUERY__NODE__NODE_RANGE_SUBSELECT) {
        const PgQuery__RangeSubselect *r = n->range_subselect;
        const struct scope without_siblings = {.outer = s->outer, .ctes = s->ctes};
        add_relation(p, s, query_columns(p, r->lateral ? s : &without_siblings, r->subquery), "", r->alias);
    } else if (n->node_case == PG_QUERY__NODE__NODE_JOIN_EXPR) {
        PgQuery__JoinExpr *j = n->join_expr;
        struct scope own = {.outer = s, .ctes = s->ctes};
        struct scope *joined = j->alias != NULL ? &own : s;
        add_item(p, joined, j->larg);
        add_item(p, joined, j->rarg);
        compare(p, joined, j->quals);
        joined->columns.is_unordered |= j->is_natural || j->n_using_clause > 0;
        if (j->alias != NULL) {
            add_relation(p, s, own.columns, NULL, j->alias);
        }
    } else { /* the FROM item is a function, whose columns never hold a row version (_seq) */
        const PgQuery__Alias *a = n->node_case == PG_QUERY__NODE__NODE_RANGE_FUNCTION ? n->range_function->alias : NULL;
        each_child(p, s, &n->base, compute);
        for (size_t i = 0; a != NULL && i < a->n_colnames; i++) {
            add(p, &s->columns, (struct column){.rel = a->aliasname, .name = kl_pg__string(a->colnames[i])});
        }
        s->columns.is_unordered = true;
    }
}

static void add_items(struct pass *p, struct scope *s, PgQuery__Node *const *items, size_t n) {
    for (size_t i = 0; i < n; i++) {
        add_item(p, s, items[i]);
    }
}

/* ---- queries ---- */

/* Returns the columns of a select list or RETURNING list. */
static struct columns output_columns(struct pass *p, const struct scope *s, PgQuery__Node *const *targets, size_t n) {
    struct columns list = {0};
    size_t first_star = n, last_star = 0;
    for (size_t i = 0; i < n; i++) {
        if (kl_pg__is_star(targets[i]->res_target->val, NULL)) {
            first_star = KL_MIN(first_star, i);
            last_star = i;
        }
    }
    for (size_t i = 0; i < n; i++) {
        PgQuery__ResTarget *t = targets[i]->res_target;
        const PgQuery__ColumnRef *star;
        if (kl_pg__is_star(t->val, &star)) {
            const char *rel = star->n_fields > 1 ? kl_pg__string(star->fields[star->n_fields - 2]) : NULL;
            for (size_t k = 0; k < s->columns.n && spend(p, 1); k++) {
                struct column c = s->columns.at[k];
                c.position = BY_NAME;
                if (!c.is_hidden && (rel == NULL || kl_pg__same_name(c.rel, rel))) {
                    add(p, &list, c);
                }
            }
            list.is_unordered |= s->columns.is_unordered;
            continue;
        }
        struct column c = {.name = t->name, .position = BY_NAME, .source = t->val, .is_neutral = is_neutral(p, t->val)};
        if (i < first_star) {
            c.position = (int)i;
        } else if (i > last_star) {
            c.position = (int)i - (int)n;
        }
        if (t->name[0] == '\0') {
            c.name = kl_sql__output_name(t->val);
        }
        c.is_seq = is_seq(p, s, t->val);
        add(p, &list, c);
    }
    return list;
}

/* Combines the columns of the two sides of a set operation into `left`. */
static void merge_columns(struct columns *left, struct columns *right) {
    if (left->is_unordered || right->is_unordered || left->n != right->n) {
        check_columns(left);
        check_columns(right);
        return;
    }
    for (size_t i = 0; i < left->n; i++) {
        struct column *l = &left->at[i], *r = &right->at[i];
        if (l->is_seq != r->is_seq && !l->is_neutral && !r->is_neutral) {
            check_column(l->is_seq ? l : r);
        }
        if (!l->is_seq) {
            l->source = r->source;
        }
        l->is_seq |= r->is_seq;
        l->is_neutral &= r->is_neutral;
    }
}

static struct columns select_columns(struct pass *p, const struct scope *outer, PgQuery__SelectStmt *select);

/* Finds the columns of a WITH item, which is already in the scope if it is recursive. */
static void find_cte_columns(struct pass *p, const struct scope *s, PgQuery__CommonTableExpr *item, struct cte *cte) {
    PgQuery__SelectStmt *select =
        item->ctequery->node_case == PG_QUERY__NODE__NODE_SELECT_STMT ? item->ctequery->select_stmt : NULL;
    if (s->ctes != cte || select == NULL || select->larg == NULL || select->with_clause != NULL) {
        cte->columns = query_columns(p, s, item->ctequery);
        rename_columns(&cte->columns, item->aliascolnames, item->n_aliascolnames);
        return;
    }
    cte->columns = select_columns(p, s, select->larg);
    rename_columns(&cte->columns, item->aliascolnames, item->n_aliascolnames);
    for (size_t i = 0; i < cte->columns.n; i++) {
        /* A NULL or integer constant in the initial query counts as an ordinary value here, because the recursive term
         * reads the column before the two branches are merged. */
        cte->columns.at[i].is_neutral = false;
    }
    struct columns recursive = select_columns(p, s, select->rarg);
    merge_columns(&cte->columns, &recursive);
}

/* Returns a scope without columns, in which the items of `with` are visible. */
static struct scope open_scope(struct pass *p, const struct scope *outer, const PgQuery__WithClause *with) {
    struct scope s = {.outer = outer, .ctes = outer != NULL ? outer->ctes : NULL};
    for (size_t i = 0; with != NULL && i < with->n_ctes; i++) {
        struct cte *cte = KL_ARENA_NEW(p->arena, struct cte);
        if (cte == NULL) {
            p->failed = true;
            break;
        }
        *cte = (struct cte){.next = s.ctes, .name = with->ctes[i]->common_table_expr->ctename};
        if (with->recursive) {
            s.ctes = cte;
        }
        find_cte_columns(p, &s, with->ctes[i]->common_table_expr, cte);
        s.ctes = cte;
    }
    return s;
}

/* Adds the required :committed_seq calls inside a SELECT, VALUES or set operation, and returns its columns. */
static struct columns select_columns(struct pass *p, const struct scope *outer, PgQuery__SelectStmt *select) {
    struct scope s = open_scope(p, outer, select->with_clause);
    struct columns list = {.is_unordered = true};
    if (select->larg != NULL) {
        list = select_columns(p, &s, select->larg);
        struct columns right = select_columns(p, &s, select->rarg);
        merge_columns(&list, &right);
    } else if (select->n_values_lists > 0) {
        for (size_t i = 0; i < select->n_values_lists; i++) {
            compute(p, &s, select->values_lists[i]);
        }
    } else {
        add_items(p, &s, select->from_clause, select->n_from_clause);
        list = output_columns(p, &s, select->target_list, select->n_target_list);
    }
    compare(p, &s, select->where_clause);
    compare(p, &s, select->having_clause);
    compare_all(p, &s, select->group_clause, select->n_group_clause);
    compare_all(p, &s, select->distinct_clause, select->n_distinct_clause);
    compare_all(p, &s, select->window_clause, select->n_window_clause);
    compare_all(p, &s, select->sort_clause, select->n_sort_clause);
    compute(p, &s, select->limit_count);
    compute(p, &s, select->limit_offset);
    return list;
}

static struct columns query_columns(struct pass *p, const struct scope *outer, PgQuery__Node *n) {
    if (n == NULL || n->node_case != PG_QUERY__NODE__NODE_SELECT_STMT || p->failed) {
        return (struct columns){.is_unordered = true};
    }
    return select_columns(p, outer, n->select_stmt);
}

/* ---- statements ---- */

static void add_target(struct pass *p, struct scope *s, const PgQuery__RangeVar *v) {
    add_relation(p, s, table_columns(p, v), v->relname, v->alias);
}

/* Wraps each _seq that a statement stores or computes with in a call that rejects the value of an uncommitted row, and
 * returns the result columns. *ret_source receives the columns that an INSERT stores, which the engine checks. */
static struct columns statement_columns(struct pass *p, PgQuery__Node *n, struct columns *ret_source) {
    if (n->node_case == PG_QUERY__NODE__NODE_INSERT_STMT) {
        PgQuery__InsertStmt *insert = n->insert_stmt;
        struct scope s = open_scope(p, NULL, insert->with_clause);
        *ret_source = query_columns(p, &s, insert->select_stmt);
        add_target(p, &s, insert->relation);
        if (insert->on_conflict_clause != NULL) {
            each_child(p, &s, &insert->on_conflict_clause->base, compute);
        }
        return output_columns(p, &s, insert->returning_list, insert->n_returning_list);
    }
    if (n->node_case == PG_QUERY__NODE__NODE_UPDATE_STMT) {
        PgQuery__UpdateStmt *update = n->update_stmt;
        struct scope s = open_scope(p, NULL, update->with_clause);
        add_target(p, &s, update->relation);
        add_items(p, &s, update->from_clause, update->n_from_clause);
        for (size_t i = 0; i < update->n_target_list; i++) {
            compute(p, &s, update->target_list[i]);
        }
        compare(p, &s, update->where_clause);
        return output_columns(p, &s, update->returning_list, update->n_returning_list);
    }
    if (n->node_case == PG_QUERY__NODE__NODE_DELETE_STMT) {
        PgQuery__DeleteStmt *delete = n->delete_stmt;
        struct scope s = open_scope(p, NULL, delete->with_clause);
        add_target(p, &s, delete->relation);
        add_items(p, &s, delete->using_clause, delete->n_using_clause);
        compare(p, &s, delete->where_clause);
        return output_columns(p, &s, delete->returning_list, delete->n_returning_list);
    }
    return query_columns(p, NULL, n);
}

/* Lists the result columns that hold a _seq. Over HTTP, * adds a _seq column, which is listed by name instead of by
 * position. */
static const struct kl_seq_output *list_outputs(struct pass *p, const struct columns *columns, size_t *ret_n) {
    struct kl_seq_output *list = KL_ARENA_ARRAY(p->arena, struct kl_seq_output, columns->n + 1);
    bool is_name_taken = false;
    *ret_n = 0;
    p->failed |= list == NULL;
    for (size_t i = 0; i < columns->n && !p->failed; i++) {
        const struct column *c = &columns->at[i];
        if (c->is_seq) {
            list[(*ret_n)++] = (struct kl_seq_output){c->position == BY_NAME ? c->name : NULL, c->position};
        }
        is_name_taken |= !c->is_seq && kl_pg__same_name(c->name, "_seq");
    }
    if (!p->failed && !is_name_taken) {
        list[(*ret_n)++] = (struct kl_seq_output){.name = "_seq"};
    }
    return list;
}

/* Sets p->names_view if the tree names a view. */
static void find_view(struct pass *p, const struct scope *s, PgQuery__Node *n) {
    if (n->node_case == PG_QUERY__NODE__NODE_RANGE_VAR) {
        const struct kl_table *t = find_table(p, n->range_var);
        p->names_view |= t != NULL && t->type == KL_TABLE_VIEW;
    } else if (!p->names_view) {
        each_child(p, s, &n->base, find_view);
    }
}

/* Returns true if the text contains the name _seq, or an identifier with Unicode escapes that could spell it. */
static bool may_name_seq(const char *text) {
    return strcasestr(text, "_seq") != NULL || strcasestr(text, "u&\"") != NULL;
}

/* Returns false if the statement cannot refer to a _seq, so that most statements skip the analysis in this file. */
static bool may_use_seq(struct pass *p, const char *text, PgQuery__Node *statement) {
    if (p->ctx->live) { /* subscriptions read only committed rows, so they never see a provisional _seq */
        return false;
    }
    if (p->ctx->n_cte_results > 0 || may_name_seq(text)) {
        return true;
    }
    find_view(p, NULL, statement);
    for (size_t i = 0; p->names_view && i < kl_cat_n_tables(p->ctx->cat); i++) {
        const struct kl_table *t = kl_cat_table_at(p->ctx->cat, i);
        if (t->type == KL_TABLE_VIEW && may_name_seq(t->view_sql)) {
            return true;
        }
    }
    return false;
}

static enum kl_rc too_complex(struct kl_err *err) {
    return kl_fail(err, KL_E_TOO_LARGE, "the statement has too many columns after expanding its subqueries and views");
}

enum kl_rc kl_sql__track_seq(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__Node *statement,
    struct kl_arena *arena, struct kl_seq_outputs *ret, struct kl_err *err) {
    struct pass p = {.ctx = ctx, .in = in, .arena = arena};
    struct columns result = {0}, source = {0};
    if (may_use_seq(&p, in->text, statement)) {
        result = statement_columns(&p, statement, &source);
    }
    ret->result = list_outputs(&p, &result, &ret->n_result);
    ret->source = list_outputs(&p, &source, &ret->n_source);
    return p.failed ? too_complex(err) : KL_OK;
}

enum kl_rc kl_sql__parse_view(
    const struct kl_sql_ctx *ctx, const struct kl_table *view, PgQuery__ParseResult **ret, struct kl_err *err) {
    PgQuery__ParseResult *tree;
    struct kl_arena arena;
    struct kl_session session;
    struct kl_sql_ctx inside = view_context(ctx, view, &session);
    struct pass p = {.ctx = &inside, .arena = &arena};
    KL_TRY(kl_pg__parse(view->view_sql, false, &tree, err));
    kl_arena_init(&arena, 0);
    if (tree->n_stmts == 1 && may_use_seq(&p, view->view_sql, tree->stmts[0]->stmt)) {
        query_columns(&p, NULL, tree->stmts[0]->stmt);
    }
    kl_arena_deinit(&arena);
    if (p.failed) {
        pg_query__parse_result__free_unpacked(tree, NULL);
        return too_complex(err);
    }
    *ret = tree;
    return KL_OK;
}
