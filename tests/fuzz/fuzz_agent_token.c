/* Fuzzes the parsers for agent tokens. The whole input is parsed as a scope list and as a secret. It is also decoded as
 * a key followed by a token record, where the first byte is the key's length. */
#include "auth/agent.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct kl_slice input = kl_slice((const char *)data, size), id = kl_agent_id_of(input);
    struct kl_agent_token t;
    struct kl_err err;
    unsigned scopes, again;
    KL_ASSERT(id.len == 0 || id.ptr + id.len < input.ptr + input.len);
    if (kl_agent_scopes_parse(input, &scopes, &err) == KL_OK) {
        struct kl_buf text = {0};
        kl_agent_scopes_format(scopes, ", ", &text);
        KL_ASSERT(kl_agent_scopes_parse(kl_buf_view(&text), &again, &err) == KL_OK && again == scopes);
        kl_buf_deinit(&text);
    }
    if (size > 0 && data[0] < size &&
        kl_agent_token_decode(kl_slice(input.ptr + 1, data[0]), kl_slice_from(input, 1u + data[0]), &t, &err) ==
            KL_OK) {
        KL_ASSERT(t.user.len > 0 && t.user.len <= KL_USER_ID_MAX && strlen(t.agent.name) <= KL_AGENT_NAME_MAX);
    }
    return 0;
}
