/* The built-in trigger function moddatetime(), which the catalog does not store. Any thread. */
#ifndef KL_SQL_BIND_ROUTINE_MODDATETIME_H
#define KL_SQL_BIND_ROUTINE_MODDATETIME_H

#include "catalog/routine.h"

#define KL_MODDATETIME "moddatetime"
#define KL_MODDATETIME_NAMESPACE "pg_catalog"

/* Returns true if the trigger calls the built-in function. */
static inline bool kl_trigger_is_moddatetime(const struct kl_trigger *trigger) {
    return strcmp(trigger->function.name, KL_MODDATETIME) == 0 &&
           strcmp(trigger->function.ns, KL_MODDATETIME_NAMESPACE) == 0;
}

#endif
