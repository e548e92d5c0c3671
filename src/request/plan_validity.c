/* Checks whether a plan is still valid. A plan can become stale when a table changes between binding and execution. */
#include "request/run.h"
#include "sql/plan/step.h"

static bool has_indexes(const struct kl_table *t, const struct kl_access_path *paths, size_t n) {
    bool has = true;
    for (const struct kl_access_path *p = paths; has && n-- > 0; p++) {
        uint32_t id = p->search != NULL ? p->search->index_id : p->index_id;
        const struct kl_index *ix = id != 0 ? kl_table_index(t, id) : NULL;
        has = (id == 0 || (ix != NULL && ix->state == KL_INDEX_READY)) && has_indexes(t, p->arms, p->n_arms) &&
              has_indexes(t, p->alternatives, p->n_alternatives) && has_indexes(t, p->ends, p->n_ends);
    }
    return has;
}

/* Returns true if the table has the schema version that the plan was bound with, and the indexes on the access path are
 * ready. */
static bool unchanged(const struct kl_cat *cat, const struct kl_table *t, const struct kl_access_path *path) {
    if (t == NULL || t->type == KL_TABLE_SYSTEM) {
        return true;
    }
    const struct kl_table *now = kl_cat_table_by_id(cat, t->id);
    return now != NULL && now->version == t->version && has_indexes(now, path, 1);
}

/* Works like `unchanged` for an earlier catalog, since which the table may have gained columns. */
static bool only_extended(const struct kl_cat *cat, const struct kl_table *t, const struct kl_access_path *path) {
    if (t == NULL || t->type == KL_TABLE_SYSTEM) {
        return true;
    }
    const struct kl_table *old = kl_cat_table_by_id(cat, t->id);
    t = t->per_user != NULL ? t->per_user : t;
    if (old == NULL || !kl_table_extends(t, old)) {
        return false;
    }
    for (size_t i = old->n_cols; i < t->n_cols; i++) {
        if (t->cols[i].missing.null && (t->cols[i].def.kind != KL_DEFAULT_NONE || !t->cols[i].nullable)) {
            return false; /* the column's values are only in later versions of the rows */
        }
    }
    return has_indexes(old, path, 1);
}

typedef bool table_test(const struct kl_cat *cat, const struct kl_table *t, const struct kl_access_path *path);

/* Returns true if every table of the plan, with each of its access paths, passes a test. */
static bool all_fit(const struct kl_cat *cat, const struct kl_plan *p, table_test *fits) {
    bool valid = p->catalog_version == kl_cat_version(cat);
    if (valid) {
        return true;
    }
    valid = fits(cat, p->table, &p->access);
    for (size_t i = 0; valid && p->duck != NULL && i < p->duck->n_scans; i++) {
        valid = fits(cat, p->duck->scans[i].table, &p->duck->scans[i].access);
    }
    for (size_t i = 0; valid && i < p->n_steps; i++) {
        const struct kl_step *s = p->steps[i];
        valid = fits(cat, s->table, s->path) && fits(cat, s->table, &s->fixed_path);
    }
    for (size_t i = 0; valid && i < p->n_subqueries; i++) {
        const struct kl_subquery *q = p->subqueries[i];
        valid = fits(cat, q->table, &q->lookup) && fits(cat, q->table, &q->all);
        for (size_t k = 0; valid && q->kind == KL_SUBQUERY_TABLE && k < q->table->n_indexes; k++) {
            const struct kl_index *x = &q->table->indexes[k]; /* a function's queries can use any index */
            valid = x->state != KL_INDEX_READY || fits(cat, q->table, &(struct kl_access_path){.index_id = x->id});
        }
    }
    bool reads = kl_plan_is_dml(p);
    return valid && (!reads || p->write->query == NULL || all_fit(cat, p->write->query, fits));
}

/* Returns false if the index that ON CONFLICT refers to has been dropped or replaced. */
static bool has_arbiter(const struct kl_cat *cat, const struct kl_plan *p) {
    if (p->kind != KL_PLAN_INSERT || p->insert->conflict == NULL || p->insert->conflict->index_id == 0) {
        return true;
    }
    const struct kl_table *t = kl_cat_table_by_id(cat, p->table->id);
    return t != NULL && kl_table_index(t, p->insert->conflict->index_id) != NULL;
}

bool kl__plan_is_valid(const struct kl_cat *cat, const struct kl_plan *p) {
    return p->catalog_version == kl_cat_version(cat) || (all_fit(cat, p, unchanged) && has_arbiter(cat, p));
}

bool kl__plan_fits_snapshot(const struct kl_cat *cat, const struct kl_plan *p) {
    return all_fit(cat, p, only_extended);
}

bool kl__plan_is_valid_now(struct kl_engine *e, const struct kl_plan *p) {
    if (p->catalog_version == kl_catalog_version(e->options.catalog)) {
        return true;
    }
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    bool valid = kl__plan_is_valid(cat, p);
    kl_cat_release(cat);
    return valid;
}
