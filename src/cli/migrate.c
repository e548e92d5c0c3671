/* Implements `kalam migrate`, which applies numbered SQL files and records them in the SHARED table dba.migrations.
 *
 * Runners coordinate only through that table. An ordinary file inserts its row in its own transaction, so the primary
 * key lets one runner commit it. In a no-transaction file, a runner claims each step by setting `running_since`. A
 * claim never expires, because only a person can determine whether an interrupted step took effect. */
#include "cli/project.h"

#include <inttypes.h>
#include <stdlib.h>

#define CONFLICTS_MAX 10 /* maximum number of attempts at a transaction that conflicts */
#define WAIT_MS 60000    /* default time to wait for another runner's step */
#define POLL_MS 200

/* Ends each request, so that the server rejects statements that skip other users' rows
 * (request/migration/migration.c). */
#define MARKER "\n/* kalam: migration */"
#define CREATE_LEDGER                                                                                                  \
    "CREATE SHARED TABLE IF NOT EXISTS dba.migrations (version BIGINT PRIMARY KEY, name TEXT NOT NULL, "               \
    "checksum TEXT NOT NULL, steps INT NOT NULL, running_since TIMESTAMP, applied_at TIMESTAMP, "                      \
    "applied_by TEXT DEFAULT CURRENT_USER()) WITH (ACCESS_LEVEL = 'DBA')"
#define INSERT_ROW "INSERT INTO dba.migrations (version, name, checksum, steps, applied_at) VALUES "
#define WHERE_STEP " WHERE version = %" PRId64 " AND steps = %zu"
#define RESOLVE_HINT                                                                                                   \
    "If it is no longer running (see system.queries and system.jobs), check whether it took effect. Then run "         \
    "\"kalam migrate resolve done\" or \"kalam migrate resolve retry\"."

struct runner {
    struct kl_cli *cli;
    struct kl_migrations list;
    /* The progress that read_progress last found: */
    size_t applied; /* number of complete files; it exceeds list.n if the database is newer than the files */
    size_t steps;   /* number of complete steps of the next file */
    bool claimed;   /* true if a runner has started the next step */
};

/* Checks that a row of the ledger describes the file that has the same position. */
static bool verify(struct runner *r, const struct kl_migration *m, const json_t *row, size_t steps) {
    const char *name = kl_project__text(row, "name");
    if (m->version < strtoll(name, NULL, 10)) {
        const char *hint = "Give it the highest number.";
        return kl_project__fail(r->cli, hint, "%s precedes %s, which is already applied", m->name, name);
    }
    const char *hint = "Restore the file, and add a new migration instead. In development, \"kalam dev --reset\" "
                       "deletes the database and applies all files again.";
    if (strcmp(name, m->name) != 0) {
        return kl_project__fail(r->cli, hint, "%s was applied, but its file is missing", name);
    }
    kl_autofree char *checksum = kl_migrate__checksum(m, steps);
    return strcmp(checksum, kl_project__text(row, "checksum")) == 0 ||
           kl_project__fail(r->cli, hint, "%s was modified after it was applied", name);
}

/* Reads the ledger after the files that are known to be applied, and verifies those rows against the files. */
static bool read_progress(struct runner *r) {
    kl_autofree char *sql = kl_xprintf("SELECT * FROM dba.migrations ORDER BY version OFFSET %zu", r->applied);
    json_t *rows = kl_project__rows(r->cli, sql);
    bool ok = rows != NULL, complete = true;
    r->steps = 0;
    r->claimed = false;
    for (size_t i = 0; ok && complete && i < json_array_size(rows); i++) {
        const json_t *row = json_array_get(rows, i);
        complete = !json_is_null(json_object_get(row, "applied_at"));
        r->steps = complete ? 0 : (size_t)json_integer_value(json_object_get(row, "steps"));
        r->claimed = !json_is_null(json_object_get(row, "running_since"));
        ok = r->applied >= r->list.n || verify(r, &r->list.files[r->applied], row, complete ? SIZE_MAX : r->steps);
        r->applied += complete;
    }
    json_decref(rows);
    return ok;
}

static bool has_state(const struct kl_reply *reply, const char *sqlstate) {
    return reply->failed && reply->sqlstate != NULL && strcmp(reply->sqlstate, sqlstate) == 0;
}

/* Prints the rows, notices and warnings of a request's results. A row may hold a secret that is never shown again. */
static void show_results(struct kl_cli *cli, const struct kl_reply *reply) {
    for (size_t i = 0; i < json_array_size(reply->results); i++) {
        const json_t *result = json_array_get(reply->results, i), *warnings = json_object_get(result, "warnings");
        const char *message = kl_project__text(result, "message");
        if (json_object_get(result, "schema") != NULL && !cli->options.project.test) {
            kl_cli__show_result(cli, result, 0);
        } else if (json_is_true(json_object_get(result, "has_notice"))) {
            kl_project__log(cli, "migrate", "%s", message);
        }
        for (size_t k = 0; k < json_array_size(warnings); k++) {
            const char *warning = json_string_value(json_array_get(warnings, k));
            kl_project__log(cli, "migrate", "Warning: %s", warning != NULL ? warning : "");
        }
    }
}

/* Where a request contains the text of a file. */
struct placement {
    size_t in_file, in_request; /* the byte offsets at which the common text starts */
    bool is_verbatim;           /* false if variables have changed the later offsets */
};

/* Reports the error of a file's transaction. The request has two additional statements after the file's settings. */
static void show_failure(
    struct kl_cli *cli, const struct kl_migration *m, const struct kl_reply *reply, struct placement at) {
    const char *message = kl_cli__unnumbered_message(reply), *hint = reply->hint;
    size_t number = reply->statement, offset = SIZE_MAX;
    if (at.is_verbatim && (size_t)reply->position > at.in_request) {
        offset = KL_MIN(at.in_file + (size_t)reply->position - at.in_request, m->text.len) - 1;
    } else if (number > 0 && number <= m->n_settings) {
        offset = m->steps[number - 1].offset;
    } else if (number > m->n_settings + 2 && number - 2 <= m->n_steps) {
        offset = m->steps[number - 3].offset;
    }
    kl_migrate__fail_at(cli, m, offset, message, hint);
    if (has_state(reply, "40003")) {
        fprintf(stderr, "%s may have been applied. It is safe to run the command again.\n", m->name);
    } else {
        fprintf(stderr, "%s was rolled back.\n", m->name);
    }
    if (has_state(reply, "42000") || strcmp(reply->code, "CROSS_SHARD") == 0) {
        fputs("If a statement must run outside a transaction, start the file with \"-- kalam: no-transaction\".\n",
            stderr);
    }
}

/* Applies the next file in one transaction. Also succeeds if another runner applies it first. */
static bool apply_transaction(struct runner *r, const struct kl_migration *m) {
    kl_autofree char *checksum = kl_migrate__checksum(m, m->n_steps);
    struct kl_buf sql = {0};
    kl_migrate__put_settings(m, &sql);
    kl_buf_printf(&sql, "BEGIN; " INSERT_ROW "(%" PRId64 ", '%s', '%s', %zu, now());\n", m->version, m->name, checksum,
        m->n_steps);
    struct placement at = {.in_file = m->steps[m->n_settings].offset, .in_request = sql.len};
    struct kl_slice text = kl_slice_from(kl_buf_view(&m->text), at.in_file);
    bool ok = kl_migrate__expand(r->cli, m, text, &sql);
    at.is_verbatim = kl_slice_eq(kl_slice_from(kl_buf_view(&sql), at.in_request), text);
    kl_buf_puts(&sql, "\n;COMMIT" MARKER);

    size_t position = r->applied;
    for (int attempt = 1; ok && r->applied == position; attempt++) {
        struct kl_reply reply = {0};
        struct kl_err err = {0};
        ok = kl_project__ok(r->cli, kl_cli__query(r->cli, kl_buf_view(&sql), &reply, &err), &err) && read_progress(r);
        if (ok && !reply.failed) {
            kl_project__log(r->cli, "migrate", "%s", m->name);
            show_results(r->cli, &reply);
            r->applied = KL_MAX(r->applied, position + 1);
        } else if (ok && r->applied == position) {
            ok = has_state(&reply, "40001") && attempt < CONFLICTS_MAX &&
                 kl_cli__sleep((int)kl_random_below((uint64_t)attempt * POLL_MS));
            if (!ok) {
                show_failure(r->cli, m, &reply, at);
            }
        }
        kl_reply_deinit(&reply);
    }
    kl_buf_deinit(&sql);
    return ok;
}

/* Releases the claim on the next step, and records whether the step took effect. A file without complete steps loses
 * its row, so that it can be renamed or deleted. */
static bool finish_step(struct runner *r, const struct kl_migration *m, bool done) {
    size_t steps = r->steps + done;
    if (steps == 0) {
        return kl_project__execute(r->cli, "DELETE FROM dba.migrations" WHERE_STEP, m->version, steps) >= 0;
    }
    kl_autofree char *checksum = kl_migrate__checksum(m, steps);
    int64_t count = kl_project__execute(r->cli,
        "UPDATE dba.migrations SET running_since = NULL, steps = %zu, checksum = '%s', applied_at = %s" WHERE_STEP,
        steps, checksum, steps >= m->n_steps ? "now()" : "NULL", m->version, r->steps);
    if (count > 0 && steps >= m->n_steps) {
        kl_project__log(r->cli, "migrate", "%s", m->name);
    }
    return count >= 0;
}

/* Claims and runs the next step of a no-transaction file. Also succeeds if another runner claims it first. */
static bool apply_step(struct runner *r, const struct kl_migration *m) {
    const struct kl_split_part *step = &m->steps[r->steps];
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf sql = {0};
    kl_migrate__put_settings(m, &sql); /* a step that is a setting only validates them */
    if (r->steps >= m->n_settings && !kl_migrate__expand(r->cli, m, step->text, &sql)) {
        return false;
    }
    bool is_verbatim = kl_slice_eq(kl_buf_view(&sql), step->text);
    kl_buf_puts(&sql, MARKER);

    kl_autofree char *checksum = kl_migrate__checksum(m, 0);
    if (kl_project__execute(r->cli, INSERT_ROW "(%" PRId64 ", '%s', '%s', 0, NULL) ON CONFLICT DO NOTHING", m->version,
            m->name, checksum) < 0) {
        return false;
    }
    int64_t claimed = kl_project__execute(r->cli,
        "UPDATE dba.migrations SET running_since = now()" WHERE_STEP " AND name = '%s' AND running_since IS NULL",
        m->version, r->steps, m->name);
    if (claimed <= 0) {
        return claimed == 0;
    }

    struct kl_reply reply = {0};
    struct kl_err err = {0};
    bool replied = kl_project__ok(r->cli, kl_cli__query(r->cli, kl_buf_view(&sql), &reply, &err), &err);
    bool done = replied && !reply.failed;
    /* After a timeout or a cancellation, the statement's job may continue. */
    bool unknown = !replied || reply.http_status >= 500 || has_state(&reply, "40003") || has_state(&reply, "57014");
    if (reply.failed && !is_verbatim) {
        kl_migrate__fail_at(r->cli, m, step->offset, kl_cli__unnumbered_message(&reply), reply.hint);
    } else if (reply.failed) {
        struct kl_cli_source source = {.name = m->path, .all = kl_buf_view(&m->text)};
        kl_cli__show_server_error(r->cli, &reply, &source, step->offset);
    }
    show_results(r->cli, &reply);
    kl_reply_deinit(&reply);
    if (unknown) {
        return kl_migrate__fail_at(r->cli, m, step->offset, "the outcome of this statement is unknown", RESOLVE_HINT);
    }
    return finish_step(r, m, done) && done;
}

/* Applies the remaining steps of the next file, and waits for those that another runner has claimed. */
static bool apply_steps(struct runner *r, const struct kl_migration *m) {
    int limit_ms = r->cli->options.timeout_ms > 0 ? r->cli->options.timeout_ms : WAIT_MS, waited_ms = 0;
    bool ok = true;
    for (size_t position = r->applied; ok && r->applied == position;) {
        size_t step = r->steps;
        if (step >= m->n_steps) { /* the statement that failed was removed from the file */
            ok = finish_step(r, m, false);
        } else if (!r->claimed) {
            ok = apply_step(r, m);
        } else if (waited_ms >= limit_ms) {
            ok = kl_migrate__fail_at(r->cli, m, m->steps[step].offset,
                "another run started this statement and has not finished it", RESOLVE_HINT);
        } else {
            if (waited_ms == 0) {
                kl_project__log(r->cli, "waiting", "another run has started statement %zu of %s", step + 1, m->name);
            }
            ok = kl_cli__sleep(POLL_MS);
            waited_ms += POLL_MS;
        }
        ok = ok && read_progress(r);
        waited_ms = r->steps == step ? waited_ms : 0;
    }
    return ok;
}

/* Applies the next file. With --check, fails if the file has breaking changes that it does not declare. */
static bool apply_file(struct runner *r) {
    const struct kl_migration *m = &r->list.files[r->applied];
    bool checks = r->cli->options.project.check && !m->allow_breaking;
    json_t *before = checks ? kl_migrate__schema(r->cli) : NULL;
    if (checks && before == NULL) {
        return false;
    }
    bool ok = m->no_transaction || r->steps > 0 || r->claimed ? apply_steps(r, m) : apply_transaction(r, m);
    if (ok && checks) {
        json_t *after = kl_migrate__schema(r->cli);
        ok = after != NULL;
        if (ok && kl_migrate__compare(r->cli, before, after) > 0) {
            const char *hint = "If no client is affected, start the file with \"-- kalam: allow-breaking\".";
            ok = kl_project__fail(r->cli, hint, "%s can break older clients", m->name);
        }
        json_decref(after);
    }
    json_decref(before);
    return ok;
}

static bool start_runner(struct runner *r) {
    return kl_migrations_init(&r->list, r->cli) && kl_project__execute(r->cli, CREATE_LEDGER) >= 0 && read_progress(r);
}

bool kl_migrate__apply(struct kl_cli *cli) {
    struct runner r = {.cli = cli};
    bool ok = start_runner(&r);
    if (ok && r.applied >= r.list.n) {
        kl_project__log(
            cli, "migrate", r.applied == r.list.n ? "up to date" : "the database is newer than these files");
    }
    while (ok && r.applied < r.list.n) {
        ok = apply_file(&r);
    }
    kl_migrations_deinit(&r.list);
    return ok;
}

bool kl_migrate__pending_text(struct kl_cli *cli, struct kl_buf *out) {
    struct runner r = {.cli = cli};
    bool ok = start_runner(&r);
    for (size_t i = r.applied; ok && i < r.list.n; i++) {
        kl_buf_slice(out, kl_buf_view(&r.list.files[i].text));
    }
    kl_migrations_deinit(&r.list);
    return ok;
}

static bool resolve(struct kl_cli *cli, bool done) {
    struct runner r = {.cli = cli};
    bool ok = start_runner(&r);
    if (ok && (!r.claimed || r.applied >= r.list.n)) {
        ok = kl_project__fail(cli, NULL, "no statement of these migrations was interrupted");
    } else if (ok) {
        ok = finish_step(&r, &r.list.files[r.applied], done);
    }
    kl_migrations_deinit(&r.list);
    return ok;
}

/* Prints the state of each file. It does not create the ledger, so it changes nothing. */
static bool show_status(struct kl_cli *cli) {
    struct runner r = {.cli = cli};
    int64_t ledgers = kl_project__execute(
        cli, "SELECT 1 FROM system.tables WHERE namespace_id = 'dba' AND table_name = 'migrations'");
    bool ok = ledgers >= 0 && kl_migrations_init(&r.list, cli) && (ledgers == 0 || read_progress(&r));
    for (size_t i = 0; ok && i < r.list.n; i++) {
        const struct kl_migration *m = &r.list.files[i];
        if (i == r.applied && (r.steps > 0 || r.claimed)) {
            kl_project__log(cli, "started", "%s (%zu of %zu statements)", m->name, r.steps, m->n_steps);
        } else {
            kl_project__log(cli, i < r.applied ? "applied" : "pending", "%s", m->name);
        }
    }
    if (ok && r.applied > r.list.n) {
        kl_project__log(cli, "migrate", "the database is newer than these files");
    }
    kl_migrations_deinit(&r.list);
    return ok;
}

bool kl_project__migrate(struct kl_cli *cli, const struct kl_project *project) {
    const struct kl_project_options *o = &cli->options.project;
    if (o->n_words > 0 && strcmp(o->words[0], "new") == 0) {
        return kl_migrate__new(cli, o->words[1], KL_S(""));
    }
    if (!kl_path_exists("migrations")) {
        const char *hint = "Create a migration with \"kalam migrate new NAME\".";
        return kl_project__fail(cli, hint, "directory \"migrations\" does not exist");
    }
    if (o->check) {
        struct kl_local_server server = {0};
        bool ok = kl_local_server_start(&server, cli, project, NULL) && kl_migrate__apply(cli);
        kl_local_server_stop(&server);
        return ok;
    }
    if (o->dry_run || (o->n_words > 0 && strcmp(o->words[0], "status") == 0)) {
        return kl_project__connect(cli) && show_status(cli);
    }
    return kl_project__connect(cli) && (o->n_words == 0 || resolve(cli, strcmp(o->words[1], "done") == 0)) &&
           kl_migrate__apply(cli);
}
