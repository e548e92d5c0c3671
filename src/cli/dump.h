/* What the two forms of `kalam dump` share. */
#ifndef KL_CLI_DUMP_H
#define KL_CLI_DUMP_H

#include "cli/copy.h"

struct kl_dump {
    struct kl_cli *cli;
    const char *only; /* a namespace, or NULL */
    const char *path;
    FILE *file;
    struct kl_buf out;
    struct kl_buf later; /* statements of the tables so far that have to follow all tables and rows */
    struct kl_reply users, tables, topics;
    size_t n_tables; /* that were written */
    /* dump.c */
    bool overrides;          /* the table under way has a column that is GENERATED ALWAYS */
    struct kl_reply serials; /* its columns that count */
};

/* ---- dump_parts.c ---- */
enum kl_rc kl_dump__ask(struct kl_cli *cli, const char *sql, struct kl_reply *ret, struct kl_err *err);
static inline const json_t *kl_dump__result(const struct kl_reply *reply) { return json_array_get(reply->results, 0); }
#define KL_DUMP_EACH_ROW(reply, i, row) json_array_foreach(json_object_get(kl_dump__result(reply), "rows"), i, row)
const char *kl_dump__text(const struct kl_reply *reply, const json_t *row, const char *column); /* "" for NULL */
enum kl_rc kl_dump__flush(struct kl_dump *d, struct kl_err *err);
bool kl_dump__wants(const struct kl_dump *d, const char *space);
/* The namespaces, then their enum types. */
enum kl_rc kl_dump__namespaces(struct kl_dump *d, struct kl_err *err);
/* "space"."name", as the server that loads the dump calls it. */
void kl_dump__name(const struct kl_dump *d, const char *space, const char *name, struct kl_buf *out);

/* ---- dump_postgres.c ---- */
enum kl_rc kl_dump__postgres(struct kl_dump *d, struct kl_err *err);

#endif
