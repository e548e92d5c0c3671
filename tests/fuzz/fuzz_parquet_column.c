/* Fuzzes the Parquet column decoder with an uncompressed page of any column type. Decoding must be memory-safe, and
 * every value of an accepted page must be printable.
 *
 * Input: u8 type | u8 number of rows minus 1 | page. */
#include "parquet/internal.h"

#include <stdlib.h>
#include <zstd.h>

static const struct kl_type types[] = {{.id = KL_T_BOOLEAN}, {.id = KL_T_INT}, {.id = KL_T_BIGINT}, {.id = KL_T_FLOAT},
    {.id = KL_T_DOUBLE}, {.id = KL_T_TEXT}, {.id = KL_T_UUID}, {.id = KL_T_DECIMAL, .precision = 38, .scale = 2},
    {.id = KL_T_EMBEDDING, .dim = 3}};
static const uint8_t encodings[] = {0, 5, 5, 9, 9, 6, 0, 0, 9};

static void put_number(struct kl_buf *b, uint64_t n) {
    kl_buf_u8(b, 0x15); /* Thrift field header: the next field ID, with type I32 */
    kl_buf_varint(b, n << 1);
}

static void put_page(struct kl_buf *b, struct kl_slice page, size_t n_levels, unsigned encoding) {
    size_t capacity = ZSTD_compressBound(page.len);
    kl_autofree char *compressed = kl_xmalloc(capacity);
    size_t len = ZSTD_compress(compressed, capacity, page.ptr, page.len, 1);
    put_number(b, 0);
    put_number(b, page.len);
    put_number(b, len);
    kl_buf_u8(b, 0x2c); /* Thrift field header: the field ID increases by 2, with type struct */
    put_number(b, n_levels);
    put_number(b, encoding);
    kl_buf_u8(b, 0);
    kl_buf_u8(b, 0);
    kl_buf_append(b, compressed, len);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    if (size < 2) {
        return 0;
    }
    size_t pick = data[0] % KL_LEN(types), rows = (size_t)data[1] + 1;
    struct kl_type t = types[pick];
    struct kl_buf pages = {0}, text = {0};
    struct kl_arena arena = {0};
    kl_autofree struct kl_val *vals = kl_xmalloc(rows * sizeof(*vals));
    put_page(&pages, kl_slice(data + 2, size - 2), rows * (t.dim ? t.dim : 1), encodings[pick]);
    struct kl_parquet__column c = {.type = t, .n_rows = rows, .vals = vals};
    if (kl_parquet__read_column(&c, kl_buf_view(&pages), &arena)) {
        for (size_t i = 0; i < rows; i++) {
            KL_ASSERT(vals[i].type == t.id);
            if (!vals[i].null) {
                kl_buf_clear(&text);
                kl_val_to_text(&vals[i], &text);
            }
        }
    }
    kl_buf_deinit(&text);
    kl_buf_deinit(&pages);
    kl_arena_deinit(&arena);
    return 0;
}
