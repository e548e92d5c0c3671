/* An external merge sort (Knuth, The Art of Computer Programming, section 5.4).
 *
 * The executor supplies the sort keys and outputs of each row. Whenever these rows fill a buffer, they are sorted and
 * written to a temporary file as one run. The merge holds one block of each run in memory. Rows with equal keys stay in
 * the order of the source.
 *
 * Outputs that exceed a block are stored in a separate file, and are fetched only when their row is sent. A single pass
 * therefore usually merges all runs. If the keys themselves are large, earlier passes first reduce the number of runs.
 *
 * Most rows usually arrive in order, because the default order is that of the primary key. The first run therefore has
 * its own file, and a row that does not precede the end of that run extends it without being sorted. If the result goes
 * to a merging sink, that sink receives the rows of the first run at once, and the file stores only their keys. Input
 * that is entirely in order then needs no merge.
 *
 * A block is a sequence of rows. A row is its array of struct kl_val, the bytes that they borrow, and padding to the
 * alignment of a value. If its outputs are stored separately, the first one is a reference: a value of type KL_T_NULL
 * that is not null, and holds their block number. Only the process that wrote the file reads it. */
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
#define MERGE_SHARE 4 /* the blocks of one merge take at most this fraction of the memory limit */
#define WIDE_SAMPLE_BYTES ((size_t)256 << 10) /* the rows are recognized as wide after this many bytes */
#define SAMPLE_ROWS 2000                      /* fewer than a row group has */
#define SAMPLE_MATCHES (SAMPLE_ROWS / 16)

struct sorted_run {
    struct kl_temp_file *file;
    struct kl_merging_sink *sink; /* has the run's rows if `file` has only their keys; otherwise NULL */
    size_t width;                 /* number of values in each stored row */
    size_t next_block, end_block; /* the blocks that have not been read */
    size_t max_block_bytes;
    struct kl_buf block;
    size_t offset;      /* start of the next row in `block` */
    struct kl_val *row; /* the current row, in `block` */
};

struct file_sort {
    struct kl_external_sort base;
    struct kl__run *run;
    const struct kl_select *sel;
    struct kl_eval *ev;
    struct kl_sink *to;
    struct kl_merging_sink *merging; /* `to`, if it is a merging sink and receives all rows; otherwise NULL */
    uint64_t offset, limit;          /* the number of rows that remain to be skipped, and to be sent */
    uint64_t n_rows, n_bytes;        /* the rows that were added, and their size */
    struct kl_val *added, *stored;   /* the row that is being added, and one with a reference to its outputs */
    /* The rows that are in no run yet, as one block. Separate allocations for each run would fragment the heap. */
    struct kl_buf pending;
    struct kl_order_item *items;
    size_t n_pending, cap_items;
    size_t run_bytes;                       /* size of `pending` at which it is written */
    struct kl_temp_file *first_file, *file; /* for the first run, and for all others */
    struct kl_temp_file *outputs_file;      /* each block has the large outputs of one row */
    struct kl_buf outputs;                  /* one of its blocks */
    struct sorted_run *runs; /* until the merge, the first one's `block` and `row` are its unwritten end */
    size_t n_runs, cap_runs;
    /* A source that counts the first rows of `rows`. */
    struct kl_source sampler, *rows;
    uint64_t n_scanned;
};

bool kl__may_sort_in_file(const struct kl__run *r, const struct kl_select *sel) {
    if (sel->n_order == 0 || sel->n_locks > 0 || r->request == NULL || r->request->temp_space == NULL ||
        !kl__run_may_wait(r) || r->analysis != NULL) {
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

bool kl__sorts_in_file(const struct kl__run *r, const struct kl_plan *p) {
    const struct kl_select *sel = p->select;
    return sel->limit == NULL && sel->stages == NULL && p->table != NULL && !kl_plan_has_steps(p) &&
           kl__may_sort_in_file(r, sel);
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

static size_t padding_after(size_t bytes) { return -bytes % alignof(struct kl_val); }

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

static struct kl_temp_file *new_file(const struct file_sort *s) {
    return kl_temp_file_new(s->run->request->temp_space, s->run->request->charge->user, s->run->ctx.charge);
}

/* Returns an empty run at the end of a file. */
static struct sorted_run new_run(const struct file_sort *s, struct kl_temp_file *file) {
    return (struct sorted_run){.file = file,
        .width = width_of(s),
        .next_block = kl_temp_file_blocks(file),
        .block = {.limit = ROW_BYTES_MAX, .charge = s->run->ctx.charge}};
}

/* Writes the outputs of a row to their own file, and sets s->stored to its keys and a reference to them. */
static enum kl_rc store_outputs(struct file_sort *s, const struct kl_val *row, struct kl_err *err) {
    size_t n_keys = s->sel->n_order;
    if (s->outputs_file == NULL) {
        s->outputs_file = new_file(s);
    }
    for (size_t i = 0; i < width_of(s); i++) {
        s->stored[i] = i < n_keys ? row[i] : kl_val_null(KL_T_NULL);
    }
    s->stored[n_keys] = (struct kl_val){.type = KL_T_NULL, .i = (int64_t)kl_temp_file_blocks(s->outputs_file)};

    KL_TRY_ALLOC(encode_row(s->sel->n_output, row + n_keys, &s->outputs) != NULL, err);
    return write_block(s->outputs_file, &s->outputs, err);
}

/* Appends a row to a run. The row stays in run->block, and becomes run->row. */
static enum kl_rc append_row(
    struct file_sort *s, struct sorted_run *run, const struct kl_val *row, struct kl_err *err) {
    const struct kl_val *out = row + s->sel->n_order;
    size_t bytes = row_bytes(run->width, row), n_out = run->width - s->sel->n_order;
    if (bytes > BLOCK_BYTES && row_bytes(n_out, out) > BLOCK_BYTES + n_out * sizeof *out) {
        KL_TRY(store_outputs(s, row, err));
        row = s->stored;
        bytes = row_bytes(run->width, row);
    }

    /* A file's first block has one row, so that a full disk is noticed while all rows are still in memory. */
    bool is_full = run->block.len + bytes > BLOCK_BYTES || kl_temp_file_blocks(run->file) == 0;
    if (is_full && run->block.len > 0) {
        KL_TRY(write_block(run->file, &run->block, err));
    }

    run->row = encode_row(run->width, row, &run->block);
    KL_TRY_ALLOC(run->row != NULL, err);
    run->max_block_bytes = KL_MAX(run->max_block_bytes, run->block.len);
    return run->sink != NULL ? run->sink->sink.row(&run->sink->sink, out, err) : KL_OK;
}

/* Writes the pending rows as a run. After an error, they are still pending. */
static enum kl_rc write_run(struct file_sort *s, struct kl_err *err) {
    struct kl_temp_file **file = s->n_runs == 0 ? &s->first_file : &s->file;
    KL_TRY(sort_pending(s, err));
    if (*file == NULL) {
        *file = new_file(s);
    }

    struct sorted_run run = new_run(s, *file);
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

/* Adds a row to the first run or to the pending rows. */
static enum kl_rc add_row(struct file_sort *s, const struct kl_val *vals, struct kl_err *err) {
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
    if (s->ev->budget != NULL && s->ev->budget->limit != UINT64_MAX) {
        s->n_bytes += row_bytes(width_of(s), vals);
        if (s->n_bytes >= WIDE_SAMPLE_BYTES && s->n_bytes / KL_WIDE_ROW_BYTES >= s->n_rows) {
            s->ev->budget->limit = UINT64_MAX;
        }
    }

    /* The sort stays stable, because a row in another run precedes all rows that extend the first one later. */
    if (s->n_runs > 0 && compare(s, vals, s->runs[0].row) >= 0) {
        return append_row(s, &s->runs[0], vals, err);
    }
    s->n_pending++;
    return encode_row(width_of(s), vals, &s->pending) != NULL ? KL_OK : kl_fail_memory(err);
}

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
            kl_buf_deinit(&run->block);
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

/* Sends the next row of the sort order, unless it precedes the offset. */
static enum kl_rc send_row(struct file_sort *s, const struct kl_val *row, struct kl_err *err) {
    const struct kl_val *out = row + s->sel->n_order;
    if (s->offset > 0) {
        s->offset--;
        return KL_OK;
    }
    if (s->outputs_file != NULL && out->type == KL_T_NULL && !out->null) {
        KL_TRY(kl_deadline_check(&s->run->ctx.until, err));
        KL_TRY(kl_temp_file_read(s->outputs_file, (size_t)out->i, &s->outputs, err));
        out = decode_row(s->sel->n_output, &s->outputs, &(size_t){0});
    }
    s->limit--;
    return s->to->row(s->to, out, err);
}

/* Merges n consecutive runs into `merged`, or sends their rows if that is NULL. */
static enum kl_rc merge(
    struct file_sort *s, struct sorted_run *runs, size_t n, struct sorted_run *merged, struct kl_err *err) {
    kl_autofree struct sorted_run **heap = kl_xmalloc(n * sizeof *heap);
    for (size_t i = n; i-- > 0;) {
        heap[i] = &runs[i];
        KL_TRY(read_row(s, heap[i], err));
        sift_run(s, heap, n, i);
    }

    while (n > 0 && s->limit > 0) {
        if (merged != NULL) {
            KL_TRY(append_row(s, merged, heap[0]->row, err));
        } else if (heap[0]->sink != NULL) {
            KL_TRY(heap[0]->sink->ops->restore_row(&heap[0]->sink->sink, err));
        } else {
            KL_TRY(send_row(s, heap[0]->row, err));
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

/* Returns the number of runs from `first` on that one merge has memory for. It is at least two, if two remain. */
static size_t count_mergeable(const struct file_sort *s, size_t first) {
    size_t n = 0, bytes = 0, max_bytes = kl_charge_limit(s->run->ctx.charge) / MERGE_SHARE;
    for (; first + n < s->n_runs; n++) {
        bytes += s->runs[first + n].max_block_bytes;
        if (bytes > max_bytes && n >= 2) {
            break;
        }
    }
    return n;
}

/* Merges groups of consecutive runs into a new file, which replaces s->file. The first run remains as it is. */
static enum kl_rc reduce_runs(struct file_sort *s, struct kl_err *err) {
    struct kl_temp_file *file = new_file(s);
    enum kl_rc rc = KL_OK;
    size_t n_runs = 1;
    for (size_t first = 1, n; rc == KL_OK && first < s->n_runs; first += n) {
        struct sorted_run merged = new_run(s, file);
        n = count_mergeable(s, first);
        rc = merge(s, s->runs + first, n, &merged, err);
        if (rc == KL_OK) {
            rc = write_block(file, &merged.block, err);
        }
        kl_buf_deinit(&merged.block);
        if (rc == KL_OK) {
            merged.end_block = kl_temp_file_blocks(file);
            s->runs[n_runs++] = merged;
        }
    }

    kl_temp_file_free(s->file);
    s->file = file;
    s->n_runs = rc == KL_OK ? n_runs : s->n_runs;
    return rc;
}

/* Sends the rows of all runs in order. */
static enum kl_rc merge_runs(struct file_sort *s, struct kl_err *err) {
    KL_TRY(finish_runs(s, err));
    if (s->merging != NULL && s->n_runs == 1) {
        return KL_OK; /* the sink already has all rows */
    }
    while (count_mergeable(s, 0) < s->n_runs) {
        KL_TRY(reduce_runs(s, err));
    }

    if (s->merging != NULL) {
        s->merging->ops->set_aside(&s->merging->sink);
    } else {
        KL_TRY(s->to->begin(s->to, s->sel->cols, s->sel->n_output, err));
    }
    return merge(s, s->runs, s->n_runs, NULL, err);
}

/* Sends the rows of a result for which no run was written. */
static enum kl_rc send_pending(struct file_sort *s, struct kl_err *err) {
    KL_TRY(sort_pending(s, err));
    KL_TRY(s->to->begin(s->to, s->sel->cols, s->sel->n_output, err));
    for (size_t i = 0; i < s->n_pending && s->limit > 0; i++) {
        if (i % 256 == 0) {
            KL_TRY(kl_deadline_check(&s->run->ctx.until, err));
        }
        KL_TRY(send_row(s, s->items[i].keys, err));
    }
    return KL_OK;
}

/* ---- the executor's interface ---- */

static struct file_sort *sort_of(struct kl_external_sort *base) {
    return KL_CONTAINER_OF(base, struct file_sort, base);
}

static void begin_sort(struct kl_external_sort *base, const struct kl_select *sel, uint64_t offset, uint64_t limit) {
    struct file_sort *s = sort_of(base);
    s->sel = sel;
    s->offset = offset;
    s->limit = limit;
    s->merging = offset == 0 && limit == UINT64_MAX ? merging_sink_of(s->to) : NULL;
    s->added = kl_xmalloc(2 * width_of(s) * sizeof *s->added);
    s->stored = s->added + width_of(s);
}

static enum kl_rc add_to_sort(
    struct kl_external_sort *base, const struct kl_val *keys, const struct kl_val *out, struct kl_err *err) {
    struct file_sort *s = sort_of(base);
    memcpy(s->added, keys, s->sel->n_order * sizeof *keys);
    memcpy(s->added + s->sel->n_order, out, s->sel->n_output * sizeof *out);
    struct kl_steps *outer = kl_steps_enter(s->ev->steps);
    return kl_steps_leave(outer, add_row(s, s->added, err), err);
}

static enum kl_rc finish_sort(struct kl_external_sort *base, struct kl_err *err) {
    struct file_sort *s = sort_of(base);
    uint64_t n_sent = KL_MIN(s->n_rows - KL_MIN(s->n_rows, s->offset), s->limit);
    if (s->ev->budget != NULL) {
        s->ev->budget->limit = UINT64_MAX; /* the query must not restart once its rows are being sent */
    }
    struct kl_steps *outer = kl_steps_enter(s->ev->steps);
    KL_TRY(kl_steps_leave(outer, s->n_runs > 0 ? merge_runs(s, err) : send_pending(s, err), err));
    s->to->end(s->to, n_sent);
    return KL_OK;
}

struct kl_external_sort *kl__file_sort_new(
    struct kl__run *r, const struct kl_select *sel, struct kl_sink *to, struct kl_eval *ev) {
    if (!kl__may_sort_in_file(r, sel)) {
        return NULL;
    }
    struct file_sort *s = kl_xmalloc(sizeof *s);
    *s = (struct file_sort){.base = {.begin = begin_sort, .add = add_to_sort, .finish = finish_sort},
        .run = r,
        .ev = ev,
        .to = to,
        .pending = {.limit = ROW_BYTES_MAX, .charge = r->ctx.charge},
        .outputs = {.limit = ROW_BYTES_MAX, .charge = r->ctx.charge},
        .run_bytes = KL_MIN(RUN_BYTES, kl_charge_limit(r->ctx.charge) / 5)};
    return &s->base;
}

struct kl_source *kl__file_sort_sample(struct kl_external_sort *sort, struct kl_source *rows) {
    struct file_sort *s = sort_of(sort);
    s->rows = rows;
    s->sampler = (struct kl_source){.next = next_sampled};
    return &s->sampler;
}

void kl__file_sort_free(struct kl_external_sort *sort) {
    if (sort == NULL) {
        return;
    }
    struct file_sort *s = sort_of(sort);
    for (size_t i = 0; i < s->n_runs; i++) {
        kl_buf_deinit(&s->runs[i].block);
    }
    free(s->runs);
    kl_temp_file_free(s->first_file);
    kl_temp_file_free(s->file);
    kl_temp_file_free(s->outputs_file);
    kl_buf_deinit(&s->pending);
    kl_buf_deinit(&s->outputs);
    free(s->items);
    free(s->added);
    free(s);
}
