/* Snapshots, and reads of the latest state.
 *
 * An ordinary commit becomes visible atomically, but a large commit ingests its files one column family at a time
 * (bulk.c). No other commit runs during that time, so all readers use a snapshot taken just before it, which is the
 * latest consistent state. Otherwise, readers take no lock: they read `epoch` before and after acquiring a view, and
 * retry if it has changed.
 *
 * The functions can be called from any thread. */
#include "kv/internal.h"
#include "kv/recent.h"

#include <stdlib.h>

/* Returns a new snapshot with one reference, even during a large commit. */
static struct kl_snapshot *take_snapshot(struct kl_kv *s) {
    struct kl_snapshot *snap = kl_xcalloc(1, sizeof(*snap));
    snap->refs = 1;

    /* Commits may finish meanwhile. `commit` is a lower bound and `position` an upper bound of what the snapshot
     * contains, so the first is read before it is created, and the second afterwards. */
    snap->commit = s->finished_commit;
    uint64_t before = kl_kv_last_position(s);
    snap->snap = rocksdb_create_snapshot(s->db);
    snap->position = kl_kv_last_position(s);
    snap->is_exact = snap->position == before;

    snap->read = rocksdb_readoptions_create();
    rocksdb_readoptions_set_snapshot(snap->read, snap->snap);
    return snap;
}

struct kl_kv__latest kl_kv__latest_begin(struct kl_kv *s) {
    struct kl_kv__latest l = {.epoch = atomic_load(&s->epoch)};
    if (l.epoch % 2 == 1) {
        pthread_mutex_lock(&s->before_lock);
        l.snap = s->before; /* NULL if the large commit has finished in the meantime */
        if (l.snap != NULL) {
            l.snap->refs++;
        }
        pthread_mutex_unlock(&s->before_lock);
    }
    return l;
}

bool kl_kv__latest_end(struct kl_kv *s, struct kl_kv__latest *l) {
    /* The epoch changes when a large commit begins and when it ends, so an unchanged, even epoch means that none
     * overlapped the read. */
    bool consistent = l->snap != NULL || atomic_load(&s->epoch) == l->epoch;
    kl_snapshot_release(s, l->snap);
    l->snap = NULL;
    return consistent;
}

struct kl_snapshot *kl_snapshot_take(struct kl_kv *s) {
    for (;;) {
        struct kl_kv__latest l = kl_kv__latest_begin(s);
        if (l.snap != NULL) {
            return l.snap;
        }

        /* If a large commit begins now, the snapshot may contain only part of it, and is discarded. */
        struct kl_snapshot *snap = take_snapshot(s);
        if (kl_kv__latest_end(s, &l)) {
            return snap;
        }
        kl_snapshot_release(s, snap);
    }
}

struct kl_snapshot *kl_snapshot_ref(struct kl_snapshot *snap) {
    atomic_fetch_add(&snap->refs, 1);
    return snap;
}

void kl_snapshot_release(struct kl_kv *s, struct kl_snapshot *snap) {
    if (!snap || atomic_fetch_sub(&snap->refs, 1) > 1) {
        return;
    }
    rocksdb_readoptions_destroy(snap->read);
    rocksdb_release_snapshot(s->db, snap->snap);
    free(snap);
}

/* ---- visibility of a large commit ---- */

void kl_kv__hide_writes(struct kl_kv *s) {
    /* The snapshot is stored before the epoch becomes odd, so that a reader that sees the odd epoch finds it. */
    struct kl_snapshot *before = take_snapshot(s);
    pthread_mutex_lock(&s->before_lock);
    s->before = before;
    pthread_mutex_unlock(&s->before_lock);
    atomic_fetch_add(&s->epoch, 1);
}

void kl_kv__publish_writes(struct kl_kv *s) {
    /* The epoch changes first, so that a reader that saw the odd epoch but finds no snapshot retries. */
    atomic_fetch_add(&s->epoch, 1);
    pthread_mutex_lock(&s->before_lock);
    struct kl_snapshot *before = s->before;
    s->before = NULL;
    pthread_mutex_unlock(&s->before_lock);
    KL_ASSERT(before != NULL);
    kl_snapshot_release(s, before);
}
