/* The input is a file in memory, so writing it can neither block nor raise SIGPIPE. */
#include "os/command.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#define POLL_MS 5

/* Starts the program in its own process group, without the server's blocked and ignored signals. Returns an errno
 * value. */
static int spawn(const char *const *argv, struct kl_slice input, int output, pid_t *ret) {
    int fd = memfd_create("input", MFD_CLOEXEC);
    if (fd < 0) {
        return errno;
    }
    posix_spawn_file_actions_t files;
    posix_spawnattr_t attributes;
    sigset_t signals;
    posix_spawn_file_actions_init(&files);
    posix_spawn_file_actions_adddup2(&files, fd, STDIN_FILENO);
    posix_spawn_file_actions_adddup2(&files, output, STDOUT_FILENO);
    posix_spawnattr_init(&attributes);
    sigemptyset(&signals);
    posix_spawnattr_setsigmask(&attributes, &signals);
    sigaddset(&signals, SIGPIPE);
    posix_spawnattr_setsigdefault(&attributes, &signals);
    posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF | POSIX_SPAWN_SETPGROUP);

    int error = ENOMEM;
    if (pwrite(fd, input.ptr, input.len, 0) == (ssize_t)input.len) {
        error = posix_spawnp(ret, argv[0], &files, &attributes, (char *const *)argv, environ);
    }
    posix_spawnattr_destroy(&attributes);
    posix_spawn_file_actions_destroy(&files);
    close(fd);
    return error;
}

/* Reads the output until the child has exited. Returns false if it exceeds a limit first. */
static bool wait_for_exit(pid_t pid, int output, int64_t until_ms, struct kl_buf *out, int *ret_status) {
    char bytes[4096];
    bool has_exited = false;
    fcntl(output, F_SETFL, O_NONBLOCK);
    while (!has_exited && !out->failed && kl_clock_mono_ms() < until_ms) {
        poll(NULL, 0, POLL_MS);
        has_exited = waitpid(pid, ret_status, WNOHANG) != 0;
        for (ssize_t n; !out->failed && (n = read(output, bytes, sizeof(bytes))) > 0;) {
            kl_buf_append(out, bytes, (size_t)n);
        }
    }
    explicit_bzero(bytes, sizeof(bytes));
    return has_exited;
}

enum kl_rc kl_command_run(const char *const *argv, struct kl_slice input, int64_t timeout_ms, struct kl_buf *out,
    int *ret_status, struct kl_err *err) {
    int output[2], status = 0;
    pid_t pid = 0;
    if (pipe2(output, O_CLOEXEC) != 0) {
        return kl_fail(err, KL_E_IO, "cannot run %s: %s", argv[0], strerror(errno));
    }
    int error = spawn(argv, input, output[1], &pid);
    close(output[1]);
    bool has_exited = error == 0 && wait_for_exit(pid, output[0], kl_clock_mono_ms() + timeout_ms, out, &status);
    close(output[0]);
    if (error != 0) {
        return kl_fail(err, KL_E_NOT_FOUND, "cannot run %s: %s", argv[0], strerror(error));
    }

    if (!has_exited) {
        kill(-pid, SIGKILL);
        TEMP_FAILURE_RETRY(waitpid(pid, NULL, 0));
    }
    if (out->failed) {
        return kl_fail(err, KL_E_TOO_LARGE, "the output of %s exceeds %zu bytes", argv[0], out->limit);
    }
    if (!has_exited) {
        return kl_fail(err, KL_E_TIMEOUT, "%s did not finish within %lld ms", argv[0], (long long)timeout_ms);
    }
    *ret_status = WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status);
    return KL_OK;
}
