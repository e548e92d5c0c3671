/* Parses and validates the options and arguments of `kalam import`, `kalam export` and `kalam dump`. Performs no
 * I/O. */
#include "cli/copy/internal.h"

#define ID_MAX 32

struct kl_slice kl_copy__path_of(const char *file) {
    return kl_slice(file, kl_cli__is_web_url(file) ? strcspn(file, "?#") : strlen(file));
}

/* Applies an option that describes the file. The forgiving reader validates it. */
static enum kl_rc describe_file(struct kl_copy_options *c, const char *name, const char *value, struct kl_err *err) {
    struct kl_copy_layout parsed = {0};
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    KL_TRY(kl_copy_layout_set(&parsed, kl_slice_str(name), kl_slice_str(value), &arena, err));
    if (parsed.has_format) {
        c->has_format = true;
        c->format = parsed.format;
    } else if (parsed.delimiter != '\0') {
        c->delimiter = parsed.delimiter;
    } else if (parsed.encoding != NULL || parsed.null_text != NULL) {
        *(parsed.encoding != NULL ? &c->encoding : &c->null_text) = value;
    } else if (c->n_settings == KL_LEN(c->settings)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "an import can have at most %zu options", KL_LEN(c->settings));
    } else {
        c->settings[c->n_settings].name = name;
        c->settings[c->n_settings++].value = value;
    }
    return KL_OK;
}

enum kl_rc kl_cli__copy_option(struct kl_copy_options *c, const char *name, const char *value, struct kl_err *err) {
    const struct {
        const char *name;
        bool *flag;
    } flags[] = {{"yes", &c->yes}, {"skip-existing", &c->skip_existing}, {"history", &c->is_history},
        {"no-header", &c->no_header}, {"all-users", &c->all_users}, {"without-files", &c->without_files},
        {"without-system-rows", &c->without_system_rows}};
    for (size_t i = 0; i < KL_LEN(flags); i++) {
        if (strcmp(name, flags[i].name) == 0) {
            *flags[i].flag = true;
            return KL_OK;
        }
    }
    if (strcmp(name, "as") == 0) {
        c->owner = value;
        return KL_OK;
    }
    if (strcmp(name, "create") == 0) {
        c->create = value;
        return strcmp(value, "shared") == 0 || strcmp(value, "user") == 0
                   ? KL_OK
                   : kl_fail(err, KL_E_INVALID_INPUT, "--create must be shared or user, not \"%s\"", value);
    }
    if (strcmp(name, "continue") == 0) {
        c->resume = value;
        return strlen(value) <= ID_MAX && strspn(value, "0123456789abcdef-") == strlen(value)
                   ? KL_OK
                   : kl_fail(err, KL_E_INVALID_INPUT,
                         "--continue requires the id printed by the interrupted import, not \"%s\"", value);
    }
    return describe_file(c, name, strcmp(name, "replace-invalid") == 0 ? "true" : value, err);
}

bool kl_cli__copy_argument(struct kl_copy_options *c, char *const *word) {
    if (c->mode == KL_COPY_IMPORT && c->file == NULL) {
        c->file = *word;
        c->files = word;
        c->n_files = 1;
    } else if (c->table == NULL) {
        c->table = *word;
    } else if (c->mode == KL_COPY_EXPORT && c->file == NULL) {
        c->file = *word;
    } else if (c->mode == KL_COPY_IMPORT && c->files[c->n_files] == c->table) { /* that argument was one more file */
        c->n_files++;
        c->table = *word;
    } else {
        return false;
    }
    return true;
}

/* Fails unless the format of a file is known. Sets c->format to it. */
static enum kl_rc check_format(struct kl_copy_options *c, const char *file, struct kl_err *err) {
    const struct kl_slice path = kl_copy__path_of(file);
    bool is_import = c->mode == KL_COPY_IMPORT;
    if (c->has_format ||
        (is_import ? kl_copy_source_format(path, c->no_header, &c->format) : kl_copy_format_of(path, &c->format))) {
        return KL_OK;
    }
    if (strcmp(file, "-") == 0) {
        file = is_import ? "standard input" : "standard output";
    }
    return kl_fail(err, KL_E_INVALID_INPUT,
        "%s: unknown file format; use a file extension or --format csv, tsv, json, jsonl, parquet or text", file);
}

enum kl_rc kl_cli__check_copy(struct kl_copy_options *c, struct kl_err *err) {
    if (c->mode != KL_COPY_IMPORT && c->n_settings > 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "--%s is an option of kalam import", c->settings[0].name);
    }
    bool has_import_options = c->create || c->yes || c->skip_existing || c->is_history || c->resume || c->encoding;
    if (c->mode == KL_COPY_NOTHING || c->mode == KL_COPY_DUMP) {
        if (has_import_options || c->owner || c->delimiter || c->null_text || c->no_header) {
            return kl_fail(err, KL_E_INVALID_INPUT,
                "--create, --yes, --as, --skip-existing, --history, --continue, --delimiter, --encoding, "
                "--null and --no-header are options of kalam import and export");
        }
        return KL_OK;
    }
    if (c->mode == KL_COPY_EXPORT && has_import_options) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "--create, --yes, --skip-existing, --history, --continue and --encoding are options of kalam import");
    }
    if (c->table == NULL || c->file == NULL) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            c->mode == KL_COPY_IMPORT ? "import requires a file and a table"
                                      : "export requires a table or query, and a file");
    }
    for (size_t i = 0; i < c->n_files && c->n_files > 1; i++) {
        if (strcmp(c->files[i], "-") == 0) {
            return kl_fail(err, KL_E_INVALID_INPUT, "standard input cannot be one of several files");
        }
        KL_TRY(check_format(c, c->files[i], err));
    }
    KL_TRY(check_format(c, c->file, err));
    c->no_header = c->no_header || (c->mode == KL_COPY_EXPORT && c->format == KL_COPY_TEXT);
    return KL_OK;
}
