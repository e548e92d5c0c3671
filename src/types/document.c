/* The DOCUMENT type: the id of a collaborative document, as 19 decimal digits. The content is stored separately from
 * the row (modules/durable/document.c). */
#include "types/internal.h"

#define DIGITS 19

bool kl_document_id(struct kl_slice value, int64_t *ret) {
    return value.len == DIGITS && kl_parse_i64(value, ret) && *ret >= KL_DOCUMENT_ID_MIN;
}

static enum kl_rc parse(
    struct kl_type t, struct kl_slice text, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    int64_t id;
    (void)arena;
    if (!kl_document_id(text, &id)) {
        enum kl_rc rc = kl_types__bad_syntax(t.id, text, err);
        kl_err_hint(err, KL_DOCUMENT_HINT);
        return rc;
    }
    *ret = kl_val_str(t.id, text);
    return KL_OK;
}

static enum kl_rc from_binary(
    struct kl_type t, struct kl_reader *r, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    return parse(t, kl_types__read_rest(r), arena, ret, err);
}

static void to_json(const struct kl_val *v, struct kl_buf *out) { kl_types__TEXT.to_json(v, out); }

const struct kl_type_ops kl_types__DOCUMENT = {.name = "document",
    .spellings = "document",
    .parse = parse,
    .to_binary = kl_types__put_slice,
    .from_binary = from_binary,
    .to_text = kl_types__put_slice,
    .to_json = to_json};
