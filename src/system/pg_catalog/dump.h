/* Builds the rows of kalam_definitions(), from which `kalam dump` writes its script. */
#ifndef KL_SYSTEM_PG_CATALOG_DUMP_H
#define KL_SYSTEM_PG_CATALOG_DUMP_H

#include "system/pg_catalog/internal.h"

struct kl__dump {
    struct kl__pg_rows *rows;
    const struct kl_cat *cat;
    struct kl_buf *text; /* the definition of the next row */
    const char *phase;
    int64_t n_rows;
};

/* ---- dump.c ---- */
kl__pg_fill kl__pg_fill_definitions;
/* Appends a row of the current phase, and moves d->text into it. Copies the names. */
void kl__dump_add(struct kl__dump *d, const char *kind, const char *ns, const char *name);
/* Like kl__dump_add, but d->text describes a part of the object that a dump cannot recreate. */
void kl__dump_omit(struct kl__dump *d, const char *kind, const char *ns, const char *name);
/* Appends `prefix` and a qualified name to d->text. */
void kl__dump_name(struct kl__dump *d, const char *prefix, const char *ns, const char *name);

/* ---- dump_topics.c ---- */
/* Appends the rows for topics and connectors. */
enum kl_rc kl__dump_topics(struct kl__dump *d, struct kl_err *err);

#endif
