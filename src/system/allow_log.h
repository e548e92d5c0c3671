/* Records in memory which allowed statements users have sent to this node, and which other requests. Any thread. */
#ifndef KL_SYSTEM_ALLOW_LOG_H
#define KL_SYSTEM_ALLOW_LOG_H

#include "sql/operations.h"

struct kl_engine;
struct kl__sys;

/* A request that matches no entry. The strings are borrowed. */
struct kl__unlisted {
    struct kl_slice ns, user;
    struct kl_slice sql;       /* without literals */
    struct kl_slice key;       /* collapsed key; empty if there is a reason */
    struct kl_slice allow_sql; /* may be empty */
    const char *reason;        /* a static string that explains why it cannot be allowed, or NULL */
    bool needs_repeat;
    struct kl_operation_request operation; /* its SQL is empty if no allowed operation could match */
};

/* Creates an empty log, which the caller frees. */
struct kl__allow_log *kl__allow_log_new(void);
/* Frees the log. Accepts NULL. */
void kl__allow_log_free(struct kl__allow_log *log);
/* Records that a request has matched the entry. */
void kl__allow_log_add_use(struct kl_engine *e, const struct kl_namespace *ns, struct kl_allowed *entry);
/* Records an unlisted request. */
void kl__allow_log_add_unlisted(struct kl_engine *e, const struct kl__unlisted *request);
/* Removes the requests that an erased user has sent first, or that contain the user's name. */
void kl__allow_log_forget_user(struct kl_engine *e, struct kl_slice user);
/* Returns the number of unlisted statements that at least two accounts have sent after a time. If there are any,
 * *ret_since_us is the time of the first request for one of them. */
size_t kl__allow_log_count_shared(struct kl_engine *e, int64_t after_us, int64_t *ret_since_us);
/* Appends the rows of system.allowed_statements. */
enum kl_rc kl__sys_allowed_statements(struct kl__sys *r);
/* Appends the rows of system.allowed_operations. */
enum kl_rc kl__sys_allowed_operations(struct kl__sys *r);
/* Appends this node's rows of system.unlisted_statements. */
enum kl_rc kl__sys_unlisted_statements(struct kl__sys *r);

#endif
