/* The messages of Phoenix channels, which Supabase's Realtime clients exchange. Any thread.
 *
 *     version 1.0.0   {"join_ref": ..., "ref": ..., "topic": ..., "event": ..., "payload": ...}
 *     version 2.0.0   [join_ref, ref, topic, event, payload]
 *
 * In version 2.0.0, a client sends a broadcast as a binary message. Its first seven bytes are the kind 3, the lengths
 * of five strings, and 1 if the payload is JSON. The strings follow (join_ref, ref, topic, event and metadata), and
 * then the payload. */
#ifndef KL_SUPABASE_PHOENIX_H
#define KL_SUPABASE_PHOENIX_H

#include "supabase/rest_changes.h"

#define KL_PHOENIX_NAME_MAX 255 /* bytes in a topic, an event, a reference or a presence key */
#define KL_PHOENIX_BINDINGS_MAX 100
#define KL_PHOENIX_TOPIC_PREFIX KL_S("realtime:")

enum kl_phoenix_version { KL_PHOENIX_V1, KL_PHOENIX_V2 };

struct kl_phoenix_message {
    struct kl_slice join_ref, ref; /* JSON strings or numbers; empty stands for null */
    struct kl_slice topic, event;  /* decoded */
    struct kl_slice payload;       /* JSON; may be absent in a decoded message */
};
/* Parses a text message. *ret borrows from the text and the arena. Returns false if the message is invalid. */
bool kl_phoenix_decode(
    enum kl_phoenix_version version, struct kl_slice text, struct kl_arena *arena, struct kl_phoenix_message *ret);
/* Appends the text message that is equivalent to a client's binary one. Returns false if that is invalid. */
bool kl_phoenix_binary_to_text(struct kl_slice bytes, struct kl_buf *out);

/* Appends the part of a message that precedes its payload. */
void kl_phoenix_begin(enum kl_phoenix_version version, const struct kl_phoenix_message *m, struct kl_buf *out);
/* Appends the part that follows the payload. */
void kl_phoenix_end(enum kl_phoenix_version version, struct kl_buf *out);
/* Appends a whole message. */
void kl_phoenix_encode(enum kl_phoenix_version version, const struct kl_phoenix_message *m, struct kl_buf *out);

/* Returns true if the member `private` of a configuration or of a broadcast is set. */
bool kl_phoenix_is_private(struct kl_slice json);
/* Fails unless the payload of a `broadcast` message names an event and is small enough. */
enum kl_rc kl_phoenix_check_broadcast(struct kl_slice payload, struct kl_err *err);

/* An element of `postgres_changes`. */
struct kl_phoenix_binding {
    struct kl_slice json; /* as the client has sent it */
    unsigned operations;  /* has the bit 1 << op for each enum kl_change_op */
    struct kl_rest_changes changes;
};
/* The `config` of a join. */
struct kl_phoenix_config {
    struct kl_phoenix_binding *bindings;
    size_t n_bindings;
    bool receives_own, wants_ack; /* the options self and ack of broadcasts */
    bool is_private, has_presence;
    struct kl_slice presence_key; /* may be empty */
};
/* Parses valid JSON, which may be absent, and rejects unsupported features. *ret borrows from it and from the arena. */
enum kl_rc kl_phoenix_read_config(
    struct kl_slice json, struct kl_arena *arena, struct kl_phoenix_config *ret, struct kl_err *err);

#endif
