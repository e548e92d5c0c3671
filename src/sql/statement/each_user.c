/* Runs on the thread that binds the statement.
 *
 * All rows that one execution sees have the same owner, so _user is replaced with CURRENT_USER. The statement is
 * rejected if the two could differ: an outer join can make the column NULL, and another column can have its name. It
 * is also rejected with a clause such as LIMIT, which would choose among the users in a query but not in a write. */
#include "sql/statement/each_user.h"

#include "sql/bind/routine/compiler.h"

#include <stdlib.h>

struct rewrite {
    const struct kl_sql_ctx *ctx;
    struct kl_map user_tables, other_tables; /* sets of the aliases and names of the statement's relations */
    bool has_reference, may_differ;
};

static bool is_user_column(const char *name) { return name != NULL && kl_pg__same_name(name, "_user"); }

static bool refers_to_user(const PgQuery__Node *n) {
    return n != NULL && n->node_case == PG_QUERY__NODE__NODE_COLUMN_REF && n->column_ref->n_fields <= 3 &&
           is_user_column(kl_pg__string(n->column_ref->fields[n->column_ref->n_fields - 1]));
}

static const struct kl_table *find_table(const struct kl_sql_ctx *ctx, const PgQuery__RangeVar *v) {
    const struct kl_rel_name name = {.ns = kl_pg__slice(v->schemaname), .name = kl_pg__slice(v->relname)};
    struct kl_table *t;
    struct kl_err ignored = {0}; /* the binder reports the error */
    return kl_sql__find_table(ctx, &name, &t, &ignored) == KL_OK ? t : NULL;
}

bool kl_sql__writes_partitions(const struct kl_sql_ctx *ctx, const PgQuery__Node *statement) {
    const struct kl_table *t = NULL;
    if (statement->node_case == PG_QUERY__NODE__NODE_INSERT_STMT) {
        t = find_table(ctx, statement->insert_stmt->relation);
    } else if (statement->node_case == PG_QUERY__NODE__NODE_UPDATE_STMT) {
        t = find_table(ctx, statement->update_stmt->relation);
    } else if (statement->node_case == PG_QUERY__NODE__NODE_DELETE_STMT) {
        t = find_table(ctx, statement->delete_stmt->relation);
    }
    return t != NULL && kl_table_has_owners(t);
}

/* ---- _user in expressions ---- */

static void note_relation(void *ctx, ProtobufCMessage *message) {
    struct rewrite *x = ctx;
    const PgQuery__RangeVar *v = (const void *)message;
    const struct kl_table *t = find_table(x->ctx, v);
    struct kl_map *set = t != NULL && kl_table_has_owners(t) ? &x->user_tables : &x->other_tables;
    kl_map_put(set, kl_pg__slice(v->alias != NULL ? v->alias->aliasname : v->relname), x);
    if (t != NULL && v->alias == NULL) {
        kl_autofree char *qualified = kl_xprintf("%s.%s", kl_cat_schema_name(x->ctx->cat, t->ns), v->relname);
        kl_map_put(set, kl_slice_str(qualified), x);
    }
    x->may_differ |= t != NULL && kl_table_col(t, KL_S("_user")) >= 0;
}

/* Preserves the name of an output column that consists of _user, and detects other columns with that name. */
static void name_output(void *ctx, ProtobufCMessage *message) {
    PgQuery__ResTarget *target = (void *)message;
    if (!refers_to_user(target->val)) {
        ((struct rewrite *)ctx)->may_differ |= is_user_column(target->name);
    } else if (target->name == protobuf_c_empty_string) {
        target->name = kl_xstrdup("_user");
    }
}

/* Replaces a reference to _user with CURRENT_USER, unless its qualifier is not a USER table. */
static void replace_reference(void *ctx, ProtobufCMessage *message) {
    struct rewrite *x = ctx;
    PgQuery__Node *n = (void *)message;
    if (!refers_to_user(n)) {
        return;
    }
    struct kl_slice qualifier = kl_pg__slice(kl_pg__string(n->column_ref->fields[0]));
    kl_autofree char *qualified = NULL;
    if (n->column_ref->n_fields == 3) {
        qualified = kl_xprintf("%.*s.%s", KL_FMT(qualifier), kl_pg__string(n->column_ref->fields[1]));
        qualifier = kl_slice_str(qualified);
    }
    if (n->column_ref->n_fields > 1 &&
        (kl_map_get(&x->user_tables, qualifier) == NULL || kl_map_get(&x->other_tables, qualifier) != NULL)) {
        return;
    }

    PgQuery__SQLValueFunction *call = kl_xmalloc(sizeof(*call));
    pg_query__sqlvalue_function__init(call);
    call->op = PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_USER;
    call->typmod = -1;
    call->typmod = -1;
    call->location = n->column_ref->location;
    protobuf_c_message_free_unpacked(&n->column_ref->base, NULL);
    n->node_case = PG_QUERY__NODE__NODE_SQLVALUE_FUNCTION;
    n->sqlvalue_function = call;
    x->has_reference = true;
}

/* Returns true if the query has LIMIT, OFFSET or DISTINCT ON. A plain DISTINCT is a list of one empty node. */
static bool chooses_rows(const PgQuery__SelectStmt *s) {
    return s->limit_count != NULL || s->limit_offset != NULL ||
           (s->n_distinct_clause > 0 && s->distinct_clause[0]->node_case != PG_QUERY__NODE__NODE__NOT_SET);
}

/* Detects the constructs in which _user has another meaning than in a query, after its references are replaced. */
static void check_node(void *ctx, ProtobufCMessage *message) {
    struct rewrite *x = ctx;
    const PgQuery__Node *n = (const void *)message;
    switch (n->node_case) {
    case PG_QUERY__NODE__NODE_JOIN_EXPR:
        x->may_differ |= n->join_expr->jointype != PG_QUERY__JOIN_TYPE__JOIN_INNER;
        break;
    case PG_QUERY__NODE__NODE_SELECT_STMT:
        x->may_differ |= n->select_stmt->larg != NULL || chooses_rows(n->select_stmt);
        break;
    case PG_QUERY__NODE__NODE_GROUPING_SET:
        x->may_differ = true;
        break;
    case PG_QUERY__NODE__NODE_FUNC_CALL:
        x->may_differ |= n->func_call->over != NULL;
        break;
    case PG_QUERY__NODE__NODE_RANGE_FUNCTION:
        x->may_differ |= n->range_function->alias != NULL && is_user_column(n->range_function->alias->aliasname);
        break;
    case PG_QUERY__NODE__NODE_COLUMN_DEF:
        x->may_differ |= is_user_column(n->column_def->colname);
        break;
    default:
        x->may_differ |= is_user_column(kl_pg__string(n));
    }
}

/* ---- _user as a target of INSERT ---- */

static void remove_node(PgQuery__Node **list, size_t *n, size_t at) {
    pg_query__node__free_unpacked(list[at], NULL);
    (*n)--;
    memmove(list + at, list + at + 1, (*n - at) * sizeof(*list));
}

/* Removes _user from a conflict target that has other columns, because every unique key implicitly includes it. */
static void remove_conflict_column(void *ctx, ProtobufCMessage *message) {
    PgQuery__InferClause *target = (void *)message;
    for (size_t i = target->n_index_elems; i-- > 0 && target->n_index_elems > 1;) {
        const PgQuery__IndexElem *column = target->index_elems[i]->index_elem;
        if (is_user_column(column->name) && column->n_collation + column->n_opclass == 0) {
            remove_node(target->index_elems, &target->n_index_elems, i);
            ((struct rewrite *)ctx)->has_reference = true;
        }
    }
}

/* Accepts a string or a parameter, optionally with the cast to a string type that some drivers add. */
static enum kl_rc bind_owner(const struct kl_query_input *in, const PgQuery__Node *value, struct kl_plan *plan,
    struct kl_insert_owner *ret, struct kl_err *err) {
    if (value->node_case == PG_QUERY__NODE__NODE_TYPE_CAST) {
        const PgQuery__TypeName *type = value->type_cast->type_name;
        const char *name = kl_pg__string(type->names[type->n_names - 1]);
        if (type->n_typmods + type->n_array_bounds == 0 &&
            (strcmp(name, "text") == 0 || strcmp(name, "varchar") == 0)) {
            value = value->type_cast->arg;
        }
    }
    if (kl_pg__text_const(value) != NULL) {
        return kl_sql__plan_dup(plan, kl_slice_str(kl_pg__text_const(value)), &ret->literal, err);
    }
    if (value->node_case != PG_QUERY__NODE__NODE_PARAM_REF || (unsigned)value->param_ref->number - 1 >= in->n_types) {
        return kl_fail(err, KL_E_UNSUPPORTED, "the value of _user must be a string literal or a parameter");
    }
    ret->param = (unsigned)value->param_ref->number - 1;
    return KL_OK;
}

/* Moves the values of the target _user, if there is one, from the statement to *ret. */
static enum kl_rc remove_target(const struct kl_query_input *in, PgQuery__InsertStmt *s, struct kl_plan *plan,
    struct kl_insert_owner **ret, struct kl_err *err) {
    size_t at = 0;
    while (at < s->n_cols && !is_user_column(s->cols[at]->res_target->name)) {
        at++;
    }
    if (at == s->n_cols || s->cols[at]->res_target->n_indirection > 0) {
        return KL_OK;
    }
    const PgQuery__SelectStmt *source = s->select_stmt->select_stmt;
    if (source->n_values_lists == 0) {
        kl_fail(err, KL_E_UNSUPPORTED, "INSERT ... SELECT cannot write _user, because it runs once for each user");
        kl_err_hint(err, "Select each user's rows with a condition such as WHERE owner = CURRENT_USER.");
        return KL_E_UNSUPPORTED;
    }

    *ret = KL_ARENA_ARRAY(&plan->arena, struct kl_insert_owner, source->n_values_lists);
    KL_TRY_ALLOC(*ret != NULL, err);
    for (size_t i = 0; i < source->n_values_lists; i++) {
        PgQuery__List *row = source->values_lists[i]->list;
        if (row->n_items != s->n_cols) {
            return kl_fail(
                err, KL_E_INVALID_SQL, "INSERT has %zu target columns, but %zu expressions", s->n_cols, row->n_items);
        }
        KL_TRY(bind_owner(in, row->items[at], plan, &(*ret)[i], err));
        remove_node(row->items, &row->n_items, at);
    }
    remove_node(s->cols, &s->n_cols, at);
    return KL_OK;
}

enum kl_rc kl_sql__remove_user_column(const struct kl_sql_ctx *ctx, const struct kl_query_input *in,
    PgQuery__ParseResult *tree, struct kl_plan *plan, struct kl_insert_owner **ret_owners, struct kl_err *err) {
    const PgQuery__Node *statement = tree->stmts[0]->stmt;
    *ret_owners = NULL;
    if (statement->node_case == PG_QUERY__NODE__NODE_INSERT_STMT) {
        KL_TRY(remove_target(in, statement->insert_stmt, plan, ret_owners, err));
    }

    struct rewrite x = {.ctx = ctx};
    kl_pg__each(tree, &pg_query__range_var__descriptor, note_relation, &x);
    kl_pg__each(tree, &pg_query__infer_clause__descriptor, remove_conflict_column, &x);
    kl_pg__each(tree, &pg_query__res_target__descriptor, name_output, &x);
    kl_pg__each(tree, &pg_query__node__descriptor, replace_reference, &x);
    kl_pg__each(tree, &pg_query__node__descriptor, check_node, &x);
    kl_map_deinit(&x.user_tables);
    kl_map_deinit(&x.other_tables);
    if (x.has_reference && x.may_differ) {
        kl_fail(err, KL_E_UNSUPPORTED,
            "a write over all users cannot combine _user with an outer join, a set operation, grouping sets, a data "
            "file, LIMIT, OFFSET, DISTINCT ON, a window function or another use of that name");
        kl_err_hint(err, "Use CURRENT_USER. The statement runs once for each user, so its joins do not need _user.");
        return KL_E_UNSUPPORTED;
    }
    return KL_OK;
}
