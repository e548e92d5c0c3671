/* Write budgets of agent tokens. See allowance.h. Any thread. */
#include "txn/dml/allowance.h"

#include <pthread.h>
#include <stdlib.h>

struct kl__meters {
    pthread_mutex_t lock;   /* no other lock is acquired while this one is held */
    struct kl_map by_token; /* token id -> struct kl__meter; the map and the meters are protected by lock */
};

struct kl__meter {
    struct kl__meters *all;
    size_t calls;
    struct kl_agent_usage usage; /* usage.writes includes `pending` */
    uint64_t pending;
};

struct kl__meters *kl__meters_new(void) {
    struct kl__meters *all = kl_xcalloc(1, sizeof(*all));
    pthread_mutex_init(&all->lock, NULL);
    kl_map_init(&all->by_token);
    return all;
}

void kl__meters_free(struct kl__meters *all) {
    struct kl_map_entry *en;
    if (all == NULL) {
        return;
    }
    for (size_t it = 0; (en = kl_map_next(&all->by_token, &it)) != NULL;) {
        free(en->value);
    }
    kl_map_deinit(&all->by_token);
    pthread_mutex_destroy(&all->lock);
    free(all);
}

void kl__allowance_init(struct kl_allowance *a, struct kl__meters *all, const struct kl_agent *agent) {
    pthread_mutex_lock(&all->lock);
    struct kl__meter *m = kl_map_get(&all->by_token, kl_slice_str(agent->id));
    if (m == NULL) {
        m = kl_xcalloc(1, sizeof(*m));
        m->all = all;
        kl_map_put(&all->by_token, kl_slice_str(agent->id), m);
    }
    m->calls++;
    pthread_mutex_unlock(&all->lock);
    *a = (struct kl_allowance){.meter = m, .agent = agent};
}

/* Within the same one-hour budget window, the token's in-memory write count is at least as current as the count in the
 * call log, unless another node was the leader in the meantime. */
void kl__allowance_grant(struct kl_allowance *a, const struct kl_agent_usage *logged) {
    struct kl__meter *m = a->meter;
    pthread_mutex_lock(&m->all->lock);
    if (logged->since_us > m->usage.since_us) {
        m->usage = (struct kl_agent_usage){.since_us = logged->since_us, .writes = logged->writes + m->pending};
    } else if (logged->since_us == m->usage.since_us) {
        m->usage.writes = KL_MAX(m->usage.writes, logged->writes);
    }
    pthread_mutex_unlock(&m->all->lock);
}

enum kl_rc kl__allowance_reserve(struct kl_allowance *a, uint64_t rows, struct kl_err *err) {
    if (a == NULL) {
        return KL_OK;
    }
    struct kl__meter *m = a->meter;
    pthread_mutex_lock(&m->all->lock);
    struct kl_agent_usage others = m->usage;
    others.writes -= a->pending;
    bool fits = rows == 0 || a->agent->max_writes == 0 || others.writes + rows <= a->agent->max_writes;
    /* If the rows exceed the budget, the commit will fail. Release the rows reserved for it now, so that other calls
     * can use them. */
    uint64_t held = fits ? rows : 0;
    m->usage.writes = others.writes + held;
    m->pending += held - a->pending;
    a->pending = held;
    pthread_mutex_unlock(&m->all->lock);
    return fits ? KL_OK : kl__fail_budget(a->agent, &others, true, rows, err);
}

void kl__allowance_commit(struct kl_allowance *a) {
    if (a == NULL || a->pending == 0) {
        return;
    }
    pthread_mutex_lock(&a->meter->all->lock);
    a->meter->pending -= a->pending;
    pthread_mutex_unlock(&a->meter->all->lock);
    a->committed += a->pending;
    a->pending = 0;
}

struct kl_agent_usage kl__allowance_usage(const struct kl_allowance *a) {
    struct kl_agent_usage usage = {0};
    if (a != NULL) {
        pthread_mutex_lock(&a->meter->all->lock);
        usage = a->meter->usage;
        pthread_mutex_unlock(&a->meter->all->lock);
    }
    return usage;
}

void kl__allowance_add(struct kl_allowance *a, uint64_t rows) {
    if (a != NULL) {
        pthread_mutex_lock(&a->meter->all->lock);
        a->meter->usage.writes += rows;
        pthread_mutex_unlock(&a->meter->all->lock);
        a->committed += rows;
    }
}

void kl__allowance_deinit(struct kl_allowance *a) {
    struct kl__meter *m = a->meter;
    if (m == NULL) {
        return;
    }
    struct kl__meters *all = m->all;
    KL_ASSERT(a->pending == 0);
    pthread_mutex_lock(&all->lock);
    if (--m->calls == 0) {
        free(kl_map_del(&all->by_token, kl_slice_str(a->agent->id)));
    }
    pthread_mutex_unlock(&all->lock);
    a->meter = NULL;
}

kl_failure kl__fail_budget(
    const struct kl_agent *agent, const struct kl_agent_usage *u, bool writes, uint64_t wanted, struct kl_err *err) {
    unsigned long long max = writes ? agent->max_writes : agent->max_reads, used = writes ? u->writes : u->reads;
    int64_t free_us = u->since_us + KL_US_PER_HOUR;
    int64_t minutes = KL_MAX((free_us - kl_clock_wall_us() + KL_US_PER_MIN - 1) / KL_US_PER_MIN, (int64_t)1);
    char storage[2][64];
    struct kl_buf when = kl_buf_on(storage[0], sizeof(storage[0])), needs = kl_buf_on(storage[1], sizeof(storage[1]));
    kl_rfc3339(&when, (free_us + KL_US_PER_SEC - 1) / KL_US_PER_SEC * KL_US_PER_SEC);
    if (wanted > 0) {
        kl_buf_printf(&needs, ", and this call needs %llu%s", (unsigned long long)wanted, writes ? " or more" : "");
    }
    return kl_fail(err, KL_E_BUDGET,
        "token \"%s\" may %s %llu rows per hour, and %llu are left%.*s. Nothing was %s. The budget resets in %lld min, "
        "at %.*s. The token's owner can raise it: ALTER TOKEN '%s' SET (%s = %llu)",
        agent->name, writes ? "write" : "read", max, max - KL_MIN(used, max), KL_FMT(kl_buf_view(&needs)),
        writes ? "written" : "read", (long long)minutes, KL_FMT(kl_buf_view(&when)), agent->id,
        writes ? "MAX_WRITES" : "MAX_READS", KL_MAX(2 * max, used + wanted));
}
