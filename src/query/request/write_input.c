/* Prepares an INSERT, UPDATE or DELETE, and computes its input rows in the query pool. */
#include "query/request/cross_shard.h"
#include "query/request/run.h"
#include "storage/shard/pool.h"
#include "sql/expr/seq.h"

void kl__write_init(struct kl__run *r, const struct kl_bound *b, struct kl__write *x) {
    *x = (struct kl__write){.ctx = &r->ctx, .bound = b};
}

enum kl_rc kl__check_stored_seqs(const struct kl__rows *rows, size_t first_col, struct kl_err *err) {
    for (size_t i = first_col; i < rows->n_cols; i++) {
        struct kl__rows_pos pos = {0};
        const struct kl_val *vals;
        bool is_seq = kl_type_is_seq(rows->cols[i].type);
        while (is_seq && (vals = kl__rows_next(rows, &pos)) != NULL) {
            if (!vals[i].null) {
                KL_TRY(kl_check_committed_seq(vals[i].i, err));
            }
        }
    }
    return KL_OK;
}

enum kl_rc kl__write_query(
    struct kl__run *r, struct kl__write *x, struct kl__worker *w, struct kl_arena *arena, struct kl_err *err) {
    struct kl_bound q;
    KL_TRY(kl__footprint_add_plan(r, x->bound->plan, err));
    if (x->input_rows == NULL) {
        x->input_rows = kl__rows_new(r->ctx.charge);
    }
    kl__rows_clear(x->input_rows);
    KL_TRY(kl_sql_query_values(x->bound, x->bound->plan->write->query, arena, &q, err));
    KL_TRY(kl__read(r, &q, &x->input_rows->sink, w, err));
    const struct kl_plan *p = x->bound->plan;
    if (p->kind == KL_PLAN_INSERT && x->input_rows->n_cols != p->insert->n_targets) {
        /* with SELECT * over data files, the number of columns is known only now */
        kl_fail(err, KL_E_INVALID_SQL, "the query returns %zu columns, but INSERT expects %zu for table %s",
            x->input_rows->n_cols, p->insert->n_targets, p->table->qualified.ptr);
        kl_err_hint(err, "List the columns explicitly, as in INSERT INTO %s (a, b) SELECT x, y FROM ...",
            p->table->qualified.ptr);
        return KL_E_INVALID_SQL;
    }
    /* For UPDATE and DELETE, the first column only identifies the row. */
    return kl__check_stored_seqs(x->input_rows, p->kind == KL_PLAN_INSERT ? 0 : 1, err);
}
