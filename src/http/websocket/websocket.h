/* Parses and writes WebSocket frames (RFC 6455) for servers and clients. The module does no I/O: the caller feeds it
 * bytes and receives events. */
#ifndef KL_HTTP_WEBSOCKET_H
#define KL_HTTP_WEBSOCKET_H

#include "base/base.h"

enum kl_ws_opcode {
    KL_WS_CONT = 0,
    KL_WS_TEXT = 1,
    KL_WS_BINARY = 2,
    KL_WS_CLOSE = 8,
    KL_WS_PING = 9,
    KL_WS_PONG = 10
};
enum kl_ws_event {
    KL_WS_NEED_MORE,    /* all input was consumed without completing an event */
    KL_WS_ON_TEXT,      /* the payload is a complete text message in valid UTF-8 */
    KL_WS_ON_BINARY,    /* the payload is a complete binary message */
    KL_WS_ON_TOO_LARGE, /* a message that exceeded the limit has ended, and its bytes were discarded */
    KL_WS_ON_PING,      /* the caller must send the payload back in a pong */
    KL_WS_ON_PONG,
    KL_WS_ON_CLOSE, /* close_code is the peer's code, or 1005 if it sent none; further input is ignored */
    KL_WS_ON_BAD,   /* the peer violated the protocol; the caller must send a close frame with close_code and reason */
};
/* An oversized message is discarded up to this multiple of the limit. Beyond that, the connection is closed. */
#define KL_WS_DISCARD_FACTOR 16
#define KL_WS_CONTROL_MAX 125

struct kl_ws_parser {
    struct kl_buf message; /* payload of the current message so far; kl_ws_release_buffers frees it between messages */
    struct kl_buf control; /* payload of a control frame */
    uint64_t left;         /* payload bytes of the current frame that have not arrived yet */
    uint64_t total;        /* total payload size of the current message's frames so far */
    size_t checked;        /* number of bytes in `message` that have been validated as UTF-8 */
    size_t limit;
    const char *reason;
    uint16_t close_code;
    uint8_t head[14], head_len;
    uint8_t opcode;         /* opcode of the current frame */
    uint8_t message_opcode; /* KL_WS_TEXT or KL_WS_BINARY while a message is in progress, and 0 otherwise */
    uint8_t mask[4], mask_at;
    bool fin, in_payload, discard, delivered, ended;
    bool from_server; /* the peer is a server, so its frames are not masked; set this after kl_ws_parser_init */
};
/* Initializes a parser that accepts messages of up to `limit` bytes. */
void kl_ws_parser_init(struct kl_ws_parser *p, size_t limit);
/* Frees the parser's buffers. */
void kl_ws_parser_deinit(struct kl_ws_parser *p);
/* Consumes bytes from the start of *in up to the end of the next event, and returns that event. Call it until it
 * returns KL_WS_NEED_MORE. After KL_WS_ON_CLOSE or KL_WS_ON_BAD, all input is discarded. */
enum kl_ws_event kl_ws_feed(struct kl_ws_parser *p, struct kl_slice *in);
/* Returns the payload of the latest event. It is valid until the next call that modifies the parser. */
struct kl_slice kl_ws_payload(const struct kl_ws_parser *p, enum kl_ws_event event);
/* Frees the buffers of payloads that have been delivered. Returns true if no frame or message is in progress, so that a
 * new parser could continue from this point. */
bool kl_ws_release_buffers(struct kl_ws_parser *p);

/* Writes the header of an unmasked, unfragmented frame, and returns its length (2, 4 or 10 bytes). */
size_t kl_ws_header(uint8_t out[10], enum kl_ws_opcode opcode, size_t payload_len);
/* Appends a complete masked frame, as a client sends it. */
void kl_ws_put_masked(struct kl_buf *out, enum kl_ws_opcode opcode, struct kl_slice payload, const uint8_t mask[4]);
/* Appends a complete close frame, as a server sends it. The reason is truncated to fit into a control frame. */
void kl_ws_put_close(struct kl_buf *out, uint16_t code, struct kl_slice reason);
/* Computes the Sec-WebSocket-Accept value for a key. Returns false if the key is not the base64 encoding of 16
 * bytes. */
bool kl_ws_accept_key(struct kl_slice key, char ret[29]);

#endif
