/* Adds FROM items that need no further SELECT to be bound. Each item becomes a relation, and its names are added to the
 * scope. */
#include "sql/bind/bind_item.h"
#include "sql/bind/bind_enum.h"
#include "sql/func/func.h"

/* ---- names ---- */

static enum kl_rc rename_columns(struct kl_planner *p, struct kl_scope_item *item, PgQuery__Node **names, size_t n) {
    for (size_t i = 0; i < n; i++) {
        if (i >= item->n_columns || item->columns[i].is_system) {
            return kl_planner__decline(p, "this alias");
        }
        item->columns[i].result_col.name = kl_pg__slice(kl_pg__string(names[i]));
    }
    return KL_OK;
}

enum kl_rc kl_from__add_names(struct kl_select_scope *s, struct kl_scope_item *item, const struct kl_from_naming *n) {
    item->name = n->alias != NULL ? n->alias->aliasname : n->name;
    item->table = n->alias != NULL ? NULL : item->table;
    if (n->with != NULL) {
        item->lockable = 0;
        KL_TRY(rename_columns(s->planner, item, n->with->aliascolnames, n->with->n_aliascolnames));
    }
    if (n->alias != NULL) {
        KL_TRY(rename_columns(s->planner, item, n->alias->colnames, n->alias->n_colnames));
    }
    return kl_scope__add(s, item);
}

static enum kl_rc add_relation(const struct kl_from_side *to, struct kl_relation *r, const struct kl_from_naming *n) {
    struct kl_planner *p = to->scope->planner;
    const char *name = NULL;
    if (n->alias != NULL) {
        name = n->alias->aliasname;
    } else if (r->table == NULL) {
        name = n->name;
    }
    KL_TRY(kl_sql__plan_dup(p->top->plan, kl_pg__slice(name), &r->name, p->err));
    return kl_query__add(p, to->block, r, false);
}

/* ---- tables ---- */

/* Binds the policy filter of a table relation, or reuses that of an earlier relation for the same table. */
static enum kl_rc bind_policy_filter(struct kl_planner *p, const struct kl_relation *r) {
    for (unsigned i = 0; i < r->number; i++) {
        if (p->relations[i]->table == r->table) {
            const struct kl_policy_filter *filter = p->policy_filters[i];
            while (filter != NULL && filter->command == KL_POLICY_UPDATE) { /* added by that relation's FOR UPDATE */
                filter = filter->next;
            }
            p->policy_filters[r->number] = filter;
            return KL_OK;
        }
    }
    KL_TRY(kl_sql__bind_policy_filter(
        p->top->ctx, p->top->plan, r->table, KL_POLICY_USE_READ, &p->policy_filters[r->number], p->err));
    p->uses |= p->policy_filters[r->number] != NULL ? p->policy_filters[r->number]->uses : 0;
    return KL_OK;
}

enum kl_rc kl_from__add_table(const struct kl_from_side *to, struct kl_table *t, const struct kl_from_naming *n) {
    struct kl_planner *p = to->scope->planner;
    struct kl_scope_item item = {.table = t, .n_columns = t->n_cols + 2};
    struct kl_relation *r;
    bool is_with_item = t->id >= KL_ROWS_TABLE_BASE; /* the RETURNING rows of a data-modifying WITH item */
    if (!kl_table_is_stored(t) && t->type != KL_TABLE_STREAM && !is_with_item) {
        return kl_planner__decline(p, "a join with this kind of table");
    }
    KL_TRY(kl_planner__new_relation(p, t, NULL, &r));
    item.columns = KL_ARENA_ARRAY(&p->scratch, struct kl_scope_column, item.n_columns);
    if (item.columns == NULL) {
        return kl_sql__no_memory(p->err);
    }
    KL_TRY(bind_policy_filter(p, r));
    for (size_t i = 0; i < item.n_columns; i++) {
        struct kl_scope_column *c = &item.columns[i];
        c->is_system = i >= t->n_cols;
        c->result_col = kl_sql__sink_col(t, kl_sql__nth_column(t, i));
        c->enum_type = c->is_system ? NULL : t->cols[i].declared.enum_type;
        bool nullable = to->is_optional || (!c->is_system && t->cols[i].nullable);
        KL_TRY(kl_planner__variable(p, r, i, c->is_system ? c->result_col.type : t->cols[i].type, nullable, &c->expr));
    }
    item.marker = to->is_optional ? item.columns[t->n_cols].expr : NULL;
    item.lockable = r->provides;
    item.n_columns = is_with_item ? t->n_cols : item.n_columns; /* its _seq serves only as the marker */
    KL_TRY(add_relation(to, r, n));
    return kl_from__add_names(to->scope, &item, n);
}

/* ---- queries ---- */

enum kl_rc kl_from__describe(struct kl_select_scope *inner, struct kl_scope_item *item) {
    const struct kl_select *sel = &inner->query->select;
    const struct kl_enum_scope enums = kl_sql__enum_scope(&inner->binder);
    item->columns = KL_ARENA_ARRAY(&inner->planner->scratch, struct kl_scope_column, sel->n_output + 1);
    if (item->columns == NULL) {
        return kl_sql__no_memory(inner->planner->err);
    }
    for (size_t i = 0; i < inner->stmt->n_target_list; i++) {
        const PgQuery__Node *val = inner->stmt->target_list[i]->res_target->val;
        const PgQuery__ColumnRef *ref;
        const struct kl_scope_column **star = NULL;
        size_t n = 1;
        if (kl_pg__is_star(val, &ref)) {
            KL_TRY(kl_scope__star(inner, ref, &star, &n));
        }
        for (size_t k = 0; k < n; k++, item->n_columns++) {
            item->columns[item->n_columns] = (struct kl_scope_column){
                .result_col = {.name = sel->cols[item->n_columns].name, .type = sel->cols[item->n_columns].type},
                .expr = (struct kl_expr *)sel->output[item->n_columns],
                .enum_type = star != NULL ? star[k]->enum_type : kl_sql__enum_of(&enums, val)};
        }
    }
    return KL_OK;
}

enum kl_rc kl_from__name_as_view(
    const struct kl_select_scope *inner, const struct kl_table *view, struct kl_scope_item *item) {
    bool has_star = false, fits = item->n_columns == view->n_cols;
    for (size_t i = 0; i < inner->stmt->n_target_list; i++) {
        has_star |= kl_pg__is_star(inner->stmt->target_list[i]->res_target->val, NULL);
    }
    for (size_t i = 0; fits && i < view->n_cols; i++) {
        struct kl_sink_col *shown = &item->columns[i].result_col;
        struct kl_type stored = view->cols[i].type;
        if ((shown->type.id != stored.id && kl_type_is_float(shown->type.id) && kl_type_is_float(stored.id)) ||
            (shown->type.id == KL_T_TSVECTOR && stored.id == KL_T_TEXT)) {
            /* Earlier versions stored DOUBLE as the type of an expression such as COALESCE(real, 0), FLOAT for a
             * distance, and TEXT for a tsvector. */
            struct kl_expr **e = &item->columns[i].expr;
            KL_TRY(kl_expr_cast(inner->planner->eb, *e, stored, 0, e, inner->planner->err));
            inner->query->select.output[i] = *e;
            shown->type = stored;
        }
        fits =
            shown->type.id == view->cols[i].type.id && (!has_star || kl_slice_ieq_str(shown->name, view->cols[i].name));
        shown->name = kl_slice_str(view->cols[i].name);
        shown->type.pg = kl_column_pg_type(&view->cols[i]).pg;
    }
    item->table = view;
    return fits ? KL_OK : kl_planner__decline(inner->planner, "a view whose tables have changed");
}

enum kl_rc kl_from__add_query(
    const struct kl_from_side *to, struct kl_relation *r, struct kl_scope_item *item, const struct kl_from_naming *n) {
    struct kl_planner *p = to->scope->planner;
    for (size_t i = 0; i < item->n_columns; i++) {
        struct kl_expr **e = &item->columns[i].expr;
        KL_TRY(kl_planner__variable(p, r, i, *e != NULL ? (*e)->type : item->columns[i].result_col.type, true, e));
    }
    if (to->is_optional) {
        struct kl_type type = r->list != NULL ? KL_TYPE(BIGINT) : KL_TYPE(BOOLEAN);
        KL_TRY(
            kl_planner__variable(p, r, r->list != NULL ? r->list->width : item->n_columns, type, true, &item->marker));
    }
    item->lockable = r->provides;
    KL_TRY(add_relation(to, r, n));
    return kl_from__add_names(to->scope, item, n);
}

enum kl_rc kl_from__add_shared(
    const struct kl_from_side *to, const struct kl_scope_with_use *use, const struct kl_from_naming *n) {
    struct kl_planner *p = to->scope->planner;
    struct kl_scope_item item = use->row;
    struct kl_relation *r;
    item.columns = KL_ARENA_ARRAY(&p->scratch, struct kl_scope_column, item.n_columns + 1);
    if (item.columns == NULL) {
        return kl_sql__no_memory(p->err);
    }
    KL_TRY(kl_planner__new_relation(p, NULL, use->query, &r));
    memcpy(item.columns, use->row.columns, item.n_columns * sizeof(*item.columns));
    r->shared = use->shared;
    return kl_from__add_query(to, r, &item, n);
}

/* ---- lists ---- */

enum kl_rc kl_from__add_list(const struct kl_from_side *to, const struct kl_list *l, const char *const *names,
    bool is_numbered, const struct kl_from_naming *n) {
    struct kl_planner *p = to->scope->planner;
    struct kl_step_list *list = KL_ARENA_NEW(p->eb->arena, struct kl_step_list);
    struct kl_scope_item item = {.n_columns = l->width + is_numbered};
    struct kl_relation *r;
    item.columns = KL_ARENA_ARRAY(&p->scratch, struct kl_scope_column, l->width + 1);
    if (list == NULL || item.columns == NULL) {
        return kl_sql__no_memory(p->err);
    }
    for (size_t i = 0; i < l->width; i++) {
        const char *own =
            names != NULL ? names[i > 0 && names[1] != NULL] : kl_arena_printf(&p->scratch, "column%zu", i + 1);
        if (own == NULL) {
            return kl_sql__no_memory(p->err);
        }
        item.columns[i].result_col = (struct kl_sink_col){.name = kl_slice_str(own), .type = l->types[i]};
    }
    item.columns[l->width].result_col = (struct kl_sink_col){.name = KL_S("ordinality"), .type = KL_TYPE(BIGINT)};
    *list = (struct kl_step_list){l->kind, l->width, l->types, l->next};
    KL_TRY(kl_planner__new_relation(p, NULL, l->query, &r));
    r->list = list;
    return kl_from__add_query(to, r, &item, n);
}

enum kl_rc kl_from__add_function(const struct kl_from_side *to, const PgQuery__RangeFunction *f) {
    bool is_one = f->n_functions == 1 && !f->is_rowsfrom && f->n_coldeflist == 0;
    const PgQuery__Node *call = is_one ? f->functions[0]->list->items[0] : NULL;
    struct kl_list list = {0};
    const struct kl_list_function *fn = call != NULL ? kl_sql__list_function(call) : NULL;
    if (fn == NULL) {
        return kl_planner__decline(to->scope->planner, "a function in FROM");
    }
    KL_TRY(kl_sql__bind_list_call(to->scope, call, &list));
    const struct kl_from_naming n = {.name = fn->name, .alias = f->alias};
    const char *name = f->alias != NULL ? f->alias->aliasname : fn->name;
    const char *names[2] = {list.width == 1 ? name : fn->name};
    KL_TRY(kl_from__add_list(to, &list, fn->columns[0] != NULL ? fn->columns : names, f->ordinality, &n));
    if (list.width > 1 || f->ordinality) {
        return KL_OK;
    }
    struct kl_scope_item *item = &to->scope->items[to->scope->n_items - 1];
    /* Store the function's value in columns[1], which is unused without WITH ORDINALITY. */
    item->columns[1] = item->columns[0];
    item->columns[1].result_col.name = kl_slice_str(name);
    item->value = &item->columns[1];
    return KL_OK;
}

/* Returns the first set-returning call in an expression, or NULL. CASE, COALESCE and aggregates are not searched,
 * because such a call is an error there. Functions over JSON object members are excluded, because they would return
 * records. */
static const PgQuery__Node *find_set_call(const PgQuery__Node *n) {
    const struct kl_list_function *fn = n != NULL ? kl_sql__list_function(n) : NULL;
    const PgQuery__Node *found = NULL;
    if (n == NULL || fn != NULL) {
        return fn != NULL && fn->kind != KL_LIST_MEMBERS ? n : NULL;
    }
    if (n->node_case == PG_QUERY__NODE__NODE_A_EXPR && n->a_expr->kind == PG_QUERY__A__EXPR__KIND__AEXPR_OP) {
        found = find_set_call(n->a_expr->lexpr);
        return found != NULL ? found : find_set_call(n->a_expr->rexpr);
    }
    bool is_scalar =
        n->node_case == PG_QUERY__NODE__NODE_FUNC_CALL && kl_expr_has_function(kl_sql__func_name(n->func_call));
    for (size_t i = 0; is_scalar && found == NULL && i < n->func_call->n_args; i++) {
        found = find_set_call(n->func_call->args[i]);
    }
    return n->node_case == PG_QUERY__NODE__NODE_TYPE_CAST ? find_set_call(n->type_cast->arg) : found;
}

enum kl_rc kl_from__add_set_call(struct kl_select_scope *s) {
    const PgQuery__Node *call = NULL;
    struct kl_list list = {0};
    kl_relation_set others = s->query->provides;
    for (size_t i = 0; call == NULL && i < s->stmt->n_target_list; i++) {
        call = find_set_call(s->stmt->target_list[i]->res_target->val);
    }
    if (call == NULL) {
        return KL_OK;
    }
    KL_TRY(kl_sql__bind_list_call(s, call, &list));
    if (list.width != 1) {
        return kl_planner__decline(s->planner, "this call");
    }
    KL_TRY(kl_from__add_list(
        &(struct kl_from_side){.scope = s, .block = s->query}, &list, NULL, false, &(struct kl_from_naming){0}));
    s->planner->relations[s->planner->n_relations - 1]->needs |= others;
    s->n_items--;
    s->set_value = s->columns[--s->n_columns]->expr;
    s->set_call = call->func_call;
    s->own = s->query->provides;
    return KL_OK;
}
