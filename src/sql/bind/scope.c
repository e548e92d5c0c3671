/* Resolves column and relation names in a scope and in its enclosing scopes. */
#include "sql/bind/scope.h"
#include "sql/expr/domain_check.h"
#include "sql/expr/uses.h"

#include <strings.h>

#define COLUMNS_MAX 32767
#define NAME_BYTES 63 /* PostgreSQL's parser truncates identifiers to this length */

static bool is_named(const char *stored, const char *written) {
    return stored != NULL && written != NULL && strncasecmp(stored, written, NAME_BYTES) == 0;
}

void kl_scope__record_use(const struct kl_scope_column *c, int location, size_t star_position) {
    kl_uses__add(&(struct kl_use){.kind = KL_USE_COLUMN,
        .location = location,
        .star_position = star_position,
        .name = c->result_col.name.ptr,
        .qualifier = c->qualifier,
        .depth = c->depth,
        .table = c->table,
        .column = c->column,
        .type_id = kl_type_enum(c->expr->type) != NULL ? c->expr->type.labels->created_us : 0});
}

/* ---- adding items ---- */

/* Reallocates the scope's column list with space for `more` additional columns. */
static enum kl_rc reserve_columns(struct kl_select_scope *s, size_t more) {
    size_t n = s->n_columns + more;
    const struct kl_scope_column **list = KL_ARENA_ARRAY(&s->planner->scratch, const struct kl_scope_column *, n + 1);
    if (n > COLUMNS_MAX) {
        return kl_planner__too_many(s->planner, "a join", COLUMNS_MAX, "columns");
    }
    KL_TRY(kl_planner__charge(s->planner, n));
    KL_TRY_ALLOC(list != NULL, s->planner->err);
    for (size_t i = 0; i < s->n_columns; i++) {
        list[i] = s->columns[i];
    }
    s->columns = list;
    return KL_OK;
}

enum kl_rc kl_scope__add(struct kl_select_scope *s, const struct kl_scope_item *item) {
    if (s->n_items >= KL_LEN(s->items)) {
        return kl_planner__too_many(s->planner, "a join", KL_QUERY_RELATIONS_MAX, "tables");
    }
    for (size_t i = 0; i < s->n_items; i++) {
        const struct kl_scope_item *other = &s->items[i];
        bool differ_in_namespace = other->table != NULL && item->table != NULL && other->table != item->table;
        if (other->name != NULL && item->name != NULL && strcmp(other->name, item->name) == 0 && !differ_in_namespace) {
            return kl_scope__fail(
                s, KL_STATE_DUPLICATE_ALIAS, -1, "table name \"%s\" specified more than once", item->name);
        }
    }
    KL_TRY(reserve_columns(s, item->n_columns));
    s->items[s->n_items++] = *item;
    for (size_t i = 0; i < item->n_columns; i++) {
        item->columns[i].qualifier = item->name;
        item->columns[i].depth = s->depth;
        s->columns[s->n_columns++] = &item->columns[i];
    }
    return KL_OK;
}

enum kl_rc kl_scope__copy_columns(struct kl_select_scope *s, size_t from, size_t to, struct kl_scope_item *item) {
    item->columns = KL_ARENA_ARRAY(&s->planner->scratch, struct kl_scope_column, to - from + 1);
    KL_TRY_ALLOC(item->columns != NULL, s->planner->err);
    for (size_t i = from; i < to; i++) {
        if (!s->columns[i]->is_system) {
            item->columns[item->n_columns++] = *s->columns[i];
        }
    }
    return KL_OK;
}

/* ---- USING ---- */

/* The columns that have a name. If some have it in the same case, only those count. */
struct matches {
    size_t n;
    bool are_exact;
};

/* Counts column c if it matches the name, and returns true if it does. */
static bool add_match(struct matches *m, const struct kl_scope_column *c, const char *name) {
    if (c == NULL || !is_named(c->result_col.name.ptr, name)) {
        return false;
    }
    bool is_exact = strcmp(c->result_col.name.ptr, name) == 0;
    if (is_exact && !m->are_exact) {
        *m = (struct matches){.are_exact = true};
    }
    m->n += is_exact == m->are_exact;
    return is_exact == m->are_exact;
}

/* Returns the number of columns with this name at indexes `from` to `to` - 1, and stores the index of the last match in
 * *ret. */
static size_t count_named(const struct kl_select_scope *s, size_t from, size_t to, const char *name, size_t *ret) {
    struct matches m = {0};
    s->planner->work += (to - from) / 8;
    for (size_t i = from; i < to; i++) {
        if (add_match(&m, s->columns[i], name)) {
            *ret = i;
        }
    }
    return m.n;
}

/* Merges the two columns at the indexes in `at` into one USING column of their common type, and adds their equality to
 * *on. The merged column has the value of the side that is not NULL-extended. */
static enum kl_rc merge_pair(struct kl_select_scope *s, const size_t at[2], PgQuery__JoinType kind,
    struct kl_conditions *on, const struct kl_scope_column **ret) {
    struct kl_planner *p = s->planner;
    const struct kl_scope_column *l = s->columns[at[0]], *r = s->columns[at[1]];
    bool is_right = kind == PG_QUERY__JOIN_TYPE__JOIN_RIGHT;
    struct kl_scope_column *merged = KL_ARENA_NEW(&p->scratch, struct kl_scope_column);
    struct kl_expr *pair[] = {l->expr, r->expr}, *equal;
    KL_TRY_ALLOC(merged != NULL, p->err);
    kl_scope__record_use(l, -1, 0);
    kl_scope__record_use(r, -1, 0);
    const struct kl_user_type *domain = kl_expr_common_domain(pair, 2);
    *merged = is_right ? *r : *l;
    if (kind == PG_QUERY__JOIN_TYPE__JOIN_FULL || l->expr->type.id != r->expr->type.id ||
        !kl_user_type_same(kl_type_enum(l->expr->type), kl_type_enum(r->expr->type)) ||
        kl_type_is_bpchar(l->expr->type) != kl_type_is_bpchar(r->expr->type)) {
        merged->result_col = (struct kl_sink_col){.name = merged->result_col.name};
        KL_TRY(kl_expr__unify(p->eb, pair, 2, "JOIN/USING", 0, &merged->result_col.type, p->err));
        merged->expr = pair[is_right];
        merged->qualifier = NULL; /* the column differs from those of both sides */
    }
    if (kind == PG_QUERY__JOIN_TYPE__JOIN_FULL) {
        KL_TRY(kl_expr_call(p->eb, KL_S("coalesce"), pair, 2, 0, &merged->expr, p->err));
    }
    KL_TRY(kl_expr_set_domain(p->eb, domain, &merged->expr, p->err));
    *ret = merged;
    KL_TRY(kl_expr_op(p->eb, KL_S("="), l->expr, r->expr, 0, &equal, p->err));
    return kl_conditions__add(p, on, equal);
}

static enum kl_rc check_using(struct kl_select_scope *s, const char *name, size_t n_matches, const char *side) {
    if (n_matches == 0) {
        return kl_fail_state(s->planner->err, KL_E_EXEC, KL_STATE_UNDEFINED_COLUMN,
            "column \"%s\" specified in USING clause does not exist in %s table", name, side);
    }
    if (n_matches > 1) {
        return kl_fail_state(s->planner->err, KL_E_EXEC, KL_STATE_AMBIGUOUS_COLUMN,
            "common column name \"%s\" appears more than once in %s table", name, side);
    }
    return KL_OK;
}

enum kl_rc kl_scope__merge_columns(
    struct kl_select_scope *s, const PgQuery__JoinExpr *j, size_t l, size_t r, struct kl_conditions *on) {
    size_t n = r, end = s->n_columns, n_merged = 0;
    for (size_t i = 0; i < (j->is_natural ? r - l : j->n_using_clause); i++) {
        const char *name = j->is_natural ? s->columns[l + i]->result_col.name.ptr : kl_pg__string(j->using_clause[i]);
        size_t at[2] = {0}, n_left = count_named(s, l, r, name, &at[0]), n_right = count_named(s, r, end, name, &at[1]);
        const struct kl_scope_column *merged = NULL;
        KL_TRY(kl_planner__charge(s->planner, 1));
        if (j->is_natural && (n_right == 0 || s->columns[l + i]->is_system)) {
            continue;
        }
        KL_TRY(check_using(s, name, n_left, "left"));
        if (at[0] < l + n_merged) {
            return kl_scope__fail(
                s, KL_STATE_DUPLICATE_COLUMN, -1, "column name \"%s\" appears more than once in USING clause", name);
        }
        KL_TRY(check_using(s, name, n_right, "right"));
        KL_TRY(merge_pair(s, at, j->jointype, on, &merged));
        for (size_t k = at[0]; k > l + n_merged; k--) {
            s->columns[k] = s->columns[k - 1];
        }
        s->columns[l + n_merged++] = merged;
        s->columns[at[1]] = NULL;
    }
    for (size_t i = r; i < end; i++) {
        if (s->columns[i] != NULL) {
            s->columns[n++] = s->columns[i];
        }
    }
    if (j->join_using_alias != NULL) {
        struct kl_scope_item item = {.name = j->join_using_alias->aliasname};
        KL_TRY(kl_scope__copy_columns(s, l, l + n_merged, &item));
        KL_TRY(kl_scope__add(s, &item));
    }
    s->n_columns = n;
    return KL_OK;
}

/* ---- looking up names ---- */

static void note_reference(const struct kl_select_scope *s) {
    ((struct kl_select_scope *)s)->last_reference = ++s->planner->work;
}

/* Returns the FROM item that the first n parts of a reference name, or NULL if there is not exactly one. An
 * exact-case match in any enclosing scope takes precedence over a case-insensitive one. */
static const struct kl_scope_item *find_item(const struct kl_select_scope *s, const PgQuery__ColumnRef *ref, size_t n) {
    const char *name = kl_pg__string(ref->fields[n - 1]), *ns = n > 1 ? kl_pg__string(ref->fields[n - 2]) : NULL;
    const struct kl_scope_item *found = NULL;
    const struct kl_select_scope *found_in = NULL;
    size_t n_exact = 0;
    for (; s != NULL && n <= 3 && n_exact == 0; s = s->outer) {
        for (size_t i = s->visible.item; i < s->n_items; i++) {
            const struct kl_scope_item *item = &s->items[i];
            bool is_it =
                is_named(item->name, name) &&
                (n == 1 || (item->table && kl_sql__is_in_namespace(s->binder.ctx, item->table, kl_pg__slice(ns))));
            if (is_it && strcmp(item->name, name) == 0) {
                found_in = s;
                found = item;
                n_exact++;
            }
            if (found == NULL && is_it) {
                found = item;
                found_in = s;
            }
        }
    }
    if (found != NULL) {
        note_reference(found_in);
    }
    return n_exact <= 1 ? found : NULL;
}

/* Resolves a column reference in the innermost scope that has a match, and returns the number of matches. *ret is
 * meaningful only if that number is 1. */
static size_t find_column(
    const struct kl_select_scope *s, const PgQuery__ColumnRef *ref, const struct kl_scope_column **ret) {
    const char *name = kl_pg__string(ref->fields[ref->n_fields - 1]);
    const struct kl_scope_item *item = ref->n_fields > 1 ? find_item(s, ref, ref->n_fields - 1) : NULL;
    struct matches m = {0};
    for (size_t i = 0; item != NULL && i < item->n_columns; i++) {
        if (add_match(&m, &item->columns[i], name)) {
            *ret = &item->columns[i];
        }
    }
    size_t n = m.n, at = 0;
    s->planner->work += item != NULL ? item->n_columns / 8 : 0;
    for (const struct kl_select_scope *in = s; ref->n_fields == 1 && in != NULL; in = in->outer) {
        bool is_hidden = n > 0 && in->conflict == KL_CONFLICT_USE_COLUMN;
        size_t n_here = is_hidden ? 0 : count_named(in, in->visible.column, in->n_columns, name, &at);
        if (n_here > 0) {
            n = in->conflict == KL_CONFLICT_ERROR ? n + n_here : n_here;
            *ret = in->columns[at];
            note_reference(in);
        }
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
    kl_scope__record_use(c, ref->location, 0);
    kl_planner__count_repeated(s->planner, c->expr);
    return c;
}

static void hint_alias(const struct kl_select_scope *s, const char *table, struct kl_err *err) {
    for (const struct kl_scope_item *item = s->items; err != NULL && item < s->items + s->n_items; item++) {
        if (item->hidden_name != NULL && strcmp(item->hidden_name, table) == 0) {
            kl_err_hint(err, "Perhaps you meant to reference the table alias \"%s\".", item->name);
        }
    }
}

/* Suggests the column whose name is closest to `name`, in the FROM item `table` or, if that is NULL, in any item. */
static void hint_column(const struct kl_select_scope *s, const char *table, struct kl_slice name, struct kl_err *err) {
    size_t best = KL_MAX(name.len / 3, (size_t)1) + 1;
    for (const struct kl_scope_item *item = s->items; err != NULL && item < s->items + s->n_items; item++) {
        bool matches = item->name != NULL && (table == NULL || strcmp(item->name, table) == 0);
        for (size_t i = 0; matches && i < item->n_columns; i++) {
            struct kl_slice near = item->columns[i].result_col.name;
            if (kl_sql__work(name.len * near.len, NULL) != KL_OK) {
                return;
            }
            size_t distance = kl_slice_distance(name, near);
            if (distance > 0 && distance < best && !item->columns[i].is_system) {
                best = distance;
                kl_err_hint(err, "Perhaps you meant to reference the column \"%s.%.*s\".", item->name, KL_FMT(near));
            }
        }
    }
}

/* Reports why a reference does not resolve to a column. */
static enum kl_rc fail_reference(const struct kl_select_scope *s, const PgQuery__ColumnRef *ref, struct kl_err *err) {
    const char *name = kl_pg__string(ref->fields[ref->n_fields - 1]);
    const char *table = ref->n_fields > 1 ? kl_pg__string(ref->fields[ref->n_fields - 2]) : NULL;
    const struct kl_scope_column *c;
    int at = kl_sql__at(&s->binder, ref->location);
    if (table != NULL && find_item(s, ref, ref->n_fields - 1) == NULL) {
        kl_fail_state_at(
            err, KL_E_EXEC, KL_STATE_UNDEFINED_TABLE, at, "missing FROM-clause entry for table \"%s\"", table);
        hint_alias(s, table, err);
        return KL_E_EXEC;
    }
    if (name == NULL) {
        return kl_fail_at(err, KL_E_INVALID_SQL, at, "SELECT * with no tables specified is not valid");
    }
    if (find_column(s, ref, &c) > 1) {
        return kl_fail_state_at(
            err, KL_E_EXEC, KL_STATE_AMBIGUOUS_COLUMN, at, "column reference \"%s\" is ambiguous", name);
    }
    for (unsigned i = 0; i < s->planner->n_relations; i++) {
        if (s->planner->relations[i]->table != NULL) {
            KL_TRY(kl_sql__reject_pg_column(kl_slice_str(name), at, err));
        }
    }
    if (table != NULL) {
        kl_fail_state_at(err, KL_E_EXEC, KL_STATE_UNDEFINED_COLUMN, at, "column %s.%s does not exist", table, name);
    } else {
        kl_fail_state_at(err, KL_E_EXEC, KL_STATE_UNDEFINED_COLUMN, at, "column \"%s\" does not exist", name);
    }
    hint_column(s, table, kl_slice_str(name), err);
    return KL_E_EXEC;
}

enum kl_rc kl_scope__bind_column(
    struct kl_binder *b, const PgQuery__ColumnRef *ref, struct kl_expr **ret, struct kl_err *err) {
    const struct kl_scope_column *c = kl_scope__column(b->scope, ref);
    if (c == NULL) {
        return fail_reference(b->scope, ref, err);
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
        return fail_reference(s, ref, s->planner->err);
    }
    *ret = KL_ARENA_ARRAY(&s->planner->scratch, const struct kl_scope_column *, n + 1);
    KL_TRY_ALLOC(*ret != NULL, s->planner->err);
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
