/* Tokens that are sent by email. Presenting one proves access to the mailbox.
 *
 *   token     hex(digest of the address, 16 bytes) hex(secret, 16 random bytes)
 *
 * Each email writes the same value under two keys, which begin with 1b | u8 purpose | digest of the address:
 *
 *   't' | first 16 bytes of SHA-256 of the secret      the token
 *   'r' | first 16 bytes of SHA-256 of its account     the latest request, which enforces the pause between emails
 *
 *   u8 format 1 | SHA-256 of the secret, 32 bytes | s email | s user | s password hash | u32 token epoch
 *     | u8 the user exists | i64 sent | i64 expires | optional: s metadata of the sign-up
 *     | only for a link: s PKCE challenge | s session id | optional: s client address of the requester
 *     | optional: s the request's own password hash | u8 the link is applied
 *
 * The sign-up of an anonymous user also writes the value under a third key, which limits such emails per address:
 *
 *   's' | u8 slot below ANONYMOUS_MAILS                the latest email that has used this slot
 *
 * If links are enabled, a request for a sign-up, recovery or magic link writes up to two of these keys:
 *
 *   'f' | first 16 bytes of SHA-256 of account, flow   the latest email of this flow (kl_mail_token_put_for_flow)
 *   'n'                                                the emails that were sent despite the pause (struct extra_mails)
 *   'w' | first 16 bytes of SHA-256 of a client        the client's latest flow that got no email because of 'n'
 *                                                      (struct waiting_flow)
 *
 * If links are enabled, the purpose KL_MAIL_CONFIRM has one more key:
 *
 *   'c'                                                the claim on the address (struct claim)
 *
 * The value of 'f' is a token. The other three have their own fields, which are padded to the layout of a token, so
 * that the sweep finds the account and the expiry of every record in the same place. Padding is zero or empty:
 *
 *   'n'   u8 format 1 | 32 bytes | s | s | s | u32 count | u8 | i64 time of the first email | i64 expires
 *   'w'   the dropped request as a token, with padding for the secret and without optional fields | s id of the flow
 *   'c'   u8 format 1 | 32 bytes | s email | s user | s | u32 | u8 | i64 | i64 expires | s metadata | 4 x s | u8
 *
 * A token's account is the existing account that it is bound to, together with the token epoch, or none. A request is
 * therefore dropped only if an equivalent token has just been sent, and a request never invalidates a token. Using a
 * token removes the first two records. A dropped request still updates the password hash of the latest request. A PKCE
 * link that has taken effect before the exchange of its code keeps the first record, which is then marked as applied. A
 * link that is opened before its numeric code is used leaves a copy of that record, under a hash that has no secret.
 *
 * The keys with the purpose 0 belong to mail_code.c.
 *
 * Any thread may read; only the owner of the batch may write. */
#include "auth/internal.h"
#include "auth/mail_details.h"
#include "crypto/sha256.h"

#include <openssl/crypto.h>

#define SECRET_BYTES 16
#define SUFFIX_HASH_BYTES 16
#define ANONYMOUS_MAILS 5 /* maximum sign-up emails for anonymous users to one address within KL_MAIL_PAUSE_S */
#define HOUR_US (3600 * KL_US_PER_SEC)
#define RESEND_US (86400 * KL_US_PER_SEC) /* a sign-up stays pending for this long after its link has expired */

/* ---- keys ---- */

/* Builds the prefix of the keys of one purpose and address. */
static void address_key(enum kl_mail_purpose purpose, const char digest[KL_AUTH_EMAIL_DIGEST], struct kl_auth__key *k) {
    char rest[1 + KL_AUTH_EMAIL_DIGEST] = {(char)purpose};
    memcpy(rest + 1, digest, KL_AUTH_EMAIL_DIGEST);
    kl_auth__key(k, KL_META_MAIL_TOKEN, kl_slice(rest, sizeof(rest)));
}

static struct kl_auth__key address_key_of(const struct kl_mail_token *t) {
    char digest[KL_AUTH_EMAIL_DIGEST];
    struct kl_auth__key k;
    kl_auth__email_digest(t->email, digest);
    address_key(t->purpose, digest, &k);
    return k;
}

static struct kl_auth__key with_suffix(struct kl_auth__key k, char tag, const unsigned char *hash) {
    k.data[k.len++] = tag;
    memcpy(k.data + k.len, hash, SUFFIX_HASH_BYTES);
    k.len += SUFFIX_HASH_BYTES;
    return k;
}

/* Returns the key of the record that holds the latest email request with the purpose, address and account of `t`. */
static struct kl_auth__key request_key(const struct kl_mail_token *t) {
    char buffer[KL_USER_ID_MAX + 8];
    unsigned char hash[SHA256_DIGEST_LENGTH];
    struct kl_buf account = kl_buf_on(buffer, sizeof(buffer));
    kl_buf_le32(&account, t->token_epoch);
    if (t->user_exists || t->purpose == KL_MAIL_RESET) {
        kl_buf_slice(&account, t->user);
    }
    if (t->purpose == KL_MAIL_LOGIN) {
        kl_buf_u8(&account, t->user.len > 0); /* a request that sends no email must not suppress one that does */
    }
    kl_sha256(kl_buf_view(&account), hash);
    return with_suffix(address_key_of(t), 'r', hash);
}

/* ---- the fields that all records have ---- */

/* The first fields of every record. */
struct head {
    struct kl_slice secret_hash; /* empty on input if the record has no secret */
    struct kl_slice email, user; /* an erasure of this account deletes the record */
    struct kl_slice password_hash;
};

static void encode_head(struct head h, struct kl_buf *record) {
    static const char no_secret[SHA256_DIGEST_LENGTH];
    kl_buf_u8(record, KL_AUTH_RECORD_FORMAT);
    kl_buf_slice(record, h.secret_hash.len > 0 ? h.secret_hash : kl_slice(no_secret, sizeof(no_secret)));
    /* If the email address has no account, the record omits the address; only its digest is stored, as part of the
     * key. */
    kl_buf_lstr(record, h.user.len > 0 ? h.email : KL_SLICE_NONE);
    kl_buf_lstr(record, h.user);
    kl_buf_lstr(record, h.password_hash);
}

/* Starts to read a record. Marks the reader as failed if the head is invalid. */
static struct head decode_head(struct kl_slice record, struct kl_reader *ret_reader) {
    struct head h;
    kl_reader_init(ret_reader, record);
    uint8_t format = kl_read_u8(ret_reader);
    h.secret_hash = kl_read_bytes(ret_reader, SHA256_DIGEST_LENGTH);
    h.email = kl_read_lstr(ret_reader);
    h.user = kl_read_lstr(ret_reader);
    h.password_hash = kl_read_lstr(ret_reader);
    bool has_valid_user = h.user.len == 0 || kl_user_id_check(h.user, NULL) == KL_OK;
    if (format != KL_AUTH_RECORD_FORMAT || h.email.len > KL_EMAIL_MAX || !has_valid_user) {
        ret_reader->failed = true;
    }
    return h;
}

static bool has_more(const struct kl_reader *r) { return !r->failed && r->ptr != r->end; }

/* Returns KL_E_CORRUPT unless the reader has consumed exactly its record. */
static enum kl_rc check_end(const struct kl_reader *r, struct kl_err *err) {
    if (r->failed || has_more(r)) {
        return kl_fail(err, KL_E_CORRUPT, "the record of an email token is corrupt");
    }
    return KL_OK;
}

/* Copies the record under `key` into the arena. Returns KL_E_NOT_FOUND if there is none. */
static enum kl_rc read_record(struct kl_kv *s, struct kl_batch *b, struct kl_slice key, struct kl_arena *arena,
    struct kl_slice *ret, struct kl_err *err) {
    kl_auto_buf record = {0};
    KL_TRY(kl_auth__get(s, b, key, &record, err));
    *ret = kl_arena_dup(arena, kl_buf_view(&record));
    return ret->ptr != NULL ? KL_OK : kl_fail_memory(err);
}

static void put_record(struct kl_batch *b, const struct kl_auth__key *key, const struct kl_buf *record) {
    KL_ASSERT(!record->failed); /* every field has a small size limit */
    kl_batch_put(b, KL_CF_META, kl_auth__key_view(key), kl_buf_view(record));
}

/* ---- the records of tokens ---- */

/* Appends the record of a token whose secret has the SHA-256 `hash`, which is NULL if there is no secret. */
static void encode_token(const struct kl_mail_token *t, const void *hash, struct kl_buf *record) {
    encode_head((struct head){.secret_hash = kl_slice(hash, hash != NULL ? SHA256_DIGEST_LENGTH : 0),
                    .email = t->email,
                    .user = t->user,
                    .password_hash = t->password_hash},
        record);
    kl_buf_le32(record, t->token_epoch);
    kl_buf_u8(record, t->user_exists);
    kl_buf_le64(record, (uint64_t)t->sent_us);
    kl_buf_le64(record, (uint64_t)t->expires_us);
    KL_ASSERT(!record->failed); /* encoding the record cannot fail, because every field has a small size limit */
}

/* The parts of a record that struct kl_mail_token lacks. */
struct details {
    struct kl_slice hash;
    struct kl_mail_details mail;
};

static void encode_details(const struct kl_mail_details *d, struct kl_buf *record) {
    if (d->metadata.len > 0 || d->is_link) {
        kl_buf_lstr(record, d->metadata);
    }
    if (d->is_link) {
        kl_buf_lstr(record, d->challenge);
        kl_buf_lstr(record, d->session);
        kl_buf_lstr(record, d->requester);
        kl_buf_lstr(record, d->own_password_hash);
        kl_buf_u8(record, d->is_applied);
    }
    KL_ASSERT(!record->failed);
}

/* Returns the time from which a record is no longer needed. */
static int64_t end_us(const struct kl_mail_token *t, const struct details *d) {
    return t->expires_us + (d->mail.is_link ? RESEND_US : 0);
}

/* Decodes the fields that encode_token has written after the head. */
static void decode_token_fields(struct kl_reader *r, struct head h, struct kl_mail_token *ret) {
    ret->email = h.email;
    ret->user = h.user;
    ret->password_hash = h.password_hash;
    ret->token_epoch = kl_read_le32(r);
    ret->user_exists = kl_read_u8(r) != 0;
    ret->sent_us = (int64_t)kl_read_le64(r);
    ret->expires_us = (int64_t)kl_read_le64(r);
}

static struct kl_slice read_optional(struct kl_reader *r) { return has_more(r) ? kl_read_lstr(r) : KL_SLICE_NONE; }

/* Decodes a token record. The results point into `record`. */
static enum kl_rc decode_token(
    struct kl_slice record, struct kl_mail_token *ret, struct details *ret_details, struct kl_err *err) {
    struct kl_reader r;
    const struct head h = decode_head(record, &r);
    decode_token_fields(&r, h, ret);
    *ret_details = (struct details){.hash = h.secret_hash};

    struct kl_mail_details *mail = &ret_details->mail;
    mail->metadata = read_optional(&r);
    mail->is_link = has_more(&r);
    if (mail->is_link) {
        mail->challenge = kl_read_lstr(&r);
        mail->session = kl_read_lstr(&r);
        mail->requester = read_optional(&r);
        mail->own_password_hash = read_optional(&r);
        mail->is_applied = has_more(&r) && kl_read_u8(&r) != 0;
    }
    return check_end(&r, err);
}

/* Reads and decodes the token record under `key`, allocating its strings in the arena. Returns KL_E_NOT_FOUND if there
 * is none. */
static enum kl_rc read_token(struct kl_kv *s, struct kl_batch *b, struct kl_slice key, struct kl_arena *arena,
    struct kl_mail_token *ret, struct details *ret_details, struct kl_err *err) {
    struct kl_slice record;
    KL_TRY(read_record(s, b, key, arena, &record, err));
    return decode_token(record, ret, ret_details, err);
}

/* ---- limits on emails ---- */

/* Returns KL_E_RATE_LIMIT if the record under `key` is less than KL_MAIL_PAUSE_S older than `now_us`. */
static enum kl_rc check_pause(
    struct kl_batch *b, const struct kl_auth__key *key, int64_t now_us, struct kl_arena *arena, struct kl_err *err) {
    struct kl_mail_token before;
    struct details details;
    enum kl_rc rc = read_token(NULL, b, kl_auth__key_view(key), arena, &before, &details, err);
    if (rc == KL_OK && now_us >= before.sent_us && now_us - before.sent_us < KL_MAIL_PAUSE_S * KL_US_PER_SEC) {
        return kl_fail(
            err, KL_E_RATE_LIMIT, "an email of the same kind was sent to this address too recently; try again later");
    }
    return kl_ignore_missing(rc);
}

/* Stores the record of an anonymous user's sign-up under one of the ANONYMOUS_MAILS keys that limit such emails per
 * address. Returns KL_E_RATE_LIMIT if all of these keys were used within the last KL_MAIL_PAUSE_S. */
static enum kl_rc claim_slot(struct kl_batch *b, const struct kl_mail_token *t, struct kl_slice record,
    struct kl_arena *arena, struct kl_err *err) {
    enum kl_rc rc = KL_E_RATE_LIMIT;
    for (char slot = 0; rc == KL_E_RATE_LIMIT && slot < ANONYMOUS_MAILS; slot++) {
        struct kl_auth__key key = address_key_of(t);
        key.data[key.len++] = 's';
        key.data[key.len++] = slot;
        rc = check_pause(b, &key, t->sent_us, arena, err);
        if (rc == KL_OK) {
            kl_batch_put(b, KL_CF_META, kl_auth__key_view(&key), record);
        }
    }
    return rc;
}

/* Combines `t` with the pending request under `key`, so that both have the latest password that an anonymous user has
 * given, or no password if sign-ups for a new account disagree. Writes the record even if it is unchanged, so that the
 * timing does not reveal the kind of the request. Sets *ret_pending if that request is still pending. */
static enum kl_rc merge_request(struct kl_batch *b, const struct kl_auth__key *key, struct kl_mail_token *t,
    struct kl_arena *arena, struct kl_mail_details *ret_pending, struct kl_err *err) {
    struct kl_mail_token before;
    struct details details;
    struct kl_buf record = {0};
    enum kl_rc rc = read_token(NULL, b, kl_auth__key_view(key), arena, &before, &details, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    if (t->user_exists && kl_slice_eq(before.user, t->user) && t->sent_us < before.expires_us) {
        before.password_hash = t->password_hash.len > 0 ? t->password_hash : before.password_hash;
        t->password_hash = before.password_hash;
    } else if (!t->user_exists && t->sent_us < end_us(&before, &details) &&
               !kl_slice_eq(before.password_hash, t->password_hash)) {
        before.password_hash = t->password_hash = KL_SLICE_NONE;
    }
    if (t->sent_us < end_us(&before, &details)) {
        *ret_pending = details.mail;
    }
    encode_token(&before, details.hash.ptr, &record);
    encode_details(&details.mail, &record);
    kl_batch_put(b, KL_CF_META, kl_auth__key_view(key), kl_buf_view(&record));
    kl_buf_deinit(&record);
    return KL_OK;
}

/* Works like check_pause, but ignores an email whose token has been used. */
static enum kl_rc check_flow_pause(struct kl_batch *b, const struct kl_auth__key *key, const struct kl_mail_token *t,
    struct kl_arena *arena, struct kl_err *err) {
    struct kl_mail_token before;
    struct details details;
    enum kl_rc rc = read_token(NULL, b, kl_auth__key_view(key), arena, &before, &details, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    const struct kl_auth__key token_key = with_suffix(address_key_of(t), 't', (const unsigned char *)details.hash.ptr);
    return check_pause(b, &token_key, t->sent_us, arena, err);
}

/* The emails that an address has received despite the pause, in the hour that began with the first one. */
struct extra_mails {
    uint32_t count;
    int64_t first_us, expires_us;
};

static void encode_extra_mails(const struct extra_mails *m, struct kl_buf *record) {
    encode_head((struct head){0}, record);
    kl_buf_le32(record, m->count);
    kl_buf_u8(record, 0);
    kl_buf_le64(record, (uint64_t)m->first_us);
    kl_buf_le64(record, (uint64_t)m->expires_us);
}

static enum kl_rc decode_extra_mails(struct kl_slice record, struct extra_mails *ret, struct kl_err *err) {
    struct kl_reader r;
    (void)decode_head(record, &r);
    ret->count = kl_read_le32(&r);
    (void)kl_read_u8(&r);
    ret->first_us = (int64_t)kl_read_le64(&r);
    ret->expires_us = (int64_t)kl_read_le64(&r);
    return check_end(&r, err);
}

/* Counts an email that is sent despite the pause, whether or not its address has an account. Returns KL_E_RATE_LIMIT
 * instead if there have been `max` in the hour that began with the first one. */
static enum kl_rc count_extra_mail(
    struct kl_batch *b, const struct kl_mail_token *t, uint32_t max, struct kl_arena *arena, struct kl_err *err) {
    struct kl_auth__key key = address_key_of(t);
    key.data[key.len++] = 'n';
    struct extra_mails mails = {0};
    struct kl_slice stored;
    enum kl_rc rc = read_record(NULL, b, kl_auth__key_view(&key), arena, &stored, err);
    if (rc == KL_OK) {
        KL_TRY(decode_extra_mails(stored, &mails, err));
    } else if (rc != KL_E_NOT_FOUND) {
        return rc;
    }
    if (t->sent_us < mails.first_us || t->sent_us >= mails.expires_us) {
        mails = (struct extra_mails){.first_us = t->sent_us, .expires_us = t->sent_us + HOUR_US};
    }
    if (max > 0 && mails.count >= max) {
        return kl_fail(err, KL_E_RATE_LIMIT, "too many emails were sent to this address; try again later");
    }

    mails.count++;
    kl_auto_buf record = {0};
    encode_extra_mails(&mails, &record);
    put_record(b, &key, &record);
    return KL_OK;
}

/* ---- waiting flows ---- */

struct waiting_flow {
    struct kl_mail_token request; /* the request that got no email; the flow expires with it */
    struct kl_slice id;           /* kl_mail_flow.id, which is not empty */
};

static void encode_waiting_flow(const struct waiting_flow *f, struct kl_buf *record) {
    encode_token(&f->request, NULL, record);
    kl_buf_lstr(record, f->id);
}

static enum kl_rc decode_waiting_flow(struct kl_slice record, struct waiting_flow *ret, struct kl_err *err) {
    struct kl_reader r;
    const struct head h = decode_head(record, &r);
    decode_token_fields(&r, h, &ret->request);
    ret->id = kl_read_lstr(&r);
    return check_end(&r, err);
}

static struct kl_auth__key waiting_key(const struct kl_mail_token *t, struct kl_slice client) {
    unsigned char hash[SHA256_DIGEST_LENGTH];
    kl_sha256(client, hash);
    return with_suffix(address_key_of(t), 'w', hash);
}

static void put_waiting_flow(struct kl_batch *b, const struct kl_mail_token *t, struct kl_mail_flow flow) {
    const struct kl_auth__key key = waiting_key(t, flow.client);
    kl_auto_buf record = {0};
    encode_waiting_flow(&(struct waiting_flow){.request = *t, .id = flow.id}, &record);
    put_record(b, &key, &record);
}

enum kl_rc kl_waiting_flow_get(struct kl_batch *b, const struct kl_mail_token *t, struct kl_slice client,
    struct kl_arena *arena, struct kl_slice *ret_id, struct kl_err *err) {
    const struct kl_auth__key key = waiting_key(t, client);
    struct kl_slice record;
    struct waiting_flow flow;
    KL_TRY(read_record(NULL, b, kl_auth__key_view(&key), arena, &record, err));
    KL_TRY(decode_waiting_flow(record, &flow, err));
    if (kl_clock_wall_us() >= flow.request.expires_us) {
        return KL_E_NOT_FOUND;
    }
    *ret_id = flow.id;
    return KL_OK;
}

void kl_waiting_flow_remove(struct kl_batch *b, const struct kl_mail_token *t, struct kl_slice client) {
    const struct kl_auth__key key = waiting_key(t, client);
    kl_batch_del(b, KL_CF_META, kl_auth__key_view(&key));
}

/* ---- tokens and links ---- */

enum kl_rc kl_mail_token_put(
    struct kl_batch *b, const struct kl_mail_token *t, struct kl_arena *arena, struct kl_buf *out, struct kl_err *err) {
    return kl_mail_token_put_for_flow(b, t, (struct kl_mail_flow){0}, arena, out, err);
}

enum kl_rc kl_mail_token_put_for_flow(struct kl_batch *b, const struct kl_mail_token *t, struct kl_mail_flow flow,
    struct kl_arena *arena, struct kl_buf *out, struct kl_err *err) {
    const struct kl_auth__key key = request_key(t);
    struct kl_mail_token request = *t;
    struct kl_mail_details pending = {0};
    KL_TRY(merge_request(b, &key, &request, arena, &pending, err));

    unsigned char secret[SECRET_BYTES], hash[SHA256_DIGEST_LENGTH];
    kl_auto_buf scoped_flow = {0};
    kl_buf_slice(&scoped_flow, kl_auth__key_view(&key));
    kl_buf_slice(&scoped_flow, flow.id);
    kl_sha256(kl_buf_view(&scoped_flow), hash);
    const struct kl_auth__key flow_key = with_suffix(address_key_of(t), 'f', hash);
    enum kl_rc rc = check_pause(b, &key, t->sent_us, arena, err);
    if (rc == KL_E_RATE_LIMIT && flow.id.len > 0) {
        KL_TRY(check_flow_pause(b, &flow_key, t, arena, err));
        rc = count_extra_mail(b, t, flow.max_per_hour, arena, err);
        if (rc == KL_E_RATE_LIMIT) {
            put_waiting_flow(b, t, flow);
        }
    }
    KL_TRY(rc);

    struct kl_buf record = {0};
    kl_random_bytes(secret, sizeof(secret));
    kl_sha256(kl_slice(secret, sizeof(secret)), hash);
    encode_token(&request, hash, &record);
    const struct kl_auth__key token_key = with_suffix(address_key_of(t), 't', hash);
    kl_batch_put(b, KL_CF_META, kl_auth__key_view(&token_key), kl_buf_view(&record));
    if (flow.id.len > 0) {
        kl_batch_put(b, KL_CF_META, kl_auth__key_view(&flow_key), kl_buf_view(&record));
        kl_waiting_flow_remove(b, t, flow.client);
    }
    if (t->user_exists && t->purpose != KL_MAIL_LOGIN) {
        rc = claim_slot(b, t, kl_buf_view(&record), arena, err);
    }
    encode_details(&pending, &record); /* a request without a link must not end that of an earlier one */
    kl_batch_put(b, KL_CF_META, kl_auth__key_view(&key), kl_buf_view(&record));
    kl_buf_deinit(&record);
    kl_hex_encode(out, kl_slice(key.data + 2, KL_AUTH_EMAIL_DIGEST));
    kl_hex_encode(out, kl_slice(secret, sizeof(secret)));
    OPENSSL_cleanse(secret, sizeof(secret));
    if (rc == KL_OK) {
        kl_err_clear(err);
    }
    return rc;
}

bool kl_mail_link_id_of(struct kl_slice token, struct kl_mail_link_id *ret) {
    static_assert(sizeof(ret->address) == KL_AUTH_EMAIL_DIGEST, "the id begins with the digest of the address");
    char bytes[KL_AUTH_EMAIL_DIGEST + SECRET_BYTES + 1];
    struct kl_buf decoded = kl_buf_on(bytes, sizeof(bytes));
    if (token.len != 2 * (sizeof(bytes) - 1) || !kl_hex_decode(&decoded, token) || decoded.len != sizeof(bytes) - 1) {
        return false;
    }
    memcpy(ret->address, bytes, KL_AUTH_EMAIL_DIGEST);
    kl_sha256(kl_slice(bytes + KL_AUTH_EMAIL_DIGEST, SECRET_BYTES), ret->secret_hash);
    return true;
}

/* Reads the unexpired token with this id, and with the purpose that the caller has set in ret->token. */
static enum kl_rc find_token(struct kl_kv *s, struct kl_batch *b, const struct kl_mail_link_id *id,
    struct kl_arena *arena, struct kl_mail_link *ret, struct kl_err *err) {
    struct kl_mail_token *t = &ret->token;
    struct kl_auth__key prefix;
    struct details stored;
    memcpy(t->secret_hash, id->secret_hash, sizeof(t->secret_hash));
    address_key(t->purpose, id->address, &prefix);
    const struct kl_auth__key key = with_suffix(prefix, 't', t->secret_hash);
    KL_TRY(read_token(s, b, kl_auth__key_view(&key), arena, t, &stored, err));
    ret->details = stored.mail;
    bool is_valid = CRYPTO_memcmp(t->secret_hash, stored.hash.ptr, SHA256_DIGEST_LENGTH) == 0 && t->user.len > 0 &&
                    kl_clock_wall_us() < t->expires_us;
    return is_valid ? KL_OK : KL_E_NOT_FOUND;
}

enum kl_rc kl_mail_token_check(struct kl_kv *s, struct kl_batch *b, struct kl_slice token, struct kl_arena *arena,
    struct kl_mail_token *t, struct kl_err *err) {
    struct kl_mail_link_id id;
    struct kl_mail_link found = {.token.purpose = t->purpose};
    KL_TRY(kl_mail_link_id_of(token, &id) ? find_token(s, b, &id, arena, &found, err) : KL_E_NOT_FOUND);
    *t = found.token;
    return found.details.is_applied ? KL_E_NOT_FOUND : KL_OK;
}

enum kl_rc kl_mail_link_get(struct kl_kv *s, struct kl_batch *b, const struct kl_mail_link_id *id,
    struct kl_arena *arena, struct kl_mail_link *ret, struct kl_err *err) {
    KL_TRY(find_token(s, b, id, arena, ret, err));
    return ret->details.is_link ? KL_OK : KL_E_NOT_FOUND;
}

void kl_mail_link_put(struct kl_batch *b, const struct kl_mail_link *link) {
    const struct kl_mail_token *t = &link->token;
    const struct kl_auth__key key = with_suffix(address_key_of(t), 't', t->secret_hash);
    kl_auto_buf record = {0};
    encode_token(t, t->secret_hash, &record);
    encode_details(&link->details, &record);
    put_record(b, &key, &record);
}

enum kl_rc kl_mail_token_add_details(struct kl_batch *b, enum kl_mail_purpose purpose, struct kl_slice token,
    const struct kl_mail_details *details, struct kl_arena *arena, struct kl_err *err) {
    struct kl_mail_token t = {.purpose = purpose};
    KL_TRY(kl_mail_token_check(NULL, b, token, arena, &t, err));

    kl_auto_buf record = {0};
    encode_token(&t, t.secret_hash, &record);
    encode_details(details, &record);
    const struct kl_auth__key request = request_key(&t), key = with_suffix(address_key_of(&t), 't', t.secret_hash);
    kl_batch_put(b, KL_CF_META, kl_auth__key_view(&key), kl_buf_view(&record));
    if (details->is_link) {
        kl_batch_put(b, KL_CF_META, kl_auth__key_view(&request), kl_buf_view(&record));
    }
    return KL_OK;
}

enum kl_rc kl_mail_token_details(struct kl_batch *b, const struct kl_mail_token *t, struct kl_arena *arena,
    struct kl_mail_details *ret, struct kl_err *err) {
    const struct kl_auth__key key = with_suffix(address_key_of(t), 't', t->secret_hash);
    struct kl_mail_token found;
    struct details details;
    KL_TRY(read_token(NULL, b, kl_auth__key_view(&key), arena, &found, &details, err));
    *ret = details.mail;
    return KL_OK;
}

enum kl_rc kl_pending_signup_get(struct kl_kv *s, struct kl_batch *b, struct kl_slice email, struct kl_arena *arena,
    struct kl_mail_link *ret, struct kl_err *err) {
    struct kl_mail_token t = {.purpose = KL_MAIL_CONFIRM, .email = email};
    const struct kl_auth__key key = request_key(&t);
    struct details details;
    enum kl_rc rc = read_token(s, b, kl_auth__key_view(&key), arena, &t, &details, err);
    bool is_pending = rc == KL_OK && kl_clock_wall_us() < end_us(&t, &details);
    *ret = is_pending ? (struct kl_mail_link){t, details.mail} : (struct kl_mail_link){0};
    return kl_ignore_missing(rc);
}

enum kl_rc kl_magic_link_is_pending(
    struct kl_batch *b, struct kl_slice email, struct kl_arena *arena, bool *ret, struct kl_err *err) {
    const struct kl_slice users[] = {KL_S("any new id"), KL_SLICE_NONE};
    *ret = false;
    for (size_t i = 0; i < KL_LEN(users); i++) {
        struct kl_mail_token t = {.purpose = KL_MAIL_LOGIN, .email = email, .user = users[i]};
        const struct kl_auth__key key = request_key(&t);
        struct details details;
        enum kl_rc rc = read_token(NULL, b, kl_auth__key_view(&key), arena, &t, &details, err);
        KL_TRY(kl_ignore_missing(rc));
        *ret |= rc == KL_OK && kl_clock_wall_us() < t.expires_us;
    }
    return KL_OK;
}

/* ---- claims ---- */

/* The stored form of kl_address_claim. */
struct claim {
    struct kl_slice email, user, metadata;
    int64_t expires_us; /* expiry of the latest request's token; the claim lasts RESEND_US longer, like a sign-up */
};

#define CLAIM_PADDING_BYTES 13  /* between the head and the expiry */
#define CLAIM_PADDING_STRINGS 4 /* after the metadata; they make the sweep keep the claim for as long as a link */

static void encode_claim(const struct claim *c, struct kl_buf *record) {
    encode_head((struct head){.email = c->email, .user = c->user}, record);
    kl_buf_append(record, (char[CLAIM_PADDING_BYTES]){0}, CLAIM_PADDING_BYTES);
    kl_buf_le64(record, (uint64_t)c->expires_us);
    kl_buf_lstr(record, c->metadata);
    for (int i = 0; i < CLAIM_PADDING_STRINGS; i++) {
        kl_buf_lstr(record, KL_SLICE_NONE);
    }
    kl_buf_u8(record, 0);
}

/* Decodes a claim. The result points into `record`. */
static enum kl_rc decode_claim(struct kl_slice record, struct claim *ret, struct kl_err *err) {
    struct kl_reader r;
    const struct head h = decode_head(record, &r);
    ret->email = h.email;
    ret->user = h.user;
    (void)kl_read_bytes(&r, CLAIM_PADDING_BYTES);
    ret->expires_us = (int64_t)kl_read_le64(&r);
    ret->metadata = kl_read_lstr(&r);
    for (int i = 0; i < CLAIM_PADDING_STRINGS; i++) {
        (void)read_optional(&r);
    }
    if (has_more(&r)) {
        (void)kl_read_u8(&r);
    }
    return check_end(&r, err);
}

static struct kl_auth__key claim_key(struct kl_slice email) {
    struct kl_auth__key key = address_key_of(&(struct kl_mail_token){.purpose = KL_MAIL_CONFIRM, .email = email});
    key.data[key.len++] = 'c';
    return key;
}

enum kl_rc kl_address_claim_get(struct kl_batch *b, struct kl_slice email, struct kl_arena *arena,
    struct kl_address_claim *ret, struct kl_err *err) {
    const struct kl_auth__key key = claim_key(email);
    struct kl_slice record;
    struct claim claim;
    *ret = (struct kl_address_claim){0};
    KL_TRY(read_record(NULL, b, kl_auth__key_view(&key), arena, &record, err));
    KL_TRY(decode_claim(record, &claim, err));
    if (kl_clock_wall_us() >= claim.expires_us + RESEND_US) {
        return KL_E_NOT_FOUND;
    }
    *ret = (struct kl_address_claim){claim.user, claim.metadata};
    return KL_OK;
}

enum kl_rc kl_address_claim_add(struct kl_batch *b, const struct kl_mail_token *t, struct kl_slice metadata,
    struct kl_arena *arena, struct kl_err *err) {
    struct kl_address_claim before;
    enum kl_rc rc = kl_address_claim_get(b, t->email, arena, &before, err);
    KL_TRY(kl_ignore_missing(rc));
    bool same_user = rc != KL_OK || kl_slice_eq(before.user, t->user);
    bool same_metadata = rc != KL_OK || (same_user && kl_slice_eq(before.metadata, metadata));
    const struct claim claim = {.email = t->email,
        .user = same_user ? t->user : KL_SLICE_NONE,
        .metadata = same_metadata ? metadata : KL_SLICE_NONE,
        .expires_us = t->expires_us};

    const struct kl_auth__key key = claim_key(t->email);
    kl_auto_buf record = {0};
    encode_claim(&claim, &record);
    put_record(b, &key, &record);
    return KL_OK;
}

/* ---- completion and removal ---- */

enum kl_rc kl_mail_token_requested(
    struct kl_kv *s, struct kl_batch *b, struct kl_mail_token *t, struct kl_arena *arena, struct kl_err *err) {
    const struct kl_auth__key key = request_key(t);
    struct kl_mail_token found;
    struct details details;
    KL_TRY(read_token(s, b, kl_auth__key_view(&key), arena, &found, &details, err));
    if (!kl_slice_eq(found.user, t->user) || kl_clock_wall_us() >= found.expires_us) {
        return KL_E_NOT_FOUND;
    }
    t->password_hash = found.password_hash;
    return KL_OK;
}

void kl_mail_token_remove(struct kl_batch *b, const struct kl_mail_token *t) {
    const struct kl_auth__key request = request_key(t), key = with_suffix(address_key_of(t), 't', t->secret_hash);
    kl_batch_del(b, KL_CF_META, kl_auth__key_view(&request));
    kl_batch_del(b, KL_CF_META, kl_auth__key_view(&key));
    if (t->purpose != KL_MAIL_RESET) {
        const struct kl_auth__key claim = claim_key(t->email);
        kl_batch_del(b, KL_CF_META, kl_auth__key_view(&claim));
    }
}

static bool belongs_to_user(const struct kl_mail_token *t, const struct kl_user *u) {
    return u != NULL && (kl_slice_eq(t->user, u->id) || (t->email.len > 0 && kl_slice_ieq(t->email, u->email)));
}

enum kl_rc kl_mail_tokens_sweep(struct kl_kv *s, struct kl_batch *b, const struct kl_user *erased, struct kl_err *err) {
    static const char guesses[] = {KL_META_MAIL_TOKEN, KL_AUTH_MAIL_CODE_PURPOSE, 'g'};
    static const char after_guesses[] = {KL_META_MAIL_TOKEN, KL_AUTH_MAIL_CODE_PURPOSE, 'g' + 1};
    char prefix = KL_META_MAIL_TOKEN;
    struct kl_iter *it = kl_iter_new(s, &(struct kl_iter_options){.cf = KL_CF_META, .prefix = kl_slice(&prefix, 1)});
    int64_t now_us = kl_clock_wall_us();
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        /* Guesses belong to no account, and strangers decide their number, so only the periodic sweep reads them. */
        if (erased != NULL && kl_slice_starts_with(kl_iter_key(it), kl_slice(guesses, sizeof(guesses)))) {
            kl_iter_seek(it, kl_slice(after_guesses, sizeof(after_guesses)));
            if (!kl_iter_valid(it)) {
                break;
            }
        }

        struct kl_mail_token t;
        struct details details;
        bool should_delete = false;
        if (kl_iter_key(it).len > 1 && kl_iter_key(it).ptr[1] == KL_AUTH_MAIL_CODE_PURPOSE) {
            const struct kl_slice email = erased != NULL ? erased->email : KL_SLICE_NONE;
            rc = kl_auth__mail_code_is_obsolete(kl_iter_key(it), kl_iter_value(it), email, &should_delete, err);
        } else {
            rc = decode_token(kl_iter_value(it), &t, &details, err);
            should_delete = rc == KL_OK && (now_us >= end_us(&t, &details) || belongs_to_user(&t, erased));
        }
        if (should_delete && !kl_batch_has(b, KL_CF_META, kl_iter_key(it))) {
            /* keys that the batch already contains are skipped, because their records are being replaced */
            kl_batch_del(b, KL_CF_META, kl_iter_key(it));
        }
    }
    return kl_iter_end(it, rc, err);
}
