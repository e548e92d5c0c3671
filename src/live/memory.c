/* Charges the memory of subscriptions to the users as whom they run, and evicts subscriptions if it is exhausted.
 *
 * Parameters, plans, results and policy sets count with their exact bytes. Shared memory counts once: a result for the
 * first of its members, and a plan for one of the subscriptions that use it. When that subscription leaves,
 * another one inherits the charge. The fixed size of a subscription is bounded by the limit on their number instead.
 *
 * An account is *ordinary* while it keeps at most `ordinary_bytes`, and otherwise *heavy*. If all accounts together
 * keep more than the target, the heavy ones are cut to a common *level*, the highest at which the target is met. The
 * level is never below `ordinary_bytes`, so it never affects an ordinary account.
 *
 * A new subscription is rejected if it would lift its account above the level, or if the ordinary use alone fills the
 * budget. A running subscription may always grow, and the eviction follows. Other users can cause that growth, so an
 * account first loses the results that have grown most, which restores its earlier size at no cost to its other
 * subscriptions. Only if growth fills the entire budget with ordinary use is the growing subscription itself evicted.
 *
 * Any loop may evict a subscription, but only its own loop can end it. In between, its memory is still charged to
 * the budget, but no longer counts as *kept*. One lock protects the accounts and the charges of all subscriptions. */
#include "live/memory.h"
#include "base/budget_output.h"
#include "base/budget_resize.h"
#include "live/member.h"
#include "sql/plan/plan_cache.h"

#define ORDINARY_PARTS 512 /* an ordinary account keeps at most this fraction of the budget, or ORDINARY_MIN */
#define ORDINARY_MIN ((size_t)512 << 10)
#define TARGET_PERCENT 62   /* part of the budget; above it, heavy accounts lose subscriptions */
#define ADMITTED_PERCENT 75 /* part of the budget and of a user's share; the rest is for growth and requests */
#define OPTIONAL_PERCENT 50 /* part of the budget and of a user's share, for the maintained state of heavy accounts */
#define SLACK_PARTS 16 /* an eviction frees this fraction of the level in addition, so that it is not repeated soon */
#define NO_BUDGET_BYTES (SIZE_MAX / 2)

struct kl_live__tenant { /* the account of one user, over all event loops */
    struct kl_charge charge;
    size_t kept;                    /* the part of the charge that belongs to `subs` */
    LIST_HEAD(, kl_live__sub) subs; /* those that have not been evicted */
    size_t n_subs;                  /* including the evicted ones */
    LIST_ENTRY(kl_live__tenant) heavy_link;
    char user[];
};

struct kl_live__plan_use { /* belongs to the event loop whose subscriptions use the plan */
    struct kl_plan *plan;  /* counted reference, so that no other plan gets its address */
    size_t bytes;
    TAILQ_HEAD(, kl_live__sub) subs; /* the first one is charged */
};

struct kl_live__memory {
    struct kl_budget *budget;
    size_t limit, user_limit, ordinary_bytes;
    void (*end_evicted)(struct kl_task *t);
    pthread_mutex_t lock;  /* protects the following fields, and the evicted subscriptions of each hub */
    struct kl_map tenants; /* by user */
    LIST_HEAD(, kl_live__tenant) heavy;
    size_t kept; /* sum over all accounts */
};

static size_t percent_of(size_t bytes, unsigned percent) { return bytes / 100 * percent; }

static struct kl_live__memory *memory_of(const struct kl_live__sub *s) { return s->client->hub->live->memory; }

struct kl_live__memory *kl_live__memory_new(struct kl_budget *budget, void (*end_evicted)(struct kl_task *t)) {
    struct kl_live__memory *m = kl_xmalloc(sizeof(*m));
    *m = (struct kl_live__memory){
        .budget = budget, .limit = NO_BUDGET_BYTES, .user_limit = NO_BUDGET_BYTES, .end_evicted = end_evicted};
    if (budget != NULL) {
        struct kl_budget_stats stats;
        kl_budget_stats(budget, &stats);
        m->limit = stats.max_bytes;
        m->user_limit = kl_charge_limit(&(struct kl_charge){.budget = budget});
    }
    m->ordinary_bytes = KL_MAX(m->limit / ORDINARY_PARTS, ORDINARY_MIN);
    m->ordinary_bytes = KL_MIN(m->ordinary_bytes, percent_of(m->user_limit, OPTIONAL_PERCENT));
    pthread_mutex_init(&m->lock, NULL);
    return m;
}

void kl_live__memory_free(struct kl_live__memory *m) {
    KL_ASSERT(m->tenants.count == 0 && m->kept == 0);
    kl_map_deinit(&m->tenants);
    pthread_mutex_destroy(&m->lock);
    free(m);
}

/* ---- accounts (these functions require the lock) ---- */

/* Adds a subscription to the account of the user as whom it runs, unless it already belongs to it. */
static void join_tenant(struct kl_live__memory *m, struct kl_live__sub *s) {
    if (s->memory.tenant != NULL) {
        return;
    }
    struct kl_slice user = s->as_len > 0 ? kl_live__sub_as(s) : kl_live__client_payer(s->client);
    struct kl_live__tenant *t = kl_map_get(&m->tenants, user);
    if (t == NULL) {
        t = kl_xcalloc(1, sizeof(*t) + user.len);
        memcpy(t->user, user.ptr, user.len);
        kl_charge_begin(&t->charge, m->budget, kl_slice(t->user, user.len));
        kl_map_put(&m->tenants, user, t);
    }
    t->n_subs++;
    LIST_INSERT_HEAD(&t->subs, s, memory.link);
    s->memory.tenant = t;
}

static void set_kept(struct kl_live__memory *m, struct kl_live__tenant *t, size_t kept) {
    bool was_heavy = t->kept > m->ordinary_bytes, is_heavy = kept > m->ordinary_bytes;
    if (is_heavy && !was_heavy) {
        LIST_INSERT_HEAD(&m->heavy, t, heavy_link);
    } else if (was_heavy && !is_heavy) {
        LIST_REMOVE(t, heavy_link);
    }
    m->kept = m->kept - t->kept + kept;
    t->kept = kept;
}

/* Returns the bytes that all accounts would keep if none kept more than `level`, which is at least ordinary_bytes. */
static size_t kept_at(const struct kl_live__memory *m, size_t level) {
    size_t kept = m->kept;
    for (const struct kl_live__tenant *t = LIST_FIRST(&m->heavy); t != NULL; t = LIST_NEXT(t, heavy_link)) {
        kept -= t->kept - KL_MIN(t->kept, level);
    }
    return kept;
}

/* Returns the most that an account may keep. The search is short, because at most ORDINARY_PARTS accounts are heavy. */
static size_t find_level(const struct kl_live__memory *m) {
    size_t target = percent_of(m->limit, TARGET_PERCENT);
    if (m->kept <= target) {
        return m->user_limit;
    }
    size_t low = m->ordinary_bytes, high = m->user_limit;
    while (low < high) {
        size_t middle = high - (high - low) / 2;
        if (kept_at(m, middle) <= target) {
            low = middle;
        } else {
            high = middle - 1;
        }
    }
    return low;
}

/* ---- eviction (these functions require the lock) ---- */

static size_t sub_bytes(const struct kl_live__sub *s) { return s->memory.query_bytes + s->memory.result_bytes; }

static size_t growth_of(const struct kl_live__sub *s) {
    return s->memory.result_bytes - KL_MIN(s->memory.result_bytes, s->memory.first_result_bytes);
}

static void evict(struct kl_live__memory *m, struct kl_live__sub *s) {
    struct kl_live__hub *h = s->client->hub;
    set_kept(m, s->memory.tenant, s->memory.tenant->kept - sub_bytes(s));
    s->memory.is_evicted = true;
    LIST_REMOVE(s, memory.link);
    LIST_INSERT_HEAD(&h->evicted, s, memory.link);
    if (!h->ends_evicted && !h->live->stopped) {
        h->ends_evicted = true;
        h->end_evicted.run = m->end_evicted;
        kl_loop_post(h->loop, &h->end_evicted);
    }
}

/* Orders subscriptions by descending growth, and then by descending size. */
static int compare_victims(const void *left, const void *right) {
    const struct kl_live__sub *a = *(struct kl_live__sub *const *)left, *b = *(struct kl_live__sub *const *)right;
    if (growth_of(a) != growth_of(b)) {
        return growth_of(a) > growth_of(b) ? -1 : 1;
    }
    return (sub_bytes(a) < sub_bytes(b)) - (sub_bytes(a) > sub_bytes(b));
}

/* Evicts subscriptions of an account until it keeps at most `level`. `has_grown` is false if other accounts have
 * lowered the level instead. */
static void cut_tenant(struct kl_live__memory *m, struct kl_live__tenant *t, size_t level, bool has_grown) {
    kl_autofree struct kl_live__sub **subs = kl_xmalloc(t->n_subs * sizeof(*subs));
    size_t n = 0;
    for (struct kl_live__sub *s = LIST_FIRST(&t->subs); s != NULL; s = LIST_NEXT(s, memory.link)) {
        subs[n++] = s;
    }
    qsort(subs, n, sizeof(*subs), compare_victims);

    /* The slack applies unless evicting the results that have grown undoes the cause. Without it, a falling level would
     * take the small ones first, and the large one a moment later. */
    size_t goal = level, kept = t->kept, n_chosen = 0;
    for (; kept > goal; n_chosen++) {
        KL_ASSERT(n_chosen < n);
        if (!has_grown || growth_of(subs[n_chosen]) == 0) {
            goal = KL_MAX(level - level / SLACK_PARTS, m->ordinary_bytes);
        }
        kept -= sub_bytes(subs[n_chosen]);
    }

    /* A large result late in that order can make the eviction of earlier ones unnecessary. */
    while (n_chosen > 0) {
        struct kl_live__sub *s = subs[--n_chosen];
        if (kept + sub_bytes(s) <= goal) {
            kept += sub_bytes(s);
        } else {
            evict(m, s);
        }
    }
}

/* Restores the limits after `grown` has grown. */
static void make_space(struct kl_live__memory *m, struct kl_live__sub *grown) {
    size_t level = find_level(m);
    if (level == m->user_limit && grown->memory.tenant->kept <= level) {
        return;
    }
    for (struct kl_live__tenant *t = LIST_FIRST(&m->heavy), *next; t != NULL; t = next) {
        next = LIST_NEXT(t, heavy_link);
        if (t->kept > level) {
            cut_tenant(m, t, level, t == grown->memory.tenant);
        }
    }
    if (m->kept > m->limit && !grown->memory.is_evicted) {
        evict(m, grown);
    }
}

/* Sets the charges of a subscription. If they grow, any subscription may be evicted, including this one. */
static void set_bytes(struct kl_live__memory *m, struct kl_live__sub *s, size_t query_bytes, size_t result_bytes) {
    struct kl_live__tenant *t = s->memory.tenant;
    size_t before = sub_bytes(s), after = query_bytes + result_bytes;
    s->memory.query_bytes = (uint32_t)query_bytes;
    s->memory.result_bytes = result_bytes;
    kl_charge_set_exact(&t->charge, (size_t)t->charge.bytes - before + after);
    if (s->memory.is_evicted) {
        return;
    }
    set_kept(m, t, t->kept - before + after);
    if (after > before) {
        make_space(m, s);
    }
}

/* ---- admission (the static functions require the lock) ---- */

static enum kl_rc fail_evicted(struct kl_err *err) {
    return kl_fail(err, KL_E_OVERLOADED,
        "subscription was ended to free memory (limits.memory_bytes, limits.user_memory_bytes); subscribe again later");
}

enum kl_rc kl_live__memory_check_size(const struct kl_live *l, size_t bytes, struct kl_err *err) {
    if (bytes <= l->memory->user_limit) {
        return KL_OK;
    }
    return kl_charge_error(&(struct kl_charge){.budget = l->memory->budget, .refused = bytes}, err);
}

/* Returns KL_OK if the account of a new subscription may keep `more` bytes. */
static enum kl_rc admit(struct kl_live__memory *m, struct kl_live__tenant *t, size_t more, struct kl_err *err) {
    size_t before = t->kept, after = before + more;
    bool is_heavy = after > m->ordinary_bytes;
    if (is_heavy && after > percent_of(m->user_limit, ADMITTED_PERCENT)) {
        return kl_fail(err, more > percent_of(m->user_limit, ADMITTED_PERCENT) ? KL_E_TOO_LARGE : KL_E_OVERLOADED,
            "this user's subscriptions exceed %d%% of the per-user memory limit of %zu bytes "
            "(limits.user_memory_bytes); end some subscriptions",
            ADMITTED_PERCENT, m->user_limit);
    }

    set_kept(m, t, after);
    size_t level = find_level(m), admitted = percent_of(m->limit, ADMITTED_PERCENT);
    bool fits = after <= level && (m->kept <= admitted || kept_at(m, level) <= admitted);
    set_kept(m, t, before);

    /* Requests and unread output also use the budget, but they never displace an ordinary account. */
    if (!fits || (is_heavy && !kl_charge_fits(&t->charge, more, 100))) {
        return kl_fail(err, KL_E_OVERLOADED,
            "no memory is left for another subscription (limits.memory_bytes, limits.user_memory_bytes); subscribe "
            "again later");
    }
    return KL_OK;
}

/* Returns true if an account may keep `more` bytes that only save time. */
static bool has_ample_space(const struct kl_live__memory *m, const struct kl_live__tenant *t, size_t more) {
    if (t->kept + more > m->ordinary_bytes) {
        return m->kept + more <= percent_of(m->limit, OPTIONAL_PERCENT) &&
               kl_charge_fits(&t->charge, more, OPTIONAL_PERCENT);
    }
    size_t target = percent_of(m->limit, TARGET_PERCENT);
    return m->kept + more <= target || kept_at(m, m->ordinary_bytes) + more <= target;
}

/* ---- queries and plans (the static functions require the lock) ---- */

static struct kl_slice plan_key(struct kl_plan *const *plan) { return kl_slice((const char *)plan, sizeof(*plan)); }

static size_t plan_bytes(const struct kl_plan *plan) { return sizeof(*plan) + kl_plan_bytes(plan); }

/* Stops charging a subscription for its query. The next user of the plan inherits the charge for that. */
static void drop_query(struct kl_live__memory *m, struct kl_live__sub *s) {
    struct kl_live__plan_use *use = s->memory.plan;
    if (use == NULL) {
        return;
    }
    bool was_charged = TAILQ_FIRST(&use->subs) == s;
    TAILQ_REMOVE(&use->subs, s, memory.plan_link);
    s->memory.plan = NULL;
    set_bytes(m, s, 0, s->memory.result_bytes);

    struct kl_live__sub *heir = TAILQ_FIRST(&use->subs);
    if (heir == NULL) {
        kl_map_del(&s->client->hub->plan_uses, plan_key(&use->plan));
        kl_plan_unref(use->plan);
        free(use);
    } else if (was_charged) {
        set_bytes(m, heir, heir->memory.query_bytes + use->bytes, heir->memory.result_bytes);
    }
}

/* Charges a subscription for `q` instead of its previous query, and for the plan if it is its first user. */
static void set_query(struct kl_live__memory *m, struct kl_live__sub *s, const struct kl_live__query *q) {
    struct kl_map *uses = &s->client->hub->plan_uses;
    struct kl_live__plan_use *use = kl_map_get(uses, plan_key(&q->plan));
    if (use == NULL) {
        use = kl_xmalloc(sizeof(*use));
        *use = (struct kl_live__plan_use){.plan = q->plan, .bytes = plan_bytes(q->plan)};
        TAILQ_INIT(&use->subs);
        kl_plan_ref(q->plan);
        kl_map_put(uses, plan_key(&q->plan), use);
    }
    if (use != s->memory.plan) {
        drop_query(m, s);
        TAILQ_INSERT_TAIL(&use->subs, s, memory.plan_link);
        s->memory.plan = use;
    }
    size_t shared_bytes = TAILQ_FIRST(&use->subs) == s ? use->bytes : 0;
    set_bytes(m, s, kl_live__query_bytes(q) + shared_bytes, s->memory.result_bytes);
}

enum kl_rc kl_live__memory_admit_query(struct kl_live__sub *s, const struct kl_live__query *q, struct kl_err *err) {
    struct kl_live__memory *m = memory_of(s);
    bool is_new_plan = kl_map_get(&s->client->hub->plan_uses, plan_key(&q->plan)) == NULL;
    size_t bytes = kl_live__query_bytes(q) + (is_new_plan ? plan_bytes(q->plan) : 0);
    pthread_mutex_lock(&m->lock);
    join_tenant(m, s);
    enum kl_rc rc = KL_OK;
    if (s->memory.is_evicted) {
        rc = fail_evicted(err);
    } else if (bytes > s->memory.query_bytes) {
        rc = admit(m, s->memory.tenant, bytes - s->memory.query_bytes, err);
    }
    if (rc == KL_OK) {
        set_query(m, s, q);
    }
    pthread_mutex_unlock(&m->lock);
    return rc;
}

void kl_live__memory_set_query(struct kl_live__sub *s, const struct kl_live__query *q) {
    struct kl_live__memory *m = memory_of(s);
    pthread_mutex_lock(&m->lock);
    set_query(m, s, q);
    pthread_mutex_unlock(&m->lock);
}

/* ---- policy sets and results (the static functions require the lock) ---- */

/* `is_starting` is true if the subscription has sent no rows yet. */
static void set_state(struct kl_live__memory *m, struct kl_live__sub *s, size_t bytes, bool is_starting) {
    if (is_starting || s->memory.first_result_bytes == 0) {
        s->memory.first_result_bytes = bytes;
    }
    set_bytes(m, s, s->memory.query_bytes, bytes);
}

static enum kl_rc charge_state(
    struct kl_live__memory *m, struct kl_live__sub *s, size_t bytes, bool is_starting, struct kl_err *err) {
    if (is_starting && bytes > s->memory.result_bytes) {
        KL_TRY(admit(m, s->memory.tenant, bytes - s->memory.result_bytes, err));
    }
    set_state(m, s, bytes, is_starting);
    return s->memory.is_evicted ? fail_evicted(err) : KL_OK;
}

static bool try_state(struct kl_live__memory *m, struct kl_live__sub *s, size_t bytes, bool is_starting) {
    bool fits = bytes <= s->memory.result_bytes || has_ample_space(m, s->memory.tenant, bytes - s->memory.result_bytes);
    if (fits) {
        set_state(m, s, bytes, is_starting);
    }
    return fits;
}

static void drop_state(struct kl_live__memory *m, struct kl_live__sub *s) {
    set_bytes(m, s, s->memory.query_bytes, 0);
    s->memory.first_result_bytes = 0;
}

enum kl_rc kl_live__memory_charge_sets(struct kl_live__sub *s, size_t bytes, struct kl_err *err) {
    struct kl_live__memory *m = memory_of(s);
    KL_TRY(kl_live__memory_check_size(s->client->hub->live, bytes, err));
    pthread_mutex_lock(&m->lock);
    enum kl_rc rc = charge_state(m, s, bytes, !(s->flags & KL_LIVE__SUB_STARTED), err);
    pthread_mutex_unlock(&m->lock);
    return rc;
}

bool kl_live__memory_try_rows(struct kl_live__sub *s, size_t bytes) {
    struct kl_live__memory *m = memory_of(s);
    pthread_mutex_lock(&m->lock);
    bool fits = try_state(m, s, bytes, false);
    pthread_mutex_unlock(&m->lock);
    return fits;
}

void kl_live__memory_drop_state(struct kl_live__sub *s) {
    struct kl_live__memory *m = memory_of(s);
    pthread_mutex_lock(&m->lock);
    drop_state(m, s);
    if (s->member != NULL) {
        s->member->sub = NULL;
    }
    pthread_mutex_unlock(&m->lock);
}

static bool is_starting(const struct kl_live__member *member) { return !member->was_started && !member->has_result; }

enum kl_rc kl_live__memory_charge_result(struct kl_live__member *payer, size_t bytes, struct kl_err *err) {
    struct kl_live__memory *m = payer->hub->live->memory;
    KL_TRY(kl_live__memory_check_size(payer->hub->live, bytes, err));
    enum kl_rc rc = KL_OK;
    pthread_mutex_lock(&m->lock);
    if (payer->sub != NULL) {
        rc = charge_state(m, payer->sub, bytes, is_starting(payer), err);
    }
    pthread_mutex_unlock(&m->lock);
    return rc;
}

bool kl_live__memory_try_result(struct kl_live__member *payer, size_t bytes) {
    struct kl_live__memory *m = payer->hub->live->memory;
    pthread_mutex_lock(&m->lock);
    bool fits = payer->sub == NULL || try_state(m, payer->sub, bytes, is_starting(payer));
    pthread_mutex_unlock(&m->lock);
    return fits;
}

void kl_live__memory_set_result(struct kl_live__member *payer, size_t bytes) {
    struct kl_live__memory *m = payer->hub->live->memory;
    pthread_mutex_lock(&m->lock);
    if (payer->sub != NULL) {
        drop_state(m, payer->sub);
        set_bytes(m, payer->sub, payer->sub->memory.query_bytes, bytes);
    }
    pthread_mutex_unlock(&m->lock);
}

size_t kl_live__memory_result_limit(const struct kl_live__member *first) {
    struct kl_live__memory *m = first->hub->live->memory;
    size_t target = percent_of(m->limit, TARGET_PERCENT);
    size_t low = m->ordinary_bytes, high = m->user_limit;
    pthread_mutex_lock(&m->lock);
    if (m->kept + high <= target) {
        pthread_mutex_unlock(&m->lock);
        return SIZE_MAX;
    }

    /* The result could displace all other subscriptions of its account, so the largest account has the most space. */
    size_t own = 0;
    for (const struct kl_live__member *member = first; member != NULL; member = TAILQ_NEXT(member, rerun_link)) {
        if (member->sub != NULL) {
            own = KL_MAX(own, member->sub->memory.tenant->kept);
        }
    }

    /* Finds the level that would apply if that account grew without limit. */
    while (low < high) {
        size_t middle = high - (high - low) / 2;
        if (kept_at(m, middle) - KL_MIN(own, middle) + middle <= target) {
            low = middle;
        } else {
            high = middle - 1;
        }
    }
    pthread_mutex_unlock(&m->lock);
    return low < m->user_limit ? low : SIZE_MAX;
}

/* ---- ending subscriptions ---- */

void kl_live__memory_release(struct kl_live__sub *s) {
    struct kl_live__memory *m = memory_of(s);
    struct kl_live__tenant *t = s->memory.tenant;
    pthread_mutex_lock(&m->lock);
    set_bytes(m, s, s->memory.query_bytes, 0);
    drop_query(m, s);
    LIST_REMOVE(s, memory.link);
    s->memory.tenant = NULL;
    if (--t->n_subs == 0) {
        KL_ASSERT(t->kept == 0 && t->charge.bytes == 0);
        kl_map_del(&m->tenants, t->charge.user);
        kl_charge_end(&t->charge);
        free(t);
    }
    pthread_mutex_unlock(&m->lock);
}

struct kl_live__sub *kl_live__memory_next_evicted(struct kl_live__hub *h, struct kl_err *err) {
    struct kl_live__memory *m = h->live->memory;
    pthread_mutex_lock(&m->lock);
    struct kl_live__sub *s = LIST_FIRST(&h->evicted);
    h->ends_evicted = s != NULL;
    pthread_mutex_unlock(&m->lock);
    (void)fail_evicted(err);
    return s;
}
