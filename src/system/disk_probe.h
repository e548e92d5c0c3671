/* Probes the disk of a single server on its own thread, for system.problems. A cluster's log does that instead.
 *
 * To leave an idle server idle, the thread probes only once a minute, when the problems are read, and once a second
 * while the probes are slow. */
#ifndef KL_SYSTEM_DISK_PROBE_H
#define KL_SYSTEM_DISK_PROBE_H

#include "os/disk_meter.h"

struct kl__disk_probe;

/* Starts probing the disk of `dir`, which is borrowed until kl__disk_probe_free. */
struct kl__disk_probe *kl__disk_probe_new(const char *dir);
/* Joins the thread, and frees the probe. Accepts NULL. */
void kl__disk_probe_free(struct kl__disk_probe *p);
/* Returns the results so far, and requests another probe without waiting for it. Any thread. */
const struct kl_disk_meter *kl__disk_probe_read(struct kl__disk_probe *p);

#endif
