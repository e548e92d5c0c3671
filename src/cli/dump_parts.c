/* Helpers for both formats of `kalam dump`: running queries, writing the output, and dumping namespaces and enum
 * types. */
#include "cli/dump.h"

#include <errno.h>

enum kl_rc kl_dump__query(struct kl_cli *cli, const char *sql, struct kl_reply *ret, struct kl_err *err) {
    KL_TRY(kl_cli__query(cli, kl_slice_str(sql), ret, err));
    return ret->failed ? kl_fail(err, KL_E_EXEC, "%s", ret->message) : KL_OK;
}

const char *kl_dump__text(const struct kl_reply *reply, const json_t *row, const char *name) {
    const char *text = json_string_value(kl_cli__cell_of(kl_dump__result(reply), row, name));
    return text != NULL ? text : "";
}

enum kl_rc kl_dump__flush(struct kl_dump *d, struct kl_err *err) {
    bool ok = !d->out.failed && fwrite(d->out.data ? d->out.data : "", 1, d->out.len, d->file) == d->out.len;
    kl_buf_clear(&d->out);
    return ok ? KL_OK : kl_fail(err, KL_E_IO, "%s: %s", d->path, strerror(errno));
}

bool kl_dump__includes(const struct kl_dump *d, const char *space) {
    bool is_system =
        strcmp(space, "system") == 0 || strcmp(space, "information_schema") == 0 || strcmp(space, "dba") == 0;
    return d->only_namespace != NULL ? strcasecmp(space, d->only_namespace) == 0 : !is_system;
}

void kl_dump__name(const struct kl_dump *d, const char *space, const char *name, struct kl_buf *out) {
    kl_name_to_sql(
        kl_slice_str(d->cli->options.copy.postgres && strcmp(space, "default") == 0 ? "public" : space), out);
    kl_buf_putc(out, '.');
    kl_name_to_sql(kl_slice_str(name), out);
}

/* Writes a CREATE TYPE statement for each enum type in the dumped namespaces. */
static enum kl_rc put_enums(struct kl_dump *d, struct kl_err *err) {
    struct kl_reply reply = {0};
    size_t i, k;
    json_t *row, *label;
    enum kl_rc rc = kl_dump__query(d->cli, "SELECT * FROM system.enums", &reply, err);
    KL_DUMP_EACH_ROW(&reply, i, row) {
        if (!kl_dump__includes(d, kl_dump__text(&reply, row, "namespace_id"))) {
            continue;
        }
        json_t *labels = json_loads(kl_dump__text(&reply, row, "labels"), 0, NULL);
        kl_buf_puts(&d->out, "CREATE TYPE ");
        kl_dump__name(d, kl_dump__text(&reply, row, "namespace_id"), kl_dump__text(&reply, row, "type_name"), &d->out);
        kl_buf_puts(&d->out, " AS ENUM (");
        json_array_foreach(labels, k, label) {
            kl_buf_puts(&d->out, k > 0 ? ", " : "");
            kl_text_to_sql(kl_slice_str(json_string_value(label)), &d->out);
        }
        kl_buf_puts(&d->out, ");\n");
        json_decref(labels);
    }
    kl_reply_deinit(&reply);
    return rc;
}

enum kl_rc kl_dump__routines(struct kl_dump *d, struct kl_buf *out, struct kl_err *err) {
    struct kl_reply reply = {0};
    size_t i;
    json_t *row;
    enum kl_rc rc = kl_dump__query(d->cli, "SELECT * FROM system.routines", &reply, err);
    KL_DUMP_EACH_ROW(&reply, i, row) {
        if (kl_dump__includes(d, kl_dump__text(&reply, row, "namespace_id"))) {
            /* A body may use an object that comes later in the dump, or that has been dropped. */
            const char *rest = kl_dump__text(&reply, row, "definition");
            kl_buf_printf(out, "CREATE /* kalam: unchecked */%s;\n", rest + strcspn(rest, " "));
        }
    }
    kl_reply_deinit(&reply);
    return rc;
}

enum kl_rc kl_dump__namespaces(struct kl_dump *d, struct kl_err *err) {
    struct kl_reply reply = {0};
    size_t i, n = 0;
    json_t *row;
    enum kl_rc rc = kl_dump__query(d->cli,
        "SELECT name, options ->> 'default_table_type' AS table_type FROM system.namespaces ORDER BY name", &reply,
        err);
    KL_DUMP_EACH_ROW(&reply, i, row) {
        const char *name = kl_dump__text(&reply, row, "name");
        if (!kl_dump__includes(d, name)) {
            continue;
        }
        n++;
        if (strcmp(name, "default") != 0) { /* the default namespace exists on every server */
            kl_buf_puts(&d->out,
                d->cli->options.copy.postgres ? "CREATE SCHEMA IF NOT EXISTS " : "CREATE NAMESPACE IF NOT EXISTS ");
            kl_name_to_sql(kl_slice_str(name), &d->out);
            kl_buf_puts(&d->out, ";\n");
        }
        const struct kl_slice table_type = kl_slice_str(kl_dump__text(&reply, row, "table_type"));
        if (table_type.len > 0 && !d->cli->options.copy.postgres) {
            kl_buf_puts(&d->out, "ALTER NAMESPACE ");
            kl_name_to_sql(kl_slice_str(name), &d->out);
            kl_buf_puts(&d->out, " SET OPTIONS (default_table_type = ");
            kl_text_to_sql(table_type, &d->out);
            kl_buf_puts(&d->out, ");\n");
        }
    }
    kl_reply_deinit(&reply);
    rc = rc == KL_OK ? put_enums(d, err) : rc;
    if (rc == KL_OK && n == 0 && d->only_namespace != NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "namespace \"%s\" does not exist", d->only_namespace);
    }
    return rc;
}

bool kl_dump__has_system_table(const struct kl_dump *d, const char *name) {
    size_t i;
    json_t *row;
    KL_DUMP_EACH_ROW(&d->tables, i, row) {
        if (strcmp(kl_dump__text(&d->tables, row, "namespace_id"), "system") == 0 &&
            strcmp(kl_dump__text(&d->tables, row, "table_name"), name) == 0) {
            return true;
        }
    }
    return false;
}

/* ---- sequences ---- */

/* Writes the statement that restores the position of a sequence, for one user or, if `user` is NULL, for the caller.
 * PostgreSQL has one counter for all users, which gets the highest position. */
static enum kl_rc put_position(struct kl_dump *d, struct kl_slice name, const char *user, struct kl_err *err) {
    struct kl_buf as = {0};
    struct kl_reply reply = {0};
    if (user != NULL) {
        kl_buf_puts(&as, "EXECUTE AS USER ");
        kl_text_to_sql(kl_slice_str(user), &as);
        kl_buf_puts(&as, " (");
    }
    const char *end = user != NULL ? ")" : "";
    kl_autofree char *sql = kl_xprintf("%.*sSELECT sequence_state('%.*s') ->> 'last_value' AS last_value, "
                                       "sequence_state('%.*s') ->> 'is_called' AS is_called%s",
        KL_FMT(kl_buf_view(&as)), KL_FMT(name), KL_FMT(name), end);
    enum kl_rc rc = kl_dump__query(d->cli, sql, &reply, err);

    size_t i;
    json_t *row;
    KL_DUMP_EACH_ROW(&reply, i, row) {
        const char *value = kl_dump__text(&reply, row, "last_value"), *called = kl_dump__text(&reply, row, "is_called");
        if (d->cli->options.copy.postgres) {
            kl_buf_printf(&d->out,
                "SELECT setval('%.*s', %s, %s) FROM %.*s WHERE (last_value, is_called) < (%s, %s);\n", KL_FMT(name),
                value, called, KL_FMT(name), value, called);
        } else {
            kl_buf_printf(&d->out, "%.*sSELECT setval('%.*s', %s, %s)%s;\n", KL_FMT(kl_buf_view(&as)), KL_FMT(name),
                value, called, end);
        }
    }
    kl_reply_deinit(&reply);
    kl_buf_deinit(&as);
    return rc == KL_OK ? kl_dump__flush(d, err) : rc;
}

/* Writes the definition and positions of the sequence in a row of system.sequences. */
static enum kl_rc put_sequence(struct kl_dump *d, const struct kl_reply *list, const json_t *row, struct kl_err *err) {
    const char *space = kl_dump__text(list, row, "namespace_id"), *owner = kl_dump__text(list, row, "owner_table");
    bool per_user = json_is_true(kl_cli__cell_of(kl_dump__result(list), row, "per_user"));
    struct kl_buf text = {0};
    kl_dump__name(d, space, kl_dump__text(list, row, "sequence_name"), &text);
    struct kl_slice name = kl_buf_view(&text);
    kl_buf_printf(&d->out, "\nCREATE SEQUENCE %.*s %s%s;\n", KL_FMT(name), kl_dump__text(list, row, "options"),
        per_user && !d->cli->options.copy.postgres ? " PER USER" : "");
    if (owner[0] != '\0') {
        kl_buf_printf(&d->deferred, "ALTER SEQUENCE %.*s OWNED BY ", KL_FMT(name));
        kl_dump__name(d, space, owner, &d->deferred);
        kl_buf_putc(&d->deferred, '.');
        kl_name_to_sql(kl_slice_str(kl_dump__text(list, row, "owner_column")), &d->deferred);
        kl_buf_puts(&d->deferred, ";\n");
    }

    size_t i;
    json_t *user;
    enum kl_rc rc = put_position(d, name, NULL, err);
    KL_DUMP_EACH_ROW(&d->users, i, user) {
        const char *id = kl_dump__text(&d->users, user, "user_id");
        if (rc == KL_OK && per_user && strcmp(id, "root") != 0) {
            rc = put_position(d, name, id, err);
        }
    }
    kl_buf_deinit(&text);
    return rc;
}

enum kl_rc kl_dump__sequences(struct kl_dump *d, struct kl_err *err) {
    struct kl_reply list = {0};
    size_t i;
    json_t *row;
    if (!kl_dump__has_system_table(d, "sequences")) {
        return KL_OK;
    }
    enum kl_rc rc = kl_dump__query(d->cli, "SELECT * FROM system.sequences ORDER BY 1, 2", &list, err);
    KL_DUMP_EACH_ROW(&list, i, row) {
        if (rc == KL_OK && kl_dump__includes(d, kl_dump__text(&list, row, "namespace_id"))) {
            rc = put_sequence(d, &list, row, err);
        }
    }
    kl_reply_deinit(&list);
    return rc;
}
