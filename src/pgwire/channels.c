/* Ends LISTEN channels, and records for which user each was started. events.c starts them and delivers their messages.
 * Runs on the session's event loop. */
#include "pgwire/internal.h"

void kl_pgwire__unlisten(struct kl_pgwire *s, struct kl_slice channel) {
    if (channel.ptr == NULL ? s->channels.count > 0 : kl_map_del(&s->channels, channel) != NULL) {
        bool all = channel.ptr == NULL || s->channels.count == 0;
        s->options.ops->unsubscribe(s->options.ctx, KL_PGWIRE_NOTIFICATIONS, all ? KL_SLICE_NONE : channel);
    }
    if (channel.ptr == NULL) {
        kl_map_clear(&s->channels);
    }
}

/* Identifies the account that logged in. The values for users are odd. */
#define OWN_ACCOUNT ((void *)2)

void *kl_pgwire__listener(struct kl_pgwire *s) {
    const struct kl_pgwire__current *c = kl_pgwire__current(s);
    return c->role.len == 0 ? OWN_ACCOUNT : (void *)(uintptr_t)(kl_slice_hash(c->role) << 2 | c->has_set_role << 1 | 1);
}

void kl_pgwire__end_foreign_channels(struct kl_pgwire *s) {
    bool has_ended = false;
    const struct kl_map_entry *e;
    for (size_t it = 0; s->channels.count > 0 && (e = kl_map_next(&s->channels, &it)) != NULL;) {
        if (e->value != OWN_ACCOUNT && e->value != kl_pgwire__listener(s)) {
            kl_autofree char *channel = kl_xprintf("%.*s", KL_FMT(kl_slice(e->key, e->key_len)));
            kl_pgwire__unlisten(s, kl_slice_str(channel));
            has_ended = true;
            it = 0; /* the deletion may have moved entries */
        }
    }
    if (has_ended) {
        kl_pgwire_warn(s, "01000", "the connection has stopped listening on the channels of its previous user");
    }
}
