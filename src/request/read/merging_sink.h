/* A sink that withholds its rows, so that further rows can be inserted between them. A sort (sorted.c) sends it
 * the rows that arrive in order at once, instead of storing a copy of them. Used by one thread at a time. */
#ifndef KL_REQUEST_READ_MERGING_SINK_H
#define KL_REQUEST_READ_MERGING_SINK_H

#include "types/rows.h"

struct kl_merging_sink {
    struct kl_sink sink; /* its `begin` must be kl_merging_sink_begin */
    const struct kl_merging_ops *ops;
};
struct kl_merging_ops {
    /* Works like kl_sink.begin, and discards all earlier rows. */
    enum kl_rc (*begin)(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err);
    /* Moves all rows out of the result. Each of them must then be restored, unless the statement fails. */
    void (*set_aside)(struct kl_sink *s);
    /* Appends the first row that is still set aside to the result. May wait for the disk. */
    enum kl_rc (*restore_row)(struct kl_sink *s, struct kl_err *err);
};

/* Calls ops->begin. The address of this function identifies a merging sink. */
enum kl_rc kl_merging_sink_begin(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err);

#endif
