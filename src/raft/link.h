/* Connections to the other nodes. Each pair of nodes has one connection, which the node with the lower id dials.
 *
 * link.c manages the sockets, frame.c encodes frames and messages, and hello.c implements the handshake that verifies
 * that two nodes belong to the same cluster. Everything must run on the thread of the event loop that was passed to
 * kl__links_new. */
#ifndef KL_RAFT_LINK_H
#define KL_RAFT_LINK_H

#include "raft/core.h"

#include <openssl/ssl.h>

#define KL__PROTOCOL 2    /* version 1 forwarded HTTP requests without TLS */
#define KL__NODE_MAX 1023 /* highest node id; also the mask that extracts the node id from a Raft id */
#define KL__PEERS_MAX 8
#define KL__ADDRESS_MAX 255
#define KL__PROBLEM_MAX 255 /* maximum length of a connection error message */

/* ---- hello.c: keys, the plaintext greeting, TLS, and the hello frame ---- */

#define KL__KEY_BYTES 32
#define KL__KEY_DIGEST_BYTES 8
struct kl__key {
    uint8_t bytes[KL__KEY_BYTES], name[KL__KEY_DIGEST_BYTES], secret_name[KL__KEY_DIGEST_BYTES];
};
struct kl__keys {
    struct kl__key list[2]; /* keys derived from the current and the previous secret */
};
/* Derives the connection keys from the secrets and the cluster id. `previous` may be empty. */
void kl__keys_init(struct kl__keys *k, const char *cluster_id, struct kl_slice secret, struct kl_slice previous);
/* Wipes the keys from memory. */
void kl__keys_deinit(struct kl__keys *k);

#define KL__GREETING_BYTES 40
#define KL__GREETING_REPLY_BYTES 8
/* Appends the plaintext greeting that the dialing node sends first. */
void kl__greeting_put(struct kl_buf *b, const struct kl__keys *k);
/* Checks a greeting and selects the key to use. Appends the reply to `b` even on failure, unless the greeting is not
 * from KalamDB. On failure, `err` describes the mismatch. */
enum kl_rc kl__greeting_reply(const struct kl__keys *k, struct kl_slice greeting, struct kl_buf *b,
    const struct kl__key **ret, struct kl_err *err);
/* Parses the reply to a greeting, and returns the key that it selects. On failure, `err` describes the mismatch. */
enum kl_rc kl__greeting_read_reply(
    const struct kl__keys *k, struct kl_slice reply, const struct kl__key **ret, struct kl_err *err);

/* Creates a TLS context for both dialing and accepting. Give each connection its struct kl__key with
 * SSL_set_app_data(). Returns NULL if OpenSSL fails. */
SSL_CTX *kl__tls_new(void);

/* Identifies a cluster and its generation. `number` is 0 until the cluster is bootstrapped. A recovery increments it
 * and replaces the lower half of `random`; the upper half identifies the cluster permanently. */
struct kl__incarnation {
    uint32_t number;
    uint64_t random;
};
/* Returns the part of an incarnation that identifies the cluster across recoveries. */
static inline uint32_t kl__cluster_of(const struct kl__incarnation *i) { return (uint32_t)(i->random >> 32); }
struct kl__hello {
    uint16_t node;
    uint64_t id; /* Raft id; its low bits are the node id */
    struct kl__incarnation incarnation;
    struct kl_slice rpc_addr, api_addr;
    bool has_data;          /* true if the node has a standalone server's data and has not joined a cluster yet */
    uint16_t newest_format; /* newest data format that the node's binary supports */
    uint64_t master_key, previous_master_key; /* fingerprints, or 0 */
    uint16_t group;
};
/* Appends the body of a hello frame, with which a node identifies itself after the TLS handshake, to `b`. */
void kl__hello_encode(struct kl_buf *b, const struct kl__hello *h);
/* Parses and validates the body of a hello frame. The addresses in `ret` point into `body`. */
enum kl_rc kl__hello_decode(struct kl_slice body, struct kl__hello *ret, struct kl_err *err);
/* Fails unless two nodes have the same master key, or none. A previous key also matches, so that the nodes can be
 * restarted with a new key one at a time. */
enum kl_rc kl__hello_check_master_keys(const struct kl__hello *a, const struct kl__hello *b, struct kl_err *err);

/* ---- frame.c ---- */

enum kl__frame_type {
    KL__FRAME_HELLO = 1,
    KL__FRAME_REFUSED = 2, /* body: the reason why the connection is rejected */
    KL__FRAME_PING = 3,
    KL__FRAME_PONG = 4,
    KL__FRAME_PART = 5, /* body: further bytes of the preceding AppendEntries message */
    /* body: a hello to request a connection for blocking calls (channel.h), or empty to accept the request */
    KL__FRAME_CHANNEL = 6,
    KL__FRAME_DUPLICATE_NODE = 7, /* body: a warning that another server uses the receiver's node id */
    /* A Raft message has the frame type 16 + raft_message_type. */
    KL__FRAME_RAFT = 16,
    /* Frame types from this value on are defined in node.h. */
    KL__FRAME_NODE = 32,
    KL__FRAME_NODE_END = 64,
};
#define KL__FRAME_HEAD 8
#define KL__FRAME_MAX (320u << 10)  /* maximum size of a frame body */
#define KL__PART_BYTES (256u << 10) /* maximum number of entry bytes in one frame */

struct kl__frame {
    uint8_t type;
    struct kl_slice body;
};
/* Appends the header of a frame whose body has `body_bytes` bytes. */
void kl__frame_head(struct kl_buf *b, uint8_t type, size_t body_bytes);
/* Parses the first frame of `*in` and advances `*in` past it. Returns KL_E_END if the frame is incomplete. */
enum kl_rc kl__frame_next(struct kl_slice *in, struct kl__frame *ret, struct kl_err *err);

/* Appends a Raft message, without the payloads of its entries, as the start of a frame body. */
void kl__message_encode(struct kl_buf *b, const struct kl__message *m);

struct kl__entry_head {
    struct kl_position at;
    uint32_t len;
    uint8_t type;
};
/* Reassembly state of an incoming Raft message, which spans several frames if its entries are large. A zeroed struct
 * means that no message is in progress. */
struct kl__arrival {
    struct kl__message message; /* the message; complete when `wanted` is 0 */
    size_t wanted;              /* number of entry bytes still to be received */
    struct kl__entry **entries;
    struct kl__entry_head *heads;
    unsigned done;       /* number of completely received entries */
    struct kl_buf bytes; /* received part of the first incomplete entry */
};
/* Starts reassembling a message from its first frame, discarding any previous one. Fails if the frame is malformed. */
enum kl_rc kl__arrival_begin(struct kl__arrival *a, const struct kl__frame *f, struct kl_err *err);
/* Adds the body of a KL__FRAME_PART frame to the message in progress. */
enum kl_rc kl__arrival_part(struct kl__arrival *a, struct kl_slice body, struct kl_err *err);
/* Returns an empty AppendEntries message to process as a heartbeat while the full message is still arriving, so that
 * large entries do not cause an election timeout. */
struct kl__message kl__arrival_heartbeat(const struct kl__arrival *a);
void kl__arrival_end(struct kl__arrival *a); /* Releases the message's entries and resets the state. */

/* ---- link.c ---- */

struct kl__links;

/* Callbacks. They are called from the event loop, never from inside one of the functions below. */
struct kl__links_ops {
    /* Validates the identity that a peer sent in its hello frame. Any result other than KL_OK rejects the peer, which
     * receives the message in `err`. May call kl__links_add. */
    enum kl_rc (*hello)(void *ctx, const struct kl__hello *peer, struct kl_err *err);
    /* called when a peer has been accepted, so that frames can be sent to it */
    void (*connected)(void *ctx, const struct kl__hello *peer);
    void (*message)(void *ctx, const struct kl__message *m); /* a Raft message has arrived from m->raft.server_id */
    /* a frame of type KL__FRAME_NODE or higher has arrived */
    void (*frame)(void *ctx, uint64_t from, const struct kl__frame *f);
    /* passes ownership of an accepted connection for blocking calls; see channel.h */
    void (*channel)(void *ctx, uint16_t from, bool is_group_call, int fd, SSL *ssl);
};

struct kl__link_peer {
    uint16_t node;
    const char *rpc_addr;
};
struct kl__links_options {
    struct kl_loop *loop;
    const struct kl__keys *keys;       /* pre-shared TLS keys; borrowed until kl__links_free */
    const struct kl__hello *self;      /* local identity; borrowed, and read again for each connection */
    const char *listen_addr;           /* NULL means self->rpc_addr; used only by kl__links_new */
    const struct kl__link_peer *peers; /* initial peers; copied by kl__links_new */
    size_t n_peers;
    const struct kl__links_ops *ops;
    void *ctx;
};
/* Creates the connection manager and binds the listening socket. No peer is dialed until
 * kl__links_start. */
enum kl_rc kl__links_new(const struct kl__links_options *o, struct kl__links **ret, struct kl_err *err);
/* Starts accepting connections and dialing peers. */
void kl__links_start(struct kl__links *l);
/* Closes all connections. Call this on the event loop's thread, or before the loop runs. */
void kl__links_stop(struct kl__links *l);
/* Frees the connection manager. Call this after the event loop has been freed. Accepts NULL. */
void kl__links_free(struct kl__links *l);

/* Adds a peer without an address, so it is not dialed yet. There must be fewer than KL__PEERS_MAX peers. */
void kl__links_add(struct kl__links *l, uint16_t node);
/* Replaces the peer `old` in the peer table with `node`, which is not dialed yet. Returns false if `old` has ever
 * connected or is being dialed. */
bool kl__links_replace(struct kl__links *l, uint16_t old, uint16_t node);
/* Sets the host:port at which a peer is dialed, or "" to stop dialing it. An open connection is not affected. */
void kl__links_dial(struct kl__links *l, uint16_t node, const char *rpc_addr);

/* Sends a Raft message to raft.server_id. The message is dropped if that member is not connected or its queue is
 * full. */
void kl__links_send(struct kl__links *l, const struct kl__message *m);
/* Sends a frame to the member with Raft id `to`, or drops it like kl__links_send. */
void kl__links_frame(struct kl__links *l, uint64_t to, uint8_t type, struct kl_slice body);

#define KL__PING_MS 1000
struct kl__link_state {
    uint64_t id; /* Raft id of the peer; 0 if it never connected */
    bool connected;
    uint16_t newest_format;    /* newest supported data format, from the peer's latest hello */
    int64_t silent_ms;         /* time since data was last received; -1 if never */
    int64_t rtt_us, offset_us; /* round-trip time (0 if never measured), and how far the peer's system clock is ahead */
    int64_t pong_ms; /* kl__now_ms time of the last pong, which proves that the peer can hear this node; 0 if none */
    char api_addr[KL__ADDRESS_MAX + 1];
    char problem[KL__PROBLEM_MAX + 1]; /* reason why the peer is not connected, or empty */
    bool is_rejected;                  /* `problem` is a rejection by either side, and not a network error */
};
/* Copies the connection state of `node`, which must be a known peer. */
void kl__links_state(const struct kl__links *l, uint16_t node, struct kl__link_state *ret);

/* Splits an address such as "host:port" or "[::1]:port" into host and port. Returns false if it is malformed. */
bool kl__split_address(const char *text, char host[KL__ADDRESS_MAX + 1], char port[8]);
int64_t kl__boot_us(void); /* Returns the clock of kl__now_ms in microseconds. */
/* Returns the system's wall-clock time at boot. The value is constant until the system clock is set. */
int64_t kl__boot_time_us(void);
/* Returns milliseconds since boot. This is the clock that core.h requires: it is monotonic and keeps counting during
 * system suspend. */
int64_t kl__now_ms(void);

#endif
