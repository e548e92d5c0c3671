/* A source for the system tables that have one row for each record in the store, such as system.users.
 *
 * The source builds one row at a time from a snapshot, so its memory is constant and a LIMIT ends the scan. If the keys
 * start with the user id, it reads only the users that the access path selects, in the ascending order that
 * sql/bind/access/system.c promises. Runs in the query pool. */
#include "auth/agent.h"
#include "auth/directory.h"
#include "catalog/system_ids.h"
#include "sql/expr/expr_in.h"
#include "sql/func/in_array.h"
#include "sql/plan/plan.h"
#include "system/erasure_scan.h"

#include <stdlib.h>

#define DEADLINE_KEYS 1024 /* number of keys between checks of the statement's deadline */

/* ---- evaluating the access path ---- */

static int compare_slices(const void *a, const void *b) {
    return kl_slice_cmp(*(const struct kl_slice *)a, *(const struct kl_slice *)b);
}

/* Copies a value in the form that it has in keys. The result's ptr is NULL if the arena is full. */
static struct kl_slice key_form(const struct kl__sys_users *users, struct kl_slice value, struct kl_arena *arena) {
    char folded[KL_EMAIL_MAX];
    return kl_arena_dup(arena, users->by_email ? kl_directory_fold(value, folded) : value);
}

/* Evaluates the path's list of values. Returns false if that fails. */
static bool eval_list(struct kl__sys_users *users, const struct kl_access_path *path, struct kl_eval *ev) {
    const struct kl_expr_set *set = NULL;
    struct kl_err ignored = {0};
    if (path->in_set != NULL && kl_in_array_elements(path->in_set, ev, &set, &ignored) != KL_OK) {
        return false;
    }
    size_t n_values = set != NULL ? set->n : path->n_in, n = 0;
    struct kl_slice *list = KL_ARENA_ARRAY(ev->arena, struct kl_slice, n_values + 1);
    if (list == NULL) {
        return false;
    }

    for (size_t i = 0; i < n_values; i++) {
        struct kl_val v;
        if (set != NULL) {
            v = set->vals[i];
        } else if (kl_expr_eval(path->in[i], ev, &v, &ignored) != KL_OK) {
            return false;
        }
        if (!v.null && v.type != KL_T_TEXT) {
            return false;
        }
        if (v.null || v.len == 0 || (!users->by_email && v.len > KL_USER_ID_MAX)) {
            continue;
        }
        list[n] = key_form(users, kl_val_slice(&v), ev->arena);
        if (list[n++].ptr == NULL) {
            return false;
        }
    }

    qsort(list, n, sizeof(*list), compare_slices);
    for (size_t i = 0; i < n; i++) {
        if (i == 0 || !kl_slice_eq(list[i], list[users->n - 1])) {
            list[users->n++] = list[i];
        }
    }
    users->list = list;
    return true;
}

/* Returns the start of the characters that precede the first wildcard of a LIKE pattern, without escapes. */
static struct kl_slice literal_prefix(struct kl_slice pattern, char out[KL_EMAIL_MAX]) {
    size_t n = 0;
    for (size_t i = 0; i < pattern.len && n < KL_EMAIL_MAX && pattern.ptr[i] != '%' && pattern.ptr[i] != '_'; i++) {
        i += pattern.ptr[i] == '\\' && i + 1 < pattern.len;
        out[n++] = pattern.ptr[i];
    }
    return kl_utf8_cut(kl_slice(out, n), KL_USER_ID_MAX);
}

/* Applies one bound, as an inclusive one. */
static void eval_bound(struct kl__sys_users *users, const struct kl_access_bound *bound, struct kl_eval *ev) {
    struct kl_err ignored = {0};
    struct kl_val v;
    char prefix[KL_EMAIL_MAX];
    if (kl_expr_eval(bound->value, ev, &v, &ignored) != KL_OK || v.null || v.type != KL_T_TEXT) {
        return;
    }
    struct kl_slice value = kl_val_slice(&v);
    value = key_form(users, bound->op == KL_BOUND_LIKE ? literal_prefix(value, prefix) : value, ev->arena);
    if (value.ptr == NULL) {
        return;
    }

    if (bound->op == KL_BOUND_LIKE) {
        users->prefix = value;
    }
    if (bound->op == KL_BOUND_LT || bound->op == KL_BOUND_LE) {
        users->upto = value;
    } else if (kl_slice_cmp(value, users->from) > 0) {
        users->from = value;
    }
}

/* A value that cannot be evaluated does not restrict the users. The statement's filter then reports the error. */
void kl__sys_users_init(struct kl__sys_users *users, const struct kl_access_path *path, struct kl_eval *ev) {
    *users = (struct kl__sys_users){.by_email = path->by_email};
    users->is_list = (path->n_in > 0 || path->in_set != NULL) && eval_list(users, path, ev);
    for (size_t i = 0; i < path->n_bounds; i++) {
        eval_bound(users, &path->bounds[i], ev);
    }
}

bool kl__sys_users_has(const struct kl__sys_users *users, struct kl_slice id) {
    return !users->is_list || bsearch(&id, users->list, users->n, sizeof(id), compare_slices) != NULL;
}

/* ---- the source ---- */

struct record_table {
    uint32_t table;
    char prefix[3]; /* key prefix of the records, as a C string */
    kl__sys_record *put_row;
    bool is_private; /* only administrators see the rows of other users */
};

static const struct record_table tables[] = {
    {KL_SYS_USERS, {KL_META_USER}, kl__sys_user, false},
    {KL_SYS_SESSIONS, {KL_META_LOGIN}, kl__sys_session, true},
    {KL_SYS_TOKENS, {KL_META_AGENT_TOKEN, KL_AGENT_BY_USER}, kl__sys_token, true},
    {KL_SYS_QUOTAS, {KL_META_USER}, kl__sys_quota, true},
    {KL_SYS_ERASURES, {KL_META_ERASURE}, kl__sys_erasure, false},
    {KL_SYS_AUDIT_LOG, {KL_META_AUDIT}, kl__sys_audit_entry, false},
};

struct record_scan {
    struct kl_source source;
    struct kl__sys row;
    struct kl_arena arena;  /* strings of the current record's rows */
    struct kl_val *one_row; /* space for the rows of a record, unless it has several */
    size_t next_row;        /* position in the current record's rows */
    kl__sys_record *put_row;
    struct kl_slice prefix, own_user;
    struct kl_snapshot *snap;
    struct kl_iter *it;
    size_t range;       /* position in the list of users; without a list, there is one range */
    bool is_positioned; /* the iterator is in the current range */
    struct kl__erasure_locations of_done, of_pending;
    size_t n_keys, n_slots;
    int16_t slots[];
};

struct kl__erasure_locations *kl__sys_erasure_locations(struct kl__sys *r, bool is_done) {
    struct record_scan *s = KL_CONTAINER_OF(r, struct record_scan, row);
    return is_done ? &s->of_done : &s->of_pending;
}

/* Returns the user id or address at the start of the current key. */
static struct kl_slice key_subject(const struct record_scan *s) {
    struct kl_slice rest = kl_slice_from(kl_iter_key(s->it), s->prefix.len);
    return kl_slice(rest.ptr, strnlen(rest.ptr, rest.len));
}

static bool is_in_range(const struct record_scan *s) {
    const struct kl__sys_users *users = &s->row.users;
    struct kl_slice subject = key_subject(s);
    if (users->is_list) {
        return kl_slice_eq(subject, users->list[s->range]);
    }
    return (users->prefix.len == 0 || kl_slice_starts_with(subject, users->prefix)) &&
           (users->upto.len == 0 || kl_slice_cmp(subject, users->upto) <= 0);
}

/* Moves to the next key of the selected users, or returns KL_E_END. */
static enum kl_rc next_key(struct record_scan *s, struct kl_err *err) {
    const struct kl__sys_users *users = &s->row.users;
    for (; s->range < (users->is_list ? users->n : 1); s->range++) {
        if (++s->n_keys % DEADLINE_KEYS == 0) {
            KL_TRY(kl_deadline_check(s->row.until, err));
        }
        if (s->is_positioned) {
            kl_iter_next(s->it);
        } else {
            char bytes[sizeof(tables->prefix) + KL_EMAIL_MAX];
            struct kl_buf key = kl_buf_on(bytes, sizeof(bytes));
            kl_buf_slice(&key, s->prefix);
            kl_buf_slice(&key, kl_slice_head(users->is_list ? users->list[s->range] : users->from, KL_EMAIL_MAX));
            kl_iter_seek(s->it, kl_buf_view(&key));
        }
        s->is_positioned = kl_iter_valid(s->it) && is_in_range(s);
        if (s->is_positioned) {
            return KL_OK;
        }
        KL_TRY(kl_iter_status(s->it, err));
    }
    return KL_E_END;
}

/* Appends the row of the user to which an entry of the directory refers. */
static enum kl_rc put_listed_user(struct kl__sys *r, struct kl_slice entry, struct kl_slice value, struct kl_err *err) {
    const struct record_scan *s = KL_CONTAINER_OF(r, struct record_scan, row);
    char bytes[2 + KL_USER_ID_MAX];
    struct kl_buf key = kl_buf_on(bytes, sizeof(bytes));
    struct kl_pinned record;
    (void)value;
    kl_buf_u8(&key, KL_META_USER);
    kl_buf_slice(&key, kl_slice_from(entry, KL_MIN(entry.len, s->prefix.len + key_subject(s).len + 1)));
    enum kl_rc rc = kl_kv_get(r->engine->options.store, s->snap, KL_CF_META, kl_buf_view(&key), &record, err);
    if (rc == KL_OK) {
        rc = kl__sys_user(r, kl_buf_view(&key), record.value, err);
        kl_pinned_release(&record);
    }
    return kl_ignore_missing(rc);
}

/* Returns the current record's next row, or reads records until one of them has a row. */
static enum kl_rc records_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct record_scan *s = KL_CONTAINER_OF(source, struct record_scan, source);
    while (s->next_row == s->row.n) {
        kl_arena_reset(&s->arena);
        s->row.vals = s->one_row;
        s->row.cap = 1;
        s->row.n = s->next_row = 0;
        KL_TRY(next_key(s, err));
        enum kl_rc rc = s->put_row(&s->row, kl_iter_key(s->it), kl_iter_value(s->it), err);
        KL_TRY_ALLOC(!s->row.failed, err);
        KL_TRY(rc);
    }
    KL_ASSERT(s->row.at == 0);
    const struct kl_val *vals = s->row.vals + s->next_row++ * s->row.width;
    for (size_t i = 0; i < s->n_slots; i++) {
        row[i] = s->slots[i] >= 0 ? vals[s->slots[i]] : kl_val_i64(0); /* a join uses _seq to detect a match */
    }
    return KL_OK;
}

static void records_close(struct kl_source *source) {
    struct record_scan *s = KL_CONTAINER_OF(source, struct record_scan, source);
    kl_iter_free(s->it);
    kl_snapshot_release(s->row.engine->options.store, s->snap);
    kl_arena_deinit(&s->arena);
    if (s->row.cat != NULL) {
        kl_cat_release(s->row.cat);
    }
    kl_buf_deinit(&s->of_done.list);
    kl_buf_deinit(&s->of_pending.list);
    free(s->one_row);
    free(s);
}

struct kl_source *kl__sys_open_records(const struct kl__sys *r, const struct kl_scan *scan) {
    static const struct record_table by_email = {
        KL_SYS_USERS, {KL_META_DIRECTORY, KL_DIRECTORY_BY_EMAIL}, put_listed_user, false};
    struct kl_kv *store = r->engine->options.store;
    const struct record_table *table = tables;
    while (table->table != scan->table->id) {
        if (++table == tables + KL_LEN(tables)) {
            return NULL;
        }
    }

    struct record_scan *s = kl_xcalloc(1, sizeof(*s) + scan->n_slots * sizeof(*s->slots));
    s->source = (struct kl_source){.next = records_next, .close = records_close};
    for (; s->n_slots < scan->n_slots; s->n_slots++) {
        s->slots[s->n_slots] = scan->slots[s->n_slots];
    }
    kl_arena_init(&s->arena, 0);
    s->row = *r;
    s->row.arena = &s->arena;
    s->one_row = kl_xcalloc(r->width, sizeof(*r->vals));
    s->row.cat = NULL;
    if (table->table == KL_SYS_QUOTAS) {
        s->row.cat =
            kl_cat_without_temporary(kl_catalog_acquire(r->engine->options.catalog), kl_session_temporary(r->session));
    }

    if (table->is_private && !kl_role_is_admin(r->session->role)) {
        s->own_user = r->session->user;
        s->row.users = (struct kl__sys_users){.is_list = true, .list = &s->own_user, .n = 1};
    } else if (r->users.by_email && kl_directory_is_complete(store)) {
        table = &by_email;
    } else if (r->users.by_email) {
        s->row.users = (struct kl__sys_users){0};
    }
    s->put_row = table->put_row;
    s->prefix = kl_slice_str(table->prefix);
    s->snap = kl_snapshot_take(store);
    s->it = kl_iter_new(store, &(struct kl_iter_options){.cf = KL_CF_META, .prefix = s->prefix, .snap = s->snap});
    return &s->source;
}
