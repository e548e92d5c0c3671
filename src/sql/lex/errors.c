/* Errors that are used throughout sql/. */
#include "sql/lex/lex.h"

kl_failure kl_sql__unavailable(struct kl_err *err, const char *feature) {
    return kl_fail(err, KL_E_UNSUPPORTED, "%s is not available in this version", feature);
}
