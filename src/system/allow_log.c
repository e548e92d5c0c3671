/* A row belongs to the user who sent its request first. If the log is full, a new row replaces the least recent row of
 * the user with the most rows, so a user who floods the log displaces only rows beyond the others' equal share. */
#include "system/allow_log.h"
#include "system/state.h"
#include "system/system_internal.h"
#include "types/array.h"

#include <stdlib.h>

#define ROWS_MAX 1024

struct sender {
    size_t n_rows;
};
struct row {
    struct kl__unlisted request; /* its strings are stored in `text` */
    struct sender *sender;
    uint64_t id;
    int64_t calls, first_us, last_us;
    uint64_t last_user; /* hash of the account that sent it last */
    int64_t other_us;   /* time when another account than that one last sent it, or 0 */
    char text[];
};
struct kl__allow_log {
    pthread_mutex_t lock; /* leaf lock that protects everything below */
    struct row *rows[ROWS_MAX];
    size_t n_rows;
    struct kl_map senders; /* user -> owned struct sender */
    /* id_of an entry -> time of its last use. The catalog cannot keep it, because every change rebuilds the list. */
    struct kl_map used_us;
};

static uint64_t id_of(struct kl_slice ns, struct kl_slice key) { return kl_slice_hash(ns) * 31 + kl_slice_hash(key); }

static void remove_row(struct kl__allow_log *log, size_t i) {
    struct row *row = log->rows[i];
    if (--row->sender->n_rows == 0) {
        free(kl_map_del(&log->senders, row->request.user));
    }
    free(row);
    log->rows[i] = log->rows[--log->n_rows];
}

struct kl__allow_log *kl__allow_log_new(void) {
    struct kl__allow_log *log = kl_xcalloc(1, sizeof(*log));
    pthread_mutex_init(&log->lock, NULL);
    return log;
}

void kl__allow_log_free(struct kl__allow_log *log) {
    if (log == NULL) {
        return;
    }
    while (log->n_rows > 0) {
        remove_row(log, 0);
    }
    kl_map_deinit(&log->senders);
    kl_map_deinit(&log->used_us);
    pthread_mutex_destroy(&log->lock);
    free(log);
}

/* ---- allowed statements ---- */

void kl__allow_log_add_use(struct kl_engine *e, const struct kl_namespace *ns, struct kl_allowed *entry) {
    int64_t now_us = kl_clock_wall_us();
    if (atomic_load_explicit(&entry->noted_s, memory_order_relaxed) == now_us / KL_US_PER_SEC) {
        return;
    }
    atomic_store_explicit(&entry->noted_s, now_us / KL_US_PER_SEC, memory_order_relaxed);

    struct kl__allow_log *log = e->system->allow_log;
    uint64_t id = id_of(kl_slice_str(ns->name), entry->key);
    pthread_mutex_lock(&log->lock);
    kl_map_put(&log->used_us, kl_slice(&id, sizeof(id)), (void *)(intptr_t)now_us);
    pthread_mutex_unlock(&log->lock);
}

/* Appends the row of one entry. */
static void put_allowed(struct kl__sys *r, const struct kl_namespace *ns, const struct kl_allowed *entry) {
    kl_auto_buf text = {0};
    struct kl_reader texts;
    for (kl_reader_init(&texts, entry->texts); texts.ptr != texts.end;) {
        kl_buf_puts(&text, text.len > 0 ? ";\n" : "");
        kl_buf_slice(&text, kl_read_lstr(&texts));
    }
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(ns->name));
    kl__sys_copy(r, KL_T_TEXT, entry->name);
    kl__sys_buf(r, KL_T_TEXT, &text);
    kl__sys_bool(r, entry->is_transaction);
    kl__sys_bool(r, entry->repeats);
    kl_allowed_text(ns->name, entry, false, &text);
    kl__sys_buf(r, KL_T_TEXT, &text);

    struct kl__allow_log *log = r->engine->system->allow_log;
    uint64_t id = id_of(kl_slice_str(ns->name), entry->key);
    pthread_mutex_lock(&log->lock);
    int64_t used_us = (intptr_t)kl_map_get(&log->used_us, kl_slice(&id, sizeof(id)));
    pthread_mutex_unlock(&log->lock);
    kl__sys_time(r, used_us);
}

enum kl_rc kl__sys_allowed_statements(struct kl__sys *r) {
    for (size_t i = 0; i < kl_cat_n_namespaces(r->cat); i++) {
        const struct kl_namespace *ns = kl_cat_namespace_at(r->cat, i);
        for (size_t k = 0; ns->allowed != NULL && k < ns->allowed->n; k++) {
            put_allowed(r, ns, &ns->allowed->entries[k]);
        }
    }
    return kl__sys_rc(r);
}

/* ---- allowed operations ---- */

static void add_name(struct kl_array_builder *array, struct kl_slice name) {
    const struct kl_val element = kl_val_text(name);
    kl_array_add(array, &element);
}

static void put_names(struct kl__sys *r, struct kl_array_builder *array) {
    struct kl_val value = kl_val_null(KL_T_ARRAY);
    r->failed |= kl_array_finish(array, NULL, &value, &(struct kl_err){0}) != KL_OK;
    kl__sys_put(r, value);
}

/* Appends the row of one operation on a table. */
static void put_operation(struct kl__sys *r, const struct kl_table *t, unsigned operation) {
    kl_auto_buf text = {0};
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->ns));
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->name));
    kl__sys_text(r, kl_privilege_name(operation));
    struct kl_array_builder array = {.arena = r->arena, .element = KL_T_TEXT};
    for (size_t i = 0; i < t->n_cols; i++) {
        if (kl_column_operations(t, i) & operation) {
            add_name(&array, kl_slice_str(t->cols[i].name));
        }
    }
    put_names(r, &array);

    bool returns = t->privileges.returning & operation;
    kl__sys_bool(r, returns);
    kl_operation_text(t, operation, NULL, returns, &text);
    kl__sys_buf(r, KL_T_TEXT, &text);
    struct kl_err err = {0};
    bool is_usable = kl_sql_check_operation(r->cat, t, operation, &err) == KL_OK;
    kl__sys_optional(r, KL_T_TEXT, is_usable ? KL_SLICE_NONE : kl_slice_str(err.msg));
}

/* Appends the row of an allowed function. */
static void put_call(struct kl__sys *r, const char *ns, const struct kl_function *f) {
    kl_auto_buf text = {0};
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(ns));
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(f->name));
    kl__sys_text(r, "CALL");
    struct kl_array_builder array = {.arena = r->arena, .element = KL_T_TEXT};
    struct kl_reader names;
    for (kl_reader_init(&names, f->allowed_arguments); names.ptr != names.end;) {
        add_name(&array, kl_read_lstr(&names));
    }
    put_names(r, &array);

    kl__sys_bool(r, false);
    kl_allowed_call_text(r->cat, ns, f, f->allowed_arguments, &text);
    kl__sys_buf(r, KL_T_TEXT, &text);
    struct kl_err err = {0};
    bool is_usable = kl_sql_check_allowed_call(r->cat, ns, f, &err) == KL_OK;
    kl__sys_optional(r, KL_T_TEXT, is_usable ? KL_SLICE_NONE : kl_slice_str(err.msg));
}

enum kl_rc kl__sys_allowed_operations(struct kl__sys *r) {
    for (size_t i = 0; i < kl_cat_n_tables(r->cat); i++) {
        const struct kl_table *t = kl_cat_table_at(r->cat, i);
        for (unsigned operation = KL_PRIVILEGE_SELECT; operation <= KL_PRIVILEGE_DELETE; operation <<= 1) {
            if (kl_table_operations(t) & operation) {
                put_operation(r, t, operation);
            }
        }
    }
    for (size_t i = 0; i < kl_cat_n_namespaces(r->cat); i++) {
        const struct kl_namespace *ns = kl_cat_namespace_at(r->cat, i);
        for (size_t k = 0; ns->functions != NULL && k < ns->functions->n; k++) {
            if (ns->functions->all[k].is_allowed) {
                put_call(r, ns->name, &ns->functions->all[k]);
            }
        }
    }
    return kl__sys_rc(r);
}

/* ---- unlisted requests ---- */

static void evict_row(struct kl__allow_log *log) {
    size_t victim = 0;
    for (size_t i = 1; i < log->n_rows; i++) {
        const struct row *a = log->rows[i], *b = log->rows[victim];
        if (a->sender->n_rows != b->sender->n_rows ? a->sender->n_rows > b->sender->n_rows : a->last_us < b->last_us) {
            victim = i;
        }
    }
    remove_row(log, victim);
}

/* Copies the request into a new row, and returns it. The caller holds the lock. */
static struct row *add_row(struct kl__allow_log *log, const struct kl__unlisted *request, uint64_t id) {
    if (log->n_rows == ROWS_MAX) {
        evict_row(log);
    }
    struct kl__unlisted copy = *request;
    struct kl_slice *const strings[] = {
        &copy.ns, &copy.user, &copy.sql, &copy.key, &copy.allow_sql, &copy.operation.ns, &copy.operation.sql};
    size_t bytes = 0;
    for (size_t i = 0; i < KL_LEN(strings); i++) {
        bytes += strings[i]->len;
    }
    struct row *row = log->rows[log->n_rows++] = kl_xcalloc(1, sizeof(*row) + bytes);
    char *at = row->text;
    for (size_t i = 0; i < KL_LEN(strings); i++) {
        strings[i]->ptr = strings[i]->len > 0 ? memcpy(at, strings[i]->ptr, strings[i]->len) : at;
        at += strings[i]->len;
    }

    row->request = copy;
    row->id = id;
    row->first_us = kl_clock_wall_us();
    row->sender = kl_map_get(&log->senders, copy.user);
    if (row->sender == NULL) {
        row->sender = kl_xcalloc(1, sizeof(*row->sender));
        kl_map_put(&log->senders, copy.user, row->sender);
    }
    row->sender->n_rows++;
    return row;
}

void kl__allow_log_add_unlisted(struct kl_engine *e, const struct kl__unlisted *request) {
    struct kl__allow_log *log = e->system->allow_log;
    uint64_t id = id_of(request->ns, request->reason == NULL ? request->key : request->sql);
    pthread_mutex_lock(&log->lock);
    size_t i = 0;
    while (i < log->n_rows && (log->rows[i]->id != id || log->rows[i]->request.reason != request->reason)) {
        i++;
    }
    struct row *row = i < log->n_rows ? log->rows[i] : add_row(log, request, id);
    uint64_t user = kl_slice_hash(request->user);
    row->other_us = user != row->last_user ? row->last_us : row->other_us;
    row->last_user = user;
    row->calls++;
    row->last_us = kl_clock_wall_us();
    row->request.needs_repeat |= request->needs_repeat;
    pthread_mutex_unlock(&log->lock);
}

static bool contains(struct kl_slice text, struct kl_slice name) {
    for (size_t i = 0; i + name.len <= text.len; i++) {
        if (kl_slice_ieq(kl_slice(text.ptr + i, name.len), name)) {
            return true;
        }
    }
    return false;
}

void kl__allow_log_forget_user(struct kl_engine *e, struct kl_slice user) {
    struct kl__allow_log *log = e->system->allow_log;
    pthread_mutex_lock(&log->lock);
    for (size_t i = log->n_rows; i-- > 0;) {
        const struct kl__unlisted *request = &log->rows[i]->request;
        if (kl_slice_eq(request->user, user) || contains(request->sql, user) || contains(request->allow_sql, user)) {
            remove_row(log, i);
        }
    }
    pthread_mutex_unlock(&log->lock);
}

/* Returns true if an entry has been added for the request since it was recorded. `suggestion` is passed to
 * kl_sql_match_operation. */
static bool is_allowed(const struct kl_cat *cat, const struct kl__unlisted *request, struct kl_buf *suggestion) {
    const struct kl_allowed *entry = kl_allowed_find(kl_cat_namespace(cat, request->ns), request->key);
    return (entry != NULL && (entry->repeats || !request->needs_repeat)) ||
           kl_sql_match_operation(cat, &request->operation, suggestion);
}

size_t kl__allow_log_count_shared(struct kl_engine *e, int64_t after_us, int64_t *ret_since_us) {
    struct kl__allow_log *log = e->system->allow_log;
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    size_t n = 0;
    int64_t since_us = INT64_MAX;
    pthread_mutex_lock(&log->lock);
    for (size_t i = 0; i < log->n_rows; i++) {
        const struct row *row = log->rows[i];
        if (row->other_us > after_us && row->request.reason == NULL && !is_allowed(cat, &row->request, NULL)) {
            since_us = KL_MIN(since_us, row->first_us);
            n++;
        }
    }
    pthread_mutex_unlock(&log->lock);
    *ret_since_us = since_us;
    return n;
}

enum kl_rc kl__sys_unlisted_statements(struct kl__sys *r) {
    struct kl__allow_log *log = r->engine->system->allow_log;
    kl_auto_cat *cat = kl_catalog_acquire(r->engine->options.catalog);
    pthread_mutex_lock(&log->lock);
    for (size_t i = 0; i < log->n_rows; i++) {
        const struct row *row = log->rows[i];
        const struct kl__unlisted *request = &row->request;
        kl_auto_buf suggestion = {0};
        if (is_allowed(cat, request, &suggestion)) {
            continue;
        }
        kl__sys_copy(r, KL_T_TEXT, request->ns);
        kl__sys_copy(r, KL_T_TEXT, request->sql);
        kl__sys_optional(r, KL_T_TEXT, suggestion.len > 0 ? kl_buf_view(&suggestion) : request->allow_sql);
        r->failed |= suggestion.failed;
        kl__sys_text(r, request->reason);
        kl__sys_copy(r, KL_T_TEXT, request->user);
        kl__sys_i64(r, row->calls);
        kl__sys_time(r, row->first_us);
        kl__sys_time(r, row->last_us);
        kl__sys_i64(r, KL_MAX(r->engine->options.server_info.node_id, 1u));
    }
    pthread_mutex_unlock(&log->lock);
    return kl__sys_rc(r);
}
