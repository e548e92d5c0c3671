/* The digest has only 32 bits of a derived key, so it cannot be used to sign a token. */
#include "admin/backup/signing_secret.h"
#include "auth/guest_keys.h"
#include "modules/users/guests.h"
#include "storage/files/origins.h"

/* Gets the digests of the current secret and of the previous one. Neither is 0. */
static void get_digests(struct kl_engine *e, uint32_t ret[2]) {
    uint8_t keys[2][32];
    kl_tokens_derive(e->options.tokens, "digest in backups", keys[0], keys[1]);
    for (size_t i = 0; i < 2; i++) {
        struct kl_reader r;
        kl_reader_init(&r, kl_slice(keys[i], sizeof(keys[i])));
        ret[i] = kl_read_be32(&r) | 1;
    }
}

uint32_t kl__backup_signing_digest(struct kl_engine *e) {
    uint32_t digests[2];
    get_digests(e, digests);
    return digests[0];
}

enum kl_rc kl__backup_guest_key(struct kl_engine *e, struct kl_arena *arena, const char **ret, struct kl_err *err) {
    char keys[2][KL_GUEST_KEY_LEN + 1];
    kl_tokens_guest_keys(e->options.tokens, keys[0], keys[1]);
    *ret = kl_arena_dup(arena, kl_slice_str(keys[0])).ptr;
    KL_TRY_ALLOC(*ret != NULL, err);
    return KL_OK;
}

/* Sets *ret to the key that restored guests need, or to an empty slice. An own backup yields none, because its secret
 * may have been replaced on purpose. */
static enum kl_rc find_foreign_key(const struct kl__restore_run *run, struct kl_slice *ret, struct kl_err *err) {
    const struct kl_backup_info *info = kl_backup_info(run->backup);
    char keys[2][KL_GUEST_KEY_LEN + 1];
    uint64_t own_id;
    KL_TRY(kl__database_id(run->engine, &own_id, err));
    kl_tokens_guest_keys(run->engine->options.tokens, keys[0], keys[1]);
    const struct kl_slice key =
        kl_slice_str(info->guest_key != NULL && info->database != own_id ? info->guest_key : "");
    *ret = kl_slice_eq_str(key, keys[0]) || kl_slice_eq_str(key, keys[1]) ? KL_SLICE_NONE : key;
    return KL_OK;
}

/* Updates the account of one of the backup's users, if it is the same guest. */
static enum kl_rc restore_guest(
    struct kl_batch *batch, const struct kl__restore_item *x, struct kl_slice key, struct kl_err *err) {
    struct kl_user saved, u;
    KL_TRY(kl_user_decode(x->name, x->record, &saved, err));
    if (saved.auth_type != KL_AUTH_ANONYMOUS) {
        return KL_OK;
    }
    kl_auto_arena scratch;
    kl_arena_init(&scratch, 0);
    enum kl_rc rc = kl_user_get_in_batch(batch, x->name, &scratch, &u, err);
    if (rc != KL_OK || u.auth_type != KL_AUTH_ANONYMOUS || u.created_us != saved.created_us) {
        return kl_ignore_missing(rc);
    }
    if (key.len == 0 && u.token_epoch >= saved.token_epoch) {
        return KL_OK;
    }

    /* An account that an earlier restore has created lacks the later revocations. */
    u.token_epoch = KL_MAX(u.token_epoch, saved.token_epoch);
    KL_TRY(key.len > 0 ? kl_guest_keys_add(&u, key, &scratch, err) : KL_OK);
    kl_user_put(batch, &u);
    return KL_OK;
}

enum kl_rc kl__restore_guests(const struct kl__restore_run *run, struct kl_batch *batch, struct kl_err *err) {
    if (run->users.n == 0) {
        return KL_OK;
    }
    struct kl_slice key;
    KL_TRY(find_foreign_key(run, &key, err));
    for (size_t i = 0; i < run->users.n; i++) {
        KL_TRY(restore_guest(batch, &run->users.items[i], key, err));
    }
    kl__guests_restart_scan(batch);
    return KL_OK;
}

void kl__restore_report_signing_secret(const struct kl__restore_run *run) {
    const uint32_t original = kl_backup_info(run->backup)->signing_digest;
    uint32_t digests[2];
    get_digests(run->engine, digests);
    if (run->new_accounts.count > 0 && original != 0 && original != digests[0] && original != digests[1]) {
        kl__job_add_message(run->job,
            "warning: auth.jwt_secret differs, so all sessions end %s (restart with the original)",
            kl_backup_info(run->backup)->guest_key != NULL ? "except those of guests" : "and guests lose access");
    }
}
