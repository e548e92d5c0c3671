/* Cursors over the entries of a primary key or index; see cursor.h.
 *
 * When reading the store, all cursors of an index share one iterator, and each refill copies a run of entries from it.
 *
 * Backward iteration is slow, because RocksDB's memtable has no back pointers: each backward step searches from the top
 * and takes eight times as long as a forward step. Therefore only the first refills iterate backward. Later refills
 * treat keys as numbers, use the key distance that the previous refill covered to estimate where the next run starts,
 * and read forward from there. After a bad estimate, one refill iterates backward again. */
#include "storage/scan/cursor.h"

#include "storage/scan/scan_internal.h"

#include <stdlib.h>

#define FIRST_READAHEAD 2 /* enough for a point lookup to find its entry and detect the end of the range */
#define MAX_READAHEAD 256
#define FIRST_CACHED_READAHEAD 8
/* Maximum index entries per refill from the cache; the rows of all these entries are prefetched together. */
#define MAX_CACHED_READAHEAD 64
/* In a backward scan, the minimum entries that a refill must read to estimate the key range of the next refill. */
#define ESTIMATE_MIN_ENTRIES 32
#define SEQ_BYTES 8

struct kl__entries {
    struct kl__partition partition;
    uint32_t index;
    struct kl__cached_partition *cached; /* the cached partition, or NULL if it is not cached */
    /* reader of the cached index; reader.index is NULL if entries come from the store */
    struct kl__index_reader reader;
    uint64_t cost; /* accumulated cost of store reads, reported to the cache on close */
    uint64_t max_deleted;
    struct kl_iter *it;                  /* store iterator shared by all cursors; NULL until first needed */
    const struct kl__cursor *positioned; /* the cursor on whose last entry the iterator is positioned, or NULL */
    size_t prefix_len;
    struct kl_key from, to; /* the iterator's current bounds, as full store keys */
};

struct kl__entries *kl__entries_open(struct kl_engine *e, const struct kl_scan *scan, uint32_t index) {
    KL_ASSERT(scan->snap != NULL || scan->batch != NULL);
    struct kl__entries *x = kl_xmalloc(sizeof(*x));
    x->partition = kl__partition_of(e, scan);
    x->index = index;
    x->max_deleted = kl__limits(scan->thread)->max_deleted;
    x->it = NULL;
    x->positioned = NULL;
    x->cost = 0;
    x->reader.index = NULL;
    int64_t stamp;
    x->cached = kl__cached_at(&x->partition, &stamp);
    if (x->cached != NULL) {
        kl__index_reader_open(&x->reader, x->cached, scan->table, index, stamp);
    }
    return x;
}

void kl__entries_close(struct kl__entries *x) {
    if (x != NULL) {
        if (x->cached != NULL) {
            kl__index_missed(&x->partition, x->index, x->cost);
        } else {
            kl__rows_missed(&x->partition, x->cost);
        }
        kl__index_reader_close(&x->reader);
        kl__cached_partition_release(x->cached);
        kl_iter_free(x->it);
        free(x);
    }
}

bool kl__entries_in_memory(const struct kl__entries *x) { return x->reader.index != NULL; }

/* ---- reading from the store ---- */

static void build_full_key(const struct kl__entries *x, struct kl_slice columns, struct kl_key *ret) {
    const struct kl__partition *p = &x->partition;
    kl_key_pk(ret, &p->scope, x->index != 0 ? x->index : p->table->id, columns);
}

/* Restricts the shared iterator to the range, creating the iterator if necessary. Returns false if the range is
 * empty. */
static bool narrow_to(struct kl__entries *x, struct kl__key_range range) {
    const struct kl__partition *p = &x->partition;
    x->positioned = NULL;
    x->cost += KL__COST_SEEK;
    if (x->it == NULL) {
        build_full_key(x, KL_SLICE_NONE, &x->from);
        x->prefix_len = x->from.len;
        struct kl_iter_options o = {.cf = x->index != 0 ? KL_CF_IDX : KL_CF_PK,
            .prefix = kl_key_view(&x->from),
            .snap = p->snap,
            .max_deleted = x->max_deleted};
        x->it = p->batch != NULL ? kl_batch_iter(p->batch, &o) : kl_iter_new(p->engine->options.store, &o);
    }
    build_full_key(x, range.from, &x->from);
    build_full_key(x, range.to.ptr != NULL ? range.to : KL_SLICE_NONE, &x->to);
    if (range.to.ptr == NULL) {
        kl_key_next_prefix(&x->to);
    }
    if (kl_slice_cmp(kl_key_view(&x->from), kl_key_view(&x->to)) >= 0) {
        return false;
    }
    kl_iter_narrow(x->it, kl_key_view(&x->from), kl_key_view(&x->to));
    return true;
}

static bool is_below(struct kl_iter *it, struct kl_slice to) {
    return kl_iter_valid(it) && kl_slice_cmp(kl_iter_key(it), to) < 0;
}

/* Returns the _seq stored in the value of a primary key or unique index entry, or 0 if the value holds none. */
static int64_t seq_in_value(const struct kl__entries *x, struct kl_slice value) {
    int64_t seq;
    if (x->index == 0) {
        return kl__pk_entry_decode(value, &seq) ? seq : 0;
    }
    return value.len == SEQ_BYTES ? kl_key_row_seq(value) : 0;
}

static enum kl_rc fail_corrupt(const struct kl__entries *x, struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT, "an index entry of table \"%s\" is corrupt", x->partition.table->qualified.ptr);
}

/* Appends the iterator's current entry to the read-ahead buffer. Only the key's length is set here, because c->keys may
 * be reallocated; set_key_pointers sets the pointers after the refill. */
static enum kl_rc copy_entry(struct kl__cursor *c, struct kl_err *err) {
    const struct kl__entries *x = c->entries;
    struct kl_slice full_key = kl_iter_key(x->it), value = kl_iter_value(x->it),
                    key = kl_slice_from(full_key, x->prefix_len);
    int64_t seq = seq_in_value(x, value);
    if (x->index != 0 && value.len == 0 && key.len > SEQ_BYTES) {
        seq = kl_key_row_seq(key);
        key.len -= SEQ_BYTES;
    }
    if (seq <= 0) {
        return fail_corrupt(x, err);
    }
    KL_GROW(c->ahead, c->cap, c->n + 1);
    c->ahead[c->n++] = (struct kl__entry){.key.len = key.len, .seq = seq};
    kl_buf_slice(&c->keys, key);
    return KL_OK;
}

static void set_bytes(struct kl_buf *b, struct kl_slice bytes) {
    kl_buf_clear(b);
    kl_buf_slice(b, bytes);
}

static void set_key_pointers(struct kl__cursor *c) {
    const char *at = c->keys.data;
    for (size_t i = 0; i < c->n && !c->keys.failed; at += c->ahead[i++].key.len) {
        c->ahead[i].key.ptr = at;
    }
}

/* Reads up to c->readahead entries in ascending order. `in_place` means that the iterator is still on this cursor's
 * last entry, so no seek is needed. */
static enum kl_rc read_forward(struct kl__cursor *c, bool in_place, struct kl_err *err) {
    struct kl__entries *x = c->entries;
    if (!in_place) {
        kl_iter_seek(x->it, c->resume.len > 0 ? kl_buf_view(&c->resume) : kl_key_view(&x->from));
    }
    if (c->resume.len > 0 && kl_iter_valid(x->it)) {
        kl_iter_next(x->it);
    }
    for (; is_below(x->it, kl_key_view(&x->to)); kl_iter_next(x->it)) {
        KL_TRY(copy_entry(c, err));
        if (c->n == c->readahead) {
            set_bytes(&c->resume, kl_iter_key(x->it));
            x->positioned = c;
            return KL_OK;
        }
    }
    c->ended = true;
    return kl_iter_status(x->it, err);
}

/* Computes a - b into `len` bytes, treating both keys as base-256 fractions. Returns false if the result is
 * negative. */
static bool subtract(struct kl_slice a, struct kl_slice b, size_t len, char *ret) {
    int borrow = 0;
    for (size_t i = len; i-- > 0;) {
        int digit = (i < a.len ? (uint8_t)a.ptr[i] : 0) - (i < b.len ? (uint8_t)b.ptr[i] : 0) - borrow;
        borrow = digit < 0;
        ret[i] = (char)digit;
    }
    return borrow == 0;
}

static void double_span(struct kl_buf *span) {
    int carry = 0;
    for (size_t i = span->len; i-- > 0;) {
        int digit = (uint8_t)span->data[i] * 2 + carry;
        carry = digit >> 8;
        span->data[i] = (char)digit;
    }
}

/* Reads up to c->readahead entries by iterating backward. If the refill is large enough, stores the key distance that
 * it covered in c->span. */
static enum kl_rc read_backward(struct kl__cursor *c, bool in_place, struct kl_err *err) {
    struct kl__entries *x = c->entries;
    if (in_place) {
        kl_iter_prev(x->it);
    } else {
        kl__iter_before(x->it, c->resume.len > 0 ? kl_buf_view(&c->resume) : kl_key_view(&x->to));
    }
    for (; kl_iter_valid(x->it) && kl_slice_cmp(kl_iter_key(x->it), kl_key_view(&x->from)) >= 0; kl_iter_prev(x->it)) {
        KL_TRY(copy_entry(c, err));
        if (c->n == c->readahead) {
            struct kl_key span;
            span.len = (uint16_t)KL_MAX(c->resume.len, kl_iter_key(x->it).len);
            if (c->readahead >= ESTIMATE_MIN_ENTRIES &&
                subtract(kl_buf_view(&c->resume), kl_iter_key(x->it), span.len, span.data)) {
                set_bytes(&c->span, kl_key_view(&span));
            }
            set_bytes(&c->resume, kl_iter_key(x->it));
            x->positioned = c;
            return KL_OK;
        }
    }
    c->ended = true;
    return kl_iter_status(x->it, err);
}

/* Reads, in ascending order, the entries within the distance c->span below the previous refill. Leaves the buffer empty
 * if that interval holds far more entries than expected. */
static enum kl_rc read_estimated_span(struct kl__cursor *c, struct kl_err *err) {
    struct kl__entries *x = c->entries;
    struct kl_key guess;
    guess.len = (uint16_t)c->span.len;
    bool inside = subtract(kl_buf_view(&c->resume), kl_buf_view(&c->span), guess.len, guess.data) &&
                  kl_slice_cmp(kl_key_view(&guess), kl_key_view(&x->from)) > 0;
    struct kl_slice begin = kl_key_view(inside ? &guess : &x->from);
    x->positioned = NULL;
    for (kl_iter_seek(x->it, begin); is_below(x->it, kl_buf_view(&c->resume)); kl_iter_next(x->it)) {
        if (c->n == 4 * c->readahead) {
            c->n = 0;
            kl_buf_clear(&c->keys);
            return KL_OK;
        }
        KL_TRY(copy_entry(c, err));
    }
    KL_TRY(kl_iter_status(x->it, err));
    set_bytes(&c->resume, begin);
    c->ended = !inside;
    if (c->n < c->readahead * 2 / 3) {
        double_span(&c->span);
    }
    return KL_OK;
}

/* Fills the read-ahead buffer from the store. A backward cursor uses its distance estimate if it has one, and iterates
 * backward if that yields no entries. */
static enum kl_rc refill_from_store(struct kl__cursor *c, struct kl_err *err) {
    bool in_place = c->entries->positioned == c && c->resume.len > 0;
    kl_buf_clear(&c->keys);
    if (!in_place && !narrow_to(c->entries, c->range)) {
        c->ended = true;
        return KL_OK;
    }
    c->entries->positioned = NULL;
    if (c->span.len > 0) {
        KL_TRY(read_estimated_span(c, err));
        set_key_pointers(c);
        for (size_t i = 0; i < c->n / 2; i++) {
            struct kl__entry first = c->ahead[i];
            c->ahead[i] = c->ahead[c->n - 1 - i];
            c->ahead[c->n - 1 - i] = first;
        }
        if (c->n > 0 || c->ended) {
            return KL_OK;
        }
        kl_buf_clear(&c->span);
        in_place = false;
    }
    if (c->backward) {
        KL_TRY(read_backward(c, in_place, err));
    } else {
        KL_TRY(read_forward(c, in_place, err));
    }
    set_key_pointers(c);
    return KL_OK;
}

/* ---- operations on both cached and stored indexes ---- */

enum kl_rc kl__entries_count(
    struct kl__entries *x, struct kl__key_range range, uint64_t max, uint64_t *ret, struct kl_err *err) {
    if (kl__entries_in_memory(x)) {
        *ret = kl__index_count(&x->reader, range, max);
        return KL_OK;
    }
    *ret = 0;
    if (max == 0 || !narrow_to(x, range)) {
        return KL_OK;
    }
    for (kl_iter_seek(x->it, kl_key_view(&x->from)); is_below(x->it, kl_key_view(&x->to)); kl_iter_next(x->it)) {
        x->cost++;
        if (++*ret == max) {
            break;
        }
        if (*ret % 4096 == 0 && x->partition.until != NULL) {
            KL_TRY(kl_deadline_check(x->partition.until, err));
        }
    }
    return kl_iter_status(x->it, err);
}

enum kl_rc kl__entries_find(struct kl__entries *x, struct kl_slice key, struct kl__entry *ret, struct kl_err *err) {
    const struct kl__partition *p = &x->partition;
    if (kl__entries_in_memory(x)) {
        return kl__index_read_key(&x->reader, key, ret) ? KL_OK : KL_E_NOT_FOUND;
    }
    enum kl_cf cf = x->index != 0 ? KL_CF_IDX : KL_CF_PK;
    struct kl_key full_key;
    struct kl_pinned pinned = {0};
    struct kl_buf copy = {0};
    build_full_key(x, key, &full_key);
    x->cost += KL__COST_GET;
    enum kl_rc rc = p->batch != NULL
                        ? kl_batch_get(p->batch, cf, kl_key_view(&full_key), &copy, err)
                        : kl_kv_get(p->engine->options.store, p->snap, cf, kl_key_view(&full_key), &pinned, err);
    *ret = (struct kl__entry){.key = key};
    if (rc == KL_OK) {
        ret->seq = seq_in_value(x, p->batch != NULL ? kl_buf_view(&copy) : pinned.value);
        rc = ret->seq > 0 ? KL_OK : fail_corrupt(x, err);
    }
    kl_pinned_release(&pinned);
    kl_buf_deinit(&copy);
    return rc;
}

void kl__cursor_seek(struct kl__cursor *c, struct kl__entries *x, struct kl__key_range range, bool backward) {
    c->entries = x;
    c->range = range;
    c->backward = backward;
    c->ended = false;
    c->i = c->n = c->readahead = 0;
    kl_buf_clear(&c->resume);
    kl_buf_clear(&c->span);
}

static enum kl_rc refill_from_memory(struct kl__cursor *c) {
    const struct kl__entry last = c->n > 0 ? c->ahead[c->n - 1] : (struct kl__entry){0};
    c->readahead = c->readahead == 0 ? FIRST_CACHED_READAHEAD : KL_MIN(c->readahead * 2, (size_t)MAX_CACHED_READAHEAD);
    KL_GROW(c->ahead, c->cap, c->readahead);
    c->i = 0;
    c->n = kl__index_read(
        &c->entries->reader, c->range, c->backward, last.seq != 0 ? &last : NULL, c->readahead, c->ahead);
    c->ended = c->n < c->readahead;
    return c->n > 0 ? KL_OK : KL_E_END;
}

enum kl_rc kl__cursor_refill(struct kl__cursor *c, struct kl_err *err) {
    if (!c->ended && kl__entries_in_memory(c->entries)) {
        return refill_from_memory(c);
    }
    c->i = c->n = 0;
    if (c->ended) {
        return KL_E_END;
    }
    c->readahead = c->readahead == 0 ? FIRST_READAHEAD : KL_MIN(c->readahead * 2, (size_t)MAX_READAHEAD);
    enum kl_rc rc = refill_from_store(c, err);
    c->entries->cost += c->n;
    if (rc == KL_OK && (c->keys.failed || c->resume.failed || c->span.failed)) {
        rc = kl_fail_memory(err);
    }
    if (rc != KL_OK) {
        c->n = 0;
        return rc;
    }
    return c->n > 0 ? KL_OK : KL_E_END;
}

void kl__cursor_deinit(struct kl__cursor *c) {
    free(c->ahead);
    kl_buf_deinit(&c->keys);
    kl_buf_deinit(&c->resume);
    kl_buf_deinit(&c->span);
    *c = (struct kl__cursor){0};
}
