/* Implements redaction.h. */
#include "catalog/redaction.h"
#include "base/json.h"

#define ARENA_BYTES ((size_t)256 << 20)
#define JSON_DEPTH_MAX 8 /* dead letters of dead letters nest a row, but not this deeply */

bool kl_row_encode_key(const struct kl_table *t, const struct kl_row_view *row, struct kl_buf *out) {
    kl_auto_arena arena;
    kl_arena_init(&arena, ARENA_BYTES);
    struct kl_val key[KL_PK_COLS_MAX];
    for (size_t i = 0; i < t->n_pk; i++) {
        if (kl_table_get(t, row, t->pk[i], &arena, &key[i]) != KL_OK || key[i].null) {
            return false;
        }
    }
    return t->n_pk > 0 && kl_table_encode_pk(t, key, out, NULL) == KL_OK;
}

static bool contains(const uint32_t *ids, size_t n, uint32_t id) {
    for (size_t i = 0; i < n; i++) {
        if (ids[i] == id) {
            return true;
        }
    }
    return false;
}

static bool removes(const struct kl_redaction *r, const struct kl_column *c) {
    return c->pk_pos == 0 && (r->extent == KL_REDACT_ROW || contains(r->column_ids, r->n_columns, c->id));
}

static bool determines_owner(const struct kl_table *t, const struct kl_column *c) {
    bool is_key = c->pk_pos > 0 || c->id == t->options.owner_column;
    for (size_t i = 0; i < t->n_foreign_keys; i++) {
        is_key |= contains(t->foreign_keys[i].column_ids, t->foreign_keys[i].n_cols, c->id);
    }
    return is_key;
}

/* Encodes the columns that `r` keeps, or those that determine the owner if `r` is NULL. */
static enum kl_rc encode_part(
    const struct kl_redaction *r, const struct kl_table *t, const struct kl_row_view *row, struct kl_buf *out) {
    kl_auto_arena arena;
    kl_arena_init(&arena, ARENA_BYTES);
    struct kl_val *values = KL_ARENA_ARRAY(&arena, struct kl_val, t->n_cols + 1);
    if (values == NULL) {
        return KL_E_NOMEM;
    }
    for (unsigned i = 0; i < t->n_cols; i++) {
        values[i] = kl_val_null(t->cols[i].type.id);
        if (r != NULL ? !removes(r, &t->cols[i]) : determines_owner(t, &t->cols[i])) {
            KL_TRY(kl_table_get(t, row, i, &arena, &values[i]));
        }
    }
    struct kl_row_head head = row->head;
    head.schema_version = t->version;
    return kl_row_encode(t->layout, &head, values, out, NULL);
}

enum kl_rc kl_redact_row(
    const struct kl_redaction *r, const struct kl_table *t, const struct kl_row_view *row, struct kl_buf *out) {
    return encode_part(r, t, row, out);
}

enum kl_rc kl_reduce_row_to_keys(const struct kl_table *t, const struct kl_row_view *row, struct kl_buf *out) {
    return encode_part(NULL, t, row, out);
}

/* Implements kl_redact_json. A member that is not a column may be a wrapper, such as the payload of a dead letter. */
static void redact_object(const struct kl_redaction *r, struct kl_slice object, int depth, struct kl_buf *out) {
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    struct kl_json_walk members;
    struct kl_slice quoted, name, value;
    const char *separator = "";
    kl_buf_putc(out, '{');
    for (bool is_object = kl_json_walk(&members, object, true); is_object && kl_json_next(&members, &quoted, &value);) {
        int col = kl_json_unquote(quoted, &arena, &name, NULL) == KL_OK ? kl_table_col(r->table, name) : -1;
        bool is_removed = col >= 0 && removes(r, &r->table->cols[col]);
        if (r->extent == KL_REDACT_ROW && (is_removed || col < 0) && !kl_slice_eq_str(quoted, "\"_query\"")) {
            continue;
        }

        kl_buf_printf(out, "%s%.*s:", separator, KL_FMT(quoted));
        separator = ",";
        if (col < 0 && kl_json_kind(value) == KL_JSON_OBJECT && depth < JSON_DEPTH_MAX) {
            redact_object(r, value, depth + 1, out);
        } else {
            kl_buf_slice(out, is_removed ? KL_S("null") : value);
        }
    }
    kl_buf_putc(out, '}');
}

void kl_redact_json(const struct kl_redaction *r, struct kl_slice object, struct kl_buf *out) {
    redact_object(r, object, 0, out);
}
