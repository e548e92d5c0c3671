/* The content of a DOCUMENT column: a snapshot, and a durable stream of the later updates. The server does
 * not interpret either. The records are stored with the partition's files, under the prefix 'D' | document id
 * (file_column/file_column.h):
 *
 *   (nothing)        -> stream record (record.c), whose `base` is the offset of the snapshot
 *   'a' number u64   -> an update, stored as an append
 *   'o'              -> the owner of the last row that referenced this version (storage/quota/documents.h)
 *   's'              -> the snapshot, if there is one
 *
 * A snapshot does not modify a document. It creates a version with a new id, which receives the updates after the
 * snapshot at their old offsets. The previous version is removed like any file that no row references.
 *
 * If UNDO or a restore brings back an earlier state, the record's `created_us` differs, and with it the epoch that
 * clients send with their requests. The tag of an offset also reveals updates that were lost in any other way.
 *
 * In a page, the snapshot and each update are preceded by their length as u32 be. */
#include "kv/key.h"
#include "modules/durable/internal.h"
#include "storage/quota/documents.h"
#include "storage/quota/file_records.h"
#include "storage/writer/replicate.h"
#include "storage/writer/shard_map.h"

#define UPDATE_COST 32
/* limits on the updates after a snapshot's offset, which the writer thread has to copy */
#define COPIED_UPDATES_MAX 1024
#define COPIED_BYTES_MAX (1u << 20)

uint64_t kl__document_hash(uint32_t table, int64_t id) {
    return ((uint64_t)id >> (8 * KL_DOCUMENT_VERSION_BYTES)) * 31 + table;
}

static struct kl__durable_scope scope_of(struct kl_engine *e, const struct kl_document *d) {
    return (struct kl__durable_scope){.engine = e, .scope = d->scope, .table = d->table, .document = d->id};
}

static void snapshot_key(const struct kl__durable_scope *in, struct kl_key *ret) {
    kl_file_column_key_document(ret, &in->scope, in->table, in->document);
    kl_key_append(ret, KL_S("s"));
}

/* ---- reading ---- */

struct page {
    kl__visit_append *take;
    void *ctx;
    struct kl_durable_offset next;
    size_t bytes, max_bytes;
};

static enum kl_rc put_frame(struct page *p, struct kl_slice bytes, struct kl_err *err) {
    const uint32_t length = __builtin_bswap32((uint32_t)bytes.len);
    p->bytes += sizeof(length) + bytes.len;
    KL_TRY(p->take(p->ctx, kl_slice(&length, sizeof(length)), err));
    return p->take(p->ctx, bytes, err);
}

static enum kl_rc put_update(void *ctx, struct kl_slice bytes, struct kl_err *err) {
    struct page *p = ctx;
    KL_TRY(put_frame(p, bytes, err));
    return p->bytes < p->max_bytes ? KL_OK : KL_E_END;
}

/* Fills the page with the snapshot and the updates that follow it. */
static enum kl_rc read_from_start(
    const struct kl__durable_scope *in, const struct kl_durable_stream *s, struct page *p, struct kl_err *err) {
    struct kl_pinned snapshot;
    struct kl_key key;
    if (s->base.bytes > 0) {
        snapshot_key(in, &key);
        enum kl_rc rc = kl_kv_get(in->engine->options.store, in->snap, KL_CF_IDX, kl_key_view(&key), &snapshot, err);
        if (rc == KL_E_NOT_FOUND) {
            return kl_fail(err, KL_E_CORRUPT, "the snapshot of document %lld is missing", (long long)in->document);
        }
        KL_TRY(rc);
        rc = put_frame(p, snapshot.value, err);
        kl_pinned_release(&snapshot);
        KL_TRY(rc);
    }
    p->next = s->base;
    return kl__durable_walk(in, s, &p->next, put_update, p, err);
}

static enum kl_rc add_to_buffer(void *ctx, struct kl_slice bytes, struct kl_err *err) {
    struct kl_buf *out = ctx;
    kl_buf_slice(out, bytes);
    return out->failed ? kl_fail_memory(err) : KL_OK;
}

/* Fills the page from x->from, or from the start if a snapshot or a restore has removed that offset. */
static enum kl_rc read_page(
    const struct kl__durable_scope *in, struct kl_durable_read *x, bool may_wait, struct page *p, struct kl_err *err) {
    const struct kl_durable_stream *s = &x->stream;
    enum kl_rc rc = kl__durable_get(in, "", &x->stream, err);
    if (rc == KL_E_NOT_FOUND) {
        x->refusal = KL_DURABLE_CONFLICT;
        return kl_fail(err, KL_E_STREAM_REJECTED, "the row has no document yet; create it with PUT");
    }
    KL_TRY(rc);

    p->next = x->from = x->from_tail ? s->tail : x->from;
    if (!may_wait && !kl__durable_is_near_tail(s, x->from)) {
        return KL_E_NEEDS_POOL;
    }
    if (x->from.appends >= s->base.appends) {
        rc = kl__durable_walk(in, s, &p->next, put_update, p, err);
        if (rc != KL_E_STREAM_REJECTED) {
            return rc;
        }
    }
    x->restarted = true;
    return may_wait ? read_from_start(in, s, p, err) : KL_E_NEEDS_POOL;
}

enum kl_rc kl__document_read(
    struct kl_engine *e, struct kl_durable_read *x, bool may_wait, struct kl_buf *out, struct kl_err *err) {
    struct kl__durable_scope in = scope_of(e, x->document);
    struct page p = {.take = add_to_buffer, .ctx = out, .next = x->from, .max_bytes = x->page_bytes};
    x->hash = kl__document_hash(in.table, in.document);
    x->stamp = kl__durable_stamp(e, x->hash);
    x->restarted = false;

    in.snap = kl_snapshot_take(e->options.store);
    enum kl_rc rc = KL_OK;
    if (kl__is_sharded(e) && in.scope.kind == KL_SCOPE_USER) {
        rc = kl__fence_shard(e, in.scope.shard, in.snap, NULL, err);
    }
    if (rc == KL_OK) {
        rc = read_page(&in, x, may_wait, &p, err);
    }
    kl_snapshot_release(e->options.store, in.snap);

    x->next = p.next;
    return rc;
}

enum kl_rc kl__document_content(
    const struct kl__durable_scope *in, kl__visit_append *take, void *ctx, struct kl_err *err) {
    struct kl_durable_stream s;
    KL_TRY(kl__durable_get(in, "", &s, err));
    return read_from_start(in, &s, &(struct page){.take = take, .ctx = ctx, .max_bytes = SIZE_MAX}, err);
}

/* ---- writing ---- */

/* The updates after a snapshot, which are collected because a batch cannot be modified during iteration. */
struct later_updates {
    struct kl_durable_offset at;
    struct kl_buf list; /* tag u32 | update with a length prefix, ... */
};

static enum kl_rc collect_update(void *ctx, struct kl_slice bytes, struct kl_err *err) {
    struct later_updates *later = ctx;
    kl_buf_le32(&later->list, later->at.tag);
    kl_buf_varint(&later->list, bytes.len);
    return add_to_buffer(&later->list, bytes, err);
}

/* Writes the version `to` from the snapshot in x->body and the later updates of `from`, whose record is x->stream. */
static enum kl_rc write_snapshot(struct kl_durable_write *x, const struct kl__durable_scope *from,
    const struct kl__durable_scope *to, struct kl_err *err) {
    struct kl_durable_stream *s = &x->stream;
    struct later_updates later = {.at = x->base};
    struct kl_reader r;
    struct kl_key key;
    x->refusal = KL_DURABLE_CONFLICT;
    if (x->base.appends <= s->base.appends) {
        return kl_fail(err, KL_E_STREAM_REJECTED, "the document already has a snapshot at this offset or a later one");
    }
    if (x->base.appends + COPIED_UPDATES_MAX < s->tail.appends || x->base.bytes + COPIED_BYTES_MAX < s->tail.bytes) {
        return kl_fail(err, KL_E_STREAM_REJECTED, "more than %d updates or %u bytes follow the offset of the snapshot",
            COPIED_UPDATES_MAX, COPIED_BYTES_MAX);
    }
    enum kl_rc rc = kl__durable_walk(from, s, &later.at, collect_update, &later, err);

    struct kl_durable_stream replaced = *s;
    replaced.created_us = kl_clock_wall_us(); /* starts a new epoch if UNDO returns to this version */
    kl__durable_put(from, "", &replaced);

    s->tail = s->base = x->base;
    s->cost = KL__DOCUMENT_EMPTY_BYTES + x->body.len;
    for (kl_reader_init(&r, kl_buf_view(&later.list)); rc == KL_OK && r.ptr != r.end;) {
        uint32_t tag = kl_read_le32(&r);
        const struct kl_slice update = kl_read_lstr(&r);
        s->cost += UPDATE_COST + update.len;
        rc = kl__durable_copy_append(to, s, update, tag, err);
    }
    kl_buf_deinit(&later.list);
    KL_TRY(rc);
    snapshot_key(to, &key);
    kl_batch_put(to->batch, KL_CF_IDX, kl_key_view(&key), x->body);
    return KL_OK;
}

enum kl_rc kl__document_apply(struct kl_durable_write *x, struct kl__writer *w, const struct kl_document *current,
    int64_t id, struct kl_err *err) {
    struct kl_engine *e = w->engine;
    const struct kl__document d = {w, kl__shard(e, current->scope.shard), &current->scope, current->table, id};
    struct kl__durable_scope from = scope_of(e, current), to = from;
    struct kl_durable_stream *s = &x->stream;
    from.batch = to.batch = d.shard->batch;
    to.document = id;
    bool is_referenced;
    KL_TRY(kl__file_is_referenced(d.shard, d.scope, d.table, id, &is_referenced, err));
    if (!is_referenced) {
        return kl_fail(err, KL_E_UNCHANGED, "the document was replaced concurrently");
    }
    KL_TRY(kl__check_disk_space(e, err));

    enum kl_rc rc = kl__durable_get(&from, "", s, err);
    if (rc == KL_E_NOT_FOUND) {
        /* The first offset is random, so that the offsets of a deleted document are invalid in its successor. */
        *s = (struct kl_durable_stream){
            .ttl_s = -1, .cost = KL__DOCUMENT_EMPTY_BYTES, .content_type = "application/octet-stream"};
        s->tail.appends = s->base.appends = 1 + (kl_random_u64() >> 16);
    } else {
        KL_TRY(rc);
    }
    if (x->has_base) {
        KL_TRY(write_snapshot(x, &from, &to, err));
    } else if (x->body.len > 0) {
        s->cost += UPDATE_COST + x->body.len;
        KL_TRY(kl__durable_put_append(&to, s, x->body, err));
    }
    if (s->cost > e->options.durable.max_stream_bytes) {
        x->refusal = KL_DURABLE_TOO_LARGE;
        return kl_fail(err, KL_E_STREAM_REJECTED,
            "a document is limited to %llu bytes (durable_streams.max_stream_bytes)",
            (unsigned long long)e->options.durable.max_stream_bytes);
    }
    s->id = (uint64_t)id;
    kl__durable_put(&to, "", s);
    return kl__document_resize(&d, x->session->user, (int64_t)s->cost, err);
}
