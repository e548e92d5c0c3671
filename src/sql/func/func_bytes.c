/* Binary string functions: digests, encodings, access to single bytes, and substrings. */
#include "crypto/hmac.h"
#include "crypto/sha256.h"
#include "sql/func/family.h"

#include <openssl/evp.h>

#define HMAC_STEPS 2000 /* CPU steps charged for preparing a key */
#define ESCAPE_STEPS 20 /* CPU steps charged for writing a byte in the escape format */

/* ---- digests ---- */

static enum kl_rc digest(
    struct kl_slice s, const EVP_MD *md, unsigned char *out, unsigned *ret_len, struct kl_err *err) {
    if (!md || EVP_Digest(s.ptr ? s.ptr : "", s.len, out, ret_len, md, NULL) != 1) {
        return kl_fail(err, KL_E_EXEC, "the hash algorithm is not available in the server's OpenSSL library");
    }
    return KL_OK;
}

enum kl_rc kl_func__md5(KL_FUNC_ARGS) {
    unsigned char raw[EVP_MAX_MD_SIZE];
    unsigned len;
    struct kl_buf out = kl_func__buf(ev);
    KL_TRY(digest(kl_val_slice(&args[0]), EVP_md5(), raw, &len, err));
    kl_hex_encode(&out, kl_slice((const char *)raw, len));
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

static uint32_t rotate(uint32_t x, unsigned bits) { return x << bits | x >> (32 - bits); }

static void mix(uint32_t h[3]) {
    static const uint8_t bits[] = {4, 6, 8, 16, 19, 4};
    for (size_t k = 0; k < KL_LEN(bits); k++) {
        h[k % 3] = (h[k % 3] - h[(k + 2) % 3]) ^ rotate(h[(k + 2) % 3], bits[k]);
        h[(k + 2) % 3] += h[(k + 1) % 3];
    }
}

/* Computes Bob Jenkins' lookup3 with PostgreSQL's initial values. The result must match PostgreSQL, because
 * applications use it for advisory lock keys and may store it. In the final partial block, the third word is shifted by
 * one byte. */
static uint64_t hash_text(struct kl_slice text, uint64_t seed) {
    static const uint8_t ending[] = {14, 11, 25, 16, 4, 14, 24};
    uint32_t start = 0x9e3779b9u + (uint32_t)text.len + 3923095u;
    uint32_t h[3] = {start + (uint32_t)(seed >> 32), start + (uint32_t)seed, start};
    if (seed != 0) {
        mix(h);
    }

    for (size_t at = 0; at < text.len; at++) {
        size_t i = at % 12;
        bool is_shifted = i >= 8 && at >= text.len - text.len % 12;
        h[i / 4] += (uint32_t)(uint8_t)text.ptr[at] << 8 * (i % 4 + is_shifted);
        if (i == 11) {
            mix(h);
        }
    }
    for (size_t k = 0; k < KL_LEN(ending); k++) {
        h[(k + 2) % 3] = (h[(k + 2) % 3] ^ h[(k + 1) % 3]) - rotate(h[(k + 1) % 3], ending[k]);
    }
    return (uint64_t)h[1] << 32 | h[2];
}

enum kl_rc kl_func__hashtext(KL_FUNC_ARGS) {
    *ret = kl_val_int(KL_T_INT, (int32_t)hash_text(kl_val_slice(&args[0]), 0));
    return KL_OK;
}

enum kl_rc kl_func__hashtextextended(KL_FUNC_ARGS) {
    *ret = kl_val_i64((int64_t)hash_text(kl_val_slice(&args[0]), (uint64_t)args[1].i));
    return KL_OK;
}

static enum kl_rc sha(
    const EVP_MD *md, struct kl_eval *ev, const struct kl_val *v, struct kl_val *ret, struct kl_err *err) {
    unsigned char raw[EVP_MAX_MD_SIZE];
    unsigned len;
    struct kl_buf out = kl_func__buf(ev);
    KL_TRY(digest(kl_val_slice(v), md, raw, &len, err));
    kl_buf_append(&out, raw, len);
    return kl_func__return_buf(ev, &out, KL_T_BYTES, ret, err);
}

enum kl_rc kl_func__sha224(KL_FUNC_ARGS) { return sha(EVP_sha224(), ev, &args[0], ret, err); }

enum kl_rc kl_func__sha256(KL_FUNC_ARGS) { return sha(kl_sha256_algorithm(), ev, &args[0], ret, err); }

enum kl_rc kl_func__sha384(KL_FUNC_ARGS) { return sha(EVP_sha384(), ev, &args[0], ret, err); }

enum kl_rc kl_func__sha512(KL_FUNC_ARGS) { return sha(EVP_sha512(), ev, &args[0], ret, err); }

/* Finds a hash algorithm by its name in pgcrypto. */
static enum kl_rc find_algorithm(const struct kl_val *name, const EVP_MD **ret, struct kl_err *err) {
    static const struct {
        const char *name;
        const EVP_MD *(*get)(void);
    } algorithms[] = {{"md5", EVP_md5}, {"sha1", EVP_sha1}, {"sha224", EVP_sha224}, {"sha256", kl_sha256_algorithm},
        {"sha384", EVP_sha384}, {"sha512", EVP_sha512}};
    for (size_t i = 0; i < KL_LEN(algorithms); i++) {
        if (kl_slice_ieq_str(kl_val_slice(name), algorithms[i].name)) {
            *ret = algorithms[i].get();
            return KL_OK;
        }
    }
    kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "unrecognized hash algorithm \"%.*s\"",
        KL_FMT(kl_utf8_cut(kl_val_slice(name), 64)));
    kl_err_hint(err, "Use md5, sha1, sha224, sha256, sha384 or sha512.");
    return KL_E_EXEC;
}

enum kl_rc kl_func__digest(KL_FUNC_ARGS) {
    const EVP_MD *md;
    KL_TRY(find_algorithm(&args[1], &md, err));
    return sha(md, ev, &args[0], ret, err);
}

enum kl_rc kl_func__hmac(KL_FUNC_ARGS) {
    const EVP_MD *md;
    unsigned char raw[EVP_MAX_MD_SIZE];
    KL_TRY(find_algorithm(&args[2], &md, err));
    KL_TRY(kl_eval_charge(ev, HMAC_STEPS, err));

    size_t len = kl_hmac(md, kl_val_slice(&args[1]), kl_val_slice(&args[0]), raw);
    if (len == 0) {
        return kl_fail(err, KL_E_EXEC, "the hash algorithm is not available in the server's OpenSSL library");
    }
    struct kl_buf out = kl_func__buf(ev);
    kl_buf_append(&out, raw, len);
    return kl_func__return_buf(ev, &out, KL_T_BYTES, ret, err);
}

/* ---- encodings ---- */

static enum kl_rc bad_encoding(const struct kl_val *name, struct kl_err *err) {
    return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "unrecognized encoding: \"%.*s\"",
        (int)KL_MIN(name->len, 64u), name->s);
}

static bool named(const struct kl_val *v, const char *name) { return kl_slice_ieq_str(kl_val_slice(v), name); }

static bool is_octal(char c, char max_digit) { return c >= '0' && c <= max_digit; }

/* Decodes the "escape" format, in which \ooo is a byte in octal and \\ is a backslash. Returns false on an invalid
 * escape sequence. */
static bool put_unescaped(struct kl_buf *out, struct kl_slice s) {
    for (size_t i = 0; i < s.len; i++) {
        if (s.ptr[i] != '\\') {
            kl_buf_putc(out, s.ptr[i]);
        } else if (i + 3 < s.len && is_octal(s.ptr[i + 1], '3') && is_octal(s.ptr[i + 2], '7') &&
                   is_octal(s.ptr[i + 3], '7')) {
            kl_buf_putc(out, (char)((s.ptr[i + 1] - '0') * 64 + (s.ptr[i + 2] - '0') * 8 + (s.ptr[i + 3] - '0')));
            i += 3;
        } else if (i + 1 < s.len && s.ptr[i + 1] == '\\') {
            kl_buf_putc(out, '\\');
            i++;
        } else {
            return false;
        }
    }
    return true;
}

/* Appends base64 in lines of 76 characters, as in MIME. */
static void put_base64(struct kl_buf *out, struct kl_slice s) {
    for (size_t at = 0; at < s.len; at += 57) {
        kl_buf_puts(out, at ? "\n" : "");
        kl_base64_encode(out, kl_slice(s.ptr + at, KL_MIN(s.len - at, (size_t)57)), false);
    }
}

static bool is_space(char c) { return c == ' ' || c == '\t' || c == '\n' || c == '\r'; }

static bool put_decoded(struct kl_buf *out, struct kl_slice s, bool hex) {
    struct kl_buf dense;
    kl_buf_init(&dense, 0);
    for (size_t i = 0; i < s.len; i++) {
        if (!is_space(s.ptr[i])) {
            kl_buf_putc(&dense, s.ptr[i]);
        }
    }
    bool ok = !dense.failed &&
              (hex ? kl_hex_decode(out, kl_buf_view(&dense)) : kl_base64_decode(out, kl_buf_view(&dense), false));
    kl_buf_deinit(&dense);
    return ok;
}

enum kl_rc kl_func__encode(KL_FUNC_ARGS) {
    struct kl_buf out = kl_func__buf(ev);
    if (named(&args[1], "hex")) {
        kl_hex_encode(&out, kl_val_slice(&args[0]));
    } else if (named(&args[1], "base64")) {
        put_base64(&out, kl_val_slice(&args[0]));
    } else if (named(&args[1], "escape")) {
        /* Write zero bytes and non-ASCII bytes as \ooo, and double each backslash. */
        struct kl_slice s = kl_val_slice(&args[0]);
        for (size_t i = 0; i < s.len && kl_steps_may_append(&out, ESCAPE_STEPS); i++) {
            unsigned char c = (unsigned char)s.ptr[i];
            if (c == 0 || c >= 0x80) {
                kl_buf_printf(&out, "\\%03o", c);
            } else {
                kl_buf_puts(&out, c == '\\' ? "\\" : "");
                kl_buf_putc(&out, (char)c);
            }
        }
    } else {
        return bad_encoding(&args[1], err);
    }
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

enum kl_rc kl_func__decode(KL_FUNC_ARGS) {
    struct kl_buf out = kl_func__buf(ev);
    bool hex = named(&args[1], "hex"), base64 = named(&args[1], "base64"), ok;
    if (!hex && !base64 && !named(&args[1], "escape")) {
        return bad_encoding(&args[1], err);
    }
    ok = hex || base64 ? put_decoded(&out, kl_val_slice(&args[0]), hex) : put_unescaped(&out, kl_val_slice(&args[0]));
    if (!ok) {
        kl_buf_deinit(&out);
        if (hex) {
            return kl_fail(err, KL_E_TYPE, "invalid hexadecimal data");
        }
        if (base64) {
            return kl_fail(err, KL_E_TYPE, "invalid base64 end sequence");
        }
        return kl_fail_state(
            err, KL_E_TYPE, KL_STATE_INVALID_TEXT_REPRESENTATION, "invalid input syntax for type bytes");
    }
    return kl_func__return_buf(ev, &out, KL_T_BYTES, ret, err);
}

static enum kl_rc require_utf8(const struct kl_val *name, struct kl_err *err) {
    if (named(name, "utf8") || named(name, "utf-8")) {
        return KL_OK;
    }
    return kl_fail(err, KL_E_EXEC, "the encoding \"%.*s\" is not available", (int)KL_MIN(name->len, 64u), name->s);
}

enum kl_rc kl_func__convert_from(KL_FUNC_ARGS) {
    struct kl_slice s = kl_val_slice(&args[0]);
    KL_TRY(require_utf8(&args[1], err));
    if (!kl_utf8_valid(s) || (s.len && memchr(s.ptr, '\0', s.len))) {
        return kl_fail_state(
            err, KL_E_TYPE, KL_STATE_CHARACTER_NOT_IN_REPERTOIRE, "invalid byte sequence for encoding \"UTF8\"");
    }
    *ret = kl_val_text(s);
    return KL_OK;
}

enum kl_rc kl_func__convert_to(KL_FUNC_ARGS) {
    KL_TRY(require_utf8(&args[1], err));
    *ret = kl_val_str(KL_T_BYTES, kl_val_slice(&args[0]));
    return KL_OK;
}

/* ---- single bytes and substrings ---- */

static enum kl_rc check_index(int64_t i, int64_t count, struct kl_err *err) {
    if (i < 0 || i >= count) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_ARRAY_SUBSCRIPT_ERROR, "index %lld out of valid range, 0..%lld",
            (long long)i, (long long)count - 1);
    }
    return KL_OK;
}

enum kl_rc kl_func__get_byte(KL_FUNC_ARGS) {
    KL_TRY(check_index(args[1].i, args[0].len, err));
    *ret = kl_val_int(KL_T_INT, (unsigned char)args[0].s[args[1].i]);
    return KL_OK;
}

enum kl_rc kl_func__set_byte(KL_FUNC_ARGS) {
    char *p;
    KL_TRY(check_index(args[1].i, args[0].len, err));
    KL_TRY(kl_expr__alloc_text(ev, args[0].len, &p, err));
    memcpy(p, args[0].s, args[0].len);
    p[args[1].i] = (char)args[2].i;
    *ret = kl_val_str(KL_T_BYTES, kl_slice(p, args[0].len));
    return KL_OK;
}

enum kl_rc kl_func__get_bit(KL_FUNC_ARGS) {
    KL_TRY(check_index(args[1].i, (int64_t)args[0].len * 8, err));
    unsigned char byte = (unsigned char)args[0].s[args[1].i / 8];
    *ret = kl_val_int(KL_T_INT, (byte >> args[1].i % 8) & 1);
    return KL_OK;
}

enum kl_rc kl_func__set_bit(KL_FUNC_ARGS) {
    char *p;
    const int64_t at = args[1].i, bit = args[2].i;
    KL_TRY(check_index(at, (int64_t)args[0].len * 8, err));
    if (bit != 0 && bit != 1) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "new bit must be 0 or 1");
    }
    KL_TRY(kl_expr__alloc_text(ev, args[0].len, &p, err));
    memcpy(p, args[0].s, args[0].len);
    p[at / 8] = (char)((p[at / 8] & ~(1 << at % 8)) | bit << at % 8);
    *ret = kl_val_str(KL_T_BYTES, kl_slice(p, args[0].len));
    return KL_OK;
}

enum kl_rc kl_func__bit_count(KL_FUNC_ARGS) {
    int64_t count = 0;
    for (size_t i = 0; i < args[0].len; i++) {
        count += __builtin_popcount((unsigned char)args[0].s[i]);
    }
    *ret = kl_val_int(KL_T_BIGINT, count);
    return KL_OK;
}

/* Returns the `size` lowest bytes of an integer in network byte order. */
static enum kl_rc send_integer(struct kl_eval *ev, int64_t value, size_t size, struct kl_val *ret, struct kl_err *err) {
    char *p;
    KL_TRY(kl_expr__alloc_text(ev, size, &p, err));
    for (size_t i = 0; i < size; i++) {
        p[size - 1 - i] = (char)((uint64_t)value >> 8 * i);
    }
    *ret = kl_val_str(KL_T_BYTES, kl_slice(p, size));
    return KL_OK;
}

enum kl_rc kl_func__int2send(KL_FUNC_ARGS) { return send_integer(ev, args[0].i, 2, ret, err); }
enum kl_rc kl_func__int4send(KL_FUNC_ARGS) { return send_integer(ev, args[0].i, 4, ret, err); }
enum kl_rc kl_func__int8send(KL_FUNC_ARGS) { return send_integer(ev, args[0].i, 8, ret, err); }

enum kl_rc kl_func__uuid_send(KL_FUNC_ARGS) {
    *ret = kl_val_str(KL_T_BYTES, kl_val_slice(&args[0]));
    return KL_OK;
}

enum kl_rc kl_func__substr_bytes(KL_FUNC_ARGS) {
    struct kl_slice s = kl_val_slice(&args[0]);
    int64_t start = args[1].i, end = INT64_MAX, len = (int64_t)s.len;
    if (e->n_args > 2) {
        if (args[2].i < 0) {
            return kl_fail_state(err, KL_E_EXEC, KL_STATE_SUBSTRING_ERROR, "negative substring length not allowed");
        }
        if (__builtin_add_overflow(start, args[2].i, &end)) {
            end = INT64_MAX;
        }
    }
    start = KL_MIN(KL_MAX(start, (int64_t)1), len + 1);
    end = KL_MAX(KL_MIN(end, len + 1), start);
    *ret = kl_val_str(KL_T_BYTES, end > start ? kl_slice(s.ptr + start - 1, (size_t)(end - start)) : KL_S(""));
    return KL_OK;
}

enum kl_rc kl_func__position_bytes(KL_FUNC_ARGS) {
    struct kl_slice s = kl_val_slice(&args[0]), needle = kl_val_slice(&args[1]);
    if (needle.len == 0) {
        *ret = kl_val_int(KL_T_INT, 1);
        return KL_OK;
    }
    const char *at = s.len ? memmem(s.ptr, s.len, needle.ptr, needle.len) : NULL;
    *ret = kl_val_int(KL_T_INT, at ? at - s.ptr + 1 : 0);
    return KL_OK;
}
