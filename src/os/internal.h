/* Shared inside os/ only. */
#ifndef KL_OS_INTERNAL_H
#define KL_OS_INTERNAL_H

#include "os/os.h"

/* kl_thread_start for a thread that runs no statements. */
int kl_os__thread_start(pthread_t *ret_thread, void *(*main)(void *), void *arg);
/* Like kl_thread_start, for the many threads of loops and pools. kl_os__thread_join frees *ret_stack. */
int kl_os__thread_start_on_stack(pthread_t *ret_thread, void **ret_stack, void *(*main)(void *), void *arg);
void kl_os__thread_join(pthread_t thread, void *stack);
/* Returns the size of the stacks of these threads, which do not count towards RLIMIT_DATA. Any thread. */
uint64_t kl_os__stack_bytes(void);

/* The calling thread, for the other. */
pid_t kl_os__thread_id(void);
/* kl_thread_lower for another thread of this process. */
bool kl_os__thread_lower(pid_t id, int levels);

/* ---- turns.c ---- */

/* Tasks of many owners who take turns: whoever has one waiting gets the next after all others had theirs, however many
 * he has. An owner is a line, found by a hash: two may share one, which costs them half of their turns and nothing
 * else. Without threads or locks: the pool has those. */
struct kl_os__line {
    struct kl_task *head, *tail;
    struct kl_os__line *next; /* of those with tasks */
    unsigned running;         /* tasks that were taken and have not ended */
};
struct kl_os__turns {
    struct kl_os__line *lines; /* the first: tasks that are nobody's */
    struct kl_os__line *first, *last;
    size_t count;
    unsigned share; /* most tasks of one owner that run at once; 0: any number */
};
void kl_os__turns_init(struct kl_os__turns *q, unsigned share);
void kl_os__turns_deinit(struct kl_os__turns *q);
/* turn: what `t` is part of, or NULL. */
void kl_os__turns_put(struct kl_os__turns *q, struct kl_task *t, const struct kl_turn *turn);
/* The next task of somebody who runs fewer than his share; NULL: there is none. ret_line: for the end. */
struct kl_task *kl_os__turns_take(struct kl_os__turns *q, struct kl_os__line **ret_line);
/* One whose time is over while it waited, whoever's it is. */
struct kl_task *kl_os__turns_take_late(struct kl_os__turns *q, int64_t now_ns, struct kl_os__line **ret_line);
static inline void kl_os__turns_end(struct kl_os__line *l) { l->running--; }

#endif
