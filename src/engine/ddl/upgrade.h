/* The format of a cluster (base/format.h): how it is written down, raised, and put in use. */
#ifndef KL_ENGINE_DDL_UPGRADE_H
#define KL_ENGINE_DDL_UPGRADE_H

#include "engine/ddl/ddl.h"
#include "log/format_record.h"

/* On the writer, before a new leader takes commands: a cluster without a format gets this program's newest. */
enum kl_rc kl__format_begin(struct kl_engine *e, struct kl_err *err);
/* On the writer, once the store has a new record. It waits for the store's disk when the format rises. */
void kl__format_adopt(struct kl_engine *e, unsigned format);
/* CLUSTER UPGRADE, in a cluster; waits for the writer. KL_E_EXEC: a member is away, or runs an older program than
 * another one. */
enum kl_rc kl__format_upgrade(struct kl__ddl *d, struct kl_err *err);

#endif
