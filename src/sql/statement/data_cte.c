/* Splits a statement whose WITH list modifies rows, such as WITH x AS (INSERT .. RETURNING ..), y AS (SELECT ..) ..,
 * into steps, and binds each step from its subtree of the statement's parse tree.
 *
 * Each data-modifying item becomes one step, and the main statement is the last step. The rows that a step returns are
 * visible to later steps as a table with the item's name (struct kl_cte_result). The engine runs all steps on one
 * snapshot and commits them together.
 *
 * A read-only item that several steps read is a step too. It is materialized if a second evaluation could differ,
 * because it calls a volatile function or locks rows. Any other read-only item is added to the WITH list of each step
 * that reads it. Sets of items are bit masks over their positions. */
#include "sql/bind/scope.h"
#include "sql/expr/seq.h"
#include "sql/statement/write.h"

#define MAX_ITEMS 64
#define BIT(i) (UINT64_C(1) << (i))

/* The WITH list of a statement. The main statement has the position n. */
struct kl_with_list {
    size_t n;
    uint64_t reads[MAX_ITEMS + 1]; /* the other items that each item names */
    uint64_t writes, is_recursive;
};

/* The fields that SELECT and the writes have in common. `with` is NULL for any other statement. */
struct clauses {
    PgQuery__WithClause **with;
    const PgQuery__RangeVar *target; /* NULL for SELECT */
    size_t n_returning;
};

/* Returns the clauses of a statement node, which point into the node. */
static struct clauses clauses_of(PgQuery__Node *n) {
#define OF(s)                                                                                                          \
    (struct clauses) { &(s)->with_clause, (s)->relation, (s)->n_returning_list }
    switch (n->node_case) {
    case PG_QUERY__NODE__NODE_SELECT_STMT:
        return (struct clauses){.with = &n->select_stmt->with_clause};
    case PG_QUERY__NODE__NODE_INSERT_STMT:
        return OF(n->insert_stmt);
    case PG_QUERY__NODE__NODE_UPDATE_STMT:
        return OF(n->update_stmt);
    case PG_QUERY__NODE__NODE_DELETE_STMT:
        return OF(n->delete_stmt);
    case PG_QUERY__NODE__NODE_MERGE_STMT:
        return (struct clauses){.with = &n->merge_stmt->with_clause, .target = n->merge_stmt->relation};
    default:
        return (struct clauses){0};
    }
#undef OF
}

static PgQuery__CommonTableExpr *item_at(const PgQuery__WithClause *with, size_t i) {
    return with->ctes[i]->common_table_expr;
}

/* Returns the items that item i reads directly or through other items, without looking inside those in `opaque`. */
static uint64_t reachable(const struct kl_with_list *list, size_t i, uint64_t opaque) {
    uint64_t found = list->reads[i];
    while (i-- > 0) {
        if (found & ~opaque & BIT(i)) {
            found |= list->reads[i];
        }
    }
    return found;
}

/* ---- splitting ---- */

/* Returns false if the statement cannot have a data-modifying WITH item, so that it need not be parsed here. */
static bool may_modify(struct kl_slice stmt) {
    struct kl_lexer scan;
    struct kl_tok t;
    kl_sql__scan_init(&scan, stmt);
    kl_sql__scan(&scan, &t);
    if (!kl_slice_ieq_str(t.text, "with")) {
        return false;
    }
    for (long depth = 0; t.kind != KL_TOK_END && t.kind != KL_TOK_BAD;) {
        bool may_begin = t.punct == '(' || t.punct == ')';
        depth += (t.punct == '(') - (t.punct == ')');
        kl_sql__scan(&scan, &t);
        if (may_begin && depth == 1 &&
            (kl_slice_ieq_str(t.text, "insert") || kl_slice_ieq_str(t.text, "update") ||
                kl_slice_ieq_str(t.text, "delete"))) {
            return true;
        }
    }
    return false;
}

/* Records and checks the references of `query`, which is item i or the main statement without its WITH list. */
static enum kl_rc find_references(
    struct kl_with_list *list, const PgQuery__WithClause *with, size_t i, PgQuery__Node *query, struct kl_err *err) {
    const PgQuery__RangeVar *target = clauses_of(query).target;
    unsigned counts[MAX_ITEMS] = {0};
    if (clauses_of(query).with == NULL || (i < list->n && query->node_case == PG_QUERY__NODE__NODE_MERGE_STMT)) {
        return kl_sql__unavailable(err, "this statement in WITH");
    }
    kl_pg__count_with_names(&query->base, with, counts);

    /* A read-only item is evaluated in later steps, where the result of a later item would hide the table. */
    for (size_t k = i + 1; !with->recursive && target == NULL && k < list->n; k++) {
        if (counts[k] > 0) {
            return kl_fail(err, KL_E_UNSUPPORTED,
                "WITH query \"%s\" has the name of a table that an earlier item reads", item_at(with, k)->ctename);
        }
    }
    for (size_t k = 0; k < (with->recursive ? list->n : i); k++) {
        const char *name = item_at(with, k)->ctename;
        if (k < i && i < list->n && strcmp(name, item_at(with, i)->ctename) == 0) {
            return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_DUPLICATE_ALIAS,
                "WITH query name \"%s\" specified more than once", name);
        }
        /* The target of a write is always a table. */
        bool is_target = target && kl_pg__slice(target->schemaname).len == 0 && strcmp(target->relname, name) == 0;
        if (counts[k] == (unsigned)is_target) {
            continue;
        }
        if (k == i && target == NULL) {
            list->is_recursive |= BIT(k);
            continue;
        }
        if (k >= i) {
            return kl_fail(err, KL_E_UNSUPPORTED, "WITH query \"%s\" must be defined before it is used", name);
        }
        if (list->writes & BIT(k) && clauses_of(item_at(with, k)->ctequery).n_returning == 0) {
            return kl_fail(err, KL_E_UNSUPPORTED, "WITH query \"%s\" does not have a RETURNING clause", name);
        }
        list->reads[i] |= BIT(k);
    }
    return KL_OK;
}

/* Copies the names of a WITH item and its columns into the step. Returns false if the arena is full. */
static bool copy_names(const PgQuery__CommonTableExpr *item, struct kl_arena *arena, struct kl_sql_step *step) {
    struct kl_slice *cols = KL_ARENA_ARRAY(arena, struct kl_slice, item->n_aliascolnames + 1);
    step->name = kl_arena_dup(arena, kl_slice_str(item->ctename));
    step->cols = cols;
    step->n_cols = item->n_aliascolnames;
    bool fits = cols != NULL && step->name.ptr != NULL;
    for (size_t i = 0; fits && i < step->n_cols; i++) {
        cols[i] = kl_arena_dup(arena, kl_slice_str(kl_pg__string(item->aliascolnames[i])));
        fits = cols[i].ptr != NULL;
    }
    return fits;
}

/* Lists the steps of a statement. `with` is its WITH list, which the caller has detached from it. */
static enum kl_rc list_steps(PgQuery__Node *statement, const PgQuery__WithClause *with, struct kl_arena *arena,
    struct kl_sql_step **ret, size_t *ret_n, struct kl_err *err) {
    size_t n = with->n_ctes, n_steps = 0;
    if (n > MAX_ITEMS) {
        return kl_fail(err, KL_E_TOO_LARGE, "a data-modifying WITH can have at most %d items", MAX_ITEMS);
    }
    struct kl_with_list *list = KL_ARENA_NEW(arena, struct kl_with_list);
    struct kl_sql_step *steps = KL_ARENA_ARRAY(arena, struct kl_sql_step, n + 1);
    KL_TRY_ALLOC(list != NULL && steps != NULL, err);
    list->n = n;
    for (size_t i = 0; i < n; i++) {
        list->writes |= clauses_of(item_at(with, i)->ctequery).target != NULL ? BIT(i) : 0;
    }
    if (list->writes == 0) {
        return KL_OK;
    }

    uint64_t used = 0, shared = 0;
    for (size_t i = 0; i <= n; i++) {
        KL_TRY(find_references(list, with, i, i < n ? item_at(with, i)->ctequery : statement, err));
        if (i == n || list->writes & BIT(i)) {
            uint64_t reads = reachable(list, i, list->writes);
            shared |= used & reads;
            used |= reads;
        }
    }
    list->reads[n] |= ~used; /* the main statement reports the errors in unused items */

    for (size_t i = 0; i < n; i++) {
        if ((list->writes | shared) & BIT(i)) {
            steps[n_steps] = (struct kl_sql_step){.list = list, .position = i};
            KL_TRY_ALLOC(copy_names(item_at(with, i), arena, &steps[n_steps++]), err);
        }
    }
    steps[n_steps++] = (struct kl_sql_step){.list = list, .position = n};
    *ret = steps;
    *ret_n = n_steps;
    return KL_OK;
}

/* Parses the statement and lists its steps. A syntax error yields no steps, because binding reports it. */
static enum kl_rc parse_steps(
    struct kl_slice stmt, struct kl_arena *arena, struct kl_sql_step **ret, size_t *ret_n, struct kl_err *err) {
    PgQuery__ParseResult *tree = NULL;
    char *text;
    enum kl_rc rc = kl_sql__plain_text(stmt, arena, &text, err);
    if (rc == KL_OK) {
        rc = kl_pg__parse(text, false, &tree, err);
    }
    if (rc != KL_OK) {
        return rc == KL_E_INVALID_SQL ? KL_OK : rc;
    }
    PgQuery__WithClause **slot = tree->n_stmts == 1 ? clauses_of(tree->stmts[0]->stmt).with : NULL;
    if (slot != NULL && *slot != NULL) {
        PgQuery__WithClause *with = *slot;
        *slot = NULL;
        rc = list_steps(tree->stmts[0]->stmt, with, arena, ret, ret_n, err);
        *slot = with;
    }
    pg_query__parse_result__free_unpacked(tree, NULL);
    return rc;
}

enum kl_rc kl_sql_steps(struct kl_slice stmt, struct kl_sql_budget *budget, struct kl_arena *arena,
    struct kl_sql_step **ret, size_t *ret_n, struct kl_err *err) {
    *ret_n = 0;
    if (!may_modify(stmt)) {
        return KL_OK;
    }
    struct kl_sql_budget *previous = kl_sql__budget_enter(budget);
    return kl_sql__budget_leave(previous, parse_steps(stmt, arena, ret, ret_n, err), err);
}

/* ---- binding a step ---- */

/* Returns the read-only items that the step must evaluate itself. */
static uint64_t inlined_items(const struct kl_sql_ctx *ctx, const PgQuery__WithClause *with) {
    uint64_t stored = ctx->step->list->writes;
    for (size_t i = 0; i < with->n_ctes; i++) {
        for (size_t k = 0; k < ctx->n_cte_results; k++) {
            stored |= kl_slice_eq_str(ctx->cte_results[k].name, item_at(with, i)->ctename) ? BIT(i) : 0;
        }
    }
    return reachable(ctx->step->list, ctx->step->position, stored) & ~stored;
}

/* Binds the query of a step, with the items of `outer` that it evaluates itself at the start of its WITH list. */
static enum kl_rc bind_with_items(const struct kl_sql_ctx *ctx, const struct kl_query_input *in,
    const PgQuery__WithClause *outer, PgQuery__Node *query, struct kl_plan *plan, struct kl_err *err) {
    size_t position = ctx->step->position;
    bool is_item = position < outer->n_ctes;
    PgQuery__WithClause **slot = clauses_of(query).with, *original = *slot, with = *outer;
    const PgQuery__WithClause *own = is_item ? original : NULL;
    uint64_t inlined = inlined_items(ctx, outer);

    with.n_ctes = 0;
    PgQuery__Node *items[2 * MAX_ITEMS];
    with.ctes = items;
    for (size_t i = 0; i < outer->n_ctes; i++) {
        if ((i == position ? ctx->step->list->is_recursive : inlined) & BIT(i)) {
            items[with.n_ctes++] = outer->ctes[i];
        }
    }
    if (own != NULL && own->n_ctes > MAX_ITEMS) {
        return kl_fail(err, KL_E_TOO_LARGE, "a data-modifying WITH can have at most %d items", MAX_ITEMS);
    }
    if (own != NULL && with.n_ctes > 0 && (own->recursive || outer->recursive)) {
        return kl_fail(err, KL_E_UNSUPPORTED, "WITH RECURSIVE combined with another WITH clause is not supported");
    }
    for (size_t i = 0; own != NULL && i < own->n_ctes; i++) {
        items[with.n_ctes++] = own->ctes[i];
        with.recursive = own->recursive;
    }

    struct kl_sql_ctx inner = *ctx;
    struct kl_query_input input = *in;
    inner.step = NULL;
    input.declared |= is_item;
    *slot = with.n_ctes > 0 ? &with : NULL;
    enum kl_rc rc = kl_sql__bind_statement(&inner, &input, query, plan, err);
    *slot = original;
    return rc;
}

enum kl_rc kl_sql__bind_step(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__Node *statement,
    struct kl_plan *plan, struct kl_err *err) {
    const PgQuery__WithClause *with = *clauses_of(statement).with;
    size_t i = ctx->step->position;
    if (i == with->n_ctes || !(ctx->step->list->is_recursive & BIT(i))) {
        return bind_with_items(ctx, in, with, i < with->n_ctes ? item_at(with, i)->ctequery : statement, plan, err);
    }

    /* A recursive query is valid only inside its WITH list, so the step selects from it. */
    PgQuery__ParseResult *tree;
    KL_TRY(kl_pg__parse("SELECT * FROM item", false, &tree, err));
    PgQuery__RangeVar *from = tree->stmts[0]->stmt->select_stmt->from_clause[0]->range_var;
    char *placeholder = from->relname;
    from->relname = item_at(with, i)->ctename;
    enum kl_rc rc = bind_with_items(ctx, in, with, tree->stmts[0]->stmt, plan, err);
    from->relname = placeholder;
    pg_query__parse_result__free_unpacked(tree, NULL);
    return rc;
}

enum kl_rc kl_sql_cte_result_table(
    const struct kl_sql_step *step, const struct kl_plan *p, uint32_t id, struct kl_table **ret, struct kl_err *err) {
    bool has_rows = p->write != NULL ? p->write->n_returning > 0 : p->uses & (KL_USES_RANDOM | KL_USES_LOCKS);
    *ret = NULL;
    if (step->name.len == 0 || !has_rows) {
        return KL_OK;
    }

    size_t n = p->write != NULL ? p->write->n_returning : p->select->n_output;
    struct kl_sink_col cols[KL_ROW_MAX_COLS] = {0};
    if (n > KL_ROW_MAX_COLS || step->n_cols > n) {
        return kl_fail(err, KL_E_INVALID_SQL, "WITH query \"%.*s\" has %zu columns available but %zu columns specified",
            KL_FMT(step->name), n, step->n_cols);
    }
    for (size_t i = 0; i < n; i++) {
        cols[i] = p->write != NULL ? p->write->ret_cols[i] : p->select->cols[i];
        if (cols[i].type.id == KL_T_ARRAY && kl_pg_is_reg(cols[i].type)) {
            cols[i].type.pg = KL_PG_TEXT | KL_PG_ARRAY; /* the result holds names instead of OIDs */
        }
        cols[i].name = i < step->n_cols ? step->cols[i] : cols[i].name;
    }
    KL_TRY(kl_table_of_rows(id, step->name, cols, n, ret, err));
    for (size_t i = 0; i < n; i++) {
        if (kl_type_is_seq(cols[i].type)) { /* Unlike a stored column, this one can hold a provisional value. */
            (*ret)->cols[i].type = KL_TYPE_SEQ;
        }
    }
    return KL_OK;
}
