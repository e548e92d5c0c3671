/* A group's own record about recoveries, which cluster/sharding/recovery.c maintains. Any thread.
 *
 *   KL_META_FEED_POSITION u8 | 0 u8   -> version u8 1 | revision u64 | diverged in u32 | reconciled in u32 |
 *                                        promised u32 | is copying u8 | source u16 | contact, with a length prefix |
 *                                        removed group u16, ... */
#ifndef KL_STORAGE_WRITER_RECOVERY_RECORD_H
#define KL_STORAGE_WRITER_RECOVERY_RECORD_H

#include "storage/writer/shard_map.h"

struct kl__recovery_record {
    uint64_t revision; /* increases with each write */
    uint32_t promised; /* the highest recovery number of group 0 that this group has accepted */
    bool is_copying;   /* the group is replacing its global data, which is therefore incomplete */

    /* The following fields apply only to group 0. An incarnation is 1 plus the runs of --cluster-recover. */
    uint32_t diverged_in;   /* the incarnation that found that it lacks another group's global data, or 0 */
    uint32_t reconciled_in; /* the last incarnation that agreed with the other groups; 0 if the group began empty */
    uint16_t source;        /* the group from which it copies */
    char contact[256];      /* the RPC address of a node that knows the addresses of the groups, or empty */
    bool is_removed[KL_RAFT_GROUPS_MAX]; /* the groups without which the recovery continues */
};

/* Adds the record to the batch. */
void kl__recovery_record_put(struct kl_batch *b, const struct kl__recovery_record *record);
/* Decodes the record. */
enum kl_rc kl__recovery_record_decode(struct kl_slice value, struct kl__recovery_record *ret, struct kl_err *err);
/* Reads the record, or returns the initial values if there is none. */
enum kl_rc kl__recovery_record_get(const struct kl_engine *e, struct kl__recovery_record *ret, struct kl_err *err);

#endif
