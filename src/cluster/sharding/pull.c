/* Reads all keys that have one placement, a page at a time. The position is a part of each request, so the group that
 * serves the pages holds no snapshot or other state between them. */
#include "cluster/sharding/internal.h"
#include "kv/key.h"
#include "storage/writer/handover.h"

#define KEYS_MAX 100000 /* keys that one page examines, including those with another placement */
/* The target of a move commits each page on its writer thread, for which its other users wait meanwhile. */
#define SHARD_PAGE_BYTES ((size_t)128 << 10)

/* Returns the next key that may have the placement, given a key that does not, or an empty slice to step instead. */
static struct kl_slice skip_to(const struct kl__pull *pull, struct kl_slice key, struct kl_key *out) {
    const struct kl_slice prefix = kl__placement_prefix(pull->cf, key);
    if (prefix.len == 0) {
        return KL_SLICE_NONE;
    }
    out->len = 0;
    kl_key_append(out, prefix);
    return kl_key_next_prefix(out) ? kl_key_view(out) : KL_SLICE_NONE;
}

enum kl_rc kl__pull_read(
    struct kl_engine *e, struct kl_snapshot *snap, struct kl__pull *pull, struct kl_batch *out, struct kl_err *err) {
    const size_t page_bytes = pull->placement.kind == KL_PLACED_SHARD ? SHARD_PAGE_BYTES : KL__SHARDING_PAGE_BYTES;
    size_t bytes = 0, n_keys = 0;
    for (; pull->cf < KL_CF_COUNT; pull->cf++, pull->from.len = 0) {
        const struct kl_iter_options options = {.cf = pull->cf, .snap = snap, .reads_once = true};
        struct kl_iter *it = kl_iter_new(e->options.store, &options);
        for (kl_iter_seek(it, kl_key_view(&pull->from)); kl_iter_valid(it); n_keys++) {
            const struct kl_slice key = kl_iter_key(it);

            /* The next page starts at this key, so a page can end only at a key that fits into the position. */
            bool is_full = bytes >= page_bytes || n_keys >= KEYS_MAX;
            if (is_full && key.len <= sizeof(pull->from.data)) {
                pull->from.len = 0;
                kl_key_append(&pull->from, key);
                return kl_iter_end(it, KL_OK, err);
            }

            /* Keys of other placements are skipped a prefix at a time, so that a pull does not scan the rows of other
             * shards. */
            const struct kl_placement p = kl_placement(pull->cf, key);
            struct kl_key next;
            if (p.kind == pull->placement.kind && p.shard == pull->placement.shard) {
                kl_batch_put(out, pull->cf, key, kl_iter_value(it));
                bytes += key.len + kl_iter_value(it).len;
            } else if (skip_to(pull, key, &next).len > 0) {
                kl_iter_seek(it, kl_key_view(&next));
                continue;
            }
            kl_iter_next(it);
        }
        KL_TRY(kl_iter_end(it, KL_OK, err));
    }
    return KL_OK;
}

void kl__pull_encode(const struct kl__pull *pull, struct kl_buf *out) {
    kl_buf_le16(out, pull->placement.shard);
    kl_buf_u8(out, pull->cf);
    kl_buf_lstr(out, kl_key_view(&pull->from));
}

enum kl_rc kl__pull_decode(struct kl_reader *r, struct kl__pull *ret, struct kl_err *err) {
    uint16_t shard = kl_read_le16(r);
    uint8_t cf = kl_read_u8(r);
    const struct kl_slice from = kl_read_lstr(r);
    r->failed |= cf > KL_CF_COUNT || from.len > sizeof(ret->from.data);
    KL_TRY(kl__check_read(r, err));
    *ret = (struct kl__pull){.placement = {shard == 0 ? KL_PLACED_GLOBAL : KL_PLACED_SHARD, shard}, .cf = cf};
    kl_key_append(&ret->from, from);
    return KL_OK;
}
