/* The tables are never altered or archived, so all rows are in the store and have one layout. */
#include "modules/cron/jobs.h"
#include "storage/writer/module.h"
#include "storage/writer/shard_map.h"
#include "storage/writer/state.h"

#include <stdlib.h>

/* The positions of the columns that sql/command/ddl_extension.c declares. */
enum { JOB_ID, JOB_SCHEDULE, JOB_COMMAND, JOB_NODE, JOB_USER = 6, JOB_ACTIVE, JOB_NAME, JOB_NEXT_RUN, JOB_COLUMNS };
enum { RUN_STATUS = 6, RUN_MESSAGE, RUN_END = 9, RUN_COLUMNS };

/* Decodes a row into `values`, which borrow from it. The table must have n columns. */
static enum kl_rc decode_row(const struct kl_table *t, struct kl_slice row, int64_t seq, struct kl_row_head *ret_head,
    struct kl_val *values, size_t n) {
    struct kl_row_view view;
    if (t->layout->n_cols != n || kl_row_open(t->layout, row, seq, &view) != KL_OK) {
        return KL_E_CORRUPT;
    }
    for (unsigned i = 0; i < n; i++) {
        kl_row_get(&view, i, &values[i]);
    }
    *ret_head = view.head;
    return KL_OK;
}

static enum kl_rc fail_corrupt(const struct kl_table *t, struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT, "a row of table %s is corrupt", t->qualified.ptr);
}

/* ---- jobs ---- */

static bool is_stopped(const struct kl_val row[JOB_COLUMNS]) { return !row[JOB_ACTIVE].b && !row[JOB_NEXT_RUN].null; }

static uint64_t original_of(const struct kl_val row[JOB_COLUMNS]) {
    if (!is_stopped(row) || row[JOB_NODE].null) {
        return 0;
    }
    kl_autofree char *id = kl_xprintf("%.*s", KL_FMT(kl_val_slice(&row[JOB_NODE])));
    return strtoull(id, NULL, 16);
}

enum kl_rc kl__cron_each_job(
    struct kl_engine *e, const struct kl_cat *cat, kl__cron_visit *visit, void *ctx, struct kl_err *err) {
    static const int16_t slots[JOB_COLUMNS] = {0, 1, 2, 3, 4, 5, 6, 7, 8, 9};
    struct kl_table *t = kl_cat_cron_jobs(cat);
    if (t == NULL || t->n_cols != JOB_COLUMNS) {
        return t == NULL ? KL_OK : fail_corrupt(t, err);
    }

    __attribute__((cleanup(kl_arena_deinit))) struct kl_arena arena;
    kl_arena_init(&arena, 0);
    const struct kl_scan scan = {
        .thread = KL_THREAD_BACKGROUND, .table = t, .slots = slots, .n_slots = JOB_COLUMNS, .arena = &arena};
    struct kl_source *source;
    KL_TRY(kl_engine_scan(e, &scan, &source, err));

    struct kl_val row[JOB_COLUMNS];
    enum kl_rc rc = KL_OK;
    while (rc == KL_OK && (rc = source->next(source, row, err)) == KL_OK) {
        const struct kl__cron_job job = {.id = row[JOB_ID].i,
            .schedule = kl_val_slice(&row[JOB_SCHEDULE]),
            .command = kl_val_slice(&row[JOB_COMMAND]),
            .user = kl_val_slice(&row[JOB_USER]),
            .name = row[JOB_NAME].null ? KL_SLICE_NONE : kl_val_slice(&row[JOB_NAME]),
            .is_active = row[JOB_ACTIVE].b,
            .next_run_us = row[JOB_NEXT_RUN].null || is_stopped(row) ? INT64_MAX : row[JOB_NEXT_RUN].i,
            .stopped_us = is_stopped(row) ? row[JOB_NEXT_RUN].i : 0,
            .original = original_of(row)};
        rc = visit(ctx, &job, err);
    }
    source->close(source);
    return rc == KL_E_END ? KL_OK : rc;
}

/* Every write gives its row the partition's highest _seq. */
enum kl_rc kl__cron_jobs_version(struct kl_engine *e, struct kl_table *jobs, int64_t *ret, struct kl_err *err) {
    const struct kl_scope scope = kl_table_scope(jobs, KL_SLICE_NONE, e->user_shards);
    struct kl_key prefix;
    kl_key_partition(&prefix, &scope, jobs->id);

    struct kl_iter *it =
        kl_iter_new(e->options.store, &(struct kl_iter_options){.cf = KL_CF_ROW, .prefix = kl_key_view(&prefix)});
    kl_iter_seek_last(it);
    *ret = kl_iter_valid(it) ? kl_key_row_seq(kl_iter_key(it)) : 0;
    return kl_iter_end(it, KL_OK, err);
}

/* ---- stopped jobs ---- */

enum kl_rc kl__cron_stop_row(const struct kl_table *jobs, struct kl_slice row, int64_t seq, uint64_t original,
    struct kl_buf *out, struct kl_err *err) {
    struct kl_val values[JOB_COLUMNS];
    struct kl_row_head head;
    if (decode_row(jobs, row, seq, &head, values, JOB_COLUMNS) != KL_OK) {
        return fail_corrupt(jobs, err);
    }
    const bool must_stop_waiting = original == 0 && original_of(values) != 0;
    if (!values[JOB_ACTIVE].b && !must_stop_waiting) {
        return KL_E_UNCHANGED;
    }

    kl_autofree char *id = kl_xprintf("%016llx", (unsigned long long)original);
    values[JOB_NODE] = original != 0 ? kl_val_text(kl_slice_str(id)) : kl_val_null(KL_T_TEXT);
    values[JOB_ACTIVE] = kl_val_bool(false);
    values[JOB_NEXT_RUN] = kl_val_int(KL_T_DATETIME, kl_clock_wall_us());
    return kl_row_encode(jobs->layout, &head, values, out, err);
}

static enum kl_rc find_waiting(void *ctx, const struct kl__cron_job *job, struct kl_err *err) {
    return job->original == *(const uint64_t *)ctx ? KL_E_EXISTS : KL_OK;
}

bool kl__cron_waits_for(struct kl_engine *e, uint64_t original) {
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    return kl__cron_each_job(e, cat, find_waiting, &original, &(struct kl_err){0}) == KL_E_EXISTS;
}

struct reporter {
    kl__report_problem *report;
    void *ctx;
};

/* Passes a job to the reporter in ctx, if it is stopped. */
static enum kl_rc report_stopped(void *ctx, const struct kl__cron_job *job, struct kl_err *err) {
    const struct reporter *r = ctx;
    if (job->stopped_us == 0) {
        return KL_OK;
    }
    kl_autofree char *name =
        job->name.len > 0 ? kl_xprintf("%.*s", KL_FMT(job->name)) : kl_xprintf("%lld", (long long)job->id);
    kl_autofree char *message = kl_xprintf("Scheduled job %s was stopped by %s", name,
        job->original != 0 ? "a restore, because the original database may still run it"
                           : "a restore or the drop of its account");
    kl_autofree char *sql = kl_xprintf("SELECT * FROM cron.job WHERE jobid = %lld", (long long)job->id);
    r->report(
        r->ctx, &(struct kl__problem){
                    .subject = name, .message = message, .sql = sql, .page = "schedules", .since_us = job->stopped_us});
    return KL_OK;
}

static void check_stopped(struct kl_engine *e, kl__report_problem *report, void *ctx) {
    if (kl__owns_global_data(e)) {
        kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
        /* Other problems report a table that cannot be read. */
        (void)kl__cron_each_job(e, cat, report_stopped, &(struct reporter){report, ctx}, &(struct kl_err){0});
    }
}

const struct kl__problem_kind kl__cron_stopped_problem = {.name = "cron_stopped",
    .hint = "After the loss of a machine, run ALTER ORIGINAL IS GONE. Otherwise, call cron.alter_job() with active => "
            "true or false. Replace the job of a dropped account with cron.schedule().",
    .check = check_stopped};

/* ---- runs ---- */

struct lookup {
    struct kl_kv *store;
    struct kl_snapshot *snap;
    const struct kl_table *runs;
    struct kl_scope scope;
    struct kl_arena *arena;
};

/* Reads the run of an index entry. Returns KL_E_AGAIN if it is unfinished, and KL_E_NOT_FOUND if it has succeeded. */
static enum kl_rc read_run(
    const struct lookup *l, struct kl_slice entry, struct kl__cron_failure *ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, entry);
    const int64_t seq = (int64_t)kl_read_be64(&r);
    if (r.failed) {
        return fail_corrupt(l->runs, err);
    }

    struct kl_key key;
    struct kl_pinned found = {0};
    kl_key_row(&key, &l->scope, l->runs->id, seq);
    KL_TRY(kl_kv_get(l->store, l->snap, KL_CF_ROW, kl_key_view(&key), &found, err));
    const struct kl_slice row = kl_arena_dup(l->arena, found.value);
    kl_pinned_release(&found);

    struct kl_val values[RUN_COLUMNS];
    struct kl_row_head head;
    if (decode_row(l->runs, row, seq, &head, values, RUN_COLUMNS) != KL_OK) {
        return fail_corrupt(l->runs, err);
    }
    if (values[RUN_END].null) {
        return KL_E_AGAIN;
    }
    *ret = (struct kl__cron_failure){kl_val_slice(&values[RUN_MESSAGE]), values[RUN_END].i};
    return kl_slice_eq_str(kl_val_slice(&values[RUN_STATUS]), "failed") ? KL_OK : KL_E_NOT_FOUND;
}

enum kl_rc kl__cron_latest_failure(struct kl_engine *e, const struct kl_cat *cat, int64_t job, struct kl_arena *arena,
    struct kl__cron_failure *ret, struct kl_err *err) {
    struct lookup l = {.store = e->options.store, .runs = kl_cat_cron_runs(cat), .arena = arena};
    if (l.runs == NULL || l.runs->n_indexes == 0) {
        return KL_E_NOT_FOUND;
    }

    char bytes[32];
    struct kl_buf encoded = kl_buf_on(bytes, sizeof(bytes));
    const struct kl_val id = kl_val_int(KL_T_BIGINT, job);
    struct kl_key prefix;
    KL_TRY(kl_index_encode(&id, 1, 0, &encoded, err));
    l.scope = kl_table_scope(l.runs, KL_SLICE_NONE, e->user_shards);
    kl_key_index(&prefix, &l.scope, l.runs->indexes[0].id, kl_buf_view(&encoded), 0);

    /* The index on (jobid, runid) lists the job's runs in order. */
    l.snap = kl_snapshot_take(l.store);
    struct kl_iter *it = kl_iter_new(
        l.store, &(struct kl_iter_options){.cf = KL_CF_IDX, .prefix = kl_key_view(&prefix), .snap = l.snap});
    enum kl_rc rc = KL_E_AGAIN;
    for (kl_iter_seek_last(it); rc == KL_E_AGAIN && kl_iter_valid(it); kl_iter_prev(it)) {
        rc = read_run(&l, kl_iter_value(it), ret, err);
    }
    rc = kl_iter_end(it, rc, err);
    kl_snapshot_release(l.store, l.snap);
    return rc == KL_E_AGAIN ? KL_E_NOT_FOUND : rc;
}
