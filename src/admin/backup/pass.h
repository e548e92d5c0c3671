/* A pass of a backup over one column family. It reads the keys of several ids in all included scopes, in key order and
 * with one iterator, so that its cost for each user is a few steps. Runs on the job's thread. */
#ifndef KL_ADMIN_BACKUP_PASS_H
#define KL_ADMIN_BACKUP_PASS_H

#include "admin/backup/backup.h"
#include "kv/partitions.h"

struct kl__backup_pass {
    /* The caller sets these fields. */
    const struct kl__backup_run *run;
    enum kl_cf cf;
    uint32_t *ids; /* ids of tables, indexes or record kinds; the pass sorts them */
    size_t n_ids;
    uint16_t first_shard, last_shard;
    /* Receives the first key of each partition, and may advance the iterator up to the end of that partition. */
    enum kl_rc (*visit)(struct kl__backup_pass *pass, struct kl_err *err);
    void *ctx;

    struct kl_partitions at; /* the current partition, for the visitor */
};
/* Visits the partitions that the backup includes. Returns KL_E_CANCELLED if the job is stopped. */
enum kl_rc kl__backup_pass_run(struct kl__backup_pass *pass, struct kl_err *err);
/* Sets *ret_suffix to the current key without its prefix. Returns false if the iterator has left the partition. */
bool kl__backup_pass_key(const struct kl__backup_pass *pass, struct kl_slice *ret_suffix);

#endif
