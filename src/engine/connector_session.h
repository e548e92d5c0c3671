/* Runs the transactions of incoming connectors. */
#ifndef KL_ENGINE_CONNECTOR_SESSION_H
#define KL_ENGINE_CONNECTOR_SESSION_H

#include "modules/connectors/connector.h"

extern const struct kl_connector_session_ops kl__connector_session_ops;

#endif
