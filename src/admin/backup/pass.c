#include "admin/backup/pass.h"
#include "kv/advance.h"
#include "storage/scan/user_records.h"
#include "storage/writer/walk.h"

#include <stdlib.h>

static int compare_ids(const void *a, const void *b) {
    const uint32_t x = *(const uint32_t *)a, y = *(const uint32_t *)b;
    return (x > y) - (x < y);
}

bool kl__backup_pass_key(const struct kl__backup_pass *pass, struct kl_slice *ret_suffix) {
    if (!kl_iter_valid(pass->it)) {
        return false;
    }
    const struct kl_slice key = kl_iter_key(pass->it);
    if (!kl_slice_starts_with(key, kl_key_view(&pass->prefix))) {
        return false;
    }
    *ret_suffix = kl_slice_from(key, pass->prefix.len);
    return true;
}

/* Visits the partition of the current key if the pass includes it, and advances to the next one that it may include. */
static enum kl_rc visit_next(struct kl__backup_pass *pass, struct kl_err *err) {
    struct kl_slice rest;
    if (kl_key_parse(kl_iter_key(pass->it), &pass->scope, &pass->id, &rest) != KL_OK) {
        return kl_fail(err, KL_E_CORRUPT, "a key in the store is corrupt");
    }
    kl_key_partition(&pass->prefix, &pass->scope, pass->id);
    KL_TRY(kl_key_parse(kl_key_view(&pass->prefix), &pass->scope, &pass->id, &rest));

    size_t next = kl__backup_has_user(pass->run, pass->scope.user) ? 0 : pass->n_ids;
    while (next < pass->n_ids && pass->ids[next] < pass->id) {
        next++;
    }
    if (next < pass->n_ids && pass->ids[next] == pass->id) {
        KL_TRY(pass->visit(pass, err));
        next++;
    }

    struct kl_key target;
    if (next < pass->n_ids) {
        kl_key_partition(&target, &pass->scope, pass->ids[next]);
    } else {
        kl_key_scope(&target, &pass->scope);
        KL_MUST(kl_key_next_prefix(&target));
    }
    if (kl_iter_valid(pass->it)) {
        kl_iter_advance(pass->it, kl_key_view(&target));
    }
    return KL_OK;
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
    kl_auto_iter *it = pass->it = kl_iter_new(pass->run->engine->options.store, &options);
    qsort(pass->ids, pass->n_ids, sizeof(*pass->ids), compare_ids);
    for (kl__seek_shard(it, pass->first_shard); kl__shard_at(it) <= pass->last_shard;) {
        if (*pass->run->stop) {
            return kl_fail(err, KL_E_CANCELLED, "the backup was stopped");
        }
        KL_TRY(visit_next(pass, err));
    }
    return kl_iter_status(it, err);
}
