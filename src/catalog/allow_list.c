/* Looks up, changes and prints allowed statements. See allow_list.h. */
#include "catalog/allow_list.h"
#include "catalog/internal.h"

struct kl_allowed *kl_allowed_find(const struct kl_namespace *ns, struct kl_slice key) {
    return ns != NULL && ns->allowed != NULL ? kl_map_get(&ns->allowed->by_key, key) : NULL;
}

struct kl_slice kl_allowed_hash(struct kl_slice name) {
    if (name.len <= strlen(KL_ALLOWED_PREFIX) + KL_ALLOWED_HASH_DIGITS ||
        !kl_slice_starts_with(name, KL_S(KL_ALLOWED_PREFIX))) {
        return KL_S("");
    }
    const struct kl_slice hash = kl_slice_from(name, name.len - KL_ALLOWED_HASH_DIGITS);
    bool is_hash = hash.ptr[-1] == '_';
    for (size_t i = 0; i < hash.len; i++) {
        is_hash = is_hash && hash.ptr[i] != '\0' && strchr("0123456789abcdef", hash.ptr[i]) != NULL;
    }
    return is_hash ? hash : KL_S("");
}

static bool is_same_entry(struct kl_slice a, struct kl_slice b) {
    return kl_allowed_hash(a).len > 0 ? kl_slice_eq(kl_allowed_hash(a), kl_allowed_hash(b)) : kl_slice_ieq(a, b);
}

enum kl_rc kl_cat_change_allow_list(struct kl_catalog *c, const struct kl_allow_change *change, struct kl_err *err) {
    const struct kl_namespace *old;
    KL_TRY(kl_catalog__find_namespace(c, change->ns, &old, err));

    kl_auto_buf record = {.limit = KL_ALLOW_LIST_BYTES};
    struct kl_slice name = change->entry.name;
    size_t n = old->allowed != NULL ? old->allowed->n : 0;
    bool exists = false;
    for (size_t i = 0; i < n; i++) {
        if (is_same_entry(old->allowed->entries[i].name, name)) {
            exists = true;
        } else {
            kl_catalog__allowed_encode(&old->allowed->entries[i], &record);
        }
    }
    if (change->drops && !exists) {
        return kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_OBJECT,
            "allowed statement \"%s.%.*s\" does not exist", old->name, KL_FMT(name));
    }
    if (!change->drops && exists) {
        return kl_fail_state(err, KL_E_EXISTS, KL_STATE_DUPLICATE_OBJECT,
            "allowed statement \"%s.%.*s\" already exists", old->name, KL_FMT(name));
    }
    if (!change->drops) {
        kl_catalog__allowed_encode(&change->entry, &record);
    }

    struct kl_namespace changed = *old;
    changed.allowed = record.failed ? NULL : kl_catalog__allow_list_decode(kl_buf_view(&record));
    if (record.failed || (changed.allowed == NULL && record.len > 0)) {
        return kl_fail(err, KL_E_TOO_LARGE, "namespace \"%s\" exceeds the limit of %d allowed statements or %u MB",
            old->name, KL_ALLOW_LIST_MAX, KL_ALLOW_LIST_BYTES >> 20);
    }
    struct kl_catalog__ns *next =
        kl_catalog__ns_new(kl_slice_str(old->name), kl_slice_str(old->options_json), old->created_us, old->n_tables);
    kl_catalog__store_namespace(c, kl_catalog__ns_with_objects(next, &changed));
    kl_catalog__allow_list_unref(changed.allowed);
    return KL_OK;
}

void kl_allowed_quote(struct kl_slice sql, struct kl_buf *out) {
    /* A user may have written the text, and an administrator will run the result, so it must not end its quotes. */
    if (sql.len == 0 || memmem(sql.ptr, sql.len, "$$", 2) != NULL || sql.ptr[sql.len - 1] == '$') {
        kl_text_to_sql(sql, out);
    } else {
        kl_buf_printf(out, "$$%.*s$$", KL_FMT(sql));
    }
}

void kl_allowed_text(const char *ns, const struct kl_allowed *entry, bool if_not_exists, struct kl_buf *out) {
    kl_autofree char *name = kl_xprintf("%.*s", KL_FMT(entry->name));
    kl_buf_puts(out, if_not_exists ? "ALLOW STATEMENT IF NOT EXISTS " : "ALLOW STATEMENT ");
    kl_name_print(ns, out);
    kl_buf_putc(out, '.');
    kl_name_print(name, out);
    if (entry->is_transaction) {
        kl_buf_puts(out, entry->repeats ? " WITH (TRANSACTION, REPEAT)" : " WITH (TRANSACTION)");
    } else if (entry->repeats) {
        kl_buf_puts(out, " WITH (REPEAT)");
    }

    struct kl_reader texts;
    kl_reader_init(&texts, entry->texts);
    for (const char *separator = " AS "; texts.ptr != texts.end; separator = ", ") {
        kl_buf_puts(out, separator);
        kl_allowed_quote(kl_read_lstr(&texts), out);
    }
}

/* ---- allowed operations ---- */

unsigned kl_column_operations(const struct kl_table *t, size_t col) {
    for (size_t i = 0; i < t->privileges.n_columns; i++) {
        if (t->privileges.columns[i].column_id == t->cols[col].id) {
            return t->privileges.columns[i].allowed;
        }
    }
    return 0;
}

unsigned kl_table_operations(const struct kl_table *t) {
    for (size_t i = 0; t->privileges.allowed & KL_PRIVILEGE_UPDATE && i < t->n_cols; i++) {
        if (kl_column_operations(t, i) & KL_PRIVILEGE_UPDATE) {
            return t->privileges.allowed;
        }
    }
    return t->privileges.allowed & ~(unsigned)KL_PRIVILEGE_UPDATE; /* its columns may have been dropped */
}

void kl_operation_text(
    const struct kl_table *t, unsigned operation, const uint8_t *on_columns, bool returns, struct kl_buf *out) {
    kl_buf_printf(out, "ALLOW %s", kl_privilege_name(operation));
    if (operation & KL_COLUMN_PRIVILEGES) {
        kl_buf_puts(out, " (");
        for (size_t i = 0, n = 0; i < t->n_cols; i++) {
            if ((on_columns != NULL ? on_columns[i] : kl_column_operations(t, i)) & operation) {
                kl_buf_puts(out, n++ > 0 ? ", " : "");
                kl_name_print(t->cols[i].name, out);
            }
        }
        kl_buf_putc(out, ')');
    }
    kl_buf_puts(out, " ON ");
    kl_name_print(t->ns, out);
    kl_buf_putc(out, '.');
    kl_name_print(t->name, out);
    kl_buf_puts(out, returns ? " RETURNING" : "");
}

bool kl_arguments_have(struct kl_slice list, struct kl_slice name) {
    struct kl_reader r;
    for (kl_reader_init(&r, list); r.ptr != r.end && !r.failed;) {
        if (kl_slice_eq(kl_read_lstr(&r), name)) {
            return true;
        }
    }
    return false;
}
