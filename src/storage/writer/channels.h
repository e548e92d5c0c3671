/* Notifications on channels with arbitrary names, which pg_notify() sends and LISTEN receives (ADR 063).
 *
 * Administrators and service accounts without FOR share the *backend channels*, which triggers and SECURITY DEFINER
 * functions use too. Every other account has its own. A transaction collects its notifications, and the writer thread
 * delivers them after the commit, in one batch for each set of channels. The relay carries batches to followers.
 * Nothing is stored.
 *
 *     collected   sender | 0 | for each notification: 'b' (backend) or 'o' (own) | channel | 0 | payload | 0
 *     batch       account | 0 | minimum role u8 | owner | 0 | for each notification: channel | 0 | payload | 0 */
#ifndef KL_STORAGE_WRITER_CHANNELS_H
#define KL_STORAGE_WRITER_CHANNELS_H

#include "storage/writer/shard.h"

#define KL_CHANNEL_BYTES_MAX 255

struct kl__channels;
struct kl__writer;
struct kl_channel_listener;
/* Receives the notifications of one transaction, on all channels of the account. They are borrowed during the call. */
typedef void kl_notifications_fn(void *ctx, struct kl_slice notifications);

/* Starts calling `receive` on the event loop for the notifications of the session's actor. */
struct kl_channel_listener *kl_engine_listen(
    struct kl_engine *e, const struct kl_session *s, struct kl_loop *loop, kl_notifications_fn *receive, void *ctx);
/* Ends and frees a listener. Call it on the listener's event loop. Accepts NULL. */
void kl_engine_unlisten(struct kl_channel_listener *l);
/* Consumes the first of the notifications. Returns false if none is left. */
bool kl_next_notification(struct kl_slice *notifications, struct kl_slice *ret_channel, struct kl_slice *ret_payload);

struct kl__channels *kl__channels_new(void);      /* Creates an empty registry of listeners. */
void kl__channels_free(struct kl__channels *all); /* Frees the registry. Accepts NULL. */
/* Checks a notification, and adds it to the transaction of the private writer `own`. */
enum kl_rc kl__notification_add(struct kl__writer *own, const struct kl_session *s, struct kl_slice channel,
    struct kl_slice payload, struct kl_err *err);
/* The listeners on backend channels that may receive a transaction's notifications. It starts zeroed. */
struct kl__audience {
    enum kl_role min_role;
    struct kl_slice owner; /* a service account that is included despite its role; borrowed, and may be empty */
};
/* Removes the accounts that may not act for `user`. Reads that user's role from the store. */
enum kl_rc kl__audience_restrict(struct kl__audience *a, struct kl_engine *e, struct kl_slice user, struct kl_err *err);
/* Returns the account that has added notifications to the private writer `own`, or an empty slice. */
struct kl_slice kl__notifications_sender(const struct kl__writer *own);
/* Adds the distinct notifications of the private writer `own` to the pending commit of the writer thread w. */
enum kl_rc kl__notifications_commit(
    struct kl__writer *w, const struct kl__writer *own, const struct kl__audience *a, struct kl_err *err);
/* Delivers the notifications of a writer thread's commit, or discards them if it has failed. */
void kl__notifications_end(struct kl__writer *w, bool committed);
/* Delivers a sequence of length-prefixed batches to the listeners on this node. Any thread. */
void kl__notifications_deliver(struct kl_engine *e, struct kl_slice batches);

#endif
