/* Parses the command line of kalamdb-server and generates its --help text. Thread-safe. */
#include "server/config_internal.h"

static const char usage[] =
    "Usage: kalamdb-server [--config FILE] [--data DIR] [--listen HOST:PORT]\n"
    "       kalamdb-server FILE\n"
    "\n"
    "  --config FILE       read this TOML file (default: ./server.toml, ./config.toml, or\n"
    "                      server.toml in the executable's directory, if one exists)\n"
    "  --data DIR          data directory (storage.data_path)\n"
    "  --listen HOST:PORT  address to listen on (server.host, server.port); port 0 selects\n"
    "                      a free port; put an IPv6 address in brackets\n"
    "  --check             check the data directory of a stopped server for consistency,\n"
    "                      print any problems, and exit with status 0 if there are none\n"
    "  --accept-log-loss   let a stopped single server start without the commits that the\n"
    "                      end of its write-ahead log has lost, and exit\n"
    "  --verify-backup DIR\n"
    "                      read a backup as a restore would, print its contents, and exit\n"
    "                      with status 0 if it is complete and can be restored\n"
    "  --unseal FILE       decrypt a Parquet file, upload or export to standard output\n"
    "  --keyring DIR       keyring for --unseal and --verify-backup; requires the master key\n"
    "  --cluster-recover   make this server the only node of its cluster, print what may\n"
    "                      be lost, and exit; use it only if most servers are permanently\n"
    "                      lost, and stop all servers first\n"
    "  --from HOST:PORT    with --cluster-recover and an empty data directory: rebuild group 0\n"
    "                      of a sharded cluster from the server with this RPC address\n"
    "  --version           print the version and exit\n"
    "  --help              print this help and exit\n"
    "\n"
    "The command line overrides the environment, which overrides the file. Without any\n"
    "configuration, the server listens on 127.0.0.1:8080 and stores its data in ./data.\n";

struct option {
    const char *name;
    const char **value; /* receives the option's value; NULL if the option has none */
    enum kl_config_action action;
};

static const struct option *find_option(const struct option *options, size_t count, struct kl_slice name) {
    for (size_t i = 0; i < count; i++) {
        if (kl_slice_eq_str(name, options[i].name)) {
            return &options[i];
        }
    }
    return NULL;
}

enum kl_rc kl_config_args_parse(int argc, char *const *argv, struct kl_config_args *ret, struct kl_err *err) {
    struct kl_config_args args = {.action = KL_CONFIG_RUN};
    const struct option options[] = {
        {"--config", &args.config, KL_CONFIG_RUN},
        {"--data", &args.data_dir, KL_CONFIG_RUN},
        {"--listen", &args.listen, KL_CONFIG_RUN},
        {"--verify-backup", &args.backup, KL_CONFIG_RUN},
        {"--unseal", &args.unseal, KL_CONFIG_RUN},
        {"--keyring", &args.keyring, KL_CONFIG_RUN},
        {"--from", &args.from, KL_CONFIG_RUN},
        {"--help", NULL, KL_CONFIG_HELP},
        {"-h", NULL, KL_CONFIG_HELP},
        {"--check", NULL, KL_CONFIG_CHECK},
        {"--cluster-recover", NULL, KL_CONFIG_RECOVER},
        {"--accept-log-loss", NULL, KL_CONFIG_ACCEPT_LOG_LOSS},
        {"--child", NULL, KL_CONFIG_CHILD},
        {"--version", NULL, KL_CONFIG_VERSION},
        {"-V", NULL, KL_CONFIG_VERSION},
    };
    if (argc == 2 && argv[1][0] != '-' && argv[1][0] != '\0') {
        args.config = argv[1];
        argc = 1;
    }
    for (int i = 1; i < argc; i++) {
        size_t len = strcspn(argv[i], "=");
        const char *value = argv[i][len] == '=' ? argv[i] + len + 1 : NULL;
        const struct option *o = find_option(options, KL_LEN(options), kl_slice(argv[i], len));
        if (o == NULL || (o->value == NULL && value != NULL)) {
            return kl_fail(err, KL_E_INVALID_INPUT, "unknown argument %.200s; see kalamdb-server --help", argv[i]);
        }
        if (o->value == NULL) {
            args.action = o->action;
            continue;
        }
        if (*o->value != NULL) {
            return kl_fail(err, KL_E_INVALID_INPUT, "%s is given twice", o->name);
        }
        if (value == NULL && i + 1 < argc) {
            value = argv[++i];
        }
        if (value == NULL || value[0] == '\0') {
            return kl_fail(err, KL_E_INVALID_INPUT, "%s needs a value", o->name);
        }
        *o->value = value;
    }
    if (args.from != NULL && args.action != KL_CONFIG_RECOVER) {
        return kl_fail(err, KL_E_INVALID_INPUT, "--from requires --cluster-recover");
    }
    if (args.unseal != NULL && args.keyring == NULL) {
        return kl_fail(err, KL_E_INVALID_INPUT, "--unseal requires --keyring");
    }
    if (args.keyring != NULL && (args.unseal != NULL) == (args.backup != NULL)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "--keyring requires either --unseal or --verify-backup");
    }
    *ret = args;
    return KL_OK;
}

static void help_variable(struct kl_buf *out, const char *env, const char *key) {
    if (env[0] != '\0') {
        kl_buf_printf(out, "  %-48s %s\n", env, key);
    }
}

void kl_config_help(struct kl_buf *out) {
    size_t count;
    const struct kl_config_key *keys = kl_config_keys(&count);
    kl_buf_puts(out, usage);
    kl_buf_puts(out, "\nEnvironment variables and the keys that they set (an empty variable is ignored):\n");
    for (size_t i = 0; i < count; i++) {
        help_variable(out, keys[i].env, keys[i].key);
    }
    kl_buf_puts(out, "\nKeys of the configuration file and their defaults (see docs/server.toml.example):\n");
    for (size_t i = 0; i < count; i++) {
        kl_buf_printf(out, "  %-48s %s\n", keys[i].key, keys[i].def[0] != '\0' ? keys[i].def : "\"\"");
    }
}
