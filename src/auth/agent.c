/* Records and secrets of agent tokens (see agent.h).
 *
 *   secret   "kalam_" | id, 16 hex digits | 32 random bytes in hex
 *   key 1c | u8 1 | id             -> user id
 *   key 1c | u8 2 | user, 0 | id   -> u8 format 1 | SHA-256 of the secret, 32 bytes | u8 scopes | u32 token epoch
 *       | u64 max reads | u64 max writes | i64 expires | i64 created | i64 used | i64 kept
 *       | s name | s namespace | s created by
 *   128 is added to the scopes if a service account or an administrator created the token.
 *   64 is added if the token is restricted to its namespace, which requires format version 28.
 *
 * Integers are little-endian, `s` is a length-prefixed string, and times are microseconds since 1970. Using a token
 * does not write to the store. The time of use is recorded in memory under the token's id, as it is for login sessions,
 * and kl_logins_save stores it later. */
#include "auth/agent.h"
#include "auth/expiry.h"
#include "auth/internal.h"
#include "crypto/sha256.h"

#include <openssl/crypto.h>

#define FORMAT 1
#define FROM_BACKEND 128u
#define RESTRICTED 64u
#define BY_ID 1
#define BY_USER KL_AGENT_BY_USER
#define PREFIX_BYTES (sizeof(KL_AGENT_PREFIX) - 1)
/* an expired token is retained for as long as the writes made with it can be undone */
#define EXPIRED_RETENTION_US (7 * KL_US_PER_DAY)

struct key {
    char data[2 + KL_USER_ID_MAX + 1 + KL_AGENT_ID_BYTES];
};

/* Builds the key of a record in `k` and returns it. If `id`, or both `user` and `id`, are empty, the result is a key
 * prefix. */
static struct kl_slice make_key(struct key *k, char by, struct kl_slice user, struct kl_slice id) {
    size_t n = 2;
    KL_ASSERT(user.len <= KL_USER_ID_MAX && id.len <= KL_AGENT_ID_BYTES);
    k->data[0] = KL_META_AGENT_TOKEN;
    k->data[1] = by;
    if (user.len > 0) {
        memcpy(k->data + n, user.ptr, user.len);
        n += user.len;
        k->data[n++] = '\0'; /* NUL is a safe terminator, because user ids never contain one */
    }
    if (id.len > 0) {
        memcpy(k->data + n, id.ptr, id.len);
    }
    return kl_slice(k->data, n + id.len);
}

/* ---- records ---- */

void kl_agent_token_put(struct kl_batch *b, const struct kl_agent_token *t) {
    const struct kl_agent *a = &t->agent;
    const int64_t times[] = {a->expires_us, t->created_us, t->used_us, t->kept_us};
    struct kl_buf record = {0};
    struct key key;
    kl_buf_u8(&record, FORMAT);
    kl_buf_append(&record, t->hash, sizeof(t->hash));
    kl_buf_u8(&record,
        (uint8_t)(a->scopes | (a->is_from_backend ? FROM_BACKEND : 0) | (a->only_ns[0] != '\0' ? RESTRICTED : 0)));
    kl_buf_le32(&record, t->epoch);
    kl_buf_le64(&record, a->max_reads);
    kl_buf_le64(&record, a->max_writes);
    for (size_t i = 0; i < KL_LEN(times); i++) {
        kl_buf_le64(&record, (uint64_t)times[i]);
    }
    kl_buf_lstr(&record, kl_slice_str(a->name));
    kl_buf_lstr(&record, t->ns);
    kl_buf_lstr(&record, t->created_by);
    /* Encoding the record cannot fail, because every field has a small size limit. */
    KL_ASSERT(!record.failed && t->user.len > 0);
    kl_batch_put(b, KL_CF_META, make_key(&key, BY_USER, t->user, kl_slice_str(a->id)), kl_buf_view(&record));
    kl_batch_put(b, KL_CF_META, make_key(&key, BY_ID, KL_SLICE_NONE, kl_slice_str(a->id)), t->user);
    kl_buf_deinit(&record);
}

static void remove_keys(struct kl_batch *b, struct kl_slice user, struct kl_slice id) {
    struct key key;
    kl_batch_del(b, KL_CF_META, make_key(&key, BY_USER, user, id));
    kl_batch_del(b, KL_CF_META, make_key(&key, BY_ID, KL_SLICE_NONE, id));
}

void kl_agent_token_remove(struct kl_batch *b, const struct kl_agent_token *t) {
    remove_keys(b, t->user, kl_slice_str(t->agent.id));
}

bool kl_agent_is_record_key(struct kl_slice key) { return key.len >= 2 && key.ptr[1] == BY_USER; }

static enum kl_rc fail_corrupt(struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT, "the record of an agent token is corrupt");
}

enum kl_rc kl_agent_token_decode(
    struct kl_slice key, struct kl_slice record, struct kl_agent_token *ret, struct kl_err *err) {
    struct kl_agent_token t = {0};
    int64_t *const times[] = {&t.agent.expires_us, &t.created_us, &t.used_us, &t.kept_us};
    struct kl_reader r;
    kl_reader_init(&r, record);
    uint8_t format = kl_read_u8(&r);
    struct kl_slice hash = kl_read_bytes(&r, sizeof(t.hash));
    uint8_t scopes = kl_read_u8(&r);
    t.agent.scopes = scopes & ~(FROM_BACKEND | RESTRICTED);
    t.agent.is_from_backend = scopes & FROM_BACKEND;
    t.epoch = kl_read_le32(&r);
    t.agent.max_reads = kl_read_le64(&r);
    t.agent.max_writes = kl_read_le64(&r);
    for (size_t i = 0; i < KL_LEN(times); i++) {
        *times[i] = (int64_t)kl_read_le64(&r);
    }
    struct kl_slice name = kl_read_lstr(&r);
    t.ns = kl_read_lstr(&r);
    t.created_by = kl_read_lstr(&r);
    if (r.failed || r.ptr != r.end || format != FORMAT || name.len == 0 || name.len > KL_AGENT_NAME_MAX ||
        key.len < 4 + KL_AGENT_ID_BYTES || key.len > sizeof(struct key)) {
        return fail_corrupt(err);
    }
    if (scopes & RESTRICTED) {
        if (t.ns.len == 0 || t.ns.len >= sizeof(t.agent.only_ns)) {
            return fail_corrupt(err);
        }
        memcpy(t.agent.only_ns, t.ns.ptr, t.ns.len);
    }
    memcpy(t.hash, hash.ptr, sizeof(t.hash));
    memcpy(t.agent.name, name.ptr, name.len);
    memcpy(t.agent.id, key.ptr + key.len - KL_AGENT_ID_BYTES, KL_AGENT_ID_BYTES);
    t.user = kl_slice(key.ptr + 2, key.len - 3 - KL_AGENT_ID_BYTES);
    *ret = t;
    return KL_OK;
}

static enum kl_rc read_value(struct kl_kv *s, struct kl_batch *b, struct kl_slice key, struct kl_arena *arena,
    struct kl_slice *ret, struct kl_err *err) {
    kl_auto_buf value = {0};
    *ret = KL_SLICE_NONE;
    KL_TRY(kl_auth__get(s, b, key, &value, err));

    *ret = kl_arena_dup(arena, kl_buf_view(&value));
    return ret->ptr != NULL ? KL_OK : kl_fail_memory(err);
}

enum kl_rc kl_agent_token_get(struct kl_kv *s, struct kl_batch *b, struct kl_slice id, struct kl_arena *arena,
    struct kl_agent_token *ret, struct kl_err *err) {
    struct key key_buf;
    struct kl_slice user, record;
    if (!kl_agent_is_id(id)) {
        return KL_E_NOT_FOUND;
    }
    KL_TRY(read_value(s, b, make_key(&key_buf, BY_ID, KL_SLICE_NONE, id), arena, &user, err));
    if (kl_user_id_check(user, NULL) != KL_OK) {
        return fail_corrupt(err);
    }
    struct kl_slice key = make_key(&key_buf, BY_USER, user, id);
    KL_TRY(read_value(s, b, key, arena, &record, err));
    KL_TRY(kl_agent_token_decode(key, record, ret, err));
    ret->user = user;
    return KL_OK;
}

/* ---- secrets ---- */

bool kl_agent_is_id(struct kl_slice text) {
    bool valid = text.len == KL_AGENT_ID_BYTES;
    for (size_t i = 0; valid && i < text.len; i++) {
        valid = kl_hex_value(text.ptr[i]) >= 0;
    }
    return valid;
}

struct kl_slice kl_agent_id_of(struct kl_slice secret) {
    bool valid = secret.len == KL_AGENT_SECRET_BYTES && kl_agent_is_secret(secret);
    return valid ? kl_slice(secret.ptr + PREFIX_BYTES, KL_AGENT_ID_BYTES) : KL_SLICE_NONE;
}

void kl_agent_token_issue(struct kl_agent_token *t, char ret_secret[KL_AGENT_SECRET_BYTES + 1]) {
    unsigned char noise[(KL_AGENT_SECRET_BYTES - PREFIX_BYTES) / 2];
    struct kl_buf text = kl_buf_on(ret_secret, KL_AGENT_SECRET_BYTES + 1);
    kl_random_bytes(noise, sizeof(noise));
    kl_buf_puts(&text, KL_AGENT_PREFIX);
    kl_hex_encode(&text, kl_slice(noise, sizeof(noise)));
    OPENSSL_cleanse(noise, sizeof(noise));
    KL_ASSERT(text.data == ret_secret && text.len == KL_AGENT_SECRET_BYTES);
    ret_secret[text.len] = '\0';
    memcpy(t->agent.id, ret_secret + PREFIX_BYTES, KL_AGENT_ID_BYTES);
    t->agent.id[KL_AGENT_ID_BYTES] = '\0';
    kl_sha256(kl_slice(ret_secret, KL_AGENT_SECRET_BYTES), t->hash);
}

/* ---- validation ---- */

static enum kl_rc fail_invalid(struct kl_err *err) {
    return kl_fail(err, KL_E_INVALID_CREDENTIALS,
        "Invalid credentials: the token does not exist or was dropped, or its user's password or role has changed");
}

static bool is_current(const struct kl_agent_token *t, const struct kl_user *u) {
    return kl_user_can_login(u) && u->token_epoch == t->epoch && u->role >= KL_ROLE_USER;
}

static enum kl_rc check_token(struct kl_kv *s, const struct kl_agent_token *t, struct kl_arena *arena,
    struct kl_user *ret_user, struct kl_err *err) {
    enum kl_rc rc = kl_user_get(s, t->user, arena, ret_user, err);
    if (rc == KL_E_NOT_FOUND || (rc == KL_OK && !is_current(t, ret_user))) {
        return fail_invalid(err);
    }
    if (rc == KL_OK && kl_agent_is_expired(&t->agent, kl_clock_wall_us())) {
        return kl_fail(
            err, KL_E_TOKEN_EXPIRED, "token \"%s\" has expired; its user can create a new one", t->agent.name);
    }
    return rc;
}

/* Builds the agent's claims: those of its user with the role user, plus "token_id", by which a policy can recognize an
 * agent. */
static enum kl_rc build_claims(
    struct kl_user u, const struct kl_agent *a, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err) {
    struct kl_slice own;
    u.role = KL_ROLE_USER;
    KL_TRY(kl_user_claims(&u, arena, &own, err));
    const char *json = kl_arena_printf(arena, "%.*s,\"token_id\":\"%s\"}", (int)own.len - 1, own.ptr, a->id);
    *ret = json != NULL ? kl_slice_str(json) : KL_SLICE_NONE;
    return json != NULL ? KL_OK : kl_fail_memory(err);
}

enum kl_rc kl_agent_verify(
    struct kl_tokens *t, struct kl_slice secret, struct kl_arena *arena, struct kl_session *ret, struct kl_err *err) {
    struct kl_agent_token *token = KL_ARENA_NEW(arena, struct kl_agent_token);
    unsigned char hash[SHA256_DIGEST_LENGTH];
    struct kl_user user;
    KL_TRY_ALLOC(token != NULL, err);
    enum kl_rc rc = kl_agent_token_get(t->store, NULL, kl_agent_id_of(secret), arena, token, err);
    if (rc == KL_E_NOT_FOUND) {
        return fail_invalid(err);
    }
    KL_TRY(rc);
    kl_sha256(secret, hash);
    if (CRYPTO_memcmp(hash, token->hash, sizeof(hash)) != 0) {
        return fail_invalid(err);
    }
    KL_TRY(check_token(t->store, token, arena, &user, err));
    KL_TRY(build_claims(user, &token->agent, arena, &ret->claims, err));
    token->agent.user_role = user.role;
    token->agent.acts_for_all = kl_user_acts_for_all(&user);
    ret->user = ret->actor = token->user;
    ret->role = ret->actor_role = KL_ROLE_USER;
    ret->ns = token->ns;
    ret->agent = &token->agent;
    kl_auth__record_use(t, token->user, token->agent.id, 0);
    return KL_OK;
}

enum kl_rc kl_agent_check(struct kl_tokens *t, const struct kl_agent *agent, struct kl_arena *arena,
    struct kl_slice *ret_claims, struct kl_err *err) {
    struct kl_agent_token token;
    struct kl_user user;
    enum kl_rc rc = kl_agent_token_get(t->store, NULL, kl_slice_str(agent->id), arena, &token, err);
    KL_TRY(rc == KL_E_NOT_FOUND ? fail_invalid(err) : rc);
    KL_TRY(check_token(t->store, &token, arena, &user, err));
    return build_claims(user, agent, arena, ret_claims, err);
}

/* ---- iterating over tokens ---- */

static int64_t last_use_us(const struct kl_map *in_use, const struct kl_agent_token *t) {
    int64_t used_s = (int64_t)(intptr_t)kl_map_get(in_use, kl_slice_str(t->agent.id));
    return used_s > 0 ? KL_MAX(KL_MAX(used_s * KL_US_PER_SEC, t->created_us), t->used_us) : t->used_us;
}

/* If a change to the user has invalidated the token, sets the token's expires_us to the time of the user's last change,
 * unless the token had expired earlier. */
static enum kl_rc apply_invalidation(
    struct kl_kv *s, struct kl_batch *b, struct kl_agent_token *t, struct kl_err *err) {
    struct kl_arena arena;
    struct kl_user u;
    kl_arena_init(&arena, 0);
    enum kl_rc rc =
        b != NULL ? kl_user_get_in_batch(b, t->user, &arena, &u, err) : kl_user_get(s, t->user, &arena, &u, err);
    if (rc == KL_E_NOT_FOUND || (rc == KL_OK && !is_current(t, &u))) {
        int64_t end_us = KL_MIN(KL_MAX(rc == KL_OK ? u.updated_us : 0, t->created_us), kl_clock_wall_us());
        t->agent.expires_us = kl_agent_is_expired(&t->agent, end_us) ? t->agent.expires_us : end_us;
        rc = KL_OK;
    }
    kl_arena_deinit(&arena);
    return rc;
}

static struct kl_iter *tokens_of(struct kl_kv *s, struct kl_batch *b, struct kl_slice user) {
    struct key prefix;
    const struct kl_iter_options o = {.cf = KL_CF_META, .prefix = make_key(&prefix, BY_USER, user, KL_SLICE_NONE)};
    return b != NULL ? kl_batch_iter(b, &o) : kl_iter_new(s, &o);
}

enum kl_rc kl_agent_token_read(struct kl_tokens *t, struct kl_batch *b, struct kl_slice key, struct kl_slice record,
    struct kl_agent_token *ret, struct kl_err *err) {
    KL_TRY(kl_agent_token_decode(key, record, ret, err));
    KL_TRY(apply_invalidation(t->store, b, ret, err));
    pthread_mutex_lock(&t->lock);
    ret->used_us = last_use_us(&t->in_use, ret);
    pthread_mutex_unlock(&t->lock);
    return KL_OK;
}

enum kl_rc kl_agent_token_each(struct kl_tokens *t, struct kl_batch *b, struct kl_slice user,
    enum kl_rc (*visit)(void *ctx, const struct kl_agent_token *token), void *ctx, struct kl_err *err) {
    struct kl_iter *it = tokens_of(t->store, b, user);
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_agent_token token;
        rc = kl_agent_token_read(t, b, kl_iter_key(it), kl_iter_value(it), &token, err);
        if (rc == KL_OK) {
            rc = visit(ctx, &token);
        }
    }
    return kl_iter_end(it, rc, err);
}

enum kl_rc kl_agent_tokens_erase(struct kl_batch *b, struct kl_slice user, struct kl_err *err) {
    struct kl_buf ids = {0};
    KL_ASSERT(user.len > 0);
    struct kl_iter *it = tokens_of(NULL, b, user);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        kl_buf_slice(&ids, kl_slice_head(kl_slice_from(kl_iter_key(it), user.len + 3), KL_AGENT_ID_BYTES));
    }
    enum kl_rc rc = kl_iter_end(it, ids.failed ? kl_fail_memory(err) : KL_OK, err);
    for (size_t at = 0; rc == KL_OK && at + KL_AGENT_ID_BYTES <= ids.len; at += KL_AGENT_ID_BYTES) {
        remove_keys(b, user, kl_slice(ids.data + at, KL_AGENT_ID_BYTES));
    }
    kl_buf_deinit(&ids);
    return rc;
}

void kl_auth__agent_save_use(struct kl_batch *b, struct kl_slice user, struct kl_slice id, int64_t used_us) {
    struct key key_buf;
    struct kl_buf record = {0};
    struct kl_agent_token t;
    struct kl_slice key = make_key(&key_buf, BY_USER, user, id);
    if (kl_batch_get(b, KL_CF_META, key, &record, NULL) == KL_OK &&
        kl_agent_token_decode(key, kl_buf_view(&record), &t, NULL) == KL_OK && used_us > t.used_us) {
        t.used_us = KL_MAX(used_us, t.created_us);
        kl_agent_token_put(b, &t);
    }
    kl_buf_deinit(&record);
}

/* ---- expiry ---- */

static int64_t retention_end_s(int64_t expires_us) {
    return expires_us != 0 ? expires_us / KL_US_PER_SEC + EXPIRED_RETENTION_US / KL_US_PER_SEC + 1 : 0;
}

int64_t kl_agent_tokens_expiry(struct kl_slice key, struct kl_slice record, struct kl_slice *ret_subject) {
    struct kl_agent_token t;
    struct kl_user u;
    if (key.ptr[0] == KL_META_AGENT_TOKEN && kl_agent_is_record_key(key) &&
        kl_agent_token_decode(key, record, &t, NULL) == KL_OK) {
        *ret_subject = t.user;
        return retention_end_s(t.agent.expires_us);
    }
    if (key.ptr[0] == KL_META_USER && kl_user_decode(kl_slice_from(key, 1), record, &u, NULL) == KL_OK &&
        u.updated_us != u.created_us) {
        *ret_subject = kl_slice_from(key, 1);
        return retention_end_s(u.updated_us);
    }
    return 0;
}

struct expiry {
    struct kl_buf ids; /* the tokens to delete */
    int64_t next_s;
};

static enum kl_rc collect_expired(void *ctx, const struct kl_agent_token *t) {
    struct expiry *x = ctx;
    int64_t end_s = retention_end_s(t->agent.expires_us);
    if (kl_agent_is_expired(&t->agent, kl_clock_wall_us() - EXPIRED_RETENTION_US)) {
        kl_buf_append(&x->ids, t->agent.id, KL_AGENT_ID_BYTES);
    } else if (end_s != 0) {
        x->next_s = KL_MIN(x->next_s, end_s);
    }
    return x->ids.failed ? KL_E_NOMEM : KL_OK;
}

enum kl_rc kl_agent_tokens_expire(
    struct kl_tokens *t, struct kl_batch *b, struct kl_slice user, int64_t *ret_next_s, struct kl_err *err) {
    struct expiry x = {.next_s = INT64_MAX};
    if (user.len == 0 || user.len > KL_USER_ID_MAX) {
        return KL_OK;
    }
    enum kl_rc rc = kl_agent_token_each(t, b, user, collect_expired, &x, err);
    for (size_t at = 0; rc == KL_OK && at < x.ids.len; at += KL_AGENT_ID_BYTES) {
        remove_keys(b, user, kl_slice(x.ids.data + at, KL_AGENT_ID_BYTES));
    }
    if (x.next_s != INT64_MAX) {
        *ret_next_s = x.next_s;
    }
    kl_buf_deinit(&x.ids);
    return rc;
}
