/* Runs the due list (due.h): the fast lane in a timer of the background thread, the slow lane in a job, and the
 * retention lane in a timer with its own thread. Each handles a shard's keys in groups:
 *
 *   claim    The writer thread commits its pending writes, and gives all new keys a later time.
 *   run      The task of each key does its work. The keys of a kind share iterators and commits (shared.h).
 *   finish   One commit deletes the keys, and writes new ones for the work that remains or has failed.
 *
 * A crash before the last step repeats the group. */
#include "storage/writer/due/internal.h"
#include "storage/writer/replicate.h"
#include "storage/writer/shard_map.h"
#include "storage/writer/timers.h"

#include <stdlib.h>

#define TARGET "due"
#define ERASE_BYTES 65536 /* total size of the keys that an erasure deletes in one commit */
#define GROUP_KEYS 256
#define SLOW_GROUP_KEYS 64 /* in the lanes whose tasks may each take long */
#define LOOKAHEAD_S 60     /* longest time for which an unchanged shard is skipped */
#define BEHIND_S 60

/* A storage can be unreachable for days, and hold the work of every user in the lanes that read files. */
static const int64_t retry_s[KL__DUE_LANES] = {
    [KL__DUE_FAST] = KL__DUE_RETRY_S, [KL__DUE_SLOW] = 3600, [KL__DUE_RETENTION] = 900};

struct group {
    struct kl__awaited awaited;
    struct kl_engine *engine;
    enum kl__due_lane lane;
    const _Atomic bool *stop;
    uint16_t shard;
    int64_t now_s;
    size_t n;
    const char *failed_action; /* the action of the last task that failed, or NULL */
    struct kl_err failure;
    /* Only the first n elements are initialized, because most runs find no key. */
    struct kl_key keys[GROUP_KEYS];
    struct kl__due_work work[GROUP_KEYS];
};

static struct kl__due_position *position_of(const struct group *g) {
    return &g->engine->background.due->shards[g->shard].lanes[g->lane];
}

static size_t group_limit(const struct group *g) { return g->lane == KL__DUE_FAST ? GROUP_KEYS : SLOW_GROUP_KEYS; }

static enum kl_rc run_command(struct group *g,
    enum kl_rc (*apply)(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s), struct kl_err *err) {
    kl__awaited_init(&g->awaited, g->engine, g->shard, apply);
    return kl__awaited_end(&g->awaited, kl__cmd_post(&g->awaited.cmd), err);
}

static enum kl_rc apply_claim(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct group *g = KL_CONTAINER_OF(c, struct group, awaited.cmd);
    w->engine->background.due->shards[s->id].is_recent_stale |= g->now_s < position_of(g)->claimed_s;
    position_of(g)->claimed_s = g->now_s;
    return KL_OK;
}

/* Reads up to `limit` keys that are due before end_s, from the shard's cursor. A malformed key gets the kind 0. */
static enum kl_rc read_group(struct group *g, size_t limit, int64_t end_s, struct kl_err *err) {
    struct kl_buf *cursor = &position_of(g)->cursor;
    struct kl_key first, end;
    if (cursor->len == 0) {
        kl_buf_slice(cursor, kl__due_bound(g->shard, g->lane, 0, &first));
    }
    if (cursor->failed) {
        kl_buf_clear(cursor);
        return kl_fail_memory(err);
    }
    kl__due_bound(g->shard, g->lane, end_s, &end);
    struct kl_iter *it = kl__due_iter(g->engine, g->shard);
    kl_iter_narrow(it, kl_buf_view(cursor), kl_key_view(&end));
    g->n = 0;
    for (kl_iter_seek(it, kl_buf_view(cursor)); g->n < limit && kl_iter_valid(it); kl_iter_next(it), g->n++) {
        struct kl_key *bytes = &g->keys[g->n];
        struct kl__due_work *work = &g->work[g->n];
        bytes->len = 0;
        kl_key_append(bytes, kl_slice_head(kl_iter_key(it), sizeof(bytes->data)));
        *work = (struct kl__due_work){.engine = g->engine, .stop = g->stop, .now_s = g->now_s, .has_more = true};
        if (!kl__due_decode(kl_key_view(bytes), &work->key)) {
            work->key.kind = 0;
        }
        work->scope = kl__due_scope(&work->key);
    }
    return kl_iter_end(it, KL_OK, err);
}

/* Runs a task that needs its table. A table that a restore is loading has a cleanup record instead of a catalog entry,
 * and one commit replaces the former with the latter. */
static enum kl_rc run_for_table(const struct kl__due_task *task, struct kl__due_work *work, struct kl_err *err) {
    struct kl_engine *e = work->engine;
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    enum kl_rc rc = KL_OK;
    work->table = kl_cat_table_by_id(cat, work->key.id);
    if (work->table != NULL) {
        rc = task->run(work, err);
    } else {
        /* The stored definition covers the time between that commit and the publication of the catalog. */
        const enum kl_meta_kind kinds[] = {KL_META_CLEANUP, KL_META_TABLE};
        for (size_t i = 0; i < KL_LEN(kinds) && work->next_s == 0; i++) {
            char key[KL_TABLE_KEY_BYTES];
            struct kl_pinned record = {0};
            if (kl_kv_get(e->options.store, NULL, KL_CF_META, kl_table_key(kinds[i], work->key.id, key), &record,
                    err) != KL_E_NOT_FOUND) {
                work->next_s = work->now_s + KL__DUE_RETRY_S;
            }
            kl_pinned_release(&record);
        }
    }
    kl_cat_release(cat);
    return rc;
}

static void retry_later(struct group *g, struct kl__due_work *work, const struct kl_err *cause) {
    work->next_s = g->now_s + retry_s[g->lane];
    g->failed_action = g->engine->background.due->tasks[work->key.kind]->action;
    g->failure = *cause;
}

/* Runs the group's unfinished keys of one kind, and returns true if some have more work. A key that fails does not
 * affect the others. */
static bool run_kind(struct group *g, unsigned kind) {
    const struct kl__due_task *task = g->engine->background.due->tasks[kind];
    struct kl__due_shared shared = {.task = task, .work = g->work, .shard = g->shard};
    for (struct kl__due_work *work = g->work; work < g->work + g->n && !*g->stop; work++) {
        if (work->key.kind != kind || !work->has_more) {
            continue;
        }
        work->has_more = false;
        work->shared = &shared;
        struct kl_err err = {0};
        enum kl_rc rc = kl_fault_check("due.run", &err);
        if (rc == KL_OK && task->needs_table) {
            rc = run_for_table(task, work, &err);
        } else if (rc == KL_OK) {
            rc = task->run(work, &err);
        }
        if (rc != KL_OK) {
            kl__due_fail(work, &err);
        }
    }
    kl__due_shared_end(&shared);

    bool has_more = false;
    for (struct kl__due_work *work = g->work; work < g->work + g->n; work++) {
        if (work->shared == NULL) {
            continue;
        }
        work->shared = NULL;
        if (work->has_failed || shared.has_failed) {
            work->has_more = false;
            retry_later(g, work, &shared.failure);
        }
        has_more |= work->has_more;
    }
    return has_more;
}

/* Runs the tasks that work on the writer thread, and replaces each key with its successor, if it has one. */
static enum kl_rc apply_finish(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct group *g = KL_CONTAINER_OF(c, struct group, awaited.cmd);
    if (w->engine->first_id != w->engine->background.due->lanes[g->lane].first_id) {
        return kl__fail_not_leader(w->engine, &c->err); /* another leader may have written the same keys again */
    }
    if (kl__shard_arrived_since(w->engine, s->id, position_of(g)->run_ns)) {
        return KL_OK; /* so may another group, and the next run starts over */
    }
    for (size_t i = 0; i < g->n; i++) {
        struct kl__due_work *work = &g->work[i];
        const struct kl__due_task *task = w->engine->background.due->tasks[work->key.kind];
        struct kl_err err = {0};
        if (task != NULL && task->apply != NULL && task->apply(work, s->batch, &err) != KL_OK) {
            retry_later(g, work, &err);
        }
        /* A key that an erasure has deleted in the meantime gets no successor. */
        bool has_successor = work->next_s != 0 && kl_batch_get(s->batch, KL_CF_META, kl_key_view(&g->keys[i]),
                                                      &w->value, &err) != KL_E_NOT_FOUND;
        kl_batch_del(s->batch, KL_CF_META, kl_key_view(&g->keys[i]));
        if (has_successor) {
            work->key.at_s = work->next_s;
            kl__due_put(w->engine, &work->key);
        }
    }
    return KL_OK;
}

/* Sets g->now_s, and sets *ret to whether the shard may have a key that is due. */
static enum kl_rc find_work(struct group *g, bool *ret, struct kl_err *err) {
    struct kl__due_position *at = position_of(g);
    int64_t previous_ns = at->run_ns;
    at->run_ns = kl_clock_mono_ns();
    if (kl__shard_arrived_since(g->engine, g->shard, previous_ns)) {
        at->cursor.len = 0;
    }
    g->now_s = kl_clock_wall_ms() / 1000;
    if (g->now_s < at->claimed_s) {
        at->cursor.len = 0; /* the clock was set back, so the claim must be lowered even if no key is due */
        at->next_s = 0;
    } else if (!at->has_backlog) {
        /* The internal shards also receive keys from the feed, which does not set has_changed. */
        bool has_changed = atomic_exchange(&at->has_changed, false) || g->shard < KL_SHARD_USER0;
        if (has_changed || at->cursor.len == 0 || at->next_s <= g->now_s) {
            at->next_s = 0; /* remains if the read fails */
            KL_TRY(read_group(g, 1, g->now_s + LOOKAHEAD_S, err));
            at->next_s = g->n > 0 ? g->work[0].key.at_s : g->now_s + LOOKAHEAD_S;
        }
    }
    g->n = 0;
    *ret = at->next_s <= g->now_s || at->has_backlog;
    return KL_OK;
}

/* Runs the shard's next group of keys, and sets g->n to their number. */
static enum kl_rc run_group(struct group *g, struct kl_err *err) {
    bool has_work;
    KL_TRY(find_work(g, &has_work, err));
    if (!has_work) {
        return KL_OK;
    }
    position_of(g)->has_backlog = false;
    KL_TRY(run_command(g, apply_claim, err));
    KL_TRY(read_group(g, group_limit(g), g->now_s + 1, err));
    if (g->n == 0) {
        return KL_OK;
    }

    for (unsigned kind = 1; kind < KL__DUE_KINDS; kind++) {
        for (bool has_more = g->engine->background.due->tasks[kind]->run != NULL; has_more;) {
            has_more = run_kind(g, kind);
        }
    }
    if (*g->stop) {
        return KL_E_SHUTTING_DOWN; /* the tasks may have stopped early, so their keys must remain */
    }

    KL_TRY(kl_fault_check("due.finish", err));
    KL_TRY(run_command(g, apply_finish, err));
    kl_buf_clear(&position_of(g)->cursor);
    kl_buf_slice(&position_of(g)->cursor, kl_key_view(&g->keys[g->n - 1]));
    position_of(g)->has_backlog = g->lane == KL__DUE_FAST && g->n == GROUP_KEYS;
    return KL_OK;
}

static bool can_commit(struct kl_engine *e) {
    return !kl_kv_failed(e->options.store) && !kl_kv_is_full(e->options.store);
}

/* Returns a group for a lane whose lock the caller holds. The caller frees it. */
static struct group *group_new(struct kl_engine *e, enum kl__due_lane lane, const _Atomic bool *stop) {
    struct kl__due *due = e->background.due;
    if (due->lanes[lane].first_id != e->first_id) {
        due->lanes[lane].first_id = e->first_id;
        for (unsigned i = 0; i < e->n_shards; i++) {
            due->shards[i].lanes[lane].cursor.len = 0;
        }
    }
    struct group *g = kl_xmalloc(sizeof(*g));
    memset(g, 0, offsetof(struct group, keys));
    g->engine = e;
    g->lane = lane;
    g->stop = stop;
    return g;
}

/* Runs groups of all shards in turn, until no key is due. Returns true if it yields before that, because the monotonic
 * clock has reached until_ms. */
static bool run_lane(struct kl_engine *e, enum kl__due_lane lane, int64_t until_ms, const _Atomic bool *stop) {
    struct kl__due_runner *runner = &e->background.due->lanes[lane];
    if (!can_commit(e)) {
        return false;
    }
    pthread_mutex_lock(&runner->lock);
    kl_autofree struct group *g = group_new(e, lane, stop);
    const int64_t begun_s = kl_clock_wall_ms() / 1000;
    bool yields = false;

    for (unsigned finished = 0; finished < e->n_shards && !yields && !*stop && !e->follows;) {
        struct kl_err err = {0};
        g->shard = (uint16_t)(runner->next_shard++ % e->n_shards);
        if (!kl__serves_shard(e, g->shard)) {
            finished++;
            continue;
        }
        if (run_group(g, &err) != KL_OK) {
            g->failed_action = "process the due list";
            g->failure = err;
            g->n = 0;
        }
        finished = g->n == group_limit(g) ? 0 : finished + 1;
        yields = g->n > 0 && kl_clock_mono_ms() >= until_ms;
    }
    if (!yields) {
        runner->drained_s = begun_s;
    }
    pthread_mutex_unlock(&runner->lock);

    if (g->failed_action != NULL && g->failure.rc != KL_E_WRONG_GROUP && !*stop && !e->follows) {
        kl_log_warn(TARGET, "could not %s; will retry later: %s", g->failed_action, g->failure.msg);
    }
    return yields;
}

void kl__due_run(struct kl_engine *e) {
    if (run_lane(e, KL__DUE_FAST, kl_clock_mono_ms() + KL__DUE_SLICE_MS, &e->stopping)) {
        kl__timer_run_now(e, kl__due_run);
    }
}

void kl__due_run_all(struct kl_engine *e) { run_lane(e, KL__DUE_FAST, INT64_MAX, &e->stopping); }

bool kl__due_is_behind(struct kl_engine *e) {
    return e->background.due->lanes[KL__DUE_FAST].drained_s < kl_clock_wall_ms() / 1000 - BEHIND_S;
}

bool kl__due_run_lane(struct kl_engine *e, enum kl__due_lane lane, int64_t duration_ms, const _Atomic bool *stop) {
    return run_lane(e, lane, kl_clock_mono_ms() + duration_ms, stop);
}

bool kl__due_has_slow_work(struct kl_engine *e) {
    pthread_mutex_t *lock = &e->background.due->lanes[KL__DUE_SLOW].lock;
    if (!can_commit(e) || pthread_mutex_trylock(lock) != 0) {
        return false;
    }
    kl_autofree struct group *g = group_new(e, KL__DUE_SLOW, &e->stopping);
    bool has_work = false;
    for (g->shard = 0; g->shard < e->n_shards && !has_work; g->shard++) {
        if (kl__serves_shard(e, g->shard) && find_work(g, &has_work, &(struct kl_err){0}) != KL_OK) {
            break; /* the fast lane reports the errors of the store */
        }
    }
    pthread_mutex_unlock(lock);
    return has_work;
}

/* ---- erasure ---- */

struct deletion {
    struct kl__awaited awaited;
    struct kl_buf keys;
};

static enum kl_rc apply_deletion(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct kl_reader r;
    kl_reader_init(&r, kl_buf_view(&KL_CONTAINER_OF(c, struct deletion, awaited.cmd)->keys));
    while (r.ptr != r.end) {
        kl_batch_del(s->batch, KL_CF_META, kl_read_lstr(&r));
    }
    w->engine->background.due->shards[s->id].is_recent_stale = true;
    return KL_OK;
}

/* Deletes the users' keys from the list of one shard. */
static enum kl_rc erase_in_shard(struct kl_engine *e, uint16_t shard, const struct kl_map *users, struct kl_err *err) {
    struct deletion x = {0};
    enum kl_rc rc = KL_OK;
    struct kl_iter *it = kl__due_iter(e, shard);
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it);) {
        struct kl__due_key key;
        if (kl__due_decode(kl_iter_key(it), &key) && kl_map_get(users, kl__due_user(&key)) != NULL) {
            kl_buf_lstr(&x.keys, kl_iter_key(it));
            KL_ASSERT(!x.keys.failed);
        }
        kl_iter_next(it);
        if (x.keys.len >= ERASE_BYTES || (x.keys.len > 0 && !kl_iter_valid(it))) {
            kl__awaited_init(&x.awaited, e, shard, apply_deletion);
            rc = kl__awaited_end(&x.awaited, kl__cmd_post(&x.awaited.cmd), err);
            kl_buf_clear(&x.keys);
        }
    }
    kl_buf_deinit(&x.keys);
    return kl_iter_end(it, rc, err);
}

static bool is_shard_of_any(const struct kl_engine *e, unsigned shard, const struct kl_map *users) {
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(users, &it)) != NULL;) {
        if (kl_shard_of_user(kl_slice(en->key, en->key_len), e->user_shards) == shard) {
            return true;
        }
    }
    return false;
}

enum kl_rc kl__due_erase_users(struct kl_engine *e, const struct kl_map *users, struct kl_err *err) {
    for (unsigned shard = 0; shard < e->n_shards; shard++) {
        if (kl__owns_shard(e, (uint16_t)shard) && (shard < KL_SHARD_USER0 || is_shard_of_any(e, shard, users))) {
            KL_TRY(erase_in_shard(e, (uint16_t)shard, users, err));
        }
    }
    return KL_OK;
}
