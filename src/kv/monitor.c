/* The store's thread for periodic work. See monitor.h. */
#include "kv/monitor.h"
#include "kv/compaction/paced.h"
#include "kv/compaction/sparse.h"
#include "kv/sync.h"

#include <stdlib.h>

#define INTERVAL_MS 1000

struct kl_kv__monitor {
    struct kl_kv *store;
    struct kl_pool *thread;
    struct kl_task task;
    struct kl_mailbox stop; /* receives no tasks; closing it ends the thread's wait */
};

enum kl_rc kl_kv_sync_log(struct kl_kv *s, struct kl_err *err) {
    char *error = NULL;
    KL_TRY(kl_kv__check_not_failed(s, err)); /* a later sync can succeed although the pages are lost */
    rocksdb_flush_wal(s->db, 1, &error);
    return kl_kv__end_write(s, error, "cannot sync the write-ahead log", err);
}

/* Syncs the commits that have skipped that, because recovery detects lost sectors only in the synced part of a log. */
static void sync_log(struct kl_kv *s) {
    struct kl_err err;
    if (atomic_exchange(&s->has_unsynced, false) && !kl_kv_failed(s) && kl_kv_sync_log(s, &err) != KL_OK) {
        kl_log_error("store", "%s%s", err.msg, kl_kv_failed(s) ? "; the server no longer accepts writes" : "");
    }
}

static void run(struct kl_task *task) {
    struct kl_kv__monitor *m = KL_CONTAINER_OF(task, struct kl_kv__monitor, task);
    uint64_t file_sizes[KL_CF_COUNT] = {0};
    for (; !kl_mailbox_closed(&m->stop); kl_mailbox_wait(&m->stop, 1, INTERVAL_MS)) {
        kl_kv__poll_pacing(m->store);
        sync_log(m->store);
        kl_kv__inventory_record(m->store->inventory);
        kl_kv__poll_file_sizes(m->store, file_sizes);
    }
}

enum kl_rc kl_kv__start_monitor(struct kl_kv *s, struct kl_err *err) {
    struct kl_kv__monitor *m = kl_xmalloc(sizeof(*m));
    *m = (struct kl_kv__monitor){.store = s, .task.run = run};
    kl_mailbox_init(&m->stop, 1);
    m->thread = kl_pool_new(&(struct kl_pool_options){.name = "store", .threads = 1, .capacity = 1});
    s->monitor = m;
    if (kl_pool_post(m->thread, &m->task) != KL_OK) {
        return kl_fail(err, KL_E_NOMEM, "cannot start the thread that monitors the store");
    }
    return KL_OK;
}

void kl_kv__monitor_free(struct kl_kv__monitor *m) {
    if (m != NULL) {
        kl_mailbox_close(&m->stop);
        kl_pool_free(m->thread);
        kl_mailbox_deinit(&m->stop);
        free(m);
    }
}
