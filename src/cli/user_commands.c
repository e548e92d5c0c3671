/* The commands kalam show-users, show-storage and delete-user. Each runs one statement. */
#include "cli/internal.h"

#define USERS                                                                                                          \
    "SELECT u.user_id, u.email, u.role, coalesce(s.rows, 0) AS rows, coalesce(s.bytes, 0) AS bytes, u.created_at, "    \
    "u.last_login_at, u.deleted_at FROM system.users u LEFT JOIN (SELECT user_id, sum(rows)::BIGINT AS rows, "         \
    "sum(hot_bytes + cold_bytes + upload_bytes)::BIGINT AS bytes FROM system.user_stats GROUP BY user_id) s "          \
    "ON s.user_id = u.user_id ORDER BY u.user_id"
#define STORAGE                                                                                                        \
    "SELECT namespace_id AS namespace, table_name AS \"table\", rows, hot_bytes, cold_bytes, upload_bytes, "           \
    "hot_bytes + cold_bytes + upload_bytes AS total_bytes FROM "

/* Returns true if the account exists. Otherwise reports an error, because an empty listing would suggest that the user
 * stores nothing. */
static bool check_account(struct kl_cli *cli, const char *id) {
    struct kl_reply reply = {0};
    struct kl_buf sql = {0};
    kl_buf_puts(&sql, "SELECT user_id FROM system.users WHERE user_id = ");
    kl_text_to_sql(kl_slice_str(id), &sql);
    kl_buf_putc(&sql, '\0');
    bool ok = kl_cli__fetch(cli, sql.data, &reply);
    if (ok && json_array_size(json_object_get(json_array_get(reply.results, 0), "rows")) == 0) {
        struct kl_err err = {0};
        kl_fail(&err, KL_E_NOT_FOUND, "user \"%s\" does not exist", id);
        kl_err_hint(&err, "Use \"kalam show-users\" to list the accounts.");
        kl_cli__report_error(cli, &err);
        ok = false;
    }
    kl_reply_deinit(&reply);
    kl_buf_deinit(&sql);
    return ok;
}

bool kl_cli__users(struct kl_cli *cli) {
    const struct kl_users_options *o = &cli->options.users;
    struct kl_buf sql = {0};
    if (o->command == KL_USERS_STORAGE && o->user != NULL && !check_account(cli, o->user)) {
        return false;
    }
    switch (o->command) {
    case KL_USERS_SHOW:
        kl_buf_puts(&sql, USERS);
        break;
    case KL_USERS_STORAGE:
        kl_buf_puts(
            &sql, o->user == NULL ? STORAGE "system.table_stats" : STORAGE "system.user_stats WHERE user_id = ");
        if (o->user != NULL) {
            kl_text_to_sql(kl_slice_str(o->user), &sql);
        }
        kl_buf_puts(&sql, " ORDER BY total_bytes DESC, 1, 2");
        break;
    case KL_USERS_DELETE:
        kl_buf_puts(&sql, "DROP USER ");
        kl_text_to_sql(kl_slice_str(o->user), &sql);
        kl_buf_puts(&sql, o->immediately ? " IMMEDIATELY" : "");
        break;
    case KL_USERS_NOTHING:
        KL_UNREACHABLE();
    }
    const struct kl_cli_source source = {.all = kl_buf_view(&sql), .is_command = true};
    bool ok = kl_cli__run_sql(cli, source.all, &source, 0);
    kl_buf_deinit(&sql);
    return ok;
}
