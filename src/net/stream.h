/* /v1/streams/: the Durable Streams protocol (docs/streams.md), for the files that speak it.
 *
 *   stream_route.c   the path, who asks, the method
 *   stream_write.c   PUT, POST, DELETE
 *   stream_read.c    GET and HEAD: a page, a long poll, server-sent events
 *   stream_text.c    paths, headers and errors */
#ifndef KL_NET_STREAM_H
#define KL_NET_STREAM_H

#include "engine/agents/calls.h"
#include "engine/durable/durable.h"
#include "net/internal.h"

/* In the request's arena. */
struct kl_net__stream {
    const char *path;    /* below KL_NET__STREAMS, decoded */
    uint64_t generation; /* of the tokens, when the caller's was known to hold */
    struct kl_net__stream_write *write;
    struct kl_net__stream_reader *reader;
};

/* ---- stream_text.c ---- */
/* The stream that a path names, with or without KL_NET__STREAMS in front; in the request's arena. */
enum kl_rc kl_net__stream_path(struct kl_net__request *r, struct kl_slice given, const char **ret, struct kl_err *err);
void kl_net__add_number(struct kl_net__request *r, const char *lower_name, uint64_t n);
/* Stream-Next-Offset, and Stream-Closed when that is the end. */
void kl_net__stream_position(struct kl_net__request *r, const struct kl_durable_stream *s, struct kl_durable_offset at);
/* Headers of every answer: whatever a stream holds, no browser runs it and no shared cache keeps it. */
void kl_net__stream_guard(struct kl_net__request *r, bool may_keep);
/* Fills in the rest of an agent's call, whose callback is set, and logs its beginning. `source` is that of a fork, or
 * NULL. The caller holds the request. */
void kl_net__stream_log(struct kl_net__request *r, const char *action, const char *source, struct kl_agent_call *call);
/* Answers with an error. refusal counts with KL_E_DECLINED. */
void kl_net__stream_fail(
    struct kl_net__request *r, enum kl_rc rc, enum kl_durable_refusal refusal, const struct kl_err *err);

/* ---- each answers the request ---- */
void kl_net__stream_write(struct kl_net__request *r);
void kl_net__stream_read(struct kl_net__request *r);

#endif
