/* Opens a listening TCP socket on 127.0.0.1 for a fake server inside a test.
 *
 * The port is chosen below the kernel's ephemeral port range. A client that connects to an unused port in that range
 * can end up connected to itself. */
#ifndef KL_TEST_LISTENER_H
#define KL_TEST_LISTENER_H

#include <netinet/in.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#define LISTENER_FIRST_PORT 10000
#define LISTENER_PORTS 20000

/* Listens on a free port and stores the port in *ret_port. Returns the socket, which the caller must close. Aborts if
 * no port is free. */
static inline int listener_open(int *ret_port) {
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    unsigned start = (unsigned)getpid() * 7;
    for (unsigned i = 0; i < LISTENER_PORTS; i++) {
        int port = LISTENER_FIRST_PORT + (int)((start + i) % LISTENER_PORTS);
        struct sockaddr_in at = {
            .sin_family = AF_INET, .sin_port = htons((uint16_t)port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
        if (bind(fd, (struct sockaddr *)&at, sizeof(at)) == 0 && listen(fd, 64) == 0) {
            *ret_port = port;
            return fd;
        }
    }
    abort();
}

#endif
