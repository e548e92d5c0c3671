#include "catalog/redaction.h"
#include "base/json.h"

#define ARENA_BYTES ((size_t)256 << 20)
#define JSON_DEPTH_MAX 8 /* dead letters of dead letters nest a row, but not this deeply */

/* Appends one JSON value of a composite key without its quotes, which a BIGINT has and an INT lacks. */
static void put_key_part(struct kl_slice json, struct kl_buf *out) {
    kl_buf_lstr(out, json.len >= 2 && json.ptr[0] == '"' ? kl_slice(json.ptr + 1, json.len - 2) : json);
}

bool kl_row_key_text(const struct kl_table *t, const struct kl_row_view *row, struct kl_buf *out) {
    kl_auto_arena arena;
    kl_arena_init(&arena, ARENA_BYTES);
    for (size_t i = 0; i < t->n_pk; i++) {
        kl_auto_buf json = {0};
        struct kl_val value;
        if (kl_table_get(t, row, t->pk[i], &arena, &value) != KL_OK || value.null) {
            return false;
        }
        if (t->n_pk == 1) {
            kl_val_to_text(&value, out);
        } else {
            kl_val_to_json(&value, &json);
            put_key_part(kl_buf_view(&json), out);
        }
    }
    return t->n_pk > 0;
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
    KL_TRY_ALLOC(values != NULL, NULL);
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

enum kl_rc kl_reduce_values_to_keys(
    const struct kl_table *t, const struct kl_row_head *head, const struct kl_val *values, struct kl_buf *out) {
    kl_autofree struct kl_val *keys = kl_xcalloc(t->n_cols + 1, sizeof(*keys));
    for (size_t i = 0; i < t->n_cols; i++) {
        keys[i] = determines_owner(t, &t->cols[i]) ? values[i] : kl_val_null(t->cols[i].type.id);
    }
    return kl_row_encode(t->layout, head, keys, out, NULL);
}

/* ---- JSON ---- */

enum member { UNKNOWN, KEPT, REMOVED };

/* Decides about a member by the column of the same name. */
static enum member classify_member(const struct kl_redaction *r, struct kl_slice name) {
    int col = kl_table_col(r->table, name);
    if (col < 0) {
        return UNKNOWN;
    }
    return removes(r, &r->table->cols[col]) ? REMOVED : KEPT;
}

/* Implements kl_redact_json. An unknown member may be a wrapper, such as the payload of a dead letter. */
static void redact_object(const struct kl_redaction *r, struct kl_slice object, int depth, struct kl_buf *out) {
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    struct kl_json_walk members;
    struct kl_slice quoted, name, value;
    const char *separator = "";
    kl_buf_putc(out, '{');
    for (bool is_object = kl_json_walk(&members, object, true); is_object && kl_json_next(&members, &quoted, &value);) {
        enum member member = kl_json_unquote(quoted, &arena, &name, NULL) == KL_OK ? classify_member(r, name) : REMOVED;

        kl_buf_printf(out, "%s%.*s:", separator, KL_FMT(quoted));
        separator = ",";
        if (member == UNKNOWN && kl_json_kind(value) == KL_JSON_OBJECT && depth < JSON_DEPTH_MAX) {
            redact_object(r, value, depth + 1, out);
        } else {
            kl_buf_slice(out, member == REMOVED ? KL_S("null") : value);
        }
    }
    kl_buf_putc(out, '}');
}

void kl_redact_json(const struct kl_redaction *r, struct kl_slice object, struct kl_buf *out) {
    KL_ASSERT(r->extent == KL_REDACT_COLUMNS);
    redact_object(r, object, 0, out);
}

struct kl_table *kl_row_version_table(const struct kl_cat *cat, const struct kl_row_version *v) {
    struct kl_table *by_id = kl_cat_table_by_id(cat, v->table_id);
    if (by_id != NULL && by_id->created_us == v->table_created_us) {
        return by_id;
    }
    if (by_id != NULL && (v->schema != NULL || kl_slice_eq(by_id->qualified, v->table_name))) {
        return by_id; /* a restore gives the schemas of messages unused ids, so such an id is never ambiguous */
    }
    const char *dot = memchr(v->table_name.ptr, '.', v->table_name.len);
    size_t len = dot != NULL ? (size_t)(dot - v->table_name.ptr) : 0;
    struct kl_table *by_name =
        kl_cat_table(cat, kl_slice_head(v->table_name, len), kl_slice_from(v->table_name, len + 1));
    return by_name != NULL && by_name->type == (v->user.len > 0 ? KL_TABLE_USER : KL_TABLE_SHARED) ? by_name : by_id;
}
