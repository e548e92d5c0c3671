/* Builds the source query of a write statement: INSERT ... SELECT, UPDATE ... FROM, DELETE ... USING, and writes with
 * expressions that only a query can evaluate. The query is a PostgreSQL parse tree, either as parsed or assembled here.
 * It is bound like any SELECT, into a separate plan that uses the same parameter values.
 *
 * Parse trees are never modified. Nodes that must differ are copied into the plan's arena and share the rest of the
 * tree. In the copy:
 * - a top-level * is expanded to its columns without _seq and _deleted, which cannot be inserted;
 * - an untyped literal is cast to the type of its target column. */
#include "sql/bind/bind_list.h"
#include "sql/statement/write.h"
#include "types/array.h"

/* limit on the relations and columns visited, because CTEs that reference each other multiply the work */
#define MAX_STEPS 65536

/* ---- Constructors for parse tree nodes ---- */
static PgQuery__Node *target_node(struct kl_binder *b, PgQuery__Node *val, int location) {
    PgQuery__Node *n = val ? kl_pg__new_node(b->eb.arena, PG_QUERY__NODE__NODE_RES_TARGET) : NULL;
    PgQuery__ResTarget *t = n ? KL_ARENA_NEW(b->eb.arena, PgQuery__ResTarget) : NULL;
    if (!t) {
        return NULL;
    }
    pg_query__res_target__init(t);
    t->val = val;
    t->location = location;
    n->res_target = t;
    return n;
}

/* Builds the type name node for a cast to `type`, including its modifiers. Returns NULL if the arena is full. */
static PgQuery__TypeName *type_node(struct kl_binder *b, struct kl_type type) {
    PgQuery__TypeName *t = KL_ARENA_NEW(b->eb.arena, PgQuery__TypeName);
    PgQuery__Node **parts = KL_ARENA_ARRAY(b->eb.arena, PgQuery__Node *, 3);
    struct kl_buf text;
    if (!t || !parts) {
        return NULL;
    }
    kl_buf_init(&text, 256);
    if (type.id == KL_T_ARRAY) {
        kl_buf_puts(&text, kl_pg_types[type.pg & ~KL_PG_ARRAY].name);
    } else {
        kl_type_sql_name((struct kl_type){.id = type.id, .precision = 1, .dim = 1}, &text);
    }
    struct kl_slice name = kl_buf_view(&text);
    /* cut off the modifiers, which are added below as integer nodes */
    const char *open = memchr(name.ptr, '(', name.len);
    name.len = open ? (size_t)(open - name.ptr) : name.len;
    char *lowercase = kl_arena_printf(b->eb.arena, "%.*s", KL_FMT(name));
    kl_buf_deinit(&text);
    for (char *p = lowercase; p && *p; p++) {
        *p = *p >= 'A' && *p <= 'Z' ? (char)(*p + 32) : *p;
    }
    pg_query__type_name__init(t);
    parts[0] = lowercase ? kl_pg__string_node(b->eb.arena, lowercase) : NULL;
    t->names = parts;
    t->n_names = 1;
    t->location = -1;
    t->typmods = parts + 1;
    if (type.id == KL_T_DECIMAL && type.precision > 0) {
        parts[t->n_names + t->n_typmods++] = kl_pg__int_node(b->eb.arena, type.precision);
        parts[t->n_names + t->n_typmods++] = kl_pg__int_node(b->eb.arena, type.scale);
    } else if (type.id == KL_T_EMBEDDING) {
        parts[t->n_names + t->n_typmods++] = kl_pg__int_node(b->eb.arena, type.dim);
    } else if (type.id == KL_T_ARRAY) {
        t->array_bounds = parts + 1;
        t->array_bounds[t->n_array_bounds++] = kl_pg__int_node(b->eb.arena, -1);
    }
    return parts[0] ? t : NULL;
}

/* Wraps an untyped literal or parameter in a cast to the type of column `col`. Any other node is returned unchanged in
 * *ret. */
static enum kl_rc cast_untyped(
    struct kl_binder *b, PgQuery__Node *val, unsigned col, PgQuery__Node **ret, struct kl_err *err) {
    struct kl_type type = b->table->cols[col].type;
    bool text = val->node_case == PG_QUERY__NODE__NODE_A_CONST &&
                (val->a_const->isnull || val->a_const->val_case == PG_QUERY__A__CONST__VAL_SVAL);
    bool open = val->node_case == PG_QUERY__NODE__NODE_PARAM_REF && val->param_ref->number >= 1 &&
                (unsigned)val->param_ref->number <= b->n_types && b->types[val->param_ref->number - 1].id == KL_T_NULL;
    *ret = val;
    if (!text && !open) {
        return KL_OK;
    }
    PgQuery__Node *n = kl_pg__new_node(b->eb.arena, PG_QUERY__NODE__NODE_TYPE_CAST);
    PgQuery__TypeCast *c = n ? KL_ARENA_NEW(b->eb.arena, PgQuery__TypeCast) : NULL;
    if (!c) {
        return kl_sql__no_memory(err);
    }
    pg_query__type_cast__init(c);
    c->arg = val;
    c->type_name = type_node(b, type);
    c->location = text ? val->a_const->location : val->param_ref->location;
    n->type_cast = c;
    *ret = n;
    return c->type_name ? KL_OK : kl_sql__no_memory(err);
}

/* ---- the source of an INSERT ---- */
/* Sets the select list of `copy` to that of s with each * expanded. */
static enum kl_rc expand_stars(struct kl_binder *b, const struct kl_withs *w, const PgQuery__SelectStmt *s,
    PgQuery__SelectStmt *copy, struct kl_err *err) {
    struct kl_columns all = {0};
    PgQuery__Node **list;
    size_t n = 0, at = 0;
    const PgQuery__ColumnRef *star;
    for (size_t i = 0; i < s->n_target_list; i++) {
        size_t from = all.n;
        if (!kl_pg__is_star(s->target_list[i]->res_target->val, &star)) {
            n++;
            continue;
        }
        enum kl_rc rc = kl_sql__star_columns(b, w, s, star, &all, err);
        /* Only binding the query can expand this *, so keep the select list unexpanded. */
        if (rc == KL_E_UNSUPPORTED && b->any_width) {
            kl_err_clear(err);
            return KL_OK;
        }
        KL_TRY(rc);
        n += all.n - from;
    }
    list = KL_ARENA_ARRAY(b->eb.arena, PgQuery__Node *, n + 1);
    if (!list) {
        return kl_sql__no_memory(err);
    }
    all.n = 0;
    for (size_t i = 0; i < s->n_target_list; i++) {
        size_t from = all.n;
        if (!kl_pg__is_star(s->target_list[i]->res_target->val, &star)) {
            list[at++] = s->target_list[i];
            continue;
        }
        KL_TRY(kl_sql__star_columns(b, w, s, star, &all, err));
        for (; from < all.n; from++) {
            const struct kl_star_column *c = &all.list[from];
            list[at] = target_node(b, kl_pg__column_node(b->eb.arena, c->rel, c->name, star->location), -1);
            if (!list[at++]) {
                return kl_sql__no_memory(err);
            }
        }
    }
    copy->target_list = list;
    copy->n_target_list = n;
    return KL_OK;
}

/* Casts the untyped literals and parameters in the select list of `copy` to the types of their target columns. */
static enum kl_rc type_outputs(
    struct kl_binder *b, const uint16_t *cols, size_t n_cols, PgQuery__SelectStmt *copy, struct kl_err *err) {
    PgQuery__Node **list = KL_ARENA_ARRAY(b->eb.arena, PgQuery__Node *, copy->n_target_list + 1);
    if (!list) {
        return kl_sql__no_memory(err);
    }
    for (size_t i = 0; i < copy->n_target_list; i++) {
        const PgQuery__ResTarget *t = copy->target_list[i]->res_target;
        PgQuery__Node *val;
        list[i] = copy->target_list[i];
        if (i >= n_cols || !t->val) {
            continue;
        }
        KL_TRY(cast_untyped(b, t->val, cols[i], &val, err));
        if (val != t->val) {
            list[i] = target_node(b, val, t->location);
            if (!list[i]) {
                return kl_sql__no_memory(err);
            }
            list[i]->res_target->name = t->name;
        }
    }
    copy->target_list = list;
    return KL_OK;
}

/* Replaces the VALUES rows of `copy` with copies whose untyped literals and parameters are cast to the types of their
 * target columns. Rejects DEFAULT. */
static enum kl_rc type_rows(
    struct kl_binder *b, const uint16_t *cols, size_t n_cols, PgQuery__SelectStmt *copy, struct kl_err *err) {
    PgQuery__Node **rows = KL_ARENA_ARRAY(b->eb.arena, PgQuery__Node *, copy->n_values_lists + 1);
    if (!rows) {
        return kl_sql__no_memory(err);
    }
    for (size_t r = 0; r < copy->n_values_lists; r++) {
        const PgQuery__List *from = copy->values_lists[r]->list;
        PgQuery__List *to = KL_ARENA_NEW(b->eb.arena, PgQuery__List);
        rows[r] = kl_pg__new_node(b->eb.arena, PG_QUERY__NODE__NODE_LIST);
        if (!to || !rows[r]) {
            return kl_sql__no_memory(err);
        }
        *to = *from;
        to->items = KL_ARENA_ARRAY(b->eb.arena, PgQuery__Node *, from->n_items + 1);
        if (!to->items) {
            return kl_sql__no_memory(err);
        }
        for (size_t i = 0; i < from->n_items; i++) {
            to->items[i] = from->items[i];
            if (kl_pg__is_default(from->items[i])) {
                return kl_fail(
                    err, KL_E_UNSUPPORTED, "DEFAULT is not supported in a VALUES list that contains a subquery");
            }
            if (i < n_cols) {
                KL_TRY(cast_untyped(b, from->items[i], cols[i], &to->items[i], err));
            }
        }
        rows[r]->list = to;
    }
    copy->values_lists = rows;
    return KL_OK;
}

/* Copies the source query of an INSERT, expanding its stars and casting its untyped literals. Recurses into the
 * branches of set operations. */
static enum kl_rc copy_query(struct kl_binder *b, const struct kl_withs *outer, const PgQuery__SelectStmt *s,
    const struct kl_plan_insert *ins, PgQuery__SelectStmt **ret, struct kl_err *err) {
    PgQuery__SelectStmt *copy = KL_ARENA_NEW(b->eb.arena, PgQuery__SelectStmt);
    struct kl_withs w = {.outer = outer,
        .with = s->with_clause,
        .n_visible = s->with_clause ? s->with_clause->n_ctes : 0,
        .depth = outer->depth + 1,
        .steps = outer->steps};
    if (!copy) {
        return kl_sql__no_memory(err);
    }
    *copy = *s;
    *ret = copy;
    if (w.depth > 512) {
        return kl_fail(err, KL_E_INVALID_SQL, "the statement is nested too deeply");
    }
    if (s->op > PG_QUERY__SET_OPERATION__SETOP_NONE && s->larg && s->rarg) {
        KL_TRY(copy_query(b, &w, s->larg, ins, &copy->larg, err));
        return copy_query(b, &w, s->rarg, ins, &copy->rarg, err);
    }
    if (s->n_values_lists > 0) {
        return type_rows(b, ins->targets, ins->n_targets, copy, err);
    }
    w.depth = 0;
    KL_TRY(expand_stars(b, &w, s, copy, err));
    return b->any_width ? KL_OK : type_outputs(b, ins->targets, ins->n_targets, copy, err);
}

/* Merges the two WITH lists of `WITH x AS (...) INSERT ... WITH y AS (...) SELECT` into one on `copy`, with the outer
 * items first. */
static enum kl_rc merge_with(
    struct kl_binder *b, PgQuery__WithClause *outer, PgQuery__SelectStmt *copy, struct kl_err *err) {
    PgQuery__WithClause *inner = copy->with_clause, *both = KL_ARENA_NEW(b->eb.arena, PgQuery__WithClause);
    if (!inner) {
        copy->with_clause = outer;
        return KL_OK;
    }
    if (inner->recursive || outer->recursive) {
        return kl_fail(err, KL_E_UNSUPPORTED, "WITH RECURSIVE combined with another WITH clause is not supported");
    }
    size_t n = outer->n_ctes + inner->n_ctes;
    PgQuery__Node **ctes = KL_ARENA_ARRAY(b->eb.arena, PgQuery__Node *, n + 1);
    if (!both || !ctes) {
        return kl_sql__no_memory(err);
    }
    *both = *outer;
    memcpy(ctes, outer->ctes, outer->n_ctes * sizeof(*ctes));
    memcpy(ctes + outer->n_ctes, inner->ctes, inner->n_ctes * sizeof(*ctes));
    both->ctes = ctes;
    both->n_ctes = n;
    copy->with_clause = both;
    return KL_OK;
}

static size_t width_of(const PgQuery__SelectStmt *s) {
    while (s->op > PG_QUERY__SET_OPERATION__SETOP_NONE && s->larg) {
        s = s->larg;
    }
    return s->n_values_lists > 0 ? s->values_lists[0]->list->n_items : s->n_target_list;
}

enum kl_rc kl_sql__insert_source(struct kl_binder *b, const PgQuery__InsertStmt *s, const struct kl_plan_insert *ins,
    PgQuery__SelectStmt **ret, size_t *ret_width, struct kl_err *err) {
    size_t steps = MAX_STEPS;
    struct kl_withs w = {
        .with = s->with_clause, .n_visible = s->with_clause ? s->with_clause->n_ctes : 0, .steps = &steps};
    KL_TRY(copy_query(b, &w, s->select_stmt->select_stmt, ins, ret, err));
    if (s->with_clause) {
        KL_TRY(merge_with(b, s->with_clause, *ret, err));
    }
    /* if the query's column count is unknown, it is checked after the query has run */
    *ret_width = b->any_width ? ins->n_targets : width_of(*ret);
    return KL_OK;
}

/* ---- the source of an UPDATE or DELETE ---- */
static bool is_set_call(const PgQuery__Node *n) {
    return n->node_case == PG_QUERY__NODE__NODE_FUNC_CALL && kl_sql__list_function(n->func_call) != NULL;
}

/* Builds the select list entry for one assignment. A NULL value, which stands for DEFAULT, becomes a NULL constant. */
static enum kl_rc assigned_output(
    struct kl_binder *b, PgQuery__Node *out, unsigned col, PgQuery__Node **ret, struct kl_err *err) {
    if (out == NULL) {
        out = kl_pg__int_node(b->eb.arena, 0);
        if (out == NULL) {
            return kl_sql__no_memory(err);
        }
        out->a_const->isnull = true;
        out->a_const->val_case = PG_QUERY__A__CONST__VAL__NOT_SET;
        out->a_const->ival = NULL;
    }
    int location = kl_pg__leftmost(out);

    /* The select list would expand a * into several columns, which later assignments would receive as their values. */
    const PgQuery__ColumnRef *star;
    const PgQuery__AIndirection *fields =
        out->node_case == PG_QUERY__NODE__NODE_A_INDIRECTION ? out->a_indirection : NULL;
    if (kl_pg__is_star(out, &star) ||
        (fields && fields->indirection[fields->n_indirection - 1]->node_case == PG_QUERY__NODE__NODE_A_STAR)) {
        kl_fail_at(err, KL_E_UNSUPPORTED, kl_sql__at(b, location), "cannot assign * to column \"%s\"",
            b->table->cols[col].name);
        kl_err_hint(err, "Name the source column instead.");
        return KL_E_UNSUPPORTED;
    }
    if (kl_pg__any(out, is_set_call)) {
        return kl_sql__no_set_calls("UPDATE", err);
    }

    KL_TRY(cast_untyped(b, out, col, &out, err));
    *ret = target_node(b, out, location);
    return *ret ? KL_OK : kl_sql__no_memory(err);
}

enum kl_rc kl_sql__change_source(
    struct kl_binder *b, const struct kl_change_parts *parts, PgQuery__SelectStmt **ret, struct kl_err *err) {
    PgQuery__SelectStmt *s = KL_ARENA_NEW(b->eb.arena, PgQuery__SelectStmt);
    PgQuery__Node **from = KL_ARENA_ARRAY(b->eb.arena, PgQuery__Node *, parts->n_from + 1),
                  **list = KL_ARENA_ARRAY(b->eb.arena, PgQuery__Node *, parts->set.n + 1),
                  *target = kl_pg__new_node(b->eb.arena, PG_QUERY__NODE__NODE_RANGE_VAR);
    const PgQuery__RangeVar *v = parts->relation;
    const char *rel = v->alias ? v->alias->aliasname : b->table->name;
    if (!s || !from || !list || !target) {
        return kl_sql__no_memory(err);
    }
    pg_query__select_stmt__init(s);
    target->range_var = parts->relation;
    from[0] = target;
    for (size_t i = 0; i < parts->n_from; i++) {
        if (kl_pg__has_item(parts->from[i], rel)) {
            return kl_fail_state(
                err, KL_E_INVALID_SQL, KL_STATE_DUPLICATE_ALIAS, "table name \"%s\" specified more than once", rel);
        }
        from[i + 1] = parts->from[i];
    }
    for (size_t i = 0; i < parts->set.n; i++) {
        KL_TRY(assigned_output(b, parts->set.values[i], parts->set.cols[i], &list[i], err));
    }
    s->from_clause = from;
    s->n_from_clause = parts->n_from + 1;
    s->target_list = list;
    s->n_target_list = parts->set.n;
    s->where_clause = parts->where;
    s->with_clause = parts->with;
    s->op = PG_QUERY__SET_OPERATION__SETOP_NONE;
    s->limit_option = PG_QUERY__LIMIT_OPTION__LIMIT_OPTION_DEFAULT;
    *ret = s;
    return KL_OK;
}
