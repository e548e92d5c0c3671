/* Structs, JSON writers and JSON readers for HTTP request and response bodies and for WebSocket messages, generated
 * from api/messages.def.
 *
 * Each type T in that file has the following:
 *
 *     struct kl_msg_T
 *     kl_msg_put_T(out, m)               Appends the message as JSON. m may be NULL if the struct has no members.
 *                                        Stops after the opening bracket of the first streamed list, if there is one.
 *     kl_msg_put_T_after_L(out, m)       Appends the part that follows the streamed list L, after the caller has
 *                                        written the list's elements.
 *     kl_msg_shape_T()                   Returns the description of its fields, for kl_msg_read.
 *
 * The writers are straight-line code that appends each name and value in turn. All functions are stateless and can be
 * called from any thread. */
#ifndef KL_MESSAGES_H
#define KL_MESSAGES_H

#include "types/rows.h"
#include "types/types.h"

/* An optional non-negative integer in a message. */
struct kl_msg_whole {
    int64_t value; /* the value, which is never negative */
    bool present;
    /* The value was sent as a string and is exact, whereas a JSON number may have been rounded to a double. */
    bool from_text;
};
/* The SQL parameter values of a request. When they are parsed, strings become text with KL_VAL_UNKNOWN, and also with
 * KL_VAL_JSON_STRING if the request sets `json_strings`. Arrays and objects become KL_T_JSON, except that the JSON form
 * of a Node.js Buffer becomes KL_T_BYTES. All have KL_VAL_FROM_JSON. */
struct kl_msg_params {
    const struct kl_val *vals;
    size_t n;
    struct kl_slice json; /* the parameter values as a JSON array; used only when a message is written */
};

#define KL_STRUCT(type, doc) struct kl_msg_##type {
#define KL_END(type)                                                                                                   \
    }                                                                                                                  \
    ;
#define KL_TEXT(name, presence, doc) struct kl_slice name;
#define KL_SHORT(name, presence, max, doc) struct kl_slice name;
#define KL_BASE64(name, presence, doc) struct kl_slice name;
#define KL_CHOICE(name, presence, choices, doc) const char *name;
#define KL_BOOL(name, presence, doc) bool name;
#define KL_INT(name, presence, doc) int64_t name;
#define KL_FRACTION(name, presence, doc) int64_t name;
#define KL_SEQ(name, presence, doc) int64_t name;
#define KL_TIME(name, presence, doc) int64_t name;
#define KL_WHOLE(name, typescript, doc) struct kl_msg_whole name;
#define KL_PARAMS(name, doc) struct kl_msg_params name;
#define KL_JSON(name, presence, typescript, doc) struct kl_slice name;
#define KL_OBJECT(name, presence, type, doc) const struct kl_msg_##type *name;
#define KL_LIST(name, presence, type, doc)                                                                             \
    const struct kl_msg_##type *name;                                                                                  \
    size_t n_##name;
#define KL_REST(type, doc) struct kl_slice rest; /* a JSON object whose members are merged into the message */
#include "../../api/messages.def"

struct kl_msg_shape;
#define KL_STRUCT(type, doc)                                                                                           \
    void kl_msg_put_##type(struct kl_buf *out, const struct kl_msg_##type *m);                                         \
    const struct kl_msg_shape *kl_msg_shape_##type(void);
#define KL_STREAM(owner, name, typescript, doc)                                                                        \
    void kl_msg_put_##owner##_after_##name(struct kl_buf *out, const struct kl_msg_##owner *m);
#include "../../api/messages.def"

/* Appends the descriptions of a result's columns as comma-separated JSON objects, without the enclosing brackets. */
void kl_msg_put_columns(struct kl_buf *out, const struct kl_sink_col *cols, size_t n);

/* ---- parsing requests: read.c ---- */
#define KL_MSG_MAX_DEPTH 5010 /* maximum nesting depth of a JSON value, including its enclosing levels */

/* Parses a JSON object into the struct `ret`, which `shape` describes. `text` must be `len` bytes followed by a NUL. It
 * is modified, because strings are unescaped and NUL-terminated in place, and the result borrows from it. The input
 * must be strict RFC 8259 JSON in UTF-8. Unknown fields are checked for syntax and ignored, unless the type is closed.
 *
 * On error, returns KL_E_INVALID_INPUT with the message "Invalid JSON payload: ...". If the input is valid JSON but
 * does not match the shape, *ret still holds the fields that could be read, so that the error response can identify the
 * request. The other fields are zero. */
enum kl_rc kl_msg_read(
    const struct kl_msg_shape *shape, char *text, size_t len, struct kl_arena *arena, void *ret, struct kl_err *err);
/* Parses a SQL request like kl_msg_read. Also checks that it has either "sql" or "statements", and applies
 * `json_strings` to the parameters. */
enum kl_rc kl_msg_read_sql_request(
    char *text, size_t len, struct kl_arena *arena, struct kl_msg_sql_request *ret, struct kl_err *err);
/* Parses a JSON array of parameter values. The requirements on `text` are those of kl_msg_read. */
enum kl_rc kl_msg_read_params(
    char *text, size_t len, struct kl_arena *arena, struct kl_msg_params *ret, struct kl_err *err);
/* Applies `json_strings` to parameters that this module has read. */
void kl_msg_mark_json_strings(const struct kl_msg_params *params);

#endif
