/* Files between members, and questions that take a while. Each call has a connection of its own, so that nothing large
 * stands before a heartbeat, and takes at most half of the link.
 *
 * A name is KIND/REST: "archive/default/7/000012.parquet". Each kind has a source, at every member. What has a name
 * never changes; a changed file gets another one.
 *
 * All calls block: for pools and threads of one's own, not for loops, the writer or the cluster's thread. */
#ifndef KL_CLUSTER_BULK_H
#define KL_CLUSTER_BULK_H

#include "cluster/cluster.h"

#define KL_PEER_NAME_MAX 2048
#define KL_PEER_TEXT_MAX ((size_t)64 << 20) /* of a question, and of an answer */

/* Both functions are called on threads that may wait, several at a time, until kl_cluster_stop. Either may be NULL. An
 * error goes to the member that asked, with its code and text. */
struct kl_peer_source {
    const char *kind; /* without '/' */
    /* rest: of the name, from another member: check it before it becomes a path. The file is closed for the source. */
    enum kl_rc (*open)(void *ctx, const char *rest, int *ret_fd, struct kl_err *err);
    enum kl_rc (*answer)(void *ctx, uint16_t from, const char *rest, struct kl_slice question, struct kl_buf *answer,
        struct kl_err *err);
    void *ctx;
};
/* Once for each kind, soon after the cluster was opened: until then KL_E_NOT_FOUND is the answer to its names. Copies
 * `s`, not what it points to. */
void kl_peer_serve(struct kl_cluster *c, const struct kl_peer_source *s);

/* A file from another member. KL_E_NOT_FOUND: it has none of that name. KL_E_IO: it is not reachable, or was lost for
 * longer than a second. KL_E_DISK_FULL: here. Or what its source said. */
struct kl_peer_fetch {
    uint16_t node; /* who has it */
    const char *name;
    const char *path;             /* PATH.part while it comes: what has this name is whole, and on the disk */
    const struct kl_until *until; /* or NULL */
    _Atomic uint64_t *bytes;      /* grows as they come; or NULL */
};
enum kl_rc kl_peer_fetch(struct kl_cluster *c, const struct kl_peer_fetch *f, struct kl_err *err);

/* A question to a member's source, whose `answer` runs there meanwhile. It may have run although the call fails.
 * Appends to `answer`. KL_E_IO: the member is not reachable, or has been silent for some seconds.
 * The connection is kept for some seconds, for the next question. */
struct kl_peer_question {
    uint16_t node;
    const char *name;
    struct kl_slice text;
    const struct kl_until *until; /* has a deadline: nobody else notices that a member is stuck */
};
enum kl_rc kl_peer_ask(
    struct kl_cluster *c, const struct kl_peer_question *q, struct kl_buf *answer, struct kl_err *err);

#endif
