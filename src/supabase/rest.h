/* Translates a request of PostgREST's protocol to SQL, and the rows of that SQL to a response.
 *
 * No text of the client becomes SQL. Names are looked up in the catalog, whose spelling is printed; operators and casts
 * come from fixed tables; values and JSON keys are parameters. The translation checks no privilege, because the
 * statements run in the caller's session. An object is used by one thread at a time. */
#ifndef KL_SUPABASE_REST_H
#define KL_SUPABASE_REST_H

#include "catalog/catalog.h"
#include "supabase/rest_error.h"

enum kl_rest_method { KL_REST_GET, KL_REST_HEAD, KL_REST_POST, KL_REST_PATCH, KL_REST_DELETE };

/* A decoded parameter of the query string. Both strings are UTF-8 without NUL bytes. */
struct kl_rest_param {
    struct kl_slice name, value;
};
struct kl_rest_request {
    enum kl_rest_method method;
    struct kl_slice schema; /* an exposed schema */
    struct kl_slice name;   /* the table, view or function */
    bool is_call;           /* the path begins with rpc/ */
    const struct kl_rest_param *params;
    size_t n_params;
    struct kl_slice accept, prefer, range; /* headers; repeated ones are joined with commas */
    struct kl_slice body;
    int64_t max_rows; /* limit for each table of a query */
    bool is_on_loop;  /* the translation returns KL_E_NEEDS_POOL instead of examining the body of a function */
};
/* Removes the text up to the next separator from *rest, and returns it without surrounding white space. */
struct kl_slice kl_rest_take_part(struct kl_slice *rest, char separator);

struct kl_rest_statement {
    struct kl_slice sql; /* in PostgreSQL's dialect */
    const struct kl_val *params;
    size_t n_params;
};
struct kl_rest_translation {
    /* The statements to run in the namespace `ns`. There are none for a write without rows or columns. */
    struct kl_rest_statement statements[2];
    size_t n_statements;
    struct kl_slice ns;
    bool is_read_only;
    bool forbids_writing_calls; /* reject the request before it runs if its function might write */
    bool needs_transaction;     /* run them as one transaction, and call kl_rest_check_row_count before its commit */
    struct kl_sink sink;        /* receives their results */

    /* The other fields are private. */
    enum kl_rest_method method;
    bool is_write;
    bool has_body, is_array, must_be_single, wants_count;
    bool awaits_count;           /* the next result is the total number of rows */
    const struct kl_slice *keys; /* the member for each column, or NULL if a row is one bare value */
    size_t n_keys;
    int64_t offset, limit; /* the requested page */
    bool is_unpaged;       /* the statement returns all rows, and the sink selects the page */
    int64_t n_received;    /* number of rows that the last statement has returned or written */
    int64_t total;
    bool reports_insertion; /* a last column of an upsert is true for a new row */
    bool has_inserted;
    struct kl_buf *out;
};
/* Fills in *ret, which borrows from the request and the arena, but not from the catalog. The sink writes the response
 * to `out`, which must be empty. Fails with an error of rest_error.h, or with one that has an SQLSTATE. */
enum kl_rc kl_rest_translate(const struct kl_rest_request *request, const struct kl_cat *cat, struct kl_arena *arena,
    struct kl_buf *out, struct kl_rest_translation *ret, struct kl_err *err);
/* Fails if the request must be rolled back because its last statement has returned or written `n_rows` rows. */
enum kl_rc kl_rest_check_row_count(const struct kl_rest_translation *t, uint64_t n_rows, struct kl_err *err);

struct kl_rest_response {
    int status;
    const char *content_type; /* static; NULL if there is no body */
    char content_range[64];
};
/* Completes the body after the statements have succeeded. Fails if it is too large, if it should have had exactly one
 * row, or if the page starts beyond the counted rows. */
enum kl_rc kl_rest_finish(struct kl_rest_translation *t, struct kl_rest_response *ret, struct kl_err *err);

#endif
