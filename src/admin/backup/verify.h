/* Offline verification that a backup can be restored, and offline decryption of files. */
#ifndef KL_ADMIN_BACKUP_VERIFY_H
#define KL_ADMIN_BACKUP_VERIFY_H

#include "crypto/master_key.h"

/* Callbacks that receive the lines of the verification report and the progress. */
struct kl_backup_report {
    void (*print_line)(void *ctx, const char *line);
    void (*progress)(void *ctx, double done); /* receives the fraction that is done, from 0 to 1 */
    void *ctx;
};
struct kl_offline_keyring {
    const char *path; /* absolute path of an existing directory */
    const struct kl_master_key *master;
};
struct kl__engine_registry;
/* Reads the backup at `path` as a restore would, and reports its contents to `to`. Blocks, and needs no running server.
 * Returns KL_E_CORRUPT with a description of the problem if the backup is corrupt. If `keyring` is NULL, only the
 * checksums of an encrypted backup are verified. */
enum kl_rc kl__verify_backup(const struct kl__engine_registry *registry, const char *path,
    const struct kl_offline_keyring *keyring, const struct kl_backup_report *to, struct kl_err *err);
/* Writes the plaintext of an encrypted segment, upload or export to `fd` (unseal.c). Blocks. */
enum kl_rc kl_engine_unseal(const char *path, const struct kl_offline_keyring *keyring, int fd, struct kl_err *err);

#endif
