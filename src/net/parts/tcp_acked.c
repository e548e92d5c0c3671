/* Reads the acknowledged byte count of a TCP socket. This needs its own file because only the kernel's header has the
 * newer tcp_info fields, and it conflicts with the C library's header, which libuv includes. */
#include "net/parts/parts.h"

#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/socket.h>

uint64_t kl_net__tcp_bytes_acked(int fd) {
    struct tcp_info info = {0};
    socklen_t size = sizeof info;
    return getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &size) == 0 ? info.tcpi_bytes_acked : 0;
}
