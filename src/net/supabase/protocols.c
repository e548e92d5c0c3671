/* Selects the error format of a request by its path, because each of Supabase's services has its own. */
#include "net/supabase/auth.h"
#include "net/supabase/supabase.h"
#include "supabase/bucket.h"
#include "supabase/rest_error.h"

static int put_bucket_error(struct kl_net__request *r, int status, const struct kl_err *err) {
    return kl_bucket_put_error(err, status, kl_slice_starts_with(r->path, KL_S("/storage/v1/object")), &r->out);
}

static int put_rest_error(struct kl_net__request *r, int status, const struct kl_err *err) {
    return kl_rest_put_error(err, status, r->session.role == KL_ROLE_ANONYMOUS, &r->out);
}

static const struct {
    const char *prefix;
    int (*put_error)(struct kl_net__request *r, int status, const struct kl_err *err);
} protocols[] = {
    {KL_BUCKET_PREFIX, put_bucket_error}, {KL_NET__ACCOUNT_PREFIX, kl_net__account_put_error},
    {"/rest/v1/", put_rest_error}, {"/realtime/v1/", put_rest_error}, /* its clients read only `message` */
};

void kl_net__supabase_select_protocol(struct kl_net__request *r) {
    for (size_t i = 0; r->loop->net->options.supabase.enabled && i < KL_LEN(protocols); i++) {
        if (kl_slice_starts_with(r->path, kl_slice_str(protocols[i].prefix))) {
            r->put_error = protocols[i].put_error;
        }
    }
}
