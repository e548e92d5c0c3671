/* The wire format between nodes, inside TLS. Integers are little-endian, and fields are not padded.
 *
 *     frame                  body length u32 | type u8 | flags u8, 0 | group u16, 0 | body
 *     ping                   sender's monotonic clock in microseconds, i64
 *     pong                   the value from the ping | wall-clock time in microseconds, i64
 *     part                   leader's stamp i64 | bytes
 *
 *     AppendEntries          stamp i64 | version u8 | term u64 | previous index u64 | previous term u64 |
 *                            commit index u64 | n u16 | n times: kind u8, term u64, length u32 |
 *                            entry payloads, at most 256 KB
 *     AppendEntries result   stamp i64 | version u8 | term u64 | rejected u64 | last index u64 | features u16 |
 *                            capacity u16
 *     RequestVote            version u8 | term u64 | candidate u64 | last index u64 | last term u64 | disrupt u8 |
 *                            pre-vote u8
 *     RequestVote result     version u8 | term u64 | granted u8 | pre-vote u8 | features u16 | capacity u16
 *     InstallSnapshot        version u8 | term u64 | last index u64 | last term u64 | configuration index u64
 *     TimeoutNow             version u8 | term u64 | last index u64 | last term u64
 *
 * Later versions may append fields to any Raft message except AppendEntries, which ends with the payloads. Receivers
 * ignore trailing bytes.
 *
 * Payload bytes that do not fit into the AppendEntries frame follow in part frames. Other frames may be interleaved
 * with the parts, but not another AppendEntries message, which would be rejected if it overtook its predecessor. */
#include "raft/link.h"

#include <stdlib.h>

#define ENTRY_MAX (1u << 30)

/* ---- frames ---- */

void kl__frame_head(struct kl_buf *b, uint8_t type, size_t body_bytes) {
    KL_ASSERT(body_bytes <= KL__FRAME_MAX);
    kl_buf_le32(b, (uint32_t)body_bytes);
    kl_buf_u8(b, type);
    kl_buf_u8(b, 0);
    kl_buf_le16(b, 0);
}

enum kl_rc kl__frame_next(struct kl_slice *in, struct kl__frame *ret, struct kl_err *err) {
    struct kl_reader r;
    if (in->len < KL__FRAME_HEAD) {
        return KL_E_END;
    }
    kl_reader_init(&r, *in);
    uint32_t len = kl_read_le32(&r);
    uint8_t type = kl_read_u8(&r), flags = kl_read_u8(&r);
    uint16_t group = kl_read_le16(&r);
    if (len > KL__FRAME_MAX || flags != 0 || group != 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the peer sent a malformed frame (type %u, %u bytes)", type, len);
    }
    if (in->len - KL__FRAME_HEAD < len) {
        return KL_E_END;
    }
    *ret = (struct kl__frame){.type = type, .body = kl_read_bytes(&r, len)};
    *in = kl_slice_from(*in, KL__FRAME_HEAD + len);
    return KL_OK;
}

/* ---- encoding messages ---- */

/* Encodes an AppendEntries message and the headers of its entries, without their payloads. */
static void put_append(struct kl_buf *b, const struct kl__message *m) {
    const struct raft_append_entries *a = &m->raft.append_entries;
    KL_ASSERT(a->n_entries <= KL__MESSAGE_ENTRIES);
    kl_buf_le64(b, (uint64_t)m->stamp);
    kl_buf_u8(b, a->version);
    kl_buf_le64(b, a->term);
    kl_buf_le64(b, a->prev_log_index);
    kl_buf_le64(b, a->prev_log_term);
    kl_buf_le64(b, a->leader_commit);
    kl_buf_le16(b, (uint16_t)a->n_entries);
    for (unsigned i = 0; i < a->n_entries; i++) {
        const struct kl__entry *e = m->entries[i];
        KL_ASSERT(e->bytes.len <= ENTRY_MAX);
        kl_buf_u8(b, (uint8_t)e->type);
        kl_buf_le64(b, e->shown.at.term);
        kl_buf_le32(b, (uint32_t)e->bytes.len);
    }
}

static void put_append_result(struct kl_buf *b, const struct kl__message *m) {
    const struct raft_append_entries_result *a = &m->raft.append_entries_result;
    kl_buf_le64(b, (uint64_t)m->stamp);
    kl_buf_u8(b, a->version);
    kl_buf_le64(b, a->term);
    kl_buf_le64(b, a->rejected);
    kl_buf_le64(b, a->last_log_index);
    kl_buf_le16(b, a->features);
    kl_buf_le16(b, a->capacity);
}

static void put_vote(struct kl_buf *b, const struct raft_request_vote *v) {
    kl_buf_u8(b, v->version);
    kl_buf_le64(b, v->term);
    kl_buf_le64(b, v->candidate_id);
    kl_buf_le64(b, v->last_log_index);
    kl_buf_le64(b, v->last_log_term);
    kl_buf_u8(b, v->disrupt_leader);
    kl_buf_u8(b, v->pre_vote);
}

static void put_vote_result(struct kl_buf *b, const struct raft_request_vote_result *v) {
    kl_buf_u8(b, v->version);
    kl_buf_le64(b, v->term);
    kl_buf_u8(b, v->vote_granted);
    kl_buf_u8(b, v->pre_vote);
    kl_buf_le16(b, v->features);
    kl_buf_le16(b, v->capacity);
}

void kl__message_encode(struct kl_buf *b, const struct kl__message *m) {
    switch (m->raft.type) {
    case RAFT_APPEND_ENTRIES:
        put_append(b, m);
        return;
    case RAFT_APPEND_ENTRIES_RESULT:
        put_append_result(b, m);
        return;
    case RAFT_REQUEST_VOTE:
        put_vote(b, &m->raft.request_vote);
        return;
    case RAFT_REQUEST_VOTE_RESULT:
        put_vote_result(b, &m->raft.request_vote_result);
        return;
    case RAFT_INSTALL_SNAPSHOT:
        kl_buf_u8(b, m->raft.install_snapshot.version);
        kl_buf_le64(b, m->raft.install_snapshot.term);
        kl_buf_le64(b, m->raft.install_snapshot.last_index);
        kl_buf_le64(b, m->raft.install_snapshot.last_term);
        kl_buf_le64(b, m->raft.install_snapshot.conf_index);
        return;
    case RAFT_TIMEOUT_NOW:
        kl_buf_u8(b, m->raft.timeout_now.version);
        kl_buf_le64(b, m->raft.timeout_now.term);
        kl_buf_le64(b, m->raft.timeout_now.last_log_index);
        kl_buf_le64(b, m->raft.timeout_now.last_log_term);
        return;
    }
    KL_UNREACHABLE();
}

/* ---- decoding messages ---- */

static bool read_flag(struct kl_reader *r) {
    uint8_t v = kl_read_u8(r);
    r->failed = r->failed || v > 1;
    return v == 1;
}

/* Reads the entry headers of an AppendEntries message and sums their lengths in a->wanted. Sets r->failed if they are
 * invalid. */
static void read_heads(struct kl__arrival *a, struct kl_reader *r) {
    struct raft_append_entries *m = &a->message.raft.append_entries;
    unsigned n = kl_read_le16(r);
    if (r->failed || n > KL__MESSAGE_ENTRIES || m->prev_log_index > UINT64_MAX / 2) {
        r->failed = true;
        return;
    }
    a->entries = kl_xcalloc(n + 1, sizeof *a->entries);
    a->heads = kl_xcalloc(n + 1, sizeof *a->heads);
    a->message.entries = a->entries;
    for (unsigned i = 0; i < n && !r->failed; i++) {
        struct kl__entry_head *h = &a->heads[i];
        h->type = kl_read_u8(r);
        h->at = (struct kl_position){.index = m->prev_log_index + 1 + i, .term = kl_read_le64(r)};
        h->len = kl_read_le32(r);
        a->wanted += h->len;
        r->failed = r->failed || h->type < KL__ENTRY_COMMAND || h->type > KL__ENTRY_MEMBERS || h->len > ENTRY_MAX;
    }
    m->n_entries = n;
}

static void read_append(struct kl__arrival *a, struct kl_reader *r) {
    struct raft_append_entries *m = &a->message.raft.append_entries;
    a->message.stamp = (int64_t)kl_read_le64(r);
    m->version = kl_read_u8(r);
    m->term = kl_read_le64(r);
    m->prev_log_index = kl_read_le64(r);
    m->prev_log_term = kl_read_le64(r);
    m->leader_commit = kl_read_le64(r);
    read_heads(a, r);
}

static void read_append_result(struct kl__message *m, struct kl_reader *r) {
    struct raft_append_entries_result *a = &m->raft.append_entries_result;
    m->stamp = (int64_t)kl_read_le64(r);
    a->version = kl_read_u8(r);
    a->term = kl_read_le64(r);
    a->rejected = kl_read_le64(r);
    a->last_log_index = kl_read_le64(r);
    a->features = kl_read_le16(r);
    a->capacity = kl_read_le16(r);
}

static void read_vote(struct raft_request_vote *v, struct kl_reader *r) {
    v->version = kl_read_u8(r);
    v->term = kl_read_le64(r);
    v->candidate_id = kl_read_le64(r);
    v->last_log_index = kl_read_le64(r);
    v->last_log_term = kl_read_le64(r);
    v->disrupt_leader = read_flag(r);
    v->pre_vote = read_flag(r);
}

static void read_vote_result(struct raft_request_vote_result *v, struct kl_reader *r) {
    v->version = kl_read_u8(r);
    v->term = kl_read_le64(r);
    v->vote_granted = read_flag(r);
    v->pre_vote = read_flag(r);
    v->features = kl_read_le16(r);
    v->capacity = kl_read_le16(r);
}

/* Decodes a Raft message of the given type into a->message. Sets r->failed if the type is unknown or the message is
 * malformed. */
static void read_message(struct kl__arrival *a, unsigned type, struct kl_reader *r) {
    struct raft_message *m = &a->message.raft;
    m->type = (enum raft_message_type)type;
    switch (type) {
    case RAFT_APPEND_ENTRIES:
        read_append(a, r);
        return;
    case RAFT_APPEND_ENTRIES_RESULT:
        read_append_result(&a->message, r);
        return;
    case RAFT_REQUEST_VOTE:
        read_vote(&m->request_vote, r);
        return;
    case RAFT_REQUEST_VOTE_RESULT:
        read_vote_result(&m->request_vote_result, r);
        return;
    case RAFT_INSTALL_SNAPSHOT:
        m->install_snapshot.version = kl_read_u8(r);
        m->install_snapshot.term = kl_read_le64(r);
        m->install_snapshot.last_index = kl_read_le64(r);
        m->install_snapshot.last_term = kl_read_le64(r);
        m->install_snapshot.conf_index = kl_read_le64(r);
        return;
    case RAFT_TIMEOUT_NOW:
        m->timeout_now.version = kl_read_u8(r);
        m->timeout_now.term = kl_read_le64(r);
        m->timeout_now.last_log_index = kl_read_le64(r);
        m->timeout_now.last_log_term = kl_read_le64(r);
        return;
    default:
        r->failed = true;
    }
}

/* Creates the entries whose payloads are complete, and reserves space for the next one. Returns false if memory is
 * exhausted. */
static bool complete_entries(struct kl__arrival *a) {
    unsigned n = a->message.raft.type == RAFT_APPEND_ENTRIES ? a->message.raft.append_entries.n_entries : 0;
    while (a->done < n) {
        const struct kl__entry_head *h = &a->heads[a->done];
        if (a->bytes.len < h->len) {
            a->bytes.limit = h->len;
            return kl_buf_reserve(&a->bytes, h->len - a->bytes.len);
        }
        a->entries[a->done++] = kl__entry_new((enum kl__entry_type)h->type, h->at, &a->bytes);
    }
    return true;
}

static enum kl_rc add_bytes(struct kl__arrival *a, struct kl_slice bytes, struct kl_err *err) {
    if (bytes.len > a->wanted) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the peer sent more bytes than its message declared");
    }
    while (complete_entries(a) && bytes.len > 0) {
        size_t n = KL_MIN(bytes.len, a->heads[a->done].len - a->bytes.len);
        kl_buf_append(&a->bytes, bytes.ptr, n);
        bytes = kl_slice_from(bytes, n);
        a->wanted -= n;
    }
    return a->bytes.failed ? kl_fail(err, KL_E_NOMEM, "out of memory for a log entry from the peer") : KL_OK;
}

enum kl_rc kl__arrival_begin(struct kl__arrival *a, const struct kl__frame *f, struct kl_err *err) {
    struct kl_reader r;
    kl__arrival_end(a);
    kl_reader_init(&r, f->body);
    read_message(a, f->type - (unsigned)KL__FRAME_RAFT, &r);
    if (r.failed) {
        kl__arrival_end(a);
        return kl_fail(err, KL_E_INVALID_INPUT, "the peer sent a malformed message (type %u)", f->type);
    }
    return a->message.raft.type == RAFT_APPEND_ENTRIES ? add_bytes(a, kl_slice(r.ptr, (size_t)(r.end - r.ptr)), err)
                                                       : KL_OK;
}

enum kl_rc kl__arrival_part(struct kl__arrival *a, struct kl_slice body, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, body);
    a->message.stamp = (int64_t)kl_read_le64(&r);
    if (r.failed || a->wanted == 0) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "the peer sent a continuation frame that is malformed or belongs to no message");
    }
    return add_bytes(a, kl_slice(r.ptr, (size_t)(r.end - r.ptr)), err);
}

struct kl__message kl__arrival_heartbeat(const struct kl__arrival *a) {
    struct kl__message m = a->message;
    struct raft_append_entries *h = &m.raft.append_entries;
    m.commit_index = h->leader_commit;
    h->n_entries = 0;
    /* cap the commit index: local entries after prev_log_index may be from another leader, and must not be committed */
    h->leader_commit = KL_MIN(h->leader_commit, h->prev_log_index);
    m.entries = NULL;
    return m;
}

void kl__arrival_end(struct kl__arrival *a) {
    for (unsigned i = 0; i < a->done; i++) {
        kl__entry_unref(a->entries[i]);
    }
    kl_buf_deinit(&a->bytes);
    free(a->entries);
    free(a->heads);
    *a = (struct kl__arrival){0};
}
