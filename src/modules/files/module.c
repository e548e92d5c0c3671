/* The module descriptor of uploaded files, whose records are stored with their tables. */
#include "storage/writer/module.h"
#include "modules/files/internal.h"

extern const struct kl__due_task kl__file_columns_task, kl__files_task;

extern const struct kl_peer_source kl__file_usage_service, kl__file_position_service, kl__file_forget_service;

const struct kl__module kl__files_module = {
    .name = "files",
    .copy_file = kl__file_copy,
    .services = {&kl__file_usage_service, &kl__file_position_service, &kl__file_forget_service},
    .timers = {{"unused uploads", kl__files_collect_garbage, KL__STARTED_MS, KL__SWEEP_MS, KL__ON_LEADER,
        KL__OWN_THREAD}},
    .erase_users = kl__files_erase_users,
    .due = {[KL__DUE_FILE_COLUMNS] = &kl__file_columns_task, [KL__DUE_FILES] = &kl__files_task},
};
