/* Internal declarations of sql/maintain. See maintain.h. */
#ifndef KL_SQL_MAINTAIN_INTERNAL_H
#define KL_SQL_MAINTAIN_INTERNAL_H

#include "sql/exec/join_internal.h"
#include "sql/exec/stages.h"
#include "sql/exec/subquery.h"
#include "sql/maintain/maintain.h"

#include <stdlib.h>

/* A list of reads, each with the mask of the columns whose update matters. A zeroed struct is empty. */
struct kl_dependencies {
    struct kl_dependency {
        struct kl_read read;
        uint64_t columns;
    } * at;
    uint32_t n, cap;
    bool is_unwatched; /* the latest run has added a read that was not watched yet */
};

/* An evaluation that is repeated as a whole if one of its dependencies changes. */
struct kl_unit {
    struct kl_dependencies dependencies;
    struct kl_totals *totals; /* list of the aggregates that it has computed; owned */
};

/* The result of one query, divided by the rows of its first step, which are called outer rows. */
struct kl_parts {
    const struct kl_select *select; /* join order in use */
    struct kl_part **parts;
    size_t n_parts, cap_parts;
    struct kl_part_row **rows; /* rows of all parts in ORDER BY order, before OFFSET and LIMIT */
    size_t n_rows, cap_rows;
    uint64_t offset, needed; /* OFFSET, and OFFSET + LIMIT or UINT64_MAX */
    size_t n_outer_keys;     /* number of leading sort keys that the outer row determines */
    /* Outer sort keys, or NULL. Every outer row that sorts before them has a part, and none that sorts after them. */
    struct kl_val *boundary;
    int64_t n_ranked;                  /* number of parts that have been created */
    struct kl_dependencies outer_rows; /* reads of the first step */
};

struct kl_maintained {
    const struct kl_plan *plan;
    const struct kl_select *root;    /* the statement's query, which always has steps if it reads a table */
    const struct kl_select *divided; /* `root` or a derived table within it that has parts; may be NULL */
    struct kl_parts parts;
    struct kl_unit whole; /* evaluation of `root`, unless that is `divided` */
    /* Reads whose results the executor caches for the whole statement, so that any unit may depend on them. These
     * come from policies, uncorrelated queries, and the conditions and keys of materialized steps. A change to them
     * discards the state. */
    struct kl_dependencies common;
    struct kl_sets *sets; /* cached rows of policy subqueries, which `common` covers; may be NULL */
    size_t bytes, max_bytes;
    bool is_built;
    bool has_unordered_limit; /* a LIMIT applies to maintained groups, whose order may differ from a scan's */
    /* The equivalent join of a single-table plan. */
    struct kl_select single_select;
    struct kl_step single_step;
};

/* The state of one call of kl_maintained_update. */
struct kl_update {
    struct kl_nested_hook hook;
    struct kl_maintained *state;
    struct kl_maintenance *io;
    struct kl_eval *ev;
    struct kl_reads *reads;            /* reads that have not been assigned to a list of dependencies yet */
    struct kl_unit *unit;              /* unit that is being evaluated, or NULL */
    struct kl_step_delta *step_deltas; /* list of the changed rows that totals.c has prepared */
};

/* ---- state.c ---- */
/* Works like realloc, and counts the memory in m->bytes. */
void *kl_maintain__resize(struct kl_maintained *m, void *memory, size_t bytes);
void kl_maintain__free(struct kl_maintained *m, void *memory); /* Frees counted memory. Accepts NULL. */
/* Returns counted memory with an uninitialized header and a deep copy of n values, or NULL at the memory limit. */
void *kl_maintain__copy(struct kl_maintained *m, size_t header_bytes, const struct kl_val *vals, size_t n);
/* Writes n values to an 8-byte aligned block, without pointers or unused payloads. Returns its size, which is a
 * multiple of 8. If `block` is NULL, only computes the size. */
size_t kl_maintain__encode(const struct kl_val *vals, size_t n, char *block);
/* Restores the n values of such a block. They borrow from it. */
void kl_maintain__decode(const char *block, struct kl_val *ret_vals, size_t n);
/* Tests a changed row against the policies of a step. If it is visible, copies the step's columns to ret_slots. */
enum kl_rc kl_maintain__read_version(const struct kl_step *step, const struct kl_row_version *row,
    const struct kl_eval *ev, struct kl_val *ret_slots, bool *ret_visible, struct kl_err *err);

/* ---- dependencies.c ---- */
/* Adds a recorded read to a list, unless the list has it. */
void kl_dependencies__add(
    struct kl_dependencies *d, const struct kl_plan *plan, const struct kl_read *read, const struct kl_delta *delta);
/* Returns true if one of the changes affects the list, or if the run has spent too much time on such tests. */
bool kl_dependencies__changed(const struct kl_dependencies *d, const struct kl_delta *delta);
/* Returns true if the delta may lack changes that affect the list. Must be called once with each delta. */
bool kl_dependencies__missed(struct kl_dependencies *d, const struct kl_delta *delta);
void kl_dependencies__list(const struct kl_dependencies *d, struct kl_reads *to); /* Appends the list's reads. */
/* Frees and empties a list whose memory is counted in `m`. */
void kl_dependencies__clear(struct kl_maintained *m, struct kl_dependencies *d);
/* Marks the reads from position `from` on as common to the whole statement. */
void kl_dependencies__mark_common(struct kl_reads *reads, size_t from);
/* Empties u->reads. Those of the step that reads outer rows go to `outer`, or nowhere if that is NULL. The common ones
 * go to their own list, and the others to `to`. Returns KL_E_TOO_LARGE at a limit. */
enum kl_rc kl_dependencies__assign(struct kl_update *u, struct kl_dependencies *outer, struct kl_dependencies *to);

/* ---- shape.c ---- */
/* Returns the step that is equivalent to the table and the filter of a single-table plan. */
struct kl_step kl_shape__single_step(const struct kl_plan *plan);
/* Returns the reason why no part of the plan can be maintained, or NULL. */
const char *kl_shape__obstacle(const struct kl_plan *plan);
/* Returns the reason why this join order cannot be divided into parts, or NULL. */
const char *kl_shape__parts_obstacle(const struct kl_select *sel);
/* Returns true if the aggregates of this join order can be adjusted by changes to the table of its last step. */
bool kl_shape__has_totals(const struct kl_select *sel);
/* Returns true if an outer row of this join order may yield several joined rows. */
bool kl_shape__fans_out(const struct kl_select *sel);
/* Returns true if a value of one type equals at most one distinguishable value of the other. */
bool kl_shape__compare_exactly(struct kl_type a, struct kl_type b);

/* ---- fixed_columns.c ---- */
/* A table step, within one use of its query. It is valid only during the callback that receives it. */
struct kl_table_use {
    const struct kl_step *step;
    const struct kl_query_use *query;
};
typedef enum kl_rc kl_table_use_fn(void *ctx, const struct kl_table_use *t);
/* Calls `visit` for each use of each table step, and stops at an error. Returns KL_E_COSTLY if there are too many. The
 * plan must have no kl_shape__obstacle. */
enum kl_rc kl_fixed__each_table(const struct kl_plan *plan, kl_table_use_fn *visit, void *ctx);
/* Returns true if a column has one value in all rows that can affect the result. If so, sets *ret_value to a constant
 * expression, or to NULL if the column is NULL. */
bool kl_fixed__column(const struct kl_table_use *t, int16_t col, const struct kl_expr **ret_value);

/* ---- totals.c ---- */
/* Identifies a run of an aggregate query within a unit. */
struct kl_totals_key {
    const struct kl_select *query;
    const struct kl_val *params;
    size_t n_params;
};
/* Runs `sel` from the groups that u->unit has stored under the key, which it first computes or adjusts. Returns
 * KL_E_DECLINED without any effect on the sink if the query must run normally. */
enum kl_rc kl_totals__run(struct kl_update *u, const struct kl_select *sel, const struct kl_totals_key *key,
    struct kl_eval *ev, struct kl_sink *sink, struct kl_err *err);
/* Ends the evaluation of a unit: replaces its dependencies, and frees the totals that it has not used. */
enum kl_rc kl_unit__finish(struct kl_update *u, struct kl_unit *unit);
void kl_totals__free_deltas(struct kl_update *u); /* Frees u->step_deltas. */
/* Returns true if the unit must be evaluated again. Must be called once with each delta. */
bool kl_unit__is_stale(struct kl_maintained *m, struct kl_unit *unit, const struct kl_delta *delta);
void kl_unit__clear(struct kl_maintained *m, struct kl_unit *unit); /* Frees the contents of a unit. */

/* ---- parts.c ---- */
/* Chooses a join order, and reads all parts from storage. */
enum kl_rc kl_parts__build(struct kl_update *u, struct kl_err *err);
/* Applies the changes, and sets *ret_changed if any part was affected. */
enum kl_rc kl_parts__update(struct kl_update *u, bool *ret_changed, struct kl_err *err);
/* Sends the rows within OFFSET and LIMIT. If `io` is not NULL, uses io->keep for those that the previous call sent. */
enum kl_rc kl_parts__send(
    struct kl_maintained *m, struct kl_sink *sink, const struct kl_maintenance *io, struct kl_err *err);
bool kl_parts__has_ties(const struct kl_parts *p);                   /* Implements kl_maintenance.has_ties. */
void kl_parts__reads(const struct kl_parts *p, struct kl_reads *to); /* Appends the reads of all parts. */
void kl_parts__clear(struct kl_maintained *m);                       /* Frees all parts. */

#endif
