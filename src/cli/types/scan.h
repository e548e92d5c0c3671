/* Splits TypeScript or JavaScript into words, literals and signs. It skips comments, and performs no I/O. */
#ifndef KL_CLI_TYPES_SCAN_H
#define KL_CLI_TYPES_SCAN_H

#include "cli/types/internal.h"

struct kl_js_token {
    enum kl_js_kind { KL_JS_END, KL_JS_WORD, KL_JS_TEXT, KL_JS_SIGN } kind; /* a regular expression is one sign */
    struct kl_slice text;
    unsigned line;
};
struct kl_js_scanner {
    const char *at, *end;
    struct kl_js_token now, previous;
    unsigned n_newlines;   /* before `at` */
    int depth;             /* number of enclosing templates */
    const char *ambiguity; /* the reason why the tokens from `now` on may be wrong, or NULL */
};

/* Reads the next token into s->now, and returns it. */
struct kl_js_token kl_js_next(struct kl_js_scanner *s);
/* Returns the next token without consuming it. */
static inline struct kl_js_token kl_js_peek(struct kl_js_scanner s) { return kl_js_next(&s); }
/* Returns true if the token is this word. */
static inline bool kl_js_is(struct kl_js_token t, const char *word) { return kl_slice_eq_str(t.text, word); }
/* Returns true if the token is one of these characters. */
static inline bool kl_js_is_sign(struct kl_js_token t, const char *signs) {
    return t.kind == KL_JS_SIGN && t.text.ptr[0] != '\0' && strchr(signs, t.text.ptr[0]) != NULL;
}
/* Appends the value of a literal, with $1, $2, ... for its interpolated values. Returns NULL if that is its exact
 * value, and otherwise the reason why it is not. */
const char *kl_js_value(struct kl_slice literal, bool is_tagged, struct kl_buf *out);

#endif
