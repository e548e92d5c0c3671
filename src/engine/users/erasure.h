/* Erasure: everything that a user stored is removed, and a receipt stays.
 *
 *   DROP USER             the user cannot log in any more; everything is kept
 *     | the grace period: RESTORE USER brings the user back
 *   asked                 a record, in one commit with DROP USER .. IMMEDIATELY, or when the grace period is over.
 *                         Nobody can write as this user any more
 *   counted               the record says what there is to remove: a crash later does not change the receipt
 *   left                  all is gone but files in storages that could not be reached; the record names them, if any,
 *                         and they are tried again. In a cluster it names the members that have not erased their
 *                         own disk, too
 *   done                  in one commit: the user's record is gone, the erasure's is the receipt. The id is free
 *
 * A job of kind user_cleanup takes it from asked to done (erasure_job.c), and is queued again after a failure; the
 * record brings it back after a restart. system.erasures shows the records. */
#ifndef KL_ENGINE_USERS_ERASURE_H
#define KL_ENGINE_USERS_ERASURE_H

#include "engine/jobs/jobs.h"

#define KL__DIGEST_BYTES 32 /* SHA-256 */

enum kl__erasure_state {
    KL__ERASURE_ASKED = 1,
    KL__ERASURE_COUNTED = 2,
    KL__ERASURE_DONE = 3,
    KL__ERASURE_LEFT = 4
}; /* on disk */
struct kl__erasure {
    int64_t requested_us; /* with the user its key */
    struct kl_slice user;
    enum kl__erasure_state state;
    uint64_t job;    /* number in the job's id */
    int64_t done_us; /* 0: not yet */
    uint64_t rows, files, bytes;
    uint8_t digest[KL__DIGEST_BYTES]; /* of the list of what is removed */
    /* Ids of storages with files that are not removed yet; of one that was dropped since they never will. Then members
     * of a cluster that have not done their part: "server 2". */
    struct kl_slice outstanding;
};
#define KL__ERASURE_SEPARATOR ", "
struct kl_slice kl__erasure_next_item(struct kl_slice *rest); /* the first of such a list, which is left without it */

/* ---- users (erasure_record.c) ---- */
/* Takes up what an earlier start left; on a server that follows another one, its users alone. */
enum kl_rc kl__erasures_start(struct kl_engine *e, struct kl_err *err);
/* Whether the user was dropped, or never was. Reads the store. */
bool kl__is_dropped(struct kl_engine *e, struct kl_slice user);
/* Puts the record into the metadata shard's batch; ret is what kl__erasure_go needs after the commit. On the metadata
 * writer. */
void kl__erasure_ask(struct kl_engine *e, struct kl_batch *batch, struct kl_slice user, struct kl__erasure *ret);
/* That commit has failed, or may have: soon the user counts as being erased only if the store says so. Any thread;
 * never waits. */
void kl__erasure_reread(struct kl_engine *e, struct kl_slice user);
/* Queues the job, again if it has failed. Any thread; never waits. */
void kl__erasure_go(struct kl_engine *e, const struct kl__erasure *x);
void kl__erasure_job_id(const struct kl__erasure *x, char ret[KL__JOB_ID_BYTES]);
/* Users whose grace period is over; jobs that have failed. On the background thread. */
void kl__erasures_sweep(struct kl_engine *e);
/* Whether an erasure of the user was ever asked for, as far as can be told. */
bool kl__was_erased(struct kl_engine *e, struct kl_slice user);
/* In order of users, then of time. Texts are borrowed for the call. Stops at the first code that is not KL_OK. */
typedef enum kl_rc kl__erasure_visit(void *ctx, const struct kl__erasure *x);
enum kl_rc kl__erasures_each(struct kl_engine *e, kl__erasure_visit *visit, void *ctx, struct kl_err *err);

/* The same of another server: key and value of a record. Nobody writes as this user until it is done. */
enum kl_rc kl__erasure_follow(struct kl_engine *e, struct kl_slice key, struct kl_slice value, struct kl_err *err);
/* All that a user had is gone from the store, and now from memory. */
void kl__erasure_drop_caches(struct kl_engine *e, struct kl_slice user);

/* ---- the members of a cluster (erasure_members.c) ---- */
struct kl__erasure_step {
    enum { KL__ERASE_STORE = 1, KL__ERASE_LOG = 2 } kind; /* between members */
    struct kl_slice user;
    uint64_t index; /* the last entry of the log that may have anything of the user */
    const _Atomic bool *stop;
};
/* Has every member take the step, this one too, and adds those that have not to the list `missing`. Blocks.
 * KL_E_CLUSTER_UNAVAILABLE: one is away. KL_E_TIMEOUT: one needs more time, or a further entry in the log. */
enum kl_rc kl__erasure_ask_members(
    struct kl_engine *e, const struct kl__erasure_step *q, struct kl_buf *missing, struct kl_err *err);
void kl__erasures_serve(struct kl_engine *e); /* the other end of that; once */
bool kl__erasure_is_server(struct kl_slice item);
bool kl__erasure_waits(struct kl_engine *e, const struct kl__erasure *x); /* for members that are away, and no more */
enum kl_rc kl__erasure_fail_waiting(struct kl_slice outstanding, struct kl_err *err);
/* Queues the jobs that have failed so, once all members are back. On the background thread. */
void kl__erasures_look(struct kl_engine *e);

/* ---- rows in SHARED tables (erasure_shared.c) ---- */
/* The user as a value of the table's owner column, which borrows. False: it has none, or the name is no UUID. */
bool kl__owner_value(const struct kl_table *t, struct kl_slice user, struct kl_arena *arena, struct kl_val *ret);
/* Applies ON_ERASE, removes files, and adds the number of deleted or changed rows to *rows. If `only` is not NULL, its
 * keys are the ids of the tables to visit, and the records of changes keep the user's name. Blocks. */
enum kl_rc kl__erase_shared(struct kl_engine *e, struct kl_slice user, const struct kl_map *only,
    const _Atomic bool *stop, uint64_t *rows, struct kl_err *err);

/* ---- the job (erasure_job.c) ---- */
extern const struct kl__job_kind kl__erasure_kind;
/* subject: of the job. Texts are in it and in the arena. */
enum kl_rc kl__erasure_read(
    struct kl_engine *e, const char *subject, struct kl_arena *arena, struct kl__erasure *ret, struct kl_err *err);
void kl__erasure_put(struct kl_batch *batch, const struct kl__erasure *x);
void kl__erasure_forget(struct kl_engine *e, struct kl_batch *batch, const struct kl__job_end *job);

#endif
