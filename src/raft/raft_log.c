/* The log thread, the management of segment files, and reading entries from them.
 *
 * To survive a full disk, records are written only into preallocated space, and a reserve of 1/16 of a segment is
 * allocated beyond them. An append that does not fit waits in memory, with all later appends, until space is available.
 * Votes bypass that queue, and the last 1/16 of the reserve is set aside for them. */
#include "os/real_time.h"
#include "raft/raft_log_internal.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>
#include <xxhash.h>

#define RESERVE_PART 16
#define SPARE_SEGMENTS 8 /* the next segment is prepared only if the disk has space for this many segments */
#define FULL_DISK_MS 200 /* retry interval while the disk is full */
#define PROBE_MS 1000    /* time without a sync after which the disk is probed */

enum job_kind { JOB_APPEND, JOB_VOTE, JOB_COMPACT, JOB_SEAL };
struct job {
    struct kl_task task;
    enum job_kind kind;
    /* for JOB_APPEND: the sequence number to report to the `synced` callback, and the commit index */
    uint64_t number, commit;
    uint64_t term, vote;           /* values to persist, for JOB_VOTE */
    uint64_t vote_number;          /* sequence number of a JOB_VOTE */
    struct kl__raft_log_base base; /* new snapshot metadata, for JOB_COMPACT */
    uint64_t first;     /* first index to keep for JOB_COMPACT, or the argument of kl__raft_log_seal for JOB_SEAL */
    bool has_truncated; /* the append has replaced entries of an earlier leader */
    unsigned n;
    struct kl__entry *entries[];
};

static bool is_disk_full(void) { return errno == ENOSPC || errno == EDQUOT; }

/* Records the first error, after which no append or vote is reported as written. A failed sync cannot be retried,
 * because the kernel may have discarded the pages that it could not write. */
static void fail_log(struct kl__raft_log *l, const char *action, const char *path) {
    if (l->err.rc == KL_OK) {
        enum kl_rc rc = is_disk_full() ? KL_E_DISK_FULL : KL_E_IO;
        kl_fail(&l->err, rc, "cannot %s \"%s\": %s", action, path, strerror(errno));
        l->failed(l->ctx, &l->err);
    }
}

/* ---- writing, on the log thread ---- */

/* Writes the output buffer to the current segment without syncing. Retries while the disk is full, unless the log is
 * closing. */
static void write_out(struct kl__raft_log *l) {
    size_t offset = l->at - l->out.len;
    for (size_t done = 0; done < l->out.len && l->err.rc == KL_OK;) {
        kl_disk_meter_begin(&l->meter, l->out.len - done);
        ssize_t n = kl_fault("raft_log.write")
                        ? (errno = EIO, -1)
                        : pwrite(l->fd, l->out.data + done, l->out.len - done, (off_t)(offset + done));
        if (n < 0 && is_disk_full() && !kl_mailbox_closed(&l->jobs)) {
            /* a write can hit a full disk if the file system does not support preallocation */
            l->space = KL_SPACE_NONE;
            usleep(FULL_DISK_MS * 1000);
        } else if (n < 0 && errno != EINTR) {
            fail_log(l, "write the log in", l->dir);
        }
        done += n > 0 ? (size_t)n : 0;
    }
    l->unsynced_bytes += l->out.len;

    /* A single large entry must not keep its memory allocated. */
    if (l->out.cap > 2 * WRITE_BYTES) {
        kl_buf_deinit(&l->out);
    }
    kl_buf_clear(&l->out);
}

static void sync_segment(struct kl__raft_log *l) {
    int64_t since_ns = kl_clock_mono_ns();
    write_out(l);
    kl_disk_meter_begin(&l->meter, l->unsynced_bytes);
    if (l->err.rc == KL_OK && (kl_fault("raft_log.sync") ? (errno = EIO, true) : fdatasync(l->fd) != 0)) {
        fail_log(l, "sync the log in", l->dir);
    }
    kl_histogram_ns(&l->sync_ns, kl_clock_mono_ns() - since_ns);
    l->synced_to = kl__position(l->segment, l->at);
    l->unsynced_bytes = 0;
    kl_disk_meter_end_sync(&l->meter);
}

static char *next_path(const struct kl__raft_log *l) { return kl_xprintf("%s/next", l->dir); }

static void drop_next(struct kl__raft_log *l) {
    kl_autofree char *path = next_path(l);
    if (l->next_fd >= 0) {
        close(l->next_fd);
    }
    unlink(path);
    l->next_fd = -1;
    l->next_bytes = l->next_allocated = 0;
}

static bool open_next(struct kl__raft_log *l) {
    if (l->next_fd < 0) {
        kl_autofree char *path = next_path(l);
        l->next_fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    }
    return l->next_fd >= 0;
}

static uint64_t free_bytes(const struct kl__raft_log *l) {
    struct statvfs fs;
    return fstatvfs(l->dir_fd, &fs) == 0 && fs.f_blocks > 0 ? (uint64_t)fs.f_bavail * fs.f_frsize : UINT64_MAX;
}

static bool has_spare_space(const struct kl__raft_log *l) { return free_bytes(l) / SPARE_SEGMENTS >= l->segment_bytes; }

/* Zero-fills part of the next segment while the current one is being written, because a file that already has its final
 * size syncs faster. If disk space is short, the file is instead created on demand. */
static void prefill_next(struct kl__raft_log *l) {
    static const char zeros[WRITE_BYTES];
    size_t n = KL_MIN(WRITE_BYTES, l->segment_bytes - KL_MIN(l->segment_bytes, l->next_bytes));
    if (n == 0 || l->next_bytes > 2 * l->at || !has_spare_space(l)) {
        return;
    }
    kl_disk_meter_begin(&l->meter, n);
    bool ok = open_next(l) && pwrite(l->next_fd, zeros, n, (off_t)l->next_bytes) == (ssize_t)n;
    if (ok && fdatasync(l->next_fd) == 0) {
        l->next_bytes += n;
    } else {
        drop_next(l);
    }
}

/* Recycles an obsolete segment as the next one, since it already has the full size, or deletes it. Its old records are
 * harmless, because their checksums are seeded with a different segment number. */
static void recycle_segment(struct kl__raft_log *l, uint32_t segment) {
    kl_autofree char *old = kl__segment_path(l->dir, segment), *path = next_path(l);
    struct stat st;
    if (l->next_bytes >= l->segment_bytes || stat(old, &st) != 0 || (size_t)st.st_size < l->segment_bytes ||
        !has_spare_space(l) || segment < l->sealed_segment) {
        unlink(old);
        return;
    }
    drop_next(l);
    if (rename(old, path) == 0 && (l->next_fd = open(path, O_WRONLY | O_CLOEXEC)) >= 0) {
        l->next_bytes = l->segment_bytes;
    }
}

/* Writes an unencrypted record in parts, so that the buffer does not hold a copy of a large entry. */
static void put_in_parts(struct kl__raft_log *l, const struct kl__record *r) {
    const uint64_t checksum = kl__record_put_head(&l->out, r, l->codec.segment);
    l->at += KL__RECORD_BYTES - sizeof(checksum);
    for (struct kl_slice rest = r->bytes; rest.len > 0;) {
        const size_t n = KL_MIN(rest.len, WRITE_BYTES);
        write_out(l);
        kl_buf_append(&l->out, rest.ptr, n);
        KL_ASSERT(!l->out.failed);
        l->at += n;
        rest = kl_slice_from(rest, n);
    }
    kl_buf_le64(&l->out, checksum);
    l->at += sizeof(checksum);
}

/* Buffers one record for the current segment. For an entry, also records its file position in l->extents. */
static void put(struct kl__raft_log *l, struct kl__record r) {
    if (l->err.rc != KL_OK) {
        return;
    }

    /* Recovery uses this position to distinguish a torn write from corruption; see raft_log_start.c. */
    r.synced = l->synced_to;
    const size_t start = l->at, before = l->out.len;
    if (l->codec.keys == NULL && r.bytes.len > WRITE_BYTES) {
        put_in_parts(l, &r);
    } else {
        kl__segment_put(&l->codec, l->at, &r, &l->out);
        l->at += l->out.len - before;
    }
    KL_ASSERT(!l->out.failed);

    if (r.kind == KL__RECORD_ENTRY) {
        pthread_mutex_lock(&l->lock);
        kl__extents_add(&l->extents, r.index, kl__position(l->segment, start), kl__position(l->segment, l->at));
        pthread_mutex_unlock(&l->lock);
    }
    if (l->out.len >= WRITE_BYTES) {
        write_out(l);
    }
}

/* Preallocates a file up to `end` without changing its size. Returns false if the disk is full. Checks the free space
 * first, because a failed fallocate() keeps what it has allocated. */
static bool allocate(const struct kl__raft_log *l, int fd, size_t *allocated, size_t end) {
    if (*allocated >= end) {
        return true;
    }
    if (kl_fault("raft_log.room") || free_bytes(l) < end - *allocated ||
        (fallocate(fd, FALLOC_FL_KEEP_SIZE, (off_t)*allocated, (off_t)(end - *allocated)) != 0 && is_disk_full())) {
        return false;
    }
    *allocated = end;
    return true;
}

/* Preallocates `bytes` plus the reserve for a full disk (1/16 of a segment), in steps of a quarter of the reserve. Sets
 * lacks_reserve if that fails. */
static void keep_reserve(struct kl__raft_log *l, int fd, size_t *allocated, size_t bytes) {
    size_t reserve = l->segment_bytes / RESERVE_PART;
    l->lacks_reserve = *allocated < bytes + reserve && !allocate(l, fd, allocated, bytes + reserve + reserve / 4);
}

/* Returns the size of the records that start a segment. */
static size_t start_bytes(const struct kl__raft_log *l) {
    return kl__record_overhead(l->keys) + (l->keys != NULL ? KL__KEY_RECORD_BYTES : 0);
}

/* Preallocates the next segment file, and returns true if it can be started. The first segment after startup needs only
 * an eighth of the usual reserve for a full disk. */
static bool allocate_next(struct kl__raft_log *l, size_t bytes) {
    l->lacks_reserve = true;
    l->next_allocated = KL_MAX(l->next_allocated, l->next_bytes);
    if (!open_next(l)) {
        if (!is_disk_full()) {
            fail_log(l, "create a file in", l->dir);
        }
        return false;
    }

    keep_reserve(l, l->next_fd, &l->next_allocated, 2 * start_bytes(l) + bytes);
    size_t least = 2 * start_bytes(l) + l->segment_bytes / RESERVE_PART / 8;
    return !l->lacks_reserve || (l->fd < 0 && allocate(l, l->next_fd, &l->next_allocated, least));
}

/* Syncs and closes the current segment, makes the prepared file the new one, and writes the current vote to it. */
static void begin_segment(struct kl__raft_log *l) {
    kl_autofree char *path = kl__segment_path(l->dir, l->segment + 1), *next = next_path(l);
    struct stat st;

    /* The old segment is synced before the new one gets its name, so only the last segment can end in a torn write. */
    if (l->fd >= 0) {
        sync_segment(l);
    }
    if (l->err.rc != KL_OK || rename(next, path) != 0) {
        l->lacks_reserve = true;
        if (!is_disk_full()) {
            fail_log(l, "create", path);
        }
        return;
    }

    if (l->fd >= 0) {
        /* truncating to the current size frees the space that was preallocated beyond it */
        (void)!(fstat(l->fd, &st) == 0 && ftruncate(l->fd, st.st_size) == 0);
        close(l->fd);
    }
    l->codec.segment = ++l->segment;
    l->fd = l->next_fd;
    l->allocated = l->next_allocated;
    l->next_fd = -1;
    l->next_bytes = l->next_allocated = l->at = 0;

    /* Syncing the file does not make its name durable, and a crash must not lose a segment with acknowledged
     * entries. */
    if (fsync(l->dir_fd) != 0) {
        fail_log(l, "create", path);
    }

    /* Compaction may remove the segment in which the vote was first written. */
    put(l, (struct kl__record){.kind = KL__RECORD_VOTE, .term = l->term, .index = l->vote});
}

/* Ensures space for `bytes` of records, starting a new segment if needed. Returns false if fewer than `spare`
 * preallocated bytes would remain. If there is no space for a new segment, the current one keeps growing. */
static bool reserve_space(struct kl__raft_log *l, size_t bytes, size_t spare) {
    /* An empty segment accepts records of any size, because the next one would be no larger. */
    bool fits = l->at + bytes <= l->segment_bytes || l->at <= start_bytes(l);
    if (l->fd >= 0 && fits) {
        keep_reserve(l, l->fd, &l->allocated, l->at + bytes);
    } else if (l->err.rc == KL_OK && allocate_next(l, bytes)) {
        begin_segment(l);
    }

    /* A failed log lets its jobs pass, so that they are freed. put() writes nothing for them. */
    if (l->err.rc != KL_OK) {
        return true;
    }
    return l->fd >= 0 && l->at + bytes + spare <= l->allocated;
}

/* Appends the records of a job's entries, which replace any entries from their first index on. */
static void put_entries(struct kl__raft_log *l, struct job *j) {
    uint64_t index = j->entries[0]->shown.at.index;

    /* Entries are replaced by appending a record, so records that were already synced are not overwritten. */
    if (index <= l->last) {
        (void)kl_fault("election.truncate");
        j->has_truncated = true;
        put(l, (struct kl__record){.kind = KL__RECORD_TRUNCATE, .index = index, .commit = j->commit});
        pthread_mutex_lock(&l->lock);
        kl__extents_truncate(&l->extents, index);
        pthread_mutex_unlock(&l->lock);
    }

    for (unsigned i = 0; i < j->n; i++) {
        const struct kl__entry *e = j->entries[i];
        (void)(e->type == KL__ENTRY_BARRIER && kl_fault("election.barrier"));
        put(l, (struct kl__record){
                   KL__RECORD_ENTRY, e->type, e->shown.at.index, e->shown.at.term, j->commit, 0, e->bytes});
        l->last = e->shown.at.index;
    }
}

/* Persists the new snapshot metadata (the base), then removes the segments that hold only entries before j->first. The
 * base must be written first, because a restart would otherwise find the removed entries missing. If the base cannot be
 * written, for example on a full disk, nothing is removed until the next attempt. */
static void compact(struct kl__raft_log *l, struct job *j) {
    struct kl_buf bytes = {0};
    kl_autofree char *path = kl_xprintf("%s/base", l->dir);
    kl_buf_le64(&bytes, j->base.at.index);
    kl_buf_le64(&bytes, j->base.at.term);
    kl_buf_le64(&bytes, j->base.members_index);
    kl_buf_slice(&bytes, kl_buf_view(&j->base.members));
    kl_buf_le64(&bytes, XXH3_64bits(bytes.data, bytes.len));

    struct kl_err err = {0};
    bool written = l->err.rc == KL_OK && kl_file_write_atomic(path, kl_buf_view(&bytes), 0600, &err) == KL_OK;
    kl_buf_deinit(&bytes);
    kl_buf_deinit(&j->base.members);
    if (err.rc != KL_OK && !l->compaction_failed) {
        kl_log_warn("cluster", "cannot compact the Raft log, so it keeps growing: %s", err.msg);
    }
    l->compaction_failed = !written;
    if (!written) {
        return;
    }
    (void)(j->base.at.index > l->last && kl_fault("fill.base"));

    /* The extents are removed before the files, so that no new read looks for an entry in them. */
    pthread_mutex_lock(&l->lock);
    kl__extents_compact(&l->extents, j->first);
    uint32_t first = l->extents.n ? (uint32_t)(l->extents.items[0].from >> 32) : l->segment;
    pthread_mutex_unlock(&l->lock);
    for (; l->first_segment < first; l->first_segment++) {
        kl_disk_meter_begin(&l->meter, 0);
        recycle_segment(l, l->first_segment);
    }

    /* An erasure may rely on the deletion of the sealed segments only once that is durable. */
    if (l->first_segment >= l->sealed_segment && l->scrubbed < l->sealed_index && fsync(l->dir_fd) == 0) {
        l->scrubbed = l->sealed_index;
    }
}

/* Starts a new segment for an erasure. The file that was prepared as the next segment is discarded, because it may be a
 * recycled one with old data. Does nothing if there is no space for a new file. */
static void seal(struct kl__raft_log *l, uint64_t index) {
    uint32_t before = l->segment;
    if (index <= l->sealed_index || l->err.rc != KL_OK) {
        return;
    }
    drop_next(l);
    if (allocate_next(l, 0)) {
        begin_segment(l);
    }
    if (l->segment > before) {
        l->sealed_segment = l->segment;
        l->sealed_index = index;
    }
}

static size_t bytes_of_append(const struct kl__raft_log *l, const struct job *j) {
    /* Reserve space for a truncation record, which the append may also have to write. */
    size_t bytes = kl__record_overhead(l->keys);
    for (unsigned i = 0; i < j->n; i++) {
        bytes += kl__record_overhead(l->keys) + j->entries[i]->bytes.len;
    }
    return bytes;
}

/* Writes the pending vote and as many queued appends as fit on the disk. Adds the written appends to `done`. */
static void put_waiting(struct kl__raft_log *l, struct kl_task **done) {
    size_t for_votes = l->segment_bytes / RESERVE_PART / RESERVE_PART;
    if (l->vote_waits && reserve_space(l, kl__record_overhead(l->keys), 0)) {
        put(l, (struct kl__record){.kind = KL__RECORD_VOTE, .term = l->term, .index = l->vote});
        l->vote_waits = false;
    }

    /* No append overtakes a vote, because recovery rejects an entry whose term is higher than the stored term. */
    while (l->appends && !l->vote_waits) {
        struct job *j = KL_CONTAINER_OF(l->appends, struct job, task);
        if (!reserve_space(l, bytes_of_append(l, j), for_votes)) {
            return;
        }
        put_entries(l, j);
        l->appends = j->task.next;
        l->appends_end = l->appends ? l->appends_end : &l->appends;
        j->task.next = *done;
        *done = &j->task;
    }
}

/* Queues an append, or processes another job after writing the earlier appends. Adds processed jobs to `done`. */
static void process_job(struct kl__raft_log *l, struct job *j, struct kl_task **done) {
    if (j->kind == JOB_APPEND) {
        j->task.next = NULL;
        *l->appends_end = &j->task;
        l->appends_end = &j->task.next;
        return;
    }

    /* Callers rely on the order of jobs: a vote also makes the earlier appends durable, if they fit on the disk. */
    put_waiting(l, done);
    if (j->kind == JOB_VOTE) {
        l->term = j->term;
        l->vote = j->vote;
        l->vote_number = j->vote_number;
        l->vote_waits = true;
    } else if (j->kind == JOB_SEAL) {
        seal(l, j->first);
    } else {
        compact(l, j);
    }
    j->task.next = *done;
    *done = &j->task;
}

/* Wakes the threads that wait for these jobs, and frees the jobs. Returns the highest sequence number of the appends
 * among them, for the `synced` callback. */
static uint64_t end_jobs(struct kl__raft_log *l, struct kl_task *first) {
    uint64_t number = 0;
    while (first) {
        struct job *j = KL_CONTAINER_OF(first, struct job, task);
        first = first->next;
        number = KL_MAX(number, j->number);
        (void)(j->has_truncated && kl_fault("election.truncated"));

        if (j->kind == JOB_VOTE) {
            pthread_mutex_lock(&l->lock);
            l->votes_ended = l->vote_number;
            pthread_cond_broadcast(&l->voted);
            pthread_mutex_unlock(&l->lock);
        }
        for (unsigned i = 0; i < j->n; i++) {
            (void)(j->entries[i]->type == KL__ENTRY_BARRIER && kl_fault("election.barrier_synced"));
            kl__entry_unref(j->entries[i]);
        }
        free(j);
    }
    return number;
}

/* Processes a list of jobs with a single sync. With an empty list, retries allocating disk space. */
static void do_jobs(struct kl__raft_log *l, struct kl_task *first) {
    struct kl_task *done = NULL;
    kl_disk_meter_begin(&l->meter, 0);
    if (!first) {
        (void)(l->fd < 0 ? allocate_next(l, 0) : reserve_space(l, 0, 0));
    }

    for (struct kl_task *next; first; first = next) {
        next = first->next;
        process_job(l, KL_CONTAINER_OF(first, struct job, task), &done);
    }
    put_waiting(l, &done);
    if (l->fd >= 0 && l->err.rc == KL_OK && l->synced_to != kl__position(l->segment, l->at)) {
        sync_segment(l);
    }

    /* Both are published before a thread that waits for a vote is woken. */
    if (l->err.rc == KL_OK && !l->vote_waits) {
        l->votes_synced = l->vote_number;
    }
    if (l->appends || l->vote_waits) {
        l->space = KL_SPACE_NONE;
    } else {
        l->space = l->lacks_reserve ? KL_SPACE_LOW : KL_SPACE_AMPLE;
    }

    /* The node acknowledges entries to the leader, or counts them toward a quorum, because of this callback. */
    uint64_t number = end_jobs(l, done);
    if (number && l->err.rc == KL_OK) {
        KL_ASSERT(l->synced_to == kl__position(l->segment, l->at));
        l->synced(l->ctx, number);
    }

    /* This comes last, so that it does not delay the commits of these jobs. */
    if (l->err.rc == KL_OK && l->fd >= 0) {
        prefill_next(l);
    }
}

void *kl__raft_log_run(void *arg) {
    struct kl__raft_log *l = arg;
    kl_thread_name("raft-log");
    do_jobs(l, NULL);
    for (l->meter.synced_ms = kl_real_time_ms();;) {
        kl_disk_meter_idle(&l->meter);
        int64_t probe_in_ms = KL_MAX(l->meter.synced_ms + PROBE_MS - kl_real_time_ms(), 1);
        struct kl_task *jobs = kl_mailbox_wait(&l->jobs, JOBS, l->space == KL_SPACE_AMPLE ? probe_in_ms : FULL_DISK_MS);
        if (!jobs && kl_mailbox_closed(&l->jobs)) {
            end_jobs(l, l->appends);
            return NULL;
        }
        if (jobs || l->space != KL_SPACE_AMPLE) {
            do_jobs(l, jobs);
        }
        if (!jobs && kl_real_time_ms() - l->meter.synced_ms >= PROBE_MS) {
            kl_disk_meter_probe(&l->meter, l->dir); /* detects a stalled disk while the log is idle */
        }
    }
}

/* ---- functions for other threads ---- */

static void post(struct kl__raft_log *l, struct job j, struct kl__entry *const *entries) {
    struct job *job = kl_xmalloc(sizeof(*job) + j.n * sizeof(*entries));
    KL_ASSERT(l->runs);
    *job = j;
    for (unsigned i = 0; i < j.n; i++) {
        job->entries[i] = kl__entry_ref(entries[i]);
    }
    kl_mailbox_post_always(&l->jobs, &job->task);
}

void kl__raft_log_append(
    struct kl__raft_log *l, uint64_t number, struct kl__entry *const *entries, unsigned n, uint64_t commit_index) {
    KL_ASSERT(n > 0);
    post(l, (struct job){.kind = JOB_APPEND, .number = number, .commit = commit_index, .n = n}, entries);
}

bool kl__raft_log_vote_within(struct kl__raft_log *l, uint64_t term, uint64_t vote, int64_t wait_ms) {
    struct timespec until;
    clock_gettime(CLOCK_MONOTONIC, &until);
    int64_t until_ms = until.tv_sec * 1000 + until.tv_nsec / 1000000 + wait_ms;
    until = (struct timespec){.tv_sec = until_ms / 1000, .tv_nsec = until_ms % 1000 * 1000000};

    post(l, (struct job){.kind = JOB_VOTE, .term = term, .vote = vote, .vote_number = ++l->votes_posted}, NULL);
    pthread_mutex_lock(&l->lock);
    while (l->votes_ended < l->votes_posted && pthread_cond_timedwait(&l->voted, &l->lock, &until) == 0) {
    }
    pthread_mutex_unlock(&l->lock);
    return kl__raft_log_has_vote(l);
}

bool kl__raft_log_vote(struct kl__raft_log *l, uint64_t term, uint64_t vote) {
    return kl__raft_log_vote_within(l, term, vote, INT32_MAX);
}

bool kl__raft_log_has_vote(const struct kl__raft_log *l) { return l->votes_synced == l->votes_posted; }

int64_t kl__raft_log_stall_ms(const struct kl__raft_log *l) { return kl_disk_meter_stall_ms(&l->meter); }

int64_t kl__raft_log_longest_sync_ms(const struct kl__raft_log *l) { return l->meter.longest_sync_ms; }

int64_t kl__raft_log_slow_sync_ms(const struct kl__raft_log *l) { return l->meter.slow_sync_ms; }

enum kl_disk_space kl__raft_log_disk_space(const struct kl__raft_log *l) { return l->space; }

void kl__raft_log_compact(struct kl__raft_log *l, struct kl__raft_log_base *base, uint64_t first) {
    KL_ASSERT(first <= base->at.index + 1);
    post(l, (struct job){.kind = JOB_COMPACT, .base = *base, .first = first}, NULL);
    kl_buf_init(&base->members, 0);
}

void kl__raft_log_stats(struct kl__raft_log *l, struct kl_raft_stats *ret) {
    kl_histogram_add(&l->sync_ns, &ret->log_sync_ns);
    pthread_mutex_lock(&l->lock);
    for (size_t i = 0; i < l->extents.n; i++) {
        ret->log_bytes += l->extents.items[i].to - l->extents.items[i].from;
    }
    pthread_mutex_unlock(&l->lock);
}

uint64_t kl__raft_log_before(struct kl__raft_log *l, uint64_t bytes) {
    pthread_mutex_lock(&l->lock);
    uint64_t index = kl__extents_before(&l->extents, bytes);
    pthread_mutex_unlock(&l->lock);
    return index;
}

void kl__raft_log_seal(struct kl__raft_log *l, uint64_t index) {
    post(l, (struct job){.kind = JOB_SEAL, .first = index}, NULL);
}

struct kl_keyset *kl__raft_log_keys(const struct kl__raft_log *l) {
    return l->keys;
}

uint64_t kl__raft_log_scrubbed(const struct kl__raft_log *l) { return l->scrubbed; }

/* Returns the bytes that can be read at the offset, which are none after an error. */
static struct kl_slice read_at(int fd, char *buffer, size_t bytes, size_t offset) {
    ssize_t n = pread(fd, buffer, bytes, (off_t)offset);
    return kl_slice(buffer, n > 0 ? (size_t)n : 0);
}

unsigned kl__raft_log_read(struct kl__raft_log *l, uint64_t index, struct kl__entry **ret_entries, unsigned n) {
    struct kl__extent x;
    struct kl__record r;
    unsigned got = 0;
    pthread_mutex_lock(&l->lock);
    bool found = kl__extents_find(&l->extents, index, &x);
    pthread_mutex_unlock(&l->lock);
    if (!found) {
        return 0;
    }

    /* The file is read without the lock. If compaction deletes or recycles it meanwhile, open() or the checksums may
     * fail, and fewer entries are then returned. */
    uint32_t segment = (uint32_t)(x.from >> 32);
    kl_autofree char *path = kl__segment_path(l->dir, segment), *bytes = kl_xmalloc(x.to - x.from);
    int fd = open(path, O_RDONLY | O_CLOEXEC);

    /* The codec needs the first record, which holds the key header of an encrypted segment. */
    char start[KL__KEY_RECORD_BYTES];
    struct kl__segment_codec codec = {.segment = segment, .keys = l->keys};
    struct kl_slice left = read_at(fd, start, sizeof(start), 0);
    bool is_open = kl__segment_get(&codec, 0, &left, &r) == KL_OK;

    left = read_at(fd, bytes, x.to - x.from, (uint32_t)x.from);
    size_t end = (uint32_t)x.from + left.len;
    while (is_open && got < n && index + got <= x.last && kl__segment_get(&codec, end - left.len, &left, &r) == KL_OK) {
        if (r.kind == KL__RECORD_ENTRY && r.index == index + got) {
            struct kl_buf copy;
            kl_buf_init(&copy, r.bytes.len);
            kl_buf_slice(&copy, r.bytes);
            ret_entries[got++] = kl__entry_new(r.type, (struct kl_position){r.index, r.term}, &copy);
        }
    }

    kl__segment_codec_deinit(&codec);
    if (fd >= 0) {
        close(fd);
    }
    return got;
}

void kl__raft_log_close(struct kl__raft_log *l) {
    if (!l) {
        return;
    }
    kl_mailbox_close(&l->jobs);
    if (l->runs) {
        pthread_join(l->thread, NULL);
    }

    drop_next(l);
    kl_disk_meter_deinit(&l->meter);
    for (int i = 0, fds[] = {l->fd, l->dir_fd}; i < 2; i++) {
        if (fds[i] >= 0) {
            close(fds[i]);
        }
    }
    kl_mailbox_deinit(&l->jobs);
    pthread_mutex_destroy(&l->lock);
    pthread_cond_destroy(&l->voted);
    kl_buf_deinit(&l->out);
    kl__segment_codec_deinit(&l->codec);
    kl_keyset_free(l->keys);
    free(l->extents.items);
    free(l->dir);
    free(l);
}
