/* A COPY of the PostgreSQL protocol that has several batches. Each batch is an INSERT in a request of its own, but they
 * form one statement, so the open transaction keeps their trigger events until the last one.
 *
 * A client can send the same INSERT statements itself. It cannot avoid the triggers that way, because the transaction
 * accepts only a rollback or another batch until the COPY has ended. The state belongs to the transaction's owner. */
#ifndef KL_TXN_OPEN_COPY_H
#define KL_TXN_OPEN_COPY_H

#include "txn/dml/trigger_queue.h"
#include "txn/open.h"

struct kl__open_copy {
    struct kl__trigger_queue triggers;
    size_t n_batches; /* number of completed batches */
    bool is_ending;   /* true if the current batch is the last one */
    /* the end of the queue after the completed batches, to which each attempt of the next one returns */
    struct kl__trigger_event *last, *last_statement;
    struct kl_arena_mark mark;
    /* references to the plans whose triggers the events borrow, and the memory that has been charged for them */
    struct kl_plan **plans;
    size_t n_plans, cap_plans, plan_bytes;
    /* what all batches must have in common */
    uint32_t table, table_version;
    char *user;
    enum kl_role role;
    bool names_users; /* true if the rows have the column _user */
};

/* Returns true if the plan has the form of a batch. */
static inline bool kl__may_be_copy_batch(const struct kl_plan *p) {
    return p->kind == KL_PLAN_INSERT && p->insert->conflict == NULL && p->write->query == NULL;
}
/* Prepares t->copy, which is created if necessary, for an attempt to insert a batch. */
enum kl_rc kl__open_copy_begin_batch(struct kl__open_txn *t, struct kl_plan *p, const struct kl_session *session,
    bool names_users, bool is_last, struct kl_err *err);
/* Records the outcome of a batch, and frees t->copy after the last one. Does nothing if t->copy is NULL. */
void kl__open_copy_end_batch(struct kl__open_txn *t, bool has_succeeded);
/* Frees t->copy, which may be NULL. Unless the COPY has ended, its rows must be rolled back. */
void kl__open_copy_free(struct kl__open_txn *t);
/* Sets the error for a statement that is not allowed during a COPY. */
enum kl_rc kl__fail_copy_in_progress(struct kl_err *err);

#endif
