/* Parses the table reference of an import or export, and looks up the table's columns. */
#include "cli/copy/internal.h"

#include <ctype.h>
#include <stdlib.h>

/* Consumes and returns a name from *rest. The name ends at whitespace or at a character of `ends`, outside double
 * quotes. */
static struct kl_slice next_name(struct kl_slice *rest, const char *ends) {
    size_t i = 0;
    for (bool quoted = false; i < rest->len; i++) {
        char c = rest->ptr[i];
        quoted ^= c == '"';
        if (!quoted && (isspace((unsigned char)c) || strchr(ends, c) != NULL)) {
            break;
        }
    }
    struct kl_slice name = kl_slice(rest->ptr, i);
    *rest = kl_slice_trim(kl_slice_from(*rest, i));
    return name;
}

/* Adds a column with this SQL identifier as its name. Quotes are removed, and an unquoted name is folded to
 * lowercase. */
static void add_name(struct kl_copy_columns *to, struct kl_slice name) {
    struct kl_buf plain = {0};
    bool quoted = name.len > 0 && name.ptr[0] == '"';
    for (size_t i = quoted; i < name.len - quoted; i++) {
        kl_buf_putc(&plain, quoted ? name.ptr[i] : (char)tolower((unsigned char)name.ptr[i]));
        i += quoted && name.ptr[i] == '"';
    }
    kl_copy_add_column(to, kl_buf_view(&plain), KL_TYPE(NULL), false);
    kl_buf_deinit(&plain);
}

enum kl_rc kl_copy__table_parse(struct kl_slice text, struct kl_slice *ret_name, struct kl_copy_columns *list,
    struct kl_slice *rest, struct kl_err *err) {
    *rest = kl_slice_trim(text);
    *ret_name = next_name(rest, "(");
    if (rest->len == 0 || rest->ptr[0] != '(') {
        return KL_OK;
    }
    char next = ',';
    for (*rest = kl_slice_trim(kl_slice_from(*rest, 1)); next == ',';) {
        struct kl_slice name = next_name(rest, ",)");
        next = rest->len > 0 ? rest->ptr[0] : '\0';
        if (name.len == 0 || (next != ',' && next != ')')) {
            return kl_fail(err, KL_E_INVALID_INPUT, "invalid column list for table \"%.*s\"", KL_FMT(*ret_name));
        }
        add_name(list, name);
        *rest = kl_slice_trim(kl_slice_from(*rest, 1));
    }
    return KL_OK;
}

struct kl_slice kl_copy__missing_namespace(struct kl_cli *cli, struct kl_slice table) {
    struct kl_slice rest = table, name = next_name(&rest, ".");
    bool quoted = name.len > 1 && name.ptr[0] == '"';
    struct kl_buf sql = {0};
    struct kl_reply reply = {0};
    kl_buf_puts(&sql, "SELECT name FROM system.namespaces WHERE lower(");
    kl_text_to_sql(quoted ? kl_slice(name.ptr + 1, name.len - 2) : name, &sql);
    kl_buf_puts(&sql, ") IN (lower(name), 'public')");
    bool missing = rest.len > 0 && kl_cli__query(cli, kl_buf_view(&sql), &reply, NULL) == KL_OK && !reply.failed &&
                   json_array_size(json_object_get(json_array_get(reply.results, 0), "rows")) == 0;
    kl_reply_deinit(&reply);
    kl_buf_deinit(&sql);
    return missing ? name : KL_SLICE_NONE;
}

/* Appends a statement, which runs as `owner` unless that is NULL. */
static void put_as_owner(const char *owner, struct kl_slice sql, struct kl_buf *out) {
    if (owner == NULL) {
        kl_buf_slice(out, sql);
    } else {
        kl_buf_puts(out, "EXECUTE AS USER ");
        kl_text_to_sql(kl_slice_str(owner), out);
        kl_buf_printf(out, " (%.*s)", KL_FMT(sql));
    }
}

enum kl_rc kl_copy__query(struct kl_cli *cli, struct kl_cli_snapshot *snapshot, const char *owner, struct kl_slice sql,
    struct kl_reply *ret, struct kl_err *err) {
    struct kl_buf whole;
    kl_buf_init(&whole, 0);
    put_as_owner(owner, sql, &whole);
    kl_buf_puts(&whole, KL_CLI_COMPLETE);
    enum kl_rc rc = snapshot != NULL ? kl_cli__snapshot_query(snapshot, kl_buf_view(&whole), ret, err)
                                     : kl_cli__query(cli, kl_buf_view(&whole), ret, err);
    kl_buf_deinit(&whole);
    return rc;
}

kl_failure kl_copy__fail(const struct kl_reply *reply, struct kl_err *err) {
    kl_fail(err, KL_E_EXEC, "%s", reply->message);
    if (reply->hint != NULL) {
        kl_err_hint(err, "%s", reply->hint);
    }
    return KL_E_EXEC;
}

static bool has_flag(const json_t *column, const char *flag) {
    size_t i;
    json_t *item;
    json_array_foreach(json_object_get(column, "flags"), i, item) {
        if (strcmp(json_string_value(item), flag) == 0) {
            return true;
        }
    }
    return false;
}

void kl_copy__add_schema(struct kl_copy_columns *to, const json_t *schema) {
    size_t i;
    json_t *column;
    json_array_foreach(schema, i, column) {
        const char *name = json_string_value(json_object_get(column, "name"));
        to->versioned = to->versioned || (name != NULL && strcmp(name, "_seq") == 0);
        if (name != NULL && strcmp(name, "_seq") != 0 && strcmp(name, "_deleted") != 0) {
            kl_copy_add_column(to, kl_slice_str(name), kl_cli__column_type(column), has_flag(column, "nn"));
            to->all[to->n - 1].key = has_flag(column, "pk");
        }
    }
}

enum kl_rc kl_copy__read_table(struct kl_cli *cli, const char *owner, struct kl_slice name, struct kl_copy_columns *to,
    bool *ret_found, struct kl_err *err) {
    struct kl_reply reply = {0};
    kl_autofree char *query = kl_xprintf("SELECT * FROM %.*s LIMIT 0", KL_FMT(name));
    kl_auto_buf sql = {0};
    put_as_owner(owner, kl_slice_str(query), &sql); /* not marked as an export, which an empty partition would fail */
    enum kl_rc rc = kl_cli__query(cli, kl_buf_view(&sql), &reply, err);
    KL_TRY(rc);
    *ret_found = !reply.failed;
    bool is_undefined_table = reply.sqlstate != NULL && strcmp(reply.sqlstate, "42P01") == 0;
    if (reply.failed && !is_undefined_table) {
        rc = kl_copy__fail(&reply, err);
    }
    kl_copy__add_schema(to, json_object_get(json_array_get(reply.results, 0), "schema"));
    kl_reply_deinit(&reply);
    return rc;
}

struct kl_copy_order *kl_copy__read_order(
    struct kl_cli *cli, struct kl_slice table, const struct kl_copy_columns *columns) {
    kl_auto_buf sql = {0};
    struct kl_reply reply = {0};
    struct kl_copy_order *order = kl_copy_order_new(columns, NULL);
    kl_buf_puts(&sql, "SELECT dense_rank() OVER (ORDER BY c.conname)::int, a.attname, p.attname "
                      "FROM pg_catalog.pg_constraint c, unnest(c.conkey, c.confkey) k (child, parent), "
                      "pg_catalog.pg_attribute a, pg_catalog.pg_attribute p "
                      "WHERE c.confrelid = c.conrelid AND a.attrelid = c.conrelid AND a.attnum = k.child "
                      "AND p.attrelid = c.conrelid AND p.attnum = k.parent AND c.conrelid = to_regclass(");
    kl_text_to_sql(table, &sql);
    kl_buf_puts(&sql, ") ORDER BY 1");

    /* If the caller may not read the catalog, the rows keep their order, and the server still checks them. */
    if (kl_cli__query(cli, kl_buf_view(&sql), &reply, NULL) == KL_OK) {
        size_t i;
        json_t *row;
        json_array_foreach(json_object_get(json_array_get(reply.results, 0), "rows"), i, row) {
            kl_copy_order_link(order, (size_t)json_integer_value(json_array_get(row, 0)),
                json_string_value(json_array_get(row, 1)), json_string_value(json_array_get(row, 2)));
        }
    }
    kl_reply_deinit(&reply);
    if (kl_copy_order_is_needed(order)) {
        return order;
    }
    kl_copy_order_free(order);
    return NULL;
}
