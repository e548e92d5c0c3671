/* The steps of the encryption job (encryption.h). All functions block. */
#ifndef KL_MODULES_ENCRYPTION_INTERNAL_H
#define KL_MODULES_ENCRYPTION_INTERNAL_H

#include "crypto/keyset.h"
#include "modules/encryption/encryption.h"
#include "storage/jobs/tasks.h"
#include "storage/rpc/owner_key.h"
#include "storage/rpc/peers.h"

/* The work of the Raft groups other than 0 (job.c). */
extern const struct kl__task_kind kl__encryption_task;

/* ---- members.c ---- */

enum kl__member_step {        /* these values are sent to other nodes */
    KL__MEMBER_CHECK = 1,     /* only compares the master keys */
    KL__MEMBER_STORE = 2,     /* adds the keys of a rotation, and replaces the exports and the store's files */
    KL__MEMBER_SEAL_LOG = 3,  /* starts a new segment of the Raft log */
    KL__MEMBER_SCRUB_LOG = 4, /* removes the older segments, and retires their keys; may return KL_E_TIMEOUT */
    KL__MEMBER_CACHE = 5,     /* removes the cached copies of files that another Raft group has replaced */
};
/* Runs a step on each member in turn, or on a standalone server. For the log's steps, `index` is an entry that was
 * committed after KL__MEMBER_STORE. */
enum kl_rc kl__encrypt_members(
    struct kl_engine *e, enum kl__member_step step, uint64_t index, const _Atomic bool *stop, struct kl_err *err);

/* ---- files.c ---- */

/* A pass over the records of all plaintext segments and uploads of existing tables. */
struct kl__file_pass {
    struct kl_engine *engine;
    const _Atomic bool *stop;
    bool converts;        /* otherwise the pass only counts */
    uint64_t files;       /* output: number of records that were converted or counted */
    struct kl_err damage; /* output: error of the first file that was skipped because it is missing or corrupt */
    size_t family;        /* the position, which starts as zeros */
    struct kl_key from;
};
/* Processes the next batch of files. Returns KL_E_END after the last one. Skips files that change concurrently. */
enum kl_rc kl__file_pass_next(struct kl__file_pass *pass, struct kl_err *err);

#endif
