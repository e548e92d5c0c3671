/* A call of pg_advisory_xact_lock() or one of its variants, which the statement's kl_routine_host executes. */
#ifndef KL_SQL_FUNC_ADVISORY_CALL_H
#define KL_SQL_FUNC_ADVISORY_CALL_H

#include "sql/expr/expr.h"

struct kl_advisory_call {
    const struct kl_session *session;
    uint8_t key[9]; /* the number of arguments and their little-endian value, as in struct kl_advisory_lock */
    bool is_shared, waits;
    bool is_granted; /* the result */
};

/* The first member of kl_routine_host, which is otherwise opaque in this directory. */
struct kl_advisory_host {
    /* Takes a lock for the transaction. NULL if the host cannot do so. */
    enum kl_rc (*lock)(struct kl_routine_host *host, struct kl_advisory_call *call, struct kl_err *err);
};

struct kl_func;
/* Returns true if the function takes an advisory lock. */
bool kl_func_takes_lock(const struct kl_func *f);

#endif
