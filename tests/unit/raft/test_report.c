/* Tests the status that is derived from a cluster's state for operators: each node's lag and progress, and whether it
 * is safe to stop the node. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "raft/api.h"

#include <stdlib.h>

/* Returns the state of a healthy three-node cluster as node 1 sees it. Node 3 is the leader. */
static struct kl_raft_state healthy_cluster(void) {
    struct kl_raft_state s = {.leader = 3, .last_index = 50000, .commit_index = 50000, .n_members = 3};
    for (uint16_t i = 0; i < 3; i++) {
        s.members[i] = (struct kl_raft_member){.node = (uint16_t)(i + 1),
            .is_leader = i == 2,
            .is_voter = true,
            .reachable = true,
            .report = kl_raft_no_report};
        s.members[i].report.applied_index = 50000;
        s.members[i].report.lag_entries = 0;
        s.members[i].report.files_missing = 0;
    }
    return s;
}

static void assert_stop_risk(const struct kl_raft_state *s, size_t i, const char *expected) {
    struct kl_buf reason = {0};
    kl_raft_explain_stop_risk(s, &s->members[i], &reason);
    kl_buf_putc(&reason, '\0');
    assert_string_equal(reason.data, expected);
    kl_buf_deinit(&reason);
}

static void assert_status(const struct kl_raft_state *s, size_t i, const char *status, int64_t lag, int progress) {
    assert_string_equal(kl_raft_status(s, &s->members[i]), status);
    assert_int_equal(kl_raft_lag(s, &s->members[i]), lag);
    assert_int_equal(kl_raft_progress(s, &s->members[i]), progress);
}

static void one_of_three_may_be_stopped(void **state) {
    struct kl_raft_state s = healthy_cluster();
    for (size_t i = 0; i < 3; i++) {
        assert_status(&s, i, "active", 0, -1);
        assert_stop_risk(&s, i, "");
    }
    assert_int_equal(kl_raft_quorum_silence_ms(&s), 0);
}

static void with_one_node_offline_the_others_must_keep_running(void **state) {
    struct kl_raft_state s = healthy_cluster();
    s.members[1].silent_ms = 1500; /* the node is still connected but not responding, as if it were hung */
    s.members[1].report.applied_index = 20000;
    assert_status(&s, 1, "offline", 30000, 40);
    assert_stop_risk(&s, 0, "node 2 is not responding: stopping this node too would leave no quorum");
    assert_stop_risk(&s, 1, "");
    s.members[2].silent_ms = 700;
    assert_int_equal(kl_raft_quorum_silence_ms(&s), 700);
    s.leader = 0;
    assert_stop_risk(&s, 0, "the cluster has no leader: wait until one is elected");
}

/* Checks that a node that is catching up or is not yet a voter does not count toward the quorum. */
static void a_lagging_node_does_not_count_toward_the_quorum(void **state) {
    struct kl_raft_state s = healthy_cluster();
    /* heavy load can cause a lag of this many entries within one second, so the node still counts as active */
    s.members[1].report.lag_entries = 10000;
    assert_status(&s, 1, "active", 10000, -1);
    assert_stop_risk(&s, 2, "");
    s.members[1].report.lag_entries = 20000;
    assert_status(&s, 1, "catching_up", 20000, 60);
    assert_stop_risk(&s, 2, "node 2 is still catching up: stopping this node too would leave no quorum");
    s.members[1].report.lag_entries = 0;
    s.members[1].report.transfer_percent = 7;
    assert_status(&s, 1, "catching_up", 0, 7);
    s.members[1].report.transfer_percent = -1;
    s.members[1].is_voter = false;
    assert_status(&s, 1, "joining", 0, -1);
    assert_stop_risk(&s, 1, "");
    assert_stop_risk(
        &s, 0, "stopping this node would leave no quorum: a cluster needs three voters to tolerate the loss of one");
}

static void unreplicated_files_keep_a_node_running(void **state) {
    struct kl_raft_state s = healthy_cluster();
    s.members[0].report.files_missing = 12;
    assert_stop_risk(&s, 2, "node 1 is still missing 12 files that may exist only on this node");
    assert_stop_risk(&s, 0, "");
    s.members[0].report.files_missing = -1;
    assert_stop_risk(&s, 2, "node 1 has just started and has not yet checked for missing files");
}

static void a_node_that_never_responded_has_unknown_lag(void **state) {
    struct kl_raft_state s = healthy_cluster();
    s.members[1] = s.members[2] =
        (struct kl_raft_member){.node = 2, .is_voter = true, .silent_ms = -1, .report = kl_raft_no_report};
    assert_status(&s, 1, "offline", -1, -1);
    assert_int_equal(kl_raft_quorum_silence_ms(&s), -1);
    s.members[1].last_index = 49990; /* the leader knows the node's last log index even without a report */
    assert_status(&s, 1, "offline", 10, -1);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(one_of_three_may_be_stopped),
        cmocka_unit_test(with_one_node_offline_the_others_must_keep_running),
        cmocka_unit_test(a_lagging_node_does_not_count_toward_the_quorum),
        cmocka_unit_test(unreplicated_files_keep_a_node_running),
        cmocka_unit_test(a_node_that_never_responded_has_unknown_lag),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
