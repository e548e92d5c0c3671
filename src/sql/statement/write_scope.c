#include "sql/statement/write_scope.h"
#include "sql/accelerate/accelerate.h"
#include "sql/bind/access/step.h"
#include "sql/bind/bind_catalog.h"
#include "sql/bind/bind_item.h"
#include "sql/statement/write.h"

#include <stdlib.h>

/* ---- the source query ---- */

/* Appends an output to the source query, and returns its position. */
static unsigned add_output(struct kl_write_source *source, const struct kl_expr *e) {
    KL_GROW(source->outputs, source->cap_outputs, source->n_outputs + 1);
    source->outputs[source->n_outputs] = e;
    return (unsigned)source->n_outputs++;
}

enum kl_rc kl_write_source__open(struct kl_write_source *source, struct kl_binder *b, const PgQuery__SelectStmt *stmt,
    const PgQuery__RangeVar *target, struct kl_err *err) {
    struct kl_planner *p = &source->planner;
    source->write = b;
    source->in = *b->in;
    source->in.unordered = source->in.declared = true;
    source->in.target = b->table; /* volatile functions must not read it */
    b->plan->write->query = kl_sql__plan_new(KL_PLAN_SELECT, b->ctx);
    kl_sql__binder_init(&source->binder, b->ctx, &source->in, b->plan->write->query);
    kl_planner__init(p, &source->binder, err);
    p->target_item = target;
    p->target = b->table;
    KL_TRY(kl_sql__bind_top(p, stmt, &source->scope));

    struct kl_select_scope *s = source->scope;
    if (s->query->select.n_aggs > 0) {
        return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_GROUPING_ERROR,
            "aggregate functions are not allowed in %s", kl_write_keyword(b->plan));
    }
    KL_TRY(kl_sql__output_oid_names(p->top, &s->query->select, err));

    /* The _seq is not selected by name, because it must not count as a column that the statement reads. */
    const struct kl_scope_item *item = &s->items[b->plan->kind == KL_PLAN_MERGE ? s->n_items - 1 : 0];
    const struct kl_expr *seq = item->columns[b->table->n_cols].expr;
    KL_ASSERT(seq->kind == KL_EXPR_KIND_SLOT);
    source->target = kl_variable_relation(seq->index);
    add_output(source, seq);
    for (size_t i = 0; i < s->query->select.n_output; i++) {
        add_output(source, s->query->select.output[i]);
    }
    return KL_OK;
}

bool kl_write_source__reads_target(const struct kl_write_source *source) {
    return source->write->reads_columns || source->planner.referenced >> source->target & 1;
}

/* Replaces the SELECT policies of the target, which do not apply if the statement reads none of its columns. UPDATE and
 * DELETE get their own policies instead, so that no expression is evaluated for a row that they cannot change. */
static enum kl_rc replace_select_policies(struct kl_write_source *source) {
    struct kl_planner *p = &source->planner;
    const struct kl_plan *write = source->write->plan;
    const struct kl_policy_filter **filter = &p->policy_filters[source->target];
    *filter = NULL;
    if (write->kind != KL_PLAN_MERGE) {
        const struct kl_policy_use use = {write->kind == KL_PLAN_UPDATE ? KL_POLICY_UPDATE : KL_POLICY_DELETE, false};
        KL_TRY(kl_sql__bind_policy_filter(p->top->ctx, p->top->plan, p->target, use, filter, p->err));
    }
    if (*filter == NULL) { /* a scan of a table with policies requires a filter */
        return kl_sql__constant_policy_filter(p->top, p->target, KL_POLICY_SELECT, true, filter, p->err);
    }
    p->uses |= (*filter)->uses;
    return KL_OK;
}

enum kl_rc kl_write_source__close(struct kl_write_source *source) {
    struct kl_planner *p = &source->planner;
    source->write->reads_columns = kl_write_source__reads_target(source);
    if (!source->write->reads_columns && p->policy_filters[source->target] != NULL) {
        KL_TRY(replace_select_policies(source));
    }

    const struct kl_expr **output = KL_ARENA_ARRAY(p->eb->arena, const struct kl_expr *, source->n_outputs);
    struct kl_sink_col *cols = KL_ARENA_ARRAY(p->eb->arena, struct kl_sink_col, source->n_outputs);
    KL_TRY_ALLOC(output != NULL && cols != NULL, p->err);
    struct kl_select *sel = &source->scope->query->select;
    for (size_t i = 0; i < source->n_outputs; i++) {
        bool is_selected = i > 0 && i <= sel->n_output;
        output[i] = source->outputs[i];
        cols[i] =
            is_selected ? sel->cols[i - 1] : (struct kl_sink_col){.name = KL_S("?column?"), .type = output[i]->type};
    }
    sel->output = output;
    sel->cols = cols;
    sel->n_output = source->n_outputs;
    return kl_planner__finish(p, source->scope->query, kl_sql__accelerate);
}

void kl_write_source__deinit(struct kl_write_source *source) {
    free(source->outputs);
    kl_arena_deinit(&source->planner.scratch);
}

/* ---- row scopes ---- */

struct kl_joined_column {
    const struct kl_expr *value; /* the column's expression in the source query */
    unsigned position;           /* its position among the outputs of that query, or 0 if it is not yet one */
};

/* Implements kl_mapping.variable. */
static enum kl_rc map_variable(struct kl_mapping *m, const struct kl_expr *variable, const struct kl_expr **ret) {
    struct kl_row_scope *row = KL_CONTAINER_OF(m, struct kl_row_scope, mapping);
    struct kl_planner *p = m->planner;
    unsigned relation = kl_variable_relation(variable->index), column = kl_variable_column(variable->index);
    bool nullable = kl_expr_nullable(variable);
    if (relation >= row->n_rows) {
        KL_ASSERT(relation == row->n_rows && column < row->n_joined);
        struct kl_joined_column *joined = &row->joined[column];
        if (joined->position == 0) {
            joined->position = add_output(row->source, joined->value);
            kl_planner__count_repeated(&row->source->planner, joined->value);
        }
        return kl_sql__outer_param(p->eb, joined->position, variable->type, nullable, (struct kl_expr **)ret, p->err);
    }

    unsigned width = (unsigned)row->write->table->n_cols + 1;
    if (column == width) { /* _deleted */
        return kl_expr_const(p->eb, kl_val_bool(false), (struct kl_expr **)ret, p->err);
    }
    return kl_expr_slot(p->eb, relation * width + column, variable->type, nullable, (struct kl_expr **)ret, p->err);
}

enum kl_rc kl_row_scope__open(
    struct kl_row_scope *row, struct kl_binder *b, PgQuery__WithClause *with, struct kl_err *err) {
    row->write = b;
    row->in = *b->in;
    row->in.target = b->table;
    row->top = *b;
    row->top.in = &row->in;
    row->mapping = (struct kl_mapping){.planner = &row->planner, .variable = map_variable};
    pg_query__select_stmt__init(&row->stmt);
    row->stmt.with_clause = with;
    kl_planner__init(&row->planner, &row->top, err);
    return kl_sql__open_top(&row->planner, &row->stmt, &row->scope);
}

enum kl_rc kl_row_scope__add_row(struct kl_row_scope *row, const char *alias) {
    struct kl_select_scope *s = row->scope;
    struct kl_table *t = row->write->table;
    const PgQuery__Alias name = {.aliasname = (char *)alias};
    KL_ASSERT(row->planner.n_relations == row->n_rows);
    KL_TRY(kl_from__add_table(&(struct kl_from_side){.scope = s, .block = s->query}, t,
        &(struct kl_from_naming){.name = t->name, .alias = alias != NULL ? &name : NULL}));
    s->own = s->query->provides;

    if (row->n_rows++ > 0) { /* EXCLUDED has no system columns */
        s->items[s->n_items - 1].n_columns = t->n_cols;
        s->n_columns -= 2;
    }
    return KL_OK;
}

/* Replaces *e, an expression of the source query, with a new variable of the relation r. */
static enum kl_rc import_expr(struct kl_row_scope *row, const struct kl_relation *r, struct kl_expr **e) {
    row->joined[row->n_joined].value = *e;
    return kl_planner__variable(&row->planner, r, row->n_joined++, (*e)->type, true, e);
}

static enum kl_rc import_column(struct kl_row_scope *row, const struct kl_relation *r,
    const struct kl_scope_column *from, struct kl_scope_column *ret) {
    *ret = *from;
    ret->is_hidden = from->is_system; /* RETURNING * has the system columns of the written row only */
    return import_expr(row, r, &ret->expr);
}

/* Adds a copy of a FROM item of the source query, for references that have a qualifier. */
static enum kl_rc import_item(struct kl_row_scope *row, const struct kl_relation *r, const struct kl_scope_item *from) {
    struct kl_scope_item *item = &row->scope->items[row->scope->n_items++];
    *item = *from;
    item->lockable = 0;
    item->columns = KL_ARENA_ARRAY(&row->planner.scratch, struct kl_scope_column, from->n_columns + 1);
    KL_TRY_ALLOC(item->columns != NULL, row->planner.err);
    for (size_t i = 0; i < from->n_columns; i++) {
        KL_TRY(import_column(row, r, &from->columns[i], &item->columns[i]));
    }
    if (from->value != NULL) {
        item->value = &item->columns[from->n_columns];
        KL_TRY(import_column(row, r, from->value, &item->columns[from->n_columns]));
    }
    return item->marker != NULL ? import_expr(row, r, &item->marker) : KL_OK;
}

enum kl_rc kl_row_scope__add_source(struct kl_row_scope *row, struct kl_write_source *source, size_t n_skipped) {
    struct kl_planner *p = &row->planner;
    struct kl_select_scope *s = row->scope;
    const struct kl_select_scope *from = source->scope;
    size_t n_values = from->n_columns, first_column = 0;
    for (size_t i = 0; i < from->n_items; i++) {
        n_values += from->items[i].n_columns + 2;
        first_column += i < n_skipped ? from->items[i].n_columns : 0;
    }
    KL_ASSERT(p->n_relations == row->n_rows && s->n_items <= n_skipped);

    struct kl_query_block *empty;
    struct kl_relation *r;
    KL_TRY(kl_planner__new_query(p, NULL, &empty));
    KL_TRY(kl_planner__new_relation(p, NULL, empty, &r));
    s->own |= r->provides;
    s->has_outer_join = from->has_outer_join;
    row->source = source;
    row->joined = KL_ARENA_ARRAY(&p->scratch, struct kl_joined_column, n_values);
    struct kl_scope_column *columns = KL_ARENA_ARRAY(&p->scratch, struct kl_scope_column, from->n_columns + 1);
    const struct kl_scope_column **visible =
        KL_ARENA_ARRAY(&p->scratch, const struct kl_scope_column *, s->n_columns + from->n_columns + 1);
    KL_TRY_ALLOC(row->joined != NULL && columns != NULL && visible != NULL, p->err);
    for (size_t i = n_skipped; i < from->n_items; i++) {
        KL_TRY(import_item(row, r, &from->items[i]));
    }

    /* Unqualified names have a list of their own, because USING merges columns. */
    for (size_t i = 0; i < s->n_columns; i++) {
        visible[i] = s->columns[i];
    }
    s->columns = visible;
    for (size_t i = first_column; i < from->n_columns; i++) {
        KL_TRY(import_column(row, r, from->columns[i], &columns[i]));
        visible[s->n_columns++] = &columns[i];
    }
    return KL_OK;
}

enum kl_rc kl_row_scope__convert(struct kl_row_scope *row, const struct kl_expr **exprs, size_t n) {
    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl_mapping__expr(&row->mapping, &exprs[i]));
    }
    return KL_OK;
}

enum kl_rc kl_row_scope__close(struct kl_row_scope *row, const char *clause) {
    struct kl_planner *p = &row->planner;
    struct kl_binder *b = row->write;
    if (row->scope->has_set_calls) {
        return kl_sql__no_set_calls(clause, p->err);
    }
    b->reads_columns |= row->scope->binder.reads_columns || p->referenced & ((1u << row->n_rows) - 1);
    uint16_t uses = p->uses | p->policy_uses | row->scope->binder.uses | row->top.uses;
    b->plan->uses |= uses;

    /* The engine prepares for these features only if the source query has them. */
    const char *problem = NULL;
    if (uses & (KL_USES_LOCKS | KL_USES_NOTIFY)) {
        problem = "a locking clause, pg_notify() or a broadcast";
    } else if (kl_write_has_subqueries(b->plan) && b->table->type == KL_TABLE_STREAM) {
        problem = "a subquery of a write to a STREAM table";
    } else if (kl_write_has_subqueries(b->plan) && (b->ctx->users != KL_USERS_OWN || b->ctx->as_of)) {
        problem = "a subquery of a write over all users or with AS OF";
    }

    /* The source query evaluates its WITH items separately. */
    for (const struct kl_scope_with *w = row->scope->withs; w != NULL; w = w->next) {
        if (w->use->n_bound > 0 && p->uses & KL_USES_RANDOM) {
            problem = "a reference to a WITH query together with a volatile function";
        }
    }
    if (problem != NULL) {
        return kl_fail(p->err, KL_E_UNSUPPORTED, "%s is not supported in %s", problem, clause);
    }
    return kl_planner__charge(p, 0);
}

void kl_row_scope__deinit(struct kl_row_scope *row) { kl_arena_deinit(&row->planner.scratch); }
