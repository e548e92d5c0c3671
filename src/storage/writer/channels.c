/* Notifications on channels with arbitrary names. See channels.h. */
#include "storage/writer/channels.h"
#include "base/limiter.h"
#include "sql/exec/channel_call.h"
#include "sql/exec/trigger_depth.h"
#include "storage/writer/relay.h"

#include <arpa/inet.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define PAYLOAD_BYTES_MAX 7999 /* as in PostgreSQL */
#define BATCH_BYTES_MAX ((size_t)1 << 20)
#define BACKENDS KL_S("\x01") /* the account of the backend channels, which is not a valid user ID */
#define REALTIME KL_S("\x02") /* the same for broadcasts */

/* Limits on broadcasts. An untrusted sender pays a unit for each broadcast, each KB and each RECIPIENTS_PER_UNIT. */
#define UNITS_PER_SEC 1000
#define DEBT_S 60
#define TRANSACTION_UNITS_MAX 4000
#define RECIPIENTS_PER_UNIT 20
#define UNTRUSTED_BYTES_MAX ((size_t)2 << 20) /* in one transaction */
#define TRUSTED_BYTES_MAX ((size_t)16 << 20)
#define BACKLOG_BYTES_MAX ((int64_t)8 << 20) /* trusted senders wait while this node has more to deliver */
#define BACKLOG_POLL_US 2000
#define SENDER_DIGITS 16
#define LOSS_BYTES_MAX ((size_t)1 << 20)     /* in one transaction */
#define LOSS_SEARCH_BYTES ((size_t)64 << 10) /* a loss is not repeated within this distance */

enum channel_set { BACKEND_CHANNELS = 'b', OWN_CHANNELS = 'o', BROADCASTS = 'r' };

/* The amounts that count toward the limits of a transaction. They are stored as text in the collected notifications, so
 * that they move with those to another node. */
struct totals {
    unsigned end; /* the length of the part that has been counted */
    unsigned notification_bytes, broadcast_bytes, loss_bytes, units;
};
#define TOTALS_FORMAT "t%8x%8x%8x%8x%8x"
#define TOTALS_PADDED_FORMAT "t%08x%08x%08x%08x%08x"
#define TOTALS_LEN 41

struct kl__channels {
    pthread_mutex_t lock;
    struct kl_map accounts; /* maps an account to its first listener; protected by lock */
    void (*relay)(struct kl_engine *e, const struct kl_buf *batches); /* NULL outside a cluster */
    struct kl_limiter *senders;    /* the budgets of untrusted senders of broadcasts */
    _Atomic int64_t backlog_bytes; /* see kl_engine_count_broadcasts */
};

struct kl_channel_listener {
    struct kl_channel_listener *next; /* next listener of the account; protected by the registry's lock */
    _Atomic unsigned refs;            /* one for the owner, and one for each delivery in transit */
    kl_notifications_fn *receive;     /* NULL once the listener has ended; event loop only */
    void *ctx;
    struct kl__channels *all;
    struct kl_loop *loop;
    struct kl_slice account; /* BACKENDS, REALTIME or `actor` */
    enum kl_role role;
    char actor[];
};

/* A copy of a batch's notifications, which its deliveries share. */
struct shared_batch {
    _Atomic unsigned refs;
    size_t len;
    char bytes[];
};

struct delivery {
    struct kl_task task;
    struct kl_channel_listener *listener;
    struct shared_batch *batch;
};

static bool is_backend(const struct kl_session *s) {
    return kl_role_is_admin(s->actor_role) || (s->actor_role == KL_ROLE_SERVICE && s->acts_for_all);
}

static bool take_field(struct kl_slice *rest, struct kl_slice *ret) {
    const char *end = rest->len > 0 ? memchr(rest->ptr, '\0', rest->len) : NULL;
    if (end == NULL) {
        return false;
    }
    *ret = kl_slice(rest->ptr, (size_t)(end - rest->ptr));
    *rest = kl_slice_from(*rest, ret->len + 1);
    return true;
}

static void put_field(struct kl_buf *out, struct kl_slice field) {
    kl_buf_slice(out, field);
    kl_buf_u8(out, 0);
}

bool kl_next_notification(struct kl_slice *notifications, struct kl_slice *ret_channel, struct kl_slice *ret_payload) {
    return take_field(notifications, ret_channel) && take_field(notifications, ret_payload);
}

/* Adds a batch to the pending commit of a writer thread, or changes nothing. */
static enum kl_rc append_batch(struct kl__writer *w, const struct kl_buf *batch, struct kl_err *err) {
    const size_t before = w->notifications.len;
    kl_buf_lstr(&w->notifications, kl_buf_view(batch));
    if (batch->failed || w->notifications.failed) {
        w->notifications.len = before;
        w->notifications.failed = false;
        return kl_fail(err, KL_E_OVERLOADED, "too many notifications are pending; try again");
    }
    w->bytes += batch->len;
    return KL_OK;
}

/* ---- listeners ---- */

struct kl__channels *kl__channels_new(void) {
    struct kl__channels *all = kl_xcalloc(1, sizeof(*all));
    pthread_mutex_init(&all->lock, NULL);
    kl_map_init(&all->accounts);
    all->senders = kl_limiter_new((struct kl_rate){.count = UNITS_PER_SEC, .debt_ns = DEBT_S * KL_SECOND_NS});
    return all;
}

void kl__channels_free(struct kl__channels *all) {
    if (all != NULL) {
        kl_map_deinit(&all->accounts);
        kl_limiter_free(all->senders);
        pthread_mutex_destroy(&all->lock);
        free(all);
    }
}

static struct kl_channel_listener *add_listener(struct kl_channel_listener *l) {
    pthread_mutex_lock(&l->all->lock);
    l->next = kl_map_get(&l->all->accounts, l->account);
    kl_map_put(&l->all->accounts, l->account, l);
    pthread_mutex_unlock(&l->all->lock);
    return l;
}

struct kl_channel_listener *kl_engine_listen(
    struct kl_engine *e, const struct kl_session *s, struct kl_loop *loop, kl_notifications_fn *receive, void *ctx) {
    struct kl_channel_listener *l = kl_xcalloc(1, sizeof(*l) + s->actor.len + 1);
    *l = (struct kl_channel_listener){.refs = 1, .receive = receive, .ctx = ctx, .all = e->channels, .loop = loop};
    memcpy(l->actor, s->actor.ptr, s->actor.len);
    l->actor[s->actor.len] = '\0';
    l->account = is_backend(s) ? BACKENDS : kl_slice_str(l->actor);
    l->role = s->actor_role;
    return add_listener(l);
}

struct kl_channel_listener *kl_engine_listen_to_broadcasts(
    struct kl_engine *e, struct kl_loop *loop, kl_notifications_fn *receive, void *ctx) {
    struct kl_channel_listener *l = kl_xcalloc(1, sizeof(*l) + 1);
    *l = (struct kl_channel_listener){
        .refs = 1, .receive = receive, .ctx = ctx, .all = e->channels, .loop = loop, .account = REALTIME};
    return add_listener(l);
}

void kl_engine_unlisten(struct kl_channel_listener *l) {
    if (l == NULL) {
        return;
    }
    pthread_mutex_lock(&l->all->lock);
    struct kl_channel_listener *first = kl_map_del(&l->all->accounts, l->account), **at = &first;
    while (*at != l) {
        at = &(*at)->next;
    }
    *at = l->next;
    if (first != NULL) {
        kl_map_put(&l->all->accounts, l->account, first);
    }
    pthread_mutex_unlock(&l->all->lock);

    l->receive = NULL;
    if (--l->refs == 0) {
        free(l);
    }
}

static void run_delivery(struct kl_task *task) {
    struct delivery *d = KL_CONTAINER_OF(task, struct delivery, task);
    if (d->listener->receive != NULL) {
        d->listener->receive(d->listener->ctx, kl_slice(d->batch->bytes, d->batch->len));
    }
    if (--d->listener->refs == 0) {
        free(d->listener);
    }
    if (--d->batch->refs == 0) {
        free(d->batch);
    }
    free(d);
}

/* Posts the rest of a batch, after its account, to the listeners in its audience, which select their channels. The
 * caller holds the registry's lock. */
static void post_to_audience(struct kl_channel_listener *first, struct kl_slice rest) {
    struct kl__audience a = {.min_role = (uint8_t)rest.ptr[0]};
    struct kl_slice notifications = kl_slice_from(rest, 1);
    if (!take_field(&notifications, &a.owner)) {
        return;
    }

    struct shared_batch *batch = kl_xcalloc(1, sizeof(*batch) + notifications.len);
    batch->refs = 1;
    batch->len = notifications.len;
    memcpy(batch->bytes, notifications.ptr, notifications.len);
    for (struct kl_channel_listener *l = first; l != NULL; l = l->next) {
        if (l->role >= a.min_role || kl_slice_eq_str(a.owner, l->actor)) {
            struct delivery *d = kl_xmalloc(sizeof(*d));
            *d = (struct delivery){.task.run = run_delivery, .listener = l, .batch = batch};
            batch->refs++;
            l->refs++;
            kl_loop_post(l->loop, &d->task);
        }
    }
    if (--batch->refs == 0) {
        free(batch);
    }
}

void kl__notifications_deliver(struct kl_engine *e, struct kl_slice batches) {
    struct kl_reader r;
    struct kl_slice account;
    kl_reader_init(&r, batches);
    pthread_mutex_lock(&e->channels->lock);
    for (struct kl_slice batch = kl_read_lstr(&r); take_field(&batch, &account); batch = kl_read_lstr(&r)) {
        struct kl_channel_listener *first = kl_map_get(&e->channels->accounts, account);
        if (first != NULL && batch.len > 0) {
            post_to_audience(first, batch);
        }
    }
    pthread_mutex_unlock(&e->channels->lock);
}

/* ---- broadcasts ---- */

static bool is_trusted(const struct kl_session *s) { return s->agent == NULL && kl_auth_bypasses_policies(s); }

/* Returns kl_broadcast.sender. Visitors without a login differ by their IPv4 address or their IPv6 /64 network. */
static uint64_t sender_of(const struct kl_session *s) {
    if (s->role != KL_ROLE_ANONYMOUS) {
        return is_trusted(s) ? 0 : kl_slice_hash(s->user) | 1;
    }
    kl_autofree char *text = kl_xprintf("%.*s", KL_FMT(s->client_ip));
    struct in6_addr ip;
    return kl_slice_hash(inet_pton(AF_INET6, text, &ip) == 1 ? kl_slice(&ip, 8) : s->client_ip) | 1;
}

/* Decodes the channel of a broadcast. A gap, or an invalid channel from another node, leaves the topic empty. */
static void decode_channel(struct kl_slice channel, struct kl_broadcast *ret) {
    char digits[SENDER_DIGITS + 1] = {0};
    struct kl_reader r;
    kl_reader_init(&r, channel);
    ret->is_private = kl_read_u8(&r) != '0';
    const struct kl_slice sender = kl_read_bytes(&r, SENDER_DIGITS);
    ret->origin = kl_read_bytes(&r, (uint8_t)(kl_read_u8(&r) - 1));
    if (!r.failed) {
        ret->sender = strtoull(memcpy(digits, sender.ptr, SENDER_DIGITS), NULL, 16);
        ret->topic = kl_slice(r.ptr, (size_t)(r.end - r.ptr));
    }
}

bool kl_next_broadcast(struct kl_slice *notifications, struct kl_broadcast *ret) {
    struct kl_slice channel;
    *ret = (struct kl_broadcast){0};
    if (!kl_next_notification(notifications, &channel, &ret->message)) {
        return false;
    }
    decode_channel(channel, ret);
    return true;
}

void kl_engine_count_broadcasts(struct kl_engine *e, int64_t bytes) { e->channels->backlog_bytes += bytes; }

void kl_engine_charge_recipients(struct kl_engine *e, uint64_t sender, size_t n) {
    if (sender != 0 && n >= RECIPIENTS_PER_UNIT) {
        kl_limiter_charge(e->channels->senders, kl_slice(&sender, sizeof(sender)), (uint32_t)(n / RECIPIENTS_PER_UNIT),
            kl_clock_mono_ns());
    }
}

bool kl__broadcast_must_wait(struct kl_engine *e, const struct kl_session *s) {
    return is_trusted(s) && e->channels->backlog_bytes > BACKLOG_BYTES_MAX;
}

enum kl_rc kl__broadcast_wait(
    struct kl_engine *e, const struct kl_session *s, const struct kl_deadline *until, struct kl_err *err) {
    enum kl_rc rc = KL_OK;
    kl_pool_wait_begin();
    while (rc == KL_OK && kl__broadcast_must_wait(e, s)) {
        usleep(BACKLOG_POLL_US);
        rc = kl_deadline_check(until, err);
    }
    kl_pool_wait_end();
    return rc;
}

static unsigned units_of(struct kl_slice message) { return message.len > 0 ? 1 + (unsigned)(message.len / 1024) : 0; }

static uint64_t sender_of_channel(struct kl_slice channel) {
    struct kl_broadcast b = {0};
    decode_channel(channel, &b);
    return b.sender;
}

/* Prepares the collected notifications for another one, and returns their totals. Counts only those that have been
 * added since the previous call, unless a rollback has removed some. */
static struct totals update_totals(struct kl_buf *batch, const struct kl_session *s) {
    struct totals t = {0};
    if (batch->len == 0) {
        put_field(batch, s->actor);
        kl_buf_printf(batch, TOTALS_PADDED_FORMAT "%c%c", 0, 0, 0, 0, 0, 0, 0);
    }
    struct kl_slice rest = kl_buf_view(batch), actor, channel, payload;
    if (batch->failed || !take_field(&rest, &actor)) {
        return t;
    }
    const bool is_stored = rest.len > TOTALS_LEN && rest.ptr[0] == 't' && rest.ptr[TOTALS_LEN] == '\0';
    if (is_stored) {
        /* NOLINTNEXTLINE(cert-err34-c): eight hexadecimal digits cannot overflow */
        sscanf(rest.ptr, TOTALS_FORMAT, &t.end, &t.notification_bytes, &t.broadcast_bytes, &t.loss_bytes, &t.units);
    }
    t = t.end <= batch->len ? t : (struct totals){0};

    for (rest = t.end > 0 ? kl_slice_from(kl_buf_view(batch), t.end) : rest;
         kl_next_notification(&rest, &channel, &payload);) {
        const unsigned bytes = (unsigned)(channel.len + payload.len + 2);
        if (channel.ptr[0] != BROADCASTS) {
            t.notification_bytes += channel.ptr[0] != 't' ? bytes : 0;
        } else if (payload.len == 0) {
            t.loss_bytes += bytes;
        } else {
            t.broadcast_bytes += bytes;
            t.units += sender_of_channel(kl_slice_from(channel, 1)) != 0 ? units_of(payload) : 0;
        }
    }
    t.end = (unsigned)batch->len;
    if (is_stored) {
        snprintf(batch->data + actor.len + 1, TOTALS_LEN + 1, TOTALS_PADDED_FORMAT, t.end, t.notification_bytes,
            t.broadcast_bytes, t.loss_bytes, t.units);
    }
    return t;
}

static enum kl_rc fail_too_many(const char *limit, struct kl_err *err) {
    kl_fail(err, KL_E_TOO_LARGE, "the broadcasts of a transaction exceed the limit of %s", limit);
    kl_err_hint(err, "Change fewer rows in each transaction, or send smaller payloads.");
    return KL_E_TOO_LARGE;
}

/* Checks that a transaction with these totals may add a broadcast. */
static enum kl_rc check_limits(
    struct kl_engine *e, const struct totals *t, const struct kl_broadcast *b, struct kl_err *err) {
    const size_t bytes = t->broadcast_bytes + b->topic.len + b->message.len;
    if (b->sender == 0) {
        return bytes > TRUSTED_BYTES_MAX ? fail_too_many("16 MB", err) : KL_OK;
    }
    if (bytes > UNTRUSTED_BYTES_MAX) {
        return fail_too_many("2 MB", err);
    }
    if (t->units + units_of(b->message) > TRANSACTION_UNITS_MAX) {
        return fail_too_many("4000 messages", err);
    }
    if (kl_limiter_ready_ns(e->channels->senders, kl_slice(&b->sender, sizeof(b->sender))) > kl_clock_mono_ns()) {
        return kl_fail(err, KL_E_RATE_LIMIT, "the caller has exceeded its rate limit for broadcasts");
    }
    return KL_OK;
}

/* Removes the last notification, which starts at `at`, if an equal one ends within the `distance` bytes before it. */
static void remove_repetition(struct kl_buf *batch, size_t at, size_t distance) {
    if (batch->failed) {
        return;
    }
    const size_t len = batch->len - at + 1; /* includes the terminator that precedes each notification */
    const size_t searched = KL_MIN(at, distance + len);
    if (memmem(batch->data + at - searched, searched, batch->data + at - 1, len) != NULL) {
        batch->len = at;
    }
}

enum kl_rc kl__broadcast_add(
    struct kl__writer *own, const struct kl_session *s, const struct kl_broadcast *b, struct kl_err *err) {
    struct kl_buf *batch = &own->notifications;
    KL_ASSERT(own->kind == KL__PRIVATE && b->origin.len < UINT8_MAX);
    const struct totals totals = update_totals(batch, s);
    struct kl_broadcast added = *b;
    added.sender = sender_of(s);
    const enum kl_rc rc = check_limits(own->engine, &totals, &added, err);
    if (rc != KL_OK && b->is_relayed) {
        return rc;
    }
    if (rc != KL_OK && totals.loss_bytes >= LOSS_BYTES_MAX && added.sender != 0) {
        return kl_fail(err, KL_E_QUOTA, "the transaction has exceeded its limit for broadcasts in too many topics");
    }
    if (rc != KL_OK) {
        added.topic = totals.loss_bytes < LOSS_BYTES_MAX ? b->topic : KL_S("");
        added.message = KL_S("");
    }

    const size_t at = batch->len;
    kl_buf_printf(batch, "%c%d%016" PRIx64, BROADCASTS, added.is_private, added.sender);
    kl_buf_u8(batch, (uint8_t)(added.origin.len + 1));
    kl_buf_slice(batch, added.origin);
    put_field(batch, added.topic);
    put_field(batch, added.message);
    KL_TRY_ALLOC(!batch->failed, err);
    if (rc != KL_OK) {
        remove_repetition(batch, at, LOSS_SEARCH_BYTES);
    }
    if (batch->len == at) {
        kl_err_clear(err);
        return KL_OK;
    }
    return rc;
}

static void begin_broadcasts(struct kl_buf *batch) {
    put_field(batch, REALTIME);
    kl_buf_u8(batch, 0);
    put_field(batch, KL_S(""));
}

void kl__broadcasts_put_gap(struct kl_buf *batches, int64_t age_ms) {
    kl_auto_buf batch = {0};
    begin_broadcasts(&batch);
    put_field(&batch, KL_S(""));
    kl_buf_printf(&batch, "%" PRId64, age_ms);
    kl_buf_u8(&batch, 0);
    kl_buf_lstr(batches, kl_buf_view(&batch));
}

bool kl__batches_have_broadcasts(struct kl_slice batches) {
    struct kl_reader r;
    struct kl_slice account;
    kl_reader_init(&r, batches);
    for (struct kl_slice batch = kl_read_lstr(&r); take_field(&batch, &account); batch = kl_read_lstr(&r)) {
        if (kl_slice_eq(account, REALTIME)) {
            return true;
        }
    }
    return false;
}

void kl__broadcasts_report_gap(struct kl_engine *e) {
    kl_auto_buf batches = {0};
    kl__broadcasts_put_gap(&batches, 0);
    kl__notifications_deliver(e, kl_buf_view(&batches));
}

/* Charges an untrusted sender for the transaction's broadcasts, or returns false if its budget is empty. It may
 * overdraw the budget, so that the rate does not limit the size of a transaction. */
static bool charge_sender(struct kl_engine *e, const struct kl__writer *own) {
    struct kl_slice rest = kl_buf_view(&own->notifications), actor, channel, payload;
    uint64_t payer = 0;
    unsigned units = 0;
    for (take_field(&rest, &actor); kl_next_notification(&rest, &channel, &payload);) {
        const uint64_t sender = channel.ptr[0] == BROADCASTS ? sender_of_channel(kl_slice_from(channel, 1)) : 0;
        payer = sender != 0 ? sender : payer;
        units += sender != 0 ? units_of(payload) : 0;
    }
    if (units == 0) {
        return true;
    }

    const struct kl_slice key = kl_slice(&payer, sizeof(payer));
    const int64_t now_ns = kl_clock_mono_ns();
    if (!kl_limiter_take(e->channels->senders, key, now_ns)) {
        return false;
    }
    kl_limiter_charge(e->channels->senders, key, units - 1, now_ns);
    return true;
}

/* Adds the transaction's broadcasts and its distinct losses to the pending commit. The sender pays here, because a
 * statement that restarts must pay only once. If its concurrent transactions have emptied its budget, its broadcasts
 * become losses. */
static enum kl_rc add_broadcasts(struct kl__writer *w, const struct kl__writer *own, struct kl_err *err) {
    struct kl_slice rest = kl_buf_view(&own->notifications), actor, channel, payload;
    const bool is_paid = charge_sender(w->engine, own);
    kl_auto_buf batch = {0};
    kl_auto_map losses;
    kl_map_init(&losses);
    for (take_field(&rest, &actor); kl_next_notification(&rest, &channel, &payload);) {
        if (channel.ptr[0] != BROADCASTS) {
            continue;
        }
        channel = kl_slice_from(channel, 1);
        payload = is_paid || sender_of_channel(channel) == 0 ? payload : KL_S("");
        if (batch.len == 0) {
            begin_broadcasts(&batch);
        }
        if (payload.len > 0 || kl_map_put(&losses, channel, w) == NULL) {
            put_field(&batch, channel);
            put_field(&batch, payload);
        }
    }
    return batch.len > 0 ? append_batch(w, &batch, err) : KL_OK;
}

/* ---- transactions ---- */

enum kl_rc kl__notification_add(struct kl__writer *own, const struct kl_session *s, struct kl_slice channel,
    struct kl_slice payload, struct kl_err *err) {
    struct kl_buf *batch = &own->notifications;
    KL_ASSERT(own->kind == KL__PRIVATE);
    if (channel.len == 0 || channel.len > KL_CHANNEL_BYTES_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "a channel name must have 1 to %d bytes", KL_CHANNEL_BYTES_MAX);
    }
    if (payload.len > PAYLOAD_BYTES_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "payload string exceeds the limit of %d bytes", PAYLOAD_BYTES_MAX);
    }
    if (memchr(channel.ptr, '\0', channel.len) != NULL || (payload.len > 0 && memchr(payload.ptr, '\0', payload.len))) {
        return kl_fail(err, KL_E_INVALID_INPUT, "a notification cannot contain a null character");
    }

    const struct totals totals = update_totals(batch, s);
    const size_t at = batch->len;
    kl_buf_u8(batch, is_backend(s) || s->in_definer || kl_trigger_is_running() ? BACKEND_CHANNELS : OWN_CHANNELS);
    put_field(batch, channel);
    put_field(batch, payload);
    remove_repetition(batch, at, 0); /* a trigger can send the same one for each row */
    if (batch->failed || totals.notification_bytes + batch->len - at > BATCH_BYTES_MAX) {
        return kl_fail(
            err, KL_E_TOO_LARGE, "the notifications of a transaction exceed the limit of %zu bytes", BATCH_BYTES_MAX);
    }
    return KL_OK;
}

enum kl_rc kl__audience_restrict(
    struct kl__audience *a, struct kl_engine *e, struct kl_slice user, struct kl_err *err) {
    enum kl_role role = KL_ROLE_USER; /* a backend may act for a user that has no account */
    enum kl_rc rc = kl_user_role_at(e->options.store, NULL, user, &role, err);
    KL_TRY(kl_ignore_missing(rc));

    /* These are the rules of kl_auth_may_act_as. A service account may act for users and for itself. */
    if (role > KL_ROLE_USER && !kl_slice_eq(a->owner, user)) {
        a->owner = role == KL_ROLE_SERVICE && a->min_role < KL_ROLE_DBA ? user : KL_SLICE_NONE;
        a->min_role = role == KL_ROLE_SYSTEM || a->min_role == KL_ROLE_SYSTEM ? KL_ROLE_SYSTEM : KL_ROLE_DBA;
    }
    return KL_OK;
}

struct kl_slice kl__notifications_sender(const struct kl__writer *own) {
    struct kl_slice rest = kl_buf_view(&own->notifications), sender;
    return take_field(&rest, &sender) ? sender : KL_SLICE_NONE;
}

/* Adds a batch to the pending commit, if the transaction has notifications for this set of channels. */
static enum kl_rc add_batch(struct kl__writer *w, const struct kl__writer *own, enum channel_set set,
    const struct kl__audience *a, struct kl_err *err) {
    struct kl_slice rest = kl_buf_view(&own->notifications), sender, channel, payload;
    if (!take_field(&rest, &sender)) {
        return KL_OK;
    }
    kl_auto_buf distinct = {0};
    put_field(&distinct, set == BACKEND_CHANNELS ? BACKENDS : sender);
    kl_buf_u8(&distinct, a->min_role);
    put_field(&distinct, a->owner);

    kl_auto_map seen;
    kl_map_init(&seen);
    while (kl_next_notification(&rest, &channel, &payload)) {
        struct kl_slice both = kl_slice(channel.ptr + 1, channel.len + payload.len);
        if (channel.ptr[0] == (char)set && kl_map_put(&seen, both, w) == NULL) {
            put_field(&distinct, both);
        }
    }
    return seen.count > 0 ? append_batch(w, &distinct, err) : KL_OK;
}

enum kl_rc kl__notifications_commit(
    struct kl__writer *w, const struct kl__writer *own, const struct kl__audience *a, struct kl_err *err) {
    KL_TRY(add_broadcasts(w, own, err));
    KL_TRY(add_batch(w, own, BACKEND_CHANNELS, a, err));
    return add_batch(w, own, OWN_CHANNELS, &(struct kl__audience){0}, err);
}

void kl__channels_set_relay(struct kl_engine *e, void (*relay)(struct kl_engine *e, const struct kl_buf *batches)) {
    e->channels->relay = relay;
}

void kl__notifications_end(struct kl__writer *w, bool committed) {
    if (w->notifications.len == 0) {
        return;
    }
    if (committed) {
        kl__notifications_deliver(w->engine, kl_buf_view(&w->notifications));
    }
    if (committed && w->engine->replication.relay_out != NULL) {
        w->engine->channels->relay(w->engine, &w->notifications);
    }
    kl_buf_deinit(&w->notifications);
    w->notifications = (struct kl_buf){0};
}
