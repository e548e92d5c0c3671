/* The thread pool that hashes passwords. It is separate from the query pool, because hashing is deliberately slow and
 * unauthenticated clients can trigger it. */
#ifndef KL_MODULES_USERS_HASHING_H
#define KL_MODULES_USERS_HASHING_H

#include "modules/users/users.h"

struct kl__hashing;
struct kl__hash_job {
    /* Called exactly once. If `rc` is KL_OK, the call is on a hashing thread. Otherwise it may be on any thread and
     * must not hash anything. */
    void (*run)(struct kl__hash_job *j);
    const _Atomic bool *cancelled; /* set when the result is no longer needed; may be NULL */
    uint64_t client;               /* identifies the client for fair scheduling */
    bool known;                    /* true if the client has authenticated before, which gives the job priority */
    enum kl_rc rc;
    /* The following fields are private to the hashing queue. */
    uint64_t turn;
    struct kl__hash_job *next;
};

/* Creates the hashing pool. The caller frees it with kl__hashing_free. */
struct kl__hashing *kl__hashing_new(void);
/* Stops the pool. Queued jobs are run with rc set to KL_E_SHUTTING_DOWN. */
void kl__hashing_stop(struct kl__hashing *h);
/* Frees the pool. Accepts NULL. */
void kl__hashing_free(struct kl__hashing *h);
/* Queues a job, whose callback is then guaranteed to run. Returns KL_E_OVERLOADED or KL_E_SHUTTING_DOWN if the job was
 * not queued. */
enum kl_rc kl__hashing_post(struct kl__hashing *h, struct kl__hash_job *j);
/* Queues the job that hashes root's initial password. No other job starts until kl__hashing_first_done is called. */
void kl__hashing_first(struct kl__hashing *h, struct kl__hash_job *j);
/* Releases the jobs that have been waiting for root's initial password to be set. */
void kl__hashing_first_done(struct kl__hashing *h);
/* Returns false while root's initial password is being set, and true otherwise. */
bool kl__hashing_is_open(struct kl__hashing *h);

/* ---- login.c ---- */
struct kl__attempt {
    struct kl_slice address; /* client address; empty if the caller is already logged in as the account */
    struct kl_slice account, password;
};
/* Verifies a password against `hash` and records the outcome in the login throttle. Runs on a hashing thread. Returns
 * KL_E_INVALID_CREDENTIALS for a wrong password. After too many failures, returns KL_E_RATE_LIMIT without checking the
 * password, and sets *ret_wait_s to the seconds until the next attempt is allowed. */
enum kl_rc kl__password_verify(
    struct kl_engine *e, const struct kl__attempt *a, struct kl_slice hash, unsigned *ret_wait_s, struct kl_err *err);

#endif
