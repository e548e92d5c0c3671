/* Implements result.h. Each row is stored with a hash as the JSON text of its cells, without column names, and all rows
 * share one block. The rows that a run sends to the sink are compared with those that it has not kept, and their text
 * is then appended to the block. The block is compacted when a third of it is unused. */
#include "live/result.h"

#include "base/fault.h"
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
    struct kl_sink_col *cols; /* a single allocation that also contains the column names */
    size_t n_cols;
    bool renewed; /* the columns have changed since the rows in `last` were stored */
    /* JSON label of each column (its quoted name and a colon), each followed by KL_LIVE__CELL_END. */
    struct kl_buf labels;
    struct kl_buf text, rows; /* text and row descriptors of the rows that the sink has received */
    bool has_seq;             /* each run has an additional last column with the row's _seq */
    struct kl_buf origins;    /* for each row of the run, its position in `last` (uint32_t), or NEW_ROW */
    size_t kept_bytes;        /* size of the text of the kept rows */
    size_t last_bytes;        /* size of last.text */
    bool ended, uses_deltas;
    struct kl_live__text_rows last; /* rows of the current result, with which the next run is compared; owned */
    size_t n_row_key;
    uint16_t row_key[];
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

static bool has_name(const struct kl_sink_col *cols, size_t n, struct kl_slice name) {
    for (size_t i = 0; i < n; i++) {
        if (kl_slice_eq(cols[i].name, name)) {
            return true;
        }
    }
    return false;
}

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
    for (size_t i = 0; i < n; i++) {
        struct kl_slice source = cols[i].name, name = kl_slice(at, source.len);
        memcpy(at, source.ptr, source.len);
        for (unsigned k = 2; has_name(copy, i, name); k++) {
            name.len = source.len + (size_t)snprintf(at + source.len, SUFFIX_BYTES, "_%u", k);
        }
        copy[i] = cols[i];
        copy[i].name = name;
        at += name.len;
    }
    return copy;
}

/* Clears the key flags of all columns outside the row key. Clients identify rows by the columns that have KL_COL_PK, so
 * no column may have that flag unless the whole key is present. */
static void flag_key(const struct kl_live__result *r, struct kl_sink_col *cols, size_t n) {
    for (size_t i = 0; i < n; i++) {
        bool key = false;
        for (size_t k = 0; k < r->n_row_key; k++) {
            key |= r->row_key[k] == i;
        }
        cols[i].flags &= key ? 0xff : (uint8_t) ~(KL_COL_PK | KL_COL_UNIQUE);
    }
}

static bool same_cols(const struct kl_live__result *r, const struct kl_sink_col *cols, size_t n) {
    bool same = r->cols && n == r->n_cols;
    for (size_t i = 0; same && i < n; i++) {
        struct kl_type a = r->cols[i].type, b = cols[i].type;
        same = kl_slice_eq(r->cols[i].name, cols[i].name) && kl_type_same(a, b) && r->cols[i].flags == cols[i].flags;
    }
    return same;
}

/* Sets the columns for a new run. If they differ from the previous ones, discards the previous rows and sets `renewed`,
 * so that all rows are sent again. */
static enum kl_rc set_cols(struct kl_live__result *r, const struct kl_sink_col *source, size_t n, struct kl_err *err) {
    struct kl_sink_col *cols = copy_cols(source, n);
    if (!cols) {
        return no_memory(err);
    }
    flag_key(r, cols, n);
    if (same_cols(r, cols, n)) {
        free(cols);
        return KL_OK;
    }
    free_last(r);
    free(r->cols);
    r->cols = cols;
    r->n_cols = n;
    r->renewed = true;
    kl_buf_clear(&r->labels);
    for (size_t i = 0; i < n; i++) {
        kl_json_str(&r->labels, cols[i].name);
        kl_buf_putc(&r->labels, ':');
        kl_buf_putc(&r->labels, KL_LIVE__CELL_END);
    }
    return r->labels.failed ? no_memory(err) : KL_OK;
}

bool kl_live__result_renewed(const struct kl_live__result *r) { return r->renewed; }

const struct kl_sink_col *kl_live__result_cols(const struct kl_live__result *r, size_t *ret_n) {
    *ret_n = r->n_cols;
    return r->cols;
}

/* ---- the sink that receives a run ---- */

static enum kl_rc begin_run(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct kl_live__result *r = KL_CONTAINER_OF(s, struct kl_live__result, sink);
    kl_buf_clear(&r->text);
    kl_buf_clear(&r->rows);
    kl_buf_clear(&r->origins);
    r->kept_bytes = 0;
    r->ended = false;
    return set_cols(r, cols, n - r->has_seq, err);
}

size_t kl_live__result_pending(const struct kl_live__result *r) { return r->origins.len / sizeof(uint32_t); }

/* Counts one row of a run. Returns KL_E_TOO_LARGE if the rows exceed max_bytes. */
static enum kl_rc add_origin(struct kl_live__result *r, uint32_t origin, struct kl_err *err) {
    kl_buf_append(&r->origins, &origin, sizeof(origin));
    size_t bytes = r->text.len + r->kept_bytes + kl_live__result_pending(r) * sizeof(*r->last.rows);
    if (r->text.failed || r->rows.failed || r->origins.failed || bytes > r->max_bytes) {
        return kl_fail(err, KL_E_TOO_LARGE,
            "live query result exceeds the limit of %zu bytes; add a condition or a LIMIT", r->max_bytes);
    }
    return KL_OK;
}

enum kl_rc kl_live__result_keep(struct kl_live__result *r, size_t i, struct kl_err *err) {
    KL_ASSERT(i < r->last.n);
    r->kept_bytes += r->last.rows[i].len;
    return add_origin(r, (uint32_t)i, err);
}

/* Appends one row of a run as JSON text with its hash. */
static enum kl_rc add_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct kl_live__result *r = KL_CONTAINER_OF(s, struct kl_live__result, sink);
    struct kl_live__text_row row = {.at = (uint32_t)r->text.len, .seq = r->has_seq ? vals[r->n_cols].i : 0};
    for (size_t i = 0; i < r->n_cols; i++) {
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

void kl_live__result_expect_seq(struct kl_live__result *r, bool has_seq) { r->has_seq = has_seq; }

void kl_live__result_use_deltas(struct kl_live__result *r, bool uses) { r->uses_deltas = uses; }

int64_t kl_live__result_seq(const struct kl_live__result *r, size_t i) { return r->last.rows[i].seq; }

static int compare_descending(const void *a, const void *b) {
    int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;
    return (x < y) - (x > y);
}

int64_t kl_live__result_newest_from(const struct kl_live__result *r, size_t n) {
    if (!r->has_seq || n >= r->last.n) {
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

struct kl_live__result *kl_live__result_new(const uint16_t *row_key, size_t n_row_key, size_t max_bytes) {
    struct kl_live__result *r = kl_xcalloc(1, sizeof(*r) + n_row_key * sizeof(*row_key));
    KL_ASSERT(max_bytes > 0 && max_bytes <= UINT32_MAX / 2);
    r->sink = (struct kl_sink){.begin = begin_run, .row = add_row, .end = end_run};
    r->n_row_key = n_row_key;
    if (n_row_key > 0) {
        memcpy(r->row_key, row_key, n_row_key * sizeof(*row_key));
    }
    r->max_bytes = max_bytes;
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
        free(r);
    }
}

static void *copy_memory(const void *from, size_t bytes) {
    return bytes > 0 ? memcpy(kl_xmalloc(bytes), from, bytes) : kl_xmalloc(1);
}

struct kl_live__result *kl_live__result_copy(const struct kl_live__result *r) {
    struct kl_live__result *copy = kl_live__result_new(r->row_key, r->n_row_key, r->max_bytes);
    if (r->cols == NULL || r->renewed || set_cols(copy, r->cols, r->n_cols, NULL) != KL_OK) {
        kl_live__result_free(copy);
        return NULL;
    }
    copy->renewed = false;
    copy->has_seq = r->has_seq;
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

void kl_live__result_adopt(struct kl_live__result *r) {
    KL_ASSERT(r->ended);
    const struct kl_live__text_rows added = new_rows(r);
    const uint32_t *origins = (const uint32_t *)r->origins.data;
    size_t n = kl_live__result_pending(r), n_added = 0;
    struct kl_live__text_row *rows = kl_xmalloc((n + 1) * sizeof(*rows));
    bool compacts = 3 * r->kept_bytes <= 2 * r->last_bytes;
    size_t end = compacts ? 0 : r->last_bytes, bytes = (compacts ? r->kept_bytes : end) + r->text.len;
    char *text = kl_xrealloc(compacts ? NULL : (char *)r->last.text, bytes + 1);
    r->last.text = compacts ? r->last.text : NULL;
    for (size_t i = 0; i < n; i++) {
        bool is_new = origins[i] == NEW_ROW;
        rows[i] = is_new ? added.rows[n_added++] : r->last.rows[origins[i]];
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

size_t kl_live__result_bytes(const struct kl_live__result *r) {
    return sizeof(*r) + r->last.n * sizeof(*r->last.rows) + r->last_bytes + r->rows.cap + r->text.cap + r->origins.cap +
           r->labels.cap + r->n_cols * sizeof(*r->cols);
}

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

static void put_row(const struct kl_live__result *r, const struct kl_live__text_rows *t, size_t i, struct kl_buf *out) {
    struct kl_slice cells = kl_live__row_text(t, i), labels = kl_buf_view(&r->labels);
    kl_buf_putc(out, '{');
    for (size_t c = 0; c < r->n_cols; c++) {
        if (c > 0) {
            kl_buf_putc(out, ',');
        }
        kl_buf_slice(out, next_cell(&labels));
        kl_buf_slice(out, next_cell(&cells));
    }
    kl_buf_putc(out, '}');
}

size_t kl_live__result_count(const struct kl_live__result *r) { return r->last.n; }

void kl_live__result_row(const struct kl_live__result *r, size_t i, struct kl_buf *out) {
    KL_ASSERT(i < r->last.n);
    put_row(r, &r->last, i, out);
}

/* ---- differences ---- */

struct differ {
    struct kl_live__result *result;
    struct kl_live__text_rows old, new_; /* the rows that the run has not kept, and those that it has added */
    struct kl_buf out;
    kl_live__result_change_fn *on_change;
    void *ctx;
    size_t n_compared;
    bool failed;
};

/* Returns the number of rows that have all short cells of `row`. */
static size_t count_similar(const struct kl_live__text_rows *t, struct kl_slice row) {
    size_t n = 0;
    for (size_t i = 0; i < t->n; i++) {
        bool is_similar = true;
        for (struct kl_slice a = row, b = kl_live__row_text(t, i); is_similar && a.len > 0;) {
            struct kl_slice cell = next_cell(&a), other = next_cell(&b);
            is_similar = cell.len > SHORT_CELL_BYTES || kl_slice_eq(cell, other);
        }
        n += is_similar;
    }
    return n;
}

/* Returns true if a client can find the old row of an update without its long cells. It may already have applied any of
 * the other changes. */
static bool can_send_delta(struct differ *t, size_t old, size_t new_) {
    const struct kl_live__result *r = t->result;
    if (!r->uses_deltas || r->n_row_key > 0) {
        return r->uses_deltas;
    }
    struct kl_slice row = kl_live__row_text(&t->old, old);
    const struct kl_live__text_rows replacement = {&t->new_.rows[new_], t->new_.text, 1};
    return row.len > SHORT_CELL_BYTES && (t->n_compared += r->last.n + t->new_.n) <= COMPARED_ROWS_MAX &&
           count_similar(&r->last, row) == 1 && count_similar(&t->new_, row) == count_similar(&replacement, row);
}

/* Adds a member to an object of which `out` ends with the brace or a member. */
static void put_member(struct kl_buf *out, struct kl_slice label, const char *prefix, struct kl_slice value) {
    kl_buf_puts(out, out->len > 0 && out->data[out->len - 1] != '{' ? "," : "");
    kl_buf_slice(out, label);
    kl_buf_puts(out, prefix);
    kl_buf_slice(out, value);
}

/* Encodes an update as a delta. A JSON string without its closing quote is a prefix of any longer version. */
static void put_delta(struct differ *t, struct kl_slice old, struct kl_slice new_) {
    const struct kl_live__result *r = t->result;
    struct kl_slice labels = kl_buf_view(&r->labels);
    kl_auto_buf identity = {.limit = t->out.limit}, appended = {.limit = t->out.limit};
    kl_msg_put_update_event(&t->out, NULL);
    kl_buf_putc(&t->out, '{');
    kl_buf_putc(&identity, '{');
    kl_buf_putc(&appended, '{');
    for (size_t c = 0; c < r->n_cols; c++) {
        struct kl_slice label = next_cell(&labels), was = next_cell(&old), is = next_cell(&new_);
        bool is_key = false;
        for (size_t k = 0; k < r->n_row_key; k++) {
            is_key |= r->row_key[k] == c;
        }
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

    kl_buf_putc(&t->out, '}');
    kl_msg_put_update_event_after_rows(&t->out, NULL);
    kl_buf_slice(&t->out, kl_buf_view(&identity));
    kl_buf_putc(&t->out, '}');
    kl_buf_putc(&appended, '}');
    kl_msg_put_update_event_after_old_values(
        &t->out, &(struct kl_msg_update_event){.appended = kl_buf_view(&appended)});
    t->failed |= identity.failed || appended.failed;
}

/* Encodes one insert, update or delete and passes it to the callback. `old` and `new_` are 1-based row numbers, and 0
 * means that the row does not exist in that run. */
static void emit_change(struct differ *t, size_t old, size_t new_) {
    kl_buf_clear(&t->out);
    if (new_ == 0) {
        kl_msg_put_delete_event(&t->out, NULL);
        put_row(t->result, &t->old, old - 1, &t->out);
        kl_msg_put_delete_event_after_old_values(&t->out, NULL);
    } else if (old == 0) {
        kl_msg_put_insert_event(&t->out, NULL);
        put_row(t->result, &t->new_, new_ - 1, &t->out);
        kl_msg_put_insert_event_after_rows(&t->out, NULL);
    } else if (can_send_delta(t, old - 1, new_ - 1)) {
        put_delta(t, kl_live__row_text(&t->old, old - 1), kl_live__row_text(&t->new_, new_ - 1));
    } else {
        kl_msg_put_update_event(&t->out, NULL);
        put_row(t->result, &t->new_, new_ - 1, &t->out);
        kl_msg_put_update_event_after_rows(&t->out, NULL);
        put_row(t->result, &t->old, old - 1, &t->out);
        kl_msg_put_update_event_after_old_values(&t->out, &(struct kl_msg_update_event){0});
    }
    t->failed = t->failed || t->out.failed;
    if (!t->failed) {
        t->on_change(t->ctx, kl_buf_view(&t->out));
    }
}

/* Emits all differences: first the deletes, then the updates, and then the inserts. */
static void emit_changes(struct differ *t, const struct kl_live__row_match *m) {
    for (size_t i = 0; i < m->n_old; i++) {
        if (!m->continues[i]) {
            emit_change(t, m->first + i + 1, 0);
        }
    }
    for (size_t j = 0; j < m->n_new; j++) {
        size_t old = m->first + m->from[j], new_ = m->first + j + 1;
        if (m->from[j] && !kl_live__row_equal(&t->old, old - 1, &t->new_, new_ - 1)) {
            emit_change(t, old, new_);
        }
    }
    for (size_t j = 0; j < m->n_new; j++) {
        if (!m->from[j]) {
            emit_change(t, 0, m->first + j + 1);
        }
    }
}

/* Returns the rows of the current result that the latest run has not kept. The caller frees their array. */
static struct kl_live__text_rows replaced_rows(const struct kl_live__result *r) {
    const uint32_t *origins = (const uint32_t *)r->origins.data;
    size_t n_pending = kl_live__result_pending(r), n_kept = n_pending - new_rows(r).n, n = 0, next = 0;
    struct kl_live__text_row *rows = kl_xmalloc((r->last.n - n_kept + 1) * sizeof(*rows));
    for (size_t i = 0; i <= n_pending; i++) {
        size_t kept = i < n_pending ? origins[i] : r->last.n;
        if (kept != NEW_ROW) {
            KL_ASSERT(kept >= next);
            for (; next++ < kept; n++) {
                rows[n] = r->last.rows[next - 1];
            }
        }
    }
    return (struct kl_live__text_rows){rows, r->last.text, n};
}

enum kl_rc kl_live__result_diff(
    struct kl_live__result *r, kl_live__result_change_fn *on_change, void *ctx, struct kl_err *err) {
    struct differ t = {.result = r, .old = replaced_rows(r), .new_ = new_rows(r), .on_change = on_change, .ctx = ctx};
    struct kl_live__row_match m;
    KL_ASSERT(r->ended && !r->renewed);
    kl_buf_init(&t.out, 2 * r->max_bytes + NAMES_BYTES);
    bool ok =
        kl_live__row_match_init(&m, &t.old, &t.new_, r->row_key, r->n_row_key, r->n_cols) && !kl_fault("live.diff");
    if (ok) {
        emit_changes(&t, &m);
    }
    kl_live__row_match_deinit(&m);
    kl_buf_deinit(&t.out);
    free((void *)t.old.rows);
    /* The latest run becomes the current result even after a failure, because the caller then sends all rows again. */
    kl_live__result_adopt(r);
    return ok && !t.failed ? KL_OK : no_memory(err);
}
