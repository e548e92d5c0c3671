/* Implements \cluster and `kalam cluster`, which list the nodes, check whether a node can be stopped, or run a CLUSTER
 * statement. */
#include "cli/internal.h"

#include <stdlib.h>

#define SERVERS                                                                                                        \
    "SELECT node_id, role, status, api_addr, replication_lag AS lag, disk_free_mb, version, uptime_human AS up, "      \
    "keep_running FROM system.cluster ORDER BY node_id"
#define GROUPS                                                                                                         \
    "SELECT group_id, group_type, current_term, last_applied, snapshot, state, current_leader "                        \
    "FROM system.cluster_groups ORDER BY group_id"
#define STOP_STATUS "SELECT node_id, status, is_leader, keep_running FROM system.cluster"

static bool is_any(struct kl_slice text, const char *const *words) {
    while (*words != NULL && !kl_slice_ieq_str(text, *words)) {
        words++;
    }
    return *words != NULL;
}

static const char *text_of(const json_t *result, const json_t *row, const char *name) {
    return json_string_value(kl_cli__cell_of(result, row, name));
}

/* Runs a statement and prints its result. A statement that runs on every node returns one row per node, so this returns
 * false if any row reports a failure. */
static bool run(struct kl_cli *cli, const char *sql) {
    struct kl_reply reply = {0};
    int64_t start_ns = kl_clock_mono_ns();
    size_t i;
    const json_t *row;
    bool ok =
        kl_cli__fetch(cli, sql, &reply) && kl_cli__show(cli, &reply, (double)(kl_clock_mono_ns() - start_ns) / 1e6);
    const json_t *result = json_array_get(reply.results, 0);
    json_array_foreach(json_object_get(result, "rows"), i, row) {
        ok = ok && !json_is_false(kl_cli__cell_of(result, row, "success")) && !text_of(result, row, "error");
    }
    kl_reply_deinit(&reply);
    return ok;
}

/* ---- can-stop ---- */

/* Appends a confirmation to `out` if the node can be stopped, and otherwise returns an error with the reason. If the
 * queried node has no leader, the check fails, because that node may be partitioned and its view of the others is
 * unreliable. */
static enum kl_rc check_can_stop(const json_t *result, struct kl_slice node, struct kl_buf *out, struct kl_err *err) {
    const json_t *row, *found = NULL;
    bool has_leader = false;
    size_t i;
    json_array_foreach(json_object_get(result, "rows"), i, row) {
        const char *id = text_of(result, row, "node_id");
        has_leader = has_leader || json_is_true(kl_cli__cell_of(result, row, "is_leader"));
        found = id != NULL && kl_slice_eq_str(node, id) ? row : found;
    }
    if (found == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "node %.*s is not a member of the cluster", KL_FMT(node));
    }
    const char *status = text_of(result, found, "status");
    const char *reason = has_leader ? text_of(result, found, "keep_running") : "the queried node has no known leader";
    if (reason != NULL) {
        return kl_fail(err, KL_E_EXEC, "node %.*s cannot be stopped safely: %s", KL_FMT(node), reason);
    }
    kl_buf_printf(out, "Node %.*s can be stopped safely%s.\n", KL_FMT(node),
        status != NULL && strcmp(status, "offline") == 0 ? ": it is already offline" : "");
    return KL_OK;
}

/* Runs `can-stop`. Returns true if the node can be stopped, and otherwise reports the reason as an error. */
static bool can_stop(struct kl_cli *cli, struct kl_slice node) {
    struct kl_reply reply = {0};
    struct kl_buf out = {0};
    struct kl_err err = {0};
    if (node.len == 0) {
        kl_fail(&err, KL_E_INVALID_INPUT, "can-stop requires a node id");
        kl_cli__report_error(cli, &err);
        return false;
    }
    bool ok = kl_cli__fetch(cli, STOP_STATUS, &reply);
    if (ok && check_can_stop(json_array_get(reply.results, 0), node, &out, &err) != KL_OK) {
        kl_cli__report_error(cli, &err);
        ok = false;
    }
    kl_cli__print(cli, &out);
    kl_buf_deinit(&out);
    kl_reply_deinit(&reply);
    return ok;
}

/* ---- dispatch ---- */

bool kl_cli__cluster(struct kl_cli *cli, struct kl_slice rest) {
    const struct kl_slice subcommand = KL_S("can-stop");
    if (rest.len == 0 || is_any(rest, (const char *const[]){"list", "ls", "status", NULL})) {
        return run(cli, SERVERS);
    }
    if (is_any(rest, (const char *const[]){"groups", "list groups", NULL})) {
        return run(cli, GROUPS);
    }
    if (kl_slice_starts_with(rest, subcommand)) {
        return can_stop(cli, kl_slice_trim(kl_slice_from(rest, subcommand.len)));
    }
    kl_autofree char *sql = kl_xprintf("CLUSTER %.*s", KL_FMT(rest));
    return run(cli, sql);
}
