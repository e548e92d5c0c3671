/* Fuzzes the decoders of Raft log segments and member lists. Accepted input must encode to the same bytes. An accepted
 * member list must also be safe for libraft's decoder, which does not validate its input. */
#include "raft/core.h"
#include "raft/segment.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Decodes a member list and, if it is valid, passes it to libraft and encodes it again. */
static void read_members(struct kl_slice bytes) {
    struct kl__member members[KL__MAX_MEMBERS];
    struct raft_configuration list;
    struct kl_buf again = {0};
    size_t n;
    if (!kl__members_decode(bytes, members, &n)) {
        return;
    }
    /* allocated with the exact size, so that a sanitizer detects reads past the end */
    void *exact = kl_xmalloc(bytes.len);
    memcpy(exact, bytes.ptr, bytes.len);
    KL_ASSERT(raft_configuration_decode(&(struct raft_buffer){exact, bytes.len}, &list) == 0 && list.n == n);
    raft_configuration_close(&list);
    free(exact);
    kl__members_encode(members, n, &again);
    KL_ASSERT(kl_slice_starts_with(bytes, kl_slice(again.data, again.len - 7))); /* the last 7 bytes may be padding */
    kl_buf_deinit(&again);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct kl_slice left = kl_slice(data, size);
    struct kl__record r;
    struct kl_buf again = {0};
    read_members(left);
    for (size_t length; (length = kl__record_get(left, 1, &r)); left = kl_slice_from(left, length)) {
        kl_buf_clear(&again);
        kl__record_put(&again, &r, 1);
        KL_ASSERT(kl_slice_eq(kl_buf_view(&again), kl_slice(left.ptr, length)));
        read_members(r.bytes);
    }
    kl_buf_deinit(&again);
    return 0;
}
