/* Standing queries on their way through a backup. */
#ifndef KL_ENGINE_BACKUP_BACKUP_QUERIES_H
#define KL_ENGINE_BACKUP_BACKUP_QUERIES_H

#include "engine/backup/restore.h"

/* Those of the topics of a namespace, or (empty) of all. */
enum kl_rc kl__backup_queries(const struct kl__backup_run *run, const struct kl_cat *cat, struct kl_slice ns,
    struct kl_backup_out *out, struct kl_err *err);
enum kl_rc kl__verify_query(struct kl_slice record, struct kl_err *err);
/* In the last step of a restore, after the topics, while the other writers stand still. Adds its key to `keys`,
 * for the next function. */
enum kl_rc kl__restore_query(
    struct kl__restore_run *run, const struct kl__restore_item *x, struct kl__restore_list *keys, struct kl_err *err);
/* After the commit: memory takes them. Waits for the metadata writer. */
void kl__restored_queries(struct kl_engine *e, const struct kl__restore_list *keys);

#endif
