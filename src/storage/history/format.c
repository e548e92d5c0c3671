/* Encodes and decodes the history keys and values that history.h specifies. The decoders treat their input as
 * untrusted. */
#include "storage/history/format.h"
#include "kv/key.h"
#include "storage/scan/user_records.h"

#define RECORD_FORMAT 1
#define RECORD_OF_ALL_TABLES 1u
#define RECORD_UNDO 2u
#define RECORD_OF_ALL_CASCADES 4u
#define RECORD_HAS_OTHERS 8u
#define TABLE_MIN_BYTES 4 /* minimum encoded size of one table's counts in a change record */
#define ENTRY_BEFORE 1u
#define ENTRY_AFTER 2u
#define ENTRY_ERASED 4u
#define ENTRY_ORIGIN 8u
#define ENTRY_OMITS_NULL_VECTORS 16u

/* ---- keys ---- */

void kl__record_key(struct kl_key *k, const struct kl_scope *scope, int64_t id) {
    kl_key_row(k, scope, KL_CHANGES_ID, id);
}

void kl__mark_key(struct kl_key *k, const struct kl_scope *scope, int64_t id) {
    kl__record_key(k, scope, id);
    kl_key_append(k, KL_S("u"));
}

bool kl__is_record_key(struct kl_slice key, const struct kl_scope *scope) {
    struct kl_key any;
    kl__record_key(&any, scope, 0);
    return key.len == any.len;
}

void kl__entries_key(struct kl_key *k, const struct kl_scope *scope, uint32_t table) {
    kl_key_partition(k, scope, KL_HISTORY_ID);
    kl_key_append_be32(k, table);
}

void kl__entry_key(struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t seq) {
    kl__entries_key(k, scope, table);
    kl_key_append_be64(k, (uint64_t)seq);
}

void kl__hold_key(struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t file) {
    kl__entry_key(k, scope, table, 0);
    kl_key_append_be64(k, (uint64_t)file);
}

enum kl_rc kl__entry_key_table(struct kl_slice key, const struct kl_scope *scope, uint32_t *ret, struct kl_err *err) {
    struct kl_key prefix;
    struct kl_reader r;
    kl_key_partition(&prefix, scope, KL_HISTORY_ID);
    kl_reader_init(&r, kl_slice_from(key, prefix.len));
    *ret = kl_read_be32(&r);
    return r.failed ? kl_fail(err, KL_E_CORRUPT, "a history key is corrupt") : KL_OK;
}

/* The keys for the start of a table's history and for its last full rewrite store the table id in 64 bits. No table has
 * the id 0, so a leading zero u32 distinguishes them from the keys of history entries. */
uint32_t kl__past_key_table(struct kl_slice rest, bool *ret_is_time) {
    struct kl_reader r;
    kl_reader_init(&r, rest);
    uint32_t first = kl_read_be32(&r);
    *ret_is_time = first == 0;
    return *ret_is_time ? kl_read_be32(&r) : first;
}

void kl__start_key(struct kl_key *k, uint32_t table) {
    kl_key_row(k, &(struct kl_scope){.shard = KL_SHARD_META, .kind = KL_SCOPE_SHARED}, KL_HISTORY_ID, table);
}

void kl__rewrite_key(struct kl_key *k, uint32_t table) {
    kl__start_key(k, table);
    kl_key_append(k, KL_S("r"));
}

void kl__by_user_key(struct kl_key *k, struct kl_slice user, int64_t id) {
    uint8_t len = (uint8_t)user.len;
    kl_key_pk(k, &KL__SHARED_SCOPE, KL_CHANGES_BY_USER_ID, kl_slice(&len, 1));
    kl_key_append(k, user);
    kl_key_append_be64(k, (uint64_t)id);
}

void kl__indexed_key(struct kl_key *k) { kl_key_pk(k, &KL__SHARED_SCOPE, KL_CHANGES_BY_USER_ID, kl_slice("", 1)); }

/* ---- records ---- */

void kl__record_encode(const struct kl__change_record *c, struct kl_buf *out) {
    kl_buf_u8(out, RECORD_FORMAT);
    kl_buf_varint(out, (uint64_t)(c->last_seq - c->id));
    kl_buf_le64(out, (uint64_t)c->at_us);
    kl_buf_u8(out, (c->covers_all_tables ? RECORD_OF_ALL_TABLES : 0) | (c->is_undo ? RECORD_UNDO : 0) |
                       (c->covers_cascades ? RECORD_OF_ALL_CASCADES : 0) | (c->n_others > 0 ? RECORD_HAS_OTHERS : 0));
    kl_buf_lstr(out, c->user);
    kl_buf_lstr(out, c->actor);
    kl_buf_lstr(out, c->token_id);
    kl_buf_lstr(out, c->token_name);
    kl_buf_lstr(out, c->reason);
    kl_buf_varint(out, c->n_tables);
    for (size_t i = 0; i < c->n_tables; i++) {
        kl_buf_varint(out, c->tables[i].id);
        kl_buf_varint(out, c->tables[i].inserted);
        kl_buf_varint(out, c->tables[i].updated);
        kl_buf_varint(out, c->tables[i].deleted);
    }
    if (c->n_others > 0) {
        kl_buf_varint(out, c->n_others);
    }
    for (size_t i = 0; i < c->n_others; i++) {
        kl_buf_varint(out, c->others[i].id);
        kl_buf_varint(out, c->others[i].omitted_writes);
    }
}

void kl__change_record_put(
    struct kl_batch *b, const struct kl_scope *scope, const struct kl__change_record *c, struct kl_buf *scratch) {
    struct kl_key key;
    kl_buf_clear(scratch);
    kl__record_encode(c, scratch);
    kl__record_key(&key, scope, c->id);
    kl_batch_put(b, KL_CF_DEAD, kl_key_view(&key), kl_buf_view(scratch));
}

static enum kl_rc fail_corrupt(const char *object, int64_t number, struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT, "the history of %s %lld is corrupt", object, (long long)number);
}

enum kl_rc kl__record_decode(
    struct kl_slice value, int64_t id, struct kl_arena *arena, struct kl__change_record *ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, value);
    uint8_t format = kl_read_u8(&r);
    uint64_t span = kl_read_varint(&r);
    struct kl__change_record c = {.id = id, .at_us = (int64_t)kl_read_le64(&r)};
    uint8_t flags = kl_read_u8(&r);
    c.covers_all_tables = flags & RECORD_OF_ALL_TABLES;
    c.covers_cascades = flags & RECORD_OF_ALL_CASCADES;
    c.is_undo = flags & RECORD_UNDO;
    c.user = kl_read_lstr(&r);
    c.actor = kl_read_lstr(&r);
    c.token_id = kl_read_lstr(&r);
    c.token_name = kl_read_lstr(&r);
    c.reason = kl_read_lstr(&r);
    uint64_t n = kl_read_varint(&r);
    if (r.failed || format != RECORD_FORMAT || id <= 0 || span >= (uint64_t)(INT64_MAX - id) || c.at_us < 0 ||
        (flags & ~(RECORD_OF_ALL_TABLES | RECORD_UNDO | RECORD_OF_ALL_CASCADES | RECORD_HAS_OTHERS)) ||
        n > value.len / TABLE_MIN_BYTES || c.user.len > KL_USER_ID_MAX || c.actor.len > KL_USER_ID_MAX) {
        return fail_corrupt("change", id, err);
    }
    c.last_seq = id + (int64_t)span;
    KL_TRY_ALLOC(arena == NULL || (c.tables = KL_ARENA_ARRAY(arena, struct kl__change_table, n + 1)) != NULL, err);
    for (; arena != NULL && c.n_tables < n; c.n_tables++) {
        struct kl__change_table *t = &c.tables[c.n_tables];
        t->id = (uint32_t)kl_read_varint(&r);
        t->inserted = kl_read_varint(&r);
        t->updated = kl_read_varint(&r);
        t->deleted = kl_read_varint(&r);
    }

    n = arena != NULL && flags & RECORD_HAS_OTHERS ? kl_read_varint(&r) : 0;
    if (n > value.len) {
        return fail_corrupt("change", id, err);
    }
    KL_TRY_ALLOC(n == 0 || (c.others = KL_ARENA_ARRAY(arena, struct kl__other_table, n)) != NULL, err);
    for (; c.n_others < n; c.n_others++) {
        c.others[c.n_others].id = (uint32_t)kl_read_varint(&r);
        c.others[c.n_others].omitted_writes = kl_read_varint(&r);
    }
    *ret = c;
    return r.failed ? fail_corrupt("change", id, err) : KL_OK;
}

/* ---- entries ---- */

static void put_before(unsigned flags, struct kl_slice before, int64_t before_seq, struct kl_buf *out) {
    kl_buf_u8(out, (uint8_t)(flags | (before.len > 0 ? ENTRY_BEFORE : 0)));
    if (before.len > 0) {
        kl_buf_varint(out, (uint64_t)before_seq);
        kl_buf_lstr(out, before);
    }
}

static struct kl_slice body_of(struct kl_slice row, int64_t seq, struct kl_row_head *ret_head) {
    struct kl_slice body = KL_S("");
    enum kl_rc rc = row.len > 0 ? kl_row_split(row, seq, ret_head, &body) : KL_OK;
    KL_ASSERT(rc == KL_OK);
    return body;
}

/* The new row's header is not stored, because it contains differences between sequence numbers, which change when an
 * optimistic transaction commits and its rows get their final _seq values. */
void kl__entry_encode(
    struct kl_slice before, int64_t before_seq, struct kl_slice after, int64_t after_seq, struct kl_buf *out) {
    struct kl_row_head head;
    if (after.len == 0) {
        put_before(0, before, before_seq, out);
        return;
    }
    struct kl_slice old = body_of(before, before_seq, &head), new = body_of(after, after_seq, &head);
    put_before(ENTRY_AFTER | (head.omits_null_vectors ? ENTRY_OMITS_NULL_VECTORS : 0), before, before_seq, out);
    size_t max_common = KL_MIN(old.len, new.len), start = 0, end = 0;
    while (start < max_common && old.ptr[start] == new.ptr[start]) {
        start++;
    }
    while (start + end + 8 <= max_common && memcmp(old.ptr + old.len - end - 8, new.ptr + new.len - end - 8, 8) == 0) {
        end += 8;
    }
    kl_buf_varint(out, head.schema_version);
    kl_buf_varint(out, start);
    kl_buf_varint(out, end);
    kl_buf_append(out, new.ptr + start, new.len - start - end);
}

void kl__entry_add_origin(struct kl_slice inserted, int64_t seq, struct kl_buf *entry) {
    struct kl_row_head head;
    body_of(inserted, seq, &head);
    kl_buf_be64(entry, (uint64_t)head.origin_seq);
    if (!entry->failed) {
        entry->data[0] |= ENTRY_ORIGIN;
    }
}

void kl__entry_encode_erased(struct kl_slice before, int64_t before_seq, struct kl_buf *out) {
    put_before(ENTRY_ERASED, before, before_seq, out);
}

enum kl_rc kl__entry_decode(struct kl_slice value, int64_t seq, struct kl__history_entry *ret, struct kl_err *err) {
    struct kl_reader r;
    struct kl_row_head head = {.origin_seq = seq};
    struct kl_slice old = KL_S("");
    kl_reader_init(&r, value);
    uint8_t flags = kl_read_u8(&r);
    bool omits_null_vectors = (flags & ENTRY_AFTER) && (flags & ENTRY_OMITS_NULL_VECTORS);
    flags ^= omits_null_vectors ? ENTRY_OMITS_NULL_VECTORS : 0;
    if (flags == (ENTRY_AFTER | ENTRY_ORIGIN) && value.len > sizeof(int64_t)) {
        head.origin_seq = kl_key_row_seq(value);
        r.end -= sizeof(int64_t);
        flags = head.origin_seq > 0 && head.origin_seq <= seq ? ENTRY_AFTER : 0;
    }
    struct kl__history_entry x = {.seq = seq, .is_erased = flags & ENTRY_ERASED, .has_after = flags & ENTRY_AFTER};
    bool valid = seq > 0 && flags != 0 && flags <= (ENTRY_ERASED | ENTRY_BEFORE);
    if (valid && (flags & ENTRY_BEFORE)) {
        x.before_seq = (int64_t)kl_read_varint(&r);
        x.before = kl_read_lstr(&r);
        valid = !r.failed && x.before_seq > 0 && x.before_seq < seq &&
                kl_row_split(x.before, x.before_seq, &head, &old) == KL_OK && !head.tombstone;
    }
    if (valid && x.has_after) {
        x.after_omits_null_vectors = omits_null_vectors;
        x.after_version = (uint32_t)kl_read_varint(&r);
        uint64_t start = kl_read_varint(&r), end = kl_read_varint(&r);
        valid = !r.failed && start <= old.len && end <= old.len - start;
        if (valid) {
            x.after_parts[0] = kl_slice(old.ptr, start);
            x.after_parts[1] = kl_slice(r.ptr, (size_t)(r.end - r.ptr));
            x.after_parts[2] = kl_slice_from(old, old.len - end);
        }
    }
    x.origin_seq = head.origin_seq;
    *ret = x;
    return valid ? KL_OK : fail_corrupt("row", seq, err);
}

enum kl_rc kl__entry_after(
    const struct kl__history_entry *x, struct kl_buf *buf, struct kl_slice *ret, struct kl_err *err) {
    const struct kl_row_head head = {.schema_version = x->after_version,
        .omits_null_vectors = x->after_omits_null_vectors,
        .seq = x->seq,
        .origin_seq = x->origin_seq,
        .prev_seq = x->before_seq};
    kl_buf_clear(buf);
    if (x->has_after) {
        kl_row_put_head(&head, buf);
        for (size_t i = 0; i < KL_LEN(x->after_parts); i++) {
            kl_buf_slice(buf, x->after_parts[i]);
        }
    }
    *ret = x->has_after ? kl_buf_view(buf) : KL_SLICE_NONE;
    return buf->failed ? kl_fail_memory(err) : KL_OK;
}
