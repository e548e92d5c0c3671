/* The leader's side of the calls that access backups on other nodes. See peer.h. */
#include "admin/backup/peer.h"
#include "raft/bulk.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#define RESPONSE_MS (20 * 1000)
#define REMOVE_MS (600 * 1000)
/* Lowest transfer rate assumed when computing the timeout for sending a log file to another node. */
#define BYTES_PER_MS 200

static bool is_offline(const struct kl_raft_state *s, const struct kl_raft_member *m) {
    return strcmp(kl_raft_status(s, m), "offline") == 0;
}

/* Fails immediately if the node is offline or not a member, so that the caller does not wait for a timeout. */
static enum kl_rc check_online(const struct kl__peer_backup *p, struct kl_err *err) {
    struct kl_raft_state s;
    kl_raft_state(p->engine->cluster, &s);
    for (size_t i = 1; i < s.n_members; i++) {
        if (s.members[i].node == p->node && !is_offline(&s, &s.members[i])) {
            return KL_OK;
        }
    }
    return kl_fail(err, KL_E_IO, "node %u is not responding", p->node);
}

/* Sends a request to the node and waits for the response. The request contains the location, followed by the strings in
 * the optional NULL-terminated array `args`. The timeout `ms` applies unless p->until has a deadline. */
static enum kl_rc call_node(const struct kl__peer_backup *p, const char *name, const char *const *args, int64_t ms,
    struct kl_buf *response, struct kl_err *err) {
    const struct kl_deadline until = {
        .deadline_ns = p->until.deadline_ns != 0 ? p->until.deadline_ns : kl_clock_mono_ns() + ms * 1000000,
        .cancelled = p->until.cancelled};
    struct kl_buf text = {0};
    KL_TRY(check_online(p, err));
    kl_buf_lstr(&text, kl_slice_str(p->location));
    for (; args != NULL && *args != NULL; args++) {
        kl_buf_lstr(&text, kl_slice_str(*args));
    }
    const struct kl_peer_request q = {p->node, name, kl_buf_view(&text), &until, NULL};
    enum kl_rc rc = kl_peer_call(p->engine->cluster, &q, response, err);
    kl_buf_deinit(&text);
    return rc;
}

static bool is_unreachable(enum kl_rc rc) { return rc == KL_E_IO || rc == KL_E_TIMEOUT || rc == KL_E_SHUTTING_DOWN; }

/* ---- requests to all nodes ---- */

/* Requests the summary of the backup at p->location from one node. */
static enum kl_rc request_summary(const struct kl__peer_backup *p, struct kl__backup_summary *ret, struct kl_err *err) {
    struct kl_buf response = {0};
    struct kl_reader r;
    enum kl_rc rc = call_node(p, "backup/list", NULL, RESPONSE_MS, &response, err);
    if (rc == KL_OK) {
        kl_reader_init(&r, kl_buf_view(&response));
        *ret = (struct kl__backup_summary){.node = p->node, .taken_us = (int64_t)kl_read_le64(&r)};
        ret->position = kl_read_le64(&r);
        ret->log_id = (int64_t)kl_read_le64(&r);
        struct kl_slice job = kl_read_lstr(&r);
        snprintf(ret->job, sizeof(ret->job), "%.*s", KL_FMT(job));
        rc = r.failed ? kl_fail(err, KL_E_IO, "the response from node %u is malformed", p->node) : KL_OK;
    }
    kl_buf_deinit(&response);
    return rc;
}

enum kl_rc kl__peer_find_backup(struct kl_engine *e, const char *location, enum kl_rc local_rc,
    struct kl__backup_summary *ret, struct kl_err *err) {
    struct kl_raft_state s;
    enum kl_rc rc = local_rc;
    uint16_t unreachable_node = 0;
    kl_raft_state(e->cluster, &s);
    for (size_t i = 1; i < s.n_members; i++) {
        const struct kl__peer_backup p = {e, s.members[i].node, location, {.cancelled = &e->stopping}};
        struct kl__backup_summary remote;
        struct kl_err peer_err = {0};
        enum kl_rc got = request_summary(&p, &remote, &peer_err);
        if (got == KL_OK && (rc != KL_OK || remote.taken_us > ret->taken_us)) {
            *ret = remote;
            rc = KL_OK;
        } else if (is_unreachable(got) || got == KL_E_CANCELLED) {
            unreachable_node = p.node;
        } else if (rc == KL_E_NOT_FOUND && (got == KL_E_CORRUPT || got == KL_E_UNSUPPORTED)) {
            rc = kl_fail(err, got, "at node %u: %s", p.node, peer_err.msg);
        }
    }
    ret->unreachable_node = unreachable_node;
    if (rc == KL_E_NOT_FOUND) {
        const struct kl_err local_err = *err;
        if (unreachable_node != 0) {
            kl_fail(err, rc, "%s on this node; node %u is not responding, and may have the backup", local_err.msg,
                unreachable_node);
        } else {
            kl_fail(err, rc, "%s, and no other node of the cluster has a backup at that path", local_err.msg);
        }
    }
    return rc;
}

enum kl_rc kl__peer_remove_backup(struct kl_engine *e, const char *location, const char *job, struct kl_err *err) {
    const char *const args[] = {job, NULL};
    struct kl_raft_state s;
    struct kl_buf response = {0};
    enum kl_rc rc = KL_OK;
    kl_raft_state(e->cluster, &s);
    for (size_t i = 1; rc == KL_OK && i < s.n_members; i++) {
        const struct kl__peer_backup p = {e, s.members[i].node, location, {.cancelled = &e->stopping}};
        rc = is_offline(&s, &s.members[i]) ? KL_OK : call_node(&p, "backup/remove", args, REMOVE_MS, &response, err);
    }
    kl_buf_deinit(&response);
    return rc;
}

/* ---- requests to the node that stores the backup ---- */

enum kl_rc kl__peer_get_part(const struct kl__peer_backup *p, const char *name, const char *file, struct kl_err *err) {
    kl_autofree char *full_name = kl_xprintf("backup/part/%s\n%s", name, p->location);
    const struct kl_peer_fetch f = {.node = p->node, .name = full_name, .path = file, .until = &p->until};
    enum kl_rc rc = kl_peer_fetch(p->engine->cluster, &f, err);
    if (rc != KL_OK) {
        kl_err_prefix(err, "cannot fetch the backup in %s from node %u", p->location, p->node);
    }
    return rc;
}

enum kl_rc kl__peer_list_log(
    const struct kl__peer_backup *p, const struct kl_object_store_visitor *v, struct kl_err *err) {
    struct kl_buf response;
    struct kl_reader r;
    kl_buf_init(&response, KL_PEER_BODY_MAX);
    enum kl_rc rc = call_node(p, "backup/log", NULL, RESPONSE_MS, &response, err);
    kl_reader_init(&r, kl_buf_view(&response));
    while (rc == KL_OK && r.ptr < r.end && !r.failed) {
        struct kl_slice name = kl_read_lstr(&r);
        kl_autofree char *path = kl_xprintf("%.*s", KL_FMT(name));
        rc = v->each(v->ctx, &(struct kl_object_store_item){.path = path}, err);
    }
    kl_buf_deinit(&response);
    return rc;
}

enum kl_rc kl__peer_put_log(const struct kl__peer_backup *p, const char *name, const char *file, struct kl_err *err) {
    const char *const args[] = {name, strrchr(file, '/') + 1, NULL};
    struct kl_buf response = {0};
    struct stat st;
    int64_t bytes = stat(file, &st) == 0 ? st.st_size : 0;
    enum kl_rc rc = call_node(p, "backup/put", args, RESPONSE_MS + bytes / BYTES_PER_MS, &response, err);
    kl_buf_deinit(&response);
    return rc;
}
