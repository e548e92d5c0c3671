/* File downloads. GET /v1/files/{namespace}/{table}/{folder}/{stored name or id} returns a file that a row references.
 * GET /v1/files/signed/{stored name}?user=&expires=&signature= returns a file through a link created by FILE_URL, and
 * needs no login.
 *
 * Users supply the content, so browsers must not execute it in this server's origin. The content type is derived from
 * the content, MIME sniffing is disabled, and types that could be executed are served only as attachments. */
#include "net/core/routing.h"
#include "net/routes/files.h"
#include "net/routes/routes.h"
#include "request/user_statements.h"

#include <stdio.h>

struct file {
    struct kl_net__download download;
    struct kl_net__file_response response;
    struct kl_open_file open;
    struct kl_slice if_none_match; /* value of the If-None-Match header */
    struct kl_slice if_range;
    char tag[2 * KL_FILE_COLUMN_SHA_BYTES + 3];
};

static struct file *file_of(struct kl_net__download *d) { return KL_CONTAINER_OF(d, struct file, download); }

/* ---- the content ---- */

static void format_etag(struct file *f) {
    struct kl_buf tag = kl_buf_on(f->tag, sizeof f->tag);
    kl_buf_putc(&tag, '"');
    kl_hex_encode(&tag, kl_slice(f->open.about.sha256, KL_FILE_COLUMN_SHA_BYTES));
    kl_buf_putc(&tag, '"');
    f->tag[tag.len] = '\0';
}

static bool matches_etag(const struct file *f) {
    return kl_slice_eq_str(kl_slice_trim(f->if_none_match), "*") ||
           (f->if_none_match.len && memmem(f->if_none_match.ptr, f->if_none_match.len, f->tag, strlen(f->tag)));
}

static enum kl_rc open_file(struct kl_net__download *d, struct kl_err *err) {
    struct file *f = file_of(d);
    struct kl_engine *e = d->request->loop->net->options.engine;
    KL_TRY(kl_engine_file_open(e, &f->response.address, &d->request->arena, &f->open, err));
    format_etag(f);
    if (matches_etag(f)) {
        kl_engine_file_close(e, &f->open);
        return KL_E_UNCHANGED;
    }
    if (f->if_range.len && !kl_slice_eq_str(f->if_range, f->tag)) {
        d->range = KL_SLICE_NONE;
    }
    d->size = f->open.about.size;
    return KL_OK;
}

static enum kl_rc read_file(
    struct kl_net__download *d, uint64_t offset, size_t length, struct kl_buf *out, struct kl_err *err) {
    const struct kl_deadline until = {.cancelled = &d->request->exec.cancelled};
    return kl_engine_file_read(&file_of(d)->open, offset, length, out, &until, err);
}

static void close_file(struct kl_net__download *d) {
    kl_engine_file_close(d->request->loop->net->options.engine, &file_of(d)->open);
}

/* ---- headers ---- */

static void add_tag(struct file *f) {
    kl_net__add_header(f->download.request, "etag", kl_slice_str(f->tag));
    const struct kl_slice caching = f->response.cache_control;
    kl_net__add_header(f->download.request, "cache-control", caching.len > 0 ? caching : KL_S("private, no-cache"));
}

/* Adds the disposition, security and caching headers of the file, and returns its content type. */
static const char *describe_file(struct kl_net__download *d) {
    struct file *f = file_of(d);
    struct kl_buf text = {0};
    bool show;
    struct kl_slice type = kl_arena_dup(&d->request->arena, kl_file_column_served_type(f->open.about.mime, &show));
    show &= f->response.attachment.ptr == NULL;
    /* The original name goes in filename*, which browsers prefer (RFC 6266), and the plain ASCII stored name goes in
     * filename. */
    kl_buf_puts(&text, show ? "inline; filename=\"" : "attachment; filename=\"");
    kl_file_column_put_stored_name(&f->open.about, &text);
    kl_buf_puts(&text, "\"; filename*=UTF-8''");
    kl_percent_encode(&text, f->response.attachment.len > 0 ? f->response.attachment : f->open.about.name, "");
    kl_net__add_header(d->request, "content-disposition", kl_buf_view(&text));
    kl_buf_deinit(&text);
    kl_net__add_header(d->request, "x-content-type-options", KL_S("nosniff"));
    kl_net__add_header(d->request, "cross-origin-resource-policy", KL_S("cross-origin"));
    if (!show) {
        kl_net__add_header(
            d->request, "content-security-policy", KL_S("default-src 'none'; style-src 'unsafe-inline'; sandbox"));
    }
    add_tag(f);
    return type.ptr ? type.ptr : "application/octet-stream";
}

/* ---- failures ---- */

static void not_found(struct kl_net__request *r, const char *message, const char *code) {
    kl_buf_clear(&r->out);
    kl_msg_put_error_response(
        &r->out, &(struct kl_msg_error_response){.error = kl_slice_str(message), .code = kl_slice_str(code)});
    kl_net__respond_json(r, 404);
}

static void fail_file(struct kl_net__download *d, enum kl_rc rc, const struct kl_err *err) {
    if (rc == KL_E_UNCHANGED) {
        add_tag(file_of(d));
        kl_net__respond(d->request, 304, NULL);
    } else if ((rc == KL_E_NOT_FOUND || rc == KL_E_FILE_NOT_FOUND) && file_of(d)->response.on_missing != NULL) {
        file_of(d)->response.on_missing(d->request);
    } else if (rc == KL_E_NOT_FOUND) {
        not_found(d->request, err->msg, NULL);
    } else if (rc == KL_E_FILE_NOT_FOUND) {
        not_found(d->request, err->msg, "FILE_NOT_FOUND");
    } else {
        kl_net__respond_failure(d->request, rc, err);
    }
}

/* ---- routing and authorization ---- */

static struct kl_slice path_after(const struct kl_net__request *r, const char *word) {
    const char *found = memmem(r->path.ptr, r->path.len, word, strlen(word));
    return found ? kl_slice_from(r->path, (size_t)(found - r->path.ptr) + strlen(word)) : KL_SLICE_NONE;
}

static bool read_link(struct kl_net__request *r, struct kl_file_address *a) {
    struct kl_slice name = path_after(r, "/files/signed/"), user = kl_query_get(r->query, "user"),
                    signature = kl_query_get(r->query, "signature");
    return kl_net__path_part(r, &name, &a->name) && !name.ptr && kl_net__path_part(r, &user, &a->user) &&
           kl_net__path_part(r, &signature, &a->signature) &&
           kl_parse_i64(kl_query_get(r->query, "expires"), &a->expires_s);
}

static bool read_address(struct kl_net__request *r, struct kl_file_address *a) {
    struct kl_slice rest = path_after(r, "/files/");
    struct kl_slice user = kl_query_get(r->query, "user_id");
    a->session = &r->session;
    return kl_net__path_part(r, &rest, &a->ns) && kl_net__path_part(r, &rest, &a->table) &&
           kl_net__path_part(r, &rest, &a->sub) && kl_net__path_part(r, &rest, &a->name) && !rest.ptr &&
           (!user.len || kl_net__path_part(r, &user, &a->user));
}

void kl_net__send_file(struct kl_net__request *r, const struct kl_net__file_response *response) {
    static const struct kl_net__source source = {open_file, read_file, close_file, describe_file, fail_file};
    struct file *f = KL_ARENA_NEW(&r->arena, struct file);
    struct kl_err err = {0};
    kl_net__clear_exec(r);
    if (!f) {
        kl_net__respond_failure(r, kl_fail_memory(&err), &err);
    } else if (kl_net__check_serving(r)) {
        f->response = *response;
        f->response.address.lacks_global_data = !kl__owns_global_data(kl_net__engine(r)) && r->missing_group >= 0;
        f->if_none_match = kl_net__header(r, "if-none-match");
        f->if_range = kl_net__header(r, "if-range");
        kl_net__download(r, &f->download, &source);
    }
}

/* Parses the file's address from the URL with `read`, and starts the download. */
static void open_address(
    struct kl_net__request *r, bool (*read)(struct kl_net__request *r, struct kl_file_address *a)) {
    struct kl_net__file_response response = {0};
    struct kl_err err = {0};
    enum kl_rc rc = read(r, &response.address) ? KL_OK : kl_fail(&err, KL_E_INVALID_INPUT, "Invalid file path");
    if (rc == KL_OK && response.address.session != NULL) {
        rc = kl_net__check_exposed(r, response.address.ns, &err);
        response.address.hides_tables = kl_user_statements_restrict(kl_net__engine(r), response.address.session);
    } else if (rc == KL_OK) { /* a forged link must not use the allowance of the user that it names */
        rc = kl_file_address_check_link(&response.address, &(int64_t){0}, &err);
    }
    if (rc != KL_OK) {
        kl_net__respond_failure(r, rc, &err);
    } else if (response.address.session != NULL || kl_net__admit_link(r, response.address.user)) {
        kl_net__send_file(r, &response);
    }
}

static void start(struct kl_net__request *r) { open_address(r, read_address); }

void kl_net__file(struct kl_net__request *r) {
    if (kl_query_get(r->query, "signature").len) {
        kl_net__set_anonymous(r);
        open_address(r, read_link);
    } else {
        kl_net__authenticate_link(r, start);
    }
}
