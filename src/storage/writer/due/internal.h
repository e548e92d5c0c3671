/* State and functions that the files of the due list share; see due.h. */
#ifndef KL_STORAGE_WRITER_DUE_INTERNAL_H
#define KL_STORAGE_WRITER_DUE_INTERNAL_H

#include "kv/key.h"
#include "storage/writer/due/shared.h"
#include "storage/writer/walk.h"

#define KL__DUE_SLICE_MS 100 /* time after which a timer of the due list yields the background thread */

/* The progress of one lane in one shard. */
struct kl__due_position {
    /* The timer may be running the keys up to this time, so new keys get a later one. They can then neither be deleted
     * by that run nor precede `cursor`. Written only by the shard's writer thread. */
    _Atomic int64_t claimed_s;
    _Atomic bool has_changed; /* a commit may have added keys since the last run */
    int64_t next_s;           /* otherwise, no key is due before this time; protected by the lane's lock */
    bool has_backlog;         /* the last group was full, so more keys are probably due; protected by the lane's lock */
    int64_t run_ns;           /* monotonic time at which the last run began; protected by the lane's lock */
    struct kl_buf cursor;     /* the last key that was run, or empty; protected by the lane's lock */
};
struct kl__due_shard {
    struct kl__due_position lanes[KL__DUE_LANES];
    /* The next four fields belong to the shard's writer thread. */
    struct kl__due_recent *recent; /* hash table of recently written keys, or NULL */
    bool is_recent_stale;          /* `recent` may have keys that the store does not have */
    int64_t first_id;              /* the engine's first_id, which identifies the leadership that `recent` is from */
    int64_t recent_ns;             /* monotonic time at which `recent` was last cleared */
};
struct kl__due_runner {
    pthread_mutex_t lock; /* held while the lane runs; protects the following fields */
    int64_t first_id;     /* identifies the leadership that the cursors are from */
    unsigned next_shard;
    _Atomic int64_t drained_s; /* time at which the last run began that left no due key */
};
struct kl__due {
    const struct kl__due_task *tasks[KL__DUE_KINDS];
    struct kl__due_shard *shards;
    struct kl__due_runner lanes[KL__DUE_LANES];
    struct kl__due_scan { /* protected by the lock of the fast lane */
        int64_t first_id; /* identifies the leadership that this state is from */
        unsigned n_kinds; /* the result of kl__due_n_kinds that this state is for */
        bool is_current;  /* no scan of all records is needed */
        bool is_running, has_failed;
        struct kl_key request; /* key of the request for one table, or empty in a scan of all records */
        uint32_t table;
        struct kl__walk walk; /* the position in a scan of one table */
        size_t family;        /* index of the column family that is being scanned */
        struct kl_key cursor; /* the position in that column family */
    } scan;
};

/* Returns the number after the last kind that the format in use has. */
unsigned kl__due_n_kinds(void);
/* Encodes the key that precedes all keys of a lane from a time on, and returns its bytes. */
struct kl_slice kl__due_bound(uint16_t shard, enum kl__due_lane lane, int64_t at_s, struct kl_key *out);
/* Encodes a key into *out and returns its bytes. */
struct kl_slice kl__due_encode(const struct kl__due_key *key, struct kl_key *out);
/* Decodes a key, whose subject points into `bytes`. Returns false if it is malformed. */
bool kl__due_decode(struct kl_slice bytes, struct kl__due_key *ret);
/* Returns an iterator over a shard's keys. The caller frees it. */
struct kl_iter *kl__due_iter(struct kl_engine *e, uint16_t shard);
/* Returns the scope that a key names, which borrows its subject. */
struct kl_scope kl__due_scope(const struct kl__due_key *key);
/* Returns the part of the subject that may be a user id. */
struct kl_slice kl__due_user(const struct kl__due_key *key);

/* The resources that the keys of one kind in a group share (shared.h). The runner sets the first three fields. */
struct kl__due_shared {
    const struct kl__due_task *task;
    struct kl__due_work *work; /* the group's array */
    uint16_t shard;
    struct kl_snapshot *snap;
    struct kl_iter *iterators[KL__DUE_ITERATORS];
    struct kl_batch *batch;
    struct kl_buf items;
    bool has_failed;       /* a commit has failed, so all keys must be retried */
    struct kl_err failure; /* the last error */
};
/* Marks one key for a retry. */
void kl__due_fail(struct kl__due_work *work, const struct kl_err *cause);
/* Commits the remaining changes, and frees the resources. Records errors in `shared` and in the affected work. */
void kl__due_shared_end(struct kl__due_shared *shared);

/* Derives keys from a sequence of records. */
struct kl__due_deriver {
    struct kl__due_record record; /* the caller sets engine, cat, now_s and is_scan */
    struct kl_key partition;      /* prefix of the previous row */
    /* Receives each key, whose subject points into the record. */
    void (*emit)(struct kl__due_deriver *d, const struct kl__due_key *key);
    struct kl_buf keys; /* length-prefixed keys that `emit` has collected */
};
/* Passes a record to the tasks of its column family, and emits their keys. */
void kl__due_derive(struct kl__due_deriver *d, enum kl_cf cf, struct kl_slice key, struct kl_slice value);
/* Returns a hash of the key's kind, id and subject. */
uint64_t kl__due_hash(const struct kl__due_key *key);

#endif
