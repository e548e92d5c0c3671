/* Makes the text of a new definition independent of the session that creates it. Any thread. */
#ifndef KL_SQL_DEPEND_SESSION_TEXT_H
#define KL_SQL_DEPEND_SESSION_TEXT_H

#include "sql/depend/depend.h"

struct kl_plan;

/* Replaces *text with one that has, for every reader, the meaning that it has in the time zone of `plan`.
 * `d` needs only its kind, table and part, and the column of a generated expression. The new string is allocated in the
 * plan's arena. An invalid definition is not an error here, so the caller must validate it. */
enum kl_rc kl_definition_keep_meaning(
    struct kl_definition d, const struct kl_cat *cat, struct kl_plan *plan, const char **text, struct kl_err *err);
/* Does the same for the default of a column or domain of type `type` in the namespace `ns`. */
enum kl_rc kl_default_keep_meaning(const char *ns, struct kl_type type, const struct kl_cat *cat, struct kl_plan *plan,
    const char **text, struct kl_err *err);
/* Does the same for the defaults and the unquoted body of the function that `plan` creates. */
enum kl_rc kl_function_keep_meaning(
    const struct kl_cat *cat, struct kl_plan *plan, const char *body, struct kl_err *err);

#endif
