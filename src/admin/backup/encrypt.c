#include "admin/backup/encrypt.h"
#include "admin/backup/index.h"
#include "modules/state.h"
#include "modules/users/erasure/erasure.h"
#include "modules/users/keyring.h"
#include "storage/history/format.h"
#include "storage/rpc/owner_key.h"

#include <stdlib.h>

#define ARENA_BYTES ((size_t)256 << 20)

#define scoped_arena __attribute__((cleanup(kl_arena_deinit))) struct kl_arena

/* ---- backups and logs ---- */

enum kl_rc kl__backup_require_keyring(struct kl_engine *e, struct kl_err *err) {
    struct kl_keyring_locations at;
    if (e->options.user_keys == NULL) {
        return KL_OK;
    }
    KL_TRY(kl_keyring_locations_get(e->options.user_keys, &at, err));
    if (at.current[0] == '\0') {
        kl_fail(err, KL_E_EXEC, "cannot back up an encrypted database that has no keyring");
        kl_err_hint(err, "Run ALTER ENCRYPTION SET KEYRING TO STORAGE 'id' 'path', or TO '/path'.");
        return KL_E_EXEC;
    }
    return KL_OK;
}

enum kl_rc kl__backup_key_ids(
    struct kl_engine *e, struct kl_snapshot *snap, struct kl_slice user, struct kl_buf *out, struct kl_err *err) {
    enum kl_rc rc = kl_user_key_ids(e->options.user_keys, snap, user, out, err);
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }
    if (e->stopping) {
        return kl_fail(err, KL_E_CANCELLED, "the server is stopping");
    }
    KL_TRY(kl__owner_key(e, user, &(struct kl_crypto_key){0}, err));
    return kl_user_key_ids(e->options.user_keys, NULL, user, out, err);
}

enum kl_rc kl__backup_owner_id(
    struct kl_engine *e, struct kl_snapshot *snap, struct kl_slice name, struct kl_buf *out, struct kl_err *err) {
    if (kl_user_id_check(name, NULL) != KL_OK) {
        return KL_E_NOT_FOUND;
    }
    enum kl_rc rc = kl_user_key_ids(e->options.user_keys, snap, name, out, err);
    if (rc == KL_E_NOT_FOUND && !kl__is_dropped(e, name)) {
        rc = kl__backup_key_ids(e, NULL, name, out, err);
    }
    out->len = KL_MIN(out->len, (size_t)KL_KEY_ID_BYTES);
    return rc;
}

void kl__backup_row_owner(const struct kl_table *t, struct kl_slice row, int64_t seq, struct kl_buf *out) {
    struct kl_row_view view;
    struct kl_val owner;
    int column = kl_table_owner_col(t);
    scoped_arena arena;
    kl_arena_init(&arena, ARENA_BYTES);
    if (column >= 0 && row.len > 0 && kl_table_open_row(t, row, seq, &view) == KL_OK &&
        kl_table_get(t, &view, (unsigned)column, &arena, &owner) == KL_OK && !owner.null) {
        kl_val_to_text(&owner, out);
    }
}

static enum kl_rc visit_change(
    const struct kl__change_record *c, kl__visit_owned *visit, void *ctx, struct kl_err *err) {
    kl_secret struct kl_buf record = {0};
    kl__record_encode(c, &record);
    return record.failed ? kl_fail_memory(err) : visit(ctx, c->actor, kl_buf_view(&record), err);
}

enum kl_rc kl__backup_change_versions(
    struct kl_slice record, int64_t id, kl__visit_owned *visit, void *ctx, struct kl_err *err) {
    struct kl__change_record whole;
    scoped_arena arena;
    kl_arena_init(&arena, ARENA_BYTES);
    KL_TRY(kl__record_decode(record, id, &arena, &whole, err));
    struct kl_slice owner = whole.user.len > 0 ? whole.user : whole.actor;

    struct kl__change_record part = whole;
    part.user = part.actor = part.token_id = part.token_name = part.reason = KL_S("");
    if (owner.len > 0) {
        KL_TRY(visit_change(&part, visit, ctx, err));
    }
    if (whole.actor.len > 0 && !kl_slice_eq(whole.actor, owner)) {
        part.actor = whole.actor;
        KL_TRY(visit_change(&part, visit, ctx, err));
    }
    return visit(ctx, owner, record, err);
}

/* ---- the backup job ---- */

struct kl__backup_encryption {
    struct kl__backup_keys keys;
    struct kl_crypto_key database_key;
    struct kl_backup_out *out;   /* the first file */
    struct kl_map users, owners; /* sets of the names that have a record in that file */
    /* The result of the last select_user. */
    bool has_user, is_erased;
    struct kl_buf user;
    struct kl_crypto_key key;
};

static enum kl_rc put_key_record(struct kl__backup_encryption *x, enum kl__key_record kind, struct kl_slice user,
    const struct kl_buf *ids, struct kl_err *err) {
    kl_secret struct kl_buf record = {0};
    kl_buf_u8(&record, (uint8_t)kind);
    kl_buf_lstr(&record, user);
    kl_buf_slice(&record, kl_buf_view(ids));
    KL_TRY_ALLOC(!record.failed, err);
    struct kl_slice owner = user.len > 0 ? user : KL_BACKUP_OWNER_ALL;
    if (kind == KL__KEY_OF_OWNER) {
        owner = KL_S("");
    }
    KL_TRY(kl_backup_out_set_owner(x->out, owner, &(bool){false}, err));
    KL_TRY(kl_backup_out_set_key(x->out, kind == KL__KEYS_OF_USER ? &x->key : &x->database_key, err));
    return kl_backup_put(x->out, kl_buf_view(&record), err);
}

/* Finds a user's key, and writes the user's 'u' record on the first call. */
static enum kl_rc select_user(const struct kl__backup_run *run, struct kl_slice user, struct kl_err *err) {
    struct kl__backup_encryption *x = run->encryption;
    if (x->has_user && kl_slice_eq(user, kl_buf_view(&x->user))) {
        return KL_OK;
    }
    kl_secret struct kl_buf ids = {0};
    enum kl_rc rc = kl__backup_key_ids(run->engine, run->snap, user, &ids, err);
    if (rc == KL_OK) {
        struct kl_reader r;
        kl_reader_init(&r, kl_buf_view(&ids));
        rc = kl__backup_keys_get(&x->keys, kl__key_id_read(&r), &x->key, err);
    }
    if (rc != KL_OK && (rc != KL_E_NOT_FOUND || user.len == 0)) {
        return rc;
    }

    kl_buf_clear(&x->user);
    kl_buf_slice(&x->user, user);
    x->has_user = !x->user.failed;
    x->is_erased = rc != KL_OK;
    if (x->is_erased || kl_map_put(&x->users, user, x) != NULL) {
        return KL_OK;
    }
    return put_key_record(x, KL__KEYS_OF_USER, user, &ids, err);
}

enum kl_rc kl__backup_encryption_begin(struct kl__backup_run *run, struct kl_err *err) {
    uint32_t file;
    if (run->engine->options.user_keys == NULL) {
        return KL_OK;
    }
    KL_TRY(kl__backup_require_keyring(run->engine, err));
    struct kl__backup_encryption *x = run->encryption = kl_xcalloc(1, sizeof(*x));
    x->keys.store = run->engine->options.user_keys;
    KL_TRY(kl__owner_key(run->engine, KL_S(""), &x->database_key, err));
    kl_backup_encrypt(run->backup, &x->database_key);

    KL_TRY(kl_backup_out_new(run->backup, &x->out, &file, err));
    KL_ASSERT(file == KL__BACKUP_KEYS_FILE);
    return select_user(run, KL_S(""), err);
}

enum kl_rc kl__backup_encryption_end(struct kl__backup_run *run, struct kl_err *err) {
    if (run->encryption == NULL) {
        return KL_OK;
    }
    struct kl_backup_out *out = run->encryption->out;
    run->encryption->out = NULL;
    KL_TRY(kl_backup_out_end(out, err));
    return kl__keyring_verify(run->engine->modules->keyring, run->stop, err);
}

void kl__backup_encryption_free(struct kl__backup_run *run) {
    struct kl__backup_encryption *x = run->encryption;
    if (x != NULL) {
        kl_backup_out_abort(x->out);
        kl__backup_keys_deinit(&x->keys);
        kl_map_deinit(&x->users);
        kl_map_deinit(&x->owners);
        kl_buf_deinit(&x->user);
        explicit_bzero(x, sizeof(*x));
        free(x);
    }
}

enum kl_rc kl__backup_omits(const struct kl__backup_run *run, struct kl_slice user, bool *ret, struct kl_err *err) {
    *ret = false;
    if (run->encryption != NULL) {
        KL_TRY(select_user(run, user.len > 0 ? user : KL_S(""), err));
        *ret = run->encryption->is_erased;
    }
    return KL_OK;
}

enum kl_rc kl__backup_put(const struct kl__backup_run *run, struct kl_backup_out *out, struct kl_slice user,
    struct kl_slice record, struct kl_err *err) {
    bool is_omitted;
    KL_TRY(kl__backup_omits(run, user, &is_omitted, err));
    if (is_omitted) {
        return KL_OK;
    }
    if (run->encryption != NULL) {
        KL_TRY(kl_backup_out_set_key(out, &run->encryption->key, err));
    }
    return kl_backup_put(out, record, err);
}

enum kl_rc kl__backup_enter_scope(const struct kl__backup_run *run, struct kl_backup_out *out,
    const struct kl_scope *scope, bool is_new, struct kl_err *err) {
    bool is_first;
    KL_TRY(kl_backup_out_set_owner(
        out, scope->shard == KL_SHARD_META ? KL_BACKUP_OWNER_ALL : scope->user, &is_first, err));
    if (!is_new && !is_first) {
        return KL_OK;
    }
    char bytes[KL_USER_ID_MAX + 2];
    struct kl_buf record = kl_buf_on(bytes, sizeof(bytes));
    kl_buf_u8(&record, KL__BACKUP_PARTITION);
    kl_buf_slice(&record, scope->user);
    return kl__backup_put(run, out, scope->user, kl_buf_view(&record), err);
}

enum kl_rc kl__backup_add_owner(const struct kl__backup_run *run, struct kl_slice name, struct kl_err *err) {
    struct kl__backup_encryption *x = run->encryption;
    if (x == NULL || name.len == 0 || kl_map_get(&x->owners, name) != NULL) {
        return KL_OK;
    }
    kl_secret struct kl_buf id = {0};
    enum kl_rc rc = kl__backup_owner_id(run->engine, run->snap, name, &id, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    kl_map_put(&x->owners, name, x);
    return put_key_record(x, KL__KEY_OF_OWNER, name, &id, err);
}

enum kl_rc kl__backup_add_owners(const struct kl__backup_run *run, struct kl_table *t, struct kl_err *err) {
    const int16_t slot = (int16_t)kl_table_owner_col(t);
    if (run->encryption == NULL || slot < 0) {
        return KL_OK;
    }
    kl_secret struct kl_buf name = {0};
    scoped_arena arena;
    kl_arena_init(&arena, ARENA_BYTES);
    const struct kl_deadline until = {.cancelled = run->stop};
    const struct kl_scan scan = {.thread = KL_THREAD_BACKGROUND,
        .table = t,
        .snap = run->snap,
        .until = &until,
        .slots = &slot,
        .n_slots = 1,
        .tombstones = true,
        .arena = &arena,
        .bypass_policies = true};
    struct kl_source *source;
    KL_TRY(kl_engine_scan(run->engine, &scan, &source, err));

    const struct kl_arena_mark mark = kl_arena_mark(&arena);
    struct kl_val owner;
    enum kl_rc rc = KL_OK;
    while (rc == KL_OK && (rc = source->next(source, &owner, err)) == KL_OK) {
        if (!owner.null) {
            kl_buf_clear(&name);
            kl_val_to_text(&owner, &name);
            rc = kl__backup_add_owner(run, kl_buf_view(&name), err);
        }
        kl_arena_rewind(&arena, mark);
    }
    source->close(source);
    return rc == KL_E_END ? KL_OK : rc;
}
