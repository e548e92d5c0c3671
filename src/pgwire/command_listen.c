/* Implements LISTEN, UNLISTEN, NOTIFY and SUBSCRIBE.
 *
 * In PostgreSQL, any user can receive any other user's notifications. Here a channel belongs to the account that logged
 * in (storage/writer/channels.h). It may also name an object with access control: a topic, a table or a query. */
#include "pgwire/internal.h"
#include "storage/writer/channels.h"

#define CHANNELS_MAX 100

/* Parses a channel name: one identifier, or two separated by a dot. */
static enum kl_rc parse_channel(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_slice *ret) {
    struct kl_slice second;
    KL_TRY(kl_pgwire__parse_name(w, arena, ret));
    if (kl_pgwire__accept_char(w, '.')) {
        struct kl_buf both = {0};
        KL_TRY(kl_pgwire__parse_name(w, arena, &second));
        kl_buf_printf(&both, "%.*s.%.*s", KL_FMT(*ret), KL_FMT(second));
        KL_TRY(kl_pgwire__save_text(w->session, &both, arena, ret));
    }
    if (ret->len > KL_CHANNEL_BYTES_MAX) {
        return kl_pgwire__fail(w->session, "42622", "channel name exceeds the limit of %d bytes", KL_CHANNEL_BYTES_MAX);
    }
    return KL_OK;
}

void kl_pgwire__run_listen(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p) {
    struct kl_pgwire *s = w->session;
    struct kl_slice *channel = KL_ARENA_NEW(&p->arena, struct kl_slice);
    if ((channel != NULL ? parse_channel(w, &p->arena, channel) : kl_pgwire__no_memory(s)) != KL_OK ||
        kl_pgwire__expect_end(w) != KL_OK) {
        return;
    }
    kl_pgwire__end_foreign_channels(s);
    const void *listener = kl_map_get(&s->channels, *channel);
    if (listener == kl_pgwire__listener(s)) {
        return;
    }
    if (listener != NULL) {
        kl_pgwire__fail(s, "55006", "already listening on channel \"%.*s\" as another role", KL_FMT(*channel));
        kl_err_hint(kl_pgwire__err(s), "Run UNLISTEN on the channel first.");
    } else if (s->channels.count == CHANNELS_MAX) {
        kl_pgwire__fail(s, "54000", "a connection can listen on at most %d channels", CHANNELS_MAX);
        kl_err_hint(kl_pgwire__err(s), "Run UNLISTEN on the channels that are no longer needed.");
    } else {
        kl_pgwire__listen(s, channel);
    }
}

void kl_pgwire__run_unlisten(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p) {
    struct kl_slice channel = KL_SLICE_NONE;
    if ((kl_pgwire__accept_char(w, '*') || parse_channel(w, &p->arena, &channel) == KL_OK) &&
        kl_pgwire__expect_end(w) == KL_OK) {
        kl_pgwire__unlisten(w->session, channel);
    }
}

static void notify(struct kl_pgwire *s, struct kl_slice channel, struct kl_slice payload) {
    struct kl_val *args = KL_ARENA_ARRAY(&s->portal->arena, struct kl_val, 2);
    if (args == NULL) {
        kl_pgwire__no_memory(s);
        return;
    }
    args[0] = kl_val_text(channel);
    args[1] = kl_val_text(payload.len > 0 ? payload : KL_S(""));
    kl_pgwire__exec_inner(s, kl_pgwire__inner_portal(s, KL_S("SELECT pg_notify($1, $2)"), args, 2));
}

void kl_pgwire__run_notify(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p) {
    struct kl_slice channel, payload = KL_S("");
    if (parse_channel(w, &p->arena, &channel) == KL_OK &&
        (!kl_pgwire__accept_char(w, ',') || kl_pgwire__parse_string(w, &p->arena, &payload) == KL_OK) &&
        kl_pgwire__expect_end(w) == KL_OK) {
        notify(w->session, channel, payload);
    }
}

enum kl_rc kl_pgwire__query_of_subscribe(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_slice *ret) {
    *ret = kl_slice(w->scan.start, (size_t)(w->scan.end - w->scan.start));
    return KL_OK;
}

void kl_pgwire__run_subscribe(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p) {
    kl_pgwire__subscribe(w->session, p);
}
