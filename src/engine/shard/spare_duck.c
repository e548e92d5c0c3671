/* The spare DuckDB instance. See spare_duck.h. */
#include "engine/shard/spare_duck.h"

#include <stdlib.h>

struct create_task {
    struct kl_task task;
    struct kl_engine *engine;
};

struct kl_duck_options kl__duck_options(const struct kl_engine *e) {
    struct kl_duck_options o = {.memory_bytes = e->o.query_memory_bytes, .temp_dir = e->o.temp_dir};
    kl_sql_duck_natives(&o.natives, &o.n_natives);
    return o;
}

void kl__spare_duck_put(struct kl_engine *e, struct kl_duck *d) {
    kl_duck_free(d != NULL ? atomic_exchange(&e->spare_duck, d) : NULL);
}

/* Creates the spare instance on the background thread. A failure is not retried here; the next statement that needs an
 * instance reports the error. */
static void create_spare(struct kl_task *task) {
    struct create_task *m = KL_CONTAINER_OF(task, struct create_task, task);
    struct kl_engine *e = m->engine;
    const struct kl_duck_options o = kl__duck_options(e);
    struct kl_err ignored = {0};
    struct kl_duck *d;
    free(m);
    if (!e->stopping && kl_duck_new(&o, &d, &ignored) == KL_OK) {
        kl__spare_duck_put(e, d);
        e->creating_spare_duck = false;
    }
}

void kl__spare_duck_prepare(struct kl_engine *e) {
    if (e->spare_duck != NULL || e->creating_spare_duck || atomic_exchange(&e->creating_spare_duck, true)) {
        return;
    }
    struct create_task *m = kl_xmalloc(sizeof(*m));
    *m = (struct create_task){.task.run = create_spare, .engine = e};
    if (kl_pool_post(e->background, &m->task) != KL_OK) {
        free(m);
        e->creating_spare_duck = false;
    }
}

enum kl_rc kl__spare_duck_take(struct kl_engine *e, struct kl_duck **ret, struct kl_err *err) {
    const struct kl_duck_options o = kl__duck_options(e);
    *ret = atomic_exchange(&e->spare_duck, NULL);
    if (*ret == NULL) {
        KL_TRY(kl_duck_new(&o, ret, err));
    }
    kl__spare_duck_prepare(e);
    return KL_OK;
}
