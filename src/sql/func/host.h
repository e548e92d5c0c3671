/* The calls of built-in functions that need the transaction, and that the statement's kl_routine_host executes. */
#ifndef KL_SQL_FUNC_HOST_H
#define KL_SQL_FUNC_HOST_H

#include "sql/expr/expr.h"

/* A call of pg_advisory_xact_lock() or one of its variants. */
struct kl_advisory_call {
    const struct kl_session *session;
    uint8_t key[9]; /* the number of arguments and their little-endian value, as in struct kl_advisory_lock */
    bool is_shared, waits;
    bool is_granted; /* the result */
};

/* A call of kalam_document_bytes(). */
struct kl_document_call {
    struct kl_slice user, ns, table;
    int64_t id;
    int64_t skip, count; /* the range of bytes, which the host consumes */
    struct kl_buf *out;
};
#define KL_DOCUMENT_CALL_DENIED "kalam_document_bytes() can be called only in an administrator's dump"

/* The first member of kl_routine_host, which is otherwise opaque in this directory. */
struct kl_func_host {
    /* Takes a lock for the transaction. NULL if the host cannot do so. */
    enum kl_rc (*lock)(struct kl_routine_host *host, struct kl_advisory_call *call, struct kl_err *err);
    /* Appends a part of a document to call->out, or nothing if it has no content. NULL if the host cannot do so. */
    enum kl_rc (*read_document)(struct kl_routine_host *host, struct kl_document_call *call, struct kl_err *err);
    /* Sets *ret to whether an account exists and is not dropped, if `caller` may know. NULL if it is unsupported. */
    enum kl_rc (*user_exists)(struct kl_routine_host *host, const struct kl_session *caller, struct kl_slice id,
        bool *ret, struct kl_err *err);
    /* Checks that `caller` can set search_path to *value, and replaces a reset with the request's namespace if there is
     * no connection. NULL if the host cannot follow the path. */
    enum kl_rc (*check_path)(struct kl_routine_host *host, const struct kl_session *caller, bool is_local,
        struct kl_slice *value, struct kl_err *err);
};

struct kl_func;
/* Returns true if the function takes an advisory lock. */
bool kl_func_takes_lock(const struct kl_func *f);

#endif
