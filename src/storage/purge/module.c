/* The module descriptor of the removal of expired values, and its job. A timer submits the job whenever work is due.
 * The due list and the requests for scrubs record that work, so a job that fails or is canceled loses none. */
#include "storage/writer/module.h"
#include "base/format.h"
#include "kv/scrub.h"
#include "storage/files/garbage.h"
#include "storage/jobs/jobs.h"
#include "storage/purge/purge.h"
#include "storage/writer/scrubs.h"

#include <stdlib.h>

#define TARGET "purge"
#define POLL_MS 5000
#define SLICE_MS 5000 /* time after which the job lets other jobs have its thread */
#define BEHIND_MS 100
#define FORGET_FAILURE_S (3 * 3600) /* failed work is retried hourly, so an older failure has been resolved */
#define JOB_KEY KL_S("expire")

void kl__purge_note_failure(struct kl_engine *e, struct kl__purge_failure *f, int64_t due_s, const struct kl_err *err) {
    const int64_t now_s = kl_clock_wall_ms() / 1000;
    pthread_mutex_lock(&e->archive.purging->lock);
    const bool continues = f->due_s != 0 && now_s - f->seen_s < FORGET_FAILURE_S;
    *f = (struct kl__purge_failure){continues ? KL_MIN(f->due_s, due_s) : due_s, now_s, *err};
    pthread_mutex_unlock(&e->archive.purging->lock);
}

/* A value expires by the time in its _seq, which never goes back. */
static void check_id_lead(struct kl_engine *e, int64_t now_s, kl__report_problem *report, void *ctx) {
    const int64_t lead_s = kl_snowflake_ms(kl_snowflake_next(e->options.ids)) / 1000 - now_s;
    if (lead_s > kl__purge_step_s(NULL)) {
        kl_autofree char *message = kl_xprintf("Deleted values expire %.0f day(s) late, because the clock was that far "
                                               "ahead. PURGE TABLE removes them now.",
            (double)lead_s * KL_US_PER_SEC / KL_US_PER_DAY);
        report(ctx, &(struct kl__problem){.subject = "clock", .message = message});
    }
}

/* Reports work that has kept failing for a day after it was due, and a backlog of that age. */
static void check_overdue(struct kl_engine *e, kl__report_problem *report, void *ctx) {
    struct kl__purging *state = e->archive.purging;
    const int64_t now_s = kl_clock_wall_ms() / 1000, late_s = now_s - kl__purge_step_s(NULL);
    if (e->follows) {
        return;
    }
    pthread_mutex_lock(&state->lock);
    const struct kl__purge_failure failures[] = {state->rewrite, state->scrub};
    pthread_mutex_unlock(&state->lock);

    static const char *const subjects[] = {"archive", "hot store"};
    struct kl__problem p = {.sql = "SELECT * FROM system.jobs WHERE job_type = 'expire'"};
    for (size_t i = 0; i < KL_LEN(failures); i++) {
        const struct kl__purge_failure *f = &failures[i];
        if (f->due_s != 0 && f->due_s < late_s && now_s - f->seen_s < FORGET_FAILURE_S) {
            kl_autofree char *message = kl_xprintf("Expired values remain in the %s: %s", subjects[i], f->err.msg);
            p.subject = subjects[i];
            p.message = message;
            p.since_us = f->due_s * KL_US_PER_SEC;
            report(ctx, &p);
        }
    }
    if (state->job_begun_s < late_s && kl__job_is_active(e, JOB_KEY)) {
        p.subject = "backlog";
        p.message = "The removal of expired values has been running for more than a day.";
        p.since_us = state->job_begun_s * KL_US_PER_SEC;
        report(ctx, &p);
    }
    check_id_lead(e, now_s, report, ctx);
}

static const struct kl__problem_kind overdue_problem = {.name = "purge_overdue",
    .hint = "Remove the cause that the message names; the work is retried every hour. If the server cannot keep up, "
            "raise PURGE_WITHIN of its largest tables.",
    .check = check_overdue};

/* Rewrites the partitions that are due, and then scrubs the store, so that one scrub covers all of them. */
static enum kl_rc run_expiry(struct kl_engine *e, struct kl__job *job, struct kl_err *err) {
    kl__job_set_message(job, "Removing expired values from archived files and indexes");
    const bool has_more = kl__due_run_lane(e, KL__DUE_SLOW, SLICE_MS, kl__job_stop(job));
    kl__timer_run_now(e, kl__garbage_tick);
    KL_TRY(kl_deadline_check(&(struct kl_deadline){.cancelled = kl__job_stop(job)}, err));

    /* A backlog postpones the scrub by at most a day. The fast lane removes the hot tombstones and the history. */
    const int64_t due_s = kl__scrub_due_s(e), begun_s = e->archive.purging->job_begun_s;
    const bool may_wait = kl_clock_wall_ms() / 1000 < KL_MAX(due_s, begun_s) + kl__purge_step_s(NULL);
    if (due_s == INT64_MAX ? has_more : may_wait && (has_more || kl__due_is_behind(e))) {
        kl__job_defer(job, has_more ? 0 : BEHIND_MS);
        return KL_OK;
    }

    kl__job_set_message(job, "Scrubbing the hot store");
    const enum kl_rc feed_rc = due_s != INT64_MAX ? kl__scrub_trim_feed(e, kl__job_stop(job), err) : KL_OK;
    if (feed_rc != KL_OK && feed_rc != KL_E_UNCHANGED) {
        return feed_rc;
    }
    enum kl_rc rc = due_s != INT64_MAX ? kl__scrub_if_due(e, kl__job_stop(job), err) : KL_E_UNCHANGED;
    kl__job_set_message(job, "Checked the archived files%s%s", rc == KL_OK ? ", and scrubbed the hot store" : "",
        feed_rc == KL_OK ? "" : "; changes to SHARED tables remain until all groups have received them");
    return rc == KL_E_UNCHANGED ? KL_OK : rc;
}

const struct kl__job_kind kl__expiry_kind = {.name = "expire", .prefix = "XP", .max_concurrent = 1, .run = run_expiry};

static void submit_if_due(struct kl_engine *e) {
    if (!KL_WRITES(KL_FORMAT_0_4) || !kl_kv_is_writable(e->options.store) || !kl__jobs_are_loaded(e->jobs) ||
        kl__job_is_active(e, JOB_KEY) || (kl__scrub_due_s(e) == INT64_MAX && !kl__due_has_slow_work(e))) {
        return;
    }
    const struct kl__job_request request = {.kind = kl__expiry_kind.name, .parameters = KL_S("{}"), .key = JOB_KEY};
    char id[KL__JOB_ID_BYTES];
    struct kl_err err = {0};
    e->archive.purging->job_begun_s = kl_clock_wall_ms() / 1000;
    enum kl_rc rc = kl__job_submit(e, &request, id, &err);
    if (rc != KL_OK && rc != KL_E_EXISTS && !e->stopping && !e->follows) {
        kl_log_warn(TARGET, "the removal of expired values is postponed: %s", err.msg);
    }
}

static void init(struct kl_engine *e) {
    e->archive.purging = kl_xcalloc(1, sizeof(*e->archive.purging));
    e->archive.purging->job_begun_s = kl_clock_wall_ms() / 1000;
    pthread_mutex_init(&e->archive.purging->lock, NULL);
    pthread_mutex_init(&e->archive.purging->scrub_lock, NULL);
}

static void cancel_scrub(struct kl_engine *e) { kl_kv_cancel_compactions(e->options.store, true); }

static void deinit(struct kl_engine *e) {
    kl_kv_cancel_compactions(e->options.store, false);
    pthread_mutex_destroy(&e->archive.purging->lock);
    pthread_mutex_destroy(&e->archive.purging->scrub_lock);
    free(e->archive.purging);
}

const struct kl__module kl__purge_module = {
    .name = "purge",
    .records = {{.id = KL_META_SCRUB}},
    .jobs = {&kl__expiry_kind},
    .timers = {{"expired values", submit_if_due, POLL_MS, POLL_MS, KL__ON_LEADER, KL__BACKGROUND_THREAD}},
    .due =
        {
            [KL__DUE_SCRUB] = &kl__scrub_task,
            [KL__DUE_SEGMENTS] = &kl__segments_task,
            [KL__DUE_POSTINGS] = &kl__postings_task,
        },
    .services = {&kl__scrub_service},
    .problems = {&overdue_problem},
    .init = init,
    .stop_producers = cancel_scrub,
    .deinit = deinit,
};
