/* State and steps that an erasure's job (erasure_job.c) shares with the pass for many users (erasure_pass.c). */
#ifndef KL_MODULES_USERS_ERASURE_JOB_H
#define KL_MODULES_USERS_ERASURE_JOB_H

#include "modules/users/erasure.h"

/* One attempt to finish an erasure. */
struct kl__erase {
    struct kl_engine *engine;
    const _Atomic bool *stop; /* the flag of the job that is running, which may be another user's */
    struct kl_arena arena;    /* holds the strings of the record */
    struct kl__erasure record;
    struct kl_scope scope;
    struct evp_md_ctx_st *digest;
    uint64_t shared_rows; /* number of rows that this attempt has deleted or updated in SHARED tables */
    struct kl_buf left;   /* list of the storages that still have files of the user */
    bool garbage_remains; /* another node has yet to remove some files */
    bool tried_files;     /* the files were removed before the pass, as far as possible */
    bool is_finished;     /* the pass has run */
    enum kl_rc rc;        /* the first error of the pass for this user */
    struct kl_err err;
};

/* Stops the user's writes, and counts and deletes the user's own keys, exports and personal data (steps 1 to 4). */
enum kl_rc kl__erase_own_data(struct kl__erase *x, struct kl_err *err);
/* Removes the user's files from every storage (step 6), sets x->left, and returns the first error. */
enum kl_rc kl__erase_files(struct kl__erase *x, struct kl_err *err);

#endif
