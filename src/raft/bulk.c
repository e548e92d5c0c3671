/* File transfers and requests between nodes. In the wire format, s is a length-prefixed string:
 *
 *     request    kind u8 | s name | for kind 1 (file): offset u64; for kind 2 (call): request body
 *     response   failed u8 | on failure: the error (base/err_codec.h);
 *                for a file: file size u64, then bytes from the offset on; for a call: response body
 *
 * A node downloads a file one chunk at a time, and pauses after each chunk for as long as the chunk took to arrive.
 * This leaves half of the link's bandwidth to other traffic, whatever its capacity. TLS protects the integrity of the
 * data.
 *
 * Outgoing calls run on the caller's thread, and incoming ones on a pool. */
#include "raft/bulk.h"
#include "base/err_codec.h"
#include "os/waits.h"
#include "raft/channel.h"
#include "raft/members.h"
#include "raft/node.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define CHUNK_BYTES ((size_t)1 << 20)
#define HEAD_MAX (KL_PEER_NAME_MAX + 64) /* maximum size of a request or response without its body */
#define TIMEOUT_MS 10000
#define STALL_TIMEOUT_MS 10000 /* time without progress after which a download is aborted */
/* time without progress after which a download is aborted if the Raft connection to the sending node is down too;
 * short, because another node may have the file */
#define DISCONNECTED_TIMEOUT_MS 1000
#define RETRY_MS 200
#define PAUSE_MAX_MS 2000
#define SOURCES_MAX 64
#define CALLS_MAX 256 /* maximum number of incoming calls that wait for a thread */
#define IDLE_MAX 12   /* maximum number of idle connections kept for reuse; each occupies a thread on the peer */
#define IDLE_MS (TIMEOUT_MS / 2)

struct idle {
    struct kl__channel channel;
    uint16_t node;
    int64_t since_ms;
};

enum request_kind { REQUEST_FILE_CHUNK = 1, REQUEST_CALL = 2 };

struct kl__bulk {
    struct kl_raft *cluster;
    SSL_CTX *tls;
    struct kl_pool *pool;
    _Atomic bool stopped;
    const _Atomic bool *_Atomic is_sharded; /* NULL before kl_peer_serve_groups */
    pthread_mutex_t lock;
    struct kl_peer_source sources[SOURCES_MAX]; /* protected by lock */
    size_t n_sources;                           /* protected by lock */
    struct idle idle[IDLE_MAX];                 /* idle connections, newest last; protected by lock */
    size_t n_idle;                              /* protected by lock */
};

struct kl__bulk *kl__bulk_new(struct kl_raft *c) {
    struct kl__bulk *b = kl_xcalloc(1, sizeof *b);
    b->cluster = c;
    b->tls = kl__tls_new();
    KL_ASSERT(b->tls);
    b->pool =
        kl_pool_new(&(struct kl_pool_options){.name = "members", .threads = 1, .spare = 127, .capacity = CALLS_MAX});
    pthread_mutex_init(&b->lock, NULL);
    return b;
}

void kl__bulk_stop(struct kl__bulk *b) {
    atomic_store(&b->stopped, true);
    kl_pool_stop(b->pool);
}

void kl__bulk_free(struct kl__bulk *b) {
    kl_pool_free(b->pool);
    for (size_t i = 0; i < b->n_idle; i++) {
        kl__channel_close(&b->idle[i].channel);
    }
    SSL_CTX_free(b->tls);
    pthread_mutex_destroy(&b->lock);
    free(b);
}

/* ---- sources ---- */

void kl_peer_serve(struct kl_raft *c, const struct kl_peer_source *s) {
    struct kl__bulk *b = c->bulk;
    pthread_mutex_lock(&b->lock);
    KL_ASSERT(b->n_sources < SOURCES_MAX);
    b->sources[b->n_sources++] = *s;
    pthread_mutex_unlock(&b->lock);
}

void kl_peer_serve_groups(struct kl_raft *c, const _Atomic bool *is_sharded) { c->bulk->is_sharded = is_sharded; }

/* Finds the callbacks registered for the KIND of a name KIND/REST, and points *ret_rest at REST. */
static enum kl_rc find_source(
    struct kl__bulk *b, const char *name, struct kl_peer_source *ret, const char **ret_rest, struct kl_err *err) {
    const char *slash = strchr(name, '/');
    bool found = false;
    pthread_mutex_lock(&b->lock);
    for (size_t i = 0; slash && i < b->n_sources; i++) {
        if (kl_slice_eq_str(kl_slice(name, (size_t)(slash - name)), b->sources[i].kind)) {
            *ret = b->sources[i];
            *ret_rest = slash + 1;
            found = true;
        }
    }
    pthread_mutex_unlock(&b->lock);
    return found ? KL_OK : kl_fail(err, KL_E_NOT_FOUND, "no handler is registered for \"%s\"", name);
}

/* ---- incoming calls ---- */

struct call {
    struct kl_task task;
    struct kl__bulk *bulk;
    struct kl__channel channel;
    uint16_t from;
    bool is_group_call;
    char name[KL_PEER_NAME_MAX + 1]; /* name of the currently open file */
    int file;                        /* descriptor of the open file, or -1 */
};

static void close_file(struct call *x) {
    if (x->file >= 0) {
        close(x->file);
        x->file = -1;
    }
}

/* Opens the named file through the callback registered for its kind, unless it is already open for this connection. */
static enum kl_rc open_file(struct call *x, const char *name, struct kl_err *err) {
    struct kl_peer_source s;
    const char *rest;
    if (x->file >= 0 && strcmp(x->name, name) == 0) {
        return KL_OK;
    }
    KL_TRY(find_source(x->bulk, name, &s, &rest, err));
    if (!s.open) {
        return kl_fail(err, KL_E_NOT_FOUND, "\"%s\" is not a file", name);
    }
    close_file(x);
    snprintf(x->name, sizeof x->name, "%s", name);
    return s.open(s.ctx, rest, &x->file, err);
}

/* Appends a success response with the file's size and the chunk that starts at `offset`. */
static enum kl_rc put_chunk(struct call *x, const char *name, uint64_t offset, struct kl_buf *out, struct kl_err *err) {
    struct stat st;
    KL_TRY(open_file(x, name, err));
    if (fstat(x->file, &st) != 0) {
        return kl_fail(err, KL_E_IO, "cannot read \"%s\": %s", name, strerror(errno));
    }
    kl_buf_u8(out, false); /* no error */
    kl_buf_le64(out, (uint64_t)st.st_size);
    size_t wanted = offset < (uint64_t)st.st_size ? KL_MIN((uint64_t)st.st_size - offset, CHUNK_BYTES) : 0;
    KL_TRY_ALLOC(kl_buf_reserve(out, wanted), err);
    while (wanted > 0) {
        ssize_t n = pread(x->file, out->data + out->len, wanted, (off_t)offset);
        if (n <= 0) {
            return kl_fail(
                err, KL_E_IO, "cannot read \"%s\": %s", name, n < 0 ? strerror(errno) : "the file was truncated");
        }
        out->len += (size_t)n;
        offset += (uint64_t)n;
        wanted -= (size_t)n;
    }

    /* The connection may be reused, and must not serve this copy after the file has been repaired or erased. */
    if (offset >= (uint64_t)st.st_size) {
        close_file(x);
    }
    return KL_OK;
}

static enum kl_rc put_response(
    struct call *x, const char *name, struct kl_slice request, struct kl_buf *out, struct kl_err *err) {
    struct kl_peer_source s;
    const char *rest;
    KL_TRY(find_source(x->bulk, name, &s, &rest, err));
    if (!s.handle) {
        return kl_fail(
            err, KL_E_NOT_FOUND, "the cluster handler \"%s\" serves only files and does not accept requests", name);
    }
    kl_buf_u8(out, false); /* no error */
    KL_TRY(s.handle(s.ctx, x->from, rest, request, out, err));
    return out->failed ? kl_fail(err, KL_E_TOO_LARGE, "the response is too large") : KL_OK;
}

/* Rejects another group's request unless sharding is enabled. Only a leader's rejection is final, because any other
 * node may be behind. */
static enum kl_rc check_sharded(struct kl__bulk *b, struct kl_err *err) {
    const _Atomic bool *is_sharded = b->is_sharded;
    if (is_sharded != NULL && *is_sharded) {
        return KL_OK;
    }
    struct kl_raft_state s;
    kl_raft_state(b->cluster, &s);
    if (is_sharded == NULL || s.role != KL_ROLE_LEADER) {
        return kl_fail(err, KL_E_NOT_LEADER, "this node does not serve other groups yet");
    }
    return kl_fail(err, KL_E_EXEC, "requests of other groups are accepted only after CLUSTER ENABLE SHARDING");
}

/* Parses one request and writes the success response to `out`. */
static enum kl_rc handle_request(struct call *x, struct kl_slice request, struct kl_buf *out, struct kl_err *err) {
    char name[KL_PEER_NAME_MAX + 1];
    struct kl_reader r;
    kl_reader_init(&r, request);
    uint8_t kind = kl_read_u8(&r);
    struct kl_slice text = kl_read_lstr(&r);
    if (r.failed || text.len > KL_PEER_NAME_MAX || memchr(text.ptr, 0, text.len)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "malformed request");
    }
    snprintf(name, sizeof name, "%.*s", KL_FMT(text));
    if (x->is_group_call) {
        KL_TRY(check_sharded(x->bulk, err));
    }
    if (kind == REQUEST_FILE_CHUNK) {
        return put_chunk(x, name, kl_read_le64(&r), out, err);
    }
    if (kind == REQUEST_CALL) {
        return put_response(x, name, kl_slice(r.ptr, (size_t)(r.end - r.ptr)), out, err);
    }
    return kl_fail(err, KL_E_UNSUPPORTED, "request kind %u requires a newer version of KalamDB", kind);
}

/* Serves the requests on an accepted channel until it closes or the node stops, then frees the call. Runs on the
 * pool. */
static void run_call(struct kl_task *t) {
    struct call *x = KL_CONTAINER_OF(t, struct call, task);
    struct kl_buf in, out;
    struct kl_err err = {0};
    kl_buf_init(&in, HEAD_MAX + KL_PEER_BODY_MAX);
    kl_buf_init(&out, HEAD_MAX + KL_PEER_BODY_MAX);
    enum kl_rc rc = kl__channel_accept(&x->channel, &err);
    while (
        rc == KL_OK && !atomic_load(&x->bulk->stopped) && (rc = kl__channel_receive(&x->channel, &in, &err)) == KL_OK) {
        kl_buf_clear(&out);
        rc = handle_request(x, kl_buf_view(&in), &out, &err);
        if (rc != KL_OK) {
            kl_buf_clear(&out);
            kl_buf_u8(&out, true);
            kl_err_encode(&err, rc, &out);
        }
        rc = kl__channel_send(&x->channel, kl_buf_view(&out), &err);
    }
    kl_buf_deinit(&in);
    kl_buf_deinit(&out);
    close_file(x);
    kl__channel_close(&x->channel);
    free(x);
}

void kl__bulk_accept(void *ctx, uint16_t from, bool is_group_call, int fd, SSL *ssl) {
    struct kl__bulk *b = ((struct kl_raft *)ctx)->bulk;
    struct call *x = kl_xcalloc(1, sizeof *x);
    *x = (struct call){.task.run = run_call, .bulk = b, .from = from, .is_group_call = is_group_call, .file = -1};
    x->channel = (struct kl__channel){.fd = fd, .ssl = ssl, .timeout_ms = TIMEOUT_MS, .stopped = &b->stopped};
    if (kl_pool_post(b->pool, &x->task) != KL_OK) { /* the pool is full or stopping; the peer will retry */
        kl__channel_close(&x->channel);
        free(x);
    }
}

/* ---- outgoing calls ---- */

/* Opens a channel to `node`, at `other_address` if it is in another group. The caller always closes `ch`. */
static enum kl_rc dial(struct kl__bulk *b, uint16_t node, const char *other_address, const struct kl_deadline *until,
    struct kl__channel *ch, struct kl_err *err) {
    struct kl_raft *c = b->cluster;
    struct kl__hello self;
    char address[KL__ADDRESS_MAX + 1] = "";
    pthread_mutex_lock(&c->published.lock);
    self = c->published.hello;
    for (size_t i = 1; i < c->published.state.n_members; i++) {
        if (c->published.state.members[i].node == node) {
            snprintf(address, sizeof address, "%s", c->published.state.members[i].rpc_addr);
        }
    }
    pthread_mutex_unlock(&c->published.lock);
    *ch = (struct kl__channel){.fd = -1, .timeout_ms = TIMEOUT_MS, .until = until, .stopped = &b->stopped};
    if (other_address != NULL) {
        snprintf(address, sizeof address, "%s", other_address);
    }
    if (!address[0]) {
        return kl_fail(err, KL_E_NOT_FOUND, "node %u is not in the cluster", node);
    }
    const struct kl__dial d = {.address = address, .tls = b->tls, .keys = &c->config.keys, .self = &self};
    return kl__channel_dial(ch, &d, err);
}

/* Sends a request, receives the response into `in`, and points *ret at its body. Sets *ret_final if an error came from
 * the other node's handler instead of the connection. */
static enum kl_rc call(struct kl__channel *ch, struct kl_slice request, struct kl_buf *in, struct kl_slice *ret,
    bool *ret_final, struct kl_err *err) {
    struct kl_reader r;
    *ret_final = false;
    KL_TRY(kl__channel_send(ch, request, err));
    KL_TRY(kl__channel_receive(ch, in, err));
    kl_reader_init(&r, kl_buf_view(in));
    bool has_failed = kl_read_u8(&r) != 0;
    *ret = kl_slice(r.ptr, (size_t)(r.end - r.ptr));
    if (r.failed) {
        return kl_fail(err, KL_E_IO, "malformed response");
    }
    *ret_final = has_failed;
    return has_failed ? kl_err_decode(&r, err) : KL_OK;
}

static void put_request(struct kl_buf *b, enum request_kind kind, const char *name) {
    KL_ASSERT(strlen(name) <= KL_PEER_NAME_MAX);
    kl_buf_u8(b, (uint8_t)kind);
    kl_buf_lstr(b, kl_slice_str(name));
}

/* Prefixes a connection error with the node id. Maps KL_E_END to KL_E_IO, so that a closed connection is not mistaken
 * for a result of the other node's handler. */
static enum kl_rc add_node_to_error(enum kl_rc rc, bool is_final, uint16_t node, struct kl_err *err) {
    if (rc != KL_OK && !is_final) {
        kl_err_prefix(err, "node %u", node);
        rc = rc == KL_E_END ? KL_E_IO : rc;
    }
    return rc;
}

struct call_target {
    struct kl_raft *cluster;
    uint16_t node;
    bool is_in_other_group; /* there is no Raft connection to observe, so only the deadline applies */
};

/* Returns true if it is worth waiting for the node. One that is sidelined still sends heartbeats, but its handlers may
 * wait for its disk indefinitely. */
static bool is_working(struct kl_raft *c, uint16_t node) {
    struct kl_raft_state s;
    kl_raft_state(c, &s);
    const struct kl_raft_member *m = kl_raft_find(&s, node);
    return m && m != s.members && m->reachable && m->silent_ms < TIMEOUT_MS && m->report.is_sidelined <= 0;
}

static bool is_target_alive(void *ctx) {
    const struct call_target *a = ctx;
    return a->is_in_other_group || is_working(a->cluster, a->node);
}

/* Takes an idle connection to `node` from the cache, and closes expired ones. An idle connection that is readable was
 * closed by the peer, and is discarded. */
static bool take_idle(struct kl__bulk *b, uint16_t node, struct kl__channel *ret) {
    bool found = false;
    pthread_mutex_lock(&b->lock);
    for (size_t i = b->n_idle; i-- > 0;) {
        struct idle x = b->idle[i];
        bool wanted = !found && x.node == node, old = kl__now_ms() - x.since_ms > IDLE_MS;
        if (wanted || old) {
            memmove(&b->idle[i], &b->idle[i + 1], (--b->n_idle - i) * sizeof x);
        }
        if (wanted && !old && poll(&(struct pollfd){.fd = x.channel.fd, .events = POLLIN}, 1, 0) == 0) {
            *ret = x.channel;
            found = true;
        } else if (wanted || old) {
            kl__channel_close(&x.channel);
        }
    }
    pthread_mutex_unlock(&b->lock);
    return found;
}

/* Caches a connection for reuse. Returns false if the cache is full. */
static bool keep_idle(struct kl__bulk *b, uint16_t node, const struct kl__channel *ch) {
    pthread_mutex_lock(&b->lock);
    bool cached = b->n_idle < IDLE_MAX;
    if (cached) {
        b->idle[b->n_idle++] = (struct idle){*ch, node, kl__now_ms()};
    }
    pthread_mutex_unlock(&b->lock);
    return cached;
}

enum kl_rc kl_peer_call(
    struct kl_raft *c, const struct kl_peer_request *q, struct kl_buf *response, struct kl_err *err) {
    KL_ASSERT_MAY_CALL_REMOTE();
    struct kl__channel ch;
    struct kl_buf request, in;
    struct kl_slice text;
    struct call_target call_target = {c, q->node, q->address != NULL};
    bool is_final = false;
    kl_buf_init(&request, HEAD_MAX + KL_PEER_BODY_MAX);
    kl_buf_init(&in, HEAD_MAX + KL_PEER_BODY_MAX);
    put_request(&request, REQUEST_CALL, q->name);
    kl_buf_slice(&request, q->body);
    enum kl_rc rc = KL_OK;
    if (request.failed) {
        rc = kl_fail(err, KL_E_TOO_LARGE, "the request is too large");
    } else if (!take_idle(c->bulk, q->node, &ch)) {
        rc = dial(c->bulk, q->node, q->address, q->until, &ch, err);
    }
    if (rc == KL_OK) {
        ch.until = q->until;
        ch.is_alive = is_target_alive; /* keep waiting for a slow handler while the node is alive */
        ch.ctx = &call_target;
        rc = call(&ch, kl_buf_view(&request), &in, &text, &is_final, err);
    }
    if (rc == KL_OK) {
        kl_buf_slice(response, text);
        rc = response->failed ? kl_fail(err, KL_E_TOO_LARGE, "the response is too large") : KL_OK;
    }
    if (!request.failed && !((rc == KL_OK || is_final) && keep_idle(c->bulk, q->node, &ch))) {
        kl__channel_close(&ch);
    }
    kl_buf_deinit(&request);
    kl_buf_deinit(&in);
    return add_node_to_error(rc, is_final, q->node, err);
}

/* ---- file downloads ---- */

struct fetch {
    const struct kl_peer_fetch *fetch;
    struct kl__bulk *bulk;
    struct kl__channel channel;
    struct kl_buf request, in;
    int fd; /* destination file */
    uint64_t at, size;
    bool begun, is_final;
};

/* Writes a chunk at the current offset of the destination file, and updates the progress counter. */
static enum kl_rc write_chunk(struct fetch *x, struct kl_slice bytes, struct kl_err *err) {
    while (bytes.len > 0) {
        ssize_t n = pwrite(x->fd, bytes.ptr, bytes.len, (off_t)x->at);
        if (n < 0 && errno != EINTR) {
            x->is_final = true; /* the error is local, so the download is not retried and the peer is not blamed */
            return kl_fail(err, errno == ENOSPC || errno == EDQUOT ? KL_E_DISK_FULL : KL_E_IO,
                "cannot write \"%s\": %s", x->fetch->path, strerror(errno));
        }
        bytes = kl_slice_from(bytes, n > 0 ? (size_t)n : 0);
        x->at += n > 0 ? (uint64_t)n : 0;
        if (x->fetch->bytes && n > 0) {
            atomic_fetch_add(x->fetch->bytes, (uint64_t)n);
        }
    }
    return KL_OK;
}

/* Downloads and writes the next chunk. Returns KL_E_END after the last one. */
static enum kl_rc fetch_chunk(struct fetch *x, struct kl_err *err) {
    struct kl_slice response;
    struct kl_reader r;
    kl_buf_clear(&x->request);
    put_request(&x->request, REQUEST_FILE_CHUNK, x->fetch->name);
    kl_buf_le64(&x->request, x->at);
    KL_TRY(call(&x->channel, kl_buf_view(&x->request), &x->in, &response, &x->is_final, err));
    kl_reader_init(&r, response);
    uint64_t size = kl_read_le64(&r);
    struct kl_slice bytes = kl_slice(r.ptr, (size_t)(r.end - r.ptr));
    if (r.failed || (x->begun && size != x->size) || bytes.len > size - x->at || (bytes.len == 0 && x->at < size)) {
        x->is_final = true;
        return kl_fail(
            err, KL_E_IO, "file \"%s\" changed on node %u during the transfer", x->fetch->name, x->fetch->node);
    }
    x->begun = true;
    x->size = size;
    KL_TRY(write_chunk(x, bytes, err));
    return x->at == size ? KL_E_END : KL_OK;
}

static enum kl_rc pause_download(struct fetch *x, int64_t ms, struct kl_err *err) {
    int64_t until_ms = kl__now_ms() + KL_MIN(ms, PAUSE_MAX_MS);
    for (int64_t left; (left = until_ms - kl__now_ms()) > 0;) {
        KL_TRY(kl_deadline_check(x->fetch->until, err));
        if (atomic_load(&x->bulk->stopped)) {
            return kl_fail(err, KL_E_SHUTTING_DOWN, "the server is shutting down");
        }
        usleep((useconds_t)KL_MIN(left, 50) * 1000);
    }
    return KL_OK;
}

static bool is_complete(const struct fetch *x) { return x->begun && x->at == x->size; }

/* Downloads chunks over one connection, until the file is complete or an error occurs. Connections are reused, because
 * a flush writes a small file for each user, and each handshake delays the sender's cluster thread. */
static enum kl_rc fetch_chunks(struct fetch *x, struct kl_err *err) {
    const struct kl_peer_fetch *f = x->fetch;
    enum kl_rc rc =
        take_idle(x->bulk, f->node, &x->channel) ? KL_OK : dial(x->bulk, f->node, NULL, f->until, &x->channel, err);
    x->channel.until = f->until;
    x->channel.is_alive = NULL;
    while (rc == KL_OK) {
        int64_t since_ms = kl__now_ms();
        rc = fetch_chunk(x, err);
        if (rc == KL_OK) {
            rc = pause_download(x, kl__now_ms() - since_ms, err);
        }
    }
    if (!is_complete(x) || !keep_idle(x->bulk, f->node, &x->channel)) {
        kl__channel_close(&x->channel);
    }
    return rc;
}

/* Downloads all chunks, and retries after a connection error unless the download has stalled for too long. */
static enum kl_rc fetch_all(struct fetch *x, struct kl_err *err) {
    int64_t progress_ms = kl__now_ms();
    uint64_t had = 0;
    enum kl_rc rc;
    while ((rc = fetch_chunks(x, err)) != KL_OK && !is_complete(x)) {
        progress_ms = x->at > had ? kl__now_ms() : progress_ms;
        had = x->at;
        int64_t timeout_ms = is_working(x->bulk->cluster, x->fetch->node) ? STALL_TIMEOUT_MS : DISCONNECTED_TIMEOUT_MS;
        bool is_retryable = !x->is_final && (rc == KL_E_IO || rc == KL_E_END);
        if (!is_retryable || kl__now_ms() - progress_ms > timeout_ms) {
            return add_node_to_error(rc, x->is_final, x->fetch->node, err);
        }
        KL_TRY(pause_download(x, RETRY_MS, err));
    }
    return KL_OK;
}

enum kl_rc kl_peer_fetch(struct kl_raft *c, const struct kl_peer_fetch *f, struct kl_err *err) {
    KL_ASSERT_MAY_CALL_REMOTE();
    kl_autofree char *part = kl_xprintf("%s.part", f->path);
    struct fetch x = {.fetch = f, .bulk = c->bulk, .fd = open(part, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600)};
    if (x.fd < 0) {
        return kl_fail(
            err, errno == ENOSPC ? KL_E_DISK_FULL : KL_E_IO, "cannot create \"%s\": %s", part, strerror(errno));
    }
    kl_buf_init(&x.in, HEAD_MAX + CHUNK_BYTES);
    enum kl_rc rc = fetch_all(&x, err);
    if (rc == KL_OK && fdatasync(x.fd) != 0) {
        rc = kl_fail(err, KL_E_IO, "cannot write \"%s\": %s", part, strerror(errno));
    }
    close(x.fd);
    kl_buf_deinit(&x.request);
    kl_buf_deinit(&x.in);
    if (rc == KL_OK && rename(part, f->path) != 0) {
        rc = kl_fail(err, KL_E_IO, "cannot rename the downloaded file to \"%s\": %s", f->path, strerror(errno));
    }
    if (rc != KL_OK) {
        unlink(part);
        return rc;
    }
    return kl_file_sync_parent(f->path, err);
}
