/* Deletes file records, and marks their content as garbage unless it is shared. Runs on the shard's writer. See
 * file_column/file_column.h for the formats. */
#include "storage/files/garbage.h"
#include "storage/history/files.h"
#include "storage/quota/documents.h"
#include "storage/quota/file_records.h"
#include "storage/scan/tiers.h"

#define FILES_PER_COMMIT 500

static enum kl_rc read_record(struct kl__writer *w, struct kl__shard *s, const struct kl_scope *scope, uint32_t table,
    int64_t id, struct kl_file_column_record *ret, struct kl_err *err) {
    struct kl_key k;
    kl_file_column_key(&k, scope, table, id);
    KL_TRY(kl_batch_get(s->batch, KL_CF_IDX, kl_key_view(&k), &w->idx, err));
    struct kl_slice record = kl_arena_dup(&w->scratch, kl_buf_view(&w->idx));
    return record.ptr != NULL ? kl_file_column_decode(record, id, ret, err) : kl_fail_memory(err);
}

/* Sets *ret to whether another file has the same content stored at the same path. */
static enum kl_rc is_shared(struct kl__writer *w, struct kl__shard *s, const struct kl_scope *scope, uint32_t table,
    const struct kl_file_column_record *f, bool *ret, struct kl_err *err) {
    struct kl_key k;
    struct kl_file_column_record other;
    kl_file_column_key_content(&k, scope, table, f->sha256, -1);
    struct kl_iter *it = kl_batch_iter(s->batch, &(struct kl_iter_options){.cf = KL_CF_IDX, .prefix = kl_key_view(&k)});
    enum kl_rc rc = KL_OK;
    *ret = false;
    for (kl_iter_seek_first(it); rc == KL_OK && !*ret && kl_iter_valid(it); kl_iter_next(it)) {
        rc = read_record(w, s, scope, table, kl_file_column_key_last(kl_iter_key(it)), &other, err);
        *ret = rc == KL_OK && kl_slice_eq(other.path, f->path);
        rc = kl_ignore_missing(rc);
    }
    return kl_iter_end(it, rc, err);
}

enum kl_rc kl__file_is_referenced(
    struct kl__shard *s, const struct kl_scope *scope, uint32_t table, int64_t id, bool *ret, struct kl_err *err) {
    struct kl_key k;
    kl_file_column_key_uses(&k, scope, table, id);
    struct kl_iter *it = kl_batch_iter(s->batch, &(struct kl_iter_options){.cf = KL_CF_IDX, .prefix = kl_key_view(&k)});
    kl_iter_seek_first(it);
    *ret = kl_iter_valid(it);
    return kl_iter_end(it, KL_OK, err);
}

static char *text_of(struct kl__writer *w, struct kl_slice s) {
    return kl_arena_printf(&w->scratch, "%.*s", KL_FMT(s));
}

enum kl_rc kl__file_forget(struct kl__writer *w, struct kl__shard *s, const struct kl_scope *scope, uint32_t table,
    int64_t id, enum kl__file_deletion cause, struct kl_err *err) {
    struct kl_file_column_record f;
    struct kl_key k;
    bool shared;
    if (id >= KL_DOCUMENT_ID_MIN) {
        return kl__document_forget(&(struct kl__document){w, s, scope, table, id}, err);
    }
    enum kl_rc rc = read_record(w, s, scope, table, id, &f, err);
    if (rc != KL_OK || (cause == KL__FILE_ABORTED && !f.is_new)) {
        return kl_ignore_missing(rc);
    }
    kl_file_column_key_content(&k, scope, table, f.sha256, id);
    kl_batch_del(s->batch, KL_CF_IDX, kl_key_view(&k));
    kl_file_column_key_due(&k, scope, table, KL_FILE_COLUMN_DUE_AT_START, id);
    kl_batch_del(s->batch, KL_CF_IDX, kl_key_view(&k));
    kl_file_column_key(&k, scope, table, id);
    kl_batch_del(s->batch, KL_CF_IDX, kl_key_view(&k));
    kl__history_forget_file(s->batch, scope, table, id);
    KL_TRY(kl__files_count(s, scope, table, &f, -1, err));
    KL_TRY(is_shared(w, s, scope, table, &f, &shared, err));
    if (!shared) {
        char *storage = text_of(w, f.storage_id), *path = text_of(w, f.path);
        KL_TRY_ALLOC(storage != NULL && path != NULL, err);
        kl__garbage_put_replaced(w, s, storage, path, cause == KL__FILE_EXPIRED ? KL__GARBAGE_GRACE_S : 0);
    }
    return KL_OK;
}

/* ---- all files of a partition ---- */

struct forget {
    struct kl__awaited awaited;
    const struct kl_scope *scope;
    uint32_t table;
    const struct kl_map *users; /* the users being erased, or NULL */
    enum kl_rc (*apply)(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s); /* used by disown_below */
    size_t n;
    int64_t ids[FILES_PER_COMMIT];
};

static enum kl_rc apply_forget(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct forget *f = KL_CONTAINER_OF(c, struct forget, awaited.cmd);
    for (size_t i = 0; i < f->n; i++) {
        KL_TRY(kl__file_forget(w, s, f->scope, f->table, f->ids[i], KL__FILE_DELETED, &c->err));
    }
    return KL_OK;
}

enum kl_rc kl__files_forget_all(struct kl_engine *e, const struct kl_scope *scope, uint32_t table, struct kl_err *err) {
    struct forget f = {.scope = scope, .table = table};
    do {
        struct kl_key k;
        kl_file_column_key(&k, f.scope, f.table, -1);
        struct kl_iter *it =
            kl_iter_new(e->options.store, &(struct kl_iter_options){.cf = KL_CF_IDX, .prefix = kl_key_view(&k)});
        f.n = 0;
        for (kl_iter_seek_first(it); kl_iter_valid(it) && f.n < FILES_PER_COMMIT; kl_iter_next(it)) {
            f.ids[f.n++] = kl_file_column_key_last(kl_iter_key(it));
        }
        KL_TRY(kl_iter_end(it, KL_OK, err));
        if (f.n > 0) {
            kl__awaited_init(&f.awaited, e, scope->shard, apply_forget);
            KL_TRY(kl__awaited_end(&f.awaited, kl__cmd_post(&f.awaited.cmd), err));
        }
    } while (f.n > 0);
    return KL_OK;
}

/* ---- files of an erased user in a shared table ---- */

/* Deletes the file if no row references it. Otherwise, clears its uploader if that is an erased user. */
static enum kl_rc disown_file(
    const struct forget *x, struct kl__writer *w, struct kl__shard *s, int64_t id, struct kl_err *err) {
    struct kl_file_column_record f;
    struct kl_key k;
    kl_file_column_key_due(&k, x->scope, x->table, KL__FILE_DUE_ERASED, id);
    kl_batch_del(s->batch, KL_CF_IDX, kl_key_view(&k));
    if (id >= KL_DOCUMENT_ID_MIN) {
        return kl__document_forget_versions(&(struct kl__document){w, s, x->scope, x->table, id}, err);
    }
    bool is_referenced;
    KL_TRY(kl__file_is_referenced(s, x->scope, x->table, id, &is_referenced, err));
    if (!is_referenced) {
        return kl__file_forget(w, s, x->scope, x->table, id, KL__FILE_DELETED, err);
    }
    enum kl_rc rc = read_record(w, s, x->scope, x->table, id, &f, err);
    if (rc != KL_OK || kl_map_get(x->users, f.uploader) == NULL) {
        return kl_ignore_missing(rc);
    }
    KL_TRY(kl__files_count(s, x->scope, x->table, &f, -1, err));
    f.uploader = KL_SLICE_NONE;
    kl_buf_clear(&w->idx);
    kl_file_column_encode(&f, &w->idx);
    kl_file_column_key(&k, x->scope, x->table, id);
    kl_batch_put(s->batch, KL_CF_IDX, kl_key_view(&k), kl_buf_view(&w->idx));
    return kl__files_count(s, x->scope, x->table, &f, 1, err);
}

static enum kl_rc apply_disown(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct forget *x = KL_CONTAINER_OF(c, struct forget, awaited.cmd);
    for (size_t i = 0; i < x->n; i++) {
        KL_TRY(disown_file(x, w, s, x->ids[i], &c->err));
    }
    return KL_OK;
}

static enum kl_rc commit_disown(struct kl_engine *e, struct forget *x, struct kl_err *err) {
    kl__awaited_init(&x->awaited, e, x->scope->shard, x->apply);
    enum kl_rc rc = kl__awaited_end(&x->awaited, kl__cmd_post(&x->awaited.cmd), err);
    x->n = 0;
    return rc;
}

/* Runs x->apply for each file whose id ends a key with this prefix. If `records` is true, the
 * values are file records, and files of other uploaders are skipped. */
static enum kl_rc disown_below(
    struct kl_engine *e, struct forget *x, const struct kl_key *prefix, bool records, struct kl_err *err) {
    struct kl_iter *it =
        kl_iter_new(e->options.store, &(struct kl_iter_options){.cf = KL_CF_IDX, .prefix = kl_key_view(prefix)});
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_file_column_record f = {.id = kl_file_column_key_last(kl_iter_key(it))};
        rc = records ? kl_file_column_decode(kl_iter_value(it), f.id, &f, err) : KL_OK;
        if (rc == KL_OK && (!records || kl_map_get(x->users, f.uploader) != NULL)) {
            x->ids[x->n++] = f.id;
            rc = x->n == FILES_PER_COMMIT ? commit_disown(e, x, err) : KL_OK;
        }
    }
    KL_TRY(kl_iter_end(it, rc, err));
    return x->n > 0 ? commit_disown(e, x, err) : KL_OK;
}

enum kl_rc kl__files_disown(struct kl_engine *e, uint32_t table, const struct kl_map *users, struct kl_err *err) {
    const struct kl_scope scope = {.shard = KL_SHARD_SHARED, .kind = KL_SCOPE_SHARED};
    struct forget x = {.scope = &scope, .table = table, .users = users, .apply = apply_disown};
    struct kl_key k;
    kl_file_column_key_due(&k, &scope, table, KL__FILE_DUE_ERASED, -1);
    KL_TRY(disown_below(e, &x, &k, false, err));
    kl_file_column_key(&k, &scope, table, -1);
    return disown_below(e, &x, &k, true, err);
}

/* Deletes each collected document that is unreferenced and whose last owner is being erased. */
static enum kl_rc apply_erase_documents(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct forget *x = KL_CONTAINER_OF(c, struct forget, awaited.cmd);
    for (size_t i = 0; i < x->n; i++) {
        struct kl_key k;
        kl__document_owner_key(&k, x->scope, x->table, x->ids[i]);
        enum kl_rc rc = kl_batch_get(s->batch, KL_CF_IDX, kl_key_view(&k), &w->idx, &c->err);
        if (rc == KL_E_NOT_FOUND) {
            continue;
        }
        KL_TRY(rc);
        if (kl_map_get(x->users, kl_buf_view(&w->idx)) == NULL) {
            continue;
        }
        bool is_referenced;
        KL_TRY(kl__file_is_referenced(s, x->scope, x->table, x->ids[i], &is_referenced, &c->err));
        if (!is_referenced) {
            KL_TRY(kl__file_forget(w, s, x->scope, x->table, x->ids[i], KL__FILE_DELETED, &c->err));
        }
    }
    return KL_OK;
}

enum kl_rc kl__documents_erase(struct kl_engine *e, uint32_t table, const struct kl_map *owners, struct kl_err *err) {
    const struct kl_scope scope = {.shard = KL_SHARD_SHARED, .kind = KL_SCOPE_SHARED};
    struct forget x = {.scope = &scope, .table = table, .users = owners, .apply = apply_erase_documents};
    struct kl_key k;
    kl_file_column_key_due(&k, &scope, table, -1, -1); /* every unreferenced version has such an entry */
    return disown_below(e, &x, &k, false, err);
}
