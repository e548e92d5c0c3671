/* Finds a file for a caller who may see it, and reads it. If policies apply to the caller, a row that references the
 * file must be visible to the caller at the time of the request. An earlier row version also counts if the caller could
 * read it, except for signed links. */
#include "auth/privilege.h"
#include "modules/files/internal.h"

#include "modules/users/users.h"
#include "object_store/errors.h"
#include "sql/bind/policy/settings.h"
#include "sql/sql.h"
#include "storage/files/corrupt_files.h"
#include "storage/files/encrypted_upload.h"
#include "storage/files/replicas.h"
#include "storage/history/files.h"
#include "storage/rpc/group_requests.h"
#include "storage/rpc/routing.h"
#include "storage/writer/closed_tables.h"
#include "storage/writer/shard_map.h"
#include "txn/dml/dml.h"

#include <xxhash.h>

#define POLICY_TIMEOUT_MS 30000
#define MAX_ATTEMPTS 8 /* maximum number of attempts if the catalog keeps changing */

/* ---- permissions ---- */

/* The session that is looking up a file, and the table in which it searches. */
struct search {
    struct kl_engine *engine;
    struct kl_session session;
    struct kl_cat *cat;
    struct kl_table *table;
    struct kl_arena *arena;
    bool in_history; /* references from earlier row versions in the table's history also grant access to the file */
};

static enum kl_rc may_search(const struct search *s, struct kl_err *err) {
    KL_TRY(kl_auth_need_select(&s->session, s->cat, s->table, err));
    KL_TRY(kl_sql_need_force_choice(s->cat, &s->session, s->table, err));
    KL_TRY(kl_sql_need_user_choice(s->cat, &s->session, s->table, err));
    return kl_auth_has_policy_filter(&s->session, s->table)
               ? KL_OK
               : kl_auth_may_read(kl_auth_role_for_table(&s->session, s->table), s->table, err);
}

/* Rejects a SHARED table whose rows, which determine the access to its files, may be stale. */
static enum kl_rc check_current(const struct kl_file_address *a, const struct kl_table *t, struct kl_err *err) {
    if (a->lacks_global_data && t->type == KL_TABLE_SHARED) {
        return kl_fail(err, KL_E_CLUSTER_UNAVAILABLE, "cannot check the access to this file with group 0; try again");
    }
    return KL_OK;
}

/* Resolves the table of the address, switches the session to the file's owner if that is another user, and checks read
 * permission. */
static enum kl_rc choose_table(struct search *s, const struct kl_file_address *a, struct kl_err *err) {
    const struct kl_table *t = s->table = kl_cat_table(s->cat, kl_cat_resolve_namespace(s->cat, a->ns), a->table);
    if (t == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "Table '%.*s:%.*s' not found", KL_FMT(a->ns), KL_FMT(a->table));
    }
    if (!kl_table_is_stored(t)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "STREAM and system tables cannot contain files");
    }
    if (a->user.len > 0 && t->type == KL_TABLE_SHARED) {
        return kl_fail(err, KL_E_INVALID_INPUT, "user_id is only valid for files of USER tables");
    }
    if (a->user.len > 0 && !kl_slice_eq(a->user, s->session.user)) {
        KL_TRY(kl_engine_act_as(s->engine, &s->session, a->user, s->arena, err));
    }
    KL_TRY(check_current(a, t, err));
    KL_TRY(may_search(s, err));
    return kl__check_not_closed(s->engine, t, err);
}

/* ---- finding a file ---- */

static enum kl_rc no_file(struct kl_err *err) { return kl_fail(err, KL_E_FILE_NOT_FOUND, "File not found"); }

/* Reads and decodes a file's record into the arena. Returns KL_E_FILE_NOT_FOUND if there is none. */
static enum kl_rc read_record(struct kl_engine *e, const struct kl_scope *scope, uint32_t table, int64_t id,
    struct kl_arena *arena, struct kl_file_column_record *ret, struct kl_err *err) {
    struct kl_pinned record;
    struct kl_key k;
    kl_file_column_key(&k, scope, table, id);
    enum kl_rc rc = kl_kv_get(e->options.store, NULL, KL_CF_IDX, kl_key_view(&k), &record, err);
    if (rc != KL_OK) {
        return rc == KL_E_NOT_FOUND ? no_file(err) : rc;
    }
    struct kl_slice copy = kl_arena_dup(arena, record.value);
    kl_pinned_release(&record);
    KL_TRY_ALLOC(copy.ptr != NULL, err);
    KL_TRY(kl_file_column_decode(copy, id, ret, err));
    ret->path = kl_arena_dup(arena, ret->path); /* copied so that the strings are NUL-terminated */
    ret->storage_id = kl_arena_dup(arena, ret->storage_id);
    return ret->path.ptr != NULL && ret->storage_id.ptr != NULL ? KL_OK : kl_fail_memory(err);
}

static bool is_dir_name(struct kl_slice sub) {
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

/* Returns KL_OK if any row in the index entries with the prefix `uses` passes the scan's policy filter, and
 * KL_E_NOT_FOUND otherwise. */
static enum kl_rc find_visible_row(
    struct kl_engine *e, const struct kl_scan *scan, struct kl_slice uses, struct kl_err *err) {
    struct kl__finder *finder;
    struct kl_val none;
    enum kl_rc rc = KL_E_NOT_FOUND;
    KL_TRY(kl__finder_new(e, scan, &finder, err));
    struct kl_iter *it =
        kl_iter_new(e->options.store, &(struct kl_iter_options){.cf = KL_CF_IDX, .prefix = uses, .snap = scan->snap});
    for (kl_iter_seek_first(it); rc == KL_E_NOT_FOUND && kl_iter_valid(it); kl_iter_next(it)) {
        rc = kl__find_row(finder, kl_file_column_key_last(kl_iter_key(it)), 0, &none, err);
        rc = rc == KL_E_ROW_FILTERED || rc == KL_E_END ? KL_E_NOT_FOUND : rc;
    }
    kl__finder_free(finder);
    return kl_iter_end(it, rc, err);
}

/* Checks that the caller may read an earlier row version that references the file. Returns KL_E_NOT_FOUND if no such
 * version passes the scan's policy filter. */
static enum kl_rc check_history_access(
    const struct search *s, const struct kl_scan *scan, int64_t id, struct kl_err *err) {
    if (!s->in_history) {
        return KL_E_NOT_FOUND;
    }
    KL_TRY(kl__history_check_file_visible(s->engine, scan, id, err));
    return kl_auth_may_read_history(&s->session, s->table, err);
}

/* Checks that the caller can see a row that references the file, using the policy filter of a SELECT by the caller.
 * Returns KL_E_NOT_FOUND if no such row is visible, or KL_E_STALE_PLAN if the catalog has changed. */
static enum kl_rc check_policy_access(const struct search *s, int64_t id, struct kl_slice uses, struct kl_err *err) {
    struct kl_engine *e = s->engine;
    const struct kl_sql_ctx ctx = {.cat = s->cat, .session = &s->session};
    const struct kl_deadline until = {.deadline_ns = kl__deadline_in(POLICY_TIMEOUT_MS), .cancelled = &e->stopping};
    kl_autofree char *sql = kl_xprintf("SELECT _seq FROM \"%s\".\"%s\"", s->table->ns, s->table->name);
    struct kl_steps steps = kl_steps_with_deadline(until);
    struct kl_eval ev = {.session = &s->session, .now_us = kl_clock_wall_us(), .ids = e->options.ids, .steps = &steps};
    struct kl_policy_state g;
    struct kl_bound b;
    KL_TRY(kl_sql_bind(&ctx, kl_slice_str(sql), NULL, 0, s->arena, &b, err));
    KL_ASSERT(b.plan->policy_filter != NULL);
    kl_policy_state_init(&g, e, b.plan, &ev);
    g.base_scan =
        (struct kl_scan){.thread = KL_THREAD_BACKGROUND, .snap = kl_snapshot_take(e->options.store), .until = &until};
    const struct kl_scan scan = {.thread = KL_THREAD_BACKGROUND,
        .table = s->table,
        .user = s->session.user,
        .snap = g.base_scan.snap,
        .until = &until,
        .arena = s->arena,
        .policy_filter = b.plan->policy_filter,
        .policy_state = &g};
    /* Acquire the catalog after taking the snapshot, so that its table definitions can decode every row in the
     * snapshot. */
    struct kl_cat *now = kl_catalog_acquire(e->options.catalog);
    enum kl_rc rc =
        kl_cat_version(now) == kl_cat_version(s->cat) ? find_visible_row(e, &scan, uses, err) : KL_E_STALE_PLAN;
    rc = rc == KL_E_NOT_FOUND ? check_history_access(s, &scan, id, err) : rc;
    kl_cat_release(now);
    kl_policy_state_deinit(&g);
    kl_snapshot_release(e->options.store, scan.snap);
    kl_bound_release(&b);
    return rc;
}

/* Reads the file with this ID if a row that the caller can see references it. Returns KL_E_FILE_NOT_FOUND otherwise. */
static enum kl_rc find_referenced(
    const struct search *s, int64_t id, struct kl_file_column_record *ret, struct kl_err *err) {
    const struct kl_scope scope = kl_table_scope(s->table, s->session.user, s->engine->user_shards);
    struct kl_key k;
    if (kl__is_sharded(s->engine)) {
        KL_TRY(kl__fence_read(s->engine, s->table, s->session.user, NULL, err));
    }
    KL_TRY(read_record(s->engine, &scope, s->table->id, id, s->arena, ret, err));
    kl_file_column_key_uses(&k, &scope, s->table->id, id);
    const struct kl_iter_options uses = {.cf = KL_CF_IDX, .prefix = kl_key_view(&k)};
    const struct kl_scan all = {.thread = KL_THREAD_BACKGROUND,
        .table = s->table,
        .user = s->session.user,
        .arena = s->arena,
        .bypass_policies = true};
    bool has_policies = kl_auth_has_policy_filter(&s->session, s->table);
    enum kl_rc rc =
        has_policies ? check_policy_access(s, id, uses.prefix, err) : kl_kv_has(s->engine->options.store, &uses, err);
    rc = rc == KL_E_NOT_FOUND && !has_policies ? check_history_access(s, &all, id, err) : rc;
    return rc == KL_E_NOT_FOUND ? no_file(err) : rc;
}

/* Calls find_referenced for a download, and also sets the key of the file's record. */
static enum kl_rc find_to_open(const struct search *s, int64_t id, struct kl_open_file *ret, struct kl_err *err) {
    const struct kl_scope scope = kl_table_scope(s->table, s->session.user, s->engine->user_shards);
    kl_file_column_key(&ret->key, &scope, s->table->id, id);
    return find_referenced(s, id, &ret->about, err);
}

/* ---- originals of copies ---- */

/* Returns true if the statement can copy files from the table. With sharding, a write to a SHARED table cannot read a
 * user's partition, even if this Raft group has it. */
static bool is_source(const struct kl__dml *d, const struct kl_table *t) {
    uint64_t temporary = kl_temporary_number(kl_slice_str(t->ns));
    if (!t->has_files || t->id == d->table->id ||
        (temporary != 0 && temporary != kl_session_temporary(d->cmd->ctx->session))) {
        return false;
    }
    return t->type == KL_TABLE_SHARED ||
           (d->user.len > 0 && (d->table->type == KL_TABLE_USER || !kl__is_sharded(d->writer->engine)));
}

/* Reads the record of a file in s->table if the caller has uploaded it or can download it. The owner of a partition and
 * the privileged roles can also copy a deleted file during its retention period. */
static enum kl_rc find_original(
    const struct search *s, const struct kl__dml *d, int64_t id, struct kl_file_column_record *ret) {
    const struct kl_scope scope = kl_table_scope(s->table, s->session.user, s->engine->user_shards);
    bool is_own = s->table->type == KL_TABLE_USER;
    KL_TRY(read_record(s->engine, &scope, s->table->id, id, s->arena, ret, d->err));
    if (ret->uploader.len > 0 && kl_slice_eq(ret->uploader, is_own ? s->session.actor : s->session.user) &&
        (ret->is_new || s->session.agent == NULL)) {
        return KL_OK;
    }
    if (d->cmd->ctx->erasure != NULL && !is_own && s->table->n_triggers > 0) {
        return KL_OK; /* an erasure has no caller, and an audit trigger must not block it by copying a deleted row */
    }
    if (may_search(s, d->err) != KL_OK) {
        return KL_E_FILE_NOT_FOUND;
    }

    /* A trigger copies an upload before any committed row references it. */
    bool needs_no_row = is_own || kl_auth_bypasses_policies(&s->session) || (ret->is_new && d->cmd->ctx->has_uploads);
    if (needs_no_row && !kl_auth_has_policy_filter(&s->session, s->table)) {
        return KL_OK;
    }
    return find_referenced(s, id, ret, d->err);
}

/* Responds with the feed position of group 0 as a u64. */
static enum kl_rc serve_position(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    KL_TRY(kl__wait_until_current(e, true, err));
    kl_buf_le64(response, e->sharding->feed_position);
    return KL_OK;
}

const struct kl_peer_source kl__file_position_service = {.kind = "file-position", .handle = serve_position};

/* Waits until this node has the current rows of SHARED tables, which the statement itself may not have needed. */
static enum kl_rc await_global_data(struct kl_engine *e, struct kl_err *err) {
    kl_auto_buf response = {0};
    struct kl_reader r;
    KL_TRY(kl__request_from_group(e, &(struct kl__group_request){.name = "file-position/"}, &response, err));
    kl_reader_init(&r, kl_buf_view(&response));
    return kl__wait_for_feed(e, kl_read_le64(&r), err);
}

/* Calls find_original for the committed tables of one type, until it finds the file. */
static enum kl_rc find_in_tables(
    struct search *s, const struct kl__dml *d, enum kl_table_type type, int64_t id, struct kl_file_column_record *ret) {
    s->cat = kl_catalog_acquire(s->engine->options.catalog);
    enum kl_rc rc = KL_E_FILE_NOT_FOUND;
    for (size_t i = 0; rc == KL_E_FILE_NOT_FOUND && i < kl_cat_n_tables(s->cat); i++) {
        s->table = kl_cat_table_at(s->cat, i);
        if (s->table->type == type && is_source(d, s->table)) {
            s->in_history = type == KL_TABLE_USER || s->table->options.history_seconds > 0;
            rc = find_original(s, d, id, ret);
        }
    }
    kl_cat_release(s->cat);
    if (rc == KL_OK || rc == KL_E_FILE_NOT_FOUND) {
        kl_err_clear(d->err); /* the errors of other tables would reveal where the file is */
    }
    return rc;
}

enum kl_rc kl__file_find_original(
    const struct kl__dml *d, int64_t id, struct kl_arena *arena, struct kl_file_column_record *ret) {
    struct search s = {.engine = d->writer->engine, .session = *d->cmd->ctx->session, .arena = arena};
    s.session.in_definer = false; /* the caller can put any file ID in an argument */
    enum kl_rc rc = find_in_tables(&s, d, KL_TABLE_USER, id, ret);
    if (rc != KL_E_FILE_NOT_FOUND) {
        return rc;
    }
    if (!kl__owns_global_data(s.engine)) {
        KL_TRY(await_global_data(s.engine, d->err));
    }
    return find_in_tables(&s, d, KL_TABLE_SHARED, id, ret);
}

/* ---- signed links ---- */

/* Searches all tables for the file of a signed link, with the role and claims of the user who created the link. */
static enum kl_rc find_linked(struct kl_engine *e, const struct kl_file_address *a, int64_t id, struct kl_arena *arena,
    struct kl_open_file *ret, struct kl_err *err) {
    struct kl_user u;
    enum kl_rc rc = kl_user_get(e->options.store, a->user, arena, &u, err);
    if (rc == KL_E_NOT_FOUND || (rc == KL_OK && !kl_user_can_login(&u))) {
        return no_file(err);
    }
    KL_TRY(rc);

    struct search s = {.engine = e,
        .session = {.user = u.id,
            .role = u.role,
            .actor = u.id,
            .actor_role = u.role,
            .acts_for_all = kl_user_acts_for_all(&u)},
        .arena = arena};
    KL_TRY(kl_user_claims(&u, arena, &s.session.claims, err));

    s.cat = kl_catalog_acquire(e->options.catalog);
    rc = KL_E_FILE_NOT_FOUND;
    for (size_t i = 0; rc == KL_E_FILE_NOT_FOUND && i < kl_cat_n_tables(s.cat); i++) {
        s.table = kl_cat_table_at(s.cat, i);
        if (s.table->has_files && kl_table_is_stored(s.table) && may_search(&s, err) == KL_OK) {
            rc = find_to_open(&s, id, ret, err);
        }
    }
    if (rc == KL_OK) {
        rc = check_current(a, s.table, err);
    }
    kl_cat_release(s.cat);
    return rc == KL_E_FILE_NOT_FOUND ? no_file(err) : rc;
}

/* Lists the file in system.problems if `rc` means that it is corrupt or missing. Returns `rc`. */
static enum kl_rc note_corruption(const struct kl_open_file *f, enum kl_rc rc, const struct kl_err *err) {
    if (rc == KL_E_CORRUPT && f->key.len > 0) {
        kl__note_corrupt_file(f->engine, KL_CF_IDX, kl_key_view(&f->key), f->about.path.ptr, err);
    }
    return rc;
}

enum kl_rc kl__file_open_content(struct kl_engine *e, struct kl_open_file *f, struct kl_err *err) {
    const struct kl__stored_file file = {
        f->about.storage_id.ptr, f->about.path.ptr, kl_file_column_stored_size(&f->about), f->about.checksum};
    f->engine = e;
    enum kl_rc rc = kl__replica_ensure(e, &file, NULL, err);
    if (kl_ignore_missing(rc) != KL_OK) { /* a missing file is reported when it is read */
        return note_corruption(f, rc, err);
    }
    KL_TRY(kl__archive_open(e, f->about.storage_id.ptr, &f->storage, err));
    if (f->about.header.len > 0) {
        rc = kl__upload_reader_new(e, f->storage, &f->about, &f->reader, err);
        if (rc != KL_OK) {
            kl_engine_file_close(e, f);
        }
        return rc;
    }
    f->digest = XXH3_createState(); /* if this allocation fails, the checksum is not verified */
    if (f->digest != NULL) {
        XXH3_64bits_reset(f->digest);
    }
    return KL_OK;
}

enum kl_rc kl_file_address_check_link(const struct kl_file_address *a, int64_t *ret_id, struct kl_err *err) {
    if (!kl_file_column_stored_id(a->name, ret_id) ||
        !kl_file_column_check_link(a->user, *ret_id, a->expires_s, a->signature)) {
        return kl_fail(err, KL_E_PERMISSION_DENIED, "the link is invalid or has expired");
    }
    return KL_OK;
}

static enum kl_rc open_link(struct kl_engine *e, const struct kl_file_address *a, struct kl_arena *arena,
    struct kl_open_file *ret, struct kl_err *err) {
    int64_t id;
    KL_TRY(kl_file_address_check_link(a, &id, err));
    KL_TRY(find_linked(e, a, id, arena, ret, err));
    return kl__file_open_content(e, ret, err);
}

/* ---- storages ---- */

enum kl_rc kl__translate_storage_error(const struct kl__open_storage *storage, enum kl_rc rc, struct kl_err *err) {
    bool is_local = kl__archive_is_filesystem(storage) && strcmp(kl__archive_id(storage), "local") == 0;
    bool is_unavailable = (rc == KL_E_IO || rc == KL_E_TIMEOUT) && !is_local;
    if (rc == KL_E_PERMISSION_DENIED || rc == KL_E_INVALID_CREDENTIALS ||
        (rc == KL_E_IO && err->argument == KL_OBJECT_STORE_MISCONFIGURED)) {
        /* Report an I/O error, because the cause is the storage's definition, and not the user's request. */
        if (err->hint[0] != '\0') {
            kl_log_warn("files", "storage \"%s\" is unusable. %s", kl__archive_id(storage), err->hint);
        }
        return err->rc = KL_E_IO;
    }
    if (!is_unavailable) {
        return rc;
    }
    kl_log_warn("files", "%s", err->msg);
    return kl_fail(err, KL_E_OVERLOADED, "the storage of this file is not responding; try again later");
}

/* ---- opening ---- */

/* Opens a file that is addressed by table, directory and name, after validating the path and the caller's access. */
static enum kl_rc open_address(struct kl_engine *e, const struct kl_file_address *a, struct kl_arena *arena,
    struct kl_open_file *ret, struct kl_err *err) {
    int64_t id;
    if (!is_dir_name(a->sub) || a->name.len == 0 || has_path(a->name)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "Invalid file path");
    }
    struct search s = {
        .engine = e, .session = *a->session, .cat = kl_catalog_acquire(e->options.catalog), .arena = arena};
    enum kl_rc rc = choose_table(&s, a, err);
    if (rc == KL_OK) {
        s.in_history = s.table->type == KL_TABLE_USER || s.table->options.history_seconds > 0;
        rc = kl_file_column_stored_id(a->name, &id) ? find_to_open(&s, id, ret, err) : no_file(err);
    } else if (a->hides_tables && kl_rc_http_status(rc) < 500) {
        rc = no_file(err);
    }
    kl_cat_release(s.cat);
    KL_TRY(rc);
    if (!kl_slice_eq(ret->about.sub, a->sub)) {
        return no_file(err);
    }
    return kl__file_open_content(e, ret, err);
}

enum kl_rc kl_engine_file_open(struct kl_engine *e, const struct kl_file_address *a, struct kl_arena *arena,
    struct kl_open_file *ret, struct kl_err *err) {
    for (int i = 0; i < MAX_ATTEMPTS; i++) {
        *ret = (struct kl_open_file){0};
        enum kl_rc rc = a->signature.len > 0 ? open_link(e, a, arena, ret, err) : open_address(e, a, arena, ret, err);
        if (rc != KL_E_STALE_PLAN) {
            return rc;
        }
    }
    return kl_fail(err, KL_E_OVERLOADED, "tables are being changed concurrently; try again");
}

static enum kl_rc check_content(struct kl_open_file *f, uint64_t offset, struct kl_slice piece, struct kl_err *err) {
    if (offset != f->checked || f->digest == NULL) {
        return KL_OK; /* a partial or out-of-order read cannot be verified */
    }
    XXH3_64bits_update(f->digest, piece.ptr, piece.len);
    f->checked += piece.len;
    if (f->checked >= f->about.size && XXH3_64bits_digest(f->digest) != f->about.checksum) {
        return kl_fail(err, KL_E_CORRUPT, "file %s in storage '%s' is corrupt: checksum mismatch", f->about.path.ptr,
            f->about.storage_id.ptr);
    }
    return KL_OK;
}

/* Reads, decrypts and verifies a range of the file. */
static enum kl_rc read_content(struct kl_open_file *f, uint64_t offset, size_t length, struct kl_buf *out,
    const struct kl_deadline *until, struct kl_err *err) {
    const struct kl_object_store_range range = {offset, length};
    size_t before = out->len;
    if (length == 0) {
        return KL_OK;
    }
    kl_pool_wait_begin();
    if (f->reader != NULL) {
        enum kl_rc rc = kl__upload_read(f->reader, (struct kl_crypto_range){offset, length}, out, until, err);
        kl_pool_wait_end();
        return kl__translate_storage_error(f->storage, rc, err);
    }
    enum kl_rc rc = kl_object_store_get(kl__archive_blob(f->storage), f->about.path.ptr, &range, out, until, err);
    kl_pool_wait_end();
    if (rc == KL_E_NOT_FOUND || (rc == KL_OK && out->len - before != length)) {
        return kl_fail(err, KL_E_CORRUPT, "file %s in storage '%s' is missing or too short", f->about.path.ptr,
            f->about.storage_id.ptr);
    }
    return rc == KL_OK ? check_content(f, offset, kl_slice(out->data + before, length), err)
                       : kl__translate_storage_error(f->storage, rc, err);
}

enum kl_rc kl_engine_file_read(struct kl_open_file *f, uint64_t offset, size_t length, struct kl_buf *out,
    const struct kl_deadline *until, struct kl_err *err) {
    return note_corruption(f, read_content(f, offset, length, out, until, err), err);
}

void kl_engine_file_close(struct kl_engine *e, struct kl_open_file *f) {
    kl__upload_reader_free(f->reader);
    f->reader = NULL;
    XXH3_freeState(f->digest);
    f->digest = NULL;
    kl__archive_close(e, f->storage);
    f->storage = NULL;
}
