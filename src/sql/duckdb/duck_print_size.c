/* Counts the size that a query will have inside DuckDB, before DuckDB sees it (ADR 085).
 *
 * A short text can expand to a huge plan, because DuckDB copies its parts: the columns behind a star, the query of a
 * WITH item, the expression behind an alias, a condition for each branch of a set operation. The printer adds every
 * node that it prints, and every such copy, to one count, which has one limit. Nested forms multiply by themselves.
 *
 * A condition that is pushed into a subquery has each column replaced by the expression that defines it. So each column
 * has a weight, the size of that expression with the same replacement applied, which counts only when it is copied.
 *
 * The count is an estimate. duck/planning.c stops the queries that it underestimates. */
#include "sql/duckdb/duck_print_internal.h"

#include "sql/bind/binder.h"

#define VISITS_PER_NODE 16 /* a visit takes little time and no memory */

/* Keeps factors small enough to be multiplied and summed without overflow. */
static uint64_t capped(uint64_t n) { return KL_MIN(n, (uint64_t)KL_DP_MAX_SIZE + 1); }

enum kl_rc kl_dp__grow(struct kl_dp *p, uint64_t n, uint64_t size) {
    p->count.size += capped(n) * capped(size);
    if (p->count.size <= KL_DP_MAX_SIZE) {
        return KL_OK;
    }
    kl_fail(p->err, KL_E_TOO_LARGE, "query is too large: it expands to more than %d nodes", KL_DP_MAX_SIZE);
    kl_err_hint(p->err, "Wildcards, views, WITH queries, aliases and grouping sets multiply when they are nested. Name "
                        "only the columns that you need, or split the query.");
    return KL_E_TOO_LARGE;
}

struct kl_dp_count kl_dp__count_since(const struct kl_dp *p, struct kl_dp_count before) {
    return (struct kl_dp_count){
        p->count.size - before.size, capped(p->count.weight - before.weight), p->count.relations - before.relations};
}

enum kl_rc kl_dp__count_copies(struct kl_dp *p, struct kl_dp_count of, uint64_t n) {
    p->count.weight += capped(capped(n) * of.weight);
    p->count.relations += capped(n) * capped(of.relations);
    return kl_dp__grow(p, n, of.size);
}

enum kl_rc kl_dp__count_visits(struct kl_dp *p, uint64_t before, unsigned stages) {
    uint64_t once = p->visits - before + 1, all = once << stages;
    p->visits = before + all;
    return kl_dp__grow(p, (all - once) / VISITS_PER_NODE, 1);
}

/* ---- columns ---- */

/* Returns whether r certainly has the column. Raises *weight to that of the column, if r may have it. */
static bool weigh_column(const struct kl_dp_rel *r, const char *name, uint64_t *weight) {
    bool has = false;
    for (size_t i = 0; r->cols && i < r->cols->n; i++) {
        if (kl_pg__same_name(r->cols->cols[i].name, name)) {
            *weight = KL_MAX(*weight, r->cols->cols[i].weight);
            has = true;
        }
    }
    bool is_table = !r->cols && r->table && !r->renamed;
    if (is_table) {
        has = kl_table_col(r->table, kl_slice_str(name)) >= 0;
    }
    if (is_table ? has : !r->cols || !r->cols->complete) {
        *weight = KL_MAX(*weight, r->extent.heaviest);
    }
    return has;
}

/* Returns the count of the last output with this alias, or NULL. */
static const struct kl_dp_count *find_output(const struct kl_dp_scope *s, const char *name) {
    const struct kl_dp_count *found = NULL;
    for (size_t i = 0; s->outputs && i < s->select->n_target_list && s->outputs[i].size > 0; i++) {
        if (kl_pg__same_name(s->select->target_list[i]->res_target->name, name)) {
            found = &s->outputs[i];
        }
    }
    return found;
}

enum kl_rc kl_dp__count_column(struct kl_dp *p, const PgQuery__ColumnRef *c) {
    const char *name = kl_pg__string(c->fields[c->n_fields - 1]);
    const char *rel = c->n_fields > 1 ? kl_pg__string(c->fields[c->n_fields - 2]) : NULL;
    uint64_t weight = 0;
    bool found = false;
    for (const struct kl_dp_scope *s = p->scope; name && s && !found; s = s->outer) {
        for (const struct kl_dp_rel *r = s->rels; r; r = r->next) {
            KL_TRY(kl_sql__work(KL_SQL_NODE_STEPS + r->extent.width * KL_DP_COLUMN_SIZE, p->err));
            if (!rel || kl_pg__same_name(r->alias, rel)) {
                found |= weigh_column(r, name, &weight);
            }
        }
        const struct kl_dp_count *output = rel || found ? NULL : find_output(s, name);
        if (output) {
            return kl_dp__count_copies(p, *output, 1);
        }
    }
    p->count.weight += weight;
    return KL_OK;
}

static uint64_t branches_in_scope(const struct kl_dp *p) {
    uint64_t branches = 1;
    for (const struct kl_dp_rel *r = p->scope->rels; r; r = r->next) {
        branches = KL_MAX(branches, r->extent.branches);
    }
    return branches;
}

enum kl_rc kl_dp__count_condition(struct kl_dp *p, struct kl_dp_count before) {
    return kl_dp__grow(p, branches_in_scope(p), kl_dp__count_since(p, before).weight);
}

enum kl_rc kl_dp__count_output(struct kl_dp *p, size_t i, struct kl_dp_count before) {
    struct kl_dp_scope *s = p->scope;
    struct kl_dp_count own = kl_dp__count_since(p, before);
    const PgQuery__ColumnRef *star;
    uint64_t width = 1;
    if (kl_pg__is_star(s->select->target_list[i]->res_target->val, &star)) {
        const char *rel = star->n_fields > 1 ? kl_pg__string(star->fields[star->n_fields - 2]) : NULL;
        width = 0;
        for (const struct kl_dp_rel *r = s->rels; r; r = r->next) {
            if (!rel || kl_pg__same_name(r->alias, rel)) {
                width += r->extent.width;
                own.weight = KL_MAX(own.weight, r->extent.heaviest);
            }
        }
    }
    s->outputs[i] = (struct kl_dp_count){KL_MAX(own.size, (uint64_t)1), own.weight, own.relations};
    s->extent.width += width;
    s->extent.heaviest = KL_MAX(s->extent.heaviest, own.weight);
    if (i == 0) {
        s->extent.branches = branches_in_scope(p);
    }
    return kl_dp__grow(p, width, KL_DP_COLUMN_SIZE);
}

struct kl_dp_extent kl_dp__extents_met(struct kl_dp_extent a, struct kl_dp_extent b) {
    return (struct kl_dp_extent){
        .width = KL_MAX(a.width, b.width),
        .heaviest = KL_MAX(a.heaviest, b.heaviest),
        .branches = capped(KL_MAX(a.branches, (uint64_t)1) + KL_MAX(b.branches, (uint64_t)1)),
    };
}

/* ---- grouping sets ---- */

/* Returns the number of grouping sets that an item of GROUP BY stands for. */
static uint64_t count_sets(const PgQuery__Node *n) {
    if (n->node_case != PG_QUERY__NODE__NODE_GROUPING_SET) {
        return 1;
    }
    const PgQuery__GroupingSet *g = n->grouping_set;
    if (g->kind == PG_QUERY__GROUPING_SET_KIND__GROUPING_SET_CUBE) {
        return capped((uint64_t)1 << KL_MIN(g->n_content, (size_t)32));
    }
    uint64_t sets = g->kind != PG_QUERY__GROUPING_SET_KIND__GROUPING_SET_SETS; /* the empty set */
    for (size_t i = 0; i < g->n_content; i++) {
        sets += count_sets(g->content[i]);
    }
    return capped(sets);
}

enum kl_rc kl_dp__count_grouping_sets(struct kl_dp *p, uint64_t size) {
    const PgQuery__SelectStmt *s = p->scope->select;
    uint64_t sets = 1;
    for (size_t i = 0; i < s->n_group_clause; i++) {
        sets = capped(sets * count_sets(s->group_clause[i]));
    }
    return kl_dp__grow(p, sets - 1, KL_DP_OPERATOR_SIZE + size);
}
