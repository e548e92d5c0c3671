/* Backup, verification and restore of standing queries. */
#ifndef KL_ADMIN_BACKUP_BACKUP_QUERIES_H
#define KL_ADMIN_BACKUP_BACKUP_QUERIES_H

#include "admin/backup/restore.h"
#include "commit/commit.h"

/* Writes to `out` the standing queries of the topics in namespace `ns`, or of all topics if `ns` is empty. */
enum kl_rc kl__backup_queries(const struct kl__backup_run *run, const struct kl_cat *cat, struct kl_slice ns,
    struct kl_backup_out *out, struct kl_err *err);

/* The changes that one log makes to standing queries. A zeroed struct is empty. */
struct kl__logged_queries {
    struct kl_map records; /* key of a definition -> struct kl_buf with its last record, which is empty if dropped */
};
/* Records the operation if it changes the definition of a standing query. */
enum kl_rc kl__logged_queries_add(struct kl__logged_queries *log, const struct kl_engine *engine,
    const struct kl_entry *e, const struct kl_op *op, struct kl_err *err);
/* Visits the queries of run->source with the changes applied. `topics` maps the old ids of the topics that exist at the
 * target time to their struct kl_topic. */
enum kl_rc kl__logged_queries_merge(const struct kl__logged_queries *log, const struct kl__restore_run *run,
    const struct kl_map *topics, kl__visit_definition *visit, void *ctx, struct kl_err *err);
/* Frees the records. */
void kl__logged_queries_deinit(struct kl__logged_queries *log);

/* Checks that the backup record of a standing query can be decoded, and returns the decoding error if not. */
enum kl_rc kl__verify_query(struct kl_slice record, struct kl_err *err);
/* Restores one standing query, and adds its key to `keys` for kl__restored_queries. Skips the query if this restore did
 * not create its topic, or if its user was erased or is in another Raft group. Call in the last step of a restore,
 * after the topics have been restored and while the other writer threads are paused. */
enum kl_rc kl__restore_query(
    struct kl__restore_run *run, const struct kl__restore_item *x, struct kl__restore_list *keys, struct kl_err *err);
/* Loads the restored standing queries into memory. Call after the commit. Waits for the metadata writer thread. */
void kl__restored_queries(struct kl_engine *e, const struct kl__restore_list *keys);
/* Restores those of run->queries that belong to this group's users and to the topics whose ids are the keys of
 * `topics`. For a group other than 0, after the last step. Is idempotent, and waits for the writer thread. */
enum kl_rc kl__restore_own_queries(struct kl__restore_run *run, const struct kl_map *topics, struct kl_err *err);

#endif
