/* Catalog changes that the server makes on its own threads. */
#ifndef KL_DDL_CHANGE_H
#define KL_DDL_CHANGE_H

#include "ddl/ddl.h"

/* Runs kl__ddl_change on the metadata writer, and waits for it. Must not be called on an event loop or a writer. */
enum kl_rc kl__ddl_change_blocking(struct kl__ddl_change *c, struct kl_err *err);

#endif
