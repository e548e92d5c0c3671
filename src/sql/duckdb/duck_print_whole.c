/* Whole rows as values: t and t.* anywhere but in a select list of their own. They have the columns that were
 * declared. */
#include "sql/duckdb/duck_print_internal.h"

#include <strings.h>

size_t kl_dp__row_cols(const struct kl_dp_rel *r) { return r->scalar ? 1 : r->cols ? r->cols->n : r->table->n_cols; }

const char *kl_dp__row_col(const struct kl_dp_rel *r, size_t i) {
    return r->cols ? r->cols->cols[i].name : r->table->cols[i].name;
}

static bool is_known(const struct kl_dp_rel *r) {
    return r->cols ? kl_dp__is_counted(r->cols) : r->table && !r->renamed;
}

/* A struct with two members of one name, or one without, has none. */
static bool has_names(const struct kl_dp_rel *r) {
    for (size_t i = 0; i < kl_dp__row_cols(r); i++) {
        const char *name = kl_dp__row_col(r, i);
        for (size_t k = 0; k < i; k++) {
            if (strcasecmp(kl_dp__row_col(r, k), name) == 0) {
                return false;
            }
        }
        if (!name[0] || kl_sql__work(i * KL_DP_COLUMN_SIZE, NULL) != KL_OK) {
            return false;
        }
    }
    return true;
}

/* ---- which row ---- */

static const struct kl_dp_rel *by_alias(const struct kl_dp *p, const char *name) {
    for (const struct kl_dp_scope *s = p->scope; s && name; s = s->outer) {
        for (const struct kl_dp_rel *r = s->rels; r; r = r->next) {
            if (strcmp(r->alias, name) == 0) {
                return r;
            }
        }
    }
    return NULL;
}

static bool is_output(const struct kl_dp_scope *s, const char *name) {
    for (size_t i = 0; s->select && i < s->select->n_target_list; i++) {
        const char *given = s->select->target_list[i]->res_target->name;
        if (given && strcmp(given, name) == 0) {
            return true;
        }
    }
    return false;
}

static bool may_have(const struct kl_dp_rel *r, const char *name) {
    bool has = r->table ? kl_table_col(r->table, kl_slice_str(name)) >= 0 : !r->cols;
    if (r->cols) {
        kl_dp__cols_find(r->cols, name, &has);
    }
    return has;
}

/* A bare name is a column first, and a relation where none has it. */
static const struct kl_dp_rel *by_name(const struct kl_dp *p, const char *name) {
    for (const struct kl_dp_scope *s = p->scope; s && name; s = s->outer) {
        const struct kl_dp_rel *found = NULL;
        if (is_output(s, name)) {
            return NULL;
        }
        for (const struct kl_dp_rel *r = s->rels; r; r = r->next) {
            if (may_have(r, name)) {
                return NULL;
            }
            bool row = r->scalar || (is_known(r) && has_names(r));
            found = row && strcmp(r->alias, name) == 0 ? r : found;
        }
        if (found) {
            return found;
        }
    }
    return NULL;
}

const struct kl_dp_rel *kl_dp__row_of(const struct kl_dp *p, const PgQuery__ColumnRef *c) {
    const PgQuery__Node *last = c->n_fields > 0 ? c->fields[c->n_fields - 1] : NULL;
    bool star = last && last->node_case == PG_QUERY__NODE__NODE_A_STAR;
    return star               ? by_alias(p, c->n_fields > 1 ? kl_pg__string(c->fields[c->n_fields - 2]) : NULL)
           : c->n_fields == 1 ? by_name(p, kl_pg__string(last))
                              : NULL;
}

/* ---- printing ---- */

enum kl_rc kl_dp__row_start(struct kl_dp *p, const struct kl_dp_rel *r, int32_t location) {
    bool stored = r && r->scan > 0 && r->table->type != KL_TABLE_SYSTEM;
    if (!r || !is_known(r) || (r->optional && !stored)) {
        return kl_dp__refuse(p, location, "a whole-row reference to this relation");
    }
    if (r->optional) { /* without a partner it is NULL, not a row of NULLs */
        kl_dp__puts(p, "CASE WHEN ");
        kl_dp__rel_name(p, r);
        kl_dp__puts(p, ".\"_seq\" IS NOT NULL THEN ");
    }
    return KL_OK;
}

void kl_dp__row_end(struct kl_dp *p, const struct kl_dp_rel *r) { kl_dp__puts(p, r->optional ? " END" : ""); }

static void column(struct kl_dp *p, const struct kl_dp_rel *r, size_t i) {
    kl_dp__rel_name(p, r);
    kl_dp__puts(p, ".");
    kl_dp__ident(p, kl_dp__row_col(r, i));
}

/* DuckDB would make several values of t.*. */
enum kl_rc kl_dp__row(struct kl_dp *p, const struct kl_dp_rel *r, int32_t location) {
    if (r && r->scalar) {
        column(p, r, 0);
        return KL_OK;
    }
    KL_TRY(kl_dp__row_start(p, r, location));
    uint64_t weight = r->extent.width;
    for (size_t i = 0; r->cols && i < r->cols->n; i++) {
        weight += r->cols->cols[i].weight;
    }
    p->count.weight += weight;
    KL_TRY(kl_dp__grow(p, weight, KL_DP_COLUMN_SIZE));
    bool names = has_names(r);
    kl_dp__puts(p, names ? "struct_pack(" : "row(");
    for (size_t i = 0; i < kl_dp__row_cols(r); i++) {
        kl_dp__puts(p, i ? ", " : "");
        if (names) {
            kl_dp__ident(p, kl_dp__row_col(r, i));
            kl_dp__puts(p, " := ");
        }
        column(p, r, i);
    }
    kl_dp__puts(p, ")");
    kl_dp__row_end(p, r);
    return KL_OK;
}
