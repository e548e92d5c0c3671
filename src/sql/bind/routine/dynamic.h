/* Completes the SQL of an instruction when it is reached. Only then are the text of EXECUTE and the types of the fields
 * of RECORD variables known. Any thread. */
#ifndef KL_SQL_BIND_ROUTINE_DYNAMIC_H
#define KL_SQL_BIND_ROUTINE_DYNAMIC_H

#include "sql/exec/routine.h"

/* Returns the statement of the current instruction, in the frame's arena. Fails if the routine could not contain the
 * string of EXECUTE as a static statement. The caller binds and authorizes the result. */
enum kl_rc kl_routine_statement(
    struct kl_frame *f, struct kl_sql_budget *budget, struct kl_slice *ret, struct kl_err *err);
/* Returns the parameters of that statement. */
struct kl_params kl_routine_parameters(const struct kl_frame *f);

/* Binds `sql` with the frame's variables as parameters, and discards the plan. */
typedef enum kl_rc kl_routine_probe(void *ctx, struct kl_slice sql, struct kl_err *err);
/* Avoids repeating the check below for each row or iteration. The owner zeroes `passed` if the catalog changes. */
struct kl_ambiguity_checker {
    kl_routine_probe *probe;
    uint64_t passed[64]; /* hashes of instructions that have no ambiguous names */
};
/* Fails if the name of a variable in the instruction also resolves to a column. `sql` is the instruction's statement,
 * which must have been bound successfully. `plan_id` is the id of the resulting plan, or 0. `ctx` is passed to the
 * probe. */
enum kl_rc kl_routine_check_ambiguity(struct kl_ambiguity_checker *checker, struct kl_frame *f, struct kl_slice sql,
    uint64_t plan_id, void *ctx, struct kl_err *err);

#endif
