/* Runs one query from preparation to its last row. Results are streamed one chunk at a time, so a sink that stops the
 * query also stops the scans. Everything that DuckDB holds for the execution, including the open sources, is released
 * before kl_duckdb_run returns. */
#include "duckdb/internal.h"
#include "os/os.h"

#include <stdlib.h>

#define ROW_ARENA_BYTES ((size_t)64 << 20)
#define CHECK_ROWS 64
#define CHECK_BYTES ((size_t)64 << 10) /* the deadline is checked after every row that is larger than this */

struct run {
    struct kl_duckdb *duck;
    duckdb_result result;
    struct kl_duckdb_reader *readers;
    struct kl_duckdb_column *columns;
    struct kl_sink_col *cols;
    struct kl_val *row;
    size_t n_cols;
    uint64_t n_rows;
    struct kl_arena arena;
};

static void run_alloc(struct run *r) {
    r->n_cols = kl_dk.column_count(&r->result);
    r->readers = kl_xcalloc(r->n_cols + 1, sizeof(*r->readers));
    r->columns = kl_xcalloc(r->n_cols + 1, sizeof(*r->columns));
    r->cols = kl_xcalloc(r->n_cols + 1, sizeof(*r->cols));
    r->row = kl_xcalloc(r->n_cols + 1, sizeof(*r->row));
    for (size_t i = 0; i < r->n_cols; i++) {
        kl_duckdb__reader_init(&r->readers[i], kl_dk.column_logical_type(&r->result, i));
        r->cols[i] =
            (struct kl_sink_col){.name = kl_slice_str(kl_dk.column_name(&r->result, i)), .type = r->readers[i].type};
    }
}

static void run_deinit(struct run *r) {
    for (size_t i = 0; i < r->n_cols; i++) {
        kl_duckdb__reader_deinit(&r->readers[i]);
    }
    free(r->readers);
    free(r->columns);
    free(r->cols);
    free(r->row);
    kl_arena_deinit(&r->arena);
    kl_dk.destroy_result(&r->result);
}

/* Passes the columns to the sink, unless one of them cannot be converted. */
static enum kl_rc begin_result(struct run *r, struct kl_sink *sink, struct kl_err *err) {
    for (size_t i = 0; i < r->n_cols; i++) {
        const char *type = kl_duckdb__unreadable_type(r->readers[i].logical);
        if (type != NULL) {
            return kl_fail(err, KL_E_UNSUPPORTED, "column \"%.*s\" has the unsupported type %s",
                KL_FMT(kl_utf8_cut(r->cols[i].name, 100)), type);
        }
    }
    return sink->begin(sink, r->cols, r->n_cols, err);
}

/* Converts the rows of a chunk and passes them to the sink, checking the deadline periodically. */
static enum kl_rc push_chunk(struct run *r, duckdb_data_chunk chunk, struct kl_sink *sink, struct kl_err *err) {
    size_t n = kl_dk.data_chunk_get_size(chunk);
    for (size_t c = 0; c < r->n_cols; c++) {
        kl_duckdb__column_init(&r->columns[c], &r->readers[c], kl_dk.data_chunk_get_vector(chunk, c));
    }
    for (size_t i = 0; i < n; i++) {
        kl_arena_reset(&r->arena);
        for (size_t c = 0; c < r->n_cols; c++) {
            KL_TRY(kl_duckdb__read(&r->columns[c], i, &r->arena, &r->row[c], err));
        }
        KL_TRY(sink->row(sink, r->row, err));
        r->n_rows++;
        if (i % CHECK_ROWS == 0 || r->arena.used > CHECK_BYTES) {
            KL_TRY(kl_duckdb__check(r->duck, err));
        }
    }
    return KL_OK;
}

/* Reports why the query failed, using the most informative source: an error from a callback, then a timeout or
 * cancellation, and then DuckDB's message. */
static enum kl_rc report_failure(struct kl_duckdb *d, const char *text, struct kl_err *err) {
    d->broken |= kl_duckdb__error_is_fatal(text);
    if (d->failure.rc != KL_OK) {
        if (err) {
            *err = d->failure;
        }
        return d->failure.rc;
    }
    KL_TRY(kl_duckdb__check(d, err));
    return kl_duckdb__error(d, text, err);
}

/* Fetches all chunks of the result and passes their rows to the sink. */
static enum kl_rc fetch_all(struct run *r, struct kl_sink *sink, struct kl_err *err) {
    for (;;) {
        duckdb_data_chunk chunk = kl_dk.fetch_chunk(r->result);
        if (!chunk) {
            const char *text = kl_dk.result_error(&r->result);
            return text && *text ? report_failure(r->duck, text, err) : KL_OK;
        }
        enum kl_rc rc = kl_duckdb__check(r->duck, err);
        if (rc == KL_OK) {
            rc = push_chunk(r, chunk, sink, err);
        }
        kl_dk.destroy_data_chunk(&chunk);
        if (rc != KL_OK) {
            return rc;
        }
    }
}

/* Starts a prepared statement. DuckDB plans it again if the values do not have the types that it assumed. */
static enum kl_rc start_prepared(
    struct kl_duckdb *d, struct kl_duckdb_plan *plan, duckdb_result *ret, struct kl_err *err) {
    duckdb_pending_result pending = NULL;
    enum kl_rc rc = KL_OK;
    if (kl_dk.pending_prepared_streaming(plan->stmt, &pending) != DuckDBSuccess) {
        rc = report_failure(d, kl_dk.pending_error(pending), err);
    } else if (kl_dk.execute_pending(pending, ret) != DuckDBSuccess) {
        rc = report_failure(d, kl_dk.result_error(ret), err);
    }
    kl_dk.destroy_pending(&pending);
    return rc;
}

/* Starts the query. `plan` is NULL for a statement that is not cached. Such a statement is executed directly and its
 * result is materialized, because preparing a statement that names files would plan it twice. */
static enum kl_rc start(struct kl_duckdb *d, struct kl_duckdb_plan *plan, duckdb_result *ret, struct kl_err *err) {
    if (plan) {
        return start_prepared(d, plan, ret, err);
    }
    kl_autofree char *sql = kl_xprintf("%.*s", KL_FMT(d->query->sql));
    return kl_dk.query(d->con, sql, ret) == DuckDBSuccess ? KL_OK : report_failure(d, kl_dk.result_error(ret), err);
}

/* Executes the statement and streams its columns and rows to the sink. Calls the sink's `end` only on success. */
static enum kl_rc execute(struct kl_duckdb *d, struct kl_duckdb_plan *plan, struct kl_sink *sink, struct kl_err *err) {
    struct run r = {.duck = d};
    kl_arena_init(&r.arena, ROW_ARENA_BYTES);
    enum kl_rc rc = start(d, plan, &r.result, err);
    if (rc == KL_OK) {
        run_alloc(&r);
        rc = begin_result(&r, sink, err);
        if (rc == KL_OK) {
            rc = fetch_all(&r, sink, err);
        }
        if (rc != KL_OK) {
            /* Abort the unfinished result stream. Its operators would otherwise keep all their memory until the
             * connection's next statement. */
            kl_dk.interrupt(r.duck->con);
            duckdb_data_chunk chunk = kl_dk.fetch_chunk(r.result);
            if (chunk) {
                kl_dk.destroy_data_chunk(&chunk);
            }
        }
    }
    uint64_t n_rows = r.n_rows;
    run_deinit(&r);
    if (rc == KL_OK) {
        sink->end(sink, n_rows);
    }
    return rc;
}

/* Prepares and binds the query if it has a plan id, and executes it. */
static enum kl_rc run_query(
    struct kl_duckdb *d, const struct kl_duckdb_query *q, struct kl_sink *sink, struct kl_err *err) {
    KL_TRY(kl_duckdb__check(d, err));
    struct kl_duckdb_plan *plan = NULL;
    if (q->plan_id) {
        KL_TRY(kl_duckdb__prepare(d, q, &plan, err));
        KL_TRY(kl_duckdb__bind_params(plan, q, err));
    }
    return execute(d, plan, sink, err);
}

#define CACHED_ROW_GROUPS 1024 /* their metadata takes about 8 MB for a table of ten columns */

/* DuckDB never evicts the footer of a Parquet file from its cache, even if the file was deleted. This function has a
 * full instance recreated before it prepares another statement over files. */
static void limit_footer_cache(struct kl_duckdb *d, const struct kl_duckdb_query *q) {
    if (q->row_groups == 0 || kl_map_get(&d->plans, kl_slice(&q->plan_id, sizeof(q->plan_id))) != NULL) {
        return;
    }
    /* Several statements over one large table share their footers, and must not evict each other. */
    if (d->cached_row_groups > KL_MAX((size_t)CACHED_ROW_GROUPS, 4 * q->row_groups)) {
        d->broken = true;
        d->cached_row_groups = 0;
    }
    d->cached_row_groups += q->row_groups;
}

enum kl_rc kl_duckdb_run(
    struct kl_duckdb *d, const struct kl_duckdb_query *q, struct kl_sink *sink, struct kl_err *err) {
    KL_ASSERT_MAY_BLOCK();
    KL_ASSERT(!d->query);
    KL_ASSERT(q->plan_id || q->n_params == 0);
    if (q->n_scans > KL_DUCKDB_MAX_SCANS) {
        return kl_fail(err, KL_E_UNSUPPORTED, "a statement can read at most %d tables", KL_DUCKDB_MAX_SCANS);
    }
    kl_duckdb__enter_thread();
    limit_footer_cache(d, q);
    KL_TRY(kl_duckdb__reopen_if_broken(d, err));
    KL_TRY(kl_duckdb__ensure_scans(d, q->n_scans, err));

    kl_err_clear(&d->failure);
    d->query = q;
    kl_duckdb__watchdog_begin(d);
    enum kl_rc rc = run_query(d, q, sink, err);

    enum kl_rc watchdog_rc = kl_duckdb__watchdog_end(d);
    kl_duckdb__close_sources(d);
    d->query = NULL;
    if (q->plan_id) {
        kl_duckdb__limit_retained_memory(d);
    }
    if (rc != KL_OK && watchdog_rc == KL_E_MEMORY_LOW) {
        return kl_fail(err, KL_E_MEMORY_LOW, KL_DUCKDB__MEMORY_LOW);
    }
    if (rc != KL_OK && watchdog_rc != KL_OK && rc != watchdog_rc) {
        return kl_deadline_fail(watchdog_rc, err);
    }
    return rc;
}
