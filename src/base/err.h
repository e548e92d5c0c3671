/* Result codes and error messages. The codes are defined in api/errors.def, and the conditions in api/sqlstates.def.
 *
 * enum kl_rc identifies the kind of failure. struct kl_err holds the condition, the human-readable message, the
 * position in the statement and a hint. A layer adds context by prefixing the message. Callers identify an error by its
 * result code, condition or mark, and never by its message. A parameter named `err` may be NULL. */
#ifndef KL_BASE_ERR_H
#define KL_BASE_ERR_H

#include "base/assert.h"
#include "base/slice.h"

enum kl_rc {
#define KL_ERROR(name, wire, status, retry, state) KL_E_##name,
#include "../../api/errors.def"
#undef KL_ERROR
    KL_E_COUNT_
};
#define KL_OK KL_E_OK

/* The condition of an error, which determines the SQLSTATE that clients receive. The numbers differ between releases,
 * so they must not be stored or sent to another node. */
enum kl_sqlstate {
    KL_STATE_DEFAULT, /* the error has the SQLSTATE of its result code */
#define KL_SQLSTATE(name, code) KL_STATE_##name,
#include "../../api/sqlstates.def"
#undef KL_SQLSTATE
    KL_STATE_COUNT_
};

/* Identifies an error that a caller must distinguish from others with the same result code and SQLSTATE. */
enum kl_err_mark {
    KL_MARK_NONE,
    KL_MARK_NO_OPERATOR,     /* no operator accepts the types of the operands */
    KL_MARK_COLUMNS_CHANGED, /* the result columns of a prepared statement differ from its description */
    KL_MARK_KEY_UNSUPPORTED, /* the table does not accept requests that have an idempotency key */
    KL_MARK_NOT_CONNECTED,   /* the client could not connect, so it did not send the request */
};

struct kl_err {
    enum kl_rc rc;
    enum kl_sqlstate state;
    enum kl_err_mark mark;
    int position; /* 1-based byte offset in the statement text, 0 when unknown */
    /* KL_E_SCOPE: the missing enum kl_agent_scope; KL_E_QUOTA: seconds until the reset; KL_E_WRONG_GROUP: the group
     * that owns the data; otherwise 0 */
    unsigned detail;
    char msg[480];  /* UTF-8, truncated at a character boundary */
    char hint[224]; /* advice for the user; empty if there is none */
    bool is_syntax; /* the statement could not be parsed; see kl_err_mark_syntax */
};

const char *kl_rc_wire(enum kl_rc rc); /* Returns the code that clients receive, such as "SQL_EXECUTION_ERROR". */
const char *kl_rc_name(enum kl_rc rc); /* Returns the internal name of the code, such as "CONSTRAINT". */
/* Returns the HTTP status for a result code. */
int kl_rc_http_status(enum kl_rc rc);
/* Returns true if a client may retry a request that failed with this code. */
bool kl_rc_retryable(enum kl_rc rc);
/* Returns the five-character SQLSTATE of an error whose final result code is `rc`. The condition applies only if `rc`
 * has HTTP status 400, because a caller may have turned the error into another kind of failure, such as KL_E_IO. */
const char *kl_err_sqlstate(const struct kl_err *err, enum kl_rc rc);
/* Returns the condition for a five-character SQLSTATE, or KL_STATE_DEFAULT if api/sqlstates.def does not list it. */
enum kl_sqlstate kl_sqlstate_parse(struct kl_slice code);

/* Sets the code and message of err, and clears its other fields. Returns rc, so that callers can write
 * `return kl_fail(err, ...)`. The error has the default SQLSTATE of rc. */
enum kl_rc kl_fail(struct kl_err *err, enum kl_rc rc, const char *fmt, ...) KL_PRINTF(3, 4);
/* Works like kl_fail, and also records a position (1-based byte offset) in the statement text. */
enum kl_rc kl_fail_at(struct kl_err *err, enum kl_rc rc, int position, const char *fmt, ...) KL_PRINTF(4, 5);
/* Works like kl_fail, and also sets the condition. To wrap another error and keep its SQLSTATE, pass its `state`. */
enum kl_rc kl_fail_state(struct kl_err *err, enum kl_rc rc, enum kl_sqlstate state, const char *fmt, ...)
    KL_PRINTF(4, 5);
/* Works like kl_fail_at, and also sets the condition. */
enum kl_rc kl_fail_state_at(
    struct kl_err *err, enum kl_rc rc, enum kl_sqlstate state, int position, const char *fmt, ...) KL_PRINTF(5, 6);
/* Sets the mark of err. Call it after kl_fail, which clears the mark. */
void kl_err_set_mark(struct kl_err *err, enum kl_err_mark mark);
/* Marks the error that was just set as a syntax error, and returns KL_E_INVALID_SQL. */
enum kl_rc kl_err_mark_syntax(struct kl_err *err);
/* Sets the hint of err. Call it after kl_fail, which clears the hint. */
void kl_err_hint(struct kl_err *err, const char *fmt, ...) KL_PRINTF(2, 3);
/* Prepends a prefix and ": " to the message. If the prefix ends in a space, no separator is added. */
void kl_err_prefix(struct kl_err *err, const char *fmt, ...) KL_PRINTF(2, 3);
/* Resets err to the state without an error. */
void kl_err_clear(struct kl_err *err);

/* Evaluates expr, and returns its result code from the enclosing function unless it is KL_OK. */
#define KL_TRY(expr)                                                                                                   \
    do {                                                                                                               \
        enum kl_rc kl_try_rc_ = (expr);                                                                                \
        if (kl_try_rc_ != KL_OK) {                                                                                     \
            return kl_try_rc_;                                                                                         \
        }                                                                                                              \
    } while (0)

#endif
