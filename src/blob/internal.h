/* What the files of this folder share.
 *
 *   blob.c      the calls of blob.h: checks, then the operations of the store's kind
 *   fs.c        a folder                     s3.c      S3's protocol, which Google Cloud Storage speaks too
 *   azure.c     Azure Blob                   sign_*.c  who asks: signatures, tokens
 *   send.c      one request until it is answered: signing, retries, errors
 *   http.c      one attempt
 *   data.c      what is sent and received, digests, XML */
#ifndef KL_BLOB_INTERNAL_H
#define KL_BLOB_INTERNAL_H

#include "blob/blob.h"
#include "web/web.h"
#include <pthread.h>
#include <stdio.h>
#include <sys/types.h>

/* ---- what is sent: memory, or a part of a file; read at positions, so that it can be sent again ---- */
struct kl_blob__source {
    struct kl_slice memory;
    int fd; /* -1: memory */
    uint64_t offset, size;
    const char *move; /* the whole file under its name, which is no longer needed; else NULL */
};
struct kl_blob__source kl_blob__part(struct kl_blob__source s, uint64_t offset, uint64_t size);
/* Reads at most n bytes at `at`; 0 past the end, -1 with errno. */
ssize_t kl_blob__pread(const struct kl_blob__source *s, void *to, size_t n, uint64_t at);
enum kl_blob__digest { KL_BLOB__MD5, KL_BLOB__SHA256 };
/* Hexadecimal (SHA-256) or base64 (MD5), as the protocols want them. */
enum kl_rc kl_blob__digest(
    const struct kl_blob__source *s, enum kl_blob__digest kind, char out[80], struct kl_err *err);

/* ---- where an object's bytes go: a buffer or a file ---- */
struct kl_blob__sink {
    struct kl_buf *buf; /* NULL: the file */
    int fd;
    size_t start; /* of buf, when the request began */
    uint64_t bytes;
};
void kl_blob__rewind(struct kl_blob__sink *s); /* forgets what came */
enum kl_rc kl_blob__take(struct kl_blob__sink *s, struct kl_slice bytes, struct kl_err *err);

/* ---- requests ---- */
#define KL_BLOB__TEMP ".kl-temp"     /* folder of files under way; no path may have it */
#define KL_BLOB__MARK ".kl-storage-" /* and a folder's mark: a file in the base; no path may begin with it */
#define KL_BLOB__PAIRS_MAX 16
struct kl_blob__request {
    const char *method;
    const char *url;  /* NULL: origin and path of the store. Otherwise it goes there, unsigned */
    const char *path; /* percent-encoded */
    struct kl_web_header query[KL_BLOB__PAIRS_MAX]; /* in order of names */
    struct kl_web_header headers[KL_BLOB__PAIRS_MAX * 2];
    unsigned n_query, n_headers;
    const char *raw_query; /* encoded already, behind the others; NULL: none */
    struct kl_blob__source body;
    struct kl_blob__sink *sink; /* NULL: the answer's text */
    struct kl_arena arena;      /* everything above */
};
struct kl_blob__answer {
    int status;
    uint64_t bytes;                /* Content-Length; UINT64_MAX: not said */
    uint64_t range_from, range_to; /* Content-Range, the last byte included; from > to: not said */
    int64_t retry_after_ms;
    char etag[200];
    char code[80]; /* Azure says it in a header too */
    struct kl_buf text;
};
/* object: a path, or NULL for the bucket itself. */
void kl_blob__begin(struct kl_blob *b, struct kl_blob__request *r, const char *method, const char *object);
void kl_blob__query(struct kl_blob__request *r, const char *name, const char *value);
void kl_blob__header(struct kl_blob__request *r, const char *name, const char *fmt, ...) KL_PRINTF(3, 4);
void kl_blob__answer_init(struct kl_blob__answer *a);
/* Until an answer of 2xx, with retries. Ends the request: its memory is freed. The answer is the caller's to free, also
 * after an error. */
enum kl_rc kl_blob__send(struct kl_blob *b, struct kl_blob__request *r, struct kl_blob__answer *a,
    const struct kl_until *until, struct kl_err *err);
void kl_blob__answer_deinit(struct kl_blob__answer *a);
/* One attempt. KL_OK: any status. KL_E_AGAIN: no answer, which may be tried again; err says why. */
enum kl_rc kl_blob__exchange(struct kl_blob *b, struct kl_blob__request *r, struct kl_blob__answer *a,
    const struct kl_until *until, struct kl_err *err);
static inline enum kl_rc kl_blob__check_until(const struct kl_until *until, struct kl_err *err) {
    enum kl_rc rc = kl_until_over(until);
    return rc == KL_OK ? rc : kl_fail(err, rc, rc == KL_E_CANCELLED ? "cancelled" : "the time for it is over");
}

/* ---- stores ---- */
struct kl_blob__ops {
    enum kl_rc (*put)(struct kl_blob *b, const char *path, struct kl_blob__source s, const struct kl_until *until,
        struct kl_err *err);
    enum kl_rc (*get)(struct kl_blob *b, const char *path, const struct kl_blob_range *range, struct kl_blob__sink *to,
        const struct kl_until *until, struct kl_err *err);
    enum kl_rc (*size)(
        struct kl_blob *b, const char *path, uint64_t *ret, const struct kl_until *until, struct kl_err *err);
    enum kl_rc (*list)(struct kl_blob *b, const char *prefix, const struct kl_blob_visitor *v,
        const struct kl_until *until, struct kl_err *err);
    enum kl_rc (*remove)(struct kl_blob *b, const char *path, const struct kl_until *until, struct kl_err *err);
    /* NULL: its objects are no files of this machine. */
    enum kl_rc (*open)(struct kl_blob *b, const char *path, int *ret_fd, struct kl_err *err);
    /* Removes what interrupted writes left; NULL: nothing stays. */
    enum kl_rc (*sweep)(struct kl_blob *b, const struct kl_until *until, struct kl_err *err);
    /* Adds the headers, or raw_query, that say who asks; called for each attempt. */
    enum kl_rc (*sign)(struct kl_blob *b, struct kl_blob__request *r, const struct kl_until *until, struct kl_err *err);
    /* The store refused a signature: the next one is made with a new token. NULL: there is none. */
    void (*forget_token)(struct kl_blob *b);
};
struct kl_blob {
    const struct kl_blob__ops *ops;
    struct kl_blob_config c; /* its texts are in arena; never changes */
    struct kl_arena arena;
    const char *bucket, *folder; /* folder: "" or with a '/' at its end */
    atomic_bool swept;           /* a folder: what a crash left was looked for */
    bool here;                   /* on this machine: no proxy */
    const char *origin, *host;   /* "https://host:port", "host:port" */
    const char *root;            /* percent-encoded path of the bucket, with a '/' at its end unless empty */
    struct kl_web *web;
    pthread_mutex_t lock;
    char *access_token; /* guarded by lock; gcs */
    int64_t access_until_ns;
};
extern const struct kl_blob__ops kl_blob__fs, kl_blob__s3, kl_blob__gcs, kl_blob__azure;

/* Prefixes what went wrong with the store and what was asked of it. Returns rc. */
enum kl_rc kl_blob__say(
    const struct kl_blob *b, const char *doing, const char *object, enum kl_rc rc, struct kl_err *err);
enum kl_rc kl_blob__open_remote(struct kl_blob *b, struct kl_err *err);
enum kl_rc kl_blob__gcs_sign(
    struct kl_blob *b, struct kl_blob__request *r, const struct kl_until *until, struct kl_err *err);
void kl_blob__gcs_forget_token(struct kl_blob *b);
enum kl_rc kl_blob__s3_sign(
    struct kl_blob *b, struct kl_blob__request *r, const struct kl_until *until, struct kl_err *err);
/* With the time given, for tests against published examples. */
enum kl_rc kl_blob__s3_sign_at(struct kl_blob *b, struct kl_blob__request *r, int64_t now_s, struct kl_err *err);
enum kl_rc kl_blob__azure_sign(
    struct kl_blob *b, struct kl_blob__request *r, const struct kl_until *until, struct kl_err *err);
/* GET of an object with the header that names the range. Checks that what came is what was asked for. */
enum kl_rc kl_blob__fetch(struct kl_blob *b, const char *path, const struct kl_blob_range *range,
    struct kl_blob__sink *to, const struct kl_until *until, struct kl_err *err);
enum kl_rc kl_blob__head(
    struct kl_blob *b, const char *path, uint64_t *ret, const struct kl_until *until, struct kl_err *err);
enum kl_rc kl_blob__erase(struct kl_blob *b, const char *path, const struct kl_until *until, struct kl_err *err);
enum kl_rc kl_blob__pages(struct kl_blob *b, const char *prefix, const struct kl_blob_visitor *v,
    const struct kl_until *until, struct kl_err *err);
/* How large the parts of an upload are when the store takes at most `max` of them. */
uint64_t kl_blob__part_bytes(const struct kl_blob *b, uint64_t size, uint64_t max);

/* ---- text ---- */
/* The text of the next <name> element from *at on, entities decoded, into `arena`; NULL: none. *at moves behind it. */
const char *kl_blob__xml_next(struct kl_slice doc, size_t *at, const char *name, struct kl_arena *arena);
/* The raw inside of the next <name> element. */
bool kl_blob__xml_element(struct kl_slice doc, size_t *at, const char *name, struct kl_slice *ret);

#endif
