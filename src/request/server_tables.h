/* Protects the tables that the server maintains: auth.users and those of pg_cron. Any thread. */
#ifndef KL_REQUEST_SERVER_TABLES_H
#define KL_REQUEST_SERVER_TABLES_H

#include "sql/sql.h"

/* Rejects a plan that changes such a table in a way that only the server may. Plans contain no permission, so call this
 * each time a statement is bound. Marks a table that the extension pg_cron creates. `is_account_change` is true for
 * the statements of a request with an account hook (account_request.h), but not for those of its triggers. */
enum kl_rc kl__guard_server_tables(
    const struct kl_sql_ctx *ctx, const struct kl_plan *p, bool is_account_change, struct kl_err *err);

#endif
