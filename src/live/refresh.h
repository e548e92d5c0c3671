/* Brings the result of a re-run query up to date. rerun.c schedules that, and sends the outcome to its members.
 *
 * The struct belongs to the query pool during kl_live__refresh, and to the query's result loop otherwise. */
#ifndef KL_LIVE_REFRESH_H
#define KL_LIVE_REFRESH_H

#include "live/registry.h"
#include "live/result.h"

/* A member of a result that several users share under policies. The result owns it. */
struct kl_live__viewer {
    struct kl_live__viewer *next;
    struct kl_live__query *query; /* the member's own query, which provides its session; counted reference */
    bool is_subscribed;           /* result loop only */
    /* NULL unless the policies admitted the user in the latest run; owned. It belongs to the query pool during a run
     * that includes the viewer. */
    struct kl_admission *admission;
};

struct kl_live__refresh {
    /* Input. */
    struct kl_live *live;
    const struct kl_live__query *query; /* borrowed */
    struct kl_live__viewer *viewers;    /* borrowed list of those who share the result; NULL if it is not shared */
    size_t max_bytes;                   /* see kl_live__memory_result_limit */
    bool has_late_watch;                /* a watch has reported `missed` since the previous run */
    bool admits_only;                   /* the run tests its only viewer, and computes no result */

    /* State between runs. */
    struct kl_live__watches watches;
    struct kl_live__result *result;
    struct kl_maintained *maintained;     /* NULL if the next run must read the whole result */
    const struct kl_live__viewer *runner; /* viewer in whose session `maintained` was computed, or NULL */
    unsigned n_failures;                  /* number of times that maintenance has failed */
    uint64_t n_paused_runs;               /* number of complete runs before it is tried again */
    int64_t links_due_us;                 /* time at which a link from file_url() must be renewed, or INT64_MAX */

    /* Output. */
    enum kl_rc rc; /* KL_E_PERMISSION_DENIED if no viewer is admitted; KL_E_END after a successful admits_only */
    struct kl_err err;
    struct kl_live__frames changes; /* change events */
    bool renewed;                   /* no differences are available, so all subscribers receive the whole result */
    bool was_complete;              /* the whole result was read from storage */
    const char *fallback_reason;    /* static; set if `maintained` is NULL */
    int64_t seq, began_ns, run_us;
    int64_t until_change_us; /* microseconds until the passage of time changes the result; see struct kl_eval */
};
/* Tests the viewers, updates the result at a new snapshot, and prepares the watches for its reads. After an error, the
 * result is unchanged, and no state refers to the query. */
void kl_live__refresh(struct kl_live__refresh *f);
/* Discards the maintained state, and makes the next runs complete ones. */
void kl_live__refresh_pause(struct kl_live__refresh *f, const char *reason);
size_t kl_live__refresh_bytes(const struct kl_live__refresh *f); /* Returns the memory of the state between runs. */
void kl_live__refresh_deinit(struct kl_live__refresh *f);        /* Frees the state and the output. */

#endif
