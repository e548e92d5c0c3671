/* Batches: uncommitted changes that can be read as if they were committed.
 *
 * The changes are stored in one buffer in the format of RocksDB's write batch, so a commit needs no conversion:
 *
 *   u64 sequence (0; RocksDB sets it) | u32 number of operations | operations
 *   put:     u8 5 | varint family | varint length, key | varint length, value
 *   delete:  u8 4 | varint family | varint length, key
 *   range:   u8 14 | varint family | varint length, inclusive start | varint length, exclusive end
 *   marker:  u8 3 | varint length, (u8 length, key | value)     RocksDB's log data, which is not an operation
 *
 * A separate array records the kind of each operation and the offsets of its key and value. A chained hash table
 * indexes the array, newest operation first, so a lookup computes one hash, a write appends and a rollback truncates.
 * Operations enter the hash table only at the next lookup, because a long INSERT may never do one. They are sorted only
 * for iterators (batch_cursor.c).
 *
 * A borrowed value (batch_memory.h) is replaced with a pointer in the buffer, and kl_batch_sort reorders only the
 * array. The buffer is then not a valid write batch, and the commit has to copy the operations.
 *
 * A copy is a position in its source, whose buffers and indexes it shares. While a source has copies, it keeps the
 * buffers that it outgrows, so their iterators stay valid.
 *
 * A batch belongs to one thread. Writes cannot fail, because a batch is only memory and its size is bounded by the
 * commands that are admitted to it. */
#include "kv/batch_brief.h"
#include "kv/batch_cursor.h"
#include "kv/batch_memory.h"
#include "kv/batch_parts.h"
#include "kv/internal.h"
#include "kv/marker.h"
#include "kv/steps.h"
#include <stdlib.h>

#define LOG_DATA 3
#define PUT 5
#define DELETE 4
#define DELETE_RANGE 14
/* A batch that has grown beyond these limits frees its memory when it is cleared. They are low because each shard has
 * a permanent batch. */
#define KEEP_BYTES ((size_t)32 << 10)
#define KEEP_OPS 1024
#define FIRST_HEADS 64
/* Space for the records that a commit adds, so that they do not move a large batch. */
#define SPARE_BYTES 512
#define SPARE_OPS 8
/* At least RUN_OPS operations form a sorted run after iterators have scanned them RUN_SCANS times. */
#define RUN_OPS 128
#define RUN_SCANS 32
#define BRIEF_OPS 2048 /* number of operations that an iterator over a brief batch may scan or sort */
/* From these sizes on, the buffers and the hash table grow in smaller steps. */
#define LARGE_BUFFER_BYTES ((size_t)4 << 20)
#define MANY_HEADS ((size_t)1 << 16)
#define INDEX_BYTES 8 /* for each operation, in the hash table or in the arrays of kl_batch_sort, which replace it */

static_assert(KL_CF_COUNT < 16 && sizeof(struct kl_batch__op) == 20);

struct save_point {
    size_t n_ops, len, bytes;
    size_t times; /* number of save points set at this position with no write in between */
};

struct kl_batch {
    struct kl_kv *store;
    struct kl_snapshot *snap; /* snapshot that reads fall back to, or NULL for the latest state */
    char *rep;
    size_t len, cap;
    size_t bytes;     /* the size in RocksDB's format, which equals `len` unless is_indirect is set */
    bool is_indirect; /* the batch has been sorted, or has borrowed a value, since it was cleared */
    bool is_sorted;   /* the operations may have another order than in `rep` */
    struct kl_batch__op *ops;
    size_t n_ops, cap_ops;
    uint32_t *heads; /* for each bucket, 1 + index of its newest operation, or 0 if it is empty */
    size_t n_heads;  /* number of buckets; a power of two */
    size_t n_linked; /* ops[0..n_linked) are in the hash table */
    struct save_point *saves;
    size_t n_saves, cap_saves;
    struct kl_bulk *bulk; /* large commit (bulk.c) whose table files are ingested with this batch, or NULL; borrowed */
    size_t bulk_op;       /* index of the operation that writes the commit record of `bulk` */
    size_t range_op;      /* 1 + index of the first range deletion, or 0; can be stale after a rollback */
    /* for each column family, the table_bit of its operations, including rolled back ones */
    uint64_t tables[KL_CF_COUNT + 1];
    struct kl_batch *source;   /* for a copy, the batch that owns `rep` and `ops`; otherwise NULL */
    size_t n_copies, n_copied; /* the copies of this batch, and the number of operations in the oldest one */
    void **retired;            /* earlier values of `rep` and `ops`, which copies may use */
    size_t n_retired, cap_retired, retired_bytes;
    /* Run i has the operations from run_starts[i] up to run_starts[i + 1]. That part of `order` lists them by key. */
    uint32_t *order, run_starts[KL_BATCH__RUNS_MAX + 1];
    size_t n_runs, cap_order;
    unsigned n_scans; /* number of scans of the operations after the last run */
    bool is_brief;    /* see kl_batch_set_brief */
};

static void start(struct kl_batch *b) {
    b->n_heads = FIRST_HEADS;
    b->heads = kl_xcalloc(b->n_heads, sizeof(*b->heads));
    KL_GROW(b->rep, b->cap, 1024);
    memset(b->rep, 0, KL_BATCH__HEADER);
    b->len = b->bytes = KL_BATCH__HEADER;
}

struct kl_batch *kl_batch_new(struct kl_kv *s) {
    struct kl_batch *b = kl_xcalloc(1, sizeof(*b));
    b->store = s;
    start(b);
    return b;
}

struct kl_batch *kl_batch_copy(const struct kl_batch *b) {
    KL_ASSERT(b->source == NULL);
    struct kl_batch *c = kl_xmalloc(sizeof(*c));
    *c = (struct kl_batch){.store = b->store,
        .snap = b->snap,
        .rep = b->rep,
        .len = b->len,
        .bytes = b->bytes,
        .is_indirect = b->is_indirect,
        .is_sorted = b->is_sorted,
        .ops = b->ops,
        .n_ops = b->n_ops,
        .range_op = b->range_op,
        .source = (struct kl_batch *)b};
    if (c->source->n_copies++ == 0) {
        c->source->n_copied = b->n_ops;
    }
    memcpy(c->tables, b->tables, sizeof(c->tables));
    return c;
}

void kl_batch_free(struct kl_batch *b) {
    if (b != NULL && b->source != NULL) {
        struct kl_batch *source = b->source;
        source->n_copies--;
        while (source->n_copies == 0 && source->n_retired > 0) {
            free(source->retired[--source->n_retired]);
            source->retired_bytes = 0;
        }
        free(b);
    } else if (b != NULL) {
        KL_ASSERT(b->n_copies == 0);
        free(b->retired);
        free(b->order);
        free(b->rep);
        free(b->ops);
        free(b->heads);
        free(b->saves);
        free(b);
    }
}

void kl_batch_set_snapshot(struct kl_batch *b, struct kl_snapshot *snap) { b->snap = snap; }

/* ---- the hash table ---- */
static uint32_t hash_of(enum kl_cf cf, struct kl_slice key) { return (uint32_t)kl_slice_hash(key) * 4 + (uint32_t)cf; }

static uint32_t *head_of(const struct kl_batch *b, uint32_t hash) {
    return &b->heads[(hash ^ hash >> 16) & (b->n_heads - 1)];
}

static void link_op(struct kl_batch *b, size_t i) {
    uint32_t *head = head_of(b, b->ops[i].hash);
    kl_meter_add(KL_KV__SCAN_STEPS);
    b->ops[i].chain = *head;
    *head = (uint32_t)i + 1;
}

static void grow_heads(struct kl_batch *b, size_t n_ops) {
    while (n_ops > b->n_heads) {
        b->n_heads *= b->n_heads < MANY_HEADS ? 4 : 2;
    }
    free(b->heads);
    b->heads = kl_xcalloc(b->n_heads, sizeof(*b->heads));
    for (size_t i = 0; i < b->n_linked; i++) {
        link_op(b, i);
    }
}

static void link_new(struct kl_batch *b) {
    if (b->n_ops > b->n_heads) {
        grow_heads(b, b->n_ops);
    }
    for (; b->n_linked < b->n_ops; b->n_linked++) {
        struct kl_batch__op *op = &b->ops[b->n_linked];
        op->hash = hash_of(op->cf, kl_batch__key(b, op));
        link_op(b, b->n_linked);
    }
}

static const struct kl_batch__op *find(struct kl_batch *b, enum kl_cf cf, struct kl_slice key) {
    uint32_t hash = hash_of(cf, key);
    struct kl_batch *owner = b->source != NULL ? b->source : b;
    KL_ASSERT(b->n_ops <= owner->n_ops);
    link_new(owner);
    for (uint32_t at = *head_of(owner, hash); at > 0; at = owner->ops[at - 1].chain) {
        const struct kl_batch__op *op = &owner->ops[at - 1];
        if (at <= b->n_ops && op->hash == hash && op->cf == cf && !op->range &&
            kl_slice_eq(kl_batch__key(b, op), key)) {
            return op;
        }
    }
    return NULL;
}

/* ---- writing ---- */
static char *put_varint(char *p, size_t n) {
    for (; n >= 0x80; n >>= 7) {
        *p++ = (char)(n | 0x80);
    }
    *p++ = (char)n;
    return p;
}

static size_t varint_bytes(uint32_t n) { return n < 0x80 ? 1 : (size_t)(38 - __builtin_clz(n)) / 7; }

/* Returns the place of an operation's value, or of the pointer to a borrowed one. */
static char *value_slot(const struct kl_batch *b, const struct kl_batch__op *op) {
    return b->rep + op->key_at + op->key_len + (op->del ? 0 : varint_bytes(op->value_len));
}

size_t kl_batch__op_bytes(const struct kl_batch__op *op) {
    /* The kind and the column family need one byte each. */
    return 2 + varint_bytes(op->key_len) + op->key_len + (op->del ? 0 : varint_bytes(op->value_len) + op->value_len);
}

static char *put_bytes(struct kl_batch *b, char *p, struct kl_slice s, uint32_t *ret_at) {
    p = put_varint(p, s.len);
    *ret_at = (uint32_t)(p - b->rep);
    if (s.len > 0) {
        memcpy(p, s.ptr, s.len);
    }
    return p + s.len;
}

/* Returns one of 64 bits for the table ID with which the prefix of a partition ends. */
static uint64_t table_bit(struct kl_slice prefix) { return UINT64_C(1) << (uint8_t)prefix.ptr[prefix.len - 1] % 64; }

static void note_table(struct kl_batch *b, unsigned cf, struct kl_slice key) {
    b->tables[cf] |= key.len > sizeof(int64_t) ? table_bit(kl_slice_head(key, key.len - sizeof(int64_t))) : 0;
}

/* Moves the `used` bytes of one of the batch's buffers to a larger one, and returns that. */
static void *grow_buffer(struct kl_batch *b, void *old, size_t used, size_t size) {
    if (b->n_copies == 0 || old == NULL) {
        return kl_xrealloc(old, size);
    }
    KL_GROW(b->retired, b->cap_retired, b->n_retired + 1);
    b->retired[b->n_retired++] = old;
    b->retired_bytes += used;
    return memcpy(kl_xmalloc(size), old, used);
}

/* Returns the next size of a full buffer. realloc remaps a large one without copying it, so small steps are cheap, and
 * leave less unused memory for `ulimit -d` to count. A batch with copies keeps each earlier buffer. */
static size_t next_size(const struct kl_batch *b, size_t size) {
    return size + (size < LARGE_BUFFER_BYTES || b->n_copies > 0 ? size : size / 4);
}

/* Makes room for a total of `len` bytes and `n_ops` operations. */
static inline void reserve(struct kl_batch *b, size_t len, size_t n_ops) {
    KL_ASSERT(b->source == NULL);
    if (len > b->cap) {
        b->cap = KL_MAX(len, next_size(b, b->cap));
        b->rep = grow_buffer(b, b->rep, b->len, b->cap);
    }
    if (n_ops > b->cap_ops) {
        b->cap_ops = KL_MAX(n_ops, next_size(b, b->cap_ops * sizeof(*b->ops)) / sizeof(*b->ops) + 8);
        b->ops = grow_buffer(b, b->ops, b->n_ops * sizeof(*b->ops), b->cap_ops * sizeof(*b->ops));
    }
}

void kl_batch_reserve(struct kl_batch *b, size_t n_ops, size_t bytes) {
    reserve(b, b->len + bytes, b->n_ops + n_ops);
    if (b->n_ops + n_ops > b->n_heads) {
        grow_heads(b, b->n_ops + n_ops);
    }
    link_new(b);
}

/* Appends an operation and returns it. Reserves slot_len bytes for the value, which the caller fills in. A negative
 * value_len makes the operation a deletion. */
static inline struct kl_batch__op *add_with_slot(
    struct kl_batch *b, enum kl_cf cf, struct kl_slice key, int64_t value_len, size_t slot_len) {
    const size_t max_head = 1 + (size_t)3 * 5 + key.len, stored_len = (size_t)KL_MAX(value_len, 0);
    KL_ASSERT(KL_MAX(b->len + slot_len, b->bytes + stored_len) + max_head < UINT32_MAX);
    KL_ASSERT(key.len >> KL_BATCH_KEY_BITS == 0);
    kl_meter_add(KL_KV__WRITE_STEPS + max_head + stored_len);
    reserve(b, b->len + max_head + slot_len, b->n_ops + 1);

    uint32_t key_at;
    char *const first = b->rep + b->len, *p = first;
    *p++ = value_len < 0 ? DELETE : PUT;
    p = put_varint(p, b->store->cf_id[cf]);
    p = put_bytes(b, p, key, &key_at);
    p = value_len < 0 ? p : put_varint(p, stored_len);
    b->len += (size_t)(p - first) + slot_len;
    b->bytes += (size_t)(p - first) + stored_len;
    note_table(b, cf, key);

    struct kl_batch__op *op = &b->ops[b->n_ops++];
    *op = (struct kl_batch__op){.key_at = key_at,
        .value_len = (uint32_t)stored_len,
        .key_len = (uint32_t)key.len,
        .cf = cf,
        .del = value_len < 0};
    return op;
}

/* Appends an operation whose value is stored in the batch. */
static struct kl_batch__op *add(struct kl_batch *b, enum kl_cf cf, struct kl_slice key, int64_t value_len) {
    return add_with_slot(b, cf, key, value_len, (size_t)KL_MAX(value_len, 0));
}

static void set_value(struct kl_batch *b, const struct kl_batch__op *op, size_t from, struct kl_slice bytes) {
    if (bytes.len > 0) {
        memcpy(value_slot(b, op) + from, bytes.ptr, bytes.len);
    }
}

void kl_batch_put_seq(struct kl_batch *b, enum kl_cf cf, struct kl_slice key, struct kl_slice value, unsigned at) {
    struct kl_batch__op *op = add(b, cf, key, (int64_t)value.len);
    set_value(b, op, 0, value);
    op->at = at;
}

void kl_batch_put_borrowed(struct kl_batch *b, enum kl_cf cf, struct kl_slice key, struct kl_slice value, unsigned at) {
    struct kl_batch__op *op = add_with_slot(b, cf, key, (int64_t)value.len, sizeof(value.ptr));
    set_value(b, op, 0, kl_slice(&value.ptr, sizeof(value.ptr)));
    op->at = at;
    op->is_borrowed = b->is_indirect = true;
}

void kl_batch_put(struct kl_batch *b, enum kl_cf cf, struct kl_slice key, struct kl_slice value) {
    kl_batch_put_seq(b, cf, key, value, 0);
}

void kl_batch_put_marker(struct kl_batch *b, struct kl_slice key, struct kl_slice value) {
    size_t len = 1 + key.len + value.len;
    uint32_t key_at;
    KL_ASSERT(len < 0x80); /* each length is one byte */
    reserve(b, b->len + 2 + len, b->n_ops);
    b->rep[b->len++] = LOG_DATA;
    b->rep[b->len++] = (char)len;
    memcpy(put_bytes(b, b->rep + b->len, key, &key_at), value.ptr, value.len);
    b->len += len;
    b->bytes += 2 + len;
}

void kl_batch_del(struct kl_batch *b, enum kl_cf cf, struct kl_slice key) { add(b, cf, key, -1); }

void kl_batch_del_seq(struct kl_batch *b, enum kl_cf cf, struct kl_slice key) {
    add(b, cf, key, -1)->at = KL_SEQ_IN_KEY;
}

void kl_batch_del_range(struct kl_batch *b, enum kl_cf cf, struct kl_slice from, struct kl_slice to) {
    static const char end[] = "\xff\xff\xff\xff\xff\xff\xff\xff"; /* sorts after every real key */
    struct kl_slice until = to.len > 0 ? to : kl_slice(end, sizeof(end) - 1);
    int order = kl_slice_cmp(from, until);
    KL_ASSERT(order <= 0);
    if (order == 0) {
        /* Skip empty ranges: RocksDB assigns them a sequence number when it writes, but not when it recovers (see
         * tail.c). */
        return;
    }
    size_t at = b->len;
    struct kl_batch__op *op = add(b, cf, from, (int64_t)until.len);
    set_value(b, op, 0, until);
    b->rep[at] = DELETE_RANGE;
    op->range = true;
    b->range_op = kl_batch__has_range(b) ? b->range_op : b->n_ops;
}

bool kl_batch__has_range(const struct kl_batch *b) {
    return b->range_op > 0 && b->range_op <= b->n_ops && b->ops[b->range_op - 1].range;
}

/* ---- copying operations between batches ---- */
static void resolve_seq(char *end, const struct kl_snowflake_block *seqs) {
    uint64_t be;
    memcpy(&be, end - sizeof(be), sizeof(be));
    be = __builtin_bswap64((uint64_t)kl_seq_resolve((int64_t)__builtin_bswap64(be), seqs));
    memcpy(end - sizeof(be), &be, sizeof(be));
}

static void append_row(struct kl_batch *to, const struct kl_batch *from, const struct kl_batch__op *op,
    const struct kl_snowflake_block *seqs) {
    char head[KL_ROW_HEAD_MAX];
    struct kl_slice key = kl_batch__key(from, op), body;
    struct kl_slice first = kl_row_resolve_seqs(kl_batch__value(from, op), kl_key_row_seq(key), seqs, head, &body);
    const struct kl_batch__op *taken = add(to, op->cf, key, (int64_t)(first.len + body.len));
    set_value(to, taken, 0, first);
    set_value(to, taken, first.len, body);
}

const struct kl_batch__op *kl_batch__append_op(struct kl_batch *to, const struct kl_batch *from,
    const struct kl_batch__op *op, const struct kl_snowflake_block *seqs) {
    struct kl_slice key = kl_batch__key(from, op);
    if (op->at & KL_SEQ_IN_ROW) {
        append_row(to, from, op, seqs);
    } else if (op->del) {
        add(to, op->cf, key, -1);
    } else {
        kl_batch_put(to, op->cf, key, kl_batch__value(from, op));
    }
    struct kl_batch__op *taken = &to->ops[to->n_ops - 1];
    taken->at = op->at;
    if (op->at & KL_SEQ_IN_KEY) {
        resolve_seq(to->rep + taken->key_at + taken->key_len, seqs);
    }
    if (op->at & KL_SEQ_IN_VALUE) {
        resolve_seq(value_slot(to, taken) + taken->value_len, seqs);
    }
    return taken;
}

/* Returns true if `row` is the value of the operation with its final _seq values. */
static bool is_final_row(const struct kl_batch *b, const struct kl_batch__op *op, const struct kl_snowflake_block *seqs,
    struct kl_slice row) {
    const struct kl_slice value = kl_batch__value(b, op);
    if (row.len == 0 || row.ptr + row.len == value.ptr + value.len) {
        return row.len > 0;
    }
    char bytes[KL_ROW_HEAD_MAX];
    struct kl_slice body;
    const struct kl_slice head = kl_row_resolve_seqs(value, kl_key_row_seq(kl_batch__key(b, op)), seqs, bytes, &body);
    return kl_slice_starts_with(row, head) && kl_slice_eq(kl_slice_from(row, head.len), body);
}

/* Appends an operation that borrows its row. Returns false if `rows` lacks it. */
static bool borrow_row(struct kl_batch *to, const struct kl_batch *from, const struct kl_batch__op *op,
    const struct kl_snowflake_block *seqs, const struct kl_final_rows *rows) {
    if (!op->is_borrowed || op->at != (KL_SEQ_IN_KEY | KL_SEQ_IN_ROW)) {
        return false;
    }
    const struct kl_slice key = kl_batch__key(from, op), row = rows->find(rows, kl_key_row_seq(key));
    if (!is_final_row(from, op, seqs, row)) {
        return false;
    }
    kl_batch_put_borrowed(to, op->cf, key, row, op->at);
    resolve_seq(to->rep + to->ops[to->n_ops - 1].key_at + key.len, seqs);
    return true;
}

void kl_batch_append_borrowing(struct kl_batch *to, const struct kl_batch *from, const struct kl_snowflake_block *seqs,
    const struct kl_final_rows *rows) {
    reserve(to, to->len + (rows != NULL ? from->len : from->bytes) + SPARE_BYTES, to->n_ops + from->n_ops + SPARE_OPS);
    for (const struct kl_batch__op *op = from->ops; op < from->ops + from->n_ops; op++) {
        if (op->range) {
            kl_batch_del_range(to, op->cf, kl_batch__key(from, op), kl_batch__value(from, op));
        } else if (rows == NULL || !borrow_row(to, from, op, seqs, rows)) {
            kl_batch__append_op(to, from, op, seqs);
        }
    }
}

void kl_batch_append(struct kl_batch *to, const struct kl_batch *from, const struct kl_snowflake_block *seqs) {
    kl_batch_append_borrowing(to, from, seqs, NULL);
}

void kl_batch__attach_bulk(struct kl_batch *b, struct kl_bulk *bulk, struct kl_slice name) {
    KL_ASSERT(b->bulk == NULL);
    b->bulk = bulk;
    b->bulk_op = b->n_ops;
    kl_batch_put(b, KL_CF_COUNT, name, KL_SLICE_NONE);
}

struct kl_bulk *kl_batch__bulk(const struct kl_batch *b) {
    return b->bulk;
}
struct kl_kv *kl_batch__store(const struct kl_batch *b) {
    return b->store;
}

/* Removes the operations from index n_ops onward from the sorted runs. */
static void truncate_runs(struct kl_batch *b, size_t n_ops) {
    while (b->n_runs > 0 && b->run_starts[b->n_runs - 1] >= n_ops) {
        b->n_runs--;
    }
    if (b->n_runs == 0 || b->run_starts[b->n_runs] <= n_ops) {
        return;
    }
    for (size_t from = b->run_starts[b->n_runs - 1], to = from; to < n_ops; from++) {
        if (b->order[from] < n_ops) {
            b->order[to++] = b->order[from];
        }
    }
    b->run_starts[b->n_runs] = (uint32_t)n_ops;
}

static void truncate_batch(struct kl_batch *b, const struct save_point *to) {
    const size_t n_ops = to->n_ops;
    KL_ASSERT(b->n_copies == 0 || n_ops >= b->n_copied);
    truncate_runs(b, n_ops);
    while (b->n_linked > n_ops) { /* the newest operation is always the head of its hash chain */
        const struct kl_batch__op *op = &b->ops[--b->n_linked];
        *head_of(b, op->hash) = op->chain;
    }
    b->n_ops = n_ops;
    b->len = to->len;
    b->bytes = to->bytes;
    b->bulk = n_ops > b->bulk_op ? b->bulk : NULL;
}

void kl_batch_clear(struct kl_batch *b) {
    KL_ASSERT(b->source == NULL && b->n_copies == 0);
    b->n_saves = 0;
    b->n_scans = 0;
    b->is_indirect = b->is_sorted = false;
    memset(b->tables, 0, sizeof(b->tables));
    if (b->cap <= KEEP_BYTES && b->n_heads <= KEEP_OPS) {
        truncate_batch(b, &(struct save_point){.len = KL_BATCH__HEADER, .bytes = KL_BATCH__HEADER});
        return;
    }
    free(b->rep);
    free(b->ops);
    free(b->heads);
    free(b->order);
    b->order = NULL;
    b->n_runs = b->cap_order = 0;
    b->bulk = NULL;
    b->rep = NULL;
    b->ops = NULL;
    b->cap = b->cap_ops = b->n_ops = b->n_linked = 0;
    start(b);
}

void kl_batch_save_point(struct kl_batch *b) {
    struct save_point *last = b->n_saves > 0 ? &b->saves[b->n_saves - 1] : NULL;
    if (last && last->n_ops == b->n_ops) {
        /* count repeated save points at one position, so that commands that write nothing do not grow the array */
        last->times++;
        return;
    }
    KL_GROW(b->saves, b->cap_saves, b->n_saves + 1);
    b->saves[b->n_saves++] = (struct save_point){b->n_ops, b->len, b->bytes, 1};
}

void kl_batch_rollback(struct kl_batch *b) {
    KL_ASSERT(b->n_saves > 0);
    struct save_point *s = &b->saves[b->n_saves - 1];
    truncate_batch(b, s);
    b->n_saves -= --s->times == 0;
}

void kl_batch_release_save_point(struct kl_batch *b) {
    KL_ASSERT(b->n_saves > 0);
    b->n_saves -= --b->saves[b->n_saves - 1].times == 0;
}

size_t kl_batch_count(const struct kl_batch *b) { return b->n_ops; }

void kl_batch_op(const struct kl_batch *b, size_t i, struct kl_op *ret) {
    KL_ASSERT(i < b->n_ops);
    const struct kl_batch__op *op = &b->ops[i];
    *ret = (struct kl_op){.kind = op->range ? KL_OP_RANGE : KL_OP_PUT,
        .cf = (enum kl_cf)op->cf,
        .key = kl_batch__key(b, op),
        .value = op->del ? KL_SLICE_NONE : kl_batch__value(b, op)};
    ret->kind = op->del ? KL_OP_DELETE : ret->kind;
}

size_t kl_batch_bytes(const struct kl_batch *b) { return b->bytes; }

size_t kl_batch_memory_bytes(const struct kl_batch *b) {
    const size_t n_sorted = b->run_starts[b->n_runs];
    return b->len + b->retired_bytes + b->n_ops * (sizeof(*b->ops) + INDEX_BYTES) + n_sorted * sizeof(*b->order);
}

struct kl_slice kl_batch__rep(struct kl_batch *b) {
    KL_ASSERT(!b->is_indirect);
    for (int i = 0; i < 4; i++) {
        b->rep[8 + i] = (char)(b->n_ops >> (8 * i));
    }
    return kl_slice(b->rep, b->len);
}

bool kl_batch_is_indirect(const struct kl_batch *b) { return b->is_indirect; }

void kl_batch__serialize(const struct kl_batch *b, struct kl_buf *out) {
    KL_ASSERT(!b->is_sorted);
    const char *at = b->rep + KL_BATCH__HEADER;
    for (size_t i = 0; b->is_indirect && i < b->n_ops; i++) {
        if (b->ops[i].is_borrowed) {
            const char *slot = value_slot(b, &b->ops[i]);
            kl_buf_append(out, at, (size_t)(slot - at));
            kl_buf_slice(out, kl_batch__value(b, &b->ops[i]));
            at = slot + sizeof(char *);
        }
    }
    kl_buf_append(out, at, (size_t)(b->rep + b->len - at));
}

/* ---- committing in parts ---- */
bool kl_batch_is_plain(const struct kl_batch *b) { return b->bulk == NULL && !kl_batch__has_range(b); }

void kl_batch_append_from(struct kl_batch *to, const struct kl_batch *from, size_t first) {
    KL_ASSERT(kl_batch_is_plain(from));
    for (const struct kl_batch__op *op = from->ops + first; op < from->ops + from->n_ops; op++) {
        struct kl_batch__op *copy = add(to, op->cf, kl_batch__key(from, op), op->del ? -1 : (int64_t)op->value_len);
        set_value(to, copy, 0, kl_batch__value(from, op));
        copy->at = op->at;
    }
}

void kl_batch_remove_first(struct kl_batch *b, size_t n) {
    KL_ASSERT(b->source == NULL && b->n_copies == 0 && !b->is_sorted && n <= b->n_ops);
    if (n == b->n_ops) {
        kl_batch_clear(b);
        return;
    }
    b->n_saves = 0;
    if (n == 0) {
        return;
    }

    const struct kl_batch__op *last = &b->ops[n - 1];
    uint32_t end = (uint32_t)(value_slot(b, last) - b->rep) + (last->is_borrowed ? sizeof(char *) : last->value_len);
    for (size_t i = 0; b->is_indirect && i < n; i++) {
        b->bytes = b->ops[i].is_borrowed ? b->bytes + sizeof(char *) - b->ops[i].value_len : b->bytes;
    }
    uint32_t shift = end - KL_BATCH__HEADER;
    b->range_op = kl_batch__has_range(b) ? b->range_op - n : 0;
    b->bulk_op = b->bulk != NULL ? b->bulk_op - n : 0;
    memmove(b->rep + KL_BATCH__HEADER, b->rep + end, b->len - end);
    memmove(b->ops, b->ops + n, (b->n_ops - n) * sizeof(*b->ops));
    b->len -= shift;
    b->bytes -= shift;
    b->n_ops -= n;

    /* Rebuild the indexes. The linked operations already have their hashes. */
    b->n_linked -= KL_MIN(b->n_linked, n);
    b->n_runs = b->n_scans = 0;
    if (b->n_heads > 0) {
        memset(b->heads, 0, b->n_heads * sizeof(*b->heads));
    }
    memset(b->tables, 0, sizeof(b->tables));
    for (size_t i = 0; i < b->n_ops; i++) {
        struct kl_batch__op *op = &b->ops[i];
        op->key_at -= shift;
        note_table(b, op->cf, kl_batch__key(b, op));
        if (i < b->n_linked) {
            link_op(b, i);
        }
    }
}

/* ---- sorting ---- */
static int index_by_key(const void *a, const void *b, void *batch) {
    const struct kl_batch__op *ops = ((const struct kl_batch *)batch)->ops;
    const struct kl_batch__op *x = &ops[*(const uint32_t *)a], *y = &ops[*(const uint32_t *)b];
    if (x->cf != y->cf) {
        return x->cf < y->cf ? -1 : 1;
    }
    int order = kl_slice_cmp(kl_batch__key(batch, x), kl_batch__key(batch, y));
    if (order != 0) {
        return order;
    }
    return x < y ? -1 : x > y;
}

/* Fills order[from..to) with the indexes of those operations in sorted order. Column families are sorted separately,
 * because most are already in order after a long INSERT. */
static void sort_families(struct kl_batch *b, uint32_t *order, uint32_t from, uint32_t to) {
    for (size_t cf = 0, end = from; end < to; cf++) {
        size_t first = end;
        bool is_sorted = true;
        for (uint32_t i = from; i < to; i++) {
            if (b->ops[i].cf == cf) {
                is_sorted = is_sorted && (end == first || index_by_key(&order[end - 1], &i, b) < 0);
                order[end++] = i;
            }
        }
        if (!is_sorted) {
            qsort_r(order + first, end - first, sizeof(*order), index_by_key, b);
        }
    }
}

/* Sorts the array of operations. No operation moves across a range deletion. */
static void sort_ops(struct kl_batch *b) {
    kl_autofree uint32_t *order = kl_xmalloc((b->n_ops + 1) * sizeof(*order));
    for (uint32_t i = 0, from = 0; i <= b->n_ops; i++) {
        if (i == b->n_ops || b->ops[i].range) {
            sort_families(b, order, from, i);
            order[i] = i;
            from = i + 1;
        }
    }

    /* Apply the permutation one cycle at a time. */
    for (uint32_t i = 0; i < b->n_ops; i++) {
        const struct kl_batch__op first = b->ops[i];
        uint32_t at = i;
        while (order[at] != i) {
            const uint32_t next = order[at];
            b->ops[at] = b->ops[next];
            order[at] = at;
            at = next;
        }
        b->ops[at] = first;
        order[at] = at;
    }
}

void kl_batch_sort(struct kl_batch *b) {
    KL_ASSERT(b->source == NULL && b->n_copies == 0 && b->bulk == NULL);
    b->is_indirect = b->is_sorted = true;
    b->n_saves = b->n_linked = b->n_runs = b->cap_order = b->n_scans = b->range_op = 0;
    free(b->order);
    b->order = NULL;
    b->n_heads = FIRST_HEADS;
    grow_heads(b, 0);
    sort_ops(b);

    size_t n = 0;
    for (const struct kl_batch__op *op = b->ops, *end = op + b->n_ops; op < end; op++) {
        const bool is_overwritten = op + 1 < end && !op->range && !op[1].range && op[1].cf == op->cf &&
                                    op->cf != KL_CF_ROW && kl_slice_eq(kl_batch__key(b, op), kl_batch__key(b, op + 1));
        if (is_overwritten) {
            b->bytes -= kl_batch__op_bytes(op);
            continue;
        }
        b->range_op = op->range && b->range_op == 0 ? n + 1 : b->range_op;
        b->ops[n++] = *op;
    }
    b->n_ops = n;
}

/* ---- sorted runs ---- */
/* Returns the number of runs that the next one leaves alone, because they are much longer. */
static size_t count_long_runs(const struct kl_batch *b) {
    const uint32_t *starts = b->run_starts;
    size_t n = b->n_runs;
    while (n > 0 && starts[n] - starts[n - 1] <= 2 * (b->n_ops - starts[n])) {
        n--;
    }
    return n;
}

/* Sorts the operations after the last run, together with all runs that are not much longer. */
static void add_run(struct kl_batch *b) {
    const uint32_t *starts = b->run_starts;
    KL_GROW(b->order, b->cap_order, b->n_ops);
    for (uint32_t i = starts[b->n_runs]; i < b->n_ops; i++) {
        b->order[i] = i;
    }
    b->n_runs = count_long_runs(b);
    KL_ASSERT(b->n_runs < KL_BATCH__RUNS_MAX);
    kl_meter_add((b->n_ops - starts[b->n_runs]) * KL_KV__SORT_STEPS);
    qsort_r(b->order + starts[b->n_runs], b->n_ops - starts[b->n_runs], sizeof(*b->order), index_by_key, b);
    b->run_starts[++b->n_runs] = (uint32_t)b->n_ops;
    b->n_scans = 0;
}

static bool op_has_prefix(const struct kl_batch *b, size_t i, enum kl_cf cf, struct kl_slice prefix) {
    return b->ops[i].cf == cf && kl_slice_starts_with(kl_batch__key(b, &b->ops[i]), prefix);
}

void kl_batch_set_brief(struct kl_batch *b, bool is_brief) { b->is_brief = is_brief; }

bool kl_batch__declines_iterator(const struct kl_batch *b) {
    const struct kl_batch *owner = b->source != NULL ? b->source : b;
    if (!owner->is_brief) {
        return false;
    }
    bool may_add_run = owner->n_scans + 1 >= RUN_SCANS;
    return owner->n_ops - owner->run_starts[may_add_run ? count_long_runs(owner) : owner->n_runs] > BRIEF_OPS;
}

uint32_t *kl_batch__unsorted(struct kl_batch *b, enum kl_cf cf, struct kl_slice prefix, size_t *ret_n) {
    struct kl_batch *owner = b->source != NULL ? b->source : b;
    KL_ASSERT(b->n_ops <= owner->n_ops);
    if (b->n_ops >= owner->run_starts[owner->n_runs] + RUN_OPS && ++owner->n_scans >= RUN_SCANS) {
        add_run(owner);
    }

    size_t n = 0, cap = 0;
    uint32_t *found = NULL;
    bool is_sorted = true;
    const uint32_t first = owner->run_starts[owner->n_runs];
    kl_meter_add((b->n_ops - KL_MIN(b->n_ops, first)) * KL_KV__SCAN_STEPS);
    for (uint32_t i = first; i < b->n_ops; i++) {
        if (op_has_prefix(b, i, cf, prefix)) {
            is_sorted = is_sorted && (n == 0 || index_by_key(&found[n - 1], &i, b) < 0);
            KL_GROW(found, cap, n + 1);
            found[n++] = i;
        }
    }
    if (!is_sorted) {
        qsort_r(found, n, sizeof(*found), index_by_key, b);
    }
    *ret_n = n;
    return found;
}

struct kl_batch__runs kl_batch__runs(const struct kl_batch *b) {
    const struct kl_batch *owner = b->source != NULL ? b->source : b;
    struct kl_batch__runs runs = {.owner = owner, .order = owner->order, .starts = owner->run_starts};
    while (runs.n < owner->n_runs && runs.starts[runs.n] < b->n_ops) {
        runs.n++;
    }
    return runs;
}

/* ---- reading ---- */
const struct kl_batch__op *kl_batch__ops(const struct kl_batch *b, size_t *ret_n) {
    *ret_n = b->n_ops;
    return b->ops;
}

struct kl_slice kl_batch__key(const struct kl_batch *b, const struct kl_batch__op *op) {
    return kl_slice(b->rep + op->key_at, op->key_len);
}

struct kl_slice kl_batch__value(const struct kl_batch *b, const struct kl_batch__op *op) {
    const char *value = value_slot(b, op);
    if (op->is_borrowed) {
        memcpy(&value, value, sizeof(value));
    }
    return kl_slice(value, op->value_len);
}

bool kl_batch_has(struct kl_batch *b, enum kl_cf cf, struct kl_slice key) { return find(b, cf, key) != NULL; }

bool kl_batch__has_prefix(const struct kl_batch *b, enum kl_cf cf, struct kl_slice prefix) {
    KL_ASSERT(cf == KL_CF_ROW || cf == KL_CF_SEG); /* their keys are a partition and a _seq */
    if ((b->tables[cf] & table_bit(prefix)) == 0) {
        return false;
    }
    for (size_t i = b->n_ops; i-- > 0;) {
        if (op_has_prefix(b, i, cf, prefix)) {
            return true;
        }
    }
    return false;
}

struct kl_snapshot *kl_batch__snapshot(const struct kl_batch *b) {
    return b->snap;
}

enum kl_rc kl_batch_get(
    struct kl_batch *b, enum kl_cf cf, struct kl_slice key, struct kl_buf *out, struct kl_err *err) {
    const struct kl_batch__op *op = find(b, cf, key);
    kl_buf_clear(out);
    if (op) {
        if (op->del) {
            return KL_E_NOT_FOUND;
        }
        kl_buf_slice(out, kl_batch__value(b, op));
    } else {
        struct kl_pinned p;
        KL_TRY(kl_kv_get(b->store, b->snap, cf, key, &p, err));
        kl_buf_slice(out, p.value);
        kl_pinned_release(&p);
    }
    return out->failed ? kl_fail_memory(err) : KL_OK;
}
