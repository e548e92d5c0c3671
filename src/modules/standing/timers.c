/* Fires the standing query timers that are due. An alarm (alarms.c) tracks the next timer of each scope, that is, of a
 * user's or the shared data. Between two batches, each writer checks the alarms of its shards and posts one short
 * command per shard to itself. A scope with many due timers is moved to the back of the queue after each group of
 * timers. Its alarm stores the key at which to continue, so that the next scan does not step over the tombstones of the
 * fired timers, of which there may be a million that were all due at midnight. */
#include "modules/standing/internal.h"
#include "modules/state.h"
#include "storage/scan/scan.h"
#include "storage/writer/erased.h"
#include "storage/writer/replicate.h"
#include "storage/writer/shard_map.h"

#include <stdlib.h>

#define SCOPES_MAX 256      /* maximum number of scopes (users' or shared data) whose timers one command fires */
#define TIMERS_MAX 64       /* maximum number of timers per scope and command */
#define POLL_US 500000      /* maximum interval between checks of the wall clock, which may jump */
#define RETRY_US 1000000    /* delay before retrying after a failure */
#define DROPPED_US 10000000 /* delay before rechecking the scope of a dropped user, who may be restored */

struct due_scope {
    struct kl__standing_alarm *alarm;
    /* timer key at which the scope's next scan starts after the commit; empty if no timers remain */
    struct kl_buf next;
    int64_t wakeup_us;
};
struct timer_command {
    struct kl__cmd cmd;
    size_t n;
    struct due_scope scopes[SCOPES_MAX];
};

static struct kl_scope scope_of(const struct kl_engine *e, const struct kl__standing_alarm *a) {
    return kl__standing_scope(e, kl_slice(a->user, a->user_len));
}

/* Advances `at` to the first timer at or after it. Returns KL_E_END if there is none, or KL_E_NEEDS_POOL if none is due
 * and too many tombstones precede the next one. */
static enum kl_rc find_timer(struct kl__standing_work *x, struct kl_buf *at, int64_t now_us) {
    struct kl__standing_key prefix, from, to;
    struct kl_batch *batch = kl__shard(x->writer->engine, x->scope.shard)->batch;
    kl__standing_prefix(&prefix, &x->scope, KL__STANDING_TIMER);
    kl__standing_prefix(&from, &x->scope, KL__STANDING_TIMER);
    kl__standing_append(&from, kl_buf_view(at));

    for (int later = 0; later < 2; later++) {
        kl__standing_timer_key(&to, &x->scope, later ? INT64_MAX : now_us + 1, 0, KL_SLICE_NONE);
        if (kl_slice_cmp(kl__standing_key_view(&from), kl__standing_key_view(&to)) >= 0) {
            continue;
        }

        const struct kl_iter_options o = {.cf = KL_CF_DEAD,
            .prefix = kl__standing_key_view(&prefix),
            .max_deleted = later ? kl__limits(KL_THREAD_WRITER)->max_deleted : 0};
        struct kl_iter *it = kl_batch_iter(batch, &o);
        kl_iter_narrow(it, kl__standing_key_view(&from), kl__standing_key_view(&to));
        kl_iter_seek(it, kl__standing_key_view(&from));
        bool found = kl_iter_valid(it) && kl_slice_cmp(kl_iter_key(it), kl__standing_key_view(&to)) < 0;

        kl_buf_clear(at);
        if (found) {
            kl_buf_slice(at, kl_slice_from(kl_iter_key(it), prefix.len));
        } else {
            kl_buf_slice(at, kl_slice_from(kl__standing_key_view(later ? &from : &to), prefix.len));
        }
        KL_TRY(kl_iter_end(it, KL_OK, x->err));
        if (found) {
            return KL_OK;
        }
        from = to;
    }
    return KL_E_END;
}

static enum kl_rc fire_timer(struct kl__standing_work *x, int64_t due_us, int64_t id, struct kl_slice pk) {
    struct kl__standing_query *q = kl__standing_by_id(x->writer->engine->modules->standing, id);
    struct kl_arena_mark mark = kl_arena_mark(&x->writer->scratch);
    struct kl__standing_key key;
    kl__standing_timer_key(&key, &x->scope, due_us, id, pk);
    kl_batch_del(kl__shard(x->writer->engine, x->scope.shard)->batch, KL_CF_DEAD, kl__standing_key_view(&key));
    enum kl_rc rc = q != NULL && q->topic != NULL ? kl__standing_fire_timer(x, q, pk, due_us) : KL_OK;
    kl_arena_rewind(&x->writer->scratch, mark);
    kl__standing_unref(q);
    return rc;
}

/* Fires the due timers of one scope, up to TIMERS_MAX or until `end_ns`, and records where and when to continue. */
static enum kl_rc fire_scope(struct kl__standing_work *x, struct due_scope *scope, int64_t now_us, int64_t end_ns) {
    for (size_t i = 0; i == 0 || (i < TIMERS_MAX && kl_clock_mono_ns() < end_ns); i++) {
        struct kl_reader r;
        enum kl_rc rc = find_timer(x, &scope->next, now_us);
        if (rc == KL_E_END || rc == KL_E_NEEDS_POOL) {
            scope->next.len = rc == KL_E_END ? 0 : scope->next.len;
            scope->wakeup_us = now_us + POLL_US;
            return KL_OK;
        }
        KL_TRY(rc);
        kl_reader_init(&r, kl_buf_view(&scope->next));
        int64_t due_us = (int64_t)kl_read_be64(&r), id = (int64_t)kl_read_be64(&r);
        struct kl_slice pk = kl_slice(r.ptr, (size_t)(r.end - r.ptr));
        if (r.failed || pk.len > KL_PK_MAX) {
            return kl_fail(x->err, KL_E_CORRUPT, "a timer of a standing query is corrupt");
        }
        scope->wakeup_us = KL_MAX(due_us, now_us + 1);
        if (due_us > now_us) {
            break;
        }
        KL_TRY(fire_timer(x, due_us, id, pk));
    }
    return KL_OK;
}

/* Removes the shard's due alarms from its heap and fires the timers of their scopes, until SCOPES_MAX or the time limit
 * is reached. */
static enum kl_rc apply_timers(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *shard) {
    struct timer_command *r = KL_CONTAINER_OF(c, struct timer_command, cmd);
    struct kl__standing_work x = {.writer = w, .err = &c->err};
    struct kl__standing_alarm *a;
    int64_t now_us = kl_clock_wall_us(), end_ns = kl_clock_mono_ns() + KL__STANDING_STEP_NS;

    enum kl_rc rc = KL_OK;
    while (rc == KL_OK && r->n < SCOPES_MAX && (r->n == 0 || kl_clock_mono_ns() < end_ns) &&
           (a = kl__standing_alarm_take(w->engine->modules->standing, shard->id, now_us)) != NULL) {
        struct due_scope *scope = &r->scopes[r->n++];
        *scope = (struct due_scope){.alarm = a, .wakeup_us = now_us + DROPPED_US};
        kl_buf_slice(&scope->next, a->from);
        x.scope = scope_of(w->engine, a);

        rc = kl__check_disk_space(w->engine, &c->err);
        if (rc == KL_OK && !kl__is_erased(w->engine, x.scope.user)) {
            rc = fire_scope(&x, scope, now_us, end_ns);
        }
    }
    return kl__standing_work_end(&x, rc);
}

/* Reschedules the alarms after the commit. If the command failed, none of its timers was deleted, so each alarm is
 * retried from its old position. */
static void finish_timers(struct kl_task *t) {
    struct timer_command *r = KL_CONTAINER_OF(t, struct timer_command, cmd.task);
    struct kl_engine *e = r->cmd.engine;
    for (size_t i = 0; i < r->n; i++) {
        struct kl__standing_alarm *a = r->scopes[i].alarm;
        const struct kl_scope scope = scope_of(e, a);
        if (r->cmd.rc != KL_OK) {
            /* Randomize the retry time. Otherwise the same scopes would be retried in one command, and a scope that
             * fails again would make all of them fail. */
            int64_t retry_us = kl_clock_wall_us() + RETRY_US + (int64_t)kl_random_below(RETRY_US);
            kl__standing_alarm_set(e->modules->standing, &scope, a->from, retry_us);
        } else if (r->scopes[i].next.len > 0) {
            kl__standing_alarm_set(
                e->modules->standing, &scope, kl_buf_view(&r->scopes[i].next), r->scopes[i].wakeup_us);
        }
        kl_buf_deinit(&r->scopes[i].next);
        kl__standing_alarm_free(a);
    }
    if (r->cmd.rc == KL_E_CORRUPT || r->cmd.rc == KL_E_TOO_LARGE) {
        kl_log_error(KL__STANDING_TARGET, "could not fire timers of standing queries; will retry: %s", r->cmd.err.msg);
    }
    e->modules->standing->alarms[r->cmd.shard].is_firing = false;
    free(r);
}

int64_t kl__standing_tick(struct kl__writer *w, int64_t now_ns) {
    struct kl_engine *e = w->engine;
    kl__standing_continue_backlogs(w);
    if (e->modules->standing->n_alarms == 0 || e->follows || e->stopping) {
        return INT64_MAX;
    }
    int64_t now_us = kl_clock_wall_us(), wait_us = POLL_US;
    for (unsigned i = w->index; i < e->n_shards; i += e->n_writers) {
        if (!kl__serves_shard(e, (uint16_t)i)) {
            continue;
        }
        struct kl__standing_alarms *a = &e->modules->standing->alarms[i];
        if (a->n == 0 || a->is_firing) {
            continue;
        }
        if (a->heap[0]->wakeup_us > now_us) {
            wait_us = KL_MIN(wait_us, a->heap[0]->wakeup_us - now_us);
            continue;
        }
        struct timer_command *r = kl_xcalloc(1, sizeof(*r));
        r->cmd = (struct kl__cmd){
            .engine = e, .shard = (uint16_t)i, .apply = apply_timers, .finish = finish_timers, .reads_batch = true};
        a->is_firing = true;
        kl__cmd_post_always(&r->cmd);
    }
    return now_ns + wait_us * 1000;
}

static enum kl_rc load_alarm(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct kl__standing_key prefix;
    kl__standing_prefix(&prefix, scope, KL__STANDING_TIMER);
    struct kl_iter *it = kl_iter_new(
        e->options.store, &(struct kl_iter_options){.cf = KL_CF_DEAD, .prefix = kl__standing_key_view(&prefix)});
    kl_iter_seek_first(it);
    if (kl_iter_valid(it)) {
        struct kl_reader r;
        kl_reader_init(&r, kl_slice_from(kl_iter_key(it), prefix.len));
        int64_t due_us = (int64_t)kl_read_be64(&r);
        kl__standing_alarm_add_timer(e->modules->standing, scope, due_us);
    }
    return kl_iter_end(it, KL_OK, err);
}

enum kl_rc kl__standing_timers_load(struct kl_engine *e, struct kl_err *err) {
    return kl__standing_each_scope(e, NULL, false, load_alarm, e, err);
}
