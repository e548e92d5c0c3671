/* Log entries: a serialization of commits that is independent of the server. Format, version 1:
 *
 *   entry     u8 version | section, ...                        one section per shard; applied atomically
 *   section   u16 shard | i64 last _seq | u64 number | i64 microseconds | u32 length | operation, ...
 *   operation u8: kind in the high four bits, column family (f) in the low four bits
 *     0x00    PREFIX  u8 scope kind | s user | u32 id          table or index of the next keys; id 0: whole scope
 *     0x1f    PUT     s key suffix | s value
 *     0x2f    DELETE  s key suffix
 *     0x3f    RANGE   s from | s to                            suffixes; `to` is exclusive, empty: end of the prefix
 *
 * Integers are little-endian, and `s` is a LEB128 length followed by that many bytes. A key suffix is the part of the
 * key after the current prefix. Keys in the meta and log column families have no prefix, and are stored in full. A
 * shard's state is stored in the section header, not as an operation. */
#include "commit/filter.h"
#include "commit/internal.h"
#include "kv/batch_memory.h"

#define VERSION 1
#define HEAD_BYTES 30
#define PREFIX 0
#define BORROWED_BYTES_MIN 32 /* a shorter value is cheaper to copy */

static bool has_prefix(enum kl_cf cf) { return cf != KL_CF_META && cf != KL_CF_LOG; }

/* ---- writing ---- */

void kl_entry_begin(struct kl_entry_writer *w, struct kl_buf *out) {
    *w = (struct kl_entry_writer){.out = out};
    kl_buf_u8(out, VERSION);
}

static void begin_section(struct kl_entry_writer *w) {
    static const char head[HEAD_BYTES] = {0};
    if (w->section == 0) {
        w->section = w->out->len;
        w->prefix_len = 0;
        kl_buf_append(w->out, head, sizeof(head));
    }
}

enum kl_rc kl__entry_end_section(struct kl_entry_writer *w, const struct kl__state *s, struct kl_err *err) {
    char head[HEAD_BYTES];
    begin_section(w);
    size_t length = w->out->len - w->section - HEAD_BYTES;
    if (w->out->failed || length > UINT32_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "a commit is too large for the log");
    }
    struct kl_buf b = kl_buf_on(head, sizeof(head) + 1);
    kl_buf_le16(&b, s->shard);
    kl_buf_le64(&b, (uint64_t)s->last_seq);
    kl_buf_le64(&b, s->number);
    kl_buf_le64(&b, (uint64_t)s->time_us);
    kl_buf_le32(&b, (uint32_t)length);
    KL_ASSERT(b.len == HEAD_BYTES && w->section + HEAD_BYTES <= w->out->len);
    memcpy(w->out->data + w->section, head, sizeof(head));
    w->section = 0;
    return KL_OK;
}

/* Parses the prefix of an operation's key and gets its length. The prefix is the scope (shard, kind and user) and the
 * table or index id, or only the scope for a range deletion that starts at a scope. Returns KL_E_CORRUPT if the key is
 * malformed. */
static enum kl_rc split_key(
    const struct kl_op *op, size_t *ret_prefix_len, struct kl_scope *ret_scope, uint32_t *ret_id) {
    struct kl_slice rest;
    size_t scope = op->key.len >= 4 ? 4 + (size_t)(uint8_t)op->key.ptr[3] : SIZE_MAX;
    if (op->kind == KL_OP_RANGE && op->key.len == scope) {
        struct kl_key whole = {.len = (uint16_t)(scope + 4)};
        if (scope + 4 > KL_KEY_PREFIX_MAX) {
            return KL_E_CORRUPT;
        }
        memcpy(whole.data, op->key.ptr, scope);
        memset(whole.data + scope, 0, 4);
        KL_TRY(kl_key_parse(kl_key_view(&whole), ret_scope, ret_id, &rest));
        ret_scope->user = kl_slice(op->key.ptr + 4, scope - 4);
        *ret_prefix_len = scope;
        return KL_OK;
    }
    KL_TRY(kl_key_parse(op->key, ret_scope, ret_id, &rest));
    *ret_prefix_len = op->key.len - rest.len;
    return KL_OK;
}

static void encode_prefix(const struct kl_scope *scope, uint32_t id, struct kl_buf *out) {
    kl_buf_u8(out, PREFIX);
    kl_buf_u8(out, scope->kind);
    kl_buf_lstr(out, scope->user);
    kl_buf_le32(out, id);
}

static void encode_op(const struct kl_op *op, struct kl_buf *out) {
    kl_buf_u8(out, (uint8_t)((unsigned)op->kind << 4 | op->cf));
    kl_buf_lstr(out, op->key);
    if (op->kind != KL_OP_DELETE) {
        kl_buf_lstr(out, op->value);
    }
}

static void put_prefix(struct kl_entry_writer *w, struct kl_slice prefix, const struct kl_scope *scope, uint32_t id) {
    if (kl_slice_eq(prefix, kl_slice(w->prefix, w->prefix_len))) {
        return;
    }
    memcpy(w->prefix, prefix.ptr, prefix.len);
    w->prefix_len = prefix.len;
    encode_prefix(scope, id, w->out);
}

/* Sets *ret to the suffix of a range's end key, which is empty if the range extends to the end of the prefix. Returns
 * false if the range does not end within the prefix. */
static bool end_of_range(struct kl_slice prefix, struct kl_slice to, struct kl_slice *ret) {
    struct kl_key next = {.len = (uint16_t)prefix.len};
    memcpy(next.data, prefix.ptr, prefix.len);
    if (kl_slice_starts_with(to, prefix)) {
        *ret = kl_slice_from(to, prefix.len);
        return to.len > prefix.len;
    }
    *ret = KL_SLICE_NONE;
    return kl_key_next_prefix(&next) && kl_slice_eq(to, kl_key_view(&next));
}

enum kl_rc kl_entry_add(struct kl_entry_writer *w, const struct kl_op *op, struct kl_err *err) {
    struct kl_slice key = op->key, value = op->value;
    if (op->cf == KL_CF_META && op->kind == KL_OP_PUT && key.len > 0 && key.ptr[0] == KL_META_SHARD) {
        struct kl__state s;
        KL_TRY(kl__state_decode(key, value, &s, err));
        return kl__entry_end_section(w, &s, err);
    }
    begin_section(w);
    if (has_prefix(op->cf)) {
        struct kl_scope scope;
        uint32_t id;
        size_t len;
        if (split_key(op, &len, &scope, &id) != KL_OK ||
            (op->kind == KL_OP_RANGE && !end_of_range(kl_slice(key.ptr, len), op->value, &value))) {
            return kl_fail(err, KL_E_CORRUPT, "a commit contains a malformed key");
        }
        put_prefix(w, kl_slice(key.ptr, len), &scope, id);
        key = kl_slice_from(key, len);
    }
    encode_op(&(struct kl_op){op->kind, op->cf, key, value}, w->out);
    return KL_OK;
}

enum kl_rc kl_entry_end(struct kl_entry_writer *w, struct kl_err *err) {
    if (w->section != 0) {
        return kl_fail(err, KL_E_CORRUPT, "cannot write a log entry for a commit that has no shard state record");
    }
    return w->out->failed ? kl_fail(err, KL_E_TOO_LARGE, "a commit is too large for the log") : KL_OK;
}

/* ---- reading ---- */

static enum kl_rc fail_corrupt(struct kl_err *err) { return kl_fail(err, KL_E_CORRUPT, "a log entry is corrupt"); }

enum kl_rc kl_entry_open(struct kl_slice entry, struct kl_entry *ret, struct kl_err *err) {
    kl_reader_init(&ret->sections, entry);
    uint8_t version = kl_read_u8(&ret->sections);
    if (ret->sections.failed || version == 0) {
        return fail_corrupt(err);
    }
    if (version != VERSION) {
        return kl_fail(
            err, KL_E_UNSUPPORTED, "the log has an entry of version %u, written by a newer KalamDB", version);
    }
    return KL_OK;
}

enum kl_rc kl_entry_section(struct kl_entry *e, struct kl_err *err) {
    struct kl_reader *r = &e->sections;
    if (r->ptr == r->end) {
        return KL_E_END;
    }
    e->shard = kl_read_le16(r);
    e->last_seq = (int64_t)kl_read_le64(r);
    e->number = kl_read_le64(r);
    e->time_us = (int64_t)kl_read_le64(r);
    kl_reader_init(&e->ops, kl_read_bytes(r, kl_read_le32(r)));
    e->scope = (struct kl_scope){.shard = e->shard};
    e->id = 0;
    return r->failed || e->last_seq < 0 || e->last_seq > KL_SEQ_MAX ? fail_corrupt(err) : KL_OK;
}

static bool read_prefix(struct kl_entry *e) {
    struct kl_reader *r = &e->ops;
    e->scope.kind = kl_read_u8(r);
    e->scope.user = kl_read_lstr(r);
    e->id = kl_read_le32(r);
    return !r->failed && e->scope.user.len <= KL_USER_ID_MAX &&
           (e->scope.kind == KL_SCOPE_USER || (e->scope.kind == KL_SCOPE_SHARED && e->scope.user.len == 0));
}

enum kl_rc kl_entry_op(struct kl_entry *e, struct kl_op *ret, struct kl_err *err) {
    struct kl_reader *r = &e->ops;
    while (r->ptr < r->end) {
        uint8_t tag = kl_read_u8(r);
        if (tag == PREFIX) {
            if (!read_prefix(e)) {
                return fail_corrupt(err);
            }
            continue;
        }
        *ret = (struct kl_op){.kind = (enum kl_op_kind)(tag >> 4), .cf = (enum kl_cf)(tag & 15)};
        ret->key = kl_read_lstr(r);
        ret->value = ret->kind == KL_OP_DELETE ? KL_SLICE_NONE : kl_read_lstr(r);
        bool known = ret->kind >= KL_OP_PUT && ret->kind <= KL_OP_RANGE && ret->cf < KL_CF_COUNT;
        bool prefix_ok = !has_prefix(ret->cf) || (e->scope.kind != 0 && (e->id != 0 || ret->kind == KL_OP_RANGE));
        return r->failed || !known || !prefix_ok ? fail_corrupt(err) : KL_OK;
    }
    return KL_E_END;
}

/* ---- applying to a batch ---- */

static bool put_key(const struct kl_entry *e, struct kl_slice rest, struct kl_key *ret) {
    if (e->id != 0) {
        kl_key_partition(ret, &e->scope, e->id);
    } else {
        kl_key_scope(ret, &e->scope);
    }
    if (rest.len > sizeof(ret->data) - ret->len) {
        return false;
    }
    if (rest.len > 0) {
        memcpy(ret->data + ret->len, rest.ptr, rest.len);
        ret->len = (uint16_t)(ret->len + rest.len);
    }
    return true;
}

static void apply_op(struct kl_batch *b, const struct kl_op *op, struct kl_slice key, struct kl_slice value) {
    if (op->kind == KL_OP_PUT) {
        kl_batch_put(b, op->cf, key, value);
    } else if (op->kind == KL_OP_DELETE) {
        kl_batch_del(b, op->cf, key);
    } else {
        kl_batch_del_range(b, op->cf, key, value);
    }
}

enum kl_rc kl_entry_apply(const struct kl_entry *e, const struct kl_op *op, struct kl_batch *b, struct kl_err *err) {
    struct kl_key key, to;
    if (!has_prefix(op->cf)) {
        bool is_reversed = op->kind == KL_OP_RANGE && op->value.len > 0 && kl_slice_cmp(op->key, op->value) > 0;
        if (is_reversed || op->key.len >> KL_BATCH_KEY_BITS != 0) {
            return fail_corrupt(err);
        }
        apply_op(b, op, op->key, op->value);
        return KL_OK;
    }
    if (!put_key(e, op->key, &key) || !put_key(e, op->kind == KL_OP_RANGE ? op->value : KL_SLICE_NONE, &to)) {
        return fail_corrupt(err);
    }
    if (op->kind == KL_OP_RANGE &&
        ((op->value.len == 0 && !kl_key_next_prefix(&to)) || kl_slice_cmp(kl_key_view(&key), kl_key_view(&to)) > 0)) {
        return fail_corrupt(err);
    }
    apply_op(b, op, kl_key_view(&key), op->kind == KL_OP_RANGE ? kl_key_view(&to) : op->value);
    return KL_OK;
}

enum kl_rc kl_entry_apply_borrowed(
    const struct kl_entry *e, const struct kl_op *op, struct kl_batch *b, struct kl_err *err) {
    if (op->kind != KL_OP_PUT || !has_prefix(op->cf) || op->value.len < BORROWED_BYTES_MIN) {
        return kl_entry_apply(e, op, b, err);
    }
    struct kl_key key;
    if (!put_key(e, op->key, &key)) {
        return fail_corrupt(err);
    }
    kl_batch_put_borrowed(b, op->cf, kl_key_view(&key), op->value, 0);
    return KL_OK;
}

/* ---- filtering ---- */

bool kl_op_has_kind(const struct kl_op *op, enum kl_meta_kind kind) {
    return op->cf == KL_CF_META && op->key.len > 0 && (uint8_t)op->key.ptr[0] == kind;
}

void kl_entry_encode_op(const struct kl_entry *e, const struct kl_op *op, struct kl_buf *out) {
    if (has_prefix(op->cf)) {
        encode_prefix(&e->scope, e->id, out);
    }
    encode_op(op, out);
}

void kl_entry_add_encoded(struct kl_entry_writer *w, struct kl_slice op) {
    begin_section(w);
    kl_buf_slice(w->out, op);
}

enum kl_rc kl_entry_end_section(struct kl_entry_writer *w, const struct kl_entry *e, struct kl_err *err) {
    const struct kl__state s = {.shard = e->shard, .last_seq = e->last_seq, .number = e->number, .time_us = e->time_us};
    return kl__entry_end_section(w, &s, err);
}
