/* Access to the most recent log lines, for servers that have no log file. */
#ifndef KL_BASE_LOG_RECENT_H
#define KL_BASE_LOG_RECENT_H

#include "base/buf.h"

/* Size of the in-memory buffer of recent log lines. */
#define KL_LOG_RECENT_BYTES ((size_t)512 << 10)
/* Appends the most recent log lines to `out`, oldest first, up to KL_LOG_RECENT_BYTES. Lines that were written while a
 * log file was configured are not included. Any thread. */
void kl_log_recent(struct kl_buf *out);

#endif
