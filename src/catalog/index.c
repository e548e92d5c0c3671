/* Declarations of indexes (index.h). Any thread. */
#include "catalog/index.h"
#include "catalog/internal.h"

const char *const kl_access_method_names[] = {"btree", "text", "hnsw", "hash", "gin", "gist", "brin", "ivfflat"};
const char *const kl_collation_names[] = {"default", "C", "POSIX"};

bool kl_index_uses_column(const struct kl_index *x, const struct kl_column *c) {
    const struct kl_index_declaration *d = x->declared;
    bool lists = false;
    for (size_t i = 0; i < x->n_cols; i++) {
        lists |= x->column_ids[i] == c->id;
    }
    for (size_t i = 0; d != NULL && i < d->n_parts; i++) {
        lists |= d->parts[i].expr == NULL && kl_slice_ieq_str(kl_slice_str(c->name), d->parts[i].name);
    }
    return lists;
}

bool kl_catalog__index_rename_column(
    struct kl_index *x, struct kl_slice from, struct kl_slice to, struct kl_arena *arena) {
    if (x->declared == NULL) {
        return true;
    }
    struct kl_index_declaration *d = KL_ARENA_NEW(arena, struct kl_index_declaration);
    if (d == NULL) {
        return false;
    }
    *d = *x->declared;
    x->declared = d;
    bool ok = true;
    for (struct kl_index_part *p = d->parts; ok && p < d->parts + d->n_parts; p++) {
        if (p->expr == NULL && kl_slice_ieq_str(from, p->name)) {
            p->name = kl_catalog__text(arena, to);
            ok = p->name != NULL;
        }
    }
    return ok;
}

const char *kl_index_key_text(const struct kl_table *t, const struct kl_index *x, size_t i) {
    if (x == NULL) {
        return t->cols[t->pk[i]].name;
    }
    return x->cols[i] == KL_INDEX_EXPRESSION ? x->declared->parts[i].expr : t->cols[x->cols[i]].name;
}

struct kl_index_declaration kl_index_declaration(const struct kl_table *t, const struct kl_index *x) {
    if (x != NULL && x->declared != NULL) {
        return *x->declared;
    }
    struct kl_index_declaration d = {.method = x != NULL ? (enum kl_access_method)x->method : KL_USING_BTREE};
    d.n_parts = d.n_keys = x != NULL ? x->n_cols : t->n_pk;
    for (size_t i = 0; i < d.n_keys; i++) {
        d.parts[i].name = kl_index_key_text(t, x, i);
    }
    for (size_t i = 0; x == NULL && i < t->n_pk_included; i++) {
        const struct kl_column *c = t->cols;
        while (c->id != t->pk_included[i]) { /* the decoder has checked that the column exists */
            c++;
        }
        d.parts[d.n_parts++].name = c->name;
    }
    for (uint8_t i = 0; d.method == KL_USING_HNSW && i < KL_OPERATOR_CLASSES; i++) {
        if (kl_operator_classes[i].method == d.method && kl_operator_classes[i].metric == kl_index_hnsw(x).metric) {
            d.parts[0].operator_class = i;
        }
    }
    return d;
}

void kl_index_print(const struct kl_index_declaration *d, bool pretty, const char *extension_prefix,
    void (*put_name)(const char *, struct kl_buf *), struct kl_buf *out) {
    static const char *const orders[] = {"", " DESC NULLS LAST", " NULLS FIRST", " DESC"};
    kl_buf_printf(out, " USING %s (", kl_access_method_names[d->method]);
    for (size_t i = 0; i < d->n_parts; i++) {
        const struct kl_index_part *p = &d->parts[i];
        if (i > 0) {
            kl_buf_puts(out, i == d->n_keys ? ") INCLUDE (" : ", ");
        }
        if (p->expr == NULL) {
            put_name(p->name, out);
        } else {
            kl_buf_printf(out, !pretty && p->expr[0] == '(' ? "(%s)" : "%s", p->expr);
        }
        if (p->collation != KL_COLLATE_DEFAULT) {
            kl_buf_printf(out, " COLLATE \"%s\"", kl_collation_names[p->collation]);
        }
        if (!kl_operator_classes[p->operator_class].is_default) {
            kl_buf_printf(out, " %s%s", kl_operator_class_extension(p->operator_class) != NULL ? extension_prefix : "",
                kl_operator_classes[p->operator_class].name);
        }
        kl_buf_puts(out, orders[p->order]);
    }
    kl_buf_puts(out, d->nulls_not_distinct ? ") NULLS NOT DISTINCT" : ")");
    if (d->with != NULL) {
        kl_buf_puts(out, " WITH (");
        for (const char *c = d->with; *c != 0; c++) {
            if (*c == ',') {
                kl_buf_puts(out, "', ");
            } else {
                kl_buf_printf(out, *c == '=' ? "%c'" : "%c", *c);
            }
        }
        kl_buf_puts(out, "')");
    }
    if (d->predicate != NULL) {
        kl_buf_printf(out, pretty ? " WHERE %s" : " WHERE (%s)", d->predicate);
    }
}

void kl_index_print_constraint(
    const struct kl_index_declaration *d, void (*put_name)(const char *, struct kl_buf *), struct kl_buf *out) {
    kl_buf_puts(out, d->nulls_not_distinct ? " NULLS NOT DISTINCT (" : " (");
    for (size_t i = 0; i < d->n_parts; i++) {
        if (i > 0) {
            kl_buf_puts(out, i == d->n_keys ? ") INCLUDE (" : ", ");
        }
        put_name(d->parts[i].name, out);
    }
    kl_buf_putc(out, ')');
}

bool kl_table_key_lists_column(const struct kl_table *t, const struct kl_column *c) {
    bool lists = c->pk_pos > 0;
    for (size_t i = 0; i < t->n_pk_included; i++) {
        lists |= t->pk_included[i] == c->id;
    }
    return lists;
}

struct kl_included kl_index_included(const struct kl_index_declaration *d, struct kl_slice space[KL_INDEX_PARTS_MAX]) {
    for (size_t i = d->n_keys; i < d->n_parts; i++) {
        space[i - d->n_keys] = kl_slice_str(d->parts[i].name);
    }
    return (struct kl_included){space, d->n_parts - d->n_keys};
}

struct kl_index_def kl_index_definition(
    const struct kl_table *t, const struct kl_index *x, struct kl_slice space[KL_INDEX_COLS_MAX]) {
    for (size_t i = 0; i < x->n_cols; i++) {
        space[i] = x->cols[i] == KL_INDEX_EXPRESSION ? KL_SLICE_NONE : kl_slice_str(t->cols[x->cols[i]].name);
    }
    return (struct kl_index_def){.name = kl_slice_str(x->name),
        .cols = space,
        .n_cols = x->n_cols,
        .unique = x->unique,
        .constraint = x->constraint,
        .declared = x->declared,
        .method = x->method,
        .comment = x->comment,
        .options = kl_slice_str(x->options)};
}
