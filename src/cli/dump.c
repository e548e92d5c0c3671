/* Implements `kalam dump [NAMESPACE]`, which writes SQL that recreates the users, tables, rows, views and topics on an
 * empty server.
 *
 * Rows of a USER table are inserted as their owner. Policies and foreign keys come after all tables and rows. Topics
 * come after the rows, so that loading the rows does not publish messages. Standing queries do publish their results
 * again. */
#include "cli/dump.h"

#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

#define STATEMENT_ROWS 500
#define STATEMENT_BYTES ((size_t)256 << 10)

/* ---- users ---- */

/* Writes CREATE USER for every account except root. Passwords are not dumped, so a user who had one cannot log in until
 * a new one is set. */
static void put_users(struct kl_dump *d) {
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

/* Writes the users' storage quotas, unless the server is too old to support quotas. A quota that an account has by
 * default is written too, because CREATE USER would create the account without one. The quotas are written after the
 * rows, because a user's rows may already exceed the quota. */
static enum kl_rc put_storage_limits(struct kl_dump *d, struct kl_err *err) {
    struct kl_reply reply = {0};
    size_t i;
    json_t *row;
    if (!kl_dump__has_system_table(d, "quotas")) {
        return KL_OK;
    }
    /* The condition excludes the quotas of tables. It avoids table_name, because older servers lack that column. */
    enum kl_rc rc = kl_dump__query(d->cli,
        "SELECT user_id, limit_bytes::TEXT AS bytes FROM system.quotas "
        "WHERE stream_bytes IS NOT NULL ORDER BY user_id",
        &reply, err);
    KL_DUMP_EACH_ROW(&reply, i, row) {
        kl_buf_puts(&d->out, i == 0 ? "\nALTER USER " : "ALTER USER ");
        kl_text_to_sql(kl_slice_str(kl_dump__text(&reply, row, "user_id")), &d->out);
        kl_buf_printf(&d->out, " SET STORAGE LIMIT %s;\n", kl_dump__text(&reply, row, "bytes"));
    }
    kl_reply_deinit(&reply);
    return rc;
}

/* ---- rows ---- */

static void put_cell(struct kl_buf *out, const json_t *cell, struct kl_type type) {
    struct kl_buf text;
    if (json_is_null(cell)) {
        kl_buf_puts(out, "NULL");
        return;
    }
    kl_buf_init(&text, 4 * KL_COPY_ROW_MAX);
    kl_cli__cell_text(cell, type, &text);
    if (kl_type_is_integer(type.id) || type.id == KL_T_DECIMAL || type.id == KL_T_BOOLEAN) {
        kl_buf_slice(out, kl_buf_view(&text));
    } else {
        kl_text_to_sql(kl_buf_view(&text), out);
    }
    kl_buf_deinit(&text);
}

static void put_owner(struct kl_dump *d, const struct kl_copy_pages *p) {
    if (p->owner != NULL) {
        kl_buf_puts(&d->out, "EXECUTE AS USER ");
        kl_text_to_sql(kl_slice_str(p->owner), &d->out);
        kl_buf_puts(&d->out, " (");
    }
}

/* Writes statements that advance each sequence of the table past the highest value in its column. */
static void put_setvals(struct kl_dump *d, const struct kl_copy_pages *p, const char *end) {
    size_t i;
    json_t *row;
    KL_DUMP_EACH_ROW(&d->serials, i, row) {
        const char *column = kl_dump__text(&d->serials, row, "column_name");
        put_owner(d, p);
        kl_buf_puts(&d->out, "SELECT setval(pg_get_serial_sequence(");
        kl_text_to_sql(p->table, &d->out);
        kl_buf_puts(&d->out, ", ");
        kl_text_to_sql(kl_slice_str(column), &d->out);
        kl_buf_printf(&d->out, "), max(\"%s\")) FROM %.*s WHERE \"%s\" > 0%s", column, KL_FMT(p->table), column, end);
    }
}

static void put_head(struct kl_dump *d, const struct kl_copy_pages *p) {
    put_owner(d, p);
    kl_buf_printf(&d->out, "INSERT INTO %.*s (", KL_FMT(p->table));
    for (size_t i = 0; i < p->columns.n; i++) {
        kl_buf_puts(&d->out, i > 0 ? ", " : "");
        kl_name_to_sql(kl_slice_str(p->columns.all[i].name), &d->out);
    }
    kl_buf_puts(&d->out, d->overrides ? ") OVERRIDING SYSTEM VALUE VALUES" : ") VALUES");
}

/* Writes the rows of one partition as batched INSERT statements, and then the statements that advance its sequences. */
static enum kl_rc put_rows(struct kl_dump *d, struct kl_copy_pages *p, struct kl_err *err) {
    const char *end = p->owner != NULL ? ");\n" : ";\n";
    const json_t *row;
    size_t n = 0;
    enum kl_rc rc;
    while ((rc = kl_copy__next_row(p, &row, err)) == KL_OK) {
        if (n == STATEMENT_ROWS || d->out.len > STATEMENT_BYTES) {
            kl_buf_puts(&d->out, end);
            KL_TRY(kl_dump__flush(d, err));
            n = 0;
        }
        if (n == 0) {
            put_head(d, p);
        }
        kl_buf_puts(&d->out, n++ > 0 ? ",\n(" : "\n(");
        for (size_t i = 0; i < p->columns.n; i++) {
            kl_buf_puts(&d->out, i > 0 ? ", " : "");
            put_cell(&d->out, json_array_get(row, i), p->columns.all[i].type);
        }
        kl_buf_putc(&d->out, ')');
    }
    if (n > 0) {
        kl_buf_puts(&d->out, end);
        put_setvals(d, p, end);
    }
    return rc == KL_E_END ? kl_dump__flush(d, err) : rc;
}

static enum kl_rc put_partition(struct kl_dump *d, struct kl_slice table, const char *owner, struct kl_err *err) {
    struct kl_copy_pages pages = {.cli = d->cli, .owner = owner, .table = table};
    enum kl_rc rc = kl_copy__open_table(&pages, err);
    rc = rc == KL_OK ? put_rows(d, &pages, err) : rc;
    kl_copy__close_pages(&pages);
    return rc;
}

/* Writes every user's partition of a USER table. The rows of root are written without EXECUTE AS USER, so they will
 * belong to the user who runs the script. */
static enum kl_rc put_partitions(struct kl_dump *d, struct kl_slice table, struct kl_err *err) {
    size_t i;
    json_t *row;
    KL_DUMP_EACH_ROW(&d->users, i, row) {
        const char *name = kl_dump__text(&d->users, row, "user_id");
        KL_TRY(put_partition(d, table, strcmp(name, "root") == 0 ? NULL : name, err));
    }
    return KL_OK;
}

/* ---- tables and views, in creation order ---- */

/* Returns the offset of the first REVOKE, policy, quota or foreign key in a table definition, or its length if
 * there is none. These statements always come last. */
static size_t find_policies(struct kl_slice definition) {
    struct kl_split_part part;
    size_t pos = 0;
    do {
        kl_cli__split_next(definition, &pos, &part);
        bool is_key = kl_slice_starts_with(part.text, KL_S("ALTER TABLE ")) &&
                      (memmem(part.text.ptr, part.text.len, " FOREIGN KEY (", 14) != NULL ||
                          memmem(part.text.ptr, part.text.len, " DISABLE TRIGGER ", 17) != NULL);
        bool is_quota = kl_slice_starts_with(part.text, KL_S("ALTER TABLE ")) &&
                        memmem(part.text.ptr, part.text.len, " SET (USER_", 11) != NULL;
        if (is_key || is_quota || kl_slice_starts_with(part.text, KL_S("REVOKE ")) ||
            kl_slice_starts_with(part.text, KL_S("CREATE POLICY "))) {
            return part.offset;
        }
    } while (part.kind == KL_SPLIT_STATEMENT);
    return definition.len;
}

/* Writes the definition of a table or view. Its policies, quotas and foreign keys are saved in d->deferred, to be
 * written after all rows. */
static enum kl_rc put_definition(struct kl_dump *d, struct kl_slice table, struct kl_err *err) {
    struct kl_reply reply = {0};
    char *sql = kl_xprintf("SHOW CREATE TABLE %.*s", KL_FMT(table));
    enum kl_rc rc = kl_dump__query(d->cli, sql, &reply, err);
    const char *text = json_string_value(kl_cli__cell(kl_dump__result(&reply), "create_statement"));
    if (rc == KL_OK && text == NULL) {
        rc = kl_fail(err, KL_E_CORRUPT, "the server returned no definition for table %.*s", KL_FMT(table));
    }
    char *definition = kl_xprintf("\n%s;\n", text != NULL ? text : "");
    d->overrides = strstr(definition, "GENERATED ALWAYS AS ") != NULL;
    size_t policies = find_policies(kl_slice_str(definition));
    kl_buf_slice(&d->out, kl_slice(definition, policies));
    kl_buf_puts(&d->deferred, definition + policies);
    free(definition);
    kl_reply_deinit(&reply);
    free(sql);
    return rc;
}

/* Writes the definition of a table or view, and then its rows if it is a SHARED or USER table. */
static enum kl_rc put_table(
    struct kl_dump *d, const char *space, const char *name, const char *kind, struct kl_err *err) {
    struct kl_buf table = {0};
    kl_name_to_sql(kl_slice_str(space), &table);
    kl_buf_putc(&table, '.');
    kl_name_to_sql(kl_slice_str(name), &table);
    d->n_tables++;
    if (d->file != stdout && isatty(STDERR_FILENO)) {
        fprintf(stderr, "\r\x1b[K%.*s", KL_FMT(kl_buf_view(&table)));
    }
    char *serials = kl_xprintf("SELECT column_name FROM information_schema.columns WHERE table_schema = '%s' AND "
                               "table_name = '%s' AND column_default LIKE 'nextval(%%::regclass)'",
        space, name);
    enum kl_rc rc = put_definition(d, kl_buf_view(&table), err);
    rc = rc == KL_OK ? kl_dump__query(d->cli, serials, &d->serials, err) : rc;
    if (rc == KL_OK && strcmp(kind, "shared") == 0) {
        rc = put_partition(d, kl_buf_view(&table), NULL, err);
    } else if (rc == KL_OK && strcmp(kind, "user") == 0) {
        rc = put_partitions(d, kl_buf_view(&table), err);
    }
    kl_reply_deinit(&d->serials);
    d->serials = (struct kl_reply){0};
    free(serials);
    kl_buf_deinit(&table);
    return rc;
}

static enum kl_rc put_tables(struct kl_dump *d, bool views, struct kl_err *err) {
    size_t i;
    json_t *row;
    KL_DUMP_EACH_ROW(&d->tables, i, row) {
        const char *space = kl_dump__text(&d->tables, row, "namespace_id"),
                   *kind = kl_dump__text(&d->tables, row, "table_type");
        const char *name = kl_dump__text(&d->tables, row, "table_name");
        bool is_ledger = d->only_namespace == NULL && strcmp(space, "dba") == 0 && strcmp(name, "migrations") == 0;
        if ((is_ledger || kl_dump__includes(d, space)) && (strcmp(kind, "view") == 0) == views) {
            KL_TRY(put_table(d, space, name, kind, err));
        }
    }
    return KL_OK;
}

/* ---- topics ---- */

/* Writes the CREATE TOPIC statement for a row of system.topics. */
static void put_topic(struct kl_dump *d, const json_t *row) {
    static const char *const options[][2] = {{"retention_seconds", "retention_seconds"},
        {"retention_max_bytes", "retention_bytes"}, {"visibility_timeout_seconds", "visibility_timeout_seconds"},
        {"max_deliveries", "max_deliveries"}};
    const json_t *result = kl_dump__result(&d->topics);
    const char *comma = "";
    const char *name = kl_dump__text(&d->topics, row, "topic_id");
    bool built_in = strcmp(name, "auth.mails") == 0; /* a server with sign-up enabled creates this topic at startup */
    kl_buf_printf(&d->out, "\nCREATE TOPIC %s%s PARTITIONS %lld WITH (", built_in ? "IF NOT EXISTS " : "", name,
        (long long)json_integer_value(kl_cli__cell_of(result, row, "partitions")));
    for (size_t i = 0; i < KL_LEN(options); i++) {
        const json_t *cell = kl_cli__cell_of(result, row, options[i][0]);
        if (cell != NULL && !json_is_null(cell)) {
            kl_buf_printf(&d->out, "%s%s = ", comma, options[i][1]);
            kl_cli__cell_text(cell, KL_TYPE(BIGINT), &d->out);
            comma = ", ";
        }
    }
    json_int_t user_queries = json_integer_value(kl_cli__cell_of(result, row, "user_queries"));
    if (user_queries > 0) {
        kl_buf_printf(&d->out, "%suser_queries = %lld", comma, (long long)user_queries);
    }
    kl_buf_puts(&d->out, ");\n");
}

/* Writes the statements that set a topic's dead-letter topic and add its sources. */
static void put_sources(struct kl_dump *d, const json_t *row) {
    const char *topic = kl_dump__text(&d->topics, row, "topic_id"),
               *dead = kl_dump__text(&d->topics, row, "dead_letter");
    json_t *routes = json_loads(kl_dump__text(&d->topics, row, "routes"), 0, NULL), *route;
    size_t i;
    if (dead[0] != '\0') {
        kl_buf_printf(&d->out, "ALTER TOPIC %s SET (dead_letter = '%s');\n", topic, dead);
    }
    json_array_foreach(routes, i, route) {
        const char *filter = json_string_value(json_object_get(route, "filter"));
        kl_buf_printf(&d->out, "ALTER TOPIC %s ADD SOURCE %s ON %s", topic,
            json_string_value(json_object_get(route, "table")), json_string_value(json_object_get(route, "op")));
        kl_buf_printf(&d->out, filter != NULL ? " WHERE %s" : "%s", filter != NULL ? filter : "");
        const char *causes = json_string_value(json_object_get(route, "causes")); /* older servers publish all */
        kl_buf_printf(&d->out, " WITH (payload = '%s', causes = '%s');\n",
            json_string_value(json_object_get(route, "payload")), causes != NULL ? causes : "write, undo, migration");
    }
    json_decref(routes);
}

/* Writes the topics in two passes. All topics are created first, because one may be the dead-letter topic of
 * another. */
static void put_topics(struct kl_dump *d) {
    for (int sources = 0; sources < 2; sources++) {
        size_t i;
        json_t *row;
        KL_DUMP_EACH_ROW(&d->topics, i, row) {
            const char *id = kl_dump__text(&d->topics, row, "topic_id"), *dot = strchr(id, '.');
            char *space = kl_xprintf("%.*s", dot != NULL ? (int)(dot - id) : 0, id);
            bool included = kl_dump__includes(d, space);
            if (included && sources) {
                put_sources(d, row);
            } else if (included) {
                put_topic(d, row);
            }
            free(space);
        }
    }
}

/* Writes the statement that adds a standing query. Switches to the namespace in which the query was added, because its
 * table name is resolved there; *space tracks the current namespace. A query that no longer matches its table is
 * skipped, because adding it would fail. */
static void put_query(struct kl_dump *d, const struct kl_reply *reply, const json_t *row, const char **space) {
    const char *topic = kl_dump__text(reply, row, "topic"), *user = kl_dump__text(reply, row, "user_id");
    if (strcmp(kl_dump__text(reply, row, "state"), "broken") == 0) {
        kl_buf_printf(&d->out, "-- skipped a broken standing query of topic %s\n", topic);
        return;
    }
    if (strcmp(*space, kl_dump__text(reply, row, "namespace_id")) != 0) {
        *space = kl_dump__text(reply, row, "namespace_id");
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

/* Writes the standing queries of the dumped topics in creation order, except for those of deleted users. */
static enum kl_rc put_queries(struct kl_dump *d, struct kl_err *err) {
    struct kl_reply reply = {0};
    const char *space = "";
    size_t i;
    json_t *row;
    enum kl_rc rc = kl_dump__query(d->cli,
        "SELECT *, split_part(topic, '.', 1) AS space FROM system.topic_queries WHERE user_id IS NULL OR user_id IN "
        "(SELECT user_id FROM system.users WHERE deleted_at IS NULL) ORDER BY created_at, name",
        &reply, err);
    KL_DUMP_EACH_ROW(&reply, i, row) {
        if (kl_dump__includes(d, kl_dump__text(&reply, row, "space"))) {
            put_query(d, &reply, row, &space);
        }
    }
    kl_reply_deinit(&reply);
    return rc;
}

/* ---- entry point ---- */

/* Loads the lists of users, tables and topics, and writes the whole dump in the selected format. */
static enum kl_rc write_all(struct kl_dump *d, struct kl_err *err) {
    KL_TRY(
        kl_dump__query(d->cli, "SELECT * FROM system.users WHERE deleted_at IS NULL ORDER BY user_id", &d->users, err));
    KL_TRY(kl_dump__query(d->cli,
        "SELECT namespace_id, table_name, table_type FROM system.tables ORDER BY created_at, table_name", &d->tables,
        err));
    KL_TRY(kl_dump__query(d->cli, "SELECT * FROM system.topics ORDER BY created_at, topic_id", &d->topics, err));
    if (d->cli->options.copy.postgres) {
        return kl_dump__postgres(d, err);
    }
    kl_buf_printf(&d->out, "-- kalam dump%s%s: restore with \"kalam -f FILE\" on an empty server\n",
        d->only_namespace ? " " : "", d->only_namespace ? d->only_namespace : "");
    put_users(d);
    KL_TRY(kl_dump__namespaces(d, err));
    KL_TRY(kl_dump__sequences(d, err));
    KL_TRY(put_tables(d, false, err));
    kl_buf_puts(&d->out, d->deferred.len > 0 ? "\n" : "");
    kl_buf_slice(&d->out, kl_buf_view(&d->deferred));
    d->out.failed |= d->deferred.failed;
    KL_TRY(kl_dump__routines(d, &d->out, err));
    KL_TRY(put_tables(d, true, err));
    put_topics(d);
    KL_TRY(put_queries(d, err));
    KL_TRY(put_storage_limits(d, err));
    return kl_dump__flush(d, err);
}

bool kl_cli__dump(struct kl_cli *cli, const char *space, const char *path) {
    path = path != NULL && strcmp(path, "-") == 0 ? NULL : path;
    struct kl_dump d = {
        .cli = cli, .only_namespace = space, .path = path != NULL ? path : "standard output", .file = stdout};
    struct kl_err err = {0};
    kl_buf_init(&d.out, (size_t)1 << 30);
    kl_buf_init(&d.deferred, (size_t)1 << 30);
    if (path != NULL) {
        d.file = fopen(path, "we");
    }
    enum kl_rc rc = d.file != NULL ? write_all(&d, &err) : kl_fail(&err, KL_E_IO, "%s: %s", path, strerror(errno));
    if (d.file != NULL && (path != NULL ? fclose(d.file) : fflush(d.file)) != 0 && rc == KL_OK) {
        rc = kl_fail(&err, KL_E_IO, "%s: %s", d.path, strerror(errno));
    }
    fputs(path != NULL && isatty(STDERR_FILENO) ? "\r\x1b[K" : "", stderr);
    if (rc != KL_OK) {
        kl_cli__report_error(cli, &err);
    } else if (path != NULL) {
        struct kl_buf summary = {0};
        kl_buf_printf(&summary, "Wrote %zu tables and views to %s\n", d.n_tables, path);
        kl_cli__print(cli, &summary);
        kl_buf_deinit(&summary);
    }
    kl_reply_deinit(&d.users);
    kl_reply_deinit(&d.tables);
    kl_reply_deinit(&d.topics);
    kl_buf_deinit(&d.out);
    kl_buf_deinit(&d.deferred);
    return rc == KL_OK;
}
