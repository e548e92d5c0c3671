/* The node's identity, stored in the file `member` in the log directory. It is not kept in the store, because
 * checkpoints of the store are copied to other nodes.
 *
 *     "KLMB" | version u8, 1 | Raft id u64 | incarnation: number u32, random u64 | s cluster id
 *
 * A Raft id has the node id in its low 10 bits, and 50 random bits above them. A server that has lost its disk
 * therefore becomes a different member, and cannot vote again under the identity whose votes it has forgotten.
 *
 * If the file `retired` exists in the same directory, it holds the reason why this member must never participate
 * again. */
#include "raft/members.h"
#include "raft/node.h"

#include <stdio.h>
#include <stdlib.h>

#define MAGIC "KLMB"
#define VERSION 1
#define FILE_MAX 4096

static char *path_of(const char *dir) { return kl_xprintf("%s/member", dir); }

enum kl_rc kl__identity_save(
    const char *dir, const char *cluster_id, const struct kl__identity *i, struct kl_err *err) {
    kl_autofree char *path = path_of(dir);
    struct kl_buf b = {0};
    kl_buf_puts(&b, MAGIC);
    kl_buf_u8(&b, VERSION);
    kl_buf_le64(&b, i->id);
    kl_buf_le32(&b, i->incarnation.number);
    kl_buf_le64(&b, i->incarnation.random);
    kl_buf_lstr(&b, kl_slice_str(cluster_id));
    enum kl_rc rc = kl_file_write_atomic(path, kl_buf_view(&b), 0600, err);
    kl_buf_deinit(&b);
    return rc;
}

/* Parses the member file, and checks that it belongs to the configured cluster and node. */
static enum kl_rc decode(struct kl_slice file, const char *path, const char *cluster_id, uint16_t node,
    struct kl__identity *ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, file);
    bool known = kl_slice_eq_str(kl_read_bytes(&r, strlen(MAGIC)), MAGIC) && kl_read_u8(&r) == VERSION;
    ret->id = kl_read_le64(&r);
    ret->incarnation.number = kl_read_le32(&r);
    ret->incarnation.random = kl_read_le64(&r);
    struct kl_slice cluster = kl_read_lstr(&r);
    if (!known || r.failed || r.ptr != r.end) {
        return kl_fail(err, KL_E_CORRUPT, "file \"%s\" is corrupt", path);
    }
    if (!kl_slice_eq_str(cluster, cluster_id)) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "the data directory belongs to cluster \"%.*s\", but cluster.cluster_id is \"%s\"", KL_FMT(cluster),
            cluster_id);
    }
    if ((ret->id & KL__NODE_MAX) != node) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the data directory belongs to node %u, but cluster.node_id is %u",
            (unsigned)(ret->id & KL__NODE_MAX), node);
    }
    return KL_OK;
}

enum kl_rc kl__identity_load(
    const char *dir, const char *cluster_id, uint16_t node, struct kl__identity *ret, struct kl_err *err) {
    kl_autofree char *path = path_of(dir);
    if (!kl_path_exists(path)) {
        uint64_t random;
        kl_random_bytes(&random, sizeof random);
        *ret = (struct kl__identity){.id = (random << 14 >> 4) | node};
        return kl__identity_save(dir, cluster_id, ret, err);
    }

    kl_auto_buf file = {0};
    kl_buf_init(&file, FILE_MAX);
    KL_TRY(kl_file_read(path, FILE_MAX, &file, err));
    return decode(kl_buf_view(&file), path, cluster_id, node, ret, err);
}

struct kl_incarnation kl_raft_incarnation(struct kl_raft *c) {
    pthread_mutex_lock(&c->published.lock);
    struct kl__incarnation own = c->published.hello.incarnation;
    pthread_mutex_unlock(&c->published.lock);
    return (struct kl_incarnation){kl__cluster_of(&own), own.number};
}

/* ---- permanently retired members ---- */

enum kl_rc kl__identity_check_retired(const char *dir, struct kl_err *err) {
    kl_autofree char *path = kl_xprintf("%s/retired", dir);
    if (!kl_path_exists(path)) {
        return KL_OK;
    }

    kl_auto_buf reason = {0};
    kl_buf_init(&reason, FILE_MAX);
    KL_TRY(kl_file_read(path, FILE_MAX, &reason, err));
    return kl_fail(err, KL_E_PERMISSION_DENIED, "%.*s", KL_FMT(kl_slice_trim(kl_buf_view(&reason))));
}

void kl__node_retire(struct kl_raft *c, const struct kl_err *reason) {
    kl_autofree char *path = kl_xprintf("%s/retired", c->config.dir), *line = kl_xprintf("%s\n", reason->msg);
    struct kl_err err;
    if (!c->halted && kl_file_write_atomic(path, kl_slice_str(line), 0600, &err) != KL_OK) {
        kl_log_error(
            "cluster", "cannot mark the data directory as retired; do not start this node with it again: %s", err.msg);
    }
    kl__node_halt(c, reason);
}
