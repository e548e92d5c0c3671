/* Fuzzes the decoders of durable stream records and offsets. Accepted input must be unchanged by a round trip. */
#include "modules/durable/internal.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    const struct kl_slice input = kl_slice(data, size);
    struct kl_durable_stream s, again;
    struct kl_durable_offset at;
    char text[KL_DURABLE_OFFSET_BYTES];
    if (kl_durable_offset_parse(input, &at)) {
        KL_ASSERT(kl_slice_eq_str(input, kl_durable_offset_text(at, text)));
    }
    if (kl__durable_decode(input, &s)) {
        struct kl_buf first = {0}, second = {0};
        kl__durable_encode(&s, &first);
        KL_ASSERT(kl__durable_decode(kl_buf_view(&first), &again));
        kl__durable_encode(&again, &second);
        KL_ASSERT(kl_slice_eq(kl_buf_view(&first), kl_buf_view(&second)));
        KL_ASSERT(kl__durable_has_ended(&s, INT64_MAX) == (s.deleted || kl__durable_end_us(&s) != 0));
        KL_ASSERT(!kl_durable_is_json(s.content_type) || kl_durable_is_text(s.content_type));
        kl_buf_deinit(&first);
        kl_buf_deinit(&second);
    }
    return 0;
}
