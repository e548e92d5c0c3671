/* Finds the listed requests that a migration breaks. The server binds them before and after the change, and this module
 * compares the results. The functions report their errors. */
#ifndef KL_CLI_MIGRATE_REQUESTS_H
#define KL_CLI_MIGRATE_REQUESTS_H

#include "cli/project.h"
#include "client/migration.h"

/* Undoes, until the end of the transaction, the settings with which a file may have changed its identity. */
#define KL_MIGRATE_AS_LOGIN "SET LOCAL ROLE NONE; SET LOCAL kalam.users = 'own'; "

/* The requests that older clients can send to the database. */
struct kl_listed_requests {
    struct kl_cli *cli;
    bool was_read;    /* the entries that cannot be checked have been reported */
    json_t *retained; /* has a key for each generated entry that pruning keeps; NULL if nothing will be pruned */
    /* The current attempt at a file: */
    const struct kl_migration *file;
    json_t *working; /* maps an id to the row of each request that worked before the file, and has not broken since */
    size_t n_broken; /* number of broken entries that were reported, as errors or warnings */
};

/* Prepares a run of `kalam migrate`, and returns false if its options are invalid. The caller deinitializes `l` in
 * either case. Marks the files that --allow-breaking names. */
bool kl_listed_requests_init(struct kl_listed_requests *l, struct kl_cli *cli, struct kl_migrations *files);
/* Frees the members. Accepts a zeroed struct. */
void kl_listed_requests_deinit(struct kl_listed_requests *l);
/* Records the requests that work before a file. The session must be new. Returns false after an error. */
bool kl_listed_requests_read(
    struct kl_listed_requests *l, struct kl_migration_session *session, const struct kl_migration *m);

enum kl_request_check {
    KL_REQUESTS_PASS,    /* nothing is broken, or the file may break it */
    KL_REQUESTS_BROKEN,  /* the broken entries have been reported, and the file must not continue */
    KL_REQUESTS_UNKNOWN, /* the check has failed */
};
/* Binds the recorded requests again, and leaves the session and its transaction unchanged. If the server rejects the
 * check, stores that reply in *ret_rejection, which must be zeroed, instead of reporting it. */
enum kl_request_check kl_listed_requests_check(struct kl_listed_requests *l, struct kl_migration_session *session,
    bool in_transaction, struct kl_reply *ret_rejection);

#endif
