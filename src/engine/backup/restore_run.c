/* Helpers that the steps of a restore share, for users who were erased after the backup and for access to the backup's
 * files. Runs on the job's thread. */
#include "engine/backup/restore.h"

int64_t kl__restore_erased_us(const struct kl__restore_run *run, struct kl_slice user) {
    return (int64_t)(intptr_t)kl_map_get(&run->erased, user);
}

bool kl__restore_skips_account(const struct kl__restore_run *run, struct kl_slice user) {
    int64_t erased_us = kl__restore_erased_us(run, user);
    return erased_us != 0 && erased_us >= run->restore_time_us;
}

void kl__restore_record_erasure(struct kl__restore_run *run, struct kl_slice user, int64_t until_us) {
    kl_map_put(&run->erased, user, (void *)(intptr_t)KL_MAX(until_us, kl__restore_erased_us(run, user)));
}

enum kl_rc kl__restore_prepare_file(const struct kl__restore_run *run, uint32_t number, struct kl_err *err) {
    if (number > 0 && number <= kl_backup_n_files(run->backup)) { /* kl_backup_verify reports an invalid number */
        KL_TRY(kl__backup_fetch(run->engine, run->location, run->backup, number, run->stop, err));
    }
    return kl_backup_verify(run->backup, number, run->stop, err);
}
