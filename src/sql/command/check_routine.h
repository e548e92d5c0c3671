/* Checks new functions and triggers, so that a mistake fails the migration instead of later calls and writes.
 *
 * A statement that has the comment "kalam: unchecked" after CREATE is exempt. A dump uses this, because it must load
 * even if a body refers to an object that is created later or has been dropped. */
#ifndef KL_SQL_COMMAND_CHECK_ROUTINE_H
#define KL_SQL_COMMAND_CHECK_ROUTINE_H

#include "sql/bind/routine/routine.h"
#include "sql/command/parse.h"

#define KL_SQL_CREATE_UNCHECKED "CREATE /* kalam: unchecked */"

/* Checks the function in p->plan: the statements of an SQL body, or the existing triggers that will run it. */
enum kl_rc kl_sql__check_new_function(struct kl_parser *p, const struct kl_function_header *header);
/* Fails with KL_E_UNSUPPORTED if the function of the trigger in p->plan uses a feature that the trigger cannot run. */
enum kl_rc kl_sql__check_new_trigger(struct kl_parser *p);

#endif
