/* DDL that depends on the rows of other Raft groups. */
#ifndef KL_DDL_DDL_GROUPS_H
#define KL_DDL_DDL_GROUPS_H

#include "ddl/ddl.h"
#include "request/groups/validation.h"

#define KL__FILL_TASK "create_table_as" /* see engine/fill_task.c */
extern const struct kl__task_kind kl__validate_task, kl__index_task, kl__release_storage_task;

/* Validates an ALTER TABLE outside a transaction, and may set d->validation. */
enum kl_rc kl__validate_alter(struct kl__ddl *d, struct kl_err *err);

/* Writes this group's entries of an index of a proposed table definition (index_build.c). */
enum kl_rc kl__index_build_proposed(struct kl__task *task, struct kl_table *t, uint32_t index, struct kl_err *err);
/* Fails unless the STREAM table is empty. Its rows expire, so the user only has to wait briefly and retry. */
enum kl_rc kl__check_stream_is_empty(struct kl_engine *e, struct kl_table *t, struct kl_err *err);

/* Writes any missing entries of a USER table's ready B-tree indexes in this group. Ignores other tables. Blocks, and
 * returns KL_E_CONSTRAINT if the rows violate a unique index. */
enum kl_rc kl__index_rebuild(struct kl_engine *e, uint32_t table, struct kl_err *err);

#endif
