/* Tests the process metrics and memory limits that are read from the operating system. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "os/connections.h"
#include "os/os.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

static void metrics(void **state) {
    (void)state;
    struct kl_process_stats p;
    struct kl_process_files f;
    kl_process_stats(&p);
    kl_process_files(&f);
    assert_true(p.rss_bytes > 0 && p.virtual_bytes >= p.rss_bytes && p.machine_bytes > p.rss_bytes);
    assert_true(p.threads >= 1 && p.files >= 1);
    assert_int_equal(p.files, f.regular + f.directories + f.unix_sockets + f.ipv4_sockets + f.ipv6_sockets + f.others);
    assert_in_range(kl_process_rss_bytes(), 1, p.virtual_bytes);
    assert_true(kl_process_cpu_us() > 0);
}

/* Checks that a registered descriptor is not examined, by replacing its socket with a directory. */
static void registered_connections(void **state) {
    (void)state;
    struct kl_process_files before, after;
    int directory = open("/", O_RDONLY | O_CLOEXEC), low = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    kl_process_files(&before);
    int fd = fcntl(low, F_DUPFD_CLOEXEC, 700);
    kl_process_add_connection(fd);
    assert_int_equal(dup2(directory, fd), fd);
    kl_process_files(&after);
    assert_true(after.ipv4_sockets == before.ipv4_sockets + 1 && after.directories == before.directories);

    kl_process_remove_connection(fd);
    kl_process_files(&after);
    assert_true(after.ipv4_sockets == before.ipv4_sockets && after.directories == before.directories + 1);
    close(fd);
    close(low);
    close(directory);
}

/* Sets the soft RLIMIT_DATA from another process, because QEMU ignores a program's own call of setrlimit(). */
static void set_data_limit(uint64_t bytes) {
    char command[80];
    snprintf(command, sizeof(command), "prlimit --pid %d --data=%llu:", getpid(), (unsigned long long)bytes);
    assert_int_equal(system(command), 0);
}

/* Checks that the memory limit is at most the machine's memory, and that it honors RLIMIT_DATA. */
static void memory_limit(void **state) {
    (void)state;
    struct kl_process_stats p;
    struct rlimit was;
    kl_process_stats(&p);
    uint64_t all = kl_process_memory_limit();
    assert_in_range(all, 1, p.machine_bytes);
    assert_true(kl_process_may_grow(0));
    assert_false(kl_process_may_grow(all));
    assert_int_equal(getrlimit(RLIMIT_DATA, &was), 0);
    set_data_limit(all / 2);
    assert_int_equal(kl_process_memory_limit(), all / 2);
    assert_false(kl_process_may_grow(all / 2));
    assert_int_equal(setrlimit(RLIMIT_DATA, &was), 0); /* AddressSanitizer cannot start a process under the limit */
    set_data_limit(was.rlim_cur);
}

static void durations(void **state) {
    (void)state;
    char out[64];
    static const struct {
        int64_t s;
        const char *text;
    } cases[] = {{0, "0s"}, {59, "59s"}, {60, "1m 0s"}, {3599, "59m 59s"}, {3600, "1h 0m 0s"}, {90061, "1d 1h 1m 1s"}};
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        kl_duration_text(cases[i].s, out, sizeof(out));
        assert_string_equal(out, cases[i].text);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(metrics), cmocka_unit_test(registered_connections),
        cmocka_unit_test(memory_limit), cmocka_unit_test(durations)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
