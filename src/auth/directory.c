/* Implements directory.h. */
#include "auth/directory.h"
#include "auth/internal.h"
#include "base/format.h"

#define COUNT_FORMAT 1
#define ENTRY_BYTES (2 + KL_EMAIL_MAX + 1 + KL_USER_ID_MAX)
#define BUILD_STEP_ENTRIES 4096

/* Returns false while a cluster may elect an older server, which would not maintain the directory. */
static bool is_maintained(void) { return kl_format() >= KL_FORMAT_ROUTINES; }

/* ---- the number of users ---- */

static struct kl_slice count_key(void) {
    static const char key[] = {KL_META_DIRECTORY, 1};
    return kl_slice(key, sizeof(key));
}

/* Reads the count through the batch, or from the store if `b` is NULL. */
static enum kl_rc get_count(struct kl_store *s, struct kl_batch *b, uint64_t *ret) {
    struct kl_buf record = {0};
    struct kl_reader r;
    enum kl_rc rc = kl_auth__get(s, b, count_key(), &record, NULL);
    if (rc == KL_OK) {
        kl_reader_init(&r, kl_buf_view(&record));
        uint8_t format = kl_read_u8(&r);
        *ret = kl_read_le64(&r);
        rc = r.failed || format != COUNT_FORMAT ? KL_E_CORRUPT : KL_OK;
    }
    kl_buf_deinit(&record);
    return rc;
}

static void put_count(struct kl_batch *b, uint64_t count) {
    char bytes[16];
    struct kl_buf record = kl_buf_on(bytes, sizeof(bytes));
    kl_buf_u8(&record, COUNT_FORMAT);
    kl_buf_le64(&record, count);
    kl_batch_put(b, KL_CF_META, count_key(), kl_buf_view(&record));
}

bool kl_directory_is_complete(struct kl_store *s) {
    uint64_t count;
    return get_count(s, NULL, &count) == KL_OK;
}

static bool is_counted(const struct kl_user *u) { return u != NULL && u->deleted_us == 0; }

static enum kl_rc count_user(void *ctx, const struct kl_user *u) {
    *(uint64_t *)ctx += is_counted(u);
    return KL_OK;
}

enum kl_rc kl_directory_count(struct kl_store *s, uint64_t *ret, struct kl_err *err) {
    if (get_count(s, NULL, ret) == KL_OK) {
        return KL_OK;
    }
    *ret = 0;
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

    if (is_counted(old) != is_counted(user)) {
        uint64_t count = 0;
        KL_TRY(get_count(NULL, b, &count));
        put_count(b, count + is_counted(user) - is_counted(old));
    }
    return KL_OK;
}

void kl_auth__directory_update(struct kl_batch *b, struct kl_slice id, const struct kl_user *user) {
    struct kl_arena arena;
    struct kl_user old;
    if (!is_maintained()) {
        return;
    }
    kl_arena_init(&arena, 0);
    enum kl_rc rc = kl_user_get_in_batch(b, id, &arena, &old, NULL);
    if (rc == KL_OK || rc == KL_E_NOT_FOUND) {
        rc = apply_change(b, rc == KL_OK ? &old : NULL, user);
    }
    if (rc != KL_OK && rc != KL_E_NOT_FOUND) {
        /* Mark the directory as incomplete, so that the next startup builds it again. */
        kl_batch_del(b, KL_CF_META, count_key());
    }
    kl_arena_deinit(&arena);
}

enum kl_rc kl_directory_build(
    struct kl_store *s, struct kl_batch *b, struct kl_directory_build *build, struct kl_err *err) {
    build->done = true;
    if (!is_maintained() || kl_directory_is_complete(s)) {
        return KL_E_UNCHANGED;
    }

    struct kl_iter *it = kl_record_iter(s, KL_META_USER, NULL);
    build->next[0] = KL_META_USER;
    kl_iter_seek(it, kl_slice(build->next, KL_MAX(build->next_len, (size_t)1)));
    for (size_t n = 0; kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_slice key = kl_iter_key(it);
        struct kl_user u;
        char entry[ENTRY_BYTES];
        enum kl_rc rc = kl_user_decode(kl_slice_from(key, 1), kl_iter_value(it), &u, err);
        if (rc != KL_OK) {
            return kl_iter_end(it, rc, err);
        }
        if (n == BUILD_STEP_ENTRIES) {
            memcpy(build->next, key.ptr, key.len);
            build->next_len = key.len;
            build->done = false;
            break;
        }
        build->count += is_counted(&u);
        if (u.email.len > 0) {
            kl_batch_put(b, KL_CF_META, entry_key(&u, entry), KL_S(""));
            n++;
        }
    }
    KL_TRY(kl_iter_end(it, KL_OK, err));

    if (build->done) {
        put_count(b, build->count);
    }
    return KL_OK;
}
