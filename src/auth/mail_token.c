/* Tokens that are sent by mail: whoever shows one reads that mailbox.
 *
 *   token   hex(digest of the address, 16 bytes) hex(secret, 16 random bytes)
 *   record, key 1b | u8 purpose | digest of the address
 *     u8 format 1 | SHA-256 of the secret, 32 bytes | s email | s user | s password hash | u32 token epoch
 *       | u8 the user exists | i64 sent | i64 expires
 *
 * An address has one record for each purpose, so a newer token ends the one before, and asking again takes no room.
 * The record has only a hash of the secret. Using a token removes its record. Any thread for reading; who owns the
 * batch for writing. */
#include "auth/internal.h"

#include <openssl/crypto.h>
#include <openssl/sha.h>

#define SECRET_BYTES 16

static struct kl_slice record_key(
    enum kl_mail_purpose purpose, const char digest[KL_AUTH_EMAIL_DIGEST], struct kl_auth__key *k) {
    char rest[1 + KL_AUTH_EMAIL_DIGEST] = {(char)purpose};
    memcpy(rest + 1, digest, KL_AUTH_EMAIL_DIGEST);
    kl_auth__key(k, KL_META_MAIL_TOKEN, kl_slice(rest, sizeof(rest)));
    return kl_auth__key_view(k);
}

static struct kl_slice key_of(const struct kl_mail_token *t, struct kl_auth__key *k) {
    char digest[KL_AUTH_EMAIL_DIGEST];
    kl_auth__email_digest(t->email, digest);
    return record_key(t->purpose, digest, k);
}

/* Borrows from the record. */
static enum kl_rc decode_token(
    struct kl_slice record, struct kl_mail_token *ret, struct kl_slice *ret_hash, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, record);
    uint8_t format = kl_read_u8(&r);
    *ret_hash = kl_read_bytes(&r, SHA256_DIGEST_LENGTH);
    ret->email = kl_read_lstr(&r);
    ret->user = kl_read_lstr(&r);
    ret->password_hash = kl_read_lstr(&r);
    ret->token_epoch = kl_read_le32(&r);
    ret->user_exists = kl_read_u8(&r) != 0;
    ret->sent_us = (int64_t)kl_read_le64(&r);
    ret->expires_us = (int64_t)kl_read_le64(&r);
    if (r.failed || r.ptr != r.end || format != KL_AUTH_RECORD_FORMAT || ret->email.len > KL_EMAIL_MAX ||
        (ret->user.len > 0 && kl_user_id_check(ret->user, NULL) != KL_OK)) {
        return kl_fail(err, KL_E_CORRUPT, "The record of a mail's token is damaged");
    }
    return KL_OK;
}

/* Texts from the arena. KL_E_NOT_FOUND. */
static enum kl_rc read_token(struct kl_store *s, struct kl_batch *b, struct kl_slice key, struct kl_arena *arena,
    struct kl_mail_token *ret, struct kl_slice *ret_hash, struct kl_err *err) {
    struct kl_buf record = {0};
    enum kl_rc rc = kl_auth__get(s, b, key, &record, err);
    struct kl_slice kept = rc == KL_OK ? kl_arena_dup(arena, kl_buf_view(&record)) : KL_SLICE_NONE;
    kl_buf_deinit(&record);
    KL_TRY(rc);
    return kept.ptr != NULL ? decode_token(kept, ret, ret_hash, err) : kl_fail(err, KL_E_NOMEM, "out of memory");
}

enum kl_rc kl_mail_token_put(
    struct kl_batch *b, const struct kl_mail_token *t, struct kl_arena *arena, struct kl_buf *out, struct kl_err *err) {
    struct kl_auth__key key;
    struct kl_mail_token before;
    struct kl_slice hash_before;
    enum kl_rc rc = read_token(NULL, b, key_of(t, &key), arena, &before, &hash_before, err);
    KL_TRY(rc == KL_E_NOT_FOUND ? KL_OK : rc);
    if (rc == KL_OK && t->sent_us >= before.sent_us && t->sent_us - before.sent_us < KL_MAIL_PAUSE_S * KL_US_PER_SEC) {
        return kl_fail(err, KL_E_RATE_LIMIT, "This address has just got such a mail");
    }
    unsigned char secret[SECRET_BYTES], hash[SHA256_DIGEST_LENGTH];
    struct kl_buf record = {0};
    kl_random_bytes(secret, sizeof(secret));
    SHA256(secret, sizeof(secret), hash);
    kl_buf_u8(&record, KL_AUTH_RECORD_FORMAT);
    kl_buf_append(&record, hash, sizeof(hash));
    /* Of an address without an account only the digest is kept. */
    kl_buf_lstr(&record, t->user.len > 0 ? t->email : KL_SLICE_NONE);
    kl_buf_lstr(&record, t->user);
    kl_buf_lstr(&record, t->password_hash);
    kl_buf_le32(&record, t->token_epoch);
    kl_buf_u8(&record, t->user_exists);
    kl_buf_le64(&record, (uint64_t)t->sent_us);
    kl_buf_le64(&record, (uint64_t)t->expires_us);
    KL_ASSERT(!record.failed); /* every field has a small limit */
    kl_batch_put(b, KL_CF_META, kl_auth__key_view(&key), kl_buf_view(&record));
    kl_buf_deinit(&record);
    kl_hex_encode(out, kl_slice_from(kl_auth__key_view(&key), 2));
    kl_hex_encode(out, kl_slice(secret, sizeof(secret)));
    OPENSSL_cleanse(secret, sizeof(secret));
    kl_err_clear(err);
    return KL_OK;
}

enum kl_rc kl_mail_token_check(struct kl_store *s, struct kl_batch *b, struct kl_slice token, struct kl_arena *arena,
    struct kl_mail_token *t, struct kl_err *err) {
    char bytes[KL_AUTH_EMAIL_DIGEST + SECRET_BYTES + 1];
    unsigned char hash[SHA256_DIGEST_LENGTH];
    struct kl_buf decoded = kl_buf_on(bytes, sizeof(bytes));
    struct kl_auth__key key;
    struct kl_slice kept_hash;
    if (token.len != 2 * (sizeof(bytes) - 1) || !kl_hex_decode(&decoded, token) || decoded.len != sizeof(bytes) - 1) {
        return KL_E_NOT_FOUND;
    }
    KL_TRY(read_token(s, b, record_key(t->purpose, bytes, &key), arena, t, &kept_hash, err));
    SHA256((const unsigned char *)bytes + KL_AUTH_EMAIL_DIGEST, SECRET_BYTES, hash);
    bool holds =
        CRYPTO_memcmp(hash, kept_hash.ptr, sizeof(hash)) == 0 && t->user.len > 0 && kl_clock_wall_us() < t->expires_us;
    return holds ? KL_OK : KL_E_NOT_FOUND;
}

void kl_mail_token_remove(struct kl_batch *b, const struct kl_mail_token *t) {
    struct kl_auth__key key;
    kl_batch_del(b, KL_CF_META, key_of(t, &key));
}

enum kl_rc kl_mail_tokens_sweep(struct kl_store *s, struct kl_batch *b, struct kl_slice user, struct kl_err *err) {
    char prefix = KL_META_MAIL_TOKEN;
    struct kl_iter *it = kl_iter_new(s, &(struct kl_iter_options){.cf = KL_CF_META, .prefix = kl_slice(&prefix, 1)});
    int64_t now_us = kl_clock_wall_us();
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_mail_token t;
        struct kl_slice hash;
        rc = decode_token(kl_iter_value(it), &t, &hash, err);
        bool goes = rc == KL_OK && (now_us >= t.expires_us || (user.len > 0 && kl_slice_eq(t.user, user)));
        if (goes && !kl_batch_has(b, KL_CF_META, kl_iter_key(it))) { /* else it is being replaced */
            kl_batch_del(b, KL_CF_META, kl_iter_key(it));
        }
    }
    return kl_iter_end(it, rc, err);
}
