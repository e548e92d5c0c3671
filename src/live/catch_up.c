/* How a subscription gets from one state to the next: it joins, loads, falls behind and catches up. All on its loop.
 *
 * Nothing is dropped for a subscriber that misses changes. Its subscription moves to BEHIND, and a load reads from
 * storage what has changed since its cursor: a resume that the server does by itself. It falls behind when
 *
 *   - its client's output queue is full                 kl_live__sub_deliver
 *   - its loop has too many change batches to deliver   KL_LIVE__LOST, from change_batch.c
 *   - more changes arrived during a load than are kept  kl_live__load_lose
 *   - a load's snapshot grew too old                    break_off_load
 *   - a commit changes the sets of its policies         KL_LIVE__SETS_CHANGED, from guarded.c
 *   - its policies take long for a changed row          KL_LIVE__LOST, from match_changes.c
 *   - its user has had his share of the writer's time   the same
 *   - its table was altered                             kl_live__sub_table_altered
 *
 * To catch up it takes a slot among the loads of its loop, then a sync point at the writer, then the load reads.
 * Waiting for a slot holds no snapshot. */
#include "live/load.h"

#include <stdio.h>
#include <stdlib.h>

#define TRIES_MAX 50 /* to join while the table's schema keeps changing */

static void on_synced(struct kl_live__sync_point *p);

/* ---- continuing ---- */

/* Whether its client has rows, or asked for them. */
static bool has_rows(const struct kl_live__sub *s) { return s->snapshot || s->flags & KL_LIVE__SUB_STARTED; }

static void on_slot(struct kl_live__sub *s) {
    if (s->state != KL_LIVE__ENDED) {
        s->flags &= (uint8_t)~KL_LIVE__SUB_SYNCING;
        kl_live__sub_continue(s);
    }
    kl_live__sub_release(s);
}

static void ask_sync_point(struct kl_live__sub *s) {
    if (s->flags & KL_LIVE__SUB_SYNCING) {
        return;
    }
    s->flags |= KL_LIVE__SUB_SYNCING;
    if (kl_live__hub_take_slot(s->client->hub, s, on_slot)) {
        kl_live__sync_point_post(s, has_rows(s), on_synced);
    }
}

void kl_live__sub_continue(struct kl_live__sub *s) {
    bool rerun = kl_live__query_is_rerun(s->group->query);
    if (s->state == KL_LIVE__LOADING) {
        kl_live__load_continue(s->load);
    } else if (s->state == KL_LIVE__JOINING && !rerun) {
        ask_sync_point(s);
    } else if (s->state == KL_LIVE__JOINING && !(s->flags & KL_LIVE__SUB_MEMBER)) {
        kl_live__rerun_join(s, kl_live__sub_table_altered);
    } else if (s->state == KL_LIVE__BEHIND && rerun) {
        kl_live__rerun_catch_up(s);
    } else if (s->state == KL_LIVE__BEHIND && !kl_live__output_has_room(s->client)) {
        kl_live__output_stall(s->client);
    } else if (s->state == KL_LIVE__BEHIND) {
        ask_sync_point(s);
    }
}

static void set_cursor(struct kl_live__sub *s, int64_t seq) {
    KL_ASSERT(seq >= s->cursor);
    s->cursor = seq;
}

void kl_live__sub_fall_behind(struct kl_live__sub *s, int64_t seq) {
    if (s->state == KL_LIVE__LOADING) {
        kl_live__load_lose(s->load);
    } else if (s->state == KL_LIVE__LIVE) {
        set_cursor(s, seq);
        kl_live__sub_move(s, KL_LIVE__BEHIND);
        kl_count(&s->client->hub->to_catch_up, 1);
        kl_live__sub_continue(s);
    }
}

void kl_live__sub_deliver(struct kl_live__sub *s, struct kl_frame *f, int64_t seq) {
    if (s->state == KL_LIVE__LOADING) {
        kl_live__load_keep(s->load, f);
    } else if (s->state == KL_LIVE__LIVE && kl_live__output_is_full(s->client, kl_frame_json(f).len)) {
        kl_live__sub_fall_behind(s, seq - 1);
    } else if (s->state == KL_LIVE__LIVE) {
        kl_frame_ref(f);
        kl_live__sub_send(s, f);
    }
}

/* ---- altered tables ---- */

/* The table of the query is gone, perhaps with another of that name in its place by now. */
static bool is_dropped(struct kl_live *l, const struct kl_table *old, const struct kl_live__query *now) {
    if (old == NULL) {
        return false;
    }
    struct kl_cat *cat = kl_catalog_acquire(kl_engine_catalog(l->engine));
    bool gone = kl_cat_table_by_id(cat, old->id) == NULL;
    kl_cat_release(cat);
    return gone || (now != NULL && now->plan->table != NULL && now->plan->table->id != old->id);
}

/* A column of the table, or one of KL_COL_..; a column that was dropped and added again is another one. */
static bool is_same_column(const struct kl_table *t, int a, const struct kl_table *u, int b) {
    if (a < 0 || b < 0) {
        return a == b;
    }
    struct kl_type x = t->cols[a].type, y = u->cols[b].type;
    return t->cols[a].id == u->cols[b].id && x.id == y.id && x.precision == y.precision && x.scale == y.scale &&
           x.dim == y.dim;
}

/* The schema that the client was told and the rows that it has are still those of a fresh SELECT. */
static bool is_same_result(const struct kl_plan *a, const struct kl_plan *b) {
    const struct kl_plan_live *p = a->live, *q = b->live;
    bool same = p->n_cols == q->n_cols && p->n_slots == q->n_slots && a->guard == NULL && b->guard == NULL;
    for (size_t i = 0; same && i < p->n_cols; i++) {
        same = kl_slice_eq(p->desc[i].name, q->desc[i].name) && p->desc[i].flags == q->desc[i].flags;
    }
    for (size_t i = 0; same && i < p->n_slots; i++) { /* columns that the filter reads or the rows hold */
        same = is_same_column(a->table, p->slots[i], b->table, q->slots[i]);
    }
    return same;
}

/* Binds with the session that the subscription would get now. */
static enum kl_rc bind_again(const struct kl_live__sub *s, struct kl_live__query **ret, struct kl_err *err) {
    struct kl_live__hub *h = s->client->hub;
    struct kl_session session = kl_live__client_session(s->client);
    struct kl_arena arena;
    kl_arena_init(&arena, 0);
    enum kl_rc rc =
        s->as_len > 0 ? kl_engine_act_as(h->live->engine, &session, kl_live__sub_as(s), &arena, err) : KL_OK;
    rc = rc != KL_OK ? rc : kl_live__query_bind_again(h, s->group->query, &session, ret, err);
    kl_arena_deinit(&arena);
    return rc;
}

/* The same text for the altered table. False: that is not possible, and the subscription has ended. */
static bool rebind_query(struct kl_live__sub *s) {
    struct kl_live_client *c = s->client;
    const struct kl_live__query *old = s->group->query;
    struct kl_table *table = old->plan->table;
    struct kl_live__query *q = NULL;
    struct kl_err err;
    char dropped[160];
    kl_err_clear(&err);
    enum kl_rc rc = bind_again(s, &q, &err);
    if (is_dropped(c->hub->live, table, q)) {
        snprintf(dropped, sizeof(dropped), "Table %.*s was dropped", KL_FMT(table->qualified));
        kl_live__sub_end(s, "NOT_FOUND", kl_slice_str(dropped));
    } else if (rc != KL_OK) {
        kl_err_prefix(&err, "the table was altered");
        kl_live__sub_end(s, rc == KL_E_PERMISSION_DENIED ? "UNAUTHORIZED" : "SCHEMA_CHANGED", kl_slice_str(err.msg));
    } else if (kl_live__query_is_rerun(q) != kl_live__query_is_rerun(old)) {
        kl_live__sub_end(s, "SCHEMA_CHANGED", KL_S("a view became a table, or a table a view: subscribe again"));
    } else {
        if (s->flags & KL_LIVE__SUB_STARTED && !kl_live__query_is_rerun(q) && !is_same_result(old->plan, q->plan)) {
            s->flags |= KL_LIVE__SUB_NEW_COLUMNS;
        }
        kl_live__sub_set_group(s, kl_live__group_new(s, q));
        return true;
    }
    kl_live__query_free(q);
    return false;
}

void kl_live__sub_table_altered(struct kl_live__sub *s, int64_t seq) {
    kl_live__group_leave(s->group, s);
    if (!rebind_query(s)) {
        return;
    }
    if (s->state == KL_LIVE__LOADING) {
        kl_live__load_lose(s->load);
        return;
    }
    if (s->state == KL_LIVE__LIVE) {
        set_cursor(s, KL_MAX(seq, s->cursor)); /* of one that follows another server it may be ahead */
    }
    kl_live__sub_move(s, KL_LIVE__JOINING);
    kl_live__sub_continue(s);
}

/* ---- changed claims ---- */

void kl_live__follow_claims(struct kl_live_client *c, struct kl_slice as, struct kl_slice claims) {
    struct kl_live__sub **stale = NULL; /* collected first: one that ends changes the map */
    size_t n = 0, cap = 0;
    for (struct kl_live__map_link *at = NULL; (at = kl_live__map_next(&c->subs, at)) != NULL;) {
        struct kl_live__sub *s = kl_live__sub_of(at);
        const struct kl_live__query *q = s->group->query;
        if (kl_live__query_uses_session(q) && kl_slice_eq(kl_live__sub_as(s), as) &&
            !kl_claims_same(kl_live__query_session(q).claims, claims)) {
            KL_GROW(stale, cap, n + 1);
            stale[n++] = s;
        }
    }
    for (size_t i = 0; i < n; i++) {
        struct kl_live__sub *s = stale[i];
        if (!(s->flags & KL_LIVE__SUB_MEMBER)) { /* the writer is about to put it into a group with the old ones */
            kl_live__sub_end(s, "SUBSCRIPTION_FAILED",
                KL_S("Subscription registration failed: the user's claims changed meanwhile, try again"));
            continue;
        }
        if (s->flags & KL_LIVE__SUB_STARTED && !kl_live__query_is_rerun(s->group->query)) {
            s->flags |= KL_LIVE__SUB_NEW_COLUMNS;
        }
        kl_live__sub_table_altered(s, s->cursor);
    }
    free(stale);
}

/* ---- after a load ---- */

static void replace_sets(struct kl_sets **at, struct kl_sets *sets) {
    kl_sets_ref(sets);
    kl_sets_unref(*at);
    *at = sets;
}

/* The changes that arrived meanwhile follow, unless they have to be read. */
static void finish_load(struct kl_live__sub *s, struct kl_live__load *ld) {
    for (size_t i = 0; i < ld->kept.n; i++) {
        kl_live__sub_send(s, ld->kept.at[i].frame);
    }
    ld->kept.n = 0;
    if (ld->resync) {
        kl_count(&ld->hub->resyncs, 1);
    }
    set_cursor(s, ld->upto);
    if (!ld->lost) {
        kl_live__sub_move(s, KL_LIVE__LIVE);
    }
}

/* A snapshot keeps files and erased rows from being removed, so a slow load goes on with another one. */
static void break_off_load(struct kl_live__sub *s, const struct kl_live__load *ld) {
    kl_count(&ld->hub->to_catch_up, 1);
    bool between_sets = kl_live__load_tells_sets(ld); /* the client's rows are right under neither: it gets all again */
    if (ld->mode != KL_LIVE__LOAD_CATCH_UP || between_sets) {
        s->rest = kl_xmalloc(sizeof(*s->rest));
        *s->rest = (struct kl_live__load_rest){ld->mode == KL_LIVE__LOAD_FULL ? ld->upto : 0, ld->batch_num};
    }
    s->flags |= between_sets ? KL_LIVE__SUB_NEW_COLUMNS : 0;
    s->cursor = between_sets ? ld->from : ld->cursor; /* of a resync it begins at 0 again */
}

static void on_loaded(struct kl_live__load *ld) {
    struct kl_live__sub *s = ld->sub;
    s->load = NULL;
    free(s->rest);
    s->rest = NULL;
    if (s->state != KL_LIVE__ENDED && ld->rc != KL_OK) {
        kl_live__sub_fail(s, &ld->err);
    } else if (s->state != KL_LIVE__ENDED) {
        if (ld->group->guarded != NULL) {
            replace_sets(&ld->group->guarded->told, ld->sets);
        }
        if (ld->phase == KL_LIVE__DONE) {
            finish_load(s, ld);
        } else {
            break_off_load(s, ld);
        }
        if (s->state == KL_LIVE__LOADING) {
            kl_live__sub_move(s, s->flags & KL_LIVE__SUB_MEMBER ? KL_LIVE__BEHIND : KL_LIVE__JOINING);
            kl_live__sub_continue(s);
        }
    }
    kl_live__load_free(ld);
    kl_live__sub_release(s);
}

/* ---- at a sync point ---- */

static void start_sending(struct kl_live__sub *s, struct kl_live__sync_point *p) {
    int64_t from = s->options != NULL ? s->options->from : -1;
    bool started = s->flags & KL_LIVE__SUB_STARTED;
    bool rows = has_rows(s);
    s->flags |= KL_LIVE__SUB_STARTED;
    if (!rows) {
        const struct kl_plan_live *plan = s->group->query->plan->live;
        struct kl_live__ack ack = {
            .cols = plan->desc, .n_cols = plan->n_cols, .plan = s->group->query->plan, .last_seq = p->upto};
        kl_live__sub_send_ack(s, &ack);
        kl_live__sub_move(s, KL_LIVE__LIVE);
        kl_live__hub_free_slot(p->hub, p->sub);
        if (s->group->guarded != NULL) {
            replace_sets(&s->group->guarded->told, p->sets);
            set_cursor(s, p->upto);
        }
        return;
    }
    kl_live__sub_move(s, KL_LIVE__LOADING);
    if (started) {
        kl_live__load_start(p, KL_LIVE__LOAD_CATCH_UP, s->cursor, on_loaded);
    } else { /* a client at 0 knows nothing, so there is nothing to tell it about deletions */
        kl_live__load_start(p, from > 0 ? KL_LIVE__LOAD_RESUME : KL_LIVE__LOAD_FULL, KL_MAX(from, 0), on_loaded);
    }
}

/* Sets that do not hold at their second sync point either are loaded with all the same; the writer sends nothing
 * meanwhile. */
static void load_once(struct kl_live__sub *s, struct kl_live__sync_point *p) {
    if (!kl_table_is_stored(p->group->query->plan->table)) {
        kl_snapshot_release(p->hub->live->store, p->snap);
        p->snap = NULL;
    }
    start_sending(s, p);
    kl_live__sub_fall_behind(s, p->upto);
}

static void on_sets_read(struct kl_live__sync_point *p, const struct kl_err *err) {
    struct kl_live__sub *s = p->sub;
    struct kl_live__guarded *x = p->group->guarded;
    bool stays = s->state != KL_LIVE__ENDED && s->group == p->group;
    s->flags &= (uint8_t)~KL_LIVE__SUB_SYNCING;
    if (stays && p->rc == KL_OK) {
        replace_sets(&x->read, x->told != NULL && kl_sets_equal(x->told, p->sets) ? x->told : p->sets);
        replace_sets(&p->sets, x->read);
        x->is_rereading = !x->is_rereading;
        if (!x->is_rereading) {
            load_once(s, p);
            return;
        }
        s->flags |= KL_LIVE__SUB_SYNCING;
        kl_live__sync_point_post(s, has_rows(s), on_synced);
        return;
    }
    kl_live__hub_free_slot(p->hub, p->sub);
    if (stays && p->rc == KL_E_STALE_PLAN) { /* an index has gone */
        kl_live__sub_table_altered(s, s->cursor);
    } else if (stays) {
        kl_live__sub_fail(s, err);
    } else if (s->state != KL_LIVE__ENDED) {
        kl_live__sub_continue(s);
    }
}

static void take_sync_point(struct kl_live__sub *s, struct kl_live__sync_point *p) {
    bool altered = p->group != s->group; /* while the sync point was on its way */
    s->flags &= (uint8_t)~KL_LIVE__SUB_SYNCING;
    if (p->joined != NULL && p->joined != s->group) {
        kl_live__sub_set_group(s, p->joined);
    }
    if (p->rc == KL_OK && !altered) {
        s->tries = 0;
        if (s->group->guarded != NULL && p->sets == NULL) {
            s->flags |= KL_LIVE__SUB_SYNCING;
            replace_sets(&s->group->guarded->read, NULL);
            kl_live__sets_read(p, on_sets_read);
            return;
        }
        if (s->group->guarded != NULL) {
            s->group->guarded->is_rereading = false;
        }
        start_sending(s, p);
        return;
    }
    kl_live__hub_free_slot(p->hub, p->sub);
    if (!altered && ++s->tries > TRIES_MAX) {
        kl_live__sub_end(s, "SUBSCRIPTION_FAILED",
            KL_S("Subscription registration failed: the schema of the table keeps changing, try again"));
    } else if (altered || rebind_query(s)) {
        kl_live__sub_continue(s);
    }
}

static void on_synced(struct kl_live__sync_point *p) {
    if (p->sub->state == KL_LIVE__ENDED) {
        kl_live__hub_free_slot(p->hub, p->sub);
    } else {
        take_sync_point(p->sub, p);
    }
    kl_live__sub_release(p->sub);
}
