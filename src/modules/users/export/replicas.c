/* Replicates exports, so that every node of a cluster has all of them. The files are the only record of exports, so
 * nodes find missing ones by comparing their lists. The peer protocol uses these names:
 *
 *   export/<user>/<name>   As a file: the export itself. As a request: tells the receiver to fetch that export from
 *                          the sender.
 *   export/                The request is a user id, or empty for all users. The response has a length-prefixed
 *                          "<user>/<name>" for each export.
 *
 * A file name never contains '/', so "<user>/<name>" is split at the last slash. */
#include "storage/files/replicas.h"
#include "modules/users/erasure/erasure.h"
#include "modules/users/export/files.h"
#include "storage/rpc/peers.h"
#include "storage/rpc/routing.h"
#include "storage/writer/erased.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define KIND "export/"
#define LIST_MS 10000
#define NOTIFY_MS 2000 /* the wait for a node that the quorum does not need */

/* Parses "<user>/<name>" as received from another node. ret->user points into `rest`, and the caller frees the local
 * path in *ret_path, which is NULL if this node lacks the file. Returns KL_E_NOT_FOUND if `rest` cannot name an
 * export. */
static enum kl_rc parse_export_name(
    struct kl_engine *e, const char *rest, struct kl__export_file *ret, char **ret_path, struct kl_err *err) {
    const char *slash = strrchr(rest, '/');
    *ret = (struct kl__export_file){.user = kl_slice(rest, slash != NULL ? (size_t)(slash - rest) : 0)};
    if (slash == NULL || e->options.exports_dir == NULL || kl_user_id_check(ret->user, NULL) != KL_OK ||
        !kl__export_parse_name(slash + 1, ret)) {
        return kl_fail(err, KL_E_NOT_FOUND, "export not found");
    }
    *ret_path = kl__export_find(e, ret->user, slash + 1);
    return KL_OK;
}

bool kl__export_has_user(struct kl_engine *e, struct kl_slice user) {
    struct kl_arena arena;
    struct kl_user u;
    kl_arena_init(&arena, (size_t)1 << 20);
    bool has_user = !kl__is_erased(e, user) && kl_user_get(e->options.store, user, &arena, &u, NULL) == KL_OK;
    kl_arena_deinit(&arena);
    return has_user;
}

bool kl__export_should_retain(struct kl_engine *e, const struct kl__export_file *f) {
    return kl__export_has_user(e, f->user) &&
           f->created_us >= kl_clock_wall_us() - e->options.export_days * KL_US_PER_DAY;
}

char *kl__export_temp_path(const struct kl_engine *e) {
    return kl_xprintf("%s/export-%016llx.zip", e->options.temp_dir, (unsigned long long)kl_random_u64());
}

/* An erasure marks the user before it removes the user's directory, so the check after the installation removes an
 * export that arrives during the erasure. */
enum kl_rc kl__export_adopt(
    struct kl_engine *e, const struct kl__export_file *f, const char *name, const char *file, struct kl_err *err) {
    kl_autofree char *path = NULL;
    enum kl_rc rc = kl__export_install(e, f->user, name, file, &path, err);
    unlink(file);
    if (path != NULL && !kl__export_should_retain(e, f)) {
        unlink(path);
    }
    return rc;
}

/* Fetches an export from node `from`, unless this node already has it, it has expired, or its user no longer exists.
 * That node may have been offline when the user was erased or the export expired. */
static enum kl_rc fetch_export(struct kl_engine *e, uint16_t from, const char *rest, struct kl_err *err) {
    const struct kl_deadline until = {.cancelled = &e->stopping};
    kl_autofree char *path = NULL, *name = kl_xprintf(KIND "%s", rest), *file = kl__export_temp_path(e);
    struct kl__export_file f;
    KL_TRY(parse_export_name(e, rest, &f, &path, err));
    if (path != NULL || !kl__export_should_retain(e, &f)) {
        return KL_OK;
    }
    if (!kl_kv_is_writable(e->options.store)) {
        return kl_fail(err, KL_E_DISK_FULL, "the disk is full");
    }
    KL_TRY(kl_peer_fetch(e->cluster, &(struct kl_peer_fetch){from, name, file, &until, NULL}, err));
    return kl__export_adopt(e, &f, strrchr(rest, '/') + 1, file, err);
}

/* ---- replicating a new export ---- */

enum kl_rc kl__export_replicate(
    struct kl_engine *e, struct kl_slice user, const char *path, const _Atomic bool *stop, struct kl_err *err) {
    struct kl__peers p;
    struct kl_err peer_err;
    uint64_t has;
    KL_TRY(kl__export_upload(e, user, path, stop, err));
    if (e->cluster == NULL) {
        return KL_OK;
    }
    struct stat st;
    if (stat(path, &st) != 0) {
        return kl_fail(err, KL_E_IO, "could not read the export file: %s", strerror(errno));
    }

    kl_autofree char *name = kl_xprintf(KIND "%.*s%s", KL_FMT(user), strrchr(path, '/'));
    if (kl__offer_to_quorum(e, name, (uint64_t)st.st_size, stop, &has, &peer_err) != KL_OK) {
        return kl_fail(err, KL_E_IO, "could not replicate the export to a quorum of nodes: %s", peer_err.msg);
    }

    /* No log entry announces an export, and a node lists only its own copies. The remaining nodes therefore get one
     * request each, whose fetch continues after the timeout. Absent nodes fetch the export when they return. */
    kl__peers_status(e, &p);
    for (size_t i = 0; i < p.n; i++) {
        const struct kl__peer *m = &p.list[i];
        const struct kl_deadline until = {kl__deadline_in(NOTIFY_MS), stop};
        if (m->reachable && !m->is_sidelined && !(has & m->bit) &&
            kl__peer_call(e, m, name, KL_SLICE_NONE, until, &peer_err) != KL_OK) {
            kl_log_info("export", "completing an export that node %u has not stored yet", m->node);
        }
    }
    return KL_OK;
}

/* ---- fetching missed exports ---- */

static enum kl_rc fetch_listed(struct kl_engine *e, uint16_t node, struct kl_slice user, struct kl_err *err) {
    const struct kl_deadline until = {kl__deadline_in(LIST_MS), &e->stopping};
    struct kl_buf list;
    struct kl_reader r;
    kl_buf_init(&list, KL_PEER_BODY_MAX);
    enum kl_rc rc = kl_peer_call(e->cluster, &(struct kl_peer_request){node, KIND, user, &until, NULL}, &list, err);
    for (kl_reader_init(&r, kl_buf_view(&list)); rc == KL_OK && !r.failed && r.ptr != r.end;) {
        struct kl_slice one = kl_read_lstr(&r);
        kl_autofree char *rest = kl_xprintf("%.*s", (int)KL_MIN(one.len, KL_PEER_NAME_MAX - sizeof(KIND)), one.ptr);
        rc = fetch_export(e, node, rest, err);
        rc = kl_ignore_missing(rc);
    }
    kl_buf_deinit(&list);
    return rc;
}

bool kl__exports_fetch(struct kl_engine *e, struct kl_slice user) {
    struct kl__peers p;
    struct kl_err err;
    /* Catch up with the leader first, so that the store shows which users were erased. */
    if (kl__wait_current(e, &err) != KL_OK) {
        return false;
    }
    bool all = true;
    kl__peers_status(e, &p);
    for (size_t i = 0; i < p.n; i++) {
        /* a node that is still catching up is queried too, but its failure is ignored */
        const struct kl__peer *m = &p.list[i];
        bool has_responded = (m->present || m->reachable) && fetch_listed(e, m->node, user, &err) == KL_OK;
        all = all && (has_responded || !m->present);
    }
    return all;
}

/* ---- exports in other Raft groups ---- */

static bool lists_export(struct kl_slice list, const char *stamp) {
    struct kl_reader r;
    for (kl_reader_init(&r, list); !r.failed && r.ptr != r.end;) {
        const struct kl_slice one = kl_read_lstr(&r);
        kl_autofree char *rest = kl_xprintf("%.*s", KL_FMT(one));
        const char *slash = strrchr(rest, '/');
        struct kl__export_file f;
        if (slash != NULL && kl__export_parse_name(slash + 1, &f) && strcmp(f.stamp, stamp) == 0) {
            return true;
        }
    }
    return false;
}

enum kl_rc kl__export_locate(struct kl_engine *e, struct kl_slice user, const char *stamp, struct kl_err *err) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf list = {0};
    enum kl_rc result = KL_E_NOT_FOUND;
    for (uint16_t group = 0; kl__has_other_groups(e) && group < KL_RAFT_GROUPS_MAX; group++) {
        if (group == kl__own_group(e) || !kl__group_is_active(e, group)) {
            continue;
        }
        const struct kl__group_request q = {.group = group, .name = KIND, .body = user};
        if (kl__group_is_silent(e, group) || kl__request_from_group(e, &q, &list, err) != KL_OK) {
            result = KL_E_CLUSTER_UNAVAILABLE;
        } else if (lists_export(kl_buf_view(&list), stamp)) {
            kl_fail(err, KL_E_WRONG_GROUP, "the export is in group %u", group);
            err->argument = group;
            return KL_E_WRONG_GROUP;
        }
    }
    return result;
}

/* ---- requests from other nodes ---- */

static enum kl_rc list_export(void *ctx, const struct kl__export_file *f) {
    kl_autofree char *rest = kl_xprintf("%.*s%s", KL_FMT(f->user), strrchr(f->path, '/'));
    kl_buf_lstr(ctx, kl_slice_str(rest));
    return KL_OK;
}

static enum kl_rc handle_request(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    if (rest[0] != '\0') {
        KL_TRY(kl__wait_current(ctx, err));
        KL_TRY(kl__offer_claim(ctx, KIND, rest, err));
        enum kl_rc rc = fetch_export(ctx, from, rest, err);
        kl__archive_release(ctx, KIND, rest);
        return rc;
    }
    if (request.len == 0) {
        return kl__exports_each_all(ctx, list_export, response);
    }
    KL_TRY(kl_user_id_check(request, err));
    return kl__exports_each(ctx, request, list_export, response);
}

static enum kl_rc open_export(void *ctx, const char *rest, int *ret_fd, struct kl_err *err) {
    kl_autofree char *path = NULL;
    struct kl__export_file f;
    KL_TRY(parse_export_name(ctx, rest, &f, &path, err));
    if (path == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "export not found");
    }
    *ret_fd = open(path, O_RDONLY | O_CLOEXEC);
    if (*ret_fd < 0) {
        return kl_fail(
            err, errno == ENOENT ? KL_E_NOT_FOUND : KL_E_IO, "could not open the export file: %s", strerror(errno));
    }
    return KL_OK;
}

const struct kl_peer_source kl__export_requests = {.kind = "export", .open = open_export, .handle = handle_request};
