/* Binds the statements of a function without running them. Any thread. */
#ifndef KL_SQL_DEPEND_FUNCTION_BODY_H
#define KL_SQL_DEPEND_FUNCTION_BODY_H

#include "sql/bind/routine/compiler.h"

/* Binds the SQL of an instruction, with the variables as parameters. On success, the caller owns *ret. */
enum kl_rc kl_sql__bind_instruction(
    const struct kl_compiler *c, const char *search_path, const struct kl_instruction *in, struct kl_plan **ret);

/* Returns true if an instruction runs a query, INSERT, UPDATE, DELETE, MERGE or CALL. */
bool kl_sql__is_query_instruction(const struct kl_instruction *in);

/* Receives a borrowed plan. An error ends the iteration. */
typedef enum kl_rc kl_sql__visit_plan(void *ctx, const struct kl_plan *p);
/* Binds an instruction of c->routine, and visits its plan, or that of each step of a data-modifying WITH. */
enum kl_rc kl_sql__each_instruction_plan(
    const struct kl_compiler *c, const struct kl_instruction *in, kl_sql__visit_plan *visit, void *ctx);

/* Precedes the string into which a BEGIN ATOMIC body was converted. It depends on the objects that it names. */
#define KL_ATOMIC_COMMENT " /* BEGIN ATOMIC */ "
#define KL_ATOMIC_BODY KL_ATOMIC_COMMENT "AS "
/* Binds the statements of an SQL function for the thread's recorder of uses (expr/uses.h). */
enum kl_rc kl_sql__bind_function_body(
    const struct kl_sql_ctx *ctx, const struct kl_function *f, struct kl_arena *arena, struct kl_err *err);
/* Binds the defaults of a function's arguments for the active recorder. Skips those that are invalid. */
enum kl_rc kl_sql__bind_function_defaults(
    const struct kl_sql_ctx *ctx, const struct kl_function_header *h, struct kl_arena *arena);

#endif
