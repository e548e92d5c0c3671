/* Enum types. Part of catalog.h.
 *
 * A value of an enum is stored, indexed and sent as the TEXT of its label. The type lies in its namespace's record, and
 * each column of the type has a copy: so a table alone says which values it takes, and ALTER TYPE gives every such
 * table a new schema version. A renamed label is then read through the versions, as a changed type is. */
#ifndef KL_CATALOG_ENUM_H
#define KL_CATALOG_ENUM_H

#include "base/base.h"

struct kl_cat;
struct kl_catalog;
struct kl_namespace;
struct kl_table;

#define KL_ENUM_LABELS_MAX 1000
#define KL_ENUM_LABEL_BYTES 63
#define KL_ENUMS_MAX 1000 /* of one namespace */

struct kl_enum {
    uint32_t id;        /* of the same counter as tables; 0 in the copy of a column */
    int64_t created_us; /* tells it from another one that had its name, and stays when it is renamed */
    const char *ns, *name;
    const char **labels; /* in their order */
    size_t n_labels;
};
/* All of one namespace, oldest first. Never changes. */
struct kl_enums {
    _Atomic uint32_t refs;
    struct kl_enum *all;
    size_t n;
    struct kl_slice record;
    struct kl_arena arena;
};

const struct kl_enum *kl_cat_enum(const struct kl_cat *cat, struct kl_slice ns, struct kl_slice name); /* NULL */
int kl_enum_position(const struct kl_enum *e, struct kl_slice label);  /* from 0; -1: it has no such label */
void kl_enum_labels_json(const struct kl_enum *e, struct kl_buf *out); /* an array of strings */
/* PostgreSQL's error for a text that is no label. */
enum kl_rc kl_enum_fail(struct kl_slice type, struct kl_slice text, struct kl_err *err);
const struct kl_enum *kl_enum_dup(const struct kl_enum *e, struct kl_arena *arena); /* NULL: no memory */
/* The first column of the table that has the type; -1: none. */
int kl_table_enum_col(const struct kl_table *t, const struct kl_enum *e);
/* KL_E_CONFLICT: a column's type is not as its namespace has it. */
enum kl_rc kl_cat_check_enums(const struct kl_cat *cat, struct kl_err *err);

/* ---- changes ---- */
struct kl_enum_change {
    enum kl_enum_op {
        KL_ENUM_CREATE,       /* labels */
        KL_ENUM_ADD_VALUE,    /* label; other: the neighbour, or NULL for the end; before */
        KL_ENUM_RENAME_VALUE, /* label becomes other */
        KL_ENUM_RENAME,       /* other: the new name */
        KL_ENUM_DROP,         /* cascade: with the columns that have it */
    } op;
    struct kl_slice ns, name;
    const char **labels;
    size_t n_labels;
    const char *label, *other;
    bool before, cascade;
};
/* KL_E_EXISTS: the type or label is there. KL_E_NOT_FOUND: the type is not. After an error the change has to be
 * aborted, but for these two. */
enum kl_rc kl_cat_change_enum(
    struct kl_catalog *c, const struct kl_enum_change *change, int64_t now_us, struct kl_err *err);

#endif
