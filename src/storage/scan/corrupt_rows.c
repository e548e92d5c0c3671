/* Records rows that cannot be decoded. See corrupt_rows.h. */
#include "storage/scan/corrupt_rows.h"
#include "base/clock.h"

#include <pthread.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects `last`; no other lock is taken under it */
static struct kl__corrupt_row last;

kl_failure kl__scan_corrupt(const struct kl_table *t, int64_t seq, struct kl_err *err) {
    const struct kl__corrupt_row found = {t->id, seq, kl_clock_wall_us()};
    pthread_mutex_lock(&lock);
    last = found;
    pthread_mutex_unlock(&lock);
    return kl_fail(err, KL_E_CORRUPT, "row %lld of table \"%s\" is corrupt", (long long)seq, t->qualified.ptr);
}

enum kl_rc kl__scan_unreadable(const struct kl_table *t, int64_t seq, enum kl_rc rc, struct kl_err *err) {
    if (rc == KL_E_CORRUPT) {
        return kl__scan_corrupt(t, seq, err);
    }
    return kl_fail(err, rc, "row %lld of table \"%s\" cannot be read", (long long)seq, t->qualified.ptr);
}

struct kl__corrupt_row kl__last_corrupt_row(void) {
    pthread_mutex_lock(&lock);
    const struct kl__corrupt_row found = last;
    pthread_mutex_unlock(&lock);
    return found;
}
