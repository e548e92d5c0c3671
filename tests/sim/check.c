/* Checks the invariants that a simulated cluster must maintain under any failure. */
#include "sim.h"

#include <inttypes.h>
#include <stdio.h>

void sim_report_violation(struct sim *s, const char *fault, const char *fmt, ...) {
    va_list args;
    if (s->violation) {
        return;
    }
    s->violation = fault;
    va_start(args, fmt);
    vsnprintf(s->text, sizeof(s->text), fmt, args);
    va_end(args);
}

int64_t sim_applied_seq(const struct sim *s, const struct sim_node *n) {
    return n->applied ? s->committed[n->applied - 1].seq : 0;
}

static void check_voters(struct sim *s, const struct kl__entry *e) {
    struct kl__member members[KL__MAX_MEMBERS];
    size_t n, voters = 0;
    KL_ASSERT(kl__members_decode(e->bytes, members, &n));
    while (n > 0) {
        voters += members[--n].is_voter;
    }
    if (s->max_voters && voters > s->max_voters) {
        sim_report_violation(s, "voters", "entry %" PRIu64 " has %zu voters", e->shown.at.index, voters);
    }
}

/* Verifies that all members commit the same entries in the same order, without gaps. An entry counts as acknowledged
 * once the leader that created it reports it as committed. */
void sim_check_commit(struct sim *s, unsigned node, const struct kl__entry *e) {
    struct sim_node *n = &s->nodes[node];
    struct kl_position at = e->shown.at;
    struct sim_committed_entry t = {at.term, 0, sim_applied_seq(s, n)};
    if (e->type == KL__ENTRY_COMMAND) {
        memcpy(&t.value, e->shown.bytes.ptr, sizeof(t.value));
        memcpy(&t.seq, e->shown.bytes.ptr + sizeof(t.value), sizeof(t.seq));
    } else if (e->type == KL__ENTRY_MEMBERS) {
        check_voters(s, e);
    }
    if (at.index != n->applied + 1) {
        sim_report_violation(
            s, "order", "member %u committed entry %" PRIu64 " directly after %" PRIu64, node, at.index, n->applied);
        return;
    }
    n->applied = at.index;
    s->members_changed |= s->calm && e->type == KL__ENTRY_MEMBERS;
    if (at.index > s->n_committed) {
        KL_ASSERT(at.index == s->n_committed + 1);
        KL_GROW(s->committed, s->committed_cap, at.index);
        s->committed[s->n_committed++] = t;
        if (t.value && t.seq <= s->cursor) {
            sim_report_violation(s, "cursor",
                "entry %" PRIu64 " has a sequence number at or below a cursor that an earlier read returned", at.index);
        }
    } else if (s->committed[at.index - 1].term != t.term || s->committed[at.index - 1].value != t.value) {
        sim_report_violation(s, "difference",
            "member %u has value %" PRIu64 " of term %" PRIu64 " at %" PRIu64 ", another %" PRIu64 " of term %" PRIu64,
            node, t.value, t.term, at.index, s->committed[at.index - 1].value, s->committed[at.index - 1].term);
    }
    struct kl__core_state state;
    kl__core_state(n->core, &state);
    if (state.role == RAFT_LEADER && state.term == at.term) {
        s->acknowledged = KL_MAX(s->acknowledged, at.index);
    }
}

void sim_check_leader(struct sim *s, unsigned node) {
    struct kl__core_state state;
    kl__core_state(s->nodes[node].core, &state);
    if (state.role != RAFT_LEADER) {
        return;
    }
    while (s->leaders_cap <= state.term) {
        size_t had = s->leaders_cap;
        KL_GROW(s->leaders, s->leaders_cap, had + 1);
        memset(s->leaders + had, 0, (s->leaders_cap - had) * sizeof(*s->leaders));
    }
    uint64_t *leader = &s->leaders[state.term];
    if (*leader && *leader != node + 1) {
        sim_report_violation(s, "leaders", "members %" PRIu64 " and %u are both leaders in term %" PRIu64, *leader - 1,
            node, state.term);
    }
    *leader = node + 1;
}

/* Verifies that a leader with a valid lease has applied every acknowledged entry, and that a read that a quorum has
 * confirmed includes every entry that was acknowledged before it arrived. */
void sim_check_reads(struct sim *s) {
    for (unsigned i = 0; i < s->n_nodes; i++) {
        struct sim_node *n = &s->nodes[i];
        uint64_t leader_term = n->core ? kl__core_leader_term(n->core) : 0;
        if (!leader_term) {
            n->read.term = 0;
            continue;
        }
        if (sim_clock_ms(s, n) < kl__core_lease_ms(n->core) && n->applied < s->acknowledged) {
            sim_report_violation(s, "lease",
                "member %u serves reads at index %" PRIu64 ", but %" PRIu64 " is acknowledged", i, n->applied,
                s->acknowledged);
        }
        if (n->read.term == leader_term && kl__core_quorum_stamp(n->core) > n->read.last_stamp) {
            if (n->read.sees < n->read.must_see) {
                sim_report_violation(s, "round",
                    "member %u has %" PRIu64 " committed, confirmed by a majority, and %" PRIu64 " is acknowledged", i,
                    n->read.sees, n->read.must_see);
            }
            n->read.term = 0;
        }
    }
}

/* Returns true if the node is down, or has the given list of members and has applied the entry that was submitted after
 * sim_heal ended all failures. */
static bool agrees(const struct sim *s, const struct sim_node *n, const struct kl__member *members, size_t n_members) {
    struct kl__member own[KL__MAX_MEMBERS];
    if (!n->core) {
        return true;
    }
    bool same = n->applied >= s->new_entry && kl__core_members(n->core, own) == n_members;
    for (size_t i = 0; same && i < n_members; i++) {
        same = own[i].id == members[i].id && own[i].is_voter == members[i].is_voter;
    }
    return same;
}

bool sim_has_converged(struct sim *s) {
    struct kl__member members[KL__MAX_MEMBERS];
    if (!s->new_entry && s->n_committed && s->committed[s->n_committed - 1].value > s->values_before) {
        s->new_entry = s->n_committed;
    }
    for (unsigned i = 0; s->new_entry && s->members_changed >= s->changes_members && i < s->n_nodes; i++) {
        if (!s->nodes[i].core || !kl__core_leader_term(s->nodes[i].core)) {
            continue;
        }
        size_t n = kl__core_members(s->nodes[i].core, members), agree = 0;
        for (size_t k = 0; k < n; k++) {
            agree += agrees(s, &s->nodes[members[k].id - SIM_FIRST_ID], members, n);
        }
        return agree == n;
    }
    return false;
}
