/* Defines the flag of self_check.h. */
#include "base/self_check.h"

bool kl_self_checks;
int kl_backstop_scale = 1;
const _Atomic int64_t *kl_skipped_ns;
