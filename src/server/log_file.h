/* Reads the server's own log for system.server_logs. */
#ifndef KL_SERVER_LOG_FILE_H
#define KL_SERVER_LOG_FILE_H

#include "engine/engine.h"

/* Maximum number of bytes that are read from the end of the log file. */
#define KL_LOG_FILE_BYTES ((size_t)4 << 20)
typedef enum kl_rc kl_log_file_visit(void *ctx, const struct kl_log_line *line);
/* Calls `visit` for each line in the last KL_LOG_FILE_BYTES of the file, oldest first. Understands both log formats
 * (text and JSON), and reports a line in any other format as a plain message. A missing file is treated as empty. Stops
 * if `visit` returns a code other than KL_OK, and returns that code. */
enum kl_rc kl_log_file_read(const char *path, kl_log_file_visit *visit, void *ctx, struct kl_err *err);
/* Like kl_log_file_read, but reads the recent lines that are kept in memory when there is no log file. */
enum kl_rc kl_log_memory_read(kl_log_file_visit *visit, void *ctx);
/* Parses one log line, given without its newline. The slices in *ret point into `line` or `arena`. */
void kl_log_line_parse(struct kl_slice line, struct kl_arena *arena, struct kl_log_line *ret);

#endif
