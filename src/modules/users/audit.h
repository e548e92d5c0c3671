/* The audit log, which system.audit_log shows. It records changes to the catalog and to users, and uses of EXECUTE AS
 * USER. */
#ifndef KL_MODULES_USERS_AUDIT_H
#define KL_MODULES_USERS_AUDIT_H

#include "raft/bulk.h"
#include "storage/writer/shard.h"

/* Maximum stored length of each string in an audit entry; longer strings are truncated. An empty string means that the
 * field is absent. An entry must never contain a password, token or other credential. */
#define KL__AUDIT_TEXT_MAX 2048
struct kl__audit_entry {
    int64_t us;                           /* time of the entry in microseconds; set by kl__audit_each */
    uint32_t number;                      /* distinguishes entries with the same time; set by kl__audit_each */
    struct kl_slice actor;                /* the user who authenticated */
    struct kl_slice action;               /* name of the operation, such as CREATE_TABLE */
    struct kl_slice target;               /* the affected object, such as "ns.table" or "user:id" */
    struct kl_slice details, ip, subject; /* `subject` is the user whose privileges or rows were involved */
};
#define KL__AUDIT_ID_BYTES 48
/* Formats the entry's audit_id as audit_{milliseconds}_{hex} in `out`, and returns it as a slice. */
struct kl_slice kl__audit_id(const struct kl__audit_entry *e, char out[KL__AUDIT_ID_BYTES]);

/* Adds an entry to the metadata shard's batch, so that it is committed atomically with the change that it describes.
 * Runs on the metadata writer thread. */
void kl__audit(struct kl_batch *b, const struct kl__audit_entry *e);
/* Copies an entry and records it asynchronously, without waiting for the commit. Repetitions within a minute are
 * counted instead of recorded. May be called from any thread. */
void kl__audit_post(struct kl_engine *e, const struct kl__audit_entry *entry);
extern const struct kl_peer_source
    kl__audit_peer_source; /* receives the entries that followers forward to the leader */
/* Records an entry and blocks until the metadata writer thread has committed it. */
enum kl_rc kl__audit_sync(struct kl_engine *e, const struct kl__audit_entry *entry, struct kl_err *err);
/* Decodes an audit record. The strings in *ret point into `rec`. Returns KL_E_CORRUPT if it is malformed. */
enum kl_rc kl__audit_decode(struct kl_slice key, struct kl_slice rec, struct kl__audit_entry *ret, struct kl_err *err);
/* Callback for kl__audit_each. The entry's strings are valid only during the call. */
typedef enum kl_rc kl__audit_visit(void *ctx, const struct kl__audit_entry *e, struct kl_err *err);
/* Calls `visit` for each entry in chronological order, reading from one snapshot. Stops at the first result other than
 * KL_OK and returns it. May be called from any thread. */
enum kl_rc kl__audit_each(struct kl_engine *e, kl__audit_visit *visit, void *ctx, struct kl_err *err);

struct kl_plan;
/* Builds the audit entry for a statement, taking the actor and address from the session, and the action and target from
 * the plan. Returns false if statements of this kind are not audited. */
bool kl__audit_of(
    const struct kl_plan *p, const struct kl_session *s, struct kl_arena *arena, struct kl__audit_entry *ret);
/* Records asynchronously that the session's actor was denied EXECUTE AS USER for `target`. */
void kl__audit_denied(struct kl_engine *e, const struct kl_session *s, struct kl_slice target, struct kl_arena *arena);

/* Removes the IP address and details from all entries whose actor is in `users`. The entries themselves remain. Blocks
 * until the metadata writer thread has committed the change. */
enum kl_rc kl__audit_redact_users(struct kl_engine *e, const struct kl_map *users, struct kl_err *err);

/* Removes the entries that exceed the log's limits on age and count. Runs on the background thread. */
void kl__audit_sweep(struct kl_engine *e);
/* Records a statement over all users asynchronously, without its values. Repetitions are recorded too. */
void kl__audit_all_users(struct kl_engine *e, const struct kl_session *s, struct kl_slice sql);

#endif
