/* Enum types and domains (domain.h). This header is part of catalog.h.
 *
 * An enum value is stored, indexed and sent as the TEXT of its label. The type is stored in the record of its
 * namespace, and each column of that type has a copy, so a table definition alone determines which values are valid.
 * ALTER TYPE therefore adds a schema version to every table that uses the type. Readers translate a renamed label by
 * following the schema versions, as they do for a changed column type. */
#ifndef KL_CATALOG_USER_TYPE_H
#define KL_CATALOG_USER_TYPE_H

#include "types/enum.h"

struct kl_cat;
struct kl_catalog;
struct kl_check;
struct kl_namespace;
struct kl_table;

#define KL_ENUM_LABELS_MAX 1000
#define KL_ENUM_LABEL_BYTES 63
#define KL_USER_TYPES_MAX 1000 /* maximum number of enums and domains per namespace */

/* Immutable, reference-counted list of a namespace's user-defined types, oldest first. */
struct kl_user_types {
    _Atomic uint32_t refs;
    struct kl_user_type *all;
    size_t n;
    struct kl_slice record;
    struct kl_arena arena;
};

/* Returns the enum or domain with this name, borrowed from the snapshot, or NULL. */
const struct kl_user_type *kl_cat_user_type(const struct kl_cat *cat, struct kl_slice ns, struct kl_slice name);
/* Appends the labels as a JSON array of strings. */
void kl_enum_labels_json(const struct kl_user_type *e, struct kl_buf *out);
/* Copies the type, without its ID, into `arena`. Returns NULL if the arena is exhausted. */
const struct kl_user_type *kl_user_type_dup(const struct kl_user_type *e, struct kl_arena *arena);
/* Returns the index of the table's first column of type `e`, or -1 if there is none. */
int kl_table_col_of_type(const struct kl_table *t, const struct kl_user_type *e);
/* Returns KL_E_CONFLICT if any column's copy of a type differs from the definition in the namespace. */
enum kl_rc kl_cat_check_types(const struct kl_cat *cat, struct kl_err *err);

/* ---- changes ---- */
struct kl_type_change {
    enum kl_type_op {
        KL_TYPE_OP_CREATE,     /* creates the type with `labels` or `domain` */
        KL_TYPE_OP_SET_DOMAIN, /* replaces the definition of a domain; the caller has verified the rows */
        /* inserts `label` after `other` (ahead of it if `before` is set), or last if `other` is NULL */
        KL_TYPE_OP_ADD_VALUE,
        KL_TYPE_OP_RENAME_VALUE, /* renames `label` to `other` */
        KL_TYPE_OP_RENAME,       /* renames the type to `other` */
        KL_TYPE_OP_DROP,         /* drops the type and, if `cascade` is set, the columns that use it */
    } op;
    struct kl_slice ns, name;
    const char **labels;
    size_t n_labels;
    const char *label, *other;
    bool before, cascade;
    const struct kl_domain *domain;
    const struct kl_check
        *added; /* KL_TYPE_OP_SET_DOMAIN: the constraint that rows must be verified against, or NULL */
};
/* Creates, alters or drops a type. Returns KL_E_EXISTS if the type or label already exists, and KL_E_NOT_FOUND if
 * the type does not exist. After any other error, the caller must abort the change. */
enum kl_rc kl_cat_change_type(
    struct kl_catalog *c, const struct kl_type_change *change, int64_t now_us, struct kl_err *err);

#endif
