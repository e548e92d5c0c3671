/* Measures the syncs of a disk, and decides whether the disk is slow. One thread owns a meter and performs the
 * operations. Any thread may read the atomic fields. */
#ifndef KL_OS_DISK_METER_H
#define KL_OS_DISK_METER_H

#include "base/base.h"

#define KL_DISK_RECENT_SYNCS 3

struct kl_disk_meter {
    int probe_fd;                                 /* unnamed file that the probes write, or -1 */
    int64_t synced_ms;                            /* end of the last sync or probe */
    int64_t recent_sync_ms[KL_DISK_RECENT_SYNCS]; /* ring with the durations of the last syncs and probes */
    uint64_t n_syncs;
    int64_t slow_since_ms;           /* end of the first of the slow syncs since the last fast one, or 0 */
    _Atomic int64_t longest_sync_ms; /* the longest of the recent syncs */
    _Atomic int64_t slow_sync_ms;    /* the shortest of them if all syncs have been slow for seconds; otherwise 0 */
    _Atomic int64_t io_due_ms;       /* time by which the current operation should end; 0 if there is none */
};

/* Initializes a meter that has measured nothing. */
void kl_disk_meter_init(struct kl_disk_meter *m);
/* Closes the file of the probes. */
void kl_disk_meter_deinit(struct kl_disk_meter *m);
/* Records the start of an operation that writes `bytes`. It lasts until the next one, or until kl_disk_meter_idle. */
void kl_disk_meter_begin(struct kl_disk_meter *m, size_t bytes);
/* Records the duration of the sync that began at the last kl_disk_meter_begin. */
void kl_disk_meter_end_sync(struct kl_disk_meter *m);
/* Records that no operation is in progress. */
void kl_disk_meter_idle(struct kl_disk_meter *m);
/* Writes and syncs one byte in `dir`, as one operation. Only the duration matters, so errors are ignored. Blocks. */
void kl_disk_meter_probe(struct kl_disk_meter *m, const char *dir);
/* Returns the time for which the current operation has been overdue, or 0. Any thread. */
int64_t kl_disk_meter_stall_ms(const struct kl_disk_meter *m);

#endif
