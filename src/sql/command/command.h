/* KalamDB's own statements: DDL, users, storages, transactions, SHOW, and what describes tables. */
#ifndef KL_SQL_COMMAND_COMMAND_H
#define KL_SQL_COMMAND_COMMAND_H

#include "sql/plan/plan.h"

/* The plan of one such statement; the error for everything that is no statement at all. A parameter may stand for every
 * text in quotes. */
enum kl_rc kl_sql__bind_command(const struct kl_sql_ctx *ctx, struct kl_slice stmt, struct kl_params params,
    struct kl_plan **ret, struct kl_err *err);

/* The statements that this one is made of, to be run in one transaction: one for each operation of ALTER TABLE, and for
 * each name of DROP, TRUNCATE or LOCK. *ret_n 0: it runs as it is, and its faults are told when it is bound. */
#define KL_SQL_PIECES_MAX 1000
enum kl_rc kl_sql_pieces(
    struct kl_slice stmt, struct kl_arena *arena, struct kl_slice **ret, size_t *ret_n, struct kl_err *err);

/* The query of a subscription with its OPTIONS. */
struct kl_live_text {
    struct kl_bound_live live;
    int shift; /* from a position in live.sql to one in the query */
};
enum kl_rc kl_sql__parse_live(const struct kl_sql_ctx *ctx, struct kl_slice query, struct kl_arena *arena,
    struct kl_live_text *ret, struct kl_err *err);

/* Rows of DESCRIBE TABLE. */
enum kl_rc kl_sql_describe(const struct kl_table *t, struct kl_sink *sink, struct kl_err *err);
enum kl_rc kl_sql_describe_history(const struct kl_table *t, struct kl_sink *sink, struct kl_err *err);

#endif
