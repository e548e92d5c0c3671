/* Binds RETURNING for UPDATE ... FROM and DELETE ... USING.
 *
 * The columns of the target table come from the written row. Those of the other tables become additional outputs of the
 * source query, which the RETURNING expressions read as outer parameters. Each such output is named after the location
 * of its reference. The width of a star is known only after binding, so two marker outputs enclose its columns. */
#include "sql/bind/routine_compiler.h"
#include "sql/bind/step.h"
#include "sql/statement/write.h"

#include <stdio.h>
#include <stdlib.h>

#define LABEL_BYTES 24

static const char *target_name(const struct kl_binder *b) { return b->has_alias ? b->alias.ptr : b->table->name; }

/* Returns true if a reference is to the target table, or to one of its columns. A bare * is not. */
static bool is_of_target(const struct kl_binder *b, const PgQuery__ColumnRef *ref) {
    struct kl_slice name = kl_pg__slice(kl_pg__string(ref->fields[ref->n_fields > 1 ? ref->n_fields - 2 : 0]));
    return kl_slice_ieq_str(name, target_name(b)) ||
           (ref->n_fields == 1 && name.len > 0 && (kl_table_col(b->table, name) >= 0 || kl_column_is_reserved(name)));
}

static void write_label(const PgQuery__ColumnRef *ref, bool is_end, char out[LABEL_BYTES]) {
    snprintf(out, LABEL_BYTES, ":%d%s", ref->location, is_end ? " end" : "");
}

/* ---- the source query ---- */

struct select_list {
    struct kl_binder *binder;
    PgQuery__Node **items;
    size_t n, cap;
    bool failed; /* the arena is full */
};

/* Appends an entry. Unless `ref` is NULL, it is named with the label of that reference. */
static void add_entry(struct select_list *list, PgQuery__Node *value, const PgQuery__ColumnRef *ref, bool is_end) {
    struct kl_arena *arena = list->binder->eb.arena;
    PgQuery__Node *entry = kl_pg__new_node(arena, PG_QUERY__NODE__NODE_RES_TARGET);
    PgQuery__ResTarget *target = KL_ARENA_NEW(arena, PgQuery__ResTarget);
    char *label = kl_arena_alloc(arena, LABEL_BYTES);
    if (value == NULL || entry == NULL || target == NULL || label == NULL) {
        list->failed = true;
        return;
    }

    pg_query__res_target__init(target);
    target->val = value;
    target->location = -1;
    if (ref != NULL) {
        write_label(ref, is_end, label);
        target->name = label;
    }
    entry->res_target = target;
    KL_GROW(list->items, list->cap, list->n + 1);
    list->items[list->n++] = entry;
}

/* Selects a column. An unqualified column of the target is selected only to detect that its name is ambiguous. */
static void add_reference(void *ctx, ProtobufCMessage *m) {
    struct select_list *list = ctx;
    PgQuery__ColumnRef *ref = (PgQuery__ColumnRef *)m;
    const char *name = kl_pg__string(ref->fields[ref->n_fields - 1]);
    bool may_be_ambiguous =
        name != NULL && ref->n_fields == 1 && kl_table_col(list->binder->table, kl_slice_str(name)) >= 0;
    if (name == NULL || (is_of_target(list->binder, ref) && !may_be_ambiguous)) {
        return;
    }
    PgQuery__Node *value = kl_pg__new_node(list->binder->eb.arena, PG_QUERY__NODE__NODE_COLUMN_REF);
    if (value != NULL) {
        value->column_ref = ref;
    }
    add_entry(list, value, ref, false);
}

static bool is_subquery(const PgQuery__Node *n) { return n->node_case == PG_QUERY__NODE__NODE_SUB_LINK; }

/* Selects what one item of RETURNING needs. An item with a subquery is rejected later. */
static void add_item(struct select_list *list, PgQuery__Node *value) {
    const PgQuery__ColumnRef *star;
    if (!kl_pg__is_star(value, &star) && !kl_pg__any(value, is_subquery)) {
        PgQuery__RawStmt root = PG_QUERY__RAW_STMT__INIT, *roots[] = {&root};
        PgQuery__ParseResult tree = PG_QUERY__PARSE_RESULT__INIT;
        root.stmt = value;
        tree.stmts = roots;
        tree.n_stmts = 1;
        kl_pg__each(&tree, &pg_query__column_ref__descriptor, add_reference, list);
    } else if (star != NULL && !is_of_target(list->binder, star)) {
        add_entry(list, kl_pg__int_node(list->binder->eb.arena, 0), star, false);
        add_entry(list, value, NULL, false);
        add_entry(list, kl_pg__int_node(list->binder->eb.arena, 0), star, true);
    }
}

enum kl_rc kl_sql__select_joined_columns(
    struct kl_binder *b, const struct kl_change_parts *parts, PgQuery__SelectStmt *s, struct kl_err *err) {
    struct select_list added = {.binder = b};
    for (size_t i = 0; parts->n_from > 0 && i < parts->n_returning; i++) {
        add_item(&added, parts->returning[i]->res_target->val);
    }
    kl_autofree PgQuery__Node **items = added.items;

    PgQuery__Node **all = KL_ARENA_ARRAY(b->eb.arena, PgQuery__Node *, s->n_target_list + added.n);
    if (all == NULL || added.failed) {
        return kl_sql__no_memory(err);
    }
    for (size_t i = 0; i < s->n_target_list + added.n; i++) {
        all[i] = i < s->n_target_list ? s->target_list[i] : items[i - s->n_target_list];
    }
    s->target_list = all;
    s->n_target_list += added.n;
    return KL_OK;
}

/* ---- RETURNING ---- */

/* Returns the position of the source query's output that has the label of a reference, or 0 if there is none. */
static size_t find_output(const struct kl_binder *b, const PgQuery__ColumnRef *ref, bool is_end) {
    const struct kl_select *source = b->plan->write->query->select;
    char label[LABEL_BYTES];
    write_label(ref, is_end, label);
    for (size_t i = 1 + b->plan->dml->n_set; i < source->n_output; i++) {
        if (kl_slice_eq_str(source->cols[i].name, label)) {
            return i;
        }
    }
    return 0;
}

static enum kl_rc bind_output(struct kl_binder *b, size_t position, struct kl_expr **ret, struct kl_err *err) {
    struct kl_type type = b->plan->write->query->select->cols[position].type;
    return kl_sql__outer_param(&b->eb, (unsigned)position, type, true, ret, err);
}

/* Implements kl_binder.bind_column. */
static enum kl_rc bind_column(
    struct kl_binder *b, const PgQuery__ColumnRef *ref, struct kl_expr **ret, struct kl_err *err) {
    bool is_star = kl_pg__string(ref->fields[ref->n_fields - 1]) == NULL;
    size_t position = is_star || is_of_target(b, ref) ? 0 : find_output(b, ref, false);
    if (position > 0) {
        return bind_output(b, position, ret, err);
    }
    int col;
    KL_TRY(kl_sql__bind_column(b, ref, &col, err));
    return kl_sql__bind_slot(b, col, ret, err);
}

/* The columns of the whole RETURNING list. */
struct result {
    const struct kl_expr **exprs;
    struct kl_sink_col *cols;
    size_t n, cap_exprs, cap_cols;
};

static void result_deinit(struct result *r) {
    free(r->exprs);
    free(r->cols);
}

static void add_column(struct result *r, const struct kl_expr *e, struct kl_sink_col col) {
    KL_GROW(r->exprs, r->cap_exprs, r->n + 1);
    KL_GROW(r->cols, r->cap_cols, r->n + 1);
    r->exprs[r->n] = e;
    r->cols[r->n++] = col;
}

/* Adds an output of the source query. If `name` is NULL, it keeps its own. */
static enum kl_rc add_joined(
    struct kl_binder *b, struct result *r, size_t position, const char *name, struct kl_err *err) {
    struct kl_sink_col col = b->plan->write->query->select->cols[position];
    struct kl_expr *e;
    KL_TRY(bind_output(b, position, &e, err));
    KL_TRY(name != NULL ? kl_sql__plan_dup(b->plan, kl_slice_str(name), &col.name, err) : KL_OK);
    add_column(r, e, col);
    return KL_OK;
}

/* Adds the columns of one item of RETURNING. */
static enum kl_rc bind_item(struct kl_binder *b, PgQuery__Node *item, struct result *r, struct kl_err *err) {
    const PgQuery__ResTarget *target = item->res_target;
    const PgQuery__ColumnRef *ref;
    bool is_star = kl_pg__is_star(target->val, &ref), is_joined = ref != NULL && !is_of_target(b, ref);
    if (is_joined && !is_star) {
        const char *name = kl_pg__slice(target->name).len > 0 ? target->name : kl_sql__output_name(target->val);
        return add_joined(b, r, find_output(b, ref, false), name, err);
    }

    /* A bare * starts with the columns of the target, which the source query has with their old values. */
    size_t n_own = 0;
    if (!is_joined || ref->n_fields == 1) {
        KL_TRY(kl_sql__bind_returning(b, &item, 1, err));
        for (const struct kl_plan_write *own = b->plan->write; n_own < own->n_returning; n_own++) {
            add_column(r, own->returning[n_own], own->ret_cols[n_own]);
        }
    }
    size_t end = is_joined ? find_output(b, ref, true) : 0;
    for (size_t i = is_joined ? find_output(b, ref, false) + 1 + n_own : 0; i < end; i++) {
        KL_TRY(add_joined(b, r, i, NULL, err));
    }
    return KL_OK;
}

enum kl_rc kl_sql__bind_joined_returning(struct kl_binder *b, const struct kl_change_parts *parts, struct kl_err *err) {
    __attribute__((cleanup(result_deinit))) struct result r = {0};
    KL_ASSERT(b->plan->write->query != NULL && b->bind_column == NULL);
    b->bind_column = bind_column;
    for (size_t i = 0; i < parts->n_returning; i++) {
        KL_TRY(bind_item(b, parts->returning[i], &r, err));
    }
    b->bind_column = NULL;

    struct kl_plan_write *write = b->plan->write;
    write->returning = KL_ARENA_ARRAY(b->eb.arena, const struct kl_expr *, r.n + 1);
    write->ret_cols = kl_sink_cols_dup(b->eb.arena, r.cols, r.n);
    if (write->returning == NULL || write->ret_cols == NULL) {
        return kl_sql__no_memory(err);
    }
    for (write->n_returning = 0; write->n_returning < r.n; write->n_returning++) {
        write->returning[write->n_returning] = r.exprs[write->n_returning];
    }
    return KL_OK;
}
