/* Gives one transaction the exclusive use of a partition, or one command that of all shards. */
#ifndef KL_STORAGE_WRITER_EXCLUSIVE_H
#define KL_STORAGE_WRITER_EXCLUSIVE_H

#include "storage/writer/writer.h"

/* A closed partition. Other transactions cannot commit rows to it until it is reopened. Use the functions below on the
 * partition's writer thread, or while all writers are paused. */
struct kl__closed {
    struct kl__closed *children[2]; /* in the writer's tree (exclusive.c) */
    uint32_t table;
    struct kl_scope scope;
};
/* Closes a partition. *c must remain valid until kl__partition_open. */
void kl__partition_close(struct kl__writer *w, struct kl__closed *c);
/* Reopens the partition and requeues all tasks that are waiting on this writer. */
void kl__partition_open(struct kl__writer *w, const struct kl__closed *c);
/* Returns true if the table's partition in this scope is closed, so that only one transaction may commit rows to it. */
bool kl__scope_is_closed(const struct kl_engine *e, const struct kl_scope *scope, uint32_t table);
/* Suspends the task until any closed (exclusively used) partition of this writer is reopened, and then runs it again on
 * this writer. */
void kl__wait_for_opening(struct kl__writer *w, struct kl_task *t);

/* Posts a command for KL_SHARD_META, which is committed alone while the other writers are paused. Its batch may
 * therefore change the keys of any shard. It is never rejected. The server must not be sharded. */
void kl__cmd_post_alone(struct kl__cmd *c);

#endif
