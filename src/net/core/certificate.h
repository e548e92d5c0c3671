/* The state of the server's TLS certificate, for monitoring. */
#ifndef KL_NET_CORE_CERTIFICATE_H
#define KL_NET_CORE_CERTIFICATE_H

#include "net/core/net.h"

struct kl_net__certificate {
    int64_t expires_s; /* Unix time at which the certificate in use expires; 0 if there is none */
    bool is_rejected;  /* the files have changed since it was loaded, but cannot be used */
};
/* Loads the files again if they have changed, and returns the state. Any thread. */
struct kl_net__certificate kl_net__certificate(struct kl_net *n);

#endif
