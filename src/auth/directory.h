/* The user directory, with which administrators count, search and sample accounts without reading all of them.
 *
 *   key 20 | u8 1                                 -> u8 format 3 | u64 le for each field of kl_directory_counts
 *   key 20 | u8 2 | folded address, 0 | user id   -> nothing
 *   key 20 | u8 3 | u32 le hash of id | user id   -> nothing; the first keys are a uniform sample of the accounts
 *
 * Unlike the index of email.c, which decides logins, the directory is ordered and lists every account that has an
 * address. kl_user_put and kl_user_remove maintain it in the same batch as the user's record. The count exists only if
 * the directory is complete; without it, readers must scan the users. Backups omit the directory.
 *
 * Any thread may read; only the owner of the batch may write. */
#ifndef KL_AUTH_DIRECTORY_H
#define KL_AUTH_DIRECTORY_H

#include "auth/auth.h"

#define KL_DIRECTORY_BY_EMAIL 2

/* Returns true if the directory lists all users. */
bool kl_directory_is_complete(struct kl_kv *s);
/* Returns true if the account is an administrator's and can log in with a password. */
bool kl_directory_is_admin(const struct kl_user *u);

struct kl_directory_counts {
    uint64_t accounts; /* includes dropped users */
    uint64_t users;    /* accounts that are not dropped */
    uint64_t admins;   /* accounts that satisfy kl_directory_is_admin */
    uint64_t text_ids; /* accounts of the role user that are not dropped, and whose ids are not lowercase UUIDs */
};
/* Returns the numbers of accounts. Scans the accounts if the directory is incomplete. */
enum kl_rc kl_directory_count(struct kl_kv *s, struct kl_directory_counts *ret, struct kl_err *err);
/* Calls `visit` for `max` pseudorandom accounts, or for all if there are fewer. The directory must be complete. */
enum kl_rc kl_directory_sample(
    struct kl_kv *s, size_t max, void (*visit)(void *ctx, struct kl_slice id), void *ctx, struct kl_err *err);
/* Writes the form that an address or its prefix has in keys to `out`, and returns it. Strings that differ only in case
 * have the same form, but so may others. */
struct kl_slice kl_directory_fold(struct kl_slice email, char out[KL_EMAIL_MAX]);

/* The progress of building the directory; initially zero. */
struct kl_directory_build {
    char next[1 + KL_USER_ID_MAX]; /* key of the next user */
    size_t next_len;
    struct kl_directory_counts count;
    bool done;
};
/* Adds the next users to the directory, in the batch. The caller commits each step until build->done is set, and no
 * user may change in between. Returns KL_E_UNCHANGED if the directory is complete. */
enum kl_rc kl_directory_build(
    struct kl_kv *s, struct kl_batch *b, struct kl_directory_build *build, struct kl_err *err);
/* Updates the directory before the record of `id` is replaced with `user`, or is deleted if `user` is NULL. */
void kl_auth__directory_update(struct kl_batch *b, struct kl_slice id, const struct kl_user *user);

#endif
