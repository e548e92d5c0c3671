/* Column lookup by name, and the code that the readers of all formats share. */
#include "copy/copy.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>

void kl_copy_add_column(struct kl_copy_columns *c, struct kl_slice name, struct kl_type type, bool not_null) {
    KL_GROW(c->all, c->cap, c->n + 1);
    c->all[c->n++] =
        (struct kl_copy_column){.name = kl_xprintf("%.*s", KL_FMT(name)), .type = type, .not_null = not_null};
}

void kl_copy_columns_free(struct kl_copy_columns *c) {
    for (size_t i = 0; i < c->n; i++) {
        free(c->all[i].name);
        free(c->all[i].target);
    }
    free(c->all);
    *c = (struct kl_copy_columns){0};
}

size_t kl_copy_find_column(const struct kl_copy_columns *c, struct kl_slice name, size_t hint) {
    for (size_t i = 0; i < c->n; i++) {
        size_t at = (hint + i) % c->n;
        if (kl_slice_eq_str(name, c->all[at].name)) {
            return at;
        }
    }
    return SIZE_MAX;
}

char *kl_copy_column_name(struct kl_slice name, size_t position) {
    struct kl_buf out = {0};
    for (size_t i = 0; i < name.len; i++) {
        unsigned char c = (unsigned char)name.ptr[i];
        if (isalnum(c) || c >= 0x80) {
            kl_buf_putc(&out, (char)tolower(c));
        } else if (out.len > 0 && out.data[out.len - 1] != '_') {
            kl_buf_putc(&out, '_');
        }
    }
    char *result = out.len > 0 ? kl_xprintf("%.*s", KL_FMT(kl_buf_view(&out))) : kl_xprintf("column_%zu", position + 1);
    kl_buf_deinit(&out);
    return result;
}

size_t kl_copy_match_column(const struct kl_copy_columns *c, struct kl_slice name, size_t hint) {
    size_t at = kl_copy_find_column(c, name, hint);
    if (at != SIZE_MAX) {
        return at;
    }
    kl_autofree char *want = kl_copy_column_name(name, hint);
    for (size_t i = 0; at == SIZE_MAX && i < c->n; i++) {
        kl_autofree char *have = kl_copy_column_name(kl_slice_str(c->all[i].name), i);
        at = strcmp(want, have) == 0 ? i : at;
    }
    return at;
}

void kl_copy_reader_init(struct kl_copy_reader *r, struct kl_copy_input *in, enum kl_copy_format format) {
    bool tabs = format == KL_COPY_TSV || format == KL_COPY_TEXT;
    *r = (struct kl_copy_reader){.in = in,
        .format = format,
        .delimiter = tabs ? '\t' : '\0',
        .quote = '"',
        .null_text = format == KL_COPY_TEXT ? "\\N" : ""};
    kl_arena_init(&r->arena, 2 * KL_COPY_ROW_MAX);
}

void kl_copy_reader_deinit(struct kl_copy_reader *r) {
    kl_map_deinit(&r->column_index);
    kl_arena_deinit(&r->arena);
    free(r->cells);
}

/* Uses CR as the line terminator if the input has CR but no LF, as in classic Mac OS files. Ignores both characters
 * inside quotes, and after a backslash in the text format. */
enum kl_rc kl_copy__find_line_end(struct kl_copy_reader *r, struct kl_err *err) {
    struct kl_copy_input *in = r->in;
    struct kl_copy_seen *s = &r->seen;
    bool quotes = r->format == KL_COPY_CSV || r->format == KL_COPY_TSV, escapes = r->format == KL_COPY_TEXT;
    /* in JSON, line terminators are used only for line numbers */
    in->line_end = r->format == KL_COPY_JSON ? '\n' : in->line_end;
    while (in->line_end == '\0') {
        struct kl_slice text = kl_slice(in->data + in->at, in->len - in->at);
        for (; s->at < text.len && in->line_end == '\0'; s->at++) {
            char c = text.ptr[s->at];
            s->quoted ^= quotes && c == r->quote;
            s->at += escapes && c == '\\';
            s->depth += !s->quoted && c == '\r';
            in->line_end = !s->quoted && c == '\n' ? '\n' : '\0';
        }
        enum kl_rc rc = in->line_end != '\0' || s->at > KL_COPY_ROW_MAX ? KL_E_END : kl_copy_more(in, err);
        if (rc == KL_E_END) {
            in->line_end = in->line_end == '\0' && s->depth > 0 ? '\r' : '\n';
            *s = (struct kl_copy_seen){0};
        } else {
            KL_TRY(rc);
        }
    }
    return KL_OK;
}

const char *kl_copy__add_cell(struct kl_copy_reader *r, struct kl_copy_cell cell) {
    if (r->n_cells == KL_COPY_CELLS_MAX) {
        snprintf(r->reason, sizeof(r->reason), "row has more than %d values", KL_COPY_CELLS_MAX);
        return r->reason;
    }
    KL_GROW(r->cells, r->cap_cells, r->n_cells + 1);
    r->cells[r->n_cells++] = cell;
    return NULL;
}

const char *kl_copy__check_count(struct kl_copy_reader *r) {
    if (r->n_cells == r->names->n) {
        return NULL;
    }
    snprintf(r->reason, sizeof(r->reason), "row has %zu value%s for %zu columns", r->n_cells,
        r->n_cells == 1 ? "" : "s", r->names->n);
    return r->reason;
}
