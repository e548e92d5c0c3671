/* Delivers broadcasts and presences. A *room* holds the channels of one topic on one event loop, which share its
 * subscriptions to the two STREAM tables (realtime_write.c). It has a copy of the presences if a channel needs them.
 *
 * If a subscription fails, so do all channels of the room, and later joins create a new one. */
#include "base/json.h"
#include "net/supabase/realtime.h"

#include <stdlib.h>

#define BROADCASTS_ID KL_S("broadcasts")

/* One allocation, which includes its strings. */
struct presence {
    struct kl_slice key, meta; /* a JSON string and a JSON object */
    uint64_t load;             /* the latest load of all rows that has confirmed it */
};

struct kl_net__room {
    struct kl_net__loop *loop;
    char *topic;                          /* owned */
    LIST_HEAD(, kl_net__channel) members; /* the room is freed with the last one */
    void (*on_ready)(struct kl_net__channel *c);
    struct kl_live_client *client;
    struct kl_live_observer *broadcasts;
    bool is_ready, has_failed;

    enum { UNUSED, LOADING, LOADED } presence_state;
    struct kl_map presences; /* the id of a channel -> struct presence, owned */
    uint64_t n_loads;
};

static void send_event(struct kl_net__channel *c, struct kl_slice event, struct kl_slice payload) {
    const struct kl_phoenix_message m = {.topic = kl_slice_str(c->topic), .event = event, .payload = payload};
    kl_auto_buf text = {0};
    kl_phoenix_encode(c->socket->version, &m, &text);
    kl_net__channel_deliver(c, &text);
}

/* Removes the room from its loop, and fails its channels. */
static void fail_room(struct kl_net__room *room) {
    if (!room->has_failed) {
        room->has_failed = true;
        kl_map_del(&room->loop->rooms, kl_slice_str(room->topic));
    }
    for (struct kl_net__channel *c = LIST_FIRST(&room->members); c != NULL; c = LIST_NEXT(c, in_room)) {
        kl_net__channel_fail(c, "broadcasts and presence are temporarily unavailable");
    }
}

static void subscribe(
    struct kl_net__room *room, struct kl_slice id, const char *sql, struct kl_live_observer *observer) {
    const struct kl_val topic = kl_val_text(kl_slice_from(kl_slice_str(room->topic), KL_PHOENIX_TOPIC_PREFIX.len));
    const struct kl_live_subscribe request = {.id = id,
        .sql = kl_slice_str(sql),
        .params = {.vals = &topic, .n = 1},
        .snapshot = observer == NULL,
        .from = -1,
        .last_rows = -1,
        .batch_size = -1,
        .is_server_sql = true};
    kl_live_observe(room->client, &request, observer);
}

/* ---- broadcasts ---- */

/* Sends a new row of dba.realtime_broadcasts to the channels of the room. */
static void on_broadcast(void *ctx, struct kl_slice members) {
    struct kl_net__room *room = ctx;
    kl_autofree char *event = kl_xprintf("{%.*s}", KL_FMT(members));
    kl_auto_arena arena;
    kl_arena_init(&arena, KL_NET__REALTIME_ARENA_BYTES);
    const struct kl_slice row = kl_json_member(kl_slice_str(event), KL_S("record"));
    const struct kl_slice sender = kl_json_text(row, "channel", &arena), payload = kl_json_text(row, "payload", &arena);
    if (!kl_json_valid(payload)) { /* an administrator has written the row */
        return;
    }
    for (struct kl_net__channel *c = LIST_FIRST(&room->members); c != NULL; c = LIST_NEXT(c, in_room)) {
        if (c->receives_own || !kl_slice_eq_str(sender, c->id)) {
            send_event(c, KL_S("broadcast"), payload);
        }
    }
}

/* ---- presence ---- */

/* Appends an object that has the `metas` of each key. Equal keys must be adjacent. */
static void put_presences(struct kl_buf *out, const struct presence *list, size_t n) {
    kl_buf_putc(out, '{');
    for (size_t i = 0; i < n; i++) {
        if (i > 0 && kl_slice_eq(list[i].key, list[i - 1].key)) {
            kl_buf_putc(out, ',');
        } else {
            kl_buf_printf(out, "%s%.*s:{\"metas\":[", i > 0 ? "]}," : "", KL_FMT(list[i].key));
        }
        kl_buf_slice(out, list[i].meta);
    }
    kl_buf_puts(out, n > 0 ? "]}}" : "}");
}

static int compare_keys(const void *a, const void *b) {
    return kl_slice_cmp(((const struct presence *)a)->key, ((const struct presence *)b)->key);
}

void kl_net__room_send_state(struct kl_net__channel *c) {
    struct kl_net__room *room = c->room;
    if (!c->wants_presence || c->has_presence_state || c->state != KL_NET__CHANNEL_JOINED) {
        return;
    }
    if (room->presence_state == UNUSED) {
        room->presence_state = LOADING;
        subscribe(room, KL_S("presences"), "SELECT * FROM dba.realtime_presences WHERE topic = $1", NULL);
    }
    if (room->presence_state != LOADED) {
        return;
    }

    kl_autofree struct presence *all = kl_xcalloc(room->presences.count + 1, sizeof(*all));
    const struct kl_map_entry *entry;
    size_t n = 0;
    for (size_t i = 0; (entry = kl_map_next(&room->presences, &i)) != NULL;) {
        all[n++] = *(const struct presence *)entry->value;
    }
    qsort(all, n, sizeof(*all), compare_keys);

    kl_auto_buf state;
    kl_buf_init(&state, KL_NET__REALTIME_ARENA_BYTES);
    put_presences(&state, all, n);
    if (state.failed) {
        kl_net__channel_fail(c, "the presences of this channel exceed 4 MB");
    }
    c->has_presence_state = true;
    send_event(c, KL_S("presence_state"), kl_buf_view(&state));
}

/* Takes ownership of a channel's new presence, which may be NULL, and reports it unless it is only a renewal. */
static void replace_presence(struct kl_net__room *room, struct kl_slice id, struct presence *now) {
    kl_autofree struct presence *old =
        now != NULL ? kl_map_put(&room->presences, id, now) : kl_map_del(&room->presences, id);
    if (old == now || (old != NULL && now != NULL && kl_slice_eq(old->meta, now->meta))) {
        return;
    }
    kl_auto_buf diff = {0};
    kl_buf_puts(&diff, "{\"joins\":");
    put_presences(&diff, now, now != NULL);
    kl_buf_puts(&diff, ",\"leaves\":");
    put_presences(&diff, old, old != NULL);
    kl_buf_putc(&diff, '}');
    for (struct kl_net__channel *c = LIST_FIRST(&room->members); c != NULL; c = LIST_NEXT(c, in_room)) {
        if (c->has_presence_state) {
            send_event(c, KL_S("presence_diff"), kl_buf_view(&diff));
        }
    }
}

/* Returns the presence in a row, which the caller frees, or NULL if it is invalid. */
static struct presence *read_presence(const struct kl_net__room *room, struct kl_slice row) {
    kl_auto_arena arena;
    kl_arena_init(&arena, KL_NET__REALTIME_ARENA_BYTES);
    const struct kl_slice key = kl_json_member(row, KL_S("key")), meta = kl_json_text(row, "payload", &arena);
    if (kl_json_kind(key) != KL_JSON_STRING || !kl_json_valid(meta)) {
        return NULL;
    }
    struct presence *p = kl_xmalloc(sizeof(*p) + key.len + meta.len);
    char *text = (char *)(p + 1);
    p->key = kl_slice(memcpy(text, key.ptr, key.len), key.len);
    p->meta = kl_slice(memcpy(text + key.len, meta.ptr, meta.len), meta.len);
    p->load = room->n_loads;
    return p;
}

/* Removes the presences that the completed load has not contained, and sends the state to the waiting channels. */
static void finish_load(struct kl_net__room *room) {
    kl_auto_buf ids = {0};
    const struct kl_map_entry *entry;
    for (size_t i = 0; (entry = kl_map_next(&room->presences, &i)) != NULL;) {
        if (((const struct presence *)entry->value)->load != room->n_loads) {
            kl_buf_lstr(&ids, kl_slice(entry->key, entry->key_len));
        }
    }
    struct kl_reader r;
    for (kl_reader_init(&r, kl_buf_view(&ids)); !ids.failed && r.ptr < r.end;) {
        replace_presence(room, kl_read_lstr(&r), NULL);
    }

    room->presence_state = LOADED;
    for (struct kl_net__channel *c = LIST_FIRST(&room->members); c != NULL; c = LIST_NEXT(c, in_room)) {
        kl_net__room_send_state(c);
    }
}

static bool has_value(struct kl_slice json, const char *name, struct kl_slice value) {
    return kl_json_has(kl_json_member(json, kl_slice_str(name)), value);
}

/* Applies a message of the live query on the presences. */
static void apply_presences(struct kl_net__room *room, struct kl_slice json) {
    room->n_loads += has_value(json, "type", KL_S("subscription_ack"));
    bool is_delete = has_value(json, "change_type", KL_S("delete"));
    struct kl_json_walk rows;
    if (kl_json_walk(&rows, kl_json_member(json, is_delete ? KL_S("old_values") : KL_S("rows")), false)) {
        for (struct kl_slice unused, row; kl_json_next(&rows, &unused, &row);) {
            replace_presence(room, kl_json_member(row, KL_S("channel")), is_delete ? NULL : read_presence(room, row));
        }
    }
    const struct kl_slice has_more = kl_json_member(kl_json_member(json, KL_S("batch_control")), KL_S("has_more"));
    if (has_value(json, "type", KL_S("initial_data_batch")) && kl_json_kind(has_more) != KL_JSON_TRUE) {
        finish_load(room);
    }
}

/* ---- lifecycle ---- */

/* Handles the output of the room's live query client. */
static void on_messages(void *ctx) {
    struct kl_net__room *room = ctx;
    for (struct kl_frame *f; (f = kl_live_client_take(room->client)) != NULL; kl_frame_unref(f)) {
        const struct kl_slice json = kl_frame_json(f);
        if (has_value(json, "type", KL_S("error"))) {
            fail_room(room);
        } else if (has_value(json, "subscription_id", BROADCASTS_ID)) {
            room->is_ready = true;
            for (struct kl_net__channel *c = LIST_FIRST(&room->members); c != NULL; c = LIST_NEXT(c, in_room)) {
                room->on_ready(c);
            }
        } else {
            apply_presences(room, json);
        }
        kl_live_client_sent(room->client, json.len);
    }
    if (kl_live_client_overrun(room->client)) {
        fail_room(room);
    }
}

void kl_net__room_enter(struct kl_net__channel *c, void (*on_ready)(struct kl_net__channel *c)) {
    struct kl_net__loop *l = c->socket->base.ws.transport.loop;
    struct kl_net__room *room = kl_map_get(&l->rooms, kl_slice_str(c->topic));
    if (room == NULL) {
        struct kl_session session = kl_net__supabase_key_session(KL_NET__SECRET_KEY);
        session.role = KL_ROLE_DBA;
        room = kl_xmalloc(sizeof(*room));
        *room = (struct kl_net__room){.loop = l, .topic = kl_xprintf("%s", c->topic), .on_ready = on_ready};
        room->client = kl_live_client_new(
            l->net->options.live, l->loop, &session, &(struct kl_live_client_ops){room, on_messages});
        room->broadcasts = kl_live_observer_new(1u << KL_CHANGE_INSERT, on_broadcast, room);
        kl_map_put(&l->rooms, kl_slice_str(c->topic), room);
        subscribe(room, BROADCASTS_ID, "SELECT channel, payload FROM dba.realtime_broadcasts WHERE topic = $1",
            room->broadcasts);
    }
    c->room = room;
    LIST_INSERT_HEAD(&room->members, c, in_room);
}

bool kl_net__room_is_ready(const struct kl_net__room *room) { return room->is_ready; }

void kl_net__room_leave(struct kl_net__channel *c) {
    struct kl_net__room *room = c->room;
    LIST_REMOVE(c, in_room);
    if (!LIST_EMPTY(&room->members)) {
        return;
    }
    fail_room(room);
    kl_live_client_close(room->client);
    kl_live_observer_free(room->broadcasts);

    const struct kl_map_entry *entry;
    for (size_t i = 0; (entry = kl_map_next(&room->presences, &i)) != NULL;) {
        free(entry->value);
    }
    kl_map_deinit(&room->presences);
    free(room->topic);
    free(room);
}
