/* JSON output: an array of objects for each statement, or one object per line for each row. Cells keep the server's
 * representation, in which BIGINT and DECIMAL are strings so that no digits are lost. This file performs no I/O. */
#include "cli/internal.h"

/* Appends the object key for column `c`. A repeated name gets a suffix (a, a_2, ...), because a duplicate key would
 * hide one of the values. */
static void put_key(const json_t *schema, size_t c, struct kl_buf *out) {
    struct kl_buf name = {0};
    const json_t *own = json_object_get(json_array_get(schema, c), "name");
    int same = 1;
    for (size_t i = 0; i < c; i++) {
        same += json_equal(json_object_get(json_array_get(schema, i), "name"), own);
    }
    kl_buf_append(&name, json_string_value(own), json_string_length(own));
    if (same > 1) {
        kl_buf_printf(&name, "_%d", same);
    }
    kl_json_str(out, kl_buf_view(&name));
    kl_buf_putc(out, ':');
    kl_buf_deinit(&name);
}

static void put_row(const struct kl_slice *keys, size_t n, const json_t *row, struct kl_buf *out) {
    kl_buf_putc(out, '{');
    for (size_t c = 0; c < n; c++) {
        kl_buf_puts(out, c > 0 ? "," : "");
        kl_buf_slice(out, keys[c]);
        kl_cli__json(json_array_get(row, c), out);
    }
    kl_buf_putc(out, '}');
}

void kl_cli__json_rows(const json_t *schema, const json_t *rows, bool lines, struct kl_buf *out) {
    struct kl_arena arena;
    struct kl_buf key = {0};
    size_t n = json_array_size(schema), i;
    json_t *row;
    kl_arena_init(&arena, 0);
    struct kl_slice *keys = KL_ARENA_ARRAY(&arena, struct kl_slice, n + 1);
    for (size_t c = 0; c < n; c++) {
        kl_buf_clear(&key);
        put_key(schema, c, &key);
        keys[c] = kl_arena_dup(&arena, kl_buf_view(&key));
    }
    kl_buf_puts(out, lines ? "" : "[");
    json_array_foreach(rows, i, row) {
        kl_buf_puts(out, !lines && i > 0 ? ",\n" : "");
        put_row(keys, n, row, out);
        kl_buf_puts(out, lines ? "\n" : "");
    }
    kl_buf_puts(out, lines ? "" : "]\n");
    kl_buf_deinit(&key);
    kl_arena_deinit(&arena);
}
