/* Comparison of catalog snapshots. See compare.h. */
#include "catalog/compare.h"
#include "catalog/internal.h"

struct kl_cat *kl_cat_ref(const struct kl_cat *cat) {
    struct kl_cat *held = (struct kl_cat *)cat;
    atomic_fetch_add_explicit(&held->refs, 1, memory_order_relaxed);
    return held;
}

static bool has_namespaces_of(const struct kl_cat *cat, const struct kl_cat *other) {
    for (size_t i = 0; i < other->n_ns; i++) {
        const struct kl_namespace *ns = &other->ns[i]->pub, *own = kl_cat_namespace(cat, kl_slice_str(ns->name));
        if (own != NULL ? own->types != ns->types || own->functions != ns->functions || own->usage != ns->usage
                        : ns->types != NULL || ns->functions != NULL || !kl_temporary_number(kl_slice_str(ns->name))) {
            return false;
        }
    }
    return true;
}

bool kl_cat_same_namespaces(const struct kl_cat *a, const struct kl_cat *b) {
    return has_namespaces_of(a, b) && has_namespaces_of(b, a);
}
