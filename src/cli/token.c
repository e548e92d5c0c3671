/* Implements `kalam token create`, `list` and `drop`, which manage agent tokens. For a new token, it also prints how to
 * configure MCP clients. */
#include "cli/internal.h"

#include <stdlib.h>
#include <unistd.h>

#define DEFAULT_NAME "assistant"
#define LIST                                                                                                           \
    "SELECT name, user_id, scope, expires_at::DATE AS expires, date_trunc('second', used_at) AS used_at, max_reads, "  \
    "max_writes FROM system.tokens"

static void put_literal(struct kl_buf *sql, const char *before, const char *text) {
    if (text != NULL) {
        kl_buf_puts(sql, before);
        kl_text_to_sql(kl_slice_str(text), sql);
    }
}

/* Expands a duration such as 30d or 12h to "30 days" or "12 hours". Any other string is copied unchanged, for the
 * server to parse. The caller frees the result. */
static char *expand_duration(const char *text) {
    static const char *const units[] = {"minutes", "hours", "days", "weeks"};
    size_t digits = strspn(text, "0123456789");
    for (size_t i = 0; digits > 0 && strlen(text) == digits + 1 && i < KL_LEN(units); i++) {
        if (text[digits] == units[i][0]) {
            return kl_xprintf("%.*s %s", (int)digits, text, units[i]);
        }
    }
    return kl_xstrdup(text);
}

/* Appends the CREATE TOKEN statement for the command-line options. */
static void put_create(struct kl_buf *sql, const struct kl_token_options *o, const char *namespace_id) {
    kl_autofree char *expires = o->expires != NULL ? expand_duration(o->expires) : NULL;
    struct kl_buf with = {0};
    put_literal(sql, "CREATE TOKEN ", o->name != NULL ? o->name : DEFAULT_NAME);
    put_literal(sql, " FOR USER ", o->user);
    put_literal(&with, ", SCOPE = ", o->scope);
    put_literal(&with, ", EXPIRES = ", expires);
    put_literal(&with, ", NAMESPACE = ", namespace_id);
    if (o->max_reads > 0) {
        kl_buf_printf(&with, ", MAX_READS = %lld", (long long)o->max_reads);
    }
    if (o->max_writes > 0) {
        kl_buf_printf(&with, ", MAX_WRITES = %lld", (long long)o->max_writes);
    }
    if (with.len > 0) {
        kl_buf_printf(sql, " WITH (%.*s)", KL_FMT(kl_slice_from(kl_buf_view(&with), 2)));
    }
    kl_buf_deinit(&with);
}

/* ---- printing a new token ---- */

static void put_cell(struct kl_buf *out, const char *before, const json_t *result, const char *name) {
    kl_buf_puts(out, before);
    kl_cli__sanitize(out, kl_slice_str(json_string_value(kl_cli__cell(result, name))));
}

static void put_title(struct kl_buf *out, const char *title, bool color) {
    kl_buf_printf(out, "\n%s%s%s\n", color ? "\x1b[1m" : "", title, color ? "\x1b[0m" : "");
}

/* Appends ready-to-use configuration for common MCP clients, and a curl command that tests the token. */
static void put_client_examples(struct kl_buf *out, const char *server, const char *secret, bool color) {
    put_title(out, "Claude Code", color);
    kl_buf_printf(out,
        "  claude mcp add --transport http kalam %s/mcp \\\n"
        "    --header \"Authorization: Bearer %s\"\n",
        server, secret);
    put_title(out,
        "Cursor (.cursor/mcp.json), or VS Code (.vscode/mcp.json, with \"servers\" instead of \"mcpServers\")", color);
    kl_buf_printf(out,
        "  {\"mcpServers\": {\"kalam\": {\"type\": \"http\", \"url\": \"%s/mcp\",\n"
        "    \"headers\": {\"Authorization\": \"Bearer %s\"}}}}\n",
        server, secret);
    put_title(out, "Clients that launch a program, such as Claude Desktop", color);
    kl_buf_printf(out,
        "  {\"mcpServers\": {\"kalam\": {\"command\": \"kalam\", \"args\": [\"mcp\", \"-u\", \"%s\"],\n"
        "    \"env\": {\"KALAMDB_TOKEN\": \"%s\"}}}}\n",
        server, secret);
    put_title(out, "Test with curl", color);
    kl_buf_printf(out,
        "  curl %s/mcp -H \"Content-Type: application/json\" \\\n"
        "    -H \"Authorization: Bearer %s\" \\\n"
        "    -d '{\"jsonrpc\": \"2.0\", \"id\": 1, \"method\": \"tools/call\", \"params\": {\"name\": \"schema\"}}'\n",
        server, secret);
}

/* Prints a new token with setup instructions, or only its secret if standard output is not a terminal. The secret is
 * embedded in shell commands, so this fails if it contains unexpected characters. */
static bool show_token(struct kl_cli *cli, const json_t *result) {
    static const char letters[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-";
    const char *secret = json_string_value(kl_cli__cell(result, "secret"));
    const struct kl_url *url = kl_client_url(cli->client);
    struct kl_buf out = {0}, until = {0};
    struct kl_err err = {0};
    if (secret == NULL || strspn(secret, letters) != strlen(secret)) {
        kl_fail(&err, KL_E_CORRUPT, "the server's response contains no valid token");
        kl_cli__report_error(cli, &err);
        return false;
    }
    kl_cli__cell_text(kl_cli__cell(result, "expires_at"), KL_TYPE(TIMESTAMP), &until);
    put_cell(&out, "The token '", result, "name");
    put_cell(&out, "' acts for ", result, "user_id");
    put_cell(&out, ", with the scope ", result, "scope");
    kl_buf_puts(&out, until.len > 0 ? ", until " : ", until it is dropped");
    kl_cli__sanitize(&out, kl_slice_head(kl_buf_view(&until), sizeof("2026-01-01 10:00") - 1));
    kl_buf_printf(&out, "%s.\nThe secret is shown only once:\n\n  %s\n", until.len > 0 ? " UTC" : "", secret);
    kl_autofree char *server = kl_xprintf("%s://%s", url->tls ? "https" : "http", url->authority);
    put_client_examples(&out, server, secret, cli->color);
    if (!isatty(STDOUT_FILENO)) {
        kl_buf_clear(&out);
        kl_buf_printf(&out, "%s\n", secret);
    }
    kl_cli__print(cli, &out);
    kl_buf_deinit(&out);
    kl_buf_deinit(&until);
    return true;
}

bool kl_cli__token(struct kl_cli *cli) {
    const struct kl_token_options *o = &cli->options.agent;
    struct kl_reply reply = {0};
    struct kl_buf sql = {0};
    int64_t start_ns = kl_clock_mono_ns();
    if (o->verb == KL_TOKEN_CREATE) {
        put_create(&sql, o, cli->options.types.namespace_id);
    } else if (o->verb == KL_TOKEN_DROP) {
        put_literal(&sql, "DROP TOKEN ", o->name);
        put_literal(&sql, " FOR USER ", o->user);
    } else {
        kl_buf_puts(&sql, LIST);
        put_literal(&sql, " WHERE user_id = ", o->user);
        kl_buf_puts(&sql, " ORDER BY user_id, name");
    }
    kl_buf_putc(&sql, '\0');
    bool ok = kl_cli__fetch(cli, sql.data, &reply);
    kl_cli__name_users(cli, &reply);
    if (ok && o->verb == KL_TOKEN_CREATE && cli->format == KL_CLI_TABLE) {
        ok = show_token(cli, json_array_get(reply.results, 0));
    } else if (ok) {
        ok = kl_cli__show(cli, &reply, (double)(kl_clock_mono_ns() - start_ns) / 1e6);
    }
    kl_reply_deinit(&reply);
    kl_buf_deinit(&sql);
    return ok;
}
