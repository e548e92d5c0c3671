/* User-defined types: enums and domains. Any thread.
 *
 * The value of an enum is the TEXT of its label, and kl_type.labels points to the definition. The value of a domain has
 * the base type, so a kl_type never points to a domain. */
#ifndef KL_TYPES_ENUM_H
#define KL_TYPES_ENUM_H

#include "base/base.h"

struct kl_domain; /* defined in catalog/domain.h */
struct kl_user_type {
    uint32_t id;        /* type ID, from the same counter as table IDs; 0 in the copy of the type that a column holds */
    int64_t created_us; /* identifies the type across renames, and distinguishes it from earlier types of that name */
    const char *ns, *name;
    const char **labels; /* labels in sort order */
    size_t n_labels;
    const struct kl_domain *domain; /* NULL for an enum; a domain has no labels */
};

/* Returns true if a and b are versions of one type, or are both NULL. */
static inline bool kl_user_type_same(const struct kl_user_type *a, const struct kl_user_type *b) {
    return a == b || (a != NULL && b != NULL && a->created_us == b->created_us);
}
/* Returns the 0-based position of a label, or -1 if the type has no such label. */
int kl_enum_position(const struct kl_user_type *e, struct kl_slice label);
/* Returns KL_E_TYPE with PostgreSQL's message for a string that is not a label of the enum named `type`. */
enum kl_rc kl_enum_fail(struct kl_slice type, struct kl_slice text, struct kl_err *err);

#endif
