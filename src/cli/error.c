/* Formats errors for display, with their position in the statement:
 *
 *   setup.sql:3: ERROR SQL_EXECUTION_ERROR: Table not found: app.nope
 *   LINE 3: SELECT * FROM app.nope
 *                         ^
 *   HINT: …
 *
 * For a long line, only the part around the error position is shown. This file performs no I/O, but depends on the
 * locale. */
#include "cli/internal.h"

#define DEFAULT_WIDTH 100

struct line {
    struct kl_slice text;  /* the line, without its newline */
    size_t number, column; /* 1-based line number, and byte offset of the error within the line */
};

/* Returns the line that contains a byte offset, with its line number and the offset's position in that line. */
static struct line find_line(struct kl_slice all, size_t error_offset) {
    struct line line = {.number = 1};
    size_t start = 0, end = error_offset;
    for (size_t i = 0; i < error_offset; i++) {
        if (all.ptr[i] == '\n') {
            line.number++;
            start = i + 1;
        }
    }
    while (end < all.len && all.ptr[end] != '\n') {
        end++;
    }
    line.text = kl_slice(all.ptr + start, end - start);
    line.column = error_offset - start;
    return line;
}

/* Appends the bytes [from, to) of a line, with control characters escaped. */
static void sanitize_range(struct kl_buf *out, struct kl_slice text, size_t from, size_t to) {
    for (size_t i = from; i < to; i++) {
        if (text.ptr[i] == '\t') { /* a tab's width is unknown, so a space keeps the caret aligned */
            kl_buf_putc(out, ' ');
        } else if (text.ptr[i] == '\r' && i + 1 == text.len) {
            continue;
        } else {
            size_t n = kl_utf8_char(kl_slice_from(text, i), NULL);
            kl_cli__sanitize(out, kl_slice(text.ptr + i, n));
            i += n - 1;
        }
    }
}

static size_t char_start(struct kl_slice text, size_t at) {
    while (at > 0 && at < text.len && ((unsigned char)text.ptr[at] & 0xC0) == 0x80) {
        at--;
    }
    return at;
}

/* Appends the source line, truncated to fit the terminal, and a caret under the error position. */
static void put_source_line(const struct line *line, int width, struct kl_buf *out) {
    int max_width = KL_MAX((width > 0 ? width : DEFAULT_WIDTH) - 12, 20);
    size_t at = char_start(line->text, line->column), from = 0;
    if (kl_cli__width(line->text) > max_width) { /* show at most two thirds of the width before the error position */
        while (from < at && kl_cli__width(kl_slice(line->text.ptr + from, at - from)) > max_width * 2 / 3) {
            from += kl_utf8_char(kl_slice_from(line->text, from), NULL);
        }
    }
    struct kl_buf before, after;
    kl_buf_init(&before, 0);
    kl_buf_init(&after, 0);
    kl_buf_puts(&before, from > 0 ? "…" : "");
    sanitize_range(&before, line->text, from, at);
    sanitize_range(&after, line->text, at, line->text.len);
    size_t start = out->len;
    kl_buf_printf(out, "LINE %zu: ", line->number);
    int indent = (int)(out->len - start) + kl_cli__width(kl_buf_view(&before));
    kl_buf_slice(out, kl_buf_view(&before));
    kl_cli__truncate(out, kl_buf_view(&after), KL_MAX(max_width - kl_cli__width(kl_buf_view(&before)), 5));
    kl_buf_putc(out, '\n');
    kl_cli__pad(out, indent);
    kl_buf_puts(out, "^\n");
    kl_buf_deinit(&before);
    kl_buf_deinit(&after);
}

void kl_cli__format_failure(const struct kl_cli_failure *f, struct kl_buf *out) {
    bool has_position = f->source.len > 0 && f->offset <= f->source.len;
    struct line line = {0};
    if (has_position) {
        line = find_line(f->source, f->offset);
    }
    if (f->name != NULL) {
        kl_buf_puts(out, f->name);
        if (has_position) {
            kl_buf_printf(out, ":%zu", line.number);
        }
        kl_buf_puts(out, ": ");
    }
    kl_buf_puts(out, f->color ? "\x1b[1;31mERROR\x1b[0m" : "ERROR");
    if (f->code != NULL) {
        kl_buf_putc(out, ' ');
        kl_cli__sanitize(out, kl_slice_str(f->code));
    }
    kl_buf_puts(out, ": ");
    kl_cli__sanitize_lines(out, kl_slice_str(f->message), "  ");
    kl_buf_putc(out, '\n');
    if (has_position) {
        put_source_line(&line, f->width, out);
    }
    if (f->detail != NULL) {
        kl_buf_puts(out, "DETAIL: ");
        kl_cli__sanitize_lines(out, kl_slice_str(f->detail), "  ");
        kl_buf_putc(out, '\n');
    }
    if (f->hint != NULL && f->hint[0] != '\0') {
        kl_buf_puts(out, f->color ? "\x1b[36mHINT\x1b[0m: " : "HINT: ");
        kl_cli__sanitize_lines(out, kl_slice_str(f->hint), "  ");
        kl_buf_putc(out, '\n');
    }
}
