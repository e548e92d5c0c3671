/* Adds FROM items that need no further SELECT to be bound. Each item becomes a relation, and its names are added to the
 * scope. */
#include "sql/bind/bind_item.h"
#include "catalog/pg_relations.h"
#include "sql/bind/bind_catalog.h"
#include "sql/bind/routine/inline.h"
#include "sql/bind/scope.h"
#include "sql/func/func.h"
#include "sql/plan/earlier_rows.h"
#include "sql/settings/settings.h"

/* ---- names ---- */

static enum kl_rc rename_columns(struct kl_planner *p, struct kl_scope_item *item, PgQuery__Node **names, size_t n) {
    for (size_t i = 0; i < n; i++) {
        if (i >= item->n_columns || item->columns[i].is_system) {
            return kl_fail_state(p->err, KL_E_INVALID_SQL, KL_STATE_INVALID_COLUMN_REFERENCE,
                "table \"%s\" has %zu columns available but %zu columns specified", item->name, i, n);
        }
        item->columns[i].result_col.name = kl_pg__slice(kl_pg__string(names[i]));
    }
    return KL_OK;
}

enum kl_rc kl_from__add_names(struct kl_select_scope *s, struct kl_scope_item *item, const struct kl_from_naming *n) {
    for (size_t i = 0; item->table != NULL && i < item->table->n_cols; i++) {
        item->columns[i].table = item->table;
        item->columns[i].column = &item->table->cols[i];
    }

    item->name = n->alias != NULL ? n->alias->aliasname : n->name;
    item->type_name = item->table != NULL && item->table->id < KL_ROWS_TABLE_BASE ? item->table->name : NULL;
    item->hidden_name = n->alias != NULL ? n->name : NULL;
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
static enum kl_rc bind_policy_filter(const struct kl_select_scope *s, const struct kl_relation *r) {
    struct kl_planner *p = s->planner;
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
    struct kl_sql_ctx ctx = *p->top->ctx;
    ctx.inline_depth = s->binder.ctx->inline_depth;
    KL_TRY(kl_sql__bind_policy_filter(
        &ctx, p->top->plan, r->table, KL_POLICY_USE_READ, &p->policy_filters[r->number], p->err));
    p->policy_uses |= p->policy_filters[r->number] != NULL ? p->policy_filters[r->number]->uses : 0;
    return KL_OK;
}

/* Makes pg_settings show the SET clauses of the functions that are being inlined, which its scan cannot see. */
static enum kl_rc apply_clauses(struct kl_binder *b, struct kl_scope_item *item, struct kl_err *err) {
    struct kl_expr *name = item->columns[kl_table_col(item->table, KL_S("name"))].expr;
    struct kl_expr **setting = &item->columns[kl_table_col(item->table, KL_S("setting"))].expr;
    struct kl_expr **source = &item->columns[kl_table_col(item->table, KL_S("source"))].expr;
    struct kl_clauses clauses = {.in_policy = b->eb.in_policy};
    KL_TRY(kl_call__inherit_clauses(b->ctx->session, b->eb.arena, &clauses, err));

    for (size_t i = 0; i < clauses.n; i++) {
        const struct kl_slice parameter = kl_clause_name(clauses.items[i]);
        const struct kl_setting_def *d = kl_setting_find(parameter);
        if (d == NULL) {
            continue;
        }
        struct kl_slice value;
        KL_TRY(kl_clause_value(clauses.items[i], b->eb.arena, &value, err));
        if (d->type == KL_SETTING_DURATION) {
            const char *ms = kl_arena_printf(b->eb.arena, "%lld", (long long)kl_setting_ms(value));
            KL_TRY_ALLOC(ms != NULL, err);
            value = kl_slice_str(ms);
        }
        KL_TRY(kl_call__override_setting(b, name, parameter, value, setting, err));
        KL_TRY(kl_call__override_setting(b, name, parameter, KL_S("session"), source, err));
    }
    return KL_OK;
}

enum kl_rc kl_from__add_table(const struct kl_from_side *to, struct kl_table *t, const struct kl_from_naming *n) {
    struct kl_planner *p = to->scope->planner;
    struct kl_scope_item item = {.table = t, .n_columns = t->n_cols + 2};
    struct kl_relation *r;
    bool is_with_item = t->id >= KL_ROWS_TABLE_BASE; /* the RETURNING rows of a data-modifying WITH item */
    bool is_catalog = kl_table_is_pg_relation(t);
    if (is_catalog) {
        kl_sql__use_catalog(&to->scope->binder);
    }
    p->changed_us = KL_MAX(p->changed_us, t->n_versions > 0 ? t->versions[t->n_versions - 1].created_us : 0);
    KL_TRY(kl_planner__new_relation(p, t, NULL, &r));
    item.columns = KL_ARENA_ARRAY(&p->scratch, struct kl_scope_column, item.n_columns);
    KL_TRY_ALLOC(item.columns != NULL, p->err);
    KL_TRY(bind_policy_filter(to->scope, r));
    for (size_t i = 0; i < item.n_columns; i++) {
        struct kl_scope_column *c = &item.columns[i];
        c->is_system = i >= t->n_cols;
        c->result_col = kl_sql__sink_col(t, kl_sql__nth_column(t, i));
        c->is_hidden = c->is_system && is_catalog;
        if (c->is_hidden) {
            c->result_col.name = i == t->n_cols ? KL_S("tableoid") : KL_S("xmin");
            c->result_col.type = kl_pg_type(i == t->n_cols ? KL_PG_OID : KL_PG_XID);
        }
        bool nullable = to->is_optional || (!c->is_system && kl_column_may_read_null(t, i));
        KL_TRY(kl_planner__variable(p, r, i, c->is_system ? c->result_col.type : t->cols[i].type, nullable, &c->expr));
        c->expr->domain = c->is_system ? NULL : t->cols[i].domain;
        if (is_catalog) {
            c->result_col.type = kl_catalog_value_type(c->result_col.type);
            KL_TRY(kl_expr_cast(p->eb, c->expr, c->result_col.type, 0, &c->expr, p->err));
        }
    }
    if (is_catalog && strcmp(t->name, "pg_settings") == 0) {
        KL_TRY(apply_clauses(&to->scope->binder, &item, p->err));
    }
    item.marker = to->is_optional ? item.columns[t->n_cols].expr : NULL;
    item.lockable = r->provides;
    if (is_with_item || (t->type == KL_TABLE_SYSTEM && !is_catalog)) {
        item.n_columns = t->n_cols; /* its _seq serves only as the marker */
    }
    KL_TRY(add_relation(to, r, n));
    return kl_from__add_names(to->scope, &item, n);
}

/* ---- queries ---- */

enum kl_rc kl_from__describe(struct kl_select_scope *inner, struct kl_scope_item *item) {
    const struct kl_select *sel = &inner->query->select;
    item->columns = KL_ARENA_ARRAY(&inner->planner->scratch, struct kl_scope_column, sel->n_output + 1);
    KL_TRY_ALLOC(item->columns != NULL, inner->planner->err);
    for (size_t i = 0; i < sel->n_output; i++) {
        item->columns[i] =
            (struct kl_scope_column){.result_col = {.name = sel->cols[i].name, .type = sel->cols[i].type},
                .expr = (struct kl_expr *)sel->output[i]};
    }
    item->n_columns = sel->n_output;
    return KL_OK;
}

/* Selects the columns of a view from the outputs of its query by name. If a name is missing although no table has
 * changed, the view has renamed that column, and the outputs stay as they are. */
static enum kl_rc select_by_name(
    const struct kl_select_scope *inner, const struct kl_table *view, struct kl_scope_item *item) {
    struct kl_planner *p = inner->planner;
    struct kl_scope_column *columns = KL_ARENA_ARRAY(&p->scratch, struct kl_scope_column, view->n_cols + 1);
    const struct kl_expr **output = KL_ARENA_ARRAY(&p->scratch, const struct kl_expr *, view->n_cols + 1);
    struct kl_sink_col *cols = KL_ARENA_ARRAY(&p->scratch, struct kl_sink_col, view->n_cols + 1);
    KL_TRY_ALLOC(columns != NULL && output != NULL && cols != NULL, p->err);
    for (size_t i = 0; i < view->n_cols; i++) {
        size_t k = 0;
        while (k < item->n_columns && !kl_slice_ieq_str(item->columns[k].result_col.name, view->cols[i].name)) {
            k++;
        }
        KL_TRY(kl_planner__charge(p, k / 8));
        if (k == item->n_columns) {
            return p->changed_us <= view->updated_us ? KL_OK
                                                     : kl_fail_state(p->err, KL_E_EXEC, KL_STATE_UNDEFINED_COLUMN,
                                                           "column \"%s\" does not exist", view->cols[i].name);
        }
        columns[i] = item->columns[k];
        output[i] = columns[i].expr;
        cols[i] = columns[i].result_col;
    }
    item->columns = columns;
    inner->query->select.output = output;
    inner->query->select.cols = cols;
    inner->query->select.n_output = item->n_columns = view->n_cols;
    return KL_OK;
}

enum kl_rc kl_from__name_as_view(
    const struct kl_select_scope *inner, const struct kl_table *view, bool has_star, struct kl_scope_item *item) {
    if (has_star && item->n_columns != view->n_cols) { /* only after a restore, because DDL rewrites the view */
        KL_TRY(select_by_name(inner, view, item));
    }
    if (item->n_columns != view->n_cols) {
        return kl_fail(inner->planner->err, KL_E_EXEC, "the query now returns %zu columns instead of %zu",
            item->n_columns, (size_t)view->n_cols);
    }
    for (size_t i = 0; i < view->n_cols; i++) {
        struct kl_sink_col *shown = &item->columns[i].result_col;
        struct kl_type stored = view->cols[i].type;
        shown->name = kl_slice_str(view->cols[i].name);
        bool is_own = shown->type.id != stored.id || stored.id == KL_T_ARRAY || shown->type.modifier > 0;
        shown->type.pg = is_own ? shown->type.pg : stored.pg;
    }
    item->table = view;
    return KL_OK;
}

enum kl_rc kl_from__add_query(
    const struct kl_from_side *to, struct kl_relation *r, struct kl_scope_item *item, const struct kl_from_naming *n) {
    struct kl_planner *p = to->scope->planner;
    for (size_t i = 0; i < item->n_columns; i++) {
        struct kl_expr **e = &item->columns[i].expr;
        const struct kl_user_type *domain = *e != NULL ? (*e)->domain : NULL;
        KL_TRY(kl_planner__variable(p, r, i, *e != NULL ? (*e)->type : item->columns[i].result_col.type, true, e));
        (*e)->domain = domain;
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
    KL_TRY_ALLOC(item.columns != NULL, p->err);
    KL_TRY(kl_planner__new_relation(p, NULL, use->query, &r));
    memcpy(item.columns, use->row.columns, item.n_columns * sizeof(*item.columns));
    r->shared = use->shared;
    return kl_from__add_query(to, r, &item, n);
}

/* ---- lists ---- */

enum kl_rc kl_from__name_list_columns(struct kl_planner *p, struct kl_relation *r, const struct kl_scope_item *item) {
    struct kl_step_list *list = KL_ARENA_NEW(p->eb->arena, struct kl_step_list);
    struct kl_slice *names = KL_ARENA_ARRAY(p->eb->arena, struct kl_slice, r->list->width + 1);
    KL_TRY_ALLOC(list != NULL && names != NULL, p->err);
    for (size_t i = 0; i < item->n_columns; i++) {
        KL_TRY(kl_sql__plan_dup(p->top->plan, item->columns[i].result_col.name, &names[i], p->err));
    }
    *list = *r->list;
    list->names = names;
    r->list = list;
    return KL_OK;
}

enum kl_rc kl_from__add_list(const struct kl_from_side *to, const struct kl_list *lists, size_t n_lists,
    bool is_numbered, const struct kl_from_naming *n) {
    struct kl_planner *p = to->scope->planner;
    struct kl_relation *r;
    KL_TRY(kl_planner__new_list(p, lists, n_lists, false, &r));
    struct kl_scope_column *c = KL_ARENA_ARRAY(&p->scratch, struct kl_scope_column, r->list->width + 1);
    struct kl_scope_item item = {.columns = c, .n_columns = r->list->width + is_numbered};
    KL_TRY_ALLOC(c != NULL, p->err);
    for (const struct kl_list *l = lists; l < lists + n_lists; l++) {
        for (size_t i = 0; i < l->call.width; i++, c++) {
            c->result_col = (struct kl_sink_col){.name = kl_slice_str(l->names[i]), .type = l->call.types[i]};
            KL_TRY(kl_planner__variable(p, r, (size_t)(c - item.columns), l->call.types[i], true, &c->expr));
            c->expr->domain = l->domains != NULL ? l->domains[i] : NULL;
        }
    }
    c->result_col = (struct kl_sink_col){.name = KL_S("ordinality"), .type = KL_TYPE(BIGINT)};
    KL_TRY(kl_from__add_query(to, r, &item, n));
    return kl_from__name_list_columns(p, r, &item);
}

void kl_from__name_value(struct kl_scope_item *item) {
    item->columns[1] = item->columns[0];
    item->columns[1].result_col.name = kl_slice_str(item->name);
    item->value = &item->columns[1];
}

enum kl_rc kl_from__add_function(const struct kl_from_side *to, const PgQuery__RangeFunction *f) {
    const struct kl_from_naming n = {.name = kl_sql__output_name(f->functions[0]->list->items[0]), .alias = f->alias};
    struct kl_list *lists;
    size_t n_lists;
    KL_TRY(kl_sql__bind_functions(to->scope, f, &lists, &n_lists));
    KL_TRY(kl_from__add_list(to, lists, n_lists, f->ordinality, &n));
    struct kl_scope_item *item = &to->scope->items[to->scope->n_items - 1];
    if (item->n_columns == 1 && f->n_coldeflist == 0 && !lists->is_row) {
        kl_from__name_value(item);
    }
    return KL_OK;
}
