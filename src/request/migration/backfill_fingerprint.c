/* Implements backfill_fingerprint.h. It hashes names, because a restore or a repeated CREATE TABLE assigns new ids. */
#include "request/migration/backfill_fingerprint.h"

#include "sql/exec/exec.h"
#include "sql/expr/node.h"
#include "sql/plan/merge.h"
#include "sql/plan/step.h"
#include "storage/jobs/backfill_record.h"

#include <ctype.h>
#include <limits.h>

#define EXPORT_TARGET (2ULL << 32) /* every write has this bit too, so that no target is 0 */
#define HASH_FACTOR 0x9e3779b97f4a7c15ULL

/* Extends a hash that can be stored, because it is the same in every process. */
static uint64_t hash_text(uint64_t hash, struct kl_slice text, bool folds) {
    for (size_t i = 0; i < text.len; i++) {
        hash = (hash + (uint8_t)(folds ? tolower((uint8_t)text.ptr[i]) : text.ptr[i])) * HASH_FACTOR;
        hash ^= hash >> 29;
    }
    return hash;
}

static uint64_t to_target(uint64_t hash) {
    return (hash & KL__BACKFILL_TARGET_MASK & ~KL__BACKFILL_INSERTS) | EXPORT_TARGET;
}

uint64_t kl__backfill_target(const struct kl_plan *p) {
    if (!kl_plan_is_dml(p)) {
        return p->kind == KL_PLAN_CREATE_TABLE_AS ? KL__BACKFILL_ANY_TARGET : EXPORT_TARGET;
    }
    uint64_t sum = hash_text(p->kind == KL_PLAN_DELETE, p->table->qualified, false);
    for (size_t i = 0; p->kind == KL_PLAN_UPDATE && i < p->dml->n_set; i++) {
        sum += hash_text(0, kl_slice_str(p->table->cols[p->dml->set_cols[i]].name), false);
    }
    bool inserts = p->kind == KL_PLAN_INSERT || p->kind == KL_PLAN_MERGE;
    return to_target(sum) | (inserts ? KL__BACKFILL_INSERTS : 0);
}

uint64_t kl__backfill_column_target(const struct kl_table *t, const struct kl_column *c) {
    return to_target(hash_text(0, t->qualified, false) + hash_text(0, kl_slice_str(c->name), false));
}

static bool contains(const uint16_t *cols, size_t n, size_t col) {
    for (size_t i = 0; i < n; i++) {
        if (cols[i] == col) {
            return true;
        }
    }
    return false;
}

bool kl__plan_assigns(const struct kl_plan *p, size_t col) {
    for (size_t i = 0; p->kind == KL_PLAN_MERGE && i < p->merge->n_actions; i++) {
        const struct kl_plan_dml *action = p->merge->actions[i].dml;
        if (action != NULL && contains(action->set_cols, action->n_set, col)) {
            return true;
        }
    }
    if (p->kind == KL_PLAN_INSERT && p->insert->conflict != NULL) {
        return contains(p->insert->conflict->set_cols, p->insert->conflict->n_set, col);
    }
    return p->kind == KL_PLAN_UPDATE && contains(p->dml->set_cols, p->dml->n_set, col);
}

/* ---- conditions ---- */

static bool is_true(const struct kl_expr *e) {
    return e == NULL || (kl_expr__is_const(e) && !e->value.null && e->value.b);
}

static bool reads_only(const struct kl_expr *e, unsigned slot) {
    bool does = e == NULL || e->kind != KL_EXPR_KIND_SLOT || e->index == slot;
    for (size_t i = 0; does && e != NULL && i < e->n_args; i++) {
        does = reads_only(e->args[i], slot);
    }
    return does;
}

/* Returns true if the filter of a simple write skips only rows that have nothing to copy. A target that is not NULL
 * may hold a default or a stale value. */
static bool skips_no_values(const struct kl_plan *p, const struct kl_expr *e) {
    if (is_true(e)) {
        return true;
    }
    bool holds = true;
    if (e->kind == KL_EXPR_KIND_LOGIC && e->op != KL_EXPR_NOT) {
        for (size_t i = 0; holds && i < e->n_args; i++) {
            holds = skips_no_values(p, e->args[i]);
        }
        return holds;
    }
    if (p->kind != KL_PLAN_UPDATE || e->kind != KL_EXPR_KIND_IS || e->args[0]->kind != KL_EXPR_KIND_SLOT) {
        return false;
    }
    for (size_t i = 0; holds && i < p->dml->n_set; i++) {
        holds = reads_only(p->dml->set_exprs[i], e->args[0]->index);
    }
    return holds && e->op == KL_EXPR_IS_NOT_NULL;
}

/* Returns true if a node may discard an argument. The functions without `params` include COALESCE, NULLIF, GREATEST
 * and those that users define. */
static bool is_choice(const struct kl_expr *e) {
    return e->kind == KL_EXPR_KIND_CASE || (e->kind == KL_EXPR_KIND_CAST && e->op == KL_EXPR_CAST_TRY) ||
           (e->kind == KL_EXPR_KIND_CALL && e->flags & KL_EXPR_ROW && e->func->params == NULL);
}

static bool has_choice_or_slot(const struct kl_expr *e, unsigned slot) {
    bool has = e != NULL && (is_choice(e) || (e->kind == KL_EXPR_KIND_SLOT && e->index == slot));
    for (size_t i = 0; !has && e != NULL && i < e->n_args; i++) {
        has = has_choice_or_slot(e->args[i], slot);
    }
    return has;
}

/* Returns true if an assignment of a simple write may ignore its source in some rows. */
static bool has_conditional_assignment(const struct kl_plan_dml *dml) {
    for (size_t i = 0; i < dml->n_set; i++) {
        if (!reads_only(dml->set_exprs[i], dml->set_cols[i]) &&
            has_choice_or_slot(dml->set_exprs[i], dml->set_cols[i])) {
            return true;
        }
    }
    return false;
}

/* Returns true if a query has a filter or a conditional output, which may be that of a view. */
static bool has_filter(const struct kl_plan *query) {
    bool has = !is_true(query->select->filter);
    for (size_t i = 0; !has && i < query->n_steps; i++) {
        has = !is_true(query->steps[i]->on) || !is_true(query->steps[i]->filter);
    }
    for (size_t i = 0; !has && i < query->select->n_output; i++) {
        has = has_choice_or_slot(query->select->output[i], UINT_MAX);
    }
    return has;
}

static bool begins_condition(const struct kl_tok *t, struct kl_lexer rest) {
    static const char *const words[] = {"where", "join", "using", "having", "limit", "offset", "fetch", "except",
        "intersect", "tablesample", "case", "coalesce", "nullif", "greatest", "least", "try_cast", "conflict",
        "distinct", "group", "filter"};
    for (size_t i = 0; t->kind == KL_TOK_WORD && i < KL_LEN(words); i++) {
        if (kl_slice_ieq_str(t->text, words[i])) {
            struct kl_tok next;
            kl_sql__scan(&rest, &next);
            return !kl_slice_ieq_str(t->text, "where") || !kl_slice_ieq_str(next.text, "true");
        }
    }
    return false;
}

/* Hashes the statement and its parameters, either as a whole or from its first condition. Returns 0 if it has none. */
static uint64_t hash_statement(const struct kl__stmt *s, bool is_whole) {
    uint64_t hash = is_whole;
    bool has_params = false;
    struct kl_lexer lexer;
    struct kl_tok t;
    kl_sql__scan_init(&lexer, s->inner);
    for (kl_sql__scan(&lexer, &t); t.kind != KL_TOK_END && t.kind != KL_TOK_BAD; kl_sql__scan(&lexer, &t)) {
        if (t.kind == KL_TOK_WORD && kl_slice_ieq_str(t.text, "where") && !begins_condition(&t, lexer)) {
            kl_sql__scan(&lexer, &t); /* a repetition may add WHERE true */
        } else if (t.punct != ';' && (hash != 0 || begins_condition(&t, lexer))) {
            hash = hash_text(hash, t.text, t.kind == KL_TOK_WORD);
            has_params |= t.kind == KL_TOK_PARAM;
        }
    }

    for (size_t i = 0; has_params && s->part != NULL && i < s->part->n_params; i++) {
        kl_auto_buf value = {0};
        kl_val_to_sql(&s->part->params[i], &value);
        hash = hash_text(hash + 1, kl_buf_view(&value), false);
    }
    return hash;
}

uint64_t kl__backfill_fingerprint(const struct kl__stmt *s, const struct kl_plan *p) {
    uint64_t target = kl__backfill_target(p);
    const struct kl_plan *query = p->kind == KL_PLAN_SELECT ? p : NULL;
    if (query == NULL) {
        query = kl_plan_is_dml(p) ? p->write->query : p->query;
    }
    bool is_simple = query == NULL && p->kind != KL_PLAN_INSERT;
    bool is_conditional = is_simple && has_conditional_assignment(p->dml);
    if (target == KL__BACKFILL_ANY_TARGET ||
        (is_simple && !is_conditional && p->access.pk == NULL && skips_no_values(p, p->dml->filter))) {
        return target;
    }

    uint64_t hash = hash_statement(s, is_conditional);
    if (hash == 0 && (query == NULL || has_filter(query))) {
        hash = hash_statement(s, true);
    }
    return hash != 0 ? target | ((uint32_t)hash & ~KL__BACKFILL_UNCOMMITTED) | 1 : target;
}
