/* Builds the rows of one relation, with values assigned by column name, and then returns them as a source. Only the
 * columns that the statement reads are stored. */
#include "system/pg_catalog/internal.h"

#include <stdlib.h>

struct kl__pg_row {
    struct kl__pg_row *next;
    struct kl_val vals[];
};

static enum kl_rc next_row(struct kl_source *s, struct kl_val *row, struct kl_err *err) {
    struct kl__pg_rows *r = KL_CONTAINER_OF(s, struct kl__pg_rows, source);
    if (r->first == NULL && r->accounts != NULL) {
        KL_TRY(kl__pg_accounts_next(r, err));
    }
    if (r->first == NULL) {
        return KL_E_END;
    }
    for (size_t i = 0; i < r->n_slots; i++) {
        row[i] = r->first->vals[i];
    }
    r->first = r->first->next;
    return KL_OK;
}

static void close_rows(struct kl_source *s) {
    struct kl__pg_rows *r = KL_CONTAINER_OF(s, struct kl__pg_rows, source);
    kl__pg_accounts_free(r->accounts);
    kl_buf_deinit(&r->text);
    kl_arena_deinit(&r->arena);
    free(r->slot_of);
    free(r);
}

struct kl__pg_rows *kl__pg_rows_new(
    struct kl__pg_catalog *c, const struct kl_table *relation, const int16_t *slots, size_t n_slots) {
    struct kl__pg_rows *r = kl_xcalloc(1, sizeof(*r));
    r->source = (struct kl_source){.next = next_row, .close = close_rows, .n_first = n_slots};
    r->catalog = c;
    r->relation = relation;
    r->slots = slots;
    r->n_slots = n_slots;
    r->slot_of = kl_xmalloc(relation->n_cols * sizeof(*r->slot_of));
    memset(r->slot_of, -1, relation->n_cols * sizeof(*r->slot_of));
    for (size_t i = 0; i < n_slots; i++) {
        if (slots[i] >= 0) {
            r->slot_of[slots[i]] = (int16_t)i;
        }
    }
    kl_arena_init(&r->arena, c->arena.limit);
    r->arena.charge = c->arena.charge;
    return r;
}

static struct kl_val number_as(struct kl__pg_rows *r, struct kl_type type, int64_t i) {
    char letter = (char)i;
    if (type.id == KL_T_TEXT) {
        return i == 0 ? kl_val_text(KL_S("")) : kl__pg_copy(r, kl_slice(&letter, 1));
    }
    if (kl_type_is_float(type.id)) {
        return (struct kl_val){.type = type.id, .d = (double)i};
    }
    return type.id == KL_T_BOOLEAN ? kl_val_bool(i != 0) : kl_val_int(type.id, i);
}

/* Returns the value of a column that has not been set. Tools read xmin to detect changed definitions, so the xmin of
 * every row changes with the catalog. */
static struct kl_val initial_value(struct kl__pg_rows *r, int column) {
    if (column == KL_COL_SEQ) {
        return kl_val_i64(kl_pg_relation_at(r->relation->id - KL_PG_TABLE_BASE)->oid);
    }
    if (column == KL_COL_DELETED) {
        return kl_val_i64(kl__pg_xid(r->catalog));
    }
    const struct kl_column *col = &r->relation->cols[column];
    return col->nullable ? kl_val_null(col->type.id) : number_as(r, col->type, 0);
}

void kl__pg_new_row(struct kl__pg_rows *r) {
    struct kl__pg_row *row = kl_arena_alloc(&r->arena, sizeof(*row) + r->n_slots * sizeof(*row->vals));
    r->failed |= row == NULL;
    if (r->failed) {
        return;
    }
    row->next = NULL;
    for (size_t i = 0; i < r->n_slots; i++) {
        row->vals[i] = initial_value(r, r->slots[i]);
    }
    *(r->last != NULL ? &r->last->next : &r->first) = row;
    r->last = row;
    r->column = 0;
}

/* Returns the index of the named column, which must exist. The search starts at the previous match, because columns are
 * usually set in order. */
static size_t find_column(struct kl__pg_rows *r, const char *name) {
    for (size_t tried = 0; strcmp(r->relation->cols[r->column].name, name) != 0; tried++) {
        KL_ASSERT(tried < r->relation->n_cols);
        r->column = (r->column + 1) % r->relation->n_cols;
    }
    return r->column;
}

void kl__pg_set(struct kl__pg_rows *r, const struct kl__pg_cell *cells, size_t n) {
    for (size_t i = 0; i < n && !r->failed; i++) {
        size_t col = find_column(r, cells[i].column);
        struct kl_type type = r->relation->cols[col].type;
        struct kl_val v = cells[i].value;
        if (r->slot_of[col] >= 0) {
            v = !v.null && v.type == KL_T_BIGINT ? number_as(r, type, v.i) : v;
            v.type = type.id;
            r->last->vals[r->slot_of[col]] = v;
        }
    }
}

bool kl__pg_is_read(const struct kl__pg_rows *r, const char *column) {
    return r->slot_of[kl_table_col(r->relation, kl_slice_str(column))] >= 0;
}

struct kl_val kl__pg_copy(struct kl__pg_rows *r, struct kl_slice text) {
    struct kl_slice copy = kl_arena_dup(&r->arena, text);
    r->failed |= copy.ptr == NULL;
    return kl_val_text(copy);
}

struct kl_val kl__pg_take_text(struct kl__pg_rows *r) {
    struct kl_val v = r->text.len > 0 ? kl__pg_copy(r, kl_buf_view(&r->text)) : kl_val_null(KL_T_TEXT);
    r->failed |= r->text.failed;
    kl_buf_clear(&r->text);
    return v;
}

struct kl_val kl__pg_numbers(struct kl__pg_rows *r, const int64_t *numbers, size_t n) {
    kl_buf_putc(&r->text, '[');
    for (size_t i = 0; i < n; i++) {
        kl_buf_printf(&r->text, "%s%lld", i > 0 ? "," : "", (long long)numbers[i]);
    }
    kl_buf_putc(&r->text, ']');
    return kl__pg_take_text(r);
}

struct kl_val kl__pg_attnums(struct kl__pg_rows *r, const struct kl_table *t, const uint16_t *cols, size_t n) {
    for (size_t i = 0; i < n; i++) {
        kl_buf_printf(&r->text, "%c%d%s", i > 0 ? ',' : '[', kl_pg_attnum(t, &t->cols[cols[i]]), i + 1 == n ? "]" : "");
    }
    return kl__pg_take_text(r);
}
