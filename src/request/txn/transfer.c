/* Transfers an open transaction to the Raft group that its current statement needs (txn/transfer.h). The request then
 * ends with KL_E_WRONG_GROUP, and the protocol sends the statement to that group. */
#include "txn/transfer.h"
#include "request/groups/home.h"
#include "request/settings.h"
#include "request/steps.h"

void kl__run_mark_transfer(struct kl__run *r) {
    const struct kl__stmt *s = &r->stmts[r->current];
    if (r->open != NULL && r->do_block == NULL && s->piece == 0 && s->step_index == 0) {
        kl__open_mark(r->open);
        if (r->open->mark.is_valid) {
            kl__settings_save(r);
        }
    }
}

static void end_after_transfer(struct kl__run *r) { kl__run_fail(r, r->rc); }

/* Transfers the transaction to the group in r->err, and sets the error with which the request ends. */
static void transfer_in_pool(struct kl__run *r) {
    struct kl_err err = {0};
    kl_pool_wait_begin();
    r->rc = kl__open_transfer(r->open, &r->request->session, (uint16_t)r->err->argument, &err);
    kl_pool_wait_end();

    if (r->rc == KL_OK) {
        /* The effects of the request's earlier statements have moved too, so it resumes at the current one. */
        r->open = NULL;
        r->ctx.locker = &r->locker;
        r->rc = KL_E_WRONG_GROUP;
        while (r->stmts[r->n_final].number < r->stmts[r->current].number) {
            r->n_final++;
        }
    } else if (r->rc == KL_E_CONFLICT) {
        kl__fail_restart(r->err);
    } else {
        *r->err = err;
    }
}

bool kl__run_transfer(struct kl__run *r) {
    const struct kl__open_txn *t = r->open;
    if (t == NULL || t->idle_since_ns == 0 || !t->mark.is_valid || t->ws == NULL || kl__run_needs_two_groups(r)) {
        return false;
    }
    kl__run_enter(r);
    return kl__run_via_pool(r, transfer_in_pool, end_after_transfer) == KL_OK;
}
