/* Status reports, which nodes send to each other twice per second. They are used for monitoring and for decisions that
 * need no consensus.
 *
 *     report   n u8 | n metrics, i64 each, in the order of KL_RAFT_METRICS | hostname, version, os, arch, each
 *              with a varint length | n u8 | n settings: name with a varint length, digest u64 |
 *              8 ids of nodes whose api_addr is unreachable, u16 each | reaches a quorum of responsive disks u8 |
 *              term u64 and age i64 of the copy of the relayed state
 *
 * A node of a different version may send more or fewer metrics. Runs on the cluster thread. */
#include "raft/members.h"
#include "raft/snapshot_transfer.h"

#include <stdio.h>

#define REPORT_MS 500

#define METRIC_OFFSET(name) offsetof(struct kl_raft_report, name),
static const size_t metric_offsets[] = {KL_RAFT_METRICS(METRIC_OFFSET)};
#define UNKNOWN(name) .name = -1,
const struct kl_raft_report kl_raft_no_report = {KL_RAFT_METRICS(UNKNOWN)};

static int64_t *metric_at(struct kl_raft_report *r, size_t i) { return (int64_t *)((char *)r + metric_offsets[i]); }

void kl_raft_set_report(struct kl_raft *c, const struct kl_raft_report *r) {
    pthread_mutex_lock(&c->published.lock);
    c->published.report = *r;
    pthread_mutex_unlock(&c->published.lock);
}

void kl_raft_set_unreachable_apis(struct kl_raft *c, const uint16_t nodes[8]) {
    pthread_mutex_lock(&c->published.lock);
    memcpy(c->published.unreachable_apis, nodes, sizeof(c->published.unreachable_apis));
    pthread_mutex_unlock(&c->published.lock);
}

void kl_raft_set_relay_copy(struct kl_raft *c, uint64_t term, int64_t at_ms) {
    pthread_mutex_lock(&c->published.lock);
    c->published.copy_term = term;
    c->published.copy_ms = at_ms;
    pthread_mutex_unlock(&c->published.lock);
}

struct kl__relay_copy kl__node_own_copy(struct kl_raft *c) {
    struct kl__relay_copy copy = {.is_known = true};
    pthread_mutex_lock(&c->published.lock);
    copy.term = c->published.copy_term;
    copy.age_ms = KL_MAX(kl_clock_mono_ms() - c->published.copy_ms, 0);
    pthread_mutex_unlock(&c->published.lock);
    return copy;
}

static void encode_report(struct kl_raft_report *r, struct kl_buf *b) {
    const char *texts[] = {r->hostname, r->version, r->os, r->arch};
    kl_buf_putc(b, (char)KL_LEN(metric_offsets));
    for (size_t i = 0; i < KL_LEN(metric_offsets); i++) {
        kl_buf_le64(b, (uint64_t)*metric_at(r, i));
    }
    for (size_t i = 0; i < KL_LEN(texts); i++) {
        kl_buf_lstr(b, kl_slice_str(texts[i]));
    }
}

static void encode_settings(const struct kl_raft *c, struct kl_buf *b) {
    kl_buf_u8(b, (uint8_t)c->config.n_settings);
    for (size_t i = 0; i < c->config.n_settings; i++) {
        kl_buf_lstr(b, kl_slice_str(c->config.settings[i].name));
        kl_buf_le64(b, c->config.settings[i].digest);
    }
}

/* Reads a peer's settings and returns a bit for each local setting that differs. Settings that only one of the nodes
 * knows are ignored. */
static uint32_t compare_settings(const struct kl_raft *c, struct kl_reader *in) {
    uint32_t other = 0;
    for (size_t n = kl_read_u8(in); n > 0; n--) {
        struct kl_slice name = kl_read_lstr(in);
        uint64_t digest = kl_read_le64(in);
        for (size_t i = 0; i < c->config.n_settings && !in->failed; i++) {
            other |=
                (uint32_t)(kl_slice_eq_str(name, c->config.settings[i].name) && digest != c->config.settings[i].digest)
                << i;
        }
    }
    return other;
}

void kl_raft_differing_settings(const struct kl_raft *c, const struct kl_raft_member *m, struct kl_buf *names) {
    for (size_t i = 0, n = 0; i < c->config.n_settings; i++) {
        if (m->differing_settings >> i & 1) {
            kl_buf_printf(names, "%s%s", n++ ? ", " : "", c->config.settings[i].name);
        }
    }
}

static void note_settings(struct kl_raft *c, size_t peer, uint32_t other) {
    struct kl_buf names = {0};
    if (other != c->peers.differing_settings[peer] && other != 0) {
        kl_raft_differing_settings(c, &(struct kl_raft_member){.differing_settings = other}, &names);
        kl_log_warn("cluster", "these settings must be the same on all nodes, but differ on node %u: %.*s",
            c->peers.all[peer].node, KL_FMT(kl_buf_view(&names)));
    }
    c->peers.differing_settings[peer] = other;
    kl_buf_deinit(&names);
}

static void read_string(struct kl_reader *in, char *out, size_t size) {
    struct kl_slice s = kl_read_lstr(in);
    snprintf(out, size, "%.*s", (int)KL_MIN(s.len, size), s.len > 0 ? s.ptr : "");
}

static bool decode_report(struct kl_reader *in, struct kl_raft_report *ret) {
    *ret = kl_raft_no_report;
    size_t n = kl_read_u8(in);
    for (size_t i = 0; i < n; i++) {
        int64_t value = (int64_t)kl_read_le64(in);
        if (i < KL_LEN(metric_offsets)) {
            *metric_at(ret, i) = value;
        }
    }
    read_string(in, ret->hostname, sizeof ret->hostname);
    read_string(in, ret->version, sizeof ret->version);
    read_string(in, ret->os, sizeof ret->os);
    read_string(in, ret->arch, sizeof ret->arch);
    return !in->failed;
}

struct kl_raft_report kl__node_own_report(struct kl_raft *c, uint64_t commit_index) {
    pthread_mutex_lock(&c->published.lock);
    struct kl_raft_report r = c->published.report;
    memcpy(r.unreachable_apis, c->published.unreachable_apis, sizeof(r.unreachable_apis));
    pthread_mutex_unlock(&c->published.lock);
    r.transfer_percent = KL_MAX(kl__transfer_percent(c->transfer), kl__node_awaits_snapshot(c) ? 0 : -1);
    r.transfer_lacks_space = kl__transfer_lacks_space(c->transfer);
    r.applied_index = (int64_t)atomic_load(&c->shared.applied);
    r.durable_index = (int64_t)atomic_load(&c->shared.durable);
    r.lag_entries = KL_MAX((int64_t)commit_index - r.applied_index, 0);
    r.room = c->disk.space;
    r.disk_stall_ms = kl__raft_log_stall_ms(c->log);
    r.longest_sync_ms = kl__raft_log_longest_sync_ms(c->log);
    r.slow_sync_ms = kl__raft_log_slow_sync_ms(c->log);
    r.is_sidelined = c->disk.is_sidelined;
    r.store_state = kl__node_store_state(c);
    r.clock_error_ms = c->clock.error_ms;
    return r;
}

void kl__node_report(struct kl_raft *c, int64_t now_ms) {
    struct kl_buf b = {0};
    if (now_ms - c->peers.reported_ms < REPORT_MS) {
        return;
    }
    c->peers.reported_ms = now_ms;
    struct kl_raft_report own = kl__node_own_report(c, c->published.state.commit_index);
    encode_report(&own, &b);
    encode_settings(c, &b);
    for (size_t i = 0; i < KL_LEN(own.unreachable_apis); i++) {
        kl_buf_le16(&b, own.unreachable_apis[i]);
    }
    kl_buf_u8(&b, kl__reaches_disk_quorum(&c->published.state));
    const struct kl__relay_copy copy = kl__node_own_copy(c);
    kl_buf_le64(&b, copy.term);
    kl_buf_le64(&b, (uint64_t)copy.age_ms);
    for (size_t i = 0; i < c->peers.n; i++) {
        kl__links_frame(c->links, c->peers.seen[i].id, KL__FRAME_REPORT, kl_buf_view(&b));
    }
    kl_buf_deinit(&b);
}

void kl__node_on_report(struct kl_raft *c, uint64_t from, struct kl_slice body) {
    struct kl_raft_report r;
    struct kl_reader in;
    kl_reader_init(&in, body);
    for (size_t i = 0; i < c->peers.n; i++) {
        if (c->peers.seen[i].id == from && decode_report(&in, &r)) {
            note_settings(c, i, compare_settings(c, &in));
            for (size_t k = 0; k < KL_LEN(r.unreachable_apis); k++) {
                r.unreachable_apis[k] = kl_read_le16(&in);
            }
            c->peers.reaches_disk_quorum[i] = kl_read_u8(&in) != 0;
            c->peers.copies[i].term = kl_read_le64(&in);
            c->peers.copies[i].age_ms = (int64_t)kl_read_le64(&in);
            c->peers.copies[i].is_known = !in.failed;
            c->peers.reports[i] = r;
        }
    }
}

/* ---- derived status, for monitoring ---- */

bool kl_raft_is_responsive(const struct kl_raft_member *m) { return m->reachable && m->silent_ms < KL_RAFT_SILENT_MS; }

bool kl__reaches_disk_quorum(const struct kl_raft_state *s) {
    size_t voters = 0, able = 0;
    for (const struct kl_raft_member *m = s->members; m < s->members + s->n_members; m++) {
        bool can_write = m->report.disk_stall_ms < KL_RAFT_DISK_SLOW_MS && m->report.room < KL_SPACE_NONE;
        voters += m->is_voter;
        able += m->is_voter && kl_raft_is_responsive(m) && can_write;
    }
    return able > voters / 2;
}

bool kl_raft_cannot_forward(const struct kl_raft_member *from, uint16_t node) {
    bool is_listed = false;
    for (size_t i = 0; i < KL_LEN(from->report.unreachable_apis); i++) {
        is_listed |= from->report.unreachable_apis[i] == node;
    }
    return is_listed && node != 0 && kl_raft_is_responsive(from);
}

void kl__mark_blocked_apis(struct kl_raft_state *s) {
    for (struct kl_raft_member *to = s->members; to < s->members + s->n_members; to++) {
        size_t voters = 0, failing = 0;
        for (const struct kl_raft_member *from = s->members; from < s->members + s->n_members; from++) {
            voters += from->is_voter;
            failing += from->is_voter && kl_raft_cannot_forward(from, to->node);
        }
        to->is_api_blocked = failing > voters / 2;
    }
}

int64_t kl_raft_lag(const struct kl_raft_state *s, const struct kl_raft_member *m) {
    if (kl_raft_is_responsive(m) && m->report.lag_entries >= 0) {
        /* prefer the node's own value, which it computed from an applied index and a commit index read together */
        return m->report.lag_entries;
    }
    int64_t has = KL_MAX(m->report.applied_index, (int64_t)m->last_index);
    return has > 0 ? KL_MAX((int64_t)s->commit_index - has, 0) : -1;
}

int kl_raft_progress(const struct kl_raft_state *s, const struct kl_raft_member *m) {
    int64_t lag = kl_raft_lag(s, m);
    if (m->report.transfer_percent >= 0) {
        return (int)m->report.transfer_percent;
    }
    int64_t max_lag = m->report.room == KL_SPACE_NONE ? 0 : KL_RAFT_MAX_LAG;
    if (m->report.is_sidelined > 0) {
        return 0;
    }
    if (lag <= max_lag) {
        return -1;
    }
    return (int)(100 - lag * 100 / (int64_t)KL_MAX(s->commit_index, (uint64_t)lag));
}

const char *kl_raft_status(const struct kl_raft_state *s, const struct kl_raft_member *m) {
    if (!kl_raft_is_responsive(m)) {
        return "offline";
    }
    if (kl_raft_progress(s, m) >= 0) {
        return "catching_up";
    }
    return m->is_voter ? "active" : "joining";
}

bool kl_raft_is_active(const struct kl_raft_state *s, const struct kl_raft_member *m) {
    return kl_raft_is_responsive(m) && kl_raft_progress(s, m) < 0 && m->is_voter;
}

void kl_raft_explain_stop_risk(const struct kl_raft_state *s, const struct kl_raft_member *m, struct kl_buf *reason) {
    size_t voters = 0, others = 0;
    const struct kl_raft_member *missing = NULL, *lacking = NULL;
    if (!kl_raft_is_responsive(m) || !m->is_voter) {
        return;
    }
    if (s->leader == 0) {
        kl_buf_puts(reason, "the cluster has no leader: wait until one is elected");
        return;
    }
    for (size_t i = 0; i < s->n_members; i++) {
        const struct kl_raft_member *x = &s->members[i];
        bool is_current = kl_raft_is_responsive(x) && kl_raft_progress(s, x) < 0 && x->report.room <= KL_SPACE_AMPLE;
        voters += x->is_voter;
        others += x->is_voter && x != m && is_current;
        missing = x != m && !is_current ? x : missing;
        lacking = x != m && kl_raft_is_responsive(x) && x->report.files_missing != 0 ? x : lacking;
    }
    if (others <= voters / 2 && missing != NULL) {
        const char *problem = "is still catching up";
        if (!kl_raft_is_responsive(missing)) {
            problem = "is not responding";
        } else if (missing->report.room > KL_SPACE_AMPLE) {
            problem = "has a full disk";
        } else if (missing->report.is_sidelined > 0) {
            problem = "has a stalled disk";
        }
        kl_buf_printf(reason, "node %u %s: stopping this node too would leave no quorum", missing->node, problem);
    } else if (others <= voters / 2) {
        kl_buf_puts(reason,
            "stopping this node would leave no quorum: a cluster needs three voters to tolerate the loss of one");
    } else if (lacking != NULL && lacking->report.files_missing < 0) {
        kl_buf_printf(reason, "node %u has just started and has not yet checked for missing files", lacking->node);
    } else if (lacking != NULL) {
        kl_buf_printf(reason, "node %u is still missing %lld files that may exist only on this node", lacking->node,
            (long long)lacking->report.files_missing);
    }
}

int64_t kl_raft_quorum_silence_ms(const struct kl_raft_state *s) {
    int64_t least = -1;
    for (size_t i = 0; i < s->n_members; i++) {
        int64_t silent_ms = s->members[i].silent_ms;
        size_t voters = 0, responsive = 0;
        for (const struct kl_raft_member *m = s->members; m < s->members + s->n_members; m++) {
            voters += m->is_voter;
            responsive += m->is_voter && m->silent_ms >= 0 && m->silent_ms <= silent_ms;
        }
        least = silent_ms >= 0 && responsive > voters / 2 && (least < 0 || silent_ms < least) ? silent_ms : least;
    }
    return least;
}

/* ---- staleness of the local state; any thread ---- */

int64_t kl_raft_staleness_ms(const struct kl_raft *c) {
    int64_t caught_up_ms = c->reads.caught_up_ms;
    /* Add 1 ms, because both timestamps are rounded down. */
    return caught_up_ms ? kl__now_ms() - caught_up_ms + 1 : INT64_MAX;
}

bool kl_raft_has_large_entry(const struct kl_raft *c) { return kl__now_ms() < c->shared.large_until_ms; }

bool kl_raft_is_transfer(struct kl_raft *c, uint64_t term) { return c->shared.offered_term == term; }

int64_t kl_raft_leader_since_ms(struct kl_raft *c) {
    return kl_raft_has_lease(c) || kl_raft_staleness_ms(c) < KL_RAFT_SILENT_MS ? c->shared.leader_since_ms : 0;
}

void kl_raft_set_relay_seq(struct kl_raft *c, uint64_t number) { c->shared.relay_seq = number; }
uint64_t kl_raft_leader_relay_seq(const struct kl_raft *c) { return c->shared.leader_relay_seq; }
