/* Identifies storage.buckets and storage.objects, which the server creates for Supabase's clients
 * (engine/bucket_tables.c). Afterward they are ordinary SHARED tables. Any thread. */
#ifndef KL_CATALOG_BUCKET_TABLES_H
#define KL_CATALOG_BUCKET_TABLES_H

#include "catalog/catalog.h"

#define KL_BUCKET_NAMESPACE "storage"
#define KL_OBJECT_FILE_COLUMN "kalam_file"

/* Returns true if storage.objects exists, and is not an application's own table of that name. */
static inline bool kl_cat_has_buckets(const struct kl_cat *cat) {
    const struct kl_table *t = kl_cat_table(cat, KL_S(KL_BUCKET_NAMESPACE), KL_S("objects"));
    for (size_t i = 0; t != NULL && t->type == KL_TABLE_SHARED && i < t->n_cols; i++) {
        if (t->cols[i].type.id == KL_T_FILE && strcmp(t->cols[i].name, KL_OBJECT_FILE_COLUMN) == 0) {
            return true;
        }
    }
    return false;
}

/* Returns true for either table. */
static inline bool kl_cat_is_bucket_table(const struct kl_cat *cat, const struct kl_table *t) {
    return (kl_slice_eq_str(t->qualified, "storage.buckets") || kl_slice_eq_str(t->qualified, "storage.objects")) &&
           kl_cat_has_buckets(cat);
}

#endif
