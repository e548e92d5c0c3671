/* Generates the rows of system.backup_schedules and system.encryption. */
#include "kv/rewrite.h"
#include "modules/encryption/encryption.h"
#include "modules/state.h"
#include "modules/users/keyring.h"
#include "storage/files/copied_directory.h"
#include "system/state.h"
#include "system/system_internal.h"

#include <inttypes.h>
#include <stdio.h>

#define RECORDS_BYTES ((size_t)64 << 20)

static void put_as_text(struct kl__sys *r, struct kl_val v) {
    struct kl_buf text = {0};
    kl_val_to_text(&v, &text);
    kl__sys_buf(r, KL_T_TEXT, &text);
    kl_buf_deinit(&text);
}

static void put_newest(struct kl__sys *r, const struct kl_backup_schedule *s) {
    struct kl_buf dir = {0};
    if (s->success_us == 0) {
        kl__sys_null(r, KL_T_TEXT);
        return;
    }
    kl_backup_schedule_dir(s, s->success_us, &dir);
    kl__sys_buf(r, KL_T_TEXT, &dir);
    kl_buf_deinit(&dir);
}

int64_t kl__sys_logged_until(struct kl_engine *e, const struct kl_backup_schedule *s) {
    pthread_mutex_lock(&e->system->logged_lock);
    int64_t us = (int64_t)(intptr_t)kl_map_get(&e->system->logged, s->name);
    pthread_mutex_unlock(&e->system->logged_lock);
    return KL_MAX(us, s->success_us);
}

/* Appends the row for one backup schedule. */
static enum kl_rc schedule_row(void *ctx, const struct kl_backup_schedule *s, struct kl_err *err) {
    struct kl__sys *r = ctx;
    (void)err;
    kl__sys_copy(r, KL_T_TEXT, s->name);
    kl__sys_optional(r, KL_T_TEXT, s->ns);
    kl__sys_copy(r, KL_T_TEXT, s->location);
    struct kl_val v = {.type = KL_T_INTERVAL,
        .iv = {.days = (int32_t)(s->every_us / KL_US_PER_DAY), .us = s->every_us % KL_US_PER_DAY}};
    put_as_text(r, v);
    if (s->at_us >= 0) {
        put_as_text(r, kl_val_int(KL_T_TIME, s->at_us));
    } else {
        kl__sys_null(r, KL_T_TEXT);
    }
    if (s->keep > 0) {
        kl__sys_i32(r, s->keep);
    } else {
        kl__sys_null(r, KL_T_INT);
    }
    bool is_shared = kl__copied_shares(r->engine, KL__INHERITED_SCHEDULE, s->name), is_paused = s->paused || is_shared;
    if (s->run_us != 0 && !is_shared) {
        kl__sys_text(r, "running");
    } else {
        kl__sys_text(r, is_paused ? "paused" : "active");
    }
    kl__sys_time(r, is_paused ? 0 : s->next_us);
    kl__sys_time(r, s->success_us);
    put_newest(r, s);
    kl__sys_optional(r, KL_T_TEXT, s->error);
    kl__sys_i32(r, s->failures);
    kl__sys_time(r, s->created_us);
    kl__sys_time(r, s->with_log && s->n_backups > 0 ? s->backups[0].at_us : 0);
    kl__sys_time(r, s->with_log && s->n_backups > 0 ? kl__sys_logged_until(r->engine, s) : 0);
    return kl__sys_rc(r);
}

enum kl_rc kl__sys_backup_schedules(struct kl__sys *r, struct kl_err *err) {
    struct kl_arena arena;
    kl_arena_init(&arena, RECORDS_BYTES);
    enum kl_rc rc = kl_backup_schedules_each(r->engine->options.store, NULL, &arena, schedule_row, r, err);
    kl_arena_deinit(&arena);
    return rc;
}

enum kl_rc kl__sys_encryption(struct kl__sys *r, struct kl_err *err) {
    struct kl_engine *e = r->engine;
    struct kl__keyring_status status = {.pages_not_copied = -1};
    char fingerprint[17] = "";
    struct kl__encryption_status progress = {0};
    uint64_t store_files = 0;
    const char *state = "off";
    if (e->modules->keyring != NULL) {
        KL_TRY(kl__encryption_status(e, &progress, err));
        KL_TRY(kl_kv_count_plaintext(e->options.store, &store_files, err));
        state = progress.is_incomplete ? "encrypting" : "on";
        KL_TRY(kl__keyring_status(e->modules->keyring, &status, err));
        snprintf(
            fingerprint, sizeof(fingerprint), "%016" PRIx64, kl_master_key_fingerprint(e->options.master_key, false));
    }
    kl__sys_i64(r, e->options.server_info.node_id);
    kl__sys_text(r, state);
    kl__sys_optional(r, KL_T_TEXT, kl_slice_str(fingerprint));
    if (e->modules->keyring != NULL) {
        kl__sys_i64(r, (int64_t)(progress.plain_files + store_files));
    } else {
        kl__sys_null(r, KL_T_BIGINT);
    }
    kl__sys_optional(r, KL_T_TEXT, kl_slice_str(status.locations.current));
    if (status.pages_not_copied >= 0) {
        kl__sys_i64(r, status.pages_not_copied);
    } else {
        kl__sys_null(r, KL_T_BIGINT);
    }
    kl__sys_time(r, progress.rotated_us);
    kl__sys_optional(r, KL_T_TEXT, kl_slice_str(status.error.msg));
    return kl__sys_rc(r);
}
