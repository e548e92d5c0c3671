/* Converts the caller's account id to a UUID or a database role (ADR 121). Any thread.
 *
 * auth.uid() has the type TEXT, and becomes a UUID where its context has one:
 *
 *   caller                                  as a value   in = and <>
 *   a user whose id is a lowercase UUID     that UUID    that UUID
 *   any other user                          an error     unequal to every UUID
 *   anonymous, or exempt from policies      NULL         NULL */
#ifndef KL_SQL_EXPR_CALLER_H
#define KL_SQL_EXPR_CALLER_H

#include "sql/expr/node.h"

/* Returns the value of auth.uid(), with the flags that decide its cast to UUID. It borrows from the session. */
struct kl_val kl_caller_uid(const struct kl_session *s);
/* Returns true for auth.uid(), and for a subquery, COALESCE, NULLIF, CASE or array constructor that yields it. */
bool kl_expr_is_user_id(const struct kl_expr *e);

enum kl_uuid_use { KL_UUID_VALUE, KL_UUID_EQUALITY };
/* Converts *e, for which kl_expr_is_user_id is true, to UUID or UUID[]. The result for KL_UUID_EQUALITY must be used
 * only as an operand of =, <> or IS NULL. */
enum kl_rc kl_expr_user_uuid(struct kl_expr_builder *b, enum kl_uuid_use use, struct kl_expr **e, struct kl_err *err);
/* If *e is a call of auth.uid(), converts it to a value that is NULL exactly if the caller's UUID is. The result must
 * be used only as the operand of IS NULL. */
enum kl_rc kl_expr_null_test_operand(struct kl_expr_builder *b, struct kl_expr **e, struct kl_err *err);
/* Applies kl_expr_user_uuid if *e, which may be NULL, is a user id and `to` is its type as a UUID. */
enum kl_rc kl_expr_assign_user_id(struct kl_expr_builder *b, struct kl_type to, struct kl_expr **e, struct kl_err *err);
/* Applies kl_expr_user_uuid to the user ids in the list, if another expression in it is a UUID or a UUID[]. */
enum kl_rc kl_expr_match_user_ids(
    struct kl_expr_builder *b, enum kl_uuid_use use, struct kl_expr **list, size_t n, struct kl_err *err);

enum kl_role_source {
    KL_ROLE_OF_CALLER,  /* current_user */
    KL_ROLE_OF_OWNER,   /* current_user in a SECURITY DEFINER function */
    KL_ROLE_OF_CONTEXT, /* one of these two, depending on the session in which the expression is evaluated */
    KL_ROLE_OF_LOGIN,   /* session_user */
    KL_ROLE_OF_SETTING, /* current_setting('role') */
};
/* Makes *e yield a database role instead of its own value whenever that role is in the set `roles`. */
enum kl_rc kl_expr_database_role(
    struct kl_expr_builder *b, enum kl_role_source source, unsigned roles, struct kl_expr **e, struct kl_err *err);

#endif
