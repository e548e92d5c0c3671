/* The latest starts of a single server, which reveal that its store once lacked commits that a backup's log has.
 *
 * New commits soon reach the log's position again, so the starts must survive restarts. The file `log-starts` in the
 * data directory lists them, oldest first, and exists only once the server has started with a backup schedule:
 *
 *   version u8 1 | for each start: the store's next log position u64 le | time in microseconds i64 le */
#ifndef KL_ADMIN_BACKUP_LOG_STARTS_H
#define KL_ADMIN_BACKUP_LOG_STARTS_H

#include "admin/backup/backup.h"

#define KL__LOG_STARTS_MAX 255

struct kl__log_starts {
    struct kl__log_start {
        uint64_t position;
        int64_t at_us;
    } all[KL__LOG_STARTS_MAX];
    size_t n;
};

/* Loads the earlier starts, and adds and stores the current one. Logs a warning if that fails. Blocks, and must be
 * called before the first commit. */
void kl__log_starts_init(struct kl__log_starts *s, struct kl_engine *e);
/* Returns true if the server has started below `position` after the time `logged_us`, at which a log had reached it. */
bool kl__log_starts_behind(const struct kl__log_starts *s, uint64_t position, int64_t logged_us);

#endif
