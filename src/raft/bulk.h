/* File transfers and long-running requests between nodes. Each call uses its own connection, so that large messages
 * never delay a Raft heartbeat. A file transfer uses at most half of the link's bandwidth.
 *
 * Files and requests are addressed by a name of the form KIND/REST, such as "archive/default/7/000012.parquet". Every
 * node registers one source for each kind. A named file is immutable: a changed file gets a new name.
 *
 * All calls block. Use them on pools or dedicated threads, never on an event loop, the writer thread or the cluster
 * thread. */
#ifndef KL_RAFT_BULK_H
#define KL_RAFT_BULK_H

#include "raft/api.h"

#define KL_PEER_NAME_MAX 2048
#define KL_PEER_BODY_MAX ((size_t)64 << 20) /* maximum size of a request or response body */

/* Callbacks that serve other nodes' downloads and requests for all names KIND/REST with one KIND. They run concurrently
 * on threads that may block, until kl_raft_stop. Either may be NULL. If a callback fails, the requesting node
 * receives the error code and message. */
struct kl_peer_source {
    /* The KIND in the names KIND/REST of the files and requests that this source serves; contains no '/'. */
    const char *kind;
    /* Opens the file for `rest`, the part of the name after the kind. `rest` comes from another node, so validate it
     * before using it as a path. The caller closes the returned descriptor. */
    enum kl_rc (*open)(void *ctx, const char *rest, int *ret_fd, struct kl_err *err);
    enum kl_rc (*handle)(void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response,
        struct kl_err *err);
    void *ctx;
};
/* Registers the callbacks that serve the names KIND/REST with one KIND. Call this once for each kind, soon after
 * kl_raft_open; until then, requests for that kind fail with KL_E_NOT_FOUND. Makes a shallow copy of `s`. */
void kl_peer_serve(struct kl_raft *c, const struct kl_peer_source *s);
/* Also serves the nodes of other Raft groups while *is_sharded is true. The flag must stay valid until
 * kl_raft_stop. */
void kl_peer_serve_groups(struct kl_raft *c, const _Atomic bool *is_sharded);

/* Arguments for downloading a file from another node. */
struct kl_peer_fetch {
    uint16_t node; /* node to download from */
    const char *name;
    const char *path;                /* destination; written as PATH.part, and renamed when complete and synced */
    const struct kl_deadline *until; /* deadline and cancellation flag, or NULL */
    _Atomic uint64_t *bytes;         /* progress counter to which received bytes are added, or NULL */
};
/* Downloads a file from another node. Returns KL_E_NOT_FOUND if that node has no such file, KL_E_IO if it is
 * unreachable or stays disconnected for more than a second, KL_E_DISK_FULL if the local disk is full, or the error of
 * that node's kl_peer_source callback. */
enum kl_rc kl_peer_fetch(struct kl_raft *c, const struct kl_peer_fetch *f, struct kl_err *err);

/* A request to the `handle` callback that another node has registered with kl_peer_serve. */
struct kl_peer_request {
    uint16_t node;
    const char *name;
    struct kl_slice body;
    const struct kl_deadline *until; /* must have a deadline, because nothing else detects a stuck handler */
    const char *address;             /* host:port of a node in another Raft group; NULL for a node of this group */
};
/* Sends a request to another node and appends the response body to `response`. The handler may have run even if the
 * call fails. Returns KL_E_IO if the node is unreachable or has not responded for several seconds. The connection stays
 * open for a few seconds, so that the next request can reuse it. */
enum kl_rc kl_peer_call(
    struct kl_raft *c, const struct kl_peer_request *q, struct kl_buf *response, struct kl_err *err);

#endif
