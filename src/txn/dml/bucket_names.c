/* Rejects the bucket ids that routes of the Storage API use. See bucket_names.h. */
#include "txn/dml/bucket_names.h"
#include "catalog/bucket_tables.h"

/* The words that follow "object/" in the routes of supabase/bucket_url.c, where other routes have a bucket's id. */
static const char *const route_names[] = {
    "authenticated", "copy", "info", "list", "list-v2", "move", "public", "sign", "upload"};

enum kl_rc kl__dml_check_bucket_id(const struct kl__dml *d, const struct kl_val *vals) {
    const struct kl_table *t = d->table;
    if (!kl_slice_eq(t->qualified, KL_S("storage.buckets")) || t->n_pk != 1 || d->cmd->restored_heads != NULL ||
        !kl_cat_has_buckets(d->writer->cat)) {
        return KL_OK;
    }

    const struct kl_val *id = &vals[t->pk[0]];
    for (size_t i = 0; id->type == KL_T_TEXT && !id->null && i < KL_LEN(route_names); i++) {
        if (kl_slice_eq_str(kl_val_slice(id), route_names[i])) {
            kl_fail(d->err, KL_E_INVALID_INPUT, "bucket name \"%s\" is reserved for a route of the Storage API",
                route_names[i]);
            kl_err_hint(d->err, "Choose another id for the bucket, such as \"%s-files\".", route_names[i]);
            return KL_E_INVALID_INPUT;
        }
    }
    return KL_OK;
}
