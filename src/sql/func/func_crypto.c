/* The functions of pgcrypto for random bytes and password hashes. libxcrypt implements the algorithms.
 *
 * A hash cannot be interrupted, so it runs in the query pool, and its cost is limited to about one second. */
#include "sql/func/family.h"

#include <crypt.h>
#include <openssl/crypto.h>
#include <stdlib.h>

#define RANDOM_BYTES_MAX 1024
#define BF_COST_MAX 14
#define BF_PASSWORD_BYTES 72 /* bcrypt ignores the rest of a password */
#define XDES_COST_MAX 1000001

static const char base64_digits[] = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

static enum kl_rc fail_argument(const char *message, struct kl_err *err) {
    return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "%s", message);
}

static enum kl_rc fail_cost(struct kl_err *err) {
    return kl_fail(err, KL_E_UNSUPPORTED, "the cost of a password hash can be at most %d for bf, and %d for xdes",
        BF_COST_MAX, XDES_COST_MAX);
}

static enum kl_rc return_copy(struct kl_eval *ev, const char *text, struct kl_val *ret, struct kl_err *err) {
    const struct kl_val v = kl_val_text(kl_slice_str(text));
    return kl_val_dup(ev->arena, &v, ret) ? KL_OK : kl_fail_memory(err);
}

enum kl_rc kl_func__gen_random_bytes(KL_FUNC_ARGS) {
    char *bytes;
    if (args[0].i < 1 || args[0].i > RANDOM_BYTES_MAX) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE,
            "the number of random bytes must be between 1 and %d", RANDOM_BYTES_MAX);
    }
    KL_TRY(kl_eval_charge(ev, KL_PRINTF_STEPS + 4 * (uint64_t)args[0].i, err));
    KL_TRY(kl_expr__alloc_text(ev, (size_t)args[0].i, &bytes, err));
    kl_random_bytes(bytes, (size_t)args[0].i);
    *ret = kl_val_str(KL_T_BYTES, kl_slice(bytes, (size_t)args[0].i));
    return KL_OK;
}

enum kl_rc kl_func__gen_salt(KL_FUNC_ARGS) {
    /* `least` and `most` are pgcrypto's limits of the cost. If they are 0, the algorithm ignores it. */
    static const struct algorithm {
        const char *name, *prefix;
        int64_t usual, least, most, supported;
    } algorithms[] = {{"bf", "$2a$", 6, 4, 31, BF_COST_MAX}, {"xdes", "_", 725, 1, 0xffffff, XDES_COST_MAX},
        {"md5", "$1$", 0, 0, 0, 0}, {"des", "", 0, 0, 0, 0}};
    const struct algorithm *a = algorithms;
    while (!kl_slice_ieq_str(kl_val_slice(&args[0]), a->name)) {
        if (++a == algorithms + KL_LEN(algorithms)) {
            return fail_argument("gen_salt: the algorithm must be bf, md5, xdes or des", err);
        }
    }
    int64_t cost = e->n_args > 1 && args[1].i != 0 && a->most > 0 ? args[1].i : a->usual;
    if (cost < a->least || cost > a->most || (a->prefix[0] == '_' && cost % 2 == 0)) {
        return fail_argument("gen_salt: incorrect number of rounds", err);
    }
    if (cost > a->supported) {
        return fail_cost(err);
    }

    char noise[16], salt[CRYPT_GENSALT_OUTPUT_SIZE];
    KL_TRY(kl_eval_charge(ev, 2 * KL_PRINTF_STEPS, err));
    kl_random_bytes(noise, sizeof(noise));
    if (crypt_gensalt_rn(a->prefix, (unsigned long)cost, noise, sizeof(noise), salt, sizeof(salt)) == NULL) {
        return kl_fail(err, KL_E_UNSUPPORTED, "the system's libcrypt does not support the algorithm %s", a->name);
    }
    return return_copy(ev, salt, ret, err);
}

/* Checks that a salt selects one of pgcrypto's algorithms, with a supported cost. libxcrypt has others, whose cost
 * would have no limit. */
static enum kl_rc check_salt(struct kl_slice salt, struct kl_err *err) {
    int64_t cost = 0;
    if (kl_slice_starts_with(salt, KL_S("$2a$")) || kl_slice_starts_with(salt, KL_S("$2x$"))) {
        return salt.len >= 6 && kl_parse_i64(kl_slice(salt.ptr + 4, 2), &cost) && cost > BF_COST_MAX ? fail_cost(err)
                                                                                                     : KL_OK;
    }
    if (kl_slice_starts_with(salt, KL_S("_"))) {
        for (size_t i = 4; salt.len > 4 && i > 0; i--) { /* four digits, the least significant first */
            const char *digit = memchr(base64_digits, salt.ptr[i], sizeof(base64_digits) - 1);
            cost = cost * 64 + (digit != NULL ? digit - base64_digits : 0);
        }
        return cost > XDES_COST_MAX ? fail_cost(err) : KL_OK;
    }
    if (salt.len > 1 && salt.ptr[0] == '$' && !kl_slice_starts_with(salt, KL_S("$1$"))) {
        kl_fail(err, KL_E_UNSUPPORTED, "crypt() does not support the algorithm of this salt");
        kl_err_hint(err, "Use gen_salt('bf'). A bcrypt hash that starts with $2b$ or $2y$ also works with $2a$.");
        return KL_E_UNSUPPORTED;
    }
    return KL_OK;
}

enum kl_rc kl_func__crypt(KL_FUNC_ARGS) {
    struct kl_slice password = kl_val_slice(&args[0]), salt = kl_val_slice(&args[1]);
    KL_TRY(check_salt(salt, err));
    if (kl_slice_starts_with(salt, KL_S("$2"))) {
        password = kl_slice_head(password, BF_PASSWORD_BYTES);
    } else if (!kl_slice_starts_with(salt, KL_S("$")) && !kl_slice_starts_with(salt, KL_S("_"))) {
        salt = kl_slice_head(salt, 2); /* a longer DES salt would select libxcrypt's bigcrypt */
    }
    if (password.len >= CRYPT_MAX_PASSPHRASE_SIZE) {
        return kl_fail(
            err, KL_E_TOO_LARGE, "a password for crypt() can have at most %d bytes", CRYPT_MAX_PASSPHRASE_SIZE - 1);
    }
    if (memchr(password.ptr, 0, password.len) != NULL) {
        return fail_argument("a password for crypt() cannot contain a NUL character", err);
    }
    KL_TRY(kl_func__require_pool(ev, err));

    struct crypt_data *data = kl_xcalloc(1, sizeof(*data));
    memcpy(data->input, password.ptr, password.len);
    memcpy(data->setting, salt.ptr, KL_MIN(salt.len, sizeof(data->setting) - 1));
    const char *hash = crypt_rn(data->input, data->setting, data, sizeof(*data));
    enum kl_rc rc = hash != NULL ? return_copy(ev, hash, ret, err) : fail_argument("invalid salt", err);
    OPENSSL_cleanse(data, sizeof(*data));
    free(data);
    return rc;
}
