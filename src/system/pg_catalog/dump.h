/* Builds the rows of kalam_definitions(), from which `kalam dump` writes its script. */
#ifndef KL_SYSTEM_PG_CATALOG_DUMP_H
#define KL_SYSTEM_PG_CATALOG_DUMP_H

#include "system/pg_catalog/internal.h"

struct kl__dump {
    struct kl__pg_rows *rows;
    const struct kl_cat *cat;
    struct kl_buf *text;      /* the definition of the next row */
    const char *phase, *kind; /* copied from the current entry of objects.def */
    struct kl_err *err;
    int64_t n_rows;
};

/* ---- objects.c ---- */
/* Returns true for the ordinary tables that the server creates itself, which no dump contains. */
bool kl__pg_is_internal_table(const struct kl_table *t);
/* Returns true for "system", and for "dba" and the namespace of pg_cron unless a user has created an object there. */
bool kl__pg_is_internal_schema(const struct kl_cat *cat, const struct kl_namespace *ns);

/* ---- dump.c ---- */
kl__pg_fill kl__pg_fill_definitions;
/* Appends a row of the current phase and kind, and moves d->text into it. Copies the names. `ns` may be NULL. */
void kl__dump_add(struct kl__dump *d, const char *ns, const char *name);
/* Like kl__dump_add, but d->text describes a part of the object that a dump cannot recreate. */
void kl__dump_omit(struct kl__dump *d, const char *kind, const char *ns, const char *name);
/* Records that an object of namespace `ns` uses the namespace `other`, unless that is the same one or NULL. */
void kl__dump_reference(struct kl__dump *d, const char *ns, const char *other, const char *noun, const char *name);
/* Appends `prefix` and a qualified name to d->text. */
void kl__dump_name(struct kl__dump *d, const char *prefix, const char *ns, const char *name);

/* ---- dump_topics.c ---- */
/* Adds the topics, without their options and sources. */
enum kl_rc kl__dump_topics(struct kl__dump *d);
/* Adds the options and sources of the topics. */
enum kl_rc kl__dump_topic_options(struct kl__dump *d);
/* Adds the connectors. */
enum kl_rc kl__dump_connectors(struct kl__dump *d);

/* ---- dump_users.c ---- */
/* Adds every active account except root, without its password. */
enum kl_rc kl__dump_users(struct kl__dump *d);
/* Adds the storage limits of the accounts. */
enum kl_rc kl__dump_storage_limits(struct kl__dump *d);
/* Adds CREATE EXTENSION if pg_cron is installed. */
enum kl_rc kl__dump_extension(struct kl__dump *d);
/* Adds its jobs as inactive ones, except for those of dropped users. */
enum kl_rc kl__dump_scheduled_jobs(struct kl__dump *d);
/* Adds the standing queries, except for those of dropped users. Blocks in a sharded cluster. */
enum kl_rc kl__dump_standing_queries(struct kl__dump *d);

#endif
