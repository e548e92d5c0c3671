/* Membership changes and log compaction in the Raft core. */
#include "raft/core_internal.h"

#include <inttypes.h>
#include <stdlib.h>

#define PROMOTION_MAX_LAG 64 /* maximum number of entries that a member may lag and still be promoted to voter */

size_t kl__core_members(const struct kl__core *c, struct kl__member ret[KL__MAX_MEMBERS]) {
    size_t all = kl__members_of(&c->raft.configuration, ret), n = 0;
    for (size_t i = 0; i < all; i++) {
        ret[n] = ret[i];
        n += !ret[i].removed;
    }
    return n;
}

size_t kl__core_committed_members(const struct kl__core *c, struct kl__member ret[KL__MAX_MEMBERS]) {
    const struct raft *r = &c->raft;
    return kl__members_of(r->configuration_uncommitted_index ? &r->configuration_committed : &r->configuration, ret);
}

/* Rule: the membership may change only after the leader has committed an entry in its own term. Otherwise two leaders
 * could each change one member and end up with disjoint quorums. libraft appends such an entry only if there are
 * uncommitted entries, so this function submits a no-op (barrier) entry when needed. */
static enum kl_rc may_change(struct kl__core *c, int64_t now_ms, struct kl_err *err) {
    uint64_t commit = c->raft.commit_index;
    if (c->raft.configuration_uncommitted_index) {
        return kl_fail(err, KL_E_OVERLOADED, "another membership change is in progress");
    }
    if (kl__core_term_of(c, commit) == c->term || kl_fault("core.change_own_term")) {
        return KL_OK;
    }
    if (c->window.last == commit) {
        struct kl__entry *barrier = kl__entry_new(KL__ENTRY_BARRIER, (struct kl_position){0}, &(struct kl_buf){0});
        kl__core_submit(c, now_ms, barrier);
        kl__entry_unref(barrier);
    }
    return kl_fail(err, KL_E_OVERLOADED, "the leader has not yet committed an entry in its term");
}

/* Returns true if the member is close enough to the leader to become a voter. It must also have the latest membership
 * change, because a member that is absent from its own configuration does not vote. */
static bool has_caught_up(const struct kl__core *c, uint64_t member) {
    uint64_t match = kl__core_match(c, member);
    return match + PROMOTION_MAX_LAG >= c->window.last && match >= c->raft.configuration_committed_index;
}

static void remove_at(struct kl__member *members, size_t *n, size_t at) {
    memmove(members + at, members + at + 1, (--*n - at) * sizeof(*members));
}

static enum kl__role role_of(const struct kl__member *m) {
    if (m->removed) {
        return KL__REMOVED;
    }
    return m->is_voter ? KL__VOTER : KL__STANDBY;
}

/* Applies a role change to the member list. If the list overflows, evicts the oldest record of a removed member.
 * Returns false if the transition is not allowed. */
static bool change_list(struct kl__member *members, size_t *n, uint64_t id, enum kl__role role) {
    size_t at = 0;
    while (at < *n && members[at].id != id) {
        at++;
    }
    enum kl__role has = at == *n ? KL__OUT : role_of(&members[at]);
    if (has == KL__REMOVED ? role != KL__OUT : role != KL__REMOVED && abs((int)has - (int)role) != 1) {
        return false;
    }
    if (role == KL__OUT) {
        remove_at(members, n, at);
    } else {
        members[at] = (struct kl__member){.id = id, .is_voter = role == KL__VOTER, .removed = role == KL__REMOVED};
        *n = KL_MAX(*n, at + 1);
    }
    for (size_t i = 0; *n > KL__MAX_MEMBERS && i < at; i++) {
        if (members[i].removed) {
            remove_at(members, n, i);
        }
    }
    return true;
}

enum kl_rc kl__core_set_role(
    struct kl__core *c, int64_t now_ms, uint64_t member, enum kl__role role, struct kl_err *err) {
    struct kl__member members[KL__MAX_MEMBERS + 1];
    size_t n = kl__members_of(&c->raft.configuration, members);
    struct kl_buf bytes = {0};
    kl__core_tick(c, now_ms);
    if (!kl__core_leader_term(c)) {
        return kl_fail(err, KL_E_NOT_LEADER, "this node is not the leader");
    }
    if (member == c->raft.id) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the leader must transfer leadership before it can be removed");
    }
    if (!change_list(members, &n, member, role) || n > KL__MAX_MEMBERS) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "invalid membership change: a member must join and leave as a non-voter, and the limit is %d members",
            KL__MAX_MEMBERS);
    }
    KL_TRY(may_change(c, now_ms, err));
    if (role == KL__VOTER && !has_caught_up(c, member)) {
        return kl_fail(err, KL_E_OVERLOADED, "member %" PRIu64 " has not caught up yet", member);
    }
    kl__members_encode(members, n, &bytes);
    struct kl__entry *e = kl__entry_new(KL__ENTRY_MEMBERS, (struct kl_position){0}, &bytes);
    bool ok = kl__core_submit(c, now_ms, e);
    kl__entry_unref(e);
    return ok ? KL_OK
              : kl_fail(
                    err, KL_E_OVERLOADED, "the leader has too many uncommitted entries or is transferring leadership");
}

static enum kl__role find_role(const struct kl__core *c, uint64_t id) {
    struct kl__member members[KL__MAX_MEMBERS];
    for (size_t i = kl__core_members(c, members); i-- > 0;) {
        if (members[i].id == id) {
            return role_of(&members[i]);
        }
    }
    return KL__OUT;
}

/* Rule: a replaced member is removed before its replacement is added. With four voters of which one is dead, the
 * cluster could not tolerate another failure. */
bool kl__core_next_step(
    const struct kl__core *c, uint64_t member, uint64_t old, uint64_t *ret_member, enum kl__role *ret_role) {
    enum kl__role has = find_role(c, member), old_has = find_role(c, old);
    bool remove_old = old_has != KL__OUT && (has == KL__VOTER || !kl_fault("core.four_voters"));
    *ret_member = remove_old ? old : member;
    *ret_role = remove_old ? old_has - 1 : has + 1;
    return remove_old || has != KL__VOTER;
}

bool kl__core_has(const struct kl__core *c, struct kl_position at) {
    return at.index <= c->raft.commit_index || kl__core_term_of(c, at.index) == at.term;
}

struct kl_position kl__core_last(const struct kl__core *c) {
    return (struct kl_position){c->window.last, kl__core_term_of(c, c->window.last)};
}

bool kl__core_base(const struct kl__core *c, uint64_t index, struct kl__raft_log_base *ret) {
    const struct raft *r = &c->raft;
    struct kl__member members[KL__MAX_MEMBERS];
    uint64_t term = kl__core_term_of(c, index);
    /* libraft assumes that a log whose snapshot index is 1 still contains entry 1, so that index must be at least 2. */
    if (index < 2 || term == 0 || index > c->delivered || index < r->configuration_committed_index) {
        return false;
    }
    *ret = (struct kl__raft_log_base){{index, term}, r->configuration_committed_index, {0}};
    size_t n = kl__members_of(&r->configuration_committed, members);
    kl__members_encode(members, n, &ret->members);
    return true;
}

bool kl__core_compact(struct kl__core *c, int64_t now_ms, const struct kl__raft_log_base *base, uint64_t first) {
    struct raft_event event = {.type = RAFT_SNAPSHOT,
        .snapshot = {{.index = base->at.index, .term = base->at.term, .configuration_index = base->members_index},
            (unsigned)(base->at.index + 1 - first)}};
    kl__core_tick(c, now_ms);
    if (base->at.index <= c->raft.trail.snapshot.index) {
        return false;
    }
    KL_ASSERT(first <= base->at.index + 1 && base->at.term == kl__core_term_of(c, base->at.index));
    struct raft_buffer bytes = {base->members.data, base->members.len};
    KL_MUST(raft_configuration_decode(&bytes, &event.snapshot.metadata.configuration) == 0);
    return kl__core_process_event(c, &event, NULL, 0, NULL) == KL_OK;
}
