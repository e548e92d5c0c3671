/* Declarations that the garbage list (garbage.c), its sweeps (garbage_sweep.c) and the storages' tokens share. */
#ifndef KL_STORAGE_FILES_GARBAGE_INTERNAL_H
#define KL_STORAGE_FILES_GARBAGE_INTERNAL_H

#include "storage/files/garbage.h"

#define KL__GARBAGE_KEY_BYTES 11 /* the key of a record that does not wait */
/* Follows the shard in the key of a waiting record. */
#define KL__GARBAGE_WAITS KL_S("\xff\xff\xff\xff\xff\xff\xff\xff")

/* A garbage record. The times are 0 unless it waits. */
struct kl__garbage {
    const char *storage_id, *path;
    bool is_deleted; /* only the bucket's old versions of the file remain */
    int64_t due_s;   /* when the file should be gone */
    int64_t next_s;  /* when a sweep may try that */
};
/* Decodes a record into strings that point into `value`. Returns false if it is corrupt, or is that of a token. */
bool kl__garbage_decode(struct kl_slice key, struct kl_slice value, struct kl__garbage *ret);
/* Adds a record to the shard's batch, on its writer thread. */
void kl__garbage_put_record(struct kl__writer *w, struct kl__shard *s, const struct kl__garbage *g);
/* Deletes the record with this key in the shard's batch, on its writer thread. */
void kl__garbage_delete_record(struct kl__writer *w, struct kl__shard *s, struct kl_slice key);

/* The files of one storage that the last background sweep has left, although they were due. */
struct kl__garbage_backlog {
    uint64_t n_files;
    int64_t since_s;
    char reason[480];
};

struct kl__garbage_state {
    int64_t started_us;
    bool is_local_shared; /* see kl__storage_is_shared */
    bool has_pruned;      /* the file cache was pruned since the start; used only by that timer */
    /* The leadership that kl__garbage_catch_up has last seen, and its monotonic times; used only by that timer. */
    struct {
        int64_t first_id, begun_ms, next_ms;
    } catch_up;
    pthread_mutex_t lock;
    struct kl_map backlogs; /* storage id -> owned struct kl__garbage_backlog; protected by lock */
};
/* Creates an engine's state, which kl__garbage_state_free frees. */
struct kl__garbage_state *kl__garbage_state_new(const struct kl_engine *e);
/* Frees the state and its backlogs. */
void kl__garbage_state_free(struct kl__garbage_state *g);
/* Returns the engine's state (storage_health.c). Any thread. */
struct kl__garbage_state *kl__garbage_state_of(struct kl_engine *e);
/* Replaces the backlogs with the map, and takes over its contents. Any thread. */
void kl__garbage_set_backlogs(struct kl__garbage_state *g, struct kl_map backlogs);

#endif
