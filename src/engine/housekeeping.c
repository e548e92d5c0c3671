/* Registers the kinds of background jobs and the periodic maintenance tasks. Periodic tasks run on the background
 * thread, one at a time. They must not visit all users: work for a single user belongs on the due list. */
#include "admin/backup/schedule.h"
#include "admin/dba_tables.h"
#include "engine/all_users_job.h"
#include "engine/housekeeping.h"
#include "modules/agents/call_log.h"
#include "modules/durable/internal.h"
#include "modules/encryption/encryption.h"
#include "modules/files/files.h"
#include "modules/standing/standing.h"
#include "modules/topics/topics.h"
#include "modules/users/audit.h"
#include "modules/users/erasure.h"
#include "modules/users/export_files.h"
#include "modules/users/keyring.h"
#include "modules/users/signup.h"
#include "modules/users/users.h"
#include "query/ddl/ddl.h"
#include "query/request/idempotency.h"
#include "replica/follow.h"
#include "storage/archive/archive.h"
#include "storage/history/history.h"
#include "storage/scan/storages.h"
#include "storage/shard/due.h"
#include "storage/shard/pool.h"
#include "storage/shard/replicate.h"
#include "storage/shard/sequence.h"
#include "system/system.h"
#include "txn/open.h"

#define TEMPORARY_MS 2000
#define SWEEP_MS (600 * 1000)
#define DUE_MS 1000
#define LOGINS_MS 2000
/* interval for deleting expired topic messages; shorter than for other data because topics grow quickly */
#define TOPICS_MS (60 * 1000)
/* interval of the storage check, which repeats because a storage's disk may be mounted after startup */
#define STORAGES_MS (60 * 1000)
#define INDEXES_MS (30 * 1000)
#define STANDING_MS 500
#define DEAD_LETTER_MS (5 * 1000)
#define SCHEDULES_MS 1000
#define KEYRING_MS 1000
#define ENCRYPTION_MS 1000
#define OPEN_TXNS_MS 1000
#define MEMBERS_MS 1000
#define DISK_MS 1000
#define DURABLE_MS 1000
#define DIGESTS_MS (10 * 1000)
#define REPORT_MS 1000
#define STORAGE_HEALTH_MS (5 * 1000)
/* delay before the first metrics sample; long enough for the rest of the server to have started */
#define FIRST_SAMPLE_MS 1000
#define SAMPLE_MS (30 * 1000)

/* Polls the free disk space, and logs when the disk becomes full or has space again. Each rejected write reports the
 * error to its client, but the log reports it only once. In a cluster, the cluster code logs this instead. */
static void check_disk(struct kl_engine *e) {
    kl_store_poll_disk(e->options.store);
    kl__release_disk_reserve(e);
    bool full = e->cluster == NULL && !kl_store_is_writable(e->options.store) && !kl_store_failed(e->options.store);
    if (full && !e->background.disk_is_full) {
        kl_log_error("engine", "the disk is full; writes are rejected until space is freed");
    } else if (!full && e->background.disk_is_full) {
        kl_log_warn("engine", "disk space is available again; writes are accepted");
    }
    e->background.disk_is_full = full;
}

static const struct kl__job_kind *const kinds[] = {&kl__cleanup_kind, &kl__flush_kind, &kl__compact_kind,
    &kl__export_kind, &kl__erasure_kind, &kl__backup_kind, &kl__backup_cleanup_kind, &kl__restore_kind,
    &kl__restore_table_kind, &kl__all_users_kind, &kl__encryption_kind};

extern const struct kl__due_task kl__flush_task, kl__tombstones_task, kl__history_task, kl__file_columns_task,
    kl__files_task, kl__idempotency_task, kl__calls_task, kl__streams_task, kl__session_task, kl__agent_tokens_task,
    kl__used_token_task, kl__dropped_user_task, kl__standing_task;

static const struct kl__due_task *const tasks[KL__DUE_KINDS] = {
    [KL__DUE_FLUSH] = &kl__flush_task,
    [KL__DUE_TOMBSTONES] = &kl__tombstones_task,
    [KL__DUE_HISTORY] = &kl__history_task,
    [KL__DUE_FILE_COLUMNS] = &kl__file_columns_task,
    [KL__DUE_FILES] = &kl__files_task,
    [KL__DUE_IDEMPOTENCY] = &kl__idempotency_task,
    [KL__DUE_CALLS] = &kl__calls_task,
    [KL__DUE_STREAMS] = &kl__streams_task,
    [KL__DUE_SESSION] = &kl__session_task,
    [KL__DUE_AGENT_TOKENS] = &kl__agent_tokens_task,
    [KL__DUE_USED_TOKEN] = &kl__used_token_task,
    [KL__DUE_DROPPED_USER] = &kl__dropped_user_task,
    [KL__DUE_STANDING] = &kl__standing_task,
};

void kl__housekeeping_start(struct kl_engine *e) {
    kl__due_init(e, tasks);
    for (size_t i = 0; i < KL_LEN(kinds); i++) {
        kl__job_register(e->jobs, kinds[i]);
    }
    void (*const sweeps[])(struct kl_engine *) = {kl__retention_advance, kl__audit_sweep, kl__jobs_sweep,
        kl__garbage_tick, kl__erasures_retry, kl__logins_save, kl__mail_tokens_sweep, kl__all_users_sweep};
    for (size_t i = 0; i < KL_LEN(sweeps); i++) {
        kl__timer_add(e, sweeps[i], SWEEP_MS, SWEEP_MS, false);
    }
    kl__timer_add(e, kl__counters_sweep, SWEEP_MS, SWEEP_MS, true);
    kl__timer_add(e, kl__exports_sweep, SWEEP_MS, SWEEP_MS, true);
    kl__timer_add(e, kl__temporary_sweep, TEMPORARY_MS, TEMPORARY_MS, false);
    kl__timer_add(e, kl__erasures_retry_waiting, MEMBERS_MS, MEMBERS_MS, false);
    kl__timer_add(e, kl__due_scan, DUE_MS, DUE_MS, false);
    kl__timer_add(e, kl__due_run, DUE_MS, DUE_MS, false);
    kl__timer_add(e, kl__history_complete_index, FIRST_SAMPLE_MS, SWEEP_MS, false);
    kl__timer_add(e, kl__files_collect_garbage, FIRST_SAMPLE_MS, SWEEP_MS, false);
    kl__timer_add(e, kl__topics_sweep, TOPICS_MS, TOPICS_MS, false);
    kl__timer_add(e, kl__storages_mark, STORAGES_MS, STORAGES_MS, false);
    kl__timer_add(e, kl__stats_history_sample, FIRST_SAMPLE_MS, KL__STATS_HISTORY_MS, true);
    kl__timer_add(e, kl__schedules_poll, SCHEDULES_MS, SCHEDULES_MS, false);
    kl__timer_add(e, kl__log_readers_poll, SCHEDULES_MS, SCHEDULES_MS, false);
    kl__timer_add(e, kl__storage_health_check, FIRST_SAMPLE_MS, STORAGE_HEALTH_MS, true);
    kl__timer_add(e, check_disk, DISK_MS, DISK_MS, true);
    kl__timer_add(e, kl__report_durable, DURABLE_MS, DURABLE_MS, true);
    kl__timer_add(e, kl__digests_sweep, DIGESTS_MS, DIGESTS_MS, true);
    kl__timer_add(e, kl__retry_leadership, REPORT_MS, REPORT_MS, true);
    kl__timer_add(e, kl__publish_node_report, 1, REPORT_MS, true);
    kl__timer_add(e, kl__topics_dead_letter_exhausted, DEAD_LETTER_MS, DEAD_LETTER_MS, false);
    kl__timer_add(e, kl__standing_schedule_maintenance, STANDING_MS, STANDING_MS, false);
    kl__timer_add(e, kl__index_retry_builds, INDEXES_MS, INDEXES_MS, false);
    kl__timer_add(e, kl__open_sweep, OPEN_TXNS_MS, OPEN_TXNS_MS, true);
    if (e->options.user_keys != NULL) {
        kl__timer_add(e, kl__keyring_poll, KEYRING_MS, KEYRING_MS, false);
        kl__timer_add(e, kl__encryption_poll, ENCRYPTION_MS, ENCRYPTION_MS, false);
    }
    if (e->options.follows) {
        kl__timer_add(e, kl__logins_report_used, LOGINS_MS, LOGINS_MS, true);
    }
    if (e->options.dba_stats) {
        /* the dba.stats task first runs just after the first metrics sample, which it stores */
        kl__timer_add(e, kl__dba_sample, FIRST_SAMPLE_MS + 1, SAMPLE_MS, false);
    }
    if (e->options.flush_check_ms > 0) {
        kl__timer_add(e, kl__flush_check, e->options.flush_check_ms, e->options.flush_check_ms, false);
    }
}
