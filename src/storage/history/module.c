/* The module descriptor of the history of rows. */
#include "storage/writer/module.h"
#include "catalog/system_ids.h"
#include "storage/history/internal.h"
#include "storage/history/list.h"
#include "storage/writer/cursors.h"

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

/* Raises last_change_us to the scope's last change. Returns KL_E_END once the clock has reached the ids. */
static enum kl_rc observe_scope(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct kl_engine *e = ctx;
    __attribute__((cleanup(kl__history_reader_deinit))) struct kl__history_reader h = {.engine = e, .scope = *scope};
    struct kl__change_record last;
    int64_t id;
    enum kl_rc rc = kl__record_before(&h, KL_PROVISIONAL_SEQ, &id, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    KL_TRY(kl__record_decode(kl_iter_value(h.records), id, NULL, &last, err));
    int64_t known_us = e->last_change_us;
    e->last_change_us = KL_MAX(known_us, last.at_us);
    return kl_clock_wall_ms() > kl_snowflake_ms(e->first_id) ? KL_E_END : KL_OK;
}

/* Raises last_change_us to the times at which the table's history began and its rows were rewritten. */
static enum kl_rc observe_table(struct kl_engine *e, uint32_t table, struct kl_err *err) {
    int64_t start_us = 0, rewritten_us, known_us = e->last_change_us;
    KL_TRY(kl__history_rewritten_at(e, NULL, table, &rewritten_us, err));
    enum kl_rc rc = kl__history_start(e, NULL, table, &start_us, err);
    known_us = KL_MAX(known_us, start_us);
    e->last_change_us = KL_MAX(known_us, rewritten_us);
    return kl_ignore_missing(rc);
}

/* Sets the floor of a standalone server's timestamps. The ids are a safe floor, but can be ahead of a correct clock.
 * Only then are the stored times searched, and for no longer than that lead. */
static enum kl_rc load_last_time(struct kl_engine *e, struct kl_err *err) {
    if (e->options.follows) {
        return KL_OK;
    }

    int64_t id_ms = kl_snowflake_ms(e->first_id), lead_ms = id_ms - kl_clock_wall_ms();
    struct kl_err ignored = {0};
    bool is_exact = lead_ms > 0 && lead_ms <= KL__ID_LEAD_MS &&
                    kl__each_partition_in(e, KL_CF_DEAD, KL_CHANGES_ID, observe_scope, e, &ignored) == KL_OK;
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    for (size_t i = 0; is_exact && i < kl_cat_n_tables(cat); i++) {
        is_exact = observe_table(e, kl_cat_table_at(cat, i)->id, &ignored) == KL_OK;
    }
    kl_cat_release(cat);
    if (!is_exact) {
        e->last_change_us = (id_ms + 1) * 1000;
    }
    return KL_OK;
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
    .timers = {{"history index", kl__history_complete_index, KL__STARTED_MS, KL__SWEEP_MS, KL__ON_LEADER,
                   KL__BACKGROUND_THREAD},
        {"history retention", kl__history_raise_starts, KL__STARTED_MS, RAISE_MS, KL__ON_LEADER,
            KL__BACKGROUND_THREAD}},
    .due = {[KL__DUE_HISTORY] = &kl__history_task},
    .start = load_last_time,
    .check = check_history,
    .acquire_shard = acquire_shard,
};
