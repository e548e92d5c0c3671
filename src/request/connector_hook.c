/* The hook runs on a writer thread. */
#include "request/connector_hook.h"
#include "modules/topics/connectors.h"

static enum kl_rc apply(struct kl_exec_commit_hook *hook, struct kl__writer *w, uint64_t matched, struct kl_err *err) {
    return kl__connector_apply(w, KL_CONTAINER_OF(hook, struct kl__connector_hook, hook)->commit, err);
}

struct kl__connector_hook kl__connector_hook(const struct kl_connector_commit *commit) {
    return (struct kl__connector_hook){.hook.apply = apply, .commit = commit};
}

bool kl__is_connector_request(const struct kl_exec *x) {
    return x->commit_hook != NULL && x->commit_hook->apply == apply;
}
