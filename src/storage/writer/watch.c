/* Records the rows that are committed to a table while another thread scans its existing rows.
 *
 * Each writer thread records the rows after its commit. Rows committed before the watch began are visible in every
 * snapshot taken after that point. */
#include "storage/writer/watch.h"
#include "storage/writer/writer.h"

#include <stdlib.h>

#define ROWS_MAX ((size_t)4 << 20)

void kl__watch_begin(struct kl_engine *e, struct kl__watch *x, uint32_t table) {
    *x = (struct kl__watch){.table = table};
    pthread_mutex_lock(&e->watches.lock);
    x->next = e->watches.first;
    e->watches.first = x;
    e->watches.n++;
    pthread_mutex_unlock(&e->watches.lock);
}

void kl__watched_free(struct kl__watched *w) {
    for (size_t i = 0; i < w->n_users; i++) {
        free(w->users[i]);
    }
    free(w->users);
    free(w->rows);
    *w = (struct kl__watched){0};
}

void kl__watch_end(struct kl_engine *e, struct kl__watch *x) {
    pthread_mutex_lock(&e->watches.lock);
    struct kl__watch **at = &e->watches.first;
    while (*at != x) {
        KL_ASSERT(*at != NULL);
        at = &(*at)->next;
    }
    *at = x->next;
    e->watches.n--;
    pthread_mutex_unlock(&e->watches.lock);
    kl__watched_free(&x->recorded);
}

/* Returns a copy of the user name that w owns. Reuses the previous row's copy if possible, because rows of one user
 * tend to arrive together. */
static struct kl_slice intern_user(struct kl__watched *w, struct kl_slice user) {
    struct kl_slice last = w->n > 0 ? w->rows[w->n - 1].user : KL_SLICE_NONE;
    if (user.len == 0 || kl_slice_eq(last, user)) {
        return user.len == 0 ? KL_SLICE_NONE : last;
    }
    KL_GROW(w->users, w->cap_users, w->n_users + 1);
    char *copy = w->users[w->n_users++] = kl_xmalloc(user.len);
    memcpy(copy, user.ptr, user.len);
    return kl_slice(copy, user.len);
}

static void record_row(struct kl__watched *w, const struct kl_change *c) {
    if (w->n == ROWS_MAX) {
        w->too_many = true;
        return;
    }
    KL_GROW(w->rows, w->cap, w->n + 1);
    struct kl_slice user = intern_user(w, c->user);
    w->rows[w->n++] = (struct kl__watched_row){c->seq, user};
}

void kl__watch_record(struct kl_engine *e, const struct kl_change *changes, size_t n) {
    pthread_mutex_lock(&e->watches.lock);
    for (struct kl__watch *x = e->watches.first; x != NULL; x = x->next) {
        for (size_t i = 0; i < n; i++) {
            if (changes[i].table->id != x->table) {
                continue;
            }
            x->recorded.any_updated |= changes[i].op == KL_CHANGE_UPDATE;
            x->recorded.any_deleted |= changes[i].op == KL_CHANGE_DELETE;
            if (changes[i].op != KL_CHANGE_DELETE) {
                record_row(&x->recorded, &changes[i]);
            }
        }
    }
    pthread_mutex_unlock(&e->watches.lock);
}

struct kl__watched kl__watch_take(struct kl_engine *e, struct kl__watch *x) {
    pthread_mutex_lock(&e->watches.lock);
    struct kl__watched taken = x->recorded;
    x->recorded = (struct kl__watched){.too_many = taken.too_many};
    pthread_mutex_unlock(&e->watches.lock);
    return taken;
}
