/* A library that links.ts preloads into a server. It sends each connection to 127.0.0.1 to the same port of the address
 * in KL_LINK_HOST, where a proxy listens. That also covers the addresses which a node learns from other nodes. */
#include <arpa/inet.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int connect(int fd, const struct sockaddr *address, socklen_t len) {
    const char *host = getenv("KL_LINK_HOST");
    if (host != NULL && address->sa_family == AF_INET) {
        struct sockaddr_in proxy = *(const struct sockaddr_in *)address;
        if (proxy.sin_addr.s_addr == htonl(INADDR_LOOPBACK) && inet_pton(AF_INET, host, &proxy.sin_addr) == 1) {
            return (int)syscall(SYS_connect, fd, &proxy, sizeof(proxy));
        }
    }
    return (int)syscall(SYS_connect, fd, address, len);
}
