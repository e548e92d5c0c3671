/* Stores, ends and reports the pauses of retention; see pauses.h. */
#include "modules/retention/pauses.h"
#include "base/format.h"
#include "kv/key.h"
#include "modules/retention/clock.h"
#include "storage/files/copied_directory.h"
#include "storage/writer/shard_map.h"

#include <stdlib.h>

#define COPY_KEY kl_slice((const char[]){KL_META_PAUSE, 'c'}, 2)
#define TABLE_KEY_BYTES 5

static struct kl_key key_of(const struct kl_table *t) {
    struct kl_key key = {.len = 1, .data = {KL_META_PAUSE}};
    kl_key_append_be32(&key, t != NULL ? t->id : KL__GUESTS);
    return key;
}

bool kl__has_retention(const struct kl_engine *e, const struct kl_table *t) {
    return t != NULL ? t->options.retain.seconds > 0 : e->options.idle_guest_days > 0;
}

/* Sets *ret to the table of a record's key, or to NULL for the guests. Returns false if there is no retention. */
static bool find_subject(
    const struct kl_engine *e, const struct kl_cat *cat, struct kl_slice key, const struct kl_table **ret) {
    struct kl_reader r;
    kl_reader_init(&r, kl_slice_from(key, 1));
    const uint32_t id = kl_read_be32(&r);
    *ret = id != KL__GUESTS ? kl_cat_table_by_id(cat, id) : NULL;
    return (id == KL__GUESTS || *ret != NULL) && kl__has_retention(e, *ret);
}

bool kl__any_table_has_retention(const struct kl_engine *e, const struct kl_cat *cat) {
    bool found = false;
    for (size_t i = 0; !found && i < kl_cat_n_tables(cat); i++) {
        found = kl__has_retention(e, kl_cat_table_at(cat, i));
    }
    return found;
}

/* Returns the id of a detected copy whose pauses are not stored yet, or 0. */
static uint64_t new_copy(struct kl_engine *e) {
    const uint64_t id = kl__copied_origin(e, NULL).id;
    kl_auto_pinned known = {0};
    bool is_known = id != 0 && kl_kv_get(e->options.store, NULL, KL_CF_META, COPY_KEY, &known, NULL) == KL_OK &&
                    kl_slice_eq(known.value, kl_slice(&id, sizeof(id)));
    return is_known ? 0 : id;
}

bool kl__retention_is_paused(struct kl_engine *e, const struct kl_table *t) {
    const struct kl_key key = key_of(t);
    struct kl__clock_pause clock;
    kl_auto_pinned record = {0};
    /* The copy is checked first, because one commit makes it known and adds the pause. */
    return new_copy(e) != 0 ||
           kl_kv_get(e->options.store, NULL, KL_CF_META, kl_key_view(&key), &record, NULL) != KL_E_NOT_FOUND ||
           kl__clock_pause(e, &clock, NULL) != KL_OK || clock.remaining_us > 0;
}

/* ---- changes ---- */

void kl__retention_pause(
    const struct kl_engine *e, struct kl_batch *batch, const struct kl_table *t, enum kl__pause_cause cause) {
    if (KL_WRITES(KL_FORMAT_0_4) && kl__has_retention(e, t)) {
        const struct kl_key key = key_of(t);
        kl_auto_buf value = {0};
        kl_buf_u8(&value, cause);
        kl_buf_le64(&value, (uint64_t)kl_clock_wall_us());
        kl_batch_put(batch, KL_CF_META, kl_key_view(&key), kl_buf_view(&value));
    }
}

static void pause_if_copied(struct kl__writer *w, struct kl_batch *batch) {
    const uint64_t id = new_copy(w->engine);
    if (id == 0 || kl_batch_has(batch, KL_CF_META, COPY_KEY)) {
        return;
    }
    kl_batch_put(batch, KL_CF_META, COPY_KEY, kl_slice(&id, sizeof(id)));
    kl__retention_pause(w->engine, batch, NULL, KL__PAUSED_BY_COPY);
    for (size_t i = 0; i < kl_cat_n_tables(w->cat); i++) {
        kl__retention_pause(w->engine, batch, kl_cat_table_at(w->cat, i), KL__PAUSED_BY_COPY);
    }
}

/* Deletes all pauses, or only those whose subject has no retention. */
static enum kl_rc delete_pauses(struct kl__writer *w, struct kl_batch *batch, bool all, struct kl_err *err) {
    kl_auto_batch *deletions = kl_batch_new(w->engine->options.store);
    const struct kl_iter_options options = {.cf = KL_CF_META, .prefix = kl_slice_head(COPY_KEY, 1)};
    struct kl_iter *it = kl_batch_iter(batch, &options);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        const struct kl_slice key = kl_iter_key(it);
        const struct kl_table *t;
        if (key.len == TABLE_KEY_BYTES && (all || !find_subject(w->engine, w->cat, key, &t))) {
            kl_batch_del(deletions, KL_CF_META, key);
        }
    }
    KL_TRY(kl_iter_end(it, KL_OK, err));
    kl_batch_append(batch, deletions, NULL);
    return KL_OK;
}

struct change {
    struct kl__awaited awaited;
    const struct kl_table *table;
};

static enum kl_rc run_change(struct kl_engine *e, const struct kl_table *t,
    enum kl_rc (*apply)(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s), struct kl_err *err) {
    struct change x = {.table = t};
    kl__awaited_init(&x.awaited, e, KL_SHARD_META, apply);
    return kl__awaited_end(&x.awaited, kl__cmd_post(&x.awaited.cmd), err);
}

static enum kl_rc apply_pause(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct kl_table *t = KL_CONTAINER_OF(c, struct change, awaited.cmd)->table;
    kl__retention_pause(w->engine, s->batch, t, KL__PAUSED_BY_STATEMENT);
    return KL_OK;
}

enum kl_rc kl__retention_pause_now(struct kl_engine *e, const struct kl_table *t, struct kl_err *err) {
    return run_change(e, t, apply_pause, err);
}

static enum kl_rc apply_resume(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct kl_table *t = KL_CONTAINER_OF(c, struct change, awaited.cmd)->table;
    pause_if_copied(w, s->batch); /* which would otherwise happen after the statement */
    if (t != NULL) {
        const struct kl_key key = key_of(t);
        kl_batch_del(s->batch, KL_CF_META, kl_key_view(&key));
        return KL_OK;
    }
    const int64_t now_us = kl_clock_wall_us();
    kl_batch_put(s->batch, KL_CF_META, KL__RESUMED_KEY, kl_slice(&now_us, sizeof(now_us)));
    return delete_pauses(w, s->batch, true, &c->err);
}

enum kl_rc kl__retention_resume(struct kl_engine *e, const struct kl_table *t, struct kl_err *err) {
    KL_TRY(run_change(e, t, apply_resume, err));
    kl__timer_run_now(e, kl__pauses_tick);
    return KL_OK;
}

/* ---- the timer ---- */

static enum kl_rc apply_tick(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    pause_if_copied(w, s->batch);
    return delete_pauses(w, s->batch, false, &c->err);
}

static bool has_obsolete_pause(struct kl_engine *e, const struct kl_cat *cat) {
    struct kl_iter *it = kl_record_iter(e->options.store, KL_META_PAUSE, NULL);
    bool found = false;
    for (kl_iter_seek_first(it); !found && kl_iter_valid(it); kl_iter_next(it)) {
        const struct kl_table *t;
        found = kl_iter_key(it).len == TABLE_KEY_BYTES && !find_subject(e, cat, kl_iter_key(it), &t);
    }
    return kl_iter_end(it, KL_OK, NULL) == KL_OK && found;
}

void kl__pauses_tick(struct kl_engine *e) {
    if (!KL_WRITES(KL_FORMAT_0_4) || !kl_kv_is_writable(e->options.store)) {
        return;
    }
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    struct kl_err err = {0};
    enum kl_rc rc = kl__clock_store(e, kl__has_retention(e, NULL) || kl__any_table_has_retention(e, cat), &err);
    if (rc == KL_OK && kl__owns_global_data(e) && (new_copy(e) != 0 || has_obsolete_pause(e, cat))) {
        rc = run_change(e, NULL, apply_tick, &err);
    }
    if (rc != KL_OK && !e->stopping && !e->follows) {
        kl_log_warn("retention", "could not update the pauses of retention: %s", err.msg);
    }
}

/* ---- system.problems ---- */

static void report_pause(const struct kl_table *t, struct kl_slice record, kl__report_problem *report, void *ctx) {
    struct kl_reader r;
    kl_reader_init(&r, record);
    const uint8_t cause = kl_read_u8(&r);
    static const char *const reasons[] = {[KL__PAUSED_BY_RESTORE] = "a restore",
        [KL__PAUSED_BY_COPY] = "the data directory was copied",
        [KL__PAUSED_BY_STATEMENT] = "PAUSE RETENTION, which a loaded dump also runs"};
    const char *reason = reasons[cause > 0 && cause < KL_LEN(reasons) ? cause : KL__PAUSED_BY_STATEMENT];
    kl_autofree char *message = t != NULL
                                    ? kl_xprintf("Old rows of %s are not deleted since %s.", t->qualified.ptr, reason)
                                    : kl_xprintf("Idle guests are not dropped since %s.", reason);
    report(ctx, &(struct kl__problem){.subject = t != NULL ? t->qualified.ptr : "guests",
                    .message = message,
                    .since_us = (int64_t)kl_read_le64(&r)});
}

static void report_clock(struct kl_engine *e, kl__report_problem *report, void *ctx) {
    struct kl__clock_pause p;
    if (kl__clock_pause(e, &p, NULL) == KL_OK && p.remaining_us > 0) {
        kl_autofree char *message =
            kl_xprintf("The clock has moved %s by %.1f days, or the server was stopped. Nothing "
                       "is deleted by age for another %.1f hours of running time.",
                p.gap_us > 0 ? "forward" : "back", (double)llabs(p.gap_us) / KL_US_PER_DAY,
                (double)p.remaining_us / KL_US_PER_HOUR);
        report(ctx, &(struct kl__problem){.subject = "clock", .message = message, .since_us = p.since_us});
    }
}

static void check_pauses(struct kl_engine *e, kl__report_problem *report, void *ctx) {
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    report_clock(e, report, ctx);
    struct kl_iter *it = kl_record_iter(e->options.store, KL_META_PAUSE, NULL);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        const struct kl_table *t;
        if (kl_iter_key(it).len == TABLE_KEY_BYTES && find_subject(e, cat, kl_iter_key(it), &t)) {
            report_pause(t, kl_iter_value(it), report, ctx);
        }
    }
    (void)kl_iter_end(it, KL_OK, NULL);
}

const struct kl__problem_kind kl__paused_problem = {.name = "retention_paused",
    .hint = "Check the clock, and save the old rows that you need. Then run RESUME RETENTION.",
    .check = check_pauses};
