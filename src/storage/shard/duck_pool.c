/* The pool of DuckDB instances. See duck_pool.h. */
#include "storage/shard/duck_pool.h"

#include <stdlib.h>

#define IDLE_MS 2000 /* creating an instance takes 10 ms, which is negligible at this interval */
#define FILE_PLANS 8 /* a statement over files is specific to one partition, and is obsolete after its next flush */

struct idle {
    struct idle *older;
    struct kl_duck *duck;
    int64_t since_ms;
};

struct kl__duck_pool {
    struct kl_engine *engine;
    struct kl_task prepare;
    _Atomic bool is_prepared;
    pthread_mutex_t lock;                /* leaf lock */
    struct idle *newest[KL__DUCK_KINDS]; /* protected by lock */
};

static void free_instances(struct idle *list) {
    for (struct idle *older; list != NULL; list = older) {
        older = list->older;
        kl_duck_free(list->duck);
        free(list);
    }
}

/* Runs on the background thread. After a failure, the next statement that needs an instance reports the error. */
static void create_first(struct kl_task *task) {
    struct kl__duck_pool *p = KL_CONTAINER_OF(task, struct kl__duck_pool, prepare);
    const struct kl_duck_options o = kl__duck_options(p->engine, KL__DUCK_REGULAR);
    struct kl_err ignored = {0};
    struct kl_duck *d;
    if (!p->engine->stopping && kl_duck_new(&o, &d, &ignored) == KL_OK) {
        kl__duck_pool_put(p, KL__DUCK_REGULAR, d);
    }
}

struct kl__duck_pool *kl__duck_pool_new(struct kl_engine *e) {
    struct kl__duck_pool *p = kl_xcalloc(1, sizeof(*p));
    p->engine = e;
    p->prepare.run = create_first;
    pthread_mutex_init(&p->lock, NULL);
    return p;
}

void kl__duck_pool_free(struct kl__duck_pool *p) {
    if (p == NULL) {
        return;
    }
    for (int kind = 0; kind < KL__DUCK_KINDS; kind++) {
        free_instances(p->newest[kind]);
    }
    pthread_mutex_destroy(&p->lock);
    free(p);
}

const char *kl__duck_spill_dir(const struct kl_engine *e) {
    return e->options.user_keys != NULL ? e->options.spill_dir : e->options.temp_dir;
}

struct kl_duck_options kl__duck_options(const struct kl_engine *e, enum kl__duck_kind kind) {
    struct kl_duck_options o = {.memory_bytes = e->options.query_memory_bytes,
        .temp_dir = kl__duck_spill_dir(e),
        .max_prepared = kind == KL__DUCK_FILES ? FILE_PLANS : 0,
        .large_statements = kind == KL__DUCK_JOINS};
    return o;
}

void kl__duck_pool_prepare(struct kl__duck_pool *p) {
    if (!p->is_prepared && !atomic_exchange(&p->is_prepared, true)) {
        p->is_prepared = kl_pool_post(p->engine->background.thread, &p->prepare) == KL_OK;
    }
}

struct kl_duck *kl__duck_pool_take(struct kl__duck_pool *p, enum kl__duck_kind kind) {
    pthread_mutex_lock(&p->lock);
    kl_autofree struct idle *idle = p->newest[kind];
    p->newest[kind] = idle != NULL ? idle->older : NULL;
    pthread_mutex_unlock(&p->lock);
    return idle != NULL ? idle->duck : NULL;
}

void kl__duck_pool_put(struct kl__duck_pool *p, enum kl__duck_kind kind, struct kl_duck *d) {
    struct idle *last = kl_xmalloc(sizeof(*last));
    const int64_t now_ms = kl_clock_mono_ms();
    pthread_mutex_lock(&p->lock);
    *last = (struct idle){.older = p->newest[kind], .duck = d, .since_ms = now_ms};
    p->newest[kind] = last;
    while (last->older != NULL && now_ms - last->older->since_ms < IDLE_MS) {
        last = last->older;
    }
    struct idle *expired = last->older;
    last->older = NULL;
    pthread_mutex_unlock(&p->lock);
    free_instances(expired);
}
