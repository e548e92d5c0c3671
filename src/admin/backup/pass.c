#include "admin/backup/pass.h"
#include "storage/scan/user_records.h"
#include "storage/writer/walk.h"

#include <stdlib.h>

static int compare_ids(const void *a, const void *b) {
    const uint32_t x = *(const uint32_t *)a, y = *(const uint32_t *)b;
    return (x > y) - (x < y);
}

bool kl__backup_pass_key(const struct kl__backup_pass *pass, struct kl_slice *ret_suffix) {
    if (!kl_iter_valid(pass->at.it)) {
        return false;
    }
    const struct kl_slice key = kl_iter_key(pass->at.it);
    if (!kl_slice_starts_with(key, kl_key_view(&pass->at.prefix))) {
        return false;
    }
    *ret_suffix = kl_slice_from(key, pass->at.prefix.len);
    return true;
}

enum kl_rc kl__backup_pass_run(struct kl__backup_pass *pass, struct kl_err *err) {
    const struct kl_slice users = pass->run->users;
    struct kl_key only = {0};
    if (users.len > 0 && users.len <= KL_USER_ID_MAX && memchr(users.ptr, '%', users.len) == NULL) {
        const struct kl_scope scope = kl__user_scope(pass->run->engine, users);
        kl_key_scope(&only, &scope);
    }

    const struct kl_iter_options options = {
        .cf = pass->cf, .prefix = kl_key_view(&only), .snap = pass->run->snap, .reads_once = true};
    kl_auto_iter *it = kl_iter_new(pass->run->engine->options.store, &options);
    if (only.len > 0) {
        kl_iter_seek_first(it);
    } else {
        kl__seek_shards(it, pass->first_shard, pass->last_shard);
    }
    qsort(pass->ids, pass->n_ids, sizeof(*pass->ids), compare_ids);
    pass->at = (struct kl_partitions){.it = it, .ids = pass->ids, .n_ids = pass->n_ids};

    while (!*pass->run->stop) {
        const enum kl_rc rc = kl_partitions_step(&pass->at, err);
        if (rc == KL_OK) {
            KL_TRY(kl__backup_has_user(pass->run, pass->at.scope.user) ? pass->visit(pass, err) : KL_OK);
            kl_partitions_leave(&pass->at);
        } else if (rc != KL_E_NOT_FOUND) {
            return rc == KL_E_END ? KL_OK : rc;
        }
    }
    return kl_fail(err, KL_E_CANCELLED, "the backup was stopped");
}
