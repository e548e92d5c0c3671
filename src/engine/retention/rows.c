/* Schedules and deletes the due rows of one partition; see internal.h. Runs on the thread of the retention lane, except
 * for the scheduling.
 *
 * A query reads a batch of due rows from the index, and a DELETE removes them. That statement repeats the condition, so
 * a row that was updated in the meantime survives. If it fails, bisection finds the rows that cause the error. The
 * cascade of a single row that is too large for one transaction runs in batches first (cascade.h).
 *
 * The session names the partition, but has no caller: it has the rights of SECURITY DEFINER, and no quotas. */
#include "catalog/retain/retain.h"
#include "engine/cascade.h"
#include "engine/request_runner.h"
#include "engine/retention/internal.h"
#include "modules/retention/pauses.h"
#include "modules/state.h"
#include "txn/dml/row_failure.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define BATCH_ROWS 200
#define SKIPPED_MAX 50000 /* a pass gives up on a value that more blocked rows share */
#define SLICE_MS 2000     /* time after which a partition yields to the others */
#define LOCK_WAIT_MS 100
#define BATCH_TIMEOUT_MS (30 * 1000)
#define ROW_TIMEOUT_MS (120 * 1000) /* a single row can cascade to millions */
#define FIRST_REPEAT_MS (60 * 1000) /* suffices for locks, and for rows that referenced each other */
#define REPEAT_MS (1800 * 1000)
#define REPEAT_FACTOR 20 /* a pass rests this many times as long as its failures took */
#define ROW_BYTES ((size_t)64 << 20)

/* ---- scheduling ---- */

/* Returns the time at which to delete a row, or 0. It is rounded up, so that rows share a key and a batch. */
static int64_t due_time_s(const struct kl_table *t, int64_t value) {
    const int64_t end_s = kl_retain_end_s(t, value);
    const int64_t step_s = KL_MIN(KL_MAX(t->options.retain.seconds / 600, 1u), 30u) * 60;
    return end_s < INT64_MAX ? kl__due_round(end_s * 1000, step_s) : 0;
}

/* Schedules the deletion of a written row, or a check of the partition that has a new segment. */
static void schedule_rows(const struct kl__due_record *record, struct kl__due_key *key) {
    const struct kl_table *t = kl_cat_table_by_id(record->cat, record->id);
    if (t == NULL || t->options.retain.seconds == 0) {
        return;
    }
    if (record->cf == KL_CF_SEG) {
        key->at_s = 1; /* the task finds the oldest row in the index */
        return;
    }

    kl_auto_arena arena;
    kl_arena_init(&arena, ROW_BYTES);
    struct kl_row_view row;
    struct kl_val value;
    if (kl_table_open_row(t, record->value, kl_key_row_seq(record->key), &row) == KL_OK && !row.head.tombstone &&
        kl_table_get(t, &row, (unsigned)kl_table_retain_col(t), &arena, &value) == KL_OK && !value.null) {
        key->at_s = due_time_s(t, value.i);
    }
}

static bool is_held(struct kl_engine *e, const struct kl_table *t) {
    return !kl__retention_has_started(e, t) || kl__retention_is_paused(e, t);
}

bool kl__retention_must_wait(struct kl_engine *e, uint32_t table) {
    kl_auto_table *t = kl_catalog_table(e->options.catalog, table);
    return t != NULL && t->options.retain.seconds > 0 && is_held(e, t);
}

/* ---- statements ---- */

struct found_row {
    int64_t value, seq;
};

/* One run for a partition. */
struct deletion {
    struct kl__due_work *work;
    struct kl__old_rows *state;
    struct kl__retention_pass *pass;
    const struct kl_table *table;
    const struct kl_column *column;
    int64_t cutoff, until_ms;
    struct kl_exec exec;
    struct kl__cascade cascade;
    int64_t cascade_until_ms;
    struct kl_sink sink;
    /* the result of the last query */
    const struct kl_map *excluded; /* rows that it omits, or NULL */
    struct found_row rows[BATCH_ROWS];
    size_t n_rows, n_read; /* n_read includes the rows that were omitted or did not fit */
    uint64_t n_deleted;    /* the row count of the last DELETE */
};

static enum kl_rc begin_rows(struct kl_sink *sink, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct deletion *x = KL_CONTAINER_OF(sink, struct deletion, sink);
    x->n_rows = x->n_read = 0;
    return KL_OK;
}

static enum kl_rc add_row(struct kl_sink *sink, const struct kl_val *row, struct kl_err *err) {
    struct deletion *x = KL_CONTAINER_OF(sink, struct deletion, sink);
    const bool is_excluded = x->excluded != NULL && kl_map_get(x->excluded, kl_slice(&row[1].i, sizeof(int64_t)));
    x->n_read++;
    if (!is_excluded && x->n_rows < BATCH_ROWS) {
        x->rows[x->n_rows++] = (struct found_row){row[0].i, row[1].i};
    }
    return KL_OK;
}

static bool has_changed(const struct deletion *x) {
    kl_auto_table *now = kl_catalog_table(x->work->engine->options.catalog, x->table->id);
    return now == NULL || now->version != x->table->version;
}

/* Rolls a DELETE back if the table was altered before it was bound: the option may be off, or another table may have
 * the name. A later change fails the commit like that of any statement. */
static enum kl_rc check_deletion(struct kl_exec *exec, uint64_t n_rows, struct kl_err *err) {
    struct deletion *x = KL_CONTAINER_OF(exec, struct deletion, exec);
    x->n_deleted = n_rows;
    return has_changed(x) ? kl_fail(err, KL_E_EXEC, "table %s was altered", x->table->qualified.ptr) : KL_OK;
}

static struct kl_session session_of(const struct deletion *x) {
    const bool is_shared = kl_table_is_shared(x->table);
    const enum kl_role role = is_shared ? KL_ROLE_ANONYMOUS : KL_ROLE_USER; /* an anonymous session has no partition */
    return (struct kl_session){.user = is_shared ? KL_S("root") : x->work->scope.user,
        .role = kl_table_is_for_admins(x->table) ? KL_ROLE_DBA : role,
        .in_definer = true,
        .cause = KL_CAUSE_RETENTION,
        .ns = KL_S("default"),
        .request_id = KL_S("retention"),
        .reason = KL_S("retention")};
}

/* Runs x->exec in the partition. Returns KL_E_STALE_PLAN if the table has changed since the run began. */
static enum kl_rc run_request(struct deletion *x, const struct kl_exec_part *part, struct kl_err *err) {
    x->exec.session = session_of(x);
    x->exec.parts = part;
    x->exec.n_parts = 1;
    x->exec.sets_timeout = true;
    x->exec.lock_timeout_ms = LOCK_WAIT_MS;
    const enum kl_rc rc = kl__request_run_blocking(x->work->engine, &x->exec, err);
    x->exec.parts = NULL;
    return has_changed(x) ? KL_E_STALE_PLAN : rc;
}

static void print_column(const struct deletion *x, const char *before, const char *after, struct kl_buf *sql) {
    kl_buf_puts(sql, before);
    kl_name_to_sql(kl_slice_str(x->column->name), sql);
    kl_buf_puts(sql, after);
}

/* Appends the FROM clause, and a condition for the values from $1 to before $2, in parentheses. */
static void print_range(const struct deletion *x, struct kl_buf *sql) {
    kl_buf_puts(sql, " FROM ");
    kl_name_to_sql(kl_slice_str(x->table->ns), sql);
    kl_buf_putc(sql, '.');
    kl_name_to_sql(kl_slice_str(x->table->name), sql);
    print_column(x, " WHERE (", " >= $1", sql);
    print_column(x, " AND ", " < $2)", sql);
}

/* Reads up to `limit` rows whose values are in [from, to), lowest first. */
static enum kl_rc find_rows(struct deletion *x, int64_t from, int64_t to, size_t limit, struct kl_err *err) {
    kl_auto_buf sql = {0};
    print_column(x, "SELECT ", ", _seq", &sql);
    print_range(x, &sql);
    kl_buf_puts(&sql, " ORDER BY 1 LIMIT $3");
    KL_ASSERT(!sql.failed);

    const uint8_t type = x->column->type.id;
    const struct kl_val params[] = {kl_val_int(type, from), kl_val_int(type, to), kl_val_i64((int64_t)limit)};
    x->exec = (struct kl_exec){.sink = &x->sink, .timeout_ms = ROW_TIMEOUT_MS};
    return run_request(x, &(struct kl_exec_part){kl_buf_view(&sql), params, KL_LEN(params)}, err);
}

/* Deletes n found rows in one transaction. If no others have their values, it identifies them by these alone, so that
 * it also deletes a row whose other columns change all the time. */
static enum kl_rc run_delete(
    struct deletion *x, const struct found_row *rows, size_t n, bool is_whole_range, struct kl_err *err) {
    kl_auto_buf sql = {0};
    kl_buf_puts(&sql, "DELETE");
    print_range(x, &sql);
    if (!is_whole_range) {
        /* IS TRUE excludes the index, through which each batch would read all rows that share its only value. */
        int64_t lowest = INT64_MAX, highest = 0;
        kl_buf_puts(&sql, rows[0].value == rows[n - 1].value ? " IS TRUE AND _seq IN (" : " AND _seq IN (");
        for (size_t i = 0; i < n; i++) {
            kl_buf_printf(&sql, "%s%" PRId64, i > 0 ? ", " : "", rows[i].seq);
            lowest = KL_MIN(lowest, rows[i].seq);
            highest = KL_MAX(highest, rows[i].seq);
        }
        kl_buf_putc(&sql, ')');
        if (rows[0].value == rows[n - 1].value) {
            kl_buf_printf(&sql, " AND _seq >= %" PRId64 " AND _seq <= %" PRId64, lowest, highest);
        }
    }
    KL_ASSERT(!sql.failed); /* a truncated condition would select other rows */

    /* A value that is adjacent to -infinity is not valid, and so cannot be a bound. */
    const uint8_t type = x->column->type.id;
    const bool is_infinite = rows[n - 1].value == -kl_point_infinity(type);
    const struct kl_val params[] = {
        kl_val_int(type, rows[0].value), kl_val_int(type, is_infinite ? x->cutoff : rows[n - 1].value + 1)};
    x->exec = (struct kl_exec){.transaction = true,
        .check_row_count = check_deletion,
        .timeout_ms = n > 1 ? BATCH_TIMEOUT_MS : ROW_TIMEOUT_MS};
    x->n_deleted = 0;
    return run_request(x, &(struct kl_exec_part){kl_buf_view(&sql), params, KL_LEN(params)}, err);
}

/* Implements kl__cascade.query. */
static enum kl_rc run_query(struct kl__cascade *c, struct kl_exec *exec, struct kl_err *err) {
    exec->session = session_of(KL_CONTAINER_OF(c, struct deletion, cascade));
    return kl__request_run_blocking(c->engine, exec, err);
}

/* Implements kl__cascade.write. Returns KL_E_END if the deletions must pause, after which the next run continues. */
static enum kl_rc write_children(
    struct kl__cascade *c, const struct kl_reference *r, struct kl_slice sql, struct kl_err *err) {
    struct deletion *x = KL_CONTAINER_OF(c, struct deletion, cascade);
    if (*x->work->stop || is_held(c->engine, x->table) || kl_clock_mono_ms() >= x->cascade_until_ms) {
        return KL_E_END;
    }
    x->exec = (struct kl_exec){.transaction = true, .check_row_count = check_deletion, .timeout_ms = ROW_TIMEOUT_MS};
    return run_request(x, &(struct kl_exec_part){.sql = sql}, err);
}

/* Deletes a found row whose cascade is too large for one transaction. */
static enum kl_rc delete_in_batches(struct deletion *x, const struct found_row *row, struct kl_err *err) {
    const struct kl_val seq = kl_val_i64(row->seq);
    x->cascade = (struct kl__cascade){.engine = x->work->engine, .query = run_query, .write = write_children};
    x->cascade_until_ms = kl_clock_mono_ms() + ROW_TIMEOUT_MS;
    KL_TRY(kl__cascade_in_batches(&x->cascade, x->table, &(struct kl_exec_part){KL_S("_seq = $1"), &seq, 1}, err));
    return run_delete(x, row, 1, false, err);
}

/* ---- passes ---- */

static void restart_pass(struct kl__retention_pass *pass, const struct kl_column *column) {
    pass->from = -kl_point_infinity(column->type.id);
    kl_map_clear(&pass->skipped);
    pass->n_failed = 0;
    pass->failed_ms = pass->repeat_ms = 0;
}

static void free_pass(struct kl__retention_pass *pass) {
    if (pass != NULL) {
        kl_map_deinit(&pass->skipped);
        free(pass);
    }
}

void kl__retention_forget_passes(struct kl__old_rows *state, int64_t before_ms) {
    const struct kl_map_entry *entry;
    pthread_mutex_lock(&state->lock);
    for (size_t it = 0; (entry = kl_map_next(&state->passes, &it)) != NULL;) {
        if (((const struct kl__retention_pass *)entry->value)->visited_ms < before_ms) {
            free_pass(kl_map_del(&state->passes, kl_slice(entry->key, entry->key_len)));
        }
    }
    pthread_mutex_unlock(&state->lock);
}

/* Makes `pass` the one of the partition, or removes that if it is NULL. */
static void replace_pass(struct deletion *x, struct kl_slice key, struct kl__retention_pass *pass) {
    pthread_mutex_lock(&x->state->lock);
    free_pass(pass != NULL ? kl_map_put(&x->state->passes, key, pass) : kl_map_del(&x->state->passes, key));
    pthread_mutex_unlock(&x->state->lock);
    x->pass = pass;
}

/* Sets x->pass to the partition's pass, which it creates or starts over if necessary. */
static void open_pass(struct deletion *x, struct kl_slice key) {
    const uint32_t version = x->table->options.retain.version;
    x->pass = kl_map_get(&x->state->passes, key);
    if (x->pass == NULL || x->pass->version != version) {
        struct kl__retention_pass *pass = kl_xmalloc(sizeof(*pass));
        *pass = (struct kl__retention_pass){.table = x->table->id, .version = version};
        restart_pass(pass, x->column);
        replace_pass(x, key, pass);
    } else if (x->pass->repeat_ms != 0 && x->pass->repeat_ms <= kl_clock_mono_ms()) {
        restart_pass(x->pass, x->column);
        x->pass->is_repeated = true;
    }
    x->pass->visited_ms = kl_clock_mono_ms();
}

static void report(struct deletion *x, const char *reason) {
    struct kl__retention_pass *pass = x->pass;
    pthread_mutex_lock(&x->state->lock);
    pass->since_us = pass->reason[0] != '\0' ? pass->since_us : kl_clock_wall_us();
    pass->n_blocked = pass->n_failed;
    snprintf(pass->reason, sizeof(pass->reason), "%s", reason);
    pthread_mutex_unlock(&x->state->lock);
}

/* Returns true if an error is not caused by the rows, so that smaller batches would fail too. */
static bool is_general(enum kl_rc rc) {
    return kl_rc_http_status(rc) >= 500 || rc == KL_E_WRONG_GROUP || rc == KL_E_CANCELLED ||
           (kl_rc_retryable(rc) && rc != KL_E_TIMEOUT && rc != KL_E_CONFLICT);
}

/* Advances the pass beyond n rows. If some of them may still exist, it skips those until it starts over. */
static void advance_pass(struct deletion *x, const struct found_row *rows, size_t n, bool has_survivors) {
    struct kl__retention_pass *pass = x->pass;
    if (pass->from != rows[n - 1].value) {
        pass->from = rows[n - 1].value;
        kl_map_clear(&pass->skipped);
    }
    for (size_t i = 0; has_survivors && i < n; i++) {
        if (rows[i].value == pass->from) {
            kl_map_put(&pass->skipped, kl_slice(&rows[i].seq, sizeof(rows[i].seq)), pass);
        }
    }
}

/* Deletes those of n found rows that nothing blocks. Returns KL_E_END if the time is up before the last one. */
static enum kl_rc delete_rows(
    struct deletion *x, const struct found_row *rows, size_t n, bool is_whole_range, struct kl_err *err) {
    struct kl__retention_pass *pass = x->pass;
    const int64_t begun_ms = kl_clock_mono_ms();
    enum kl_rc rc = run_delete(x, rows, n, is_whole_range, err);
    if (rc == KL_E_TOO_LARGE && n == 1) {
        rc = delete_in_batches(x, rows, err);
    }
    if (rc == KL_E_END || (rc != KL_OK && is_general(rc))) {
        return rc;
    }
    const size_t n_left = rc == KL_OK ? n - KL_MIN(x->n_deleted, (uint64_t)n) : n;
    pass->failed_ms += n_left > 0 ? kl_clock_mono_ms() - begun_ms : 0;
    if (rc != KL_OK && n > 1) {
        KL_TRY(delete_rows(x, rows, n / 2, false, err));
        return kl_clock_mono_ms() < x->until_ms ? delete_rows(x, rows + n / 2, n - n / 2, false, err) : KL_E_END;
    }

    advance_pass(x, rows, n, n_left > 0);
    pass->n_failed += n_left;

    /* A lock or a concurrent write is reported only if it affects a second pass. */
    const bool is_transient = rc == KL_OK || rc == KL_E_CONFLICT || err->state == KL_STATE_LOCK_NOT_AVAILABLE;
    if (n_left > 0 && (pass->is_repeated || !is_transient)) {
        char reason[KL__RETENTION_REASON_BYTES] = "a trigger has skipped the deletion, or the row keeps changing";
        if (rc != KL_OK) {
            kl__describe_row_failure(rc, err, reason, sizeof(reason));
        }
        report(x, reason);
    }
    return KL_OK;
}

/* Deletes the next batch, and sets *ret_is_last. Returns KL_E_END if the time is up. */
static enum kl_rc delete_batch(struct deletion *x, bool *ret_is_last, struct kl_err *err) {
    struct kl__retention_pass *pass = x->pass;
    if (pass->skipped.count >= SKIPPED_MAX) {
        kl_map_clear(&pass->skipped);
        pass->from++;
    }
    const size_t limit = pass->skipped.count + BATCH_ROWS;
    x->excluded = &pass->skipped;
    KL_TRY(find_rows(x, pass->from, x->cutoff, limit, err));
    x->excluded = NULL;
    KL_TRY(kl_fault_check("retention.batch", err));

    *ret_is_last = x->n_rows < BATCH_ROWS;
    return x->n_rows > 0 ? delete_rows(x, x->rows, x->n_rows, *ret_is_last && x->n_read == x->n_rows, err) : KL_OK;
}

/* Schedules the partition's next run after the pass has reached the cutoff. Frees the pass if no due row remains. */
static enum kl_rc schedule_next(struct deletion *x, struct kl_slice key, struct kl_err *err) {
    struct kl__retention_pass *pass = x->pass;
    const int64_t infinity = kl_point_infinity(x->column->type.id);
    KL_TRY(find_rows(x, -infinity, infinity, 1, err));
    if (x->n_rows == 0 || x->rows[0].value >= x->cutoff) {
        replace_pass(x, key, NULL);
    } else {
        const bool is_blocked = pass->is_repeated && pass->n_failed > 0;
        if (pass->repeat_ms == 0) {
            pass->repeat_ms =
                kl_clock_mono_ms() + KL_MAX(is_blocked ? REPEAT_MS : FIRST_REPEAT_MS, REPEAT_FACTOR * pass->failed_ms);
        }
        if (pass->n_failed == 0) { /* old rows were inserted during the pass */
            report(x, "");
        }
        kl__due_again(x->work, x->work->now_s + KL_MIN(pass->repeat_ms - kl_clock_mono_ms(), REPEAT_MS) / 1000 + 1);
        KL_TRY(find_rows(x, x->cutoff, infinity, 1, err));
    }
    if (x->n_rows > 0) {
        kl__due_again(x->work, due_time_s(x->table, x->rows[0].value));
    }
    return KL_OK;
}

/* Deletes batches until no row is due. Returns KL_E_END if the time is up before that. */
static enum kl_rc delete_batches(struct deletion *x, struct kl_slice key, struct kl_err *err) {
    for (bool is_last = false; !is_last;) {
        if (*x->work->stop || kl_clock_mono_ms() >= x->until_ms) {
            return KL_E_END;
        }
        x->cutoff = kl_retain_cutoff(x->table, kl_clock_wall_us());
        if (is_held(x->work->engine, x->table)) {
            x->work->next_s = KL__DUE_WAITING;
            if (x->pass != NULL) {
                replace_pass(x, key, NULL);
            }
            return KL_OK;
        }
        if (x->pass == NULL) {
            open_pass(x, key);
        }
        KL_TRY(delete_batch(x, &is_last, err));
    }
    return schedule_next(x, key, err);
}

/* Runs the task for one partition. */
static enum kl_rc delete_old_rows(struct kl__due_work *work, struct kl_err *err) {
    const struct kl_table *t = work->table;
    if (t->options.retain.seconds == 0) {
        return KL_OK;
    }
    const uint64_t key[] = {kl_slice_hash(work->scope.user), t->id};
    struct deletion x = {.work = work,
        .state = work->engine->modules->old_rows,
        .table = t,
        .column = &t->cols[kl_table_retain_col(t)],
        .until_ms = kl_clock_mono_ms() + SLICE_MS,
        .sink = kl__discarding_sink()};
    x.sink.begin = begin_rows;
    x.sink.row = add_row;

    const enum kl_rc rc = delete_batches(&x, kl_slice(key, sizeof(key)), err);
    if (rc == KL_E_END || rc == KL_E_STALE_PLAN) {
        work->next_s = work->now_s + 1;
        return KL_OK;
    }
    if (rc != KL_OK && rc != KL_E_WRONG_GROUP && x.pass != NULL) {
        kl_autofree char *reason = kl_xprintf("a statement failed with SQLSTATE %s", kl_err_sqlstate(err, rc));
        report(&x, reason);
        kl_fail(err, rc, "table %s: %s", t->qualified.ptr, reason); /* the original message may quote a row */
    }
    return rc;
}

const struct kl__due_task kl__old_rows_task = {.action = "delete old rows",
    .cf = KL_CF_ROW,
    .more_cfs = 1u << KL_CF_SEG,
    .schedule = schedule_rows,
    .needs_table = true,
    .run = delete_old_rows};
