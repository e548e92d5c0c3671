/* The rounds of a writer thread; see turns.h. */
#include "storage/writer/turns.h"
#include "os/admission.h"
#include "os/mailbox_requeue.h"

#include <stdlib.h>

/* The entry of a mailbox for a task that is not a barrier. The round frees it before the task runs. */
struct turn {
    struct kl_task entry;
    struct kl_task *task;
    struct kl__turn_counts *counts;
    uint64_t account;
};

/* Identifies an entry as a struct turn. */
static void run_turn(struct kl_task *t) { KL_ASSERT(!"a round runs the task of a turn instead"); }

static _Atomic uint16_t *count_of(const struct turn *turn) {
    return &turn->counts->by_account[turn->account % KL_LEN(turn->counts->by_account)];
}

static void free_turn(struct turn *turn) {
    turn->counts->total--;
    (*count_of(turn))--;
    free(turn);
}

enum kl_rc kl__post_in_turn(
    struct kl_mailbox *box, struct kl__turn_counts *counts, struct kl_task *t, uint64_t account) {
    struct turn *turn = kl_xmalloc(sizeof(*turn));
    *turn = (struct turn){.entry.run = run_turn, .task = t, .counts = counts, .account = account};

    /* The task is counted before the check, so that concurrent senders cannot exceed the limit together. */
    size_t n_queued = counts->total++;
    size_t n_own = (*count_of(turn))++;
    enum kl_rc rc = KL_E_OVERLOADED;
    if (kl_queue_admits(KL__WRITER_BOX, n_queued, n_own)) {
        rc = kl_mailbox_post(box, &turn->entry);
    }
    if (rc != KL_OK) {
        free_turn(turn);
    }
    return rc;
}

void kl__round_begin(struct kl__round *r, struct kl_task *list) {
    r->pending = list;
    r->first_postponed = r->last_postponed = NULL;
    r->n_postponed = r->n_run = 0;
    r->ends_ns = kl_clock_mono_ns() + KL__ROUND_MS * INT64_C(1000000);
    r->is_late = false;
    r->served = (struct kl_map){0};
}

static void add_served(struct kl__round *r, uint64_t account) {
    kl_map_put(&r->served, kl_slice(&account, sizeof(account)), r);
}

/* Makes the round late if its time has passed. It stays late, so an account's later writes are postponed too. */
static void check_time(struct kl__round *r) {
    if (r->is_late || kl_clock_mono_ns() < r->ends_ns) {
        return;
    }
    r->is_late = true;
    for (size_t i = 0; i < r->n_run; i++) {
        add_served(r, r->accounts[i]);
    }
}

static bool has_turn(const struct kl__round *r, uint64_t account) {
    if (!r->is_late || account == KL__EVERY_TURN) {
        return true;
    }
    return kl_map_get(&r->served, kl_slice(&account, sizeof(account))) == NULL;
}

/* Removes the first pending task, which is about to run for `account`. */
static void admit_first(struct kl__round *r, uint64_t account) {
    r->pending = r->pending->next;
    r->accounts[r->n_run++] = account;
    if (r->is_late) {
        add_served(r, account);
    }
}

static void postpone_first(struct kl__round *r) {
    struct kl_task *t = r->pending;
    r->pending = t->next;
    if (r->last_postponed != NULL) {
        r->last_postponed->next = t;
    } else {
        r->first_postponed = t;
    }
    r->last_postponed = t;
    r->n_postponed++;
}

struct kl_task *kl__round_next(struct kl__round *r) {
    while (r->pending != NULL && r->n_run < KL__DRAIN_MAX) {
        struct kl_task *t = r->pending;
        bool is_barrier = t->run != run_turn;
        if (is_barrier && r->n_postponed > 0) {
            return NULL;
        }
        if (is_barrier) {
            admit_first(r, KL__EVERY_TURN);
            return t;
        }

        struct turn *turn = KL_CONTAINER_OF(t, struct turn, entry);
        check_time(r);
        if (has_turn(r, turn->account)) {
            admit_first(r, turn->account);
            t = turn->task;
            free_turn(turn);
            return t;
        }
        postpone_first(r);
    }
    return NULL;
}

bool kl__round_end(struct kl__round *r, struct kl_mailbox *box) {
    kl_map_deinit(&r->served);
    while (r->pending != NULL) {
        postpone_first(r);
    }
    if (r->n_postponed == 0) {
        return false;
    }
    kl_mailbox_requeue(box, r->first_postponed, r->last_postponed, r->n_postponed);
    return true;
}
