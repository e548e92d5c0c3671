/* Encrypts the output of a library that writes sequentially to a path, without holding all of it in memory. */
#ifndef KL_CRYPTO_PIPE_H
#define KL_CRYPTO_PIPE_H

#include "crypto/file.h"

struct kl_crypto_pipe;
/* Creates a named pipe at `path`, and a thread that writes the pipe's contents to an unlinked file in the same
 * directory, under a temporary key. The caller removes the path. */
enum kl_rc kl_crypto_pipe_start(const char *path, struct kl_crypto_pipe **ret, struct kl_err *err);
/* Frees the pipe after the last write, and gets a reader for everything that was written. */
enum kl_rc kl_crypto_pipe_stop(struct kl_crypto_pipe *p, struct kl_crypto_reader **ret, struct kl_err *err);

#endif
