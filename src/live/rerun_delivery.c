/* Sends the results of re-run queries to their subscribers. Everything here runs on the subscription's event loop,
 * which receives the results from a result loop (member.h).
 *
 * A result has no history. A subscriber whose output queue was full, or that resumes with `from`, receives the whole
 * result again ("resync"). A whole result is encoded only when its subscriber has space for it (account.c). Until then,
 * the subscription is BEHIND, and the runs continue for the others.
 *
 * A subscription keeps a reference to the latest update. It can therefore catch up at any time, and can start another
 * result from the rows that its client has, without a request to the result loop. */
#include "base/fault.h"
#include "live/member.h"
#include "live/memory.h"
#include "live/rerun.h"

#define POSTPONE_MS 5
#define UNSENT_BYTES ((size_t)64 << 10) /* a client with more queued output than this does not keep up */

/* ---- sending the whole result ---- */

static void send_ack(struct kl_live__sub *s, struct kl_live__ack ack) {
    const struct kl_live__update *u = s->member->latest;
    const struct kl_live__schema *schema = u->rows->schema;
    ack.plan = u->plan;
    ack.cols = schema->cols;
    ack.n_cols = schema->n_cols;
    ack.order = schema->order;
    ack.n_order = schema->n_order;
    kl_live__sub_send_ack(s, &ack);
}

/* Sends the contents of `rows` as a batch and empties the buffer. The first batch is preceded by an acknowledgement
 * with the same status. If rows follow, the acknowledgement has no _seq, because the client cannot resume from it
 * yet. */
static void send_batch(struct kl_live__sub *s, bool resync, struct kl_buf *rows, struct kl_live__batch *b) {
    struct kl_buf *text = &s->client->hub->text;
    if (b->num == 0) {
        int64_t last_seq = rows->len > 0 ? 0 : b->last_seq;
        send_ack(s, (struct kl_live__ack){.loading = b->has_more, .resync = resync, .last_seq = last_seq});
    }
    kl_buf_clear(text);
    kl_live__encode_batch(text, kl_live__sub_id(s), kl_buf_view(rows), b);
    kl_live__output_append(s->client, rows->failed ? NULL : kl_live__frame_of(text), false);
    kl_live__output_count_work(s->client, text->len);
    kl_buf_clear(rows);
    b->num++;
}

/* Sends the rows of the result to a subscriber in batches. The last_rows option applies only to the initial result, not
 * to a resync. */
static void send_rows(struct kl_live__sub *s, bool resync) {
    const struct kl_live__rows *v = s->member->latest->rows;
    int64_t first_seq = 0;
    if (!resync && s->options != NULL && s->options->from < 0 && s->options->last_rows >= 0) {
        first_seq = kl_live__rows_newest_from(v, (size_t)s->options->last_rows);
    }

    struct kl_live__batch b = {.has_more = true, .last_seq = s->member->latest->seq};
    size_t max_rows = (size_t)kl_live__sub_batch_size(s), in_batch = 0, n_sent = 0;
    kl_auto_buf rows = {0};
    for (size_t i = 0; i < v->n; i++) {
        if (first_seq > 0 && v->at[i].seq < first_seq) {
            continue;
        }
        if (in_batch == max_rows || rows.len >= KL_LIVE__BATCH_BYTES) {
            send_batch(s, resync, &rows, &b);
            in_batch = 0;
        }
        kl_buf_puts(&rows, in_batch++ > 0 ? "," : "");
        kl_live__put_row(v->schema, kl_live__rows_get(v, i), &rows);
        n_sent++;
    }
    b.has_more = false;
    send_batch(s, resync, &rows, &b);
    kl_count(&s->rows, n_sent);
}

void kl_live__rerun_catch_up(struct kl_live__sub *s) {
    const struct kl_live__update *u = s->member->latest;
    bool started = s->flags & KL_LIVE__SUB_STARTED, has_rows = s->snapshot || started;
    bool resync = started || (s->options != NULL && s->options->from > 0);
    KL_ASSERT(s->state == KL_LIVE__JOINING || s->state == KL_LIVE__BEHIND);
    if (has_rows && !kl_live__output_await(s->client, kl_live__rows_json_bytes(u->rows))) {
        if (s->state != KL_LIVE__BEHIND) {
            kl_live__sub_set_state(s, KL_LIVE__BEHIND);
        }
        return;
    }

    if (has_rows) {
        send_rows(s, resync);
    } else {
        send_ack(s, (struct kl_live__ack){.resync = resync, .last_seq = u->seq});
    }
    if (resync) {
        kl_count(&s->client->hub->resyncs, 1);
    }
    s->flags |= KL_LIVE__SUB_STARTED;
    s->cursor = u->seq;
    kl_live__sub_set_state(s, KL_LIVE__LIVE);
}

/* ---- sending differences ---- */

/* Sends the differences of one run. Returns false if the output queue has no space for all of them. */
static bool send_diff(struct kl_live__sub *s, const struct kl_live__diff *diff) {
    struct kl_buf *text = &s->client->hub->text;
    for (size_t i = 0; i < diff->changes.n; i++) {
        const struct kl_slice event = kl_frame_json(diff->changes.at[i].frame);
        if (kl_live__output_is_full(s->client, kl_live__change_bytes(kl_live__sub_id(s), event))) {
            return false;
        }
        kl_buf_clear(text);
        kl_live__encode_change(text, s, event, i + 1 < diff->changes.n);
        kl_live__output_count_work(s->client, text->len);
        struct kl_frame *f = kl_live__frame_of(text);
        if (f == NULL) {
            return false;
        }
        kl_live__sub_send(s, f);
    }
    return true;
}

/* Sends the differences of a notice to a LIVE subscription, which falls behind if they are missing or do not fit. */
static void send_diffs(struct kl_live__sub *s, const struct kl_live__notice *n) {
    if (n->has_gap) {
        kl_live__sub_set_state(s, KL_LIVE__BEHIND);
        return;
    }
    for (size_t i = 0; i < n->n_diffs; i++) {
        if (!send_diff(s, n->diffs[i])) {
            kl_live__sub_set_state(s, KL_LIVE__BEHIND);
            kl_count(&s->client->hub->to_catch_up, 1);
            return;
        }
    }
    s->cursor = s->member->latest->seq;
}

/* Takes the update out of a notice, and sends it as differences or as a whole. */
static void send_update(struct kl_live__sub *s, struct kl_live__notice *n) {
    struct kl_live__member *m = s->member;
    kl_live__update_unref(m->latest);
    m->latest = n->update;
    n->update = NULL;
    m->confirmed_ns = KL_MAX(m->confirmed_ns, m->latest->began_ns);

    /* Only a LIVE subscription has sent the previous update, to which the differences apply. */
    if (s->state == KL_LIVE__LIVE) {
        send_diffs(s, n);
    }
    if (s->state != KL_LIVE__LIVE) {
        kl_live__rerun_catch_up(s);
    }
}

/* ---- joining ---- */

static void deliver_notices(struct kl_task *t);

static char *describe_unshared(const struct kl_live__query *q) {
    if (q->has_viewers || q->user_len == 0) {
        return NULL;
    }
    char *obstacle = kl_live__query_sharing_obstacle(q);
    return obstacle != NULL ? obstacle : kl_xprintf("is excluded from the shared result");
}

/* Creates the subscription's member, and posts it to the result loop of its query. Takes over a reference to `sent`,
 * which is the update that a LIVE subscription has sent last, and otherwise NULL. */
static void start_member(struct kl_live__sub *s, struct kl_live__update *sent) {
    struct kl_live__hub *h = s->client->hub;
    struct kl_live__query *q = s->group->query;
    KL_ASSERT(s->member == NULL && (sent != NULL) == (s->state == KL_LIVE__LIVE));
    const struct kl_slice user = s->as_len > 0 ? kl_live__sub_as(s) : kl_live__client_payer(s->client);
    struct kl_live__member *m = kl_xmalloc(sizeof(*m) + user.len);
    *m = (struct kl_live__member){.hub = h,
        .host = &h->live->result_loops[kl_live__query_hash(q) % h->live->n_result_loops],
        .query = kl_live__query_ref(q),
        .was_started = s->flags & KL_LIVE__SUB_STARTED,
        .join.run = kl_live__rerun_on_join,
        .confirm.run = kl_live__rerun_on_confirm,
        .leave.run = kl_live__rerun_on_leave,
        .sub = s,
        .latest = sent,
        .unshared_reason = describe_unshared(q),
        .user_len = user.len};
    memcpy(m->user, user.ptr, user.len);
    if (sent != NULL) {
        m->base = kl_live__rows_ref(sent->rows);
    }

    kl_live__group_enter(s->group, s);
    pthread_mutex_lock(&h->lock); /* other threads read the member for system.live */
    s->member = m;
    pthread_mutex_unlock(&h->lock);
    h->inbox.delivery.task.run = deliver_notices;
    kl_loop_post(m->host->hub->loop, &m->join);
}

void kl_live__rerun_join(struct kl_live__sub *s) { start_member(s, NULL); }

/* The subscription starts a new result without viewers, because its first run is compared with the rows of this
 * client. */
void kl_live__rerun_replace(struct kl_live__sub *s, struct kl_live__query *q) {
    struct kl_live__update *sent = s->member->latest;
    s->member->latest = NULL;
    kl_live__group_leave(s->group, s);
    q->has_viewers = false;
    kl_live__sub_set_group(s, kl_live__group_new(s, q));

    bool keeps_rows = s->state == KL_LIVE__LIVE && kl_live__memory_try_rows(s, kl_live__rows_bytes(sent->rows));
    if (!keeps_rows) {
        kl_live__update_unref(sent);
        sent = NULL;
        kl_live__sub_set_state(s, KL_LIVE__JOINING);
    }
    start_member(s, sent);
}

/* ---- notices ---- */

/* Handles a notice, which may end the subscription or give it another member. */
static void deliver_notice(struct kl_live__sub *s, struct kl_live__notice *n) {
    struct kl_live__member *m = s->member;
    m->has_unsent_output = s->client->stalled || s->client->bytes > UNSENT_BYTES;
    if (n->update != NULL) {
        send_update(s, n);
    }
    if (n->confirmed_ns != 0) {
        m->confirmed_ns = KL_MAX(m->confirmed_ns, n->confirmed_ns);
        m->asked_ns = 0;
    }
    if (s->client->syncs != NULL) {
        kl_live__hub_wake(m->hub, s->client);
    }
    if (n->is_shard_moving && !kl_live__sub_await_shard(s)) {
        return;
    }

    switch (n->outcome) {
    case KL_LIVE__CONTINUES:
        break;
    case KL_LIVE__EXCLUDED:
        kl_live__rerun_replace(s, kl_live__query_copy(m->query));
        break;
    case KL_LIVE__OUTDATED:
        m->hub->live->rebind_sub(s, s->cursor);
        break;
    case KL_LIVE__FAILED:
        kl_live__sub_fail_as(s, n->code, n->err);
        break;
    }
}

/* Delivers the pending notices of the hub whose inbox has the task `t`. */
static void deliver_notices(struct kl_task *t) {
    struct kl_live__hub *h = KL_CONTAINER_OF(t, struct kl_live__hub, inbox.delivery.task);
    if (kl_fault("live.notice")) {
        kl_loop_post_later(h->loop, &h->inbox.delivery, POSTPONE_MS);
        return;
    }

    /* The notices are taken first, so that the check for new claims in kl_live__hub_begin follows the snapshots of all
     * their updates. A subscription that the check restarts leaves its member, and with it the list. */
    kl_live__inbox_take(h);
    kl_live__hub_begin(h);
    for (struct kl_live__member *m; (m = LIST_FIRST(&h->inbox.taken)) != NULL;) {
        LIST_REMOVE(m, taken_link);
        m->taken_link.le_prev = NULL;
        struct kl_live__notice n = m->taken;
        m->taken = (struct kl_live__notice){0};
        deliver_notice(m->sub, &n);
        kl_live__notice_clear(&n);
    }
    kl_live__hub_end(h);
}

int64_t kl_live__unique_time_ns(void) {
    static thread_local int64_t previous_ns;
    previous_ns = KL_MAX(previous_ns, kl_clock_mono_ns()) + 1;
    return previous_ns;
}

bool kl_live__rerun_has_sent(struct kl_live__sub *s, int64_t since_ns) {
    struct kl_live__member *m = s->member;
    if (m->confirmed_ns >= since_ns) {
        return s->state == KL_LIVE__LIVE;
    }

    /* The writer threads have posted their earlier invalidations to the same mailbox, so the task follows them. */
    if (m->asked_ns == 0) {
        m->asked_ns = kl_live__unique_time_ns();
        kl_loop_post(m->host->hub->loop, &m->confirm);
    }
    return false;
}
