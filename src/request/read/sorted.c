/* An external merge sort (Knuth, The Art of Computer Programming, section 5.4).
 *
 * The query runs without its ORDER BY, and returns the sort keys before its outputs. Whenever these rows fill a
 * buffer, they are sorted and written to a temporary file as one run. A single pass then merges all runs, with one
 * block of each in memory. Rows with equal keys stay in the order of the source.
 *
 * Most rows usually arrive in order, because the default order is that of the primary key. The first run therefore has
 * its own file, and a row that does not precede the end of that run extends it without being sorted. If the result goes
 * to a merging sink, that sink receives the rows of the first run at once, and the file stores only their keys. Input
 * that is entirely in order then needs no merge.
 *
 * A block is a sequence of rows. A row is its array of struct kl_val, the bytes that they borrow, and padding to the
 * alignment of a value. Only the process that wrote the file reads it. */
#include "request/read/sorted.h"
#include "base/steps_scope.h"
#include "request/migration/empty_result.h"
#include "request/read/merging_sink.h"
#include "request/read/temp_file.h"
#include "sql/exec/rows.h"
#include "txn/txn.h"

#include <stdlib.h>

#define RUN_BYTES ((size_t)7 << 19) /* with its last row, a run usually fits into a buffer of 4 MiB */
#define BLOCK_BYTES ((size_t)16000) /* a block is larger only if it has a single row */
#define ROW_BYTES_MAX ((size_t)1 << 30)
#define SAMPLE_ROWS 2000 /* fewer than a row group has */
#define SAMPLE_MATCHES (SAMPLE_ROWS / 16)

struct sorted_run {
    struct kl_temp_file *file;
    struct kl_merging_sink *sink; /* has the run's rows if `file` has only their keys; otherwise NULL */
    size_t width;                 /* number of values in each stored row */
    size_t next_block, end_block; /* the blocks that have not been read */
    struct kl_buf block;
    size_t offset;      /* start of the next row in `block` */
    struct kl_val *row; /* the current row, in `block` */
};

struct file_sort {
    struct kl_sink sink;
    struct kl__run *run;
    const struct kl_select *sel;
    struct kl_eval *ev;
    struct kl_merging_sink *merging; /* the destination of the result, or NULL if it is another kind of sink */
    uint64_t n_rows;                 /* number of rows that the unsorted query has returned */
    /* The rows that are in no run yet, as one block. Separate allocations for each run would fragment the heap. */
    struct kl_buf pending;
    struct kl_order_item *items;
    size_t n_pending, cap_items;
    size_t run_bytes;                       /* size of `pending` at which it is written */
    struct kl_temp_file *first_file, *file; /* for the first run, and for all others */
    struct sorted_run *runs; /* until the merge, the first one's `block` and `row` are its unwritten end */
    size_t n_runs, cap_runs;
    /* A source that counts the first rows of `rows`. */
    struct kl_source sampler, *rows;
    uint64_t n_scanned;
};

bool kl__sorts_in_file(const struct kl__run *r, const struct kl_plan *p) {
    const struct kl_select *sel = p->select;
    if (r->request == NULL || r->request->temp_space == NULL || !kl__run_may_wait(r) || r->analysis != NULL) {
        return false;
    }
    if (sel->n_order == 0 || sel->limit != NULL || sel->offset != NULL || sel->n_locks > 0 || sel->stages != NULL ||
        p->table == NULL || kl_plan_has_steps(p)) {
        return false;
    }

    /* A volatile output must be evaluated once, and after the sort. */
    for (size_t i = 0; i < sel->n_output; i++) {
        if (sel->output[i]->flags & KL_EXPR_VOLATILE) {
            return false;
        }
    }
    return true;
}

enum kl_rc kl_merging_sink_begin(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    return KL_CONTAINER_OF(s, struct kl_merging_sink, sink)->ops->begin(s, cols, n, err);
}

/* Returns the merging sink that receives all rows of `to` unchanged, or NULL. */
static struct kl_merging_sink *merging_sink_of(struct kl_sink *to) {
    to = kl__empty_watch_target(to);
    return to->begin == kl_merging_sink_begin ? KL_CONTAINER_OF(to, struct kl_merging_sink, sink) : NULL;
}

static size_t width_of(const struct file_sort *s) { return s->sel->n_order + s->sel->n_output; }

static size_t padding_after(size_t bytes) { return -bytes % _Alignof(struct kl_val); }

static int compare(const struct file_sort *s, const struct kl_val *a, const struct kl_val *b) {
    return kl_order_compare(s->sel->order, s->sel->n_order, a, b);
}

/* ---- rows in memory ---- */

/* Returns the row at *offset in a block, and advances *offset. Its values then borrow from the block. */
static struct kl_val *decode_row(size_t width, const struct kl_buf *block, size_t *offset) {
    struct kl_val *row = (void *)(block->data + *offset);
    *offset += width * sizeof *row;
    for (struct kl_val *v = row; v < row + width; v++) {
        size_t bytes = kl_val_borrowed(v);
        if (bytes > 0) {
            v->s = block->data + *offset;
            *offset += bytes;
        }
    }
    *offset += padding_after(*offset);
    return row;
}

/* Returns the size of a row in a block, without its padding. */
static size_t row_bytes(size_t width, const struct kl_val *row) {
    size_t bytes = width * sizeof *row;
    for (size_t i = 0; i < width; i++) {
        bytes += kl_val_borrowed(&row[i]);
    }
    return bytes;
}

/* Appends a row to a block, and returns the copy, which is valid until the block grows. Returns NULL if it is full. */
static struct kl_val *encode_row(size_t width, const struct kl_val *row, struct kl_buf *block) {
    size_t bytes = row_bytes(width, row);
    if (!kl_buf_reserve(block, bytes + padding_after(bytes))) {
        return NULL;
    }

    struct kl_val *copy = memcpy(block->data + block->len, row, width * sizeof *row);
    char *at = (char *)(copy + width);
    for (struct kl_val *v = copy; v < copy + width; v++) {
        size_t n = kl_val_borrowed(v);
        if (n > 0) {
            v->s = memcpy(at, v->s, n);
            at += n;
        }
    }
    memset(at, 0, padding_after(bytes));
    block->len += bytes + padding_after(bytes);
    return copy;
}

/* Sets s->items to the pending rows in sort order. */
static enum kl_rc sort_pending(struct file_sort *s, struct kl_err *err) {
    bool is_sorted = true;
    KL_GROW(s->items, s->cap_items, s->n_pending);
    for (size_t i = 0, offset = 0; i < s->n_pending; i++) {
        s->items[i].keys = decode_row(width_of(s), &s->pending, &offset);
        is_sorted = is_sorted && (i == 0 || compare(s, s->items[i - 1].keys, s->items[i].keys) <= 0);
    }
    return is_sorted ? KL_OK : kl_order_sort(s->sel->order, s->sel->n_order, s->items, s->n_pending, s->ev->steps, err);
}

/* ---- writing runs ---- */

static enum kl_rc write_block(struct kl_temp_file *file, struct kl_buf *block, struct kl_err *err) {
    KL_TRY(kl_temp_file_append(file, kl_buf_view(block), err));
    kl_buf_clear(block);
    return KL_OK;
}

/* Appends a row to a run. The row stays in run->block, and becomes run->row. */
static enum kl_rc append_row(
    const struct file_sort *s, struct sorted_run *run, const struct kl_val *row, struct kl_err *err) {
    /* A file's first block has one row, so that a full disk is noticed while all rows are still in memory. */
    bool is_full = run->block.len + row_bytes(run->width, row) > BLOCK_BYTES || kl_temp_file_blocks(run->file) == 0;
    if (is_full && run->block.len > 0) {
        KL_TRY(write_block(run->file, &run->block, err));
    }

    run->row = encode_row(run->width, row, &run->block);
    if (run->row == NULL) {
        return kl_fail_memory_limit(err);
    }
    return run->sink != NULL ? run->sink->sink.row(&run->sink->sink, row + s->sel->n_order, err) : KL_OK;
}

/* Writes the pending rows as a run. After an error, they are still pending. */
static enum kl_rc write_run(struct file_sort *s, struct kl_err *err) {
    struct kl_charge *charge = s->run->ctx.charge;
    struct kl_temp_file **file = s->n_runs == 0 ? &s->first_file : &s->file;
    KL_TRY(sort_pending(s, err));
    if (*file == NULL) {
        *file = kl_temp_file_new(s->run->request->temp_space, s->run->request->charge->user, charge);
    }

    struct sorted_run run = {.file = *file,
        .width = width_of(s),
        .next_block = kl_temp_file_blocks(*file),
        .block = {.limit = ROW_BYTES_MAX, .charge = charge}};
    if (s->n_runs == 0 && s->merging != NULL) {
        run.sink = s->merging;
        run.width = s->sel->n_order;
        KL_TRY(kl_merging_sink_begin(&run.sink->sink, s->sel->cols, s->sel->n_output, err));
    }

    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < s->n_pending; i++) {
        rc = append_row(s, &run, s->items[i].keys, err);
    }
    if (rc == KL_OK && s->n_runs > 0) {
        rc = write_block(*file, &run.block, err);
        kl_buf_deinit(&run.block);
    }
    if (rc != KL_OK) {
        kl_buf_deinit(&run.block);
        return rc;
    }

    run.end_block = kl_temp_file_blocks(*file);
    KL_GROW(s->runs, s->cap_runs, s->n_runs + 1);
    s->runs[s->n_runs++] = run;
    s->pending.len = s->n_pending = 0;
    return KL_OK;
}

/* Writes all remaining rows, once there is a run. */
static enum kl_rc finish_runs(struct file_sort *s, struct kl_err *err) {
    KL_TRY(write_block(s->first_file, &s->runs[0].block, err));
    s->runs[0].end_block = kl_temp_file_blocks(s->first_file);
    KL_TRY(s->n_pending > 0 ? write_run(s, err) : KL_OK);
    kl_buf_deinit(&s->pending);
    return KL_OK;
}

static enum kl_rc ignore_columns(struct kl_sink *sink, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    return KL_OK;
}

/* Receives a row of the unsorted query, and adds it to the first run or to the pending rows. */
static enum kl_rc add_row(struct kl_sink *sink, const struct kl_val *vals, struct kl_err *err) {
    struct file_sort *s = KL_CONTAINER_OF(sink, struct file_sort, sink);
    if (s->pending.len >= s->run_bytes) {
        enum kl_rc rc = write_run(s, err);
        bool is_refused = rc == KL_E_DISK_FULL || rc == KL_E_OVERLOADED || rc == KL_E_TOO_LARGE;
        if (is_refused && s->n_runs == 0) { /* the rows may still fit into the user's memory */
            kl_err_clear(err);
            s->run_bytes = SIZE_MAX;
        } else if (rc != KL_OK) {
            return rc;
        }
    }

    s->n_rows++;

    /* The sort stays stable, because a row in another run precedes all rows that extend the first one later. */
    if (s->n_runs > 0 && compare(s, vals, s->runs[0].row) >= 0) {
        return append_row(s, &s->runs[0], vals, err);
    }
    s->n_pending++;
    return encode_row(width_of(s), vals, &s->pending) != NULL ? KL_OK : kl_fail_memory_limit(err);
}

static void ignore_end(struct kl_sink *sink, uint64_t n_rows) {}

/* Returns the next row of the table, or KL_E_COSTLY if the filter has rejected nearly all of the first rows. */
static enum kl_rc next_sampled(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct file_sort *s = KL_CONTAINER_OF(source, struct file_sort, sampler);
    if (s->n_scanned++ == SAMPLE_ROWS && s->n_runs == 0 && s->n_pending < SAMPLE_MATCHES) {
        s->run->fallback_cost = KL__IMMEDIATE_FALLBACK;
        return KL_E_COSTLY;
    }
    return s->rows->next(s->rows, row, err);
}

/* ---- merging runs ---- */

/* Advances run->row. Returns KL_E_END after the last row. */
static enum kl_rc read_row(const struct file_sort *s, struct sorted_run *run, struct kl_err *err) {
    if (run->offset == run->block.len) {
        if (run->next_block == run->end_block) {
            return KL_E_END;
        }
        KL_TRY(kl_deadline_check(&s->run->ctx.until, err));
        KL_TRY(kl_temp_file_read(run->file, run->next_block++, &run->block, err));
        run->offset = 0;
    }

    run->row = decode_row(run->width, &run->block, &run->offset);
    return KL_OK;
}

static bool precedes(const struct file_sort *s, const struct sorted_run *a, const struct sorted_run *b) {
    int order = compare(s, a->row, b->row);
    return order != 0 ? order < 0 : a < b;
}

/* Restores the order of a min-heap of n runs, in which only element i may be too large. */
static void sift_run(const struct file_sort *s, struct sorted_run **heap, size_t n, size_t i) {
    struct sorted_run *run = heap[i];
    for (size_t child; (child = 2 * i + 1) < n; i = child) {
        child += child + 1 < n && precedes(s, heap[child + 1], heap[child]);
        if (precedes(s, run, heap[child])) {
            break;
        }
        heap[i] = heap[child];
    }
    heap[i] = run;
}

/* Sends the rows of all runs in order. */
static enum kl_rc merge_runs(struct file_sort *s, struct kl_sink *to, struct kl_err *err) {
    KL_TRY(finish_runs(s, err));
    if (s->merging == NULL) {
        KL_TRY(to->begin(to, s->sel->cols, s->sel->n_output, err));
    } else if (s->n_runs == 1) {
        return KL_OK; /* the sink already has all rows */
    } else {
        s->merging->ops->set_aside(&s->merging->sink);
    }

    size_t n = s->n_runs;
    kl_autofree struct sorted_run **heap = kl_xmalloc(n * sizeof *heap);
    for (size_t i = n; i-- > 0;) {
        heap[i] = &s->runs[i];
        KL_TRY(read_row(s, heap[i], err));
        sift_run(s, heap, n, i);
    }

    while (n > 0) {
        if (heap[0]->sink != NULL) {
            KL_TRY(heap[0]->sink->ops->restore_row(&heap[0]->sink->sink, err));
        } else {
            KL_TRY(to->row(to, heap[0]->row + s->sel->n_order, err));
        }
        enum kl_rc rc = read_row(s, heap[0], err);
        if (rc == KL_E_END) {
            heap[0] = heap[--n];
        } else if (rc != KL_OK) {
            return rc;
        }
        sift_run(s, heap, n, 0);
    }
    return KL_OK;
}

/* Sends the rows of a result for which no run was written. */
static enum kl_rc send_pending(struct file_sort *s, struct kl_sink *to, struct kl_err *err) {
    KL_TRY(sort_pending(s, err));
    KL_TRY(to->begin(to, s->sel->cols, s->sel->n_output, err));
    for (size_t i = 0; i < s->n_pending; i++) {
        if (i % 256 == 0) {
            KL_TRY(kl_deadline_check(&s->run->ctx.until, err));
        }
        KL_TRY(to->row(to, s->items[i].keys + s->sel->n_order, err));
    }
    return KL_OK;
}

static enum kl_rc send_sorted(struct file_sort *s, struct kl_sink *to, struct kl_err *err) {
    KL_TRY(s->n_runs > 0 ? merge_runs(s, to, err) : send_pending(s, to, err));
    to->end(to, s->n_rows);
    return KL_OK;
}

enum kl_rc kl__read_sorted(struct kl__run *r, const struct kl_plan *p, struct kl_source *rows, struct kl_sink *to,
    struct kl_eval *ev, struct kl_err *err) {
    const struct kl_select *sel = p->select;
    struct file_sort s = {.sink = {ignore_columns, add_row, ignore_end, NULL},
        .run = r,
        .sel = sel,
        .ev = ev,
        .merging = merging_sink_of(to),
        .sampler = {.next = next_sampled},
        .rows = rows,
        .pending = {.limit = ROW_BYTES_MAX, .charge = r->ctx.charge},
        .run_bytes = KL_MIN(RUN_BYTES, kl_charge_limit(r->ctx.charge) / 5)};
    struct kl_select unsorted = *sel;
    unsorted.n_order = unsorted.n_order_requested = unsorted.n_presorted = 0;
    unsorted.n_output = width_of(&s);
    unsorted.output = KL_ARENA_ARRAY(ev->arena, const struct kl_expr *, unsorted.n_output);
    if (unsorted.output == NULL) {
        return kl_fail_memory_limit(err);
    }
    for (size_t i = 0; i < unsorted.n_output; i++) {
        unsorted.output[i] = i < sel->n_order ? sel->order[i].expr : sel->output[i - sel->n_order];
    }

    if (r->fallback_cost == 0 && kl__duckdb_filters_faster(r, p, ev)) {
        rows = &s.sampler;
    }
    enum kl_rc rc = kl_select_run(&unsorted, ev, rows, &s.sink, &(struct kl_select_limits){.until = r->ctx.until}, err);
    if (rc == KL_OK) {
        struct kl_steps *outer = kl_steps_enter(ev->steps);
        rc = kl_steps_leave(outer, send_sorted(&s, to, err), err);
    }

    for (size_t i = 0; i < s.n_runs; i++) {
        kl_buf_deinit(&s.runs[i].block);
    }
    free(s.runs);
    kl_temp_file_free(s.first_file);
    kl_temp_file_free(s.file);
    kl_buf_deinit(&s.pending);
    free(s.items);
    return rc;
}
