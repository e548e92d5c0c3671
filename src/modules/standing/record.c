/* Keys and records of standing queries. All are stored in KL_CF_DEAD under the prefix `scope | KL_QUERIES_ID`, so that
 * erasing a user removes them. Integers are big-endian in keys and little-endian in values. `s` is a LEB128 length
 * followed by that many bytes.
 *
 *   'b' | table id u32 | _seq i64           marker of a deferred transaction (backlog.c); empty value
 *   'q' | topic id u32 | name               definition, in its user's scope or the shared scope:
 *                                           u8 1 | u8 flags | id i64 | created i64 | stamp u64 | table id u32 |
 *                                           table version u32 | s text | s namespace | s table's namespace | s table
 *   's' | query id i64 | 'r' | primary key  entry of a row or group, in the scope of the row:
 *   's' | query id i64 | 'g' | group keys   u8 1 | stamp u64 | due i64 | varint rows | s key | s published |
 *                                           s current | s values
 *   's' | query id i64 | 'c'                i64: lower bound of the query's clock in this scope
 *   's' | query id i64 | 'c' | "dropped"    in the shared scope: users may have entries of this dropped query; empty
 *   't' | due i64 | query id | primary key  timer; empty value
 *
 * For a row, `values` holds each slot as u8 0 for NULL, or as u8 1 followed by kl_val_encode. For a group, it holds
 * each aggregate as count i64, followed by two sums that are each u8 scale | i128. */
#include "modules/standing/internal.h"
#include "sql/plan/standing.h"
#include "storage/scan/user_records.h"
#include "storage/writer/due.h"

#define FORMAT 1
enum { FLAG_LIMITED = 1, FLAG_FAILED = 2 };

/* ---- keys ---- */

struct kl_scope kl__standing_scope(const struct kl_engine *e, struct kl_slice user) {
    return user.len > 0 ? kl__user_scope(e, user) : KL__SHARED_SCOPE;
}

void kl__standing_append(struct kl__standing_key *k, struct kl_slice bytes) {
    KL_ASSERT(bytes.len <= sizeof(k->data) - k->len);
    if (bytes.len > 0) {
        memcpy(k->data + k->len, bytes.ptr, bytes.len);
        k->len += bytes.len;
    }
}

static void append_number(struct kl__standing_key *k, int64_t n) {
    uint64_t be = __builtin_bswap64((uint64_t)n);
    kl__standing_append(k, kl_slice(&be, sizeof(be)));
}

void kl__standing_prefix(struct kl__standing_key *k, const struct kl_scope *scope, enum kl__standing_kind kind) {
    struct kl_key partition;
    kl_key_partition(&partition, scope, KL_QUERIES_ID);
    k->len = 0;
    kl__standing_append(k, kl_key_view(&partition));
    k->data[k->len++] = (char)kind;
}

void kl__standing_definition_key(
    const struct kl_engine *e, const struct kl__standing_definition *d, struct kl__standing_key *ret) {
    const struct kl_scope scope = kl__standing_scope(e, d->user);
    uint32_t be = __builtin_bswap32(d->topic);
    kl__standing_prefix(ret, &scope, KL__STANDING_DEFINITION);
    kl__standing_append(ret, kl_slice(&be, sizeof(be)));
    kl__standing_append(ret, d->name);
}

void kl__standing_state_key(
    struct kl__standing_key *k, const struct kl_scope *scope, int64_t id, int kind, struct kl_slice name) {
    kl__standing_prefix(k, scope, KL__STANDING_STATE);
    append_number(k, id);
    if (kind != 0) {
        k->data[k->len++] = (char)kind;
        kl__standing_append(k, name);
    }
}

void kl__standing_timer_key(
    struct kl__standing_key *k, const struct kl_scope *scope, int64_t due_us, int64_t id, struct kl_slice pk) {
    kl__standing_prefix(k, scope, KL__STANDING_TIMER);
    append_number(k, due_us);
    append_number(k, id);
    kl__standing_append(k, pk);
}

void kl__standing_marker_key(struct kl__standing_key *k, const struct kl_scope *scope, uint32_t table, int64_t seq) {
    uint32_t be = __builtin_bswap32(table);
    kl__standing_prefix(k, scope, KL__STANDING_MARKER);
    kl__standing_append(k, kl_slice(&be, sizeof(be)));
    append_number(k, seq);
}

/* ---- definitions ---- */

void kl__standing_definition_put(
    const struct kl_engine *e, struct kl_batch *batch, const struct kl__standing_definition *d) {
    struct kl__standing_key key;
    struct kl_buf b = {0};
    kl_buf_u8(&b, FORMAT);
    kl_buf_u8(&b, (d->is_limited ? FLAG_LIMITED : 0) | (d->has_failed ? FLAG_FAILED : 0));
    kl_buf_le64(&b, (uint64_t)d->id);
    kl_buf_le64(&b, (uint64_t)d->created_us);
    kl_buf_le64(&b, d->stamp);
    kl_buf_le32(&b, d->table_id);
    kl_buf_le32(&b, d->table_version);
    kl_buf_lstr(&b, d->text);
    kl_buf_lstr(&b, d->ns);
    kl_buf_lstr(&b, d->table_ns);
    kl_buf_lstr(&b, d->table_name);
    KL_ASSERT(!b.failed);
    kl__standing_definition_key(e, d, &key);
    kl_batch_put(batch, KL_CF_DEAD, kl__standing_key_view(&key), kl_buf_view(&b));
    kl_buf_deinit(&b);
}

void kl__standing_definition_delete(
    const struct kl_engine *e, struct kl_batch *batch, const struct kl__standing_definition *d) {
    struct kl__standing_key key;
    kl__standing_definition_key(e, d, &key);
    kl_batch_del(batch, KL_CF_DEAD, kl__standing_key_view(&key));
    if (d->user.len == 0) {
        /* The record has the kind of a clock, which a backfill that is still running skips. */
        const struct kl_scope shared = kl__standing_scope(e, d->user);
        kl__standing_state_key(&key, &shared, d->id, KL__STANDING_CLOCK, KL_S("dropped"));
        kl_batch_put(batch, KL_CF_DEAD, kl__standing_key_view(&key), KL_S(""));
    }
}

bool kl__standing_changes_definition(uint32_t id, const struct kl_op *op) {
    return id == KL_QUERIES_ID && op->cf == KL_CF_DEAD && op->kind != KL_OP_RANGE && op->key.len > 0 &&
           op->key.len <= KL_PK_MAX && op->key.ptr[0] == KL__STANDING_DEFINITION;
}

enum kl_rc kl__standing_definition_decode(
    struct kl_slice key, struct kl_slice record, struct kl__standing_definition *ret, struct kl_err *err) {
    struct kl__standing_definition d = {0};
    struct kl_scope scope = {0};
    struct kl_slice rest = KL_S("");
    struct kl_reader k, r;
    uint32_t id = 0;
    bool is_valid = kl_key_parse(key, &scope, &id, &rest) == KL_OK && id == KL_QUERIES_ID;
    kl_reader_init(&k, rest);
    kl_reader_init(&r, record);
    is_valid = is_valid && kl_read_u8(&k) == KL__STANDING_DEFINITION && kl_read_u8(&r) == FORMAT;
    d.user = scope.user;
    d.topic = kl_read_be32(&k);
    d.name = kl_slice(k.ptr, (size_t)(k.end - k.ptr));
    uint8_t flags = kl_read_u8(&r);
    d.is_limited = flags & FLAG_LIMITED;
    d.has_failed = flags & FLAG_FAILED;
    d.id = (int64_t)kl_read_le64(&r);
    d.created_us = (int64_t)kl_read_le64(&r);
    d.stamp = kl_read_le64(&r);
    d.table_id = kl_read_le32(&r);
    d.table_version = kl_read_le32(&r);
    d.text = kl_read_lstr(&r);
    d.ns = kl_read_lstr(&r);
    d.table_ns = kl_read_lstr(&r);
    d.table_name = kl_read_lstr(&r);
    if (!is_valid || k.failed || r.failed || r.ptr != r.end || d.name.len == 0 || d.name.len > KL_STANDING_NAME_MAX ||
        d.text.len == 0 || (d.is_limited && d.user.len == 0)) {
        return kl_fail(err, KL_E_CORRUPT, "the record of a standing query is corrupt");
    }
    *ret = d;
    return KL_OK;
}

enum kl_rc kl__standing_definition_get(
    struct kl__writer *w, const struct kl__standing_query *q, struct kl__standing_definition *ret, struct kl_err *err) {
    struct kl_batch *batch = kl__shard(w->engine, kl__standing_scope(w->engine, q->definition.user).shard)->batch;
    KL_TRY(kl_batch_get(batch, KL_CF_DEAD, q->key, &w->value, err));
    KL_TRY(kl__standing_definition_decode(q->key, kl_buf_view(&w->value), ret, err));
    return ret->id == q->definition.id ? KL_OK : KL_E_NOT_FOUND;
}

/* Lists the record's scope on the due list, under the id 1 for result entries and 0 for the other records. */
static void list_scope(const struct kl__due_record *record, struct kl__due_key *key) {
    if (record->id == KL_QUERIES_ID && record->rest.len > 0) {
        key->at_s = KL__DUE_NEVER;
        key->id = record->rest.ptr[0] == KL__STANDING_STATE;
    }
}

const struct kl__due_task kl__standing_task = {.cf = KL_CF_DEAD, .schedule = list_scope};

enum kl_rc kl__standing_each_scope(struct kl_engine *e, struct kl_snapshot *snap, bool has_entries,
    kl__visit_partition *visit, void *ctx, struct kl_err *err) {
    if (!kl__due_is_complete(e, snap)) {
        return kl__each_partition_at(e, &(struct kl__keys_at){KL_CF_DEAD, KL_QUERIES_ID, snap}, visit, ctx, err);
    }
    return kl__due_each_listed(
        e, snap, (struct kl__due_key){.kind = KL__DUE_STANDING, .id = has_entries}, visit, ctx, err);
}

struct walk {
    struct kl_engine *engine;
    struct kl_snapshot *snap;
    kl__visit_standing *visit;
    void *ctx;
};

static enum kl_rc walk_scope(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    const struct walk *x = ctx;
    struct kl__standing_key prefix;
    enum kl_rc rc = KL_OK;
    kl__standing_prefix(&prefix, scope, KL__STANDING_DEFINITION);
    const struct kl_iter_options o = {.cf = KL_CF_DEAD, .prefix = kl__standing_key_view(&prefix), .snap = x->snap};
    struct kl_iter *it = kl_iter_new(x->engine->options.store, &o);
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        rc = x->visit(x->ctx, kl_iter_key(it), kl_iter_value(it), err);
    }
    return kl_iter_end(it, rc, err);
}

enum kl_rc kl__standing_each_record(
    struct kl_engine *e, struct kl_snapshot *snap, kl__visit_standing *visit, void *ctx, struct kl_err *err) {
    return kl__standing_each_scope(e, snap, false, walk_scope, &(struct walk){e, snap, visit, ctx}, err);
}

/* ---- entries ---- */

void kl__standing_entry_encode(const struct kl__standing_entry *x, struct kl_buf *out) {
    kl_buf_u8(out, FORMAT);
    kl_buf_le64(out, x->stamp);
    kl_buf_le64(out, (uint64_t)x->due_us);
    kl_buf_varint(out, x->rows);
    kl_buf_lstr(out, x->key);
    kl_buf_lstr(out, x->published);
    kl_buf_lstr(out, x->current);
    kl_buf_lstr(out, x->values);
}

bool kl__standing_entry_decode(struct kl_slice record, struct kl__standing_entry *ret) {
    struct kl__standing_entry x;
    struct kl_reader r;
    kl_reader_init(&r, record);
    uint8_t format = kl_read_u8(&r);
    x.stamp = kl_read_le64(&r);
    x.due_us = (int64_t)kl_read_le64(&r);
    x.rows = kl_read_varint(&r);
    x.key = kl_read_lstr(&r);
    x.published = kl_read_lstr(&r);
    x.current = kl_read_lstr(&r);
    x.values = kl_read_lstr(&r);
    if (r.failed || r.ptr != r.end || format != FORMAT || x.due_us < 0) {
        return false;
    }
    *ret = x;
    return true;
}

static struct kl_type slot_type(const struct kl_plan *p, size_t i) {
    int col = p->select->slots[i];
    if (col >= 0) {
        return p->table->cols[col].type;
    }
    return col == KL_COL_SEQ ? KL_TYPE(BIGINT) : KL_TYPE(BOOLEAN);
}

void kl__standing_slots_encode(const struct kl_plan *p, const struct kl_val *slots, struct kl_buf *out) {
    for (size_t i = 0; i < p->select->n_slots; i++) {
        kl_buf_u8(out, !slots[i].null);
        if (!slots[i].null) {
            kl_val_encode(&slots[i], slot_type(p, i), out);
        }
    }
}

struct kl_val *kl__standing_slots_decode(const struct kl_plan *p, struct kl_slice bytes, struct kl_arena *arena) {
    struct kl_val *slots = KL_ARENA_ARRAY(arena, struct kl_val, p->select->n_slots + 1);
    struct kl_reader r;
    bool ok = slots != NULL;
    kl_reader_init(&r, bytes);
    for (size_t i = 0; ok && i < p->select->n_slots; i++) {
        struct kl_type type = slot_type(p, i);
        struct kl_val v = kl_val_null(type.id);
        ok = kl_read_u8(&r) == 0 || kl_val_decode(&r, type, &v);
        slots[i] = v;
        /* Copy an embedding into the arena, so that its floats are aligned. */
        ok = ok && (type.id != KL_T_EMBEDDING || kl_val_dup(arena, &v, &slots[i]));
    }
    return ok && !r.failed && r.ptr == r.end ? slots : NULL;
}

void kl__standing_sums_encode(const struct kl_standing_sum *sums, size_t n, struct kl_buf *out) {
    for (size_t i = 0; i < n; i++) {
        kl_buf_le64(out, (uint64_t)sums[i].count);
        for (const struct kl_val *sum = sums[i].by_sign; sum < sums[i].by_sign + 2; sum++) {
            kl_buf_u8(out, sum->scale);
            kl_buf_le64(out, sum->dec.lo);
            kl_buf_le64(out, (uint64_t)sum->dec.hi);
        }
    }
}

bool kl__standing_sums_decode(struct kl_slice bytes, struct kl_standing_sum *ret, size_t n) {
    struct kl_reader r;
    kl_reader_init(&r, bytes);
    for (size_t i = 0; i < n; i++) {
        ret[i].count = (int64_t)kl_read_le64(&r);
        for (struct kl_val *sum = ret[i].by_sign; sum < ret[i].by_sign + 2; sum++) {
            *sum = kl_val_decimal(0, kl_read_u8(&r));
            sum->dec.lo = kl_read_le64(&r);
            sum->dec.hi = (int64_t)kl_read_le64(&r);
            r.failed |= sum->scale > 38;
        }
        r.failed |= ret[i].count < 0;
    }
    return !r.failed && r.ptr == r.end;
}
