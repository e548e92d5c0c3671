/* The BOOLEAN type. */
#include "types/internal.h"

/* Parses true/false, yes/no, on/off or 1/0, ignoring case and surrounding whitespace. */
static enum kl_rc parse(
    struct kl_type t, struct kl_slice text, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    (void)t, (void)arena;
    /* Any unambiguous prefix is accepted. "o" is not, because it could mean on or off. */
    static const struct {
        const char *word;
        size_t least;
        bool value;
    } words[] = {{"true", 1, true}, {"false", 1, false}, {"yes", 1, true}, {"no", 1, false}, {"on", 2, true},
        {"off", 2, false}, {"1", 1, true}, {"0", 1, false}};
    struct kl_slice s = kl_slice_trim(text);
    for (size_t i = 0; i < KL_LEN(words); i++) {
        struct kl_slice word = kl_slice_str(words[i].word);
        if (s.len >= words[i].least && s.len <= word.len && kl_slice_ieq(s, kl_slice(word.ptr, s.len))) {
            *ret = kl_val_bool(words[i].value);
            return KL_OK;
        }
    }
    return kl_types__bad_syntax(KL_T_BOOLEAN, text, err);
}

static void to_text(const struct kl_val *v, struct kl_buf *out) { kl_buf_puts(out, v->b ? "true" : "false"); }

static void to_sql(const struct kl_val *v, struct kl_buf *out) { kl_buf_puts(out, v->b ? "TRUE" : "FALSE"); }

static enum kl_rc cast(const struct kl_types__cast *c, struct kl_val *ret) {
    if (kl_type_is_integer(c->v->type) && c->mode == KL_CAST_EXPLICIT) {
        *ret = kl_val_bool(c->v->i != 0);
        return KL_OK;
    }
    return kl_types__parse_explicit(c, ret);
}

static void to_binary(const struct kl_val *v, struct kl_buf *out) { kl_buf_u8(out, v->b); }

static enum kl_rc from_binary(
    struct kl_type t, struct kl_reader *r, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    (void)t, (void)arena, (void)err;
    *ret = kl_val_bool(kl_read_u8(r) != 0);
    return KL_OK;
}

const struct kl_type_ops kl_types__BOOLEAN = {.name = "boolean",
    .spellings = "boolean|bool",
    .is_key = true,
    .parse = parse,
    .to_binary = to_binary,
    .from_binary = from_binary,
    .to_text = to_text,
    .to_json = to_text,
    .to_sql = to_sql,
    .cast = cast};
