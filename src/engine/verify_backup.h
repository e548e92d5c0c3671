/* Offline verification of a backup (engine.c). */
#ifndef KL_ENGINE_VERIFY_BACKUP_H
#define KL_ENGINE_VERIFY_BACKUP_H

#include "admin/backup/verify.h"

/* Calls kl__verify_backup with all modules. Blocks, and needs no running server. */
enum kl_rc kl_engine_verify_backup(
    const char *path, const struct kl_offline_keyring *keyring, const struct kl_backup_report *to, struct kl_err *err);

#endif
