/* Checks the source of a restore or verification, submits the jobs of backups, and parses their parameters. The
 * statements, the schedules and the jobs themselves share these functions. Most of them block. */
#include "admin/backup/backup.h"
#include "admin/backup/directory_internal.h"
#include "admin/backup/parts.h"
#include "admin/backup/peer.h"
#include "base/format.h"
#include "sql/plan/restore.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

#define AWAIT_NS 20000000

enum kl_rc kl__backup_location(struct kl_engine *e, struct kl__backup_location *ret, struct kl_err *err) {
    static const char *const forbidden[] = {"/etc", "/root", "/var/log"};
    static_assert(sizeof(ret->data) >= 4096, "realpath writes PATH_MAX bytes");
    if (e->options.data_dir == NULL || realpath(e->options.data_dir, ret->data) == NULL) {
        return kl_fail(err, KL_E_IO, "the data directory cannot be found: %s",
            e->options.data_dir != NULL ? strerror(errno) : "none is configured");
    }
    /* Relative paths start at the parent of the data directory, unless a backup directory is configured. */
    struct kl_slice base = kl_slice(ret->data, (size_t)(strrchr(ret->data, '/') - ret->data));
    if (e->options.backups_dir != NULL && e->options.backups_dir[0] != '\0') {
        base = kl_slice_str(e->options.backups_dir);
        while (base.len > 0 && base.ptr[base.len - 1] == '/') {
            base.len--;
        }
        if (e->options.backups_dir[0] != '/' || base.len >= sizeof(ret->base)) {
            return kl_fail(err, KL_E_INVALID_INPUT, "storage.backups_path must be an absolute path");
        }
    }
    snprintf(ret->base, sizeof(ret->base), "%.*s", KL_FMT(base));
    ret->rules = (struct kl_backup_rules){
        .base = ret->base, .forbidden = forbidden, .n_forbidden = KL_LEN(forbidden), .data = ret->data};
    return KL_OK;
}

const char *kl__backup_split_subject(const struct kl__job *job, struct kl_slice *ret_keyring) {
    const char *text = kl__job_subject(job);
    *ret_keyring = KL_S("");
    if (text[0] != '+') {
        return text;
    }
    *ret_keyring = kl_slice(text + 1, strcspn(text + 1, "\n"));
    return text + ret_keyring->len + 2;
}

struct kl__backup_subject kl__backup_subject(const struct kl__job *job) {
    const char *text = kl__backup_split_subject(job, &(struct kl_slice){0}), *end = strchr(text, '\n');
    KL_ASSERT(end != NULL);
    if (text[0] == '=') {
        return (struct kl__backup_subject){.users = kl_slice(text + 1, (size_t)(end - text) - 1), .path = end + 1};
    }
    const char *at = memchr(text, '@', (size_t)(end - text));
    return (struct kl__backup_subject){.ns = kl_slice(text, (size_t)((at != NULL ? at : end) - text)),
        .restore_time_us = at != NULL ? strtoll(at + 1, NULL, 10) : 0,
        .path = end + 1};
}

struct kl_slice kl__backup_key(const char *path, char ret[KL__BACKUP_KEY_BYTES]) {
    return kl_slice(ret, (size_t)snprintf(ret, KL__BACKUP_KEY_BYTES, "backup-%s", path));
}

bool kl__backup_in_progress(struct kl_engine *e, const char *path) {
    char key[KL__BACKUP_KEY_BYTES];
    return kl__job_is_active(e, kl__backup_key(path, key));
}

void kl__backup_await(struct kl_engine *e, const char *path, const _Atomic bool *stop) {
    while (!*stop && kl__backup_in_progress(e, path)) {
        nanosleep(&(struct timespec){.tv_nsec = AWAIT_NS}, NULL);
    }
}

/* ---- checks ---- */

/* A backup that is opened only to read its manifest. If the backup is not local, the manifest is downloaded to a
 * temporary staging directory. */
struct listing {
    char stage[KL_BACKUP_PATH_MAX];
    struct kl_backup *backup; /* the opened backup, or NULL */
};

static void listing_begin(const struct kl_engine *e, struct listing *l) {
    char id[24];
    snprintf(id, sizeof(id), "%016llx", (unsigned long long)kl_random_u64());
    kl__backup_stage(e, id, l->stage);
    l->backup = NULL;
}

static void listing_end(struct listing *l) {
    kl_backup_close(l->backup);
    kl_dir_discard(l->stage);
}

enum kl_rc kl__backup_read_summary(struct kl_engine *e, const struct kl_backup_rules *rules, const char *path,
    struct kl__backup_summary *ret, struct kl_err *err) {
    struct listing l;
    bool remote = kl__backup_is_remote(path);
    listing_begin(e, &l);
    *ret = (struct kl__backup_summary){0};
    enum kl_rc rc =
        remote ? kl__backup_open(e, rules, path, l.stage, &l.backup, err) : kl_backup_open(rules, path, &l.backup, err);
    if (rc == KL_OK) {
        const struct kl_backup_info *a = kl_backup_info(l.backup);
        *ret = (struct kl__backup_summary){
            .position = a->position, .log_id = a->log_id, .taken_us = a->taken_us, .database = a->database};
        snprintf(ret->job, sizeof(ret->job), "%s", a->job != NULL ? a->job : "");
    }
    listing_end(&l);
    return remote || e->cluster == NULL ? rc : kl__peer_find_backup(e, path, rc, ret, err);
}

static enum kl_rc require_namespace(
    const struct kl_backup *b, const char *path, struct kl_slice ns, struct kl_err *err) {
    const struct kl_backup_info *a = kl_backup_info(b);
    bool found = ns.len == 0;
    for (size_t i = 0; !found && i < a->n_namespaces; i++) {
        found = kl_slice_ieq_str(ns, a->namespaces[i]);
    }
    return found ? KL_OK : kl_fail(err, KL_E_NOT_FOUND, "the backup in %s has no namespace \"%.*s\"", path, KL_FMT(ns));
}

enum kl_rc kl__backup_require_taken_by(const struct kl_backup *b, int64_t restore_time_us, struct kl_err *err) {
    const int64_t taken_us = kl_backup_info(b)->taken_us;
    if (taken_us <= restore_time_us) {
        return KL_OK;
    }
    kl_auto_buf at = {0};
    kl_rfc3339(&at, taken_us);
    kl_fail(err, KL_E_EXEC, "TO TIMESTAMP is before the backup, which was taken at %.*s", KL_FMT(kl_buf_view(&at)));
    kl_err_hint(err, "Restore to that time or a later one, or use an earlier backup.");
    return KL_E_EXEC;
}

enum kl_rc kl__restore_check_encryption(
    struct kl_engine *e, const struct kl_backup *b, bool has_keyring, struct kl_err *err) {
    if (!b->is_encrypted && has_keyring) {
        kl_fail(err, KL_E_EXEC, "cannot use KEYRING because the backup is not encrypted");
        kl_err_hint(err, "If the backup should be encrypted, it was replaced. Otherwise, omit KEYRING.");
        return KL_E_EXEC;
    }
    if (b->is_encrypted && e->options.user_keys == NULL) {
        return kl_fail(err, KL_E_EXEC, "the backup is encrypted, but encryption.master_key is not set");
    }
    if (!b->is_encrypted || has_keyring) {
        return KL_OK;
    }
    kl__scoped_keys keys = {.store = e->options.user_keys};
    return kl__backup_keys_get(&keys, b->key.id, &(struct kl_crypto_key){0}, err);
}

enum kl_rc kl__backup_keys_open(
    struct kl__backup_keys *k, const struct kl__key_source *source, uint64_t page, struct kl_err *err) {
    k->store = source->engine->options.user_keys;
    if (source->keyring.len == 0) {
        return KL_OK;
    }

    kl_autofree char *named = kl_xprintf("%.*s", KL_FMT(source->keyring));
    char absolute[KL_BACKUP_PATH_MAX];
    const char *location = named;
    if (!kl__backup_is_remote(named)) {
        int fd;
        KL_TRY(kl_backup__absolute(source->rules, named, absolute, err));
        KL_TRY(kl_backup__open_dir(source->rules, absolute, false, &fd, err));
        close(fd);
        location = absolute;
    }
    KL_TRY(kl__backup_keys_read(k, source->engine, kl_user_keys_master(k->store), location, source->stop, err));
    return kl_map_get(&k->keyring, kl_slice(&page, sizeof(page))) != NULL ? KL_OK : kl__backup_fail_page(page, err);
}

/* Checks that this database can restore from an open backup. */
static enum kl_rc check_restorable(struct kl_engine *e, struct kl_backup *b, const char *path,
    const struct kl__source_needs *needs, struct kl_err *err) {
    KL_TRY(kl_format_require(kl_backup_info(b)->format, "restoring this backup", err)); /* its records are copied */
    KL_TRY(kl__backup_require_whole(b, err));
    KL_TRY(require_namespace(b, path, needs->ns, err));
    if (needs->restore_time_us > 0) {
        KL_TRY(kl__backup_require_taken_by(b, needs->restore_time_us, err));
    }
    return kl__restore_check_encryption(e, b, needs->has_keyring, err);
}

enum kl_rc kl__backup_check_source(struct kl_engine *e, const struct kl_backup_rules *rules, const char *path,
    const struct kl__source_needs *needs, struct kl_err *err) {
    struct listing l;
    if (kl__backup_in_progress(e, path)) {
        return KL_OK;
    }
    listing_begin(e, &l);
    enum kl_rc rc = kl__backup_open(e, rules, path, l.stage, &l.backup, err);
    if (rc == KL_OK) {
        rc = check_restorable(e, l.backup, path, needs, err);
    }
    listing_end(&l);

    /* Report a corrupt backup as KL_E_EXEC, so that it is not mistaken for corruption of the server's own data. */
    if (rc == KL_E_CORRUPT) {
        rc = err->rc = KL_E_EXEC;
    }
    return rc;
}

/* ---- the job ---- */

static void put_member(struct kl_buf *out, const char *name, struct kl_slice value) {
    if (value.len > 0) {
        kl_buf_printf(out, "%s\"%s\":", out->len > 1 ? "," : "", name);
        kl_json_str(out, value);
    }
}

static void put_restore_time(struct kl_buf *out, int64_t us) {
    struct kl_buf timestamp = {0};
    if (us == KL_RESTORE_LATEST) {
        put_member(out, "to", KL_S("latest"));
    } else if (us > 0) {
        kl_rfc3339(&timestamp, us);
        put_member(out, "to", kl_buf_view(&timestamp));
    }
    kl_buf_deinit(&timestamp);
}

/* Adds the keyring, if there is one, to a job's parameters and to its allocated subject. */
static void put_keyring(struct kl_buf *parameters, char **subject, const char *keyring) {
    if (keyring != NULL && keyring[0] != '\0') {
        kl_autofree char *rest = *subject;
        *subject = kl_xprintf("+%s\n%s", keyring, rest);
        put_member(parameters, "keyring", kl_slice_str(keyring));
    }
}

enum kl_rc kl__backup_submit(
    struct kl_engine *e, const struct kl__backup_request *o, char ret_id[KL__JOB_ID_BYTES], struct kl_err *err) {
    struct kl_buf parameters = {0};
    char key[KL__BACKUP_KEY_BYTES], timestamp[24] = "";
    if (o->restore_time_us > 0) {
        snprintf(timestamp, sizeof(timestamp), "@%lld", (long long)o->restore_time_us);
    }
    char *subject = o->users.len > 0 ? kl_xprintf("=%.*s\n%s", KL_FMT(o->users), o->path)
                                     : kl_xprintf("%.*s%s\n%s", KL_FMT(o->ns), timestamp, o->path);
    kl_buf_putc(&parameters, '{');
    put_member(&parameters, "path", kl_slice_str(o->path));
    kl_buf_puts(&parameters, o->ns.len == 0 ? ",\"namespace\":null" : "");
    put_member(&parameters, "namespace", o->ns);
    put_member(&parameters, "users", o->users);
    put_restore_time(&parameters, o->restore_time_us);
    put_keyring(&parameters, &subject, o->keyring);
    put_member(&parameters, "schedule", o->schedule);
    kl_buf_putc(&parameters, '}');
    struct kl__job_request r = {.subject = kl_slice_str(subject), .parameters = kl_buf_view(&parameters)};
    switch (o->action) {
    case KL__BACKUP_WRITE:
        r.kind = "backup";
        r.key = kl__backup_key(o->path, key);
        break;
    case KL__BACKUP_RESTORE:
        r.kind = "restore";
        r.key = KL__RESTORE_KEY;
        break;
    case KL__BACKUP_VERIFY:
        r.kind = "verify_backup";
        break;
    }
    enum kl_rc rc = parameters.failed ? kl_fail_memory(err) : kl__job_submit(e, &r, ret_id, err);
    kl_buf_deinit(&parameters);
    free(subject);
    return rc;
}

enum kl_rc kl__restore_table_submit(struct kl_engine *e, const struct kl_plan *p, const char *path, const char *keyring,
    char ret_id[KL__JOB_ID_BYTES], struct kl_err *err) {
    const struct kl_plan_restore_table *t = p->restore_table;
    char *table = t->name.len > 0 ? kl_xprintf("%.*s.%.*s", KL_FMT(t->ns), KL_FMT(t->name)) : kl_xstrdup("");
    char *into = t->into_name.len > 0 ? kl_xprintf("%.*s.%.*s", KL_FMT(t->into_ns), KL_FMT(t->into_name)) : NULL;
    char *subject = kl_xprintf("%s@%lld\n%s\n%.*s\n%s", table, (long long)KL_MAX(p->restore_time_us, 0),
        into != NULL ? into : "", KL_FMT(t->user), path);
    struct kl_buf parameters = {0};
    kl_buf_putc(&parameters, '{');
    put_member(&parameters, "path", kl_slice_str(path));
    put_member(&parameters, "table_id", kl_slice_str(table));
    put_member(&parameters, "user_id", t->user);
    put_member(&parameters, "into", kl_slice_str(into != NULL ? into : ""));
    put_restore_time(&parameters, p->restore_time_us);
    put_keyring(&parameters, &subject, keyring);
    kl_buf_putc(&parameters, '}');
    const struct kl__job_request r = {.kind = "restore_table",
        .subject = kl_slice_str(subject),
        .parameters = kl_buf_view(&parameters),
        .key = KL__RESTORE_KEY};
    enum kl_rc rc = kl__job_submit(e, &r, ret_id, err);
    kl_buf_deinit(&parameters);
    free(subject);
    free(into);
    free(table);
    return rc;
}
