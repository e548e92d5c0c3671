/* Tests the interactive prompt on a pseudo-terminal: multi-line statements, completion, Ctrl+C and history. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "../client/fake_server.h"
#include "../wait.h"
#include "cli/internal.h"

#include <fcntl.h>
#include <poll.h>
#include <pty.h>
#include <sys/mman.h>
#include <sys/stat.h>

/* set when the fake server receives the slow statement; in memory shared with the server's process */
static _Atomic bool *slow_received;

/* Handles a request to the fake server. Special statements have fixed responses, and any other SQL is echoed as a
 * message. */
static bool handle_request(int fd, const char *request, const char *body) {
    static char json[65536];
    if (strstr(request, "/auth/me") != NULL) {
        fake_json(fd, 200, "{\"user\":{\"id\":\"root\",\"role\":\"system\"}}");
        return true;
    }
    if (strstr(request, "/healthcheck") != NULL) {
        fake_json(fd, 200, "{\"status\":\"healthy\",\"version\":\"9.9.9\"}");
        return true;
    }
    json_t *in = json_loads(body, 0, NULL);
    const char *sql = json_string_value(json_object_get(in, "sql"));
    if (sql && strstr(sql, "SHOW TABLES")) {
        fake_json(fd, 200,
            "{\"status\":\"success\",\"took\":1,\"results\":[{\"row_count\":1,\"schema\":[{"
            "\"name\":\"namespace_id\"},"
            "{\"name\":\"table_name\"}],\"rows\":[[\"chat\",\"messages\"]]}]}");
    } else if (sql && strstr(sql, "many")) {
        json_t *rows = json_array();
        for (int i = 1; i <= 3000; i++) {
            const char *value = "between";
            if (i == 1) {
                value = "the first";
            } else if (i == 3000) {
                value = "the last";
            }
            json_array_append_new(rows, json_pack("[s]", value));
        }
        char *text = json_dumps(rows, JSON_COMPACT);
        snprintf(json, sizeof(json),
            "{\"status\":\"success\",\"took\":1,\"results\":[{\"row_count\":3000,\"schema\":[{\"name\":\"a\"}],"
            "\"rows\":%s}]}",
            text);
        fake_json(fd, 200, json);
        free(text);
        json_decref(rows);
    } else if (sql && strstr(sql, "system.table_stats")) {
        bool full = strstr(sql, "'full'") != NULL;
        snprintf(json, sizeof(json),
            "{\"status\":\"success\",\"took\":1,\"results\":[{\"row_count\":1,\"schema\":[{\"name\":\"tables\"},"
            "{\"name\":\"rows\"}],\"rows\":[[\"%s\",\"1234\"]]}]}",
            full ? "2" : "0");
        fake_json(fd, 200, json);
    } else if (sql && strstr(sql, "slow")) {
        *slow_received = true;
        json_decref(in);
        return fake_stay_silent(fd);
    } else {
        char *text = json_dumps(json_object_get(in, "sql"), JSON_ENCODE_ANY);
        snprintf(json, sizeof(json),
            "{\"status\":\"success\",\"took\":1,\"results\":[{\"row_count\":0,\"message\":%s}]}", text ? text : "\"\"");
        fake_json(fd, 200, json);
        free(text);
    }
    json_decref(in);
    return true;
}

static struct fake_server server;
static char home[200];
static struct kl_buf screen; /* all terminal output read so far */
static size_t seen;          /* offset in `screen` of the end of the last match */
static int terminal;
static pid_t kalam;

/* Starts kalam on a new 80x24 pseudo-terminal, and clears the recorded output. */
static void open_prompt(void) {
    char port[16];
    snprintf(port, sizeof(port), "%d", server.port);
    struct winsize size = {.ws_row = 24, .ws_col = 80};
    fflush(NULL);
    kalam = forkpty(&terminal, NULL, NULL, &size);
    if (kalam == 0) {
        char *argv[] = {(char *)"kalam", (char *)"-p", port, (char *)"--token", (char *)"t", NULL};
        setenv("HOME", home, 1);
        setenv("TERM", "xterm", 1);
        setenv("NO_COLOR", "1", 1);
        _exit(kl_cli_main(5, argv));
    }
    kl_buf_clear(&screen);
    seen = 0;
}

/* Waits until `text` appears in the output after the previous match. Fails the test if the output ends first. */
static void expect(const char *text) {
    for (;;) {
        const char *found =
            screen.len > seen ? memmem(screen.data + seen, screen.len - seen, text, strlen(text)) : NULL;
        if (found != NULL) {
            seen = (size_t)(found - screen.data) + strlen(text);
            return;
        }
        struct pollfd p = {.fd = terminal, .events = POLLIN};
        char bytes[4096];
        ssize_t n = poll(&p, 1, PATIENCE_MS) > 0 ? read(terminal, bytes, sizeof(bytes)) : 0;
        if (n <= 0) {
            break;
        }
        kl_buf_append(&screen, bytes, (size_t)n);
    }
    fail_msg("not shown: %s\nin:\n%.*s", text, (int)(screen.len - seen), screen.data + seen);
}

static void type(const char *text) { assert_int_equal(write(terminal, text, strlen(text)), (ssize_t)strlen(text)); }

static void close_prompt(void) {
    int status = 0;
    type("\\q\n");
    waitpid(kalam, &status, 0);
    assert_true(WIFEXITED(status) && WEXITSTATUS(status) == 0);
    close(terminal);
}

static int start(void **state) {
    slow_received = mmap(NULL, sizeof(*slow_received), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    assert_true(slow_received != MAP_FAILED);
    server = fake_start(handle_request);
    snprintf(home, sizeof(home), "%s/prompt-home-%d", KL_TEST_TMP, (int)getpid());
    mkdir(home, 0700);
    kl_buf_init(&screen, 16 << 20);
    return 0;
}

static int stop(void **state) {
    fake_stop(&server);
    kl_buf_deinit(&screen);
    return 0;
}

/* Checks that a statement can span lines, and that the continuation prompt shows an open quote. */
static void statements_span_several_lines(void **state) {
    open_prompt();
    expect("KalamDB 9.9.9");
    expect("as root");
    expect("kalam> ");
    type("select 1,\n");
    expect("-> ");
    type("'a\n");
    expect("'> ");
    type("b' as x; select 2;\n");
    expect("select 1,\\n'a\\nb' as x;");
    expect("ms)");
    expect("select 2;");
    expect("kalam> ");
    close_prompt();
}

/* Checks that long results go through $PAGER, unless the pager is turned off. */
static void long_results_have_a_pager(void **state) {
    setenv("PAGER", "head -5; echo the pager", 1);
    open_prompt();
    expect("kalam> ");
    type("many;\n");
    expect("the first");
    expect("the pager");
    expect("kalam> "); /* the pager exited before reading the whole result */
    assert_null(memmem(screen.data, screen.len, "the last", 8));
    type("\\pager off\n");
    expect("kalam> ");
    type("many;\n");
    expect("the last");
    expect("(3000 rows");
    expect("kalam> ");
    close_prompt();
    unsetenv("PAGER");
}

/* Checks that "help" and "exit" work as commands, but only at the start of a statement. */
static void help_and_exit_work_without_a_backslash(void **state) {
    int status = 0;
    open_prompt();
    expect("kalam> ");
    type("help\n");
    expect("\\subscribe");
    expect("kalam> ");
    type("select\nexit\n"); /* inside a statement, "exit" is an ordinary identifier */
    expect("Press Ctrl+C to discard it, or type \\q to quit.");
    type(";\n");
    expect("select\\nexit");
    expect("kalam> ");
    type("exit\n");
    waitpid(kalam, &status, 0);
    assert_true(WIFEXITED(status) && WEXITSTATUS(status) == 0);
    close(terminal);
}

/* Checks that dropping a namespace with tables requires confirmation, unless CASCADE is specified. */
static void dropping_a_namespace_with_rows_needs_confirmation(void **state) {
    open_prompt();
    expect("kalam> ");
    type("drop namespace if exists full;\n");
    expect("Namespace full contains 2 tables with about 1234 rows across all users. Drop everything? [y/N]");
    type("\n");
    expect("Nothing was dropped.");
    expect("kalam> ");
    type("drop namespace full;\n");
    expect("[y/N]");
    type("y\n");
    expect("drop namespace full; ("); /* the fake server echoes the statement */
    expect("kalam> ");
    type("drop namespace full cascade; drop namespace empty;\n");
    expect("drop namespace full cascade; (");
    expect("drop namespace empty; (");
    expect("kalam> ");
    assert_null(memmem(screen.data + seen, screen.len - seen, "[y/N]", 5));
    close_prompt();
}

static void tab_completes(void **state) {
    open_prompt();
    expect("kalam> ");
    type("sel\t");
    expect("ect ");
    type("* from chat.m\t");
    expect("essages ");
    type("x;\n");
    expect("select * from chat.messages x;");
    expect("ms)");
    expect("kalam> ");
    close_prompt();
}

/* Checks that Ctrl+C and \r discard an unfinished statement. */
static void an_interrupt_discards_the_input(void **state) {
    open_prompt();
    expect("kalam> ");
    type("select (\n");
    expect("(> ");
    type("'abc\x03");
    expect("kalam> ");
    type("select 3;\n");
    expect("select 3;");
    expect("select 3; (");
    expect("kalam> ");
    type("select (\n");
    expect("(> ");
    type("\\r\n");
    expect("kalam> ");
    close_prompt();
}

static void an_interrupt_stops_a_statement(void **state) {
    open_prompt();
    expect("kalam> ");
    type("slow;\n");
    WAIT_FOR(*slow_received);
    type("\x03");
    expect("cancelled");
    expect("kalam> ");
    close_prompt();
}

/* Checks that the history file is private, omits statements with passwords, and is loaded by the next session. */
static void history_keeps_statements_but_no_secrets(void **state) {
    char path[300];
    struct stat st;
    open_prompt();
    expect("kalam> ");
    type("create user u with password 'x';\n");
    expect("ms)");
    expect("kalam> ");
    type("select\n");
    expect("-> ");
    type("'remember me';\n");
    expect("ms)");
    expect("kalam> ");
    close_prompt();
    snprintf(path, sizeof(path), "%s/.kalam/history", home);
    assert_int_equal(stat(path, &st), 0);
    assert_int_equal(st.st_mode & 0777, 0600);
    char text[8192] = "";
    FILE *file = fopen(path, "r");
    size_t n = fread(text, 1, sizeof(text) - 1, file);
    fclose(file);
    assert_true(n > 0);
    assert_null(strstr(text, "password"));
    assert_non_null(strstr(text, "remember"));
    open_prompt();
    expect("kalam> ");
    type("\x1b[A\x1b[A");
    expect("'remember me';");
    type("\n");
    expect("ms)");
    expect("kalam> ");
    close_prompt();
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(statements_span_several_lines),
        cmocka_unit_test(long_results_have_a_pager),
        cmocka_unit_test(help_and_exit_work_without_a_backslash),
        cmocka_unit_test(dropping_a_namespace_with_rows_needs_confirmation),
        cmocka_unit_test(tab_completes),
        cmocka_unit_test(an_interrupt_discards_the_input),
        cmocka_unit_test(an_interrupt_stops_a_statement),
        cmocka_unit_test(history_keeps_statements_but_no_secrets),
    };
    return cmocka_run_group_tests(tests, start, stop);
}
