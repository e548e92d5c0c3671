/* The range of supported format versions. The version of each release is frozen, and every later release must read it.
 * Each release adds at most one version, and its own tests/fixtures.
 *
 *     26   KalamDB 0.1.0
 *     27   KalamDB 0.2.0: the job verify_backup, log entries in which rows follow a logout of the feed, the
 *          flag of a change record that covers all cascades, the time of a connector's error, and private channels
 *     28   KalamDB 0.3.0: the format record of a single server, the table sections SHARE_HISTORY and NO_INVOKER, an
 *          explicit NO FORCE, privileges that are denied to a role, restricted tokens, the extension of a topic's
 *          record, the cause all_users, the losses and tombstones of consumer groups, the shared locations of a copied
 *          directory, the flag of an origin that is a copy, the digest of the signing secret in a manifest, the
 *          flags of a row and of a history entry that have no bytes for NULL embeddings, the former storages of a
 *          table, row copies that are sorted by an index, and the suffix of a user id in a path
 *     29   unreleased: the due work that removes deleted data, requests for scrubs, the jobs expire and purge, the time
 *          in a delete mark, the first tombstone of a segment, the table section PURGE_WITHIN, the erasure note of a
 *          row that is gone, the pauses of retention, the activity of guests, the shared prefixes of text indexes,
 *          the folded words of text indexes,
 *          the table section RETAIN with its due work and start record, the job retention_count, the cause
 *          retention, the publisher of a message, keys of over 1,024 bytes, the table section IGNORES_HISTORY, the
 *          other tables of a change record, the guest key and the adopted databases in a manifest, the token keys of a
 *          guest, the mark of a stopped scheduled job, refusals in idempotency records and peer requests, segments with
 *          the PLAIN encoding, TRUNCATE triggers, NUMERIC columns with a modifier, the summary of a
 *          partition's unread messages, the index, the revoked sessions and the paused schedules in a backup, and the
 *          list of dropped values in a tombstone and in a segment */
#include "base/format.h"

#include <stdatomic.h>

static _Atomic unsigned in_use = KL_FORMAT_NEWEST;

unsigned kl_format_newest(void) { return KL_FORMAT_NEWEST; }

unsigned kl_format(void) { return atomic_load_explicit(&in_use, memory_order_relaxed); }

void kl_format_use(unsigned format) { atomic_store(&in_use, format); }
