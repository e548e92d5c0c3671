/* The revocation list: revoked sessions and used refresh tokens, which invalidate a token even though its signature is
 * correct. Both are stored in the meta column family, and revoked sessions are also kept in memory.
 *
 *   KL_META_REVOKED u8 | id (32 hex digits)
 *     u8 1 | i64 expiry              a revoked session, all of whose tokens are invalid
 *   KL_META_USED_TOKEN u8 | id
 *     u8 2 | i64 expiry | i64 used   a refresh token and the time of its exchange
 *
 * Times are seconds since 1970. An entry is needed only until its tokens have expired, so the list is bounded by the
 * number of tokens that can be issued in one refresh lifetime. Expired sessions are purged when another one is revoked,
 * at most once a minute. Used tokens are purged through the due list (expiry.h).
 *
 * A guest's refresh token usually does not expire, but its revocation has the ordinary lifetime too. Revoking a guest's
 * session also increments the account's token_epoch, which rejects the token permanently.
 *
 * A refresh token is single-use. It may be presented again within a minute, as by a second browser tab, and then yields
 * the same new tokens. After that, it is accepted until a newer token of its session has been used, because the
 * response may have been lost. The new tokens then have the same ids, but later times. Any other reuse means that the
 * token was copied. The server cannot tell the legitimate client from the attacker, so it revokes the session.
 * For a guest, only the use of a newer refresh token counts, because the client may have failed to store it.
 *
 * A revocation enters memory only when it is committed. Otherwise a failed commit would leave a session that this node
 * alone rejects, including the retry of its logout.
 *
 * Only the owner of the batch may revoke or use a token; the other functions may be called from any thread. */
#include "auth/revoked.h"
#include "auth/committed.h"
#include "auth/expiry.h"
#include "auth/internal.h"
#include "auth/single_use.h"
#include "auth/supabase.h"

#define PURGE_EVERY_S 60
#define REUSE_GRACE_S 60
#define FORMAT_ENDED 1
#define FORMAT_USED 2
#define ID_BYTES 32

static int64_t now_s(void) { return kl_clock_wall_us() / 1000000; }

static bool is_expired(int64_t expires_s, int64_t now) { return expires_s < now - KL_AUTH_LEEWAY_S; }

/* Adds an id to the in-memory map of revoked sessions. The map stores
 * the expiration time in place of a pointer; the time is positive, so the value is never NULL. */
static void remember(struct kl_tokens *t, struct kl_slice id, int64_t expires_s) {
    kl_map_put(&t->revoked, id, (void *)(intptr_t)KL_MAX(expires_s, 1));
    atomic_store_explicit(&t->n_revoked, t->revoked.count, memory_order_release);
}

static bool is_token_id(struct kl_slice id) {
    if (id.len != 32) {
        return false;
    }
    for (size_t i = 0; i < id.len; i++) {
        if (!((id.ptr[i] >= '0' && id.ptr[i] <= '9') || (id.ptr[i] >= 'a' && id.ptr[i] <= 'f'))) {
            return false;
        }
    }
    return true;
}

struct record {
    uint8_t format;
    int64_t expires_s, used_s;
};

static enum kl_rc decode(struct kl_slice id, struct kl_slice rec, struct record *ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, rec);
    ret->format = kl_read_u8(&r);
    ret->expires_s = (int64_t)kl_read_le64(&r);
    ret->used_s = ret->format == FORMAT_USED ? (int64_t)kl_read_le64(&r) : 0;
    if (r.failed || r.ptr != r.end || ret->format < FORMAT_ENDED || ret->format > FORMAT_USED || ret->expires_s < 0 ||
        !is_token_id(id)) {
        return kl_fail(err, KL_E_CORRUPT, "the record of a revoked token is corrupt");
    }
    return KL_OK;
}

/* Reads the record of a token. Returns KL_E_NOT_FOUND if the token has not been used. */
static enum kl_rc get_use(struct kl_batch *b, struct kl_slice id, struct kl_buf *out, struct kl_err *err) {
    struct kl_auth__key key;
    KL_ASSERT(is_token_id(id));
    kl_auth__key(&key, KL_META_USED_TOKEN, id);
    return kl_batch_get(b, KL_CF_META, kl_auth__key_view(&key), out, err);
}

/* Adds the record of a revoked session or a used token to the batch. */
static void put_record(struct kl_batch *b, struct kl_slice id, const struct record *rec) {
    struct kl_auth__key key;
    struct kl_buf bytes = {0};
    kl_auth__key(&key, rec->format == FORMAT_USED ? KL_META_USED_TOKEN : KL_META_REVOKED, id);
    kl_buf_u8(&bytes, rec->format);
    kl_buf_le64(&bytes, (uint64_t)rec->expires_s);
    if (rec->format == FORMAT_USED) {
        kl_buf_le64(&bytes, (uint64_t)rec->used_s);
    }
    kl_batch_put(b, KL_CF_META, kl_auth__key_view(&key), kl_buf_view(&bytes));
    kl_buf_deinit(&bytes);
}

enum kl_rc kl_revocation_check(struct kl_slice id, struct kl_slice record, struct kl_err *err) {
    return decode(id, record, &(struct record){0}, err);
}

void kl_revocation_put(struct kl_batch *b, struct kl_slice id, struct kl_slice record) {
    struct kl_auth__key key;
    kl_auth__key(&key, KL_META_REVOKED, id);
    kl_batch_put(b, KL_CF_META, kl_auth__key_view(&key), record);
}

enum kl_rc kl_auth__revoked_load(struct kl_tokens *t, struct kl_err *err) {
    char prefix = KL_META_REVOKED;
    struct kl_iter *it =
        kl_iter_new(t->store, &(struct kl_iter_options){.cf = KL_CF_META, .prefix = kl_slice(&prefix, 1)});
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_slice id = kl_slice_from(kl_iter_key(it), 1);
        struct record rec;
        rc = decode(id, kl_iter_value(it), &rec, err);
        if (rc == KL_OK) {
            remember(t, id, rec.expires_s);
        }
    }
    return kl_iter_end(it, rc, err);
}

enum kl_rc kl_auth__revoked_apply(struct kl_tokens *t, struct kl_slice id, struct kl_slice value, struct kl_err *err) {
    struct record rec = {0};
    if (value.ptr) {
        KL_TRY(decode(id, value, &rec, err));
    }
    pthread_mutex_lock(&t->lock);
    if (value.ptr) {
        remember(t, id, rec.expires_s);
    } else {
        kl_map_del(&t->revoked, id);
    }
    pthread_mutex_unlock(&t->lock);
    return KL_OK;
}

void kl_tokens_committed(struct kl_tokens *t, const struct kl_batch *b) {
    for (size_t i = 0, n = kl_batch_count(b); i < n; i++) {
        struct kl_op op;
        kl_batch_op(b, i, &op);
        if (op.cf != KL_CF_META || op.key.len == 0) {
            continue;
        }

        /* Only the session's record names the user. kl_tokens_revoke deletes it after it has added the revocation. */
        struct kl_slice rest = kl_slice_from(op.key, 1);
        if (op.key.ptr[0] == KL_META_REVOKED) {
            struct kl_slice record = op.kind == KL_OP_PUT ? op.value : KL_SLICE_NONE;
            (void)kl_auth__revoked_apply(t, rest, record, NULL); /* this node has encoded the record, so it is valid */
        } else if (op.key.ptr[0] == KL_META_LOGIN && op.kind == KL_OP_DELETE) {
            kl_tokens_touch_user(t, kl_slice(rest.ptr, strnlen(rest.ptr, rest.len)));
        }
    }
}

bool kl_auth__is_revoked(struct kl_tokens *t, struct kl_slice session) {
    if (atomic_load_explicit(&t->n_revoked, memory_order_acquire) == 0) {
        return false;
    }
    pthread_mutex_lock(&t->lock);
    bool found = kl_map_get(&t->revoked, session) != NULL;
    pthread_mutex_unlock(&t->lock);
    return found;
}

/* Returns true if the batch or the store has a revocation for the session with this hex id, or cannot be read. */
static bool is_revoked_in_batch(struct kl_batch *b, struct kl_slice session) {
    kl_auto_buf record = {0};
    struct kl_auth__key key;
    kl_auth__key(&key, KL_META_REVOKED, session);
    return kl_batch_get(b, KL_CF_META, kl_auth__key_view(&key), &record, NULL) != KL_E_NOT_FOUND;
}

bool kl_session_is_revoked(struct kl_batch *b, struct kl_slice id) {
    char storage[ID_BYTES + 1];
    struct kl_buf hex = kl_buf_on(storage, sizeof(storage));
    kl_hex_encode(&hex, id);
    return id.len > 0 && is_revoked_in_batch(b, kl_buf_view(&hex));
}

/* Deletes the records of expired revocations in the batch, at most once a minute. */
static void purge_expired(struct kl_tokens *t, struct kl_batch *b) {
    int64_t now = now_s();
    pthread_mutex_lock(&t->lock);
    if (now >= t->next_purge_s) {
        t->next_purge_s = now + PURGE_EVERY_S;
        const struct kl_map_entry *e;
        for (size_t it = 0; (e = kl_map_next(&t->revoked, &it)) != NULL;) {
            if (is_expired((int64_t)(intptr_t)e->value, now)) {
                struct kl_auth__key key;
                kl_auth__key(&key, KL_META_REVOKED, kl_slice(e->key, ID_BYTES));
                kl_batch_del(b, KL_CF_META, kl_auth__key_view(&key));
            }
        }
    }
    pthread_mutex_unlock(&t->lock);
}

static bool is_unlimited_token(const struct kl_token_claims *claims) {
    return claims->kind == KL_TOKEN_REFRESH && claims->expires_s - claims->issued_s >= KL_AUTH__UNLIMITED_S;
}

/* Returns KL_E_EXISTS for any session other than that of the grant in ctx. */
static enum kl_rc find_other_session(void *ctx, const struct kl_login *l) {
    const struct kl_grant *g = ctx;
    return memcmp(l->grant.session, g->session, sizeof(g->session)) == 0 ? KL_OK : KL_E_EXISTS;
}

/* Makes a guest's account reject a session's tokens without their revocation, by incrementing its token_epoch in the
 * batch. Returns false if that would end another session, or if the account cannot be read. */
static bool end_guest_tokens(struct kl_tokens *t, struct kl_batch *b, struct kl_slice user, struct kl_grant grant) {
    struct kl_user u;
    struct kl_err ignored = {0};
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    enum kl_rc rc = kl_user_get_in_batch(b, user, &arena, &u, &ignored);
    if (rc != KL_OK) {
        return rc == KL_E_NOT_FOUND;
    }
    if (u.auth_type != KL_AUTH_ANONYMOUS || grant.epoch < u.token_epoch) {
        return true; /* kl_refresh_use applies the ordinary lifetime, or the tokens are already invalid */
    }
    if (kl_login_each(t, user, find_other_session, &grant, &ignored) != KL_OK) {
        return false;
    }
    u.token_epoch++;
    kl_user_put(b, &u);
    return true;
}

void kl_tokens_revoke(struct kl_tokens *t, struct kl_batch *b, const struct kl_token_claims *claims) {
    const int64_t now = now_s();
    struct kl_login login;
    struct kl_grant grant = kl_grant_of(claims);
    const bool is_token =
        claims->id[0] != '\0'; /* otherwise the caller has copied the claims from a session's record */
    int64_t session_end_s = is_token ? 0 : claims->expires_s;
    if (kl_login_get(t->store, claims->subject, &grant, &login, NULL) == KL_OK) { /* the lifetime may have shrunk */
        session_end_s = KL_MAX(session_end_s, login.expires_us / KL_US_PER_SEC);
        grant = login.grant;
    }

    int64_t token_end_s = is_token ? claims->expires_s : 0;
    const bool is_unlimited = is_unlimited_token(claims) || session_end_s - now > KL_AUTH__UNLIMITED_S / 2;
    if (end_guest_tokens(t, b, claims->subject, grant) && is_unlimited) {
        session_end_s = 0;
        token_end_s = is_unlimited_token(claims) ? 0 : token_end_s;
    }

    /* The session may have tokens that were issued just now, so keep the entry for a full refresh lifetime. */
    const int64_t lifetime_s = KL_MAX(t->refresh_s, t->user_refresh_s), end_s = KL_MAX(session_end_s, token_end_s);
    const struct record rec = {.format = FORMAT_ENDED, .expires_s = KL_MAX(end_s, now + lifetime_s)};

    /* kl_tokens_verify and kl_tokens_issue give every token an id of 32 hex digits. */
    KL_ASSERT(is_token_id(kl_slice_str(claims->session)));
    purge_expired(t, b);
    put_record(b, kl_slice_str(claims->session), &rec);
    kl_auth__login_remove(b, claims->subject, claims->session);
}

enum kl_rc kl_refresh_use(struct kl_tokens *t, struct kl_batch *b, const struct kl_token_claims *claims,
    int64_t *ret_used_s, struct kl_err *err) {
    kl_auto_buf bytes = {0};
    const struct kl_slice id = kl_slice_str(claims->id);
    const int64_t now = now_s();
    if (is_revoked_in_batch(b, kl_slice_str(claims->session))) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS, "Invalid credentials");
    }

    /* An unlimited token has the ordinary lifetime once its guest has signed up. It would otherwise outlive the records
     * that revoke or supersede it. */
    const bool is_unlimited = is_unlimited_token(claims);
    if (is_unlimited && is_expired(claims->issued_s + kl_auth__refresh_s(t, claims->subject, claims->role), now)) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS, "the session has expired; log in again");
    }

    enum kl_rc rc = get_use(b, id, &bytes, err);
    if (rc != KL_E_NOT_FOUND) {
        struct record rec;
        KL_TRY(rc);
        KL_TRY(decode(id, kl_buf_view(&bytes), &rec, err));
        if (rec.used_s >= now - REUSE_GRACE_S && rec.used_s <= now + REUSE_GRACE_S) {
            *ret_used_s = rec.used_s;
            return KL_OK;
        }
    }

    bool is_superseded = rc == KL_OK; /* assumed for a used token whose session has no record */
    rc = kl_auth__login_is_superseded(t, b, claims, &is_superseded, err);
    KL_TRY(kl_ignore_missing(rc));
    if (is_superseded) {
        kl_tokens_revoke(t, b, claims);
        return kl_fail(err, KL_E_INVALID_CREDENTIALS,
            "the refresh token was already used, so its session was revoked; log in again");
    }
    /* The session's record detects a later reuse of an unlimited token, so these records need not accumulate. */
    const int64_t expires_s = is_unlimited ? now + t->user_refresh_s : claims->expires_s;
    put_record(b, id, &(struct record){.format = FORMAT_USED, .expires_s = expires_s, .used_s = now});
    *ret_used_s = now;
    return KL_OK;
}

enum kl_rc kl_tokens_use_once(
    struct kl_tokens *t, struct kl_batch *b, struct kl_slice id, int64_t expires_s, struct kl_err *err) {
    kl_auto_buf bytes = {0};
    enum kl_rc rc = get_use(b, id, &bytes, err);
    if (rc == KL_OK) {
        return KL_E_EXISTS;
    }
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }

    put_record(b, id, &(struct record){.format = FORMAT_USED, .expires_s = expires_s, .used_s = now_s()});
    return KL_OK;
}

int64_t kl_used_token_expiry(struct kl_slice key, struct kl_slice record, struct kl_slice *ret_subject) {
    struct record rec;
    if (key.len != 1 + ID_BYTES || key.ptr[0] != KL_META_USED_TOKEN ||
        decode(kl_slice_from(key, 1), record, &rec, NULL) != KL_OK || rec.format != FORMAT_USED) {
        return 0;
    }
    *ret_subject = key;
    return KL_MIN(rec.expires_s, INT64_MAX / 2) + KL_AUTH_LEEWAY_S + 1;
}

enum kl_rc kl_used_token_expire(struct kl_batch *b, struct kl_slice key, int64_t *ret_next_s, struct kl_err *err) {
    struct kl_buf bytes = {0};
    enum kl_rc rc = kl_batch_get(b, KL_CF_META, key, &bytes, err);
    int64_t end_s = rc == KL_OK ? kl_used_token_expiry(key, kl_buf_view(&bytes), &key) : 0;
    if (end_s > now_s()) {
        *ret_next_s = end_s;
    } else if (end_s != 0) {
        kl_batch_del(b, KL_CF_META, key);
    }
    kl_buf_deinit(&bytes);
    return kl_ignore_missing(rc);
}
