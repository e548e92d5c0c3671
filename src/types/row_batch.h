/* Rows by the thousand, column by column: what a source gives to readers that would spend most of their time on a call
 * for each row. */
#ifndef KL_TYPES_ROW_BATCH_H
#define KL_TYPES_ROW_BATCH_H

#include "types/rows.h"

#define KL_BATCH_ROWS 1024
#define KL_CELL_INLINE 12

enum kl_cell_form {
    KL_CELL_INT, /* booleans and temporal values too */
    KL_CELL_REAL,
    KL_CELL_DECIMAL, /* at the scale of the type */
    KL_CELL_BYTES,
};
/* Short bytes stand in the cell, with zeros behind them. Of longer ones it has the first four, and where all are.
 * DuckDB's strings have the same layout. */
union kl_bytes_cell {
    struct {
        uint32_t len;
        char inlined[KL_CELL_INLINE];
    };
    struct {
        uint64_t head; /* the length and the first four bytes */
        const char *ptr;
    };
};
/* The values of one column. The cell of a NULL is zero. */
struct kl_column_vector {
    struct kl_type type;
    enum kl_cell_form form;
    bool *nulls; /* NULL: it has none */
    union {
        void *cells;
        int64_t *ints;
        double *reals;
        __int128 *decimals;
        union kl_bytes_cell *bytes;
    };
};

struct kl_row_batch {
    /* Where its rows are in the vectors, in the order of the scan. There may be none. The reader may strike some out.
     * Other cells are no rows of the scan, and nobody may look at them. */
    uint16_t rows[KL_BATCH_ROWS];
    size_t n;
    /* The vector of a slot. It may have to be made first, which is worth it if most rows are read, or read again. */
    enum kl_rc (*vector)(struct kl_row_batch *b, size_t slot, const struct kl_column_vector **ret, struct kl_err *err);
    /* Fills row[from..to) of the row at a place, without vectors. */
    enum kl_rc (*fill)(
        struct kl_row_batch *b, size_t at, size_t from, size_t to, struct kl_val *row, struct kl_err *err);
};

enum kl_cell_form kl_cell_form_of(uint8_t type);
static inline size_t kl_cell_size(enum kl_cell_form form) { return form <= KL_CELL_REAL ? 8 : 16; }
/* A cell that holds these bytes, or borrows them. */
union kl_bytes_cell kl_bytes_cell(struct kl_slice s);
static inline struct kl_slice kl_cell_slice(const union kl_bytes_cell *c) {
    return kl_slice(c->len <= KL_CELL_INLINE ? c->inlined : c->ptr, c->len);
}
/* Writes a value that is not NULL; the cell may borrow what the value does. False: it is no value of the type. */
bool kl_column_vector_set(struct kl_column_vector *v, size_t at, const struct kl_val *val);

/* Borrows from the vector. */
static inline void kl_column_vector_get(const struct kl_column_vector *v, size_t at, struct kl_val *ret) {
    *ret = (struct kl_val){.type = v->type.id};
    if (v->nulls != NULL && v->nulls[at]) {
        ret->null = true;
    } else if (v->type.id == KL_T_BOOLEAN) {
        ret->b = v->ints[at] != 0;
    } else if (v->form == KL_CELL_INT) {
        ret->i = v->ints[at];
    } else if (v->form == KL_CELL_REAL) {
        ret->d = v->reals[at];
    } else if (v->form == KL_CELL_DECIMAL) {
        *ret = kl_val_decimal(v->decimals[at], v->type.scale);
    } else {
        *ret = kl_val_str(v->type.id, kl_cell_slice(&v->bytes[at]));
    }
}

#endif
