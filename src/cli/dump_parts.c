/* Helpers for both formats of `kalam dump`: selecting steps, reading their data, and writing the output. */
#include "cli/dump.h"

#include <errno.h>
#include <stdlib.h>

enum kl_rc kl_dump__query(struct kl_cli *cli, const char *sql, struct kl_reply *ret, struct kl_err *err) {
    KL_TRY(kl_cli__query(cli, kl_slice_str(sql), ret, err));
    return ret->failed ? kl_fail(err, KL_E_EXEC, "%s", ret->message) : KL_OK;
}

const char *kl_dump__text(const struct kl_reply *reply, const json_t *row, const char *name) {
    const char *text = json_string_value(kl_cli__cell_of(kl_dump__result(reply), row, name));
    return text != NULL ? text : "";
}

enum kl_rc kl_dump__flush(struct kl_dump *d, struct kl_err *err) {
    for (size_t i = 0; i < KL_DUMP_GROUPS; i++) {
        KL_TRY(kl_cli__snapshot_keep_alive(&d->snapshots[i], err));
    }

    bool ok = !d->out.failed && fwrite(d->out.data ? d->out.data : "", 1, d->out.len, d->file) == d->out.len;
    d->written_bytes += d->out.len;
    kl_buf_clear(&d->out);
    return ok ? KL_OK : kl_fail(err, KL_E_IO, "%s: %s", d->path, strerror(errno));
}

bool kl_dump__includes(const struct kl_dump *d, const char *space) {
    return d->only_namespace == NULL || strcasecmp(space, d->only_namespace) == 0;
}

bool kl_dump__flag(const struct kl_reply *reply, const json_t *row, const char *column) {
    return json_is_true(kl_cli__cell_of(kl_dump__result(reply), row, column));
}

/* ---- steps ---- */

bool kl_dump__includes_step(const struct kl_dump *d, const json_t *step) {
    const char *space = kl_dump__text(&d->steps, step, "namespace_id");
    bool is_account = space[0] == '\0';
    return is_account || kl_dump__includes(d, space);
}

bool kl_dump__step_is(const struct kl_dump *d, const json_t *step, const char *kind) {
    return strcmp(kl_dump__text(&d->steps, step, "kind"), kind) == 0 &&
           strcmp(kl_dump__text(&d->steps, step, "phase"), "omitted") != 0 && kl_dump__includes_step(d, step);
}

char *kl_dump__step_name(const struct kl_dump *d, const json_t *step) {
    /* The names of namespaces and relations cannot contain quotes. */
    return kl_xprintf(
        "\"%s\".\"%s\"", kl_dump__text(&d->steps, step, "namespace_id"), kl_dump__text(&d->steps, step, "name"));
}

void kl_dump__definition(struct kl_dump *d, const json_t *step) {
    const char *sql =
        kl_dump__text(&d->steps, step, d->cli->options.copy.postgres ? "postgres_definition" : "definition");
    if (sql[0] != '\0') {
        kl_buf_printf(&d->out, "\n%s;\n", sql);
    }
}

/* ---- data ---- */

/* Returns true if the server reports that the user has no active account. */
static bool was_dropped(struct kl_dump *d, const char *user) {
    kl_auto_buf sql = {0};
    kl_buf_puts(&sql, "SELECT count(*) = 0 AS is_dropped FROM system.users WHERE deleted_at IS NULL AND user_id = ");
    kl_text_to_sql(kl_slice_str(user), &sql);

    __attribute__((cleanup(kl_reply_deinit))) struct kl_reply reply = {0};
    return kl_cli__query(d->cli, kl_buf_view(&sql), &reply, &(struct kl_err){0}) == KL_OK &&
           json_is_true(kl_cli__cell(kl_dump__result(&reply), "is_dropped"));
}

enum kl_rc kl_dump__each_partition(struct kl_dump *d, const json_t *step, kl_dump_visit *visit, struct kl_err *err) {
    struct kl_dump_partition part = {.step = step};
    if (!kl_dump__flag(&d->steps, step, "per_user")) {
        KL_TRY(kl_dump__flush(d, err));
        return visit(d, &part, err);
    }

    size_t i;
    json_t *user;
    KL_DUMP_EACH_ROW(&d->users, i, user) {
        if (kl_dump__flag(&d->users, user, "is_readable")) {
            part.user = kl_dump__text(&d->users, user, "user_id");
            part.group = kl_dump__group(&d->users, user);
            part.read_as = kl_dump__flag(&d->users, user, "is_caller") ? NULL : part.user;
            part.write_as = strcmp(part.user, "root") == 0 ? NULL : part.user;
            KL_TRY(kl_dump__flush(d, err));

            enum kl_rc rc = visit(d, &part, err);
            if (rc != KL_OK && was_dropped(d, part.user)) {
                d->has_conflict = true;
                return kl_fail(err, KL_E_EXEC, "user \"%s\" was dropped during the dump", part.user);
            }
            KL_TRY(rc);
        }
    }
    return KL_OK;
}

enum kl_rc kl_dump__read_rows(
    struct kl_dump *d, const struct kl_dump_partition *part, kl_dump_rows *put, struct kl_err *err) {
    kl_autofree char *table = kl_dump__step_name(d, part->step);
    struct kl_copy_pages pages = {
        .cli = d->cli, .table = kl_slice_str(table), .accepts_text = true, .snapshot = &d->snapshots[part->group]};
    struct kl_buf where = {0};
    if (pages.snapshot->transaction == NULL) {
        d->has_conflict = true;
        return kl_fail(err, KL_E_EXEC, "a shard has moved to group %u during the dump", part->group);
    }

    /* Only EXECUTE AS ALL USERS bypasses rules. Other tables avoid it, because it scans the partition for each page. */
    if (part->user != NULL && kl_dump__flag(&d->steps, part->step, "has_rules")) {
        kl_buf_puts(&where, "_user = ");
        kl_text_to_sql(kl_slice_str(part->user), &where);
        pages.where = kl_buf_view(&where);
        pages.all_users = true;
    } else {
        pages.owner = part->read_as;
    }

    enum kl_rc rc = kl_copy__open_table(&pages, err);
    if (rc == KL_OK) {
        rc = put(d, part, &pages, err);
    }
    if (rc != KL_OK) {
        kl_err_prefix(err, "%s", table);
    }
    kl_copy__close_pages(&pages);
    kl_buf_deinit(&where);
    return rc;
}

void kl_dump__sequence(const struct kl_dump *d, const json_t *step, struct kl_slice relation, struct kl_buf *out) {
    struct kl_slice column = kl_slice_str(kl_dump__text(&d->steps, step, "column_name"));
    kl_buf_puts(out, column.len > 0 ? "pg_get_serial_sequence(" : "");
    kl_text_to_sql(relation, out);
    if (column.len > 0) {
        kl_buf_puts(out, ", ");
        kl_text_to_sql(column, out);
        kl_buf_putc(out, ')');
    }
}

enum kl_rc kl_dump__read_position(
    struct kl_dump *d, const struct kl_dump_partition *part, struct kl_dump_position *ret, struct kl_err *err) {
    kl_autofree char *name = kl_dump__step_name(d, part->step);
    struct kl_buf sql = {0};
    struct kl_reply reply = {0};
    kl_buf_puts(&sql, "SELECT sequence_state(");
    kl_dump__sequence(d, part->step, kl_slice_str(name), &sql);
    kl_buf_puts(&sql, ")::TEXT AS state");
    enum kl_rc rc = kl_copy__query(d->cli, NULL, part->read_as, kl_buf_view(&sql), &reply, err);

    /* Only the transaction can act as a dropped user. It is not the default, because it retains memory per call. */
    struct kl_cli_snapshot *snapshot = &d->snapshots[part->group];
    if (rc == KL_OK && reply.failed && snapshot->transaction != NULL) {
        kl_reply_deinit(&reply);
        rc = kl_copy__query(d->cli, snapshot, part->read_as, kl_buf_view(&sql), &reply, err);
    }
    kl_buf_deinit(&sql);

    json_t *state = json_loads(json_string_value(kl_cli__cell(kl_dump__result(&reply), "state")), 0, NULL);
    if (rc == KL_OK && state == NULL) {
        rc = kl_fail(err, KL_E_EXEC, "cannot read the sequence of %s: %s", name,
            reply.failed ? reply.message : "it was dropped");
    }

    int64_t start;
    ret->value = json_integer_value(json_object_get(state, "last_value"));
    ret->is_called = json_is_true(json_object_get(state, "is_called"));
    ret->is_initial = !ret->is_called &&
                      kl_parse_i64(kl_slice_str(kl_dump__text(&d->steps, part->step, "start_value")), &start) &&
                      ret->value == start;
    json_decref(state);
    kl_reply_deinit(&reply);
    return rc;
}
