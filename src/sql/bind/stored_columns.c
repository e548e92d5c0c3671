/* Finds the columns that the expressions of a table read. See stored_columns.h. */
#include "sql/bind/stored_columns.h"
#include "sql/bind/routine/compiler.h"

struct columns {
    const struct kl_table *table;
    uint16_t *list;
    size_t n;
};

static bool contains(const uint16_t *list, size_t n, ptrdiff_t col) {
    for (size_t i = 0; i < n; i++) {
        if (list[i] == col) {
            return true;
        }
    }
    return false;
}

static void add_reference(void *ctx, ProtobufCMessage *m) {
    struct columns *found = ctx;
    const PgQuery__ColumnRef *ref = (const PgQuery__ColumnRef *)m;
    int col = kl_sql__column(found->table, kl_pg__slice(kl_pg__string(ref->fields[ref->n_fields - 1])));
    if (col >= 0 && !contains(found->list, found->n, col)) {
        found->list[found->n++] = (uint16_t)col;
    }
}

size_t kl_sql_stored_columns(const struct kl_table *t, const char *expr, uint16_t *ret) {
    if (expr == NULL) {
        return 0;
    }
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    PgQuery__ParseResult *tree;
    const PgQuery__Node *root;
    if (kl_sql__parse_stored(kl_slice_str(expr), &arena, &tree, &root, &(struct kl_err){0}) != KL_OK) {
        for (size_t i = 0; i < t->n_cols; i++) {
            ret[i] = (uint16_t)i;
        }
        return t->n_cols;
    }

    struct columns found = {.table = t, .list = ret};
    kl_pg__each(tree, &pg_query__column_ref__descriptor, add_reference, &found);
    pg_query__parse_result__free_unpacked(tree, NULL);
    return found.n;
}

bool kl_sql_reads_column(const struct kl_table *t, const char *expr, const struct kl_column *c) {
    KL_ASSERT(c >= t->cols && c < t->cols + t->n_cols);
    kl_autofree uint16_t *list = kl_xcalloc(t->n_cols, sizeof(*list));
    return contains(list, kl_sql_stored_columns(t, expr, list), c - t->cols);
}

struct kl_slice kl_sql_only_column(const struct kl_table *t, const char *expr) {
    kl_autofree uint16_t *list = kl_xcalloc(t->n_cols + 1, sizeof(*list));
    return kl_sql_stored_columns(t, expr, list) == 1 ? kl_slice_str(t->cols[list[0]].name) : KL_SLICE_NONE;
}

bool *kl_sql_index_read_columns(const struct kl_table *t, const struct kl_index *x) {
    bool *is_read = kl_xcalloc(t->n_cols + 1, sizeof(*is_read));
    for (size_t i = 0; i < t->n_cols; i++) {
        is_read[i] = kl_index_uses_column(x, &t->cols[i]);
    }

    const struct kl_index_declaration *d = x->declared;
    kl_autofree uint16_t *list = kl_xcalloc(t->n_cols + 1, sizeof(*list));
    for (size_t i = 0; d != NULL && i <= d->n_parts; i++) {
        size_t n = kl_sql_stored_columns(t, i < d->n_parts ? d->parts[i].expr : d->predicate, list);
        for (size_t k = 0; k < n; k++) {
            is_read[list[k]] = true;
        }
    }
    return is_read;
}

bool kl_sql_index_reads_column(const struct kl_table *t, const struct kl_index *x, const struct kl_column *c) {
    kl_autofree bool *is_read = kl_sql_index_read_columns(t, x);
    return is_read[c - t->cols];
}

static bool is_timestamp(struct kl_type t) { return t.id == KL_T_TIMESTAMP || t.id == KL_T_DATETIME; }

bool kl_sql_type_needs_rebuild(const struct kl_table *t, const struct kl_column *c, struct kl_type type) {
    bool needs = kl_table_type_needs_rebuild(t, c, type);
    for (size_t i = 0; !needs && i < t->n_indexes; i++) {
        needs = kl_index_is_computed(&t->indexes[i]) && kl_sql_index_reads_column(t, &t->indexes[i], c);
    }

    bool changes_values = !kl_type_same(c->type, type) && !(is_timestamp(c->type) && is_timestamp(type));
    bool changes_padding = (kl_type_is_bpchar(c->type) || kl_type_is_bpchar(type)) && !kl_type_identical(c->type, type);
    bool changes_results = changes_values || changes_padding || !kl_user_type_same(c->type.labels, type.labels);
    for (size_t i = 0; !needs && changes_results && i < t->n_checks; i++) {
        needs = kl_sql_reads_column(t, t->checks[i].expr, c);
    }
    return needs;
}
