/* Translates the requests of /storage/v1 to SQL on storage.buckets and storage.objects. The SQL is constant apart from
 * sort keys, and each row of a result is one JSON value. Any thread. */
#ifndef KL_SUPABASE_BUCKET_H
#define KL_SUPABASE_BUCKET_H

#include "base/json.h"
#include "file_column/file_column.h"
#include "supabase/rest.h"

#define KL_BUCKET_PREFIX "/storage/v1/"
#define KL_BUCKET_BODY_MAX ((size_t)2 << 20) /* for a JSON body */

enum kl_bucket_op {
    KL_BUCKET_LIST,
    KL_BUCKET_GET,
    KL_BUCKET_CREATE,
    KL_BUCKET_UPDATE,
    KL_BUCKET_EMPTY,
    KL_BUCKET_DELETE,
    KL_BUCKET_UPLOAD,
    KL_BUCKET_DOWNLOAD,
    KL_BUCKET_DESCRIBE_OBJECT,
    KL_BUCKET_LIST_OBJECTS,
    KL_BUCKET_REMOVE_OBJECT,
    KL_BUCKET_REMOVE_OBJECTS,
    KL_BUCKET_SIGN_DOWNLOAD,
    KL_BUCKET_SIGN_DOWNLOADS,
    KL_BUCKET_SIGN_UPLOAD, /* its statement tries the upload, and must be rolled back */
};
enum kl_bucket_access { KL_BUCKET_BY_KEY, KL_BUCKET_BY_TOKEN, KL_BUCKET_PUBLIC };

/* The properties of an upload, as the client has sent them. */
struct kl_bucket_upload {
    const struct kl_file_column_record *file;
    struct kl_slice type, cache_control, metadata;
};

/* All strings are borrowed from the HTTP request or allocated in the arena. */
struct kl_bucket_request {
    /* Set by the caller. */
    struct kl_arena *arena;
    struct kl_slice query, body;
    struct kl_slice user; /* the session's user */
    int64_t incarnation;  /* for signed URLs, distinguishes that user from earlier holders of its id */
    bool is_upsert;
    struct kl_slice limits; /* the row that kl_bucket_translate_lookup has found */
    struct kl_bucket_upload upload;

    /* Set by kl_bucket_parse_path. */
    enum kl_bucket_op op;
    enum kl_bucket_access access;
    struct kl_slice bucket, name;

    /* Set by the translation. */
    struct kl_slice sql;
    struct kl_val params[8];
    size_t n_params;
    struct kl_slice *names;
    size_t n_names;
    int64_t expires_s;
    char id[37]; /* of a new object */
};

/* ==== bucket_url.c ==== */
/* Finds the operation. `path` follows the prefix, and is percent-encoded. */
enum kl_rc kl_bucket_parse_path(
    struct kl_bucket_request *q, struct kl_slice method, struct kl_slice path, struct kl_err *err);
/* Decodes a query parameter. ret->ptr is NULL if it is absent. */
enum kl_rc kl_bucket_query_param(
    const struct kl_bucket_request *q, const char *name, struct kl_slice *ret, struct kl_err *err);
/* Rejects the name of a new bucket or object unless clients can put it in a URL. */
enum kl_rc kl_bucket__check_name(struct kl_slice name, bool is_bucket, struct kl_err *err);
/* Appends the signed URL of an object as a JSON string. */
void kl_bucket__put_signed_url(const struct kl_bucket_request *q, struct kl_slice name, struct kl_buf *out);
/* The token of a signed URL. The signature is in the request's arena. */
struct kl_bucket_token {
    int64_t expires_s, scope;
    struct kl_slice signature;
};
/* Parses the request's token, and sets q->user to the creator that it claims. Fails with KL_E_PERMISSION_DENIED. */
enum kl_rc kl_bucket_parse_token(struct kl_bucket_request *q, struct kl_bucket_token *ret, struct kl_err *err);
/* Verifies the token for q->user and q->incarnation, and sets q->is_upsert. Fails with KL_E_PERMISSION_DENIED. */
enum kl_rc kl_bucket_check_token(struct kl_bucket_request *q, const struct kl_bucket_token *t, struct kl_err *err);

/* ==== bucket_sql.c ==== */
/* Sets the query for the bucket's limits, which returns at most one row. */
void kl_bucket_translate_lookup(struct kl_bucket_request *q);
/* Sets the operation's statement. That of an upload contains FILE('file'). That of a download returns the members
 * `file` and `cache_control`. For KL_BUCKET_PUBLIC, the statement must bypass the policies. */
enum kl_rc kl_bucket_translate(struct kl_bucket_request *q, struct kl_err *err);

/* ==== bucket_result.c ==== */
struct kl_bucket_result {
    struct kl_sink sink;
    struct kl_buf *out; /* receives the rows, separated by commas */
    uint64_t n_rows;    /* returned or written */
};
/* Prepares the sink for a statement, and clears `out`. */
void kl_bucket_result_init(struct kl_bucket_result *result, struct kl_buf *out);
/* Replaces the rows in result->out with the body of the response. */
enum kl_rc kl_bucket_finish(const struct kl_bucket_request *q, struct kl_bucket_result *result, struct kl_err *err);
/* Sets and returns the error for a missing or hidden bucket or object. */
enum kl_rc kl_bucket_fail_missing(bool is_bucket, struct kl_err *err);
/* Appends the body of an error, and returns its HTTP status. `status` is the one that the native API would send.
 * `names_object` is true if the request is about objects instead of buckets. */
int kl_bucket_put_error(const struct kl_err *err, int status, bool names_object, struct kl_buf *out);

#endif
