/* The registry of PostgreSQL connections; see connections.h. A connection id has the node number in its high bits and a
 * counter in its low bits, so it is unique within a cluster. */
#include "storage/jobs/connections.h"
#include "storage/writer/writer.h"

#include <openssl/crypto.h>
#include <stdlib.h>

/* Bits of the counter in a connection id; the node number takes 10 more, and the sign bit must stay 0. */
#define COUNTER_BITS 21
#define COUNTER_MAX ((UINT32_C(1) << COUNTER_BITS) - 1)

struct kl__connections {
    pthread_mutex_t lock;  /* protects the other fields; acquired before an activity's lock */
    struct kl_map by_id;   /* connection id -> struct kl_activity */
    struct kl_map by_user; /* user -> number of connections */
    uint32_t counter;
};

struct kl__connections *kl__connections_new(void) {
    struct kl__connections *c = kl_xcalloc(1, sizeof *c);
    pthread_mutex_init(&c->lock, NULL);
    /* start at random, so that ids from before a restart are unlikely to be reused soon */
    c->counter = (uint32_t)kl_random_below(COUNTER_MAX);
    return c;
}

void kl__connections_free(struct kl__connections *c) {
    if (c != NULL) {
        kl_map_deinit(&c->by_id);
        kl_map_deinit(&c->by_user);
        pthread_mutex_destroy(&c->lock);
        free(c);
    }
}

uint16_t kl_connection_node(int32_t id) { return (uint16_t)((uint32_t)id >> COUNTER_BITS); }

static struct kl_slice key_of(const int32_t *id) { return kl_slice(id, sizeof *id); }

enum kl_rc kl_engine_connect(struct kl_engine *e, struct kl_activity *a, uint32_t max_per_user, struct kl_err *err) {
    struct kl__connections *c = e->activity.connections;
    uint32_t node = (uint32_t)(e->options.ids->node >> 12);
    kl_random_bytes(&a->cancel_key, sizeof a->cancel_key);
    a->connected_us = a->state_us = kl_clock_wall_us();
    a->connected_mono_ms = kl_clock_mono_ms();
    pthread_mutex_lock(&c->lock);
    uintptr_t n = (uintptr_t)kl_map_get(&c->by_user, a->user);
    bool is_allowed = (max_per_user == 0 || n < max_per_user) && c->by_id.count < COUNTER_MAX;
    if (is_allowed) {
        /* A connection to a created database already has the id that the main server has chosen. */
        while (a->connection->id == 0 || kl_map_get(&c->by_id, key_of(&a->connection->id)) != NULL) {
            c->counter = c->counter % COUNTER_MAX + 1;
            a->connection->id = (int32_t)(node << COUNTER_BITS | c->counter);
        }
        kl_map_put(&c->by_id, key_of(&a->connection->id), a);
        kl_map_put(&c->by_user, a->user, (void *)(n + 1));
    }
    pthread_mutex_unlock(&c->lock);
    if (!is_allowed) {
        kl_fail(
            err, KL_E_OVERLOADED, "too many connections for user \"%.*s\" (at most %u)", KL_FMT(a->user), max_per_user);
        kl_err_hint(err, "Use a smaller connection pool, or raise postgres.max_connections_per_user.");
    }
    return is_allowed ? KL_OK : KL_E_OVERLOADED;
}

void kl_engine_disconnect(struct kl_engine *e, struct kl_activity *a) {
    struct kl__connections *c = e->activity.connections;
    pthread_mutex_lock(&c->lock);
    KL_MUST(kl_map_del(&c->by_id, key_of(&a->connection->id)) == a);
    uintptr_t n = (uintptr_t)kl_map_del(&c->by_user, a->user);
    if (n > 1) {
        kl_map_put(&c->by_user, a->user, (void *)(n - 1));
    }
    pthread_mutex_unlock(&c->lock);
}

enum kl_rc kl_engine_each_connection(
    struct kl_engine *e, enum kl_rc (*visit)(void *ctx, const struct kl_activity *a), void *ctx) {
    struct kl__connections *c = e->activity.connections;
    struct kl_map_entry *entry;
    enum kl_rc rc = KL_OK;
    pthread_mutex_lock(&c->lock);
    for (size_t it = 0; rc == KL_OK && (entry = kl_map_next(&c->by_id, &it)) != NULL;) {
        struct kl_activity *a = entry->value;
        pthread_mutex_lock(&a->lock);
        rc = visit(ctx, a);
        pthread_mutex_unlock(&a->lock);
    }
    pthread_mutex_unlock(&c->lock);
    return rc;
}

bool kl_engine_cancel(struct kl_engine *e, int32_t id, uint32_t key) {
    struct kl__connections *c = e->activity.connections;
    pthread_mutex_lock(&c->lock);
    struct kl_activity *a = kl_map_get(&c->by_id, key_of(&id));
    bool matches = a != NULL && CRYPTO_memcmp(&a->cancel_key, &key, sizeof key) == 0;
    if (matches) {
        *a->cancelled = true;
    }
    pthread_mutex_unlock(&c->lock);
    return matches;
}
