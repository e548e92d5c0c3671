/* User records in the meta column family. Any thread may read; only the owner of the batch may write.
 *
 *   key 05 id
 *     u8 format 1 | u8 role | u8 auth type | s password hash | s email | s auth data
 *     | u32 flags: bit 31 CREATEROLE, bit 30 signed up, bit 29 has a storage limit,
 *       bits 27 and 28 enum kl_all_users, bit 26 NOLOGIN, bit 25 dropped by its own user; other bits are ignored
 *     | u64 storage limit, ignored unless bit 29 is set
 *     | i64 last login | i64 created | i64 updated | i64 deleted
 *     | u32 token epoch | s storage | s acts for | s app metadata | s user metadata
 *
 * Integers are little-endian, and `s` is a string (LEB128 length, then bytes). The last four strings are omitted if
 * they are empty and no later field follows. Times are microseconds since 1970, with 0 meaning never. */
#include "auth/directory.h"
#include "auth/internal.h"

#define CREATE_ROLE (UINT32_C(1) << 31)
#define SIGNED_UP (UINT32_C(1) << 30)
#define HAS_STORAGE_LIMIT (UINT32_C(1) << 29)
#define ALL_USERS_SHIFT 27
#define SUSPENDED (UINT32_C(1) << 26)
#define SELF_DELETED (UINT32_C(1) << 25)

const char *kl_all_users_name(enum kl_all_users permission) {
    static const char *const names[] = {"none", "read", "write"};
    return names[permission];
}

enum kl_rc kl_user_reject_suspended(const struct kl_user *u, struct kl_err *err) {
    if (u->is_suspended) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS, "account \"%.*s\" is suspended", KL_FMT(u->id));
    }
    return KL_OK;
}

static bool is_bad_byte(unsigned char c) { return c < 0x20 || c == 0x7f || c == '/' || c == '\\'; }

enum kl_rc kl_user_id_check(struct kl_slice id, struct kl_err *err) {
    if (id.len == 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "user id cannot be empty");
    }
    if (id.len > KL_USER_ID_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "user id is too long (%zu bytes, maximum %d)", id.len, KL_USER_ID_MAX);
    }
    if (!kl_utf8_valid(id)) {
        return kl_fail_state(
            err, KL_E_INVALID_INPUT, KL_STATE_CHARACTER_NOT_IN_REPERTOIRE, "user id is not valid UTF-8");
    }
    for (size_t i = 0; i < id.len; i++) {
        /* User ids become directory names in archive storage, so they must be safe path components. */
        if (is_bad_byte((unsigned char)id.ptr[i]) || (id.ptr[i] == '.' && i + 1 < id.len && id.ptr[i + 1] == '.')) {
            return kl_fail(
                err, KL_E_INVALID_INPUT, "user id must not contain \"..\", \"/\", \"\\\" or control characters");
        }
    }
    return KL_OK;
}

void kl_auth__key(struct kl_auth__key *k, enum kl_meta_kind kind, struct kl_slice id) {
    KL_ASSERT(id.len < sizeof(k->data));
    k->data[0] = (char)kind;
    if (id.len) {
        memcpy(k->data + 1, id.ptr, id.len);
    }
    k->len = 1 + id.len;
}

/* Appends the user's record to `out`, in the format described at the top of this file. */
static void encode(struct kl_buf *out, const struct kl_user *u) {
    kl_buf_u8(out, KL_AUTH_RECORD_FORMAT);
    kl_buf_u8(out, (uint8_t)u->role);
    kl_buf_u8(out, (uint8_t)u->auth_type);
    kl_buf_lstr(out, u->password_hash);
    kl_buf_lstr(out, u->email);
    kl_buf_lstr(out, u->auth_data);
    kl_buf_le32(out, (u->create_role ? CREATE_ROLE : 0) | (u->signed_up ? SIGNED_UP : 0) |
                         (u->is_suspended ? SUSPENDED : 0) | (u->has_storage_limit ? HAS_STORAGE_LIMIT : 0) |
                         (u->is_self_deleted ? SELF_DELETED : 0) | (uint32_t)u->all_users << ALL_USERS_SHIFT);
    kl_buf_le64(out, u->storage_limit);
    kl_buf_le64(out, (uint64_t)u->last_login_us);
    kl_buf_le64(out, (uint64_t)u->created_us);
    kl_buf_le64(out, (uint64_t)u->updated_us);
    kl_buf_le64(out, (uint64_t)u->deleted_us);
    kl_buf_le32(out, u->token_epoch);

    const struct kl_slice last[] = {u->storage_id, u->acts_for, u->app_metadata, u->user_metadata};
    size_t n = KL_LEN(last);
    while (n > 0 && last[n - 1].len == 0) {
        n--;
    }
    for (size_t i = 0; i < n; i++) {
        kl_buf_lstr(out, last[i]);
    }
}

enum kl_rc kl_user_decode(struct kl_slice id, struct kl_slice rec, struct kl_user *ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, rec);
    uint8_t format = kl_read_u8(&r), role = kl_read_u8(&r), auth_type = kl_read_u8(&r);
    struct kl_user u = {.id = id, .role = (enum kl_role)role, .auth_type = (enum kl_auth_type)auth_type};
    u.password_hash = kl_read_lstr(&r);
    u.email = kl_read_lstr(&r);
    u.auth_data = kl_read_lstr(&r);
    uint32_t flags = kl_read_le32(&r);
    uint64_t storage_limit = kl_read_le64(&r);
    u.create_role = (flags & CREATE_ROLE) != 0;
    u.all_users = (enum kl_all_users)(flags >> ALL_USERS_SHIFT & 3);
    u.is_suspended = (flags & SUSPENDED) != 0;
    u.is_self_deleted = (flags & SELF_DELETED) != 0;
    u.signed_up = (flags & SIGNED_UP) != 0;
    u.has_storage_limit = (flags & HAS_STORAGE_LIMIT) != 0;
    u.storage_limit = u.has_storage_limit ? storage_limit : 0;
    u.last_login_us = (int64_t)kl_read_le64(&r);
    u.created_us = (int64_t)kl_read_le64(&r);
    u.updated_us = (int64_t)kl_read_le64(&r);
    u.deleted_us = (int64_t)kl_read_le64(&r);
    u.token_epoch = kl_read_le32(&r);
    struct kl_slice *const last[] = {&u.storage_id, &u.acts_for, &u.app_metadata, &u.user_metadata};
    bool complete = true;
    for (size_t i = 0; i < KL_LEN(last) && !r.failed && r.ptr != r.end; i++) {
        *last[i] = kl_read_lstr(&r);
        complete = last[i]->len > 0;
    }
    if (r.failed || r.ptr != r.end || !complete || format != KL_AUTH_RECORD_FORMAT || role > KL_ROLE_SYSTEM ||
        u.all_users > KL_ALL_USERS_WRITE || auth_type < KL_AUTH_PASSWORD || auth_type > KL_AUTH_ANONYMOUS ||
        kl_user_id_check(id, NULL) != KL_OK) {
        return kl_fail(err, KL_E_CORRUPT, "a user record is corrupt");
    }
    *ret = u;
    return KL_OK;
}

static bool dup_slice(struct kl_arena *arena, struct kl_slice *s) {
    *s = kl_arena_dup(arena, *s);
    return s->ptr != NULL;
}

static enum kl_rc not_found(struct kl_slice id, struct kl_err *err) {
    id.len = KL_MIN(id.len, (size_t)KL_USER_ID_MAX);
    return kl_fail(err, KL_E_NOT_FOUND, "User '%.*s' not found", KL_FMT(id));
}

static enum kl_rc decode_and_copy(
    struct kl_slice id, struct kl_slice rec, struct kl_arena *arena, struct kl_user *ret, struct kl_err *err) {
    struct kl_user u;
    KL_TRY(kl_user_decode(id, rec, &u, err));
    if (dup_slice(arena, &u.id) && dup_slice(arena, &u.password_hash) && dup_slice(arena, &u.email) &&
        dup_slice(arena, &u.auth_data) && dup_slice(arena, &u.storage_id) && dup_slice(arena, &u.acts_for) &&
        dup_slice(arena, &u.app_metadata) && dup_slice(arena, &u.user_metadata)) {
        *ret = u;
        return KL_OK;
    }
    return kl_fail_memory(err);
}

enum kl_rc kl_user_get(
    struct kl_kv *s, struct kl_slice id, struct kl_arena *arena, struct kl_user *ret, struct kl_err *err) {
    struct kl_auth__key key;
    struct kl_pinned pinned;
    /* Report an invalid id as a user that does not exist. */
    if (kl_user_id_check(id, NULL) != KL_OK) {
        return not_found(id, err);
    }
    kl_auth__key(&key, KL_META_USER, id);
    enum kl_rc rc = kl_kv_get(s, NULL, KL_CF_META, kl_auth__key_view(&key), &pinned, err);
    if (rc == KL_E_NOT_FOUND) {
        return not_found(id, err);
    }
    if (rc == KL_OK) {
        rc = decode_and_copy(id, pinned.value, arena, ret, err);
        kl_pinned_release(&pinned);
    }
    return rc;
}

enum kl_rc kl_user_get_in_batch(
    struct kl_batch *b, struct kl_slice id, struct kl_arena *arena, struct kl_user *ret, struct kl_err *err) {
    struct kl_auth__key key;
    if (kl_user_id_check(id, NULL) != KL_OK) {
        return not_found(id, err);
    }
    kl_auth__key(&key, KL_META_USER, id);
    struct kl_buf rec = {0};
    enum kl_rc rc = kl_batch_get(b, KL_CF_META, kl_auth__key_view(&key), &rec, err);
    if (rc == KL_E_NOT_FOUND) {
        rc = not_found(id, err);
    } else if (rc == KL_OK) {
        rc = decode_and_copy(id, kl_buf_view(&rec), arena, ret, err);
    }
    kl_buf_deinit(&rec);
    return rc;
}

enum kl_rc kl_user_role_at(
    struct kl_kv *s, struct kl_snapshot *snap, struct kl_slice id, enum kl_role *ret, struct kl_err *err) {
    struct kl_auth__key key;
    struct kl_pinned record;
    struct kl_user u = {0};
    kl_auth__key(&key, KL_META_USER, id);
    KL_TRY(kl_kv_get(s, snap, KL_CF_META, kl_auth__key_view(&key), &record, err));
    enum kl_rc rc = kl_user_decode(id, record.value, &u, err);
    kl_pinned_release(&record);
    KL_TRY(rc);
    *ret = u.role;
    return u.deleted_us == 0 ? KL_OK : KL_E_NOT_FOUND;
}

enum kl_rc kl_acts_for(struct kl_kv *s, const struct kl_session *caller, struct kl_arena *arena, struct kl_slice *ret,
    struct kl_err *err) {
    struct kl_user u;
    *ret = KL_SLICE_NONE;
    if (caller->role != KL_ROLE_SERVICE) {
        return KL_OK;
    }
    KL_TRY(kl_user_get(s, caller->user, arena, &u, err));
    *ret = u.acts_for;
    return KL_OK;
}

void kl_user_put(struct kl_batch *b, const struct kl_user *u) {
    struct kl_auth__key key;
    KL_ASSERT(kl_user_id_check(u->id, NULL) == KL_OK);
    kl_auth__key(&key, KL_META_USER, u->id);
    struct kl_buf rec = {0};
    encode(&rec, u);
    /* Encoding cannot fail: all fields came from one request, which is far smaller than the buffer's size limit. */
    KL_ASSERT(!rec.failed);
    kl_auth__directory_update(b, u->id, u);
    kl_batch_put(b, KL_CF_META, kl_auth__key_view(&key), kl_buf_view(&rec));
    kl_buf_deinit(&rec);
}

void kl_user_remove(struct kl_batch *b, struct kl_slice id) {
    struct kl_auth__key key;
    kl_auth__key(&key, KL_META_USER, id);
    kl_auth__directory_update(b, id, NULL);
    kl_batch_del(b, KL_CF_META, kl_auth__key_view(&key));
}

enum kl_rc kl_user_each(
    struct kl_kv *s, enum kl_rc (*visit)(void *ctx, const struct kl_user *u), void *ctx, struct kl_err *err) {
    char prefix = KL_META_USER;
    struct kl_iter *it = kl_iter_new(s, &(struct kl_iter_options){.cf = KL_CF_META, .prefix = kl_slice(&prefix, 1)});
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_user u;
        rc = kl_user_decode(kl_slice_from(kl_iter_key(it), 1), kl_iter_value(it), &u, err);
        if (rc == KL_OK) {
            rc = visit(ctx, &u);
        }
    }
    return kl_iter_end(it, rc, err);
}
