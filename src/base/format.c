/* The range of supported format versions. Until the first release, an incompatible change raises the baseline, so the
 * range has one version. Afterward, each release adds at most one, which is described here. */
#include "base/format.h"

#include <stdatomic.h>

#define NEWEST KL_FORMAT_BASELINE

static _Atomic unsigned in_use = NEWEST;

unsigned kl_format_newest(void) { return NEWEST; }

unsigned kl_format(void) { return atomic_load_explicit(&in_use, memory_order_relaxed); }

void kl_format_use(unsigned format) { atomic_store(&in_use, format); }
