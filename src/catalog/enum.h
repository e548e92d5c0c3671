/* Enum types and domains (domain.h). This header is part of catalog.h.
 *
 * An enum value is stored, indexed and sent as the TEXT of its label. The type is stored in the record of its
 * namespace, and each column of that type has a copy, so a table definition alone determines which values are valid.
 * ALTER TYPE therefore adds a schema version to every table that uses the type. Readers translate a renamed label by
 * following the schema versions, as they do for a changed column type. */
#ifndef KL_CATALOG_ENUM_H
#define KL_CATALOG_ENUM_H

#include "types/enum.h"

struct kl_cat;
struct kl_catalog;
struct kl_check;
struct kl_namespace;
struct kl_table;

#define KL_ENUM_LABELS_MAX 1000
#define KL_ENUM_LABEL_BYTES 63
#define KL_ENUMS_MAX 1000 /* maximum number of enum types per namespace */

/* Immutable, reference-counted list of a namespace's enum types, oldest first. */
struct kl_enums {
    _Atomic uint32_t refs;
    struct kl_enum *all;
    size_t n;
    struct kl_slice record;
    struct kl_arena arena;
};

/* Returns the enum or domain with this name, borrowed from the snapshot, or NULL. */
const struct kl_enum *kl_cat_user_type(const struct kl_cat *cat, struct kl_slice ns, struct kl_slice name);
/* Appends the labels as a JSON array of strings. */
void kl_enum_labels_json(const struct kl_enum *e, struct kl_buf *out);
/* Copies the type, without its ID, into `arena`. Returns NULL if the arena is exhausted. */
const struct kl_enum *kl_enum_dup(const struct kl_enum *e, struct kl_arena *arena);
/* Returns the index of the table's first column of type `e`, or -1 if there is none. */
int kl_table_enum_col(const struct kl_table *t, const struct kl_enum *e);
/* Returns KL_E_CONFLICT if any column's copy of an enum type differs from the definition in the namespace. */
enum kl_rc kl_cat_check_enums(const struct kl_cat *cat, struct kl_err *err);

/* ---- changes ---- */
struct kl_enum_change {
    enum kl_enum_op {
        KL_ENUM_CREATE,     /* creates the type with `labels` or `domain` */
        KL_ENUM_SET_DOMAIN, /* replaces the definition of a domain; the caller has verified the rows */
        /* inserts `label` after `other` (ahead of it if `before` is set), or last if `other` is NULL */
        KL_ENUM_ADD_VALUE,
        KL_ENUM_RENAME_VALUE, /* renames `label` to `other` */
        KL_ENUM_RENAME,       /* renames the type to `other` */
        KL_ENUM_DROP,         /* drops the type and, if `cascade` is set, the columns that use it */
    } op;
    struct kl_slice ns, name;
    const char **labels;
    size_t n_labels;
    const char *label, *other;
    bool before, cascade;
    const struct kl_domain *domain;
    const struct kl_check *added; /* KL_ENUM_SET_DOMAIN: the constraint that rows must be verified against, or NULL */
};
/* Creates, alters or drops an enum type. Returns KL_E_EXISTS if the type or label already exists, and KL_E_NOT_FOUND if
 * the type does not exist. After any other error, the caller must abort the change. */
enum kl_rc kl_cat_change_enum(
    struct kl_catalog *c, const struct kl_enum_change *change, int64_t now_us, struct kl_err *err);

#endif
