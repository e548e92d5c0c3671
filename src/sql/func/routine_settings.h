/* The parameters that functions, triggers and DO blocks can change with set_config(). Any thread. */
#ifndef KL_SQL_FUNC_ROUTINE_SETTINGS_H
#define KL_SQL_FUNC_ROUTINE_SETTINGS_H

#include "sql/expr/expr.h"

/* The internal function that replaces set_config() in stored code. */
#define KL_ROUTINE_SET_CONFIG "_set_param"

/* Returns true for a custom parameter, such as app.tenant, that has no meaning for the server. */
bool kl_setting_is_of_application(struct kl_slice name);
/* Returns true for a parameter that migrations set, such as lock_timeout, and that changes no result or permission. */
bool kl_setting_is_of_migration(struct kl_slice name);
/* Returns KL_E_UNSUPPORTED unless the parameter is of those two kinds, a planner setting or search_path. */
enum kl_rc kl_check_routine_parameter(struct kl_slice name, struct kl_err *err);

#endif
