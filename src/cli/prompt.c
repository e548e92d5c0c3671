/* The interactive prompt, built on libedit, with history, multi-line statements and tab completion.
 *
 * Ctrl+C at the prompt discards the current input. While a statement is running, Ctrl+C cancels it (see signal.c).
 * Statements that may contain a password or credentials are not saved in the history. */
#include "cli/internal.h"

#include <ctype.h>
#include <errno.h>
#include <fcntl.h>
#include <histedit.h>
#include <poll.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <termios.h>
#include <unistd.h>
#include <wchar.h>

#define HISTORY_LINES 5000
#define MAX_STATEMENT ((size_t)64 << 20)
#define MAX_CANDIDATES 100

struct prompt {
    struct kl_cli *cli;
    EditLine *el;
    History *history;
    struct kl_buf text; /* input lines that have not been run yet */
    /* identifies the quote, comment or other construct that is still open at the end of `text` (see kl_split_part); 0
     * if none */
    char open;
    char line[80];
};

/* ---- history ---- */

static bool history_path(char *ret, size_t size) {
    const char *home = getenv("HOME");
    if (home == NULL || home[0] != '/' || snprintf(ret, size, "%s/.kalam", home) >= (int)size - 16) {
        return false;
    }
    if (mkdir(ret, 0700) != 0 && errno != EEXIST) {
        return false;
    }
    size_t len = strlen(ret);
    snprintf(ret + len, size - len, "/history");
    return true;
}

static bool has_secret(struct kl_slice text) {
    for (size_t i = 0; i + 8 <= text.len; i++) {
        if (kl_slice_ieq_str(kl_slice(text.ptr + i, 8), "password") ||
            kl_slice_ieq_str(kl_slice(text.ptr + i, 8), "credenti") ||
            kl_slice_ieq_str(kl_slice(text.ptr + i, 8), "connecto")) {
            return true;
        }
    }
    return false;
}

/* Returns true if the text can be joined into one history line without changing its meaning. That requires that no line
 * break is inside quotes or a block comment, and that multi-line text has no -- comment. */
static bool can_join(struct kl_slice text) {
    size_t lines = 0;
    for (size_t i = 0; i < text.len; i++) {
        if (text.ptr[i] != '\n') {
            continue;
        }
        struct kl_split_part part = {0};
        size_t pos = 0;
        do {
            kl_cli__split_next(kl_slice(text.ptr, i), &pos, &part);
        } while (part.kind == KL_SPLIT_STATEMENT);
        if (++lines > 200 || (part.kind == KL_SPLIT_OPEN && strchr("'\"$*", part.open) != NULL)) {
            return false;
        }
    }
    return lines == 0 || memmem(text.ptr, text.len, "--", 2) == NULL;
}

static void add_to_history(struct prompt *p, struct kl_slice text) {
    HistEvent event;
    text = kl_slice_trim(text);
    if (text.len == 0 || text.len > 64 * 1024 || has_secret(text) || !can_join(text)) {
        return;
    }
    char *line = kl_xprintf("%.*s", KL_FMT(text));
    for (char *c = line; *c; c++) {
        *c = *c == '\n' ? ' ' : *c;
    }
    history(p->history, &event, H_ENTER, line);
    free(line);
}

static void history_open(struct prompt *p) {
    HistEvent event;
    char path[4096];
    p->history = history_init();
    history(p->history, &event, H_SETSIZE, HISTORY_LINES);
    history(p->history, &event, H_SETUNIQUE, 1);
    if (history_path(path, sizeof(path))) {
        history(p->history, &event, H_LOAD, path);
    }
}

static void history_close(struct prompt *p) {
    HistEvent event;
    char path[4096];
    if (history_path(path, sizeof(path))) {
        mode_t old = umask(077);
        history(p->history, &event, H_SAVE, path);
        umask(old);
    }
    history_end(p->history);
}

/* ---- completion ---- */

static bool in_word(char c) { return isalnum((unsigned char)c) || (c & 0x80) || strchr("_.\"\\$?", c) != NULL; }

static size_t common_prefix(char **list, size_t n) {
    size_t len = strlen(list[0]);
    for (size_t i = 1; i < n; i++) {
        size_t k = 0;
        while (k < len && list[i][k] == list[0][k]) {
            k++;
        }
        len = k;
    }
    while (len > 0 && ((unsigned char)list[0][len] & 0xC0) == 0x80) {
        len--;
    }
    return len;
}

/* Prints up to MAX_CANDIDATES completions in columns. */
static void show_candidates(struct prompt *p, char **list, size_t n) {
    struct kl_buf out = {0};
    int widest = 0, max_width = KL_MAX(kl_cli__terminal_width(p->cli), 40), used = 0;
    for (size_t i = 0; i < n && i < MAX_CANDIDATES; i++) {
        widest = KL_MAX(widest, kl_cli__width(kl_slice_str(list[i])));
    }
    kl_buf_putc(&out, '\n');
    for (size_t i = 0; i < n && i < MAX_CANDIDATES; i++) {
        kl_buf_puts(&out, list[i]);
        used += widest + 2;
        if (used + widest + 2 > max_width) {
            kl_buf_putc(&out, '\n');
            used = 0;
        } else {
            kl_cli__pad(&out, widest + 2 - kl_cli__width(kl_slice_str(list[i])));
        }
    }
    kl_buf_puts(&out, used > 0 ? "\n" : "");
    if (n > MAX_CANDIDATES) {
        kl_buf_printf(&out, "and %zu more\n", n - MAX_CANDIDATES);
    }
    kl_cli__print(p->cli, &out);
    kl_buf_deinit(&out);
}

/* Handles Tab. Extends the word before the cursor to the common prefix of its completions, or lists them if it cannot
 * be extended. */
static unsigned char on_tab(EditLine *el, int key) {
    struct prompt *p = NULL;
    el_get(el, EL_CLIENTDATA, &p);
    const LineInfo *line = el_line(el);
    const char *start = line->cursor;
    while (start > line->buffer && in_word(start[-1])) {
        start--;
    }
    struct kl_slice word = kl_slice(start, (size_t)(line->cursor - start));
    char *typed = kl_xprintf("%.*s", KL_FMT(word)); /* copied, because the line buffer may move during the lookup */
    char **list = NULL;
    size_t typed_len = word.len, n = kl_cli__complete(p->cli, kl_slice(typed, typed_len), &list);
    unsigned char result = n == 0 ? CC_REFRESH_BEEP : CC_REFRESH;
    kl_cli__interrupt_clear();
    size_t prefix = n > 0 ? common_prefix(list, n) : 0;
    if (prefix > typed_len || (n == 1 && prefix == typed_len)) {
        bool whole = n == 1 && prefix > 0 && list[0][prefix - 1] != '.';
        char *insert = kl_xprintf("%.*s%s", (int)prefix, list[0], whole ? " " : "");
        el_deletestr(el, (int)kl_utf8_len(kl_slice(typed, typed_len)));
        el_insertstr(el, insert);
        free(insert);
    } else if (n > 1) {
        show_candidates(p, list, n);
        result = CC_REDISPLAY;
    }
    for (size_t i = 0; i < n; i++) {
        free(list[i]);
    }
    free(list);
    free(typed);
    return result;
}

/* ---- line input ---- */

/* Returns the prompt for libedit. It shows the namespace and the transaction state, or on a continuation line the
 * quote, comment or other construct that is still open. */
static char *prompt_line(EditLine *el) {
    struct prompt *p = NULL;
    el_get(el, EL_CLIENTDATA, &p);
    const char *name = p->cli->namespace_id ? p->cli->namespace_id : "kalam";
    if (p->open == 0) {
        const char *mark = "";
        if (p->cli->transaction != NULL) {
            mark = p->cli->transaction_failed ? "!" : "*";
        }
        snprintf(p->line, sizeof(p->line), "%.60s%s> ", name, mark);
    } else {
        char mark = p->open == ';' ? '-' : p->open;
        int indent = KL_MIN(kl_cli__width(kl_slice_str(name)), 60);
        snprintf(p->line, sizeof(p->line), "%*c> ", indent, mark);
    }
    return p->line;
}

/* Reads one character for libedit. Returns 1 on success, 0 at the end of the input, and -1 on Ctrl+C or an error. The
 * default reader of libedit would miss a Ctrl+C that arrives just before its read, and wait for another key. */
static int read_char(EditLine *el, wchar_t *ret) {
    mbstate_t state = {0};
    struct pollfd fds[2] = {{.fd = STDIN_FILENO, .events = POLLIN}, {.fd = kl_cli__interrupt_fd(), .events = POLLIN}};
    for (;;) {
        int n = poll(fds, 2, -1);
        if (fds[1].revents != 0 && n > 0) {
            errno = EINTR;
            return -1;
        }
        if (n <= 0) {
            continue; /* interrupted by a signal that libedit handles */
        }
        char byte;
        ssize_t got = read(STDIN_FILENO, &byte, 1);
        if (got < 0 && (errno == EINTR || errno == EAGAIN)) {
            continue;
        }
        if (got <= 0) {
            return (int)got;
        }
        size_t done = mbrtowc(ret, &byte, 1, &state);
        if (done == (size_t)-1) {
            state = (mbstate_t){0}; /* ignore invalid UTF-8 */
        } else if (done != (size_t)-2) {
            return 1;
        }
    }
}

/* Initializes libedit, its key bindings and the history. Returns false if libedit cannot be initialized. */
static bool prompt_open(struct prompt *p) {
    p->el = el_init("kalam", stdin, stdout, stderr);
    if (p->el == NULL) {
        return false;
    }
    history_open(p);
    el_set(p->el, EL_CLIENTDATA, p);
    el_set(p->el, EL_PROMPT, prompt_line);
    el_set(p->el, EL_EDITOR, "emacs");
    el_set(p->el, EL_SIGNAL, 1); /* let libedit handle window resizing, suspend and resume */
    el_set(p->el, EL_GETCFN, read_char);
    el_set(p->el, EL_HIST, history, p->history);
    el_set(p->el, EL_ADDFN, "kalam-complete", "Complete the word", on_tab);
    el_set(p->el, EL_BIND, "^I", "kalam-complete", NULL);
    el_set(p->el, EL_BIND, "^R", "em-inc-search-prev", NULL);
    el_source(p->el, NULL);
    return true;
}

/* Runs every complete statement and command in the input, and keeps an incomplete remainder for the next line. */
static void run_typed(struct prompt *p) {
    size_t pos = 0, done = 0;
    struct kl_cli_source source = {.all = kl_buf_view(&p->text)};
    p->open = 0;
    while (!p->cli->quit && !kl_cli__interrupted() && !p->cli->out_failed) {
        struct kl_split_part part;
        kl_cli__split_next(source.all, &pos, &part);
        if (part.kind == KL_SPLIT_NONE) {
            done = p->text.len;
            break;
        }
        if (part.kind == KL_SPLIT_OPEN) {
            p->open = part.open;
            break;
        }
        done = pos;
        add_to_history(p, part.text);
        if (part.kind == KL_SPLIT_COMMAND) {
            kl_cli__run_command(p->cli, part.text);
        } else {
            struct kl_cli_source one = {.all = part.text};
            size_t end = part.text.len;
            bool ok;
            if (!kl_cli__copy_statement(p->cli, part.text, &one, &end, &ok)) {
                kl_cli__run_sql(p->cli, part.text, &one, 0);
            }
        }
    }
    if (kl_cli__interrupted()) {
        kl_cli__interrupt_clear();
        done = p->text.len;
        p->open = 0;
    }
    memmove(p->text.data, p->text.data + done, p->text.len - done);
    p->text.len -= done;
}

static bool is_in_quotes(const struct prompt *p) {
    return p->open == '\'' || p->open == '"' || p->open == '$' || p->open == '*';
}

/* Runs "exit", "quit" or "help" and returns true if the line is one of these words at the start of a statement. Inside
 * a statement the word is ordinary SQL text, so this prints a notice and returns false. */
static bool handle_word(struct prompt *p, struct kl_slice line) {
    const char *command = kl_cli__command_for(line);
    if (command != NULL && p->open == 0) {
        kl_cli__run_command(p->cli, kl_slice_str(command));
        return true;
    }
    if (command != NULL) {
        struct kl_buf out = {0};
        kl_buf_puts(&out, "This line continues the unfinished statement above. Press Ctrl+C to discard it");
        kl_buf_printf(
            &out, is_in_quotes(p) ? ".\n" : ", or type %s to %s.\n", command, command[1] == 'q' ? "quit" : "get help");
        kl_cli__print(p->cli, &out);
        kl_buf_deinit(&out);
    }
    return false;
}

/* Runs a backslash command that is typed in the middle of a statement, instead of adding it to the statement. \r
 * discards the statement. Returns false if the line is not such a command. */
static bool handle_escape(struct prompt *p, struct kl_slice line) {
    struct kl_slice word = kl_slice_trim(line);
    if (p->open == 0 || is_in_quotes(p) || word.len == 0 || word.ptr[0] != '\\') {
        return false;
    }
    if (kl_slice_eq_str(word, "\\r")) {
        kl_buf_clear(&p->text);
        p->open = 0;
    } else {
        kl_cli__run_command(p->cli, word);
    }
    return true;
}

static void drop_line(struct prompt *p) {
    kl_cli__interrupt_clear();
    kl_buf_clear(&p->text);
    p->open = 0;
    fputs("^C\n", stdout);
    fflush(stdout);
    el_reset(p->el);
}

int kl_cli__prompt(struct kl_cli *cli) {
    struct prompt p = {.cli = cli};
    kl_buf_init(&p.text, MAX_STATEMENT);
    if (!prompt_open(&p)) {
        fprintf(stderr, "kalam: could not initialize line editing on this terminal\n");
        return 1;
    }
    while (!cli->quit && !cli->out_failed) {
        int count = 0;
        const char *line = el_gets(p.el, &count);
        if (kl_cli__interrupted()) {
            drop_line(&p);
            continue;
        }
        if (line == NULL || count <= 0) {
            fputc('\n', stdout);
            break;
        }
        if (handle_word(&p, kl_slice(line, (size_t)count)) || handle_escape(&p, kl_slice(line, (size_t)count))) {
            continue;
        }
        kl_buf_append(&p.text, line, (size_t)count);
        if (p.text.failed) {
            fprintf(stderr, "kalam: statement is longer than 64 MiB\n");
            kl_buf_clear(&p.text);
            continue;
        }
        run_typed(&p);
    }
    history_close(&p);
    el_end(p.el);
    kl_buf_deinit(&p.text);
    return cli->out_failed ? 1 : 0;
}
