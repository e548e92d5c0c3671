/* Applies the server-wide effects of a catalog change, whether it comes from a single statement (ddl/change.c) or from
 * a transaction that also commits rows (commit.c). The change is computed as the difference between two catalog
 * snapshots. */
#include "storage/archive/archive.h"
#include "storage/history/history.h"
#include "storage/writer/closed_tables.h"
#include "storage/writer/cursors.h"
#include "storage/writer/due/due.h"
#include "storage/writer/module.h"
#include "storage/writer/released_names.h"
#include "txn/txn.h"

/* Calls `visit` with the ID of each dropped table and index, whose rows or entries must be cleaned up, and with the
 * table's old definition. Views are skipped. */
static void each_removed(const struct kl_cat *before, const struct kl_cat *after,
    void (*visit)(void *ctx, uint32_t id, const struct kl_table *t), void *ctx) {
    for (struct kl_cat_diff d = {0}; kl_cat_diff(before, after, &d);) {
        if (d.old_table == NULL || d.old_table->type == KL_TABLE_VIEW) {
            continue;
        }
        if (d.new_table == NULL) {
            visit(ctx, d.old_table->id, d.old_table);
        }
        for (size_t i = 0; i < d.old_table->n_indexes; i++) {
            if (d.new_table == NULL || kl_table_index(d.new_table, d.old_table->indexes[i].id) == NULL) {
                visit(ctx, d.old_table->indexes[i].id, d.old_table);
            }
        }
    }
}

static void record_removed(void *batch, uint32_t id, const struct kl_table *t) { kl__cleanup_record(batch, id); }

void kl__catalog_record(struct kl__writer *w) {
    KL_ASSERT_ON_WRITER(w);
    KL_ASSERT(w->index == 0);
    struct kl_engine *e = w->engine;
    each_removed(w->cat, kl_catalog_draft(e->options.catalog), record_removed, kl__shard(e, KL_SHARD_META)->batch);
    kl__due_on_catalog_change(e, w->cat, kl_catalog_draft(e->options.catalog));
    kl__history_on_catalog_change(e, w->cat, kl_catalog_draft(e->options.catalog));
    kl__closed_tables_on_catalog_change(e, w->cat, kl_catalog_draft(e->options.catalog));
    kl__cursors_on_catalog_change(e, w->cat, kl_catalog_draft(e->options.catalog));
    kl__names_on_catalog_change(e, w->cat, kl_catalog_draft(e->options.catalog));
}

static void start_cleaning(void *engine, uint32_t id, const struct kl_table *t) { kl__cleanup_start(engine, id, t); }

void kl__catalog_publish(struct kl__writer *w, bool all, int64_t seq) {
    KL_ASSERT_ON_WRITER(w);
    KL_ASSERT(w->index == 0 && (!all || w->engine->pause.wanted));
    struct kl_engine *e = w->engine;
    const struct kl_cat *before = w->cat;
    kl_catalog_publish(e->options.catalog);
    struct kl_cat *after = kl_catalog_acquire(e->options.catalog);
    kl__tables_changed(e, before, after, seq);
    each_removed(before, after, start_cleaning, e);
    KL__EACH_MODULE (m, e, catalog_changed) {
        m->catalog_changed(e, before, after);
    }
    kl_cat_release(after);
    for (unsigned i = 0; i < (all ? e->n_writers : 1); i++) {
        kl__writer_refresh(&e->writers[i]);
    }
}
