/* Format versions:
 *
 *   1   the first version that supported clusters
 *   2   foreign keys, enums, sequences, declared types and names of primary keys in the catalog; SCRAM verifiers
 *   3   agent tokens and agent call logs; row history; durable streams; standing queries
 *   4   FORCE ROW LEVEL SECURITY; storage quotas; the index of changes by user
 *   5   standalone sequences, functions and triggers
 *   6   every leader maintains the due list; used refresh tokens have their own key range; connectors and the
 *       topic payload 'both'
 *   7   quotas of tables; actors and causes of topic messages; policies on USER tables; privileges
 *   8   no new encodings; its servers cannot run a sharded cluster
 *   9   sharding
 *  10   more kinds of indexes and columns; default table types of namespaces
 *  11   array columns; NUMERIC without a precision in columns and index keys */
#include "base/format.h"

#include <stdatomic.h>

#define NEWEST KL_FORMAT_POSTGRES_TYPES

static _Atomic unsigned in_use = NEWEST;

unsigned kl_format_newest(void) { return NEWEST; }

unsigned kl_format(void) { return atomic_load_explicit(&in_use, memory_order_relaxed); }

void kl_format_use(unsigned format) { atomic_store(&in_use, format); }

enum kl_rc kl_format_require(unsigned format, const char *feature, struct kl_err *err) {
    if (kl_format() >= format) {
        return KL_OK;
    }
    kl_fail(err, KL_E_UNSUPPORTED, "%s needs CLUSTER UPGRADE: the cluster still uses an older data format", feature);
    kl_err_hint(err, "Restart every node with this version of the server, then run CLUSTER UPGRADE.");
    return KL_E_UNSUPPORTED;
}
