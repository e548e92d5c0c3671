/* The location of the storage named `local`. */
#ifndef KL_SERVER_LOCAL_STORAGE_H
#define KL_SERVER_LOCAL_STORAGE_H

#include "server/server.h"

/* Validates storage.local_url and its options, without changing any file. */
enum kl_rc kl_server_check_storage(const struct kl_server *s, struct kl_err *err);
/* If storage.local_url is set, makes it s->storage_dir, which is NULL for a bucket. First moves the files that remain
 * in the data directory there, unless `may_move` is false, in which case those files stay in use. */
enum kl_rc kl_server_locate_storage(struct kl_server *s, bool may_move, struct kl_err *err);

#endif
