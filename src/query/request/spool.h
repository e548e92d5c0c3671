/* A temporary file of rows. It connects a query that pushes its rows into a sink with a reader that pulls them from a
 * source. Used in the query pool. */
#ifndef KL_QUERY_REQUEST_SPOOL_H
#define KL_QUERY_REQUEST_SPOOL_H

#include "types/rows.h"

#include <stdio.h>

struct kl__spool {
    struct kl_sink sink;     /* appends rows, whose values must have the types of `cols` */
    struct kl_source source; /* returns the rows after the last one was written; closing it frees the spool */
    FILE *file;
    size_t unchecked_bytes; /* bytes written since the last check of the free space */
    bool is_reading;
    struct kl_buf record;
    size_t n_cols;
    struct kl_type types[];
};
/* Creates an empty spool in an unnamed file in `dir`. The columns must have types that a table can store. */
enum kl_rc kl__spool_new(
    const char *dir, const struct kl_sink_col *cols, size_t n, struct kl__spool **ret, struct kl_err *err);

#endif
