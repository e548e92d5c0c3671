/* The statements on connectors, and the effects of other catalog changes on connectors. */
#ifndef KL_DDL_DDL_CONNECTOR_H
#define KL_DDL_DDL_CONNECTOR_H

#include "ddl/ddl.h"
#include "modules/topics/connectors.h"

/* Starts CREATE, ALTER or DROP CONNECTOR. Runs in the query pool. */
void kl__ddl_connector_start(struct kl__ddl *d);
/* Handles the connectors that depend on objects which the change in progress has dropped. Drops the connectors of the
 * namespace `ns`, which may be empty, or fails if there are any and `cascade` is false. Fails if another connector uses
 * a dropped topic. */
enum kl_rc kl__connectors_after_drop(struct kl__ddl *d, struct kl_slice ns, bool cascade, struct kl_err *err);
/* Drops the connectors whose namespace a restore has removed, and pauses those whose table it has replaced. */
enum kl_rc kl__connectors_handle_orphans(struct kl__ddl_change *change, struct kl_err *err);
/* Restores a connector in the state `paused`, unless it exists and does not write to a table. Call it after the
 * topics are restored. */
enum kl_rc kl__connector_restore(struct kl__ddl_change *change, struct kl_slice name, struct kl_slice record,
    struct kl_arena *arena, struct kl_err *err);

#endif
