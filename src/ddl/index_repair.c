/* Discards the indexes that version 0.1.0 may have left incomplete; see index_repair.h. index_build.c builds them. */
#include "ddl/index_repair.h"
#include "catalog/reindex.h"
#include "ddl/change.h"

/* Resets the ready suspect indexes of one table in the draft, and sets *changed if it has any. */
static enum kl_rc reset_table(struct kl_catalog *catalog, uint32_t table, bool *changed, struct kl_err *err) {
    const struct kl_table *t = kl_cat_table_by_id(kl_catalog_draft(catalog), table);
    for (size_t i = 0; i < t->n_indexes; i++) {
        if (t->indexes[i].state == KL_INDEX_READY && kl__index_is_suspect(&t->indexes[i])) {
            KL_TRY(kl_cat_reindex(catalog, t, kl_slice_str(t->indexes[i].name), err));
            t = kl_cat_table_by_id(kl_catalog_draft(catalog), table); /* the definition has been replaced */
            *changed = true;
        }
    }
    return KL_OK;
}

enum kl_rc kl__index_reset_suspects(struct kl_engine *e, uint32_t table, struct kl_err *err) {
    bool changed = false;
    if (table != 0) {
        KL_TRY(reset_table(e->options.catalog, table, &changed, err));
    } else {
        kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
        for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
            KL_TRY(reset_table(e->options.catalog, kl_cat_table_at(cat, i)->id, &changed, err));
        }
    }
    return changed ? KL_OK : KL_E_UNCHANGED;
}
