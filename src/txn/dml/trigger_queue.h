/* The events that a statement has queued for its AFTER triggers. request/routine_host.c fires them when the statement
 * ends. A queue belongs to the thread that runs the statement. */
#ifndef KL_TXN_DML_TRIGGER_QUEUE_H
#define KL_TXN_DML_TRIGGER_QUEUE_H

#include "sql/exec/routine.h"
#include "txn/dml/dml.h"

/* One written row, or the end of one kind of write to a table. */
struct kl__trigger_event {
    struct kl__trigger_event *next;
    const struct kl_bound_trigger *triggers; /* borrowed from the statement's plan, or stored in the queue's arena */
    uint64_t mask;                           /* bit i is set if the i-th trigger fires */
    struct kl_trigger_row row;
    struct kl__trigger_event *previous_statement; /* only for statement-level events */
    struct kl_slice user;                         /* borrowed from the session of the write */
    size_t input_row;                             /* kl__context.input_row of the written row */
    uint32_t table;
    enum kl_trigger_type type;
};

/* A TRUNCATE of several tables, which runs as one write for each. */
struct kl__truncation {
    const uint32_t *tables; /* the IDs of the listed tables; only the first and the last write need them */
    size_t n_tables;
    bool is_first, is_last;
};

struct kl__trigger_queue {
    const struct kl__truncation *truncation; /* NULL if a TRUNCATE has only its own table */
    struct kl_arena arena;
    struct kl__trigger_event *first, *last, *last_statement;
    struct kl__transition_table *tables; /* those that have been built, because each row's trigger needs them */
};

/* Initializes an empty queue whose memory is accounted to `charge`. */
void kl__trigger_queue_init(struct kl__trigger_queue *queue, struct kl_charge *charge);
/* Frees all events. The queue can be used again. */
void kl__trigger_queue_clear(struct kl__trigger_queue *queue);
/* Checks that the caller of the write can fire its AFTER triggers. Returns KL_E_NEEDS_POOL on a writer thread. */
enum kl_rc kl__triggers_begin(const struct kl__dml *d);
/* Queues the row-level triggers whose conditions a written row satisfies. old_vals is NULL for an insertion, and vals
 * for a deletion. Queues nothing if it fails. */
enum kl_rc kl__triggers_queue_row(struct kl__dml *d, const struct kl_val *old_vals, const struct kl_val *vals);
/* Queues the statement-level triggers of a write that has written all of its rows. */
enum kl_rc kl__triggers_queue_statement(struct kl__dml *d);
/* Fires the BEFORE triggers of a TRUNCATE, or queues its AFTER triggers, for all tables that it lists or cascades to.
 * Returns KL_E_NEEDS_POOL on a writer thread if there are any. */
enum kl_rc kl__triggers_of_truncate(struct kl__dml *d, bool is_before);
/* Stores the queued rows in the transition tables, if any, of the trigger that the frame runs for `event`. */
enum kl_rc kl__triggers_fill_tables(
    struct kl__trigger_queue *queue, const struct kl__trigger_event *event, struct kl_frame *f, struct kl_err *err);

#endif
