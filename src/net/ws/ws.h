/* WebSocket connections. ws.c, ws_messages.c and ws_timer.c call each other. */
#ifndef KL_NET_WS_WS_H
#define KL_NET_WS_WS_H

#include "net/core/internal.h"

#define KL_NET__STREAMS KL_S("/v1/streams/") /* path prefix of the Durable Streams protocol (durable.h) */

/* ==== ws_send.c: WebSocket output ==== */
struct kl_net__ws {
    struct kl_net__transport transport;
    struct kl_net__link link;      /* entry in loop->wheel */
    struct kl_live_client *client; /* live query client; NULL unless the connection is currently authenticated */
    struct kl_net__login *login;   /* NULL until authenticated */
    struct kl_ws_parser *parser;   /* parser of a partly received message; NULL between messages */
    struct kl_net__ws_out *out;    /* unsent output, or NULL */
    /* messages that wait for a read barrier, for an OIDC provider or for an earlier message's planning, or NULL */
    struct kl_net__ws_queue *queue;
    struct kl_ip ip;
    uint32_t since_s; /* time at which the server began to wait for authentication or for the peer's close frame */
    /* times of the last input and the last ping; like since_s, in seconds since the server started */
    uint32_t received_s, pinged_s;
    uint32_t rate_s; /* last second of the period in which messages are being counted */
    int32_t rate_n;  /* messages received in that period, less the credit for paused input */
    bool local : 1;
    bool gzip : 1;        /* the client requested compression; clients that expect plain JSON never get it */
    bool no_gzip : 1;     /* the URL disabled compression, which overrides the `authenticate` message */
    bool proxied : 1;     /* the client is behind a proxy */
    bool closing : 1;     /* the server's close frame has been queued */
    bool peer_closed : 1; /* further input from the peer is ignored */
    bool ended : 1;       /* all output has been sent; waiting for the peer to disconnect */
    bool dead : 1;
    bool consumes : 1;      /* the connection has an entry in loop->consumers */
    bool reads_streams : 1; /* the connection has an entry in loop->stream_reads */
    bool moves : 1;         /* the client can reconnect to another server when requested; counted in net->n_moving */
    bool has_proxy : 1;     /* another Raft group serves the connection, which has an entry in loop->proxies */
    bool forwarded : 1;     /* the peer is another node's proxy */
    bool is_pinned : 1;     /* `group` serves the connection, regardless of its user */
    bool has_protocol : 1;  /* the connection is the start of a struct kl_net__protocol_ws */
    bool sends_pings : 1;   /* the client has sent a `ping`, or a `sync` with the id 0 */
    bool was_pinged : 1;    /* the latest input had such a `sync` */
    bool has_several_users : 1; /* `login` is only the newest one; set it before kl_net__ws_replace_login */
    uint8_t group;
};
/* Handlers that replace the messages and the authentication of the native protocol. */
struct kl_net__ws_protocol {
    void (*message)(struct kl_net__ws *ws, struct kl_slice text);
    bool (*binary_to_text)(struct kl_slice bytes, struct kl_buf *out); /* returns false for an invalid message */
    void (*resolved)(struct kl_net__ws *ws); /* called when kl_net__ws_await_resolution completes or fails */
    void (*recheck)(struct kl_net__ws *ws);  /* replaces kl_net__ws_recheck */
    /* Called after each event, and before the connection is freed. Must free everything once ws->client is NULL. */
    void (*clean_up)(struct kl_net__ws *ws);
};
/* A connection with such handlers. It has a live query client even without a login. */
struct kl_net__protocol_ws {
    struct kl_net__ws ws;
    const struct kl_net__ws_protocol *protocol;
    const char *target; /* the static path and query that a proxy requests */
    bool is_admitted;   /* the timeout for authentication no longer applies; set at the start for a backend */
};
/* Returns the handlers of a connection that has `has_protocol` set. */
static inline const struct kl_net__ws_protocol *kl_net__ws_protocol(const struct kl_net__ws *ws) {
    return ((const struct kl_net__protocol_ws *)ws)->protocol;
}

/* Queues a WebSocket frame ahead of the queued live query messages. It is sent by the next flush. */
void kl_net__ws_put(struct kl_net__ws *ws, enum kl_ws_opcode opcode, struct kl_slice payload);
/* Works like kl_net__ws_put for a message of any size, which is charged to the user of ws->login. Marks the connection
 * as dead if that user's budget has no space. */
void kl_net__ws_put_relayed(struct kl_net__ws *ws, enum kl_ws_opcode opcode, struct kl_slice payload);
/* Queues a close frame with the given code and reason. */
void kl_net__ws_put_close(struct kl_net__ws *ws, uint16_t code, const char *reason);
/* Sends one batch of frames unless the socket is full. May mark the connection as dead. */
void kl_net__ws_flush(struct kl_net__ws *ws);
/* Sends one batch of frames when the socket has become writable again. */
void kl_net__ws_resume_send(struct kl_net__ws *ws);
/* Discards and frees all unsent output. */
void kl_net__ws_drop_output(struct kl_net__ws *ws);
/* Closes the connection's live query client, and ends its subscriptions, topic consumers and reads of streams. */
void kl_net__ws_drop_client(struct kl_net__ws *ws);
/* Returns the number of seconds since the server started. */
uint32_t kl_net__now_s(const struct kl_net__loop *l);

/* ==== ws_planning.c: the budgets for planning subscriptions and for delivering broadcasts ==== */
/* A job, such as the subscriptions of one message. The owner sets the first three fields, and zeroes the others. */
struct kl_net__planning {
    uint64_t caller; /* the result of kl_net__caller_id */
    /* Plans at most one subscription, and returns true if more remain. Must not free the job or its connection. */
    bool (*step)(struct kl_net__planning *job);
    void (*done)(struct kl_net__planning *job); /* called after the last step of a job that has waited */
    struct kl_net__link link;
    int64_t steps;
};
/* Creates the loop's scheduler. The caller frees it after the loop has stopped. */
struct kl_net__planner *kl_net__planner_new(struct kl_net__loop *l);
/* Frees the planner. Accepts NULL. */
void kl_net__planner_free(struct kl_net__planner *p);
/* Runs steps while the budgets allow it. Returns true if the job is complete, and false if it continues later. */
bool kl_net__planning_start(struct kl_net__loop *l, struct kl_net__planning *job);
bool kl_net__planning_is_waiting(const struct kl_net__planning *job); /* Returns true if the job continues later. */
/* Removes a job without calling `done`. Has no effect unless the job is waiting. */
void kl_net__planning_cancel(struct kl_net__planning *job);
/* Fails if the job has exceeded the budget of a message, in which case its step must reject the subscription. */
enum kl_rc kl_net__planning_check(const struct kl_net__planning *job, struct kl_err *err);
/* Returns true if the caller may do planning that cannot wait. It must then call kl_net__planning_charge. */
bool kl_net__planning_allows(struct kl_net__loop *l, uint64_t caller);
#define KL_NET__PLANNING_EXHAUSTED "too much time was spent on planning subscriptions; try again"
/* Charges planning that began at the monotonic time `start_ns` and has just ended. */
void kl_net__planning_charge(struct kl_net__loop *l, uint64_t caller, int64_t start_ns, int64_t cpu_ns);

/* ==== ws_consume.c: topic consumers on a WebSocket ==== */
/* Starts a topic consumer, replacing any consumer with the same id. `request` supplies topic, group, partition, start
 * and max_held, and is copied. The connection must have a live query client. */
void kl_net__ws_consume(struct kl_net__ws *ws, struct kl_slice id, const struct kl_topic_request *request);
/* Submits an ACK or NACK for the consumer `id`. `request` supplies partition, offset, upto and delay_ms, and is
 * copied. */
void kl_net__ws_ack(struct kl_net__ws *ws, struct kl_slice id, const struct kl_topic_request *request);
/* Ends the consumer `id` if it exists. The messages that it holds are returned to its group. */
void kl_net__ws_end_consumer(struct kl_net__ws *ws, struct kl_slice id);
/* Ends all consumers of the connection. */
void kl_net__ws_end_consumers(struct kl_net__ws *ws);
/* Requests more messages for each idle consumer, unless the connection's output queue is full. */
void kl_net__ws_feed_consumers(struct kl_net__ws *ws);

/* ==== durable_reads.c: reads of durable streams on a WebSocket ==== */
/* Starts a read, and cancels any other with the same id. The connection must have a live query client. */
void kl_net__ws_read_stream(struct kl_net__ws *ws, const struct kl_msg_read_stream *m);
/* Cancels the read `id` if it exists. */
void kl_net__ws_end_read(struct kl_net__ws *ws, struct kl_slice id);
/* Cancels all reads of the connection. */
void kl_net__ws_end_reads(struct kl_net__ws *ws);
/* Queues more of the responses that wait for space in the connection's output queue. */
void kl_net__ws_feed_reads(struct kl_net__ws *ws);

/* ==== ws_timer.c: periodic checks of WebSockets ==== */
struct kl_net__wheel *kl_net__wheel_new(void); /* Creates an empty timer wheel. The caller frees it with free(). */
/* Starts the loop's WebSocket timer unless it is already running. */
void kl_net__ws_start_timer(struct kl_net__loop *l);
/* Frees the connection's login, takes ownership of `login`, which may be NULL, and updates the index by user. */
void kl_net__ws_replace_login(struct kl_net__ws *ws, struct kl_net__login *login);
/* Returns a recent monotonic time such that the loop's connections have been checked for all earlier user changes. */
int64_t kl_net__ws_users_checked_ms(const struct kl_net__loop *l);
/* Schedules the connection's next timeout check in the timer wheel. Call it after every change that brings a deadline
 * forward. */
void kl_net__ws_schedule(struct kl_net__ws *ws);
/* Calls `visit` for every WebSocket of the loop. `visit` may destroy the connection. */
void kl_net__ws_each(struct kl_net__loop *l, void (*visit)(struct kl_net__ws *ws));

/* ==== ws_proxy.c: WebSockets that another Raft group serves ==== */
/* The functions of ws.c that a proxy calls. */
struct kl_net__proxy_ops {
    void (*close)(struct kl_net__ws *ws, uint16_t code, const char *reason);
    void (*finish_event)(struct kl_net__ws *ws);
};
/* Connects to a node of the group, which authenticates the token again and then handles all messages. */
void kl_net__ws_proxy_start(
    struct kl_net__ws *ws, uint16_t group, struct kl_slice token, const struct kl_net__proxy_ops *ops);
/* Relays a message from the client. Like the next two functions, it requires ws->has_proxy. */
void kl_net__ws_proxy_send(struct kl_net__ws *ws, struct kl_slice text);
/* Pauses or resumes the other node's messages, depending on whether the client has unsent output. */
void kl_net__ws_proxy_pace(struct kl_net__ws *ws);
/* Closes the connection to the other node. */
void kl_net__ws_proxy_stop(struct kl_net__ws *ws);

/* ==== ws_messages.c: handling of incoming WebSocket messages ==== */
/* Handles a text message, or queues it until this node has caught up with the cluster. `limit` is the maximum message
 * size, from which the queue's limit is derived. */
void kl_net__ws_handle_message(struct kl_net__ws *ws, struct kl_slice text, size_t limit);
/* Starts fetching the keys and creating the account that an OIDC token needs, and queues later messages until that
 * completes. Closes the connection instead if its address has sent too many invalid tokens. */
void kl_net__ws_await_resolution(struct kl_net__ws *ws, struct kl_slice token);
/* Discards the queued messages of a connection that is being destroyed. */
void kl_net__ws_drop_queue(struct kl_net__ws *ws);
/* Queues an `error` message for the subscription `id`. */
void kl_net__ws_error(struct kl_net__ws *ws, struct kl_slice id, const char *code, const char *message);
/* Sends a retryable auth_error, and closes the connection. */
void kl_net__ws_auth_timed_out(struct kl_net__ws *ws);
/* Authenticates with a token from the upgrade request or from an `authenticate` message. Sends auth_success, or sends
 * auth_error and closes the connection. */
void kl_net__ws_authenticate(struct kl_net__ws *ws, struct kl_slice token);
/* Checks that the token has not expired and that the login is still valid. If not, notifies the client and may close
 * the connection. */
void kl_net__ws_recheck(struct kl_net__ws *ws);
/* Does the same only if the login is valid and has new claims, and then returns true. */
bool kl_net__ws_renew_claims(struct kl_net__ws *ws);

/* ==== ws.c: WebSocket handshake, input and shutdown ==== */
extern const struct kl_live_client_ops kl_net__ws_ops;
/* Returns whether an incomplete message is charged to the memory budget. */
bool kl_net__ws_holds_memory(const struct kl_net__ws *ws);
/* Returns whether the connection must be closed to free that memory; see kl_charge_is_evicted. */
bool kl_net__ws_is_evicted(struct kl_net__ws *ws);
/* Closes the connection and returns false if its address has exceeded the rate of invalid tokens. */
bool kl_net__ws_check_rejections(struct kl_net__ws *ws);
/* Counts a token that was rejected with `rc` against the address, after the same check. Call it after
 * sending the rejection. Valid tokens never count, because users share addresses. */
void kl_net__ws_count_rejection(struct kl_net__ws *ws, enum kl_rc rc);
/* Counts the connection for an authenticated caller. Closes it and returns false if the caller cannot have another. */
bool kl_net__ws_admit(struct kl_net__ws *ws, const struct kl_session *caller);
/* Sends the queued output, and destroys the connection if it is dead. Must be called at the end of every callback; `ws`
 * must not be used afterward. */
void kl_net__ws_finish_event(struct kl_net__ws *ws);
/* Queues a close frame and ends the connection's subscriptions and consumers. Idempotent. */
void kl_net__ws_close(struct kl_net__ws *ws, uint16_t code, const char *reason);
/* Asks a share of the clients that know other servers to move there within move.within_ms. */
void kl_net__ws_move(struct kl_net__loop *l, struct kl_net__move move);
/* Starts to close every WebSocket of the loop with code 1013 if kl_net__must_end_subscriptions requires it. */
void kl_net__ws_close_if_stale(struct kl_net__loop *l);
/* Starts to close every WebSocket of the loop with code 1001. */
void kl_net__ws_stop_all(struct kl_net__loop *l);
void kl_net__ws_hang_up(struct kl_net__loop *l); /* Destroys the loop's WebSockets that have no output left to send. */
/* Destroys all WebSockets of the loop immediately. */
void kl_net__ws_free_all(struct kl_net__loop *l);
/* Validates a handshake and responds to it. After a success, `upgraded` must call kl_net__ws_start. */
void kl_net__ws_accept(struct kl_net__request *r, void (*upgraded)(struct kl_net__request *r));
/* Moves the request's connection to a new WebSocket, takes ownership of that heap block, and ends the request. */
void kl_net__ws_start(struct kl_net__ws *ws, struct kl_net__request *r);
/* Handles GET /v1/ws. */
void kl_net__ws_upgrade(struct kl_net__request *r);

#endif
