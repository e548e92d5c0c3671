/* Builds the source query of a write statement: INSERT ... SELECT, UPDATE ... FROM, DELETE ... USING, and writes with
 * expressions that only a query can evaluate. The query is a PostgreSQL parse tree, either as parsed or assembled here.
 * It is bound like any SELECT, into a separate plan that uses the same parameter values.
 *
 * Parse trees are never modified. Nodes that must differ are copied into the plan's arena and share the rest of the
 * tree. In the copy, an untyped literal is cast to the type of its target column. */
#include "sql/bind/bind_list.h"
#include "sql/bind/target_cast.h"
#include "sql/plan/insert_owners.h"
#include "sql/statement/write.h"

#define SET_OPERATIONS_MAX 512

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

/* Returns a string literal that borrows `text`, or the NULL literal if `text` is NULL.
 * Returns NULL if the arena is full. */
static PgQuery__Node *literal_node(struct kl_binder *b, const char *text) {
    PgQuery__Node *n = kl_pg__int_node(b->eb.arena, 0), *string = kl_pg__string_node(b->eb.arena, text ? text : "");
    if (n == NULL || string == NULL) {
        return NULL;
    }
    n->a_const->isnull = text == NULL;
    n->a_const->val_case = text != NULL ? PG_QUERY__A__CONST__VAL_SVAL : PG_QUERY__A__CONST__VAL__NOT_SET;
    n->a_const->sval = text != NULL ? string->string : NULL;
    return n;
}

/* Returns true for *, t.* and (value).*, which a select list expands. */
static bool is_expanded(const PgQuery__Node *n) {
    const PgQuery__AIndirection *fields = n->node_case == PG_QUERY__NODE__NODE_A_INDIRECTION ? n->a_indirection : NULL;
    return kl_pg__is_star(n, NULL) ||
           (fields && fields->indirection[fields->n_indirection - 1]->node_case == PG_QUERY__NODE__NODE_A_STAR);
}

/* ---- the source of an INSERT ---- */

/* Casts the untyped literals and parameters in the select list of `copy` to the types of their target columns. */
static enum kl_rc type_outputs(
    struct kl_binder *b, const uint16_t *cols, size_t n_cols, PgQuery__SelectStmt *copy, struct kl_err *err) {
    PgQuery__Node **list = KL_ARENA_ARRAY(b->eb.arena, PgQuery__Node *, copy->n_target_list + 1);
    KL_TRY_ALLOC(list, err);
    bool follows_star = false;
    for (size_t i = 0; i < copy->n_target_list; i++) {
        const PgQuery__ResTarget *t = copy->target_list[i]->res_target;
        list[i] = target_node(b, t->val, t->location);
        KL_TRY_ALLOC(list[i], err);
        list[i]->res_target->name = t->name;

        if (follows_star) {
            kl_sql__defer_target_cast(list[i]->res_target);
        } else if (i < n_cols) {
            KL_TRY(kl_sql__cast_untyped(b, t->val, b->table->cols[cols[i]].type, &list[i]->res_target->val, err));
        }
        follows_star |= is_expanded(t->val);
    }
    copy->target_list = list;
    return KL_OK;
}

size_t kl_sql__count_defaults(const PgQuery__SelectStmt *s, size_t position) {
    size_t n = 0;
    for (size_t r = 0; r < s->n_values_lists; r++) {
        const PgQuery__List *row = s->values_lists[r]->list;
        n += position < row->n_items && kl_pg__is_default(row->items[position]);
    }
    return n;
}

/* Replaces each DEFAULT in the copied VALUES rows with NULL, and appends a string to each row that lists them. */
static enum kl_rc replace_defaults(
    struct kl_binder *b, const struct kl_plan_insert *ins, PgQuery__SelectStmt *copy, struct kl_err *err) {
    bool *lacks_type = KL_ARENA_ARRAY(b->eb.arena, bool, ins->n_targets + 1);
    PgQuery__Node *null = literal_node(b, NULL);
    KL_TRY_ALLOC(lacks_type != NULL && null != NULL, err);
    for (size_t i = 0; i < ins->n_targets; i++) {
        lacks_type[i] = kl_sql__count_defaults(copy, i) == copy->n_values_lists;
    }

    for (size_t r = 0; r < copy->n_values_lists; r++) {
        PgQuery__List *row = copy->values_lists[r]->list;
        char *sources = KL_ARENA_ARRAY(b->eb.arena, char, row->n_items + 1);
        KL_TRY_ALLOC(sources != NULL, err);
        for (size_t i = 0; i < row->n_items; i++) {
            bool is_default = kl_pg__is_default(row->items[i]);
            sources[i] = is_default ? KL_CELL_DEFAULT : KL_CELL_VALUE;
            row->items[i] = is_default ? null : row->items[i];
            if (is_expanded(row->items[i])) {
                return kl_sql__unavailable(err, "* in a VALUES list that contains DEFAULT");
            }
            if (i < ins->n_targets && lacks_type[i]) {
                KL_TRY(kl_sql__cast_untyped(b, null, b->table->cols[ins->targets[i]].type, &row->items[i], err));
            }
        }
        row->items[row->n_items] = literal_node(b, sources);
        KL_TRY_ALLOC(row->items[row->n_items++] != NULL, err);
    }
    return KL_OK;
}

/* Replaces the VALUES rows of `copy` with copies whose untyped literals and parameters are cast to the types of their
 * target columns. Each row has space for one more value. */
static enum kl_rc type_rows(
    struct kl_binder *b, const uint16_t *cols, size_t n_cols, PgQuery__SelectStmt *copy, struct kl_err *err) {
    PgQuery__Node **rows = KL_ARENA_ARRAY(b->eb.arena, PgQuery__Node *, copy->n_values_lists + 1);
    KL_TRY_ALLOC(rows, err);
    for (size_t r = 0; r < copy->n_values_lists; r++) {
        const PgQuery__List *from = copy->values_lists[r]->list;
        PgQuery__List *to = KL_ARENA_NEW(b->eb.arena, PgQuery__List);
        rows[r] = kl_pg__new_node(b->eb.arena, PG_QUERY__NODE__NODE_LIST);
        KL_TRY_ALLOC(to && rows[r], err);
        *to = *from;
        to->items = KL_ARENA_ARRAY(b->eb.arena, PgQuery__Node *, from->n_items + 1);
        KL_TRY_ALLOC(to->items, err);
        for (size_t i = 0; i < from->n_items; i++) {
            to->items[i] = from->items[i];
            if (i < n_cols) {
                KL_TRY(kl_sql__cast_untyped(b, from->items[i], b->table->cols[cols[i]].type, &to->items[i], err));
            }
        }
        rows[r]->list = to;
    }
    copy->values_lists = rows;
    return KL_OK;
}

/* Copies the source query of an INSERT, and casts its untyped literals. Recurses into the
 * branches of set operations. */
static enum kl_rc copy_query(struct kl_binder *b, unsigned depth, const PgQuery__SelectStmt *s,
    const struct kl_plan_insert *ins, PgQuery__SelectStmt **ret, struct kl_err *err) {
    PgQuery__SelectStmt *copy = KL_ARENA_NEW(b->eb.arena, PgQuery__SelectStmt);
    KL_TRY_ALLOC(copy, err);
    *copy = *s;
    *ret = copy;
    if (depth >= SET_OPERATIONS_MAX) {
        return kl_fail(err, KL_E_INVALID_SQL, "the statement is nested too deeply");
    }
    if (s->op > PG_QUERY__SET_OPERATION__SETOP_NONE && s->larg && s->rarg) {
        KL_TRY(copy_query(b, depth + 1, s->larg, ins, &copy->larg, err));
        return copy_query(b, depth + 1, s->rarg, ins, &copy->rarg, err);
    }
    if (s->n_values_lists > 0) {
        return type_rows(b, ins->targets, ins->n_targets, copy, err);
    }
    return type_outputs(b, ins->targets, ins->n_targets, copy, err);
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
    KL_TRY_ALLOC(both && ctes, err);
    *both = *outer;
    memcpy(ctes, outer->ctes, outer->n_ctes * sizeof(*ctes));
    memcpy(ctes + outer->n_ctes, inner->ctes, inner->n_ctes * sizeof(*ctes));
    both->ctes = ctes;
    both->n_ctes = n;
    copy->with_clause = both;
    return KL_OK;
}

enum kl_rc kl_sql__insert_source(struct kl_binder *b, const PgQuery__InsertStmt *s, const struct kl_plan_insert *ins,
    PgQuery__SelectStmt **ret, struct kl_err *err) {
    const PgQuery__SelectStmt *query = s->select_stmt->select_stmt;
    KL_TRY(copy_query(b, 0, query, ins, ret, err));

    /* As in PostgreSQL, only a VALUES list without other clauses can contain DEFAULT. */
    bool *lists_defaults = &kl_insert_owners(b->plan)->lists_defaults;
    bool is_bare = query->n_sort_clause == 0 && !query->limit_count && !query->limit_offset && !query->with_clause;
    for (size_t i = 0; is_bare && i < ins->n_targets; i++) {
        *lists_defaults |= kl_sql__count_defaults(query, i) > 0;
    }
    if (is_bare && query->n_values_lists > 0) {
        kl_sql__mark_source_values(*ret);
    }
    if (*lists_defaults) {
        KL_TRY(replace_defaults(b, ins, *ret, err));
    }
    return s->with_clause ? merge_with(b, s->with_clause, *ret, err) : KL_OK;
}

/* ---- the source of an UPDATE or DELETE ---- */
static bool is_set_call(const PgQuery__Node *n) {
    return n->node_case == PG_QUERY__NODE__NODE_FUNC_CALL && kl_sql__list_function(n->func_call) != NULL;
}

/* Builds the select list entry for one assignment. A NULL value, which stands for DEFAULT, becomes a NULL constant. */
static enum kl_rc assigned_output(
    struct kl_binder *b, PgQuery__Node *out, unsigned col, PgQuery__Node **ret, struct kl_err *err) {
    out = out != NULL ? out : literal_node(b, NULL);
    KL_TRY_ALLOC(out != NULL, err);
    int location = kl_pg__leftmost(out);

    /* The select list would expand a * into several columns, which later assignments would receive as their values. */
    if (is_expanded(out)) {
        kl_fail_at(err, KL_E_UNSUPPORTED, kl_sql__at(b, location), "cannot assign * to column \"%s\"",
            b->table->cols[col].name);
        kl_err_hint(err, "Name the source column instead.");
        return KL_E_UNSUPPORTED;
    }
    if (kl_pg__any(out, is_set_call)) {
        return kl_sql__no_set_calls("UPDATE", err);
    }

    KL_TRY(kl_sql__cast_untyped(b, out, b->table->cols[col].type, &out, err));
    *ret = target_node(b, out, location);
    return *ret ? KL_OK : kl_fail_memory(err);
}

enum kl_rc kl_sql__change_source(
    struct kl_binder *b, const struct kl_change_parts *parts, PgQuery__SelectStmt **ret, struct kl_err *err) {
    PgQuery__SelectStmt *s = KL_ARENA_NEW(b->eb.arena, PgQuery__SelectStmt);
    PgQuery__Node **from = KL_ARENA_ARRAY(b->eb.arena, PgQuery__Node *, parts->n_from + 1),
                  **list = KL_ARENA_ARRAY(b->eb.arena, PgQuery__Node *, parts->set.n + 1),
                  *target = kl_pg__new_node(b->eb.arena, PG_QUERY__NODE__NODE_RANGE_VAR);
    const PgQuery__RangeVar *v = parts->relation;
    const char *rel = v->alias ? v->alias->aliasname : b->table->name;
    KL_TRY_ALLOC(s && from && list && target, err);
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
