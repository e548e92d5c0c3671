/* Zip archives (os.h) for an output that cannot be modified once it is written. */
#ifndef KL_OS_ZIP_STREAM_H
#define KL_OS_ZIP_STREAM_H

#include "os/os.h"

typedef enum kl_rc kl_zip_output(void *ctx, struct kl_slice bytes, struct kl_err *err);
/* Creates an archive whose bytes are passed to `output` in order. The caller frees it with kl_zip_free. */
struct kl_zip *kl_zip_new_stream(const struct kl_zip_options *o, kl_zip_output *output, void *ctx);

#endif
