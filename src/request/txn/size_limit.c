/* See size_limit.h. */
#include "request/txn/size_limit.h"
#include "sql/expr/node.h"
#include "storage/scan/scan.h"

#define ROW_BYTES_MIN 32 /* the keys of a row's old and new version */
#define ARENA_BYTES ((size_t)4 * KL_ROW_MAX_BYTES)

enum kl_rc kl__txn_fail_too_large(const struct kl__txn *x, struct kl_err *err) {
    kl_fail(err, KL_E_TOO_LARGE, "transaction \"%s\" exceeded buffer limit of %zu bytes and was aborted", x->id,
        KL__TXN_BYTES_MAX);
    if (x->run->mark == KL__MARK_MIGRATION) {
        kl_err_hint(err, "Start the file with \"-- kalam: no-transaction\", and update a large table in several "
                         "statements, each for a range of its key.");
    } else {
        kl_err_hint(err, "Change fewer rows in one transaction.");
    }
    return KL_E_TOO_LARGE;
}

/* A lower bound on the bytes that an UPDATE writes. */
struct backfill_size {
    const struct kl_plan *plan;
    const struct kl_deadline *until;
    struct kl_arena arena;
    size_t bytes;
};

/* Returns true if the UPDATE copies the column's strings unchanged. */
static bool is_copied(const struct kl_plan *p, size_t col) {
    const struct kl_column *c = &p->table->cols[col];
    bool is_set = c->def.kind == KL_DEFAULT_GENERATED;
    for (size_t i = 0; i < p->dml->n_set; i++) {
        is_set |= p->dml->set_cols[i] == col;
    }
    return !is_set && kl_type_is_varlen(c->type.id);
}

/* Adds the bytes that the new version of a row needs at least. Returns KL_E_END once the sum exceeds the limit. */
static enum kl_rc add_row(void *ctx, struct kl_slice bytes, int64_t seq, struct kl_err *err) {
    struct backfill_size *s = ctx;
    const struct kl_table *t = s->plan->table;
    struct kl_row_view row;
    size_t copied = 0;
    KL_TRY(kl_table_open_row(t, bytes, seq, &row));
    for (unsigned i = 0; i < t->n_cols; i++) {
        struct kl_val value;
        if (is_copied(s->plan, i)) {
            KL_TRY(kl_table_get(t, &row, i, &s->arena, &value));
            copied += value.null ? 0 : value.len;
        }
    }
    kl_arena_reset(&s->arena);
    s->bytes += ROW_BYTES_MIN + KL_MIN(copied, bytes.len);
    return s->bytes > KL__TXN_BYTES_MAX ? KL_E_END : kl_deadline_check(s->until, err);
}

/* Returns true for an UPDATE that neither a condition, a policy nor a trigger can keep from writing any row. */
static bool updates_every_row(const struct kl_plan *p) {
    if (p->kind != KL_PLAN_UPDATE || kl_write_runs_queries(p) || p->n_steps > 0 || p->policy_filter != NULL ||
        p->write->before_update != NULL) {
        return false;
    }
    const struct kl_expr *filter = p->dml->filter;
    return filter == NULL || (filter->kind == KL_EXPR_KIND_CONST && !filter->value.null && filter->value.i != 0);
}

enum kl_rc kl__txn_check_backfill_size(const struct kl__txn *x, const struct kl_plan *p, struct kl_err *err) {
    struct kl__run *r = x->run;
    if (r->mark != KL__MARK_MIGRATION || x->ws == NULL || !kl__run_may_wait(r) || !updates_every_row(p) ||
        p->table->type != KL_TABLE_SHARED) {
        return KL_OK;
    }
    const struct kl_scope scope = kl_table_scope(p->table, KL_SLICE_NONE, r->engine->user_shards);
    struct kl__partition_at at = {.table = p->table, .scope = &scope};
    kl__workspace_set_source(x->ws, &at);

    struct backfill_size size = {.plan = p, .until = &r->ctx.until};
    struct kl_err ignored = {0};
    kl_arena_init(&size.arena, ARENA_BYTES);
    (void)kl__each_row(r->engine, &at, add_row, &size, &ignored); /* the UPDATE reports any such error itself */
    kl_arena_deinit(&size.arena);
    return size.bytes > KL__TXN_BYTES_MAX ? kl__txn_fail_too_large(x, err) : KL_OK;
}
