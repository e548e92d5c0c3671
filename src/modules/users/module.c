/* The module descriptor of accounts and sessions, and of their export and erasure. */
#include "storage/writer/module.h"
#include "auth/changes.h"
#include "auth/self_deleted.h"
#include "kv/scrub.h"
#include "modules/state.h"
#include "modules/users/erasure/job.h"
#include "modules/users/export/files.h"
#include "modules/users/hashing.h"
#include "modules/users/provision.h"
#include "modules/users/signup.h"
#include "modules/users/users.h"
#include "storage/quota/quota.h"
#include "storage/writer/account_metadata.h"
#include "storage/writer/shard_map.h"

#define LOGINS_MS 2000
#define MEMBERS_MS 1000

extern const struct kl__due_task kl__session_task, kl__agent_tokens_task, kl__used_token_task, kl__dropped_user_task;

/* ---- startup and shutdown ---- */

static void init(struct kl_engine *e) {
    pthread_mutex_init(&e->modules->admins_lock, NULL);
    e->modules->erasure_queue = kl__erasure_queue_new();
    e->modules->hashing = kl__hashing_new();
    e->modules->login_throttle = kl_throttle_new();
    kl_kv_set_snapshot_max_age(e->options.store, e->options.snapshot_max_age_ms);
}

/* Adds root's configured password to the initial records of a new cluster node. The first leader replicates its initial
 * records as the first log entry, so no node can serve a login before the password exists. */
static enum kl_rc init_root_password(struct kl_engine *e, struct kl_err *err) {
    struct kl__shard *s = &e->shards[KL_SHARD_META];
    const struct kl_commit commit = {.shard = KL_SHARD_META, .batch = s->batch, .last_seq = s->last_seq};
    struct kl_position applied;
    enum kl_rc rc = kl_commit_log_applied(e->options.store, &applied, err);
    if (rc != KL_OK || applied.index > 0) {
        /* a store without an applied log position holds the data of a former standalone server */
        return kl_ignore_missing(rc);
    }

    char hash[KL_PASSWORD_HASH_MAX];
    KL_TRY(kl_password_hash(e->options.passwords.bcrypt_cost, e->options.root_password, hash, err));

    struct kl_arena arena;
    struct kl_user root;
    kl_arena_init(&arena, 0);
    rc = kl_user_get(e->options.store, KL_S("root"), &arena, &root, err);
    if (rc == KL_OK) {
        root.password_hash = kl_slice_str(hash);
        kl_user_put(s->batch, &root);
        rc = kl_commit_log_apply(e->log, &applied, &commit, 1, err);
    }
    kl_batch_clear(s->batch);
    kl_arena_deinit(&arena);
    return rc;
}

static enum kl_rc start(struct kl_engine *e, struct kl_err *err) {
    if (e->follows) {
        if (e->options.root_password.len > 0) {
            KL_TRY(init_root_password(e, err));
        }
        KL_TRY(kl__erasures_start(e, err));
        kl__timer_add(e, (struct kl__timer_spec){"used sessions", kl__logins_report_used, LOGINS_MS, LOGINS_MS,
                             KL__ON_ALL_NODES, KL__TIMER_THREAD});
    }
    kl__admins_changed(e);
    return KL_OK;
}

static void set_root_password(struct kl_engine *e) {
    if (e->options.root_password.len > 0) {
        kl_engine_set_root_password(e, e->options.root_password);
    }
}

static void stop(struct kl_engine *e) {
    kl__hashing_stop(e->modules->hashing);
    if (e->cluster == NULL && e->options.tokens != NULL) { /* in a cluster, the commit could wait for a quorum */
        kl__logins_save(e);
    }
}

static void deinit(struct kl_engine *e) {
    kl_throttle_free(e->modules->login_throttle);
    kl__hashing_free(e->modules->hashing);
    kl__erasure_queue_free(e->modules->erasure_queue);
    pthread_mutex_destroy(&e->modules->admins_lock);
}

/* ---- records ---- */

/* The effects of a log entry on an account. The pending map has these flags for each user. */
enum {
    ADMIN_CHANGED = 1, /* it became or ceased to be a usable administrator, so the server may need setup */
    CACHE_INVALID = 2, /* its cached authentication results are invalid */
    SESSIONS_END = 4,
};

static void add_change(struct kl__replicated *r, struct kl_slice user, uintptr_t flags) {
    kl_map_put(r->pending, user, (void *)((uintptr_t)kl_map_get(r->pending, user) | flags));
}

/* Compares a user record with the stored one to decide whether sessions must end or be refreshed. A login also
 * rewrites the record, but requires no action.
 *
 * A log entry can change a record several times (cluster/sharding/feed.c). Each effect must therefore depend only on
 * whether a property differs: if two successive versions differ in it, one of them also differs from the stored one. */
static enum kl_rc compare_user(
    struct kl_engine *e, const struct kl_op *op, struct kl_arena *arena, uintptr_t *ret, struct kl_err *err) {
    struct kl_slice id = kl_slice_from(op->key, 1);
    struct kl_user old, now = {0};
    enum kl_rc rc = kl_user_get(e->options.store, id, arena, &old, err);
    KL_TRY(kl_ignore_missing(rc));
    if (op->value.ptr != NULL) {
        KL_TRY(kl_user_decode(id, op->value, &now, err));
    }
    *ret = (rc == KL_OK && kl__is_usable_admin(&old)) != kl__is_usable_admin(&now) ? ADMIN_CHANGED : 0;
    if (rc == KL_OK && (op->value.ptr == NULL || now.token_epoch != old.token_epoch)) {
        *ret |= CACHE_INVALID | SESSIONS_END;
    } else if (rc == KL_OK && (now.auth_type != old.auth_type || !kl_slice_eq(now.email, old.email) ||
                                  !kl_slice_eq(now.app_metadata, old.app_metadata) ||
                                  !kl_slice_eq(now.user_metadata, old.user_metadata) ||
                                  kl__quota_limit(e, &now) != kl__quota_limit(e, &old))) {
        *ret |= CACHE_INVALID;
    }
    return KL_OK;
}

bool kl__user_op_invalidates(struct kl_engine *e, const struct kl_op *op) {
    struct kl_arena arena;
    uintptr_t effects;
    kl_arena_init(&arena, 0);
    enum kl_rc rc = compare_user(e, op, &arena, &effects, &(struct kl_err){0});
    kl_arena_deinit(&arena);
    return rc != KL_OK || (effects & CACHE_INVALID) != 0;
}

static enum kl_rc apply_user(struct kl__replicated *r, const struct kl_op *op, struct kl_err *err) {
    uintptr_t effects;
    KL_TRY(compare_user(r->engine, op, r->scratch, &effects, err));
    if (effects != 0) {
        add_change(r, kl_slice_from(op->key, 1), effects);
    }
    return KL_OK;
}

/* Records the user of a deleted session, which may have been revoked. The revocation precedes the deletion and is
 * already in memory, so it takes effect here, before the later rows of a merged feed entry can be read. */
static enum kl_rc apply_login(struct kl__replicated *r, const struct kl_op *op, struct kl_err *err) {
    if (op->value.ptr == NULL) {
        const struct kl_slice user = kl_slice(op->key.ptr + 1, strnlen(op->key.ptr + 1, op->key.len - 1));
        kl_tokens_touch_user(r->engine->options.tokens, user);
        add_change(r, user, CACHE_INVALID);
    }
    return KL_OK;
}

static enum kl_rc apply_token(struct kl__replicated *r, const struct kl_op *op, struct kl_err *err) {
    return kl_tokens_apply_replicated(r->engine->options.tokens, op->key, op->value, err);
}

static enum kl_rc apply_erasure(struct kl__replicated *r, const struct kl_op *op, struct kl_err *err) {
    return op->value.ptr != NULL ? kl__erasure_apply_replicated(r->engine, op->key, op->value, err) : KL_OK;
}

/* Acts on the accounts that an entry has changed. All caches are invalidated before any session ends. */
static enum kl_rc update_sessions(struct kl_engine *e, const struct kl_map *pending, struct kl_err *err) {
    bool admins_changed = false;
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(pending, &it)) != NULL;) {
        admins_changed |= ((uintptr_t)en->value & ADMIN_CHANGED) != 0;
        if ((uintptr_t)en->value & CACHE_INVALID) {
            kl__account_changed(e, kl_slice(en->key, en->key_len));
        }
    }
    if (admins_changed) {
        kl__admins_changed(e);
    }

    const struct kl_engine_listener *listener = &e->options.listener;
    for (size_t it = 0; (en = kl_map_next(pending, &it)) != NULL;) {
        if (((uintptr_t)en->value & SESSIONS_END) && listener->user_changed != NULL) {
            listener->user_changed(listener->ctx, kl_slice(en->key, en->key_len));
        }
    }
    return KL_OK;
}

static enum kl_rc erase_logins(struct kl__writer *w, struct kl__shard *s, struct kl_slice user, struct kl_err *err) {
    return kl_logins_erase(w->engine->options.tokens, s->batch, user, err);
}

struct release {
    struct kl__awaited awaited;
    const struct kl_map *users;
};

static enum kl_rc apply_release(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct release *x = KL_CONTAINER_OF(c, struct release, awaited.cmd);
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(x->users, &it)) != NULL;) {
        KL_TRY(kl_self_deleted_remove(s->batch, kl_slice(en->key, en->key_len), &c->err));
    }
    return KL_OK;
}

/* Lets the sign-ups with the users' addresses continue, because the users' SHARED rows have been erased. */
static enum kl_rc release_addresses(
    struct kl_engine *e, const struct kl_map *users, const _Atomic bool *stop, struct kl_err *err) {
    if (!kl__owns_global_data(e)) {
        return KL_OK;
    }
    struct release x = {.users = users};
    kl__awaited_init(&x.awaited, e, KL_SHARD_META, apply_release);
    x.awaited.cmd.reads_batch = true;
    return kl__awaited_end(&x.awaited, kl__cmd_post(&x.awaited.cmd), err);
}

const struct kl__module kl__users_module = {
    .name = "users",
    .records =
        {
            {.id = KL_META_USER, .apply = apply_user},
            {.id = KL_META_REVOKED, .apply = apply_token},
            {.id = KL_META_SECRET, .apply = apply_token},
            {.id = KL_META_LOGIN, .apply = apply_login, .erase = erase_logins},
            {.id = KL_META_ERASURE, .apply = apply_erasure},
            {.id = KL_ERASED_ROWS_ID, .is_unexported = true},
            {.id = KL_META_EMAIL},
            {.id = KL_META_MAIL_TOKEN},
            {.id = KL_META_USED_TOKEN},
            {.id = KL_META_DIRECTORY},
        },
    .jobs = {&kl__export_kind, &kl__erasure_kind},
    .tasks = {&kl__erasure_owner_task, &kl__erasure_pass_task},
    .timers =
        {
            {"unfinished erasures", kl__erasures_retry, KL__SWEEP_MS, KL__SWEEP_MS, KL__ON_LEADER,
                KL__BACKGROUND_THREAD},
            {"session times", kl__logins_save, KL__SWEEP_MS, KL__SWEEP_MS, KL__ON_LEADER, KL__BACKGROUND_THREAD},
            {"email tokens", kl__mail_tokens_sweep, KL__SWEEP_MS, KL__SWEEP_MS, KL__ON_LEADER, KL__BACKGROUND_THREAD},
            {"old exports", kl__exports_sweep, KL__SWEEP_MS, KL__SWEEP_MS, KL__ON_ALL_NODES, KL__OWN_THREAD},
            {"waiting erasures", kl__erasures_retry_waiting, MEMBERS_MS, MEMBERS_MS, KL__ON_LEADER,
                KL__BACKGROUND_THREAD},
        },
    .due = {[KL__DUE_SESSION] = &kl__session_task,
        [KL__DUE_AGENT_TOKENS] = &kl__agent_tokens_task,
        [KL__DUE_USED_TOKEN] = &kl__used_token_task,
        [KL__DUE_DROPPED_USER] = &kl__dropped_user_task},
    .services = {&kl__login_peer_source, &kl__provision_peer_source, &kl__export_requests, &kl__erasure_requests},
    .init = init,
    .start = start,
    .stop = stop,
    .deinit = deinit,
    .prepare = set_root_password,
    .resume = kl__erasures_start,
    .applied = update_sessions,
    .erase_users = release_addresses,
};
