/* Shows operators which statements take the most time, in the slow statement log and in system.statements. Neither
 * contains literals, because they may be user data or secrets. Any thread. */
#ifndef KL_SYSTEM_STATEMENTS_H
#define KL_SYSTEM_STATEMENTS_H

#include "auth/auth.h"

struct kl_engine;
struct kl__sys;

/* One execution of a statement, or one evaluation of a live query. All pointers are borrowed. */
struct kl_execution {
    const struct kl_session *session;
    struct kl_slice sql;
    /* If not NULL, replaces `sql`, and is called only if the text is needed. It requires a fingerprint. */
    void (*print_sql)(const void *source, struct kl_buf *out);
    const void *source;
    struct kl_slice fingerprint; /* equal only for statements that differ in their literals; may be empty */
    int64_t took_ns;
    int64_t earlier_ns; /* time that was already added for this execution, as before its retry or its commit */
    uint64_t rows;
    enum kl_rc rc;
    bool is_live, fell_back;
};
/* Logs a warning if the execution took at least logging.slow_statement_ms, whether or not it succeeded. */
void kl_statements_log_if_slow(struct kl_engine *e, const struct kl_execution *x);
/* Adds the execution to the totals of its statement. */
void kl_statements_add(struct kl_engine *e, const struct kl_execution *x);

/* Creates empty totals, which the caller frees. */
struct kl__statement_stats *kl__statement_stats_new(void);
/* Frees the totals. Accepts NULL. */
void kl__statement_stats_free(struct kl__statement_stats *stats);
/* Removes the statements that contain the name of an erased user, which is not redacted if it is an identifier. */
void kl__statement_stats_forget_user(struct kl_engine *e, struct kl_slice user);
/* Appends the rows of system.statements. */
enum kl_rc kl__sys_statements(struct kl__sys *r);

#endif
