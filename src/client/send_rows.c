/* Sends the rows of a COPY statement as a request body. The statement itself is passed in the query string. */
#include "client/internal.h"

#define MAX_PATH_BYTES ((size_t)12 << 10) /* a server may reject a longer request header */

struct rows_body {
    struct kl_client__body body;
    struct kl_slice rows;
};

static enum kl_rc send_rows(
    const struct kl_client__body *body, struct kl_conn *conn, int64_t deadline, struct kl_err *err) {
    return kl_conn__write(conn, KL_CONTAINER_OF(body, const struct rows_body, body)->rows, deadline, err);
}

static void put_path(const struct kl_copy_request *q, struct kl_buf *out) {
    kl_buf_puts(out, "/v1/api/copy?sql=");
    kl_percent_encode(out, q->sql, "");
    if (q->namespace_id != NULL) {
        kl_buf_puts(out, "&namespace_id=");
        kl_percent_encode(out, kl_slice_str(q->namespace_id), "");
    }
    if (q->percent >= 0) {
        kl_buf_printf(out, "&percent=%d", q->percent);
    }
    kl_buf_printf(out, "&rows_before=%llu%c", (unsigned long long)q->rows_before, '\0');
}

enum kl_rc kl_client_copy(
    struct kl_client *client, const struct kl_copy_request *request, struct kl_reply *ret, struct kl_err *err) {
    kl_auto_buf path;
    kl_buf_init(&path, MAX_PATH_BYTES);
    put_path(request, &path);
    if (path.failed) {
        return kl_fail(err, KL_E_TOO_LARGE, "the column list is too long for a COPY request");
    }

    struct rows_body b = {
        .body = {.type = "text/plain", .length = request->rows.len, .send = send_rows}, .rows = request->rows};
    struct kl_client_response response;
    client->key = request->key;
    enum kl_rc rc = kl_client__post_body(client, path.data, &b.body, &response, err);
    client->key = NULL;
    KL_TRY(rc);

    return kl_reply_parse(response.body, response.status, ret, err);
}
