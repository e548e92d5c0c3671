/* The list of consumers that wait for new messages in a topic. */
#include "topic_log/internal.h"

static void unlink_waiter(struct kl_topic_waiter *w) {
    if (w->link != NULL) {
        *w->link = w->next;
        if (w->next != NULL) {
            w->next->link = w->link;
        }
        w->link = NULL;
    }
}

void kl_topic_wait(struct kl_topic_log *ts, struct kl_topic *t, struct kl_topic_waiter *w) {
    struct kl_topic__state *s;
    struct kl_err err;
    pthread_mutex_lock(&ts->state_lock);
    w->link = NULL;
    if (kl_topic__state_get(ts, t->id, t->options.partitions, &s, &err) == KL_OK) {
        w->next = s->waiters;
        w->link = &s->waiters;
        if (w->next != NULL) {
            w->next->link = &w->next;
        }
        s->waiters = w;
    }
    pthread_mutex_unlock(&ts->state_lock);
}

void kl_topic_unwait(struct kl_topic_log *ts, struct kl_topic_waiter *w) {
    pthread_mutex_lock(&ts->state_lock);
    unlink_waiter(w);
    pthread_mutex_unlock(&ts->state_lock);
}

void kl_topic__wake(struct kl_topic__state *s, int partition) {
    for (struct kl_topic_waiter *w = s->waiters, *next; w != NULL; w = next) {
        next = w->next;
        if (partition < 0 || w->partition < 0 || w->partition == partition) {
            unlink_waiter(w);
            w->wake(w);
        }
    }
}

void kl_topic__wake_dropped(struct kl_topic_log *ts, struct kl_cat *cat) {
    struct kl_map_entry *e;
    pthread_mutex_lock(&ts->state_lock);
    for (size_t it = 0; (e = kl_map_next(&ts->states, &it));) {
        struct kl_topic__state *s = e->value;
        if (s->waiters != NULL && kl_cat_topic_by_id(cat, s->id) == NULL) {
            kl_topic__wake(s, -1);
        }
    }
    pthread_mutex_unlock(&ts->state_lock);
}

void kl_topic_log_wake_all(struct kl_topic_log *ts) {
    struct kl_map_entry *e;
    pthread_mutex_lock(&ts->state_lock);
    for (size_t it = 0; (e = kl_map_next(&ts->states, &it));) {
        kl_topic__wake(e->value, -1);
    }
    pthread_mutex_unlock(&ts->state_lock);
}
