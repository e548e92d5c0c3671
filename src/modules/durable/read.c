/* Reads a durable stream, one page of whole appends at a time, from a single snapshot. A read runs on the event loop if
 * it starts close to the tail, as is the case for a reader that keeps up, and in the query pool otherwise. */
#include "modules/durable/internal.h"
#include "storage/writer/shard_map.h"

#define LOOP_BYTES (32u << 10)
#define LOOP_APPENDS 256
#define PAGE_APPENDS 65536
/* Time for other users to finish reading a closed stream. It is short because the row may be edited or replaced. */
#define SHARED_LINGER_US (30 * KL_US_PER_SEC)

static struct kl_slice without_brackets(struct kl_slice array) { return kl_slice(array.ptr + 1, array.len - 2); }

void kl__durable_join(struct kl_buf *out, struct kl_slice append, bool is_json, bool first) {
    if (is_json && !first) {
        kl_buf_putc(out, ',');
    }
    kl_buf_slice(out, is_json ? without_brackets(append) : append);
}

/* ---- reading a page ---- */

struct page {
    struct kl_durable_read *read;
    struct kl_buf *out;
    bool is_json, whole_characters;
    /* offset after everything in `out`; read->next is the offset after the last append that ends with a complete
     * character */
    struct kl_durable_offset at;
    /* Positions in `out`: `begin` is the start of the page, and `whole` corresponds to the offset read->next. */
    size_t begin, whole;
};

size_t kl__durable_missing_bytes(struct kl_slice text) {
    for (size_t back = 1; back <= 3 && back <= text.len; back++) {
        unsigned char c = (unsigned char)text.ptr[text.len - back];
        if ((c & 0xc0) != 0x80) {
            size_t width = 1u + (c >= 0xc0) + (c >= 0xe0) + (c >= 0xf0);
            return width > back ? width - back : 0;
        }
    }
    return 0;
}

/* Adds one append to the page, and advances read->next unless the text ends inside a character. Returns KL_E_END once
 * the page is full. */
static enum kl_rc add_to_page(void *ctx, struct kl_slice bytes, struct kl_err *err) {
    struct page *p = ctx;
    struct kl_durable_read *x = p->read;
    kl__durable_join(p->out, bytes, p->is_json, p->at.appends == x->from.appends + 1);
    KL_TRY_ALLOC(!p->out->failed, err);
    const struct kl_slice text = kl_slice_from(kl_buf_view(p->out), p->begin);
    uint64_t max_appends = x->page_appends > 0 ? KL_MIN(x->page_appends, (uint64_t)PAGE_APPENDS) : PAGE_APPENDS;
    bool full = text.len >= x->page_bytes || p->at.appends - x->from.appends >= max_appends;
    bool last = x->stream.closed && p->at.appends == x->stream.tail.appends;
    /* If a whole page contains no character boundary, the content is probably not UTF-8, so stop waiting for a complete
     * character. */
    bool stuck = p->whole == p->begin && text.len - bytes.len >= x->page_bytes;
    if (!p->whole_characters || last || kl__durable_missing_bytes(text) == 0 || stuck) {
        x->next = p->at;
        p->whole = p->out->len;
    }
    return full && p->whole > p->begin ? KL_E_END : KL_OK;
}

bool kl__durable_is_near_tail(const struct kl_durable_stream *s, struct kl_durable_offset from) {
    return from.bytes + LOOP_BYTES >= s->tail.bytes && from.appends + LOOP_APPENDS >= s->tail.appends;
}

/* Loads x->stream, and checks that it is accessible and is the stream that the reader has followed so far. */
static enum kl_rc find_stream(const struct kl__durable_scope *in, struct kl_durable_read *x, struct kl_err *err) {
    const struct kl_durable_stream *s = &x->stream;
    KL_TRY(kl__durable_find(in, x->path, &x->stream, &x->refusal, err));
    KL_TRY(kl__durable_check_namespace(x->session, x->path, s, err));
    x->refusal = KL_DURABLE_MISSING;
    if (x->writer.len > 0 &&
        (s->shared_seq == 0 || (s->closed && kl_clock_wall_us() - s->used_us > SHARED_LINGER_US))) {
        return kl_fail(err, KL_E_STREAM_REJECTED, "stream \"%s\" does not exist", x->path);
    }

    const struct kl_durable_offset start = kl_durable_start(s);
    if (x->id == 0 && kl_durable_offset_eq(x->from, (struct kl_durable_offset){0})) {
        x->from = start;
    }
    if (x->from.appends < start.appends) {
        x->refusal = KL_DURABLE_RESTARTED;
        return kl_fail(err, KL_E_STREAM_REJECTED,
            "stream \"%s\" was restarted; discard its content and read from offset -1", x->path);
    }
    if (x->id != 0 && x->id != s->id) {
        return kl_fail(err, KL_E_STREAM_REJECTED, "stream \"%s\" was deleted", x->path);
    }
    return KL_OK;
}

/* Implements kl_durable_read for the snapshot in `in`. */
static enum kl_rc read_page(const struct kl__durable_scope *in, struct kl_durable_read *x, bool may_wait,
    struct kl_buf *out, struct kl_err *err) {
    const struct kl_durable_stream *s = &x->stream;
    KL_TRY(find_stream(in, x, err));
    x->next = x->from = x->from_tail ? s->tail : x->from;
    if (!may_wait && !kl__durable_is_near_tail(s, x->from)) {
        return KL_E_NEEDS_POOL;
    }
    struct page p = {.read = x, .out = out, .is_json = kl_durable_is_json(s->content_type), .at = x->from};
    p.whole_characters = x->whole_characters && kl_durable_is_text(s->content_type);
    kl_buf_puts(out, p.is_json ? "[" : "");
    p.whole = p.begin = out->len;
    x->refusal = KL_DURABLE_INVALID;
    enum kl_rc rc = kl__durable_walk(in, s, &p.at, add_to_page, &p, err);
    if (rc == KL_E_STREAM_REJECTED && x->from.tag != 0) {
        x->refusal = KL_DURABLE_RESTARTED;
        return kl_fail(
            err, rc, "stream \"%s\" no longer has this offset; discard its content and read from offset -1", x->path);
    }
    KL_TRY(rc);

    out->len = p.whole;
    kl_buf_puts(out, p.is_json ? "]" : "");
    if (x->refreshes_ttl && x->writer.len == 0) {
        kl__durable_record_use(in, x->path, s);
    }
    return out->failed ? kl_fail_memory(err) : KL_OK;
}

enum kl_rc kl_durable_read(
    struct kl_engine *e, struct kl_durable_read *x, bool may_wait, struct kl_buf *out, struct kl_err *err) {
    struct kl__durable_scope in = kl__durable_scope(e, x->writer.len > 0 ? x->writer : x->session->user);
    if (x->document != NULL) {
        return kl__document_read(e, x, may_wait, out, err);
    }

    x->hash = kl__durable_hash(in.scope.user, kl_slice_str(x->path));
    x->stamp = kl__durable_stamp(e, x->hash);

    in.snap = kl_snapshot_take(e->options.store);
    enum kl_rc rc = KL_OK;
    if (kl__is_sharded(e) && in.scope.kind == KL_SCOPE_USER) {
        rc = kl__fence_shard(e, in.scope.shard, in.snap, NULL, err);
    }
    if (rc == KL_OK) {
        rc = read_page(&in, x, may_wait, out, err);
    }
    kl_snapshot_release(e->options.store, in.snap);
    return rc;
}

/* ---- reading the whole content ---- */

struct content {
    kl__visit_append *take;
    void *ctx;
    bool any;
};

static enum kl_rc take_messages(void *ctx, struct kl_slice array, struct kl_err *err) {
    struct content *c = ctx;
    if (c->any) {
        KL_TRY(c->take(c->ctx, KL_S(","), err));
    }
    c->any = true;
    return c->take(c->ctx, without_brackets(array), err);
}

enum kl_rc kl__durable_content(const struct kl__durable_scope *in, const struct kl_durable_stream *s,
    kl__visit_append *take, void *ctx, struct kl_err *err) {
    const struct kl_durable_offset start = kl_durable_start(s);
    if (!kl_durable_is_json(s->content_type)) {
        return kl__durable_each_append(in, s, start, take, ctx, err);
    }
    KL_TRY(take(ctx, KL_S("["), err));
    KL_TRY(kl__durable_each_append(in, s, start, take_messages, &(struct content){take, ctx, false}, err));
    return take(ctx, KL_S("]"), err);
}
