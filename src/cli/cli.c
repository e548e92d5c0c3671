/* Startup of kalam: parses the options, selects the command to run, and determines the exit code. */
#include "cli/internal.h"

#include <langinfo.h>
#include <locale.h>
#include <stdlib.h>
#include <unistd.h>

#define EXIT_USAGE 2
#define EXIT_INTERRUPTED 130

static void print_banner(struct kl_cli *cli) {
    struct kl_buf out = {0};
    kl_buf_printf(&out, "kalam %s, connected to %s", KL_VERSION, kl_client_url(cli->client)->authority);
    if (cli->version != NULL) {
        kl_buf_printf(&out, " (KalamDB %s)", cli->version);
    }
    if (cli->user != NULL) {
        kl_buf_printf(&out, " as %s", kl_cli__user_name(cli, cli->user));
    }
    kl_buf_puts(&out, ".\nType \\? for help, or \\q to quit.\n\n");
    kl_cli__print(cli, &out);
    kl_buf_deinit(&out);
}

static bool run_subscribe(struct kl_cli *cli) {
    struct kl_buf line = {0};
    kl_buf_printf(&line, "\\subscribe %s", cli->options.subscribe);
    bool ok = kl_cli__run_command(cli, kl_buf_view(&line));
    kl_buf_deinit(&line);
    return ok;
}

static bool run_cluster(struct kl_cli *cli) {
    struct kl_buf words = {0};
    for (size_t i = 1; i < cli->options.n_cluster; i++) {
        kl_buf_printf(&words, "%s%s", i > 1 ? " " : "", cli->options.cluster[i]);
    }
    bool ok = kl_cli__cluster(cli, kl_buf_view(&words));
    kl_buf_deinit(&words);
    return ok;
}

/* Runs the --command and --file options in command-line order, and stops at the first failure. */
static bool run_commands_and_files(struct kl_cli *cli) {
    bool ok = true;
    for (size_t i = 0; ok && !cli->quit && i < cli->options.n_runs; i++) {
        const char *text = cli->options.runs[i].text;
        ok = cli->options.runs[i].is_file ? kl_cli__run_file(cli, text)
                                          : kl_cli__run_text(cli, kl_slice_str(text), NULL);
    }
    return ok;
}

/* Returns a pointer to the option that names another user (--as, --for or a subcommand's user argument), or NULL if
 * none is set. */
static const char **user_option(struct kl_cli_options *o) {
    const char **all[] = {&o->copy.owner, &o->agent.user, &o->users.user};
    for (size_t i = 0; i < KL_LEN(all); i++) {
        if (*all[i] != NULL) {
            return all[i];
        }
    }
    return NULL;
}

static int exit_code(bool ok) {
    if (kl_cli__interrupted()) {
        return EXIT_INTERRUPTED;
    }
    return ok ? 0 : 1;
}

/* Connects to the server that the options or KALAMDB_URL name, or else to that of the current project. */
static enum kl_rc connect_to_server(struct kl_cli *cli, struct kl_err *err) {
    const char *variable = getenv("KALAMDB_URL");
    if (cli->options.url != NULL || cli->options.host != NULL || cli->options.port != 0 ||
        (variable != NULL && variable[0] != '\0')) {
        return kl_cli__connect(cli, err);
    }
    kl_autofree char *url = kl_cli__project_url();
    cli->options.url = url;
    enum kl_rc rc = kl_cli__connect(cli, err);
    cli->options.url = NULL;
    return rc;
}

/* Connects, runs the command, and returns the exit code. */
static int run(struct kl_cli *cli) {
    struct kl_err err = {0};
    kl_autofree char *user_id = NULL;
    if (cli->options.project.command != KL_PROJECT_NOTHING) {
        return exit_code(kl_cli__project(cli));
    }
    if (connect_to_server(cli, &err) != KL_OK) {
        kl_cli__report_error(cli, &err);
        return exit_code(false);
    }
    const char **user = user_option(&cli->options);
    if (user != NULL) {
        *user = user_id = kl_cli__user_id(cli, *user);
        if (user_id == NULL) {
            return exit_code(false);
        }
    }
    bool ok;
    if (cli->options.types.wanted) {
        ok = kl_cli__types(cli);
    } else if (cli->options.copy.mode == KL_COPY_IMPORT) {
        ok = kl_cli__import(cli, &cli->options.copy);
    } else if (cli->options.copy.mode == KL_COPY_EXPORT) {
        ok = kl_cli__export(cli, &cli->options.copy);
    } else if (cli->options.copy.mode == KL_COPY_DUMP) {
        ok = kl_cli__dump(cli, cli->options.copy.table, cli->options.types.output);
    } else if (cli->options.ui) {
        ok = kl_cli__ui(cli);
    } else if (cli->options.agent.wanted) {
        ok = kl_cli__token(cli);
    } else if (cli->options.users.command != KL_USERS_NOTHING) {
        ok = kl_cli__users(cli);
    } else if (cli->options.mcp) {
        ok = kl_cli__mcp(cli);
    } else if (cli->options.n_cluster > 0) {
        ok = run_cluster(cli);
    } else if (cli->options.subscribe != NULL) {
        ok = run_subscribe(cli);
    } else if (cli->options.consume != NULL) {
        ok = kl_cli__consume(cli);
    } else if (cli->options.n_runs > 0) {
        ok = run_commands_and_files(cli);
    } else if (!isatty(STDIN_FILENO) || !isatty(STDOUT_FILENO)) {
        ok = kl_cli__run_file(cli, "-");
    } else {
        cli->interactive = cli->timing = true;
        kl_cli__fetch_session_info(cli);
        print_banner(cli);
        int code = kl_cli__prompt(cli);
        kl_cli__end_transaction(cli);
        return code;
    }
    return exit_code(kl_cli__end_transaction(cli) && ok);
}

/* Prints the help for a command, which may be NULL, and returns the exit code. */
static int print_help(const struct kl_cli_options *o) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf text = {0};
    if (o->statement != NULL) {
        kl_cli__words_help(o->statement, &text);
    } else {
        kl_cli__command_help(o->command, &text);
    }
    return fwrite(text.data, 1, text.len, stdout) < text.len || fflush(stdout) != 0;
}

int kl_cli_main(int argc, char **argv) {
    struct kl_cli cli = {.expanded = KL_CLI_AUTO};
    struct kl_err err = {0};
    setlocale(LC_ALL, "");
    setlocale(LC_NUMERIC, "C");
    /* Force UTF-8, because the output is always UTF-8 and character widths come from the locale. */
    if (strcmp(nl_langinfo(CODESET), "UTF-8") != 0) {
        setlocale(LC_CTYPE, "C.UTF-8");
    }
    if (kl_cli__options_parse(argc, argv, &cli.options, &err) != KL_OK) {
        fprintf(stderr, "kalam: %s\nTry \"kalam --help\" for more information.\n", err.msg);
        return EXIT_USAGE;
    }
    if (cli.options.help) {
        return print_help(&cli.options);
    }
    if (cli.options.version) {
        return printf("kalam %s\n", KL_VERSION) < 0 || fflush(stdout) != 0;
    }
    const char *no_color = getenv("NO_COLOR"), *term = getenv("TERM");
    cli.color = isatty(STDOUT_FILENO) && !cli.options.no_color && !(no_color && no_color[0]) &&
                !(term && strcmp(term, "dumb") == 0);
    cli.format = cli.options.format;
    int code = run(&cli);
    kl_client_free(cli.client);
    kl_cli__words_invalidate(&cli);
    kl_cli__clear_secret(&cli);
    free(cli.namespace_id);
    free(cli.user);
    free(cli.email);
    json_decref(cli.emails);
    free(cli.role);
    free(cli.version);
    return code;
}
