/* Password policy, bcrypt hashing, and verification whose duration reveals nothing about the account. The functions may
 * be called from any thread and are deliberately slow.
 *
 * bcrypt reads at most 72 bytes and stops at a NUL. New passwords that are longer or contain a NUL are rejected,
 * because two different passwords would otherwise match the same hash. An imported hash may come from a system that
 * accepted longer ones, so a login ignores the remaining bytes, as that system did.
 *
 * The bcrypt hash covers the password's bytes as they were sent, like an imported one. The SCRAM verifier that is
 * stored with it covers the prepared password, so a login with another Unicode spelling matches the verifier. */
#include "auth/imported_hash.h"
#include "auth/internal.h"
#include <crypt.h>
#include <openssl/crypto.h>
#include <stdio.h>
#include <stdlib.h>
#include <stringprep.h>

#define BCRYPT_BYTES_MAX 72
#define BCRYPT_COST_MIN 4
#define BCRYPT_COST_MAX 16
#define BCRYPT_HASH_LEN 60 /* length of a bcrypt hash: "$2b$NN$" followed by 53 characters */

static const char *const common_passwords[] = {
#define KL_COMMON_PASSWORD(text) text,
#include "auth/common_passwords.def"
#undef KL_COMMON_PASSWORD
};

static bool is_common(struct kl_slice password) {
    for (size_t i = 0; i < KL_LEN(common_passwords); i++) {
        if (kl_slice_ieq_str(password, common_passwords[i])) {
            return true;
        }
    }
    return false;
}

static bool is_complex(struct kl_slice password) {
    bool upper = false, lower = false, digit = false, special = false;
    for (size_t i = 0; i < password.len; i++) {
        char c = password.ptr[i];
        upper = upper || (c >= 'A' && c <= 'Z');
        lower = lower || (c >= 'a' && c <= 'z');
        digit = digit || (c >= '0' && c <= '9');
        special = special || !((c >= 'A' && c <= 'Z') || (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9'));
    }
    return upper && lower && digit && special;
}

static bool fits_bcrypt(struct kl_slice password) {
    return password.len <= BCRYPT_BYTES_MAX && !(password.len && memchr(password.ptr, 0, password.len));
}

struct kl_slice kl_password_significant(struct kl_slice password) {
    return kl_slice_head(password, BCRYPT_BYTES_MAX);
}

struct kl_slice kl_auth__prepare_password(struct kl_slice password, char buffer[KL_PASSWORD_PREPARED_MAX]) {
    if (password.len == 0 || password.len >= KL_PASSWORD_PREPARED_MAX || !kl_utf8_valid(password) ||
        memchr(password.ptr, '\0', password.len) != NULL) {
        return password;
    }
    memcpy(buffer, password.ptr, password.len);
    buffer[password.len] = '\0';
    if (stringprep(buffer, KL_PASSWORD_PREPARED_MAX, STRINGPREP_NO_UNASSIGNED, stringprep_saslprep) != STRINGPREP_OK ||
        buffer[0] == '\0') {
        return password;
    }
    return kl_slice_str(buffer);
}

/* Applies the policy. The strength of a password is that of its prepared form, because that form also logs in. */
static enum kl_rc check_policy(
    const struct kl_password_policy *p, struct kl_slice password, struct kl_slice prepared, struct kl_err *err) {
    unsigned max = p->max_len && p->max_len < BCRYPT_BYTES_MAX ? p->max_len : BCRYPT_BYTES_MAX;
    if (prepared.len < p->min_len) {
        kl_fail(err, KL_E_INVALID_INPUT, "password is too short (minimum %u characters)", p->min_len);
        kl_err_set_mark(err, KL_MARK_PASSWORD_LENGTH);
        return KL_E_INVALID_INPUT;
    }
    if (kl_slice_starts_with(password, KL_S("SCRAM-SHA-256$"))) {
        /* psql's \password command sends a SCRAM verifier in place of the password */
        kl_fail(err, KL_E_INVALID_INPUT, "password is already hashed");
        kl_err_hint(err, "Specify the password in plain text: ALTER USER alice WITH PASSWORD '...'.");
        return KL_E_INVALID_INPUT;
    }
    if (password.len > max) {
        kl_fail(err, KL_E_INVALID_INPUT, "password is too long (maximum %u bytes)", max);
        kl_err_set_mark(err, KL_MARK_PASSWORD_LENGTH);
        return KL_E_INVALID_INPUT;
    }
    if (!fits_bcrypt(password)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "password must not contain a NUL character");
    }
    if (is_common(prepared)) {
        kl_fail(err, KL_E_INVALID_INPUT, "password is too common");
        kl_err_set_mark(err, KL_MARK_PASSWORD_COMMON);
        return KL_E_INVALID_INPUT;
    }
    if (p->complexity && !is_complex(prepared)) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "password must contain an uppercase letter, a lowercase letter, a digit and a special character");
    }
    return KL_OK;
}

enum kl_rc kl_password_check(const struct kl_password_policy *p, struct kl_slice password, struct kl_err *err) {
    char buffer[KL_PASSWORD_PREPARED_MAX];
    enum kl_rc rc = check_policy(p, password, kl_auth__prepare_password(password, buffer), err);
    OPENSSL_cleanse(buffer, sizeof buffer);
    return rc;
}

/* Hashes the password with crypt_r, using heap memory that is wiped afterward. `setting` is an existing hash or the
 * output of crypt_gensalt. Returns false on failure. */
static bool bcrypt(const char *setting, struct kl_slice password, char ret[64]) {
    char text[BCRYPT_BYTES_MAX + 1];
    if (password.len) {
        memcpy(text, password.ptr, password.len);
    }
    text[password.len] = 0;
    struct crypt_data *data = kl_xcalloc(1, sizeof(*data));
    const char *hash = crypt_r(text, setting, data);
    bool ok = hash && strlen(hash) == BCRYPT_HASH_LEN && hash[0] == '$';
    if (ok) {
        memcpy(ret, hash, BCRYPT_HASH_LEN + 1);
    }
    OPENSSL_cleanse(text, sizeof(text));
    OPENSSL_cleanse(data, sizeof(*data));
    free(data);
    return ok;
}

static bool gensalt(int cost, char ret[CRYPT_GENSALT_OUTPUT_SIZE]) {
    unsigned char noise[16];
    kl_random_bytes(noise, sizeof(noise));
    return crypt_gensalt_rn(
        "$2b$", (unsigned long)cost, (const char *)noise, sizeof(noise), ret, CRYPT_GENSALT_OUTPUT_SIZE);
}

enum kl_rc kl_password_hash(int cost, struct kl_slice password, char ret[KL_PASSWORD_HASH_MAX], struct kl_err *err) {
    char setting[CRYPT_GENSALT_OUTPUT_SIZE];
    if (cost < BCRYPT_COST_MIN || cost > BCRYPT_COST_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "bcrypt cost must be %d to %d", BCRYPT_COST_MIN, BCRYPT_COST_MAX);
    }
    if (!fits_bcrypt(password)) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "password is longer than %d bytes or contains a NUL character", BCRYPT_BYTES_MAX);
    }
    if (!gensalt(cost, setting) || !bcrypt(setting, password, ret)) {
        return kl_fail(err, KL_E_INTERNAL, "could not hash the password");
    }
    kl_scram_add(password, ret);
    return KL_OK;
}

/* Returns the cost of a bcrypt hash of the variant 2a, 2b or 2y, or -1 for any other string. */
static int cost_of(struct kl_slice h) {
    static const char alphabet[] = "./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
    if (h.len != BCRYPT_HASH_LEN || memchr(h.ptr, 0, h.len) || memcmp(h.ptr, "$2", 2) != 0 ||
        !strchr("aby", h.ptr[2]) || h.ptr[3] != '$' || !strchr("0123", h.ptr[4]) || !strchr("0123456789", h.ptr[5]) ||
        h.ptr[6] != '$') {
        return -1;
    }
    for (size_t i = strlen("$2b$NN$"); i < h.len; i++) {
        if (!strchr(alphabet, h.ptr[i])) {
            return -1;
        }
    }
    return (h.ptr[4] - '0') * 10 + (h.ptr[5] - '0');
}

bool kl_password_is_bcrypt_hash(struct kl_slice hash) {
    int cost = cost_of(hash);
    return cost >= BCRYPT_COST_MIN && cost <= BCRYPT_COST_MAX;
}

/* Returns the name of a hash format other than bcrypt, or NULL if the prefix is unknown. */
static const char *other_format_of(struct kl_slice hash) {
    static const struct {
        const char *prefix, *name;
    } formats[] = {{"$argon2", "Argon2"}, {"argon2$", "Argon2"}, {"$fbscrypt$", "Firebase scrypt"},
        {"$scrypt$", "scrypt"}, {"scrypt", "scrypt"}, {"$7$", "scrypt"}, {"$y$", "yescrypt"}, {"$pbkdf2", "PBKDF2"},
        {"pbkdf2", "PBKDF2"}, {"SCRAM-SHA-256$", "SCRAM-SHA-256"}, {"md5", "MD5"}, {"$1$", "MD5"},
        {"$5$", "SHA-256 crypt"}, {"$6$", "SHA-512 crypt"}, {"$2x$", "bcrypt 2x"}};
    for (size_t i = 0; i < KL_LEN(formats); i++) {
        if (kl_slice_starts_with(hash, kl_slice_str(formats[i].prefix))) {
            return formats[i].name;
        }
    }
    return NULL;
}

enum kl_rc kl_password_check_hash(const struct kl_password_policy *p, struct kl_slice hash, struct kl_err *err) {
    const char *format = other_format_of(hash);
    int cost = cost_of(hash);
    if (format != NULL) {
        kl_fail(err, KL_E_INVALID_INPUT, "password hashes of the format %s are not supported, only bcrypt", format);
        kl_err_hint(err, "Create the account without a password, and let its user set one through recovery.");
        return KL_E_INVALID_INPUT;
    }
    if (cost < BCRYPT_COST_MIN) {
        kl_fail(err, KL_E_INVALID_INPUT, "password hash is not a valid bcrypt hash");
        kl_err_hint(err, "A bcrypt hash has 60 characters, the variant 2a, 2b or 2y, and a cost of at least 4.");
        return KL_E_INVALID_INPUT;
    }
    if (cost > p->bcrypt_cost) { /* the time of a failed login would reveal the account */
        kl_fail(err, KL_E_INVALID_INPUT, "password hash has cost %d, which exceeds auth.bcrypt_cost (%d)", cost,
            p->bcrypt_cost);
        kl_err_hint(
            err, "Raise auth.bcrypt_cost, up to %d, or create the account without a password.", BCRYPT_COST_MAX);
        return KL_E_INVALID_INPUT;
    }
    return KL_OK;
}

/* Takes as long as the verification of a hash with this cost. */
static void imitate_verification(int cost) {
    char setting[64], ignored[64];
    snprintf(setting, sizeof(setting), "$2b$%02d$abcdefghijklmnopqrstuu", cost);
    bcrypt(setting, KL_SLICE_NONE, ignored);
}

/* Returns true if the first 72 bytes of the password match a bcrypt hash. Every failure takes the same time. */
static bool matches_bcrypt(struct kl_slice hash, struct kl_slice password, int cost_if_no_hash) {
    const int full_cost = KL_MIN(KL_MAX(cost_if_no_hash, BCRYPT_COST_MIN), BCRYPT_COST_MAX);
    password = kl_password_significant(password);
    if (!kl_password_is_bcrypt_hash(hash) || !fits_bcrypt(password)) {
        imitate_verification(full_cost);
        return false;
    }

    char setting[64], got[64];
    memcpy(setting, hash.ptr, hash.len);
    setting[hash.len] = 0;
    if (bcrypt(setting, password, got) && CRYPTO_memcmp(got, setting, BCRYPT_HASH_LEN) == 0) {
        return true;
    }
    /* Each step doubles the work so far, so a cheaper hash fails after the same time as a missing one. */
    for (int cost = cost_of(hash); cost < full_cost; cost++) {
        imitate_verification(cost);
    }
    return false;
}

bool kl_password_verify(struct kl_slice hash, struct kl_slice password, int cost_if_no_hash) {
    struct kl_scram verifier = {0};
    bool has_verifier = kl_scram_of(hash, &verifier);
    if (matches_bcrypt(has_verifier ? kl_slice_head(hash, BCRYPT_HASH_LEN) : hash, password, cost_if_no_hash)) {
        return true;
    }
    /* The keys are derived even without a verifier, so that the time reveals nothing. HMAC pads its key with zeros, so
     * trailing NULs would match. */
    bool has_nul = password.len > 0 && memchr(password.ptr, '\0', password.len) != NULL;
    return kl_auth__scram_matches(&verifier, password) && has_verifier && !has_nul;
}
