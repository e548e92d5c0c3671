/* Serves this node's backups to the leader, through the calls that peer.h lists. Locations are subject to the same
 * rules as those in a statement. Runs on the threads of raft/bulk.h. */
#include "admin/backup/directory_internal.h"
#include "admin/backup/log_dir.h"
#include "admin/backup/peer.h"
#include "admin/backup/receipts.h"
#include "raft/bulk.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define LOG_PART KL_BACKUP__LOG "/"

struct call {
    struct kl_engine *engine;
    struct kl__backup_location location;
    char path[KL_BACKUP_PATH_MAX];
    struct kl_deadline until;
    struct kl_backup *backup; /* the opened backup, or NULL */
    struct kl__log_dir *log;  /* the opened log directory, or NULL */
    struct kl_reader request; /* reader over the request, positioned after the location */
};

static enum kl_rc call_begin(struct call *x, struct kl_engine *e, struct kl_slice location, struct kl_err *err) {
    x->engine = e;
    x->until.cancelled = &e->stopping;
    KL_TRY(kl__backup_location(e, &x->location, err));
    return kl_backup_path(&x->location.rules, location, x->path, err);
}

static void call_free(struct call *x) {
    kl__log_dir_close(x->log);
    kl_backup_close(x->backup);
    free(x);
}

static enum kl_rc open_log(struct call *x, struct kl_err *err) {
    const struct kl__log_location source = {.rules = &x->location.rules, .location = x->path};
    return kl__log_dir_open(x->engine, &source, x->until, &x->log, err);
}

/* ---- files ---- */

static enum kl_rc open_part(struct call *x, const char *name, int *ret_fd, struct kl_err *err) {
    uint64_t number;
    if (kl_slice_starts_with(kl_slice_str(name), KL_S(LOG_PART))) {
        KL_TRY(open_log(x, err));
        return kl_object_store_open_file(kl__log_dir_blob(x->log), name + strlen(LOG_PART), ret_fd, err);
    }
    if (strcmp(name, KL__RECEIPTS_PART) == 0) {
        return kl__receipts_open(&x->location.rules, x->path, ret_fd, err);
    }
    if (kl_parse_u64(kl_slice_str(name), &number) && number <= KL_BACKUP_FILES_MAX) {
        return kl_backup_open_part(&x->location.rules, x->path, (uint32_t)number, ret_fd, err);
    }
    return kl_fail(err, KL_E_INVALID_INPUT, "invalid name for a part of a backup");
}

static enum kl_rc open_outgoing(const struct kl_engine *e, const char *name, int *ret_fd, struct kl_err *err) {
    if (!kl_slice_starts_with(kl_slice_str(name), KL_S(KL__BACKUP_OUT)) || strchr(name, '/') != NULL) {
        return kl_fail(err, KL_E_INVALID_INPUT, "invalid name for an outgoing backup log file");
    }
    kl_autofree char *path = kl_xprintf("%s/%s", e->options.temp_dir, name);
    *ret_fd = open(path, O_RDONLY | O_CLOEXEC);
    return *ret_fd >= 0 ? KL_OK : kl_fail(err, KL_E_IO, "cannot read %s: %s", path, strerror(errno));
}

/* Opens a file that another server requests: "out/NAME", or "part/NAME" followed by a newline and the backup's
 * location. */
static enum kl_rc serve_file(void *ctx, const char *rest, int *ret_fd, struct kl_err *err) {
    const char *end = strchr(rest, '\n');
    if (strncmp(rest, "out/", 4) == 0) {
        return open_outgoing(ctx, rest + 4, ret_fd, err);
    }
    if (strncmp(rest, "part/", 5) != 0 || end == NULL) {
        return kl_fail(err, KL_E_INVALID_INPUT, "invalid name for a backup file");
    }
    kl_autofree char *name = kl_xprintf("%.*s", (int)(end - rest - 5), rest + 5);
    struct call *x = kl_xcalloc(1, sizeof(*x));
    enum kl_rc rc = call_begin(x, ctx, kl_slice_str(end + 1), err);
    if (rc == KL_OK) {
        rc = open_part(x, name, ret_fd, err);
    }
    call_free(x);
    return rc;
}

/* ---- requests ---- */

static enum kl_rc handle_list(struct call *x, struct kl_buf *response, struct kl_err *err) {
    KL_TRY(kl_backup_open(&x->location.rules, x->path, &x->backup, err));
    const struct kl_backup_info *a = kl_backup_info(x->backup);
    kl_buf_le64(response, (uint64_t)a->taken_us);
    kl_buf_le64(response, a->position);
    kl_buf_le64(response, (uint64_t)a->log_id);
    kl_buf_lstr(response, kl_slice_str(a->job != NULL ? a->job : ""));
    return KL_OK;
}

static enum kl_rc add_name(void *ctx, const struct kl_object_store_item *item, struct kl_err *err) {
    (void)err;
    if (strchr(item->path, '/') == NULL) { /* names with a slash are contents of FILE columns, not log files */
        kl_buf_lstr(ctx, kl_slice_str(item->path));
    }
    return KL_OK;
}

static enum kl_rc handle_log(struct call *x, struct kl_buf *response, struct kl_err *err) {
    KL_TRY(open_log(x, err));
    return kl_object_store_list(
        kl__log_dir_blob(x->log), "", &(struct kl_object_store_visitor){add_name, response}, &x->until, err);
}

static enum kl_rc handle_put(struct call *x, uint16_t from, struct kl_err *err) {
    struct kl_slice log_name = kl_read_lstr(&x->request), out = kl_read_lstr(&x->request);
    if (x->request.failed || out.len > KL_PEER_NAME_MAX / 2) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the backup request is malformed");
    }
    kl_autofree char *name = kl_xprintf("%.*s", KL_FMT(log_name)),
                     *remote_name = kl_xprintf("backup/out/%.*s", KL_FMT(out));
    kl_autofree char *file = kl__log_temp_path(x->engine);
    const struct kl_peer_fetch f = {.node = from, .name = remote_name, .path = file, .until = &x->until};
    KL_TRY(open_log(x, err));
    KL_TRY(kl_peer_fetch(x->engine->cluster, &f, err));
    enum kl_rc rc = kl_object_store_move_file(kl__log_dir_blob(x->log), name, file, &x->until, err);
    unlink(file);
    return rc;
}

/* Runs the handler for the request `name` from the node `from`. Returns KL_E_UNSUPPORTED for an unknown name. */
static enum kl_rc dispatch_request(
    struct call *x, uint16_t from, const char *name, struct kl_buf *response, struct kl_err *err) {
    if (strcmp(name, "list") == 0) {
        return handle_list(x, response, err);
    }
    if (strcmp(name, "log") == 0) {
        return handle_log(x, response, err);
    }
    if (strcmp(name, "put") == 0) {
        return handle_put(x, from, err);
    }
    if (strcmp(name, "remove") == 0) {
        return kl_backup_remove_if_created_by(&x->location.rules, x->path, kl_read_lstr(&x->request), err);
    }
    return kl_fail(err, KL_E_UNSUPPORTED, "unknown backup request, which requires a newer version of KalamDB");
}

static enum kl_rc serve_request(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct call *x = kl_xcalloc(1, sizeof(*x));
    kl_reader_init(&x->request, request);
    enum kl_rc rc = call_begin(x, ctx, kl_read_lstr(&x->request), err);
    if (rc == KL_OK) {
        rc = dispatch_request(x, from, rest, response, err);
    }
    call_free(x);
    return rc;
}

const struct kl_peer_source kl__backup_requests = {.kind = "backup", .open = serve_file, .handle = serve_request};
