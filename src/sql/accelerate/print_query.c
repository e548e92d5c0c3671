/* Prints query blocks: their relations, joins and subqueries. */
#include "sql/accelerate/printer.h"
#include "sql/exec/stages.h"

/* DuckDB's planning time grows exponentially with the nesting of subqueries, and quadratically with conditions. */
#define DEPTH_MAX 16
#define SUBQUERY_DEPTH_MAX 6
#define CONDITIONS_MAX 256

/* A query with named columns. The last column is a marker that is never NULL (bind/query.h). */
struct rows {
    const char *sql;
    struct kl_printed *columns; /* NULL after an error */
    size_t n;
};

/* A WITH item that is computed once for all of its references. */
struct kl_print_shared {
    const struct kl_print_shared *next;
    const struct kl_step *step;
    struct rows rows;
};

static void print_block(
    struct kl_printer *p, struct kl_print_scope *outer, const struct kl_query_block *q, struct kl_print_select *ret);

static struct rows new_rows(struct kl_printer *p, const char *sql, size_t n) {
    struct kl_printed *columns = kl_print__alloc(p, n * sizeof(*columns));
    return (struct rows){sql, columns, columns != NULL ? n : 0};
}

/* Turns rows into a FROM item, by giving new names to a copy of their columns. */
static struct rows add_alias(struct kl_printer *p, struct rows from) {
    struct rows rows = new_rows(p, NULL, from.n);
    struct kl_print_list names = {0};
    for (size_t i = 0; i < rows.n; i++) {
        rows.columns[i] = from.columns[i];
        rows.columns[i].sql = kl_print__name(p);
        kl_print__append(p, &names, ", ", rows.columns[i].sql);
    }
    rows.sql = kl_print__format(p, "%s AS %s(%s)", from.sql, kl_print__name(p), names.text);
    return rows;
}

/* Describes the columns of `height` rows of cells, and packs all cells of a column if one of them is packed. */
static struct rows unify_columns(struct kl_printer *p, struct kl_printed *cells, size_t height, size_t width) {
    struct rows rows = new_rows(p, "", width + 1);
    for (size_t c = 0; c + 1 < rows.n; c++) {
        struct kl_printed *column = &rows.columns[c];
        column->type = cells[c].type;
        for (size_t i = c; i < height * width; i += width) {
            column->is_packed |= cells[i].is_packed || (column->type.id == KL_T_EMBEDDING && height > 1) ||
                                 (column->type.id == KL_T_DECIMAL && cells[i].type.scale != column->type.scale);
            column->size += cells[i].size;
        }
        for (size_t i = c; column->is_packed && i < height * width; i += width) {
            cells[i] = kl_print__pack(p, cells[i]);
        }
    }
    return rows;
}

static const char *print_row(struct kl_printer *p, const struct kl_printed *cells, size_t width, const char *marker) {
    struct kl_print_list list = {0};
    for (size_t i = 0; i < width; i++) {
        kl_print__append(p, &list, ", ", cells[i].sql);
    }
    kl_print__append(p, &list, ", ", marker);
    return list.text;
}

/* ---- relations ---- */

/* Packs the intervals and the NUMERIC columns without a precision, which a scan returns as text. */
static struct rows pack_texts(struct kl_printer *p, struct rows scan) {
    struct rows from = add_alias(p, scan);
    struct kl_print_list list = {0};
    for (size_t i = 0; i < from.n; i++) {
        scan.columns[i].is_packed = kl_type_is_archived_as_text(scan.columns[i].type);
        kl_print__append(
            p, &list, ", ", scan.columns[i].is_packed ? kl_print__parse(p, from.columns[i]).sql : from.columns[i].sql);
    }
    scan.sql = kl_print__format(p, "(%s FROM %s)", kl_print__clause(p, "SELECT", list.text), from.sql);
    return scan;
}

/* Plans and prints a scan of a table, which uses the restrictions to choose its access path. */
static struct rows print_table(struct kl_printer *p, const struct kl_relation *r, struct kl_conditions restrictions) {
    struct kl_plan_scan *scans = kl_print__alloc(p, (p->n_scans + 1) * sizeof(*scans));
    bool is_system = r->table->type == KL_TABLE_SYSTEM && r->table->id < KL_ROWS_TABLE_BASE;
    if (scans == NULL || p->n_scans == KL_DUCKDB_MAX_SCANS || is_system ||
        !kl_print__check(p, kl_print__plan_scan(p->planner, r, restrictions, &scans[p->n_scans]))) {
        return (struct rows){.sql = kl_print__decline(p).sql};
    }
    p->scans = p->n_scans > 0 ? memcpy(scans, p->scans, p->n_scans * sizeof(*scans)) : scans;
    const struct kl_plan_scan *scan = &scans[p->n_scans];
    struct rows rows = new_rows(p, kl_print__format(p, "kl_scan_%zu()", p->n_scans++), scan->n_slots);
    bool has_texts = false;
    for (size_t i = 0; i < rows.n; i++) {
        rows.columns[i] = (struct kl_printed){.type = scan->cols[i].type, .size = 1};
        has_texts |= kl_type_is_archived_as_text(scan->cols[i].type);
    }
    return has_texts ? pack_texts(p, rows) : rows;
}

/* Prints query number i of a relation, and pushes the restrictions into it so that they reach its scans. */
static void print_arm(struct kl_printer *p, struct kl_print_scope *s, const struct kl_relation *r, size_t i,
    struct kl_conditions restrictions, struct kl_print_select *ret) {
    struct kl_query_block q = *(i == 0 ? r->query : r->more[i - 1]);
    kl_print__check(
        p, kl_sql__push_conditions(p->planner, &(struct kl_push){.relation = r, .inner = &q}, &restrictions));
    print_block(p, s, &q, ret);
}

/* Prints a derived table or a set operation. */
static struct rows print_queries(
    struct kl_printer *p, struct kl_print_scope *s, const struct kl_relation *r, struct kl_conditions restrictions) {
    static const char *const operators[] = {
        [KL_SET_UNION] = "UNION", [KL_SET_INTERSECT] = "INTERSECT", [KL_SET_EXCEPT] = "EXCEPT"};
    size_t height = r->n_more + 1, width = r->query->select.n_output;
    struct kl_print_select *arms = kl_print__alloc(p, height * sizeof(*arms));
    struct kl_printed *cells = kl_print__alloc(p, (height * width + 1) * sizeof(*cells));
    struct kl_print_list list = {0};
    if (arms == NULL || cells == NULL || r->is_recursive) { /* DuckDB would scan the tables again at each level */
        return (struct rows){.sql = kl_print__decline(p).sql};
    }
    for (size_t i = 0; i < height; i++) {
        const struct kl_select *sel = i == 0 ? &r->query->select : &r->more[i - 1]->select;
        print_arm(p, s, r, i, restrictions, &arms[i]);
        for (size_t c = 0; c < width; c++) {
            cells[i * width + c] = kl_print__expr(p, arms[i].last, sel->output[c]);
        }
    }

    struct rows rows = unify_columns(p, cells, height, width);
    for (size_t c = 0; r->operation != KL_SET_UNION && c < width; c++) {
        if (!kl_print__are_comparable(cells[c], cells[c]) ||
            kl_type_is_float(cells[c].type.id)) { /* -0 would become 0 */
            kl_print__decline(p);
        }
    }
    const char *separator = kl_print__format(p, " %s%s ", operators[r->operation], r->is_distinct ? "" : " ALL");
    for (size_t i = 0; i < height; i++) {
        kl_print__append(
            p, &list, separator, kl_print__select(p, &arms[i], print_row(p, cells + i * width, width, "true")));
    }
    rows.sql = kl_print__format(p, "(%s)", list.text);
    return rows;
}

/* Returns a reference to a materialized WITH item, and adds the item to the statement's WITH clause on first use. */
static struct rows print_shared(struct kl_printer *p, const struct kl_relation *r) {
    for (const struct kl_print_shared *item = p->shared; item != NULL; item = item->next) {
        if (item->step == r->shared) {
            return item->rows;
        }
    }
    struct rows rows = print_queries(p, NULL, r, (struct kl_conditions){0});
    const char *name = kl_print__name(p);
    kl_print__append(p, &p->with, ", ", kl_print__format(p, "%s AS MATERIALIZED %s", name, rows.sql));
    rows.sql = name;
    struct kl_print_shared *item = kl_print__alloc(p, sizeof(*item));
    if (item != NULL) {
        *item = (struct kl_print_shared){p->shared, r->shared, rows};
        p->shared = item;
    }
    return rows;
}

/* Prints an ascending series of integers. As in other lists, the marker column is the row number. */
static struct rows print_series(struct kl_printer *p, struct kl_print_scope *s, const struct kl_relation *r) {
    const struct kl_expr **args = r->query->select.output;
    struct kl_printed value = {.type = r->list->calls->types[0], .size = 1};
    struct rows rows = unify_columns(p, &value, 1, 1);
    const char *start = kl_print__expr(p, s, args[0]).sql, *step = kl_print__count(p, args[2], 1);
    rows.sql = kl_print__format(p, "(SELECT %s, (i - %s) / %s + 1 FROM generate_series(%s, %s, %s) AS series(i))",
        kl_print__cast(p, "i", value.type), start, step, start, kl_print__expr(p, s, args[1]).sql, step);
    return rows;
}

/* Prints VALUES, with the row number as the marker column. */
static struct rows print_values(struct kl_printer *p, struct kl_print_scope *s, const struct kl_relation *r) {
    const struct kl_select *sel = &r->query->select;
    size_t width = r->list->width, height = sel->n_output / width;
    struct kl_printed *cells = kl_print__alloc(p, sel->n_output * sizeof(*cells));
    struct kl_print_list list = {0};
    if (cells == NULL) {
        return (struct rows){.sql = kl_print__decline(p).sql};
    }
    for (size_t i = 0; i < sel->n_output; i++) {
        cells[i] = kl_print__expr(p, s, sel->output[i]);
    }
    struct rows rows = unify_columns(p, cells, height, width);
    for (size_t i = 0; i < height; i++) {
        const char *number = kl_print__format(p, "CAST(%zu AS BIGINT)", i + 1);
        kl_print__append(p, &list, ", ", kl_print__format(p, "(%s)", print_row(p, cells + i * width, width, number)));
    }
    rows.sql = kl_print__format(p, "(VALUES %s)", list.text);
    return rows;
}

/* Prints VALUES or generate_series(). Other functions are declined, and so is a series that is expanded for each row,
 * because DuckDB would not keep the expansions in order. */
static struct rows print_list(struct kl_printer *p, struct kl_print_scope *s, const struct kl_relation *r) {
    const struct kl_list_call *call = r->list->calls;
    bool is_simple = r->list->n_calls == 1 && !r->list->per_row && call->columns == NULL && call->next == NULL;
    if (is_simple && call->kind == KL_LIST_CELLS) {
        return print_values(p, s, r);
    }
    if (is_simple && call->kind == KL_LIST_SERIES && r->needs == 0) {
        return print_series(p, s, r);
    }
    return (struct rows){.sql = kl_print__decline(p).sql};
}

/* Returns false for a FULL JOIN that is correlated or has a subquery in ON, which DuckDB rejects. */
static bool can_print_full_join(const struct kl_relation *r) {
    struct kl_conditions on = r->query->relations[1]->on;
    bool can = r->needs == 0;
    for (size_t i = 0; can && i < on.n; i++) {
        can = !(on.list[i].expr->flags & KL_EXPR_QUERY);
    }
    return can;
}

/* Prints a relation as a FROM item, and records its columns. `join` is its ON or WHERE clause. */
static const char *print_relation(
    struct kl_printer *p, struct kl_print_scope *s, const struct kl_relation *r, struct kl_conditions join) {
    struct kl_conditions restrictions;
    struct rows rows;
    p->n_relations++;
    kl_print__check(p, kl_print__restrictions(p->planner, s, r, join, &restrictions));
    if (r->is_join) {
        struct kl_print_select select;
        if (r->query->is_full_join && !can_print_full_join(r)) {
            return kl_print__decline(p).sql;
        }
        print_arm(p, s, r, 0, restrictions, &select);
        return kl_print__select(p, &select, "*");
    }
    if (r->table != NULL) {
        rows = print_table(p, r, restrictions);
    } else if (r->list != NULL) {
        rows = print_list(p, s, r);
    } else {
        rows = r->shared != NULL ? print_shared(p, r) : print_queries(p, s, r, restrictions);
    }
    rows = add_alias(p, rows);
    p->columns[r->number] = rows.columns;
    return rows.sql;
}

/* ---- query blocks ---- */

static const char *print_conditions(struct kl_printer *p, struct kl_print_scope *s, struct kl_conditions c) {
    struct kl_print_list list = {0};
    if (c.n > CONDITIONS_MAX) {
        return kl_print__decline(p).sql;
    }
    for (size_t i = 0; i < c.n; i++) {
        kl_print__append(p, &list, " AND ", kl_print__filter(p, s, c.list[i].expr));
    }
    return list.text != NULL ? list.text : "true";
}

/* Returns the first relation of q that is not in `printed` and depends only on those that are, or NULL. */
static const struct kl_relation *next_relation(const struct kl_query_block *q, kl_relation_set printed) {
    for (size_t i = 0; i < q->n_relations; i++) {
        const struct kl_relation *r = q->relations[i];
        kl_relation_set needs = r->needs | (kl_query__is_left(q, r) ? kl_conditions__reads(r->on) : 0);
        if (!(r->provides & printed) && !(needs & q->provides & ~printed & ~r->provides)) {
            return r;
        }
    }
    return NULL;
}

/* Returns true if one of the conditions relates r to the relations in `printed`, and reads no others. */
static bool joins(struct kl_conditions c, kl_relation_set printed, const struct kl_relation *r) {
    for (size_t i = 0; i < c.n; i++) {
        kl_relation_set reads = c.list[i].reads;
        if (reads & printed && reads & r->provides && !(reads & ~(printed | r->provides))) {
            return true;
        }
    }
    return false;
}

/* Prints all clauses of q except its select list. DuckDB finds the conditions of inner joins in WHERE. */
static void print_block(
    struct kl_printer *p, struct kl_print_scope *outer, const struct kl_query_block *q, struct kl_print_select *ret) {
    struct kl_query_block simple = *q;
    struct kl_print_scope *s = &ret->from;
    *ret = (struct kl_print_select){.from.outer = outer, .last = s};
    if (++p->depth > DEPTH_MAX || !kl_print__check(p, kl_sql__simplify_conditions(p->planner, &simple))) {
        kl_print__decline(p);
        return;
    }

    const char *outer_join = q->is_full_join ? " FULL JOIN " : " LEFT JOIN ";
    s->where = simple.where;
    const struct kl_relation *r = next_relation(&simple, 0);
    if (r == NULL || kl_query__is_left(&simple, r)) {
        kl_print__append(p, &s->items, "", "(SELECT 1)");
    }
    bool has_cross_product = false;
    for (; r != NULL && p->rc == KL_OK; r = next_relation(&simple, s->relations)) {
        bool is_left = kl_query__is_left(&simple, r), is_lateral = (r->needs & s->relations) != 0;
        /* DuckDB computes the whole join that precedes a LATERAL item, whereas the native executor can reorder it. */
        if (is_lateral && has_cross_product) {
            kl_print__decline(p);
        }
        has_cross_product |=
            s->relations != 0 && !is_lateral && !joins(is_left ? r->on : simple.where, s->relations, r);

        const char *item = print_relation(p, s, r, is_left && !q->is_full_join ? r->on : simple.where);
        kl_print__append(p, &s->items, is_left ? outer_join : " CROSS JOIN ", item);
        s->relations |= r->provides;
        if (is_left) {
            kl_print__append(p, &s->items, " ON ", print_conditions(p, s, r->on));
        }
    }
    kl_relation_set needs = 0;
    if (q->select.stages != NULL && q->select.stages->groups.n_sets > 0) {
        /* DuckDB may lose the row of an empty grouping set when it decorrelates a query. */
        kl_print__check(p, kl_query__needs(p->planner, q, &needs));
    }
    if (s->relations != simple.provides || needs != 0) {
        kl_print__decline(p);
    }
    s->filter = print_conditions(p, s, simple.where);
    kl_print__stages(p, &simple.select, ret);
    p->depth--;
}

/* ---- subqueries ---- */

/* Prints ANY or ALL. DuckDB's own operators handle NULL correctly only for a single uncorrelated column. Other forms
 * are printed as EXISTS where that is equivalent. */
static const char *print_quantified(
    struct kl_printer *p, struct kl_print_scope *s, const struct kl_expr *e, struct rows rows, bool is_filter) {
    const struct kl_expr_query *q = e->query;
    struct kl_print_scope test = {0};
    struct kl_expr *slots = kl_print__alloc(p, 2 * q->n_left * sizeof(*slots));
    for (size_t i = 0; slots != NULL && rows.columns != NULL && i < 2 * q->n_left; i++) {
        slots[i] = (struct kl_expr){.kind = KL_EXPR_KIND_SLOT, .index = (unsigned)i};
        kl_print__bind(p, &test, &slots[i],
            i < q->n_left ? kl_print__expr(p, s, e->args[q->n_outer_params + i]) : rows.columns[i - q->n_left]);
    }
    if (p->rc != KL_OK || test.bindings == NULL) {
        return "";
    }

    struct kl_printed left = test.bindings->next->value, right = test.bindings->value;
    if (q->test->kind == KL_EXPR_KIND_CMP && q->test->size == 3 && q->n_outer_params == 0 &&
        kl_print__are_comparable(left, right)) {
        return kl_print__format(p, "(%s %s %s (SELECT %s FROM %s))", left.sql, kl_expr__op_text(q->test->op),
            q->kind == KL_QUERY_ANY ? "ANY" : "ALL", right.sql, rows.sql);
    }
    if (!is_filter || q->kind != KL_QUERY_ANY) {
        return kl_print__decline(p).sql;
    }
    return kl_print__format(p, "EXISTS (SELECT 1 FROM %s WHERE %s)", rows.sql, kl_print__expr(p, &test, q->test).sql);
}

/* Implements kl_printer.subquery. */
static struct kl_printed print_subquery(
    struct kl_printer *p, struct kl_print_scope *s, const struct kl_expr *e, bool is_filter) {
    const struct kl_subquery_block *block = p->planner->subqueries;
    struct kl_print_scope params = {.outer = s};
    struct kl_printed value = {.type = e->type};
    while (block != NULL && block->laid_out != e->query) {
        block = block->next;
    }
    if (block == NULL || ++p->subquery_depth > SUBQUERY_DEPTH_MAX) {
        return kl_print__decline(p);
    }
    /* The node's arguments differ from the block's variables if its condition was moved into another query. */
    for (size_t i = 0; i < e->query->n_outer_params; i++) {
        kl_print__bind(p, &params, block->outer_params[i], kl_print__expr(p, s, e->args[i]));
    }

    const struct kl_relation r = {.query = &block->query};
    struct rows rows = add_alias(p, print_queries(p, &params, &r, (struct kl_conditions){0}));
    p->n_relations++;
    p->subquery_depth--;
    if (rows.columns == NULL) {
        return kl_print__decline(p);
    }
    switch (e->query->kind) {
    case KL_QUERY_EXISTS:
        value.sql = kl_print__format(p, "EXISTS (SELECT 1 FROM %s)", rows.sql);
        return value;
    case KL_QUERY_VALUE:
        value = rows.columns[0];
        value.sql = kl_print__format(p, "(SELECT %s FROM %s)", value.sql, rows.sql);
        return value;
    case KL_QUERY_ANY:
    case KL_QUERY_ALL:
        value.sql = print_quantified(p, s, e, rows, is_filter);
        return value;
    }
    KL_UNREACHABLE();
}

const char *kl_print__statement(struct kl_printer *p, const struct kl_query_block *q) {
    struct kl_print_select select;
    struct kl_print_inputs in = {0};
    struct kl_expr *one = NULL;
    p->subquery = print_subquery;
    p->native.outputs = KL_ARENA_ARRAY(p->planner->eb->arena, const struct kl_expr *, q->select.n_output + 1);
    if (p->native.outputs == NULL) {
        return kl_print__decline(p).sql;
    }
    kl_print__check(p, kl_expr_const(p->planner->eb, kl_val_bool(true), &one, p->planner->err));
    kl_print__argument(p, one); /* see kl_print__callback */

    print_block(p, NULL, q, &select);
    for (size_t i = 0; i < q->select.n_output; i++) {
        p->native.outputs[i] = kl_print__extract(p, select.last, q->select.output[i], &in);
    }
    const char *sql = kl_print__select(p, &select, in.list.text);
    return kl_print__format(p, "%s %s", kl_print__clause(p, "WITH", p->with.text), sql);
}
