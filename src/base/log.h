/* The server log. Each event is one line, written to standard error and optionally to a file. Libraries return errors
 * instead of logging them, and the code that finally handles an error logs it once. Never log secrets. Thread-safe. */
#ifndef KL_BASE_LOG_H
#define KL_BASE_LOG_H

#include "base/err.h"
#include "base/slice.h"

enum kl_log_level { KL_LOG_ERROR, KL_LOG_WARN, KL_LOG_INFO, KL_LOG_DEBUG, KL_LOG_TRACE };

struct kl_log_config {
    enum kl_log_level level;
    bool to_console; /* write to standard error */
    bool json;
    const char *path; /* file to append to, NULL for none */
};
/* Applies a configuration. If the file cannot be opened, returns KL_E_IO and keeps the previous configuration. */
enum kl_rc kl_log_configure(const struct kl_log_config *config, struct kl_err *err);
/* Returns true if messages of this level are logged. */
bool kl_log_enabled(enum kl_log_level level);
/* Logs a printf-style message if its level is enabled. `target` names the component that logs it. */
void kl_log(enum kl_log_level level, const char *target, const char *fmt, ...) KL_PRINTF(3, 4);
/* Works like kl_log, and adds structured fields if the log format is JSON. `members` contains JSON object members, each
 * preceded by a comma. */
void kl_log_event(enum kl_log_level level, const char *target, struct kl_slice members, const char *fmt, ...)
    KL_PRINTF(4, 5);
/* Logs the error if it is the server's fault (HTTP status 500), and ignores every other result. `during` names the
 * operation that failed. */
void kl_log_if_internal(const char *target, const char *during, enum kl_rc rc, const struct kl_err *err);

#define kl_log_error(target, ...) kl_log(KL_LOG_ERROR, target, __VA_ARGS__)
#define kl_log_warn(target, ...) kl_log(KL_LOG_WARN, target, __VA_ARGS__)
#define kl_log_info(target, ...) kl_log(KL_LOG_INFO, target, __VA_ARGS__)
#define kl_log_debug(target, ...) (kl_log_enabled(KL_LOG_DEBUG) ? kl_log(KL_LOG_DEBUG, target, __VA_ARGS__) : (void)0)

#endif
