/* Builds the SQL that exposes segment files as a relation in a DuckDB query. */
#include "duckdb/api.h"
#include "parquet/internal.h"

bool kl_parquet_is_plain(const struct kl_table *table, const struct kl_segment *s) {
    const struct kl_table_version *v = kl_parquet__version(table, s->schema_version);
    bool plain = v && !v->recast;
    for (size_t i = 0; plain && i < table->n_cols; i++) {
        plain = v->from_current[i] >= 0 || table->cols[i].missing.null;
    }
    return plain;
}

/* Appends a file name as a string literal for read_parquet, escaping quotes and glob characters. */
static void put_file(struct kl_buf *sql, const char *file) {
    kl_buf_putc(sql, '\'');
    for (const char *p = file; *p; p++) {
        if (*p == '*' || *p == '?' || *p == '[') {
            kl_buf_printf(sql, "[%c]", *p);
            continue;
        }
        kl_buf_puts(sql, *p == '\'' ? "'" : "");
        kl_buf_putc(sql, *p);
    }
    kl_buf_putc(sql, '\'');
}

static void put_column(const struct kl_table *t, const struct kl_table_version *v, size_t i, struct kl_buf *out) {
    if (v->from_current[i] >= 0) {
        kl_buf_printf(out, "CAST(\"%s\" AS ", v->cols[v->from_current[i]].name);
    } else {
        kl_buf_puts(out, "CAST(NULL AS ");
    }
    kl_duckdb_type_name(t->cols[i].type, out);
    kl_buf_printf(out, ") AS \"%s\", ", t->cols[i].name);
}

void kl_parquet_select(const struct kl_table *table, const struct kl_segment *segments, const char *const *files,
    size_t n, const char *dead, struct kl_buf *out) {
    const struct kl_table_version *v = kl_parquet__version(table, segments[0].schema_version);
    uint64_t tombstones = 0;
    kl_buf_puts(out, "SELECT ");
    for (size_t i = 0; i < table->n_cols; i++) {
        put_column(table, v, i, out);
    }
    kl_buf_puts(out, "_seq, false AS _deleted FROM read_parquet([");
    for (size_t i = 0; i < n; i++) {
        kl_buf_puts(out, i > 0 ? "," : "");
        put_file(out, files[i]);
        tombstones += segments[i].tombstones;
    }
    kl_buf_puts(out, "], hive_partitioning = false)");
    if (dead) {
        kl_buf_printf(out, " ANTI JOIN %s USING (_seq)", dead);
    }
    kl_buf_puts(out, tombstones > 0 ? " WHERE NOT _deleted" : "");
}
