/* A file that reveals whether its directory has been copied. It contains its own creation time, which a copy does not
 * preserve, or its inode number if the file system has no such time. A snapshot of the file system preserves both.
 * Any thread; the functions block. */
#ifndef KL_OS_COPY_MARKER_H
#define KL_OS_COPY_MARKER_H

#include "base/base.h"

#define KL_COPY_MARKER_FILE "copy-marker" /* its name in a data directory */

enum kl_copy_marker {
    KL_COPY_MARKER_ORIGINAL, /* it is missing, or is the unmodified file that kl_copy_marker_write has created */
    KL_COPY_MARKER_EMPTIED,  /* an operator has declared that the directory has lost commits */
    KL_COPY_MARKER_COPIED,
};
/* Returns the state of the marker. */
enum kl_copy_marker kl_copy_marker_read(const char *path);
/* Replaces the marker atomically with a new file, so that an older marker is a copy even if it overwrites this one. */
enum kl_rc kl_copy_marker_write(const char *path, struct kl_err *err);

#endif
