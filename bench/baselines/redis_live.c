/* Measures the time from a write to Redis until another client receives it, for comparison with kl_live_bench and at
 * the same pace. It uses two connections over a Unix socket.
 *
 *   --mode pubsub   PUBLISH, which stores nothing
 *   --mode stream   XADD, received through a blocking XREAD; with `appendfsync always`, this is as
 *                   durable as an event of KalamDB */
#include "options.h"
#include "pace.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#define PAYLOAD 120
/* Pause between writes, so that the Redis subscriber is blocked in XREAD again when the next one arrives. This keeps
 * the comparison fair, because KalamDB's subscriber is always waiting. */
#define PAUSE_NS 50000

static bool send_message(uint64_t i);
static struct kl_bench_pace pace = {.events = 3000, .send = send_message};
static struct kl_bench_conn publisher, subscriber;
static bool stream, subscribed;
static unsigned long long run_ms; /* first part of each stream id; the second part is the message's number */
/* in_reply counts the entries that remain in the current XREAD reply, and `lines` the reply lines that the publisher
 * has received */
static uint64_t in_reply, lines;

static int connect_to(const char *path) {
    struct sockaddr_un addr = {.sun_family = AF_UNIX};
    if (strlen(path) >= sizeof(addr.sun_path)) {
        kl_bench_die("%s is too long", path);
    }
    strcpy(addr.sun_path, path);
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0 || connect(fd, (struct sockaddr *)&addr, sizeof(addr)) != 0) {
        kl_bench_die("%s: %s", path, strerror(errno));
    }
    return fd;
}

static void listen_from(uint64_t received) {
    char text[256], id[64];
    int id_len = snprintf(id, sizeof(id), "%llu-%llu", run_ms, (unsigned long long)received);
    int len = snprintf(text, sizeof(text),
        "*6\r\n$5\r\nXREAD\r\n$5\r\nBLOCK\r\n$1\r\n0\r\n$7\r\nSTREAMS\r\n$5\r\nbench\r\n$%d\r\n%"
        "s\r\n",
        id_len, id);
    kl_bench_send(subscriber.fd, text, (size_t)len);
}

static bool send_message(uint64_t i) {
    char payload[PAYLOAD + 1], text[512], id[64];
    int n = snprintf(payload, sizeof(payload), "m%09llu!", (unsigned long long)i), len;
    memset(payload + n, 'x', (size_t)(PAYLOAD - n));
    payload[PAYLOAD] = '\0';
    if (stream) {
        n = snprintf(id, sizeof(id), "%llu-%llu", run_ms, (unsigned long long)i + 1);
        len = snprintf(text, sizeof(text), "*5\r\n$4\r\nXADD\r\n$5\r\nbench\r\n$%d\r\n%s\r\n$1\r\nc\r\n$%d\r\n%s\r\n",
            n, id, PAYLOAD, payload);
    } else {
        len = snprintf(text, sizeof(text), "*3\r\n$7\r\nPUBLISH\r\n$5\r\nbench\r\n$%d\r\n%s\r\n", PAYLOAD, payload);
    }
    kl_bench_send(publisher.fd, text, (size_t)len);
    return true;
}

/* Consumes the publisher's replies. A reply to PUBLISH has one line, and a reply to XADD has two. */
static size_t consume_replies(struct kl_bench_conn *c, const char *in, size_t len) {
    (void)c;
    if (in[0] == '-') {
        kl_bench_die("Redis returned an error: %.*s", (int)len, in);
    }
    for (size_t i = 0; i < len; i++) {
        lines += in[i] == '\n';
        if (in[i] == '\n' && lines % (stream ? 2 : 1) == 0) {
            kl_bench_pace_on_response(&pace, pace.responses_received);
        }
    }
    return len;
}

/* Parses the header of an XREAD reply, and stores the number of entries in in_reply. Returns the header's length, or 0
 * if it is incomplete. */
static size_t consume_header(const char *in, size_t len) {
    static const char head[] = "*1\r\n*2\r\n$5\r\nbench\r\n*";
    const char *end = len > sizeof(head) ? memchr(in + sizeof(head), '\n', len - sizeof(head)) : NULL;
    if (end == NULL) {
        return 0;
    }
    if (memcmp(in, head, sizeof(head) - 1) != 0) {
        kl_bench_die("cannot parse an XREAD reply: %.*s", (int)len, in);
    }
    in_reply = strtoull(in + sizeof(head) - 1, NULL, 10);
    return (size_t)(end + 1 - in);
}

/* Consumes the subscriber's input. Messages arrive in order, and each starts with its number and is padded to PAYLOAD
 * bytes. */
static size_t consume_messages(struct kl_bench_conn *c, const char *in, size_t len) {
    size_t used = 0;
    (void)c;
    if (!subscribed) {
        subscribed = memmem(in, len, ":1\r\n", 4) != NULL;
        return subscribed ? len : 0;
    }
    for (;;) {
        char mark[32];
        if (stream && in_reply == 0) {
            size_t head = consume_header(in + used, len - used);
            if (head == 0) {
                return used;
            }
            used += head;
        }
        int n = snprintf(mark, sizeof(mark), "m%09llu!", (unsigned long long)pace.events_received);
        const char *at = memmem(in + used, len - used, mark, (size_t)n);
        if (at == NULL || (size_t)(in + len - at) < PAYLOAD + 2) {
            return used;
        }
        kl_bench_pace_on_event(&pace, pace.events_received);
        used = (size_t)(at - in) + PAYLOAD + 2;
        if (stream && --in_reply == 0) {
            listen_from(pace.events_received);
        }
    }
}

/* Connects the publisher and the subscriber, sends the paced writes, and adds their latencies to `r`. */
static void measure(const char *path, struct kl_bench_results *r) {
    static const char subscribe[] = "*2\r\n$9\r\nSUBSCRIBE\r\n$5\r\nbench\r\n";
    struct kl_bench_loop loop;
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    run_ms = (unsigned long long)now.tv_sec * 1000 + (unsigned long long)now.tv_nsec / 1000000 + 1;
    kl_bench_loop_init(&loop, 2);
    kl_bench_loop_add(&loop, &publisher, connect_to(path), consume_replies);
    kl_bench_loop_add(&loop, &subscriber, connect_to(path), consume_messages);
    if (stream) {
        subscribed = true;
        pace.pause_ns = PAUSE_NS;
        listen_from(0);
        usleep(20000);
    } else {
        kl_bench_send(subscriber.fd, subscribe, sizeof(subscribe) - 1);
        while (!subscribed) {
            kl_bench_loop_poll(&loop, 100000000);
        }
    }
    kl_bench_pace_run(&pace, &loop);
    kl_bench_pace_report(&pace, r);
}

int main(int argc, char **argv) {
    const char *path = NULL, *mode = "pubsub", *json = NULL;
    const struct kl_bench_option options[] = {KL_BENCH_TEXT("socket", &path, .needed = true),
        KL_BENCH_TEXT("mode", &mode), KL_BENCH_PACE(&pace), KL_BENCH_TEXT("json", &json), {0}};
    kl_bench_options(argc, argv, options);
    stream = strcmp(mode, "stream") == 0;
    if (!stream && strcmp(mode, "pubsub") != 0) {
        kl_bench_die("--mode must be pubsub or stream");
    }
    struct kl_bench_results r = {0};
    measure(path, &r);
    kl_bench_report(&r, json);
    return 0;
}
