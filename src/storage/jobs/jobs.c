/* The list of background jobs: submission, cancellation and retention.
 *
 * The metadata writer stores each state change of a job (job_record.c). A job is recorded as queued before it is
 * acknowledged, and as running before it runs (job_run.c). Records are posted under the lock, so the latest state is
 * always written last. Progress is kept only in memory. At startup, every unfinished job is resumed.
 *
 * jobs.lock is a leaf lock, except for the writer's mailbox. It is not held while a job runs or while waiting for a
 * commit. A thread that uses a job without the lock sets the job's `busy` flag, so that it is not freed. */
#include "duckdb/api.h"
#include "storage/jobs/jobs_internal.h"
#include "storage/jobs/tasks.h"
#include "storage/rpc/peers.h"

#include <stdio.h>
#include <stdlib.h>

#define TARGET "jobs"
#define THREADS 2
#define THREADS_MAX 64
/* On a busy core, a job gets a fifth of the CPU time of an event loop, so that it neither starves nor dominates. */
#define JOBS_LOWERED 7

/* ---- the job list; the caller holds the lock ---- */

static bool has_ended(const struct kl__job *job) { return job->status >= KL__JOB_COMPLETED && !job->busy; }

/* Returns the number of unfinished jobs at which a new job of this kind is rejected. Accepts NULL. */
static size_t queue_limit(const struct kl__known_kind *k) {
    return k != NULL && k->kind->is_for_users ? KL__JOBS_WAITING_MAX / 4 * 3 : KL__JOBS_WAITING_MAX;
}

static size_t count_unfinished(const struct kl__jobs *j) { return j->by_id.count - j->finished.n; }

/* Frees finished jobs that exceed the retention limits, and appends the keys of their records to `expired`. Stops at
 * the oldest job that stays, unless `checks_all` is true. */
static void drop_old(struct kl__jobs *j, bool checks_all, struct kl_buf *expired) {
    int64_t before_us = kl_clock_wall_us() - KL__JOBS_RETENTION_DAYS * KL_US_PER_DAY;
    for (struct kl__job *job = TAILQ_FIRST(&j->finished.jobs), *next; job != NULL; job = next) {
        bool stays = j->finished.n <= KL__JOBS_FINISHED_MAX && job->finished_us >= before_us;
        next = stays && !checks_all ? NULL : TAILQ_NEXT(job, queued);
        if (!stays && has_ended(job)) {
            kl__job_put_key(job, expired);
            kl__job_drop(job);
        }
    }
}

/* ---- records ---- */

struct saving {
    struct kl__awaited wait;
    struct kl_buf key, value; /* record to store; empty if there is none */
    struct kl_buf expired;    /* concatenated keys of the records to delete */
    void (*forget)(struct kl_engine *e, struct kl_batch *batch, const struct kl__job_end *job);
    struct kl__job_end end;
    char *subject; /* owned copy of end.subject */
};

static enum kl_rc apply_saving(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct saving *x = KL_CONTAINER_OF(c, struct saving, wait.cmd);
    (void)w;
    if (x->key.len > 0) {
        kl_batch_put(s->batch, KL_CF_META, kl_buf_view(&x->key), kl_buf_view(&x->value));
    }
    for (size_t at = 0; at < x->expired.len; at += KL__JOB_KEY_BYTES) {
        kl_batch_del(s->batch, KL_CF_META, kl_slice(x->expired.data + at, KL__JOB_KEY_BYTES));
    }
    if (x->forget != NULL) {
        x->forget(c->engine, s->batch, &x->end);
    }
    return KL_OK;
}

/* Commits the job record changes in x and frees its buffers. Posts the command while holding the lock, and releases the
 * lock while waiting. If `bounded` is true, a full writer mailbox is an error. */
static enum kl_rc run_saving(struct kl__jobs *j, struct saving *x, bool bounded, struct kl_err *err) {
    enum kl_rc rc = KL_OK;
    KL_ASSERT(!x->key.failed && !x->value.failed && !x->expired.failed);
    kl__awaited_init(&x->wait, j->engine, KL_SHARD_META, apply_saving);
    if (bounded) {
        rc = kl__cmd_post(&x->wait.cmd);
    } else {
        kl__cmd_post_always(&x->wait.cmd);
    }
    pthread_mutex_unlock(&j->lock);
    rc = kl__awaited_end(&x->wait, rc, err);
    kl_buf_deinit(&x->key);
    kl_buf_deinit(&x->value);
    kl_buf_deinit(&x->expired);
    free(x->subject);
    pthread_mutex_lock(&j->lock);
    return rc;
}

/* Records whether the job with this id, if it still exists, is being replicated. Does nothing outside a cluster. */
static void set_replicating(struct kl__jobs *j, const char *id, bool is_replicating) {
    struct kl__job *job = j->engine->cluster != NULL ? kl__job_find(j, kl_slice_str(id)) : NULL;
    if (job != NULL) {
        job->is_replicating = is_replicating;
    }
}

enum kl_rc kl__job_save(struct kl__jobs *j, const struct kl__job *job, struct kl_err *err) {
    struct saving x = {.end.table = job->table};
    const struct kl__known_kind *k = kl__job_kind_named(j, job->type);
    /* A job kind with a `forget` callback stores a separate record of the pending work, so the ordinary job record is
     * written only when the job has finished. */
    bool has_own_record = k != NULL && k->kind->forget != NULL;
    bool is_new = job->status == KL__JOB_NEW;
    if (!has_own_record || has_ended(job)) {
        kl__job_put_key(job, &x.key);
        kl__job_encode(job, &x.value);
    }
    if (has_own_record && job->status == KL__JOB_COMPLETED) {
        x.forget = k->kind->forget;
        x.end.subject = x.subject = kl_xstrdup(job->subject);
    }
    char id[KL__JOB_ID_BYTES];
    memcpy(id, job->id, sizeof(id));
    if (has_ended(job)) {
        drop_old(j, false, &x.expired); /* may free this job */
    }
    set_replicating(j, id, true);
    enum kl_rc rc = run_saving(j, &x, is_new, err);
    set_replicating(j, id, false);
    return rc;
}

void kl__job_register(struct kl__jobs *j, const struct kl__job_kind *k) {
    pthread_mutex_lock(&j->lock);
    KL_ASSERT(j->n_kinds < KL__JOB_KINDS_MAX && kl__job_kind_named(j, k->name) == NULL);
    struct kl__known_kind *known = &j->kinds[j->n_kinds++];
    *known = (struct kl__known_kind){.kind = k, .waiting.jobs = TAILQ_HEAD_INITIALIZER(known->waiting.jobs)};
    for (struct kl__job *job = j->newest; job != NULL; job = job->next) {
        if (job->queue == NULL) {
            kl__job_set_status(job, job->status); /* queues the jobs that have waited for this kind */
        }
    }
    kl__jobs_wake(j);
    pthread_mutex_unlock(&j->lock);
}

/* ---- submitting jobs ---- */

static enum kl_rc check_request(const struct kl__job_request *r, struct kl_err *err) {
    const struct kl_slice texts[] = {r->subject, r->parameters, r->key};
    for (size_t i = 0; i < KL_LEN(texts); i++) {
        if (texts[i].len > KL__JOB_TEXT_MAX) {
            return kl_fail(err, KL_E_TOO_LARGE, "job parameter exceeds the limit of %d bytes: it has %zu",
                KL__JOB_TEXT_MAX, texts[i].len);
        }
        if (texts[i].len > 0 && memchr(texts[i].ptr, 0, texts[i].len) != NULL) {
            return kl_fail(err, KL_E_INVALID_INPUT, "job parameter contains a NUL character");
        }
    }
    return KL_OK;
}

/* Returns an unfinished job that has this key, or the same kind and table, or NULL. The table is compared too because
 * the key contains its name, which may have changed. */
static const struct kl__job *find_active(
    const struct kl__jobs *j, struct kl_slice key, const char *kind, uint32_t table) {
    const struct kl__job *job = j->newest;
    while (job != NULL && (has_ended(job) || (!kl_slice_eq_str(key, job->key) && (table == 0 || job->table != table ||
                                                                                     strcmp(job->type, kind) != 0)))) {
        job = job->next;
    }
    return job;
}

bool kl__job_is_active(struct kl_engine *e, struct kl_slice key) {
    pthread_mutex_lock(&e->jobs->lock);
    bool found = find_active(e->jobs, key, "", 0) != NULL;
    pthread_mutex_unlock(&e->jobs->lock);
    return found;
}

static struct kl__job *add_new_job(struct kl__jobs *j, const char *prefix, const struct kl__job_request *r) {
    char id[KL__JOB_ID_BYTES];
    do {
        snprintf(id, sizeof(id), "%s-%012llx", prefix, (unsigned long long)(kl_random_u64() & 0xffffffffffffull));
    } while (kl__job_find(j, kl_slice_str(id)) != NULL);
    kl__job_add(j, kl__job_new(id, r));
    return j->newest;
}

/* Creates a job for the request and adds it to the list. The caller holds the lock. */
static enum kl_rc create_job(
    struct kl__jobs *j, const struct kl__job_request *r, struct kl__job **ret, struct kl_err *err) {
    const struct kl__known_kind *k = kl__job_kind_named(j, r->kind);
    KL_ASSERT(k != NULL && k->kind->forget == NULL);
    if (j->stopping) {
        return kl_fail(err, KL_E_SHUTTING_DOWN, "the server is shutting down");
    }
    size_t n_unfinished = count_unfinished(j);
    if (n_unfinished >= queue_limit(k)) {
        return kl_fail(
            err, KL_E_OVERLOADED, "the job queue is full (%zu jobs are waiting); try again later", n_unfinished);
    }
    const struct kl__job *same = r->key.len > 0 ? find_active(j, r->key, r->kind, r->table) : NULL;
    if (same != NULL) {
        return kl_fail(err, KL_E_EXISTS, "Job with idempotency key '%s' is already running or queued", same->key);
    }
    *ret = add_new_job(j, k->kind->prefix, r);
    return KL_OK;
}

enum kl_rc kl__job_submit(
    struct kl_engine *e, const struct kl__job_request *r, char ret_id[KL__JOB_ID_BYTES], struct kl_err *err) {
    struct kl__jobs *j = e->jobs;
    struct kl__job *job = NULL;
    KL_TRY(check_request(r, err));
    pthread_mutex_lock(&j->lock);
    enum kl_rc rc = create_job(j, r, &job, err);
    if (job != NULL) {
        memcpy(ret_id, job->id, sizeof(job->id));
        job->busy = true;
        rc = kl__job_save(j, job, err);
        job->busy = false;
        if (job->successor != NULL) {
            kl__job_adopt_successor(j, job);
        } else if (rc != KL_OK) {
            kl__job_drop(job);
        } else if (job->status == KL__JOB_CANCELLED) {
            job->finished_us = job->updated_us;
        } else {
            kl__job_set_status(job, KL__JOB_QUEUED);
            kl__jobs_wake(j);
        }
    }
    pthread_mutex_unlock(&j->lock);
    return rc;
}

enum kl_rc kl__table_job(struct kl_engine *e, const char *kind, const struct kl_table *t, struct kl_slice subject,
    char ret_id[KL__JOB_ID_BYTES], struct kl_err *err) {
    char parameters[256], key[256];
    snprintf(parameters, sizeof(parameters), "{\"table_id\":\"%s\",\"table_type\":\"%s\"}", t->qualified.ptr,
        t->type == KL_TABLE_USER ? "User" : "Shared");
    snprintf(key, sizeof(key), "%s-%s-%s", kind, t->ns, t->name);
    const struct kl__job_request r = {.kind = kind,
        .table = t->id,
        .subject = subject,
        .parameters = kl_slice_str(parameters),
        .key = kl_slice_str(key)};
    return kl__job_submit(e, &r, ret_id, err);
}

bool kl__job_adopt(struct kl__jobs *j, const char *id, const struct kl__job_request *r) {
    pthread_mutex_lock(&j->lock);
    struct kl__job *job = kl__job_find(j, kl_slice_str(id));
    bool has_space =
        job != NULL || r->ignores_limit || count_unfinished(j) < queue_limit(kl__job_kind_named(j, r->kind));
    if (job == NULL && has_space) {
        job = kl__job_new(id, r);
        kl__job_add(j, job);
    }
    if (job != NULL && (job->status == KL__JOB_NEW || has_ended(job))) {
        kl__job_set_status(job, KL__JOB_QUEUED);
        job->finished_us = 0;
        job->retries = 0;
        job->stop = false;
        kl__jobs_wake(j);
    }
    pthread_mutex_unlock(&j->lock);
    return has_space;
}

enum kl_rc kl__job_cancel(struct kl_engine *e, struct kl_slice id, struct kl_err *err) {
    struct kl__jobs *j = e->jobs;
    enum kl_rc rc;
    pthread_mutex_lock(&j->lock);
    struct kl__job *job = kl__job_find(j, id);
    if (job == NULL) {
        rc = kl_fail(err, KL_E_NOT_FOUND, "Job %.*s not found", KL_FMT(id));
    } else if (job->status >= KL__JOB_COMPLETED) {
        rc = kl_fail(err, KL_E_EXEC, "Cannot cancel job in status '%s'", kl__job_status_name(job->status));
    } else if (job->last_step) {
        rc = kl_fail(err, KL_E_EXEC, "job %s is about to finish and can no longer be cancelled", job->id);
    } else {
        kl__job_set_status(job, KL__JOB_CANCELLED);
        job->stop = true;
        job->updated_us = kl_clock_wall_us();
        job->finished_us = job->busy ? 0 : job->updated_us;
        rc = kl__job_save(j, job, err);
    }
    pthread_mutex_unlock(&j->lock);
    return rc;
}

/* ---- jobs of tasks ---- */

struct kl__job *kl__job_begin_transient(struct kl_engine *e, const struct kl__job_request *r) {
    struct kl__job *job = NULL;
    pthread_mutex_lock(&e->jobs->lock);
    if (r->key.len == 0 || find_active(e->jobs, r->key, r->kind, r->table) == NULL) {
        job = add_new_job(e->jobs, "TA", r);
        job->is_transient = job->busy = true;
        kl__job_set_status(job, KL__JOB_RUNNING);
        job->started_us = job->created_us;
        job->node = (uint16_t)e->options.server_info.node_id;
    }
    pthread_mutex_unlock(&e->jobs->lock);
    return job;
}

void kl__job_end_transient(struct kl__job *job) {
    struct kl__jobs *j = job->jobs;
    pthread_mutex_lock(&j->lock);
    job->busy = false;
    job->finished_us = kl_clock_wall_us();
    if (job->status != KL__JOB_CANCELLED) { /* KILL JOB has stored a record, which must expire */
        kl__job_drop(job);
    }
    pthread_mutex_unlock(&j->lock);
}

bool kl__job_has_ended(struct kl__jobs *j, struct kl_slice id, bool if_absent) {
    pthread_mutex_lock(&j->lock);
    const struct kl__job *job = kl__job_find(j, id);
    bool ended = j->started && (job != NULL ? has_ended(job) && !job->is_replicating : if_absent);
    pthread_mutex_unlock(&j->lock);
    return ended;
}

bool kl__job_is_part(const struct kl__job *job) { return job->is_part; }

bool kl__job_needs_groups(struct kl_engine *e, const struct kl__job *job) {
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    const struct kl_table *t = kl_cat_table_by_id(cat, job->table);
    bool is_shared = t != NULL && kl_table_is_shared(t);
    kl_cat_release(cat);
    return !is_shared && !job->is_part && kl__has_other_groups(e) && kl__owns_global_data(e);
}

/* ---- start and stop ---- */

struct kl__jobs *kl__jobs_new(struct kl_engine *e) {
    struct kl__jobs *j = kl_xcalloc(1, sizeof(*j));
    pthread_condattr_t attr;
    j->engine = e;
    TAILQ_INIT(&j->finished.jobs);
    j->n_runners = e->options.job_threads > 0 ? KL_MIN(e->options.job_threads, THREADS_MAX) : THREADS;
    j->runners = kl_xcalloc(j->n_runners, sizeof(*j->runners));
    for (unsigned i = 0; i < j->n_runners; i++) {
        j->runners[i] = (struct kl__job_runner){.task = {.run = kl__job_runner_main}, .jobs = j};
    }
    struct kl_pool_options o = {
        .name = "jobs", .nice = JOBS_LOWERED, .background = true, .threads = j->n_runners, .capacity = j->n_runners};
    j->pool = kl_pool_new(&o);
    /* start the watchdog thread here, or it could inherit the low priority of the first job */
    kl_duckdb_watchdog_start();
    pthread_mutex_init(&j->lock, NULL);
    pthread_condattr_init(&attr);
    pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
    pthread_cond_init(&j->changed, &attr);
    pthread_condattr_destroy(&attr);
    return j;
}

void kl__jobs_free(struct kl__jobs *j) {
    if (j == NULL) {
        return;
    }
    kl_pool_free(j->pool);
    kl_duckdb_watchdog_stop();
    while (j->newest != NULL) {
        kl__job_drop(j->newest);
    }
    kl_map_deinit(&j->by_id);
    pthread_cond_destroy(&j->changed);
    pthread_mutex_destroy(&j->lock);
    free(j->runners);
    free(j);
}

/* Returns true if the process that started the job is still running, which means that it lost leadership and did not
 * crash. */
static bool node_is_still_up(const struct kl__job *job, const struct kl_raft_state *s) {
    for (const struct kl_raft_member *m = s->members; m < s->members + s->n_members; m++) {
        if (m->node == job->node) {
            return m->reachable && m->report.uptime_s > KL_MAX(kl_clock_wall_us() - job->started_us, 0) / KL_US_PER_SEC;
        }
    }
    return false;
}

/* Adjusts the state of a job that was left by a previous run of the server or by the previous leader. An unfinished job
 * is queued again. */
static void resume_job(struct kl__job *job, const struct kl_raft_state *s) {
    job->crashes += job->status == KL__JOB_RUNNING && !node_is_still_up(job, s);
    if (job->status < KL__JOB_COMPLETED) {
        job->status = KL__JOB_QUEUED;
    } else if (job->finished_us == 0) { /* the job was cancelled, but its thread never recorded the end */
        job->finished_us = job->updated_us;
    }
}

/* Adds the stored jobs to the list, and resumes them if `runs` is true. Corrupt records are logged and skipped. */
static enum kl_rc load_jobs(struct kl__jobs *j, bool runs, const struct kl_raft_state *s, struct kl_err *err) {
    struct kl_iter *it = kl_record_iter(j->engine->options.store, KL_META_JOB, NULL);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        struct kl__job *job;
        if (kl__job_decode(kl_iter_key(it), kl_iter_value(it), &job, err) != KL_OK) {
            /* a corrupt job record is not a reason to fail the startup */
            kl_log_error(TARGET, "%s; skipping it", err->msg);
            continue;
        }
        if (kl__job_find(j, kl_slice_str(job->id)) != NULL) { /* a thread is still working on the job */
            kl__job_free(job);
            continue;
        }
        if (runs) {
            resume_job(job, s);
        }
        kl__job_add(j, job);
    }
    return kl_iter_end(it, KL_OK, err);
}

/* Frees all jobs except those that a thread is working on. If `runs` is false, signals those to stop. */
static void drop_jobs(struct kl__jobs *j, bool runs) {
    for (struct kl__job *job = j->newest, *next; job != NULL; job = next) {
        next = job->next;
        if (!job->busy) {
            kl__job_drop(job);
        } else if (!runs) {
            job->stop = job->handed_over = true;
        }
    }
}

enum kl_rc kl__jobs_start(struct kl__jobs *j, bool runs, struct kl_err *err) {
    struct kl_raft_state s = {0};
    if (j->engine->cluster != NULL) {
        kl_raft_state(j->engine->cluster, &s);
    }
    pthread_mutex_lock(&j->lock);
    drop_jobs(j, runs);
    enum kl_rc rc = load_jobs(j, runs, &s, err);
    j->loaded = rc == KL_OK;
    j->started = j->loaded && runs;
    if (j->started && count_unfinished(j) > 0) {
        kl__jobs_wake(j);
    }
    pthread_mutex_unlock(&j->lock);
    return rc;
}

bool kl__jobs_are_loaded(struct kl__jobs *j) {
    pthread_mutex_lock(&j->lock);
    bool known = j->loaded;
    pthread_mutex_unlock(&j->lock);
    return known;
}

void kl__job_adopt_successor(struct kl__jobs *j, struct kl__job *job) {
    struct kl__job *successor = job->successor;
    job->successor = NULL;
    kl__job_replace(job, successor);
    if (j->started && successor->status < KL__JOB_COMPLETED) { /* this node has been elected again */
        kl__job_set_status(successor, KL__JOB_QUEUED);
        kl__jobs_wake(j);
    }
}

enum kl_rc kl__job_follow(struct kl__jobs *j, struct kl_slice key, struct kl_slice value, struct kl_err *err) {
    struct kl__job *job = NULL;
    if (value.ptr != NULL) {
        KL_TRY(kl__job_decode(key, value, &job, err));
    }
    struct kl_slice id = kl_slice_from(key, KL_MIN(key.len, (size_t)KL__JOB_KEY_BYTES - KL__JOB_ID_LEN));
    pthread_mutex_lock(&j->lock);
    struct kl__job *old = kl__job_find(j, id);
    if (old != NULL && old->busy) {
        kl__job_free(old->successor);
        old->successor = job;
    } else if (old != NULL && job != NULL) {
        kl__job_replace(old, job);
    } else if (old != NULL) {
        kl__job_drop(old);
    } else if (job != NULL) {
        kl__job_add(j, job);
    }
    pthread_mutex_unlock(&j->lock);
    return KL_OK;
}

void kl__jobs_stop(struct kl__jobs *j) {
    pthread_mutex_lock(&j->lock);
    j->stopping = true;
    for (struct kl__job *job = j->newest; job != NULL; job = job->next) {
        job->stop = true;
    }
    pthread_cond_broadcast(&j->changed);
    pthread_mutex_unlock(&j->lock);
    kl_pool_stop(j->pool);
}

void kl__jobs_sweep(struct kl_engine *e) {
    struct kl__jobs *j = e->jobs;
    struct saving x = {0};
    struct kl_err err;
    pthread_mutex_lock(&j->lock);
    drop_old(j, true, &x.expired);
    if (x.expired.len > 0 && run_saving(j, &x, false, &err) != KL_OK) {
        kl_log_error(TARGET, "could not remove old jobs: %s", err.msg);
    }
    pthread_mutex_unlock(&j->lock);
}

/* ---- system.jobs ---- */

const char *kl__job_status_name(enum kl__job_status s) {
    static const char *const names[] = {[KL__JOB_NEW] = "new",
        [KL__JOB_QUEUED] = "queued",
        [KL__JOB_RUNNING] = "running",
        [KL__JOB_RETRYING] = "retrying",
        [KL__JOB_COMPLETED] = "completed",
        [KL__JOB_SKIPPED] = "skipped",
        [KL__JOB_FAILED] = "failed",
        [KL__JOB_CANCELLED] = "cancelled"};
    return names[s];
}

/* Builds the job's view for system.jobs, with its progress appended to the message, and passes it to `visit`. */
static enum kl_rc visit_job(const struct kl__job *job, unsigned max_retries, kl__job_visit *visit, void *ctx) {
    char text[sizeof(job->message) + 16];
    unsigned permille = job->status == KL__JOB_RUNNING ? job->permille : 0;
    bool error = job->status == KL__JOB_FAILED || job->status == KL__JOB_RETRYING;
    if (permille > 0) {
        snprintf(text, sizeof(text), "%s%s(%u %%)", job->message, job->message[0] ? " " : "", permille / 10);
    } else {
        snprintf(text, sizeof(text), "%s", job->message);
    }
    bool pauses = job->status == KL__JOB_RETRYING;
    const struct kl__job_view v = {.id = job->id,
        .type = job->type,
        .subject = job->subject,
        .parameters = job->parameters,
        .key = job->key,
        .status = job->status,
        .message = error ? "" : text,
        .error = error ? text : "",
        .node = job->node,
        .retries = job->retries,
        .max_retries = max_retries,
        .progress = permille > 0 ? (int)permille / 10 : -1,
        .next_try_us = pauses ? kl_clock_wall_us() + (job->due_ns - kl_clock_mono_ns()) / 1000 : 0,
        .created_us = job->created_us,
        .updated_us = job->updated_us,
        .started_us = job->started_us,
        .finished_us = job->finished_us};
    return visit(ctx, &v);
}

enum kl_rc kl__jobs_each(struct kl__jobs *j, kl__job_visit *visit, void *ctx) {
    enum kl_rc rc = KL_OK;
    pthread_mutex_lock(&j->lock);
    for (const struct kl__job *job = j->newest; rc == KL_OK && job != NULL; job = job->next) {
        const struct kl__known_kind *k = kl__job_kind_named(j, job->type);
        rc = visit_job(job, k != NULL && k->kind->retried ? j->engine->options.job_retries : 0, visit, ctx);
    }
    pthread_mutex_unlock(&j->lock);
    return rc;
}

void kl__jobs_count(struct kl__jobs *j, struct kl__job_counts *ret) {
    *ret = (struct kl__job_counts){0};
    pthread_mutex_lock(&j->lock);
    for (const struct kl__job *job = j->newest; job != NULL; job = job->next) {
        ret->total++;
        ret->queued += job->status == KL__JOB_NEW || kl__job_waits(job);
        ret->running += job->status == KL__JOB_RUNNING;
        ret->failed += job->status == KL__JOB_FAILED;
        if (job->status == KL__JOB_COMPLETED && strcmp(job->type, "backup") == 0) {
            ret->last_backup_us = KL_MAX(ret->last_backup_us, job->started_us);
        }
    }
    pthread_mutex_unlock(&j->lock);
}
