/* Loads. load.c moves one between its loop and the query pool; load_rows.c decides what it reads. */
#ifndef KL_LIVE_LOAD_H
#define KL_LIVE_LOAD_H

#include "live/internal.h"

enum kl_live__load_mode {
    KL_LIVE__LOAD_FULL,    /* acknowledgement, then every matching row in batches */
    KL_LIVE__LOAD_RESUME,  /* the same for rows since `from`; deletions and rows outside the filter as changes */
    KL_LIVE__LOAD_CATCH_UP /* no acknowledgement: everything since the cursor as changes, in order of _seq */
};
enum kl_live__load_phase {
    KL_LIVE__PREPARE,
    KL_LIVE__ROWS,
    KL_LIVE__MIXED,
    KL_LIVE__LEFT_CHANGED, /* this and the next two: load_sets.c */
    KL_LIVE__LEFT,
    KL_LIVE__ENTERED,
    KL_LIVE__CHANGES,
    KL_LIVE__DONE
};
/* The rows on the query's access path (reader.c). */
struct kl_live__found {
    bool is_known;
    const struct kl_sets *sets; /* with which they were found */
    enum kl_rc rc;
    int64_t *seqs;
    size_t n;
};
struct kl_live__load {
    union {
        struct kl_task task;  /* to the loop */
        struct kl_turn place; /* to the pool: begins with the same task */
    };
    struct kl_live *live;
    struct kl_live__hub *hub;
    struct kl_live__sub *sub;     /* the pool reads only what is constant: id, options */
    struct kl_live__group *group; /* held */
    struct kl_snapshot *snap;
    _Atomic bool cancelled;
    void (*done)(struct kl_live__load *ld); /* on the loop, once; frees the load and releases the subscription */
    /* whoever has it, loop or pool */
    enum kl_live__load_mode mode;
    enum kl_live__load_phase phase;
    int64_t from, upto;            /* the client knows everything up to `from`; boundary of the snapshot */
    int64_t maybe_from;            /* the client may know everything up to here: above `from` if that was rounded */
    int64_t snap_due_ms;           /* when the snapshot is too old */
    int64_t cursor;                /* _seq after which the phase continues */
    int64_t batch_size, last_rows; /* last_rows -1: all */
    uint32_t batch_num;
    bool new_columns; /* a catch-up begins with an acknowledgement that tells of them */
    bool resync;
    bool continues; /* a load that was broken off, with a new snapshot */
    bool acked;     /* the acknowledgement is out, or none is due */
    int64_t first_due_ms;
    struct kl_sets *sets, *old_sets; /* at the snapshot; at `from`, NULL when not known. Counted; equal ones are one */
    int64_t rows_moved, sets_moved;  /* as in its sync point */
    struct kl_live__found found;
    struct kl_live__frames page; /* read and not queued for the client yet */
    size_t page_bytes;
    uint64_t n_rows, run_us; /* of the steps that the loop has not counted yet */
    enum kl_rc rc;
    struct kl_err err;
    /* pool */
    struct kl_arena arena;
    struct kl_buf rows, text, event; /* of the batch; of the message; of the change in it */
    struct kl_live__frames pending;  /* MIXED: changes that wait for the batch before them */
    /* loop */
    struct kl_live__frames kept;       /* changes that arrived meanwhile */
    bool lost;                         /* some were not kept */
    bool waits;                        /* for its client: stands in hub->waiting_loads */
    bool has_slot;                     /* among the loads of its loop */
    struct kl_live__load *prev, *next; /* in hub->waiting_loads */
};
/* Reads for p->sub from the snapshot of p, in the query pool. The subscription's slot goes to the load. */
void kl_live__load_start(
    struct kl_live__sync_point *p, enum kl_live__load_mode mode, int64_t from, void (*done)(struct kl_live__load *ld));
void kl_live__load_keep(struct kl_live__load *ld, struct kl_frame *f); /* a change that arrives meanwhile */
void kl_live__load_lose(struct kl_live__load *ld);                     /* changes can not be kept: storage has them */
void kl_live__load_continue(struct kl_live__load *ld);                 /* if it waits for its client */
void kl_live__load_cancel(struct kl_live__load *ld);                   /* its subscription has ended */
void kl_live__load_free(struct kl_live__load *ld);
/* One step, in the pool: until a page is full, the snapshot is old, or the phase is over. */
enum kl_rc kl_live__load_read(struct kl_live__load *ld);
static inline bool kl_live__load_tells_sets(const struct kl_live__load *ld) {
    return ld->phase >= KL_LIVE__LEFT_CHANGED && ld->phase <= KL_LIVE__ENTERED;
}
/* Returns true if the sets of the policies are known to have changed since `from`. */
static inline bool kl_live__load_sets_differ(const struct kl_live__load *ld) {
    return ld->old_sets != NULL && ld->old_sets != ld->sets;
}
/* Sets *ret to whether the policies showed the row at `from`, given that they show it now. In the pool. */
enum kl_rc kl_live__load_was_shown(struct kl_live__load *ld, const struct kl_live__row *row, bool *ret);
static inline bool kl_live__load_is_old(const struct kl_live__load *ld) {
    return kl_clock_mono_ms() >= ld->snap_due_ms;
}
static inline bool kl_live__load_page_full(const struct kl_live__load *ld) {
    return ld->page.bytes >= ld->page_bytes || kl_live__load_is_old(ld) ||
           atomic_load_explicit(&ld->cancelled, memory_order_relaxed);
}

#endif
