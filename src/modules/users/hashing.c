/* The queue of password hashing jobs.
 *
 * Scheduling is fair between clients, where a client is an address or a logged-in account. Each job gets a turn number:
 * the one after its client's previous job, or the current turn if the client has no job waiting. The lowest turn runs
 * first, so a client that sends a hundred logins delays only its own. Because an attacker can have many addresses,
 * every second job is taken from known clients if any are waiting.
 *
 * The queue is bounded. When it is full, the job of an unknown client with the latest turn is rejected in favor of a
 * job with an earlier turn or from a known client.
 *
 * All jobs wait while root's initial password is being hashed, because an earlier login would fail spuriously. */
#include "modules/users/hashing.h"

#include <stdlib.h>

#define WAITING_MAX 256
/* Size of the hash table of the clients' last turn numbers; a collision only makes two clients wait a little
 * longer. */
#define CLIENT_SLOTS 1024
#define THREADS_MAX 4
#define HASHING_LOWERED 10 /* how much the threads' priority is lowered, so that queries take precedence */

struct kl__hashing {
    struct kl_pool *pool;
    pthread_mutex_t lock; /* protects the following fields */
    pthread_cond_t opened;
    struct kl__hash_job *waiting; /* queued jobs in order of arrival */
    size_t n_waiting;
    struct kl__hash_job *first; /* job that hashes root's initial password; NULL once a thread has taken it */
    uint64_t now; /* highest turn number of any job that has started; jobs with lower turn numbers run first */
    /* Turn number for each client's next job (one more than its latest job), indexed by client hash. */
    uint64_t last[CLIENT_SLOTS];
    uint64_t begun; /* number of jobs started */
    bool closed;    /* other jobs must wait, because root's initial password is being set */
    bool stopping;
};

struct kl__hashing *kl__hashing_new(void) {
    struct kl__hashing *h = kl_xcalloc(1, sizeof *h);
    unsigned threads = KL_MIN((kl_cpu_count() + 1) / 2, THREADS_MAX);
    h->pool = kl_pool_new(&(struct kl_pool_options){
        .name = "password", .threads = threads, .nice = HASHING_LOWERED, .capacity = WAITING_MAX + THREADS_MAX});
    pthread_mutex_init(&h->lock, NULL);
    pthread_cond_init(&h->opened, NULL);
    return h;
}

void kl__hashing_stop(struct kl__hashing *h) {
    pthread_mutex_lock(&h->lock);
    h->stopping = true;
    pthread_cond_broadcast(&h->opened);
    pthread_mutex_unlock(&h->lock);
    kl_pool_stop(h->pool);
}

void kl__hashing_free(struct kl__hashing *h) {
    if (h == NULL) {
        return;
    }
    kl_pool_free(h->pool);
    pthread_mutex_destroy(&h->lock);
    pthread_cond_destroy(&h->opened);
    free(h);
}

static struct kl__hash_job *take_job(struct kl__hashing *h, struct kl__hash_job **at) {
    struct kl__hash_job *j = *at;
    *at = j->next;
    h->n_waiting--;
    return j;
}

/* Removes and returns the next job to run. The caller holds the lock, and the queue must not be empty. */
static struct kl__hash_job *take_next(struct kl__hashing *h) {
    bool known_first = h->begun++ % 2 == 0;
    struct kl__hash_job **best = &h->waiting;
    for (struct kl__hash_job **at = &h->waiting->next; *at != NULL; at = &(*at)->next) {
        bool before = known_first && (*at)->known != (*best)->known ? (*at)->known : (*at)->turn < (*best)->turn;
        best = before ? at : best;
    }
    h->now = KL_MAX(h->now, (*best)->turn);
    return take_job(h, best);
}

/* Frees a queue slot for `j` by removing the last job in scheduling order among clients that have never authenticated.
 * Does so only if `j` is from a client that has authenticated or has an earlier turn. Returns the removed job, or NULL.
 * The caller holds the lock. */
static struct kl__hash_job *evict_job(struct kl__hashing *h, const struct kl__hash_job *j) {
    struct kl__hash_job **last = NULL;
    for (struct kl__hash_job **at = &h->waiting; *at != NULL; at = &(*at)->next) {
        if (!(*at)->known && (last == NULL || (*at)->turn >= (*last)->turn)) {
            last = at;
        }
    }
    return last != NULL && (j->known || (*last)->turn > j->turn) ? take_job(h, last) : NULL;
}

static void run_job(struct kl__hash_job *j, enum kl_rc rc) {
    j->rc = rc;
    j->run(j);
}

/* A pool task. One is posted for each queued job, but the job that it runs is chosen only when the task starts. */
struct turn {
    struct kl_task task;
    struct kl__hashing *hashing;
};

/* Returns the job for root's initial password if that is pending. Otherwise waits until that password is set or the
 * pool stops, and returns the next job, or NULL if the queue is empty. The caller holds the lock. */
static struct kl__hash_job *wait_for_job(struct kl__hashing *h) {
    if (h->first != NULL) {
        struct kl__hash_job *first = h->first;
        h->first = NULL;
        return first;
    }
    while (h->closed && !h->stopping) {
        pthread_cond_wait(&h->opened, &h->lock);
    }
    return h->waiting != NULL ? take_next(h) : NULL;
}

/* Takes the next job from the queue and runs it on the calling pool thread. The job gets an error code if the pool is
 * stopping or the job was canceled. */
static void run_turn(struct kl_task *t) {
    struct kl__hashing *h = KL_CONTAINER_OF(t, struct turn, task)->hashing;
    free(KL_CONTAINER_OF(t, struct turn, task));
    pthread_mutex_lock(&h->lock);
    struct kl__hash_job *j = wait_for_job(h);
    bool stopping = h->stopping;
    pthread_mutex_unlock(&h->lock);
    if (j != NULL) {
        bool cancelled = j->cancelled != NULL && atomic_load(j->cancelled);
        if (stopping) {
            run_job(j, KL_E_SHUTTING_DOWN);
        } else {
            run_job(j, cancelled ? KL_E_CANCELLED : KL_OK);
        }
    }
}

static struct turn *new_turn(struct kl__hashing *h) {
    struct turn *t = kl_xmalloc(sizeof(*t));
    *t = (struct turn){.task.run = run_turn, .hashing = h};
    return t;
}

/* Appends a job to the queue and advances its client's turn number, which orders the jobs. The caller holds the
 * lock. */
static void append_job(struct kl__hashing *h, struct kl__hash_job *j) {
    struct kl__hash_job **end = &h->waiting;
    while (*end != NULL) {
        end = &(*end)->next;
    }
    j->next = NULL;
    *end = j;
    h->n_waiting++;
    h->last[j->client % CLIENT_SLOTS] = j->turn + 1;
}

enum kl_rc kl__hashing_post(struct kl__hashing *h, struct kl__hash_job *j) {
    struct kl__hash_job *evicted = NULL;
    enum kl_rc rc = KL_OK;
    pthread_mutex_lock(&h->lock);
    j->turn = KL_MAX(h->now, h->last[j->client % CLIENT_SLOTS]);
    if (h->n_waiting < WAITING_MAX) {
        /* Posting the task before the job is queued is safe, because the task cannot pick a job until the lock is
         * released. */
        struct turn *t = new_turn(h);
        rc = kl_pool_post(h->pool, &t->task);
        if (rc != KL_OK) {
            free(t);
        }
    } else { /* the queue is full: evict a job, and let the new job reuse its pool task */
        evicted = evict_job(h, j);
        rc = evicted != NULL ? KL_OK : KL_E_OVERLOADED;
    }
    if (rc == KL_OK) {
        append_job(h, j);
    }
    pthread_mutex_unlock(&h->lock);
    if (evicted != NULL) {
        run_job(evicted, KL_E_OVERLOADED);
    }
    return rc;
}

void kl__hashing_first(struct kl__hashing *h, struct kl__hash_job *j) {
    pthread_mutex_lock(&h->lock);
    h->first = j;
    h->closed = true;
    pthread_mutex_unlock(&h->lock);
    kl_pool_post_always(h->pool, &new_turn(h)->task);
}

void kl__hashing_first_done(struct kl__hashing *h) {
    pthread_mutex_lock(&h->lock);
    h->closed = false;
    pthread_cond_broadcast(&h->opened);
    pthread_mutex_unlock(&h->lock);
}

bool kl__hashing_is_open(struct kl__hashing *h) {
    pthread_mutex_lock(&h->lock);
    bool open = !h->closed;
    pthread_mutex_unlock(&h->lock);
    return open;
}
