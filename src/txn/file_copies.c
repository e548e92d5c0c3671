#include "txn/file_copies.h"

#include "storage/files/garbage.h"
#include "storage/files/pinned_paths.h"
#include "storage/writer/erased.h"
#include "storage/writer/timers.h"
#include "txn/internal.h"

#define COPIES_MAX 10000 /* limits the work of a commit on the writer thread */

static struct kl__workspace *workspace_of(struct kl__writer *w) {
    KL_ASSERT(w->kind == KL__PRIVATE);
    return KL_CONTAINER_OF(w, struct kl__workspace, writer);
}

struct kl__file_copy *kl__file_copies_find(struct kl__writer *w, struct kl_slice key) {
    return kl_map_get(&workspace_of(w)->file_copies, key);
}

uint64_t kl__file_copies_bytes(struct kl__writer *w, struct kl_slice user) {
    return user.len > 0 ? (uintptr_t)kl_map_get(&workspace_of(w)->copied_bytes, user) : 0;
}

enum kl_rc kl__file_copies_add(struct kl__writer *w, struct kl_slice key, struct kl__file_copy *c, struct kl_err *err) {
    struct kl__workspace *ws = workspace_of(w);
    if (ws->file_copies.count >= COPIES_MAX) {
        kl_fail(err, KL_E_TOO_LARGE, "a transaction can copy at most %d files between tables", COPIES_MAX);
        kl_err_hint(err, "Copy the rows in several transactions.");
        return KL_E_TOO_LARGE;
    }

    const struct kl__file_copy *replaced = kl_map_get(&ws->file_copies, key);
    if (replaced != NULL) {
        kl__archive_set_pinned(w->engine, replaced->file.path, false);
    }
    kl_map_put(&ws->file_copies, key, c);
    kl__archive_set_pinned(w->engine, c->file.path, true);
    if (c->user.len > 0 && c->file.size > 0) {
        kl_map_put(&ws->copied_bytes, c->user, (void *)(uintptr_t)(kl__file_copies_bytes(w, c->user) + c->file.size));
    }
    return KL_OK;
}

void kl__file_copies_discard(struct kl__workspace *ws, const struct kl_scope *scope, uint32_t table) {
    struct kl__shard *s = kl__writer_shard(&ws->writer, scope->shard);
    const struct kl_map_entry *entry;
    for (size_t at = 0; (entry = kl_map_next(&ws->file_copies, &at)) != NULL;) {
        const struct kl__file_copy *c = entry->value;
        if (c->table == table && kl_slice_eq(c->scope.user, scope->user)) {
            kl__garbage_put(&ws->writer, s, c->file.storage_id.ptr, c->file.path.ptr);
        }
    }
}

enum kl_rc kl__file_copies_commit(struct kl__workspace *ws, struct kl__writer *w, struct kl_err *err) {
    const struct kl_map_entry *entry;
    for (size_t at = 0; (entry = kl_map_next(&ws->file_copies, &at)) != NULL;) {
        const struct kl__file_copy *c = entry->value;
        struct kl_batch *own = kl__writer_shard(&ws->writer, c->scope.shard)->batch;
        if (kl_cat_table_by_id(ws->cat, c->table) == NULL ||
            !kl_batch_has(own, KL_CF_IDX, kl_slice(entry->key, entry->key_len))) {
            continue; /* dropped, or rolled back to a savepoint */
        }
        if (c->user.len > 0 && kl__is_erased_since(ws->engine, c->user, ws->begun_ns)) {
            return kl_fail(err, KL_E_NOT_FOUND, "user \"%.*s\" was dropped", KL_FMT(c->user));
        }

        struct kl__shard *s = kl__shard(ws->engine, c->scope.shard);
        KL_TRY(kl__files_check_limit(w, s, c->user, c->used_elsewhere, c->file.size, err));
        KL_TRY(kl__files_add_to_totals(s, &c->scope, c->table, &c->file, err));
        KL_TRY(kl__quota_count_copy(&ws->writer, &c->scope, c->table, &c->file, c->quotas, err));
    }
    return KL_OK;
}

void kl__file_copies_end(struct kl__workspace *ws) {
    const struct kl_map_entry *entry;
    for (size_t at = 0; (entry = kl_map_next(&ws->file_copies, &at)) != NULL;) {
        const struct kl__file_copy *c = entry->value;
        kl__archive_set_pinned(ws->engine, c->file.path, false);
    }
    if (ws->file_copies.count > 0 && !ws->engine->stopping) {
        kl__timer_run_now(ws->engine, kl__garbage_tick);
    }
    kl_map_deinit(&ws->file_copies);
    kl_map_deinit(&ws->copied_bytes);
}
