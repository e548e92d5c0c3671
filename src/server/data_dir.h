/* Opens a server's data directory and its store. Runs on the main thread, during startup.
 *
 * Only one process can use a data directory. An advisory lock, which is released when the process exits, enforces
 * this. */
#ifndef KL_SERVER_DATA_DIR_H
#define KL_SERVER_DATA_DIR_H

#include "server/server.h"

/* Reads the file `format`, which holds a decimal format version that a server must support to open the data directory.
 * Sets *ret to 0 for a new directory, and fails if the format is not supported. The version is kept outside the store,
 * because opening the store already changes its files. */
enum kl_rc kl_server_read_format(const char *dir, unsigned *ret, struct kl_err *err);
/* Raises the version in the file `format` before the server writes data. A cluster node records the baseline, because
 * its store has the cluster's version (commit/format_record.h). The caller holds the directory's lock. */
enum kl_rc kl_server_record_format(const struct kl_config *c, struct kl_err *err);
/* Creates the data directory if necessary and locks it. Then sets the paths of its subdirectories, and empties the
 * directories for temporary files and uploads. Changes nothing if the directory has an unsupported format. */
enum kl_rc kl_server_open_data_dir(struct kl_server *s, struct kl_err *err);
/* Loads the master key. If there is one, also disables core dumps, which would contain keys and plaintext. */
enum kl_rc kl_server_load_master_key(struct kl_server *s, struct kl_err *err);
/* Returns true if the data directory must contain a store. A cluster node without a Raft log needs none, because it
 * joins as a new member. */
bool kl_server_has_had_store(const struct kl_config *c);
/* Opens the store, initializes it if it is new, and loads the catalog. `follows` means that it applies a Raft log. */
enum kl_rc kl_server_open_store(struct kl_server *s, bool follows, struct kl_err *err);

#endif
