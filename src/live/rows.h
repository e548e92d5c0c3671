/* One version of the result of a re-run query: its columns and its rows. result.h creates the versions.
 *
 * A version is immutable and reference-counted, so any thread may read it while the next one is computed. Successive
 * versions share their columns and the text of their common rows. */
#ifndef KL_LIVE_ROWS_H
#define KL_LIVE_ROWS_H

#include "sql/plan/plan.h"

#define KL_LIVE__CELL_END '\n' /* separates the cells of a row; encoded JSON values never contain this character */

/* The location and the hash of one row's text, which is the JSON of its cells without the column names. */
struct kl_live__text_row {
    uint64_t hash;
    uint32_t at, len; /* offset and length within the text of all rows */
    int64_t seq;      /* the row's _seq, or 0 */
    int64_t position; /* increases with the row's index if the result has positions; otherwise 0 */
};
struct kl_live__text_rows {
    const struct kl_live__text_row *rows;
    const char *text;
    size_t n;
};
/* Returns the text of row `i`. */
static inline struct kl_slice kl_live__row_text(const struct kl_live__text_rows *t, size_t i) {
    return kl_slice(t->text + t->rows[i].at, t->rows[i].len);
}

/* The columns that clients receive. */
struct kl_live__schema {
    _Atomic uint32_t refs;
    /* One allocation that also contains the names. Duplicate names get a suffix ("id", "id_2"), because they are used
     * as keys in JSON rows. */
    struct kl_sink_col *cols;
    size_t n_cols;
    size_t n_cells;              /* number of columns in a row's text: all except the position */
    uint16_t *row_key;           /* the columns that have KL_COL_PK */
    struct kl_live_order *order; /* the sort keys, which refer to `cols` */
    size_t n_row_key, n_order;
    bool has_seq; /* each row has a _seq */
    /* JSON label of each column (its quoted name and a colon), each followed by KL_LIVE__CELL_END. */
    struct kl_buf labels;
};
void kl_live__schema_unref(struct kl_live__schema *s); /* Releases a reference. Accepts NULL. */
/* Returns true if the last column is a hidden position. */
static inline bool kl_live__has_positions(const struct kl_live__schema *s) { return s->n_cols > s->n_cells; }

/* The text of rows. Only the result that has created a block appends to it, and no byte is written twice. */
struct kl_live__text_block {
    _Atomic uint32_t refs;
    size_t capacity;
    char text[];
};

struct kl_live__rows {
    _Atomic uint32_t refs;
    struct kl_live__schema *schema;    /* counted reference */
    struct kl_live__text_block *block; /* counted reference */
    size_t n;
    size_t text_bytes;             /* sum of the lengths of the rows */
    struct kl_live__text_row at[]; /* in the query's order */
};
struct kl_live__rows *kl_live__rows_ref(struct kl_live__rows *v); /* Adds a reference, and returns `v`. */
void kl_live__rows_unref(struct kl_live__rows *v);                /* Releases a reference. Accepts NULL. */
size_t kl_live__rows_bytes(const struct kl_live__rows *v);        /* Returns the memory that a version retains. */
/* Returns the approximate size of all rows as JSON objects. */
size_t kl_live__rows_json_bytes(const struct kl_live__rows *v);
/* Returns a hash of the rows that does not depend on their order. */
uint64_t kl_live__rows_digest(const struct kl_live__rows *v);
/* Returns a threshold such that exactly the newest `n` rows have a _seq at or above it. Returns 0 if all rows qualify
 * or the rows have no _seq. */
int64_t kl_live__rows_newest_from(const struct kl_live__rows *v, size_t n);

/* ---- rows as JSON ---- */

/* The values of one row. */
struct kl_live__cells {
    struct kl_slice text;
    int64_t position;
};
/* Returns row `i`, whose text is borrowed from `v`. */
static inline struct kl_live__cells kl_live__rows_get(const struct kl_live__rows *v, size_t i) {
    return (struct kl_live__cells){kl_slice(v->block->text + v->at[i].at, v->at[i].len), v->at[i].position};
}

/* Returns the first cell of *left, and advances *left past it. */
static inline struct kl_slice kl_live__next_cell(struct kl_slice *left) {
    const char *stop = memchr(left->ptr, KL_LIVE__CELL_END, left->len);
    struct kl_slice cell = kl_slice(left->ptr, stop ? (size_t)(stop - left->ptr) : left->len);
    *left = kl_slice_from(*left, cell.len + (stop ? 1 : 0));
    return cell;
}
/* Appends a row as a JSON object. */
void kl_live__put_row(const struct kl_live__schema *s, struct kl_live__cells row, struct kl_buf *out);
/* Adds a member to an object of which `out` ends with the brace or a member. */
void kl_live__put_member(struct kl_buf *out, struct kl_slice label, const char *prefix, struct kl_slice value);
/* Adds the position to a row's object if the result has positions. `labels` are those after the stored cells. */
void kl_live__put_position(
    const struct kl_live__schema *s, struct kl_slice labels, int64_t position, struct kl_buf *out);

#endif
