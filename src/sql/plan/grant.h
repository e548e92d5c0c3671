/* The plan of GRANT, REVOKE, ALLOW and DISALLOW: a list with one entry per object. The list is empty if the statement
 * has nothing to store, and is valid only for the plan's catalog version. */
#ifndef KL_SQL_PLAN_GRANT_H
#define KL_SQL_PLAN_GRANT_H

#include "catalog/privilege.h"

struct kl_plan_grant {
    const struct kl_plan_grant *next;
    enum {
        KL_GRANT_ON_TABLE,
        KL_GRANT_ON_FUNCTION,
        KL_GRANT_ON_SCHEMA,   /* USAGE on name.ns; in CREATE NAMESPACE, the grant that the new namespace starts with */
        KL_GRANT_ON_DEFAULTS, /* ALTER DEFAULT PRIVILEGES in the namespace name.ns, or in all if that is empty */
    } object;
    struct kl_qualified name;
    const char *signature; /* the argument types of a function */
    struct kl_privilege_change change;
    struct kl_slice allowed_arguments; /* for ALLOW CALL and DISALLOW CALL, the function's new list */
};

#endif
