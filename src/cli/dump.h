/* State and helpers shared by the two output formats of `kalam dump`: KalamDB and PostgreSQL. */
#ifndef KL_CLI_DUMP_H
#define KL_CLI_DUMP_H

#include "cli/copy.h"

struct kl_dump {
    struct kl_cli *cli;
    const char *only_namespace; /* the only namespace to dump; NULL to dump all of them */
    const char *path;
    FILE *file;
    struct kl_buf out;
    struct kl_buf deferred; /* statements that must be written after all tables and rows, such as foreign keys */
    struct kl_reply users, tables, topics;
    size_t n_tables;           /* number of tables and views written */
    struct kl_reply generated; /* generated columns of the current table, in the PostgreSQL output format */
    /* The remaining fields are used only for the KalamDB output format (dump.c). */
    bool overrides;          /* true if the current table has a GENERATED ALWAYS column */
    struct kl_reply serials; /* columns of the current table whose default comes from a sequence */
};

/* ---- dump_parts.c ---- */
/* Runs a statement, and treats an error from the server as KL_E_EXEC. The caller frees *ret with kl_reply_deinit, even
 * after a failure. */
enum kl_rc kl_dump__query(struct kl_cli *cli, const char *sql, struct kl_reply *ret, struct kl_err *err);
/* Returns the first result of a reply, or NULL if it has none. */
static inline const json_t *kl_dump__result(const struct kl_reply *reply) { return json_array_get(reply->results, 0); }
#define KL_DUMP_EACH_ROW(reply, i, row) json_array_foreach(json_object_get(kl_dump__result(reply), "rows"), i, row)
/* Returns the string in the named column of a row, or "" if the value is NULL or not a string. */
const char *kl_dump__text(const struct kl_reply *reply, const json_t *row, const char *column);
/* Writes d->out to the output file and clears the buffer. Returns KL_E_IO on failure. */
enum kl_rc kl_dump__flush(struct kl_dump *d, struct kl_err *err);
/* Returns true if the dump includes this namespace. System namespaces are included only if requested by name. */
bool kl_dump__includes(const struct kl_dump *d, const char *space);
/* Writes the statements that create the namespaces, and then their enum types. Returns KL_E_NOT_FOUND if the requested
 * namespace does not exist. */
enum kl_rc kl_dump__namespaces(struct kl_dump *d, struct kl_err *err);
/* Writes the functions and triggers. They must follow the rows, so that loading the dump fires no trigger. */
enum kl_rc kl_dump__routines(struct kl_dump *d, struct kl_buf *out, struct kl_err *err);
/* Appends the qualified name of an object as SQL. In a dump for PostgreSQL, the namespace "default" becomes
 * "public". */
void kl_dump__name(const struct kl_dump *d, const char *space, const char *name, struct kl_buf *out);
/* Returns true if the server is new enough to have this system table. */
bool kl_dump__has_system_table(const struct kl_dump *d, const char *name);
/* Writes the standalone sequences with their positions, and saves their OWNED BY clauses in d->deferred. */
enum kl_rc kl_dump__sequences(struct kl_dump *d, struct kl_err *err);

/* ---- dump_postgres.c ---- */
/* Writes the whole dump as a script for psql. The caller must have loaded d->users, d->tables and d->topics. */
enum kl_rc kl_dump__postgres(struct kl_dump *d, struct kl_err *err);

#endif
