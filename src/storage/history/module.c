/* The module descriptor of the history of rows. */
#include "catalog/system_ids.h"
#include "storage/history/internal.h"
#include "storage/history/list.h"
#include "storage/writer/module.h"

#define RAISE_MS 10000

extern const struct kl__due_task kl__history_task;

struct check {
    struct kl_engine *engine;
    void (*report)(void *ctx, const char *problem);
    void *ctx;
};

static enum kl_rc check_scope(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    const struct check *c = ctx;
    struct kl_cat *cat = kl_catalog_acquire(c->engine->options.catalog);
    if (kl__history_verify(c->engine, cat, scope, err) != KL_OK) {
        kl_autofree char *problem = kl_xprintf(
            "history of %s%.*s: %s", scope->user.len > 0 ? "user " : "SHARED tables", KL_FMT(scope->user), err->msg);
        c->report(c->ctx, problem);
    }
    kl_err_clear(err);
    kl_cat_release(cat);
    return KL_OK;
}

/* Verifies that the changes of each scope are in order and have all of their rows. */
static enum kl_rc check_history(
    struct kl_engine *e, void (*report)(void *ctx, const char *problem), void *ctx, struct kl_err *err) {
    return kl__each_partition_in(e, KL_CF_DEAD, KL_CHANGES_ID, check_scope, &(struct check){e, report, ctx}, err);
}

/* Keeps the timestamps of the shard's changes increasing, even if the previous owner's clock was ahead. */
static enum kl_rc acquire_shard(struct kl_engine *e, uint16_t shard, struct kl_err *err) {
    int64_t floor_us = (kl_snowflake_ms(e->replication.last_seq) + 1) * 1000, last_us = e->last_change_us;
    while (last_us < floor_us && !atomic_compare_exchange_weak(&e->last_change_us, &last_us, floor_us)) {
    }
    return KL_OK;
}

static enum kl__verified verify_entry(const struct kl_op *record, struct kl_arena *scratch) {
    struct kl__history_entry entry;
    if (record->key.len != sizeof(uint32_t) + sizeof(int64_t)) {
        return KL__RECORD_VALID;
    }
    bool is_valid = kl__entry_decode(record->value, kl_key_row_seq(record->key), &entry, NULL) == KL_OK;
    return is_valid ? KL__RECORD_VALID : KL__RECORD_CORRUPT;
}

static enum kl__verified verify_change(const struct kl_op *record, struct kl_arena *scratch) {
    struct kl__change_record change;
    if (record->key.len != sizeof(int64_t)) {
        return KL__RECORD_VALID;
    }
    bool is_valid = kl__record_decode(record->value, kl_key_row_seq(record->key), scratch, &change, NULL) == KL_OK;
    return is_valid ? KL__RECORD_COUNTED : KL__RECORD_CORRUPT;
}

/* Exports the user's changes, without their rows. */
static enum kl_rc export_changes(struct kl__user_export *to, struct kl_err *err) {
    const struct kl_session session = {.user = to->user, .role = KL_ROLE_USER};
    const struct kl__change_list changes = {
        .engine = to->engine, .cat = to->cat, .snap = to->snap, .session = &session, .visit = to->add_row, .ctx = to};
    return kl__changes_list(&changes, err);
}

const struct kl__module kl__history_module = {
    .name = "history",
    .records =
        {
            {.id = KL_HISTORY_ID, .backup = KL__WITH_TABLES, .verify = verify_entry, .is_unexported = true},
            {.id = KL_CHANGES_ID,
                .backup = KL__WITH_TABLES,
                .verify = verify_change,
                .counted_as = "change(s) in history",
                .export_user = export_changes,
                .export_table = KL_SYS_CHANGES},
            {.id = KL_CHANGES_BY_USER_ID, .is_unexported = true},
        },
    .timers = {{kl__history_complete_index, KL__STARTED_MS, KL__SWEEP_MS, KL__ON_LEADER},
        {kl__history_raise_starts, KL__STARTED_MS, RAISE_MS, KL__ON_LEADER}},
    .due = {[KL__DUE_HISTORY] = &kl__history_task},
    .check = check_history,
    .acquire_shard = acquire_shard,
};
