/* Implements COPY ... TO STDOUT. Converts the result of a query to one CopyData message per row, at the rate at which
 * the client reads.
 *
 * A line can be far longer than its row because of quoting and the NULL option. It is therefore built in a buffer that
 * is charged to the user, in steps of bounded size, and sent when it is complete. Runs on the event loop.
 * The query, the conversion and the sending share one statement timeout, which excludes waits for the client.
 *
 * The tables of pg_dump are read in pages, ordered by _seq, so that a dump needs no disk space and no long statement.
 * Its transaction keeps one snapshot, in which every row therefore belongs to exactly one page. */
#include "copy/copy.h"
#include "copy/plain.h"
#include "pgwire/copy.h"

#include <stdio.h>

#define PAGE_ROWS_MAX 4096
#define PAGE_BYTES ((size_t)2 << 20) /* intended size of a page */

struct copy_out {
    const struct kl_pgwire__copy *copy;
    struct kl_slice null_text;
    const bool *binary, *force_quote; /* arrays with one flag per column; `binary` is NULL for text and CSV */
    struct kl_pgwire__timeout timeout;
    uint64_t n_rows;
    size_t page_rows; /* LIMIT of the current page; 0 if there is no further page */
    int64_t last_seq; /* _seq of the last row that has been read */
    /* The line that is being built */
    struct kl_buf *line; /* the CopyData message; reuses the otherwise empty row buffer of the portal's result */
    bool in_line, in_header;
    struct kl_reader row;
    size_t next_col;
    /* The current field of the line that is being built */
    struct kl_slice rest; /* the part of the field that has not been written yet */
    enum { PLAIN, ESCAPED, QUOTED } form;
};

/* Returns whether a CSV value must be quoted, because it could be mistaken for NULL, for the end-of-data marker, or for
 * several fields. */
static bool needs_quotes(const struct copy_out *c, struct kl_slice text, size_t n_cols) {
    const char special[] = {c->copy->delimiter, c->copy->quote, '\n', '\r'};
    struct kl_slice rest = kl_slice_from(text, kl_copy_plain_bytes(text, c->copy->delimiter, c->copy->quote));
    for (size_t i = 0; i < KL_LEN(special) && rest.len > 0; i++) {
        if (memchr(rest.ptr, special[i], rest.len) != NULL) {
            return true;
        }
    }
    return kl_slice_eq(text, c->null_text) || (n_cols == 1 && kl_slice_eq_str(text, "\\."));
}

/* Starts the next field of the row, or of the header. */
static void begin_field(struct copy_out *c, const struct kl_pgwire_result *r) {
    size_t i = c->next_col++;
    c->rest = c->in_header ? r->cols[i].name : kl_pgwire__read_field(&c->row);
    c->form = PLAIN;
    if (i > 0) {
        kl_buf_putc(c->line, c->copy->delimiter);
    }
    if (c->rest.ptr == NULL) {
        c->rest = c->null_text;
    } else if (c->copy->format != KL_PGWIRE__CSV) {
        c->form = ESCAPED;
    } else if ((!c->in_header && c->force_quote[i]) || needs_quotes(c, c->rest, r->n_cols)) {
        c->form = QUOTED;
        kl_buf_putc(c->line, c->copy->quote);
    }
}

/* Appends a bounded part of the current field. */
static void continue_field(struct copy_out *c) {
    struct kl_slice part = kl_slice_head(c->rest, KL_PGWIRE__OUTPUT_BYTES);
    c->rest = kl_slice_from(c->rest, part.len);
    if (c->form == PLAIN) {
        kl_buf_slice(c->line, part);
        return;
    }
    if (c->form == ESCAPED) {
        kl_copy_put_text(c->line, part, c->copy->delimiter);
        return;
    }
    for (;;) {
        size_t n = kl_copy_plain_bytes(part, c->copy->quote, c->copy->escape);
        kl_buf_append(c->line, part.ptr, n);
        if (n == part.len) {
            break;
        }
        if (part.ptr[n] == c->copy->quote || part.ptr[n] == c->copy->escape) {
            kl_buf_putc(c->line, c->copy->escape);
        }
        kl_buf_putc(c->line, part.ptr[n]);
        part = kl_slice_from(part, n + 1);
    }
    if (c->rest.len == 0) {
        kl_buf_putc(c->line, c->copy->quote);
    }
}

/* Starts a CopyData message, and returns the offset of its length field. In the binary format, the first message also
 * gets the file header, because drivers expect it together with the first row. */
static size_t begin_data(struct kl_buf *out, const struct copy_out *c) {
    size_t at = kl_pgwire__begin_message(out, 'd');
    if (c->binary != NULL && c->n_rows == 0) {
        kl_buf_slice(out, KL_PGWIRE__COPY_SIGNATURE);
        kl_buf_be64(out, 0); /* the flags and the header extension length are both zero */
    }
    return at;
}

/* Starts the header or the next row. A binary row is converted completely in this call. */
static enum kl_rc begin_line(struct kl_pgwire *s) {
    struct copy_out *c = s->portal->state;
    struct kl_pgwire__portal *from = s->helper;
    kl_buf_clear(c->line);
    begin_data(c->line, c);
    c->in_line = true;
    c->next_col = 0;
    if (c->in_header) {
        return KL_OK;
    }
    struct kl_slice row = kl_pgwire__rows_get(&from->result.rows, from->sent++);
    c->n_rows++;
    kl_pgwire__read_row(&c->row, row);
    if (c->binary != NULL) {
        c->next_col = from->result.n_cols;
        return kl_pgwire__put_fields(s, &from->result, row, c->binary, c->line);
    }
    return KL_OK;
}

static bool starts_slow_row(const struct kl_pgwire *s, const struct copy_out *c) {
    struct kl_pgwire_result *r = &s->helper->result;
    return c->binary != NULL && !c->in_line &&
           kl_pgwire__has_slow_column(r->cols, r->n_cols, kl_pgwire__rows_get(&r->rows, s->helper->sent).len);
}

static enum kl_rc load_next_rows(struct kl_pgwire *s) {
    return kl_pgwire__rows_load(&s->helper->result.rows, s->helper->sent, kl_pgwire__err(s));
}

/* Adds a bounded part to the current line, and sends the line if it is complete. Returns the number of bytes added. */
static size_t continue_line(struct kl_pgwire *s, struct copy_out *c) {
    const struct kl_pgwire_result *r = &s->helper->result;
    size_t before = c->in_line ? c->line->len : 0;
    if (!c->in_line) {
        s->rc = begin_line(s);
    }
    do {
        if (c->rest.len > 0) {
            continue_field(c);
        } else if (c->next_col < r->n_cols) {
            begin_field(c, r);
            continue_field(c);
        } else {
            if (c->binary == NULL) {
                kl_buf_putc(c->line, '\n');
            }
            c->in_line = c->in_header = false;
        }
    } while (c->in_line && !c->line->failed && c->line->len - before < KL_PGWIRE__OUTPUT_BYTES);
    if (c->line->failed) {
        kl_pgwire__no_memory(s);
    }
    if (s->rc == KL_OK && !c->in_line) {
        kl_pgwire__end_message(c->line, 1);
        kl_pgwire__put_large(s, kl_buf_view(c->line));
    }
    return c->line->len - before;
}

static void end_data(struct kl_pgwire *s, const struct copy_out *c) {
    if (c->binary != NULL) {
        size_t at = begin_data(&s->out, c);
        kl_buf_be16(&s->out, UINT16_MAX);
        kl_pgwire__end_message(&s->out, at);
    }
    kl_pgwire__put_empty(s, 'c');
    snprintf(s->portal->result.tag, sizeof s->portal->result.tag, "COPY %llu", (unsigned long long)c->n_rows);
}

static bool has_more(const struct kl_pgwire *s, const struct copy_out *c) {
    return c->in_line || c->in_header || s->helper->sent < s->helper->result.rows.n;
}

/* Runs after the query of a page. Hides its last column, which is _seq, and determines the next page. */
static void finish_page(struct kl_pgwire *s) {
    struct copy_out *c = s->portal->state;
    struct kl_pgwire_result *r = &s->helper->result;
    if (s->rc != KL_OK) {
        return;
    }
    KL_ASSERT(r->n_cols > 1);
    r->n_cols--;

    size_t n = r->rows.n;
    if (n == 0 || n < c->page_rows) {
        c->page_rows = 0;
        return;
    }

    struct kl_reader row;
    kl_pgwire__read_row(&row, kl_pgwire__rows_get(&r->rows, n - 1));
    for (size_t i = 0; i < r->n_cols; i++) {
        kl_pgwire__read_field(&row);
    }
    if (!kl_parse_i64(kl_pgwire__read_field(&row), &c->last_seq)) { /* the _seq of a view can be NULL */
        kl_pgwire__fail(s, "42809", "pg_dump can copy only tables");
        return;
    }

    /* Grow gradually, because a few rows are a poor sample. */
    size_t bytes = KL_MIN(PAGE_BYTES, s->options.max_result_bytes / 8);
    size_t most = KL_MIN(4 * n, (size_t)PAGE_ROWS_MAX);
    c->page_rows = KL_MIN(n * bytes / r->rows.window.len + 1, most);
}

/* Starts the query of the next page. */
static void read_page(struct kl_pgwire *s, const struct copy_out *c) {
    struct kl_pgwire__portal *inner = kl_pgwire__inner_portal(s, KL_S(""), NULL, 0);
    struct kl_buf sql = {0};
    inner->result.rows.space = NULL;
    kl_buf_printf(&sql, "SELECT %.*s, _seq FROM %.*s WHERE _seq > %lld ORDER BY _seq LIMIT %zu",
        KL_FMT(c->copy->columns), KL_FMT(c->copy->table), (long long)c->last_seq, c->page_rows);
    if (kl_pgwire__save_text(s, &sql, &inner->arena, &inner->text.sql) == KL_OK) {
        kl_pgwire__push_step(s, finish_page);
        kl_pgwire__exec_inner(s, inner);
    }
}

static void send_data(struct kl_pgwire *s);

/* Starts sending a page of a dump or a message of a subscription. Each has its own timeout. */
static void send_batch(struct kl_pgwire *s) {
    struct copy_out *c = s->portal->state;
    c->timeout = kl_pgwire__start_timeout(s);
    send_data(s);
}

/* Produces about KL_PGWIRE__OUTPUT_BYTES of data, and schedules itself again unless the COPY has ended. */
static void send_data(struct kl_pgwire *s) {
    struct copy_out *c = s->portal->state;
    size_t bytes = 0;
    if (has_more(s, c)) {
        /* The result is also in s->rc. */
        (void)kl_pgwire__check_timeout(s, c->timeout);
    }
    while (bytes < KL_PGWIRE__OUTPUT_BYTES && s->unsent.len == 0 && !kl_pgwire__has_stopped(s) && has_more(s, c)) {
        if (!c->in_line && !c->in_header && !kl_pgwire__rows_has(&s->helper->result.rows, s->helper->sent)) {
            kl_pgwire__push_step(s, send_data);
            kl_pgwire__convert_within(s, c->timeout, true, load_next_rows);
            return;
        }
        if (starts_slow_row(s, c)) {
            kl_pgwire__push_step(s, send_data);
            kl_pgwire__convert_within(s, c->timeout, true, begin_line);
            return;
        }
        bytes += continue_line(s, c);
    }
    if (s->rc == KL_OK && (s->unsent.len > 0 || has_more(s, c))) {
        kl_pgwire__push_step(s, send_data);
        return;
    }
    kl_buf_deinit(c->line);
    kl_pgwire__rows_clear(&s->helper->result.rows); /* releases the temporary file */
    s->helper->origin.is_recorded = false;
    s->helper->sent = 0;
    if (s->rc != KL_OK) {
        return;
    }
    if (s->helper == s->live) {
        kl_pgwire__push_step(s, send_batch);
        kl_pgwire__more_rows(s, s->helper);
    } else if (c->page_rows > 0) {
        kl_pgwire__push_step(s, send_batch);
        read_page(s, c);
    } else {
        end_data(s, c);
    }
}

/* Runs after the query has completed. Sends CopyOutResponse and starts sending the rows. */
static void begin_copy(struct kl_pgwire *s) {
    struct copy_out *c = s->portal->state;
    const struct kl_pgwire_result *r = &s->helper->result;
    bool binary = c->copy->format == KL_PGWIRE__BINARY;
    if (s->rc == KL_OK && !r->has_rows) {
        kl_pgwire__fail(s, "0A000", "COPY query must have a RETURNING clause");
    }
    if (s->rc != KL_OK || !(c->force_quote = kl_pgwire__forced_columns(s, &c->copy->force_quote, r->cols, r->n_cols))) {
        return;
    }
    if (binary && (c->binary = kl_pgwire__all_binary(&s->portal->arena, r->n_cols)) == NULL) {
        kl_pgwire__no_memory(s);
        return;
    }
    kl_pgwire__put_copy_response(s, 'H', binary, r->n_cols);
    c->in_header = c->copy->has_header;
    send_data(s);
}

/* Converts the position of an error in the copy of the query to one in the client's text, if there is one. */
static void locate_error(struct kl_pgwire *s) {
    const struct copy_out *c = s->portal->state;
    struct kl_err *err = kl_pgwire__err(s);
    uintptr_t offset = (uintptr_t)c->copy->query.ptr - (uintptr_t)s->text.sql.ptr;
    bool has_position = s->rc != KL_OK && err->position > 0 && offset < s->text.sql.len;
    err->position = has_position ? (int)offset + KL_MIN(err->position, (int)c->copy->query.len + 1) : 0;
}

void kl_pgwire__copy_out(struct kl_pgwire *s, const struct kl_pgwire__copy *o) {
    struct kl_pgwire__portal *p = s->portal;
    struct kl_pgwire__parser w;
    struct copy_out *c = p->state = KL_ARENA_NEW(&p->arena, struct copy_out);
    if (c == NULL) {
        kl_pgwire__no_memory(s);
        return;
    }
    *c = (struct copy_out){.copy = o, .null_text = kl_slice_str(o->null_text), .line = &p->result.rows.window};
    c->timeout = kl_pgwire__start_timeout(s);
    kl_pgwire__parser_init(&w, s, o->query);
    kl_pgwire__push_step(s, begin_copy);

    const struct kl_pgwire__current *current = kl_pgwire__current(s);
    bool has_snapshot = s->transaction.block == KL_PGWIRE__BEGUN && current->read_only && !current->read_committed;
    if (has_snapshot && o->columns.len > 0 && kl_role_is_admin(s->caller.role) && kl_session_is_dump(&s->caller)) {
        c->page_rows = 1;
        read_page(s, c);
        return;
    }

    struct kl_pgwire__portal *inner = kl_pgwire__inner_portal(s, o->query, p->params, p->n_params);
    if (kl_pgwire__accept_words(&w, "subscribe")) {
        kl_pgwire__subscribe(s, inner);
        return;
    }

    /* The comment identifies the query as an export, which a migration tracks like a write
     * (request/migration/backfill.c). */
    struct kl_buf sql = {0};
    kl_buf_printf(&sql, "%.*s\n/* kalam: complete */", KL_FMT(o->query));
    if (kl_pgwire__save_text(s, &sql, &inner->arena, &inner->text.sql) == KL_OK) {
        kl_pgwire__push_step(s, locate_error);
        kl_pgwire__exec(s, inner);
    }
}
