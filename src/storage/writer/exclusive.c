/* Closed partitions, to which only one transaction may commit rows, and the tasks that wait for them (txn/hold.c). */
#include "storage/writer/exclusive.h"
#include "storage/writer/writer.h"

static void assert_exclusive(const struct kl__writer *w) {
    const struct kl__writer *current = kl__writer_current();
    KL_ASSERT_THREAD(current == w || (current == w->engine->writers && w->engine->pause.wanted),
        "must run on its writer, or while that is paused");
}

void kl__partition_close(struct kl__writer *w, struct kl__closed *c) {
    assert_exclusive(w);
    c->next = w->closed;
    w->closed = c;
}

void kl__partition_open(struct kl__writer *w, const struct kl__closed *c) {
    assert_exclusive(w);
    struct kl__closed **at = &w->closed;
    while (*at != c) {
        KL_ASSERT(*at != NULL);
        at = &(*at)->next;
    }
    *at = c->next;

    /* The list does not record which partition a task waits for. Each task checks again, and returns to the list if
     * necessary. */
    struct kl_task *t = w->waiting;
    w->waiting = w->last_waiting = NULL;
    for (struct kl_task *next; t != NULL; t = next) {
        next = t->next;
        kl_mailbox_post_always(&w->box, t);
    }
}

bool kl__scope_is_closed(const struct kl_engine *e, const struct kl_scope *scope, uint32_t table) {
    const struct kl__closed *c = e->writers[scope->shard % e->n_writers].closed;
    while (c != NULL && !(c->table == table && kl_slice_eq(c->scope.user, scope->user))) {
        c = c->next;
    }
    return c != NULL;
}

void kl__wait_for_opening(struct kl__writer *w, struct kl_task *t) {
    assert_exclusive(w);
    t->next = NULL;
    *(w->last_waiting != NULL ? &w->last_waiting->next : &w->waiting) = t;
    w->last_waiting = t;
}
