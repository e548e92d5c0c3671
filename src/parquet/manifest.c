/* Generates manifest.json, which describes the segment files in its directory for users and external tools. The server
 * does not read it. */
#include "parquet/internal.h"

static struct kl_slice last_part(const char *path) {
    const char *slash = strrchr(path, '/');
    return kl_slice_str(slash ? slash + 1 : path);
}

static void put_stats(const struct kl_segment *s, struct kl_buf *out) {
    for (size_t i = 0; i < s->n_cols; i++) {
        const struct kl_segment_col *c = &s->cols[i];
        kl_buf_printf(out, "%s\"%u\":{\"min\":", i > 0 ? "," : "", c->column_id);
        kl_val_to_json(&c->min, out);
        kl_buf_puts(out, ",\"max\":");
        kl_val_to_json(&c->max, out);
        kl_buf_puts(out, ",\"null_count\":");
        kl_buf_u64(out, c->nulls);
        kl_buf_putc(out, '}');
    }
}

static void put_segment(const struct kl_segment *s, struct kl_buf *out) {
    kl_buf_puts(out, "{\"id\":");
    kl_json_str(out, last_part(s->path));
    kl_buf_puts(out, ",\"path\":");
    kl_json_str(out, last_part(s->path));
    kl_buf_puts(out, ",\"column_stats\":{");
    put_stats(s, out);
    kl_buf_printf(out,
        "},\"min_seq\":\"%lld\",\"max_seq\":\"%lld\",\"row_count\":%llu,\"size_bytes\":%llu,"
        "\"created_at\":%lld,\"schema_version\":%u,\"status\":\"committed\"}",
        (long long)s->first_seq, (long long)s->last_seq, (unsigned long long)s->rows, (unsigned long long)s->bytes,
        (long long)(s->created_us / 1000), s->schema_version);
}

void kl_manifest_json(const struct kl_manifest *m, struct kl_buf *out) {
    int64_t created_us = m->now_us;
    uint64_t highest = 0;
    for (size_t i = 0; i < m->n_segments; i++) {
        created_us = KL_MIN(created_us, m->segments[i].created_us);
        highest = KL_MAX(highest, m->segments[i].number);
    }
    kl_buf_puts(out, "{\"table_id\":");
    kl_json_str(out, m->table->qualified);
    kl_buf_puts(out, ",\"user_id\":");
    if (m->user.len > 0) {
        kl_json_str(out, m->user);
    } else {
        kl_buf_puts(out, "null");
    }
    kl_buf_printf(out, ",\"version\":%llu,\"created_at\":%lld,\"updated_at\":%lld,\"segments\":[",
        (unsigned long long)(m->n_segments > 0 ? highest + 1 : 0), (long long)(created_us / 1000),
        (long long)(m->now_us / 1000));
    for (size_t i = 0; i < m->n_segments; i++) {
        kl_buf_puts(out, i > 0 ? "," : "");
        put_segment(&m->segments[i], out);
    }
    kl_buf_printf(
        out, "],\"last_sequence_number\":%llu,\"files\":null,\"vector_indexes\":{}}", (unsigned long long)highest);
}
