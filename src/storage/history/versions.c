#include "storage/history/versions.h"

#include "storage/history/format.h"

static enum kl_rc copy_row(struct kl_slice row, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err) {
    *ret = kl_arena_dup(arena, row);
    return ret->ptr != NULL ? KL_OK : kl_fail_memory(err);
}

enum kl_rc kl__stored_version(
    const struct kl__partition *p, int64_t seq, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err) {
    kl_auto_pinned hot = {0};
    struct kl_key key;
    kl_key_row(&key, &p->scope, p->table->id, seq);
    enum kl_rc rc = kl_kv_get(p->engine->options.store, p->snap, KL_CF_ROW, kl_key_view(&key), &hot, err);
    if (rc != KL_E_NOT_FOUND) {
        KL_TRY(rc);
        return copy_row(hot.value, arena, ret, err);
    }

    struct kl_block *block;
    struct kl_slice row;
    KL_TRY(kl__cold_row(p, seq, &block, &row, err));
    rc = copy_row(row, arena, ret, err);
    kl_block_release(block);
    return rc;
}

enum kl_rc kl__entry_version(const struct kl__partition *p, int64_t entry_seq, int64_t seq, struct kl_arena *arena,
    struct kl_slice *ret, struct kl_err *err) {
    kl_auto_pinned stored = {0};
    struct kl__history_entry entry;
    struct kl_key key;
    kl__entry_key(&key, &p->scope, p->table->id, entry_seq);
    KL_TRY(kl_kv_get(p->engine->options.store, p->snap, KL_CF_DEAD, kl_key_view(&key), &stored, err));
    KL_TRY(kl__entry_decode(stored.value, entry_seq, &entry, err));

    kl_auto_buf after = {0};
    struct kl_slice row = entry.before;
    if (seq == entry_seq) {
        KL_TRY(kl__entry_after(&entry, &after, &row, err));
    }
    return copy_row(row, arena, ret, err);
}
