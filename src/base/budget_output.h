/* The part of the memory budget that concerns unsent output, in every protocol. All functions are thread-safe.
 *
 * Output is charged like any other memory. If a result has waited too long for space, one of its user's connections
 * must be closed, and that connection may belong to another event loop or protocol. The budget therefore lists each
 * user's connections that have unread output.
 *
 * Small responses are never rejected, and no charge counts them (budget.h). Those that a user leaves unread have a
 * separate limit of half the user's share, but at least 8 MiB. Above it, their slowest connections are closed. */
#ifndef KL_BASE_BUDGET_OUTPUT_H
#define KL_BASE_BUDGET_OUTPUT_H

#include "base/budget.h"

#include <sys/queue.h>

#define KL_UNCOUNTED_MAX ((size_t)64 << 10) /* a charge of at most this size takes nothing from the budget */

/* Returns true if the user would hold at most `percent` of the per-user limit with `bytes` more, and the budget would
 * grant them. Takes nothing. */
bool kl_charge_fits(const struct kl_charge *c, size_t bytes, unsigned percent);
/* Returns the number of bytes that the user of the charge holds in all charges. */
size_t kl_charge_user_bytes(const struct kl_charge *c);

/* A connection with unread output. A zeroed one is not listed. The budget's lock protects the fields from `link` on. */
struct kl_unread {
    struct kl_budget *budget;
    struct kl_holder *holder;
    LIST_ENTRY(kl_unread) link;
    int64_t read_ms;
    size_t uncounted;  /* its part of the user's sum */
    bool must_close;   /* revoked if the client reads something */
    bool is_displaced; /* it must close, because the user has too much uncounted output */
};
/* Lists the connection for `user` unless it is listed, and records the monotonic time at which its client last read
 * something, and the bytes of its output that no charge counts. Returns true if the owner must close the connection.
 * The owner repeats the call several times a second. */
bool kl_unread_update(
    struct kl_unread *u, struct kl_budget *b, struct kl_slice user, int64_t read_ms, size_t uncounted);
void kl_unread_end(struct kl_unread *u); /* Removes the connection from its list, if any, and zeroes `u`. */
/* Orders the closing of the user's connection that has read nothing for the longest time, unless it has read something
 * since the monotonic time `since_ms`. */
void kl_charge_close_slowest(const struct kl_charge *c, int64_t since_ms);

#endif
