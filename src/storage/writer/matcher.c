/* The matching stage of a writer; see matcher.h.
 *
 * The queue is a ring of jobs, each of which is a commit or a list of calls. A job stays in the ring until it has
 * completed, so the writer thread owns the listener's state whenever the ring is empty. */
#include "storage/writer/matcher.h"
#include "base/fault.h"
#include "storage/writer/turns.h"
#include "storage/writer/watchdog.h"

#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

#define JOBS_MAX 8
#define JOB_BYTES_MAX ((size_t)1 << 20) /* the writer reports a larger commit itself, instead of copying it */
#define BUSY_COMMANDS 4                 /* a batch of this size shows that clients have waited for the writer */
#define CORES_MIN 4
#define AWAIT_NS 200000000
#define NS_PER_SECOND 1000000000
#define FAULT_LAG_US 3000

struct job {
    struct kl_task *calls;
    struct kl_change *changes; /* owned, in one allocation with their bytes; each references its table */
    size_t n_changes;
    int64_t lowest_seq; /* the commit's value of kl__writer.unreported_seq */
    struct kl_snapshot *snap, *preceding;
    struct kl__cmd *commands;
    bool lags; /* set by the fault point, with which tests make the writer run ahead */
};

struct kl__matcher {
    struct kl__writer *writer;
    void (*finish)(struct kl__cmd *first);
    bool has_spare_core;
    pthread_mutex_t lock; /* protects the remaining fields; acquired before the locks of mailboxes */
    pthread_cond_t has_work, progressed;
    pthread_t thread;
    bool has_thread, is_stopping;
    struct job jobs[JOBS_MAX];
    uint64_t n_queued, n_done;
    struct kl_mailbox calls; /* calls that have not started */
    bool has_woken_writer;   /* the writer will call kl__matcher_take_calls again */
};

static __thread struct kl_snapshot *reported_snapshot, *preceding_snapshot;

struct kl_snapshot *kl__matcher_snapshot(void) {
    return reported_snapshot;
}

struct kl_snapshot *kl__matcher_preceding_snapshot(void) {
    return preceding_snapshot;
}

/* ---- the matcher's thread ---- */

static void capture_calls(struct kl_task *calls) {
    for (struct kl_task *t = calls; t != NULL; t = t->next) {
        if (t->run != NULL) {
            t->run(t);
        }
    }
}

static void run_calls(struct kl_task *calls) {
    for (struct kl_task *t = calls, *next; t != NULL; t = next) {
        next = t->next;
        struct kl_shard_call *c = KL_CONTAINER_OF(t, struct kl_shard_call, task);
        c->run(c);
    }
}

/* Runs the calls or reports the commit, releases the job, and finishes its commands. */
static void run_job(struct kl__matcher *m, const struct job *job) {
    KL_ASSERT(job->calls == NULL || (job->n_changes == 0 && job->commands == NULL));
    const struct kl_engine_options *o = &m->writer->engine->options;
    if (job->lags) {
        usleep(FAULT_LAG_US);
    }
    run_calls(job->calls);
    if (job->n_changes > 0) {
        reported_snapshot = job->snap;
        preceding_snapshot = job->preceding;
        o->listener.committed(o->listener.ctx, m->writer->index, job->changes, job->n_changes);
        reported_snapshot = preceding_snapshot = NULL;
    }

    kl_snapshot_release(o->store, job->snap);
    kl_snapshot_release(o->store, job->preceding);
    for (size_t i = 0; i < job->n_changes; i++) {
        kl_table_unref(job->changes[i].table);
    }
    free(job->changes);
    m->finish(job->commands);
}

/* Runs the queued jobs until the matcher stops. */
static void *matcher_main(void *arg) {
    struct kl__matcher *m = arg;
    char name[16];
    snprintf(name, sizeof(name), "writer-match-%u", m->writer->index % 100);
    kl_thread_name(name);

    pthread_mutex_lock(&m->lock);
    while (m->n_done < m->n_queued || !m->is_stopping) {
        if (m->n_done < m->n_queued) {
            const struct job *job = &m->jobs[m->n_done % JOBS_MAX];
            pthread_mutex_unlock(&m->lock);
            run_job(m, job);
            pthread_mutex_lock(&m->lock);
            m->n_done++;
            pthread_cond_broadcast(&m->progressed);
        } else {
            pthread_cond_wait(&m->has_work, &m->lock);
        }
    }
    pthread_mutex_unlock(&m->lock);
    return NULL;
}

/* Returns false if the thread cannot be started, in which case the writer does all work. The caller holds the lock. */
static bool ensure_thread(struct kl__matcher *m) {
    m->has_thread = m->has_thread || kl_thread_start(&m->thread, matcher_main, m) == 0;
    return m->has_thread;
}

void kl__matcher_init(struct kl__writer *w, void (*finish)(struct kl__cmd *first)) {
    struct kl__matcher *m = w->matcher = kl_xcalloc(1, sizeof(*m));
    m->writer = w;
    m->finish = finish;
    m->has_spare_core = kl_cpu_count() >= CORES_MIN || w->engine->n_writers > 1;
    kl_mailbox_init(&m->calls, SIZE_MAX);
    pthread_mutex_init(&m->lock, NULL);
    pthread_cond_init(&m->has_work, NULL);

    pthread_condattr_t monotonic;
    pthread_condattr_init(&monotonic);
    pthread_condattr_setclock(&monotonic, CLOCK_MONOTONIC);
    pthread_cond_init(&m->progressed, &monotonic);
    pthread_condattr_destroy(&monotonic);
}

void kl__matcher_stop(struct kl__writer *w) {
    struct kl__matcher *m = w->matcher;
    pthread_mutex_lock(&m->lock);
    m->is_stopping = true;
    pthread_cond_signal(&m->has_work);
    pthread_mutex_unlock(&m->lock);
    if (m->has_thread) {
        pthread_join(m->thread, NULL);
    }
    KL_ASSERT(m->n_done == m->n_queued);
}

void kl__matcher_deinit(struct kl__writer *w) {
    struct kl__matcher *m = w->matcher;
    kl_mailbox_deinit(&m->calls);
    pthread_cond_destroy(&m->progressed);
    pthread_cond_destroy(&m->has_work);
    pthread_mutex_destroy(&m->lock);
    free(m);
}

/* ---- the queue ---- */

/* Waits until the ring has at most `n` jobs. The caller holds the lock. */
static void wait_for_jobs(struct kl__matcher *m, uint64_t n) {
    while (m->n_queued - m->n_done > n) {
        KL__ACTIVITY("waiting for live queries to be matched");
        pthread_cond_wait(&m->progressed, &m->lock);
    }
}

static void enqueue(struct kl__matcher *m, struct job job) {
    pthread_mutex_lock(&m->lock);
    wait_for_jobs(m, JOBS_MAX - 1);
    KL_ASSERT(m->has_thread && !m->is_stopping);
    if (job.calls == NULL) {
        job.lowest_seq = atomic_exchange(&m->writer->unreported_seq, 0);
    }
    m->jobs[m->n_queued++ % JOBS_MAX] = job;
    pthread_mutex_unlock(&m->lock);
    pthread_cond_signal(&m->has_work);
}

void kl__matcher_drain(struct kl__writer *w) {
    pthread_mutex_lock(&w->matcher->lock);
    wait_for_jobs(w->matcher, 0);
    pthread_mutex_unlock(&w->matcher->lock);
}

bool kl__matcher_is_idle(struct kl__writer *w) {
    pthread_mutex_lock(&w->matcher->lock);
    bool is_idle = w->matcher->n_done == w->matcher->n_queued;
    pthread_mutex_unlock(&w->matcher->lock);
    return is_idle;
}

/* ---- commits ---- */

void kl__matcher_begin_commit(struct kl__writer *w) {
    const struct kl_engine_options *o = &w->engine->options;
    kl__matcher_end_commit(w);
    for (const struct kl_change *c = w->changes; o->listener.listens != NULL && c < w->changes + w->n_changes; c++) {
        bool needs_old_rows = c->op == KL_CHANGE_DELETE || (c->op == KL_CHANGE_UPDATE && c->old_row.len == 0);
        if (needs_old_rows && o->listener.listens(o->listener.ctx, c->table->id, c->shard, c->user)) {
            preceding_snapshot = kl_snapshot_take(o->store);
            return;
        }
    }
}

void kl__matcher_end_commit(struct kl__writer *w) {
    kl_snapshot_release(w->engine->options.store, preceding_snapshot);
    preceding_snapshot = NULL;
}

static bool has_subscribers(const struct kl_engine_listener *l, const struct kl_change *changes, size_t n) {
    for (const struct kl_change *c = changes; l->listens != NULL && c < changes + n; c++) {
        if (l->listens(l->ctx, c->table->id, c->shard, c->user)) {
            return true;
        }
    }
    return false;
}

static struct kl_slice copy_bytes(char **at, struct kl_slice bytes) {
    if (bytes.len == 0) {
        return KL_SLICE_NONE;
    }
    *at += bytes.len;
    return kl_slice(memcpy(*at - bytes.len, bytes.ptr, bytes.len), bytes.len);
}

/* Returns a copy of the changes as described for struct job, or NULL if it would exceed JOB_BYTES_MAX. */
static struct kl_change *copy_changes(const struct kl_change *changes, size_t n) {
    size_t bytes = n * sizeof(*changes);
    for (size_t i = 0; i < n && bytes <= JOB_BYTES_MAX; i++) {
        bytes += changes[i].user.len + changes[i].new_row.len + changes[i].old_row.len;
    }
    if (bytes > JOB_BYTES_MAX) {
        return NULL;
    }

    struct kl_change *copy = memcpy(kl_xmalloc(bytes), changes, n * sizeof(*changes));
    char *at = (char *)(copy + n);
    for (struct kl_change *c = copy; c < copy + n; c++) {
        kl_table_ref(c->table);
        c->user = copy_bytes(&at, c->user);
        c->new_row = copy_bytes(&at, c->new_row);
        c->old_row = copy_bytes(&at, c->old_row);
        c->actor = KL_SLICE_NONE;
        c->verdicts = NULL;
    }
    return copy;
}

bool kl__matcher_hand_over(struct kl__writer *w, const struct kl_change *changes, size_t n, struct kl__cmd *commands) {
    KL_ASSERT_ON_WRITER(w);
    struct kl__matcher *m = w->matcher;
    const struct kl_engine_options *o = &w->engine->options;
    size_t n_commands = 0;
    for (const struct kl__cmd *c = commands; c != NULL; c = c->next, n_commands++) {
        if (c->loop == NULL || c->committed != NULL) {
            return false; /* a writer thread must finish this command */
        }
    }

    /* A thread switch is worthwhile only if there is something to match, and the writer can do other work meanwhile. */
    bool lags = kl_fault("matcher.lag");
    bool is_busy = lags || (m->has_spare_core && (n_commands >= BUSY_COMMANDS || kl_mailbox_count(&w->box) > 0));
    if (kl__matcher_is_idle(w) && !(is_busy && has_subscribers(&o->listener, changes, n))) {
        return false;
    }
    pthread_mutex_lock(&m->lock);
    bool has_thread = ensure_thread(m);
    pthread_mutex_unlock(&m->lock);

    struct job job = {.n_changes = n, .commands = commands, .lags = lags};
    if (!has_thread) {
        return false;
    }

    /* The writer continues with later commits, so the job needs its own copy of the changes and of their snapshot. */
    if (n > 0) {
        job.changes = copy_changes(changes, n);
        if (job.changes == NULL) {
            return false;
        }
        job.snap = kl_snapshot_take(o->store);
    }
    job.preceding = preceding_snapshot;
    preceding_snapshot = NULL;
    enqueue(m, job);
    return true;
}

void kl__matcher_reported(struct kl__writer *w) {
    if (w->unreported_seq != 0) {
        pthread_mutex_lock(&w->matcher->lock);
        w->unreported_seq = 0;
        pthread_cond_broadcast(&w->matcher->progressed);
        pthread_mutex_unlock(&w->matcher->lock);
    }
}

/* Returns the lowest _seq of the newest unreported commit for which that is at most `seq`, or 0 if there is none. The
 * caller holds the lock. */
static int64_t find_unreported(const struct kl__matcher *m, int64_t seq) {
    int64_t lowest = m->writer->unreported_seq;
    for (uint64_t i = m->n_queued; i > m->n_done && (lowest == 0 || lowest > seq); i--) {
        lowest = m->jobs[(i - 1) % JOBS_MAX].lowest_seq;
    }
    return lowest <= seq ? lowest : 0;
}

bool kl__matcher_await(struct kl_engine *e, uint16_t shard, int64_t seq) {
    struct kl__matcher *m = e->writers[shard % e->n_writers].matcher;
    struct timespec until;
    clock_gettime(CLOCK_MONOTONIC, &until);
    until.tv_sec += (until.tv_nsec + AWAIT_NS) / NS_PER_SECOND;
    until.tv_nsec = (until.tv_nsec + AWAIT_NS) % NS_PER_SECOND;

    pthread_mutex_lock(&m->lock);
    int64_t awaited = find_unreported(m, seq);
    bool is_in_time = true;
    while (is_in_time && find_unreported(m, awaited) != 0) {
        is_in_time = pthread_cond_timedwait(&m->progressed, &m->lock, &until) == 0;
    }
    pthread_mutex_unlock(&m->lock);
    return is_in_time;
}

/* ---- calls ---- */

static void run_wakeup(struct kl_task *t) { free(t); }

/* Makes the writer dequeue a task. Returns false if it is stopping, unless `always` is true. Any thread. */
static bool wake_writer(struct kl__writer *w, bool always) {
    struct kl_task *t = kl_xcalloc(1, sizeof(*t));
    t->run = run_wakeup;
    enum kl_rc rc = kl__post_in_turn(&w->box, w->turn_counts, t, KL__EVERY_TURN);
    if (rc == KL_E_SHUTTING_DOWN && !always) {
        free(t);
        return false;
    }
    if (rc != KL_OK) {
        kl_mailbox_post_always(&w->box, t);
    }
    return true;
}

bool kl__matcher_call(struct kl_engine *e, struct kl_shard_call *c, void (*capture)(struct kl_task *t)) {
    struct kl__matcher *m = e->writers[c->shard % e->n_writers].matcher;
    c->task.run = capture;
    pthread_mutex_lock(&m->lock);
    bool is_accepted = m->has_woken_writer = m->has_woken_writer || wake_writer(m->writer, false);
    if (is_accepted) {
        kl_mailbox_post_always(&m->calls, &c->task);
    }
    pthread_mutex_unlock(&m->lock);
    return is_accepted;
}

struct kl_task *kl__matcher_take_calls(struct kl__writer *w) {
    KL_ASSERT_ON_WRITER(w);
    struct kl__matcher *m = w->matcher;
    struct kl_task *calls = NULL;
    pthread_mutex_lock(&m->lock);
    if (m->has_woken_writer) {
        calls = kl_mailbox_take(&m->calls, KL__DRAIN_MAX);
        m->has_woken_writer = kl_mailbox_count(&m->calls) > 0 && wake_writer(w, true);
    }
    pthread_mutex_unlock(&m->lock);
    return calls;
}

void kl__matcher_start_calls(struct kl__writer *w, struct kl_task *calls) {
    KL_ASSERT(w->first == NULL);
    if (calls == NULL) {
        return;
    }

    KL__ACTIVITY("registering live queries");
    capture_calls(calls);
    if (kl__matcher_is_idle(w)) {
        run_calls(calls);
    } else {
        enqueue(w->matcher, (struct job){.calls = calls});
    }
}
