/* Uses the counters of SERIAL and identity columns during a write (shard/sequence.h). */
#include "engine/dml/dml.h"
#include "engine/shard/sequence.h"

void kl__last_id_record(struct kl_last_ids *last, struct kl_last_id id) {
    size_t at = 0;
    if (last == NULL) {
        return;
    }
    while (at < KL_LEN(last->of) - 1 && (last->of[at].table != id.table || last->of[at].column != id.column)) {
        at++;
    }
    memmove(last->of + 1, last->of, at * sizeof(id));
    last->of[0] = id;
}

enum kl_rc kl__dml_next_id(struct kl_serials *s, const struct kl_column *c, int64_t *ret, struct kl_err *err) {
    struct kl__dml *d = KL_CONTAINER_OF(s, struct kl__dml, serials);
    const struct kl__counter_ref ref = {d->t, c, d->scope};
    struct kl_batch *own = d->w->kind == KL__PRIVATE ? d->shard->batch : NULL;
    KL_TRY(kl__counter_next(d->w->engine, &ref, own, &d->w->counters, ret, err));
    kl__last_id_record(d->cmd->ctx->last_ids, (struct kl_last_id){d->t->id, c->id, *ret});
    return KL_OK;
}

/* Restarts the table's counters for TRUNCATE ... RESTART IDENTITY. Returns KL_E_COSTLY on a writer thread, because only
 * a transaction's private batch can roll back a restart. */
static enum kl_rc restart_counters(struct kl__dml *d) {
    for (const struct kl_column *c = d->t->cols; c < d->t->cols + d->t->n_cols; c++) {
        if (c->def.kind == KL_DEFAULT_SEQUENCE) {
            const struct kl__counter_ref ref = {d->t, c, d->scope};
            if (d->w->kind != KL__PRIVATE) {
                return KL_E_COSTLY;
            }
            KL_TRY(kl__counter_restart(d->w->engine, &ref, d->shard->batch, &d->w->counters, d->err));
        }
    }
    return KL_OK;
}

enum kl_rc kl__dml_end_counters(struct kl__dml *d, enum kl_rc rc) {
    struct kl__writer *w = d->w;
    rc = rc == KL_OK && d->cmd->bound->plan->restart ? restart_counters(d) : rc;
    if (w->kind == KL__ON_WRITER && w->counters.n > 0) {
        for (size_t i = 0; rc == KL_OK && i < w->counters.n; i++) {
            kl__counter_store(w->engine, w->counters.all[i], w->cat, d->shard, NULL);
        }
        kl__counters_release(&w->counters);
    }
    return rc;
}
