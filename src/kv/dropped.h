/* The bitmap with which a tombstone lists the values that it has dropped (format 29). The bytes of kl_row_encode are
 * then followed by the byte 1 and the bitmap, which has the layout of the null bitmap. It lists all dropped values,
 * which may be none. row.c implements the functions, which any thread may call. */
#ifndef KL_KV_DROPPED_H
#define KL_KV_DROPPED_H

#include "kv/kv.h"

/* Returns the size of the bitmap of a row with `n_cols` columns. */
static inline size_t kl_row_bitmap_bytes(size_t n_cols) { return (n_cols + 7) / 8; }
/* Builds the bitmap in `buf` for the values of a row, in which kl_val_is_dropped identifies the dropped ones. */
struct kl_slice kl_row_dropped_bitmap(const struct kl_val *vals, size_t n_cols, char buf[KL_ROW_MAX_COLS / 8]);
/* Appends a bitmap to the tombstone with which `out` ends. */
void kl_row_put_dropped(struct kl_slice bitmap, struct kl_buf *out);
/* Returns true if the row has the bitmap, and then sets *ret to the bit of the column at a position in its layout. */
bool kl_row_get_dropped(const struct kl_row_view *v, unsigned index, bool *ret);

#endif
