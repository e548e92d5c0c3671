/* Looks up user-defined types in a snapshot. Any thread. */
#include "catalog/internal.h"

const struct kl_user_type *kl_cat_user_type(const struct kl_cat *cat, struct kl_slice ns, struct kl_slice name) {
    const struct kl_namespace *space = kl_cat_namespace(cat, ns);
    for (size_t i = 0; space && space->types && i < space->types->n; i++) {
        if (kl_slice_ieq_str(name, space->types->all[i].name)) {
            return &space->types->all[i];
        }
    }
    return NULL;
}

bool kl_catalog__type_is_current(const struct kl_cat *cat, const struct kl_user_type *e) {
    return !e || kl_catalog__same_type(e, kl_cat_user_type(cat, kl_slice_str(e->ns), kl_slice_str(e->name)));
}
