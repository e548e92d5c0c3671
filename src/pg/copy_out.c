/* COPY .. TO STDOUT: the rows of a query, one CopyData each, made from its result as fast as the client reads. */
#include "copy/copy.h"
#include "pg/copy.h"

#include <stdio.h>

struct copy_out {
    const struct kl_wire__copy *o;
    const bool *binary, *force_quote; /* for each column */
    uint64_t n_rows;
};

/* Quoted where it could be taken for NULL, for the end of the data, or for more than one cell. */
static void put_csv(struct kl_buf *out, const struct kl_wire__copy *o, struct kl_slice text, bool quoted) {
    quoted = quoted || kl_slice_eq_str(text, o->null_text);
    for (size_t i = 0; i < text.len && !quoted; i++) {
        char c = text.ptr[i];
        quoted = c == o->delimiter || c == o->quote || c == '\n' || c == '\r';
    }
    if (!quoted) {
        kl_buf_slice(out, text);
        return;
    }
    kl_buf_putc(out, o->quote);
    for (size_t i = 0; i < text.len; i++) {
        if (text.ptr[i] == o->quote || text.ptr[i] == o->escape) {
            kl_buf_putc(out, o->escape);
        }
        kl_buf_putc(out, text.ptr[i]);
    }
    kl_buf_putc(out, o->quote);
}

/* Of a row, or without one of the columns' names. */
static void put_line(struct kl_pg *s, const struct copy_out *c, struct kl_reader *row) {
    const struct kl_pg_result *r = &s->helper->result;
    for (size_t i = 0; i < r->n_cols; i++) {
        struct kl_slice text = row != NULL ? kl_wire__read_field(row) : r->cols[i].name;
        if (i > 0) {
            kl_buf_putc(&s->out, c->o->delimiter);
        }
        if (text.ptr == NULL) {
            kl_buf_puts(&s->out, c->o->null_text);
        } else if (c->o->format == KL_WIRE__CSV) {
            bool looks_like_end = r->n_cols == 1 && kl_slice_eq_str(text, "\\.");
            put_csv(&s->out, c->o, text, looks_like_end || (row != NULL && c->force_quote[i]));
        } else {
            kl_copy_put_text(&s->out, text, c->o->delimiter);
        }
    }
    kl_buf_putc(&s->out, '\n');
}

/* Drivers expect the head of the binary format in the first message, together with its row. */
static size_t begin_data(struct kl_pg *s, const struct copy_out *c) {
    size_t at = kl_wire__begin(&s->out, 'd');
    if (c->binary != NULL && c->n_rows == 0) {
        kl_buf_slice(&s->out, KL_WIRE__COPY_SIGNATURE);
        kl_buf_be64(&s->out, 0); /* no flags, and no extension */
    }
    return at;
}

static void put_row(struct kl_pg *s, struct copy_out *c, struct kl_slice row) {
    size_t before = s->out.len, at = begin_data(s, c);
    struct kl_reader fields;
    kl_wire__read_row(&fields, row);
    if (c->binary != NULL) {
        s->rc = kl_wire__put_fields(s, &s->helper->result, row, c->binary, &s->out);
    } else {
        put_line(s, c, &fields);
    }
    kl_wire__finish(&s->out, at);
    s->out.len = s->rc == KL_OK ? s->out.len : before;
    c->n_rows++;
}

static void end_data(struct kl_pg *s, const struct copy_out *c) {
    if (c->binary != NULL) {
        size_t at = begin_data(s, c);
        kl_buf_be16(&s->out, UINT16_MAX);
        kl_wire__finish(&s->out, at);
    }
    kl_wire__put_empty(s, 'c');
    snprintf(s->portal->result.tag, sizeof s->portal->result.tag, "COPY %llu", (unsigned long long)c->n_rows);
}

static void send_data(struct kl_pg *s) {
    struct copy_out *c = s->portal->state;
    struct kl_wire__portal *from = s->helper;
    size_t until = KL_MIN(from->result.rows.len, from->sent + KL_WIRE__OUTPUT_BYTES);
    while (!kl_wire__has_stopped(s) && from->sent < until) {
        struct kl_slice row = kl_wire__row_at(&from->result, from->sent);
        put_row(s, c, row);
        from->sent += row.len;
    }
    if (s->rc != KL_OK) {
        return;
    }
    if (from->sent < from->result.rows.len) {
        kl_wire__then(s, send_data);
    } else if (from == s->live) {
        kl_wire__then(s, send_data);
        kl_wire__more_rows(s, from);
    } else {
        end_data(s, c);
    }
}

static void begin_copy(struct kl_pg *s) {
    struct copy_out *c = s->portal->state;
    const struct kl_pg_result *r = &s->helper->result;
    bool binary = c->o->format == KL_WIRE__BINARY;
    if (s->rc == KL_E_TOO_LARGE && r->rows.failed) {
        kl_err_hint(kl_wire__err(s), "Copy it in parts, by ranges of its key, or into a file with COPY .. TO STORAGE.");
    }
    if (s->rc == KL_OK && !r->has_rows) {
        kl_wire__fail(s, "0A000", "COPY query must have a RETURNING clause");
    }
    if (s->rc != KL_OK || !(c->force_quote = kl_wire__forced_columns(s, &c->o->force_quote, r->cols, r->n_cols))) {
        return;
    }
    if (binary && (c->binary = kl_wire__all_binary(&s->portal->arena, r->n_cols)) == NULL) {
        kl_wire__no_memory(s);
        return;
    }
    kl_wire__put_copy_response(s, 'H', binary, r->n_cols);
    if (c->o->has_header) {
        size_t at = begin_data(s, c);
        put_line(s, c, NULL);
        kl_wire__finish(&s->out, at);
    }
    send_data(s);
}

void kl_wire__copy_out(struct kl_pg *s, const struct kl_wire__copy *o) {
    struct kl_wire__portal *p = s->portal;
    struct kl_wire__words w;
    struct copy_out *c = p->state = KL_ARENA_NEW(&p->arena, struct copy_out);
    if (c == NULL) {
        kl_wire__no_memory(s);
        return;
    }
    *c = (struct copy_out){.o = o};
    kl_wire__words_init(&w, s, o->query);
    kl_wire__then(s, begin_copy);
    (kl_wire__take(&w, "subscribe") ? kl_wire__subscribe : kl_wire__exec_inner)(
        s, kl_wire__inner_portal(s, o->query, p->params, p->n_params));
}
