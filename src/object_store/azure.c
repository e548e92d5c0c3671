/* The Azure Blob Storage backend, which uses block blobs. An object of up to part_bytes is uploaded in one request. A
 * larger one is uploaded as blocks, which a final request commits. Azure deletes uncommitted blocks after a week, and
 * verifies the MD5 of every request body. */
#include "crypto/hmac.h"
#include "object_store/internal.h"

#include <openssl/crypto.h>
#include <stdlib.h>
#include <time.h>

#define VERSION "2021-08-06"
#define BLOCKS_MAX 50000
#define COPY_POLLS_MAX 3600 /* one per second */

/* ---- authentication ---- */

static int by_name(const void *a, const void *b) {
    return strcmp(((const struct kl_curl_header *)a)->name, ((const struct kl_curl_header *)b)->name);
}

static const char *header(const struct kl_object_store__request *r, const char *name) {
    for (unsigned i = 0; i < r->n_headers; i++) {
        if (strcmp(r->headers[i].name, name) == 0) {
            return r->headers[i].value;
        }
    }
    return "";
}

/* Appends the string to sign for Shared Key authorization. Of the standard headers that have their own line in it, only
 * Content-Length, Content-MD5, If-Match and If-None-Match are ever sent. All other headers are x-ms headers. */
static void put_to_sign(const struct kl_object_store *b, const struct kl_object_store__request *r, struct kl_buf *out) {
    struct kl_curl_header sorted[KL_LEN(r->headers)];
    unsigned n = 0;
    kl_buf_printf(out, "%s\n\n\n", r->method);
    if (r->body.size > 0) {
        kl_buf_u64(out, r->body.size);
    }
    kl_buf_printf(
        out, "\n%s\n\n\n\n%s\n%s\n\n\n", header(r, "Content-MD5"), header(r, "If-Match"), header(r, "If-None-Match"));
    for (unsigned i = 0; i < r->n_headers; i++) {
        if (strncmp(r->headers[i].name, "x-ms-", 5) == 0) {
            sorted[n++] = r->headers[i];
        }
    }
    qsort(sorted, n, sizeof sorted[0], by_name);
    for (unsigned i = 0; i < n; i++) {
        kl_buf_printf(out, "%s:%s\n", sorted[i].name, sorted[i].value);
    }
    kl_buf_printf(out, "/%s%s", b->config.key_id, r->path);
    for (unsigned i = 0; i < r->n_query; i++) {
        kl_buf_printf(out, "\n%s:%s", r->query[i].name, r->query[i].value);
    }
}

enum kl_rc kl_object_store__azure_sign(struct kl_object_store *b, struct kl_object_store__request *r,
    const struct kl_deadline *until, struct kl_err *err) {
    char date[64];
    uint8_t sum[KL_HMAC_SHA256_BYTES];
    time_t now = (time_t)(kl_clock_wall_us() / 1000000);
    struct tm tm;
    gmtime_r(&now, &tm);
    strftime(date, sizeof date, "%a, %d %b %Y %H:%M:%S GMT", &tm);
    kl_object_store__header(r, "x-ms-version", VERSION);
    kl_object_store__header(r, "x-ms-date", "%s", date);
    if (b->config.token) {
        r->raw_query = b->config.token;
        return KL_OK;
    }
    struct kl_buf key = {0}, text = {0}, signature = {0};
    bool ok = kl_base64_decode(&key, kl_slice_str(b->config.key), false);
    put_to_sign(b, r, &text);
    ok = ok && !text.failed;
    kl_hmac_sha256(kl_buf_view(&key), kl_buf_view(&text), sum);
    kl_base64_encode(&signature, kl_slice(sum, sizeof sum), false);
    kl_object_store__header(r, "Authorization", "SharedKey %s:%.*s", b->config.key_id, KL_FMT(kl_buf_view(&signature)));
    OPENSSL_cleanse(key.data, key.len);
    kl_buf_deinit(&key);
    kl_buf_deinit(&text);
    kl_buf_deinit(&signature);
    return ok ? KL_OK : kl_fail(err, KL_E_INVALID_INPUT, "the account key is not valid base64");
}

/* ---- writing ---- */

static enum kl_rc send_body(struct kl_object_store *b, struct kl_object_store__request *r,
    const struct kl_deadline *until, struct kl_err *err) {
    struct kl_object_store__response a;
    kl_object_store__response_init(&a);
    enum kl_rc rc = kl_object_store__send_body(b, r, &a, until, err);
    kl_object_store__response_deinit(&a);
    return rc;
}

/* Formats a block id. Azure requires all block ids of a blob to have the same length. The random `upload` number keeps
 * the ids distinct from those of other uploads to the same path. */
static void block_id(uint64_t upload, unsigned number, char out[64]) {
    char raw[32];
    struct kl_buf text = kl_buf_on(out, 64);
    snprintf(raw, sizeof raw, "%016llx-%06u", (unsigned long long)upload, number);
    kl_base64_encode(&text, kl_slice_str(raw), false);
    out[text.len] = 0;
}

/* Uploads the source as uncommitted blocks, and appends the XML block list that commits them to `list`. */
static enum kl_rc put_blocks(struct kl_object_store *b, const char *path, struct kl_object_store__source s,
    struct kl_buf *list, const struct kl_deadline *until, struct kl_err *err) {
    uint64_t part = kl_object_store__part_bytes(b, s.size, BLOCKS_MAX), upload = kl_random_u64();
    unsigned number = 0;
    kl_buf_puts(list, "<?xml version=\"1.0\" encoding=\"utf-8\"?><BlockList>");
    for (uint64_t at = 0; at < s.size; at += part) {
        struct kl_object_store__request r;
        char id[64];
        block_id(upload, ++number, id);
        kl_object_store__begin(b, &r, "PUT", path);
        kl_object_store__query(&r, "comp", "block");
        kl_object_store__query(&r, "blockid", id);
        r.body = kl_object_store__part(s, at, KL_MIN(part, s.size - at));
        KL_TRY(send_body(b, &r, until, err));
        kl_buf_printf(list, "<Latest>%s</Latest>", id);
    }
    kl_buf_puts(list, "</BlockList>");
    return list->failed ? kl_fail_memory(err) : KL_OK;
}

/* Uploads an object in one request or, if it exceeds part_bytes, as blocks followed by a block list. */
static enum kl_rc azure_put(struct kl_object_store *b, const char *path, struct kl_object_store__source s,
    const struct kl_deadline *until, struct kl_err *err) {
    struct kl_object_store__request r;
    struct kl_buf list = {0};
    bool whole = s.size <= b->config.part_bytes;
    enum kl_rc rc = whole ? KL_OK : put_blocks(b, path, s, &list, until, err);
    if (rc == KL_OK) {
        kl_object_store__begin(b, &r, "PUT", path);
        if (whole) {
            kl_object_store__header(&r, "x-ms-blob-type", "BlockBlob");
            r.body = s;
        } else {
            kl_object_store__query(&r, "comp", "blocklist");
            r.body.memory = kl_buf_view(&list);
            r.body.size = list.len;
        }
        rc = send_body(b, &r, until, err);
    }
    kl_buf_deinit(&list);
    return rc;
}

/* Starts a copy and waits for it. Within one account, a copy has usually finished when the first response arrives. */
static enum kl_rc azure_copy(
    struct kl_object_store *b, const char *from, const char *to, const struct kl_deadline *until, struct kl_err *err) {
    struct kl_object_store__request source, r;
    kl_object_store__begin(b, &source, "GET", from);
    kl_object_store__begin(b, &r, "PUT", to);
    kl_object_store__header(&r, "x-ms-copy-source", "%s%s%s%s", b->origin, source.path, b->config.token ? "?" : "",
        b->config.token ? b->config.token : "");
    kl_arena_deinit(&source.arena);

    for (unsigned polls = 0;; polls++) {
        struct kl_object_store__response a;
        kl_object_store__response_init(&a);
        enum kl_rc rc = kl_object_store__send(b, &r, &a, until, err);
        bool is_done = strcmp(a.copy_status, "success") == 0, is_pending = strcmp(a.copy_status, "pending") == 0;
        kl_object_store__response_deinit(&a);
        if (rc != KL_OK || is_done) {
            return rc;
        }
        if (!is_pending || polls == COPY_POLLS_MAX) {
            return kl_fail(err, KL_E_IO, "the object store could not complete the copy");
        }
        nanosleep(&(struct timespec){.tv_sec = 1}, NULL);
        KL_TRY(kl_object_store__check_until(until, err));
        kl_object_store__begin(b, &r, "HEAD", to);
    }
}

const struct kl_object_store__ops kl_object_store__azure = {.put = azure_put,
    .copy = azure_copy,
    .get = kl_object_store__fetch,
    .size = kl_object_store__head,
    .list = kl_object_store__list_remote,
    .remove = kl_object_store__delete_remote,
    .remove_directories = kl_object_store__remove_directories,
    .sign = kl_object_store__azure_sign};
