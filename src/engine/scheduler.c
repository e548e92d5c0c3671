/* The module of scheduled jobs.
 *
 * A timer on the leader of group 0 queues a task for each job that is due. It reads cron.job only if a row has changed,
 * or the earliest next_run has passed. A task has three steps:
 *
 *   1  One transaction advances next_run and inserts the run, if the job is still due. Only the leader can commit it,
 *      and the command starts only afterward, so no run starts twice.
 *   2  The command runs (scheduled_command.h).
 *   3  Another transaction records its outcome.
 *
 * A job has at most one task. After a restart, an election, or the replacement of the tables, the timer cancels all
 * tasks and waits for them. A recovery task then marks the remaining runs as failed, before any job starts. */
#include "engine/scheduler.h"
#include "engine/all_users_job.h"
#include "engine/scheduled_command.h"
#include "modules/cron/jobs.h"
#include "modules/state.h"
#include "sql/lex/redact_error.h"
#include "storage/writer/module.h"
#include "storage/writer/shard_map.h"

#include <stdlib.h>
#include <unistd.h>

#define TARGET "cron"
#define POLL_MS 1000
#define THREADS 4
#define TASKS_MAX 2048
#define LOCK_WAIT_MS 200 /* a transaction that has changed a job delays only that job */
#define RETRY_MS 200
#define RECORD_ATTEMPTS 150 /* enough to outlast an election */
#define RECOVERY_ID 0       /* the job id of the recovery task; those of jobs start at 1 */
/* As in cron(8), a larger step of the clock is a correction. After a smaller one, no time is repeated. */
#define CORRECTION_US (3 * KL_US_PER_HOUR)

struct task {
    struct kl_task task;
    struct kl_engine *engine;
    struct task *next; /* protected by the scheduler's lock */
    int64_t job;
    _Atomic bool stop;
};

struct kl__scheduler {
    struct kl_pool *pool;
    _Atomic bool is_enabled;
    _Atomic bool has_resumed;    /* this node leads, and has loaded the unfinished writes over all users */
    _Atomic bool needs_recovery; /* no job may start */
    pthread_mutex_t lock;        /* a leaf lock */
    struct task *tasks;          /* queued and running tasks; protected by lock */

    /* Only the timer uses the following fields. */
    uint32_t table; /* id of cron.job, or 0 */
    int64_t version, earliest_us, polled_us;
};

/* ---- the list of tasks ---- */

/* Adds a task for the job and returns it, or returns NULL if the job has one. */
static struct task *add_task(struct kl_engine *e, int64_t job) {
    struct kl__scheduler *s = e->modules->scheduler;
    pthread_mutex_lock(&s->lock);
    struct task *t = s->tasks;
    while (t != NULL && t->job != job) {
        t = t->next;
    }

    struct task *added = NULL;
    if (t == NULL) {
        added = kl_xmalloc(sizeof(*added));
        *added = (struct task){.engine = e, .next = s->tasks, .job = job, .stop = e->stopping};
        s->tasks = added;
    }
    pthread_mutex_unlock(&s->lock);
    return added;
}

static void remove_task(struct task *t) {
    struct kl__scheduler *s = t->engine->modules->scheduler;
    pthread_mutex_lock(&s->lock);
    struct task **at = &s->tasks;
    while (*at != t) {
        at = &(*at)->next;
    }
    *at = t->next;
    pthread_mutex_unlock(&s->lock);
    free(t);
}

/* Cancels all tasks. Returns true if there are none. */
static bool cancel_tasks(struct kl__scheduler *s) {
    pthread_mutex_lock(&s->lock);
    bool is_idle = s->tasks == NULL;
    for (struct task *t = s->tasks; t != NULL; t = t->next) {
        t->stop = true;
    }
    pthread_mutex_unlock(&s->lock);
    return is_idle;
}

/* ---- writing the tables ---- */

/* Runs the extension's own statements as one transaction. `sink` may be NULL. */
static enum kl_rc write_tables(
    struct kl__request_runner *runner, const struct kl_exec_part *sql, struct kl_sink *sink, struct kl_err *err) {
    struct kl_exec x = {.session = {.user = KL_S("root"),
                            .role = KL_ROLE_SYSTEM,
                            .ns = kl_slice_str(kl_cron_namespace),
                            .request_id = KL_S(TARGET)},
        .parts = sql,
        .n_parts = 1,
        .transaction = true,
        .lock_timeout_ms = LOCK_WAIT_MS,
        .sink = sink};
    return kl__request_runner_commit(runner, &x, err);
}

/* Logs an error, unless it has another report or its cause passes by itself. */
static void log_error(const struct kl_engine *e, const char *action, enum kl_rc rc, const struct kl_err *err) {
    bool is_expected = rc == KL_E_NOT_FOUND || rc == KL_E_CANCELLED || rc == KL_E_DISK_FULL || kl_rc_retryable(rc) ||
                       err->state == KL_STATE_LOCK_NOT_AVAILABLE || e->stopping || e->follows;
    if (rc != KL_OK && !is_expected) {
        kl_log_error(TARGET, "could not %s: %s", action, err->msg);
    }
}

static void deactivate_jobs(struct kl__request_runner *runner, struct kl_slice user) {
    const struct kl_val name = kl_val_text(user);
    const struct kl_exec_part sql = {KL_S("UPDATE cron.job SET active = false, next_run = now(), nodename = NULL "
                                          "WHERE username = $1 AND (active OR next_run IS NOT NULL)"),
        &name, 1};
    struct kl_err err = {0};
    log_error(runner->engine_loop->engine, "deactivate the jobs of a dropped account",
        write_tables(runner, &sql, NULL, &err), &err);
}

static enum kl_rc find_active_job(void *ctx, const struct kl__cron_job *job, struct kl_err *err) {
    return (job->is_active || job->original != 0) && kl_slice_eq(job->user, *(struct kl_slice *)ctx) ? KL_E_EXISTS
                                                                                                     : KL_OK;
}

/* Implements kl__modules_layer.deactivate_jobs_of. A failure is only logged, because a job of a dropped account cannot
 * run, and is deactivated when it is next due. */
static void deactivate_jobs_of(struct kl_engine *e, struct kl_slice user) {
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    bool has_jobs = kl__cron_each_job(e, cat, find_active_job, &user, &(struct kl_err){0}) != KL_OK;
    kl_cat_release(cat);
    if (!has_jobs) {
        return;
    }

    struct kl__request_runner runner;
    kl_pool_wait_begin();
    if (kl__request_runner_init(&runner, e, &e->stopping)) {
        deactivate_jobs(&runner, user);
    }
    kl__request_runner_deinit(&runner);
    kl_pool_wait_end();
}

/* Implements kl__modules_layer.resume_jobs_of. */
static enum kl_rc resume_jobs_of(struct kl_engine *e, uint64_t original, struct kl_err *err) {
    if (!kl__cron_waits_for(e, original)) {
        return KL_OK;
    }
    kl_autofree char *text = kl_xprintf("%016llx", (unsigned long long)original);
    const struct kl_val id = kl_val_text(kl_slice_str(text));
    const struct kl_exec_part sql = {
        KL_S("UPDATE cron.job SET active = true, next_run = pg_catalog.cron_next_run(schedule, now()), nodename = NULL "
             "WHERE nodename = $1 AND NOT active AND next_run IS NOT NULL"),
        &id, 1};

    struct kl__request_runner runner;
    enum kl_rc rc = kl__request_runner_init(&runner, e, &e->stopping)
                        ? write_tables(&runner, &sql, NULL, err)
                        : kl_fail(err, KL_E_OVERLOADED, "the server is overloaded");
    kl__request_runner_deinit(&runner);
    return rc;
}

/* ---- a run, on a thread of the scheduler ---- */

struct run {
    struct kl_sink sink;
    struct kl_arena arena;
    struct kl_val id, started; /* identify the row, even if the extension has been created again */
    struct kl__scheduled_command command;
};

static enum kl_rc keep_run(struct kl_sink *sink, const struct kl_val *row, struct kl_err *err) {
    struct run *run = KL_CONTAINER_OF(sink, struct run, sink);
    run->id = row[0];
    run->started = row[1];
    run->command.user = kl_arena_dup(&run->arena, kl_val_slice(&row[2]));
    run->command.sql = kl_arena_dup(&run->arena, kl_val_slice(&row[3]));
    return KL_OK;
}

/* Commits step 1, and deletes all but the job's last 1,000 runs. Returns KL_E_NOT_FOUND if the job is not due. */
static enum kl_rc begin_run(struct kl__request_runner *runner, struct run *run, struct kl_err *err) {
#define IS_DUE " WHERE jobid = $1 AND active AND next_run <= now()"
    const struct kl_val job = kl_val_int(KL_T_BIGINT, run->command.job);
    const struct kl_exec_part sql = {
        KL_S("INSERT INTO cron.job_run_details (jobid, database, username, command, status, start_time) "
             "SELECT jobid, database, username, command, 'running', now() FROM cron.job" IS_DUE
             " RETURNING runid, start_time, username, command;"
             "UPDATE cron.job SET next_run = pg_catalog.cron_next_run(schedule, now())" IS_DUE ";"
             "DELETE FROM cron.job_run_details WHERE jobid = $1 AND runid <= "
             "(SELECT runid FROM cron.job_run_details WHERE jobid = $1 ORDER BY runid DESC OFFSET 1000 LIMIT 1)"),
        &job, 1};
    KL_TRY(write_tables(runner, &sql, &run->sink, err));
    return run->command.sql.ptr != NULL ? KL_OK : KL_E_NOT_FOUND;
}

/* Commits step 3. It is repeated until the task is canceled, after which a recovery completes the row. */
static void end_run(struct kl__request_runner *runner, struct run *run, enum kl_rc rc, const struct kl_err *failure) {
    const char *message = run->command.result;
    if (rc != KL_OK) {
        message = kl_arena_printf(&run->arena, "ERROR: %s%s%s", failure->msg[0] != '\0' ? failure->msg : kl_rc_name(rc),
            failure->hint[0] != '\0' ? "\nHINT: " : "", failure->hint);
    }
    const struct kl_val params[] = {run->id, run->started,
        kl_val_text(rc == KL_OK ? KL_S("succeeded") : KL_S("failed")), kl_val_text(kl_slice_str(message)),
        kl_val_int(KL_T_DATETIME, kl_clock_wall_us())};
    const struct kl_exec_part sql = {KL_S("UPDATE cron.job_run_details SET status = $3, return_message = $4, "
                                          "end_time = $5 WHERE runid = $1 AND start_time = $2"),
        params, KL_LEN(params)};

    struct kl_err err = {0};
    for (int attempt = 1; !*runner->stop && (rc = write_tables(runner, &sql, NULL, &err)) != KL_OK; attempt++) {
        if (attempt == RECORD_ATTEMPTS) { /* the recovery marks the run as failed */
            struct kl_engine *e = runner->engine_loop->engine;
            log_error(e, "record the end of a run", rc, &err);
            e->modules->scheduler->needs_recovery = true;
            return;
        }
        usleep(RETRY_MS * 1000);
    }
}

static bool is_dropped(struct kl_engine *e, struct kl_slice user) {
    enum kl_role role;
    return kl_user_role_at(e->options.store, NULL, user, &role, &(struct kl_err){0}) == KL_E_NOT_FOUND;
}

/* Runs the three steps for a job, unless it is no longer due or must wait. */
static void run_job(struct kl__request_runner *runner, int64_t job) {
    /* The write of an interrupted run resumes by itself, and the next run waits for it. */
    struct kl_engine *e = runner->engine_loop->engine;
    char reason[KL__COMMAND_REASON_BYTES];
    if (kl__all_users_job_has_reason(e, kl__command_reason(job, reason))) {
        return;
    }

    struct run run = {.sink = kl__discarding_sink(), .command.job = job};
    struct kl_err err = {0};
    run.sink.row = keep_run;
    kl_arena_init(&run.arena, 0);
    enum kl_rc rc = begin_run(runner, &run, &err);
    if (rc == KL_OK) {
        rc = kl__command_run(runner, &run.command, &err);
        kl_sql_redact_error(&err);
        end_run(runner, &run, rc, &err);
        if (is_dropped(e, run.command.user)) {
            deactivate_jobs(runner, run.command.user);
        }
    } else {
        log_error(e, "start a scheduled job", rc, &err);
    }
    kl_arena_deinit(&run.arena);
}

/* Fails the runs that no task will complete, and brings forward the times that a wrong clock has produced. */
static enum kl_rc recover(struct kl__request_runner *runner, struct kl_err *err) {
    const struct kl_val limit = kl_val_int(KL_T_DATETIME, kl_clock_wall_us() + CORRECTION_US);
    const struct kl_exec_part sql = {
        KL_S("UPDATE cron.job_run_details SET status = 'failed', end_time = now(), return_message = "
             "'ERROR: the run was interrupted by a restart, a change of leader or a restore, and may have had an "
             "effect' WHERE status = 'running';"
             "UPDATE cron.job SET next_run = pg_catalog.cron_next_run(schedule, now()) "
             "WHERE active AND next_run > pg_catalog.cron_next_run(schedule, $1)"),
        &limit, 1};
    return write_tables(runner, &sql, NULL, err);
}

/* The state of a thread. Its runner is created for the first task. */
struct worker {
    struct kl__request_runner runner;
    bool has_runner;
};

static void *new_worker(unsigned index, void *ctx) { return kl_xcalloc(1, sizeof(struct worker)); }

static void free_worker(void *state) {
    struct worker *w = state;
    if (w->has_runner) {
        kl__request_runner_deinit(&w->runner);
    }
    free(w);
}

/* Runs a task. If it cannot start, the next poll queues it again. */
static void run_task(struct kl_task *task) {
    struct task *t = KL_CONTAINER_OF(task, struct task, task);
    struct worker *w = kl_pool_thread_state();
    if (!w->has_runner && !(w->has_runner = kl__request_runner_init(&w->runner, t->engine, NULL))) {
        kl__request_runner_deinit(&w->runner);
    }
    w->runner.stop = &t->stop;
    bool can_start = w->has_runner && !t->stop;

    if (t->job == RECOVERY_ID) {
        struct kl_err err = {0};
        enum kl_rc rc = can_start ? recover(&w->runner, &err) : KL_E_CANCELLED;
        log_error(t->engine, "recover the interrupted runs", rc, &err);
        if (rc != KL_OK) {
            t->engine->modules->scheduler->needs_recovery = true;
        }
    } else if (can_start) {
        run_job(&w->runner, t->job);
    }
    w->runner.stop = NULL;
    remove_task(t);
}

/* ---- the timer ---- */

/* Queues a task for the job. Returns false if it has one already, or the task cannot be queued. */
static bool queue_task(struct kl_engine *e, int64_t job) {
    struct task *t = add_task(e, job);
    if (t == NULL) {
        return false;
    }
    t->task.run = run_task;
    if (kl_pool_post(e->modules->scheduler->pool, &t->task) != KL_OK) {
        remove_task(t);
        return false;
    }
    return true;
}

/* A job that is due keeps earliest_us in the past, so the polls read the table until its run has begun. */
static enum kl_rc queue_if_due(void *ctx, const struct kl__cron_job *job, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct kl__scheduler *s = e->modules->scheduler;
    s->earliest_us = KL_MIN(s->earliest_us, job->next_run_us);
    if (job->next_run_us <= s->polled_us) {
        (void)queue_task(e, job->id);
    }
    return KL_OK;
}

static enum kl_rc queue_due_jobs(struct kl_engine *e, const struct kl_cat *cat, struct kl_err *err) {
    struct kl__scheduler *s = e->modules->scheduler;
    int64_t version;
    KL_TRY(kl__cron_jobs_version(e, kl_cat_cron_jobs(cat), &version, err));
    if (version == s->version && s->polled_us < s->earliest_us) {
        return KL_OK;
    }

    s->version = -1;
    s->earliest_us = INT64_MAX;
    KL_TRY(kl__cron_each_job(e, cat, queue_if_due, e, err));
    s->version = version;
    return KL_OK;
}

/* Starts a recovery if one is needed, once the earlier tasks have ended. Returns true if jobs may start. */
static bool poll_recovery(struct kl_engine *e) {
    struct kl__scheduler *s = e->modules->scheduler;
    pthread_mutex_lock(&s->lock);
    bool is_recovering = s->tasks != NULL && s->tasks->job == RECOVERY_ID; /* it is the only task */
    pthread_mutex_unlock(&s->lock);
    if (is_recovering || !s->needs_recovery) {
        return !is_recovering;
    }

    if (cancel_tasks(s) && s->table != 0) {
        s->needs_recovery = false; /* cleared first, because the task may fail and set it again */
        s->version = -1;
        if (!queue_task(e, RECOVERY_ID)) {
            s->needs_recovery = true;
        }
    }
    return false;
}

/* Implements the timer. Without the extension, it only looks up a table. */
static void poll_jobs(struct kl_engine *e) {
    struct kl__scheduler *s = e->modules->scheduler;
    if (!s->is_enabled || !s->has_resumed || !kl__owns_global_data(e)) {
        return;
    }

    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    const struct kl_table *jobs = kl_cat_cron_jobs(cat);
    const uint32_t table = jobs != NULL ? jobs->id : 0;
    const int64_t now_us = kl_clock_wall_us();
    if (table != s->table || now_us < s->polled_us - CORRECTION_US) {
        s->needs_recovery = true;
    }
    s->table = table;
    s->polled_us = now_us;

    if (poll_recovery(e) && jobs != NULL && !kl_kv_failed(e->options.store)) {
        struct kl_err err = {0};
        log_error(e, "read the scheduled jobs", queue_due_jobs(e, cat, &err), &err);
    }
    kl_cat_release(cat);
}

/* ---- the commands that group 0 sends ---- */

/* The task prevents an overlap with a run whose sender has failed. */
static enum kl_rc serve_command(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct kl__scheduled_command command;
    enum kl_rc rc = kl__command_receive(e, request, &command, response, err);
    if (rc != KL_OK) {
        return rc == KL_E_UNCHANGED ? KL_OK : rc;
    }
    struct task *t = add_task(e, command.job);
    if (t == NULL) {
        return kl_fail(err, KL_E_EXEC, "the previous run of the job has not ended");
    }

    struct kl__request_runner runner;
    if (kl__request_runner_init(&runner, e, &t->stop)) {
        kl__command_serve(&runner, &command, response);
    } else {
        rc = kl_fail(err, KL_E_OVERLOADED, "the server is overloaded");
    }
    kl__request_runner_deinit(&runner);
    remove_task(t);
    return rc;
}

static const struct kl_peer_source command_service = {.kind = KL__COMMAND_SERVICE, .handle = serve_command};

/* ---- the module ---- */

void kl_engine_run_schedules(struct kl_engine *e) { e->modules->scheduler->is_enabled = true; }

static void init(struct kl_engine *e) {
    struct kl__scheduler *s = e->modules->scheduler = kl_xcalloc(1, sizeof(*s));
    e->modules->deactivate_jobs_of = deactivate_jobs_of;
    e->modules->resume_jobs_of = resume_jobs_of;
    pthread_mutex_init(&s->lock, NULL);
    s->pool = kl_pool_new(&(struct kl_pool_options){.name = "cron",
        .threads = THREADS,
        .capacity = TASKS_MAX,
        .thread_init = new_worker,
        .thread_deinit = free_worker});
}

static enum kl_rc resume(struct kl_engine *e, struct kl_err *err) {
    e->modules->scheduler->needs_recovery = true;
    e->modules->scheduler->has_resumed = true;
    return KL_OK;
}

static void become_follower(struct kl_engine *e) {
    e->modules->scheduler->has_resumed = false;
    (void)cancel_tasks(e->modules->scheduler);
}

static void stop(struct kl_engine *e) {
    (void)cancel_tasks(e->modules->scheduler);
    kl_pool_stop(e->modules->scheduler->pool);
}

static void deinit(struct kl_engine *e) {
    struct kl__scheduler *s = e->modules->scheduler;
    kl_pool_free(s->pool);
    KL_ASSERT(s->tasks == NULL);
    pthread_mutex_destroy(&s->lock);
    free(s);
}

const struct kl__module kl__scheduler_module = {
    .name = "scheduler",
    .timers = {{"scheduled jobs", poll_jobs, POLL_MS, POLL_MS, KL__ON_LEADER, KL__OWN_THREAD}},
    .services = {&command_service},
    .problems = {&kl__cron_stopped_problem},
    .init = init,
    .stop_producers = stop,
    .deinit = deinit,
    .become_follower = become_follower,
    .resume = resume,
};
