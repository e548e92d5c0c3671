/* Parses the statements that manage the nodes of a cluster:
 *
 *   CLUSTER TRANSFER LEADER id | STEPDOWN | TRIGGER ELECTION
 *   CLUSTER JOIN id [RPC] host:port [API] url | REMOVE id
 *   CLUSTER SNAPSHOT | PURGE [UPTO] index | REBALANCE | CLEAR | UPGRADE
 *   CLUSTER ENABLE SHARDING [FORCE] | REBALANCE SHARDS | STOP REBALANCE | MOVE SHARD n TO GROUP n
 *   CLUSTER DRAIN GROUP n | RESUME GROUP n | REMOVE GROUP n [FORCE]
 *   CLUSTER ALTER GROUP n {SET TAG 'tag' | DROP TAG}
 *   CLUSTER CREATE PLACEMENT 'tag' SHARDS n [STORAGE 'id'] | DROP PLACEMENT 'tag'
 *   CLUSTER ALTER PLACEMENT 'tag' {ADD | DROP} PREFIX 'prefix'
 *
 * The two keywords of an action may be joined with a hyphen. Addresses may be written without quotes. */
#include "catalog/tag_map.h"
#include "sql/command/parse.h"

#include <ctype.h>

#define ADDRESS_MAX 255
#define SHARDS_MAX 256

static const struct {
    const char *first, *second; /* the action's keywords; the second is NULL if there is only one */
    enum kl_cluster_action action;
    const char *name, *form;
} actions[] = {
    {"transfer", "leader", KL_CLUSTER_TRANSFER_LEADER, "transfer-leader", "TRANSFER LEADER 2"},
    {"stepdown", NULL, KL_CLUSTER_STEPDOWN, "stepdown", "STEPDOWN"},
    {"trigger", "election", KL_CLUSTER_TRIGGER_ELECTION, "trigger-election", "TRIGGER ELECTION"},
    {"join", NULL, KL_CLUSTER_JOIN, "join", "JOIN 4 '10.0.0.4:9188' 'http://10.0.0.4:8080'"},
    {"remove group", NULL, KL_CLUSTER_REMOVE_GROUP, "remove-group", "REMOVE GROUP 2"},
    {"remove", NULL, KL_CLUSTER_REMOVE, "remove", "REMOVE 2"},
    {"snapshot", NULL, KL_CLUSTER_SNAPSHOT, "snapshot", "SNAPSHOT"},
    {"purge", NULL, KL_CLUSTER_PURGE, "purge", "PURGE 1000"},
    {"rebalance shards", NULL, KL_CLUSTER_REBALANCE_SHARDS, "rebalance-shards", "REBALANCE SHARDS"},
    {"rebalance", NULL, KL_CLUSTER_REBALANCE, "rebalance", "REBALANCE"},
    {"clear", NULL, KL_CLUSTER_CLEAR, "clear", "CLEAR"},
    {"upgrade", NULL, KL_CLUSTER_UPGRADE, "upgrade", "UPGRADE"},
    {"enable", "sharding", KL_CLUSTER_ENABLE_SHARDING, "enable-sharding", "ENABLE SHARDING"},
    {"stop", "rebalance", KL_CLUSTER_STOP_REBALANCE, "stop-rebalance", "STOP REBALANCE"},
    {"move", "shard", KL_CLUSTER_MOVE_SHARD, "move-shard", "MOVE SHARD 17 TO GROUP 2"},
    {"drain", "group", KL_CLUSTER_DRAIN_GROUP, "drain-group", "DRAIN GROUP 2"},
    {"resume", "group", KL_CLUSTER_RESUME_GROUP, "resume-group", "RESUME GROUP 2"},
    {"reset", "shard", KL_CLUSTER_RESET_SHARD, "reset-shard", "RESET SHARD 17"},
    {"alter group", NULL, KL_CLUSTER_SET_TAG, "alter-group", "ALTER GROUP 2 SET TAG 'eu'"},
    {"alter", "placement", KL_CLUSTER_ADD_PREFIX, "alter-placement", "ALTER PLACEMENT 'eu' ADD PREFIX 'acme:'"},
    {"create", "placement", KL_CLUSTER_CREATE_PLACEMENT, "create-placement",
        "CREATE PLACEMENT 'eu' SHARDS 64 STORAGE 'frankfurt'"},
    {"drop", "placement", KL_CLUSTER_DROP_PLACEMENT, "drop-placement", "DROP PLACEMENT 'eu'"},
};

static enum kl_rc take_node(struct kl_parser *p, uint16_t *ret) {
    int64_t node;
    KL_TRY(kl_sql__take_count(p, "the node ID", 1, KL_SNOWFLAKE_MAX_NODE, &node));
    *ret = (uint16_t)node;
    return KL_OK;
}

static enum kl_rc take_number(struct kl_parser *p, const char *what, int64_t count, uint16_t *ret) {
    int64_t number;
    KL_TRY(kl_sql__take_count(p, what, 0, count - 1, &number));
    *ret = (uint16_t)number;
    return KL_OK;
}

/* Consumes an unquoted address. It is not a single SQL token, so the raw text is read up to the next white space,
 * semicolon or block comment. A host name can contain two hyphens, so they do not start a comment. */
static struct kl_slice take_unquoted(struct kl_parser *p) {
    const char *start = p->tok.text.ptr, *end = start;
    while (end < p->scan.end && *end != ';' && !isspace((unsigned char)*end) &&
           !kl_slice_starts_with(kl_slice(end, (size_t)(p->scan.end - end)), KL_S("/*"))) {
        end++;
    }
    p->scan.cur = end;
    kl_sql__advance(p);
    return kl_slice(start, (size_t)(end - start));
}

/* Consumes a quoted or unquoted address, optionally preceded by the keyword `label`. *ret is allocated in p->arena. */
static enum kl_rc take_address(struct kl_parser *p, const char *label, const char **ret) {
    struct kl_slice text;
    if (kl_sql__at_word(p, label) && p->scan.cur < p->scan.end &&
        (isspace((unsigned char)*p->scan.cur) || *p->scan.cur == '/')) {
        /* Skip the keyword. If no white space or comment followed it, it would be the start of a host name instead. */
        kl_sql__advance(p);
    }
    int at = kl_sql__here(p);
    if (p->tok.kind == KL_TOK_END || p->tok.punct == ';') {
        return kl_sql__syntax_error(p);
    }
    if (p->tok.kind == KL_TOK_STRING || p->tok.kind == KL_TOK_PARAM) {
        KL_TRY(kl_sql__take_string(p, &text));
    } else {
        text = take_unquoted(p);
    }
    if (text.len == 0 || text.len > ADDRESS_MAX) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "an address must have 1 to %d bytes", ADDRESS_MAX);
    }
    *ret = kl_arena_printf(p->arena, "%.*s", KL_FMT(text));
    return *ret ? KL_OK : kl_fail_memory(p->err);
}

static enum kl_rc take_tag(struct kl_parser *p, struct kl_plan_cluster *c) {
    struct kl_slice tag;
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_string(p, &tag));
    c->tag = kl_arena_dup(p->arena, tag).ptr;
    KL_TRY_ALLOC(c->tag != NULL, p->err);
    if (tag.len == 0 || tag.len > KL_TAG_MAX || strspn(c->tag, "abcdefghijklmnopqrstuvwxyz0123456789-_") != tag.len) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at,
            "a tag must have 1 to %d lowercase letters, digits, hyphens or underscores", KL_TAG_MAX);
    }
    return KL_OK;
}

static enum kl_rc take_alter_group(struct kl_parser *p, struct kl_plan_cluster *c) {
    KL_TRY(take_number(p, "the group ID", KL_RAFT_GROUPS_MAX, &c->group));
    if (kl_sql__take(p, "drop tag")) {
        c->tag = "";
        return KL_OK;
    }
    KL_TRY(kl_sql__need(p, "set"));
    KL_TRY(kl_sql__need(p, "tag"));
    return take_tag(p, c);
}

static enum kl_rc take_create_placement(struct kl_parser *p, struct kl_plan_cluster *c) {
    int64_t n_shards;
    KL_TRY(take_tag(p, c));
    KL_TRY(kl_sql__need(p, "shards"));
    KL_TRY(kl_sql__take_count(p, "the number of shards", 1, SHARDS_MAX, &n_shards));
    c->n_shards = (uint16_t)n_shards;
    return kl_sql__take(p, "storage") ? kl_sql__take_string(p, &c->storage_id) : KL_OK;
}

static enum kl_rc take_alter_placement(struct kl_parser *p, struct kl_plan_cluster *c) {
    KL_TRY(take_tag(p, c));
    if (kl_sql__take(p, "drop")) {
        c->action = KL_CLUSTER_DROP_PREFIX;
    } else {
        KL_TRY(kl_sql__need(p, "add"));
    }
    KL_TRY(kl_sql__need(p, "prefix"));
    KL_TRY(kl_sql__take_string(p, &c->prefix));
    enum kl_rc rc = kl_user_id_check(c->prefix, p->err);
    if (rc != KL_OK) {
        kl_err_prefix(p->err, "invalid prefix");
    }
    return rc;
}

/* Consumes the operands that c->action requires, if any. */
static enum kl_rc take_operands(struct kl_parser *p, struct kl_plan_cluster *c) {
    int64_t upto;
    switch (c->action) {
    case KL_CLUSTER_TRANSFER_LEADER:
    case KL_CLUSTER_REMOVE:
        return take_node(p, &c->node);
    case KL_CLUSTER_JOIN:
        KL_TRY(take_node(p, &c->node));
        KL_TRY(take_address(p, "rpc", &c->rpc_addr));
        return take_address(p, "api", &c->api_addr);
    case KL_CLUSTER_PURGE:
        kl_sql__take(p, "upto");
        KL_TRY(kl_sql__take_count(p, "the index of the last log entry to purge", 0, INT64_MAX, &upto));
        c->upto = (uint64_t)upto;
        return KL_OK;
    case KL_CLUSTER_MOVE_SHARD:
        KL_TRY(take_number(p, "the shard ID", SHARDS_MAX, &c->shard));
        KL_TRY(kl_sql__need(p, "to"));
        KL_TRY(kl_sql__need(p, "group"));
        return take_number(p, "the group ID", KL_RAFT_GROUPS_MAX, &c->group);
    case KL_CLUSTER_ENABLE_SHARDING:
        c->force = kl_sql__take(p, "force");
        return KL_OK;
    case KL_CLUSTER_SET_TAG:
        return take_alter_group(p, c);
    case KL_CLUSTER_CREATE_PLACEMENT:
        return take_create_placement(p, c);
    case KL_CLUSTER_ADD_PREFIX:
        return take_alter_placement(p, c);
    case KL_CLUSTER_DROP_PLACEMENT:
        return take_tag(p, c);
    case KL_CLUSTER_RESET_SHARD:
        return take_number(p, "the shard ID", SHARDS_MAX, &c->shard);
    case KL_CLUSTER_DRAIN_GROUP:
    case KL_CLUSTER_RESUME_GROUP:
    case KL_CLUSTER_REMOVE_GROUP:
        KL_TRY(take_number(p, "the group ID", KL_RAFT_GROUPS_MAX, &c->group));
        c->force = c->action == KL_CLUSTER_REMOVE_GROUP && kl_sql__take(p, "force");
        return KL_OK;
    default:
        return KL_OK;
    }
}

/* Parses the rest of the statement after the first keyword of actions[i]. */
static enum kl_rc take_action(struct kl_parser *p, size_t i) {
    struct kl_plan_cluster *c = KL_ARENA_NEW(p->arena, struct kl_plan_cluster);
    KL_TRY_ALLOC(c != NULL, p->err);
    kl_sql__start_plan(p, KL_PLAN_CLUSTER);
    p->plan->cluster = c;
    p->plan->name = kl_slice_str(actions[i].name);
    c->action = actions[i].action;
    if (actions[i].second != NULL) {
        kl_sql__take_op(p, "-");
        KL_TRY(kl_sql__need(p, actions[i].second));
    }
    KL_TRY(take_operands(p, c));
    return kl_sql__need_end(p);
}

/* Reports an unsupported or unknown CLUSTER action. For an unknown one, the hint lists the valid actions. */
static enum kl_rc reject_action(struct kl_parser *p) {
    struct kl_buf all = {0};
    if (kl_sql__at_word(p, "list") || kl_sql__at_word(p, "status") || kl_sql__at_word(p, "ls")) {
        return kl_fail(p->err, KL_E_UNSUPPORTED,
            "CLUSTER LIST is a CLI-only command. Use \\cluster list in kalam, or query system.cluster and "
            "system.cluster_groups directly.");
    }
    if (kl_sql__at_word(p, "leave")) {
        return kl_fail(
            p->err, KL_E_UNSUPPORTED, "CLUSTER LEAVE is not supported yet; use CLUSTER REMOVE with the ID of the node");
    }
    enum kl_rc rc = kl_sql__syntax_error(p);
    for (size_t i = 0; i < KL_LEN(actions); i++) {
        if (actions[i].action >= KL_CLUSTER_ENABLE_SHARDING) {
            continue; /* these do not fit in a hint */
        }
        kl_buf_printf(&all, "%s%.*s", i > 0 ? ", " : "", (int)strcspn(actions[i].form, "0123456789"), actions[i].form);
        all.len -= all.len > 0 && all.data[all.len - 1] == ' ';
    }
    kl_err_hint(p->err, "CLUSTER must be followed by one of %.*s.", KL_FMT(kl_buf_view(&all)));
    kl_buf_deinit(&all);
    return rc;
}

enum kl_rc kl_sql__parse_cluster(struct kl_parser *p) {
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_CLUSTER, p->err));
    for (size_t i = 0; i < KL_LEN(actions); i++) {
        if (kl_sql__take(p, actions[i].first)) {
            enum kl_rc rc = take_action(p, i);
            if (rc == KL_E_INVALID_SQL) {
                kl_err_hint(p->err, "CLUSTER %s", actions[i].form);
            }
            return rc;
        }
    }
    return reject_action(p);
}
