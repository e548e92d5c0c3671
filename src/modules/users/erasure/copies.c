/* Removes the copies of erased SHARED rows from tombstones, archived files, history, topics, text indexes and file
 * storages. See shared.h. Runs on a job's thread.
 *
 *   1  search   The rows stage has left a note for each row that it changed. This step adds notes for the versions that
 *               the users owned earlier, and for the deleted rows that the erasure would have deleted. Such a version
 *               can do the same to its children, so the search may be repeated.
 *   2  remove   Every copy that a note covers is removed.
 *
 * Nothing is removed until all notes are committed, because a parent's tombstone may be the only evidence that its
 * children were owned. */
#include "base/format.h"
#include "catalog/redaction.h"
#include "file_column/file_column.h"
#include "modules/connectors/connector.h"
#include "modules/users/erasure/notes.h"
#include "modules/users/erasure/shared.h"
#include "storage/archive/redact.h"
#include "storage/history/history.h"
#include "storage/index/text.h"
#include "storage/quota/documents.h"
#include "storage/quota/file_records.h"
#include "storage/scan/user_records.h"
#include "storage/writer/erased.h"
#include "storage/writer/ranges.h"
#include "topic_log/erasure.h"

#include <stdlib.h>

#define OPS_PER_COMMIT 1000
#define ROWS_AT_ONCE 2000000 /* maximum size of the map of noted rows; further notes need another pass */
/* Minimum time between two rewrites of a table's archived files, so that one rewrite serves many erasures. */
#define REWRITE_INTERVAL_MS 60000

/* The notes about one row. Each field that ends in _upto is the highest _seq that one kind of note covers. */
struct noted_row {
    int64_t erased_upto, found_upto, changed_upto;
    int64_t origin_seq; /* of the erased row; older versions belong to an earlier row with the same key */
    uint32_t *cleared;  /* owned; column ids */
    size_t n_cleared, cap_cleared;
};

/* A row that an erasure would have deleted directly, in a version that is not its tombstone. */
struct root_row {
    int64_t owned_seq; /* _seq of the last such version */
    /* _seq of its last tombstone or other version. If it is higher, that version determines whether the children of the
     * row are erased. */
    int64_t later_seq;
};
#define PASSES_FOR_ROOTS 2 /* one finds the roots, and the next one their later versions */

struct copies {
    struct kl_redactor redactor;
    struct kl__shared_erasure *erasure;
    struct kl__ownership ownership;
    struct kl_batch *batch;  /* uncommitted operations of the shared shard */
    struct kl_map rows;      /* struct kl__row_id -> owned struct noted_row */
    struct kl_map tables;    /* set of the ids of the tables in `rows` */
    struct kl_map rewritten; /* set of the ids of the tables whose archived files were rewritten */
    struct kl_map roots;     /* struct kl__row_id -> owned struct root_row */
    unsigned n_passes;       /* number of passes of the search */
    struct kl_err undecided; /* the first copy whose owner cannot be determined */
    struct kl_err failure;   /* the first error that has affected only one table */
};

/* A copy, resolved against the current catalog. */
struct version {
    uint32_t table_id;
    struct kl_table *table;  /* the current definition, or the copy's own if the table was dropped */
    struct kl_table *schema; /* decodes `row`; NULL if the copy has only a key */
    struct kl_row_view row;
    int64_t seq; /* of the version whose values the copy has */
};

static struct kl_slice id_key(const uint32_t *id) { return kl_slice(id, sizeof(*id)); }
static struct kl_slice row_key(const struct kl__row_id *id) { return kl_slice(id, sizeof(*id)); }

/* Returns false if the copy does not concern this erasure. */
static bool open_version(const struct copies *c, const struct kl_row_version *v, struct version *ret) {
    struct kl_table *current = kl_row_version_table(c->ownership.cat, v);
    *ret = (struct version){.table = current != NULL ? current : v->schema, .seq = v->seq};
    if (ret->table == NULL || ret->table->type != KL_TABLE_SHARED || !kl__erasure_covers(c->erasure, ret->table->id)) {
        return false;
    }
    ret->table_id = ret->table->id;

    /* The current definition is preferred, because it also has the keys that were added after the copy was written. */
    bool is_same_table = v->schema == NULL || v->table_id == ret->table_id;
    if (v->row.len > 0 && is_same_table && kl_table_open_row(ret->table, v->row, v->seq, &ret->row) == KL_OK) {
        ret->schema = ret->table;
    } else if (v->row.len > 0 && v->schema != NULL &&
               kl_table_open_row(v->schema, v->row, v->seq, &ret->row) == KL_OK) {
        ret->schema = v->schema;
    }

    if (ret->schema != NULL && ret->row.head.tombstone) {
        ret->seq = ret->row.head.prev_seq;
    }
    return true;
}

static enum kl_rc commit_if_full(struct kl_engine *e, struct kl_batch *batch, struct kl_err *err) {
    return kl_batch_count(batch) >= OPS_PER_COMMIT ? kl__commit_batch(e, KL_SHARD_SHARED, batch, err) : KL_OK;
}

/* Records an error of one table, such as an unreachable storage, which must not delay the others. */
static void note_failure(struct copies *c, const struct kl_table *t, enum kl_rc rc, const struct kl_err *err) {
    if (rc != KL_OK && c->failure.rc == KL_OK) {
        c->failure = *err;
        c->failure.rc = rc;
        kl_err_prefix(&c->failure, "table %s", t->qualified.ptr);
    }
}

/* Passes the tombstones, archived versions and history of a table to the redactor. */
static enum kl_rc redact_table(struct copies *c, struct kl_table *t, struct kl_err *err) {
    struct kl__shared_erasure *x = c->erasure;
    KL_TRY(kl__history_redact(x->engine, t->id, &c->redactor, err));

    int64_t next_ms = x->next_rewrites != NULL ? (intptr_t)kl_map_get(x->next_rewrites, id_key(&t->id)) : 0;
    bool may_rewrite = !x->may_postpone || kl_clock_mono_ms() >= next_ms, has_files = false;
    const struct kl__redacted_partition partition = {
        .table = t->id, .scope = KL__SHARED_SCOPE, .may_rewrite = may_rewrite};
    KL_TRY(kl__archive_redact(x->engine, &partition, &c->redactor, &has_files, err));
    if (has_files && may_rewrite) {
        kl_map_put(&c->rewritten, id_key(&t->id), t);
    } else if (has_files) {
        x->postponed_until_ms = KL_MAX(x->postponed_until_ms, next_ms);
    }
    return KL_OK;
}

/* ---- step 1: search ---- */

/* Makes a file due. kl__files_disown then deletes it, unless a row references it. */
static void expire_file(struct copies *c, uint32_t table, int64_t id) {
    struct kl_key key;
    kl_file_column_key_due(&key, &KL__SHARED_SCOPE, table, KL__FILE_DUE_ERASED, id);
    kl_batch_put(c->batch, KL_CF_IDX, kl_key_view(&key), KL_SLICE_NONE);
}

static bool is_to_erase(const struct kl_table *t, enum kl__relation relation) {
    return relation >= KL__CASCADES && !(relation == KL__RETAINED && t->options.on_erase == KL_ON_ERASE_KEEP);
}

/* Expires the files that owned rows have stopped referencing, and that are still within their retention period. */
static enum kl_rc expire_replaced_files(struct copies *c, struct kl_table *t, struct kl_err *err) {
    struct kl_engine *e = c->erasure->engine;
    struct kl_key prefix;
    kl_file_column_key_due(&prefix, &KL__SHARED_SCOPE, t->id, -1, -1);
    kl_auto_iter *it =
        kl_iter_new(e->options.store, &(struct kl_iter_options){.cf = KL_CF_IDX, .prefix = kl_key_view(&prefix)});
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_row_view row; /* its _seq is unknown, and counts as the newest */
        int user = KL__ANY_USER;
        if (kl_table_open_row(t, kl_iter_value(it), KL_PROVISIONAL_SEQ - 1, &row) == KL_OK &&
            (is_to_erase(t, kl__relation_of(&c->ownership, t, &row, &user)) ||
                kl__row_fate_of(&c->ownership, t, &row, &user) != KL__SPARED)) {
            kl_batch_del(c->batch, KL_CF_IDX, kl_iter_key(it));
            expire_file(c, t->id, kl_file_column_key_last(kl_iter_key(it)));
            KL_TRY(commit_if_full(e, c->batch, err));
        }
    }
    return kl_iter_status(it, err);
}

/* Expires the files of an old version. */
static void expire_files(struct copies *c, const struct version *v) {
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    for (unsigned i = 0; v->schema == v->table && i < v->table->n_cols; i++) {
        uint8_t type = v->table->cols[i].type.id;
        struct kl_val value;
        int64_t id;
        if (kl_type_is_reference(type) && kl_table_get(v->table, &v->row, i, &arena, &value) == KL_OK &&
            kl_file_column_value_id(type, &value, &id)) {
            expire_file(c, v->table_id, id);
        }
    }
}

/* Sets c->undecided if the copy is a message that cannot be decoded without its dropped table. It may belong to anyone,
 * so the erasure can neither remove it nor complete. */
static void check_decidable(struct copies *c, const struct kl_row_version *copy) {
    if (!copy->may_have_owner || c->erasure->only != NULL || c->undecided.rc != KL_OK) {
        return;
    }
    const struct kl_table *t = kl_row_version_table(c->ownership.cat, copy);
    if (t == NULL || t->created_us != copy->table_created_us) {
        (void)kl_fail(&c->undecided, KL_E_CONFLICT,
            "topic %s has messages from the dropped table %.*s, whose owners are unknown; "
            "run CLEAR TOPIC, or wait until they expire",
            copy->topic->qualified.ptr, KL_FMT(copy->table_name));
    }
}

/* Returns KL_OK if a current row has the primary key of this version, and otherwise KL_E_NOT_FOUND. */
static enum kl_rc find_current_row(const struct copies *c, const struct version *v, struct kl_err *err) {
    const struct kl_table *t = v->schema;
    kl_autofree struct kl_val *values = kl_xcalloc(t->n_pk + 1, sizeof(*values));
    kl_auto_buf encoded = {0};
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    for (size_t i = 0; i < t->n_pk; i++) {
        if (kl_table_get(t, &v->row, t->pk[i], &arena, &values[i]) != KL_OK || values[i].null) {
            return KL_E_NOT_FOUND;
        }
    }
    if (t->n_pk == 0 || kl_pk_encode(values, t->n_pk, kl_table_any_scale(t, t->pk, t->n_pk), &encoded, NULL) != KL_OK) {
        return KL_E_NOT_FOUND;
    }

    struct kl_key key;
    kl_auto_pinned entry = {0};
    kl_key_pk(&key, &KL__SHARED_SCOPE, v->table_id, kl_buf_view(&encoded));
    return kl_kv_get(c->erasure->engine->options.store, NULL, KL_CF_PK, kl_key_view(&key), &entry, err);
}

/* Returns true if a version that would be deleted directly, and is not a tombstone, is the last one of its row. A later
 * version may have another owner, who then also owns the children. Must receive all versions in each pass. */
static bool is_last_of_root(struct copies *c, const struct version *v, bool is_root) {
    if (v->table->n_children == 0 || (!is_root && c->roots.count == 0)) {
        return false;
    }
    const struct kl__row_id id = kl__row_id_of(v->table_id, v->schema, &v->row);
    struct root_row *root = kl_map_get(&c->roots, row_key(&id));
    if (root == NULL && is_root) {
        root = kl_xcalloc(1, sizeof(*root));
        kl_map_put(&c->roots, row_key(&id), root);
    }
    if (root != NULL) {
        int64_t *seq = is_root ? &root->owned_seq : &root->later_seq;
        *seq = KL_MAX(*seq, v->row.head.seq);
    }
    return is_root && c->n_passes > PASSES_FOR_ROOTS && root->owned_seq > root->later_seq;
}

/* Returns true if the search needs another pass for a root whose tombstone has expired. */
static bool awaits_roots(const struct copies *c) {
    const struct kl_map_entry *en;
    for (size_t it = 0; c->n_passes <= PASSES_FOR_ROOTS && (en = kl_map_next(&c->roots, &it)) != NULL;) {
        const struct root_row *root = en->value;
        if (root->owned_seq > root->later_seq) {
            return true;
        }
    }
    return false;
}

/* Collects the keys of a version whose row no longer exists, if an erasure would have deleted that row. Sets *ret_user
 * to the user of that erasure, or to a negative value. */
static enum kl_rc follow_deletion(struct copies *c, const struct version *v, int *ret_user, struct kl_err *err) {
    int user = KL__ANY_USER;
    enum kl__row_fate fate = kl__row_fate_of(&c->ownership, v->schema, &v->row, &user);
    if (fate != KL__SPARED && !v->row.head.tombstone) {
        enum kl_rc rc = find_current_row(c, v, err);
        KL_TRY(kl_ignore_missing(rc));
        fate = rc == KL_OK ? KL__SPARED : fate;
    }
    bool is_root = fate == KL__DELETED_DIRECTLY && !v->row.head.tombstone;
    bool is_last = is_last_of_root(c, v, is_root);
    *ret_user = fate == KL__SPARED || (is_root && !is_last) ? KL__OTHER_USER : user;
    return *ret_user >= 0 ? kl__ownership_add_deleted(&c->ownership, v->schema, &v->row, user, err) : KL_OK;
}

/* Adds a note if one of the users owned the copy, or an erasure would have deleted its row. As a redactor, it removes
 * nothing. */
static enum kl_rc note_if_owned(
    struct kl_redactor *r, const struct kl_row_version *copy, struct kl_redaction *ret, struct kl_err *err) {
    struct copies *c = KL_CONTAINER_OF(r, struct copies, redactor);
    struct version v;
    int user = KL__ANY_USER;
    *ret = (struct kl_redaction){0};
    KL_TRY(kl_deadline_check(&c->erasure->until, err));
    check_decidable(c, copy);
    if (!open_version(c, copy, &v) || v.schema == NULL) {
        return KL_OK;
    }
    int deleter;
    KL_TRY(follow_deletion(c, &v, &deleter, err));
    enum kl__relation relation = kl__relation_of(&c->ownership, v.schema, &v.row, &user);
    if (relation == KL__UNRELATED || deleter < 0) {
        kl__ownership_defer(&c->ownership, v.schema, &v.row, false);
    }
    if (is_to_erase(v.table, relation)) {
        KL_TRY(kl__ownership_add_version(&c->ownership, v.schema, &v.row, user, err));
    } else if (deleter >= 0) {
        user = deleter;
    } else {
        return KL_OK;
    }

    const struct kl__note note = {.table = v.table_id,
        .kind = deleter >= 0 && KL_WRITES(KL_FORMAT_0_4) ? KL__NOTE_GONE : KL__NOTE_FOUND,
        .seq = copy->seq,
        .origin_seq = v.row.head.origin_seq,
        .user = kl__note_user(c->erasure->names[user]),
        .row = kl__row_id_of(v.table_id, v.schema, &v.row)};

    /* Consumers must still receive a row that exists. A profile is the exception, because its old values are
     * cleared. */
    int64_t kept_from = (intptr_t)kl_map_get(&c->erasure->kept_rows, row_key(&note.row));
    bool is_disowned = relation == KL__RETAINED && kl_map_get(&c->erasure->changed_rows, row_key(&note.row)) != NULL;
    if ((kept_from != 0 && copy->seq >= kept_from) || is_disowned) {
        return KL_OK;
    }
    kl__note_put(c->batch, &note);
    expire_files(c, &v);
    return commit_if_full(c->erasure->engine, c->batch, err);
}

/* Runs step 1. Fails if any table could not be read, because its versions may make others owned. */
static enum kl_rc search(struct copies *c, struct kl_err *err) {
    struct kl_engine *e = c->erasure->engine;
    struct kl__ownership *o = &c->ownership;
    c->redactor.inspect = note_if_owned;
    KL_TRY(kl__ownership_collect(o, KL__KEYS_OF_PROFILES, err));
    do {
        kl__ownership_begin_pass(o);
        c->n_passes++;
        for (size_t i = 0; i < kl_cat_n_tables(o->cat); i++) {
            struct kl_table *t = kl_cat_table_at(o->cat, i);
            if (kl__is_ownable(o, t) && kl__erasure_covers(c->erasure, t->id)) {
                note_failure(c, t, redact_table(c, t, err), err);
                KL_TRY(expire_replaced_files(c, t, err));
            }
        }
        KL_TRY(kl_topic_log_redact(e->topics, e->options.catalog, &c->redactor, err));
    } while (o->needs_pass || awaits_roots(c));
    KL_TRY(kl__commit_batch(e, KL_SHARD_SHARED, c->batch, err));

    *err = c->failure;
    return err->rc;
}

/* ---- step 2: remove ---- */

/* Extends *ret according to the notes about the row with this id. */
static void apply_notes(struct copies *c, struct kl__row_id id, const struct version *v, struct kl_redaction *ret) {
    const struct noted_row *noted = kl_map_get(&c->rows, row_key(&id));
    if (noted == NULL || ret->extent == KL_REDACT_ROW) {
        return;
    }

    /* An earlier version without an owner is erased with the row. One of another account is erased only if the erasure
     * has deleted or cleared that very row, or would have deleted it. Before format 29, no note records the latter. */
    int user = KL__ANY_USER;
    bool is_foreign = kl__relation_of(&c->ownership, v->schema, &v->row, &user) == KL__NAMES_OTHER &&
                      kl__row_fate_of(&c->ownership, v->schema, &v->row, &user) == KL__SPARED;
    bool is_erased = noted->erased_upto > 0 && v->seq <= noted->erased_upto;
    bool is_found = noted->found_upto > 0 && v->seq <= noted->found_upto;
    if (is_foreign ? is_erased && v->seq >= noted->origin_seq : is_erased || is_found) {
        *ret = (struct kl_redaction){.extent = KL_REDACT_ROW, .table = v->table};
    } else if (noted->changed_upto > 0 && v->seq <= noted->changed_upto) {
        *ret = (struct kl_redaction){KL_REDACT_COLUMNS, v->table, noted->cleared, noted->n_cleared};
    }
}

/* Implements the redactor of step 2. */
static enum kl_rc redact_if_noted(
    struct kl_redactor *r, const struct kl_row_version *copy, struct kl_redaction *ret, struct kl_err *err) {
    struct copies *c = KL_CONTAINER_OF(r, struct copies, redactor);
    struct version v;
    *ret = (struct kl_redaction){0};
    KL_TRY(kl_deadline_check(&c->erasure->until, err));
    if (!open_version(c, copy, &v) || v.schema == NULL || kl_map_get(&c->tables, id_key(&v.table_id)) == NULL) {
        return KL_OK;
    }

    /* The origin finds the versions from before the table had its primary key. */
    const struct kl__row_id id = kl__row_id_of(v.table_id, v.schema, &v.row);
    const struct kl__row_id origin = kl__row_id_of_origin(v.table_id, v.row.head.origin_seq);
    apply_notes(c, id, &v, ret);
    apply_notes(c, origin, &v, ret);
    return KL_OK;
}

static void clear_noted_rows(struct copies *c) {
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(&c->rows, &it)) != NULL;) {
        free(((struct noted_row *)en->value)->cleared);
        free(en->value);
    }
    kl_map_clear(&c->rows);
    kl_map_clear(&c->tables);
}

/* Removes the copies of c->rows, and empties that map. */
static enum kl_rc remove_noted(struct copies *c, struct kl_err *err) {
    struct kl_engine *e = c->erasure->engine;
    if (c->rows.count == 0) {
        return KL_OK;
    }
    c->redactor.inspect = redact_if_noted;
    KL_TRY(kl_fault_check("erasure.copies", err));

    KL_TRY(kl_topic_log_redact(e->topics, e->options.catalog, &c->redactor, err));
    kl_connectors_discard_copies(e->connectors);
    for (size_t i = 0; i < kl_cat_n_tables(c->ownership.cat); i++) {
        struct kl_table *t = kl_cat_table_at(c->ownership.cat, i);
        if (kl_map_get(&c->tables, id_key(&t->id)) != NULL) {
            note_failure(c, t, redact_table(c, t, err), err);
        }
    }
    clear_noted_rows(c);
    return KL_OK;
}

/* Merges a note into the entry of c->rows for one of its row's ids. */
static void add_note(struct copies *c, struct kl__row_id id, const struct kl__note *note) {
    struct noted_row *noted = kl_map_get(&c->rows, row_key(&id));
    if (noted == NULL) {
        noted = kl_xcalloc(1, sizeof(*noted));
        noted->origin_seq = INT64_MAX;
        kl_map_put(&c->rows, row_key(&id), noted);
    }

    /* The erasure's own version is not covered. Its tombstone is, because it counts as the deleted version. */
    if (note->kind == KL__NOTE_FOUND) {
        noted->found_upto = KL_MAX(noted->found_upto, note->seq);
    } else if (note->kind == KL__NOTE_CHANGED) {
        noted->changed_upto = KL_MAX(noted->changed_upto, note->seq - 1);
    } else {
        noted->erased_upto = KL_MAX(noted->erased_upto, note->seq - (note->kind != KL__NOTE_GONE));
        noted->origin_seq = KL_MIN(noted->origin_seq, note->origin_seq);
    }

    struct kl_reader ids;
    for (kl_reader_init(&ids, note->cleared); ids.ptr < ids.end && !ids.failed;) {
        uint32_t column = (uint32_t)kl_read_varint(&ids);
        size_t at = 0;
        while (at < noted->n_cleared && noted->cleared[at] != column) {
            at++;
        }
        KL_GROW(noted->cleared, noted->cap_cleared, at + 1);
        noted->cleared[at] = column;
        noted->n_cleared = KL_MAX(noted->n_cleared, at + 1);
    }
}

static enum kl_rc load_note(void *ctx, const struct kl__note *note, struct kl_err *err) {
    struct copies *c = ctx;
    if (note->kind == KL__NOTE_BLOCKED) {
        return KL_OK;
    }
    kl_map_put(&c->tables, id_key(&note->table), c);
    add_note(c, note->row, note);
    if (note->origin_seq != 0) {
        add_note(c, kl__row_id_of_origin(note->table, note->origin_seq), note);
    }
    return c->rows.count >= ROWS_AT_ONCE ? remove_noted(c, err) : KL_OK;
}

/* Removes what a table stores apart from row versions: the words of deleted rows, and the users' files. */
static enum kl_rc remove_derived(struct copies *c, struct kl_table *t, const struct kl_map *users, struct kl_err *err) {
    struct kl_engine *e = c->erasure->engine;
    KL_TRY(kl__files_disown(e, t->id, users, err));
    if (t->options.owner_column != 0 && t->options.on_erase != KL_ON_ERASE_KEEP) {
        KL_TRY(kl__documents_erase(e, t->id, users, err));
    }

    /* An index can have the words of a row of which no version remains, so a table without notes is included. */
    bool is_affected = kl__is_ownable(&c->ownership, t) || kl__has_notes(e, t->id);
    for (size_t i = 0; is_affected && i < t->n_indexes; i++) {
        if (t->indexes[i].method == KL_INDEX_TEXT) {
            KL_TRY(kl__text_prune(e, t, &KL__SHARED_SCOPE, t->indexes[i].id, &c->erasure->until, err));
        }
    }
    return KL_OK;
}

/* Runs step 2, and removes the users' names from the history's change records. */
static enum kl_rc remove_all(struct copies *c, struct kl_err *err) {
    struct kl__shared_erasure *x = c->erasure;
    KL_TRY(kl__notes_each(x->engine, NULL, load_note, c, err));
    KL_TRY(remove_noted(c, err));

    kl_auto_map users = {0};
    for (size_t i = 0; i < x->n_users; i++) {
        kl_map_put(&users, x->names[i], x);
    }
    for (size_t i = 0; i < kl_cat_n_tables(c->ownership.cat); i++) {
        struct kl_table *t = kl_cat_table_at(c->ownership.cat, i);
        if (t->type == KL_TABLE_SHARED && kl__erasure_covers(x, t->id)) {
            note_failure(c, t, remove_derived(c, t, &users, err), err);
        }
    }
    if (x->only == NULL) {
        KL_TRY(kl__history_erase_actors(x->engine, &users, c->redactor.stop, err));
    }
    *err = c->failure.rc != KL_OK ? c->failure : c->undecided;
    return err->rc;
}

enum kl_rc kl__erase_copies(struct kl__shared_erasure *x, struct kl_err *err) {
    struct copies c = {
        .redactor.stop = x->until.cancelled, .erasure = x, .batch = kl_batch_new(x->engine->options.store)};
    kl__ownership_init(&c.ownership, x->engine, x->names, x->n_users, &x->until);
    enum kl_rc rc = search(&c, err);
    if (rc == KL_OK) {
        rc = remove_all(&c, err);
    }

    const struct kl_map_entry *en;
    for (size_t it = 0; x->next_rewrites != NULL && (en = kl_map_next(&c.rewritten, &it)) != NULL;) {
        kl_map_put(x->next_rewrites, kl_slice(en->key, en->key_len),
            (void *)(intptr_t)(kl_clock_mono_ms() + REWRITE_INTERVAL_MS));
    }
    for (size_t it = 0; (en = kl_map_next(&c.roots, &it)) != NULL;) {
        free(en->value);
    }
    kl_map_deinit(&c.roots);
    clear_noted_rows(&c);
    kl_map_deinit(&c.rows);
    kl_map_deinit(&c.tables);
    kl_map_deinit(&c.rewritten);
    kl_batch_free(c.batch);
    kl__ownership_deinit(&c.ownership);
    return rc;
}

/* ---- deleting the notes ---- */

struct finishing {
    struct kl_engine *engine;
    struct kl_batch *batch;
    struct kl_map users; /* set of the results of kl__note_user */
};

static enum kl_rc delete_note(void *ctx, const struct kl__note *note, struct kl_err *err) {
    struct finishing *f = ctx;
    if (kl_map_get(&f->users, kl_slice(&note->user, sizeof(note->user))) != NULL) {
        kl__note_delete(f->batch, note);
    }
    return commit_if_full(f->engine, f->batch, err);
}

enum kl_rc kl__erase_notes(struct kl__shared_erasure *x, struct kl_err *err) {
    kl_auto_batch *batch = kl_batch_new(x->engine->options.store);
    struct finishing f = {.engine = x->engine, .batch = batch};
    for (size_t i = 0; i < x->n_users; i++) {
        const uint64_t user = kl__note_user(x->names[i]);
        bool is_pending = x->only != NULL && kl__is_erased(x->engine, x->names[i]); /* its own job needs the notes */
        if (x->users[i].err.rc == KL_OK && !is_pending) {
            kl_map_put(&f.users, kl_slice(&user, sizeof(user)), x);
        }
    }
    enum kl_rc rc = kl__notes_each(x->engine, NULL, delete_note, &f, err);
    kl_map_deinit(&f.users);
    KL_TRY(rc);
    return kl__commit_batch(x->engine, KL_SHARD_SHARED, batch, err);
}
