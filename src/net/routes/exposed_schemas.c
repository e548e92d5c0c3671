/* Applies supabase.schemas to the native endpoints whose URLs name a table. Runs on the request's event loop. */
#include "net/core/routing.h"
#include "net/routes/routes.h"
#include "request/user_statements.h"

enum kl_rc kl_net__check_exposed(struct kl_net__request *r, struct kl_slice ns, struct kl_err *err) {
    const struct kl_net_supabase *o = &r->loop->net->options.supabase;
    if (!o->enabled || o->user_sql || !kl_user_statements_apply(kl_net__engine(r), &r->session)) {
        return KL_OK;
    }

    kl_auto_cat *cat = kl_catalog_acquire(kl_engine_catalog(kl_net__engine(r)));
    const struct kl_slice name = kl_cat_resolve_namespace(cat, ns);
    for (size_t i = 0; i < o->n_schemas; i++) {
        if (kl_slice_eq(name, kl_cat_resolve_namespace(cat, kl_slice_str(o->schemas[i])))) {
            return KL_OK;
        }
    }
    return kl_fail(
        err, KL_E_PERMISSION_DENIED, "the schema is not in supabase.schemas, and supabase.user_sql is not set");
}
