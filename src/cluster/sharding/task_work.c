/* Runs this group's part of each task on a thread of its own; see tasks_internal.h. The job threads are not used,
 * because in group 0 they may all be waiting for tasks. */
#include "base/err_codec.h"
#include "cluster/sharding/tasks_internal.h"
#include "storage/writer/module.h"
#include "storage/writer/relay.h"

#include <stdlib.h>

#define RUNNING_MAX 32
#define POLL_MS 50

/* The list and is_done are protected by the layer's tasks.lock. The thread owns the rest until it sets is_done. */
struct kl__task_work {
    struct kl__task_work *next;
    struct kl__task task;
    const struct kl__task_kind *kind;
    struct kl_buf input;
    uint64_t number, receipt;
    int64_t first_id; /* identifies the term in which the work began */
    pthread_t thread;
    bool is_done;
    struct kl_err err;
};

/* Runs the job itself, and returns its message. Waits for the group's own job on the same table, such as a flush. */
static enum kl_rc run_job(struct kl__task *t, struct kl_err *err) {
    struct kl_engine *e = t->engine;
    const struct kl__job_request request = {
        .kind = t->job->type, .table = t->job->table, .parameters = KL_S("{}"), .key = kl_slice_str(t->job->id)};
    struct kl__job *listed = NULL;
    pthread_mutex_lock(&e->jobs->lock);
    const struct kl__known_kind *known = kl__job_kind_named(e->jobs, t->job->type);
    pthread_mutex_unlock(&e->jobs->lock);
    if (known == NULL) {
        return kl_fail(err, KL_E_UNSUPPORTED, "job type \"%s\" requires a newer version of KalamDB", t->job->type);
    }
    while (!kl__owns_global_data(e) && (listed = kl__job_begin_transient(e, &request)) == NULL) {
        KL_TRY(kl_deadline_check(&(struct kl_deadline){.cancelled = &t->job->stop}, err));
        kl__sharding_sleep(e, POLL_MS);
    }
    enum kl_rc rc = known->kind->run(e, t->job, err);
    if (listed != NULL) {
        kl__job_end_transient(listed);
    }
    if (rc == KL_OK) {
        kl_buf_puts(&t->result, t->job->message);
    }
    return rc == KL_E_UNCHANGED ? KL_OK : rc;
}

static const struct kl__task_kind *find_kind(const struct kl_engine *e, struct kl_slice name) {
    static const struct kl__task_kind whole_job = {.name = "", .run = run_job};
    for (size_t i = 0; i < e->registry.n; i++) {
        const struct kl__module *m = e->registry.modules[i];
        for (size_t k = 0; k < KL_LEN(m->tasks) && m->tasks[k] != NULL; k++) {
            if (kl_slice_eq_str(name, m->tasks[k]->name)) {
                return m->tasks[k];
            }
        }
    }
    return name.len == 0 ? &whole_job : NULL;
}

/* Runs the work, and issues a receipt if its kind needs one. */
static enum kl_rc run_work(struct kl__task_work *w, struct kl_err *err) {
    KL_TRY(kl_fault_check("task.run", err));
    KL_TRY(w->kind->run(&w->task, err));
    if (w->task.result.failed || w->task.result.len > KL__TASK_BYTES_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "the result of a task exceeds %zu bytes", KL__TASK_BYTES_MAX);
    }
    return kl__receipt_issue(w->task.engine, w->kind, &w->receipt, err);
}

/* Runs the work, and wakes the requests that wait for it. */
static void *work_main(void *arg) {
    struct kl__task_work *w = arg;
    struct kl__tasks *all = &w->task.engine->sharding->layer->tasks;
    kl_thread_name("task");
    w->err.rc = run_work(w, &w->err);
    if (!w->kind->quotes_no_values) {
        kl__hide_placed_values(w->task.engine, &w->err);
    }
    pthread_mutex_lock(&all->lock);
    w->is_done = true;
    pthread_cond_broadcast(&all->done);
    pthread_mutex_unlock(&all->lock);
    return NULL;
}

/* ---- the list; the caller holds the lock ---- */

static struct kl__task_work *find_work(const struct kl__tasks *all, const char *job) {
    struct kl__task_work *w = all->first;
    while (w != NULL && strcmp(w->task.job->id, job) != 0) {
        w = w->next;
    }
    return w;
}

static void free_work(struct kl__task_work *w) {
    kl__job_free(w->task.job);
    kl_buf_deinit(&w->task.result);
    kl_buf_deinit(&w->input);
    free(w);
}

/* Signals the work to stop, and removes it if it has. */
static void discard(struct kl__tasks *all, struct kl__task_work *w) {
    w->task.job->stop = true;
    if (w->is_done) {
        struct kl__task_work **at = &all->first;
        while (*at != w) {
            at = &(*at)->next;
        }
        *at = w->next;
        pthread_join(w->thread, NULL);
        free_work(w);
    }
}

/* Returns true if the outcome of the work must not be reported, because it was interrupted. */
static bool is_obsolete(const struct kl_engine *e, const struct kl__task_work *w) {
    enum kl_rc rc = w->is_done ? w->err.rc : KL_OK;
    return e->stopping || e->follows || e->first_id != w->first_id || w->task.job->stop || rc == KL_E_NOT_LEADER ||
           rc == KL_E_COMMIT_UNKNOWN || rc == KL_E_SHUTTING_DOWN;
}

/* Starts the work, unless too many tasks are running. */
static enum kl_rc start_work(
    struct kl_engine *e, const char *job, const struct kl__task_record *t, struct kl_err *err) {
    struct kl__tasks *all = &e->sharding->layer->tasks;
    const struct kl__task_kind *kind = find_kind(e, t->kind);
    if (kind == NULL) {
        return kl_fail(err, KL_E_UNSUPPORTED, "task \"%.*s\" requires a newer version of KalamDB", KL_FMT(t->kind));
    }
    size_t n = 0;
    for (const struct kl__task_work *other = all->first; other != NULL; other = other->next) {
        n += !other->is_done;
    }
    if (n >= RUNNING_MAX || e->stopping) {
        return KL_OK;
    }

    kl_autofree char *type = kl_xprintf("%.*s", KL_FMT(t->type));
    struct kl__task_work *w = kl_xmalloc(sizeof(*w));
    *w = (struct kl__task_work){.next = all->first, .kind = kind, .number = t->number, .first_id = e->first_id};
    kl_buf_slice(&w->input, t->input);
    w->task = (struct kl__task){.engine = e, .input = kl_buf_view(&w->input)};
    w->task.job = kl__job_new(job, &(struct kl__job_request){.kind = type, .table = t->table, .subject = t->subject});
    w->task.job->jobs = e->jobs;
    w->task.job->is_part = true;
    if (w->input.failed || kl_thread_start(&w->thread, work_main, w) != 0) {
        free_work(w);
        return kl_fail(err, KL_E_NOMEM, "could not start the thread of a task");
    }
    all->first = w;
    return KL_OK;
}

/* Starts the work if necessary, waits briefly, and appends its outcome to the response if it has one. */
static enum kl_rc poll_work(struct kl__sharding_call *call, const char *job, const struct kl__task_record *t,
    uint16_t wait_ms, struct kl_err *err) {
    struct kl_engine *e = call->engine;
    struct kl__tasks *all = &e->sharding->layer->tasks;
    struct kl__task_work *w = find_work(all, job);
    if (w != NULL && (w->number != t->number || is_obsolete(e, w))) {
        discard(all, w);
        w = find_work(all, job);
    }
    if (w == NULL) {
        KL_TRY(start_work(e, job, t, err));
    }
    if (w == NULL || !w->is_done) {
        kl__relay_wait_ms(&all->done, &all->lock, wait_ms);
        w = find_work(all, job);
    }
    if (w == NULL || !w->is_done || w->number != t->number || is_obsolete(e, w)) {
        return KL_OK;
    }
    kl_err_encode(&w->err, w->err.rc, call->response);
    if (w->err.rc == KL_OK) {
        kl_buf_lstr(call->response, kl_buf_view(&w->task.result));
        kl_buf_le64(call->response, w->receipt);
        return KL_OK;
    }
    discard(all, w); /* a retry of the job repeats the work */
    return KL_OK;
}

/* ---- entry points ---- */

enum kl_rc kl__serve_task(struct kl__sharding_call *call, struct kl_err *err) {
    struct kl_engine *e = call->engine;
    const struct kl_slice id = kl_read_bytes(&call->body, KL__JOB_ID_LEN);
    uint64_t number = kl_read_le64(&call->body);
    uint64_t position = kl_read_le64(&call->body);
    uint16_t wait_ms = kl_read_le16(&call->body);
    KL_TRY(kl__check_read(&call->body, err));
    KL_TRY(kl__wait_for_feed(e, position, err));
    kl__task_work_sweep(e); /* signals the tasks that have ended before a later one starts */

    char job[KL__JOB_ID_BYTES] = "";
    struct kl_pinned pin;
    struct kl__task_record t;
    memcpy(job, id.ptr, id.len);
    enum kl_rc rc = kl__task_read(e, id, &pin, &t, err);
    if (rc == KL_E_NOT_FOUND) {
        kl__task_work_stop(e, job);
    }
    if (rc == KL_E_NOT_FOUND || (rc == KL_OK && t.number != number)) { /* probe_group in tasks.c relies on this code */
        rc = kl_fail(err, KL_E_CANCELLED, "the task of job %s has ended", job);
    } else if (rc == KL_OK) {
        pthread_mutex_lock(&e->sharding->layer->tasks.lock);
        rc = poll_work(call, job, &t, wait_ms, err);
        pthread_mutex_unlock(&e->sharding->layer->tasks.lock);
    }
    kl_pinned_release(&pin);
    return rc;
}

void kl__task_work_stop(struct kl_engine *e, const char *job) {
    struct kl__tasks *all = &e->sharding->layer->tasks;
    pthread_mutex_lock(&all->lock);
    for (struct kl__task_work *w; (w = job != NULL ? find_work(all, job) : all->first) != NULL;) {
        bool is_running = !w->is_done;
        discard(all, w);
        if (is_running) {
            kl__relay_wait_ms(&all->done, &all->lock, POLL_MS);
        }
    }
    pthread_mutex_unlock(&all->lock);
}

void kl__task_work_sweep(struct kl_engine *e) {
    struct kl__tasks *all = &e->sharding->layer->tasks;
    pthread_mutex_lock(&all->lock);
    for (struct kl__task_work *w = all->first, *next; w != NULL; w = next) {
        struct kl_pinned pin;
        struct kl__task_record t;
        next = w->next;
        if (kl__task_read(e, kl_slice_str(w->task.job->id), &pin, &t, NULL) == KL_E_NOT_FOUND || is_obsolete(e, w)) {
            discard(all, w);
        }
        kl_pinned_release(&pin);
    }
    pthread_mutex_unlock(&all->lock);
}
