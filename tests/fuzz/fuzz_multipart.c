/* Fuzzes the multipart parser with the boundary "XX". The output must not depend on how the input is split into pieces.
 *
 * Input: u8 piece size (0 means a single piece) | body. */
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

/* Feeds one piece to the parser and returns false on error. Works on a heap copy, so that a read past its end is
 * detected. */
static bool feed(struct kl_multipart *m, struct kl_slice piece, struct kl_err *err) {
    char *copy = malloc(piece.len);
    memcpy(copy, piece.ptr, piece.len);
    bool ok = kl_multipart_feed(m, kl_slice(copy, piece.len), err) == KL_OK;
    free(copy);
    return ok;
}

static bool parse_body(struct kl_slice body, size_t step, struct kl_buf *out) {
    static const struct kl_multipart_ops ops = {on_part, on_data, on_end};
    struct kl_multipart m;
    struct kl_err err;
    bool ok = kl_multipart_init(&m, KL_S("XX"), &ops, out, &err) == KL_OK;
    while (ok && body.len > 0) {
        size_t n = KL_MIN(step, body.len);
        ok = feed(&m, kl_slice(body.ptr, n), &err);
        body = kl_slice_from(body, n);
    }
    ok = ok && kl_multipart_end(&m, &err) == KL_OK;
    kl_multipart_deinit(&m);
    return ok;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct kl_buf whole = {0}, pieces = {0};
    if (size < 1) {
        return 0;
    }
    const struct kl_slice body = kl_slice(data + 1, size - 1);
    bool ok = parse_body(body, SIZE_MAX, &whole);
    bool again = parse_body(body, data[0] > 0 ? data[0] : SIZE_MAX, &pieces);
    KL_ASSERT(ok == again);
    KL_ASSERT(!ok || kl_slice_eq(kl_buf_view(&whole), kl_buf_view(&pieces)));
    kl_buf_deinit(&whole);
    kl_buf_deinit(&pieces);
    return 0;
}
