/* Declarations shared by the files that implement the Durable Streams protocol at /v1/streams/
 * (docs/guides/durable-streams.md).
 *
 *   durable_route.c   authentication, path parsing and dispatch by method
 *   durable_write.c   PUT, POST, DELETE
 *   durable_read.c    GET and HEAD: single pages, long polling and server-sent events
 *   durable_document.c  authorization and writes of documents
 *   durable_shared.c  access to the row of a stream into a SHARED table
 *   durable_text.c    paths, headers and errors */
#ifndef KL_NET_ROUTES_DURABLE_H
#define KL_NET_ROUTES_DURABLE_H

#include "modules/agents/calls.h"
#include "modules/durable/durable.h"
#include "net/core/internal.h"
#include "net/routes/routes.h"
#include "net/ws/ws.h"

/* The state of kl_net__stream_endpoint. */
struct kl_net__stream {
    const char *path;                  /* decoded path, relative to KL_NET__STREAMS */
    struct kl_net__document *document; /* NULL unless the path names a document */
    struct kl_slice writer;            /* the other user whose shared stream is read, or empty */
    int64_t row_seq;                   /* _seq of the row that kl_net__stream_find_row has found, or 0 */
    struct kl_net__stream_write *write;
    struct kl_net__stream_reader *reader;
    bool needs_callers_group; /* the request cannot run in a Raft group other than its caller's */
};
/* Returns the state of a stream request. */
static inline struct kl_net__stream *kl_net__stream_of(const struct kl_net__request *r) { return r->state; }

/* ---- durable_text.c ---- */
/* Decodes and validates a stream path, which may start with KL_NET__STREAMS. *ret is allocated in the request's arena.
 * Returns KL_E_INVALID_INPUT for an invalid path. */
enum kl_rc kl_net__stream_path(struct kl_net__request *r, struct kl_slice text, const char **ret, struct kl_err *err);
/* Parses a Boolean query parameter, whose default is false. */
enum kl_rc kl_net__stream_flag(const struct kl_net__request *r, const char *name, bool *ret, struct kl_err *err);
/* Returns a sink that passes rows to `row`, and discards the rest of a statement's result. */
struct kl_sink kl_net__stream_sink(enum kl_rc (*row)(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err));
/* Adds a response header whose value is a decimal number. */
void kl_net__add_number(struct kl_net__request *r, const char *lower_name, uint64_t n);
/* Adds the Stream-Next-Offset header, and Stream-Closed if `at` is the end of a closed stream. */
void kl_net__stream_position(struct kl_net__request *r, const struct kl_durable_stream *s, struct kl_durable_offset at);
/* Adds the headers that every stream response needs: they keep browsers from executing the content and shared caches
 * from storing it. `cacheable` permits private caching. */
void kl_net__stream_security_headers(struct kl_net__request *r, bool cacheable);
/* Fills in the remaining fields of an agent's entry in system.calls, whose callback must be set, and logs the start of
 * the call. `source` is the path of the stream being forked, or NULL. The caller must hold the request. */
void kl_net__stream_log(struct kl_net__request *r, const char *action, const char *source, struct kl_agent_call *call);
/* Responds with an error. `refusal` selects the status if rc is KL_E_STREAM_REJECTED. */
void kl_net__stream_fail(
    struct kl_net__request *r, enum kl_rc rc, enum kl_durable_refusal refusal, const struct kl_err *err);

/* ---- durable_document.c ---- */
/* Creates the `document` of the state for a path under KL_DURABLE_DOCUMENTS. */
enum kl_rc kl_net__document_new(struct kl_net__request *r, struct kl_err *err);
/* Reads the document's row as the caller, and calls `then` with the document's current location. If the row is not
 * visible, responds with an error instead. The request must not be held. */
void kl_net__document_find(
    struct kl_net__request *r, void (*then)(struct kl_net__request *r, const struct kl_document *found));

/* ---- durable_shared.c ---- */
/* Checks that the stream's target is a cell of a SHARED table that the caller can read. Calls `then`, possibly before
 * returning, with KL_OK, with KL_E_STREAM_REJECTED if it is not, or with another error. The caller must hold the
 * request. Unless `existed_at` is 0, a row that was inserted after that _seq counts as missing. */
void kl_net__stream_find_row(struct kl_net__request *r, int64_t existed_at,
    void (*then)(struct kl_net__request *r, enum kl_rc rc, const struct kl_err *err));

/* ---- durable_write.c ---- */
/* Sets x->body to the request's body, which must not exceed the limit of an append. */
enum kl_rc kl_net__stream_body(struct kl_net__request *r, struct kl_durable_write *x, struct kl_err *err);

/* ---- durable_read.c: callbacks of kl_net__stream_endpoint ---- */
void kl_net__stream_cancel(struct kl_net__request *r); /* Wakes a live reader. */
/* Wakes a live reader whose timeout has expired or whose login has ended. Checks the login of other requests. */
void kl_net__stream_watch(struct kl_net__request *r, int64_t now_ns);
void kl_net__stream_detach(struct kl_net__request *r); /* Removes a live reader from its user's count. */

/* ---- method handlers: each one responds to the request ---- */
/* Handles PUT (create), POST (append or close) and DELETE for an authenticated request. */
void kl_net__stream_write(struct kl_net__request *r);
/* Handles PUT (create or compact) and POST (append) of a document. */
void kl_net__document_write(struct kl_net__request *r);
/* Handles GET and HEAD for an authenticated request. */
void kl_net__stream_read(struct kl_net__request *r);
/* Reads the parameter "epoch" of a request for a document. Leaves *ret unchanged if there is none. */
enum kl_rc kl_net__document_epoch(const struct kl_net__request *r, uint64_t *ret, struct kl_err *err);

#endif
