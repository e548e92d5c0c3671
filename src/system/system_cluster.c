/* Generates the tables that describe nodes, shards and groups, and the status report that this node sends to the other
 * nodes (raft/report.c). A standalone server is shown as the only member of a cluster. */
#include "raft/api.h"
#include "storage/rpc/group_requests.h"
#include "system/system_internal.h"

#include <stdio.h>

#define GROUP_META 10
#define GROUP_USER 100
#define GROUP_SHARED 200

static uint32_t node_id(const struct kl_engine *e) {
    return e->options.server_info.node_id != 0 ? e->options.server_info.node_id : 1;
}

static const char *cluster_id(const struct kl_engine *e) {
    return e->cluster != NULL && e->options.server_info.cluster_id != NULL ? e->options.server_info.cluster_id
                                                                           : "standalone";
}

/* ---- this server ---- */

/* Fills *n with information about this process, and *ret with this node's status report. */
static void describe_self(struct kl_engine *e, struct kl_engine_node *n, struct kl_raft_report *ret) {
    uint64_t disk_free, disk_total;
    *n = (struct kl_engine_node){0};
    *ret = kl_raft_no_report;
    if (e->options.server_info.node != NULL) {
        e->options.server_info.node(e->options.server_info.ctx, n);
    }
    kl_kv_disk(e->options.store, &disk_free, &disk_total);
    ret->uptime_s = n->uptime_s;
    ret->memory_bytes = (int64_t)n->memory_bytes;
    ret->machine_memory_bytes = (int64_t)n->total_memory_bytes;
    ret->cpu_permille = (int64_t)(n->cpu_percent * 10);
    ret->disk_free_bytes = (int64_t)disk_free;
    ret->disk_total_bytes = (int64_t)disk_total;
    ret->files_missing = e->cluster != NULL ? e->replication.files_missing : -1;
    ret->websockets = (int64_t)n->websockets;
    snprintf(ret->hostname, sizeof(ret->hostname), "%.63s", n->hostname);
    snprintf(ret->version, sizeof(ret->version), "%s", KL_VERSION);
    snprintf(ret->os, sizeof(ret->os), "%.31s", n->os);
    snprintf(ret->arch, sizeof(ret->arch), "%.31s", n->arch);
}

void kl__publish_node_report(struct kl_engine *e) {
    struct kl_engine_node n;
    struct kl_raft_report r;
    if (e->cluster != NULL) {
        describe_self(e, &n, &r);
        kl_raft_set_report(e->cluster, &r);
    }
}

/* Fills *ret with the cluster's state and an up-to-date report for this node, which is always the first member. On a
 * standalone server it is the only member. */
static void get_cluster_state(struct kl_engine *e, struct kl_raft_state *ret) {
    struct kl_engine_node n;
    struct kl_raft_report own;
    describe_self(e, &n, &own);
    *ret = (struct kl_raft_state){.n_members = 1,
        .leader = (uint16_t)node_id(e),
        .members[0] = {.node = (uint16_t)node_id(e), .is_leader = true, .is_voter = true, .reachable = true}};
    snprintf(ret->members[0].api_addr, sizeof(ret->members[0].api_addr), "%.255s", n.api_addr);
    if (e->cluster != NULL) {
        kl_raft_state(e->cluster, ret);
        own.applied_index = ret->members[0].report.applied_index;
        own.durable_index = ret->members[0].report.durable_index;
        own.lag_entries = ret->members[0].report.lag_entries;
        own.is_sidelined = ret->members[0].report.is_sidelined;
        own.transfer_percent = ret->members[0].report.transfer_percent;
    }
    ret->members[0].report = own;
}

/* ---- system.cluster ---- */

static void put_known(struct kl__sys *r, bool known, int64_t value) {
    if (known && value >= 0) {
        kl__sys_i64(r, value);
    } else {
        kl__sys_null(r, KL_T_BIGINT);
    }
}

/* Appends the columns from hostname to arch. For an offline node, the host name, version and platform remain valid, but
 * the metrics are NULL. */
static void put_process(struct kl__sys *r, const struct kl_raft_report *p, bool online) {
    char uptime[64];
    kl_duration_text(p->uptime_s, uptime, sizeof(uptime));
    kl__sys_optional(r, KL_T_TEXT, kl_slice_str(p->hostname));
    kl__sys_optional(r, KL_T_TEXT, kl_slice_str(p->version));
    put_known(r, online, p->machine_memory_bytes >> 20);
    put_known(r, online, p->memory_bytes >> 20);
    if (online && p->cpu_permille >= 0) {
        kl__sys_put(r, (struct kl_val){.type = KL_T_FLOAT, .d = (float)p->cpu_permille / 10});
    } else {
        kl__sys_null(r, KL_T_FLOAT);
    }
    put_known(r, online, p->uptime_s);
    kl__sys_optional(r, KL_T_TEXT, online && p->uptime_s >= 0 ? kl_slice_str(uptime) : KL_SLICE_NONE);
    kl__sys_optional(r, KL_T_TEXT, kl_slice_str(p->os));
    kl__sys_optional(r, KL_T_TEXT, kl_slice_str(p->arch));
}

static void put_differing_settings(struct kl__sys *r, const struct kl_raft_member *m) {
    struct kl_buf names = {0};
    if (m->differing_settings != 0) {
        kl_raft_differing_settings(r->engine->cluster, m, &names);
    }
    kl__sys_optional(r, KL_T_TEXT, kl_buf_view(&names));
    kl_buf_deinit(&names);
}

/* Returns the number of shards that a group owns, including the internal ones. */
static unsigned count_shards(struct kl_engine *e, uint16_t group) {
    unsigned n = 0;
    for (unsigned i = 0; i < e->n_shards; i++) {
        n += kl__shard_placement(e, (uint16_t)i).owner == group;
    }
    return n;
}

/* Appends the row of system.cluster for one node. */
static void put_member(struct kl__sys *r, const struct kl_raft_state *s, const struct kl_raft_member *m) {
    const char *status = kl_raft_status(s, m);
    bool clustered = r->engine->cluster != NULL, online = strcmp(status, "offline") != 0, self = m == &s->members[0];
    int progress = kl_raft_progress(s, m);
    kl__sys_text(r, cluster_id(r->engine));
    kl__sys_i64(r, m->node);
    if (m->is_leader) {
        kl__sys_text(r, "leader");
    } else {
        kl__sys_text(r, m->is_voter ? "follower" : "learner");
    }
    kl__sys_text(r, status);
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(m->rpc_addr));
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(m->api_addr));
    kl__sys_bool(r, self);
    kl__sys_bool(r, m->is_leader);
    kl__sys_i32(r, m->is_leader ? count_shards(r->engine, kl__own_group(r->engine)) : 0);
    kl__sys_i32(r, r->engine->n_shards);
    put_known(r, clustered, (int64_t)s->term);
    put_known(r, clustered, m->report.applied_index);
    put_known(r, clustered, (int64_t)KL_MAX(s->last_index, s->commit_index));
    put_known(r, m->report.durable_index > 0, m->report.durable_index);
    if (progress >= 0) {
        kl__sys_i16(r, progress);
    } else {
        kl__sys_null(r, KL_T_SMALLINT);
    }
    put_known(r, clustered, kl_raft_lag(s, m));
    put_process(r, &m->report, online);
    kl__sys_time(r, m->silent_ms < 0 ? 0 : kl_clock_wall_us() - m->silent_ms * 1000);
    put_known(r, online, m->report.disk_free_bytes >> 20);
    put_known(r, online, m->report.disk_total_bytes >> 20);
    if (online) {
        kl__sys_i64(r, m->clock_offset_us / 1000);
    } else {
        kl__sys_null(r, KL_T_BIGINT);
    }
    put_known(r, online, m->report.files_missing);
    put_differing_settings(r, m);
    struct kl_buf stop_risk = {0};
    kl_raft_explain_stop_risk(s, m, &stop_risk);
    kl__sys_optional(r, KL_T_TEXT, kl_buf_view(&stop_risk));
    kl_buf_deinit(&stop_risk);
    kl__sys_i32(r, kl__own_group(r->engine));
}

/* Appends the rows for the nodes of another group. Only their roles and addresses are known. */
static void put_other_group(struct kl__sys *r, uint16_t group) {
    const struct kl_table *t = kl_cat_table_by_id(r->cat, KL_SYS_CLUSTER);
    struct kl__group_status s;
    kl__group_status(r->engine, group, &s);
    for (const struct kl__group_node *node = s.nodes; node < s.nodes + s.n_nodes; node++) {
        bool is_leader = node->id == s.leader && kl__group_is_online(&s);
        const char *role = node->is_voter ? "follower" : "learner";
        kl__sys_text(r, cluster_id(r->engine));
        kl__sys_i64(r, node->id);
        kl__sys_text(r, is_leader ? "leader" : role);
        kl__sys_text(r, node->is_online && kl__group_is_online(&s) ? "active" : "offline");
        kl__sys_copy(r, KL_T_TEXT, kl_slice_str(node->rpc_addr));
        kl__sys_copy(r, KL_T_TEXT, kl_slice_str(node->api_addr));
        kl__sys_bool(r, false);
        kl__sys_bool(r, is_leader);
        kl__sys_i32(r, is_leader ? count_shards(r->engine, group) : 0);
        kl__sys_i32(r, r->engine->n_shards);
        for (size_t column = r->at; column < r->width - 1; column++) {
            kl__sys_null(r, t->cols[column].type.id);
        }
        kl__sys_i32(r, group);
    }
}

void kl__sys_cluster(struct kl__sys *r) {
    struct kl_raft_state s;
    get_cluster_state(r->engine, &s);
    for (size_t i = 0; i < s.n_members; i++) {
        put_member(r, &s, &s.members[i]);
    }
    for (uint16_t group = 0; kl__has_other_groups(r->engine) && group < KL_RAFT_GROUPS_MAX; group++) {
        if (group != kl__own_group(r->engine) && kl__raft_group(r->engine, group).state != KL__GROUP_ABSENT) {
            put_other_group(r, group);
        }
    }
}

/* ---- system.cluster_groups ---- */

/* Returns a shard's group id: 10 for metadata, 200 for SHARED tables, and 100 and up for user shards. User shards that
 * would reach 200 are numbered from 1100 instead, so ids never collide. */
static int64_t group_id(unsigned shard) {
    if (shard == KL_SHARD_META) {
        return GROUP_META;
    }
    if (shard == KL_SHARD_SHARED) {
        return GROUP_SHARED;
    }
    unsigned user = shard - KL_SHARD_USER0;
    return GROUP_USER + user < GROUP_SHARED ? GROUP_USER + user : 10 * GROUP_USER + user;
}

/* Appends one row per shard. Shards could be replicated independently, but they currently share one log, so every row
 * shows the state of that log. */
void kl__sys_cluster_groups(struct kl__sys *r) {
    static const char *const roles[] = {
        [KL_ROLE_FOLLOWER] = "follower", [KL_ROLE_CANDIDATE] = "candidate", [KL_ROLE_LEADER] = "leader"};
    struct kl_raft_state s = {.role = KL_ROLE_LEADER, .leader = (uint16_t)node_id(r->engine)};
    bool clustered = r->engine->cluster != NULL;
    if (clustered) {
        kl_raft_state(r->engine->cluster, &s);
    }
    char vote[64];
    snprintf(vote, sizeof(vote), "{\"term\":%llu,\"node_id\":%u}", (unsigned long long)s.term, s.vote);
    for (unsigned i = 0; i < r->engine->n_shards; i++) {
        kl__sys_i64(r, group_id(i));
        kl__sys_text(r, cluster_id(r->engine));
        kl__sys_i64(r, node_id(r->engine));
        if (i == KL_SHARD_META) {
            kl__sys_text(r, "meta");
        } else {
            kl__sys_text(r, i == KL_SHARD_SHARED ? "shared_data" : "user_data");
        }
        put_known(r, clustered, (int64_t)s.term);
        kl__sys_optional(r, KL_T_JSON, s.vote != 0 ? kl_slice_str(vote) : KL_SLICE_NONE);
        put_known(r, clustered, (int64_t)s.last_index);
        put_known(r, clustered, (int64_t)s.applied_index);
        put_known(r, s.members[0].report.durable_index > 0, s.members[0].report.durable_index);
        put_known(r, clustered && s.first_index > 1, (int64_t)s.first_index - 1);
        put_known(r, clustered, (int64_t)s.commit_index);
        kl__sys_text(r, roles[s.role]);
        put_known(r, s.leader != 0, s.leader);
        put_known(r, clustered, kl_raft_quorum_silence_ms(&s));
    }
}

/* ---- system.shards, system.placements and system.raft_groups ---- */

static int64_t shard_bytes(struct kl_engine *e, uint16_t shard) {
    const char from[] = {(char)(shard >> 8), (char)shard}, to[] = {(char)((shard + 1) >> 8), (char)(shard + 1)};
    uint64_t bytes = 0;
    for (enum kl_cf cf = KL_CF_ROW; cf <= KL_CF_DEAD; cf++) {
        bytes += kl_kv_range_bytes(e->options.store, cf, kl_slice(from, sizeof(from)), kl_slice(to, sizeof(to)));
    }
    return (int64_t)bytes;
}

void kl__sys_shards(struct kl__sys *r) {
    struct kl_engine *e = r->engine;
    for (unsigned i = 0; i < e->user_shards; i++) {
        uint16_t shard = (uint16_t)(KL_SHARD_USER0 + i);
        const struct kl__shard_placement p = kl__shard_placement(e, shard);
        kl__sys_i32(r, i);
        kl__sys_i32(r, p.owner);
        if (p.move_id != 0) {
            kl__sys_text(r, kl__move_stage(e, shard) == KL__MOVE_NONE ? "copying" : "frozen");
            kl__sys_i32(r, p.target);
        } else {
            kl__sys_text(r, p.is_lost ? "lost" : "active");
            kl__sys_null(r, KL_T_INT);
        }
        put_known(r, p.owner == kl__own_group(e), shard_bytes(e, shard));
        put_known(r, p.epoch > 0, p.last_pause_ms);
        const struct kl_tag_placement *placement = kl_tag_map()->of_shard[shard];
        kl__sys_text(r, placement != NULL ? placement->tag : NULL);
    }
}

void kl__sys_placements(struct kl__sys *r) {
    const struct kl_tag_map *map = kl_tag_map();
    for (const struct kl_tag_placement *p = map->placements; p < map->placements + map->n_placements; p++) {
        int64_t n_pending = 0;
        for (size_t i = 0; i < p->n_shards; i++) {
            n_pending += kl__shard_is_misplaced(r->engine, p->shards[i]);
        }
        char uuid_prefix[KL_TAG_UUID_PREFIX_LEN + 1];
        kl_tag_uuid_prefix(p->tag, uuid_prefix);
        struct kl_buf prefixes = {0};
        kl_tag_map_encode_prefixes(map, p, &prefixes);

        kl__sys_text(r, p->tag);
        kl__sys_i32(r, (int64_t)p->n_shards);
        kl__sys_i32(r, n_pending);
        kl__sys_optional(r, KL_T_TEXT, p->storage_id);
        kl__sys_copy(r, KL_T_TEXT, kl_slice_str(uuid_prefix));
        kl__sys_buf(r, KL_T_JSON, &prefixes);
        kl_buf_deinit(&prefixes);
    }
}

void kl__sys_raft_groups(struct kl__sys *r) {
    static const char *const states[] = {[KL__GROUP_ABSENT] = "active", /* group 0 without sharding */
        [KL__GROUP_JOINING] = "joining",
        [KL__GROUP_ACTIVE] = "active",
        [KL__GROUP_DRAINING] = "draining"};
    struct kl_engine *e = r->engine;
    unsigned shards[KL_RAFT_GROUPS_MAX] = {0};
    for (unsigned i = KL_SHARD_USER0; i < e->n_shards; i++) {
        shards[kl__shard_placement(e, (uint16_t)i).owner]++;
    }

    uint64_t newest = 0;
    for (uint16_t group = 0; group < KL_RAFT_GROUPS_MAX; group++) {
        const struct kl__raft_group record = kl__raft_group(e, group);
        struct kl__group_status s;
        if (group != 0 && record.state == KL__GROUP_ABSENT) {
            continue;
        }
        kl__group_status(e, group, &s);
        newest = KL_MAX(newest, s.feed_position);
        bool is_online = kl__group_is_online(&s);
        const char *state = s.is_suspended ? "suspended" : states[record.state];
        kl__sys_i32(r, group);
        kl__sys_text(r, is_online ? state : "offline");
        put_known(r, is_online, s.leader);
        kl__sys_i32(r, s.n_nodes > 0 ? (int64_t)s.n_nodes : record.n_nodes);
        kl__sys_i32(r, shards[group]);
        put_known(r, is_online, (int64_t)s.hot_bytes);
        put_known(r, s.leader != 0, (int64_t)(newest - s.feed_position));
        kl__sys_optional(r, KL_T_TEXT, kl_slice_str(record.tag));
    }
}
