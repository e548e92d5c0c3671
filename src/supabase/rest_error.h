/* Errors in the format of PostgREST, with the codes and statuses of its reference manual. Any thread. */
#ifndef KL_SUPABASE_REST_ERROR_H
#define KL_SUPABASE_REST_ERROR_H

#include "base/buf.h"
#include "base/err.h"

/* Errors that have no SQLSTATE. A client receives the number with the prefix PGRST. */
enum kl_rest_code {
    KL_REST_SYNTAX = 100,
    KL_REST_CALL_METHOD = 101,
    KL_REST_BODY = 102,
    KL_REST_RANGE = 103,
    KL_REST_SCHEMA = 106,
    KL_REST_MEDIA_TYPE = 107,
    KL_REST_NOT_EMBEDDED = 108,
    KL_REST_NOT_SINGLE = 116,
    KL_REST_RELATED_ORDER = 118,
    KL_REST_PATH = 125,
    KL_REST_NO_RELATIONSHIP = 200,
    KL_REST_AMBIGUOUS_RELATIONSHIP = 201,
    KL_REST_NO_FUNCTION = 202,
    KL_REST_AMBIGUOUS_FUNCTION = 203,
    KL_REST_NO_COLUMN = 204,
    KL_REST_NO_TABLE = 205,
    KL_REST_INVALID_TOKEN = 301,
    KL_REST_NO_CREDENTIALS = 302,
    KL_REST_EXPIRED_TOKEN = 303,
};
/* Sets and returns KL_E_INVALID_INPUT, with `code` in err->argument. */
kl_failure kl_rest_fail(struct kl_err *err, enum kl_rest_code code, const char *fmt, ...) KL_PRINTF(3, 4);
/* Appends {code, details, hint, message}, and returns the HTTP status. `status` is that of the native API. */
int kl_rest_put_error(const struct kl_err *err, int status, bool is_anon, struct kl_buf *out);

#endif
