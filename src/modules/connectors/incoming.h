/* Incoming connectors. Each has its own thread, which may block, and on which everything here runs unless noted. */
#ifndef KL_MODULES_CONNECTORS_INCOMING_H
#define KL_MODULES_CONNECTORS_INCOMING_H

#include "modules/connectors/kind.h"
#include "os/os.h"

/* ---- the thread (incoming.c) ---- */
struct kl_connector__incoming {
    const struct kl_connector_host *host;
    struct kl_connector connector;     /* with decrypted secrets and the committed position */
    struct kl_connector_status status; /* as committed */
    _Atomic bool stopping;
    /* Private to incoming.c. */
    struct kl_connectors *all;
    struct kl_connector_session *session;
    char *name, *position;
    uint64_t id, version;
    pthread_t thread;
    struct kl_task retire;
};
/* Starts the thread for this version of a connector. Returns NULL if that is not possible. Connector thread. */
struct kl_connector__incoming *kl_connector__incoming_start(struct kl_connectors *all, const struct kl_connector *c);
/* Ends and frees the thread asynchronously. Connector thread. */
void kl_connector__incoming_stop(struct kl_connector__incoming *in);
/* Commits the statements together with the commit's status, position and messages, and then updates `in`. */
enum kl_rc kl_connector__incoming_commit(struct kl_connector__incoming *in,
    const struct kl_connector_statement *statements, size_t n, struct kl_connector_commit *commit, struct kl_err *err);
/* Records that the connector is retrying because of the error or, if that is NULL, that it has recovered. */
void kl_connector__incoming_report(struct kl_connector__incoming *in, const char *error);
/* Fails the connector with the message in `err`, and returns KL_E_END. `skip_position` is the position at which ALTER
 * CONNECTOR .. SKIP continues, or NULL. */
enum kl_rc kl_connector__incoming_fail(
    struct kl_connector__incoming *in, const char *skip_position, const struct kl_err *err);

/* ---- converting messages to statements (rows.c) ---- */
struct kl_connector__message {
    const char *topic;
    int32_t partition;
    int64_t offset;
    struct kl_slice key, value; /* ptr is NULL if absent */
    bool has_new_key;           /* Debezium has marked this deletion as the first half of a change of the key */
    bool keeps_key;             /* Debezium's headers are present, and this is not the second half */
    bool has_insertion;         /* this deletion is applied together with the second half */
    bool joins_previous;        /* the message is applied or rejected together with the previous one of its batch */
};
/* Finds the target of an incoming connector, and checks it against the options. Sets one of the results to an object
 * that is borrowed from `cat`, and the other to NULL. Any thread. */
enum kl_rc kl_connector__find_target(const struct kl_connector *c, const struct kl_cat *cat,
    const struct kl_table **ret_table, struct kl_topic **ret_topic, struct kl_err *err);
struct kl_connector__rows;
/* Creates an empty list of statements for the table. All arguments are borrowed. */
struct kl_connector__rows *kl_connector__rows_new(
    const struct kl_connector__incoming *in, const struct kl_table *table, struct kl_arena *arena);
/* Frees the list. Accepts NULL. */
void kl_connector__rows_free(struct kl_connector__rows *rows);
/* Adds the changes of a message, or fails without adding any. In both cases, sets *ret_user if the message names a
 * user. */
enum kl_rc kl_connector__rows_add(struct kl_connector__rows *rows, const struct kl_connector__message *message,
    struct kl_slice *ret_user, struct kl_err *err);
/* Generates the statements in the arena. */
enum kl_rc kl_connector__rows_finish(
    struct kl_connector__rows *rows, struct kl_connector_statement **ret, size_t *ret_n, struct kl_err *err);
/* Rewords the error of a single change's statements if it does not show the cause. Returns true if the change may
 * be a change of the key that would lose a value. */
bool kl_connector__rows_explain(const struct kl_connector__rows *rows, struct kl_err *err);

/* Appends the dead letter of an incoming message. Defined in format.c. */
void kl_connector__rejected_json(
    const struct kl_connector *c, const struct kl_connector__message *message, const char *reason, struct kl_buf *out);

/* ---- changes of a key (key_changes.c) ---- */
#define KL_CONNECTOR__KEY_CHANGE_MESSAGES 3 /* the deletion, its tombstone and the insertion */
/* Returns true if a message's value is a deletion that Debezium has read from PostgreSQL. */
bool kl_connector__may_begin_key_change(struct kl_slice value);
/* Makes the messages of each change of a key adjacent, and sets joins_previous. Each partition stays in order. */
void kl_connector__join_key_changes(struct kl_connector__message *messages, size_t n);

/* ---- applying messages (apply.c) ---- */
/* Messages from the peer, in the order in which they must be applied. */
struct kl_connector__batch {
    const struct kl_connector__message *messages;
    size_t n;
    /* Returns the position after the first n messages, which the caller frees, and sets the backlog in *status. */
    char *(*position)(const struct kl_connector__batch *batch, size_t n, struct kl_connector_status *status);
};
/* Applies all messages, in one commit if possible. Returns KL_E_END if the connector has stopped. After any error, the
 * caller must start over from the stored position. */
enum kl_rc kl_connector__apply(
    struct kl_connector__incoming *in, const struct kl_connector__batch *batch, struct kl_err *err);

#endif
