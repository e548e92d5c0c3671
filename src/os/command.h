/* Runs other programs. Any thread that may block. */
#ifndef KL_OS_COMMAND_H
#define KL_OS_COMMAND_H

#include "base/base.h"

/* Runs the NULL-terminated `argv` without a shell, appends its standard output to `out`, and sets *ret_status to its
 * exit status, or to 128 plus a signal's number. The program inherits the environment and standard error. Returns
 * KL_E_NOT_FOUND if it cannot be started. Kills it and returns KL_E_TIMEOUT or KL_E_TOO_LARGE at a limit. */
enum kl_rc kl_command_run(const char *const *argv, struct kl_slice input, int64_t timeout_ms, struct kl_buf *out,
    int *ret_status, struct kl_err *err);

#endif
