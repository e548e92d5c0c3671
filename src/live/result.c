/* Each row is stored with a hash as the JSON text of its cells, without column names, and all rows share one block. The
 * rows that a run sends to the sink are compared with those that it has not kept, and their text is then appended to
 * the block. The block is compacted when a third of it is unused.
 *
 * A position is not part of a row's text, so that a row which has only moved still equals its earlier version. */
#include "live/result.h"

#include "base/fault.h"
#include "base/map.h"
#include "messages/messages.h"

#include <stdio.h>
#include <stdlib.h>

#define NAMES_BYTES ((size_t)4 << 20) /* space for the column names of the two rows in a message */
#define SUFFIX_BYTES 12               /* space for the suffix of a duplicate name (_2 to _4294967295) and a NUL */
#define NEW_ROW UINT32_MAX
#define SHORT_CELL_BYTES 64      /* without a row key, cells up to this size identify the old row of a delta */
#define COMPARED_ROWS_MAX 100000 /* maximum number of rows that one run compares to show that they do */

struct kl_live__result {
    struct kl_sink sink;
    size_t max_bytes;
    size_t space; /* see kl_live__result_set_space */
    /* The arguments of kl_live__result_configure, which are valid only until the run has begun. */
    const struct kl_live_layout *next_layout;
    const struct kl_live_order *next_order;
    size_t n_next_order;
    /* The columns that clients receive, in a single allocation that also contains their names. */
    struct kl_sink_col *cols;
    size_t n_cols;
    size_t n_cells;              /* number of columns in a row's text: all except the position */
    uint16_t *row_key;           /* the columns that have KL_COL_PK; owned */
    struct kl_live_order *order; /* owned */
    size_t n_row_key, n_order;
    bool renewed; /* the columns or the sort keys have changed since the rows in `last` were stored */
    /* JSON label of each column (its quoted name and a colon), each followed by KL_LIVE__CELL_END. */
    struct kl_buf labels;
    struct kl_buf text, rows; /* text and row descriptors of the rows that the sink has received */
    int seq_column;           /* the output column with the row's _seq, or -1 */
    struct kl_buf origins;    /* for each row of the run, its position in `last` (uint32_t), or NEW_ROW */
    size_t kept_bytes;        /* size of the text of the kept rows */
    size_t last_bytes;        /* size of last.text */
    bool ended, uses_deltas;
    struct kl_live__text_rows last; /* rows of the current result, with which the next run is compared; owned */
};

static enum kl_rc no_memory(struct kl_err *err) {
    return kl_fail(err, KL_E_NOMEM, "out of memory for the result of a live query");
}

static void free_last(struct kl_live__result *r) {
    free((void *)r->last.rows);
    free((void *)r->last.text);
    r->last = (struct kl_live__text_rows){0};
    r->last_bytes = 0;
}

/* ---- columns ---- */

/* Copies the columns and their names into one allocation, and makes the names unique. Returns NULL if out of memory. */
static struct kl_sink_col *copy_cols(const struct kl_sink_col *cols, size_t n) {
    size_t bytes = n * sizeof(*cols);
    for (size_t i = 0; i < n; i++) {
        bytes += cols[i].name.len + SUFFIX_BYTES;
    }
    struct kl_sink_col *copy = malloc(bytes + 1);
    if (!copy) {
        return NULL;
    }
    char *at = (char *)(copy + n);
    kl_auto_map next_suffix = {0}; /* for each name that is taken, the first suffix that may be free */
    for (size_t i = 0; i < n; i++) {
        struct kl_slice source = cols[i].name, name = kl_slice(at, source.len);
        memcpy(at, source.ptr, source.len);
        for (uintptr_t k = (uintptr_t)kl_map_get(&next_suffix, source); kl_map_get(&next_suffix, name) != NULL; k++) {
            name.len = source.len + (size_t)snprintf(at + source.len, SUFFIX_BYTES, "_%u", (unsigned)k);
            kl_map_put(&next_suffix, source, (void *)(k + 1));
        }
        kl_map_put(&next_suffix, name, (void *)2);
        copy[i] = cols[i];
        copy[i].name = name;
        at += name.len;
    }
    return copy;
}

static void *copy_memory(const void *from, size_t bytes) {
    return bytes > 0 ? memcpy(kl_xmalloc(bytes), from, bytes) : kl_xmalloc(1);
}

/* Returns the columns that clients receive for a run with these output columns, or NULL if out of memory. Exactly those
 * of the layout's key have KL_COL_PK, because that flag makes a column part of a row's identity. */
static struct kl_sink_col *client_cols(const struct kl_live_layout *layout, const struct kl_sink_col *output) {
    kl_autofree struct kl_sink_col *cols = kl_xmalloc((layout->n_sent + 1) * sizeof(*cols));
    for (size_t i = 0; i < layout->n_sent; i++) {
        cols[i] = output[i];
        cols[i].flags &= (uint8_t) ~(KL_COL_PK | KL_COL_UNIQUE);
        if (i >= layout->n_selected) {
            cols[i].flags |= KL_COL_HIDDEN;
            cols[i].name = kl_slice_from(cols[i].name, 1); /* see kl_sql__append_target */
        }
    }
    for (size_t k = 0; k < layout->n_key; k++) {
        cols[layout->key[k]].flags |= KL_COL_PK | (layout->n_key == 1 ? KL_COL_UNIQUE : 0);
    }
    cols[layout->n_sent] =
        (struct kl_sink_col){.name = KL_S("_position"), .type = KL_TYPE(DOUBLE), .flags = KL_COL_HIDDEN};
    return copy_cols(cols, layout->n_sent + layout->has_positions);
}

/* Returns true if the next run has the columns and the sort keys of the current result. */
static bool has_same_schema(const struct kl_live__result *r, const struct kl_sink_col *cols, size_t n) {
    bool same = r->cols && n == r->n_cols && r->next_layout->n_sent == r->n_cells && r->n_next_order == r->n_order;
    for (size_t i = 0; same && i < n; i++) {
        struct kl_type a = r->cols[i].type, b = cols[i].type;
        same = kl_slice_eq(r->cols[i].name, cols[i].name) && kl_type_same(a, b) && r->cols[i].flags == cols[i].flags;
    }
    for (size_t i = 0; same && i < r->n_order; i++) {
        const struct kl_live_order *a = &r->order[i], *b = &r->next_order[i];
        same = a->column == b->column && a->descending == b->descending && a->nulls_first == b->nulls_first;
    }
    return same;
}

/* Takes ownership of new columns, of which the first n_cells are stored. Discards the previous rows and sets `renewed`,
 * so that all rows are sent again. Returns false if out of memory. */
static bool set_cols(struct kl_live__result *r, struct kl_sink_col *cols, size_t n, size_t n_cells) {
    free_last(r);
    free(r->cols);
    r->cols = cols;
    r->n_cols = n;
    r->n_cells = n_cells;
    r->renewed = true;

    r->row_key = kl_xrealloc(r->row_key, (n + 1) * sizeof(*r->row_key));
    r->n_row_key = 0;
    kl_buf_clear(&r->labels);
    for (size_t i = 0; i < n; i++) {
        if (cols[i].flags & KL_COL_PK) {
            r->row_key[r->n_row_key++] = (uint16_t)i;
        }
        kl_json_str(&r->labels, cols[i].name);
        kl_buf_putc(&r->labels, ':');
        kl_buf_putc(&r->labels, KL_LIVE__CELL_END);
    }
    return !r->labels.failed;
}

static void set_order(struct kl_live__result *r, const struct kl_live_order *order, size_t n) {
    free(r->order);
    r->order = copy_memory(order, n * sizeof(*order));
    r->n_order = n;
}

static bool has_positions(const struct kl_live__result *r) { return r->n_cols > r->n_cells; }

const struct kl_live_order *kl_live__result_order(const struct kl_live__result *r, size_t *ret_n) {
    *ret_n = r->n_order;
    return r->order;
}

bool kl_live__result_renewed(const struct kl_live__result *r) { return r->renewed; }

const struct kl_sink_col *kl_live__result_cols(const struct kl_live__result *r, size_t *ret_n) {
    *ret_n = r->n_cols;
    return r->cols;
}

/* ---- the sink that receives a run ---- */

void kl_live__result_configure(struct kl_live__result *r, const struct kl_live_layout *layout,
    const struct kl_live_order *order, size_t n_order, bool uses_deltas) {
    KL_ASSERT(!layout->has_positions || order[n_order - 1].column == layout->n_sent);
    r->next_layout = layout;
    r->next_order = order;
    r->n_next_order = n_order;
    r->uses_deltas = uses_deltas;
}

/* Discards an unfinished run, and adopts the columns and sort keys of the new one if they differ. */
static enum kl_rc begin_run(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct kl_live__result *r = KL_CONTAINER_OF(s, struct kl_live__result, sink);
    kl_buf_clear(&r->text);
    kl_buf_clear(&r->rows);
    kl_buf_clear(&r->origins);
    r->kept_bytes = 0;
    r->ended = false;

    const struct kl_live_layout *layout = r->next_layout;
    KL_ASSERT(layout->n_sent + layout->has_row_seq <= n);
    r->seq_column = layout->has_row_seq ? (int)n - 1 : -1;
    size_t n_cols = layout->n_sent + layout->has_positions;
    struct kl_sink_col *sent = client_cols(layout, cols);
    if (sent == NULL) {
        return no_memory(err);
    }
    if (has_same_schema(r, sent, n_cols)) {
        free(sent);
        return KL_OK;
    }
    set_order(r, r->next_order, r->n_next_order);
    return set_cols(r, sent, n_cols, layout->n_sent) ? KL_OK : no_memory(err);
}

/* Returns the number of rows of a run that has not become the current result yet. */
static size_t pending_rows(const struct kl_live__result *r) { return r->origins.len / sizeof(uint32_t); }

void kl_live__result_set_space(struct kl_live__result *r, size_t bytes) { r->space = bytes; }

/* Counts one row of a run. Returns an error if the rows exceed `max_bytes` or `space`. */
static enum kl_rc add_origin(struct kl_live__result *r, uint32_t origin, struct kl_err *err) {
    kl_buf_append(&r->origins, &origin, sizeof(origin));
    size_t bytes = r->text.len + r->kept_bytes + pending_rows(r) * sizeof(*r->last.rows);
    bool is_too_large = r->text.failed || r->rows.failed || r->origins.failed || bytes > r->max_bytes;
    if (!is_too_large && bytes <= r->space) {
        return KL_OK;
    }

    kl_buf_deinit(&r->text); /* nothing is charged for a failed run, which may wait to be freed */
    kl_buf_deinit(&r->rows);
    if (is_too_large) {
        return kl_fail(err, KL_E_TOO_LARGE,
            "live query result exceeds the limit of %zu bytes; add a condition or a LIMIT", r->max_bytes);
    }
    return kl_fail(err, KL_E_OVERLOADED,
        "no memory is left for a live query result of more than %zu bytes (limits.memory_bytes); subscribe again later",
        r->space);
}

enum kl_rc kl_live__result_keep(struct kl_live__result *r, size_t i, struct kl_err *err) {
    KL_ASSERT(i < r->last.n);
    r->kept_bytes += r->last.rows[i].len;
    return add_origin(r, (uint32_t)i, err);
}

/* Appends one row of a run as JSON text with its hash. */
static enum kl_rc add_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct kl_live__result *r = KL_CONTAINER_OF(s, struct kl_live__result, sink);
    struct kl_live__text_row row = {.at = (uint32_t)r->text.len, .seq = r->seq_column >= 0 ? vals[r->seq_column].i : 0};
    for (size_t i = 0; i < r->n_cells; i++) {
        if (i > 0) {
            kl_buf_putc(&r->text, KL_LIVE__CELL_END);
        }
        kl_val_to_json(&vals[i], &r->text);
    }
    row.len = (uint32_t)(r->text.len - row.at);
    row.hash = kl_slice_hash(kl_slice(r->text.data + row.at, row.len));
    kl_buf_append(&r->rows, &row, sizeof(row));
    return add_origin(r, NEW_ROW, err);
}

static void end_run(struct kl_sink *s, uint64_t n) {
    (void)n;
    KL_CONTAINER_OF(s, struct kl_live__result, sink)->ended = true;
}

struct kl_sink *kl_live__result_sink(struct kl_live__result *r) {
    return &r->sink;
}

int64_t kl_live__result_seq(const struct kl_live__result *r, size_t i) { return r->last.rows[i].seq; }

static int compare_descending(const void *a, const void *b) {
    int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;
    return (x < y) - (x > y);
}

int64_t kl_live__result_newest_from(const struct kl_live__result *r, size_t n) {
    if (r->seq_column < 0 || n >= r->last.n) {
        return 0;
    }
    kl_autofree int64_t *sorted = kl_xmalloc(r->last.n * sizeof(*sorted));
    for (size_t i = 0; i < r->last.n; i++) {
        sorted[i] = r->last.rows[i].seq;
    }
    qsort(sorted, r->last.n, sizeof(*sorted), compare_descending);
    return sorted[n] + 1;
}

/* ---- lifecycle ---- */

struct kl_live__result *kl_live__result_new(size_t max_bytes) {
    struct kl_live__result *r = kl_xcalloc(1, sizeof(*r));
    KL_ASSERT(max_bytes > 0 && max_bytes <= UINT32_MAX / 2);
    r->sink = (struct kl_sink){.begin = begin_run, .row = add_row, .end = end_run};
    r->max_bytes = max_bytes;
    r->space = SIZE_MAX;
    kl_buf_init(&r->labels, NAMES_BYTES / 2);
    kl_buf_init(&r->text, max_bytes);
    kl_buf_init(&r->rows, max_bytes);
    kl_buf_init(&r->origins, max_bytes);
    return r;
}

void kl_live__result_free(struct kl_live__result *r) {
    if (r) {
        free_last(r);
        kl_buf_deinit(&r->text);
        kl_buf_deinit(&r->rows);
        kl_buf_deinit(&r->origins);
        kl_buf_deinit(&r->labels);
        free(r->cols);
        free(r->row_key);
        free(r->order);
        free(r);
    }
}

struct kl_live__result *kl_live__result_copy(const struct kl_live__result *r) {
    struct kl_live__result *copy = kl_live__result_new(r->max_bytes);
    struct kl_sink_col *cols = r->cols != NULL && !r->renewed ? copy_cols(r->cols, r->n_cols) : NULL;
    if (cols == NULL || !set_cols(copy, cols, r->n_cols, r->n_cells)) {
        kl_live__result_free(copy);
        return NULL;
    }
    set_order(copy, r->order, r->n_order);
    copy->renewed = false;
    copy->seq_column = r->seq_column;
    copy->last_bytes = r->last_bytes;
    copy->last = (struct kl_live__text_rows){.rows = copy_memory(r->last.rows, r->last.n * sizeof(*r->last.rows)),
        .text = copy_memory(r->last.text, r->last_bytes),
        .n = r->last.n};
    return copy;
}

static struct kl_live__text_rows new_rows(const struct kl_live__result *r) {
    return (struct kl_live__text_rows){.rows = (const struct kl_live__text_row *)r->rows.data,
        .text = r->text.data,
        .n = r->rows.len / sizeof(struct kl_live__text_row)};
}

static void release_buffer(struct kl_buf *b) {
    size_t limit = b->limit;
    kl_buf_deinit(b);
    kl_buf_init(b, limit);
}

/* Makes the rows of the latest run the current result, with these positions unless they are NULL. */
static void adopt_rows(struct kl_live__result *r, const int64_t *positions) {
    KL_ASSERT(r->ended);
    const struct kl_live__text_rows added = new_rows(r);
    const uint32_t *origins = (const uint32_t *)r->origins.data;
    size_t n = pending_rows(r), n_added = 0;
    struct kl_live__text_row *rows = kl_xmalloc((n + 1) * sizeof(*rows));
    bool compacts = 3 * r->kept_bytes <= 2 * r->last_bytes;
    size_t end = compacts ? 0 : r->last_bytes, bytes = (compacts ? r->kept_bytes : end) + r->text.len;
    char *text = kl_xrealloc(compacts ? NULL : (char *)r->last.text, bytes + 1);
    r->last.text = compacts ? r->last.text : NULL;
    for (size_t i = 0; i < n; i++) {
        bool is_new = origins[i] == NEW_ROW;
        rows[i] = is_new ? added.rows[n_added++] : r->last.rows[origins[i]];
        rows[i].position = positions != NULL ? positions[i] : 0;
        if ((is_new || compacts) && rows[i].len > 0) {
            memcpy(text + end, (is_new ? added.text : r->last.text) + rows[i].at, rows[i].len);
            rows[i].at = (uint32_t)end;
            end += rows[i].len;
        }
    }
    KL_ASSERT(end == bytes);

    free_last(r);
    r->last = (struct kl_live__text_rows){rows, text, n};
    r->last_bytes = bytes;
    release_buffer(&r->text);
    release_buffer(&r->rows);
    release_buffer(&r->origins);
    r->ended = r->renewed = false;
}

void kl_live__result_adopt(struct kl_live__result *r) {
    size_t n = pending_rows(r);
    kl_autofree int64_t *positions = has_positions(r) ? kl_xmalloc((n + 1) * sizeof(*positions)) : NULL;
    if (positions != NULL) {
        for (size_t i = 0; i < n; i++) {
            positions[i] = KL_LIVE__NO_POSITION;
        }
        (void)kl_live__assign_positions(positions, n); /* the rows of one result are far too few to leave the range */
    }
    adopt_rows(r, positions);
}

size_t kl_live__result_bytes(const struct kl_live__result *r) {
    return sizeof(*r) + r->last.n * sizeof(*r->last.rows) + r->last_bytes + r->rows.cap + r->text.cap + r->origins.cap +
           r->labels.cap + r->n_cols * sizeof(*r->cols);
}

size_t kl_live__result_json_bytes(const struct kl_live__result *r) { return r->last_bytes + r->last.n * r->labels.len; }

uint64_t kl_live__result_digest(const struct kl_live__result *r) {
    uint64_t sum = 0;
    for (size_t i = 0; i < r->last.n; i++) {
        sum += r->last.rows[i].hash;
    }
    return sum;
}

/* ---- rows as JSON ---- */

/* Returns the first cell of *left, and advances *left past it. */
static struct kl_slice next_cell(struct kl_slice *left) {
    const char *stop = memchr(left->ptr, KL_LIVE__CELL_END, left->len);
    struct kl_slice cell = kl_slice(left->ptr, stop ? (size_t)(stop - left->ptr) : left->len);
    *left = kl_slice_from(*left, cell.len + (stop ? 1 : 0));
    return cell;
}

/* Adds a member to an object of which `out` ends with the brace or a member. */
static void put_member(struct kl_buf *out, struct kl_slice label, const char *prefix, struct kl_slice value) {
    kl_buf_puts(out, out->len > 0 && out->data[out->len - 1] != '{' ? "," : "");
    kl_buf_slice(out, label);
    kl_buf_puts(out, prefix);
    kl_buf_slice(out, value);
}

/* Adds the position to a row's object if the result has positions. `labels` are those after the stored cells. */
static void put_position(
    const struct kl_live__result *r, struct kl_slice labels, int64_t position, struct kl_buf *out) {
    if (has_positions(r)) {
        put_member(out, next_cell(&labels), "", KL_S(""));
        kl_buf_i64(out, r->order[r->n_order - 1].descending ? -position : position);
    }
}

/* One version of a row. */
struct version {
    struct kl_slice text;
    int64_t position;
};

static struct version current_row(const struct kl_live__result *r, size_t i) {
    return (struct version){kl_live__row_text(&r->last, i), r->last.rows[i].position};
}

static void put_row(const struct kl_live__result *r, struct version row, struct kl_buf *out) {
    struct kl_slice labels = kl_buf_view(&r->labels);
    kl_buf_putc(out, '{');
    for (size_t c = 0; c < r->n_cells; c++) {
        if (c > 0) {
            kl_buf_putc(out, ',');
        }
        kl_buf_slice(out, next_cell(&labels));
        kl_buf_slice(out, next_cell(&row.text));
    }
    put_position(r, labels, row.position, out);
    kl_buf_putc(out, '}');
}

size_t kl_live__result_count(const struct kl_live__result *r) { return r->last.n; }

void kl_live__result_row(const struct kl_live__result *r, size_t i, struct kl_buf *out) {
    KL_ASSERT(i < r->last.n);
    put_row(r, current_row(r, i), out);
}

/* ---- differences ---- */

struct differ {
    struct kl_live__result *result;
    struct kl_live__text_rows added; /* the rows that the sink has received */
    /* For each row of the run: the index of its earlier version in the current result, or NEW_ROW. Owned. */
    uint32_t *previous;
    bool *continues;    /* for each row of the current result, whether it is such an earlier version; owned */
    int64_t *positions; /* for each row of the run; NULL if the result has no positions; owned */
    struct kl_buf out;
    kl_live__result_change_fn *on_change;
    void *ctx;
    size_t n_compared;
    bool failed;
};

/* Returns true if `other` has all short cells of `row`. */
static bool is_similar(struct kl_slice row, struct kl_slice other) {
    bool similar = true;
    while (similar && row.len > 0) {
        struct kl_slice cell = next_cell(&row), other_cell = next_cell(&other);
        similar = cell.len > SHORT_CELL_BYTES || kl_slice_eq(cell, other_cell);
    }
    return similar;
}

static size_t count_similar(const struct kl_live__text_rows *t, struct kl_slice row) {
    size_t n = 0;
    for (size_t i = 0; i < t->n; i++) {
        n += is_similar(row, kl_live__row_text(t, i));
    }
    return n;
}

/* Returns true if a client can find the old row of an update without its long cells. It may already have applied any of
 * the other changes. */
static bool can_send_delta(struct differ *t, struct kl_slice old, struct kl_slice new_) {
    const struct kl_live__result *r = t->result;
    if (!r->uses_deltas || r->n_row_key > 0) {
        return r->uses_deltas;
    }
    if (old.len <= SHORT_CELL_BYTES || (t->n_compared += r->last.n + t->added.n) > COMPARED_ROWS_MAX) {
        return false;
    }
    /* A kept row that only moves is not among the added rows, and has no long cell that changes. */
    return new_.ptr != old.ptr && count_similar(&r->last, old) == 1 &&
           count_similar(&t->added, old) == is_similar(old, new_);
}

/* Encodes an update as a delta. A JSON string without its closing quote is a prefix of any longer version. */
static void put_delta(struct differ *t, struct version old, struct version new_) {
    const struct kl_live__result *r = t->result;
    struct kl_slice labels = kl_buf_view(&r->labels);
    kl_auto_buf identity = {.limit = t->out.limit}, appended = {.limit = t->out.limit};
    kl_msg_put_update_event(&t->out, NULL);
    kl_buf_putc(&t->out, '{');
    kl_buf_putc(&identity, '{');
    kl_buf_putc(&appended, '{');
    for (size_t c = 0; c < r->n_cells; c++) {
        struct kl_slice label = next_cell(&labels), was = next_cell(&old.text), is = next_cell(&new_.text);
        bool is_key = r->cols[c].flags & KL_COL_PK;
        if (is_key || (r->n_row_key == 0 && was.len <= SHORT_CELL_BYTES)) {
            put_member(&identity, label, "", was);
        }
        if (r->cols[c].type.id == KL_T_TEXT && was.ptr[0] == '"' && is.len > was.len &&
            memcmp(was.ptr, is.ptr, was.len - 1) == 0) {
            put_member(&appended, label, "\"", kl_slice_from(is, was.len - 1));
        } else if (is_key || !kl_slice_eq(was, is)) {
            put_member(&t->out, label, "", is);
        }
    }
    put_position(r, labels, new_.position, &t->out);
    put_position(r, labels, old.position, &identity);

    kl_buf_putc(&t->out, '}');
    kl_msg_put_update_event_after_rows(&t->out, NULL);
    kl_buf_slice(&t->out, kl_buf_view(&identity));
    kl_buf_putc(&t->out, '}');
    kl_buf_putc(&appended, '}');
    kl_msg_put_update_event_after_old_values(
        &t->out, &(struct kl_msg_update_event){.appended = kl_buf_view(&appended)});
    t->failed |= identity.failed || appended.failed;
}

/* Encodes one insert, update or delete and passes it to the callback. NULL means that the row does not exist in that
 * run. */
static void emit_change(struct differ *t, const struct version *old, const struct version *new_) {
    kl_buf_clear(&t->out);
    if (new_ == NULL) {
        kl_msg_put_delete_event(&t->out, NULL);
        put_row(t->result, *old, &t->out);
        kl_msg_put_delete_event_after_old_values(&t->out, NULL);
    } else if (old == NULL) {
        kl_msg_put_insert_event(&t->out, NULL);
        put_row(t->result, *new_, &t->out);
        kl_msg_put_insert_event_after_rows(&t->out, NULL);
    } else if (can_send_delta(t, old->text, new_->text)) {
        put_delta(t, *old, *new_);
    } else {
        kl_msg_put_update_event(&t->out, NULL);
        put_row(t->result, *new_, &t->out);
        kl_msg_put_update_event_after_rows(&t->out, NULL);
        put_row(t->result, *old, &t->out);
        kl_msg_put_update_event_after_old_values(&t->out, &(struct kl_msg_update_event){0});
    }
    t->failed = t->failed || t->out.failed;
    if (!t->failed) {
        t->on_change(t->ctx, kl_buf_view(&t->out));
    }
}

/* Emits the inserts if `inserts` is set, and otherwise the updates. */
static void emit_rows(struct differ *t, bool inserts) {
    const struct kl_live__result *r = t->result;
    const uint32_t *origins = (const uint32_t *)r->origins.data;
    for (size_t i = 0, n = pending_rows(r), n_added = 0; i < n; i++) {
        bool is_kept = origins[i] != NEW_ROW;
        const struct version row = {
            is_kept ? kl_live__row_text(&r->last, origins[i]) : kl_live__row_text(&t->added, n_added++),
            t->positions != NULL ? t->positions[i] : 0};
        if (inserts && t->previous[i] == NEW_ROW) {
            emit_change(t, NULL, &row);
        } else if (!inserts && t->previous[i] != NEW_ROW) {
            const struct version old = current_row(r, t->previous[i]);
            if (old.position != row.position || !(is_kept || kl_slice_eq(old.text, row.text))) {
                emit_change(t, &old, &row);
            }
        }
    }
}

/* Emits all differences: first the deletes, then the updates, and then the inserts. */
static void emit_changes(struct differ *t) {
    for (size_t i = 0; i < t->result->last.n; i++) {
        if (!t->continues[i]) {
            const struct version old = current_row(t->result, i);
            emit_change(t, &old, NULL);
        }
    }
    emit_rows(t, false);
    emit_rows(t, true);
}

/* Fills t->previous and t->continues. A kept row is its own earlier version, and the added rows are paired with the
 * rows that were not kept. Returns false if out of memory. */
static bool pair_rows(struct differ *t) {
    const struct kl_live__result *r = t->result;
    const uint32_t *origins = (const uint32_t *)r->origins.data;
    size_t n = pending_rows(r), n_replaced = 0;
    for (size_t i = 0; i < n; i++) {
        if (origins[i] != NEW_ROW) {
            KL_ASSERT(!t->continues[origins[i]]);
            t->continues[origins[i]] = true;
        }
    }

    size_t capacity = r->last.n - (n - t->added.n) + 1;
    kl_autofree struct kl_live__text_row *rows = kl_xmalloc(capacity * sizeof(*rows));
    kl_autofree uint32_t *index_of = kl_xmalloc(capacity * sizeof(*index_of));
    for (size_t i = 0; i < r->last.n; i++) {
        if (!t->continues[i]) {
            rows[n_replaced] = r->last.rows[i];
            index_of[n_replaced++] = (uint32_t)i;
        }
    }

    const struct kl_live__text_rows replaced = {rows, r->last.text, n_replaced};
    struct kl_live__row_match m;
    bool ok = kl_live__row_match_init(&m, &replaced, &t->added, r->row_key, r->n_row_key, r->n_cells);
    for (size_t i = 0, n_added = 0; ok && i < n; i++) {
        t->previous[i] = origins[i];
        size_t paired = origins[i] == NEW_ROW ? kl_live__row_match_old(&m, n_added++) : 0;
        if (paired > 0) {
            t->previous[i] = index_of[paired - 1];
            t->continues[t->previous[i]] = true;
        }
    }
    kl_live__row_match_deinit(&m);
    return ok;
}

/* Fills t->positions from those of the earlier versions. Returns false if all rows need new ones. */
static bool place_rows(struct differ *t) {
    size_t n = pending_rows(t->result);
    t->positions = kl_xmalloc((n + 1) * sizeof(*t->positions));
    for (size_t i = 0; i < n; i++) {
        bool is_new = t->previous[i] == NEW_ROW;
        t->positions[i] = is_new ? KL_LIVE__NO_POSITION : t->result->last.rows[t->previous[i]].position;
    }
    return kl_live__assign_positions(t->positions, n);
}

enum kl_rc kl_live__result_diff(
    struct kl_live__result *r, kl_live__result_change_fn *on_change, void *ctx, struct kl_err *err) {
    KL_ASSERT(r->ended && !r->renewed);
    struct differ t = {.result = r,
        .added = new_rows(r),
        .previous = kl_xmalloc((pending_rows(r) + 1) * sizeof(*t.previous)),
        .continues = kl_xcalloc(r->last.n + 1, sizeof(*t.continues)),
        .on_change = on_change,
        .ctx = ctx};
    kl_buf_init(&t.out, 2 * r->max_bytes + NAMES_BYTES);
    bool ok = pair_rows(&t) && !kl_fault("live.diff") && (!has_positions(r) || place_rows(&t));

    /* The latest run becomes the current result even after a failure, because the caller then sends all rows again. */
    if (ok) {
        emit_changes(&t);
        adopt_rows(r, t.positions);
    } else {
        kl_live__result_adopt(r);
    }
    kl_buf_deinit(&t.out);
    free(t.previous);
    free(t.continues);
    free(t.positions);
    return ok && !t.failed ? KL_OK : no_memory(err);
}
