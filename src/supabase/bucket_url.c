/* The URLs of /storage/v1: operations, names and signed tokens.
 *
 * A token is <expiry in Unix seconds>.<scope>.<base64url of the creator>.<signature>. The signature also covers the
 * bucket, the name and the creator's incarnation, which the URL does not reveal. A token only identifies its
 * creator, whose policies apply each time that it is used. */
#include "base/text.h"
#include "file_column/link.h"
#include "supabase/bucket.h"

#define BUCKET_NAME_MAX 100
#define OBJECT_NAME_MAX 900 /* both names must fit in one index entry */

/* ---- paths ---- */

/* The first match applies. In a pattern, ':' is a bucket, and '*' is the name of an object. No bucket may have
 * the name of a word that follows "object/", so txn/dml/bucket_names.c lists them. */
static const struct endpoint {
    const char *method, *pattern;
    enum kl_bucket_op op;
    enum kl_bucket_access access;
} endpoints[] = {
    {"GET", "bucket", KL_BUCKET_LIST, KL_BUCKET_BY_KEY},
    {"POST", "bucket", KL_BUCKET_CREATE, KL_BUCKET_BY_KEY},
    {"GET", "bucket/:", KL_BUCKET_GET, KL_BUCKET_BY_KEY},
    {"PUT", "bucket/:", KL_BUCKET_UPDATE, KL_BUCKET_BY_KEY},
    {"DELETE", "bucket/:", KL_BUCKET_DELETE, KL_BUCKET_BY_KEY},
    {"POST", "bucket/:/empty", KL_BUCKET_EMPTY, KL_BUCKET_BY_KEY},
    {"GET", "object/public/:/*", KL_BUCKET_DOWNLOAD, KL_BUCKET_PUBLIC},
    {"GET", "object/sign/:/*", KL_BUCKET_DOWNLOAD, KL_BUCKET_BY_TOKEN},
    {"GET", "object/authenticated/:/*", KL_BUCKET_DOWNLOAD, KL_BUCKET_BY_KEY},
    {"GET", "object/info/authenticated/:/*", KL_BUCKET_DESCRIBE_OBJECT, KL_BUCKET_BY_KEY},
    {"GET", "object/info/:/*", KL_BUCKET_DESCRIBE_OBJECT, KL_BUCKET_BY_KEY},
    {"GET", "object/:/*", KL_BUCKET_DOWNLOAD, KL_BUCKET_BY_KEY},
    {"POST", "object/list/:", KL_BUCKET_LIST_OBJECTS, KL_BUCKET_BY_KEY},
    {"POST", "object/sign/:", KL_BUCKET_SIGN_DOWNLOADS, KL_BUCKET_BY_KEY},
    {"POST", "object/sign/:/*", KL_BUCKET_SIGN_DOWNLOAD, KL_BUCKET_BY_KEY},
    {"POST", "object/upload/sign/:/*", KL_BUCKET_SIGN_UPLOAD, KL_BUCKET_BY_KEY},
    {"POST", "object/:/*", KL_BUCKET_UPLOAD, KL_BUCKET_BY_KEY},
    {"PUT", "object/upload/sign/:/*", KL_BUCKET_UPLOAD, KL_BUCKET_BY_TOKEN},
    {"PUT", "object/:/*", KL_BUCKET_UPLOAD, KL_BUCKET_BY_KEY},
    {"DELETE", "object/:", KL_BUCKET_REMOVE_OBJECTS, KL_BUCKET_BY_KEY},
    {"DELETE", "object/:/*", KL_BUCKET_REMOVE_OBJECT, KL_BUCKET_BY_KEY},
};

static const struct {
    const char *pattern, *feature;
} omitted[] = {{"render/*", "transforming images"}, {"upload/*", "resuming uploads"}, {"object/move", "moving objects"},
    {"object/copy", "copying objects"}, {"object/list-v2/:", "listing with a cursor"}, {"s3", "the S3 protocol"},
    {"s3/*", "the S3 protocol"}, {"cdn/*", "purging a CDN"}, {"vector/*", "the API for vector buckets"},
    {"iceberg/*", "the API for analytics buckets"}};

/* Returns true if the path matches the pattern, and sets the request's bucket and name. */
static bool match_path(struct kl_bucket_request *q, const char *pattern, struct kl_slice path) {
    q->bucket = q->name = KL_S("");
    for (; *pattern != '\0' && path.len > 0; pattern++) {
        size_t n = *pattern == path.ptr[0];
        if (*pattern == '*') {
            q->name = path;
            n = path.len;
        } else if (*pattern == ':') {
            const char *slash = memchr(path.ptr, '/', path.len);
            n = slash != NULL ? (size_t)(slash - path.ptr) : path.len;
            q->bucket = kl_slice_head(path, n);
        }
        if (n == 0) {
            return false;
        }
        path = kl_slice_from(path, n);
    }
    return *pattern == '\0' && (path.len == 0 || kl_slice_eq_str(path, "/"));
}

/* Percent-decodes *text into the arena. A plus sign becomes `plus`, because it is a space only in a query. */
static enum kl_rc decode(struct kl_arena *arena, char plus, struct kl_slice *text, struct kl_err *err) {
    kl_auto_buf decoded = {0};
    bool is_valid = true;
    for (size_t i = 0; is_valid && i < text->len; i++) {
        if (text->ptr[i] == '%') {
            is_valid = text->len - i >= 3 && kl_hex_decode(&decoded, kl_slice(text->ptr + i + 1, 2));
            i += 2;
        } else {
            kl_buf_putc(&decoded, text->ptr[i] == '+' ? plus : text->ptr[i]);
        }
    }

    *text = decoded.len > 0 ? kl_arena_dup(arena, kl_buf_view(&decoded)) : KL_S("");
    KL_TRY_ALLOC(text->ptr != NULL && !decoded.failed, err);
    if (!is_valid || !kl_utf8_valid(*text) || memchr(text->ptr, '\0', text->len) != NULL) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the URL is not valid percent-encoded UTF-8");
    }
    return KL_OK;
}

enum kl_rc kl_bucket__check_name(struct kl_slice name, bool is_bucket, struct kl_err *err) {
    int max = is_bucket ? BUCKET_NAME_MAX : OBJECT_NAME_MAX;
    const char *reserved = is_bucket ? "%?#\\/" : "%?#\\";
    bool is_valid = name.len > 0 && name.len <= (size_t)max;
    for (size_t i = 0; is_valid && i < name.len; i++) {
        is_valid = (uint8_t)name.ptr[i] >= ' ' && strchr(reserved, name.ptr[i]) == NULL;
    }
    for (struct kl_slice rest = name; is_valid && rest.len > 0;) {
        const struct kl_slice segment = kl_rest_take_part(&rest, '/');
        is_valid = !kl_slice_eq_str(segment, ".") && !kl_slice_eq_str(segment, "..");
    }
    if (!is_valid) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "the name of %s must have 1 to %d bytes, without dot segments, control characters or any of %s",
            is_bucket ? "a bucket" : "an object", max, reserved);
    }
    return KL_OK;
}

enum kl_rc kl_bucket_parse_path(
    struct kl_bucket_request *q, struct kl_slice method, struct kl_slice path, struct kl_err *err) {
    KL_TRY(decode(q->arena, '+', &path, err));
    for (size_t i = 0; i < KL_LEN(omitted); i++) {
        if (match_path(q, omitted[i].pattern, path)) {
            return kl_fail(err, KL_E_UNSUPPORTED, "%s is not supported", omitted[i].feature);
        }
    }

    method = kl_slice_eq_str(method, "HEAD") ? KL_S("GET") : method;
    for (const struct endpoint *e = endpoints; e < endpoints + KL_LEN(endpoints); e++) {
        if (kl_slice_eq_str(method, e->method) && match_path(q, e->pattern, path)) {
            q->op = e->op;
            q->access = e->access;
            q->is_upsert |= kl_slice_eq_str(method, "PUT");
            bool creates = e->op == KL_BUCKET_UPLOAD || e->op == KL_BUCKET_SIGN_UPLOAD;
            return creates ? kl_bucket__check_name(q->name, false, err) : KL_OK;
        }
    }
    return kl_fail(err, KL_E_UNSUPPORTED, "the storage API has no operation with this method and path");
}

enum kl_rc kl_bucket_query_param(
    const struct kl_bucket_request *q, const char *name, struct kl_slice *ret, struct kl_err *err) {
    for (struct kl_slice rest = q->query; rest.len > 0;) {
        *ret = kl_rest_take_part(&rest, '&');
        if (kl_slice_eq_str(kl_rest_take_part(ret, '='), name)) {
            return decode(q->arena, ' ', ret, err);
        }
    }
    *ret = KL_SLICE_NONE;
    return KL_OK;
}

/* ---- signed URLs ---- */

/* The negated scope is signed in place of a file id, so that a token is never a valid link of FILE_URL. */
enum scope { DOWNLOAD = 1, INSERT, UPSERT };

static void put_subject(const struct kl_bucket_request *q, struct kl_slice name, struct kl_buf *out) {
    kl_buf_lstr(out, q->user);
    kl_buf_le64(out, (uint64_t)q->incarnation);
    kl_buf_lstr(out, q->bucket);
    kl_buf_lstr(out, name);
}

void kl_bucket__put_signed_url(const struct kl_bucket_request *q, struct kl_slice name, struct kl_buf *out) {
    int scope = DOWNLOAD;
    if (q->op == KL_BUCKET_SIGN_UPLOAD) {
        scope = q->is_upsert ? UPSERT : INSERT;
    }
    kl_auto_buf subject = {0};
    put_subject(q, name, &subject);

    kl_auto_buf url = {0}; /* clients percent-encode it */
    kl_buf_printf(&url, "/object/%ssign/%.*s/%.*s?token=%lld.%d.", scope == DOWNLOAD ? "" : "upload/",
        KL_FMT(q->bucket), KL_FMT(name), (long long)q->expires_s, scope);
    kl_base64_encode(&url, q->user, true);
    kl_buf_putc(&url, '.');
    kl_file_column_put_signature(kl_buf_view(&subject), -scope, q->expires_s, &url);
    kl_json_str(out, kl_buf_view(&url));
    out->failed |= subject.failed || url.failed;
}

static enum kl_rc fail_token(struct kl_err *err) {
    return kl_fail(err, KL_E_PERMISSION_DENIED, "the signed URL is invalid or has expired");
}

enum kl_rc kl_bucket_parse_token(struct kl_bucket_request *q, struct kl_bucket_token *ret, struct kl_err *err) {
    struct kl_slice text;
    KL_TRY(kl_bucket_query_param(q, "token", &text, err));
    kl_auto_buf user = {0};
    bool is_valid = text.len > 0 && kl_parse_i64(kl_rest_take_part(&text, '.'), &ret->expires_s) &&
                    kl_parse_i64(kl_rest_take_part(&text, '.'), &ret->scope) &&
                    kl_base64_decode(&user, kl_rest_take_part(&text, '.'), true);
    if (!is_valid || user.len == 0 || user.len > KL_USER_ID_MAX) {
        return fail_token(err);
    }
    ret->signature = text;
    q->user = kl_arena_dup(q->arena, kl_buf_view(&user));
    return q->user.ptr != NULL ? KL_OK : kl_fail_memory(err);
}

enum kl_rc kl_bucket_check_token(struct kl_bucket_request *q, const struct kl_bucket_token *t, struct kl_err *err) {
    bool has_scope = q->op == KL_BUCKET_DOWNLOAD ? t->scope == DOWNLOAD : t->scope == INSERT || t->scope == UPSERT;
    kl_auto_buf subject = {0};
    put_subject(q, q->name, &subject);
    if (!has_scope || subject.failed ||
        !kl_file_column_check_link(kl_buf_view(&subject), -t->scope, t->expires_s, t->signature)) {
        return fail_token(err);
    }
    q->is_upsert = t->scope == UPSERT;
    return KL_OK;
}
