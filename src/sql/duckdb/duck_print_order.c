/* ORDER BY, GROUP BY and WINDOW. */
#include "sql/duckdb/duck_print_internal.h"

/* 1 in ORDER BY and GROUP BY is the first output column, not a number. */
enum kl_rc kl_dp__sort_key(struct kl_dp *p, PgQuery__Node *n) {
    if (kl_pg__is_integer(n)) {
        kl_buf_i64(p->out, n->a_const->ival ? n->a_const->ival->ival : 0);
        return KL_OK;
    }
    return kl_dp__expr(p, n);
}

static enum kl_rc sort_by(struct kl_dp *p, PgQuery__SortBy *s, bool positions) {
    const struct kl_enum_scope enums = kl_dp__enum_scope(p);
    const PgQuery__SelectStmt *select = p->scope ? p->scope->select : NULL;
    PgQuery__Node *key = s->node;
    if (select || !positions) { /* a set operation is sorted by its output columns alone */
        KL_TRY(kl_sql__enum_sort_key(&enums, positions ? select : NULL, (const PgQuery__Node **)&key, p->err));
    }
    if (!positions) {
        KL_TRY(kl_dp__check_comparable(p, &key, 1));
    }
    KL_TRY(positions ? kl_dp__sort_key(p, key) : kl_dp__expr(p, key));
    switch (s->sortby_dir) {
    case PG_QUERY__SORT_BY_DIR__SORTBY_DEFAULT:
        break;
    case PG_QUERY__SORT_BY_DIR__SORTBY_ASC:
        kl_dp__puts(p, " ASC");
        break;
    case PG_QUERY__SORT_BY_DIR__SORTBY_DESC:
        kl_dp__puts(p, " DESC");
        break;
    default:
        return kl_dp__refuse(p, s->location, "ORDER BY USING");
    }
    if (s->sortby_nulls == PG_QUERY__SORT_BY_NULLS__SORTBY_NULLS_FIRST) {
        kl_dp__puts(p, " NULLS FIRST");
    } else if (s->sortby_nulls == PG_QUERY__SORT_BY_NULLS__SORTBY_NULLS_LAST) {
        kl_dp__puts(p, " NULLS LAST");
    }
    return KL_OK;
}

enum kl_rc kl_dp__order_by(struct kl_dp *p, PgQuery__Node **items, size_t n, bool positions) {
    for (size_t i = 0; i < n; i++) {
        kl_dp__puts(p, i ? ", " : " ORDER BY ");
        if (items[i]->node_case != PG_QUERY__NODE__NODE_SORT_BY) {
            return kl_dp__refuse(p, -1, "this form of ORDER BY");
        }
        KL_TRY(sort_by(p, items[i]->sort_by, positions));
    }
    return KL_OK;
}

static enum kl_rc group_item(struct kl_dp *p, PgQuery__Node *n, bool in_set);

enum kl_rc kl_dp__group_items(struct kl_dp *p, PgQuery__Node **items, size_t n, bool in_set) {
    for (size_t i = 0; i < n; i++) {
        kl_dp__puts(p, i ? ", " : "");
        KL_TRY(group_item(p, items[i], in_set));
    }
    return KL_OK;
}

static enum kl_rc grouping_set(struct kl_dp *p, PgQuery__GroupingSet *g) {
    switch (g->kind) {
    case PG_QUERY__GROUPING_SET_KIND__GROUPING_SET_EMPTY:
        kl_dp__puts(p, "()");
        return KL_OK;
    case PG_QUERY__GROUPING_SET_KIND__GROUPING_SET_ROLLUP:
        kl_dp__puts(p, "ROLLUP (");
        break;
    case PG_QUERY__GROUPING_SET_KIND__GROUPING_SET_CUBE:
        kl_dp__puts(p, "CUBE (");
        break;
    case PG_QUERY__GROUPING_SET_KIND__GROUPING_SET_SETS:
        kl_dp__puts(p, "GROUPING SETS (");
        break;
    default:
        return kl_dp__refuse(p, g->location, "this form of GROUP BY");
    }
    KL_TRY(kl_dp__check_comparable(p, g->content, g->n_content));
    KL_TRY(kl_dp__group_items(p, g->content, g->n_content, true));
    kl_dp__puts(p, ")");
    return KL_OK;
}

static enum kl_rc group_item(struct kl_dp *p, PgQuery__Node *n, bool in_set) {
    if (n->node_case == PG_QUERY__NODE__NODE_GROUPING_SET) {
        KL_TRY(kl_dp__enter(p, n->grouping_set->location));
        KL_TRY(grouping_set(p, n->grouping_set));
        p->depth--;
        return KL_OK;
    }
    if (n->node_case == PG_QUERY__NODE__NODE_ROW_EXPR) { /* (a, b) is a list, not a row; DuckDB
                                                            wants the brackets inside sets only */
        kl_dp__puts(p, in_set ? "(" : "");
        KL_TRY(kl_dp__group_items(p, n->row_expr->args, n->row_expr->n_args, in_set));
        kl_dp__puts(p, in_set ? ")" : "");
        return KL_OK;
    }
    return kl_dp__sort_key(p, n);
}

/* ---- GROUP BY a primary key ----
 * The key determines the other columns of its table, so PostgreSQL lets the SELECT name them. DuckDB does not: those
 * that are named join the list, which changes no group. */

static bool groups_by_key(const struct kl_dp *p, const PgQuery__SelectStmt *s, const struct kl_dp_rel *r) {
    const struct kl_table *t = r->table;
    if (!t || r->renamed || t->n_pk == 0 || (t->type != KL_TABLE_USER && t->type != KL_TABLE_SHARED)) {
        return false;
    }
    size_t before_star = 0; /* output columns whose positions are known */
    while (before_star < s->n_target_list && !kl_pg__is_star(s->target_list[before_star]->res_target->val, NULL)) {
        before_star++;
    }
    unsigned grouped = 0;
    for (size_t i = 0; i < s->n_group_clause; i++) {
        const PgQuery__Node *n = s->group_clause[i];
        size_t position = kl_pg__is_integer(n) && n->a_const->ival ? (size_t)n->a_const->ival->ival : 0;
        n = position > 0 && position <= before_star ? s->target_list[position - 1]->res_target->val : n;
        int col = kl_dp__column_of(p, r, n);
        grouped |= col >= 0 && t->cols[col].pk_pos > 0 ? 1u << (t->cols[col].pk_pos - 1) : 0;
    }
    return grouped == (1u << t->n_pk) - 1;
}

struct named_columns {
    const struct kl_dp_rel *rel;
    bool *named;
};

/* True, which ends the walk, when all columns are named: by a star, or by the table's name for its row. */
static bool note_column(const ProtobufCMessage *m, void *arg) {
    struct named_columns *n = arg;
    if (m->descriptor != &pg_query__column_ref__descriptor) {
        return false;
    }
    const PgQuery__ColumnRef *c = (const PgQuery__ColumnRef *)m;
    const char *name = kl_pg__string(c->fields[c->n_fields - 1]);
    const char *rel = c->n_fields > 1 ? kl_pg__string(c->fields[c->n_fields - 2]) : NULL;
    if (rel && !kl_pg__same_name(rel, n->rel->alias)) {
        return false;
    }
    int col = name ? kl_table_col(n->rel->table, kl_slice_str(name)) : -1;
    if (col >= 0) {
        n->named[col] = true;
    }
    return !name || (!rel && kl_pg__same_name(name, n->rel->alias));
}

enum kl_rc kl_dp__group_dependents(struct kl_dp *p, const PgQuery__SelectStmt *s) {
    PgQuery__SelectStmt after_grouping = *s;
    after_grouping.n_from_clause = 0;
    after_grouping.where_clause = NULL;
    after_grouping.with_clause = NULL;
    for (const struct kl_dp_rel *r = p->scope->rels; r; r = r->next) {
        if (!groups_by_key(p, s, r)) {
            continue;
        }
        struct named_columns n = {r, KL_ARENA_ARRAY(p->arena, bool, r->table->n_cols)};
        if (!n.named) {
            return kl_dp__nomem(p);
        }
        bool all = kl_dp__has(&after_grouping.base, note_column, &n);
        for (size_t i = 0; i < r->table->n_cols; i++) {
            if ((all || n.named[i]) && r->table->cols[i].pk_pos == 0) {
                kl_dp__puts(p, ", ");
                kl_dp__rel_name(p, r);
                kl_dp__puts(p, ".");
                kl_dp__ident(p, r->table->cols[i].name);
            }
        }
    }
    return KL_OK;
}

/* ---- windows ---- */

static enum kl_rc frame(struct kl_dp *p, PgQuery__WindowDef *w) {
    int f = w->frame_options;
    if (!(f & KL_PG_FRAME_NONDEFAULT)) {
        return KL_OK;
    }
    if (f & (KL_PG_FRAME_ROWS | KL_PG_FRAME_GROUPS)) {
        kl_dp__expect(p, w->start_offset, KL_TYPE(BIGINT));
        kl_dp__expect(p, w->end_offset, KL_TYPE(BIGINT));
    }
    kl_dp__puts(p, f & KL_PG_FRAME_ROWS ? " ROWS" : f & KL_PG_FRAME_GROUPS ? " GROUPS" : " RANGE");
    kl_dp__puts(p, " BETWEEN ");
    if (f & (KL_PG_FRAME_START_PRECEDING | KL_PG_FRAME_START_FOLLOWING)) {
        KL_TRY(kl_dp__expr(p, w->start_offset));
        kl_dp__puts(p, f & KL_PG_FRAME_START_PRECEDING ? " PRECEDING" : " FOLLOWING");
    } else if (f & KL_PG_FRAME_START_UNBOUNDED_PRECEDING) {
        kl_dp__puts(p, "UNBOUNDED PRECEDING");
    } else if (f & KL_PG_FRAME_START_CURRENT) {
        kl_dp__puts(p, "CURRENT ROW");
    } else {
        return kl_dp__refuse(p, w->location, "this window frame");
    }
    kl_dp__puts(p, " AND ");
    if (f & (KL_PG_FRAME_END_PRECEDING | KL_PG_FRAME_END_FOLLOWING)) {
        KL_TRY(kl_dp__expr(p, w->end_offset));
        kl_dp__puts(p, f & KL_PG_FRAME_END_PRECEDING ? " PRECEDING" : " FOLLOWING");
    } else if (f & KL_PG_FRAME_END_UNBOUNDED_FOLLOWING) {
        kl_dp__puts(p, "UNBOUNDED FOLLOWING");
    } else if (f & KL_PG_FRAME_END_CURRENT) {
        kl_dp__puts(p, "CURRENT ROW");
    } else {
        return kl_dp__refuse(p, w->location, "this window frame");
    }
    kl_dp__puts(p, f & KL_PG_FRAME_EXCLUDE_CURRENT ? " EXCLUDE CURRENT ROW"
                   : f & KL_PG_FRAME_EXCLUDE_GROUP ? " EXCLUDE GROUP"
                   : f & KL_PG_FRAME_EXCLUDE_TIES  ? " EXCLUDE TIES"
                                                   : "");
    return KL_OK;
}

enum kl_rc kl_dp__window(struct kl_dp *p, PgQuery__WindowDef *w) {
    kl_dp__puts(p, "(");
    if (w->refname && *w->refname) {
        kl_dp__ident(p, w->refname);
    }
    if (w->n_partition_clause) {
        KL_TRY(kl_dp__check_comparable(p, w->partition_clause, w->n_partition_clause));
        kl_dp__puts(p, " PARTITION BY ");
        KL_TRY(kl_dp__list(p, w->partition_clause, w->n_partition_clause));
    }
    KL_TRY(kl_dp__order_by(p, w->order_clause, w->n_order_clause, false));
    KL_TRY(frame(p, w));
    kl_dp__puts(p, ")");
    return KL_OK;
}

enum kl_rc kl_dp__window_clause(struct kl_dp *p, PgQuery__SelectStmt *s) {
    for (size_t i = 0; i < s->n_window_clause; i++) {
        kl_dp__puts(p, i ? ", " : " WINDOW ");
        PgQuery__WindowDef *w = s->window_clause[i]->window_def;
        kl_dp__ident(p, w->name);
        kl_dp__puts(p, " AS ");
        KL_TRY(kl_dp__window(p, w));
    }
    return KL_OK;
}
