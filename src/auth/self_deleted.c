/* The keys are longer than those of email.c, which have the same kind:
 *
 *   key 1a | 'd' | digest of the address    -> i64 le time of the deletion | user id
 *   key 1a | 'u' | SHA-256 of the user id   -> the first key
 *
 * The second entry lets an erasure find the first after it has cleared the account's address. Backups omit both,
 * and a restore adds them again from the flag in the account. */
#include "auth/self_deleted.h"
#include "auth/internal.h"
#include "crypto/sha256.h"

#define TIME_BYTES 8

static struct kl_slice address_key(struct kl_slice email, struct kl_auth__key *k) {
    char name[1 + KL_AUTH_EMAIL_DIGEST] = {'d'};
    kl_auth__email_digest(email, name + 1);
    kl_auth__key(k, KL_META_EMAIL, kl_slice(name, sizeof(name)));
    return kl_auth__key_view(k);
}

static struct kl_slice user_key(struct kl_slice id, struct kl_auth__key *k) {
    unsigned char name[1 + SHA256_DIGEST_LENGTH] = {'u'};
    kl_sha256(id, name + 1);
    kl_auth__key(k, KL_META_EMAIL, kl_slice(name, sizeof(name)));
    return kl_auth__key_view(k);
}

static enum kl_rc read_entry(struct kl_batch *b, struct kl_slice key, struct kl_buf *out, struct kl_err *err) {
    KL_TRY(kl_batch_get(b, KL_CF_META, key, out, err));
    return out->len > TIME_BYTES ? KL_OK : kl_fail(err, KL_E_CORRUPT, "the index of deleted accounts is corrupt");
}

enum kl_rc kl_self_deleted_add(struct kl_batch *b, const struct kl_user *u, struct kl_err *err) {
    if (!u->is_self_deleted) {
        return KL_OK;
    }
    KL_TRY(kl_self_deleted_remove(b, u->id, err));
    if (u->email.len == 0 || u->email.len > KL_EMAIL_MAX) {
        return KL_OK;
    }
    struct kl_auth__key address, user;
    kl_auto_buf value = {0};
    enum kl_rc rc = read_entry(b, address_key(u->email, &address), &value, err);
    KL_TRY(kl_ignore_missing(rc));
    struct kl_reader r;
    kl_reader_init(&r, kl_buf_view(&value));
    if (rc == KL_OK && (int64_t)kl_read_le64(&r) > u->deleted_us) {
        return KL_OK; /* a restore adds the accounts in the order of their ids */
    }

    kl_buf_clear(&value);
    kl_buf_le64(&value, (uint64_t)u->deleted_us);
    kl_buf_slice(&value, u->id);
    kl_batch_put(b, KL_CF_META, kl_auth__key_view(&address), kl_buf_view(&value));
    kl_batch_put(b, KL_CF_META, user_key(u->id, &user), kl_auth__key_view(&address));
    return KL_OK;
}

enum kl_rc kl_self_deleted_remove(struct kl_batch *b, struct kl_slice id, struct kl_err *err) {
    struct kl_auth__key user;
    kl_auto_buf address = {0};
    kl_auto_buf value = {0};
    enum kl_rc rc = read_entry(b, user_key(id, &user), &address, err);
    if (rc == KL_OK) {
        kl_batch_del(b, KL_CF_META, kl_auth__key_view(&user));
        rc = read_entry(b, kl_buf_view(&address), &value, err);
    }
    if (rc == KL_OK && kl_slice_eq(kl_slice_from(kl_buf_view(&value), TIME_BYTES), id)) {
        kl_batch_del(b, KL_CF_META, kl_buf_view(&address));
    }
    return kl_ignore_missing(rc);
}

enum kl_rc kl_self_deleted_find(
    struct kl_batch *b, struct kl_slice email, struct kl_arena *arena, struct kl_user *ret, struct kl_err *err) {
    struct kl_auth__key address;
    kl_auto_buf value = {0};
    KL_TRY(read_entry(b, address_key(email, &address), &value, err));
    KL_TRY(kl_user_get_in_batch(b, kl_slice_from(kl_buf_view(&value), TIME_BYTES), arena, ret, err));

    struct kl_reader r;
    kl_reader_init(&r, kl_buf_view(&value));
    return ret->deleted_us == (int64_t)kl_read_le64(&r) ? KL_OK : KL_E_NOT_FOUND;
}
