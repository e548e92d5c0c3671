/* Records the rows that are committed to a table. */
#ifndef KL_STORAGE_WRITER_WATCH_H
#define KL_STORAGE_WRITER_WATCH_H

#include "storage/writer/writer.h"

/* The row versions committed to a watched table, including those that have since been replaced. */
struct kl__watched {
    struct kl__watched_row {
        int64_t seq;
        struct kl_slice user; /* owner of the row's partition, pointing into `users`; empty for a SHARED table */
    } * rows;
    size_t n, cap;
    char **users;
    size_t n_users, cap_users;
    bool too_many; /* the row limit was reached, so the list is incomplete */
    bool any_updated, any_deleted;
};
struct kl__watch {
    struct kl__watch *next;
    uint32_t table;
    /* Row versions committed to the table since the last kl__watch_take; protected by engine->watches.lock. */
    struct kl__watched recorded;
};
/* Starts recording the rows that are committed to the table. Call while the writers are paused. */
void kl__watch_begin(struct kl_engine *e, struct kl__watch *x, uint32_t table);
/* Stops the watch and frees the rows that it has recorded. */
void kl__watch_end(struct kl_engine *e, struct kl__watch *x);
/* Returns the rows recorded since the previous call. Free the result with kl__watched_free. */
struct kl__watched kl__watch_take(struct kl_engine *e, struct kl__watch *x);
/* Frees the recorded rows and resets *w. */
void kl__watched_free(struct kl__watched *w);
/* Passes committed row changes to the watches (kl__watch_begin) on their tables. Called after each commit. */
void kl__watch_record(struct kl_engine *e, const struct kl_change *changes, size_t n);

#endif
