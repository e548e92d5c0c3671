/* The set of users who are being erased, and the open results for which their erasures wait. */
#ifndef KL_STORAGE_WRITER_ERASED_H
#define KL_STORAGE_WRITER_ERASED_H

#include "storage/writer/writer.h"

/* Creates an empty set of users who are being erased. Free it with kl__erased_free. */
struct kl__erased *kl__erased_new(void);
void kl__erased_free(struct kl__erased *x); /* Frees the set. Accepts NULL. */
/* Marks the user's erasure as started (erased is true) or finished (erased is false). */
void kl__erased_set(struct kl_engine *e, struct kl_slice user, bool erased);
/* Returns the time of the last kl__erased_set (kl_clock_mono_ns), or 0. Any thread. */
int64_t kl__erased_changed_ns(const struct kl_engine *e);
/* Records that no new query can read the user's rows. Only the first call during an erasure has an effect. */
void kl__erased_mark_removed(struct kl_engine *e, struct kl_slice user);
/* Forgets erasures that finished a minute before before_ns (kl_clock_mono_ns). No request that began before before_ns
 * may still be running. */
void kl__erased_forget(struct kl_engine *e, int64_t before_ns);
/* Returns true if an erasure of the user is in progress. Costs one atomic read if the set is empty. Any thread. */
bool kl__is_erased(const struct kl_engine *e, struct kl_slice user);
/* Returns true if an erasure of the user is in progress or finished after since_ns (kl_clock_mono_ns). The name may
 * belong to a new user by then, so a request that began earlier must not write as this user. */
bool kl__is_erased_since(const struct kl_engine *e, struct kl_slice user, int64_t since_ns);
/* Returns true if, after since_ns, an erasure has begun or has removed the rows of any user who matches the pattern
 * (kl_acts_for_user). */
bool kl__any_erased_since(const struct kl_engine *e, struct kl_slice pattern, int64_t since_ns);

/* Records the start (kl_clock_mono_ns) of the oldest statement whose rows a connection still holds, or 0 if it holds
 * none. Returns the time since which an erasure has waited for those rows, or 0. Any thread. */
int64_t kl__results_track(struct kl_engine *e, const void *connection, int64_t oldest_ns);
/* Returns true if any connection holds a result from before this time, and notifies those connections. Any thread. */
bool kl__results_recall(struct kl_engine *e, int64_t before_ns);

#endif
