/* Runs child processes, including the local server of `kalam dev` and `kalam migrate --check`.
 *
 * Each child has its own session, so Ctrl+C reaches only kalam, which stops the programs before their server. A child
 * is not reaped until it is stopped, so the id of its process group cannot be reused in the meantime. */
#include "cli/project.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#define STOP_MS 10000
#define DEFAULT_PORT 8080
#define UNLISTED_WAIT_MS "3000" /* covers a scan of the source, so that a saved query works after a reload */

/* Forks, and returns only in the new process. The calling process exits with its status, and terminates the whole
 * process group if kalam is killed. A parent-death signal alone would reach a shell, but not the shell's children. */
static void fork_under_guard(void) {
    sigset_t all, original;
    sigfillset(&all);
    sigprocmask(SIG_SETMASK, &all, &original);
    prctl(PR_SET_PDEATHSIG, SIGUSR1);
    pid_t parent = getppid(), pid = fork();
    if (pid == 0) {
        signal(SIGTERM, SIG_DFL);
        sigprocmask(SIG_SETMASK, &original, NULL);
        return;
    }
    while (pid > 0 && getppid() == parent) {
        int status;
        if (waitpid(pid, &status, WNOHANG) == pid) {
            _exit(WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status));
        }
        sigwaitinfo(&all, NULL);
    }
    kill(0, SIGTERM);
    _exit(127);
}

bool kl_child_start(struct kl_cli *cli, const char *const *argv, bool capture_errors, struct kl_child *ret) {
    int ends[2];
    if (pipe2(ends, O_CLOEXEC) != 0) {
        return kl_project__fail(cli, NULL, "cannot create a pipe: %s", strerror(errno));
    }
    pid_t pid = fork();
    if (pid == 0) {
        setsid();
        fork_under_guard();
        prctl(PR_SET_PDEATHSIG, SIGTERM);
        signal(SIGPIPE, SIG_DFL);
        dup2(open("/dev/null", O_RDONLY | O_CLOEXEC), STDIN_FILENO);
        dup2(ends[1], STDOUT_FILENO);
        if (capture_errors) {
            dup2(ends[1], STDERR_FILENO);
        }
        execvp(argv[0], (char *const *)argv);
        perror(argv[0]);
        _exit(127);
    }
    close(ends[1]);
    if (pid < 0) {
        close(ends[0]);
        return kl_project__fail(cli, NULL, "cannot start %s: %s", argv[0], strerror(errno));
    }
    *ret = (struct kl_child){.pid = pid, .output = ends[0]};
    return true;
}

int kl_child_status(const struct kl_child *child) {
    siginfo_t info = {0};
    if (waitid(P_PID, (id_t)child->pid, &info, WEXITED | WNOHANG | WNOWAIT) != 0 || info.si_pid == 0) {
        return -1;
    }
    return info.si_code == CLD_EXITED ? info.si_status : 128 + info.si_status;
}

void kl_child_stop(struct kl_child *child) {
    if (child->pid == 0) {
        return;
    }
    kill(-child->pid, SIGTERM);
    char discarded[4096];
    struct pollfd output = {.fd = child->output, .events = POLLIN};
    for (int64_t end_ms = kl_clock_mono_ms() + STOP_MS; kl_clock_mono_ms() < end_ms;) {
        if (poll(&output, 1, 10) > 0 && read(output.fd, discarded, sizeof(discarded)) == 0) {
            output.fd = -1;
        }
        if (output.fd < 0 && kl_child_status(child) >= 0) {
            break;
        }
    }
    kill(-child->pid, SIGKILL);
    waitpid(child->pid, NULL, 0);
    close(child->output);
    child->pid = 0;
}

/* Returns the server that is installed with this program, or else a name to find in PATH. The caller frees it. */
static char *server_program(void) {
    kl_autofree char *self = realpath("/proc/self/exe", NULL);
    kl_autofree char *sibling = self != NULL ? kl_xprintf("%s/kalamdb-server", dirname(self)) : NULL;
    return kl_xstrdup(sibling != NULL && kl_path_exists(sibling) ? sibling : "kalamdb-server");
}

/* Prints the server's output until it announces its URL. Returns false if it exits first, or if a signal arrives. */
static bool read_url(struct kl_local_server *server, struct kl_cli *cli) {
    char line[1024], c;
    size_t len = 0;
    struct pollfd fds[] = {{server->child.output, POLLIN, 0}, {kl_cli__interrupt_fd(), POLLIN, 0}};
    while (poll(fds, KL_LEN(fds), -1) > 0 && fds[1].revents == 0 && read(fds[0].fd, &c, 1) == 1) {
        if (c == '\n') {
            line[len] = '\0';
            len = 0;
            const char *address = strstr(line, "://");
            if (strncmp(line, "listening on ", strlen("listening on ")) == 0 && address != NULL) {
                snprintf(server->url, sizeof(server->url), "http%.59s", address); /* it needs no TLS on loopback */
                return true;
            }
            kl_project__log(cli, "server", "%s", line);
        } else if (len + 1 < sizeof(line)) {
            line[len++] = c;
        }
    }
    return false;
}

/* Creates the service accounts, or sets the password of those that exist. */
static bool create_services(struct kl_local_server *server, struct kl_cli *cli, const json_t *services) {
    unsigned long long random[2];
    kl_random_bytes(random, sizeof(random));
    snprintf(server->password, sizeof(server->password), "Dev-1-%016llx%016llx", random[0], random[1]);

    int64_t count = 0;
    for (size_t i = 0; count >= 0 && i < json_array_size(services); i++) {
        struct kl_buf name = {0};
        kl_text_to_sql(kl_slice_str(json_string_value(json_array_get(services, i))), &name);
        kl_buf_putc(&name, '\0');
        count = kl_project__execute(cli, "SELECT 1 FROM system.users WHERE user_id = %s", name.data);
        if (count >= 0) {
            count = kl_project__execute(cli,
                count > 0 ? "ALTER USER %s SET PASSWORD '%s'" : "CREATE USER %s WITH PASSWORD '%s' ROLE service",
                name.data, server->password);
        }
        kl_buf_deinit(&name);
    }
    return count >= 0;
}

/* Returns the start of the line that sets a key, or NULL. */
static char *find_setting(const struct kl_buf *config, const char *key) {
    kl_autofree char *start = kl_xprintf("%s = ", key);
    return config->len > 0 ? memmem(config->data, config->len, start, strlen(start)) : NULL;
}

static void put_default(struct kl_buf *config, const char *key, const char *value) {
    if (find_setting(config, key) == NULL) {
        kl_buf_printf(config, "%s = %s\n", key, value);
    }
}

static void put_override(struct kl_buf *config, const char *key, const char *value) {
    char *old = find_setting(config, key);
    if (old != NULL) {
        *old = '#';
    }
    put_default(config, key, value);
}

/* Writes the project's settings, followed by those for development or for a temporary server. */
static enum kl_rc write_config(
    const char *path, const struct kl_project *project, const struct kl_project_options *o, struct kl_err *err) {
    struct kl_buf config = {0};
    kl_buf_slice(&config, kl_buf_view(&project->server));
    put_default(&config, "logging.level", "'warn'");
    put_default(&config, "logging.raised_messages", "true");
    put_default(&config, "connectors.loopback_only", "true"); /* the migrations may name production systems */
    if (o->test || o->check) {
        put_default(&config, "auth.bcrypt_cost", "4"); /* hashing would take most of a test's time */
        put_override(&config, "security.user_statements", o->listed ? "'listed'" : "'any'");
        put_override(&config, "supabase.user_sql", "true"); /* otherwise that API would override the mode */
    } else {
        put_default(&config, "auth.bcrypt_cost", "10"); /* the seed's accounts would be logged as slow statements */
        put_default(&config, "logging.requests", "'failed'");
        put_default(&config, "security.user_statements", kl_project__is_listed(project) ? "'listed'" : "'any'");
        put_default(&config, "security.unlisted_wait_ms", kl_project__is_listed(project) ? UNLISTED_WAIT_MS : "0");
        put_default(&config, "supabase.user_sql", "true");
    }
    enum kl_rc rc = kl_file_write_atomic(path, kl_buf_view(&config), 0600, err);
    kl_buf_deinit(&config);
    return rc;
}

bool kl_local_server_start(
    struct kl_local_server *server, struct kl_cli *cli, const struct kl_project *project, const char *dir) {
    int port = cli->options.port != 0 ? cli->options.port : DEFAULT_PORT;
    kl_cli__catch_termination();
    if (dir == NULL) {
        const char *parent = getenv("TMPDIR");
        kl_autofree char *path = kl_xprintf("%s/kalam-XXXXXX", parent != NULL && parent[0] ? parent : P_tmpdir);
        if (mkdtemp(path) == NULL) {
            return kl_project__fail(cli, NULL, "cannot create %s: %s", path, strerror(errno));
        }
        dir = server->temporary = kl_xstrdup(path);
        port = 0;
    }

    /* These variables may refer to a production server. */
    static const char *const connection[] = {"KALAMDB_URL", "KALAMDB_TOKEN", "KALAMDB_USER", "KALAMDB_PASSWORD"};
    for (size_t i = 0; i < KL_LEN(connection); i++) {
        unsetenv(connection[i]);
    }

    const char *name;
    json_t *value;
    json_object_foreach(project->env, name, value) { setenv(name, json_string_value(value), true); }

    struct kl_err err = {0};
    kl_autofree char *program = server_program();
    kl_autofree char *config = kl_xprintf("%s/server.toml", dir);
    kl_autofree char *data = kl_xprintf("%s/data", dir);
    kl_autofree char *address = kl_xprintf("127.0.0.1:%d", port);
    const char *argv[] = {program, "--config", config, "--data", data, "--listen", address, NULL};
    if (!kl_project__ok(cli, write_config(config, project, &cli->options.project, &err), &err) ||
        !kl_child_start(cli, argv, server->temporary == NULL, &server->child)) {
        return false;
    }
    fcntl(server->child.output, F_SETPIPE_SZ, 1 << 20); /* the log is not read while migrations run */
    if (!read_url(server, cli)) {
        const char *hint = "Its settings are the [server] tables of kalam.toml, and --port selects its port.";
        return kl_project__fail(cli, port != 0 ? hint : NULL, "the server did not start");
    }
    cli->options.url = server->url;
    enum kl_rc rc = kl_cli__connect(cli, &err);
    cli->options.url = NULL;
    return kl_project__ok(cli, rc, &err) && create_services(server, cli, project->services);
}

void kl_local_server_stop(struct kl_local_server *server) {
    kl_child_stop(&server->child);
    if (server->temporary != NULL) {
        kl_dir_discard(server->temporary);
        free(server->temporary);
    }
}
