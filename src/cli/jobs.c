/* Displays background jobs and their progress.
 *
 * \flush, BACKUP and RESTORE poll the jobs that they start. On a terminal, each running job has a progress bar that is
 * redrawn after every poll, and each finished job leaves a line above the bars. If the output is not a terminal, only
 * those lines are printed. Ctrl+C stops the polling, but not the jobs.
 *
 *   Flushed chat:topics successfully (1200 rows, 1 files), 0.1 s
 *   ████████████░░░░░░░░  62 %  Moving rows of chat.messages
 *   1 more job waiting
 *
 * The server reports the progress of a running job at the end of its message: "Moving rows (62 %)". */
#include "cli/internal.h"

#include <stdlib.h>
#include <string.h>

#define BAR_COLUMNS 20
#define BARS_MAX 8
#define POLL_MS 100       /* polling interval when progress bars are shown */
#define QUIET_POLL_MS 250 /* polling interval without progress bars */

/* ---- progress of a running job ---- */

struct kl_slice kl_cli__progress(struct kl_slice message, int *ret_percent) {
    size_t at = message.len;
    while (at > 0 && message.ptr[at - 1] != '(') {
        at--;
    }
    int percent = 0, used = 0;
    char tail[16];
    *ret_percent = 0;
    snprintf(tail, sizeof(tail), "%.*s", KL_FMT(kl_slice_from(message, at)));
    bool found = at > 0 && sscanf(tail, "%3d %%)%n", &percent, &used) == 1 && used > 0 &&
                 (size_t)used == message.len - at && percent >= 0 && percent <= 100;
    if (!found) {
        return message;
    }
    *ret_percent = percent;
    return kl_slice_trim(kl_slice(message.ptr, at - 1));
}

void kl_cli__bar(struct kl_buf *out, int percent) {
    for (int i = 0; i < BAR_COLUMNS; i++) {
        kl_buf_puts(out, i < percent * BAR_COLUMNS / 100 ? "█" : "░");
    }
    kl_buf_printf(out, " %3d %%", percent);
}

/* ---- \jobs ---- */

static const char *text_at(const json_t *row, size_t column) {
    const char *text = json_string_value(json_array_get(row, column));
    return text != NULL ? text : "";
}

/* The queries of \jobs, which list unfinished jobs first. The table format has fewer columns, to leave space for the
 * message. */
#define SELECT_BRIEF "SELECT job_id, status, date_trunc('second', created_at) AS created_at, "
#define SELECT_FULL "SELECT job_id, job_type, status, created_at, finished_at, "
#define RECENT                                                                                                         \
    "COALESCE(message, exception_trace) AS message FROM system.jobs "                                                  \
    "ORDER BY finished_at IS NOT NULL, created_at DESC LIMIT 20"

/* Replaces the progress suffix in the message of each running job with a progress bar at the start of the message. */
static void draw_bars(struct kl_reply *reply) {
    size_t i;
    json_t *row;
    json_array_foreach(json_object_get(json_array_get(reply->results, 0), "rows"), i, row) {
        struct kl_buf text = {0};
        int percent;
        if (strcmp(text_at(row, 1), "running") != 0) {
            continue;
        }
        struct kl_slice description = kl_cli__progress(kl_slice_str(text_at(row, 3)), &percent);
        kl_cli__bar(&text, percent);
        kl_buf_printf(&text, "  %.*s", KL_FMT(description));
        json_array_set_new(row, 3, json_stringn(text.data, text.len));
        kl_buf_deinit(&text);
    }
}

bool kl_cli__jobs(struct kl_cli *cli) {
    struct kl_reply reply = {0};
    int64_t start = kl_clock_mono_ns();
    bool table = cli->format == KL_CLI_TABLE;
    bool ok = kl_cli__fetch(cli, table ? SELECT_BRIEF RECENT : SELECT_FULL RECENT, &reply);
    if (ok) {
        if (table) {
            draw_bars(&reply);
        }
        ok = kl_cli__show(cli, &reply, (double)(kl_clock_mono_ns() - start) / 1e6);
    }
    kl_reply_deinit(&reply);
    return ok;
}

/* ---- \flush ---- */

struct follow {
    struct kl_cli *cli;
    struct kl_buf ids; /* ids of the unfinished jobs, as an SQL list: 'FL-…', 'FL-…' */
    size_t left;       /* number of unfinished jobs */
    bool lines, bars, all_succeeded;
    int drawn; /* number of progress lines currently on the screen */
    size_t waiting, running;
    struct kl_buf ended, live; /* output lines for the jobs that just finished, and for the running jobs */
};

enum { ID, PARAMETERS, STATUS, MESSAGE, ERROR, STARTED, FINISHED };

static void add_id(struct follow *f, struct kl_slice id) {
    kl_buf_printf(&f->ids, "%s'%.*s'", f->left++ > 0 ? ", " : "", KL_FMT(id));
}

/* Adds the jobs that a statement has started to f->ids. Skips ids that would need quoting in SQL. */
static void add_started_jobs(struct follow *f, const json_t *result) {
    const json_t *ids = json_object_get(result, "job_ids");
    for (size_t i = 0; i < json_array_size(ids); i++) {
        const char *id = json_string_value(json_array_get(ids, i));
        if (id != NULL && strchr(id, '\'') == NULL) {
            add_id(f, kl_slice_str(id));
        }
    }
}

static void put_table(const json_t *row, struct kl_buf *out) {
    json_t *parameters = json_loads(text_at(row, PARAMETERS), 0, NULL);
    const char *table = json_string_value(json_object_get(parameters, "table_id"));
    kl_cli__sanitize(out, kl_slice_str(table != NULL ? table : text_at(row, ID)));
    json_decref(parameters);
}

/* Records whether a finished job succeeded, and in the table format appends a line with its outcome to f->ended. */
static void end_line(struct follow *f, const json_t *row) {
    const char *status = text_at(row, STATUS), *error = text_at(row, ERROR);
    bool succeeded = strcmp(status, "completed") == 0 || strcmp(status, "skipped") == 0;
    json_int_t us =
        json_integer_value(json_array_get(row, FINISHED)) - json_integer_value(json_array_get(row, STARTED));
    f->all_succeeded = f->all_succeeded && succeeded;
    if (!f->lines) {
        return;
    }
    if (succeeded && text_at(row, MESSAGE)[0] != '\0') {
        kl_cli__sanitize(&f->ended, kl_slice_str(text_at(row, MESSAGE)));
        kl_buf_printf(&f->ended, ", %.1f s\n", (double)us / 1e6);
        return;
    }
    put_table(row, &f->ended);
    kl_buf_printf(&f->ended, ": %s%s", status, error[0] != '\0' ? ", " : "");
    kl_cli__sanitize(&f->ended, kl_slice_str(error));
    kl_buf_putc(&f->ended, '\n');
}

/* Appends the progress bar and message of a running job to f->live, truncated to the terminal width. */
static void bar_line(struct follow *f, const json_t *row) {
    struct kl_buf text = {0};
    int percent, max_width = kl_cli__terminal_width(f->cli) - 1;
    struct kl_slice description = kl_cli__progress(kl_slice_str(text_at(row, MESSAGE)), &percent);
    kl_cli__bar(&text, percent);
    kl_buf_puts(&text, "  ");
    if (description.len > 0) {
        kl_cli__sanitize(&text, description);
    } else {
        put_table(row, &text);
        kl_buf_printf(&text, "%s", text_at(row, ERROR)[0] != '\0' ? ": " : "");
        kl_cli__sanitize(&text, kl_slice_str(text_at(row, ERROR)));
    }
    kl_cli__truncate(&f->live, kl_buf_view(&text), max_width);
    kl_buf_putc(&f->live, '\n');
    kl_buf_deinit(&text);
}

/* Processes one row of system.jobs. Reports the job if it has finished, and otherwise keeps it for the next poll. */
static void handle_job(struct follow *f, const json_t *row) {
    const char *status = text_at(row, STATUS);
    if (!json_is_null(json_array_get(row, FINISHED))) {
        end_line(f, row);
        return;
    }
    add_id(f, kl_slice_str(text_at(row, ID)));
    if (strcmp(status, "queued") == 0 || f->running == BARS_MAX) {
        f->waiting++;
    } else {
        f->running++;
        if (f->bars) {
            bar_line(f, row);
        }
    }
}

/* Erases the previous progress bars, prints the lines of newly finished jobs, and draws the current bars. */
static void draw(struct follow *f) {
    struct kl_buf out = {0};
    if (f->drawn > 0) {
        kl_buf_printf(&out, "\x1b[%dF\x1b[J", f->drawn);
    }
    kl_buf_slice(&out, kl_buf_view(&f->ended));
    f->drawn = 0;
    if (f->bars) {
        kl_buf_slice(&out, kl_buf_view(&f->live));
        f->drawn = (int)f->running + (f->waiting > 0);
        if (f->waiting > 0) {
            kl_buf_printf(
                &out, "%zu %sjob%s waiting\n", f->waiting, f->running > 0 ? "more " : "", f->waiting == 1 ? "" : "s");
        }
    }
    if (out.len > 0) {
        kl_cli__print(f->cli, &out);
    }
    kl_buf_deinit(&out);
}

/* Fetches the status of the unfinished jobs and updates the display. Returns KL_E_PERMISSION_DENIED if the server
 * rejects the query, because a user who may start jobs is not necessarily allowed to read system.jobs. */
static enum kl_rc poll_jobs(struct follow *f, struct kl_err *err) {
    struct kl_reply reply = {0};
    struct kl_buf sql = {0};
    size_t i;
    json_t *row;
    kl_buf_printf(&sql,
        "SELECT job_id, parameters, status, message, exception_trace, started_at, finished_at "
        "FROM system.jobs WHERE job_id IN (%.*s) ORDER BY created_at, job_id",
        KL_FMT(kl_buf_view(&f->ids)));
    enum kl_rc rc = kl_cli__query(f->cli, kl_buf_view(&sql), &reply, err);
    if (rc == KL_OK && reply.failed) {
        rc = kl_fail(err, KL_E_PERMISSION_DENIED, "%s", reply.message);
    }
    if (rc == KL_OK) {
        kl_buf_clear(&f->ids);
        kl_buf_clear(&f->ended);
        kl_buf_clear(&f->live);
        f->left = f->waiting = f->running = 0;
        json_array_foreach(json_object_get(json_array_get(reply.results, 0), "rows"), i, row) { handle_job(f, row); }
        draw(f);
    }
    kl_reply_deinit(&reply);
    kl_buf_deinit(&sql);
    return rc;
}

static void print_remaining(struct follow *f) {
    struct kl_buf out = {0};
    if (f->lines) {
        kl_buf_printf(&out, "%s%zu job%s still running in the background; see \\jobs\n", f->bars ? "\r" : "", f->left,
            /* If progress bars are shown, the message starts with \r to overwrite the ^C that the terminal echoed. */
            f->left == 1 ? " is" : "s are");
        kl_cli__print(f->cli, &out);
    }
    kl_buf_deinit(&out);
}

/* Polls until all jobs have finished. Returns KL_E_CANCELLED if Ctrl+C was pressed. */
static enum kl_rc follow(struct follow *f, struct kl_err *err) {
    enum kl_rc rc = KL_OK;
    bool more = true;
    while (rc == KL_OK && more && !f->cli->out_failed) {
        rc = poll_jobs(f, err);
        more = f->left > 0 && kl_cli__sleep(f->bars ? POLL_MS : QUIET_POLL_MS);
    }
    return kl_cli__interrupted() ? KL_E_CANCELLED : rc;
}

/* Prints the final state of the jobs as a result. Used for JSON and CSV output, after the statement's own result. */
static bool show_ended(struct kl_cli *cli, const char *ids) {
    struct kl_reply reply = {0};
    char *sql = kl_xprintf(SELECT_FULL "COALESCE(message, exception_trace) AS message FROM system.jobs "
                                       "WHERE job_id IN (%s) ORDER BY created_at, job_id",
        ids);
    bool ok = kl_cli__fetch(cli, sql, &reply) && kl_cli__show(cli, &reply, reply.took_ms);
    kl_reply_deinit(&reply);
    free(sql);
    return ok;
}

/* Waits for the jobs that a statement started, and prints their outcome. If the user may not read system.jobs, prints
 * only the statement's result. Returns false if a job failed or the wait was interrupted. */
static bool follow_started(struct follow *f, const struct kl_reply *started) {
    struct kl_err err = {0};
    char *all = kl_xprintf("%.*s", KL_FMT(kl_buf_view(&f->ids)));
    bool ok = f->lines || kl_cli__show(f->cli, started, started->took_ms);
    enum kl_rc rc = ok ? follow(f, &err) : KL_E_IO;
    if (rc == KL_E_CANCELLED) {
        print_remaining(f);
    } else if (rc == KL_E_PERMISSION_DENIED) {
        ok = !f->lines || kl_cli__show(f->cli, started, started->took_ms);
    } else if (ok && rc != KL_OK) {
        kl_cli__report_error(f->cli, &err);
    } else if (ok && !f->lines) {
        ok = show_ended(f->cli, all);
    }
    free(all);
    return ok && f->all_succeeded && (rc == KL_OK || rc == KL_E_PERMISSION_DENIED);
}

static bool can_redraw(struct kl_cli *cli) {
    const char *term = getenv("TERM");
    return kl_cli__terminal_width(cli) > 0 && !(term != NULL && strcmp(term, "dumb") == 0);
}

bool kl_cli__show_and_follow(struct kl_cli *cli, const struct kl_reply *reply) {
    struct follow f = {.cli = cli, .lines = cli->format == KL_CLI_TABLE, .all_succeeded = true};
    add_started_jobs(&f, json_array_get(reply->results, 0));
    f.bars = f.lines && can_redraw(cli);
    bool ok = f.left > 0 ? follow_started(&f, reply) : kl_cli__show(cli, reply, reply->took_ms);
    kl_buf_deinit(&f.ids);
    kl_buf_deinit(&f.ended);
    kl_buf_deinit(&f.live);
    return ok;
}

/* Returns the statement for \flush, which the caller frees. STORAGE FLUSH TABLE requires a qualified name. */
static char *flush_statement(const struct kl_cli *cli, struct kl_slice table) {
    if (table.len == 0) {
        return kl_xprintf("STORAGE FLUSH ALL");
    }
    if (memchr(table.ptr, '.', table.len) != NULL) {
        return kl_xprintf("STORAGE FLUSH TABLE %.*s", KL_FMT(table));
    }
    const char *space = cli->namespace_id ? cli->namespace_id : "default";
    return kl_xprintf("STORAGE FLUSH TABLE \"%s\".%.*s", space, KL_FMT(table));
}

bool kl_cli__flush(struct kl_cli *cli, struct kl_slice rest) {
    struct kl_reply reply = {0};
    kl_autofree char *sql = flush_statement(cli, rest);
    bool ok = kl_cli__fetch(cli, sql, &reply) && kl_cli__show_and_follow(cli, &reply);
    kl_reply_deinit(&reply);
    return ok;
}
