/* Connects a subscription with the result of its re-run query, which another thread maintains. README.md explains the
 * protocol.
 *
 *     the subscription's event loop (rerun_delivery.c)              a result loop (rerun.c)
 *         member ---------- tasks: join, confirm, leave ----------> result and its members
 *         inbox <---------- notices: updates, and an outcome -------+
 *
 * The subscription's loop creates a member. The result loop frees it in the task `leave`, which is the last one. */
#ifndef KL_LIVE_MEMBER_H
#define KL_LIVE_MEMBER_H

#include "live/internal.h"
#include "live/rows.h"

/* The result of one run. It is immutable, and shared by the members on all event loops. */
struct kl_live__update {
    _Atomic uint32_t refs;
    struct kl_live__rows *rows; /* counted reference */
    struct kl_plan *plan;       /* counted reference to the plan that has run */
    int64_t seq;
    int64_t began_ns; /* the rows include every commit that was visible at this monotonic time */
};
void kl_live__update_unref(struct kl_live__update *u); /* Releases a reference on any thread. Accepts NULL. */

/* The events that turn the rows of one update into those of the next. Immutable and shared, like an update. */
struct kl_live__diff {
    _Atomic uint32_t refs;
    struct kl_live__frames changes;
    size_t share_bytes; /* the size of `changes`, divided by the number of members */
};
void kl_live__diff_unref(struct kl_live__diff *d); /* Releases a reference on any thread. Accepts NULL. */

enum kl_live__outcome {
    KL_LIVE__CONTINUES,
    KL_LIVE__EXCLUDED, /* the viewer can no longer share the result, and needs one of its own */
    KL_LIVE__OUTDATED, /* after a schema change, the subscription must bind its query again */
    KL_LIVE__FAILED,
};

/* The result loop's reports to a member since its event loop last took a notice. */
struct kl_live__notice {
    struct kl_live__update *update; /* the newest one, or NULL; counted reference */
    /* Counted references to the differences between the update of the previous notice and `update`, oldest first. */
    struct kl_live__diff **diffs;
    size_t n_diffs, cap_diffs;
    size_t diff_bytes, share_bytes; /* the sums of their sizes, and of their share_bytes */
    bool has_gap;                   /* differences are missing, so `diffs` is empty and the client needs all rows */
    bool is_shard_moving;           /* a run has failed, because this group does not serve its shard at present */
    int64_t confirmed_ns;           /* the asked_ns of the task `confirm` to which this notice responds, or 0 */
    /* Unless this is KL_LIVE__CONTINUES, the member has been removed from the result, and no notice follows. */
    enum kl_live__outcome outcome;
    const char *code;   /* for KL_LIVE__FAILED, the protocol's error code; static */
    struct kl_err *err; /* for KL_LIVE__FAILED; owned */
};
void kl_live__notice_clear(struct kl_live__notice *n); /* Releases the contents, and zeroes the notice. */

struct kl_live__member {
    /* These fields are constant. */
    struct kl_live__hub *hub; /* the subscription's hub */
    struct kl_live__result_loop *host;
    struct kl_live__query *query; /* counted reference */
    bool was_started;             /* the subscription had sent rows before it created this member */
    struct kl_task join, confirm, leave;

    /* NULL after the member has left. Only the subscription's loop modifies it, under the lock of memory.c. */
    struct kl_live__sub *sub;

    /* These fields belong to the subscription's loop. */
    struct kl_live__update *latest; /* counted reference; if the subscription is LIVE, its client has these rows */
    int64_t confirmed_ns;           /* `latest` includes every commit that was reported before this monotonic time */
    int64_t asked_ns;               /* time at which `confirm` was posted; 0 unless its response is pending */
    struct kl_live__notice taken;
    LIST_ENTRY(kl_live__member) taken_link; /* entry in the inbox's list `taken`, if le_prev is not NULL */

    /* The lock of the hub's inbox protects these fields. */
    struct kl_live__notice pending;
    LIST_ENTRY(kl_live__member) pending_link; /* entry in the inbox's list `pending`, if le_prev is not NULL */
    bool has_left;

    /* These fields belong to the result loop. */
    struct kl_live__rerun *rerun; /* NULL before `join`, and after an outcome */
    TAILQ_ENTRY(kl_live__member) rerun_link;
    struct kl_live__rows *base; /* rows with which the first run is compared, or NULL; `join` takes the reference */
    struct kl_live__run_queue *queue; /* the run queue of `user`, from `join` to `leave` */
    struct kl_live__viewer *viewer;   /* NULL unless the query has viewers; the result owns it */
    bool awaits_next_run;             /* it has joined during the current run */
    bool has_result;                  /* it has been sent an update */
    bool awaits_confirmation;

    _Atomic bool has_unsent_output; /* written by the subscription's loop */

    /* The result loop writes these fields for system.live. The strings are static, or NULL. */
    _Atomic uint64_t run_us, runs, complete_runs;
    const char *_Atomic method, *_Atomic fallback_reason;

    char *unshared_reason; /* for system.live; constant and owned; may be NULL */
    size_t user_len;
    char user[]; /* the user as whom the subscription runs; constant */
};
void kl_live__member_free(struct kl_live__member *m); /* Frees a member that has left. */

/* ---- on the result loop; kl_live__inboxes_wake must follow these calls ---- */
/* Adds an update to the member's pending notice. `diff` is NULL if the differences are unknown. The caller keeps its
 * references. */
void kl_live__member_send(struct kl_live__member *m, struct kl_live__update *u, struct kl_live__diff *diff);
void kl_live__member_confirm(struct kl_live__member *m);     /* Responds to the task `confirm`. */
void kl_live__member_report_move(struct kl_live__member *m); /* Sets is_shard_moving in the pending notice. */
/* Sends the last notice. For KL_LIVE__FAILED, `code` is static and `err` is copied. Otherwise, both are NULL. */
void kl_live__member_end(
    struct kl_live__member *m, enum kl_live__outcome outcome, const char *code, const struct kl_err *err);
/* Wakes each event loop that has pending notices, once for all of them. */
void kl_live__inboxes_wake(struct kl_live *l);

/* ---- on the subscription's loop ---- */
/* Moves each pending notice of the hub to its member's field `taken`, and lists those members in inbox.taken. */
void kl_live__inbox_take(struct kl_live__hub *h);
/* Detaches the subscription from its member, and posts the task `leave`. kl_live__memory_drop_state must precede it. */
void kl_live__member_leave(struct kl_live__sub *s);

#endif
