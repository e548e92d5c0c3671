/* The interface between the runtime and a kind of peer, such as webhooks. To add a kind, define a struct
 * kl_connector__kind and list it in options.c. Except for `configure` and `receive`, everything runs on the connector
 * thread, and must not wait for the peer. */
#ifndef KL_MODULES_CONNECTORS_KIND_H
#define KL_MODULES_CONNECTORS_KIND_H

#include "modules/connectors/connector.h"
#include "topic_log/export.h"

#define KL_CONNECTOR__SECOND_NS INT64_C(1000000000)

struct kl_connector__option_spec {
    const char *name;
    enum {
        KL_OPTION_PLAIN,
        KL_OPTION_SECRET,  /* stored encrypted, and never shown */
        KL_OPTION_ADDRESS, /* lets ALTER CONNECTOR replace the address */
    } use;
};

/* One execution of a connector. It ends when the definition or the leader changes, or a commit fails; the next run
 * continues from the committed position. */
struct kl_connector__run {
    struct kl_connectors *all;
    const struct kl_connector_host *host;
    struct kl_curl_multi *web;     /* HTTP client that all runs share */
    struct kl_connector connector; /* with decrypted secrets */
    struct kl_arena arena;         /* freed when the run ends */
    struct kl_connector__feed *feed;
    void *peer;            /* state of the kind */
    size_t user_sends_max; /* set by the kind: deliveries of one user that it accepts at a time, or 0 for any */
    bool is_unreachable;   /* set by the kind while it waits for the peer to recover */
    bool is_probing;       /* set by the kind to get new messages before those that it has retried */
    bool probes_newest;    /* set by the kind: a probe skips to the last message of a shared lane */
    bool has_timeouts;     /* set by the kind while first attempts time out: shared lanes send their newest first */
    bool has_copies;       /* set by the kind while it buffers messages without a time limit */
    struct kl_connector_commit pending; /* progress since the last commit began */
    bool is_dirty;                      /* `pending` must be committed even if it has no operations */
    bool must_restart;
};

struct kl_connector__incoming;
struct kl_task;

struct kl_connector__kind {
    const char *name;                                /* lowercase keyword in CREATE CONNECTOR */
    const struct kl_connector__option_spec *options; /* in addition to start and dead_letter; ends with a NULL name */
    bool orders_by_key; /* a message is withheld until the previous one with its key is acknowledged */
    /* Validates change->connector, and may add options. `old` is NULL for CREATE. Both have decrypted secrets, except
     * for those of `old` that are unreadable. Runs in the query pool, and may block. */
    enum kl_rc (*configure)(const struct kl_connector_host *host, struct kl_connector_change *change,
        const struct kl_connector *old, struct kl_err *err);
    /* Sets run->peer. After an error, the connector is `failed`. */
    enum kl_rc (*open)(struct kl_connector__run *run, struct kl_err *err);
    /* Starts deliveries. Called after every wakeup, and at least once a second. Returns the monotonic time by which it
     * must be called again, or INT64_MAX. */
    int64_t (*step)(struct kl_connector__run *run, int64_t now_ns);
    /* Aborts the deliveries in progress, without reporting them to the feed. Called only if run->peer is set. */
    void (*close)(struct kl_connector__run *run);
    /* An incoming kind has this function instead of the previous three. It applies messages (incoming.h) until
     * in->stopping is set, and is called again after an error. Runs on its own thread, and may block. */
    enum kl_rc (*receive)(struct kl_connector__incoming *in, struct kl_err *err);
};
extern const struct kl_connector__kind kl_connector__webhook, kl_connector__kafka_producer,
    kl_connector__kafka_consumer;

/* Sets an option to a borrowed, unencrypted value, or removes it if `value` is NULL. An option that the kind does not
 * list is internal: statements cannot set it, and it is treated as a secret. */
void kl_connector__set(struct kl_connector *c, const char *name, const char *value);
/* Returns true if the connector has format = 'debezium'. */
bool kl_connector__is_debezium(const struct kl_connector *c);
/* Runs cleanup that may block on another thread. kl_connectors_stop waits for it. */
void kl_connector__retire(struct kl_connectors *all, struct kl_task *task);
/* Wakes the connector thread. Any thread. */
void kl_connector__wake(struct kl_connectors *all);
/* Records the most recent error, replacing the bytes that are not printable ASCII. */
void kl_connector__set_error(struct kl_connector__run *run, const char *error);
/* Pauses or fails the connector until an operator resumes it. The error should explain how to proceed. */
void kl_connector__halt(struct kl_connector__run *run, enum kl_connector_state state, const char *error);

/* ---- outgoing messages (feed.c) ---- */
/* With user_sends_max, the deliveries that one user has in progress weigh less than three times this size. */
#define KL_CONNECTOR__WEIGHT_MAX ((size_t)2 << 20)
/* An unacknowledged message. The feed owns it. */
struct kl_connector__delivery {
    uint64_t offset;
    uint32_t partition;
    int64_t timestamp_ms; /* of the message */
    uint32_t failures;    /* number of failed attempts in this run; the kind increments it */
    int64_t backoff_ns;   /* for use by the kind; starts at 0 */
    uint64_t successes;   /* for use by the kind; starts at 0 */
    uint64_t origin;      /* identifies the user, or else the key, or else the message */
    size_t weight;        /* approximate size of the current attempt, at most KL_CONNECTOR__WEIGHT_MAX */
    /* Private to the feed. */
    int64_t seq;  /* see struct kl_topic_event */
    uint64_t key; /* hash of the user and key, or 0 if the order does not matter */
    int64_t due_ns;
    bool is_resending; /* the attempt in progress is a retry */
    bool is_failing;   /* the delivery counts in the feed's n_failing */
    struct kl_connector__lane *lane;
    struct kl_connector__delivery *next; /* in the same queue */
    struct kl_fair_heap successors;      /* positions of the later messages with the same key */
};
/* Returns the next message to send, or NULL. *ret is valid until the next call to the feed. The caller must pass the
 * delivery to one of the following three functions, unless the run ends first. */
struct kl_connector__delivery *kl_connector__next(struct kl_connector__feed *feed, struct kl_topic_event *ret);
/* Acknowledges a message that the peer has accepted. */
void kl_connector__delivered(struct kl_connector__feed *feed, struct kl_connector__delivery *d);
/* Returns a message to the feed, which offers it again after the delay. */
void kl_connector__retry(struct kl_connector__feed *feed, struct kl_connector__delivery *d, int64_t delay_ns);
struct kl_connector__failure {
    const char *reason;
    int status; /* status code of the peer, or 0 */
    struct kl_slice response;
    bool may_skip; /* without a dead-letter topic, the message is discarded */
};
/* Moves a message to the dead-letter topic, or else holds it, and the later ones with its key, for this run. */
void kl_connector__give_up(
    struct kl_connector__feed *feed, struct kl_connector__delivery *d, const struct kl_connector__failure *failure);

/* ---- message formats (format.c) ---- */
#define KL_CONNECTOR__ID_BYTES 80
#define KL_CONNECTOR__JSON_MAX ((size_t)2 * KL_PAYLOAD_MAX)
/* Writes the id by which a receiver recognizes a repeated message. */
void kl_connector__message_id(
    const struct kl_connector *c, const struct kl_connector__delivery *d, char out[KL_CONNECTOR__ID_BYTES]);
/* Appends the event as a JSON object with the members type, timestamp and data. */
void kl_connector__event_json(const struct kl_topic_event *event, struct kl_buf *out);
/* Appends the event as a Debezium envelope. Returns false if it lacks the rows that an envelope requires. */
bool kl_connector__event_debezium(const struct kl_topic_event *event, struct kl_buf *out);
/* Appends the key that identifies the event's row, or that it was published with. Returns false if it has none. */
bool kl_connector__event_key(const struct kl_topic_event *event, struct kl_buf *out);

#endif
