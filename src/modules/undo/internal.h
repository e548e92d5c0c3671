/* Internal declarations shared by the files in this directory. */
#ifndef KL_MODULES_UNDO_INTERNAL_H
#define KL_MODULES_UNDO_INTERNAL_H

#include "catalog/foreign_key.h"
#include "catalog/routine.h"
#include "modules/undo/undo.h"
#include "storage/history/history.h"

/* State for one table that the statement's changes affect, with the table's current permissions and policies. */
struct kl__undo_table {
    struct kl__undo_table *next;
    uint32_t id;
    struct kl_table *table;  /* the table's current definition; NULL if it was dropped */
    const char *skip_reason; /* the reason why the caller may not access the table's rows; NULL if access is allowed */
    struct kl_undo_rules rules; /* the bound plan and policy filters; zeroed if access is denied */
    int64_t rewritten_us;       /* time of the table's last rewrite; earlier changes to this table cannot be undone */
    uint64_t n_skipped;         /* number of rows skipped because access is denied or the table was rewritten */
    struct kl_policy_state policy_state;
    struct kl__dml dml; /* context for writing rows; SHOW CHANGE uses only its expression evaluator, `ev` */
    struct kl__write write;
    struct kl_bound bound;
    struct kl_val *a, *b; /* two scratch arrays, each for the values of one row */
    /* UNDO only: maps a row's primary key (its origin_seq if the table has no key) to its struct kl__undo_row. */
    struct kl_map rows;
    struct kl_map deleted;  /* UNDO only: the rows that the changes deleted, by origin_seq */
    int64_t first_seq;      /* UNDO only: _seq of the first row that the oldest change wrote to this table */
    bool has_reverted_rows; /* UNDO only: a row has been reverted, or will be in the next step */
    bool has_new_columns;   /* UNDO only: kl_column_needs_default is true for a column */
    struct kl_map triggers; /* UNDO only: maps an event to its struct kl__undo_triggers */
};

/* The compiled triggers for one kind of write to a table. */
struct kl__undo_triggers {
    enum kl_trigger_type type;
    const uint16_t *columns; /* the columns that an UPDATE assigns */
    size_t n_columns;
    const struct kl_bound_trigger *before, *after;
};

/* A change that UNDO reverts. */
struct kl__undo_change {
    struct kl__undo_change *next; /* the change that was gathered before this one */
    struct kl_scope scope;
    struct kl__change_record record; /* without its strings */
    const char *obstacle;            /* the reason why its cascade cannot be reverted, or NULL */
    bool is_marked;
};
struct kl__undo_step {
    struct kl__undo_step *next;
    struct kl__undo_change *change;
};

struct kl__undo_version {
    /* The encoded row, which is empty if the row does not exist. A large undo keeps only its length, with a NULL
     * pointer, so read it through kl__undo_load. */
    struct kl_slice bytes;
    int64_t seq;
    int64_t entry_seq; /* the history entry that has the version, or 0 if it is a current row */
};
/* Returns the old row of a history entry, which borrows the bytes of `row`. */
static inline struct kl__undo_version kl__undo_before(const struct kl__change_row *row) {
    return (struct kl__undo_version){row->before, row->before_seq, row->seq};
}
/* Returns the new row in the same way. */
static inline struct kl__undo_version kl__undo_after(const struct kl__change_row *row) {
    return (struct kl__undo_version){row->after, row->seq, row->seq};
}
/* A version of a row from between its changes, which supplies the columns that were added since the first change. */
struct kl__undo_donor {
    struct kl__undo_donor *older;
    struct kl__undo_version version;
};
/* A row that is affected by the changes that UNDO reverts. */
struct kl__undo_row {
    struct kl__undo_row *next; /* next row, in the order of the rows' first changes */
    struct kl__undo_table *undo_table;
    struct kl_slice identity; /* the row's key in its table's `rows` map */
    struct kl_slice key;      /* the primary key as JSON for the result; empty if there is none to show */
    /* The row's newest run of consecutive changes, and the row's versions before and after that run. */
    struct kl__undo_step *steps;
    struct kl__undo_version before, after;
    struct kl__undo_donor *donors; /* newest first */
    /* an edit that is not being undone lies between the row's newest consecutive changes and its older ones */
    bool has_gap;
    struct kl__undo_version current;
    struct kl__undo_version target;           /* `before`, as modified by the BEFORE triggers */
    const struct kl__undo_triggers *triggers; /* those that the write fires; NULL if the table has none */
    bool is_pending;                          /* the next step must decide about this row */
    bool is_written;                          /* the current step replaces version `current` with version `target` */
    bool is_modified;                         /* a BEFORE trigger has replaced a value that the undo restores */
    const char *outcome;                      /* set once a step or its triggers have reverted the row */
    const char *skipped;                      /* the reason why the row is left unchanged; NULL if it is not skipped */
    bool is_hidden;                           /* the policies hide the row, so the result omits its key */
    bool is_rejected;                         /* it is skipped because of a policy, privilege or trigger */
    bool may_retry;                           /* it is skipped for a reason that other reverted rows may remove */
    /* Rows that are connected by updates of primary keys form a group, which is reverted or skipped as a whole. This is
     * the row's parent in the group's tree, the row itself for the root, or NULL if the row is in no group. */
    struct kl__undo_row *group;
    bool blocks_group;             /* the row's group must be skipped */
    struct kl__undo_row *moved_to; /* the row with the key that an update gave to this row, or NULL */
    int64_t tombstone_seq;         /* _seq of the tombstone with which the undo has removed the row, or 0 */
};

/* The state of one UNDO or SHOW CHANGE statement. */
struct kl__undo {
    const struct kl__undo_call *call;
    const struct kl_cat *cat;
    struct kl__workspace *ws; /* the transaction in which UNDO writes; NULL for SHOW CHANGE */
    struct kl__writer *writer;
    struct kl_arena arena;    /* memory that lives until the statement ends */
    struct kl_arena *scratch; /* temporary memory that is rewound after each row */
    struct kl__undo_table *tables;
    struct kl__undo_row *rows, **last_row;
    struct kl__undo_change *change; /* the change whose rows are being read */
    struct kl_map returned_keys; /* maps the referenced keys that the undo has returned to their struct kl__undo_row */
    const struct kl_map *kept;   /* UNDO only: has the ids of the changes that are left in place */
    size_t n_seen;               /* number of rows processed, which paces the checks in kl__undo_check_stop */
    struct kl_buf json;
    struct kl_err *err;
};

/* ---- changes.c ---- */
/* Frees the statement's plans, maps and memory. */
void kl__undo_deinit(struct kl__undo *u);
/* Checks the deadline and cancellation at regular intervals. Call once for each row. */
enum kl_rc kl__undo_check_stop(struct kl__undo *u);
/* Callback that receives one change record, and the history reader of its scope (a user's or the shared data). */
typedef enum kl_rc kl__undo_visit(struct kl__undo *u, struct kl__history_reader *h, const struct kl__change_record *c);
/* Calls `visit` for the changes that the statement selects and the caller may access: first those to the caller's own
 * data, then those to shared data, each oldest first. Returns KL_E_NOT_FOUND if the specified change or agent token is
 * unknown. */
enum kl_rc kl__undo_each_change(struct kl__undo *u, kl__undo_visit *visit);
/* Sets *ret to the state for a table id, creating it on first use. A dropped or inaccessible table is not an error; it
 * has `skip_reason` set instead. `u` owns *ret. */
enum kl_rc kl__undo_table(struct kl__undo *u, uint32_t id, struct kl__undo_table **ret);
/* Makes the policies read the transaction's own changes from now on, as they would in a new statement. */
void kl__undo_refresh_policies(struct kl__undo *u);
/* Returns true if an error is caused by a single row, so that the row is skipped instead of failing the statement. */
bool kl__undo_is_row_error(enum kl_rc rc);
/* Makes v->bytes readable. If the version is not held, reads it from the snapshot into the scratch arena, so `v` must
 * be a copy that does not outlive that memory. */
enum kl_rc kl__undo_load(struct kl__undo *u, const struct kl__undo_table *t, struct kl__undo_version *v);
/* Decodes a row version into `ret`: one value for each column of the current definition, followed by _seq. Returns
 * KL_E_TYPE if a value does not fit its column's new type. */
enum kl_rc kl__undo_open(
    struct kl__undo *u, const struct kl__undo_table *t, struct kl__undo_version v, struct kl_val *ret);
/* Sets *ret to true if the row passes the policy filter `g`. */
enum kl_rc kl__undo_passes(struct kl__undo *u, struct kl__undo_table *t, const struct kl_policy_filter *g,
    const struct kl_val *row, bool *ret);
/* Formats a row as a JSON object in the arena. If `key_only` is set, includes only the primary key, and the result is
 * empty if the table has none. */
enum kl_rc kl__undo_json(struct kl__undo *u, const struct kl_table *t, const struct kl_val *row, bool key_only,
    struct kl_arena *arena, struct kl_slice *ret);
/* Returns a result value of the given type for a string, or NULL if the string is empty. */
static inline struct kl_val kl__undo_cell(uint8_t type, struct kl_slice s) {
    return s.len > 0 ? kl_val_str(type, s) : kl_val_null(type);
}

/* Returns true if a change has no history of its writes to an existing table that is not exempt. `t` may be NULL. */
static inline bool kl__undo_lacks_table(const struct kl_table *t, const struct kl__other_table *other) {
    return t != NULL && other->omitted_writes > 0 && !t->options.ignores_history;
}

/* ---- new_columns.c ---- */
/* Returns true if the table has a column for which earlier versions may need a value. */
bool kl__undo_has_new_columns(const struct kl_table *t);
/* Prepares the comparison of the row's last change with the next one, which replaced the version `next`. Sets *ret to
 * r->after, with the values that ADD COLUMN has written in between, and keeps those values for the row. */
enum kl_rc kl__undo_bridge_columns(
    struct kl__undo *u, struct kl__undo_row *r, struct kl__undo_version next, struct kl__undo_version *ret);
/* Adds the columns that they predate to r->before and r->after. Call after r->current has been read. */
enum kl_rc kl__undo_add_columns(struct kl__undo *u, struct kl__undo_row *r);

/* ---- write_rows.c ---- */
/* Marks the row as skipped if `rc` is a row error, with the message in u->err as the reason, and returns KL_OK. Returns
 * any other code unchanged. */
enum kl_rc kl__undo_skip(struct kl__undo *u, struct kl__undo_row *r, enum kl_rc rc);
/* Returns the root of the row's group. A row that is in no group becomes the root of a new one. */
struct kl__undo_row *kl__undo_group(struct kl__undo_row *r);
/* Writes the rows that have is_written set. Rows that violate a constraint are marked as skipped instead. */
enum kl_rc kl__undo_write_rows(struct kl__undo *u);

/* ---- cascades.c ---- */
/* Sets *ret to true if a row of the change may have run an action of the foreign key whose rows the history lacks. */
enum kl_rc kl__undo_omits_cascade(struct kl__undo *u, const struct kl__change_record *c,
    const struct kl__change_row *row, const struct kl_referencing *by, bool *ret);
/* Records the referenced keys that the step has returned. Sets the obstacle of a change whose cascade reached a table
 * that cannot be reverted. */
enum kl_rc kl__undo_note_returned_keys(struct kl__undo *u);
/* Sets *ret_found to true if a rejected row belongs to the cascade of a returned key. If `blocks` is set, also sets the
 * obstacles of those changes. */
enum kl_rc kl__undo_find_rejected_children(struct kl__undo *u, bool blocks, bool *ret_found);

/* ---- triggers.c ---- */
/* Fires the BEFORE triggers for a row, and sets its `triggers` and `target`. Also checks the privileges for an update.
 * `is_untouched` is false if the row was updated after the changes to undo. Returns a row error if the row must be
 * skipped. */
enum kl_rc kl__undo_fire_before(struct kl__undo *u, struct kl__undo_row *r, bool is_untouched);
/* If the step fires AFTER triggers, moves the rows that they may change to the next step where possible. They may
 * revert those rows themselves, and reverting a row twice could violate a constraint. */
enum kl_rc kl__undo_postpone_rows(struct kl__undo *u);
/* Fires the AFTER triggers for the rows that the step has written. Any error fails the statement. */
enum kl_rc kl__undo_fire_after(struct kl__undo *u);

#endif
