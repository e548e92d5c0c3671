/* The module descriptor of durable streams and documents. */
#include "storage/writer/module.h"
#include "file_column/file_column.h"
#include "modules/durable/internal.h"
#include "modules/state.h"
#include "os/zip_stream.h"

#include <stdio.h>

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
    add_changed(r, kl__document_hash(r->entry->id, kl_file_column_key_last(op->key)));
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

static enum kl__verified verify_record(const struct kl_op *record, struct kl_arena *scratch) {
    struct kl_durable_stream stream;
    if (!kl__durable_is_stream_key(record->key)) {
        return KL__RECORD_VALID;
    }
    bool is_valid = kl__durable_decode(record->value, &stream);
    return is_valid ? KL__RECORD_COUNTED : KL__RECORD_CORRUPT;
}

struct stream_export {
    struct kl__user_export *to;
    struct kl__durable_scope in;
    uint64_t streams;
};

static enum kl_rc write_piece(void *ctx, struct kl_slice bytes, struct kl_err *err) {
    const struct kl__user_export *to = ctx;
    return *to->stop ? kl_deadline_fail(KL_E_CANCELLED, err) : kl_zip_write(to->zip, bytes, err);
}

/* Adds an unexpired durable stream to the zip file. A stream's path is not safe as a file name, so the entry is
 * numbered and the manifest records the path. */
static enum kl_rc add_stream(void *ctx, const char *path, const struct kl_durable_stream *s, struct kl_err *err) {
    struct stream_export *x = ctx;
    char name[48];
    if (kl__durable_has_ended(s, kl_clock_wall_us())) {
        return KL_OK;
    }

    const char *extension = "bin";
    if (kl_durable_is_json(s->content_type)) {
        extension = "json";
    } else if (kl_durable_is_text(s->content_type)) {
        extension = "txt";
    }
    snprintf(name, sizeof(name), "streams/%llu.%s", (unsigned long long)++x->streams, extension);
    kl_buf_printf(&x->to->manifest, "%s\n{\"file\":\"%s\",\"path\":", x->streams == 1 ? ",\"streams\":[" : ",", name);
    kl_json_str(&x->to->manifest, kl_slice_str(path));
    kl_buf_puts(&x->to->manifest, ",\"content_type\":");
    kl_json_str(&x->to->manifest, kl_slice_str(s->content_type));
    kl_buf_printf(&x->to->manifest, ",\"closed\":%s}", s->closed ? "true" : "false");

    KL_TRY(kl_zip_begin(x->to->zip, name, true, err));
    KL_TRY(kl__durable_content(&x->in, s, write_piece, x->to, err));
    return kl_zip_end(x->to->zip, err);
}

static enum kl_rc export_streams(struct kl__user_export *to, struct kl_err *err) {
    struct stream_export x = {.to = to, .in = kl__durable_scope(to->engine, to->user)};
    x.in.snap = to->snap;
    KL_TRY(kl__durable_each(&x.in, add_stream, &x, err));
    kl_buf_puts(&to->manifest, x.streams > 0 ? "\n]" : "");
    return KL_OK;
}

const struct kl__module kl__durable_module = {
    .name = "durable",
    .records =
        {
            {.id = KL_STREAMS_ID,
                .apply = apply_stream,
                .backup = KL__WITH_USERS,
                .restore = restore_record,
                .verify = verify_record,
                .counted_as = "durable stream(s)",
                .export_user = export_streams},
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
