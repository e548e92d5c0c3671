/* Fuzzes the multipart parser with the boundary "XX", with and without chunked transfer encoding. The output must not
 * depend on how the input is split into pieces.
 *
 * Input: u8 piece size (0 means a single piece) | u8 chunked encoding if odd | body. */
#include "net/parts/parts.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static enum kl_rc on_part(void *ctx, const struct kl_multipart_head *h, struct kl_err *err) {
    kl_buf_lstr(ctx, h->name);
    kl_buf_lstr(ctx, h->filename);
    kl_buf_lstr(ctx, h->type);
    kl_buf_u8(ctx, h->file);
    return KL_OK;
}
static enum kl_rc on_data(void *ctx, struct kl_slice bytes, struct kl_err *err) {
    kl_buf_slice(ctx, bytes);
    return KL_OK;
}
static enum kl_rc on_end(void *ctx, struct kl_err *err) {
    kl_buf_u8(ctx, 0);
    return KL_OK;
}

/* Feeds one piece to the parser and returns false on error. Works on a heap copy, because chunked encoding is decoded
 * in place. */
static bool feed(struct kl_multipart *m, struct kl_chunked *chunks, struct kl_slice piece, struct kl_err *err) {
    char *copy = malloc(piece.len + 1);
    size_t taken = piece.len, len = piece.len;
    memcpy(copy, piece.ptr, piece.len);
    bool ok = chunks == NULL || kl_chunked_decode(chunks, copy, piece.len, &taken, &len);
    KL_ASSERT(!ok || (taken <= piece.len && len <= taken));
    ok = ok && kl_multipart_feed(m, kl_slice(copy, len), err) == KL_OK;
    free(copy);
    return ok;
}

static bool parse_body(struct kl_slice body, size_t step, bool chunked, struct kl_buf *out) {
    static const struct kl_multipart_ops ops = {on_part, on_data, on_end};
    struct kl_chunked chunks = {0};
    struct kl_multipart m;
    struct kl_err err;
    bool ok = kl_multipart_init(&m, KL_S("XX"), &ops, out, &err) == KL_OK;
    while (ok && body.len > 0) {
        size_t n = KL_MIN(step, body.len);
        ok = feed(&m, chunked ? &chunks : NULL, kl_slice(body.ptr, n), &err);
        body = kl_slice_from(body, n);
    }
    ok = ok && kl_multipart_end(&m, &err) == KL_OK;
    kl_multipart_deinit(&m);
    return ok;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct kl_buf whole = {0}, pieces = {0};
    if (size < 2) {
        return 0;
    }
    const struct kl_slice body = kl_slice(data + 2, size - 2);
    bool ok = parse_body(body, SIZE_MAX, data[1] & 1, &whole);
    bool again = parse_body(body, data[0] > 0 ? data[0] : SIZE_MAX, data[1] & 1, &pieces);
    /* With chunked encoding, the whole and the split input need not both succeed, because an invalid chunk after the
     * final boundary is detected only if the parser reads that far. */
    KL_ASSERT((data[1] & 1) || ok == again);
    KL_ASSERT(!ok || !again || kl_slice_eq(kl_buf_view(&whole), kl_buf_view(&pieces)));
    kl_buf_deinit(&whole);
    kl_buf_deinit(&pieces);
    return 0;
}
