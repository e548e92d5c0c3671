/* The request with which an erasure runs a cascade in batches (engine/cascade.h). */
#ifndef KL_MODULES_USERS_ERASURE_BATCHES_H
#define KL_MODULES_USERS_ERASURE_BATCHES_H

#include "modules/users/account_change.h"

struct kl_reference;

/* Applies kl__erasure_hooks.check_cascade before the first batch is written. Runs on the caller's thread. */
struct kl__cascade_rule {
    /* Returns false if the cascade may delete any row of the table. */
    bool (*applies)(const struct kl__cascade_rule *rule, struct kl_table *t);
    /* Returns an error if the cascade must not delete one of these rows of r->child, whose _seq values ascend. */
    enum kl_rc (*check)(const struct kl__cascade_rule *rule, const struct kl_reference *r, const int64_t *seqs,
        size_t n, struct kl_err *err);
};

/* Every statement that has `cascades_from` is a member of this struct. */
struct kl__batched_erasure {
    struct kl__erasure_statement statement;
    struct kl__cascade_rule rule;
    bool only_checks; /* requests kl__cascade_check instead of the batches */
};

#endif
