/* Internal interfaces of `kalam types`, which generates type definitions for the tables of a server and the queries of
 * a program. */
#ifndef KL_CLI_TYPES_INTERNAL_H
#define KL_CLI_TYPES_INTERNAL_H

#include "cli/internal.h"

/* ---- code generation (print.c, schema.c, python.c); no I/O ---- */
struct kl_types_table {
    char *qualified; /* qualified table name, such as chat.messages */
    char *variable;  /* unique identifier for the table, such as chat_messages */
    char *type;      /* name of the row type, such as ChatMessages */
    char *new_type;  /* name of the type for inserts, such as ChatMessagesNew; never equal to a row type's name */
    char *comment;   /* table comment, or NULL */
    char *kind;      /* "user", "shared", "stream" or "view" */
    json_t *columns; /* column definitions from SHOW TABLES, without _seq and _deleted */
};
/* Returns true if the table is a view. */
static inline bool kl_types__is_view(const struct kl_types_table *t) { return strcmp(t->kind, "view") == 0; }
/* A query found in the program's source code. */
struct kl_types_query {
    char *sql;      /* query text, with $1, $2, ... for interpolated values */
    char *type;     /* the Name in client.sql<Name>; NULL if the query has no type name */
    char *location; /* source location, as file:line */
    json_t *schema; /* result schema; NULL if the query returns no rows or its columns are unknown */
    bool unknown; /* true if the query's result columns are unknown, because determining them would have side effects */
};
struct kl_types {
    struct kl_types_table *tables; /* sorted by qualified name */
    size_t n_tables;
    struct kl_types_query *queries; /* sorted by SQL text */
    size_t n_queries;
    /* Maps "ns.name()" to {"arguments": {name: type}, "result": type}, and may be NULL. A function that returns rows
     * also has "columns", like those of a table, and "type", which is the name of their generated type. */
    json_t *functions;
    const char *bigint; /* TypeScript type for BIGINT: "string", "bigint" or "number" */
};
/* Describes the result of a function as a table, which borrows from it. `columns` is NULL for a single value. */
static inline struct kl_types_table kl_types__result(const json_t *function) {
    return (struct kl_types_table){.type = (char *)json_string_value(json_object_get(function, "type")),
        .columns = json_object_get(function, "columns")};
}
/* Appends TypeScript declarations for the tables and queries. */
void kl_types__typescript(const struct kl_types *t, struct kl_buf *out);
/* Appends a JSON Schema document with one definition per table. */
void kl_types__json_schema(const struct kl_types *t, struct kl_buf *out);
/* Appends a Python module with one model per table. */
void kl_types__python(const struct kl_types *t, struct kl_buf *out);
/* Converts a qualified table name to an identifier, for example chat.messages to chat_messages. The caller frees the
 * result. */
char *kl_types__variable(const char *qualified);
/* Converts an identifier to a type name, for example chat_messages to ChatMessages. The caller frees the result. */
char *kl_types__type(const char *variable);
/* Returns true if a column definition from SHOW TABLES has a default value. */
bool kl_types__has_default(const json_t *column);

/* ---- queries in source files (find.c) ---- */
/* Callback for each query found in a source file. `type` is the Name in sql<Name>, or empty. The slices are valid only
 * during the call. */
typedef void kl_types_query_fn(void *ctx, struct kl_slice sql, struct kl_slice type, unsigned line);
/* Calls `on_query` for each query in a source file, such as x.sql`...` or x.sql<Name>`...`. Performs no I/O. */
void kl_types__find(struct kl_slice source, kl_types_query_fn *on_query, void *ctx);
/* Returns true if a path matches a glob pattern. * matches within one directory, ** matches any number of directories,
 * and ? matches one character. */
bool kl_types__matches(const char *pattern, const char *path);
/* Calls `visit` for each file that matches a glob pattern, in alphabetical order, and stops at the first error. Skips
 * node_modules and names that start with a dot. */
enum kl_rc kl_types__each_file(const char *pattern,
    enum kl_rc (*visit)(void *ctx, const char *path, struct kl_err *err), void *ctx, struct kl_err *err);

/* ---- result columns of a query (query.c) ---- */
/* A probe is a statement that has the same result columns as a query, but reads no rows. `sql` is empty if the query
 * returns no rows. `params` is the number of parameters, and `zero` is the number of the LIMIT parameter that must be
 * bound to 0, or 0 if there is none. `unknown` is set if no probe without side effects can be built. */
struct kl_types_probe {
    struct kl_buf sql;
    unsigned params, zero;
    bool unknown;
};
/* Builds a statement that has the same result columns as the query, but reads no rows. Performs no I/O. The caller
 * frees ret->sql. */
void kl_types__probe(struct kl_slice sql, struct kl_types_probe *ret);

#endif
