/* A child has no listening socket and no root token. Its standard input is one end of an unnamed SOCK_SEQPACKET pair,
 * the channel, so only its parent can reach it. Both sides run the same executable, so the messages need no version:
 *
 *     first message   the configuration in TOML                                                  has a response
 *     connect         'C' | connection id u32 | session (sql/settings/session_codec.h), a socket has a response
 *     cancel          'X' | connection id u32 | key u32
 *     interrupt       'I' | connection id u32 | terminates u32
 *     response        result code u16 | s message | s hint
 *
 * Integers are little-endian, and `s` is a LEB128 length followed by the bytes. */
#include "server/child.h"
#include "crypto/crypto.h"
#include "modules/users/provision.h"
#include "net/pg/adopt.h"
#include "sql/settings/created_database.h"
#include "sql/settings/session_codec.h"
#include "storage/jobs/connections.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#define PROGRAM "kalamdb-server"
#define MESSAGE_BYTES ((size_t)64 << 10)
#define RESPONSE_MS 30000

/* ---- the channel ---- */

union descriptor {
    struct cmsghdr header;
    char bytes[CMSG_SPACE(sizeof(int))];
};

/* Sends a message without blocking, with a copy of the descriptor `fd` unless that is negative. */
static bool send_message(int channel, const struct kl_buf *message, int fd) {
    union descriptor control = {
        .header = {.cmsg_len = CMSG_LEN(sizeof fd), .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS}};
    struct msghdr m = {.msg_iov = &(struct iovec){message->data, message->len}, .msg_iovlen = 1};
    if (fd >= 0) {
        memcpy(control.bytes + CMSG_LEN(0), &fd, sizeof fd);
        m.msg_control = &control;
        m.msg_controllen = sizeof control;
    }
    return !message->failed && sendmsg(channel, &m, MSG_NOSIGNAL | MSG_DONTWAIT) == (ssize_t)message->len;
}

/* Waits for a message, and replaces the contents of `out` with it. Sets *ret_fd to its descriptor, or to -1. Returns
 * false if the channel is closed. */
static bool receive_message(int channel, struct kl_buf *out, int *ret_fd) {
    kl_buf_clear(out);
    if (!kl_buf_reserve(out, MESSAGE_BYTES)) {
        return false;
    }
    union descriptor control;
    struct msghdr m = {.msg_iov = &(struct iovec){out->data, MESSAGE_BYTES},
        .msg_iovlen = 1,
        .msg_control = &control,
        .msg_controllen = sizeof control};
    ssize_t n = TEMP_FAILURE_RETRY(recvmsg(channel, &m, MSG_CMSG_CLOEXEC));
    if (n <= 0 || (m.msg_flags & MSG_TRUNC) != 0) {
        return false;
    }

    out->len = (size_t)n;
    *ret_fd = -1;
    if (m.msg_controllen >= CMSG_LEN(sizeof *ret_fd)) {
        memcpy(ret_fd, control.bytes + CMSG_LEN(0), sizeof *ret_fd);
    }
    return true;
}

static bool wait_for(int channel, short events, int timeout_ms) {
    struct pollfd p = {.fd = channel, .events = events};
    return TEMP_FAILURE_RETRY(poll(&p, 1, timeout_ms)) > 0;
}

/* Sends a request to the child, and returns the result in its response. Shuts the channel down if there is none,
 * because a late response would be taken for that of the next request. */
static enum kl_rc call(const struct kl_child_server *c, const struct kl_buf *request, int fd, struct kl_err *err) {
    kl_secret struct kl_buf response = {0};
    int no_fd;
    if (!wait_for(c->channel, POLLOUT, RESPONSE_MS) || !send_message(c->channel, request, fd) ||
        !wait_for(c->channel, POLLIN, RESPONSE_MS) || !receive_message(c->channel, &response, &no_fd)) {
        shutdown(c->channel, SHUT_RDWR);
        return kl_fail(err, KL_E_IO, "its server process has exited or is not responding");
    }

    struct kl_reader r;
    kl_reader_init(&r, kl_buf_view(&response));
    enum kl_rc rc = (enum kl_rc)kl_read_le16(&r);
    struct kl_slice message = kl_read_lstr(&r), hint = kl_read_lstr(&r);
    if (rc != KL_OK) {
        kl_fail(err, rc, "%.*s", KL_FMT(message));
        kl_err_hint(err, "%.*s", KL_FMT(hint));
    }
    return rc;
}

/* ---- the parent's side ---- */

static bool in_section(const struct kl_config_key *key, const char *prefix) {
    return kl_slice_starts_with(kl_slice_str(key->key), kl_slice_str(prefix));
}

/* Writes a child's configuration. It inherits numbers, flags and choices, but no string except for the master key. It
 * therefore knows no path, bucket, peer or other secret of the parent. */
static void put_config(const struct kl_config *c, const char *name, const char *dir, struct kl_buf *out) {
    size_t n;
    const struct kl_config_key *keys = kl_config_keys(&n);
    for (const struct kl_config_key *key = keys; key < keys + n; key++) {
        bool is_choice = key->type == KL_CONFIG_TYPE_ENUM;
        if ((is_choice || key->type == KL_CONFIG_TYPE_INT || key->type == KL_CONFIG_TYPE_BOOL) &&
            !in_section(key, "server.") && !in_section(key, "cluster.")) {
            kl_buf_printf(out, "%s = %s", key->key, is_choice ? "\"" : "");
            kl_config_show(c, key, out);
            kl_buf_puts(out, is_choice ? "\"\n" : "\n");
        }
    }

    kl_buf_puts(out, "server.workers = 1\nserver.ui = false\nstorage.data_path = ");
    kl_json_str(out, kl_slice_str(dir));
    kl_buf_puts(out, "\npostgres.database_names = [");
    kl_json_str(out, kl_slice_str(name));
    kl_buf_puts(out, "]\nencryption.master_key = ");
    kl_json_str(out, kl_slice_str(c->encryption_master_key));
    kl_buf_puts(out, "\nencryption.previous_master_key = ");
    kl_json_str(out, kl_slice_str(c->encryption_previous_master_key));
    kl_buf_puts(out, "\nencryption.command = [");
    for (size_t i = 0; i < c->encryption_command.count; i++) {
        kl_json_str(out, kl_slice_str(c->encryption_command.items[i]));
        kl_buf_putc(out, ',');
    }
    kl_buf_puts(out, "]\n");
}

/* Returns this process's environment without the server's own variables. The caller frees the array. */
static char **child_environment(void) {
    size_t n = 0;
    while (environ[n] != NULL) {
        n++;
    }
    char **copy = kl_xcalloc(n + 1, sizeof *copy), **next = copy;
    for (size_t i = 0; i < n; i++) {
        struct kl_slice entry = kl_slice_str(environ[i]);
        if (!kl_slice_starts_with(entry, KL_S("KALAMDB_")) && !kl_slice_starts_with(entry, KL_S("NOTIFY_SOCKET="))) {
            *next++ = environ[i];
        }
    }
    return copy;
}

/* Starts this executable in its own process group, so that only the parent receives a terminal's signals. Returns an
 * errno value. */
static int spawn(int channel, pid_t *ret) {
    posix_spawn_file_actions_t files;
    posix_spawn_file_actions_init(&files);
    posix_spawn_file_actions_adddup2(&files, channel, STDIN_FILENO);
    posix_spawn_file_actions_addopen(&files, STDOUT_FILENO, "/dev/null", O_WRONLY, 0);

    posix_spawnattr_t attributes;
    sigset_t unblocked;
    sigemptyset(&unblocked);
    posix_spawnattr_init(&attributes);
    posix_spawnattr_setsigmask(&attributes, &unblocked);
    posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETPGROUP);

    kl_autofree char **env = child_environment();
    char program[] = PROGRAM, option[] = "--child";
    int error = posix_spawn(ret, "/proc/self/exe", &files, &attributes, (char *[]){program, option, NULL}, env);
    posix_spawnattr_destroy(&attributes);
    posix_spawn_file_actions_destroy(&files);
    return error;
}

enum kl_rc kl_child_server_start(const struct kl_config *config, const char *name, const char *dir,
    struct kl_child_server *ret, struct kl_err *err) {
    int ends[2];
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) != 0) {
        return kl_fail(err, KL_E_IO, "cannot create a socket pair: %s", strerror(errno));
    }
    struct kl_child_server c = {.channel = ends[0]};
    int error = spawn(ends[1], &c.pid);
    close(ends[1]);
    if (error != 0) {
        close(c.channel);
        return kl_fail(err, KL_E_IO, "cannot start its server process: %s", strerror(error));
    }

    kl_secret struct kl_buf text = {.limit = MESSAGE_BYTES};
    put_config(config, name, dir, &text);
    enum kl_rc rc = call(&c, &text, -1, err);
    if (rc != KL_OK) {
        kl_child_server_stop(&c, 0);
        return rc;
    }
    *ret = c;
    return KL_OK;
}

enum kl_rc kl_child_server_connect(
    const struct kl_child_server *c, const struct kl_session *caller, int *ret_fd, struct kl_err *err) {
    int ends[2];
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, ends) != 0) {
        return kl_fail(err, KL_E_IO, "cannot create a socket pair: %s", strerror(errno));
    }

    kl_secret struct kl_buf request = {.limit = MESSAGE_BYTES};
    kl_buf_putc(&request, 'C');
    kl_buf_le32(&request, (uint32_t)caller->connection->id);
    kl_session_encode(caller, &request);
    enum kl_rc rc = call(c, &request, ends[1], err);
    close(ends[1]);
    if (rc != KL_OK) {
        close(ends[0]);
        return rc;
    }
    *ret_fd = ends[0];
    return KL_OK;
}

static void notify_child(const struct kl_child_server *c, char kind, int32_t connection, uint32_t argument) {
    char storage[16];
    struct kl_buf request = kl_buf_on(storage, sizeof storage);
    kl_buf_putc(&request, kind);
    kl_buf_le32(&request, (uint32_t)connection);
    kl_buf_le32(&request, argument);
    send_message(c->channel, &request, -1);
}

void kl_child_server_cancel(const struct kl_child_server *c, int32_t connection, uint32_t key) {
    notify_child(c, 'X', connection, key);
}

void kl_child_server_interrupt(const struct kl_child_server *c, int32_t connection, bool terminates) {
    notify_child(c, 'I', connection, terminates);
}

/* poll() reports a hangup even if no event is requested. */
bool kl_child_server_is_usable(const struct kl_child_server *c) { return !wait_for(c->channel, 0, 0); }

/* The channel hangs up when the process exits. The process id stays reserved until waitpid, so the signals cannot reach
 * another process. */
void kl_child_server_stop(const struct kl_child_server *c, int grace_ms) {
    KL_ASSERT(c->pid > 0);
    if (grace_ms > 0) {
        kill(c->pid, SIGTERM);
        wait_for(c->channel, 0, grace_ms);
    }
    kill(c->pid, SIGKILL);
    TEMP_FAILURE_RETRY(waitpid(c->pid, NULL, 0));
    close(c->channel);
}

/* ---- the child's side ---- */

static pthread_t listener;

/* If the parent has died before prctl(), the channel is closed, and the report of the startup ends the process. */
enum kl_rc kl_child_load_config(struct kl_config *ret, struct kl_err *err) {
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    prctl(PR_SET_NAME, PROGRAM); /* instead of "exe" */
    kl_database_set_child();

    kl_secret struct kl_buf text = {0};
    int no_fd;
    if (!receive_message(STDIN_FILENO, &text, &no_fd)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "only the server itself can use the option --child");
    }
    kl_buf_putc(&text, '\0');
    return kl_config_load(&(struct kl_config_source){.text = text.data}, ret, err);
}

void kl_child_report(enum kl_rc rc, const struct kl_err *err) {
    kl_secret struct kl_buf response = {0};
    kl_buf_le16(&response, (uint16_t)rc);
    kl_buf_lstr(&response, kl_slice_str(rc != KL_OK ? err->msg : ""));
    kl_buf_lstr(&response, kl_slice_str(rc != KL_OK ? err->hint : ""));
    if (!send_message(STDIN_FILENO, &response, -1) && rc == KL_OK) {
        _exit(1); /* the parent has died or has abandoned this process */
    }
}

/* Creates the caller's account if it is missing, and starts a session on `fd`. Takes ownership of `fd`. */
static enum kl_rc accept_connection(struct kl_server *s, struct kl_reader *r, int fd, struct kl_err *err) {
    if (fd < 0) {
        return kl_fail(err, KL_E_OVERLOADED, "its server process has too many open files");
    }
    int32_t connection = (int32_t)kl_read_le32(r);
    kl_auto_session decoded = {0};
    kl_session_decode(r, &decoded);
    const struct kl_session *caller = &decoded.session;
    KL_ASSERT(!r->failed && kl_role_is_admin(caller->role));

    enum kl_rc rc = kl_engine_provision_admin(s->engine, caller->user, caller->role, err);
    if (rc != KL_OK) {
        close(fd);
        return rc;
    }
    kl_net_adopt_postgres(s->net, fd, connection, caller);
    return KL_OK;
}

struct interruption {
    int32_t connection;
    bool terminates;
};

static enum kl_rc interrupt_if_match(void *ctx, const struct kl_activity *a) {
    const struct interruption *x = ctx;
    if (a->connection->id != x->connection) {
        return KL_OK;
    }
    if (x->terminates) {
        *a->terminated = true;
    } else if (a->state == KL_ACTIVITY_ACTIVE) {
        *a->cancelled = true;
    }
    return KL_E_END;
}

/* Handles the parent's messages until the channel is shut down. */
static void *serve_parent(void *arg) {
    struct kl_server *s = arg;
    kl_secret struct kl_buf message = {0};
    kl_thread_name("parent");
    for (int fd; receive_message(STDIN_FILENO, &message, &fd);) {
        struct kl_reader r;
        kl_reader_init(&r, kl_buf_view(&message));
        uint8_t kind = kl_read_u8(&r);
        if (kind == 'C') {
            struct kl_err err = {0};
            kl_child_report(accept_connection(s, &r, fd, &err), &err);
        } else if (kind == 'I') {
            struct interruption x = {.connection = (int32_t)kl_read_le32(&r)};
            x.terminates = kl_read_le32(&r) != 0;
            (void)!kl_engine_each_connection(s->engine, interrupt_if_match, &x);
        } else {
            int32_t connection = (int32_t)kl_read_le32(&r);
            kl_engine_cancel(s->engine, connection, kl_read_le32(&r));
        }
    }
    return NULL;
}

enum kl_rc kl_child_listen(struct kl_server *s, struct kl_err *err) {
    int error = kl_thread_start(&listener, serve_parent, s);
    if (error != 0) {
        return kl_fail(err, KL_E_NOMEM, "cannot start a thread: %s", strerror(error));
    }
    kl_child_report(KL_OK, err);
    return KL_OK;
}

void kl_child_stop_listening(void) {
    shutdown(STDIN_FILENO, SHUT_RD);
    pthread_join(listener, NULL);
}
