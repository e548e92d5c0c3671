/* Records the partitions and the read set of a statement in its workspace. Runs on the statement's thread. */
#include "sql/exec/reads.h"
#include "request/routine_host.h"
#include "request/txn/export.h"
#include "sql/exec/subquery.h"
#include "sql/plan/step.h"
#include "txn/open.h"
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
static bool depends_on_reads(const struct kl__txn *x) {
    return x->ws != NULL && !x->read_committed && !kl__run_is_export(x->run);
}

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
    if (kl_ignore_missing(rc) != KL_OK) {
        kl__workspace_reads(x->ws, p->table, user);
    }
    kl_arena_rewind(scratch, mark);
}

struct kl_reads *kl__txn_begin_reads(const struct kl__txn *x, const struct kl_plan *p, struct kl_reads *reads) {
    const struct kl_plan *query = kl_plan_is_dml(p) && p->write->query != NULL ? p->write->query : p;
    *reads = (struct kl_reads){.for_transaction = true};
    if (!depends_on_reads(x) || (reads_by_key(query) && p->n_steps == 0)) {
        return NULL; /* a key is cheaper to validate than a range (txn/screen.c) */
    }
    reads->has_side_effects = (p->uses | query->uses) & (KL_USES_STATEMENTS | KL_USES_NOTIFY) ||
                              query->uses & KL_USES_SEQUENCE || kl__plan_locks_rows(p);
    return reads;
}

static bool is_first_use(const struct kl_plan *p, const struct kl_table *t, size_t position) {
    size_t first = 0;
    while (kl_plan_next_table(p, &first) != t) {
    }
    return first == position;
}

/* Adds the searches that the running statement has recorded for the tables of a plan to the read set. */
static void note_searches(struct kl__txn *x, const struct kl_plan *p) {
    struct kl_table *t;
    for (size_t i = 0; (t = kl_plan_next_table(p, &i)) != NULL;) {
        if (t->per_user != NULL) {
            kl__workspace_reads_all_users(x->ws);
        } else if (x->run->reads != NULL && kl__table_is_transactional(t) && is_first_use(p, t, i)) {
            kl__workspace_reads_ranges(x->ws, t, x->run->ctx.session->user, x->run->reads);
        }
    }
}

void kl__txn_note_read(struct kl__txn *x, const struct kl_bound *b) {
    if (!depends_on_reads(x)) {
        return;
    }
    if (reads_by_key(b->plan)) {
        note_key(x, b);
    } else {
        note_searches(x, b->plan);
    }
}

/* ---- writes ---- */

/* Adds what the source query of a write has read. */
static void note_source(struct kl__txn *x, const struct kl_bound *write) {
    struct kl_arena *scratch = &x->run->writer->scratch;
    const struct kl_arena_mark mark = kl_arena_mark(scratch);
    struct kl_bound query = {.plan = write->plan->write->query};
    if (reads_by_key(query.plan) &&
        kl_sql_query_values(write, query.plan, scratch, &query, &(struct kl_err){0}) != KL_OK) {
        kl__workspace_reads(x->ws, write->plan->write->query->table, x->run->ctx.session->user);
    } else {
        kl__txn_note_read(x, &query);
    }
    kl_arena_rewind(scratch, mark);
}

/* Returns true if the transaction could continue after a rollback of the running statement. The rollback ends the
 * validation of the statement's changes, although its result may have been used. */
static bool has_savepoint(const struct kl__run *r) {
    const struct kl__routine_host *host = KL_CONTAINER_OF(r->ctx.routines, struct kl__routine_host, base);
    return host->savepoint != NULL || (r->open != NULL && r->open->savepoints != NULL);
}

void kl__txn_note_write(struct kl__txn *x, const struct kl__write *w) {
    struct kl_plan *p = w->bound->plan;
    if (!depends_on_reads(x)) {
        return;
    }
    note_searches(x, p);

    /* The query of an UPDATE, DELETE or MERGE also reads the target. An INSERT has reported its lookups. */
    if (p->write->query != NULL) {
        note_source(x, w->bound);
    } else if (p->kind != KL_PLAN_INSERT && reads_by_key(p)) {
        note_key(x, w->bound);
    }
}

void kl__txn_note_search(struct kl__read_tracker *t, struct kl__dml *d) {
    const struct kl__txn *x = KL_CONTAINER_OF(t, struct kl__routine_host, reads)->txn;
    const struct kl__run *r = x->run;
    struct kl_plan *p = d->cmd->bound->plan;
    if (r->reads == NULL || reads_by_key(p)) {
        return;
    }

    /* The exact condition needs the sets of the policies. Loading them pays off after a long scan or a conflict. */
    bool wants_condition = p->n_subqueries == 0 ||
                           (d->ev.subqueries != NULL && (d->ev.subqueries->sets != NULL ||
                                                            (r->optimistic != NULL && r->optimistic->conflicts > 0)));
    if (!wants_condition || r->open != NULL || has_savepoint(r) || !kl__workspace_reads_matches(x->ws, p, &d->ev)) {
        struct kl_eval ev = d->ev;
        ev.reads = r->reads;
        kl_reads_record(&ev, p->table, p->policy_filter, &p->access, KL_READ_NO_STEP);
    }
}

enum kl_rc kl__txn_note_lookup(
    struct kl__read_tracker *t, struct kl_slice user, const struct kl__lookup *l, struct kl_err *err) {
    const struct kl__txn *x = KL_CONTAINER_OF(t, struct kl__routine_host, reads)->txn;
    if (!depends_on_reads(x) || !(l->is_only_read || has_savepoint(x->run))) {
        return KL_OK;
    }
    KL_TRY(kl__workspace_open(x->ws, l->table, user, err));
    if (l->key != NULL) {
        return kl__workspace_reads_entry(x->ws, l->table, user, l->cf, l->key, err);
    }
    kl__workspace_reads(x->ws, l->table, user);
    return KL_OK;
}
