/* String functions for substrings, lengths and concatenation. Strings are valid UTF-8, and positions and lengths are
 * counted in characters, as in PostgreSQL. A result that is a substring of an argument borrows the argument's
 * memory. */
#include "sql/func/family.h"
#include "types/array.h"

size_t kl_func__prefix_bytes(struct kl_slice s, uint64_t n) {
    size_t i = 0;
    for (; i < s.len && n > 0; n--) {
        i += kl_utf8_char(kl_slice_from(s, i), NULL);
    }
    return i;
}

/* ---- lengths and positions ---- */

enum kl_rc kl_func__char_length(KL_FUNC_ARGS) {
    *ret = kl_val_int(KL_T_INT, (int64_t)kl_utf8_len(kl_val_slice(&args[0])));
    return KL_OK;
}

enum kl_rc kl_func__octet_length(KL_FUNC_ARGS) {
    *ret = kl_val_int(KL_T_INT, args[0].len);
    return KL_OK;
}

static const char *find(struct kl_slice s, struct kl_slice needle) {
    if (needle.len == 0) {
        return s.ptr;
    }
    return s.len == 0 ? NULL : memmem(s.ptr, s.len, needle.ptr, needle.len);
}

enum kl_rc kl_func__strpos(KL_FUNC_ARGS) {
    struct kl_slice s = kl_val_slice(&args[0]), needle = kl_val_slice(&args[1]);
    const char *at = find(s, needle);
    int64_t position = 0;
    if (needle.len == 0) {
        position = 1;
    } else if (at) {
        position = (int64_t)kl_utf8_len(kl_slice(s.ptr, (size_t)(at - s.ptr))) + 1;
    }
    *ret = kl_val_int(KL_T_INT, position);
    return KL_OK;
}

enum kl_rc kl_func__starts_with(KL_FUNC_ARGS) {
    *ret = kl_val_bool(kl_slice_starts_with(kl_val_slice(&args[0]), kl_val_slice(&args[1])));
    return KL_OK;
}

/* ---- substrings ---- */

enum kl_rc kl_func__substr(KL_FUNC_ARGS) {
    struct kl_slice s = kl_val_slice(&args[0]);
    int64_t start = args[1].i, end = INT64_MAX;
    if (e->n_args > 2) {
        if (args[2].i < 0) {
            return kl_fail_state(err, KL_E_EXEC, KL_STATE_SUBSTRING_ERROR, "negative substring length not allowed");
        }
        if (__builtin_add_overflow(start, args[2].i, &end)) {
            end = INT64_MAX;
        }
    }
    start = KL_MAX(start, (int64_t)1);
    if (end <= start) {
        kl_func__return_text(ret, KL_SLICE_NONE);
        return KL_OK;
    }
    s = kl_slice_from(s, kl_func__prefix_bytes(s, (uint64_t)(start - 1)));
    kl_func__return_text(ret, kl_slice(s.ptr, kl_func__prefix_bytes(s, (uint64_t)(end - start))));
    return KL_OK;
}

/* Returns the number of characters that left() or right() keeps. A negative n means all but -n characters. */
static uint64_t chars_to_keep(struct kl_slice s, int64_t n) {
    if (n >= 0) {
        return (uint64_t)n;
    }
    uint64_t all = kl_utf8_len(s), off = 0 - (uint64_t)n;
    return off >= all ? 0 : all - off;
}

enum kl_rc kl_func__left(KL_FUNC_ARGS) {
    struct kl_slice s = kl_val_slice(&args[0]);
    kl_func__return_text(ret, kl_slice(s.ptr, kl_func__prefix_bytes(s, chars_to_keep(s, args[1].i))));
    return KL_OK;
}

enum kl_rc kl_func__right(KL_FUNC_ARGS) {
    struct kl_slice s = kl_val_slice(&args[0]);
    uint64_t all = kl_utf8_len(s), wanted = chars_to_keep(s, args[1].i);
    kl_func__return_text(ret, kl_slice_from(s, kl_func__prefix_bytes(s, wanted >= all ? 0 : all - wanted)));
    return KL_OK;
}

/* Returns field n of a delimited string, counting from 1, or KL_SLICE_NONE if there are fewer fields. */
static struct kl_slice field(struct kl_slice s, struct kl_slice delimiter, int64_t n) {
    for (;; n--) {
        const char *at = find(s, delimiter);
        if (n == 1) {
            return at ? kl_slice(s.ptr, (size_t)(at - s.ptr)) : s;
        }
        if (!at) {
            return KL_SLICE_NONE;
        }
        s = kl_slice_from(s, (size_t)(at - s.ptr) + delimiter.len);
    }
}

static int64_t count_fields(struct kl_slice s, struct kl_slice delimiter) {
    int64_t n = 1;
    for (const char *at; (at = find(s, delimiter)) != NULL; n++) {
        s = kl_slice_from(s, (size_t)(at - s.ptr) + delimiter.len);
    }
    return n;
}

enum kl_rc kl_func__split_part(KL_FUNC_ARGS) {
    struct kl_slice s = kl_val_slice(&args[0]), delimiter = kl_val_slice(&args[1]);
    int64_t n = args[2].i;
    if (n == 0) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "field position must not be zero");
    }
    if (s.len == 0) {
        kl_func__return_text(ret, KL_SLICE_NONE);
    } else if (delimiter.len == 0) {
        kl_func__return_text(ret, n == 1 || n == -1 ? s : KL_SLICE_NONE);
    } else {
        n = n < 0 ? count_fields(s, delimiter) + 1 + n : n;
        kl_func__return_text(ret, n > 0 ? field(s, delimiter, n) : KL_SLICE_NONE);
    }
    return KL_OK;
}

enum kl_rc kl_func__replace(KL_FUNC_ARGS) {
    struct kl_slice s = kl_val_slice(&args[0]), from = kl_val_slice(&args[1]), to = kl_val_slice(&args[2]);
    if (from.len == 0 || s.len == 0) {
        kl_func__return_text(ret, s);
        return KL_OK;
    }
    size_t hits = (size_t)count_fields(s, from) - 1, len, grown;
    if (__builtin_mul_overflow(hits, to.len, &grown) || __builtin_add_overflow(s.len - hits * from.len, grown, &len)) {
        return kl_fail_memory(err);
    }
    char *out;
    KL_TRY(kl_expr__alloc_text(ev, len, &out, err));
    size_t n = 0;
    for (const char *at; (at = find(s, from)) != NULL;) {
        size_t before = (size_t)(at - s.ptr);
        memcpy(out + n, s.ptr, before);
        n += before;
        if (to.len) {
            memcpy(out + n, to.ptr, to.len);
        }
        n += to.len;
        s = kl_slice_from(s, before + from.len);
        if (s.len == 0) {
            break;
        }
    }
    if (s.len) {
        memcpy(out + n, s.ptr, s.len);
    }
    kl_func__return_text(ret, kl_slice(out, len));
    return KL_OK;
}

/* ---- concatenation and other functions ---- */

enum kl_rc kl_func__concat(KL_FUNC_ARGS) {
    struct kl_buf out = kl_func__buf(ev);
    for (uint32_t i = 0; i < e->n_args; i++) {
        if (!args[i].null) {
            kl_func__put_plain(e->time, &args[i], &out);
        }
    }
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

enum kl_rc kl_func__concat_ws(KL_FUNC_ARGS) {
    if (args[0].null) {
        return KL_OK;
    }
    /* charge the CPU budget for the copies of the separator */
    KL_TRY(kl_eval_charge(ev, (uint64_t)args[0].len * (e->n_args - 2), err));
    struct kl_buf out = kl_func__buf(ev);
    bool first = true;
    for (uint32_t i = 1; i < e->n_args; i++) {
        if (args[i].null) {
            continue;
        }
        if (!first) {
            kl_buf_slice(&out, kl_val_slice(&args[0]));
        }
        first = false;
        kl_func__put_plain(e->time, &args[i], &out);
    }
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

enum kl_rc kl_func__bit_length(KL_FUNC_ARGS) {
    *ret = kl_val_int(KL_T_INT, (int64_t)args[0].len * 8);
    return args[0].len <= INT32_MAX / 8 ? KL_OK : kl_expr__out_of_range(KL_T_INT, err);
}

/* Returns the size of the first `n` characters of a string, or of the first `n` bytes of a binary string. */
static size_t prefix_size(const struct kl_val *v, int64_t n) {
    const uint64_t count = (uint64_t)KL_MAX(n, (int64_t)0);
    return v->type == KL_T_BYTES ? KL_MIN(count, (uint64_t)v->len) : kl_func__prefix_bytes(kl_val_slice(v), count);
}

enum kl_rc kl_func__overlay(KL_FUNC_ARGS) {
    struct kl_slice s = kl_val_slice(&args[0]), with = kl_val_slice(&args[1]);
    const bool is_binary = args[0].type == KL_T_BYTES;
    const size_t length = is_binary ? with.len : kl_utf8_len(with);
    int64_t from = args[2].i, count = e->n_args > 3 ? args[3].i : (int64_t)length, end;
    if (from <= 0) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_SUBSTRING_ERROR, "negative substring length not allowed");
    }
    if (from > INT32_MAX || __builtin_add_overflow(from, count, &end) || end > INT32_MAX || end < INT32_MIN) {
        return kl_expr__out_of_range(KL_T_INT, err);
    }
    struct kl_buf out = kl_func__buf(ev);
    kl_buf_append(&out, s.ptr, prefix_size(&args[0], from - 1));
    kl_buf_slice(&out, with);
    kl_buf_slice(&out, kl_slice_from(s, prefix_size(&args[0], end - 1)));
    return kl_func__return_buf(ev, &out, is_binary ? KL_T_BYTES : KL_T_TEXT, ret, err);
}

enum kl_rc kl_func__num_nonnulls(KL_FUNC_ARGS) {
    int64_t n = 0;
    for (uint32_t i = 0; i < e->n_args; i++) {
        n += !args[i].null;
    }
    *ret = kl_val_int(KL_T_INT, n);
    return KL_OK;
}

enum kl_rc kl_func__num_nulls(KL_FUNC_ARGS) {
    KL_TRY(kl_func__num_nonnulls(e, ev, args, ret, err));
    ret->i = (int64_t)e->n_args - ret->i;
    return KL_OK;
}
