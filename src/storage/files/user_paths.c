/* Implements user_paths.h. */
#include "storage/files/user_paths.h"
#include "crypto/hmac.h"

#include <stdio.h>

#define HASH_BYTES 8

bool kl__user_is_plain(struct kl_slice user) {
    for (size_t i = 0; i < user.len; i++) {
        unsigned char c = (unsigned char)user.ptr[i];
        if (c >= 0x80 || (c >= 'A' && c <= 'Z') || (i + 1 == user.len && (c == '.' || c == ' '))) {
            return false;
        }
    }
    return true;
}

/* Characters that are unsafe in a path component are percent-encoded, for example ".." as %2E%2E. */
void kl__user_path_put(struct kl_slice user, enum kl__spelling spelling, struct kl_buf *out) {
    bool dots = kl_slice_eq_str(user, ".") || kl_slice_eq_str(user, "..");
    for (size_t i = 0; i < user.len; i++) {
        unsigned char c = (unsigned char)user.ptr[i];
        if (c < 0x20 || c == 0x7f || c == '/' || c == '\\' || c == '%' || (c == '.' && dots)) {
            kl_buf_printf(out, "%%%02X", c);
        } else {
            kl_buf_putc(out, (char)c);
        }
    }
    if (spelling == KL__SPELLING_CURRENT && !kl__user_is_plain(user)) {
        uint8_t hash[KL_HMAC_SHA256_BYTES];
        kl_hmac_sha256(KL_S("path"), user, hash);
        kl_buf_puts(out, KL__USER_SUFFIX);
        kl_hex_encode(out, kl_slice(hash, HASH_BYTES));
    }
}

void kl__user_path_decode(const char *name, struct kl_buf *out) {
    for (const char *p = name; *p != '\0' && strncmp(p, KL__USER_SUFFIX, strlen(KL__USER_SUFFIX)) != 0; p++) {
        unsigned c = (unsigned char)*p;
        p += *p == '%' && sscanf(p + 1, "%2x", &c) == 1 && p[1] != '\0' && p[2] != '\0' ? 2 : 0;
        kl_buf_putc(out, (char)c);
    }
}

void kl__path_trim_dots(char *path) {
    char *to = path;
    for (const char *p = path; *p != '\0'; p++) {
        char after = p[strspn(p, ".")];
        if (*p != '.' || (after != '/' && after != '\0')) {
            *to++ = *p;
        }
    }
    *to = '\0';
}

enum kl_rc kl__template_expand(const char *template, const struct kl_table *t, const struct kl_scope *scope,
    enum kl__spelling spelling, struct kl_buf *out, struct kl_err *err) {
    const char *p = template;
    while (*p != '\0') {
        if (*p != '{') {
            kl_buf_putc(out, *p++);
            continue;
        }
        if (strncmp(p, "{namespace}", 11) == 0) {
            kl_buf_puts(out, t->ns);
        } else if (strncmp(p, "{tableName}", 11) == 0) {
            kl_name_to_path(t->name, out);
        } else if (strncmp(p, "{userId}", 8) == 0) {
            kl__user_path_put(scope->user, spelling, out);
        } else { /* {shard}, the only other placeholder that the catalog allows */
            kl_buf_printf(out, "%u", scope->shard);
        }
        p = strchr(p, '}') + 1;
    }
    if (out->len > 0 && out->data[out->len - 1] != '/') {
        kl_buf_putc(out, '/');
    }
    if (out->failed) {
        return kl_fail(
            err, KL_E_TOO_LARGE, "the path of an archived file of table \"%s\" is too long", t->qualified.ptr);
    }
    return KL_OK;
}
