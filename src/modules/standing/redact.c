/* Implements redact.h. An entry keeps its key, so that the next backfill still publishes the row's deletion. */
#include "modules/standing/redact.h"
#include "modules/standing/internal.h"
#include "modules/state.h"
#include "storage/rpc/peers.h"

#include <stdlib.h>
#include <unistd.h>

#define POLL_MS 20
#define AWAIT_MS 60000

enum kl_rc kl__standing_await_shared(struct kl_engine *e, const _Atomic bool *stop, struct kl_err *err) {
    const struct kl_deadline until = {kl__deadline_in(AWAIT_MS), stop};
    struct kl__standing_key prefix;
    kl__standing_prefix(&prefix, &KL__SHARED_SCOPE, KL__STANDING_MARKER);
    kl_auto_iter *it = kl_iter_new(
        e->options.store, &(struct kl_iter_options){.cf = KL_CF_DEAD, .prefix = kl__standing_key_view(&prefix)});

    /* The iterator lists only the markers that existed at its creation. */
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        const struct kl_iter_options marker = {.cf = KL_CF_DEAD, .prefix = kl_iter_key(it)};
        while (kl_kv_has(e->options.store, &marker, err) != KL_E_NOT_FOUND) {
            KL_TRY(kl_deadline_check(&until, err));
            usleep(POLL_MS * 1000);
        }
    }
    return kl_iter_status(it, err);
}

struct replacement {
    struct kl__awaited awaited;
    struct kl_slice key, old_record, new_record;
};

/* Replaces the entry, unless a backfill has meanwhile written it from the current row. */
static enum kl_rc apply_replacement(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct replacement *x = KL_CONTAINER_OF(c, struct replacement, awaited.cmd);
    enum kl_rc rc = kl_batch_get(s->batch, KL_CF_DEAD, x->key, &w->value, &c->err);
    if (rc == KL_OK && kl_slice_eq(kl_buf_view(&w->value), x->old_record)) {
        kl_batch_put(s->batch, KL_CF_DEAD, x->key, x->new_record);
    }
    return rc == KL_E_NOT_FOUND ? KL_OK : rc;
}

/* Reduces the iterator's entry to its key. Its stamp becomes 0, so that the backfill evaluates the row again. */
static enum kl_rc redact_entry(struct kl_engine *e, struct kl_iter *it, const struct kl__standing_entry *entry,
    const struct kl_table *t, struct kl_err *err) {
    kl_auto_buf published = {0};
    kl_auto_buf record = {0};
    if (entry->published.len > 0) {
        kl__standing_keep_key(t, KL_SLICE_NONE, entry->published, &published);
    }
    const struct kl__standing_entry reduced = {
        .due_us = entry->due_us, .key = entry->key, .published = kl_buf_view(&published)};
    kl__standing_entry_encode(&reduced, &record);
    KL_ASSERT(!record.failed);

    struct replacement x = {
        .key = kl_iter_key(it), .old_record = kl_iter_value(it), .new_record = kl_buf_view(&record)};
    kl__awaited_init(&x.awaited, e, KL_SHARD_SHARED, apply_replacement);
    x.awaited.cmd.reads_batch = true;
    return kl__awaited_end(&x.awaited, kl__cmd_post(&x.awaited.cmd), err);
}

/* Redacts the row entries of a query, except for those that commits have kept up to date. */
static enum kl_rc redact_query(
    struct kl_engine *e, const struct kl__standing_query *q, struct kl_redactor *redactor, struct kl_err *err) {
    const struct kl__standing_definition *d = &q->definition;
    kl_autofree char *table_name = kl_xprintf("%.*s.%.*s", KL_FMT(d->table_ns), KL_FMT(d->table_name));
    bool is_matched = q->bound.plan != NULL && !q->is_behind;
    struct kl__standing_key prefix;
    kl__standing_state_key(&prefix, &KL__SHARED_SCOPE, d->id, KL__STANDING_ROW, KL_SLICE_NONE);
    kl_auto_iter *it = kl_iter_new(
        e->options.store, &(struct kl_iter_options){.cf = KL_CF_DEAD, .prefix = kl__standing_key_view(&prefix)});

    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        struct kl__standing_entry entry;
        if (!kl__standing_entry_decode(kl_iter_value(it), &entry) || (is_matched && entry.stamp == q->stamp)) {
            continue;
        }
        const struct kl_row_version version = {
            .table_id = d->table_id, .table_name = kl_slice_str(table_name), .key = entry.key};
        struct kl_redaction redaction;
        KL_TRY(redactor->inspect(redactor, &version, &redaction, err));
        if (redaction.extent == KL_REDACT_ROW || redaction.n_columns > 0) {
            KL_TRY(redact_entry(e, it, &entry, redaction.table, err));
        }
    }
    return kl_iter_status(it, err);
}

enum kl_rc kl__standing_redact(struct kl_engine *e, struct kl_redactor *redactor, struct kl_err *err) {
    struct kl__standing *s = e->modules->standing;
    KL_TRY(kl__standing_clean(e, &KL__SHARED_SCOPE, err));

    struct kl__standing_list outdated = {0};
    const struct kl_map_entry *en;
    pthread_rwlock_rdlock(&s->lock);
    const struct kl_map *over_all_rows = kl_map_get(&s->owners, KL_S(""));
    for (size_t it = 0; over_all_rows != NULL && (en = kl_map_next(over_all_rows, &it)) != NULL;) {
        struct kl__standing_query *q = en->value;
        if (q->bound.plan == NULL || q->is_behind || !q->is_current) {
            kl__standing_list_add(&outdated, q);
        }
    }
    pthread_rwlock_unlock(&s->lock);

    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < outdated.n; i++) {
        rc = redact_query(e, outdated.at[i], redactor, err);
    }
    kl__standing_list_clear(&outdated);
    free(outdated.at);
    return rc;
}
