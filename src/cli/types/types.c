/* Implements `kalam types`, which fetches the server's table definitions and the types of a program's queries,
 * and writes them as type definitions.
 *
 * With --watch, it checks again every second and rewrites the output if anything has changed. */
#include "cli/project.h"
#include "cli/types/internal.h"
#include "types/array.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define WATCH_MS 1000
#define OUTPUT_MAX_BYTES ((size_t)64 << 20)

struct work {
    struct kl_cli *cli;
    struct kl_types types;
    const struct kl_project *project; /* has no keys outside a project, or for a format other than TypeScript */
    size_t n_invalid;                 /* number of invalid queries that this run has reported */
};

/* ---- tables ---- */

static char *copy_text(const json_t *text) { return json_is_string(text) ? kl_xstrdup(json_string_value(text)) : NULL; }

/* Parses the column definitions of a table from JSON, omitting the system columns _seq and _deleted. Returns a new
 * array. */
static json_t *read_columns(const json_t *text) {
    json_t *all = json_loads(json_is_string(text) ? json_string_value(text) : "[]", 0, NULL), *own = json_array();
    size_t i;
    json_t *column;
    json_array_foreach(all, i, column) {
        const char *name = json_string_value(json_object_get(column, "column_name"));
        if (name != NULL && strcmp(name, "_seq") != 0 && strcmp(name, "_deleted") != 0) {
            json_array_append(own, column);
        }
    }
    json_decref(all);
    return own;
}

static bool is_wanted(const struct kl_cli *cli, const char *ns) {
    static const char *const system_namespaces[] = {"system", "information_schema", "dba"};
    const char *only = cli->options.types.namespace_id;
    for (size_t i = 0; i < KL_LEN(system_namespaces); i++) {
        if (strcmp(ns, system_namespaces[i]) == 0) {
            return false;
        }
    }
    return only == NULL || strcasecmp(ns, only) == 0;
}

static void free_table(struct kl_types_table *t) {
    free(t->qualified);
    free(t->variable);
    free(t->type);
    free(t->new_type);
    free(t->comment);
    free(t->kind);
    json_decref(t->columns);
}

static int by_name(const void *a, const void *b) {
    return strcmp(((const struct kl_types_table *)a)->qualified, ((const struct kl_types_table *)b)->qualified);
}

static char *append_underscore(char *name) {
    char *longer = kl_xprintf("%s_", name);
    free(name);
    return longer;
}

/* Returns the name of the generated type for inserting into a table, which the caller frees. Underscores are appended
 * if it collides with a row type: ChatMessagesNew may already be the row type of chat.messages_new. */
static char *name_new_type(const struct kl_types *t, const char *type) {
    char *name = kl_xprintf("%sNew", type);
    for (size_t i = 0; i < t->n_tables; i++) {
        if (strcmp(t->tables[i].type, name) == 0) {
            name = append_underscore(name);
            i = (size_t)-1; /* restart the loop to check the changed name against all tables */
        }
    }
    return name;
}

/* Assigns the identifier and type names of each table. Underscores resolve collisions, such as between a.b_c and
 * a_b.c. */
static void name_tables(struct kl_types *t) {
    for (size_t i = 0; i < t->n_tables; i++) {
        char *name = kl_types__variable(t->tables[i].qualified);
        for (size_t k = 0; k < i; k++) {
            if (strcmp(t->tables[k].variable, name) == 0) {
                name = append_underscore(name);
                k = (size_t)-1; /* restart the loop to check the changed name for collisions */
            }
        }
        t->tables[i].variable = name;
        t->tables[i].type = kl_types__type(name);
    }
    for (size_t i = 0; i < t->n_tables; i++) {
        t->tables[i].new_type = name_new_type(t, t->tables[i].type);
    }
}

static enum kl_rc add_table(struct kl_types *t, const json_t *result, const json_t *row, struct kl_err *err) {
    const char *ns = json_string_value(kl_cli__cell_of(result, row, "namespace_id"));
    const char *name = json_string_value(kl_cli__cell_of(result, row, "table_name"));
    const char *kind = json_string_value(kl_cli__cell_of(result, row, "table_type"));
    if (ns == NULL || name == NULL || kind == NULL) {
        return kl_fail(err, KL_E_CORRUPT, "the server's response to SHOW TABLES contains a table without a name");
    }
    t->tables[t->n_tables++] = (struct kl_types_table){.qualified = kl_xprintf("%s.%s", ns, name),
        .kind = kl_xstrdup(kind),
        .comment = copy_text(kl_cli__cell_of(result, row, "table_comment")),
        .columns = read_columns(kl_cli__cell_of(result, row, "columns"))};
    return KL_OK;
}

/* Fetches the selected tables with SHOW TABLES, sorts them and assigns their names. Fails if --namespace matches no
 * table. */
static enum kl_rc read_tables(struct work *w, struct kl_err *err) {
    struct kl_reply reply = {0};
    size_t i;
    json_t *row;
    KL_TRY(kl_cli__query(w->cli, KL_S("SHOW TABLES"), &reply, err));
    enum kl_rc rc = reply.failed ? kl_fail(err, KL_E_EXEC, "%s", reply.message) : KL_OK;

    const json_t *result = json_array_get(reply.results, 0), *rows = json_object_get(result, "rows");
    w->types.tables = kl_xcalloc(json_array_size(rows) + 1, sizeof(*w->types.tables));
    json_array_foreach(rows, i, row) {
        const char *ns = json_string_value(kl_cli__cell_of(result, row, "namespace_id"));
        if (rc == KL_OK && (ns == NULL || is_wanted(w->cli, ns))) {
            rc = add_table(&w->types, result, row, err);
        }
    }
    kl_reply_deinit(&reply);
    if (rc == KL_OK && w->types.n_tables == 0 && w->cli->options.types.namespace_id != NULL) {
        rc = kl_fail(err, KL_E_NOT_FOUND, "namespace \"%s\" has no tables", w->cli->options.types.namespace_id);
    }

    if (w->types.n_tables > 0) {
        qsort(w->types.tables, w->types.n_tables, sizeof(*w->types.tables), by_name);
    }
    name_tables(&w->types);
    return rc;
}

/* ---- functions ---- */

/* The enums that a function's signature can name. */
struct enums {
    const json_t *rows; /* the result of ENUMS_QUERY */
    const char *ns;     /* the namespace of the function */
};

/* Domains have no labels, and are included because they can hide an enum of the default namespace. */
#define ENUMS_QUERY                                                                                                    \
    "SELECT namespace_id || '.' || type_name, labels::text FROM system.enums UNION ALL "                               \
    "SELECT domain_schema || '.' || domain_name, NULL FROM information_schema.domains"

/* Returns a new array with the labels of the named type, or NULL if it is not an enum. */
static json_t *find_labels(struct enums enums, struct kl_slice sql_type) {
    kl_auto_buf unquoted = {0};
    for (size_t i = 0; i < sql_type.len; i++) {
        if (sql_type.ptr[i] != '"') {
            kl_buf_putc(&unquoted, sql_type.ptr[i]);
        }
    }
    struct kl_slice name = kl_buf_view(&unquoted);
    size_t alias_len = kl_slice_starts_with(name, KL_S("public.")) ? strlen("public.") : 0;
    kl_autofree char *local = kl_xprintf("%s.%.*s", enums.ns, KL_FMT(name));
    kl_autofree char *fallback = kl_xprintf("default.%.*s", KL_FMT(kl_slice_from(name, alias_len)));
    const struct kl_slice candidates[] = {name, kl_slice_str(local), kl_slice_str(fallback)};

    for (size_t k = 0; k < KL_LEN(candidates); k++) {
        size_t i;
        json_t *row;
        json_array_foreach(enums.rows, i, row) {
            const char *qualified = json_string_value(json_array_get(row, 0));
            const char *labels = json_string_value(json_array_get(row, 1));
            if (qualified != NULL && kl_slice_ieq_str(candidates[k], qualified)) {
                return labels != NULL ? json_loads(labels, 0, NULL) : NULL;
            }
        }
    }
    return NULL;
}

/* Returns the definition of a nullable column. It has no data type unless the SQL type is built in or an enum. */
static json_t *new_column(struct enums enums, struct kl_slice name, struct kl_slice sql_type) {
    json_t *column = json_pack("{ss%sb}", "column_name", name.ptr, name.len, "is_nullable", true);
    bool is_array = sql_type.len > 2 && sql_type.ptr[sql_type.len - 1] == ']';
    struct kl_type type = KL_TYPE(TEXT);
    sql_type.len -= is_array ? 2 : 0;
    bool is_built_in = kl_type_parse(sql_type, &type, &(struct kl_err){0}) == KL_OK;
    json_t *labels = is_built_in ? NULL : find_labels(enums, sql_type);
    if (labels != NULL) {
        json_object_set_new(column, "enum_labels", labels);
    }
    if (is_built_in || labels != NULL) {
        struct kl_buf json = {0};
        kl_type_json_name(is_array ? kl_array_type(type) : type, &json);
        json_object_set_new(column, "data_type", json_loadb(json.data, json.len, JSON_DECODE_ANY, NULL));
        kl_buf_deinit(&json);
    }
    return column;
}

/* Converts the column `arguments` of system.routines to a new array of column definitions. */
static json_t *argument_columns(struct enums enums, const char *arguments) {
    json_auto_t *types = json_loads(arguments, 0, NULL);
    json_t *columns = json_array(), *value;
    const char *name;
    json_object_foreach(types, name, value) {
        const char *type = json_is_string(value) ? json_string_value(value) : "", *suffix = strstr(type, " DEFAULT");
        size_t len = suffix != NULL ? (size_t)(suffix - type) : strlen(type);
        json_t *column = new_column(enums, kl_slice_str(name), kl_slice(type, len));
        json_object_set_new(column, "is_optional", json_boolean(suffix != NULL));
        json_array_append_new(columns, column);
    }
    return columns;
}

/* Parses the columns of a result type such as TABLE("id" int4, "body" text). Returns NULL if it has none. */
static json_t *result_columns(struct enums enums, const char *result) {
    const char *at = strstr(result, "(\"");
    json_t *columns = at != NULL ? json_array() : NULL;
    while (at != NULL) {
        struct kl_buf name = {0};
        for (at = strchr(at, '"') + 1; *at != '\0' && (*at != '"' || at[1] == '"'); at += *at == '"' ? 2 : 1) {
            kl_buf_putc(&name, *at);
        }
        const char *next = strstr(at, ", \""), *end = next != NULL ? next : strrchr(at, ')');
        if (end != NULL) {
            struct kl_slice type = kl_slice_trim(kl_slice(at + 1, (size_t)(end - at) - 1));
            json_array_append_new(columns, new_column(enums, kl_buf_view(&name), type));
        }
        kl_buf_deinit(&name);
        at = next;
    }
    return columns;
}

static bool has_row_type(const struct kl_types *t, const char *name) {
    const char *key;
    json_t *function;
    bool exists = false;
    for (size_t i = 0; i < t->n_tables; i++) {
        exists |= strcmp(t->tables[i].type, name) == 0;
    }
    json_object_foreach(t->functions, key, function) {
        exists |= kl_slice_eq_str(kl_slice_str(kl_types__result(function).type), name);
    }
    return exists;
}

/* Returns an unused name for the type of a function's rows, such as ShopSearchRow. The caller frees it. */
static char *name_result_type(const struct kl_types *t, const char *ns, const char *function) {
    kl_autofree char *qualified = kl_xprintf("%s.%s_row", ns, function);
    kl_autofree char *variable = kl_types__variable(qualified);
    char *name = kl_types__type(variable);
    while (has_row_type(t, name)) {
        name = append_underscore(name);
    }
    return name;
}

/* One name can have only one generated type, so overloaded functions are omitted. */
#define FUNCTIONS_QUERY                                                                                                \
    "SELECT * FROM (SELECT *, count(*) OVER (PARTITION BY namespace_id, name) AS overloads FROM system.routines "      \
    "WHERE table_name IS NULL) r WHERE overloads = 1 ORDER BY namespace_id, name"

/* Fetches the functions that can be called with named arguments. There are none if the account may not read
 * system.routines, or the server is too old to describe them. */
static enum kl_rc read_functions(struct work *w, struct kl_err *err) {
    struct kl_reply reply = {0};
    size_t i;
    json_t *row;
    KL_TRY(kl_cli__query(w->cli, KL_S(FUNCTIONS_QUERY "; " ENUMS_QUERY), &reply, err));
    enum kl_rc rc = KL_OK;
    if (reply.failed && strcmp(reply.code, "PERMISSION_DENIED") != 0 && strcmp(reply.code, "NOT_FOUND") != 0) {
        rc = kl_fail(err, KL_E_EXEC, "%s", reply.message);
    }

    const json_t *result = json_array_get(reply.results, 0);
    w->types.functions = json_object();
    json_array_foreach(json_object_get(result, "rows"), i, row) {
        const char *ns = json_string_value(kl_cli__cell_of(result, row, "namespace_id"));
        const char *name = json_string_value(kl_cli__cell_of(result, row, "name"));
        const char *arguments = json_string_value(kl_cli__cell_of(result, row, "arguments"));
        const char *type = json_string_value(kl_cli__cell_of(result, row, "result_type"));
        if (ns && name && arguments && type && strcmp(type, "trigger") != 0 && is_wanted(w->cli, ns)) {
            char *key = kl_xprintf("%s.%s()", ns, name);
            const struct enums enums = {json_object_get(json_array_get(reply.results, 1), "rows"), ns};
            json_t *columns = result_columns(enums, type);
            json_t *value = columns == NULL ? new_column(enums, KL_S("result"), kl_slice_str(type)) : NULL;
            kl_autofree char *row_type = columns != NULL ? name_result_type(&w->types, ns, name) : NULL;
            json_object_set_new(w->types.functions, key,
                json_pack("{so so* so* ss*}", "arguments", argument_columns(enums, arguments), "result", value,
                    "columns", columns, "type", row_type));
            free(key);
        }
    }
    kl_reply_deinit(&reply);
    return rc;
}

/* ---- allowed operations ---- */

#define ALLOWED_QUERY                                                                                                  \
    "SELECT namespace_id || '.' || object_name || CASE operation WHEN 'CALL' THEN '()' ELSE '' END AS object, "        \
    "operation, to_json(columns)::text AS names, returns_rows, operation IN ('UPDATE', 'DELETE') AND NOT EXISTS ("     \
    "SELECT 1 FROM system.indexes i WHERE i.namespace_id = o.namespace_id AND i.table_name = o.object_name AND "       \
    "i.is_unique AND i.columns = 'id') AS lacks_id FROM system.allowed_operations o ORDER BY 1, 2"

/* Fetches the entries of ALLOW. Fails if the account may not read them, because the types would accept too much. */
static enum kl_rc read_allowed(struct work *w, struct kl_err *err) {
    json_auto_t *rows = NULL;
    json_t *row;
    size_t i;
    enum kl_rc rc = kl_project__fetch_rows(w->cli, ALLOWED_QUERY, &rows, err);
    if (rc != KL_OK) {
        kl_err_prefix(err, "cannot read the operations that the project's browser may use");
        return rc;
    }

    w->types.allowed = json_object();
    json_array_foreach(rows, i, row) {
        const char *object = kl_project__text(row, "object"), *operation = kl_project__text(row, "operation");
        if (json_object_get(w->types.allowed, object) == NULL) {
            json_object_set_new(w->types.allowed, object, json_object());
        }
        json_t *entry = json_object_get(w->types.allowed, object);
        bool has_names = strcmp(operation, "SELECT") != 0 && strcmp(operation, "DELETE") != 0;
        json_object_set_new(entry, operation, json_loads(has_names ? kl_project__text(row, "names") : "[]", 0, NULL));
        if (json_is_true(json_object_get(row, "lacks_id"))) {
            json_object_set_new(entry, "NO_ID", json_array());
        }
        if (json_is_true(json_object_get(row, "returns_rows"))) {
            json_t *returning = json_array();
            json_array_extend(returning, json_object_get(entry, "RETURNING"));
            json_array_append_new(returning, json_string(operation));
            json_object_del(entry, "RETURNING"); /* so that it is the last key */
            json_object_set_new(entry, "RETURNING", returning);
        }
    }

    w->types.backend_type = kl_xstrdup("BackendSchema");
    while (has_row_type(&w->types, w->types.backend_type)) {
        w->types.backend_type = append_underscore(w->types.backend_type);
    }
    return KL_OK;
}

/* ---- queries ---- */

static int by_text(const struct kl_types_query *x, const struct kl_types_query *y) {
    int order = strcmp(x->sql, y->sql);
    for (size_t i = 0; order == 0 && i < KL_MAX(json_array_size(x->statements), json_array_size(y->statements)); i++) {
        const json_t *a = json_array_get(x->statements, i), *b = json_array_get(y->statements, i);
        order = (json_string_length(a) > json_string_length(b)) - (json_string_length(a) < json_string_length(b));
    }
    if (order != 0) {
        return order;
    }
    return strcmp(x->type != NULL ? x->type : "", y->type != NULL ? y->type : "");
}

/* Sorts a listed query before its duplicates, so that it is the one that remains. */
static int by_text_and_origin(const void *a, const void *b) {
    const struct kl_types_query *x = a, *y = b;
    int order = by_text(x, y);
    return order != 0 ? order : (int)y->origin - (int)x->origin;
}

/* Returns true if the name is a table's row type, as in client.sql<ChatMessages>`...`, and so is already declared. */
static bool is_table_type(const struct kl_types *t, const char *name) {
    size_t i = 0;
    while (i < t->n_tables && strcmp(t->tables[i].type, name) != 0) {
        i++;
    }
    return i < t->n_tables;
}

/* Reads the queries, sorts them, and removes duplicates. Fails if two different queries use the same type name. */
static enum kl_rc read_queries(struct work *w, struct kl_err *err) {
    struct kl_types_queries *queries = &w->types.queries;
    json_auto_t *patterns = json_array();
    for (size_t i = 0; i < w->cli->options.types.n_queries; i++) {
        json_array_append_new(patterns, json_string_nocheck(w->cli->options.types.queries[i]));
    }
    KL_TRY(kl_types__read(w->project->query_files, patterns, queries, err));
    struct kl_types_query *all = queries->all;
    for (size_t i = 0; i < queries->n; i++) {
        if (all[i].type != NULL && is_table_type(&w->types, all[i].type)) {
            free(all[i].type);
            all[i].type = NULL;
        }
    }
    if (queries->n > 0) {
        qsort(all, queries->n, sizeof(*all), by_text_and_origin);
    }

    size_t n = 0;
    for (size_t i = 0; i < queries->n; i++) {
        if (n > 0 && by_text(&all[n - 1], &all[i]) == 0) {
            kl_types__query_deinit(&all[i]);
        } else {
            all[n++] = all[i];
        }
    }
    queries->n = n;
    for (size_t i = 0; i < n; i++) {
        for (size_t k = 0; k < i && all[i].type != NULL; k++) {
            if (all[k].type != NULL && strcmp(all[k].type, all[i].type) == 0) {
                return kl_fail(err, KL_E_INVALID_INPUT,
                    "%s:%u: type name \"%s\" is already used by another query at %s:%u", all[i].path, all[i].line,
                    all[i].type, all[k].path, all[k].line);
            }
        }
    }
    return KL_OK;
}

/* ---- output ---- */

static bool has_text(const char *path, struct kl_slice text) {
    FILE *f = fopen(path, "re");
    char bytes[64 * 1024];
    size_t n, at = 0;
    bool same = f != NULL;
    while (same && (n = fread(bytes, 1, sizeof(bytes), f)) > 0) {
        same = at + n <= text.len && memcmp(text.ptr + at, bytes, n) == 0;
        at += n;
    }
    if (f != NULL) {
        fclose(f);
    }
    return same && at == text.len;
}

/* Replaces a file atomically. An unchanged file is not rewritten, so that file watchers are not triggered
 * needlessly. */
static enum kl_rc write_file(const char *path, struct kl_slice text, struct kl_err *err) {
    if (has_text(path, text)) {
        return KL_OK;
    }
    char *temp_path = kl_xprintf("%s.%d.tmp", path, (int)getpid());
    FILE *f = fopen(temp_path, "we");
    bool ok = f != NULL && fwrite(text.ptr, 1, text.len, f) == text.len;
    ok = (f == NULL || fclose(f) == 0) && ok && rename(temp_path, path) == 0;
    enum kl_rc rc = ok ? KL_OK : kl_fail(err, KL_E_IO, "%s: %s", path, strerror(errno));
    if (!ok) {
        unlink(temp_path);
    }
    free(temp_path);
    return rc;
}

/* Appends the definitions in the selected format. */
static void print_types(const struct kl_cli *cli, const struct kl_types *t, struct kl_buf *out) {
    switch (cli->options.types.format) {
    case KL_TYPES_TS:
        kl_types__typescript(t, out);
        break;
    case KL_TYPES_PYTHON:
        kl_types__python(t, out);
        break;
    case KL_TYPES_JSON_SCHEMA:
        kl_types__json_schema(t, out);
        break;
    }
}

/* Returns true if the tables and query texts have the same hash as in the previous run, in which case the output would
 * not change. Updates *seen. */
static bool is_unchanged(const struct work *w, uint64_t *seen) {
    struct kl_buf out = {0};
    print_types(w->cli, &w->types, &out);
    uint64_t now = kl_slice_hash(kl_buf_view(&out)), last = *seen;
    kl_buf_deinit(&out);
    *seen = now;
    return now == last;
}

/* Collects the tables and queries, and writes the type definitions unless they are unchanged since the previous run. */
static enum kl_rc write_types(struct work *w, uint64_t *seen, struct kl_err *err) {
    const char *path = w->cli->options.types.output;
    struct kl_buf out = {0};
    KL_TRY(read_tables(w, err));
    if (w->cli->options.types.format == KL_TYPES_TS || w->cli->options.types.format == KL_TYPES_PYTHON) {
        KL_TRY(read_functions(w, err));
    }
    if (kl_project__is_listed(w->project)) {
        KL_TRY(read_allowed(w, err));
    }
    KL_TRY(read_queries(w, err));
    if (is_unchanged(w, seen)) {
        return KL_OK;
    }
    const char *ns = w->cli->options.types.query_namespace;
    KL_TRY(
        kl_types__describe(w->cli, &w->types.queries, ns != NULL ? ns : w->project->namespace_id, &w->n_invalid, err));
    print_types(w->cli, &w->types, &out);
    enum kl_rc rc = KL_OK;
    if (out.failed) {
        rc = kl_fail(err, KL_E_TOO_LARGE, "the generated types are larger than 64 MiB");
    } else if (path != NULL) {
        rc = write_file(path, kl_buf_view(&out), err);
    } else {
        kl_cli__print(w->cli, &out);
    }
    kl_buf_deinit(&out);
    return rc;
}

/* Generates the type definitions once. *seen is the hash of the tables and query texts from the previous run, or 0 if
 * there was none. Invalid queries are reported and counted, and get types that fail the type check. */
static enum kl_rc write_once(
    struct kl_cli *cli, const struct kl_project *project, uint64_t *seen, size_t *ret_n_invalid, struct kl_err *err) {
    const char *bigint = cli->options.types.bigint;
    struct work w = {.cli = cli, .project = project, .types.bigint = bigint != NULL ? bigint : "string"};
    kl_err_clear(err);
    enum kl_rc rc = write_types(&w, seen, err);
    for (size_t i = 0; i < w.types.n_tables; i++) {
        free_table(&w.types.tables[i]);
    }
    kl_types__queries_deinit(&w.types.queries);
    json_decref(w.types.functions);
    json_decref(w.types.allowed);
    free(w.types.backend_type);
    free(w.types.tables);
    *ret_n_invalid = w.n_invalid;
    return rc;
}

bool kl_project__types(struct kl_cli *cli, const struct kl_project *project) {
    struct kl_err err, previous = {0};
    uint64_t seen = 0;
    size_t n_invalid;
    enum kl_rc rc;
    do {
        rc = write_once(cli, project, &seen, &n_invalid, &err);
        seen = rc == KL_OK ? seen : 0;
        if (rc != KL_OK && strcmp(err.msg, previous.msg) != 0) { /* do not repeat the previous error */
            kl_cli__report_error(cli, &err);
        }
        previous = err;
    } while (cli->options.types.watch && kl_cli__sleep(WATCH_MS));
    return rc == KL_OK && n_invalid == 0;
}

bool kl_project__refresh_types(struct kl_cli *cli, const struct kl_project *project) {
    const char *path = json_string_value(json_object_get(project->types, "ts"));
    if (path == NULL || !kl_project__is_listed(project)) {
        return true;
    }
    const struct kl_types_options saved = cli->options.types;
    struct kl_types_options *o = &cli->options.types;
    *o = (struct kl_types_options){.format = KL_TYPES_TS, .output = path};
    static_assert(KL_LEN(o->queries) >= KL_PROJECT_PATTERNS_MAX, "the options must hold a project's patterns");
    size_t i, n_invalid;
    json_t *pattern;
    json_array_foreach(project->patterns, i, pattern) { o->queries[o->n_queries++] = json_string_value(pattern); }

    kl_auto_buf before = {0};
    struct kl_err err = {0};
    bool existed = kl_file_read(path, OUTPUT_MAX_BYTES, &before, &err) == KL_OK;
    bool ok = kl_project__ok(cli, write_once(cli, project, &(uint64_t){0}, &n_invalid, &err), &err) && n_invalid == 0;
    cli->options.types = saved;
    if (ok && !(existed && has_text(path, kl_buf_view(&before)))) {
        kl_project__log(cli, "types", "%s was outdated, and has been generated again", path);
    }
    return ok;
}
