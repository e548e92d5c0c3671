#include "base/steps_scope.h"

__thread struct kl_steps *kl_base__steps;

enum kl_rc kl_steps_renew(struct kl_steps *b, struct kl_err *err) {
    if (b->brief) {
        enum kl_rc rc =
            kl_fail(err, KL_E_COSTLY, "expression is too expensive to evaluate while other requests are waiting");
        kl_err_hint(err, "Long strings, regular expressions and JSON documents are slow to process. Use a shorter "
                         "value or a simpler pattern.");
        return rc;
    }
    KL_TRY(kl_deadline_check(&b->until, err));
    b->left = KL_BRIEF_STEPS;
    return KL_OK;
}
