/* The module descriptor of durable streams and documents. */
#include "file/file.h"
#include "modules/durable/internal.h"
#include "modules/state.h"
#include "storage/shard/module.h"

extern const struct kl__due_task kl__streams_task;

static void init(struct kl_engine *e) { e->modules->durable = kl__durable_new(); }

static void deinit(struct kl_engine *e) { kl__durable_free(e->modules->durable); }

/* Records a changed stream, so that its readers are woken after the commit. */
static void add_changed(struct kl__replicated *r, uint64_t hash) {
    kl_map_put(r->pending, kl_slice(&hash, sizeof(hash)), (void *)(uintptr_t)hash);
}

static enum kl_rc apply_stream(struct kl__replicated *r, const struct kl_op *op, struct kl_err *err) {
    if (kl__durable_is_stream_key(op->key)) {
        add_changed(r, kl__durable_hash(r->entry->scope.user, kl_slice_from(op->key, 1)));
    }
    return KL_OK;
}

static enum kl_rc apply_document(struct kl__replicated *r, const struct kl_op *op, struct kl_err *err) {
    add_changed(r, kl__document_hash(r->entry->id, kl_file_key_last(op->key)));
    return KL_OK;
}

static enum kl_rc wake_readers(struct kl_engine *e, const struct kl_map *pending, struct kl_err *err) {
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(pending, &it)) != NULL;) {
        kl__durable_wake(e, (uintptr_t)en->value);
    }
    return KL_OK;
}

static enum kl_rc delete_streams(const struct kl__restored_user *to, struct kl_err *err) {
    struct kl__durable_scope in = kl__durable_scope(to->writer->engine, to->user);
    in.batch = to->shard->batch;
    return kl__durable_erase_all(&in, err);
}

static enum kl_rc restore_record(const struct kl__restored_user *to, const struct kl_op *record, struct kl_err *err) {
    struct kl__durable_scope in = kl__durable_scope(to->writer->engine, to->user);
    in.batch = to->shard->batch;
    return kl__durable_restore(&in, record, to->token, err);
}

const struct kl__module kl__durable_module = {
    .name = "durable",
    .records =
        {
            {.id = KL_STREAMS_ID, .apply = apply_stream, .backup = KL__WITH_USERS, .restore = restore_record},
            {.id = KL__DOCUMENTS_ID, .apply = apply_document},
        },
    .due = {[KL__DUE_STREAMS] = &kl__streams_task},
    .services = {&kl__durable_notifications},
    .init = init,
    .deinit = deinit,
    .applied = wake_readers,
    .quota_bytes = kl__durable_bytes,
    .begin_restore = delete_streams,
    .check = kl__durable_check,
    .release_shard = kl__durable_release_shard,
};
