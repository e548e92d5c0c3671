/* Offline verification that a backup can be restored. */
#ifndef KL_ENGINE_BACKUP_VERIFY_H
#define KL_ENGINE_BACKUP_VERIFY_H

#include "base/base.h"

/* Callbacks that receive the lines of the verification report and the progress. */
struct kl_backup_report {
    void (*print_line)(void *ctx, const char *line);
    void (*progress)(void *ctx, double done); /* receives the fraction that is done, from 0 to 1 */
    void *ctx;
};
/* Reads the backup at `path` as a restore would, and reports its contents to `to`. Blocks, and needs no running server.
 * Returns KL_E_CORRUPT with a description of the problem if the backup is corrupt. */
enum kl_rc kl_engine_verify_backup(const char *path, const struct kl_backup_report *to, struct kl_err *err);

#endif
