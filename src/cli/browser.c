/* Opens a URL that contains a secret in the user's browser.
 *
 * The URL is not passed as an argument, because every user of the machine can read the arguments of a process. Instead,
 * the browser opens http://127.0.0.1:PORT/, where kalam redirects it to the real URL. The redirect is sent only once,
 * and only to a process of the current user, according to the kernel's connection table. */
#include "cli/internal.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <spawn.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#define BROWSER_TIMEOUT_MS 60000
#define POLL_MS 200
#define REQUEST_MS 1000

extern char **environ;

static bool has_browser(void) {
    const char *x = getenv("DISPLAY"), *wayland = getenv("WAYLAND_DISPLAY"), *ssh = getenv("SSH_CONNECTION");
    return ((x && x[0]) || (wayland && wayland[0])) && !(ssh && ssh[0]);
}

/* ---- local redirect server ---- */

int kl_cli__listen(int port) {
    const struct sockaddr_in here = {
        .sin_family = AF_INET, .sin_port = htons((uint16_t)port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0), yes = 1;
    if (fd >= 0 && (setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes) != 0 ||
                       bind(fd, (const struct sockaddr *)&here, sizeof here) != 0 || listen(fd, 8) != 0)) {
        int saved_errno = errno;
        close(fd);
        errno = saved_errno;
        fd = -1;
    }
    return fd;
}

/* Returns true if the peer socket belongs to the current user. The columns of /proc/net/tcp are: index, local address,
 * remote address, state, queues, timer, retransmits, uid. */
static bool is_same_user(const struct sockaddr_in *peer, const struct sockaddr_in *own) {
    FILE *f = fopen("/proc/net/tcp", "re");
    char line[512];
    bool ours = false;
    while (f && !ours && fgets(line, sizeof line, f)) {
        unsigned from, from_port, to, to_port, user;
        ours = sscanf(line, " %*u: %8X:%4X %8X:%4X %*s %*s %*s %*s %u", &from, &from_port, &to, &to_port, &user) == 5 &&
               from == peer->sin_addr.s_addr && from_port == ntohs(peer->sin_port) && to == own->sin_addr.s_addr &&
               to_port == ntohs(own->sin_port) && user == geteuid();
    }
    if (f) {
        fclose(f);
    }
    return ours;
}

/* Returns true if a GET request arrives within REQUEST_MS. Browsers open connections that they may never use. */
static bool read_get_request(int fd) {
    char request[4096];
    struct pollfd p = {.fd = fd, .events = POLLIN};
    return poll(&p, 1, REQUEST_MS) == 1 && recv(fd, request, sizeof request, 0) > 4 && memcmp(request, "GET ", 4) == 0;
}

/* Accepts one connection. Returns true if it was redirected to `address`; a connection from another user gets a 403
 * response. */
static bool serve_redirect(int listener, const struct sockaddr_in *own, const char *address) {
    struct sockaddr_in peer;
    socklen_t len = sizeof peer;
    int fd = accept4(listener, (struct sockaddr *)&peer, &len, SOCK_CLOEXEC);
    if (fd < 0) {
        return false;
    }
    bool ours = is_same_user(&peer, own), done = false;
    if (read_get_request(fd)) {
        done = ours && dprintf(fd,
                           "HTTP/1.1 302 Found\r\nLocation: %s\r\nCache-Control: no-store\r\nContent-Length: 0\r\n"
                           "Connection: close\r\n\r\n",
                           address) > 0;
        if (!ours) {
            dprintf(fd, "HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
        }
    }
    close(fd);
    return done;
}

/* ---- launching the browser ---- */

static bool start_browser(const struct sockaddr_in *own, pid_t *ret) {
    char url[64];
    char *const argv[] = {(char *)"xdg-open", url, NULL};
    posix_spawn_file_actions_t quiet;
    snprintf(url, sizeof url, "http://127.0.0.1:%d/", ntohs(own->sin_port));
    posix_spawn_file_actions_init(&quiet);
    posix_spawn_file_actions_addopen(&quiet, STDIN_FILENO, "/dev/null", O_RDONLY, 0);
    posix_spawn_file_actions_addopen(&quiet, STDOUT_FILENO, "/dev/null", O_WRONLY, 0);
    posix_spawn_file_actions_addopen(&quiet, STDERR_FILENO, "/dev/null", O_WRONLY, 0);
    bool ok = posix_spawnp(ret, argv[0], &quiet, NULL, argv, environ) == 0;
    posix_spawn_file_actions_destroy(&quiet);
    return ok;
}

void kl_cli__open_browser(const char *address, int done_fd) {
    struct sockaddr_in own = {0};
    socklen_t len = sizeof own;
    pid_t browser;
    int listener = has_browser() ? kl_cli__listen(0) : -1, status = 0;
    if (listener < 0) {
        return;
    }
    KL_MUST(getsockname(listener, (struct sockaddr *)&own, &len) == 0);
    struct pollfd wait[] = {{.fd = listener, .events = POLLIN}, {.fd = done_fd, .events = POLLIN},
        {.fd = kl_cli__interrupt_fd(), .events = POLLIN}};
    int64_t end = kl_clock_mono_ms() + BROWSER_TIMEOUT_MS;
    bool waiting = start_browser(&own, &browser), runs = waiting;
    while (waiting && !wait[1].revents && !kl_cli__interrupted() && kl_clock_mono_ms() < end) {
        if (poll(wait, KL_LEN(wait), POLL_MS) > 0 && wait[0].revents) {
            waiting = !serve_redirect(listener, &own, address);
        }
        if (runs && waitpid(browser, &status, WNOHANG) == browser) {
            runs = false;
            waiting = waiting && WIFEXITED(status) && WEXITSTATUS(status) == 0;
        }
    }
    close(listener);
}
