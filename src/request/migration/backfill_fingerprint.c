/* Only a plan of a known simple form counts as unconditional. Any other is identified by its whole text. Targets are
 * hashed by name, because a restore or a repeated CREATE TABLE assigns new ids. */
#include "request/migration/backfill_fingerprint.h"

#include "base/random.h"
#include "sql/exec/exec.h"
#include "sql/expr/node.h"
#include "sql/plan/merge.h"
#include "sql/plan/step.h"
#include "sql/statement/calls.h"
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

uint64_t kl__backfill_hash(struct kl_slice text) { return hash_text(0, text, false); }

uint64_t kl__backfill_code(
    const struct kl_cat *cat, struct kl_slice sql, const struct kl_table *fired, bool is_partial) {
    kl_auto_buf code = {0};
    bool has_inputs = kl_statement_code(cat, sql, fired, &code);
    if (code.len == 0 && !code.failed) {
        return 0;
    }
    /* Without memory, no repetition may match. */
    uint64_t hash = code.failed ? kl_random_u64() : hash_text(is_partial && has_inputs, kl_buf_view(&code), false);
    return (hash & KL__BACKFILL_CODE_MASK) | KL__BACKFILL_HAS_CODE;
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

/* Returns true if a node may discard an argument or a row. The functions without `params` include COALESCE, NULLIF,
 * GREATEST and those that users define. */
static bool is_choice(const struct kl_expr *e) {
    return e->kind == KL_EXPR_KIND_CASE || e->kind == KL_EXPR_KIND_QUERY ||
           (e->kind == KL_EXPR_KIND_CAST && e->op == KL_EXPR_CAST_TRY) ||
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

/* Returns true if a query returns one row for each row of one table, and discards none of the values that it reads. */
static bool is_plain_scan(const struct kl_plan *query) {
    const struct kl_select *s = query->select;
    bool is = query->table != NULL && query->access.pk == NULL && is_true(s->filter) && s->limit == NULL &&
              s->offset == NULL && s->n_aggs == 0 && s->stages == NULL;
    for (size_t i = 0; is && i < s->n_output; i++) {
        is = !has_choice_or_slot(s->output[i], UINT_MAX);
    }
    return is;
}

/* Returns true if a write or an export uses its sources in every row. */
static bool covers_every_row(const struct kl_plan *p) {
    if (p->kind == KL_PLAN_SELECT) {
        return is_plain_scan(p);
    }
    if (p->kind == KL_PLAN_INSERT) {
        return p->insert->conflict == NULL && p->write->query != NULL && is_plain_scan(p->write->query);
    }
    return p->kind != KL_PLAN_MERGE && p->write->query == NULL && p->access.pk == NULL &&
           !has_conditional_assignment(p->dml) && skips_no_values(p, p->dml->filter);
}

/* Hashes the tokens of a statement and its parameters. A repetition over HTTP may add WHERE true, which is omitted. */
static uint64_t hash_statement(const struct kl__stmt *s) {
    uint64_t hash = 1, before_where = 0;
    bool has_params = false;
    struct kl_lexer lexer;
    struct kl_tok t;
    kl_sql__scan_init(&lexer, s->inner);
    for (kl_sql__scan(&lexer, &t); t.kind != KL_TOK_END && t.kind != KL_TOK_BAD; kl_sql__scan(&lexer, &t)) {
        bool is_word = t.kind == KL_TOK_WORD;
        if (before_where != 0 && is_word && kl_slice_ieq_str(t.text, "true")) {
            hash = before_where;
            before_where = 0;
        } else if (t.punct != ';') {
            before_where = is_word && kl_slice_ieq_str(t.text, "where") ? hash : 0;
            hash = hash_text(hash, t.text, is_word);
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
    if (target == KL__BACKFILL_ANY_TARGET || covers_every_row(p)) {
        return target;
    }
    return target | ((uint32_t)hash_statement(s) & ~KL__BACKFILL_UNCOMMITTED) | 1;
}
