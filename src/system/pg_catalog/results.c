/* A value of regclass or a similar type is an OID during query execution, but a name in the result. This sink converts
 * those OIDs to names. */
#include "base/json.h"
#include "system/pg_catalog/internal.h"

#include <stdlib.h>

/* Returns the kind of object that a reg* type, or an array of one, refers to. Returns -1 for any other type. */
static int kind_named_by(struct kl_type t) {
    switch (t.id == KL_T_BIGINT || kl_pg_is_array(t) ? t.pg & ~KL_PG_ARRAY : KL_PG_DEFAULT) {
    case KL_PG_REGCLASS:
        return KL__PG_CLASS;
    case KL_PG_REGTYPE:
        return KL__PG_TYPE;
    case KL_PG_REGNAMESPACE:
        return KL__PG_SCHEMA;
    case KL_PG_REGROLE:
        return KL__PG_ROLE;
    case KL_PG_REGPROC:
        return KL__PG_FUNCTION;
    default:
        return -1;
    }
}

/* Records the column types, and forwards the header with scalar reg* columns changed to TEXT. */
static enum kl_rc begin_result(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct kl__pg_catalog *c = KL_CONTAINER_OF(s, struct kl__pg_catalog, result.sink);
    struct kl_sink_col *shown = KL_ARENA_ARRAY(&c->arena, struct kl_sink_col, n + 1);
    c->result.types = KL_ARENA_ARRAY(&c->arena, struct kl_type, n + 1);
    c->result.row = KL_ARENA_ARRAY(&c->arena, struct kl_val, n + 1);
    c->result.n_cols = n;
    if (shown == NULL || c->result.types == NULL || c->result.row == NULL) {
        return kl_fail(err, KL_E_TOO_LARGE, "query exceeds its memory limit");
    }
    for (size_t i = 0; i < n; i++) {
        shown[i] = cols[i];
        c->result.types[i] = cols[i].type;
        if (kind_named_by(cols[i].type) >= 0 && !kl_pg_is_array(cols[i].type)) {
            shown[i].type.id = KL_T_TEXT;
        }
    }
    return c->result.to->begin(c->result.to, shown, n, err);
}

/* Converts a JSON array of OIDs to a JSON array of names. Elements that are not numbers are copied unchanged. */
static enum kl_rc write_names(
    struct kl__pg_catalog *c, enum kl__pg_kind kind, struct kl_slice json, struct kl_buf *out, struct kl_err *err) {
    struct kl_json_walk walk;
    struct kl_slice key, element;
    struct kl_buf name = {0};
    enum kl_rc rc = KL_OK;
    kl_buf_putc(out, '[');
    for (bool ok = kl_json_walk(&walk, json, false); ok && rc == KL_OK && kl_json_next(&walk, &key, &element);) {
        int64_t oid;
        kl_buf_puts(out, out->len > 1 ? "," : "");
        kl_buf_clear(&name);
        if (kl_parse_i64(element, &oid)) {
            rc = kl__pg_write_oid(c, kind, oid, &name, err);
            kl_json_str(out, kl_buf_view(&name));
        } else {
            kl_buf_slice(out, element);
        }
    }
    kl_buf_putc(out, ']');
    kl_buf_deinit(&name);
    return rc;
}

/* Replaces the OID or array of OIDs in *v with names. The new value is valid until the next row. */
static enum kl_rc name_value(struct kl__pg_catalog *c, struct kl_type type, struct kl_val *v, struct kl_err *err) {
    enum kl__pg_kind kind = (enum kl__pg_kind)kind_named_by(type);
    bool array = kl_pg_is_array(type);
    if (v->null) {
        *v = kl_val_null(array ? v->type : KL_T_TEXT);
        return KL_OK;
    }
    struct kl_buf text = {0};
    enum kl_rc rc = kl__pg_list_objects(c, err);
    if (rc == KL_OK) {
        rc = array ? write_names(c, kind, kl_val_slice(v), &text, err) : kl__pg_write_oid(c, kind, v->i, &text, err);
    }
    *v = kl_val_str(array ? v->type : KL_T_TEXT, kl_arena_dup(&c->result.arena, kl_buf_view(&text)));
    if (rc == KL_OK && (v->s == NULL || text.failed)) {
        rc = kl_fail(err, KL_E_TOO_LARGE, "row exceeds the memory limit of a query");
    }
    kl_buf_deinit(&text);
    return rc;
}

static enum kl_rc result_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct kl__pg_catalog *c = KL_CONTAINER_OF(s, struct kl__pg_catalog, result.sink);
    kl_arena_reset(&c->result.arena);
    for (size_t i = 0; i < c->result.n_cols; i++) {
        c->result.row[i] = vals[i];
        if (kind_named_by(c->result.types[i]) >= 0) {
            KL_TRY(name_value(c, c->result.types[i], &c->result.row[i], err));
        }
    }
    return c->result.to->row(c->result.to, c->result.row, err);
}

static void end_result(struct kl_sink *s, uint64_t rows) {
    struct kl__pg_catalog *c = KL_CONTAINER_OF(s, struct kl__pg_catalog, result.sink);
    c->result.to->end(c->result.to, rows);
}

struct kl_sink *kl__pg_catalog_result(struct kl__pg_catalog *c, struct kl_sink *to) {
    c->result.sink = (struct kl_sink){.begin = begin_result, .row = result_row, .end = end_result};
    c->result.to = to;
    return &c->result.sink;
}
