/* Notifications on channels with arbitrary names. See channels.h. */
#include "storage/writer/channels.h"
#include "storage/writer/relay.h"

#include <stdlib.h>

#define PAYLOAD_BYTES_MAX 7999 /* as in PostgreSQL */
#define BATCH_BYTES_MAX ((size_t)1 << 20)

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
    char account[];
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

/* The shared account of the administrators has a name that is not a valid user ID. */
static struct kl_slice account_of(const struct kl_session *s) {
    return kl_role_is_admin(s->actor_role) ? KL_S("\x01") : s->actor;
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
    struct kl_slice account = account_of(s);
    struct kl_channel_listener *l = kl_xcalloc(1, sizeof(*l) + account.len + 1);
    *l = (struct kl_channel_listener){.refs = 1, .receive = receive, .ctx = ctx, .all = e->channels, .loop = loop};
    memcpy(l->account, account.ptr, account.len);

    pthread_mutex_lock(&l->all->lock);
    l->next = kl_map_get(&l->all->accounts, account);
    kl_map_put(&l->all->accounts, account, l);
    pthread_mutex_unlock(&l->all->lock);
    return l;
}

void kl_engine_unlisten(struct kl_channel_listener *l) {
    if (l == NULL) {
        return;
    }
    pthread_mutex_lock(&l->all->lock);
    struct kl_channel_listener *first = kl_map_del(&l->all->accounts, kl_slice_str(l->account)), **at = &first;
    while (*at != l) {
        at = &(*at)->next;
    }
    *at = l->next;
    if (first != NULL) {
        kl_map_put(&l->all->accounts, kl_slice_str(l->account), first);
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

/* Posts notifications to a list of listeners, which select their channels. The caller holds the registry's lock. */
static void post_to_all(struct kl_channel_listener *first, struct kl_slice notifications) {
    struct shared_batch *batch = kl_xcalloc(1, sizeof(*batch) + notifications.len);
    batch->len = notifications.len;
    memcpy(batch->bytes, notifications.ptr, notifications.len);
    for (struct kl_channel_listener *l = first; l != NULL; l = l->next) {
        batch->refs++;
        l->refs++;
    }
    for (struct kl_channel_listener *l = first; l != NULL; l = l->next) {
        struct delivery *d = kl_xmalloc(sizeof(*d));
        *d = (struct delivery){.task.run = run_delivery, .listener = l, .batch = batch};
        kl_loop_post(l->loop, &d->task);
    }
}

void kl__notifications_deliver(struct kl_engine *e, struct kl_slice batches) {
    struct kl_reader r;
    struct kl_slice account;
    kl_reader_init(&r, batches);
    pthread_mutex_lock(&e->channels->lock);
    for (struct kl_slice batch = kl_read_lstr(&r); take_field(&batch, &account); batch = kl_read_lstr(&r)) {
        struct kl_channel_listener *first = kl_map_get(&e->channels->accounts, account);
        if (first != NULL) {
            post_to_all(first, batch);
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
        put_field(batch, account_of(s));
    }
    size_t at = batch->len;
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

enum kl_rc kl__notifications_commit(struct kl__writer *w, const struct kl__writer *own, struct kl_err *err) {
    struct kl_slice rest = kl_buf_view(&own->notifications), account, channel, payload;
    if (!take_field(&rest, &account)) {
        return KL_OK;
    }
    struct kl_buf distinct = {0};
    struct kl_map seen;
    kl_map_init(&seen);
    put_field(&distinct, account);
    while (kl_next_notification(&rest, &channel, &payload)) {
        struct kl_slice both = kl_slice(channel.ptr, channel.len + 1 + payload.len);
        if (kl_map_put(&seen, both, w) == NULL) {
            put_field(&distinct, both);
        }
    }
    kl_buf_lstr(&w->notifications, kl_buf_view(&distinct));
    w->bytes += distinct.len;
    bool failed = distinct.failed || w->notifications.failed;
    w->notifications.failed = false;
    kl_map_deinit(&seen);
    kl_buf_deinit(&distinct);
    return failed ? kl_fail(err, KL_E_OVERLOADED, "too many notifications are pending; try again") : KL_OK;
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
