/* A fake HTTP server that runs in a child process and serves one connection at a time. It calls a test-supplied handler
 * for each complete request. The handler writes any response to the socket, and returns false to close the
 * connection. */
#ifndef KL_TEST_FAKE_SERVER_H
#define KL_TEST_FAKE_SERVER_H

#include "../listener.h"

#include "base/base.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>

typedef bool (*fake_handler)(int fd, const char *request, const char *body);

struct fake_server {
    pid_t pid;
    int port;
};

/* Writes all bytes to the socket, and stops silently on an error. */
static inline void fake_write(int fd, const void *bytes, size_t n) {
    const char *p = bytes;
    while (n > 0) {
        ssize_t w = send(fd, p, n, MSG_NOSIGNAL);
        if (w <= 0) {
            return;
        }
        p += w;
        n -= (size_t)w;
    }
}

/* Writes an HTTP response with the given status and JSON body. */
static inline void fake_json(int fd, int status, const char *json) {
    char head[200];
    int n = snprintf(head, sizeof(head),
        "HTTP/1.1 %d X\r\nContent-Type: application/json\r\nContent-Length: %zu\r\n\r\n", status, strlen(json));
    fake_write(fd, head, (size_t)n);
    fake_write(fd, json, strlen(json));
}

/* Sends no response, and waits until the client disconnects. Returns false, as the result of a handler. */
static inline bool fake_stay_silent(int fd) {
    for (char byte; recv(fd, &byte, 1, 0) > 0;) {
    }
    return false;
}

/* Passes each request on a connection to the handler, until the client disconnects or the handler returns false. */
static inline void fake_serve(int fd, fake_handler handler) {
    static char text[1 << 20];
    size_t len = 0;
    for (;;) {
        ssize_t n = recv(fd, text + len, sizeof(text) - 1 - len, 0);
        if (n <= 0) {
            return;
        }
        len += (size_t)n;
        text[len] = '\0';
        char *end = strstr(text, "\r\n\r\n");
        if (end == NULL) {
            continue;
        }
        const char *length = strstr(text, "Content-Length: ");
        size_t body = length && length < end ? (size_t)atol(length + 16) : 0;
        if (len < (size_t)(end + 4 - text) + body) {
            continue;
        }
        end[2] = '\0';
        if (!handler(fd, text, end + 4)) {
            return;
        }
        len = 0;
    }
}

/* Starts a fake server on a free port. Returns its process ID and port. The caller must stop it with fake_stop. */
static inline struct fake_server fake_start(fake_handler handler) {
    struct fake_server server = {0};
    int listener = listener_open(&server.port);
    fflush(NULL);
    server.pid = fork();
    if (server.pid == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        for (;;) {
            int fd = accept(listener, NULL, NULL);
            if (fd >= 0) {
                fake_serve(fd, handler);
                close(fd);
            }
        }
    }
    close(listener);
    return server;
}

/* Kills the server's process and waits for it to exit. */
static inline void fake_stop(struct fake_server *server) {
    kill(server->pid, SIGKILL);
    waitpid(server->pid, NULL, 0);
}

#endif
