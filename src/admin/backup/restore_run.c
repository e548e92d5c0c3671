/* Helpers that the steps of a restore share, for lists, for users who were erased after the backup and for access to
 * the backup's files. Runs on the job's thread. */
#include "admin/backup/restore.h"
#include "modules/encryption/encryption.h"

enum kl_rc kl__restore_list_add(struct kl__restore_run *run, struct kl__restore_list *l, struct kl_slice name,
    struct kl_slice record, struct kl_err *err) {
    struct kl__restore_item x = {kl_arena_dup(&run->arena, name), kl_arena_dup(&run->arena, record), l->n};
    if (x.name.ptr == NULL || x.record.ptr == NULL) {
        return kl_fail(err, KL_E_TOO_LARGE, "the schema of the backup exceeds the memory limit of %zu MiB",
            KL__RESTORE_TEXT_BYTES >> 20);
    }
    KL_GROW(l->items, l->cap, l->n + 1);
    l->items[l->n++] = x;
    return KL_OK;
}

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

enum kl_rc kl__restore_note_header(struct kl__restore_run *run, struct kl_slice header, struct kl_err *err) {
    if (header.len > 0 || run->has_plain_files) {
        return KL_OK;
    }
    run->has_plain_files = true;
    return kl__encryption_request(run->engine, err);
}

enum kl_rc kl__restore_prepare_file(const struct kl__restore_run *run, uint32_t number, struct kl_err *err) {
    if (number > 0 && number <= kl_backup_n_files(run->backup)) { /* kl_backup_verify reports an invalid number */
        KL_TRY(kl__backup_fetch(run->engine, run->location, run->backup, number, run->stop, err));
    }
    return kl_backup_verify(run->backup, number, run->stop, err);
}
