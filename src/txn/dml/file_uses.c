/* Validates the values of FILE and DOCUMENT columns, and maintains the entries that record which rows use which files.
 * Runs on the writer of the rows' shard, in the same batch as the rows. See file_column/file_column.h for the formats.
 *
 * A row's files are in its own partition, so a file from another table is copied there. A reference sent by a client is
 * replaced with the stored metadata of that file id, so a client cannot change a file's name or type. Service accounts
 * and administrators may import dangling references, because dumps contain no files.
 *
 * A user who cannot read all rows can reference only files that the user uploaded or that a visible row references.
 * UNDO also accepts the files of the visible version that it restores. Other files appear not to exist. */
#include "base/json.h"
#include "catalog/redaction.h"
#include "sql/exec/exec.h"
#include "sql/expr/node.h"
#include "storage/files/garbage.h"
#include "storage/quota/documents.h"
#include "storage/quota/file_records.h"
#include "storage/scan/tiers.h"
#include "storage/writer/module.h"
#include "storage/writer/shard_map.h"
#include "txn/dml/dml.h"

#define RECORD_BYTES ((size_t)64 << 10)
#define OWNER_BYTES 1024 /* more than the length of any user id */

/* Reads a file's record into the scratch arena, or returns KL_E_NOT_FOUND. */
static enum kl_rc find_file(struct kl__dml *d, int64_t id, struct kl_file_column_record *ret) {
    struct kl_key k;
    kl_file_column_key(&k, &d->scope, d->table->id, id);
    enum kl_rc rc = kl_batch_get(d->shard->batch, KL_CF_IDX, kl_key_view(&k), &d->writer->idx, d->err);
    if (kl_ignore_missing(rc) == KL_OK) {
        /* add the file's record to the read set, because an unreferenced file may be deleted at any time */
        KL_TRY(kl__writer_track_read(d->writer, d->shard, KL_CF_IDX, kl_key_view(&k),
            rc == KL_OK ? kl_buf_view(&d->writer->idx) : KL_SLICE_NONE, d->err));
    }
    KL_TRY(rc);
    struct kl_slice record = kl_arena_dup(&d->writer->scratch, kl_buf_view(&d->writer->idx));
    KL_TRY_ALLOC(record.ptr != NULL, d->err);
    return kl_file_column_decode(record, id, ret, d->err);
}

/* ---- validating references ---- */

static kl_failure reject_value(struct kl__dml *d, const struct kl_column *c, bool is_reference) {
    kl_fail(d->err, KL_E_CONSTRAINT,
        is_reference ? "the value of column \"%s\" references a file that is not stored in table \"%s\""
                     : "column \"%s\" of table \"%s\" accepts only files",
        c->name, d->table->qualified.ptr);
    kl_err_hint(d->err, KL_FILE_COLUMN_HINT);
    return KL_E_CONSTRAINT;
}

/* Advances *after to the next entry that records a row's use of the file. Returns KL_E_NOT_FOUND if there is none. */
static enum kl_rc next_use(struct kl__dml *d, int64_t id, struct kl_key *after) {
    struct kl_key uses;
    kl_file_column_key_uses(&uses, &d->scope, d->table->id, id);
    struct kl_iter *it =
        kl_batch_iter(d->shard->batch, &(struct kl_iter_options){.cf = KL_CF_IDX, .prefix = kl_key_view(&uses)});
    kl_iter_seek(it, kl_key_view(after));
    if (kl_iter_valid(it) && kl_slice_eq(kl_iter_key(it), kl_key_view(after))) {
        kl_iter_next(it);
    }
    bool found = kl_iter_valid(it);
    if (found) {
        after->len = (uint16_t)KL_MIN(kl_iter_key(it).len, sizeof(after->data));
        memcpy(after->data, kl_iter_key(it).ptr, after->len);
    }
    KL_TRY(kl_iter_end(it, KL_OK, d->err));
    return found ? KL_OK : KL_E_NOT_FOUND;
}

static bool sees_all_rows(const struct kl__dml *d) {
    return d->policy_state == NULL || d->cmd->bound->plan->write->file_policy_filter == NULL;
}

/* Returns KL_OK if the caller may reference the file, and KL_E_NOT_FOUND otherwise. */
static enum kl_rc check_file_access(
    struct kl__dml *d, const struct kl_file_column_record *f, kl__row_visible_fn *is_visible) {
    struct kl_key use;
    const struct kl_session *s = d->cmd->ctx->session;
    bool seen = sees_all_rows(d) ||
                (f->uploader.len > 0 && kl_slice_eq(f->uploader, d->table->type == KL_TABLE_USER ? s->actor : s->user));
    kl_file_column_key_uses(&use, &d->scope, d->table->id, f->id);
    for (size_t i = 1; !seen; i++) {
        struct kl_arena_mark mark = kl_arena_mark(&d->writer->scratch);
        KL_TRY(next_use(d, f->id, &use));
        enum kl_rc rc = is_visible(d, i, kl_file_column_key_last(kl_key_view(&use)), &seen);
        if (kl_ignore_missing(rc) != KL_OK) {
            /* KL_E_NOT_FOUND is not an error here: the entry that records a dropped column's use of the file can
             * outlive its row. */
            return rc;
        }
        kl_arena_rewind(&d->writer->scratch, mark);
    }
    return KL_OK;
}

/* Copies a file from another table, and reads its new record. Returns KL_E_FILE_NOT_FOUND if the caller has no access
 * to such a file. */
static enum kl_rc copy_file(struct kl__dml *d, int64_t id, struct kl_file_column_record *ret) {
    if (d->cmd->ctx->is_restore || !kl_table_is_stored(d->table)) {
        return KL_E_FILE_NOT_FOUND;
    }
    if (!kl__writer_may_wait(d->writer)) {
        return KL_E_NEEDS_POOL;
    }
    KL__EACH_MODULE (m, d->writer->engine, copy_file) {
        KL_TRY(m->copy_file(d, id));
    }
    return find_file(d, id, ret);
}

/* Accepts a reference without a file only if it is being imported. Any other reference that a server has generated may
 * be that of a file in another user's partition, which the client expects to be copied. */
static enum kl_rc check_dangling(struct kl__dml *d, const struct kl_column *c, struct kl_slice reference) {
    const struct kl__context *ctx = d->cmd->ctx;
    /* If the request uploaded files, a missing file means that the table was replaced since the upload. */
    if (ctx->session->actor_role < KL_ROLE_SERVICE || ctx->has_uploads || !sees_all_rows(d)) {
        return reject_value(d, c, true);
    }

    bool is_import = ctx->is_restore || d->is_undo || d->cmd->rejected_rows != NULL ||
                     kl_slice_eq_str(kl_slice_trim(kl_json_member(reference, KL_S("detached"))), "true");
    struct kl_slice quoted_digest = kl_slice_trim(kl_json_member(reference, KL_S("sha256")));
    if (is_import || quoted_digest.len != 2 * KL_FILE_COLUMN_SHA_BYTES + 2) {
        return KL_OK;
    }
    reject_value(d, c, true);
    kl_err_hint(d->err, "Copy another user's file through a SHARED table, or upload it again. To store a reference "
                        "without its file, add \"detached\":true to it.");
    return KL_E_CONSTRAINT;
}

/* Validates one file reference, and replaces it with the canonical reference built from the file's record. */
static enum kl_rc resolve_value(
    struct kl__dml *d, const struct kl_column *c, struct kl_val *v, kl__row_visible_fn *is_visible) {
    struct kl_file_column_record f;
    int64_t id;
    if (!kl_file_column_reference_id(kl_val_slice(v), &id)) {
        return reject_value(d, c, false);
    }
    bool is_restored = d->earlier_vals != NULL && kl_val_same(&d->earlier_vals[c - d->table->cols], v);
    enum kl_rc rc = find_file(d, id, &f);
    if (rc == KL_OK && !is_restored) {
        rc = check_file_access(d, &f, is_visible);
    }
    if (rc == KL_E_NOT_FOUND) {
        rc = copy_file(d, id, &f);
    }
    if (rc == KL_E_FILE_NOT_FOUND) {
        return check_dangling(d, c, kl_val_slice(v));
    }
    KL_TRY(rc);
    struct kl_buf text = {0};
    kl_file_column_put_reference(&f, &text);
    struct kl_slice copy = text.failed ? KL_SLICE_NONE : kl_arena_dup(&d->writer->scratch, kl_buf_view(&text));
    kl_buf_deinit(&text);
    *v = kl_val_str(KL_T_FILE, copy);
    return copy.ptr != NULL ? KL_OK : kl_fail_memory(d->err);
}

static enum kl_rc reject_document(struct kl__dml *d, const struct kl_column *c) {
    kl_fail(d->err, KL_E_CONSTRAINT, "cannot assign another document to column \"%s\" of table \"%s\"", c->name,
        d->table->qualified.ptr);
    kl_err_hint(d->err, KL_DOCUMENT_HINT);
    return KL_E_CONSTRAINT;
}

/* Returns the expression for target i of an INSERT with a query or of an action of MERGE, or NULL if it is unknown. */
static const struct kl_expr *inserted_expr(const struct kl_plan *p, size_t i) {
    const struct kl_select *select = p->write->query->select;
    if (p->insert->cells != NULL) {
        return p->insert->cells[i];
    }
    return select != NULL && i < select->n_output ? select->output[i] : NULL;
}

/* Returns true if the query of an INSERT supplies a literal or a parameter for the column, as VALUES would. */
static bool selects_literal(const struct kl_plan *p, size_t column) {
    for (size_t i = 0; p->kind == KL_PLAN_INSERT && p->insert->conflict == NULL && i < p->insert->n_targets; i++) {
        const struct kl_expr *e = p->insert->targets[i] == column ? inserted_expr(p, i) : NULL;
        if (e != NULL) {
            e = e->kind == KL_EXPR_KIND_CAST ? e->args[0] : e;
            /* CREATE TABLE AS binds NULL as a placeholder for the values of its own query. */
            return (kl_expr__is_const(e) && !e->value.null) || e->kind == KL_EXPR_KIND_PARAM;
        }
    }
    return false;
}

static bool has_documents(const struct kl_table *t) {
    bool has = false;
    for (size_t i = 0; !has && i < t->n_cols; i++) {
        has = t->cols[i].type.id == KL_T_DOCUMENT;
    }
    return has;
}

/* Rejects an id that comes from another table, because its content would not follow it. A query can read ids from any
 * partition or file. Other statements, such as that of a trigger, are checked against the user's and the shared
 * documents. If another Raft group stores those, the only accepted id is the placeholder of a dump, and only from a
 * backend or an administrator. */
static enum kl_rc reject_copied_document(struct kl__dml *d, const struct kl_column *c, int64_t id) {
    const struct kl_bound *bound = d->cmd->bound;
    if (bound != NULL && bound->plan->write != NULL && bound->plan->write->query != NULL &&
        !selects_literal(bound->plan, (size_t)(c - d->table->cols))) {
        return reject_document(d, c);
    }

    struct kl_engine *e = d->writer->engine;
    const struct kl_slice user = d->cmd->ctx->session->user;
    bool is_placeholder = id == KL_DOCUMENT_ID_MIN && d->cmd->ctx->session->actor_role > KL_ROLE_USER;
    for (size_t i = 0; i < kl_cat_n_tables(d->writer->cat); i++) {
        const struct kl_table *t = kl_cat_table_at(d->writer->cat, i);
        if (!t->has_files || !kl_table_is_stored(t) || (t->type == KL_TABLE_USER && user.len == 0)) {
            continue;
        }
        const struct kl_scope scope = kl_table_scope(t, user, e->user_shards);
        if (!is_placeholder && !kl__owns_shard(e, scope.shard) && has_documents(t)) {
            return reject_document(d, c);
        }
        struct kl_pinned size = {0};
        struct kl_key key;
        kl_file_column_key_document_size(&key, &scope, t->id, id);
        enum kl_rc rc = kl_kv_get(e->options.store, NULL, KL_CF_IDX, kl_key_view(&key), &size, d->err);
        kl_pinned_release(&size);
        if (rc == KL_OK) {
            return reject_document(d, c);
        }
        if (rc != KL_E_NOT_FOUND) {
            return rc;
        }
    }
    return KL_OK;
}

/* Validates a new DOCUMENT value. The row's policies protect the content, so no two rows may ever have the same id. An
 * id from a client, as in a dump, is therefore replaced with a random one. It is rejected if the client evidently
 * expects to copy or replace content. */
static enum kl_rc resolve_document(struct kl__dml *d, const struct kl_column *c, struct kl_val *v, bool replaces) {
    const struct kl__context *ctx = d->cmd->ctx;
    int64_t id, bytes;
    if (ctx->is_restore) {
        return KL_OK;
    }
    if (!kl_document_id(kl_val_slice(v), &id)) {
        return reject_document(d, c);
    }
    bool is_referenced;
    KL_TRY(kl__file_is_referenced(d->shard, &d->scope, d->table->id, id, &is_referenced, d->err));
    if (is_referenced) {
        return reject_document(d, c);
    }
    if (d->is_undo) {
        return KL_OK;
    }
    KL_TRY(kl__document_size(&(struct kl__document){d->writer, d->shard, &d->scope, d->table->id, id}, &bytes, d->err));
    if (bytes == 0 && id == ctx->document_id && d->table->id == ctx->document_table) {
        return KL_OK;
    }
    if (bytes > 0 || replaces) {
        return reject_document(d, c);
    }
    KL_TRY(reject_copied_document(d, c, id));
    const char *text = kl_arena_printf(&d->writer->scratch, "%lld", (long long)kl__document_new_id(0));
    *v = kl_val_str(KL_T_DOCUMENT, kl_slice_str(text));
    return text != NULL ? KL_OK : kl_fail_memory(d->err);
}

enum kl_rc kl__files_resolve(
    struct kl__dml *d, const struct kl_val *old_vals, struct kl_val *vals, kl__row_visible_fn *is_visible) {
    for (size_t i = 0; d->table->has_files && i < d->table->n_cols; i++) {
        const struct kl_column *c = &d->table->cols[i];
        if (!kl_type_is_reference(c->type.id) || vals[i].null) {
            continue;
        }
        bool replaces = old_vals != NULL && !old_vals[i].null;
        if (replaces && kl_slice_eq(kl_val_slice(&old_vals[i]), kl_val_slice(&vals[i]))) {
            continue;
        }
        if (c->type.id == KL_T_DOCUMENT) {
            KL_TRY(resolve_document(d, c, &vals[i], replaces));
        } else {
            KL_TRY(resolve_value(d, c, &vals[i], is_visible));
        }
    }
    return KL_OK;
}

/* ---- use entries ---- */

/* Deduplicates content that was uploaded twice concurrently. The later file takes over the path of the earlier one, and
 * its own object is marked as garbage. Also adds the entry that finds the file by its SHA-256. */
static enum kl_rc share_content(struct kl__dml *d, struct kl_file_column_record *f) {
    struct kl_file_column_record other;
    struct kl_key prefix, own;
    kl_file_column_key_content(&prefix, &d->scope, d->table->id, f->sha256, -1);
    struct kl_iter *it =
        kl_batch_iter(d->shard->batch, &(struct kl_iter_options){.cf = KL_CF_IDX, .prefix = kl_key_view(&prefix)});
    kl_iter_seek_first(it);
    int64_t id = kl_iter_valid(it) ? kl_file_column_key_last(kl_iter_key(it)) : 0;
    enum kl_rc rc = kl_iter_status(it, d->err);
    kl_iter_free(it);
    if (rc == KL_OK && id != 0 && id != f->id) {
        rc = find_file(d, id, &other);
        if (rc == KL_OK && !kl_slice_eq(other.path, f->path)) {
            kl__garbage_put(d->writer, d->shard, kl_arena_dup(&d->writer->scratch, f->storage_id).ptr,
                kl_arena_dup(&d->writer->scratch, f->path).ptr);
            f->storage_id = other.storage_id;
            f->path = other.path;
            f->header = other.header;
            f->checksum = other.checksum;
        }
    }
    kl_file_column_key_content(&own, &d->scope, d->table->id, f->sha256, f->id);
    kl_batch_put(d->shard->batch, KL_CF_IDX, kl_key_view(&own), KL_SLICE_NONE);
    return kl_ignore_missing(rc);
}

/* Marks a new file as referenced when the first row references it, so that the next startup does not delete it. */
static enum kl_rc mark_referenced(struct kl__dml *d, struct kl_file_column_record *f) {
    struct kl_key k;
    struct kl_buf record;
    if (f->uploader.len == 0) {
        KL_TRY(share_content(d, f));
    }
    f->is_new = false;
    kl_buf_init(&record, RECORD_BYTES);
    kl_file_column_encode(f, &record);
    kl_file_column_key(&k, &d->scope, d->table->id, f->id);
    kl_batch_put(d->shard->batch, KL_CF_IDX, kl_key_view(&k), kl_buf_view(&record));
    kl_buf_deinit(&record);
    kl_file_column_key_due(&k, &d->scope, d->table->id, KL_FILE_COLUMN_DUE_AT_START, f->id);
    kl_batch_del(d->shard->batch, KL_CF_IDX, kl_key_view(&k));
    return KL_OK;
}

static bool references_file(const struct kl__dml *d, size_t col, const struct kl_val *vals, int64_t *ret_id) {
    return kl_file_column_value_id(d->table->cols[col].type.id, &vals[col], ret_id);
}

enum kl_rc kl__files_row_added(struct kl__dml *d, const struct kl_val *vals, int64_t seq) {
    struct kl_file_column_record f;
    struct kl_key k;
    int64_t id;
    for (size_t i = 0; d->table->has_files && i < d->table->n_cols; i++) {
        if (!references_file(d, i, vals, &id)) {
            continue;
        }
        bool is_file = d->table->cols[i].type.id == KL_T_FILE;
        if (!is_file && (d->is_undo || d->cmd->ctx->is_restore)) {
            kl__document_owner_key(&k, &d->scope, d->table->id, id);
            kl_batch_del(d->shard->batch, KL_CF_IDX, kl_key_view(&k));
        }
        enum kl_rc rc = is_file ? find_file(d, id, &f) : KL_OK;
        if (rc == KL_OK) {
            kl_file_column_key_use(&k, &d->scope, d->table->id, id, d->table->cols[i].id, seq);
            kl_batch_put_seq(d->shard->batch, KL_CF_IDX, kl_key_view(&k), KL_SLICE_NONE, KL_SEQ_IN_KEY);
            rc = is_file && f.is_new ? mark_referenced(d, &f) : KL_OK;
        }
        KL_TRY(kl_ignore_missing(rc));
    }
    return KL_OK;
}

/* Records the owner of a row that no longer references a document, so that an erasure still finds the document. */
static void record_owner(struct kl__dml *d, const struct kl_val *old_vals, int64_t id) {
    char buffer[OWNER_BYTES];
    struct kl_buf owner = kl_buf_on(buffer, sizeof(buffer));
    struct kl_key k;
    int col = kl_table_owner_col(d->table);
    if (col < 0 || old_vals[col].null) {
        return;
    }
    kl_val_to_text(&old_vals[col], &owner);
    if (!owner.failed) {
        kl__document_owner_key(&k, &d->scope, d->table->id, id);
        kl_batch_put(d->shard->batch, KL_CF_IDX, kl_key_view(&k), kl_buf_view(&owner));
    }
}

/* Schedules the check of a file that a row no longer references. The entry has the row's keys, because no version of
 * the row may remain by which an erasure could find the file. */
static void put_due(struct kl__dml *d, const struct kl_val *old_vals, int64_t due_ms, int64_t id) {
    const struct kl_row_head head = {.schema_version = d->table->version, .seq = 1, .origin_seq = 1};
    kl_auto_buf row = {0};
    bool has_row = d->table->type == KL_TABLE_SHARED && d->cmd->ctx->erasure == NULL &&
                   kl_reduce_values_to_keys(d->table, &head, old_vals, &row) == KL_OK;
    struct kl_key k;
    kl_file_column_key_due(&k, &d->scope, d->table->id, due_ms, id);
    kl_batch_put(d->shard->batch, KL_CF_IDX, kl_key_view(&k), has_row ? kl_buf_view(&row) : KL_SLICE_NONE);
}

void kl__files_row_removed(
    struct kl__dml *d, const struct kl_val *old_vals, int64_t old_seq, const struct kl_val *vals) {
    struct kl_key k;
    int64_t id;
    for (size_t i = 0; d->table->has_files && i < d->table->n_cols; i++) {
        if (!references_file(d, i, old_vals, &id)) {
            continue;
        }
        kl_file_column_key_use(&k, &d->scope, d->table->id, id, d->table->cols[i].id, old_seq);
        kl_batch_del_seq(d->shard->batch, KL_CF_IDX, kl_key_view(&k));
        if (vals == NULL || vals[i].null || !kl_slice_eq(kl_val_slice(&vals[i]), kl_val_slice(&old_vals[i]))) {
            if (id >= KL_DOCUMENT_ID_MIN && d->cmd->ctx->erasure == NULL) {
                record_owner(d, old_vals, id);
            }
            int64_t due_ms = d->cmd->ctx->erasure != NULL ? KL__FILE_DUE_ERASED
                                                          : kl_clock_wall_ms() + kl_table_retention_ms(d->table);
            put_due(d, old_vals, due_ms, id);
        }
    }
}
