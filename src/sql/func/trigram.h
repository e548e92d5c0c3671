/* The parts of pg_trgm's operators that index searches also need. Any thread. */
#ifndef KL_SQL_FUNC_TRIGRAM_H
#define KL_SQL_FUNC_TRIGRAM_H

#include "sql/expr/expr.h"

/* Returns the similarity that a call of %, <%, %>, <<% or %>> requires under the session's settings. */
enum kl_rc kl_func__similarity_threshold(const struct kl_expr *e, struct kl_eval *ev, double *ret, struct kl_err *err);

#endif
