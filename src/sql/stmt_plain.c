/* Prepares a statement for binding from its original text, if its fingerprint cannot be planned. The cache key then
 * consists of the types of the parameters and the whole text. */
#include "sql/stmt.h"

#define MAX_PLAIN_KEY 4096

bool kl_sql__has_plain_key(struct kl_slice stmt, struct kl_params params) {
    return stmt.len + params.n * 5 <= MAX_PLAIN_KEY;
}

enum kl_rc kl_sql__plain_key(struct kl_slice prefix, struct kl_slice stmt, struct kl_params params,
    struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err) {
    if (!kl_sql__has_plain_key(stmt, params)) {
        *ret = KL_SLICE_NONE;
        return KL_OK;
    }
    char *key = kl_arena_alloc(arena, prefix.len + 1 + params.n * 5 + stmt.len), *out = key;
    KL_TRY_ALLOC(key, err);
    memcpy(out, prefix.ptr, prefix.len);
    out += prefix.len;
    *out++ = '\x03'; /* distinguishes this key from fingerprints, which never start with this byte */
    for (size_t i = 0; i < params.n; i++) {
        struct kl_type t = kl_sql__param_type(&params.vals[i]);
        *out++ = (char)t.id;
        *out++ = (char)(t.id == KL_T_NULL ? t.pg : t.precision);
        *out++ = (char)t.scale;
        memcpy(out, &t.dim, 2);
        out += 2;
    }
    memcpy(out, stmt.ptr, stmt.len);
    *ret = kl_slice(key, (size_t)(out - key) + stmt.len);
    return KL_OK;
}

enum kl_rc kl_sql__plain_input(struct kl_slice stmt, struct kl_params params, struct kl_arena *arena,
    struct kl_query_input *ret, struct kl_err *err) {
    struct kl_type *types = KL_ARENA_ARRAY(arena, struct kl_type, params.n + 1);
    char *text;
    KL_TRY_ALLOC(types, err);
    for (size_t i = 0; i < params.n; i++) {
        types[i] = kl_sql__param_type(&params.vals[i]);
    }
    KL_TRY(kl_sql__plain_text(stmt, arena, &text, err));
    *ret = (struct kl_query_input){.text = text, .plain = true, .types = types, .n_types = (unsigned)params.n};
    return KL_OK;
}
