/* Closed partitions, to which only one transaction may commit rows, and the tasks that wait for them (txn/hold.c).
 *
 * A transaction can close a partition of every user, so a writer keeps them in a digital search tree: at each level,
 * one bit of a partition's hash selects the child. The tree needs neither rebalancing nor memory of its own. */
#include "storage/writer/exclusive.h"
#include "storage/writer/writer.h"

static void assert_exclusive(const struct kl__writer *w) {
    const struct kl__writer *current = kl__writer_current();
    KL_ASSERT_THREAD(current == w || (current == w->engine->writers && w->engine->pause.wanted),
        "must run on its writer, or while that is paused");
}

/* Returns the link that points to the partition, or the empty link at which it belongs. */
static struct kl__closed **find_link(struct kl__closed **link, const struct kl_scope *scope, uint32_t table) {
    for (uint64_t bits = kl_slice_hash(scope->user) + table; *link != NULL; bits >>= 1) {
        if ((*link)->table == table && kl_slice_eq((*link)->scope.user, scope->user)) {
            break;
        }
        link = &(*link)->children[bits & 1];
    }
    return link;
}

void kl__partition_close(struct kl__writer *w, struct kl__closed *c) {
    assert_exclusive(w);
    struct kl__closed **link = find_link(&w->closed, &c->scope, c->table);
    KL_ASSERT(*link == NULL);
    c->children[0] = c->children[1] = NULL;
    *link = c;
}

void kl__partition_open(struct kl__writer *w, const struct kl__closed *c) {
    assert_exclusive(w);
    struct kl__closed **link = find_link(&w->closed, &c->scope, c->table), **leaf_link = link;
    KL_ASSERT(*link == c);

    /* Any leaf below the partition can replace it, because their hashes begin with the same bits. */
    while ((*leaf_link)->children[0] != NULL || (*leaf_link)->children[1] != NULL) {
        leaf_link = &(*leaf_link)->children[(*leaf_link)->children[0] == NULL];
    }
    struct kl__closed *leaf = *leaf_link;
    *leaf_link = NULL;
    if (leaf != c) {
        memcpy(leaf->children, c->children, sizeof(leaf->children));
        *link = leaf;
    }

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
    struct kl__closed *root = e->writers[scope->shard % e->n_writers].closed;
    return root != NULL && *find_link(&root, scope, table) != NULL;
}

void kl__wait_for_opening(struct kl__writer *w, struct kl_task *t) {
    assert_exclusive(w);
    t->next = NULL;
    *(w->last_waiting != NULL ? &w->last_waiting->next : &w->waiting) = t;
    w->last_waiting = t;
}
