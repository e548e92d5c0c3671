/* The backend for the S3 protocol. It also serves Google Cloud Storage, whose XML API differs only in authentication.
 *
 * An object of up to part_bytes is uploaded with one PUT. A larger one uses a multipart upload of at most 10,000 parts,
 * which creates the object atomically. A failed upload is aborted, because its invisible parts would still be billed.
 * Parts left by a crash must be removed by a lifecycle rule of the bucket. */
#include "object_store/internal.h"

#define PARTS_MAX 10000
#define ABORT_MS 10000

static enum kl_rc put_whole(struct kl_object_store *b, const char *path, struct kl_object_store__source s,
    const struct kl_deadline *until, struct kl_err *err) {
    struct kl_object_store__request r;
    struct kl_object_store__response a;
    kl_object_store__begin(b, &r, "PUT", path);
    r.body = s;
    kl_object_store__response_init(&a);
    enum kl_rc rc = kl_object_store__send_body(b, &r, &a, until, err);
    kl_object_store__response_deinit(&a);
    return rc;
}

/* ---- multipart uploads ---- */

struct upload {
    struct kl_object_store *blob;
    const char *path, *id;
    struct kl_object_store__source source;
    const struct kl_deadline *until;
    struct kl_buf parts; /* XML body of the request that completes the upload */
    struct kl_arena arena;
};

static enum kl_rc begin_upload(struct upload *u, struct kl_err *err) {
    struct kl_object_store__request r;
    struct kl_object_store__response a;
    size_t at = 0;
    kl_object_store__begin(u->blob, &r, "POST", u->path);
    kl_object_store__query(&r, "uploads", "");
    kl_object_store__response_init(&a);
    enum kl_rc rc = kl_object_store__send(u->blob, &r, &a, u->until, err);
    if (rc == KL_OK) {
        u->id = kl_object_store__xml_next(kl_buf_view(&a.text), &at, "UploadId", &u->arena);
        rc = u->id && u->id[0] ? KL_OK : kl_fail(err, KL_E_IO, "the object store did not return an upload id");
    }
    kl_object_store__response_deinit(&a);
    return rc;
}

/* Uploads one part and adds its number and ETag to u->parts. */
static enum kl_rc put_part(struct upload *u, unsigned number, uint64_t offset, uint64_t size, struct kl_err *err) {
    struct kl_object_store__request r;
    struct kl_object_store__response a;
    char text[16];
    snprintf(text, sizeof text, "%u", number);
    kl_object_store__begin(u->blob, &r, "PUT", u->path);
    kl_object_store__query(&r, "partNumber", text);
    kl_object_store__query(&r, "uploadId", u->id);
    r.body = kl_object_store__part(u->source, offset, size);
    kl_object_store__response_init(&a);
    enum kl_rc rc = kl_object_store__send_body(u->blob, &r, &a, u->until, err);
    if (rc == KL_OK && (!a.etag[0] || strpbrk(a.etag, "<&"))) {
        rc = kl_fail(err, KL_E_IO, "the object store did not return a valid ETag for a part");
    }
    kl_buf_printf(&u->parts, "<Part><PartNumber>%u</PartNumber><ETag>%s</ETag></Part>", number, a.etag);
    kl_object_store__response_deinit(&a);
    return rc;
}

/* Completes a multipart upload. If the response to a successful attempt is lost, the retry finds no such upload, so
 * that case counts as success if the object has the expected size. */
static enum kl_rc complete(struct upload *u, struct kl_err *err) {
    struct kl_object_store__request r;
    struct kl_object_store__response a;
    uint64_t size = 0;
    kl_object_store__begin(u->blob, &r, "POST", u->path);
    kl_object_store__query(&r, "uploadId", u->id);
    r.body = (struct kl_object_store__source){.memory = kl_buf_view(&u->parts), .fd = -1, .size = u->parts.len};
    kl_object_store__response_init(&a);
    enum kl_rc rc = kl_object_store__send(u->blob, &r, &a, u->until, err);
    if (rc == KL_E_NOT_FOUND) {
        struct kl_err other;
        bool done = kl_object_store__head(u->blob, u->path, &size, u->until, &other) == KL_OK;
        rc = done && size == u->source.size ? KL_OK : rc;
    }
    kl_object_store__response_deinit(&a);
    return rc;
}

/* Aborts a multipart upload. It uses its own deadline so that it also runs after a cancellation or timeout. Errors are
 * only logged. */
static void abort_upload(struct upload *u) {
    struct kl_object_store__request r;
    struct kl_object_store__response a;
    struct kl_err err;
    struct kl_deadline until = {.deadline_ns = kl_clock_mono_ns() + ABORT_MS * 1000000LL};
    kl_object_store__begin(u->blob, &r, "DELETE", u->path);
    kl_object_store__query(&r, "uploadId", u->id);
    kl_object_store__response_init(&a);
    if (kl_object_store__send(u->blob, &r, &a, &until, &err) != KL_OK) {
        kl_log_debug("blob", "cannot abort a multipart upload: %s", err.msg);
    }
    kl_object_store__response_deinit(&a);
}

static enum kl_rc put_parts(struct upload *u, struct kl_err *err) {
    uint64_t part = kl_object_store__part_bytes(u->blob, u->source.size, PARTS_MAX);
    unsigned number = 0;
    kl_buf_puts(&u->parts, "<CompleteMultipartUpload>");
    for (uint64_t at = 0; at < u->source.size; at += part) {
        KL_TRY(put_part(u, ++number, at, KL_MIN(part, u->source.size - at), err));
    }
    kl_buf_puts(&u->parts, "</CompleteMultipartUpload>");
    return u->parts.failed ? kl_fail_memory(err) : complete(u, err);
}

/* Uploads an object with one PUT or, if it exceeds part_bytes, as a multipart upload. */
static enum kl_rc s3_put(struct kl_object_store *b, const char *path, struct kl_object_store__source s,
    const struct kl_deadline *until, struct kl_err *err) {
    if (s.size <= b->config.part_bytes) {
        return put_whole(b, path, s, until, err);
    }
    struct upload u = {.blob = b, .path = path, .source = s, .until = until};
    kl_arena_init(&u.arena, 0);
    enum kl_rc rc = begin_upload(&u, err);
    if (rc == KL_OK) {
        rc = put_parts(&u, err);
        if (rc != KL_OK) {
            abort_upload(&u);
        }
    }
    kl_buf_deinit(&u.parts);
    kl_arena_deinit(&u.arena);
    return rc;
}

/* Copies an object with one request. */
static enum kl_rc s3_copy(
    struct kl_object_store *b, const char *from, const char *to, const struct kl_deadline *until, struct kl_err *err) {
    struct kl_object_store__request r;
    struct kl_object_store__response a;
    struct kl_buf key = {0};
    kl_percent_encode(&key, kl_slice_str(b->key_prefix), "/");
    kl_percent_encode(&key, kl_slice_str(from), "/");
    kl_object_store__begin(b, &r, "PUT", to);
    kl_object_store__header(&r, b->config.type == KL_OBJECT_STORE_GCS ? "x-goog-copy-source" : "x-amz-copy-source",
        "/%s/%.*s", b->bucket, KL_FMT(kl_buf_view(&key)));
    kl_buf_deinit(&key);

    kl_object_store__response_init(&a);
    enum kl_rc rc = kl_object_store__send(b, &r, &a, until, err);
    kl_object_store__response_deinit(&a);
    return rc;
}

const struct kl_object_store__ops kl_object_store__s3 = {.put = s3_put,
    .copy = s3_copy,
    .get = kl_object_store__fetch,
    .size = kl_object_store__head,
    .list = kl_object_store__list_remote,
    .remove = kl_object_store__delete_remote,
    .sign = kl_object_store__s3_sign};
const struct kl_object_store__ops kl_object_store__gcs = {.put = s3_put,
    .copy = s3_copy,
    .get = kl_object_store__fetch,
    .size = kl_object_store__head,
    .list = kl_object_store__list_remote,
    .remove = kl_object_store__delete_remote,
    .sign = kl_object_store__gcs_sign,
    .forget_token = kl_object_store__gcs_forget_token};
