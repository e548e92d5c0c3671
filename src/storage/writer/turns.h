/* The order in which a writer thread serves the accounts.
 *
 * A round runs the tasks that the writer has dequeued together, in the order of their arrival, and usually ends with
 * one commit. After KL__ROUND_MS, it runs only the first write of each account that has not had one in this round, and
 * returns the others to the front of the mailbox. A new write therefore waits for at most three rounds, however many
 * writes another account has queued. The writes of one account keep their order, and use a turn even if they fail.
 *
 * A task that was posted without a turn, such as DDL or a step of an erasure or a move, is a barrier. It runs after all
 * earlier tasks and before all later ones, so the writes behind it do wait for the whole backlog.
 *
 * Tasks with a turn are admitted by the rule of os/admission.h. They are counted until they start, because the mailbox
 * does not contain them during a round. The mailbox has further space, so that they cannot displace the barriers. */
#ifndef KL_STORAGE_WRITER_TURNS_H
#define KL_STORAGE_WRITER_TURNS_H

#include "storage/writer/writer.h"

#define KL__ROUND_MS 10
#define KL__EVERY_TURN 0 /* the account of a task that is never postponed, but may pass those that are */
#define KL__WRITER_TASKS_MAX (3 * KL__WRITER_BOX) /* capacity of a writer's mailbox */

/* The numbers of a writer's tasks that have a turn and have not started. They are initially zero. Any thread. */
struct kl__turn_counts {
    _Atomic unsigned total;
    _Atomic uint16_t by_account[8192]; /* indexed by the hash, so two accounts may share a count */
};

/* Works like kl_mailbox_post for a writer's mailbox. `account` is a hash or KL__EVERY_TURN. Any thread. */
enum kl_rc kl__post_in_turn(
    struct kl_mailbox *box, struct kl__turn_counts *counts, struct kl_task *t, uint64_t account);
/* Works like kl__cmd_post, for a command that takes a turn of `account`. Any thread. */
enum kl_rc kl__cmd_post_in_turn(struct kl__cmd *c, uint64_t account);

/* One round. Only its writer thread uses it, and the fields are private to turns.c. */
struct kl__round {
    struct kl_task *pending; /* the dequeued tasks that have not been examined yet */
    struct kl_task *first_postponed, *last_postponed;
    size_t n_postponed, n_run;
    int64_t ends_ns;
    bool is_late;
    uint64_t accounts[KL__DRAIN_MAX]; /* the account of each task that has run */
    struct kl_map served;             /* the same accounts as a set, which is built only once the round is late */
};

/* Begins a round with a list of tasks from the mailbox. */
void kl__round_begin(struct kl__round *r, struct kl_task *list);
/* Returns the next task to run, or NULL if the round is over. A round has at most KL__DRAIN_MAX tasks. */
struct kl_task *kl__round_next(struct kl__round *r);
/* Returns true if the task that kl__round_next has returned was the last one that was dequeued. */
static inline bool kl__round_is_drained(const struct kl__round *r) { return r->pending == NULL; }
/* Ends a round, and returns the tasks that have not run to the front of `box`. Returns true if there were any. The next
 * round must then get all tasks of the mailbox, because the first write of another account may be the last task. */
bool kl__round_end(struct kl__round *r, struct kl_mailbox *box);

#endif
