/* Fuzzes the decoders of standing query records. The input is decoded as a query definition, and as an entry: the
 * stored state of one result row or GROUP BY group, including the group's sums. An accepted entry must be unchanged by
 * a round trip.
 *
 * Input: length-prefixed key | record. */
#include "modules/standing/internal.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Checks that the stored state of a result row or group, including its sums, is stable under encoding and decoding. */
static void check_entry(const struct kl__standing_entry *x) {
    struct kl_buf once = {0}, twice = {0};
    struct kl__standing_entry again;
    struct kl_standing_sum sum;
    kl__standing_entry_encode(x, &once);
    KL_ASSERT(kl__standing_entry_decode(kl_buf_view(&once), &again));
    kl__standing_entry_encode(&again, &twice);
    KL_ASSERT(kl_slice_eq(kl_buf_view(&once), kl_buf_view(&twice)));
    if (kl__standing_sums_decode(x->values, &sum, 1)) {
        kl_buf_clear(&once);
        kl__standing_sums_encode(&sum, 1, &once);
        KL_ASSERT(kl_slice_eq(kl_buf_view(&once), x->values));
    }
    kl_buf_deinit(&once);
    kl_buf_deinit(&twice);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct kl__standing_definition d;
    struct kl__standing_entry entry;
    struct kl_reader r;
    /* allocated with the exact size, so that a sanitizer detects reads past the end */
    char *copy = malloc(size + !size);
    memcpy(copy, data, size);
    kl_reader_init(&r, kl_slice(copy, size));
    struct kl_slice key = kl_read_lstr(&r), record = kl_slice(r.ptr, r.failed ? 0 : (size_t)(r.end - r.ptr));
    if (kl__standing_definition_decode(key, record, &d, NULL) == KL_OK) {
        KL_ASSERT(d.name.len > 0 && d.name.len < key.len && d.user.len <= KL_USER_ID_MAX && d.text.len < record.len);
    }
    if (kl__standing_entry_decode(record, &entry)) {
        check_entry(&entry);
    }
    free(copy);
    return 0;
}
