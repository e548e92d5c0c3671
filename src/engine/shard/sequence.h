/* The counters of SERIAL and identity columns, one for each partition (docs/adr/059).
 *
 * A counter lives in the leader's memory, outside of every transaction: those who insert at the same time never meet,
 * and an id that is not committed leaves a gap. Each commit that has drawn from it writes where it stands then:
 *
 *   idx   scope | table id u32 | 's' | column id u32   -> i64 le since_us of its sequence | i64 le value | u8 is taken
 *
 * The record lies in the partition's own range of keys: it is replicated, backed up, restored, dropped and erased with
 * the rows. Only the shard's writer puts it, so that a later one is never lower. Any thread, unless noted. */
#ifndef KL_ENGINE_SHARD_SEQUENCE_H
#define KL_ENGINE_SHARD_SEQUENCE_H

#include "engine/shard/writer.h"

/* Names one. */
struct kl__counter_ref {
    const struct kl_table *table;
    const struct kl_column *column;
    struct kl_scope scope;
};

struct kl__counters *kl__counters_new(void);
void kl__counters_free(struct kl__counters *all); /* accepts NULL */
void kl__counters_sweep(struct kl_engine *e);     /* a timer: forgets those that nobody uses */
void kl__counters_forget(struct kl_engine *e, const struct kl_scope *scope); /* its records are gone */

/* The next id. The counter is in *held afterwards. own: the batch of a transaction, or NULL. KL_E_TYPE: there is none
 * left. */
enum kl_rc kl__counter_next(struct kl_engine *e, const struct kl__counter_ref *ref, struct kl_batch *own,
    struct kl__held_counters *held, int64_t *ret, struct kl_err *err);
/* The next id is `value`, or with is_taken the one after it. */
enum kl_rc kl__counter_set(struct kl_engine *e, const struct kl__counter_ref *ref, struct kl_batch *own,
    struct kl__held_counters *held, int64_t value, bool is_taken, struct kl_err *err);
/* It begins anew for the transaction of this batch, and for everybody when that commits. */
enum kl_rc kl__counter_restart(struct kl_engine *e, const struct kl__counter_ref *ref, struct kl_batch *own,
    struct kl__held_counters *held, struct kl_err *err);

uint16_t kl__counter_shard(const struct kl__counter *c);
/* Puts its record into the shard's batch, unless its sequence is no longer in `cat`. own: the batch of a transaction
 * that commits, or NULL. On the shard's writer. */
void kl__counter_store(
    struct kl_engine *e, struct kl__counter *c, const struct kl_cat *cat, struct kl__shard *s, struct kl_batch *own);
void kl__counters_release(struct kl__held_counters *held); /* which is empty then */

#endif
