/* The state of this layer, which is engine->modules. */
#ifndef KL_MODULES_STATE_H
#define KL_MODULES_STATE_H

#include "storage/writer/state.h"

struct kl__modules_layer {
    struct kl__erasure_queue *erasure_queue; /* the state of the user_cleanup jobs (pass.c) */
    _Atomic bool has_erased_store;           /* an erasure has scrubbed the store since it was opened */
    struct kl__durable *durable;             /* readers of durable streams: durable/readers.c */
    struct kl__hashing *hashing;             /* threads that hash passwords */
    struct kl__mailer *mailer;               /* NULL unless the thread that sends emails has started */
    struct kl__scheduler *scheduler;         /* runs the jobs of pg_cron (engine/scheduler.c) */
    /* Deactivates the scheduled jobs of an account that has been dropped. Blocks. */
    void (*deactivate_jobs_of)(struct kl_engine *e, struct kl_slice user);
    /* Activates the stopped jobs that wait for this original database (cron/jobs.h). Runs on a job's thread. */
    enum kl_rc (*resume_jobs_of)(struct kl_engine *e, uint64_t original, struct kl_err *err);
    struct kl_throttle *login_throttle; /* failed login attempts, by address and account */
    pthread_mutex_t admins_lock;        /* held while lacks_admin is recomputed from the store */
    _Atomic bool lacks_admin;           /* no administrator can log in with a password; see kl_engine_needs_setup */
    _Atomic bool cannot_store_receipts; /* the last update has failed (admin/backup/receipts.h) */
    _Atomic int64_t hidden_client_us;   /* time of the last kl_engine_note_hidden_client, or 0 */
    const struct kl__account_row_ops *account_rows; /* users/account_change.h */
    _Atomic unsigned n_account_fills;               /* statements that are creating auth.users */
    struct kl__keyring *keyring;                    /* NULL without a master key (users/keyring.h) */
    /* the wall time minus the monotonic time when this leader last stored the time, or 0 (retention/clock.c) */
    _Atomic int64_t clock_origin_us;
    struct kl__old_rows *old_rows; /* the deletions of RETAIN (engine/retention/) */
    /* hashes of consumer groups that are known to exist in all Raft groups (topics/route.c) */
    _Atomic uint64_t consumer_groups[256];
};

#endif
