/* Computes a hash of all committed data in a store. It is a 128-bit XXH3 over the column families in order, with this
 * input for every key:
 *
 *     family u8 | key length u32 | value length u32 | key | value
 *
 * Records that track log progress are excluded, because they differ between servers that have the same data. */
#include "commit/commit.h"

#include <xxhash.h>

#define CHECK_INTERVAL_BYTES ((size_t)1 << 20) /* bytes hashed between checks for timeout and cancellation */

bool kl_record_is_local(struct kl_slice key) {
    return key.len > 0 && (key.ptr[0] == KL_META_SHARD || key.ptr[0] == KL_META_APPLIED);
}

/* Adds all keys and values of one column family to the hash, except for records that are local to this server. */
static enum kl_rc hash_family(
    XXH3_state_t *h, struct kl_iter *it, enum kl_cf cf, const struct kl_deadline *until, struct kl_err *err) {
    size_t bytes = 0;
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_slice key = kl_iter_key(it), value = kl_iter_value(it);
        char head_bytes[16];
        struct kl_buf head = kl_buf_on(head_bytes, sizeof head_bytes);
        if (cf == KL_CF_META && kl_record_is_local(key)) {
            continue;
        }
        kl_buf_u8(&head, (uint8_t)cf);
        kl_buf_le32(&head, (uint32_t)key.len);
        kl_buf_le32(&head, (uint32_t)value.len);
        XXH3_128bits_update(h, head.data, head.len);
        XXH3_128bits_update(h, key.ptr, key.len);
        XXH3_128bits_update(h, value.ptr, value.len);
        bytes += key.len + value.len;
        if (bytes >= CHECK_INTERVAL_BYTES) {
            bytes = 0;
            KL_TRY(kl_deadline_check(until, err));
        }
    }
    return KL_OK;
}

enum kl_rc kl_commit_digest(struct kl_kv *s, struct kl_snapshot *snap, const struct kl_deadline *until,
    struct kl_buf *out, struct kl_err *err) {
    XXH3_state_t *h = XXH3_createState();
    XXH128_canonical_t digest;
    enum kl_rc rc = KL_OK;
    KL_MUST(h != NULL && XXH3_128bits_reset(h) == XXH_OK);
    for (enum kl_cf cf = 0; rc == KL_OK && cf < KL_CF_COUNT; cf++) {
        struct kl_iter *it = kl_iter_new(s, &(struct kl_iter_options){.cf = cf, .snap = snap});
        rc = kl_iter_end(it, hash_family(h, it, cf, until, err), err);
    }
    XXH128_canonicalFromHash(&digest, XXH3_128bits_digest(h));
    XXH3_freeState(h);
    if (rc == KL_OK) {
        kl_hex_encode(out, kl_slice(&digest, sizeof digest));
    }
    return rc;
}
