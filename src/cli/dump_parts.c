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
    kl_name_to_sql(kl_slice_str(d->cli->o.copy.postgres && strcmp(space, "default") == 0 ? "public" : space), out);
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

enum kl_rc kl_dump__namespaces(struct kl_dump *d, struct kl_err *err) {
    struct kl_reply reply = {0};
    size_t i, n = 0;
    json_t *row;
    enum kl_rc rc = kl_dump__query(d->cli, "SELECT name FROM system.namespaces ORDER BY name", &reply, err);
    KL_DUMP_EACH_ROW(&reply, i, row) {
        const char *name = kl_dump__text(&reply, row, "name");
        if (!kl_dump__includes(d, name)) {
            continue;
        }
        n++;
        if (strcmp(name, "default") != 0) { /* the default namespace exists on every server */
            kl_buf_puts(
                &d->out, d->cli->o.copy.postgres ? "CREATE SCHEMA IF NOT EXISTS " : "CREATE NAMESPACE IF NOT EXISTS ");
            kl_name_to_sql(kl_slice_str(name), &d->out);
            kl_buf_puts(&d->out, ";\n");
        }
    }
    kl_reply_deinit(&reply);
    rc = rc == KL_OK ? put_enums(d, err) : rc;
    if (rc == KL_OK && n == 0 && d->only_namespace != NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "namespace \"%s\" does not exist", d->only_namespace);
    }
    return rc;
}
