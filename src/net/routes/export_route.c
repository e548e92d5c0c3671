/* GET /v1/exports/{user}/{export}: downloads the archive of a user's export. */
#include "crypto/file.h"
#include "modules/users/act_as.h"
#include "modules/users/export/access.h"
#include "net/core/routing.h"
#include "net/routes/routes.h"

#include <stdio.h>

struct export {
    struct kl_net__download download;
    struct kl_slice user, id;
    struct kl_session acting; /* a service account's session as the owner; zeroed for other callers */
    struct kl_crypto_reader *reader;
};

static void fail(struct kl_net__request *r, enum kl_rc rc, const char *message) {
    struct kl_err err = {0};
    kl_fail(&err, rc, "%s", message);
    kl_net__respond_failure(r, rc, &err);
}

static void not_found(struct kl_net__request *r) {
    kl_buf_clear(&r->out);
    kl_msg_put_error_response(
        &r->out, &(struct kl_msg_error_response){.error = KL_S("Export not found"), .code = KL_S("EXPORT_NOT_FOUND")});
    kl_net__respond_json(r, 404);
}

/* ---- the file ---- */

static struct export *export_of(struct kl_net__download *d) { return KL_CONTAINER_OF(d, struct export, download); }

/* Opens the export if the caller may read its contents, and sets d->size. Runs in the query pool. */
static enum kl_rc open_file(struct kl_net__download *d, struct kl_err *err) {
    struct export *x = export_of(d);
    struct kl_engine *e = kl_net__engine(d->request);
    KL_TRY(kl_engine_export_open(e, x->user, x->id, &x->reader, &d->size, err));

    const struct kl__export_download download = {.caller = &d->request->session,
        .acting = x->acting.user.len > 0 ? &x->acting : NULL,
        .user = x->user,
        .id = x->id,
        .reader = x->reader,
        .bytes = d->size};
    enum kl_rc rc = kl__export_admit(e, &download, err);
    if (rc != KL_OK) {
        kl_crypto_reader_free(x->reader);
    }
    return rc;
}

static enum kl_rc read_file(
    struct kl_net__download *d, uint64_t offset, size_t length, struct kl_buf *out, struct kl_err *err) {
    KL_TRY_ALLOC(kl_buf_reserve(out, length), err);
    KL_TRY(
        kl_crypto_read_at(export_of(d)->reader, (struct kl_crypto_range){offset, length}, out->data, &out->len, err));
    return out->len > 0 ? KL_OK : KL_E_IO;
}

static void close_file(struct kl_net__download *d) { kl_crypto_reader_free(export_of(d)->reader); }

static const char *describe_file(struct kl_net__download *d) {
    struct kl_slice id = export_of(d)->id;
    size_t stamp = KL_MIN(id.len, (size_t)15);
    char text[64];
    int n =
        snprintf(text, sizeof text, "attachment; filename=\"export-%.*s.zip\"", (int)stamp, id.ptr + id.len - stamp);
    kl_net__add_header(d->request, "content-disposition", kl_slice(text, (size_t)n));
    kl_net__add_header(d->request, "cache-control", KL_S("private"));
    return "application/zip";
}

static void fail_file(struct kl_net__download *d, enum kl_rc rc, const struct kl_err *err) {
    if (rc == KL_E_NOT_FOUND) {
        not_found(d->request);
    } else if (rc == KL_E_WRONG_GROUP || rc == KL_E_PERMISSION_DENIED) {
        kl_net__respond_failure(d->request, rc, err);
    } else if (rc == KL_E_CORRUPT) {
        struct kl_err named = *err;
        kl_err_prefix(&named, "%.*s", KL_FMT(export_of(d)->id));
        kl_net__respond_failure(d->request, rc, &named);
    } else {
        fail(d->request, rc, "could not read the export");
    }
}

/* ---- routing and authorization ---- */

/* Returns KL_OK if the caller is the user, an administrator, or a service account that may act for the user. */
static enum kl_rc authorize(struct kl_net__request *r, struct export *x, struct kl_err *err) {
    const struct kl_slice user = x->user;
    if (kl_role_is_admin(r->session.role) || kl_slice_eq(r->session.user, user)) {
        return KL_OK;
    }
    if (r->session.role != KL_ROLE_SERVICE) {
        return kl_fail(err, KL_E_PERMISSION_DENIED, "You can only download your own exports");
    }
    x->acting = r->session;
    return kl_user_id_check(user, NULL) == KL_OK ? kl_engine_act_as(kl_net__engine(r), &x->acting, user, &r->arena, err)
                                                 : KL_E_NOT_FOUND;
}

/* Parses the path, authorizes the caller, and starts the download. */
static void start(struct kl_net__request *r) {
    static const struct kl_net__source source = {open_file, read_file, close_file, describe_file, fail_file};
    struct kl_slice rest = kl_slice_from(r->path, strlen("/v1/exports/"));
    struct export *x = KL_ARENA_NEW(&r->arena, struct export);
    if (!x) {
        kl_net__respond_failure(r, kl_fail_memory(&r->exec.err), &r->exec.err);
        return;
    }
    if (!kl_net__path_part(r, &rest, &x->user) || !kl_net__path_part(r, &rest, &x->id) || rest.ptr) {
        not_found(r);
        return;
    }
    struct kl_err err = {0};
    enum kl_rc rc = authorize(r, x, &err);
    if (rc == KL_E_NOT_FOUND) {
        not_found(r);
    } else if (rc != KL_OK) {
        kl_net__respond_failure(r, rc, &err);
    } else if (kl_net__check_serving(r)) {
        kl_net__download(r, &x->download, &source);
    }
}

void kl_net__export(struct kl_net__request *r) { kl_net__authenticate_link(r, start); }
