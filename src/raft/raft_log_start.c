/* Log recovery at startup: reads the segments and finds the end of the log. Runs on the owner's thread.
 *
 * An invalid record that was never synced is a torn write from a power failure, and marks the end of the log. An
 * invalid record that was synced is corruption: the disk has lost data that this node acknowledged and that a quorum
 * may depend on. Later records distinguish the two cases, because each one stores how far the log was synced when it
 * was written, and a segment is started only after the previous one is fully synced. Each startup begins a new segment,
 * so that stale bytes after a torn write can never be mistaken for new records. */
#include "raft/raft_log_internal.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>
#include <xxhash.h>

static enum kl_rc fail_corrupt(const struct kl__raft_log *l, uint64_t position, struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT,
        "Raft log file %s/log-%08x is corrupt at byte %u, in data that was already synced to disk", l->dir,
        (uint32_t)(position >> 32), (uint32_t)position);
}

/* Applies one record to the log's state, and reports entries and truncations to `each`. Returns KL_E_CORRUPT if an
 * entry's index is out of sequence. */
static enum kl_rc replay_record(struct kl__raft_log *l, const struct kl__record *r, uint64_t from, uint64_t to,
    kl__raft_log_each *each, void *ctx) {
    l->replayed_commit = KL_MAX(l->replayed_commit, r->commit);
    switch (r->kind) {
    case KL__RECORD_VOTE:
        l->term = r->term;
        l->vote = r->index;
        break;
    case KL__RECORD_TRUNCATE:
        kl__extents_truncate(&l->extents, r->index);
        l->last = KL_MIN(l->last, r->index - 1);
        each(ctx, 0, (struct kl_position){r->index, 0}, KL_SLICE_NONE);
        break;
    case KL__RECORD_ENTRY:
        if (l->extents.n && r->index != l->last + 1) {
            return KL_E_CORRUPT;
        }
        kl__extents_add(&l->extents, r->index, from, to);
        l->last = r->index;
        each(ctx, r->type, (struct kl_position){r->index, r->term}, r->bytes);
        break;
    case KL__RECORD_KEY:
        break;
    case KL__RECORD_ENCRYPTED:
        return KL_E_CORRUPT;
    }
    return KL_OK;
}

/* The receiver of the replayed entries. */
struct replay {
    kl__raft_log_each *each;
    void *ctx;
};

/* Returns true if a valid record after the offset `at` shows that the log had been synced past that offset. */
static bool was_synced(struct kl_slice bytes, uint32_t segment, size_t at) {
    struct kl__record r;
    for (size_t i = at + 1; i + KL__RECORD_BYTES <= bytes.len; i++) {
        /* Most bytes are zero, so check for a nonzero length before parsing. */
        if ((bytes.ptr[i] || bytes.ptr[i + 1] || bytes.ptr[i + 2] || bytes.ptr[i + 3]) &&
            kl__record_get(kl_slice_from(bytes, i), segment, &r) && r.synced > kl__position(segment, at)) {
            return true;
        }
    }
    return false;
}

/* Replays the valid records of one segment. Returns KL_E_CORRUPT if synced data is missing from it or from the previous
 * segment. Sets *ret_confirmed to the offset up to which its records state that it was synced. */
static enum kl_rc replay_segment(struct kl__raft_log *l, uint32_t segment, struct kl_slice bytes,
    const struct replay *to, size_t *ret_confirmed, struct kl_err *err) {
    struct kl__record r;
    __attribute__((cleanup(kl__segment_codec_deinit))) struct kl__segment_codec codec = {
        .segment = segment, .keys = l->keys};
    struct kl_slice left = bytes;
    enum kl_rc rc;
    *ret_confirmed = 0;

    for (l->at = 0; (rc = kl__segment_get(&codec, l->at, &left, &r)) == KL_OK; l->at = bytes.len - left.len) {
        uint64_t from = kl__position(segment, l->at);

        /* A segment's first record states where the previous segment ended, which reveals a lost tail there. */
        if (l->at == 0 && segment > l->first_segment && r.synced != l->synced_to) {
            return fail_corrupt(l, l->synced_to, err);
        }
        if (replay_record(l, &r, from, kl__position(segment, bytes.len - left.len), to->each, to->ctx) != KL_OK) {
            return fail_corrupt(l, from, err);
        }
        if (r.synced >> 32 == segment) {
            *ret_confirmed = KL_MIN((uint32_t)r.synced, l->at);
        }
    }

    /* The valid records end here. That is the end of the segment, unless the next record is not authentic, or a later
     * record shows that more had been synced. */
    uint64_t end = kl__position(segment, l->at);
    if (rc != KL_E_END || was_synced(bytes, segment, l->at)) {
        return fail_corrupt(l, end, err);
    }

    /* An empty last segment is replaced by the next new one, which must then refer to the end of its predecessor. */
    if (l->at > 0 || segment < l->segment) {
        l->synced_to = end;
    }
    return KL_OK;
}

/* Truncates any torn write from the last segment and syncs the file, so that all replayed records are durable. Writes
 * the records after `confirmed` again, because the kernel keeps the pages of a failed sync, but marks them as clean. */
static enum kl_rc end_last_segment(
    struct kl__raft_log *l, struct kl_slice bytes, size_t confirmed, struct kl_err *err) {
    kl_autofree char *path = kl__segment_path(l->dir, l->segment);
    int fd = open(path, O_WRONLY | O_CLOEXEC);
    bool ok = fd >= 0;
    for (size_t at = confirmed; ok && at < l->at;) {
        ssize_t n = TEMP_FAILURE_RETRY(pwrite(fd, bytes.ptr + at, l->at - at, (off_t)at));
        ok = n > 0;
        at += ok ? (size_t)n : 0;
    }
    ok = ok && ftruncate(fd, (off_t)l->at) == 0 && fsync(fd) == 0;
    if (l->at == 0) { /* the last segment is empty, so the next segment reuses its number */
        l->segment--;
    }
    if (!ok) {
        kl_fail(err, KL_E_IO, "cannot write \"%s\": %s", path, strerror(errno));
    }
    if (fd >= 0) {
        close(fd);
    }
    return ok ? KL_OK : KL_E_IO;
}

static enum kl_rc read_segment(struct kl__raft_log *l, uint32_t segment, struct kl_buf *ret, struct kl_err *err) {
    kl_autofree char *path = kl__segment_path(l->dir, segment);
    kl_buf_clear(ret);
    enum kl_rc rc = kl_file_read(path, LARGEST_SEGMENT, ret, err);
    return rc == KL_E_NOT_FOUND ? kl_fail(err, KL_E_CORRUPT, "log segment \"%s\" is missing", path) : rc;
}

enum kl_rc kl__raft_log_replay(struct kl__raft_log *l, kl__raft_log_each *each, void *ctx, struct kl_err *err) {
    kl_auto_buf file = {0};
    kl_buf_init(&file, LARGEST_SEGMENT);
    size_t confirmed = 0;
    for (uint32_t i = l->first_segment; l->segment && i <= l->segment; i++) {
        KL_TRY(read_segment(l, i, &file, err));
        KL_TRY(replay_segment(l, i, kl_buf_view(&file), &(struct replay){each, ctx}, &confirmed, err));
    }

    /* After a crash of the process alone, the last records may exist only in the page cache. The core treats every
     * replayed entry as stored, so they must be synced before it starts. */
    if (l->segment) {
        KL_TRY(end_last_segment(l, kl_buf_view(&file), confirmed, err));
    }

    KL_MUST(kl_thread_start(&l->thread, kl__raft_log_run, l) == 0);
    l->runs = true;
    return KL_OK;
}

uint64_t kl__raft_log_commit(const struct kl__raft_log *l) { return l->replayed_commit; }

/* Reads the latest term and vote. Every segment starts with a vote record, so the last non-empty segment has them. */
static enum kl_rc find_vote(struct kl__raft_log *l, struct kl__raft_log_state *state, struct kl_err *err) {
    kl_auto_buf file = {0};
    kl_buf_init(&file, LARGEST_SEGMENT);
    for (uint32_t i = l->segment; state->term == 0 && i >= l->first_segment && i > 0; i--) {
        KL_TRY(read_segment(l, i, &file, err));

        /* An invalid record just ends this segment. kl__raft_log_replay reports it later if it is corruption. */
        struct kl_slice left = kl_buf_view(&file);
        struct kl__segment_codec codec = {.segment = i, .keys = l->keys};
        struct kl__record r;
        while (kl__segment_get(&codec, file.len - left.len, &left, &r) == KL_OK) {
            if (r.kind == KL__RECORD_VOTE) {
                state->term = r.term;
                state->vote = r.index;
            }
        }
        kl__segment_codec_deinit(&codec);
    }
    return KL_OK;
}

/* Reads and verifies the file `base`, which holds Raft's snapshot metadata. Leaves *base unchanged if the file does not
 * exist. */
static enum kl_rc find_base(const struct kl__raft_log *l, struct kl__raft_log_base *base, struct kl_err *err) {
    kl_autofree char *path = kl_xprintf("%s/base", l->dir);
    if (!kl_path_exists(path)) {
        return KL_OK;
    }
    kl_auto_buf file = {0};
    KL_TRY(kl_file_read(path, WRITE_BYTES, &file, err));

    /* The membership has no length field. It is what remains besides the three numbers and the checksum. */
    const size_t fixed_bytes = 4 * sizeof(uint64_t);
    struct kl_reader r;
    kl_reader_init(&r, kl_buf_view(&file));
    base->at.index = kl_read_le64(&r);
    base->at.term = kl_read_le64(&r);
    base->members_index = kl_read_le64(&r);
    kl_buf_slice(&base->members, kl_read_bytes(&r, file.len < fixed_bytes ? SIZE_MAX : file.len - fixed_bytes));
    uint64_t sum = kl_read_le64(&r);
    if (r.failed || sum != XXH3_64bits(file.data, file.len - sizeof(sum))) {
        return kl_fail(err, KL_E_CORRUPT, "file \"%s\" is corrupt", path);
    }
    return KL_OK;
}

/* Scans the log directory for the lowest and highest segment numbers. */
static enum kl_rc find_segments(struct kl__raft_log *l, struct kl_err *err) {
    DIR *dir = opendir(l->dir);
    if (!dir) {
        return kl_fail(err, KL_E_IO, "cannot read \"%s\": %s", l->dir, strerror(errno));
    }
    for (struct dirent *d; (d = readdir(dir));) {
        char *end = d->d_name;
        unsigned long number = strncmp(d->d_name, "log-", 4) == 0 ? strtoul(d->d_name + 4, &end, 16) : 0;
        if (number > 0 && number < UINT32_MAX && *end == '\0') {
            l->first_segment = l->segment ? KL_MIN(l->first_segment, (uint32_t)number) : (uint32_t)number;
            l->segment = KL_MAX(l->segment, (uint32_t)number);
        }
    }
    closedir(dir);
    return KL_OK;
}

/* Opens the directory, and reads its segment numbers, keys, base and vote. */
static enum kl_rc load_state(struct kl__raft_log *l, const struct kl_master_key *master_key,
    struct kl__raft_log_state *state, struct kl_err *err) {
    l->dir_fd = open(l->dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (l->dir_fd < 0) {
        return kl_fail(err, KL_E_IO, "cannot open \"%s\": %s", l->dir, strerror(errno));
    }
    KL_TRY(find_segments(l, err));

    kl_autofree char *sample = l->segment > 0 ? kl__segment_path(l->dir, l->segment) : NULL;
    KL_TRY(kl_keyset_open(master_key, l->dir, sample, &l->keys, err));
    l->codec.keys = l->keys;

    KL_TRY(find_base(l, &state->base, err));
    return find_vote(l, state, err);
}

enum kl_rc kl__raft_log_open(const struct kl__raft_log_options *o, struct kl__raft_log_state *ret_state,
    struct kl__raft_log **ret, struct kl_err *err) {
    KL_TRY(kl_dir_create(o->dir, 0700, err));
    struct kl__raft_log *l = kl_xcalloc(1, sizeof(*l));
    struct kl__raft_log_state state = {0};
    l->dir = kl_xstrdup(o->dir);
    l->segment_bytes = o->segment_bytes ? o->segment_bytes : SEGMENT_BYTES;
    l->synced = o->synced;
    l->failed = o->failed;
    l->ctx = o->ctx;
    l->first_segment = 1;
    l->fd = l->next_fd = -1;
    kl_disk_meter_init(&l->meter);
    l->appends_end = &l->appends;
    kl_mailbox_init(&l->jobs, JOBS);
    pthread_mutex_init(&l->lock, NULL);
    pthread_condattr_t monotonic;
    pthread_condattr_init(&monotonic);
    pthread_condattr_setclock(&monotonic, CLOCK_MONOTONIC);
    pthread_cond_init(&l->voted, &monotonic);
    pthread_condattr_destroy(&monotonic);
    kl_buf_init(&l->out, LARGEST_SEGMENT);

    enum kl_rc rc = load_state(l, o->master_key, &state, err);
    if (rc != KL_OK) {
        kl_buf_deinit(&state.base.members);
        kl__raft_log_close(l);
        return rc;
    }
    *ret_state = state;
    *ret = l;
    return KL_OK;
}
