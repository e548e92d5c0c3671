/* Encodes and decodes table records. record.c defines the notation and the decoding rules.
 *
 * table, key 03 id (u32 big-endian)
 *   u8 format 4 | u8 type | s namespace | s name | i64 created | i64 updated | u8 access
 *   | u8 flags (1 use_user_storage, 2 shared scope, 4 emptied on commit) | u32 ttl_seconds | u32 max_buffer
 *   | u32 flush_rows | u32 flush_interval_s | u32 deleted_retention_hours | s storage
 *   | v system ordinal | v next ordinal | v next column ID
 *   | v versions, each:
 *       v version (consecutive) | i64 created | v columns | v leading columns unchanged from the previous version
 *       | each remaining column:
 *           v ID (ascending) | u8 flags (1 nullable, 2 has comment, 8 enum or domain; or only 4: unchanged from
 *           the previous version, and nothing follows) | v ordinal (ascending) | s name | type: see kl_type_encode
 *           | u8 position in the primary key | u8 default kind | [LITERAL: value; EXPR: s;
 *           NEXTVAL, GENERATED: s;
 *           SEQUENCE: u8 kind, plus 16 if named | i64 start, step, min, max, first, since | if named: s name
 *           | if STANDALONE: v owner column ID | s owner table] | value (`missing`) | [s comment]
 *           | [enum or domain: see user_type.c]
 *   | v indexes, each:
 *       u32 ID | s name | u8 flags (1 unique, 2 constraint, 4 has method, 8 declared, 16 has comment,
 *       32 NULLS NOT DISTINCT) | u8 state
 *       | i64 created | v columns, each: v column ID, or 0 for an expression | [u8 method | s method options]
 *       | [declaration: u8 access method | s predicate | s storage parameters
 *       | v key parts | v parts, each: s name | s expression | u8 order | u8 collation | u8 operator class]
 *       | [s comment]
 *   | v checks, each: s name | s condition
 *   | optional sections in ascending order of their tags, each: u8 tag | s content; see enum section
 *   | u8 0
 *
 * A value has the column's type. It is encoded as u8 0 for NULL, or as u8 1 followed by the output of kl_val_encode. */
#include "catalog/domain.h"
#include "catalog/index.h"
#include "catalog/internal.h"
#include "catalog/privilege.h"
#include "catalog/retain/retain.h"
#include "types/array.h"
#include <stdlib.h>

#define FORMAT 4
#define MEMORY_MAX (16u << 20)

/* The tags of the optional sections, and their content. The numbers are stored on disk. An unknown tag is an error,
 * because ignoring a section could disable a constraint or a policy. */
enum section {
    SECTION_END = 0,
    SECTION_COMMENT = 1,      /* s comment */
    SECTION_OWNER = 2,        /* v owner column ID | u8 on erase */
    SECTION_KEY_NAME = 3,     /* s name of the primary key */
    SECTION_HISTORY = 4,      /* v history_seconds */
    SECTION_QUOTAS = 5,       /* v writes per second, minute, hour and day | v bytes | v bytes_since */
    SECTION_FOREIGN_KEYS = 6, /* see foreign_key.c */
    SECTION_TRIGGERS = 7,     /* see routine.c */
    SECTION_VIEW = 8,         /* s query | s namespace of its unqualified names; required in a view */
    SECTION_ROW_SECURITY = 9, /* u8 enum kl_row_security | u8 enum force */
    /* v policies, each: s name | u8 commands | u8 roles | u8 restrictive | s USING | s WITH CHECK */
    SECTION_POLICIES = 10,
    SECTION_PRIVILEGES = 11,      /* see privilege.c */
    SECTION_UNVALIDATED = 12,     /* for each CHECK constraint that is NOT VALID: v position */
    SECTION_KEY_INCLUDE = 13,     /* for each column in the INCLUDE clause of the primary key: v column ID */
    SECTION_SHARE_HISTORY = 14,   /* u8 1 */
    SECTION_NO_INVOKER = 15,      /* u8 1; the views of format 27 lack it, and so have security_invoker */
    SECTION_PURGE_WITHIN = 16,    /* v days */
    SECTION_RETAIN = 17,          /* v seconds | v column ID | v schema version; see struct kl_retain */
    SECTION_IGNORES_HISTORY = 18, /* u8 1 */
    N_SECTIONS
};
enum force { FORCE_UNSET, FORCE_ON, FORCE_OFF };
enum table_flag { TABLE_USER_STORAGE = 1, TABLE_SHARED_SCOPE = 2, TABLE_EMPTIES = 4 };
enum column_flag { COLUMN_NULLABLE = 1, COLUMN_COMMENT = 2, COLUMN_UNCHANGED = 4, COLUMN_USER_TYPE = 8 };
enum index_flag {
    INDEX_UNIQUE = 1,
    INDEX_CONSTRAINT = 2,
    INDEX_METHOD = 4,
    INDEX_DECLARED = 8,
    INDEX_COMMENT = 16,
    INDEX_EQUATES_NULLS = 32,
    INDEX_FLAGS = 63
};
#define SEQUENCE_NAMED 16
#define INDEX_OPTIONS_MAX 64

/* ---- values ---- */

static void encode_value(struct kl_buf *out, struct kl_type type, const struct kl_val *v) {
    kl_buf_u8(out, v->null ? 0 : 1);
    if (!v->null) {
        kl_val_encode(v, type, out);
    }
}

static bool decode_value(struct kl_reader *r, struct kl_type type, struct kl_arena *arena, struct kl_val *ret) {
    uint8_t present = kl_read_u8(r);
    *ret = kl_val_null(type.id);
    return present == 0 ? !r->failed : present == 1 && kl_val_decode(r, type, ret) && kl_val_dup(arena, ret, ret);
}

/* ---- encoding tables ---- */

/* Appends the complete definition of a column, except for its ID. */
static void encode_column(struct kl_buf *out, const struct kl_column *c) {
    kl_buf_u8(out, (c->nullable ? COLUMN_NULLABLE : 0) | (c->comment ? COLUMN_COMMENT : 0) |
                       (kl_column_user_type(c) ? COLUMN_USER_TYPE : 0));
    kl_buf_varint(out, c->ordinal);
    kl_buf_lstr(out, kl_slice_str(c->name));
    kl_type_encode(c->type, out);
    kl_buf_u8(out, c->pk_pos);
    kl_buf_u8(out, (uint8_t)c->def.kind);
    if (c->def.kind == KL_DEFAULT_LITERAL) {
        encode_value(out, c->type, &c->def.value);
    } else if (c->def.kind == KL_DEFAULT_EXPR || c->def.kind == KL_DEFAULT_NEXTVAL ||
               c->def.kind == KL_DEFAULT_GENERATED) {
        kl_buf_lstr(out, kl_val_slice(&c->def.value));
    } else if (c->def.kind == KL_DEFAULT_SEQUENCE) {
        const struct kl_sequence *s = &c->def.sequence;
        const int64_t numbers[] = {s->start, s->step, s->min, s->max, s->first, s->since_us};
        kl_buf_u8(out, (uint8_t)(s->kind | (s->name != NULL ? SEQUENCE_NAMED : 0)));
        for (size_t i = 0; i < KL_LEN(numbers); i++) {
            kl_buf_le64(out, (uint64_t)numbers[i]);
        }
        if (s->name != NULL) {
            kl_buf_lstr(out, kl_slice_str(s->name));
        }
        if (s->kind == KL_SEQUENCE_STANDALONE) {
            kl_buf_varint(out, s->owner_column);
            kl_buf_lstr(out, kl_slice_str(s->owner_column != 0 ? s->owner : ""));
        }
    }
    encode_value(out, c->type, &c->missing);
    if (c->comment) {
        kl_buf_lstr(out, kl_slice_str(c->comment));
    }
    if (kl_column_user_type(c) != NULL) {
        kl_catalog__user_type_encode(out, kl_column_user_type(c));
    }
}

/* Returns the column of `v` with this ID, or NULL. The search starts at *at and advances it, so successive calls must
 * use ascending IDs. */
static const struct kl_column *find_column_by_id(const struct kl_table_version *v, uint32_t id, size_t *at) {
    while (v && *at < v->n_cols && v->cols[*at].id < id) {
        ++*at;
    }
    return v && *at < v->n_cols && v->cols[*at].id == id ? &v->cols[*at] : NULL;
}

/* Compares two columns bytewise, including pointers, which works because an unchanged column is an exact copy. A false
 * negative only makes the record larger. */
static bool same_column(const struct kl_column *a, const struct kl_column *b) {
    return a == b || memcmp(a, b, sizeof(*a)) == 0;
}

/* Returns the number of leading columns that are unchanged from the previous version. */
static size_t count_unchanged(const struct kl_table_version *v, const struct kl_table_version *before) {
    size_t n = before ? KL_MIN(v->n_cols, before->n_cols) : 0, i = 0;
    if (before && v->cols == before->cols) {
        return n;
    }
    while (i < n && same_column(&v->cols[i], &before->cols[i])) {
        i++;
    }
    return i;
}

/* Appends a schema version, omitting the definitions of columns that are unchanged from `before`, which may be NULL. */
static void encode_version(
    struct kl_buf *out, const struct kl_table_version *v, const struct kl_table_version *before) {
    size_t n_unchanged = count_unchanged(v, before), at = n_unchanged;
    kl_buf_varint(out, v->version);
    kl_buf_le64(out, (uint64_t)v->created_us);
    kl_buf_varint(out, v->n_cols);
    kl_buf_varint(out, n_unchanged);
    for (size_t i = n_unchanged; i < v->n_cols; i++) {
        const struct kl_column *old = find_column_by_id(before, v->cols[i].id, &at);
        kl_buf_varint(out, v->cols[i].id);
        if (old && same_column(old, &v->cols[i])) {
            kl_buf_u8(out, COLUMN_UNCHANGED);
        } else {
            encode_column(out, &v->cols[i]);
        }
    }
}

/* Appends the table's access level, flags and options. */
static void encode_options(struct kl_buf *out, const struct kl_table *t) {
    const struct kl_table_options *o = &t->options;
    kl_buf_u8(out, (uint8_t)o->access);
    kl_buf_u8(out, (o->use_user_storage ? TABLE_USER_STORAGE : 0) | (o->shared_scope ? TABLE_SHARED_SCOPE : 0) |
                       (o->empties_on_commit ? TABLE_EMPTIES : 0));
    kl_buf_le32(out, o->ttl_seconds);
    kl_buf_le32(out, o->max_buffer);
    kl_buf_le32(out, o->flush_rows);
    kl_buf_le32(out, o->flush_interval_s);
    kl_buf_le32(out, o->deleted_retention_hours);
    kl_buf_lstr(out, kl_slice_str(o->storage_id));
}

static void encode_declaration(struct kl_buf *out, const struct kl_index_declaration *d) {
    kl_buf_u8(out, (uint8_t)d->method);
    kl_buf_lstr(out, kl_slice_str(d->predicate ? d->predicate : ""));
    kl_buf_lstr(out, kl_slice_str(d->with ? d->with : ""));
    kl_buf_varint(out, d->n_keys);
    kl_buf_varint(out, d->n_parts);
    for (const struct kl_index_part *p = d->parts; p < d->parts + d->n_parts; p++) {
        kl_buf_lstr(out, kl_slice_str(p->name));
        kl_buf_lstr(out, kl_slice_str(p->expr ? p->expr : ""));
        kl_buf_u8(out, p->order);
        kl_buf_u8(out, p->collation);
        kl_buf_u8(out, p->operator_class);
    }
}

/* Appends the definition of one index. */
static void encode_index(struct kl_buf *out, const struct kl_index *x) {
    kl_buf_le32(out, x->id);
    kl_buf_lstr(out, kl_slice_str(x->name));
    kl_buf_u8(out, (x->unique ? INDEX_UNIQUE : 0) | (x->constraint ? INDEX_CONSTRAINT : 0) |
                       (x->method != KL_INDEX_BTREE ? INDEX_METHOD : 0) | (x->declared ? INDEX_DECLARED : 0) |
                       (x->comment ? INDEX_COMMENT : 0) | (kl_index_equates_nulls(x) ? INDEX_EQUATES_NULLS : 0));
    kl_buf_u8(out, (uint8_t)x->state);
    kl_buf_le64(out, (uint64_t)x->created_us);
    kl_buf_varint(out, x->n_cols);
    for (size_t i = 0; i < x->n_cols; i++) {
        kl_buf_varint(out, x->column_ids[i]);
    }
    if (x->method != KL_INDEX_BTREE) {
        kl_buf_u8(out, (uint8_t)x->method);
        kl_buf_lstr(out, kl_slice_str(x->options));
    }
    if (x->declared) {
        encode_declaration(out, x->declared);
    }
    if (x->comment) {
        kl_buf_lstr(out, kl_slice_str(x->comment));
    }
}

static void encode_policies(struct kl_buf *out, const struct kl_table *t) {
    kl_buf_varint(out, t->n_policies);
    for (size_t i = 0; i < t->n_policies; i++) {
        const struct kl_policy *p = &t->policies[i];
        kl_buf_lstr(out, kl_slice_str(p->name));
        kl_buf_u8(out, p->commands);
        kl_buf_u8(out, p->roles);
        kl_buf_u8(out, p->restrictive);
        kl_buf_lstr(out, kl_slice_str(p->using));
        kl_buf_lstr(out, kl_slice_str(p->check));
    }
}

/* Appends the content of an optional section, or nothing if the table does not need the section. */
static void encode_section(struct kl_buf *out, const struct kl_table *t, enum section tag) {
    const struct kl_table_options *o = &t->options;
    const enum force unforced = o->declines_force ? FORCE_OFF : FORCE_UNSET;
    const enum force force = o->force_row_security ? FORCE_ON : unforced;
    if (tag == SECTION_COMMENT && t->comment) {
        kl_buf_lstr(out, kl_slice_str(t->comment));
    } else if (tag == SECTION_OWNER && o->owner_column != 0) {
        kl_buf_varint(out, o->owner_column);
        kl_buf_u8(out, (uint8_t)o->on_erase);
    } else if (tag == SECTION_KEY_NAME && t->has_pk_name) {
        kl_buf_lstr(out, kl_slice_str(t->pk_name));
    } else if (tag == SECTION_HISTORY && o->history_seconds > 0) {
        kl_buf_varint(out, o->history_seconds);
    } else if (tag == SECTION_PURGE_WITHIN && o->purge_days > 0) {
        kl_buf_varint(out, o->purge_days);
    } else if (tag == SECTION_RETAIN && o->retain.seconds > 0) {
        kl_buf_varint(out, o->retain.seconds);
        kl_buf_varint(out, o->retain.column);
        kl_buf_varint(out, o->retain.version);
    } else if (tag == SECTION_QUOTAS && kl_quotas_any(&o->quotas)) {
        for (enum kl_period p = 0; p < KL_PERIODS; p++) {
            kl_buf_varint(out, o->quotas.writes[p]);
        }
        kl_buf_varint(out, o->quotas.bytes);
        kl_buf_varint(out, o->quotas.bytes_since);
    } else if (tag == SECTION_FOREIGN_KEYS && (t->n_foreign_keys > 0 || t->n_children > 0)) {
        kl_catalog__foreign_keys_encode(out, t);
    } else if (tag == SECTION_TRIGGERS && t->n_triggers > 0) {
        kl_catalog__triggers_encode(out, t);
    } else if (tag == SECTION_VIEW && t->type == KL_TABLE_VIEW) {
        kl_buf_lstr(out, kl_slice_str(t->view_sql));
        kl_buf_lstr(out, kl_slice_str(t->view_ns));
    } else if (tag == SECTION_ROW_SECURITY && (o->row_security != KL_ROW_SECURITY_UNSET || force != FORCE_UNSET)) {
        kl_buf_u8(out, (uint8_t)o->row_security);
        kl_buf_u8(out, (uint8_t)force);
    } else if ((tag == SECTION_SHARE_HISTORY && o->shares_history) || (tag == SECTION_NO_INVOKER && o->lacks_invoker) ||
               (tag == SECTION_IGNORES_HISTORY && o->ignores_history)) {
        kl_buf_u8(out, 1);
    } else if (tag == SECTION_POLICIES && t->n_policies > 0) {
        encode_policies(out, t);
    } else if (tag == SECTION_PRIVILEGES && !kl_table_has_initial_privileges(t)) {
        kl_catalog__privileges_encode(out, t);
    } else if (tag == SECTION_KEY_INCLUDE) {
        for (size_t i = 0; i < t->n_pk_included; i++) {
            kl_buf_varint(out, t->pk_included[i]);
        }
    } else if (tag == SECTION_UNVALIDATED) {
        for (size_t i = 0; i < t->n_checks; i++) {
            if (t->checks[i].not_valid) {
                kl_buf_varint(out, i);
            }
        }
    }
}

/* Appends the optional sections and the end tag, without which a truncated record could be valid. */
static void encode_sections(struct kl_buf *out, const struct kl_table *t) {
    struct kl_buf content;
    kl_buf_init(&content, KL_CATALOG_RECORD_MAX);
    for (enum section tag = SECTION_END + 1; tag < N_SECTIONS; tag++) {
        kl_buf_clear(&content);
        encode_section(&content, t, tag);
        out->failed |= content.failed;
        if (content.len > 0) {
            kl_buf_u8(out, (uint8_t)tag);
            kl_buf_lstr(out, kl_buf_view(&content));
        }
    }
    kl_buf_u8(out, SECTION_END);
    kl_buf_deinit(&content);
}

void kl_catalog__table_encode(struct kl_buf *out, const struct kl_table *t) {
    kl_buf_u8(out, FORMAT);
    kl_buf_u8(out, (uint8_t)t->type);
    kl_buf_lstr(out, kl_slice_str(t->ns));
    kl_buf_lstr(out, kl_slice_str(t->name));
    kl_buf_le64(out, (uint64_t)t->created_us);
    kl_buf_le64(out, (uint64_t)t->updated_us);
    encode_options(out, t);
    kl_buf_varint(out, t->system_ordinal);
    kl_buf_varint(out, t->next_ordinal);
    kl_buf_varint(out, t->next_column_id);
    kl_buf_varint(out, t->n_versions);
    for (size_t i = 0; i < t->n_versions; i++) {
        encode_version(out, &t->versions[i], i ? &t->versions[i - 1] : NULL);
    }

    kl_buf_varint(out, t->n_indexes);
    for (size_t i = 0; i < t->n_indexes; i++) {
        encode_index(out, &t->indexes[i]);
    }
    kl_buf_varint(out, t->n_checks);
    for (size_t i = 0; i < t->n_checks; i++) {
        kl_buf_lstr(out, kl_slice_str(t->checks[i].name));
        kl_buf_lstr(out, kl_slice_str(t->checks[i].expr));
    }
    encode_sections(out, t);
}

/* ---- decoding tables ---- */

struct decoder {
    struct kl_reader reader;
    struct kl_table *table;
    struct kl_arena *arena; /* points to t->arena */
    bool full;              /* decoding failed because the arena is exhausted, not because the record is corrupt */
    /* Columns of the most recently decoded version, in an array that may have spare capacity. */
    struct kl_column *cols;
    size_t n_cols, capacity;
};

static const char *decode_text(struct decoder *d, size_t max) {
    struct kl_slice s = kl_read_lstr(&d->reader);
    if (d->reader.failed || s.len > max || (s.len && memchr(s.ptr, 0, s.len))) {
        d->reader.failed = true;
        return NULL;
    }
    struct kl_slice copy = kl_arena_dup(d->arena, s);
    d->full = d->full || !copy.ptr;
    return copy.ptr;
}

/* Upper bound for stored counters that later ALTER TABLE operations increment. Half of the range stays free to prevent
 * overflow. */
#define COUNTER_MAX (UINT32_MAX / 2)

static uint64_t decode_number(struct decoder *d, uint64_t min, uint64_t max) {
    uint64_t v = kl_read_varint(&d->reader);
    if (v < min || v > max) {
        d->reader.failed = true;
        return min;
    }
    return v;
}

/* Returns true if `t` is a valid column type. A view may also have INTERVAL columns, because its rows are not
 * stored. */
static bool column_type_valid(const struct decoder *d, struct kl_type t) {
    return kl_catalog__type_valid(t) || (d->table->type == KL_TABLE_VIEW && kl_type_identical(t, KL_TYPE(INTERVAL)));
}

/* Decodes the parameters of a sequence and derives its name. Returns false if they are invalid. */
static bool decode_sequence(struct decoder *d, struct kl_column *c) {
    struct kl_sequence *s = &c->def.sequence;
    int64_t *numbers[] = {&s->start, &s->step, &s->min, &s->max, &s->first, &s->since_us};
    uint8_t kind = kl_read_u8(&d->reader);
    s->kind = (enum kl_sequence_kind)(kind & ~SEQUENCE_NAMED);
    for (size_t i = 0; i < KL_LEN(numbers); i++) {
        *numbers[i] = (int64_t)kl_read_le64(&d->reader);
    }
    const char *name = d->table->name;
    if (s->kind == KL_SEQUENCE_STANDALONE) {
        s->owner_column = (uint32_t)decode_number(d, 0, UINT32_MAX);
        s->owner = decode_text(d, 64);
    } else {
        name = kl_catalog__compose_name(d->table->name, kl_slice_str(c->name), "seq", 0, d->arena);
    }
    d->full = d->full || !name;
    if (name != NULL && kind & SEQUENCE_NAMED) {
        /* A name that equals the derived one is discarded, so that dumps need not state it. */
        const char *stored = decode_text(d, 64);
        s->name = stored != NULL && strcmp(stored, name) != 0 ? stored : NULL;
        name = stored;
    }
    c->def.value = kl_val_text(kl_slice_str(name ? name : ""));
    return (s->kind < KL_SEQUENCE_STANDALONE || kind == KL_SEQUENCE_STANDALONE) && kl_type_is_integer(c->type.id) &&
           s->step > 0 && kl_table_is_stored(d->table);
}

/* Decodes the enum or domain of a column. Returns false on failure. */
static bool decode_user_type(struct decoder *d, struct kl_column *c) {
    struct kl_user_type *e = KL_ARENA_NEW(d->arena, struct kl_user_type);
    enum kl_rc rc = e != NULL ? kl_catalog__user_type_decode(&d->reader, d->arena, e) : KL_E_TOO_LARGE;
    d->full |= kl_rc_lacks_memory(rc);
    if (rc != KL_OK) {
        return false;
    }
    if (e->domain != NULL) {
        c->domain = e;
        return kl_type_same(c->type, e->domain->base);
    }
    c->type.labels = e;
    return kl_type_scalar(c->type).id == KL_T_TEXT;
}

/* Decodes the definition of a column that is new or changed in this version. Returns false on failure. */
static bool decode_new_column(struct decoder *d, uint8_t flags, struct kl_column *c) {
    c->nullable = flags & COLUMN_NULLABLE;
    c->ordinal = (uint16_t)decode_number(d, 1, UINT16_MAX);
    c->name = decode_text(d, 64);
    c->type = kl_type_decode(&d->reader);
    c->pk_pos = kl_read_u8(&d->reader);
    uint8_t kind = kl_read_u8(&d->reader);
    if (d->reader.failed || d->full || !column_type_valid(d, c->type) || c->name[0] == 0 ||
        kind > KL_DEFAULT_GENERATED || c->pk_pos > KL_PK_COLS_MAX || (c->pk_pos && c->nullable)) {
        return false;
    }
    c->def.kind = (enum kl_default_kind)kind;
    c->def.value = kl_val_null(c->type.id);
    if (kind == KL_DEFAULT_LITERAL && !decode_value(&d->reader, c->type, d->arena, &c->def.value)) {
        return false;
    }
    if (kind == KL_DEFAULT_EXPR || kind == KL_DEFAULT_NEXTVAL || kind == KL_DEFAULT_GENERATED) {
        const char *text = decode_text(d, KL_CATALOG_RECORD_MAX);
        c->def.value = kl_val_text(kl_slice_str(text ? text : ""));
    }
    if ((kind == KL_DEFAULT_SEQUENCE && !decode_sequence(d, c)) ||
        !decode_value(&d->reader, c->type, d->arena, &c->missing)) {
        return false;
    }
    if (flags & COLUMN_COMMENT) {
        c->comment = decode_text(d, KL_CATALOG_RECORD_MAX);
    }
    if ((flags & COLUMN_USER_TYPE) && !decode_user_type(d, c)) {
        return false;
    }
    return !d->reader.failed && !d->full;
}

/* Returns the slot for column `i` of version `v`, or NULL if the arena is exhausted. Consecutive versions share one
 * array as long as they only append columns, so that hundreds of ADD COLUMN do not cost quadratic time and memory. */
static struct kl_column *column_slot(struct decoder *d, struct kl_table_version *v, size_t i) {
    if (v->cols != d->cols || i != d->n_cols || i == d->capacity) {
        size_t capacity = v == d->table->versions ? v->n_cols : v->n_cols + v->n_cols / 2 + 4;
        struct kl_column *own = KL_ARENA_ARRAY(d->arena, struct kl_column, capacity);
        if (!own) {
            d->full = true;
            return NULL;
        }
        if (i > 0) {
            memcpy(own, v->cols, i * sizeof(*own));
        }
        v->cols = d->cols = own;
        d->capacity = capacity;
    }
    d->n_cols = i + 1;
    return &d->cols[i];
}

/* Decodes column `i` of version `v`. v->cols aliases the previous version's array until a column differs. Returns false
 * on failure. */
static bool decode_column(
    struct decoder *d, struct kl_table_version *v, const struct kl_table_version *before, size_t i, size_t *at) {
    uint32_t id = (uint32_t)decode_number(d, 1, UINT32_MAX);
    uint8_t flags = kl_read_u8(&d->reader);
    const struct kl_column *old = find_column_by_id(before, id, at);
    bool same = flags == COLUMN_UNCHANGED && old && !d->reader.failed;
    if (same && old == &v->cols[i]) {
        return true;
    }
    struct kl_column *c = column_slot(d, v, i);
    if (c && same) {
        /* use memcpy, because assignment might skip the struct's padding, which same_column also compares */
        memcpy(c, old, sizeof(*c));
        return true;
    }
    if (!c || (flags & ~(COLUMN_NULLABLE | COLUMN_COMMENT | COLUMN_USER_TYPE))) {
        return false;
    }
    c->id = id;
    return decode_new_column(d, flags, c);
}

static bool build_layout(struct decoder *d, struct kl_table_version *v) {
    if (d->table->type == KL_TABLE_VIEW) {
        return true; /* a view stores no rows, so it needs no row layout */
    }
    struct kl_layout_col *cols = KL_ARENA_ARRAY(d->arena, struct kl_layout_col, v->n_cols);
    if (!cols) {
        d->full = true;
        return false;
    }
    for (size_t i = 0; i < v->n_cols; i++) {
        cols[i] = (struct kl_layout_col){.column_id = v->cols[i].id, .type = v->cols[i].type};
    }
    kl_layout_init(&v->layout, v->version, cols, v->n_cols);
    return true;
}

/* Decodes one schema version and builds its row layout. `before` is the previous version, or NULL. Returns false on
 * failure. */
static bool decode_version(struct decoder *d, struct kl_table_version *v, const struct kl_table_version *before) {
    v->version = (uint32_t)decode_number(d, 1, COUNTER_MAX);
    v->created_us = (int64_t)kl_read_le64(&d->reader);
    size_t n = (size_t)decode_number(d, 1, KL_ROW_MAX_COLS);
    if (d->reader.failed || (before && v->version != before->version + 1)) {
        return false;
    }
    v->cols = before ? before->cols : NULL;
    v->n_cols = n;
    size_t max_unchanged = before ? KL_MIN(n, before->n_cols) : 0;
    size_t n_unchanged = (size_t)decode_number(d, 0, max_unchanged);
    size_t at = n_unchanged;
    if (d->reader.failed) {
        return false;
    }
    for (size_t i = n_unchanged; i < n; i++) {
        if (!decode_column(d, v, before, i, &at)) {
            return false;
        }
        const struct kl_column *c = &v->cols[i];
        if (c->id >= d->table->next_column_id || c->ordinal >= d->table->next_ordinal) {
            return false;
        }
        if (i && (c->id <= c[-1].id || c->ordinal <= c[-1].ordinal)) {
            return false;
        }
    }
    return build_layout(d, v);
}

/* Builds v->from_current, which maps each current column to its index in the schema version `v`. Column IDs ascend in
 * both versions, so a single pass suffices. */
static bool map_from_current(struct decoder *d, struct kl_table_version *v) {
    const struct kl_table *t = d->table;
    v->from_current = kl_arena_alloc(d->arena, t->n_cols * sizeof(*v->from_current));
    if (!v->from_current) {
        d->full = true;
        return false;
    }
    bool shared = v->cols == t->cols;
    size_t at = 0;
    for (size_t i = 0; i < t->n_cols; i++) {
        const struct kl_column *old = shared ? &v->cols[i] : find_column_by_id(v, t->cols[i].id, &at);
        v->from_current[i] = old && (size_t)(old - v->cols) < v->n_cols ? (int16_t)(old - v->cols) : -1;
    }
    return true;
}

/* Sets `recast` on each schema version whose values may need a cast to the current column types. Works from newest to
 * oldest, because a type change also affects all earlier versions. */
static void mark_recast(struct kl_table *t) {
    for (size_t i = t->n_versions - 1; i-- > 0;) {
        struct kl_table_version *v = &t->versions[i];
        const struct kl_table_version *next = v + 1;
        v->recast = next->recast;
        for (size_t c = 0; c < t->n_cols && !v->recast && v->cols != next->cols; c++) {
            int a = v->from_current[c], b = next->from_current[c];
            v->recast = a >= 0 && b >= 0 && kl_catalog__is_recast(&v->cols[a], &next->cols[b]);
        }
    }
}

/* Builds t->pk from the key positions of the columns. Returns false if the positions have duplicates or gaps, or if the
 * arena is exhausted. */
static bool map_primary_key(struct decoder *d) {
    struct kl_table *t = d->table;
    uint16_t at[KL_PK_COLS_MAX];
    unsigned seen = 0;
    for (size_t i = 0; i < t->n_cols; i++) {
        unsigned pos = t->cols[i].pk_pos;
        if (pos == 0) {
            continue;
        }
        if (seen & (1u << (pos - 1))) {
            return false;
        }
        seen |= 1u << (pos - 1);
        at[pos - 1] = (uint16_t)i;
        t->n_pk++;
    }
    if (seen != (1u << t->n_pk) - 1) {
        return false;
    }
    t->pk = KL_ARENA_ARRAY(d->arena, uint16_t, t->n_pk + 1);
    if (!t->pk) {
        d->full = true;
        return false;
    }
    memcpy(t->pk, at, t->n_pk * sizeof(*at));
    return true;
}

/* Decodes the table's access level, flags and options. Returns false if they are invalid for the table's type, or on
 * any other failure. */
static bool decode_options(struct decoder *d) {
    struct kl_table_options *o = &d->table->options;
    uint8_t access = kl_read_u8(&d->reader), flags = kl_read_u8(&d->reader);
    o->access = (enum kl_access)access;
    o->use_user_storage = flags & TABLE_USER_STORAGE;
    o->shared_scope = flags & TABLE_SHARED_SCOPE;
    o->empties_on_commit = flags & TABLE_EMPTIES;
    o->ttl_seconds = kl_read_le32(&d->reader);
    o->max_buffer = kl_read_le32(&d->reader);
    o->flush_rows = kl_read_le32(&d->reader);
    o->flush_interval_s = kl_read_le32(&d->reader);
    o->deleted_retention_hours = kl_read_le32(&d->reader);
    o->storage_id = decode_text(d, 128);
    unsigned known = TABLE_USER_STORAGE | (d->table->type == KL_TABLE_STREAM ? TABLE_SHARED_SCOPE : TABLE_EMPTIES);
    return !d->reader.failed && !d->full && access >= KL_ACCESS_PUBLIC && access <= KL_ACCESS_DBA && !(flags & ~known);
}

/* Decodes the part of the record that precedes the schema versions. Returns false on failure. */
static bool decode_head(struct decoder *d) {
    struct kl_table *t = d->table;
    if (kl_read_u8(&d->reader) != FORMAT) {
        return false;
    }
    uint8_t type = kl_read_u8(&d->reader);
    t->type = (enum kl_table_type)type;
    t->ns = decode_text(d, 64);
    t->name = decode_text(d, 64);
    t->created_us = (int64_t)kl_read_le64(&d->reader);
    t->updated_us = (int64_t)kl_read_le64(&d->reader);
    if (d->reader.failed || d->full || type < KL_TABLE_USER || type > KL_TABLE_VIEW || !t->ns[0] || !t->name[0] ||
        !decode_options(d)) {
        return false;
    }
    t->system_ordinal = (uint16_t)decode_number(d, 0, UINT16_MAX - 2);
    t->next_ordinal = (uint16_t)decode_number(d, 1, UINT16_MAX);
    t->next_column_id = (uint32_t)decode_number(d, 1, COUNTER_MAX);
    const char *qualified = kl_arena_printf(d->arena, "%s.%s", t->ns, t->name);
    d->full = d->full || !qualified;
    t->qualified = kl_slice_str(qualified);
    return !d->reader.failed && !d->full;
}

/* Sets x->cols to the positions of the indexed columns in the current version. Returns false if a column is missing. */
static bool map_index_columns(const struct kl_table *t, struct kl_index *x) {
    bool is_gin = kl_index_is_gin(x);
    if (is_gin && (x->declared == NULL || x->declared->n_keys != x->n_cols)) {
        return false;
    }
    for (size_t i = 0; i < x->n_cols; i++) {
        if (x->column_ids[i] == 0 && (x->method == KL_INDEX_BTREE || is_gin) && x->declared &&
            x->declared->parts[i].expr) {
            x->cols[i] = KL_INDEX_EXPRESSION;
            continue;
        }
        size_t at = 0;
        const struct kl_column *c = find_column_by_id(&t->versions[t->n_versions - 1], x->column_ids[i], &at);
        if (!c) {
            return false;
        }
        x->cols[i] = (uint16_t)(c - t->cols);
    }
    return true;
}

static const char *decode_optional_text(struct decoder *d) {
    const char *text = decode_text(d, KL_CATALOG_RECORD_MAX);
    return text && text[0] ? text : NULL;
}

/* Decodes the declaration of an index. Failures are recorded in `d`. */
static const struct kl_index_declaration *decode_declaration(struct decoder *d, uint8_t flags) {
    struct kl_index_declaration *x = KL_ARENA_NEW(d->arena, struct kl_index_declaration);
    if (!x) {
        d->full = true;
        return NULL;
    }
    x->method = (enum kl_access_method)decode_number(d, 0, KL_ACCESS_METHODS - 1);
    x->nulls_not_distinct = flags & INDEX_EQUATES_NULLS;
    x->predicate = decode_optional_text(d);
    x->with = decode_optional_text(d);
    x->n_keys = (size_t)decode_number(d, 1, KL_INDEX_COLS_MAX);
    x->n_parts = (size_t)decode_number(d, x->n_keys, KL_INDEX_PARTS_MAX);
    for (struct kl_index_part *p = x->parts; p < x->parts + x->n_parts; p++) {
        p->name = decode_text(d, 64);
        p->expr = decode_optional_text(d);
        p->order = (uint8_t)decode_number(d, 0, KL_INDEX_DESC | KL_INDEX_NULLS_FIRST);
        p->collation = (uint8_t)decode_number(d, 0, KL_COLLATIONS - 1);
        p->operator_class = (uint8_t)decode_number(d, 0, KL_OPERATOR_CLASSES - 1);
        d->reader.failed |= !p->name || (!p->expr && kl_table_col(d->table, kl_slice_str(p->name)) < 0);
    }
    return x;
}

/* Decodes and validates one index. Returns false on failure. */
static bool decode_index(struct decoder *d, struct kl_index *x) {
    x->id = kl_read_le32(&d->reader);
    x->name = decode_text(d, 64);
    uint8_t flags = kl_read_u8(&d->reader), state = kl_read_u8(&d->reader);
    x->unique = flags & INDEX_UNIQUE;
    x->constraint = flags & INDEX_CONSTRAINT;
    x->state = (enum kl_index_state)state;
    x->created_us = (int64_t)kl_read_le64(&d->reader);
    x->n_cols = (size_t)decode_number(d, !(flags & INDEX_DECLARED), KL_INDEX_COLS_MAX);
    for (size_t i = 0; i < x->n_cols; i++) {
        x->column_ids[i] = (uint32_t)decode_number(d, 0, UINT32_MAX);
    }
    x->method = flags & INDEX_METHOD ? (enum kl_index_method)decode_number(d, KL_INDEX_TEXT, KL_INDEX_NONE) : 0;
    x->options = flags & INDEX_METHOD ? decode_text(d, INDEX_OPTIONS_MAX) : "";
    x->declared = flags & INDEX_DECLARED ? decode_declaration(d, flags) : NULL;
    x->comment = flags & INDEX_COMMENT ? decode_text(d, KL_CATALOG_COMMENT_MAX) : NULL;
    d->reader.failed |= (x->n_cols == 0) != (x->method == KL_INDEX_NONE);
    return !d->reader.failed && !d->full && x->id != 0 && x->id < KL_SYS_TABLE_BASE && x->name[0] != 0 &&
           flags <= INDEX_FLAGS && (x->declared != NULL || !(flags & INDEX_EQUATES_NULLS)) &&
           state >= KL_INDEX_BUILDING && state <= KL_INDEX_READY && map_index_columns(d->table, x);
}

static bool decode_indexes(struct decoder *d) {
    size_t n = (size_t)decode_number(d, 0, KL_INDEXES_MAX);
    d->table->indexes = KL_ARENA_ARRAY(d->arena, struct kl_index, n + 1);
    if (!d->table->indexes) {
        d->full = true;
        return false;
    }
    for (size_t i = 0; i < n; i++) {
        if (!decode_index(d, &d->table->indexes[i])) {
            return false;
        }
    }
    d->table->n_indexes = n;
    return true;
}

/* Decodes the table's CHECK constraints. Returns false on failure. */
static bool decode_checks(struct decoder *d) {
    size_t n = (size_t)decode_number(d, 0, KL_CATALOG_CHECKS_MAX);
    d->table->checks = KL_ARENA_ARRAY(d->arena, struct kl_check, n + 1);
    if (!d->table->checks) {
        d->full = true;
        return false;
    }
    for (size_t i = 0; i < n; i++) {
        struct kl_check *c = &d->table->checks[i];
        c->name = decode_text(d, 64);
        c->expr = decode_text(d, KL_CATALOG_CHECK_MAX);
        if (d->reader.failed || d->full || !c->name[0] || !c->expr[0]) {
            return false;
        }
    }
    d->table->n_checks = n;
    return true;
}

/* Decodes the table's policies. Returns false on failure. */
static bool decode_policies(struct decoder *d) {
    size_t n = (size_t)decode_number(d, 1, KL_POLICIES_MAX);
    struct kl_policy *list = KL_ARENA_ARRAY(d->arena, struct kl_policy, n + 1);
    if (!list) {
        d->full = true;
        return false;
    }
    for (size_t i = 0; i < n; i++) {
        struct kl_policy *p = &list[i];
        p->name = decode_text(d, KL_CATALOG_POLICY_NAME_MAX);
        p->commands = kl_read_u8(&d->reader);
        p->roles = (uint8_t)decode_number(d, 1, KL_POLICY_TO_NOBODY);
        p->restrictive = decode_number(d, 0, 1);
        p->using = decode_text(d, KL_CATALOG_CHECK_MAX);
        p->check = decode_text(d, KL_CATALOG_CHECK_MAX);
        if (d->reader.failed || d->full || !p->name[0] || !kl_policy_command_name(p->commands)) {
            return false;
        }
    }
    d->table->policies = list;
    d->table->n_policies = n;
    return true;
}

/* Decodes the INCLUDE clause of the primary key. Returns false on failure. */
static bool decode_key_include(struct decoder *d) {
    struct kl_table *t = d->table;
    uint32_t *ids = KL_ARENA_ARRAY(d->arena, uint32_t, KL_INCLUDED_MAX);
    d->full |= ids == NULL;
    t->pk_included = ids;
    while (ids != NULL && t->n_pk_included < KL_INCLUDED_MAX && d->reader.ptr != d->reader.end) {
        size_t at = 0;
        uint32_t id = (uint32_t)decode_number(d, 1, UINT32_MAX);
        if (d->reader.failed || find_column_by_id(&t->versions[t->n_versions - 1], id, &at) == NULL) {
            return false;
        }
        ids[t->n_pk_included++] = id;
    }
    return t->n_pk > 0 && t->n_pk_included > 0;
}

/* Converts the result of a decoder in another file to the convention of this one. */
static bool accept_result(struct decoder *d, enum kl_rc rc) {
    d->full |= kl_rc_lacks_memory(rc);
    return rc == KL_OK;
}

/* Decodes the content of an optional section. Returns false if the table cannot have such a section. The caller also
 * checks the state of the decoder. */
static bool decode_section(struct decoder *d, enum section tag) {
    struct kl_table *t = d->table;
    struct kl_table_options *o = &t->options;
    switch (tag) {
    case SECTION_COMMENT:
        t->comment = decode_text(d, KL_CATALOG_RECORD_MAX);
        return true;
    case SECTION_OWNER:
        o->owner_column = (uint32_t)decode_number(d, 1, UINT32_MAX);
        o->on_erase = (enum kl_on_erase)decode_number(d, 0, KL_ON_ERASE_KEEP);
        return t->type == KL_TABLE_SHARED && kl_table_owner_col(t) >= 0;
    case SECTION_KEY_NAME:
        t->has_pk_name = true;
        t->pk_name = decode_text(d, 64);
        return true;
    case SECTION_HISTORY:
        o->history_seconds = (uint32_t)decode_number(d, 1, UINT32_MAX);
        return kl_table_is_stored(t);
    case SECTION_PURGE_WITHIN:
        o->purge_days = (uint32_t)decode_number(d, 1, KL_PURGE_DAYS_MAX);
        return kl_table_is_stored(t);
    case SECTION_RETAIN:
        o->retain.seconds = (uint32_t)decode_number(d, 1, KL_RETAIN_SECONDS_MAX);
        o->retain.column = (uint32_t)decode_number(d, 1, UINT32_MAX);
        o->retain.version = (uint32_t)decode_number(d, 1, UINT32_MAX);
        return kl_table_is_stored(t) && kl_table_retain_col(t) >= 0 &&
               kl_type_is_point(t->cols[kl_table_retain_col(t)].type.id);
    case SECTION_QUOTAS:
        for (enum kl_period p = 0; p < KL_PERIODS; p++) {
            o->quotas.writes[p] = (uint32_t)decode_number(d, 0, UINT32_MAX);
        }
        o->quotas.bytes = decode_number(d, 0, t->type == KL_TABLE_USER ? INT64_MAX : 0);
        o->quotas.bytes_since = (uint32_t)decode_number(d, 0, UINT32_MAX);
        return kl_quotas_any(&o->quotas) && kl_table_is_stored(t);
    case SECTION_FOREIGN_KEYS:
        return accept_result(d, kl_catalog__foreign_keys_decode(&d->reader, t));
    case SECTION_TRIGGERS:
        return accept_result(d, kl_catalog__triggers_decode(&d->reader, t));
    case SECTION_VIEW:
        t->view_sql = decode_text(d, KL_CATALOG_RECORD_MAX);
        t->view_ns = decode_text(d, 64);
        return t->type == KL_TABLE_VIEW;
    case SECTION_ROW_SECURITY: {
        o->row_security = (enum kl_row_security)decode_number(d, 0, KL_ROW_SECURITY_DISABLED);
        const enum force force = (enum force)decode_number(d, FORCE_UNSET, FORCE_OFF);
        o->force_row_security = force == FORCE_ON;
        o->declines_force = force == FORCE_OFF;
        return kl_table_is_shared(t);
    }
    case SECTION_SHARE_HISTORY:
        o->shares_history = decode_number(d, 1, 1);
        return t->type == KL_TABLE_SHARED;
    case SECTION_IGNORES_HISTORY:
        o->ignores_history = decode_number(d, 1, 1);
        return kl_table_is_stored(t) && o->history_seconds == 0;
    case SECTION_NO_INVOKER:
        o->lacks_invoker = decode_number(d, 1, 1);
        return t->type == KL_TABLE_VIEW;
    case SECTION_POLICIES:
        return decode_policies(d) && (kl_table_is_shared(t) || t->type == KL_TABLE_USER);
    case SECTION_PRIVILEGES:
        return accept_result(d, kl_catalog__privileges_decode(&d->reader, t));
    case SECTION_UNVALIDATED:
        while (t->n_checks > 0 && !d->reader.failed && d->reader.ptr != d->reader.end) {
            t->checks[decode_number(d, 0, t->n_checks - 1)].not_valid = true;
        }
        return t->n_checks > 0;
    case SECTION_KEY_INCLUDE:
        return decode_key_include(d);
    case SECTION_END:
    case N_SECTIONS:
        break;
    }
    return false;
}

/* Decodes the optional sections, which end the record. Returns false on failure. */
static bool decode_sections(struct decoder *d) {
    struct kl_table *t = d->table;
    struct kl_reader record = d->reader;
    for (uint8_t tag, previous = SECTION_END; (tag = kl_read_u8(&record)) != SECTION_END; previous = tag) {
        struct kl_slice content = kl_read_lstr(&record);
        if (record.failed || tag <= previous) {
            return false;
        }
        kl_reader_init(&d->reader, content);
        if (!decode_section(d, (enum section)tag) || d->full || d->reader.failed || d->reader.ptr != d->reader.end) {
            return false;
        }
    }

    if (!t->has_pk_name) {
        t->pk_name = kl_catalog__compose_name(t->name, KL_SLICE_NONE, "pkey", 0, d->arena);
        d->full |= !t->pk_name;
    }
    return !d->full && !record.failed && record.ptr == record.end && (t->type != KL_TABLE_VIEW || t->view_sql);
}

/* Decodes a complete record into d->table, and computes the derived fields. Returns false on failure, with d->full set
 * if the arena is exhausted. */
static bool decode_table(struct decoder *d) {
    struct kl_table *t = d->table;
    if (!decode_head(d)) {
        return false;
    }
    size_t n = (size_t)decode_number(d, 1, KL_TABLE_VERSIONS_MAX);
    /* Each version takes more than ten bytes, so this check prevents a corrupt count from causing a huge allocation. */
    if (d->reader.failed || n > (size_t)(d->reader.end - d->reader.ptr) / 10) {
        return false;
    }
    t->versions = KL_ARENA_ARRAY(d->arena, struct kl_table_version, n);
    if (!t->versions) {
        d->full = true;
        return false;
    }
    for (size_t i = 0; i < n; i++) {
        t->n_versions = i + 1;
        if (!decode_version(d, &t->versions[i], i ? &t->versions[i - 1] : NULL)) {
            return false;
        }
    }
    const struct kl_table_version *current = &t->versions[n - 1];
    t->version = current->version;
    t->cols = current->cols;
    t->n_cols = current->n_cols;
    t->layout = &current->layout;
    for (size_t i = 0; i < t->n_cols; i++) {
        t->has_generated |= t->cols[i].def.kind == KL_DEFAULT_GENERATED;
        t->has_files = t->has_files || kl_type_is_reference(t->cols[i].type.id);
    }
    for (size_t i = 0; i < n; i++) {
        if (!map_from_current(d, &t->versions[i])) {
            return false;
        }
    }
    mark_recast(t);
    if (!map_primary_key(d) || !decode_indexes(d) || !decode_checks(d) || !decode_sections(d)) {
        return false;
    }
    d->full = !kl_catalog__add_domain_checks(t);
    return !d->full;
}

enum kl_rc kl_catalog__table_decode(uint32_t id, struct kl_slice rec, struct kl_table **ret, struct kl_err *err) {
    struct kl_table *t = kl_xcalloc(1, sizeof(*t));
    atomic_init(&t->refs, 1);
    t->id = id;
    kl_arena_init(&t->arena, MEMORY_MAX);
    struct decoder d = {.table = t, .arena = &t->arena};
    kl_reader_init(&d.reader, rec);
    if (decode_table(&d)) {
        *ret = t;
        return KL_OK;
    }
    bool full = d.full;
    kl_table_unref(t);
    if (full) {
        return kl_fail(
            err, KL_E_TOO_LARGE, "the definition of table %u exceeds the memory limit of %u MiB", id, MEMORY_MAX >> 20);
    }
    return kl_fail(err, KL_E_CORRUPT, "the catalog record of table %u is corrupt", id);
}

/* Checks the restrictions of a column whose content the server cannot interpret. */
static enum kl_rc check_opaque_column(const struct kl_table *t, const struct kl_column *c, struct kl_err *err) {
    if (c->type.id != KL_T_ENCRYPTED && c->type.id != KL_T_DOCUMENT) {
        return KL_OK;
    }
    if (c->type.id == KL_T_DOCUMENT && t->type == KL_TABLE_STREAM) {
        return kl_fail(err, KL_E_UNSUPPORTED, "a STREAM table cannot have the DOCUMENT column \"%s\"", c->name);
    }
    if (c->type.id == KL_T_DOCUMENT && !kl_name_is_word(kl_slice_str(t->name))) { /* it is part of a stream's path */
        return kl_fail(err, KL_E_UNSUPPORTED,
            "the name of a table with the DOCUMENT column \"%s\" can have only letters, digits and underscores",
            c->name);
    }
    if (c->def.kind != KL_DEFAULT_NONE && !(c->def.kind == KL_DEFAULT_LITERAL && c->def.value.null)) {
        return kl_fail(err, KL_E_UNSUPPORTED, "column \"%s\" of %s.%s has type %s, and cannot have a default", c->name,
            t->ns, t->name, kl_type_ops(c->type.id)->name);
    }
    return KL_OK;
}

/* Checks the restrictions of a generated column. */
static enum kl_rc check_generated_column(const struct kl_table *t, const struct kl_column *c, struct kl_err *err) {
    if (c->def.kind != KL_DEFAULT_GENERATED) {
        return KL_OK;
    }
    bool is_key = c->pk_pos > 0 || c->id == t->options.owner_column;
    for (size_t i = 0; i < t->n_foreign_keys; i++) {
        for (size_t k = 0; k < t->foreign_keys[i].n_cols; k++) {
            is_key |= t->foreign_keys[i].column_ids[k] == c->id;
        }
    }
    if (is_key) {
        return kl_fail(err, KL_E_UNSUPPORTED,
            "generated column \"%s\" cannot be part of a primary or foreign key, or be the OWNER_COLUMN", c->name);
    }
    if (!kl_table_is_stored(t) || kl_type_is_reference(c->type.id)) {
        return kl_fail(err, KL_E_UNSUPPORTED,
            "generated column \"%s\" cannot have type FILE or belong to a STREAM table", c->name);
    }
    return KL_OK;
}

enum kl_rc kl_catalog__table_build(
    const struct kl_table *spec, struct kl_buf *rec, struct kl_table **ret, struct kl_err *err) {
    const struct kl_table_version *current = &spec->versions[spec->n_versions - 1];
    for (size_t i = 0; i < current->n_cols; i++) {
        KL_TRY(check_generated_column(spec, &current->cols[i], err));
        KL_TRY(check_opaque_column(spec, &current->cols[i], err));
    }

    kl_buf_init(rec, KL_CATALOG_RECORD_MAX);
    kl_catalog__table_encode(rec, spec);
    if (rec->failed) {
        kl_buf_deinit(rec);
        return kl_fail(err, KL_E_TOO_LARGE, "the definition of table %s.%s with all its versions exceeds %u MiB",
            spec->ns, spec->name, KL_CATALOG_RECORD_MAX >> 20);
    }
    enum kl_rc rc = kl_catalog__table_decode(spec->id, kl_buf_view(rec), ret, err);
    if (rc != KL_OK) {
        kl_buf_deinit(rec);
    }
    return rc;
}
