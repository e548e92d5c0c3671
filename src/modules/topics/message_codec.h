/* The encoding of delivered messages between nodes.
 *
 *     list      any number of: 1 | message, or 2 | message | s cause | s actor; and then 0
 *     message   partition, delivery count, offset, time: varints | s op | s user | has key u8 | s key | s payload |
 *               s types */
#ifndef KL_MODULES_TOPICS_MESSAGE_CODEC_H
#define KL_MODULES_TOPICS_MESSAGE_CODEC_H

#include "topic_log/topic_log.h"

struct kl__decoded_message {
    struct kl_message message; /* borrows from `op` and from the reader */
    char op[16];
};
/* Appends a message to the list in the struct kl_buf `ctx`. The caller appends the final 0. */
enum kl_rc kl__delivery_encode(void *ctx, const struct kl_message *m, struct kl_err *err);
/* Reads the next message of a list. Returns false at its end, or if the reader has failed. */
bool kl__delivery_decode(struct kl_reader *r, struct kl__decoded_message *ret);

#endif
