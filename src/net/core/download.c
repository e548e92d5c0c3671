/* Responses that may be larger than memory: a whole file, or a range of it.
 *
 * Reading may block on a disk or a network. A query pool thread therefore reads one chunk, the event loop sends it, and
 * the next chunk is read once the previous one has been written:
 *
 *   loop: authenticate -> pool: open, read -> loop: send -> (written) -> pool: read -> loop: send ...
 *
 * The request is held while a pool thread reads. If the client disconnects in the meantime, the loop notices it
 * afterward. The caller's login is checked before each chunk is sent.
 *
 * An unsent chunk is charged to the memory budget of the paying user. Once a tenth of that share is used, smaller
 * chunks are read, so downloads slow down instead of being rejected. The signed URLs of an account have a share of
 * their own, so this also keeps the account's total well below two shares. */
#include "net/core/internal.h"

#include <stdio.h>

#define CHUNK_BYTES ((size_t)512 << 10)
#define SMALL_CHUNK_BYTES ((size_t)32 << 10) /* chunk size for a user who holds more than LARGE_PERCENT */
#define LARGE_PERCENT 10

static void close_source(struct kl_net__download *d) {
    if (d->open) {
        d->open = false;
        d->source->close(d);
    }
}

/* ---- in the pool ---- */

static enum kl_rc read_chunk(struct kl_net__download *d) {
    struct kl_buf *out = &d->request->out;
    size_t want = (size_t)KL_MIN(d->end - d->at, (uint64_t)CHUNK_BYTES);
    kl_buf_clear(out);
    bool grows = want > KL_MAX(out->cap, SMALL_CHUNK_BYTES);
    if ((grows && !kl_charge_fits(&d->request->charge, want, LARGE_PERCENT)) || !kl_buf_reserve(out, want)) {
        kl_buf_clear(out);
        want = KL_MIN(want, SMALL_CHUNK_BYTES);
    }
    if (want > 0) {
        KL_TRY(d->source->read(d, d->at, want, out, &d->request->exec.err));
    }
    d->at += out->len;
    return out->failed ? kl_fail_memory(&d->request->exec.err) : KL_OK;
}

static enum kl_rc open_source(struct kl_net__download *d) {
    uint64_t length;
    KL_TRY(d->source->open(d, &d->request->exec.err));
    d->open = true;
    d->end = d->size;
    d->is_partial = kl_range_parse(d->range, d->size, &d->at, &length);
    d->end = d->is_partial ? d->at + length : d->end;
    return d->wants_body ? read_chunk(d) : KL_OK;
}

/* ---- on the loop ---- */

static void post_read(struct kl_net__download *d, void (*run)(struct kl_task *t));

static void send_chunk(struct kl_net__download *d) {
    struct kl_net__request *r = d->request;
    bool last = d->at == d->end || !d->wants_body;
    if (last) {
        close_source(d);
    }
    kl_net__send(r, kl_buf_view(&r->out), last);
}

/* Releases the request after a pool task. Returns false if the client has disconnected; `d` has then been freed. */
static bool release_download(struct kl_net__download *d) {
    if (d->rc == KL_OK) {
        d->rc = kl_net__renew_login(d->request, &d->request->exec.err);
    }
    if (!d->request->conn) {
        close_source(d);
    }
    return kl_net__request_release(d->request);
}

static void on_chunk(struct kl_task *t) {
    struct kl_net__download *d = KL_CONTAINER_OF(t, struct kl_net__download, turn.task);
    if (!release_download(d)) {
        return;
    }
    if (d->rc == KL_OK) {
        send_chunk(d);
    } else {
        /* Abort the response. A client that is still connected detects the truncation from Content-Length. */
        kl_log_warn("net", "request %s: a download ended early: %s", d->request->id, d->request->exec.err.msg);
        close_source(d);
        kl_net__conn_abort(d->request->conn);
    }
}

static void run_chunk(struct kl_task *t) {
    struct kl_net__download *d = KL_CONTAINER_OF(t, struct kl_net__download, turn.task);
    d->rc = read_chunk(d);
    t->run = on_chunk;
    kl_loop_post(d->request->loop->loop, t);
}

static void on_sent(struct kl_net__request *r) { post_read(r->response.download, run_chunk); }

static void on_undelivered(struct kl_net__request *r) {
    if (!r->busy) { /* if a pool task is running, release_download closes the source later */
        close_source(r->response.download);
    }
}

/* Sends the response headers and the first chunk, or status 416 if the requested range cannot be satisfied. */
static void start_sending(struct kl_net__download *d) {
    struct kl_net__request *r = d->request;
    uint64_t first = d->at - r->out.len;
    bool none = d->is_partial && first == d->end;
    char text[96];
    kl_net__add_header(r, "accept-ranges", KL_S("bytes"));
    if (d->is_partial) {
        int n = none ? snprintf(text, sizeof text, "bytes */%llu", (unsigned long long)d->size)
                     : snprintf(text, sizeof text, "bytes %llu-%llu/%llu", (unsigned long long)first,
                           (unsigned long long)d->end - 1, (unsigned long long)d->size);
        kl_net__add_header(r, "content-range", kl_slice(text, (size_t)n));
    }
    if (none) {
        close_source(d);
        kl_net__respond(r, 416, NULL);
        return;
    }
    const char *type = d->source->describe(d);
    r->response.download = d;
    r->response.on_sent = on_sent;
    r->response.on_undelivered = on_undelivered;
    kl_net__start_response(r, d->is_partial ? 206 : 200, type, d->end - first);
    send_chunk(d);
}

static void on_open(struct kl_task *t) {
    struct kl_net__download *d = KL_CONTAINER_OF(t, struct kl_net__download, turn.task);
    if (!release_download(d)) {
        return;
    }
    if (d->rc == KL_OK) {
        start_sending(d);
        return;
    }
    close_source(d);
    d->source->fail(d, d->rc, &d->request->exec.err);
}

static void run_open(struct kl_task *t) {
    struct kl_net__download *d = KL_CONTAINER_OF(t, struct kl_net__download, turn.task);
    d->rc = open_source(d);
    t->run = on_open;
    kl_loop_post(d->request->loop->loop, t);
}

/* Holds the request and runs `run` in the query pool. The pool schedules fairly between users, regardless of how many
 * downloads each one has. */
static void post_read(struct kl_net__download *d, void (*run)(struct kl_task *t)) {
    d->turn = (struct kl_fair_task){.task.run = run};
    kl_net__request_hold(d->request);
    kl_engine_pool_post_for(d->request->loop->net->options.engine, &d->turn, d->request->charge.user);
}

void kl_net__download(struct kl_net__request *r, struct kl_net__download *d, const struct kl_net__source *source) {
    d->request = r;
    d->source = source;
    kl_net__charge(r);
    if (r->login != NULL) { /* a browser cannot give a new token to a download that has begun */
        r->login->expires_s = KL_MAX(r->login->expires_s, KL_NET__NO_EXPIRY);
    }
    d->wants_body = kl_net__wants_body(r);
    /* The Range header applies only to GET, so ignore it for HEAD. */
    d->range = d->wants_body ? kl_net__header(r, "range") : KL_SLICE_NONE;
    post_read(d, run_open);
}
