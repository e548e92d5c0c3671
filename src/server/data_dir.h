/* Opens a server's data directory and its store. Runs on the main thread, during startup.
 *
 * Only one process can use a data directory. An advisory lock, which is released when the process exits, enforces
 * this. */
#ifndef KL_SERVER_DATA_DIR_H
#define KL_SERVER_DATA_DIR_H

#include "server/server.h"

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
/* Opens the store like kl_server_open_store, for a server that will write to it. Records that data of an earlier format
 * awaits its migration (ddl/upgrade.h), and then closes the directory to earlier versions. */
enum kl_rc kl_server_open_for_writing(struct kl_server *s, bool follows, struct kl_err *err);

#endif
