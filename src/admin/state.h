/* The state of this layer, which is engine->admin. */
#ifndef KL_ADMIN_STATE_H
#define KL_ADMIN_STATE_H

#include "storage/writer/state.h"

struct kl__admin_layer {
    struct kl_pool *log_reader; /* single thread that archives the log for backup schedules (backup/log_reader.c) */
    struct kl__log_readers *log_readers;
    struct kl__receipt_writer *receipt_writer;
    _Atomic bool is_starting_backup;                   /* the running backup job does not have its snapshots yet */
    struct kl__backup_snapshot *_Atomic held_snapshot; /* owned; see backup/parts.h */
    _Atomic int64_t held_since_ms;
};

#endif
