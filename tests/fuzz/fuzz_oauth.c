/* Fuzzes the values that an OAuth client sends: redirect_uri, registration, client_id, authorization code and verifier.
 * Unsigned IDs and codes must be rejected, a registration must be recoverable from its client ID, and an accepted URI
 * must not allow header injection. */
#include "net/parts/oauth.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static const struct kl_oauth_keys keys = {{{1}, {2}}};

static void check_registration(struct kl_slice text, struct kl_arena *arena) {
    struct kl_oauth_client client, again;
    struct kl_oauth_code code;
    struct kl_buf id = {0};
    const char *error_code;
    if (kl_oauth_client_read(text, arena, &client, &error_code, NULL) != KL_OK) {
        return;
    }
    KL_ASSERT(client.name[0] != '\0' && kl_utf8_valid(kl_slice_str(client.name)));
    kl_oauth_client_seal(&keys, &client, &id);
    KL_ASSERT(kl_oauth_client_open(&keys, kl_buf_view(&id), &again) && strcmp(client.name, again.name) == 0);
    KL_ASSERT(client.n_uris == again.n_uris && memcmp(client.uris, again.uris, sizeof(client.uris)) == 0);
    KL_ASSERT(!kl_oauth_code_open(&keys, kl_buf_view(&id), arena, &code));
    kl_buf_deinit(&id);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct kl_oauth_client client;
    struct kl_oauth_code code;
    struct kl_redirect to;
    struct kl_arena arena;
    /* allocated with the exact size, so that a sanitizer detects reads past the end */
    char *copy = malloc(size + !size);
    memcpy(copy, data, size);
    struct kl_slice text = kl_slice(copy, size);
    kl_arena_init(&arena, 0);
    if (kl_redirect_parse(text, &to, NULL) == KL_OK) {
        KL_ASSERT(to.destination.len > 0 && to.destination.ptr + to.destination.len <= copy + size);
        KL_ASSERT(!memchr(copy, '\n', size) && !memchr(copy, '\0', size) &&
                  !memchr(to.destination.ptr, '@', to.destination.len));
    }
    KL_ASSERT(!kl_oauth_client_open(&keys, text, &client) && !kl_oauth_client_has(&client, text));
    KL_ASSERT(!kl_oauth_code_open(&keys, text, &arena, &code) && !kl_oauth_check_verifier(text, text));
    kl_oauth_is_challenge(text);
    check_registration(text, &arena);
    kl_arena_deinit(&arena);
    free(copy);
    return 0;
}
