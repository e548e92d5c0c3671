/* Sends a statement with files as multipart/form-data. The files are streamed from disk. */
#include "client/internal.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define CHUNK_BYTES ((size_t)256 << 10)

struct upload {
    struct kl_client__body body;
    const struct kl_client_file *files;
    size_t n;
    int *fds;
    uint64_t *sizes;
    struct kl_buf *heads; /* boundary and part headers that precede each file */
    struct kl_buf texts, end;
    char boundary[40];
};

/* ---- form fields and part headers ---- */

/* Appends a field or file name, escaped as browsers do: only double quotes and line breaks are percent-encoded. */
static void put_name(struct kl_buf *out, const char *name) {
    for (; *name != '\0'; name++) {
        if (*name == '"') {
            kl_buf_puts(out, "%22");
        } else if (*name == '\r') {
            kl_buf_puts(out, "%0D");
        } else if (*name == '\n') {
            kl_buf_puts(out, "%0A");
        } else {
            kl_buf_putc(out, *name);
        }
    }
}

static void put_text(struct upload *u, const char *name, struct kl_slice text) {
    kl_buf_printf(&u->texts, "--%s\r\nContent-Disposition: form-data; name=\"%s\"\r\n\r\n", u->boundary, name);
    kl_buf_slice(&u->texts, text);
    kl_buf_puts(&u->texts, "\r\n");
}

static void put_head(struct upload *u, size_t i) {
    const struct kl_client_file *f = &u->files[i];
    const char *slash = strrchr(f->path, '/');
    struct kl_buf *out = &u->heads[i];
    kl_buf_printf(out, "%s--%s\r\nContent-Disposition: form-data; name=\"file:", i > 0 ? "\r\n" : "", u->boundary);
    put_name(out, f->key);
    kl_buf_puts(out, "\"; filename=\"");
    put_name(out, slash != NULL ? slash + 1 : f->path);
    kl_buf_puts(out, "\"\r\n");
    if (f->type != NULL) {
        kl_buf_printf(out, "Content-Type: %s\r\n", f->type);
    }
    kl_buf_puts(out, "\r\n");
}

/* ---- files ---- */

static enum kl_rc open_file(struct upload *u, size_t i, struct kl_err *err) {
    const char *path = u->files[i].path;
    struct stat st;
    u->fds[i] = open(path, O_RDONLY | O_CLOEXEC);
    if (u->fds[i] < 0 || fstat(u->fds[i], &st) != 0) {
        return kl_fail(err, KL_E_NOT_FOUND, "%s: %s", path, strerror(errno));
    }
    if (!S_ISREG(st.st_mode)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "\"%s\" is not a regular file", path);
    }
    u->sizes[i] = (uint64_t)st.st_size;
    put_head(u, i);
    u->body.length += u->heads[i].len + u->sizes[i];
    return KL_OK;
}

/* Sends the part headers and contents of one file. Sends exactly the size that was counted in Content-Length, and fails
 * if the file has shrunk. */
static enum kl_rc send_file(
    const struct upload *u, size_t i, struct kl_conn *conn, int64_t deadline, struct kl_err *err) {
    kl_autofree char *chunk = kl_xmalloc(CHUNK_BYTES);
    KL_TRY(kl_conn__write(conn, kl_buf_view(&u->heads[i]), deadline, err));
    for (uint64_t at = 0; at < u->sizes[i];) {
        ssize_t n = pread(u->fds[i], chunk, (size_t)KL_MIN(u->sizes[i] - at, (uint64_t)CHUNK_BYTES), (off_t)at);
        if (n <= 0) {
            return kl_fail(
                err, KL_E_CORRUPT, "could not read \"%s\", or it was truncated during the upload", u->files[i].path);
        }
        KL_TRY(kl_conn__write(conn, kl_slice(chunk, (size_t)n), deadline, err));
        at += (uint64_t)n;
    }
    return KL_OK;
}

static enum kl_rc send_body(
    const struct kl_client__body *body, struct kl_conn *conn, int64_t deadline, struct kl_err *err) {
    const struct upload *u = KL_CONTAINER_OF(body, const struct upload, body);
    KL_TRY(kl_conn__write(conn, kl_buf_view(&u->texts), deadline, err));
    for (size_t i = 0; i < u->n; i++) {
        KL_TRY(send_file(u, i, conn, deadline, err));
    }
    return kl_conn__write(conn, kl_buf_view(&u->end), deadline, err);
}

/* ---- the request ---- */

/* Builds the form fields, opens all files, and computes the content type and length of the body. */
static enum kl_rc prepare_upload(struct upload *u, const struct kl_query *q, struct kl_err *err) {
    snprintf(u->boundary, sizeof(u->boundary), "kalam-%016llx%016llx", (unsigned long long)kl_random_u64(),
        (unsigned long long)kl_random_u64());
    snprintf(u->body.type, sizeof(u->body.type), "multipart/form-data; boundary=%s", u->boundary);
    u->body.send = send_body;
    put_text(u, "sql", q->sql);
    if (q->namespace_id != NULL) {
        put_text(u, "namespace_id", kl_slice_str(q->namespace_id));
    }
    kl_buf_printf(&u->end, "\r\n--%s--\r\n", u->boundary);
    u->body.length = u->texts.len + u->end.len;
    for (size_t i = 0; i < u->n; i++) {
        KL_TRY(open_file(u, i, err));
    }
    return u->texts.failed ? kl_fail(err, KL_E_TOO_LARGE, "the statement is larger than 64 MiB") : KL_OK;
}

enum kl_rc kl_client_query_files(struct kl_client *client, const struct kl_query *query,
    const struct kl_client_file *files, size_t n, struct kl_reply *ret, struct kl_err *err) {
    struct upload u = {.files = files,
        .n = n,
        .fds = kl_xmalloc((n + 1) * sizeof(int)),
        .sizes = kl_xcalloc(n + 1, sizeof(uint64_t)),
        .heads = kl_xcalloc(n + 1, sizeof(struct kl_buf))};
    struct kl_client_response response;
    memset(u.fds, 0xff, n * sizeof(int));

    enum kl_rc rc = prepare_upload(&u, query, err);
    if (rc == KL_OK) {
        rc = kl_client__post_body(client, "/v1/api/sql", &u.body, &response, err);
    }

    for (size_t i = 0; i < n; i++) {
        kl_buf_deinit(&u.heads[i]);
        if (u.fds[i] >= 0) {
            close(u.fds[i]);
        }
    }
    kl_buf_deinit(&u.texts);
    kl_buf_deinit(&u.end);
    free(u.fds);
    free(u.sizes);
    free(u.heads);
    KL_TRY(rc);

    return kl_reply_parse(response.body, response.status, ret, err);
}
