/* Fuzzes the decoder of segment records. An accepted record must be unchanged by another round of encoding and
 * decoding.
 *
 * Input: i64 little-endian last _seq | record. */
#include "parquet/parquet.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct kl_reader r;
    struct kl_arena arena = {0};
    struct kl_segment s, again;
    struct kl_buf first = {0}, second = {0};
    kl_reader_init(&r, kl_slice(data, size));
    int64_t last_seq = (int64_t)kl_read_le64(&r);
    struct kl_slice record = kl_slice(r.ptr, (size_t)(r.end - r.ptr));
    if (!r.failed && kl_segment_decode(record, last_seq, &arena, &s) == KL_OK) {
        kl_segment_encode(&s, &first);
        KL_ASSERT(first.len <= record.len); /* the input may encode a number with more bytes than necessary */
        KL_ASSERT(kl_segment_decode(kl_buf_view(&first), last_seq, &arena, &again) == KL_OK);
        kl_segment_encode(&again, &second);
        KL_ASSERT(kl_slice_eq(kl_buf_view(&first), kl_buf_view(&second)));
    }
    kl_buf_deinit(&first);
    kl_buf_deinit(&second);
    kl_arena_deinit(&arena);
    return 0;
}
