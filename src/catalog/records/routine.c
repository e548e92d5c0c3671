/* Encodes and decodes functions and triggers. See routine.h. The notation is defined in record.c.
 *
 *   functions:  v count, each: s name | s signature | s result | s definition
 *               | [for each function: u8 granted roles | u8 revoked roles]; omitted if all are 0 and nothing follows;
 *                 since format 28, the first may have the bits KL_DENIED_TO
 *               | [for each function: s comment]; omitted if all are empty and nothing follows
 *               | [for each function: u8 1 if allowed | if so, s (each allowed argument: s)]; omitted if all are 0
 *   triggers:   v count, each: s name | v type | s function's namespace | s function's name | s WHEN
 *               | v columns, each: u32 column ID; the type of a disabled trigger includes TRIGGER_DISABLED
 *               | [s old table | s new table | v arguments, each: s value]; only if the type includes TRIGGER_INPUTS
 *
 * Any thread. */
#include "catalog/routine.h"
#include "catalog/internal.h"
#include "catalog/privilege.h"
#include <stdlib.h>

static enum kl_rc decode_text(struct kl_reader *r, struct kl_arena *arena, const char **ret) {
    struct kl_slice text = kl_read_lstr(r);
    if (r->failed || (text.len > 0 && memchr(text.ptr, 0, text.len) != NULL)) {
        return KL_E_CORRUPT;
    }
    *ret = kl_arena_dup(arena, text).ptr;
    return *ret != NULL ? KL_OK : KL_E_TOO_LARGE;
}

/* ---- triggers ---- */

#define TRIGGER_DISABLED UINT64_C(1024)
#define TRIGGER_INPUTS UINT64_C(2048)

const struct kl_trigger *kl_table_trigger(const struct kl_table *t, const char *name) {
    for (size_t i = 0; i < t->n_triggers; i++) {
        if (strcmp(t->triggers[i].name, name) == 0) {
            return &t->triggers[i];
        }
    }
    return NULL;
}

bool kl_trigger_lists_column(const struct kl_trigger *trigger, uint32_t column_id) {
    for (size_t i = 0; i < trigger->n_columns; i++) {
        if (trigger->column_ids[i] == column_id) {
            return true;
        }
    }
    return false;
}

void kl_catalog__triggers_encode(struct kl_buf *out, const struct kl_table *t) {
    kl_buf_varint(out, t->n_triggers);
    for (size_t i = 0; i < t->n_triggers; i++) {
        const struct kl_trigger *trigger = &t->triggers[i];
        bool has_inputs = trigger->n_arguments > 0 || kl_trigger_has_transition(trigger);
        kl_buf_lstr(out, kl_slice_str(trigger->name));
        kl_buf_varint(
            out, trigger->type | (trigger->is_disabled ? TRIGGER_DISABLED : 0) | (has_inputs ? TRIGGER_INPUTS : 0));
        kl_buf_lstr(out, kl_slice_str(trigger->function.ns));
        kl_buf_lstr(out, kl_slice_str(trigger->function.name));
        kl_buf_lstr(out, kl_slice_str(trigger->when));
        kl_buf_varint(out, trigger->n_columns);
        for (size_t k = 0; k < trigger->n_columns; k++) {
            kl_buf_le32(out, trigger->column_ids[k]);
        }
        if (has_inputs) {
            kl_buf_lstr(out, kl_slice_str(trigger->old_table));
            kl_buf_lstr(out, kl_slice_str(trigger->new_table));
            kl_buf_varint(out, trigger->n_arguments);
        }
        for (size_t k = 0; k < trigger->n_arguments; k++) {
            kl_buf_lstr(out, kl_slice_str(trigger->arguments[k]));
        }
    }
}

/* Decodes the names of a trigger's transition tables, and its arguments. */
static enum kl_rc decode_inputs(struct kl_reader *r, struct kl_arena *arena, struct kl_trigger *trigger) {
    KL_TRY(decode_text(r, arena, &trigger->old_table));
    KL_TRY(decode_text(r, arena, &trigger->new_table));
    trigger->n_arguments = kl_read_varint(r);
    if (trigger->n_arguments > KL_TRIGGER_ARGUMENTS_MAX) {
        return KL_E_CORRUPT;
    }
    trigger->arguments = KL_ARENA_ARRAY(arena, const char *, trigger->n_arguments + 1);
    KL_TRY_ALLOC(trigger->arguments != NULL, NULL);
    for (size_t i = 0; i < trigger->n_arguments; i++) {
        KL_TRY(decode_text(r, arena, &trigger->arguments[i]));
    }
    return KL_OK;
}

enum kl_rc kl_catalog__triggers_decode(struct kl_reader *r, struct kl_table *t) {
    const uint64_t events = KL_TRIGGER_INSERT | KL_TRIGGER_DELETE | KL_TRIGGER_UPDATE | KL_TRIGGER_TRUNCATE;
    uint64_t n = kl_read_varint(r);
    if (n == 0 || n > KL_TRIGGERS_MAX || !kl_table_is_stored(t)) {
        return KL_E_CORRUPT;
    }
    struct kl_trigger *list = KL_ARENA_ARRAY(&t->arena, struct kl_trigger, n);
    KL_TRY_ALLOC(list != NULL, NULL);
    for (struct kl_trigger *trigger = list; trigger < list + n; trigger++) {
        KL_TRY(kl_catalog__name_decode(r, &t->arena, &trigger->name));
        uint64_t type = kl_read_varint(r);
        trigger->is_disabled = type & TRIGGER_DISABLED;
        bool has_inputs = type & TRIGGER_INPUTS;
        type &= ~(TRIGGER_DISABLED | TRIGGER_INPUTS);
        KL_TRY(kl_catalog__name_decode(r, &t->arena, &trigger->function.ns));
        KL_TRY(kl_catalog__name_decode(r, &t->arena, &trigger->function.name));
        KL_TRY(decode_text(r, &t->arena, &trigger->when));
        trigger->n_columns = kl_read_varint(r);
        uint64_t timing = type & ~events;
        bool has_wrong_level = timing & KL_TRIGGER_ROW
                                   ? (type & KL_TRIGGER_TRUNCATE) != 0
                                   : timing == KL_TRIGGER_BEFORE && (type & events) != KL_TRIGGER_TRUNCATE;
        if (timing > (KL_TRIGGER_ROW | KL_TRIGGER_BEFORE) || has_wrong_level || trigger->n_columns > t->n_cols) {
            return KL_E_CORRUPT;
        }
        trigger->type = (unsigned)type;
        trigger->column_ids = KL_ARENA_ARRAY(&t->arena, uint32_t, trigger->n_columns + 1);
        KL_TRY_ALLOC(trigger->column_ids != NULL, NULL);
        for (size_t k = 0; k < trigger->n_columns; k++) {
            trigger->column_ids[k] = kl_read_le32(r);
        }
        trigger->old_table = trigger->new_table = "";
        if (has_inputs) {
            KL_TRY(decode_inputs(r, &t->arena, trigger));
        }
    }
    t->triggers = list;
    t->n_triggers = n;
    return r->failed ? KL_E_CORRUPT : KL_OK;
}

/* ---- functions ---- */

struct kl_functions *kl_catalog__functions_ref(struct kl_functions *list) {
    if (list != NULL) {
        atomic_fetch_add_explicit(&list->refs, 1, memory_order_relaxed);
    }
    return list;
}

void kl_catalog__functions_unref(struct kl_functions *list) {
    if (list != NULL && atomic_fetch_sub_explicit(&list->refs, 1, memory_order_acq_rel) == 1) {
        kl_arena_deinit(&list->arena);
        free(list);
    }
}

/* Decodes list->record into list->all. */
static enum kl_rc decode_functions(struct kl_functions *list) {
    struct kl_reader r;
    kl_reader_init(&r, list->record);
    list->n = kl_read_varint(&r);
    if (list->n == 0 || list->n > KL_FUNCTIONS_MAX) {
        return KL_E_CORRUPT;
    }
    list->all = KL_ARENA_ARRAY(&list->arena, struct kl_function, list->n);
    KL_TRY_ALLOC(list->all != NULL, NULL);
    for (struct kl_function *f = list->all; f < list->all + list->n; f++) {
        KL_TRY(kl_catalog__name_decode(&r, &list->arena, &f->name));
        KL_TRY(decode_text(&r, &list->arena, &f->signature));
        KL_TRY(decode_text(&r, &list->arena, &f->result));
        KL_TRY(decode_text(&r, &list->arena, &f->definition));
    }
    bool has_privileges = r.ptr != r.end;
    for (size_t i = 0; has_privileges && i < list->n; i++) {
        list->all[i].granted = kl_read_u8(&r);
        list->all[i].revoked = kl_read_u8(&r);
        r.failed |= list->all[i].granted > KL_GRANTEE_BITS || list->all[i].revoked > KL_POLICY_TO_PUBLIC;
    }
    bool has_comments = r.ptr != r.end;
    for (struct kl_function *f = list->all; has_comments && f < list->all + list->n; f++) {
        KL_TRY(decode_text(&r, &list->arena, &f->comment));
        f->comment = f->comment[0] != '\0' ? f->comment : NULL;
    }
    bool has_allowed = r.ptr != r.end;
    for (struct kl_function *f = list->all; has_allowed && f < list->all + list->n; f++) {
        f->is_allowed = kl_read_u8(&r) != 0;
        f->allowed_arguments = f->is_allowed ? kl_read_lstr(&r) : KL_SLICE_NONE;
        struct kl_reader names;
        for (kl_reader_init(&names, f->allowed_arguments); names.ptr != names.end && !r.failed;) {
            r.failed = kl_read_lstr(&names).len == 0;
        }
    }
    return !r.failed && r.ptr == r.end ? KL_OK : KL_E_CORRUPT;
}

enum kl_rc kl_catalog__functions_decode(struct kl_slice record, struct kl_functions **ret) {
    struct kl_functions *list = kl_xcalloc(1, sizeof(*list));
    atomic_init(&list->refs, 1);
    kl_arena_init(&list->arena, KL_CATALOG_RECORD_MAX);
    list->record = kl_arena_dup(&list->arena, record);
    enum kl_rc rc = list->record.ptr != NULL ? decode_functions(list) : KL_E_TOO_LARGE;
    if (rc != KL_OK) {
        kl_catalog__functions_unref(list);
        return rc;
    }
    *ret = list;
    return KL_OK;
}
