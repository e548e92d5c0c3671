#include "modules/users/erasure/readers.h"
#include "kv/scrub.h"
#include "storage/writer/erased.h"

#include <unistd.h>

#define POLL_MS 20
#define CLOSE_MS 60000 /* time that a connection may need to close after its results have expired */

struct kl__readers kl__readers_now(struct kl_engine *e) {
    const struct kl__readers now = {kl_kv_last_position(e->options.store), kl_clock_mono_ns()};
    kl_kv_recall_untrusted(e->options.store);
    return now;
}

bool kl__readers_wait(struct kl_engine *e, const struct kl__readers *r, int64_t timeout_ms, const _Atomic bool *stop) {
    int64_t until_ms = kl_clock_mono_ms() + timeout_ms;
    while (kl__results_recall(e, r->before_ns) || kl_kv_oldest_snapshot(e->options.store) < r->position) {
        if (*stop || kl_clock_mono_ms() >= until_ms) {
            return false;
        }
        usleep(POLL_MS * 1000);
    }
    return true;
}

enum kl_rc kl__readers_wait_for_results(struct kl_engine *e, const _Atomic bool *stop, struct kl_err *err) {
    const struct kl__readers results = {.before_ns = kl_clock_mono_ns()};
    if (kl__readers_wait(e, &results, e->options.snapshot_max_age_ms + CLOSE_MS, stop)) {
        return KL_OK;
    }
    KL_TRY(kl_deadline_check(&(struct kl_deadline){.cancelled = stop}, err));
    return kl_fail(err, KL_E_TIMEOUT, "timed out waiting for open cursors");
}
