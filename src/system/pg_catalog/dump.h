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
    bool wants_postgres; /* the statement reads the column postgres_definition */
    const char *missing; /* the name of an object that could not be translated, or NULL */
};

/* ---- objects.c ---- */
/* Returns true for the ordinary tables that the server creates itself, which no dump contains. */
bool kl__pg_is_internal_table(const struct kl_table *t);
/* Returns true for "system", and for "dba" and the namespace of pg_cron unless a user has created an object there. */
bool kl__pg_is_internal_schema(const struct kl_cat *cat, const struct kl_namespace *ns);

/* ---- dump.c ---- */
kl__pg_fill kl__pg_fill_definitions;

/* ---- dump_steps.c ---- */
/* Appends a row of the current phase and kind, and moves d->text into it. Copies the names. `ns` may be NULL. */
void kl__dump_add(struct kl__dump *d, const char *ns, const char *name);
/* Like kl__dump_add, for a definition that PostgreSQL accepts too. */
void kl__dump_add_portable(struct kl__dump *d, const char *ns, const char *name);
/* Like kl__dump_add, but d->text describes a part of the object that a dump cannot recreate. */
void kl__dump_omit(struct kl__dump *d, const char *kind, const char *ns, const char *name);
/* Records that an object of namespace `ns` uses the namespace `other`, unless that is the same one or NULL. */
void kl__dump_reference(struct kl__dump *d, const char *ns, const char *other, const char *noun, const char *name);
/* Appends `prefix` and a qualified name to d->text. */
void kl__dump_name(struct kl__dump *d, const char *prefix, const char *ns, const char *name);

/* ---- dump_postgres.c ---- */
/* A function that appends an object's statements for PostgreSQL to d->text. */
typedef void kl__dump_writer(struct kl__dump *d, const struct kl__pg_object *o);
/* Moves d->text into the column postgres_definition of the last row. */
void kl__dump_set_postgres(struct kl__dump *d);
/* Sets that column to the text that `write` produces for the named object. */
void kl__dump_translate(
    struct kl__dump *d, kl__dump_writer *write, const char *ns, enum kl__pg_kind kind, const char *name);
/* Adds a step for PostgreSQL for each object of a kind that has one of the letters. NULL matches all letters. */
enum kl_rc kl__dump_each_object(struct kl__dump *d, enum kl__pg_kind kind, const char *letters, kl__dump_writer *write);
/* Adds the extensions that PostgreSQL needs for built-in features. */
enum kl_rc kl__dump_required_extensions(struct kl__dump *d);
/* Adds the roles that policies and privileges can name. */
enum kl_rc kl__dump_required_roles(struct kl__dump *d);
/* Adds pg_cron if it is installed. */
enum kl_rc kl__dump_postgres_cron(struct kl__dump *d);
kl__dump_writer kl__dump_write_domain; /* Writes CREATE DOMAIN. */
kl__dump_writer kl__dump_write_table;  /* Writes CREATE TABLE, without defaults and constraints. */
kl__dump_writer kl__dump_write_copy;   /* Writes the COPY statement that precedes the rows of a table. */
kl__dump_writer kl__dump_write_view;   /* Writes CREATE VIEW. */
kl__dump_writer
    kl__dump_write_serial; /* Writes the statements that create the sequence of a serial or identity column. */
kl__dump_writer kl__dump_write_regclass;   /* Writes the name of a sequence as a constant. */
kl__dump_writer kl__dump_write_default;    /* Writes the statement that sets a default. */
kl__dump_writer kl__dump_write_constraint; /* Writes the statement that adds a constraint. */
kl__dump_writer kl__dump_write_index;      /* Writes an index or key, if it belongs to the current phase. */
kl__dump_writer
    kl__dump_write_row_security; /* Writes the statements that enable row-level security and separate users. */
kl__dump_writer kl__dump_write_privileges;    /* Writes the REVOKE statements of a table. */
kl__dump_writer kl__dump_write_policy;        /* Writes CREATE POLICY. */
kl__dump_writer kl__dump_write_function;      /* Writes a function, unless it returns the rows of a view. */
kl__dump_writer kl__dump_write_view_function; /* Writes a function if it returns the rows of a view. */
kl__dump_writer kl__dump_write_trigger;       /* Writes CREATE TRIGGER. */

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
/* Adds the reservations of the names of dropped and erased users. */
enum kl_rc kl__dump_reserved_names(struct kl__dump *d);
/* Adds the storage limits of the accounts. */
enum kl_rc kl__dump_storage_limits(struct kl__dump *d);
/* Adds CREATE EXTENSION if pg_cron is installed. */
enum kl_rc kl__dump_extension(struct kl__dump *d);
/* Adds its jobs as inactive ones, except for those of dropped users. */
enum kl_rc kl__dump_scheduled_jobs(struct kl__dump *d);

#endif
