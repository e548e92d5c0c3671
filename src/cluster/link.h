/* Connections to the other members: one for each pair, dialled by the one with the lower node id.
 *
 * link.c has the sockets, frame.c the bytes of frames and messages, hello.c how two members find out that they belong
 * together. All is for the thread of the loop that the links were made with. */
#ifndef KL_CLUSTER_LINK_H
#define KL_CLUSTER_LINK_H

#include "cluster/core.h"

#include <openssl/ssl.h>

#define KL__PROTOCOL 1
#define KL__NODE_MAX 1023 /* also the bits of a Raft id that are the node's */
#define KL__PEERS_MAX 8
#define KL__ADDRESS_MAX 255
#define KL__PROBLEM_MAX 255 /* of a text that says why there is no connection */

/* ---- hello.c: keys, the greeting in clear, TLS, hello ---- */

#define KL__KEY_BYTES 32
#define KL__NAME_BYTES 8
struct kl__key {
    uint8_t bytes[KL__KEY_BYTES], name[KL__NAME_BYTES], secret_name[KL__NAME_BYTES];
};
struct kl__keys {
    struct kl__key list[2]; /* of the secret and of the previous one */
};
void kl__keys_init(struct kl__keys *k, const char *cluster_id, struct kl_slice secret, struct kl_slice previous);
void kl__keys_deinit(struct kl__keys *k);

#define KL__GREETING_BYTES 40
#define KL__VERDICT_BYTES 8
void kl__greeting_put(struct kl_buf *b, const struct kl__keys *k);
/* Appends the verdict to `b` in any case, unless the greeting is another program's. `err` says what differs. */
enum kl_rc kl__greeting_answer(const struct kl__keys *k, struct kl_slice greeting, struct kl_buf *b,
    const struct kl__key **ret, struct kl_err *err);
enum kl_rc kl__verdict_read(
    const struct kl__keys *k, struct kl_slice verdict, const struct kl__key **ret, struct kl_err *err);

/* For both ends. SSL_set_app_data() gives a connection its struct kl__key. NULL: OpenSSL refuses. */
SSL_CTX *kl__tls_new(void);

/* Made when a cluster is founded: number 0 before. A recovery makes the next number, and a new lower half of `random`:
 * the upper half names the cluster. */
struct kl__incarnation {
    uint32_t number;
    uint64_t random;
};
static inline uint32_t kl__cluster_of(const struct kl__incarnation *i) { return (uint32_t)(i->random >> 32); }
struct kl__hello {
    uint16_t node;
    uint64_t id; /* Raft's, with the node in its last bits */
    struct kl__incarnation incarnation;
    struct kl_slice rpc_addr, api_addr;
    bool has_data;          /* of a single server, and it is in no cluster yet */
    uint16_t newest_format; /* that its program knows */
};
void kl__hello_encode(struct kl_buf *b, const struct kl__hello *h);
enum kl_rc kl__hello_decode(struct kl_slice body, struct kl__hello *ret, struct kl_err *err); /* borrows the body */

/* ---- frame.c ---- */

enum kl__frame_type {
    KL__FRAME_HELLO = 1,
    KL__FRAME_REFUSED = 2, /* text: why the connection ends */
    KL__FRAME_PING = 3,
    KL__FRAME_PONG = 4,
    KL__FRAME_PART = 5,    /* more bytes of the message before */
    KL__FRAME_CHANNEL = 6, /* hello: this connection is for calls that wait; empty: it was taken */
    KL__FRAME_TWIN = 7,    /* text: another server has come with the receiver's node id */
    /* messages of Raft: 16 and raft_message_type */
    KL__FRAME_RAFT = 16,
    /* node.c's own */
    KL__FRAME_NODE = 32,
    KL__FRAME_NODE_END = 64,
};
#define KL__FRAME_HEAD 8
#define KL__FRAME_MAX (320u << 10)  /* of a body */
#define KL__PART_BYTES (256u << 10) /* of entries in one frame */

struct kl__frame {
    uint8_t type;
    struct kl_slice body;
};
void kl__frame_head(struct kl_buf *b, uint8_t type, size_t body_bytes);
/* The first frame of `*in`, which then begins behind it. KL_E_END: not all of it is there yet. */
enum kl_rc kl__frame_next(struct kl_slice *in, struct kl__frame *ret, struct kl_err *err);

/* A message without the bytes of its entries, as the beginning of a frame's body. */
void kl__message_encode(struct kl_buf *b, const struct kl__message *m);

struct kl__entry_head {
    struct kl_position at;
    uint32_t len;
    uint8_t type;
};
/* A message that arrives: in one frame, or in several when its entries are large. All zero: none. */
struct kl__arrival {
    struct kl__message m; /* whole when `wanted` is 0 */
    size_t wanted;        /* bytes of entries that are still to come */
    struct kl__entry **entries;
    struct kl__entry_head *heads;
    unsigned done;       /* entries that are whole */
    struct kl_buf bytes; /* of the next one */
};
enum kl_rc kl__arrival_begin(struct kl__arrival *a, const struct kl__frame *f, struct kl_err *err);
enum kl_rc kl__arrival_part(struct kl__arrival *a, struct kl_slice body, struct kl_err *err);
/* What the leader would have sent in place of a part, had it nothing to send: large entries hold no heartbeat up. */
struct kl__message kl__arrival_heartbeat(const struct kl__arrival *a);
void kl__arrival_end(struct kl__arrival *a); /* gives the entries back */

/* ---- link.c ---- */

struct kl__links;

/* Called from the loop, never from inside a function below. */
struct kl__links_ops {
    /* A server says who it is. Anything but KL_OK refuses it; `err` tells it why. May call kl__links_add. */
    enum kl_rc (*hello)(void *ctx, const struct kl__hello *peer, struct kl_err *err);
    void (*connected)(void *ctx, const struct kl__hello *peer);         /* it was accepted: frames can be sent */
    void (*message)(void *ctx, const struct kl__message *m);            /* of raft.server_id */
    void (*frame)(void *ctx, uint64_t from, const struct kl__frame *f); /* KL__FRAME_NODE and up */
    void (*channel)(void *ctx, uint16_t from, int fd, SSL *ssl);        /* the callee's from now on: see channel.h */
};

struct kl__link_peer {
    uint16_t node;
    const char *rpc_addr;
};
struct kl__links_options {
    struct kl_loop *loop;
    const struct kl__keys *keys;       /* borrowed */
    const struct kl__hello *self;      /* borrowed; read at each connection */
    const struct kl__link_peer *peers; /* copied */
    size_t n_peers;
    const struct kl__links_ops *ops;
    void *ctx;
};
/* Listens at self->rpc_addr, and dials from kl__links_start on. */
enum kl_rc kl__links_new(const struct kl__links_options *o, struct kl__links **ret, struct kl_err *err);
void kl__links_start(struct kl__links *l);
/* Ends all connections, on the loop's thread or before it runs. */
void kl__links_stop(struct kl__links *l);
void kl__links_free(struct kl__links *l); /* after the loop has been freed; accepts NULL */

/* One more peer, below KL__PEERS_MAX. It is not dialled yet. */
void kl__links_add(struct kl__links *l, uint16_t node);
/* `node` takes the place of `old`, and is not dialled yet. False: that one has been heard, or is being dialled. */
bool kl__links_replace(struct kl__links *l, uint16_t old, uint16_t node);
/* Where the peer is dialled from now on: host:port, or "" for nowhere. An open connection stays. */
void kl__links_dial(struct kl__links *l, uint16_t node, const char *rpc_addr);

/* To raft.server_id. What cannot be sent soon is dropped: nobody is connected, or too much waits. */
void kl__links_send(struct kl__links *l, const struct kl__message *m);
void kl__links_frame(struct kl__links *l, uint64_t to, uint8_t type, struct kl_slice body); /* to: Raft id */

struct kl__link_state {
    uint64_t id; /* 0: never heard */
    bool connected;
    uint16_t newest_format;    /* as in its last hello */
    int64_t silent_ms;         /* -1: never heard */
    int64_t rtt_us, offset_us; /* round trip; by how much its machine's clock is ahead. rtt_us 0: never measured */
    char api_addr[KL__ADDRESS_MAX + 1];
    char problem[KL__PROBLEM_MAX + 1]; /* why it is not connected, or empty */
};
void kl__links_state(const struct kl__links *l, uint16_t node, struct kl__link_state *ret);

/* "host:port", "[::1]:port" */
bool kl__split_address(const char *text, char host[KL__ADDRESS_MAX + 1], char port[8]);
int64_t kl__boot_us(void);      /* the same clock as the next */
int64_t kl__boot_time_us(void); /* when this machine booted, by its time of day: constant, until that is set */
int64_t kl__now_ms(void);       /* the clock of core.h: monotonic, and goes on while the machine sleeps */

#endif
