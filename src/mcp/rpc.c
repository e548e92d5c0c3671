/* Writes the JSON-RPC envelope of results and errors, in the protocol revision of the request. Can run on any
 * thread. */
#include "mcp/internal.h"

static void begin_message(struct kl_mcp__call *c, int status) {
    struct kl_buf *out = c->request->out;
    c->request->status = status;
    kl_buf_clear(out);
    kl_buf_puts(out, "{\"jsonrpc\":\"2.0\",");
    if (c->id.len > 0) {
        kl_buf_printf(out, "\"id\":%.*s,", KL_FMT(c->id));
    }
}

void kl_mcp__begin_result(struct kl_mcp__call *c) {
    begin_message(c, 200);
    kl_buf_puts(c->request->out, "\"result\":{");
}

/* The cache scope is always private, because every result depends on the caller's token. */
void kl_mcp__end_result(struct kl_mcp__call *c, int ttl_ms) {
    struct kl_buf *out = c->request->out;
    if (c->is_modern && ttl_ms >= 0) {
        kl_buf_printf(out, ",\"ttlMs\":%d,\"cacheScope\":\"private\"", ttl_ms);
    }
    if (c->is_modern) {
        kl_buf_puts(out, ",\"resultType\":\"complete\",\"_meta\":{\"io.modelcontextprotocol/serverInfo\":");
        kl_buf_puts(out, KL_MCP__SERVER_INFO "}");
    }
    kl_buf_puts(out, "}}");
}

void kl_mcp__put_error(
    struct kl_mcp__call *c, int status, enum kl_mcp__error code, const char *message, struct kl_slice data) {
    struct kl_buf *out = c->request->out;
    begin_message(c, status);
    kl_buf_printf(out, "\"error\":{\"code\":%d,\"message\":", code);
    kl_json_str(out, kl_slice_str(message));
    if (data.len > 0) {
        kl_buf_printf(out, ",\"data\":%.*s", KL_FMT(data));
    }
    kl_buf_puts(out, "}}");
}
