/* Expands (row).* in a select list to the fields of the row. */
#include "sql/bind/bind_group.h"
#include "sql/bind/bind_rows.h"

/* Returns the row of a select list entry of the form (row).*, or NULL. */
static const PgQuery__Node *starred_row(const PgQuery__Node *val) {
    const PgQuery__AIndirection *a = val->node_case == PG_QUERY__NODE__NODE_A_INDIRECTION ? val->a_indirection : NULL;
    bool is_star = a != NULL && a->n_indirection == 1 && a->indirection[0]->node_case == PG_QUERY__NODE__NODE_A_STAR;
    return is_star ? a->arg : NULL;
}

/* Creates the select list entry for field i from the entry (row).*. Returns NULL if out of memory. */
static PgQuery__Node *field_target(
    struct kl_select_scope *s, const PgQuery__Node *star, const struct kl_fields *row, size_t i) {
    struct kl_arena *arena = &s->planner->scratch;
    struct nodes {
        PgQuery__Node entry, val, *name;
        PgQuery__ResTarget target;
        PgQuery__AIndirection field;
    } *n = KL_ARENA_NEW(arena, struct nodes);
    if (n == NULL) {
        return NULL;
    }
    const PgQuery__Node *val = star->res_target->val;
    const struct kl_scope_item *item = kl_sql__whole_row(&s->binder, val->a_indirection->arg);
    const char *name = item != NULL ? item->columns[i].result_col.name.ptr : row->items[i].name.ptr;
    *n = (struct nodes){*star, *val, kl_pg__string_node(arena, name), *star->res_target, *val->a_indirection};
    n->entry.res_target = &n->target;
    n->target.name = (char *)name;
    n->target.val = item != NULL ? kl_pg__column_node(arena, item->name, name, -1) : &n->val;
    n->val.a_indirection = &n->field;
    n->field.indirection = &n->name;
    return n->name != NULL && n->target.val != NULL ? &n->entry : NULL;
}

enum kl_rc kl_scope__expand_row_stars(struct kl_select_scope *s) {
    struct kl_planner *p = s->planner;
    for (size_t i = s->stmt->n_target_list; i-- > 0;) {
        PgQuery__Node **before = s->stmt->target_list;
        const PgQuery__Node *n = starred_row(before[i]->res_target->val);
        if (n == NULL) {
            continue;
        }
        struct kl_binder b = s->binder; /* The row is bound here only for the names of its fields. */
        KL_TRY(kl_sql__begin_stages(&s->binder, s->stmt, p->err));
        struct kl_expr *record;
        KL_TRY(kl_sql__bind_expr(&s->binder, n, &record, p->err));
        s->binder = b;
        KL_TRY(kl_sql__require_fields(record->type, p->err));
        const struct kl_fields *row = record->type.fields;

        PgQuery__SelectStmt *stmt = KL_ARENA_NEW(&p->scratch, PgQuery__SelectStmt);
        PgQuery__Node **list = KL_ARENA_ARRAY(&p->scratch, PgQuery__Node *, s->stmt->n_target_list + row->n);
        KL_TRY_ALLOC(stmt != NULL && list != NULL, p->err);
        *stmt = *s->stmt;
        stmt->target_list = memcpy(list, before, i * sizeof(*list));
        memcpy(list + i + row->n, before + i + 1, (stmt->n_target_list - i - 1) * sizeof(*list));
        stmt->n_target_list = stmt->n_target_list + row->n - 1;
        for (size_t k = 0; k < row->n; k++) {
            list[i + k] = field_target(s, before[i], row, k);
            KL_TRY_ALLOC(list[i + k] != NULL, p->err);
        }
        s->stmt = stmt;
    }
    return KL_OK;
}
