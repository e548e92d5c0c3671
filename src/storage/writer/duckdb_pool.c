/* The pool of DuckDB instances. See duckdb_pool.h. */
#include "storage/writer/duckdb_pool.h"

#include <stdlib.h>
#include <time.h>

#define IDLE_MS 2000   /* creating an instance takes 10 ms, which is negligible at this interval */
#define FILE_PLANS 8   /* a statement over files is specific to one partition, and is obsolete after its next flush */
#define PATIENCE_MS 50 /* if no instance is returned for this long, the others run long queries */
#define WAIT_MAX_MS 500

struct idle {
    struct idle *older;
    struct kl_duckdb *duck;
    int64_t since_ms;
};

struct kl__duckdb_pool {
    struct kl_engine *engine;
    struct kl_task prepare;
    _Atomic bool is_prepared;
    pthread_mutex_t lock; /* leaf lock */
    struct kind {         /* protected by lock */
        struct idle *newest;
        unsigned n_taken;
        int64_t returned_ms;
        pthread_cond_t returned;
    } kinds[KL__DUCKDB_KINDS];
};

static void free_instances(struct idle *list) {
    for (struct idle *older; list != NULL; list = older) {
        older = list->older;
        kl_duckdb_free(list->duck);
        free(list);
    }
}

/* Adds an idle instance, and frees the others of its kind that have not been used for a while. */
static void add_idle(struct kl__duckdb_pool *p, enum kl__duckdb_kind kind, struct kl_duckdb *d) {
    struct idle *last = kl_xmalloc(sizeof(*last));
    const int64_t now_ms = kl_clock_mono_ms();
    pthread_mutex_lock(&p->lock);
    *last = (struct idle){.older = p->kinds[kind].newest, .duck = d, .since_ms = now_ms};
    p->kinds[kind].newest = last;
    while (last->older != NULL && now_ms - last->older->since_ms < IDLE_MS) {
        last = last->older;
    }
    struct idle *expired = last->older;
    last->older = NULL;
    pthread_mutex_unlock(&p->lock);
    free_instances(expired);
}

/* Runs on the background thread. After a failure, the next statement that needs an instance reports the error. */
static void create_first(struct kl_task *task) {
    struct kl__duckdb_pool *p = KL_CONTAINER_OF(task, struct kl__duckdb_pool, prepare);
    const struct kl_duckdb_options o = kl__duckdb_options(p->engine, KL__DUCKDB_REGULAR);
    struct kl_err ignored = {0};
    struct kl_duckdb *d;
    if (!p->engine->stopping && kl_duckdb_new(&o, &d, &ignored) == KL_OK) {
        add_idle(p, KL__DUCKDB_REGULAR, d);
    }
}

struct kl__duckdb_pool *kl__duckdb_pool_new(struct kl_engine *e) {
    struct kl__duckdb_pool *p = kl_xcalloc(1, sizeof(*p));
    p->engine = e;
    p->prepare.run = create_first;
    pthread_mutex_init(&p->lock, NULL);
    for (int kind = 0; kind < KL__DUCKDB_KINDS; kind++) {
        pthread_cond_init(&p->kinds[kind].returned, NULL);
    }
    return p;
}

void kl__duckdb_pool_free(struct kl__duckdb_pool *p) {
    if (p == NULL) {
        return;
    }
    for (int kind = 0; kind < KL__DUCKDB_KINDS; kind++) {
        free_instances(p->kinds[kind].newest);
        pthread_cond_destroy(&p->kinds[kind].returned);
    }
    pthread_mutex_destroy(&p->lock);
    free(p);
}

const char *kl__duckdb_spill_dir(const struct kl_engine *e) {
    return e->options.user_keys != NULL ? e->options.spill_dir : e->options.temp_dir;
}

struct kl_duckdb_options kl__duckdb_options(const struct kl_engine *e, enum kl__duckdb_kind kind) {
    struct kl_duckdb_options o = {.memory_bytes = e->options.query_memory_bytes,
        .temp_dir = kl__duckdb_spill_dir(e),
        .max_prepared = kind == KL__DUCKDB_FILES ? FILE_PLANS : 0,
        .large_statements = kind == KL__DUCKDB_JOINS};
    return o;
}

void kl__duckdb_pool_prepare(struct kl__duckdb_pool *p) {
    if (!p->is_prepared && !atomic_exchange(&p->is_prepared, true)) {
        p->is_prepared = kl_pool_post(p->engine->background.thread, &p->prepare) == KL_OK;
    }
}

/* Returns the time of the clock that timed waits use, which tests cannot replace. */
static int64_t monotonic_ms(void) {
    struct timespec now;
    KL_MUST(clock_gettime(CLOCK_MONOTONIC, &now) == 0);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

/* Waits for an idle instance while short queries occupy all cores. Another instance would not finish the work sooner,
 * and every spare thread would soon have one. The caller holds the lock. */
static void await_idle(struct kl__duckdb_pool *p, struct kind *k) {
    const unsigned cores = p->engine->options.query_threads > 0 ? p->engine->options.query_threads : kl_cpu_count();
    const int64_t start_ms = monotonic_ms();
    while (k->newest == NULL && k->n_taken >= cores) {
        int64_t end_ms = KL_MIN(KL_MAX(start_ms, k->returned_ms) + PATIENCE_MS, start_ms + WAIT_MAX_MS);
        if (monotonic_ms() >= end_ms) {
            return;
        }
        const struct timespec end = {.tv_sec = end_ms / 1000, .tv_nsec = end_ms % 1000 * 1000000};
        pthread_cond_clockwait(&k->returned, &p->lock, CLOCK_MONOTONIC, &end);
    }
}

struct kl_duckdb *kl__duckdb_pool_take(struct kl__duckdb_pool *p, enum kl__duckdb_kind kind) {
    struct kind *k = &p->kinds[kind];
    pthread_mutex_lock(&p->lock);
    await_idle(p, k);
    kl_autofree struct idle *idle = k->newest;
    k->newest = idle != NULL ? idle->older : NULL;
    k->n_taken++;
    pthread_mutex_unlock(&p->lock);
    return idle != NULL ? idle->duck : NULL;
}

void kl__duckdb_pool_put(struct kl__duckdb_pool *p, enum kl__duckdb_kind kind, struct kl_duckdb *d) {
    struct kind *k = &p->kinds[kind];
    if (d != NULL) {
        add_idle(p, kind, d);
    }

    pthread_mutex_lock(&p->lock);
    KL_ASSERT(k->n_taken > 0);
    k->n_taken--;
    k->returned_ms = monotonic_ms();
    pthread_cond_signal(&k->returned);
    pthread_mutex_unlock(&p->lock);
}
