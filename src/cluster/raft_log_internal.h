/* What the two files of the log share: raft_log_start.c reads it at a start, raft_log.c writes it from then on. */
#ifndef KL_CLUSTER_RAFT_LOG_INTERNAL_H
#define KL_CLUSTER_RAFT_LOG_INTERNAL_H

#include "cluster/raft_log.h"
#include "cluster/segment.h"

#define SEGMENT_BYTES ((size_t)64 << 20)
#define WRITE_BYTES ((size_t)1 << 20)
#define LARGEST_SEGMENT ((size_t)UINT32_MAX) /* with a single large entry */
#define JOBS 1024

struct kl__raft_log {
    char *folder;
    size_t segment_bytes;
    void (*synced)(void *ctx, uint64_t number);
    void (*failed)(void *ctx, const struct kl_err *err);
    void *ctx;
    struct kl_mailbox jobs;
    pthread_t thread;
    bool runs;
    uint64_t replayed_commit; /* see kl__raft_log_commit */

    /* the thread's, and the owner's until it runs */
    uint32_t first_segment, segment;        /* segment 0: none yet */
    int fd, folder_fd;                      /* fd: the segment's, or -1 */
    int next_fd;                            /* the file that becomes the next segment, or -1 */
    size_t next_bytes;                      /* of it that are on disk */
    size_t at;                              /* the segment's end, with what is still in `out` */
    size_t allocated, next_allocated;       /* of both files: so much can be written whatever becomes of the disk */
    struct kl_task *appends, **appends_end; /* that wait for room */
    bool vote_waits, lacks_reserve;
    struct kl_buf out;
    uint64_t last, term, vote, synced_to;
    uint32_t sealed_segment; /* the first that has no byte of the entries up to sealed_index */
    uint64_t sealed_index;
    bool keeps_all;    /* its beginning could not be cut off the last time */
    struct kl_err err; /* nothing is written any more when it has a code */

    _Atomic enum kl_room room;
    _Atomic uint64_t scrubbed;
    struct kl_histogram sync_ns;
    pthread_mutex_t lock;
    pthread_cond_t voted;
    struct kl__extents extents; /* guarded by lock */
};

void *kl__raft_log_run(void *log); /* the thread */

#endif
