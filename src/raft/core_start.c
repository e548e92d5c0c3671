/* Creates a Raft core, restores it from persistent state, and frees it. */
#include "raft/core_internal.h"

#include <inttypes.h>
#include <limits.h>
#include <stdlib.h>

struct kl__core *kl__core_new(const struct kl__core_options *o) {
    struct kl__core *c = kl_xcalloc(1, sizeof(*c));
    struct kl__member members[KL__MAX_MEMBERS];
    size_t n;
    KL_ASSERT(o->id != 0 && o->heartbeat_ms > 0 && o->election_ms > o->heartbeat_ms && o->election_ms <= INT_MAX / 2);
    KL_MUST(raft_init(&c->raft, NULL, NULL, o->id, "") == 0);
    /* the default tracer formats messages into static memory that all cores in a process share */
    c->raft.tracer = NULL;
    raft_seed(&c->raft, o->seed);
    raft_set_pre_vote(&c->raft, true);
    raft_set_heartbeat_timeout(&c->raft, (unsigned)o->heartbeat_ms);
    raft_set_election_timeout(&c->raft, (unsigned)o->election_ms);
    /* after sending InstallSnapshot, the leader waits this long before it probes the follower's log again */
    raft_set_install_snapshot_timeout(&c->raft, (unsigned)o->election_ms);
    raft_set_max_inflight_entries(&c->raft, KL__MESSAGE_ENTRIES);
    c->ops = o->ops;
    c->ctx = o->ctx;
    c->election_ms = o->election_ms;
    c->term = o->term;
    c->vote = o->vote;
    /* A new or founding member may vote immediately, because it cannot have acknowledged a leader yet. */
    c->may_vote = o->term <= 1;
    c->delivered = o->applied;
    kl__window_init(&c->window, 1);
    c->base = (struct raft_snapshot_metadata){o->base.index, o->base.term, {0}, o->members_index};
    if (o->base.index && kl__members_decode(o->members, members, &n)) {
        KL_MUST(raft_configuration_decode(
                    &(struct raft_buffer){(void *)o->members.ptr, o->members.len}, &c->base.configuration) == 0);
    }
    return c;
}

void kl__core_recovered_truncate(struct kl__core *c, uint64_t index) {
    while (c->n_recovered && c->recovered_first + c->n_recovered > index) {
        free(c->raft_entries[--c->n_recovered].buf.base);
    }
}

void kl__core_recovered(struct kl__core *c, enum kl__entry_type type, struct kl_position at, struct kl_slice bytes) {
    struct raft_entry e = {.term = at.term, .type = (enum raft_entry_type)type};
    kl__core_recovered_truncate(c, at.index);
    if (c->n_recovered == 0 || at.index != c->recovered_first + c->n_recovered) {
        kl__core_recovered_truncate(c, 0);
        c->recovered_first = at.index;
    }
    if (type == KL__ENTRY_MEMBERS) {
        e.buf = (struct raft_buffer){kl_xmalloc(bytes.len + 1), bytes.len};
        memcpy(e.buf.base, bytes.ptr, bytes.len);
    }
    KL_GROW(c->raft_entries, c->raft_entries_cap, c->n_recovered + 1);
    c->raft_entries[c->n_recovered++] = e;
}

void kl__core_recovered_commit(struct kl__core *c, uint64_t index) { c->recovered_commit = index; }

/* Validates the recovered entries, because libraft does not check its input. Returns KL_E_CORRUPT if they are
 * inconsistent. */
static enum kl_rc check_recovered(struct kl__core *c, struct kl_err *err) {
    uint64_t term = 0, first = c->recovered_first, base = c->base.index, last = first + c->n_recovered - 1;
    struct kl__member members[KL__MAX_MEMBERS];
    size_t n;
    if (base && c->base.configuration.n == 0) {
        return kl_fail(err, KL_E_CORRUPT, "the cluster membership is missing at log entry %" PRIu64, base);
    }
    if (first > KL_MIN(base, c->delivered) + 1 || last < KL_MAX(base, c->delivered)) {
        return kl_fail(err, KL_E_CORRUPT,
            "log entries are missing: the log has %" PRIu64 " to %" PRIu64 ", and the store is at entry %" PRIu64,
            first, last, c->delivered);
    }
    for (uint64_t i = 0; i < c->n_recovered; i++) {
        const struct raft_entry *e = &c->raft_entries[i];
        bool is_members = e->type == RAFT_CHANGE;
        if (e->term < KL_MAX(term, 1) || e->term > c->term || (first + i == base && e->term != c->base.term) ||
            (first + i == 1 && !is_members) ||
            (is_members && !kl__members_decode(kl_slice(e->buf.base, e->buf.len), members, &n))) {
            return kl_fail(
                err, KL_E_CORRUPT, "log entry %" PRIu64 " is inconsistent with the preceding entry", first + i);
        }
        term = e->term;
    }
    return KL_OK;
}

/* Advances the snapshot metadata that libraft starts from (the base) to the last applied entry, so that libraft knows
 * that everything in the store is committed. The log may still contain the same entries. */
static void raise_base(struct kl__core *c) {
    for (uint64_t i = 0; i < c->n_recovered && c->recovered_first + i <= c->delivered; i++) {
        const struct raft_entry *e = &c->raft_entries[i];
        uint64_t index = c->recovered_first + i;
        if (e->type == RAFT_CHANGE && index > c->base.configuration_index) {
            raft_configuration_close(&c->base.configuration);
            KL_MUST(raft_configuration_decode(&e->buf, &c->base.configuration) == 0);
            c->base.configuration_index = index;
        }
        if (index > c->base.index) {
            c->base.index = index;
            c->base.term = e->term;
        }
    }
}

/* Rule: a sole voter starts a new term at each startup. libraft would let it remain leader in the old term, although
 * other members may have received entries of that term that it has lost. */
static void begin_term(struct kl__core *c) {
    struct kl__member members[KL__MAX_MEMBERS];
    size_t n = kl__members_of(&c->base.configuration, members), voters = 0;
    bool is_voter = false;
    for (uint64_t i = c->n_recovered; i-- > 0;) {
        const struct raft_buffer *change = &c->raft_entries[i].buf;
        if (change->base && c->recovered_first + i > c->base.configuration_index) {
            KL_MUST(kl__members_decode(kl_slice(change->base, change->len), members, &n));
            break;
        }
    }
    for (size_t i = 0; i < n; i++) {
        voters += members[i].is_voter;
        is_voter |= members[i].is_voter && members[i].id == c->raft.id;
    }
    if (is_voter && voters == 1 && !kl_fault("core.new_term")) {
        c->vote_waits = !c->ops->vote(c->ctx, ++c->term, c->vote = c->raft.id);
    }
}

enum kl_rc kl__core_start(struct kl__core *c, int64_t now_ms, struct kl_err *err) {
    kl__core_tick(c, now_ms);
    c->started_ms = c->now_ms;
    if (c->n_recovered == 0) {
        c->recovered_first = c->base.index + 1;
    }
    KL_TRY(check_recovered(c, err));
    raise_base(c);
    begin_term(c);
    kl__window_init(&c->window, c->recovered_first + c->n_recovered);
    struct raft_event event = {.type = RAFT_START,
        .start = {.term = c->term,
            .voted_for = c->vote,
            .metadata = c->base.index ? &c->base : NULL,
            .start_index = c->recovered_first,
            .entries = c->raft_entries,
            .n_entries = (unsigned)c->n_recovered}};
    enum kl_rc rc = kl__core_process_event(c, &event, NULL, 0, err);
    c->base.configuration = (struct raft_configuration){0}; /* libraft now owns the configuration */
    kl__core_recovered_truncate(c, 0);
    free(c->raft_entries);
    c->raft_entries = NULL;
    c->raft_entries_cap = 0;
    return rc;
}

void kl__core_free(struct kl__core *c) {
    if (!c) {
        return;
    }
    kl__window_deinit(&c->window);
    while (c->read_next < c->read_end) {
        kl__entry_unref(c->read[c->read_next++]);
    }
    kl__core_recovered_truncate(c, 0);
    raft_configuration_close(&c->base.configuration);
    raft_close(&c->raft, NULL);
    free(c->raft_entries);
    free(c->unsynced);
    free(c);
}
