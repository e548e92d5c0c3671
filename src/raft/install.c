/* Replaces the store with a completely downloaded checkpoint (snapshot_transfer.h). This happens at startup, before the
 * store is opened, if the marker file `filled` exists:
 *
 *     "KLFL" | kind u8 | term u64 | vote u64 | base | xxh3 u64
 *
 * Kind 1 replaces the log too. Kind 2 repairs a corrupt store, and does not touch the log, which has all entries after
 * the checkpoint. The node then starts as if a crash had taken its store back to the checkpoint's last entry.
 *
 * The node has acknowledged nothing since it wrote the marker. Every step is idempotent and the marker is removed last,
 * so after a crash at any point the next startup completes the installation.
 *
 * Discarding the old log loses no commit. Kind 1 is written only if that log lacks the checkpoint's last entry
 * (kl__core_has), so it cannot have a later committed entry either, and the checkpoint has the earlier ones. */
#include "raft/repair.h"
#include "raft/snapshot_transfer.h"

#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include <xxhash.h>

#define MAGIC "KLFL"
#define FILE_MAX 65536

enum { REPLACES_LOG = 1, KEEPS_LOG };

void kl__base_encode(struct kl_buf *b, const struct kl__raft_log_base *base) {
    kl_buf_le64(b, base->at.index);
    kl_buf_le64(b, base->at.term);
    kl_buf_le64(b, base->members_index);
    kl_buf_lstr(b, kl_buf_view(&base->members));
}

bool kl__base_decode(struct kl_reader *r, struct kl__raft_log_base *ret) {
    struct kl__member list[KL__MAX_MEMBERS];
    size_t n;
    ret->at.index = kl_read_le64(r);
    ret->at.term = kl_read_le64(r);
    ret->members_index = kl_read_le64(r);
    struct kl_slice members = kl_read_lstr(r);
    kl_buf_slice(&ret->members, members);
    return !r->failed && ret->at.index >= 2 && ret->at.index <= UINT64_MAX / 2 && ret->at.term > 0 &&
           ret->members_index > 0 && ret->members_index <= ret->at.index && kl__members_decode(members, list, &n);
}

/* ---- marker file ---- */

static char *mark_path(const char *dir) { return kl_xprintf("%s/filled", dir); }

enum kl_rc kl__install_mark(const char *dir, const struct kl__raft_log_state *log, bool keeps_log, struct kl_err *err) {
    kl_autofree char *path = mark_path(dir);
    kl_auto_buf b = {0};
    kl_buf_puts(&b, MAGIC);
    kl_buf_u8(&b, keeps_log ? KEEPS_LOG : REPLACES_LOG);
    kl_buf_le64(&b, log->term);
    kl_buf_le64(&b, log->vote);
    kl__base_encode(&b, &log->base);
    kl_buf_le64(&b, XXH3_64bits(b.data, b.len));
    return kl_file_write_atomic(path, kl_buf_view(&b), 0600, err);
}

static void log_state_deinit(struct kl__raft_log_state *log) { kl_buf_deinit(&log->base.members); }

static bool decode_mark(struct kl_slice file, struct kl__raft_log_state *ret, bool *ret_keeps_log) {
    struct kl_reader r;
    kl_reader_init(&r, file);
    bool known = kl_slice_eq_str(kl_read_bytes(&r, strlen(MAGIC)), MAGIC);
    uint8_t kind = kl_read_u8(&r);
    known = known && (kind == REPLACES_LOG || kind == KEEPS_LOG);
    *ret_keeps_log = kind == KEEPS_LOG;
    ret->term = kl_read_le64(&r);
    ret->vote = kl_read_le64(&r);
    return known && kl__base_decode(&r, &ret->base) && kl_read_le64(&r) == XXH3_64bits(file.ptr, file.len - 8);
}

static enum kl_rc read_mark(const char *path, struct kl__raft_log_state *ret, bool *ret_keeps_log, struct kl_err *err) {
    kl_auto_buf file = {0};
    KL_TRY(kl_file_read(path, FILE_MAX, &file, err));
    if (!decode_mark(kl_buf_view(&file), ret, ret_keeps_log)) {
        return kl_fail(err, KL_E_CORRUPT, "file \"%s\" is corrupt: start this node with an empty data directory", path);
    }
    return KL_OK;
}

/* ---- the store ---- */

static enum kl_rc move(const char *from, const char *to, struct kl_err *err) {
    if (kl_fault("fill.move") ? (errno = EIO, true) : rename(from, to) != 0) {
        return kl_fail(err, KL_E_IO, "cannot move \"%s\" to \"%s\": %s", from, to, strerror(errno));
    }
    KL_TRY(kl_file_sync_parent(to, err));
    return kl_file_sync_parent(from, err);
}

/* Moves the downloaded checkpoint into the place of the store. The old store is moved aside, and deleted later while
 * the server runs. */
static enum kl_rc swap_store(const char *dir, const char *store, struct kl_err *err) {
    kl_autofree char *in = kl_xprintf("%s/in", dir), *old = kl_xprintf("%s/old", dir);

    /* If the download directory is gone, an interrupted installation has already moved it. */
    if (!kl_path_exists(in)) {
        return KL_OK;
    }

    /* After a crash between the two moves there is no store, and only the second move remains. */
    if (kl_path_exists(store)) {
        kl_dir_discard(old);
        KL_TRY(move(store, old, err));
        KL_TRY(kl_fault_check("fill.no_store", err));
    }
    return move(in, store, err);
}

/* ---- the log ---- */

enum kl_rc kl__log_begin_after_base(
    struct kl__raft_log *l, const char *dir, const struct kl__raft_log_state *log, struct kl_err *err) {
    kl_autofree char *path = kl_xprintf("%s/base", dir);
    struct kl__raft_log_base base = {log->base.at, log->base.members_index, {0}};
    kl_buf_slice(&base.members, kl_buf_view(&log->base.members));

    /* Delete the old `base` file first, so that finding the file afterward proves that the new one was written. */
    unlink(path);
    KL_TRY(kl_fault_check("fill.no_base", err));
    kl__raft_log_compact(l, &base, base.at.index + 1);

    /* The log thread runs its jobs in order, so waiting for the vote also waits for the base. */
    bool ok = kl__raft_log_vote(l, log->term, log->vote) && kl_path_exists(path);
    return ok ? KL_OK : kl_fail(err, KL_E_IO, "cannot write the Raft log in \"%s\"", dir);
}

static enum kl_rc remove_segments(const char *dir, struct kl_err *err) {
    DIR *listing = opendir(dir);
    bool ok = listing != NULL;
    for (struct dirent *d; ok && (d = readdir(listing));) {
        ok = strncmp(d->d_name, "log-", 4) != 0 || unlinkat(dirfd(listing), d->d_name, 0) == 0;
    }
    enum kl_rc rc =
        ok ? KL_OK : kl_fail(err, KL_E_IO, "cannot remove the Raft log in \"%s\": %s", dir, strerror(errno));
    if (listing) {
        closedir(listing);
    }
    return rc;
}

static void ignore_entry(void *ctx, enum kl__entry_type type, struct kl_position at, struct kl_slice bytes) {}
static void ignore_synced(void *ctx, uint64_t number) {}
static void note_failure(void *ctx, const struct kl_err *err) { kl_log_error("cluster", "%s", err->msg); }

/* Replaces the Raft log in `dir` with an empty one that has the state `log`. */
static enum kl_rc replace_log(
    const char *dir, const struct kl_master_key *master_key, const struct kl__raft_log_state *log, struct kl_err *err) {
    const struct kl__raft_log_options o = {
        .dir = dir, .synced = ignore_synced, .failed = note_failure, .master_key = master_key};
    struct kl__raft_log_state old;
    struct kl__raft_log *l;

    /* The segments hold the term and vote, which the node must never forget. The marker keeps a copy until the new log
     * has them. */
    KL_TRY(remove_segments(dir, err));
    KL_TRY(kl_fault_check("fill.log", err));

    KL_TRY(kl__raft_log_open(&o, &old, &l, err));
    kl_buf_deinit(&old.base.members);
    enum kl_rc rc = kl__raft_log_replay(l, ignore_entry, NULL, err);
    if (rc == KL_OK) {
        rc = kl__log_begin_after_base(l, dir, log, err);
    }
    kl__raft_log_close(l);
    return rc;
}

/* ---- public functions ---- */

bool kl_raft_has_pending_snapshot(const char *dir) {
    kl_autofree char *path = mark_path(dir);
    return kl_path_exists(path);
}

enum kl_rc kl_raft_install_snapshot(
    const char *dir, const char *store, const struct kl_master_key *master_key, struct kl_err *err) {
    kl_autofree char *path = mark_path(dir);
    __attribute__((cleanup(log_state_deinit))) struct kl__raft_log_state log = {0};
    bool keeps_log = false;
    KL_TRY(read_mark(path, &log, &keeps_log, err));
    KL_TRY(swap_store(dir, store, err));
    KL_TRY(kl_fault_check("fill.moved", err));
    if (keeps_log) {
        kl_autofree char *record = kl_xprintf("%s/" KL_RAFT_REPAIRED_FILE, dir);
        KL_TRY(kl_file_write_atomic(record, KL_S(""), 0600, err));
    } else {
        KL_TRY(replace_log(dir, master_key, &log, err));
    }

    /* The removal must be durable before the node acknowledges entries again. If the marker reappeared after a crash,
     * the next startup would discard them with the log. */
    if (kl_fault("fill.unmark") ? (errno = EIO, true) : unlink(path) != 0) {
        return kl_fail(err, KL_E_IO, "cannot remove \"%s\": %s", path, strerror(errno));
    }
    kl_log_info("cluster", "installed the snapshot; continuing after entry %" PRIu64, log.base.at.index);
    KL_TRY(kl_file_sync_parent(path, err));
    return kl_fault_check("fill.unmarked", err);
}
