/* Object storage for archived rows, backups and exports. Objects are written once, read in whole or in part, listed and
 * deleted. The semantics are the same for a local directory, S3 and compatible services, Google Cloud Storage, and
 * Azure Blob Storage.
 *
 * Every call blocks, so use it only on pool threads, never on an event loop or a writer thread. Many threads may use
 * one store concurrently.
 *
 * A path is relative and has at most KL_OBJECT_STORE_PATH_MAX bytes. It consists of valid UTF-8 components separated by
 * single slashes. A component cannot be "." or "..", or contain control characters or backslashes. If the object "a/b"
 * exists, "a" cannot be an object. A prefix is "" or ends in '/', so the prefix "ann/" never matches objects under
 * "anna/".
 *
 * Transient failures (no connection, a stalled or truncated response, 408, 429, 5xx) are retried with randomized
 * exponential backoff, and all others fail immediately. Error messages name the store and the operation, may include a
 * hint, and never contain a secret.
 *
 *   KL_E_NOT_FOUND          the object does not exist
 *   KL_E_TIMEOUT            the deadline has passed
 *   KL_E_CANCELLED          the caller's cancellation flag was set
 *   KL_E_INVALID_INPUT      the path, range or configuration is invalid
 *   KL_E_PERMISSION_DENIED  the store rejects the credentials
 *   KL_E_IO                 any other failure */
#ifndef KL_OBJECT_STORE_H
#define KL_OBJECT_STORE_H

#include "base/base.h"
#include <stdatomic.h>

#define KL_OBJECT_STORE_PATH_MAX 900

enum kl_object_store_type {
    KL_OBJECT_STORE_FILESYSTEM,
    KL_OBJECT_STORE_S3,
    KL_OBJECT_STORE_GCS,
    KL_OBJECT_STORE_AZURE
};

/* The configuration of a store. Strings that have a default may be NULL. kl_object_store_open copies all strings. */
struct kl_object_store_config {
    enum kl_object_store_type type;
    const char *name; /* the storage's id, used in error messages */
    const char *base; /* filesystem: absolute directory, created if missing; other types: "bucket" or "bucket/prefix" */
    const char *
        marker; /* filesystem: name of the required marker file (see kl_object_store_create_marker), or NULL for none */
    const char *endpoint; /* "https://host[:port][/path]", or NULL for the provider's default endpoint */
    const char *region;   /* s3: the region; NULL means us-east-1 */
    bool allow_http;      /* allow "http://" for hosts other than the local one */
    /* S3 only: put the bucket in the host name; this is the default if there is no endpoint and the bucket name has no
     * dots */
    bool virtual_host;
    const char *key_id;    /* s3: access key id; azure: account name; gcs: email address of the service account */
    const char *key;       /* s3: secret key; azure: account key in base64; gcs: private key in PEM format */
    const char *token;     /* s3: session token; azure: shared access signature, used instead of a key */
    const char *token_url; /* gcs: URL of the token endpoint, or NULL for Google's */
    /* The remaining fields are timeouts and limits, for which 0 selects the default. */
    int64_t connect_timeout_ms; /* timeout for establishing a connection; default 10,000 */
    /* a request that transfers no data for this many milliseconds is aborted and retried; default 60,000 */
    int64_t stall_timeout_ms;
    /* Larger objects are uploaded in parts of this size, or in larger parts if the store limits their number. The
     * default is 16 MiB. */
    uint64_t part_bytes;
    unsigned attempts; /* maximum number of attempts per request; default 5 */
};

/* An open store. Calls check their `until` argument (deadline and cancellation) several times a second; it may be
 * NULL. */
struct kl_object_store;
/* Validates the configuration and opens the store, creating the base directory of a filesystem store. It does not
 * access the network, and the HTTP library is loaded by the first request. The caller closes *ret with
 * kl_object_store_close. */
enum kl_rc kl_object_store_open(
    const struct kl_object_store_config *c, struct kl_object_store **ret, struct kl_err *err);
void kl_object_store_close(
    struct kl_object_store *b); /* Closes the store. No other call may be in progress. Accepts NULL. */
/* Creates a marker file in the base directory, which distinguishes it from the mount point of an unmounted disk. If the
 * configuration names a marker and the file is missing, all calls fail with KL_E_IO, except reads of existing objects.
 * The name has at most 64 characters that are valid in a file name. Does nothing for remote stores. */
enum kl_rc kl_object_store_create_marker(struct kl_object_store *b, const char *mark, struct kl_err *err);

/* Writes an object atomically, replacing any object at that path. On KL_OK, the object is durable. After an error, the
 * path never holds a partial object. */
enum kl_rc kl_object_store_put(struct kl_object_store *b, const char *path, struct kl_slice content,
    const struct kl_deadline *until, struct kl_err *err);
/* Works like kl_object_store_put with the contents of a local file, which must not change during the call. */
enum kl_rc kl_object_store_put_file(
    struct kl_object_store *b, const char *path, const char *file, const struct kl_deadline *until, struct kl_err *err);
/* Works like kl_object_store_put_file for a file that the caller will delete afterward. A filesystem store on the same
 * file system renames the file instead of copying it. */
enum kl_rc kl_object_store_move_file(
    struct kl_object_store *b, const char *path, const char *file, const struct kl_deadline *until, struct kl_err *err);

/* A byte range of an object. It must start within the object, and is truncated at the object's end. A NULL range means
 * the whole object. */
struct kl_object_store_range {
    uint64_t offset, length; /* a length of 0 means up to the end of the object */
};
/* Reads an object or a range of it and appends the bytes to `out`. Returns KL_E_TOO_LARGE if they exceed the limit of
 * `out`. After an error, `out` has its original contents. */
enum kl_rc kl_object_store_get(struct kl_object_store *b, const char *path, const struct kl_object_store_range *range,
    struct kl_buf *out, const struct kl_deadline *until, struct kl_err *err);
/* Downloads an object or a range of it to a new file with mode 0600, without syncing it. Returns KL_E_EXISTS if the
 * file exists. After any other error, the file is deleted. */
enum kl_rc kl_object_store_get_file(struct kl_object_store *b, const char *path,
    const struct kl_object_store_range *range, const char *file, const struct kl_deadline *until, struct kl_err *err);
/* Opens an object of a filesystem store for reading; the caller closes *ret_fd. Returns KL_E_DECLINED for a remote
 * store. */
enum kl_rc kl_object_store_open_file(struct kl_object_store *b, const char *path, int *ret_fd, struct kl_err *err);
/* Gets the size of an object in bytes. */
enum kl_rc kl_object_store_size(struct kl_object_store *b, const char *path, uint64_t *ret_bytes,
    const struct kl_deadline *until, struct kl_err *err);

struct kl_object_store_item {
    /* path relative to the store's base, as passed to kl_object_store_put; valid until the callback returns */
    const char *path;
    uint64_t bytes;
};
struct kl_object_store_visitor {
    /* Called for each object. Returning KL_E_END stops the listing without an error. */
    enum kl_rc (*each)(void *ctx, const struct kl_object_store_item *item, struct kl_err *err);
    void *ctx;
};
/* Calls the visitor for every object under the prefix, in unspecified order. Remote listings are fetched page by page.
 * The callback may use the store, and may delete the object that it is given. */
enum kl_rc kl_object_store_list(struct kl_object_store *b, const char *prefix, const struct kl_object_store_visitor *v,
    const struct kl_deadline *until, struct kl_err *err);

/* Deletes an object. Returns KL_OK even if the object does not exist. */
enum kl_rc kl_object_store_delete(
    struct kl_object_store *b, const char *path, const struct kl_deadline *until, struct kl_err *err);
/* Deletes all objects under a non-empty prefix and sets *ret_deleted, unless it is NULL, to their number. After an
 * error, some objects may remain, and the call can be repeated. */
enum kl_rc kl_object_store_delete_prefix(struct kl_object_store *b, const char *prefix, uint64_t *ret_deleted,
    const struct kl_deadline *until, struct kl_err *err);

/* ---- probing a store ---- */
struct kl_object_store_probe {
    bool readable, writable, listable, deletable;
    bool space_known; /* true if total_bytes and used_bytes are valid, which requires a filesystem store */
    uint64_t total_bytes, used_bytes;
    int64_t latency_ms;
    char error[760]; /* error message of the first step that failed, or empty */
};
/* Tests a store by writing, reading, listing and deleting a small object, and reports the outcome of each step in
 * *ret. */
void kl_object_store_run_probe(
    struct kl_object_store *b, const struct kl_deadline *until, struct kl_object_store_probe *ret);

/* ---- storage definitions (CREATE STORAGE); credentials and config are JSON objects or NULL ---- */
struct kl_object_store_definition {
    const char *id, *type, *base, *credentials, *config;
};
/* Returns the storage type for a URL that starts with s3://, gs:// or az://, or NULL. `url` may be NULL. */
const char *kl_object_store_type_of_url(const char *url);
/* Parses a storage definition into a configuration, whose strings point into `arena` or the definition. The limits are
 * left at 0. Returns KL_E_INVALID_INPUT if the definition is invalid. */
enum kl_rc kl_object_store_read_config(const struct kl_object_store_definition *t, struct kl_arena *arena,
    struct kl_object_store_config *ret, struct kl_err *err);

/* Encrypts credentials for storage, using AES-256-GCM with a key derived from `secret`. The result has the form
 * {"sealed":"…"}, is valid only for this storage id, and is allocated in `arena`. */
enum kl_rc kl_object_store_seal(struct kl_slice secret, const char *id, const char *credentials, struct kl_arena *arena,
    const char **ret, struct kl_err *err);
/* Decrypts credentials into `arena`. Returns KL_E_INVALID_CREDENTIALS if they were encrypted with a different
 * secret. */
enum kl_rc kl_object_store_unseal(struct kl_slice secret, const char *id, const char *sealed, struct kl_arena *arena,
    const char **ret, struct kl_err *err);

#endif
