/* Batches of up to 1024 rows in columnar form. A scan (struct kl_source) provides them to readers for which a call per
 * row would take most of the time. */
#ifndef KL_TYPES_ROW_BATCH_H
#define KL_TYPES_ROW_BATCH_H

#include "types/rows.h"

#define KL_BATCH_ROWS 1024
#define KL_CELL_INLINE 12

enum kl_cell_form {
    KL_CELL_INT, /* integers, booleans, and date and time values */
    KL_CELL_REAL,
    KL_CELL_DECIMAL, /* an unscaled integer; the column's type gives the scale */
    KL_CELL_BYTES,
    KL_CELL_VALUE, /* an interval, or a decimal with its own scale */
};
/* A string cell with the same layout as DuckDB's strings. Up to 12 bytes are stored inline and padded with zeros. For a
 * longer string, the cell holds the first four bytes and a pointer to the whole string. */
union kl_bytes_cell {
    struct {
        uint32_t len;
        char inlined[KL_CELL_INLINE];
    };
    struct {
        uint64_t head; /* overlays `len` and the first four bytes of the string */
        const char *ptr;
    };
};
/* The values of one column in a batch. The cell of a NULL value is zeroed. */
struct kl_column_vector {
    struct kl_type type;
    enum kl_cell_form form;
    bool *nulls; /* one flag per cell, or NULL if the column has no NULL values */
    union {
        void *cells;
        int64_t *ints;
        double *reals;
        __int128 *decimals;
        union kl_bytes_cell *bytes;
        struct kl_val *values;
    };
};

struct kl_row_batch {
    /* The selection vector: positions of the batch's rows in the column vectors, in scan order. It may be empty, and
     * the reader may remove entries. Cells at other positions are not part of the scan and must not be read. */
    uint16_t rows[KL_BATCH_ROWS];
    size_t n;
    /* Returns the column vector for a slot (a position in the scan's column list). The vector may have to be built
     * first, which pays off if most rows are read, or are read repeatedly. */
    enum kl_rc (*vector)(struct kl_row_batch *b, size_t slot, const struct kl_column_vector **ret, struct kl_err *err);
    /* Decodes the slots [from, to) of the row at position `at` into `row`, without building vectors. */
    enum kl_rc (*fill)(
        struct kl_row_batch *b, size_t at, size_t from, size_t to, struct kl_val *row, struct kl_err *err);
};

/* Returns the form in which vectors store values of a column type. */
enum kl_cell_form kl_cell_form_of(struct kl_type type);
/* Returns the size of one cell in bytes. */
static inline size_t kl_cell_size(enum kl_cell_form form) {
    if (form == KL_CELL_VALUE) {
        return sizeof(struct kl_val);
    }
    return form <= KL_CELL_REAL ? 8 : 16;
}
/* Returns a cell for a string. A short string is copied, and a longer one is borrowed. */
union kl_bytes_cell kl_bytes_cell(struct kl_slice s);
/* Returns the bytes of a string cell. The result may point into the cell. */
static inline struct kl_slice kl_cell_slice(const union kl_bytes_cell *c) {
    return kl_slice(c->len <= KL_CELL_INLINE ? c->inlined : c->ptr, c->len);
}
/* Stores a non-NULL value at position `at`. The cell may borrow the value's bytes. Returns false if the value is not
 * valid for the vector's type. */
bool kl_column_vector_set(struct kl_column_vector *v, size_t at, const struct kl_val *val);

/* Reads the value at position `at`. The result borrows from the vector. */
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
    } else if (v->form == KL_CELL_VALUE) {
        *ret = v->values[at];
    } else {
        *ret = kl_val_str(v->type.id, kl_cell_slice(&v->bytes[at]));
    }
}

#endif
