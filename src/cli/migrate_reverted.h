/* The migrations that a partial restore may have reverted, although dba.migrations lists them
 * (sql/plan/restore.h). The functions return false after reporting an error, and require that table. */
#ifndef KL_CLI_MIGRATE_REVERTED_H
#define KL_CLI_MIGRATE_REVERTED_H

#include "cli/project.h"

/* Fails if there are such migrations. Otherwise removes the obsolete notes, unless `is_read_only` is set. */
bool kl_migrate__check_reverted(struct kl_cli *cli, bool is_read_only);
/* Keeps their rows if `is_done` is set, and otherwise deletes them. Sets *ret_found to true if there were any. */
bool kl_migrate__resolve_reverted(struct kl_cli *cli, bool is_done, bool *ret_found);

#endif
