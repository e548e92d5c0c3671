/* Implements progress.h. The slots from floor to next form a ring buffer, so an in-order acknowledgment takes constant
 * time. */
#include "topic/progress.h"

#include <stdlib.h>

struct kl_progress_slot {
    int64_t due; /* time from which the message may be delivered or redelivered */
    uint64_t consumer;
    char *reason; /* reason for the last nack, or NULL */
    uint32_t deliveries;
    bool acked, claimed;
};

static size_t window(const struct kl_progress *p) { return p->next - p->floor; }

static struct kl_progress_slot *slot_at(const struct kl_progress *p, uint64_t offset) {
    KL_ASSERT(offset >= p->floor && offset < p->next);
    return &p->slots[(p->head + (offset - p->floor)) & (p->cap - 1)];
}

void kl_progress_init(struct kl_progress *p, uint64_t floor) {
    *p = (struct kl_progress){.floor = floor, .next = floor, .first_due = INT64_MAX};
}

static void set_reason(struct kl_progress *p, struct kl_progress_slot *s, char *reason) {
    p->reasons += (uint32_t)(reason != NULL) - (uint32_t)(s->reason != NULL);
    free(s->reason);
    s->reason = reason;
}

void kl_progress_deinit(struct kl_progress *p) {
    for (uint64_t o = p->floor; p->reasons > 0 && o < p->next; o++) {
        set_reason(p, slot_at(p, o), NULL);
    }
    free(p->slots);
    kl_progress_init(p, p->floor);
}

static void grow_ring(struct kl_progress *p) {
    size_t cap = p->cap ? p->cap * 2 : 64, n = window(p);
    struct kl_progress_slot *slots = kl_xmalloc(cap * sizeof(*slots));
    for (size_t i = 0; i < n; i++) {
        slots[i] = p->slots[(p->head + i) & (p->cap - 1)];
    }
    free(p->slots);
    p->slots = slots;
    p->cap = cap;
    p->head = 0;
}

/* Appends a slot for the offset `next`, growing the ring if needed. */
static void push_slot(struct kl_progress *p, struct kl_progress_slot slot) {
    if (window(p) == p->cap) {
        grow_ring(p);
    }
    p->next++;
    *slot_at(p, p->next - 1) = slot;
}

/* Removes the first slot of the ring (offset `floor`). If it was the last of an acknowledged range, decrements the
 * range count. */
static void pop_slot(struct kl_progress *p) {
    bool acked = slot_at(p, p->floor)->acked;
    set_reason(p, slot_at(p, p->floor), NULL);
    p->head = (p->head + 1) & (p->cap - 1);
    p->floor++;
    if (acked && (p->floor == p->next || !slot_at(p, p->floor)->acked)) {
        p->runs--;
    }
}

static void pop_acked(struct kl_progress *p) {
    while (p->floor < p->next && slot_at(p, p->floor)->acked) {
        pop_slot(p);
    }
}

/* ---- delivery ---- */

static void lease_again(struct kl_progress_slot *s, uint64_t consumer, int64_t until) {
    s->due = until;
    s->consumer = consumer;
    s->deliveries++;
}

/* Leases up to `max` messages that are due for redelivery, in ascending order, and recomputes first_due. Returns the
 * count. */
static size_t take_due(struct kl_progress *p, uint64_t consumer, uint64_t end, int64_t now, int64_t until,
    struct kl_lease *ret, size_t max) {
    size_t n = 0;
    int64_t first = INT64_MAX;
    for (uint64_t o = p->floor; o < p->next && o < end; o++) {
        struct kl_progress_slot *s = slot_at(p, o);
        if (s->acked || s->claimed) {
            continue;
        }
        if (s->due <= now && n < max) {
            lease_again(s, consumer, until);
            ret[n++] = (struct kl_lease){.offset = o, .deliveries = s->deliveries};
        }
        first = KL_MIN(first, s->due);
    }
    p->first_due = first;
    return n;
}

size_t kl_progress_take(struct kl_progress *p, uint64_t consumer, uint64_t end, int64_t now, int64_t until,
    struct kl_lease *ret, size_t max) {
    KL_ASSERT(until > now);
    size_t n = p->first_due <= now ? take_due(p, consumer, end, now, until, ret, max) : 0;
    while (n < max && p->next < end && window(p) < KL_PROGRESS_WINDOW_MAX) {
        ret[n++] = (struct kl_lease){.offset = p->next, .deliveries = 1};
        push_slot(p, (struct kl_progress_slot){.due = until, .consumer = consumer, .deliveries = 1});
        p->first_due = KL_MIN(p->first_due, until);
    }
    return n;
}

static bool is_exhausted(const struct kl_progress_slot *s, uint32_t deliveries, int64_t now) {
    return !s->acked && !s->claimed && s->due <= now && s->deliveries >= deliveries;
}

size_t kl_progress_take_exhausted(struct kl_progress *p, uint64_t consumer, uint32_t deliveries, int64_t now,
    int64_t until, struct kl_lease *ret, size_t max) {
    size_t n = 0;
    for (uint64_t o = p->floor; p->first_due <= now && o < p->next && n < max; o++) {
        struct kl_progress_slot *s = slot_at(p, o);
        if (is_exhausted(s, deliveries, now)) {
            lease_again(s, consumer, until);
            ret[n++] = (struct kl_lease){.offset = o, .deliveries = s->deliveries};
        }
    }
    return n;
}

bool kl_progress_has_exhausted(const struct kl_progress *p, uint32_t deliveries, int64_t now) {
    for (uint64_t o = p->floor; p->first_due <= now && o < p->next; o++) {
        if (is_exhausted(slot_at(p, o), deliveries, now)) {
            return true;
        }
    }
    return false;
}

int64_t kl_progress_next_due(struct kl_progress *p) {
    int64_t first = INT64_MAX;
    for (uint64_t o = p->floor; o < p->next; o++) {
        const struct kl_progress_slot *s = slot_at(p, o);
        first = s->acked || s->claimed ? first : KL_MIN(first, s->due);
    }
    return p->first_due = first;
}

struct kl_progress_count kl_progress_count(const struct kl_progress *p, int64_t now) {
    struct kl_progress_count n = {0};
    struct kl_map holders = {0};
    for (uint64_t o = p->floor; o < p->next; o++) {
        const struct kl_progress_slot *s = slot_at(p, o);
        n.open += !s->acked;
        if (!s->acked && s->deliveries > 0 && s->due > now && s->consumer != 0) {
            n.in_flight++;
            kl_map_put(&holders, kl_slice((const char *)&s->consumer, sizeof(s->consumer)), (void *)p);
        }
    }
    n.consumers = (uint32_t)holders.count;
    kl_map_deinit(&holders);
    return n;
}

bool kl_progress_is_done(const struct kl_progress *p, uint64_t offset) {
    return offset < p->floor || (offset < p->next && slot_at(p, offset)->acked);
}

uint32_t kl_progress_deliveries(const struct kl_progress *p, uint64_t offset) {
    return offset >= p->floor && offset < p->next ? slot_at(p, offset)->deliveries : 0;
}

uint64_t kl_progress_held_by(const struct kl_progress *p, uint64_t consumer, int64_t now) {
    uint64_t n = 0;
    for (uint64_t o = p->floor; o < p->next; o++) {
        const struct kl_progress_slot *s = slot_at(p, o);
        n += !s->acked && s->due > now && s->consumer == consumer;
    }
    return n;
}

/* ---- acknowledgments ---- */

/* Appends a slot for a message that is either acknowledged or due for immediate delivery. */
static void push_due(struct kl_progress *p, bool acked) {
    push_slot(p, (struct kl_progress_slot){.due = INT64_MIN, .acked = acked});
    p->first_due = INT64_MIN;
}

/* Appends slots up to and including `offset`, each due for immediate delivery. Returns false if that would exceed
 * KL_PROGRESS_WINDOW_MAX. */
static bool extend_window(struct kl_progress *p, uint64_t offset) {
    while (p->next <= offset && window(p) < KL_PROGRESS_WINDOW_MAX) {
        push_due(p, false);
    }
    return offset < p->next;
}

static bool was_delivered(struct kl_progress *p, uint64_t offset) {
    return offset < p->next || (offset < p->untracked_end && extend_window(p, offset));
}

enum kl_rc kl_progress_check(
    struct kl_progress *p, uint64_t consumer, uint64_t offset, int64_t now, struct kl_err *err) {
    if (!was_delivered(p, offset)) {
        return kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_LOCK_NOT_AVAILABLE, "offset %llu was not handed out yet",
            (unsigned long long)offset);
    }
    if (offset < p->floor) {
        return KL_OK;
    }
    const struct kl_progress_slot *s = slot_at(p, offset);
    if (!s->acked && consumer != 0 && s->consumer != 0 && s->consumer != consumer && s->due > now) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_LOCK_NOT_AVAILABLE,
            "the lease of offset %llu has expired, and another consumer holds the message", (unsigned long long)offset);
    }
    if (p->runs >= KL_PROGRESS_RUNS_MAX && offset > p->floor) {
        return kl_fail(err, KL_E_TOO_LARGE,
            "too many out-of-order acknowledgments (%u ranges); acknowledge offset %llu first", p->runs,
            (unsigned long long)p->floor);
    }
    return KL_OK;
}

enum kl_rc kl_progress_claim(struct kl_progress *p, uint64_t offset, struct kl_err *err) {
    struct kl_progress_slot *s = offset >= p->floor && offset < p->next ? slot_at(p, offset) : NULL;
    if (s == NULL || s->acked || s->claimed) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
            "offset %llu is acknowledged already", (unsigned long long)offset);
    }
    s->claimed = true;
    return KL_OK;
}

bool kl_progress_unclaim(struct kl_progress *p, uint64_t offset) {
    struct kl_progress_slot *s = offset >= p->floor && offset < p->next ? slot_at(p, offset) : NULL;
    if (s == NULL || s->acked || !s->claimed) {
        return false;
    }
    s->claimed = false;
    p->first_due = KL_MIN(p->first_due, s->due);
    return true;
}

bool kl_progress_ack_one(struct kl_progress *p, uint64_t offset) {
    if (offset < p->floor || !extend_window(p, offset) || slot_at(p, offset)->acked) {
        return false;
    }
    bool before = offset > p->floor && slot_at(p, offset - 1)->acked;
    bool after = offset + 1 < p->next && slot_at(p, offset + 1)->acked;
    slot_at(p, offset)->acked = true;
    set_reason(p, slot_at(p, offset), NULL);
    p->runs += 1 - (uint32_t)before - (uint32_t)after;
    pop_acked(p);
    return true;
}

size_t kl_progress_ack_upto(struct kl_progress *p, uint64_t consumer, uint64_t upto) {
    size_t n = 0;
    for (uint64_t o = p->floor; o < p->next && o <= upto; o++) {
        if (o < p->floor) {
            continue; /* an earlier acknowledgment has moved floor past this offset */
        }
        const struct kl_progress_slot *s = slot_at(p, o);
        if (!s->acked && s->consumer == consumer) {
            n += kl_progress_ack_one(p, o);
        }
    }
    return n;
}

bool kl_progress_renew(struct kl_progress *p, uint64_t consumer, uint64_t offset, int64_t until) {
    if (!was_delivered(p, offset) || offset < p->floor || slot_at(p, offset)->acked) {
        return false;
    }
    struct kl_progress_slot *s = slot_at(p, offset);
    /* True if the message has not been leased since the group was loaded from disk. */
    bool is_free = s->consumer == 0 && s->due == INT64_MIN;
    if (s->consumer != consumer && !is_free) {
        return false;
    }
    s->deliveries += s->consumer == 0;
    s->consumer = consumer;
    s->due = KL_MAX(s->due, until);
    return true;
}

void kl_progress_extend(struct kl_progress *p, uint64_t offset, int64_t until) {
    if (offset >= p->floor && slot_at(p, offset)->due < until) {
        slot_at(p, offset)->due = until;
    }
}

void kl_progress_nack(struct kl_progress *p, uint64_t offset, int64_t due) {
    if (offset >= p->floor && !slot_at(p, offset)->acked) {
        struct kl_progress_slot *s = slot_at(p, offset);
        s->due = due;
        s->consumer = 0;
        p->first_due = KL_MIN(p->first_due, due);
    }
}

static bool is_open(const struct kl_progress *p, uint64_t offset) {
    return offset >= p->floor && offset < p->next && !slot_at(p, offset)->acked;
}

const char *kl_progress_reason(const struct kl_progress *p, uint64_t offset) {
    return is_open(p, offset) && slot_at(p, offset)->reason != NULL ? slot_at(p, offset)->reason : "";
}

void kl_progress_set_reason(struct kl_progress *p, uint64_t offset, struct kl_slice reason) {
    bool has_capacity = offset == p->floor || p->reasons < KL_PROGRESS_REASONS_MAX || *kl_progress_reason(p, offset);
    if (reason.len == 0 || !has_capacity || !is_open(p, offset)) {
        return;
    }
    reason = kl_utf8_cut(reason, KL_PROGRESS_REASON_BYTES - 1);
    set_reason(p, slot_at(p, offset), kl_xprintf("%.*s", KL_FMT(reason)));
}

bool kl_progress_return(struct kl_progress *p, uint64_t consumer, uint64_t offset, uint32_t deliveries) {
    const struct kl_progress_slot *s = offset >= p->floor && offset < p->next ? slot_at(p, offset) : NULL;
    bool holds = s != NULL && !s->acked && s->consumer == consumer && s->deliveries == deliveries;
    if (holds) {
        kl_progress_nack(p, offset, INT64_MIN);
    }
    return holds;
}

size_t kl_progress_release(struct kl_progress *p, uint64_t consumer) {
    size_t n = 0;
    for (uint64_t o = p->floor; o < p->next; o++) {
        const struct kl_progress_slot *s = slot_at(p, o);
        if (!s->acked && s->consumer == consumer) {
            kl_progress_nack(p, o, INT64_MIN);
            n++;
        }
    }
    return n;
}

void kl_progress_untake(struct kl_progress *p, uint64_t consumer, const struct kl_lease *lease) {
    if (kl_progress_return(p, consumer, lease->offset, lease->deliveries)) {
        slot_at(p, lease->offset)->deliveries--;
    }
}

/* ---- repositioning ---- */

void kl_progress_seek(struct kl_progress *p, uint64_t offset) {
    bool stored = p->stored;
    uint64_t trimmed = p->trimmed;
    kl_progress_deinit(p);
    kl_progress_init(p, offset);
    p->stored = stored;
    p->trimmed = trimmed;
}

void kl_progress_trim(struct kl_progress *p, uint64_t first) {
    while (p->floor < KL_MIN(first, p->next)) {
        p->trimmed += !slot_at(p, p->floor)->acked;
        pop_slot(p);
    }
    if (first > p->next) {
        p->trimmed += first - p->next;
        p->floor = p->next = first;
    }
    pop_acked(p);
}

/* ---- stored record ---- */

static uint32_t failures_of(const struct kl_progress_slot *s) {
    return s->acked || s->deliveries == 0 ? 0 : s->deliveries - (s->consumer != 0);
}

/* Appends the ranges of messages with equal counts of failed deliveries. At most KL_PROGRESS_RUNS_MAX ranges are
 * stored; the counts of later messages restart at zero after a reload. */
static void encode_failures(const struct kl_progress *p, struct kl_buf *out) {
    struct kl_buf list = {0};
    uint64_t last = p->floor, end;
    size_t n = 0;
    for (uint64_t o = p->floor; o < p->next && n < KL_PROGRESS_RUNS_MAX; o = end) {
        uint32_t failures = failures_of(slot_at(p, o));
        for (end = o + 1; end < p->next && failures_of(slot_at(p, end)) == failures; end++) {
        }
        if (failures > 0) {
            kl_buf_varint(&list, o - last);
            kl_buf_varint(&list, end - o);
            kl_buf_varint(&list, failures);
            last = end;
            n++;
        }
    }
    if (n > 0) {
        kl_buf_varint(out, n);
        kl_buf_slice(out, kl_buf_view(&list));
    }
    kl_buf_deinit(&list);
}

void kl_progress_encode(const struct kl_progress *p, struct kl_buf *out) {
    kl_buf_varint(out, p->floor);
    kl_buf_varint(out, p->runs);
    uint64_t last = p->floor;
    for (uint64_t o = p->floor; o < p->next; o++) {
        uint64_t begin = o;
        while (o < p->next && slot_at(p, o)->acked) {
            o++;
        }
        if (o > begin) {
            kl_buf_varint(out, begin - last);
            kl_buf_varint(out, o - begin);
            last = o;
        }
    }
    encode_failures(p, out);
}

static void decode_failures(struct kl_progress *p, struct kl_reader *r) {
    uint64_t at = p->floor;
    for (uint64_t n = r->ptr < r->end ? kl_read_varint(r) : 0; n > 0 && !r->failed; n--) {
        uint64_t gap = kl_read_varint(r), len = kl_read_varint(r), failures = kl_read_varint(r);
        r->failed |= len == 0 || failures == 0 || failures > UINT32_MAX || gap > KL_PROGRESS_WINDOW_MAX ||
                     len > KL_PROGRESS_WINDOW_MAX || at - p->floor + gap + len > KL_PROGRESS_WINDOW_MAX;
        uint64_t end = r->failed ? at : at + gap + len;
        while (p->next < end) {
            push_due(p, false);
        }
        for (at += r->failed ? 0 : gap; at < end; at++) {
            slot_at(p, at)->deliveries = (uint32_t)failures;
        }
    }
}

enum kl_rc kl_progress_decode(struct kl_progress *p, struct kl_slice record, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, record);
    kl_progress_init(p, kl_read_varint(&r));
    uint64_t runs = kl_read_varint(&r);
    r.failed |= runs > KL_PROGRESS_WINDOW_MAX || p->floor > INT64_MAX;
    for (uint64_t i = 0; i < runs && !r.failed; i++) {
        uint64_t gap = kl_read_varint(&r), len = kl_read_varint(&r);
        if (gap == 0 || len == 0 || gap > KL_PROGRESS_WINDOW_MAX || len > KL_PROGRESS_WINDOW_MAX ||
            window(p) + gap + len > KL_PROGRESS_WINDOW_MAX) {
            r.failed = true;
            break;
        }
        for (uint64_t k = 0; k < gap + len; k++) {
            push_due(p, k >= gap);
        }
        p->runs++;
    }
    decode_failures(p, &r);
    if (r.failed || r.ptr != r.end) {
        kl_progress_deinit(p);
        return kl_fail(err, KL_E_CORRUPT, "the stored position of a consumer group is corrupt");
    }
    return KL_OK;
}

/* ---- leases ---- */

static bool is_same_lease(const struct kl_progress_slot *a, const struct kl_progress_slot *b) {
    return a->acked == b->acked && a->due == b->due && a->consumer == b->consumer && a->deliveries == b->deliveries;
}

int64_t kl_progress_encode_leases(const struct kl_progress *p, int64_t now, struct kl_buf *out) {
    int64_t last = now;
    for (uint64_t o = p->floor, end; o < p->next; o = end) {
        const struct kl_progress_slot *s = slot_at(p, o);
        for (end = o + 1; end < p->next && is_same_lease(s, slot_at(p, end)); end++) {
        }
        if (!s->acked && s->due > now) {
            kl_buf_varint(out, o);
            kl_buf_varint(out, end - o);
            kl_buf_le64(out, s->consumer);
            kl_buf_varint(out, s->deliveries);
            kl_buf_varint(out, (uint64_t)(s->due - now));
            last = KL_MAX(last, s->due);
        }
    }
    return last;
}

void kl_progress_restore_leases(struct kl_progress *p, struct kl_slice leases, int64_t then) {
    struct kl_reader r;
    for (kl_reader_init(&r, leases); r.ptr < r.end && !r.failed;) {
        uint64_t first = kl_read_varint(&r), n = kl_read_varint(&r), consumer = kl_read_le64(&r);
        uint32_t deliveries = (uint32_t)kl_read_varint(&r);
        int64_t due = (int64_t)((uint64_t)then + kl_read_varint(&r));
        for (uint64_t o = KL_MAX(first, p->floor); !r.failed && o - first < n && was_delivered(p, o); o++) {
            struct kl_progress_slot *s = slot_at(p, o);
            s->due = due;
            s->consumer = consumer;
            s->deliveries = deliveries;
            p->first_due = KL_MIN(p->first_due, due);
        }
    }
}
