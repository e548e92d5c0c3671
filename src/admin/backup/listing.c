/* Implements SHOW BACKUPS and the clause FROM SCHEDULE, in the query pool.
 *
 * Only the subdirectories of one location are listed, so the cost does not depend on the number of files in a backup.
 * A scheduled backup is ordered by the time in its name instead of the one in its manifest, so that it still counts as
 * the newest after its manifest is lost. */
#include "admin/backup/listing.h"
#include "admin/backup/directory_internal.h"
#include "admin/backup/log_end.h"
#include "admin/backup/origin.h"
#include "admin/backup/parts.h"
#include "admin/backup/schedule.h"
#include "ddl/ddl.h"
#include "object_store/directories.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define DIRECTORIES_MAX 20000 /* twice the number of backups that a schedule tracks */
#define MAKERS_MAX 100        /* limits the recursion over their adoptions */
#define LISTING_NS (600 * INT64_C(1000000000))
#define FIRST_FILE KL_BACKUP__DATA "/000001"

struct listing {
    struct kl_engine *engine;
    const struct kl_backup_rules *rules;
    struct kl_deadline until;
    char directory[KL_BACKUP_PATH_MAX]; /* an absolute path or a remote location, which ends with a slash */
    struct kl_slice schedule;           /* if not empty, only the backups of this schedule are listed */
    char **names;                       /* the subdirectories, sorted; owned */
    size_t n_names, cap_names;
    int dir_fd;         /* the local directory while it is being read */
    struct kl_err *err; /* receives the errors of add_local */
};
#define auto_listing __attribute__((cleanup(listing_deinit))) struct listing

static void listing_deinit(struct listing *l) {
    for (size_t i = 0; i < l->n_names; i++) {
        free(l->names[i]);
    }
    free(l->names);
}

/* ---- the subdirectories ---- */

/* Returns the name of the schedule that a directory is named after, or an empty slice. */
static struct kl_slice schedule_of(const char *name) {
    return kl_slice(name, kl__backup_is_scheduled(name) ? strlen(name) - strlen(KL__BACKUP_STAMP) : 0);
}

/* Adds a subdirectory, unless it belongs to another schedule or no statement could name it. */
static enum kl_rc add_name(struct listing *l, struct kl_slice name, struct kl_err *err) {
    kl_autofree char *text = kl_xprintf("%.*s", KL_FMT(name));
    bool is_wanted = l->schedule.len == 0 || kl_slice_eq(schedule_of(text), l->schedule);
    bool can_be_named = name.len > 0 && kl_utf8_valid(name) && strlen(l->directory) + name.len < KL_BACKUP_PATH_MAX;
    if (!is_wanted || !can_be_named) {
        return KL_OK;
    }
    if (l->n_names == DIRECTORIES_MAX) {
        kl_fail(err, KL_E_TOO_LARGE, "%s has more than %d directories", l->directory, DIRECTORIES_MAX);
        kl_err_hint(err, "Use the path of a subdirectory, or of one backup.");
        return KL_E_TOO_LARGE;
    }
    KL_GROW(l->names, l->cap_names, l->n_names + 1);
    l->names[l->n_names++] = kl_xstrdup(text);
    return KL_OK;
}

static enum kl_rc add_remote(void *ctx, const struct kl_object_store_item *item, struct kl_err *err) {
    const size_t len = strlen(item->path) - 1; /* without the final slash */
    const char *slash = memrchr(item->path, '/', len), *name = slash != NULL ? slash + 1 : item->path;
    return add_name(ctx, kl_slice(name, len - (size_t)(name - item->path)), err);
}

static enum kl_rc list_remote(struct listing *l, struct kl_err *err) {
    struct kl__open_storage *storage;
    const char *path;
    KL_TRY(kl__backup_storage(l->engine, l->directory, &storage, &path, err));
    kl_autofree char *stem = kl_xprintf("%s%.*s", path, KL_FMT(l->schedule));
    const struct kl_object_store_visitor visitor = {add_remote, l};
    enum kl_rc rc = kl_object_store_list_directories(kl__archive_blob(storage), stem, &visitor, &l->until, err);
    kl__archive_close(l->engine, storage);
    return rc;
}

/* Also adds a symbolic link, which cannot be restored, but may stand for the newest backup. */
static bool add_local(void *ctx, const char *name) {
    struct listing *l = ctx;
    struct stat st;
    if (kl_deadline_check(&l->until, l->err) != KL_OK) {
        return false;
    }
    bool is_file = fstatat(l->dir_fd, name, &st, AT_SYMLINK_NOFOLLOW) == 0 && S_ISREG(st.st_mode);
    return is_file || add_name(l, kl_slice_str(name), l->err) == KL_OK;
}

static enum kl_rc list_local(struct listing *l, struct kl_err *err) {
    KL_TRY(kl_backup__open_dir(l->rules, l->directory, false, &l->dir_fd, err));
    kl_err_clear(err);
    l->err = err;
    if (!kl_backup__each_name(l->dir_fd, add_local, l) && err->rc == KL_OK) {
        kl_backup__io_error("read", l->directory, errno, err);
    }
    close(l->dir_fd);
    return err->rc;
}

static int by_name(const void *a, const void *b) { return strcmp(*(char *const *)a, *(char *const *)b); }

static enum kl_rc list_directories(struct listing *l, struct kl_err *err) {
    KL_TRY(kl__backup_is_remote(l->directory) ? list_remote(l, err) : list_local(l, err));
    if (l->n_names > 0) {
        qsort(l->names, l->n_names, sizeof(*l->names), by_name);
    }
    return KL_OK;
}

/* Resolves the statement's location. The caller must call listing_deinit, also after a failure. */
static enum kl_rc listing_init(
    struct listing *l, const struct kl__ddl *d, const struct kl_backup_rules *rules, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    const int64_t limit_ns = kl_clock_mono_ns() + LISTING_NS, statement_ns = d->run->ctx.until.deadline_ns;
    *l = (struct listing){.engine = d->run->engine, .rules = rules, .schedule = p->source_schedule};
    l->until = (struct kl_deadline){.deadline_ns = statement_ns > 0 ? KL_MIN(statement_ns, limit_ns) : limit_ns,
        .cancelled = &d->run->request->cancelled};

    /* The root of a storage is not the location of a backup, so resolve an entry of the directory instead. */
    char entry[KL_BACKUP_PATH_MAX];
    if (p->text.len == 0 || memchr(p->text.ptr, '\0', p->text.len) != NULL) {
        return kl_fail(err, KL_E_INVALID_INPUT, "backup path cannot be empty or contain NUL");
    }
    kl_autofree char *input = kl_xprintf("%.*s%s*", KL_FMT(p->text), p->text.ptr[p->text.len - 1] == '/' ? "" : "/");
    KL_TRY(kl__backup_find_location(l->engine, rules, kl_slice_str(input), entry, err));
    if (kl__backup_is_remote(entry)) {
        memcpy(l->directory, entry, sizeof(entry));
    } else {
        KL_TRY(kl_backup__absolute(rules, entry, l->directory, err));
    }
    l->directory[strlen(l->directory) - 1] = '\0';
    return KL_OK;
}

/* ---- one subdirectory ---- */

enum status { COMPLETE, INCOMPLETE, CORRUPT, UNREADABLE, OTHER_DIRECTORY };

struct entry {
    char *location;
    char stage[KL_BACKUP_PATH_MAX];
    enum status status;
    struct kl_backup *backup; /* NULL if the manifest cannot be read */
    struct kl_err problem;    /* describes the statuses INCOMPLETE, CORRUPT and UNREADABLE */
};
#define auto_entry __attribute__((cleanup(entry_deinit))) struct entry

static void entry_deinit(struct entry *x) {
    kl_backup_close(x->backup);
    if (x->stage[0] != '\0') {
        kl_dir_discard(x->stage);
    }
    free(x->location);
}

/* Sets the status after a failure to read the backup. Fails instead if the cause may be transient, because the result
 * would then describe the connection and not the backup. */
static enum kl_rc record_problem(struct entry *x, enum kl_rc rc, struct kl_err *err) {
    if (rc == KL_E_CORRUPT || rc == KL_E_TOO_LARGE) {
        x->status = CORRUPT;
    } else if (rc == KL_E_UNSUPPORTED || rc == KL_E_INVALID_INPUT) {
        x->status = UNREADABLE;
    } else {
        *err = x->problem;
        return rc;
    }
    return KL_OK;
}

static enum kl_rc has_file(
    const struct listing *l, const struct entry *x, const char *name, bool *ret, struct kl_err *err) {
    kl_autofree char *file = kl_xprintf("%s/%s", x->location, name);
    if (!kl__backup_is_remote(file)) {
        *ret = faccessat(AT_FDCWD, file, F_OK, AT_SYMLINK_NOFOLLOW) == 0;
        return KL_OK;
    }
    struct kl__open_storage *storage;
    const char *path;
    KL_TRY(kl__backup_storage(l->engine, file, &storage, &path, err));
    enum kl_rc rc = kl_object_store_size(kl__archive_blob(storage), path, &(uint64_t){0}, &l->until, err);
    kl__archive_close(l->engine, storage);
    *ret = rc == KL_OK;
    return kl_ignore_missing(rc);
}

/* Sets the status of a directory that has no manifest. */
static enum kl_rc classify_remains(const struct listing *l, struct entry *x, struct kl_err *err) {
    bool is_partial, has_data;
    KL_TRY(has_file(l, x, KL_BACKUP__PARTIAL, &is_partial, err));
    KL_TRY(has_file(l, x, FIRST_FILE, &has_data, err));
    x->status = OTHER_DIRECTORY;
    if (is_partial) {
        x->status = INCOMPLETE;
        kl_fail(&x->problem, KL_E_EXEC, "the backup in %s is not complete: it is being written or was interrupted",
            x->location);
    } else if (has_data || kl__backup_is_scheduled(x->location)) {
        x->status = CORRUPT;
        kl_fail(&x->problem, KL_E_EXEC, "the backup in %s is corrupt: " KL_BACKUP__MANIFEST " is missing", x->location);
    }
    return KL_OK;
}

/* Reads the manifest of a subdirectory into the zeroed *x, or that of the listed directory if `name` is NULL. */
static enum kl_rc entry_open(const struct listing *l, const char *name, struct entry *x, struct kl_err *err) {
    KL_TRY(kl_deadline_check(&l->until, err));
    kl_autofree char *id = kl_xprintf("%016" PRIx64, kl_random_u64());
    kl__backup_stage(l->engine, id, x->stage);
    x->location = name != NULL ? kl_xprintf("%s%s", l->directory, name)
                               : kl_xprintf("%.*s", (int)strlen(l->directory) - 1, l->directory);
    enum kl_rc rc = kl__backup_open(l->engine, l->rules, x->location, x->stage, &x->backup, &x->problem);
    if (rc == KL_E_NOT_FOUND) {
        return classify_remains(l, x, err);
    }
    return rc == KL_OK ? KL_OK : record_problem(x, rc, err);
}

/* ---- SHOW BACKUPS ---- */

struct extent {
    uint64_t bytes;
    int64_t log_end_us;
};

/* Reads the size of a backup with its parts, and the end of its log. Sets x->problem if it fails. */
static enum kl_rc read_extent(const struct listing *l, struct entry *x, struct extent *ret) {
    const struct kl_backup_info *info = kl_backup_info(x->backup);
    ret->bytes = kl_backup_bytes(x->backup);
    for (size_t i = 0; i < info->n_parts; i++) {
        __attribute__((cleanup(kl__part_close))) struct kl__open_part part;
        KL_TRY(kl__part_open(l->engine, x->location, &info->parts[i], &part, &x->problem));
        ret->bytes += kl_backup_bytes(part.backup);
    }
    return kl__backup_log_end(l->engine, x->location, x->backup, l->until, &ret->log_end_us, &x->problem);
}

static char *describe_contents(const struct kl_backup_info *info) {
    if (info->group != 0) {
        return kl_xprintf("part of group %u", info->group);
    }
    if (info->only_namespace != NULL) {
        return kl_xprintf("namespace %s", info->only_namespace);
    }
    return info->users != NULL ? kl_xprintf("users %s", info->users) : kl_xstrdup("database");
}

static struct kl_val text_or_null(struct kl_slice text) {
    return text.len > 0 ? kl_val_text(text) : kl_val_null(KL_T_TEXT);
}

static struct kl_val time_or_null(int64_t us) {
    return us != 0 ? kl_val_int(KL_T_TIMESTAMP, us) : kl_val_null(KL_T_TIMESTAMP);
}

/* Checks the parts and the log of an opened entry, and sends its row. */
static enum kl_rc send_entry(const struct listing *l, struct entry *x, struct kl_sink *to, struct kl_err *err) {
    static const char *const statuses[] = {[COMPLETE] = "complete",
        [INCOMPLETE] = "incomplete",
        [CORRUPT] = "corrupt",
        [UNREADABLE] = "unreadable",
        [OTHER_DIRECTORY] = "directory"};
    const struct kl_backup_info *info = x->backup != NULL ? kl_backup_info(x->backup) : NULL;
    struct extent extent = {0};
    enum kl_rc rc = info != NULL ? read_extent(l, x, &extent) : KL_OK;
    if (rc != KL_OK) {
        KL_TRY(record_problem(x, rc, err));
    }

    bool has_problem = x->status != COMPLETE && x->status != OTHER_DIRECTORY;
    kl_autofree char *contents = info != NULL ? describe_contents(info) : kl_xstrdup("");
    kl_autofree char *database = info != NULL ? kl_xprintf("%016" PRIx64, info->database) : kl_xstrdup("");
    const struct kl_val vals[] = {
        kl_val_text(kl_slice_str(x->location)),
        kl_val_text(kl_slice_str(statuses[x->status])),
        time_or_null(info != NULL ? info->taken_us : 0),
        time_or_null(extent.log_end_us),
        info != NULL ? kl_val_i64((int64_t)extent.bytes) : kl_val_null(KL_T_BIGINT),
        text_or_null(schedule_of(strrchr(x->location, '/') + 1)),
        text_or_null(kl_slice_str(contents)),
        info != NULL ? kl_val_bool(x->backup->is_encrypted) : kl_val_null(KL_T_BOOLEAN),
        text_or_null(kl_slice_str(database)),
        text_or_null(kl_slice_str(has_problem ? x->problem.msg : "")),
    };
    return to->row(to, vals, err);
}

/* Returns true for the root of the file system or of a storage, which cannot be a backup. */
static bool is_root(const char *directory) {
    const char *path = kl__backup_is_remote(directory) ? strstr(directory, "://") + strlen("://") : directory;
    return strchr(path, '/')[1] == '\0';
}

enum kl_rc kl__backups_show(struct kl__ddl *d, const struct kl_backup_rules *rules, struct kl_err *err) {
    struct kl_sink *to = d->run->request->sink;
    auto_listing l;
    auto_entry itself = {.status = OTHER_DIRECTORY};
    KL_TRY(listing_init(&l, d, rules, err));
    if (!is_root(l.directory)) {
        itself.status = COMPLETE;
        KL_TRY(entry_open(&l, NULL, &itself, err));
    }
    if (itself.status == UNREADABLE) {
        *err = itself.problem;
        return err->rc;
    }

    bool is_backup = itself.status != OTHER_DIRECTORY;
    KL_TRY(is_backup ? KL_OK : list_directories(&l, err));
    KL_TRY(kl__begin_fixed_result(d->run, to, err));
    KL_TRY(is_backup ? send_entry(&l, &itself, to, err) : KL_OK);
    for (size_t i = 0; i < l.n_names; i++) {
        auto_entry x = {0};
        KL_TRY(entry_open(&l, l.names[i], &x, err));
        KL_TRY(send_entry(&l, &x, to, err));
    }
    to->end(to, is_backup ? 1 : l.n_names);
    return KL_OK;
}

/* ---- FROM SCHEDULE ---- */

/* A database that has made some of the schedule's backups. */
struct maker {
    uint64_t id;
    size_t newest;    /* position of its newest backup in the listing */
    int64_t first_us; /* time of its oldest backup */
    char *adopted;    /* kl_backup_info.adopted of its newest backup, or an empty string; owned */
    /* the database that has adopted this one, if that is the chosen one or has a successor too; otherwise NULL */
    const struct maker *successor;
};

/* The result of reading the manifests of a schedule's backups. */
struct survey {
    struct maker *makers; /* ordered by their newest backups, from the newest to the oldest */
    size_t n_makers, cap_makers;
    struct kl_err problem; /* describes the newest backup that cannot be read */
    size_t problem_end;    /* position of that backup in the listing plus 1, or 0 if there is none */
    size_t n_unknown;      /* number of the finished backups whose database is unknown */
};

static void survey_deinit(struct survey *s) {
    for (size_t i = 0; i < s->n_makers; i++) {
        free(s->makers[i].adopted);
    }
    free(s->makers);
}

static struct maker *find_maker(const struct survey *s, uint64_t id) {
    for (size_t i = 0; i < s->n_makers; i++) {
        if (s->makers[i].id == id) {
            return &s->makers[i];
        }
    }
    return NULL;
}

/* Reads all manifests of the listing into the zeroed *s. */
static enum kl_rc survey_backups(const struct listing *l, struct survey *s, struct kl_err *err) {
    for (size_t i = l->n_names; i-- > 0;) {
        auto_entry x = {0};
        KL_TRY(entry_open(l, l->names[i], &x, err));
        if (x.backup == NULL) {
            s->problem = s->problem_end == 0 ? x.problem : s->problem;
            s->problem_end = KL_MAX(s->problem_end, i + 1);
            s->n_unknown += x.status != INCOMPLETE;
            continue;
        }
        const struct kl_backup_info *info = kl_backup_info(x.backup);
        struct maker *m = find_maker(s, info->database);
        if (m == NULL && s->n_makers == MAKERS_MAX) {
            return kl_fail(err, KL_E_TOO_LARGE, "more than %d databases have backups of schedule \"%.*s\"", MAKERS_MAX,
                KL_FMT(l->schedule));
        }
        if (m == NULL) {
            KL_GROW(s->makers, s->cap_makers, s->n_makers + 1);
            m = &s->makers[s->n_makers++];
            *m = (struct maker){
                .id = info->database, .newest = i, .adopted = kl_xstrdup(info->adopted != NULL ? info->adopted : "")};
        }
        m->first_us = info->taken_us;
    }
    return KL_OK;
}

/* Sets the successor of each database that `m` has adopted, directly or through others. */
static void link_predecessors(const struct survey *s, const struct maker *chosen, const struct maker *m) {
    for (struct maker *other = s->makers; other < s->makers + s->n_makers; other++) {
        kl_autofree char *id = kl_xprintf("%016" PRIx64 " ", other->id);
        if (other != chosen && other->successor == NULL && strstr(m->adopted, id) != NULL) {
            other->successor = m;
            link_predecessors(s, chosen, other);
        }
    }
}

/* Sets *ret to true if a database has written a backup or its log after the first backup of its successor. */
static enum kl_rc outlives_successor(const struct listing *l, const struct maker *m, bool *ret, struct kl_err *err) {
    auto_entry x = {0};
    int64_t end_us = 0;
    KL_TRY(entry_open(l, l->names[m->newest], &x, err));
    if (x.backup != NULL) { /* the retention of the schedule may have deleted it since the survey */
        enum kl_rc rc = kl__backup_log_end(l->engine, x.location, x.backup, l->until, &end_us, &x.problem);
        KL_TRY(rc == KL_OK ? KL_OK : record_problem(&x, rc, err));
        end_us = KL_MAX(end_us, kl_backup_info(x.backup)->taken_us);
    }
    *ret = end_us > m->successor->first_us;
    return KL_OK;
}

static enum kl_rc fail_ambiguous(const struct listing *l, const struct survey *s, struct kl_err *err) {
    kl_auto_buf list = {0};
    for (const struct maker *m = s->makers; m < s->makers + s->n_makers; m++) {
        kl_buf_printf(&list, "%s%016" PRIx64 " (newest: %s)", list.len > 0 ? ", " : "", m->id, l->names[m->newest]);
    }
    kl_fail(err, KL_E_EXEC, "%zu databases have backups of schedule \"%.*s\": %.*s", s->n_makers, KL_FMT(l->schedule),
        KL_FMT(kl_buf_view(&list)));
    kl_err_hint(err, "None is known to have replaced all others. Choose a backup with SHOW BACKUPS, and use its path.");
    return KL_E_EXEC;
}

/* Chooses this database if it has made a backup, and otherwise the one with the newest backup. Fails unless it has
 * replaced all others. Having a backup is not enough, because a new server may have backed up its empty database. */
static enum kl_rc choose_maker(
    const struct listing *l, const struct survey *s, const struct maker **ret, struct kl_err *err) {
    uint64_t own_id;
    KL_TRY(kl__database_id(l->engine, &own_id, err));
    struct maker *own = own_id != 0 ? find_maker(s, own_id) : NULL;
    if (own != NULL) { /* the manifests of format 28 and earlier do not name the adopted databases */
        kl_auto_arena arena;
        kl_arena_init(&arena, 0);
        const char *adopted;
        KL_TRY(kl__origins_adopted(l->engine, &arena, &adopted, err));
        free(own->adopted);
        own->adopted = kl_xstrdup(adopted != NULL ? adopted : "");
    }

    const struct maker *chosen = own != NULL ? own : s->makers;
    link_predecessors(s, chosen, chosen);
    for (const struct maker *m = s->makers; m < s->makers + s->n_makers; m++) {
        bool is_rival = m != chosen && m->successor == NULL;
        if (own == NULL && m->successor != NULL) {
            KL_TRY(outlives_successor(l, m, &is_rival, err));
        }
        if (is_rival) {
            return fail_ambiguous(l, s, err);
        }
    }
    *ret = chosen;
    return KL_OK;
}

/* Fails because of a backup that cannot be read, and is newer than those of `chosen`, which may be NULL. */
static enum kl_rc fail_unreadable(
    const struct listing *l, const struct survey *s, const struct maker *chosen, struct kl_err *err) {
    kl_fail(
        err, KL_E_EXEC, "cannot use the newest backup of schedule \"%.*s\": %s", KL_FMT(l->schedule), s->problem.msg);
    if (chosen != NULL) {
        kl_err_hint(err, "To use the older backup %s instead, name its path. SHOW BACKUPS shows where its log ends.",
            l->names[chosen->newest]);
    }
    return KL_E_EXEC;
}

enum kl_rc kl__backups_find_newest(
    struct kl__ddl *d, const struct kl_backup_rules *rules, char ret[KL_BACKUP_PATH_MAX], struct kl_err *err) {
    auto_listing l;
    KL_TRY(listing_init(&l, d, rules, err));
    if (l.engine->cluster != NULL && !kl__backup_is_remote(l.directory)) {
        kl_fail(err, KL_E_UNSUPPORTED, "in a cluster, FROM SCHEDULE requires a bucket");
        kl_err_hint(err, "Another node may have a newer backup in its own directory. Use the path of a backup.");
        return KL_E_UNSUPPORTED;
    }
    KL_TRY(list_directories(&l, err));
    if (l.n_names == 0) {
        kl_fail(err, KL_E_NOT_FOUND, "there is no backup of schedule \"%.*s\" in %s", KL_FMT(l.schedule), l.directory);
        kl_err_hint(err, "SHOW BACKUPS lists the backups and subdirectories of a location.");
        return KL_E_NOT_FOUND;
    }

    __attribute__((cleanup(survey_deinit))) struct survey s = {0};
    KL_TRY(survey_backups(&l, &s, err));
    const struct maker *chosen = NULL;
    KL_TRY(s.n_makers > 0 ? choose_maker(&l, &s, &chosen, err) : KL_OK);
    if (chosen == NULL || s.problem_end > chosen->newest) {
        return fail_unreadable(&l, &s, chosen, err);
    }
    if (chosen != s.makers) {
        kl__run_add_warning(d->run, "an original that was declared to be gone has a newer backup; see SHOW BACKUPS");
    }
    if (s.n_unknown > 0) {
        kl_autofree char *warning = kl_xprintf(
            "%zu older backup(s) cannot be read, and may belong to another database; see SHOW BACKUPS", s.n_unknown);
        kl__run_add_warning(d->run, warning);
    }
    kl_autofree char *location = kl_xprintf("%s%s", l.directory, l.names[chosen->newest]);
    snprintf(ret, KL_BACKUP_PATH_MAX, "%s", location);
    return KL_OK;
}
