/* The functions that broadcast on Supabase's channels, and that test the policies of realtime.messages.
 *
 * That table never has a row. The binder attaches its policy filters to a call (bind/bind_realtime.c), and the function
 * tests them on a row that it builds from its arguments. */
#ifndef KL_SQL_EXEC_CHANNEL_CALL_H
#define KL_SQL_EXEC_CHANNEL_CALL_H

#include "sql/expr/node.h"

#define KL_REALTIME_TOPIC_MAX 246 /* bytes; no channel can have a longer topic */

/* The bits in the result of kalam_channel_access(). */
enum kl_channel_access {
    KL_RECEIVES_BROADCASTS = 1,
    KL_RECEIVES_PRESENCES = 2,
    KL_SENDS_BROADCASTS = 4,
    KL_SENDS_PRESENCES = 8,
    KL_CHANNEL_ACCESS_ALL = 15,
    KL_ACCESS_READS_CLOCK = 16, /* the other bits can change without a commit */
};

/* A message for the channels of one topic. Its strings are borrowed, and contain no null character. */
struct kl_broadcast {
    struct kl_slice topic;
    bool is_private;
    bool is_relayed;         /* the caller claims to have validated the message of a client, so it must be the server */
    struct kl_slice message; /* the JSON object that clients receive */
    struct kl_slice origin;  /* the id of the channel that has sent it, or empty */
    uint64_t sender;         /* identifies an untrusted sender, or is 0; set by the engine */
};

/* The policies of realtime.messages for one command and the caller of a statement. */
struct kl_channel_rule {
    bool is_exempt;                        /* the caller bypasses them */
    const struct kl_policy_filter *filter; /* otherwise, NULL admits nobody */
};

/* Replaces the kl_func of a call with KL_FUNC_CHANNEL. The plan owns it. */
struct kl_channel_call {
    struct kl_func func;
    /* The list in which the filters find their subqueries. It identifies the plan, also in its renewed copies. */
    const struct kl_subquery **subqueries;
    struct kl_channel_rule receive, send;
};

/* Returns the implementation of a function with KL_FUNC_CHANNEL, whose call must have a kl_channel_call. */
kl_func_fn *kl_channel_function(const char *name);

#endif
