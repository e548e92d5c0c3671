/* Column references that can be told to be wrong before DuckDB sees them, so that the error has a
 * position and PostgreSQL's words. What a relation of unknown columns may have is left to DuckDB, as
 * is the order in which it takes output columns' names. Names count without case, as there. */
#include "sql/duckdb/duck_print_internal.h"

#include "sql/bind/binder.h"

enum answer { NO, YES, UNKNOWN };

static enum answer cols_have(const struct kl_dp_cols *cols, const char *name) {
    for (size_t i = 0; i < cols->n; i++) {
        if (kl_pg__same_name(cols->cols[i].name, name)) {
            return YES;
        }
    }
    return cols->complete ? NO : UNKNOWN;
}

static enum answer has_column(const struct kl_dp_rel *r, const char *name) {
    if (r->cols) {
        return cols_have(r->cols, name);
    }
    if (!r->table || r->renamed) {
        return UNKNOWN;
    }
    for (size_t i = 0; i < r->table->n_cols; i++) {
        if (kl_pg__same_name(r->table->cols[i].name, name)) {
            return YES;
        }
    }
    bool stored = r->scan > 0 && r->table->type != KL_TABLE_SYSTEM;
    return stored && (strcmp(name, "_seq") == 0 || strcmp(name, "_deleted") == 0) ? YES : NO;
}

static const char *spelling_in(const struct kl_dp_rel *r, const char *name) {
    for (size_t i = 0; r->cols && i < r->cols->n; i++) {
        if (kl_pg__same_name(r->cols->cols[i].name, name)) {
            return r->cols->cols[i].name;
        }
    }
    int col = !r->cols && r->table && !r->renamed ? kl_table_col(r->table, kl_slice_str(name)) : -1;
    return col >= 0 ? r->table->cols[col].name : NULL;
}

const char *kl_dp__output_name(const struct kl_dp *p, const PgQuery__ResTarget *t) {
    const char *name = t->name && *t->name ? t->name : kl_sql__output_name(t->val), *own = NULL;
    bool plain = !(t->name && *t->name) && t->val && t->val->node_case == PG_QUERY__NODE__NODE_COLUMN_REF;
    for (const struct kl_dp_scope *s = plain ? p->scope : NULL; s && !own; s = s->outer) {
        for (const struct kl_dp_rel *r = s->rels; r && !own; r = r->next) {
            own = spelling_in(r, name);
        }
    }
    return own ? own : name;
}

bool kl_dp__is_output(const PgQuery__SelectStmt *s, const char *name) {
    for (size_t i = 0; s && i < s->n_target_list; i++) {
        const PgQuery__Node *n = s->target_list[i];
        if (n->node_case != PG_QUERY__NODE__NODE_RES_TARGET) {
            return true;
        }
        const PgQuery__ResTarget *t = n->res_target;
        bool column = t->val && t->val->node_case == PG_QUERY__NODE__NODE_COLUMN_REF;
        const char *own = t->name && *t->name ? t->name
                          : column            ? NULL /* it would be found by itself */
                                              : kl_sql__output_name(t->val);
        if (own && kl_pg__same_name(own, name)) {
            return true;
        }
    }
    return false;
}

/* A written name is one column only, which may be what USING or NATURAL made of two. */
static bool is_alias(const PgQuery__SelectStmt *s, const char *name) {
    for (size_t i = 0; s && i < s->n_target_list; i++) {
        const PgQuery__ResTarget *t = s->target_list[i]->res_target;
        if (t->name && kl_pg__same_name(t->name, name)) {
            return true;
        }
    }
    return false;
}

static bool is_merged(const PgQuery__Node *n, const char *name) {
    if (n->node_case != PG_QUERY__NODE__NODE_JOIN_EXPR) {
        return false;
    }
    const PgQuery__JoinExpr *j = n->join_expr;
    for (size_t i = 0; i < j->n_using_clause; i++) {
        const char *u = kl_pg__string(j->using_clause[i]);
        if (u && kl_pg__same_name(u, name)) {
            return true;
        }
    }
    return j->is_natural || is_merged(j->larg, name) || is_merged(j->rarg, name);
}

static bool may_be_one(const struct kl_dp_scope *s, const char *name) {
    bool one = !s->select || s->in_from || is_alias(s->select, name);
    for (size_t i = 0; !one && i < s->select->n_from_clause; i++) {
        one = is_merged(s->select->from_clause[i], name);
    }
    return one;
}

static void reached(struct kl_dp *p, const struct kl_dp_scope *s) { p->reach = KL_MIN(p->reach, s->level); }

/* In the SELECT itself a bare name stays bare: it may be that of an output, or of two columns that USING joined. */
static enum kl_rc find_name(struct kl_dp *p, const char *name, int at, const struct kl_dp_rel **ret_rel) {
    const struct kl_table *only = NULL;
    for (const struct kl_dp_scope *s = p->scope; s; s = s->outer) {
        const struct kl_dp_rel *has = NULL;
        size_t found = 0, rels = 0;
        for (const struct kl_dp_rel *r = s->rels; r; r = r->next) {
            enum answer a = has_column(r, name);
            if (a == UNKNOWN || kl_pg__same_name(r->alias, name)) {
                reached(p, s);
                return KL_OK;
            }
            found += a == YES;
            has = a == YES ? r : has;
            only = rels++ == 0 && s == p->scope ? r->table : NULL;
        }
        if (found > 1 && !may_be_one(s, name)) {
            return kl_fail_state_at(
                p->err, KL_E_EXEC, KL_STATE_AMBIGUOUS_COLUMN, at, "column reference \"%s\" is ambiguous", name);
        }
        bool outputs = !s->select && s == p->scope;
        if (found > 0 || outputs || kl_dp__is_output(s->select, name)) {
            reached(p, s);
            *ret_rel = s != p->scope && found == 1 ? has : NULL;
            return KL_OK;
        }
    }
    return only ? kl_sql__no_column(only, KL_SLICE_NONE, kl_slice_str(name), at, p->err)
                : kl_fail_state_at(
                      p->err, KL_E_EXEC, KL_STATE_UNDEFINED_COLUMN, at, "column \"%s\" does not exist", name);
}

/* ns.table.column names a table that has no alias. */
static bool is_in(const struct kl_dp *p, const struct kl_dp_rel *r, const char *ns) {
    return !ns || (!r->aliased && r->table && kl_sql__is_in_namespace(p->ctx, r->table, kl_slice_str(ns)));
}

/* The innermost of that name. An alias may differ from another one in case alone, and else be written in any. */
static const struct kl_dp_rel *find_rel(struct kl_dp *p, const PgQuery__ColumnRef *c, const char *name, bool exact) {
    const char *ns = c->n_fields > 2 ? kl_pg__string(c->fields[c->n_fields - 3]) : NULL;
    for (const struct kl_dp_scope *s = p->scope; s; s = s->outer) {
        for (const struct kl_dp_rel *r = s->rels; r; r = r->next) {
            bool same = exact ? strcmp(r->alias, name) == 0 : kl_pg__same_name(r->alias, name);
            if (same && is_in(p, r, ns)) {
                reached(p, s);
                return r;
            }
        }
    }
    return NULL;
}

static enum kl_rc no_relation(const struct kl_dp *p, const char *rel, int at) {
    kl_fail_state_at(
        p->err, KL_E_EXEC, KL_STATE_UNDEFINED_TABLE, at, "missing FROM-clause entry for table \"%s\"", rel);
    for (const struct kl_dp_rel *r = p->scope->rels; r && p->err; r = r->next) {
        if (r->aliased && r->table && kl_pg__same_name(r->table->name, rel)) {
            kl_err_hint(p->err, "Perhaps you meant to reference the table alias \"%s\".", r->alias);
        }
    }
    return KL_E_EXEC;
}

static enum kl_rc find_qualified(
    struct kl_dp *p, const PgQuery__ColumnRef *c, const char *rel, const char *name, const struct kl_dp_rel **ret_rel) {
    int at = kl_dp__pos(c->location);
    const struct kl_dp_rel *r = find_rel(p, c, rel, true);
    r = r ? r : find_rel(p, c, rel, false);
    *ret_rel = r;
    if (!r) {
        return no_relation(p, rel, at);
    }
    return !name || has_column(r, name) != NO ? KL_OK
           : r->table && !r->cols ? kl_sql__no_column(r->table, kl_slice_str(rel), kl_slice_str(name), at, p->err)
                                  : kl_fail_state_at(p->err, KL_E_EXEC, KL_STATE_UNDEFINED_COLUMN, at,
                                        "column %s.%s does not exist", rel, name);
}

enum kl_rc kl_dp__find_column(struct kl_dp *p, const PgQuery__ColumnRef *c, const struct kl_dp_rel **ret_rel) {
    const char *name = c->n_fields > 0 ? kl_pg__string(c->fields[c->n_fields - 1]) : NULL;
    const char *rel = c->n_fields > 1 ? kl_pg__string(c->fields[c->n_fields - 2]) : NULL;
    *ret_rel = NULL;
    return !p->scope ? KL_OK
           : rel     ? find_qualified(p, c, rel, name, ret_rel)
           : name    ? find_name(p, name, kl_dp__pos(c->location), ret_rel)
                     : KL_OK;
}

int kl_dp__column_of(const struct kl_dp *p, const struct kl_dp_rel *r, const PgQuery__Node *n) {
    const PgQuery__ColumnRef *c = n && n->node_case == PG_QUERY__NODE__NODE_COLUMN_REF ? n->column_ref : NULL;
    const char *name = c ? kl_pg__string(c->fields[c->n_fields - 1]) : NULL;
    const char *rel = name && c->n_fields > 1 ? kl_pg__string(c->fields[c->n_fields - 2]) : NULL;
    if (!name || (rel && !kl_pg__same_name(r->alias, rel))) {
        return -1;
    }
    for (const struct kl_dp_rel *other = p->scope->rels; other; other = other->next) {
        if (other != r && (rel ? kl_pg__same_name(other->alias, rel) : has_column(other, name) != NO)) {
            return -1;
        }
    }
    return kl_table_col(r->table, kl_slice_str(name));
}

const struct kl_dp_rel *kl_dp__rel_with(const struct kl_dp_rel *list, const struct kl_dp_rel *end, const char *name) {
    const struct kl_dp_rel *found = NULL;
    size_t n = 0;
    for (const struct kl_dp_rel *r = list; r != end; r = r->next) {
        if (has_column(r, name) != NO) {
            found = r;
            n++;
        }
    }
    return n == 1 ? found : NULL;
}

const struct kl_dp_rel *kl_dp__rel_of(struct kl_dp *p, const PgQuery__ColumnRef *c) {
    const char *name = kl_pg__string(c->fields[c->n_fields - 1]);
    const struct kl_dp_rel *rel;
    struct kl_err *err = p->err, ignored = {0};
    unsigned reach = p->reach;
    p->err = &ignored;
    bool found = name && kl_dp__find_column(p, c, &rel) == KL_OK;
    p->err = err;
    p->reach = reach;
    return !found ? NULL : rel ? rel : kl_dp__rel_with(p->scope->rels, NULL, name);
}
