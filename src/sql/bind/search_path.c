/* Parses the search path of a function or a connection. The settings of a connection are forwarded with a statement to
 * the node that runs it. */
#include "sql/bind/search_path.h"
#include "auth/privilege.h"
#include "sql/bind/bind.h"
#include "sql/settings/settings.h"

bool kl_sql_path_skips(const struct kl_cat *cat, const struct kl_session *s, struct kl_slice ns) {
    return !s->in_view && !kl_auth_has_usage(s, cat, kl_cat_resolve_namespace(cat, ns));
}

static void add(const struct kl_cat *cat, const struct kl_session *s, struct kl_slice first, struct kl_slice name,
    struct kl_search_path *path) {
    const struct kl_namespace *ns = kl_cat_namespace(cat, kl_cat_resolve_namespace(cat, name));
    if (ns == NULL || kl_slice_eq_str(first, ns->name) || kl_temporary_number(kl_slice_str(ns->name)) != 0 ||
        kl_sql_path_skips(cat, s, kl_slice_str(ns->name))) {
        return;
    }
    for (size_t i = 0; i < path->n; i++) {
        if (path->names[i] == ns->name) {
            return;
        }
    }
    path->names[path->n++] = ns->name;
}

static void set_head(const struct kl_cat *cat, struct kl_slice name, struct kl_search_path *path) {
    if (kl_slice_eq_str(name, "pg_catalog")) {
        path->head = KL_PATH_CATALOG;
    } else if (kl_slice_eq_str(name, "pg_temp")) {
        path->head = KL_PATH_TEMPORARY;
    } else if (kl_cat_namespace(cat, kl_cat_resolve_namespace(cat, name)) != NULL) {
        path->head = KL_PATH_NAMESPACE;
    }
}

struct kl_slice kl_sql_take_path_name(struct kl_slice *path) {
    const char *comma = memchr(path->ptr, ',', path->len);
    struct kl_slice name = comma != NULL ? kl_slice_head(*path, (size_t)(comma - path->ptr)) : *path;
    *path = kl_slice_from(*path, name.len + (comma != NULL));
    return name;
}

static bool has_function_path(const struct kl_session *s) {
    return s->in_view && s->ns.len > 0 && memchr(s->ns.ptr, ',', s->ns.len) != NULL;
}

struct kl_slice kl_sql_current_namespace(const struct kl_cat *cat, const struct kl_session *s) {
    if (!has_function_path(s)) {
        return s->ns;
    }
    struct kl_slice rest = s->ns, name;
    do {
        name = kl_sql_take_path_name(&rest);
    } while (rest.len > 0 && kl_cat_namespace(cat, kl_cat_resolve_namespace(cat, name)) == NULL);
    return name;
}

void kl_sql_search_path(const struct kl_cat *cat, const struct kl_session *s, struct kl_search_path *ret) {
    ret->n = ret->before_temporary = 0;
    ret->head = KL_PATH_NAMESPACE;
    if (has_function_path(s)) {
        struct kl_slice first = kl_cat_resolve_namespace(cat, kl_sql_current_namespace(cat, s));
        for (struct kl_slice rest = s->ns; rest.len > 0 && ret->n < KL_SEARCH_PATH_MAX;) {
            add(cat, s, first, kl_sql_take_path_name(&rest), ret);
        }
    }
    if (s->connection == NULL || s->in_view) {
        return;
    }
    struct kl_arena arena;
    struct kl_slice text;
    kl_arena_init(&arena, 1 << 20); /* large enough for the longest possible setting */
    if (kl_settings_get(s->connection->settings, KL_S("search_path"), &arena, &text, NULL) == KL_OK) {
        struct kl_slice first = kl_cat_resolve_namespace(cat, s->ns);
        struct kl_lexer scan;
        struct kl_tok t;
        bool has_first = false, has_temporary = false;
        ret->head = KL_PATH_NOTHING;
        kl_sql__scan_init(&scan, text);
        for (kl_sql__scan(&scan, &t); t.kind != KL_TOK_END && ret->n < KL_SEARCH_PATH_MAX; kl_sql__scan(&scan, &t)) {
            if (t.kind != KL_TOK_WORD && t.kind != KL_TOK_IDENT) {
                continue;
            }
            struct kl_slice name = kl_sql__name(&t, &arena);
            if (ret->head == KL_PATH_NOTHING) {
                set_head(cat, name, ret);
            }
            if (!has_temporary && kl_slice_eq_str(name, "pg_temp")) {
                has_temporary = true;
                ret->before_temporary = has_first ? 1 + ret->n : 0;
            }
            has_first |= kl_name_same(first, kl_cat_resolve_namespace(cat, name));
            add(cat, s, first, name, ret);
        }
    }
    kl_arena_deinit(&arena);
}

void kl_sql_add_path_name(struct kl_slice schema, struct kl_buf *path) {
    bool is_system = kl_slice_eq_str(schema, "pg_catalog") || kl_slice_eq_str(schema, "pg_temp");
    if (schema.len > 0 && !is_system && memchr(schema.ptr, ',', schema.len) == NULL) {
        kl_buf_printf(path, "%s%.*s", path->len > 0 ? "," : "", KL_FMT(schema));
    }
}

const char *kl_sql_finish_path(const struct kl_buf *path, struct kl_arena *arena) {
    if (path->failed) {
        return NULL;
    }
    return path->len > 0 ? kl_arena_dup(arena, kl_buf_view(path)).ptr : "pg_catalog";
}

enum kl_rc kl_sql_follow_path(
    const struct kl_cat *cat, struct kl_session *s, struct kl_arena *arena, struct kl_err *err) {
    struct kl_slice text;
    KL_TRY(kl_settings_get(s->settings, KL_S("search_path"), arena, &text, err));
    kl_auto_buf names = {0};
    struct kl_lexer scan;
    struct kl_tok t;
    kl_sql__scan_init(&scan, text);
    for (kl_sql__scan(&scan, &t); t.kind != KL_TOK_END; kl_sql__scan(&scan, &t)) {
        if (t.kind == KL_TOK_WORD || t.kind == KL_TOK_IDENT) {
            const struct kl_slice name = kl_sql__name(&t, arena);
            names.failed |= name.ptr == NULL;
            kl_sql_add_path_name(name, &names);
        }
    }
    const char *path = kl_sql_finish_path(&names, arena);
    KL_TRY_ALLOC(path != NULL, err);

    const bool uses_connection = s->connection != NULL && !s->in_view;
    s->ns = kl_slice_str(path);
    s->path_version = kl_settings_version(s->settings);
    s->in_view = true;
    s->view_temporary = 0;
    if (uses_connection) { /* its settings provide the rest of the path, and its temporary tables stay visible */
        s->ns = kl_cat_resolve_namespace(cat, kl_sql_current_namespace(cat, s));
        s->ns = kl_arena_dup(arena, s->ns);
        s->in_view = false;
    }
    return s->ns.ptr != NULL ? KL_OK : kl_fail_memory(err);
}

struct kl_session kl_sql_name_session(const struct kl_session *caller, const char *definition_ns) {
    struct kl_session s = *caller;
    if (definition_ns != NULL) {
        s.ns = kl_slice_str(definition_ns);
        s.in_view = s.skips_usage = true;
        s.view_temporary = kl_session_temporary(caller) == kl_temporary_number(s.ns) ? kl_temporary_number(s.ns) : 0;
    }
    return s;
}

bool kl_sql__is_qualified_name(struct kl_slice text) {
    struct kl_lexer lexer;
    struct kl_tok first;
    kl_sql__scan_init(&lexer, text);
    kl_sql__scan(&lexer, &first);
    return kl_sql__scan_punct(&lexer, '.');
}
