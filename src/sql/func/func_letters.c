/* String functions that work on characters: case conversion, normalization, trimming, padding, translation and code
 * points. Strings are UTF-8, and case conversion uses the tables of base/text/letters.c. */
#include "sql/func/family.h"
#include "text/collation.h"
#include "text/normalize.h"

#define CHARACTER_STEPS 10 /* CPU steps charged for decoding and converting a character */

static size_t put_char(char *out, uint32_t code) {
    struct kl_buf b = {.data = out, .cap = 4, .limit = 4};
    kl_utf8_put(&b, code);
    return b.len;
}

/* Converts a string to upper or lower case. */
static enum kl_rc map_case(
    struct kl_eval *ev, struct kl_slice s, bool to_upper, struct kl_val *ret, struct kl_err *err) {
    const char from = to_upper ? 'a' : 'A';
    char *out;
    /* ample space: changing case adds at most one byte per letter */
    KL_TRY(kl_expr__alloc_text(ev, s.len * 3 + 4, &out, err));
    size_t n = 0;
    for (size_t i = 0; i < s.len;) {
        uint32_t code = (uint8_t)s.ptr[i];
        i += code < 0x80 ? 1 : kl_utf8_char(kl_slice_from(s, i), &code);
        if (code < 0x80) {
            out[n++] = (char)(code - (uint32_t)from < 26 ? code ^ ('a' - 'A') : code);
        } else {
            KL_TRY(kl_steps_charge(kl_steps_prepaid(ev->steps), CHARACTER_STEPS, err));
            n += put_char(out + n, to_upper ? kl_utf8_upper(code) : kl_utf8_lower(code));
        }
    }
    kl_func__return_text(ret, kl_slice(out, n));
    return KL_OK;
}

enum kl_rc kl_func__lower(KL_FUNC_ARGS) { return map_case(ev, kl_val_slice(&args[0]), false, ret, err); }

enum kl_rc kl_func__upper(KL_FUNC_ARGS) { return map_case(ev, kl_val_slice(&args[0]), true, ret, err); }

enum kl_rc kl_func__normalize(KL_FUNC_ARGS) {
    static const struct {
        const char *name;
        struct kl_text_form form;
    } forms[] = {{"NFC", {.is_composed = true}}, {"NFD", {0}}, {"NFKC", {.is_composed = true, .is_compatible = true}},
        {"NFKD", {.is_compatible = true}}};
    const struct kl_slice name = e->n_args > 1 ? kl_val_slice(&args[1]) : KL_S("NFC");
    for (size_t i = 0; i < KL_LEN(forms); i++) {
        if (kl_slice_ieq_str(name, forms[i].name)) {
            struct kl_buf out = kl_func__buf(ev);
            kl_text_normalize(kl_val_slice(&args[0]), forms[i].form, &out);
            return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
        }
    }
    return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "invalid normalization form: %.*s",
        KL_FMT(kl_utf8_cut(name, 64)));
}

enum kl_rc kl_func__collation_key(KL_FUNC_ARGS) {
    const struct kl_collation *collation;
    struct kl_slice key;
    KL_TRY(kl_collation_find(kl_val_slice(&args[1]), &collation, err));
    KL_TRY(kl_eval_charge(ev, KL_COLLATION_BYTE_STEPS * ((uint64_t)args[0].len + 1), err));
    KL_TRY(kl_collation_key(collation, kl_val_slice(&args[0]), ev->arena, &key, err));
    *ret = kl_val_text(key);
    ret->type = KL_T_BYTES;
    return KL_OK;
}

enum kl_rc kl_func__initcap(KL_FUNC_ARGS) {
    struct kl_slice s = kl_val_slice(&args[0]);
    bool inside = false;
    struct kl_buf out = kl_func__buf(ev);
    for (size_t i = 0; i < s.len && kl_steps_may_append(&out, CHARACTER_STEPS);) {
        uint32_t code;
        i += kl_utf8_char(kl_slice_from(s, i), &code);
        kl_utf8_put(&out, inside ? kl_utf8_lower(code) : kl_utf8_upper(code));
        inside = kl_utf8_is(code, KL_LETTER_ALNUM);
    }
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

static bool set_contains(struct kl_slice set, struct kl_slice ch) {
    for (size_t i = 0; i < set.len;) {
        size_t width = kl_utf8_char(kl_slice_from(set, i), NULL);
        if (width == ch.len && memcmp(set.ptr + i, ch.ptr, width) == 0) {
            return true;
        }
        i += width;
    }
    return false;
}

/* Removes the characters of a set (by default a space) from the front, the back or both ends of a string. The set is
 * searched linearly, so its length is charged to the CPU budget for each character. */
static enum kl_rc trim(const struct kl_expr *e, struct kl_eval *ev, const struct kl_val *args, bool front, bool back,
    struct kl_val *ret, struct kl_err *err) {
    struct kl_slice s = kl_val_slice(&args[0]), set = e->n_args > 1 ? kl_val_slice(&args[1]) : KL_S(" ");
    while (front && s.len > 0) {
        KL_TRY(kl_eval_charge(ev, set.len, err));
        size_t width = kl_utf8_char(s, NULL);
        if (!set_contains(set, kl_slice(s.ptr, width))) {
            break;
        }
        s = kl_slice_from(s, width);
    }
    while (back && s.len > 0) {
        KL_TRY(kl_eval_charge(ev, set.len, err));
        size_t start = s.len - 1;
        while (start > 0 && ((unsigned char)s.ptr[start] & 0xC0) == 0x80) {
            start--;
        }
        if (!set_contains(set, kl_slice_from(s, start))) {
            break;
        }
        s.len = start;
    }
    kl_func__return_text(ret, s);
    return KL_OK;
}

enum kl_rc kl_func__btrim(KL_FUNC_ARGS) { return trim(e, ev, args, true, true, ret, err); }

enum kl_rc kl_func__ltrim(KL_FUNC_ARGS) { return trim(e, ev, args, true, false, ret, err); }

enum kl_rc kl_func__rtrim(KL_FUNC_ARGS) { return trim(e, ev, args, false, true, ret, err); }

/* Writes `chars` characters by repeating `fill`, and returns their size in bytes. If `out` is NULL, only computes the
 * size. */
static size_t fill_with(struct kl_slice fill, uint64_t fill_chars, uint64_t chars, char *out) {
    uint64_t whole = chars / fill_chars;
    size_t part = kl_func__prefix_bytes(fill, chars % fill_chars);
    size_t len = (size_t)whole * fill.len + part;
    if (out) {
        for (uint64_t i = 0; i < whole; i++) {
            memcpy(out + i * fill.len, fill.ptr, fill.len);
        }
        memcpy(out + whole * fill.len, fill.ptr, part);
    }
    return len;
}

/* Implements lpad() and rpad(). A string that is longer than the requested length is truncated. */
static enum kl_rc pad(KL_FUNC_ARGS, bool left) {
    struct kl_slice s = kl_val_slice(&args[0]), fill = e->n_args > 2 ? kl_val_slice(&args[2]) : KL_S(" ");
    uint64_t want = args[1].i > 0 ? (uint64_t)args[1].i : 0, have = kl_utf8_len(s), fill_chars = kl_utf8_len(fill);
    if (want > UINT32_MAX / 4) {
        return kl_fail(err, KL_E_TOO_LARGE, "requested length too large");
    }
    if (want <= have || fill_chars == 0) {
        kl_func__return_text(ret, kl_slice(s.ptr, kl_func__prefix_bytes(s, want)));
        return KL_OK;
    }
    size_t extra = fill_with(fill, fill_chars, want - have, NULL);
    char *out;
    KL_TRY(kl_expr__alloc_text(ev, s.len + extra, &out, err));
    fill_with(fill, fill_chars, want - have, left ? out : out + s.len);
    if (s.len) {
        memcpy(left ? out + extra : out, s.ptr, s.len);
    }
    kl_func__return_text(ret, kl_slice(out, s.len + extra));
    return KL_OK;
}

enum kl_rc kl_func__lpad(KL_FUNC_ARGS) { return pad(e, ev, args, ret, err, true); }

enum kl_rc kl_func__rpad(KL_FUNC_ARGS) { return pad(e, ev, args, ret, err, false); }

enum kl_rc kl_func__repeat(KL_FUNC_ARGS) {
    struct kl_slice s = kl_val_slice(&args[0]);
    int64_t times = args[1].i;
    if (times <= 0 || s.len == 0) {
        kl_func__return_text(ret, KL_SLICE_NONE);
        return KL_OK;
    }
    size_t len;
    if (__builtin_mul_overflow(s.len, (size_t)times, &len)) {
        return kl_fail(err, KL_E_TOO_LARGE, "requested length too large");
    }
    char *out;
    KL_TRY(kl_expr__alloc_text(ev, len, &out, err));
    memcpy(out, s.ptr, s.len);
    for (size_t done = s.len; done < len; done *= 2) {
        memcpy(out + done, out, KL_MIN(done, len - done));
    }
    kl_func__return_text(ret, kl_slice(out, len));
    return KL_OK;
}

enum kl_rc kl_func__reverse(KL_FUNC_ARGS) {
    struct kl_slice s = kl_val_slice(&args[0]);
    char *out;
    KL_TRY(kl_expr__alloc_text(ev, s.len, &out, err));
    for (size_t i = 0; i < s.len;) {
        size_t width = kl_utf8_char(kl_slice_from(s, i), NULL);
        memcpy(out + s.len - i - width, s.ptr + i, width);
        i += width;
    }
    kl_func__return_text(ret, kl_slice(out, s.len));
    return KL_OK;
}

/* Stores the zero-based character position of `code` in `set`. Returns false if the set does not contain it. */
static bool find_char(struct kl_slice set, uint32_t code, size_t *ret) {
    uint32_t c;
    *ret = 0;
    for (size_t i = 0; i < set.len; ++*ret) {
        i += kl_utf8_char(kl_slice_from(set, i), &c);
        if (c == code) {
            return true;
        }
    }
    return false;
}

static struct kl_slice char_at(struct kl_slice s, size_t position) {
    for (size_t i = 0; i < s.len; position--) {
        size_t width = kl_utf8_char(kl_slice_from(s, i), NULL);
        if (position == 0) {
            return kl_slice(s.ptr + i, width);
        }
        i += width;
    }
    return KL_SLICE_NONE;
}

enum kl_rc kl_func__translate(KL_FUNC_ARGS) {
    struct kl_slice s = kl_val_slice(&args[0]), from = kl_val_slice(&args[1]), to = kl_val_slice(&args[2]);
    struct kl_buf out = kl_func__buf(ev);
    if ((uint64_t)s.len * from.len > UINT32_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "string and character set are too long for translate()");
    }
    /* Each character needs a linear search of `from`. */
    for (size_t i = 0; i < s.len && kl_steps_may_append(&out, CHARACTER_STEPS + from.len);) {
        uint32_t code;
        size_t position, width = kl_utf8_char(kl_slice_from(s, i), &code);
        if (find_char(from, code, &position)) {
            kl_buf_slice(&out, char_at(to, position));
        } else {
            kl_buf_append(&out, s.ptr + i, width);
        }
        i += width;
    }
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

enum kl_rc kl_func__ascii(KL_FUNC_ARGS) {
    uint32_t code = 0;
    if (args[0].len > 0) {
        kl_utf8_char(kl_val_slice(&args[0]), &code);
    }
    *ret = kl_val_int(KL_T_INT, code);
    return KL_OK;
}

enum kl_rc kl_func__chr(KL_FUNC_ARGS) {
    int64_t code = args[0].i;
    if (code < 0) {
        return kl_fail(err, KL_E_EXEC, "character number must be positive");
    }
    if (code == 0) {
        return kl_fail(err, KL_E_EXEC, "null character not permitted");
    }
    if (code > 0x10FFFF) {
        return kl_fail(err, KL_E_EXEC, "requested character too large for encoding: %lld", (long long)code);
    }
    if (code >= 0xD800 && code <= 0xDFFF) {
        return kl_fail(err, KL_E_EXEC, "requested character not valid for encoding: %lld", (long long)code);
    }
    struct kl_buf out = kl_func__buf(ev);
    kl_utf8_put(&out, (uint32_t)code);
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}
