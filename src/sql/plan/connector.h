/* The plan of CREATE, ALTER and DROP CONNECTOR. Its strings are NUL-terminated. The engine validates the kind of the
 * peer and the options. */
#ifndef KL_SQL_PLAN_CONNECTOR_H
#define KL_SQL_PLAN_CONNECTOR_H

#include "base/base.h"

#define KL_PLAN_CONNECTOR_OPTIONS_MAX 16

/* The object after FROM or TO. */
struct kl_plan_endpoint {
    enum { KL_ENDPOINT_TABLE, KL_ENDPOINT_TOPIC, KL_ENDPOINT_PEER } type;
    struct kl_slice ns, name;      /* a table or topic */
    struct kl_slice kind, address; /* a peer, as in WEBHOOK 'https://example.com'; `kind` is lowercase */
};
struct kl_plan_connector {
    struct kl_slice ns, name;
    struct kl_plan_endpoint from, to;
    enum {
        KL_ALTER_CONNECTOR_SET,
        KL_ALTER_CONNECTOR_PAUSE,
        KL_ALTER_CONNECTOR_RESUME,
        KL_ALTER_CONNECTOR_SKIP
    } action;
    struct {
        struct kl_slice name, value;
    } options[KL_PLAN_CONNECTOR_OPTIONS_MAX];
    size_t n_options;
};

#endif
