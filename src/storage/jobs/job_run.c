/* The threads that run background jobs, and the functions that a job uses to report its progress.
 *
 * There are a few job threads (engine option job_threads), separate from the engine's background thread. Each picks the
 * oldest runnable job: its kind is registered and below its concurrency limit, and its retry delay has passed. Jobs
 * for users alternate with the others. A job that was running during CRASHES_MAX consecutive crashes is failed, because
 * it might otherwise crash the server forever. */
#include "os/pacing.h"
#include "storage/jobs/jobs_internal.h"

#include <stdio.h>
#include <time.h>

#define TARGET "jobs"
#define CRASHES_MAX 5
#define RETRY_DELAY_MAX_MS 3600000ll

static struct kl__job *older_of(struct kl__job *a, struct kl__job *b) {
    return a == NULL || (b != NULL && b->number < a->number) ? b : a;
}

/* Returns the oldest job that can run now, or NULL. After a job for users, prefers the oldest other job. If there is
 * none, *ret_due_ns receives the time at which the next delayed job is due, or INT64_MAX. */
static struct kl__job *pick_job(struct kl__jobs *j, int64_t *ret_due_ns) {
    struct kl__job *oldest = NULL, *oldest_other = NULL;
    int64_t now_ns = kl_clock_mono_ns();
    *ret_due_ns = INT64_MAX;
    for (const struct kl__known_kind *k = j->kinds; j->started && k < j->kinds + j->n_kinds; k++) {
        const bool is_full = k->kind->max_concurrent > 0 && k->running >= k->kind->max_concurrent;
        struct kl__job *job = is_full ? NULL : TAILQ_FIRST(&k->waiting.jobs);
        for (; job != NULL && job->due_ns > now_ns; job = TAILQ_NEXT(job, queued)) {
            *ret_due_ns = KL_MIN(*ret_due_ns, job->due_ns);
        }
        oldest = older_of(oldest, job);
        if (!k->kind->is_for_users) {
            oldest_other = older_of(oldest_other, job);
        }
    }
    return j->was_users_turn && oldest_other != NULL ? oldest_other : oldest;
}

static enum kl__job_status final_status(enum kl_rc rc) {
    switch (rc) {
    case KL_OK:
        return KL__JOB_COMPLETED;
    case KL_E_UNCHANGED:
        return KL__JOB_SKIPPED;
    case KL_E_CANCELLED:
        return KL__JOB_CANCELLED;
    default:
        return KL__JOB_FAILED;
    }
}

static bool is_transient(enum kl_rc rc) {
    return rc == KL_E_IO || rc == KL_E_DISK_FULL || rc == KL_E_TIMEOUT || rc == KL_E_OVERLOADED;
}

int64_t kl__job_retry_delay_ms(const struct kl_engine *e, unsigned retries) {
    int64_t ms = e->options.job_retry_delay_ms;
    while (retries-- > 0 && ms < RETRY_DELAY_MAX_MS) {
        ms = KL_MIN(4 * ms, RETRY_DELAY_MAX_MS);
    }
    return ms;
}

/* Updates the job's state from the result of its run. */
static void update_status(
    struct kl__jobs *j, const struct kl__job_kind *k, struct kl__job *job, enum kl_rc rc, const struct kl_err *err) {
    job->updated_us = kl_clock_wall_us();
    /* An interrupted job resumes after a restart or on the new leader. The result code is checked too, because the
     * job's commit may fail with a leadership error before the job is marked as handed over to the new leader. */
    bool will_resume = j->stopping || job->handed_over || rc == KL_E_NOT_LEADER || rc == KL_E_COMMIT_UNKNOWN;
    job->busy = job->last_step = false;
    if (job->handed_over) {
        job->handed_over = false;
        job->stop = false;
    }
    job->crashes = 0;
    if (job->status == KL__JOB_CANCELLED) {
        job->finished_us = job->updated_us;
        return;
    }
    if ((rc == KL_OK && job->is_deferred) || (rc != KL_OK && rc != KL_E_UNCHANGED && will_resume)) {
        kl__job_set_status(job, KL__JOB_QUEUED);
        return;
    }
    if (is_transient(rc) && k->retried && job->retries < j->engine->options.job_retries) {
        kl__job_set_status(job, KL__JOB_RETRYING);
        job->due_ns = kl_clock_mono_ns() + kl__job_retry_delay_ms(j->engine, job->retries++) * 1000000;
    } else {
        kl__job_set_status(job, final_status(rc));
        job->finished_us = job->updated_us;
    }
    if (rc != KL_OK && rc != KL_E_UNCHANGED) {
        snprintf(job->message, sizeof(job->message), "%s", err->msg);
    }
}

static void save_or_log(struct kl__jobs *j, const struct kl__job *job) {
    char id[KL__JOB_ID_BYTES];
    struct kl_err err;
    memcpy(id, job->id, sizeof(id));
    if (kl__job_save(j, job, &err) != KL_OK) {
        kl_log_error(TARGET, "could not record the state of job %s: %s", id, err.msg);
    }
}

/* Calls the kind's `run` and logs any failure. Does not run a job that was stopped or has crashed too often. */
static enum kl_rc run_kind(struct kl__jobs *j, const struct kl__job_kind *k, struct kl__job *job, struct kl_err *err) {
    if (job->stop) {
        return KL_E_CANCELLED;
    }
    kl_pacing_begin();
    enum kl_rc rc =
        job->crashes < CRASHES_MAX
            ? k->run(j->engine, job, err)
            : kl_fail(err, KL_E_INTERNAL,
                  "aborted because the server crashed %u times in a row while the job was running", job->crashes);
    kl_pacing_end();
    rc = rc == KL_E_END && job->is_deferred ? KL_OK : rc;
    if (rc != KL_OK && rc != KL_E_UNCHANGED && rc != KL_E_CANCELLED && !job->stop) {
        if (err->msg[0] == '\0') {
            kl_fail(err, rc, "%s", kl_rc_name(rc));
        }
        kl_log_error(TARGET, "%s job %s: %s", job->type, job->id, err->msg);
    }
    return rc;
}

/* Runs a job and records its state before and after. The caller holds the lock, which is released while the job runs.
 * The job may have been freed when this returns. */
static void run_job(struct kl__jobs *j, struct kl__job *job) {
    struct kl__known_kind *known = kl__job_kind_named(j, job->type);
    const struct kl__job_kind *k = known->kind;
    struct kl_err err;
    enum kl_rc rc = KL_OK;
    kl_err_clear(&err);
    known->running++;
    j->was_users_turn = k->is_for_users;
    job->busy = true;
    job->is_deferred = false;
    kl__job_set_status(job, KL__JOB_RUNNING);
    job->node = j->engine->cluster != NULL ? (uint16_t)j->engine->options.server_info.node_id : 0;
    job->started_us = job->updated_us = kl_clock_wall_us();
    job->message[0] = '\0';
    job->permille = 0;
    if (k->forget == NULL) {
        rc = kl__job_save(j, job, &err);
    }
    pthread_mutex_unlock(&j->lock);
    if (rc == KL_OK) {
        rc = run_kind(j, k, job, &err);
    }
    pthread_mutex_lock(&j->lock);
    known->running--;
    if (job->successor != NULL) {
        kl__job_adopt_successor(j, job);
        return;
    }
    update_status(j, k, job, rc, &err);
    /* Save the job only if jobs still run on this node; otherwise another node writes the job's record. */
    if (j->started) {
        save_or_log(j, job);
    }
}

static void wait_until(struct kl__jobs *j, int64_t due_ns) {
    if (due_ns == INT64_MAX) {
        pthread_cond_wait(&j->changed, &j->lock);
        return;
    }
    struct timespec at;
    int64_t ns = KL_MAX(due_ns - kl_clock_mono_ns(), 0ll);
    clock_gettime(CLOCK_MONOTONIC, &at);
    ns += at.tv_nsec;
    at.tv_sec += ns / 1000000000;
    at.tv_nsec = ns % 1000000000;
    pthread_cond_timedwait(&j->changed, &j->lock, &at);
}

void kl__job_runner_main(struct kl_task *t) {
    struct kl__jobs *j = KL_CONTAINER_OF(t, struct kl__job_runner, task)->jobs;
    pthread_mutex_lock(&j->lock);
    while (!j->stopping) {
        int64_t due_ns;
        struct kl__job *job = pick_job(j, &due_ns);
        if (job == NULL) {
            wait_until(j, due_ns);
            continue;
        }
        run_job(j, job);
        pthread_cond_broadcast(&j->changed); /* another job of the same kind may be runnable now */
    }
    pthread_mutex_unlock(&j->lock);
}

void kl__jobs_wake(struct kl__jobs *j) {
    pthread_cond_broadcast(&j->changed);
    while (j->started && !j->stopping && j->n_started < j->n_runners &&
           kl_pool_post(j->pool, &j->runners[j->n_started].task) == KL_OK) {
        /* if a job thread cannot be started, the next wakeup tries again */
        j->n_started++;
    }
}

bool kl__jobs_poll_idle(struct kl__jobs *j) {
    int64_t due_ns;
    pthread_mutex_lock(&j->lock);
    bool is_idle = pick_job(j, &due_ns) == NULL;
    if (!is_idle || due_ns != INT64_MAX) {
        pthread_cond_broadcast(&j->changed);
    }
    for (const struct kl__job *job = j->newest; is_idle && job != NULL; job = job->next) {
        is_idle = !job->busy;
    }
    pthread_mutex_unlock(&j->lock);
    return is_idle;
}

/* ---- functions for running jobs ---- */

const char *kl__job_id(const struct kl__job *job) { return job->id; }
uint32_t kl__job_table(const struct kl__job *job) { return job->table; }
const char *kl__job_subject(const struct kl__job *job) { return job->subject; }
const _Atomic bool *kl__job_stop(const struct kl__job *job) { return &job->stop; }

bool kl__job_last_step(struct kl__job *job) {
    pthread_mutex_lock(&job->jobs->lock);
    bool may_continue = !job->stop;
    job->last_step = may_continue;
    pthread_mutex_unlock(&job->jobs->lock);
    return may_continue;
}

void kl__job_defer(struct kl__job *job, int64_t delay_ms) {
    pthread_mutex_lock(&job->jobs->lock);
    job->is_deferred = true;
    job->due_ns = kl_clock_mono_ns() + delay_ms * 1000000;
    pthread_mutex_unlock(&job->jobs->lock);
}

void kl__job_wake_deferred(struct kl__job *job) {
    pthread_mutex_lock(&job->jobs->lock);
    for (struct kl__job *other = job->jobs->newest; other != NULL; other = other->next) {
        if (other->is_deferred && strcmp(other->type, job->type) == 0) {
            other->due_ns = 0;
        }
    }
    kl__jobs_wake(job->jobs);
    pthread_mutex_unlock(&job->jobs->lock);
}

void kl__job_set_message(struct kl__job *job, const char *fmt, ...) {
    va_list ap;
    va_start(ap, fmt);
    pthread_mutex_lock(&job->jobs->lock);
    vsnprintf(job->message, sizeof(job->message), fmt, ap);
    pthread_mutex_unlock(&job->jobs->lock);
    va_end(ap);
}

void kl__job_add_message(struct kl__job *job, const char *fmt, ...) {
    va_list ap;
    va_start(ap, fmt);
    pthread_mutex_lock(&job->jobs->lock);
    size_t len = strlen(job->message) + 2;
    if (len < sizeof(job->message)) {
        memcpy(job->message + len - 2, "; ", 3);
        vsnprintf(job->message + len, sizeof(job->message) - len, fmt, ap);
    }
    pthread_mutex_unlock(&job->jobs->lock);
    va_end(ap);
}

void kl__job_progress(struct kl__job *job, double done) {
    job->permille = (unsigned)(1000 * KL_MAX(0.0, KL_MIN(1.0, done)));
}

void kl__job_rows(struct kl__job_rows *r, uint64_t more) {
    if (r != NULL && r->known > 0) {
        r->done += more;
        kl__job_progress(r->job, (double)r->done / (double)r->known);
    }
}
