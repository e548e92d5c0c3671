/* Writes the records of `kalam dump` that are outside the catalog: accounts, storage limits and standing queries. */
#include "cli/dump.h"

void kl_dump__users(struct kl_dump *d) {
    size_t i;
    json_t *row;
    KL_DUMP_EACH_ROW(&d->users, i, row) {
        const char *name = kl_dump__text(&d->users, row, "user_id"), *data = kl_dump__text(&d->users, row, "auth_data");
        if (strcmp(name, "root") == 0) {
            continue;
        }
        const char *acts_for = kl_dump__text(&d->users, row, "acts_for"),
                   *email = kl_dump__text(&d->users, row, "email");
        bool oauth = strcmp(kl_dump__text(&d->users, row, "auth_type"), "oauth") == 0;
        kl_buf_puts(&d->out, "CREATE USER IF NOT EXISTS ");
        kl_text_to_sql(kl_slice_str(name), &d->out);
        if (oauth) {
            kl_buf_puts(&d->out, " WITH OAUTH ");
            kl_text_to_sql(kl_slice_str(data[0] != '\0' ? data : "{}"), &d->out);
        }
        kl_buf_printf(&d->out, " ROLE '%s'", kl_dump__text(&d->users, row, "role"));
        if (email[0] != '\0') {
            kl_buf_puts(&d->out, " EMAIL ");
            kl_text_to_sql(kl_slice_str(email), &d->out);
        }
        kl_buf_puts(&d->out,
            json_is_true(kl_cli__cell_of(kl_dump__result(&d->users), row, "create_role")) ? " CREATEROLE" : "");
        const char *all_users = kl_dump__text(&d->users, row, "all_users");
        kl_buf_puts(&d->out, strcmp(all_users, "read") == 0 ? " ALL USERS READ" : "");
        kl_buf_puts(&d->out, strcmp(all_users, "write") == 0 ? " ALL USERS WRITE" : "");
        if (acts_for[0] != '\0') {
            kl_buf_puts(&d->out, " FOR ");
            kl_text_to_sql(kl_slice_str(acts_for), &d->out);
        }
        bool password = kl_dump__text(&d->users, row, "password_hash")[0] != '\0';
        kl_buf_puts(&d->out, password ? "; -- had a password\n" : ";\n");
    }
}

enum kl_rc kl_dump__storage_limits(struct kl_dump *d, struct kl_err *err) {
    struct kl_reply reply = {0};
    size_t i;
    json_t *row;
    enum kl_rc rc = kl_dump__query(d->cli,
        "SELECT user_id, limit_bytes::TEXT AS bytes FROM system.quotas "
        "WHERE table_name IS NULL AND user_id IN "
        "(SELECT user_id FROM system.users WHERE deleted_at IS NULL) ORDER BY user_id",
        &reply, err);
    KL_DUMP_EACH_ROW(&reply, i, row) {
        kl_buf_puts(&d->out, i == 0 ? "\nALTER USER " : "ALTER USER ");
        kl_text_to_sql(kl_slice_str(kl_dump__text(&reply, row, "user_id")), &d->out);
        kl_buf_printf(&d->out, " SET STORAGE LIMIT %s;\n", kl_dump__text(&reply, row, "bytes"));
    }
    kl_reply_deinit(&reply);
    return rc;
}

/* Writes the statement that adds a standing query. Switches to the namespace in which the query was added, because its
 * table name is resolved there; *space tracks the current namespace. */
static void put_query(struct kl_dump *d, const struct kl_reply *reply, const json_t *row, const char **space) {
    const char *topic = kl_dump__text(reply, row, "topic"), *user = kl_dump__text(reply, row, "user_id");

    /* A valid query whose namespace does not exist has only qualified names. */
    const char *needed =
        kl_dump__flag(reply, row, "has_namespace") ? kl_dump__text(reply, row, "namespace_id") : "default";
    if (strcmp(*space, needed) != 0) {
        *space = needed;
        kl_buf_puts(&d->out, "USE NAMESPACE ");
        kl_name_to_sql(kl_slice_str(*space), &d->out);
        kl_buf_puts(&d->out, ";\n");
    }
    kl_buf_printf(&d->out, "ALTER TOPIC %s ADD QUERY ", topic);
    kl_text_to_sql(kl_slice_str(kl_dump__text(reply, row, "name")), &d->out);
    kl_buf_printf(&d->out, " (%s)%s", kl_dump__text(reply, row, "query"), user[0] != '\0' ? " FOR USER " : "");
    if (user[0] != '\0') {
        kl_text_to_sql(kl_slice_str(user), &d->out);
    }
    kl_buf_puts(&d->out, ";\n");
}

enum kl_rc kl_dump__standing_queries(struct kl_dump *d, struct kl_err *err) {
    struct kl_reply reply = {0};
    const char *space = "";
    size_t i;
    json_t *row;
    enum kl_rc rc = kl_dump__query(d->cli,
        "SELECT *, split_part(topic, '.', 1) AS space, "
        "lower(namespace_id) IN (SELECT lower(name) FROM system.namespaces) AS has_namespace "
        "FROM system.topic_queries WHERE state <> 'broken' AND (user_id IS NULL OR user_id IN "
        "(SELECT user_id FROM system.users WHERE deleted_at IS NULL)) ORDER BY created_at, name",
        &reply, err);
    KL_DUMP_EACH_ROW(&reply, i, row) {
        if (kl_dump__includes(d, kl_dump__text(&reply, row, "space"))) {
            put_query(d, &reply, row, &space);
        }
    }
    kl_reply_deinit(&reply);
    return rc;
}
