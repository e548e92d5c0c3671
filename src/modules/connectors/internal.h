/* Declarations that the files of the runtime share. Kinds use only kind.h. */
#ifndef KL_MODULES_CONNECTORS_INTERNAL_H
#define KL_MODULES_CONNECTORS_INTERNAL_H

#include "modules/connectors/kind.h"

#include <pthread.h>

struct kl_connectors {
    struct kl_connector_host host;
    pthread_mutex_t lock; /* leaf lock; protects `started` and the outcomes of commits */
    pthread_cond_t committed;
    bool started;
    pthread_t thread;
    int wake_fd;               /* eventfd; constant once the thread has started */
    _Atomic bool is_woken;     /* wake_fd has been signaled */
    _Atomic bool is_stale;     /* the definitions may have changed */
    _Atomic bool must_discard; /* see kl_connectors_discard_copies */
    _Atomic bool stopping;
    /* Connector thread only. */
    struct kl_map runners; /* qualified name -> struct runner */
    struct kl_curl_multi *web;
    struct kl_pool *cleanup;
};

/* Sets status->error and its time, replacing the bytes that are not printable ASCII. */
void kl_connector__copy_error(struct kl_connector_status *status, const char *error);
/* Finds the connector's kind, or returns KL_E_UNSUPPORTED. */
enum kl_rc kl_connector__find_kind(
    const struct kl_connector *c, const struct kl_connector__kind **ret, struct kl_err *err);
/* Decrypts the secrets in place. Fails if a secret that statements can set is unreadable, after decrypting the rest. */
enum kl_rc kl_connector__unseal(
    const struct kl_connector_host *host, struct kl_connector *c, struct kl_arena *arena, struct kl_err *err);

/* Sets run->feed. Returns KL_E_NOT_FOUND if the topic was dropped. */
enum kl_rc kl_connector__feed_open(struct kl_connector__run *run, bool orders_by_key, struct kl_err *err);
/* Frees the feed and its deliveries. Accepts NULL. */
void kl_connector__feed_close(struct kl_connector__feed *feed);
/* Does the periodic work of the feed. Returns the time at which it is next due. */
int64_t kl_connector__feed_tick(struct kl_connector__feed *feed, int64_t now_ns);
/* Returns true if a message has failed and is not yet acknowledged. */
bool kl_connector__feed_is_retrying(const struct kl_connector__feed *feed);
/* Returns true if a held message was erased. */
bool kl_connector__feed_holds_erased(const struct kl_connector__feed *feed);
/* Returns true if postponing the pending acknowledgments could delay other messages. */
bool kl_connector__feed_needs_commit(const struct kl_connector__feed *feed);
/* Releases the messages that waited for the acknowledgments of a successful commit. */
void kl_connector__feed_committed(struct kl_connector__feed *feed, const struct kl_connector_commit *commit);
/* Returns the user to whom a dead letter belongs. A row without a user is assigned to root, which hides it from service
 * accounts that are bound to a tenant. */
struct kl_slice kl_connector__dead_letter_user(struct kl_slice user, bool is_row);
/* Appends a dead letter, with the members that those of consumer groups have. `event` is NULL to omit the payload. */
void kl_connector__dead_letter_json(const struct kl_topic_cursor *cursor, const struct kl_connector__delivery *d,
    const struct kl_connector__failure *failure, const struct kl_topic_event *event, struct kl_buf *out);

#endif
