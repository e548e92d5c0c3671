/* Finding a file for somebody who may see it, and reading it. */
#include "engine/files/files.h"

#include "engine/dml/dml.h"
#include "engine/scan/replicas.h"
#include "engine/users/users.h"

#include <xxhash.h>

/* ---- who may ---- */

static enum kl_rc find_scope(struct kl_engine *e, const struct kl_file_address *a, const struct kl_table *t,
    struct kl_arena *arena, struct kl_scope *ret, struct kl_err *err) {
    struct kl_session session = *a->session;
    if (!kl_table_is_stored(t)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "Stream and system tables have no files");
    }
    if (a->user.len > 0 && t->type == KL_TABLE_SHARED) {
        return kl_fail(err, KL_E_INVALID_INPUT, "user_id is for files of USER tables");
    }
    if (a->user.len > 0 && !kl_slice_eq(a->user, session.user)) {
        KL_TRY(kl_engine_act_as(e, &session, a->user, arena, err));
    }
    KL_TRY(kl_auth_may_read(session.role, t, err));
    *ret = kl_table_scope(t, session.user, e->user_shards);
    return KL_OK;
}

/* ---- what there is ---- */

static enum kl_rc no_file(struct kl_err *err) { return kl_fail(err, KL_E_FILE_NOT_FOUND, "File not found"); }

static enum kl_rc read_record(struct kl_engine *e, const struct kl_scope *scope, uint32_t table, int64_t id,
    struct kl_arena *arena, struct kl_file *ret, struct kl_err *err) {
    struct kl_pinned record;
    struct kl_key k;
    kl_file_key(&k, scope, table, id);
    enum kl_rc rc = kl_store_get(e->o.store, NULL, KL_CF_IDX, kl_key_view(&k), &record, err);
    if (rc != KL_OK) {
        return rc == KL_E_NOT_FOUND ? no_file(err) : rc;
    }
    struct kl_slice copy = kl_arena_dup(arena, record.value);
    kl_pinned_release(&record);
    KL_TRY(copy.ptr != NULL ? kl_file_decode(copy, id, ret, err) : kl_fail(err, KL_E_NOMEM, "out of memory"));
    ret->path = kl_arena_dup(arena, ret->path); /* as C texts */
    ret->storage_id = kl_arena_dup(arena, ret->storage_id);
    return ret->path.ptr != NULL && ret->storage_id.ptr != NULL ? KL_OK : kl_fail(err, KL_E_NOMEM, "out of memory");
}

static bool is_folder(struct kl_slice sub) {
    bool good = sub.len >= 5 && sub.len <= 20 && sub.ptr[0] == 'f';
    for (size_t i = 1; good && i < sub.len; i++) {
        good = sub.ptr[i] >= '0' && sub.ptr[i] <= '9';
    }
    return good;
}

static bool has_path(struct kl_slice s) {
    return memchr(s.ptr, '/', s.len) != NULL || memchr(s.ptr, '\\', s.len) != NULL || memchr(s.ptr, 0, s.len) != NULL ||
           memmem(s.ptr, s.len, "..", 2) != NULL;
}

/* The file with this id, if a row names it. */
static enum kl_rc find_named(struct kl_engine *e, const struct kl_scope *scope, uint32_t table, int64_t id,
    struct kl_arena *arena, struct kl_file *ret, struct kl_err *err) {
    struct kl_key k;
    KL_TRY(read_record(e, scope, table, id, arena, ret, err));
    kl_file_key_uses(&k, scope, table, id);
    enum kl_rc rc =
        kl_store_has(e->o.store, &(struct kl_iter_options){.cf = KL_CF_IDX, .prefix = kl_key_view(&k)}, err);
    return rc == KL_E_NOT_FOUND ? no_file(err) : rc;
}

/* ---- links ---- */

static enum kl_rc find_linked(struct kl_engine *e, const struct kl_file_address *a, int64_t id, struct kl_arena *arena,
    struct kl_file *ret, struct kl_err *err) {
    struct kl_user u;
    enum kl_rc rc = kl_user_get(e->o.store, a->user, arena, &u, err);
    if (rc != KL_OK || u.deleted_us != 0) {
        return rc == KL_OK || rc == KL_E_NOT_FOUND ? no_file(err) : rc;
    }
    struct kl_cat *cat = kl_catalog_acquire(e->o.catalog);
    rc = KL_E_FILE_NOT_FOUND;
    for (size_t i = 0; rc == KL_E_FILE_NOT_FOUND && i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        if (t->has_files && t->type != KL_TABLE_STREAM && kl_auth_may_read(u.role, t, err) == KL_OK) {
            const struct kl_scope scope = kl_table_scope(t, a->user, e->user_shards);
            rc = find_named(e, &scope, t->id, id, arena, ret, err);
        }
    }
    kl_cat_release(cat);
    return rc == KL_E_FILE_NOT_FOUND ? no_file(err) : rc;
}

static enum kl_rc open_content(struct kl_engine *e, struct kl_open_file *f, struct kl_err *err) {
    const struct kl__stored_file file = {f->about.storage_id.ptr, f->about.path.ptr, f->about.size, f->about.checksum};
    enum kl_rc rc = kl__replica_need(e, &file, NULL, err);
    KL_TRY(rc == KL_E_NOT_FOUND ? KL_OK : rc); /* reading it says that it is missing */
    KL_TRY(kl__archive_open(e, f->about.storage_id.ptr, &f->storage, err));
    f->digest = XXH3_createState(); /* without it nothing is compared */
    if (f->digest != NULL) {
        XXH3_64bits_reset(f->digest);
    }
    return KL_OK;
}

static enum kl_rc open_link(struct kl_engine *e, const struct kl_file_address *a, struct kl_arena *arena,
    struct kl_open_file *ret, struct kl_err *err) {
    int64_t id;
    if (!kl_file_stored_id(a->name, &id) || !kl_file_check_link(a->user, id, a->expires_s, a->signature)) {
        return kl_fail(err, KL_E_PERMISSION_DENIED, "This link is not valid, or not any more");
    }
    KL_TRY(find_linked(e, a, id, arena, &ret->about, err));
    return open_content(e, ret, err);
}

/* ---- storages ---- */

enum kl_rc kl__storage_trouble(const char *storage_id, enum kl_rc rc, struct kl_err *err) {
    bool away = (rc == KL_E_IO || rc == KL_E_TIMEOUT) && strcmp(storage_id, "local") != 0;
    if (rc == KL_E_PERMISSION_DENIED || rc == KL_E_INVALID_CREDENTIALS) { /* the server's, not the user's */
        return err->rc = KL_E_IO;
    }
    if (!away) {
        return rc;
    }
    kl_log_warn("files", "%s", err->msg);
    return kl_fail(err, KL_E_OVERLOADED, "The storage of this file does not answer; try again later");
}

/* ---- opening ---- */

enum kl_rc kl_engine_file_open(struct kl_engine *e, const struct kl_file_address *a, struct kl_arena *arena,
    struct kl_open_file *ret, struct kl_err *err) {
    struct kl_scope scope;
    int64_t id;
    *ret = (struct kl_open_file){0};
    if (a->signature.len > 0) {
        return open_link(e, a, arena, ret, err);
    }
    if (!is_folder(a->sub) || a->name.len == 0 || has_path(a->name)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "Invalid file path");
    }
    struct kl_cat *cat = kl_catalog_acquire(e->o.catalog);
    const struct kl_table *t = kl_cat_table(cat, a->ns, a->table);
    uint32_t table = t != NULL ? t->id : 0;
    enum kl_rc rc = t != NULL
                        ? find_scope(e, a, t, arena, &scope, err)
                        : kl_fail(err, KL_E_NOT_FOUND, "Table '%.*s:%.*s' not found", KL_FMT(a->ns), KL_FMT(a->table));
    kl_cat_release(cat);
    KL_TRY(rc);
    if (!kl_file_stored_id(a->name, &id)) {
        return no_file(err);
    }
    KL_TRY(find_named(e, &scope, table, id, arena, &ret->about, err));
    if (!kl_slice_eq(ret->about.sub, a->sub)) {
        return no_file(err);
    }
    return open_content(e, ret, err);
}

static enum kl_rc check_content(struct kl_open_file *f, uint64_t offset, struct kl_slice piece, struct kl_err *err) {
    if (offset != f->checked || f->digest == NULL) {
        return KL_OK; /* a part of it */
    }
    XXH3_64bits_update(f->digest, piece.ptr, piece.len);
    f->checked += piece.len;
    return f->checked < f->about.size || XXH3_64bits_digest(f->digest) == f->about.checksum
               ? KL_OK
               : kl_fail(err, KL_E_CORRUPT, "file %s in storage '%s' is not what was written", f->about.path.ptr,
                     f->about.storage_id.ptr);
}

enum kl_rc kl_engine_file_read(struct kl_open_file *f, uint64_t offset, size_t length, struct kl_buf *out,
    const struct kl_until *until, struct kl_err *err) {
    const struct kl_blob_range range = {offset, length};
    size_t before = out->len;
    if (length == 0) {
        return KL_OK;
    }
    kl_pool_wait_begin();
    enum kl_rc rc = kl_blob_get(kl__archive_blob(f->storage), f->about.path.ptr, &range, out, until, err);
    kl_pool_wait_end();
    if (rc == KL_E_NOT_FOUND || (rc == KL_OK && out->len - before != length)) {
        return kl_fail(err, KL_E_CORRUPT, "file %s in storage '%s' is missing or too short", f->about.path.ptr,
            f->about.storage_id.ptr);
    }
    return rc == KL_OK ? check_content(f, offset, kl_slice(out->data + before, length), err)
                       : kl__storage_trouble(f->about.storage_id.ptr, rc, err);
}

void kl_engine_file_close(struct kl_engine *e, struct kl_open_file *f) {
    XXH3_freeState(f->digest);
    f->digest = NULL;
    kl__archive_close(e, f->storage);
    f->storage = NULL;
}
