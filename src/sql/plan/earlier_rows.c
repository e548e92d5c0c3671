/* Compares a table's columns with their definitions in its earlier schema versions. See earlier_rows.h. */
#include "sql/plan/earlier_rows.h"
#include "catalog/domain.h"

/* Returns the definition that a current column had in an earlier version, or NULL if it did not exist yet. */
static const struct kl_column *definition_in(const struct kl_table_version *v, const struct kl_column *c) {
    for (size_t i = 0; i < v->n_cols; i++) {
        if (v->cols[i].id == c->id) {
            return &v->cols[i];
        }
    }
    return NULL;
}

bool kl_column_may_read_null(const struct kl_table *t, size_t col) {
    const struct kl_column *c = &t->cols[col];
    bool may = c->nullable;
    for (size_t i = 0; !may && t->options.history_seconds > 0 && i + 1 < t->n_versions; i++) {
        const struct kl_column *earlier = definition_in(&t->versions[i], c);
        may = earlier != NULL ? earlier->nullable : c->missing.null;
    }
    return may;
}

bool kl_table_may_read_duplicates(const struct kl_table *t) {
    for (size_t i = 0; t->options.history_seconds > 0 && i + 1 < t->n_versions; i++) {
        const struct kl_table_version *v = &t->versions[i];
        size_t n_key = 0;
        for (size_t k = 0; k < v->n_cols; k++) {
            n_key += v->cols[k].pk_pos > 0;
        }
        for (size_t k = 0; k < t->n_pk; k++) {
            const struct kl_column *earlier = definition_in(v, &t->cols[t->pk[k]]);
            if (earlier == NULL || earlier->pk_pos == 0 || n_key != t->n_pk) {
                return true;
            }
        }
    }
    return false;
}

/* Returns the first definition of a column that ADD COLUMN has added without a value for earlier rows, or NULL. */
static const struct kl_column *added_definition(const struct kl_table *t, size_t col) {
    for (size_t i = 0; t->cols[col].missing.null && i < t->n_versions; i++) {
        const struct kl_column *first = definition_in(&t->versions[i], &t->cols[col]);
        if (first != NULL) {
            return i > 0 ? first : NULL;
        }
    }
    return NULL;
}

bool kl_column_was_filled(const struct kl_table *t, size_t col) {
    const struct kl_column *first = added_definition(t, col);
    if (first != NULL && first->def.kind == KL_DEFAULT_NONE) {
        return kl_column_default_sql(&t->cols[col]).len > 0 && t->cols[col].def.kind == KL_DEFAULT_NONE; /* a domain */
    }
    return first != NULL && !(first->def.kind == KL_DEFAULT_LITERAL && first->def.value.null);
}

bool kl_column_needs_default(const struct kl_table *t, size_t col) {
    return kl_column_was_filled(t, col) || (!t->cols[col].nullable && added_definition(t, col) != NULL);
}

bool kl_version_lacks_column(const struct kl_table *t, uint32_t version, size_t col) {
    for (size_t i = t->n_versions; i-- > 0;) {
        if (t->versions[i].version == version) {
            return definition_in(&t->versions[i], &t->cols[col]) == NULL;
        }
    }
    return false;
}
