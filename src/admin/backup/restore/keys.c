/* The keys of a restore from an encrypted backup. Runs on the job's thread.
 *
 * Segments and uploads are restored without decrypting them, so this database needs their keys. It copies the keyring's
 * pages, and appends each restored user's keys to that user's list, so that a later erasure destroys them too. A
 * restore of less than the whole database copies only the keys in those lists, because no erasure could destroy the
 * others. */
#include "admin/backup/directory_internal.h"
#include "admin/backup/encrypt.h"
#include "admin/backup/index.h"
#include "admin/backup/restore/groups.h"
#include "admin/backup/restore/scope.h"
#include "storage/rpc/owner_key.h"
#include "storage/writer/erased.h"

#include <stdlib.h>
#include <unistd.h>

#define PAGES_PER_COMMIT 32
#define USERS_PER_COMMIT 1000

/* ---- reading ---- */

enum kl_rc kl__restore_key_record(
    struct kl__restore_run *run, uint8_t kind, struct kl_slice user, struct kl_slice ids, struct kl_err *err) {
    kl_secret struct kl_buf known = {0};
    struct kl_reader r;
    bool is_destroyed = true;
    if (user.len > KL_USER_ID_MAX || ids.len % KL_KEY_ID_BYTES != 0) {
        return kl_fail(err, KL_E_CORRUPT, "the backup is corrupt: a list of keys cannot be read");
    }
    for (kl_reader_init(&r, ids); r.ptr != r.end;) {
        enum kl_rc rc = kl__backup_keys_get(&run->keys, kl__key_id_read(&r), &(struct kl_crypto_key){0}, err);
        KL_TRY(kl_ignore_missing(rc));
        is_destroyed &= rc != KL_OK;
    }

    if (kind == KL__KEY_OF_OWNER) {
        if (is_destroyed) {
            kl_map_put(&run->erased_owners, user, run);
        } else {
            kl_map_del(&run->erased_owners, user); /* the log has the erasure, and the name is in use again */
        }
        return KL_OK;
    }
    if (kl_user_key_ids(run->keys.store, NULL, user, &known, err) == KL_OK &&
        memmem(known.data, known.len, ids.ptr, ids.len) != NULL) {
        return KL_OK;
    }
    /* A list only grows, and each file of the log repeats it. */
    if ((uintptr_t)kl_map_put(&run->key_list_bytes, user, (void *)(uintptr_t)ids.len) == ids.len) {
        return KL_OK;
    }
    return kl__restore_list_add(run, &run->key_lists, user, ids, err);
}

enum kl_rc kl__restore_unlock(struct kl__restore_run *run, const struct kl_backup_rules *rules, struct kl_err *err) {
    KL_TRY(kl__restore_check_encryption(run->engine, run->backup, run->keyring.len > 0, err));
    if (!run->backup->is_encrypted) {
        return kl__restore_select(run, err);
    }
    const struct kl__key_source source = {run->engine, rules, run->keyring, run->stop};
    KL_TRY(kl__backup_keys_open(&run->keys, &source, run->backup->key.id.page, err));
    KL_TRY(kl__restore_prepare_file(run, kl_backup_n_files(run->backup), err));
    KL_TRY(kl_backup_unlock(run->backup, &run->keys, err));
    KL_TRY(kl__restore_select(run, err));
    return kl__restore_read_keys(run, err);
}

/* Passes the records of the first file to kl__restore_key_record, or only the lists of the users. */
static enum kl_rc read_keys(struct kl__restore_run *run, bool with_owners, struct kl_err *err) {
    struct kl_backup_in *in;
    struct kl_slice record;
    enum kl_rc rc = KL_OK;
    const bool is_selective = kl_backup_is_selective(run->source.backup, KL__BACKUP_KEYS_FILE);
    KL_TRY(kl__restore_prepare_file(run, KL__BACKUP_KEYS_FILE, err));
    KL_TRY(kl_backup_in_new(run->source.backup, KL__BACKUP_KEYS_FILE, &in, err));
    while (rc == KL_OK && (rc = kl_backup_next(in, &record, err)) == KL_OK) {
        struct kl_reader r;
        kl_reader_init(&r, record);
        uint8_t kind = kl_read_u8(&r);
        struct kl_slice user = kl_read_lstr(&r);
        const bool is_selected = !is_selective || user.len == 0 || kl_slice_eq(user, run->user);
        if (kind == KL__KEY_OF_OWNER ? with_owners : is_selected) {
            rc = kl__restore_key_record(run, kind, user, kl_slice(r.ptr, (size_t)(r.end - r.ptr)), err);
        }
    }
    kl_backup_in_free(in);
    return rc == KL_E_END ? KL_OK : rc;
}

enum kl_rc kl__restore_read_keys(struct kl__restore_run *run, struct kl_err *err) { return read_keys(run, true, err); }

enum kl_rc kl__restore_read_skipped_keys(struct kl__restore_run *run, struct kl_err *err) {
    /* The lists that the log has added are newer, so they must follow those of the backup. */
    kl_autofree struct kl__restore_item *known = run->key_lists.items;
    const size_t n_known = run->key_lists.n;
    run->key_lists = (struct kl__restore_list){0};
    kl_map_clear(&run->key_list_bytes);
    KL_TRY(read_keys(run, false, err));
    for (size_t i = 0; i < n_known; i++) {
        KL_TRY(kl__restore_key_record(run, KL__KEYS_OF_USER, known[i].name, known[i].record, err));
    }
    return KL_OK;
}

enum kl_rc kl__restore_check_file_key(const struct kl__restore_run *run, struct kl_slice header, struct kl_err *err) {
    if (header.len > 0 && kl__header_key(run->engine, header, &(struct kl_crypto_key){0}, err) != KL_OK) {
        kl_err_prefix(err, "cannot restore an encrypted file");
        return err->rc;
    }
    return KL_OK;
}

/* ---- importing ---- */

struct import {
    struct kl__awaited awaited;
    const struct kl__restore_run *run;
    bool has_users;       /* the restore includes accounts or USER tables */
    struct kl_map needed; /* set of the encoded ids of the keys that a partial restore copies */
    size_t page_iterator, n_pages, n_users;
};

static bool needs_keys_of(const struct import *x, struct kl_slice user) {
    return user.len == 0 || (x->has_users && kl__restore_has_user(x->run, user) &&
                                !kl__restore_skips_account(x->run, user) && !kl__is_erased(x->run->engine, user));
}

/* Stores the needed keys of one of the keyring's pages. */
static enum kl_rc import_page(
    const struct import *x, struct kl_batch *batch, const struct kl_map_entry *page, struct kl_err *err) {
    char keys[KL_KEY_PAGE_SLOTS * KL_CRYPTO_KEY_BYTES], name[KL_KEY_ID_BYTES + 1];
    struct kl_crypto_key_id id;
    bool has_keys = false;
    memcpy(&id.page, page->key, sizeof(id.page));
    memset(keys, KL_KEY_ABSENT_BYTE, sizeof(keys));
    for (id.slot = 0; id.slot < KL_KEY_PAGE_SLOTS; id.slot++) {
        size_t at = (size_t)id.slot * KL_CRYPTO_KEY_BYTES;
        if (x->run->is_whole || kl_map_get(&x->needed, kl__key_id_encode(id, name)) != NULL) {
            memcpy(keys + at, (const char *)page->value + at, KL_CRYPTO_KEY_BYTES);
            has_keys = true;
        }
    }
    enum kl_rc rc = has_keys ? kl_key_page_add(x->run->keys.store, batch, id.page, keys, err) : KL_OK;
    explicit_bzero(keys, sizeof(keys));
    return rc;
}

/* Stores the next pages or, after the last page, extends the lists of the next users. */
static enum kl_rc apply_import(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct import *x = KL_CONTAINER_OF(c, struct import, awaited.cmd);
    const struct kl__restore_run *run = x->run;
    for (size_t i = 0; x->n_pages < run->keys.keyring.count; i++, x->n_pages++) {
        if (i == PAGES_PER_COMMIT) {
            return KL_OK;
        }
        KL_TRY(import_page(x, s->batch, kl_map_next(&run->keys.keyring, &x->page_iterator), &c->err));
    }
    for (size_t i = 0; i < USERS_PER_COMMIT && x->n_users < run->key_lists.n; i++) {
        const struct kl__restore_item *user = &run->key_lists.items[x->n_users++];
        if (needs_keys_of(x, user->name)) {
            KL_TRY(kl_user_keys_append(run->keys.store, s->batch, user->name, user->record, &c->err));
        }
    }
    return KL_OK;
}

enum kl_rc kl__restore_import_keys(const struct kl__restore_run *run, struct kl_err *err) {
    struct import x = {.run = run, .has_users = run->users.n > 0};
    for (size_t i = 0; i < run->n_tables; i++) {
        x.has_users |= run->tables[i].table->type == KL_TABLE_USER;
    }
    for (size_t i = 0; !run->is_whole && i < run->key_lists.n; i++) {
        const struct kl__restore_item *user = &run->key_lists.items[i];
        for (size_t at = 0; at < user->record.len && needs_keys_of(&x, user->name); at += KL_KEY_ID_BYTES) {
            kl_map_put(&x.needed, kl_slice(user->record.ptr + at, KL_KEY_ID_BYTES), &x);
        }
    }

    enum kl_rc rc = KL_OK;
    while (rc == KL_OK && (x.n_pages < run->keys.keyring.count || x.n_users < run->key_lists.n)) {
        if (*run->stop) {
            rc = kl_fail(err, KL_E_CANCELLED, "the restore was stopped");
            break;
        }
        kl__awaited_init(&x.awaited, run->engine, KL_SHARD_META, apply_import);
        kl__cmd_post_always(&x.awaited.cmd);
        rc = kl__awaited_end(&x.awaited, KL_OK, err);
    }
    kl_map_deinit(&x.needed);
    return rc;
}

void kl__restore_report_keys(const struct kl__restore_run *run) {
    if (run->keys.destroyed.count > 0 && run->user.ptr == NULL && !kl__restore_is_shared_table(run)) {
        kl__job_add_message(run->job, "skipped %zu erased user(s)", run->keys.destroyed.count);
    } else if (run->keys.destroyed.count > 0 && run->is_pattern) {
        kl__job_add_message(run->job, "the backup has %zu erased user(s)", run->keys.destroyed.count);
    }
    if (run->backup != NULL && !run->backup->is_encrypted && run->engine->options.user_keys != NULL) {
        kl__job_add_message(run->job, "warning: the backup is not encrypted");
    }
}
