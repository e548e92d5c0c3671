/* GIN indexes: the terms of a value, and the terms that a condition requires. Any thread.
 *
 * Each operator class has an extractor (gin.c), which consists of a function for indexed values and a list of
 * operators. If a condition is true for a value, the value must have the terms that the operator requires. The filter
 * rechecks every candidate, so a term may be ambiguous, as a hash is. Terms are stored, and must never change.
 *
 * To add an operator class, list it in catalog/operator_class.c, and its extractor in gin.c. */
#ifndef KL_SQL_PLAN_GIN_H
#define KL_SQL_PLAN_GIN_H

#include "catalog/index.h"
#include "sql/plan/plan.h"
#include "text/terms.h"

/* Receives the terms of a value. */
struct kl_gin_sink {
    /* Copies a term, which has no zero byte. It may be repeated, and may have any length. */
    enum kl_rc (*add)(struct kl_gin_sink *sink, struct kl_slice term);
    struct kl_type type; /* type of the value */
    struct kl_eval *ev;  /* provides memory and the CPU budget */
    struct kl_err *err;
    /* Set only for the operand of a condition. `add` adds to `group`, which may also be given nested groups. */
    const struct kl_expr *condition;
    struct kl_terms *group;
};
/* Passes the terms of a value that is not NULL to a sink. */
typedef enum kl_rc kl_gin_extract(struct kl_gin_sink *sink, const struct kl_val *v);

/* A condition that an index can serve. It must not be true if one of its first two arguments is NULL. The only
 * comparison (KL_EXPR_KIND_CMP) is the equality of strings. */
struct kl_gin_operator {
    uint8_t kind;            /* enum kl_expr_kind of the condition */
    const char *name;        /* the function of a KL_EXPR_KIND_CALL, otherwise NULL */
    uint8_t indexed;         /* position of the indexed argument; the other of the first two is the operand */
    enum kl_terms_op op;     /* whether a matching value has all terms of the operand, or at least one */
    kl_gin_extract *extract; /* extracts the terms of the operand; NULL ends a list of operators */
};
struct kl_gin_extractor {
    const char *operator_class;
    kl_gin_extract *extract;
    const struct kl_gin_operator *operators;
};
/* Returns the extractor for an index part, or NULL if its operator class has none. */
const struct kl_gin_extractor *kl_gin_extractor_of(const struct kl_index_part *part);

/* The part of a filter that a GIN index serves. */
struct kl_gin_condition {
    const struct kl_expr *expr;             /* a call of `operator`, or else an AND or OR */
    const struct kl_gin_operator *operator; /* NULL for AND and OR */
    uint8_t column;                         /* with an operator: 1-based position of the indexed argument in the key */
    struct kl_gin_condition *first, *next;  /* the operands of AND or OR that the index serves, and the next of these */
};
/* An access path's search of a GIN index. Only the field index_id of `search` is used. */
struct kl_gin_search {
    struct kl_access_search search;
    const struct kl_gin_condition *condition;
};
/* Returns the condition of a search of a GIN index, or NULL for a search of a text index. */
static inline const struct kl_gin_condition *kl_gin_condition_of(const struct kl_access_search *search) {
    return search->query == NULL ? ((const struct kl_gin_search *)search)->condition : NULL;
}
/* Evaluates the operands of a condition, and adds the terms that it requires to a group. */
enum kl_rc kl_gin_add_condition(
    struct kl_terms *group, const struct kl_gin_condition *c, struct kl_eval *ev, struct kl_err *err);

#endif
