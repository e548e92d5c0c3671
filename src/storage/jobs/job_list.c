/* The jobs in memory. Each is in the list of all jobs, in a hash table by id and, depending on its status, in a queue.
 * Starting or finishing a job therefore costs the same however many are waiting. The caller holds jobs.lock. */
#include "storage/jobs/jobs_internal.h"

struct kl__known_kind *kl__job_kind_named(struct kl__jobs *j, const char *name) {
    for (size_t i = 0; i < j->n_kinds; i++) {
        if (strcmp(j->kinds[i].kind->name, name) == 0) {
            return &j->kinds[i];
        }
    }
    return NULL;
}

struct kl__job *kl__job_find(struct kl__jobs *j, struct kl_slice id) {
    return kl_map_get(&j->by_id, id);
}

static void leave_queue(struct kl__job *job) {
    if (job->queue != NULL) {
        TAILQ_REMOVE(&job->queue->jobs, job, queued);
        job->queue->n--;
        job->queue = NULL;
    }
}

void kl__job_set_status(struct kl__job *job, enum kl__job_status status) {
    struct kl__jobs *j = job->jobs;
    leave_queue(job);
    job->status = status;
    struct kl__known_kind *k = kl__job_waits(job) ? kl__job_kind_named(j, job->type) : NULL;
    if (k == NULL && status < KL__JOB_COMPLETED) {
        return;
    }

    job->queue = k != NULL ? &k->waiting : &j->finished;
    job->queue->n++;
    struct kl__job *older = TAILQ_LAST(&job->queue->jobs, kl__queued_jobs);
    while (older != NULL && older->number > job->number) {
        older = TAILQ_PREV(older, kl__queued_jobs, queued);
    }
    if (older != NULL) {
        TAILQ_INSERT_AFTER(&job->queue->jobs, older, job, queued);
    } else {
        TAILQ_INSERT_HEAD(&job->queue->jobs, job, queued);
    }
}

/* Inserts a job into the list at `link`, and into the hash table and its queue. */
static void insert(struct kl__jobs *j, struct kl__job *job, struct kl__job **link, uint64_t number) {
    job->jobs = j;
    job->number = number;
    job->link = link;
    job->next = *link;
    *link = job;
    if (job->next != NULL) {
        job->next->link = &job->next;
    }
    kl_map_put(&j->by_id, kl_slice_str(job->id), job);
    kl__job_set_status(job, job->status);
}

void kl__job_add(struct kl__jobs *j, struct kl__job *job) { insert(j, job, &j->newest, j->n_added++); }

void kl__job_drop(struct kl__job *job) {
    *job->link = job->next;
    if (job->next != NULL) {
        job->next->link = job->link;
    }
    leave_queue(job);
    kl_map_del(&job->jobs->by_id, kl_slice_str(job->id));
    kl__job_free(job);
}

void kl__job_replace(struct kl__job *old, struct kl__job *job) {
    struct kl__jobs *j = old->jobs;
    struct kl__job **link = old->link;
    const uint64_t number = old->number;
    kl__job_drop(old);
    insert(j, job, link, number);
}
