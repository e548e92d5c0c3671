/* The leader's side of the calls that access backups on other nodes. See peer.h. */
#include "engine/backup/peer.h"
#include "cluster/bulk.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#define ANSWER_MS (20 * 1000)
#define REMOVE_MS (600 * 1000)
#define BYTES_PER_MS 200 /* minimum transfer rate that the timeout for a log file allows for */

static bool is_away(const struct kl_cluster_state *s, const struct kl_cluster_member *m) {
    return strcmp(kl_cluster_status(s, m), "offline") == 0;
}

/* Fails immediately if the node is offline or not a member, so that the caller does not wait for a timeout. */
static enum kl_rc need_node(const struct kl__peer_backup *p, struct kl_err *err) {
    struct kl_cluster_state s;
    kl_cluster_state(p->engine->cluster, &s);
    for (size_t i = 1; i < s.n_members; i++) {
        if (s.members[i].node == p->node && !is_away(&s, &s.members[i])) {
            return KL_OK;
        }
    }
    return kl_fail(err, KL_E_IO, "node %u is not responding", p->node);
}

/* Sends a request to the node and waits for the response. The request contains the location, followed by the strings in
 * the optional NULL-terminated array `args`. The timeout `ms` applies unless p->until has a deadline. */
static enum kl_rc ask_node(const struct kl__peer_backup *p, const char *name, const char *const *texts, int64_t ms,
    struct kl_buf *answer, struct kl_err *err) {
    const struct kl_until until = {
        .deadline_ns = p->until.deadline_ns != 0 ? p->until.deadline_ns : kl_clock_mono_ns() + ms * 1000000,
        .cancelled = p->until.cancelled};
    struct kl_buf text = {0};
    KL_TRY(need_node(p, err));
    kl_buf_lstr(&text, kl_slice_str(p->location));
    for (; texts != NULL && *texts != NULL; texts++) {
        kl_buf_lstr(&text, kl_slice_str(*texts));
    }
    const struct kl_peer_question q = {p->node, name, kl_buf_view(&text), &until};
    enum kl_rc rc = kl_peer_ask(p->engine->cluster, &q, answer, err);
    kl_buf_deinit(&text);
    return rc;
}

static bool is_silence(enum kl_rc rc) { return rc == KL_E_IO || rc == KL_E_TIMEOUT || rc == KL_E_SHUTTING_DOWN; }

/* ---- requests to all nodes ---- */

/* Requests the summary of the backup at p->location from one node. */
static enum kl_rc ask_for_list(const struct kl__peer_backup *p, struct kl__backup_listed *ret, struct kl_err *err) {
    struct kl_buf answer = {0};
    struct kl_reader r;
    enum kl_rc rc = ask_node(p, "backup/list", NULL, ANSWER_MS, &answer, err);
    if (rc == KL_OK) {
        kl_reader_init(&r, kl_buf_view(&answer));
        *ret = (struct kl__backup_listed){.node = p->node, .taken_us = (int64_t)kl_read_le64(&r)};
        ret->position = kl_read_le64(&r);
        ret->log_id = (int64_t)kl_read_le64(&r);
        struct kl_slice job = kl_read_lstr(&r);
        snprintf(ret->job, sizeof(ret->job), "%.*s", KL_FMT(job));
        rc = r.failed ? kl_fail(err, KL_E_IO, "the response from node %u is malformed", p->node) : KL_OK;
    }
    kl_buf_deinit(&answer);
    return rc;
}

enum kl_rc kl__peer_find_backup(
    struct kl_engine *e, const char *location, enum kl_rc here, struct kl__backup_listed *ret, struct kl_err *err) {
    struct kl_cluster_state s;
    enum kl_rc rc = here;
    uint16_t away = 0;
    kl_cluster_state(e->cluster, &s);
    for (size_t i = 1; i < s.n_members; i++) {
        const struct kl__peer_backup p = {e, s.members[i].node, location, {.cancelled = &e->stopping}};
        struct kl__backup_listed there;
        struct kl_err why = {0};
        enum kl_rc got = ask_for_list(&p, &there, &why);
        if (got == KL_OK && (rc != KL_OK || there.taken_us > ret->taken_us)) {
            *ret = there;
            rc = KL_OK;
        } else if (is_silence(got) || got == KL_E_CANCELLED) {
            away = p.node;
        } else if (rc == KL_E_NOT_FOUND && (got == KL_E_CORRUPT || got == KL_E_UNSUPPORTED)) {
            rc = kl_fail(err, got, "at node %u: %s", p.node, why.msg);
        }
    }
    ret->away = away;
    if (rc == KL_E_NOT_FOUND) {
        const struct kl_err said = *err;
        if (away != 0) {
            kl_fail(err, rc, "%s on this node; node %u is not responding, and may have the backup", said.msg, away);
        } else {
            kl_fail(err, rc, "%s, and no other node of the cluster has a backup there", said.msg);
        }
    }
    return rc;
}

enum kl_rc kl__peer_remove_backup(struct kl_engine *e, const char *location, const char *job, struct kl_err *err) {
    const char *const texts[] = {job, NULL};
    struct kl_cluster_state s;
    struct kl_buf answer = {0};
    enum kl_rc rc = KL_OK;
    kl_cluster_state(e->cluster, &s);
    for (size_t i = 1; rc == KL_OK && i < s.n_members; i++) {
        const struct kl__peer_backup p = {e, s.members[i].node, location, {.cancelled = &e->stopping}};
        rc = is_away(&s, &s.members[i]) ? KL_OK : ask_node(&p, "backup/remove", texts, REMOVE_MS, &answer, err);
    }
    kl_buf_deinit(&answer);
    return rc;
}

/* ---- requests to the node that stores the backup ---- */

enum kl_rc kl__peer_get_part(const struct kl__peer_backup *p, const char *name, const char *file, struct kl_err *err) {
    kl_autofree char *whole = kl_xprintf("backup/part/%s\n%s", name, p->location);
    const struct kl_peer_fetch f = {.node = p->node, .name = whole, .path = file, .until = &p->until};
    enum kl_rc rc = kl_peer_fetch(p->engine->cluster, &f, err);
    if (rc != KL_OK) {
        kl_err_prefix(err, "cannot fetch the backup in %s from node %u", p->location, p->node);
    }
    return rc;
}

enum kl_rc kl__peer_list_log(const struct kl__peer_backup *p, const struct kl_blob_visitor *v, struct kl_err *err) {
    struct kl_buf answer;
    struct kl_reader r;
    kl_buf_init(&answer, KL_PEER_TEXT_MAX);
    enum kl_rc rc = ask_node(p, "backup/log", NULL, ANSWER_MS, &answer, err);
    kl_reader_init(&r, kl_buf_view(&answer));
    while (rc == KL_OK && r.ptr < r.end && !r.failed) {
        struct kl_slice name = kl_read_lstr(&r);
        kl_autofree char *path = kl_xprintf("%.*s", KL_FMT(name));
        rc = v->each(v->ctx, &(struct kl_blob_item){.path = path}, err);
    }
    kl_buf_deinit(&answer);
    return rc;
}

enum kl_rc kl__peer_put_log(const struct kl__peer_backup *p, const char *name, const char *file, struct kl_err *err) {
    const char *const texts[] = {name, strrchr(file, '/') + 1, NULL};
    struct kl_buf answer = {0};
    struct stat st;
    int64_t bytes = stat(file, &st) == 0 ? st.st_size : 0;
    enum kl_rc rc = ask_node(p, "backup/put", texts, ANSWER_MS + bytes / BYTES_PER_MS, &answer, err);
    kl_buf_deinit(&answer);
    return rc;
}
