/* Produces the rows of an ordered access path in that path's order, without scanning its index.
 *
 * The rows are read by another path or by a partition scan. For each row that passes the residual filter, the key that
 * it has in the ordered path's index is computed and added to a heap. The heap yields exactly the order of the index
 * scan, including ties, so it can replace the index scan at any entry.
 *
 * A deterministic scan (deterministic.h) does not evaluate the residual filter, and tests the sorted rows itself. */
#include "storage/scan/deterministic.h"
#include "storage/scan/path_entries.h"
#include "storage/scan/path_stats.h"
#include "storage/scan/projection.h"
#include "storage/scan/scan_internal.h"

#define MAX_ROWS 2000000
#define ROW_BYTES ((size_t)256 << 20) /* memory limit for evaluating the filter on one row */

struct collector {
    struct kl_sink sink;
    const struct kl__sort_options *options;
    /* evaluation context whose current row holds the residual filter's columns, then the sort columns, then _seq */
    const struct kl_eval *ev;
    size_t first, n_cols;
    uint32_t any_scale; /* see kl_pk_encode */
    struct kl_arena *keys;
    struct kl__heap *heap;
};

static enum kl_rc collect_begin(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    return KL_OK;
}

static void collect_end(struct kl_sink *s, uint64_t rows) {}

/* Encodes the current row's sort key and adds it to the heap, unless the index scan has already passed that row. */
static enum kl_rc collect_row(struct kl_sink *sink, const struct kl_val *unused, struct kl_err *err) {
    struct collector *c = KL_CONTAINER_OF(sink, struct collector, sink);
    const struct kl_access_path *p = c->options->path;
    const struct kl_val *cols = c->ev->row + c->first;
    char key_buf[KL_PK_MAX + 1];
    struct kl_buf key = kl_buf_on(key_buf, sizeof(key_buf));
    if (p->index_id) {
        KL_TRY(kl_index_encode(cols, c->n_cols, c->any_scale, &key, err));
    } else {
        KL_TRY(kl_pk_encode(cols, c->n_cols, c->any_scale, &key, err));
    }
    struct kl__entry entry = {.key = kl_buf_view(&key), .seq = cols[c->n_cols].i};
    if (c->options->after != NULL && !kl__comes_before(p, c->options->after, &entry)) {
        return KL_OK;
    }
    entry.key = kl_arena_dup(c->keys, entry.key);
    if (entry.key.ptr == NULL || c->heap->n == MAX_ROWS) {
        return kl_fail_memory(err);
    }
    KL_GROW(c->heap->list, c->heap->cap, c->heap->n + 1);
    c->heap->list[c->heap->n++] = (struct kl__heap_item){.entry = entry};
    return KL_OK;
}

/* Lists the table's columns among the scan's slots. */
static enum kl_rc projection_of(
    const struct kl_scan *scan, struct kl_arena *arena, struct kl_parquet_projection *ret, struct kl_err *err) {
    uint16_t *cols = KL_ARENA_ARRAY(arena, uint16_t, scan->n_slots);
    KL_TRY_ALLOC(cols != NULL, err);
    *ret = (struct kl_parquet_projection){.table = scan->table, .cols = cols};
    for (size_t i = 0; i < scan->n_slots; i++) {
        if (scan->slots[i] >= 0) {
            cols[ret->n_cols++] = (uint16_t)scan->slots[i];
        }
    }
    return KL_OK;
}

/* Reads the rows by an unordered access path or a partition scan, and adds those that pass the residual filter to the
 * sort heap. */
static enum kl_rc collect_rows(
    struct kl_engine *e, const struct kl_scan *scan, struct collector *c, struct kl_eval *ev, struct kl_err *err) {
    const struct kl_residual_filter *residual = c->options->path->residual;
    const struct kl_select select = {.slots = scan->slots,
        .n_slots = scan->n_slots,
        .staged = true,
        .n_filter_slots = c->first,
        .n_order_slots = c->first,
        .filter = residual != NULL && !kl__scan_is_deterministic(scan) ? residual->test : NULL};
    const struct kl_select_limits limits = {.until = scan->until != NULL ? *scan->until : (struct kl_deadline){0}};
    struct kl_source *rows;
    struct kl_parquet_projection projection;
    uint64_t n_read = 0;
    KL_TRY(projection_of(scan, c->keys, &projection, err));
    if (c->options->found != NULL) {
        KL_TRY(kl__scan_found(e, scan, c->options->found, &rows, err));
    } else {
        KL_TRY(c->options->open(e, scan, c->options->by, ev, &rows, err));
    }
    if (c->options->by == NULL && scan->policy_filter == NULL) {
        kl__project_archived(rows, &projection);
    }
    rows = scan->scanned != NULL ? kl__count_rows(rows, &n_read) : rows;
    enum kl_rc rc = kl_select_run(&select, ev, rows, &c->sink, &limits, err);
    rows->close(rows);
    kl__record_path_stats(
        scan, &(struct kl_path_stats){.path = c->options->path, .chosen = c->options->by, .discarded_rows = n_read});
    return rc;
}

enum kl_rc kl__sort_rows(struct kl_engine *e, const struct kl_scan *scan, const struct kl__sort_options *options,
    struct kl_eval *ev, struct kl__heap *ret, struct kl_err *err) {
    const struct kl_access_path *p = options->path;
    const struct kl_index *index = p->index_id ? kl_table_index(scan->table, p->index_id) : NULL;
    const uint16_t *cols = (index ? index->cols : scan->table->pk) + kl__order_column(p);
    struct kl_eval row_ev = *ev;
    struct collector c = {.sink = {.begin = collect_begin, .row = collect_row, .end = collect_end},
        .options = options,
        .ev = &row_ev,
        .first = p->residual != NULL ? p->residual->n_slots : 0,
        .n_cols = (index ? index->n_cols : scan->table->n_pk) - kl__order_column(p),
        .keys = ev->arena,
        .heap = ret};
    c.any_scale = kl_table_any_scale(scan->table, cols, c.n_cols);
    struct kl_scan narrow = *scan;
    narrow.n_slots = c.first + c.n_cols + 1;
    int16_t *slots = KL_ARENA_ARRAY(ev->arena, int16_t, narrow.n_slots);
    KL_TRY_ALLOC(slots != NULL, err);
    for (size_t i = 0; i + 1 < narrow.n_slots; i++) {
        slots[i] = i < c.first ? p->residual->slots[i] : (int16_t)cols[i - c.first];
    }
    slots[narrow.n_slots - 1] = KL_COL_SEQ;
    narrow.slots = slots;

    struct kl_arena row_arena;
    kl_arena_init(&row_arena, ROW_BYTES);
    narrow.arena = row_ev.arena = &row_arena;
    ret->n = 0;
    enum kl_rc rc = collect_rows(e, &narrow, &c, &row_ev, err);
    kl_arena_deinit(&row_arena);
    kl__heap_build(ret, p);
    return rc;
}
