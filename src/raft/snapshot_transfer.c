/* The receiving side of snapshot transfers; see snapshot_transfer.h.
 *
 *     idle --the leader has compacted needed entries--> downloading, with retries --complete--> marked and halted
 *       ^----------------log entries arrive------------------'
 *
 * Until the marker file is written, the node keeps handling heartbeats and voting with its old log and store. After a
 * failed attempt or a crash, the files that were already downloaded are kept for the next attempt.
 *
 * A repair uses the same download, but log entries do not cancel it. The node keeps appending and voting, because its
 * log is intact, and the checkpoint replaces only its store.
 *
 * The cluster thread makes all decisions. A dedicated thread downloads files and removes obsolete ones. */
#include "raft/snapshot_transfer.h"
#include "raft/bulk.h"
#include "raft/members.h"

#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#define CREATE_TIMEOUT_MS (120 * 1000) /* time allowed for the sender to flush its store and create the checkpoint */
#define VERIFY_TIMEOUT_MS (600 * 1000) /* time allowed for the sender to verify one file */
#define RELEASE_TIMEOUT_MS 2000
#define SILENT_MS 3000 /* the snapshot's sender is considered unreachable after sending nothing for this long */
#define RETRY_MS 200   /* initial retry delay; doubles after each failure */
#define RETRY_MAX_MS 10000
#define SPARE_BYTES ((uint64_t)128 << 20) /* free disk space to leave for the log and for opening the new store */

struct file {
    char name[KL__FILE_NAME_MAX + 1];
    uint64_t bytes;
    bool is_downloaded;
};

/* One download attempt. The download thread owns it while `busy` is set, and the cluster thread otherwise. */
struct attempt {
    uint16_t sender; /* node to download from; not modified while busy */
    uint64_t source, number;
    struct kl__raft_log_base base;
    struct file *files;
    size_t n_files, files_cap;
    enum kl_rc rc;
    struct kl_err err;
};

struct kl__transfer {
    struct kl_raft *cluster;
    /* paths of the download directory, of the file that identifies the sending process, and of the replaced store */
    char *in, *source, *old;
    struct kl_pool *pool;
    struct kl_task work, done;
    struct attempt attempt; /* current job; if its sender is 0, the job only removes obsolete files */
    bool removes_in;        /* the cleanup job also removes the download directory */
    _Atomic bool cancelled, is_stopping;
    _Atomic uint64_t bytes, total_bytes;
    _Atomic bool lacks_space; /* an attempt has failed on a full disk, and no later one has found enough space */

    /* Owned by the cluster thread. */
    bool wanted;  /* the leader has compacted entries that this node needs */
    bool repairs; /* the store is corrupt, and this node serves no requests until it is replaced */
    bool busy;
    bool has_in, has_old;
    /* True if log entries have arrived since the snapshot was downloaded, which makes the downloaded files obsolete. */
    bool in_is_stale;
    int64_t retry_ms, pause_ms;
    struct kl_err logged_error; /* last failure that was logged */
};

/* ---- download attempts ---- */

/* Parses the response to "checkpoint/new" into `a`. Returns false if it is malformed, lists no files, or contains an
 * unsafe file name. */
static bool decode_list(struct kl_slice response, struct attempt *a) {
    struct kl_reader r;
    kl_reader_init(&r, response);
    a->source = kl_read_le64(&r);
    a->number = kl_read_le64(&r);
    bool ok = kl__base_decode(&r, &a->base);
    while (ok && r.ptr < r.end) {
        struct kl_slice name = kl_read_lstr(&r);
        struct file file = {.bytes = kl_read_le64(&r)};
        if ((ok = !r.failed && kl__is_safe_name(name))) {
            memcpy(file.name, name.ptr, name.len);
            KL_GROW(a->files, a->files_cap, a->n_files + 1);
            a->files[a->n_files++] = file;
        }
    }
    return ok && a->n_files > 0;
}

static enum kl_rc call_sender(struct kl__transfer *f, const char *name, const char *body, int64_t ms,
    struct kl_buf *response, struct kl_err *err) {
    const struct kl_deadline until = {kl_clock_mono_ns() + ms * 1000000, &f->cancelled};
    const struct kl_peer_request q = {
        .node = f->attempt.sender, .name = name, .body = kl_slice_str(body), .until = &until};
    return kl_peer_call(f->cluster, &q, response, err);
}

static enum kl_rc request_checkpoint(struct kl__transfer *f, struct kl_err *err) {
    struct kl_buf response;
    kl_buf_init(&response, KL_PEER_BODY_MAX);
    enum kl_rc rc = call_sender(f, "checkpoint/new", "", CREATE_TIMEOUT_MS, &response, err);
    if (rc == KL_OK && !decode_list(kl_buf_view(&response), &f->attempt)) {
        rc = kl_fail(err, KL_E_INVALID_INPUT, "the checkpoint's file list is malformed");
    }
    kl_buf_deinit(&response);
    return rc;
}

/* Prepares the download directory and records the source id, which identifies the sending process. Files from a
 * different source are deleted, because the same names would have different contents. */
static enum kl_rc prepare_download_dir(struct kl__transfer *f, struct kl_err *err) {
    struct kl_slice source = kl_slice(&f->attempt.source, sizeof f->attempt.source);
    struct kl_buf had = {0};
    struct kl_err ignored;
    bool same = kl_file_read(f->source, source.len, &had, &ignored) == KL_OK && kl_slice_eq(kl_buf_view(&had), source);
    kl_buf_deinit(&had);
    if (!same && kl_path_exists(f->in) && kl_dir_remove(f->in) != KL_OK) {
        return kl_fail(err, KL_E_IO, "cannot remove \"%s\"", f->in);
    }
    KL_TRY(kl_file_sync_parent(f->in, err));
    if (!same) {
        KL_TRY(kl_file_write_atomic(f->source, source, 0600, err));
    }
    KL_TRY(kl_dir_create(f->in, 0700, err));
    return kl_file_sync_parent(f->in, err);
}

static bool is_table_file(const char *name) {
    const char *dot = strrchr(name, '.');
    return dot != NULL && strcmp(dot, ".sst") == 0;
}

static bool keep_file(struct attempt *a, const char *name, const struct stat *st) {
    for (size_t i = 0; is_table_file(name) && i < a->n_files; i++) {
        if (a->files[i].bytes == (uint64_t)st->st_size && strcmp(a->files[i].name, name) == 0) {
            return a->files[i].is_downloaded = true;
        }
    }
    return false;
}

/* Deletes the files from earlier attempts, except for .sst files that belong to the current checkpoint. */
static enum kl_rc remove_stale_files(struct kl__transfer *f, struct kl_err *err) {
    DIR *dir = opendir(f->in);
    bool ok = dir != NULL;
    struct stat st;
    for (struct dirent *d; ok && (d = readdir(dir));) {
        ok = fstatat(dirfd(dir), d->d_name, &st, 0) == 0 &&
             (S_ISDIR(st.st_mode) || keep_file(&f->attempt, d->d_name, &st) || unlinkat(dirfd(dir), d->d_name, 0) == 0);
    }
    enum kl_rc rc = ok ? KL_OK : kl_fail(err, KL_E_IO, "cannot clear \"%s\": %s", f->in, strerror(errno));
    if (dir) {
        closedir(dir);
    }
    return rc;
}

/* Initializes the progress counters and checks that the checkpoint fits on the disk. Filling the disk would also stop
 * the node's log. */
static enum kl_rc check_disk_space(struct kl__transfer *f, struct kl_err *err) {
    const struct attempt *a = &f->attempt;
    struct statvfs fs;
    uint64_t total = 0, downloaded = 0;
    for (size_t i = 0; i < a->n_files; i++) {
        total += a->files[i].bytes;
        downloaded += a->files[i].is_downloaded ? a->files[i].bytes : 0;
    }
    atomic_store(&f->bytes, downloaded);
    atomic_store(&f->total_bytes, total);
    uint64_t wanted = total - downloaded + KL_MIN(total, SPARE_BYTES);
    if (statvfs(f->in, &fs) == 0 && fs.f_blocks > 0 && (uint64_t)fs.f_bavail * fs.f_frsize < wanted) {
        return kl_fail(err, KL_E_DISK_FULL,
            "the snapshot needs %" PRIu64 " MB in addition to the old data, but only %" PRIu64
            " MB are free: free disk space, or start this node with an empty data directory",
            (wanted >> 20) + 1, (uint64_t)fs.f_bavail * fs.f_frsize >> 20);
    }
    kl_log_info("cluster",
        "node %u created a checkpoint at entry %" PRIu64 ": %" PRIu64 " KB, of which %" PRIu64
        " KB are already downloaded",
        a->sender, a->base.at.index, total >> 10, downloaded >> 10);
    return KL_OK;
}

/* Downloads one file. The sender verifies a table file first, so that it notices the corruption of its own store. */
static enum kl_rc fetch_file(struct kl__transfer *f, const struct file *file, struct kl_err *err) {
    const struct attempt *a = &f->attempt;
    kl_autofree char *path = kl_xprintf("%s/%s", f->in, file->name);
    kl_autofree char *name =
        kl_xprintf("checkpoint/%u/%" PRIu64 "/%s", f->cluster->config.self.node, a->number, file->name);
    const struct kl_deadline until = {.cancelled = &f->cancelled};
    uint64_t before = atomic_load(&f->bytes);
    KL_TRY(kl_fault_check("fill.file", err));
    if (is_table_file(file->name)) {
        kl_auto_buf nothing = {0};
        KL_TRY(call_sender(f, "checkpoint/verify", file->name, VERIFY_TIMEOUT_MS, &nothing, err));
    }
    KL_TRY(kl_peer_fetch(f->cluster, &(struct kl_peer_fetch){a->sender, name, path, &until, &f->bytes}, err));
    if (atomic_load(&f->bytes) - before != file->bytes) {
        unlink(path);
        return kl_fail(err, KL_E_IO, "the size of file \"%s\" does not match the checkpoint's file list", file->name);
    }
    return kl_fault_check("fill.fetched", err);
}

/* Verifies the complete download. Deletes it if it is corrupt, so that the next attempt reuses none of its files. */
static enum kl_rc verify_download(struct kl__transfer *f, struct kl_err *err) {
    const struct kl_raft *c = f->cluster;
    if (c->ops->verify_checkpoint == NULL) {
        return KL_OK;
    }
    enum kl_rc rc = c->ops->verify_checkpoint(c->ctx, f->in, &f->is_stopping, err);
    if (rc != KL_OK && rc != KL_E_CANCELLED) {
        kl_dir_discard(f->in);
    }
    return rc;
}

static enum kl_rc fetch_checkpoint(struct kl__transfer *f, struct kl_err *err) {
    KL_TRY(request_checkpoint(f, err));
    KL_TRY(kl_fault_check("fill.prepare", err));
    KL_TRY(prepare_download_dir(f, err));
    KL_TRY(remove_stale_files(f, err));
    KL_TRY(check_disk_space(f, err));
    f->lacks_space = false;
    for (size_t i = 0; i < f->attempt.n_files; i++) {
        if (!f->attempt.files[i].is_downloaded) {
            KL_TRY(fetch_file(f, &f->attempt.files[i], err));
        }
    }
    return KL_OK;
}

/* Removes obsolete files and runs the download attempt, if any, then notifies the cluster thread. Runs on the download
 * thread. */
static void run_work(struct kl_task *t) {
    struct kl__transfer *f = KL_CONTAINER_OF(t, struct kl__transfer, work);
    kl_dir_discard(f->old);
    kl__checkpoints_sweep(f->cluster->checkpoints);
    if (f->attempt.sender) {
        struct kl_buf nothing = {0};
        struct kl_err ignored; /* if "checkpoint/end" fails, the sender removes the checkpoint after a timeout */
        f->attempt.rc = fetch_checkpoint(f, &f->attempt.err);
        atomic_store(&f->cancelled, false);
        (void)call_sender(f, "checkpoint/end", "", RELEASE_TIMEOUT_MS, &nothing, &ignored);
        kl_buf_deinit(&nothing);
        if (f->attempt.rc == KL_OK) {
            f->attempt.rc = verify_download(f, &f->attempt.err);
        }
    } else if (f->removes_in) {
        unlink(f->source);
        kl_dir_discard(f->in);
    }
    kl__node_post(f->cluster, &f->done);
}

/* ---- cluster thread ---- */

static void clear_attempt(struct attempt *a) {
    kl_buf_deinit(&a->base.members);
    free(a->files);
    *a = (struct attempt){0};
}

/* A corrupt node keeps its download even while no intact peer responds. */
static bool is_download_obsolete(const struct kl__transfer *f) {
    return f->in_is_stale && kl__node_store_state(f->cluster) == KL_STORE_INTACT;
}

static void post_work(struct kl__transfer *f, uint16_t sender) {
    f->attempt.sender = sender;
    f->removes_in = !sender && is_download_obsolete(f);
    f->has_in = sender || (f->has_in && !f->removes_in);
    f->has_old = false;
    atomic_store(&f->cancelled, false);
    f->busy = kl_pool_post(f->pool, &f->work) == KL_OK;
    f->cluster->shared.holds_log = f->busy && sender && f->repairs;
}

/* Writes the marker file and halts the node so that it restarts from the checkpoint. The marker may invalidate the
 * log, so the node must acknowledge nothing afterward, even if the write failed and may not be on disk. */
static void commit_snapshot(struct kl__transfer *f, bool keeps_log) {
    struct kl_raft *c = f->cluster;
    struct kl__core_state s;
    struct kl_err err;
    kl__core_state(c->core, &s);
    struct kl__raft_log_state log = {f->attempt.base, s.term, s.vote};
    if (log.term < log.base.at.term) {
        log.term = log.base.at.term;
        log.vote = 0;
    }
    enum kl_rc rc = kl_fault("fill.mark") ? kl_fail(&err, KL_E_IO, "fault point fill.mark")
                                          : kl__install_mark(c->config.dir, &log, keeps_log, &err);
    if (rc != KL_OK) {
        kl__node_halt(c, &err);
        return;
    }
    (void)kl_fault("fill.marked");
    c->halted = true;
    kl_log_info("cluster", "snapshot transfer complete; restarting from the checkpoint");
    c->ops->snapshot_received(c->ctx);
}

static void note_failure(struct kl__transfer *f) {
    const struct attempt *a = &f->attempt;
    if (a->rc != KL_E_AGAIN && a->rc != KL_E_CANCELLED && strcmp(a->err.msg, f->logged_error.msg) != 0) {
        kl_log_warn("cluster", "snapshot transfer from node %u failed, will retry: %s", a->sender, a->err.msg);
        f->logged_error = a->err;
    }
    if (a->rc == KL_E_DISK_FULL) {
        f->lacks_space = true;
    }
    f->retry_ms = kl__now_ms() + f->pause_ms;
    f->pause_ms = KL_MIN(2 * f->pause_ms, RETRY_MAX_MS);
}

/* Returns the oldest position of a checkpoint that can replace the store if the log is kept. The log has all later
 * entries, and the node has not promised that any of them would survive a crash in the store. */
static uint64_t oldest_usable_index(const struct kl_raft *c) {
    return KL_MAX(c->compaction.base_index, atomic_load(&c->shared.durable));
}

/* Returns true if the downloaded checkpoint can replace the store now, without a change of the log. Its last entry must
 * be on this node's disk, because the store may never be ahead of the log. */
static bool fits_log(const struct kl__transfer *f) {
    struct kl__core_state s;
    kl__core_state(f->cluster->core, &s);
    uint64_t index = f->attempt.base.at.index;
    return s.role != RAFT_LEADER && index >= oldest_usable_index(f->cluster) &&
           index <= KL_MIN(s.commit_index, s.stored_index);
}

/* Handles a finished job on the cluster thread. After a download, schedules a retry, or discards or commits the
 * snapshot. */
static void on_done(struct kl_task *t) {
    struct kl__transfer *f = KL_CONTAINER_OF(t, struct kl__transfer, done);
    struct kl_raft *c = f->cluster;
    f->busy = false;
    if (f->attempt.sender && (f->wanted || f->repairs) && !c->halted) {
        if (f->attempt.rc != KL_OK) {
            note_failure(f);
        } else if (f->wanted && !kl__core_has(c->core, f->attempt.base.at)) {
            commit_snapshot(f, false);
        } else if (f->repairs && fits_log(f)) {
            commit_snapshot(f, true);
        } else if (f->repairs) {
            f->attempt.rc = KL_E_AGAIN; /* the next attempt reuses the files */
            note_failure(f);
        } else {
            /* the log already has the snapshot's last entry, so discard the snapshot: a quorum may depend on the later
             * entries */
            kl__transfer_cancel(f);
        }
    }
    f->cluster->shared.holds_log = false;
    clear_attempt(&f->attempt);
}

void kl__transfer_begin(struct kl__transfer *f, uint16_t leader) {
    if (!f->wanted) {
        kl_log_warn(
            "cluster", "node %u has compacted log entries that this node needs; starting a snapshot transfer", leader);
        f->cluster->peers.reported_ms = 0; /* send this node's status metrics to the other nodes immediately */
        f->wanted = true;
        f->in_is_stale = false;
        f->retry_ms = 0;
        f->pause_ms = RETRY_MS;
        atomic_store(&f->total_bytes, 0);
    }
    if (!f->busy && kl__now_ms() >= f->retry_ms) {
        post_work(f, leader);
    }
}

void kl__transfer_cancel(struct kl__transfer *f) {
    if (f->wanted && !f->repairs) {
        kl_log_info("cluster", "snapshot transfer canceled: the leader's log has the entries that this node needs");
        atomic_store(&f->cancelled, true);
    }
    f->wanted = false;
    f->in_is_stale = true;
}

/* Returns an intact, current voter from which this node can be repaired, preferably the leader, or 0. */
static uint16_t find_intact_peer(const struct kl_raft *c) {
    const struct kl_raft_state *s = &c->published.state;
    uint16_t found = 0;
    for (const struct kl_raft_member *m = s->members + 1; m < s->members + s->n_members; m++) {
        if (kl_raft_is_active(s, m) && m->report.store_state == KL_STORE_INTACT &&
            m->report.applied_index >= (int64_t)oldest_usable_index(c) && (found == 0 || m->is_leader)) {
            found = m->node;
        }
    }
    return found;
}

/* Starts or retries the repair of a corrupt store. A leader first has to yield (preference.c). Without an intact peer,
 * the node keeps serving what it can read, unless its store no longer follows the log. */
static void advance_repair(struct kl__transfer *f, int64_t now_ms) {
    struct kl_raft *c = f->cluster;
    enum kl_store_state state = kl__node_store_state(c);
    bool may_repair = state != KL_STORE_INTACT && c->core && c->published.state.role != KL_ROLE_LEADER;
    uint16_t sender = may_repair ? find_intact_peer(c) : 0;
    bool repairs = sender != 0 || (may_repair && state == KL_STORE_UNUSABLE);
    if (repairs && !f->repairs && !f->wanted) {
        kl_log_warn("cluster", "this node's store is corrupt, and will be replaced with that of an intact node");
        f->retry_ms = 0;
        f->pause_ms = RETRY_MS;
        atomic_store(&f->total_bytes, 0);
    }
    f->repairs = repairs;

    if (sender != 0 && !f->wanted && !f->busy && !c->halted && now_ms >= f->retry_ms) {
        post_work(f, sender);
    }
}

void kl__transfer_tick(struct kl__transfer *f, int64_t now_ms) {
    struct kl_raft *c = f->cluster;
    struct kl__link_state s;
    advance_repair(f, now_ms);
    if (!f->wanted && !f->repairs) {
        f->lacks_space = false;
    }
    if (f->busy && f->attempt.sender) {
        kl__links_state(c->links, f->attempt.sender, &s);
        if (!s.connected || s.silent_ms > SILENT_MS) {
            atomic_store(&f->cancelled, true);
        }
    } else if (!f->busy && !c->halted &&
               (f->has_old || (f->has_in && is_download_obsolete(f)) || kl__checkpoints_are_stale(c->checkpoints))) {
        post_work(f, 0);
    }
}

int kl__transfer_percent(const struct kl__transfer *f) {
    uint64_t total = atomic_load(&f->total_bytes);
    if (!f->wanted && !f->repairs) {
        return -1;
    }
    return total == 0 ? 0 : (int)KL_MIN(atomic_load(&f->bytes) * 100 / total, 99u);
}

bool kl__transfer_lacks_space(const struct kl__transfer *f) { return f->lacks_space; }

/* ---- lifecycle ---- */

struct kl__transfer *kl__transfer_new(struct kl_raft *c) {
    struct kl__transfer *f = kl_xcalloc(1, sizeof *f);
    f->cluster = c;
    f->in = kl_xprintf("%s/in", c->config.dir);
    f->source = kl_xprintf("%s/in-source", c->config.dir);
    f->old = kl_xprintf("%s/old", c->config.dir);
    f->has_in = kl_path_exists(f->in) || kl_path_exists(f->source);
    f->has_old = kl_path_exists(f->old);
    f->pool = kl_pool_new(&(struct kl_pool_options){.name = "fill", .threads = 1, .capacity = 1});
    f->work.run = run_work;
    f->done.run = on_done;
    return f;
}

void kl__transfer_stop(struct kl__transfer *f) {
    f->is_stopping = true;
    kl_pool_stop(f->pool); /* kl__bulk_stop aborts a running download */
}

void kl__transfer_free(struct kl__transfer *f) {
    kl_pool_free(f->pool);
    clear_attempt(&f->attempt);
    free(f->in);
    free(f->source);
    free(f->old);
    free(f);
}
