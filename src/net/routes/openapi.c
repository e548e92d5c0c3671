/* GET /openapi.json: the OpenAPI description of the HTTP interface. It serves api/openapi.json, which
 * scripts/messages.ts generates. */
#include "net/routes/routes.h"

/* Embeds the file in the binary, followed by a NUL. */
__asm__(".pushsection .rodata\n"
        "kl_net__openapi_text: .incbin \"" KL_OPENAPI "\"\n"
        ".byte 0\n"
        ".popsection\n");
extern const char kl_net__openapi_text[] __attribute__((visibility("hidden")));

void kl_net__openapi(struct kl_net__request *r) {
    /* The text is not copied, because no user could be charged for an unread copy. */
    const struct kl_slice text = kl_slice_str(kl_net__openapi_text);
    kl_net__start_response(r, 200, "application/json", text.len);
    kl_net__send(r, text, true);
}
