/* Backslash commands, which control the session or are shortcuts for SQL statements. */
#include "cli/documents.h"
#include "cli/internal.h"

#include <ctype.h>
#include <stdlib.h>

const char *const kl_cli__command_names[] = {"\\?", "\\as", "\\cluster", "\\copy", "\\d", "\\df", "\\dn", "\\dt",
    "\\du", "\\flush", "\\format", "\\health", "\\help", "\\i", "\\info", "\\jobs", "\\live", "\\pager", "\\q",
    "\\quit", "\\sessions", "\\stats", "\\storages", "\\subscribe", "\\tail", "\\timing", "\\topics", "\\use",
    "\\watch", "\\x", NULL};

static const char help_text[] = "End each statement with a semicolon. Statements can span several lines.\n"
                                "Tab completes names, and Ctrl+C cancels the running statement.\n"
                                "The prompt shows * in a transaction, and ! if the transaction has failed.\n"
                                "\n"
                                "Information\n"
                                "  \\d [TABLE]             show the columns, indexes and constraints of a table\n"
                                "  \\dt [NAME]             list tables, optionally by namespace or table name\n"
                                "  \\df                    list functions\n"
                                "  \\dn                    list namespaces\n"
                                "  \\du                    list users\n"
                                "  \\storages              list storages\n"
                                "  \\topics                list topics\n"
                                "\n"
                                "Queries and data\n"
                                "  \\subscribe SELECT ... [OPTIONS (last_rows = N)]\n"
                                "                         run a live query until Ctrl+C (also \\watch, \\live)\n"
                                "  \\tail TOPIC            show the messages of a topic as they arrive\n"
                                "  \\as USER SQL           run a statement as another user\n"
                                "  \\i FILE                run a script\n"
                                "  \\copy TABLE FROM 'FILE'\n"
                                "                         import a file into a table\n"
                                "  \\copy TABLE|(QUERY) TO 'FILE'\n"
                                "                         export a table or a query result to a file\n"
                                "\n"
                                "Server\n"
                                "  \\jobs                  list background jobs\n"
                                "  \\stats                 show server metrics\n"
                                "  \\sessions              list open sessions\n"
                                "  \\health [live|ready|leader]\n"
                                "                         run a health check; fails if the server is unhealthy\n"
                                "  \\cluster [groups|can-stop ID|transfer-leader ID|join ...|remove ID|...]\n"
                                "                         list the cluster's nodes, or run a cluster command\n"
                                "  \\flush [TABLE]         move the rows of a table, or of the current namespace,\n"
                                "                         to cold storage and show progress; Ctrl+C leaves the\n"
                                "                         jobs running\n"
                                "\n"
                                "Session and output\n"
                                "  \\info                  show connection details and settings\n"
                                "  \\use NAMESPACE         set the namespace for unqualified names\n"
                                "  \\format [table|json|jsonl|csv]\n"
                                "                         show or set the output format\n"
                                "  \\x [on|off|auto]       toggle expanded display, with one line per column\n"
                                "  \\timing [on|off]       toggle the timing of statements\n"
                                "  \\pager [on|off]        toggle the pager ($PAGER or less) for long results\n"
                                "  \\? or \\help            show this help\n"
                                "  \\h STATEMENT           show the syntax of a statement, such as CREATE INDEX\n"
                                "  \\q                     quit (also Ctrl+D)\n";

static bool usage_error(struct kl_cli *cli, const char *text, const char *hint) {
    struct kl_err err;
    kl_fail(&err, KL_E_INVALID_INPUT, "%s", text);
    if (hint != NULL) {
        kl_err_hint(&err, "%s", hint);
    }
    kl_cli__report_error(cli, &err);
    return false;
}

static void print_text(struct kl_cli *cli, const char *text) {
    struct kl_buf out = {0};
    kl_buf_puts(&out, text);
    kl_cli__print(cli, &out);
    kl_buf_deinit(&out);
}

/* Runs a generated statement outside the open transaction, and frees `sql`. */
static bool run_generated(struct kl_cli *cli, struct kl_buf *sql) {
    struct kl_cli_source source = {.all = kl_buf_view(sql), .is_command = true};
    bool ok = sql->failed ? usage_error(cli, "the statement is too long", NULL)
                          : kl_cli__run_sql(cli, kl_buf_view(sql), &source, 0);
    kl_buf_deinit(sql);
    return ok;
}

/* Runs \subscribe. The argument is a SELECT with an optional OPTIONS clause, or a SUBSCRIBE statement. */
static bool subscribe(struct kl_cli *cli, struct kl_slice rest) {
    struct kl_slice sql;
    json_t *options = NULL;
    struct kl_err err = {0};
    if (rest.len >= 9 && kl_slice_ieq_str(kl_slice(rest.ptr, 9), "subscribe")) {
        struct kl_cli_source source = {.all = rest, .is_command = true};
        return kl_cli__run_sql(cli, rest, &source, 0);
    }
    if (rest.len == 0) {
        return usage_error(cli, "\\subscribe requires a SELECT statement",
            "For example: \\subscribe SELECT * FROM chat.messages OPTIONS (last_rows = 20)");
    }
    if (kl_cli__split_options(rest, &sql, &options, &err) != KL_OK) {
        kl_cli__report_error(cli, &err);
        return false;
    }
    char *text = kl_xprintf("%.*s", KL_FMT(sql));
    bool ok = kl_cli__watch(cli, text, NULL, options);
    free(text);
    json_decref(options);
    return ok;
}

/* Returns the first word of *rest, without its quotes if it has any, and advances *rest past it. */
static struct kl_slice next_word(struct kl_slice *rest) {
    char quote = rest->len > 0 && (rest->ptr[0] == '\'' || rest->ptr[0] == '"') ? rest->ptr[0] : 0;
    size_t i = quote != 0, start = i;
    while (i < rest->len && (quote ? rest->ptr[i] != quote : !isspace((unsigned char)rest->ptr[i]))) {
        i++;
    }
    struct kl_slice word = kl_slice(rest->ptr + start, i - start);
    *rest = kl_slice_trim(kl_slice_from(*rest, i + (quote && i < rest->len)));
    return word;
}

/* Runs \as, which wraps a statement in EXECUTE AS USER. The user may be specified by id or by email address. */
static bool run_as(struct kl_cli *cli, struct kl_slice rest) {
    struct kl_slice user = next_word(&rest);
    while (rest.len > 0 && rest.ptr[rest.len - 1] == ';') {
        rest = kl_slice_trim(kl_slice(rest.ptr, rest.len - 1));
    }
    if (user.len == 0 || rest.len == 0) {
        return usage_error(
            cli, "\\as requires a user and a statement", "For example: \\as alice SELECT * FROM chat.messages");
    }
    kl_autofree char *id_or_email = kl_xprintf("%.*s", KL_FMT(user));
    kl_autofree char *id = kl_cli__user_id(cli, id_or_email);
    if (id == NULL) {
        return false;
    }
    struct kl_buf sql = {0};
    kl_buf_puts(&sql, "EXECUTE AS USER ");
    kl_text_to_sql(kl_slice_str(id), &sql);
    /* The newline before the parenthesis ends a -- comment that the user's statement may end with. */
    kl_buf_printf(&sql, " (%.*s\n)", KL_FMT(rest));
    return run_generated(cli, &sql);
}

/* Sets *value from the argument "on" or "off", or toggles it if there is no argument. Returns false after reporting an
 * invalid argument. */
static bool parse_switch(struct kl_cli *cli, struct kl_slice rest, bool *value) {
    if (rest.len == 0) {
        *value = !*value;
    } else if (kl_slice_ieq_str(rest, "on") || kl_slice_ieq_str(rest, "off")) {
        *value = rest.len == 2;
    } else {
        return usage_error(cli, "expected \"on\" or \"off\"", NULL);
    }
    return true;
}

static bool set_timing(struct kl_cli *cli, struct kl_slice rest) {
    if (!parse_switch(cli, rest, &cli->timing)) {
        return false;
    }
    print_text(cli, cli->timing ? "Timing is on.\n" : "Timing is off.\n");
    return true;
}

static bool set_pager(struct kl_cli *cli, struct kl_slice rest) {
    bool on = !cli->no_pager;
    if (!parse_switch(cli, rest, &on)) {
        return false;
    }
    cli->no_pager = !on;
    print_text(cli, on ? "Pager is used for long output.\n" : "Pager usage is off.\n");
    return true;
}

static bool set_expanded(struct kl_cli *cli, struct kl_slice rest) {
    bool on = cli->expanded == KL_CLI_TALL;
    if (kl_slice_ieq_str(rest, "auto")) {
        cli->expanded = KL_CLI_AUTO;
        print_text(cli, "Expanded display is used when the columns do not fit.\n");
        return true;
    }
    if (!parse_switch(cli, rest, &on)) {
        return false;
    }
    cli->expanded = on ? KL_CLI_TALL : KL_CLI_WIDE;
    print_text(cli, on ? "Expanded display is on.\n" : "Expanded display is off.\n");
    return true;
}

static bool set_format(struct kl_cli *cli, struct kl_slice rest) {
    char name[16];
    snprintf(name, sizeof(name), "%.*s", KL_FMT(rest));
    if (rest.len > 0 && !kl_cli__format_parse(name, &cli->format)) {
        return usage_error(cli, "format must be table, json, jsonl or csv", NULL);
    }
    snprintf(name, sizeof(name), "Format %s\n", kl_cli__format_name(cli->format));
    if (cli->interactive || rest.len == 0) {
        print_text(cli, name);
    }
    return true;
}

static bool use(struct kl_cli *cli, struct kl_slice rest) {
    if (rest.len == 0) {
        return usage_error(cli, "\\use requires a namespace", NULL);
    }
    struct kl_buf sql = {0};
    kl_buf_printf(&sql, "USE NAMESPACE %.*s", KL_FMT(rest));
    return run_generated(cli, &sql);
}

/* Runs \info, which prints the connection details and the session's settings. */
static bool info(struct kl_cli *cli) {
    kl_cli__fetch_session_info(cli);
    struct kl_buf out = {0};
    const struct kl_url *url = kl_client_url(cli->client);
    kl_buf_printf(&out, "Server     %s://%s", url->tls ? "https" : "http", url->authority);
    kl_buf_printf(&out, "%s%s\n", cli->version ? ", version " : "", cli->version ? cli->version : "");
    kl_buf_printf(&out, "Client     kalam %s\n", KL_VERSION);
    kl_buf_printf(&out, "User       %s%s%s\n", cli->user ? kl_cli__user_name(cli, cli->user) : "unknown",
        cli->role ? ", role " : "", cli->role ? cli->role : "");
    const char *login = "access token";
    if (cli->local_token) {
        login = "local root token";
    } else if (cli->options.user != NULL) {
        login = "password";
    }
    kl_buf_printf(&out, "Login      %s\n", login);
    kl_buf_printf(&out, "Namespace  %s\n", cli->namespace_id ? cli->namespace_id : "default");
    kl_buf_printf(&out, "Format     %s\n", kl_cli__format_name(cli->format));
    kl_buf_printf(&out, "Timing     %s\n", cli->timing ? "on" : "off");
    kl_cli__print(cli, &out);
    kl_buf_deinit(&out);
    return true;
}

/* Runs \health. Returns false unless the server responds with status 200, so that the command can serve as a container
 * health check. */
static bool health(struct kl_cli *cli, struct kl_slice rest) {
    struct kl_client_response response;
    struct kl_err err = {0};
    struct kl_buf out = {0};
    if (rest.len > 0 && !kl_slice_eq_str(rest, "live") && !kl_slice_eq_str(rest, "ready") &&
        !kl_slice_eq_str(rest, "leader")) {
        return usage_error(cli, "the argument of \\health must be live, ready or leader", NULL);
    }
    kl_autofree char *path = kl_xprintf("/health%s%.*s", rest.len > 0 ? "/" : "", KL_FMT(rest));
    if (kl_client_request(cli->client, "GET", path, KL_SLICE_NONE, &response, &err) != KL_OK) {
        kl_cli__report_error(cli, &err);
        return false;
    }
    kl_cli__sanitize(&out, response.body);
    kl_buf_putc(&out, '\n');
    kl_cli__print(cli, &out);
    kl_buf_deinit(&out);
    return response.status == 200;
}

static bool sessions(struct kl_cli *cli) {
    struct kl_reply reply = {0};
    bool ok = kl_cli__fetch(cli,
        "SELECT session_id, user_id, opened_at, last_seen_at, client_addr, user_agent FROM system.sessions "
        "ORDER BY last_seen_at DESC, session_id",
        &reply);
    kl_cli__name_users(cli, &reply);
    ok = ok && kl_cli__show(cli, &reply, reply.took_ms);
    kl_reply_deinit(&reply);
    return ok;
}

/* Prints the list of commands, or the syntax of the statement that `rest` names. */
static bool help(struct kl_cli *cli, struct kl_slice rest) {
    if (rest.len == 0) {
        print_text(cli, help_text);
        return true;
    }
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf out = {0};
    kl_cli__statement_help(rest, &out);
    if (out.len == 0) {
        return usage_error(cli, "no statement starts with these words", "For example: \\h CREATE INDEX");
    }
    kl_cli__print_result(cli, &out);
    return true;
}

static bool quit_session(struct kl_cli *cli) {
    cli->quit = true;
    return true;
}

static bool include(struct kl_cli *cli, struct kl_slice rest) {
    if (rest.len == 0) {
        return usage_error(cli, "\\i requires a file name", NULL);
    }
    char *path = kl_xprintf("%.*s", KL_FMT(rest));
    bool ok = kl_cli__run_file(cli, path);
    free(path);
    return ok;
}

#define NAMESPACES "SELECT name, created_at FROM system.namespaces ORDER BY name"

/* The backslash commands. Each one has exactly one of `run`, `run_bare` and `sql`, and only those with `run` accept an
 * argument. \l, \c and \conninfo are aliases for users of psql. */
static const struct command {
    const char *name;
    bool (*run)(struct kl_cli *cli, struct kl_slice rest);
    bool (*run_bare)(struct kl_cli *cli);
    const char *sql;
} commands[] = {
    {"?", .run = help},
    {"help", .run = help},
    {"h", .run = help},
    {"q", .run_bare = quit_session},
    {"quit", .run_bare = quit_session},
    {"d", .run = kl_cli__describe_table},
    {"describe", .run = kl_cli__describe_table},
    {"info", .run_bare = info},
    {"conninfo", .run_bare = info},
    {"subscribe", .run = subscribe},
    {"watch", .run = subscribe},
    {"live", .run = subscribe},
    {"as", .run = run_as},
    {"use", .run = use},
    {"c", .run = use},
    {"connect", .run = use},
    {"i", .run = include},
    {"copy", .run = kl_cli__copy},
    {"document", .run = kl_cli__append_document},
    {"x", .run = set_expanded},
    {"timing", .run = set_timing},
    {"pager", .run = set_pager},
    {"format", .run = set_format},
    {"dt", .run = kl_cli__tables},
    {"tables", .run = kl_cli__tables},
    {"dn", .sql = NAMESPACES},
    {"df", .sql = "SELECT namespace_id, name, arguments, result_type FROM system.routines WHERE table_name IS NULL "
                  "ORDER BY 1, 2"},
    {"l", .sql = NAMESPACES},
    {"du", .sql = "SELECT user_id, role, email, created_at, deleted_at FROM system.users ORDER BY user_id"},
    {"storages", .sql = "SHOW STORAGES"},
    {"jobs", .run_bare = kl_cli__jobs},
    {"stats", .sql = "SELECT metric_name, metric_value FROM system.stats ORDER BY metric_name"},
    {"sessions", .run_bare = sessions},
    {"flush", .run = kl_cli__flush},
    {"topics", .sql = "SHOW TOPICS"},
    {"cluster", .run = kl_cli__cluster},
    {"health", .run = health},
    {"tail", .run = kl_cli__tail},
};

const char *kl_cli__command_for(struct kl_slice statement) {
    static const char *const words[][2] = {{"exit", "\\q"}, {"quit", "\\q"}, {"help", "\\?"}};
    struct kl_slice word = kl_slice_trim(statement);
    while (word.len > 0 && word.ptr[word.len - 1] == ';') {
        word = kl_slice_trim(kl_slice(word.ptr, word.len - 1));
    }
    for (size_t i = 0; i < KL_LEN(words); i++) {
        if (kl_slice_ieq_str(word, words[i][0])) {
            return words[i][1];
        }
    }
    return NULL;
}

static bool dispatch(struct kl_cli *cli, const struct command *c, struct kl_slice rest) {
    if (c->run != NULL) {
        return c->run(cli, rest);
    }
    if (rest.len > 0) {
        kl_autofree char *text = kl_xprintf("\\%s does not accept an argument", c->name);
        return usage_error(cli, text, NULL);
    }
    if (c->run_bare != NULL) {
        return c->run_bare(cli);
    }
    struct kl_buf sql = {0};
    kl_buf_puts(&sql, c->sql);
    return run_generated(cli, &sql);
}

bool kl_cli__run_command(struct kl_cli *cli, struct kl_slice line) {
    struct kl_slice rest = kl_slice_trim(kl_slice_from(line, 1));
    struct kl_slice name = next_word(&rest);
    while (name.len > 1 && (name.ptr[name.len - 1] == ';' || name.ptr[name.len - 1] == '+')) {
        name.len--; /* ignore a trailing ';' or '+', so that \dt+ is the same as \dt */
    }
    bool keeps_end = kl_slice_eq_str(name, "subscribe") || kl_slice_eq_str(name, "as");
    while (!keeps_end && rest.len > 0 && rest.ptr[rest.len - 1] == ';') {
        rest = kl_slice_trim(kl_slice(rest.ptr, rest.len - 1));
    }
    for (size_t i = 0; i < KL_LEN(commands); i++) {
        if (kl_slice_eq_str(name, commands[i].name)) {
            return dispatch(cli, &commands[i], rest);
        }
    }
    struct kl_buf text = {0};
    kl_buf_printf(&text, "unknown command \\%.*s", (int)KL_MIN(name.len, 40), name.ptr ? name.ptr : "");
    kl_buf_putc(&text, '\0');
    bool ok = usage_error(cli, text.data, "\\? lists the commands.");
    kl_buf_deinit(&text);
    return ok;
}
