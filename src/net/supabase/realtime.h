/* The WebSocket of Supabase's Realtime clients. Everything runs on the connection's event loop.
 *
 *     socket          one connection, whose live query client serves only as its output queue
 *       channel       one join, with its own login and its own live query client
 *         binding     one element of `postgres_changes`, with an observer (live/observer.h)
 *         outbox      its broadcasts and its presence, until they have been written
 *         permit      for a private channel, the caller's rights, and the messages that wait for their confirmation
 *     room            the channels of one topic, to which it delivers those of all nodes
 *
 * Limits apply to a *payer*, which is a user, the secret key, or the address of a visitor without a login.
 *
 * A channel that ends is only marked. The socket frees it at the end of the current or the next event, so that the
 * callback of an observer can end it. */
#ifndef KL_NET_SUPABASE_REALTIME_H
#define KL_NET_SUPABASE_REALTIME_H

#include "live/observer.h"
#include "net/supabase/supabase.h"
#include "net/ws/ws.h"
#include "sql/exec/channel_call.h"
#include "supabase/phoenix.h"

#include <inttypes.h>

#define KL_NET__REALTIME_ARENA_BYTES ((size_t)4 << 20) /* memory for handling one message */
#define KL_NET__HANDOVER_MS 2000 /* time for replacing the subscriptions of a channel whose caller has changed */
#define KL_NET__CONFIRMED "is_confirmed" /* marks a join that the server repeats for a channel that awaited its token */
#define KL_NET__PRIVATE_ONLY "permission denied: channels must be private, because supabase.public_channels is off"
#define KL_NET__ANON_DENIED "permission denied for the role anon; log in, or set supabase.public_access"

/* Upper bounds of the bytes that each sender has in a socket's output queue. Empty while that queue is empty. */
struct kl_net__senders {
    struct kl_map current, previous; /* the id of a caller -> bytes, as an integer */
    size_t queued_since;             /* all bytes that have been queued since `current` began */
};

struct kl_net__socket {
    struct kl_net__protocol_ws base;
    enum kl_phoenix_version version;
    enum kl_net__api_key key;
    LIST_HEAD(, kl_net__channel) channels; /* owned */
    size_t n_channels, n_bindings;
    struct kl_net__senders senders;
    bool has_ended_channels, has_new_callers;
    bool owes_presence_state;       /* a channel needs that message once the client has read its output */
    bool has_paused_permits;        /* see kl_net__permit_resume */
    bool is_routed;                 /* a user's token has chosen the Raft group that serves the connection */
    int64_t missed_ms;              /* time at which a channel last failed because it had missed broadcasts, or 0 */
    char *unresolved;               /* the message whose token waits for its identity provider, or NULL; owned */
    struct kl_buf after_unresolved; /* replayed messages that follow it, each with a length prefix */
};

/* The caller of a channel, which is a user or else a key. */
struct kl_net__caller {
    struct kl_net__login *login; /* owned; NULL for a key */
    enum kl_net__api_key key;
};

enum kl_net__message_kind {
    KL_NET__LOSSY_BROADCAST,     /* from a client of a public channel; a recipient can miss it silently */
    KL_NET__COMMITTED_BROADCAST, /* from a transaction; a recipient that misses it must join again */
    KL_NET__PRESENCE_DIFF,
    KL_NET__PRESENCE_STATE,
};

/* A part of one of a payer's counters on this node. A zeroed one is empty. */
struct kl_net__usage {
    char *key; /* owned */
    size_t amount;
};

struct kl_net__channel {
    LIST_ENTRY(kl_net__channel) link;
    struct kl_net__socket *socket;
    struct kl_net__caller caller;
    struct kl_net__usage usage;            /* counts this channel */
    char *topic, *join_ref, *ref, *config; /* owned copies from the join; all but the topic are JSON or empty */
    enum {
        KL_NET__CHANNEL_AWAITS_TOKEN, /* has no caller, room or subscription, and is replaced when its token arrives */
        KL_NET__CHANNEL_JOINING,
        KL_NET__CHANNEL_JOINED,
        KL_NET__CHANNEL_ENDED,
    } state;
    bool is_confirmed;            /* the client has received the response to its join */
    struct kl_buf early_messages; /* those that have preceded the token, each with a length prefix */
    struct kl_delayed failure;    /* see kl_net__channel_fail_later */
    const char *failure_reason;   /* static; NULL unless that timer is set */
    int64_t failure_ms;           /* the time of the failure, which can be later than the timer */
    uint64_t lossy_sender;        /* the only sender of the broadcasts that it has missed, or else KL_NET__TRUSTED */

    struct kl_net__binding *bindings; /* owned */
    size_t n_bindings;
    /* After a change of the caller, `previous` keeps its subscriptions until those of `client` have replaced them. */
    struct kl_live_client *client, *previous;
    struct kl_net__planning planning; /* starts the subscriptions of `client` */
    size_t n_planned;                 /* number of bindings that it has handled */
    size_t n_unacknowledged;          /* includes one for `planning` until that is complete */
    bool has_new_caller;              /* the caller has changed since `client` was created */
    /* time until which subscriptions of an earlier caller may deliver changes; 0 if there are none */
    int64_t handover_until_ms;

    bool is_private;
    struct kl_net__permit *permit; /* owned; NULL unless it is private */
    char *token;                   /* with a permit: the token for its writes, or empty for the socket's key; owned */
    int64_t joined_ns;             /* it receives no broadcast that has reached its room earlier */

    char id[33];        /* 128 random bits in hexadecimal */
    char *presence_key; /* owned; if it is empty, the id is used */
    struct kl_net__room *room;
    LIST_ENTRY(kl_net__channel) in_room;
    struct kl_net__outbox *outbox; /* NULL until it is needed */
    bool receives_own, wants_ack, wants_presence, has_presence_state;
    struct kl_net__planning state_job; /* sends presence_state */
    uint64_t state_version;            /* the latest change of a presence that this state included */
};

/* Returns the channel's topic without its prefix. */
static inline struct kl_slice kl_net__channel_name(const struct kl_net__channel *c) {
    return kl_slice_from(kl_slice_str(c->topic), KL_PHOENIX_TOPIC_PREFIX.len);
}

/* ==== realtime_limits.c ==== */
/* Returns the user, the role and the claims of a caller, which are borrowed. */
struct kl_session kl_net__caller_session(const struct kl_net__caller *caller);
/* Returns the name of a caller's payer, which must be freed. */
char *kl_net__caller_payer(const struct kl_net__socket *s, const struct kl_net__caller *caller);
/* Sets `u` to `amount` of a counter of the channel's payer. Returns false and changes nothing if that counter would
 * exceed `limit`, where 0 means no limit. */
bool kl_net__usage_set(
    struct kl_net__usage *u, const struct kl_net__channel *c, const char *counter, size_t amount, size_t limit);
/* Lowers `u` to `amount`. With 0, this frees its memory. */
void kl_net__usage_reduce(struct kl_net__usage *u, struct kl_net__loop *l, size_t amount);
/* Counts a broadcast or a presence of `bytes` as queries of the channel's caller, or returns KL_E_RATE_LIMIT. */
enum kl_rc kl_net__channel_check_rate(const struct kl_net__channel *c, size_t bytes, struct kl_err *err);
/* Counts further queries for the size and the number of messages that have been accepted as one query. */
void kl_net__charge_messages(
    struct kl_net *n, const struct kl_session *session, const struct kl_ip *ip, size_t n_messages, size_t bytes);

/* ==== realtime_send.c ==== */
/* Sends queued output, unless the connection is closing. */
void kl_net__socket_flush(struct kl_net__socket *s);
/* Counts a broadcast or a change of presences toward its sender's share of the queue, or returns false. */
bool kl_net__socket_reserve(struct kl_net__socket *s, uint64_t sender, size_t bytes);
/* Returns true if the client can now receive a presence_state of this size. */
bool kl_net__socket_accepts(struct kl_net__socket *s, size_t bytes);
/* Responds to a message with the status ok. `response` is a JSON object. */
void kl_net__socket_reply(struct kl_net__socket *s, const struct kl_phoenix_message *to, struct kl_slice response);
/* Responds to a message with the status error. */
void kl_net__socket_reject(struct kl_net__socket *s, const struct kl_phoenix_message *to, const char *reason);
/* Rejects a join for which no channel exists. If its client has already received a response, it must join again. */
void kl_net__socket_reject_join(struct kl_net__socket *s, const struct kl_phoenix_message *join, const char *reason);
/* Returns the topic and the references of the channel's join, which are borrowed. */
struct kl_phoenix_message kl_net__channel_join_message(const struct kl_net__channel *c);
/* Sends a `system` message. */
void kl_net__channel_notify(struct kl_net__channel *c, const char *extension, const char *status, const char *text);
/* Ends a channel without a message. Like the next two functions, it does nothing if the channel has ended. */
void kl_net__channel_end(struct kl_net__channel *c);
/* Ends a channel with an error, after which the client joins again. */
void kl_net__channel_fail(struct kl_net__channel *c, const char *reason);
/* Does the same after a delay, or after that of an earlier call if it ends later. `reason` must be static. */
void kl_net__channel_fail_later(struct kl_net__channel *c, int64_t delay_ms, const char *reason);
/* Ends a channel permanently. `reason` is NULL if the client has requested that. */
void kl_net__channel_close(struct kl_net__channel *c, const char *reason);
/* Takes ownership of a new login, and sets has_new_caller if the subscriptions must be replaced. */
void kl_net__channel_replace_caller(struct kl_net__channel *c, struct kl_net__caller caller);
/* Renews the claims, or ends the channel if its login is no longer valid. Returns false if the channel has ended. */
bool kl_net__channel_check(struct kl_net__channel *c);
/* Sends an encoded message if the channel is joined and its login is valid. Fails the channel of a slow client. */
void kl_net__channel_deliver(struct kl_net__channel *c, const struct kl_buf *message);
/* Records that the channel has not received a message. It then gets the presences again, or must join again. */
void kl_net__channel_miss(struct kl_net__channel *c, enum kl_net__message_kind kind, uint64_t sender);
/* Sends a broadcast or presences that the caller may receive, or else calls kl_net__channel_miss. All but a
 * committed broadcast have already been counted by kl_net__socket_reserve or kl_net__socket_accepts. */
void kl_net__channel_send_admitted(
    struct kl_net__channel *c, enum kl_net__message_kind kind, uint64_t sender, struct kl_slice payload);

/* ==== realtime_permit.c ==== */
/* Creates the permit of a channel that has a caller. It allows nothing before its first result. */
struct kl_net__permit *kl_net__permit_new(const struct kl_net__channel *c);
void kl_net__permit_free(struct kl_net__permit *p); /* Frees a permit and its messages. Accepts NULL. */
/* Returns true if the caller has a right. A public channel, whose permit is NULL, has all rights. */
bool kl_net__permit_allows(const struct kl_net__permit *p, enum kl_channel_access right);
/* Holds all messages until kl_net__permit_subscribe has completed. Call it when the channel gets a new client. */
void kl_net__permit_suspend(struct kl_net__permit *p);
/* Subscribes with c->client, and counts the result in c->n_unacknowledged. */
void kl_net__permit_subscribe(struct kl_net__channel *c);
/* Continues to send confirmed messages that have waited for space in the socket's queue. Accepts a public channel. */
void kl_net__permit_resume(struct kl_net__channel *c);
/* Handles a message of a live query client of the channel. Returns false if it is an error, or is for a binding. */
bool kl_net__permit_read(struct kl_net__channel *c, const struct kl_live_client *from, struct kl_slice json);
/* Copies a message, and later passes it to kl_net__channel_send_admitted. Returns false if the memory is lacking. */
bool kl_net__permit_hold(
    struct kl_net__channel *c, enum kl_net__message_kind kind, uint64_t sender, struct kl_slice payload);

/* ==== realtime_room.c ==== */
/* Sets c->room. Unless that room is ready, it later calls `on_ready` or fails the channel. */
void kl_net__room_enter(struct kl_net__channel *c, void (*on_ready)(struct kl_net__channel *c));
bool kl_net__room_is_ready(const struct kl_net__room *room); /* Returns true once the room receives broadcasts. */
/* Returns the caller to which the loop's scheduler charges the room's committed broadcasts. */
uint64_t kl_net__room_caller(const struct kl_net__room *room);
/* Returns the size of the room's presences, as far as they have been loaded. */
size_t kl_net__room_presence_bytes(const struct kl_net__room *room);
/* Returns true if many messages of a caller have waited for long on the event loop of this room. */
bool kl_net__room_is_sender_behind(const struct kl_net__room *room, uint64_t caller);
/* Sends presence_state now or later, if the channel has joined, wants it and does not have it. */
void kl_net__room_send_state(struct kl_net__channel *c);
void kl_net__room_leave(struct kl_net__channel *c); /* Removes the channel from its room, which this may free. */

/* ==== realtime_write.c ==== */
/* The column `channel` starts with the sender's kl_net__caller_id, to which every node charges the delivery. */
#define KL_NET__SENDER_FORMAT "%016" PRIx64
#define KL_NET__SENDER_LEN 16
/* The body for this path: kind u8 | user | `channel` | topic | payload | presence key, each with a length prefix. */
#define KL_NET__REALTIME_WRITE_PATH "/realtime/v1/write"
enum kl_net__realtime_write {
    KL_NET__BROADCAST,
    KL_NET__TRACK,
    KL_NET__UNTRACK,
    KL_NET__PRIVATE_BROADCAST, /* the request for this and the next kind has the caller's key and token */
    KL_NET__PRIVATE_TRACK,
    KL_NET__PRIVATE_UNTRACK,
};
void kl_net__realtime_write(struct kl_net__request *r);     /* Handles that path, which only an outbox may request. */
void kl_net__realtime_broadcast(struct kl_net__request *r); /* Handles POST /realtime/v1/api/broadcast. */

/* ==== realtime_outbox.c ==== */
/* Queues a `broadcast` or `presence` message, and responds to it later if the client expects that. */
enum kl_rc kl_net__outbox_send(struct kl_net__channel *c, const struct kl_phoenix_message *m, struct kl_err *err);
/* Deletes the presence, and frees the outbox after its last write. Accepts NULL. */
void kl_net__outbox_close(struct kl_net__outbox *o);

/* ==== realtime_channel.c ==== */
/* Adds a channel to the socket, and responds to the join once it receives changes. Takes ownership of the login. */
void kl_net__channel_join(
    struct kl_net__socket *s, const struct kl_phoenix_message *m, struct kl_net__caller caller, struct kl_slice token);
/* Responds to a join whose client has not sent its user's token yet, and adds a channel that waits for that. */
void kl_net__channel_await_token(struct kl_net__socket *s, const struct kl_phoenix_message *m);
/* Replaces the caller without losing a change. Takes ownership of the login. */
void kl_net__channel_set_caller(struct kl_net__channel *c, struct kl_net__caller caller, struct kl_slice token);
/* Completes the join, or replaces the subscriptions of an earlier caller, unless some have not started yet. */
void kl_net__channel_advance(struct kl_net__channel *c);
/* Removes a channel from its socket, and frees it. */
void kl_net__channel_free(struct kl_net__channel *c);

/* ==== realtime_socket.c ==== */
void kl_net__realtime_upgrade(struct kl_net__request *r); /* Handles GET /realtime/v1/websocket. */

#endif
