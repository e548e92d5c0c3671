/* Reads and releases the versions of a result; see rows.h. */
#include "live/rows.h"

#include <stdlib.h>

void kl_live__schema_unref(struct kl_live__schema *s) {
    if (s != NULL && --s->refs == 0) {
        kl_buf_deinit(&s->labels);
        free(s->cols);
        free(s->row_key);
        free(s->order);
        free(s);
    }
}

struct kl_live__rows *kl_live__rows_ref(struct kl_live__rows *v) {
    v->refs++;
    return v;
}

void kl_live__rows_unref(struct kl_live__rows *v) {
    if (v == NULL || --v->refs > 0) {
        return;
    }
    kl_live__schema_unref(v->schema);
    if (--v->block->refs == 0) {
        free(v->block);
    }
    free(v);
}

size_t kl_live__rows_bytes(const struct kl_live__rows *v) {
    const struct kl_live__schema *s = v->schema;
    size_t schema_bytes = sizeof(*s) + s->labels.cap + s->n_cols * sizeof(*s->cols);
    return sizeof(*v) + v->n * sizeof(*v->at) + v->block->capacity + schema_bytes;
}

size_t kl_live__rows_json_bytes(const struct kl_live__rows *v) { return v->text_bytes + v->n * v->schema->labels.len; }

uint64_t kl_live__rows_digest(const struct kl_live__rows *v) {
    uint64_t sum = 0;
    for (size_t i = 0; i < v->n; i++) {
        sum += v->at[i].hash;
    }
    return sum;
}

static int compare_descending(const void *a, const void *b) {
    int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;
    return (x < y) - (x > y);
}

int64_t kl_live__rows_newest_from(const struct kl_live__rows *v, size_t n) {
    if (!v->schema->has_seq || n >= v->n) {
        return 0;
    }
    kl_autofree int64_t *sorted = kl_xmalloc(v->n * sizeof(*sorted));
    for (size_t i = 0; i < v->n; i++) {
        sorted[i] = v->at[i].seq;
    }
    qsort(sorted, v->n, sizeof(*sorted), compare_descending);
    return sorted[n] + 1;
}

/* ---- rows as JSON ---- */

void kl_live__put_member(struct kl_buf *out, struct kl_slice label, const char *prefix, struct kl_slice value) {
    kl_buf_puts(out, out->len > 0 && out->data[out->len - 1] != '{' ? "," : "");
    kl_buf_slice(out, label);
    kl_buf_puts(out, prefix);
    kl_buf_slice(out, value);
}

void kl_live__put_position(
    const struct kl_live__schema *s, struct kl_slice labels, int64_t position, struct kl_buf *out) {
    if (kl_live__has_positions(s)) {
        kl_live__put_member(out, kl_live__next_cell(&labels), "", KL_S(""));
        kl_buf_i64(out, s->order[s->n_order - 1].descending ? -position : position);
    }
}

void kl_live__put_row(const struct kl_live__schema *s, struct kl_live__cells row, struct kl_buf *out) {
    struct kl_slice labels = kl_buf_view(&s->labels);
    kl_buf_putc(out, '{');
    for (size_t c = 0; c < s->n_cells; c++) {
        if (c > 0) {
            kl_buf_putc(out, ',');
        }
        kl_buf_slice(out, kl_live__next_cell(&labels));
        kl_buf_slice(out, kl_live__next_cell(&row.text));
    }
    kl_live__put_position(s, labels, row.position, out);
    kl_buf_putc(out, '}');
}
