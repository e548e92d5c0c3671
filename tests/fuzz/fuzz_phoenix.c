/* Fuzzes the messages of /realtime/v1, in both versions and in binary form. A message must survive encoding, and the
 * SQL of its bindings must not contain the client's text. */
#include "base/json.h"
#include "supabase/phoenix.h"
#include "temporary_catalog.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Translates the bindings of a join. No keyword, operator or name of the catalog has the rejected bytes. */
static void check_join(struct kl_slice payload, struct kl_arena *arena) {
    struct kl_phoenix_config config;
    struct kl_err err = {0};
    if (kl_phoenix_read_config(kl_json_member(payload, KL_S("config")), arena, &config, &err) != KL_OK) {
        return;
    }
    kl_auto_cat *cat = kl_catalog_acquire(catalog);
    for (size_t i = 0; i < config.n_bindings; i++) {
        struct kl_rest_statement s;
        if (kl_rest_translate_changes(&config.bindings[i].changes, cat, arena, &s, &err) == KL_OK) {
            for (size_t k = 0; k < s.sql.len; k++) {
                KL_ASSERT(s.sql.ptr[k] >= ' ' && s.sql.ptr[k] <= '~' && strchr("Z;\\/%#", s.sql.ptr[k]) == NULL);
            }
        }
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    if (store == NULL) {
        const struct kl_session session = {.user = KL_S("u"),
            .actor = KL_S("u"),
            .role = KL_ROLE_SYSTEM,
            .actor_role = KL_ROLE_SYSTEM,
            .ns = KL_S("a")};
        open_catalog(&session);
        define("CREATE SHARED TABLE a.m (id INT PRIMARY KEY, b TEXT, j JSONB)", &session);
    }
    struct kl_slice text = kl_slice(data, size);
    kl_auto_buf converted = {0};
    if (kl_phoenix_binary_to_text(text, &converted)) {
        text = kl_buf_view(&converted);
    }

    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    for (enum kl_phoenix_version version = KL_PHOENIX_V1; version <= KL_PHOENIX_V2; version++) {
        struct kl_phoenix_message m, again;
        if (kl_phoenix_decode(version, text, &arena, &m) && m.payload.len > 0) {
            kl_auto_buf encoded = {0};
            kl_phoenix_encode(version, &m, &encoded);
            KL_ASSERT(kl_phoenix_decode(version, kl_buf_view(&encoded), &arena, &again));
            KL_ASSERT(kl_slice_eq(m.topic, again.topic) && kl_slice_eq(m.ref, again.ref) &&
                      kl_slice_eq(m.payload, again.payload));
            check_join(m.payload, &arena);
        }
    }
    return 0;
}
