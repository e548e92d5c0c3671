/* pg_sleep() and pg_sleep_for().
 *
 * A sleep occupies a spare thread of the query pool. On an event loop or a writer thread, it fails like any expensive
 * expression, so that the statement runs again in the pool. The number of sleeps is below the number of spare threads
 * (KL__POOL_SPARE), so sleeps alone cannot occupy all of them. */
#include "base/fault.h"
#include "os/os.h"
#include "sql/func/family.h"

#include <pthread.h>
#include <unistd.h>

#define SLEEPS_MAX 12
#define UNTRUSTED_SLEEPS_MAX 9 /* the others are reserved for administrators and unrestricted service accounts */
#define USER_SLEEPS_MAX 8
#define CHECK_US 10000  /* interval between checks of the deadline and the cancellation flag */
#define SECONDS_MAX 1e9 /* a longer sleep is equally endless, and would overflow */

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
/* The sessions of the current sleeps, each borrowed until its sleep ends, or NULL. Protected by `lock`. */
static const struct kl_session *sleepers[SLEEPS_MAX];

static bool is_trusted(const struct kl_session *s) {
    return kl_role_is_admin(s->actor_role) || (s->actor_role == KL_ROLE_SERVICE && s->acts_for_all);
}

/* Takes an entry of `sleepers`, and returns its position. Returns -1 if the server or the user has too many. */
static int admit(const struct kl_session *session) {
    int vacant = -1, own = 0, untrusted = 0;
    pthread_mutex_lock(&lock);
    for (int i = 0; i < SLEEPS_MAX; i++) {
        vacant = sleepers[i] == NULL ? i : vacant;
        own += sleepers[i] != NULL && kl_slice_eq(sleepers[i]->user, session->user);
        untrusted += sleepers[i] != NULL && !is_trusted(sleepers[i]);
    }
    vacant = own < USER_SLEEPS_MAX && (is_trusted(session) || untrusted < UNTRUSTED_SLEEPS_MAX) ? vacant : -1;
    if (vacant >= 0) {
        sleepers[vacant] = session;
    }
    pthread_mutex_unlock(&lock);
    return vacant;
}

static void release(int position) {
    pthread_mutex_lock(&lock);
    sleepers[position] = NULL;
    pthread_mutex_unlock(&lock);
}

/* Waits until a time on the monotonic clock. Returns KL_E_CANCELLED or KL_E_TIMEOUT if the statement must stop. */
static enum kl_rc wait_until(int64_t end_ns, const struct kl_deadline *until, struct kl_err *err) {
    for (int64_t left_ns; (left_ns = end_ns - kl_clock_mono_ns()) > 0;) {
        KL_TRY(kl_deadline_check(until, err));
        usleep((useconds_t)KL_MIN(left_ns / 1000 + 1, (int64_t)CHECK_US));
    }
    return KL_OK;
}

enum kl_rc kl_func__sleep(KL_FUNC_ARGS) {
    double seconds =
        args[0].type == KL_T_INTERVAL ? (double)kl_interval_span(args[0].iv) / 1e6 : kl_expr__to_double(args);
    *ret = kl_val_text(KL_S(""));
    if (!(seconds > 0)) {
        return KL_OK;
    }

    KL_TRY(kl_func__require_pool(ev, err));
    bool can_stop = ev->steps != NULL && (ev->steps->until.deadline_ns != 0 || ev->steps->until.cancelled != NULL);
    if (!can_stop || ev->session == NULL || !kl_pool_may_wait()) {
        return kl_fail(err, KL_E_UNSUPPORTED, "%s() cannot be called in this statement", e->func->name);
    }
    int position = admit(ev->session);
    if (position < 0) {
        kl_fail(err, KL_E_RATE_LIMIT,
            "too many statements are sleeping: the limit is %d, %d for all users, and %d for one account", SLEEPS_MAX,
            UNTRUSTED_SLEEPS_MAX, USER_SLEEPS_MAX);
        kl_err_hint(err, "Wait in the client instead.");
        return KL_E_RATE_LIMIT;
    }

    kl_pool_wait_begin();
    (void)kl_fault("sql.sleep");
    enum kl_rc rc =
        wait_until(kl_clock_mono_ns() + (int64_t)(KL_MIN(seconds, SECONDS_MAX) * 1e9), &ev->steps->until, err);
    kl_pool_wait_end();
    release(position);
    return rc;
}
