/* Looks up enum types in a snapshot. Any thread. */
#include "catalog/internal.h"

const struct kl_enum *kl_cat_user_type(const struct kl_cat *cat, struct kl_slice ns, struct kl_slice name) {
    const struct kl_namespace *space = kl_cat_namespace(cat, ns);
    for (size_t i = 0; space && space->enums && i < space->enums->n; i++) {
        if (kl_slice_ieq_str(name, space->enums->all[i].name)) {
            return &space->enums->all[i];
        }
    }
    return NULL;
}

bool kl_catalog__enum_is_current(const struct kl_cat *cat, const struct kl_enum *e) {
    return !e || kl_catalog__same_enum(e, kl_cat_user_type(cat, kl_slice_str(e->ns), kl_slice_str(e->name)));
}
