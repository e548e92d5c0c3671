/* UNDO and SHOW CHANGE. Their plans name no table: the history says which are concerned (engine/undo/). */
#ifndef KL_SQL_PLAN_UNDO_H
#define KL_SQL_PLAN_UNDO_H

#include "sql/plan/plan.h"

struct kl_plan_undo {
    int64_t change;        /* 0: ALL BY TOKEN */
    struct kl_slice token; /* its name or id */
    int64_t since_us;      /* 0: all that the history has */
};

/* The rules for one table of a change. */
struct kl_undo_rules {
    /* One reference. It has the CHECK constraints, and the guards of UPDATE and INSERT where these have them. */
    struct kl_plan *plan;
    const struct kl_guard *read_guard, *delete_guard; /* NULL: the caller is not guarded */
};
/* KL_E_PERMISSION_DENIED: the caller may not read the table. writes: or may not write to it. */
enum kl_rc kl_sql_bind_undo_rules(
    const struct kl_sql_ctx *ctx, struct kl_table *t, bool writes, struct kl_undo_rules *ret, struct kl_err *err);

#endif
