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
    char *sql;          /* the exact text, with $1, $2, ... for interpolated values */
    json_t *statements; /* the strings of a transaction, which `sql` joins, or NULL for any other query */
    char *type;         /* the Name in client.sql<Name>`...`, or NULL */
    char *constant;     /* the name of its declaration in a query file, or NULL */
    char *path;
    unsigned line;
    enum kl_types_origin {
        KL_TYPES_FOUND,  /* outside the query files, so it only gets types */
        KL_TYPES_MEMBER, /* a statement of a listed transaction */
        KL_TYPES_LISTED, /* a request that users may send */
    } origin;
    /* Set by kl_types__describe: */
    json_t *params, *schema; /* the columns of the description; `schema` is NULL if the query returns no rows */
    bool is_invalid;         /* if false and `params` is NULL, the query has several statements */
};
struct kl_types_queries {
    struct kl_types_query *all;
    size_t n;
};
struct kl_types {
    struct kl_types_table *tables; /* sorted by qualified name */
    size_t n_tables;
    struct kl_types_queries queries; /* sorted by SQL text */
    /* Maps "ns.name()" to {"arguments": [column], "result": column}, and may be NULL. A function that returns rows
     * has no "result", but "columns", like those of a table, and "type", the name of their generated type. */
    json_t *functions;
    /* Maps "ns.table" or "ns.name()" to an object that maps each allowed operation to an array of its columns, and
     * RETURNING to an array of operations. It is NULL if the browser's statements are not restricted. */
    json_t *allowed;
    char *backend_type; /* name of the unrestricted schema; NULL if `allowed` is */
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

/* ---- queries in source text (declared.c, find.c); no I/O ---- */
/* Appends the declarations of a query file. Fails with the line and a remedy unless all of them are known exactly. */
enum kl_rc kl_types__declared(
    struct kl_slice source, const char *path, struct kl_types_queries *out, struct kl_err *err);
/* Appends the literals of any other TypeScript or JavaScript file that appear to be queries. */
void kl_types__find(struct kl_slice source, const char *path, struct kl_types_queries *out);

/* ---- source files (files.c) ---- */
/* Returns true if the path ends with an extension such as ".py". */
bool kl_types__has_extension(const char *path, const char *extension);
/* Returns true if a path matches a glob pattern. * matches within one directory, ** matches any number of directories,
 * and ? matches one character. */
bool kl_types__matches(const char *pattern, const char *path);
/* Calls `visit` for each file that matches a glob pattern, in alphabetical order, and stops at the first error. Skips
 * node_modules and names that start with a dot. Rejects a directory and braces, which would match nothing. */
enum kl_rc kl_types__each_file(const char *pattern,
    enum kl_rc (*visit)(void *ctx, const char *path, struct kl_err *err), void *ctx, struct kl_err *err);

/* ---- the queries of a program (query.c) ---- */
#define KL_TYPES_HEADER "// Written by `kalam types`; do not edit.\n"
/* Fills a zeroed list with the declarations of the query files, followed by the queries of the other files that match
 * the glob patterns. Both are arrays of strings, or NULL. The caller deinitializes the list in either case. */
enum kl_rc kl_types__read(
    const json_t *query_files, const json_t *patterns, struct kl_types_queries *out, struct kl_err *err);
/* Appends a query with copies of the strings, and returns it. The next call invalidates that pointer. */
struct kl_types_query *kl_types__add(
    struct kl_types_queries *queries, struct kl_slice sql, const char *path, unsigned line);
/* Frees the members of a query. */
void kl_types__query_deinit(struct kl_types_query *q);
/* Frees the queries. */
void kl_types__queries_deinit(struct kl_types_queries *queries);
/* Returns true if the first token of a statement is one of these words, which are separated by spaces. */
bool kl_types__starts_with(struct kl_slice sql, const char *words);
/* Fetches the types of the queries without running them. `ns` is their default namespace, or NULL. Reports each newly
 * invalid one with its file and line, and counts those in *ret_n_invalid. Fails only if the server cannot respond. */
enum kl_rc kl_types__describe(
    struct kl_cli *cli, struct kl_types_queries *queries, const char *ns, size_t *ret_n_invalid, struct kl_err *err);
/* Appends, as ns.name, the table that a watch of this query writes to. Returns false unless the query names exactly
 * one. It must agree with toSpec in sdk/client/src/watch.ts. */
bool kl_types__watch_table(const char *sql, struct kl_buf *out);

#endif
