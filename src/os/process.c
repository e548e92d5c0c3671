/* Resource usage of the process, from /proc and system calls. A value that cannot be read is reported as 0, because
 * these metrics are only informational. */
#include "os/connections.h"
#include "os/internal.h"
#include "os/memory_limit.h"

#include <dirent.h>
#include <malloc.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/sysinfo.h>
#include <unistd.h>

#define RESERVED_FILES 1024
#define PROBED_FILES 256 /* descriptors that one call of poll() examines */

/* The address family of each registered connection by descriptor, or AF_UNSPEC. */
static _Atomic uint8_t connections[1 << 20];

uint64_t kl_process_file_limit(void) {
    struct rlimit limit;
    return getrlimit(RLIMIT_NOFILE, &limit) == 0 ? limit.rlim_cur : 0;
}

/* Relies on the kernel assigning the lowest free descriptor: a high number means that all lower ones are in use. */
bool kl_process_fd_is_reserved(int fd) {
    uint64_t limit = kl_process_file_limit();
    return fd >= 0 && (uint64_t)fd >= limit - KL_MIN(limit / 2, (uint64_t)RESERVED_FILES);
}

static void read_own_memory(struct kl_process_stats *ret) {
    unsigned long long total, resident, shared;
    uint64_t page = (uint64_t)sysconf(_SC_PAGESIZE);
    FILE *f = fopen("/proc/self/statm", "re");
    if (f != NULL && fscanf(f, "%llu %llu %llu", &total, &resident, &shared) == 3) {
        ret->virtual_bytes = total * page;
        ret->rss_bytes = resident * page;
        ret->code_bytes = shared * page;
    }
    if (f != NULL) {
        fclose(f);
    }
}

uint64_t kl_process_rss_bytes(void) {
    struct kl_process_stats p = {0};
    read_own_memory(&p);
    return p.rss_bytes;
}

static void read_machine_memory(struct kl_process_stats *ret) {
    struct sysinfo machine;
    if (sysinfo(&machine) == 0) {
        ret->machine_bytes = (uint64_t)machine.totalram * machine.mem_unit;
        ret->machine_used_bytes = ret->machine_bytes - (uint64_t)machine.freeram * machine.mem_unit;
    }
}

/* ---- memory limits ---- */

static uint64_t own_limit(__rlimit_resource_t which) {
    struct rlimit limit;
    return getrlimit(which, &limit) == 0 && limit.rlim_cur != RLIM_INFINITY ? limit.rlim_cur : UINT64_MAX;
}

static uint64_t resident_limit(void) {
    struct kl_process_stats p = {0};
    read_machine_memory(&p);
    return KL_MIN(p.machine_bytes, kl_cgroup_memory_limit("/proc/self/cgroup", "/sys/fs/cgroup"));
}

uint64_t kl_process_memory_limit(void) {
    return KL_MIN(resident_limit(), KL_MIN(own_limit(RLIMIT_DATA), own_limit(RLIMIT_AS)));
}

static bool leaves_reserve(uint64_t used, uint64_t bytes, uint64_t limit) {
    return limit == 0 || used + bytes <= limit - limit / 4; /* a limit of 0 means that the limit is unknown */
}

/* Checks the limit of `ulimit -d`, which also counts the freed memory within the heaps. That memory serves most
 * allocations, but not large ones, so it may replace only half of the reserve. */
static bool leaves_data_reserve(uint64_t used, uint64_t bytes) {
    const uint64_t limit = own_limit(RLIMIT_DATA);
    return leaves_reserve(used, bytes, limit) ||
           leaves_reserve(used - KL_MIN(used, KL_MIN((uint64_t)mallinfo2().fordblks, limit / 8)), bytes, limit);
}

bool kl_process_may_grow(uint64_t bytes) {
    static _Atomic uint64_t max_resident; /* cached, because computing it reads several files */
    unsigned long long total, resident, shared, data;
    uint64_t page = (uint64_t)sysconf(_SC_PAGESIZE);
    FILE *f = fopen("/proc/self/statm", "re");
    bool known = f != NULL && fscanf(f, "%llu %llu %llu %*u %*u %llu", &total, &resident, &shared, &data) == 4;
    if (f != NULL) {
        fclose(f);
    }
    if (max_resident == 0) {
        max_resident = resident_limit();
    }
    return !known || (leaves_reserve((resident - shared) * page, bytes, max_resident) &&
                         leaves_data_reserve(data * page - KL_MIN(data * page, kl_os__stack_bytes()), bytes) &&
                         leaves_reserve(total * page, bytes, own_limit(RLIMIT_AS)));
}

/* Returns the number of entries in a directory under /proc/self, or 0 if it cannot be read. */
static uint64_t count_entries(const char *path) {
    uint64_t n = 0;
    DIR *dir = opendir(path);
    if (dir == NULL) {
        return 0;
    }
    for (struct dirent *d = readdir(dir); d != NULL; d = readdir(dir)) {
        n += d->d_name[0] != '.';
    }
    closedir(dir);
    return n;
}

/* Returns the number of open file descriptors. Since Linux 6.2, this is the size of /proc/self/fd. */
static uint64_t count_files(void) {
    struct stat st;
    if (stat("/proc/self/fd", &st) == 0 && st.st_size > 0) {
        return (uint64_t)st.st_size;
    }
    struct kl_process_files f;
    kl_process_files(&f);
    return f.regular + f.directories + f.unix_sockets + f.ipv4_sockets + f.ipv6_sockets + f.others;
}

void kl_process_stats(struct kl_process_stats *ret) {
    *ret = (struct kl_process_stats){.files = count_files(), .threads = count_entries("/proc/self/task")};
    read_own_memory(ret);
    read_machine_memory(ret);
}

static int socket_family(int fd) {
    struct sockaddr_storage address;
    socklen_t size = sizeof address;
    return getsockname(fd, (struct sockaddr *)&address, &size) == 0 ? address.ss_family : AF_UNSPEC;
}

void kl_process_add_connection(int fd) {
    if ((size_t)fd < KL_LEN(connections)) {
        connections[fd] = (uint8_t)socket_family(fd);
    }
}

void kl_process_remove_connection(int fd) {
    if ((size_t)fd < KL_LEN(connections)) {
        connections[fd] = AF_UNSPEC;
    }
}

static void add_socket(struct kl_process_files *ret, int family) {
    ret->unix_sockets += family == AF_UNIX;
    ret->ipv4_sockets += family == AF_INET;
    ret->ipv6_sockets += family == AF_INET6;
    ret->others += family != AF_UNIX && family != AF_INET && family != AF_INET6;
}

static void add_file(struct kl_process_files *ret, int fd) {
    struct stat st;
    if (fstat(fd, &st) != 0) {
        ret->others++;
    } else if (S_ISREG(st.st_mode)) {
        ret->regular++;
    } else if (S_ISDIR(st.st_mode)) {
        ret->directories++;
    } else if (S_ISSOCK(st.st_mode)) {
        add_socket(ret, socket_family(fd));
    } else {
        ret->others++;
    }
}

/* Returns the size of the kernel's descriptor table, which exceeds every open descriptor. */
static size_t descriptor_table_size(void) {
    char line[256];
    size_t size = 0;
    FILE *f = fopen("/proc/self/status", "re");
    if (f != NULL) {
        while (fgets(line, sizeof line, f) != NULL && sscanf(line, "FDSize: %zu", &size) != 1) {
        }
        fclose(f);
    }
    return size;
}

/* Finds the unregistered descriptors with poll(), because listing /proc/self/fd is slow with many connections. */
void kl_process_files(struct kl_process_files *ret) {
    *ret = (struct kl_process_files){0};
    size_t end = descriptor_table_size(), step = KL_MIN(kl_process_file_limit(), (uint64_t)PROBED_FILES);
    for (size_t fd = 0; fd < end && step > 0;) {
        struct pollfd unknown[PROBED_FILES];
        size_t n = 0;
        for (; fd < end && n < step; fd++) {
            int family = fd < KL_LEN(connections) ? connections[fd] : AF_UNSPEC;
            if (family != AF_UNSPEC) {
                add_socket(ret, family);
            } else {
                unknown[n++] = (struct pollfd){.fd = (int)fd};
            }
        }

        bool is_probed = poll(unknown, n, 0) >= 0;
        for (size_t i = 0; is_probed && i < n; i++) {
            if (!(unknown[i].revents & POLLNVAL)) {
                add_file(ret, unknown[i].fd);
            }
        }
    }
}

static int64_t us_of(struct timeval t) { return (int64_t)t.tv_sec * 1000000 + t.tv_usec; }

int64_t kl_process_cpu_us(void) {
    struct rusage use;
    return getrusage(RUSAGE_SELF, &use) == 0 ? us_of(use.ru_utime) + us_of(use.ru_stime) : 0;
}

void kl_duration_text(int64_t seconds, char *out, size_t size) {
    int64_t d = seconds / 86400, h = seconds / 3600 % 24, m = seconds / 60 % 60, s = seconds % 60;
    if (d > 0) {
        snprintf(out, size, "%lldd %lldh %lldm %llds", (long long)d, (long long)h, (long long)m, (long long)s);
    } else if (h > 0) {
        snprintf(out, size, "%lldh %lldm %llds", (long long)h, (long long)m, (long long)s);
    } else if (m > 0) {
        snprintf(out, size, "%lldm %llds", (long long)m, (long long)s);
    } else {
        snprintf(out, size, "%llds", (long long)s);
    }
}
