/* Scripted scenarios that random runs produce too rarely. Each one must succeed with its Raft rule enabled, and must
 * fail for at least one seed when a fault point disables that rule. */
#include "sim.h"

#include <stdio.h>

#define MS INT64_C(1000)
#define SEEDS 20

/* Cuts all links except those between the nodes in the bit mask `some`. */
static void connect_only(struct sim *s, unsigned some) {
    for (unsigned a = 0; a < s->n_nodes; a++) {
        for (unsigned b = 0; b < s->n_nodes; b++) {
            s->cut[a][b] = !(some >> a & 1) || !(some >> b & 1);
        }
    }
}

/* An isolated leader accepts many entries that will be discarded. Its successor commits many entries and then fails
 * permanently, so the third node has to find where the two remaining logs diverge. */
static void flood_isolated_leader(struct sim *s) {
    unsigned isolated = sim_leader(s);
    s->link_us = 10 * MS;
    connect_only(s, 0);
    for (unsigned i = 0; i < 3000; i++) {
        sim_submit(s, isolated);
    }
    connect_only(s, ~(1u << isolated));
    sim_run(s, 2500 * MS, NULL);
    for (unsigned i = 0; i < 3000; i++) {
        sim_submit(s, sim_leader(s));
        sim_run(s, MS, NULL);
    }
    s->nodes[sim_leader(s)].gone = true;
}

/* One follower stops receiving from the leader and requests votes. The other follower, which has just acknowledged the
 * leader, restarts and must not vote while the leader's lease is valid. */
static void restart_during_lease(struct sim *s) {
    unsigned leader = sim_leader(s), candidate = (leader + 1) % 3, other = (leader + 2) % 3;
    s->idle = true; /* no new entries, so that the candidate's log stays up to date */
    sim_run(s, 200 * MS, NULL);
    s->cut[leader][candidate] = true;
    sim_run(s, 1200 * MS, NULL);
    connect_only(s, ~(1u << leader));
    sim_crash(s, other);
    sim_start(s, other);
    s->idle = false;
    sim_run(s, 600 * MS, NULL);
}

/* The leader demotes a voter, and fails permanently before the third member learns of the change. */
static void demote_then_fail(struct sim *s) {
    unsigned leader = sim_leader(s), loser = (leader + 1) % 3;
    s->idle = true;
    sim_run(s, 200 * MS, NULL);
    connect_only(s, 1u << leader | 1u << loser);
    sim_set_role(s, leader, loser, KL__STANDBY);
    sim_run(s, 200 * MS, NULL);
    s->nodes[leader].gone = true;
    s->idle = false;
}

/* Two successive leaders each change one member, and the first change is still uncommitted when the second one
 * starts. */
static void overlapping_changes(struct sim *s) {
    unsigned first = sim_leader(s), second, a = 0, all = 0xf & ~(1u << first);
    s->idle = true;
    sim_set_role(s, first, 4, KL__STANDBY);
    sim_run(s, 500 * MS, NULL);
    connect_only(s, 1u << first | 1u << 4);
    sim_set_role(s, first, 4, KL__VOTER); /* only the first leader and node 4 receive this change */
    sim_run(s, 50 * MS, NULL);
    connect_only(s, all);
    sim_run(s, 2500 * MS, NULL);
    second = sim_leader(s);
    while (a == first || a == second) {
        a++;
    }
    /* two nodes remain connected, which is a quorum only if the first leader is demoted */
    connect_only(s, all & ~(1u << a));
    for (unsigned i = 0; i < 3; i++) {
        sim_set_role(s, second, first, KL__STANDBY);
        sim_run(s, 50 * MS, NULL);
    }
    connect_only(s, 1u << first | 1u << 4 | 1u << a);
    s->idle = false;
    sim_run(s, 5000 * MS, NULL);
}

/* A restarted follower rejects entries that do not follow its log, and then catches up before they are committed.
 * Duplicates of its rejection arrive after it has been disconnected. */
static void delayed_rejection(struct sim *s) {
    unsigned leader = sim_leader(s), slow = (leader + 1) % 5;
    s->idle = true;
    sim_run(s, 200 * MS, NULL);
    sim_crash(s, slow);
    connect_only(s, 1u << leader | 1u << slow);
    for (unsigned i = 0; i < 3; i++) {
        sim_submit(s, leader);
    }
    sim_run(s, 20 * MS, NULL);
    s->duplicated = 1000; /* duplicates arrive up to 3 s later */
    sim_start(s, slow);
    sim_run(s, 200 * MS, NULL);
    s->duplicated = 0;
    connect_only(s, ~(1u << slow));
    sim_run(s, 3500 * MS, NULL);
    s->idle = false;
}

/* A follower receives a committed entry and an uncommitted membership change in the same message. The other nodes
 * continue without the change, so the follower has to roll it back. */
static void roll_back_change(struct sim *s) {
    unsigned leader = sim_leader(s), late = (leader + 1) % 5, other = (leader + 2) % 5;
    s->idle = true;
    sim_crash(s, late);
    sim_run(s, 1000 * MS, NULL);
    sim_submit(s, leader);
    sim_run(s, 50 * MS, NULL);
    connect_only(s, 1u << leader | 1u << late);
    sim_set_role(s, leader, other, KL__STANDBY);
    sim_start(s, late);
    sim_run(s, 300 * MS, NULL);
    s->nodes[leader].gone = true;
    sim_crash(s, leader);
    connect_only(s, ~(1u << late));
    s->idle = false;
    sim_run(s, 3000 * MS, NULL);
}

/* The only voter crashes and loses unsynced entries that a standby has already received. It then appends different
 * entries at the same indexes. */
static void lose_replicated_entries(struct sim *s) {
    sim_set_role(s, 0, 1, KL__STANDBY);
    sim_run(s, 500 * MS, NULL);
    s->idle = true;
    s->disk_us = 100 * MS;
    for (unsigned i = 0; i < 20; i++) {
        sim_submit(s, 0);
    }
    sim_run(s, 20 * MS, NULL);
    sim_crash(s, 0);
    sim_start(s, 0);
    s->disk_us = MS;
    s->idle = false;
    sim_run(s, 1000 * MS, NULL);
}

/* A standby is promoted to voter, and its vote is needed before it has received the promotion. */
static void need_new_voter(struct sim *s) {
    sim_set_role(s, 0, 1, KL__STANDBY);
    sim_run(s, 500 * MS, NULL);
    connect_only(s, 0);
    sim_set_role(s, 0, 1, KL__VOTER);
    sim_run(s, 50 * MS, NULL);
    sim_crash(s, 0);
    sim_start(s, 0);
}

/* A leader starts a leadership transfer and then stops receiving messages. Its successor is elected before the old
 * lease would have expired. */
static void transfer_then_isolate(struct sim *s) {
    unsigned leader = sim_leader(s);
    sim_transfer_leadership(s, leader);
    for (unsigned i = 0; i < s->n_nodes; i++) {
        s->cut[i][leader] = true;
    }
    sim_run(s, 600 * MS, NULL);
}

/* A leader sends heartbeats to a member from which it has not received anything yet. The member's response is delayed
 * until the same node has been reelected, by which time the member lacks entries. */
static void delayed_response(struct sim *s) {
    unsigned leader = sim_leader(s), mute = (leader + 1) % 3;
    for (unsigned i = 0; i < 3; i++) {
        s->cut[mute][i] = true;
    }
    sim_crash(s, leader);
    sim_start(s, leader);
    sim_run(s, 2500 * MS, NULL);
    s->instant_heartbeats = true;
    /* Duplicate messages only briefly. Duplicates arrive up to 3 s later, and each one counts as contact with its
     * sender. */
    s->duplicated = 1000;
    sim_run(s, 40 * MS, NULL);
    s->duplicated = 0;
    leader = sim_leader(s);
    connect_only(s, 1u << leader | 1u << mute);
    sim_crash(s, leader);
    sim_start(s, leader);
    sim_run(s, 1200 * MS, NULL);
    connect_only(s, 7);
    s->cut[leader][mute] = true;
    sim_run(s, 1500 * MS, NULL);
}

/* Makes `node` a voter through the same sequence of role changes as a real leader. If `old` is not 0, the node replaces
 * the member with that Raft ID. */
static void admit(struct sim *s, unsigned node, uint64_t old) {
    uint64_t id;
    enum kl__role role;
    for (unsigned i = 0; i < 20; i++) {
        unsigned leader = sim_leader(s);
        if (s->nodes[leader].core && kl__core_next_step(s->nodes[leader].core, SIM_FIRST_ID + node, old, &id, &role)) {
            sim_set_role(s, leader, (unsigned)(id - SIM_FIRST_ID), role);
        }
        sim_run(s, 100 * MS, NULL);
    }
}

static void fail_permanently(struct sim *s, unsigned node) {
    s->nodes[node].gone = true;
    sim_crash(s, node);
}

/* A new member replaces a dead one, after which the cluster must tolerate another failure. */
static void replace_dead(struct sim *s) {
    unsigned dead = sim_leader(s);
    s->max_voters = 3;
    fail_permanently(s, dead);
    sim_run(s, 2000 * MS, NULL);
    admit(s, 3, SIM_FIRST_ID + dead);
    fail_permanently(s, (dead + 1) % 3);
}

/* Two of three nodes fail with entries that the third lacks. Disaster recovery makes the third the only voter, two new
 * nodes join it, and then the two old nodes return. */
static void recover_alone(struct sim *s) {
    unsigned leader = sim_leader(s), left = (leader + 1) % 3;
    connect_only(s, 7 & ~(1u << left));
    sim_run(s, 200 * MS, NULL);
    sim_crash(s, leader);
    sim_crash(s, (leader + 2) % 3);
    connect_only(s, ~0u);
    sim_run(s, 200 * MS, NULL);
    sim_recover(s, left);
    s->nodes[3].incarnation = s->nodes[4].incarnation = 1;
    sim_run(s, 1000 * MS, NULL);
    admit(s, 3, 0);
    admit(s, 4, 0);
    sim_start(s, leader);
    sim_start(s, (leader + 2) % 3);
    sim_run(s, 3000 * MS, NULL);
}

/* The leader restarts with a store that precedes two membership changes. The second change is not committed, and its
 * quorum includes a member that needs a checkpoint. */
static void restart_before_changes(struct sim *s) {
    unsigned leader = sim_leader(s), lagging = (leader + 1) % 3, demoted = (leader + 2) % 3;
    sim_crash(s, lagging);
    sim_run(s, 2000 * MS, NULL);
    sim_compact(s, leader);
    sim_run(s, 2000 * MS, NULL);
    s->idle = true;
    sim_set_role(s, leader, 3, KL__STANDBY);
    sim_run(s, 50 * MS, NULL);
    sim_set_role(s, leader, demoted, KL__STANDBY);
    sim_run(s, 50 * MS, NULL);
    fail_permanently(s, demoted);
    sim_crash(s, leader);
    s->idle = false;
}

static void slow_down_all(struct sim *s) {
    for (unsigned i = 0; i < s->n_nodes; i++) {
        s->nodes[i].disk.slow_us = SIM_SLOWEST_SYNC_US;
    }
}

/* The leader fails while every sync takes four election timeouts. */
static void elect_on_slow_disks(struct sim *s) {
    slow_down_all(s);
    sim_run(s, 3000 * MS, NULL);
    fail_permanently(s, sim_leader(s));
    sim_run(s, 10000 * MS, NULL);
}

/* Entries follow each other so closely that the leader sends no heartbeats, and slow followers respond only after a
 * sync. The leader must keep its role. */
static void stream_to_slow_disks(struct sim *s) {
    unsigned leader = sim_leader(s);
    slow_down_all(s);
    for (unsigned i = 0; i < 100; i++) {
        sim_submit(s, leader);
        sim_run(s, 50 * MS, NULL);
        if (!kl__core_leader_term(s->nodes[leader].core)) {
            sim_report_violation(s, "resignation", "member %u has resigned although its followers are running", leader);
        }
    }
}

/* A leader with a slow disk is isolated. It still waits for its quorum while the others commit in the next term. */
static void isolate_slow_leader(struct sim *s) {
    unsigned leader = sim_leader(s);
    s->nodes[leader].disk.slow_us = SIM_SLOWEST_SYNC_US;
    sim_run(s, 1000 * MS, NULL);
    connect_only(s, ~(1u << leader));
    sim_run(s, 5000 * MS, NULL);
}

/* The target of a transfer cannot send its requests for votes. When it can again, a later leader holds a lease. */
static void resume_failed_transfer(struct sim *s) {
    unsigned leader = sim_leader(s), target = (leader + 1) % 3, other = (leader + 2) % 3;
    s->idle = true;
    sim_run(s, 300 * MS, NULL);
    kl__core_transfer_leadership(s->nodes[leader].core, sim_clock_ms(s, &s->nodes[leader]), SIM_FIRST_ID + target);
    connect_only(s, ~(1u << target));
    sim_run(s, 1000 * MS, NULL);
    kl__core_transfer_leadership(s->nodes[leader].core, sim_clock_ms(s, &s->nodes[leader]), SIM_FIRST_ID + other);
    sim_run(s, 2000 * MS, NULL);

    connect_only(s, ~(1u << other));
    for (unsigned i = 0; i < 50; i++) {
        sim_submit(s, target);
        sim_run(s, 10 * MS, NULL);
    }
    s->idle = false;
}

static const struct {
    const char *rule;
    unsigned founders, nodes;
    void (*play)(struct sim *s);
} cases[] = {
    {"core.uncommitted", 3, 3, flood_isolated_leader},
    {"core.vote_after_start", 3, 3, restart_during_lease},
    {"core.change_sent", 3, 3, demote_then_fail},
    {"core.change_own_term", 4, 5, overlapping_changes},
    {"core.new_term", 1, 2, lose_replicated_entries},
    {"core.standby_votes", 1, 2, need_new_voter},
    {"core.lease_hand_over", 3, 3, transfer_then_isolate},
    {"core.late_refusal", 5, 5, delayed_rejection},
    {"core.old_leader", 3, 3, delayed_response},
    {"core.members_apart", 5, 5, roll_back_change},
    {"core.four_voters", 3, 4, replace_dead},
    {"core.commit_members", 3, 4, restart_before_changes},
    {"core.held_votes", 3, 3, elect_on_slow_disks},
    {"core.candidate_waits", 3, 3, elect_on_slow_disks},
    {"core.leader_waits", 3, 3, stream_to_slow_disks},
    {"core.fixed_lease", 3, 3, isolate_slow_leader},
    {"core.prevote_again", 3, 3, resume_failed_transfer},
    {"sim.incarnation", 3, 5, recover_alone},
};

static unsigned count_failed_runs(size_t i) {
    unsigned faults = 0;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct sim s;
        sim_begin(&s, seed, cases[i].founders, cases[i].nodes);
        sim_run(&s, 2000 * MS, NULL);
        cases[i].play(&s);
        sim_heal(&s);
        sim_run(&s, 15000 * MS, sim_has_converged);
        faults += s.violation || !sim_has_converged(&s);
        sim_end(&s);
    }
    return faults;
}

int sim_run_cases(void) {
    int wrong = 0;
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        char spec[80];
        unsigned with = count_failed_runs(i);
        snprintf(spec, sizeof(spec), "%s:1+", cases[i].rule);
        kl_fault_set(spec);
        unsigned without = count_failed_runs(i);
        kl_fault_set(NULL);
        fprintf(stderr, "%s: %u of %d runs fail with the rule, %u without it\n", cases[i].rule, with, SEEDS, without);
        wrong |= with > 0 || without == 0;
    }
    return wrong;
}
