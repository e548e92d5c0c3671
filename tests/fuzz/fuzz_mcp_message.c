/* Fuzzes requests to /mcp. A response must be valid JSON within the size limit, and a tool call may start only if the
 * agent's scopes allow it.
 *
 * Input: one line each for the version, method and name headers, followed by the body. */
#include "mcp/internal.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Consumes one line from *rest and returns it as a header value. An empty line means that the header is absent. */
static struct kl_slice take_line(struct kl_slice *rest) {
    const char *end = rest->len > 0 ? memchr(rest->ptr, '\n', rest->len) : NULL;
    struct kl_slice line = end != NULL ? kl_slice(rest->ptr, (size_t)(end - rest->ptr)) : KL_SLICE_NONE;
    *rest = end != NULL ? kl_slice_from(*rest, line.len + 1) : *rest;
    return line.len > 0 ? line : KL_SLICE_NONE;
}

/* Fills a tool result with rows that contain `text`. Checks that the result is valid JSON within the size limit, and
 * that row data cannot close the <data> block early. */
static void check_as_row(struct kl_slice text) {
    const struct kl_sink_col cols[] = {{.name = text}, {.name = KL_S("bytes")}};
    const struct kl_val row[] = {kl_val_text(text), kl_val_str(KL_T_BYTES, text)};
    struct kl_mcp__result a = {0};
    struct kl_buf structured = {0}, plain = {0}, quoted = {0};
    KL_ASSERT(kl_mcp__begin_table(&a, ",", cols, KL_LEN(cols), NULL) == KL_OK && kl_mcp__add_row(&a, row));
    while (kl_mcp__add_row(&a, row)) {
    }
    kl_mcp__end_table(&a);
    kl_mcp__put_structured(&a, &structured);
    kl_mcp__put_text(&a, &plain);
    kl_json_str(&quoted, kl_buf_view(&plain));
    KL_ASSERT(kl_json_valid(kl_buf_view(&structured)) && structured.len + quoted.len <= KL_MCP_RESPONSE_MAX - 1500);
    KL_ASSERT(memmem(plain.data, plain.len, "</", 2) == plain.data + plain.len - strlen("</data>"));
    kl_buf_deinit(&structured);
    kl_buf_deinit(&plain);
    kl_buf_deinit(&quoted);
    kl_mcp__result_deinit(&a);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    const struct kl_agent agent = {.scopes = KL_AGENT_READ | KL_AGENT_WRITE | KL_AGENT_TOPIC};
    struct kl_arena arena;
    struct kl_buf out = {0};
    kl_arena_init(&arena, 1u << 20);
    struct kl_mcp_request r = {.body = kl_slice(data, size), .session.agent = &agent, .arena = &arena, .out = &out};
    r.version_header = take_line(&r.body);
    r.method_header = take_line(&r.body);
    r.name_header = take_line(&r.body);
    enum kl_mcp_need need = kl_mcp_read(&r);
    if (need != KL_MCP_COMPLETE) {
        const struct kl_mcp__call *c = r.call;
        KL_ASSERT(c->start != NULL && out.len == 0 && kl_json_valid(c->id));
        KL_ASSERT(c->rc != KL_OK ? c->err.msg[0] != '\0' : c->tool == NULL || c->tool->scopes & agent.scopes);
    } else if (r.status != 202) {
        KL_ASSERT(kl_json_valid(kl_buf_view(&out)) && out.len <= KL_MCP_RESPONSE_MAX);
    }
    check_as_row(r.body);
    kl_buf_deinit(&out);
    kl_arena_deinit(&arena);
    return 0;
}
