/* Formats so far:
 *
 *   1   the first one of clusters */
#include "base/format.h"

#include <stdatomic.h>

#define NEWEST 1

static _Atomic unsigned in_use = NEWEST;

unsigned kl_format_newest(void) { return NEWEST; }

unsigned kl_format(void) { return atomic_load_explicit(&in_use, memory_order_relaxed); }

void kl_format_use(unsigned format) { atomic_store(&in_use, format); }
