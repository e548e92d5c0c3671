#include "txn/open_copy.h"
#include "sql/plan/plan_cache.h"

#include <stdlib.h>

enum kl_rc kl__fail_copy_in_progress(struct kl_err *err) {
    return kl_fail(err, KL_E_EXEC, "the transaction has an unfinished COPY");
}

enum kl_rc kl__open_copy_begin_batch(struct kl__open_txn *t, struct kl_plan *p, const struct kl_session *session,
    bool names_users, bool is_last, struct kl_err *err) {
    KL_ASSERT(kl__may_be_copy_batch(p));
    struct kl__open_copy *c = t->copy;
    if (c == NULL) {
        c = t->copy = kl_xmalloc(sizeof(*c));
        *c = (struct kl__open_copy){.table = p->table->id,
            .table_version = p->table->version,
            .user = kl_xprintf("%.*s", KL_FMT(session->user)),
            .role = session->role,
            .names_users = names_users};
        kl__trigger_queue_init(&c->triggers, &t->charge);
        c->mark = kl_arena_mark(&c->triggers.arena);
    }

    /* All triggers fire in the session of the last batch, and a transition table has the rows of all batches. */
    if (c->table != p->table->id || !kl_slice_eq_str(session->user, c->user) || c->role != session->role ||
        c->names_users != names_users) {
        return kl__fail_copy_in_progress(err);
    }
    if (c->last != NULL && c->table_version != p->table->version) {
        return kl_fail(
            err, KL_E_CONFLICT, "the definition of table %s has changed during COPY", p->table->qualified.ptr);
    }
    c->is_ending = is_last;

    /* Discard the events of an earlier attempt. */
    struct kl__trigger_queue *queue = &c->triggers;
    *(c->last != NULL ? &c->last->next : &queue->first) = NULL;
    queue->last = c->last;
    queue->last_statement = c->last_statement;
    queue->tables = NULL;
    kl_arena_rewind(&queue->arena, c->mark);

    if (p->write->after_insert == NULL || (c->n_plans > 0 && c->plans[c->n_plans - 1] == p)) {
        return KL_OK;
    }
    size_t bytes = kl_plan_bytes(p);
    if (!kl_charge_add(&t->charge, bytes)) {
        return kl_charge_error(&t->charge, err);
    }
    c->plan_bytes += bytes;
    kl_plan_ref(p);
    KL_GROW(c->plans, c->cap_plans, c->n_plans + 1);
    c->plans[c->n_plans++] = p;
    return KL_OK;
}

void kl__open_copy_end_batch(struct kl__open_txn *t, bool has_succeeded) {
    struct kl__open_copy *c = t->copy;
    if (c == NULL) {
        return;
    }
    if (has_succeeded ? c->is_ending : c->n_batches == 0) {
        kl__open_copy_free(t);
    } else if (has_succeeded) {
        c->n_batches++;
        c->last = c->triggers.last;
        c->last_statement = c->triggers.last_statement;
        c->mark = kl_arena_mark(&c->triggers.arena);
    }
}

void kl__open_copy_free(struct kl__open_txn *t) {
    struct kl__open_copy *c = t->copy;
    if (c == NULL) {
        return;
    }
    kl__trigger_queue_clear(&c->triggers);
    for (size_t i = 0; i < c->n_plans; i++) {
        kl_plan_unref(c->plans[i]);
    }
    kl_charge_sub(&t->charge, c->plan_bytes);
    free(c->plans);
    free(c->user);
    free(c);
    t->copy = NULL;
}
