/* Drops a namespace: first its tables, topics and enum types, and then the namespace itself. Runs on the thread that
 * changes the catalog. */
#include "catalog/allow_list.h"
#include "catalog/internal.h"

enum kl_rc kl_cat_empty_namespace(struct kl_catalog *c, struct kl_slice name, struct kl_err *err) {
    const struct kl_namespace *ns;
    KL_TRY(kl_catalog__find_namespace(c, name, &ns, err));
    struct kl_cat *draft = kl_catalog__draft(c);
    for (size_t i = draft->n_tables; i-- > 0;) {
        struct kl_table *t = draft->tables[i];
        if (kl_slice_ieq_str(name, t->ns)) {
            KL_TRY(kl_catalog__drop_table(c, t, err));
        }
    }
    for (size_t i = draft->n_topics; i-- > 0;) {
        if (kl_slice_ieq_str(name, draft->topics[i]->ns)) {
            kl_cat_drop_topic(c, draft->topics[i]);
        }
    }
    kl_catalog__store_functions(c, name, NULL);

    ns = kl_cat_namespace(draft, name);
    struct kl_catalog__ns *next = kl_catalog__ns_with_objects(
        kl_catalog__ns_new(kl_slice_str(ns->name), kl_slice_str(ns->options_json), ns->created_us, ns->n_tables), ns);
    next->pub.own_privileges = (struct kl_default_privileges){0};
    kl_catalog__allow_list_unref(next->pub.allowed);
    next->pub.allowed = NULL;
    kl_catalog__store_namespace(c, next);
    return kl_catalog__drop_types(c, name, err);
}

enum kl_rc kl_cat_drop_namespace(struct kl_catalog *c, struct kl_slice name, struct kl_err *err) {
    const struct kl_namespace *ns;
    KL_TRY(kl_catalog__find_namespace(c, name, &ns, err));
    struct kl_catalog__key key;
    kl_catalog__key(&key, KL_META_NAMESPACE, kl_slice_str(ns->name));
    /* Use the stored spelling of the namespace's name. Take it from `key`, because dropping the first table can free
     * `ns`. */
    name = kl_slice_from(kl_catalog__key_view(&key), 1);
    if (kl_slice_eq(name, KL_S("default")) || kl_slice_eq(name, KL_S("dba"))) {
        return kl_fail(err, KL_E_EXEC, "namespace \"%.*s\" is reserved and cannot be dropped", KL_FMT(name));
    }
    KL_TRY(kl_cat_empty_namespace(c, name, err));
    kl_batch_del(c->batch, KL_CF_META, kl_catalog__key_view(&key));
    kl_catalog__cat_del_ns(kl_catalog__draft(c), name);
    return KL_OK;
}
