/* The module descriptor of index builds, temporary tables and CLUSTER statements. */
#include "storage/writer/module.h"
#include "ddl/ddl.h"
#include "ddl/ddl_groups.h"
#include "ddl/foreign_rows.h"
#include "ddl/losses.h"
#include "request/migration/migration.h"

#define TEMPORARY_MS 2000
#define INDEXES_MS (30 * 1000)

static enum kl_rc resume(struct kl_engine *e, struct kl_err *err) {
    kl__prepare_accounts(e);
    kl__index_resume(e);
    return KL_OK;
}

const struct kl__module kl__ddl_module = {
    .name = "ddl",
    .tasks = {&kl__validate_task, &kl__index_task, &kl__release_storage_task, &kl__other_users_task,
        &kl__foreign_rows_task, &kl__encrypted_values_task},
    .timers =
        {
            {"temporary tables", kl__temporary_sweep, TEMPORARY_MS, TEMPORARY_MS, KL__ON_LEADER, KL__OWN_THREAD},
            {"index builds", kl__index_retry_builds, INDEXES_MS, INDEXES_MS, KL__ON_LEADER, KL__BACKGROUND_THREAD},
        },
    .services = {&kl__cluster_requests, &kl__temporary_requests},
    .resume = resume,
};
