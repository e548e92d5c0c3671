/* Checks that a _seq is committed. See seq.h. */
#include "sql/expr/seq.h"
#include "sql/expr/node.h"

enum kl_rc kl_check_committed_seq(int64_t seq, struct kl_err *err) {
    if (seq < KL_PROVISIONAL_SEQ || seq - KL_PROVISIONAL_SEQ > UINT32_MAX) {
        return KL_OK;
    }
    kl_fail(err, KL_E_UNSUPPORTED, "the _seq of an uncommitted row cannot be stored or used in an expression");
    kl_err_hint(err, "The commit assigns the final _seq. Select the column unchanged, or use it after the commit.");
    return KL_E_UNSUPPORTED;
}

static enum kl_rc eval_committed(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    KL_TRY(e->args[0]->eval(e->args[0], ev, ret, err));
    return ret->null ? KL_OK : kl_check_committed_seq(ret->i, err);
}

enum kl_rc kl_expr_committed_seq(struct kl_expr_builder *b, struct kl_expr **e, struct kl_err *err) {
    static const struct kl_func function = {.name = "committed_seq"};
    if (!kl_type_is_seq((*e)->type)) {
        return KL_OK;
    }
    /* The call gets its type afterward, so that its own argument is not checked again. */
    KL_TRY(kl_expr__wrap(b, &function, eval_committed, KL_TYPE_SEQ, e, err));
    (*e)->type = KL_TYPE(BIGINT);
    return KL_OK;
}
