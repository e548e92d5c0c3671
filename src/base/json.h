/* JSON read without a tree: a value is the text that holds it. Writing it: buf.h.
 *
 * The readers take any text and never leave it. What cannot be read counts as absent, so a document of another's is
 * checked with kl_json_valid or kl_json_is_document first. Of a repeated member the last one counts, as in PostgreSQL's
 * jsonb. */
#ifndef KL_BASE_JSON_H
#define KL_BASE_JSON_H

#include "base/buf.h"
#include "base/mem.h"

bool kl_json_valid(struct kl_slice s); /* RFC 8259 in UTF-8, depth at most 5000 */
/* Returns true if `s` is valid JSON or the beginning of it. `s` must end at a character boundary. */
bool kl_json_valid_prefix(struct kl_slice s);
/* Writes to the empty buffer `out` a prefix that has the same valid continuations as the valid prefix `s`. Its length
 * depends only on the nesting depth, so a growing document can be validated without reading it again. */
void kl_json_shorten_prefix(struct kl_slice s, struct kl_buf *out);

enum kl_json_kind {
    KL_JSON_NONE,
    KL_JSON_NULL,
    KL_JSON_FALSE,
    KL_JSON_TRUE,
    KL_JSON_NUMBER,
    KL_JSON_STRING,
    KL_JSON_ARRAY,
    KL_JSON_OBJECT
};
enum kl_json_kind kl_json_kind(struct kl_slice json);
struct kl_slice kl_json_member(struct kl_slice json, struct kl_slice name); /* ptr NULL: absent */
struct kl_slice kl_json_element(struct kl_slice json, int64_t index);       /* negative: from the end */
int64_t kl_json_length(struct kl_slice json);                               /* of an array or object, else -1 */

struct kl_json_walk {
    const char *at, *end;
    bool object, first;
};
/* Over the members of an object or the elements of an array; false when it is none. */
bool kl_json_walk(struct kl_json_walk *w, struct kl_slice json, bool object);
/* The next one; false at the end, and where the text stops making sense. Keys are quoted. */
bool kl_json_next(struct kl_json_walk *w, struct kl_slice *ret_key, struct kl_slice *ret_value);

bool kl_json_string_is(struct kl_slice quoted, struct kl_slice text);
/* The characters of a JSON string; borrows when it has no escapes. */
enum kl_rc kl_json_unquote(struct kl_slice quoted, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err);
/* PostgreSQL's ?: an object with this member, an array with this string among its elements, or this string. */
bool kl_json_has(struct kl_slice json, struct kl_slice text);

/* A valid object of at most 256 members, no two of one name: what people and other programs hand in. */
bool kl_json_is_document(struct kl_slice json);
/* Members of a document. Text: copied, a NUL follows; ptr NULL when it is absent, no string, or the arena is full. */
struct kl_slice kl_json_text(struct kl_slice json, const char *name, struct kl_arena *arena);
bool kl_json_int(struct kl_slice json, const char *name, int64_t *ret);

#endif
