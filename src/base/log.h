/* The server's log: one line an event, to standard error and optionally a file. Libraries do not log errors, they
 * return them; the edge that handles one logs it once. Thread-safe. Secrets never come here. */
#ifndef KL_BASE_LOG_H
#define KL_BASE_LOG_H

#include "base/err.h"
#include "base/slice.h"

enum kl_log_level { KL_LOG_ERROR, KL_LOG_WARN, KL_LOG_INFO, KL_LOG_DEBUG, KL_LOG_TRACE };

struct kl_log_config {
    enum kl_log_level level;
    bool to_console; /* standard error */
    bool json;
    const char *path; /* file to append to, NULL for none */
};
enum kl_rc kl_log_configure(const struct kl_log_config *config, struct kl_err *err);
bool kl_log_enabled(enum kl_log_level level);
void kl_log(enum kl_log_level level, const char *target, const char *fmt, ...) KL_PRINTF(3, 4);
/* The same with more than a text: `members` of a JSON object, each with a comma before it, for a log in JSON. */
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
