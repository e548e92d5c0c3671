/* Notifications on channels with arbitrary names. See channels.h. */
#include "storage/writer/channels.h"
#include "sql/exec/trigger_depth.h"
#include "storage/writer/relay.h"

#include <stdlib.h>

#define PAYLOAD_BYTES_MAX 7999 /* as in PostgreSQL */
#define BATCH_BYTES_MAX ((size_t)1 << 20)
#define BACKENDS KL_S("\x01") /* the account of the backend channels, which is not a valid user ID */

enum channel_set { BACKEND_CHANNELS = 'b', OWN_CHANNELS = 'o' };

struct kl__channels {
    pthread_mutex_t lock;
    struct kl_map accounts; /* maps an account to its first listener; protected by lock */
    void (*relay)(struct kl_engine *e, const struct kl_buf *batches); /* NULL outside a cluster */
};

struct kl_channel_listener {
    struct kl_channel_listener *next; /* next listener of the account; protected by the registry's lock */
    _Atomic unsigned refs;            /* one for the owner, and one for each delivery in transit */
    kl_notifications_fn *receive;     /* NULL once the listener has ended; event loop only */
    void *ctx;
    struct kl__channels *all;
    struct kl_loop *loop;
    struct kl_slice account; /* BACKENDS or `actor` */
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

/* ---- listeners ---- */

struct kl__channels *kl__channels_new(void) {
    struct kl__channels *all = kl_xcalloc(1, sizeof(*all));
    pthread_mutex_init(&all->lock, NULL);
    kl_map_init(&all->accounts);
    return all;
}

void kl__channels_free(struct kl__channels *all) {
    if (all != NULL) {
        kl_map_deinit(&all->accounts);
        pthread_mutex_destroy(&all->lock);
        free(all);
    }
}

struct kl_channel_listener *kl_engine_listen(
    struct kl_engine *e, const struct kl_session *s, struct kl_loop *loop, kl_notifications_fn *receive, void *ctx) {
    struct kl_channel_listener *l = kl_xcalloc(1, sizeof(*l) + s->actor.len + 1);
    *l = (struct kl_channel_listener){.refs = 1, .receive = receive, .ctx = ctx, .all = e->channels, .loop = loop};
    memcpy(l->actor, s->actor.ptr, s->actor.len);
    l->actor[s->actor.len] = '\0';
    l->account = is_backend(s) ? BACKENDS : kl_slice_str(l->actor);
    l->role = s->actor_role;

    pthread_mutex_lock(&l->all->lock);
    l->next = kl_map_get(&l->all->accounts, l->account);
    kl_map_put(&l->all->accounts, l->account, l);
    pthread_mutex_unlock(&l->all->lock);
    return l;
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

    if (batch->len == 0) {
        put_field(batch, s->actor);
    }
    size_t at = batch->len;
    kl_buf_u8(batch, is_backend(s) || s->in_definer || kl_trigger_is_running() ? BACKEND_CHANNELS : OWN_CHANNELS);
    put_field(batch, channel);
    put_field(batch, payload);
    /* Repeating the previous notification, as a trigger does for each row, does not count toward the limit. The
     * comparison includes the terminator that precedes each notification. */
    size_t len = batch->len - at;
    if (!batch->failed && at > len && memcmp(batch->data + at - len - 1, batch->data + at - 1, len + 1) == 0) {
        batch->len = at;
    }
    if (batch->failed || batch->len > BATCH_BYTES_MAX) {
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
    struct kl_buf distinct = {0};
    put_field(&distinct, set == BACKEND_CHANNELS ? BACKENDS : sender);
    kl_buf_u8(&distinct, a->min_role);
    put_field(&distinct, a->owner);

    struct kl_map seen;
    kl_map_init(&seen);
    while (kl_next_notification(&rest, &channel, &payload)) {
        struct kl_slice both = kl_slice(channel.ptr + 1, channel.len + payload.len);
        if (channel.ptr[0] == (char)set && kl_map_put(&seen, both, w) == NULL) {
            put_field(&distinct, both);
        }
    }
    if (seen.count > 0) {
        kl_buf_lstr(&w->notifications, kl_buf_view(&distinct));
        w->bytes += distinct.len;
    }

    bool failed = distinct.failed || w->notifications.failed;
    w->notifications.failed = false;
    kl_map_deinit(&seen);
    kl_buf_deinit(&distinct);
    return failed ? kl_fail(err, KL_E_OVERLOADED, "too many notifications are pending; try again") : KL_OK;
}

enum kl_rc kl__notifications_commit(
    struct kl__writer *w, const struct kl__writer *own, const struct kl__audience *a, struct kl_err *err) {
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
