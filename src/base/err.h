/* Result codes and error messages. The codes are defined in api/errors.def, and the conditions in api/sqlstates.def.
 *
 * enum kl_rc identifies the kind of failure. struct kl_err holds the condition, the human-readable message, the
 * position in the statement, a hint, and optional fields such as the violated constraint. A layer adds context by
 * prefixing the message. Callers identify an error by its result code, condition, mark or fields, and never by its
 * message. A parameter named `err` may be NULL unless it is const. */
#ifndef KL_BASE_ERR_H
#define KL_BASE_ERR_H

#include "base/assert.h"
#include "base/slice.h"

#define KL__NODISCARD [[nodiscard]] /* the formatter cannot parse an attribute of an enum */

/* A caller must use a result code, or cast it to void and state why it does not matter. */
enum KL__NODISCARD kl_rc {
#define KL_ERROR(name, wire, status, retry, state) KL_E_##name,
#include "../../api/errors.def"
#undef KL_ERROR
    KL_E_COUNT_
};
#define KL_OK KL_E_OK

/* The enum kl_rc of a function that only fills in an error. Its caller knows that it has failed, and may ignore it. */
typedef unsigned kl_failure;

/* The condition of an error, which determines the SQLSTATE that clients receive. The numbers differ between releases,
 * so they must not be stored or sent to another node. */
enum kl_sqlstate {
    KL_STATE_DEFAULT, /* the error has the SQLSTATE of its result code */
#define KL_SQLSTATE(name, code) KL_STATE_##name,
#include "../../api/sqlstates.def"
#undef KL_SQLSTATE
    KL_STATE_COUNT_
};

/* Identifies an error that a caller must distinguish from others with the same result code and SQLSTATE. The numbers
 * are sent to other nodes, so new marks must be added at the end. */
enum kl_err_mark {
    KL_MARK_NONE,
    KL_MARK_NO_OPERATOR,     /* no operator accepts the types of the operands */
    KL_MARK_COLUMNS_CHANGED, /* the result columns of a prepared statement differ from its description */
    KL_MARK_KEY_UNSUPPORTED, /* the table does not accept requests that have an idempotency key */
    KL_MARK_NOT_CONNECTED,   /* the client could not connect, so it did not send the request */
    KL_MARK_KEY_REJECTED,    /* the request had no effect, and may succeed without its idempotency key */
    KL_MARK_PASSWORD_LENGTH, /* a new password is too short or too long */
    KL_MARK_PASSWORD_COMMON, /* a new password is in the list of common passwords */
    KL_MARK_NO_BUCKET,       /* the bucket of an object does not exist */
    KL_MARK_NO_UUID,         /* auth.uid() was called for an account whose id is not a UUID */
    KL_MARK_MEMORY,          /* kl_fail_memory has set the error */
};

/* The optional fields of an error. They have the meanings and the tags of PostgreSQL's ErrorResponse. */
enum kl_err_field {
    KL_ERR_NAMESPACE = 's',
    KL_ERR_TABLE = 't',
    KL_ERR_COLUMN = 'c',
    KL_ERR_CONSTRAINT = 'n',
    KL_ERR_DETAIL = 'D',
};

/* An error owns no memory, and can be copied by assignment. kl_err_clear initializes it without filling its arrays. */
struct kl_err {
    enum kl_rc rc;
    enum kl_sqlstate state;
    enum kl_err_mark mark;
    int position; /* 1-based byte offset in the statement text, 0 when unknown */
    /* KL_E_SCOPE: the missing enum kl_agent_scope; KL_E_QUOTA and KL_E_RATE_LIMIT: seconds until the reset, if known;
     * KL_E_WRONG_GROUP: the group that owns the data; otherwise 0 */
    unsigned argument;
    uint32_t statement;  /* 1-based number of the failed statement in a request that has several; otherwise 0 */
    uint16_t label_len;  /* length of the prefix of msg that kl_err_label added */
    uint16_t suffix_at;  /* offset in msg of the text that kl_err_append_detail added, or 0 */
    uint16_t fields_len; /* number of bytes of `fields` that are in use */
    bool is_syntax;      /* the statement could not be parsed; see kl_err_mark_syntax */
    char msg[480];       /* UTF-8, truncated at a character boundary */
    char hint[224];      /* advice for the user; empty if there is none */
    char fields[448];    /* for each optional field: its tag, its text and a NUL byte */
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
kl_failure kl_fail(struct kl_err *err, enum kl_rc rc, const char *fmt, ...) KL_PRINTF(3, 4);
/* Works like kl_fail, and also records a position (1-based byte offset) in the statement text. */
kl_failure kl_fail_at(struct kl_err *err, enum kl_rc rc, int position, const char *fmt, ...) KL_PRINTF(4, 5);
/* Works like kl_fail, and also sets the condition. To wrap another error and keep its SQLSTATE, pass its `state`. */
kl_failure kl_fail_state(struct kl_err *err, enum kl_rc rc, enum kl_sqlstate state, const char *fmt, ...)
    KL_PRINTF(4, 5);
/* Works like kl_fail_at, and also sets the condition. */
kl_failure kl_fail_state_at(
    struct kl_err *err, enum kl_rc rc, enum kl_sqlstate state, int position, const char *fmt, ...) KL_PRINTF(5, 6);
/* Reports the allocation that an arena or a buffer has just refused. Returns the retryable KL_E_MEMORY_LOW if the
 * system had no memory, and otherwise KL_E_TOO_LARGE, which kl_charge_prefer_error can refine. */
kl_failure kl_fail_memory(struct kl_err *err);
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

/* The following setters may each be called once after kl_fail. Set names before the detail, because the fields share
 * one buffer, and the last one is truncated if it does not fit. */

/* Records the violated constraint, and the table on which it is defined. */
void kl_err_set_constraint(struct kl_err *err, const char *ns, const char *table, const char *constraint);
/* Records the column that rejected a value, and its table. */
void kl_err_set_column(struct kl_err *err, const char *ns, const char *table, const char *column);
/* Sets the detail, which is a full sentence. It must contain only values that the client is allowed to read. */
void kl_err_set_detail(struct kl_err *err, const char *fmt, ...) KL_PRINTF(2, 3);
/* Repeats the detail at the end of the message, without its final period, for clients that show only the message. */
void kl_err_append_detail(struct kl_err *err);
/* Works like kl_err_prefix, but kl_err_primary_message omits the label as long as it starts the message. */
void kl_err_label(struct kl_err *err, const char *label);
/* Records the number of the failed statement, and prefixes the message with "Statement N failed". */
void kl_err_name_statement(struct kl_err *err, size_t number);
/* Returns an optional field, which is borrowed from err, or an empty slice if it is not set. */
struct kl_slice kl_err_field(const struct kl_err *err, enum kl_err_field field);
/* Returns the message without its label and its appended detail. The result is borrowed from err. */
struct kl_slice kl_err_primary_message(const struct kl_err *err);

/* Returns rc, or KL_OK if rc is KL_E_NOT_FOUND. Use it where a missing item is not an error. */
static inline enum kl_rc kl_ignore_missing(enum kl_rc rc) { return rc == KL_E_NOT_FOUND ? KL_OK : rc; }

/* Returns true for the codes that a failed allocation can have. Other limits share KL_E_TOO_LARGE. */
static inline bool kl_rc_lacks_memory(enum kl_rc rc) {
    return rc == KL_E_TOO_LARGE || rc == KL_E_MEMORY_LOW || rc == KL_E_NOMEM;
}

/* Evaluates expr, and returns its result code from the enclosing function unless it is KL_OK. */
#define KL_TRY(expr)                                                                                                   \
    do {                                                                                                               \
        enum kl_rc kl_try_rc_ = (expr);                                                                                \
        if (kl_try_rc_ != KL_OK) {                                                                                     \
            return kl_try_rc_;                                                                                         \
        }                                                                                                              \
    } while (0)

/* Returns the error of kl_fail_memory from the enclosing function unless an allocation has succeeded. */
#define KL_TRY_ALLOC(has_succeeded, err)                                                                               \
    do {                                                                                                               \
        if (!(has_succeeded)) {                                                                                        \
            return kl_fail_memory(err);                                                                                \
        }                                                                                                              \
    } while (0)

#endif
