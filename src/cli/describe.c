/* Implements \dt and \d, which list and describe tables. Both use only queries that every role may run, and by default
 * omit system tables and system columns. */
#include "cli/internal.h"

#include <ctype.h>

/* ---- results built by the client ---- */

struct local_result {
    struct kl_reply reply; /* a reply with one result, in the same form as a server reply */
    json_t *schema, *rows;
};

static void local_result_init(struct local_result *m, const char *const *names) {
    m->reply = (struct kl_reply){.root = json_object(), .results = json_array()};
    m->schema = json_array();
    m->rows = json_array();
    for (size_t i = 0; names[i] != NULL; i++) {
        json_array_append_new(
            m->schema, json_pack("{s:s, s:s, s:i}", "name", names[i], "data_type", "Text", "index", (int)i));
    }
    json_array_append_new(m->reply.results, json_pack("{s:O, s:O}", "schema", m->schema, "rows", m->rows));
    json_object_set(m->reply.root, "results", m->reply.results);
}

static bool local_result_show(struct kl_cli *cli, struct local_result *m, double took_ms) {
    bool ok = kl_cli__show(cli, &m->reply, took_ms);
    json_decref(m->schema);
    json_decref(m->rows);
    json_decref(m->reply.results);
    json_decref(m->reply.root);
    return ok;
}

static const json_t *first_result(const struct kl_reply *reply) { return json_array_get(reply->results, 0); }

static const char *text(const json_t *result, const json_t *row, const char *name) {
    const char *found = json_string_value(kl_cli__cell_of(result, row, name));
    return found != NULL ? found : "";
}

/* ---- \dt ---- */

static bool is_system_namespace(const char *space) {
    return strcmp(space, "system") == 0 || strcmp(space, "information_schema") == 0 || strcmp(space, "dba") == 0;
}

/* Consumes an identifier from *rest and returns it in the buffer `space`. As in SQL, a quoted identifier keeps its
 * case, and an unquoted one is folded to lowercase. */
static struct kl_slice parse_identifier(struct kl_slice *rest, char *space, size_t size) {
    size_t n = 0, i = 0;
    bool quoted = rest->len > 0 && rest->ptr[0] == '"';
    for (i = quoted; i < rest->len; i++) {
        char c = rest->ptr[i];
        if (quoted && c == '"') {
            if (i + 1 < rest->len && rest->ptr[i + 1] == '"') {
                i++;
            } else {
                i++;
                break;
            }
        } else if (!quoted && c == '.') {
            break;
        }
        if (n + 1 < size) {
            space[n++] = quoted ? c : (char)tolower((unsigned char)c);
        }
    }
    *rest = kl_slice_from(*rest, i);
    return kl_slice(space, n);
}

/* A parsed [namespace.]table pattern, with case folded as in SQL. An empty slice matches any name. */
struct pattern {
    char first[256], second[256];
    struct kl_slice space, table;
};

static void parse_pattern(struct kl_slice name, struct pattern *ret) {
    ret->space = KL_SLICE_NONE;
    ret->table = parse_identifier(&name, ret->first, sizeof(ret->first));
    if (name.len > 0 && name.ptr[0] == '.') {
        name = kl_slice_from(name, 1);
        ret->space = ret->table;
        ret->table = parse_identifier(&name, ret->second, sizeof(ret->second));
    }
}

static bool name_matches(struct kl_slice name, const char *text) {
    return name.len == 0 || kl_slice_ieq_str(name, text);
}

bool kl_cli__is_stream_table(struct kl_cli *cli, struct kl_slice name) {
    struct pattern want;
    parse_pattern(name, &want);
    if (want.space.len == 0) {
        want.space = kl_slice_str(cli->namespace_id != NULL ? cli->namespace_id : "default");
    }
    kl_auto_buf sql = {0};
    kl_buf_puts(&sql, "SHOW TABLES IN ");
    kl_name_to_sql(want.space, &sql);

    /* As in SQL, a table with exactly this name takes precedence over one whose name differs in case. */
    struct kl_reply reply = {0};
    const json_t *all = kl_cli__query(cli, kl_buf_view(&sql), &reply, NULL) == KL_OK ? first_result(&reply) : NULL;
    const json_t *found = NULL, *row;
    size_t i;
    json_array_foreach(json_object_get(all, "rows"), i, row) {
        const char *table = text(all, row, "table_name");
        if (kl_slice_eq_str(want.table, table) || (found == NULL && kl_slice_ieq_str(want.table, table))) {
            found = row;
        }
    }
    bool is_stream = found != NULL && strcmp(text(all, found, "table_type"), "stream") == 0;
    kl_reply_deinit(&reply);
    return is_stream;
}

/* A single NAME matches both the tables of that name and the tables in the namespace of that name. */
bool kl_cli__tables(struct kl_cli *cli, struct kl_slice rest) {
    static const char *const names[] = {"namespace", "table", "type", NULL};
    struct kl_reply reply = {0};
    struct pattern want;
    struct local_result m;
    size_t i;
    json_t *row;
    parse_pattern(rest, &want);
    want.table = kl_slice_eq_str(want.table, "*") ? KL_SLICE_NONE : want.table;
    bool ok = kl_cli__fetch_in_transaction(cli, "SHOW TABLES", &reply);
    if (ok) {
        const json_t *all = first_result(&reply);
        local_result_init(&m, names);
        json_array_foreach(json_object_get(all, "rows"), i, row) {
            const char *space = text(all, row, "namespace_id"), *table = text(all, row, "table_name");
            bool named = name_matches(want.table, table) || (want.space.len == 0 && name_matches(want.table, space));
            if (rest.len > 0 ? named && name_matches(want.space, space) : !is_system_namespace(space)) {
                json_array_append_new(m.rows, json_pack("[s, s, s]", space, table, text(all, row, "table_type")));
            }
        }
        ok = local_result_show(cli, &m, reply.took_ms);
    }
    kl_reply_deinit(&reply);
    return ok;
}

/* ---- \d ---- */

static void put_quoted(struct kl_buf *sql, struct kl_slice name, char quote) {
    kl_buf_putc(sql, quote);
    for (size_t i = 0; i < name.len; i++) {
        if (name.ptr[i] == quote) {
            kl_buf_putc(sql, quote);
        }
        kl_buf_putc(sql, name.ptr[i]);
    }
    kl_buf_putc(sql, quote);
}

static bool fetch(struct kl_cli *cli, struct kl_buf *sql, struct kl_reply *ret) {
    kl_buf_putc(sql, '\0');
    bool ok = !sql->failed && kl_cli__fetch_in_transaction(cli, sql->data, ret);
    kl_buf_deinit(sql);
    return ok;
}

static void put_table_name(struct kl_buf *sql, struct kl_slice space, struct kl_slice table) {
    put_quoted(sql, space, '"');
    kl_buf_putc(sql, '.');
    put_quoted(sql, table, '"');
}

/* Prints the indexes of a table, if it has any. */
static bool show_indexes(struct kl_cli *cli, struct kl_slice space, struct kl_slice table) {
    static const char *const names[] = {"index", "kind", "columns", NULL};
    struct kl_reply reply = {0};
    struct kl_buf sql = {0};
    struct local_result m;
    size_t i;
    json_t *row;
    kl_buf_puts(&sql, "SHOW INDEXES FROM ");
    put_table_name(&sql, space, table);
    bool ok = fetch(cli, &sql, &reply);
    const json_t *all = first_result(&reply);
    if (ok && json_array_size(json_object_get(all, "rows")) > 0) {
        local_result_init(&m, names);
        json_array_foreach(json_object_get(all, "rows"), i, row) {
            bool primary = json_is_true(kl_cli__cell_of(all, row, "is_primary")),
                 unique = json_is_true(kl_cli__cell_of(all, row, "is_unique"));
            const char *method = text(all, row, "method");
            bool plain = *method == '\0' || strcmp(method, "btree") == 0;
            const char *kind = method;
            if (primary) {
                kind = "primary key";
            } else if (unique) {
                kind = "unique";
            } else if (plain) {
                kind = "index";
            }
            json_array_append_new(
                m.rows, json_pack("[s, s, s]", text(all, row, "index_name"), kind, text(all, row, "columns")));
        }
        ok = local_result_show(cli, &m, reply.took_ms);
    }
    kl_reply_deinit(&reply);
    return ok;
}

/* Runs a SELECT and prints the result, unless it has no rows. Frees `sql`. */
static bool show_rows(struct kl_cli *cli, struct kl_buf *sql) {
    struct kl_reply reply = {0};
    bool ok = fetch(cli, sql, &reply);
    if (ok && json_array_size(json_object_get(first_result(&reply), "rows")) > 0) {
        ok = kl_cli__show(cli, &reply, reply.took_ms);
    }
    kl_reply_deinit(&reply);
    return ok;
}

/* Prints the declared columns of a table. */
static bool show_columns(struct kl_cli *cli, struct kl_slice space, struct kl_slice table) {
    static const char *const names[] = {"namespace", "column", "type", "nullable", "default", NULL};
    struct kl_reply reply = {0};
    struct kl_buf sql = {0};
    kl_buf_puts(&sql, "DESCRIBE TABLE ");
    put_table_name(&sql, space, table);
    bool ok = fetch(cli, &sql, &reply);
    if (ok) {
        const bool omits_namespace = cli->format == KL_CLI_TABLE; /* the title of that format shows it */
        const json_t *all = first_result(&reply);
        struct local_result m;
        size_t i;
        json_t *row;
        local_result_init(&m, names + omits_namespace);
        json_array_foreach(json_object_get(all, "rows"), i, row) {
            const char *name = text(all, row, "column_name");
            if (strcmp(name, "_seq") == 0 || strcmp(name, "_deleted") == 0) {
                continue;
            }
            json_t *shown = json_pack("[s%, s, s, s, s]", space.ptr, space.len, name, text(all, row, "data_type"),
                json_is_true(kl_cli__cell_of(all, row, "is_nullable")) ? "YES" : "NO",
                text(all, row, "column_default"));
            if (omits_namespace) {
                json_array_remove(shown, 0);
            }
            json_array_append_new(m.rows, shown);
        }
        ok = local_result_show(cli, &m, reply.took_ms);
    }
    kl_reply_deinit(&reply);
    return ok;
}

/* Appends an expression for the OID of a table. */
static void put_table_oid(struct kl_buf *sql, struct kl_slice space, struct kl_slice table) {
    kl_auto_buf name = {0};
    put_table_name(&name, space, table);
    put_quoted(sql, kl_buf_view(&name), '\'');
    kl_buf_puts(sql, "::regclass");
}

static bool show_checks(struct kl_cli *cli, struct kl_slice space, struct kl_slice table) {
    struct kl_buf sql = {0};
    kl_buf_puts(&sql, "SELECT conname AS \"check\", pg_get_expr(conbin, conrelid) AS condition "
                      "FROM pg_catalog.pg_constraint WHERE contype = 'c' AND conrelid = ");
    put_table_oid(&sql, space, table);
    kl_buf_puts(&sql, " ORDER BY 1");
    return show_rows(cli, &sql);
}

/* Shows the foreign keys of the table, or with `incoming` the foreign keys that reference it. */
static bool show_foreign_keys(struct kl_cli *cli, struct kl_slice space, struct kl_slice table, bool incoming) {
    struct kl_buf sql = {0};
    kl_buf_printf(&sql,
        "SELECT %s conname AS \"foreign key\", pg_get_constraintdef(oid) AS definition "
        "FROM pg_catalog.pg_constraint WHERE contype = 'f' AND %s = ",
        incoming ? "conrelid::regclass::text AS \"referenced by\"," : "", incoming ? "confrelid" : "conrelid");
    put_table_oid(&sql, space, table);
    kl_buf_puts(&sql, " ORDER BY 1, 2");
    return show_rows(cli, &sql);
}

static bool show_constraints(struct kl_cli *cli, struct kl_slice space, struct kl_slice table) {
    return show_indexes(cli, space, table) && show_checks(cli, space, table) &&
           show_foreign_keys(cli, space, table, false) && show_foreign_keys(cli, space, table, true);
}

static bool show_policies(struct kl_cli *cli, struct kl_slice space, struct kl_slice table) {
    struct kl_buf sql = {0};
    kl_buf_puts(&sql,
        "SELECT policyname AS policy, lower(permissive) AS kind, cmd AS \"for\", btrim(roles, '{}') AS \"to\", "
        "COALESCE(qual, '') AS \"using\", COALESCE(with_check, '') AS \"with check\" "
        "FROM system.pg_policies WHERE schemaname = ");
    put_quoted(&sql, space, '\'');
    kl_buf_puts(&sql, " AND tablename = ");
    put_quoted(&sql, table, '\'');
    kl_buf_puts(&sql, " ORDER BY policyname");
    return show_rows(cli, &sql);
}

/* Appends a summary of the table's options: scope, TTL, storage, archiving, retention of deleted rows, history and
 * row-level security. */
static void put_options(struct kl_buf *out, const json_t *options) {
    const char *storage = json_string_value(json_object_get(options, "storage_id"));
    const json_t *policy = json_object_get(options, "flush_policy");
    json_int_t rows = json_integer_value(json_object_get(policy, "row_limit")),
               seconds = json_integer_value(json_object_get(policy, "interval_seconds")),
               hours = json_integer_value(json_object_get(options, "deleted_retention_hours")),
               ttl = json_integer_value(json_object_get(options, "ttl_seconds"));
    const char *scope = json_string_value(json_object_get(options, "scope"));
    if (scope != NULL && strcmp(scope, "SHARED") == 0) {
        kl_buf_puts(out, ", shared");
    }
    if (ttl > 0) {
        kl_buf_printf(out, ", rows expire after %lld s", (long long)ttl);
    }
    if (storage != NULL) {
        kl_buf_puts(out, ", storage ");
        kl_cli__sanitize(out, kl_slice_str(storage));
        kl_buf_puts(out, rows + seconds > 0 ? ", archived" : "");
    }
    if (rows > 0) {
        kl_buf_printf(out, " at %lld rows", (long long)rows);
    }
    if (seconds > 0) {
        kl_buf_printf(out, "%s every %lld s", rows > 0 ? " or" : "", (long long)seconds);
    }
    if (hours > 0) {
        kl_buf_printf(out, ", deleted rows retained for %lld h", (long long)hours);
    }
    json_int_t purge_days = json_integer_value(json_object_get(options, "purge_within_days"));
    if (purge_days > 0) {
        kl_buf_printf(out, ", purged within %lld d", (long long)purge_days);
    }
    json_int_t retain = json_integer_value(json_object_get(options, "retain_seconds"));
    const char *retain_by = json_string_value(json_object_get(options, "retain_by"));
    if (retain_by != NULL) {
        bool days = retain % 86400 == 0;
        kl_buf_printf(out, ", rows deleted %lld %s after %s", (long long)(days ? retain / 86400 : retain),
            days ? "d" : "s", retain_by);
    }
    json_int_t history = json_integer_value(json_object_get(options, "history_seconds"));
    if (history > 0) {
        bool days = history % 86400 == 0;
        kl_buf_printf(out, ", history of %lld %s", (long long)(days ? history / 86400 : history), days ? "d" : "s");
    }
    if (json_is_true(json_object_get(options, "ignores_history"))) {
        kl_buf_puts(out, ", ignored by UNDO");
    }
    const char *writes = json_string_value(json_object_get(options, "user_writes"));
    json_int_t bytes = json_integer_value(json_object_get(options, "user_bytes"));
    if (writes != NULL) {
        kl_buf_printf(out, ", writes per user (%s)", writes);
    }
    if (bytes > 0) {
        kl_buf_printf(out, ", %lld bytes per user", (long long)bytes);
    }
    const json_t *security = json_object_get(options, "row_security");
    if (security != NULL) {
        kl_buf_puts(out,
            json_is_true(security) ? ", row-level security" : ", row-level security disabled (users have no access)");
    }
    if (json_is_true(json_object_get(options, "force_row_security"))) {
        kl_buf_puts(out, ", policies forced on service accounts");
    }
}

static void show_title(
    struct kl_cli *cli, const char *space, const char *table, const char *type, const json_t *options) {
    struct kl_buf out = {0};
    if (cli->format == KL_CLI_TABLE) {
        kl_cli__sanitize(&out, kl_slice_str(space));
        kl_buf_putc(&out, '.');
        kl_cli__sanitize(&out, kl_slice_str(table));
        kl_buf_puts(&out, ", type ");
        kl_cli__sanitize(&out, kl_slice_str(type));
        put_options(&out, options);
        kl_buf_putc(&out, '\n');
        kl_cli__print(cli, &out);
    }
    kl_buf_deinit(&out);
}

/* Prints the full description of one table. `row` is the table's row in `all`, the result of SHOW TABLES. */
static bool show_table(struct kl_cli *cli, const json_t *all, const json_t *row) {
    const char *space_name = text(all, row, "namespace_id"), *table_name = text(all, row, "table_name");
    struct kl_slice space = kl_slice_str(space_name), table = kl_slice_str(table_name);
    const json_t *cell = kl_cli__cell_of(all, row, "options");
    json_t *options = json_is_string(cell) ? json_loads(json_string_value(cell), 0, NULL) : json_incref((json_t *)cell);
    show_title(cli, space_name, table_name, text(all, row, "table_type"), options);
    bool has_policies = json_object_get(options, "row_security") != NULL;
    json_decref(options);
    return show_columns(cli, space, table) &&
           (is_system_namespace(space_name) || show_constraints(cli, space, table)) &&
           (!has_policies || show_policies(cli, space, table));
}

static bool report_missing_table(struct kl_cli *cli, const struct pattern *want) {
    struct kl_err err;
    kl_fail(&err, KL_E_NOT_FOUND, "table \"%.*s%s%.*s\" does not exist", KL_FMT(want->space),
        want->space.len > 0 ? "." : "", KL_FMT(want->table));
    kl_err_hint(&err, "Use \\dt to list the tables.");
    kl_cli__report_error(cli, &err);
    return false;
}

/* Describes every matching table in turn, because an unqualified name may exist in several namespaces. */
bool kl_cli__describe_table(struct kl_cli *cli, struct kl_slice name) {
    struct kl_reply reply = {0};
    struct pattern want;
    size_t i, found = 0;
    json_t *row;
    if (name.len == 0) {
        return kl_cli__tables(cli, name);
    }
    parse_pattern(name, &want);
    if (want.space.len == 0 && cli->namespace_id != NULL) {
        want.space = kl_slice_str(cli->namespace_id);
    }
    bool ok = kl_cli__fetch_in_transaction(cli, "SHOW TABLES", &reply);
    const json_t *all = first_result(&reply);
    json_array_foreach(json_object_get(all, "rows"), i, row) {
        const char *space = text(all, row, "namespace_id"), *table = text(all, row, "table_name");
        if (ok && name_matches(want.space, space) && name_matches(want.table, table)) {
            found++;
            ok = show_table(cli, all, row);
        }
    }
    kl_reply_deinit(&reply);
    return ok && found == 0 ? report_missing_table(cli, &want) : ok;
}
