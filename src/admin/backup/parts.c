/* Locates and opens the parts of a backup. See parts.h. */
#include "admin/backup/parts.h"
#include "admin/backup/directory_internal.h"

#include <stdio.h>

enum kl_rc kl__part_location(const char *location, uint16_t group, char ret[KL_BACKUP_PATH_MAX], struct kl_err *err) {
    int n = group == 0
                ? snprintf(ret, KL_BACKUP_PATH_MAX, "%s", location)
                : snprintf(ret, KL_BACKUP_PATH_MAX, "%s/" KL_BACKUP__DATA "/" KL_BACKUP__GROUPS "/%u", location, group);
    if (n >= KL_BACKUP_PATH_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "backup path exceeds the limit of %d bytes", KL_BACKUP_PATH_MAX - 1);
    }
    return KL_OK;
}

static enum kl_rc open_manifest(struct kl_engine *e, struct kl__open_part *p, struct kl_err *err) {
    if (e == NULL) {
        return kl_backup_open(&(struct kl_backup_rules){.base = "/"}, p->location, &p->backup, err);
    }
    struct kl__backup_location allowed;
    kl_autofree char *id = kl_xprintf("%016llx", (unsigned long long)kl_random_u64());
    kl__backup_stage(e, id, p->stage);
    KL_TRY(kl__backup_location(e, &allowed, err));
    return kl__backup_open(e, &allowed.rules, p->location, p->stage, &p->backup, err);
}

enum kl_rc kl__part_open(struct kl_engine *e, const char *location, const struct kl_backup_part *part,
    struct kl__open_part *ret, struct kl_err *err) {
    *ret = (struct kl__open_part){0};
    KL_TRY(kl__part_location(location, part->group, ret->location, err));
    enum kl_rc rc = open_manifest(e, ret, err);
    if (rc == KL_E_NOT_FOUND || (rc == KL_OK && strcmp(ret->backup->digest, part->digest) != 0)) {
        return kl_fail(err, KL_E_CORRUPT, "the backup in %s is corrupt: the part of group %u %s", location, part->group,
            rc == KL_OK ? "belongs to another backup" : "is missing");
    }
    return rc;
}

enum kl_rc kl__part_unlock(struct kl_backup *part, const struct kl_backup *whole, struct kl_err *err) {
    if (part->is_encrypted != whole->is_encrypted) {
        return kl_fail(err, KL_E_CORRUPT, "the backup is corrupt: only some of its parts are encrypted");
    }
    return part->is_encrypted ? kl_backup_unlock(part, whole->keys, err) : KL_OK;
}

void kl__part_close(struct kl__open_part *p) {
    kl_backup_close(p->backup);
    if (p->stage[0] != '\0') {
        kl_dir_discard(p->stage);
    }
}

enum kl_rc kl__backup_require_whole(const struct kl_backup *b, struct kl_err *err) {
    if (b->info.group == 0) {
        return KL_OK;
    }
    return kl_fail(
        err, KL_E_EXEC, "this is only the part of group %u; use the path of the whole backup", b->info.group);
}

enum kl_rc kl__backup_fail_unshared(const struct kl_engine *e, const char *location, struct kl_err *err) {
    return kl_fail(err, KL_E_EXEC,
        "group %u cannot access the backup in %s; use a bucket, or a directory that all nodes share", kl__own_group(e),
        location);
}

struct split_task {
    const struct kl__task_request *request;
    enum kl_rc (*own_work)(void *ctx, struct kl_err *err);
    bool has_worked;
};

static enum kl_rc collect(void *ctx, uint16_t group, struct kl_slice result, struct kl_err *err) {
    struct split_task *x = ctx;
    if (group != 0) {
        return x->request->collect(x->request->ctx, group, result, err);
    }
    x->has_worked = true;
    return x->own_work(x->request->ctx, err);
}

enum kl_rc kl__backup_run_task(struct kl_engine *e, const struct kl__task_request *q,
    enum kl_rc (*own_work)(void *ctx, struct kl_err *err), struct kl_err *err) {
    struct split_task x = {.request = q, .own_work = own_work};
    struct kl__task_request split = *q;
    split.collect = collect;
    split.ctx = &x;
    KL_TRY(kl__task_run(e, &split, err));
    return x.has_worked ? KL_OK : own_work(q->ctx, err); /* a task for one shard may not involve group 0 */
}
