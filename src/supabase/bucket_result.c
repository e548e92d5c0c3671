/* The responses and errors of /storage/v1. Applications compare some of their messages, which therefore have
 * Supabase's wording. The sink runs on whichever thread produces the rows. */
#include "base/steps_scope.h"
#include "supabase/bucket.h"
#include "supabase/rest_query.h"

#define NO_BUCKET "Bucket not found"
#define NO_OBJECT "Object not found"

/* ---- rows ---- */

static struct kl_bucket_result *owner(struct kl_sink *s) { return KL_CONTAINER_OF(s, struct kl_bucket_result, sink); }

static enum kl_rc sink_begin(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    kl_buf_clear(owner(s)->out);
    return KL_OK;
}

static enum kl_rc sink_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct kl_buf *out = owner(s)->out;
    size_t at = out->len;
    kl_buf_puts(out, at > 0 ? "," : "");
    kl_val_put_json(KL_TIME_DEFAULTS, &vals[0], out);
    KL_TRY(kl_rest__check_size(out, err));
    return kl_steps_spend(out->len - at, err);
}

static void sink_end(struct kl_sink *s, uint64_t row_count) { owner(s)->n_rows = row_count; }

static void sink_message(struct kl_sink *s, uint64_t row_count, struct kl_slice message) { sink_end(s, row_count); }

void kl_bucket_result_init(struct kl_bucket_result *result, struct kl_buf *out) {
    *result = (struct kl_bucket_result){.sink = {sink_begin, sink_row, sink_end, sink_message}, .out = out};
    kl_buf_clear(out);
}

/* ---- responses ---- */

/* Appends an entry for each name. `rows` has a boolean for each, which is true if the caller can read the object. */
static void put_signed_urls(const struct kl_bucket_request *q, struct kl_slice rows, struct kl_buf *out) {
    kl_buf_putc(out, '[');
    for (size_t i = 0; i < q->n_names; i++) {
        kl_buf_puts(out, i > 0 ? ",{\"path\":" : "{\"path\":");
        kl_json_str(out, q->names[i]);
        if (kl_slice_eq_str(kl_rest_take_part(&rows, ','), "true")) {
            kl_buf_puts(out, ",\"error\":null,\"signedURL\":");
            kl_bucket__put_signed_url(q, q->names[i], out);
        } else {
            kl_buf_puts(out, ",\"error\":\"" NO_OBJECT "\",\"signedURL\":null");
        }
        kl_buf_putc(out, '}');
    }
    kl_buf_putc(out, ']');
}

static void put_uploaded(const struct kl_bucket_request *q, struct kl_slice rows, struct kl_buf *out) {
    kl_autofree char *key = kl_xprintf("%.*s/%.*s", KL_FMT(q->bucket), KL_FMT(q->name));
    kl_buf_puts(out, "{\"Key\":");
    kl_json_str(out, kl_slice_str(key));
    if (q->is_upsert) {
        kl_buf_printf(out, ",\"Id\":%.*s}", KL_FMT(rows));
    } else {
        kl_buf_printf(out, ",\"Id\":\"%s\"}", q->id);
    }
}

/* Appends the body of a successful operation. */
static void put_body(const struct kl_bucket_request *q, struct kl_slice rows, struct kl_buf *out) {
    switch (q->op) {
    case KL_BUCKET_LIST:
    case KL_BUCKET_LIST_OBJECTS:
    case KL_BUCKET_REMOVE_OBJECTS:
        kl_buf_printf(out, "[%.*s]", KL_FMT(rows));
        break;
    case KL_BUCKET_GET:
    case KL_BUCKET_DOWNLOAD:
    case KL_BUCKET_DESCRIBE_OBJECT:
        kl_buf_slice(out, rows);
        break;
    case KL_BUCKET_CREATE:
        kl_buf_puts(out, "{\"name\":");
        kl_json_str(out, q->name);
        kl_buf_putc(out, '}');
        break;
    case KL_BUCKET_UPDATE:
    case KL_BUCKET_EMPTY:
        kl_buf_printf(out, "{\"message\":\"Successfully %s\"}", q->op == KL_BUCKET_EMPTY ? "emptied" : "updated");
        break;
    case KL_BUCKET_DELETE:
    case KL_BUCKET_REMOVE_OBJECT:
        kl_buf_puts(out, "{\"message\":\"Successfully deleted\"}");
        break;
    case KL_BUCKET_UPLOAD:
        put_uploaded(q, rows, out);
        break;
    case KL_BUCKET_SIGN_DOWNLOAD:
    case KL_BUCKET_SIGN_UPLOAD:
        kl_buf_puts(out, q->op == KL_BUCKET_SIGN_UPLOAD ? "{\"url\":" : "{\"signedURL\":");
        kl_bucket__put_signed_url(q, q->name, out);
        kl_buf_putc(out, '}');
        break;
    case KL_BUCKET_SIGN_DOWNLOADS:
        put_signed_urls(q, rows, out);
        break;
    }
}

/* Returns the error of an operation whose statement has found or written no row, if it needs one. */
static enum kl_rc check_empty_result(enum kl_bucket_op op, struct kl_err *err) {
    switch (op) {
    case KL_BUCKET_GET:
    case KL_BUCKET_UPDATE:
    case KL_BUCKET_DELETE:
        return kl_bucket_fail_missing(true, err);
    case KL_BUCKET_DOWNLOAD:
    case KL_BUCKET_DESCRIBE_OBJECT:
    case KL_BUCKET_REMOVE_OBJECT:
    case KL_BUCKET_SIGN_DOWNLOAD:
        return kl_bucket_fail_missing(false, err);
    case KL_BUCKET_CREATE:
    case KL_BUCKET_UPLOAD:
        return kl_fail(err, KL_E_PERMISSION_DENIED, "a trigger skipped the new row");
    default:
        return KL_OK;
    }
}

enum kl_rc kl_bucket_finish(const struct kl_bucket_request *q, struct kl_bucket_result *result, struct kl_err *err) {
    if (result->n_rows == 0) {
        KL_TRY(check_empty_result(q->op, err));
    }
    struct kl_buf *out = result->out;
    const struct kl_slice rows = out->len > 0 ? kl_arena_dup(q->arena, kl_buf_view(out)) : KL_S("");
    KL_TRY_ALLOC(rows.ptr != NULL, err);
    kl_buf_clear(out);
    put_body(q, rows, out);
    return kl_rest__check_size(out, err);
}

/* ---- errors ---- */

enum kl_rc kl_bucket_fail_missing(bool is_bucket, struct kl_err *err) {
    kl_fail(err, KL_E_FILE_NOT_FOUND, "%s", is_bucket ? NO_BUCKET : NO_OBJECT);
    kl_err_set_mark(err, is_bucket ? KL_MARK_NO_BUCKET : KL_MARK_NONE);
    return KL_E_FILE_NOT_FOUND;
}

int kl_bucket_put_error(const struct kl_err *err, int status, bool names_object, struct kl_buf *out) {
    const char *state = kl_err_sqlstate(err, err->rc);
    struct kl_slice message = kl_err_primary_message(err);
    const char *code = status >= 500 ? "InternalError" : "InvalidRequest", *name = code;
    int status_code = status;
    if (err->rc == KL_E_FILE_NOT_FOUND) {
        code = err->mark == KL_MARK_NO_BUCKET ? "NoSuchBucket" : "NoSuchKey";
        name = err->mark == KL_MARK_NO_BUCKET ? NO_BUCKET : "not_found";
    } else if (status == 401 || strcmp(state, "42501") == 0) {
        status_code = 403;
        code = status == 401 ? "InvalidJWT" : "AccessDenied";
        name = "Unauthorized";
    } else if (strcmp(state, "23505") == 0) {
        status_code = 409;
        code = names_object ? "KeyAlreadyExists" : "BucketAlreadyExists";
        name = "Duplicate";
        message = KL_S("The resource already exists");
    } else if (strcmp(state, "23503") == 0) {
        status_code = 409;
        code = names_object ? "ResourceReferenced" : "ResourceNotEmpty";
    } else if (status == 413 || err->rc == KL_E_FILE_TOO_LARGE || err->rc == KL_E_FILE_QUOTA) {
        status_code = 413;
        code = "EntityTooLarge";
        name = "Payload too large";
    } else if (err->rc == KL_E_INVALID_MIME_TYPE) {
        status_code = 415;
        code = "InvalidMimeType";
        name = "invalid_mime_type";
    } else if (status == 429) {
        code = "SlowDown";
    }

    kl_buf_printf(out, "{\"statusCode\":\"%d\",\"code\":\"%s\",\"error\":\"%s\",\"message\":", status_code, code, name);
    kl_json_str(out, message);
    if (err->hint[0] != '\0') {
        kl_buf_puts(out, ",\"hint\":");
        kl_json_str(out, kl_slice_str(err->hint));
    }
    kl_buf_putc(out, '}');

    /* Proxies and other nodes retry by these statuses. */
    return status == 401 || status == 429 || status >= 500 ? status : 400;
}
