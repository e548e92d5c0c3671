/* In-memory log entries, and the encoding of membership entries. */
#include "raft/core.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

struct kl__entry *kl__entry_new(enum kl__entry_type type, struct kl_position at, struct kl_buf *bytes) {
    KL_ASSERT(!bytes->failed && !bytes->charge);
    struct kl__entry *e = kl_xmalloc(sizeof(*e));
    struct kl_slice view = kl_buf_view(bytes);
    *e = (struct kl__entry){{at, type == KL__ENTRY_COMMAND ? view : KL_SLICE_NONE}, type, view, 1};
    kl_buf_init(bytes, bytes->limit);
    return e;
}

static struct kl__entry *entry_of(struct kl_raft_entry *e) { return KL_CONTAINER_OF(e, struct kl__entry, shown); }

void kl_raft_entry_unref(struct kl_raft_entry *e) {
    if (e && atomic_fetch_sub(&entry_of(e)->refs, 1) == 1) {
        free((char *)entry_of(e)->bytes.ptr);
        free(entry_of(e));
    }
}

/* ---- membership entries; they use libraft's encoding, because libraft also parses them ---- */

#define MEMBERS_VERSION 1

void kl__members_encode(const struct kl__member *members, size_t n, struct kl_buf *out) {
    struct raft_configuration list;
    struct raft_buffer bytes;
    raft_configuration_init(&list);
    for (size_t i = 0; i < n; i++) {
        char name[24]; /* libraft requires a unique address for each member */
        snprintf(name, sizeof(name), "%" PRIu64, members[i].id);
        int role = RAFT_STANDBY;
        if (members[i].removed) {
            role = RAFT_SPARE;
        } else if (members[i].is_voter) {
            role = RAFT_VOTER;
        }
        KL_MUST(raft_configuration_add(&list, members[i].id, name, role) == 0);
    }
    KL_MUST(raft_configuration_encode(&list, &bytes) == 0);
    kl_buf_append(out, bytes.base, bytes.len);
    raft_free(bytes.base);
    raft_configuration_close(&list);
}

bool kl__members_decode(struct kl_slice bytes, struct kl__member ret[KL__MAX_MEMBERS], size_t *ret_n) {
    struct kl_reader r;
    kl_reader_init(&r, bytes);
    bool known = kl_read_u8(&r) == MEMBERS_VERSION;
    uint64_t n = kl_read_le64(&r);
    if (!known || n == 0 || n > KL__MAX_MEMBERS) {
        return false;
    }
    for (uint64_t i = 0; i < n; i++) {
        uint64_t id = kl_read_le64(&r);
        size_t left = (size_t)(r.end - r.ptr), name = strnlen(r.ptr, left);
        char expected[24];
        snprintf(expected, sizeof(expected), "%" PRIu64, id);
        if (r.failed || id == 0 || name == left || strcmp(r.ptr, expected) != 0) {
            return false;
        }
        kl_read_bytes(&r, name + 1);
        uint8_t role = kl_read_u8(&r);
        for (uint64_t k = 0; k < i; k++) {
            if (ret[k].id == id) {
                return false;
            }
        }
        if (r.failed || (role != RAFT_VOTER && role != RAFT_STANDBY && role != RAFT_SPARE)) {
            return false;
        }
        ret[i] = (struct kl__member){.id = id, .is_voter = role == RAFT_VOTER, .removed = role == RAFT_SPARE};
    }
    *ret_n = (size_t)n;
    return true;
}
