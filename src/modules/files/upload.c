/* Handles a statement with uploaded files: finds its target table, reserves a record and path for each file, stores the
 * content, and rewrites the statement into plain SQL for the rest of the server. See file_column/file_column.h for the
 * life cycle of a file. */
#include "auth/privilege.h"
#include "base/fault.h"
#include "modules/files/internal.h"
#include "sql/sql.h"
#include "storage/files/garbage.h"
#include "storage/quota/file_records.h"
#include "storage/rpc/peer_requests.h"
#include "storage/rpc/routing.h"
#include "storage/writer/erased.h"

#include "modules/users/users.h"
#include "storage/files/garbage.h"
#include "storage/files/replicas.h"
#include "storage/quota/quota.h"
#include "storage/rpc/owner_key.h"
#include "storage/scan/user_records.h"
#include "storage/writer/timers.h"
#include "txn/dml/dml.h"

/* ---- the statement ---- */

static const struct kl_file_part *find_part(const struct kl_upload *x, struct kl_slice key) {
    for (size_t i = 0; i < x->n_parts; i++) {
        if (kl_slice_eq(x->parts[i].key, key)) {
            return &x->parts[i];
        }
    }
    return NULL;
}

/* Checks that every FILE() call in the statement has a matching part in the multipart request, and that every part is
 * unique and used by a call. */
static enum kl_rc match_parts(
    const struct kl_upload *x, const struct kl_file_call *calls, size_t n_calls, struct kl_err *err) {
    for (size_t i = 0; i < n_calls; i++) {
        if (find_part(x, calls[i].name) == NULL) {
            return kl_fail(err, KL_E_MISSING_FILE, "FILE(\"%.*s\") needs a part named file:%.*s", KL_FMT(calls[i].name),
                KL_FMT(calls[i].name));
        }
    }
    for (size_t i = 0; i < x->n_parts; i++) {
        bool is_referenced = false;
        for (size_t k = 0; k < n_calls; k++) {
            is_referenced = is_referenced || kl_slice_eq(calls[k].name, x->parts[i].key);
        }
        if (!is_referenced || find_part(x, x->parts[i].key) != &x->parts[i]) {
            return kl_fail(err, KL_E_EXTRA_FILE,
                is_referenced ? "there are two parts named file:%.*s"
                              : "no FILE() in the statement refers to the part file:%.*s",
                KL_FMT(x->parts[i].key));
        }
    }
    return KL_OK;
}

/* Builds the statement text with each FILE() call replaced by the file's reference, or by an empty placeholder if the
 * files have not been reserved yet. */
static enum kl_rc substitute_references(
    struct kl_upload *x, const struct kl_file_call *calls, size_t n, struct kl_slice *ret, struct kl_err *err) {
    struct kl_buf text, reference = {0};
    size_t at = 0;
    kl_buf_init(&text, x->sql.len + (n + 1) * 4096);
    for (size_t i = 0; i < n; i++) {
        kl_buf_clear(&reference);
        if (x->files != NULL) {
            kl_file_column_put_reference(&x->files[find_part(x, calls[i].name) - x->parts], &reference);
        } else {
            kl_buf_puts(&reference, "{}");
        }
        struct kl_val v = kl_val_text(kl_buf_view(&reference));
        kl_buf_append(&text, x->sql.ptr + at, calls[i].at - at);
        kl_val_to_sql(&v, &text);
        at = calls[i].at + calls[i].len;
    }
    kl_buf_slice(&text, kl_slice_from(x->sql, at));
    *ret = text.failed || reference.failed ? KL_SLICE_NONE : kl_arena_dup(x->arena, kl_buf_view(&text));
    kl_buf_deinit(&text);
    kl_buf_deinit(&reference);
    return ret->ptr != NULL ? KL_OK : kl_fail_memory(err);
}

/* ---- the table ---- */

static bool has_file_column(const struct kl_table *t, const uint16_t *cols, size_t n) {
    bool found = false;
    for (size_t i = 0; i < n; i++) {
        found = found || t->cols[cols[i]].type.id == KL_T_FILE;
    }
    return found;
}

/* Returns true if the statement writes to a FILE column. A reference written to a text column does not keep the file,
 * which would be removed when the upload ends. */
static bool writes_files(const struct kl_plan *p) {
    if (p->kind == KL_PLAN_UPDATE) {
        return has_file_column(p->table, p->dml->set_cols, p->dml->n_set);
    }
    const struct kl_plan_conflict *c = p->insert->conflict;
    return has_file_column(p->table, p->insert->targets, p->insert->n_targets) ||
           (c != NULL && has_file_column(p->table, c->set_cols, c->n_set));
}

/* Checks that the plan is an INSERT or UPDATE that writes to a FILE column of a USER or SHARED table. */
static enum kl_rc check_target(const struct kl_plan *p, struct kl_err *err) {
    if (p->kind != KL_PLAN_INSERT && p->kind != KL_PLAN_UPDATE) {
        return kl_fail(err, KL_E_INVALID_INPUT, "file uploads require an INSERT or UPDATE statement");
    }
    if (!kl_table_is_stored(p->table)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "File uploads are not supported for stream or system tables");
    }
    if (!p->table->has_files) {
        return kl_fail(err, KL_E_INVALID_INPUT, "table \"%s\" has no FILE column", p->table->qualified.ptr);
    }
    if (!writes_files(p)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the statement does not write to a FILE column of table \"%s\"",
            p->table->qualified.ptr);
    }
    return KL_OK;
}

/* Finds the target table and scope by binding the statement as it will run, so that a caller without write permission
 * is rejected before anything is stored. */
static enum kl_rc find_table(struct kl_engine *e, struct kl_upload *x, struct kl_slice text, struct kl_cat *cat,
    struct kl_table **ret, struct kl_err *err) {
    struct kl_session session = *x->session;
    struct kl_slice target, inner;
    struct kl_bound b;
    KL_TRY(kl_sql_execute_as(text, (struct kl_params){x->params, x->n_params}, x->arena, &target, &inner, err));
    if (target.ptr != NULL) {
        KL_TRY(kl_engine_act_as(e, &session, target, x->arena, err));
        text = inner;
    }
    const int64_t timeout_ns = e->options.statement_timeout_ms * 1000000;
    struct kl_sql_budget budget = {
        .until.deadline_ns = timeout_ns > 0 ? kl_clock_mono_ns() + timeout_ns : 0, .charge = x->arena->charge};
    const struct kl_sql_ctx ctx = {.cat = cat, .session = &session, .executor = e->options.executor, .budget = &budget};
    KL_TRY(kl_sql_bind(&ctx, text, x->params, x->n_params, x->arena, &b, err));
    enum kl_rc rc = check_target(b.plan, err);
    if (rc == KL_OK) {
        *ret = kl_cat_table_by_id(cat, b.plan->table->id);
        x->table = b.plan->table->id;
        x->scope = kl_table_scope(b.plan->table, session.user, e->user_shards);
        x->user = x->scope.user;
        if (kl_auth_has_policy_filter(&session, b.plan->table) ||
            !kl_auth_has_privilege(&session, b.plan->table, KL_PRIVILEGE_SELECT, KL_WHOLE_TABLE)) {
            x->user = session.user;
            x->uploader = b.plan->table->type == KL_TABLE_USER ? session.actor : session.user;
        }
    }
    kl_bound_release(&b);
    return rc;
}

/* ---- reserving the files ---- */

struct reserve {
    struct kl__awaited awaited;
    struct kl_upload *upload;
    const char *storage_id;
    struct kl_slice dir;
    /* total size of the user's files in the other shard, since the quota covers both the user's own shard and that of
     * SHARED tables; read shortly before the file records are written */
    uint64_t used_elsewhere;
};

/* Looks for a file in the partition with the same content and, if there is one, makes `f` share its storage and path.
 * Returns KL_E_NOT_FOUND otherwise. */
static enum kl_rc reuse_same_content(
    struct kl__shard *s, const struct kl_upload *x, struct kl_file_column_record *f, struct kl_err *err) {
    struct kl_key k;
    kl_file_column_key_content(&k, &x->scope, x->table, f->sha256, -1);
    struct kl_iter *it = kl_batch_iter(s->batch, &(struct kl_iter_options){.cf = KL_CF_IDX, .prefix = kl_key_view(&k)});
    kl_iter_seek_first(it);
    int64_t id = kl_iter_valid(it) ? kl_file_column_key_last(kl_iter_key(it)) : 0;
    kl_iter_free(it);
    if (id == 0) {
        return KL_E_NOT_FOUND;
    }

    kl_auto_buf record = {0};
    struct kl_file_column_record other;
    kl_file_column_key(&k, &x->scope, x->table, id);
    KL_TRY(kl_batch_get(s->batch, KL_CF_IDX, kl_key_view(&k), &record, err));
    KL_TRY(kl_file_column_decode(kl_buf_view(&record), id, &other, err));

    f->storage_id = kl_arena_dup(x->arena, other.storage_id);
    f->path = kl_arena_dup(x->arena, other.path);
    f->header = other.header.len > 0 ? kl_arena_dup(x->arena, other.header) : KL_S("");
    f->checksum = other.checksum;

    kl_file_column_key_content(&k, &x->scope, x->table, f->sha256, f->id);
    kl_batch_put(s->batch, KL_CF_IDX, kl_key_view(&k), KL_SLICE_NONE);
    return f->path.ptr != NULL && f->storage_id.ptr != NULL && f->header.ptr != NULL ? KL_OK : KL_E_NOMEM;
}

/* Assigns the file to one of the directories f0001, f0002, ..., each of which holds the configured number of files. */
static enum kl_rc choose_dir(const struct kl__writer *w, struct kl__shard *s, struct kl_upload *x,
    struct kl_file_column_record *f, struct kl_err *err) {
    struct kl_buf value = {0};
    struct kl_key k;
    struct kl_reader r;
    kl_file_column_key_count(&k, &x->scope, x->table);
    enum kl_rc rc = kl_batch_get(s->batch, KL_CF_IDX, kl_key_view(&k), &value, err);
    kl_reader_init(&r, kl_buf_view(&value));
    uint64_t n = rc == KL_OK ? kl_read_le64(&r) : 0;
    kl_buf_clear(&value);
    kl_buf_le64(&value, n + 1);
    kl_batch_put(s->batch, KL_CF_IDX, kl_key_view(&k), kl_buf_view(&value));
    kl_buf_deinit(&value);
    f->sub = kl_slice_str(
        kl_arena_printf(x->arena, "f%04llu", (unsigned long long)n / w->engine->options.files.files_per_dir + 1));
    return kl_ignore_missing(rc);
}

/* Sets the file's storage and builds its path from the partition's directory, the file's subdirectory and its stored
 * name. */
static enum kl_rc choose_path(struct reserve *r, struct kl_file_column_record *f, struct kl_err *err) {
    struct kl_upload *x = r->upload;
    struct kl_buf path;
    kl_buf_init(&path, KL_OBJECT_STORE_PATH_MAX);
    kl_buf_slice(&path, r->dir);
    kl_buf_slice(&path, f->sub);
    kl_buf_putc(&path, '/');
    if (f->header.len > 0) {
        kl_buf_u64(&path, (uint64_t)f->id); /* the original name is user data */
    } else {
        kl_file_column_put_stored_name(f, &path);
    }
    f->storage_id = kl_slice_str(r->storage_id);
    f->path = path.failed ? KL_SLICE_NONE : kl_arena_dup(x->arena, kl_buf_view(&path));
    kl_buf_deinit(&path);
    if (f->path.ptr == NULL) {
        return kl_fail(err, KL_E_TOO_LARGE, "the path of a file is too long for storage \"%s\"", r->storage_id);
    }
    return KL_OK;
}

/* Reads the size of the user's files in the other shard. A user's own partitions are in one shard and SHARED tables are
 * in another, and the quota covers both. */
static enum kl_rc apply_read_usage(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct reserve *r = KL_CONTAINER_OF(c, struct reserve, awaited.cmd);
    return kl__files_bytes(w, s, r->upload->user, &r->used_elsewhere, &c->err);
}

static enum kl_rc read_usage(struct kl_engine *e, struct reserve *r, uint16_t shard, struct kl_err *err) {
    kl__awaited_init(&r->awaited, e, shard, apply_read_usage);
    return kl__awaited_end(&r->awaited, kl__cmd_post(&r->awaited.cmd), err);
}

/* Runs read_usage for another Raft group: shard u16 | user -> bytes u64. */
static enum kl_rc serve_usage(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct kl_reader in;
    kl_reader_init(&in, request);
    uint16_t shard = kl_read_le16(&in);
    struct reserve r = {.upload = &(struct kl_upload){.user = kl_read_lstr(&in)}};
    in.failed |= shard >= e->n_shards || r.upload->user.len > KL_USER_ID_MAX;
    KL_TRY(kl__check_read(&in, err));
    KL_TRY(read_usage(e, &r, shard, err));
    kl_buf_le64(response, r.used_elsewhere);
    return KL_OK;
}

const struct kl_peer_source kl__file_usage_service = {.kind = "file-usage", .handle = serve_usage};

static enum kl_rc request_usage(struct kl_engine *e, struct reserve *r, uint16_t shard, struct kl_err *err) {
    KL_TRY(kl__fence_shard(e, r->upload->scope.shard, NULL, NULL, err));

    kl_auto_buf request = {0};
    kl_auto_buf response = {0};
    kl_buf_le16(&request, shard);
    kl_buf_lstr(&request, r->upload->user);
    KL_TRY(kl__request_from_owner(e, shard, &kl__file_usage_service, kl_buf_view(&request), &response, err));

    struct kl_reader in;
    kl_reader_init(&in, kl_buf_view(&response));
    r->used_elsewhere = kl_read_le64(&in);
    return kl__check_read(&in, err);
}

enum kl_rc kl__files_used_elsewhere(struct kl_engine *e, const struct kl_cat *cat, const struct kl_scope *scope,
    struct kl_slice user, uint64_t *ret, struct kl_err *err) {
    struct reserve r = {.upload = &(struct kl_upload){.scope = *scope, .user = user}};
    for (size_t i = 0; e->options.files.user_bytes > 0 && user.len > 0 && i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        uint16_t shard = kl__files_may_count(t) ? kl_table_scope(t, user, e->user_shards).shard : scope->shard;
        if (shard != scope->shard) {
            KL_TRY(kl__serves_shard(e, shard) ? read_usage(e, &r, shard, err) : request_usage(e, &r, shard, err));
            break;
        }
    }
    *ret = r.used_elsewhere;
    return KL_OK;
}

/* Assigns an ID and a path to file `i` and writes its record. Also schedules a check at the next startup, which removes
 * the file unless a row references it. */
static enum kl_rc reserve_file(struct reserve *r, struct kl__writer *w, struct kl__shard *s, size_t i) {
    struct kl_upload *x = r->upload;
    struct kl_file_column_record *f = &x->files[i];
    struct kl_err *err = &r->awaited.cmd.err;
    struct kl_buf record = {0};
    struct kl_key k;
    f->id = kl_snowflake_next_no_clock(w->engine->options.ids);
    KL_TRY(choose_dir(w, s, x, f, err));
    f->uploader = x->uploader;
    enum kl_rc rc = f->uploader.len == 0 ? reuse_same_content(s, x, f, err) : KL_E_NOT_FOUND;
    x->is_duplicate[i] = rc == KL_OK;
    if (rc == KL_E_NOT_FOUND) {
        rc = choose_path(r, f, err);
    }
    KL_TRY(rc);
    kl_file_column_encode(f, &record);
    kl_file_column_key(&k, &x->scope, x->table, f->id);
    kl_batch_put(s->batch, KL_CF_IDX, kl_key_view(&k), kl_buf_view(&record));
    kl_buf_deinit(&record);
    kl_file_column_key_due(&k, &x->scope, x->table, KL_FILE_COLUMN_DUE_AT_START, f->id);
    kl_batch_put(s->batch, KL_CF_IDX, kl_key_view(&k), KL_SLICE_NONE);
    return kl__files_count(s, &x->scope, x->table, f, 1, err);
}

/* Checks the user's limit, and writes the records of all files. Runs on the shard's writer thread. */
static enum kl_rc apply_reserve(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct reserve *r = KL_CONTAINER_OF(c, struct reserve, awaited.cmd);
    struct kl_upload *x = r->upload;
    if (kl_cat_table_by_id(w->cat, x->table) == NULL) {
        return kl_fail(&c->err, KL_E_NOT_FOUND, "the table was dropped");
    }
    if (x->user.len > 0 && kl__is_erased_since(w->engine, x->user, x->begun_ns)) {
        return kl_fail(&c->err, KL_E_NOT_FOUND, "user \"%.*s\" was dropped", KL_FMT(x->user));
    }
    uint64_t new_bytes = 0;
    for (size_t i = 0; i < x->n_files; i++) {
        new_bytes += x->files[i].size;
    }
    KL_TRY(kl__files_check_limit(w, s, x->user, r->used_elsewhere, new_bytes, &c->err));
    for (size_t i = 0; i < x->n_files; i++) {
        KL_TRY(reserve_file(r, w, s, i));
    }
    return KL_OK;
}

/* Chooses the storage, and commits the records of all files on the shard's writer thread, subject to the quota. Blocks.
 * Sets x->files on success. */
static enum kl_rc reserve_files(
    struct kl_engine *e, struct kl_upload *x, const struct kl_cat *cat, const struct kl_table *t, struct kl_err *err) {
    struct reserve r = {.upload = x};
    struct kl_buf dir;
    KL_TRY(kl__archive_storage(e, t, x->scope.user, x->arena, &r.storage_id, err));
    const struct kl_storage *s = kl_cat_storage(cat, kl_slice_str(r.storage_id));
    if (s == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "Storage '%s' does not exist", r.storage_id);
    }
    struct kl_file_column_record *files = KL_ARENA_ARRAY(x->arena, struct kl_file_column_record, x->n_parts);
    x->is_duplicate = KL_ARENA_ARRAY(x->arena, bool, x->n_parts);
    KL_TRY_ALLOC(files != NULL && x->is_duplicate != NULL, err);
    for (size_t i = 0; i < x->n_parts; i++) {
        if (e->options.user_keys != NULL) {
            struct kl_crypto_key key;
            KL_TRY(kl__owner_key(e, x->scope.user, &key, err));
            KL_TRY(kl_staged_encrypt(x->parts[i].content, &key, err));
        }
        files[i] = *kl_staged_file(x->parts[i].content);
    }
    if (x->user.len > 0) {
        KL_TRY(kl__quota_prepare(e, x->user, x->cancelled, err));
    }
    KL_TRY(kl__files_used_elsewhere(e, cat, &x->scope, x->user, &r.used_elsewhere, err));
    kl_buf_init(&dir, KL_OBJECT_STORE_PATH_MAX);
    enum kl_rc rc = kl__archive_partition_dir(e, s, t, &x->scope, &dir, err);
    if (rc == KL_OK) {
        r.dir = kl_buf_view(&dir);
        x->files = files;
        x->n_files = x->n_parts;
        kl__awaited_init(&r.awaited, e, x->scope.shard, apply_reserve);
        rc = kl__awaited_end(&r.awaited, kl__cmd_post(&r.awaited.cmd), err);
    }
    kl_buf_deinit(&dir);
    x->files = rc == KL_OK ? files : NULL;
    return rc;
}

/* ---- content ---- */

/* Checks that the file's record still exists, and returns KL_E_NOT_FOUND if dropping the table has removed it. */
static enum kl_rc check_record(struct kl_engine *e, const struct kl_upload *x, int64_t id, struct kl_err *err) {
    struct kl_pinned record;
    struct kl_key k;
    kl_file_column_key(&k, &x->scope, x->table, id);
    enum kl_rc rc = kl_kv_get(e->options.store, NULL, KL_CF_IDX, kl_key_view(&k), &record, err);
    if (rc == KL_OK) {
        kl_pinned_release(&record);
    }
    if (rc == KL_E_NOT_FOUND && kl__is_sharded(e)) { /* a move also removes the record from this group */
        KL_TRY(kl__fence_shard(e, x->scope.shard, NULL, NULL, err));
    }
    return rc == KL_E_NOT_FOUND ? kl_fail(err, rc, "the table was dropped") : rc;
}

/* Moves a received file into the storage and creates its replicas. The caller has protected the path from garbage
 * collection. */
static enum kl_rc put_content(struct kl_engine *e, const struct kl_upload *x, const struct kl_file_column_record *f,
    const char *from, struct kl_err *err) {
    const struct kl_deadline until = {.cancelled = x->cancelled};
    struct kl__open_storage *o;
    KL_TRY(check_record(e, x, f->id, err));
    (void)kl_fault("file.put"); /* tests hold the upload here */
    KL_TRY(kl__archive_open(e, f->storage_id.ptr, &o, err));

    enum kl_rc rc = kl_object_store_move_file(kl__archive_blob(o), f->path.ptr, from, &until, err);
    rc = kl__translate_storage_error(o, rc, err);
    if (rc == KL_OK) {
        rc = kl__replicate_file(e, o, f->path.ptr, x->cancelled, err);
    }
    kl__archive_close(e, o);
    return rc;
}

struct discard {
    struct kl__awaited awaited;
    const struct kl_upload *upload;
};

static enum kl_rc apply_discard(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct kl_upload *x = KL_CONTAINER_OF(c, struct discard, awaited.cmd)->upload;
    for (size_t i = 0; i < x->n_files; i++) {
        if (!x->is_duplicate[i]) {
            kl__garbage_put(w, s, x->files[i].storage_id.ptr, x->files[i].path.ptr);
        }
    }
    return KL_OK;
}

/* Schedules the files of an erased user's upload for deletion, and fails. The erasure may have removed their records
 * before they reached the storage. */
static enum kl_rc discard_files(struct kl_engine *e, const struct kl_upload *x, struct kl_err *err) {
    struct discard d = {.upload = x};
    kl__awaited_init(&d.awaited, e, x->scope.shard, apply_discard);
    KL_TRY(kl__awaited_end(&d.awaited, kl__cmd_post(&d.awaited.cmd), err));
    kl__timer_run_now(e, kl__files_collect_garbage);
    return kl_fail(err, KL_E_NOT_FOUND, "user \"%.*s\" was dropped", KL_FMT(x->user));
}

void kl_engine_upload_post(struct kl_engine *e, struct kl_fair_task *t, struct kl_slice user) {
    t->owner = kl_slice_hash(user);
    kl_pool_post_fair_always(e->cluster != NULL ? e->replication.peer_pools->uploads : e->pool, t);
}

enum kl_rc kl_engine_upload_store(struct kl_engine *e, struct kl_upload *x, struct kl_err *err) {
    enum kl_rc rc = KL_OK;
    kl_pool_wait_begin();
    for (size_t i = 0; rc == KL_OK && i < x->n_files; i++) {
        const struct kl_file_column_record *f = &x->files[i];
        if (!x->is_duplicate[i]) {
            kl__archive_claim(e, f->storage_id.ptr, f->path.ptr, true);
            rc = put_content(e, x, f, kl_staged_path(x->parts[i].content), err);
            kl__archive_release(e, f->storage_id.ptr, f->path.ptr);
        }
    }
    if (x->user.len > 0 && kl__is_erased_since(e, x->user, x->begun_ns)) {
        rc = discard_files(e, x, err);
    }
    kl_pool_wait_end();
    return rc;
}

/* ---- entry point ---- */

enum kl_rc kl_engine_upload(struct kl_engine *e, struct kl_upload *x, struct kl_err *err) {
    struct kl_file_call *calls;
    struct kl_slice text;
    size_t n;
    x->begun_ns = kl_clock_mono_ns();
    KL_TRY(kl_sql_file_calls(x->sql, x->arena, &calls, &n, err));
    KL_TRY(match_parts(x, calls, n, err));
    if (n == 0) {
        x->text = x->sql;
        return KL_OK;
    }

    struct kl_stmt_text *stmts;
    size_t n_stmts;
    KL_TRY(kl_sql_split(x->sql, x->arena, &stmts, &n_stmts, err));
    if (n_stmts != 1) {
        return kl_fail(err, KL_E_INVALID_INPUT, "File uploads require a single SQL statement");
    }

    KL_TRY(substitute_references(x, calls, n, &text, err));
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    struct kl_table *t;
    enum kl_rc rc = find_table(e, x, text, cat, &t, err);
    if (rc == KL_OK) {
        rc = reserve_files(e, x, cat, t, err);
    }
    kl_cat_release(cat);
    KL_TRY(rc);
    return substitute_references(x, calls, n, &x->text, err);
}

/* ---- removing unreferenced files ---- */

struct forget {
    struct kl__awaited awaited;
    const struct kl_upload *upload;
};

static enum kl_rc apply_forget(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct kl_upload *x = KL_CONTAINER_OF(c, struct forget, awaited.cmd)->upload;
    for (size_t i = 0; i < x->n_files; i++) {
        KL_TRY(kl__file_forget(w, s, &x->scope, x->table, x->files[i].id, KL__FILE_ABORTED, &c->err));
    }
    return KL_OK;
}

/* Removes those files of the upload that no row has referenced. Blocks. */
static enum kl_rc forget_files(struct kl_engine *e, const struct kl_upload *x, struct kl_err *err) {
    struct forget f = {.upload = x};
    kl__awaited_init(&f.awaited, e, x->scope.shard, apply_forget);
    return kl__awaited_end(&f.awaited, kl__cmd_post(&f.awaited.cmd), err);
}

/* Runs forget_files for the former owner of a shard: user | table u32 | file id i64. */
static enum kl_rc serve_forget(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct kl_reader in;
    kl_reader_init(&in, request);
    const struct kl_slice user = kl_read_lstr(&in);
    uint32_t table = kl_read_le32(&in);
    struct kl_file_column_record file = {.id = (int64_t)kl_read_le64(&in)};
    in.failed |= user.len == 0 || user.len > KL_USER_ID_MAX || file.id <= 0 || file.id >= KL_DOCUMENT_ID_MIN;
    KL_TRY(kl__check_read(&in, err));

    const struct kl_upload x = {.scope = kl__user_scope(e, user), .table = table, .files = &file, .n_files = 1};
    KL_TRY(forget_files(e, &x, err));
    kl__timer_run_now(e, kl__files_collect_garbage);
    return KL_OK;
}

const struct kl_peer_source kl__file_forget_service = {.kind = "file-forget", .handle = serve_forget};

/* Works like forget_files after the records have moved with the user's shard. */
static enum kl_rc forget_moved_files(struct kl_engine *e, const struct kl_upload *x, struct kl_err *err) {
    for (size_t i = 0; i < x->n_files; i++) {
        kl_auto_buf request = {0};
        kl_auto_buf response = {0};
        kl_buf_lstr(&request, x->scope.user);
        kl_buf_le32(&request, x->table);
        kl_buf_le64(&request, (uint64_t)x->files[i].id);
        KL_TRY(
            kl__request_from_owner(e, x->scope.shard, &kl__file_forget_service, kl_buf_view(&request), &response, err));
    }
    return KL_OK;
}

/* Reads a file's record after the statement, to find out whether a row references the file and whether its path has
 * changed. Returns KL_E_NOT_FOUND if the record no longer exists. */
static enum kl_rc read_file_state(struct kl_engine *e, const struct kl_upload *x, const struct kl_file_column_record *f,
    bool *ret_referenced, bool *ret_moved) {
    struct kl_pinned record;
    struct kl_key k;
    struct kl_file_column_record now;
    struct kl_err ignored;
    kl_file_column_key(&k, &x->scope, x->table, f->id);
    KL_TRY(kl_kv_get(e->options.store, NULL, KL_CF_IDX, kl_key_view(&k), &record, &ignored));
    enum kl_rc rc = kl_file_column_decode(record.value, f->id, &now, &ignored);
    *ret_referenced = rc == KL_OK && !now.is_new;
    /* The file's path has changed if it was deduplicated with another upload that had the same content. */
    *ret_moved = rc == KL_OK && !kl_slice_eq(now.path, f->path);
    kl_pinned_release(&record);
    return rc;
}

void kl_engine_upload_end(struct kl_engine *e, struct kl_upload *x) {
    bool any_unreferenced = false, garbage = false;
    struct kl_err err;
    for (size_t i = 0; x->files != NULL && i < x->n_files; i++) {
        bool is_referenced, moved;
        if (read_file_state(e, x, &x->files[i], &is_referenced, &moved) == KL_OK) {
            any_unreferenced = any_unreferenced || !is_referenced;
            garbage = garbage || moved;
        } else if (kl__has_other_groups(e)) {
            any_unreferenced = true; /* the record may have moved with its shard */
        }
    }

    enum kl_rc rc = any_unreferenced ? forget_files(e, x, &err) : KL_OK;
    if (rc == KL_E_WRONG_GROUP) {
        rc = forget_moved_files(e, x, &err);
    }
    if (rc != KL_OK) {
        kl_log_warn("files", "could not remove the files of a failed statement; they remain until the next startup: %s",
            err.msg);
    }
    if (any_unreferenced || garbage) {
        kl__timer_run_now(e, kl__garbage_tick);
    }
}
