/* A cache of the compiled conditions of topic sources. Any thread.
 *
 * Each transaction has its own publisher, and compiling a condition costs more than a short transaction. Writer threads
 * therefore cache the conditions that they compile after a catalog change, and transactions look them up. */
#include "sql/bind/bind.h"
#include "topic_log/internal.h"

#include <stdlib.h>

void kl_topic__condition_unref(struct kl_topic__condition *c) {
    if (c != NULL && --c->refs == 0) {
        kl_arena_deinit(&c->arena);
        kl_table_unref(c->table);
        free(c);
    }
}

/* Returns a new condition with one reference, or NULL if the text is not valid for the table. */
static struct kl_topic__condition *compile(struct kl_table *table, const char *text, struct kl_err *err) {
    struct kl_topic__condition *c = kl_xcalloc(1, sizeof(*c));
    c->refs = 1;
    c->table = table;
    kl_table_ref(table);
    kl_arena_init(&c->arena, 0);
    if (kl_sql_bind_check((struct kl_stored_ctx){.time = KL_TIME_DEFAULTS}, table, kl_slice_str(text), &c->arena,
            &c->expr, err) != KL_OK) {
        kl_topic__condition_unref(c);
        return NULL;
    }
    return c;
}

struct kl_topic__condition *kl_topic__condition_get(
    struct kl_topic_log *ts, struct kl_table *table, const char *text, bool shares, struct kl_err *err) {
    struct kl_buf key = {0};
    /* The key is the table's address and the condition text. The cache entry holds a reference to the table, so the
     * address is not reused. */
    kl_buf_append(&key, &table, sizeof(table));
    kl_buf_puts(&key, text);
    KL_ASSERT(!key.failed);
    pthread_mutex_lock(&ts->state_lock);
    struct kl_topic__condition *c = kl_map_get(&ts->conditions, kl_buf_view(&key));
    if (c != NULL) {
        c->refs++;
    }
    pthread_mutex_unlock(&ts->state_lock);
    if (c == NULL && (c = compile(table, text, err)) != NULL && shares) {
        c->refs++;
        pthread_mutex_lock(&ts->state_lock);
        struct kl_topic__condition *replaced = kl_map_put(&ts->conditions, kl_buf_view(&key), c);
        pthread_mutex_unlock(&ts->state_lock);
        kl_topic__condition_unref(replaced);
    }
    kl_buf_deinit(&key);
    return c;
}

void kl_topic__conditions_clear(struct kl_topic_log *ts) {
    const struct kl_map_entry *en;
    pthread_mutex_lock(&ts->state_lock);
    struct kl_map old = ts->conditions;
    kl_map_init(&ts->conditions);
    pthread_mutex_unlock(&ts->state_lock);
    for (size_t it = 0; (en = kl_map_next(&old, &it)) != NULL;) {
        kl_topic__condition_unref(en->value);
    }
    kl_map_deinit(&old);
}
