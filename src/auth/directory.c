#include "auth/directory.h"
#include "auth/identity.h"
#include "auth/internal.h"
#include "catalog/account_table.h"

#include <xxhash.h>

#define COUNT_FORMAT 3 /* a directory with another format is built again */
#define BY_HASH 3
#define HASH_KEY_HEAD 6
#define ENTRY_BYTES (2 + KL_EMAIL_MAX + 1 + KL_USER_ID_MAX)
#define BUILD_STEP_USERS 4096

/* ---- the number of users ---- */

static struct kl_slice count_key(void) {
    static const char key[] = {KL_META_DIRECTORY, 1};
    return kl_slice(key, sizeof(key));
}

/* Reads the count through the batch, or from the store if `b` is NULL. */
static enum kl_rc get_count(struct kl_kv *s, struct kl_batch *b, struct kl_directory_counts *ret) {
    struct kl_buf record = {0};
    struct kl_reader r;
    enum kl_rc rc = kl_auth__get(s, b, count_key(), &record, NULL);
    if (rc == KL_OK) {
        kl_reader_init(&r, kl_buf_view(&record));
        uint8_t format = kl_read_u8(&r);
        ret->accounts = kl_read_le64(&r);
        ret->users = kl_read_le64(&r);
        ret->admins = kl_read_le64(&r);
        ret->text_ids = kl_read_le64(&r);
        rc = r.failed || format != COUNT_FORMAT ? KL_E_CORRUPT : KL_OK;
    }
    kl_buf_deinit(&record);
    return rc;
}

static void put_count(struct kl_batch *b, struct kl_directory_counts count) {
    char bytes[64];
    struct kl_buf record = kl_buf_on(bytes, sizeof(bytes));
    kl_buf_u8(&record, COUNT_FORMAT);
    kl_buf_le64(&record, count.accounts);
    kl_buf_le64(&record, count.users);
    kl_buf_le64(&record, count.admins);
    kl_buf_le64(&record, count.text_ids);
    kl_batch_put(b, KL_CF_META, count_key(), kl_buf_view(&record));
}

bool kl_directory_is_complete(struct kl_kv *s) {
    struct kl_directory_counts count;
    return get_count(s, NULL, &count) == KL_OK;
}

bool kl_directory_is_admin(const struct kl_user *u) {
    return u->deleted_us == 0 && kl_role_is_admin(u->role) && u->password_hash.len > 0;
}

/* Adds an account to the counts if `sign` is 1, or subtracts it if `sign` is -1. `u` may be NULL. */
static void add_to_count(struct kl_directory_counts *count, const struct kl_user *u, int64_t sign) {
    if (u != NULL) {
        count->accounts += (uint64_t)sign;
        count->users += (uint64_t)(sign * (u->deleted_us == 0));
        count->admins += (uint64_t)(sign * kl_directory_is_admin(u));
        bool has_text_id = u->deleted_us == 0 && u->role == KL_ROLE_USER && !kl_account_id_is_uuid(u->id);
        count->text_ids += (uint64_t)(sign * has_text_id);
    }
}

static enum kl_rc count_user(void *ctx, const struct kl_user *u) {
    add_to_count(ctx, u, 1);
    return KL_OK;
}

enum kl_rc kl_directory_count(struct kl_kv *s, struct kl_directory_counts *ret, struct kl_err *err) {
    if (get_count(s, NULL, ret) == KL_OK) {
        return KL_OK;
    }
    *ret = (struct kl_directory_counts){0};
    return kl_user_each(s, count_user, ret, err);
}

/* ---- addresses ---- */

/* Keys must not depend on the locale, so all characters outside ASCII become the same byte, except for the two whose
 * lowercase form is in ASCII. */
struct kl_slice kl_directory_fold(struct kl_slice email, char out[KL_EMAIL_MAX]) {
    size_t n = 0;
    for (size_t i = 0; i < email.len && n < KL_EMAIL_MAX; i++) {
        unsigned char c = (unsigned char)email.ptr[i];
        if (c >= 'A' && c <= 'Z') {
            out[n++] = (char)(c + ('a' - 'A'));
        } else if (c > 0 && c < 0x80) {
            out[n++] = (char)c;
        } else if (kl_slice_starts_with(kl_slice_from(email, i), KL_S("\u0130"))) {
            out[n++] = 'i';
        } else if (kl_slice_starts_with(kl_slice_from(email, i), KL_S("\u212a"))) {
            out[n++] = 'k';
        } else if ((c & 0xc0) != 0x80) {
            out[n++] = '?';
        }
    }
    return kl_slice(out, n);
}

/* Builds the key of a user's entry. Returns an empty slice if `u` is NULL or has no address. */
static struct kl_slice entry_key(const struct kl_user *u, char key[ENTRY_BYTES]) {
    if (u == NULL || u->email.len == 0) {
        return KL_S("");
    }
    key[0] = KL_META_DIRECTORY;
    key[1] = KL_DIRECTORY_BY_EMAIL;
    size_t n = 2 + kl_directory_fold(u->email, key + 2).len;
    key[n++] = '\0';
    memcpy(key + n, u->id.ptr, u->id.len);
    return kl_slice(key, n + u->id.len);
}

/* ---- sampling ---- */

static struct kl_slice hash_key(struct kl_slice id, char bytes[ENTRY_BYTES]) {
    struct kl_buf key = kl_buf_on(bytes, ENTRY_BYTES);
    kl_buf_u8(&key, KL_META_DIRECTORY);
    kl_buf_u8(&key, BY_HASH);
    kl_buf_le32(&key, (uint32_t)XXH3_64bits(id.ptr, id.len));
    kl_buf_slice(&key, id);
    return kl_buf_view(&key);
}

enum kl_rc kl_directory_sample(
    struct kl_kv *s, size_t max, void (*visit)(void *ctx, struct kl_slice id), void *ctx, struct kl_err *err) {
    static const char prefix[] = {KL_META_DIRECTORY, BY_HASH};
    struct kl_iter *it =
        kl_iter_new(s, &(struct kl_iter_options){.cf = KL_CF_META, .prefix = kl_slice(prefix, sizeof(prefix))});
    kl_iter_seek_first(it);
    for (size_t n = 0; n < max && kl_iter_valid(it); n++, kl_iter_next(it)) {
        struct kl_slice key = kl_iter_key(it);
        if (key.len <= HASH_KEY_HEAD || key.len > HASH_KEY_HEAD + KL_USER_ID_MAX) {
            return kl_iter_end(it, kl_fail(err, KL_E_CORRUPT, "an entry of the user directory is corrupt"), err);
        }
        visit(ctx, kl_slice_from(key, HASH_KEY_HEAD));
    }
    return kl_iter_end(it, KL_OK, err);
}

/* ---- changes ---- */

/* Applies the difference between two versions of a user, either of which may be NULL. */
static enum kl_rc apply_change(struct kl_batch *b, const struct kl_user *old, const struct kl_user *user) {
    char old_bytes[ENTRY_BYTES], new_bytes[ENTRY_BYTES];
    struct kl_slice old_key = entry_key(old, old_bytes), new_key = entry_key(user, new_bytes);
    bool moved = !kl_slice_eq(old_key, new_key);
    if (moved && old_key.len > 0) {
        kl_batch_del(b, KL_CF_META, old_key);
    }
    if (moved && new_key.len > 0) {
        kl_batch_put(b, KL_CF_META, new_key, KL_S(""));
    }

    if (old != NULL && user == NULL) {
        kl_batch_del(b, KL_CF_META, hash_key(old->id, old_bytes));
    } else if (old == NULL && user != NULL) {
        kl_batch_put(b, KL_CF_META, hash_key(user->id, new_bytes), KL_S(""));
    }

    struct kl_directory_counts before = {0};
    KL_TRY(get_count(NULL, b, &before));
    struct kl_directory_counts after = before;
    add_to_count(&after, old, -1);
    add_to_count(&after, user, 1);
    if (memcmp(&before, &after, sizeof(after)) != 0) {
        put_count(b, after);
    }
    return KL_OK;
}

void kl_auth__directory_update(struct kl_batch *b, struct kl_slice id, const struct kl_user *user) {
    struct kl_arena arena;
    struct kl_user old;
    kl_arena_init(&arena, 0);
    enum kl_rc rc = kl_user_get_in_batch(b, id, &arena, &old, NULL);
    kl_auth__identities_update(b, rc == KL_OK ? &old : NULL, user);
    if (kl_ignore_missing(rc) == KL_OK) {
        rc = apply_change(b, rc == KL_OK ? &old : NULL, user);
    }
    if (kl_ignore_missing(rc) != KL_OK) {
        /* Mark the directory as incomplete, so that the next startup builds it again. */
        kl_batch_del(b, KL_CF_META, count_key());
    }
    kl_arena_deinit(&arena);
}

enum kl_rc kl_directory_build(
    struct kl_kv *s, struct kl_batch *b, struct kl_directory_build *build, struct kl_err *err) {
    build->done = true;
    if (kl_directory_is_complete(s)) {
        return KL_E_UNCHANGED;
    }

    struct kl_iter *it = kl_record_iter(s, KL_META_USER, NULL);
    build->next[0] = KL_META_USER;
    kl_iter_seek(it, kl_slice(build->next, KL_MAX(build->next_len, (size_t)1)));
    for (size_t n = 0; kl_iter_valid(it); n++, kl_iter_next(it)) {
        struct kl_slice key = kl_iter_key(it);
        struct kl_user u;
        char entry[ENTRY_BYTES];
        enum kl_rc rc = kl_user_decode(kl_slice_from(key, 1), kl_iter_value(it), &u, err);
        if (rc != KL_OK) {
            return kl_iter_end(it, rc, err);
        }
        if (n == BUILD_STEP_USERS) {
            memcpy(build->next, key.ptr, key.len);
            build->next_len = key.len;
            build->done = false;
            break;
        }
        add_to_count(&build->count, &u, 1);
        kl_batch_put(b, KL_CF_META, hash_key(u.id, entry), KL_S(""));
        if (u.email.len > 0) {
            kl_batch_put(b, KL_CF_META, entry_key(&u, entry), KL_S(""));
        }
    }
    KL_TRY(kl_iter_end(it, KL_OK, err));

    if (build->done) {
        put_count(b, build->count);
    }
    return KL_OK;
}
