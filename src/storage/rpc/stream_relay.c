/* Encodes changes to STREAM tables as relay records (relay.h), and applies such records on followers. Runs on the
 * writer thread; a cluster node has only one.
 *
 *     ROWS     partition | rows                              rows appended by one statement
 *     REMOVED  partition | the row's _seq i64 | _seq i64     a row was deleted, expired or evicted
 *     USER     s user                                        a user was erased
 *     CLEAR    partition | _seq i64                          all rows were deleted
 *     SHARD    shard u16 | _seq i64 | partitions with rows   full copy of a shard
 *
 *     partition   table u32 | s user                         user is empty for a shared stream
 *     rows        n varint | n times: _seq i64 | deadline i64 | s bytes | s primary key | [s author, if shared]
 *
 * A follower never makes changes or generates _seq values itself. Rows are invisible there after their deadline, but
 * are removed only when the leader sends a record. Therefore e->streams.seq, the highest _seq so far, is a valid cursor
 * on every node. A shard copy gets a _seq above those of both nodes. If a copy changes a partition, its live queries
 * receive all rows again.
 *
 * The Raft log may be ahead of the records, so rows of a dropped table are skipped. */
#include "storage/writer/shard_map.h"
#include "storage/writer/stream/rows.h"
#include "storage/writer/stream/shared.h"
#include "storage/writer/stream/stream.h"

#include <stdlib.h>

#define ROW_MIN_BYTES 18
#define RECENT_BYTES ((size_t)2 << 20) /* records that group 0 retains for the other groups */

/* ---- cursors ---- */

/* Returns true if the shard's rows are a copy of those in group 0. */
static bool is_mirror(const struct kl_engine *e, uint16_t shard) {
    return shard == KL_SHARD_SHARED && !kl__owns_global_data(e);
}

int64_t kl__shared_streams_seq(const struct kl_engine *e) { return e->shards[KL_SHARD_SHARED].streams->shared_seq; }

static void set_shared_seq(struct kl_engine *e, int64_t seq) {
    pthread_mutex_lock(&e->sharding->lock);
    e->shards[KL_SHARD_SHARED].streams->shared_seq = seq;
    pthread_cond_broadcast(&e->sharding->changed);
    pthread_mutex_unlock(&e->sharding->lock);
}

static int64_t cursor_of(struct kl_engine *e, uint16_t shard) {
    return is_mirror(e, shard) ? KL_MAX(kl__shared_streams_seq(e), 1) : kl_engine_cursor(e, KL_TABLE_STREAM);
}

int64_t kl_engine_table_cursor(struct kl_engine *e, const struct kl_table *t) {
    return t->type == KL_TABLE_STREAM && kl_table_is_shared(t) ? cursor_of(e, KL_SHARD_SHARED)
                                                               : kl_engine_cursor(e, t->type);
}

/* ---- on the leader ---- */

static void put_partition(struct kl_buf *b, uint32_t table, struct kl_slice user) {
    kl_buf_le32(b, table);
    kl_buf_lstr(b, user);
}

static void put_row(struct kl_buf *b, const struct kl__stream_row *r) {
    kl_buf_le64(b, (uint64_t)r->seq);
    kl_buf_le64(b, (uint64_t)r->deadline_ns);
    kl_buf_lstr(b, r->bytes);
    kl_buf_lstr(b, r->key);
    if (r->author.len > 0) {
        kl_buf_lstr(b, r->author);
    }
}

/* Invalidates the offsets of all other groups. */
static void reset_recent(struct kl__streams *s) {
    kl_buf_deinit(&s->recent);
    kl_buf_init(&s->recent, 4 * RECENT_BYTES);
    s->recent_offset = kl_random_u64() / 2 + 1;
}

/* Retains a record for the other groups. Trimming may split a record, because no reader has an offset inside one. */
static void retain_record(struct kl__streams *s, enum kl__relay_kind kind, const struct kl_buf *body) {
    kl_buf_u8(&s->recent, (uint8_t)kind);
    kl_buf_lstr(&s->recent, kl_buf_view(body));
    if (s->recent.failed || body->failed) {
        reset_recent(s);
    } else if (s->recent.len > 2 * RECENT_BYTES) {
        size_t excess = s->recent.len - RECENT_BYTES;
        memmove(s->recent.data, s->recent.data + excess, RECENT_BYTES);
        s->recent.len = RECENT_BYTES;
        s->recent_offset += excess;
    }
}

static void send_record(struct kl__streams *s, enum kl__relay_kind kind, struct kl_buf *body, int64_t seq) {
    if (!is_mirror(s->engine, s->shard)) {
        s->engine->streams.seq = KL_MAX((int64_t)s->engine->streams.seq, seq);
        if (s->shard == KL_SHARD_SHARED && seq != 0 && kl__has_other_groups(s->engine)) {
            retain_record(s, kind, body);
            set_shared_seq(s->engine, seq);
        }
    }
    kl__relay_send(s->engine, kind, s->shard, body);
    kl_buf_deinit(body);
}

static void send_rows(struct kl__streams *s, const struct kl_change *of, const struct kl__stream_row *rows, size_t n) {
    /* The buffer needs no limit, because the memory of STREAM tables is already limited. */
    struct kl_buf b = {.limit = SIZE_MAX / 2};
    put_partition(&b, of->table->id, of->user);
    kl_buf_varint(&b, n);
    for (size_t i = 0; i < n; i++) {
        put_row(&b, &rows[i]);
    }
    send_record(s, KL__RELAY_ROWS, &b, rows[n - 1].seq);
}

static void send_removed(struct kl__streams *s, const struct kl__ring *p, int64_t row_seq, int64_t seq) {
    struct kl_buf b = {0};
    put_partition(&b, p->table_id, kl_slice(p->user, p->user_len));
    kl_buf_le64(&b, (uint64_t)row_seq);
    kl_buf_le64(&b, (uint64_t)seq);
    send_record(s, KL__RELAY_REMOVED, &b, seq);
}

static void send_user(struct kl__streams *s, struct kl_slice user) {
    struct kl_buf b = {0};
    kl_buf_lstr(&b, user);
    send_record(s, KL__RELAY_USER, &b, 0);
}

static void send_cleared(struct kl__streams *s, const struct kl_change *many) {
    struct kl_buf b = {0};
    put_partition(&b, many->table->id, many->user);
    kl_buf_le64(&b, (uint64_t)many->seq);
    send_record(s, KL__RELAY_CLEAR, &b, many->seq);
}

void kl__streams_set_leader(struct kl_engine *e, bool leads) {
    static const struct kl__stream_listener relay = {send_rows, send_removed, send_user, send_cleared};
    for (unsigned i = 0; i < e->n_shards; i++) {
        e->shards[i].streams->listener = leads && !is_mirror(e, (uint16_t)i) ? &relay : NULL;
    }
    if (kl__owns_global_data(e)) {
        reset_recent(e->shards[KL_SHARD_SHARED].streams);
        e->shards[KL_SHARD_SHARED].streams->shared_seq = cursor_of(e, KL_SHARD_SHARED) + 1; /* requires a new copy */
    }
}

void kl__streams_copy(struct kl__streams *s, int64_t known_seq, struct kl_buf *out) {
    struct kl_engine *e = s->engine;
    const struct kl_map_entry *en;
    if (!is_mirror(e, s->shard)) {
        e->streams.seq = KL_MAX(kl_engine_cursor(e, KL_TABLE_STREAM), known_seq) + 1;
        kl_snowflake_observe(e->options.ids, e->streams.seq);
    }
    kl_buf_le16(out, s->shard);
    kl_buf_le64(out, (uint64_t)cursor_of(e, s->shard));
    for (size_t it = 0; (en = kl_map_next(&s->parts, &it)) != NULL;) {
        const struct kl__ring *p = en->value;
        put_partition(out, p->table_id, kl_slice(p->user, p->user_len));
        kl_buf_varint(out, p->count - p->n_removed);
        for (size_t i = 0; i < p->count; i++) {
            const struct kl__ring_row *r = kl__ring_at(p, i);
            if (r->bytes != NULL) {
                put_row(out, &(struct kl__stream_row){r->seq, r->deadline_ns, kl_slice(r->bytes, r->len),
                                 kl__ring_key(r), kl__ring_author(r)});
            }
        }
    }
}

/* ---- on a follower ---- */

struct reading {
    struct kl__writer *writer;
    struct kl_engine *engine;
    struct kl_reader reader;
    int64_t clock_ns;
    bool is_import; /* the record is from another Raft group, whose _seq may be lower than this node's */
    /* Identifies the partition whose rows are being read; its `table` is NULL if the table was dropped. */
    struct kl_change of;
    int64_t mirror_seq; /* the new cursor of the shared shard, which is published after its rows; 0 if unchanged */
    struct kl__stream_row *rows;
    size_t n, cap;
};

static struct kl__streams *streams_of(const struct reading *x) { return x->engine->shards[x->of.shard].streams; }

static struct kl_slice read_name(struct reading *x, bool may_be_empty) {
    struct kl_slice name = kl_read_lstr(&x->reader);
    x->reader.failed = x->reader.failed || (name.len == 0 && !may_be_empty) || name.len > KL_USER_ID_MAX;
    return x->reader.failed ? KL_SLICE_NONE : name;
}

static void read_user(struct reading *x, bool may_be_empty) {
    x->of.user = read_name(x, may_be_empty);
    x->of.shard = x->of.user.len == 0 ? KL_SHARD_SHARED : kl_shard_of_user(x->of.user, x->engine->user_shards);
}

static void read_partition(struct reading *x) {
    x->of = (struct kl_change){.table = kl_cat_table_by_id(x->writer->cat, kl_read_le32(&x->reader))};
    read_user(x, true);
    const struct kl_table *t = x->of.table;
    x->reader.failed = x->reader.failed ||
                       (t != NULL && (t->type != KL_TABLE_STREAM || kl_table_is_shared(t) != (x->of.user.len == 0)));
}

static int64_t read_seq(struct reading *x, int64_t above) {
    int64_t seq = (int64_t)kl_read_le64(&x->reader);
    x->reader.failed = x->reader.failed || seq <= above || seq >= KL_PROVISIONAL_SEQ;
    return seq;
}

/* Reads a list of rows into x->rows. Their _seq values must be ascending and above `seq`. Returns the last _seq. */
static int64_t read_rows(struct reading *x, int64_t seq) {
    uint64_t n = kl_read_varint(&x->reader);
    x->reader.failed = x->reader.failed || n > (size_t)(x->reader.end - x->reader.ptr) / ROW_MIN_BYTES;
    for (x->n = 0; x->n < n && !x->reader.failed; x->n++) {
        struct kl_row_head head;
        KL_GROW(x->rows, x->cap, x->n + 1);
        struct kl__stream_row *row = &x->rows[x->n];
        row->seq = seq = read_seq(x, seq);
        row->deadline_ns = (int64_t)(kl_read_le64(&x->reader) + (uint64_t)x->clock_ns);
        row->bytes = kl_read_lstr(&x->reader);
        row->key = kl_read_lstr(&x->reader);
        row->author = x->of.user.len == 0 ? read_name(x, false) : KL_SLICE_NONE;
        x->reader.failed =
            x->reader.failed || row->key.len > UINT16_MAX || kl_row_head(row->bytes, seq, &head) != KL_OK;
    }
    return seq;
}

static int64_t last_seq(const struct reading *x) {
    return is_mirror(x->engine, x->of.shard) ? kl__shared_streams_seq(x->engine) : x->engine->streams.seq;
}

static void advance_seq(struct reading *x, int64_t seq) {
    if (is_mirror(x->engine, x->of.shard)) {
        x->mirror_seq = seq;
    } else {
        x->engine->streams.seq = seq;
    }
    kl_snowflake_observe(x->engine->options.ids, seq);
}

static enum kl_rc apply_rows(struct reading *x, struct kl_err *err) {
    read_partition(x);
    int64_t seq = read_rows(x, last_seq(x));
    if (x->reader.failed) {
        return KL_OK;
    }
    advance_seq(x, seq);
    return x->of.table != NULL ? kl__stream_apply_rows(streams_of(x), x->writer, &x->of, x->rows, x->n, err) : KL_OK;
}

static void apply_removed(struct reading *x) {
    read_partition(x);
    x->of.prev_seq = read_seq(x, 0);
    x->of.seq = read_seq(x, KL_MAX(last_seq(x), x->of.prev_seq));
    if (!x->reader.failed) {
        advance_seq(x, x->of.seq);
    }
    if (!x->reader.failed && x->of.table != NULL) {
        kl__stream_apply_removal(streams_of(x), x->writer, &x->of);
    }
}

static void apply_clear(struct reading *x) {
    read_partition(x);
    x->of.op = KL_CHANGE_MANY;
    x->of.prev_seq = x->of.seq = read_seq(x, last_seq(x));
    if (!x->reader.failed) {
        advance_seq(x, x->of.seq);
    }
    if (!x->reader.failed && x->of.table != NULL) {
        kl__stream_apply_clear(streams_of(x), x->writer, &x->of);
    }
}

/* Returns true if the partition holds exactly these rows. Comparing _seq values is enough, because they are never
 * reused. */
static bool has_same_rows(const struct kl__ring *p, const struct kl__stream_row *rows, size_t n) {
    bool same = (p != NULL ? p->count - p->n_removed : 0) == n;
    for (size_t i = 0, k = 0; same && k < n; i++) {
        const struct kl__ring_row *r = kl__ring_at(p, i);
        same = r->bytes == NULL || r->seq == rows[k++].seq;
    }
    return same;
}

/* Replaces the current partition's rows with x->rows and records the change, unless they are identical. `change`
 * carries the seq and prev_seq of the leader's copy of the shard. */
static void replace_rows(struct reading *x, struct kl_change change) {
    if (!has_same_rows(kl__ring_find(streams_of(x), x->of.table->id, x->of.user), x->rows, x->n)) {
        change.table = x->of.table;
        change.user = kl_arena_dup(&x->writer->drain, x->of.user);
        /* The allocation cannot fail, because the copied rows are not stored in this arena and so cannot fill it. */
        KL_ASSERT(change.user.ptr != NULL);
        kl__stream_replace(streams_of(x), &change, x->rows, x->n);
        /* Recording the change cannot fail, because it has no row data to copy. */
        (void)kl__writer_change(x->writer, &change, NULL);
    }
}

/* Empties the shard's partitions that were not in the copy received from the leader. */
static void drop_others(struct reading *x, const struct kl_change *change, const struct kl_map *named) {
    const struct kl_map_entry *en;
    x->n = 0;
    for (size_t it = 0; (en = kl_map_next(&x->engine->shards[change->shard].streams->parts, &it)) != NULL;) {
        const struct kl__ring *p = en->value;
        x->of = (struct kl_change){.table = kl_cat_table_by_id(x->writer->cat, p->table_id),
            .shard = change->shard,
            .user = kl_slice(p->user, p->user_len)};
        if (x->of.table != NULL && kl_map_get(named, kl_slice(&p, sizeof(p))) == NULL) {
            replace_rows(x, *change);
        }
    }
}

/* Applies a SHARD record, replacing the contents of all of the shard's partitions. */
static void apply_shard(struct reading *x) {
    struct kl_change change = {.op = KL_CHANGE_MANY, .shard = kl_read_le16(&x->reader)};
    bool mirrors = is_mirror(x->engine, change.shard);
    x->of.shard = change.shard;
    change.prev_seq = cursor_of(x->engine, change.shard);
    struct kl_map named = {0};
    change.seq = read_seq(x, x->is_import || mirrors ? 0 : change.prev_seq);
    if (mirrors && change.seq <= change.prev_seq) {
        return; /* this node has the same rows as its leader, or newer ones */
    }
    change.prev_seq++; /* the first _seq that the change covers, which no subscription has reached */
    change.seq = KL_MAX(change.seq, change.prev_seq);
    if (x->reader.failed || change.shard >= x->engine->n_shards) {
        x->reader.failed = true;
        return;
    }
    advance_seq(x, change.seq);
    while (x->reader.ptr < x->reader.end && !x->reader.failed) {
        read_partition(x);
        /* A copy of a mirror has no _seq of its own, so it may have that of its last row. */
        x->reader.failed = read_rows(x, 0) >= change.seq + mirrors || x->reader.failed || x->of.shard != change.shard;
        if (!x->reader.failed && x->of.table != NULL) {
            replace_rows(x, change);
            const struct kl__ring *p = kl__ring_find(streams_of(x), x->of.table->id, x->of.user);
            x->reader.failed = p != NULL && kl_map_put(&named, kl_slice(&p, sizeof(p)), x) != NULL;
        }
    }
    if (!x->reader.failed) {
        drop_others(x, &change, &named);
    }
    x->of.shard = change.shard;
    kl_map_deinit(&named);
    kl__writer_end_batch(x->writer);
}

static void send_copy(struct kl__streams *s) {
    struct kl_buf body = {.limit = SIZE_MAX / 2};
    kl__streams_copy(s, 0, &body);
    send_record(s, KL__RELAY_SHARD, &body, 0);
}

/* Relays an applied record of group 0 to the followers. Rows are encoded again, with deadlines on this node's clock. */
static void forward_record(const struct reading *x, const struct kl__relay_record *r) {
    if (r->kind == KL__RELAY_REMOVED || r->kind == KL__RELAY_CLEAR) {
        struct kl_buf body = {0};
        kl_buf_slice(&body, r->body);
        send_record(streams_of(x), r->kind, &body, 0);
    } else if (r->kind == KL__RELAY_ROWS && x->of.table != NULL && x->n > 0) {
        send_rows(streams_of(x), &x->of, x->rows, x->n);
    } else {
        send_copy(streams_of(x));
    }
}

enum kl_rc kl__streams_apply_record(struct kl__writer *w, const struct kl__relay_record *r, struct kl_err *err) {
    struct reading x = {.writer = w, .engine = w->engine, .clock_ns = r->clock_ns};
    enum kl_rc rc = KL_OK;
    kl_reader_init(&x.reader, r->body);
    if (r->kind == KL__RELAY_ROWS) {
        rc = apply_rows(&x, err);
    } else if (r->kind == KL__RELAY_REMOVED) {
        apply_removed(&x);
    } else if (r->kind == KL__RELAY_CLEAR) {
        apply_clear(&x);
    } else if (r->kind == KL__RELAY_SHARD) {
        apply_shard(&x);
    } else if (r->kind == KL__RELAY_USER) {
        read_user(&x, false);
        if (!x.reader.failed) {
            kl__streams_drop_user(streams_of(&x), x.of.user);
        }
    } /* unknown record kinds come from a newer version and can be ignored safely */
    if (x.mirror_seq != 0 && rc == KL_OK && !x.reader.failed) {
        set_shared_seq(x.engine, x.mirror_seq);
        if (!x.engine->follows) {
            forward_record(&x, r);
        }
    }
    free(x.rows);
    return x.reader.failed ? kl_fail(err, KL_E_CORRUPT, "malformed relay record of kind %u", r->kind) : rc;
}

enum kl_rc kl__streams_import(struct kl__writer *w, const struct kl__relay_record *r, struct kl_err *err) {
    struct reading x = {.writer = w, .engine = w->engine, .clock_ns = r->clock_ns, .is_import = true};
    kl_reader_init(&x.reader, r->body);
    apply_shard(&x);
    free(x.rows);
    if (x.reader.failed) {
        return kl_fail(err, KL_E_CORRUPT, "malformed copy of the STREAM rows of a shard");
    }
    send_copy(streams_of(&x));
    return KL_OK;
}

/* ---- shared streams in other groups ---- */

uint64_t kl__shared_streams_read(struct kl_engine *e, uint64_t offset, int64_t known_seq, struct kl_buf *out) {
    struct kl__streams *s = e->shards[KL_SHARD_SHARED].streams;
    uint64_t end = s->recent_offset + s->recent.len;
    if (offset < s->recent_offset || offset > end) {
        struct kl_buf copy = {.limit = out->limit};
        int64_t now_seq = kl_snowflake_next(e->options.ids); /* the receiver's followers may be ahead of known_seq */
        kl__streams_copy(s, KL_MAX(known_seq, now_seq), &copy);
        kl_buf_u8(out, KL__RELAY_SHARD);
        kl_buf_lstr(out, kl_buf_view(&copy));
        out->failed |= copy.failed;
        kl_buf_deinit(&copy);
    } else if (offset < end) {
        kl_buf_slice(out, kl_slice_from(kl_buf_view(&s->recent), offset - s->recent_offset));
    }
    return end;
}

enum kl_rc kl__shared_streams_apply(
    struct kl__writer *w, struct kl_reader records, int64_t clock_ns, struct kl_err *err) {
    enum kl_rc rc = KL_OK;
    while (rc == KL_OK && records.ptr < records.end) {
        struct kl__relay_record r = {.kind = kl_read_u8(&records), .clock_ns = clock_ns};
        r.body = kl_read_lstr(&records);
        rc = records.failed ? kl_fail(err, KL_E_CORRUPT, "truncated relay record")
                            : kl__streams_apply_record(w, &r, err);
    }
    kl__writer_end_batch(w);
    return rc;
}
