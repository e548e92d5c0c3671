/* Fuzzes the decoders of row history. The whole input is decoded both as a change record and as a history entry, and
 * each decoded value must be unchanged by a round trip. */
#include "storage/history/format.h"

#include <stdlib.h>

#define SEQ ((int64_t)1 << 40)

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Decodes a change record, and checks that it is stable under encoding and decoding. */
static void check_record(struct kl_slice bytes) {
    struct kl_buf once = {0}, twice = {0};
    struct kl__change_record c;
    struct kl_arena arena;
    struct kl_err err;
    kl_arena_init(&arena, 0);
    if (kl__record_decode(bytes, SEQ, &arena, &c, &err) == KL_OK) {
        kl__record_encode(&c, &once);
        KL_ASSERT(kl__record_decode(kl_buf_view(&once), SEQ, &arena, &c, &err) == KL_OK);
        kl__record_encode(&c, &twice);
        KL_ASSERT(kl_slice_eq(kl_buf_view(&once), kl_buf_view(&twice)));
    }
    kl_arena_deinit(&arena);
    kl_buf_deinit(&once);
    kl_buf_deinit(&twice);
}

/* Decodes a history entry, and checks that its old and new rows survive encoding and decoding. */
static void check_entry(struct kl_slice bytes) {
    struct kl_buf buffer = {0}, buffer_again = {0}, value = {0};
    struct kl__history_entry x, again;
    struct kl_slice after, after_again;
    struct kl_row_head head;
    struct kl_err err;
    if (kl__entry_decode(bytes, SEQ, &x, &err) == KL_OK && kl__entry_after(&x, &buffer, &after, &err) == KL_OK &&
        !x.is_erased && (after.len == 0 || kl_row_head(after, SEQ, &head) == KL_OK)) {
        kl__entry_encode(x.before, x.before_seq, after, SEQ, &value);
        if (x.before_seq == 0 && x.origin_seq != SEQ) {
            kl__entry_add_origin(after, SEQ, &value);
        }
        KL_ASSERT(kl__entry_decode(kl_buf_view(&value), SEQ, &again, &err) == KL_OK);
        KL_ASSERT(kl__entry_after(&again, &buffer_again, &after_again, &err) == KL_OK);
        KL_ASSERT(kl_slice_eq(x.before, again.before) && kl_slice_eq(after, after_again));
    }
    kl_buf_deinit(&buffer);
    kl_buf_deinit(&buffer_again);
    kl_buf_deinit(&value);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    /* allocated with the exact size, so that a sanitizer detects reads past the end */
    char *copy = malloc(size + !size);
    memcpy(copy, data, size);
    check_record(kl_slice(copy, size));
    check_entry(kl_slice(copy, size));
    free(copy);
    return 0;
}
