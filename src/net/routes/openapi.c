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
    kl_buf_puts(&r->out, kl_net__openapi_text);
    kl_net__respond_json(r, 200);
}
