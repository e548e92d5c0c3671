/* Parses the command line of kalam. It performs no I/O, but uses the global state of getopt. */
#include "cli/internal.h"

#include <getopt.h>
#include <limits.h>

const char kl_cli__usage[] = "kalam is the command-line client of KalamDB, for SQL and live queries.\n"
                             "\n"
                             "Usage: kalam [OPTION]...\n"
                             "       kalam init [--template NAME] [DIRECTORY]\n"
                             "       kalam dev [OPTION]...\n"
                             "       kalam migrate [OPTION]... [new NAME|status|baseline FILE|resolve ...]\n"
                             "       kalam allow\n"
                             "       kalam import [OPTION]... FILE... TABLE\n"
                             "       kalam export [OPTION]... TABLE|QUERY FILE\n"
                             "       kalam dump [OPTION]... [NAMESPACE]\n"
                             "       kalam types [OPTION]...\n"
                             "       kalam ui [OPTION]...\n"
                             "       kalam token [OPTION]... create [NAME]|list|drop NAME\n"
                             "       kalam show-users [OPTION]...\n"
                             "       kalam show-storage [OPTION]... [USER]\n"
                             "       kalam delete-user [OPTION]... USER\n"
                             "       kalam mcp [OPTION]...\n"
                             "       kalam cluster [OPTION]... [can-stop ID|transfer-leader ID|...]\n"
                             "       kalam help [COMMAND | STATEMENT]\n"
                             "       kalam query SQL, kalam subscribe SQL, kalam connect [URL]\n"
                             "\n"
                             "Without options, kalam opens a prompt as root on the local server.\n"
                             "If standard input is not a terminal, kalam runs it as an SQL script.\n"
                             "\n"
                             "Connection options:\n"
                             "  -u, --url URL          server URL: http://host:port or https://host:port; the\n"
                             "                         default scheme is http for this machine, else https;\n"
                             "                         separate several URLs with commas for failover\n"
                             "  -H, --host HOST        server host (default localhost)\n"
                             "  -p, --port PORT        server port (default 8080, or 443 with https)\n"
                             "  Without these options, kalam uses KALAMDB_URL if it is set, or else the\n"
                             "  server of the \"kalam dev\" that runs in the current project.\n"
                             "\n"
                             "Authentication options:\n"
                             "      --user NAME        log in as this user; prompts for a password if needed\n"
                             "      --password TEXT    password of the user; prefer KALAMDB_PASSWORD, because\n"
                             "                         other users of this machine can read command lines\n"
                             "      --token TOKEN      access token (default KALAMDB_TOKEN)\n"
                             "      --provider NAME    log in through an identity provider, in a browser\n"
                             "      --callback-port PORT\n"
                             "                         local port for the provider's redirect (default 8787)\n"
                             "  Without these options, kalam logs in as root with the token file that a local\n"
                             "  server writes for the operating-system user who runs it.\n"
                             "\n"
                             "Execution options:\n"
                             "  -c, --command SQL      run statements and exit\n"
                             "  -f, --file FILE        run a script and exit; - is standard input\n"
                             "                         -c and -f can be repeated, and run in the order given\n"
                             "      --subscribe SQL    run a live query until Ctrl+C\n"
                             "      --consume TOPIC    show a topic's existing and new messages until Ctrl+C\n"
                             "      --group NAME       consume in this group and acknowledge the messages\n"
                             "      --from POSITION    where to start consuming: earliest, latest or an\n"
                             "                         offset; an existing group keeps its position\n"
                             "      --consume-limit N  stop after N messages\n"
                             "      --subscription-timeout SECONDS\n"
                             "                         time limit for a live query or consumer (0 for none)\n"
                             "      --timeout SECONDS  time limit for each statement (0 for none)\n"
                             "\n"
                             "Output options:\n"
                             "      --format FORMAT    table, json, jsonl or csv (default table)\n"
                             "      --json             print a JSON array of objects for each statement\n"
                             "      --jsonl            print one JSON object per line for each row\n"
                             "      --csv              print CSV with a header line\n"
                             "      --no-color         disable colors (or set NO_COLOR)\n"
                             "\n"
                             "kalam init: create a project, with the SDK packages in vendor/\n"
                             "      --template NAME    assistant-typescript (default), assistant-python,\n"
                             "                         team-chat or blank\n"
                             "\n"
                             "kalam dev: run the server and the programs of the project in kalam.toml\n"
                             "  -p, --port PORT        port of the server (default 8080)\n"
                             "      --reset            delete the development database first\n"
                             "      --test             run only a temporary, migrated server until standard\n"
                             "                         input ends, and print its credentials as JSON\n"
                             "      --listed           with --test, accept only the allowed statements\n"
                             "\n"
                             "kalam migrate: apply the new files in migrations/\n"
                             "      --check            use a temporary server, and report breaking changes,\n"
                             "                         invalid queries, unlisted statements, and changes that\n"
                             "                         only the development database has\n"
                             "      --ignore-dev       with --check, do not compare the development database\n"
                             "      --prune            drop the generated entries that allowed.sql lacks\n"
                             "      --will-prune       keep those entries, but let the files break them\n"
                             "      --allow-breaking FILE\n"
                             "                         apply this file even if it breaks listed requests\n"
                             "      --out-of-order     also apply files that sort before an applied one;\n"
                             "                         kalam dev accepts this option too\n"
                             "      new NAME           create a file, named by the UTC time\n"
                             "      baseline FILE      mark the files up to FILE as applied; run none of them\n"
                             "      status, --dry-run  list the applied and pending files, and change nothing\n"
                             "      resolve done|retry skip or repeat an interrupted or reverted change\n"
                             "\n"
                             "kalam allow: write the declared queries to migrations/allowed.sql\n"
                             "\n"
                             "kalam import: load files or URLs into a table; - is standard input\n"
                             "      --format FORMAT    csv, tsv, json, jsonl, parquet or text (PostgreSQL's\n"
                             "                         COPY format); the default depends on the extension\n"
                             "      --create TYPE      create the table from the file; TYPE is shared, or\n"
                             "                         user for a table with separate rows per user\n"
                             "      --yes              create the table without asking for confirmation\n"
                             "      --as USER          import the rows as this user\n"
                             "      --skip-existing    skip rows whose primary key already exists\n"
                             "      --history          import old rows without triggers, quotas or workers;\n"
                             "                         requires the role dba or system\n"
                             "      --continue ID      resume an interrupted import\n"
                             "      --delimiter CHAR   CSV delimiter (default: detected)\n"
                             "      --encoding NAME    character encoding, such as WIN1252 or LATIN1 (default\n"
                             "                         UTF8; UTF-16 is detected by its byte order mark)\n"
                             "      --null TEXT        string that represents NULL in CSV (default empty)\n"
                             "      --no-header        the CSV file has no header line; list the columns\n"
                             "                         after the table name: \"chat.messages (id, body)\"\n"
                             "      --skip-lines N     number of lines above the header (default: detected)\n"
                             "      --empty-rows keep|skip\n"
                             "                         whether to import CSV rows that have no values\n"
                             "      --date-order ORDER dmy, mdy or ymd, for dates such as 03/04/2026\n"
                             "      --decimal point|comma\n"
                             "                         decimal separator, for numbers such as 1,234\n"
                             "      --time-unit [COLUMN=]UNIT\n"
                             "                         s, ms, us, ns, days or excel, for numeric times\n"
                             "      --replace-invalid  replace U+0000 and unpaired surrogates with U+FFFD\n"
                             "      --array PATH       member of a JSON object that contains the rows\n"
                             "      --rename NAME=COLUMN\n"
                             "                         import a column of the file into this column\n"
                             "      --skip-column NAME omit a column of the file; '*' omits all that the\n"
                             "                         table lacks\n"
                             "\n"
                             "kalam export: write a table or a query result to a file; - is standard output\n"
                             "  Accepts --format, --as, --delimiter, --null and --no-header, like import.\n"
                             "      --all-users        export the rows of all users, with the column _user\n"
                             "      --spreadsheet      prefix text that a spreadsheet would run as a\n"
                             "                         formula with an apostrophe\n"
                             "      --without-files    accept omitting the content of files and documents\n"
                             "\n"
                             "kalam dump: write users, tables, rows, views and topics as an SQL script\n"
                             "  -o, --output FILE      write to FILE instead of standard output\n"
                             "      --postgres         write a script for PostgreSQL, to be run with psql\n"
                             "      --without-files    accept omitting the content of files and documents\n"
                             "      --without-system-rows\n"
                             "                         accept that a dba cannot read root's private rows\n"
                             "\n"
                             "kalam types: generate type definitions for tables and queries\n"
                             "      --format FORMAT    ts, python or json-schema (default ts)\n"
                             "  -o, --output FILE      write to FILE, but only if its contents would change\n"
                             "      --namespace NAME   include only the tables of this namespace\n"
                             "      --bigint TYPE      map BIGINT to string (default), bigint or number\n"
                             "      --queries PATTERN  include the queries in these files, e.g. 'src/**/*.ts'\n"
                             "      --query-namespace NAME\n"
                             "                         namespace of the unqualified names in those queries\n"
                             "      --watch            regenerate after every change, until Ctrl+C\n"
                             "\n"
                             "kalam ui: open the web console as root; run this on the server's machine\n"
                             "\n"
                             "kalam token: manage tokens that give an agent access to one user's data\n"
                             "      --for USER         user the token acts for (default: the current user)\n"
                             "      --scope LIST       any of read, write, write:shared, define and topic,\n"
                             "                         separated by commas\n"
                             "      --expires TIME     lifetime of the token, such as 12h, 30d or never\n"
                             "      --namespace NAME   the only namespace that the agent can access\n"
                             "      --max-reads N      maximum number of rows read per hour\n"
                             "      --max-writes N     maximum number of rows written per hour\n"
                             "\n"
                             "kalam show-users: list all accounts, with the rows and bytes that each stores\n"
                             "\n"
                             "kalam show-storage: show the size of each table, or of one user's rows in it\n"
                             "\n"
                             "kalam delete-user: drop an account; its data is erased after the grace period\n"
                             "      --immediately      erase the data now; this cannot be undone\n"
                             "\n"
                             "USER is a user id or an email address.\n"
                             "\n"
                             "kalam mcp: run an MCP server on standard input and output, for clients that\n"
                             "launch a program. Set KALAMDB_TOKEN to the agent's token.\n"
                             "\n"
                             "kalam cluster: list the nodes of the cluster. \"can-stop ID\" fails and prints the\n"
                             "reason if that node cannot be stopped safely. Any other arguments are run as a\n"
                             "CLUSTER statement.\n"
                             "\n"
                             "General options:\n"
                             "  -v, --version          print the version and exit\n"
                             "  -h, --help             print this help and exit\n"
                             "\n"
                             "Exit status: 0 on success, 1 on failure, 2 on a usage error, 130 if interrupted.\n"
                             "At the prompt, type \\? for a list of commands.\n";

enum {
    OPT_USER = 256,
    OPT_PASSWORD,
    OPT_TOKEN,
    OPT_PROVIDER,
    OPT_CALLBACK_PORT,
    OPT_FORMAT,
    OPT_JSON,
    OPT_JSONL,
    OPT_CSV,
    OPT_NO_COLOR,
    OPT_TIMEOUT,
    OPT_SUBSCRIBE,
    OPT_SUBSCRIPTION_TIMEOUT,
    OPT_CONSUME,
    OPT_GROUP,
    OPT_FROM,
    OPT_CONSUME_LIMIT,
    OPT_NAMESPACE,
    OPT_BIGINT,
    OPT_POSTGRES,
    OPT_QUERIES,
    OPT_WATCH,
    OPT_CREATE,
    OPT_YES,
    OPT_AS,
    OPT_SKIP_EXISTING,
    OPT_HISTORY,
    OPT_CONTINUE,
    OPT_DELIMITER,
    OPT_ENCODING,
    OPT_NULL,
    OPT_NO_HEADER,
    OPT_SKIP_LINES,
    OPT_EMPTY_ROWS,
    OPT_DATE_ORDER,
    OPT_DECIMAL,
    OPT_TIME_UNIT,
    OPT_REPLACE_INVALID,
    OPT_ARRAY,
    OPT_RENAME,
    OPT_SKIP_COLUMN,
    OPT_ALL_USERS,
    OPT_SPREADSHEET,
    OPT_WITHOUT_FILES,
    OPT_WITHOUT_SYSTEM_ROWS,
    OPT_FOR,
    OPT_SCOPE,
    OPT_EXPIRES,
    OPT_MAX_READS,
    OPT_MAX_WRITES,
    OPT_IMMEDIATELY,
    OPT_TEMPLATE,
    OPT_RESET,
    OPT_TEST,
    OPT_CHECK,
    OPT_OUT_OF_ORDER,
    OPT_LISTED,
    OPT_PRUNE,
    OPT_WILL_PRUNE,
    OPT_ALLOW_BREAKING,
    OPT_IGNORE_DEV,
    OPT_QUERY_NAMESPACE,
    OPT_DRY_RUN
};

static const struct option long_options[] = {
    {"url", required_argument, NULL, 'u'},
    {"host", required_argument, NULL, 'H'},
    {"port", required_argument, NULL, 'p'},
    {"user", required_argument, NULL, OPT_USER},
    {"password", required_argument, NULL, OPT_PASSWORD},
    {"token", required_argument, NULL, OPT_TOKEN},
    {"provider", required_argument, NULL, OPT_PROVIDER},
    {"callback-port", required_argument, NULL, OPT_CALLBACK_PORT},
    {"command", required_argument, NULL, 'c'},
    {"file", required_argument, NULL, 'f'},
    {"format", required_argument, NULL, OPT_FORMAT},
    {"json", no_argument, NULL, OPT_JSON},
    {"jsonl", no_argument, NULL, OPT_JSONL},
    {"csv", no_argument, NULL, OPT_CSV},
    {"no-color", no_argument, NULL, OPT_NO_COLOR},
    {"timeout", required_argument, NULL, OPT_TIMEOUT},
    {"subscribe", required_argument, NULL, OPT_SUBSCRIBE},
    {"subscription-timeout", required_argument, NULL, OPT_SUBSCRIPTION_TIMEOUT},
    {"consume", required_argument, NULL, OPT_CONSUME},
    {"group", required_argument, NULL, OPT_GROUP},
    {"from", required_argument, NULL, OPT_FROM},
    {"consume-limit", required_argument, NULL, OPT_CONSUME_LIMIT},
    {"output", required_argument, NULL, 'o'},
    {"namespace", required_argument, NULL, OPT_NAMESPACE},
    {"postgres", no_argument, NULL, OPT_POSTGRES},
    {"bigint", required_argument, NULL, OPT_BIGINT},
    {"queries", required_argument, NULL, OPT_QUERIES},
    {"watch", no_argument, NULL, OPT_WATCH},
    {"create", required_argument, NULL, OPT_CREATE},
    {"yes", no_argument, NULL, OPT_YES},
    {"as", required_argument, NULL, OPT_AS},
    {"skip-existing", no_argument, NULL, OPT_SKIP_EXISTING},
    {"history", no_argument, NULL, OPT_HISTORY},
    {"continue", required_argument, NULL, OPT_CONTINUE},
    {"delimiter", required_argument, NULL, OPT_DELIMITER},
    {"encoding", required_argument, NULL, OPT_ENCODING},
    {"null", required_argument, NULL, OPT_NULL},
    {"no-header", no_argument, NULL, OPT_NO_HEADER},
    {"skip-lines", required_argument, NULL, OPT_SKIP_LINES},
    {"empty-rows", required_argument, NULL, OPT_EMPTY_ROWS},
    {"date-order", required_argument, NULL, OPT_DATE_ORDER},
    {"decimal", required_argument, NULL, OPT_DECIMAL},
    {"time-unit", required_argument, NULL, OPT_TIME_UNIT},
    {"replace-invalid", no_argument, NULL, OPT_REPLACE_INVALID},
    {"array", required_argument, NULL, OPT_ARRAY},
    {"rename", required_argument, NULL, OPT_RENAME},
    {"skip-column", required_argument, NULL, OPT_SKIP_COLUMN},
    {"all-users", no_argument, NULL, OPT_ALL_USERS},
    {"spreadsheet", no_argument, NULL, OPT_SPREADSHEET},
    {"without-files", no_argument, NULL, OPT_WITHOUT_FILES},
    {"without-system-rows", no_argument, NULL, OPT_WITHOUT_SYSTEM_ROWS},
    {"for", required_argument, NULL, OPT_FOR},
    {"scope", required_argument, NULL, OPT_SCOPE},
    {"expires", required_argument, NULL, OPT_EXPIRES},
    {"max-reads", required_argument, NULL, OPT_MAX_READS},
    {"max-writes", required_argument, NULL, OPT_MAX_WRITES},
    {"immediately", no_argument, NULL, OPT_IMMEDIATELY},
    {"template", required_argument, NULL, OPT_TEMPLATE},
    {"reset", no_argument, NULL, OPT_RESET},
    {"test", no_argument, NULL, OPT_TEST},
    {"check", no_argument, NULL, OPT_CHECK},
    {"out-of-order", no_argument, NULL, OPT_OUT_OF_ORDER},
    {"listed", no_argument, NULL, OPT_LISTED},
    {"prune", no_argument, NULL, OPT_PRUNE},
    {"will-prune", no_argument, NULL, OPT_WILL_PRUNE},
    {"allow-breaking", required_argument, NULL, OPT_ALLOW_BREAKING},
    {"ignore-dev", no_argument, NULL, OPT_IGNORE_DEV},
    {"query-namespace", required_argument, NULL, OPT_QUERY_NAMESPACE},
    {"dry-run", no_argument, NULL, OPT_DRY_RUN},
    {"version", no_argument, NULL, 'v'},
    {"help", no_argument, NULL, 'h'},
    {0},
};

bool kl_cli__format_parse(const char *name, enum kl_cli_format *ret) {
    for (enum kl_cli_format f = KL_CLI_TABLE; f <= KL_CLI_CSV; f++) {
        if (strcmp(name, kl_cli__format_name(f)) == 0) {
            *ret = f;
            return true;
        }
    }
    return false;
}

const char *kl_cli__format_name(enum kl_cli_format format) {
    static const char *const names[] = {"table", "json", "jsonl", "csv"};
    return names[format];
}

static enum kl_rc parse_seconds(const char *name, int *ret_ms, struct kl_err *err) {
    double seconds = 0;
    if (!kl_parse_double(kl_slice_str(optarg), &seconds) || !(seconds >= 0 && seconds <= INT_MAX / 1000)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s requires a number of seconds, not \"%s\"", name, optarg);
    }
    *ret_ms = seconds > 0 && seconds < 0.001 ? 1 : (int)(seconds * 1000);
    return KL_OK;
}

static enum kl_rc parse_port(const char *name, int *ret, struct kl_err *err) {
    int64_t port = 0;
    if (!kl_parse_i64(kl_slice_str(optarg), &port) || port < 1 || port > 65535) {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s requires a number from 1 to 65535, not \"%s\"", name, optarg);
    }
    *ret = (int)port;
    return KL_OK;
}

static enum kl_rc parse_limit(const char *name, const char *unit, int64_t *ret, struct kl_err *err) {
    if (!kl_parse_i64(kl_slice_str(optarg), ret) || *ret <= 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s requires a positive number of %s, not \"%s\"", name, unit, optarg);
    }
    return KL_OK;
}

static enum kl_rc parse_from(const char **ret, struct kl_err *err) {
    int64_t offset;
    *ret = optarg;
    bool valid = strcmp(optarg, "earliest") == 0 || strcmp(optarg, "latest") == 0 ||
                 (optarg[0] >= '0' && optarg[0] <= '9' && kl_parse_i64(kl_slice_str(optarg), &offset));
    if (!valid) {
        return kl_fail(err, KL_E_INVALID_INPUT, "--from must be earliest, latest or an offset, not \"%s\"", optarg);
    }
    return KL_OK;
}

static enum kl_rc add_run(struct kl_cli_options *o, bool is_file, struct kl_err *err) {
    if (o->n_runs == KL_LEN(o->runs)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "too many --command and --file options (maximum %zu)", KL_LEN(o->runs));
    }
    o->runs[o->n_runs].text = optarg;
    o->runs[o->n_runs++].is_file = is_file;
    return KL_OK;
}

/* Searches a NULL-terminated list for `name`. Returns true if it is found, and stores its index in *ret. */
static bool find_name(const char *const *names, const char *name, int *ret) {
    int i = 0;
    while (names[i] != NULL && strcmp(names[i], name) != 0) {
        i++;
    }
    *ret = i;
    return names[i] != NULL;
}

bool kl_cli__types_format(const char *name, enum kl_types_format *ret) {
    static const char *const names[] = {"ts", "json-schema", "python", NULL};
    int at;
    if (!find_name(names, name, &at)) {
        return false;
    }
    *ret = (enum kl_types_format)at;
    return true;
}

/* Applies an option of import, export or dump. */
static enum kl_rc apply_copy_option(struct kl_copy_options *c, int which, struct kl_err *err) {
    const struct option *option = long_options;
    while (option->val != which) {
        option++;
    }
    return kl_cli__copy_option(c, option->name, optarg, err);
}

/* Returns the name of the subcommand if it has only one output format, and otherwise NULL. */
static const char *fixed_format_command(const struct kl_cli_options *o) {
    if (o->copy.mode == KL_COPY_DUMP) {
        return "dump";
    }
    if (o->n_cluster > 1 && strcmp(o->cluster[1], "can-stop") == 0) {
        return "cluster can-stop";
    }
    if (o->ui) {
        return "ui";
    }
    return o->mcp ? "mcp" : NULL;
}

/* Applies --format, --json, --jsonl or --csv. Called after all arguments have been read, because the meaning of these
 * options depends on the subcommand, which may follow them. */
static enum kl_rc apply_format(struct kl_cli_options *o, struct kl_err *err) {
    const char *name = o->format_name, *fixed = fixed_format_command(o);
    if (name == NULL) {
        return KL_OK;
    }
    if (fixed != NULL) {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s does not accept --format, --json, --jsonl or --csv", fixed);
    }
    if (o->has_format_flag && (o->copy.mode != KL_COPY_NOTHING || o->types.wanted)) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "import, export and types accept --format, but not --json, --jsonl or --csv");
    }
    if (o->copy.mode != KL_COPY_NOTHING) {
        return kl_cli__copy_option(&o->copy, "format", name, err);
    }
    if (o->types.wanted) {
        if (strcmp(name, "drizzle") == 0) {
            return kl_fail(
                err, KL_E_INVALID_INPUT, "to generate a Drizzle schema, run kalamdb-orm from the package @kalamdb/orm");
        }
        if (!kl_cli__types_format(name, &o->types.format)) {
            return kl_fail(err, KL_E_INVALID_INPUT, "--format must be ts, python or json-schema, not \"%s\"", name);
        }
        return KL_OK;
    }
    if (!kl_cli__format_parse(name, &o->format)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "--format must be table, json, jsonl or csv, not \"%s\"", name);
    }
    return KL_OK;
}

static enum kl_rc set_format_flag(struct kl_cli_options *o, const char *name) {
    o->format_name = name;
    o->has_format_flag = true;
    return KL_OK;
}

static enum kl_rc parse_bigint(const char **ret, struct kl_err *err) {
    static const char *const names[] = {"string", "bigint", "number", NULL};
    int at;
    *ret = optarg;
    if (!find_name(names, optarg, &at)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "--bigint must be string, bigint or number, not \"%s\"", optarg);
    }
    return KL_OK;
}

static enum kl_rc add_queries(struct kl_types_options *t, struct kl_err *err) {
    if (t->n_queries == KL_LEN(t->queries)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "too many --queries options (maximum %zu)", KL_LEN(t->queries));
    }
    t->queries[t->n_queries++] = optarg;
    return KL_OK;
}

/* Applies one option returned by getopt_long. Its value, if any, is in optarg. */
static enum kl_rc apply_option(struct kl_cli_options *o, int which, struct kl_err *err) {
    switch (which) {
    case 'u':
        o->url = optarg;
        return KL_OK;
    case 'H':
        o->host = optarg;
        return KL_OK;
    case 'p':
        return parse_port("--port", &o->port, err);
    case 'c':
        return add_run(o, false, err);
    case 'f':
        return add_run(o, true, err);
    case 'v':
        o->version = true;
        return KL_OK;
    case OPT_USER:
        o->user = optarg;
        return KL_OK;
    case OPT_PASSWORD:
        o->password = optarg;
        return KL_OK;
    case OPT_TOKEN:
        o->token = optarg;
        return KL_OK;
    case OPT_PROVIDER:
        o->provider = optarg;
        return KL_OK;
    case OPT_CALLBACK_PORT:
        return parse_port("--callback-port", &o->callback_port, err);
    case OPT_JSON:
        return set_format_flag(o, "json");
    case OPT_JSONL:
        return set_format_flag(o, "jsonl");
    case OPT_CSV:
        return set_format_flag(o, "csv");
    case OPT_NO_COLOR:
        o->no_color = true;
        return KL_OK;
    case OPT_TIMEOUT:
        return parse_seconds("--timeout", &o->timeout_ms, err);
    case OPT_SUBSCRIBE:
        o->subscribe = optarg;
        return KL_OK;
    case OPT_SUBSCRIPTION_TIMEOUT:
        return parse_seconds("--subscription-timeout", &o->subscription_timeout_ms, err);
    case OPT_CONSUME:
        o->consume = optarg;
        return KL_OK;
    case OPT_GROUP:
        o->group = optarg;
        return KL_OK;
    case OPT_FROM:
        return parse_from(&o->from, err);
    case OPT_CONSUME_LIMIT:
        return parse_limit("--consume-limit", "messages", &o->consume_limit, err);
    case OPT_FOR:
        o->agent.user = optarg;
        return KL_OK;
    case OPT_SCOPE:
        o->agent.scope = optarg;
        return KL_OK;
    case OPT_EXPIRES:
        o->agent.expires = optarg;
        return KL_OK;
    case OPT_MAX_READS:
        return parse_limit("--max-reads", "rows", &o->agent.max_reads, err);
    case OPT_MAX_WRITES:
        return parse_limit("--max-writes", "rows", &o->agent.max_writes, err);
    case OPT_IMMEDIATELY:
        o->users.immediately = true;
        return KL_OK;
    case OPT_TEMPLATE:
        o->project.template_name = optarg;
        return KL_OK;
    case OPT_RESET:
        o->project.reset = true;
        return KL_OK;
    case OPT_TEST:
        o->project.test = true;
        return KL_OK;
    case OPT_OUT_OF_ORDER:
        o->project.out_of_order = true;
        return KL_OK;
    case OPT_LISTED:
        o->project.listed = true;
        return KL_OK;
    case OPT_PRUNE:
        o->project.prune = true;
        return KL_OK;
    case OPT_WILL_PRUNE:
        o->project.will_prune = true;
        return KL_OK;
    case OPT_ALLOW_BREAKING:
        if (o->project.n_breaking == KL_LEN(o->project.breaking)) {
            return kl_fail(
                err, KL_E_INVALID_INPUT, "too many --allow-breaking options (maximum %zu)", o->project.n_breaking);
        }
        o->project.breaking[o->project.n_breaking++] = optarg;
        return KL_OK;
    case OPT_IGNORE_DEV:
        o->project.ignore_dev = true;
        return KL_OK;
    case OPT_QUERY_NAMESPACE:
        o->types.query_namespace = optarg;
        return KL_OK;
    case OPT_CHECK:
        o->project.check = true;
        return KL_OK;
    case OPT_DRY_RUN:
        o->project.dry_run = true;
        return KL_OK;
    case 'h':
        o->help = true;
        return KL_OK;
    case OPT_FORMAT:
        o->format_name = optarg;
        return KL_OK;
    case 'o':
        o->types.output = optarg;
        return KL_OK;
    case OPT_NAMESPACE:
        o->types.namespace_id = optarg;
        return KL_OK;
    case OPT_POSTGRES:
        o->copy.postgres = true;
        return KL_OK;
    case OPT_SPREADSHEET:
        o->copy.for_spreadsheet = true;
        return KL_OK;
    case OPT_BIGINT:
        return parse_bigint(&o->types.bigint, err);
    case OPT_QUERIES:
        return add_queries(&o->types, err);
    case OPT_WATCH:
        o->types.watch = true;
        return KL_OK;
    default:
        return apply_copy_option(&o->copy, which, err);
    }
}

/* Returns an error if general options conflict with each other or with the subcommand. */
static enum kl_rc check_conflicts(const struct kl_cli_options *o, struct kl_err *err) {
    const char *text = NULL;
    const struct kl_types_options *t = &o->types;
    size_t runs = (o->n_runs > 0) + (o->subscribe != NULL) + (o->consume != NULL);
    if ((t->wanted || o->ui || o->n_cluster > 0 || o->copy.mode != KL_COPY_NOTHING) && runs > 0) {
        text = "types, ui, cluster, import, export and dump do not accept statements";
    } else if (o->ui && (o->user || o->token || o->provider)) {
        text = "ui only logs in as root on the server's machine; to log in as another user, open /ui on the server";
    } else if (!t->wanted && ((t->output && o->copy.mode != KL_COPY_DUMP) || (t->namespace_id && !o->agent.wanted) ||
                                 t->bigint || t->n_queries > 0 || t->watch)) {
        text = "--output, --namespace, --bigint, --queries and --watch are options of kalam types";
    } else if (t->query_namespace && t->n_queries == 0) {
        text = "--query-namespace requires kalam types --queries";
    } else if (o->copy.postgres && o->copy.mode != KL_COPY_DUMP) {
        text = "--postgres is an option of kalam dump";
    } else if (o->copy.without_system_rows && o->copy.mode != KL_COPY_DUMP) {
        text = "--without-system-rows is an option of kalam dump";
    } else if (o->copy.without_files && o->copy.mode != KL_COPY_DUMP && o->copy.mode != KL_COPY_EXPORT) {
        text = "--without-files is an option of kalam export and dump";
    } else if (o->copy.all_users && o->copy.mode != KL_COPY_EXPORT) {
        text = "--all-users is an option of kalam export";
    } else if (o->copy.for_spreadsheet && o->copy.mode != KL_COPY_EXPORT) {
        text = "--spreadsheet is an option of kalam export";
    } else if (t->wanted && t->format != KL_TYPES_TS && t->n_queries > 0) {
        text = "--queries requires --format ts";
    } else if (t->format == KL_TYPES_PYTHON && t->bigint) {
        text = "--bigint cannot be combined with --format python";
    } else if (t->wanted && t->watch && !t->output) {
        text = "--watch requires --output";
    } else if (o->url && (o->host || o->port)) {
        text = "--url cannot be combined with --host or --port";
    } else if (runs > 1) {
        text = "--subscribe and --consume cannot be combined with each other, --command or --file";
    } else if (!o->consume && (o->group || o->from || o->consume_limit > 0)) {
        text = "--group, --from and --consume-limit require --consume";
    } else if (o->token && o->user) {
        text = "--token cannot be combined with --user";
    } else if (o->provider && (o->token || o->user)) {
        text = "--provider cannot be combined with --user or --token";
    } else if (o->callback_port && !o->provider) {
        text = "--callback-port requires --provider";
    } else if (o->password && !o->user) {
        text = "--password requires --user";
    }
    return text ? kl_fail(err, KL_E_INVALID_INPUT, "%s", text) : KL_OK;
}

/* Validates the options and arguments of `kalam token` and `kalam mcp`. */
static enum kl_rc check_agent(const struct kl_cli_options *o, struct kl_err *err) {
    const struct kl_token_options *a = &o->agent;
    const char *text = NULL;
    if ((a->wanted || o->mcp) && (o->n_runs > 0 || o->subscribe || o->consume)) {
        text = "token and mcp do not accept statements";
    } else if (o->mcp && (o->user || o->provider)) {
        text = "mcp does not accept --user or --provider; set KALAMDB_TOKEN to an agent token";
    } else if (a->wanted && a->verb == KL_TOKEN_NO_VERB) {
        text = "token requires create, list or drop";
    } else if (a->verb == KL_TOKEN_DROP && a->name == NULL) {
        text = "token drop requires the name or id of a token";
    } else if (a->user && !a->wanted) {
        text = "--for is an option of kalam token";
    } else if (a->verb != KL_TOKEN_CREATE &&
               (a->scope || a->expires || a->max_reads || a->max_writes || (a->wanted && o->types.namespace_id))) {
        text = "--scope, --expires, --namespace, --max-reads and --max-writes are options of kalam token create";
    }
    return text ? kl_fail(err, KL_E_INVALID_INPUT, "%s", text) : KL_OK;
}

static enum kl_rc check_users(const struct kl_cli_options *o, struct kl_err *err) {
    const struct kl_users_options *u = &o->users;
    if (u->command != KL_USERS_NOTHING && (o->n_runs > 0 || o->subscribe || o->consume)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "show-users, show-storage and delete-user do not accept statements");
    }
    if (u->command == KL_USERS_DELETE && u->user == NULL) {
        return kl_fail(err, KL_E_INVALID_INPUT, "delete-user requires a user id or an email address");
    }
    if (u->immediately && u->command != KL_USERS_DELETE) {
        return kl_fail(err, KL_E_INVALID_INPUT, "--immediately requires delete-user");
    }
    return KL_OK;
}

static bool is_migrate_subcommand(const struct kl_project_options *p) {
    if (p->n_words == 1 && !p->check) {
        return strcmp(p->words[0], "status") == 0;
    }
    if (p->n_words != 2 || p->check || p->dry_run) {
        return false;
    }
    bool is_outcome = strcmp(p->words[1], "done") == 0 || strcmp(p->words[1], "retry") == 0;
    return strcmp(p->words[0], "new") == 0 || strcmp(p->words[0], "baseline") == 0 ||
           (strcmp(p->words[0], "resolve") == 0 && is_outcome);
}

/* Validates the options and arguments of init, dev, migrate and allow. */
static enum kl_rc check_project(const struct kl_cli_options *o, struct kl_err *err) {
    const struct kl_project_options *p = &o->project;
    bool is_local = p->command != KL_PROJECT_NOTHING && (p->command != KL_PROJECT_MIGRATE || p->check);
    bool accepts_port = p->command == KL_PROJECT_DEV && !p->test;
    const char *text = NULL;
    if (p->command != KL_PROJECT_NOTHING && (o->n_runs > 0 || o->subscribe || o->consume || o->format_name)) {
        text = "init, dev, migrate and allow do not accept statements or output formats";
    } else if (p->template_name && p->command != KL_PROJECT_INIT) {
        text = "--template is an option of kalam init";
    } else if ((p->reset || p->test) && p->command != KL_PROJECT_DEV) {
        text = "--reset and --test are options of kalam dev";
    } else if (p->out_of_order && p->command != KL_PROJECT_MIGRATE && p->command != KL_PROJECT_DEV) {
        text = "--out-of-order is an option of kalam migrate and kalam dev";
    } else if (p->reset && p->test) {
        text = "--reset cannot be combined with --test";
    } else if (p->check && p->command != KL_PROJECT_MIGRATE) {
        text = "--check is an option of kalam migrate";
    } else if (p->listed && !p->test) {
        text = "--listed is an option of kalam dev --test";
    } else if (p->ignore_dev && !p->check) {
        text = "--ignore-dev is an option of kalam migrate --check";
    } else if (p->dry_run && (p->command != KL_PROJECT_MIGRATE || p->check)) {
        text = "--dry-run is an option of kalam migrate, and cannot be combined with --check";
    } else if (p->prune && (p->command != KL_PROJECT_MIGRATE || p->check || p->dry_run || p->n_words > 0)) {
        text = "--prune is an option of kalam migrate when it applies the files";
    } else if (p->will_prune && (p->command != KL_PROJECT_MIGRATE || p->check || p->dry_run)) {
        text = "--will-prune is an option of kalam migrate when it applies the files";
    } else if (p->n_breaking > 0 && p->command != KL_PROJECT_MIGRATE) {
        text = "--allow-breaking is an option of kalam migrate";
    } else if (is_local && (o->url || o->host || o->user || o->token || o->provider || (o->port && !accepts_port))) {
        text = "init, dev, allow and migrate --check do not connect to an existing server";
    } else if (p->command == KL_PROJECT_MIGRATE && p->n_words > 0 && !is_migrate_subcommand(p)) {
        text = "migrate accepts one of --check, new NAME, status, baseline FILE, resolve done and resolve retry";
    }
    return text ? kl_fail(err, KL_E_INVALID_INPUT, "%s", text) : KL_OK;
}

/* Handles `kalam query SQL`, `kalam subscribe SQL` and `kalam connect [URL]`, which are aliases for --command,
 * --subscribe and --url. Returns true if `word` is one of these subcommands or its argument. */
static bool parse_alias(struct kl_cli_options *o, const char *word) {
    if (o->pending_argument != NULL) {
        *o->pending_argument = word;
        o->pending_argument = NULL;
        return true;
    }
    if (strcmp(word, "query") == 0 && o->n_runs < KL_LEN(o->runs)) {
        o->pending_argument = &o->runs[o->n_runs++].text;
    } else if (strcmp(word, "subscribe") == 0) {
        o->pending_argument = &o->subscribe;
    } else if (strcmp(word, "connect") == 0) {
        o->pending_argument = &o->url;
    }
    return o->pending_argument != NULL;
}

static bool parse_token_argument(struct kl_token_options *a, const char *word) {
    static const char *const verbs[] = {"create", "list", "drop", NULL};
    int at;
    if (a->verb == KL_TOKEN_NO_VERB && find_name(verbs, word, &at)) {
        a->verb = (enum kl_token_verb)(KL_TOKEN_CREATE + at);
        return true;
    }
    bool is_name = (a->verb == KL_TOKEN_CREATE || a->verb == KL_TOKEN_DROP) && a->name == NULL;
    a->name = is_name ? word : a->name;
    return is_name;
}

/* Parses one positional argument: the subcommand show-users, show-storage or delete-user, or the user that follows
 * show-storage or delete-user. Returns false for any other word. */
static bool parse_users_argument(struct kl_users_options *u, const char *word) {
    static const char *const commands[] = {"show-users", "show-storage", "delete-user", NULL};
    int at;
    if (u->command == KL_USERS_NOTHING && find_name(commands, word, &at)) {
        u->command = (enum kl_users_command)(KL_USERS_SHOW + at);
        return true;
    }
    if ((u->command == KL_USERS_STORAGE || u->command == KL_USERS_DELETE) && u->user == NULL) {
        u->user = word;
        return true;
    }
    return false;
}

/* Parses the subcommand init, dev, migrate or allow, or one of its arguments. Returns false for any other word. */
static bool parse_project_argument(struct kl_project_options *p, const char *word) {
    static const char *const commands[] = {"init", "dev", "migrate", "allow", NULL};
    static const size_t words_max[] = {[KL_PROJECT_INIT] = 1, [KL_PROJECT_MIGRATE] = 2, [KL_PROJECT_ALLOW] = 0};
    int at;
    if (p->command == KL_PROJECT_NOTHING && find_name(commands, word, &at)) {
        p->command = (enum kl_project_command)(KL_PROJECT_INIT + at);
        return true;
    }
    if (p->n_words == words_max[p->command] || word[0] == '\0') {
        return false;
    }
    p->words[p->n_words++] = word;
    return true;
}

/* Handles a positional argument, which is a subcommand or one of its operands. Returns false if the argument is
 * unexpected, or if it is NULL, which marks the end of argv. */
static bool parse_positional(struct kl_cli_options *o, char *const *argument) {
    struct kl_copy_options *c = &o->copy;
    const char *word = *argument;
    if (word != NULL && c->mode != KL_COPY_NOTHING) {
        return kl_cli__copy_argument(c, argument);
    }
    if (!word || o->types.wanted || o->ui || o->mcp) {
        return false;
    }
    if (o->agent.wanted) {
        return parse_token_argument(&o->agent, word);
    }
    if (o->users.command != KL_USERS_NOTHING) {
        return parse_users_argument(&o->users, word);
    }
    if (o->project.command != KL_PROJECT_NOTHING) {
        return parse_project_argument(&o->project, word);
    }
    if (o->n_cluster > 0 || (o->pending_argument == NULL && strcmp(word, "cluster") == 0)) {
        bool fits = o->n_cluster < KL_LEN(o->cluster);
        if (fits) {
            o->cluster[o->n_cluster++] = word;
        }
        return fits;
    }
    if (parse_alias(o, word) || parse_users_argument(&o->users, word) || parse_project_argument(&o->project, word)) {
        return true;
    }
    o->types.wanted = strcmp(word, "types") == 0;
    o->ui = strcmp(word, "ui") == 0;
    o->mcp = strcmp(word, "mcp") == 0;
    o->agent.wanted = strcmp(word, "token") == 0;
    if (strcmp(word, "import") == 0) {
        c->mode = KL_COPY_IMPORT;
    } else if (strcmp(word, "export") == 0) {
        c->mode = KL_COPY_EXPORT;
    } else if (strcmp(word, "dump") == 0) {
        c->mode = KL_COPY_DUMP;
    }
    return o->types.wanted || o->ui || o->mcp || o->agent.wanted || c->mode != KL_COPY_NOTHING;
}

enum kl_rc kl_cli__options_parse(int argc, char **argv, struct kl_cli_options *ret, struct kl_err *err) {
    struct kl_cli_options o = {0};
    optind = 0; /* setting optind to 0 also resets the internal state of getopt */
    opterr = 0;
    for (;;) {
        int at = optind ? optind : 1;
        int which = getopt_long(argc, argv, "+:u:H:p:c:f:o:vh", long_options, NULL);
        if (which == -1 && o.command == NULL && optind < argc && strcmp(argv[optind], "help") == 0) {
            o.help = true;
            optind++;
            continue;
        }
        if (which == -1 && parse_positional(&o, argv + optind)) {
            o.command = o.command != NULL ? o.command : argv[optind];
            optind++;
            continue;
        }
        if (which == -1) {
            break;
        }
        if (which == ':') {
            return kl_fail(err, KL_E_INVALID_INPUT, "option %s requires a value", argv[at]);
        }
        if (which == '?') {
            return kl_fail(err, KL_E_INVALID_INPUT, "unknown or ambiguous option %s", argv[at]);
        }
        KL_TRY(apply_option(&o, which, err));
    }
    if (optind < argc && o.agent.wanted && o.agent.verb == KL_TOKEN_NO_VERB) {
        return check_agent(&o, err);
    }
    if (optind < argc && o.help && o.command == NULL) {
        kl_auto_buf syntax = {0};
        kl_cli__words_help(argv + optind, &syntax);
        o.statement = syntax.len > 0 ? argv + optind : NULL;
        optind = syntax.len > 0 ? argc : optind;
    }
    const char *nearest = optind < argc && o.command == NULL ? kl_cli__nearest_command(argv[optind]) : NULL;
    if (nearest != NULL) {
        return kl_fail(err, KL_E_INVALID_INPUT, "unknown command \"%s\"; did you mean \"%s\"?", argv[optind], nearest);
    }
    if (optind < argc) {
        return kl_fail(err, KL_E_INVALID_INPUT, "unexpected argument \"%s\"", argv[optind]);
    }
    if (o.pending_argument != NULL && o.pending_argument != &o.url && !o.help) {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s requires a statement",
            o.pending_argument == &o.subscribe ? "subscribe" : "query");
    }
    o.pending_argument = NULL;
    if (!o.help && !o.version) {
        KL_TRY(apply_format(&o, err));
        KL_TRY(check_conflicts(&o, err));
        KL_TRY(check_agent(&o, err));
        KL_TRY(check_users(&o, err));
        KL_TRY(check_project(&o, err));
        KL_TRY(kl_cli__check_copy(&o.copy, err));
    }
    *ret = o;
    return KL_OK;
}
