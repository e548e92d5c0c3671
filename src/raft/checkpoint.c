/* The sending side of snapshot transfers; see snapshot_transfer.h. Each receiving node has at most one checkpoint,
 * which is kept until that node releases it or it has been unused for a while. Checkpoints consist of hard links, so
 * they pin the disk space of files that the store has since replaced.
 *
 * Functions run on the pool that serves bulk calls, unless noted otherwise. */
#include "raft/bulk.h"
#include "raft/members.h"
#include "raft/snapshot_transfer.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fts.h>
#include <inttypes.h>
#include <stdlib.h>
#include <sys/stat.h>

#define STALE_MS (10 * 60 * 1000)

struct kl__checkpoints {
    struct kl_raft *cluster;
    char *dir;
    uint64_t source;
    pthread_mutex_t lock;     /* protects the contents of the checkpoint directory */
    uint64_t number;          /* number of the latest checkpoint; protected by lock */
    _Atomic int64_t stale_ms; /* time after which the checkpoint directory may be removed */
    _Atomic uint64_t bytes;
};

/* ---- membership as of the checkpoint's last entry ---- */

struct base_call {
    struct kl_task task;
    struct kl_raft *cluster;
    struct kl_position at;
    struct kl__raft_log_base *ret;
    bool known;
    sem_t done;
};

static void on_base(struct kl_task *t) { /* runs on the cluster thread */
    struct base_call *x = KL_CONTAINER_OF(t, struct base_call, task);
    x->known = x->cluster->core && !x->cluster->halted && kl__core_base(x->cluster->core, x->at.index, x->ret);
    sem_post(&x->done);
}

static enum kl_rc put_base(struct kl_raft *c, struct kl_position at, struct kl_buf *response, struct kl_err *err) {
    struct kl__raft_log_base base = {0};
    struct base_call x = {.task.run = on_base, .cluster = c, .at = at, .ret = &base};
    sem_init(&x.done, 0, 0);
    if (kl__node_post(c, &x.task)) {
        while (sem_wait(&x.done) != 0) {
        }
    }
    sem_destroy(&x.done);
    kl__base_encode(response, &base);
    kl_buf_deinit(&base.members);
    return x.known ? KL_OK : kl_fail(err, KL_E_AGAIN, "the membership changed while the checkpoint was being created");
}

/* ---- requests ---- */

/* Appends the name and size of each regular file in `path` to the response, and records the total size. */
static enum kl_rc put_files(struct kl__checkpoints *g, const char *path, struct kl_buf *response, struct kl_err *err) {
    DIR *dir = opendir(path);
    bool ok = dir != NULL;
    uint64_t bytes = 0;
    struct stat st;
    for (struct dirent *d; ok && (errno = 0, d = readdir(dir), ok = errno == 0) && d;) {
        ok = fstatat(dirfd(dir), d->d_name, &st, 0) == 0;
        if (ok && S_ISREG(st.st_mode)) {
            kl_buf_lstr(response, kl_slice_str(d->d_name));
            kl_buf_le64(response, (uint64_t)st.st_size);
            bytes += (uint64_t)st.st_size;
        }
    }
    enum kl_rc rc = ok ? KL_OK : kl_fail(err, KL_E_IO, "cannot read \"%s\": %s", path, strerror(errno));
    if (dir) {
        closedir(dir);
    }
    atomic_store(&g->bytes, bytes);
    return rc;
}

/* Creates a checkpoint in `dir`, and describes it in `response`. A store that is known to be corrupt provides none. */
static enum kl_rc create_checkpoint(
    struct kl__checkpoints *g, const char *dir, struct kl_buf *response, struct kl_err *err) {
    struct kl_raft *c = g->cluster;
    struct kl_position at;
    kl_autofree char *path = kl_xprintf("%s/%" PRIu64, dir, ++g->number);
    if (kl__node_store_state(c) != KL_STORE_INTACT) {
        return kl_fail(err, KL_E_CORRUPT, "the store is corrupt");
    }
    atomic_store(&g->stale_ms, kl__now_ms() + STALE_MS);
    KL_TRY(kl_dir_create(dir, 0700, err));
    KL_TRY(kl_fault_check("fill.checkpoint", err));
    KL_TRY(c->ops->checkpoint(c->ctx, path, &at, err));
    KL_TRY(kl_fault_check("fill.checkpointed", err));
    kl_buf_le64(response, g->source);
    kl_buf_le64(response, g->number);
    KL_TRY(put_base(c, at, response, err));
    return put_files(g, path, response, err);
}

bool kl__is_safe_name(struct kl_slice name) {
    return name.len > 0 && name.len <= KL__FILE_NAME_MAX && name.ptr[0] != '.' && !memchr(name.ptr, '/', name.len) &&
           !memchr(name.ptr, 0, name.len);
}

static enum kl_rc verify_file(struct kl_raft *c, struct kl_slice name, struct kl_err *err) {
    if (!kl__is_safe_name(name)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "invalid name of a checkpoint file");
    }
    kl_autofree char *file = kl_xprintf("%.*s", KL_FMT(name));
    return c->ops->verify_file != NULL ? c->ops->verify_file(c->ctx, file, err) : KL_OK;
}

/* Handles the requests "checkpoint/...". Both "new" and "end" first remove the requesting node's previous
 * checkpoint. */
static enum kl_rc handle_request(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl__checkpoints *g = ctx;
    if (strcmp(rest, "verify") == 0) {
        return verify_file(g->cluster, request, err);
    }

    kl_autofree char *dir = kl_xprintf("%s/%u", g->dir, from);
    bool is_new = strcmp(rest, "new") == 0;
    if (!is_new && strcmp(rest, "end") != 0) {
        return kl_fail(err, KL_E_UNSUPPORTED, "request \"checkpoint/%s\" requires a newer version of KalamDB", rest);
    }
    pthread_mutex_lock(&g->lock);
    kl_dir_discard(dir);
    enum kl_rc rc = is_new ? create_checkpoint(g, dir, response, err) : KL_OK;
    if (rc != KL_OK) {
        kl_dir_discard(dir);
    }
    pthread_mutex_unlock(&g->lock);
    return rc;
}

static enum kl_rc open_file(void *ctx, const char *rest, int *ret_fd, struct kl_err *err) {
    struct kl__checkpoints *g = ctx;
    kl_autofree char *path = kl_xprintf("%s/%s", g->dir, rest);
    if (strstr(rest, "..") || (*ret_fd = open(path, O_RDONLY | O_CLOEXEC)) < 0) {
        return kl_fail(err, KL_E_NOT_FOUND, "checkpoint file \"%s\" no longer exists", rest);
    }
    atomic_store(&g->stale_ms, kl__now_ms() + STALE_MS);
    return KL_OK;
}

/* ---- lifecycle ---- */

struct kl__checkpoints *kl__checkpoints_new(struct kl_raft *c) {
    struct kl__checkpoints *g = kl_xcalloc(1, sizeof *g);
    g->cluster = c;
    g->dir = kl_xprintf("%s/out", c->config.dir);
    g->stale_ms = kl_path_exists(g->dir) ? 0 : INT64_MAX;
    kl_random_bytes(&g->source, sizeof g->source);
    pthread_mutex_init(&g->lock, NULL);
    kl_peer_serve(c, &(struct kl_peer_source){"checkpoint", open_file, handle_request, g});
    return g;
}

void kl__checkpoints_free(struct kl__checkpoints *g) {
    pthread_mutex_destroy(&g->lock);
    free(g->dir);
    free(g);
}

uint64_t kl__checkpoints_bytes(const struct kl__checkpoints *g) { return atomic_load(&g->bytes); }

bool kl__checkpoints_are_stale(const struct kl__checkpoints *g) { return kl__now_ms() >= atomic_load(&g->stale_ms); }

void kl__checkpoints_sweep(struct kl__checkpoints *g) {
    pthread_mutex_lock(&g->lock);
    if (kl__checkpoints_are_stale(g)) {
        atomic_store(&g->stale_ms, INT64_MAX);
        kl_dir_discard(g->dir);
    }
    pthread_mutex_unlock(&g->lock);
}

void kl__checkpoints_clear(struct kl__checkpoints *g) {
    pthread_mutex_lock(&g->lock);
    atomic_store(&g->stale_ms, INT64_MAX);
    kl_dir_discard(g->dir);
    pthread_mutex_unlock(&g->lock);
}

/* ---- CLUSTER CLEAR ---- */

const char *kl_raft_checkpoints_dir(const struct kl_raft *c) { return c->checkpoints->dir; }

static void measure(char *dir, uint64_t *ret_count, uint64_t *ret_bytes) {
    FTS *walk = fts_open((char *[]){dir, NULL}, FTS_PHYSICAL | FTS_NOCHDIR, NULL);
    *ret_count = *ret_bytes = 0;
    for (FTSENT *f; walk && (f = fts_read(walk));) {
        *ret_count += f->fts_info == FTS_D && f->fts_level == 2; /* each checkpoint is a directory NODE/NUMBER */
        *ret_bytes += f->fts_info == FTS_F ? (uint64_t)f->fts_statp->st_size : 0;
    }
    if (walk) {
        fts_close(walk);
    }
}

enum kl_rc kl_raft_clear(struct kl_raft *c, struct kl_cleared *ret, struct kl_err *err) {
    struct kl__checkpoints *g = c->checkpoints;
    struct kl_raft_state s;
    uint16_t receiver = 0;
    uint64_t left, left_bytes;
    kl_raft_state(c, &s);
    for (size_t i = 1; i < s.n_members; i++) {
        receiver = s.members[i].reachable && s.members[i].report.transfer_percent >= 0 ? s.members[i].node : receiver;
    }
    pthread_mutex_lock(&g->lock);
    ret->has_dir = kl_path_exists(g->dir);
    measure(g->dir, &ret->found, &ret->found_bytes);
    enum kl_rc rc = KL_OK;
    if (receiver && ret->found) {
        rc = kl_fail(err, KL_E_EXEC, "node %u is receiving a snapshot and may need the checkpoints", receiver);
    } else if (kl_dir_remove(g->dir) != KL_OK) {
        rc = kl_fail(err, KL_E_IO, "cannot remove \"%s\"", g->dir);
    }
    measure(g->dir, &left, &left_bytes);
    pthread_mutex_unlock(&g->lock);
    ret->cleared = ret->found - KL_MIN(left, ret->found);
    ret->cleared_bytes = ret->found_bytes - KL_MIN(left_bytes, ret->found_bytes);
    return rc;
}
