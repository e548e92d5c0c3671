/* The page on which a person confirms that an email link may remove credentials or data (auth_confirm.html).
 * Mail scanners fetch links, and any stranger can request one, so a GET must not do that.
 *
 * Showing the page stores nothing. Its form repeats the link, which is checked again. The link's token is the only
 * credential and cookies are ignored, so another site cannot forge the form. The page cannot be framed (page.h). */
#include "net/core/page.h"
#include "net/supabase/auth.h"

KL_NET__BUILT_IN(kl_net__confirm_page, KL_CONFIRM_PAGE);

/* Returns the section of the page that explains the loss. */
static const char *reason_section(const struct kl_signup_op *op) {
    if (op->link.unconfirmed_loss == KL_LINK_LOSS_DELETED_ACCOUNT) {
        return "deleted";
    }
    return op->link.purpose == KL_MAIL_CHANGE ? "change" : "login";
}

void kl_net__account_ask_to_confirm(struct kl_net__request *r, const struct kl_signup_op *op) {
    const struct kl_net__account *a = kl_net__account(r);
    const struct kl_net__page_part parts[] = {
        {reason_section(op), KL_S("yes")},
        {op->link.unconfirmed_loss == KL_LINK_LOSS_CREDENTIALS ? "credentials" : "data", KL_S("yes")},
        {"token", op->token},
        {"type", a->link_type},
        {"redirect_to", a->redirect_to},
    };
    kl_net__respond_page(r, 200, &(struct kl_net__page){kl_net__confirm_page, parts, KL_LEN(parts), true});
}
