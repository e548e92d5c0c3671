/* The module descriptor of backups, restores and backup schedules. */
#include "storage/writer/module.h"
#include "admin/backup/log_groups.h"
#include "admin/backup/origin.h"
#include "admin/backup/peer.h"
#include "admin/backup/receipts.h"
#include "admin/backup/restore/erasures.h"
#include "admin/backup/restore/groups.h"
#include "admin/backup/schedule.h"
#include "admin/state.h"
#include "storage/files/copied_directory.h"
#include "storage/files/origins.h"

#include <stdlib.h>

#define POLL_MS 1000
#define EXPIRE_MS 60000

static void init(struct kl_engine *e) {
    struct kl_pool_options log_reader = {.name = "log-reader", .threads = 1, .capacity = KL__POOL_BOX};
    e->admin->log_reader = kl_pool_new(&log_reader);
    e->admin->log_readers = kl__log_readers_new(e);
    e->admin->receipt_writer = kl__receipt_writer_new(e);
}

/* A dropped copy must still start, so that an interrupted DROP RESTORED COPY can be repeated. */
static enum kl_rc start(struct kl_engine *e, struct kl_err *err) {
    if (kl__copy_is_dropped(e)) {
        kl_log_warn("backup", "this database was dropped with DROP RESTORED COPY: do not write to it, repeat the "
                              "statement if it was interrupted, and delete the data directory");
    }
    if (kl__copied_origin(e, NULL).state == KL__ORIGIN_UNDECIDED) {
        kl_log_warn("backup", "the data directory is a copy, so its backup schedules do not run, and the storages and "
                              "the keyring outside it are read-only until ALTER ORIGINAL IS GONE");
    }
    return KL_OK;
}

static void stop(struct kl_engine *e) { kl_pool_stop(e->admin->log_reader); }

static void deinit(struct kl_engine *e) {
    kl__backup_snapshot_expire(e);
    kl_pool_free(e->admin->log_reader);
    kl__log_readers_free(e->admin->log_readers);
    free(e->admin->receipt_writer);
}

const struct kl__module kl__backups_module = {
    .name = "backups",
    .records = {{.id = KL_META_BACKUP_SCHEDULE}, {.id = KL_META_RESTORED}, {.id = KL_META_ORIGIN}},
    .jobs = {&kl__backup_kind, &kl__backup_cleanup_kind, &kl__restore_kind, &kl__restore_table_kind, &kl__scrub_kind,
        &kl__adoption_kind, &kl__verify_backup_kind},
    .tasks = {&kl__backup_snapshot_task, &kl__backup_part_task, &kl__restore_task, &kl__restore_release_task},
    .timers =
        {
            {"backup schedules", kl__schedules_poll, POLL_MS, POLL_MS, KL__ON_LEADER, KL__OWN_THREAD},
            {"backup logs", kl__log_readers_poll, POLL_MS, POLL_MS, KL__ON_LEADER, KL__TIMER_THREAD},
            {"restored erasures", kl__scrub_poll, POLL_MS, POLL_MS, KL__ON_LEADER, KL__BACKGROUND_THREAD},
            {"erasure receipts", kl__receipts_poll, POLL_MS, POLL_MS, KL__ON_ALL_NODES, KL__BACKGROUND_THREAD},
            {"backup snapshot", kl__backup_snapshot_expire, EXPIRE_MS, EXPIRE_MS, KL__ON_ALL_NODES, KL__TIMER_THREAD},
        },
    .services = {&kl__backup_requests, &kl__backup_log_service},
    .problems = {&kl__schedule_stopped_problem},
    .init = init,
    .start = start,
    .stop = stop,
    .flush = kl__log_readers_final_flush,
    .deinit = deinit,
};
