/* Decides between an application's type or function and a built-in one of the same name. Any thread.
 *
 * As in PostgreSQL, the objects of pg_catalog take precedence. KalamDB's additions must not, because PostgreSQL would
 * use the application's object. An addition is therefore hidden, or else its name is reserved. The reserved names are
 * those that have their own syntax or occur in the SQL that the server generates. */
#ifndef KL_SQL_BIND_BUILTIN_NAMES_H
#define KL_SQL_BIND_BUILTIN_NAMES_H

#include "sql/bind/routine/routine.h"

/* Returns true if the unqualified type name `written`, which matches the enum e, refers to a built-in type instead. */
bool kl_sql__prefers_builtin_type(struct kl_slice written, const struct kl_user_type *e);
/* Returns a static copy of `name` if it is a built-in function that can be hidden, and otherwise NULL. */
const char *kl_sql__added_function(struct kl_slice name);
/* Returns the extension that PostgreSQL needs for a function or operator, or NULL if the name alone implies none. */
const char *kl_sql__extension_of(struct kl_slice name);
/* Returns true if the lowercase name is that of a built-in type which PostgreSQL lacks or spells differently. */
bool kl_sql__is_added_type(struct kl_slice name);
/* Returns true if a function in the search path hides the built-in function `name`. `ctx` may be NULL. Defined in
 * routine/routine.c. */
bool kl_sql__is_function_hidden(const struct kl_sql_ctx *ctx, struct kl_slice name);
/* Fails with KL_E_UNSUPPORTED if the name of a new type is reserved. */
enum kl_rc kl_sql__check_type_name(struct kl_slice name, struct kl_err *err);
/* Fails with KL_E_UNSUPPORTED if the name of a new function is reserved. */
enum kl_rc kl_sql__check_function_name(struct kl_qualified name, struct kl_err *err);

#endif
