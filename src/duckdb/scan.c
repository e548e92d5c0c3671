/* Implements kl_scan_0(), kl_scan_1() and so on. These table functions have no arguments, so that one prepared plan
 * serves every caller.
 *
 * The bind callback runs when a statement is prepared, and declares the columns of scan n; they become part of the
 * plan. The init callback runs at each execution, and at each iteration of a recursive query. It opens the query's
 * source for exactly the columns that are read. DuckDB may keep a scan's state after a query has stopped early, so open
 * sources are tracked in a list, and kl_duckdb_run closes those that remain. */
#include "duckdb/internal.h"

#include <stdio.h>
#include <stdlib.h>

#define CHUNK_BYTES ((size_t)8 << 20) /* a chunk ends early once its long strings and embeddings reach this size */

struct kl_duckdb_scan_state {
    struct kl_duckdb *duck;
    struct kl_duckdb_scan_state *next_open, **at_open; /* links in the instance's list of open scans */
    struct kl_source *source;                          /* NULL once the source is closed */
    size_t n_cols;
    struct kl_val *row;
    struct kl_duckdb_writer *writers;
    struct kl_type types[];
};

static void close_source(struct kl_duckdb_scan_state *s) {
    if (!s->source) {
        return;
    }
    *s->at_open = s->next_open;
    if (s->next_open) {
        s->next_open->at_open = s->at_open;
    }
    s->source->close(s->source);
    s->source = NULL;
}

void kl_duckdb__close_sources(struct kl_duckdb *d) {
    while (d->open_scans) {
        close_source(d->open_scans);
    }
}

static void scan_state_free(void *p) {
    struct kl_duckdb_scan_state *s = p;
    close_source(s);
    free(s->row);
    free(s->writers);
    free(s);
}

/* Implements DuckDB's bind callback, which declares the columns of the scan. */
static void scan_bind(duckdb_bind_info info) {
    struct kl_duckdb_slot *slot = kl_dk.bind_get_extra_info(info);
    const struct kl_duckdb_query *q = slot->duck->query;
    if (!q || slot->index >= q->n_scans) {
        kl_dk.bind_set_error(info, "the analytical engine requested a table that the statement does not read");
        return;
    }
    const struct kl_duckdb_scan *scan = &q->scans[slot->index];
    for (size_t i = 0; i < scan->n_cols; i++) {
        const struct kl_sink_col *col = &scan->cols[i];
        duckdb_logical_type type = kl_duckdb__logical(col->type);
        if (!type) {
            kl_dk.bind_set_error(info, "a column has a type that cannot be scanned");
            return;
        }
        kl_autofree char *name = kl_xprintf("%.*s", KL_FMT(col->name));
        kl_dk.bind_add_result_column(info, name, type);
        kl_dk.destroy_logical_type(&type);
    }
}

static void init_failed(struct kl_duckdb *d, duckdb_init_info info, struct kl_err *err) {
    kl_duckdb__fail(d, err);
    kl_dk.init_set_error(info, err->msg);
}

/* Implements DuckDB's init callback, which creates the scan state and opens the source for the projected columns. */
static void scan_init(duckdb_init_info info) {
    struct kl_duckdb_slot *slot = kl_dk.init_get_extra_info(info);
    struct kl_duckdb *d = slot->duck;
    const struct kl_duckdb_query *q = d->query;
    struct kl_err err = {0};
    if (!q || slot->index >= q->n_scans) {
        kl_fail(
            &err, KL_E_INTERNAL, "the analytical engine opened a table scan that does not belong to the running query");
        init_failed(d, info, &err);
        return;
    }
    const struct kl_duckdb_scan *scan = &q->scans[slot->index];
    size_t n = kl_dk.init_get_column_count(info);
    unsigned needed[KL_DUCKDB_MAX_COLS];
    if (n > KL_DUCKDB_MAX_COLS) {
        kl_fail(&err, KL_E_UNSUPPORTED, "a table has more than %d columns", KL_DUCKDB_MAX_COLS);
        init_failed(d, info, &err);
        return;
    }
    struct kl_duckdb_scan_state *s = kl_xcalloc(1, sizeof(*s) + n * sizeof(s->types[0]));
    s->duck = d;
    s->n_cols = n;
    s->row = kl_xcalloc(n + 1, sizeof(*s->row));
    s->writers = kl_xcalloc(n + 1, sizeof(*s->writers));
    /* From here on, DuckDB frees the scan state, even if this function fails. */
    kl_dk.init_set_init_data(info, s, scan_state_free);
    kl_dk.init_set_max_threads(info, 1);
    for (size_t i = 0; i < n; i++) {
        uint64_t col = kl_dk.init_get_column_index(info, i);
        if (col >= scan->n_cols) {
            kl_fail_state(&err, KL_E_EXEC, KL_STATE_UNDEFINED_COLUMN,
                /* A column index out of range refers to DuckDB's own rowid pseudocolumn. */
                "column \"rowid\" does not exist");
            init_failed(d, info, &err);
            return;
        }
        needed[i] = (unsigned)col;
        s->types[i] = scan->cols[col].type;
    }
    if (q->open(q->ctx, slot->index, needed, n, &s->source, &err) != KL_OK) {
        s->source = NULL;
        init_failed(d, info, &err);
        return;
    }
    s->at_open = &d->open_scans;
    s->next_open = d->open_scans;
    if (s->next_open) {
        s->next_open->at_open = &s->next_open;
    }
    d->open_scans = s;
}

/* Fills the chunk row by row, until it has `max` rows, reaches CHUNK_BYTES or the source ends. Sets *ret_n to the
 * number of rows. */
static enum kl_rc fill_chunk(struct kl_duckdb_scan_state *s, size_t max, size_t *ret_n, struct kl_err *err) {
    size_t row = 0, bytes = 0;
    for (; row < max && bytes < CHUNK_BYTES; row++) {
        enum kl_rc rc = s->source->next(s->source, s->row, err);
        if (rc == KL_E_END) {
            close_source(s);
            break;
        }
        KL_TRY(rc);
        bytes = 0;
        for (size_t c = 0; c < s->n_cols; c++) {
            if (kl_duckdb__write(&s->writers[c], row, &s->row[c]) != KL_OK) {
                return kl_fail(err, KL_E_CORRUPT, "a value does not match the type of its column");
            }
            bytes += s->writers[c].bytes;
        }
    }
    *ret_n = row;
    return KL_OK;
}

/* Copies the source's next nonempty batch into the chunk. Returns KL_E_DECLINED if the source cannot provide a batch
 * now, so that rows must be read one by one. */
static enum kl_rc copy_batch(struct kl_duckdb_scan_state *s, size_t *ret_n, struct kl_err *err) {
    struct kl_row_batch *b;
    do {
        KL_TRY(kl_duckdb__check(s->duck, err));
        enum kl_rc rc = s->source->batch ? s->source->batch(s->source, &b, err) : KL_E_DECLINED;
        if (rc == KL_E_END) {
            close_source(s);
            return KL_OK;
        }
        KL_TRY(rc);
    } while (b->n == 0);
    for (size_t c = 0; c < s->n_cols; c++) {
        const struct kl_column_vector *v;
        KL_TRY(b->vector(b, c, &v, err));
        if (kl_duckdb__write_vector(&s->writers[c], v, b) != KL_OK) {
            return kl_fail(err, KL_E_CORRUPT, "a value does not match the type of its column");
        }
    }
    *ret_n = b->n;
    return KL_OK;
}

/* Implements DuckDB's scan callback, which produces the next chunk. An empty chunk ends the scan. */
static void scan_function(duckdb_function_info info, duckdb_data_chunk chunk) {
    struct kl_duckdb_scan_state *s = kl_dk.function_get_init_data(info);
    size_t n = 0;
    struct kl_err err = {0};
    if (s->source) {
        for (size_t c = 0; c < s->n_cols; c++) {
            kl_duckdb__writer_init(&s->writers[c], s->types[c], kl_dk.data_chunk_get_vector(chunk, c));
        }
        enum kl_rc rc = copy_batch(s, &n, &err);
        if (rc == KL_E_DECLINED) {
            rc = fill_chunk(s, kl_dk.vector_size(), &n, &err);
        }
        if (rc != KL_OK) {
            if (err.rc != rc) {
                kl_fail(&err, rc, "the analytical engine could not read a table");
            }
            kl_duckdb__fail(s->duck, &err);
            kl_dk.function_set_error(info, err.msg);
            n = 0;
        }
    }
    kl_dk.data_chunk_set_size(chunk, n);
}

enum kl_rc kl_duckdb__ensure_scans(struct kl_duckdb *d, size_t n, struct kl_err *err) {
    KL_ASSERT(kl_dk.vector_size() >= KL_BATCH_ROWS);
    for (; d->n_slots < n; d->n_slots++) {
        size_t i = d->n_slots;
        char name[32];
        snprintf(name, sizeof(name), "kl_scan_%zu", i);
        d->slots[i] = (struct kl_duckdb_slot){.duck = d, .index = i};
        duckdb_table_function f = kl_dk.create_table_function();
        kl_dk.table_function_set_name(f, name);
        kl_dk.table_function_set_extra_info(f, &d->slots[i], NULL);
        kl_dk.table_function_set_bind(f, scan_bind);
        kl_dk.table_function_set_init(f, scan_init);
        kl_dk.table_function_set_function(f, scan_function);
        kl_dk.table_function_supports_projection_pushdown(f, true);
        duckdb_state state = kl_dk.register_table_function(d->con, f);
        kl_dk.destroy_table_function(&f);
        if (state != DuckDBSuccess) {
            return kl_fail(err, KL_E_INTERNAL, "cannot register %s", name);
        }
    }
    return KL_OK;
}
