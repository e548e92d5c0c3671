/* Checks a user's ledgers against the table options USER_WRITES and USER_BYTES. The checks run on the writer thread,
 * after changes.c has added a commit's changes to the ledgers and before it stores them. An INSERT also checks
 * USER_WRITES in advance, on its own thread. */
#include "storage/quota/ledger.h"

#include <time.h>
#include <xxhash.h>

/* ---- USER_BYTES ---- */

enum kl_rc kl__quota_open_table(
    struct kl__writer *w, struct kl_slice user, const struct kl_table *t, struct kl_err *err) {
    if (t->options.quotas.bytes == 0 || !w->quota.obeys_table_quotas || w->quota.measured_table == t->id) {
        return KL_OK;
    }
    w->quota.measured_table = t->id; /* an error below ends the statement */

    uint64_t hash = XXH3_64bits_withSeed(user.ptr, user.len, (uint64_t)t->id << 32 | t->options.quotas.bytes_since);
    _Atomic uint64_t *slot = &w->engine->quotas->measured[hash % KL__MEASURED_SLOTS];
    if (!kl__writer_may_wait(w) && *slot == hash) {
        return KL_OK;
    }

    struct kl__ledger own;
    kl__ledger_init(&own, w->engine, w->cat, user, false);
    enum kl_rc rc = kl__ledger_read(&own, w, err);
    bool is_measured = !kl__ledger_lacks_table(&own, t);
    kl__ledger_deinit(&own);
    KL_TRY(rc);

    if (is_measured) {
        *slot = hash;
        return KL_OK;
    }
    return kl__writer_may_wait(w) ? kl__quota_prepare(w->engine, user, w->quota.cancelled, err) : KL_E_NEEDS_POOL;
}

/* Returns true if the account's role exempts it. The account is read because an upload is counted without a session. */
static bool is_exempt(const struct kl__ledger *l) {
    struct kl_arena arena;
    struct kl_user user;
    struct kl_err ignored;
    kl_arena_init(&arena, 0);
    bool exempt =
        kl_user_get(l->engine->options.store, l->user, &arena, &user, &ignored) == KL_OK && user.role > KL_ROLE_USER;
    kl_arena_deinit(&arena);
    return exempt;
}

enum kl_rc kl__quota_check_bytes(const struct kl__ledger *l, const struct kl_table *t, struct kl_err *err) {
    const struct kl__ledger_entry rows = kl__ledger_get(l, t->id, KL__USAGE_ROWS);
    const struct kl__ledger_entry files = kl__ledger_get(l, t->id, KL__USAGE_FILES);
    unsigned long long before = rows.amount_read + files.amount_read, after = rows.amount + files.amount;
    unsigned long long limit = t->options.quotas.bytes;
    if (after <= limit || after <= before || is_exempt(l)) {
        return KL_OK;
    }

    kl__ledger_request_recount(l);
    kl_fail(err, KL_E_QUOTA,
        "quota USER_BYTES of table \"%s\" exceeded: the limit is %llu bytes, %llu are used, and this write adds %llu",
        t->qualified.ptr, limit, before, after - before);
    kl_err_hint(err, "Delete rows from the table. system.quotas shows the usage.");
    return KL_E_QUOTA;
}

/* ---- USER_WRITES ---- */

#define NEVER INT64_MAX

/* The exceeded limit that delays a write the longest. */
struct violation {
    const struct kl_table *table;
    const struct kl__ledger_entry *entry;
    int64_t reset_s; /* NEVER if the write alone exceeds the limit */
};

/* Updates *worst if the ledger has an exceeded limit that resets later. */
static void find_violation(const struct kl__ledger *l, struct violation *worst) {
    for (size_t i = 0; i < l->n; i++) {
        const struct kl__ledger_entry *en = &l->entries[i];
        if (en->kind < KL__USAGE_WRITES || en->amount == en->amount_read) {
            continue;
        }
        const struct kl_table *t = kl_cat_table_by_id(l->cat, en->table);
        uint32_t limit = t->options.quotas.writes[en->kind - KL__USAGE_WRITES];
        int64_t reset_s = en->amount - en->amount_read > limit ? NEVER : kl__ledger_reset_s(en);
        if (en->amount > limit && reset_s > worst->reset_s) {
            *worst = (struct violation){t, en, reset_s};
        }
    }
}

enum kl_rc kl__quota_check_writes(const struct kl__ledger *own, const struct kl__ledger *shared, struct kl_err *err) {
    struct violation v = {0};
    find_violation(own, &v);
    find_violation(shared, &v);
    if (v.table == NULL) {
        return KL_OK;
    }

    enum kl_period period = v.entry->kind - KL__USAGE_WRITES;
    char reset[64] = "";
    struct tm utc;
    if (v.reset_s != NEVER && gmtime_r(&(time_t){v.reset_s}, &utc) != NULL) {
        strftime(reset, sizeof(reset), "; the quota resets at %Y-%m-%dT%H:%M:%SZ", &utc);
    }
    kl_fail(err, KL_E_QUOTA,
        "quota USER_WRITES of table \"%s\" exceeded: the limit is %u per %s, %llu are used, and this write adds %llu%s",
        v.table->qualified.ptr, v.table->options.quotas.writes[period], kl_period_name(period),
        (unsigned long long)v.entry->amount_read, (unsigned long long)(v.entry->amount - v.entry->amount_read), reset);
    if (v.reset_s == NEVER) {
        kl_err_hint(err, "Write fewer rows in one transaction.");
    } else {
        kl_err_hint(err, "Retry after the reset. system.quotas shows the usage.");
        err->argument = (unsigned)(v.reset_s - own->now_s);
    }
    return KL_E_QUOTA;
}
