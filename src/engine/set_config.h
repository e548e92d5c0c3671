/* Recognizes queries that only change settings, as SET does, and therefore need no read barrier. */
#ifndef KL_ENGINE_SET_CONFIG_H
#define KL_ENGINE_SET_CONFIG_H

#include "request/request.h"

/* Returns true if the request only calls set_config(), and no commit can affect its outcome. Any thread. */
bool kl__only_changes_settings(const struct kl_exec *x);

#endif
