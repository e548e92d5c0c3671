/* Bodies of HTTP requests and answers, and WebSocket messages: structs, writers and readers made from api/messages.def.
 *
 * For each type T of that list there is
 *
 *     struct kl_msg_T
 *     kl_msg_put_T(out, m)               appends it as JSON; m may be NULL when its struct has no members
 *     kl_msg_put_T_after_L(out, m)       when the elements of its list L are written one by one: what follows them.
 *                                        kl_msg_put_T stops behind the bracket that opens the first such list
 *     kl_msg_shape_T()                   its fields, for kl_msg_read
 *
 * Writers are straight code: a name, its value, the next name. No thread, no state. */
#ifndef KL_MESSAGES_H
#define KL_MESSAGES_H

#include "types/rows.h"
#include "types/types.h"

/* A whole number of a request. */
struct kl_msg_whole {
    int64_t value; /* 0 or more */
    bool given;
    bool from_text; /* it came as text; else a double may have rounded it */
};
/* Values of a request. Read: strings are KL_VAL_UNKNOWN text, with `json_strings` also KL_VAL_JSON_STRING; arrays and
 * objects are KL_T_JSON, except that the JSON form of a Node.js Buffer is KL_T_BYTES. */
struct kl_msg_params {
    const struct kl_val *vals;
    size_t n;
    struct kl_slice json; /* for writers: the array */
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
#define KL_REST(type, doc) struct kl_slice rest; /* an object's JSON */
#include "../../api/messages.def"

struct kl_msg_shape;
#define KL_STRUCT(type, doc)                                                                                           \
    void kl_msg_put_##type(struct kl_buf *out, const struct kl_msg_##type *m);                                         \
    const struct kl_msg_shape *kl_msg_shape_##type(void);
#define KL_STREAM(owner, name, typescript, doc)                                                                        \
    void kl_msg_put_##owner##_after_##name(struct kl_buf *out, const struct kl_msg_##owner *m);
#include "../../api/messages.def"

/* The columns of a result, as elements of a list. */
void kl_msg_put_columns(struct kl_buf *out, const struct kl_sink_col *cols, size_t n);

/* ---- reading requests: read.c ---- */
#define KL_MSG_MAX_DEPTH 5010 /* of a JSON value, and what it stands in */

/* `text` is `len` bytes followed by a NUL; it is changed (strings are unescaped in place, and end in a NUL) and the
 * result borrows it. Strict RFC 8259 in UTF-8. Unknown fields are checked and ignored, unless the type is closed.
 *
 * KL_E_INVALID_INPUT, text "Invalid JSON payload: ...". When it is JSON but does not have the shape, *ret holds what
 * could be read, so that the answer can name what it is about; whatever could not is zero. */
enum kl_rc kl_msg_read(
    const struct kl_msg_shape *shape, char *text, size_t len, struct kl_arena *arena, void *ret, struct kl_err *err);
enum kl_rc kl_msg_read_sql_request(
    char *text, size_t len, struct kl_arena *arena, struct kl_msg_sql_request *ret, struct kl_err *err);
/* The same for a text that is one JSON array of parameters. */
enum kl_rc kl_msg_read_params(
    char *text, size_t len, struct kl_arena *arena, struct kl_msg_params *ret, struct kl_err *err);

#endif
