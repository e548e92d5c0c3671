/* Implements `kalam migrate`, which applies numbered SQL files and records them in the SHARED table dba.migrations.
 *
 * Each attempt at a file has its own session (client/migration.h), in which the server rejects statements that skip
 * other users' rows.
 *
 * A row belongs to the file that it names. Its primary key, `version`, is the file's number, unless another file with
 * that number was recorded first. It is then a negative hash of the name, so that the table keeps the definition that
 * version 0.1.0 uses. A runner reaches such a file only after it has verified the row that has the number, so runners
 * with different sets of files cannot record one file under two keys.
 *
 * Runners coordinate only through that table. An ordinary file inserts its row in its own transaction, so the primary
 * key lets one runner commit it. In a no-transaction file, a runner claims a step by setting `running_since`, and keeps
 * the claim for the later steps, which may need its session. These updates are separate requests, which the session's
 * role and settings cannot affect. A claim never expires, because only a person can determine whether an interrupted
 * step took effect.
 *
 * Before a transaction commits, the server binds the listed requests in it, so that a file that breaks one is rolled
 * back (migrate_requests.h). If the file may break it, `breaking_at` records that no later than the change itself, so
 * that a release script learns of it even if this process dies. A statement without a transaction can be checked only
 * afterward, so the file counts as breaking until then. */
#include "cli/migrate_requests.h"
#include "cli/migrate_reverted.h"

#include <inttypes.h>
#include <stdlib.h>

#define CONFLICTS_MAX 10 /* maximum number of attempts at a transaction that conflicts */
#define WAIT_MS 60000    /* default time to wait for another runner's step */
#define POLL_MS 200
#define DEV_NAMES_MAX 3 /* `kalam dev` summarizes more pending files than this */

#define CREATE_LEDGER                                                                                                  \
    "CREATE SHARED TABLE IF NOT EXISTS dba.migrations (version BIGINT PRIMARY KEY, name TEXT NOT NULL, "               \
    "checksum TEXT NOT NULL, steps INT NOT NULL, running_since TIMESTAMP, applied_at TIMESTAMP, "                      \
    "applied_by TEXT DEFAULT CURRENT_USER(), breaking_at TIMESTAMP) WITH (ACCESS_LEVEL = 'DBA')"
#define FIND_BREAKING_COLUMN                                                                                           \
    "SELECT 1 FROM information_schema.columns WHERE table_schema = 'dba' AND table_name = 'migrations' "               \
    "AND column_name = 'breaking_at'"
#define MARK_BREAKING "UPDATE dba.migrations SET breaking_at = now() WHERE version = %" PRId64
#define FILE_ORDER "split_part(name, '_', 1)::bigint, name"
#define INSERT_ROW "INSERT INTO dba.migrations (version, name, checksum, steps, applied_at) VALUES "
/* Setting the statement timeout exempts the transaction from its own, which is shorter. */
#define BEGIN_STEP "BEGIN; SELECT set_config('statement_timeout', current_setting('statement_timeout'), true)"
#define WHERE_STEP " WHERE version = %" PRId64 " AND steps = %zu"
#define RESOLVE_HINT                                                                                                   \
    "If it is no longer running (see system.queries and system.jobs), check whether it took effect. Then run "         \
    "\"kalam migrate resolve done\" or \"kalam migrate resolve retry\"."
#define RESTORE_HINT                                                                                                   \
    "Restore the file, and add a new migration instead. In development, \"kalam dev --reset\" deletes the database "   \
    "and applies all files again."
#define MISSING_FILE "%s was applied, but its file is missing"

struct runner {
    struct kl_cli *cli;
    struct kl_migrations list;
    struct kl_listed_requests requests;
    size_t n_summarized; /* number of pending files that are reported on one line, or 0 */
    /* The results of read_ledger: */
    size_t n_recorded;  /* number of files that have a row; the others follow them, in order */
    const char *latest; /* name of the one that sorts last, or NULL */
    /* The progress that read_progress last found: */
    size_t applied; /* number of complete files; it exceeds list.n if the database is newer than the files */
    size_t steps;   /* number of complete steps of the next file */
    bool claimed;   /* true if a runner has started the next step */
    /* The current attempt at a file: */
    struct kl_migration_session *session; /* owned; NULL between attempts */
    struct kl_reply reply;                /* the response to the last statements */
    bool is_marked_until_check;           /* the file has `breaking_at` only because of the current step */
    size_t failed_at;                     /* offset of the reply's error in the file, or SIZE_MAX */
};

/* ---- the ledger ---- */

static bool is_complete(const json_t *row) { return !json_is_null(json_object_get(row, "applied_at")); }

static size_t steps_of(const json_t *row) { return (size_t)json_integer_value(json_object_get(row, "steps")); }

/* Checks that a row of the ledger describes the file. */
static bool verify(struct runner *r, const struct kl_migration *m, const json_t *row) {
    const char *name = kl_project__text(row, "name");
    if (!kl_migrate__has_name(m, name)) {
        return kl_project__fail(r->cli, RESTORE_HINT, MISSING_FILE, name);
    }
    kl_autofree char *checksum = kl_migrate__checksum(m, is_complete(row) ? SIZE_MAX : steps_of(row));
    return strcmp(checksum, kl_project__text(row, "checksum")) == 0 ||
           kl_project__fail(r->cli, RESTORE_HINT, "%s was modified after it was applied", name);
}

/* Reads and verifies the rows of the files after those that are known to be applied. */
static bool read_progress(struct runner *r) {
    r->steps = 0;
    r->claimed = false;
    for (; r->applied < r->list.n; r->applied++) {
        const struct kl_migration *m = &r->list.files[r->applied];
        kl_autofree char *sql = kl_xprintf("SELECT * FROM dba.migrations WHERE version = %" PRId64, m->key);
        json_auto_t *rows = kl_project__rows(r->cli, sql);
        const json_t *row = json_array_get(rows, 0);
        if (row == NULL) {
            return rows != NULL;
        }
        if (!verify(r, m, row)) {
            return false;
        }
        if (!is_complete(row)) {
            r->steps = steps_of(row);
            r->claimed = !json_is_null(json_object_get(row, "running_since"));
            break;
        }
    }
    return true;
}

/* Checks a row of the ledger against the skipped blank file that it names, if there is one. */
static bool verify_blank(struct runner *r, const json_t *row) {
    for (size_t i = r->list.n; i < r->list.n + r->list.n_blank; i++) {
        if (kl_migrate__has_name(&r->list.files[i], kl_project__text(row, "name"))) {
            return verify(r, &r->list.files[i], row);
        }
    }
    return true;
}

static void report_blank(const struct runner *r) {
    for (size_t i = r->list.n; i < r->list.n + r->list.n_blank; i++) {
        kl_project__log(r->cli, "skipped", "%s is still empty", r->list.files[i].name);
    }
}

/* Chooses the keys of the files that have no row yet. */
static void assign_keys(struct runner *r) {
    for (size_t i = r->n_recorded; i < r->list.n; i++) {
        struct kl_migration *m = &r->list.files[i];
        bool is_taken = false;
        for (size_t k = 0; k < i; k++) {
            is_taken |= r->list.files[k].key == m->version;
        }
        m->key = is_taken ? kl_migrate__name_key(m) : m->version;
    }
}

/* Reads the whole ledger, and moves the files that have a row to the front of the list, in the order in which they were
 * applied. A row without a file is valid only if it belongs to a later release. */
static bool read_ledger(struct runner *r) {
    json_auto_t *rows = kl_project__rows(
        r->cli, "SELECT *, version::text AS row_key FROM dba.migrations ORDER BY applied_at NULLS LAST, " FILE_ORDER);
    struct kl_migration *files = r->list.files;
    const char *last = r->list.n > 0 ? files[r->list.n - 1].name : NULL;
    const char *first_unknown = NULL, *inserted = NULL; /* `inserted` is an unknown row that sorts before `last` */
    size_t n_recorded = 0, i;
    json_t *row;
    json_array_foreach(rows, i, row) {
        const char *name = kl_project__text(row, "name");
        size_t at = n_recorded;
        while (at < r->list.n && !kl_migrate__has_name(&files[at], name)) {
            at++;
        }
        if (at == r->list.n) {
            if (!verify_blank(r, row)) {
                return false;
            }
            first_unknown = first_unknown != NULL ? first_unknown : name;
            inserted = last != NULL && kl_migrate__order(name, last) < 0 ? name : inserted;
            continue;
        }
        if (inserted != NULL) {
            return kl_project__fail(r->cli, RESTORE_HINT, MISSING_FILE, inserted);
        }
        files[at].key = strtoll(kl_project__text(row, "row_key"), NULL, 10);
        const struct kl_migration m = files[at];
        if (!verify(r, &m, row)) {
            return false;
        }
        memmove(&files[n_recorded + 1], &files[n_recorded], (at - n_recorded) * sizeof(*files));
        files[n_recorded++] = m;
        r->applied += is_complete(row);
        r->latest = r->latest == NULL || kl_migrate__order(m.name, r->latest) > 0 ? m.name : r->latest;
    }

    if (first_unknown != NULL && r->applied < r->list.n) {
        return kl_project__fail(r->cli, RESTORE_HINT, MISSING_FILE, first_unknown);
    }
    r->applied += first_unknown != NULL;
    r->n_recorded = n_recorded;
    assign_keys(r);
    return rows != NULL && read_progress(r);
}

/* Appends the running command with the option --out-of-order, and without its secrets. */
static void put_command(const struct kl_cli_options *o, struct kl_buf *out) {
    const char *const options[][2] = {{"url", o->url}, {"host", o->host}, {"user", o->user}, {"provider", o->provider}};
    kl_buf_printf(out, "kalam %s", o->command);
    for (size_t i = 0; i < o->project.n_words; i++) {
        kl_buf_printf(out, " %s", o->project.words[i]);
    }
    kl_buf_puts(out, " --out-of-order");
    for (size_t i = 0; i < KL_LEN(options); i++) {
        if (options[i][1] != NULL) {
            kl_buf_printf(out, " --%s %s", options[i][0], options[i][1]);
        }
    }
    if (o->port != 0) {
        kl_buf_printf(out, " --port %d", o->port);
    }
}

/* Rejects pending files whose order is doubtful. */
static bool check_order(struct runner *r) {
    const size_t first = KL_MAX(r->n_recorded, r->applied);
    for (size_t i = first + 1; i < r->list.n; i++) {
        const char *earlier = r->list.files[i - 1].name, *later = r->list.files[i].name;
        if (strcmp(earlier, later) > 0) {
            const char *hint = "Other tools sort by name. Give the numbers the same length: add leading zeros to keep "
                               "the order by number, or add the time 000000 to a date to keep the order by name.";
            return kl_project__fail(r->cli, hint, "%s precedes %s by number, but follows it by name", earlier, later);
        }
    }
    if (first >= r->list.n || r->latest == NULL || kl_migrate__order(r->list.files[first].name, r->latest) > 0 ||
        r->cli->options.project.out_of_order) {
        return true;
    }
    kl_auto_buf command = {0};
    put_command(&r->cli->options, &command);
    kl_autofree char *hint =
        kl_xprintf("If the order of these files does not matter, run \"%.*s\".%s", KL_FMT(kl_buf_view(&command)),
            kl_path_exists("deploy/release.sh") ? " For a release, pass --out-of-order to deploy/release.sh." : "");
    return kl_project__fail(
        r->cli, hint, "%s precedes %s, which is already applied", r->list.files[first].name, r->latest);
}

static bool has_state(const struct kl_reply *reply, const char *sqlstate) {
    return reply->failed && reply->sqlstate != NULL && strcmp(reply->sqlstate, sqlstate) == 0;
}

/* Returns true if the error may mean that a transaction cannot contain the statement. */
static bool needs_no_transaction(const struct kl_reply *reply) {
    return has_state(reply, "42000") || has_state(reply, "25001");
}

/* Prints the rows, notices and warnings of a request's results. A row may hold a secret that is never shown again. */
static void show_results(struct kl_cli *cli, const json_t *results) {
    for (size_t i = 0; i < json_array_size(results); i++) {
        const json_t *result = json_array_get(results, i), *warnings = json_object_get(result, "warnings");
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

/* Returns false for the database of `kalam dev` or --check, which no earlier release uses. */
static bool has_releases(const struct runner *r) {
    return r->cli->options.project.command == KL_PROJECT_MIGRATE && !r->cli->options.project.check;
}

static void report_breaking(const struct runner *r, const struct kl_migration *m, const char *extent) {
    if (has_releases(r)) {
        kl_project__log(
            r->cli, "breaking", "%s was applied%s, so earlier releases may no longer work", m->name, extent);
    }
}

/* Prints that a file is complete. */
static void report_applied(const struct runner *r, const struct kl_migration *m) {
    if (r->n_summarized == 0) {
        kl_project__log(r->cli, "migrate", "%s", m->name);
    } else if (m == &r->list.files[r->list.n - 1]) {
        kl_project__log(r->cli, "migrate", "%zu files, up to %s", r->n_summarized, m->name);
    }
    if (m->allow_breaking || r->requests.n_broken > 0) {
        report_breaking(r, m, "");
    }
}

/* ---- the session ---- */

static void close_session(struct runner *r) {
    kl_migration_session_free(r->session);
    r->session = NULL;
}

/* Starts an attempt at a file, and records the requests that it must not break. */
static bool open_session(struct runner *r, const struct kl_migration *m) {
    struct kl_err err = {0};
    enum kl_rc rc = kl_migration_session_open(r->cli->client, r->cli->namespace_id, &r->session, &err);
    if (!kl_project__ok(r->cli, rc, &err) || !kl_listed_requests_read(&r->requests, r->session, m)) {
        close_session(r);
        return false;
    }
    return true;
}

/* How statements have ended. Only the error of REJECTED, which is in r->reply, has not been reported yet. After
 * BREAKS_REQUESTS, the caller must close the session, which rolls back its transaction. */
enum outcome { DONE, REJECTED, NOT_SENT, DISCONNECTED, BREAKS_REQUESTS };

/* Runs statements that are not from the file. */
static enum outcome run_sql(struct runner *r, struct kl_slice sql) {
    struct kl_err err = {0};
    kl_reply_deinit(&r->reply);
    r->failed_at = SIZE_MAX;
    if (!kl_project__ok(r->cli, kl_migration_session_query(r->session, sql, &r->reply, &err), &err)) {
        return DISCONNECTED;
    }
    return r->reply.failed ? REJECTED : DONE;
}

/* Runs a part of the file's text, and locates its error. */
static enum outcome run_text(struct runner *r, const struct kl_migration *m, struct kl_slice text) {
    kl_auto_buf sql = {0};
    if (!kl_migrate__expand(r->cli, m, text, &sql)) {
        return NOT_SENT;
    }
    const enum outcome outcome = run_sql(r, kl_buf_view(&sql));
    if (outcome == REJECTED) {
        size_t offset = kl_cli__statement_at(text, 0, r->reply.statement);
        offset = offset != SIZE_MAX ? offset : 0;
        /* Variables change the positions, and that of EXECUTE refers to its prepared statement. */
        if ((size_t)r->reply.position > offset && kl_slice_eq(kl_buf_view(&sql), text)) {
            offset = KL_MIN((size_t)r->reply.position, text.len) - 1;
        }
        r->failed_at = (size_t)(text.ptr - m->text.data) + offset;
    }
    return outcome;
}

/* Checks the listed requests against the session's current definitions. Keeps r->reply if the check passes. */
static enum outcome check_requests(struct runner *r, bool in_transaction) {
    struct kl_reply rejection = {0};
    const enum kl_request_check result = kl_listed_requests_check(&r->requests, r->session, in_transaction, &rejection);
    if (result == KL_REQUESTS_PASS) {
        return DONE;
    }
    kl_reply_deinit(&r->reply);
    r->reply = rejection;
    r->failed_at = SIZE_MAX;
    if (result == KL_REQUESTS_BROKEN) {
        return BREAKS_REQUESTS;
    }
    return rejection.failed ? REJECTED : DISCONNECTED;
}

static void show_rejection(const struct runner *r, const struct kl_migration *m) {
    struct kl_cli_failure failure = {.message = r->reply.message,
        .detail = r->reply.detail,
        .hint = r->reply.hint,
        .source = kl_buf_view(&m->text),
        .offset = r->failed_at,
        .name = m->path};
    kl_cli__print_failure(r->cli, &failure);
}

/* Returns true, after a random delay, if the transaction has failed with a conflict and has attempts left. */
static bool should_retry(const struct runner *r, int attempt) {
    return (has_state(&r->reply, "40001") || has_state(&r->reply, "40P01")) && attempt < CONFLICTS_MAX &&
           kl_cli__sleep((int)kl_random_below((uint64_t)attempt * POLL_MS));
}

/* ---- ordinary files ---- */

/* Runs a file and inserts its row in one transaction, and adds the file's results to `results`. The row is inserted
 * before a statement can change the role. */
static enum outcome run_transaction(struct runner *r, const struct kl_migration *m, json_t *results) {
    const size_t n_settings = kl_migrate__count_settings(m);
    const size_t split = n_settings < m->n_steps ? m->steps[n_settings].offset : m->text.len;
    kl_autofree char *checksum = kl_migrate__checksum(m, m->n_steps);
    kl_autofree char *insert =
        kl_xprintf(INSERT_ROW "(%" PRId64 ", '%s', '%s', %zu, now())", m->key, m->name, checksum, m->n_steps);

    enum outcome outcome = run_sql(r, KL_S("BEGIN"));
    if (outcome == DONE && n_settings > 0) {
        outcome = run_text(r, m, kl_slice(m->text.data, split));
    }
    if (outcome == DONE) {
        outcome = run_sql(r, kl_slice_str(insert));
    }
    if (outcome == DONE && n_settings < m->n_steps) {
        outcome = run_text(r, m, kl_slice_from(kl_buf_view(&m->text), split));
        json_array_extend(results, r->reply.results);
    }
    if (outcome == DONE) {
        outcome = check_requests(r, true);
    }
    if (outcome == DONE && has_releases(r) && (m->allow_breaking || r->requests.n_broken > 0)) {
        /* Deferred triggers must still run with the file's role. */
        kl_autofree char *mark =
            kl_xprintf("SET CONSTRAINTS ALL IMMEDIATE; " KL_MIGRATE_AS_LOGIN MARK_BREAKING, m->key);
        outcome = run_sql(r, kl_slice_str(mark));
    }
    if (outcome == DONE) {
        outcome = run_sql(r, KL_S("COMMIT"));
        json_array_extend(results, r->reply.results);
    }
    return outcome;
}

/* Reports the error of a file's transaction, and its consequences. */
static void show_failure(const struct runner *r, const struct kl_migration *m, enum outcome outcome) {
    if (outcome == REJECTED) {
        show_rejection(r, m);
    }
    if (outcome == DISCONNECTED || has_state(&r->reply, "40003")) {
        fprintf(stderr, "%s may have been applied. It is safe to run the command again.\n", m->name);
    } else {
        fprintf(stderr, "%s was rolled back.\n", m->name);
    }
    if (needs_no_transaction(&r->reply)) {
        fputs("If a statement must run outside a transaction, start the file with \"-- kalam: no-transaction\".\n",
            stderr);
    } else if (has_state(&r->reply, "40001")) {
        fputs("If the application keeps writing to a table that the file uses, start with LOCK TABLE.\n", stderr);
    }
}

/* Applies the next file in one transaction. Also succeeds if another runner applies it first. */
static bool apply_transaction(struct runner *r, const struct kl_migration *m) {
    const size_t position = r->applied;
    bool ok = true;
    for (int attempt = 1; ok && r->applied == position; attempt++) {
        if (!open_session(r, m)) {
            return false;
        }
        json_t *results = json_array();
        const enum outcome outcome = run_transaction(r, m, results);
        close_session(r);

        if (outcome == DONE) {
            report_applied(r, m);
            show_results(r->cli, results);
        }
        json_decref(results);
        ok = (outcome == DONE || outcome == REJECTED) && read_progress(r);
        if (outcome == DONE) {
            r->applied = KL_MAX(r->applied, position + 1);
        } else if (r->applied == position && !(ok && should_retry(r, attempt))) {
            show_failure(r, m, outcome);
            ok = false;
        }
    }
    return ok;
}

/* ---- no-transaction files ---- */

/* Records whether the claimed step took effect, and passes the claim on to the next step or releases it. A file without
 * complete steps loses its row, so that it can be renamed or deleted. Returns the number of changed rows, or -1. */
static int64_t finish_step(struct runner *r, const struct kl_migration *m, bool done, bool continues) {
    size_t steps = r->steps + done;
    if (steps == 0) {
        return kl_project__execute(r->cli, "DELETE FROM dba.migrations" WHERE_STEP, m->key, steps);
    }
    kl_autofree char *checksum = kl_migrate__checksum(m, steps);
    int64_t count = kl_project__execute(r->cli,
        "UPDATE dba.migrations SET running_since = %s, steps = %zu, checksum = '%s', applied_at = %s" WHERE_STEP,
        continues ? "now()" : "NULL", steps, checksum, steps >= m->n_steps ? "now()" : "NULL", m->key, r->steps);
    if (count > 0 && steps >= m->n_steps) {
        report_applied(r, m);
    }
    return count;
}

/* Gives a new session the settings that the complete steps have left in theirs. */
static bool restore_settings(struct runner *r, const struct kl_migration *m) {
    const struct kl_slice text = kl_slice(m->text.data, m->steps[r->steps].offset);
    enum outcome outcome = DONE;
    for (size_t at = kl_cli__statement_at(text, 0, 1), next; outcome == DONE && at != SIZE_MAX; at = next) {
        next = kl_cli__statement_at(text, at, 2);
        const struct kl_slice statement = kl_slice(text.ptr + at, KL_MIN(next, text.len) - at);
        outcome = kl_migrate__restores_state(statement) ? run_text(r, m, statement) : DONE;
    }
    if (outcome == REJECTED) {
        show_rejection(r, m);
    }
    return outcome == DONE;
}

/* Returns true if a statement may take effect despite its error. After a timeout, for example, its job may continue. */
static bool is_outcome_unknown(const struct kl_reply *reply) {
    static const char *const prefixes[] = {"08", "40003", "53", "57", "58", "XX"};
    for (size_t i = 0; reply->failed && i < KL_LEN(prefixes); i++) {
        if (strncmp(reply->sqlstate, prefixes[i], strlen(prefixes[i])) == 0) {
            return true;
        }
    }
    return false;
}

/* Records in the row of a no-transaction file that it is breaking. Returns false after reporting an error. */
static bool mark_breaking(struct runner *r, const struct kl_migration *m) {
    return !has_releases(r) || kl_project__execute(r->cli, MARK_BREAKING, m->key) >= 0;
}

/* Marks the file as breaking before a statement without a transaction, in case its check never runs. */
static bool mark_until_check(struct runner *r, const struct kl_migration *m) {
    if (!has_releases(r) || json_object_size(r->requests.working) == 0) {
        return true;
    }
    const int64_t count = kl_project__execute(r->cli, MARK_BREAKING " AND breaking_at IS NULL", m->key);
    r->is_marked_until_check = count > 0;
    return count >= 0;
}

/* Checks the listed requests for a step, and marks the file if a break has taken effect or is about to commit. */
static enum outcome check_step(struct runner *r, const struct kl_migration *m, bool in_transaction) {
    const size_t n_broken = r->requests.n_broken;
    const enum outcome outcome = check_requests(r, in_transaction);
    const bool stays = outcome == DONE || !in_transaction;
    return stays && r->requests.n_broken > n_broken && !mark_breaking(r, m) ? NOT_SENT : outcome;
}

/* Runs a block, and checks the listed requests before its last statement, which ends it. */
static enum outcome run_block(struct runner *r, const struct kl_migration *m, struct kl_slice text, json_t *results) {
    size_t last = 0;
    for (size_t next; (next = kl_cli__statement_at(text, last, 2)) != SIZE_MAX;) {
        last = next;
    }
    const struct kl_slice end = kl_slice_from(text, last), verb = kl_cli__next_token(end, &(size_t){0});

    enum outcome outcome = run_text(r, m, kl_slice_head(text, last));
    if (outcome != NOT_SENT) {
        json_array_extend(results, r->reply.results);
    }
    if (outcome == DONE && !kl_slice_ieq_str(verb, "rollback") && !kl_slice_ieq_str(verb, "abort")) {
        outcome = check_step(r, m, true);
    }
    if (outcome == DONE) {
        outcome = run_text(r, m, end);
        json_array_extend(results, r->reply.results);
    }
    return outcome;
}

/* Returns true for the DDL that may break a request, unless a transaction would make writers wait while it scans a
 * table, which is the usual reason for a no-transaction file. */
static bool prefers_transaction(struct kl_slice statement) {
    static const char *const verbs[] = {"alter", "drop", "revoke", "disallow"};
    static const char *const scans[] = {"unique", "validate", "concurrently"};
    size_t position = 0;
    const struct kl_slice verb = kl_cli__next_token(statement, &position);
    struct kl_slice word = kl_cli__next_token(statement, &position);
    bool prefers =
        kl_slice_ieq_str(verb, "create") && (kl_slice_ieq_str(word, "or") || kl_slice_ieq_str(word, "function"));
    for (size_t i = 0; i < KL_LEN(verbs); i++) {
        prefers |= kl_slice_ieq_str(verb, verbs[i]);
    }
    for (; prefers && word.len > 0; word = kl_cli__next_token(statement, &position)) {
        for (size_t i = 0; i < KL_LEN(scans); i++) {
            prefers &= !kl_slice_ieq_str(word, scans[i]);
        }
    }
    return prefers;
}

/* Runs a statement, if possible in a transaction that is checked before it commits. Sets *ret_checked in that case. */
static enum outcome run_statement(
    struct runner *r, const struct kl_migration *m, struct kl_slice text, json_t *results, bool *ret_checked) {
    enum outcome outcome = DONE;
    if (!m->allow_breaking && json_object_size(r->requests.working) > 0 && prefers_transaction(text)) {
        outcome = run_sql(r, KL_S(BEGIN_STEP));
        outcome = outcome == DONE ? run_text(r, m, text) : outcome;
        if (outcome == DONE) {
            json_array_extend(results, r->reply.results);
            outcome = check_step(r, m, true);
            outcome = outcome == DONE ? run_sql(r, KL_S("COMMIT")) : outcome;
        }
        /* Only the server knows what a transaction supports. An unrelated error of these classes will occur again. */
        if (outcome != REJECTED || !(needs_no_transaction(&r->reply) || has_state(&r->reply, "0A000"))) {
            *ret_checked = true;
            return outcome;
        }
        json_array_clear(results);
        outcome = run_sql(r, KL_S("ROLLBACK"));
    }
    if (outcome == DONE) {
        outcome = mark_until_check(r, m) ? run_text(r, m, text) : NOT_SENT;
        json_array_extend(results, outcome != NOT_SENT ? r->reply.results : NULL);
    }
    return outcome;
}

/* Runs the claimed step, and reports its results or its error. Its transaction is repeated if it conflicts. Sets
 * *ret_checked if the step had a transaction, in which the listed requests were checked. */
static enum outcome run_step(struct runner *r, const struct kl_migration *m, bool *ret_checked) {
    const struct kl_slice text = m->steps[r->steps].text;
    const bool is_block = kl_cli__begins_transaction(text);
    json_auto_t *results = json_array();
    enum outcome outcome = DONE;
    for (int attempt = 1; outcome == DONE; attempt++) {
        json_array_clear(results);
        *ret_checked = is_block;
        outcome = is_block ? run_block(r, m, text, results) : run_statement(r, m, text, results, ret_checked);
        if (outcome != REJECTED || !*ret_checked || !should_retry(r, attempt)) {
            break;
        }
        outcome = run_sql(r, KL_S("ROLLBACK"));
    }
    if (outcome == REJECTED) {
        show_rejection(r, m);
    }
    if (outcome == BREAKS_REQUESTS) {
        fprintf(stderr, "Statement %zu of %s was rolled back.\n", r->steps + 1, m->name);
    } else {
        show_results(r->cli, results);
    }
    return outcome;
}

/* Checks the listed requests after a step that has taken effect. Returns false after reporting an error. */
static bool check_after_step(struct runner *r, const struct kl_migration *m) {
    const enum outcome outcome = check_step(r, m, false);
    if (outcome == REJECTED) {
        show_rejection(r, m);
    }
    if (outcome != DONE) {
        fprintf(stderr, "Statement %zu of %s ran without a transaction, and stays applied.\n", r->steps + 1, m->name);
    }
    return outcome == DONE;
}

/* Claims the next step of a no-transaction file, and runs the rest of the file in the open session. Also succeeds if
 * another runner claims the step first. */
static bool claim_and_run(struct runner *r, const struct kl_migration *m) {
    kl_autofree char *checksum = kl_migrate__checksum(m, 0);
    if (kl_project__execute(r->cli, INSERT_ROW "(%" PRId64 ", '%s', '%s', 0, NULL) ON CONFLICT DO NOTHING", m->key,
            m->name, checksum) < 0) {
        return false;
    }
    int64_t claimed = kl_project__execute(r->cli,
        "UPDATE dba.migrations SET running_since = now()" WHERE_STEP
        " AND ltrim(name, '0') = '%s' AND running_since IS NULL",
        m->key, r->steps, kl_migrate__identity(m->name));
    if (claimed > 0 && m->allow_breaking && !mark_breaking(r, m)) {
        finish_step(r, m, false, false);
        return false;
    }

    for (; claimed > 0 && r->steps < m->n_steps; r->steps++) {
        bool is_checked = false;
        const size_t n_broken = r->requests.n_broken;
        r->is_marked_until_check = false;
        const enum outcome outcome = run_step(r, m, &is_checked);
        if (outcome == DISCONNECTED || (outcome == REJECTED && is_outcome_unknown(&r->reply))) {
            if (r->is_marked_until_check) {
                kl_project__log(
                    r->cli, "breaking", "%s could not be checked, so earlier releases may no longer work", m->name);
            }
            const char *message = "the outcome of this statement is unknown";
            return kl_migrate__fail_at(r->cli, m, m->steps[r->steps].offset, message, RESOLVE_HINT);
        }
        bool passes = outcome == DONE && (is_checked || check_after_step(r, m));
        if (outcome == DONE && r->requests.n_broken > n_broken && r->steps + 1 < m->n_steps) {
            report_breaking(r, m, " in part");
        }
        const bool is_harmless = outcome != DONE || (passes && r->requests.n_broken == n_broken);
        if (r->is_marked_until_check && is_harmless &&
            kl_project__execute(r->cli, "UPDATE dba.migrations SET breaking_at = NULL" WHERE_STEP, m->key, r->steps) <
                0) {
            passes = false;
        }
        claimed = finish_step(r, m, outcome == DONE, passes && r->steps + 1 < m->n_steps);
        if (!passes) {
            return false;
        }
    }
    return claimed >= 0;
}

/* Applies the remaining steps of the next file, and waits for those that another runner has claimed. */
static bool apply_steps(struct runner *r, const struct kl_migration *m) {
    int limit_ms = r->cli->options.timeout_ms > 0 ? r->cli->options.timeout_ms : WAIT_MS, waited_ms = 0;
    bool ok = true;
    for (size_t position = r->applied; ok && r->applied == position;) {
        size_t step = r->steps;
        if (step >= m->n_steps) { /* the statement that failed was removed from the file */
            ok = finish_step(r, m, false, false) >= 0;
        } else if (!r->claimed) {
            ok = kl_migrate__check_resumable(r->cli, &r->list, position, step) && open_session(r, m) &&
                 restore_settings(r, m) && claim_and_run(r, m);
            close_session(r);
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

/* ---- the commands ---- */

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
        if (ok && kl_migrate__compare(r->cli, before, after) + r->requests.n_broken > 0) {
            const char *hint = "If no client is affected, start the file with \"-- kalam: allow-breaking\".";
            ok = kl_project__fail(r->cli, hint, "%s can break older clients", m->name);
        }
        json_decref(after);
    }
    json_decref(before);
    return ok;
}

/* Creates the ledger, or adds the column that version 0.1.0 lacks. That version names the columns that it writes. */
static bool prepare_ledger(struct kl_cli *cli) {
    /* DDL that changes nothing could still wait for another runner's transaction, or for CLUSTER UPGRADE. */
    const int64_t n_found = kl_project__execute(cli, FIND_BREAKING_COLUMN);
    if (n_found != 0) {
        return n_found > 0;
    }
    return kl_project__execute(cli, CREATE_LEDGER) >= 0 &&
           kl_project__execute(cli, "ALTER TABLE dba.migrations ADD COLUMN IF NOT EXISTS breaking_at TIMESTAMP") >= 0;
}

static bool start_runner(struct runner *r) {
    bool ok = kl_migrations_init(&r->list, r->cli) && prepare_ledger(r->cli) &&
              kl_migrate__check_reverted(r->cli, false) && read_ledger(r);
    if (ok) {
        report_blank(r);
    }
    return ok;
}

bool kl_migrate__apply(struct kl_cli *cli, struct kl_migrations *ret_files) {
    struct runner r = {.cli = cli};
    const struct kl_project_options *o = &cli->options.project;
    /* `kalam dev` and --check apply the list of the current source code instead. */
    const bool applies_list = o->command == KL_PROJECT_MIGRATE ? !o->check : o->listed;
    bool ok = (!applies_list || kl_migrate__validate_allow_file(cli)) && start_runner(&r) && check_order(&r) &&
              kl_listed_requests_init(&r.requests, cli, &r.list);
    if (ok && r.applied >= r.list.n) {
        kl_project__log(
            cli, "migrate", r.applied == r.list.n ? "up to date" : "the database is newer than these files");
    }
    if (o->command == KL_PROJECT_DEV && r.list.n > r.applied + DEV_NAMES_MAX) {
        r.n_summarized = r.list.n - r.applied;
    }
    while (ok && r.applied < r.list.n) {
        ok = apply_file(&r);
    }
    ok = ok && (!applies_list || kl_migrate__allow_file(cli, r.list.n));
    kl_reply_deinit(&r.reply);
    kl_listed_requests_deinit(&r.requests);
    if (ret_files != NULL) {
        *ret_files = r.list;
    } else {
        kl_migrations_deinit(&r.list);
    }
    return ok;
}

/* Settles the migrations that a restore has marked, or else the interrupted statement. */
static bool resolve(struct kl_cli *cli, bool done) {
    bool was_reverted;
    if (!prepare_ledger(cli) || !kl_migrate__resolve_reverted(cli, done, &was_reverted)) {
        return false;
    }
    if (was_reverted) {
        return true;
    }

    struct runner r = {.cli = cli};
    bool ok = start_runner(&r);
    if (ok && (!r.claimed || r.applied >= r.list.n)) {
        ok = kl_project__fail(cli, NULL, "no statement of these migrations was interrupted");
    } else if (ok) {
        ok = finish_step(&r, &r.list.files[r.applied], done, false) >= 0;
    }
    kl_migrations_deinit(&r.list);
    return ok;
}

/* Records the pending files up to the one with this name or path, in one statement and without running them. */
static bool baseline(struct runner *r, const char *path) {
    const struct kl_migration *found = kl_migrations_find(&r->list, r->cli, path);
    if (found == NULL) {
        return false;
    }
    const size_t last = (size_t)(found - r->list.files);
    if (last < r->applied) {
        kl_project__log(r->cli, "migrate", "%s is already applied", found->name);
        return true;
    }
    if (r->applied < r->n_recorded) {
        const char *hint = "Complete it with \"kalam migrate\".";
        return kl_project__fail(r->cli, hint, "%s is partly applied", r->list.files[r->applied].name);
    }

    kl_auto_buf values = {0};
    for (size_t i = r->applied; i <= last; i++) {
        const struct kl_migration *m = &r->list.files[i];
        kl_autofree char *checksum = kl_migrate__checksum(m, m->n_steps);
        kl_buf_printf(&values, "%s(%" PRId64 ", '%s', '%s', %zu, now())", i > r->applied ? ", " : "", m->key, m->name,
            checksum, m->n_steps);
    }
    bool ok = kl_project__execute(r->cli, INSERT_ROW "%.*s", KL_FMT(kl_buf_view(&values))) >= 0;
    for (size_t i = r->applied; ok && i <= last; i++) {
        kl_project__log(r->cli, "marked", "%s", r->list.files[i].name);
    }
    return ok;
}

/* Prints the breaking migrations, including those of later releases. Release scripts compare these lines. */
static bool show_breaking(struct kl_cli *cli) {
    const int64_t n_found = kl_project__execute(cli, FIND_BREAKING_COLUMN);
    if (n_found <= 0) {
        return n_found == 0;
    }
    json_auto_t *rows = kl_project__rows(cli,
        "SELECT name, breaking_at::text AS time FROM dba.migrations WHERE breaking_at IS NOT NULL "
        "ORDER BY " FILE_ORDER);
    json_t *row;
    size_t i;
    json_array_foreach(rows, i, row) {
        kl_project__log(
            cli, "breaking", "%s was applied at %s", kl_project__text(row, "name"), kl_project__text(row, "time"));
    }
    return rows != NULL;
}

/* Prints the state of each file. It does not create the ledger, so it changes nothing. */
static bool show_status(struct kl_cli *cli) {
    struct runner r = {.cli = cli};
    int64_t ledgers = kl_project__execute(
        cli, "SELECT 1 FROM system.tables WHERE namespace_id = 'dba' AND table_name = 'migrations'");
    bool ok = ledgers >= 0 && kl_migrations_init(&r.list, cli) &&
              (ledgers == 0 || (kl_migrate__check_reverted(cli, true) && read_ledger(&r)));
    for (size_t i = 0; ok && i < r.list.n; i++) {
        const struct kl_migration *m = &r.list.files[i];
        if (i == r.applied && (r.steps > 0 || r.claimed)) {
            kl_project__log(cli, "started", "%s (%zu of %zu statements)", m->name, r.steps, m->n_steps);
        } else {
            kl_project__log(cli, i < r.applied ? "applied" : "pending", "%s", m->name);
        }
    }
    if (ok) {
        report_blank(&r);
    }
    if (ok && r.applied > r.list.n) {
        kl_project__log(cli, "migrate", "the database is newer than these files");
    }
    ok = ok && show_breaking(cli) && check_order(&r);
    kl_migrations_deinit(&r.list);
    return ok;
}

bool kl_project__migrate(struct kl_cli *cli, const struct kl_project *project) {
    const struct kl_project_options *o = &cli->options.project;
    if (o->n_words > 0 && strcmp(o->words[0], "new") == 0) {
        return kl_migrate__new(cli, o->words[1]);
    }
    if (!kl_path_exists("migrations")) {
        const char *hint = "Create a migration with \"kalam migrate new NAME\".";
        return kl_project__fail(cli, hint, "directory \"migrations\" does not exist");
    }
    if (o->check) {
        return kl_migrate__check(cli, project);
    }
    if (o->n_words > 0 && strcmp(o->words[0], "baseline") == 0) {
        struct runner r = {.cli = cli};
        bool ok = kl_project__connect(cli) && start_runner(&r) && check_order(&r) && baseline(&r, o->words[1]);
        kl_migrations_deinit(&r.list);
        return ok;
    }
    if (o->dry_run || (o->n_words > 0 && strcmp(o->words[0], "status") == 0)) {
        return kl_project__connect(cli) && show_status(cli);
    }
    return kl_project__connect(cli) && (o->n_words == 0 || resolve(cli, strcmp(o->words[1], "done") == 0)) &&
           kl_migrate__apply(cli, NULL);
}
