/* The regular expression operators ~, !~, ~* and !~*. */
#include "sql/expr/node.h"
#include "sql/regex/regex.h"

enum kl_rc kl_expr__check_regex(
    struct kl_expr_builder *b, const struct kl_expr *pattern, unsigned flags, struct kl_err *err) {
    struct kl_regex *ignored;
    if (!kl_expr__is_const(pattern) || pattern->value.null) {
        return KL_OK;
    }
    enum kl_rc rc = kl_regex_get(kl_expr__folding(b), kl_val_slice(&pattern->value), flags, &ignored, err);
    /* only unsupported syntax is reported now; an invalid pattern fails when a row is evaluated */
    return rc == KL_E_UNSUPPORTED ? rc : KL_OK;
}

static enum kl_rc eval_regex(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_val text, pattern;
    KL_TRY(e->args[0]->eval(e->args[0], ev, &text, err));
    KL_TRY(e->args[1]->eval(e->args[1], ev, &pattern, err));
    if (text.null || pattern.null) {
        *ret = kl_val_null(KL_T_BOOLEAN);
        return KL_OK;
    }
    bool match;
    KL_TRY(kl_regex_match(
        ev->steps, kl_val_slice(&text), kl_val_slice(&pattern), e->fold ? KL_REGEX_FOLD : 0, &match, err));
    *ret = kl_val_bool(match != e->negate);
    return KL_OK;
}

enum kl_rc kl_expr__regex(struct kl_expr_builder *b, bool negate, bool fold, struct kl_expr *l, struct kl_expr *r,
    int position, struct kl_expr **ret, struct kl_err *err) {
    unsigned op;
    if (fold) {
        op = negate ? KL_OP_NOT_IREGEX : KL_OP_IREGEX;
    } else {
        op = negate ? KL_OP_NOT_REGEX : KL_OP_REGEX;
    }
    struct kl_expr *args[2] = {l, r}, *e;
    KL_TRY(kl_expr__require_text(b, op, args, position, err));
    /* Detect an unsupported pattern now, even if no row is evaluated. */
    KL_TRY(kl_expr__check_regex(b, args[1], fold ? KL_REGEX_FOLD : 0, err));
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_REGEX, KL_TYPE(BOOLEAN), args, 2, &e, err));
    e->negate = negate;
    e->fold = fold;
    e->op = (uint8_t)op;
    e->eval = eval_regex;
    *ret = kl_expr__finish(b, e);
    return KL_OK;
}
