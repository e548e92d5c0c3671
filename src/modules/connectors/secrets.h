/* Checks the encrypted options of a connector (options.c). Any thread. */
#ifndef KL_MODULES_CONNECTORS_SECRETS_H
#define KL_MODULES_CONNECTORS_SECRETS_H

#include "modules/connectors/connector.h"

/* Fails if this server cannot decrypt one of the connector's secrets. */
enum kl_rc kl_connector_check_secrets(struct kl_connectors *all, const struct kl_connector *c, struct kl_err *err);

#endif
