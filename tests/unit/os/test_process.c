/* Tests the process metrics and memory limits that are read from the operating system. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "os/connections.h"
#include "os/memory_limit.h"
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

static void put_file(const char *root, const char *directory, const char *name, const char *text) {
    kl_autofree char *parent = kl_xprintf("%s/%s", root, directory), *path = kl_xprintf("%s/%s", parent, name);
    assert_int_equal(kl_dir_create(parent, 0700, NULL), KL_OK);
    FILE *f = fopen(path, "we");
    assert_true(f != NULL && fputs(text, f) >= 0 && fclose(f) == 0);
}

/* Checks that the smallest limit among a control group and its ancestors applies, in both versions. */
static void nested_cgroups(void **state) {
    (void)state;
    char root[] = "/tmp/kl-cgroup-XXXXXX";
    assert_non_null(mkdtemp(root));
    kl_autofree char *membership = kl_xprintf("%s/self/cgroup", root);
    assert_int_equal(kl_cgroup_memory_limit(membership, root), UINT64_MAX);
    put_file(root, "memory", "memory.limit_in_bytes", "9000\n");
    put_file(root, "memory/a", "memory.limit_in_bytes", "5000\n");
    put_file(root, "memory/a/b", "memory.limit_in_bytes", "7000\n");
    put_file(root, "a", "memory.max", "4000\n");
    put_file(root, "a/b", "memory.max", "max\n");

    static const struct {
        const char *text;
        uint64_t limit;
    } cases[] = {{"5:cpu:/x\n4:memory:/a/b\n0::/\n", 5000}, {"4:memory:/docker/unmounted\n", 9000}, {"0::/a/b\n", 4000},
        {"0::/\n", UINT64_MAX}, {"5:cpu:/a/b\ninvalid\n", UINT64_MAX}};
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        put_file(root, "self", "cgroup", cases[i].text);
        assert_int_equal(kl_cgroup_memory_limit(membership, root), cases[i].limit);
    }
    assert_int_equal(kl_dir_remove(root), KL_OK);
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
        cmocka_unit_test(memory_limit), cmocka_unit_test(nested_cgroups), cmocka_unit_test(durations)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
