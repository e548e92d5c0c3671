/* The entry point for connections in the server of a created database, which has no listener. */
#ifndef KL_NET_PG_ADOPT_H
#define KL_NET_PG_ADOPT_H

#include "net/core/net.h"

/* Serves a nonblocking socket as a PostgreSQL session of `caller`, whom the parent server has authenticated. Takes
 * ownership of the socket, and copies the user, role, claims, client_ip and acts_for_all. Any thread may call this
 * before kl_net_stop. */
void kl_net_adopt_postgres(struct kl_net *n, int fd, int32_t connection_id, const struct kl_session *caller);

#endif
