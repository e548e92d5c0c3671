/* Finds the statements that make the server create auth.users. Any thread. */
#ifndef KL_SQL_COMMAND_ACCOUNT_REFERENCE_H
#define KL_SQL_COMMAND_ACCOUNT_REFERENCE_H

#include "base/slice.h"

/* Returns true for DDL or DO that names auth.users, also in the body of a function, unless it creates or drops a
 * relation of that name. */
bool kl_sql_references_accounts(struct kl_slice stmt);

#endif
