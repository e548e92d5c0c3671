/* State shared by raft_log_start.c, which reads the log at startup, and raft_log.c, which writes it afterward. */
#ifndef KL_RAFT_RAFT_LOG_INTERNAL_H
#define KL_RAFT_RAFT_LOG_INTERNAL_H

#include "os/disk_meter.h"
#include "raft/raft_log.h"
#include "raft/segment.h"

#define SEGMENT_BYTES ((size_t)64 << 20)
#define WRITE_BYTES ((size_t)1 << 20)
#define LARGEST_SEGMENT ((size_t)UINT32_MAX) /* a single large entry can make a segment this large */
#define JOBS 1024

struct kl__raft_log {
    char *dir;
    struct kl_keyset *keys; /* NULL without a master key */
    size_t segment_bytes;
    void (*synced)(void *ctx, uint64_t number);
    void (*failed)(void *ctx, const struct kl_err *err);
    void *ctx;
    struct kl_mailbox jobs;
    pthread_t thread;
    bool runs;
    uint64_t replayed_commit; /* highest commit index in the records that were replayed at startup */

    /* Owned by the log thread, or by the log's owner until that thread starts. */
    uint32_t first_segment, segment; /* numbers of the oldest and the current segment; `segment` is 0 if none exists */
    int fd, dir_fd;                  /* current segment (or -1), and the log directory */
    int next_fd;                     /* file that will become the next segment, or -1 */
    size_t next_bytes;               /* number of bytes of the next segment's file that are already written */
    size_t at;                       /* end offset of the current segment, including the bytes buffered in `out` */
    /* bytes preallocated for the current and the next segment file; that space can be written even if the disk fills
     * up */
    size_t allocated, next_allocated;
    struct kl_task *appends, **appends_end; /* queue of appends that are waiting for disk space */
    bool vote_waits, lacks_reserve;
    struct kl_buf out;
    struct kl__segment_codec codec; /* for the current segment */
    uint64_t last, term, vote, synced_to;
    uint64_t vote_number;  /* sequence number of the job that has set `term` and `vote` */
    size_t unsynced_bytes; /* written to the current segment since its last sync */
    struct kl_disk_meter meter;
    /* Number of the first segment that contains only data written after the entries up to sealed_index. */
    uint32_t sealed_segment;
    uint64_t sealed_index;
    bool compaction_failed; /* the last compaction could not write the file `base`, which holds the snapshot metadata */
    struct kl_err err;      /* first fatal error; once it is set, nothing more is written */

    _Atomic enum kl_disk_space space;
    _Atomic uint64_t scrubbed;
    uint64_t votes_posted;         /* sequence number of the latest vote; owner's thread only */
    _Atomic uint64_t votes_synced; /* sequence number of the latest vote that is on disk */
    struct kl_histogram sync_ns;
    pthread_mutex_t lock;
    pthread_cond_t voted;       /* uses CLOCK_MONOTONIC */
    uint64_t votes_ended;       /* sequence number of the latest vote that was written or rejected; protected by lock */
    struct kl__extents extents; /* index from entries to file positions; protected by lock */
};

void *kl__raft_log_run(void *log); /* Runs the log thread until the log is closed. `log` is the struct kl__raft_log. */

#endif
