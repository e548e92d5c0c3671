/* Lets group 0 check that another Raft group can access a storage that is not in the catalog yet (ddl_storage.c).
 *
 *     storage-probe/   id | type | base | encrypted credentials | config | path of a file that must exist
 *
 * Each string has a length prefix. */
#ifndef KL_DDL_STORAGE_PROBE_H
#define KL_DDL_STORAGE_PROBE_H

#include "storage/rpc/peer_requests.h"

extern const struct kl_peer_source kl__storage_probe_service;

#endif
