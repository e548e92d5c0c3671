/* Uses the counters of SERIAL and identity columns during a write (writer/sequence.h). */
#include "auth/sequence_privilege.h"
#include "catalog/sequence.h"
#include "storage/quota/unused_ids.h"
#include "storage/writer/sequence.h"
#include "txn/dml/dml.h"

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
    struct kl__counter_ref ref = {d->table, c, d->scope, d->cmd->ctx->counter_moves};
    if (c->def.kind == KL_DEFAULT_NEXTVAL) {
        struct kl_table *sequence;
        KL_TRY(kl_cat_default_sequence(d->writer->cat, d->table, &c->def, &sequence, err));
        KL_TRY(kl__lock_table_for_rows(d->writer, d->cmd->ctx->locker, sequence, d->scope.user, KL_LOCK_ROW_SHARE));
        ref.table = sequence;
        ref.column = &sequence->cols[0];
    }

    KL_TRY(kl_auth_need_next_default(d->cmd->ctx->session, ref.table, ref.column, err));

    /* A standalone sequence can have a wider type than the column. */
    int64_t max = kl_sequence_max(&(struct kl_sequence){.max = INT64_MAX}, c->type);
    int64_t usable = KL_MIN(max, kl_sequence_max(&ref.column->def.sequence, ref.column->type));
    KL_TRY(kl__unused_ids_take(d->writer->engine, d->cmd->ctx->session, d->table, usable, d->cmd->ctx->now_us, err));

    struct kl_batch *own = d->writer->kind == KL__PRIVATE ? d->shard->batch : NULL;
    KL_TRY(kl__counter_next(d->writer->engine, &ref, own, &d->writer->counters, ret, err));
    kl__last_id_record(d->cmd->ctx->last_ids, (struct kl_last_id){ref.table->id, ref.column->id, *ret});
    if (*ret > max || *ret < -max - 1) {
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE,
            "value %lld of sequence \"%s\" is out of range for column \"%s\"", (long long)*ret, ref.table->name,
            c->name);
    }
    return KL_OK;
}

/* Returns KL_E_NEEDS_POOL on a writer thread, because only a transaction's private batch can roll back a restart. */
static enum kl_rc restart_counter(struct kl__dml *d, const struct kl_table *t, const struct kl_column *c) {
    const struct kl__counter_ref ref = {.table = t, .column = c, .scope = d->scope};
    if (d->writer->kind != KL__PRIVATE) {
        return KL_E_NEEDS_POOL;
    }
    return kl__counter_restart(d->writer->engine, &ref, d->shard->batch, &d->writer->counters, d->err);
}

/* Restarts the sequences that the table owns, for TRUNCATE ... RESTART IDENTITY. */
static enum kl_rc restart_counters(struct kl__dml *d) {
    for (const struct kl_column *c = d->table->cols; c < d->table->cols + d->table->n_cols; c++) {
        if (c->def.kind == KL_DEFAULT_SEQUENCE) {
            KL_TRY(restart_counter(d, d->table, c));
        }
    }
    const struct kl_table *owned;
    for (size_t i = 0; (owned = kl_cat_next_owned_sequence(d->writer->cat, d->table, &i)) != NULL;) {
        KL_TRY(restart_counter(d, owned, &owned->cols[0]));
    }
    return KL_OK;
}

enum kl_rc kl__dml_end_counters(struct kl__dml *d, enum kl_rc rc) {
    struct kl__writer *w = d->writer;
    if (rc == KL_OK && d->cmd->bound->plan->restart) {
        rc = restart_counters(d);
    }
    if (w->kind == KL__ON_WRITER && w->counters.n > 0) {
        for (size_t i = 0; rc == KL_OK && i < w->counters.n; i++) {
            kl__counter_store(w->engine, w->counters.all[i], w->cat, d->shard, NULL);
        }
        kl__counters_release(&w->counters);
    }
    return rc;
}
