/* The state of this layer, which is engine->admin. */
#ifndef KL_ADMIN_STATE_H
#define KL_ADMIN_STATE_H

#include "storage/shard/state.h"

struct kl__admin_layer {
    struct kl_pool *log_reader; /* single thread that archives the log for backup schedules (backup/log_reader.c) */
    struct kl__log_readers *log_readers;
};

#endif
