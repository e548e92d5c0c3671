/* Connects and authenticates to the server with a token, a login or the local root token, and sends the session's
 * statements.
 *
 * The local root token is sent only to loopback addresses, because a remote host could steal it. A server writes a new
 * token at every start, so if the token is rejected, the file is read again before the request fails. */
#include "cli/internal.h"

#include <errno.h>
#include <fcntl.h>
#include <openssl/crypto.h>
#include <poll.h>
#include <pwd.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <termios.h>
#include <unistd.h>

#define COMMAND_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789 -._"

#define RATE_LIMIT_TIMEOUT_MS 30000

static bool home_directory(char *ret, size_t size) {
    const char *home = getenv("HOME");
    if (home == NULL || home[0] != '/') {
        struct passwd *entry = getpwuid(geteuid());
        home = entry != NULL ? entry->pw_dir : NULL;
    }
    return home != NULL && snprintf(ret, size, "%s", home) < (int)size;
}

void kl_cli__token_paths(int port, char ret[3][4096]) {
    const char *runtime = getenv("XDG_RUNTIME_DIR");
    char home[4000];
    ret[0][0] = ret[1][0] = '\0';
    snprintf(ret[2], 4096, "/run/kalamdb/%d.token", port); /* token file of a server that runs as a system service */
    if (runtime && runtime[0] == '/' && snprintf(ret[0], 4096, "%s/kalamdb/%d.token", runtime, port) >= 4096) {
        ret[0][0] = '\0';
    }
    if (home_directory(home, sizeof(home)) && snprintf(ret[1], 4096, "%s/.kalam/run/%d.token", home, port) >= 4096) {
        ret[1][0] = '\0';
    }
}

/* Reads a token from a file, without the trailing newline. Returns false unless it is a nonempty regular file that the
 * current user owns. The system's root user may read any user's file, including that of the service. */
static bool read_token(const char *path, char *ret, size_t size) {
    struct stat st;
    int fd = path[0] ? open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW) : -1;
    if (fd < 0) {
        return false;
    }
    ssize_t n = -1;
    if (fstat(fd, &st) == 0 && S_ISREG(st.st_mode) && (st.st_uid == geteuid() || geteuid() == 0)) {
        n = read(fd, ret, size - 1);
    }
    close(fd);
    while (n > 0 && (ret[n - 1] == '\n' || ret[n - 1] == '\r')) {
        n--;
    }
    ret[n > 0 ? n : 0] = '\0';
    return n > 0;
}

/* Switches to the first token file whose token differs from the one in use, and returns false if there is none. A file
 * may be stale, because a server that was killed does not remove it. */
static bool find_local_token(struct kl_cli *cli) {
    char paths[3][4096], token[8192];
    bool found = false;
    kl_cli__token_paths(kl_client_url(cli->client)->port, paths);
    for (int i = 0; i < 3 && !found; i++) {
        found = read_token(paths[i], token, sizeof(token)) &&
                (cli->local_secret == NULL || strcmp(cli->local_secret, token) != 0);
    }
    if (found) {
        kl_cli__clear_secret(cli);
        cli->local_secret = kl_xstrdup(token);
        kl_client_set_token(cli->client, token);
    }
    OPENSSL_cleanse(token, sizeof(token));
    return found;
}

void kl_cli__clear_secret(struct kl_cli *cli) {
    if (cli->local_secret != NULL) {
        OPENSSL_cleanse(cli->local_secret, strlen(cli->local_secret));
        free(cli->local_secret);
        cli->local_secret = NULL;
    }
}

static enum kl_rc connect_with_hint(struct kl_cli *cli, struct kl_err *err) {
    enum kl_rc rc = kl_client_connect(cli->client, err);
    const struct kl_url *url = kl_client_url(cli->client);
    if (rc == KL_E_IO && url->tls) {
        kl_err_hint(err,
            "SSL_CERT_FILE names a certificate to trust. If the server does not use TLS, connect with -u http://%.120s",
            url->authority);
    } else if (rc == KL_E_IO || rc == KL_E_TIMEOUT) {
        kl_err_hint(err, "Is the server running? Start kalamdb-server, or specify another address with -u, -H or -p.");
    }
    return rc;
}

bool kl_cli__hint_at_container(struct kl_cli *cli, struct kl_err *err) {
    struct kl_client_response response;
    struct kl_err ignored = {0};
    if (kl_client_request(cli->client, "GET", "/v1/api/auth/status", KL_SLICE_NONE, &response, &ignored) != KL_OK) {
        return false;
    }
    json_auto_t *status = json_loadb(response.body.ptr ? response.body.ptr : "", response.body.len, 0, NULL);
    const char *command = json_string_value(json_object_get(status, "container_command"));

    /* Any local program can listen on the port, so its text must not add shell syntax or escape sequences. */
    if (command == NULL || command[strspn(command, COMMAND_CHARACTERS)] != '\0') {
        return false;
    }
    kl_err_hint(err, "The server runs in a container. Run `%.120s%s`, or log in with --user NAME.", command,
        cli->options.ui ? " ui" : "");
    return true;
}

/* Authenticates as root with the token file of a local server. Fails if any of the server URLs is remote, or if no
 * token file can be read. */
static enum kl_rc use_local_token(struct kl_cli *cli, struct kl_err *err) {
    const struct kl_url *url = kl_client_remote_url(cli->client);
    if (url != NULL && cli->options.ui) {
        kl_fail(err, KL_E_INVALID_CREDENTIALS, "kalam ui cannot log in to the remote server %s", url->authority);
        kl_err_hint(err, "Open %s://%s/ui in a browser, and log in with your user name and password.",
            url->tls ? "https" : "http", url->authority);
        return KL_E_INVALID_CREDENTIALS;
    }
    if (url != NULL) {
        kl_fail(err, KL_E_INVALID_CREDENTIALS, "credentials are required to connect to %s", url->authority);
        kl_err_hint(
            err, "Use --user NAME or --token TOKEN. Only the owner of a local server can connect without credentials.");
        return KL_E_INVALID_CREDENTIALS;
    }
    KL_TRY(connect_with_hint(cli, err)); /* connect first: a stopped server is the likely cause of a missing token */
    if (find_local_token(cli)) {
        cli->local_token = true;
        return KL_OK;
    }
    char paths[3][4096];
    int port = kl_client_url(cli->client)->port;
    kl_cli__token_paths(port, paths);
    kl_fail(err, KL_E_INVALID_CREDENTIALS, "no local root token for port %d: neither %.150s nor %.150s can be read",
        port, paths[0][0] ? paths[0] : "$XDG_RUNTIME_DIR (not set)", paths[1]);
    if (!kl_cli__hint_at_container(cli, err)) {
        kl_err_hint(err,
            "Run kalam as the operating-system user that runs the server (for a system service, use sudo kalam), "
            "or log in with --user NAME.");
    }
    return KL_E_INVALID_CREDENTIALS;
}

/* Prompts for a secret on the terminal, with echo disabled. Returns false if there is no terminal or no complete line
 * was read. */
static bool prompt_secret(const char *prompt, char *ret, size_t size) {
    int fd = open("/dev/tty", O_RDWR | O_CLOEXEC | O_NOCTTY);
    struct termios old, quiet;
    if (fd < 0 || tcgetattr(fd, &old) != 0) {
        if (fd >= 0) {
            close(fd);
        }
        return false;
    }
    quiet = old;
    quiet.c_lflag &= ~(tcflag_t)ECHO;
    tcsetattr(fd, TCSAFLUSH, &quiet);
    size_t n = 0;
    bool done = write(fd, prompt, strlen(prompt)) < 0, ok = false;
    while (!done) {
        char c;
        ssize_t got = read(fd, &c, 1);
        done = got <= 0 || c == '\n' || n + 1 == size;
        ok = got == 1 && c == '\n';
        if (!done) {
            ret[n++] = c;
        }
    }
    ret[n] = '\0';
    tcsetattr(fd, TCSAFLUSH, &old);
    if (write(fd, "\n", 1) < 0) {
        ok = false;
    }
    close(fd);
    return ok;
}

/* Logs in with the password from --password, KALAMDB_PASSWORD or a prompt, in that order. */
static enum kl_rc login(struct kl_cli *cli, struct kl_err *err) {
    KL_TRY(connect_with_hint(cli, err)); /* report a connection failure before prompting for a password */
    const char *password = cli->options.password ? cli->options.password : getenv("KALAMDB_PASSWORD");
    char typed[1024];
    if (password == NULL) {
        char prompt[200];
        snprintf(prompt, sizeof(prompt), "Password for %.100s: ", cli->options.user);
        if (!prompt_secret(prompt, typed, sizeof(typed))) {
            kl_fail(err, KL_E_INVALID_CREDENTIALS, "no password supplied for user \"%s\"", cli->options.user);
            kl_err_hint(err, "If there is no terminal for a prompt, set KALAMDB_PASSWORD or use --password.");
            return KL_E_INVALID_CREDENTIALS;
        }
        password = typed;
    }
    enum kl_rc rc = kl_client_login(cli->client, cli->options.user, password, err);
    OPENSSL_cleanse(typed, sizeof(typed));
    return rc;
}

/* Reloads the local root token after it was rejected, because a restarted server writes a new one. Returns true if a
 * different token was found. */
static bool renew_local_token(struct kl_client *client, void *ctx) {
    struct kl_cli *cli = ctx;
    return cli->local_token && find_local_token(cli);
}

enum kl_rc kl_cli__connect(struct kl_cli *cli, struct kl_err *err) {
    const char *url =
        cli->options.url || cli->options.host || cli->options.port ? cli->options.url : getenv("KALAMDB_URL");
    struct kl_url urls[KL_URLS_MAX];
    size_t n = 1;
    if (url != NULL && url[0] != '\0') {
        KL_TRY(kl_url_parse_list(kl_slice_str(url), urls, &n, err));
    } else {
        const char *host = cli->options.host ? cli->options.host : "localhost";
        KL_TRY(kl_url_from_host(kl_slice_str(host), cli->options.port, &urls[0], err));
    }
    struct kl_client_options options = {.url = urls[0],
        .others = urls + 1,
        .n_others = n - 1,
        .timeout_ms = cli->options.timeout_ms,
        .cancel_fd = kl_cli__signals_init(),
        .renew = renew_local_token,
        .renew_ctx = cli};
    cli->client = kl_client_new(&options);
    if (cli->options.provider != NULL) {
        KL_TRY(connect_with_hint(cli, err));
        return kl_cli__provider_login(cli, err);
    }
    const char *token = cli->options.token;
    if (token == NULL && cli->options.user == NULL && !cli->options.ui) {
        token = getenv("KALAMDB_TOKEN");
    }
    if (token != NULL && token[0] != '\0') {
        kl_client_set_token(cli->client, token);
        return connect_with_hint(cli, err);
    }
    if (cli->options.mcp) {
        kl_fail(err, KL_E_INVALID_CREDENTIALS, "kalam mcp requires an agent token in KALAMDB_TOKEN");
        kl_err_hint(err, "Create one with \"kalam token create --for USER\".");
        return KL_E_INVALID_CREDENTIALS;
    }
    if (cli->options.user != NULL) {
        return login(cli, err);
    }
    return use_local_token(cli, err);
}

static json_t *get_json(struct kl_cli *cli, const char *path) {
    struct kl_client_response response;
    if (kl_client_request(cli->client, "GET", path, KL_SLICE_NONE, &response, NULL) != KL_OK ||
        response.status != 200) {
        return NULL;
    }
    return json_loadb(response.body.ptr ? response.body.ptr : "", response.body.len, 0, NULL);
}

static void copy_field(char **to, const json_t *object, const char *key) {
    const char *text = json_string_value(json_object_get(object, key));
    if (text != NULL) {
        struct kl_buf clean;
        kl_buf_init(&clean, 4096);
        kl_cli__sanitize(&clean, kl_slice_str(text));
        kl_buf_putc(&clean, '\0');
        free(*to);
        *to = clean.failed ? NULL : kl_xstrdup(clean.data);
        kl_buf_deinit(&clean);
    }
}

void kl_cli__fetch_session_info(struct kl_cli *cli) {
    json_t *me = get_json(cli, "/v1/api/auth/me"), *health = get_json(cli, "/v1/api/healthcheck");
    copy_field(&cli->user, json_object_get(me, "user"), "id");
    copy_field(&cli->email, json_object_get(me, "user"), "email");
    copy_field(&cli->role, json_object_get(me, "user"), "role");
    copy_field(&cli->version, health, "version");
    json_decref(me);
    json_decref(health);
}

bool kl_cli__sleep(int ms) {
    struct pollfd wake = {.fd = kl_cli__interrupt_fd(), .events = POLLIN};
    return poll(&wake, 1, ms) == 0;
}

/* Sends a query, and retries with exponential backoff while the server reports a rate limit, which a script can easily
 * exceed. Retrying is safe, because a rate-limited statement has not run. */
static enum kl_rc send_query(struct kl_cli *cli, struct kl_query query, const struct kl_cli_files *files,
    struct kl_reply *ret, struct kl_err *err) {
    int64_t deadline = kl_clock_mono_ms() + RATE_LIMIT_TIMEOUT_MS;
    for (int wait = 50;; wait = KL_MIN(wait * 2, 1000)) {
        if (files->n > 0) {
            KL_TRY(kl_client_query_files(cli->client, &query, files->list, files->n, ret, err));
        } else {
            KL_TRY(kl_client_query(cli->client, &query, ret, err));
        }
        bool limited = ret->failed && strcmp(ret->code, "RATE_LIMIT_EXCEEDED") == 0;
        if (!limited || kl_clock_mono_ms() >= deadline || !kl_cli__sleep(wait)) {
            return KL_OK;
        }
        kl_reply_deinit(ret);
    }
}

/* Sends one request and uploads the local files that it references. `in_session` continues the open transaction. */
static enum kl_rc query(
    struct kl_cli *cli, struct kl_slice sql, bool in_session, struct kl_reply *ret, struct kl_err *err) {
    struct kl_cli_files files;
    kl_cli__find_files(sql, &files);
    struct kl_query q = {.sql = files.n > 0 ? kl_buf_view(&files.sql) : sql,
        .namespace_id = cli->namespace_id,
        .retries_reads = cli->transaction == NULL,
        .keep_transaction = in_session,
        .pages = cli->pages,
        .transaction_id = in_session ? cli->transaction : NULL};
    enum kl_rc rc =
        files.n > 0 && q.transaction_id != NULL
            ? kl_fail(err, KL_E_UNSUPPORTED, "a statement that uploads files cannot run inside a transaction block")
            : send_query(cli, q, &files, ret, err);
    kl_cli__files_deinit(&files);
    return rc;
}

enum kl_rc kl_cli__send_query(struct kl_cli *cli, struct kl_query q, struct kl_reply *ret, struct kl_err *err) {
    return send_query(cli, q, &(struct kl_cli_files){0}, ret, err);
}

enum kl_rc kl_cli__query(struct kl_cli *cli, struct kl_slice sql, struct kl_reply *ret, struct kl_err *err) {
    return query(cli, sql, false, ret, err);
}

/* ---- the open transaction ---- */

/* Updates the transaction state from a reply, which carries the transaction id for as long as the transaction is open.
 * Replies with status 401, 429 or 503 and no id are ignored, because the statement never ran. */
static void track_transaction(struct kl_cli *cli, const struct kl_reply *reply) {
    const char *id = json_string_value(json_object_get(reply->root, "transaction_id"));
    int status = reply->http_status;
    if (id == NULL && reply->failed && (status == 401 || status == 429 || status == 503)) {
        return;
    }
    char *now = id != NULL ? kl_xstrdup(id) : NULL;
    free(cli->transaction);
    cli->transaction = now;
    cli->transaction_failed = now != NULL && reply->failed;
}

enum kl_rc kl_cli__query_in_session(struct kl_cli *cli, struct kl_slice sql, struct kl_reply *ret, struct kl_err *err) {
    enum kl_rc rc = query(cli, sql, true, ret, err);
    if (rc == KL_OK) {
        track_transaction(cli, ret);
    } else if (rc != KL_E_UNSUPPORTED) { /* the connection was lost, so the server aborts the transaction */
        cli->transaction_failed = cli->transaction != NULL;
    }
    return rc;
}

bool kl_cli__end_transaction(struct kl_cli *cli) {
    struct kl_reply reply = {0};
    struct kl_err err;
    bool open = cli->transaction != NULL && !cli->interactive;
    bool failed = open && cli->transaction_failed, forgotten = open && !failed;
    if (cli->transaction != NULL) {
        /* Errors are ignored, because the server eventually rolls back the transaction itself. */
        (void)kl_cli__query_in_session(cli, KL_S("ROLLBACK"), &reply, &err);
        kl_reply_deinit(&reply);
    }
    if (forgotten) {
        kl_fail(&err, KL_E_EXEC, "the last transaction was rolled back because it has no COMMIT");
        kl_cli__report_error(cli, &err);
    }
    if (failed) {
        fputs(KL_CLI_ROLLED_BACK, stderr);
    }
    free(cli->transaction);
    cli->transaction = NULL;
    return !forgotten;
}
