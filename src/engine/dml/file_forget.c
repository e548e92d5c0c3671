/* Files that go: their records, and whether their content goes with them. On the writer of their shard. Formats:
 * file/file.h. */
#include "engine/dml/dml.h"
#include "engine/scan/tiers.h"

#define FILES_AT_ONCE 500

static enum kl_rc read_record(struct kl__writer *w, struct kl__shard *s, const struct kl_scope *scope, uint32_t table,
    int64_t id, struct kl_file *ret, struct kl_err *err) {
    struct kl_key k;
    kl_file_key(&k, scope, table, id);
    KL_TRY(kl_batch_get(s->batch, KL_CF_IDX, kl_key_view(&k), &w->idx, err));
    struct kl_slice record = kl_arena_dup(&w->scratch, kl_buf_view(&w->idx));
    return record.ptr != NULL ? kl_file_decode(record, id, ret, err) : kl_fail(err, KL_E_NOMEM, "out of memory");
}

/* Whether another file has its content at the same path. */
static enum kl_rc is_shared(struct kl__writer *w, struct kl__shard *s, const struct kl_scope *scope, uint32_t table,
    const struct kl_file *f, bool *ret, struct kl_err *err) {
    struct kl_key k;
    struct kl_file other;
    kl_file_key_content(&k, scope, table, f->sha256, -1);
    struct kl_iter *it = kl_batch_iter(s->batch, &(struct kl_iter_options){.cf = KL_CF_IDX, .prefix = kl_key_view(&k)});
    enum kl_rc rc = KL_OK;
    *ret = false;
    for (kl_iter_seek_first(it); rc == KL_OK && !*ret && kl_iter_valid(it); kl_iter_next(it)) {
        rc = read_record(w, s, scope, table, kl_file_key_last(kl_iter_key(it)), &other, err);
        *ret = rc == KL_OK && kl_slice_eq(other.path, f->path);
        rc = rc == KL_E_NOT_FOUND ? KL_OK : rc;
    }
    return kl_iter_end(it, rc, err);
}

static char *text_of(struct kl__writer *w, struct kl_slice s) {
    return kl_arena_printf(&w->scratch, "%.*s", KL_FMT(s));
}

enum kl_rc kl__file_forget(struct kl__writer *w, struct kl__shard *s, const struct kl_scope *scope, uint32_t table,
    int64_t id, bool only_new, struct kl_err *err) {
    struct kl_file f;
    struct kl_key k;
    bool shared;
    enum kl_rc rc = read_record(w, s, scope, table, id, &f, err);
    if (rc != KL_OK || (only_new && !f.is_new)) {
        return rc == KL_E_NOT_FOUND ? KL_OK : rc;
    }
    kl_file_key_content(&k, scope, table, f.sha256, id);
    kl_batch_del(s->batch, KL_CF_IDX, kl_key_view(&k));
    kl_file_key_due(&k, scope, table, KL_FILE_DUE_AT_START, id);
    kl_batch_del(s->batch, KL_CF_IDX, kl_key_view(&k));
    kl_file_key(&k, scope, table, id);
    kl_batch_del(s->batch, KL_CF_IDX, kl_key_view(&k));
    KL_TRY(kl__files_count(s, scope, table, &f, -1, err));
    KL_TRY(is_shared(w, s, scope, table, &f, &shared, err));
    if (!shared) {
        char *storage = text_of(w, f.storage_id), *path = text_of(w, f.path);
        if (storage == NULL || path == NULL) {
            return kl_fail(err, KL_E_NOMEM, "out of memory");
        }
        kl__garbage_put(s, storage, path);
    }
    return KL_OK;
}

/* ---- all files of a partition ---- */

struct forget {
    struct kl__awaited awaited;
    const struct kl_scope *scope;
    uint32_t table;
    size_t n;
    int64_t ids[FILES_AT_ONCE];
};

static enum kl_rc apply_forget(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct forget *f = KL_CONTAINER_OF(c, struct forget, awaited.cmd);
    for (size_t i = 0; i < f->n; i++) {
        KL_TRY(kl__file_forget(w, s, f->scope, f->table, f->ids[i], false, &c->err));
    }
    return KL_OK;
}

enum kl_rc kl__files_forget_all(struct kl_engine *e, const struct kl_scope *scope, uint32_t table, struct kl_err *err) {
    struct forget f = {.scope = scope, .table = table};
    do {
        struct kl_key k;
        kl_file_key(&k, f.scope, f.table, -1);
        struct kl_iter *it =
            kl_iter_new(e->o.store, &(struct kl_iter_options){.cf = KL_CF_IDX, .prefix = kl_key_view(&k)});
        f.n = 0;
        for (kl_iter_seek_first(it); kl_iter_valid(it) && f.n < FILES_AT_ONCE; kl_iter_next(it)) {
            f.ids[f.n++] = kl_file_key_last(kl_iter_key(it));
        }
        KL_TRY(kl_iter_end(it, KL_OK, err));
        if (f.n > 0) {
            kl__awaited_init(&f.awaited, e, scope->shard, apply_forget);
            KL_TRY(kl__awaited_end(&f.awaited, kl__cmd_post(&f.awaited.cmd), err));
        }
    } while (f.n > 0);
    return KL_OK;
}
