/* Encodes and decodes the foreign key section of a table's record (table.c).
 *
 *   v keys, each:
 *       s name | s parent namespace | s parent name | u8 ON DELETE | u8 ON UPDATE
 *       | u8 flags (1 MATCH FULL, 2 deferrable, 4 initially deferred, 8 NOT VALID,
 *         16 disabled for the child, 32 disabled for the parent, 64 ON DELETE has a column list)
 *       | v columns, each: v column ID in the child | v column ID in the parent
 *       | [u8 columns of ON DELETE, each: u8 position in the key]
 *   | v tables that reference this table, each: s namespace | s name */
#include "catalog/internal.h"

enum flag {
    MATCH_FULL = 1,
    DEFERRABLE = 2,
    INITIALLY_DEFERRED = 4,
    NOT_VALID = 8,
    CHILD_DISABLED = 16,
    PARENT_DISABLED = 32,
    SETS_SOME = 64,
    ALL_FLAGS = 127
};
#define NAME_BYTES 64

static void encode_qualified(struct kl_buf *out, struct kl_qualified name) {
    kl_buf_lstr(out, kl_slice_str(name.ns));
    kl_buf_lstr(out, kl_slice_str(name.name));
}

void kl_catalog__foreign_keys_encode(struct kl_buf *out, const struct kl_table *t) {
    kl_buf_varint(out, t->n_foreign_keys);
    for (size_t i = 0; i < t->n_foreign_keys; i++) {
        const struct kl_foreign_key *key = &t->foreign_keys[i];
        const struct kl_key_rules *r = &key->rules;
        kl_buf_lstr(out, kl_slice_str(key->name));
        encode_qualified(out, key->parent);
        kl_buf_u8(out, (uint8_t)r->on_delete);
        kl_buf_u8(out, (uint8_t)r->on_update);
        kl_buf_u8(out, (r->match_full ? MATCH_FULL : 0) | (r->deferrable ? DEFERRABLE : 0) |
                           (r->initially_deferred ? INITIALLY_DEFERRED : 0) | (r->not_valid ? NOT_VALID : 0) |
                           (r->child_disabled ? CHILD_DISABLED : 0) | (r->parent_disabled ? PARENT_DISABLED : 0) |
                           (r->n_set > 0 ? SETS_SOME : 0));
        kl_buf_varint(out, key->n_cols);
        for (size_t k = 0; k < key->n_cols; k++) {
            kl_buf_varint(out, key->column_ids[k]);
            kl_buf_varint(out, key->parent_column_ids[k]);
        }
        if (r->n_set > 0) {
            kl_buf_u8(out, r->n_set);
            kl_buf_append(out, r->set, r->n_set);
        }
    }
    kl_buf_varint(out, t->n_children);
    for (size_t i = 0; i < t->n_children; i++) {
        encode_qualified(out, t->children[i]);
    }
}

enum kl_rc kl_catalog__name_decode(struct kl_reader *r, struct kl_arena *arena, const char **ret) {
    struct kl_slice s = kl_read_lstr(r);
    if (r->failed || s.len == 0 || s.len > NAME_BYTES || memchr(s.ptr, 0, s.len)) {
        return KL_E_CORRUPT;
    }
    *ret = kl_arena_dup(arena, s).ptr;
    return *ret ? KL_OK : KL_E_TOO_LARGE;
}

static enum kl_rc decode_qualified(struct kl_reader *r, struct kl_arena *arena, struct kl_qualified *ret) {
    KL_TRY(kl_catalog__name_decode(r, arena, &ret->ns));
    return kl_catalog__name_decode(r, arena, &ret->name);
}

/* Decodes one foreign key, allocating its names from `arena`. Returns KL_E_CORRUPT or KL_E_TOO_LARGE on failure. */
static enum kl_rc decode_key(struct kl_reader *r, struct kl_arena *arena, struct kl_foreign_key *key) {
    KL_TRY(kl_catalog__name_decode(r, arena, &key->name));
    KL_TRY(decode_qualified(r, arena, &key->parent));
    uint8_t on_delete = kl_read_u8(r), on_update = kl_read_u8(r), flags = kl_read_u8(r);
    uint64_t n = kl_read_varint(r);
    if (on_delete > KL_KEY_SET_DEFAULT || on_update > KL_KEY_SET_DEFAULT || flags > ALL_FLAGS || n == 0 ||
        n > KL_FOREIGN_KEY_COLS_MAX) {
        return KL_E_CORRUPT;
    }
    key->rules = (struct kl_key_rules){.on_delete = on_delete,
        .on_update = on_update,
        .match_full = flags & MATCH_FULL,
        .deferrable = flags & DEFERRABLE,
        .initially_deferred = flags & INITIALLY_DEFERRED,
        .not_valid = flags & NOT_VALID,
        .child_disabled = flags & CHILD_DISABLED,
        .parent_disabled = flags & PARENT_DISABLED};
    for (key->n_cols = 0; key->n_cols < n; key->n_cols++) {
        uint64_t child = kl_read_varint(r), parent = kl_read_varint(r);
        if (child > UINT32_MAX || parent > UINT32_MAX) {
            return KL_E_CORRUPT;
        }
        key->column_ids[key->n_cols] = (uint32_t)child;
        key->parent_column_ids[key->n_cols] = (uint32_t)parent;
    }

    key->rules.n_set = flags & SETS_SOME ? kl_read_u8(r) : 0;
    for (size_t i = 0; i < key->rules.n_set; i++) {
        uint8_t position = kl_read_u8(r);
        if (i >= n || position >= n) {
            return KL_E_CORRUPT;
        }
        key->rules.set[i] = position;
    }
    return KL_OK;
}

enum kl_rc kl_catalog__foreign_keys_decode(struct kl_reader *r, struct kl_table *t) {
    uint64_t n = kl_read_varint(r);
    if (n > KL_FOREIGN_KEYS_MAX || !kl_table_is_stored(t)) {
        return KL_E_CORRUPT;
    }
    t->foreign_keys = KL_ARENA_ARRAY(&t->arena, struct kl_foreign_key, n + 1);
    KL_TRY_ALLOC(t->foreign_keys, NULL);
    for (; t->n_foreign_keys < n; t->n_foreign_keys++) {
        KL_TRY(decode_key(r, &t->arena, &t->foreign_keys[t->n_foreign_keys]));
    }
    n = kl_read_varint(r);
    if (n > (size_t)(r->end - r->ptr) || n + t->n_foreign_keys == 0) {
        return KL_E_CORRUPT;
    }
    struct kl_qualified *children = KL_ARENA_ARRAY(&t->arena, struct kl_qualified, n + 1);
    KL_TRY_ALLOC(children, NULL);
    for (t->children = children; t->n_children < n; t->n_children++) {
        KL_TRY(decode_qualified(r, &t->arena, &children[t->n_children]));
    }
    return r->failed ? KL_E_CORRUPT : KL_OK;
}
