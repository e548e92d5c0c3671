/* Interfaces for passing rows between layers: rows are pulled from a source and pushed into a sink. Both are small
 * structs of function pointers that an implementation embeds. Each is used by one thread at a time. */
#ifndef KL_TYPES_ROWS_H
#define KL_TYPES_ROWS_H

#include "types/types.h"

struct kl_eval;      /* defined in sql/expr/expr.h */
struct kl_row_batch; /* defined in row_batch.h */

/* A scan that produces rows. The slots of a row correspond to the list of columns with which the source was opened. */
struct kl_source {
    /* Reads the next row into row[0..n_slots), or returns KL_E_END after the last row. The values are valid until the
     * next call. */
    enum kl_rc (*next)(struct kl_source *s, struct kl_val *row, struct kl_err *err);
    void (*close)(struct kl_source *s); /* closes and frees the source; required */
    /* Decodes further columns of the current row: after next() has filled row[0..n_first), this fills row[from..to). If
     * this pointer is NULL, next() fills all columns regardless of n_first. */
    enum kl_rc (*fill)(struct kl_source *s, size_t from, size_t to, struct kl_val *row, struct kl_err *err);
    /* Skips up to n rows without reading them, and stores the number skipped in *ret. Call it before the first next().
     * All skipped rows satisfy the filter with which the source was opened. NULL if the source cannot skip. */
    enum kl_rc (*skip)(struct kl_source *s, uint64_t n, uint64_t *ret, struct kl_err *err);
    /* Number of columns that next() fills; initially all. A caller that uses fill() lowers it before the first
     * next(). */
    size_t n_first;
    /* Restarts the scan with the same access path and snapshot, using the current parameter values in ev. Frees
     * everything that the source has allocated in its arena since it was opened. If this pointer is NULL, the caller
     * must close and reopen the source instead. */
    enum kl_rc (*rescan)(struct kl_source *s, struct kl_eval *ev, struct kl_err *err);
    /* Returns many rows at once, replacing that many calls of next(). The rows are valid until the next call of either
     * function. Returns KL_E_DECLINED if the upcoming rows are available only through next(). NULL if the source does
     * not support batches. */
    enum kl_rc (*batch)(struct kl_source *s, struct kl_row_batch **ret, struct kl_err *err);
};

enum kl_col_flag {
    KL_COL_PK = 1,
    KL_COL_NOT_NULL = 2,
    KL_COL_UNIQUE = 4,
    KL_COL_HIDDEN = 8,     /* not selected; included only to order the rows of a live query */
    KL_COL_GENERATED = 16, /* a generated column that is read directly from its table */
};
struct kl_sink_col {
    struct kl_slice name;
    struct kl_type type;
    uint8_t flags; /* enum kl_col_flag */
    /* The table column that is returned unchanged, as pg_attribute identifies it. Both are 0 if there is none. */
    uint16_t attnum;
    uint32_t table_oid;
};
/* Copies columns and their names into the arena. Returns NULL if the arena is full. */
struct kl_sink_col *kl_sink_cols_dup(struct kl_arena *arena, const struct kl_sink_col *cols, size_t n);

/* The receiver of a result: one call of begin, any number of rows, and one call of end. The calls may come from any
 * thread, but never concurrently. */
struct kl_sink {
    enum kl_rc (*begin)(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err);
    /* Receives one row. Returns KL_E_TOO_LARGE if the result limit is exceeded, or KL_E_CANCELLED if the client has
     * gone away. The producer must then stop. */
    enum kl_rc (*row)(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err);
    void (*end)(struct kl_sink *s, uint64_t row_count);
    /* Reports the result of a statement that returns no rows: the number of affected rows and a message. */
    void (*message)(struct kl_sink *s, uint64_t row_count, struct kl_slice message);
};

#endif
