/* Files of storages in a cluster (ADR 045). A storage that is a folder is a folder at each member, so a file has a
 * replica at each. A folder that all mount is the same thing, with every replica there already.
 *
 *   written   the leader puts the file, and a majority has it before the commit that names it
 *   missing   a member fetches it from any other: when it is read, or in the background (engine/repair.c)
 *   removed   when no member reads it any more; its record (garbage.c) stays until each member has removed its own
 *
 * All of it blocks. Outside a cluster, and for the replicas of remote storages, there is nothing to do: KL_OK. */
#ifndef KL_ENGINE_SCAN_REPLICAS_H
#define KL_ENGINE_SCAN_REPLICAS_H

#include "engine/scan/storages.h"
#include "engine/shard/peers.h"

void kl__replicas_serve(struct kl_engine *e); /* the other ends of the calls below; once */

/* A file that was just put into a storage gets to the disks of a majority. KL_E_OVERLOADED: too few took it.
 * KL_E_NOT_LEADER. stop may be NULL. */
enum kl_rc kl__replicas_make(
    struct kl_engine *e, struct kl__open_storage *s, const char *path, const _Atomic bool *stop, struct kl_err *err);

struct kl__stored_file {
    const char *storage_id, *path;
    uint64_t bytes, checksum;
};
static inline struct kl__stored_file kl__file_of_segment(const struct kl_segment *s) {
    return (struct kl__stored_file){s->storage_id, s->path, s->bytes, s->checksum};
}
/* Whether this server would have to fetch the file. */
bool kl__replica_is_missing(struct kl_engine *e, const struct kl__stored_file *f);
/* Before a file is read: fetches it if this server lacks it. KL_E_NOT_FOUND: so do all others. KL_E_OVERLOADED: those
 * that answer do. until may be NULL. */
enum kl_rc kl__replica_need(
    struct kl_engine *e, const struct kl__stored_file *f, const struct kl_until *until, struct kl_err *err);

/* Waits until no other member reads a moment before the entry `index`. A member that is far behind, or has been silent
 * for a minute, does not count. KL_E_TIMEOUT. KL_E_CLUSTER_UNAVAILABLE: one has been silent for less. */
enum kl_rc kl__replicas_unread(struct kl_engine *e, uint64_t index, int64_t patience_ms, struct kl_err *err);
/* The members that are present remove their replica, and the copy in their cache. Returns the bits of those
 * that did. One that does not answer is no longer present in *p. */
uint64_t kl__replicas_remove(struct kl_engine *e, struct kl__peers *p, const char *storage_id, const char *path);

#endif
