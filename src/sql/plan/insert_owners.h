/* Determines the users whose partitions an INSERT writes under EXECUTE AS ALL USERS. Any thread. */
#ifndef KL_SQL_PLAN_INSERT_OWNERS_H
#define KL_SQL_PLAN_INSERT_OWNERS_H

#include "sql/plan/plan.h"

/* The value of _user in one row of a VALUES list. */
struct kl_insert_owner {
    struct kl_slice literal; /* ptr is NULL if the value is a parameter */
    unsigned param;          /* index among the row's values */
};
/* The allocation that contains the `insert` of every plan that kl_sql__bind_insert builds. */
struct kl_insert_owners {
    struct kl_plan_insert insert;
    bool selects;                       /* the source is a query other than VALUES */
    const struct kl_insert_owner *rows; /* one for each row of insert.cells, or NULL if _user is not a target */
    /* The source query is a VALUES list with DEFAULT. An extra output is a string with an enum kl_cell per target. */
    bool lists_defaults;
};
enum kl_cell { KL_CELL_VALUE = 'v', KL_CELL_DEFAULT = 'd' };

/* Returns the owners of an INSERT statement's plan. */
static inline struct kl_insert_owners *kl_insert_owners(const struct kl_plan *p) {
    return KL_CONTAINER_OF(p->insert, struct kl_insert_owners, insert);
}

/* Returns the _user of a row of an INSERT that has that target, or an empty slice if the value is not a string. */
static inline struct kl_slice kl_insert_owner_of(const struct kl_bound *b, size_t row) {
    const struct kl_plan *p = b->plan;
    bool is_collapsed = p->insert->n_rows == 1;
    const struct kl_insert_owner *owner = &kl_insert_owners(p)->rows[is_collapsed ? 0 : row];
    if (owner->literal.ptr != NULL) {
        return owner->literal;
    }
    const struct kl_val *v = &b->vals[(is_collapsed ? row * (p->n_values + p->n_derived) : 0) + owner->param];
    return !v->null && v->type == KL_T_TEXT ? kl_val_slice(v) : KL_S("");
}

#endif
