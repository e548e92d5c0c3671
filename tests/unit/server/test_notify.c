/* Tests the notifications that the server sends to a service manager through $NOTIFY_SOCKET. */
#include "server/server.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>
#include <cmocka.h>

/* Binds a datagram socket to `name`, which has the format of $NOTIFY_SOCKET, and checks that it receives a
 * notification. */
static void check_notification(const char *name) {
    struct sockaddr_un at = {.sun_family = AF_UNIX};
    socklen_t len = (socklen_t)(offsetof(struct sockaddr_un, sun_path) + strlen(name));
    char got[32] = "";
    memcpy(at.sun_path, name, strlen(name));
    if (name[0] == '@') {
        at.sun_path[0] = '\0';
    } else {
        unlink(name);
    }
    int fd = socket(AF_UNIX, SOCK_DGRAM, 0);
    assert_int_equal(bind(fd, (const struct sockaddr *)&at, len), 0);
    setenv("NOTIFY_SOCKET", name, 1);
    kl_server_notify("READY=1");
    assert_int_equal(recv(fd, got, sizeof got - 1, MSG_DONTWAIT), strlen("READY=1"));
    assert_string_equal(got, "READY=1");
    close(fd);
}

static void test_notification_is_received(void **state) {
    char name[64];
    check_notification(KL_TEST_TMP "/notify");
    snprintf(name, sizeof name, "@kalamdb-test-notify-%d", (int)getpid());
    check_notification(name);
}

static void test_no_listener(void **state) {
    unsetenv("NOTIFY_SOCKET");
    kl_server_notify("READY=1");
    setenv("NOTIFY_SOCKET", "relative", 1);
    kl_server_notify("READY=1");
    setenv("NOTIFY_SOCKET", KL_TEST_TMP "/missing", 1);
    kl_server_notify("READY=1");
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_notification_is_received), cmocka_unit_test(test_no_listener)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
