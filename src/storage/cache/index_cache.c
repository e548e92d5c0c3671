/* The in-memory primary key or index of a cached partition. Entries are sorted by key and _seq, and are stored in pages
 * under a single sorted page list.
 *
 * Each entry is derived from a cached row and points to it, so the index stays correct as long as the rows do. An entry
 * becomes visible at its row's _seq, and is marked dead with the _seq of the change that removes the row. Each page
 * tracks its number of live entries, so a count needs to examine only the pages at both ends of the range and those
 * that changed after the reader's stamp.
 *
 * When a page has many dead entries, those that no open reader can see are removed. A later reader whose stamp precedes
 * such a removal is rejected, and reads the store instead.
 *
 * Readers hold the latch in shared mode while they copy a run of entries, and the writer thread holds it exclusively
 * for one change. Keys and rows never move, but the row of a dead entry may have been freed (cached_rows.c). */
#include "storage/cache/index_cache.h"

#include "catalog/index.h"
#include "storage/cache/internal.h"

#include <stdlib.h>

#define PAGE_ENTRIES 128
#define BUILT_ENTRIES 112                  /* number of entries in a newly built page */
#define PRUNE_THRESHOLD 16                 /* number of dead entries in a page that triggers pruning */
#define KEYS_FIRST_BYTES ((size_t)2 << 10) /* unless the first key is longer */
#define KEYS_MAX_BYTES ((size_t)256 << 10)
/* time that a statement has between taking its snapshot and opening the index, before dead entries that it needs may be
 * removed */
#define GRACE_MS 20

struct entry {
    uint64_t head[2];  /* the key's first 16 bytes as integers, so that most comparisons need not read the full key */
    int64_t seq, dead; /* _seq of the row, and of the change that removed it (0 while the row is live) */
    const char *key, *row;
    uint32_t key_len, row_len;
};
struct page {
    /* separator key of the page: less than or equal to its first entry, and greater than all entries of the previous
     * page; unused in the first page */
    struct entry low;
    struct entry *entries; /* array with a capacity of PAGE_ENTRIES */
    uint32_t n, n_dead;
    int64_t changed; /* no entry of the page was inserted or marked dead after this _seq */
};
#define PAGE_BYTES (PAGE_ENTRIES * sizeof(struct entry) + 2 * sizeof(struct page))
struct keys {
    struct keys *next;
    size_t used, cap;
    char bytes[];
};
struct columns {
    size_t n;
    uint16_t at[KL_INDEX_COLS_MAX];
};

struct kl__cached_index {
    struct kl__cached_index *next; /* next index of the same partition */
    struct kl__cached_partition *partition;
    uint32_t id;
    size_t n_cols;
    struct kl_layout_col cols[KL_INDEX_COLS_MAX]; /* the column definitions at the time the index was built */
    /* protected by the partition's lock */
    struct keys *keys;
    size_t bytes;
    /* The following fields are protected by `latch`. */
    pthread_rwlock_t latch;
    struct page *pages; /* sorted array of pages; always has at least one */
    size_t n_pages, cap_pages;
    size_t hand; /* index of the page that prune_next most recently checked for dead entries */
    /* readers_lock protects the list of open readers; no other lock may be acquired while it is held */
    pthread_mutex_t readers_lock;
    struct kl__index_reader *readers;
    /* earliest _seq as of which the index can be read, or INVALIDATED if it cannot be read at all */
    _Atomic int64_t since;
};
#define INVALIDATED INT64_MAX

/* ---- ordering and search ---- */

static struct entry init_entry(struct kl_slice key, int64_t seq) {
    struct entry e = {.seq = seq, .key = key.ptr, .key_len = (uint32_t)key.len};
    if (key.len > 0) {
        memcpy(e.head, key.ptr, KL_MIN(key.len, sizeof(e.head)));
    }
    e.head[0] = __builtin_bswap64(e.head[0]);
    e.head[1] = __builtin_bswap64(e.head[1]);
    return e;
}

static inline bool is_before(const struct entry *a, const struct entry *b) {
    if (a->head[0] != b->head[0]) {
        return a->head[0] < b->head[0];
    }
    if (a->head[1] != b->head[1]) {
        return a->head[1] < b->head[1];
    }
    size_t len = KL_MIN(a->key_len, b->key_len), head_len = sizeof(a->head);
    int order = len > head_len ? memcmp(a->key + head_len, b->key + head_len, len - head_len) : 0;
    if (order != 0) {
        return order < 0;
    }
    return a->key_len != b->key_len ? a->key_len < b->key_len : a->seq < b->seq;
}

static int compare_entries(const void *a, const void *b) { return is_before(a, b) ? -1 : a != b; }

/* A position between two entries. `i` may equal the number of entries in the page. */
struct position {
    size_t page, i;
};

/* Returns the position of the first entry that is not less than `e`, within the page where `e` belongs. */
static struct position search(const struct kl__cached_index *x, const struct entry *e) {
    struct position at = {0, 0};
    for (size_t n = x->n_pages; n > 1; n -= n / 2) {
        at.page += is_before(e, &x->pages[at.page + n / 2].low) ? 0 : n / 2;
    }
    const struct page *p = &x->pages[at.page];
    for (size_t end = p->n; at.i < end;) {
        size_t mid = (at.i + end) / 2;
        /* prefetch both entries that the next step of the binary search may compare */
        __builtin_prefetch(&p->entries[(at.i + mid) / 2]);
        __builtin_prefetch(&p->entries[(mid + 1 + end) / 2]);
        if (is_before(&p->entries[mid], e)) {
            at.i = mid + 1;
        } else {
            end = mid;
        }
    }
    return at;
}

static struct position search_end(const struct kl__cached_index *x, struct kl_slice to) {
    struct entry bound = init_entry(to, 0);
    return to.ptr != NULL ? search(x, &bound) : (struct position){x->n_pages - 1, x->pages[x->n_pages - 1].n};
}

/* ---- reading ---- */

static inline bool is_live(const struct entry *e, int64_t stamp) {
    return e->seq <= stamp && (e->dead == 0 || e->dead > stamp);
}

static inline struct kl__entry export_entry(const struct entry *e) {
    __builtin_prefetch(e->row);
    __builtin_prefetch(e->row + 64);
    return (struct kl__entry){kl_slice(e->key, e->key_len), e->seq, kl_slice(e->row, e->row_len)};
}

/* Copies up to `max` live entries into `ret`, starting at `from` and stopping before the key `to`. Returns their
 * number. The caller holds the latch. */
static size_t read_forward(
    const struct kl__index_reader *r, const struct entry *from, struct kl_slice to, size_t max, struct kl__entry *ret) {
    const struct kl__cached_index *x = r->index;
    const struct entry end = init_entry(to, 0);
    size_t n = 0;
    for (struct position at = search(x, from); at.page < x->n_pages; at.page++, at.i = 0) {
        for (const struct page *p = &x->pages[at.page]; at.i < p->n; at.i++) {
            const struct entry *e = &p->entries[at.i];
            if (n == max || (to.ptr != NULL && !is_before(e, &end))) {
                return n;
            }
            if (is_live(e, r->stamp)) {
                ret[n++] = export_entry(e);
            }
        }
    }
    return n;
}

/* Copies up to `max` live entries that precede `at` into `ret`, in descending order down to the key `from`. Returns
 * their number. The caller holds the latch. */
static size_t read_backward(
    const struct kl__index_reader *r, struct position at, struct kl_slice from, size_t max, struct kl__entry *ret) {
    const struct kl__cached_index *x = r->index;
    const struct entry begin = init_entry(from, 0);
    for (size_t n = 0;; at.i = x->pages[--at.page].n) {
        while (at.i > 0) {
            const struct entry *e = &x->pages[at.page].entries[--at.i];
            if (n == max || is_before(e, &begin)) {
                return n;
            }
            if (is_live(e, r->stamp)) {
                ret[n++] = export_entry(e);
            }
        }
        if (at.page == 0) {
            return n;
        }
    }
}

size_t kl__index_read(const struct kl__index_reader *r, struct kl__key_range range, bool backward,
    const struct kl__entry *last, size_t max, struct kl__entry *ret) {
    struct kl__cached_index *x = r->index;
    const struct entry from = last != NULL ? init_entry(last->key, last->seq + !backward) : init_entry(range.from, 0);
    pthread_rwlock_rdlock(&x->latch);
    size_t n;
    if (backward) {
        struct position start = last != NULL ? search(x, &from) : search_end(x, range.to);
        n = read_backward(r, start, range.from, max, ret);
    } else {
        n = read_forward(r, &from, range.to, max, ret);
    }
    pthread_rwlock_unlock(&x->latch);
    return n;
}

/* Searches backward from the newest entry, because a frequently updated key has many dead entries before the live
 * one. */
bool kl__index_read_key(const struct kl__index_reader *r, struct kl_slice key, struct kl__entry *ret) {
    const struct entry end = init_entry(key, r->stamp + 1);
    pthread_rwlock_rdlock(&r->index->latch);
    bool found = read_backward(r, search(r->index, &end), key, 1, ret) == 1;
    pthread_rwlock_unlock(&r->index->latch);
    return found;
}

uint64_t kl__index_count(const struct kl__index_reader *r, struct kl__key_range range, uint64_t max) {
    struct kl__cached_index *x = r->index;
    const struct entry from = init_entry(range.from, 0);
    uint64_t n = 0;
    pthread_rwlock_rdlock(&x->latch);
    struct position end = search_end(x, range.to);
    for (struct position at = search(x, &from); at.page <= end.page && n < max; at.page++, at.i = 0) {
        const struct page *p = &x->pages[at.page];
        size_t to = at.page == end.page ? end.i : p->n;
        if (at.i < to && p->changed <= r->stamp && (p->n_dead == 0 || to - at.i == p->n)) {
            n += to - at.i - p->n_dead;
            continue;
        }
        for (; at.i < to; at.i++) {
            n += is_live(&p->entries[at.i], r->stamp);
        }
    }
    pthread_rwlock_unlock(&x->latch);
    return KL_MIN(n, max);
}

/* ---- index definitions ---- */

/* Returns the columns of an index, or of the primary key if `id` is 0. The list is empty if the table has no such
 * B-tree index, and for a partial or expression index, which is always read from the store. */
static struct columns columns_of(const struct kl_table *t, uint32_t id) {
    const struct kl_index *ix = id != 0 ? kl_table_index(t, id) : NULL;
    struct columns c = {.n = 0};
    if (id == 0) {
        c.n = t->n_pk;
    } else if (ix != NULL && ix->method == KL_INDEX_BTREE && !kl_index_is_computed(ix)) {
        c.n = ix->n_cols;
    }
    for (size_t i = 0; i < c.n; i++) {
        c.at[i] = ix != NULL ? ix->cols[i] : t->pk[i];
    }
    return c;
}

/* Returns true if the index's columns have the same ids and types in this table version, so that rows encode to the
 * same keys. */
static bool matches_table(const struct kl__cached_index *x, const struct kl_table *t, const struct columns *c) {
    for (size_t i = 0; i < c->n && c->n == x->n_cols; i++) {
        const struct kl_column *col = &t->cols[c->at[i]];
        if (col->id != x->cols[i].column_id || !kl_type_same(col->type, x->cols[i].type)) {
            return false;
        }
    }
    return c->n == x->n_cols;
}

static struct kl__cached_index *find_index(
    const struct kl__cached_partition *p, const struct kl_table *t, uint32_t id) {
    struct columns c = columns_of(t, id);
    struct kl__cached_index *x = p->indexes;
    while (x != NULL && !(x->id == id && x->since != INVALIDATED && matches_table(x, t, &c))) {
        x = x->next;
    }
    return x;
}

bool kl__cached_index_exists(const struct kl__cached_partition *p, const struct kl_table *t, uint32_t id) {
    return find_index(p, t, id) != NULL;
}

bool kl__index_reader_open(
    struct kl__index_reader *r, struct kl__cached_partition *p, const struct kl_table *t, uint32_t id, int64_t stamp) {
    struct kl__cached_index *x = find_index(p, t, id);
    *r = (struct kl__index_reader){.stamp = stamp};
    if (x == NULL) {
        return false;
    }
    pthread_mutex_lock(&x->readers_lock);
    if (stamp >= x->since) {
        r->index = x;
        r->next = x->readers;
        r->from = &x->readers;
        if (r->next != NULL) {
            r->next->from = &r->next;
        }
        x->readers = r;
    }
    pthread_mutex_unlock(&x->readers_lock);
    return r->index != NULL;
}

void kl__index_reader_close(struct kl__index_reader *r) {
    if (r->index != NULL) {
        pthread_mutex_lock(&r->index->readers_lock);
        *r->from = r->next;
        if (r->next != NULL) {
            r->next->from = r->from;
        }
        pthread_mutex_unlock(&r->index->readers_lock);
        r->index = NULL;
    }
}

/* ---- creating entries ---- */

static bool charge_index(struct kl__cached_index *x, size_t bytes) {
    bool fits = kl__cached_partition_charge(x->partition, bytes);
    x->bytes += fits ? bytes : 0;
    return fits;
}

/* State for encoding the index keys of rows. */
struct encoder {
    const struct kl_table *table;
    struct columns cols;
    bool primary;
    struct kl_arena values; /* holds column values that had to be cast */
    char key[KL_PK_MAX + 1];
};

static void encoder_init(struct encoder *k, const struct kl_table *t, uint32_t id) {
    k->table = t;
    k->cols = columns_of(t, id);
    k->primary = id == 0;
    kl_arena_init(&k->values, KL_ROW_MAX_BYTES);
}

/* Builds the index entry for a row. Its key points into the encoder and is valid until the next call. Returns false if
 * the row cannot be decoded or its key cannot be encoded. */
static bool encode_entry(struct encoder *k, struct kl_slice row, int64_t seq, struct entry *ret) {
    struct kl_val vals[KL_INDEX_COLS_MAX];
    struct kl_row_view view;
    struct kl_buf key = kl_buf_on(k->key, sizeof(k->key));
    struct kl_arena_mark mark = kl_arena_mark(&k->values);
    enum kl_rc rc = kl_table_open_row(k->table, row, seq, &view);
    for (size_t i = 0; rc == KL_OK && i < k->cols.n; i++) {
        rc = kl_table_get(k->table, &view, k->cols.at[i], &k->values, &vals[i]);
    }
    if (rc == KL_OK && k->primary) {
        rc = kl_table_encode_pk(k->table, vals, &key, NULL);
    } else if (rc == KL_OK) {
        rc = kl_index_encode(vals, k->cols.n, kl_table_any_scale(k->table, k->cols.at, k->cols.n), &key, NULL);
    }
    kl_arena_rewind(&k->values, mark);
    *ret = init_entry(kl_buf_view(&key), seq);
    ret->row = row.ptr;
    ret->row_len = (uint32_t)row.len;
    return rc == KL_OK;
}

/* Copies the entry's key into the index's permanent key storage. Returns false if there is no space. */
static bool store_key(struct kl__cached_index *x, struct entry *e) {
    if (x->keys == NULL || x->keys->cap - x->keys->used < e->key_len) {
        size_t cap = x->keys != NULL ? KL_MIN(2 * x->keys->cap, KEYS_MAX_BYTES) : KEYS_FIRST_BYTES;
        cap = KL_MAX(cap, (size_t)e->key_len);
        if (!charge_index(x, sizeof(struct keys) + cap)) {
            return false;
        }
        struct keys *more = kl_xmalloc(sizeof(*more) + cap);
        *more = (struct keys){.next = x->keys, .cap = cap};
        x->keys = more;
    }
    e->key = memcpy(x->keys->bytes + x->keys->used, e->key, e->key_len);
    x->keys->used += e->key_len;
    return true;
}

/* Inserts a new page with these entries at pages[at]. The caller has already charged its memory. */
static void add_page(struct kl__cached_index *x, size_t at, const struct entry *entries, size_t n, int64_t changed) {
    struct page p = {.entries = kl_xmalloc(PAGE_ENTRIES * sizeof(*entries)), .n = (uint32_t)n, .changed = changed};
    for (size_t i = 0; i < n; i++) {
        p.entries[i] = entries[i];
        p.n_dead += entries[i].dead != 0;
    }
    p.low = n > 0 ? entries[0] : p.low;
    KL_GROW(x->pages, x->cap_pages, x->n_pages + 1);
    memmove(&x->pages[at + 1], &x->pages[at], (x->n_pages++ - at) * sizeof(p));
    x->pages[at] = p;
}

/* ---- modifying the index; the latch is held exclusively ---- */

/* Removes the dead entries that no reader can see from a page, and removes the page if it becomes empty. */
static void prune_page(struct kl__cached_index *x, size_t at, int64_t committed) {
    struct page *p = &x->pages[at];
    int64_t before_grace = kl_snowflake_floor(kl_clock_wall_ms() - GRACE_MS);
    int64_t horizon = KL_MIN(committed, before_grace);
    uint32_t n_remaining = 0;
    pthread_mutex_lock(&x->readers_lock);
    for (const struct kl__index_reader *r = x->readers; r != NULL; r = r->next) {
        horizon = KL_MIN(horizon, r->stamp);
    }
    for (uint32_t i = 0; i < p->n; i++) {
        const struct entry *e = &p->entries[i];
        if (e->dead == 0 || e->dead > horizon) {
            p->entries[n_remaining++] = *e;
        } else if (e->dead > x->since) {
            x->since = e->dead;
        }
    }
    pthread_mutex_unlock(&x->readers_lock);
    p->n_dead -= p->n - n_remaining;
    p->n = n_remaining;
    if (n_remaining == 0 && x->n_pages > 1) {
        free(p->entries);
        memmove(p, p + 1, (--x->n_pages - at) * sizeof(*p));
        x->bytes -= PAGE_BYTES;
        kl__cached_partition_refund(x->partition, PAGE_BYTES);
    }
}

/* Checks the next page in round-robin order and prunes it if necessary. This reclaims pages whose entries were all
 * deleted together, and which receive no later change that would prune them. */
static void prune_next(struct kl__cached_index *x, int64_t committed) {
    x->hand = x->hand + 1 < x->n_pages ? x->hand + 1 : 0;
    const struct page *p = &x->pages[x->hand];
    if (p->changed <= committed && (p->n_dead >= PRUNE_THRESHOLD || (p->n_dead > 0 && p->n_dead == p->n))) {
        prune_page(x, x->hand, committed);
    }
}

/* Inserts an entry, pruning or splitting its page if the page is full. Returns false if there is no space for a new
 * page. */
static bool insert_entry(struct kl__cached_index *x, const struct entry *e, int64_t committed) {
    struct position at = search(x, e);
    if (x->pages[at.page].n == PAGE_ENTRIES && x->pages[at.page].n_dead > 0) {
        prune_page(x, at.page, committed);
        at = search(x, e);
    }
    struct page *p = &x->pages[at.page];
    if (p->n == PAGE_ENTRIES) { /* split the page; when appending at the end, leave the old page nearly full */
        size_t split_at = at.page + 1 == x->n_pages && at.i == PAGE_ENTRIES ? BUILT_ENTRIES : PAGE_ENTRIES / 2;
        if (!charge_index(x, PAGE_BYTES)) {
            return false;
        }
        add_page(x, at.page + 1, p->entries + split_at, PAGE_ENTRIES - split_at, p->changed);
        p = &x->pages[at.page];
        p->n = (uint32_t)split_at;
        p->n_dead -= p[1].n_dead;
        at = search(x, e);
        p = &x->pages[at.page];
    }
    memmove(&p->entries[at.i + 1], &p->entries[at.i], (p->n++ - at.i) * sizeof(*e));
    p->entries[at.i] = *e;
    p->changed = e->seq;
    return true;
}

static bool mark_entry_dead(struct kl__cached_index *x, const struct entry *e, const struct kl__index_change *c) {
    struct position at = search(x, e);
    struct page *p = &x->pages[at.page];
    if (at.i == p->n || p->entries[at.i].seq != e->seq) {
        return false;
    }
    p->entries[at.i].dead = p->changed = c->seq;
    if (++p->n_dead % PRUNE_THRESHOLD == 0) {
        prune_page(x, at.page, c->committed);
    }
    prune_next(x, c->committed);
    return true;
}

bool kl__cached_index_change(struct kl__cached_index *x, const struct kl__index_change *c) {
    struct encoder k;
    struct entry e;
    encoder_init(&k, c->table, x->id);
    bool ok = matches_table(x, c->table, &k.cols);
    pthread_rwlock_wrlock(&x->latch);
    if (ok && c->old_row.len > 0) {
        ok = encode_entry(&k, c->old_row, c->prev_seq, &e) && mark_entry_dead(x, &e, c);
    }
    if (ok && c->row.len > 0) {
        ok = encode_entry(&k, c->row, c->seq, &e) && store_key(x, &e) && insert_entry(x, &e, c->committed);
    }
    pthread_rwlock_unlock(&x->latch);
    kl_arena_deinit(&k.values);
    return ok;
}

/* Frees the index's pages and keys, and returns the bytes that were charged for them. */
static size_t empty_index(struct kl__cached_index *x) {
    size_t bytes = x->bytes;
    while (x->n_pages > 0) {
        free(x->pages[--x->n_pages].entries);
    }
    for (struct keys *next; x->keys != NULL; x->keys = next) {
        next = x->keys->next;
        free(x->keys);
    }
    free(x->pages);
    x->pages = NULL;
    x->bytes = 0;
    return bytes;
}

/* An invalidated index is emptied by the first change that finds it without readers. */
void kl__cached_indexes_change(struct kl__cached_partition *p, const struct kl__index_change *c) {
    for (struct kl__cached_index *x = p->indexes; x != NULL; x = x->next) {
        if (x->bytes == 0 || (x->since != INVALIDATED && kl__cached_index_change(x, c))) {
            continue;
        }
        pthread_mutex_lock(&x->readers_lock);
        x->since = INVALIDATED;
        bool unread = x->readers == NULL;
        pthread_mutex_unlock(&x->readers_lock);
        if (unread) {
            kl__cached_partition_refund(p, empty_index(x));
        }
    }
}

/* ---- building ---- */

/* Creates the sorted entries of all live rows in `all`, which must have space for every row of the partition. Returns
 * false on failure. */
static bool collect_entries(struct kl__cached_index *x, const struct kl_table *t, struct entry *all, size_t *ret_n) {
    struct kl__cached_partition_pos pos;
    struct encoder k;
    struct kl_slice row;
    int64_t seq;
    size_t n = 0;
    bool ok = true, sorted = true;
    encoder_init(&k, t, x->id);
    kl__cached_partition_start(x->partition, x->since, 0, 0, false, &pos);
    for (; ok && kl__cached_partition_next(x->partition, &pos, &seq, &row); n++) {
        ok = encode_entry(&k, row, seq, &all[n]) && store_key(x, &all[n]);
        sorted = sorted && (n == 0 || is_before(&all[n - 1], &all[n]));
    }
    kl_arena_deinit(&k.values);
    if (ok && !sorted) {
        qsort(all, n, sizeof(*all), compare_entries);
    }
    *ret_n = n;
    return ok;
}

static bool populate_index(struct kl__cached_index *x, const struct kl_table *t) {
    size_t max = x->partition->rows, n_charged = max / BUILT_ENTRIES + 1, n;
    if (!charge_index(x, n_charged * PAGE_BYTES)) {
        return false;
    }
    struct entry *all = kl_xmalloc((max + 1) * sizeof(*all));
    bool ok = collect_entries(x, t, all, &n);
    for (size_t i = 0; ok && (i < n || i == 0); i += BUILT_ENTRIES) {
        add_page(x, x->n_pages, all + i, KL_MIN(n - i, (size_t)BUILT_ENTRIES), x->since);
    }
    free(all);
    x->bytes -= (n_charged - x->n_pages) * PAGE_BYTES;
    kl__cached_partition_refund(x->partition, (n_charged - x->n_pages) * PAGE_BYTES);
    return ok;
}

struct kl__cached_index *kl__cached_index_new(
    struct kl__cached_partition *p, const struct kl_table *t, uint32_t id, int64_t stamp) {
    struct kl__cached_index *x = kl_xcalloc(1, sizeof(*x));
    struct columns c = columns_of(t, id);
    pthread_rwlockattr_t attr;
    x->partition = p;
    x->id = id;
    x->since = stamp;
    for (; x->n_cols < c.n; x->n_cols++) {
        x->cols[x->n_cols] = (struct kl_layout_col){t->cols[c.at[x->n_cols]].id, t->cols[c.at[x->n_cols]].type};
    }
    pthread_rwlockattr_init(&attr); /* prefer writers, or overlapping readers would starve commits */
    pthread_rwlockattr_setkind_np(&attr, PTHREAD_RWLOCK_PREFER_WRITER_NONRECURSIVE_NP);
    pthread_rwlock_init(&x->latch, &attr);
    pthread_rwlockattr_destroy(&attr);
    pthread_mutex_init(&x->readers_lock, NULL);
    if (c.n == 0 || !populate_index(x, t)) {
        kl__cached_partition_refund(p, kl__cached_index_free(x));
        return NULL;
    }
    return x;
}

void kl__cached_index_publish(struct kl__cached_index *x) {
    x->next = x->partition->indexes;
    x->partition->indexes = x;
}

size_t kl__cached_index_free(struct kl__cached_index *x) {
    size_t bytes = 0;
    for (struct kl__cached_index *next; x != NULL; x = next) {
        next = x->next;
        bytes += empty_index(x);
        pthread_rwlock_destroy(&x->latch);
        pthread_mutex_destroy(&x->readers_lock);
        free(x);
    }
    return bytes;
}
