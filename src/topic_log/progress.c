/* The offsets are divided into blocks, each of which has a bitmap of its acknowledgments and a sorted array of slots.
 * The size of a block therefore bounds the cost of adding or removing a slot.
 *
 * No bit is set at or below the floor, so a group that acknowledges in order stores no bitmap. */
#include "topic_log/progress.h"

#include <stdlib.h>

#define WORDS (KL_PROGRESS_BLOCK / 64)
#define FAILURE_RANGES_MAX 4096
#define HISTORY_FACTOR UINT64_C(0x9e3779b97f4a7c15)

struct slot {
    uint64_t offset;
    int64_t due; /* time from which the message may be delivered or redelivered */
    uint64_t consumer;
    char *reason;     /* reason for the last nack, or NULL */
    uint64_t queue;   /* set by kl_progress_take_one, and otherwise 0 */
    uint64_t batch;   /* the batch of the current lease, or 0 if it is unknown */
    uint64_t history; /* hash of all fair batches that have contained the message */
    uint64_t holders; /* Bloom filter of the consumers of those batches, or 0 if they are unknown */
    uint32_t deliveries;
    bool is_repeated;    /* the consumer may also have received the message in an earlier batch */
    bool is_uncertain;   /* that batch may be from before the group was loaded, so its messages are unknown */
    bool is_streamed;    /* see kl_lease_terms; false for a restored lease, whose response may have been lost */
    bool is_superseded;  /* the consumer may have requested a later batch */
    bool is_unconfirmed; /* see kl_lease_terms */
    bool claimed;
    bool needs_requeue;
};

struct kl_progress_block {
    uint64_t first; /* a multiple of KL_PROGRESS_BLOCK */
    struct slot *slots;
    size_t n_slots, cap_slots;
    uint32_t n_acked;
    bool is_stored, is_dirty; /* the bitmap has a record, and has changed since the last flush */
    uint64_t acked[WORDS];
};

/* ---- blocks and slots ---- */

/* Returns the index of the first block that ends after the offset. */
static size_t block_index(const struct kl_progress *p, uint64_t offset) {
    size_t lo = 0, hi = p->n_blocks;
    while (lo < hi) {
        size_t mid = lo + (hi - lo) / 2;
        if (p->blocks[mid]->first + KL_PROGRESS_BLOCK <= offset) {
            lo = mid + 1;
        } else {
            hi = mid;
        }
    }
    return lo;
}

static struct kl_progress_block *find_block(const struct kl_progress *p, uint64_t offset) {
    size_t i = block_index(p, offset);
    return i < p->n_blocks && p->blocks[i]->first <= offset ? p->blocks[i] : NULL;
}

static struct kl_progress_block *find_or_add_block(struct kl_progress *p, uint64_t offset) {
    size_t i = block_index(p, offset);
    if (i == p->n_blocks || p->blocks[i]->first > offset) {
        KL_GROW(p->blocks, p->cap_blocks, p->n_blocks + 1);
        memmove(p->blocks + i + 1, p->blocks + i, (p->n_blocks++ - i) * sizeof(struct kl_progress_block *));
        p->blocks[i] = kl_xcalloc(1, sizeof(struct kl_progress_block));
        p->blocks[i]->first = offset - offset % KL_PROGRESS_BLOCK;
    }
    return p->blocks[i];
}

static bool has_bit(const struct kl_progress_block *b, uint64_t offset) {
    return b != NULL && (b->acked[offset / 64 % WORDS] >> offset % 64 & 1) != 0;
}

/* Sets or clears the block's bits for the offsets from `from` up to, but excluding, `to`. */
static void set_bits(struct kl_progress *p, struct kl_progress_block *b, uint64_t from, uint64_t to, bool value) {
    to = KL_MIN(to, b->first + KL_PROGRESS_BLOCK);
    for (uint64_t at = KL_MAX(from, b->first), n; at < to; at += n) {
        n = KL_MIN(to - at, 64 - at % 64);
        uint64_t *word = &b->acked[at / 64 % WORDS];
        uint64_t changed = UINT64_MAX >> (64 - n) << at % 64 & (value ? ~*word : *word);
        int change = __builtin_popcountll(changed) * (value ? 1 : -1);
        *word ^= changed;
        b->n_acked += (uint32_t)change;
        p->n_acked += (uint64_t)change;
        b->is_dirty |= changed != 0;
    }
}

/* Returns the index of the block's first slot at or after the offset. */
static size_t slot_index(const struct kl_progress_block *b, uint64_t offset) {
    size_t lo = 0, hi = b->n_slots;
    while (lo < hi) {
        size_t mid = lo + (hi - lo) / 2;
        if (b->slots[mid].offset < offset) {
            lo = mid + 1;
        } else {
            hi = mid;
        }
    }
    return lo;
}

/* Returns the slot of an open message, or NULL. It is valid until a slot is added or removed. */
static struct slot *find_slot(const struct kl_progress *p, uint64_t offset) {
    const struct kl_progress_block *b = offset < p->next ? find_block(p, offset) : NULL;
    size_t i = b != NULL ? slot_index(b, offset) : 0;
    return b != NULL && i < b->n_slots && b->slots[i].offset == offset ? &b->slots[i] : NULL;
}

/* Adds a slot for an undelivered message. The caller must update first_due. */
static struct slot *add_slot(struct kl_progress *p, uint64_t offset) {
    struct kl_progress_block *b = find_or_add_block(p, offset);
    size_t i = slot_index(b, offset);
    KL_ASSERT(offset >= p->floor && !has_bit(b, offset) && (i == b->n_slots || b->slots[i].offset > offset));
    KL_GROW(b->slots, b->cap_slots, b->n_slots + 1);
    memmove(b->slots + i + 1, b->slots + i, (b->n_slots++ - i) * sizeof(*b->slots));
    b->slots[i] = (struct slot){.offset = offset, .due = INT64_MIN};
    p->n_open++;
    p->next = KL_MAX(p->next, offset + 1);
    return &b->slots[i];
}

static void set_reason(struct kl_progress *p, struct slot *s, char *reason) {
    p->reasons += (uint32_t)(reason != NULL) - (uint32_t)(s->reason != NULL);
    free(s->reason);
    s->reason = reason;
}

/* Removes a block's slots from index `from` up to, but excluding, `to`. */
static void remove_slots(struct kl_progress *p, struct kl_progress_block *b, size_t from, size_t to) {
    if (from == to) {
        return;
    }
    for (size_t i = from; i < to; i++) {
        set_reason(p, &b->slots[i], NULL);
    }
    memmove(b->slots + from, b->slots + to, (b->n_slots - to) * sizeof(*b->slots));
    b->n_slots -= to - from;
    p->n_open -= to - from;

    if (b->n_slots == 0) { /* the bitmap may remain for a long time */
        free(b->slots);
        b->slots = NULL;
        b->cap_slots = 0;
    }
}

/* An iterator over the slots in ascending order. It starts zeroed. */
struct walk {
    size_t block, slot;
};

static struct slot *next_slot(const struct kl_progress *p, struct walk *w) {
    for (; w->block < p->n_blocks; w->block++, w->slot = 0) {
        if (w->slot < p->blocks[w->block]->n_slots) {
            return &p->blocks[w->block]->slots[w->slot++];
        }
    }
    return NULL;
}

static void advance_floor(struct kl_progress *p) {
    uint64_t floor = kl_progress_skip_done(p, p->floor);
    for (size_t i = block_index(p, p->floor); i < p->n_blocks && p->blocks[i]->first < floor; i++) {
        set_bits(p, p->blocks[i], p->floor, floor, false);
    }
    p->floor = floor;
    p->next = KL_MAX(p->next, floor);
}

void kl_progress_init(struct kl_progress *p, uint64_t floor) {
    *p = (struct kl_progress){.floor = floor, .next = floor, .first_due = INT64_MAX};
}

void kl_progress_deinit(struct kl_progress *p) {
    for (size_t i = 0; i < p->n_blocks; i++) {
        remove_slots(p, p->blocks[i], 0, p->blocks[i]->n_slots);
        free(p->blocks[i]);
    }
    free(p->blocks);
    kl_fair_free(p->fair);
    kl_progress_init(p, p->floor);
}

/* ---- delivery ---- */

static bool is_due(const struct slot *s, int64_t now) { return !s->claimed && s->due <= now; }

static struct kl_lease lease_slot(struct kl_progress *p, struct slot *s, uint64_t consumer, int64_t until) {
    s->due = until;
    s->batch = 0;
    s->is_streamed = s->is_superseded = s->is_unconfirmed = false;
    s->consumer = consumer;
    p->first_due = KL_MIN(p->first_due, until);
    return (struct kl_lease){.offset = s->offset, .deliveries = ++s->deliveries};
}

size_t kl_progress_take(struct kl_progress *p, uint64_t consumer, uint64_t end, int64_t now, int64_t until,
    struct kl_lease *ret, size_t max) {
    KL_ASSERT(until > now);
    size_t n = 0;
    struct slot *s;
    bool may_be_due = p->first_due <= now, is_full = p->n_open >= KL_PROGRESS_OPEN_MAX;
    p->undelivered = KL_MAX(p->undelivered, p->floor);

    /* Below the first undelivered message, only slots need to be visited. */
    uint64_t slots_end = is_full ? end : KL_MIN(end, p->undelivered);
    for (struct walk w = {0}; may_be_due && n < max && (s = next_slot(p, &w)) != NULL && s->offset < slots_end;) {
        if (is_due(s, now)) {
            ret[n++] = lease_slot(p, s, consumer, until);
        }
    }

    /* After a reload, later messages can also be open or acknowledged. */
    for (; n < max && p->undelivered < end && p->n_open < KL_PROGRESS_OPEN_MAX; p->undelivered++) {
        p->undelivered = kl_skips_next(p->skips, p->undelivered);
        s = find_slot(p, p->undelivered);
        if (s != NULL ? is_due(s, now) : !kl_progress_is_done(p, p->undelivered)) {
            ret[n++] = lease_slot(p, s != NULL ? s : add_slot(p, p->undelivered), consumer, until);
        }
    }
    if (may_be_due) {
        kl_progress_next_due(p);
    }
    return n;
}

void kl_progress_supersede(struct kl_progress *p, uint64_t consumer) {
    struct slot *s;
    for (struct walk w = {0}; (s = next_slot(p, &w)) != NULL;) {
        s->is_superseded |= s->consumer == consumer;
    }
}

void kl_progress_set_batch(struct kl_progress *p, uint64_t offset, const struct kl_lease_terms *terms) {
    struct slot *s = find_slot(p, offset);
    s->batch = terms->batch;
    s->is_streamed = terms->is_streamed;
    s->is_unconfirmed = terms->is_unconfirmed;
    s->is_uncertain = false;
    s->is_repeated = s->deliveries > 1; /* in case the topic becomes fair */
    s->history = terms->batch * HISTORY_FACTOR + s->deliveries;
}

/* Adds a batch to the history of a message that is about to be leased. */
static void record_batch(struct slot *s, const struct kl_lease_terms *terms) {
    if (s->deliveries == 0) {
        s->history = s->holders = 0;
    } else if (s->holders == 0) {
        s->holders = UINT64_MAX;
    }
    uint64_t bits = UINT64_C(1) << (terms->consumer >> 58) | UINT64_C(1) << terms->consumer % 64;
    s->is_repeated = (s->holders & bits) == bits;
    s->holders |= bits;
    s->history = s->history * HISTORY_FACTOR + terms->batch;
}

bool kl_progress_take_one(
    struct kl_progress *p, uint64_t offset, uint64_t queue, const struct kl_lease_terms *terms, struct kl_lease *ret) {
    if (kl_progress_is_done(p, offset)) {
        return false;
    }
    struct slot *s = find_slot(p, offset);
    s = s != NULL ? s : add_slot(p, offset);
    s->queue = queue;
    s->needs_requeue = true;

    if (!is_due(s, terms->now)) {
        return false;
    }
    s->is_uncertain = offset < p->untracked_end;
    record_batch(s, terms);
    *ret = lease_slot(p, s, terms->consumer, terms->until);
    s->batch = terms->batch;
    s->is_streamed = terms->is_streamed;
    s->is_unconfirmed = terms->is_unconfirmed;
    return true;
}

void kl_progress_requeue(
    struct kl_progress *p, int64_t now, void (*enqueue)(void *ctx, uint64_t queue, uint64_t offset), void *ctx) {
    if (p->first_due > now || kl_progress_next_due(p) > now) {
        return;
    }
    struct slot *s;
    for (struct walk w = {0}; (s = next_slot(p, &w)) != NULL;) {
        if (s->needs_requeue && is_due(s, now)) {
            s->needs_requeue = false;
            enqueue(ctx, s->queue, s->offset);
        }
    }
}

uint64_t kl_progress_queue(const struct kl_progress *p, uint64_t offset) {
    const struct slot *s = find_slot(p, offset);
    return s != NULL ? s->queue : 0;
}

void kl_progress_open_queues(const struct kl_progress *p, struct kl_map *set) {
    uint64_t previous = 0;
    const struct slot *s;
    for (struct walk w = {0}; (s = next_slot(p, &w)) != NULL; previous = s->queue) {
        if (s->queue != previous) {
            kl_map_put(set, kl_slice(&s->queue, sizeof(s->queue)), set);
        }
    }
}

bool kl_progress_is_undelivered(const struct kl_progress *p, uint64_t offset) {
    return !kl_progress_is_done(p, offset) && find_slot(p, offset) == NULL;
}

uint64_t kl_progress_skip_done(const struct kl_progress *p, uint64_t offset) {
    offset = kl_skips_next(p->skips, KL_MAX(offset, p->floor));
    for (const struct kl_progress_block *b; (b = find_block(p, offset)) != NULL && has_bit(b, offset);) {
        offset = kl_skips_next(p->skips, b->n_acked == KL_PROGRESS_BLOCK ? b->first + KL_PROGRESS_BLOCK : offset + 1);
    }
    return offset;
}

void kl_progress_mark_needed(const struct kl_progress *p, uint64_t first, uint64_t bitmap[WORDS]) {
    const struct kl_progress_block *b = find_block(p, first);
    for (uint64_t at = KL_MAX(first, p->floor); at < first + KL_PROGRESS_BLOCK; at += 64 - at % 64) {
        size_t i = at / 64 % WORDS;
        bitmap[i] |= UINT64_MAX << at % 64 & ~(b != NULL ? b->acked[i] : 0);
    }
}

size_t kl_progress_take_exhausted(struct kl_progress *p, uint64_t consumer, uint32_t deliveries, int64_t now,
    int64_t until, struct kl_lease *ret, size_t max) {
    size_t n = 0;
    struct slot *s;
    for (struct walk w = {0}; p->first_due <= now && n < max && (s = next_slot(p, &w)) != NULL;) {
        if (is_due(s, now) && s->deliveries >= deliveries) {
            ret[n++] = lease_slot(p, s, consumer, until);
        }
    }
    return n;
}

bool kl_progress_has_exhausted(const struct kl_progress *p, uint32_t deliveries, int64_t now) {
    const struct slot *s;
    for (struct walk w = {0}; p->first_due <= now && (s = next_slot(p, &w)) != NULL;) {
        if (is_due(s, now) && s->deliveries >= deliveries) {
            return true;
        }
    }
    return false;
}

int64_t kl_progress_next_due(struct kl_progress *p) {
    int64_t first = INT64_MAX;
    const struct slot *s;
    for (struct walk w = {0}; (s = next_slot(p, &w)) != NULL;) {
        first = s->claimed ? first : KL_MIN(first, s->due);
    }
    return p->first_due = first;
}

struct kl_progress_count kl_progress_count(const struct kl_progress *p, int64_t now) {
    struct kl_progress_count n = {0};
    struct kl_map holders = {0};
    const struct slot *s;
    for (struct walk w = {0}; (s = next_slot(p, &w)) != NULL;) {
        if (s->deliveries > 0 && s->due > now && s->consumer != 0) {
            n.in_flight++;
            kl_map_put(&holders, kl_slice((const char *)&s->consumer, sizeof(s->consumer)), (void *)p);
        }
    }
    n.consumers = (uint32_t)holders.count;
    kl_map_deinit(&holders);
    return n;
}

uint64_t kl_progress_lag(const struct kl_progress *p, uint64_t end) {
    return KL_MAX(end, p->next) - p->floor - p->n_acked - kl_skips_count(p->skips, p->floor, end);
}

bool kl_progress_is_done(const struct kl_progress *p, uint64_t offset) {
    return offset < p->floor || (offset < p->next && has_bit(find_block(p, offset), offset)) ||
           kl_skips_next(p->skips, offset) != offset;
}

uint32_t kl_progress_deliveries(const struct kl_progress *p, uint64_t offset) {
    const struct slot *s = find_slot(p, offset);
    return s != NULL ? s->deliveries : 0;
}

uint64_t kl_progress_held_by(const struct kl_progress *p, uint64_t consumer, int64_t now) {
    uint64_t n = 0;
    const struct slot *s;
    for (struct walk w = {0}; (s = next_slot(p, &w)) != NULL;) {
        n += s->due > now && s->consumer == consumer;
    }
    return n;
}

/* ---- acknowledgments ---- */

/* Like find_slot, but adds a due slot for a message that may have been delivered before the group was loaded. */
static struct slot *find_delivered(struct kl_progress *p, uint64_t offset) {
    struct slot *s = find_slot(p, offset);
    if (s != NULL || offset >= p->untracked_end || p->n_open >= KL_PROGRESS_SLOTS_MAX ||
        kl_progress_is_done(p, offset)) {
        return s;
    }
    p->first_due = INT64_MIN;
    return add_slot(p, offset);
}

enum kl_rc kl_progress_check(
    struct kl_progress *p, uint64_t consumer, uint64_t offset, int64_t now, struct kl_err *err) {
    if (kl_skips_next(p->skips, offset) != offset) {
        return kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_LOCK_NOT_AVAILABLE,
            "offset %llu does not exist after a restore or recovery", (unsigned long long)offset);
    }
    if (kl_progress_is_done(p, offset)) {
        return KL_OK;
    }
    const struct slot *s = find_delivered(p, offset);
    if (s == NULL) {
        return kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_LOCK_NOT_AVAILABLE, "offset %llu was not handed out yet",
            (unsigned long long)offset);
    }
    if (consumer != 0 && s->consumer != 0 && s->consumer != consumer && s->due > now) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_LOCK_NOT_AVAILABLE,
            "the lease of offset %llu has expired, and another consumer holds the message", (unsigned long long)offset);
    }
    return KL_OK;
}

enum kl_rc kl_progress_claim(struct kl_progress *p, uint64_t offset, struct kl_err *err) {
    struct slot *s = find_delivered(p, offset);
    if (s == NULL || s->claimed) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
            "offset %llu is acknowledged already", (unsigned long long)offset);
    }
    s->claimed = true;
    return KL_OK;
}

bool kl_progress_unclaim(struct kl_progress *p, uint64_t offset) {
    struct slot *s = find_slot(p, offset);
    if (s == NULL || !s->claimed) {
        return false;
    }
    s->claimed = false;
    p->first_due = KL_MIN(p->first_due, s->due);
    return true;
}

bool kl_progress_ack_one(struct kl_progress *p, uint64_t offset) {
    if (kl_progress_is_done(p, offset)) {
        return false;
    }
    kl_progress_skip_gap(p, offset, offset + 1);
    return true;
}

size_t kl_progress_ack_upto(struct kl_progress *p, uint64_t consumer, uint64_t upto, bool is_fair) {
    /* Naming a message proves that its batch has arrived. Any other batch may have been lost or only prefetched. */
    const struct slot *named = find_slot(p, upto);
    bool is_held = named != NULL && named->consumer == consumer;
    uint64_t batch = is_held ? named->batch : 0;
    if (is_fair && (batch == 0 || named->is_uncertain) && upto < KL_MAX(p->next, p->untracked_end)) {
        p->needs_single_batches |= is_held && upto > 0 && kl_progress_last_held(p, consumer, upto - 1) != UINT64_MAX;
        return is_held && kl_progress_ack_one(p, upto);
    }

    /* The request does not show which delivery of a repeated message the consumer has processed. Only the messages that
     * accompanied it each time are certain to have preceded it. */
    bool is_ambiguous = is_fair && is_held && named->is_repeated;
    uint64_t history = is_ambiguous ? named->history : 0;

    uint64_t n_open = p->n_open;
    for (size_t i = 0; i < p->n_blocks && p->blocks[i]->first <= upto; i++) {
        /* Swap the acknowledged slots to the end, which preserves the order of the others. */
        struct kl_progress_block *b = p->blocks[i];
        size_t n_remaining = 0;
        for (size_t k = 0; k < b->n_slots; k++) {
            struct slot s = b->slots[k];
            bool is_implied = is_held ? s.is_streamed && s.batch < batch : !s.is_superseded;
            bool was_received = (is_held && s.batch == batch) || (is_implied && !s.is_unconfirmed);
            if (s.offset <= upto && s.consumer == consumer && was_received && (!is_ambiguous || s.history == history)) {
                set_bits(p, b, s.offset, s.offset + 1, true);
            } else {
                b->slots[k] = b->slots[n_remaining];
                b->slots[n_remaining++] = s;
            }
        }
        remove_slots(p, b, n_remaining, b->n_slots);
    }
    advance_floor(p);
    return n_open - p->n_open;
}

bool kl_progress_upto_lacks_proof(struct kl_progress *p, uint64_t consumer, uint64_t upto, bool is_fair) {
    const struct slot *s = find_slot(p, upto);
    if ((s != NULL && s->consumer == consumer) || (is_fair && upto < KL_MAX(p->next, p->untracked_end))) {
        return false;
    }
    for (struct walk w = {0}; (s = next_slot(p, &w)) != NULL && s->offset <= upto;) {
        if (s->consumer == consumer && s->is_unconfirmed && !s->is_streamed && !s->is_superseded) {
            return true;
        }
    }
    return false;
}

uint64_t kl_progress_last_held(const struct kl_progress *p, uint64_t consumer, uint64_t upto) {
    uint64_t last = UINT64_MAX;
    const struct slot *s;
    for (struct walk w = {0}; (s = next_slot(p, &w)) != NULL && s->offset <= upto;) {
        last = s->consumer == consumer ? s->offset : last;
    }
    return last;
}

bool kl_progress_renew(struct kl_progress *p, uint64_t consumer, uint64_t offset, int64_t until) {
    struct slot *s = find_delivered(p, offset);
    if (s == NULL) {
        return false;
    }
    /* True if the message has not been leased since the group was loaded from disk. */
    bool is_free = s->consumer == 0 && s->due == INT64_MIN;
    if (s->consumer != consumer && !is_free) {
        return false;
    }
    s->deliveries += s->consumer == 0;
    s->is_unconfirmed = false;
    s->consumer = consumer;
    s->due = KL_MAX(s->due, until);
    return true;
}

void kl_progress_extend(struct kl_progress *p, uint64_t offset, int64_t until) {
    struct slot *s = find_slot(p, offset);
    if (s != NULL) {
        s->due = KL_MAX(s->due, until);
    }
}

void kl_progress_nack(struct kl_progress *p, uint64_t offset, int64_t due) {
    struct slot *s = find_delivered(p, offset);
    if (s != NULL) {
        s->due = due;
        s->consumer = s->batch = 0;
        p->first_due = KL_MIN(p->first_due, due);
    }
}

const char *kl_progress_reason(const struct kl_progress *p, uint64_t offset) {
    const struct slot *s = find_slot(p, offset);
    return s != NULL && s->reason != NULL ? s->reason : "";
}

void kl_progress_set_reason(struct kl_progress *p, uint64_t offset, struct kl_slice reason) {
    struct slot *s = find_slot(p, offset);
    if (s != NULL && reason.len > 0 &&
        (offset == p->floor || p->reasons < KL_PROGRESS_REASONS_MAX || s->reason != NULL)) {
        reason = kl_utf8_cut(reason, KL_NACK_REASON_BYTES - 1);
        set_reason(p, s, kl_xprintf("%.*s", KL_FMT(reason)));
    }
}

size_t kl_progress_release(struct kl_progress *p, uint64_t consumer) {
    size_t n = 0;
    const struct slot *s;
    for (struct walk w = {0}; (s = next_slot(p, &w)) != NULL;) {
        if (s->consumer == consumer) {
            kl_progress_nack(p, s->offset, INT64_MIN);
            n++;
        }
    }
    return n;
}

bool kl_progress_untake(struct kl_progress *p, uint64_t consumer, const struct kl_lease *lease) {
    struct slot *s = find_slot(p, lease->offset);
    bool holds = s != NULL && s->consumer == consumer && s->deliveries == lease->deliveries && s->deliveries > 0;
    if (holds) {
        kl_progress_nack(p, lease->offset, INT64_MIN);
        s->deliveries--;
    }
    return holds;
}

/* ---- repositioning ---- */

/* Removes the slots and bits below `end`. The blocks remain until a flush has deleted their records. */
static void clear_below(struct kl_progress *p, uint64_t end) {
    for (size_t i = 0; i < p->n_blocks && p->blocks[i]->first < end; i++) {
        struct kl_progress_block *b = p->blocks[i];
        remove_slots(p, b, 0, slot_index(b, end));
        set_bits(p, b, 0, end, false);
    }
}

void kl_progress_seek(struct kl_progress *p, uint64_t offset) {
    clear_below(p, UINT64_MAX);
    kl_fair_free(p->fair);
    p->fair = NULL;
    p->floor = p->next = p->undelivered = offset;
    p->first_due = INT64_MAX;
    p->untracked_end = p->epoch = 0;
    p->corrupt = false;
}

void kl_progress_skip_gap(struct kl_progress *p, uint64_t from, uint64_t to) {
    from = KL_MAX(from, p->floor);
    if (from >= to) {
        return;
    }
    while ((from = kl_skips_next(p->skips, from)) < to) {
        struct kl_progress_block *b = find_or_add_block(p, from);
        uint64_t end = KL_MIN(to, kl_skips_find(p->skips, from));
        remove_slots(p, b, slot_index(b, from), slot_index(b, end));
        set_bits(p, b, from, end, true);
        from = KL_MIN(end, b->first + KL_PROGRESS_BLOCK);
    }
    p->next = KL_MAX(p->next, to);
    advance_floor(p);
}

void kl_progress_trim(struct kl_progress *p, uint64_t first) {
    first = kl_skips_next(p->skips, KL_MAX(first, p->floor));
    if (first == p->floor) {
        return;
    }
    uint64_t n_acked = p->n_acked;
    clear_below(p, first);
    p->trimmed += first - p->floor - (n_acked - p->n_acked) - kl_skips_count(p->skips, p->floor, first);
    p->floor = first;
    p->next = KL_MAX(p->next, first);
    advance_floor(p);
}

/* ---- stored records ---- */

static uint32_t failures_of(const struct slot *s) {
    return s->deliveries == 0 ? 0 : s->deliveries - (s->consumer != 0);
}

/* At most FAILURE_RANGES_MAX ranges are stored; the counts of later messages restart at zero after a reload. */
void kl_progress_encode(const struct kl_progress *p, struct kl_buf *out) {
    struct kl_buf list = {0};
    struct walk w = {0};
    uint64_t last = p->floor;
    size_t n = 0;
    for (const struct slot *s = next_slot(p, &w), *after; s != NULL && n < FAILURE_RANGES_MAX; s = after) {
        uint64_t end = s->offset + 1;
        while ((after = next_slot(p, &w)) != NULL && after->offset == end && failures_of(after) == failures_of(s)) {
            end++;
        }
        if (failures_of(s) > 0) {
            kl_buf_varint(&list, s->offset - last);
            kl_buf_varint(&list, end - s->offset);
            kl_buf_varint(&list, failures_of(s));
            last = end;
            n++;
        }
    }

    kl_buf_varint(out, p->floor);
    kl_buf_varint(out, p->trimmed);
    if (n > 0) {
        kl_buf_varint(out, n);
        kl_buf_slice(out, kl_buf_view(&list));
    }
    kl_buf_deinit(&list);
}

enum kl_rc kl_progress_decode(struct kl_progress *p, struct kl_slice record, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, record);
    kl_progress_init(p, kl_read_varint(&r));
    p->trimmed = kl_read_varint(&r);
    r.failed |= p->floor > INT64_MAX;

    for (uint64_t n = r.ptr < r.end ? kl_read_varint(&r) : 0; n > 0 && !r.failed; n--) {
        uint64_t gap = kl_read_varint(&r), len = kl_read_varint(&r), failures = kl_read_varint(&r);
        uint64_t first = p->next + gap;
        r.failed |= len == 0 || len > KL_PROGRESS_SLOTS_MAX - p->n_open || failures == 0 || failures > UINT32_MAX ||
                    gap > INT64_MAX || first > INT64_MAX - len;
        for (uint64_t i = 0; !r.failed && i < len; i++) {
            add_slot(p, first + i)->deliveries = (uint32_t)failures;
        }
        p->first_due = INT64_MIN;
    }
    if (r.failed || r.ptr != r.end) {
        kl_progress_deinit(p);
        return kl_fail(err, KL_E_CORRUPT, "the stored position of a consumer group is corrupt");
    }
    return KL_OK;
}

static void encode_bitmap(const struct kl_progress_block *b, struct kl_buf *out) {
    uint64_t full = 0, partial = 0;
    for (unsigned i = 0; i < WORDS; i++) {
        full |= (uint64_t)(b->acked[i] == UINT64_MAX) << i;
        partial |= (uint64_t)(b->acked[i] != UINT64_MAX && b->acked[i] != 0) << i;
    }
    kl_buf_le64(out, full);
    kl_buf_le64(out, partial);
    for (; partial != 0; partial &= partial - 1) {
        kl_buf_le64(out, b->acked[__builtin_ctzll(partial)]);
    }
}

void kl_progress_flush(struct kl_progress *p, kl_progress_store *store, void *ctx) {
    size_t n = 0;
    for (size_t i = 0; i < p->n_blocks; i++) {
        struct kl_progress_block *b = p->blocks[i];
        if (b->n_acked == 0 && b->is_stored) {
            store(ctx, b->first, KL_S(""));
        } else if (b->n_acked > 0 && b->is_dirty) {
            char storage[2 * sizeof(b->acked)];
            struct kl_buf bitmap = kl_buf_on(storage, sizeof(storage));
            encode_bitmap(b, &bitmap);
            store(ctx, b->first, kl_buf_view(&bitmap));
        }
        b->is_stored = b->n_acked > 0;
        b->is_dirty = false;

        if (b->n_acked > 0 || b->n_slots > 0) {
            p->blocks[n++] = b;
        } else {
            free(b);
        }
    }
    p->n_blocks = n;
}

bool kl_progress_load_bitmap(struct kl_progress *p, uint64_t first, struct kl_slice bitmap) {
    if (first % KL_PROGRESS_BLOCK != 0 || first > INT64_MAX) {
        return false;
    }
    struct kl_progress_block *b = find_or_add_block(p, first);
    KL_ASSERT(b->n_acked == 0);
    b->is_stored = true; /* even if it is malformed, so that a seek deletes it */

    struct kl_reader r;
    kl_reader_init(&r, bitmap);
    uint64_t full = kl_read_le64(&r), partial = kl_read_le64(&r);
    for (uint64_t i = 0; i < WORDS; i++) {
        uint64_t word = (partial >> i & 1) != 0 ? kl_read_le64(&r) : -(full >> i & 1), at = first + 64 * i;
        if (word != 0) {
            b->acked[i] = word;
            b->n_acked += (uint32_t)__builtin_popcountll(word);
            p->next = KL_MAX(p->next, at + 64 - (uint64_t)__builtin_clzll(word));
            r.failed |= at + (uint64_t)__builtin_ctzll(word) <= p->floor;
        }
    }
    p->n_acked += b->n_acked;

    for (size_t i = 0; i < b->n_slots; i++) {
        r.failed |= has_bit(b, b->slots[i].offset);
    }
    return !r.failed && r.ptr == r.end;
}

/* ---- leases ---- */

static uint64_t known_batch(const struct slot *s) { return s->is_uncertain ? 0 : s->batch; }

static bool is_same_lease(const struct slot *a, const struct slot *b) {
    return a->due == b->due && a->consumer == b->consumer && a->deliveries == b->deliveries &&
           known_batch(a) == known_batch(b);
}

int64_t kl_progress_encode_leases(const struct kl_progress *p, int64_t now, bool with_due, struct kl_buf *out) {
    int64_t last = now;
    struct walk w = {0};
    for (const struct slot *s = next_slot(p, &w), *after; s != NULL; s = after) {
        uint64_t end = s->offset + 1;
        while ((after = next_slot(p, &w)) != NULL && after->offset == end && is_same_lease(s, after)) {
            end++;
        }
        if (s->due > now || (with_due && s->deliveries > 0)) {
            kl_buf_varint(out, s->offset);
            kl_buf_varint(out, end - s->offset);
            kl_buf_le64(out, s->consumer);
            kl_buf_varint(out, s->deliveries);
            kl_buf_varint(out, (uint64_t)(KL_MAX(s->due, now) - now));
            kl_buf_varint(out, known_batch(s));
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
        uint64_t batch = kl_read_varint(&r);
        p->restored_batch = KL_MAX(p->restored_batch, batch);
        for (uint64_t i = 0; !r.failed && i < KL_MIN(n, (uint64_t)KL_PROGRESS_SLOTS_MAX); i++) {
            struct slot *s = find_delivered(p, first + i);
            if (s != NULL) {
                s->due = due;
                s->consumer = consumer;
                s->deliveries = deliveries;
                s->batch = batch;
                s->is_superseded = true;
                s->history = batch * HISTORY_FACTOR + deliveries; /* earlier batches are not replicated */
                s->is_repeated = deliveries > 1;
                p->first_due = KL_MIN(p->first_due, due);
            }
        }
    }
}
