/* Decides which statements need a transaction although no BEGIN precedes them, and starts it. */
#include "ddl/ddl.h"
#include "engine/exec.h"
#include "request/function_call.h"
#include "request/txn/on_commit.h"
#include "request/write_reach.h"
#include "storage/rpc/routing.h"

/* Returns true for a CREATE TABLE AS whose durable rows can be committed together with the table. */
static bool fills_new_table(const struct kl__run *r, const struct kl_plan *p) {
    if (p->kind != KL_PLAN_CREATE_TABLE_AS || !p->with_data || kl_temporary_number(p->create->ns) != 0) {
        return false;
    }
    return p->create->type == KL_TABLE_SHARED || (p->create->type == KL_TABLE_USER && !kl__is_sharded(r->engine));
}

/* A statement such as a multi-action ALTER TABLE is split into pieces, whose results are collected (compound.c). If the
 * whole request is one transaction, that transaction must begin first. */
enum kl_rc kl__begin_pieces(struct kl__run *r, const struct kl__stmt *s) {
    bool awaits_request_transaction = r->open == NULL && r->request->transaction && r->current == 0;
    if (r->compound_results != NULL || awaits_request_transaction) {
        return KL_OK;
    }

    const struct kl_plan *p = s->bound.plan;
    bool checks_rows = kl__ddl_alters_each_row(p) || kl__ddl_constrains_domain(p);
    bool acts_on_commit =
        s->step == NULL && s->bound.explain == KL_EXPLAIN_NONE && kl__on_commit_needs_transaction(r, s);
    bool is_block = p->kind == KL_PLAN_DO || kl__is_block_call(r, s);
    bool has_several_steps = s->n_pieces > 0 || is_block || fills_new_table(r, p);
    if (has_several_steps || checks_rows || acts_on_commit) {
        return kl__compound_begin(r);
    }
    return KL_OK;
}

/* Returns true for a write to several users' partitions that cannot run as a job. */
static bool writes_users_atomically(const struct kl__stmt *s) {
    enum kl__write_reach reach = kl__write_reach(s);
    return reach == KL__REACH_NAMED || (reach == KL__REACH_ALL && s->bound.plan->write->n_returning > 0);
}

/* Such work is all statements of a transactional request, the parts of a statement with data-modifying CTEs, a
 * statement with FOR UPDATE or pg_notify(), a function call, UNDO, SHOW CHANGE, and some writes over all users. */
bool kl__start_atomic(struct kl__run *r, const struct kl__stmt *s) {
    bool whole = r->request->transaction && r->current == 0 && r->open == NULL && s->bound.plan->kind != KL_PLAN_BEGIN;
    enum kl_plan_kind kind = s->bound.plan->kind;
    if (!whole && s->step == NULL && kind != KL_PLAN_UNDO && kind != KL_PLAN_SHOW_CHANGE &&
        !kl__statement_takes_locks(s) && !kl__statement_notifies(s) && !kl__is_function_call(s) &&
        !writes_users_atomically(s)) {
        return false;
    }
    kl__run_enter(r);
    if (whole) {
        kl__txn_start_whole(r);
    } else {
        kl__txn_start_steps(r);
    }
    return true;
}
