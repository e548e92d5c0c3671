/* The keys of this database's id (files/origins.h), and of the marks that copies and restores leave. */
#ifndef KL_STORAGE_WRITER_IDENTITY_KEYS_H
#define KL_STORAGE_WRITER_IDENTITY_KEYS_H

#include "commit/commit.h"

#define KL__DATABASE_ID_KEY kl_slice((const char[]){KL_META_ORIGIN, 'd'}, 2)
/* The data directory was copied together with the id, so another server may use the same files. */
#define KL__COPIED_ID_KEY kl_slice((const char[]){KL_META_ORIGIN, 'c'}, 2)
/* The locations that a copied data directory shares with its original (files/copied_directory.h). */
#define KL__COPIED_DIRECTORY_KEY kl_slice((const char[]){KL_META_ORIGIN, 's'}, 2)
/* A restore of individual users has begun. They may have moved here, and exist nowhere else. */
#define KL__RECEIVED_USERS_KEY kl_slice((const char[]){KL_META_ORIGIN, 't'}, 2)
/* This database made backups of its own data before it first restored another one's. */
#define KL__WAS_ORIGINAL_KEY kl_slice((const char[]){KL_META_ORIGIN, 'w'}, 2)
/* The value of a mark is only its version. */
#define KL__IDENTITY_MARK KL_S("\1")

#endif
