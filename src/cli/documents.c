/* SQL cannot read or write the content of a document, so a dump uses the document's stream. Each update becomes a line
 *
 *     \document <namespace>.<table>/<column>/<key>[?user_id=<user>] <update in Base64>
 *
 * after the INSERT of its row. The path is percent-encoded, so no stored text can end the line. A snapshot is written
 * like an update, because readers do not distinguish them.
 *
 * A stream is not part of the dump's snapshot. If a row no longer has its document, the dump has a conflict. */
#include "cli/documents.h"

#include <stdlib.h>

#define STREAMS "/v1/streams/_documents/"
#define LENGTH_BYTES 4
#define VERSION_BITS 24 /* the low bits of a column's value, which the header Document-Id omits */
#define CONTENT_BYTES ((size_t)1 << 30)
#define PAGES_MAX 100000
#define RATE_LIMIT_WAIT_MS 100
#define RATE_LIMIT_WAITS 300

/* Sends a POST request, or a GET request if `body` is empty. Waits while the server reports a rate limit. */
static enum kl_rc request(
    struct kl_cli *cli, const char *url, struct kl_slice body, struct kl_client_response *ret, struct kl_err *err) {
    for (int i = 0;; i++) {
        KL_TRY(body.len > 0 ? kl_client_post(cli->client, url, body, ret, err)
                            : kl_client_get(cli->client, url, ret, err));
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

/* An entry of d->documents, from which the strings are borrowed. */
struct document {
    const char *path, *id, *query;
};

static bool bypasses_rules(const struct kl_dump *d, const struct kl_dump_partition *part) {
    return part->user != NULL && kl_dump__flag(&d->steps, part->step, "has_rules");
}

/* Appends the Document-Id for the value of a column, or nothing for NULL. */
static void put_id(const json_t *cell, struct kl_buf *out) {
    int64_t value;
    if (json_is_string(cell) && kl_parse_i64(kl_slice_str(json_string_value(cell)), &value)) {
        kl_buf_u64(out, (uint64_t)value >> VERSION_BITS);
    }
}

/* Appends a query for one column of the row with the given key. */
static void put_query(const struct kl_copy_pages *p, size_t column, struct kl_slice key, struct kl_buf *out) {
    kl_buf_puts(out, p->all_users ? "EXECUTE AS ALL USERS (SELECT " : "SELECT ");
    kl_name_to_sql(kl_slice_str(p->columns.all[column].name), out);
    kl_buf_printf(out, " AS document_id FROM %.*s WHERE ", KL_FMT(p->table));
    kl_name_to_sql(kl_slice_str(p->keys.all[0].name), out);
    kl_buf_puts(out, " = ");
    kl_text_to_sql(key, out);
    if (p->all_users) {
        kl_buf_printf(out, " AND %.*s)", KL_FMT(p->where));
    }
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
        size_t key_at = path.len;
        kl_cli__cell_text(json_array_get(row, p->columns.n), p->keys.all[0].type, &path);
        kl_percent_encode(&d->documents, kl_buf_view(&path), "/");
        kl_buf_putc(&d->documents, '\0');
        put_id(json_array_get(row, i), &d->documents);
        kl_buf_putc(&d->documents, '\0');
        if (!path.failed && memchr(path.data, '\0', path.len) == NULL) {
            put_query(p, i, kl_slice_from(kl_buf_view(&path), key_at), &d->documents);
        }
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

/* Fails with a conflict unless the row still has the document that it had in the snapshot. */
static enum kl_rc check_unchanged(
    struct kl_dump *d, const struct kl_dump_partition *part, const struct document *document, struct kl_err *err) {
    if (document->query[0] == '\0') {
        return KL_OK; /* a key with a NUL byte is never valid in a path */
    }
    __attribute__((cleanup(kl_reply_deinit))) struct kl_reply reply = {0};
    const char *owner = bypasses_rules(d, part) ? NULL : part->read_as;
    KL_TRY(kl_copy__query(d->cli, NULL, owner, kl_slice_str(document->query), &reply, err));

    kl_auto_buf id = {0};
    put_id(kl_cli__cell(kl_dump__result(&reply), "document_id"), &id);
    if (!reply.failed && kl_slice_eq_str(kl_buf_view(&id), document->id)) {
        return KL_OK;
    }
    d->snapshots[part->group].has_conflict = true;
    return kl_fail(err, KL_E_EXEC, "cannot read document %s: %s", document->path,
        reply.failed ? reply.message : "it was deleted or replaced during the dump");
}

/* Reads all pages of a document into `content`, which stays empty if the document is missing. */
static enum kl_rc read_document(struct kl_dump *d, const struct kl_dump_partition *part,
    const struct document *document, struct kl_buf *content, struct kl_err *err) {
    struct kl_cli *cli = d->cli;
    kl_autofree char *target = with_user(document->path, part->read_as);
    char position[128] = "offset=-1";
    for (int i = 0; i < PAGES_MAX; i++) {
        kl_autofree char *url = kl_xprintf(STREAMS "%s%c%s%s", target, strchr(target, '?') != NULL ? '&' : '?',
            position, bypasses_rules(d, part) ? "&bypass_rules=true" : "");
        struct kl_client_response page;
        KL_TRY(request(cli, url, KL_SLICE_NONE, &page, err));

        bool is_missing =
            page.status == 404 || page.status == 409 ||
            (page.status == 200 && !kl_slice_eq_str(kl_client_header(cli->client, "document-id"), document->id));
        if (is_missing) {
            KL_TRY(check_unchanged(d, part, document, err));
        }

        /* A user can cause these errors, for example with a key that is not a valid path, so the dump continues. */
        if (is_missing || page.status == 400 || page.status == 403 || page.status == 414) {
            fprintf(stderr, "Warning: the dump omits document %s, which cannot be read (status %d).\n", target,
                page.status);
            kl_buf_clear(content);
            return KL_OK;
        }
        if (page.status != 200) {
            return fail_request(url, &page, err);
        }

        /* After a concurrent snapshot, the page starts with the snapshot that replaces the earlier pages. */
        if (kl_slice_eq_str(kl_client_header(cli->client, "document-restarted"), "true")) {
            kl_buf_clear(content);
        }
        kl_buf_slice(content, page.body);
        if (content->failed) {
            break;
        }
        if (kl_client_header(cli->client, "stream-up-to-date").len > 0) {
            return KL_OK;
        }
        snprintf(position, sizeof(position), "offset=%.*s&epoch=%.*s",
            KL_FMT(kl_client_header(cli->client, "stream-next-offset")),
            KL_FMT(kl_client_header(cli->client, "document-epoch")));
    }
    return kl_fail(err, KL_E_TOO_LARGE, "document %s exceeds 1 GiB or %d pages", target, PAGES_MAX);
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
        struct document document = {.path = d->documents.data + at};
        document.id = strchr(document.path, '\0') + 1;
        document.query = strchr(document.id, '\0') + 1;
        at = (size_t)(strchr(document.query, '\0') + 1 - d->documents.data);

        kl_autofree char *target = with_user(document.path, part->write_as);
        struct kl_buf content;
        kl_buf_init(&content, CONTENT_BYTES);
        enum kl_rc rc = read_document(d, part, &document, &content, err);
        if (rc == KL_OK) {
            rc = put_updates(d, target, kl_buf_view(&content), err);
        }
        kl_buf_deinit(&content);
        KL_TRY(rc);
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
