/* Records the partitions and the read set of a statement in its workspace. Runs on the statement's thread. */
#include "request/txn.h"
#include "txn/validate.h"

enum kl_rc kl__txn_open_plan(
    struct kl__workspace *ws, struct kl_slice user, const struct kl_plan *p, struct kl_err *err) {
    struct kl_table *t;
    for (size_t i = 0; (t = kl_plan_next_table(p, &i)) != NULL;) {
        if (kl__table_is_transactional(t)) {
            KL_TRY(kl__workspace_open(ws, t, user, err));
        }
    }
    return kl_plan_is_dml(p) && p->write->query != NULL ? kl__txn_open_plan(ws, user, p->write->query, err) : KL_OK;
}

/* Returns true if the rows that a statement reads belong in the read set. */
static bool depends_on_reads(const struct kl__txn *x) { return x->ws != NULL && !x->read_committed; }

static bool reads_by_key(const struct kl_plan *p) {
    /* A key that calls such a function cannot be evaluated after the query has ended. */
    return p->access.pk != NULL && !(p->uses & (KL_USES_CATALOG | KL_USES_STATEMENTS)) &&
           kl__table_is_transactional(p->table);
}

/* Adds the row that a plan looks up by key to the read set. Adds the whole partition if that fails, as it does if
 * evaluating the key has already failed the statement. */
static void note_key(struct kl__txn *x, const struct kl_bound *b) {
    const struct kl_plan *p = b->plan;
    const struct kl_slice user = x->run->ctx.session->user;
    struct kl_arena *scratch = &x->run->writer->scratch;
    const struct kl_arena_mark mark = kl_arena_mark(scratch);
    struct kl_eval ev;
    kl__eval_init(x->run, b, scratch, &ev);
    ev.notices = NULL; /* the statement has already evaluated these expressions */

    struct kl_val key[KL_PK_COLS_MAX];
    struct kl_err ignored;
    bool none;
    kl_err_clear(&ignored);
    enum kl_rc rc = kl_sql_point_key(p->access.pk, p->table, &ev, key, &none, &ignored);
    if (rc == KL_OK && !none) {
        rc = kl__workspace_reads_key(x->ws, p->table, user, key, &ignored);
    }
    if (rc != KL_OK && rc != KL_E_NOT_FOUND) {
        kl__workspace_reads(x->ws, p->table, user);
    }
    kl_arena_rewind(scratch, mark);
}

/* Adds the caller's whole partition of every table that a query reads to the read set. */
static void note_query(struct kl__txn *x, const struct kl_plan *p) {
    struct kl_slice user = x->run->ctx.session->user;
    struct kl_table *t;
    for (size_t i = 0; (t = kl_plan_next_table(p, &i)) != NULL;) {
        if (t->per_user != NULL) {
            kl__workspace_reads_all_users(x->ws);
        } else if (kl__table_is_transactional(t)) {
            kl__workspace_reads(x->ws, t, user);
        }
    }
}

void kl__txn_note_read(struct kl__txn *x, const struct kl_bound *b) {
    if (!depends_on_reads(x)) {
        return;
    }
    if (b->plan->kind == KL_PLAN_SELECT && reads_by_key(b->plan)) {
        note_key(x, b);
        return;
    }
    note_query(x, b->plan);
}

/* Adds what a write has read to the read set. The rows that it changes are validated individually at commit, but a
 * write also depends on the rows that it searched or left unchanged. */
void kl__txn_note_write(struct kl__txn *x, const struct kl__write *w) {
    const struct kl_plan *p = w->bound->plan;
    if (!depends_on_reads(x)) {
        return;
    }
    if (p->n_steps > 0) {
        note_query(x, p);
    }
    if (p->write->query == NULL && p->kind != KL_PLAN_INSERT && reads_by_key(p)) {
        note_key(x, w->bound);
        return;
    }
    uint64_t n_input_rows = w->input_rows != NULL ? w->input_rows->n : w->bound->n_rows;
    if (p->write->query != NULL) {
        note_query(x, p->write->query);
    }
    if (p->kind != KL_PLAN_INSERT || w->affected < n_input_rows || w->stream_input != NULL) {
        kl__workspace_reads(x->ws, p->table, x->run->ctx.session->user);
    }
}
