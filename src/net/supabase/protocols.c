/* Selects the endpoint of a request by the prefix of its path. Each of Supabase's services has its own error format,
 * which also applies to its unknown paths. */
#include "net/supabase/auth.h"
#include "net/supabase/supabase.h"
#include "supabase/bucket.h"

static const struct {
    const char *prefix;
    const struct kl_net__endpoint *endpoint;
} protocols[] = {{KL_BUCKET_PREFIX, &kl_net__bucket_endpoint}, {KL_NET__ACCOUNT_PREFIX, &kl_net__accounts_endpoint},
    {"/rest/v1/", &kl_net__rest_endpoint}, {"/realtime/v1/", &kl_net__realtime_endpoint}};

const struct kl_net__endpoint *kl_net__supabase_endpoint(const struct kl_net__request *r) {
    for (size_t i = 0; r->loop->net->options.supabase.enabled && i < KL_LEN(protocols); i++) {
        if (kl_slice_starts_with(r->path, kl_slice_str(protocols[i].prefix))) {
            return protocols[i].endpoint;
        }
    }
    return NULL;
}
