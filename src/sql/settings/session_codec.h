/* Serializes a session, so that another node or process can run a request with the caller's identity and settings.
 * Every message that carries a session uses this codec. The receiver trusts the sender, so it validates only lengths
 * and ranges. Any thread. */
#ifndef KL_SQL_SETTINGS_SESSION_CODEC_H
#define KL_SQL_SETTINGS_SESSION_CODEC_H

#include "auth/auth.h"

/* A received session and the objects to which it points. It must not be copied. */
struct kl_decoded_session {
    struct kl_session session;
    struct kl_connection connection; /* owns its settings */
    struct kl_agent agent;
};

/* Appends the session with its connection and agent. Omits the fields that are valid only in this process: `time`,
 * `sequences`, `allowance`, `path_version` and `clauses`. The settings are included only with a connection; see
 * kl_exec.settings. */
void kl_session_encode(const struct kl_session *s, struct kl_buf *out);
/* Reads a session into *ret, whose strings borrow from the reader's input. The reader fails if the data is invalid. The
 * caller must call kl_decoded_session_deinit in either case. */
void kl_session_decode(struct kl_reader *in, struct kl_decoded_session *ret);
/* Frees the connection's settings. Accepts a zeroed struct. */
void kl_decoded_session_deinit(struct kl_decoded_session *s);
/* Declares a struct kl_decoded_session that is freed at the end of its scope. */
#define kl_auto_session __attribute__((cleanup(kl_decoded_session_deinit))) struct kl_decoded_session

/* Appends the fields of a connection that a statement can change, which a response returns to the sender. */
void kl_connection_state_encode(const struct kl_connection *c, struct kl_buf *out);
/* Replaces those fields of c. Leaves c unchanged if the input is truncated. The reader fails if the data is invalid. */
void kl_connection_state_decode(struct kl_reader *in, struct kl_connection *c);

#endif
