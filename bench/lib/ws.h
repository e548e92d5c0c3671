/* The parts of a WebSocket client (RFC 6455) that the benchmarks need: the upgrade, sending masked frames, and
 * receiving unfragmented messages. */
#ifndef KL_BENCH_WS_H
#define KL_BENCH_WS_H

#include "http.h"

/* Builds the upgrade request for /v1/ws with a bearer token. The caller frees it. */
char *kl_bench_ws_upgrade(const char *token, bool gzip, size_t *ret_len);
/* Returns true if `in` contains the complete 101 response, and stores its length in *ret_len. Exits on any other
 * status. */
bool kl_bench_ws_upgraded(const char *in, size_t len, size_t *ret_len);

enum kl_bench_ws_opcode { KL_WS_TEXT = 1, KL_WS_BINARY = 2, KL_WS_CLOSE = 8, KL_WS_PING = 9, KL_WS_PONG = 10 };
/* Maximum size of the header of a frame that this client sends. */
#define KL_WS_HEAD_MAX 8
/* Writes one final, masked frame to `out`, which must hold len + KL_WS_HEAD_MAX bytes. Returns the frame's size. */
size_t kl_bench_ws_put(char *out, int opcode, const char *data, size_t len);
/* Sends `data` as one masked frame. */
void kl_bench_ws_send(int fd, int opcode, const char *data, size_t len);

struct kl_bench_ws_frame {
    int opcode;
    const char *data; /* payload; points into the input buffer */
    size_t len;       /* length of the payload */
    size_t size;      /* length of the whole frame, including its header */
};
/* Parses the frame at the start of `in`. Returns false if it is incomplete. Exits if it is fragmented or masked. */
bool kl_bench_ws_parse(const char *in, size_t len, struct kl_bench_ws_frame *ret);

#endif
