/* Implements `kalam init`, which writes an embedded template and the SDK packages. It never replaces a file. */
#include "assets/assets.h"
#include "cli/project.h"

#include <libgen.h>
#include <stdlib.h>

#define DEFAULT_TEMPLATE "assistant-typescript"

/* Writes the files whose paths start with `prefix` to `dir`, without that prefix. With `dry_run`, only checks that none
 * of them exists. Returns KL_E_NOT_FOUND if no path has the prefix. */
static enum kl_rc extract(
    const struct kl_asset *files, const char *prefix, const char *dir, bool dry_run, struct kl_err *err) {
    bool found = false;
    for (const struct kl_asset *file = files; file->path != NULL; file++) {
        if (strncmp(file->path, prefix, strlen(prefix)) != 0) {
            continue;
        }
        found = true;
        kl_autofree char *path = kl_xprintf("%s/%s", dir, file->path + strlen(prefix));
        if (kl_path_exists(path)) {
            kl_fail(err, KL_E_EXISTS, "file %s already exists", path);
            kl_err_hint(err, "Name a new directory, as in \"kalam init my-app\".");
            return KL_E_EXISTS;
        }
        if (!dry_run) {
            kl_autofree char *parent = kl_xstrdup(path);
            KL_TRY(kl_dir_create(dirname(parent), 0755, err));
            KL_TRY(kl_file_write_atomic(path, file->bytes, 0644, err));
        }
    }
    if (!found) {
        kl_fail(err, KL_E_NOT_FOUND, "template \"%.*s\" does not exist", (int)strlen(prefix) - 1, prefix);
        kl_err_hint(err, "The available templates are " DEFAULT_TEMPLATE ", assistant-python, team-chat and blank.");
        return KL_E_NOT_FOUND;
    }
    return KL_OK;
}

static enum kl_rc create_project(const char *name, const char *dir, struct kl_err *err) {
    kl_autofree char *prefix = kl_xprintf("%s/", name);
    kl_autofree char *vendor = kl_xprintf("%s/vendor", dir);
    KL_TRY(extract(kl_assets_templates, prefix, dir, true, err));
    KL_TRY(extract(kl_assets_sdk, "", vendor, true, err));
    KL_TRY(extract(kl_assets_templates, prefix, dir, false, err));
    return extract(kl_assets_sdk, "", vendor, false, err);
}

bool kl_project__init(struct kl_cli *cli) {
    const struct kl_project_options *o = &cli->options.project;
    const char *name = o->template_name != NULL ? o->template_name : DEFAULT_TEMPLATE;
    const char *dir = o->n_words > 0 ? o->words[0] : ".";
    struct kl_err err = {0};
    if (!kl_project__ok(cli, create_project(name, dir, &err), &err)) {
        return false;
    }
    printf("Created a project from the template %s. To start it, run:\n\n", name);
    if (o->n_words > 0) {
        printf("  cd %s\n", dir);
    }
    printf("  kalam dev\n");
    return true;
}
