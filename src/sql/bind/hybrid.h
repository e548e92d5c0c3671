/* HYBRID(text @@ query, distance), which orders rows by reciprocal rank fusion. */
#ifndef KL_SQL_BIND_HYBRID_H
#define KL_SQL_BIND_HYBRID_H

#include "sql/bind/binder.h"

/* Binds a call of HYBRID(), whose arguments and two window functions are bound with `bind`. */
enum kl_rc kl_sql__bind_hybrid(
    struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__FuncCall *f, struct kl_expr **ret, struct kl_err *err);
/* Restricts the path of the only table of `sel` to the text matches and the nearest rows, if the query has ORDER BY
 * HYBRID(..) with a LIMIT, both indexes exist, and nothing else in the query depends on the other rows. */
enum kl_rc kl_sql__choose_hybrid(
    const struct kl_access_input *in, const struct kl_select *sel, struct kl_access_path *path, struct kl_err *err);

#endif
