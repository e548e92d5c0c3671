/* Selects the help for one command or SQL statement, and suggests a command for a misspelled one. No I/O. */
#include "assets/assets.h"
#include "cli/internal.h"

#include <ctype.h>

static const char *const commands[] = {"init", "dev", "migrate", "allow", "import", "export", "dump", "types", "ui",
    "token", "show-users", "show-storage", "delete-user", "mcp", "cluster", "query", "subscribe", "connect", "help"};

/* Returns the first line of *text, including its newline, and advances *text past it. */
static struct kl_slice next_line(struct kl_slice *text) {
    const char *end = memchr(text->ptr, '\n', text->len);
    struct kl_slice line = kl_slice_head(*text, end != NULL ? (size_t)(end - text->ptr) + 1 : text->len);
    *text = kl_slice_from(*text, line.len);
    return line;
}

/* ---- commands ---- */

const char *kl_cli__nearest_command(const char *word) {
    const char *best = NULL;
    size_t best_distance = strlen(word) < 5 ? 2 : 3; /* a larger distance is unlikely to be a typo */
    for (size_t i = 0; i < KL_LEN(commands); i++) {
        size_t distance = kl_slice_distance(kl_slice_str(word), kl_slice_str(commands[i]));
        if (distance < best_distance) {
            best_distance = distance;
            best = commands[i];
        }
    }
    return best;
}

void kl_cli__command_help(const char *command, struct kl_buf *out) {
    kl_autofree char *title = kl_xprintf("\nkalam %s:", command != NULL ? command : "");
    const char *paragraph = strstr(kl_cli__usage, title);
    if (paragraph == NULL) {
        kl_buf_puts(out, kl_cli__usage);
        return;
    }

    kl_autofree char *synopsis = kl_xprintf("  kalam %s ", command);
    struct kl_slice rest = kl_slice_str(strstr(kl_cli__usage, synopsis) + strlen("  "));
    kl_buf_puts(out, "Usage: ");
    kl_buf_slice(out, next_line(&rest));
    kl_buf_append(out, paragraph, (size_t)(strstr(paragraph, "\n\n") - paragraph));
    kl_buf_puts(out, "\n\n\"kalam --help\" lists the options for connecting and logging in.\n");
}

/* ---- statements ---- */

/* Returns true if the words occur in this order among the keywords of a line of syntax, and the first one starts it. */
static bool has_keywords(struct kl_slice line, struct kl_slice words) {
    size_t in_line = 0, in_words = 0;
    struct kl_slice wanted = kl_cli__next_token(words, &in_words), found = kl_cli__next_token(line, &in_line);
    if (!kl_slice_ieq(wanted, found)) {
        return false;
    }
    for (; wanted.len > 0 && found.len > 0; found = kl_cli__next_token(line, &in_line)) {
        if (isupper((unsigned char)found.ptr[0]) && kl_slice_ieq(wanted, found)) {
            wanted = kl_cli__next_token(words, &in_words);
        } else if (islower((unsigned char)found.ptr[0])) {
            break; /* the statement's name ends at its first placeholder */
        }
    }
    return wanted.len == 0;
}

/* Appends the matching forms in the first block of a page. A form continues over the lines that are indented. */
static void put_forms(struct kl_slice page, struct kl_slice words, struct kl_buf *out) {
    bool in_block = false, is_selected = false;
    while (page.len > 0) {
        struct kl_slice line = next_line(&page);
        if (kl_slice_starts_with(line, KL_S("```"))) {
            if (in_block || !kl_slice_starts_with(line, KL_S("```text"))) {
                return;
            }
            in_block = true;
        } else if (in_block) {
            is_selected = isupper((unsigned char)line.ptr[0]) ? has_keywords(line, words) : is_selected;
            kl_buf_slice(out, is_selected ? line : KL_S(""));
        }
    }
}

void kl_cli__statement_help(struct kl_slice words, struct kl_buf *out) {
    for (const struct kl_asset *page = kl_assets_statements; page->path != NULL; page++) {
        size_t before = out->len;
        put_forms(page->bytes, words, out);
        if (out->len > before) {
            kl_buf_printf(out, "See reference/sql/%s in the manual.\n\n", page->path);
        }
    }
}

void kl_cli__words_help(char *const *words, struct kl_buf *out) {
    kl_auto_buf joined = {0};
    for (; *words != NULL; words++) {
        kl_buf_printf(&joined, "%s ", *words);
    }
    kl_cli__statement_help(kl_slice_trim(kl_buf_view(&joined)), out);
}
