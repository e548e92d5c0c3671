/* Implements the WebSocket client declared in ws.h. */
#include "ws.h"
#include <string.h>

#define FRAME_MAX (1 << 20)
#define MESSAGE_MAX 4096

char *kl_bench_ws_upgrade(const char *token, bool gzip, size_t *ret_len) {
    char *request;
    int len = asprintf(&request,
        "GET /v1/ws%s HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
        "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
        "Authorization: Bearer %s\r\n\r\n",
        gzip ? "?compress=true" : "?compress=false", token);
    if (len < 0) {
        kl_bench_die("out of memory");
    }
    *ret_len = (size_t)len;
    return request;
}

bool kl_bench_ws_upgraded(const char *in, size_t len, size_t *ret_len) {
    const char *end = memmem(in, len, "\r\n\r\n", 4);
    if (end == NULL) {
        return false;
    }
    if (strncmp(in, "HTTP/1.1 101", 12) != 0) {
        kl_bench_die("the upgrade was rejected: %.*s", (int)len, in);
    }
    *ret_len = (size_t)(end - in) + 4;
    return true;
}

size_t kl_bench_ws_put(char *out, int opcode, const char *data, size_t len) {
    static const unsigned char mask[4] = {0x5a, 0x17, 0xc3, 0x88};
    size_t at = 2;
    if (len > MESSAGE_MAX) {
        kl_bench_die("a message of %zu bytes is too long", len);
    }
    out[0] = (char)(0x80 | opcode);
    if (len < 126) {
        out[1] = (char)(0x80 | len);
    } else {
        out[1] = (char)(0x80 | 126);
        out[at++] = (char)(len >> 8);
        out[at++] = (char)len;
    }
    memcpy(out + at, mask, 4);
    at += 4;
    for (size_t i = 0; i < len; i++) {
        out[at + i] = (char)((unsigned char)data[i] ^ mask[i & 3]);
    }
    return at + len;
}

void kl_bench_ws_send(int fd, int opcode, const char *data, size_t len) {
    char frame[MESSAGE_MAX + KL_WS_HEAD_MAX];
    kl_bench_send(fd, frame, kl_bench_ws_put(frame, opcode, data, len));
}

bool kl_bench_ws_parse(const char *in, size_t len, struct kl_bench_ws_frame *ret) {
    const unsigned char *p = (const unsigned char *)in;
    if (len < 2) {
        return false;
    }
    if (!(p[0] & 0x80) || (p[0] & 0x0f) == 0 || (p[1] & 0x80)) {
        kl_bench_die("the server sent a fragmented or masked frame");
    }
    uint64_t body = p[1];
    size_t head = 2;
    if (body == 126) {
        head = 4;
    } else if (body == 127) {
        head = 10;
    }
    if (len < head) {
        return false;
    }
    if (head > 2) {
        body = 0;
        for (size_t i = 2; i < head; i++) {
            body = body << 8 | p[i];
        }
    }
    if (body > FRAME_MAX) {
        kl_bench_die("a frame of %llu bytes is too long", (unsigned long long)body);
    }
    if (len - head < body) {
        return false;
    }
    *ret = (struct kl_bench_ws_frame){.opcode = p[0] & 0x0f, .data = in + head, .len = body, .size = head + body};
    return true;
}
