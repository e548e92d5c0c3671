/* Rejects schema changes in a cluster that has not been upgraded yet. Its servers of the previous version could not
 * read a new kind of definition, or would ignore its meaning. Any thread. */
#ifndef KL_REQUEST_SCHEMA_GATE_H
#define KL_REQUEST_SCHEMA_GATE_H

#include "request/run.h"

/* Returns KL_E_UNSUPPORTED if the plan changes the schema, and the cluster still uses the previous format. */
enum kl_rc kl__check_schema_gate(struct kl_engine *e, const struct kl_plan *p, struct kl_err *err);

#endif
