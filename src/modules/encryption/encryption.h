/* The job that encrypts an existing database (a conversion) and rotates its keys.
 *
 *   1  check     All members are online and have the same master key.
 *   2  accounts  Conversion: every account gets a key.
 *   3  root key  Rotation: a new root key encrypts the pages, in the store and then in the keyring.
 *   4  members   Each member encrypts its exports, rewrites its store and truncates its Raft log (members.c).
 *   5  keyring   Rotation: the old root key is deleted from the keyring.
 *   6  files     Conversion: segments and uploads are replaced with encrypted copies (files.c).
 *
 * With several Raft groups, the job runs in group 0, and the others perform steps 1, 4 and 6 in tasks.
 *
 * The pending work is recorded in struct kl_encryption_state (auth/user_keys.h). Each step skips what is already done,
 * so the job starts over after a crash or a change of the leader. */
#ifndef KL_MODULES_ENCRYPTION_ENCRYPTION_H
#define KL_MODULES_ENCRYPTION_ENCRYPTION_H

#include "storage/jobs/jobs.h"

extern const struct kl__job_kind kl__encryption_kind;
/* Submits the job if work is pending. After a failure or KILL JOB, waits ten minutes. Called by a timer. */
void kl__encryption_poll(struct kl_engine *e);
/* Submits a job that rotates the keys, or that resumes an unfinished rotation. Blocks like kl__job_submit. */
enum kl_rc kl__encryption_rotate(
    struct kl_engine *e, const _Atomic bool *stop, char ret_id[KL__JOB_ID_BYTES], struct kl_err *err);
/* Requests a conversion, which starts when no restore is running. A restore calls it before committing the record of a
 * plaintext file. Waits for a commit. Does nothing without a master key. */
enum kl_rc kl__encryption_request(struct kl_engine *e, struct kl_err *err);
/* Handles the leader's requests to encrypt this node's files. */
extern const struct kl_peer_source kl__encryption_requests;

struct kl__encryption_status {
    bool is_incomplete;
    bool needs_previous_master_key;
    uint64_t plain_files; /* segments and uploads */
    int64_t rotated_us;
};
/* Gets this server's status, which is all zeros without a master key. Reads the store. */
enum kl_rc kl__encryption_status(struct kl_engine *e, struct kl__encryption_status *ret, struct kl_err *err);

#endif
