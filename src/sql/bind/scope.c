/* Resolves column and relation names in a scope and in its enclosing scopes. */
#include "sql/bind/scope.h"

#include <strings.h>

#define COLUMNS_MAX 4096
#define NAME_BYTES 63 /* PostgreSQL's parser truncates identifiers to this length */

static bool is_named(const char *stored, const char *written) {
    return stored != NULL && written != NULL && strncasecmp(stored, written, NAME_BYTES) == 0;
}

/* ---- adding items ---- */

/* Reallocates the scope's column list with space for `more` additional columns. */
static enum kl_rc reserve_columns(struct kl_select_scope *s, size_t more) {
    size_t n = s->n_columns + more;
    const struct kl_scope_column **list = KL_ARENA_ARRAY(&s->planner->scratch, const struct kl_scope_column *, n + 1);
    if (n > COLUMNS_MAX) {
        return kl_planner__decline(s->planner, "a query with this many columns");
    }
    KL_TRY(kl_planner__charge(s->planner, n));
    if (list == NULL) {
        return kl_sql__no_memory(s->planner->err);
    }
    for (size_t i = 0; i < s->n_columns; i++) {
        list[i] = s->columns[i];
    }
    s->columns = list;
    return KL_OK;
}

enum kl_rc kl_scope__add(struct kl_select_scope *s, const struct kl_scope_item *item) {
    if (s->n_items >= KL_LEN(s->items)) {
        return kl_planner__decline(s->planner, "a query with this many joins");
    }
    for (size_t i = 0; i < s->n_items; i++) {
        if (is_named(s->items[i].name, item->name)) {
            return kl_planner__decline(s->planner, "a duplicate name in FROM");
        }
    }
    KL_TRY(reserve_columns(s, item->n_columns));
    s->items[s->n_items++] = *item;
    for (size_t i = 0; i < item->n_columns; i++) {
        s->columns[s->n_columns++] = &item->columns[i];
    }
    return KL_OK;
}

/* ---- USING ---- */

/* Returns the number of columns with this name at indexes `from` to `to` - 1, and stores the index of the last match in
 * *ret. */
static size_t count_named(const struct kl_select_scope *s, size_t from, size_t to, const char *name, size_t *ret) {
    size_t n = 0;
    s->planner->work += (to - from) / 8;
    for (size_t i = from; i < to; i++) {
        if (s->columns[i] != NULL && is_named(s->columns[i]->result_col.name.ptr, name)) {
            *ret = i;
            n++;
        }
    }
    return n;
}

/* Merges the two columns at the indexes in `at` into one USING column, and adds their equality to *on. The merged
 * column comes from the left side, or from the right side in a RIGHT JOIN. */
static enum kl_rc merge_pair(struct kl_select_scope *s, const size_t at[2], bool is_right, struct kl_conditions *on,
    const struct kl_scope_column **ret) {
    const struct kl_scope_column *l = s->columns[at[0]], *r = s->columns[at[1]];
    struct kl_type a = l->expr->type, b = r->expr->type;
    struct kl_expr *equal;
    bool are_integers = kl_type_is_integer(a.id) && kl_type_is_integer(b.id);
    if ((!are_integers && (a.id != b.id || a.precision != b.precision || a.scale != b.scale)) || l->is_system) {
        return kl_planner__decline(s->planner, "USING over different types");
    }
    KL_TRY(kl_expr__compare(s->planner->eb, KL_OP_EQ, l->expr, r->expr, 0, &equal, s->planner->err));
    *ret = is_right ? r : l;
    if (a.id != b.id) { /* if the USING columns have different integer types, the merged column gets the wider type */
        struct kl_scope_column *wider = KL_ARENA_NEW(&s->planner->scratch, struct kl_scope_column);
        if (wider == NULL || !kl_type_common(a, b, &a)) {
            return kl_sql__no_memory(s->planner->err);
        }
        wider->result_col = (struct kl_sink_col){.name = (*ret)->result_col.name, .type = a};
        KL_TRY(kl_expr_cast(s->planner->eb, (*ret)->expr, a, 0, &wider->expr, s->planner->err));
        *ret = wider;
    }
    return kl_conditions__add(s->planner, on, equal);
}

/* A merged column takes the position of its left column. PostgreSQL moves it to the front, but views identify their
 * columns by position, and the order must be the same if DuckDB runs the query instead. */
enum kl_rc kl_scope__merge_columns(
    struct kl_select_scope *s, const PgQuery__JoinExpr *j, size_t l, size_t r, struct kl_conditions *on) {
    size_t n = r, end = s->n_columns;
    for (size_t i = 0; i < (j->is_natural ? r - l : j->n_using_clause); i++) {
        const char *name = j->is_natural ? s->columns[l + i]->result_col.name.ptr : kl_pg__string(j->using_clause[i]);
        size_t at[2], n_left = count_named(s, l, r, name, &at[0]), n_right = count_named(s, r, end, name, &at[1]);
        if (j->is_natural && (n_right == 0 || s->columns[l + i]->is_system)) {
            continue;
        }
        if (n_left != 1 || n_right != 1) {
            return kl_planner__decline(s->planner, "this USING");
        }
        KL_TRY(merge_pair(s, at, j->jointype == PG_QUERY__JOIN_TYPE__JOIN_RIGHT, on, &s->columns[at[0]]));
        s->columns[at[1]] = NULL;
    }
    for (size_t i = r; i < end; i++) {
        if (s->columns[i] != NULL) {
            s->columns[n++] = s->columns[i];
        }
    }
    s->n_columns = n;
    return KL_OK;
}

/* ---- looking up names ---- */

/* Returns the FROM item that the first n parts of a reference name, or NULL. An exact-case match in any enclosing scope
 * takes precedence over a case-insensitive one. */
static const struct kl_scope_item *find_item(const struct kl_select_scope *s, const PgQuery__ColumnRef *ref, size_t n) {
    const char *name = kl_pg__string(ref->fields[n - 1]), *ns = n > 1 ? kl_pg__string(ref->fields[n - 2]) : NULL;
    const struct kl_scope_item *found = NULL;
    for (; s != NULL && n <= 3; s = s->outer) {
        for (size_t i = s->visible.item; i < s->n_items; i++) {
            const struct kl_scope_item *item = &s->items[i];
            bool is_it =
                is_named(item->name, name) &&
                (n == 1 || (item->table && kl_sql__is_in_namespace(s->binder.ctx, item->table, kl_pg__slice(ns))));
            if (is_it && strcmp(item->name, name) == 0) {
                return item;
            }
            found = found == NULL && is_it ? item : found;
        }
    }
    return found;
}

/* Resolves a column reference in the innermost scope that has a match, and returns the number of matches. *ret is
 * meaningful only if that number is 1. */
static size_t find_column(
    const struct kl_select_scope *s, const PgQuery__ColumnRef *ref, const struct kl_scope_column **ret) {
    const char *name = kl_pg__string(ref->fields[ref->n_fields - 1]);
    const struct kl_scope_item *item = ref->n_fields > 1 ? find_item(s, ref, ref->n_fields - 1) : NULL;
    size_t n = 0, at = 0;
    for (size_t i = 0; item != NULL && i < item->n_columns; i++) {
        if (is_named(item->columns[i].result_col.name.ptr, name)) {
            *ret = &item->columns[i];
            n++;
        }
    }
    s->planner->work += item != NULL ? item->n_columns / 8 : 0;
    for (const struct kl_select_scope *in = s; ref->n_fields == 1 && in != NULL && n == 0; in = in->outer) {
        n = count_named(in, in->visible.column, in->n_columns, name, &at);
        *ret = n > 0 ? in->columns[at] : NULL;
    }
    if (ref->n_fields == 1 && n == 0 && (item = find_item(s, ref, 1)) != NULL && item->value != NULL) {
        *ret = item->value;
        return 1;
    }
    return n;
}

const struct kl_scope_column *kl_scope__column(const struct kl_select_scope *s, const PgQuery__ColumnRef *ref) {
    const struct kl_scope_column *c;
    if (find_column(s, ref, &c) != 1) {
        return NULL;
    }
    kl_planner__count_repeated(s->planner, c->expr);
    return c;
}

enum kl_rc kl_scope__bind_column(
    struct kl_binder *b, const PgQuery__ColumnRef *ref, struct kl_expr **ret, struct kl_err *err) {
    const struct kl_scope_column *c = kl_scope__column(b->scope, ref);
    if (c == NULL) {
        return kl_fail(err, KL_E_UNSUPPORTED, "an unknown or ambiguous column name needs the analytical executor");
    }
    if (c->row != NULL) {
        return kl_fail(err, KL_E_UNSUPPORTED, "a row is not supported here");
    }
    *ret = c->expr;
    return kl_planner__charge(b->scope->planner, 1);
}

enum kl_rc kl_scope__star(
    struct kl_select_scope *s, const PgQuery__ColumnRef *ref, const struct kl_scope_column ***ret, size_t *ret_n) {
    const struct kl_scope_item *item = ref->n_fields > 1 ? find_item(s, ref, ref->n_fields - 1) : NULL;
    size_t n = item != NULL ? item->n_columns : s->n_columns;
    bool is_wide =
        s->depth == 0 && !s->binder.in->declared && s->stmt->n_distinct_clause + s->stmt->n_group_clause == 0;
    if (ref->n_fields > 1 ? item == NULL : s->n_items == 0) {
        return kl_planner__decline(s->planner, "this *");
    }
    *ret = KL_ARENA_ARRAY(&s->planner->scratch, const struct kl_scope_column *, n + 1);
    if (*ret == NULL) {
        return kl_sql__no_memory(s->planner->err);
    }
    *ret_n = 0;
    for (size_t i = 0; i < n; i++) {
        const struct kl_scope_column *c = item != NULL ? &item->columns[i] : s->columns[i];
        if ((is_wide && !c->is_hidden) || !c->is_system) {
            (*ret)[(*ret_n)++] = c;
            kl_planner__count_repeated(s->planner, c->expr);
        }
    }
    return kl_planner__charge(s->planner, n);
}

const struct kl_scope_item *kl_scope__row(const struct kl_select_scope *s, const PgQuery__ColumnRef *ref) {
    const struct kl_scope_column *c;
    const struct kl_scope_item *item;
    if (kl_pg__string(ref->fields[ref->n_fields - 1]) == NULL) {
        item = ref->n_fields > 1 ? find_item(s, ref, ref->n_fields - 1) : NULL;
    } else {
        item = ref->n_fields == 1 && find_column(s, ref, &c) == 0 ? find_item(s, ref, 1) : NULL;
    }
    for (size_t i = 0; item != NULL && i < item->n_columns; i++) {
        kl_planner__count_repeated(s->planner, item->columns[i].expr);
    }
    return item;
}

bool kl_scope__is_row(const struct kl_select_scope *s, const PgQuery__ColumnRef *ref) {
    const struct kl_scope_column *c;
    return find_column(s, ref, &c) == 1 ? c->row != NULL : kl_scope__row(s, ref) != NULL;
}

const struct kl_table *kl_sql__slot_column(const struct kl_binder *b, unsigned slot, int *ret_col) {
    if (b->scope == NULL) {
        bool is_column = b->table != NULL && slot < b->n_slots;
        *ret_col = is_column ? b->slots[slot] : KL_COL_NONE;
        return is_column ? b->table : NULL;
    }
    const struct kl_table *t = b->scope->planner->relations[kl_variable_relation(slot)]->table;
    *ret_col = t != NULL ? kl_sql__nth_column(t, kl_variable_column(slot)) : KL_COL_NONE;
    return t;
}
