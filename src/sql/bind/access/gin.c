/* Chooses a GIN index for a filter (sql/plan/gin.h). The index serves those operands of an AND that it can, and an OR
 * only if it serves every operand. The whole filter is rechecked on the rows that it returns. */
#include "sql/bind/access/gin.h"
#include "sql/bind/table_expressions.h"
#include "sql/plan/gin.h"
#include "types/array.h"

struct chooser {
    const struct kl_access_input *in;
    const struct kl_index *index;
    const struct kl_table_expressions *bound; /* NULL unless the index has expressions */
    struct kl_err *err;
};

/* Skips casts that keep the terms of an array, such as the one that compares integer[] with bigint[]. */
static const struct kl_expr *skip_array_casts(const struct kl_expr *e) {
    while (e->kind == KL_EXPR_KIND_CAST && e->type.id == KL_T_ARRAY && e->args[0]->type.id == KL_T_ARRAY) {
        struct kl_type from = e->args[0]->type, to = e->type;
        bool has_keys = kl_type_has_key(from, KL_KEY_EQUALITY) || kl_type_has_key(to, KL_KEY_EQUALITY);
        from = kl_array_element(from);
        to = kl_array_element(to);
        bool keeps_numbers = from.id == KL_T_DECIMAL && to.id == KL_T_DECIMAL && to.precision == 0;
        if (has_keys || kl_type_is_bpchar(from) || !(keeps_numbers || kl_sql__is_widening(from, to))) {
            break;
        }
        e = e->args[0];
    }
    return e;
}

/* Returns true if e has the same terms as part i of the index in every row. */
static bool is_indexed(const struct chooser *c, size_t i, const struct kl_expr *e) {
    const struct kl_table *t = c->in->table;
    const struct kl_index_matcher m = {.slots = c->in->slots, .first = c->in->first, .n_slots = c->in->n_slots};
    const struct kl_expr column = {.kind = KL_EXPR_KIND_SLOT, .index = c->index->cols[i]}, *part = &column;
    if (c->index->cols[i] == KL_INDEX_EXPRESSION) {
        part = c->bound->keys[c->bound->indexes[c->index - t->indexes].cols[i] - t->n_cols];
    }
    return kl_sql__matches_indexed(&m, skip_array_casts(e), skip_array_casts(part));
}

/* Returns true if e applies the operator to an operand that is known before the table is read. */
static bool applies(const struct kl_gin_operator *op, const struct kl_expr *e) {
    bool has_escape = e->kind == KL_EXPR_KIND_LIKE && e->n_args == 3;
    if (e->kind != op->kind || e->negate || (e->n_args != 2 && !has_escape)) {
        return false;
    }
    if (e->kind == KL_EXPR_KIND_CMP && (e->op != KL_OP_EQ || e->args[!op->indexed]->type.id != KL_T_TEXT)) {
        return false;
    }
    unsigned flags = e->args[!op->indexed]->flags | (has_escape ? e->args[2]->flags : 0);
    return (op->name == NULL || strcmp(e->func->name, op->name) == 0) && !(flags & (KL_EXPR_ROW | KL_EXPR_VOLATILE));
}

/* Sets the operator and the column of a condition. Returns false if the index does not serve it. */
static bool find_operator(const struct chooser *c, struct kl_gin_condition *condition) {
    for (size_t i = 0; i < c->index->n_cols; i++) {
        const struct kl_gin_extractor *x = kl_gin_extractor_of(&c->index->declared->parts[i]);
        for (const struct kl_gin_operator *op = x != NULL ? x->operators : NULL; op && op->extract; op++) {
            if (applies(op, condition->expr) && is_indexed(c, i, condition->expr->args[op->indexed])) {
                condition->operator= op;
                condition->column = (uint8_t)(i + 1);
                return true;
            }
        }
    }
    return false;
}

/* Sets *ret to the part of e that the index serves, or to NULL. */
static enum kl_rc find_condition(const struct chooser *c, const struct kl_expr *e, struct kl_gin_condition **ret) {
    struct kl_gin_condition found = {.expr = e}, **last = &found.first;
    bool is_logic = e->kind == KL_EXPR_KIND_LOGIC && e->op != KL_EXPR_NOT;
    *ret = NULL;
    KL_TRY(kl_sql__work(KL_SQL_NODE_STEPS, c->err));
    for (uint32_t i = 0; is_logic && i < e->n_args; i++) {
        KL_TRY(find_condition(c, e->args[i], last));
        if (*last != NULL) {
            last = &(*last)->next;
        } else if (e->op != KL_EXPR_AND) {
            return KL_OK;
        }
    }
    if (is_logic ? found.first == NULL : !find_operator(c, &found)) {
        return KL_OK;
    }
    if (is_logic && found.first->next == NULL) {
        *ret = found.first;
        return KL_OK;
    }

    *ret = KL_ARENA_NEW(c->in->arena, struct kl_gin_condition);
    KL_TRY_ALLOC(*ret != NULL, c->err);
    **ret = found;
    return KL_OK;
}

enum kl_rc kl_sql__find_gin_search(
    const struct kl_access_input *in, const struct kl_access_search **ret, struct kl_err *err) {
    struct kl_gin_condition *condition = NULL;
    struct chooser c = {.in = in, .err = err};
    *ret = NULL;
    for (size_t i = 0; condition == NULL && i < in->table->n_indexes; i++) {
        c.index = &in->table->indexes[i];
        if (!kl_index_is_gin(c.index) || c.index->state != KL_INDEX_READY) {
            continue;
        }
        if (kl_index_is_computed(c.index)) {
            KL_TRY(kl_sql_table_expressions(in->table, &c.bound, err));
        }
        KL_TRY(find_condition(&c, in->filter, &condition));
    }
    if (condition == NULL) {
        return KL_OK;
    }

    struct kl_gin_search *search = KL_ARENA_NEW(in->arena, struct kl_gin_search);
    KL_TRY_ALLOC(search != NULL, err);
    *search = (struct kl_gin_search){.search.index_id = c.index->id, .condition = condition};
    *ret = &search->search;
    return KL_OK;
}
