/* Email addresses, and the index that maps an address to its account.
 *
 *   key 1a | first 16 bytes of SHA-256 of the lowercase address   -> user id
 *
 * An account is indexed unless it is dropped or belongs to an external identity provider, so an address asserted by a
 * provider never gives access to a local account. An entry is valid only while the user's record has the same address.
 * The index is derived from the records, so backups omit it and a restore rebuilds it.
 *
 * Any thread may read; only the owner of the batch may write. */
#include "auth/internal.h"
#include "crypto/sha256.h"

#define LOCAL_PART_MAX 64

/* ---- addresses ---- */

static char lower(char c) { return c >= 'A' && c <= 'Z' ? (char)(c + ('a' - 'A')) : c; }

/* Returns true if `s` consists of one or more words separated by single dots, where a word contains only letters,
 * digits and characters from `others`. */
static bool is_dotted(struct kl_slice s, const char *others) {
    for (size_t i = 0; i < s.len; i++) {
        char c = lower(s.ptr[i]);
        bool plain = (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || (c != '\0' && strchr(others, c) != NULL);
        if (!plain && !(c == '.' && i > 0 && i + 1 < s.len && s.ptr[i - 1] != '.')) {
            return false;
        }
    }
    return s.len > 0;
}

struct kl_slice kl_email_lower(struct kl_slice email, struct kl_arena *arena) {
    struct kl_slice copy = kl_arena_dup(arena, email);
    for (size_t i = 0; copy.ptr != NULL && i < copy.len; i++) {
        ((char *)copy.ptr)[i] = lower(copy.ptr[i]);
    }
    return copy;
}

enum kl_rc kl_email_check(struct kl_slice email, struct kl_err *err) {
    const char *at = email.len > 0 ? memchr(email.ptr, '@', email.len) : NULL;
    struct kl_slice local = kl_slice(email.ptr, at != NULL ? (size_t)(at - email.ptr) : 0);
    if (at == NULL || email.len > KL_EMAIL_MAX || local.len > LOCAL_PART_MAX ||
        !is_dotted(local, "!#$%&'*+-/=?^_`{|}~") || !is_dotted(kl_slice_from(email, local.len + 1), "-")) {
        kl_fail(err, KL_E_INVALID_INPUT,
            "invalid email address: expected the form name@example.org, in ASCII, without spaces, and at most %d bytes "
            "long",
            KL_EMAIL_MAX);
        kl_err_hint(err, "Remove any spaces or line breaks around it, and write an international domain in Punycode.");
        return KL_E_INVALID_INPUT;
    }
    return KL_OK;
}

bool kl_email_is_newer(const struct kl_user *u, struct kl_slice email, int64_t issued_us) {
    if (email.len == 0 || u->auth_type != KL_AUTH_OAUTH || u->deleted_us != 0 || kl_slice_eq(u->email, email)) {
        return false;
    }
    return u->updated_us == u->created_us || issued_us / KL_US_PER_SEC >= u->updated_us / KL_US_PER_SEC;
}

void kl_auth__email_digest(struct kl_slice email, char ret[KL_AUTH_EMAIL_DIGEST]) {
    char folded[KL_EMAIL_MAX];
    unsigned char digest[SHA256_DIGEST_LENGTH];
    KL_ASSERT(email.len <= sizeof(folded));
    for (size_t i = 0; i < email.len; i++) {
        folded[i] = lower(email.ptr[i]);
    }
    kl_sha256(kl_slice(folded, email.len), digest);
    memcpy(ret, digest, KL_AUTH_EMAIL_DIGEST);
}

/* ---- email index ---- */

static struct kl_slice index_key(struct kl_slice email, struct kl_auth__key *k) {
    char digest[KL_AUTH_EMAIL_DIGEST];
    kl_auth__email_digest(email, digest);
    kl_auth__key(k, KL_META_EMAIL, kl_slice(digest, sizeof(digest)));
    return kl_auth__key_view(k);
}

/* Returns the address under which the account should be indexed, or an empty slice if it should have no entry. */
static struct kl_slice login_email(const struct kl_user *u) {
    bool has = u->deleted_us == 0 && u->auth_type != KL_AUTH_OAUTH && u->email.len <= KL_EMAIL_MAX;
    return has ? u->email : KL_SLICE_NONE;
}

enum kl_rc kl_auth__get(
    struct kl_kv *s, struct kl_batch *b, struct kl_slice key, struct kl_buf *out, struct kl_err *err) {
    struct kl_pinned pinned;
    if (b != NULL) {
        return kl_batch_get(b, KL_CF_META, key, out, err);
    }
    KL_TRY(kl_kv_get(s, NULL, KL_CF_META, key, &pinned, err));
    kl_buf_slice(out, pinned.value);
    kl_pinned_release(&pinned);
    return out->failed ? kl_fail_memory(err) : KL_OK;
}

enum kl_rc kl_user_by_email(struct kl_kv *s, struct kl_batch *b, struct kl_slice email, struct kl_arena *arena,
    struct kl_user *ret, struct kl_err *err) {
    struct kl_auth__key key;
    struct kl_buf id = {0};
    struct kl_user u;
    bool possible = email.len > 0 && email.len <= KL_EMAIL_MAX;
    enum kl_rc rc = possible ? kl_auth__get(s, b, index_key(email, &key), &id, err) : KL_E_NOT_FOUND;
    if (rc == KL_OK) {
        rc = b != NULL ? kl_user_get_in_batch(b, kl_buf_view(&id), arena, &u, err)
                       : kl_user_get(s, kl_buf_view(&id), arena, &u, err);
    }
    kl_buf_deinit(&id);
    if (rc == KL_E_NOT_FOUND || (rc == KL_OK && !kl_slice_ieq(login_email(&u), email))) {
        return kl_fail(err, KL_E_NOT_FOUND, "no account has this email address");
    }
    KL_TRY(rc);
    *ret = u;
    return KL_OK;
}

/* Sets *ret to the id of the account that is indexed under this address, or to an empty slice if there is none. */
static enum kl_rc find_holder(
    struct kl_batch *b, struct kl_slice email, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err) {
    struct kl_user holder;
    enum kl_rc rc = kl_user_by_email(NULL, b, email, arena, &holder, err);
    *ret = rc == KL_OK ? holder.id : KL_SLICE_NONE;
    return kl_ignore_missing(rc);
}

enum kl_rc kl_user_change(struct kl_batch *b, const struct kl_user *u, enum kl_email_conflict conflict,
    struct kl_arena *arena, struct kl_err *err) {
    struct kl_auth__key key;
    struct kl_user old;
    struct kl_slice holder, old_holder;
    enum kl_rc rc = kl_user_get_in_batch(b, u->id, arena, &old, err);
    KL_TRY(kl_ignore_missing(rc));
    struct kl_slice old_email = rc == KL_OK ? login_email(&old) : KL_SLICE_NONE, new_email = login_email(u);
    bool unchanged = kl_slice_ieq(old_email, new_email);
    KL_TRY(find_holder(b, old_email, arena, &old_holder, err));
    KL_TRY(find_holder(b, new_email, arena, &holder, err));
    if (holder.len > 0 && !unchanged && conflict == KL_EMAIL_REJECT) {
        return kl_fail(err, KL_E_EXISTS, "another account already has this email address");
    }
    if (!unchanged && kl_slice_eq(old_holder, u->id)) {
        kl_batch_del(b, KL_CF_META, index_key(old_email, &key));
    }
    if (new_email.len > 0 && (holder.len == 0 || conflict == KL_EMAIL_REASSIGN)) {
        kl_batch_put(b, KL_CF_META, index_key(new_email, &key), u->id);
    }
    kl_user_put(b, u);
    kl_err_clear(err);
    return KL_OK;
}

/* ---- building the index for accounts that predate it ---- */

struct index_build {
    struct kl_batch *batch;
    size_t n;
};

static enum kl_rc add_entry(void *ctx, const struct kl_user *u) {
    struct index_build *f = ctx;
    struct kl_auth__key key;
    if (login_email(u).len > 0) {
        kl_batch_put(f->batch, KL_CF_META, index_key(u->email, &key), u->id);
        f->n++;
    }
    return KL_OK;
}

enum kl_rc kl_email_index_build(struct kl_kv *s, struct kl_batch *b, size_t *ret_n, struct kl_err *err) {
    struct index_build f = {.batch = b};
    char prefix = KL_META_EMAIL;
    struct kl_iter *it = kl_iter_new(s, &(struct kl_iter_options){.cf = KL_CF_META, .prefix = kl_slice(&prefix, 1)});
    kl_iter_seek_first(it);
    bool has_entries = kl_iter_valid(it);
    KL_TRY(kl_iter_end(it, KL_OK, err));
    if (!has_entries) {
        KL_TRY(kl_user_each(s, add_entry, &f, err));
    }
    *ret_n = f.n;
    return KL_OK;
}
