/* Statements that KalamDB parses itself instead of using PostgreSQL's parser: DDL, users, storages, transactions, SHOW
 * and DESCRIBE. The functions keep no state and may be called on any thread. */
#ifndef KL_SQL_COMMAND_COMMAND_H
#define KL_SQL_COMMAND_COMMAND_H

#include "sql/plan/plan.h"

/* Parses and binds one statement that KalamDB parses itself, such as DDL or SHOW. On success, the caller owns a
 * reference to the plan in *ret. Text that is not a known statement gets a syntax error or KL_E_UNSUPPORTED. A
 * parameter ($n) may be used in place of any string literal. */
enum kl_rc kl_sql__bind_command(const struct kl_sql_ctx *ctx, struct kl_slice stmt, struct kl_params params,
    struct kl_plan **ret, struct kl_err *err);

/* Maximum number of single-operation statements that one statement may be split into. */
#define KL_SQL_PIECES_MAX 1000
/* One part of a compound statement. For ALTER TABLE, `text` is the whole statement, and the pointers refer to it. */
struct kl_sql_piece {
    struct kl_slice text;
    const char *action;     /* start of the action of ALTER TABLE, or NULL for other statements */
    const char *constraint; /* start of the inline constraint of ADD COLUMN that this piece adds, or NULL */
    bool column_existed;    /* set before binding if IF NOT EXISTS has skipped the constraint's column */
};
/* Splits a compound statement into statements that must run in one transaction: one for each operation of ALTER TABLE,
 * and one for each name of DROP, TRUNCATE or LOCK. The array and the strings are allocated in `arena`. Sets *ret_n to 0
 * if the statement needs no splitting; its errors are then reported when it is bound. */
enum kl_rc kl_sql_split_compound(
    struct kl_slice stmt, struct kl_arena *arena, struct kl_sql_piece **ret, size_t *ret_n, struct kl_err *err);

/* The text of a subscription, separated into its SELECT and its OPTIONS. */
struct kl_live_text {
    struct kl_bound_live live;
    int shift; /* add to an error position in live.sql to get the position in the client's text */
};
/* Splits the text of a subscription into its SELECT and its parsed OPTIONS. The SELECT is not parsed here.
 * ret->live.sql points into `query` or `arena`. Options that are absent are set to -1. */
enum kl_rc kl_sql__parse_live(const struct kl_sql_ctx *ctx, struct kl_slice query, struct kl_params params,
    struct kl_arena *arena, struct kl_live_text *ret, struct kl_err *err);

/* Sends the result of DESCRIBE TABLE to the sink: one row for each column of t. */
enum kl_rc kl_sql_describe(const struct kl_table *t, struct kl_sink *sink, struct kl_err *err);
/* Sends the result of DESCRIBE TABLE .. HISTORY to the sink: one row for each column in each schema version of t. */
enum kl_rc kl_sql_describe_history(const struct kl_table *t, struct kl_sink *sink, struct kl_err *err);

#endif
