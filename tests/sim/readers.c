/* Simulates read clients on every member, using the server's read barrier in reads.c. Each read must see every entry
 * that was acknowledged before it arrived, and the highest simulated _seq that it sees (its cursor) must be below that
 * of every later entry. */
#include "sim.h"

#include <inttypes.h>

#define READ_TIMEOUT_MS 5000

static void request_index(void *ctx, uint64_t leader, uint64_t ticket) {
    const struct sim_node_ctx *p = ctx;
    sim_send_event(p->sim, p->node, leader, (struct sim_event){.kind = SIM_READ_INDEX, .ticket = ticket});
}

static void send_index(void *ctx, uint64_t to, uint64_t ticket, uint64_t index) {
    const struct sim_node_ctx *p = ctx;
    sim_send_event(
        p->sim, p->node, to, (struct sim_event){.kind = SIM_READ_INDEX_RESULT, .ticket = ticket, .index = index});
}

static void send_heartbeats(void *ctx) {
    const struct sim_node_ctx *p = ctx;
    const struct sim_node *n = &p->sim->nodes[p->node];
    kl__core_send_heartbeats(n->core, sim_clock_ms(p->sim, n));
}

static void end_read(struct kl_loop *loop, struct kl_task *t) {
    struct sim_reader *r = KL_CONTAINER_OF(t, struct sim_reader, task);
    struct sim *s = r->at->sim;
    const struct sim_node *n = &s->nodes[r->at->node];
    if (r->ok && n->applied < r->must_see) {
        sim_report_violation(s, "read",
            "member %u served a read at index %" PRIu64 ", but %" PRIu64 " was acknowledged earlier", r->at->node,
            n->applied, r->must_see);
    } else if (r->ok) {
        s->cursor = KL_MAX(s->cursor, kl_fault("sim.cursor_from_log") ? sim_clock_ms(s, n) : sim_applied_seq(s, n));
        s->reads++;
    }
    r->at = NULL;
}

void sim_readers_start(struct sim_node_ctx *p) {
    static const struct kl__reads_ops ops = {request_index, send_index, send_heartbeats, end_read};
    kl__reads_init(&p->sim->nodes[p->node].reads, READ_TIMEOUT_MS, &ops, p);
}

void sim_read(struct sim_node_ctx *p) {
    struct sim_node *n = &p->sim->nodes[p->node];
    struct sim_reader *r = &n->readers[sim_below(p->sim, KL_LEN(n->readers))];
    if (!r->at) {
        *r = (struct sim_reader){.at = p, .must_see = p->sim->acknowledged};
        kl__reads_add(&n->reads, NULL, &r->task, false, &r->ok, sim_clock_ms(p->sim, n));
    }
}

void sim_readers_advance(struct sim *s, unsigned node) {
    struct sim_node *n = &s->nodes[node];
    struct kl__core_state state;
    kl__core_state(n->core, &state);
    kl__reads_advance(&n->reads, &(struct kl__reads_view){.now_ms = sim_clock_ms(s, n),
                                     .is_leader = kl__core_leader_term(n->core) != 0,
                                     .leader = state.leader == SIM_FIRST_ID + node ? 0 : state.leader,
                                     .lease_ms = node % 2 == 0 ? kl__core_lease_ms(n->core) : 0,
                                     .last_stamp = kl__core_last_stamp(n->core),
                                     .quorum_stamp = kl__core_quorum_stamp(n->core),
                                     .commit_index = state.commit_index,
                                     .applied = n->applied});
}
