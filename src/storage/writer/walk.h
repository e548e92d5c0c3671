/* A walk visits the keys of a table or index in all partitions, and commits the work for many partitions together.
 *
 * It consists of phases, each of which reads one column family, shard by shard. A step reads a few thousand keys with
 * one iterator at one snapshot, and commits their work together with the position of the next step:
 *
 *   KL_META_WALK u8 | kind u8 | number u64 be   -> phase u8 | shard u16 be | key
 *
 * A walk with the same kind and number resumes there after a crash or on a new leader, so the order of a kind's phases
 * is part of the data format. The record is deleted at the end, so an owner that crashes just then repeats the walk.
 * A walk holds no snapshot between its steps, and runs on one thread that may block. */
#ifndef KL_STORAGE_WRITER_WALK_H
#define KL_STORAGE_WRITER_WALK_H

#include "kv/partitions.h"
#include "storage/writer/writer.h"

/* These values are stored on disk. */
enum kl__walk_kind { KL__WALK_UNSAVED, KL__WALK_CLEANUP, KL__WALK_INDEX, KL__WALK_SCHEDULE };

struct kl__walk;
typedef enum kl_rc kl__walk_fn(struct kl__walk *walk, struct kl_err *err);
struct kl__walk_phase {
    enum kl_cf cf;
    uint32_t id;
    struct kl_slice suffix; /* optional bytes that must follow the id in a key */
    /* Receives each key, and must not move the iterator. A resumed walk may repeat keys other than those of rows. */
    kl__walk_fn *visit_key;
    /* Receives the first key of each partition instead, and may advance the iterator to the end of the partition. A
     * phase with neither callback is skipped. */
    kl__walk_fn *visit_partition;
};
struct kl__walk {
    /* The owner sets these fields, and zeroes all others. The callbacks are optional. */
    struct kl_engine *engine;
    enum kl__walk_kind kind;
    uint64_t number;
    const struct kl__walk_phase *phases;
    size_t n_phases;
    bool is_shared;                  /* the keys are in the shared scope, so the users' shards are skipped */
    const struct kl_deadline *until; /* may be NULL */
    struct kl_snapshot *fixed_snap;  /* snapshot for all steps, or NULL */
    /* Runs in place of kl__walk_step and calls it, for example to hold a lock or to report progress. */
    kl__walk_fn *step;
    /* Runs before each commit, on the walk's thread. */
    kl__walk_fn *prepare;
    /* If not 0, a commit has up to this many bytes, and a step reads many more keys. On an unsharded server, they
     * can belong to several shards, and `apply` then runs while all writers are paused. May change between steps. */
    size_t large_commit_bytes;
    /* Adds `items` to the commit, before `batch`. Runs on the shard's writer thread. */
    enum kl_rc (*apply)(struct kl__walk *walk, struct kl__writer *w, struct kl__shard *s, struct kl_err *err);

    /* The callbacks may use these fields during a step. */
    struct kl_snapshot *snap;
    struct kl_iter *it;
    struct kl_key prefix;   /* the current scope, followed by the phase's id and suffix */
    struct kl_scope scope;  /* points into `prefix` */
    bool is_first_key;      /* the current key is the step's first one in its partition */
    struct kl_batch *batch; /* operations for the next commit */
    struct kl_buf items;    /* input for `apply`, in the owner's encoding */
    size_t n_operations;    /* estimated number of operations for `items`, which the owner increases */

    /* The position of the next step. */
    size_t phase;
    uint16_t shard; /* 0 before the first step */
    struct kl_key cursor;
    struct kl_partitions_search search; /* for the phase's id */
    bool has_committed; /* the current step has committed work already, and ends after the current partition */
    bool is_saved;
    unsigned unsaved_steps;
};

/* Returns true if all keys of the table and its indexes are in the shared scope. Accepts NULL, for an unknown table. */
bool kl__has_only_shared_keys(const struct kl_table *t);
/* Works like kl__has_only_shared_keys for an id in the current catalog. */
bool kl__is_shared_table_id(struct kl_engine *e, uint32_t id);

/* Restricts an iterator without a prefix to the shards from `first` to `last`, and moves it to their first key. */
void kl__seek_shards(struct kl_iter *it, uint16_t first, uint16_t last);

/* Returns true if the collected work fills a commit of the ordinary size. */
bool kl__walk_fills_commit(const struct kl__walk *walk);
/* Runs all remaining steps. */
enum kl_rc kl__walk_run(struct kl__walk *walk, struct kl_err *err);
/* Runs one step. Returns KL_E_END if the walk is complete. After an error, it resumes at its saved position. */
enum kl_rc kl__walk_step(struct kl__walk *walk, struct kl_err *err);
/* Commits the collected work if there is enough, without advancing the position. For visitors of large partitions. */
enum kl_rc kl__walk_commit_if_full(struct kl__walk *walk, struct kl_err *err);
/* Deletes the current partition's keys, from `visit_partition`. */
void kl__walk_delete_partition(struct kl__walk *walk);
/* Returns the completed fraction of the phases and shards, from 0 to 1. */
double kl__walk_progress(const struct kl__walk *walk);
/* Deletes the position of a walk that will not be resumed. */
void kl__walk_forget(struct kl_batch *batch, enum kl__walk_kind kind, uint64_t number);

#endif
