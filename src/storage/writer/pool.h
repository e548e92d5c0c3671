/* The engine's state on event loops and query threads. */
#ifndef KL_STORAGE_WRITER_POOL_H
#define KL_STORAGE_WRITER_POOL_H

#include "storage/writer/writer.h"

struct kl_engine_loop {
    struct kl_engine *engine;
    struct kl_engine_loop *next; /* next entry in engine->activity.loops; protected by engine->activity.loops_lock */
    struct kl_loop *loop;
    struct kl_read_queue *reads; /* the requests that wait for a read barrier; see raft/read_queue.h */
    struct kl_plan_cache *cache;
    struct kl_arena scratch;
    struct kl__row_cache *rows;
    size_t plans_counted;
    /* The recent attempts to run triggers on a writer thread, by a hash of the table and the kind of write. */
    struct kl__costly_triggers {
        uint8_t to_bypass;   /* number of writes that start in the query pool before the next attempt */
        uint8_t next_bypass; /* that number if the next attempt is abandoned */
    } costly_triggers[1024];
    _Atomic uint64_t abandoned_writes; /* attempts that moved from a writer thread to the pool; any thread reads it */
    struct kl_cat *cat; /* latest catalog snapshot seen, cached so that statements need not lock the catalog */
};
/* State of a query pool thread. */
struct kl__worker {
    struct kl_engine *engine;
    struct kl_plan_cache *cache;
    struct kl_arena scratch;
};
/* Starts the query pool and the single-threaded pools for index builds and for the partition cache. */
void kl__pools_start(struct kl_engine *e);
/* Creates the state for a thread that runs queries. Free it with kl__worker_free. */
struct kl__worker *kl__worker_new(struct kl_engine *e);
/* Charges the worker's scratch memory to `charge`, which may be NULL, until kl__worker_end. */
void kl__worker_begin(struct kl__worker *w, struct kl_charge *charge);
/* Resets the worker's scratch memory and stops charging for it. */
void kl__worker_end(struct kl__worker *w);
/* Frees the worker. Accepts NULL. */
void kl__worker_free(struct kl__worker *w);

#endif
