/* A dump reads documents at its snapshot, and loads them through their streams. Each update becomes a line
 *
 *     \document <namespace>.<table>/<column>/<key>[?user_id=<user>] <update in Base64>
 *
 * after the INSERT of its row. The path is percent-encoded, so no stored text can end the line. A snapshot is written
 * like an update, because readers do not distinguish them. */
#include "cli/documents.h"

#include <stdlib.h>

#define STREAMS "/v1/streams/_documents/"
#define LENGTH_BYTES 4
#define PATH_BYTES (512 - strlen("_documents/")) /* the protocol's limit for the path after STREAMS */
#define CONTENT_BYTES ((size_t)1 << 30)
#define PIECE_BYTES ((size_t)4 << 20)
#define RATE_LIMIT_WAIT_MS 100
#define RATE_LIMIT_WAITS 300

/* Sends a POST request. Waits while the server reports a rate limit. */
static enum kl_rc request(
    struct kl_cli *cli, const char *url, struct kl_slice body, struct kl_client_response *ret, struct kl_err *err) {
    for (int i = 0;; i++) {
        KL_TRY(kl_client_post(cli->client, url, body, ret, err));
        if (ret->status != 429 || i == RATE_LIMIT_WAITS || !kl_cli__sleep(RATE_LIMIT_WAIT_MS)) {
            return KL_OK;
        }
    }
}

static enum kl_rc fail_request(const char *url, const struct kl_client_response *response, struct kl_err *err) {
    return kl_fail(
        err, KL_E_EXEC, "request for %s failed with status %d: %.*s", url, response->status, KL_FMT(response->body));
}

/* ---- dumping ---- */

/* Returns true if a request can address the percent-encoded path. An UPDATE can give a document's row any key. */
static bool is_addressable(const char *encoded) {
    size_t bytes = 0;
    for (const char *at = encoded; *at != '\0'; at += *at == '%' ? 3 : 1) {
        bool is_control = *at == '%' && (at[1] < '2' || strncmp(at, "%7F", 3) == 0);
        if (is_control || ++bytes > PATH_BYTES) {
            return false;
        }
    }

    /* HTTP clients and proxies remove dot segments. */
    kl_autofree char *key = kl_xprintf("%s/", strchr(strchr(encoded, '/') + 1, '/'));
    return strcmp(key, "//") != 0 && strstr(key, "/./") == NULL && strstr(key, "/../") == NULL;
}

void kl_dump__list_documents(
    struct kl_dump *d, const struct kl_dump_partition *part, const struct kl_copy_pages *p, const json_t *row) {
    /* A path requires a single-column primary key. The server lists the documents of other tables as omitted. */
    bool has_paths = p->keys.n == 1 && strcmp(p->keys.all[0].name, "_seq") != 0;
    for (size_t i = 0; has_paths && i < p->columns.n; i++) {
        if (p->columns.all[i].type.id != KL_T_DOCUMENT || json_is_null(json_array_get(row, i))) {
            continue;
        }
        struct kl_buf path = {0};
        kl_buf_printf(&path, "%s.%s/%s/", kl_dump__text(&d->steps, part->step, "namespace_id"),
            kl_dump__text(&d->steps, part->step, "name"), p->columns.all[i].name);
        kl_cli__cell_text(json_array_get(row, p->columns.n), p->keys.all[0].type, &path);
        kl_percent_encode(&d->documents, kl_buf_view(&path), "/");
        kl_buf_putc(&d->documents, '\0');
        kl_cli__cell_text(json_array_get(row, i), KL_TYPE(TEXT), &d->documents);
        kl_buf_putc(&d->documents, '\0');
        d->out.failed |= path.failed || d->documents.failed;
        kl_buf_deinit(&path);
    }
}

/* Returns a path with the parameter that selects a user's partition, unless `user` is NULL. The caller frees it. */
static char *with_user(const char *path, const char *user) {
    if (user == NULL) {
        return kl_xstrdup(path);
    }
    struct kl_buf encoded = {0};
    kl_percent_encode(&encoded, kl_slice_str(user), "");
    char *target = kl_xprintf("%s?user_id=%.*s", path, KL_FMT(kl_buf_view(&encoded)));
    kl_buf_deinit(&encoded);
    return target;
}

/* Reads a document into `content`, which stays empty if the row refers to no content. */
static enum kl_rc read_document(struct kl_dump *d, const struct kl_dump_partition *part, const char *id,
    struct kl_buf *content, struct kl_err *err) {
    for (size_t piece_bytes = PIECE_BYTES;;) {
        kl_auto_buf sql = {0};
        kl_buf_puts(&sql, "SELECT replace(encode(kalam_document_bytes(");
        kl_text_to_sql(kl_slice_str(kl_dump__text(&d->steps, part->step, "namespace_id")), &sql);
        kl_buf_puts(&sql, ", ");
        kl_text_to_sql(kl_slice_str(kl_dump__text(&d->steps, part->step, "name")), &sql);
        kl_buf_printf(&sql, ", %s, %zu, %zu), 'base64'), chr(10), '') AS piece", id, content->len, piece_bytes);

        __attribute__((cleanup(kl_reply_deinit))) struct kl_reply reply = {0};
        KL_TRY(kl_copy__query(d->cli, &d->snapshots[part->group], part->read_as, kl_buf_view(&sql), &reply, err));
        if (reply.sqlstate != NULL && strcmp(reply.sqlstate, "54000") == 0 && piece_bytes > 1) {
            piece_bytes /= 2; /* the response exceeds the server's limit */
            continue;
        }
        if (reply.failed) {
            return kl_fail(err, KL_E_EXEC, "cannot read document %s: %s", id, reply.message);
        }

        size_t before = content->len;
        const char *piece = json_string_value(kl_cli__cell(kl_dump__result(&reply), "piece"));
        if (piece == NULL || !kl_base64_decode(content, kl_slice_str(piece), false) || content->failed) {
            return kl_fail(err, KL_E_EXEC, "document %s is malformed or exceeds 1 GiB", id);
        }
        if (content->len - before < piece_bytes) {
            return KL_OK;
        }
        KL_TRY(kl_dump__flush(d, err));
    }
}

/* Writes a command for each update in `content`, where it follows its big-endian length. */
static enum kl_rc put_updates(struct kl_dump *d, const char *target, struct kl_slice content, struct kl_err *err) {
    while (content.len > 0) {
        size_t length = 0;
        for (size_t i = 0; i < LENGTH_BYTES && i < content.len; i++) {
            length = length << 8 | (uint8_t)content.ptr[i];
        }
        if (LENGTH_BYTES + length > content.len) {
            return kl_fail(err, KL_E_CORRUPT, "document %s ends with an incomplete update", target);
        }

        kl_buf_printf(&d->out, "\\document %s ", target);
        kl_base64_encode(&d->out, kl_slice(content.ptr + LENGTH_BYTES, length), false);
        kl_buf_putc(&d->out, '\n');
        KL_TRY(kl_dump__flush(d, err));
        content = kl_slice_from(content, LENGTH_BYTES + length);
    }
    return KL_OK;
}

enum kl_rc kl_dump__documents(struct kl_dump *d, const struct kl_dump_partition *part, struct kl_err *err) {
    KL_TRY(kl_dump__flush(d, err));
    for (size_t at = 0; at < d->documents.len;) {
        const char *path = d->documents.data + at, *id = strchr(path, '\0') + 1;
        at = (size_t)(strchr(id, '\0') + 1 - d->documents.data);

        kl_autofree char *target = with_user(path, part->write_as);
        if (!is_addressable(path)) { /* A user can cause this, so the dump continues. */
            fprintf(stderr, "Warning: the dump omits document %s, whose key is not valid in a path.\n", target);
            continue;
        }

        struct kl_buf content;
        kl_buf_init(&content, CONTENT_BYTES);
        enum kl_rc rc = read_document(d, part, id, &content, err);
        if (rc == KL_OK) {
            rc = put_updates(d, target, kl_buf_view(&content), err);
        }
        kl_buf_deinit(&content);
        KL_TRY(rc);
        KL_TRY(kl_dump__flush(d, err));
    }
    kl_buf_clear(&d->documents);
    return KL_OK;
}

/* ---- loading ---- */

/* Parses the arguments of \document, and sends the update. `update` is a scratch buffer. */
static enum kl_rc append_update(struct kl_cli *cli, struct kl_slice rest, struct kl_buf *update, struct kl_err *err) {
    size_t length = 0;
    while (length < rest.len && rest.ptr[length] > ' ') {
        length++;
    }
    if (!kl_base64_decode(update, kl_slice_trim(kl_slice_from(rest, length)), false) || update->len == 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "command \\document requires a path and an update in Base64");
    }
    if (cli->transaction != NULL) {
        return kl_fail(err, KL_E_UNSUPPORTED, "command \\document cannot run inside a transaction block");
    }

    kl_autofree char *url = kl_xprintf(STREAMS "%.*s", (int)length, rest.ptr);
    struct kl_client_response response;
    KL_TRY(request(cli, url, kl_buf_view(update), &response, err));
    return response.status == 204 ? KL_OK : fail_request(url, &response, err);
}

bool kl_cli__append_document(struct kl_cli *cli, struct kl_slice rest) {
    struct kl_buf update = {0};
    struct kl_err err = {0};
    enum kl_rc rc = append_update(cli, rest, &update, &err);
    if (rc != KL_OK) {
        kl_cli__report_error(cli, &err);
    }
    kl_buf_deinit(&update);
    return rc == KL_OK;
}
