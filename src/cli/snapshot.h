/* A snapshot of one Raft group, at which a command reads all its pages. It is an export transaction (txn/open.h). */
#ifndef KL_CLI_SNAPSHOT_H
#define KL_CLI_SNAPSHOT_H

#include "cli/internal.h"

/* Ends a query, and makes its read-only transaction an export. */
#define KL_CLI_COMPLETE "\n/* kalam: complete */"

struct kl_cli_snapshot {
    struct kl_cli *cli;
    char *transaction; /* owned; NULL if the snapshot has not begun */
    int64_t used_ms;
    bool has_conflict; /* a query has failed, but could succeed at a new snapshot */
};

/* Takes a snapshot now. `prefix` selects the group, as in struct kl_query. */
enum kl_rc kl_cli__snapshot_take(struct kl_cli_snapshot *s, struct kl_cli *cli, const char *prefix, struct kl_err *err);
/* Begins the transaction only. Its first query takes the snapshot, in the group that has the data. */
enum kl_rc kl_cli__snapshot_begin(struct kl_cli_snapshot *s, struct kl_cli *cli, struct kl_err *err);
/* Runs a query that ends with KL_CLI_COMPLETE, like kl_cli__query. Further queries can follow one that has failed. */
enum kl_rc kl_cli__snapshot_query(
    struct kl_cli_snapshot *s, struct kl_slice sql, struct kl_reply *ret, struct kl_err *err);
/* Prevents the idle timeout of a snapshot that has been taken. Sends a request only if it was not used recently. */
enum kl_rc kl_cli__snapshot_keep_alive(struct kl_cli_snapshot *s, struct kl_err *err);
/* Releases the snapshot. Accepts a zeroed struct. */
void kl_cli__snapshot_end(struct kl_cli_snapshot *s);

#endif
