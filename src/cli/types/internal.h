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
/* The ways in which a program uses a query. */
enum kl_types_use {
    KL_TYPES_RUN = 1,       /* as a request of its own */
    KL_TYPES_WATCH = 2,     /* in a watch, which may replace its LIMIT */
    KL_TYPES_PART = 4,      /* in a request that the program composes at run time, so that its text is not known */
    KL_TYPES_SUBSCRIBE = 8, /* in a subscription that sends it unchanged */
};
/* A query found in the program's source code. */
struct kl_types_query {
    /* The exact text, with $1, $2, ... for interpolated values. NULL if this is only a reference to a constant. */
    char *sql;
    json_t *statements; /* the strings of transaction([sql`...`, ...]), or NULL for any other query */
    char *type;         /* the Name in client.sql<Name>`...`, or NULL */
    char *constant;     /* the name of the constant that holds it, or NULL */
    char *path;
    unsigned line;
    unsigned uses;      /* enum kl_types_use; 0 for a constant without a known use */
    bool is_computed;   /* `sql` is only a piece of the query, or its line has the comment "kalam: ignore" */
    bool is_listed;     /* the page may send it as a request */
    bool is_marked;     /* it follows the comment "kalam: allow" */
    bool is_on_server;  /* its file's name or first statement declares that it never runs in a browser */
    bool has_other_use; /* its constant is also used outside the SDK's calls, for example by a wrapper */
    /* Set by kl_types__describe: */
    json_t *params, *schema; /* the columns of the description; `schema` is NULL if the query returns no rows */
    bool is_invalid;         /* if false and `params` is NULL, the query has several statements */
};
/* A line that can send requests which are not among the queries that were found. */
struct kl_types_gap {
    enum kl_types_gap_kind {
        KL_TYPES_GAP_COMPUTED,    /* `name` is the constant that is concatenated, or NULL for a literal */
        KL_TYPES_GAP_ARGUMENT,    /* `name` is the variable that is passed as a query, or NULL for an expression */
        KL_TYPES_GAP_MARK,        /* the comment "kalam: allow" without a query */
        KL_TYPES_GAP_BUILDER,     /* the import of a query builder */
        KL_TYPES_GAP_TRANSACTION, /* a transaction that is not an array of sql templates */
        KL_TYPES_GAP_NAMESPACE,   /* the creation of a client; `name` is its namespace, or NULL if that is computed */
    } kind;
    char *name, *path;
    unsigned line;
    bool is_marked; /* as for a query */
};
struct kl_types_queries {
    struct kl_types_query *all;
    size_t n;
    struct kl_types_gap *gaps;
    size_t n_gaps;
    /* Sets of names, which may be NULL: the constants that are strings, and the names in any other expression. */
    json_t *strings, *mentioned;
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

/* ---- queries in source files (find.c) ---- */
/* Appends the queries and gaps of a source file, and its references to constants that may be queries. Of a Python file,
 * it finds only the marked queries. Performs no I/O. Fails if the file ends inside a template or a comment, because
 * queries may then have been missed. */
enum kl_rc kl_types__find(struct kl_slice source, const char *path, struct kl_types_queries *out, struct kl_err *err);

/* ---- source files (files.c) ---- */
/* Returns true if the path is that of a Python file. */
bool kl_types__is_python(const char *path);
/* Returns true if a path matches a glob pattern. * matches within one directory, ** matches any number of directories,
 * and ? matches one character. */
bool kl_types__matches(const char *pattern, const char *path);
/* Calls `visit` for each file that matches a glob pattern, in alphabetical order, and stops at the first error. Skips
 * node_modules and names that start with a dot. Rejects a directory and braces, which would match nothing. */
enum kl_rc kl_types__each_file(const char *pattern,
    enum kl_rc (*visit)(void *ctx, const char *path, struct kl_err *err), void *ctx, struct kl_err *err);

/* ---- the queries of a program (query.c) ---- */
#define KL_TYPES_HEADER "// Written by `kalam types`; do not edit.\n"
/* Appends the queries of a source file to the struct kl_types_queries in `queries`. Skips generated files. */
enum kl_rc kl_types__read_file(void *queries, const char *path, struct kl_err *err);
/* Adds the uses of the references to their constants, and removes the references, and the gaps of names that are not
 * queries. Call it after the last file. */
void kl_types__resolve(struct kl_types_queries *queries);
/* Frees the members of a query. */
void kl_types__query_deinit(struct kl_types_query *q);
/* Frees the queries. */
void kl_types__queries_deinit(struct kl_types_queries *queries);
/* Fetches the types of the queries without running them. `ns` is their default namespace, or NULL. Reports each invalid
 * query with its file and line, and stores their number in *ret_n_invalid. Fails only if the server cannot respond. */
enum kl_rc kl_types__describe(
    struct kl_cli *cli, struct kl_types_queries *queries, const char *ns, size_t *ret_n_invalid, struct kl_err *err);
/* Appends the text that the SDK sends for a watch. It must agree with selectOf in sdk/client/src/statements.ts. */
void kl_types__watch_text(struct kl_slice sql, struct kl_buf *out);
/* Appends, as ns.name, the table that a watch of this query writes to. Returns false unless the query names exactly
 * one. It must agree with toSpec in sdk/client/src/watch.ts. */
bool kl_types__watch_table(const char *sql, struct kl_buf *out);

#endif
