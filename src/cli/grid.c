/* Formats results as tables for a terminal, in a wide or a tall (expanded) layout.
 *
 *   wide   ┌────┬───────┐      tall   ─[ row 1 ]───
 *          │ id │ title │             id    │ 1
 *          ├────┼───────┤             title │ hello
 *          │  1 │ hello │
 *          └────┴───────┘
 *
 * Numbers are right-aligned. A null value is printed as NULL, and the string "NULL" is quoted, so that the two differ
 * even without color.
 *
 * If the table is wider than the terminal, the widest columns shrink until it fits, down to MIN_COLUMN. Strings are
 * truncated. Truncating a number, id or timestamp would change its meaning, so in AUTO mode these are kept whole, and
 * the tall layout is used if they do not fit. The tall layout wraps long values instead of truncating them.
 *
 * This file performs no I/O, but depends on the locale. */
#include "cli/internal.h"

#include <stdlib.h>

#define MIN_COLUMN 8
#define MAX_TEXT ((size_t)1 << 30)

struct column {
    /* right: the column is right-aligned; exact: its values are never truncated, because that would change their
     * meaning. */
    bool right, exact;
    int width, min_width; /* current and minimum width, in terminal columns */
    struct kl_type type;
    size_t name_at, name_len;
    int name_width;
};

struct cell {
    size_t at;
    uint32_t len;
    int width;
    bool null;
};

struct grid {
    const struct kl_grid_style *style;
    size_t columns, rows;
    struct column *column;
    struct cell *cell; /* all cells, in row-major order */
    struct kl_buf text;
    struct kl_buf *out;
};

/* Formats a cell into g->text, records its position and width in *ret, and widens the column if necessary. */
static void put_cell(struct grid *g, const json_t *value, struct column *column, struct cell *ret) {
    ret->at = g->text.len;
    ret->null = json_is_null(value);
    struct kl_buf raw;
    kl_buf_init(&raw, MAX_TEXT);
    kl_cli__cell_text(value, column->type, &raw);
    bool looks_null = json_is_string(value) && kl_slice_eq_str(kl_buf_view(&raw), "NULL");
    if (ret->null) {
        kl_buf_puts(&g->text, "NULL");
    } else if (looks_null) {
        kl_buf_puts(&g->text, "'NULL'");
    } else {
        kl_cli__sanitize(&g->text, kl_buf_view(&raw));
    }
    kl_buf_deinit(&raw);
    ret->len = (uint32_t)(g->text.len - ret->at);
    ret->width = kl_cli__width(kl_slice(g->text.data + ret->at, ret->len));
    column->width = KL_MAX(column->width, ret->width);
    column->min_width = KL_MAX(column->min_width, column->exact ? ret->width : 0);
}

static bool is_exact(enum kl_type_id type) {
    return kl_type_ops(type)->is_key && type != KL_T_TEXT && type != KL_T_BYTES;
}

/* Formats all column names and cells, and computes the natural width of each column. */
static void build(struct grid *g, const json_t *schema, const json_t *rows) {
    kl_buf_init(&g->text, MAX_TEXT);
    g->columns = json_array_size(schema);
    g->rows = json_array_size(rows);
    g->column = kl_xcalloc(g->columns + 1, sizeof(*g->column));
    g->cell = kl_xcalloc(g->columns * g->rows + 1, sizeof(*g->cell));
    for (size_t c = 0; c < g->columns; c++) {
        struct column *column = &g->column[c];
        const json_t *name = json_object_get(json_array_get(schema, c), "name");
        column->type = kl_cli__column_type(json_array_get(schema, c));
        column->right = kl_type_is_number(column->type.id);
        column->exact = g->style->expanded != KL_CLI_WIDE && is_exact(column->type.id);
        column->name_at = g->text.len;
        kl_cli__sanitize(&g->text, kl_slice(json_string_value(name), json_string_length(name)));
        column->name_len = g->text.len - column->name_at;
        column->name_width = kl_cli__width(kl_slice(g->text.data + column->name_at, column->name_len));
        column->width = column->name_width;
    }
    for (size_t r = 0; r < g->rows && !g->text.failed; r++) {
        const json_t *row = json_array_get(rows, r);
        for (size_t c = 0; c < g->columns; c++) {
            put_cell(g, json_array_get(row, c), &g->column[c], &g->cell[r * g->columns + c]);
        }
    }
}

static struct kl_slice name_of(const struct grid *g, size_t c) {
    return kl_slice(g->text.data + g->column[c].name_at, g->column[c].name_len);
}

static struct kl_slice text_of(const struct grid *g, const struct cell *cell) {
    return kl_slice(g->text.data + cell->at, cell->len);
}

static long total_width(const struct grid *g) {
    long total = 1;
    for (size_t c = 0; c < g->columns; c++) {
        total += g->column[c].width + 3;
    }
    return total;
}

/* Returns the width of a column limited to `cap`, but not less than the column's minimum width. */
static int capped(const struct column *column, int cap) {
    return KL_MAX(KL_MIN(column->width, cap), column->min_width);
}

/* Shrinks the widest columns so that the table fits the terminal, using a binary search for the largest common width
 * limit. Returns false and changes nothing if the limit would be below MIN_COLUMN. */
static bool shrink(struct grid *g) {
    long max_width = g->style->width;
    if (max_width <= 0 || total_width(g) <= max_width) {
        return true;
    }
    int low = MIN_COLUMN - 1, high = g->style->width;
    /* Binary search for the largest limit on column width at which the table fits; the limit is in [low, high). */
    while (low + 1 < high) {
        int cap = low + (high - low) / 2;
        long total = 1;
        for (size_t c = 0; c < g->columns; c++) {
            total += capped(&g->column[c], cap) + 3;
        }
        if (total <= max_width) {
            low = cap;
        } else {
            high = cap;
        }
    }
    if (low < MIN_COLUMN) {
        return false;
    }
    long left = max_width - 1;
    for (size_t c = 0; c < g->columns; c++) {
        left -= capped(&g->column[c], low) + 3;
    }
    for (size_t c = 0; c < g->columns; c++) { /* give the leftover width to the first columns that need it */
        int now = capped(&g->column[c], low), more = (int)KL_MIN(left, (long)g->column[c].width - now);
        g->column[c].width = now + more;
        left -= more;
    }
    return true;
}

static void rule(struct grid *g, const char *left, const char *middle, const char *right) {
    kl_buf_puts(g->out, left);
    for (size_t c = 0; c < g->columns; c++) {
        kl_buf_puts(g->out, c ? middle : "");
        for (int i = 0; i < g->column[c].width + 2; i++) {
            kl_buf_puts(g->out, "─");
        }
    }
    kl_buf_puts(g->out, right);
    kl_buf_putc(g->out, '\n');
}

static void put_text(struct grid *g, struct kl_slice text, int columns, const char *color) {
    bool on = g->style->color && color != NULL;
    kl_buf_puts(g->out, on ? color : "");
    kl_cli__truncate(g->out, text, columns);
    kl_buf_puts(g->out, on ? "\x1b[0m" : "");
}

/* Appends one row as a single line of the table, or the header if `row` is NULL. */
static void wide_row(struct grid *g, const struct cell *row) {
    for (size_t c = 0; c < g->columns; c++) {
        const struct column *column = &g->column[c];
        struct kl_slice text = row ? text_of(g, &row[c]) : name_of(g, c);
        int shown = KL_MIN(row ? row[c].width : column->name_width, column->width);
        /* Truncating before a double-width character can leave the text one column narrower than the limit. */
        if (shown == column->width) {
            struct kl_buf probe = {0};
            shown = kl_cli__truncate(&probe, text, column->width);
            kl_buf_deinit(&probe);
        }
        bool right = row != NULL && column->right;
        kl_buf_puts(g->out, "│ ");
        kl_cli__pad(g->out, right ? column->width - shown : 0);
        const char *color = NULL;
        if (row == NULL) {
            color = "\x1b[1m";
        } else if (row[c].null) {
            color = "\x1b[2m";
        }
        put_text(g, text, column->width, color);
        kl_cli__pad(g->out, right ? 0 : column->width - shown);
        kl_buf_putc(g->out, ' ');
    }
    kl_buf_puts(g->out, "│\n");
}

static void wide(struct grid *g) {
    rule(g, "┌", "┬", "┐");
    wide_row(g, NULL);
    rule(g, "├", "┼", "┤");
    for (size_t r = 0; r < g->rows; r++) {
        wide_row(g, &g->cell[r * g->columns]);
    }
    rule(g, "└", "┴", "┘");
}

/* Returns the number of bytes to print on one line when wrapping text. Breaks after the last space in the second half
 * of the line, or at the full width if there is no such space. */
static size_t line_end(struct kl_slice text, int max_width) {
    size_t i = 0, space = 0;
    for (int used = 0; i < text.len;) {
        size_t n = kl_utf8_char(kl_slice_from(text, i), NULL);
        used += kl_cli__width(kl_slice(text.ptr + i, n));
        if (used > max_width && i > 0) {
            return space > 0 ? space : i;
        }
        i += n;
        space = text.ptr[i - 1] == ' ' && used > max_width / 2 ? i : space;
    }
    return text.len;
}

static void tall_cell(struct grid *g, struct kl_slice text, int names, int max_width, const char *color) {
    for (size_t n = line_end(text, max_width);; n = line_end(text, max_width)) {
        put_text(g, kl_slice(text.ptr, n), INT32_MAX, color);
        kl_buf_putc(g->out, '\n');
        text = kl_slice_from(text, n);
        if (text.len == 0) {
            return;
        }
        kl_cli__pad(g->out, names);
        kl_buf_puts(g->out, " │ ");
    }
}

/* Appends all rows in the expanded layout, with one line per column and long values wrapped. */
static void tall(struct grid *g) {
    int names = 0;
    for (size_t c = 0; c < g->columns; c++) {
        names = KL_MAX(names, g->column[c].name_width);
    }
    if (g->style->width > 0) {
        names = KL_MIN(names, KL_MAX(g->style->width / 2, MIN_COLUMN));
    }
    int max_width = g->style->width > 0 ? KL_MAX(g->style->width - names - 3, MIN_COLUMN) : INT32_MAX;
    for (size_t r = 0; r < g->rows; r++) {
        size_t start = g->out->len;
        kl_buf_printf(g->out, "─[ row %zu ]", r + 1);
        int used = kl_cli__width(kl_slice(g->out->data + start, g->out->failed ? 0 : g->out->len - start));
        for (int i = used; i < names + 12; i++) {
            kl_buf_puts(g->out, "─");
        }
        kl_buf_putc(g->out, '\n');
        for (size_t c = 0; c < g->columns; c++) {
            const struct cell *cell = &g->cell[r * g->columns + c];
            put_text(g, name_of(g, c), names, "\x1b[1m");
            kl_cli__pad(g->out, names - g->column[c].name_width);
            kl_buf_puts(g->out, " │ ");
            tall_cell(g, text_of(g, cell), names, max_width, cell->null ? "\x1b[2m" : NULL);
        }
    }
}

void kl_cli__grid(const json_t *schema, const json_t *rows, const struct kl_grid_style *style, struct kl_buf *out) {
    struct grid g = {.style = style, .out = out};
    build(&g, schema, rows);
    if (g.text.failed) {
        out->failed = true;
    } else if (g.columns > 0) {
        bool fits = style->expanded == KL_CLI_TALL || shrink(&g);
        if (style->expanded == KL_CLI_TALL || (style->expanded == KL_CLI_AUTO && !fits)) {
            tall(&g);
        } else {
            wide(&g);
        }
    }
    kl_buf_deinit(&g.text);
    free(g.column);
    free(g.cell);
}
