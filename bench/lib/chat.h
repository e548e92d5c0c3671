/* Generates realistic chat messages. A given id always produces the same message, so that every server under test
 * receives the same data. The text compresses with zstd about as well as English prose. */
#ifndef KL_BENCH_CHAT_H
#define KL_BENCH_CHAT_H

#include <stdint.h>

#define KL_BENCH_CHAT_MAX 512 /* maximum size of a message's text, including the NUL */

struct kl_bench_message {
    uint64_t id, conversation, sender;
    char text[KL_BENCH_CHAT_MAX]; /* 165 bytes on average; contains no quotes or backslashes */
    int64_t sent_us;              /* send time in microseconds; increases with the id */
};
/* Generates the message with the given id into *ret. Thread-safe. */
void kl_bench_chat(uint64_t id, struct kl_bench_message *ret);

#endif
