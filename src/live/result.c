/* The rows that a run sends to the sink are compared with those that it has not kept, and their text is then appended
 * to the block of the current version. If it does not fit, or a third of the block would be unused, the new version
 * gets a new block. An update therefore copies a bounded multiple of the text that it adds, on average.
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
#define SPARE_PARTS 4            /* a block that replaces another one has this fraction of free space */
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
    struct kl_live__schema *schema; /* the latest run's schema; counted reference, or NULL */
    struct kl_buf text, rows;       /* text and row descriptors of the rows that the sink has received */
    int seq_column;                 /* the output column with the row's _seq, or -1 */
    struct kl_buf origins;          /* for each row of the run, its position in `last` (uint32_t), or NEW_ROW */
    size_t kept_bytes;              /* size of the text of the kept rows */
    bool ended, uses_deltas;
    struct kl_live__rows *current;  /* counted reference; NULL until a run with `schema` has been adopted */
    struct kl_live__text_rows last; /* the rows of `current`, with which the next run is compared */
    size_t free_bytes;              /* space at the end of its block; 0 if another result has created the block */
};

/* Takes over a reference to `v`, which may be NULL. */
static void set_current(struct kl_live__result *r, struct kl_live__rows *v, size_t free_bytes) {
    kl_live__rows_unref(r->current);
    r->current = v;
    r->free_bytes = free_bytes;
    r->last = (struct kl_live__text_rows){0};
    if (v != NULL) {
        r->last = (struct kl_live__text_rows){v->at, v->block->text, v->n};
    }
}

/* ---- columns ---- */

/* Copies the columns and their names into one allocation, and makes the names unique. */
static struct kl_sink_col *copy_cols(const struct kl_sink_col *cols, size_t n) {
    size_t bytes = n * sizeof(*cols);
    for (size_t i = 0; i < n; i++) {
        bytes += cols[i].name.len + SUFFIX_BYTES;
    }
    struct kl_sink_col *copy = kl_xmalloc(bytes + 1);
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

/* Returns the columns that clients receive for a run with these output columns. Exactly those of the layout's key have
 * KL_COL_PK, because that flag makes a column part of a row's identity. */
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

/* Returns true if the next run has the columns and the sort keys of the previous one. */
static bool has_same_schema(const struct kl_live__result *r, const struct kl_sink_col *cols, size_t n) {
    const struct kl_live__schema *s = r->schema;
    if (s == NULL || n != s->n_cols || r->n_next_order != s->n_order) {
        return false;
    }
    bool same = r->next_layout->n_sent == s->n_cells && r->next_layout->has_row_seq == s->has_seq;
    for (size_t i = 0; same && i < n; i++) {
        struct kl_type a = s->cols[i].type, b = cols[i].type;
        same = kl_slice_eq(s->cols[i].name, cols[i].name) && kl_type_same(a, b) && s->cols[i].flags == cols[i].flags;
    }
    for (size_t i = 0; same && i < s->n_order; i++) {
        const struct kl_live_order *a = &s->order[i], *b = &r->next_order[i];
        same = a->column == b->column && a->descending == b->descending && a->nulls_first == b->nulls_first;
    }
    return same;
}

/* Creates the schema of the next run, which takes ownership of `cols`. Returns NULL if out of memory. */
static struct kl_live__schema *new_schema(const struct kl_live__result *r, struct kl_sink_col *cols, size_t n) {
    struct kl_live__schema *s = kl_xmalloc(sizeof(*s));
    *s = (struct kl_live__schema){.refs = 1,
        .cols = cols,
        .n_cols = n,
        .n_cells = r->next_layout->n_sent,
        .row_key = kl_xmalloc((n + 1) * sizeof(*s->row_key)),
        .order = copy_memory(r->next_order, r->n_next_order * sizeof(*s->order)),
        .n_order = r->n_next_order,
        .has_seq = r->next_layout->has_row_seq};
    kl_buf_init(&s->labels, NAMES_BYTES / 2);
    for (size_t i = 0; i < n; i++) {
        if (cols[i].flags & KL_COL_PK) {
            s->row_key[s->n_row_key++] = (uint16_t)i;
        }
        kl_json_str(&s->labels, cols[i].name);
        kl_buf_putc(&s->labels, ':');
        kl_buf_putc(&s->labels, KL_LIVE__CELL_END);
    }
    if (s->labels.failed) {
        kl_live__schema_unref(s);
        return NULL;
    }
    return s;
}

bool kl_live__result_renewed(const struct kl_live__result *r) { return r->current == NULL; }

struct kl_live__rows *kl_live__result_rows(const struct kl_live__result *r) {
    return r->current;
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
    if (has_same_schema(r, sent, n_cols)) {
        free(sent);
        return KL_OK;
    }
    set_current(r, NULL, 0);
    kl_live__schema_unref(r->schema);
    r->schema = new_schema(r, sent, n_cols);
    return r->schema != NULL ? KL_OK : kl_fail_memory(err);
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
            "live query result exceeds the limit of %zu bytes; add a condition or a LIMIT, or select fewer columns",
            r->max_bytes);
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
    for (size_t i = 0; i < r->schema->n_cells; i++) {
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

/* ---- lifecycle ---- */

struct kl_live__result *kl_live__result_new(size_t max_bytes, struct kl_live__rows *base) {
    struct kl_live__result *r = kl_xcalloc(1, sizeof(*r));
    KL_ASSERT(max_bytes > 0 && max_bytes <= UINT32_MAX / 2);
    r->sink = (struct kl_sink){.begin = begin_run, .row = add_row, .end = end_run};
    r->max_bytes = max_bytes;
    r->space = SIZE_MAX;
    kl_buf_init(&r->text, max_bytes);
    kl_buf_init(&r->rows, max_bytes);
    kl_buf_init(&r->origins, max_bytes);
    if (base != NULL) {
        r->schema = base->schema;
        r->schema->refs++;
        set_current(r, base, 0);
    }
    return r;
}

void kl_live__result_free(struct kl_live__result *r) {
    if (r) {
        kl_live__rows_unref(r->current);
        kl_live__schema_unref(r->schema);
        kl_buf_deinit(&r->text);
        kl_buf_deinit(&r->rows);
        kl_buf_deinit(&r->origins);
        free(r);
    }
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

/* Returns true if the next version can use the block of the current one. */
static bool can_append(const struct kl_live__result *r) {
    if (r->current == NULL || r->text.len > r->free_bytes) {
        return false;
    }
    return 3 * (r->kept_bytes + r->text.len) > 2 * r->current->block->capacity;
}

/* Creates a block for `bytes` of text. Many results never change, so the first one has no free space. */
static struct kl_live__text_block *new_block(const struct kl_live__result *r, size_t bytes) {
    size_t capacity = r->kept_bytes > 0 ? bytes + bytes / SPARE_PARTS : bytes;
    struct kl_live__text_block *block = kl_xmalloc(sizeof(*block) + capacity);
    *block = (struct kl_live__text_block){.capacity = capacity};
    return block;
}

/* Makes the rows of the latest run the current version, with these positions unless they are NULL. */
static void adopt_rows(struct kl_live__result *r, const int64_t *positions) {
    KL_ASSERT(r->ended);
    const size_t n = pending_rows(r);
    struct kl_live__rows *v = kl_xmalloc(sizeof(*v) + n * sizeof(*v->at));
    *v = (struct kl_live__rows){.refs = 1, .schema = r->schema, .n = n, .text_bytes = r->kept_bytes + r->text.len};
    v->schema->refs++;

    /* Other threads may be reading earlier versions, but none of those refers to the free space. */
    const bool appends = can_append(r);
    size_t end = 0;
    if (appends) {
        v->block = r->current->block;
        end = v->block->capacity - r->free_bytes;
    } else {
        v->block = new_block(r, v->text_bytes);
    }
    v->block->refs++;

    const struct kl_live__text_rows added = new_rows(r);
    const uint32_t *origins = (const uint32_t *)r->origins.data;
    for (size_t i = 0, n_added = 0; i < n; i++) {
        const bool is_new = origins[i] == NEW_ROW;
        const struct kl_live__text_rows *source = is_new ? &added : &r->last;
        struct kl_live__text_row row = source->rows[is_new ? n_added++ : origins[i]];
        row.position = positions != NULL ? positions[i] : 0;
        if (is_new || !appends) {
            if (row.len > 0) {
                memcpy(v->block->text + end, source->text + row.at, row.len);
            }
            row.at = (uint32_t)end;
            end += row.len;
        }
        v->at[i] = row;
    }
    KL_ASSERT(end <= v->block->capacity);

    set_current(r, v, v->block->capacity - end);
    release_buffer(&r->text);
    release_buffer(&r->rows);
    release_buffer(&r->origins);
    r->ended = false;
}

void kl_live__result_adopt(struct kl_live__result *r) {
    size_t n = pending_rows(r);
    kl_autofree int64_t *positions =
        kl_live__has_positions(r->schema) ? kl_xmalloc((n + 1) * sizeof(*positions)) : NULL;
    if (positions != NULL) {
        for (size_t i = 0; i < n; i++) {
            positions[i] = KL_LIVE__NO_POSITION;
        }
        (void)kl_live__assign_positions(positions, n); /* the rows of one result are far too few to leave the range */
    }
    adopt_rows(r, positions);
}

size_t kl_live__result_bytes(const struct kl_live__result *r) {
    size_t bytes = sizeof(*r) + r->rows.cap + r->text.cap + r->origins.cap;
    return r->current != NULL ? bytes + kl_live__rows_bytes(r->current) : bytes;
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
        struct kl_slice cell = kl_live__next_cell(&row), other_cell = kl_live__next_cell(&other);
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
    if (!r->uses_deltas || r->schema->n_row_key > 0) {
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
static void put_delta(struct differ *t, struct kl_live__cells old, struct kl_live__cells new_) {
    const struct kl_live__result *r = t->result;
    struct kl_slice labels = kl_buf_view(&r->schema->labels);
    kl_auto_buf identity = {.limit = t->out.limit}, appended = {.limit = t->out.limit};
    kl_msg_put_update_event(&t->out, NULL);
    kl_buf_putc(&t->out, '{');
    kl_buf_putc(&identity, '{');
    kl_buf_putc(&appended, '{');
    for (size_t c = 0; c < r->schema->n_cells; c++) {
        struct kl_slice label = kl_live__next_cell(&labels), was = kl_live__next_cell(&old.text),
                        is = kl_live__next_cell(&new_.text);
        bool is_key = r->schema->cols[c].flags & KL_COL_PK;
        if (is_key || (r->schema->n_row_key == 0 && was.len <= SHORT_CELL_BYTES)) {
            kl_live__put_member(&identity, label, "", was);
        }
        if (r->schema->cols[c].type.id == KL_T_TEXT && was.ptr[0] == '"' && is.len > was.len &&
            memcmp(was.ptr, is.ptr, was.len - 1) == 0) {
            kl_live__put_member(&appended, label, "\"", kl_slice_from(is, was.len - 1));
        } else if (is_key || !kl_slice_eq(was, is)) {
            kl_live__put_member(&t->out, label, "", is);
        }
    }
    kl_live__put_position(r->schema, labels, new_.position, &t->out);
    kl_live__put_position(r->schema, labels, old.position, &identity);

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
static void emit_change(struct differ *t, const struct kl_live__cells *old, const struct kl_live__cells *new_) {
    kl_buf_clear(&t->out);
    if (new_ == NULL) {
        kl_msg_put_delete_event(&t->out, NULL);
        kl_live__put_row(t->result->schema, *old, &t->out);
        kl_msg_put_delete_event_after_old_values(&t->out, NULL);
    } else if (old == NULL) {
        kl_msg_put_insert_event(&t->out, NULL);
        kl_live__put_row(t->result->schema, *new_, &t->out);
        kl_msg_put_insert_event_after_rows(&t->out, NULL);
    } else if (can_send_delta(t, old->text, new_->text)) {
        put_delta(t, *old, *new_);
    } else {
        kl_msg_put_update_event(&t->out, NULL);
        kl_live__put_row(t->result->schema, *new_, &t->out);
        kl_msg_put_update_event_after_rows(&t->out, NULL);
        kl_live__put_row(t->result->schema, *old, &t->out);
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
        struct kl_live__cells row = {.position = t->positions != NULL ? t->positions[i] : 0};
        if (is_kept) {
            row.text = kl_live__row_text(&r->last, origins[i]);
        } else {
            row.text = kl_live__row_text(&t->added, n_added++);
        }

        if (inserts && t->previous[i] == NEW_ROW) {
            emit_change(t, NULL, &row);
        } else if (!inserts && t->previous[i] != NEW_ROW) {
            const struct kl_live__cells old = kl_live__rows_get(r->current, t->previous[i]);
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
            const struct kl_live__cells old = kl_live__rows_get(t->result->current, i);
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
    bool ok =
        kl_live__row_match_init(&m, &replaced, &t->added, r->schema->row_key, r->schema->n_row_key, r->schema->n_cells);
    for (size_t i = 0, n_added = 0; ok && i < n; i++) {
        t->previous[i] = origins[i];
        if (origins[i] != NEW_ROW) {
            continue;
        }
        size_t paired = kl_live__row_match_old(&m, n_added++);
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
    KL_ASSERT(r->ended && r->current != NULL);
    struct differ t = {.result = r,
        .added = new_rows(r),
        .previous = kl_xmalloc((pending_rows(r) + 1) * sizeof(*t.previous)),
        .continues = kl_xcalloc(r->last.n + 1, sizeof(*t.continues)),
        .on_change = on_change,
        .ctx = ctx};
    kl_buf_init(&t.out, 2 * r->max_bytes + NAMES_BYTES);
    bool ok = pair_rows(&t) && !kl_fault("live.diff") && (!kl_live__has_positions(r->schema) || place_rows(&t));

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
    return ok && !t.failed ? KL_OK : kl_fail_memory(err);
}
