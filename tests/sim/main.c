/* Runs simulated clusters one after another, each with its own seed.
 *
 *     sim                  runs the regression seeds, then the seeds 1 to FIXED_RUNS
 *     sim --seconds N      runs for N seconds of CPU time, from a random seed or one that KL_IT_SEED determines
 *     sim --seed S         repeats the run with seed S
 *     sim --faults         disables each Raft rule in turn, and exits with 1 if that has no effect
 *
 * A run that violates an invariant prints its seed, and the exit status is 1. All modes except --seconds are
 * deterministic. */
#include "../unit/seed.h"
#include "sim.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#define SECOND_US INT64_C(1000000)
#define FIXED_RUNS 1500 /* about 10 seconds of CPU time in an optimized build */
#define RULE_RUNS 20000 /* maximum number of runs within which disabling a rule must cause a violation */

/* Seeds that exposed a bug in the past. Any change to the models changes the run that a seed produces, so each bug also
 * has a scenario in cases.c. */
static const uint64_t regression_seeds[] = {
    UINT64_C(8786540364579375088), /* exposed the bug that the fault point core.commit_members reintroduces */
};

/* Returns the CPU time used so far. Wall-clock time would be unreliable, because other tests may load the machine. */
static int64_t cpu_ms(void) { return (int64_t)clock() * 1000 / CLOCKS_PER_SEC; }

/* Prints the log positions, Raft state and member list of each node. */
static void show_members(const struct sim *s) {
    for (unsigned i = 0; i < s->n_nodes; i++) {
        const struct sim_node *n = &s->nodes[i];
        struct kl__core_state c = {0};
        struct kl__member members[KL__MAX_MEMBERS];
        printf("%u: applied %" PRIu64 ", log %" PRIu64 " to %" PRIu64, i, n->applied, n->disk.first, n->disk.last);
        if (n->core) {
            kl__core_state(n->core, &c);
            printf(", %s in term %" PRIu64 " after %" PRIu64 ", last %" PRIu64 ", stored %" PRIu64
                   ", committed %" PRIu64 ", members",
                raft_state_name(c.role), c.term, c.leader, c.last_index, c.stored_index, c.commit_index);
            for (size_t k = 0, m = kl__core_members(n->core, members); k < m; k++) {
                printf(" %" PRIu64 "%s", members[k].id - SIM_FIRST_ID, members[k].is_voter ? "" : "-");
            }
        }
        printf("%s\n", n->core ? "" : ", down");
    }
}

/* Runs one random cluster with failures, then heals it and checks that it converges. Returns the name of the violated
 * invariant, or NULL. */
static const char *run(uint64_t seed, struct sim *s, bool verbose) {
    sim_begin(s, seed, 0, 0);
    sim_run(s, (5 + (int64_t)sim_below(s, 60)) * SECOND_US, NULL);
    sim_heal(s);
    int limit_s = s->has_slow_disks ? 60 : 20;
    sim_run(s, limit_s * SECOND_US, sim_has_converged);
    if (!s->violation && !sim_has_converged(s)) {
        sim_report_violation(
            s, "progress", "%d s after all failures ended, members still differ or nothing is committed", limit_s);
    }
    if (verbose) {
        show_members(s);
    }
    sim_end(s);
    return s->violation;
}

static int show(const struct sim *s) {
    if (s->violation) {
        printf(
            "sim --seed %" PRIu64 ": %s after %.3f s: %s\n", s->seed, s->violation, (double)s->now_us / 1e6, s->text);
    }
    return s->violation != NULL;
}

struct totals {
    uint64_t runs, entries, reads;
    int64_t simulated_us;
};

/* Runs one cluster and adds it to the totals. If an invariant was violated, prints the violation and returns false. */
static bool run_and_count(uint64_t seed, struct totals *t) {
    struct sim s;
    run(seed, &s, false);
    t->runs++;
    t->entries += s.n_committed;
    t->reads += s.reads;
    t->simulated_us += s.now_us;
    return show(&s) == 0;
}

static void show_totals(const struct totals *t) {
    printf("%" PRIu64 " clusters ran for %.1f hours, committed %" PRIu64 " entries and answered %" PRIu64 " reads\n",
        t->runs, (double)t->simulated_us / 3.6e9, t->entries, t->reads);
}

/* Runs the regression seeds and the fixed seeds, which are the same on every machine. Returns the exit status. */
static int run_fixed(void) {
    struct totals t = {0};
    for (size_t i = 0; i < KL_LEN(regression_seeds); i++) {
        if (!run_and_count(regression_seeds[i], &t)) {
            return 1;
        }
    }
    for (uint64_t seed = 1; seed <= FIXED_RUNS; seed++) {
        if (!run_and_count(seed, &t)) {
            return 1;
        }
    }
    show_totals(&t);
    return 0;
}

static int run_for(int64_t seconds) {
    struct totals t = {0};
    uint64_t seed = getenv("KL_IT_SEED") != NULL ? (uint64_t)unit_seed() << 31 : kl_random_u64() >> 2;
    for (int64_t end_ms = cpu_ms() + seconds * 1000; cpu_ms() < end_ms; seed++) {
        if (!run_and_count(seed, &t)) {
            return 1;
        }
    }
    show_totals(&t);
    return 0;
}

/* Fault points that each disable a rule that is required for safety or progress. */
static const char *const rules[] = {"core.barrier", "core.members_committed", "core.old_entries", "core.prevote_term",
    "reads.later_question", "sim.cursor_from_log", "sim.version", "sim.vote_synced"};

static bool has_leader(struct sim *s) {
    bool leads = false;
    for (unsigned i = 0; i < s->n_nodes; i++) {
        leads |= s->nodes[i].core && kl__core_leader_term(s->nodes[i].core);
    }
    return leads;
}

/* Returns the average time from a leader's crash until another node is the leader, over a fixed set of 200 clusters. */
static int64_t failover_ms(void) {
    int64_t us = 0;
    unsigned clusters = 0;
    for (uint64_t seed = 1; clusters < 200; seed++) {
        struct sim s;
        sim_begin(&s, seed, 3, 3);
        sim_run(&s, 3 * SECOND_US, NULL);
        for (unsigned i = 0; i < s.n_nodes; i++) {
            if (kl__core_leader_term(s.nodes[i].core)) {
                int64_t before_us = s.now_us;
                sim_crash(&s, i);
                sim_run(&s, 20 * SECOND_US, has_leader);
                us += s.now_us - before_us;
                clusters++;
                break;
            }
        }
        sim_end(&s);
    }
    return us / clusters / 1000;
}

/* Fault points that each disable a rule that speeds up failover. */
static const char *const failover_rules[] = {"core.silent_leader", "core.redraw"};

static int check_failover_rules(void) {
    int missed = 0;
    int64_t usual_ms = failover_ms();
    fprintf(stderr, "a failover takes %" PRIi64 " ms\n", usual_ms);
    for (size_t i = 0; i < KL_LEN(failover_rules); i++) {
        char spec[80];
        snprintf(spec, sizeof(spec), "%s:1+", failover_rules[i]);
        kl_fault_set(spec);
        int64_t ms = failover_ms();
        fprintf(stderr, "without %s: %" PRIi64 " ms\n", failover_rules[i], ms);
        missed |= ms < usual_ms * 105 / 100;
    }
    kl_fault_set(NULL);
    return missed;
}

/* Disables each rule in turn and runs random clusters until one violates an invariant. Returns 1 if that never happens
 * for some rule. */
static int check_rules(void) {
    int missed = 0;
    for (size_t i = 0; i < KL_LEN(rules); i++) {
        struct sim s;
        char spec[80];
        uint64_t runs = 0;
        snprintf(spec, sizeof(spec), "%s:1+", rules[i]);
        kl_fault_set(spec);
        while (!run(runs + 1, &s, false) && runs < RULE_RUNS) {
            runs++;
        }
        fprintf(stderr, "without %s: %s after %" PRIu64 " runs\n", rules[i], s.violation ? s.violation : "no violation",
            runs);
        missed |= !s.violation;
    }
    kl_fault_set(NULL);
    return missed;
}

int main(int argc, char **argv) {
    struct sim s;
    uint64_t number = 0;
    if (argc == 1) {
        return run_fixed();
    }
    const char *option = argv[1];
    bool has_number = argc == 3 && kl_parse_u64(kl_slice_str(argv[2]), &number);
    if (has_number && strcmp(option, "--seconds") == 0) {
        return run_for((int64_t)number);
    }
    if (has_number && strcmp(option, "--seed") == 0) {
        run(number, &s, true);
        return show(&s);
    }
    if (argc == 2 && strcmp(option, "--faults") == 0) {
        return sim_run_cases() | check_failover_rules() | check_rules();
    }
    fprintf(stderr, "sim [--seconds N | --seed S | --faults]\n");
    return 2;
}
