/* Finds the data that an administrator's export or dump would omit: the rows of other users, and stored files. */
#include "base/json.h"
#include "cli/copy/internal.h"

#include <ctype.h>

#define AUTO_REPLY __attribute__((cleanup(kl_reply_deinit))) struct kl_reply

static const json_t *rows_of(const struct kl_reply *reply) {
    return json_object_get(json_array_get(reply->results, 0), "rows");
}

/* Runs a statement, and treats an error from the server as KL_E_EXEC. */
static enum kl_rc query(struct kl_cli *cli, struct kl_slice sql, struct kl_reply *ret, struct kl_err *err) {
    KL_TRY(kl_copy__query(cli, NULL, NULL, sql, ret, err));
    return ret->failed ? kl_copy__fail(ret, err) : KL_OK;
}

/* Sets *ret to true if any user has a row in the table that satisfies the condition. */
static enum kl_rc has_row(
    struct kl_cli *cli, struct kl_slice table, struct kl_slice condition, bool *ret, struct kl_err *err) {
    AUTO_REPLY reply = {0};
    kl_autofree char *sql =
        kl_xprintf("EXECUTE AS ALL USERS (SELECT 1 FROM %.*s WHERE %.*s LIMIT 1)", KL_FMT(table), KL_FMT(condition));
    KL_TRY(query(cli, kl_slice_str(sql), &reply, err));
    *ret = json_array_size(rows_of(&reply)) > 0;
    return KL_OK;
}

enum kl_rc kl_copy__is_admin(struct kl_cli *cli, bool *ret, struct kl_err *err) {
    AUTO_REPLY reply = {0};
    KL_TRY(kl_cli__query(cli, KL_S("SELECT 1 FROM system.users LIMIT 0"), &reply, err));
    *ret = !reply.failed;
    bool is_denied = reply.sqlstate != NULL && strcmp(reply.sqlstate, "42501") == 0;
    return !reply.failed || is_denied ? KL_OK : kl_copy__fail(&reply, err);
}

static bool is_name_char(char c) { return isalnum((unsigned char)c) || c == '_'; }

/* Returns true if the result of EXPLAIN names the table. */
static bool plan_names(const struct kl_reply *plan, const char *table) {
    size_t i;
    const json_t *row;
    json_array_foreach(rows_of(plan), i, row) {
        const char *line = json_string_value(json_array_get(row, 0));
        for (const char *at = line; at != NULL && (at = strstr(at, table)) != NULL; at++) {
            if ((at == line || at[-1] == ' ') && !is_name_char(at[strlen(table)])) {
                return true;
            }
        }
    }
    return false;
}

/* The plan is searched instead of the query's text, because it also names the tables of views. */
enum kl_rc kl_copy__find_other_users(struct kl_cli *cli, struct kl_slice sql, char **ret, struct kl_err *err) {
    AUTO_REPLY plan = {0};
    AUTO_REPLY tables = {0};
    kl_autofree char *explain = kl_xprintf("EXPLAIN %.*s", KL_FMT(sql));
    *ret = NULL;
    KL_TRY(query(cli, kl_slice_str(explain), &plan, err));
    KL_TRY(query(cli,
        KL_S("SELECT namespace_id || '.' || table_name, quote_ident(namespace_id) || '.' || quote_ident(table_name) "
             "FROM system.tables WHERE table_type = 'user'"),
        &tables, err));

    size_t i;
    const json_t *row;
    json_array_foreach(rows_of(&tables), i, row) {
        const char *name = json_string_value(json_array_get(row, 0));
        bool found = false;
        if (name != NULL && plan_names(&plan, name)) {
            const struct kl_slice quoted = kl_slice_str(json_string_value(json_array_get(row, 1)));
            KL_TRY(has_row(cli, quoted, KL_S("_user <> CURRENT_USER"), &found, err));
        }
        if (found) {
            *ret = kl_xstrdup(name);
            break;
        }
    }
    return KL_OK;
}

enum kl_rc kl_copy__table_has_content(
    struct kl_cli *cli, const char *table, uint8_t type, bool *ret, struct kl_err *err) {
    struct kl_copy_columns columns = {0};
    kl_auto_buf condition = {0};
    bool exists;
    enum kl_rc rc = kl_copy__read_table(cli, NULL, kl_slice_str(table), &columns, &exists, err);
    for (size_t i = 0; rc == KL_OK && i < columns.n; i++) {
        if (columns.all[i].type.id == type) {
            kl_buf_puts(&condition, condition.len > 0 ? " OR " : "");
            kl_name_to_sql(kl_slice_str(columns.all[i].name), &condition);
            kl_buf_puts(&condition, type == KL_T_DOCUMENT ? " IS NOT NULL" : "::TEXT !~ '\"detached\" *: *true'");
        }
    }
    kl_copy_columns_free(&columns);
    *ret = false;
    KL_TRY(rc);
    return condition.len > 0 ? has_row(cli, kl_slice_str(table), kl_buf_view(&condition), ret, err) : KL_OK;
}

bool kl_copy__is_stored_file(const json_t *cell, struct kl_type type) {
    if (type.id != KL_T_FILE || json_is_null(cell)) {
        return false;
    }
    kl_auto_buf text = {0};
    kl_cli__cell_text(cell, type, &text);
    return !kl_slice_eq_str(kl_slice_trim(kl_json_member(kl_buf_view(&text), KL_S("detached"))), "true");
}
