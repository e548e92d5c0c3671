/* The Model Context Protocol: one JSON-RPC message in, one answer out, for the user of an agent's token.
 *
 * No sockets and no sessions. The door (net/mcp_route.c) authenticates, fills a struct kl_mcp_request, and then:
 *
 *     kl_mcp_read --KL_MCP_ANSWERED--> send `out` with `status`
 *          \--else--> kl_mcp_start --> done --> send `out` with `status`, or the failure in `rc`
 *
 * Revision 2026-07-28 and the three before it are served at one address; each message says which one it speaks. */
#ifndef KL_MCP_H
#define KL_MCP_H

#include "live/live.h"

#define KL_MCP_BODY_MAX ((size_t)1 << 20)
#define KL_MCP_ANSWER_MAX 20000 /* bytes of a whole answer */
#define KL_MCP_EVENTS_MAX 32768 /* bytes of events at a time */

/* The part that the loops of a server share. Any thread. */
struct kl_mcp;
struct kl_mcp *kl_mcp_new(struct kl_engine *engine, struct kl_live *live);
void kl_mcp_free(struct kl_mcp *m); /* accepts NULL */

struct kl_mcp_request;
/* All run on the loop. */
struct kl_mcp_ops {
    /* Fails when the token has expired or was revoked. */
    enum kl_rc (*check_caller)(struct kl_mcp_request *r, struct kl_err *err);
    /* Sends server-sent events, and so begins an answer that stays open. False: the last ones are still on their way,
     * and these were not taken. */
    bool (*send_events)(struct kl_mcp_request *r, struct kl_slice events);
    /* Exactly once after kl_mcp_start, perhaps before that returns. After send_events, `out` holds the last event. */
    void (*done)(struct kl_mcp_request *r);
};

struct kl_mcp_request {
    /* in: all of it lives until `done` */
    struct kl_slice body;
    struct kl_slice version_header, method_header, name_header; /* ptr NULL: absent */
    struct kl_session session;                                  /* with an agent */
    struct kl_arena *arena;
    struct kl_buf *out;
    /* in: for kl_mcp_start */
    struct kl_mcp *mcp;
    struct kl_loop *loop;
    struct kl_engine_loop *engine;
    struct kl_charge *charge;
    bool passed_on; /* as in struct kl_exec */
    const struct kl_mcp_ops *ops;
    /* out */
    int status;              /* of HTTP; 202 has no body */
    unsigned missing_scopes; /* with status 403 */
    enum kl_rc rc;           /* not KL_OK: there is no answer of the protocol, and the door refuses with `err` */
    struct kl_err err;
    struct kl_mcp__call *call; /* the library's own */
};

enum kl_mcp_need {
    KL_MCP_ANSWERED, /* nothing more */
    KL_MCP_READS,    /* a server that has all that its cluster has committed */
    KL_MCP_WAITS,    /* the same, for long */
    KL_MCP_WRITES,   /* the leader */
};
/* Checks the message, and answers it if that takes no data. Any thread. Leaves the body as it is, and holds only memory
 * of the arena: the request may be dropped afterwards. */
enum kl_mcp_need kl_mcp_read(struct kl_mcp_request *r);
void kl_mcp_start(struct kl_mcp_request *r); /* on the loop */
/* Nobody wants the answer any more: `done` comes soon, but not within this call. On the loop, between start and done.
 */
void kl_mcp_cancel(struct kl_mcp_request *r);
/* The client did not get the answer: the message of a topic in it is given back. On the loop, from `done` on. */
void kl_mcp_unread(struct kl_mcp_request *r);

#endif
