/* Records of durable streams. They are stored in KL_CF_DEAD under the prefix scope | KL_STREAMS_ID u32:
 *
 *   'h' path                          -> stream record, see below
 *   'd' id u64 | 'a' number u64       -> varint bytes before the append | tags before and after it, u32 le each |
 *                                        data (for JSON, an array of messages)
 *   'd' id u64 | 'p' Producer-Id      -> varint epoch | varint next sequence number
 *   'u'                               -> varint streams | varint bytes: the user's usage, for enforcing limits
 *
 * Stream record, version 1, where `s` is a LEB128 length followed by that many bytes:
 *
 *   u8 1 | u8 flags: 1 closed, 2 deleted, 4 explicit TTL, 8 delegated, 16 shared
 *   u64 le: id, created, used, TTL, expires
 *   varint: tail (two), base (two), sub-offset (if shared, the row's _seq), depth, forks, producers, cost
 *   u32 le: tags of the tail and the base
 *   s: content type, source, last Stream-Seq, token
 *   optional, the progress of a stream under into/: varint type | varint characters | s context
 *
 * A fork does not copy the appends that it inherits. Its own appends continue the source's numbering, so an offset has
 * the same meaning in both streams. The source keeps its path until its last fork has been removed.
 *
 * The stream of a document has the same records under other keys; see document.c. */
#include "file_column/file_column.h"
#include "kv/key.h"
#include "modules/durable/internal.h"
#include "storage/scan/user_records.h"

#include <stdio.h>

#define VERSION 1
#define DIGITS 16
#define TAG_DIGITS 10
/* maximum size of a stream's record; sufficient because only forks store a source path and only streams under into/
 * store progress fields, and no stream has both */
#define RECORD_MAX 1208
/* a stream with up to this many records is deleted key by key; a larger one uses a range deletion, which slightly slows
 * all later reads */
#define ERASED_BY_KEY 256

enum { CLOSED = 1, DELETED = 2, TTL_EXPLICIT = 4, DELEGATED = 8, SHARED = 16 };

/* ---- offsets and types ---- */

bool kl_durable_offset_parse(struct kl_slice text, struct kl_durable_offset *ret) {
    uint64_t numbers[3] = {0};
    bool has_tag = text.len == 2 * (DIGITS + 1) + TAG_DIGITS;
    if (!has_tag && text.len != 2 * DIGITS + 1) {
        return false;
    }

    for (size_t i = 0; i < text.len; i++) {
        bool is_separator = i % (DIGITS + 1) == DIGITS;
        if (is_separator ? text.ptr[i] != '_' : text.ptr[i] < '0' || text.ptr[i] > '9') {
            return false;
        }
        uint64_t *n = &numbers[i / (DIGITS + 1)];
        *n = is_separator ? *n : *n * 10 + (uint64_t)(text.ptr[i] - '0');
    }
    if (has_tag && (numbers[2] == 0 || numbers[2] > UINT32_MAX)) {
        return false;
    }
    *ret = (struct kl_durable_offset){numbers[0], numbers[1], (uint32_t)numbers[2]};
    return true;
}

const char *kl_durable_offset_text(struct kl_durable_offset at, char ret[KL_DURABLE_OFFSET_BYTES]) {
    const unsigned long long limit = 10000000000000000ULL;
    snprintf(ret, KL_DURABLE_OFFSET_BYTES, "%016llu_%016llu_%010u", at.appends % limit, at.bytes % limit, at.tag);
    if (at.tag == 0) {
        ret[2 * DIGITS + 1] = '\0';
    }
    return ret;
}

bool kl_durable_is_json(const char *content_type) {
    return kl_slice_ieq_str(kl_slice(content_type, strcspn(content_type, "; \t")), "application/json");
}

bool kl_durable_is_text(const char *content_type) {
    return kl_durable_is_json(content_type) || kl_slice_ieq_str(kl_slice_head(kl_slice_str(content_type), 5), "text/");
}

/* ---- keys ---- */

struct kl__durable_scope kl__durable_scope(struct kl_engine *e, struct kl_slice user) {
    return (struct kl__durable_scope){.engine = e, .scope = kl__user_scope(e, user)};
}

void kl__durable_stream_key(const struct kl_scope *scope, struct kl_slice path, struct kl_key *ret) {
    kl_key_pk(ret, scope, KL_STREAMS_ID, KL_S("h"));
    kl_key_append(ret, path);
}

bool kl__durable_is_stream_key(struct kl_slice rest) { return rest.len > 1 && rest.ptr[0] == 'h'; }

static enum kl_cf family_of(const struct kl__durable_scope *in) { return in->table != 0 ? KL_CF_IDX : KL_CF_DEAD; }

static void record_key(const struct kl__durable_scope *in, const char *path, struct kl_key *ret) {
    if (in->table != 0) {
        kl_file_column_key_document(ret, &in->scope, in->table, in->document);
    } else {
        kl__durable_stream_key(&in->scope, kl_slice_str(path), ret);
    }
}

static void data_key(const struct kl__durable_scope *in, uint64_t stream, const char *kind, struct kl_key *ret) {
    if (in->table != 0) {
        kl_file_column_key_document(ret, &in->scope, in->table, in->document);
    } else {
        kl_key_pk(ret, &in->scope, KL_STREAMS_ID, KL_S("d"));
        kl_key_append_be64(ret, stream);
    }
    kl_key_append(ret, kl_slice_str(kind));
}

/* ---- encoding of stream records ---- */

void kl__durable_encode(const struct kl_durable_stream *s, struct kl_buf *out) {
    const int64_t fixed[] = {(int64_t)s->id, s->created_us, s->used_us, s->ttl_s, s->expires_us};
    const uint64_t counts[] = {s->tail.appends, s->tail.bytes, s->base.appends, s->base.bytes,
        s->shared_seq != 0 ? (uint64_t)s->shared_seq : s->sub_offset, s->depth, s->forks, s->producers, s->cost};
    const char *const texts[] = {s->content_type, s->source, s->last_seq, s->agent};
    kl_buf_u8(out, VERSION);
    kl_buf_u8(out, (s->closed ? CLOSED : 0) | (s->deleted ? DELETED : 0) | (s->ttl_is_explicit ? TTL_EXPLICIT : 0) |
                       (s->is_delegated ? DELEGATED : 0) | (s->shared_seq != 0 ? SHARED : 0));
    for (size_t i = 0; i < KL_LEN(fixed); i++) {
        kl_buf_le64(out, (uint64_t)fixed[i]);
    }
    for (size_t i = 0; i < KL_LEN(counts); i++) {
        kl_buf_varint(out, counts[i]);
    }
    kl_buf_le32(out, s->tail.tag);
    kl_buf_le32(out, s->base.tag);
    for (size_t i = 0; i < KL_LEN(texts); i++) {
        kl_buf_lstr(out, kl_slice_str(texts[i]));
    }
    if (s->progress.type != KL_T_NULL) {
        kl_buf_varint(out, s->progress.type);
        kl_buf_varint(out, s->progress.characters);
        kl_buf_lstr(out, kl_slice_str(s->progress.context));
    }
}

static bool copy_text(struct kl_slice text, char *ret, size_t size) {
    if (text.len >= size || (text.len > 0 && memchr(text.ptr, '\0', text.len) != NULL)) {
        return false;
    }
    memcpy(ret, text.len > 0 ? text.ptr : "", text.len);
    ret[text.len] = '\0';
    return true;
}

static bool decode_progress(struct kl_reader *r, struct kl_durable_progress *ret) {
    *ret = (struct kl_durable_progress){.type = KL_T_NULL};
    if (r->ptr == r->end) {
        return true;
    }
    ret->type = kl_read_varint(r);
    ret->characters = kl_read_varint(r);
    return copy_text(kl_read_lstr(r), ret->context, sizeof(ret->context));
}

bool kl__durable_decode(struct kl_slice record, struct kl_durable_stream *ret) {
    int64_t *const times[] = {&ret->created_us, &ret->used_us, &ret->ttl_s, &ret->expires_us};
    uint64_t *const counts[] = {&ret->tail.appends, &ret->tail.bytes, &ret->base.appends, &ret->base.bytes,
        &ret->sub_offset, &ret->depth, &ret->forks, &ret->producers, &ret->cost};
    struct kl_reader r;
    kl_reader_init(&r, record);
    uint8_t version = kl_read_u8(&r), flags = kl_read_u8(&r);
    ret->closed = flags & CLOSED;
    ret->deleted = flags & DELETED;
    ret->ttl_is_explicit = flags & TTL_EXPLICIT;
    ret->is_delegated = flags & DELEGATED;
    ret->id = kl_read_le64(&r);
    for (size_t i = 0; i < KL_LEN(times); i++) {
        *times[i] = (int64_t)kl_read_le64(&r);
    }
    for (size_t i = 0; i < KL_LEN(counts); i++) {
        *counts[i] = kl_read_varint(&r);
    }
    ret->tail.tag = kl_read_le32(&r);
    ret->base.tag = kl_read_le32(&r);
    ret->shared_seq = flags & SHARED ? (int64_t)ret->sub_offset : 0;
    ret->sub_offset = flags & SHARED ? 0 : ret->sub_offset;
    return copy_text(kl_read_lstr(&r), ret->content_type, sizeof(ret->content_type)) &&
           copy_text(kl_read_lstr(&r), ret->source, sizeof(ret->source)) &&
           copy_text(kl_read_lstr(&r), ret->last_seq, sizeof(ret->last_seq)) &&
           copy_text(kl_read_lstr(&r), ret->agent, sizeof(ret->agent)) && decode_progress(&r, &ret->progress) &&
           !r.failed && version == VERSION && ret->base.appends <= ret->tail.appends &&
           ret->base.bytes <= ret->tail.bytes && ret->depth <= KL__DURABLE_DEPTH_MAX && ret->ttl_s >= -1 &&
           ret->ttl_s <= KL_DURABLE_TTL_MAX && ret->used_us >= 0 && ret->used_us < INT64_MAX / 2;
}

/* ---- single records ---- */

static enum kl_rc fail_corrupt(struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT, "a record of a durable stream is corrupt or missing");
}

static enum kl_rc get_record(
    const struct kl__durable_scope *in, const struct kl_key *key, struct kl_buf *out, struct kl_err *err) {
    struct kl_pinned stored;
    if (in->batch != NULL) {
        return kl_batch_get(in->batch, family_of(in), kl_key_view(key), out, err);
    }
    KL_TRY(kl_kv_get(in->engine->options.store, in->snap, family_of(in), kl_key_view(key), &stored, err));
    kl_buf_slice(out, stored.value);
    kl_pinned_release(&stored);
    return KL_OK;
}

enum kl_rc kl__durable_get(
    const struct kl__durable_scope *in, const char *path, struct kl_durable_stream *ret, struct kl_err *err) {
    char buffer[RECORD_MAX];
    struct kl_buf record = kl_buf_on(buffer, sizeof(buffer));
    struct kl_key key;
    record_key(in, path, &key);
    KL_TRY(get_record(in, &key, &record, err));
    return kl__durable_decode(kl_buf_view(&record), ret) ? KL_OK : fail_corrupt(err);
}

void kl__durable_put(const struct kl__durable_scope *in, const char *path, const struct kl_durable_stream *s) {
    char buffer[RECORD_MAX];
    struct kl_buf record = kl_buf_on(buffer, sizeof(buffer));
    struct kl_key key;
    record_key(in, path, &key);
    kl__durable_encode(s, &record);
    KL_ASSERT(!record.failed);
    kl_batch_put(in->batch, family_of(in), kl_key_view(&key), kl_buf_view(&record));
}

static enum kl_rc get_pair(const struct kl__durable_scope *in, const struct kl_key *key, uint64_t *ret_first,
    uint64_t *ret_second, struct kl_err *err) {
    char buffer[32];
    struct kl_buf record = kl_buf_on(buffer, sizeof(buffer));
    struct kl_reader r;
    KL_TRY(get_record(in, key, &record, err));
    kl_reader_init(&r, kl_buf_view(&record));
    *ret_first = kl_read_varint(&r);
    *ret_second = kl_read_varint(&r);
    return r.failed ? fail_corrupt(err) : KL_OK;
}

static void put_pair(const struct kl__durable_scope *in, const struct kl_key *key, uint64_t first, uint64_t second) {
    char buffer[32];
    struct kl_buf record = kl_buf_on(buffer, sizeof(buffer));
    kl_buf_varint(&record, first);
    kl_buf_varint(&record, second);
    kl_batch_put(in->batch, family_of(in), kl_key_view(key), kl_buf_view(&record));
}

enum kl_rc kl__durable_get_producer(
    const struct kl__durable_scope *in, uint64_t stream, struct kl_durable_producer *p, struct kl_err *err) {
    struct kl_key key;
    data_key(in, stream, "p", &key);
    kl_key_append(&key, p->id);
    return get_pair(in, &key, &p->epoch, &p->seq, err);
}

void kl__durable_put_producer(
    const struct kl__durable_scope *in, uint64_t stream, const struct kl_durable_producer *p) {
    struct kl_key key;
    data_key(in, stream, "p", &key);
    kl_key_append(&key, p->id);
    put_pair(in, &key, p->epoch, p->seq);
}

enum kl_rc kl__durable_get_usage(
    const struct kl__durable_scope *in, struct kl__durable_usage *ret, struct kl_err *err) {
    struct kl_key key;
    kl_key_pk(&key, &in->scope, KL_STREAMS_ID, KL_S("u"));
    *ret = (struct kl__durable_usage){0};
    enum kl_rc rc = get_pair(in, &key, &ret->streams, &ret->bytes, err);
    return kl_ignore_missing(rc);
}

enum kl_rc kl__durable_bytes(
    struct kl_engine *e, struct kl_batch *batch, struct kl_slice user, uint64_t *ret, struct kl_err *err) {
    struct kl__durable_scope in = kl__durable_scope(e, user);
    struct kl__durable_usage usage;
    in.batch = batch;
    KL_TRY(kl__durable_get_usage(&in, &usage, err));
    *ret = usage.bytes;
    return KL_OK;
}

void kl__durable_put_usage(const struct kl__durable_scope *in, struct kl__durable_usage usage) {
    struct kl_key key;
    kl_key_pk(&key, &in->scope, KL_STREAMS_ID, KL_S("u"));
    if (usage.streams > 0) {
        put_pair(in, &key, usage.streams, usage.bytes);
    } else {
        kl_batch_del(in->batch, family_of(in), kl_key_view(&key));
    }
}

enum kl_rc kl__durable_put_append(
    const struct kl__durable_scope *in, struct kl_durable_stream *s, struct kl_slice bytes, struct kl_err *err) {
    return kl__durable_copy_append(in, s, bytes, (uint32_t)(kl_random_u64() % UINT32_MAX) + 1, err);
}

enum kl_rc kl__durable_copy_append(const struct kl__durable_scope *in, struct kl_durable_stream *s,
    struct kl_slice bytes, uint32_t tag, struct kl_err *err) {
    struct kl_buf record = {0};
    struct kl_key key;
    data_key(in, s->id, "a", &key);
    kl_key_append_be64(&key, s->tail.appends);
    kl_buf_varint(&record, s->tail.bytes);
    kl_buf_le32(&record, s->tail.tag);
    kl_buf_le32(&record, tag);
    kl_buf_slice(&record, bytes);
    bool failed = record.failed;
    if (!failed) {
        kl_batch_put(in->batch, family_of(in), kl_key_view(&key), kl_buf_view(&record));
        s->tail = (struct kl_durable_offset){s->tail.appends + 1, s->tail.bytes + bytes.len, tag};
    }
    kl_buf_deinit(&record);
    return failed ? kl_fail_memory(err) : KL_OK;
}

/* ---- operations on multiple records ---- */

static struct kl_iter *iterate(const struct kl__durable_scope *in, const struct kl_key *prefix) {
    const struct kl_iter_options o = {.cf = family_of(in), .prefix = kl_key_view(prefix), .snap = in->snap};
    return in->batch != NULL ? kl_batch_iter(in->batch, &o) : kl_iter_new(in->engine->options.store, &o);
}

/* Deletes each key with the prefix. */
static enum kl_rc delete_keys(const struct kl__durable_scope *in, const struct kl_key *prefix, struct kl_err *err) {
    struct kl_buf keys = {0}; /* the keys are collected first, because a batch cannot be modified during iteration */
    struct kl_reader r;
    struct kl_iter *it = iterate(in, prefix);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        kl_buf_lstr(&keys, kl_iter_key(it));
    }
    enum kl_rc rc = kl_iter_end(it, keys.failed ? kl_fail_memory(err) : KL_OK, err);
    for (kl_reader_init(&r, kl_buf_view(&keys)); rc == KL_OK && r.ptr != r.end;) {
        kl_batch_del(in->batch, family_of(in), kl_read_lstr(&r));
    }
    kl_buf_deinit(&keys);
    return rc;
}

enum kl_rc kl__durable_erase(
    const struct kl__durable_scope *in, const char *path, const struct kl_durable_stream *s, struct kl_err *err) {
    struct kl_key from, to;
    record_key(in, path, &from);
    kl_batch_del(in->batch, family_of(in), kl_key_view(&from));
    data_key(in, s->id, "", &from);
    if (s->tail.appends - s->base.appends + s->producers > ERASED_BY_KEY) {
        data_key(in, s->id, "z", &to);
        kl_batch_del_range(in->batch, family_of(in), kl_key_view(&from), kl_key_view(&to));
        return KL_OK;
    }
    return delete_keys(in, &from, err);
}

enum kl_rc kl__durable_erase_all(const struct kl__durable_scope *in, struct kl_err *err) {
    struct kl__durable_usage usage;
    struct kl_key from, to;
    KL_TRY(kl__durable_get_usage(in, &usage, err));
    if (usage.streams == 0) {
        return KL_OK;
    }
    kl__durable_put_usage(in, (struct kl__durable_usage){0});
    kl_key_pk(&from, &in->scope, KL_STREAMS_ID, KL_S("d"));
    kl_key_pk(&to, &in->scope, KL_STREAMS_ID, KL_S("e"));
    kl_batch_del_range(in->batch, family_of(in), kl_key_view(&from), kl_key_view(&to));
    kl__durable_stream_key(&in->scope, KL_SLICE_NONE, &from);
    /* Delete the streams' metadata records key by key, because later commands in the batch would not see a range
     * deletion. */
    return delete_keys(in, &from, err);
}

enum kl_rc kl__durable_restore(
    const struct kl__durable_scope *in, const struct kl_op *record, uint64_t salt, struct kl_err *err) {
    char path[KL_DURABLE_PATH_MAX + 1];
    struct kl_durable_stream s;
    struct kl_key key;
    if (kl__durable_is_stream_key(record->key)) {
        if (!copy_text(kl_slice_from(record->key, 1), path, sizeof(path)) || !kl__durable_decode(record->value, &s)) {
            return fail_corrupt(err);
        }
        s.id ^= salt;
        kl__durable_put(in, path, &s);
        return KL_OK;
    }
    if (record->key.len > 1 + sizeof(s.id) && record->key.len <= KL_PK_MAX && record->key.ptr[0] == 'd') {
        data_key(in, (uint64_t)kl_key_row_seq(kl_slice_head(record->key, 1 + sizeof(s.id))) ^ salt, "", &key);
        kl_key_append(&key, kl_slice_from(record->key, 1 + sizeof(s.id)));
    } else if (kl_slice_eq(record->key, KL_S("u"))) {
        kl_key_pk(&key, &in->scope, KL_STREAMS_ID, record->key);
    } else {
        return fail_corrupt(err);
    }
    kl_batch_put(in->batch, family_of(in), kl_key_view(&key), record->value);
    return KL_OK;
}

enum kl_rc kl__durable_each(
    const struct kl__durable_scope *in, kl__visit_stream *visit, void *ctx, struct kl_err *err) {
    char path[KL_DURABLE_PATH_MAX + 1];
    struct kl_durable_stream s;
    struct kl_key prefix;
    enum kl_rc rc = KL_OK;
    kl__durable_stream_key(&in->scope, KL_SLICE_NONE, &prefix);
    struct kl_iter *it = iterate(in, &prefix);
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        bool readable = copy_text(kl_slice_from(kl_iter_key(it), prefix.len), path, sizeof(path)) &&
                        kl__durable_decode(kl_iter_value(it), &s);
        rc = readable ? visit(ctx, path, &s, err) : fail_corrupt(err);
    }
    return kl_iter_end(it, rc == KL_E_END ? KL_OK : rc, err);
}

/* Finds the stream that stores the append with index `append` of `s`, which is `s` itself or a stream that it descends
 * from by forking. Sets *ret_id to its ID, and *ret_end to the append index at which its part of `s` ends. */
static enum kl_rc find_owner(const struct kl__durable_scope *in, const struct kl_durable_stream *s, uint64_t append,
    uint64_t *ret_id, uint64_t *ret_end, struct kl_err *err) {
    struct kl_durable_stream owner = *s;
    *ret_end = s->tail.appends;
    while (append < owner.base.appends) {
        const struct kl_durable_stream fork = owner;
        *ret_end = KL_MIN(*ret_end, fork.base.appends);
        enum kl_rc rc = kl__durable_get(in, fork.source, &owner, err);
        if (rc == KL_E_NOT_FOUND || (rc == KL_OK && owner.depth >= fork.depth)) {
            return fail_corrupt(err);
        }
        KL_TRY(rc);
    }
    *ret_id = owner.id;
    return KL_OK;
}

static enum kl_rc fail_offset(struct kl_err *err) {
    return kl_fail(
        err, KL_E_STREAM_REJECTED, "invalid offset for this stream; use an offset that the server returned, or -1");
}

enum kl_rc kl__durable_walk(const struct kl__durable_scope *in, const struct kl_durable_stream *s,
    struct kl_durable_offset *at, kl__visit_append *visit, void *ctx, struct kl_err *err) {
    const struct kl_durable_offset from = *at;
    enum kl_rc rc = KL_OK;
    if (from.appends >= s->tail.appends) {
        return kl_durable_offset_eq(from, s->tail) ? KL_OK : fail_offset(err);
    }

    while (rc == KL_OK && at->appends < s->tail.appends) {
        uint64_t id = 0, end = 0;
        struct kl_key key;
        KL_TRY(find_owner(in, s, at->appends, &id, &end, err));
        data_key(in, id, "a", &key);
        struct kl_iter *it = iterate(in, &key);
        kl_key_append_be64(&key, at->appends);

        for (kl_iter_seek(it, kl_key_view(&key)); rc == KL_OK && at->appends < end; kl_iter_next(it)) {
            if (!kl_iter_valid(it) || (uint64_t)kl_key_row_seq(kl_iter_key(it)) != at->appends) {
                rc = kl_iter_status(it, err);
                if (rc == KL_OK) {
                    rc = fail_corrupt(err);
                }
                break;
            }

            struct kl_reader r;
            kl_reader_init(&r, kl_iter_value(it));
            uint64_t before = kl_read_varint(&r);
            uint32_t tag_before = kl_read_le32(&r), tag = kl_read_le32(&r);
            const struct kl_slice bytes = kl_slice(r.ptr, (size_t)(r.end - r.ptr));
            size_t min_len = kl_durable_is_json(s->content_type) ? 3 : 1;
            if (r.failed || bytes.len < min_len) {
                rc = fail_corrupt(err);
            } else if (before == at->bytes && tag_before == at->tag) {
                *at = (struct kl_durable_offset){at->appends + 1, at->bytes + bytes.len, tag};
                rc = visit(ctx, bytes, err);
            } else {
                rc = at->appends == from.appends ? fail_offset(err) : fail_corrupt(err);
            }
        }
        rc = kl_iter_end(it, rc, err);
    }

    if (rc == KL_OK && !kl_durable_offset_eq(*at, s->tail)) {
        return fail_corrupt(err);
    }
    return rc == KL_E_END ? KL_OK : rc;
}

enum kl_rc kl__durable_each_append(const struct kl__durable_scope *in, const struct kl_durable_stream *s,
    struct kl_durable_offset from, kl__visit_append *visit, void *ctx, struct kl_err *err) {
    return kl__durable_walk(in, s, &from, visit, ctx, err);
}
